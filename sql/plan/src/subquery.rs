//! Translates expressions and their subqueries.
//!
//! | Subquery | Becomes |
//! |---|---|
//! | one that calls RAND or another volatile function | a plan that runs for each row |
//! | IN, NOT IN, or a correlated [NOT] EXISTS, as a whole condition | a semi-join or an anti-join |
//! | an uncorrelated IN or NOT IN that tests a constant | searches for that value and for NULL |
//! | an uncorrelated ANY or ALL with `<` or `>` | searches for its least or greatest value and for NULL |
//! | any other uncorrelated one | a constant that is computed before the statement |
//! | IN or NOT IN whose values have not fit in memory | a join that yields a mark, and tests for NULL |
//! | correlated by equalities, with aggregates | a left join with a grouped query |
//! | correlated by an equality | a join that yields a mark or a value |
//! | any other | a plan that runs for each row |

use twofold_expr::{
    aggregate::AggregateKind,
    error::{SqlError, codes},
    expression::{
        Binary, Function, Unary,
        tree::{Expr, Quantified},
    },
    group::aggregate::Aggregate,
    key::Fold,
    types::SqlType,
};
use twofold_sql_bind::{
    self as bind, Answer,
    rewrite::conditions::{conjunction, correlating_equality, integer, reads_only},
    tree::{Given, Select},
};

use super::{
    lower::{Lowered, Lowering, Purpose, Scope},
    operators::{Block, Bounds, ColumnId, Item, JoinKind, Node, Plan, Subquery},
};

/// An equality between a block and its enclosing query: the outer side, the inner side, and the inner side as a key.
type CorrelationKey = (Expr, Expr, (Expr, Fold));

/// A subquery as an expression uses it.
struct Reference<'s> {
    subquery: &'s bind::tree::Subquery,
    comparison: Option<&'s Quantified>,
    /// Its position in the scope's `given`, if it is there.
    given: Option<usize>,
}

impl<'s> Reference<'s> {
    fn of<'b: 's>(expr: &'s Expr, scope: &Scope<'b>) -> Option<Reference<'s>> {
        let (position, comparison) = match expr {
            Expr::Column(index, _) => {
                let apply = scope.applied.get(index.checked_sub(scope.first_answer)?)?;
                return Some(Reference {
                    subquery: &apply.subquery,
                    comparison: apply.quantified.as_ref(),
                    given: None,
                });
            }
            Expr::Given(position, _) => (*position, None),
            Expr::Among(comparison, position) => (*position, Some(&**comparison)),
            _ => return None,
        };
        let Given::Subquery(subquery) = scope.given.get(position)? else { return None };
        Some(Reference { subquery, comparison, given: Some(position) })
    }
}

/// Removes the conditions that read outer columns from a block, if nothing else in the plan reads any.
pub(super) fn decorrelate(plan: &mut Plan) -> Option<Vec<Expr>> {
    fn conditions(plan: &mut Plan) -> Option<&mut Vec<Expr>> {
        match &mut plan.node {
            Node::Block(block) => Some(&mut block.conditions),
            Node::Project { input, .. } => conditions(input),
            Node::Sort(sort) => conditions(&mut sort.input),
            _ => None,
        }
    }
    let defined = plan.defined();
    let pulled: Vec<Expr> = match conditions(plan) {
        Some(all) => all.extract_if(.., |condition| !reads_only(condition, &defined)).collect(),
        None => Vec::new(),
    };
    if plan.free_columns().is_empty() {
        return Some(pulled);
    }
    conditions(plan)?.extend(pulled);
    None
}

pub(super) fn is(operator: Unary, operand: Expr) -> Expr {
    Expr::Unary(operator, Box::new(operand))
}

impl Lowering<'_> {
    /// Translates an expression. Its correlated subqueries become items of `block`.
    pub(super) fn expr(
        &mut self,
        expr: &Expr,
        scope: &mut Scope<'_>,
        block: &mut Block,
    ) -> Result<Expr, SqlError> {
        self.owned_expr(expr.clone(), scope, block)
    }

    fn owned_expr(&mut self, expr: Expr, scope: &mut Scope<'_>, block: &mut Block) -> Result<Expr, SqlError> {
        let known = match &expr {
            Expr::Column(index, _) => scope.columns.get(*index).or_else(|| scope.extra.get(index)),
            Expr::Given(position, _) => scope.known.get(position),
            Expr::Among(..) => None,
            _ => return expr.map_children(&mut |child| self.owned_expr(child, scope, block)),
        };
        if let Some(known) = known {
            return Ok(known.clone());
        }
        let unknown = || SqlError::new(codes::INTERNAL, format!("the planner cannot resolve {expr}"));
        let reference = Reference::of(&expr, scope).ok_or_else(unknown)?;
        let value = self.subquery(&reference, self.type_of(&expr), scope, block)?;
        if let Expr::Column(index, _) = expr {
            scope.extra.insert(index, value.clone());
        }
        Ok(value)
    }

    /// The values of a subquery's outer references.
    pub(super) fn outer_values(
        &mut self,
        select: &Select,
        scope: &mut Scope<'_>,
        block: &mut Block,
    ) -> Result<Vec<Expr>, SqlError> {
        let outer = select
            .given
            .iter()
            .filter_map(|given| if let Given::Outer(expr) = given { Some(expr) } else { None });
        outer.map(|expr| self.expr(expr, scope, block)).collect()
    }

    fn subquery_plan(
        &mut self,
        subquery: &bind::tree::Subquery,
        scope: &mut Scope<'_>,
        block: &mut Block,
    ) -> Result<Lowered, SqlError> {
        let purpose = match subquery.answer {
            Answer::Value => Purpose::Value,
            Answer::Exists => Purpose::Exists,
            Answer::Set => Purpose::Unordered,
        };
        let outer = self.outer_values(&subquery.select, scope, block)?;
        self.repeating(subquery.varies || !outer.is_empty(), |this| {
            this.select(&subquery.select, outer, purpose)
        })
    }

    /// Translates a condition that must hold. Returns what is left of it to test.
    pub(super) fn condition(
        &mut self,
        condition: &Expr,
        scope: &mut Scope<'_>,
        block: &mut Block,
    ) -> Result<Vec<Expr>, SqlError> {
        let (tested, negated) = match condition {
            Expr::Unary(Unary::Not, inner) => (&**inner, true),
            other => (other, false),
        };
        let reference = Reference::of(tested, scope)
            .filter(|reference| reference.subquery.answer != Answer::Value && !reference.subquery.varies);
        let Some(reference) = reference else { return Ok(vec![self.expr(condition, scope, block)?]) };
        let comparison = self.comparison(&reference, scope, block)?;
        let mut lowered = self.subquery_plan(reference.subquery, scope, block)?;
        if let Some((item, rest)) = self.semi_join(&mut lowered, comparison.as_ref(), negated)? {
            block.items.push(item);
            return Ok(rest);
        }
        Ok(vec![
            self.answer(&reference, lowered, comparison, SqlType::BIGINT, scope, block)?.negated(negated),
        ])
    }

    fn comparison(
        &mut self,
        reference: &Reference<'_>,
        scope: &mut Scope<'_>,
        block: &mut Block,
    ) -> Result<Option<Quantified>, SqlError> {
        let Some(comparison) = reference.comparison else { return Ok(None) };
        Ok(Some(Quantified { of: self.expr(&comparison.of, scope, block)?, ..*comparison }))
    }

    /// The join that tests EXISTS, ANY or ALL, and further conditions. `None` unless an equality relates its sides.
    fn semi_join(
        &mut self,
        lowered: &mut Lowered,
        comparison: Option<&Quantified>,
        negated: bool,
    ) -> Result<Option<(Item, Vec<Expr>)>, SqlError> {
        let mut plan = lowered.plan.clone();
        let Some(mut on) = decorrelate(&mut plan) else { return Ok(None) };
        let defined = plan.defined();
        let is_anti = comparison.is_some_and(|comparison| comparison.all) != negated;
        let mut null_aware = None;
        if let Some(Quantified { of, operator, all, collation }) = comparison {
            let (collation, value) = (*collation, &lowered.output[0]);
            // `x <> ALL` is `NOT (x = ANY)`.
            let (operator, all) = if *all && *operator == Binary::NotEqual {
                (Binary::Equal, false)
            } else {
                (*operator, *all)
            };
            let collation = self.type_of(of).is_string().then_some(collation);
            let compared = Expr::binary(operator, of.clone(), value.clone()).collated_by(collation);
            let is_two_valued = self.is_not_null(of) && self.is_not_null(value);
            on.push(match (all, is_anti) {
                (false, false) => compared,
                (false, true) if is_two_valued => compared,
                (false, true) if on.is_empty() && reads_only(value, &defined) => {
                    null_aware = Some((of, value));
                    compared
                }
                (false, true) => is(Unary::IsFalse, compared).negated(true),
                (true, false) => is(Unary::IsFalse, compared),
                (true, true) => is(Unary::IsTrue, compared).negated(true),
            });
        }
        if !on.iter().any(|condition| correlating_equality(condition, &defined, self.parameters).is_some()) {
            return Ok(None);
        }
        let rest = null_aware.map_or(Vec::new(), |(of, value)| self.no_nulls(&plan, of, value));
        let kind = if is_anti { JoinKind::Anti } else { JoinKind::Semi };
        Ok(Some((Item { kind, on, ..Item::inner(plan) }, rest)))
    }

    /// The conditions under which `of IN (plan)` is false, and not NULL, if nothing matches.
    fn no_nulls(&mut self, plan: &Plan, of: &Expr, value: &Expr) -> Vec<Expr> {
        let mut conditions = Vec::new();
        conditions.extend(self.has_null(plan, value).map(|has_null| has_null.negated(true)));
        if !self.is_not_null(of) {
            let is_empty = self.exists(plan.clone()).negated(true);
            conditions.push(Expr::any(vec![is(Unary::IsNull, of.clone()).negated(true), is_empty]));
        }
        conditions
    }

    /// Whether a value is NULL in a row of an uncorrelated plan; `None` if it cannot be.
    pub(super) fn has_null(&mut self, plan: &Plan, value: &Expr) -> Option<Expr> {
        (!self.is_not_null(value)).then(|| self.exists(plan.satisfying(is(Unary::IsNull, value.clone()))))
    }

    /// The value of IN or NOT IN with an uncorrelated subquery, from a join that marks the rows with a match.
    fn marked_membership(
        &mut self,
        plan: Plan,
        value: Expr,
        comparison: &Quantified,
        block: &mut Block,
    ) -> Result<Expr, SqlError> {
        let mark = self.new_column()?;
        let answer = self.membership(Expr::Column(mark, SqlType::BIGINT), &plan, &value, comparison);
        let on = vec![self.equals(comparison, value)];
        block.items.push(Item { kind: JoinKind::Mark(mark), on, ..Item::inner(plan) });
        Ok(answer)
    }

    /// Whether a value of a subquery matches the operand of IN or NOT IN.
    pub(super) fn equals(&self, Quantified { of, collation, .. }: &Quantified, value: Expr) -> Expr {
        Expr::binary(Binary::Equal, of.clone(), value)
            .collated_by(self.type_of(of).is_string().then_some(*collation))
    }

    /// The value of IN or NOT IN with an uncorrelated plan, given whether a row matches.
    pub(super) fn membership(
        &mut self,
        matches: Expr,
        plan: &Plan,
        value: &Expr,
        comparison: &Quantified,
    ) -> Expr {
        let no_nulls = conjunction(self.no_nulls(plan, &comparison.of, value)).unwrap_or_else(|| integer(1));
        let cases =
            vec![(matches, integer((!comparison.all).into())), (no_nulls, integer(comparison.all.into()))];
        Expr::Case(None, cases, None)
    }

    fn is_not_null(&self, expr: &Expr) -> bool {
        match expr {
            Expr::Column(id, _) => self.columns[*id].not_null,
            Expr::Constant(value, _) => !value.is_null(),
            _ => false,
        }
    }

    pub(super) fn new_slot(&mut self) -> usize {
        self.slots += 1;
        self.slots - 1
    }

    /// Whether an uncorrelated plan has a row.
    pub(super) fn exists(&mut self, plan: Plan) -> Expr {
        let slot = self.new_slot();
        self.subqueries.push(Subquery {
            slot,
            plan,
            value: None,
            answer: Answer::Exists,
            collation: Default::default(),
            tests_membership: false,
        });
        Expr::Given(slot, SqlType::BIGINT)
    }

    fn subquery(
        &mut self,
        reference: &Reference<'_>,
        sql_type: SqlType,
        scope: &mut Scope<'_>,
        block: &mut Block,
    ) -> Result<Expr, SqlError> {
        let comparison = self.comparison(reference, scope, block)?;
        if let Some(Expr::Given(slot, _)) = reference.given.and_then(|position| scope.known.get(&position))
            && let Some(comparison) = comparison.clone()
            && !(self.joins_sets && comparison.tests_membership())
        {
            let shared = self.subqueries.iter_mut().filter(|subquery| subquery.slot == *slot);
            shared.for_each(|subquery| subquery.tests_membership |= comparison.tests_membership());
            return Ok(Expr::Among(Box::new(comparison), *slot));
        }
        let lowered = self.subquery_plan(reference.subquery, scope, block)?;
        self.answer(reference, lowered, comparison, sql_type, scope, block)
    }

    /// Translates the subqueries of `scope.given` that no translated expression reads: either those that read the row, or the others.
    pub(super) fn all_given(&mut self, scope: &mut Scope<'_>, read_row: bool) -> Result<(), SqlError> {
        for (position, given) in scope.given.iter().enumerate() {
            if let Given::Subquery(subquery) = given
                && given.row_inputs().next().is_some() == read_row
            {
                let reference = Reference { subquery, comparison: None, given: Some(position) };
                self.subquery(&reference, SqlType::Null, scope, &mut Block::default())?;
            }
        }
        Ok(())
    }

    /// The value of a subquery in an expression.
    fn answer(
        &mut self,
        reference: &Reference<'_>,
        mut lowered: Lowered,
        comparison: Option<Quantified>,
        sql_type: SqlType,
        scope: &mut Scope<'_>,
        block: &mut Block,
    ) -> Result<Expr, SqlError> {
        let bind::tree::Subquery { answer, collation, varies, .. } = *reference.subquery;
        if answer == Answer::Exists {
            lowered.output.clear();
        }
        if answer == Answer::Value
            && !varies
            && let Some((item, value)) = self.grouped_join(&lowered)?
        {
            block.items.push(item);
            return Ok(value);
        }
        let value_type = lowered.output.first().map_or(SqlType::Null, |value| self.type_of(value));
        let (mut plan, ids) = self.project(lowered.plan, lowered.output)?;
        let value = ids.first().copied();
        if !varies && plan.free_columns().is_empty() {
            let tests_membership = comparison.as_ref().is_none_or(Quantified::tests_membership);
            if !scope.keeps_slots
                && let (Some(value), Some(comparison)) = (value, &comparison)
                && let Some(answer) = self.searched(&plan, (value, value_type), comparison)
            {
                return Ok(answer);
            }
            if self.joins_sets
                && tests_membership
                && let (Some(value), Some(comparison)) = (value, &comparison)
            {
                return self.marked_membership(plan, Expr::Column(value, value_type), comparison, block);
            }
            let slot = reference.given.filter(|_| scope.keeps_slots).unwrap_or_else(|| self.new_slot());
            self.subqueries.push(Subquery { slot, plan, value, answer, collation, tests_membership });

            scope.known.extend(reference.given.map(|position| (position, Expr::Given(slot, sql_type))));
            return Ok(comparison
                .map_or(Expr::Given(slot, sql_type), |comparison| Expr::Among(Box::new(comparison), slot)));
        }
        let result = match (value, &comparison) {
            (Some(value), None) => value,
            _ => self.new_column()?,
        };
        self.columns[result].not_null = false;
        let join = |plan| if varies { Item::inner(plan) } else { self.value_join(plan) };
        let item = match (value, comparison) {
            (Some(value), Some(comparison)) => Item {
                kind: JoinKind::Quantified { value, comparison: Box::new(comparison), result },
                ..Item::inner(plan)
            },
            (Some(value), None) => Item { kind: JoinKind::Scalar { value }, ..join(plan) },
            (None, _) => Item { kind: JoinKind::Mark(result), ..join(plan) },
        };
        block.items.push(item);
        Ok(Expr::Column(result, sql_type))
    }

    /// The item of a correlated subquery: decorrelated, if an equality relates it to the outer row.
    fn value_join(&self, plan: Plan) -> Item {
        if let Some(item) = self.first_row_join(&plan) {
            return item;
        }
        let mut independent = plan.clone();
        let defined = plan.defined();
        match decorrelate(&mut independent) {
            Some(on)
                if on.iter().any(|condition| {
                    correlating_equality(condition, &defined, self.parameters).is_some()
                }) =>
            {
                Item { on, ..Item::inner(independent) }
            }
            _ => Item::inner(plan),
        }
    }

    /// Removes the correlation from a block if it consists of equalities. Returns their outer sides, and their inner ones as keys.
    fn correlation_keys(&self, plan: &mut Plan) -> Option<Vec<CorrelationKey>> {
        let (defined, pulled) = (plan.defined(), decorrelate(plan)?);
        let key = |condition: Expr| {
            let ([outer, inner], collation) = correlating_equality(&condition, &defined, self.parameters)?;
            let (outer, key) = (outer.clone(), (inner.clone(), Fold::of(self.type_of(inner), collation)));
            Some((condition, outer, key))
        };
        pulled.into_iter().map(key).collect::<Option<Vec<_>>>().filter(|keys| !keys.is_empty())
    }

    /// Decorrelates `… ORDER BY … LIMIT 1` into the first row of each key.
    fn first_row_join(&self, plan: &Plan) -> Option<Item> {
        let (limited, exprs) = match &plan.node {
            Node::Project { input, exprs } => (&**input, exprs.clone()),
            _ => (plan, Vec::new()),
        };
        let Node::Limit { input, bounds: Bounds { limit: Some(Expr::Constant(limit, _)), offset: None } } =
            &limited.node
        else {
            return None;
        };
        let mut input = input.clone();
        let rows = match &mut input.node {
            Node::Sort(sort) => {
                sort.bounds = Bounds::default();
                &mut sort.input
            }
            _ => &mut input,
        };
        let (on, keys) =
            self.correlation_keys(rows)?.into_iter().map(|(condition, _, key)| (condition, key)).unzip();
        let mut first = Plan::from(Node::Distinct { input, keys }).projected(exprs);
        let is_independent = limit.to_i128() == Some(1) && first.free_columns().is_empty();
        is_independent.then(|| Item { on, correlated: Some(Box::new(plan.clone())), ..Item::inner(first) })
    }

    /// Decorrelates an aggregate query without GROUP BY. Returns the join and the subquery's value.
    fn grouped_join(&mut self, lowered: &Lowered) -> Result<Option<(Item, Expr)>, SqlError> {
        let Node::Aggregate(original) = &lowered.plan.node else { return Ok(None) };
        // The other aggregates have values of their own for no rows.
        let is_plain = |aggregate: &Aggregate| {
            use AggregateKind::*;
            matches!(aggregate.kind, Count | Sum | Avg | Min | Max | GroupConcat)
        };
        if !original.grouping.keys.is_empty() || !original.grouping.aggregates.iter().all(is_plain) {
            return Ok(None);
        }
        let mut grouped = original.clone();
        let Some(keys) = self.correlation_keys(&mut grouped.input) else { return Ok(None) };
        let mut on = Vec::with_capacity(keys.len());
        for (position, (condition, outer, key)) in keys.into_iter().enumerate() {
            let id = twofold_sql_bind::rewrite::conditions::column(&key.0)
                .map_or_else(|| self.new_column(), Ok)?;
            let collation = matches!(condition, Expr::Collated(..)).then(|| condition.split_collated().1);
            on.push(
                Expr::binary(Binary::Equal, outer, Expr::Column(id, self.type_of(&key.0)))
                    .collated_by(collation),
            );
            grouped.ids.insert(position, id);
            grouped.grouping.keys.push(key);
        }
        let mut plan = Plan::from(Node::Aggregate(grouped));
        if !plan.free_columns().is_empty() {
            return Ok(None);
        }
        let is_count = |id: ColumnId| {
            let aggregates = original.ids.iter().zip(&original.grouping.aggregates);
            aggregates
                .into_iter()
                .any(|(own, aggregate)| *own == id && aggregate.kind == AggregateKind::Count)
        };
        let value = lowered.output[0].with_columns(&|id, sql_type| match is_count(id) {
            true => Expr::Call(Function::IfNull, vec![Expr::Column(id, sql_type), integer(0)]),
            false => Expr::Column(id, sql_type),
        });
        let correlated = Some(Box::new(lowered.plan.clone()));
        Ok(Some((Item { plan, kind: JoinKind::Left, on, correlated }, value)))
    }
}

//! Turns a block into inputs and conditions for [`super::join_order`], and the chosen order into a plan.

use std::collections::{BTreeMap, BTreeSet};

use twofold_expr::{
    expression::{Binary, Unary, tree::Expr},
    key::Fold,
    value::Datum,
};
use twofold_proto::{operation::LockMode, row::collation::Collation};
use twofold_sql_bind::rewrite::conditions::{
    column, correlating_equality, hash_equality, implied, reads_any, reads_only, rejects_nulls, split,
};

use super::{
    estimate::REQUEST,
    join_order::{Method, Order, Step},
    operators::{Apply, Block, Bounds, ColumnId, Item, Join, JoinKey, JoinKind, Node, Plan, Sort},
    optimize::{Optimizer, Planned, Want, wish},
    per_row,
    sort_ahead::SortAhead,
};

/// A set of inputs, by their bits.
pub(super) type Inputs = u128;
/// The inputs that are ordered together. A larger block is split.
const INPUTS_MAX: usize = 100;
/// The most columns among which all equalities are derived.
const CLASS_MAX: usize = 12;

/// An input of a join.
pub(super) struct Input {
    pub planned: Planned,
    pub kind: JoinKind,
    /// The inputs that must be joined before it.
    pub needs: Inputs,
    /// Present if it must run for each row: the values that it reads of the row.
    pub arguments: Option<Vec<(usize, Expr)>>,
    pub correlated: Option<Correlated>,
    /// It is a semi-join on equalities, so its distinct keys can also be joined like a table, at any place.
    pub is_convertible: bool,
    /// Its plan before optimization and the conditions pushed into it, if it contains a join.
    original: Option<(Plan, Vec<Expr>)>,
    pub columns: BTreeSet<ColumnId>,
}

/// An equivalent of an input that runs for each row.
pub(super) struct Correlated {
    pub planned: Planned,
    /// The values that it reads of the row.
    arguments: Vec<(usize, Expr)>,
    /// The inputs that have those values.
    pub needs: Inputs,
    /// Whether it comes from [`per_row`], and not from a subquery.
    pub is_extra: bool,
}

/// A condition that reads several inputs, or that cannot be pushed into one.
pub(super) struct Condition {
    pub expr: Expr,
    pub reads: Inputs,
    /// The input whose ON it belongs to.
    pub owner: Option<usize>,
    pub equality: Option<Equality>,
}

/// A condition that a hash table can test.
pub(super) struct Equality {
    pub sides: [Expr; 2],
    pub reads: [Inputs; 2],
    pub collation: Collation,
    /// Set if both sides belong to a class of equal columns. An input needs only one equality of each class.
    pub class: Option<usize>,
}

/// The inputs of a block and the conditions between them.
pub(super) struct Graph {
    pub inputs: Vec<Input>,
    pub conditions: Vec<Condition>,
    pub straight: bool,
}

impl Equality {
    /// The side that reads other inputs, and the side that reads this one.
    pub fn toward(&self, input: usize) -> [&Expr; 2] {
        let inner = usize::from(self.reads[1] == 1 << input);
        [&self.sides[1 - inner], &self.sides[inner]]
    }
}

/// Makes an inner join of each left join whose NULL rows a condition rejects.
fn simplify_outer_joins(block: &mut Block) {
    let is_rejected = |item: &Item, conditions: &[Expr]| {
        let columns = (item.kind == JoinKind::Left && item.correlated.is_none()).then(|| item.plan.defined());
        columns.is_some_and(|columns| conditions.iter().any(|condition| rejects_nulls(condition, &columns)))
    };
    while let Some(position) = block.items.iter().position(|item| is_rejected(item, &block.conditions)) {
        let item = &mut block.items[position];
        item.kind = JoinKind::Inner;
        block.conditions.append(&mut item.on);
        if let Node::Block(inner) = &mut item.plan.node
            && !inner.keeps_order
        {
            let inner = std::mem::take(inner);
            block.items.splice(position..=position, inner.items);
            block.conditions.extend(inner.conditions);
        }
    }
}

/// Makes an anti-join of a left join that keeps only its NULL rows, as in `LEFT JOIN b … WHERE b.id IS NULL`. Returns the
/// columns that the block then lacks, with their value.
fn extract_anti_join(block: &mut Block, parameters: &[Datum]) -> Option<Vec<(ColumnId, Expr)>> {
    let Block { items, conditions, .. } = block;
    let (position, test, nulls) = items.iter().enumerate().find_map(|(position, item)| {
        let is_plain =
            item.kind == JoinKind::Left && item.correlated.is_none() && position + 1 == items.len();
        let scan = per_row::lone_scan(&item.plan).filter(|scan| is_plain && scan.lock == LockMode::None)?;
        let columns = item.plan.defined();
        // An anti-join without a key would run its input for each row.
        item.on.iter().find_map(|condition| correlating_equality(condition, &columns, parameters))?;
        let mut readers = (0..conditions.len()).filter(|at| reads_any(&conditions[*at], &columns));
        let (Some(test), None) = (readers.next(), readers.next()) else { return None };
        let Expr::Unary(Unary::IsNull, operand) = &conditions[test] else { return None };
        let own = scan.column(column(operand)?)?;
        (!scan.table.schema.columns[own].nullable).then_some((position, test, columns))
    })?;
    items[position].kind = JoinKind::Anti;
    conditions.remove(test);
    Some(nulls.into_iter().map(|id| (id, Expr::NULL)).collect())
}

impl Optimizer<'_> {
    pub(super) fn block(&mut self, mut block: Block, conditions: Vec<Expr>, want: &Want) -> Planned {
        conditions.into_iter().for_each(|condition| split(condition, &mut block.conditions));
        if block.conditions.iter().any(Expr::is_volatile) {
            let conditions = std::mem::take(&mut block.conditions);
            return self.below_volatile(conditions, |optimizer, rest| {
                optimizer.block(block, rest, &Want::default())
            });
        }
        simplify_outer_joins(&mut block);
        if let Some(nulls) = extract_anti_join(&mut block, self.context.parameters) {
            let planned = self.block(block, Vec::new(), want);
            return Planned {
                plan: Plan { rows: planned.plan.rows, ..planned.plan.projected(nulls) },
                ..planned
            };
        }
        match &block.items[..] {
            [] => return self.optimize(Node::Single.into(), block.conditions, want),
            [Item { kind: JoinKind::Inner, .. }] => {
                return self.optimize(block.items.remove(0).plan, block.conditions, want);
            }
            _ => self.uses_statistics = true,
        }
        while block.items.len() > INPUTS_MAX {
            let items = block.items.drain(..INPUTS_MAX).collect();
            let front = Block { items, conditions: Vec::new(), ..block };
            // Further subqueries keep their order, so that the cost of the statement grows linearly with their number.
            block.straight |= block.items.iter().all(|item| item.kind != JoinKind::Inner);
            block.items.insert(0, Item::inner(Node::Block(front).into()));
        }
        let keeps_order = block.keeps_order;
        let mut graph = self.graph(block, want);
        let order = self.best_order(&graph, keeps_order, want);
        let first = &mut graph.inputs[order.steps[0].input].planned;
        if let (Node::Scan(scan), true) = (&mut first.plan.node, order.gives_wanted_order) {
            scan.preference = self.ordering_preference(scan, want).unwrap_or(scan.preference);
            scan.wish = wish(scan, want);
        }
        let ahead = (!order.keeps_order).then(|| SortAhead::of(&graph, &order.steps, want)).flatten();
        self.join_all(graph, &order, ahead)
    }

    fn graph(&mut self, mut block: Block, want: &Want) -> Graph {
        let columns: Vec<BTreeSet<ColumnId>> = block
            .items
            .iter()
            .map(|item| item.plan.defined().into_iter().chain(item.kind.result()).collect())
            .collect();
        let input_of = |id: ColumnId| -> Inputs {
            columns.iter().position(|own| own.contains(&id)).map_or(0, |at| 1 << at)
        };
        let reads = |expr: &Expr| {
            let mut reads = 0;
            expr.each_column(&mut |id| reads |= input_of(id));
            reads
        };
        let mut graph = Graph { inputs: Vec::new(), conditions: Vec::new(), straight: block.straight };
        let mut owned = Vec::new();
        for (position, (mut item, columns)) in block.items.into_iter().zip(&columns).enumerate() {
            let mut pushed: Vec<Expr> =
                item.on.extract_if(.., |condition| reads_only(condition, columns)).collect();
            let is_key = |condition: &Expr| {
                correlating_equality(condition, columns, self.context.parameters).is_some()
            };
            let is_dependent = !item.plan.free_columns().is_empty()
                || !matches!(item.kind, JoinKind::Inner | JoinKind::Left) && !item.on.iter().any(is_key);
            let is_convertible = item.kind == JoinKind::Semi && !is_dependent && item.on.iter().all(is_key);
            let mut want = Want {
                keys: want.keys.clone().filter(|(ids, _)| columns.contains(&ids[0])),
                ..Want::default()
            };
            let mut arguments = None;
            if is_dependent {
                item.plan = item.plan.filtered(pushed.drain(..).chain(item.on.drain(..)).collect());
                arguments = Some(self.bind_arguments(&mut item.plan));
                want = want_per_row(&item.kind);
            } else if item.kind == JoinKind::Inner {
                pushed.extend(block.conditions.extract_if(.., |condition| reads_only(condition, columns)));
                pushed.extend(block.conditions.iter().filter_map(|condition| implied(condition, columns)));
            }
            let is_extra = item.correlated.is_none();
            let extra = || {
                let own = per_row::conditions(&item, columns, &block.conditions, self.context.parameters)?;
                Some(Box::new(item.plan.clone().filtered([pushed.clone(), own].concat())))
            };
            let is_offered = !is_dependent && self.second_passes > 0;
            let extra = (is_extra && is_offered).then(extra).flatten();
            let correlated = item.correlated.filter(|_| is_offered).or(extra).map(|mut plan| {
                self.second_passes -= 1;
                let (arguments, want) = (self.bind_arguments(&mut plan), want_per_row(&item.kind));
                let mut planned = self.optimize(*plan, Vec::new(), &want);
                if is_extra && want.rows.is_some() {
                    // It stops at its first row.
                    (planned.cost, planned.rows) = (REQUEST + (planned.cost - REQUEST) / planned.rows, 1.0);
                }
                let needs = arguments.iter().fold(0, |all, (_, value)| all | reads(value));
                Correlated { planned, arguments, needs, is_extra }
            });
            let operand = if let JoinKind::Quantified { comparison, .. } = &item.kind {
                Some(&comparison.of)
            } else {
                None
            };
            let read = arguments.iter().flatten().map(|(_, value)| value).chain(&item.on).chain(operand);
            // A volatile subquery runs once for each row of the inputs before it.
            let varies = is_dependent && item.kind != JoinKind::Inner && item.plan.is_volatile();
            let earlier = if varies { (1 << position) - 1 } else { 0 };
            let needs = read.map(reads).fold(earlier, |all, more| all | more) & !(1 << position);
            let may_get_keys = !(is_dependent || position == 0 && block.straight);
            let original =
                (may_get_keys && has_join(&item.plan)).then(|| (item.plan.clone(), pushed.clone()));
            let planned = self.optimize(item.plan, pushed, &want);
            owned.extend(item.on.into_iter().map(|condition| (condition, Some(position))));
            let (kind, columns) = (item.kind, columns.clone());
            graph.inputs.push(Input {
                planned,
                kind,
                needs,
                arguments,
                correlated,
                is_convertible,
                original,
                columns,
            });
        }
        for (expr, owner) in block.conditions.into_iter().map(|condition| (condition, None)).chain(owned) {
            let equality = hash_equality(&expr, self.context.parameters).map(|(sides, collation)| Equality {
                reads: sides.map(reads),
                sides: sides.map(Expr::clone),
                collation,
                class: None,
            });
            graph.conditions.push(Condition { reads: reads(&expr), expr, owner, equality });
        }
        graph.add_transitive_equalities();
        graph
    }

    /// Replaces the outer columns of a plan by slots. Returns the slots with their columns.
    fn bind_arguments(&mut self, plan: &mut Plan) -> Vec<(usize, Expr)> {
        let slots: BTreeMap<ColumnId, usize> = plan.free_columns().into_iter().zip(self.slots..).collect();
        self.slots += slots.len();
        plan.each_expr(&mut |expr| {
            *expr = expr.with_columns(&|id, sql_type| {
                slots.get(&id).map_or(Expr::Column(id, sql_type), |slot| Expr::Given(*slot, sql_type))
            });
        });
        slots
            .into_iter()
            .map(|(id, slot)| (slot, Expr::Column(id, twofold_expr::types::SqlType::Null)))
            .collect()
    }

    /// Builds the chain of joins.
    fn join_all(&mut self, graph: Graph, order: &Order, mut ahead: Option<SortAhead>) -> Planned {
        let Graph { inputs, conditions, .. } = graph;
        let mut is_sorted = false;
        let mut inputs: Vec<Option<Input>> = inputs.into_iter().map(Some).collect();
        let (mut plan, mut rows) = (Plan::from(Node::Single), 1.0);
        for (position, step) in order.steps.iter().enumerate() {
            if let Some(SortAhead { order, .. }) = ahead.take_if(|ahead| ahead.steps == position) {
                let sort = Sort { input: plan, order, bounds: Bounds::default(), requested: false };
                (plan, is_sorted) =
                    (Plan { rows: self.shown(rows), ..Node::Sort(Box::new(sort)).into() }, true);
            }
            let input = inputs[step.input].take().expect("each input is joined once");
            let exprs =
                |positions: &[usize]| positions.iter().map(|at| conditions[*at].expr.clone()).collect();
            plan = match &step.method {
                Method::First => self.right_input(input, step, &conditions, None),
                Method::Apply => {
                    let (mut subquery, arguments) = match input.correlated {
                        Some(Correlated { planned, arguments, .. }) => (planned, arguments),
                        None => (input.planned, input.arguments.unwrap_or_default()),
                    };
                    Node::Apply(Box::new(Apply {
                        kind: input.kind,
                        input: plan,
                        varies: subquery.plan.is_volatile(),
                        subquery: subquery.plan,
                        arguments,
                    }))
                    .into()
                }
                Method::Join { method, pushdown } => {
                    let key = |at: &usize| {
                        let equality = conditions[*at].equality.as_ref().expect("a key is an equality");
                        let sides = equality.toward(step.input).map(Expr::clone);
                        JoinKey { ids: sides.each_ref().map(column), sides, collation: equality.collation }
                    };
                    let keys: Vec<JoinKey> = step.keys.iter().map(key).collect();
                    let kind = if step.is_converted { JoinKind::Inner } else { input.kind.clone() };
                    let ids: Vec<ColumnId> = keys.iter().filter_map(|key| key.ids[1]).collect();
                    let is_keyed = !ids.is_empty() && *method != super::operators::JoinMethod::HashRight;
                    let inputs =
                        [plan, self.right_input(input, step, &conditions, is_keyed.then_some((ids, rows)))];
                    let (on, method, pushdown) = (exprs(&step.on), *method, pushdown.clone());
                    Node::Join(Box::new(Join {
                        kind,
                        inputs,
                        keys,
                        on,
                        method,
                        keeps_order: order.keeps_order || is_sorted,
                        pushdown,
                        output: Vec::new(),
                    }))
                    .into()
                }
            };
            plan = plan.filtered(exprs(&step.after));
            (plan.rows, rows) = (self.shown(step.rows), step.rows);
        }
        Planned {
            plan,
            rows,
            cost: order.cost,
            remote: order.driver.is_some(),
            ordered: order.gives_wanted_order || is_sorted,
        }
    }

    /// The plan of an input at its place in the order. `keys` are the lookups that it will receive.
    fn right_input(
        &mut self,
        input: Input,
        step: &Step,
        conditions: &[Condition],
        keys: Option<(Vec<ColumnId>, f64)>,
    ) -> Plan {
        let plan = match input.original {
            // Its own joins should start with the table that the keys restrict.
            Some((plan, pushed)) if keys.is_some() && self.second_passes > 0 => {
                self.second_passes -= 1;
                self.optimize(plan, pushed, &Want { keys, ..Want::default() }).plan
            }
            _ => input.planned.plan,
        };
        if !step.is_converted {
            return plan;
        }
        let key = |condition: &Condition| {
            let ([_, inner], collation) =
                correlating_equality(&condition.expr, &input.columns, self.context.parameters)?;
            Some((inner.clone(), Fold::of(inner.sql_type(self.context.parameters), collation)))
        };
        let keys = conditions
            .iter()
            .filter(|condition| condition.owner == Some(step.input))
            .filter_map(key)
            .collect();
        Node::Distinct { input: Box::new(plan), keys }.into()
    }
}

/// What a plan that runs for each row is asked for.
fn want_per_row(kind: &JoinKind) -> Want {
    let rows = match kind {
        JoinKind::Semi | JoinKind::Anti | JoinKind::Mark(_) => Some(1.0),
        _ => None,
    };
    Want { rows, ..Want::default() }
}

fn has_join(plan: &Plan) -> bool {
    let mut found = false;
    plan.each_node(&mut |plan| found |= matches!(&plan.node, Node::Block(block) if block.items.len() > 1));
    found
}

impl Graph {
    /// Whether an input can be joined at any place, with its conditions as the join's.
    pub fn is_free(&self, input: usize) -> bool {
        self.inputs[input].kind == JoinKind::Inner && self.inputs[input].arguments.is_none()
    }

    /// Given `a = b` and `b = c`, adds `a = c`.
    fn add_transitive_equalities(&mut self) {
        // Each class has its collation, and its columns with their inputs.
        type Members = BTreeMap<ColumnId, (Inputs, Expr)>;
        let mut classes: Vec<(Collation, Members, Vec<usize>)> = Vec::new();
        for (position, condition) in
            self.conditions.iter().enumerate().filter(|(_, condition)| condition.owner.is_none())
        {
            let Some(equality) = &condition.equality else { continue };
            let member = |side: usize| {
                let id = column(&equality.sides[side])?;
                let input = equality.reads[side];
                (input != 0 && self.is_free(input.ilog2() as usize))
                    .then(|| (id, (input, equality.sides[side].clone())))
            };
            let (Some(left), Some(right)) = (member(0), member(1)) else { continue };
            let (mut members, mut positions) = (BTreeMap::from([left, right]), vec![position]);
            let ids: Vec<ColumnId> = members.keys().copied().collect();
            let touched = classes.extract_if(.., |(collation, others, _)| {
                *collation == equality.collation && ids.iter().any(|id| others.contains_key(id))
            });
            for (_, others, more) in touched {
                members.extend(others);
                positions.extend(more);
            }
            classes.push((equality.collation, members, positions));
        }
        let mut replaced = Vec::new();
        for (class, (collation, members, positions)) in classes.into_iter().enumerate() {
            let members: Vec<(Inputs, Expr)> = members.into_values().collect();
            let inputs = members.iter().fold(0, |all, (input, _)| all | input);
            // Two members in one input would need an equality each.
            if !(3..=CLASS_MAX).contains(&members.len()) || inputs.count_ones() as usize != members.len() {
                continue;
            }
            replaced.extend(positions);
            for (at, (a, left)) in members.iter().enumerate() {
                for (b, right) in &members[..at] {
                    let expr = Expr::binary(Binary::Equal, left.clone(), right.clone());
                    let equality = Equality {
                        sides: [left.clone(), right.clone()],
                        reads: [*a, *b],
                        collation,
                        class: Some(class),
                    };
                    let expr = expr.collated_by((!collation.is_binary()).then_some(collation));
                    self.conditions.push(Condition {
                        expr,
                        reads: a | b,
                        owner: None,
                        equality: Some(equality),
                    });
                }
            }
        }
        let mut position = 0..;
        self.conditions.retain(|_| position.next().is_some_and(|position| !replaced.contains(&position)));
    }
}

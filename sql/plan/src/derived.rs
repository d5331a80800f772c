//! Translates derived tables, set operations and recursive queries.

use twofold_expr::{
    aggregate::AggregateKind,
    error::SqlError,
    expression::{Binary, Function, tree::Expr},
    group::aggregate::{Aggregate, Grouping},
    key::Fold,
    types::SqlType,
};
use twofold_proto::row::collation::Collation;
use twofold_sql_bind::{
    self as bind,
    rewrite::conditions::integer,
    tree::{Frequency, Made, Part, Select, What},
};
use twofold_sql_syntax::ast::SetOperation;

use super::{
    lower::{Lowered, Lowering, Purpose, Scope, sorted},
    operators::{AggregationRole, Block, Bounds, ColumnId, Node, Plan, Recursive},
    sequence::{aggregate_of, ascending, in_order},
};

/// A plan, and its columns in the order of a set operation's.
type Operand = (Plan, Vec<ColumnId>);

/// The columns that all operands of a set operation share.
struct Signature {
    types: Vec<SqlType>,
    foldings: Vec<Fold>,
}

impl Signature {
    fn columns(&self, ids: &[ColumnId]) -> Vec<Expr> {
        ids.iter().zip(&self.types).map(|(id, sql_type)| Expr::Column(*id, *sql_type)).collect()
    }

    fn keys(&self, ids: &[ColumnId]) -> Vec<(Expr, Fold)> {
        self.columns(ids).into_iter().zip(self.foldings.iter().copied()).collect()
    }
}

impl Lowering<'_> {
    /// A source that is not a base table, as a part of its reader's plan.
    pub(super) fn made_rows(
        &mut self,
        made: &Made,
        scope: &mut Scope<'_>,
        block: &mut Block,
        purpose: Purpose,
        frequency: Frequency<'_>,
    ) -> Result<Lowered, SqlError> {
        let types: Vec<SqlType> = made.columns.iter().map(|(_, sql_type)| *sql_type).collect();
        let collations = types.iter().zip((0..).map(|at| made.derivation(at).collation(self.literals)));
        let foldings = collations.map(|(sql_type, collation)| Fold::of(*sql_type, collation)).collect();
        let signature = Signature { types, foldings };
        let mut leaf = |node: Node| {
            let columns = self.new_columns(made.columns.len())?;
            Ok::<_, SqlError>((Plan { columns: columns.clone(), ..node.into() }, columns))
        };
        let (plan, ids) = match &made.what {
            What::System(table) => leaf(Node::System { source: *table, filter: Vec::new() })?,
            What::Redis(source) => self.redis(source)?,
            What::Previous(id) => leaf(Node::Previous { id: *id })?,
            What::Supplied => return Err(SqlError::not_supported("a query of a statement's own variables")),
            What::Json(document, table) => {
                let node = Node::Json { document: self.expr(document, scope, block)?, table: table.clone() };
                let columns = self.new_columns(made.columns.len())?;
                (Plan { columns: columns.clone(), ..node.into() }, columns)
            }
            What::Recursive(recursive) => self.recursive(recursive, &signature, purpose, scope, block)?,
            What::Parts(parts) if let [Part { select, .. }] = &parts[..] => {
                let outer = self.outer_values(select, scope, block)?;
                let mut lowered =
                    self.repeating(!outer.is_empty(), |this| this.query(select, outer, purpose, frequency))?;
                // MySQL merges such a query into its reader, so a quotient keeps the digits beyond its scale.
                if !select.is_mergeable() {
                    lowered.output = self.all_converted(lowered.output, &signature);
                }
                return Ok(lowered);
            }
            What::Parts(parts) => {
                let purpose = if matches!(purpose, Purpose::Sequence | Purpose::Visible) {
                    purpose
                } else {
                    Purpose::Unordered
                };
                self.set_operations(parts, &signature, purpose, scope, block)?
            }
        };
        match made.what {
            What::Parts(_) | What::Recursive(_) | What::Json(..) => {
                self.ordered(plan, signature.columns(&ids), purpose)
            }
            _ => Ok(Lowered::of(plan, signature.columns(&ids))),
        }
    }

    fn all_converted(&self, output: Vec<Expr>, signature: &Signature) -> Vec<Expr> {
        output.into_iter().zip(&signature.types).map(|(expr, to)| self.converted(expr, *to)).collect()
    }

    fn operand(
        &mut self,
        select: &Select,
        signature: &Signature,
        purpose: Purpose,
        scope: &mut Scope<'_>,
        block: &mut Block,
    ) -> Result<Operand, SqlError> {
        let outer = self.outer_values(select, scope, block)?;
        let Lowered { plan, output, sequence } = self.select(select, outer, purpose)?;
        self.project(in_order(plan, &sequence), self.all_converted(output, signature))
    }

    fn union(&mut self, mut inputs: Vec<Operand>) -> Result<Operand, SqlError> {
        if inputs.len() == 1 {
            return Ok(inputs.remove(0));
        }
        let columns = self.new_columns(inputs.first().map_or(0, |(_, ids)| ids.len()))?;
        Ok((Plan { columns: columns.clone(), ..Node::Union { inputs }.into() }, columns))
    }

    fn set_operations(
        &mut self,
        parts: &[Part],
        signature: &Signature,
        purpose: Purpose,
        scope: &mut Scope<'_>,
        block: &mut Block,
    ) -> Result<Operand, SqlError> {
        // The operands of the UNION ALL that the result so far consists of.
        let mut result = Vec::new();
        for (index, part) in parts.iter().enumerate() {
            let operand = self.operand(&part.select, signature, purpose, scope, block)?;
            if part.operation != SetOperation::Union {
                let left = self.union(result)?;
                result = vec![self.counted([left, operand], part, signature, purpose)?];
                continue;
            }
            result.push(operand);
            // A later UNION DISTINCT removes these duplicates too.
            let mut later =
                parts[index + 1..].iter().take_while(|part| part.operation == SetOperation::Union);
            if !part.all && later.all(|part| part.all) {
                let (plan, ids) = self.union(result)?;
                let Lowered { plan, sequence, .. } = self.ordered(plan, Vec::new(), purpose)?;
                let distinct = Node::Distinct { input: Box::new(plan), keys: signature.keys(&ids) };
                result = vec![(in_order(distinct.into(), &sequence), ids)];
            }
        }
        self.union(result)
    }

    /// INTERSECT or EXCEPT: counts each distinct row in both operands, and repeats it as often as the counts call for.
    fn counted(
        &mut self,
        operands: [Operand; 2],
        part: &Part,
        signature: &Signature,
        purpose: Purpose,
    ) -> Result<Operand, SqlError> {
        let mut inputs = Vec::new();
        for (side, (plan, mut ids)) in operands.into_iter().enumerate() {
            let marks = self.new_columns(2)?;
            let mark = |(at, id): (usize, &ColumnId)| (*id, if at == side { integer(1) } else { Expr::NULL });
            ids.extend(&marks);
            inputs.push((plan.projected(marks.iter().enumerate().map(mark).collect()), ids));
        }
        let (plan, mut ids) = self.union(inputs)?;
        let count = |mark| Aggregate {
            kind: AggregateKind::Count,
            argument: Some(Expr::Column(mark, SqlType::BIGINT)),
            distinct: false,
            collation: Collation::Binary,
            concat: None,
        };
        let Lowered { plan, sequence, .. } = self.ordered(plan, Vec::new(), purpose)?;
        let first_row = sequence.iter().map(|key| aggregate_of(key, AggregateKind::Min));
        let aggregates =
            ids.split_off(signature.types.len()).into_iter().map(count).chain(first_row).collect();
        // Otherwise a sort restores the order.
        let role = if sequence.is_empty() { AggregationRole::SetOperation } else { AggregationRole::Plain };
        let (plan, mut columns) =
            self.aggregate(plan, Grouping { keys: signature.keys(&ids), aggregates }, role)?;
        let plan = in_order(plan, &columns.drain(ids.len() + 2..).map(ascending).collect::<Vec<_>>());
        let [left, right] = [0, 1].map(|side| {
            let count = columns[ids.len() + side].clone();
            if part.all { count } else { Expr::binary(Binary::Greater, count, integer(0)) }
        });
        let count = match part.operation {
            SetOperation::Intersect => Expr::Call(Function::Least, vec![left, right]),
            _ => Expr::binary(Binary::Subtract, left, right),
        };
        Ok((Node::Repeat { input: Box::new(plan), count, ordinal: self.new_column()? }.into(), ids))
    }

    fn recursive(
        &mut self,
        bound: &bind::tree::Recursive,
        signature: &Signature,
        purpose: Purpose,
        scope: &mut Scope<'_>,
        block: &mut Block,
    ) -> Result<Operand, SqlError> {
        let purpose = if purpose == Purpose::Sequence { purpose } else { Purpose::Visible };
        let anchor = self.set_operations(&bound.anchor, signature, purpose, scope, block)?;
        let steps = self.repeating(true, |this| {
            bound
                .steps
                .iter()
                .map(|step| this.operand(step, signature, Purpose::Unordered, scope, block))
                .collect::<Result<_, _>>()
        })?;

        let recursive = Recursive {
            id: bound.id,
            anchor,
            step: self.union(steps)?,
            distinct: bound.distinct.then(|| signature.foldings.clone()),
            depth_max: bound.depth_max,
        };
        let columns = self.new_columns(signature.types.len())?;
        let plan = Plan { columns: columns.clone(), ..Node::Recursive(Box::new(recursive)).into() };
        Ok((sorted(plan, Vec::new(), Bounds { limit: bound.limit.clone(), offset: None }), columns))
    }
}

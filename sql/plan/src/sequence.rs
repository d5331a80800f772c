//! The order of rows without ORDER BY, where it decides what is stored or assigned to a variable.
//!
//! Such a query is *sequenced*: its tables are read in primary key order at any size. Lowering carries the order as sort keys, and
//! sorts by them only in front of an operator that depends on it, so conditions and join keys still reach the scans. Rows that are
//! already in their final order get a row number as their key. The optimizer removes the sorts that turn out to be redundant.

use std::{borrow::Cow, collections::BTreeSet};

use twofold_expr::{
    aggregate::AggregateKind,
    error::SqlError,
    expression::{Function, tree::Expr},
    group::aggregate::Aggregate,
    types::SqlType,
};
use twofold_proto::catalog::constraint::ReferentialAction;
use twofold_sql_bind::{
    rewrite::conditions::{column, contains},
    tree::{
        BoundTable, Conflict, Delete, FrameBound, Group, Insert, Made, Order, Select, What, Window,
        WindowFrame, WindowFunction, assigns_variables,
    },
};

use super::{
    lower::{Lowered, Lowering, Purpose, sorted},
    nesting::{Nesting, index_led_by, is_transparent},
    operators::{Block, Bounds, ColumnId, Node, Plan},
    zones::stored,
};

/// What the optimizer must know about the sort keys that sequencing has added.
#[derive(Clone, Debug, Default)]
pub(super) struct SequenceKeys {
    /// Row numbers. Only their order matters, so conditions may be tested before the rows are numbered.
    pub ordinals: BTreeSet<ColumnId>,
    /// The first columns of primary keys that stand for the order of whichever index finds the rows.
    pub by_access_path: BTreeSet<ColumnId>,
}

pub(super) fn ascending(expr: Expr) -> Order {
    Order { expr, descending: false }
}

/// The order of a table's primary key. `columns` are the table's.
pub(super) fn primary_key_order(table: &BoundTable, columns: &[Expr]) -> Vec<Order> {
    column_order(table, &table.schema.primary_key, columns)
}

fn column_order(table: &BoundTable, key: &[u16], columns: &[Expr]) -> Vec<Order> {
    let order = |&at: &u16| {
        let (at, column) = (usize::from(at), stored(&columns[usize::from(at)]).clone());
        let is_text = table.sql_type(at).is_text();
        ascending(if is_text { column.sort_key_by(table.schema.column(at).collation) } else { column })
    };
    key.iter().map(order).collect()
}

/// The order of the index in which MySQL would find the distinct values of these bound expressions.
pub(super) fn index_order<'e>(
    select: &Select,
    exprs: impl Iterator<Item = &'e Expr>,
    columns: &[Expr],
) -> Option<Vec<Order>> {
    let (table, own) = (select.from.only_table()?, exprs.map(column).collect::<Option<Vec<_>>>()?);
    Some(column_order(table, index_led_by(table, &own)?, columns))
}

/// Whether an expression reads or assigns a user variable that the statement assigns.
pub fn uses_variables(expr: &Expr) -> bool {
    contains(expr, &|part| matches!(part, Expr::Call(Function::Variable | Function::Assign, _)))
}

/// A derived table without its ORDER BY, if MySQL would merge it into the query that reads it.
pub(super) fn without_merged_order(made: &Made) -> Cow<'_, Made> {
    let is_dropped =
        |query: &Select| !query.order.is_empty() && query.is_mergeable() && !assigns_variables(query);
    let mut made = Cow::Borrowed(made);
    if matches!(&made.what, What::Parts(parts) if matches!(&parts[..], [only] if is_dropped(&only.select)))
        && let What::Parts(parts) = &mut made.to_mut().what
    {
        parts[0].select.order.clear();
    }
    made
}

/// Whether a foreign key of the table references the table itself.
pub fn references_itself(table: &BoundTable) -> bool {
    table.schema.constraints().from_children.iter().any(|relation| relation.child == table.schema.id)
}

/// The LIMIT of a DELETE whose rows can cascade to later ones. Those do not count, so the executor applies it.
pub fn limit_after_cascades(delete: &Delete) -> Option<&Expr> {
    let schema = &delete.table.schema;
    let mut own = schema.constraints().from_children.iter().filter(|relation| relation.child == schema.id);
    delete.limit.as_ref().filter(|_| own.any(|relation| relation.action(true) == ReferentialAction::Cascade))
}

/// Whether the effect of an INSERT depends on the order of the rows of its query.
pub(super) fn inserts_in_order(insert: &Insert, select: &Select) -> bool {
    let table = &insert.table;
    // A table without a primary key keeps the order of its rows. Groups are stored as a query would return them.
    let keeps_order = table.columns.iter().any(|column| column.is_hidden) && select.group.is_none();
    keeps_order
        || insert.conflict != Conflict::Fail
        || table.auto_increment().is_some()
        || !table.triggers.is_empty()
        || references_itself(table)
}

/// Whether the effect of an UPDATE, or without assignments of a DELETE, depends on the order of its rows.
pub(super) fn changes_in_order(table: &BoundTable, assignments: Option<&[(usize, Option<Expr>)]>) -> bool {
    let is_unique = |column: usize| {
        table.schema.indexes.iter().any(|index| index.is_unique() && index.columns.contains(&(column as u16)))
    };
    let list = assignments.unwrap_or_default();
    !table.triggers.is_empty()
        || references_itself(table)
        || assignments.is_some_and(|list| table.may_move(list))
        || list
            .iter()
            .any(|(column, value)| is_unique(*column) || value.as_ref().is_some_and(Expr::is_volatile))
}

/// The sources whose order makes up that of a join, outermost first.
pub(super) fn sequenced_sources(select: &Select, nesting: &Nesting) -> Vec<usize> {
    let counts =
        |source: &usize| nesting.leader() == Some(*source) || is_transparent(&select.from.sources[*source]);
    // A lone table counts even if it has one row, because that may hold only for values of its key's type.
    let skipped = if nesting.sources.len() > 1 { nesting.constants } else { 0 };
    nesting.sources[skipped..].iter().copied().filter(counts).collect()
}

/// Like [`sorted`], with `sequence` deciding between equal rows.
pub(super) fn sorted_with_ties(plan: Plan, order: Vec<Order>, sequence: Vec<Order>, bounds: Bounds) -> Plan {
    match order.is_empty() {
        true => sorted(plan, sequence, bounds),
        false => sorted(in_order(plan, &sequence), order, bounds),
    }
}

pub(super) fn in_order(plan: Plan, sequence: &[Order]) -> Plan {
    sorted(plan, sequence.to_vec(), Bounds::default())
}

/// An aggregate of the values of a sort key.
pub(super) fn aggregate_of(key: &Order, kind: AggregateKind) -> Aggregate {
    let (expr, collation) = key.expr.split_sort_key();
    Aggregate { kind, argument: Some(expr.clone()), distinct: false, collation, concat: None }
}

/// The aggregates whose values order groups by their first rows. Empty where MySQL returns groups in the order of their keys.
pub(super) fn first_row_aggregates(
    select: &Select,
    group: &Group,
    sequence: &[Order],
    columns: &[Expr],
) -> Vec<Aggregate> {
    let is_sorted = group.keys.is_empty()
        || group.rollup
        || group.aggregates.iter().any(|aggregate| aggregate.distinct || aggregate.concat.is_some())
        || index_order(select, group.keys.iter(), columns).is_some();
    match sequence {
        _ if is_sorted => Vec::new(),
        [_, _, ..] if select.from.only_table().is_some() => {
            sequence.iter().map(|key| aggregate_of(key, AggregateKind::SameRow)).collect()
        }
        // The data nodes can compute this. The outermost table of a join decides.
        _ => sequence.iter().take(1).map(|key| aggregate_of(key, AggregateKind::Min)).collect(),
    }
}

impl Lowering<'_> {
    /// Numbers the rows of a plan that returns them in order. Returns the number as a sort key.
    pub(super) fn numbered(&mut self, plan: Plan) -> Result<(Plan, Vec<Order>), SqlError> {
        let (id, sql_type) = (self.new_column()?, SqlType::UNSIGNED);
        self.sequence_keys.ordinals.insert(id);
        let window = Window {
            function: WindowFunction::RowNumber,
            sql_type,
            partition: Vec::new(),
            order: Vec::new(),
            frame: WindowFrame { start: FrameBound::Rows(0), end: FrameBound::Rows(0) },
        };
        let node = Node::Window { input: Box::new(plan), windows: vec![window], ids: vec![id] };
        Ok((node.into(), vec![ascending(Expr::Column(id, sql_type))]))
    }

    /// The result of a query whose plan returns its rows in order.
    pub(super) fn ordered(
        &mut self,
        plan: Plan,
        output: Vec<Expr>,
        purpose: Purpose,
    ) -> Result<Lowered, SqlError> {
        let (plan, sequence) =
            if purpose == Purpose::Sequence { self.numbered(plan)? } else { (plan, Vec::new()) };
        Ok(Lowered { plan, output, sequence })
    }

    /// Lets the order of a secondary index replace this one, if the index finds the rows of a lone table.
    pub(super) fn follow_access_path(&mut self, sequence: &[Order]) {
        self.sequence_keys
            .by_access_path
            .extend(sequence.first().and_then(|key| column(key.expr.split_sort_key().0)));
    }

    /// Tests the conditions that use variables last, and in order.
    pub(super) fn test_in_order(
        &mut self,
        mut block: Block,
        sequence: &mut Vec<Order>,
    ) -> Result<Block, SqlError> {
        let last: Vec<Expr> =
            block.conditions.extract_if(.., |condition| uses_variables(condition)).collect();
        if last.is_empty() {
            return Ok(block);
        }
        let plan;
        (plan, *sequence) = self.numbered(in_order(block.into_plan(), sequence).filtered(last))?;
        Ok(Block::of(plan, true))
    }
}

//! Decides when a sort, a grouping or a DISTINCT under a LIMIT should ask for rows in the order of an index.
//!
//! It can then finish each run of rows with equal values before it reads the next, and so stop early. Such rows all travel to
//! the API node, whereas an unordered scan can be reduced on the data nodes. So this pays only if the runs are short.

use twofold_expr::{aggregate::AggregateKind, expression::tree::Expr, group::aggregate::Grouping, key::Fold};
use twofold_proto::{operation::LockMode, row::collation::Collation};
use twofold_sql_bind::rewrite::conditions::column;

use super::{
    operators::{Aggregation, ColumnId, Node, Plan, Scan},
    optimize::{Optimizer, Want},
    range::columns_of,
    zones::stored,
};

/// The share of a table's runs that may be read.
const SHARE_MAX: f64 = 1.0 / 8.0;

/// A column of an order, with its collation and whether it is descending.
pub(super) type OrderKey = (ColumnId, Collation, bool);

/// The scan that supplies a column.
fn scan_of(plan: &Plan, id: ColumnId) -> Option<&Scan> {
    match &plan.node {
        Node::Scan(scan) => scan.column(id).map(|_| &**scan),
        _ => plan.inputs().into_iter().find_map(|input| scan_of(input, id)),
    }
}

/// The number of leading keys that follow each other in some index of a scan's table, in one direction.
fn indexed_keys(scan: &Scan, order: &[OrderKey]) -> usize {
    let own = order.iter().take_while(|key| key.2 == order[0].2).map_while(|key| scan.column(key.0));
    let own: Vec<usize> = own.collect();
    let indexes = scan.table.schema.indexes.iter().filter(|index| scan.table.schema.has_ranges(index));
    let lengths = indexes.map(|index| {
        let columns = columns_of(&scan.table, index).skip_while(|column| *column != own[0]);
        columns.zip(&own).take_while(|(a, b)| a == *b).count()
    });
    lengths.max().unwrap_or(0)
}

/// Lets the columns of a table that is grouped by its primary key keep their IDs, so that an order on them can reach its scan.
/// `columns` are those of the aggregation.
pub(super) fn keep_dependent_ids(plan: &mut Plan, columns: &mut [Expr]) {
    let Node::Aggregate(aggregation) = &mut plan.node else { return };
    let Aggregation { input, grouping: Grouping { keys, aggregates }, ids, .. } = &mut **aggregation;
    for (position, aggregate) in (keys.len()..).zip(aggregates) {
        let Some(argument) = &mut aggregate.argument else { continue };
        let Some(id) = column(stored(argument)) else { continue };
        let is_grouped = |scan: &Scan| {
            let schema = &scan.table.schema;
            let is_key = |at: &u16| is_key(keys, scan.first + usize::from(*at), schema.column(*at).collation);
            schema.primary_key.iter().all(is_key)
        };
        if matches!(aggregate.kind, AggregateKind::Min | AggregateKind::SameRow)
            && !ids.contains(&id)
            && scan_of(input, id).is_some_and(is_grouped)
            && let Expr::Column(own, _) = &mut columns[position]
        {
            (ids[position], *own) = (id, id);
            // A TIMESTAMP is converted to the local time after the grouping.
            if argument.utc_operand().is_some() {
                let instant = stored(argument).clone();
                columns[position] = std::mem::replace(argument, instant);
            }
        }
    }
}

/// Whether the rows of a group have equal values in a column under this collation, because it is a key.
fn is_key(keys: &[(Expr, Fold)], id: ColumnId, collation: Collation) -> bool {
    keys.iter()
        .map(|(key, fold)| (key, *fold))
        .any(|(key, fold)| column(key) == Some(id) && fold.implies_equality(collation))
}

impl Optimizer<'_> {
    /// The average rows of a run, if so many runs are a small share of the table. Without statistics, it is taken to be 1.
    fn short_runs(&self, scan: &Scan, order: &[OrderKey], runs: f64) -> Option<f64> {
        let Some(statistics) = self.facts.statistics.get(&scan.table.schema.id) else { return Some(1.0) };
        let columns: Vec<usize> = order.iter().filter_map(|key| scan.column(key.0)).collect();
        let distinct = statistics.distinct(&columns);
        (runs <= SHARE_MAX * distinct).then(|| statistics.rows / distinct)
    }

    /// What a sort of `length` keys, which begin with the columns of `order`, asks of its input if no index can give its whole order.
    pub(super) fn for_sort(
        &self,
        input: &Plan,
        order: &[OrderKey],
        length: usize,
        rows: f64,
    ) -> Option<Want> {
        let scan = scan_of(input, order.first()?.0).filter(|scan| scan.lock == LockMode::None)?;
        let leading = &order[..indexed_keys(scan, order)];
        let is_own = order.len() == length && order.iter().all(|key| scan.column(key.0).is_some());
        let has_key = |column: &u16| leading.iter().any(|key| key.0 == scan.first + usize::from(*column));
        if leading.is_empty()
            || is_own && (leading.len() == length || scan.table.schema.primary_key.iter().all(has_key))
        {
            return None;
        }
        let rows = rows + self.short_runs(scan, leading, 4.0)?;
        Some(Want {
            order: leading.to_vec(),
            rows: Some(rows),
            is_optional: true,
            reduces: true,
            ..Want::default()
        })
    }

    /// What a grouping or a DISTINCT with these keys asks of its input. The keys determine the `dependent` columns, and `share` of
    /// its rows reach the consumer.
    pub(super) fn for_groups(
        &self,
        input: &Plan,
        (keys, dependent): (&[(Expr, Fold)], &[ColumnId]),
        want: &Want,
        share: f64,
    ) -> Want {
        // The rows of a group must be in one run.
        let is_key = |&(id, collation, _): &OrderKey| is_key(keys, id, collation) || dependent.contains(&id);
        let rows = || {
            let scan = scan_of(input, want.order.first()?.0)?;
            let runs = want.rows.filter(|_| !want.first && want.order.iter().all(is_key))? / share;
            Some(runs * self.short_runs(scan, &want.order, runs)?)
        };
        let (rows, keys) = (rows(), want.keys.clone());
        let order = rows.map_or(Vec::new(), |_| want.order.clone());
        Want { order, rows, keys, is_optional: true, reduces: true, first: false }
    }
}

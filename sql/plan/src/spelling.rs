//! Decides which spelling of its text keys a group shows, where the collation finds several equal.
//!
//! MySQL shows that of the first row that it reads. Workers scan in no order, so each row gets a *rank*: its values in the index that MySQL
//! would read, and then its primary key. A group shows the keys of its least row.

use std::collections::BTreeSet;

use twofold_expr::{
    aggregate::AggregateKind,
    expression::{Context, tree::Expr},
    group::aggregate::{Aggregate, Grouping},
    key::Fold,
};
use twofold_proto::catalog::Index;
use twofold_sql_bind::rewrite::conditions::column;

use super::{
    Access, Wish,
    access_path::{Choice, choose},
    estimate::without_effects,
    operators::{Aggregation, AggregationRole, ColumnId, Node, Plan, Scan, UNREAD},
};

impl Aggregation {
    /// Adds [ranks](AggregateKind::Rank) if the input is one table. The first row of a join depends on the order of MySQL's loops.
    pub(super) fn rank_rows(&mut self, context: &Context<'_>) {
        let Grouping { keys, aggregates } = &self.grouping;
        let is_folded = |(_, fold): &(Expr, Fold)| matches!(fold, Fold::Text(by) if !by.is_exact());
        let Some(scan) = scan_below(&self.input).filter(|_| keys.iter().any(is_folded)) else { return };
        let mut read = BTreeSet::new();
        let arguments = aggregates.iter().filter_map(|aggregate| aggregate.argument.as_ref());
        for expr in keys.iter().map(|(key, _)| key).chain(arguments) {
            expr.each_column(&mut |id| read.extend(scan.column(id)));
        }
        scan.filter.iter().for_each(|filter| filter.each_column(&mut |at| _ = read.insert(at)));
        let grouped: Vec<usize> = keys.iter().filter_map(|(key, _)| scan.column(column(key)?)).collect();
        let rank = |at: usize| Aggregate {
            kind: AggregateKind::Rank,
            argument: Some(Expr::Column(scan.first + at, scan.table.sql_type(at))),
            distinct: false,
            collation: scan.table.schema.column(at).collation,
            concat: None,
        };
        let ranks: Vec<Aggregate> =
            rank_columns(scan, &grouped, &read, context).into_iter().map(rank).collect();
        if ranks.is_empty() || !rank_distinct_rows(&mut self.input, &ranks) {
            return;
        }
        self.ids.extend(ranks.iter().map(|_| UNREAD));
        self.grouping.aggregates.extend(ranks);
    }
}

/// The scan whose rows a plan returns, once or as the copies of ROLLUP, and possibly without duplicates.
fn scan_below(plan: &Plan) -> Option<&Scan> {
    match &plan.node {
        Node::Scan(scan) => Some(scan),
        Node::Repeat { input, .. } | Node::Filter { input, .. } | Node::Distinct { input, .. } => {
            scan_below(input)
        }
        _ => None,
    }
}

/// Makes a plan that removes duplicates keep the least row of each key. Returns false if it cannot, because a key is computed.
fn rank_distinct_rows(plan: &mut Plan, ranks: &[Aggregate]) -> bool {
    let (input, keys) = match &mut plan.node {
        Node::Repeat { input, .. } | Node::Filter { input, .. } => return rank_distinct_rows(input, ranks),
        Node::Distinct { input, keys } => (input, keys),
        _ => return true,
    };
    let Some(mut ids) = keys.iter().map(|(key, _)| column(key)).collect::<Option<Vec<ColumnId>>>() else {
        return false;
    };
    if !matches!(input.node, Node::Scan(_)) {
        return false;
    }
    for id in ranks.iter().filter_map(|rank| column(rank.argument.as_ref()?)) {
        ids.push(if ids.contains(&id) { UNREAD } else { id });
    }
    let input = std::mem::replace(&mut **input, Node::Single.into());
    let grouping = Grouping { keys: std::mem::take(keys), aggregates: ranks.to_vec() };
    let aggregation = Aggregation { input, grouping, ids, takes_first: false, role: AggregationRole::Plain };
    plan.node = Node::Aggregate(Box::new(aggregation));
    true
}

/// The columns that order the rows of a group as MySQL reads them. Empty if each group has one row.
fn rank_columns(scan: &Scan, grouped: &[usize], read: &BTreeSet<usize>, context: &Context<'_>) -> Vec<usize> {
    let schema = &scan.table.schema;
    let index = index_of_mysql(scan, grouped, read, context).map_or(&[][..], |index| &index.columns);
    let mut columns = Vec::new();
    for at in index.iter().chain(&schema.primary_key).map(|at| usize::from(*at)) {
        let is_known = |at: usize| grouped.contains(&at) || columns.contains(&at);
        if schema.primary_key.iter().all(|key| is_known((*key).into())) {
            break;
        }
        if !is_known(at) {
            columns.push(at);
        }
    }
    columns
}

/// The index that MySQL would read: one that restricts the rows, else one that begins with the group's columns, else the shortest that has
/// all columns of the query.
fn index_of_mysql<'s>(
    scan: &'s Scan,
    grouped: &[usize],
    read: &BTreeSet<usize>,
    context: &Context<'_>,
) -> Option<&'s Index> {
    let (table, schema) = (&scan.table, &scan.table.schema);
    let choice = Choice { ignored: &scan.hints.ignored, preference: scan.preference, batches_ranges: true };
    match without_effects(context, || choose(table, scan.filter.as_ref(), &Wish::default(), choice, context))
        .ok()?
    {
        Access::Keys(_) => return None,
        Access::Unique(unique) => return schema.indexes.get(unique.index),
        Access::Ranges(ranges) => return schema.indexes.get(ranges.index),
        Access::Scan => {}
    }
    let is_led = |key: &[u16]| {
        let leading = key.get(..grouped.len()).filter(|leading| !leading.is_empty());
        leading.is_some_and(|leading| leading.iter().all(|at| grouped.contains(&usize::from(*at))))
    };
    let covers = |index: &&Index| {
        let has =
            |at: &usize| index.columns.iter().chain(&schema.primary_key).any(|own| usize::from(*own) == *at);
        read.iter().all(has)
    };
    let usable = schema.indexes.iter().enumerate().filter(|(at, index)| {
        !index.columns.is_empty() && schema.has_ranges(index) && !scan.hints.ignored.contains(at)
    });
    let usable = usable.map(|(_, index)| index).filter(|_| !is_led(&schema.primary_key));
    let led = usable.clone().find(|index| is_led(&index.columns));
    led.or_else(|| usable.filter(covers).min_by_key(|index| index.columns.len()))
}

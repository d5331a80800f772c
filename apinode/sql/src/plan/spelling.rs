//! Decides which spelling of its text keys a group shows, where the collation finds several equal.
//!
//! MySQL shows that of the first row in a table scan. Workers scan in no order, so each group also computes its least primary key.

use twofold_expr::{
    aggregate::AggregateKind,
    expression::{Context, tree::Expr},
    group::aggregate::Aggregate,
    key::Fold,
};

use super::{
    Access, Wish,
    access_path::{Choice, choose},
    estimate::without_effects,
    operators::{Aggregation, AggregationRole, Node, UNREAD},
};
use crate::rewrite::conditions::column;

impl Aggregation {
    /// Makes it [`AggregationRole::Ranked`] if the input is a table that MySQL would read in the order of a primary key with one column.
    pub(super) fn rank_rows(&mut self, context: &Context<'_>) {
        let Node::Scan(scan) = &self.input.node else { return };
        let (table, grouping) = (&scan.table, &mut self.grouping);
        let [key] = table.schema.primary_key[..] else { return };
        let keys = || grouping.keys.iter().map(|(key, fold)| (key, *fold));
        let is_grouped =
            |own: &u16| keys().any(|(key, _)| column(key) == Some(scan.first + usize::from(*own)));
        if !keys().any(|(_, fold)| matches!(fold, Fold::Text(_)))
            || is_grouped(&key)
            || !scan.wish.order.is_empty()
        {
            return;
        }
        // A further aggregate would rule out a loose index scan.
        let is_extreme =
            |aggregate: &Aggregate| matches!(aggregate.kind, AggregateKind::Min | AggregateKind::Max);
        if grouping.aggregates.iter().all(is_extreme)
            && table.schema.indexes.iter().any(|index| index.columns.iter().any(is_grouped))
        {
            return;
        }
        let choice =
            Choice { ignored: &scan.hints.ignored, preference: scan.preference, batches_ranges: true };
        match without_effects(context, || {
            choose(table, scan.filter.as_ref(), &Wish::default(), choice, context)
        }) {
            Ok(Access::Scan | Access::Keys(_)) => {}
            Ok(Access::Ranges(ranges)) if table.schema.indexes[ranges.index].columns.is_empty() => {}
            _ => return,
        }
        let (key, collator) = (usize::from(key), table.schema.column(key).collator);
        grouping.aggregates.push(Aggregate {
            kind: AggregateKind::Min,
            argument: Some(Expr::Column(scan.first + key, table.sql_type(key))),
            distinct: false,
            collation: collator,
            concat: None,
        });
        self.ids.push(UNREAD);
        self.role = AggregationRole::Ranked;
    }
}

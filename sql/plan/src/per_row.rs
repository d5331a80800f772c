//! Offers to run a joined table's scan once for each outer row, with that row's values as constants.
//!
//! That beats a hash table for a few outer rows in two cases. An index can then serve conditions that are not equalities,
//! such as `p.author = u.id OR p.editor = u.id`. And a semi-join stops at the first of many matches.

use std::collections::BTreeSet;

use twofold_expr::{expression::tree::Expr, value::Datum};
use twofold_sql_bind::rewrite::conditions::{all_columns, correlating_equality, reads_only};

use super::{
    operators::{ColumnId, Item, JoinKind, Node, Plan, Scan},
    range::columns_of,
};

/// The scan of a plan that does no more than filter it and compute columns.
pub(super) fn lone_scan(plan: &Plan) -> Option<&Scan> {
    match &plan.node {
        Node::Scan(scan) => Some(scan),
        Node::Filter { input, .. } | Node::Project { input, .. } => lone_scan(input),
        Node::Block(block) => match &block.items[..] {
            [Item { kind: JoinKind::Inner, plan, .. }] => lone_scan(plan),
            _ => None,
        },
        _ => None,
    }
}

/// The conditions between an item with these `columns` and other inputs that its scan would test itself; `None` if it has nothing
/// to gain. `conditions` are those of its block.
pub(super) fn conditions(
    item: &Item,
    columns: &BTreeSet<ColumnId>,
    conditions: &[Expr],
    parameters: &[Datum],
) -> Option<Vec<Expr>> {
    let scan = lone_scan(&item.plan)?;
    let is_indexed = |id: ColumnId| {
        let mut indexes =
            scan.table.schema.indexes.iter().filter(|index| scan.table.schema.has_ranges(index));
        indexes.any(|index| columns_of(&scan.table, index).any(|own| scan.first + own == id))
    };
    let is_searchable =
        |condition: &&Expr| !reads_only(condition, columns) && !all_columns(condition, |id| !is_indexed(id));
    let is_key = |condition: &&Expr| correlating_equality(condition, columns, parameters).is_some();
    match item.kind {
        JoinKind::Inner => {
            let own: Vec<Expr> = conditions.iter().filter(is_searchable).cloned().collect();
            (!own.is_empty() && !own.iter().any(|condition| is_key(&condition))).then_some(own)
        }
        JoinKind::Left if item.on.iter().any(|condition| is_key(&condition)) => None,
        JoinKind::Left | JoinKind::Semi | JoinKind::Anti | JoinKind::Mark(_) => {
            item.on.iter().any(|condition| is_searchable(&condition)).then(|| item.on.clone())
        }
        JoinKind::Scalar { .. } | JoinKind::Quantified { .. } => None,
    }
}

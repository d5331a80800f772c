//! Makes a semi-join of a join whose further matches cannot change the result, as in `SELECT DISTINCT a.x FROM a JOIN b ON …`.

use twofold_proto::operation::LockMode;

use super::{
    conditions::{column, correlation, reads_any, reads_only},
    per_row::lone_scan,
    tree::{Block, Item, JoinKind},
};
use crate::{
    bind::{Aggregate, AggregateKind},
    expression::Expr,
    value::Datum,
};

/// Whether repeating a row leaves the value of an aggregate as it is.
pub(super) fn ignores_duplicates(aggregate: &Aggregate) -> bool {
    let is_idempotent =
        matches!(aggregate.kind, AggregateKind::Min | AggregateKind::Max | AggregateKind::SameRow);
    (is_idempotent || aggregate.distinct) && aggregate.concat.is_none()
}

/// Converts the tables of a block that none of the `wanted` expressions reads.
pub(super) fn apply(block: &mut Block, wanted: &[&Expr], parameters: &[Datum]) {
    if block.items.len() < 2 {
        return;
    }
    let is_plain =
        block.items.iter_mut().all(|item| item.plan.free_columns().is_empty() && item.correlated.is_none());
    if !is_plain
        || block.straight
        || block.keeps_order
        || block.conditions.iter().chain(wanted.iter().copied()).any(Expr::is_volatile)
    {
        return;
    }
    while let Some(position) = (0..block.items.len()).find(|at| only_filters(block, *at, wanted, parameters))
    {
        let mut item = block.items.remove(position);
        let columns = item.plan.defined();
        item.on = block.conditions.extract_if(.., |condition| reads_any(condition, &columns)).collect();
        item.kind = JoinKind::Semi;
        block.items.push(item);
    }
}

/// Whether an item is a table that can repeat the rows of one other item, and is read for nothing else. Only equalities may join
/// them, so that the optimizer can still begin with either.
fn only_filters(block: &Block, position: usize, wanted: &[&Expr], parameters: &[Datum]) -> bool {
    let item = &block.items[position];
    let scan =
        lone_scan(&item.plan).filter(|scan| item.kind == JoinKind::Inner && scan.lock == LockMode::None);
    let Some(scan) = scan else { return false };
    let columns = item.plan.defined();
    let is_read_by_join = |other: &Item| {
        matches!(other.kind, JoinKind::Quantified { .. }) || other.on.iter().any(|on| reads_any(on, &columns))
    };
    if wanted.iter().any(|expr| reads_any(expr, &columns)) || block.items.iter().any(is_read_by_join) {
        return false;
    }
    let joining =
        block.conditions.iter().filter(|part| reads_any(part, &columns) && !reads_only(part, &columns));
    let keys = joining.map(|condition| correlation(condition, &columns, parameters).map(|(sides, _)| sides));
    let Some(keys) = keys.collect::<Option<Vec<_>>>().filter(|keys| !keys.is_empty()) else { return false };
    let is_joined =
        |own: &u16| keys.iter().any(|[_, inner]| column(inner) == Some(scan.first + usize::from(*own)));
    let is_partner = |other: &Item| {
        let defined = other.plan.defined();
        other.kind == JoinKind::Inner && keys.iter().all(|[outer, _]| reads_only(outer, &defined))
    };
    !scan.table.schema.primary_key.iter().all(is_joined) && block.items.iter().any(is_partner)
}

//! Avoids the matches of a join that cannot change the result, as in `SELECT DISTINCT a.x FROM a JOIN b ON …`.

use twofold_expr::{
    aggregate::AggregateKind, expression::tree::Expr, group::aggregate::Aggregate, value::Datum,
};
use twofold_proto::operation::LockMode;
use twofold_sql_bind::{
    rewrite::conditions::{column, correlating_equality, integer, reads_any, reads_only},
    tree::Order,
};

use super::{
    lower::sorted,
    operators::{Block, Bounds, Item, JoinKind, Node},
    per_row::lone_scan,
};

/// Whether repeating a row leaves the value of an aggregate as it is.
pub(super) fn ignores_duplicates(aggregate: &Aggregate) -> bool {
    let is_idempotent =
        matches!(aggregate.kind, AggregateKind::Min | AggregateKind::Max | AggregateKind::SameRow);
    (is_idempotent || aggregate.distinct) && aggregate.concat.is_none()
}

/// For MIN and MAX without groups, reduces each table that no condition joins to the one row that decides its aggregate.
pub(super) fn keep_extremes(block: &mut Block, aggregates: &[Aggregate]) {
    let is_extreme =
        |aggregate: &Aggregate| matches!(aggregate.kind, AggregateKind::Min | AggregateKind::Max);
    let is_plain = |item: &mut Item| {
        item.kind == JoinKind::Inner
            && item.on.is_empty()
            && matches!(&item.plan.node, Node::Scan(scan) if scan.lock == LockMode::None)
    };
    if block.items.len() < 2
        || !aggregates.iter().all(is_extreme)
        || !block.items.iter_mut().all(is_plain)
        || block.conditions.iter().any(Expr::is_volatile)
    {
        return;
    }
    for item in &mut block.items {
        let (Node::Scan(scan), columns) = (&item.plan.node, item.plan.defined()) else { continue };
        let mut readers =
            aggregates.iter().filter(|own| own.argument.iter().any(|value| reads_any(value, &columns)));
        let (Some(aggregate @ Aggregate { argument: Some(value), .. }), None) =
            (readers.next(), readers.next())
        else {
            continue;
        };
        let Some(own) = column(value).and_then(|id| scan.column(id)) else { continue };
        let (descending, sql_type) = (aggregate.kind == AggregateKind::Max, scan.table.sql_type(own));
        // NULL sorts first, and some other types sort differently than MIN and MAX compare them.
        let is_first = (descending || !scan.table.schema.columns[own].nullable)
            && (sql_type.is_integer() || sql_type.is_temporal());
        let is_joined =
            block.conditions.iter().any(|part| reads_any(part, &columns) && !reads_only(part, &columns));
        if is_first && !is_joined {
            let conditions = block.conditions.extract_if(.., |part| reads_any(part, &columns)).collect();
            let rows = Block { conditions, ..Block::of(item.plan.clone(), false) }.into_plan();
            let order = vec![Order { expr: value.clone(), descending }];
            item.plan = sorted(rows, order, Bounds { limit: Some(integer(1)), offset: None });
        }
    }
}

/// Makes semi-joins of the tables of a block that none of the `wanted` expressions reads.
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
    let keys = joining
        .map(|condition| correlating_equality(condition, &columns, parameters).map(|(sides, _)| sides));
    let Some(keys) = keys.collect::<Option<Vec<_>>>().filter(|keys| !keys.is_empty()) else { return false };
    let is_joined =
        |own: &u16| keys.iter().any(|[_, inner]| column(inner) == Some(scan.first + usize::from(*own)));
    let is_partner = |other: &Item| {
        let defined = other.plan.defined();
        other.kind == JoinKind::Inner && keys.iter().all(|[outer, _]| reads_only(outer, &defined))
    };
    !scan.table.schema.primary_key.iter().all(is_joined) && block.items.iter().any(is_partner)
}

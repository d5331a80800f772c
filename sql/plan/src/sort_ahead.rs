//! Moves the sort of an ORDER BY … LIMIT in front of the lookup joins that do not affect the order, so that they can stop early.

use super::{
    join_graph::Graph,
    join_order::{Method, Step, scan_of},
    operators::{ColumnId, JoinMethod, Node, Plan},
    optimize::Want,
    sequence::ascending,
};
use twofold_expr::{expression::tree::Expr, types::SqlType};
use twofold_proto::operation::LockMode;
use twofold_sql_bind::{rewrite::conditions::column, tree::Order};

/// The sort must be expected to spare so many lookups.
const SPARED_ROWS_MIN: f64 = 64.0;

/// A sort inside a chain of joins.
pub(super) struct SortAhead {
    /// The number of steps that precede it.
    pub steps: usize,
    pub order: Vec<Order>,
}

impl SortAhead {
    /// The earliest place at which the wanted order can be established, if that pays.
    pub fn of(graph: &Graph, steps: &[Step], want: &Want) -> Option<SortAhead> {
        let wanted = want.rows.filter(|_| !want.order.is_empty() && !want.is_optional && !want.first)?;
        let locks = |input| scan_of(graph, input).is_some_and(|scan| scan.lock != LockMode::None);
        if (0..graph.inputs.len()).any(locks) {
            return None;
        }
        (1..steps.len()).find_map(|count| {
            let (earlier, later) = steps.split_at(count);
            let rows = earlier[count - 1].rows;
            // If the later joins discarded most rows, the consumer would need many rounds of lookups.
            let keeps_rows = |step: &Step| keeps_order(step) && step.rows >= rows / 2.0;
            let is_lookup =
                |step: &Step| matches!(step.method, Method::Join { method: JoinMethod::Lookup, .. });
            if rows < 2.0 * wanted + SPARED_ROWS_MIN
                || !later.iter().all(keeps_rows)
                || !later.iter().any(is_lookup)
            {
                return None;
            }
            Some(SortAhead { steps: count, order: order_after(graph, earlier, want)? })
        })
    }
}

/// Whether the order of a plan comes from such a sort, and so is certain. A scan decides only when it runs whether to give its order.
pub(super) fn is_sorted_ahead(plan: &Plan) -> bool {
    matches!(plan.node, Node::Sort(_)) || plan.inputs().first().is_some_and(|input| is_sorted_ahead(input))
}

fn keeps_order(step: &Step) -> bool {
    match step.method {
        Method::Join { method, pushdown: None } => method != JoinMethod::HashLeft,
        Method::Apply => true,
        Method::Join { .. } | Method::First => false,
    }
}

/// The wanted order in terms of the columns of these steps. Their primary keys follow, so that ties do not depend on which worker
/// replies first.
fn order_after(graph: &Graph, steps: &[Step], want: &Want) -> Option<Vec<Order>> {
    let table = |step: &Step| scan_of(graph, step.input).filter(|_| graph.is_free(step.input));
    let scans = steps.iter().map(table).collect::<Option<Vec<_>>>()?;
    let available = |id: ColumnId| {
        scans.iter().find_map(|scan| Some(Expr::Column(id, scan.table.sql_type(scan.column(id)?))))
    };
    let mut order = Vec::new();
    for &(id, collation, descending) in &want.order {
        let value = available(id).or_else(|| equal_integers(graph, id).find_map(available))?;
        order.push(Order { expr: value.sort_key_by(collation), descending });
    }
    for scan in &scans {
        let key = scan.table.schema.primary_key.iter().map(|&at| usize::from(at));
        order.extend(key.map(|at| ascending(Expr::Column(scan.first + at, scan.table.sql_type(at)))));
    }
    Some(order)
}

/// The integer columns that have the value of this one in every row of the result.
fn equal_integers(graph: &Graph, id: ColumnId) -> impl Iterator<Item = ColumnId> {
    let conditions = graph.conditions.iter().filter(|condition| condition.owner.is_none());
    conditions.filter_map(move |condition| {
        let sides = &condition.equality.as_ref()?.sides;
        let is_integer = |side: &Expr| matches!(side, Expr::Column(_, SqlType::Integer { .. }));
        let own = sides.iter().position(|side| column(side) == Some(id))?;
        column(&sides[1 - own]).filter(|_| sides.iter().all(is_integer))
    })
}

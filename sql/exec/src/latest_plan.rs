//! Decides whether a plan that was made with statistics can serve another execution of its statement.

use std::{
    collections::BTreeSet,
    rc::{Rc, Weak},
    time::Duration,
};

use twofold_expr::{
    expression::{datum_type, tree::Expr},
    types::SqlType,
    value::Datum,
};
use twofold_proto::ids::TableId;
use twofold_sql_bind::rewrite::conditions::all_columns;
use twofold_sql_plan::{
    estimate::{average_share, is_range},
    operators::{Node, Plan, Preference, Scan},
    statement::Query,
};

use super::{
    backend::Backend,
    isolation::{locks_plain_reads, needs_transaction},
};

/// How long a statement may reuse a plan that was made with statistics. Row counts are trusted for as long.
pub const PLAN_LIFETIME: Duration = Duration::from_secs(1);
/// A plan for a statement with placeholders is reused once so many executions in a row were planned alike.
const ALIKE_MIN: u8 = 5;

/// A statement's latest plan.
#[derive(Debug, Default)]
pub(super) struct LatestPlan {
    /// The backend owns the plan, because it holds large samples of tables.
    query: Weak<Query>,
    expires: Duration,
    remote: BTreeSet<TableId>,
    /// The types of the placeholders, which decide how a join compares values.
    types: Vec<SqlType>,
    /// The placeholders that must have the same values, with those.
    values: Vec<(usize, Datum)>,
    /// The scans in the order of the plan, each with its table, its access path and the magnitude of its rows.
    shape: Vec<(TableId, Preference, u32)>,
    /// How many plans in a row have had this shape.
    alike: u8,
}

impl LatestPlan {
    /// The plan, if it is valid for these values and in the session's present transaction.
    pub fn reuse(&self, parameters: &[Datum], backend: &dyn Backend) -> Option<Rc<Query>> {
        let query = self.query.upgrade()?;
        let is_valid = backend.clock() < self.expires
            && parameters.iter().map(type_of).eq(self.types.iter().copied())
            && self.values.iter().all(|(at, value)| parameters.get(*at) == Some(value))
            && remote_tables(&query, backend) == self.remote;
        is_valid.then_some(query)
    }

    /// Records a new plan, which was made for these [`remote_tables`]. It serves only the same values of the `fixed` placeholders.
    pub fn record(
        &mut self,
        query: &Rc<Query>,
        remote: BTreeSet<TableId>,
        (parameters, fixed): (&[Datum], &[usize]),
        backend: &mut dyn Backend,
    ) {
        let is_page = is_page(&query.root);
        let magnitude = |scan: &Scan| if is_page { 0 } else { (scan.examined as u64 | 1).ilog(16) };
        let scans = query.scans().into_iter();
        let shape: Vec<_> =
            scans.map(|scan| (scan.table.schema.id, scan.preference, magnitude(scan))).collect();
        // The first execution retains nothing, because most texts never come again.
        let is_repeated = self.alike > 0;
        let values: Vec<_> =
            fixed.iter().filter_map(|at| Some((*at, parameters.get(*at)?.clone()))).collect();
        let alike =
            if shape == self.shape && values == self.values { self.alike.saturating_add(1) } else { 1 };
        let (expires, types) = (backend.clock() + PLAN_LIFETIME, parameters.iter().map(type_of).collect());
        *self = LatestPlan { query: Weak::new(), expires, remote, types, values, shape, alike };
        if is_repeated && (parameters.is_empty() || alike >= ALIKE_MIN) {
            backend.retain_plan(query);
            self.query = Rc::downgrade(query);
        }
    }
}

/// The placeholders whose values the estimates of a plan depend on.
pub(super) fn deciding_parameters(query: &Query) -> Vec<usize> {
    fn collect(expr: &Expr, found: &mut Vec<usize>) {
        if let Expr::Parameter(at) = expr {
            found.push(*at);
        }
        expr.each_child(&mut |child| collect(child, found));
    }
    fn collect_offset(plan: &Plan, found: &mut Vec<usize>) {
        if let Node::Limit { bounds, .. } = &plan.node {
            bounds.offset.iter().for_each(|offset| collect(offset, found));
        }
    }
    let mut found = Vec::new();
    for plan in query.plans() {
        if is_page(plan) {
            plan.each_node(&mut |plan| collect_offset(plan, &mut found));
            continue;
        }
        plan.each_node(&mut |plan| match &plan.node {
            Node::Scan(scan) => {
                let is_known = |part: &Expr| {
                    scan.statistics.as_ref().is_some_and(|known| average_share(known, part).is_some())
                };
                let conjuncts = scan.filter.iter().flat_map(Expr::conjuncts);
                conjuncts.filter(|part| !is_known(part)).for_each(|part| collect(part, &mut found));
            }
            _ => collect_offset(plan, &mut found),
        });
    }
    found
}

/// Whether a plan reads a page in the order of a column, and has no conditions but bounds of that column. It then costs the same
/// wherever the page begins.
fn is_page(plan: &Plan) -> bool {
    let Some(paged) = paged_scan(plan, false) else { return false };
    let is_bound = |part: &Expr| is_range(part) && all_columns(part, |at| at == paged.wish.order[0].0);
    let mut is_page = true;
    plan.each_node(&mut |plan| match &plan.node {
        Node::Scan(scan) if let Some(filter) = &scan.filter => {
            is_page &= std::ptr::eq(&**scan, paged) && filter.conjuncts().iter().all(is_bound);
        }
        _ => {}
    });
    is_page
}

/// The scan that is read in a wanted order until a LIMIT is reached.
fn paged_scan(plan: &Plan, is_limited: bool) -> Option<&Scan> {
    match &plan.node {
        Node::Scan(scan) => Some(&**scan).filter(|scan| is_limited && !scan.wish.order.is_empty()),
        Node::Limit { input, bounds } => paged_scan(input, is_limited || bounds.limit.is_some()),
        Node::Sort(sort) if sort.requested => {
            paged_scan(&sort.input, is_limited || sort.bounds.limit.is_some())
        }
        Node::Project { input, .. } => paged_scan(input, is_limited),
        Node::Apply(apply) => paged_scan(&apply.input, is_limited),
        Node::Join(join) if join.keeps_order || !is_limited => paged_scan(&join.inputs[0], is_limited),
        _ => None,
    }
}

/// A value's type without its length.
fn type_of(value: &Datum) -> SqlType {
    match value {
        Datum::Text(_) | Datum::Json(..) => SqlType::Varchar(0),
        Datum::Binary(_) => SqlType::Varbinary(0),
        value => datum_type(value),
    }
}

/// The tables whose rows a query scan can read. A transaction's locks and writes hide rows from it.
pub(super) fn remote_tables(query: &Query, backend: &dyn Backend) -> BTreeSet<TableId> {
    // The transaction that such a statement is about to begin may be SERIALIZABLE.
    if locks_plain_reads(backend, query.footprint.is_write) || needs_transaction(backend, &query.footprint) {
        return BTreeSet::new();
    }
    let is_written = |id| backend.transaction().is_some_and(|open| open.written.may_include(id, None));
    let schemas = query.scans().into_iter().map(|scan| &scan.table.schema);
    schemas
        .filter(|schema| schema.parts().is_none() && !is_written(schema.id))
        .map(|schema| schema.id)
        .collect()
}

//! Serves an OR of conditions on different indexes by one scan for each.
//!
//! Each scan rejects the rows that satisfy an earlier scan's branch, so no row appears twice and none has to be remembered.
//!
//! Locking scans share no snapshot, so a row can move to a branch that has been scanned. All but the last are therefore repeated.

use twofold_expr::{
    expression::{Context, Unary, tree::Expr},
    key::Fold,
};
use twofold_proto::{message::WhenLocked, operation::LockMode};
use twofold_sql_bind::rewrite::conditions::{conjunction, split};

use super::{
    Wish,
    estimate::{REQUEST, locking, without_effects},
    index_choice::{Analysis, Candidate, estimate_with, includes},
    operators::{JoinMethod, Node, Plan, Preference, Scan},
    sequence::{in_order, primary_key_order},
};

/// An OR with more branches is left to the filter.
const BRANCHES_MAX: usize = 64;
/// The ORs of a filter that are tried. Each branch costs an analysis of the whole filter.
const TRIED_MAX: usize = 8;

/// The scans that replace one.
pub(super) struct Merge {
    pub scans: Vec<Scan>,
    /// Without the first request.
    pub cost: f64,
}

/// The position among a filter's conjuncts of an OR whose every branch restricts a key or an index further than the `candidates`
/// of the whole filter do. The consumer stops after `limit` rows.
pub(super) fn disjunction(
    analysis: Analysis<'_>,
    candidates: &[Candidate],
    limit: Option<f64>,
) -> Option<usize> {
    let scan = analysis.scan;
    // A merge locks all matching rows. So does a sort, but a queue's consumer must leave the others free.
    let takes_any = limit.is_some() && scan.wish.order.is_empty();
    if scan.lock != LockMode::None && (takes_any || scan.when_locked != WhenLocked::Wait) {
        return None;
    }
    let conjuncts = analysis.filter?.conjuncts();
    let gains = |position: usize, branch: &Expr| {
        let filter = replaced(conjuncts, position, vec![branch.clone()]);
        let own = Analysis { filter: filter.as_ref(), ..analysis };
        let is_new = |own: &Candidate| {
            !own.is_exclusion && !candidates.iter().any(|known| includes(&known.columns, &own.columns))
        };
        own.keys().is_some() || own.candidates().iter().any(is_new)
    };
    let ors = conjuncts.iter().enumerate().filter_map(|(position, part)| match part {
        Expr::Any(branches) if (2..=BRANCHES_MAX).contains(&branches.len()) => {
            Some((position, &branches[..]))
        }
        _ => None,
    });
    let serves =
        |(position, branches): &(usize, &[Expr])| branches.iter().all(|branch| gains(*position, branch));
    ors.take(TRIED_MAX).find(serves).map(|(position, _)| position)
}

/// The filter with other conditions in the place of one conjunct.
fn replaced(conjuncts: &[Expr], position: usize, conditions: Vec<Expr>) -> Option<Expr> {
    let mut all = [&conjuncts[..position], &conjuncts[position + 1..]].concat();
    conditions.into_iter().for_each(|condition| split(condition, &mut all));
    conjunction(all)
}

/// Plans the scans for a result of [`disjunction`]. Branches that use the same index share a scan.
pub(super) fn branches(scan: &Scan, position: usize, context: &Context<'_>) -> Merge {
    let conjuncts = scan.filter.as_ref().map(Expr::conjuncts).unwrap_or_default();
    let Expr::Any(branches) = &conjuncts[position] else { unreachable!("it is a disjunction") };
    let planned = |conditions: Vec<Expr>| {
        let filter = replaced(conjuncts, position, conditions);
        let mut own = Scan { filter, wish: Wish::default(), ..scan.clone() };
        let estimate = estimate_with(&mut own, None, false, context);
        (estimate.cost - locking(&own, estimate.rows), own)
    };
    let mut groups: Vec<(Preference, Vec<Expr>)> = Vec::new();
    for branch in branches.iter() {
        let preference = planned(vec![branch.clone()]).1.preference;
        // Different unique keys have no preference, and cannot share a scan.
        match groups.iter_mut().find(|(own, _)| *own == preference && preference != Preference::ByRule) {
            Some((_, group)) => group.push(branch.clone()),
            None => groups.push((preference, vec![branch.clone()])),
        }
    }
    let (mut merge, mut earlier) = (Merge { scans: Vec::new(), cost: -REQUEST }, Vec::new());
    let count = groups.len();
    for (_, mut group) in groups {
        let condition = if group.len() == 1 { group.remove(0) } else { Expr::any(group) };
        let (cost, mut own) = planned(vec![condition.clone()]);
        let conditions = own.filter.iter().flat_map(Expr::conjuncts).chain(&earlier);
        own.filter = conjunction(conditions.cloned().collect());
        earlier.push(Expr::Unary(Unary::Not, Box::new(Expr::Unary(Unary::IsTrue, Box::new(condition)))));
        let is_repeated = scan.lock != LockMode::None && merge.scans.len() + 1 < count;
        merge.cost += if is_repeated { 2.0 * cost } else { cost };
        merge.scans.push(own);
    }
    merge
}

/// Replaces the scans of an optimized plan for which a merge was found to be cheapest.
pub(super) fn apply(plan: &mut Plan, context: &Context<'_>) {
    match &mut plan.node {
        Node::Scan(scan) => {
            if let Some(merge) = without_effects(context, || chosen(scan, context)) {
                *plan = merged(plan, merge);
            }
        }
        // The join's keys find the rows of such a table.
        Node::Join(join)
            if matches!(join.inputs[1].node, Node::Scan(_))
                && (join.pushdown.is_some()
                    || join.method == JoinMethod::Lookup && !join.keys.is_empty()) =>
        {
            apply(&mut join.inputs[0], context);
        }
        _ => plan.inputs_mut().into_iter().for_each(|input| apply(input, context)),
    }
}

/// With statistics, only a merge and a read by key leave a scan without a preference.
fn chosen(scan: &Scan, context: &Context<'_>) -> Option<Merge> {
    let has_or = scan.filter.as_ref()?.conjuncts().iter().any(|part| matches!(part, Expr::Any(_)));
    let analysis = Analysis::of(scan, context);
    if !has_or
        || scan.statistics.is_none()
        || scan.preference != Preference::ByRule
        || analysis.keys().is_some()
    {
        return None;
    }
    Some(branches(scan, disjunction(analysis, &analysis.candidates(), None)?, context))
}

/// The union of the scans, in the order of the primary key as a table scan's rows are.
fn merged(plan: &Plan, merge: Merge) -> Plan {
    let Node::Scan(scan) = &plan.node else { unreachable!("it is a scan") };
    let input = |own: Scan| {
        let (rows, columns) = (Some(own.examined.max(1.0)), plan.columns.clone());
        (Plan { node: Node::Scan(Box::new(own)), columns: columns.clone(), rows }, columns)
    };
    let mut scans = merge.scans;
    if scan.lock != LockMode::None {
        scans.extend_from_within(..scans.len() - 1);
    }
    let node = Node::Union { inputs: scans.into_iter().map(input).collect() };
    let columns: Vec<Expr> = (0..scan.table.columns.len())
        .map(|at| Expr::Column(scan.first + at, scan.table.sql_type(at)))
        .collect();
    let mut union = Plan { node, columns: plan.columns.clone(), rows: plan.rows };
    if scan.lock != LockMode::None {
        let key = |at: &u16| (columns[usize::from(*at)].clone(), Fold::None);
        let keys = scan.table.schema.primary_key.iter().map(key).collect();
        union = Plan { rows: plan.rows, ..Node::Distinct { input: Box::new(union), keys }.into() };
    }
    Plan { rows: plan.rows, ..in_order(union, &primary_key_order(&scan.table, &columns)) }
}

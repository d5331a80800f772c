//! Classifies plans by the shortcuts that the executor can take for them.

use twofold_expr::expression::tree::Expr;

use super::operators::{Bounds, ColumnId, Node, Plan, Scan};

/// The operators above a plan's only scan.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Shape {
    /// It is a [`PlainScan`].
    Scan,
    /// They only choose columns, and sort, deduplicate and limit rows.
    SortedScan,
    /// Any other plan.
    #[default]
    General,
}

impl Shape {
    pub(crate) fn of(mut plan: &Plan) -> Shape {
        if PlainScan::of(plan).is_some() {
            return Shape::Scan;
        }
        loop {
            plan = match &plan.node {
                Node::Scan(_) => return Shape::SortedScan,
                Node::Project { input, .. } | Node::Limit { input, .. } | Node::Distinct { input, .. } => {
                    input
                }
                Node::Sort(sort) => &sort.input,
                _ => return Shape::General,
            };
        }
    }
}

/// A scan under at most one projection and one LIMIT.
#[derive(Clone, Copy, Debug)]
pub struct PlainScan<'p> {
    /// The scan.
    pub scan: &'p Scan,
    /// The values that are computed from each of its rows.
    pub projection: Option<&'p [(ColumnId, Expr)]>,
    /// The LIMIT.
    pub bounds: Option<&'p Bounds>,
}

impl<'p> PlainScan<'p> {
    /// The parts of a plan, if it has this shape.
    #[inline]
    pub fn of(mut plan: &'p Plan) -> Option<PlainScan<'p>> {
        let (mut projection, mut bounds) = (None, None);
        loop {
            plan = match &plan.node {
                Node::Project { input, exprs } if projection.replace(&exprs[..]).is_none() => input,
                Node::Limit { input, bounds: own } if bounds.replace(own).is_none() => input,
                Node::Scan(scan) => return Some(PlainScan { scan, projection, bounds }),
                _ => return None,
            };
        }
    }

    /// Whether its filter alone decides which keys it reads.
    #[inline]
    pub fn is_unconditional(&self) -> bool {
        self.scan.preconditions.is_empty() && self.scan.hints.ignored.is_empty()
    }
}

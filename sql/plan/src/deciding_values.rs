//! Answers IN, ANY and ALL from the few values of an uncorrelated subquery that decide them, which an index can find.

use twofold_expr::{
    expression::{
        Binary, Unary,
        tree::{Expr, Quantified},
    },
    types::SqlType,
};
use twofold_proto::operation::LockMode;
use twofold_sql_bind::{
    Answer,
    rewrite::conditions::{hash_equality, integer},
    tree::Order,
};

use super::{
    lower::{Lowering, sorted},
    operators::{Bounds, ColumnId, Node, Plan, Subquery},
    subquery::is,
};

impl Lowering<'_> {
    /// The result of a comparison with a column of a plan; `None` if all its values must be read.
    pub(super) fn searched(
        &mut self,
        plan: &Plan,
        (id, sql_type): (ColumnId, SqlType),
        comparison: &Quantified,
    ) -> Option<Expr> {
        let value = Expr::Column(id, sql_type);
        let equals = self.equals(comparison, value.clone());
        // Values of different classes do not compare in the order in which they sort.
        hash_equality(&equals, self.parameters)?;
        // The plan runs more than once, and so must cost little and return the same rows.
        if !self.columns[id].stored || !is_plain_read(plan) {
            return None;
        }
        if comparison.tests_membership() {
            let is_constant = matches!(comparison.of, Expr::Constant(..) | Expr::Parameter(_));
            let matches = is_constant.then(|| self.exists(plan.satisfying(equals)))?;
            return Some(self.membership(matches, plan, &value, comparison));
        }
        let descending = match comparison.operator {
            Binary::Less | Binary::LessOrEqual => !comparison.all,
            Binary::Greater | Binary::GreaterOrEqual => comparison.all,
            _ => return None,
        };
        if sql_type.is_string() {
            return None;
        }
        let has_null = self.has_null(plan, &value);
        let values = match has_null {
            Some(_) => plan.satisfying(is(Unary::IsNull, value.clone()).negated(true)),
            None => plan.clone(),
        };
        let (slot, bounds) = (self.new_slot(), Bounds { limit: Some(integer(1)), offset: None });
        self.subqueries.push(Subquery {
            slot,
            plan: sorted(values, vec![Order { expr: value, descending }], bounds),
            value: Some(id),
            answer: Answer::Set,
            collation: comparison.collation,
            tests_membership: false,
        });
        let among = Expr::Among(Box::new(comparison.clone()), slot);
        Some(match (has_null, comparison.all) {
            (None, _) => among,
            (Some(has_null), true) => {
                Expr::All(vec![among, Expr::any(vec![has_null.negated(true), Expr::NULL])])
            }
            (Some(has_null), false) => Expr::any(vec![among, Expr::All(vec![has_null, Expr::NULL])]),
        })
    }
}

/// Whether a plan reads one table without locks. A locking read must lock all its rows.
fn is_plain_read(plan: &Plan) -> bool {
    let (mut scans, mut is_plain) = (0, true);
    plan.each_node(&mut |plan| match &plan.node {
        Node::Scan(scan) if scan.lock == LockMode::None => scans += 1,
        Node::Block(_) | Node::Project { .. } => {}
        _ => is_plain = false,
    });
    is_plain && scans == 1
}

//! Moves calls of stored functions to where the executor can wait for them: into filters and projections.

use twofold_expr::{expression::tree::Expr, value::Datum};
use twofold_sql_bind::rewrite::conditions::{all_columns, map_operands};

use super::operators::{ColumnId, Node, Plan};

/// The first ID of the columns that hold moved expressions. Lowering never reaches it.
const FIRST_ID: ColumnId = 1 << 30;

/// Rewrites the optimized plans of one statement.
pub(super) struct Hoisting<'h> {
    parameters: &'h [Datum],
    next: ColumnId,
}

impl<'h> Hoisting<'h> {
    pub fn new(parameters: &'h [Datum]) -> Hoisting<'h> {
        Hoisting { parameters, next: FIRST_ID }
    }

    /// Computes each expression that calls a function in a projection below its node. A call that reads both inputs of a
    /// join's own condition stays, and is refused when it is evaluated.
    pub fn apply(&mut self, plan: &mut Plan) {
        plan.inputs_mut().into_iter().for_each(|input| self.apply(input));
        let sides = match &plan.node {
            Node::Filter { .. } | Node::Project { .. } | Node::Json { .. } => return,
            Node::Join(join) => join.inputs.iter().map(|input| Some(input.defined())).collect(),
            _ => vec![None],
        };
        for (side, defined) in sides.into_iter().enumerate() {
            let is_available =
                |expr: &Expr| defined.as_ref().is_none_or(|own| all_columns(expr, |id| own.contains(&id)));
            let mut computed = Vec::new();
            plan.each_own_expr(&mut |expr| {
                *expr = self.moved(std::mem::replace(expr, Expr::NULL), &is_available, &mut computed);
            });
            if computed.is_empty() {
                continue;
            }
            if let Node::Join(join) = &mut plan.node {
                join.pushdown = None;
            }
            let input = plan.inputs_mut().remove(side);
            *input = std::mem::replace(input, Node::Single.into()).projected(computed);
        }
    }

    /// Replaces the largest parts of `expr` that call a function and are available by new columns.
    fn moved(
        &mut self,
        expr: Expr,
        is_available: &dyn Fn(&Expr) -> bool,
        computed: &mut Vec<(ColumnId, Expr)>,
    ) -> Expr {
        if !expr.calls_stored() {
            return expr;
        }
        // Operators look for the sort key around a value.
        if matches!(expr, Expr::SortKey(..)) || !is_available(&expr) {
            return map_operands(expr, |operand| self.moved(operand, is_available, computed));
        }
        let column = Expr::Column(self.next, expr.sql_type(self.parameters));
        computed.push((self.next, expr));
        self.next += 1;
        column
    }
}

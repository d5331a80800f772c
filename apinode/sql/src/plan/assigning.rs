//! Derived tables that assign user variables. Their values depend on every row before, so no condition, join key or LIMIT of the
//! query that reads them may reach their scans.

use twofold_proto::collation::Collator;

use super::{
    lower::{Lowered, Lowering, Purpose, Scope},
    operators::{Block, Bounds, ColumnId, Node, Plan, Subquery},
    sequence::{ascending, in_order},
};
use crate::{
    bind::{
        Answer,
        tree::{Given, Made, Part},
    },
    error::SqlError,
    expression::tree::Expr,
    rewrite::conditions::integer,
};

/// A derived table that runs before the statement, as one of its subqueries. [`Node::Spooled`] reads its rows.
#[derive(Clone, Debug)]
pub(crate) struct Spooled {
    /// The subquery's slot.
    pub slot: usize,
    /// The columns of its plan that are kept.
    pub columns: Vec<ColumnId>,
    /// Its definition, if further references can share the rows.
    shared: Option<Made>,
}

fn is_one_row(plan: &Plan) -> bool {
    matches!(&plan.node, Node::Block(block) if block.items.is_empty() && block.conditions.is_empty())
}

impl Lowering<'_> {
    /// Translates such a table, which consists of `parts`. Unless it reads outer columns, it runs once, in the order written.
    pub(super) fn assigning_table(
        &mut self,
        made: &Made,
        parts: &[Part],
        scope: &mut Scope<'_>,
        block: &mut Block,
        purpose: Purpose,
    ) -> Result<Lowered, SqlError> {
        let known = self.spooled.iter().find(|spooled| spooled.shared.as_ref() == Some(made));
        if let Some(slot) = known.map(|spooled| spooled.slot) {
            return self.spooled_rows(slot, made, purpose);
        }
        let Lowered { mut plan, mut output, .. } = self.made_rows(made, scope, block, Purpose::Visible)?;
        // `(SELECT @n := 0)` becomes constants, and needs no join.
        if plan.free_columns().is_empty()
            && let Node::Project { input, exprs } = &plan.node
            && is_one_row(input)
        {
            for (id, expr) in exprs {
                let slot =
                    self.run_first(Plan::from(Node::Single).projected(vec![(*id, expr.clone())]), Some(*id));
                let given = |own, of| if own == *id { Expr::Given(slot, of) } else { Expr::Column(own, of) };
                output.iter_mut().for_each(|value| *value = value.with_columns(&given));
            }
            return Ok(Lowered::of(Block::default().into_plan(), output));
        }
        let (mut projected, columns) = self.project(plan.clone(), output.clone())?;
        if !projected.free_columns().is_empty() {
            // The sort reads all rows, and the limit stops conditions.
            let input = Box::new(in_order(plan, &[ascending(integer(0))]));
            return self.ordered(Node::Limit { input, bounds: Bounds::default() }.into(), output, purpose);
        }
        let mut given = parts.iter().flat_map(|part| &part.select.given);
        let shared = given.all(|given| matches!(given, Given::Subquery(_))).then(|| made.clone());
        let slot = self.run_first(projected, None);
        self.spooled.push(Spooled { slot, columns, shared });
        self.spooled_rows(slot, made, purpose)
    }

    /// Adds a subquery that runs before the statement. Returns its slot.
    fn run_first(&mut self, plan: Plan, value: Option<ColumnId>) -> usize {
        let (slot, collation) = (self.new_slot(), Collator::BINARY);
        self.subqueries.push(Subquery {
            slot,
            plan,
            value,
            answer: Answer::Value,
            collation,
            tests_membership: false,
        });
        slot
    }

    fn spooled_rows(&mut self, slot: usize, made: &Made, purpose: Purpose) -> Result<Lowered, SqlError> {
        let columns = self.new_columns(made.columns.len())?;
        let output = columns.iter().zip(&made.columns).map(|(id, (_, of))| Expr::Column(*id, *of)).collect();
        self.ordered(Plan { columns, ..Node::Spooled { slot }.into() }, output, purpose)
    }
}

//! Derived tables whose rows are computed once and kept; see [`Frequency`].

use std::rc::Rc;

use twofold_expr::{error::SqlError, expression::tree::Expr};
use twofold_proto::row::collation::Collation;
use twofold_sql_bind::{
    Answer,
    rewrite::conditions::{contains, integer, reads_only, split},
    tree::{Frequency, Made, References},
};

use super::{
    lower::{Lowered, Lowering, Purpose, Scope},
    operators::{Block, Bounds, ColumnId, JoinKind, Node, Plan, Subquery},
    sequence::{ascending, in_order},
};

/// A derived table that is one of the statement's subqueries. [`Node::Spooled`] reads its rows.
#[derive(Clone, Debug)]
pub struct Spooled {
    /// The subquery's slot.
    pub slot: usize,
    /// The columns of its plan that are kept.
    pub columns: Vec<ColumnId>,
    /// Whether it runs before the statement, instead of when its rows are first needed.
    pub runs_first: bool,
    /// Those that share its rows.
    references: Option<References>,
}

fn is_one_row(plan: &Plan) -> bool {
    matches!(&plan.node, Node::Block(block) if block.items.is_empty() && block.conditions.is_empty())
}

impl Lowering<'_> {
    /// Translates a source that is not a base table. `scope` and `block` belong to the query that reads it.
    pub(super) fn derived(
        &mut self,
        made: &Made,
        frequency: Frequency<'_>,
        scope: &mut Scope<'_>,
        block: &mut Block,
        purpose: Purpose,
    ) -> Result<Lowered, SqlError> {
        let (references, runs_first) = match frequency {
            frequency @ (Frequency::Any | Frequency::Merged) => {
                return self.made_rows(made, scope, block, purpose, frequency);
            }
            Frequency::Once { references, runs_first } => (references, runs_first),
        };
        let is_shared = |spooled: &&Spooled| {
            spooled.references.as_ref().zip(references).is_some_and(|(a, b)| Rc::ptr_eq(a, b))
        };
        if let Some(slot) = self.spooled.iter().find(is_shared).map(|spooled| spooled.slot) {
            return self.spooled_rows(slot, made, purpose);
        }
        let own_purpose = match purpose {
            _ if runs_first => Purpose::Visible,
            _ if references.is_none() => purpose,
            _ if self.is_write => Purpose::Sequence,
            _ => Purpose::Visible,
        };
        let was_repeated = std::mem::take(&mut self.is_repeated);
        let lowered = self.made_rows(made, scope, block, own_purpose, Frequency::Any);
        self.is_repeated = was_repeated;
        let Lowered { plan, mut output, sequence } = lowered?;
        let mut plan = in_order(plan, &sequence);
        // `(SELECT @n := 0)` becomes constants, and needs no join.
        if runs_first
            && references.is_none()
            && plan.free_columns().is_empty()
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
        let slot = self.run_first(projected, None);
        self.spooled.push(Spooled { slot, columns, runs_first, references: references.cloned() });
        self.spooled_rows(slot, made, purpose)
    }

    /// Copies the conditions that compare a kept table with constants into its plan, unless other readers need all its rows.
    pub(super) fn restrict_spooled(&mut self, block: &Block) {
        for item in block.items.iter().filter(|item| item.kind == JoinKind::Inner) {
            let Node::Spooled { slot } = item.plan.node else { continue };
            let is_private = |spooled: &&Spooled| {
                spooled.slot == slot && !spooled.runs_first && spooled.references.is_none()
            };
            let subquery = self.subqueries.iter_mut().find(|subquery| subquery.slot == slot);
            let Some((spooled, subquery)) = self.spooled.iter().find(is_private).zip(subquery) else {
                continue;
            };
            let (ids, mut conditions) = (item.plan.columns.iter().copied().collect(), Vec::new());
            block.conditions.iter().for_each(|condition| split(condition.clone(), &mut conditions));
            conditions.retain(|condition| {
                reads_only(condition, &ids)
                    && !condition.is_volatile()
                    && !contains(condition, &|part| matches!(part, Expr::Given(..) | Expr::Among(..)))
            });
            for condition in &mut conditions {
                *condition = condition
                    .with_columns(&|id, of| Expr::Column(spooled.columns[id - item.plan.columns[0]], of));
            }
            subquery.plan = std::mem::replace(&mut subquery.plan, Node::Single.into()).filtered(conditions);
        }
    }

    /// Adds a subquery that runs before the statement. Returns its slot.
    fn run_first(&mut self, plan: Plan, value: Option<ColumnId>) -> usize {
        let (slot, collation) = (self.new_slot(), Collation::Binary);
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

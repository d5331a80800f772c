//! Merges views into one query on their tables, so that a statement can write those tables.

use twofold_expr::{error::SqlError, expression::tree::Expr};
use twofold_sql_accounts::name::TableName;
use twofold_sql_syntax::view::CheckOption;

use crate::{
    Binder,
    tree::{Given, Item, Made, Rows, Select, What},
};

/// A query into which the views below it have been merged.
pub(super) struct Merged {
    pub select: Select,
    /// The conditions that a check option applies to.
    pub checked: Vec<Expr>,
    /// The view whose query names the tables.
    pub innermost: TableName,
}

/// The nodes on a path through a merged expression. Each view adds its own, and evaluation recurses this deep.
const HEIGHT_MAX: usize = 2048;

fn height(expr: &Expr) -> usize {
    let mut below = 0;
    expr.each_child(&mut |child| below = below.max(height(child)));
    below + 1
}

/// Lets `replacement` change each node after its children.
fn rewritten(expr: Expr, replacement: &dyn Fn(&mut Expr)) -> Expr {
    let mut expr = expr.map_children(&mut |child| Ok(rewritten(child, replacement))).unwrap_or(Expr::NULL);
    replacement(&mut expr);
    expr
}

impl Merged {
    pub fn conditions(&self) -> &[Expr] {
        self.select.filter.as_ref().map_or(&[], Expr::conjuncts)
    }

    /// Conditions as one expression of a single table's row; `None` if they need more than that row.
    pub fn on_row(&self, conditions: &[Expr]) -> Option<Expr> {
        // The call of a deterministic function is bound as a subquery without tables.
        let condition = rewritten(Expr::All(conditions.to_vec()), &|node| {
            if let Expr::Given(index, _) = node
                && let Given::Subquery(subquery) = &self.select.given[*index]
                && let Select { from, given, filter: None, group: None, offset: None, output, .. } =
                    &subquery.select
                && from.sources.is_empty()
                && given.is_empty()
                && subquery.answer == crate::Answer::Value
            {
                *node = output[0].expr.clone();
            }
        });
        let width = self.select.from.width();
        let needs_more = |part: &Expr| match part {
            Expr::Column(column, _) => *column >= width,
            other => matches!(other, Expr::Given(..) | Expr::Among(..)),
        };
        (self.select.from.sources.len() == 1
            && !crate::rewrite::conditions::contains(&condition, &needs_more))
        .then_some(condition)
    }
}

impl Binder<'_> {
    /// The query of the view `name`; `None` if its rows are not those of tables.
    pub(super) fn merged(&self, name: &TableName, made: &Made) -> Result<Option<Merged>, SqlError> {
        let (What::Parts(parts), Some(view)) = (&made.what, self.catalog_view(name)) else { return Ok(None) };
        let select = &parts[0].select;
        let has_dependent_item = select
            .output
            .iter()
            .any(|item| super::write::reads(&item.expr, |column| column >= select.from.width()));
        let has_outer_join = select.from.items.iter().any(|item| matches!(item, Item::Left { .. }));
        if !select.is_mergeable() || view.algorithm == "TEMPTABLE" || has_dependent_item || has_outer_join {
            return Ok(None);
        }
        let mut own = select.clone();
        if !own.has_explicit_order() {
            own.order.clear();
        }
        let (mut merged, inherited) = match &select.from.sources[..] {
            [source] if let Rows::Made(inner) = &source.rows => {
                let Some(below) =
                    source.view.as_ref().map(|name| self.merged(name, inner)).transpose()?.flatten()
                else {
                    return Ok(None);
                };
                let inherited = below.conditions().len();
                (self.merge(own, below)?, inherited)
            }
            _ => (Merged { select: own, checked: Vec::new(), innermost: name.clone() }, 0),
        };
        let conditions = merged.conditions().to_vec();
        match CheckOption::split(&view.query).1 {
            Some(CheckOption::Cascaded) => merged.checked = conditions,
            Some(CheckOption::Local) => merged.checked.extend_from_slice(&conditions[inherited..]),
            None => {}
        }
        Ok(Some(merged))
    }

    /// Merges a query with the view that is its only source. The view's conditions and subqueries come first.
    pub(super) fn merge(&self, mut outer: Select, view: Merged) -> Result<Merged, SqlError> {
        let (mut conditions, Merged { select: inner, checked, innermost }) =
            (view.conditions().to_vec(), view);
        let first_answer = inner.from.width() + inner.applied.len();
        let place = |node: &mut Expr| match node {
            Expr::Column(column, _) if *column >= inner.output.len() => {
                *column = first_answer + *column - inner.output.len()
            }
            Expr::Column(column, _) => *node = inner.output[*column].expr.clone(),
            Expr::Given(index, _) | Expr::Among(_, index) => *index += inner.given.len(),
            _ => {}
        };
        let of_given = outer.given.iter_mut().filter_map(|given| match given {
            Given::Subquery(subquery) => Some(subquery.select.outer_values_mut()),
            Given::Outer(_) => None,
        });
        let expressions = (outer.output.iter_mut().map(|item| &mut item.expr))
            .chain(&mut outer.filter)
            .chain(outer.order.iter_mut().map(|key| &mut key.expr))
            .chain(outer.applied.iter_mut().flat_map(crate::tree::Apply::inputs_mut))
            .chain(of_given.flatten());
        for expr in expressions {
            let mut copies = Ok(());
            expr.each_column(&mut |column| {
                if let (Ok(()), Some(item)) = (&copies, inner.output.get(column)) {
                    copies = self.copied(&item.expr);
                }
            });
            copies?;
            *expr = rewritten(std::mem::replace(expr, Expr::NULL), &place);
            if height(expr) > HEIGHT_MAX {
                return Err(SqlError::not_supported(format_args!(
                    "writing through views that chain more than {HEIGHT_MAX} operators"
                )));
            }
        }
        for item in &mut outer.output {
            item.column = item.column.and_then(|column| inner.output[column].column);
        }
        conditions.extend(outer.filter.iter().flat_map(Expr::conjuncts).cloned());
        let select = Select {
            from: inner.from,
            given: [inner.given, outer.given].concat(),
            applied: [inner.applied, outer.applied].concat(),
            filter: if conditions.len() > 1 { Some(Expr::All(conditions)) } else { conditions.pop() },
            order: if outer.order.is_empty() { inner.order } else { outer.order },
            ..outer
        };
        Ok(Merged { select, checked, innermost })
    }
}

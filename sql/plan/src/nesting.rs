//! Predicts the order in which MySQL nests the tables of a join. That order shows in the order of the joined rows, and in the
//! effects of a DELETE from several tables. It has no influence on the join order of our own plan.

use twofold_expr::expression::{Binary, tree::Expr};
use twofold_proto::catalog::constraint::ReferentialAction;
use twofold_sql_bind::{
    rewrite::conditions::{all_columns, column},
    tree::{BoundTable, Given, Item, Modify, Select, Source, Target},
};

use super::statistics::is_unique;

/// The sources of a query, from the outermost loop inwards.
pub(super) struct Nesting {
    pub sources: Vec<usize>,
    /// How many of the first ones have at most one row.
    pub constants: usize,
}

impl Nesting {
    pub fn of(select: &Select) -> Nesting {
        let from = &select.from;
        let conditions = select.filter.iter().flat_map(Expr::conjuncts);
        let equalities: Vec<[&Expr; 2]> = conditions
            .filter_map(|condition| match condition.split_collated().0 {
                Expr::Binary(Binary::Equal, left, right) => Some([[&**left, &**right], [&**right, &**left]]),
                _ => None,
            })
            .flatten()
            .collect();
        // The columns of a source that are equal to a value of the sources that satisfy `is_known`.
        let equated = |position: usize, is_known: &dyn Fn(usize) -> bool| -> Vec<usize> {
            let source = &from.sources[position];
            let is_available = |id| {
                let other = from.sources.iter().position(|other| other.range().contains(&id));
                other.is_some_and(|other| other != position && is_known(other))
            };
            let own = |[side, value]: &[&Expr; 2]| {
                let id = column(side).filter(|id| source.range().contains(id))?;
                all_columns(value, is_available).then(|| id - source.offset)
            };
            equalities.iter().filter_map(own).collect()
        };
        let is_inner = |position: &usize| from.items.contains(&Item::Source(*position));
        let mut inner: Vec<usize> = (0..from.sources.len()).filter(is_inner).collect();
        let mut sources: Vec<usize> = Vec::new();
        while let Some(at) = inner.iter().position(|&position| match from.sources[position].table() {
            Some(table) => is_unique(&table.schema, &equated(position, &|other| sources.contains(&other))),
            None => from.sources[position].derived().is_some_and(|query| query.from.sources.is_empty()),
        }) {
            sources.push(inner.remove(at));
        }
        let constants = sources.len();
        // A table that no index joins to the others comes first, or else one that an equality restricts.
        let rank = |&position: &usize| {
            let source = &from.sources[position];
            let is_restricted = !equated(position, &|other| sources.contains(&other)).is_empty();
            let joined = equated(position, &|_| true);
            let is_reachable = joined.iter().any(|column| has_index_on(source, *column));
            (is_lateral(source), is_reachable && !is_restricted, !is_restricted)
        };
        let first = inner.iter().copied().min_by_key(|position| (!from.straight).then(|| rank(position)));
        sources.extend(first);
        let rest: Vec<usize> = (0..from.sources.len()).filter(|other| !sources.contains(other)).collect();
        sources.extend(rest);
        Nesting { sources, constants }
    }

    /// The outermost source that can have several rows.
    pub fn leader(&self) -> Option<usize> {
        self.sources.get(self.constants).copied()
    }
}

/// Whether a source is a table, or a derived table that only passes on the rows of its own sources.
pub(super) fn is_transparent(source: &Source) -> bool {
    source.table().is_some()
        || source.derived().is_some_and(|query| {
            query.is_mergeable() && query.order.is_empty() && query.from.sources.iter().all(is_transparent)
        })
}

fn is_lateral(source: &Source) -> bool {
    source.derived().is_some_and(|query| query.given.iter().any(|given| matches!(given, Given::Outer(_))))
}

fn has_index_on(source: &Source, column: usize) -> bool {
    let origin = source.origin(column).filter(|_| is_transparent(source));
    origin.is_some_and(|(table, column)| index_led_by(table, &[column]).is_some())
}

/// These columns in the order of an index that begins with them, if there is one. MySQL reads it to find their distinct values.
pub fn index_led_by<'t>(table: &'t BoundTable, columns: &[usize]) -> Option<&'t [u16]> {
    let secondary = table.schema.indexes.iter().filter(|index| table.schema.has_ranges(index));
    let keys = [&table.schema.primary_key].into_iter().chain(secondary.map(|index| &index.columns));
    keys.filter_map(|key| key.get(..columns.len()))
        .find(|prefix| prefix.iter().all(|column| columns.contains(&usize::from(*column))))
}

/// The order in which a DELETE processes its tables.
pub(super) struct Deletion<'m> {
    pub targets: Vec<&'m Target>,
    /// How many of the first ones MySQL deletes from while it joins. It counts their first row even if a cascade has removed it.
    pub immediate: usize,
}

impl<'m> Deletion<'m> {
    /// `None` unless the statement deletes from several tables and their order has an effect.
    pub fn of(modify: &'m Modify, nesting: &Nesting) -> Option<Deletion<'m>> {
        let sources = &modify.select.from.sources;
        let table = |target: &Target| sources[target.source].table();
        let references = |child: &Target, parent: &Target, by: &dyn Fn(ReferentialAction) -> bool| {
            table(child).zip(table(parent)).is_some_and(|(child, parent)| {
                child.schema.constraints().to_parents.iter().any(|relation| {
                    relation.parent.as_ref().is_some_and(|key| key.table == parent.schema.id)
                        && by(relation.action(true))
                })
            })
        };
        let has_effects =
            |table: &BoundTable| !table.triggers.is_empty() || table.schema.constraints().has_relations();
        let written: Vec<&Target> = modify.targets.iter().collect();
        if written.len() < 2
            || written[0].assignments.is_some()
            || !written.iter().copied().filter_map(table).any(has_effects)
        {
            return None;
        }
        let is_read_twice = |own: &BoundTable| {
            sources.iter().filter_map(Source::table).filter(|other| other.name == own.name).count() > 1
        };
        let waits = written.iter().copied().filter_map(table).any(is_read_twice);
        let is_immediate = |target: &Target| {
            !waits && nesting.sources.iter().take(nesting.constants + 1).any(|first| *first == target.source)
        };
        let cascades = |action| action == ReferentialAction::Cascade;
        let mut targets = written.clone();
        // The cascade from a single row removes the other immediate rows before the join finds a second one.
        targets.sort_by_key(|target| {
            let follows = |parent: &&Target| is_immediate(parent) && references(target, parent, &cascades);
            (!is_immediate(target), is_immediate(target) && written.iter().any(follows), target.source)
        });
        let restricts = |action| !cascades(action) && action != ReferentialAction::SetNull;
        let fails = |order: &[&Target]| {
            let mut parents = order.iter().enumerate();
            parents
                .any(|(at, parent)| order[at + 1..].iter().any(|child| references(child, parent, &restricts)))
        };
        // The prediction can be wrong, so it must not fail a statement that names the children first.
        if fails(&targets) && !fails(&written) {
            return Some(Deletion { targets: written, immediate: 0 });
        }
        let immediate = targets.iter().filter(|target| is_immediate(target)).count();
        Some(Deletion { targets, immediate })
    }
}

//! The order of the referential actions of one parent key.
//!
//! InnoDB finishes one foreign key with all its cascades before it begins the next. That order decides the result only if a cascade can
//! remove a row that would restrict under another foreign key. All other actions share their rounds.

use std::sync::Arc;

use twofold_proto::{
    catalog::constraint::{ReferentialAction, Relation, split_name},
    ids::TableId,
};

use crate::worker::upkeep::Tables;

/// A foreign key, and whether its parent row is deleted instead of changed.
type Action<'t> = (&'t Relation, bool);

fn deletes((relation, is_delete): Action<'_>) -> bool {
    is_delete && relation.action(true) == ReferentialAction::Cascade
}

fn writes((relation, is_delete): Action<'_>) -> bool {
    relation.action(is_delete).writes()
}

/// Whether an action can delete a row of `table`, or change one of these columns in it.
fn removes(action: Action<'_>, table: TableId, columns: &[u16]) -> bool {
    action.0.child == table
        && writes(action)
        && (deletes(action) || action.0.columns.iter().any(|column| columns.contains(column)))
}

fn referencing(table: TableId, tables: &Tables) -> &[Arc<Relation>] {
    tables.get(table).map_or(&[], |schema| &schema.constraints().from_children)
}

/// An action and all that it can cause.
fn consequences<'t>(first: Action<'t>, tables: &'t Tables) -> Vec<Action<'t>> {
    let (mut all, mut visited) = (vec![first], 0);
    while let Some(&action) = all.get(visited) {
        visited += 1;
        for relation in referencing(action.0.child, tables) {
            let next = (&**relation, deletes(action));
            if relation.parent.as_ref().is_some_and(|key| removes(action, key.table, &key.columns))
                && !all.iter().any(|known| std::ptr::eq(known.0, next.0) && known.1 == next.1)
            {
                all.push(next);
            }
        }
    }
    all
}

/// Whether the order of the foreign keys that reference a table can decide the result.
pub(super) fn matters(parent: TableId, is_delete: bool, tables: &Tables) -> bool {
    let relations = referencing(parent, tables);
    if relations.len() < 2 {
        return false;
    }
    let branches = relations.iter().map(|relation| consequences((relation, is_delete), tables)).enumerate();
    let (writing, restricting): (Vec<_>, Vec<_>) = branches
        .flat_map(|(branch, actions)| actions.into_iter().map(move |action| (branch, action)))
        .partition(|(_, action)| writes(*action));
    restricting.iter().any(|(own, (relation, _))| {
        writing
            .iter()
            .any(|(branch, action)| branch != own && removes(*action, relation.child, &relation.columns))
    })
}

/// The number of foreign keys to the same table that InnoDB handles later. It takes those to the primary key first, and then goes by name.
pub(super) fn later_keys(relation: &Relation, parent: TableId, tables: &Tables) -> usize {
    fn place(relation: &Relation) -> impl Ord {
        let index = relation.parent.as_ref().and_then(|key| Some(key.index.as_ref()?.id));
        (index, split_name(&relation.child_name).0, &relation.key.name)
    }
    referencing(parent, tables).iter().filter(|other| place(other) > place(relation)).count()
}

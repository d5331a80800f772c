//! Decides from the catalog what has become of a change whose answer was lost. See `docs/internals/schema-changes.md`.

use std::sync::Arc;

use twofold_proto::{
    catalog::{
        Column, Definitions, Index, Purpose, Table,
        constraint::Constraints,
        delta::CatalogDelta,
        redefine::{Redefinition, ViewRename},
        sql_view::SqlView,
        stored_program::{ProgramChange, StoredProgram},
    },
    error::ErrorCode,
    message::{Catalog, CatalogChange},
};

pub(super) enum Fate {
    Applied,
    NotApplied,
    /// The catalog does not tell, but repeating it is harmless.
    Repeatable,
    Unknown,
}

/// `before` is the catalog when the change was sent, and `after` is one that includes its barrier.
pub(super) fn fate(change: &CatalogChange, before: &Definitions, after: &Definitions) -> Fate {
    let drops = CatalogDelta::drops_of(change);
    let parts = drops.as_deref().unwrap_or(std::slice::from_ref(change));
    if parts.iter().all(|part| is_untouched(part, before, after)) {
        Fate::NotApplied
    } else if parts.iter().all(|part| shows_effect(part, before, after)) {
        Fate::Applied
    } else if is_repeatable(change) {
        Fate::Repeatable
    } else {
        Fate::Unknown
    }
}

/// SQL locks the tables that it changes. FLUSHDB and SWAPDB do not, so their effects may be another client's.
fn is_unlocked(table: &str) -> bool {
    Purpose::of(table).is_redis()
}

/// Whether the objects of a change are the same in both catalogs.
fn is_untouched(change: &CatalogChange, before: &Definitions, after: &Definitions) -> bool {
    let same_id = |name: &str| {
        before.table(name).is_some_and(|old| after.table(name).is_some_and(|new| new.id == old.id))
    };
    let same_definition = |name: &str| {
        let tables = before.table(name).zip(after.table(name));
        tables.is_some_and(|(old, new)| (&old.table, &old.constraints) == (&new.table, &new.constraints))
    };
    let same_view = |name: &str| before.view(name).is_some() && before.view(name) == after.view(name);
    match change {
        CatalogChange::CreateTable(Table { name, .. })
        | CatalogChange::CreateConstrained { table: Table { name, .. }, .. }
        | CatalogChange::DropTable(name)
        | CatalogChange::DropReferenced(name) => same_id(name),
        CatalogChange::TruncateTable(name) | CatalogChange::TruncateReferenced(name) => {
            same_id(name) && !is_unlocked(name)
        }
        CatalogChange::CreateIndex { table, .. }
        | CatalogChange::DropIndex { table, .. }
        | CatalogChange::AddColumns { table, .. } => same_definition(table),
        CatalogChange::Redefine { tables, views } => {
            tables.iter().all(|change| same_definition(&change.old.name) && !is_unlocked(&change.old.name))
                && views.iter().all(|rename| same_view(&rename.old.name))
        }
        CatalogChange::CreateView { view, .. } => before.view(&view.name) == after.view(&view.name),
        CatalogChange::DropView(name) => same_view(name),
        CatalogChange::Program(change) => {
            let is_meant = |program: &&Arc<StoredProgram>| match &**change {
                ProgramChange::Create { program: new, .. } => program.key() == new.key(),
                ProgramChange::Replace { old, .. } => program.key() == old.key(),
                ProgramChange::Drop(key) => program.key() == *key,
                ProgramChange::DropAll(database) => program.database == *database,
            };
            let [old, new] = [before, after]
                .map(|catalog| Vec::from_iter(catalog.programs_by_key().values().filter(is_meant)));
            !old.is_empty() && old == new
        }
        _ => false,
    }
}

/// Whether the two are the same but for what the catalog fills in.
fn same_table(one: &Table, other: &Table) -> bool {
    let blank = |table: &Table| {
        let copies = table.copies.map(|_| Default::default());
        let mut blank = Table { id: Default::default(), version: 0, copies, ..table.clone() };
        for index in &mut blank.indexes {
            index.id = Default::default();
            index.entries = index.entries.map(|_| Default::default());
        }
        blank
    };
    blank(one) == blank(other)
}

/// Whether applying a change twice cannot remove or replace what others have stored in between.
pub(super) fn is_repeatable(change: &CatalogChange) -> bool {
    match change {
        CatalogChange::TruncateTable(_)
        | CatalogChange::TruncateReferenced(_)
        | CatalogChange::DropIndex { .. }
        | CatalogChange::DropView(_) => false,
        // Hidden names are never reused.
        CatalogChange::DropTable(name) | CatalogChange::DropReferenced(name) => Purpose::of(name).is_hidden(),
        // The expected definitions match again after another client has changed them back, as SWAPDB does.
        CatalogChange::Redefine { tables, views } => {
            views.is_empty() && tables.iter().all(|change| change.old.purpose().is_hidden())
        }
        CatalogChange::CreateView { replace, .. } => !replace,
        CatalogChange::Program(change) => matches!(**change, ProgramChange::Create { .. }),
        CatalogChange::Patch(_) if CatalogDelta::drops_of(change).is_some() => false,
        // These only add something, or name IDs or versions that are never reused.
        CatalogChange::CreateTable(_)
        | CatalogChange::CreateConstrained { .. }
        | CatalogChange::CreateIndex { .. }
        | CatalogChange::AddColumns { .. }
        | CatalogChange::AddParts(_)
        | CatalogChange::ReplaceConstraints { .. }
        | CatalogChange::CloseTable { .. }
        | CatalogChange::SwapTable(_)
        | CatalogChange::Patch(_)
        | CatalogChange::EndBuild { .. }
        | CatalogChange::Advance { .. } => true,
    }
}

/// Whether a catalog from after the barrier has the result of a lost change.
fn shows_effect(change: &CatalogChange, before: &Definitions, after: &Definitions) -> bool {
    let has_constraints = |table, expected: &Constraints| {
        after.table_by_id(table).is_some_and(|table| table.constraints == *expected)
    };
    let refusal = match change {
        CatalogChange::TruncateTable(name) | CatalogChange::TruncateReferenced(name) => {
            let tables = before.table(name).zip(after.table(name));
            return !is_unlocked(name)
                && tables.is_some_and(|(old, new)| {
                    old.id != new.id && old.first_id.or(Some(old.id)) == new.first_id
                });
        }
        CatalogChange::Redefine { tables, .. } => {
            let is_evident = |change: &Redefinition| {
                // The same names of indexes can stand for other indexes.
                let is_new = after.table_by_id(change.old.id).is_some_and(|now| now.table != change.old);
                match &change.constraints {
                    _ if is_unlocked(&change.old.name) && tables.len() > 1 => false,
                    Some(revision) if change.new == change.old => {
                        has_constraints(change.old.id, &revision.new)
                    }
                    _ => is_new || change.new == change.old,
                }
            };
            if !tables.iter().all(is_evident) {
                return false;
            }
            ErrorCode::TableChanged
        }
        CatalogChange::ReplaceConstraints { table, new, .. } => return has_constraints(*table, new),
        CatalogChange::SwapTable(swap) => {
            return after.table(&swap.name).is_some_and(|table| table.id == swap.shadow);
        }
        CatalogChange::CreateTable(_)
        | CatalogChange::CreateConstrained { .. }
        | CatalogChange::CreateView { .. } => ErrorCode::TableExists,
        CatalogChange::CreateIndex { .. } => ErrorCode::IndexExists,
        CatalogChange::AddColumns { .. } => ErrorCode::ColumnExists,
        CatalogChange::DropIndex { .. } => ErrorCode::NoSuchIndex,
        _ => ErrorCode::NoSuchTable,
    };
    was_done(after.catalog(), change, refusal)
}

/// Whether an error only says that a request that was lost had been done.
pub(super) fn was_done(catalog: &Catalog, change: &CatalogChange, code: ErrorCode) -> bool {
    match change {
        CatalogChange::CreateTable(table) | CatalogChange::CreateConstrained { table, .. } => {
            code == ErrorCode::TableExists
                && catalog.table(&table.name).is_some_and(|found| same_table(found, table))
        }
        CatalogChange::DropTable(name) | CatalogChange::DropReferenced(name) => {
            code == ErrorCode::NoSuchTable && catalog.table(name).is_none()
        }
        CatalogChange::CreateIndex { table, index } => {
            let found =
                catalog.table(table).and_then(|table| Some(&table.indexes[table.index_named(&index.name)?]));
            let same =
                |found: &Index| (&found.columns, found.is_unique()) == (&index.columns, index.is_unique());
            code == ErrorCode::IndexExists && found.is_some_and(same)
        }
        CatalogChange::DropIndex { table, index } => {
            let found = catalog.table(table).and_then(|table| table.index_named(index));
            code == ErrorCode::NoSuchIndex && found.is_none()
        }
        CatalogChange::AddColumns { table, columns } => {
            let same =
                |column: &Column, found: &Column| Column { since: found.since, ..column.clone() } == *found;
            let is_there =
                |table: &Table| columns.iter().all(|new| table.columns.iter().any(|had| same(new, had)));
            code == ErrorCode::ColumnExists && catalog.table(table).is_some_and(is_there)
        }
        CatalogChange::CreateView { view, .. } => {
            code == ErrorCode::TableExists && catalog.view(&view.name) == Some(view)
        }
        CatalogChange::DropView(name) => code == ErrorCode::NoSuchTable && catalog.view(name).is_none(),
        CatalogChange::Program(change) => match &**change {
            ProgramChange::Create { program, .. } | ProgramChange::Replace { new: program, .. } => {
                catalog.programs.contains(program)
            }
            ProgramChange::Drop(key) => catalog.programs.iter().all(|program| program.key() != *key),
            ProgramChange::DropAll(database) => {
                catalog.programs.iter().all(|program| program.key().database != *database)
            }
        },
        CatalogChange::Redefine { tables, views } => {
            let is_renamed = |rename: &ViewRename| {
                catalog.view(&rename.name)
                    == Some(&SqlView { name: rename.name.clone(), ..rename.old.clone() })
            };
            code == ErrorCode::TableChanged
                && tables.iter().all(|change| catalog.tables.iter().any(|table| change.has_made(table)))
                && views.iter().all(is_renamed)
        }
        CatalogChange::TruncateTable(_)
        | CatalogChange::TruncateReferenced(_)
        | CatalogChange::ReplaceConstraints { .. }
        | CatalogChange::AddParts(_)
        | CatalogChange::CloseTable { .. }
        | CatalogChange::SwapTable(_)
        | CatalogChange::Patch(_)
        | CatalogChange::EndBuild { .. }
        | CatalogChange::Advance { .. } => false,
    }
}

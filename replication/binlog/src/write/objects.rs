//! Renders a change of views and stored programs.

use std::collections::BTreeSet;

use twofold_proto::{
    catalog::{sql_view::SqlView, stored_program::StoredProgram},
    message::Catalog,
};
use twofold_sql_accounts::name::TableName;
use twofold_sql_bind::{
    event,
    information::{programs, views},
};

use super::{Statement, definitions::Replica, words::pieces};
use crate::table::qualified;

/// Its views read tables that only Twofold has.
const REDIS_DATABASE: &str = "redis";

/// The views and stored programs of a catalog.
#[derive(Clone, Debug)]
pub(super) struct Objects {
    views: Vec<SqlView>,
    /// Triggers are in the order in which they fire.
    programs: Vec<StoredProgram>,
}

/// The tables, views and functions that a view's query may name.
fn names_in(view: &SqlView) -> BTreeSet<String> {
    let unquoted = |piece: &str| match piece.strip_prefix('`').and_then(|rest| rest.strip_suffix('`')) {
        Some(name) => name.replace("``", "`"),
        None => piece.to_owned(),
    };
    let words: Vec<String> =
        pieces(&view.query).filter(|piece| !piece.trim().is_empty()).map(unquoted).collect();
    let own = TableName::from_catalog(&view.name).database;
    let name_at = |at: usize| {
        let database = match &words[..at] {
            [.., database, dot] if dot == "." => database,
            _ => &own,
        };
        TableName { database: database.clone(), table: words[at].clone() }.catalog()
    };
    (0..words.len()).map(name_at).collect()
}

/// Whether a view uses a table or a function of a database that a replica lacks, directly or through other views.
fn needs_other_database(view: &SqlView, catalog: &Catalog, replica: Replica<'_>) -> bool {
    let (mut seen, mut pending) = (BTreeSet::new(), vec![view]);
    while let Some(view) = pending.pop() {
        for name in names_in(view).into_iter().filter(|name| seen.insert(name.clone())) {
            let inner = catalog.views.iter().find(|view| view.name == name);
            let TableName { database, table } = TableName::from_catalog(&name);
            let is_called =
                |it: &StoredProgram| it.database == database && it.name.eq_ignore_ascii_case(&table);
            if !replica.has(&database)
                && database != "mysql"
                && (inner.is_some()
                    || catalog.table(&name).is_some()
                    || catalog.programs.iter().any(is_called))
            {
                return true;
            }
            pending.extend(inner);
        }
    }
    false
}

impl Objects {
    pub fn of(catalog: &Catalog) -> Objects {
        Objects { views: catalog.views.clone(), programs: catalog.programs.clone() }
    }

    fn triggers<'a>(&'a self, table: &'a str) -> impl Iterator<Item = &'a StoredProgram> {
        self.programs
            .iter()
            .filter(move |program| program.activation.as_ref().is_some_and(|on| on.table == table))
    }

    /// Its programs that `other` lacks. All triggers of a table count together, because their order matters.
    fn programs_missing_in<'a>(
        &'a self,
        other: &'a Objects,
        recreated: &'a [&str],
    ) -> impl Iterator<Item = &'a StoredProgram> {
        self.programs.iter().filter(|program| match &program.activation {
            Some(on) => {
                recreated.contains(&&*on.table) || !self.triggers(&on.table).eq(other.triggers(&on.table))
            }
            None => !other.programs.contains(program),
        })
    }

    fn shown_views(&self) -> impl Iterator<Item = (TableName, &SqlView)> {
        let named = self.views.iter().map(|view| (TableName::from_catalog(&view.name), view));
        named.filter(|(name, _)| name.database != REDIS_DATABASE)
    }

    /// The statements that lead to the objects of a catalog: those that precede the statements for tables, and those that follow
    /// them. `recreated` names the tables that are new.
    pub fn changes(
        &self,
        catalog: &Catalog,
        recreated: &[&str],
        replica: Replica<'_>,
    ) -> [Vec<Statement>; 2] {
        let new = &Objects::of(catalog);
        let drop = |kind: &str, name: TableName| {
            Statement::new(&name.database, format!("DROP {kind} IF EXISTS {}", qualified(&name)))
        };
        let programs = self.programs_missing_in(new, recreated).map(|program| {
            drop(
                program.kind.keyword(),
                TableName { database: program.database.clone(), table: program.name.clone() },
            )
        });
        let views = self.shown_views().filter(|(_, old)| new.views.iter().all(|view| view.name != old.name));
        let dropped = programs.chain(views.map(|(name, _)| drop("VIEW", name))).collect();

        // A replica disables each event that it creates.
        let programs = new.programs_missing_in(self, recreated).map(|program| {
            let (text, time_zone) = event::portable_statement(program)
                .unwrap_or_else(|| (programs::create_statement(program), String::new()));
            let (sql_mode, collation) = (program.sql_mode.clone(), program.collation.clone());
            Statement { sql_mode, collation, time_zone, ..Statement::new(&program.database, text) }
        });
        let views = new.shown_views().filter(|(_, view)| !self.views.contains(view)).map(|(name, view)| {
            if matches!(replica, Replica::Old(..)) && needs_other_database(view, catalog, replica) {
                return drop("VIEW", name);
            }
            let text = views::create_statement(view, qualified(&name), &view.query).replacen(
                "CREATE",
                "CREATE OR REPLACE",
                1,
            );
            Statement { collation: view.collation.clone(), ..Statement::new(&name.database, text) }
        });
        [dropped, programs.chain(views).collect()]
    }
}

//! Binds the source's definitions as an API node would, but without a cluster.

use std::{collections::BTreeMap, sync::Arc};

use twofold_proto::{schema::Schema, sql_profile::SqlSettings, sql_view::SqlView};
use twofold_sql::{
    bind::{Binder, Define, Statement, Views},
    error::{SqlError, codes},
    parse::{parse_in, text::quoted},
    session::{Identity, Session},
    sql_mode::SqlMode,
};

use super::{Findings, Level};
use crate::inbound::inventory::Definition;

/// The tables that would be created, by catalog name.
pub(in crate::inbound) type Schemas = BTreeMap<String, Arc<Schema>>;

#[derive(Default)]
struct Catalog {
    tables: Schemas,
    views: BTreeMap<String, Arc<SqlView>>,
}

impl Catalog {
    fn add(&mut self, definition: &Definition, text: &str, settings: SqlSettings) -> Result<(), SqlError> {
        let mut session = Session::new(0, Identity::root());
        session.follow_profile(settings);
        session.database = Some(definition.name.database.clone());
        session.sql_mode = SqlMode::parse(&definition.sql_mode, drop)?;
        let (parsed, definers) = (parse_in(text, session.sql_mode)?, BTreeMap::new());
        let (find_table, find_view) =
            (|name: &str| self.tables.get(name).cloned(), |name: &str| self.views.get(name).cloned());
        let views = Views::new(&find_view, &definers);
        let Statement::Define(define) =
            Binder::new(&find_table, &session, 0, &parsed).with_views(&views).bind()?
        else {
            return Ok(());
        };
        match *define {
            Define::CreateTable { table, .. } => {
                let schema =
                    Schema::new(table).map_err(|invalid| SqlError::new(codes::NOT_SUPPORTED, invalid.0))?;
                self.tables.insert(schema.name.clone(), Arc::new(schema));
            }
            Define::CreateView { view, .. } => {
                // Accounts are unknown here too.
                self.views
                    .insert(view.name.clone(), Arc::new(SqlView { invoker: true, ..SqlView::clone(&view) }));
            }
            _ => {}
        }
        Ok(())
    }
}

pub(super) fn check(definitions: &[Definition], settings: SqlSettings, findings: &mut Findings) -> Schemas {
    let (mut catalog, mut left) = (Catalog::default(), definitions.iter().collect::<Vec<_>>());
    // Stored functions are unknown here, so the views that depend on them cannot be checked.
    let functions = definitions.iter().filter(|definition| definition.kind == "FUNCTION");
    let mut unbound: Vec<String> = functions.map(|function| quoted(&function.name.table)).collect();
    // A view can precede the views that it reads.
    loop {
        let mut failed = Vec::new();
        for &definition in &left {
            let result = match &definition.statement {
                Ok(text) => catalog.add(definition, text, settings).or_else(|error| {
                    if definition.kind != "VIEW" || !unbound.iter().any(|name| text.contains(name)) {
                        return Err(error.text);
                    }
                    unbound.push(quoted(&definition.name.table));
                    Ok(())
                }),
                Err(error) => Err(error.text.clone()),
            };
            failed.extend(result.err().map(|problem| (definition, problem)));
        }
        if failed.len() == left.len() {
            for (definition, problem) in failed {
                // The import tries views by itself, because they can depend on routines and on other databases.
                let level = if definition.kind == "VIEW" { Level::Warning } else { Level::Problem };
                findings.add(level, format!("{} would not load: {problem}", definition.describe()));
            }
            return catalog.tables;
        }
        left = failed.into_iter().map(|(definition, _)| definition).collect();
    }
}

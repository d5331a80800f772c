//! Applies bound DDL to a [`Database`], with the same pure steps as an API node. A changed table loses its rows.

use std::sync::Arc;

use twofold_proto::{
    catalog::{Table, schema::Schema},
    ids::{IndexId, TableId},
};
use twofold_sql_accounts::name::{TableName, quoted};
use twofold_sql_bind::{
    Define, ProgramDefinition, constraint::Scope, create_statement, information::column_rows,
    program::Program, session::Session, settle_default,
};

use crate::database::{Database, Result};

impl Database {
    pub fn define(&mut self, define: Define, session: &mut Session) -> Result {
        let tables: Vec<_> = self.schemas.values().cloned().collect();
        match define {
            Define::CreateTable { mut table, constraints, .. } => {
                settle_default(&mut table, session.database_collation);
                Scope { session, tables: &tables }.declare_for(&mut table, &constraints)?;
                self.put(*table);
            }
            Define::CreateHidden(creation) => {
                self.define(creation.define, session)?;
                if let Some(fill) = creation.fill {
                    let columns: Vec<_> = fill.columns.iter().map(|name| quoted(name)).collect();
                    let (table, columns) = (quoted(&creation.name.table), columns.join(", "));
                    let insert = format!("{} INTO {table} ({columns}) {}", fill.verb, fill.query);
                    self.statement(&insert, &[], session)?;
                }
            }
            Define::Alter(mut alteration) => {
                settle_default(&mut alteration.new, session.database_collation);
                alteration.plan_constraints(Scope { session, tables: &tables })?;
                alteration.choose_method()?;
                self.put(alteration.new);
            }
            Define::CreateView { view, .. } => _ = self.views.insert(view.name.clone(), Arc::new(view)),
            Define::Program(definition) => {
                if let ProgramDefinition::Create { mut program, table, .. } = *definition {
                    program.database_collation =
                        twofold_expr::collation::name(session.database_collation).to_owned();
                    for statement in &Program::compile(Arc::new(program), table)?.statements {
                        _ = self.bind(statement, &[], session);
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn put(&mut self, mut table: Table) {
        table.id = TableId(self.tables.schemas.len() as u32);
        // The backend has no tables of unique entries, so every index is an ordinary one.
        table.indexes.iter_mut().for_each(|index| index.entries = None);
        // Plans find a search index by its ID.
        for at in 0..table.indexes.len() {
            if table.indexes[at].search_method().is_some() {
                table.indexes[at].id = IndexId(table.id.0 << 8 | (at as u32 + 1));
            }
        }
        let Ok(schema) = Schema::new(table.clone()).map(Arc::new) else { return };
        _ = (
            create_statement(&schema.name, schema.table(), None, &Default::default()),
            column_rows(&TableName::from_catalog(&schema.name), &schema),
        );
        self.tables.schemas.push(schema.clone());
        self.schemas.insert(schema.name.clone(), schema);
    }
}

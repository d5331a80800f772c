//! Creates, alters and drops stored programs, and lists them in `information_schema`.

use std::{collections::BTreeSet, sync::Arc};

use twofold_expr::{
    collation,
    error::SqlError,
    expression::{Context, Level},
    value::Datum,
};
use twofold_proto::{
    catalog::{
        schema::Schema,
        stored_program::{ProgramChange, ProgramKind, StoredProgram},
    },
    error::{Error, ErrorCode},
    message::CatalogChange,
};
use twofold_sql_accounts::name::TableName;
use twofold_sql_bind::{
    ProgramDefinition,
    information::{View, programs},
    program::Program,
    wrong_trigger_database,
};
use twofold_sql_exec::backend::Backend;
use twofold_sql_syntax::program::codes;

use super::{
    SchemaChange,
    define::{check_database, database_collation},
};
use crate::{Runner, catalog::changed, context::SessionContext, programs::no_such_definer};

/// Reports the errors that MySQL finds while it parses a new program, and so without committing the open transaction.
pub(crate) fn check_body(definition: &ProgramDefinition) -> Result<(), SqlError> {
    let ProgramDefinition::Create { program, table, .. } = definition else { return Ok(()) };
    let database_collation = collation::name(collation::DEFAULT).to_owned();
    match Program::compile(Arc::new(StoredProgram { database_collation, ..program.clone() }), table.clone()) {
        Err(error) if error.code != twofold_expr::error::codes::UNKNOWN_COLUMN => Err(error),
        _ => Ok(()),
    }
}

impl SessionContext {
    pub(crate) async fn change_programs(&self, change: ProgramChange) -> Result<(), Error> {
        changed(self.handle(), CatalogChange::Program(Box::new(change))).await
    }
}

impl SchemaChange<'_> {
    /// CREATE, ALTER or DROP of a program.
    pub(crate) async fn define_program(
        &mut self,
        definition: &ProgramDefinition,
        context: &Context<'_>,
    ) -> Result<(), SqlError> {
        let note = |error| context.warnings.borrow_mut().push(Level::Note, error);
        match definition {
            ProgramDefinition::Create { program, table, precedes, if_not_exists } => {
                let program = self.completed(program.clone(), table.clone(), context).await?;
                let change = ProgramChange::Create { program: program.clone(), precedes: precedes.clone() };
                match self.change_programs(change).await {
                    Err(error) if error.code == ErrorCode::TableExists => {
                        self.report_existing(&program, *if_not_exists).map(note)
                    }
                    other => Ok(other?),
                }
            }
            ProgramDefinition::Alter(old, new) => {
                check_database(self.handle(), &new.database).await?;
                let change =
                    ProgramChange::Replace { old: Box::new(StoredProgram::clone(old)), new: new.clone() };
                Ok(self.change_programs(change).await?)
            }
            ProgramDefinition::Drop { key, missing, if_exists } => {
                match self.change_programs(ProgramChange::Drop(key.clone())).await {
                    Err(error) if error.code == ErrorCode::NoSuchTable => {}
                    other => return Ok(other?),
                }
                if !if_exists {
                    return Err(missing.clone());
                }
                note(missing.clone());
                Ok(())
            }
        }
    }

    /// Gives a new program its database's collation, and checks its text.
    async fn completed(
        &mut self,
        mut stored: StoredProgram,
        table: Option<Arc<Schema>>,
        context: &Context<'_>,
    ) -> Result<StoredProgram, SqlError> {
        check_database(self.handle(), &stored.database).await?;
        stored.database_collation =
            collation::name(database_collation(self.handle(), &stored.database).await?).to_owned();
        let program = Program::compile(Arc::new(stored.clone()), table)?;
        program
            .refusals()
            .for_each(|refusal| context.warnings.borrow_mut().push(Level::Warning, refusal.clone()));
        if let Some(result) = &program.result {
            stored.returns = programs::returned_type(&result.column);
        }
        let definer = programs::definer(&stored);
        if self.runner.programs.definer_grants(&self.runner.cx, &definer).await?.is_none() {
            context.warnings.borrow_mut().push(Level::Note, no_such_definer(&definer));
        }
        Ok(stored)
    }

    /// The error for a name that is taken, or under IF NOT EXISTS the note.
    fn report_existing(&self, new: &StoredProgram, if_not_exists: bool) -> Result<SqlError, SqlError> {
        let Some(on) = &new.activation else {
            let exists = SqlError::new(
                codes::ROUTINE_EXISTS,
                format!("{} {} already exists", new.kind.keyword(), new.name),
            );
            return if if_not_exists { Ok(exists) } else { Err(exists) };
        };
        let (catalog, name, table) = (self.handle().tables(), &new.name, TableName::from_catalog(&on.table));
        let TableName { database, table } = table;
        match catalog.program(&new.key()).and_then(|old| old.activation.as_ref()) {
            _ if !if_not_exists => Err(SqlError::new(codes::TRIGGER_EXISTS, "Trigger already exists")),
            Some(old) if old.table != on.table => {
                let text = format!(
                    "Trigger '{database}'.'{name}' already exists on a different table. The 'IF NOT EXISTS' clause is only \
                     supported for triggers associated with the same table."
                );
                Err(SqlError::new(codes::TRIGGER_EXISTS_ELSEWHERE, text))
            }
            _ => {
                let text = format!("Trigger '{name}' already exists on the table '{database}'.'{table}'.");
                Ok(SqlError::new(codes::TRIGGER_EXISTS_ON_TABLE, text))
            }
        }
    }

    /// Refuses to move a table with triggers into another database. Both names are those of the catalog.
    pub(crate) fn check_trigger_move(&self, old: &str, new: &str) -> Result<(), SqlError> {
        let moves = TableName::from_catalog(old).database != TableName::from_catalog(new).database;
        if moves && !self.handle().tables().triggers(old).is_empty() {
            Err(wrong_trigger_database())
        } else {
            Ok(())
        }
    }
}

impl Runner {
    /// The rows of ROUTINES, PARAMETERS or TRIGGERS.
    pub(crate) async fn rows_about_programs(&mut self, view: View) -> Result<Vec<Vec<Datum>>, SqlError> {
        let (catalog, identity) = (self.handle().tables(), self.session.identity.clone());
        let mut visible: Vec<_> =
            catalog.programs().filter(|stored| programs::is_visible(&identity, stored)).collect();
        if view == View::Triggers {
            let tables: BTreeSet<&str> =
                visible.iter().filter_map(|stored| Some(&*stored.activation.as_ref()?.table)).collect();
            return Ok(tables
                .into_iter()
                .flat_map(|table| programs::trigger_rows(catalog.triggers(table), &self.session))
                .collect());
        }
        visible.retain(|stored| stored.kind != ProgramKind::Trigger);
        visible.sort_by_key(|stored| (&stored.database, stored.kind != ProgramKind::Function));
        let mut rows = Vec::new();
        for stored in visible {
            Backend::pause(self).await?;
            let program = Program::signature(stored.clone())?;
            match view {
                View::Routines => rows.push(programs::routine_row(&program, &self.session)),
                _ => rows.extend(programs::parameter_rows(&program)),
            }
        }
        Ok(rows)
    }
}

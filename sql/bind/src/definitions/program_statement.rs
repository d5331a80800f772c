//! CREATE, ALTER, DROP and SHOW CREATE of stored programs.

use std::sync::Arc;

use twofold_expr::error::{SqlError, codes as common};
use twofold_proto::catalog::{
    Purpose,
    schema::Schema,
    stored_program::{Activation, PROGRAM_BYTES_MAX, ProgramKey, ProgramKind, StoredProgram},
};
use twofold_sql_accounts::{
    account::Who,
    name::{TableName, check_name},
    privilege::{Privilege, privilege_needed},
};
use twofold_sql_syntax::program::{Characteristics, Definition, ProgramName, TriggerClauses, codes};

use crate::{
    Binder, Define,
    information::programs::{create_row, is_definer, is_visible},
    program,
    tree::{Show, Statement},
    wrong_object,
};

/// A change of the stored programs.
#[derive(Clone, PartialEq, Debug)]
pub enum ProgramDefinition {
    /// Creates a program. Its `database_collation` is not known yet, so it has not been compiled either.
    Create {
        /// The program.
        program: StoredProgram,
        /// A trigger's table.
        table: Option<Arc<Schema>>,
        /// The trigger before which a trigger fires.
        precedes: Option<String>,
        /// Whether it may exist.
        if_not_exists: bool,
    },
    /// Replaces the first definition by the second.
    Alter(Arc<StoredProgram>, StoredProgram),
    /// Removes a program.
    Drop {
        /// The program.
        key: ProgramKey,
        /// The error if it is missing.
        missing: SqlError,
        /// Whether that is only a note.
        if_exists: bool,
    },
}

pub(super) fn defining(definition: ProgramDefinition) -> Statement {
    Statement::Define(Box::new(Define::Program(Box::new(definition))))
}

pub(crate) fn apply(changes: &Characteristics, program: StoredProgram) -> Result<StoredProgram, SqlError> {
    let program = StoredProgram {
        comment: changes.comment.clone().unwrap_or(program.comment),
        deterministic: changes.deterministic.unwrap_or(program.deterministic),
        data_access: changes.data_access.map_or(program.data_access, str::to_owned),
        invoker: changes.invoker.unwrap_or(program.invoker),
        ..program
    };
    if program.bytes() > PROGRAM_BYTES_MAX {
        return Err(SqlError::not_supported(format_args!(
            "a stored program of more than {PROGRAM_BYTES_MAX} bytes"
        )));
    }
    Ok(program)
}

/// As in MySQL, a name cannot end in a space. The catalog has such names only for events.
fn check_program_name(name: &str) -> Result<(), SqlError> {
    match name.is_empty() || name.ends_with(' ') {
        true => Err(SqlError::new(codes::WRONG_NAME, format!("Incorrect routine name '{name:.100}'"))),
        false => Ok(()),
    }
}

/// Error 1435.
pub fn wrong_trigger_database() -> SqlError {
    SqlError::new(codes::WRONG_TRIGGER_DATABASE, "Trigger in wrong schema")
}

impl Binder<'_> {
    pub(crate) fn stored_program(&self, key: &ProgramKey) -> Option<Arc<StoredProgram>> {
        self.programs?.stored(key)
    }

    /// Checks for a privilege on a routine, which need not exist. Its definer needs none while the database is open to them.
    pub(crate) fn require_on_routine(
        &self,
        needed: Privilege,
        kind: ProgramKind,
        database: &str,
        name: &str,
        stored: Option<&StoredProgram>,
    ) -> Result<(), SqlError> {
        let (identity, is_function) = (&self.session.identity, kind == ProgramKind::Function);
        if identity.grants.on_routine(is_function, database, name).contains(needed) {
            return Ok(());
        }
        if stored.is_some_and(|stored| is_definer(identity, stored)) && identity.grants.allow(database) {
            // Cached plans do not distinguish accounts.
            self.volatile.set(true);
            return Ok(());
        }
        self.session.require_on_routine(needed, is_function, database, name)
    }

    /// The database of a program that a statement creates, changes or shows. Such a statement is never cached.
    pub(super) fn database_of(&self, name: &ProgramName) -> Result<String, SqlError> {
        self.volatile.set(true);
        name.database.clone().map_or_else(|| self.database(), Ok)
    }

    pub(crate) fn create_program(&self, definition: &Definition) -> Result<Statement, SqlError> {
        let (session, name) = (self.session, &definition.name.name);
        check_program_name(name)?;
        check_name(name)?;
        let database = self.database_of(&definition.name)?;
        let definer = match &definition.definer {
            Some(Who::Account(account)) => account.clone(),
            _ => session.identity.account.clone(),
        };
        let (mut activation, mut table, mut precedes) = (None, None, None);
        if let Some(clauses) = &definition.trigger {
            let schema = self.trigger_table(&database, &clauses.table)?;
            let on = Activation { table: schema.name.clone(), event: clauses.event, after: clauses.after };
            precedes = self.next_trigger(clauses, &on)?;
            (activation, table) = (Some(on), Some(schema));
        } else {
            session.require_on_database(Privilege::CreateRoutine, &database)?;
        }
        self.check_changeable(&database)?;
        if definer != session.identity.account && !session.identity.grants.has(Privilege::Super) {
            return Err(privilege_needed("SUPER"));
        }
        let program = StoredProgram {
            kind: definition.kind,
            database,
            name: name.clone(),
            parameters: definition.parameters.clone(),
            returns: definition.returns.clone(),
            body: definition.body.clone(),
            activation,
            definer_user: definer.user,
            definer_host: definer.host,
            data_access: "CONTAINS SQL".to_owned(),
            sql_mode: session.sql_mode.to_string(),
            client_charset: session.charsets.client.name().to_owned(),
            collation: session.charsets.connection.name.to_owned(),
            created: self.now,
            altered: self.now,
            ..StoredProgram::default()
        };
        let program = apply(&definition.characteristics, program)?;
        Ok(defining(ProgramDefinition::Create {
            program,
            table,
            precedes,
            if_not_exists: definition.if_not_exists,
        }))
    }

    fn trigger_table(&self, database: &str, table: &ProgramName) -> Result<Arc<Schema>, SqlError> {
        if table.database.as_ref().is_some_and(|own| own != database) {
            return Err(wrong_trigger_database());
        }
        let name = self.table_in(database.to_owned(), table.name.clone())?;
        self.session.require_on_table(Privilege::Trigger, &name)?;
        if self.has_temporary(&name) {
            let text = format!("Trigger's '{}' is view or temporary table", name.table);
            return Err(SqlError::new(codes::TRIGGER_ON_TEMPORARY, text));
        }
        if self.stored_view(&name).is_some() {
            return Err(wrong_object(&name, "BASE TABLE"));
        }
        if Purpose::of(&name.catalog()).is_hidden() {
            return Err(SqlError::new(common::NO_SUCH_TABLE, format!("Table '{name}' doesn't exist")));
        }
        Ok(self.table_of(name, None)?.schema)
    }

    /// The trigger before which FOLLOWS or PRECEDES places a new one.
    fn next_trigger(&self, clauses: &TriggerClauses, on: &Activation) -> Result<Option<String>, SqlError> {
        let (Some(neighbour), Some(programs)) = (&clauses.neighbour, self.programs) else { return Ok(None) };
        let peers =
            programs.triggers(&on.table).iter().filter(|trigger| trigger.activation.as_ref() == Some(on));
        let mut rest = peers.skip_while(|trigger| trigger.name.to_lowercase() != neighbour.to_lowercase());
        let Some(found) = rest.next() else {
            let text = format!(
                "Referenced trigger '{neighbour}' for the given action time and event type does not exist."
            );
            return Err(SqlError::new(codes::NO_NEIGHBOUR, text));
        };
        Ok(if clauses.follows { rest.next() } else { Some(found) }.map(|next| next.name.clone()))
    }

    /// The key of a program that the user may alter or drop, and its definition if it exists.
    fn changed_program(
        &self,
        kind: ProgramKind,
        name: &ProgramName,
    ) -> Result<(ProgramKey, Option<Arc<StoredProgram>>), SqlError> {
        let key = ProgramKey::new(kind, &self.database_of(name)?, &name.name);
        let stored = self.stored_program(&key);
        match stored.as_ref().and_then(|stored| stored.activation.as_ref()) {
            Some(on) => {
                self.session.require_on_table(Privilege::Trigger, &TableName::from_catalog(&on.table))?
            }
            None if kind == ProgramKind::Trigger => self.session.permit(&key.database)?,
            // A user who may create a routine may find out that it is missing.
            None if stored.is_none()
                && self.session.require_on_database(Privilege::CreateRoutine, &key.database).is_ok() => {}
            None => self.require_on_routine(
                Privilege::AlterRoutine,
                kind,
                &key.database,
                &name.name,
                stored.as_deref(),
            )?,
        }
        Ok((key, stored))
    }

    pub(crate) fn alter_routine(
        &self,
        kind: ProgramKind,
        name: &ProgramName,
        changes: &Characteristics,
    ) -> Result<Statement, SqlError> {
        let (key, stored) = self.changed_program(kind, name)?;
        let old =
            stored.ok_or_else(|| program::missing(kind, format_args!("{}.{}", key.database, name.name)))?;
        let new = apply(changes, StoredProgram { altered: self.now, ..StoredProgram::clone(&old) })?;
        // The routine would start to run with another account's privileges.
        if old.invoker && !new.invoker && !is_definer(&self.session.identity, &old) {
            self.session.require(Privilege::Super)?;
        }
        Ok(defining(ProgramDefinition::Alter(old, new)))
    }

    pub(crate) fn drop_program(
        &self,
        kind: ProgramKind,
        name: &ProgramName,
        if_exists: bool,
    ) -> Result<Statement, SqlError> {
        check_program_name(&name.name)?;
        let (key, _) = self.changed_program(kind, name)?;
        let missing = program::missing(kind, format_args!("{}.{}", key.database, name.name));
        Ok(defining(ProgramDefinition::Drop { key, missing, if_exists }))
    }

    pub(crate) fn show_create_program(
        &self,
        kind: ProgramKind,
        name: &ProgramName,
    ) -> Result<Statement, SqlError> {
        check_program_name(&name.name)?;
        let stored = self.stored_program(&ProgramKey::new(kind, &self.database_of(name)?, &name.name));
        let stored = stored.filter(|stored| is_visible(&self.session.identity, stored));
        let row = create_row(&*stored.ok_or_else(|| program::missing(kind, &name.name))?, self.session);
        Ok(Statement::Show(Box::new(Show::CreateProgram(kind, row))))
    }
}

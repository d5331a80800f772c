//! Syntax tree → statement: names are resolved against the catalog, expressions against columns, and what is not supported
//! is refused by name.

mod access;
mod commands;
pub mod definitions;
#[cfg(test)]
mod evaluate_tests;
pub mod event;
pub mod expressions;
pub mod information;
mod lenient;
pub mod loader;
pub mod program;
mod queries;
pub mod redis;
pub mod relocate;
pub mod rewrite;
pub mod row_expiry;
pub mod session;
pub mod system;
pub mod table;
#[cfg(test)]
mod test_tables;
#[cfg(test)]
pub(crate) mod tests;
pub mod tree;
pub mod writes;

// The planner includes `test_tables` too.
#[cfg(test)]
extern crate self as twofold_sql_bind;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::Arc,
};

use twofold_expr::{
    error::{SqlError, codes},
    expression::{Level, tree::Expr},
    types::SqlType,
    value::Datum,
};
use twofold_proto::{catalog::schema::Schema, row::collation::Collation};
use twofold_sql_accounts::{
    name::{OWN_DATABASE, TableName},
    privilege::Privilege,
};
use twofold_sql_syntax::{ExplainFormat, Parsed, Syntax, ast, syntax_error};

pub use self::commands::implicit_commit::ImplicitCommit;
pub use self::definitions::alter_method::keeps_meaning;
use self::definitions::charset::CharsetClauses;
pub(crate) use self::definitions::describe::{
    default_collation_name, described_columns, escaped_expression, search_kind, shown_comment,
};
pub use self::definitions::{
    alter::TableAlteration, alter_method::AlterMethod, charset::settle_default, table_text::create_statement,
};
pub use self::definitions::{charset::inherit_collation, column_def::check_values};
pub use self::definitions::{constraint, index};
pub use self::definitions::{portable_partitions, table_text};
pub(crate) use self::expressions::local::variable_column;
pub use self::expressions::local::variable_slot;
pub use self::queries::delivery::needs_statement;
pub use self::{
    commands::{
        command::Transaction,
        program_call::{Programs, Receiver, Triggers},
    },
    definitions::{
        alter_constraints::ConstraintPlan,
        create_from::{Fill, HiddenCreation},
        define::{Define, PRIMARY},
        describe::with_local_defaults,
        key::ROW_ID,
        program_statement::{ProgramDefinition, wrong_trigger_database},
        rename::table_exists,
        view_statement::wrong_object,
    },
    expressions::{placeholder::PlaceholderTypes, subquery::Answer},
    queries::{
        from::IndexHints,
        lock::TableLock,
        select::{GROUP_ANSWERS, Lock, ROLLUP_LEVEL, WINDOWS},
        view::{Views, error_in_view},
    },
    writes::write::value_count,
};
pub use self::{
    table::row_checks::purge_in_progress,
    writes::{row_defaults::RowDefaults, writer_zones::WriterZones},
};
use crate::{session::Session, system::table::SystemTable};

/// Resolves the names of one statement.
pub struct Binder<'a> {
    /// The tables, by their names in the catalog.
    pub tables: &'a dyn Fn(&str) -> Option<Arc<Schema>>,
    /// The connection's state.
    pub session: &'a Session,
    /// What NOW() is: microseconds since 1970, UTC.
    pub now: i64,
    /// The statement as it was written.
    pub parsed: &'a Parsed,
    /// Whether what was bound holds for this moment of this session alone, and not for all that use the same database.
    pub volatile: Cell<bool>,
    /// The adjustments that were made to a table definition.
    pub warnings: RefCell<Vec<(Level, SqlError)>>,
    copied: Cell<usize>,
    calls_user_locks: Cell<bool>,
    /// The number of calls of RAND and other volatile functions so far.
    volatile_calls: Cell<queries::evaluation::Calls>,
    /// The types of the values that `:=` assigns, by variable.
    variable_types: RefCell<BTreeMap<String, (SqlType, Collation)>>,
    variable_copies: expressions::variable_copies::Counter,
    expansion: queries::expansion::Expansion,
    views: Option<&'a Views<'a>>,
    programs: Option<&'a dyn Programs>,
    /// The variables of the stored program that the statement belongs to.
    locals: Option<&'a twofold_sql_syntax::program::variable::Locals>,
    calls_functions: Cell<bool>,
    within: Option<&'a queries::view::Within<'a>>,
    written_view: RefCell<Option<writes::view_write::WrittenView>>,
    /// The values of the placeholders; empty while a statement is only prepared.
    values: &'a [Datum],
    placeholder_types: RefCell<PlaceholderTypes>,
    row_checks: RefCell<BTreeMap<twofold_proto::ids::TableId, table::row_checks::RowChecks>>,
    /// The tables and views of which the user may read only some columns.
    restricted: RefCell<Vec<TableName>>,
}

impl<'a> Binder<'a> {
    /// A binder for this statement.
    pub fn new(
        tables: &'a dyn Fn(&str) -> Option<Arc<Schema>>,
        session: &'a Session,
        now: i64,
        parsed: &'a Parsed,
    ) -> Binder<'a> {
        Binder {
            tables,
            session,
            now,
            parsed,
            volatile: Cell::new(false),
            warnings: RefCell::default(),
            copied: Cell::new(0),
            restricted: RefCell::default(),
            calls_user_locks: Cell::new(false),
            volatile_calls: Cell::default(),
            variable_types: RefCell::default(),
            variable_copies: expressions::variable_copies::Counter::default(),
            expansion: queries::expansion::Expansion::default(),
            views: None,
            programs: None,
            locals: parsed.locals.as_ref(),
            calls_functions: Cell::new(false),
            within: None,
            written_view: RefCell::new(None),
            values: &[],
            placeholder_types: RefCell::default(),
            row_checks: RefCell::default(),
        }
    }

    /// Resolves it.
    ///
    /// # Errors
    /// What the statement does not have right, or 1235 for what is not supported.
    pub fn bind_statement(&self) -> Result<tree::Statement, SqlError> {
        let mut bound = self.statement(&self.parsed.statement)?;
        self.bind_computed(&mut bound)?;
        self.check_user_locks(&bound).map(|()| bound)
    }

    fn statement(&self, statement: &Syntax) -> Result<tree::Statement, SqlError> {
        use tree::Statement;
        let defined = |define| Statement::Define(Box::new(define));
        match statement {
            Syntax::Query(query) => self.select_statement(query),
            Syntax::Insert(insert) => Ok(self.with_stored_values(self.insert(insert)?)),
            Syntax::Update(update) => {
                self.with(update.with.as_ref(), None, |parent| self.update(update, parent))
            }
            Syntax::Delete(delete) => {
                self.with(delete.with.as_ref(), None, |parent| self.delete(delete, parent))
            }
            Syntax::Load(load) => self.load(load),
            Syntax::Explain { statement, analyzes, format } => self.explain(statement, *analyzes, *format),
            Syntax::Do(values) => self.settings_statement(|names| {
                values.iter().map(|value| self.expr(value, names).map(tree::Setting::Discard)).collect()
            }),
            Syntax::Set(settings) => self.settings_statement(|names| {
                settings.iter().map(|setting| self.setting(setting, names)).collect()
            }),
            Syntax::Transaction(transaction) => self.transaction(transaction).map(Statement::Transaction),
            Syntax::Flush(flush) => self.flush(flush).map(Statement::Transaction),
            Syntax::Use(database) => Ok(Statement::Use(database.clone())),
            Syntax::Kill { connection, is_query } => {
                Ok(Statement::Kill { connection: self.killed(connection)?, statement_alone: *is_query })
            }
            Syntax::Program(syntax) => self.program_statement(syntax),
            Syntax::Listing(listing) => Ok(Statement::Show(Box::new(self.listing(listing)?))),
            Syntax::Analyze(names) => {
                let table = |name| {
                    let name = self.table_name(name)?;
                    self.require(Privilege::Select | Privilege::Insert, &name)?;
                    let schema = self.schema_of(&name);
                    Ok((name, schema))
                };
                names.iter().map(table).collect::<Result<_, _>>().map(Statement::Analyze)
            }
            Syntax::Checksum(tables, is_quick) => self.checksum(tables, !is_quick),
            Syntax::MaintainPartitions { table, partitions, whole } => {
                self.check_maintained(table, partitions.as_deref())?;
                self.statement(whole)
            }
            Syntax::CreateDatabase { name, if_not_exists, charset, collation } => {
                let clauses = CharsetClauses { charset: charset.clone(), collation: collation.clone() };
                self.create_database(name.clone(), *if_not_exists, clauses.resolve()?).map(defined)
            }
            Syntax::CreateTable(create) => self.create(create).map(defined),
            Syntax::CreateAs(create) => self.create_as(create).map(defined),
            Syntax::Alter(alter) => self.alter(alter).map(defined),
            Syntax::Drop { kind, if_exists, names } => {
                self.drop_objects(*kind, names, *if_exists).map(defined)
            }
            Syntax::Truncate(name) => {
                Ok(defined(Define::Truncate(self.changed_with(Privilege::Drop, name)?)))
            }
            Syntax::View(definition) => self.define_view(definition),
            Syntax::DefineEvent(definition) => self.define_event(definition),
            Syntax::DropEvent(name, if_exists) => self.drop_event(name, *if_exists),
            Syntax::ShowCreateEvent(name) => self.show_create_event(name),
            Syntax::Account(command) => {
                // It has passwords, which are not to be kept with its text.
                self.volatile.set(true);
                Ok(Statement::Account(command.clone()))
            }
        }
    }

    fn explain(
        &self,
        statement: &Syntax,
        analyze: bool,
        format: Option<ExplainFormat>,
    ) -> Result<tree::Statement, SqlError> {
        let statement = Box::new(self.statement(statement)?);
        let refused = |format| Err(SqlError::not_supported(format_args!("EXPLAIN ANALYZE FORMAT={format}")));
        let form = match (format, analyze) {
            (None | Some(ExplainFormat::Traditional), false) => tree::Explanation::Table,
            (Some(ExplainFormat::Json), false) => tree::Explanation::Json,
            (Some(ExplainFormat::Tree), false) => tree::Explanation::Tree,
            (None | Some(ExplainFormat::Tree), true) => tree::Explanation::Analyzed,
            (Some(ExplainFormat::Traditional), true) => return refused("TRADITIONAL"),
            (Some(ExplainFormat::Json), true) => return refused("JSON"),
        };
        Ok(tree::Statement::Explain(statement, form))
    }

    /// The name of a table, with the database that is used where it has none.
    fn table_name(&self, name: &ast::Name) -> Result<TableName, SqlError> {
        self.note_table_name(name);
        match &name.0[..] {
            [table] => self.table_in(self.database()?, table.value.clone()),
            [database, table] => self.table_in(database.value.clone(), table.value.clone()),
            _ => Err(syntax_error(format_args!("`{name}` is not a valid table name"))),
        }
    }

    /// The name of a table of a database that may be used.
    fn table_in(&self, database: String, table: String) -> Result<TableName, SqlError> {
        self.permit(&database)?;
        // In the catalog it would be a table of another database.
        if database == OWN_DATABASE && table.contains('.') {
            return Err(SqlError::new(codes::WRONG_TABLE_NAME, format!("Incorrect table name '{table}'")));
        }
        Ok(TableName { database, table })
    }

    fn database(&self) -> Result<String, SqlError> {
        let none = || SqlError::new(codes::NO_DATABASE, "No database selected");
        let database = self.within.map_or(self.session.database.as_deref(), |view| view.database);
        let database = database.ok_or_else(none)?.to_owned();
        self.permit(&database)?;
        Ok(database)
    }

    fn has_temporary(&self, name: &TableName) -> bool {
        self.session.temporary_tables.as_ref().is_some_and(|tables| tables.contains_key(&name.catalog()))
    }

    /// The table that a name means. A temporary table shadows any other, except in the query of a view.
    fn schema_of(&self, name: &TableName) -> Option<Arc<Schema>> {
        let (name, temporary) = (name.catalog(), self.session.temporary_tables.as_ref());
        let hidden = temporary.filter(|_| self.within.is_none()).and_then(|tables| tables.get(&name));
        (self.tables)(hidden.unwrap_or(&name))
    }

    fn table_of(&self, name: TableName, alias: Option<String>) -> Result<tree::BoundTable, SqlError> {
        if name.database.eq_ignore_ascii_case(crate::information::DATABASE) {
            return Err(self.session.denied(&name.database));
        }
        if self.within.is_some_and(queries::view::Within::is_definition) && self.has_temporary(&name) {
            let text = format!("View's SELECT refers to a temporary table '{}'", name.table);
            return Err(SqlError::new(codes::VIEW_OF_TEMPORARY, text));
        }
        match self.schema_of(&name) {
            Some(schema) => {
                let table = tree::BoundTable::new(name, alias, schema);
                Ok(tree::BoundTable { local_columns: self.local_columns(&table)?, ..table })
            }
            None if self.stored_view(&name).is_some() => Err(wrong_object(&name, "BASE TABLE")),
            None if name.database == OWN_DATABASE && SystemTable::named(&name).is_some() => {
                let text = format!("Table '{name}' is read only: it is a system table");
                Err(SqlError::new(codes::READ_ONLY_TABLE, text))
            }
            None => Err(SqlError::new(codes::NO_SUCH_TABLE, format!("Table '{name}' doesn't exist"))),
        }
    }
}

/// Refuses the first of these that is there, by its name.
fn refuse<const N: usize>(parts: [(bool, &str); N]) -> Result<(), SqlError> {
    match parts.into_iter().find(|(there, _)| *there) {
        Some((_, name)) => Err(SqlError::not_supported(name)),
        None => Ok(()),
    }
}

/// The constant value of a default or a setting.
fn constant(datum: &Datum) -> Expr {
    Expr::Constant(datum.clone(), twofold_expr::expression::datum_type(datum))
}

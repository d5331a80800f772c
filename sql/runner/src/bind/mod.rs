//! Syntax tree → statement: names are resolved against the catalog, expressions against columns, and what is not supported
//! is refused by name.

mod access;
mod commands;
pub(crate) mod definitions;
pub(crate) mod expressions;
mod extras;
mod lenient;
mod queries;
pub mod table;
#[cfg(test)]
pub(crate) mod tests;
pub mod tree;
pub(crate) mod writes;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::Arc,
};

use sqlparser::ast;
use twofold_expr::{
    error::{SqlError, codes},
    expression::{Level, tree::Expr},
    types::SqlType,
    value::Datum,
};
use twofold_proto::{collation::Collation, schema::Schema};

pub use self::commands::implicit_commit::ImplicitCommit;
pub(crate) use self::definitions::alter_method::keeps_meaning;
pub use self::definitions::{
    alter::TableAlteration, alter_method::AlterMethod, charset::settle_default, table_text::create_statement,
};
pub(crate) use self::definitions::{
    charset::inherit_collation,
    column_def::check_values,
    describe::{default_collation_name, described_columns, escaped_expression, search_kind, shown_comment},
};
pub use self::definitions::{constraint, index};
pub use self::definitions::{portable_partitions, table_text};
pub(crate) use self::expressions::local::{variable_column, variable_slot};
pub use self::extras::Extras;
pub(crate) use self::extras::purge_in_progress;
pub(crate) use self::queries::delivery::needs_statement;
pub use self::writes::{row_defaults::RowDefaults, writer_zones::WriterZones};
pub use self::{
    commands::{
        command::Transaction,
        program_call::{Programs, Receiver, Triggers},
    },
    definitions::{
        alter_constraints::ConstraintPlan,
        alteration::Alteration,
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
        from::{IndexHints, SetOperation},
        lock::TableLock,
        select::{GROUP_ANSWERS, Lock, ROLLUP_LEVEL, WINDOWS},
        view::{Views, error_in_view},
    },
    writes::write::value_count,
};
use super::{
    parse::{Parsed, Syntax, command::Command, syntax_error},
    privilege::Privilege,
    session::{OWN_DATABASE, Session},
    system::table::SystemTable,
};
pub use crate::{
    name::{NAME_MAX, TableName},
    parse::number::number,
};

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
    volatile_calls: Cell<usize>,
    /// The types of the values that `:=` assigns, by variable.
    variable_types: RefCell<BTreeMap<String, (SqlType, Collation)>>,
    variable_copies: expressions::variable_copies::Counter,
    expansion: queries::expansion::Expansion,
    views: Option<&'a Views<'a>>,
    programs: Option<&'a dyn Programs>,
    /// The variables of the stored program that the statement belongs to.
    locals: Option<&'a crate::program::Locals>,
    calls_functions: Cell<bool>,
    within: Option<&'a queries::view::Within<'a>>,
    written_view: RefCell<Option<writes::view_write::WrittenView>>,
    /// The values of the placeholders; empty while a statement is only prepared.
    values: &'a [Datum],
    placeholder_types: RefCell<PlaceholderTypes>,
    loader: RefCell<Option<Box<crate::loader::Loader>>>,
    extras: RefCell<Extras>,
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
            volatile_calls: Cell::new(0),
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
            loader: RefCell::default(),
            extras: RefCell::default(),
        }
    }

    /// Resolves it.
    ///
    /// # Errors
    /// What the statement does not have right, or 1235 for what is not supported.
    pub fn bind_statement(&self) -> Result<tree::Statement, SqlError> {
        if let Some((table, names)) = &self.parsed.mysql.maintained {
            self.check_maintained(table, names.as_deref())?;
        }
        match &self.parsed.statement {
            _ if let Some(command) = &self.parsed.command => self.bind_command(command),
            Syntax::Tree(statement) => {
                let mut bound = self.statement(statement)?;
                self.bind_computed(&mut bound)?;
                self.check_user_locks(&bound)?;
                Ok(bound)
            }
            Syntax::Do(values) => {
                let bound = self.settings_statement(|names| {
                    values.iter().map(|value| self.expr(value, names).map(tree::Setting::Discard)).collect()
                })?;
                self.check_user_locks(&bound).map(|()| bound)
            }
            Syntax::Program(syntax) => {
                let bound = self.program_statement(syntax)?;
                self.check_user_locks(&bound).map(|()| bound)
            }
            Syntax::Flush(flush) => self.flush(flush).map(tree::Statement::Transaction),
            Syntax::Analyze(names) => {
                let table = |name| {
                    let name = self.table_name(name)?;
                    self.require(Privilege::Select | Privilege::Insert, &name)?;
                    let schema = self.schema_of(&name);
                    Ok((name, schema))
                };
                names.iter().map(table).collect::<Result<_, _>>().map(tree::Statement::Analyze)
            }
            Syntax::Listing(listing) => {
                let bound = tree::Statement::Show(Box::new(self.listing(listing)?));
                self.check_user_locks(&bound).map(|()| bound)
            }
            Syntax::Load(load) => {
                let mut bound = self.load(load)?;
                self.bind_computed(&mut bound)?;
                self.check_user_locks(&bound).map(|()| bound)
            }
            Syntax::Alter(alter) => self.alter(alter).map(|define| tree::Statement::Define(Box::new(define))),
            Syntax::CreateAs(create) => {
                self.create_as(create).map(|define| tree::Statement::Define(Box::new(define)))
            }
            Syntax::View(definition) => self.define_view(definition),
            Syntax::Account(statement) => {
                // It has passwords, which are not to be kept with its text.
                self.volatile.set(true);
                self.extras.borrow_mut().account = Some(std::rc::Rc::new(self.parsed.mysql.account.clone()));
                Ok(tree::Statement::Account(Box::new(statement.clone())))
            }
        }
    }

    fn bind_command(&self, command: &Command) -> Result<tree::Statement, SqlError> {
        let show = |show| Ok(tree::Statement::Show(Box::new(show)));
        match command {
            Command::Checksum { tables, is_quick } => self.checksum(tables, !is_quick),
            Command::ShowLogStatus => show(tree::Show::LogStatus),
            Command::ShowLogFiles => show(tree::Show::LogFiles),
            Command::DefineEvent(definition) => self.define_event(definition),
            Command::DropEvent { name, if_exists } => self.drop_event(name, *if_exists),
            Command::ShowCreateEvent(name) => self.show_create_event(name),
        }
    }

    fn statement(&self, statement: &ast::Statement) -> Result<tree::Statement, SqlError> {
        use ast::Statement as Ast;
        if let Some(bound) = self.view_statement(statement)? {
            return Ok(bound);
        }
        match statement {
            Ast::Query(query) => match &*query.body {
                ast::SetExpr::Update(Ast::Update(update)) => {
                    self.with(query.with.as_ref(), None, |parent| self.update(update, parent))
                }
                ast::SetExpr::Delete(Ast::Delete(delete)) => {
                    self.with(query.with.as_ref(), None, |parent| self.delete(delete, parent))
                }
                ast::SetExpr::Insert(_) => Err(syntax_error("in an INSERT, WITH belongs before SELECT")),
                _ => self.select_statement(query),
            },
            Ast::Insert(insert) => Ok(self.with_stored_values(self.insert(insert)?)),
            Ast::Update(update) => self.update(update, None),
            Ast::Delete(delete) => self.delete(delete, None),
            Ast::Explain {
                statement,
                analyze,
                verbose: false,
                query_plan: false,
                estimate: false,
                format,
                options: None,
                ..
            } => self.explain(statement, *analyze, *format),
            other => match self.command(other)? {
                Some(command) => Ok(command),
                None => self.define(other).map(|define| tree::Statement::Define(Box::new(define))),
            },
        }
    }

    fn explain(
        &self,
        statement: &ast::Statement,
        analyze: bool,
        format: Option<ast::AnalyzeFormatKind>,
    ) -> Result<tree::Statement, SqlError> {
        use ast::{
            AnalyzeFormat::{JSON, TRADITIONAL, TREE},
            AnalyzeFormatKind::Assignment,
        };
        let statement = Box::new(self.statement(statement)?);
        if !matches!(
            *statement,
            tree::Statement::Select(_)
                | tree::Statement::Insert(_)
                | tree::Statement::Update(_)
                | tree::Statement::Delete(_)
                | tree::Statement::Modify(_)
        ) {
            return Err(SqlError::not_supported("EXPLAIN for this type of statement"));
        }
        match (format, analyze) {
            (None | Some(Assignment(TRADITIONAL)), false) => Ok(tree::Statement::Explain(statement)),
            (Some(Assignment(JSON)), false) => {
                self.extras.borrow_mut().explains_as_json = true;
                Ok(tree::Statement::Explain(statement))
            }
            (None | Some(Assignment(TREE)), _) => Ok(tree::Statement::ExplainTree { statement, analyze }),
            (Some(Assignment(format)), _) => {
                Err(SqlError::not_supported(format_args!("EXPLAIN ANALYZE FORMAT={format}")))
            }
            _ => Err(syntax_error("Expected: = after FORMAT")),
        }
    }

    /// The name of a table, with the database that is used where it has none.
    fn table_name(&self, name: &ast::ObjectName) -> Result<TableName, SqlError> {
        self.note_table_name(name);
        let (database, table) = match &identifiers(name)?[..] {
            [table] => (self.database()?, (*table).to_owned()),
            [database, table] => ((*database).to_owned(), (*table).to_owned()),
            _ => {
                return Err(SqlError::new(
                    codes::SYNTAX,
                    format!("You have an error in your SQL syntax: `{name}` is not a valid table name"),
                ));
            }
        };
        self.table_in(database, table)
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
        if name.database.eq_ignore_ascii_case(super::information::DATABASE) {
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

/// The parts of a name.
fn identifiers(name: &ast::ObjectName) -> Result<Vec<&str>, SqlError> {
    name.0
        .iter()
        .map(|part| match part {
            ast::ObjectNamePart::Identifier(ident) => Ok(ident.value.as_str()),
            ast::ObjectNamePart::Function(_) => Err(SqlError::not_supported("computed identifiers")),
        })
        .collect()
}

/// A name of one part.
fn identifier(name: &ast::ObjectName) -> Result<String, SqlError> {
    match &identifiers(name)?[..] {
        [name] => Ok((*name).to_owned()),
        _ => Err(SqlError::new(
            codes::SYNTAX,
            format!("You have an error in your SQL syntax: `{name}` has too many parts"),
        )),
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

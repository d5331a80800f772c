//! SHOW and DESCRIBE.

use std::ops::Range;

use twofold_expr::{error::SqlError, expression::tree::Expr, types::SqlType};
use twofold_proto::catalog::{Table, stored_program::ProgramKind};
use twofold_sql_accounts::{name::TableName, privilege::Privileges};
use twofold_sql_syntax::{
    ast,
    show::{Listing, Subject},
};
use twofold_sql_wire::result::ResultColumn;

use crate::{
    Binder,
    expressions::names::Names,
    information::{self, View},
    system::table::SystemTable,
    tree::{From, Made, Rows, Source, What},
};

const EVENT_COLUMNS: [&str; 7] = [
    "Event",
    "sql_mode",
    "time_zone",
    "Create Event",
    "character_set_client",
    "collation_connection",
    "Database Collation",
];

/// What SHOW and DESCRIBE tell.
#[derive(Clone, PartialEq, Debug)]
pub enum Show {
    /// The databases.
    Databases(Option<String>),
    /// The tables of a database, like a pattern; with their kind.
    Tables(String, Option<String>, bool),
    /// The columns of a table, like a pattern; with their collations and comments.
    Columns(TableName, Option<String>, bool),
    /// The same of one whose rows are made here: names and types.
    ViewColumns(Vec<(String, SqlType)>, Option<String>, bool),
    /// The same of a stored view, whose columns are given as those of a table without keys.
    DescribeView(Box<Table>, Option<String>, bool),
    /// SHOW CREATE VIEW.
    CreateView {
        /// The view's name.
        name: String,
        /// The statement that creates it.
        statement: String,
        /// The collation of its literals.
        collation: String,
    },
    /// How a table would be made.
    CreateTable(TableName),
    /// How a database would be made.
    CreateDatabase(String),
    /// The keys of a table.
    Index(TableName),
    /// The session's variables, like a pattern.
    Variables(Option<String>),
    /// Figures of the server and the connection, like a pattern, and whether it has GLOBAL.
    Status(Option<String>, bool),
    /// What the last statement has warned of.
    Warnings,
    /// The connections; with the whole text of their statements.
    Processes(bool),
    /// The global values of variables, like a pattern.
    GlobalVariables(Option<String>),
    /// SHOW CREATE DATABASE IF NOT EXISTS.
    CreateDatabaseIfMissing(String),
    /// A part of [`Show::Warnings`].
    Diagnostics {
        /// Whether to list only errors.
        errors_only: bool,
        /// The positions to list.
        range: Range<u64>,
    },
    /// The messages of CHECK TABLE or REPAIR TABLE: the operation, and each table with whether it exists.
    Maintenance(&'static str, Vec<(TableName, bool)>),
    /// The rows of another for which a condition holds.
    Where(Box<Show>, Expr),
    /// SHOW CREATE PROCEDURE, FUNCTION or TRIGGER, with its row.
    CreateProgram(ProgramKind, Vec<twofold_expr::value::Datum>),
    /// SHOW CREATE EVENT, with its row.
    CreateEvent(Vec<twofold_expr::value::Datum>),
    /// SHOW BINARY LOG STATUS.
    LogStatus,
    /// SHOW BINARY LOGS.
    LogFiles,
}

impl Show {
    /// Whether it lists the warnings of the previous statement, and therefore keeps them.
    pub(crate) fn is_diagnostic(&self) -> bool {
        matches!(self, Show::Warnings | Show::Diagnostics { .. })
    }

    /// The columns of its result.
    pub fn columns(&self) -> Vec<ResultColumn> {
        let with_pattern = |name: &str, like: &Option<String>| match like {
            Some(pattern) => format!("{name} ({pattern})"),
            None => name.to_owned(),
        };
        let first;
        let names: &[&str] = match self {
            Show::Where(show, _) => return show.columns(),
            Show::Databases(like) => {
                first = with_pattern("Database", like);
                &[&first]
            }
            Show::Tables(database, like, full) => {
                first = with_pattern(&format!("Tables_in_{database}"), like);
                &[&first, "Table_type"][..1 + usize::from(*full)]
            }
            Show::Columns(.., full) | Show::ViewColumns(.., full) | Show::DescribeView(.., full) => {
                match full {
                    false => &["Field", "Type", "Null", "Key", "Default", "Extra"],
                    true => &[
                        "Field",
                        "Type",
                        "Collation",
                        "Null",
                        "Key",
                        "Default",
                        "Extra",
                        "Privileges",
                        "Comment",
                    ],
                }
            }
            Show::CreateView { .. } => {
                &["View", "Create View", "character_set_client", "collation_connection"]
            }
            Show::CreateEvent(_) => {
                return EVENT_COLUMNS
                    .map(|name| ResultColumn::computed(name, SqlType::Varchar(1024)))
                    .to_vec();
            }
            Show::CreateProgram(kind, row) => {
                let (name, statement) = match kind {
                    ProgramKind::Procedure => ("Procedure", "Create Procedure"),
                    ProgramKind::Function => ("Function", "Create Function"),
                    ProgramKind::Trigger => ("Trigger", "SQL Original Statement"),
                    ProgramKind::Event => ("Event", "Create Event"),
                };
                let settings =
                    ["character_set_client", "collation_connection", "Database Collation", "Created"];
                let names = [name, "sql_mode", statement].into_iter().chain(settings).take(row.len());
                return names.map(|name| ResultColumn::computed(name, SqlType::Varchar(1024))).collect();
            }
            Show::CreateTable(_) => &["Table", "Create Table"],
            Show::CreateDatabase(_) | Show::CreateDatabaseIfMissing(_) => &["Database", "Create Database"],
            Show::Index(_) => &[
                "Table",
                "Non_unique",
                "Key_name",
                "Seq_in_index",
                "Column_name",
                "Collation",
                "Cardinality",
                "Sub_part",
                "Packed",
                "Null",
                "Index_type",
                "Comment",
                "Index_comment",
                "Visible",
                "Expression",
            ],
            Show::Variables(_) | Show::GlobalVariables(_) | Show::Status(..) => &["Variable_name", "Value"],
            Show::Warnings | Show::Diagnostics { .. } => &["Level", "Code", "Message"],
            Show::LogStatus => &["File", "Position", "Binlog_Do_DB", "Binlog_Ignore_DB", "Executed_Gtid_Set"],
            Show::LogFiles => &["Log_name", "File_size", "Encrypted"],
            Show::Maintenance(..) => &["Table", "Op", "Msg_type", "Msg_text"],
            Show::Processes(_) => &["Id", "User", "Host", "db", "Command", "Time", "State", "Info"],
        };
        let sql_type = |name: &str| match name {
            "Code" | "Id" | "Seq_in_index" | "Position" | "File_size" => SqlType::UNSIGNED,
            "Non_unique" | "Cardinality" | "Sub_part" | "Time" => SqlType::BIGINT,
            _ => SqlType::Varchar(256),
        };
        names.iter().map(|name| ResultColumn::computed(*name, sql_type(name))).collect()
    }
}

impl Binder<'_> {
    pub(crate) fn listing(&self, listing: &Listing) -> Result<Show, SqlError> {
        let like = listing.like.clone();
        let show = match &listing.subject {
            Subject::Databases => Show::Databases(like),
            Subject::Tables { database: Some(name), full } => {
                Show::Tables(self.permitted(name)?, like, *full)
            }
            Subject::Tables { database: None, full } => Show::Tables(self.database()?, like, *full),
            Subject::Columns { table, full } => self.show_columns(table, like, *full)?,
            Subject::Index(table) => Show::Index(self.shown_table(table)?),
            Subject::Variables { global: false } => Show::Variables(like),
            Subject::Variables { global: true } => Show::GlobalVariables(like),
            Subject::Status { global } => Show::Status(like, *global),
            Subject::Processes { full } => Show::Processes(*full),
            Subject::LogStatus => Show::LogStatus,
            Subject::LogFiles => Show::LogFiles,
            Subject::CreateTable(table) => {
                let name = self.shown_table(table)?;
                if self.stored_view(&name).is_some() {
                    self.shown_view(name)?
                } else {
                    Show::CreateTable(name)
                }
            }
            Subject::CreateView(view) => self.shown_view(self.table_name(view)?)?,
            Subject::Maintenance { operation, tables } => {
                self.volatile.set(true);
                let table = |name: &ast::Name| {
                    let name = self.shown_table(name)?;
                    let exists = self.has_temporary(&name) || self.is_taken(&name);
                    Ok((name, exists))
                };
                Show::Maintenance(operation, tables.iter().map(table).collect::<Result<_, SqlError>>()?)
            }
            Subject::Diagnostics { errors_only: false, range: Range { start: 0, end: u64::MAX } } => {
                Show::Warnings
            }
            Subject::Diagnostics { errors_only, range } => {
                Show::Diagnostics { errors_only: *errors_only, range: range.clone() }
            }
            Subject::CreateDatabase { name, if_not_exists: false } => {
                Show::CreateDatabase(self.permitted(name)?)
            }
            Subject::CreateDatabase { name, if_not_exists: true } => {
                Show::CreateDatabaseIfMissing(self.permitted(name)?)
            }
        };
        let Some(condition) = &listing.condition else { return Ok(show) };
        let columns = show.columns().into_iter().map(|column| (column.name, column.sql_type)).collect();
        // Only the columns matter: the condition is evaluated on the listed rows.
        let made = Made { columns, what: What::System(SystemTable::Information(View::Tables)) };
        let from =
            From::of_source(self.with_system_collation(Source::new(String::new(), 0, Rows::Made(made))));
        Ok(Show::Where(Box::new(show), self.condition(condition, &Names::of(&from, "where clause"))?))
    }

    fn show_columns(&self, name: &ast::Name, like: Option<String>, full: bool) -> Result<Show, SqlError> {
        let name = self.table_name(name)?;
        if self.held_on_columns(&name).is_empty() {
            self.require_any(Privileges::COLUMN, "SELECT", &name)?;
        }
        Ok(match self.trusting_definers(|| self.view(&name))? {
            Some(view) if self.stored_view(&name).is_some() => {
                let columns = Table::new(name.catalog(), self.view_columns(&view), Vec::new());
                Show::DescribeView(Box::new(columns), like, full)
            }
            Some(view) => Show::ViewColumns(view.columns, like, full),
            None => Show::Columns(name, like, full),
        })
    }

    fn permitted(&self, database: &str) -> Result<String, SqlError> {
        self.session.permit(database)?;
        let is_information = database.eq_ignore_ascii_case(information::DATABASE);
        Ok(if is_information { information::DATABASE } else { database }.to_owned())
    }
}

//! The bound statement: the binder's result and the planner's input. Each part is defined beside the code that binds it.

use std::sync::Arc;

use twofold_proto::catalog::schema::Schema;
use twofold_sql_accounts::{account::AccountStatement, name::TableName};

pub use super::queries::evaluation::{
    Frequency, References, assigns_variables, follows_input, values_follow_input,
};
use super::{Define, Transaction};
pub use super::{
    commands::{
        command::Setting,
        program_call::{Call, Diagnostics, Signal},
        show::Show,
    },
    definitions::conversion::{ColumnSource, Conversion},
    expressions::{
        subquery::{Apply, Given, Subquery},
        window::{Window, WindowFunction},
        window_frame::{FrameBound, WindowFrame},
    },
    queries::{
        delivery::Delivery,
        evaluation::Evaluation,
        from::{From, Item, Made, Part, Recursive, Rows, Source, What},
        select::{Group, Order, Output, Select},
    },
    table::BoundTable,
    writes::{
        load::Load,
        write::{Conflict, Delete, Insert, Modify, NewRows, Target, Update},
    },
};

/// A statement, its names resolved.
#[derive(Clone, PartialEq, Debug)]
pub enum Statement {
    /// Gives rows.
    Select(Box<Select>),
    /// Adds rows.
    Insert(Box<Insert>),
    /// Changes rows.
    Update(Box<Update>),
    /// Removes rows.
    Delete(Box<Delete>),
    /// Changes the catalog.
    Define(Box<Define>),
    /// Begins or ends a transaction, or a part of it.
    Transaction(Transaction),
    /// Sets variables.
    Set(Vec<Setting>),
    /// Uses this database from now on.
    Use(String),
    /// Tells about the server.
    Show(Box<Show>),
    /// Tells how the statement would be carried out.
    Explain(Box<Statement>, Explanation),
    /// Is about users.
    Account(Box<twofold_sql_accounts::account::AccountCommand>),
    /// Ends a connection, or its statement alone.
    Kill {
        /// Its number.
        connection: u64,
        /// The connection goes on.
        statement_alone: bool,
    },
    /// Changes or removes rows of joined tables.
    Modify(Box<Modify>),
    /// ANALYZE TABLE. A table that does not exist has no schema.
    Analyze(Vec<(TableName, Option<Arc<Schema>>)>),
    /// Adds the rows of a client's file.
    Load(Box<Load>),
    /// Runs a stored procedure.
    Call(Box<Call>),
    /// Raises a condition.
    Signal(Box<Signal>),
    /// Reads the diagnostics area into variables.
    Diagnostics(Box<Diagnostics>),
}

/// The output of EXPLAIN.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Explanation {
    /// A row for each table.
    Table,
    /// FORMAT=JSON.
    Json,
    /// FORMAT=TREE.
    Tree,
    /// The tree with measurements, for which the statement is executed.
    Analyzed,
}

impl Statement {
    /// Whether it is a query that only evaluates expressions; see [`Delivery::Assign`].
    pub fn is_evaluation(&self) -> bool {
        matches!(self, Statement::Select(select) if matches!(select.delivery, Delivery::Assign { is_evaluation: true, .. }))
    }

    /// Its assignments, if it is SET or SELECT … INTO.
    pub fn settings(&self) -> &[Setting] {
        match self {
            Statement::Set(settings) => settings,
            Statement::Select(select) if let Delivery::Assign { settings, .. } = &select.delivery => settings,
            _ => &[],
        }
    }

    /// Whether it reads the diagnostics of the previous statement, and therefore keeps them.
    pub fn is_diagnostic(&self) -> bool {
        matches!(self, Statement::Diagnostics(_))
            || matches!(self, Statement::Show(show) if show.is_diagnostic())
    }

    /// Whether it returns a result set. A CALL only passes on those of its statements.
    pub fn returns_rows(&self) -> bool {
        match self {
            Statement::Select(select) => !matches!(select.delivery, Delivery::Assign { .. }),
            Statement::Define(define) => matches!(**define, Define::Optimize(_)),
            Statement::Account(account) => {
                matches!(account.statement, AccountStatement::Show(_) | AccountStatement::ShowCreate(_))
            }
            Statement::Show(_) | Statement::Explain(..) | Statement::Analyze(_) => true,
            _ => false,
        }
    }

    /// Whether it is a write with IGNORE.
    pub fn has_ignore(&self) -> bool {
        match self {
            Statement::Insert(insert) => insert.conflict == Conflict::Ignore || insert.ignores_updates,
            Statement::Update(update) => update.ignore,
            Statement::Delete(delete) => delete.ignore,
            Statement::Modify(modify) => modify.ignore,
            _ => false,
        }
    }
}

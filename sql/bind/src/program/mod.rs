//! Stored procedures, functions and triggers. See `docs/reference/sql-programs.md`.
//!
//! [`Program::compile`] turns the catalog's text into a list of instructions, and a `Machine` steps through it. Neither runs
//! SQL: the machine hands out the program's statements and expressions as tasks. They are parsed once and bound when they first
//! run, with the program's variables as their parameters.

mod compile;
pub mod machine;
mod statements;

use std::{ops::Range, sync::Arc};

use twofold_expr::{charset::Encoding, error::SqlError, sql_mode::SqlMode};
use twofold_proto::{
    catalog::{
        schema::Schema,
        stored_program::{ProgramKind, StoredProgram},
    },
    row::collation::Collation,
};
use twofold_sql_syntax::{
    Parsed,
    program::{Mode, codes, condition::Matches, variable::Variable},
};

/// A compiled program.
#[derive(Debug)]
pub struct Program {
    /// Its definition.
    pub stored: Arc<StoredProgram>,
    /// The table of a trigger.
    pub table: Option<Arc<Schema>>,
    /// The settings under which it runs.
    pub environment: Environment,
    /// The parameters of a routine.
    pub parameters: Vec<(Mode, Arc<Variable>)>,
    /// The variable that receives a function's result.
    pub result: Option<Arc<Variable>>,
    /// Its statements and expressions, as `Task` numbers them.
    pub statements: Vec<Parsed>,
    /// The number of its cursors.
    pub cursors: usize,
    /// Whether a trigger reads OLD or NEW.
    pub reads_rows: bool,
    /// Whether a trigger can assign to NEW.
    pub writes_row: bool,
    /// The statements that the audit log records, by number.
    pub audited: std::collections::BTreeMap<usize, twofold_sql_syntax::audit::Audited>,
    /// By slot.
    pub variables: Vec<Arc<Variable>>,
    /// Its compiled body.
    pub instructions: Vec<Instruction>,
    scopes: Vec<HandlerScope>,
}

/// The session settings that a program keeps from its creation.
#[derive(Clone, Copy, Debug)]
pub struct Environment {
    /// `sql_mode`.
    pub sql_mode: SqlMode,
    /// `collation_connection`.
    pub literals: Encoding,
    /// `collation_database`.
    pub database_collation: Collation,
}

/// One step of a program.
#[derive(Debug)]
pub struct Instruction {
    /// What it does.
    pub action: Action,
    /// The innermost handlers that apply to it.
    scope: Option<usize>,
    /// Where a CONTINUE handler resumes, if that is not the next instruction: after the compound statement whose condition it tests.
    resume: Option<usize>,
}

/// Statements are positions in [`Program::statements`], and targets positions in [`Program::instructions`].
#[derive(Debug)]
pub enum Action {
    /// Runs a statement, which may assign to variables.
    Run(usize),
    /// Runs PREPARE, EXECUTE or DEALLOCATE PREPARE.
    RunNamed(String),
    /// Gives these slots the value of an expression.
    Assign(usize, Range<usize>),
    /// Makes these slots NULL.
    Reset(Range<usize>),
    /// Jumps unless a condition holds.
    Unless(usize, usize),
    /// Jumps to the target whose position an expression gives.
    Switch(usize, Vec<usize>),
    /// Continues at this instruction.
    Jump(usize),
    /// Ends a function with the value of this statement.
    Return(usize),
    /// Opens a cursor with a query.
    Open(usize, usize),
    /// Reads a cursor's next row into these slots.
    Fetch(usize, Vec<usize>),
    /// Closes this cursor.
    Close(usize),
    /// Closes those of a block's cursors that are open.
    Release(Range<usize>),
    /// Raises an error.
    Fail(SqlError),
    /// Ends a handler's body.
    EndHandler,
}

/// The handlers of one block.
#[derive(Debug)]
struct HandlerScope {
    outer: Option<usize>,
    /// The block's instructions. An EXIT handler continues at the end.
    block: Range<usize>,
    handlers: Vec<Handler>,
}

#[derive(Debug)]
struct Handler {
    conditions: Vec<Matches>,
    exits: bool,
    entry: usize,
}

impl Program {
    /// The number of the statement that the instruction at this position runs, if it runs one.
    pub fn statement_at(&self, position: usize) -> Option<usize> {
        match self.instructions.get(position)?.action {
            Action::Run(statement) => Some(statement),
            _ => None,
        }
    }

    /// The refusals that its unsupported statements will raise when they run.
    pub fn refusals(&self) -> impl Iterator<Item = &SqlError> {
        self.instructions.iter().filter_map(|instruction| match &instruction.action {
            Action::Fail(error) if error.code == twofold_expr::error::codes::NOT_SUPPORTED => Some(error),
            _ => None,
        })
    }
}

/// Error 1305 for a routine, or 1360 for a trigger.
pub fn missing(kind: ProgramKind, name: impl std::fmt::Display) -> SqlError {
    match kind {
        ProgramKind::Trigger => SqlError::new(codes::NO_SUCH_TRIGGER, "Trigger does not exist"),
        _ => SqlError::new(codes::NO_SUCH_ROUTINE, format!("{} {name} does not exist", kind.keyword())),
    }
}

/// Error 1415, for a function or a trigger.
pub fn result_forbidden(kind: ProgramKind) -> SqlError {
    let text = format!("Not allowed to return a result set from a {}", kind.keyword().to_lowercase());
    SqlError::new(codes::RESULT_FORBIDDEN, text)
}

/// Error 1422.
pub fn commit_forbidden() -> SqlError {
    SqlError::new(
        codes::COMMIT_FORBIDDEN,
        "Explicit or implicit commit is not allowed in stored function or trigger.",
    )
}

/// Error 1445.
pub fn autocommit_forbidden() -> SqlError {
    SqlError::new(
        codes::AUTOCOMMIT_FORBIDDEN,
        "Not allowed to set autocommit from a stored function or trigger",
    )
}

/// Error 1336.
pub fn dynamic_sql_forbidden() -> SqlError {
    SqlError::new(codes::DYNAMIC_SQL, "Dynamic SQL is not allowed in stored function or trigger")
}

pub(crate) fn no_such_condition(name: &str) -> SqlError {
    SqlError::new(codes::NO_SUCH_CONDITION, format!("Undefined CONDITION: {name}"))
}

//! Routines: the parts of stored procedures that a transaction coordinator runs. See `docs/internals/routines.md`.
//!
//! A routine keeps the positions of its procedures' instructions. Whatever it cannot do without a warning or an error ends the
//! [`Run`] before that instruction, and the API node's interpreter continues there. Routines come from clients, so decoding and
//! running bound their size and cost.

mod encoding;
mod prepared;
mod run;
#[cfg(test)]
mod tests;

use twofold_proto::{
    ids::TableId,
    message::Optimistic,
    operation::{LockMode, OperationKind},
    row::collation::Collation,
};

pub use self::{
    prepared::{PreparedRoutine, RoutineCache, is_variable_type},
    run::{Run, Step},
};
use crate::{expression::tree::Expr, types::SqlType, value::Datum};

/// The length of an encoded routine.
pub(crate) const ROUTINE_BYTES_MAX: usize = 128 << 10;
/// The length of all strings in the variables of a [`Call`].
pub const VALUE_BYTES_MAX: usize = 64 << 10;

/// The SHA-256 hash of an encoded routine.
pub type Digest = [u8; 32];

/// A procedure and those that it calls.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Routine {
    /// A run starts in the first.
    pub procedures: Vec<Procedure>,
}

/// One procedure of a [`Routine`]. Its expressions read the variables as columns.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Procedure {
    /// The first holds the local time, in whole seconds.
    pub variables: Vec<(SqlType, Collation)>,
    /// The procedure returns after the last.
    pub instructions: Vec<Instruction>,
}

/// Values, each with the position of the variable or column that takes it.
pub type Assignments = Vec<(usize, Expr)>;

/// A step of a [`Procedure`].
#[derive(Clone, PartialEq, Debug)]
pub enum Instruction {
    /// Only the API node can run it.
    Exit,
    /// Continues at a position.
    Jump(usize),
    /// Jumps unless a condition is 1.
    Unless(Expr, usize),
    /// Jumps to the target whose number an expression gives.
    Switch(Expr, Vec<usize>),
    /// Evaluates all values, and then assigns them.
    Assign(Assignments),
    /// Runs another procedure.
    Call {
        /// Its position in the routine.
        procedure: usize,
        /// The values of its variables.
        arguments: Assignments,
        /// The caller's variables that take values when it returns. These expressions read the variables of the callee.
        outputs: Assignments,
    },
    /// Reads or writes one row.
    Row(Box<RowStatement>),
}

/// A SELECT … INTO, INSERT, UPDATE or DELETE of one row.
#[derive(Clone, PartialEq, Debug)]
pub struct RowStatement {
    /// `Read`, `Insert`, `Update` or `Delete`.
    pub kind: OperationKind,
    /// The lock of a read.
    pub lock: LockMode,
    /// The table.
    pub table: TableId,
    /// The version of its schema.
    pub schema_version: u32,
    /// The values of the primary key; empty for an insert.
    pub key: Vec<Expr>,
    /// The stored columns that `filter` and `assignments` read. They follow the variables.
    pub columns: Vec<u16>,
    /// Further conditions on the row.
    pub filter: Vec<Expr>,
    /// A read assigns to variables, and a write to columns. Each assignment of an update sees the earlier ones.
    pub assignments: Assignments,
}

/// The state of one invocation of a procedure.
#[derive(Clone, PartialEq, Debug)]
pub struct Frame {
    /// The procedure's position in the routine.
    pub procedure: usize,
    /// Its next instruction, or the call that is running.
    pub position: usize,
    /// Its variables.
    pub values: Vec<Datum>,
}

/// The state of a session that a run depends on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Settings {
    /// The time at the start, in microseconds since 1970.
    pub now: i64,
    /// The microseconds by which the local time is ahead of that.
    pub zone_offset: i64,
    /// Whether the time stands still, as after `SET timestamp`.
    pub is_time_fixed: bool,
    /// Whether an UPDATE reports the rows that it found instead of those that it changed.
    pub counts_found_rows: bool,
    /// Whether reads without a lock must use the transaction's snapshot.
    pub reads_snapshot: bool,
    /// That snapshot. Unless it is open, such a read ends the run.
    pub snapshot: Option<Optimistic>,
}

/// A request to run a routine.
#[derive(Clone, PartialEq, Debug)]
pub struct Call {
    /// Identifies the routine.
    pub digest: Digest,
    /// The encoded routine; empty if the TC is expected to know it.
    pub routine: Vec<u8>,
    /// Where the run starts.
    pub frame: Frame,
    /// The state of the session.
    pub settings: Settings,
    /// The tables that the transaction holds against schema changes.
    pub held: Vec<TableId>,
}

/// What the API node must do about the instruction at which a run has ended.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Ending {
    /// Run it. It has had no effect, except for locks that it would take again.
    #[default]
    Exit,
    /// Complete it: the SELECT has found no row.
    NoRow,
    /// Fail it, with the text of this error.
    LockTimeout(String),
    /// Repeat the call with the routine, which the TC does not have.
    UnknownRoutine,
}

/// The statements that a run has completed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Tally {
    /// SELECT statements.
    pub selects: u32,
    /// INSERT statements.
    pub inserts: u32,
    /// UPDATE statements.
    pub updates: u32,
    /// DELETE statements.
    pub deletes: u32,
    /// CALL statements.
    pub calls: u32,
    /// The rows that updates have changed.
    pub rows_updated: u32,
    /// The rows that were deleted.
    pub rows_deleted: u32,
    /// The encoded size of the writes.
    pub bytes_written: u32,
}

impl Tally {
    /// The number of [row statements](RowStatement). Each takes one statement number of the transaction.
    pub fn row_statements(&self) -> u32 {
        [self.selects, self.inserts, self.updates, self.deletes].into_iter().fold(0, u32::saturating_add)
    }
}

/// The answer to a [`Call`].
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Outcome {
    /// Why the run has ended.
    pub ending: Ending,
    /// The running invocations, outermost first. Empty if the run has not begun.
    pub frames: Vec<Frame>,
    /// See [`Call::held`].
    pub held: Vec<TableId>,
    /// What it has done.
    pub tally: Tally,
    /// The value of `ROW_COUNT()`, if a statement has set it.
    pub row_count: Option<bool>,
}

//! Runs stored procedures, functions, triggers and events. See `docs/reference/sql-programs.md`.

mod cache;
mod call;
mod copy;
mod cursor;
mod diagnostics;
mod drive;
mod frame;
mod remote;
mod routine;
mod translation;

use std::{
    collections::BTreeMap,
    ops::{Deref, DerefMut},
    rc::Rc,
    sync::Arc,
};

use twofold_expr::{budget::Kept, value::Datum};
use twofold_sql_accounts::account::{Account, Grants, Identity};
use twofold_sql_bind::program::machine::Values;
use twofold_sql_syntax::program::condition::Caught;
use twofold_sql_wire::result::ResultColumn;

pub(crate) use self::{
    cache::{Lookup, ProgramCache},
    frame::{no_such_definer, stack_position},
};
use self::{frame::Frame, remote::Resumed};
use crate::Runner;

/// The state of a session's running programs.
#[derive(Default)]
pub(crate) struct Invocations {
    /// The programs that are running, outermost first.
    frames: Vec<Frame>,
    /// The user's own identity, while the session has that of a definer.
    pub user: Option<Identity>,
    /// If the innermost running statement can run functions or triggers: the catalog names of the tables that it uses.
    pub tables: Option<Rc<[String]>>,
    /// Counts changes of user variables and user locks, which a rollback does not undo.
    pub side_effects: u64,
    /// The values that the last statement has assigned to variables of its program.
    pub assigned: Values,
    /// The parameters that those values come from, if the statement was a CALL.
    pub sources: Vec<std::sync::Arc<twofold_sql_syntax::program::variable::Variable>>,
    /// The row that the last statement has selected INTO variables of its program.
    pub selected: Option<Vec<twofold_expr::value::Datum>>,
    /// The values that the last CALL has left for its placeholders, each with the placeholder's position.
    pub outputs: Vec<(usize, ResultColumn, Datum)>,
    /// The condition of the handler that the running statement belongs to.
    caught: Option<Rc<Caught>>,
    /// The state in which the procedure that is being called continues, after the TC has run its first part.
    resumed: Option<Box<Resumed>>,
    /// The privileges of the definers that the client's statement has needed so far.
    definers: BTreeMap<Account, Arc<Grants>>,
    /// The budget that the variables and cursors of all running programs share.
    memory: Option<Kept>,
    /// The time of `NOW()`, which stands still while a function or trigger runs.
    pub frozen_now: Option<i64>,
    /// When the innermost statement that can run functions or triggers began.
    began: i64,
    /// Whether that statement has a transaction, without which its programs must not go on.
    needs_transaction: bool,
    /// Whether the statement that has invoked the outermost function or trigger reads its sources without locks.
    is_caller_unlocked: bool,
}

impl Invocations {
    /// Discards what was kept for the client's previous statement.
    pub fn forget_statement(&mut self) {
        if !self.definers.is_empty() || !self.outputs.is_empty() {
            (self.definers, self.outputs) = Default::default();
        }
    }

    /// How many programs are running.
    pub fn depth(&self) -> usize {
        self.frames.len()
    }
}

/// Runs programs. It needs the runner for their statements.
pub(crate) struct Interpreter<'r> {
    runner: &'r mut Runner,
}

impl<'r> Interpreter<'r> {
    pub fn new(runner: &'r mut Runner) -> Interpreter<'r> {
        Interpreter { runner }
    }
}

impl Deref for Interpreter<'_> {
    type Target = Runner;

    fn deref(&self) -> &Runner {
        self.runner
    }
}

impl DerefMut for Interpreter<'_> {
    fn deref_mut(&mut self) -> &mut Runner {
        self.runner
    }
}

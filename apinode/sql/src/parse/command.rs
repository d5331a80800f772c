//! The statements that [`Syntax`], a released type, has no variant for.

use sqlparser::ast::ObjectName;

use super::{Parser, Syntax, event::EventDefinition, program::ProgramName};

/// See [`Parsed::command`](super::Parsed::command).
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Command {
    /// CHECKSUM TABLE.
    Checksum {
        tables: Vec<ObjectName>,
        is_quick: bool,
    },
    /// SHOW BINARY LOG STATUS.
    ShowLogStatus,
    /// SHOW BINARY LOGS.
    ShowLogFiles,
    /// CREATE EVENT or ALTER EVENT.
    DefineEvent(Box<EventDefinition>),
    DropEvent {
        name: ProgramName,
        if_exists: bool,
    },
    ShowCreateEvent(ProgramName),
}

impl Command {
    pub fn is_schema_change(&self) -> bool {
        matches!(self, Command::DefineEvent(_) | Command::DropEvent { .. })
    }
}

impl Parser<'_> {
    /// Records the statement, and returns the view of it that released programs see.
    pub(super) fn command(&mut self, command: Command) -> Syntax {
        Syntax::from(&*self.parsed.command.insert(command))
    }
}

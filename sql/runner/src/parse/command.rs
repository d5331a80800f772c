//! The statements that [`Syntax`], a released type, has no variant for.

use sqlparser::ast::ObjectName;
use twofold_proto::stored_program::ProgramKind;

use super::{
    Parser, Syntax,
    event::EventDefinition,
    program::{Characteristics, Definition, ProgramName, ProgramSyntax},
    show::{Listing, Subject},
};
use crate::event::legacy::procedure_name;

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
    pub(crate) fn is_schema_change(&self) -> bool {
        matches!(self, Command::DefineEvent(_) | Command::DropEvent { .. })
    }
}

impl Parser<'_> {
    /// Records the statement, and returns the nearest [`Syntax`].
    pub(super) fn command(&mut self, command: Command) -> Syntax {
        Syntax::from(&*self.parsed.command.insert(command))
    }
}

impl From<&Command> for Syntax {
    fn from(command: &Command) -> Syntax {
        let maintenance = |operation, tables| {
            let subject = Subject::Maintenance { operation, tables };
            Syntax::Listing(Box::new(Listing { subject, like: None, condition: None }))
        };
        let program = |syntax| Syntax::Program(Box::new(syntax));
        let procedure =
            |event: &ProgramName| ProgramName { name: procedure_name(&event.name), ..event.clone() };
        let kind = ProgramKind::Procedure;
        match command {
            Command::Checksum { tables, is_quick } => {
                maintenance(if *is_quick { "quick checksum" } else { "checksum" }, tables.clone())
            }
            Command::ShowLogStatus => maintenance("binary log status", Vec::new()),
            Command::ShowLogFiles => maintenance("binary logs", Vec::new()),
            Command::DefineEvent(event) => program(ProgramSyntax::Create(Box::new(Definition {
                kind,
                definer: event.definer.clone(),
                if_not_exists: event.if_not_exists,
                name: event.name.clone(),
                parameters: event.clauses_text.clone(),
                returns: if event.is_alter { "ALTER EVENT" } else { "CREATE EVENT" }.to_owned(),
                characteristics: Characteristics::default(),
                trigger: None,
                body: event.body.clone().unwrap_or_default(),
            }))),
            Command::DropEvent { name, if_exists } => {
                program(ProgramSyntax::Drop(kind, procedure(name), *if_exists))
            }
            Command::ShowCreateEvent(name) => program(ProgramSyntax::ShowCreate(kind, procedure(name))),
        }
    }
}

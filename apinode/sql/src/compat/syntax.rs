//! The form in which [`Parsed::statement`](crate::parse::Parsed::statement) shows a [`Command`].

use twofold_proto::stored_program::ProgramKind;

use crate::{
    event::legacy::procedure_name,
    parse::{
        Syntax,
        command::Command,
        program::{Characteristics, Definition, ProgramName, ProgramSyntax},
        show::{Listing, Subject},
    },
};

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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::parse;

    #[test]
    fn commands_keep_their_released_forms() {
        let Syntax::Listing(listing) = parse("CHECKSUM TABLE t QUICK").unwrap().statement else { panic!() };
        assert!(
            matches!(listing.subject, Subject::Maintenance { operation: "quick checksum", tables } if tables.len() == 1)
        );
        let Syntax::Program(program) = parse("ALTER EVENT e ENABLE").unwrap().statement else { panic!() };
        let ProgramSyntax::Create(event) = *program else { panic!() };
        assert_eq!((&*event.parameters, &*event.returns), ("ENABLE", "ALTER EVENT"));
    }
}

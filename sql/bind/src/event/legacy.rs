//! The stored form of an event.
//!
//! The catalog has an event as a procedure without parameters, so that it is compiled, backed up and replicated like one. A space
//! ends its name, which no routine's can, and its schedule takes the place of the routine's data access.

use twofold_proto::catalog::stored_program::{ProgramKind, StoredProgram};

use super::{Event, Period, Schedule};

/// The name of an event's procedure.
pub(crate) fn procedure_name(event: &str) -> String {
    format!("{event} ")
}

impl<'p> Event<'p> {
    /// Decodes a program; `None` if it is a routine or a trigger.
    pub fn from_stored(program: &'p StoredProgram) -> Option<Event<'p>> {
        let name = program.name.strip_suffix(' ').filter(|_| program.kind == ProgramKind::Procedure)?;
        Some(Event { name, schedule: Schedule::from_stored(&program.data_access)?, program })
    }
}

impl Schedule {
    fn from_stored(text: &str) -> Option<Schedule> {
        let fields: Vec<&str> = text.split('\t').collect();
        let ([time_zone, enabled, preserved, starts, ends], rest) = fields.split_first_chunk()?;
        let period = match rest {
            [value, declared, count, unit] => {
                let declared = ((*value).to_owned(), (*declared).to_owned());
                Some(Period {
                    declared,
                    count: count.parse().ok().filter(|count| *count > 0)?,
                    unit: (*unit).to_owned(),
                })
            }
            _ => None,
        };
        Some(Schedule {
            time_zone: (*time_zone).to_owned(),
            is_enabled: enabled.parse().ok()?,
            is_preserved: preserved.parse().ok()?,
            starts: starts.parse().ok()?,
            ends: ends.parse().ok(),
            period,
        })
    }

    /// Makes it the schedule of an event's procedure.
    pub fn store_in(&self, program: &mut StoredProgram) {
        let Schedule { time_zone, is_enabled, is_preserved, starts, ends, period } = self;
        let ends = ends.map(|ends| ends.to_string()).unwrap_or_default();
        let period = period
            .iter()
            .map(|it| format!("\t{}\t{}\t{}\t{}", it.declared.0, it.declared.1, it.count, it.unit));
        program.data_access = format!(
            "{time_zone}\t{is_enabled}\t{is_preserved}\t{starts}\t{ends}{}",
            period.collect::<String>()
        );
    }
}

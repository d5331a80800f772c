//! An event, which is stored as a procedure. A space ends its name, which no routine's can, and its schedule takes the place of the
//! data access.

use crate::{
    catalog::stored_program::{Period, ProgramKey, ProgramKind, Schedule, StoredProgram},
    format::definition::Definition,
};

fn event_name(kind: ProgramKind, name: &str) -> Option<String> {
    name.strip_suffix(' ').filter(|_| kind == ProgramKind::Procedure).map(str::to_owned)
}

impl Definition for StoredProgram {
    type Old = StoredProgram;

    fn from_old(old: StoredProgram) -> StoredProgram {
        let Some(name) = event_name(old.kind, &old.name) else { return old };
        let Some(schedule) = decode_schedule(&old.data_access) else { return old };
        StoredProgram {
            kind: ProgramKind::Event,
            name,
            schedule: Some(schedule),
            data_access: String::new(),
            ..old
        }
    }

    fn to_old(&self) -> StoredProgram {
        let mut old = self.clone();
        if let Some(schedule) = old.schedule.take() {
            (old.kind, old.data_access) = (ProgramKind::Procedure, encode_schedule(&schedule));
            old.name.push(' ');
        }
        old
    }
}

impl Definition for ProgramKey {
    type Old = ProgramKey;

    fn from_old(old: ProgramKey) -> ProgramKey {
        let Some(name) = event_name(old.kind, &old.name) else { return old };
        ProgramKey { kind: ProgramKind::Event, name, ..old }
    }

    fn to_old(&self) -> ProgramKey {
        match self.kind {
            ProgramKind::Event => {
                ProgramKey::new(ProgramKind::Procedure, &self.database, &format!("{} ", self.name))
            }
            _ => self.clone(),
        }
    }
}

fn decode_schedule(text: &str) -> Option<Schedule> {
    let fields: Vec<&str> = text.split('\t').collect();
    let ([time_zone, enabled, preserved, starts, ends], rest) = fields.split_first_chunk()?;
    let period = match rest {
        [value, declared, count, unit] => Some(Period {
            declared: ((*value).to_owned(), (*declared).to_owned()),
            count: count.parse().ok()?,
            unit: (*unit).to_owned(),
        }),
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

fn encode_schedule(
    Schedule { time_zone, is_enabled, is_preserved, starts, ends, period }: &Schedule,
) -> String {
    let ends = ends.map(|ends| ends.to_string()).unwrap_or_default();
    let period = period
        .as_ref()
        .map(|it| format!("\t{}\t{}\t{}\t{}", it.declared.0, it.declared.1, it.count, it.unit));
    format!("{time_zone}\t{is_enabled}\t{is_preserved}\t{starts}\t{ends}{}", period.unwrap_or_default())
}

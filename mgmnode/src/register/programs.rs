//! Creating, altering and dropping stored programs, and keeping triggers with their tables.

use std::sync::Arc;

use twofold_proto::{
    catalog::stored_program::{PROGRAM_BYTES_MAX, PROGRAMS_MAX, ProgramChange, ProgramKey, StoredProgram},
    error::{Error, ErrorCode},
    ids::TableId,
};

use super::Register;

fn described(key: &ProgramKey) -> String {
    format!("{} `{}.{}`", key.kind.keyword().to_lowercase(), key.database, key.name)
}

fn check_bytes(program: &StoredProgram) -> Result<(), Error> {
    let bytes = program.bytes();
    if bytes > PROGRAM_BYTES_MAX {
        let text =
            format!("{} is {bytes} bytes; the limit is {PROGRAM_BYTES_MAX}", described(&program.key()));
        return Err(Error::new(ErrorCode::BadTable, text));
    }
    Ok(())
}

impl Register {
    pub(super) fn change_program(&mut self, change: ProgramChange) -> Result<u64, Error> {
        match change {
            ProgramChange::Create { program, precedes } => self.create_program(program, precedes)?,
            ProgramChange::Replace { old, new } => {
                check_bytes(&new)?;
                let key = if !self.replays_before(23) { old.key() } else { new.key() };
                let what = described(&key);
                if key != new.key() && self.program_place(&new.key()).is_some() {
                    return Err(Error::new(
                        ErrorCode::TableExists,
                        format!("{} already exists", described(&new.key())),
                    ));
                }
                let place = self.program_place(&key).filter(|place| *self.catalog.programs()[*place] == *old);
                let changed =
                    || Error::new(ErrorCode::TableChanged, format!("{what} was changed concurrently"));
                let place = place.ok_or_else(changed)?;
                self.catalog.edit_programs(|programs| programs[place] = new.into());
                self.check_size(&what)?;
            }
            ProgramChange::Drop(key) => {
                let missing =
                    || Error::new(ErrorCode::NoSuchTable, format!("there is no {}", described(&key)));
                let place = self.program_place(&key).ok_or_else(missing)?;
                self.catalog.edit_programs(|programs| drop(programs.remove(place)));
            }
            ProgramChange::DropAll(database) => {
                self.catalog
                    .edit_programs(|programs| programs.retain(|program| program.database != database));
            }
        }
        Ok(self.changed())
    }

    fn program_place(&self, key: &ProgramKey) -> Option<usize> {
        self.catalog.programs().iter().position(|program| program.has_key(key))
    }

    fn create_program(&mut self, program: StoredProgram, precedes: Option<String>) -> Result<(), Error> {
        check_bytes(&program)?;
        let (key, count) = (program.key(), self.catalog.programs().len());
        if self.program_place(&key).is_some() {
            return Err(Error::new(ErrorCode::TableExists, format!("{} already exists", described(&key))));
        }
        if count >= PROGRAMS_MAX {
            let text = format!("too many stored programs (the limit is {PROGRAMS_MAX})");
            return Err(Error::new(ErrorCode::TooMany, text));
        }
        if let Some(activation) = &program.activation {
            self.named(&activation.table)?;
        }
        let next =
            precedes.and_then(|name| self.program_place(&ProgramKey::new(key.kind, &key.database, &name)));
        let place = next.unwrap_or(count);
        self.catalog.edit_programs(|programs| programs.insert(place, program.into()));
        self.check_size(&described(&key))
    }

    /// Moves triggers to the new names of their tables.
    pub(super) fn rename_trigger_tables(&mut self, renames: &[(TableId, String, String)]) {
        if renames.iter().all(|(_, old, new)| old == new || self.catalog.triggers(old).is_empty()) {
            return;
        }
        self.catalog.edit_programs(|programs| {
            for program in programs {
                let rename = program
                    .activation
                    .as_ref()
                    .and_then(|on| renames.iter().find(|(_, old, _)| *old == on.table));
                if let Some((.., new)) = rename {
                    Arc::make_mut(program).activation.iter_mut().for_each(|on| on.table.clone_from(new));
                }
            }
        });
    }

    pub(super) fn drop_triggers(&mut self, table: &str) {
        if !self.catalog.triggers(table).is_empty() {
            let stays =
                |program: &Arc<StoredProgram>| program.activation.as_ref().is_none_or(|on| on.table != table);
            self.catalog.edit_programs(|programs| programs.retain(stays));
        }
    }
}

#[cfg(test)]
mod tests {

    use twofold_proto::catalog::{
        redefine::Redefinition,
        stored_program::{Activation, ProgramKind, TriggerEvent},
    };

    use super::*;
    use crate::testing::table;

    fn register() -> Register {
        let mut register = Register::default();
        register.create(table("t")).unwrap();
        register
    }

    fn program(kind: ProgramKind, name: &str) -> StoredProgram {
        let activation = Activation { table: "t".into(), event: TriggerEvent::Insert, after: true };
        let activation = (kind == ProgramKind::Trigger).then_some(activation);
        StoredProgram {
            kind,
            database: "d".into(),
            name: name.into(),
            activation,
            ..StoredProgram::default()
        }
    }

    fn create(
        register: &mut Register,
        program: StoredProgram,
        precedes: Option<&str>,
    ) -> Result<(), ErrorCode> {
        let change = ProgramChange::Create { program, precedes: precedes.map(String::from) };
        register.change_program(change).map(drop).map_err(|error| error.code)
    }

    #[test]
    fn names_are_unique_by_kind_in_any_case() {
        let mut register = register();
        assert_eq!(create(&mut register, program(ProgramKind::Procedure, "p"), None), Ok(()));
        assert_eq!(create(&mut register, program(ProgramKind::Function, "p"), None), Ok(()));
        assert_eq!(
            create(&mut register, program(ProgramKind::Function, "P"), None),
            Err(ErrorCode::TableExists)
        );
        let large =
            StoredProgram { body: "x".repeat(PROGRAM_BYTES_MAX), ..program(ProgramKind::Function, "f") };
        assert_eq!(create(&mut register, large, None), Err(ErrorCode::BadTable));
        register.assert_snapshot_is_whole();
        register.change_program(ProgramChange::DropAll("d".into())).unwrap();
        assert_eq!(register.catalog().programs, []);
    }

    #[test]
    fn triggers_keep_their_order_and_follow_their_table() {
        let mut register = register();
        for (name, precedes) in [("a", None), ("b", None), ("c", Some("B"))] {
            create(&mut register, program(ProgramKind::Trigger, name), precedes).unwrap();
        }
        register.truncate("t").unwrap();
        let rename = Redefinition::rename(&register.catalog().tables[0], "u".into());
        register.redefine(vec![rename], Vec::new()).unwrap();
        let triggers = register.catalog().programs.iter();
        let triggers: Vec<_> =
            triggers.map(|one| (&*one.name, &*one.activation.as_ref().unwrap().table)).collect();
        assert_eq!(triggers, [("a", "u"), ("c", "u"), ("b", "u")]);
        assert_eq!(
            create(&mut register, program(ProgramKind::Trigger, "e"), None),
            Err(ErrorCode::NoSuchTable)
        );
        register.drop("u").unwrap();
        assert_eq!(register.catalog().programs, []);
    }
}

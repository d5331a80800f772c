//! CREATE, ALTER, DROP and SHOW CREATE EVENT.

use std::sync::Arc;

use twofold_expr::{
    error::{SqlError, codes},
    expression::Level,
    interval::{self, Compound, Unit},
    temporal,
    value::Datum,
};
use twofold_proto::catalog::stored_program::{Period, ProgramKey, ProgramKind, Schedule, StoredProgram};
use twofold_sql_accounts::{account::Who, name::check_name, privilege::Privilege};
use twofold_sql_syntax::{
    event::{EventDefinition, When},
    program::{Characteristics, ProgramName},
};

use super::program_statement::{ProgramDefinition, apply, defining};
use crate::{
    Binder,
    event::{self, SECOND},
    refuse, syntax_error,
    tree::{Show, Statement},
};

impl Binder<'_> {
    /// The key of an event, and its definition if it exists.
    fn event(&self, name: &ProgramName) -> Result<(ProgramKey, Option<Arc<StoredProgram>>), SqlError> {
        let database = self.database_of(name)?;
        self.session.require_on_database(Privilege::Event, &database)?;
        let key = ProgramKey::new(ProgramKind::Event, &database, &name.name);
        let stored = self.stored_program(&key);
        Ok((key, stored))
    }

    fn note(&self, error: SqlError) {
        self.warnings.borrow_mut().push((Level::Note, error));
    }

    pub(crate) fn define_event(&self, definition: &EventDefinition) -> Result<Statement, SqlError> {
        let (session, name, is_alter) = (self.session, &definition.name.name, definition.is_alter);
        check_name(name)?;
        let (key, old) = self.event(&definition.name)?;
        self.check_changeable(&key.database)?;
        let nothing = || {
            defining(ProgramDefinition::Drop {
                key: key.clone(),
                missing: event::unknown(name),
                if_exists: true,
            })
        };
        match &old {
            None if is_alter => return Err(event::unknown(name)),
            Some(old) if !is_alter => {
                let exists = SqlError::new(codes::EVENT_EXISTS, format!("Event '{name}' already exists"));
                if !definition.if_not_exists {
                    return Err(exists);
                }
                self.note(exists);
                return Ok(defining(ProgramDefinition::Alter(old.clone(), StoredProgram::clone(old))));
            }
            _ => {}
        }
        let definer = match &definition.definer {
            Some(Who::Account(account)) => account,
            _ => &session.identity.account,
        };
        if *definer != session.identity.account {
            session.require(Privilege::Super)?;
        }
        let clauses = &definition.clauses;
        let mut schedule = old
            .as_deref()
            .and_then(|old| old.schedule.clone())
            .unwrap_or(Schedule { is_enabled: true, ..Schedule::default() });
        schedule.is_enabled = clauses.is_enabled.unwrap_or(schedule.is_enabled);
        schedule.is_preserved = clauses.is_preserved.unwrap_or(schedule.is_preserved);
        if let Some(when) = &clauses.when {
            self.set_times(&mut schedule, when)?;
            if schedule.is_over(self.now - SECOND) && schedule.is_enabled {
                if !schedule.is_preserved && !is_alter {
                    let text = "Event execution time is in the past and ON COMPLETION NOT PRESERVE is set. The event was dropped \
                                immediately after creation.";
                    self.note(SqlError::new(codes::EVENT_DROPPED_AS_PAST, text));
                    return Ok(nothing());
                }
                self.note(SqlError::new(
                    codes::EVENT_DISABLED_AS_PAST,
                    "Event execution time is in the past. Event has been disabled",
                ));
                schedule.is_enabled = false;
            }
        }
        let mut program = old.as_deref().cloned().unwrap_or_else(|| StoredProgram {
            kind: ProgramKind::Event,
            database: key.database.clone(),
            name: name.clone(),
            created: self.now,
            ..StoredProgram::default()
        });
        if let Some(new_name) = &clauses.new_name {
            (program.database, program.name) = (self.check_new_event(&key, new_name)?, new_name.name.clone());
        }
        (program.definer_user, program.definer_host) = (definer.user.clone(), definer.host.clone());
        program.schedule = Some(schedule);
        program.altered = self.now;
        if let Some(body) = &definition.body {
            (program.body, program.sql_mode) = (body.clone(), session.sql_mode.to_string());
            session.charsets.client.name().clone_into(&mut program.client_charset);
            session.charsets.connection.name.clone_into(&mut program.collation);
        }
        let program = apply(
            &Characteristics { comment: clauses.comment.clone(), ..Characteristics::default() },
            program,
        )?;
        Ok(defining(match old {
            Some(old) => {
                crate::program::Program::compile(Arc::new(program.clone()), None)?;
                ProgramDefinition::Alter(old, program)
            }
            None => ProgramDefinition::Create {
                program,
                table: None,
                precedes: None,
                if_not_exists: definition.if_not_exists,
            },
        }))
    }

    /// Checks the name after RENAME TO, and returns its database.
    fn check_new_event(&self, old: &ProgramKey, name: &ProgramName) -> Result<String, SqlError> {
        check_name(&name.name)?;
        match self.event(name)? {
            (key, _) if key == *old => {
                Err(SqlError::new(codes::SAME_EVENT_NAME, "Same old and new event name"))
            }
            (_, Some(_)) => {
                Err(SqlError::new(codes::EVENT_EXISTS, format!("Event '{}' already exists", name.name)))
            }
            (key, None) => self.check_changeable(&key.database).map(|()| key.database),
        }
    }

    fn set_times(&self, schedule: &mut Schedule, when: &When) -> Result<(), SqlError> {
        let instant = |text: &String| {
            let value = self.value_of_text(text)?.text();
            let local = temporal::parse(&value)
                .filter(|(_, is_whole)| *is_whole)
                .map(|(at, _)| at - at.rem_euclid(SECOND));
            let invalid = || {
                SqlError::new(codes::WRONG_ARGUMENTS, format!("Incorrect time of an event: '{value:.64}'"))
            };
            Ok::<_, SqlError>(self.session.time_zone().instant(local.ok_or_else(invalid)?))
        };
        schedule.time_zone = self.value_of_text("@@time_zone")?.text();
        (schedule.starts, schedule.ends, schedule.period) = match when {
            When::At(at) => (instant(at)?, None, None),
            When::Every { count, unit, starts, ends } => {
                let starts = starts.as_ref().map_or(Ok(self.now - self.now.rem_euclid(SECOND)), instant)?;
                (
                    starts,
                    ends.as_ref().map(instant).transpose()?,
                    Some(period(&self.value_of_text(count)?, unit, starts)?),
                )
            }
        };
        if schedule.ends.is_some_and(|ends| ends <= schedule.starts) {
            return Err(SqlError::new(codes::EVENT_ENDS_EARLY, "ENDS is either invalid or before STARTS"));
        }
        Ok(())
    }

    pub(crate) fn drop_event(&self, name: &ProgramName, if_exists: bool) -> Result<Statement, SqlError> {
        let (key, _) = self.event(name)?;
        Ok(defining(ProgramDefinition::Drop { key, missing: event::unknown(&name.name), if_exists }))
    }

    pub(crate) fn show_create_event(&self, event: &ProgramName) -> Result<Statement, SqlError> {
        let name = &*event.name;
        let stored = self.event(event)?.1.ok_or_else(|| event::unknown(name))?;
        let (zone, text) = stored
            .schedule
            .as_ref()
            .map(|schedule| (schedule.time_zone.clone(), event::create_statement(&stored, schedule)))
            .unwrap_or_default();
        let row = [
            name,
            &stored.sql_mode,
            &zone,
            &text,
            &stored.client_charset,
            &stored.collation,
            &stored.database_collation,
        ];
        Ok(Statement::Show(Box::new(Show::CreateEvent(row.map(Datum::from).to_vec()))))
    }
}

fn period(value: &Datum, declared: &str, starts: i64) -> Result<Period, SqlError> {
    let (name, text) = (declared.to_lowercase(), value.text().replace(['\t', '\''], " "));
    refuse([(name.ends_with("microsecond"), "MICROSECOND")])?;
    let (count, unit, text) = match Compound::from_name(&name) {
        Some(compound) => (compound.count(text.as_bytes()), compound.smallest().to_owned(), text),
        None => {
            let count = value.to_f64().round() as i64;
            (Some(count), name, count.to_string())
        }
    };
    let known = Unit::from_name(&unit)
        .ok_or_else(|| syntax_error(format_args!("Expected: a unit of time, found: {declared}")))?;
    let count = count.filter(|count| *count > 0 && interval::later(starts, *count, known).is_some());
    let count = count
        .ok_or_else(|| SqlError::new(codes::EVENT_INTERVAL, "INTERVAL is either not positive or too big"))?;
    Ok(Period { declared: (text, declared.to_owned()), count, unit })
}

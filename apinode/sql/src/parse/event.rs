//! The clauses of CREATE EVENT and ALTER EVENT. A [`Definition`] holds their text, from which the binder reads them again.

use super::{
    Parse, Parser,
    program::{Characteristics, Definition, ProgramName},
    scanner::{Scanner, string},
};
use crate::{account::Who, error::SqlError, sql_mode::SqlMode};

/// The values of [`Definition::returns`] that mark an event.
pub(crate) const CREATE_EVENT: &str = "CREATE EVENT";
pub(crate) const ALTER_EVENT: &str = "ALTER EVENT";

/// ON SCHEDULE. Expressions are SQL text.
#[derive(Clone, Debug)]
pub(crate) enum When {
    At(String),
    Every { count: String, unit: String, starts: Option<String>, ends: Option<String> },
}

/// Each is `None` if the statement omits it.
#[derive(Clone, Debug, Default)]
pub(crate) struct EventClauses {
    pub when: Option<When>,
    pub is_preserved: Option<bool>,
    pub new_name: Option<ProgramName>,
    pub is_enabled: Option<bool>,
    pub comment: Option<String>,
}

impl EventClauses {
    pub fn parse(text: &str, mode: SqlMode) -> Result<EventClauses, SqlError> {
        Parser::new(Scanner::new(text.as_bytes(), mode.into()), mode).event_clauses(true)
    }
}

impl Parser<'_> {
    fn event_clauses(&mut self, is_alter: bool) -> Parse<EventClauses> {
        let when = self.after("ON SCHEDULE", |parser| {
            if parser.expect_one(&["AT", "EVERY"])? == "AT" {
                return parser.expression_source().map(When::At);
            }
            let (count, unit) = (parser.expression_source()?, parser.take_value().to_uppercase());
            let starts = parser.after("STARTS", Self::expression_source)?;
            Ok(When::Every { count, unit, starts, ends: parser.after("ENDS", Self::expression_source)? })
        })?;
        if when.is_none() && !is_alter {
            return Err(self.wanted("ON SCHEDULE"));
        }
        let is_preserved =
            self.choose(&[("ON COMPLETION PRESERVE", true), ("ON COMPLETION NOT PRESERVE", false)]);
        let new_name = if is_alter { self.after("RENAME TO", Self::program_name)? } else { None };
        let states = [
            ("ENABLE", true),
            ("DISABLE ON REPLICA", false),
            ("DISABLE ON SLAVE", false),
            ("DISABLE", false),
        ];
        let is_enabled = self.choose(&states);
        Ok(EventClauses {
            when,
            is_preserved,
            new_name,
            is_enabled,
            comment: self.after("COMMENT", |parser| parser.string())?,
        })
    }

    /// The rest of CREATE EVENT or ALTER EVENT.
    pub(super) fn event(&mut self, definer: Option<Who>, is_alter: bool) -> Parse<Definition> {
        let (if_not_exists, name) = (!is_alter && self.take("IF NOT EXISTS"), self.program_name()?);
        let start = self.start;
        self.event_clauses(is_alter)?;
        let parameters = if self.start > start { string(self.since(start)) } else { String::new() };
        let mut body = String::new();
        if self.is("DO") || !is_alter || parameters.is_empty() {
            self.expect("DO")?;
            let start = self.start;
            self.body_statement(0)?;
            body = string(self.since(start));
        }
        Ok(Definition {
            kind: twofold_proto::stored_program::ProgramKind::Procedure,
            definer,
            if_not_exists,
            name,
            parameters,
            returns: if is_alter { ALTER_EVENT } else { CREATE_EVENT }.to_owned(),
            characteristics: Characteristics::default(),
            trigger: None,
            body,
        })
    }
}

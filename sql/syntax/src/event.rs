//! CREATE EVENT and ALTER EVENT.

use twofold_sql_accounts::account::Who;

use super::{Parse, Parser, Syntax, program::ProgramName, scanner::string};

/// CREATE EVENT or ALTER EVENT.
#[derive(Clone, PartialEq, Debug)]
pub struct EventDefinition {
    /// ALTER.
    pub is_alter: bool,
    /// DEFINER.
    pub definer: Option<Who>,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
    /// The event.
    pub name: ProgramName,
    /// The clauses before DO.
    pub clauses: EventClauses,
    /// The statement after DO.
    pub body: Option<String>,
}

/// ON SCHEDULE. Expressions are SQL text.
#[derive(Clone, PartialEq, Debug)]
pub enum When {
    /// AT.
    At(String),
    /// EVERY.
    Every {
        /// The length of the interval.
        count: String,
        /// Its unit, in upper case.
        unit: String,
        /// STARTS.
        starts: Option<String>,
        /// ENDS.
        ends: Option<String>,
    },
}

/// Each is `None` if the statement omits it.
#[derive(Clone, PartialEq, Debug)]
pub struct EventClauses {
    /// ON SCHEDULE.
    pub when: Option<When>,
    /// ON COMPLETION.
    pub is_preserved: Option<bool>,
    /// RENAME TO.
    pub new_name: Option<ProgramName>,
    /// ENABLE or DISABLE.
    pub is_enabled: Option<bool>,
    /// COMMENT.
    pub comment: Option<String>,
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
    pub(super) fn event(&mut self, definer: Option<Who>, is_alter: bool) -> Parse<Syntax> {
        let (if_not_exists, name) = (!is_alter && self.take("IF NOT EXISTS"), self.program_name()?);
        let start = self.start;
        let clauses = self.event_clauses(is_alter)?;
        let mut body = None;
        if self.is("DO") || !is_alter || self.start == start {
            self.expect("DO")?;
            let start = self.start;
            self.body_statement(0)?;
            body = Some(string(self.since(start)));
        }
        let event = EventDefinition { is_alter, definer, if_not_exists, name, clauses, body };
        Ok(Syntax::DefineEvent(Box::new(event)))
    }
}

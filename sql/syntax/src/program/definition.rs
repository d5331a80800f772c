//! CREATE PROCEDURE, FUNCTION and TRIGGER, and the characteristics that ALTER changes.

use twofold_expr::{error::SqlError, sql_mode::SqlMode};
use twofold_proto::catalog::stored_program::{ProgramKind, TriggerEvent};
use twofold_sql_accounts::account::Who;

use super::{ProgramName, ProgramSyntax, body::Text};
use crate::{Parsed, Parser, Scanner, Syntax, quoting::Quoting, scanner::string, text};

/// The characteristics of a routine. Omitted ones are `None`.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Characteristics {
    /// COMMENT.
    pub comment: Option<String>,
    /// DETERMINISTIC.
    pub deterministic: Option<bool>,
    /// `CONTAINS SQL` or one of its alternatives.
    pub data_access: Option<&'static str>,
    /// Whether SQL SECURITY is INVOKER.
    pub invoker: Option<bool>,
}

/// The clauses of CREATE TRIGGER.
#[derive(Clone, PartialEq, Debug)]
pub struct TriggerClauses {
    /// AFTER instead of BEFORE.
    pub after: bool,
    /// The kind of write.
    pub event: TriggerEvent,
    /// The table.
    pub table: ProgramName,
    /// The trigger of FOLLOWS or PRECEDES.
    pub neighbour: Option<String>,
    /// Whether that clause is FOLLOWS.
    pub follows: bool,
}

/// A program's definition as it was written.
#[derive(Clone, PartialEq, Debug)]
pub struct Definition {
    /// The kind of program.
    pub kind: ProgramKind,
    /// DEFINER.
    pub definer: Option<Who>,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
    /// Its name.
    pub name: ProgramName,
    /// The text between the parentheses of a routine.
    pub parameters: String,
    /// A function's result type.
    pub returns: String,
    /// A routine's characteristics.
    pub characteristics: Characteristics,
    /// Present for a trigger.
    pub trigger: Option<TriggerClauses>,
    /// The statement that it runs.
    pub body: String,
}

impl Scanner<'_> {
    /// Passes `CREATE [DEFINER = account]` and the kind of program or event, and returns those two.
    fn definition_head(&mut self) -> Option<(Option<Who>, &'static str)> {
        let is_alter = self.take_one(&["CREATE", "ALTER"])? == "ALTER";
        let definer = if self.take("DEFINER =") { Some(self.who().ok()?) } else { None };
        let kinds: &[&str] =
            if is_alter { &["EVENT"] } else { &["PROCEDURE", "FUNCTION", "TRIGGER", "EVENT"] };
        Some((definer, self.take_one(kinds)?))
    }

    /// The kind of program or event whose definition begins here.
    pub fn definition_kind(mut self) -> Option<&'static str> {
        self.definition_head().map(|(_, kind)| kind)
    }
}

impl<'t> Parser<'t> {
    fn definition(&mut self) -> Result<Syntax, SqlError> {
        let is_alter = self.is("ALTER");
        let (definer, kind) = self.definition_head().ok_or_else(|| self.wanted("CREATE"))?;
        let Some(kind) = super::kind_of(kind) else { return self.event(definer, is_alter) };
        let (if_not_exists, name) = (self.take("IF NOT EXISTS"), self.program_name()?);
        let (mut parameters, mut returns) = (String::new(), String::new());
        let (mut characteristics, mut trigger) = (Characteristics::default(), None);
        if kind == ProgramKind::Trigger {
            trigger = Some(self.trigger_clauses()?);
        } else {
            if self.is("RETURNS") {
                return Err(SqlError::not_supported("loadable functions"));
            }
            self.expect("(")?;
            let start = self.passed;
            self.parameters(kind == ProgramKind::Procedure)?;
            parameters = string(&self.text()[start..self.start]);
            self.expect(")")?;
            if kind == ProgramKind::Function {
                self.expect("RETURNS")?;
                returns = string(self.variable_type()?);
            }
            characteristics = self.characteristics(true)?;
        }
        let start = self.start;
        self.body_statement(0)?;
        let body = string(self.since(start));
        let definition = Definition {
            kind,
            definer,
            if_not_exists,
            name,
            parameters,
            returns,
            characteristics,
            trigger,
            body,
        };
        Ok(ProgramSyntax::Create(Box::new(definition)).into_syntax())
    }

    fn trigger_clauses(&mut self) -> Result<TriggerClauses, SqlError> {
        let timing = self.take_one(&["BEFORE", "AFTER"]).ok_or_else(|| self.wanted("BEFORE or AFTER"))?;
        let events = [TriggerEvent::Insert, TriggerEvent::Update, TriggerEvent::Delete];
        let event = events.into_iter().find(|event| self.take(event.keyword()));
        let event = event.ok_or_else(|| self.wanted("INSERT, UPDATE or DELETE"))?;
        self.expect("ON")?;
        let table = self.program_name()?;
        self.expect("FOR EACH ROW")?;
        let order = self.take_one(&["FOLLOWS", "PRECEDES"]);
        let neighbour = order.map(|_| self.name_or_string()).transpose()?;
        Ok(TriggerClauses {
            after: timing == "AFTER",
            event,
            table,
            neighbour,
            follows: order == Some("FOLLOWS"),
        })
    }

    /// Only CREATE can specify DETERMINISTIC.
    pub fn characteristics(&mut self, is_create: bool) -> Result<Characteristics, SqlError> {
        let mut all = Characteristics::default();
        // A label can look like a characteristic.
        while !self.advanced().is(":") {
            if self.take("COMMENT") {
                all.comment = Some(self.string()?);
            } else if let Some(access) =
                self.take_one(&["CONTAINS SQL", "NO SQL", "READS SQL DATA", "MODIFIES SQL DATA"])
            {
                all.data_access = Some(access);
            } else if let Some(invoker) = self.sql_security()? {
                all.invoker = Some(invoker);
            } else if is_create && let Some(words) = self.take_one(&["DETERMINISTIC", "NOT DETERMINISTIC"]) {
                all.deterministic = Some(words == "DETERMINISTIC");
            } else if !self.take("LANGUAGE") {
                break;
            } else if !self.take("SQL") {
                return Err(SqlError::not_supported("routines in other languages than SQL"));
            }
        }
        Ok(all)
    }

    /// A routine's parameters: the mode, name and type of each. Only a procedure's can have modes.
    pub fn parameters(&mut self, has_modes: bool) -> Result<Vec<(Mode, String, Text<'t>)>, SqlError> {
        if self.is_at_end() || self.is(")") {
            return Ok(Vec::new());
        }
        let modes = [("IN", Mode::In), ("OUT", Mode::Out), ("INOUT", Mode::InOut)];
        self.list(|parser| {
            let mode = parser.choose(if has_modes { &modes } else { &[] }).unwrap_or(Mode::In);
            Ok((mode, parser.name()?, parser.variable_type()?))
        })
    }
}

/// Parses a statement if it defines a stored program. Unlike other statements, that is still in the quoting of `mode`.
pub(crate) fn definition(text: &str, mode: SqlMode) -> Result<Option<Parsed>, SqlError> {
    if Scanner::new(text.as_bytes(), mode.into()).definition_kind().is_none() {
        return Ok(None);
    }
    let mut parser = Parser::of_program(text.as_bytes(), mode);
    let statement = parser.definition()?;
    parser.expect_end()?;
    Ok(Some(Parsed::plain(statement)))
}

/// If a definition begins `query`, copies it to `out` and returns its length. Its quotes and comments stay as they were written;
/// only the delimiters of executable comments go. An invalid definition extends to the end of the query.
pub(crate) fn cut(query: &[u8], quoting: Quoting, executable: &mut bool, out: &mut Vec<u8>) -> Option<usize> {
    let mut scanner = Scanner::within(query, quoting, *executable);
    scanner.definition_kind()?;
    let mut end = Parser::new(scanner, SqlMode::default());
    let is_valid = end.definition().is_ok() && end.ends_statement();
    let end = if is_valid { end.passed } else { query.len() };
    while !scanner.is_at_end() && scanner.start < end {
        let mut gap = &query[scanner.passed..scanner.start];
        while !gap.is_empty() {
            let length = text::comment(gap, executable).ok().flatten().unwrap_or(1);
            let is_delimiter = gap.starts_with(b"/*!") || gap.starts_with(b"*/");
            if !out.is_empty() {
                out.extend_from_slice(if is_delimiter { b" " } else { &gap[..length] });
            }
            gap = &gap[length..];
        }
        out.extend_from_slice(scanner.token());
        scanner.advance();
    }
    Some(scanner.passed)
}

/// The direction in which a parameter passes a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// To the routine.
    In,
    /// To its caller.
    Out,
    /// Both ways.
    InOut,
}

//! Parses the SQL statements and expressions of a program, and refuses those that its kind cannot contain.

use twofold_expr::error::{SqlError, codes as common};
use twofold_proto::catalog::stored_program::{ProgramKind, TriggerEvent};
use twofold_sql_accounts::account::Identity;
use twofold_sql_syntax::{
    Parsed, Parser, Scanner, Syntax, VariableName,
    audit::Audited,
    named, parse_in,
    program::{
        ConditionName, ProgramSyntax, Purpose, body::Text, codes, condition::Matches, parse_value,
        variable::Row,
    },
    syntax_error, text,
};

use super::{
    Action, autocommit_forbidden, commit_forbidden, compile::Compiler, dynamic_sql_forbidden,
    result_forbidden,
};
use crate::session::Session;

/// The first words of statements that no program can contain, and their names in the error.
const FORBIDDEN: [(&str, &str); 6] = [
    ("USE", "USE"),
    ("LOCK", "LOCK"),
    ("UNLOCK", "UNLOCK"),
    ("LOAD DATA", "LOAD DATA"),
    ("LOAD XML", "LOAD XML"),
    ("ALTER VIEW", "ALTER VIEW"),
];
/// The first words of statements that commit, and of the exceptions among them.
const COMMITTING: [&str; 10] =
    ["START", "COMMIT", "ROLLBACK", "CREATE", "ALTER", "DROP", "TRUNCATE", "RENAME", "GRANT", "REVOKE"];
const NOT_COMMITTING: [&str; 4] = ["ROLLBACK TO", "ROLLBACK WORK TO", "CREATE TEMPORARY", "DROP TEMPORARY"];
/// The first words of statements, other than queries, that return rows.
const LISTING: [&str; 7] = ["SHOW", "EXPLAIN", "DESCRIBE", "DESC", "ANALYZE", "OPTIMIZE", "CHECK"];

fn is_query(parsed: &Parsed) -> bool {
    matches!(parsed.statement, Syntax::Query(_))
}

impl Compiler {
    /// A part of the body without comments and in the default quoting. Checks its references to a trigger's rows.
    fn normalized(&mut self, text: Text<'_>) -> Result<String, SqlError> {
        let text = text::split_in(text, self.program.environment.sql_mode)?.concat();
        let Some(on) = self.program.stored.activation.clone() else { return Ok(text) };
        let mut scanner = Scanner::of(&text);
        while !scanner.is_at_end() {
            let mut ahead = scanner;
            if let Some(row) = ahead.name_if_any().and_then(|name| Row::named(&name))
                && !scanner.follows_period()
                && ahead.take(".")
                && let Some(column) = ahead.name_if_any().filter(|_| !ahead.is(".") && !ahead.is("("))
            {
                if matches!(
                    (row, on.event),
                    (Row::Old, TriggerEvent::Insert) | (Row::New, TriggerEvent::Delete)
                ) {
                    let text =
                        format!("There is no {} row in on {} trigger", row.keyword(), on.event.keyword());
                    return Err(SqlError::new(codes::NO_SUCH_ROW, text));
                }
                let is_writable =
                    self.locals.find(&[row.keyword()], &column)?.is_some_and(|found| found.is_writable);
                self.program.reads_rows = true;
                // It may be the argument for an OUT parameter.
                self.program.writes_row |= is_writable && Scanner::of(&text).is("CALL");
            }
            scanner.advance();
        }
        Ok(text)
    }

    /// Adds a statement and returns its number. As with all that only binding finds, a refusal is raised when it runs.
    fn add(&mut self, parsed: Result<Parsed, SqlError>) -> Result<Result<usize, SqlError>, SqlError> {
        let mut parsed = match parsed {
            Err(error) if error.code == common::NOT_SUPPORTED || self.is_stored => return Ok(Err(error)),
            other => other?,
        };
        if parsed.placeholders > 0 {
            return Err(syntax_error("a stored program cannot contain placeholders"));
        }
        let mut targets: Vec<&VariableName> = parsed.into.iter().collect();
        if let Syntax::Program(syntax) = &mut parsed.statement {
            match &mut **syntax {
                ProgramSyntax::Diagnostics { items, .. } => {
                    targets.extend(items.iter().map(|(target, _)| target))
                }
                ProgramSyntax::Signal { condition: Some(name), .. } => {
                    let state @ Matches::State(_) = self.condition(name)? else {
                        let text = "SIGNAL/RESIGNAL can only use a CONDITION defined with SQLSTATE";
                        return Err(SqlError::new(codes::SIGNAL_WITHOUT_STATE, text));
                    };
                    *name = ConditionName::Value(state);
                }
                ProgramSyntax::Alter(kind, ..) | ProgramSyntax::Drop(kind, ..)
                    if *kind != ProgramKind::Trigger =>
                {
                    let text = format!(
                        "Can't drop or alter a {} from within another stored routine",
                        kind.keyword()
                    );
                    return Err(SqlError::new(codes::NESTED_DROP, text));
                }
                _ => {}
            }
        }
        for target in targets {
            if let VariableName::Local(name) = target {
                self.locals.declared(name)?;
            }
        }
        parsed.locals = Some(self.locals.clone());
        self.program.statements.push(parsed);
        Ok(Ok(self.program.statements.len() - 1))
    }

    /// Emits the instruction that `action` makes for an expression, and returns its position.
    pub(super) fn evaluate(
        &mut self,
        text: Text<'_>,
        purpose: Purpose,
        action: impl FnOnce(usize) -> Action,
    ) -> Result<usize, SqlError> {
        let parsed = parse_value(&self.normalized(text)?, self.program.environment.sql_mode, purpose);
        let action = self.add(parsed)?.map_or_else(Action::Fail, action);
        Ok(self.emit(action))
    }

    /// Emits a jump to the branch whose number a CASE expression gives.
    pub(super) fn switch(&mut self, text: Text<'_>) -> Result<usize, SqlError> {
        let parsed = parse_value(&self.normalized(text)?, self.program.environment.sql_mode, Purpose::Branch);
        let action = self.add(parsed)?.map_or_else(Action::Fail, |value| Action::Switch(value, Vec::new()));
        Ok(self.emit(action))
    }

    /// Adds the query of a cursor.
    pub(super) fn query(&mut self, text: Text<'_>) -> Result<Result<usize, SqlError>, SqlError> {
        match parse_in(&self.normalized(text)?, self.program.environment.sql_mode) {
            Ok(parsed) if !is_query(&parsed) => Err(syntax_error("Expected: a query after CURSOR FOR")),
            Ok(parsed) if !parsed.into.is_empty() => {
                Err(SqlError::new(codes::CURSOR_WITH_INTO, "Cursor SELECT must not have INTO"))
            }
            parsed => self.add(parsed),
        }
    }

    /// Emits a statement that is not a part of the compound statement syntax.
    pub(super) fn sql(&mut self, written: Text<'_>) -> Result<(), SqlError> {
        let mut parser = Parser::of_program(written, self.program.environment.sql_mode);
        let is_list = parser.take("SET")
            && !parser.is_any(&[
                "TRANSACTION",
                "SESSION TRANSACTION",
                "GLOBAL TRANSACTION",
                "LOCAL TRANSACTION",
            ]);
        if !is_list {
            return self.plain_statement(written);
        }
        // Each assignment sees those before it.
        for assignment in parser.list(|parser| parser.until(&[","], "an assignment"))? {
            self.assignment(assignment)?;
        }
        Ok(())
    }

    fn assignment(&mut self, text: Text<'_>) -> Result<(), SqlError> {
        let mut scanner = Scanner::new(text, self.program.environment.sql_mode.into());
        let mut parts = Vec::from_iter(scanner.name_if_any());
        while !parts.is_empty() && scanner.take(".") {
            parts.push(scanner.name()?);
        }
        let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
        if let [qualifier @ .., name] = &parts[..]
            && scanner.take_one(&["=", ":="]).is_some()
        {
            if let Some(variable) = self.locals.find(qualifier, name)?.cloned() {
                if variable.row == Some(Row::New) {
                    let reads_rows = self.program.reads_rows;
                    self.normalized(text)?;
                    (self.program.reads_rows, self.program.writes_row) = (reads_rows, true);
                }
                variable.check_writable()?;
                let (value, slots) = (scanner.until(&[], "an expression")?, variable.slot..variable.slot + 1);
                return self
                    .evaluate(value, Purpose::Variable(variable.sql_type), |value| {
                        Action::Assign(value, slots)
                    })
                    .map(drop);
            }
            if !name.eq_ignore_ascii_case("password") {
                Session::new(0, Identity::root()).variable(&parts.join("."))?;
            }
            if name.eq_ignore_ascii_case("autocommit") && self.program.stored.kind.is_substatement() {
                return Err(autocommit_forbidden());
            }
        }
        self.plain_statement(&[b"SET ", text].concat())
    }

    fn plain_statement(&mut self, written: Text<'_>) -> Result<(), SqlError> {
        let (text, kind) = (self.normalized(written)?, self.program.stored.kind);
        let begins = |words: &&str| Scanner::of(&text).is(words);
        if let Some((_, name)) = FORBIDDEN.iter().find(|(words, _)| begins(words)) {
            return Err(SqlError::new(
                codes::FORBIDDEN_STATEMENT,
                format!("{name} is not allowed in stored procedures"),
            ));
        }
        if named::is_named(&text) {
            named::parse(&text)?;
            if kind.is_substatement() {
                return Err(dynamic_sql_forbidden());
            }
            self.emit(Action::RunNamed(text));
            return Ok(());
        }
        let parsed = parse_in(&text, self.program.environment.sql_mode);
        let returns_rows = LISTING.iter().any(begins)
            || parsed.as_ref().is_ok_and(|parsed| is_query(parsed) && parsed.into.is_empty());
        let audited = parsed.as_ref().ok().and_then(|parsed| Audited::of(&text, parsed));
        let number = self.add(parsed)?;
        self.program.audited.extend(number.as_ref().ok().copied().zip(audited));
        let action = number.map_or_else(Action::Fail, Action::Run);
        match kind {
            ProgramKind::Procedure | ProgramKind::Event => {}
            _ if returns_rows => return Err(result_forbidden(kind)),
            _ if COMMITTING.iter().any(begins) && !NOT_COMMITTING.iter().any(begins) => {
                return Err(commit_forbidden());
            }
            _ => {}
        }
        self.emit(action);
        Ok(())
    }
}

//! Runs PREPARE, EXECUTE and DEALLOCATE PREPARE.

use std::collections::BTreeMap;

use twofold_expr::{
    budget::Kept,
    error::{SqlError, codes},
    value::Datum,
};
use twofold_sql_bind::expressions::variable_copies::charged_bytes;
use twofold_sql_syntax::named::{self, Action, Named};
use twofold_sql_wire::result::Done;

use super::{
    Counter, Stop,
    output::Output,
    prepared::PreparedStatements,
    run::{Outcome, Runner, error_warnings},
    statement::Source,
};

/// The statements that a session has prepared with PREPARE.
#[derive(Debug, Default)]
pub(super) struct NamedStatements {
    /// By name in lower case.
    numbers: BTreeMap<String, u32>,
    statements: PreparedStatements,
}

impl Runner {
    /// Runs a statement for which [`named::is_named`] holds.
    pub(super) async fn run_named(&mut self, text: &str, output: &mut Output<'_>) -> Result<Outcome, Stop> {
        // Running a statement needs all of the runner. If this future is dropped, the session ends.
        let mut known = std::mem::take(&mut self.named);
        let result = self.apply_named(&mut known, text, output).await;
        self.named = known;
        match result {
            Ok(Some(executed)) => return executed,
            Ok(None) => (self.session.warnings, self.session.row_count) = (Default::default(), 0),
            Err(ref error) => (self.session.warnings, self.session.row_count) = (error_warnings(error), -1),
        }
        let info = if text.trim_start().starts_with(['p', 'P']) { "Statement prepared" } else { "" };
        Ok(result.map(|_| Outcome::Done(Done { info: info.to_owned(), ..Done::default() }))?)
    }

    /// Returns the result of the statement that EXECUTE has run.
    async fn apply_named(
        &mut self,
        known: &mut NamedStatements,
        text: &str,
        output: &mut Output<'_>,
    ) -> Result<Option<Result<Outcome, Stop>>, SqlError> {
        let Named { name, action } = named::parse(text)?;
        // As in MySQL, each also counts as the corresponding command of the binary protocol.
        let (own, command) = match action {
            Action::Execute(_) => (Counter::ExecuteSql, Counter::StmtExecute),
            Action::Deallocate => (Counter::DeallocSql, Counter::StmtClose),
            Action::Prepare(_) | Action::PrepareVariable(_) => (Counter::PrepareSql, Counter::StmtPrepare),
        };
        self.count(own);
        self.count(command);
        if name.chars().count() > twofold_sql_accounts::name::NAME_MAX {
            return Err(SqlError::new(
                codes::NAME_TOO_LONG,
                format!("Identifier name '{name:.100}' is too long"),
            ));
        }
        let key = name.to_lowercase();
        let unknown = |verb: &str| {
            SqlError::new(
                codes::UNKNOWN_PREPARED,
                format!("Unknown prepared statement handler ({name}) given to {verb}"),
            )
        };
        let source = match action {
            Action::Execute(variables) => {
                let prepared = known
                    .statements
                    .get(*known.numbers.get(&key).ok_or_else(|| unknown("EXECUTE"))?, "EXECUTE")?;
                if variables.len() != prepared.parsed.placeholders {
                    return Err(SqlError::new(codes::WRONG_ARGUMENTS, "Incorrect arguments to EXECUTE"));
                }
                // USING can name one large variable many times.
                let (mut memory, mut copied) =
                    (Kept::with_limit(self.share.clone(), self.session.query_memory()), 0);
                let read = |variable: &String| {
                    let value = self.session.user_variable(variable);
                    copied += value.bytes();
                    memory.more(charged_bytes(copied) - memory.bytes()).map(|()| value)
                };
                let values: Vec<Datum> = variables.iter().map(read).collect::<Result<_, _>>()?;
                let executed = Box::pin(self.statement(Source::Prepared(prepared), &values, output)).await;
                for (position, column, value) in std::mem::take(&mut self.programs.outputs) {
                    let collation = column.details.collation.unwrap_or(self.session.collation());
                    self.set_user(&variables[position], value, collation)?;
                }
                return Ok(Some(executed));
            }
            Action::Deallocate => {
                known
                    .statements
                    .close(known.numbers.remove(&key).ok_or_else(|| unknown("DEALLOCATE PREPARE"))?);
                self.note_change();
                return Ok(None);
            }
            Action::Prepare(text) => text,
            Action::PrepareVariable(variable) => self.session.user_variable(&variable).text(),
        };
        // As in MySQL, the old statement goes even if the new one is invalid.
        if let Some(old) = known.numbers.remove(&key) {
            known.statements.close(old);
        }
        let number = known.statements.add(&self.session.charsets.client.encode(&source), self)?;
        let parsed = known.statements.get(number, "PREPARE")?.parsed.clone();
        self.bind(&parsed, &[]).await.inspect_err(|_| known.statements.close(number))?;
        known.numbers.insert(key, number);
        self.note_change();
        Ok(None)
    }
}

//! The shell: a session that lasts, and somebody who types.

use std::{
    env,
    path::PathBuf,
    time::{Duration, Instant},
};

use rustyline::{
    Config, Editor, Helper,
    completion::Completer,
    error::ReadlineError,
    highlight::Highlighter,
    hint::Hinter,
    history::FileHistory,
    validate::{ValidationContext, ValidationResult, Validator},
};
use tokio::{
    signal::unix::{SignalKind, signal},
    task::spawn_blocking,
};
use twofold_grpc::v1::SqlOutcome;

use crate::{client::Failure, data::Api};

use super::{
    cut::{Cutter, Statement},
    print::{Printer, Style},
    session::Session,
};

const HELP: &str = "\
Statements end with ; or, for vertical output, with \\G. They can span multiple lines.
use DATABASE   sets the default database
delimiter //   ends statements with // instead of ;, for the bodies of stored programs
Ctrl-C         discards the line, or cancels the running statement and rolls back any open transaction
quit, Ctrl-D   exits and rolls back any open transaction
SHOW DATABASES, SHOW TABLES and DESCRIBE table show the schema.";

/// Text is read until its last statement ends.
struct Lines(Cutter);

impl Completer for Lines {
    type Candidate = String;
}

impl Hinter for Lines {
    type Hint = String;
}

impl Highlighter for Lines {}

impl Validator for Lines {
    fn validate(&self, context: &mut ValidationContext<'_>) -> rustyline::Result<ValidationResult> {
        let text = context.input();
        Ok(match Word::of(text).is_some() || self.0.clone().all(text).1 {
            true => ValidationResult::Valid(None),
            false => ValidationResult::Incomplete,
        })
    }
}

impl Helper for Lines {}

/// What is for the shell itself, with or without an end.
#[derive(PartialEq, Eq, Debug)]
enum Word {
    Quit,
    Help,
    Use(String),
}

impl Word {
    fn of(text: &str) -> Option<Word> {
        let text = text.trim().trim_end_matches(';').trim_end();
        let mut words = text.split_whitespace();
        let first = words.next()?.to_lowercase();
        match (&*first, words.next(), words.next()) {
            ("quit" | "exit" | "\\q", None, _) => Some(Word::Quit),
            ("help" | "\\h" | "?", None, _) => Some(Word::Help),
            ("use" | "\\u", Some(name), None) if !name.contains(';') => {
                Some(Word::Use(name.trim_matches('`').into()))
            }
            _ => None,
        }
    }
}

/// Where what was typed is kept, readable for its user alone.
fn history() -> Option<PathBuf> {
    Some(PathBuf::from(env::var_os("HOME")?).join(".twofold_history"))
}

struct Shell<'a> {
    api: &'a Api,
    session: Option<Session>,
    database: String,
    in_transaction: bool,
}

/// Serves whoever types, until they have enough.
pub async fn run(api: &Api, database: String) -> Result<(), Failure> {
    let wrong = |error: ReadlineError| Failure(format!("cannot use the terminal: {error}"));
    let config = Config::builder().auto_add_history(false).build();
    let mut editor = Editor::<Lines, FileHistory>::with_config(config).map_err(wrong)?;
    editor.set_helper(Some(Lines(Cutter::default())));
    let history = history();
    if let Some(path) = &history {
        // There is none yet, or none to be had.
        let _ = editor.load_history(path);
    }
    let mut shell = Shell { api, session: None, database: String::new(), in_transaction: false };
    shell.session = Some(Session::open(api).await?);
    println!("Twofold SQL. Statements end with ; and can span lines. Type 'help' for help, 'quit' to exit.");
    if !database.is_empty() {
        shell.use_database(database).await;
    }
    loop {
        let prompt = shell.prompt();
        // The session has to answer the server while somebody thinks.
        let (returned, read) = spawn_blocking(move || {
            let read = editor.readline(&prompt);
            (editor, read)
        })
        .await
        .map_err(|error| Failure(format!("cannot read from the terminal: {error}")))?;
        editor = returned;
        let text = match read {
            Ok(text) => text,
            Err(ReadlineError::Interrupted) => continue,
            Err(ReadlineError::Eof) => break,
            Err(error) => return Err(wrong(error)),
        };
        if !crate::passwords::may_be_in(&text)
            && editor.add_history_entry(text.trim_end()).is_ok_and(|is_new| is_new)
            && let Some(path) = &history
        {
            // Who has no home has no history.
            let _ = editor.append_history(path);
        }
        match Word::of(&text) {
            Some(Word::Quit) => break,
            Some(Word::Help) => println!("{HELP}"),
            Some(Word::Use(name)) => shell.use_database(name).await,
            None => {
                shell.run(editor.helper_mut().map(|lines| lines.0.all(&text).0).unwrap_or_default()).await
            }
        }
    }
    if shell.in_transaction {
        println!("the open transaction is rolled back");
    }
    Ok(())
}

impl Shell<'_> {
    fn prompt(&self) -> String {
        let name = if self.database.is_empty() { "twofold" } else { &self.database };
        format!("{name}{}> ", if self.in_transaction { "*" } else { "" })
    }

    async fn use_database(&mut self, name: String) {
        let text = format!("USE `{}`", name.replace('`', "``"));
        self.one(Statement { text, line: 1, listed: false }).await;
    }

    /// Runs statements up to the first that fails.
    async fn run(&mut self, statements: Vec<Statement>) {
        for statement in statements {
            if !self.one(statement).await {
                return;
            }
        }
    }

    /// Runs a statement and tells what became of it. Whether it is done.
    async fn one(&mut self, statement: Statement) -> bool {
        let began = Instant::now();
        let mut printer = Printer::new(if statement.listed { Style::List } else { Style::Table });
        let ended = async {
            let mut interrupts = signal(SignalKind::interrupt())?;
            tokio::select! {
                ended = self.answer(statement.text, &mut printer) => ended.map(Some),
                _ = interrupts.recv() => Ok(None),
            }
        };
        match ended.await {
            Ok(Some(outcome)) => {
                match &outcome.error {
                    None => println!("{} ({})", printer.told(&outcome), time(began.elapsed())),
                    Some(error) => eprintln!("error {}", error.message),
                }
                for warning in &outcome.warnings {
                    println!(
                        "{} {}: {}",
                        warning.level.to_lowercase(),
                        warning.mysql_number,
                        warning.message
                    );
                }
                (self.in_transaction, self.database) = (outcome.in_transaction, outcome.database);
                return outcome.error.is_none();
            }
            Ok(None) => {
                eprintln!("cancelled: the session is reset and any open transaction is rolled back");
                self.lose();
            }
            Err(Failure(text)) => {
                eprintln!("{text}");
                self.lose();
            }
        }
        false
    }

    fn lose(&mut self) {
        (self.session, self.in_transaction) = (None, false);
    }

    async fn answer(&mut self, sql: String, printer: &mut Printer) -> Result<SqlOutcome, Failure> {
        let (session, database) = match &mut self.session {
            Some(session) => (session, String::new()),
            None => (self.session.insert(Session::open(self.api).await?), self.database.clone()),
        };
        session.run(sql, database, printer).await
    }
}

fn time(time: Duration) -> String {
    match time.as_secs_f64() {
        seconds if seconds < 1.0 => format!("{:.1} ms", seconds * 1000.0),
        seconds => format!("{seconds:.2} s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_for_the_shell_need_no_end() {
        assert_eq!(Word::of("quit"), Some(Word::Quit));
        assert_eq!(Word::of(" Exit ; "), Some(Word::Quit));
        assert_eq!(Word::of("help"), Some(Word::Help));
        assert_eq!(Word::of("use `shop`;"), Some(Word::Use("shop".into())));
        for statement in ["", "SELECT 1", "use shop; SELECT 1", "use a b", "quit now"] {
            assert_eq!(Word::of(statement), None, "{statement}");
        }
    }
}

//! `twofold sql`: SQL for people and scripts, over gRPC.

mod cut;
mod input;
mod print;
mod session;
mod shell;

use std::process::ExitCode;

use clap::Args;
use tokio::io::{BufReader, stdin};

use crate::{client::Failure, data::Api, screen};

use cut::{Cutter, Statement};
use print::{Printer, Style};
pub use session::Session;

/// Runs SQL interactively, from `--execute`, or from standard input
///
/// In a terminal, opens a shell with a persistent session. Otherwise, or with `--execute`, prints
/// tab-separated values like `mysql --batch`; at the first error it reports the line number and exits with 1.
#[derive(Args, Debug)]
pub struct Sql {
    #[command(flatten)]
    api: Api,
    /// Default database
    database: Option<String>,
    /// Statements to run, separated by `;`
    #[arg(short, long, value_name = "STATEMENTS")]
    execute: Vec<String>,
    /// Print rows as JSON, one object per line
    #[arg(long)]
    json: bool,
}

impl Sql {
    /// Does it.
    ///
    /// # Errors
    /// If no API node can be asked; in scripts the first that is wrong.
    pub async fn run(self) -> Result<ExitCode, Failure> {
        if self.execute.is_empty() && screen::is_there() && !self.json {
            return shell::run(&self.api, self.database.unwrap_or_default())
                .await
                .map(|()| ExitCode::SUCCESS);
        }
        let mut script = Script {
            session: Session::open(&self.api).await?,
            database: self.database.unwrap_or_default(),
            style: if self.json { Style::Json } else { Style::Tabs },
        };
        let mut cutter = Cutter::default();
        for text in &self.execute {
            for statement in cutter.all(text).0 {
                script.run(statement).await?;
            }
        }
        if self.execute.is_empty() {
            let (mut lines, mut number) = (input::Lines::new(BufReader::new(stdin())).await?, 0);
            loop {
                number += 1;
                let line =
                    lines.next_line().await.map_err(|error| Failure(format!("line {number}: {error}")))?;
                let Some(line) = line else { break };
                for statement in cutter.line(&line) {
                    script.run(statement).await?;
                }
            }
            if let Some(last) = cutter.end(false) {
                script.run(last).await?;
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// The number of statements in a text.
pub fn count_statements(text: &str) -> usize {
    Cutter::default().all(text).0.len()
}

/// Statements that nobody looks at while they run.
struct Script {
    session: Session,
    /// To be used from the next statement on.
    database: String,
    style: Style,
}

impl Script {
    async fn run(&mut self, statement: Statement) -> Result<(), Failure> {
        let Statement { text, line, listed } = statement;
        let style = if listed && self.style == Style::Tabs { Style::List } else { self.style };
        let database = std::mem::take(&mut self.database);
        match self.session.run(text, database, &mut Printer::new(style)).await?.error {
            None => Ok(()),
            Some(error) => Err(Failure(format!("line {line}: {}", error.message))),
        }
    }
}

//! `twofold changes`: follows the change stream over gRPC, and reconnects after failures.

mod lines;

use std::{
    convert::Infallible,
    io::{self, ErrorKind},
    process::ExitCode,
    time::{Duration, Instant},
};

use clap::Args;
use tokio::{
    io::AsyncWriteExt,
    time::{sleep, timeout},
};
use tonic::{Code, Status};
use twofold_grpc::v1::{SubscribeRequest, changes_client::ChangesClient, subscribe_response::Event};

use self::lines::Lines;
use crate::{
    client::Failure,
    data::{ANSWER_BYTES_MAX, Api},
};

/// An API node sends a response at least every 5 s.
pub const SILENCE_MAX: Duration = Duration::from_secs(30);
const RECONNECT_PAUSE: Duration = Duration::from_millis(250);
/// The exit code for TF-1026.
const EXIT_GAP: u8 = 3;

/// Prints committed row changes and schema changes as JSON Lines, until interrupted.
///
/// Without --database and --table, it follows all tables that the user may read, except those of the database `mysql`. After a
/// failure it resumes through any node of --api. Exits with 3 if the stream cannot be resumed (TF-1026).
#[derive(Args, Debug)]
pub struct Changes {
    #[command(flatten)]
    api: Api,
    /// Follow this database; can be repeated
    #[arg(long, value_name = "NAME")]
    database: Vec<String>,
    /// Follow this table; can be repeated
    #[arg(long, value_name = "[DATABASE.]TABLE")]
    table: Vec<String>,
    /// Begin with a copy of the existing rows
    #[arg(long, conflicts_with = "after")]
    copy: bool,
    /// Resume after the checkpoint with this token; choose the same tables as before
    #[arg(long, value_name = "TOKEN")]
    after: Option<String>,
    /// How long to try to resume an interrupted stream
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    retry_for: u64,
}

/// Why a call ended.
pub enum Interruption {
    Temporary(String),
    Permanent(String),
    Gap(String),
    /// The reader of the output has exited, as `head` does.
    OutputClosed,
}

impl From<Status> for Interruption {
    fn from(status: Status) -> Interruption {
        let text = status.message().to_owned();
        match status.code() {
            _ if !status.metadata().contains_key("twofold-code") => {
                Interruption::Temporary(format!("the connection to the API node failed: {text}"))
            }
            Code::Unavailable | Code::Aborted | Code::DeadlineExceeded | Code::ResourceExhausted => {
                Interruption::Temporary(text)
            }
            Code::OutOfRange => Interruption::Gap(text),
            _ => Interruption::Permanent(text),
        }
    }
}

impl From<io::Error> for Interruption {
    fn from(error: io::Error) -> Interruption {
        match error.kind() {
            ErrorKind::BrokenPipe => Interruption::OutputClosed,
            _ => Interruption::Permanent(format!("cannot print changes: {error}")),
        }
    }
}

impl Changes {
    /// Runs the command.
    ///
    /// # Errors
    /// If the stream cannot be started, or cannot be resumed in time.
    pub async fn run(self) -> Result<ExitCode, Failure> {
        let (mut lines, mut failing_since) = (Lines::default(), None);
        loop {
            let Err(interruption) = self.follow(&mut lines, &mut failing_since).await;
            let text = match interruption {
                Interruption::Temporary(text) if lines.has_started => text,
                Interruption::Temporary(text) | Interruption::Permanent(text) => return Err(Failure(text)),
                Interruption::OutputClosed => return Ok(ExitCode::SUCCESS),
                Interruption::Gap(text) => {
                    eprintln!("twofold: {text}");
                    return Ok(ExitCode::from(EXIT_GAP));
                }
            };
            let is_first = failing_since.is_none();
            if failing_since.get_or_insert_with(Instant::now).elapsed().as_secs() >= self.retry_for {
                return Err(Failure(text));
            }
            if is_first {
                eprintln!("twofold: {text}; reconnecting");
            }
            sleep(RECONNECT_PAUSE).await;
        }
    }

    /// Runs one call. Clears `failing_since` when the stream makes progress.
    async fn follow(
        &self,
        lines: &mut Lines,
        failing_since: &mut Option<Instant>,
    ) -> Result<Infallible, Interruption> {
        let channel = self.api.channel().await.map_err(|Failure(text)| Interruption::Temporary(text))?;
        let request = SubscribeRequest {
            databases: self.database.clone(),
            tables: self.table.clone(),
            initial_copy: self.copy && lines.token.is_none(),
            resume_token: lines.token.clone().or_else(|| self.after.clone()),
        };
        let mut client = ChangesClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
        let mut responses = client.subscribe(request).await?.into_inner();
        // A blocking write would keep the connection from answering pings while the reader is slow.
        let (mut stdout, mut text) = (tokio::io::stdout(), Vec::new());
        lines.begin_call(&mut text);
        loop {
            stdout.write_all(&text).await?;
            stdout.flush().await?;
            text.clear();
            let silent = || Interruption::Temporary("the API node has stopped responding".into());
            let response = timeout(SILENCE_MAX, responses.message()).await.map_err(|_| silent())??;
            if let Some(event) = response.ok_or_else(silent)?.event {
                if matches!(event, Event::Rows(_) | Event::Checkpoint(_)) {
                    *failing_since = None;
                }
                lines.write(event, &mut text)?;
            }
        }
    }
}

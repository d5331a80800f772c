//! `twofold import` and `twofold export`.
//!
//! An import passes through `decode` (bytes to UTF-8), `records` (fields), `header` (their columns), `column` (SQL values) and
//! `batches` on a thread of its own, while `import` sends the batches.

mod batches;
mod column;
mod dates;
mod decode;
mod destination;
mod export;
mod formula;
mod header;
mod import;
mod numbers;
mod records;
mod replay;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use tokio::signal::unix::{SignalKind, signal};

pub use self::{export::Export, import::Import};
use crate::client::Failure;

/// The database of tables that are named without one.
const DEFAULT_DATABASE: &str = "twofold";
/// An unquoted field with this text is NULL, like an empty one.
const NULL: &str = "\\N";

fn quoted(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// `TABLE` or `DATABASE.TABLE` in SQL.
fn table_in_sql(name: &str, default_database: &str) -> String {
    let (database, table) = name.split_once('.').unwrap_or((default_database, name));
    format!("{}.{}", quoted(database), quoted(table))
}

fn delimiter(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" | b"\\t" | b"\t" => Ok(b'\t'),
        [byte] if byte.is_ascii_punctuation() && !b"\"\\".contains(byte) => Ok(*byte),
        _ => Err("use `tab`, or one punctuation character such as , ; or |".into()),
    }
}

/// A progress bar on standard error, which is drawn only on a terminal.
pub fn progress(total: Option<u64>, amount: &str) -> ProgressBar {
    let (bar, template) = match total {
        Some(total) => {
            (ProgressBar::new(total), format!("{{wide_bar}} {{percent}}%, {amount}, {{eta}} left"))
        }
        None => (ProgressBar::no_length(), format!("{{spinner}} {amount}")),
    };
    let style = ProgressStyle::with_template(&template).unwrap_or_else(|_| ProgressStyle::default_bar());
    bar.with_style(style).with_finish(ProgressFinish::AndClear)
}

/// Runs `work` until it ends or the process is asked to stop, so that the caller can clean up and report.
async fn interruptible<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        result = work => result,
        _ = interrupt.recv() => Err(Failure("interrupted".into())),
        _ = terminate.recv() => Err(Failure("terminated".into())),
    }
}

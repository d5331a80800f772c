//! `twofold import`: its options, and the transactions that write the rows.

use std::{
    fs::File,
    io::{self, Read},
    num::NonZeroUsize,
    path::PathBuf,
    process::ExitCode,
    thread,
};

use clap::{Args, ValueEnum};
use encoding_rs::Encoding;
use indicatif::{HumanCount, ProgressBar};
use tokio::sync::mpsc;
use twofold_grpc::v1::{self as pb, SqlOutcome, SqlRequest};
use twofold_proto::error::counted;

use super::{
    DEFAULT_DATABASE,
    batches::{Batches, Row},
    column::{self, Column, Kind},
    interruptible, progress, quoted, table_in_sql,
};
use crate::{client::Failure, data::Api, sql::Session};

/// MySQL's error for a transaction that exceeds `transaction_memory`.
const TRANSACTION_TOO_LARGE: u32 = 1197;
/// MySQL's warnings that a value was changed.
const VALUE_CHANGED: [u32; 6] = [1264, 1265, 1292, 1299, 1366, 1406];

/// Adds the rows of a CSV file to an existing table
///
/// The header names the columns, in any order. The delimiter, a byte order mark and title rows are detected. An empty
/// field is NULL, and "" is an empty string. The import is one transaction unless --commit-every is given: at the first
/// invalid row it reports the line, writes nothing and exits with 1.
#[derive(Args, Debug)]
#[command(after_help = "Example: twofold import shop.orders orders.csv --on-duplicate update")]
pub struct Import {
    #[command(flatten)]
    api: Api,
    /// Table, as TABLE or DATABASE.TABLE
    table: String,
    /// CSV file, or - for standard input
    file: PathBuf,
    /// Database of a table that is named without one
    #[arg(short, long, default_value = DEFAULT_DATABASE, value_name = "NAME")]
    database: String,
    /// What to do with a row whose primary or unique key exists
    #[arg(long, value_enum, default_value_t = OnDuplicate::Fail, value_name = "ACTION")]
    on_duplicate: OnDuplicate,
    /// Commit after this many rows, for files too large for one transaction
    #[arg(long, value_name = "ROWS")]
    commit_every: Option<NonZeroUsize>,
    /// Do not check foreign keys, so that rows can come before those that they refer to
    #[arg(long)]
    no_foreign_key_checks: bool,
    #[command(flatten)]
    format: Format,
}

/// How a file is written.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "File format")]
pub struct Format {
    /// Field delimiter, or `tab` [default: detect , ; | or tab]
    #[arg(long, value_name = "CHARACTER", value_parser = super::delimiter)]
    pub delimiter: Option<u8>,
    /// Encoding of a file without a byte order mark, such as windows-1252 or shift_jis [default: UTF-8]
    #[arg(long, value_name = "NAME", value_parser = encoding)]
    pub encoding: Option<&'static Encoding>,
    /// The column of each field, for a file without a header. An empty name skips a field
    #[arg(long, value_delimiter = ',', value_name = "COLUMN,…")]
    pub columns: Vec<String>,
    /// Skip the fields that name no column of the table
    #[arg(long)]
    pub ignore_unknown_columns: bool,
    /// Skip the rows that start before this line
    #[arg(long, default_value_t = 1, value_name = "NUMBER")]
    pub from_line: u64,
    /// Format of dates, as for strptime: %d/%m/%Y, %m/%d/%y [default: detect]
    #[arg(long, value_name = "FORMAT")]
    pub date_format: Option<String>,
    /// Time zone of TIMESTAMP values without an offset, such as Europe/Paris or +02:00 [default: +00:00]
    #[arg(long, value_name = "ZONE", allow_hyphen_values = true)]
    pub time_zone: Option<String>,
    /// The character before the decimals [default: detect]
    #[arg(long, value_enum, value_name = "MARK")]
    pub decimal_mark: Option<DecimalMark>,
    /// Further text that means NULL, such as N/A; can be repeated
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    pub null: Vec<String>,
    /// Remove an apostrophe before =, +, - or @, as for an export that a spreadsheet has saved again
    #[arg(long, conflicts_with = "no_formula_escape")]
    pub formula_escape: bool,
    /// Keep such an apostrophe, as for a file from another program
    #[arg(long)]
    pub no_formula_escape: bool,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum DecimalMark {
    /// 1,234.5
    Point,
    /// 1.234,5
    Comma,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
enum OnDuplicate {
    /// Stop with an error
    Fail,
    /// Keep the existing row
    Skip,
    /// Set the file's columns in the existing row
    Update,
}

fn encoding(label: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(label.as_bytes())
        .ok_or("use a name such as utf-8, windows-1252 or shift_jis")
}

/// What the thread that reads the file reports.
enum Progress {
    /// The names of the columns in each row, and notes for the user.
    Opened(Vec<String>, Vec<String>),
    Rows(Vec<Row>),
    End,
}

/// Rows from the start of the file.
#[derive(Clone, Copy, Default)]
struct Tally {
    rows: usize,
    affected: usize,
    last_line: u64,
}

/// The state of an import, which outlives a failure so that it can be reported.
#[derive(Default)]
struct Writer {
    /// The text of an INSERT before and after its rows.
    head: String,
    tail: String,
    sent: Tally,
    committed: Tally,
    /// Whether a COMMIT may have taken effect without being acknowledged.
    is_in_doubt: bool,
}

impl Import {
    /// Runs the import.
    pub async fn run(self) -> Result<ExitCode, Failure> {
        let is_stdin = self.file.as_os_str() == "-";
        let name = if is_stdin { "standard input".into() } else { self.file.display().to_string() };
        let (input, size): (Box<dyn Read + Send>, _) = if is_stdin {
            (Box::new(io::stdin()), None)
        } else {
            let file = File::open(&self.file).map_err(|error| Failure(format!("{name}: {error}")))?;
            let size =
                file.metadata().ok().filter(|metadata| metadata.is_file()).map(|metadata| metadata.len());
            (Box::new(file), size)
        };
        let (bar, mut writer) = (progress(size, "{msg}"), Writer::default());
        let result = interruptible(self.load(input, &name, &bar, &mut writer)).await;
        bar.finish_and_clear();
        result.map_err(|Failure(cause)| {
            Failure(format!("{}. {}", cause.trim_end_matches('.'), writer.state()))
        })?;
        let Tally { rows, affected, .. } = writer.committed;
        match self.on_duplicate {
            OnDuplicate::Skip => {
                let skipped = counted(rows.saturating_sub(affected), "duplicate");
                println!("imported {} into {}, and skipped {skipped}", counted(affected, "row"), self.table);
            }
            _ => println!("imported {} into {}", counted(rows, "row"), self.table),
        }
        Ok(ExitCode::SUCCESS)
    }

    async fn load(
        &self,
        input: Box<dyn Read + Send>,
        name: &str,
        bar: &ProgressBar,
        writer: &mut Writer,
    ) -> Result<(), Failure> {
        let mut session = Session::open_for_tool(&self.api).await?;
        let table = table_in_sql(&self.table, &self.database);
        // Zero dates and an AUTO_INCREMENT value of 0 must survive a round trip.
        let settings = format!(
            "SET sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO', time_zone = {}, foreign_key_checks = {}, autocommit = 0",
            self.format.time_zone.as_deref().map_or("@@global.time_zone".into(), column::string),
            u8::from(!self.no_foreign_key_checks)
        );
        session.rows(settings).await?;
        let columns = session
            .rows(format!("SHOW COLUMNS FROM {table}"))
            .await?
            .iter()
            .filter_map(|row| described(row))
            .collect();
        let per_commit = self.commit_every.map_or(usize::MAX, NonZeroUsize::get);
        let mut reader = spawn_reader(bar.wrap_read(input), self.format.clone(), columns, per_commit);
        let in_file = |cause| Failure(format!("{name}: {cause}"));
        loop {
            let stopped = || Err("reading stopped unexpectedly".into());
            match reader.recv().await.unwrap_or_else(stopped).map_err(in_file)? {
                Progress::Opened(names, notes) => {
                    bar.suspend(|| notes.iter().for_each(|note| eprintln!("{name}: {note}")));
                    writer.prepare(&table, &names, self.on_duplicate);
                }
                Progress::Rows(rows) => {
                    writer.insert(&mut session, &rows).await.map_err(|Failure(cause)| in_file(cause))?;
                    bar.set_message(format!("{} rows", HumanCount(writer.sent.rows as u64)));
                    if writer.sent.rows.is_multiple_of(per_commit) {
                        writer.commit(&mut session).await?;
                    }
                }
                Progress::End => return writer.commit(&mut session).await,
            }
        }
    }
}

/// The column that a row of SHOW COLUMNS describes.
fn described(row: &[Option<String>]) -> Option<Column> {
    let [Some(name), Some(sql_type), Some(nullable), _, default, Some(extra)] = row else { return None };
    Some(Column {
        name: name.clone(),
        kind: Kind::of(sql_type),
        is_nullable: nullable == "YES",
        has_default: default.is_some() || extra.contains("auto_increment"),
        is_generated: extra.contains(" GENERATED"),
    })
}

/// Reads the file on a thread of its own, a few batches ahead. No batch spans a commit.
fn spawn_reader(
    input: impl Read + Send + 'static,
    format: Format,
    columns: Vec<Column>,
    per_commit: usize,
) -> mpsc::Receiver<Result<Progress, String>> {
    let (sender, receiver) = mpsc::channel(1);
    thread::spawn(move || {
        let send = |progress| sender.blocking_send(Ok(progress)).map_err(|_| String::new());
        let read = || {
            let mut batches = Batches::open(input, &format, columns)?;
            send(Progress::Opened(
                batches.columns().map(|column| quoted(&column.name)).collect(),
                batches.notes.clone(),
            ))?;
            let mut count = 0;
            loop {
                let rows = batches.read(per_commit - count % per_commit)?;
                if rows.is_empty() {
                    return send(Progress::End);
                }
                count += rows.len();
                send(Progress::Rows(rows))?;
            }
        };
        if let Err(cause) = read() {
            // The receiver is gone if the import has already failed.
            let _ = sender.blocking_send(Err(cause));
        }
    });
    receiver
}

impl Writer {
    fn prepare(&mut self, table: &str, columns: &[String], on_duplicate: OnDuplicate) {
        self.head = format!("INSERT INTO {table} ({}) VALUES ", columns.join(","));
        let assignments: Vec<String> = match on_duplicate {
            OnDuplicate::Fail => return,
            // INSERT IGNORE would also accept invalid values.
            OnDuplicate::Skip => columns.iter().take(1).map(|name| format!("{name} = {name}")).collect(),
            OnDuplicate::Update => columns.iter().map(|name| format!("{name} = VALUES({name})")).collect(),
        };
        self.tail = format!(" ON DUPLICATE KEY UPDATE {}", assignments.join(","));
    }

    /// Inserts a batch. If the server refuses it, the halves are tried in turn to find the first row at fault.
    async fn insert(&mut self, session: &mut Session, batch: &[Row]) -> Result<(), Failure> {
        let mut pending = vec![batch];
        while let Some(rows @ [first, ..]) = pending.pop() {
            let values: Vec<&str> = rows.iter().map(|row| &*row.sql).collect();
            let sql = format!("{}{}{}", self.head, values.join(","), self.tail);
            let parameters = rows.iter().flat_map(|row| row.parameters.iter().cloned()).collect();
            let outcome = session.execute(SqlRequest { sql, parameters, ..SqlRequest::default() }).await?;
            // Once the transaction is lost, a further statement would start another one without the earlier rows.
            let can_continue = outcome.in_transaction || self.sent.rows == self.committed.rows;
            match &outcome.error {
                None => self.count(rows, &outcome)?,
                Some(error) if error.mysql_number == TRANSACTION_TOO_LARGE => {
                    let advice = "use --commit-every 100000 to import the file in parts";
                    return Err(Failure(format!("line {}: {}; {advice}", first.line, error.message)));
                }
                Some(error) if rows.len() > 1 && can_continue && is_about_rows(error) => {
                    let (front, back) = rows.split_at(rows.len() / 2);
                    pending.extend([back, front]);
                }
                Some(error) if rows.len() == 1 && is_about_rows(error) => {
                    return Err(Failure(format!(
                        "line {}: {}",
                        first.line,
                        error.message.replace(" at row 1", "")
                    )));
                }
                Some(error) => return Err(Failure(error.message.clone())),
            }
        }
        Ok(())
    }

    fn count(&mut self, rows: &[Row], outcome: &SqlOutcome) -> Result<(), Failure> {
        if let Some(warning) =
            outcome.warnings.iter().find(|warning| VALUE_CHANGED.contains(&warning.mysql_number))
        {
            let (cause, number) = warning.message.rsplit_once(" at row ").unwrap_or((&warning.message, ""));
            return Err(Failure(
                match number.parse::<usize>().ok().and_then(|number| rows.get(number.checked_sub(1)?)) {
                    Some(row) => format!("line {}: {cause}", row.line),
                    None => format!("line {} or later: {cause}", rows[0].line),
                },
            ));
        }
        self.sent.rows += rows.len();
        self.sent.affected += outcome.affected_rows as usize;
        self.sent.last_line = rows.last().map_or(self.sent.last_line, |row| row.last_line);
        Ok(())
    }

    async fn commit(&mut self, session: &mut Session) -> Result<(), Failure> {
        self.is_in_doubt = self.sent.rows > self.committed.rows;
        let error =
            session.execute(SqlRequest { sql: "COMMIT".into(), ..SqlRequest::default() }).await?.error;
        self.is_in_doubt &= error.as_ref().is_some_and(|error| error.unknown);
        if let Some(error) = error {
            return Err(Failure(format!("cannot commit: {}", error.message)));
        }
        self.committed = self.sent;
        Ok(())
    }

    /// What a failed import has written.
    fn state(&self) -> String {
        let (rows, line) = (counted(self.committed.rows, "row"), self.committed.last_line);
        let doubt = format!(
            "The rows up to line {} were being committed: either all or none of them were written. Check the table before you retry.",
            self.sent.last_line
        );
        match (self.committed.rows, self.is_in_doubt) {
            (0, false) => "No rows were imported.".into(),
            (0, true) => doubt,
            (_, false) => {
                format!("Imported {rows}, up to line {line}. Continue with --from-line {}.", line + 1)
            }
            (_, true) => {
                format!("Imported {rows}, up to line {line}. {}", doubt.replacen("rows", "further rows", 1))
            }
        }
    }
}

/// Whether a row's values caused the error, as opposed to the cluster, the statement or the user's privileges.
fn is_about_rows(error: &pb::Error) -> bool {
    !error.temporary && !error.unknown && error.grpc_code != tonic::Code::PermissionDenied as i32
}

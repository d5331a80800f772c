//! `twofold export`.

use std::{
    io::{self, IsTerminal, Write},
    path::Path,
    process::ExitCode,
};

use clap::Args;
use indicatif::ProgressBar;
use twofold_grpc::v1::{SqlRequest, Value, value::Kind as ValueKind};
use twofold_proto::error::counted;
use twofold_sql_bind::row_expiry::DUMP_BEGINNING;

use super::{
    DEFAULT_DATABASE, NULL, column::Kind, destination::Destination, formula, interruptible, progress, quoted,
    table_in_sql,
};
use crate::{
    client::Failure,
    data::Api,
    sql::{self, Session},
};

/// Writes a table or the result of a query as CSV
///
/// All rows come from one snapshot. NULL is an empty field, an empty string is "", binary data is hexadecimal, and
/// TIMESTAMP values are in UTC. `twofold import` reads the file back exactly. The file appears only once it is complete.
#[derive(Args, Debug)]
#[command(
    override_usage = "twofold export [OPTIONS] <TABLE> [FILE]\n       twofold export [OPTIONS] --query <SQL> [FILE]"
)]
pub struct Export {
    #[command(flatten)]
    api: Api,
    /// Table or view, as TABLE or DATABASE.TABLE
    #[arg(required_unless_present = "query")]
    table: Option<String>,
    /// File to create or replace, or - for standard output [default: -]
    #[arg(conflicts_with = "query")]
    file: Option<String>,
    /// Export the result of this query instead of a table
    #[arg(short, long, value_name = "SQL")]
    query: Option<String>,
    /// Database of tables that are named without one [default: twofold for TABLE, none for --query]
    #[arg(short, long, value_name = "NAME")]
    database: Option<String>,
    /// Field delimiter, or `tab`
    #[arg(long, default_value = ",", value_name = "CHARACTER", value_parser = super::delimiter)]
    delimiter: u8,
    /// Start with a byte order mark, by which Excel recognizes UTF-8
    #[arg(long)]
    bom: bool,
    /// Do not put an apostrophe before text that a spreadsheet would run as a formula
    #[arg(long)]
    no_formula_escape: bool,
}

impl Export {
    /// Runs the export.
    pub async fn run(self) -> Result<ExitCode, Failure> {
        // With --query, the only positional argument is the file.
        let file = if self.query.is_some() { &self.table } else { &self.file };
        let file = file.as_deref().filter(|file| *file != "-");
        let name = file.unwrap_or("standard output");
        let cannot_write = |error: io::Error| Failure(format!("cannot write {name}: {error}"));
        let mut destination = Destination::open(file.map(Path::new)).map_err(cannot_write)?;
        let has_bar = io::stderr().is_terminal() && (file.is_some() || !io::stdout().is_terminal());
        match interruptible(self.copy(&mut destination, has_bar)).await {
            Ok(Ok(rows)) => {
                destination.finish().map_err(cannot_write)?;
                if file.is_some() {
                    println!("exported {} to {name}", counted(rows, "row"));
                }
                Ok(ExitCode::SUCCESS)
            }
            // A reader such as `head` has had enough.
            Ok(Err(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(ExitCode::FAILURE),
            Ok(Err(error)) => Err(Failure(format!("{}. {}", cannot_write(error).0, destination.abandon()))),
            Err(Failure(cause)) => {
                Err(Failure(format!("{}. {}", cause.trim_end_matches('.'), destination.abandon())))
            }
        }
    }

    /// Returns the number of rows, or the error of the destination.
    async fn copy(&self, destination: &mut Destination, has_bar: bool) -> Result<io::Result<usize>, Failure> {
        let mut session = Session::open_for_tool(&self.api).await?;
        // A user's query must mean the same as in `twofold sql`.
        let mode = if self.query.is_some() { ", sql_mode = DEFAULT" } else { "" };
        session.rows(format!("SET transaction_isolation = 'REPEATABLE-READ'{mode}")).await?;
        if let Some(database) = &self.database {
            session.rows(format!("USE {}", quoted(database))).await?;
        }
        session.rows("START TRANSACTION READ ONLY, WITH CONSISTENT SNAPSHOT".into()).await?;
        let (sql, total) = match (&self.query, &self.table) {
            (Some(query), _) if sql::count_statements(query) == 1 => (query.clone(), None),
            (None, Some(table)) => {
                let table = table_in_sql(table, self.database.as_deref().unwrap_or(DEFAULT_DATABASE));
                table_query(&mut session, &table, has_bar).await?
            }
            _ => return Err(Failure("--query takes exactly one statement".into())),
        };
        let bar = if has_bar { progress(total, "{human_pos} rows") } else { ProgressBar::hidden() };
        let mut encoder = Encoder {
            delimiter: self.delimiter,
            escapes_formulas: !self.no_formula_escape,
            kinds: Vec::new(),
        };
        session.send(SqlRequest { sql, ..SqlRequest::default() }).await;
        loop {
            let (response, mut text) = (session.receive().await?, Vec::new());
            if let Some(error) = response.outcome.as_ref().and_then(|outcome| outcome.error.as_ref()) {
                return Err(Failure(error.message.clone()));
            }
            if !response.columns.is_empty() {
                text.extend_from_slice(if self.bom { "\u{feff}".as_bytes() } else { b"" });
                encoder.header(
                    response.columns.iter().map(|column| (&*column.name, &*column.r#type)),
                    &mut text,
                );
            } else if encoder.kinds.is_empty() {
                return Err(Failure("the statement is not a query".into()));
            }
            response.rows.iter().for_each(|row| encoder.row(&row.values, &mut text));
            if let Err(error) = destination.write(text).await {
                return Ok(Err(error));
            }
            bar.inc(response.rows.len() as u64);
            if let Some(outcome) = response.outcome {
                bar.finish_and_clear();
                outcome
                    .warnings
                    .iter()
                    .for_each(|warning| eprintln!("warning {}: {}", warning.mysql_number, warning.message));
                return Ok(Ok(bar.position() as usize));
            }
        }
    }
}

/// The query for all stored values of a table in the order of its primary key, and the number of rows if `counts`.
async fn table_query(
    session: &mut Session,
    table: &str,
    counts: bool,
) -> Result<(String, Option<u64>), Failure> {
    // For a dump, a table lists the column of expiry times if it needs that.
    session.rows(format!("{DUMP_BEGINNING}'")).await?;
    // This fails for system tables. The query itself reports any other cause.
    let key =
        session.rows(format!("SHOW INDEX FROM {table} WHERE Key_name = 'PRIMARY'")).await.unwrap_or_default();
    let key: Vec<String> = key.iter().filter_map(|row| row.get(4)?.as_deref().map(quoted)).collect();
    let order = if key.is_empty() { String::new() } else { format!(" ORDER BY {}", key.join(", ")) };
    let columns = session.rows(format!("SHOW COLUMNS FROM {table}")).await?;
    let invisible = columns.iter().filter_map(|row| match &row[..] {
        [Some(name), .., Some(extra)] if extra.contains("INVISIBLE") && !extra.contains(" GENERATED") => {
            Some(format!(", {}", quoted(name)))
        }
        _ => None,
    });
    let invisible: String = invisible.collect();
    let count = if counts {
        session.rows(format!("SELECT CAST(COUNT(*) AS CHAR) FROM {table}")).await?
    } else {
        Vec::new()
    };
    Ok((
        format!("SELECT *{invisible} FROM {table}{order}"),
        count.iter().flatten().flatten().find_map(|count| count.parse().ok()),
    ))
}

/// Writes the rows of one result.
struct Encoder {
    delimiter: u8,
    escapes_formulas: bool,
    kinds: Vec<Kind>,
}

impl Encoder {
    /// Writes the header for columns with these names and types.
    fn header<'c>(&mut self, columns: impl Iterator<Item = (&'c str, &'c str)>, out: &mut Vec<u8>) {
        for (name, sql_type) in columns {
            out.extend((!self.kinds.is_empty()).then_some(self.delimiter));
            self.kinds.push(Kind::of(sql_type));
            self.field(name, true, out);
        }
        out.push(b'\n');
    }

    fn row(&self, values: &[Value], out: &mut Vec<u8>) {
        let is_null = |value: &Value| matches!(value.kind, None | Some(ValueKind::NullValue(_)));
        // Otherwise the row would be an empty one, which an import skips.
        if values.iter().all(is_null) {
            out.extend_from_slice(NULL.as_bytes());
        }
        let mut has_escape = false;
        for (position, (value, kind)) in values.iter().zip(&self.kinds).enumerate() {
            out.extend((position > 0).then_some(self.delimiter));
            let mut number = match &value.kind {
                None | Some(ValueKind::NullValue(_)) => continue,
                Some(ValueKind::TextValue(text)) => {
                    has_escape |=
                        self.field(text, matches!(kind, Kind::Text | Kind::Json | Kind::Binary), out);
                    continue;
                }
                Some(ValueKind::BytesValue(bytes)) => {
                    out.extend_from_slice(b"0x");
                    // Writing to a vector cannot fail.
                    let _ = bytes.iter().try_for_each(|byte| write!(out, "{byte:02X}"));
                    continue;
                }
                Some(ValueKind::BoolValue(flag)) => u8::from(*flag).to_string(),
                Some(ValueKind::IntValue(number)) => number.to_string(),
                Some(ValueKind::UintValue(number)) => number.to_string(),
                Some(ValueKind::FloatValue(number)) if *kind == Kind::Float => {
                    format!("{:?}", *number as f32)
                }
                Some(ValueKind::FloatValue(number)) => format!("{number:?}"),
            };
            // Between semicolons, 1.234 could be read as a whole number with a digit group.
            if self.delimiter == b';'
                && number.split_once('.').is_some_and(|(_, rest)| rest.len() == 3 && !rest.contains('e'))
            {
                number.push('0');
            }
            self.field(&number, false, out);
        }
        out.extend_from_slice(if has_escape { formula::MARKED_ROW_END } else { b"\n" });
    }

    /// Returns whether it has escaped a formula.
    fn field(&self, text: &str, is_free_text: bool, out: &mut Vec<u8>) -> bool {
        let prefix = if is_free_text && self.escapes_formulas { formula::prefix(text) } else { "" };
        // Other common delimiters are quoted too, because a spreadsheet may assume one of them.
        let needs_quotes = text.is_empty()
            || text == NULL
            || text.trim() != text
            || !prefix.is_empty()
            || text.bytes().any(|byte| byte == self.delimiter || b"\",;|\t\r\n".contains(&byte));
        match needs_quotes {
            true => out.extend(
                ["\"", prefix, &text.replace('"', "\"\""), "\""].iter().flat_map(|part| part.bytes()),
            ),
            false => out.extend_from_slice(text.as_bytes()),
        }
        !prefix.is_empty()
    }
}

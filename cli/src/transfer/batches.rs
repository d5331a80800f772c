//! Turns a file into batches of rows for INSERT.

use std::io::{BufRead, BufReader, Cursor, Read};

use twofold_grpc::v1 as pb;
use twofold_proto::error::counted;

use super::{
    column::{Column, Kind, Notation, Value},
    dates::{self, Clue, Dates},
    decode::decoded,
    header::{self, Target},
    import::{DecimalMark, Format},
    numbers::Numbers,
    records::{Field, Record, Records},
    replay::{Recorder, Replay},
};

/// Bytes at the start of a file in which the header is looked for.
const START_BYTES: u64 = 256 << 10;
/// A batch is full with this many rows or bytes.
const BATCH_ROWS: usize = 2000;
const BATCH_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub struct Row {
    pub line: u64,
    pub last_line: u64,
    /// The values in parentheses.
    pub sql: String,
    pub parameters: Vec<pb::Value>,
}

pub struct Batches<'r> {
    records: Records<Box<dyn BufRead + 'r>>,
    /// Records that were read ahead, and come first.
    replay: Option<Replay>,
    columns: Vec<Column>,
    targets: Vec<Target>,
    notation: Notation,
    /// Records that start before this line are skipped.
    first_line: u64,
    /// What the user should know about how the file is read.
    pub notes: Vec<String>,
}

const EXPIRY: &str = "_expiry_ms";

impl<'r> Batches<'r> {
    /// Reads the start of a file for a table with these columns.
    pub fn open(
        input: impl Read + 'r,
        format: &Format,
        mut columns: Vec<Column>,
    ) -> Result<Batches<'r>, String> {
        let (mut input, mut start) =
            (decoded(input, format.encoding).map_err(|error| error.to_string())?, Vec::new());
        input.by_ref().take(START_BYTES).read_to_end(&mut start).map_err(|error| error.to_string())?;
        // Any table takes the expiry times of an export, although it lists no such column.
        let names_expiry = start
            .split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_')
            .any(|word| word == EXPIRY.as_bytes());
        if names_expiry && columns.iter().all(|column| column.name != EXPIRY) {
            let (name, kind) = (EXPIRY.to_owned(), Kind::of("bigint"));
            columns.push(Column { name, kind, is_nullable: true, has_default: false, is_generated: false });
        }
        let (mut notes, ignores_unknown) = (Vec::new(), format.ignore_unknown_columns);
        let (delimiter, targets, header) = if format.columns.is_empty() {
            let header = header::find(&start, format.delimiter, &columns)?;
            let targets = header::targets(&header.names, &columns, ignores_unknown);
            if header.titles > 0 {
                notes.push(format!(
                    "skipping {} above the header on line {}",
                    counted(header.titles, "row"),
                    header.line
                ));
            }
            (
                header.delimiter,
                targets.map_err(|cause| format!("line {}: {cause}", header.line))?,
                Some(header),
            )
        } else {
            let mut targets = header::targets(&format.columns, &columns, ignores_unknown)
                .map_err(|cause| format!("--columns: {cause}"))?;
            targets
                .iter_mut()
                .filter(|target| **target == Target::Unnamed)
                .for_each(|target| *target = Target::Ignored);
            (format.delimiter.unwrap_or_else(|| header::delimiter_for(&start, targets.len())), targets, None)
        };
        let is_missing = |at: &usize| !columns[*at].is_generated && !targets.contains(&Target::Column(*at));
        let missing: Vec<&str> = (0..columns.len()).filter(is_missing).map(|at| &*columns[at].name).collect();
        if !missing.is_empty() {
            notes.push(format!("using the defaults of columns that the file lacks: {}", missing.join(", ")));
        }
        let input: Box<dyn BufRead> =
            Box::new(BufReader::with_capacity(64 << 10, Cursor::new(start).chain(input)));
        let mut records = Records::new(input, delimiter);
        if let Some(header) = header {
            while records.read()?.is_some_and(|record| record.line < header.line) {}
            records.is_padded = header.is_padded;
        }
        let mark = format.decimal_mark.map(|mark| if mark == DecimalMark::Comma { ',' } else { '.' });
        let notation = Notation {
            numbers: Numbers { mark, prefers_comma: delimiter == b';' },
            dates: Dates { format: format.date_format.clone(), order: None },
            has_utc_timestamps: format.time_zone.is_none(),
            nulls: format.null.clone(),
            escapes_formulas: (format.formula_escape || format.no_formula_escape)
                .then_some(format.formula_escape),
        };
        Ok(Batches { records, replay: None, columns, targets, notation, first_line: format.from_line, notes })
    }

    /// The columns that each row has values for.
    pub fn columns(&self) -> impl Iterator<Item = &Column> {
        self.targets.iter().filter_map(|target| self.column(target))
    }

    fn column(&self, target: &Target) -> Option<&Column> {
        if let Target::Column(at) = target { self.columns.get(*at) } else { None }
    }

    /// The next batch, of at most `limit` rows. It is empty at the end of the file.
    pub fn read(&mut self, limit: usize) -> Result<Vec<Row>, String> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while rows.len() < limit.min(BATCH_ROWS)
            && bytes < BATCH_BYTES
            && let Some(record) = self.next_record()?
        {
            if record.line >= self.first_line && !self.is_empty(&record) {
                bytes += record.fields.iter().map(|field| field.text.len() + 8).sum::<usize>();
                rows.push(self.row(&record)?);
            }
        }
        Ok(rows)
    }

    /// At the first date that needs the order of day and month, this reads ahead until another date proves it.
    fn next_record(&mut self) -> Result<Option<Record>, String> {
        if let Some(record) = self.replay.as_mut().map_or(Ok(None), Replay::read)? {
            return Ok(Some(record));
        }
        self.replay = None;
        let Some(record) = self.records.read()? else { return Ok(None) };
        if self.note_order(&record) && record.line >= self.first_line {
            let mut recorder = Recorder::default();
            while self.notation.dates.order.is_none()
                && let Some(later) = self.records.read()?
            {
                self.note_order(&later);
                recorder.push(&later)?;
            }
            self.replay = Some(recorder.finish()?);
        }
        Ok(Some(record))
    }

    /// Takes the order of day and month from a record that proves it. Returns whether the record needs an order that is still unknown.
    fn note_order(&mut self, record: &Record) -> bool {
        if self.notation.dates.order.is_some() || self.notation.dates.format.is_some() {
            return false;
        }
        let mut is_needed = false;
        for (field, target) in record.fields.iter().zip(&self.targets) {
            let column = self
                .column(target)
                .filter(|column| matches!(column.kind, Kind::Date | Kind::DateTime | Kind::Timestamp));
            match column.and_then(|_| dates::clue(field.text.trim())) {
                Some(Clue::Proves(order, separator)) => {
                    self.notation.dates.order = Some((order, separator, record.line));
                    return false;
                }
                Some(Clue::Ambiguous) => is_needed = true,
                None => {}
            }
        }
        is_needed
    }

    /// Whether a record is an empty row of a spreadsheet. Quoted empty strings are data if all columns are text.
    fn is_empty(&self, record: &Record) -> bool {
        record.fields.iter().all(|field| field.text.trim().is_empty())
            && (record.fields.iter().all(|field| !field.is_quoted)
                || record.fields.iter().all(|field| field.is_quoted)
                    && self.columns().any(|column| column.kind != Kind::Text))
    }

    fn row(&mut self, record: &Record) -> Result<Row, String> {
        let Record { line, last_line, fields, is_marked } = record;
        let expected =
            self.targets.iter().rposition(|target| *target != Target::Unnamed).map_or(0, |last| last + 1);
        let is_filled = |field: &Field| !field.text.trim().is_empty();
        if fields.len() < expected || fields.iter().skip(self.targets.len()).any(is_filled) {
            let advice = if fields.len() > expected {
                "; put quotes around values that contain the delimiter"
            } else {
                ""
            };
            return Err(format!(
                "line {line}: {} instead of {expected}{advice}",
                counted(fields.len(), "field")
            ));
        }
        let mut row = Row { line: *line, last_line: *last_line, sql: String::new(), parameters: Vec::new() };
        for (position, (field, target)) in fields.iter().zip(&self.targets).enumerate() {
            let column = match target {
                Target::Column(at) => &self.columns[*at],
                Target::Unnamed if is_filled(field) => {
                    let (number, text) = (position + 1, shortened(&field.text));
                    return Err(format!(
                        "line {line}: field {number} ({text}) has no name in the header; name it, or use --ignore-unknown-columns"
                    ));
                }
                Target::Unnamed | Target::Ignored => continue,
            };
            let wrong =
                |cause| format!("line {line}, column `{}`: {} {cause}", column.name, shortened(&field.text));
            row.sql.push(if row.sql.is_empty() { '(' } else { ',' });
            match column.value(field, *is_marked, &mut self.notation).map_err(wrong)? {
                Value::Literal(literal) => row.sql += &literal,
                Value::Parameter(kind) => {
                    row.sql.push('?');
                    row.parameters.push(pb::Value { kind: Some(kind) });
                }
            }
        }
        row.sql.push(')');
        Ok(row)
    }
}

/// The start of a value in quotes, with control characters escaped.
fn shortened(text: &str) -> String {
    let start: String = text.chars().take(60).collect();
    format!("{start:?}{}", if start.len() < text.len() { "…" } else { "" })
}

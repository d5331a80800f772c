//! Formats the events of consecutive calls as one stream of JSON Lines.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    time::{Duration, Instant},
};

use base64::{display::Base64Display, prelude::BASE64_STANDARD};
use jiff::Timestamp;
use serde_json::json;
use twofold_grpc::v1::{
    RowChange, SchemaChange, Value, row_change,
    schema_change::{self, Action, Object},
    subscribe_response::Event,
    value::Kind,
};
use twofold_proto::{catalog::DeclaredType, ids::Epoch};

/// The interval between printed checkpoints that follow no change.
const IDLE_CHECKPOINT: Duration = Duration::from_secs(30);

/// Names are held as JSON strings.
struct Table {
    name: String,
    key: Vec<Column>,
    columns: Vec<Column>,
}

struct Column {
    name: String,
    is_float32: bool,
    /// Whether its integers are strings, because a parser that uses doubles could round them.
    is_wide: bool,
}

/// The state of the output.
#[derive(Default)]
pub(super) struct Lines {
    /// The latest token, whether or not it was printed.
    pub token: Option<String>,
    /// Whether any call has got as far as `Started`.
    pub has_started: bool,
    /// Whether lines follow the last printed token.
    has_pending: bool,
    token_printed: Option<Instant>,
    tables: BTreeMap<String, Table>,
}

impl Lines {
    /// Prepares for a call that resumes after [`Lines::token`], or starts over if there is none.
    pub fn begin_call(&mut self, out: &mut Vec<u8>) {
        self.tables.clear();
        if std::mem::take(&mut self.has_pending) {
            out.extend(b"{\"type\":\"rollback\"}\n");
        }
    }

    pub fn write(&mut self, event: Event, out: &mut Vec<u8>) -> io::Result<()> {
        match event {
            Event::Schema(change) => {
                self.define(&change);
                if change.action() != Action::Existing || self.token.is_none() {
                    self.has_pending = true;
                    write_schema(&change, out)?;
                }
            }
            Event::Started(_) if self.token.is_some() => {}
            Event::Started(started) => {
                if self.tables.is_empty() {
                    eprintln!("twofold: no readable table matches yet; waiting for one to be created");
                }
                writeln!(out, r#"{{"type":"start","token":{}}}"#, json!(started.resume_token))?;
                (self.has_started, self.has_pending) = (true, started.resume_token.is_none());
                (self.token, self.token_printed) = (started.resume_token, Some(Instant::now()));
            }
            Event::Rows(changes) => {
                self.has_pending = true;
                let moment = moment(changes.epoch, changes.time_ms);
                for row in &changes.rows {
                    let unknown = || {
                        io::Error::other(format!("the API node sent no definition of table `{}`", row.table))
                    };
                    write_row(self.tables.get(&row.table).ok_or_else(unknown)?, row, &moment, out)?;
                }
            }
            Event::Checkpoint(checkpoint) => {
                if self.has_pending || self.token_printed.is_none_or(|at| at.elapsed() >= IDLE_CHECKPOINT) {
                    let moment = moment(checkpoint.epoch, checkpoint.time_ms);
                    writeln!(
                        out,
                        r#"{{"type":"checkpoint"{moment},"token":{}}}"#,
                        json!(checkpoint.resume_token)
                    )?;
                    (self.has_pending, self.token_printed) = (false, Some(Instant::now()));
                }
                self.token = Some(checkpoint.resume_token);
            }
        }
        Ok(())
    }

    fn define(&mut self, change: &SchemaChange) {
        if change.object() != Object::Table {
            return;
        }
        self.tables.remove(if change.action() == Action::Renamed { &change.old_name } else { &change.name });
        if change.action() != Action::Dropped {
            let key = change
                .primary_key
                .iter()
                .filter_map(|name| change.columns.iter().find(|column| column.name == *name));
            let (key, columns) =
                (key.map(Column::new).collect(), change.columns.iter().map(Column::new).collect());
            self.tables
                .insert(change.name.clone(), Table { name: json!(change.name).to_string(), key, columns });
        }
    }
}

impl Column {
    fn new(column: &schema_change::Column) -> Column {
        let declared = DeclaredType::named(&column.r#type);
        let is_wide = match declared {
            DeclaredType::Integer { bytes, .. } => bytes == 8,
            DeclaredType::Bit(bits) => u32::from(bits) > f64::MANTISSA_DIGITS,
            _ => false,
        };
        Column {
            name: json!(column.name).to_string(),
            is_wide,
            is_float32: matches!(declared, DeclaredType::Float(..)),
        }
    }

    fn write(&self, value: &Kind, out: &mut Vec<u8>) -> io::Result<()> {
        match value {
            Kind::NullValue(_) => out.extend(b"null"),
            Kind::BoolValue(value) => serde_json::to_writer(out, value)?,
            Kind::IntValue(value) if self.is_wide => write!(out, "\"{value}\"")?,
            Kind::UintValue(value) if self.is_wide => write!(out, "\"{value}\"")?,
            Kind::IntValue(value) => serde_json::to_writer(out, value)?,
            Kind::UintValue(value) => serde_json::to_writer(out, value)?,
            Kind::FloatValue(value) if self.is_float32 => serde_json::to_writer(out, &(*value as f32))?,
            Kind::FloatValue(value) => serde_json::to_writer(out, value)?,
            Kind::TextValue(text) => serde_json::to_writer(out, text)?,
            Kind::BytesValue(bytes) => write!(out, "\"{}\"", Base64Display::new(bytes, &BASE64_STANDARD))?,
        }
        Ok(())
    }
}

/// The members `epoch` and `time`, after a comma. Copies and existing definitions have neither.
fn moment(epoch: u64, time_ms: u64) -> String {
    match Timestamp::from_millisecond(time_ms as i64) {
        Ok(time) if time_ms > 0 => format!(r#","epoch":"{}","time":"{time:.3}""#, Epoch(epoch)),
        _ => String::new(),
    }
}

fn separator(position: usize) -> &'static str {
    if position == 0 { "" } else { "," }
}

/// Omits unavailable values.
fn write_object(columns: &[Column], values: &[Value], out: &mut Vec<u8>) -> io::Result<()> {
    let present =
        columns.iter().zip(values).filter_map(|(column, value)| Some((column, value.kind.as_ref()?)));
    out.push(b'{');
    for (position, (column, value)) in present.enumerate() {
        write!(out, "{}{}:", separator(position), column.name)?;
        column.write(value, out)?;
    }
    out.write_all(b"}")
}

fn write_row(table: &Table, row: &RowChange, moment: &str, out: &mut Vec<u8>) -> io::Result<()> {
    let kind = match row.kind() {
        row_change::Kind::Copy => "copy",
        row_change::Kind::Write => "write",
        row_change::Kind::Delete => "delete",
        row_change::Kind::Unspecified => {
            return Err(io::Error::other("unknown kind of row change; upgrade this command"));
        }
    };
    write!(out, r#"{{"type":"{kind}","table":{}{moment},"key":"#, table.name)?;
    write_object(&table.key, &row.key, out)?;
    if !row.values.is_empty() {
        out.extend(br#","row":"#);
        write_object(&table.columns, &row.values, out)?;
    }
    if !row.unavailable.is_empty() {
        let names: Vec<&str> =
            row.unavailable.iter().filter_map(|&at| Some(&*table.columns.get(at as usize)?.name)).collect();
        write!(out, r#","unavailable":[{}]"#, names.join(","))?;
    }
    if row.expire_at_ms != 0 {
        write!(out, r#","expire_at_ms":{}"#, row.expire_at_ms)?;
    }
    out.write_all(b"}\n")
}

fn write_schema(change: &SchemaChange, out: &mut Vec<u8>) -> io::Result<()> {
    let [action, object] =
        [change.action().as_str_name(), change.object().as_str_name()].map(str::to_lowercase);
    let (name, moment) = (json!(change.name), moment(change.epoch, change.time_ms));
    write!(out, r#"{{"type":"schema","action":"{action}","object":"{object}","name":{name}{moment}"#)?;
    for (member, text) in [("old_name", &change.old_name), ("definition", &change.definition)] {
        if !text.is_empty() {
            write!(out, r#","{member}":{}"#, json!(text))?;
        }
    }
    if !change.columns.is_empty() {
        write!(out, r#","primary_key":{},"columns":["#, json!(change.primary_key))?;
        for (position, column) in change.columns.iter().enumerate() {
            let (name, sql_type, nullable) = (json!(column.name), json!(column.r#type), column.nullable);
            write!(out, r#"{}{{"name":{name},"type":{sql_type},"nullable":{nullable}"#, separator(position))?;
            if let Some(Value { kind: Some(initial) }) = &column.initial_value {
                out.extend(br#","initial_value":"#);
                Column::new(column).write(initial, out)?;
            }
            out.push(b'}');
        }
        out.push(b']');
    }
    out.write_all(b"}\n")
}

#[cfg(test)]
mod tests {
    use twofold_grpc::v1::{Checkpoint, Started};

    use super::*;

    /// The types of the lines for a call that starts with this token.
    fn call(lines: &mut Lines, token: Option<&str>, events: &[Event]) -> String {
        let (mut out, started) =
            (Vec::new(), Event::Started(Started { resume_token: token.map(Into::into) }));
        lines.begin_call(&mut out);
        for event in [schema(Action::Existing), started].iter().chain(events) {
            lines.write(event.clone(), &mut out).unwrap();
        }
        let text = String::from_utf8(out).unwrap();
        text.lines().filter_map(|line| line.split('"').nth(3)).collect::<Vec<_>>().join(" ")
    }

    fn schema(action: Action) -> Event {
        Event::Schema(SchemaChange {
            action: action.into(),
            object: Object::Table.into(),
            ..Default::default()
        })
    }

    #[test]
    fn a_reconnection_shows_only_if_lines_are_repeated() {
        let checkpoint =
            |token: &str| Event::Checkpoint(Checkpoint { resume_token: token.into(), ..Default::default() });
        let lines = &mut Lines::default();
        assert_eq!(call(lines, None, &[]), "schema start");
        assert_eq!(
            call(lines, None, &[checkpoint("a"), checkpoint("b")]),
            "rollback schema start checkpoint"
        );
        assert_eq!(lines.token.as_deref(), Some("b"));
        assert_eq!(call(lines, Some("b"), &[schema(Action::Altered)]), "schema");
        assert_eq!(
            call(lines, Some("b"), &[schema(Action::Altered), checkpoint("c")]),
            "rollback schema checkpoint"
        );
    }
}

//! What a client is answered: OK, an error, or columns and rows.

use std::cell::RefCell;

use twofold_expr::{
    charset::{Charset, Encoding},
    declared::NumberFormat,
    error::SqlError,
    kind::Kind,
    temporal,
    types::{NOT_FIXED, SqlType},
    value::Datum,
};
use twofold_proto::row::collation::{Collation, Repertoire};

use super::{
    capability, flag,
    packet::{Packets, Put},
    status,
};

/// A column of a result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ResultColumn {
    /// Its name.
    pub name: String,
    /// The column of a table that it shows, if it is one: database, table, column.
    pub origin: Option<Origin>,
    /// The name under which the statement has the table.
    pub alias: String,
    /// Its type.
    pub sql_type: SqlType,
    /// Whether it may be NULL.
    pub nullable: bool,
    /// The rest of its definition.
    pub details: Details,
}

/// The parts of a column definition that do not follow from its type.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Details {
    /// The flags of a stored column's declaration and indexes; `None` for an expression.
    pub flags: Option<u16>,
    /// The collation of text; `None` if it is made of literals.
    pub collation: Option<Collation>,
    /// The attributes of a stored number.
    pub format: NumberFormat,
    /// Whether it is a spatial column, whose values drivers decode.
    pub is_geometry: bool,
}

/// The encoded definitions of a statement's columns, with the number of the collation that they were encoded for.
#[derive(Debug, Default)]
pub struct DefinitionCache(RefCell<(Option<u16>, Vec<Vec<u8>>)>);

/// The protocol's type for spatial columns.
const GEOMETRY: u8 = 255;

/// The column of a table that a result's column shows.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Origin {
    /// The database.
    pub database: String,
    /// The table.
    pub table: String,
    /// The column.
    pub column: String,
    /// It is in the primary key.
    pub in_key: bool,
    /// It counts by itself.
    pub auto_increment: bool,
}

impl ResultColumn {
    /// One that shows no table's column.
    pub fn computed(name: impl Into<String>, sql_type: SqlType) -> ResultColumn {
        ResultColumn {
            name: name.into(),
            origin: None,
            alias: String::new(),
            sql_type,
            nullable: true,
            details: Details::default(),
        }
    }
}

/// What a statement that gives no rows has done.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Done {
    /// Rows that it changed, or found, if the client wants that.
    pub affected: u64,
    /// The first number that AUTO_INCREMENT chose; 0 if it chose none.
    pub insert_id: u64,
    /// For people.
    pub info: String,
}

/// Writes answers as this client understands them.
#[derive(Clone, Copy, Debug)]
pub struct Answers {
    /// What the client can do.
    pub capabilities: u32,
    /// The state of the session.
    pub status: u16,
    /// How many warnings the statement has given.
    pub warnings: u16,
}

impl Answers {
    fn deprecates_eof(&self) -> bool {
        self.capabilities & capability::DEPRECATE_EOF != 0
    }

    /// It is done.
    pub fn put_ok(&self, packets: &mut Packets, done: &Done) {
        self.put_ok_as(0, packets, done, &[]);
    }

    /// Like [`Answers::put_ok`], or [`Answers::put_end`] without `done`. `changes` is called if the packet can hold changes of the session.
    #[inline]
    pub fn put_outcome(&self, packets: &mut Packets, done: Option<&Done>, changes: impl FnOnce() -> Vec<u8>) {
        match done {
            None if !self.deprecates_eof() => self.put_eof(packets),
            None => self.put_ok_as(0xfe, packets, &Done::default(), &changes()),
            Some(done) => self.put_ok_as(0, packets, done, &changes()),
        }
    }

    fn put_ok_as(&self, first: u8, packets: &mut Packets, done: &Done, changes: &[u8]) {
        packets.put(|out| {
            out.push(first);
            out.put_number(done.affected);
            out.put_number(done.insert_id);
            out.put_u16(self.status | if changes.is_empty() { 0 } else { status::SESSION_STATE_CHANGED });
            out.put_u16(self.warnings);
            // Though the description says otherwise, it has its length before it; nothing at all stands for none.
            if !done.info.is_empty() || !changes.is_empty() {
                out.put_string(done.info.as_bytes());
            }
            if !changes.is_empty() {
                out.put_string(changes);
            }
        });
    }

    fn put_eof(&self, packets: &mut Packets) {
        packets.put(|out| {
            out.push(0xfe);
            out.put_u16(self.warnings);
            out.put_u16(self.status);
        });
    }

    /// The columns of a result; rows follow.
    pub fn put_columns(&self, packets: &mut Packets, columns: &[ResultColumn]) {
        put_header(packets, columns);
        self.put_separator(packets);
    }

    /// Like [`Answers::put_columns`], for the columns that `cache` belongs to.
    pub fn put_cached_columns(
        &self,
        packets: &mut Packets,
        columns: &[ResultColumn],
        cache: &DefinitionCache,
    ) {
        let (encoding, mut cached) = (packets.encoding, cache.0.borrow_mut());
        let id = encoding.map(|encoding| encoding.id);
        if cached.1.is_empty() || cached.0 != id {
            let encode = |column| {
                let mut definition = Vec::with_capacity(64);
                put_definition(&mut definition, column, encoding);
                definition
            };
            *cached = (id, columns.iter().map(encode).collect());
        }
        packets.put(|out| out.put_number(columns.len() as u64));
        cached.1.iter().for_each(|definition| packets.put(|out| out.extend_from_slice(definition)));
        self.put_separator(packets);
    }

    /// Ends a list of column definitions, for clients that expect that.
    pub fn put_separator(&self, packets: &mut Packets) {
        if !self.deprecates_eof() {
            self.put_eof(packets);
        }
    }

    /// The answer to COM_FIELD_LIST.
    pub fn put_fields(&self, packets: &mut Packets, columns: &[ResultColumn]) {
        let encoding = packets.encoding;
        for column in columns {
            packets.put(|out| {
                put_definition(out, column, encoding);
                // The default value: NULL, as of columns that have none.
                out.push(0xfb);
            });
        }
        self.put_end(packets);
    }

    /// There are no more rows.
    pub fn put_end(&self, packets: &mut Packets) {
        self.put_outcome(packets, None, Vec::new);
    }

    /// A statement is prepared under this number.
    pub fn put_prepared(
        &self,
        packets: &mut Packets,
        statement: u32,
        parameters: u16,
        columns: &[ResultColumn],
    ) {
        packets.put(|out| {
            out.push(0);
            out.put_u32(statement);
            out.put_u16(columns.len() as u16);
            out.put_u16(parameters);
            out.push(0);
            out.put_u16(self.warnings);
        });
        let text = SqlType::Varchar(0);
        let placeholders: Vec<ResultColumn> =
            (0..parameters).map(|_| ResultColumn::computed("?", text)).collect();
        for list in [&placeholders[..], columns].into_iter().filter(|list| !list.is_empty()) {
            put_definitions(packets, list);
            self.put_separator(packets);
        }
    }

    /// Whether another result follows.
    pub fn with_more(self, more: bool) -> Answers {
        Answers { status: self.status | if more { status::MORE_RESULTS } else { 0 }, ..self }
    }
}

/// It has failed.
pub fn put_error(packets: &mut Packets, error: &SqlError) {
    let charset = packets.charset();
    packets.put(|out| {
        out.push(0xff);
        out.put_u16(error.code.number);
        out.push(b'#');
        out.extend_from_slice(error.state().as_bytes());
        // MySQL's own messages are shorter, and clients have buffers for them.
        out.extend_from_slice(&charset.encode(excerpt(&error.text, 500)));
    });
}

/// So many bytes of a text at most.
fn excerpt(text: &str, most: usize) -> &str {
    let end = (0..=most.min(text.len())).rev().find(|&end| text.is_char_boundary(end));
    &text[..end.unwrap_or(0)]
}

/// The number of columns and their definitions. [`Answers::put_separator`] and rows follow, or the end if a cursor holds the rows.
pub fn put_header(packets: &mut Packets, columns: &[ResultColumn]) {
    packets.put(|out| out.put_number(columns.len() as u64));
    put_definitions(packets, columns);
}

fn put_definitions(packets: &mut Packets, columns: &[ResultColumn]) {
    let encoding = packets.encoding;
    for column in columns {
        packets.put(|out| put_definition(out, column, encoding));
    }
}

fn put_definition(out: &mut Vec<u8>, column: &ResultColumn, encoding: Option<Encoding>) {
    let none = Origin::default();
    let origin = column.origin.as_ref().unwrap_or(&none);
    let charset = encoding.map_or(Charset::Binary, |encoding| encoding.charset);
    for name in ["def", &origin.database, &column.alias, &origin.table, &column.name, &origin.column] {
        out.put_string(&charset.encode(name));
    }
    let (sql_type, is_computed) = (column.sql_type, column.details.flags.is_none());
    let (id, width) = if sql_type.is_text() && (sql_type != SqlType::Json || is_computed) {
        // Unconverted text is UTF-8, also that of a latin1 column.
        let stored =
            column.details.collation.filter(|collation| collation.repertoire() != Repertoire::Latin1);
        let sent = encoding.unwrap_or_else(|| stored.map(Encoding::of).unwrap_or_default());
        let width = match sql_type {
            SqlType::Text(bytes) => bytes.saturating_mul(charset.char_bytes()),
            _ => sql_type.display_width() / 4 * sent.charset.char_bytes(),
        };
        (sent.id, width)
    } else {
        (super::collation::BINARY, column.details.format.width(sql_type))
    };
    let is_string = sql_type.is_text() || sql_type.is_binary();
    let decimals = column.details.format.digits.map_or(sql_type.decimals(), |(_, scale)| scale);
    out.push(0x0c);
    out.put_u16(id);
    out.put_u32(width);
    out.push(if column.details.is_geometry { GEOMETRY } else { sql_type.kind() as u8 });
    out.put_u16(flags(column, origin));
    out.push(if is_string && is_computed { NOT_FIXED } else { decimals });
    out.put_u16(0);
}

fn flags(column: &ResultColumn, origin: &Origin) -> u16 {
    let (sql_type, is_stored) = (column.sql_type, column.details.flags.is_some());
    let is_binary = match sql_type {
        SqlType::Json => true,
        // Connector/J returns a TINYINT(1) with this flag as bytes.
        SqlType::Bool | SqlType::Bit(_) => false,
        _ if sql_type.is_text() => column.details.collation.is_some_and(Collation::is_by_code_point),
        _ => !(sql_type.is_number() && is_stored),
    };
    let (stored, format) = (column.details.flags.unwrap_or(0), column.details.format);
    stored
        | flag::when(!column.nullable, flag::NOT_NULL)
        | flag::when(origin.in_key, flag::PRIMARY_KEY | flag::PART_OF_KEY)
        | flag::when(origin.auto_increment, flag::AUTO_INCREMENT)
        | flag::when(is_binary, flag::BINARY)
        | flag::when(sql_type.is_unsigned() || format.unsigned, flag::UNSIGNED)
        | flag::when(is_stored && sql_type.is_long(), flag::BLOB)
        | flag::when(is_stored && sql_type == SqlType::Year || format.zerofill, flag::ZEROFILL)
        | flag::when(is_stored && matches!(sql_type, SqlType::Enum(_)) && stored & flag::SET == 0, flag::ENUM)
}

/// A row of a query's result.
pub fn put_text_row(packets: &mut Packets, columns: &[ResultColumn], row: &[Datum]) {
    let charset = packets.charset();
    packets.put(|out| {
        for (column, datum) in columns.iter().zip(row) {
            put_text(out, column, datum, charset);
        }
    });
}

/// Appends a value to a row of the text protocol.
pub fn put_text(out: &mut Vec<u8>, column: &ResultColumn, datum: &Datum, charset: Charset) {
    let (sql_type, is_plain) = (column.sql_type, !column.details.format.zerofill);
    // A utf8mb3 client gets its own literals back as it sent them.
    let is_literal = charset == Charset::Utf8mb3 && column.details.collation.is_none();
    match datum {
        Datum::Null => out.push(0xfb),
        Datum::Text(text) | Datum::Json(text, _)
            if charset == Charset::Utf8mb4 || is_literal || sql_type.is_binary() =>
        {
            out.put_string(text.as_bytes())
        }
        Datum::Text(text) | Datum::Json(text, _) => out.put_string(&charset.encode(text)),
        Datum::Binary(bytes) => out.put_string(bytes),
        other if let SqlType::Bit(bits) = sql_type => out.put_string(&other.bit_bytes(bits)),
        Datum::Int(value) if is_plain => out.put_string(itoa::Buffer::new().format(*value).as_bytes()),
        Datum::UInt(value) if is_plain && sql_type != SqlType::Year => {
            out.put_string(itoa::Buffer::new().format(*value).as_bytes())
        }
        Datum::Date(days) if is_plain => put_short(out, |out| temporal::put_date(*days, out)),
        Datum::DateTime(at) if is_plain => {
            put_short(out, |out| temporal::put_date_time(*at, sql_type.decimals(), out))
        }
        other => out.put_string(column.details.format.render(other, sql_type).as_bytes()),
    }
}

/// Appends a string of at most 250 bytes, whose length takes one byte.
#[inline]
fn put_short(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.push(0);
    write(out);
    out[start] = (out.len() - start - 1) as u8;
}

/// A row of a prepared statement's result.
pub fn put_binary_row(packets: &mut Packets, columns: &[ResultColumn], row: &[Datum]) {
    let charset = packets.charset();
    packets.put(|out| binary_row(out, columns, row, charset));
}

/// Appends the payload of such a row.
pub fn binary_row(out: &mut Vec<u8>, columns: &[ResultColumn], row: &[Datum], charset: Charset) {
    let nulls = begin_binary_row(out, columns.len());
    for (index, (column, datum)) in columns.iter().zip(row).enumerate() {
        if datum.is_null() {
            set_binary_null(out, nulls, index);
        } else {
            put_binary(out, column, datum, charset);
        }
    }
}

/// Appends the header and the null bitmap, whose first two bits are unused. Returns the offset of the bitmap.
#[inline]
pub fn begin_binary_row(out: &mut Vec<u8>, columns: usize) -> usize {
    let nulls = out.len() + 1;
    out.extend_from_slice(&[0, 0]);
    if columns > 6 {
        out.resize(nulls + (columns + 2).div_ceil(8), 0);
    }
    nulls
}

/// Marks a column as NULL in a binary row whose bitmap starts at `nulls`.
#[inline]
pub fn set_binary_null(out: &mut [u8], nulls: usize, column: usize) {
    out[nulls + (column + 2) / 8] |= 1 << ((column + 2) % 8);
}

/// What the column's type says, whatever the value is.
pub fn put_binary(out: &mut Vec<u8>, column: &ResultColumn, datum: &Datum, charset: Charset) {
    let integer = || datum.to_i128().unwrap_or(0) as u64;
    match column.sql_type.kind() {
        Kind::Tiny => out.push(integer() as u8),
        Kind::Short | Kind::Year => out.put_u16(integer() as u16),
        Kind::Long | Kind::Int24 => out.put_u32(integer() as u32),
        Kind::LongLong => out.extend_from_slice(&integer().to_le_bytes()),
        Kind::Float => out.extend_from_slice(&(datum.to_f64() as f32).to_le_bytes()),
        Kind::Double => out.extend_from_slice(&datum.to_f64().to_le_bytes()),
        Kind::Date | Kind::DateTime | Kind::Timestamp | Kind::Time => put_binary_time(out, datum),
        _ => put_text(out, column, datum, charset),
    }
}

fn put_binary_span(out: &mut Vec<u8>, span: i64) {
    let (seconds, micros) = (span.unsigned_abs() / 1_000_000, (span.unsigned_abs() % 1_000_000) as u32);
    if span == 0 {
        return out.push(0);
    }
    out.extend_from_slice(&[if micros == 0 { 8 } else { 12 }, u8::from(span < 0)]);
    out.put_u32((seconds / 86_400) as u32);
    let clock = [seconds / 3600 % 24, seconds / 60 % 60, seconds % 60];
    out.extend_from_slice(&clock.map(|part| part as u8));
    if micros > 0 {
        out.put_u32(micros);
    }
}

fn put_binary_time(out: &mut Vec<u8>, datum: &Datum) {
    let (days, micros) = match datum {
        Datum::Date(days) => (*days, 0),
        Datum::DateTime(at) => temporal::split(*at),
        Datum::Time(span) => return put_binary_span(out, *span),
        _ => return out.push(0),
    };
    let (year, month, day) = temporal::civil(days);
    let seconds = micros / 1_000_000;
    let micros = (micros % 1_000_000) as u32;
    let length = match (seconds, micros) {
        (0, 0) if days == temporal::ZERO_DAY => return out.push(0),
        (0, 0) => 4,
        (_, 0) => 7,
        _ => 11,
    };
    out.push(length);
    out.put_u16(year as u16);
    out.extend_from_slice(&[month as u8, day as u8]);
    if length > 4 {
        out.extend_from_slice(&[(seconds / 3600) as u8, (seconds / 60 % 60) as u8, (seconds % 60) as u8]);
    }
    if length > 7 {
        out.put_u32(micros);
    }
}

#[cfg(test)]
#[path = "result_tests.rs"]
mod tests;

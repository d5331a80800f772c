//! Encodes table maps and row images.

use twofold_expr::{
    charset::Charset, expression::json::normal_column, temporal, types::SqlType, value::Datum,
};
use twofold_proto::{
    catalog::{self, way_back::is_mysql_timestamp},
    row::value::ValueRef,
};

use crate::{
    bytes::Write,
    decimal,
    format::{TABLE_ID_BYTES, column::*, fraction},
    json,
    table::{Column, Table},
};

// The flags of a table map.
const HAS_EXACT_BIT_LENGTHS: u64 = 1;
/// Without it, a replica takes its generated invisible primary key for a column that the rows lack.
const HAS_GENERATED_KEY: u64 = 4;

// The optional fields of a table map.
const SIGNEDNESS: u8 = 1;
const CHARSETS: u8 = 3;
const NAMES: u8 = 4;
const SET_MEMBERS: u8 = 5;
const ENUM_MEMBERS: u8 = 6;
const GEOMETRY_TYPES: u8 = 7;
const PRIMARY_KEY: u8 = 8;
const MEMBER_CHARSETS: u8 = 11;

/// What a rows event does.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RowsKind {
    /// Each row has its old image.
    Delete,
    /// Each row has its old image and its new one.
    Update,
    /// Each row has its new image.
    Insert,
}

/// Encodes the rows of a table.
#[derive(Debug)]
pub struct TableEncoder {
    pub(super) table: Table,
    /// The body of its table map event.
    pub(super) map: Vec<u8>,
    /// The stored JSON columns that are written as text, in their normal form.
    normalized: Vec<u16>,
    /// The stored columns that old images omit.
    omitted: Vec<u16>,
    /// Whether a negative zero is written as zero.
    has_unsigned_zeros: bool,
}

/// Whether an unpartitioned table has what MySQL takes for a generated invisible primary key, whoever has declared it.
pub(super) fn has_generated_key(stored: &catalog::Table) -> bool {
    stored.shown_columns().next().is_some_and(|(at, first)| {
        first.name.eq_ignore_ascii_case("my_row_id")
            && SqlType::of(first) == SqlType::UNSIGNED
            && first.auto_increment
            && first.is_invisible
            && stored.declared_key() == [at as u16]
    })
}

impl Column {
    /// The bytes of its longest string.
    fn string_bytes(&self, characters: u32) -> u32 {
        characters.saturating_mul(self.charset.char_bytes())
    }

    /// The bytes of an ENUM's or a SET's number, or of the length before a string.
    fn width(&self) -> usize {
        match self.sql_type {
            SqlType::Enum(_) if self.is_set => {
                Some(self.members.len().div_ceil(8)).filter(|bytes| *bytes <= 4).unwrap_or(8)
            }
            SqlType::Enum(_) => 1 + usize::from(self.members.len() > 255),
            SqlType::Text(bytes) | SqlType::Blob(bytes) => {
                (u32::BITS - bytes.leading_zeros()).div_ceil(8).max(1) as usize
            }
            SqlType::Char(length)
            | SqlType::Varchar(length)
            | SqlType::Binary(length)
            | SqlType::Varbinary(length) => 1 + usize::from(self.string_bytes(length) > 255),
            _ => 4,
        }
    }

    /// Its type in the log, whose metadata is appended to `metadata`.
    fn describe(&self, metadata: &mut Vec<u8>) -> u8 {
        let width = self.width() as u8;
        let (kind, bytes): (u8, &[u8]) = match self.sql_type {
            SqlType::Null | SqlType::Bool | SqlType::Integer { bytes: 1, .. } => (TINY, &[]),
            SqlType::Integer { bytes: 2, .. } => (SHORT, &[]),
            SqlType::Integer { bytes: 3, .. } => (INT24, &[]),
            SqlType::Integer { bytes: 4, .. } => (LONG, &[]),
            SqlType::Integer { .. } => (LONGLONG, &[]),
            SqlType::Bit(bits) => (BIT, &[bits % 8, bits / 8]),
            SqlType::Decimal { precision, scale } => (DECIMAL, &[precision, scale]),
            SqlType::Float => (FLOAT, &[4]),
            SqlType::Double => (DOUBLE, &[8]),
            SqlType::Char(length) | SqlType::Binary(length) => {
                let bytes = self.string_bytes(length);
                (STRING, &[STRING ^ ((bytes & 0x300) >> 4) as u8, bytes as u8])
            }
            SqlType::Varchar(length) | SqlType::Varbinary(length) => {
                (VARCHAR, &(self.string_bytes(length) as u16).to_le_bytes())
            }
            SqlType::Blob(_) if self.geometry.is_some() => (GEOMETRY, &[width]),
            SqlType::Text(_) | SqlType::Blob(_) => (BLOB, &[width]),
            SqlType::Enum(_) => (STRING, &[if self.is_set { SET } else { ENUM }, width]),
            SqlType::Json => (JSON, &[width]),
            SqlType::Year => (YEAR, &[]),
            SqlType::Date => (DATE, &[]),
            SqlType::Time(digits) => (TIME2, &[digits]),
            SqlType::DateTime(digits) => (DATETIME2, &[digits]),
            SqlType::Timestamp(digits) => (TIMESTAMP2, &[digits]),
        };
        metadata.extend_from_slice(bytes);
        kind
    }

    fn put(&self, value: &ValueRef<'_>, out: &mut Vec<u8>) {
        let (integer, bytes) = (value.as_integer().unwrap_or(0), value.as_bytes().unwrap_or_default());
        let text = if let ValueRef::Text(text) = value { &**text } else { "" };
        let float = if let ValueRef::Float(float) = value { *float } else { 0.0 };
        match self.sql_type {
            SqlType::Null | SqlType::Bool => {
                out.push(if *value == ValueRef::Bool(true) { 1 } else { integer as u8 })
            }
            SqlType::Integer { bytes, .. } => out.little(integer as u64, bytes.into()),
            SqlType::Bit(bits) => out.big(integer as u64, bits.div_ceil(8).into()),
            SqlType::Decimal { precision, scale } => {
                let number = Datum::from_column(value.borrowed(), self.stored_type, self.sql_type);
                decimal::encode(&number.render(self.sql_type), precision, scale, out);
            }
            SqlType::Float => out.extend((float as f32).to_le_bytes()),
            SqlType::Double => out.extend(float.to_le_bytes()),
            SqlType::Binary(_) => {
                out.prefixed(
                    &bytes[..bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)],
                    self.width(),
                );
            }
            SqlType::Char(_) | SqlType::Varchar(_) | SqlType::Text(_) if self.charset == Charset::Latin1 => {
                out.prefixed(&self.charset.encode(text), self.width());
            }
            SqlType::Char(_)
            | SqlType::Varchar(_)
            | SqlType::Text(_)
            | SqlType::Varbinary(_)
            | SqlType::Blob(_) => {
                out.prefixed(bytes, self.width());
            }
            SqlType::Enum(_) => {
                let position = |name: &str| self.members.iter().position(|member| member == name);
                let number = match self.is_set {
                    true => text
                        .split(',')
                        .filter(|_| !text.is_empty())
                        .filter_map(position)
                        .map(|at| 1 << at)
                        .sum(),
                    false => position(text).map_or(0, |at| at as u64 + 1),
                };
                out.little(number, self.width());
            }
            SqlType::Json => out.prefixed(&json::encode(text), self.width()),
            SqlType::Year => out.push((integer - 1900).max(0) as u8),
            SqlType::Date => {
                let (year, month, day) = temporal::civil(integer as i32);
                out.little((year << 9 | month << 5 | day) as u64, 3);
            }
            SqlType::Time(digits) | SqlType::DateTime(digits) | SqlType::Timestamp(digits) => {
                put_time(self.sql_type, digits, integer as i64, out);
            }
        }
    }
}

fn put_time(sql_type: SqlType, digits: u8, micros: i64, out: &mut Vec<u8>) {
    let (bytes, unit) = fraction(digits);
    // The packed hours, minutes and seconds of a span, and its fraction.
    let split = |span: u64| {
        let seconds = span / 1_000_000;
        ((seconds / 3600) << 12 | (seconds / 60 % 60) << 6 | (seconds % 60), span % 1_000_000 / unit)
    };
    match sql_type {
        SqlType::Time(_) => {
            let (whole, part) = split(micros.unsigned_abs());
            let signed = micros.signum() * (whole << (8 * bytes) | part) as i64;
            out.big((signed + (0x80_0000 << (8 * bytes))) as u64, 3 + bytes);
        }
        SqlType::DateTime(_) => {
            let (days, span) = temporal::split(micros);
            let ((year, month, day), (whole, part)) = (temporal::civil(days), split(span as u64));
            out.big(1 << 39 | ((year * 13 + month) << 22 | day << 17) as u64 | whole, 5);
            out.big(part, bytes);
        }
        _ => {
            let micros = if micros == temporal::ZERO { 0 } else { micros as u64 };
            out.big(micros / 1_000_000, 4);
            out.big(micros % 1_000_000 / unit, bytes);
        }
    }
}

/// Appends a bit for each item, in the order of [`u8::reverse_bits`] if `is_reversed`.
fn put_bits(bits: impl Iterator<Item = bool>, is_reversed: bool, out: &mut Vec<u8>) {
    let start = out.len();
    for (at, is_set) in bits.enumerate() {
        out.resize(start + at / 8 + 1, 0);
        out[start + at / 8] |= u8::from(is_set) << if is_reversed { 7 - at % 8 } else { at % 8 };
    }
}

fn put_field(kind: u8, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let mut content = Vec::new();
    write(&mut content);
    if !content.is_empty() {
        out.push(kind);
        out.counted(&content);
    }
}

impl TableEncoder {
    /// The encoder for a stored table that replicas have without partitions.
    pub fn new(stored: &catalog::Table) -> TableEncoder {
        let flags = if has_generated_key(stored) { HAS_GENERATED_KEY } else { 0 };
        TableEncoder::describing(stored, Table::new(stored), flags)
    }

    /// Likewise with partitions. MySQL takes no key of such a table for a generated one.
    pub fn partitioned(stored: &catalog::Table) -> TableEncoder {
        TableEncoder::describing(stored, Table::new(stored), 0)
    }

    /// The encoder for MariaDB, whose JSON is LONGTEXT; `None` if the ordinary one will do. `has_normal_json` is whether SQL shows
    /// documents in their normal form.
    pub fn for_mariadb(stored: &catalog::Table, has_normal_json: bool) -> Option<TableEncoder> {
        let (mut table, mut documents) = (Table::new(stored), Vec::new());
        for column in table.columns.iter_mut().filter(|column| column.sql_type == SqlType::Json) {
            column.sql_type = SqlType::Text(u32::MAX);
            documents.push(column.stored);
        }
        // MariaDB finds a row without a key by its bytes, and drops the sign of a zero whenever it copies the table.
        let has_unsigned_zeros = table.key.is_empty()
            && table.columns.iter().any(|column| matches!(column.sql_type, SqlType::Float | SqlType::Double));
        (!documents.is_empty() || has_unsigned_zeros).then(|| TableEncoder {
            has_unsigned_zeros,
            normalized: if has_normal_json { documents } else { Vec::new() },
            ..TableEncoder::describing(stored, table, 0)
        })
    }

    /// The same for an old MySQL server; `None` unless the table has generated columns and no key. That server would compute those
    /// again in an old image, and then miss a row whose values came from a session with other settings.
    pub fn for_mysql(&self, stored: &catalog::Table) -> Option<TableEncoder> {
        let is_generated = |at: &u16| stored.columns[usize::from(*at)].generated.is_some();
        let omitted: Vec<u16> =
            self.table.columns.iter().map(|column| column.stored).filter(is_generated).collect();
        let is_needed = self.table.key.is_empty() && (1..self.table.columns.len()).contains(&omitted.len());
        is_needed.then(|| TableEncoder {
            table: self.table.clone(),
            map: self.map.clone(),
            normalized: Vec::new(),
            omitted,
            has_unsigned_zeros: false,
        })
    }

    /// Appends the bitmap of the columns in old or in new images.
    pub(super) fn put_present(&self, is_old: bool, out: &mut Vec<u8>) {
        let start = out.len();
        out.resize(start + self.table.columns.len().div_ceil(8), 0xff);
        for (at, _) in self
            .table
            .columns
            .iter()
            .enumerate()
            .filter(|(_, column)| is_old && self.omitted.contains(&column.stored))
        {
            out[start + at / 8] &= !(1 << (at % 8));
        }
    }

    fn describing(stored: &catalog::Table, table: Table, flags: u64) -> TableEncoder {
        let (mut map, mut metadata) = (Vec::new(), Vec::new());
        map.little(stored.id.0.into(), TABLE_ID_BYTES);
        map.little(HAS_EXACT_BIT_LENGTHS | flags, 2);
        for name in [&table.name.database, &table.name.table] {
            map.prefixed(name.as_bytes(), 1);
            map.push(0);
        }
        let types: Vec<u8> = table.columns.iter().map(|column| column.describe(&mut metadata)).collect();
        map.counted(&types);
        map.counted(&metadata);
        put_bits(table.columns.iter().map(|column| column.is_nullable), false, &mut map);

        let typed = || table.columns.iter().zip(types.iter().copied());
        let has_members = |column: &&Column| matches!(column.sql_type, SqlType::Enum(_));
        put_field(SIGNEDNESS, &mut map, |out| {
            let is_numeric = |kind| {
                matches!(kind, TINY | SHORT | INT24 | LONG | LONGLONG | FLOAT | DOUBLE | DECIMAL | YEAR)
            };
            let numbers = typed().filter(|(_, kind)| is_numeric(*kind));
            put_bits(numbers.map(|(column, _)| column.sql_type.is_unsigned()), true, out);
        });
        put_field(CHARSETS, &mut map, |out| {
            let strings = typed()
                .filter(|(column, kind)| matches!(*kind, STRING | VARCHAR | BLOB) && !has_members(column));
            strings.for_each(|(column, _)| out.packed(column.collation.into()));
        });
        put_field(NAMES, &mut map, |out| {
            table.columns.iter().for_each(|column| out.counted(column.name.as_bytes()))
        });
        put_field(GEOMETRY_TYPES, &mut map, |out| {
            table
                .columns
                .iter()
                .filter_map(|column| column.geometry)
                .for_each(|kind| out.packed(kind as u64));
        });
        put_field(MEMBER_CHARSETS, &mut map, |out| {
            table.columns.iter().filter(has_members).for_each(|column| out.packed(column.collation.into()));
        });
        for (field, is_set) in [(SET_MEMBERS, true), (ENUM_MEMBERS, false)] {
            put_field(field, &mut map, |out| {
                for column in
                    table.columns.iter().filter(has_members).filter(|column| column.is_set == is_set)
                {
                    out.packed(column.members.len() as u64);
                    column.members.iter().for_each(|member| out.counted(&column.charset.encode(member)));
                }
            });
        }
        put_field(PRIMARY_KEY, &mut map, |out| table.key.iter().for_each(|&at| out.packed(at as u64)));
        TableEncoder { table, map, normalized: Vec::new(), omitted: Vec::new(), has_unsigned_zeros: false }
    }

    /// The reason why a row has no image, given the values of all its stored columns.
    pub fn obstacle(&self, values: &[ValueRef<'_>]) -> Option<String> {
        let mut instants =
            self.table.columns.iter().filter(|column| matches!(column.sql_type, SqlType::Timestamp(_)));
        let column = instants.find(|column| !is_mysql_timestamp(&values[usize::from(column.stored)]))?;
        Some(format!(
            "the binary log cannot represent a TIMESTAMP outside 1970 to 2038 in column `{}` of table `{}`; correct the row, and \
             seed the replica again",
            column.name, self.table.name
        ))
    }

    /// Appends the image of a row that has no [obstacle](TableEncoder::obstacle).
    pub fn put_row(&self, values: &[ValueRef<'_>], out: &mut Vec<u8>) {
        self.put_image(values, &[], out);
    }

    /// Likewise for a row before its change.
    pub fn put_old_row(&self, values: &[ValueRef<'_>], out: &mut Vec<u8>) {
        self.put_image(values, &self.omitted, out);
    }

    fn put_image(&self, values: &[ValueRef<'_>], omitted: &[u16], out: &mut Vec<u8>) {
        let columns = self
            .table
            .columns
            .iter()
            .filter(|column| !omitted.contains(&column.stored))
            .map(|column| (column, &values[usize::from(column.stored)]));
        put_bits(columns.clone().map(|(_, value)| *value == ValueRef::Null), false, out);
        for (column, value) in columns.filter(|(_, value)| **value != ValueRef::Null) {
            match value {
                ValueRef::Text(text)
                    if self.normalized.contains(&column.stored)
                        && let Some(normal) = normal_column(text) =>
                {
                    out.prefixed(normal.as_bytes(), column.width());
                }
                ValueRef::Float(float) if self.has_unsigned_zeros && *float == 0.0 => {
                    column.put(&ValueRef::Float(0.0), out)
                }
                _ => column.put(value, out),
            }
        }
    }

    /// Whether an update must be logged as a deletion and an insertion, because its unique values may move between rows.
    pub fn moves_unique_value(&self, before: &[ValueRef<'_>], after: &[ValueRef<'_>]) -> bool {
        let mut stored = self.table.unique.iter().map(|&at| usize::from(self.table.columns[at].stored));
        stored.any(|at| before[at] != after[at])
    }
}

//! Decodes row images into SQL literals.

use std::fmt::Write as _;

use twofold_expr::{temporal, types::SqlType};
use twofold_proto::wire::{Malformed, Reader};

use crate::{
    Invalid,
    bytes::Read,
    decimal,
    format::{column::*, fraction},
    json,
    table::{Column, Table, put_bytes, put_float, put_text},
};

pub(super) const NULL: &str = "NULL";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Insert,
    Update,
    Delete,
}

/// The literals of a row's columns.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct Row {
    text: String,
    ends: Vec<u32>,
}

/// A row before and after a change.
pub(super) type Change = (Option<Row>, Option<Row>);

impl Row {
    pub fn literal(&self, column: usize) -> &str {
        let start = column.checked_sub(1).map_or(0, |previous| self.ends[previous]);
        &self.text[start as usize..self.ends[column] as usize]
    }

    /// Appends these columns in parentheses.
    pub fn put(&self, columns: impl Iterator<Item = usize>, out: &mut String) {
        out.push('(');
        for (at, column) in columns.enumerate() {
            out.extend([if at > 0 { "," } else { "" }, self.literal(column)]);
        }
        out.push(')');
    }

    pub fn bytes(&self) -> usize {
        size_of::<Row>() + self.text.len() + size_of_val(&self.ends[..])
    }
}

/// The type and the metadata of each column.
#[derive(Debug)]
pub(super) struct TableMap(Vec<(u8, [u8; 2])>);

impl TableMap {
    /// Reads the rest of a table map event, after the names.
    ///
    /// `is_strict` requires our types. Otherwise an operator may have chosen others that take the same values.
    pub fn parse(reader: &mut Reader<'_>, table: &Table, is_strict: bool) -> Result<TableMap, Invalid> {
        let count = reader.packed()?;
        if count != table.columns.len() as u64 {
            return Err(Invalid(format!(
                "it has {count} columns in the source's log and {} here",
                table.columns.len()
            )));
        }
        let (types, _length) = (reader.bytes(table.columns.len())?, reader.packed()?);
        let column = |(&kind, column): (&u8, &Column)| {
            let metadata = match kind {
                TINY | SHORT | INT24 | LONG | LONGLONG | YEAR | DATE => [0; 2],
                FLOAT | DOUBLE | BLOB | GEOMETRY | VECTOR | JSON | TIMESTAMP2 | DATETIME2 | TIME2 => {
                    [reader.u8()?, 0]
                }
                VARCHAR | BIT | DECIMAL | STRING => [reader.u8()?, reader.u8()?],
                _ => {
                    return Err(Invalid(format!(
                        "column `{}` has the unsupported type {kind}; at the source, remove its compression, or run ALTER TABLE … \
                         FORCE if it has an old temporal format",
                        column.name
                    )));
                }
            };
            match is_strict && kind != logged_type(column) {
                true => {
                    Err(Invalid(format!("column `{}` has another type in the source's log", column.name)))
                }
                false => Ok((kind, metadata)),
            }
        };
        let columns = types.iter().zip(&table.columns).map(column).collect::<Result<_, _>>()?;
        let nullable = reader.bytes(table.columns.len().div_ceil(8))?;
        match (0..)
            .zip(&table.columns)
            .find(|(at, column)| is_strict && has_bit(nullable, *at) != column.is_nullable)
        {
            Some((_, column)) => {
                Err(Invalid(format!("column `{}` differs in NOT NULL in the source's log", column.name)))
            }
            None => Ok(TableMap(columns)),
        }
    }

    /// Reads the rest of a rows event, from its number of columns on.
    pub fn rows(&self, kind: Kind, reader: &mut Reader<'_>, table: &Table) -> Result<Vec<Change>, Invalid> {
        if reader.packed()? != self.0.len() as u64 || self.0.is_empty() {
            return Err(Malformed("rows event").into());
        }
        for _ in 0..if kind == Kind::Update { 2 } else { 1 } {
            let present = reader.bytes(self.0.len().div_ceil(8))?;
            if !(0..self.0.len()).all(|at| has_bit(present, at)) {
                return Err(Invalid::new("a logged row lacks columns; set binlog_row_image to FULL"));
            }
        }
        let mut changes = Vec::new();
        while !reader.is_empty() {
            let before = (kind != Kind::Insert).then(|| self.row(reader, table)).transpose()?;
            changes.push((before, (kind != Kind::Delete).then(|| self.row(reader, table)).transpose()?));
        }
        Ok(changes)
    }

    fn row(&self, reader: &mut Reader<'_>, table: &Table) -> Result<Row, Invalid> {
        let nulls = reader.bytes(self.0.len().div_ceil(8))?;
        let mut row =
            Row { text: String::with_capacity(16 * self.0.len()), ends: Vec::with_capacity(self.0.len()) };
        for (at, (&(kind, metadata), column)) in self.0.iter().zip(&table.columns).enumerate() {
            match has_bit(nulls, at) {
                true => row.text.push_str(NULL),
                false => put_value(kind, metadata, column, reader, &mut row.text).map_err(|malformed| {
                    Invalid(format!(
                        "column `{}` has an invalid {}; correct it at the source",
                        column.name, malformed.0
                    ))
                })?,
            }
            row.ends.push(row.text.len() as u32);
        }
        Ok(row)
    }
}

/// The type that a server logs for a column with our definition.
fn logged_type(column: &Column) -> u8 {
    match column.sql_type {
        SqlType::Null | SqlType::Bool | SqlType::Integer { bytes: 1, .. } => TINY,
        SqlType::Integer { bytes: 2, .. } => SHORT,
        SqlType::Integer { bytes: 3, .. } => INT24,
        SqlType::Integer { bytes: 4, .. } => LONG,
        SqlType::Integer { .. } => LONGLONG,
        SqlType::Bit(_) => BIT,
        SqlType::Decimal { .. } => DECIMAL,
        SqlType::Float => FLOAT,
        SqlType::Double => DOUBLE,
        SqlType::Char(_) | SqlType::Binary(_) | SqlType::Enum(_) => STRING,
        SqlType::Varchar(_) | SqlType::Varbinary(_) => VARCHAR,
        SqlType::Blob(_) if column.geometry.is_some() => GEOMETRY,
        SqlType::Text(_) | SqlType::Blob(_) => BLOB,
        SqlType::Json => JSON,
        SqlType::Year => YEAR,
        SqlType::Date => DATE,
        SqlType::Time(_) => TIME2,
        SqlType::DateTime(_) => DATETIME2,
        SqlType::Timestamp(_) => TIMESTAMP2,
    }
}

fn has_bit(bitmap: &[u8], at: usize) -> bool {
    bitmap[at / 8] >> (at % 8) & 1 != 0
}

fn put_value(
    kind: u8,
    [first, second]: [u8; 2],
    column: &Column,
    reader: &mut Reader<'_>,
    out: &mut String,
) -> Result<(), Malformed> {
    let length_bytes = |longest: u16| if longest > 255 { 2 } else { 1 };
    match kind {
        TINY => put_integer(1, column, reader, out)?,
        SHORT => put_integer(2, column, reader, out)?,
        INT24 => put_integer(3, column, reader, out)?,
        LONG => put_integer(4, column, reader, out)?,
        LONGLONG => put_integer(8, column, reader, out)?,
        FLOAT => put_float(f32::from_bits(reader.u32()?).into(), out),
        DOUBLE => put_float(f64::from_bits(reader.u64()?), out),
        DECIMAL => decimal::decode(reader, first, second, out)?,
        BIT => out
            .push_str(itoa::Buffer::new().format(reader.big(usize::from(second) + usize::from(first > 0))?)),
        YEAR => {
            let year = u16::from(reader.u8()?);
            out.push_str(itoa::Buffer::new().format(if year == 0 { 0 } else { 1900 + year }));
        }
        DATE | TIME2 | DATETIME2 | TIMESTAMP2 => put_temporal(kind, first, reader, out)?,
        JSON => put_text(&json::decode(reader.prefixed(first.into())?)?, out),
        BLOB | GEOMETRY | VECTOR => put_string(reader.prefixed(first.into())?, column, out)?,
        VARCHAR => {
            put_string(reader.prefixed(length_bytes(u16::from_le_bytes([first, second])))?, column, out)?
        }
        _ if first == ENUM => {
            let number = reader.little(second.into())? as usize;
            let member = number.checked_sub(1).map(|at| column.members.get(at).ok_or(Malformed("member")));
            put_text(member.transpose()?.map_or("", String::as_str), out);
        }
        _ if first == SET => {
            let bits = reader.little(second.into())?;
            let members = column.members.iter().zip(0..u64::BITS).filter(|(_, at)| bits >> at & 1 != 0);
            put_text(&members.map(|(member, _)| &**member).collect::<Vec<_>>().join(","), out);
        }
        _ => {
            // Two bits of the type hold the highest bits of the length, inverted.
            let longest = u16::from(second) | u16::from(!first & 0x30) << 4;
            put_string(reader.prefixed(length_bytes(longest))?, column, out)?;
        }
    }
    Ok(())
}

fn put_integer(
    bytes: usize,
    column: &Column,
    reader: &mut Reader<'_>,
    out: &mut String,
) -> Result<(), Malformed> {
    let (bits, unused, mut buffer) = (reader.little(bytes)?, 64 - 8 * bytes, itoa::Buffer::new());
    out.push_str(match column.sql_type.is_unsigned() {
        true => buffer.format(bits),
        false => buffer.format((bits << unused) as i64 >> unused),
    });
    Ok(())
}

fn put_string(bytes: &[u8], column: &Column, out: &mut String) -> Result<(), Malformed> {
    match column.sql_type {
        // The log omits the zeros at the end.
        SqlType::Binary(length) => {
            put_bytes(&[bytes, &vec![0; (length as usize).saturating_sub(bytes.len())]].concat(), out);
        }
        _ if column.is_binary() => put_bytes(bytes, out),
        _ => put_text(&column.charset.decode(bytes).ok_or(Malformed("character"))?, out),
    }
    Ok(())
}

fn put_temporal(kind: u8, digits: u8, reader: &mut Reader<'_>, out: &mut String) -> Result<(), Malformed> {
    let (bytes, unit) = fraction(digits);
    let time = |packed: u64, hours: u64| {
        format!("{:02}:{:02}:{:02}", packed >> 12 & hours, packed >> 6 & 63, packed & 63)
    };
    let (text, fraction) = match kind {
        DATE => {
            let packed = reader.little(3)?;
            (format!("{:04}-{:02}-{:02}", packed >> 9, packed >> 5 & 15, packed & 31), 0)
        }
        TIME2 => {
            let signed = reader.big(3 + bytes)? as i64 - (0x80_0000 << (8 * bytes));
            let (sign, size) = (if signed < 0 { "-" } else { "" }, signed.unsigned_abs());
            (format!("{sign}{}", time(size >> (8 * bytes), 1023)), size & ((1 << (8 * bytes)) - 1))
        }
        DATETIME2 => {
            let packed = reader.big(5)? & 0x7f_ffff_ffff;
            let (months, day) = (packed >> 22, packed >> 17 & 31);
            (
                format!("{:04}-{:02}-{day:02} {}", months / 13, months % 13, time(packed, 31)),
                reader.big(bytes)?,
            )
        }
        _ => {
            let (seconds, fraction) = (reader.big(4)? as i64, reader.big(bytes)?);
            let at = if (seconds, fraction) == (0, 0) { temporal::ZERO } else { seconds * 1_000_000 };
            (temporal::date_time_text(at, 0), fraction)
        }
    };
    _ = match fraction {
        0 => write!(out, "'{text}'"),
        _ => write!(out, "'{text}.{:06}'", fraction * unit),
    };
    Ok(())
}

//! Requests and replies as byte strings, for Java and Node.js. There, one native call for each value would cost more than the read.
//!
//! Numbers are little-endian. Strings and lists begin with a 32-bit length, and an optional item is a list of at most one. A request
//! begins with its command and a handle. A reply begins with 0 for success, or else is an error. The format is private to one build.

use std::sync::Arc;

use twofold_proto::wire::{Reader, Writer};

use crate::{
    Batch, Call, Connection, Error, ErrorClass, Handle, Kind, Mode, Object, Options, Outcomes, Range, Result,
    Role, Row, Scan, Table, Term, Transaction, Value,
};

const CONNECT: u8 = 0;
const CLOSE: u8 = 1;
const RELEASE: u8 = 2;
const OPEN_TABLE: u8 = 3;
const EXECUTE: u8 = 4;
const BEGIN: u8 = 5;
const ROLLBACK: u8 = 6;
const RETRY: u8 = 7;
const OPEN_SCAN: u8 = 8;
const READ_SCAN: u8 = 9;
const STATUS: u8 = 10;

/// The first byte of a reply, or of the result of an operation.
const DONE: u8 = 0;
const ROW: u8 = 1;
const ERROR: u8 = 2;

/// The first byte of a value.
const NULL: u8 = 0;
const INT: u8 = 1;
const UINT: u8 = 2;
const FLOAT: u8 = 3;
const TEXT: u8 = 4;
const BYTES: u8 = 5;
const DECIMAL: u8 = 6;
const DATE: u8 = 7;
const DATE_TIME: u8 = 8;
const TIMESTAMP: u8 = 9;
const TIME: u8 = 10;

/// How values are returned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dialect {
    /// As [`Value`] has them.
    Java,
    /// Integers as floating-point numbers if their column always fits one, and dates and times as text.
    JavaScript,
}

/// Parses a request. The call's result is for [`reply`].
pub fn request(bytes: &[u8], dialect: Dialect) -> Call<Vec<u8>> {
    Call::prepare(|| {
        let reader = &mut Reader::new(bytes, "request");
        let (command, handle) = (reader.u8()?, Handle(reader.u64()?));
        let (ready, done) = (|reply| Call::ready(Ok(reply)), |()| vec![DONE]);
        let outcomes = move |outcomes| outcomes_reply(&outcomes, dialect);
        Ok(match command {
            CONNECT => Connection::open(options(reader)?).map(|connection| handle_reply(Some(connection))),
            CLOSE => Connection::close(handle).map(done),
            RELEASE => {
                handle.release();
                ready(vec![DONE])
            }
            OPEN_TABLE => ready(open_table(handle.get()?, reader)?),
            EXECUTE => {
                let mode = Mode::from_number(reader.u8()?.into())?;
                batch(reader)?.run(handle, mode)?.map(outcomes)
            }
            BEGIN => ready(handle_reply(Some(Transaction::begin(handle.get()?, reader.u8()? != 0)?))),
            ROLLBACK => handle.get::<Transaction>()?.rollback()?.map(done),
            RETRY => handle.get::<Transaction>()?.retry()?.map(handle_reply),
            OPEN_SCAN => {
                let range = range(reader)?;
                ready(handle_reply(Some(Scan::open(handle.get()?, &range)?)))
            }
            READ_SCAN => handle.get::<Scan>()?.read()?.map(outcomes),
            STATUS => {
                handle.get::<Connection>()?.status(reader.block()?)?.map(|status| vec![DONE, status as u8])
            }
            _ => return Err(Error::misuse(format!("{command} is not a command"))),
        })
    })
}

/// The reply to a request.
pub fn reply(result: Result<Vec<u8>>) -> Vec<u8> {
    result.unwrap_or_else(|error| {
        let mut out = Vec::new();
        put_error(&mut out, &error);
        out
    })
}

fn text<'a>(reader: &mut Reader<'a>) -> Result<&'a str> {
    str::from_utf8(reader.block()?).map_err(|_| Error::bad_value("a string is not valid Unicode"))
}

fn list<'a, T>(reader: &mut Reader<'a>, item: impl Fn(&mut Reader<'a>) -> Result<T>) -> Result<Vec<T>> {
    (0..reader.u32()?).map(|_| item(reader)).collect()
}

fn value<'a>(reader: &mut Reader<'a>) -> Result<Value<'a>> {
    Ok(match reader.u8()? {
        NULL => Value::Null,
        INT => Value::Int(reader.i64()?),
        UINT => Value::UInt(reader.u64()?),
        FLOAT => Value::Float(f64::from_bits(reader.u64()?)),
        TEXT => Value::Text(text(reader)?.into()),
        BYTES => Value::Bytes(reader.block()?.into()),
        DECIMAL => Value::Decimal(text(reader)?.into()),
        DATE => Value::Date(reader.i64()?),
        DATE_TIME => Value::DateTime(reader.i64()?),
        TIMESTAMP => Value::Timestamp(reader.i64()?),
        TIME => Value::Time(reader.i64()?),
        tag => return Err(Error::misuse(format!("{tag} is not a type"))),
    })
}

fn term<'a>(reader: &mut Reader<'a>) -> Result<Term<'a>> {
    Ok(Term { column: text(reader)?, role: Role::from_number(reader.u8()?.into())?, value: value(reader)? })
}

fn options(reader: &mut Reader<'_>) -> Result<Options> {
    Ok(Options {
        addresses: text(reader)?.into(),
        tls: text(reader)?.into(),
        secret_file: text(reader)?.into(),
        zone: text(reader)?.into(),
        connect_timeout_ms: reader.u32()?,
        timeout_ms: reader.u32()?,
        durability: Options::durability_of(reader.u8()?)?,
        skip_triggers: reader.u8()? != 0,
    })
}

fn batch(reader: &mut Reader<'_>) -> Result<Batch> {
    let count = reader.u32()? as usize;
    let (mut batch, mut key) = (Batch::new(count)?, Vec::new());
    for _ in 0..count {
        let (table, kind) = (Handle(reader.u64()?), Kind::from_number(reader.u8()?.into())?);
        key.clear();
        for _ in 0..reader.u32()? {
            key.push(value(reader)?);
        }
        batch.push(table, kind, &key, &list(reader, term)?)?;
    }
    Ok(batch)
}

fn range<'a>(reader: &mut Reader<'a>) -> Result<Range<'a>> {
    Ok(Range {
        index: text(reader)?,
        prefix: list(reader, value)?,
        start: list(reader, value)?.pop(),
        end: list(reader, value)?.pop(),
        descending: reader.u8()? != 0,
        conditions: list(reader, term)?,
        limit: list(reader, |reader| Ok(reader.u64()?))?.pop(),
    })
}

/// Replies with the name and type of each column, and the handle.
fn open_table(connection: Arc<Connection>, reader: &mut Reader<'_>) -> Result<Vec<u8>> {
    let table = Table::open(connection, text(reader)?, &list(reader, |reader| Ok(text(reader)?.into()))?)?;
    let mut out = vec![DONE];
    out.put_u32(table.columns().len() as u32);
    for column in table.columns() {
        out.put_block(column.name().as_bytes());
        out.put_block(column.sql_type().as_bytes());
    }
    out.put_u64(Handle::new(table).0);
    Ok(out)
}

fn handle_reply(object: Option<impl Object>) -> Vec<u8> {
    let mut out = vec![DONE];
    out.put_u64(object.map_or(0, |object| Handle::new(object).0));
    out
}

fn outcomes_reply(outcomes: &Outcomes, dialect: Dialect) -> Vec<u8> {
    const TYPICAL_VALUE_BYTES: usize = 24;
    let mut out = Vec::with_capacity((1 + outcomes.values_max()) * TYPICAL_VALUE_BYTES);
    out.put_u8(DONE);
    out.put_u32(outcomes.count() as u32);
    for outcome in outcomes.iter() {
        match outcome {
            Ok(None) => out.put_u8(DONE),
            Ok(Some(row)) => put_row(&mut out, row, dialect),
            Err(error) => put_error(&mut out, &error),
        }
    }
    out
}

fn put_row(out: &mut Vec<u8>, row: Row<'_>, dialect: Dialect) {
    let number = |out: &mut Vec<u8>, tag, bits| {
        out.put_u8(tag);
        out.put_u64(bits);
    };
    let string = |out: &mut Vec<u8>, tag, bytes: &[u8]| {
        out.put_u8(tag);
        out.put_block(bytes);
    };
    let is_script = dialect == Dialect::JavaScript;
    out.put_u8(ROW);
    for (column, stored) in row.stored() {
        match column.read(&stored) {
            Value::Null => out.put_u8(NULL),
            Value::Int(value) if is_script && !column.is_wide() => {
                number(out, FLOAT, (value as f64).to_bits())
            }
            Value::Int(value) => number(out, INT, value as u64),
            Value::UInt(value) => number(out, UINT, value),
            Value::Float(value) => number(out, FLOAT, value.to_bits()),
            Value::Text(text) => string(out, TEXT, text.as_bytes()),
            Value::Bytes(bytes) => string(out, BYTES, &bytes),
            Value::Decimal(digits) => string(out, DECIMAL, digits.as_bytes()),
            _ if is_script => string(out, TEXT, column.render(&stored).as_bytes()),
            Value::Date(days) => number(out, DATE, days as u64),
            Value::DateTime(at) => number(out, DATE_TIME, at as u64),
            Value::Timestamp(at) => number(out, TIMESTAMP, at as u64),
            Value::Time(span) => number(out, TIME, span as u64),
        }
    }
}

fn put_error(out: &mut Vec<u8>, error: &Error) {
    out.put_u8(ERROR);
    out.put_u8(match error.class {
        ErrorClass::Temporary => 0,
        ErrorClass::Permanent => 1,
        ErrorClass::Unknown => 2,
    });
    out.put_u32(error.code.into());
    out.put_block(error.message.as_bytes());
    out.put_u32(error.operation.map_or(u32::MAX, |position| position as u32));
    out.put_block(&error.token);
}

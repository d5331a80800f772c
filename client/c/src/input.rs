//! Reads the caller's arguments.
//!
//! Every function here requires that each pointer is null or valid for its stated length while the result is in use. A value's type
//! must name the member of the union that is set.

use std::{
    ffi::{CStr, c_char},
    slice,
};

use twofold_bindings::{Batch, Error, Handle, Kind, Options, Range, Result, Role, Term, Value};

use crate::types::*;

pub(crate) unsafe fn array<'a, T>(items: *const T, count: usize) -> Result<&'a [T]> {
    match count {
        0 => Ok(&[]),
        _ if items.is_null() => Err(Error::misuse("an array is NULL, but its length is not 0")),
        _ if count > i32::MAX as usize => Err(Error::misuse(format!("{count} is not a valid length"))),
        _ => Ok(unsafe { slice::from_raw_parts(items, count) }),
    }
}

fn utf8(bytes: &[u8]) -> Result<&str> {
    str::from_utf8(bytes).map_err(|_| Error::bad_value("a string is not valid UTF-8"))
}

/// NULL is the empty string.
pub(crate) unsafe fn name<'a>(text: *const c_char) -> Result<&'a str> {
    if text.is_null() { Ok("") } else { utf8(unsafe { CStr::from_ptr(text) }.to_bytes()) }
}

pub(crate) unsafe fn bytes<'a>(string: tf_string) -> Result<&'a [u8]> {
    unsafe { array(string.data.cast(), string.size) }
}

unsafe fn value(value: &tf_value) -> Result<Value<'_>> {
    let data = &value.r#as;
    Ok(unsafe {
        match value.r#type {
            TF_NULL => Value::Null,
            TF_INT => Value::Int(data.integer),
            TF_UINT => Value::UInt(data.unsigned_integer),
            TF_DOUBLE => Value::Float(data.real),
            TF_TEXT => Value::Text(utf8(bytes(data.string)?)?.into()),
            TF_BYTES => Value::Bytes(bytes(data.string)?.into()),
            TF_DECIMAL => Value::Decimal(utf8(bytes(data.string)?)?.into()),
            TF_DATE => Value::Date(data.integer),
            TF_DATETIME => Value::DateTime(data.integer),
            TF_TIMESTAMP => Value::Timestamp(data.integer),
            TF_TIME => Value::Time(data.integer),
            other => return Err(Error::bad_value(format!("{other} is not a valid type"))),
        }
    })
}

unsafe fn term(term: &tf_term) -> Result<Term<'_>> {
    unsafe {
        Ok(Term {
            column: name(term.column)?,
            role: Role::from_number(term.role)?,
            value: value(&term.value)?,
        })
    }
}

pub(crate) unsafe fn batch(operations: *const tf_operation, count: usize) -> Result<Batch> {
    let (mut batch, mut key, mut terms) = (Batch::new(count)?, Vec::new(), Vec::new());
    for operation in unsafe { array(operations, count) }? {
        key.clear();
        terms.clear();
        for given in unsafe { array(operation.key, operation.key_count) }? {
            key.push(unsafe { value(given) }?);
        }
        for given in unsafe { array(operation.terms, operation.term_count) }? {
            terms.push(unsafe { term(given) }?);
        }
        batch.push(Handle(operation.table.id), Kind::from_number(operation.kind)?, &key, &terms)?;
    }
    Ok(batch)
}

pub(crate) unsafe fn range<'a>(range: *const tf_range) -> Result<Range<'a>> {
    unsafe {
        let Some(range) = range.as_ref() else { return Ok(Range::default()) };
        let (prefix, conditions) =
            (array(range.prefix, range.prefix_count)?, array(range.conditions, range.condition_count)?);
        Ok(Range {
            index: name(range.index)?,
            prefix: prefix.iter().map(|given| value(given)).collect::<Result<_>>()?,
            start: range.start.as_ref().map(|given| value(given)).transpose()?,
            end: range.end.as_ref().map(|given| value(given)).transpose()?,
            descending: range.descending,
            conditions: conditions.iter().map(|given| term(given)).collect::<Result<_>>()?,
            limit: (range.limit > 0).then_some(range.limit),
        })
    }
}

pub(crate) unsafe fn options(addresses: *const c_char, options: *const tf_options) -> Result<Options> {
    unsafe {
        let addresses = name(addresses)?.into();
        let Some(given) = options.as_ref() else { return Ok(Options { addresses, ..Options::default() }) };
        Ok(Options {
            addresses,
            tls: name(given.tls)?.into(),
            secret_file: name(given.secret_file)?.into(),
            zone: name(given.zone)?.into(),
            connect_timeout_ms: given.connect_timeout_ms,
            timeout_ms: given.timeout_ms,
            durability: Options::durability_of(given.durable)?,
            skip_triggers: given.skip_triggers != 0,
        })
    }
}

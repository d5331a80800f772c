//! Errors and results that the caller frees. Each begins with its C struct, followed by the memory that the struct points to.

use std::{borrow::Cow, ptr};

use twofold_bindings::{Error, ErrorClass, Outcomes, Result, Table, Value, guard};

use crate::types::*;

#[repr(C)]
pub(crate) struct OwnedError {
    view: tf_error,
    /// Its message ends with a zero byte.
    error: Error,
}

#[repr(C)]
pub(crate) struct OwnedResult {
    view: tf_result,
    rows: Rows,
    outcomes: Outcomes,
}

struct Rows {
    rows: Vec<tf_row>,
    /// Never grows beyond its initial capacity, because the rows point into it.
    values: Vec<tf_value>,
    strings: Vec<Vec<u8>>,
}

impl Drop for Rows {
    fn drop(&mut self) {
        for row in &self.rows {
            // SAFETY: it is null or from `error`, and belongs to this row.
            unsafe { crate::tf_error_free(row.error.cast_mut()) };
        }
    }
}

fn string(bytes: &[u8]) -> tf_string {
    tf_string { data: bytes.as_ptr().cast(), size: bytes.len() }
}

pub(crate) fn error(mut error: Error) -> *mut tf_error {
    error.message.push('\0');
    let view = tf_error {
        kind: match error.class {
            ErrorClass::Temporary => TF_RETRYABLE,
            ErrorClass::Permanent => TF_FAILED,
            ErrorClass::Unknown => TF_UNKNOWN_OUTCOME,
        },
        code: error.code.into(),
        message: error.message.as_ptr().cast(),
        operation: error.operation.map_or(-1, |position| position as i32),
        token: string(&error.token),
    };
    Box::into_raw(Box::new(OwnedError { view, error })).cast()
}

/// Runs the body of an exported function. Returns its error or panic, or null.
pub(crate) fn report(work: impl FnOnce() -> Result<()>) -> *mut tf_error {
    guard(work).err().map_or(ptr::null_mut(), error)
}

impl Rows {
    fn with_capacity(rows: usize, values: usize) -> Rows {
        Rows { rows: Vec::with_capacity(rows), values: Vec::with_capacity(values), strings: Vec::new() }
    }

    /// Borrowed strings must live as long as the result.
    fn push<'a>(&mut self, values: impl ExactSizeIterator<Item = Value<'a>>) {
        let (start, count) = (self.values.len(), values.len());
        assert!(start + count <= self.values.capacity());
        let mut bytes = |r#type, bytes: Cow<'_, [u8]>| {
            let value = tf_value { r#type, r#as: tf_data { string: string(&bytes) } };
            if let Cow::Owned(bytes) = bytes {
                self.strings.push(bytes);
            }
            value
        };
        let utf8 = |text: Cow<'a, str>| match text {
            Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
            Cow::Owned(text) => Cow::Owned(text.into_bytes()),
        };
        let integer = |r#type, integer| tf_value { r#type, r#as: tf_data { integer } };
        self.values.extend(values.map(|value| match value {
            Value::Null => integer(TF_NULL, 0),
            Value::Int(value) => integer(TF_INT, value),
            Value::UInt(value) => crate::tf_uint(value),
            Value::Float(value) => crate::tf_double(value),
            Value::Text(text) => bytes(TF_TEXT, utf8(text)),
            Value::Bytes(value) => bytes(TF_BYTES, value),
            Value::Decimal(digits) => bytes(TF_DECIMAL, utf8(digits)),
            Value::Date(days) => integer(TF_DATE, days),
            Value::DateTime(at) => integer(TF_DATETIME, at),
            Value::Timestamp(at) => integer(TF_TIMESTAMP, at),
            Value::Time(span) => integer(TF_TIME, span),
        }));
        self.rows.push(tf_row {
            error: ptr::null(),
            values: self.values.as_ptr().wrapping_add(start),
            count,
        });
    }

    fn finish(self, outcomes: Outcomes) -> *mut tf_result {
        let view = tf_result { rows: self.rows.as_ptr(), count: self.rows.len() };
        Box::into_raw(Box::new(OwnedResult { view, rows: self, outcomes })).cast()
    }
}

pub(crate) fn result(outcomes: Outcomes) -> *mut tf_result {
    let mut rows = Rows::with_capacity(outcomes.count(), outcomes.values_max());
    for outcome in outcomes.iter() {
        match outcome {
            Ok(Some(row)) => rows.push(row.values()),
            other => {
                let error = other.err().map_or(ptr::null_mut(), error);
                rows.rows.push(tf_row { error, values: ptr::null(), count: 0 });
            }
        }
    }
    rows.finish(outcomes)
}

pub(crate) fn columns(table: &Table) -> *mut tf_result {
    let mut rows = Rows::with_capacity(table.columns().len(), 2 * table.columns().len());
    for column in table.columns() {
        rows.push(
            [column.name().to_owned(), column.sql_type()].map(|text| Value::Text(text.into())).into_iter(),
        );
    }
    rows.finish(Outcomes::default())
}

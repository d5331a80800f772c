//! The `cjson` library: its settings and encoder.
//!
//! serde_json does not fit: cjson accepts strings that are not UTF-8, and scripts depend on its number format.

use std::cell::RefCell;
use std::ops::RangeInclusive;
use std::rc::Rc;

use mlua::{Error, MultiValue, Result, Table, Value};

use super::super::limits::NESTING;
use super::json_parser;
use super::native::{Call, Library, array_shape, as_number, type_name};
use super::numbers::format_general;

pub(super) type SharedSettings = Rc<RefCell<Settings>>;

pub(super) struct Settings {
    /// An array is too sparse if its length exceeds both `sparse_safe` and `sparse_ratio` times its elements.
    sparse_ratio: i64,
    sparse_safe: i64,
    sparse_as_object: bool,
    precision: i64,
    /// Has no visible effect, in cjson either.
    keep_buffer: bool,
    encode_depth: i64,
    encode_invalid: bool,
    invalid_as_null: bool,
    pub decode_depth: i64,
    pub decode_invalid: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            sparse_ratio: 2,
            sparse_safe: 10,
            sparse_as_object: false,
            precision: 14,
            keep_buffer: true,
            encode_depth: NESTING as i64,
            encode_invalid: false,
            invalid_as_null: false,
            decode_depth: NESTING as i64,
            decode_invalid: true,
        }
    }
}

pub(super) fn install(cjson: &Library<'_>, settings: &SharedSettings) -> Result<()> {
    const DEPTHS: RangeInclusive<i64> = 1..=NESTING as i64;
    const COUNTS: RangeInclusive<i64> = 0..=i32::MAX as i64;
    let add = |name, body: fn(&Call<'_>, &mut Settings) -> Result<Value>| {
        let settings = settings.clone();
        cjson.add(name, move |call| body(call, &mut settings.borrow_mut()))
    };
    add("encode", |call, settings| {
        expect_one_argument(call)?;
        let mut encoder = Encoder { call, settings, out: Vec::new() };
        encoder.value(call.value(1), 1)?;
        call.string(&encoder.out)
    })?;
    add("decode", |call, settings| {
        expect_one_argument(call)?;
        json_parser::parse(call, settings, &call.bytes(1)?)
    })?;
    add("encode_max_depth", |call, settings| set_integer(call, 1, &mut settings.encode_depth, DEPTHS))?;
    add("decode_max_depth", |call, settings| set_integer(call, 1, &mut settings.decode_depth, DEPTHS))?;
    add("encode_number_precision", |call, settings| set_integer(call, 1, &mut settings.precision, 1..=14))?;
    add("encode_keep_buffer", |call, settings| set_switch(call, &mut settings.keep_buffer))?;
    add("decode_invalid_numbers", |call, settings| set_switch(call, &mut settings.decode_invalid))?;
    add("encode_invalid_numbers", |call, settings| {
        if !call.value(1).is_nil() {
            settings.invalid_as_null = call.value(1).as_string().is_some_and(|option| *option == "null");
        }
        if settings.invalid_as_null {
            call.string(b"null")
        } else {
            set_switch(call, &mut settings.encode_invalid)
        }
    })?;
    let settings = settings.clone();
    cjson.add("encode_sparse_array", move |call| {
        let mut settings = settings.borrow_mut();
        Ok(MultiValue::from_vec(vec![
            set_switch(call, &mut settings.sparse_as_object)?,
            set_integer(call, 2, &mut settings.sparse_ratio, COUNTS)?,
            set_integer(call, 3, &mut settings.sparse_safe, COUNTS)?,
        ]))
    })?;
    cjson.add("new", |call| {
        let copy = Library::new(call.lua)?;
        install(&copy, &SharedSettings::default()).map(|()| copy.table)
    })?;
    cjson.table.raw_set("null", Value::NULL)
}

fn expect_one_argument(call: &Call<'_>) -> Result<()> {
    if call.args.len() == 1 { Ok(()) } else { Err(call.bad_argument(1, "expected 1 argument")) }
}

/// Changes the setting if the argument is present, and returns its value.
fn set_integer(
    call: &Call<'_>,
    position: usize,
    setting: &mut i64,
    range: RangeInclusive<i64>,
) -> Result<Value> {
    let value = call.integer_or(position, *setting)?;
    if !range.contains(&value) {
        let (low, high) = range.into_inner();
        return Err(call.bad_argument(position, format_args!("expected integer between {low} and {high}")));
    }
    *setting = value;
    Ok(Value::Integer(value))
}

fn set_switch(call: &Call<'_>, setting: &mut bool) -> Result<Value> {
    *setting = match call.value(1) {
        Value::Nil => *setting,
        Value::Boolean(on) => *on,
        Value::String(option) if *option == "on" || *option == "off" => *option == "on",
        _ => return Err(call.bad_argument(1, "invalid option")),
    };
    Ok(Value::Boolean(*setting))
}

struct Encoder<'a> {
    call: &'a Call<'a>,
    settings: &'a Settings,
    out: Vec<u8>,
}

impl Encoder<'_> {
    fn put(&mut self, bytes: &[u8]) -> Result<()> {
        self.call.run.append(&mut self.out, bytes)
    }

    fn refuse(&self, kind: &str, reason: &str) -> Error {
        self.call.error(format_args!("Cannot serialise {kind}: {reason}"))
    }

    fn value(&mut self, value: &Value, depth: i64) -> Result<()> {
        match (value, as_number(value)) {
            (_, Some(number)) => self.number(number),
            (Value::Nil | Value::LightUserData(_), _) => self.put(b"null"),
            (Value::Boolean(boolean), _) => self.put(if *boolean { b"true" } else { b"false" }),
            (Value::String(text), _) => self.string(&text.as_bytes()),
            (Value::Table(_), _) if depth > self.settings.encode_depth => {
                Err(self.call.error(format_args!("Cannot serialise, excessive nesting ({depth})")))
            }
            (Value::Table(table), _) => match self.array_length(table)? {
                0 => self.object(table, depth + 1),
                length => self.array(table, length, depth + 1),
            },
            _ => Err(self.refuse(type_name(value), "type not supported")),
        }
    }

    fn number(&mut self, number: f64) -> Result<()> {
        if !number.is_finite() && self.settings.invalid_as_null {
            self.put(b"null")
        } else if number.is_finite() || self.settings.encode_invalid {
            self.put(format_general(number, self.settings.precision as i32).as_bytes())
        } else {
            Err(self.refuse("number", "must not be NaN or Inf"))
        }
    }

    fn string(&mut self, mut text: &[u8]) -> Result<()> {
        self.put(b"\"")?;
        while let Some(at) = text.iter().position(|byte| matches!(byte, 0..32 | 127 | b'"' | b'\\' | b'/')) {
            self.put(&text[..at])?;
            match json_parser::ESCAPES.iter().find(|(_, byte)| *byte == text[at]) {
                Some((letter, _)) => self.put(&[b'\\', *letter])?,
                None => self.put(format!("\\u{:04x}", text[at]).as_bytes())?,
            }
            text = &text[at + 1..];
        }
        self.put(text)?;
        self.put(b"\"")
    }

    /// Returns 0 for a table that is encoded as an object, as an empty one is.
    fn array_length(&self, table: &Table) -> Result<i64> {
        let Settings { sparse_ratio, sparse_safe, sparse_as_object, .. } = *self.settings;
        let (count, length) = array_shape(self.call.run, table)?.unwrap_or_default();
        if sparse_ratio == 0 || length <= sparse_safe.max(count * sparse_ratio) {
            Ok(length)
        } else if sparse_as_object {
            Ok(0)
        } else {
            Err(self.refuse("table", "excessively sparse array"))
        }
    }

    fn array(&mut self, table: &Table, length: i64, depth: i64) -> Result<()> {
        for index in 1..=length {
            self.put(if index == 1 { b"[" } else { b"," })?;
            self.value(&table.raw_get(index)?, depth)?;
        }
        self.put(b"]")
    }

    fn object(&mut self, table: &Table, depth: i64) -> Result<()> {
        self.put(b"{")?;
        for (index, pair) in table.pairs::<Value, Value>().enumerate() {
            let (key, value) = pair?;
            if index > 0 {
                self.put(b",")?;
            }
            match (&key, as_number(&key)) {
                (Value::String(text), _) => self.string(&text.as_bytes())?,
                (_, Some(number)) => {
                    self.put(b"\"")?;
                    self.number(number)?;
                    self.put(b"\"")?;
                }
                _ => return Err(self.refuse(type_name(&key), "table key must be a number or string")),
            }
            self.put(b":")?;
            self.value(&value, depth)?;
        }
        self.put(b"}")
    }
}

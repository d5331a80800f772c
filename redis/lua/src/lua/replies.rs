//! Redis's conversions between replies and Lua values.

use mlua::{IntoLua, Lua, Result, Table, Value};
use twofold_redis::resp::{Output, Protocol, Reply};

use super::super::limits::NESTING;
use super::SLOT_BYTES;
use super::errors::excerpt;
use super::native::{Call, Run, as_number};

/// A table with one field, such as `{ok = "OK"}`.
pub(super) fn tagged(lua: &Lua, tag: &str, content: impl IntoLua) -> Result<Value> {
    lua.create_table_from([(tag, content)]).map(Value::Table)
}

pub(super) fn to_lua(call: &Call<'_>, reply: Reply) -> Result<Value> {
    let lua = call.lua;
    call.run.expect(lua, 0)?;
    match reply {
        Reply::Simple(text) => tagged(lua, "ok", text),
        Reply::Error(text) => tagged(lua, "err", text),
        Reply::Integer(integer) => Ok(Value::Number(integer as f64)),
        Reply::Bulk(bytes) => call.string(&bytes),
        Reply::Null | Reply::NullArray if call.run.protocol.get() == Protocol::Resp3 => Ok(Value::Nil),
        Reply::Null | Reply::NullArray => Ok(Value::Boolean(false)),
        Reply::Boolean(boolean) => Ok(Value::Boolean(boolean)),
        Reply::Double(double) => tagged(lua, "double", double),
        Reply::BigNumber(digits) => tagged(lua, "big_number", digits),
        Reply::Verbatim(format, text) => {
            let fields = [("format", lua.pack(format)?), ("string", call.string(&text)?)];
            tagged(lua, "verbatim_string", lua.create_table_from(fields)?)
        }
        Reply::Array(items) | Reply::Push(items) => {
            call.run.expect(lua, items.len() * SLOT_BYTES)?;
            let table = lua.create_table_with_capacity(items.len(), 0)?;
            for (index, item) in items.into_iter().enumerate() {
                table.raw_set(index + 1, to_lua(call, item)?)?;
            }
            Ok(Value::Table(table))
        }
        Reply::Set(members) => {
            let table = lua.create_table()?;
            for member in members {
                table.raw_set(to_lua(call, member)?, true)?;
            }
            tagged(lua, "set", table)
        }
        Reply::Map(pairs) => {
            let table = lua.create_table()?;
            for (key, value) in pairs {
                table.raw_set(to_lua(call, key)?, to_lua(call, value)?)?;
            }
            tagged(lua, "map", table)
        }
    }
}

/// Encodes a script's result, without calling metamethods.
pub(super) fn write(run: &Run, value: &Value, depth: usize, out: &mut Output) -> Result<()> {
    match value {
        Value::String(text) => {
            let bytes = text.as_bytes();
            run.check_size(out.bytes.len() + bytes.len())?;
            out.bulk(&bytes)
        }
        Value::Integer(integer) => out.integer(*integer),
        Value::Number(number) if number.abs() < i64::MAX as f64 => out.integer(*number as i64),
        // What Redis returns on x86-64 for NaN and numbers out of range.
        Value::Number(_) => out.integer(i64::MIN),
        Value::Boolean(boolean) if run.protocol.get() == Protocol::Resp3 => {
            out.reply(&Reply::Boolean(*boolean))
        }
        Value::Boolean(true) => out.integer(1),
        Value::Table(_) if depth >= NESTING => out.error("ERR reached lua stack limit"),
        Value::Table(table) => match scalar(table)? {
            Some(reply) => out.reply(&reply),
            None => write_collection(run, table, depth + 1, out)?,
        },
        _ => out.null(),
    }
    run.check_size(out.bytes.len())
}

fn scalar(table: &Table) -> Result<Option<Reply>> {
    let line = |tag: &str| -> Result<Option<String>> {
        let value: Value = table.raw_get(tag)?;
        Ok(value.as_string().map(|text| text.to_string_lossy().replace(['\r', '\n'], " ")))
    };
    Ok(if let Some(text) = line("err")? {
        Some(Reply::Error(text))
    } else if let Some(text) = line("ok")? {
        Some(Reply::Simple(text))
    } else if let Some(double) = as_number(&table.raw_get("double")?) {
        Some(Reply::Double(double))
    } else if let Some(digits) = line("big_number")? {
        Some(Reply::BigNumber(digits))
    } else if let Value::Table(fields) = table.raw_get("verbatim_string")?
        && let (Value::String(format), Value::String(text)) =
            (fields.raw_get("format")?, fields.raw_get("string")?)
    {
        // RESP3 requires exactly three bytes.
        let format = excerpt(&format.as_bytes()).replace(|c: char| !c.is_ascii(), "?");
        Some(Reply::Verbatim(format!("{format:3.3}"), text.as_bytes().to_vec()))
    } else {
        None
    })
}

fn write_collection(run: &Run, table: &Table, depth: usize, out: &mut Output) -> Result<()> {
    // The header is written last: the collector may empty a weak table between two passes over it.
    let (start, mut length) = (out.bytes.len(), 0);
    let mut header = Output::new(out.protocol);
    let mut item = |value: Value| {
        length += 1;
        write(run, &value, depth, out)
    };
    if let Value::Table(map) = table.raw_get("map")? {
        for pair in map.pairs() {
            let (key, value) = pair?;
            item(key)?;
            item(value)?;
        }
        header.map(length / 2);
    } else if let Value::Table(set) = table.raw_get("set")? {
        set.pairs::<Value, Value>().try_for_each(|pair| item(pair?.0))?;
        header.set(length);
    } else {
        table.sequence_values().try_for_each(|value| item(value?))?;
        header.array(length);
    }
    out.bytes.splice(start..start, header.bytes);
    Ok(())
}

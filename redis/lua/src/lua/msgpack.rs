//! The `cmsgpack` library: MessagePack without the binary and extension types.

use mlua::{ExternalResult, MultiValue, Result, Table, Value};
use rmp::{Marker, decode, encode};

use super::super::limits::NESTING;
use super::native::{Call, Library, Run, array_shape};

/// Deeper tables are packed as nil, which also ends cycles.
const PACKED_DEPTH: usize = 16;

pub(super) fn install(cmsgpack: &Library<'_>) -> Result<()> {
    cmsgpack.add("pack", |call| {
        if call.args.is_empty() {
            return Err(call.bad_argument(0, "MessagePack pack needs input."));
        }
        let mut out = Vec::new();
        call.args.iter().try_for_each(|value| pack(call.run, value, 0, &mut out))?;
        call.string(&out)
    })?;
    cmsgpack.add("unpack", |call| unpack(call, 0, 0))?;
    cmsgpack.add("unpack_one", |call| unpack(call, 1, call.integer_or(2, 0)?))?;
    cmsgpack.add("unpack_limit", |call| unpack(call, call.integer(2)?, call.integer_or(3, 0)?))
}

fn pack(run: &Run, value: &Value, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    match *value {
        Value::Boolean(boolean) => encode::write_bool(out, boolean).into_lua_err(),
        Value::Integer(integer) => encode::write_sint(out, integer).map(drop).into_lua_err(),
        Value::Number(number) if f64::from(number as f32) == number => {
            encode::write_f32(out, number as f32).into_lua_err()
        }
        Value::Number(number) => encode::write_f64(out, number).into_lua_err(),
        Value::String(ref text) => {
            let text = text.as_bytes();
            encode::write_str_len(out, text.len() as u32).into_lua_err()?;
            run.append(out, &text)
        }
        Value::Table(ref table) if depth < PACKED_DEPTH => pack_table(run, table, depth + 1, out),
        _ => encode::write_nil(out).into_lua_err(),
    }?;
    run.check_size(out.len())
}

fn pack_table(run: &Run, table: &Table, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    if let Some((length, _)) = array_shape(run, table)?.filter(|(count, largest)| count == largest) {
        encode::write_array_len(out, length as u32).into_lua_err()?;
        return (1..=length).try_for_each(|index| pack(run, &table.raw_get(index)?, depth, out));
    }
    let mut pairs = table.pairs::<Value, Value>();
    let length = pairs.try_fold(0, |count, pair| pair.and(run.check()).map(|()| count + 1))?;
    encode::write_map_len(out, length).into_lua_err()?;
    table.pairs().try_for_each(|pair| {
        let (key, value) = pair?;
        pack(run, &key, depth, out)?;
        pack(run, &value, depth, out)
    })
}

/// Returns the next offset (-1 at the end) and up to `limit` values, or just all values if both arguments are 0.
fn unpack(call: &Call<'_>, limit: i64, offset: i64) -> Result<MultiValue> {
    let bytes = call.bytes(1)?;
    if limit < 0 || offset < 0 {
        return Err(call
            .error(format_args!("Invalid request to unpack with offset of {offset} and limit of {limit}.")));
    }
    let Some(rest) = bytes.get(offset as usize..) else {
        return Err(
            call.error(format_args!("Start offset {offset} greater than input length {}.", bytes.len()))
        );
    };
    let all = limit == 0 && offset == 0;
    let (mut reader, mut values) = (Reader { call, rest }, MultiValue::new());
    while !reader.rest.is_empty() && (all || values.len() < limit as usize) {
        call.push_result(&mut values, reader.value(0)?)?;
    }
    if !all {
        let next = if reader.rest.is_empty() { -1 } else { (bytes.len() - reader.rest.len()) as i64 };
        values.push_front(Value::Integer(next));
    }
    Ok(values)
}

struct Reader<'a> {
    call: &'a Call<'a>,
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// The caller has checked the marker, so `read` can fail only at the end of the input.
    fn read<T, E>(&mut self, read: impl FnOnce(&mut &'a [u8]) -> std::result::Result<T, E>) -> Result<T> {
        read(&mut self.rest).map_err(|_| self.call.error("Missing bytes in input."))
    }

    fn value(&mut self, depth: usize) -> Result<Value> {
        use Marker::*;

        self.call.run.expect(self.call.lua, 0)?;
        if depth > NESTING {
            return Err(self.call.error("Too many nested data structures in input."));
        }
        Ok(match self.read(|rest| decode::read_marker(&mut &**rest))? {
            Null => self.read(decode::read_nil).map(|()| Value::Nil)?,
            True | False => Value::Boolean(self.read(decode::read_bool)?),
            F32 => Value::Number(self.read(decode::read_f32)?.into()),
            F64 => Value::Number(self.read(decode::read_f64)?),
            FixPos(_) | FixNeg(_) | U8 | U16 | U32 | U64 | I8 | I16 | I32 | I64 => {
                Value::Number(self.read(decode::read_int)?)
            }
            FixStr(_) | Str8 | Str16 | Str32 => {
                let length = self.read(decode::read_str_len)? as usize;
                self.call.string(self.read(|rest| rest.split_off(..length).ok_or(()))?)?
            }
            FixArray(_) | Array16 | Array32 => {
                let table = self.call.lua.create_table()?;
                for index in 1..=self.read(decode::read_array_len)? {
                    table.raw_set(index, self.value(depth + 1)?)?;
                }
                Value::Table(table)
            }
            FixMap(_) | Map16 | Map32 => {
                let table = self.call.lua.create_table()?;
                for _ in 0..self.read(decode::read_map_len)? {
                    table.raw_set(self.value(depth + 1)?, self.value(depth + 1)?)?;
                }
                Value::Table(table)
            }
            _ => return Err(self.call.error("Bad data format in input.")),
        })
    }
}

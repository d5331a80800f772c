//! The `cmsgpack` library: MessagePack without the binary and extension types.

use mlua::{MultiValue, Result, Table, Value};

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

/// Appends a marker and the low `size` bytes of `bits`.
fn put(out: &mut Vec<u8>, marker: u8, size: usize, bits: u64) {
    out.push(marker);
    out.extend_from_slice(&bits.to_be_bytes()[8 - size..]);
}

fn pack(run: &Run, value: &Value, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    match *value {
        Value::Boolean(boolean) => out.push(0xc2 + u8::from(boolean)),
        Value::Integer(integer) => {
            let (marker, size) = match integer {
                -32..0x80 => (integer as u8, 0),
                0x80..0x100 => (0xcc, 1),
                0x100..0x1_0000 => (0xcd, 2),
                0x1_0000..0x1_0000_0000 => (0xce, 4),
                0x1_0000_0000.. => (0xcf, 8),
                -0x80..-32 => (0xd0, 1),
                -0x8000..-0x80 => (0xd1, 2),
                -0x8000_0000..-0x8000 => (0xd2, 4),
                _ => (0xd3, 8),
            };
            put(out, marker, size, integer as u64);
        }
        Value::Number(number) if f64::from(number as f32) == number => {
            put(out, 0xca, 4, (number as f32).to_bits().into())
        }
        Value::Number(number) => put(out, 0xcb, 8, number.to_bits()),
        Value::String(ref text) => {
            let text = text.as_bytes();
            let (marker, size) = match text.len() {
                0..32 => (0xa0 + text.len() as u8, 0),
                32..0x100 => (0xd9, 1),
                0x100..0x1_0000 => (0xda, 2),
                _ => (0xdb, 4),
            };
            put(out, marker, size, text.len() as u64);
            run.append(out, &text)?;
        }
        Value::Table(ref table) if depth < PACKED_DEPTH => pack_table(run, table, depth + 1, out)?,
        _ => out.push(0xc0),
    }
    run.check_size(out.len())
}

fn pack_table(run: &Run, table: &Table, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    let mut header = |short: u8, long: u8, length: u64| match length {
        0..16 => out.push(short + length as u8),
        16..0x1_0000 => put(out, long, 2, length),
        _ => put(out, long + 1, 4, length),
    };
    if let Some((length, _)) = array_shape(run, table)?.filter(|(count, largest)| count == largest) {
        header(0x90, 0xdc, length as u64);
        return (1..=length).try_for_each(|index| pack(run, &table.raw_get(index)?, depth, out));
    }
    let mut pairs = table.pairs::<Value, Value>();
    header(0x80, 0xde, pairs.try_fold(0, |count, pair| pair.and(run.check()).map(|()| count + 1))?);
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
    fn take(&mut self, length: u64) -> Result<&'a [u8]> {
        self.rest.split_off(..length as usize).ok_or_else(|| self.call.error("Missing bytes in input."))
    }

    fn unsigned(&mut self, size: u64) -> Result<u64> {
        Ok(self.take(size)?.iter().fold(0, |bits, byte| (bits << 8) | u64::from(*byte)))
    }

    fn value(&mut self, depth: usize) -> Result<Value> {
        self.call.run.expect(self.call.lua, 0)?;
        if depth > NESTING {
            return Err(self.call.error("Too many nested data structures in input."));
        }
        let marker = self.unsigned(1)?;
        let length = match marker {
            0x80..=0x9f => marker % 16,
            0xa0..=0xbf => marker % 32,
            0xd9..=0xdb => self.unsigned(1 << (marker - 0xd9))?,
            0xdc..=0xdf => self.unsigned(2 << (marker % 2))?,
            _ => 0,
        };
        Ok(match marker {
            0..=0x7f | 0xe0.. => Value::Number((marker as i8).into()),
            0xc0 => Value::Nil,
            0xc2 | 0xc3 => Value::Boolean(marker == 0xc3),
            0xca => Value::Number(f32::from_bits(self.unsigned(4)? as u32).into()),
            0xcb => Value::Number(f64::from_bits(self.unsigned(8)?)),
            0xcc..=0xcf => Value::Number(self.unsigned(1 << (marker - 0xcc))? as f64),
            0xd0..=0xd3 => {
                let size = 1 << (marker - 0xd0);
                let unused = 64 - 8 * size;
                Value::Number(((self.unsigned(size)? << unused) as i64 >> unused) as f64)
            }
            0xa0..=0xbf | 0xd9..=0xdb => self.call.string(self.take(length)?)?,
            0x80..=0x9f | 0xdc..=0xdf => {
                let is_map = matches!(marker, 0x80..=0x8f | 0xde..);
                let table = self.call.lua.create_table()?;
                for index in 1..=length {
                    let key = if is_map { self.value(depth + 1)? } else { Value::Number(index as f64) };
                    table.raw_set(key, self.value(depth + 1)?)?;
                }
                Value::Table(table)
            }
            _ => return Err(self.call.error("Bad data format in input.")),
        })
    }
}

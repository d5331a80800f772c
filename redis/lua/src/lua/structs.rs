//! The `struct` library: binary records, with the type sizes of a little-endian 64-bit machine.

use mlua::{MultiValue, Result, Value};

use super::native::{Call, Library};

const MAX_INTEGER_BYTES: usize = 32;

pub(super) fn install(library: &Library<'_>) -> Result<()> {
    library.add("pack", pack)?;
    library.add("unpack", unpack)?;
    library.add("size", size)
}

struct Field {
    letter: u8,
    /// After alignment.
    offset: usize,
    /// 0 for `s` and `c0`, whose sizes depend on the data.
    size: usize,
}

struct Format<'a> {
    call: &'a Call<'a>,
    rest: &'a [u8],
    big_endian: bool,
    alignment: usize,
}

impl<'a> Format<'a> {
    fn new(call: &'a Call<'a>, text: &'a [u8]) -> Self {
        Format { call, rest: text, big_endian: false, alignment: 1 }
    }

    /// Reads the field that follows `offset` bytes of data.
    fn field(&mut self, offset: usize) -> Result<Option<Field>> {
        while let Some(&letter) = self.rest.split_off_first() {
            self.call.run.check()?;
            let size = match letter {
                b'b' | b'B' | b'x' => 1,
                b'h' | b'H' => 2,
                b'f' => 4,
                b'l' | b'L' | b'T' | b'd' => 8,
                b'i' | b'I' => self.count(4)?,
                b'c' => return Ok(Some(Field { letter, offset, size: self.count(1)? })),
                b's' => 0,
                _ => {
                    self.option(letter)?;
                    continue;
                }
            };
            if size > MAX_INTEGER_BYTES {
                return Err(self.call.error(format_args!(
                    "integral size {size} is larger than limit of {MAX_INTEGER_BYTES}"
                )));
            }
            return Ok(Some(Field {
                letter,
                offset: offset.next_multiple_of(size.clamp(1, self.alignment)),
                size,
            }));
        }
        Ok(None)
    }

    fn option(&mut self, letter: u8) -> Result<()> {
        match letter {
            b' ' => {}
            b'<' | b'>' => self.big_endian = letter == b'>',
            b'!' => match self.count(8)? {
                alignment if alignment.is_power_of_two() => self.alignment = alignment,
                other => return Err(self.call.error(format_args!("alignment {other} is not a power of 2"))),
            },
            _ => {
                return Err(self
                    .call
                    .bad_argument(1, format_args!("invalid format option '{}'", char::from(letter))));
            }
        }
        Ok(())
    }

    fn count(&mut self, default: usize) -> Result<usize> {
        let digits;
        (digits, self.rest) =
            self.rest.split_at(self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
        match String::from_utf8_lossy(digits).parse::<i32>() {
            Ok(count) => Ok(count as usize),
            Err(_) if digits.is_empty() => Ok(default),
            Err(_) => Err(self.call.error("integral size overflow")),
        }
    }
}

fn pack(call: &Call<'_>) -> Result<Value> {
    let text = call.bytes(1)?;
    let (mut format, mut out, mut position) = (Format::new(call, &text), Vec::new(), 1);
    while let Some(Field { letter, offset, size }) = format.field(out.len())? {
        call.run.check_size(offset)?;
        out.resize(offset, 0);
        position += usize::from(letter != b'x');
        let bits = match letter {
            b'c' | b's' => {
                let text = call.bytes(position)?;
                let kept = text.get(..if size == 0 { text.len() } else { size });
                call.run
                    .append(&mut out, kept.ok_or_else(|| call.bad_argument(position, "string too short"))?)?;
                out.extend((letter == b's').then_some(0));
                continue;
            }
            b'x' => 0,
            b'f' => (call.number(position)? as f32).to_bits().into(),
            b'd' => call.number(position)?.to_bits(),
            _ => call.number(position)? as i128 as u64,
        };
        out.extend(bits.to_le_bytes());
        out.resize(offset + size, 0);
        if format.big_endian {
            out[offset..].reverse();
        }
    }
    call.string(&out)
}

fn unpack(call: &Call<'_>) -> Result<MultiValue> {
    let (text, data) = (call.bytes(1)?, call.bytes(2)?);
    let Ok(mut end) = usize::try_from(call.integer_or(3, 1)?.saturating_sub(1)) else {
        return Err(call.bad_argument(3, "offset must be 1 or greater"));
    };
    let too_short = || call.bad_argument(2, "data string too short");
    let (mut format, mut values) = (Format::new(call, &text), MultiValue::new());
    while let Some(Field { letter, offset, size }) = format.field(end)? {
        let rest = data.get(offset..).ok_or_else(too_short)?;
        let size = match (letter, size) {
            (b's', _) => memchr::memchr(0, rest).ok_or_else(|| call.error("unfinished string in data"))?,
            (b'c', 0) => {
                let previous = call.lua.coerce_number(values.pop_back().unwrap_or_default())?;
                previous.ok_or_else(|| call.error("format 'c0' needs a previous size"))? as i64 as usize
            }
            _ => size,
        };
        let bytes = rest.get(..size).ok_or_else(too_short)?;
        end = offset + size + usize::from(letter == b's');
        let value = match letter {
            b'x' => continue,
            b'c' | b's' => call.string(bytes)?,
            _ => Value::Number(number(letter, bytes, format.big_endian)),
        };
        call.push_result(&mut values, value)?;
    }
    values.push_back(call.lua.pack(end + 1)?);
    Ok(values)
}

fn number(letter: u8, bytes: &[u8], big_endian: bool) -> f64 {
    let shift_in = |bits: u64, byte: &u8| (bits << 8) | u64::from(*byte);
    let bits = if big_endian { bytes.iter().fold(0, shift_in) } else { bytes.iter().rfold(0, shift_in) };
    let unused = 64 - 8 * bytes.len().clamp(1, 8);
    match letter {
        b'f' => f32::from_bits(bits as u32).into(),
        b'd' => f64::from_bits(bits),
        _ if letter.is_ascii_lowercase() => ((bits << unused) as i64 >> unused) as f64,
        _ => bits as f64,
    }
}

fn size(call: &Call<'_>) -> Result<usize> {
    let text = call.bytes(1)?;
    let (mut format, mut end) = (Format::new(call, &text), 0);
    while let Some(Field { letter, offset, size }) = format.field(end)? {
        end = match (letter, size) {
            (b's', _) => return Err(call.bad_argument(1, "option 's' has no fixed size")),
            (b'c', 0) => return Err(call.bad_argument(1, "option 'c0' has no fixed size")),
            _ => offset + size,
        };
    }
    Ok(end)
}

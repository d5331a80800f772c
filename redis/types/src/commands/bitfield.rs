//! Integers of any width at any bit offset of a string.

use std::ops::Range;

use super::{bitmap::bit_offset, is};
use crate::{
    fault::{Fault, Result},
    number,
    resp::Output,
    value::{ByteString, Value},
};

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

#[derive(Clone, Copy, PartialEq)]
enum Action {
    Get,
    Set(i64),
    Add(i64),
}

struct Field {
    is_signed: bool,
    /// In bits, like the offset.
    width: u64,
    offset: u64,
    overflow: Overflow,
}

impl Field {
    fn parse(kind: &[u8], offset: &[u8], overflow: Overflow) -> Result<Field> {
        let (is_signed, width) = match kind.split_first().map(|(sign, width)| (sign, number::integer(width)))
        {
            Some((b'i', Ok(width @ 1..=64))) => (true, width as u64),
            Some((b'u', Ok(width @ 1..=63))) => (false, width as u64),
            _ => {
                return Err(Fault::reply(
                    "ERR Invalid bitfield type. Use something like i16 u8. \
                     Note that u64 is not supported but i64 is.",
                ));
            }
        };
        let offset = match offset.strip_prefix(b"#") {
            Some(index) => bit_offset(index, width)?,
            None => bit_offset(offset, 1)?,
        };
        Ok(Field { is_signed, width, offset, overflow })
    }

    fn bytes(&self) -> Range<u64> {
        self.offset / 8..(self.offset + self.width).div_ceil(8)
    }

    fn mask(&self) -> i128 {
        (1 << self.width) - 1
    }

    fn min(&self) -> i128 {
        if self.is_signed { -1 << (self.width - 1) } else { 0 }
    }

    fn wrap(&self, number: i128) -> i128 {
        ((number - self.min()) & self.mask()) + self.min()
    }

    fn fit(&self, number: i128) -> Option<i128> {
        match self.overflow {
            Overflow::Wrap => Some(self.wrap(number)),
            Overflow::Saturate => Some(number.clamp(self.min(), self.min() + self.mask())),
            Overflow::Fail => (self.wrap(number) == number).then_some(number),
        }
    }

    /// Returns the number to reply, or `None` if an overflow prevents the action.
    fn apply(&self, action: Action, string: &mut ByteString<'_, '_>) -> Result<Option<i64>> {
        let mut window = [0; 16];
        let stored = string.read(self.bytes())?;
        let len = stored.len();
        window[..len].copy_from_slice(&stored);
        let (window, shift) = (i128::from_be_bytes(window), 128 - self.offset % 8 - self.width);
        let old = self.wrap(window >> shift);
        let wanted = match action {
            Action::Get => old,
            Action::Set(number) if self.is_signed => number.into(),
            Action::Set(number) => number.cast_unsigned().into(),
            Action::Add(increment) => old + i128::from(increment),
        };
        let Some(new) = self.fit(wanted) else { return Ok(None) };
        if new != old {
            let window = window ^ (((old ^ new) & self.mask()) << shift);
            string.write(self.bytes().start, &window.to_be_bytes()[..len])?;
        }
        Ok(Some(if matches!(action, Action::Set(_)) { old } else { new } as i64))
    }
}

fn parse(mut words: &[&[u8]]) -> Result<Vec<(Field, Action)>> {
    let (mut steps, mut overflow) = (Vec::new(), Overflow::Wrap);
    loop {
        words = match words {
            [] => return Ok(steps),
            [name, mode, rest @ ..] if is(name, "overflow") => {
                overflow = match mode {
                    _ if is(mode, "wrap") => Overflow::Wrap,
                    _ if is(mode, "sat") => Overflow::Saturate,
                    _ if is(mode, "fail") => Overflow::Fail,
                    _ => return Err(Fault::reply("ERR Invalid OVERFLOW type specified")),
                };
                rest
            }
            [name, kind, offset, rest @ ..] if is(name, "get") => {
                steps.push((Field::parse(kind, offset, overflow)?, Action::Get));
                rest
            }
            [name, kind, offset, operand, rest @ ..] if is(name, "set") || is(name, "incrby") => {
                let action = if is(name, "set") { Action::Set } else { Action::Add };
                steps.push((Field::parse(kind, offset, overflow)?, action(number::integer(operand)?)));
                rest
            }
            _ => return Err(Fault::SYNTAX),
        };
    }
}

pub(crate) fn bitfield(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    run(value, &parse(&args[2..])?, out)
}

pub(crate) fn bitfield_ro(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let steps = parse(&args[2..])?;
    if steps.iter().any(|(_, action)| *action != Action::Get) {
        return Err(Fault::reply("ERR BITFIELD_RO only supports the GET subcommand"));
    }
    run(value, &steps, out)
}

fn run(value: &mut Value<'_>, steps: &[(Field, Action)], out: &mut Output) -> Result<()> {
    let mut string = value.string()?;
    // The string grows even for a write that then fails by overflow.
    let ends = steps.iter().filter(|(_, action)| *action != Action::Get).map(|(field, _)| field.bytes().end);
    if let Some(end) = ends.max().filter(|&end| end > string.len()) {
        string.write(end - 1, &[0])?;
    }
    out.array(steps.len() as u64);
    for (field, action) in steps {
        match field.apply(*action, &mut string)? {
            Some(number) => out.integer(number),
            None => out.null(),
        }
    }
    Ok(())
}

//! The `bit` library: operations on signed 32-bit integers.

use mlua::Result;

use super::native::{Call, Library};

pub(super) fn install(bit: &Library<'_>) -> Result<()> {
    let fold = |name, combine: fn(i32, i32) -> i32| {
        bit.add(name, move |call| {
            (2..=call.args.len())
                .try_fold(word(call, 1)?, |sum, position| Ok(combine(sum, word(call, position)?)))
        })
    };
    fold("band", |a, b| a & b)?;
    fold("bor", |a, b| a | b)?;
    fold("bxor", |a, b| a ^ b)?;
    let shift = |name, apply: fn(i32, u32) -> i32| {
        bit.add(name, move |call| Ok(apply(word(call, 1)?, word(call, 2)? as u32 % 32)))
    };
    shift("lshift", |word, bits| word << bits)?;
    shift("rshift", |word, bits| (word as u32 >> bits) as i32)?;
    shift("arshift", |word, bits| word >> bits)?;
    shift("rol", i32::rotate_left)?;
    shift("ror", i32::rotate_right)?;
    bit.add("tobit", |call| word(call, 1))?;
    bit.add("bnot", |call| Ok(!word(call, 1)?))?;
    bit.add("bswap", |call| Ok(word(call, 1)?.swap_bytes()))?;
    bit.add("tohex", |call| {
        let (word, digits) = (word(call, 1)?, call.integer_or(2, 8)?);
        let mut text = if digits < 0 { format!("{word:08X}") } else { format!("{word:08x}") };
        Ok(text.split_off(8 - digits.unsigned_abs().min(8) as usize))
    })
}

fn word(call: &Call<'_>, position: usize) -> Result<i32> {
    Ok(call.number(position)?.round_ties_even().rem_euclid(4_294_967_296.0) as u32 as i32)
}

//! Number formatting, and a `math.random` whose state belongs to one run.

use mlua::Result;

use super::native::{Call, Library};

/// The generator is POSIX's `lrand48`, so a seed gives the same sequence as in Redis.
pub(super) fn install(math: &Library<'_>) -> Result<()> {
    math.add("random", random)?;
    math.add("randomseed", |call| {
        call.run.random.set((u64::from(call.integer(1)? as u32) << 16) | 0x330e);
        Ok(())
    })
}

fn random(call: &Call<'_>) -> Result<f64> {
    const MAX: u64 = i32::MAX as u64;
    call.run.random.update(|state| state.wrapping_mul(0x5_deec_e66d).wrapping_add(11) % (1 << 48));
    let fraction = ((call.run.random.get() >> 17) % MAX) as f64 / MAX as f64;
    let (low, high) = match call.args.len() {
        0 => return Ok(fraction),
        1 => (1.0, call.integer(1)? as f64),
        2 => (call.integer(1)? as f64, call.integer(2)? as f64),
        _ => return Err(call.error("wrong number of arguments")),
    };
    if low > high {
        return Err(call.bad_argument(call.args.len(), "interval is empty"));
    }
    Ok((fraction * (high - low + 1.0)).floor() + low)
}

/// C's `%.{digits}g`, for at least one digit.
pub(super) fn format_general(number: f64, digits: i32) -> String {
    fn trim(text: &str) -> &str {
        if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
    }
    if number != 0.0 && number.fract() == 0.0 && number.abs() < 10f64.powi(digits) {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:.*e}", (digits - 1) as usize);
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return scientific.to_ascii_lowercase();
    };
    let exponent: i32 = exponent.parse().unwrap_or_default();
    if (-4..digits).contains(&exponent) {
        trim(&format!("{number:.*}", (digits - 1 - exponent) as usize)).into()
    } else {
        format!("{}e{exponent:+03}", trim(mantissa))
    }
}

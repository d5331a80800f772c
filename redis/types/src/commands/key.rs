//! Commands on a key of any type, and expiry times.

use std::ops::RangeInclusive;

use super::is;
use crate::{
    fault::{Fault, MAX_EXCERPT, Result, excerpt},
    number,
    resp::Output,
    value::Value,
};

/// The meaning of a time in an argument or a reply.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct TimeFormat {
    unit_ms: i64,
    is_relative: bool,
}

pub(super) const EX: TimeFormat = TimeFormat { unit_ms: 1000, is_relative: true };
pub(super) const PX: TimeFormat = TimeFormat { unit_ms: 1, is_relative: true };
pub(super) const EXAT: TimeFormat = TimeFormat { unit_ms: 1000, is_relative: false };
pub(super) const PXAT: TimeFormat = TimeFormat { unit_ms: 1, is_relative: false };

impl TimeFormat {
    pub(super) fn named(word: &[u8]) -> Option<TimeFormat> {
        let formats = [("ex", EX), ("px", PX), ("exat", EXAT), ("pxat", PXAT)];
        formats.into_iter().find_map(|(name, format)| is(word, name).then_some(format))
    }

    /// Converts an argument that must be positive to Unix milliseconds.
    pub(super) fn parse_positive(self, text: &[u8], now: u64, command: &[u8]) -> Result<u64> {
        let time = number::integer(text)?;
        self.to_unix(time, now).filter(|_| time > 0).ok_or_else(|| invalid_time(command))
    }

    /// Returns `None` on overflow, and 0 for any time before 1970.
    pub(super) fn to_unix(self, time: i64, now: u64) -> Option<u64> {
        Some(time.checked_mul(self.unit_ms)?.checked_add_unsigned(self.origin(now))?.max(0) as u64)
    }

    /// Converts Unix milliseconds for a reply.
    pub(super) fn rounded_up(self, time: u64, now: u64) -> u64 {
        time.saturating_sub(self.origin(now)).div_ceil(self.unit_ms as u64)
    }

    fn origin(self, now: u64) -> u64 {
        if self.is_relative { now } else { 0 }
    }
}

pub(super) fn invalid_time(command: &[u8]) -> Fault {
    Fault::reply(format!(
        "ERR invalid expire time in '{}' command",
        command.to_ascii_lowercase().escape_ascii()
    ))
}

pub(crate) fn del(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    out.count(value.key_type().is_some().into());
    value.delete();
    Ok(())
}

pub(crate) fn exists(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    out.count(value.key_type().is_some().into());
    Ok(())
}

pub(crate) fn kind(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    out.simple(value.key_type().map_or("none", |kind| kind.name()));
    Ok(())
}

/// `_memory key [SAMPLES count]` estimates the bytes of a key's rows on one replica.
pub(crate) fn memory_usage(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    const SAMPLES: RangeInclusive<u64> = 16..=1024;
    /// The header and the index entry of a row.
    const ROW_OVERHEAD: u64 = 48;
    const PAGE_KEY_BYTES: u64 = 18;
    let mut samples = *SAMPLES.start();
    for option in args[2..].chunks(2) {
        samples = match option {
            [name, count] if is(name, "samples") => match number::integer(count)? {
                ..0 => return Err(Fault::SYNTAX),
                0 => *SAMPLES.end(),
                count => (count as u64).clamp(*SAMPLES.start(), *SAMPLES.end()),
            },
            _ => return Err(Fault::SYNTAX),
        };
    }
    let ((bytes, pages), row) = (value.estimated_size(samples)?, ROW_OVERHEAD + args[1].len() as u64);
    match value.key_type() {
        Some(_) => out.count(bytes + row + pages * (row + PAGE_KEY_BYTES)),
        None => out.null(),
    }
    Ok(())
}

pub(crate) fn expire(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    change_expiry(value, args, out, EX)
}

pub(crate) fn pexpire(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    change_expiry(value, args, out, PX)
}

pub(crate) fn expireat(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    change_expiry(value, args, out, EXAT)
}

pub(crate) fn pexpireat(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    change_expiry(value, args, out, PXAT)
}

fn change_expiry(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output, format: TimeFormat) -> Result<()> {
    let mut options = [false; 4];
    for word in &args[3..] {
        let Some(option) = ["nx", "xx", "gt", "lt"].iter().position(|name| is(word, name)) else {
            return Err(Fault::reply(format!("ERR Unsupported option {}", excerpt(word, MAX_EXCERPT))));
        };
        options[option] = true;
    }
    let [nx, xx, gt, lt] = options;
    if nx && (xx || gt || lt) {
        return Err(Fault::reply("ERR NX and XX, GT or LT options at the same time are not compatible"));
    }
    if gt && lt {
        return Err(Fault::reply("ERR GT and LT options at the same time are not compatible"));
    }
    let time = format.to_unix(number::integer(args[2])?, value.now()).ok_or_else(|| invalid_time(args[0]))?;
    let is_skipped = match value.expiry() {
        Some(old) => nx || (gt && time <= old) || (lt && time >= old),
        None => xx || gt || value.key_type().is_none(),
    };
    if !is_skipped {
        value.set_expiry(Some(time));
    }
    out.count((!is_skipped).into());
    Ok(())
}

pub(crate) fn persist(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    out.count(remove_expiry(value).into());
    Ok(())
}

/// Returns whether the key had an expiry time. If it had none, `WATCH` sees no change.
pub(super) fn remove_expiry(value: &mut Value<'_>) -> bool {
    let expires = value.expiry().is_some();
    if expires {
        value.set_expiry(None);
    }
    expires
}

pub(crate) fn ttl(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    report_expiry(value, out, EX)
}

pub(crate) fn pttl(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    report_expiry(value, out, PX)
}

pub(crate) fn expiretime(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    report_expiry(value, out, EXAT)
}

pub(crate) fn pexpiretime(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    report_expiry(value, out, PXAT)
}

fn report_expiry(value: &Value<'_>, out: &mut Output, format: TimeFormat) -> Result<()> {
    let unit = format.unit_ms as u64;
    match (value.key_type(), value.expiry()) {
        (None, _) => out.integer(-2),
        (_, None) => out.integer(-1),
        (_, Some(time)) => {
            out.count(time.saturating_sub(format.origin(value.now())).saturating_add(unit / 2) / unit)
        }
    }
    Ok(())
}

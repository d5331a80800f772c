//! The expiry times of hash fields. This is a stored format. Times are big-endian Unix milliseconds.
//!
//! ```text
//! state        the key's expiry time or 0, the earliest and the latest time of a field
//! second tree  'f', field        time
//!              't', time, field
//! ```
//!
//! Reads skip the fields that have expired, and writes remove some of them. If all fields expire, the head row expires with the
//! last one, so the key's own time is in the state.

use std::borrow::Cow;

use super::{Dictionary, KeyType, Value, head::KeyHead};
use crate::{
    event::Event,
    fault::{Fault, Result},
    layout::parse_head_body,
};

/// The latest expiry time of a field, as in Redis.
pub const TIME_MAX: u64 = (1 << 46) - 1;
const BY_FIELD: u8 = b'f';
const BY_TIME: u8 = b't';
/// The expired fields that each write removes.
const PURGED_FIELDS: u64 = 64;

/// What the head row says about the expiring fields.
#[derive(Clone, Copy, Debug, Default)]
pub struct State {
    /// The expiry time of the key itself, in Unix milliseconds.
    pub key_expiry: Option<u64>,
    /// The earliest expiry time of a field.
    pub earliest: u64,
    /// The latest expiry time of a field.
    pub latest: u64,
}

impl State {
    /// Decodes its stored form.
    pub fn parse(bytes: &[u8]) -> Result<State> {
        let (&[key, earliest, latest], []) = bytes.as_chunks() else { return Err(Fault::Corrupt) };
        let [key, earliest, latest] = [key, earliest, latest].map(u64::from_be_bytes);
        Ok(State { key_expiry: (key != 0).then_some(key), earliest, latest })
    }

    /// The state in the body of a head row, if that is a hash with expiring fields.
    #[inline]
    pub fn of_body(body: &[u8]) -> Option<State> {
        let (code, value) = parse_head_body(body).ok().filter(|(code, _)| *code == KeyType::Hash as u8)?;
        State::parse(KeyHead::with_state(code, value).ok()?.1).ok()
    }

    pub(super) fn to_bytes(self) -> Vec<u8> {
        [self.key_expiry.unwrap_or(0), self.earliest, self.latest].map(u64::to_be_bytes).concat()
    }
}

/// The field and its time in an entry of the second tree. Each field has one such entry.
pub fn parse_entry<'e>(key: &'e [u8], value: &[u8]) -> Option<(&'e [u8], u64)> {
    Some((key.strip_prefix(&[BY_FIELD])?, u64::from_be_bytes(value.try_into().ok()?)))
}

fn field_key(field: &[u8]) -> Vec<u8> {
    [&[BY_FIELD], field].concat()
}

fn time_key(time: u64, field: &[u8]) -> Vec<u8> {
    [&[BY_TIME], &time.to_be_bytes()[..], field].concat()
}

fn parse_time_key(key: &[u8]) -> Result<(u64, &[u8])> {
    let (time, field) =
        key.strip_prefix(&[BY_TIME]).and_then(<[u8]>::split_first_chunk).ok_or(Fault::Corrupt)?;
    Ok((u64::from_be_bytes(*time), field))
}

impl Value<'_> {
    #[inline]
    pub(super) fn has_expiring_fields(&self) -> bool {
        !self.state.is_empty() && self.kind == Some(KeyType::Hash)
    }

    pub(super) fn field_state(&self) -> Result<State> {
        State::parse(&self.state)
    }

    /// When the last field expires, if all do.
    pub(super) fn last_field_expiry(&self) -> Option<u64> {
        self.field_state().ok().filter(|_| self.members.len == 2 * self.main.len).map(|state| state.latest)
    }

    #[inline]
    pub(super) fn count_expired_fields(&self) -> Result<u64> {
        if !self.has_expiring_fields() || self.field_state()?.earliest > self.now {
            return Ok(0);
        }
        let ranks = self.second_ranks(&[BY_TIME], &time_key(self.now, b""))?;
        Ok(ranks.end - ranks.start)
    }

    /// Removes some expired fields, or the key if no other field is left.
    pub(crate) fn purge_some_fields(&mut self) -> Result<()> {
        let expired = self.count_expired_fields()?;
        if expired == 0 {
            return Ok(());
        }
        self.notify(Event::Hexpired);
        if expired >= self.main.len {
            self.delete();
            return Ok(());
        }
        let (first, mut fields) = (self.members.len / 2, Vec::new());
        self.second_each(first..first + expired.min(PURGED_FIELDS), |key, _| {
            fields.push(parse_time_key(key)?.1.to_vec());
            Ok(true)
        })?;
        let mut hash = Dictionary(self, expired);
        fields.iter().try_for_each(|field| if hash.erase(field)? { Ok(()) } else { Err(Fault::Corrupt) })
    }

    /// The time of the entry with this rank, which must be in the second half of the tree.
    fn time_at(&self, rank: u64) -> Result<u64> {
        let entry = self.members.seek_rank(&self.pages, rank)?.1.ok_or(Fault::Corrupt)?;
        Ok(parse_time_key(entry.key)?.0)
    }
}

impl Dictionary<'_, '_> {
    /// The expiry time of a field, which may have passed.
    pub(crate) fn expiry(&self, field: &[u8]) -> Result<Option<u64>> {
        if !self.0.has_expiring_fields() {
            return Ok(None);
        }
        let time = self.0.second_get(&field_key(field))?;
        time.map(|time| time.try_into().map(u64::from_be_bytes).map_err(|_| Fault::Corrupt)).transpose()
    }

    #[inline]
    pub(super) fn has_expired(&self, field: &[u8]) -> Result<bool> {
        Ok(self.1 > 0 && self.expiry(field)?.is_some_and(|time| time <= self.0.now))
    }

    /// Sets or removes the expiry time of a stored field. A new time must be in the future.
    pub(crate) fn set_expiry(&mut self, field: &[u8], time: Option<u64>) -> Result<()> {
        let old = self.expiry(field)?;
        if old == time {
            return Ok(());
        }
        let value = &mut *self.0;
        if let Some(old) = old {
            value.second_remove(&time_key(old, field))?;
            self.1 = self.1.saturating_sub((old <= value.now).into());
        }
        match time {
            Some(time) => {
                value.second_put(&field_key(field), &time.to_be_bytes())?;
                value.second_put(&time_key(time, field), &[])?;
            }
            None => _ = value.second_remove(&field_key(field))?,
        }
        value.state = match value.members.len {
            0 => Cow::Borrowed(&[]),
            len => {
                let (earliest, latest) = (value.time_at(len / 2)?, value.time_at(len - 1)?);
                State { key_expiry: None, earliest, latest }.to_bytes().into()
            }
        };
        Ok(())
    }
}

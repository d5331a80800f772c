//! The consumer groups of a stream, in its second tree. This is a stored format.
//!
//! ```text
//! key                          value
//! 'c', group*, consumer        u64 time of its last read or claim
//! 'g', group                   last delivered ID, u64 entries read or all ones
//! 'o', group*, consumer*, ID                                     the pending entries of each owner
//! 'p', group*, ID              u64 time of delivery, u64 deliveries, consumer
//! ```
//!
//! A name with an asterisk follows its length as a u16. Numbers are big-endian.

use std::ops::{Range, RangeInclusive};

use twofold_proto::wire::Reader;

use super::stream::{Id, Stream};
use crate::fault::{Fault, Result, check_size};

/// Bytes of the name of a group or a consumer.
pub(crate) const NAME_BYTES_MAX: usize = 4096;
const CONSUMER: u8 = b'c';
const GROUP: u8 = b'g';
const OWNED: u8 = b'o';
const PENDING: u8 = b'p';

/// How far a group has read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Group {
    /// The last entry that was delivered.
    pub last_id: Id,
    /// The position of that entry among all that were ever added, if it is known.
    pub entries_read: Option<u64>,
}

/// An entry that has been delivered and not acknowledged.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pending {
    /// The entry.
    pub id: Id,
    /// The consumer that owns it.
    pub consumer: Vec<u8>,
    /// The time of the last delivery, in Unix milliseconds.
    pub time: u64,
    /// How often it has been delivered.
    pub deliveries: u64,
}

/// An entry of the second tree, with the name of its group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Record<'e> {
    /// The group itself.
    Group(&'e [u8], Group),
    /// Also its name, and when it was last seen.
    Consumer(&'e [u8], &'e [u8], u64),
    /// An unacknowledged entry.
    Pending(&'e [u8], Pending),
    /// Repeats a pending entry.
    Owned(Id),
}

impl<'e> Record<'e> {
    /// Decodes an entry of the tree.
    pub fn parse(key: &'e [u8], value: &[u8]) -> Result<Record<'e>> {
        let (mut key, mut value) = (Reader::new(key, "consumer group"), Reader::new(value, "consumer group"));
        let number = |reader: &mut Reader<'_>| reader.array().map(u64::from_be_bytes);
        let tag = key.u8()?;
        if tag == GROUP {
            let (last_id, read) = (Id::from_bytes(value.bytes(16)?)?, number(&mut value)?);
            return Ok(Record::Group(
                key.rest(),
                Group { last_id, entries_read: (read != u64::MAX).then_some(read) },
            ));
        }
        let length = u16::from_be_bytes(key.array()?);
        let (group, rest) = (key.bytes(length.into())?, key.rest());
        Ok(match tag {
            CONSUMER => Record::Consumer(group, rest, number(&mut value)?),
            OWNED => Record::Owned(Id::from_bytes(rest.last_chunk::<16>().ok_or(Fault::Corrupt)?)?),
            PENDING => {
                let (id, time, deliveries) =
                    (Id::from_bytes(rest)?, number(&mut value)?, number(&mut value)?);
                Record::Pending(group, Pending { id, consumer: value.rest().to_vec(), time, deliveries })
            }
            _ => return Err(Fault::Corrupt),
        })
    }
}

/// Refuses the name of a group or consumer if it is too long.
pub fn check_name(name: &[u8]) -> Result<()> {
    check_size("a group or consumer name", name.len(), NAME_BYTES_MAX)
}

/// A name that is too long for its length matches no stored one.
fn key(tag: u8, names: &[&[u8]], last: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(96);
    key.push(tag);
    for name in names {
        key.extend(u16::try_from(name.len()).unwrap_or(u16::MAX).to_be_bytes());
        key.extend_from_slice(name);
    }
    key.extend_from_slice(last);
    key
}

/// The start of the keys that list the pending entries of a group, or of one of its consumers.
fn pending_prefix(group: &[u8], consumer: Option<&[u8]>) -> Vec<u8> {
    consumer.map_or_else(|| key(PENDING, &[group], &[]), |consumer| key(OWNED, &[group, consumer], &[]))
}

impl Stream<'_, '_> {
    fn record<'k>(&self, key: &'k [u8]) -> Result<Option<Record<'k>>> {
        self.value.second_get(key)?.map(|value| Record::parse(key, value)).transpose()
    }

    fn with_prefix(&self, prefix: &[u8]) -> Result<Range<u64>> {
        self.value.second_ranks(prefix, prefix)
    }

    /// Converts each record in a range of ranks.
    fn collect<T>(&self, ranks: Range<u64>, convert: impl Fn(Record<'_>) -> Option<T>) -> Result<Vec<T>> {
        let mut found = Vec::new();
        self.value.second_each(ranks, |key, value| {
            found.push(convert(Record::parse(key, value)?).ok_or(Fault::Corrupt)?);
            Ok(true)
        })?;
        Ok(found)
    }

    pub fn group(&self, name: &[u8]) -> Result<Option<Group>> {
        Ok(if let Some(Record::Group(_, group)) = self.record(&key(GROUP, &[], name))? {
            Some(group)
        } else {
            None
        })
    }

    /// All groups, ordered by name.
    pub fn groups(&self) -> Result<Vec<(Vec<u8>, Group)>> {
        self.collect(self.with_prefix(&[GROUP])?, |record| match record {
            Record::Group(name, group) => Some((name.to_vec(), group)),
            _ => None,
        })
    }

    pub fn set_group(&mut self, name: &[u8], group: Group) -> Result<()> {
        check_name(name)?;
        let value =
            [&group.last_id.to_bytes()[..], &group.entries_read.unwrap_or(u64::MAX).to_be_bytes()].concat();
        self.value.second_put(&key(GROUP, &[], name), &value)
    }

    /// Returns whether the group existed.
    pub fn remove_group(&mut self, name: &[u8]) -> Result<bool> {
        for tag in [CONSUMER, OWNED, PENDING] {
            self.value.second_remove_ranks(self.with_prefix(&key(tag, &[name], &[]))?)?;
        }
        self.value.second_remove(&key(GROUP, &[], name))
    }

    /// When a consumer was last seen, if it exists.
    pub fn consumer(&self, group: &[u8], name: &[u8]) -> Result<Option<u64>> {
        let key = key(CONSUMER, &[group], name);
        Ok(if let Some(Record::Consumer(.., seen)) = self.record(&key)? { Some(seen) } else { None })
    }

    /// The consumers of a group, ordered by name, and when each was last seen.
    pub fn consumers(&self, group: &[u8]) -> Result<Vec<(Vec<u8>, u64)>> {
        self.collect(self.with_prefix(&key(CONSUMER, &[group], &[]))?, |record| match record {
            Record::Consumer(_, name, seen) => Some((name.to_vec(), seen)),
            _ => None,
        })
    }

    pub fn set_consumer(&mut self, group: &[u8], name: &[u8], seen: u64) -> Result<()> {
        check_name(name)?;
        self.value.second_put(&key(CONSUMER, &[group], name), &seen.to_be_bytes())
    }

    /// Removes a consumer and its pending entries, and returns their number.
    pub fn remove_consumer(&mut self, group: &[u8], name: &[u8]) -> Result<u64> {
        let owned = self.pending_in(group, Some(name), Id::ZERO..=Id::MAX, u64::MAX)?;
        owned.iter().try_for_each(|pending| self.acknowledge(group, pending.id).map(drop))?;
        self.value.second_remove(&key(CONSUMER, &[group], name)).map(|_| owned.len() as u64)
    }

    pub fn pending(&self, group: &[u8], id: Id) -> Result<Option<Pending>> {
        let key = key(PENDING, &[group], &id.to_bytes());
        Ok(if let Some(Record::Pending(_, pending)) = self.record(&key)? { Some(pending) } else { None })
    }

    /// The number of pending entries of a group, or of one of its consumers.
    pub fn count_pending(&self, group: &[u8], consumer: Option<&[u8]>) -> Result<u64> {
        self.with_prefix(&pending_prefix(group, consumer)).map(|ranks| ranks.end - ranks.start)
    }

    /// The lowest and highest pending ID of a group.
    pub fn pending_bounds(&self, group: &[u8]) -> Result<Option<[Id; 2]>> {
        let ranks = self.with_prefix(&pending_prefix(group, None))?;
        let id_at = |rank: u64| self.ids(rank..rank + 1)?.pop().ok_or(Fault::Corrupt);
        if ranks.is_empty() { Ok(None) } else { Ok(Some([id_at(ranks.start)?, id_at(ranks.end - 1)?])) }
    }

    fn ids(&self, ranks: Range<u64>) -> Result<Vec<Id>> {
        self.collect(ranks, |record| match record {
            Record::Owned(id) | Record::Pending(_, Pending { id, .. }) => Some(id),
            _ => None,
        })
    }

    /// The first pending entries of a group, or of one of its consumers, in a range of IDs.
    pub fn pending_in(
        &self,
        group: &[u8],
        consumer: Option<&[u8]>,
        ids: RangeInclusive<Id>,
        most: u64,
    ) -> Result<Vec<Pending>> {
        let [first, last] = [ids.start(), ids.end()]
            .map(|id| [pending_prefix(group, consumer), id.to_bytes().into()].concat());
        let ranks = self.value.second_ranks(&first, &last)?;
        let ranks = ranks.start..ranks.end.min(ranks.start.saturating_add(most));
        if consumer.is_some() {
            return self
                .ids(ranks)?
                .into_iter()
                .map(|id| self.pending(group, id)?.ok_or(Fault::Corrupt))
                .collect();
        }
        self.collect(
            ranks,
            |record| if let Record::Pending(_, pending) = record { Some(pending) } else { None },
        )
    }

    /// Adds or replaces a pending entry. Its consumer must exist.
    pub fn set_pending(&mut self, group: &[u8], pending: &Pending) -> Result<()> {
        let id = pending.id.to_bytes();
        if let Some(former) =
            self.pending(group, pending.id)?.filter(|former| former.consumer != pending.consumer)
        {
            self.value.second_remove(&key(OWNED, &[group, &former.consumer], &id))?;
        }
        let value =
            [&pending.time.to_be_bytes()[..], &pending.deliveries.to_be_bytes(), &pending.consumer].concat();
        self.value.second_put(&key(PENDING, &[group], &id), &value)?;
        self.value.second_put(&key(OWNED, &[group, &pending.consumer], &id), &[])
    }

    /// Removes a pending entry. Returns whether it existed.
    pub fn acknowledge(&mut self, group: &[u8], id: Id) -> Result<bool> {
        let Some(Pending { consumer, .. }) = self.pending(group, id)? else { return Ok(false) };
        self.value.second_remove(&key(OWNED, &[group, &consumer], &id.to_bytes()))?;
        self.value.second_remove(&key(PENDING, &[group], &id.to_bytes()))
    }

    /// Whether XDEL may have removed an entry from this ID on. `first` is the ID of the first entry.
    fn has_gap_from(&self, id: Id, first: Id) -> bool {
        let deleted = self.state().max_deleted;
        self.len() > 0 && deleted != Id::ZERO && first <= deleted && id <= deleted
    }

    /// A group after it has read these consecutive entries.
    pub fn advanced(&self, mut group: Group, ids: &[Id]) -> Result<Group> {
        let first = self.id_at(0)?;
        for &id in ids {
            let counted = group
                .entries_read
                .filter(|_| !self.has_gap_from(id, first))
                .map(|read| read.saturating_add(1));
            group = Group {
                last_id: id,
                entries_read: counted.or_else(|| self.state().position_of(id, first, self.len())),
            };
        }
        Ok(group)
    }

    /// The number of entries that a group has yet to read, by Redis's rules. Deletions can make it unknown.
    pub fn lag(&self, group: Group) -> Result<Option<i64>> {
        let (first, added) = (self.id_at(0)?, self.state().entries_added);
        let counted = group.entries_read.filter(|_| added > 0 && !self.has_gap_from(group.last_id, first));
        Ok(counted
            .or_else(|| self.state().position_of(group.last_id, first, self.len()))
            .map(|read| added.wrapping_sub(read) as i64))
    }
}

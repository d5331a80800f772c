//! The entries of a stream. This is a stored format. An ID is big-endian milliseconds and sequence number, 8 bytes each.
//!
//! ```text
//! state      the last ID, the highest deleted ID, big-endian u64 number of entries ever added
//! main tree  key: ID; value: each field and each value as LEB128 length and bytes
//! ```

use std::{
    fmt,
    ops::{Range, RangeInclusive},
};

use smallvec::SmallVec;
use twofold_proto::wire::{Reader, Writer};

use super::{ROOT_BYTES, Value};
use crate::{
    fault::{Fault, Result, check_size},
    layout::ELEMENT_BYTES_MAX,
    resp::Output,
    tree::Scratch,
};

/// The ID of an entry: milliseconds in the upper half, and a sequence number in the lower.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Id(pub u128);

impl Id {
    /// `0-0`, which no entry has.
    pub const ZERO: Id = Id(0);
    /// The greatest ID.
    pub const MAX: Id = Id(u128::MAX);

    /// `milliseconds-sequence`.
    pub fn new(milliseconds: u64, sequence: u64) -> Id {
        Id(u128::from(milliseconds) << 64 | u128::from(sequence))
    }

    /// The part before the hyphen.
    pub fn milliseconds(self) -> u64 {
        (self.0 >> 64) as u64
    }

    /// The part after the hyphen.
    pub fn sequence(self) -> u64 {
        self.0 as u64
    }

    /// The next greater ID; `None` after [`Id::MAX`].
    pub fn next(self) -> Option<Id> {
        self.0.checked_add(1).map(Id)
    }

    /// Bytes that sort as IDs do.
    pub fn to_bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    /// The inverse of [`Id::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Id> {
        bytes.try_into().map(|bytes| Id(u128::from_be_bytes(bytes))).map_err(|_| Fault::Corrupt)
    }

    /// Parses `1-2`, or `1` with the sequence number `missing`.
    pub(crate) fn parse(text: &[u8], missing: u64) -> Result<Id> {
        let number = |text: &str| text.trim_ascii_start().parse::<u64>().ok();
        let id = str::from_utf8(text).ok().filter(|text| text.len() < 128).and_then(|text| {
            match text.split_once('-') {
                Some((milliseconds, sequence)) => Some(Id::new(number(milliseconds)?, number(sequence)?)),
                None => Some(Id::new(number(text)?, missing)),
            }
        });
        id.ok_or_else(|| Fault::reply("ERR Invalid stream ID specified as stream command argument"))
    }

    /// Like [`Id::parse`], but also accepts `-` and `+`.
    pub(crate) fn parse_bound(text: &[u8], missing: u64) -> Result<Id> {
        match text {
            b"-" => Ok(Id::ZERO),
            b"+" => Ok(Id::MAX),
            _ => Id::parse(text, missing),
        }
    }

    pub(crate) fn write(self, out: &mut Output) {
        let mut text = Scratch::join(itoa::Buffer::new().format(self.milliseconds()).as_bytes(), b"-");
        text.put(itoa::Buffer::new().format(self.sequence()).as_bytes());
        out.bulk(&text.0);
    }
}

impl fmt::Display for Id {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.milliseconds(), self.sequence())
    }
}

/// What a stream remembers of entries that it may no longer have.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct State {
    /// New IDs are greater.
    pub last_id: Id,
    /// The highest ID that XDEL has removed.
    pub max_deleted: Id,
    /// The number of entries that were ever added.
    pub entries_added: u64,
}

impl State {
    /// The number of entries ever added up to an ID, if that follows from the stream's first ID and its length.
    pub(crate) fn position_of(&self, id: Id, first: Id, len: u64) -> Option<u64> {
        if self.entries_added == 0 || id == self.last_id || len == 0 && id < self.last_id {
            return Some(self.entries_added);
        }
        let is_known =
            id < self.last_id && id <= first && (self.max_deleted == Id::ZERO || self.max_deleted < first);
        is_known.then(|| self.entries_added.saturating_sub(len) + u64::from(id == first))
    }

    /// Decodes its stored form.
    pub fn parse(bytes: &[u8]) -> Result<State> {
        let mut reader = Reader::new(bytes, "stream");
        let (last_id, max_deleted) = (Id::from_bytes(reader.bytes(16)?)?, Id::from_bytes(reader.bytes(16)?)?);
        Ok(State { last_id, max_deleted, entries_added: u64::from_be_bytes(reader.array()?) })
    }
}

/// The fields and values of a stored entry, alternately.
pub fn parse_fields(stored: &[u8]) -> Result<SmallVec<[&[u8]; 8]>> {
    let (mut reader, mut words) = (Reader::new(stored, "stream entry"), SmallVec::new());
    while !reader.is_empty() {
        let length = reader.varint()?;
        words.push(reader.bytes(length as usize)?);
    }
    Ok(words)
}

/// Fails if an entry with these fields and values is too large. Each counts three more bytes for its length.
pub(crate) fn check_entry(words: &[&[u8]]) -> Result<()> {
    check_size("a stream entry", words.iter().map(|word| word.len() + 3).sum(), ELEMENT_BYTES_MAX)
}

/// A value as a stream. An absent key is empty, and is created by the first change of its state.
#[derive(Debug)]
pub(crate) struct Stream<'v, 'a> {
    pub(super) value: &'v mut Value<'a>,
    state: State,
}

impl<'v, 'a> Stream<'v, 'a> {
    pub(super) fn new(value: &'v mut Value<'a>) -> Result<Stream<'v, 'a>> {
        let state = if value.state.is_empty() { State::default() } else { State::parse(&value.state)? };
        Ok(Stream { value, state })
    }

    pub fn value(&mut self) -> &mut Value<'a> {
        self.value
    }

    pub fn now(&self) -> u64 {
        self.value.now
    }

    pub fn exists(&self) -> bool {
        !self.value.state.is_empty()
    }

    pub fn len(&self) -> u64 {
        self.value.main.len
    }

    pub fn state(&self) -> State {
        self.state
    }

    pub fn set_state(&mut self, state: State) {
        let parts = [
            &state.last_id.to_bytes()[..],
            &state.max_deleted.to_bytes(),
            &state.entries_added.to_be_bytes(),
        ];
        (self.state, self.value.state) = (state, parts.concat().into());
        self.value.changes += 1;
    }

    /// The number of entries below an ID.
    pub fn rank(&self, id: Id) -> Result<u64> {
        match id {
            Id::ZERO => Ok(0),
            _ if id > self.state.last_id => Ok(self.len()),
            _ => Ok(self.value.main.seek_key(&self.value.pages, &id.to_bytes())?.0.rank),
        }
    }

    /// The ranks of the entries after an ID.
    pub fn ranks_after(&self, id: Id) -> Result<Range<u64>> {
        Ok(id.next().map_or(Ok(self.len()), |next| self.rank(next))?..self.len())
    }

    pub fn ranks(&self, ids: RangeInclusive<Id>) -> Result<Range<u64>> {
        let end = self.ranks_after(*ids.end())?.start;
        Ok(self.rank(*ids.start())?.min(end)..end)
    }

    /// The ID with a rank, or zero after the last entry.
    pub fn id_at(&self, rank: u64) -> Result<Id> {
        let (_, entry) = self.value.main.seek_rank(&self.value.pages, rank)?;
        entry.map_or(Ok(Id::ZERO), |entry| Id::from_bytes(entry.key))
    }

    /// The stored form of an entry's fields. See [`parse_fields`].
    pub fn get(&self, id: Id) -> Result<Option<&[u8]>> {
        let (_, stored) = self.value.main.seek_key(&self.value.pages, &id.to_bytes())?;
        self.value.pages.charge(stored.map_or(0, <[u8]>::len)).map(|()| stored)
    }

    /// Visits the IDs and stored fields of a range of ranks.
    pub fn each(
        &self,
        ranks: Range<u64>,
        reverse: bool,
        mut visit: impl FnMut(Id, &[u8]) -> Result<()>,
    ) -> Result<()> {
        self.value.main.each(&self.value.pages, ranks, reverse, &mut |key, stored| {
            visit(Id::from_bytes(key)?, stored).map(|()| true)
        })
    }

    /// Adds an entry whose ID exceeds the last one.
    pub fn append(&mut self, id: Id, words: &[&[u8]]) -> Result<()> {
        check_entry(words)?;
        let mut stored = Scratch::default();
        for word in words {
            stored.put_varint(word.len() as u32);
            stored.put(word);
        }
        let (at, _) = self.value.main.seek_rank(&self.value.pages, self.len())?;
        self.set_state(State {
            last_id: id,
            entries_added: self.state.entries_added.saturating_add(1),
            ..self.state
        });
        self.value.main.put(&mut self.value.pages, at, (&id.to_bytes(), &stored.0), false, ROOT_BYTES)
    }

    /// Returns whether the entry existed.
    pub fn remove(&mut self, id: Id) -> Result<bool> {
        let (at, Some(_)) = self.value.main.seek_key(&self.value.pages, &id.to_bytes())? else {
            return Ok(false);
        };
        self.set_state(State { max_deleted: self.state.max_deleted.max(id), ..self.state });
        self.value.main.remove(&mut self.value.pages, at, 1).map(|_| true)
    }

    /// Removes the oldest entries.
    pub fn trim(&mut self, count: u64) -> Result<()> {
        self.value.changes += u64::from(count > 0);
        self.value.main.remove_ranks(&mut self.value.pages, 0..count)
    }
}

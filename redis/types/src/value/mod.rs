//! The value of one key while commands run on it. Changes stay in memory until the caller stores them.

mod dictionary;
pub mod field_expiry;
pub mod groups;
pub mod head;
mod list;
pub mod partial;
mod second_tree;
mod sorted_set;
pub mod stream;
mod string;
#[cfg(test)]
mod tests;

use std::{borrow::Cow, cell::Cell};

use twofold_proto::random::Random;

pub use self::{
    dictionary::Dictionary, head::KeyType, list::List, sorted_set::SortedSet, string::ByteString,
};
use self::{head::KeyHead, stream::Stream};
use crate::{
    event::{self, Event},
    fault::{Fault, Result},
    layout::{DATA_BYTES_MAX, ELEMENT_BYTES_MAX, STRING_BYTES_MAX, parse_head_body},
    resp::Output,
    spec::Command,
    tree::{PageSource, Pages, Tree, buffer::BUFFER_BYTES},
};

/// A collection stays in its head row up to this size.
const SMALL_BYTES: usize = 4096;
/// The size of a root leaf once a collection is indexed, and of a list's.
const ROOT_BYTES: usize = 1024;

/// What commands may use, in bytes. Beyond that they fail with [`Fault::TooLarge`].
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Elements read.
    pub work: u64,
    /// What a visit to a page adds to the work.
    pub page_work: usize,
    /// Changed pages.
    pub written: usize,
    /// Replies.
    pub output: usize,
}

impl Limits {
    /// For one operation at a data node, whose worker does nothing else meanwhile.
    pub const WORKER: Limits = Limits { work: 48 << 20, page_work: 256, written: 14 << 20, output: 4 << 20 };
    /// For one command on an [`OwnedValue`]. The longest string fits.
    pub const OWNED: Limits = Limits { work: 640 << 20, page_work: 0, written: 640 << 20, output: 520 << 20 };
}

/// A key's value, or its absence.
#[derive(Clone, Debug)]
pub struct Value<'a> {
    /// A collection other than a stream counts as absent while it is empty.
    kind: Option<KeyType>,
    /// Whether the head row could not be decoded. Such a key can only be deleted or replaced.
    is_corrupt: bool,
    is_indexed: bool,
    /// Of a string, its length and, unless it is chunked, its bytes.
    main: Tree<'a>,
    /// The members of an indexed sorted set, the expiry times of hash fields, or the consumer groups of a stream.
    members: Tree<'a>,
    /// Empty except in a stream, and in a hash with expiring fields.
    state: Cow<'a, [u8]>,
    pages: Pages<'a>,
    /// The capacity of the buffers in a sorted set's main tree.
    buffer_bytes: usize,
    expiry: Option<u64>,
    now: u64,
    seed: Cell<u64>,
    changes: u64,
    /// `None` unless keyspace events are recorded.
    events: Option<Vec<Event>>,
}

/// A value that has all of its pages in memory.
pub type OwnedValue = Value<'static>;

impl OwnedValue {
    /// An absent key at the time `now`, in Unix milliseconds.
    pub fn empty(now: u64) -> OwnedValue {
        Value::absent(now, now, Limits { work: u64::MAX, ..Limits::OWNED })
    }

    /// A copy of the value in the body of a head row. The caller must add its pages.
    pub fn copy_of(body: &[u8], expiry: Option<u64>, now: u64) -> OwnedValue {
        let mut stored = Value::empty(now);
        stored.open(body, expiry, None);
        let own = |tree: Tree<'_>| Tree { root: Cow::Owned(tree.root.into_owned()), len: tree.len };
        let Value { kind, is_corrupt, is_indexed, main, members, state, pages, expiry, .. } = stored;
        let pages = Pages::new(None, 0, pages.last, pages.limits);
        Value {
            kind,
            is_corrupt,
            is_indexed,
            main: own(main),
            members: own(members),
            state: Cow::Owned(state.into_owned()),
            pages,
            expiry,
            ..Value::empty(now)
        }
    }

    /// Adds a stored page. A page that is reached twice is an error, because a tree has no shared pages.
    pub fn add_page(&mut self, number: u64, data: Vec<u8>) -> Result<()> {
        if self.pages.get(number).is_some() { Err(Fault::Corrupt) } else { self.pages.put(number, data) }
    }

    /// Runs a single-key command. If it fails after a [change](Value::changes), the value must be discarded.
    pub fn run(&mut self, command: &Command<'_>, out: &mut Output) -> Result<()> {
        self.pages.work.set(0);
        self.pages.limits = Limits::OWNED;
        let result = self.handle(command, out);
        self.pages.limits.work = u64::MAX;
        result
    }
}

impl<'a> Value<'a> {
    /// An absent key. `seed` must be random, because it chooses the generation of new pages.
    #[inline]
    pub fn absent(now: u64, seed: u64, limits: Limits) -> Value<'a> {
        Value {
            kind: None,
            is_corrupt: false,
            is_indexed: false,
            main: Tree::EMPTY,
            members: Tree::EMPTY,
            state: Cow::Borrowed(&[]),
            pages: Pages::new(None, 0, 0, limits),
            buffer_bytes: BUFFER_BYTES,
            expiry: None,
            now,
            seed: Cell::new(seed),
            changes: 0,
            events: None,
        }
    }

    /// Gives an absent key the value in the body of a head row.
    #[inline]
    pub fn open(&mut self, body: &'a [u8], expiry: Option<u64>, source: Option<&'a dyn PageSource>) {
        self.expiry = expiry;
        if self.open_head(body, source).is_err() {
            self.reset(Some(KeyType::String));
            self.is_corrupt = true;
        }
    }

    #[inline]
    fn open_head(&mut self, body: &'a [u8], source: Option<&'a dyn PageSource>) -> Result<()> {
        let (code, value) = parse_head_body(body)?;
        let (head, state) = KeyHead::with_state(code, value)?;
        (self.kind, self.is_indexed) = (Some(head.kind), head.is_indexed);
        self.main = Tree { root: head.root.into(), len: head.len };
        if self.has_member_tree() {
            self.members = Tree { root: head.member_root.into(), len: head.len };
        } else if !state.is_empty() {
            (self.members, self.state) = (Tree::of_root(head.member_root)?, state.into());
            if self.has_expiring_fields() {
                self.expiry = field_expiry::State::parse(state)?.key_expiry;
            }
        }
        if head.generation != 0 {
            self.pages = Pages::new(source, head.generation, head.last_page, self.pages.limits);
        }
        Ok(())
    }

    /// Runs a single-key command. After an error, `out` is as it was.
    #[inline]
    pub(crate) fn handle(&mut self, command: &Command<'_>, out: &mut Output) -> Result<()> {
        let (handler, start) = (command.spec.handler.ok_or(Fault::SYNTAX)?, out.bytes.len());
        let (changes, before) =
            (self.changes, self.events.as_ref().map(|events| event::Before::new(self, events.len())));
        let mut result = handler(self, &command.args, out);
        if self.changes != changes && result.is_ok() && self.has_expiring_fields() {
            result = self.purge_some_fields();
        }
        if self.key_type().is_none() && (self.kind.is_some() || self.expiry.is_some()) {
            self.reset(None);
            self.expiry = None;
        }
        if let Some(before) = before.filter(|_| self.changes != changes) {
            let after = event::Before::new(self, 0);
            before.complete(command.spec.name, after, self.events.get_or_insert_default());
        }
        result.inspect_err(|_| out.bytes.truncate(start))
    }

    /// Records the keyspace events of further commands.
    pub fn record_events(&mut self) {
        self.events.get_or_insert_default();
    }

    /// The recorded events.
    pub fn events(&self) -> &[Event] {
        self.events.as_deref().unwrap_or_default()
    }

    /// Adds an event, if events are recorded.
    pub fn notify(&mut self, event: Event) {
        self.events.iter_mut().for_each(|events| events.push(event));
    }

    /// Removes and returns the recorded events, and stops recording.
    pub fn take_events(&mut self) -> Vec<Event> {
        self.events.take().unwrap_or_default()
    }

    /// Makes the head row be written, although the value may be the same.
    pub(crate) fn touch(&mut self) {
        self.changes += 1;
    }

    /// Appends the body of the head row, or returns false if the key is absent. New pages get their generation here.
    #[inline]
    pub fn encode(&mut self, out: &mut Vec<u8>) -> Result<bool> {
        let Some(kind) = self.key_type() else { return Ok(false) };
        if self.pages.generation == 0 && !self.pages.changed.is_empty() {
            self.pages.generation = 1 + self.random(u64::MAX);
        }
        if self.has_expiring_fields() {
            self.state =
                field_expiry::State { key_expiry: self.expiry, ..self.field_state()? }.to_bytes().into();
        }
        let (root, member_root) =
            (&self.main.root[..], if self.members.len > 0 { &self.members.root[..] } else { &[] });
        if self.is_corrupt || root.len() + member_root.len() > DATA_BYTES_MAX || !self.pages.fit_rows() {
            return Err(Fault::Corrupt);
        }
        let (generation, last_page) = (self.pages.generation, self.pages.last);
        KeyHead {
            kind,
            is_indexed: self.is_indexed || kind == KeyType::Stream,
            generation,
            last_page,
            len: self.main.len,
            root,
            member_root,
        }
        .encode(&self.state, out);
        Ok(true)
    }

    /// After [`Value::encode`], the generation and the changed pages by number. `None` deletes a page.
    #[inline]
    pub fn into_pages(self) -> (u64, std::collections::BTreeMap<u64, Option<Vec<u8>>>) {
        (self.pages.generation, self.pages.changed)
    }

    /// The approximate size of its head and its changed pages.
    pub fn bytes(&self) -> usize {
        self.main.root.len() + self.members.root.len() + self.pages.bytes
    }

    /// How much of [`Limits::work`] its commands have used.
    pub fn work(&self) -> u64 {
        self.pages.work.get().min(self.pages.limits.work)
    }

    /// A counter that grows with every change.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Its type, or `None` if the key is absent.
    #[inline]
    pub fn key_type(&self) -> Option<KeyType> {
        self.kind.filter(|&kind| kind == KeyType::String || self.main.len > 0 || !self.state.is_empty())
    }

    /// An estimate of the bytes of its rows on one replica, apart from their keys, and of the number of its pages.
    pub(crate) fn estimated_size(&self, samples: u64) -> Result<(u64, u64)> {
        let (mut bytes, mut pages) =
            ((self.main.root.len() + self.members.root.len() + self.state.len()) as u64, 0);
        if self.kind == Some(KeyType::String) {
            return Ok(if self.is_indexed {
                (self.main.len, self.main.len.div_ceil(head::CHUNK_BYTES))
            } else {
                (self.main.len, 0)
            });
        }
        for tree in [&self.main, &self.members] {
            let below = tree.estimated_size(&self.pages, samples)?;
            (bytes, pages) = (bytes + below.0, pages + below.1);
        }
        Ok((bytes, pages))
    }

    /// Whether it has outgrown its small form.
    pub fn is_paged(&self) -> bool {
        self.is_indexed || self.pages.last > 0
    }

    /// The time of the command, in Unix milliseconds.
    pub fn now(&self) -> u64 {
        self.now
    }

    /// When the key expires, in Unix milliseconds.
    pub fn expiry(&self) -> Option<u64> {
        self.expiry
    }

    /// When the head row expires: with the key, or with the last field of a hash.
    #[inline]
    pub fn row_expiry(&self) -> Option<u64> {
        if self.has_expiring_fields() {
            self.expiry.into_iter().chain(self.last_field_expiry()).min()
        } else {
            self.expiry
        }
    }

    /// Sets or removes the expiry time of a key that exists. A time that has passed deletes the key.
    pub(crate) fn set_expiry(&mut self, expiry: Option<u64>) {
        if expiry.is_some_and(|time| time <= self.now) {
            return self.delete();
        }
        self.changes += u64::from(self.key_type().is_some());
        self.expiry = expiry;
    }

    /// Deletes the key in constant time.
    pub fn delete(&mut self) {
        self.changes += u64::from(self.key_type().is_some());
        self.reset(None);
        self.expiry = None;
    }

    /// Replaces a value of any type by a string. The expiry time stays.
    pub fn set_string(&mut self, bytes: &[u8]) -> Result<()> {
        check_string(bytes.len() as u64)?;
        self.changes += 1;
        self.reset(Some(KeyType::String));
        let inline = if bytes.len() <= ELEMENT_BYTES_MAX { bytes } else { &[] };
        self.main = Tree { root: Cow::Owned(inline.to_vec()), len: inline.len() as u64 };
        if inline.len() < bytes.len() { self.string()?.write(0, bytes) } else { Ok(()) }
    }

    /// Replaces the seed of [`Value::random`].
    pub fn reseed(&mut self, seed: u64) {
        self.seed.set(seed);
    }

    /// A random number below `bound`, or 0 if that is 0.
    pub fn random(&self, bound: u64) -> u64 {
        Random::new(self.seed.replace(self.seed.get().wrapping_add(1))).below(bound.max(1))
    }

    /// Accounts for a computation that costs as much as reading so many bytes.
    pub(crate) fn charge(&self, bytes: usize) -> Result<()> {
        self.pages.charge(bytes)
    }

    /// Fails if a reply of this size is too large.
    pub(crate) fn check_output(&self, bytes: usize) -> Result<()> {
        if bytes > self.pages.limits.output { Err(Fault::TooLarge) } else { Ok(()) }
    }

    /// The value as a string.
    #[inline]
    pub fn string(&mut self) -> Result<ByteString<'_, 'a>> {
        self.expect(KeyType::String).map(ByteString)
    }

    /// The value as a list.
    pub fn list(&mut self) -> Result<List<'_, 'a>> {
        self.expect(KeyType::List).map(List)
    }

    /// The value as a hash.
    pub fn hash(&mut self) -> Result<Dictionary<'_, 'a>> {
        let expired = self.expect(KeyType::Hash)?.count_expired_fields()?;
        Ok(Dictionary(self, expired))
    }

    /// The value as a set, whose members are fields with empty values.
    pub fn set(&mut self) -> Result<Dictionary<'_, 'a>> {
        self.expect(KeyType::Set).map(|value| Dictionary(value, 0))
    }

    /// The value as a sorted set.
    pub fn sorted_set(&mut self) -> Result<SortedSet<'_, 'a>> {
        self.expect(KeyType::SortedSet).map(SortedSet)
    }

    /// The value as a stream.
    pub(crate) fn stream(&mut self) -> Result<Stream<'_, 'a>> {
        Stream::new(self.expect(KeyType::Stream)?)
    }

    #[inline]
    fn expect(&mut self, kind: KeyType) -> Result<&mut Self> {
        match self.key_type() {
            _ if self.is_corrupt => return Err(Fault::Corrupt),
            Some(own) if own != kind => return Err(Fault::WRONG_TYPE),
            Some(_) => {}
            None => self.reset((kind != KeyType::String).then_some(kind)),
        }
        Ok(self)
    }

    fn reset(&mut self, kind: Option<KeyType>) {
        (self.kind, self.is_corrupt, self.is_indexed) = (kind, false, false);
        (self.main, self.members, self.state) = (Tree::EMPTY, Tree::EMPTY, Cow::default());
        self.pages.abandon();
    }

    fn has_member_tree(&self) -> bool {
        self.is_indexed && self.kind == Some(KeyType::SortedSet)
    }
}

fn check_string(bytes: u64) -> Result<()> {
    if bytes > STRING_BYTES_MAX {
        return Err(Fault::reply("ERR string exceeds maximum allowed size (proto-max-bulk-len)"));
    }
    Ok(())
}

//! Streams in the RDB format.
//!
//! Entries are stored in listpacks, relative to the ID and the fields of a *master entry* at the start of each. Revisions 1 to 5 of
//! the format came with Redis 5.0, 7.0, 7.2, 8.6 and 8.8.

use std::{borrow::Cow, collections::BTreeMap, io::Read};

use super::{
    Error, Format, Piece, Unsupported,
    input::Input,
    packed::{ListpackWriter, Packed, Packing},
    payload::{write_length, write_string},
};
use crate::value::{
    groups::{Group, Pending},
    stream::{Id, State},
};

const IS_DELETED: i64 = 1;
const HAS_MASTER_FIELDS: i64 = 2;
/// The size of a listpack that is written.
const NODE_ENTRIES: usize = 100;
const NODE_BYTES: usize = 4096;
const DAMAGED: Error = Error::Damaged("invalid stream");

/// A consumer group with everything that belongs to it.
#[derive(Clone, PartialEq, Debug)]
pub struct WholeGroup {
    /// The name of the group.
    pub name: Vec<u8>,
    /// How far it has read.
    pub group: Group,
    /// Each with the time at which it was last seen.
    pub consumers: Vec<(Vec<u8>, u64)>,
    /// Its unacknowledged entries.
    pub pending: Vec<Pending>,
}

fn raw_id(input: &mut Input<impl Read>) -> Result<Id, Error> {
    Ok(Id(u128::from_be_bytes(input.array()?)))
}

fn id(input: &mut Input<impl Read>) -> Result<Id, Error> {
    Ok(Id::new(input.length()?, input.length()?))
}

fn time(input: &mut Input<impl Read>) -> Result<u64, Error> {
    Ok(i64::from_le_bytes(input.array()?).max(0) as u64)
}

/// Visits the entries, then the state, then the groups.
pub fn read<E: From<Error>>(
    input: &mut Input<impl Read>,
    revision: usize,
    visit: &mut dyn FnMut(Piece<'_>) -> Result<(), E>,
) -> Result<Option<Unsupported>, E> {
    let (mut first, mut last, mut count, mut unsupported) = (None, Id::ZERO, 0, None);
    for _node in 0..input.length()? {
        let master = Id::from_bytes(&input.string()?).map_err(|_| DAMAGED)?;
        let listpack = input.string()?;
        read_node(master, &listpack, |id, words| -> Result<(), E> {
            if id <= std::mem::replace(&mut last, id) {
                return Err(DAMAGED.into());
            }
            count += 1;
            first.get_or_insert(id);
            // Entries share the master's fields, so they can be far larger than the input.
            input.count_decoded(words.iter().step_by(2).map(|field| field.len()).sum())?;
            visit(Piece::Entry(id, words))
        })?;
    }
    let (length, mut state) =
        (input.length()?, State { last_id: id(input)?, entries_added: count, ..State::default() });
    if revision >= 2 {
        (_, state.max_deleted, state.entries_added) = (id(input)?, id(input)?, input.length()?);
    }
    if length != count || state.last_id < last {
        return Err(DAMAGED.into());
    }
    visit(Piece::Stream(state))?;
    for _group in 0..input.length()? {
        let (mut group, has_unowned) = read_group(input, revision)?;
        if revision < 2 {
            group.group.entries_read =
                state.position_of(group.group.last_id, first.unwrap_or_default(), count);
        }
        unsupported = unsupported.or(has_unowned.then_some("stream entries that XNACK has released"));
        visit(Piece::Group(&group))?;
    }
    if revision >= 4 && skip_producers(input)? {
        unsupported = Some("idempotent stream producers");
    }
    Ok(unsupported)
}

fn read_node<E: From<Error>>(
    master: Id,
    listpack: &[u8],
    mut visit: impl FnMut(Id, &[&[u8]]) -> Result<(), E>,
) -> Result<(), E> {
    let mut packed = Packed::new(Packing::Listpack, listpack)?;
    let number = |packed: &mut Packed<'_>| crate::number::integer(&packed.entry()?).map_err(|_| DAMAGED);
    let (_live, _deleted, count) = (number(&mut packed)?, number(&mut packed)?, number(&mut packed)?);
    let master_fields = (0..count).map(|_| packed.entry()).collect::<Result<Vec<_>, _>>()?;
    number(&mut packed)?;
    while !packed.is_finished() {
        let (flags, time, sequence) = (number(&mut packed)?, number(&mut packed)?, number(&mut packed)?);
        let mut words = Vec::new();
        if flags & HAS_MASTER_FIELDS != 0 {
            for field in &master_fields {
                words.extend([Cow::Borrowed(&field[..]), packed.entry()?]);
            }
        } else {
            for _pair in 0..number(&mut packed)? {
                words.extend([packed.entry()?, packed.entry()?]);
            }
        }
        number(&mut packed)?;
        if flags & IS_DELETED == 0 {
            let id = Id::new(
                master.milliseconds().wrapping_add_signed(time),
                master.sequence().wrapping_add_signed(sequence),
            );
            visit(id, &words.iter().map(|word| &word[..]).collect::<Vec<_>>())?;
        }
    }
    Ok(())
}

/// Also returns whether the group has pending entries without a consumer.
fn read_group(input: &mut Input<impl Read>, revision: usize) -> Result<(WholeGroup, bool), Error> {
    let (name, last_id) = (input.string()?, id(input)?);
    let entries_read =
        if revision >= 2 { Some(input.length()?).filter(|&read| read <= i64::MAX as u64) } else { None };
    let mut whole = WholeGroup {
        name,
        group: Group { last_id, entries_read },
        consumers: Vec::new(),
        pending: Vec::new(),
    };
    let mut unowned = BTreeMap::new();
    for _pending in 0..input.length()? {
        unowned.insert(raw_id(input)?, (time(input)?, input.length()?));
    }
    for _consumer in 0..input.length()? {
        let (consumer, seen) = (input.string()?, time(input)?);
        if revision >= 3 {
            let _active = time(input)?;
        }
        for _owned in 0..input.length()? {
            let (id, (time, deliveries)) = unowned.remove_entry(&raw_id(input)?).ok_or(DAMAGED)?;
            input.count_decoded(consumer.len())?;
            whole.pending.push(Pending { id, consumer: consumer.clone(), time, deliveries });
        }
        whole.consumers.push((consumer, seen));
    }
    if revision >= 5 {
        (0..input.length()?).try_for_each(|_| raw_id(input).map(drop))?;
    }
    Ok((whole, !unowned.is_empty()))
}

/// Skips the state of idempotent producers, between two settings and two counters. Returns whether there are any.
fn skip_producers(input: &mut Input<impl Read>) -> Result<bool, Error> {
    input.skip_lengths(2)?;
    let producers = input.length()?;
    for _producer in 0..producers {
        input.string()?;
        for _message in 0..input.length()? {
            input.string()?;
            input.skip_lengths(2)?;
        }
    }
    input.skip_lengths(2).map(|()| producers > 0)
}

/// Serializes a stream in revision 2.
pub struct StreamWriter {
    format: Format,
    /// Whether the format has decided the size of a trailer in a listpack.
    pub depends_on_format: bool,
    /// The finished listpacks and their number.
    nodes: (Vec<u8>, usize),
    /// The master ID of the current listpack, and its entries with their number.
    node: (Id, ListpackWriter, usize),
    first_id: Option<Id>,
    length: usize,
    pub state: State,
    groups: (Vec<u8>, usize),
}

fn write_id(bytes: &mut Vec<u8>, id: Id) {
    [id.milliseconds(), id.sequence()].into_iter().for_each(|part| write_length(bytes, part));
}

impl StreamWriter {
    pub fn new(format: Format) -> StreamWriter {
        StreamWriter {
            format,
            depends_on_format: false,
            nodes: Default::default(),
            node: (Id::ZERO, ListpackWriter::new(format), 0),
            first_id: None,
            length: 0,
            state: State::default(),
            groups: Default::default(),
        }
    }

    pub fn size(&self) -> usize {
        1 + self.nodes.0.len() + self.node.1.size() + self.groups.0.len()
    }

    pub fn push_entry(&mut self, id: Id, words: &[&[u8]]) {
        if self.node.2 == NODE_ENTRIES || self.node.1.size() >= NODE_BYTES {
            self.finish_node();
        }
        let (master, entries, count) = &mut self.node;
        if *count == 0 {
            *master = id;
        }
        let (time, sequence) = (
            id.milliseconds().wrapping_sub(master.milliseconds()),
            id.sequence().wrapping_sub(master.sequence()),
        );
        [0, time as i64, sequence as i64, words.len() as i64 / 2]
            .into_iter()
            .for_each(|number| entries.integer(number));
        words.iter().for_each(|word| entries.string(word));
        entries.integer(words.len() as i64 + 4);
        self.depends_on_format |= entries.depends_on_format;
        (*count, self.length) = (*count + 1, self.length + 1);
        self.first_id.get_or_insert(id);
        // This is the state unless another follows.
        self.state = State { last_id: id, max_deleted: Id::ZERO, entries_added: self.length as u64 };
    }

    fn finish_node(&mut self) {
        let empty = (Id::ZERO, ListpackWriter::new(self.format), 0);
        let (master, entries, count @ 1..) = std::mem::replace(&mut self.node, empty) else { return };
        let mut listpack = ListpackWriter::new(self.format);
        // The master entry has no fields.
        [count as i64, 0, 0, 0].into_iter().for_each(|number| listpack.integer(number));
        write_string(&mut self.nodes.0, &master.to_bytes());
        write_string(&mut self.nodes.0, &listpack.followed_by(&entries));
        self.nodes.1 += 1;
    }

    pub fn push_group(&mut self, whole: &WholeGroup) {
        let (bytes, mut owned) = (&mut self.groups.0, BTreeMap::<&[u8], Vec<u8>>::new());
        write_string(bytes, &whole.name);
        write_id(bytes, whole.group.last_id);
        write_length(bytes, whole.group.entries_read.unwrap_or(u64::MAX));
        write_length(bytes, whole.pending.len() as u64);
        for pending in &whole.pending {
            bytes.extend(pending.id.to_bytes().into_iter().chain(pending.time.to_le_bytes()));
            write_length(bytes, pending.deliveries);
            owned.entry(&pending.consumer).or_default().extend(pending.id.to_bytes());
        }
        write_length(bytes, whole.consumers.len() as u64);
        for (name, seen) in &whole.consumers {
            let ids = owned.remove(&name[..]).unwrap_or_default();
            write_string(bytes, name);
            bytes.extend(seen.to_le_bytes());
            write_length(bytes, (ids.len() / size_of::<Id>()) as u64);
            bytes.extend(ids);
        }
        self.groups.1 += 1;
    }

    /// Appends the value without its type code.
    pub fn finish(mut self, bytes: &mut Vec<u8>) {
        self.finish_node();
        write_length(bytes, self.nodes.1 as u64);
        bytes.append(&mut self.nodes.0);
        write_length(bytes, self.length as u64);
        [self.state.last_id, self.first_id.unwrap_or_default(), self.state.max_deleted]
            .into_iter()
            .for_each(|id| write_id(bytes, id));
        write_length(bytes, self.state.entries_added);
        write_length(bytes, self.groups.1 as u64);
        bytes.append(&mut self.groups.0);
    }
}

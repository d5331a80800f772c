//! A large value of which a transaction has the head and only some pages.
//!
//! Queues use the ends of a list or stream. With those pages, an API node runs their commands without a round trip each.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
};

use super::{KeyType, Limits, Value, head::KeyHead};
use crate::{
    event::Event,
    resp::Output,
    spec::Command,
    tree::{PageSource, page},
};

/// The leaves at each end that are fetched. A removal also looks at a neighbor.
const END_LEAVES: usize = 3;
/// The bytes of fetched pages.
const ENDS_BYTES: usize = 16 << 10;
/// The size of the changed pages, beyond which commands run at the primary.
const CHANGED_BYTES: usize = 256 << 10;

/// The numbers and contents of the pages at both ends of a list or a stream, as far as they are small.
pub fn ends<'p>(head: &KeyHead<'_>, source: &'p dyn PageSource) -> Vec<(u64, &'p [u8])> {
    let (mut found, mut bytes) = (Vec::<(u64, &[u8])>::new(), 0);
    for is_last in [false, true].into_iter().filter(|_| matches!(head.kind, KeyType::List | KeyType::Stream))
    {
        let mut above = head.root;
        for height in (0..page::height(head.root).unwrap_or(0)).rev() {
            let mut children = page::children(above).unwrap_or_default();
            if !is_last {
                children.reverse();
            }
            // The outermost child comes last, so the search continues in it.
            for child in &children[children.len().saturating_sub(if height == 0 { END_LEAVES } else { 1 })..]
            {
                let Some(data) = source.page(head.generation, child.page) else { return found };
                bytes += data.len();
                if bytes > ENDS_BYTES {
                    return found;
                }
                found.push((child.page, data));
                above = data;
            }
        }
    }
    found
}

/// The rows that a transaction has, with its changes.
#[derive(Debug, Default)]
pub struct PartialValue {
    /// The body and the expiry time of the head row; `None` once the key is deleted.
    pub head: Option<(Vec<u8>, Option<u64>)>,
    /// The generation of its pages.
    pub generation: u64,
    /// Whether the head row must be written.
    pub is_changed: bool,
    /// The keyspace events of the changes.
    pub events: Vec<Event>,
    pages: BTreeMap<u64, Vec<u8>>,
    /// The pages that must be written, or deleted if they are not in `pages`.
    changed: BTreeSet<u64>,
    changed_bytes: usize,
    /// The primary has no page above this number.
    last_stored: u64,
    has_missed: Cell<bool>,
}

impl PageSource for PartialValue {
    fn page(&self, _: u64, number: u64) -> Option<&[u8]> {
        let page = self.pages.get(&number);
        self.has_missed.set(self.has_missed.get() || page.is_none());
        page.map(Vec::as_slice)
    }
}

impl PartialValue {
    /// `head` is the decoded form of `body`.
    pub fn new(
        head: &KeyHead<'_>,
        body: &[u8],
        expiry: Option<u64>,
        pages: BTreeMap<u64, Vec<u8>>,
    ) -> PartialValue {
        let (generation, last_stored) = (head.generation, head.last_page);
        PartialValue {
            head: Some((body.to_vec(), expiry)),
            generation,
            last_stored,
            pages,
            ..PartialValue::default()
        }
    }

    /// Runs a single-key command, and appends its reply. Returns false, without any effect, if it must run at the primary.
    pub fn run(
        &mut self,
        command: &Command<'_>,
        (now, seed): (u64, u64),
        records_events: bool,
        out: &mut Output,
    ) -> bool {
        let (start, mut body) = (out.bytes.len(), Vec::new());
        let limits = Limits { written: CHANGED_BYTES.saturating_sub(self.changed_bytes), ..Limits::WORKER };
        let mut value = Value::absent(now, seed, limits);
        if let Some((body, expiry)) = &self.head {
            value.open(body, *expiry, Some(&*self));
        }
        if records_events {
            value.record_events();
        }
        let done =
            value.handle(command, out).and_then(|()| Ok(value.changes() > 0 && value.encode(&mut body)?));
        let (false, Ok(exists)) = (self.has_missed.take(), done) else {
            out.bytes.truncate(start);
            return false;
        };
        if value.changes() == 0 {
            return true;
        }
        let (expiry, events) = (value.row_expiry(), value.take_events());
        let (generation, changed) = value.into_pages();
        if generation != self.generation {
            *self = PartialValue {
                generation,
                events: std::mem::take(&mut self.events),
                ..PartialValue::default()
            };
        }
        (self.head, self.is_changed) = (exists.then_some((body, expiry)), true);
        self.events.extend(events);
        changed.into_iter().for_each(|(number, page)| self.put(number, page));
        true
    }

    fn put(&mut self, number: u64, page: Option<Vec<u8>>) {
        let (was_changed, is_written) =
            (self.changed.remove(&number), page.is_some() || number <= self.last_stored);
        self.changed_bytes += page.as_ref().map_or(0, Vec::len);
        let old = match page {
            Some(page) => self.pages.insert(number, page),
            None => self.pages.remove(&number),
        };
        self.changed_bytes -= old.filter(|_| was_changed).map_or(0, |page| page.len());
        self.changed.extend(is_written.then_some(number));
    }

    /// The pages to write, by number. `None` deletes a stored page.
    pub fn changed_pages(&self) -> impl Iterator<Item = (u64, Option<&[u8]>)> {
        self.changed.iter().map(|number| (*number, self.pages.get(number).map(Vec::as_slice)))
    }

    /// The size of the changes.
    pub fn changed_bytes(&self) -> usize {
        self.changed_bytes + self.head.as_ref().map_or(0, |(body, _)| body.len())
    }
}

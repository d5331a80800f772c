//! Buffered changes, as in a Bε-tree. The main tree of a sorted set uses them. This is a stored format.
//!
//! A change waits in the inner entry above its key, and moves down a level together with the others that have gathered there.
//! A write of a page is thus shared by several changes. The count of an inner entry includes its buffer.
//!
//! ```text
//! buffer   entries in the order of their keys; an empty value adds the key, and the value 0 removes it
//! ```

use std::{borrow::Cow, cmp::Ordering};

use twofold_proto::wire::Writer;

use super::{
    Pages, ROOT, Scratch, Tree,
    balance::{Growth, PAGE_BYTES, SPARSE_BYTES},
    compare, descend,
    page::{self, Child, Entry, FIRST},
};
use crate::fault::{Fault, Result};

/// A larger buffer moves down. It holds about eight changes with short members.
pub(crate) const BUFFER_BYTES: usize = 256;
/// A buffer also moves down once it has more bytes than this for each entry below it, so that removals free their pages.
const BYTES_PER_ENTRY: usize = 32;
const REMOVAL: &[u8] = &[0];

/// Changes in the form of a buffer. The caller must add them in the order of their keys.
#[derive(Default)]
pub(crate) struct Changes(Scratch);

impl Changes {
    /// Adds a key that the tree lacks.
    pub fn insert(&mut self, key: &[u8]) {
        page::put_entry(key, &[], &mut self.0);
    }

    /// Removes a key that the tree has.
    pub fn remove(&mut self, key: &[u8]) {
        page::put_entry(key, REMOVAL, &mut self.0);
    }
}

/// What a change adds to the counts above it.
fn effect(change: &Entry<'_>) -> i32 {
    if change.value.is_empty() { 1 } else { -1 }
}

/// The total effect and the bytes of the changes whose keys are less than `end`, or of all changes.
fn sum_effects(changes: &[u8], end: Option<&[u8]>) -> Result<(i32, usize)> {
    let (mut sum, mut offset) = (0, 0);
    while offset < changes.len() {
        let change = Entry::at(changes, offset)?;
        if end.is_some_and(|end| compare(change.key, end).is_ge()) {
            break;
        }
        (sum, offset) = (sum + effect(&change), change.end);
    }
    Ok((sum, offset))
}

/// Appends the entries of a buffer or a leaf, merged with changes. The insertion and the removal of a key cancel each other.
fn merge(old: &[u8], is_leaf: bool, changes: &[u8], out: &mut Vec<u8>) -> Result<()> {
    let (mut offset, mut next_change) = (0, 0);
    while next_change < changes.len() {
        let (change, copied, mut same) = (Entry::at(changes, next_change)?, offset, None);
        while offset < old.len() {
            let entry = Entry::at(old, offset)?;
            match compare(entry.key, change.key) {
                Ordering::Less => offset = entry.end,
                order => {
                    same = order.is_eq().then_some(entry);
                    break;
                }
            }
        }
        out.put(&old[copied..offset]);
        match same {
            Some(entry) if effect(&entry) != effect(&change) => offset = entry.end,
            None if !is_leaf || effect(&change) > 0 => out.put(&changes[change.start..change.end]),
            _ => return Err(Fault::Corrupt),
        }
        next_change = change.end;
    }
    out.put(&old[offset..]);
    Ok(())
}

/// A page as it is once it has received the buffer of the entry above it.
pub fn with_buffer<'p>(page: &'p [u8], buffer: &[u8]) -> Result<Cow<'p, [u8]>> {
    if buffer.is_empty() { Ok(page.into()) } else { Ok(absorb(page, buffer, |_, _| {})?.into()) }
}

/// A leaf with the changes applied, or an inner page with the changes in its buffers. Reports the size and the count of each
/// buffer that has changed.
fn absorb(page: &[u8], mut changes: &[u8], mut report: impl FnMut(usize, u32)) -> Result<Vec<u8>> {
    let mut out = Vec::with_capacity(page.len() + changes.len() + 16);
    if page::height(page)? == 0 {
        out.put_u8(0);
        return merge(&page[FIRST..], true, changes, &mut out).map(|()| out);
    }
    let after = |entry: &Entry<'_>| (entry.end < page.len()).then(|| Entry::at(page, entry.end)).transpose();
    let (mut copied, mut next) = (0, Some(Entry::at(page, FIRST)?));
    let mut value = Vec::with_capacity(2 * BUFFER_BYTES);
    while let (Some(mut entry), false) = (next, changes.is_empty()) {
        let first = Entry::at(changes, 0)?.key;
        next = after(&entry)?;
        while let Some(later) = next.filter(|later| compare(later.key, first).is_le()) {
            (entry, next) = (later, after(&later)?);
        }
        let (added, bytes) = sum_effects(changes, next.map(|next| next.key))?;
        let mut child = entry.child()?;
        child.count = child.count.checked_add_signed(added).ok_or(Fault::Corrupt)?;
        value.clear();
        value.put(&child.to_bytes());
        merge(entry.buffer(), false, &changes[..bytes], &mut value)?;
        out.put(&page[copied..entry.start]);
        page::put_entry(entry.key, &value, &mut out);
        report(value.len() - Child::BYTES, child.count);
        (copied, changes) = (entry.end, &changes[bytes..]);
    }
    out.put(&page[copied..]);
    Ok(out)
}

/// The most bytes that stay in a buffer. With 0, changes go straight to the leaves.
#[derive(Clone, Copy)]
struct Capacity(usize);

impl Capacity {
    fn is_exceeded(self, buffer_bytes: usize, count: u32) -> bool {
        buffer_bytes > self.0.min(BYTES_PER_ENTRY.saturating_mul(count as usize))
    }

    /// [`absorb`], which also returns whether a buffer must move down.
    fn absorb(self, pages: &Pages<'_>, page: &[u8], changes: &[u8]) -> Result<(Vec<u8>, bool)> {
        pages.charge(2 * pages.limits.page_work + changes.len())?;
        let mut overflows = false;
        let page = absorb(page, changes, |bytes, count| overflows |= self.is_exceeded(bytes, count))?;
        Ok((page, overflows))
    }

    /// The first entry of an inner page whose buffer must move down.
    fn first_overflow(self, page: &[u8]) -> Result<Option<Entry<'_>>> {
        let mut offset = FIRST;
        while offset < page.len() {
            let entry = Entry::at(page, offset)?;
            if self.is_exceeded(entry.buffer().len(), entry.child()?.count) {
                return Ok(Some(entry));
            }
            offset = entry.end;
        }
        Ok(None)
    }
}

impl Tree<'_> {
    /// Changes a tree whose entries have no values. Up to `buffer_bytes` stay in each buffer. A leaf that is the root may grow to
    /// `root_bytes`.
    pub fn apply(
        &mut self,
        pages: &mut Pages<'_>,
        changes: &Changes,
        buffer_bytes: usize,
        root_bytes: usize,
    ) -> Result<()> {
        let (changes, capacity) = (&changes.0.0[..], Capacity(buffer_bytes));
        self.len = self.len.checked_add_signed(sum_effects(changes, None)?.0.into()).ok_or(Fault::Corrupt)?;
        let (root, overflows) = capacity.absorb(pages, &self.root, changes)?;
        self.root = Cow::Owned(root);
        if overflows {
            self.flush(pages, ROOT, None, capacity)?;
            self.lower_root(pages)?;
        }
        let is_too_large = match page::height(&self.root)? {
            0 => self.root.len() > root_bytes,
            _ => overflows && page::unbuffered_bytes(&self.root)? > PAGE_BYTES,
        };
        if is_too_large { self.split_root(pages) } else { Ok(()) }
    }

    /// Moves the full buffers of an inner page down, and splits or merges the children that receive them. `edge` specifies where
    /// the page is in its level, unless it is the root.
    fn flush(
        &mut self,
        pages: &mut Pages<'_>,
        number: u64,
        edge: Option<Growth>,
        capacity: Capacity,
    ) -> Result<()> {
        loop {
            let above = self.page(pages, number)?;
            let Some(entry) = capacity.first_overflow(above)? else { return Ok(()) };
            let (child, height, place) = (entry.child()?, page::height(above)?, entry.start..entry.end);
            let growth = match edge {
                None | Some(Growth::Back) if entry.end == above.len() => Growth::Back,
                None | Some(Growth::Front) if entry.start == FIRST => Growth::Front,
                _ => Growth::Middle,
            };
            let (below, overflows) =
                capacity.absorb(pages, descend(pages, child, height)?, entry.buffer())?;
            let mut emptied = Scratch::default();
            page::put_entry(entry.key, &child.to_bytes(), &mut emptied);
            self.edit(pages, number, |page| page::replace(page, place.clone(), &emptied.0))?;
            pages.put(child.page, below)?;
            if overflows {
                self.flush(pages, child.page, Some(growth), capacity)?;
            } else if height > 1 {
                continue;
            }
            let bytes = page::unbuffered_bytes(self.page(pages, child.page)?)?;
            if bytes > PAGE_BYTES {
                self.split_page(pages, child.page, Some((number, place.start)), growth)?;
            } else if bytes < SPARSE_BYTES {
                self.merge_page(pages, child.page, (number, place.start))?;
            }
        }
    }

    /// The number of keys that are less than this one, with the buffered changes.
    pub fn rank(&self, pages: &Pages<'_>, key: &[u8]) -> Result<u64> {
        let (mut page, mut rank) = (&self.root[..], 0);
        pages.charge(pages.limits.page_work)?;
        while let height @ 1.. = page::height(page)? {
            let mut entry = Entry::at(page, FIRST)?;
            while entry.end < page.len() {
                let next = Entry::at(page, entry.end)?;
                if compare(next.key, key).is_gt() {
                    break;
                }
                (rank, entry) = (rank + i64::from(entry.child()?.count), next);
            }
            rank += i64::from(sum_effects(entry.buffer(), Some(key))?.0);
            pages.charge(2 * pages.limits.page_work)?;
            page = descend(pages, entry.child()?, height)?;
        }
        let (in_leaf, bytes) = sum_effects(&page[FIRST..], Some(key))?;
        pages.charge(pages.limits.page_work * (bytes / 128))?;
        u64::try_from(rank + i64::from(in_leaf)).ok().filter(|&rank| rank <= self.len).ok_or(Fault::Corrupt)
    }
}

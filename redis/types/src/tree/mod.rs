//! A B+tree with subtree counts, whose root is in the head row and whose other pages are rows of their own.
//!
//! An entry is found by its key or by its rank. Lists use only ranks, and their keys are empty. A tree with buffers has
//! no `Position`s: it is changed by `Tree::apply`, and read by `Tree::rank` and `Tree::each`.

mod balance;
pub mod buffer;
pub mod page;
mod pages;

use std::{borrow::Cow, cmp::Ordering, ops::Range};

use smallvec::SmallVec;
use twofold_proto::wire::Writer;

use self::page::{Child, EMPTY, Entry, FIRST};
pub use self::pages::PageSource;
pub(crate) use self::pages::Pages;
use crate::fault::{Fault, Result};

/// The page number that stands for the root.
const ROOT: u64 = 0;
/// The work of visiting an entry, beside its bytes.
const ENTRY_WORK: usize = 8;

/// Bytes that are usually few.
#[derive(Default)]
pub(crate) struct Scratch(pub SmallVec<[u8; 128]>);

impl Scratch {
    #[inline]
    pub fn join(first: &[u8], second: &[u8]) -> Scratch {
        let mut joined = SmallVec::from_slice(first);
        joined.extend_from_slice(second);
        Scratch(joined)
    }
}

impl Writer for Scratch {
    #[inline]
    fn put(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    #[inline]
    fn put_u8(&mut self, byte: u8) {
        self.0.push(byte);
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Tree<'a> {
    pub root: Cow<'a, [u8]>,
    pub len: u64,
}

/// A place in a leaf, before an entry or at the end. Any change of the tree invalidates it.
#[derive(Debug)]
pub(crate) struct Position {
    /// From the root down, each inner page and the offset of the entry that was followed.
    path: SmallVec<[(u64, usize); 6]>,
    leaf: u64,
    offset: usize,
    pub rank: u64,
}

/// Most keys differ within their first bytes, which are faster to compare here than by a call to `memcmp`.
#[inline(always)]
fn compare(a: &[u8], b: &[u8]) -> Ordering {
    if let Some((&a, &b)) = a.first_chunk().zip(b.first_chunk()).filter(|(a, b)| a != b) {
        return u64::from_be_bytes(a).cmp(&u64::from_be_bytes(b));
    }
    match a.iter().zip(b).take(4).find(|(a, b)| a != b) {
        Some((a, b)) => a.cmp(b),
        None => a.cmp(b),
    }
}

/// The page that an entry of a page of height `above` refers to.
#[inline]
fn descend<'p>(pages: &'p Pages<'_>, child: Child, above: u8) -> Result<&'p [u8]> {
    pages.charge(pages.limits.page_work)?;
    let page = pages.get(child.page).filter(|page| child.page != ROOT && page.first() == Some(&(above - 1)));
    // Each entry's position depends on the one before, so the processor cannot load ahead by itself.
    page.unwrap_or_default().iter().step_by(64).take(16).for_each(twofold_proto::prefetch::line);
    page.ok_or(Fault::Corrupt)
}

impl<'a> Tree<'a> {
    pub const EMPTY: Tree<'static> = Tree { root: Cow::Borrowed(EMPTY), len: 0 };

    /// The tree under a stored root, which is empty if there is no tree.
    pub fn of_root(root: &'a [u8]) -> Result<Tree<'a>> {
        let Some(&height) = root.first() else { return Ok(Tree::EMPTY) };
        Ok(Tree {
            root: root.into(),
            len: page::entries(root).map(|entry| entry?.weight(height)).sum::<Result<u64>>()?,
        })
    }

    /// Estimates the bytes and the number of the pages below the root, from the paths to evenly spaced entries.
    pub fn estimated_size(&self, pages: &Pages<'_>, samples: u64) -> Result<(u64, u64)> {
        let (samples, mut bytes, mut count) = (samples.min(self.len), 0.0, 0.0);
        for sample in 0..samples {
            let (at, _) = self.seek_rank(pages, (2 * sample + 1) * self.len / (2 * samples))?;
            for &(parent, offset) in &at.path {
                let child = Entry::at(self.page(pages, parent)?, offset)?.child()?;
                let similar = self.len as f64 / f64::from(child.count.max(1)) / samples as f64;
                (bytes, count) =
                    (bytes + similar * self.page(pages, child.page)?.len() as f64, count + similar);
            }
        }
        Ok((bytes as u64, count as u64))
    }

    /// Finds the first entry of a leaf for which `stops` holds. It descends into the last child for which `enters` holds.
    /// Both get an entry's key and the rank at which it starts.
    #[inline(always)]
    fn seek<'p>(
        &'p self,
        pages: &'p Pages<'_>,
        enters: impl Fn(&[u8], u64) -> bool,
        stops: impl Fn(&[u8], u64) -> bool,
    ) -> Result<(Position, Option<Entry<'p>>)> {
        let (mut page, mut at) =
            (&self.root[..], Position { path: SmallVec::new(), leaf: ROOT, offset: FIRST, rank: 0 });
        pages.charge(pages.limits.page_work)?;
        while let height @ 1.. = page::height(page)? {
            let mut entry = Entry::at(page, FIRST)?;
            while entry.end < page.len() {
                let (next, rank) = (Entry::at(page, entry.end)?, at.rank + entry.weight(height)?);
                if !enters(next.key, rank) {
                    break;
                }
                (entry, at.rank) = (next, rank);
            }
            let child = entry.child()?;
            at.path.push((at.leaf, entry.start));
            (page, at.leaf) = (descend(pages, child, height)?, child.page);
        }
        let mut found = None;
        while at.offset < page.len() {
            let entry = Entry::at(page, at.offset)?;
            if stops(entry.key, at.rank) {
                found = Some(entry);
                break;
            }
            (at.offset, at.rank) = (entry.end, at.rank + 1);
        }
        // A search costs more per page than a scan, and usually precedes a change.
        pages.charge(pages.limits.page_work * (2 * at.path.len() + at.offset / 128))?;
        if at.rank + u64::from(found.is_some()) > self.len { Err(Fault::Corrupt) } else { Ok((at, found)) }
    }

    /// The place of a key, and its value if it is there.
    pub fn seek_key<'p>(&'p self, pages: &'p Pages<'_>, key: &[u8]) -> Result<(Position, Option<&'p [u8]>)> {
        let (at, entry) =
            self.seek(pages, |low, _| compare(low, key).is_le(), |own, _| compare(own, key).is_ge())?;
        Ok((at, entry.filter(|entry| entry.key == key).map(|entry| entry.value)))
    }

    /// The place of a rank, or the end.
    pub fn seek_rank<'p>(&'p self, pages: &'p Pages<'_>, rank: u64) -> Result<(Position, Option<Entry<'p>>)> {
        self.seek(pages, |_, first| first <= rank, |_, own| own >= rank)
    }

    /// In a tree that is only a leaf, the first entry whose key matches, or the end.
    pub fn search_root<'p>(
        &'p self,
        pages: &'p Pages<'_>,
        matches: impl Fn(&[u8]) -> bool,
    ) -> Result<(Position, Option<Entry<'p>>)> {
        self.seek(pages, |_, _| false, |key, _| matches(key))
    }

    /// Inserts an entry, or overwrites the one at `at`. A leaf that is the root may grow to `root_bytes`.
    pub fn put(
        &mut self,
        pages: &mut Pages<'_>,
        at: Position,
        (key, value): (&[u8], &[u8]),
        overwrites: bool,
        root_bytes: usize,
    ) -> Result<()> {
        if !overwrites && self.len == u64::from(u32::MAX) {
            return Err(Fault::reply("ERR a collection can have at most 4294967295 elements"));
        }
        if !overwrites {
            self.count(pages, &at.path, 1)?;
        }
        let mut encoded = Scratch::default();
        page::put_entry(key, value, &mut encoded);
        let bytes = self.edit(pages, at.leaf, |page| {
            let end = if overwrites { Entry::at(page, at.offset)?.end } else { at.offset };
            page::replace(page, at.offset..end, &encoded.0)
        })?;
        let limit = if at.leaf == ROOT { root_bytes } else { balance::PAGE_BYTES };
        if bytes > limit { self.split(pages, at) } else { Ok(()) }
    }

    /// Removes at least one and at most `most` entries from the leaf at `at`. Returns how many.
    pub fn remove(&mut self, pages: &mut Pages<'_>, at: Position, most: u64) -> Result<u64> {
        let mut removed = 1;
        self.edit(pages, at.leaf, |page| {
            let mut end = Entry::at(page, at.offset)?.end;
            while removed < most && end < page.len() {
                (end, removed) = (Entry::at(page, end)?.end, removed + 1);
            }
            page::replace(page, at.offset..end, &[])
        })?;
        self.count(pages, &at.path, -(removed as i32))?;
        self.merge(pages, at).map(|()| removed)
    }

    pub fn remove_ranks(&mut self, pages: &mut Pages<'_>, ranks: Range<u64>) -> Result<()> {
        let mut left = ranks.end.min(self.len).saturating_sub(ranks.start);
        while left > 0 {
            let (at, _) = self.seek_rank(pages, ranks.start)?;
            left -= self.remove(pages, at, left)?;
        }
        Ok(())
    }

    /// Adds to the counts above a leaf.
    fn count(&mut self, pages: &mut Pages<'_>, path: &[(u64, usize)], change: i32) -> Result<()> {
        self.len = self.len.checked_add_signed(change.into()).ok_or(Fault::Corrupt)?;
        for &(number, offset) in path {
            self.edit(pages, number, |page| {
                let entry = Entry::at(page, offset)?;
                let (end, count) = (entry.end, entry.child()?.count.wrapping_add_signed(change));
                page[end - 4..end].copy_from_slice(&count.to_le_bytes());
                Ok(())
            })?;
        }
        Ok(())
    }

    fn page<'p>(&'p self, pages: &'p Pages<'_>, number: u64) -> Result<&'p [u8]> {
        if number == ROOT { Ok(&self.root) } else { pages.get(number).ok_or(Fault::Corrupt) }
    }

    /// Changes a page and returns its new size.
    #[inline]
    fn edit(
        &mut self,
        pages: &mut Pages<'_>,
        number: u64,
        change: impl FnOnce(&mut Vec<u8>) -> Result<()>,
    ) -> Result<usize> {
        if number != ROOT {
            return pages.edit(number, change);
        }
        if let Cow::Borrowed(stored) = self.root {
            self.root = Cow::Owned(Vec::with_capacity(stored.len() + pages::SPARE_BYTES));
            self.root.to_mut().put(stored);
        }
        change(self.root.to_mut()).map(|()| self.root.len())
    }

    /// Visits the keys and values of a range of ranks until `visit` returns false.
    pub fn each(
        &self,
        pages: &Pages<'_>,
        ranks: Range<u64>,
        reverse: bool,
        visit: &mut Visitor<'_>,
    ) -> Result<()> {
        if !ranks.is_empty() {
            walk(pages, &self.root, 0..self.len, &ranks, reverse, visit)?;
        }
        Ok(())
    }
}

type Visitor<'v> = dyn FnMut(&[u8], &[u8]) -> Result<bool> + 'v;

/// Visits the `wanted` ranks of a page that holds the ranks `held`. Returns whether to go on.
fn walk(
    pages: &Pages<'_>,
    page: &[u8],
    held: Range<u64>,
    wanted: &Range<u64>,
    reverse: bool,
    visit: &mut Visitor<'_>,
) -> Result<bool> {
    let (height, mut rank) = (page::height(page)?, held.start);
    let mut chosen = SmallVec::<[(usize, u64); 64]>::new();
    for entry in page::entries(page) {
        let entry = entry?;
        let end = rank + entry.weight(height)?;
        if rank < wanted.end && end > wanted.start {
            chosen.push((entry.start, rank));
        }
        rank = end;
    }
    // Commands announce the length of a reply before they read its elements.
    if rank != held.end {
        return Err(Fault::Corrupt);
    }
    if reverse {
        chosen.reverse();
    }
    for &(offset, first) in &chosen {
        let entry = Entry::at(page, offset)?;
        let goes_on = if height == 0 {
            pages.charge(ENTRY_WORK + pages.limits.page_work / 16 + entry.key.len() + entry.value.len())?;
            visit(entry.key, entry.value)?
        } else {
            let below = buffer::with_buffer(descend(pages, entry.child()?, height)?, entry.buffer())?;
            walk(pages, &below, first..first + entry.weight(height)?, wanted, reverse, visit)?
        };
        if !goes_on {
            return Ok(false);
        }
    }
    Ok(true)
}

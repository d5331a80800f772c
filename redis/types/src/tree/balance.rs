//! Splitting and merging pages.

use std::borrow::Cow;

use super::{
    Pages, Position, ROOT, Tree, descend,
    page::{self, Child, Entry, FIRST},
    pages::SPARE_BYTES,
};
use crate::fault::{Fault, Result};

/// A larger page is split if it has enough entries. Every write replicates and logs whole pages, so they are small.
pub(super) const PAGE_BYTES: usize = 512;
/// A smaller page is merged with a neighbor if they fit in one.
pub(super) const SPARSE_BYTES: usize = PAGE_BYTES / 3;

/// Where in the whole tree an entry was added. Splitting there leaves full pages behind a series of such inserts.
#[derive(Clone, Copy)]
pub(super) enum Growth {
    Front,
    Middle,
    Back,
}

/// Divides the entries of a page into runs that need no further split.
fn divide<'e, 'p>(entries: &'e [Entry<'p>], height: u8, growth: Growth, runs: &mut Vec<&'e [Entry<'p>]>) {
    let fewest = if height == 0 { 1 } else { 2 };
    let size = |entry: &Entry<'_>| entry.unbuffered_bytes(height);
    let bytes: usize = entries.iter().map(size).sum();
    if bytes < PAGE_BYTES || entries.len() < 2 * fewest {
        return runs.push(entries);
    }
    // How many of the first entries have at most so many bytes together.
    let within = |limit: usize| {
        let ends = entries.iter().scan(0, |end, entry| {
            *end += size(entry);
            Some(*end)
        });
        ends.take_while(|&end| end <= limit).count()
    };
    let cut = match growth {
        Growth::Front => within(bytes - PAGE_BYTES) + 1,
        Growth::Middle => within(bytes / 2),
        Growth::Back => within(PAGE_BYTES - 1),
    };
    let (left, right) = entries.split_at(cut.clamp(fewest, entries.len() - fewest));
    divide(left, height, Growth::Middle, runs);
    divide(right, height, Growth::Middle, runs);
}

/// The shortest prefix of `right` that is greater than `left`.
fn separator<'k>(left: &[u8], right: &'k [u8]) -> &'k [u8] {
    let shared = left.iter().zip(right).take_while(|(a, b)| a == b).count();
    &right[..right.len().min(shared + 1)]
}

impl Tree<'_> {
    /// Splits the leaf at `at`, and then its ancestors as far as necessary.
    pub(super) fn split(&mut self, pages: &mut Pages<'_>, mut at: Position) -> Result<()> {
        let growth = match at.rank {
            0 => Growth::Front,
            rank if rank + 1 == self.len => Growth::Back,
            _ => Growth::Middle,
        };
        let mut oversized = Some(at.leaf);
        while let Some(number) = oversized {
            oversized = self.split_page(pages, number, at.path.pop(), growth)?;
        }
        Ok(())
    }

    /// Adds levels until the root is small enough.
    pub(super) fn split_root(&mut self, pages: &mut Pages<'_>) -> Result<()> {
        while self.split_page(pages, ROOT, None, Growth::Middle)?.is_some() {}
        Ok(())
    }

    /// Splits a page. `above` is its parent and the offset of its entry there, which must have no buffer. Returns the parent, if
    /// that has become too large.
    pub(super) fn split_page(
        &mut self,
        pages: &mut Pages<'_>,
        mut number: u64,
        above: Option<(u64, usize)>,
        growth: Growth,
    ) -> Result<Option<u64>> {
        let full = self.page(pages, number)?.to_vec();
        let (height, entries) = (page::height(&full)?, page::entries(&full).collect::<Result<Vec<_>>>()?);
        let mut runs = Vec::new();
        divide(&entries, height, growth, &mut runs);
        // A single large element still leaves the root, which every write rewrites.
        if runs.len() == 1 && (number != ROOT || height > 0) {
            return Ok(None);
        }
        let (parent, replaced, first_key) = match above {
            Some((parent, offset)) => {
                let entry = Entry::at(self.page(pages, parent)?, offset)?;
                (parent, offset..entry.end, entry.key.to_vec())
            }
            None => {
                self.root = Cow::Owned(vec![height.checked_add(1).ok_or(Fault::Corrupt)?]);
                number = pages.add(Vec::new())?;
                (ROOT, FIRST..FIRST, Vec::new())
            }
        };
        let (mut references, mut previous) = (Vec::new(), None);
        for run in runs {
            let (first, last) = run.first().zip(run.last()).ok_or(Fault::Corrupt)?;
            let mut data = Vec::with_capacity(last.end - first.start + SPARE_BYTES);
            data.push(height);
            page::put_entry(if height == 0 { first.key } else { &[] }, first.value, &mut data);
            data.extend_from_slice(&full[first.end..last.end]);
            let (key, page) = match previous.replace(last.key) {
                None => (&first_key[..], pages.put(number, data).map(|()| number)?),
                Some(left) if height == 0 => (separator(left, first.key), pages.add(data)?),
                Some(_) => (first.key, pages.add(data)?),
            };
            let count = run.iter().map(|entry| entry.weight(height)).sum::<Result<u64>>()? as u32;
            page::put_entry(key, &Child { page, count }.to_bytes(), &mut references);
        }
        let bytes = self.edit(pages, parent, |page| page::replace(page, replaced, &references))?;
        Ok((bytes > PAGE_BYTES).then_some(parent))
    }

    /// After a removal, frees or merges the leaf at `at`, and then its ancestors as far as necessary.
    pub(super) fn merge(&mut self, pages: &mut Pages<'_>, mut at: Position) -> Result<()> {
        let mut number = at.leaf;
        while let Some(above) = at.path.pop() {
            if self.page(pages, number)?.len() >= SPARSE_BYTES {
                return Ok(());
            }
            self.merge_page(pages, number, above)?;
            number = above.0;
        }
        self.lower_root(pages)
    }

    /// Frees a sparse page if it is empty, or else merges it with a neighbor if they fit in one. Its entry must have no buffer.
    pub(super) fn merge_page(
        &mut self,
        pages: &mut Pages<'_>,
        number: u64,
        (parent, offset): (u64, usize),
    ) -> Result<()> {
        if self.page(pages, number)?.len() > FIRST {
            return self.merge_with_neighbor(pages, parent, offset);
        }
        pages.remove(number);
        let remove_entry = |page: &mut Vec<u8>| {
            let end = Entry::at(page, offset)?.end;
            page::replace(page, offset..end, &[])
        };
        self.edit(pages, parent, remove_entry).map(drop)
    }

    fn merge_with_neighbor(&mut self, pages: &mut Pages<'_>, parent: u64, offset: usize) -> Result<()> {
        let above = self.page(pages, parent)?;
        let (height, mut left) = (page::height(above)?, Entry::at(above, FIRST)?);
        while left.start <= offset && left.end < above.len() {
            let right = Entry::at(above, left.end)?;
            if right.start >= offset {
                let (kept, freed) = (left.child()?, right.child()?);
                let (first, second) = (descend(pages, kept, height)?, descend(pages, freed, height)?);
                if page::unbuffered_bytes(first)? + page::unbuffered_bytes(second)? + right.key.len()
                    < PAGE_BYTES
                {
                    let (mut merged, moved) = (first.to_vec(), Entry::at(second, FIRST)?);
                    page::put_entry(
                        if height == 1 { moved.key } else { right.key },
                        moved.value,
                        &mut merged,
                    );
                    merged.extend_from_slice(&second[moved.end..]);
                    let reference = Child { count: kept.count.wrapping_add(freed.count), ..kept }.to_bytes();
                    let (replaced, mut entry) = (left.start..right.end, Vec::new());
                    page::put_entry(
                        left.key,
                        &[&reference, left.buffer(), right.buffer()].concat(),
                        &mut entry,
                    );
                    pages.remove(freed.page);
                    pages.put(kept.page, merged)?;
                    return self.edit(pages, parent, |page| page::replace(page, replaced, &entry)).map(drop);
                }
            }
            left = right;
        }
        Ok(())
    }

    /// Replaces a root by its only child.
    pub(super) fn lower_root(&mut self, pages: &mut Pages<'_>) -> Result<()> {
        if self.root.len() == FIRST {
            self.root = Tree::EMPTY.root;
        }
        while let height @ 1.. = page::height(&self.root)? {
            let entry = Entry::at(&self.root, FIRST)?;
            if entry.end < self.root.len() || !entry.buffer().is_empty() {
                break;
            }
            let child = entry.child()?;
            let below = descend(pages, child, height)?;
            if page::unbuffered_bytes(below)? > PAGE_BYTES {
                break;
            }
            self.root = Cow::Owned(below.to_vec());
            pages.remove(child.page);
        }
        Ok(())
    }
}

//! Sorted sets.

use std::ops::Range;

use super::{
    ROOT_BYTES, SMALL_BYTES, Value,
    dictionary::scan_hashed,
    head::{hashed, score_bytes, split_scored},
};
use crate::{
    fault::{Fault, Result, check_size},
    layout::MEMBER_BYTES_MAX,
    tree::{Scratch, Tree, buffer::Changes, page},
};

/// A value as a sorted set. The main tree is ordered by score and member, and buffers its changes. A large set has a second tree
/// to find members.
#[derive(Debug)]
pub struct SortedSet<'v, 'a>(pub(super) &'v mut Value<'a>);

fn scored(score: f64, member: &[u8]) -> Scratch {
    Scratch::join(&score_bytes(score), member)
}

fn score_in(bytes: Option<&[u8]>) -> Result<Option<f64>> {
    bytes.map(|bytes| Ok(split_scored(bytes)?.0)).transpose()
}

impl SortedSet<'_, '_> {
    /// The number of members.
    pub fn len(&self) -> u64 {
        self.0.main.len
    }

    /// Whether it has no members.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The score of a member.
    pub fn score(&self, member: &[u8]) -> Result<Option<f64>> {
        let Value { main, members, pages, is_indexed, .. } = &*self.0;
        score_in(match is_indexed {
            true => members.seek_key(pages, &hashed(member).0)?.1,
            false => main.search_root(pages, |key| key.get(8..) == Some(member))?.1.map(|entry| entry.key),
        })
    }

    /// Adds a member or changes its score, which must be a number. Returns the previous score.
    pub fn insert(&mut self, member: &[u8], score: f64) -> Result<Option<f64>> {
        check_size("a member", member.len(), MEMBER_BYTES_MAX)?;
        let old = if self.0.is_indexed { self.index(member, score)? } else { self.score(member)? };
        if old == Some(score) {
            return Ok(old);
        }
        let (mut changes, key) = (Changes::default(), scored(score, member));
        match old.map(|old| scored(old, member)) {
            None => changes.insert(&key.0),
            Some(old) if old.0 < key.0 => {
                changes.remove(&old.0);
                changes.insert(&key.0);
            }
            Some(old) => {
                changes.insert(&key.0);
                changes.remove(&old.0);
            }
        }
        self.reorder(&changes)?;
        let Value { main, is_indexed, .. } = self.0;
        if !*is_indexed && main.root.len() > SMALL_BYTES {
            *is_indexed = true;
            let small = std::mem::replace(main, Tree::EMPTY);
            for entry in page::entries(&small.root) {
                let (score, member) = split_scored(entry?.key)?;
                self.insert(member, score)?;
            }
        }
        Ok(old)
    }

    /// Changes the main tree.
    fn reorder(&mut self, changes: &Changes) -> Result<()> {
        let value = &mut *self.0;
        value.changes += 1;
        let root_bytes = if value.is_indexed { ROOT_BYTES } else { usize::MAX };
        value.main.apply(&mut value.pages, changes, value.buffer_bytes, root_bytes)
    }

    /// Removes a member from the member tree, which must have it.
    fn unindex(&mut self, key: &Scratch) -> Result<()> {
        let Value { members, pages, changes, .. } = self.0;
        // If a later step fails, this tells the caller to discard the value.
        *changes += 1;
        let (at, Some(_)) = members.seek_key(pages, &key.0)? else { return Err(Fault::Corrupt) };
        members.remove(pages, at, 1).map(drop)
    }

    /// Sets a score in the member tree, and returns the previous one.
    fn index(&mut self, member: &[u8], score: f64) -> Result<Option<f64>> {
        let (Value { members, pages, changes, .. }, key) = (&mut *self.0, hashed(member));
        let (at, old) = members.seek_key(pages, &key.0)?;
        let old = score_in(old)?;
        if old != Some(score) {
            *changes += 1;
            members.put(pages, at, (&key.0, &score_bytes(score)), old.is_some(), ROOT_BYTES)?;
        }
        Ok(old)
    }

    /// Removes a member. Returns whether it existed.
    pub fn remove(&mut self, member: &[u8]) -> Result<bool> {
        let Some(score) = self.score(member)? else { return Ok(false) };
        if self.0.is_indexed {
            self.unindex(&hashed(member))?;
        }
        let mut changes = Changes::default();
        changes.remove(&scored(score, member).0);
        self.reorder(&changes).map(|()| true)
    }

    /// The number of entries that are less than this score and member.
    pub fn rank(&self, score: f64, member: &[u8]) -> Result<u64> {
        self.0.main.rank(&self.0.pages, &scored(score, member).0)
    }

    /// Removes a range of ranks.
    pub(crate) fn remove_ranks(&mut self, ranks: Range<u64>) -> Result<()> {
        const BATCH: u64 = 256;
        let mut left = ranks.end.min(self.len()).saturating_sub(ranks.start);
        if left == self.len() {
            self.0.changes += u64::from(left > 0);
            self.0.reset(self.0.kind);
            return Ok(());
        }
        while left > 0 {
            let (count, mut changes, mut indexed) = (left.min(BATCH), Changes::default(), Vec::new());
            self.0.main.each(&self.0.pages, ranks.start..ranks.start + count, false, &mut |key, _| {
                changes.remove(key);
                indexed.extend(self.0.is_indexed.then_some(split_scored(key)?.1).map(hashed));
                Ok(true)
            })?;
            indexed.iter().try_for_each(|key| self.unindex(key))?;
            self.reorder(&changes)?;
            left -= count;
        }
        Ok(())
    }

    /// Accounts for formatting a score, which costs far more than reading its entry.
    fn charge_score(&self) -> Result<()> {
        self.0.pages.charge(2 * self.0.pages.limits.page_work)
    }

    /// Visits the members and scores of a range of ranks until the visitor returns false.
    pub fn each(
        &self,
        ranks: Range<u64>,
        reverse: bool,
        mut visit: impl FnMut(&[u8], f64) -> Result<bool>,
    ) -> Result<()> {
        self.0.main.each(&self.0.pages, ranks, reverse, &mut |key, _| {
            self.charge_score()?;
            let (score, member) = split_scored(key)?;
            visit(member, score)
        })
    }

    /// Visits about so many members from a cursor on, or all of a small set. Returns the next cursor, or 0 at the end.
    pub fn scan(&self, cursor: u64, count: u64, mut visit: impl FnMut(&[u8], f64)) -> Result<u64> {
        let mut visit = |member: &[u8], score| {
            self.charge_score()?;
            visit(member, score);
            Ok(true)
        };
        if !self.0.is_indexed {
            return self.each(0..self.len(), false, visit).map(|()| 0);
        }
        scan_hashed(&self.0.members, &self.0.pages, cursor, count, |member, score| {
            visit(member, split_scored(score)?.0)
        })
    }
}

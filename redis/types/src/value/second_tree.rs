//! The second tree of a stream or a hash as an ordered map. The first byte of each key names a kind of entry.

use std::ops::Range;

use super::{ROOT_BYTES, Value};
use crate::fault::Result;

impl Value<'_> {
    pub(super) fn second_get(&self, key: &[u8]) -> Result<Option<&[u8]>> {
        Ok(self.members.seek_key(&self.pages, key)?.1)
    }

    pub(super) fn second_put(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        let (at, old) = self.members.seek_key(&self.pages, key)?;
        if old == Some(value) {
            return Ok(());
        }
        let overwrites = old.is_some();
        self.changes += 1;
        self.members.put(&mut self.pages, at, (key, value), overwrites, ROOT_BYTES)
    }

    /// Returns whether the key existed.
    pub(super) fn second_remove(&mut self, key: &[u8]) -> Result<bool> {
        let (at, Some(_)) = self.members.seek_key(&self.pages, key)? else { return Ok(false) };
        self.changes += 1;
        self.members.remove(&mut self.pages, at, 1).map(|_| true)
    }

    pub(super) fn second_remove_ranks(&mut self, ranks: Range<u64>) -> Result<()> {
        self.changes += u64::from(!ranks.is_empty());
        self.members.remove_ranks(&mut self.pages, ranks)
    }

    /// The ranks of the keys from `first` through the last one that starts with `last`.
    pub(super) fn second_ranks(&self, first: &[u8], last: &[u8]) -> Result<Range<u64>> {
        let mut end = last.to_vec();
        while end.pop_if(|byte| *byte == u8::MAX).is_some() {}
        end.last_mut().into_iter().for_each(|byte| *byte += 1);
        let rank = |key: &[u8]| self.members.seek_key(&self.pages, key).map(|(at, _)| at.rank);
        let end = rank(&end)?;
        Ok(rank(first)?.min(end)..end)
    }

    /// Visits the keys and values of a range of ranks until the visitor returns false.
    pub(super) fn second_each(
        &self,
        ranks: Range<u64>,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<bool>,
    ) -> Result<()> {
        self.members.each(&self.pages, ranks, false, &mut visit)
    }
}

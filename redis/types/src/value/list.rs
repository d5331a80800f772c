//! Lists.

use std::ops::Range;

use super::{ROOT_BYTES, Value};
use crate::{
    fault::{Fault, Result, check_size},
    layout::ELEMENT_BYTES_MAX,
};

/// A value as a list. Access by index takes logarithmic time.
#[derive(Debug)]
pub struct List<'v, 'a>(pub(super) &'v mut Value<'a>);

impl List<'_, '_> {
    /// The number of elements.
    pub fn len(&self) -> u64 {
        self.0.main.len
    }

    /// Whether it has no elements.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The element at an index below the length.
    pub fn get(&self, index: u64) -> Result<Vec<u8>> {
        let entry = self.0.main.seek_rank(&self.0.pages, index)?.1.ok_or(Fault::Corrupt)?;
        self.0.pages.charge(entry.value.len())?;
        Ok(entry.value.to_vec())
    }

    /// Replaces the element at an index below the length.
    pub fn set(&mut self, index: u64, element: &[u8]) -> Result<()> {
        self.put(index, element, true)
    }

    /// Inserts an element before an index, or at the end.
    pub fn insert(&mut self, index: u64, element: &[u8]) -> Result<()> {
        self.put(index, element, false)
    }

    fn put(&mut self, index: u64, element: &[u8], overwrites: bool) -> Result<()> {
        check_size("a list element", element.len(), ELEMENT_BYTES_MAX)?;
        let Value { main, pages, changes, .. } = self.0;
        let (at, _) = main.seek_rank(pages, index)?;
        *changes += 1;
        main.put(pages, at, (&[], element), overwrites, ROOT_BYTES)
    }

    /// Removes a range of elements.
    pub fn remove(&mut self, range: Range<u64>) -> Result<()> {
        self.0.changes += u64::from(range.start < range.end.min(self.len()));
        if range.start == 0 && range.end >= self.len() {
            self.0.reset(self.0.kind);
        }
        self.0.main.remove_ranks(&mut self.0.pages, range)
    }

    /// Visits a range of elements until the visitor returns false.
    pub fn each(
        &self,
        range: Range<u64>,
        reverse: bool,
        mut visit: impl FnMut(&[u8]) -> Result<bool>,
    ) -> Result<()> {
        self.0.main.each(&self.0.pages, range, reverse, &mut |_, element| visit(element))
    }
}

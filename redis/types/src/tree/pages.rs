//! The pages of one value: those that are stored, and the changes to them.

use std::{
    cell::Cell,
    collections::{BTreeMap, btree_map::Entry},
    fmt,
};

use super::page::NUMBERS;
use crate::{
    fault::{Fault, Result},
    layout::DATA_BYTES_MAX,
    value::Limits,
};

/// Spare capacity of a copied page, so that a small insert does not reallocate it.
pub(super) const SPARE_BYTES: usize = 96;
/// What a changed page costs beside its data: its key, image header and lock.
const PAGE_OVERHEAD: usize = 96;

/// The stored pages of a key.
pub trait PageSource: fmt::Debug {
    /// The `data` column of a page.
    fn page(&self, generation: u64, number: u64) -> Option<&[u8]>;
}

#[derive(Clone, Debug)]
pub(crate) struct Pages<'a> {
    /// `None` if no page is stored.
    pub source: Option<&'a dyn PageSource>,
    /// 0 until the pages are first stored.
    pub generation: u64,
    /// The highest page number that a tree has used. Numbers start at 1 and are not reused.
    pub last: u64,
    /// Pages above this number are not stored.
    last_stored: u64,
    /// `None` deletes a stored page.
    pub changed: BTreeMap<u64, Option<Vec<u8>>>,
    /// The size of `changed`.
    pub bytes: usize,
    pub limits: Limits,
    /// Counts towards [`Limits::work`].
    pub work: Cell<u64>,
}

impl<'a> Pages<'a> {
    #[inline]
    pub fn new(source: Option<&'a dyn PageSource>, generation: u64, last: u64, limits: Limits) -> Pages<'a> {
        let (changed, last_stored) = (BTreeMap::new(), if source.is_some() { last } else { 0 });
        Pages { source, generation, last, last_stored, changed, bytes: 0, limits, work: Cell::new(0) }
    }

    /// Starts a new generation without pages. The stored ones are left to the sweeper.
    #[inline]
    pub fn abandon(&mut self) {
        *self = Pages { work: self.work.clone(), ..Pages::new(None, 0, 0, self.limits) };
    }

    /// Accounts for reading so many bytes.
    #[inline]
    pub fn charge(&self, bytes: usize) -> Result<()> {
        self.work.set(self.work.get().saturating_add(bytes as u64));
        if self.work.get() > self.limits.work { Err(Fault::TooLarge) } else { Ok(()) }
    }

    #[inline]
    pub fn get(&self, number: u64) -> Option<&[u8]> {
        match self.changed.get(&number) {
            Some(page) => page.as_deref(),
            None => self.source?.page(self.generation, number),
        }
    }

    /// Changes a page in place. A missing page starts empty.
    pub fn edit(&mut self, number: u64, change: impl FnOnce(&mut Vec<u8>) -> Result<()>) -> Result<usize> {
        let page = match self.changed.entry(number) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let stored =
                    self.source.and_then(|source| source.page(self.generation, number)).unwrap_or_default();
                let mut page = Vec::with_capacity(stored.len() + SPARE_BYTES);
                page.extend_from_slice(stored);
                self.bytes += PAGE_OVERHEAD + page.len();
                entry.insert(Some(page))
            }
        };
        let page = page.get_or_insert_default();
        self.bytes -= page.len();
        let result = change(page);
        self.bytes += page.len();
        if self.bytes > self.limits.written { Err(Fault::TooLarge) } else { result.map(|()| page.len()) }
    }

    pub fn put(&mut self, number: u64, data: Vec<u8>) -> Result<()> {
        self.set(number, Some(data));
        if self.bytes > self.limits.written { Err(Fault::TooLarge) } else { Ok(()) }
    }

    /// Adds a page and returns its number.
    pub fn add(&mut self, data: Vec<u8>) -> Result<u64> {
        self.last = self.last.checked_add(1).filter(|&number| number < NUMBERS).ok_or(Fault::Corrupt)?;
        self.put(self.last, data).map(|()| self.last)
    }

    pub fn remove(&mut self, number: u64) {
        self.set(number, None);
        if number > self.last_stored {
            self.changed.remove(&number);
            self.bytes -= PAGE_OVERHEAD;
        }
    }

    fn set(&mut self, number: u64, page: Option<Vec<u8>>) {
        let size = |page: &Option<Vec<u8>>| PAGE_OVERHEAD + page.as_ref().map_or(0, Vec::len);
        self.bytes += size(&page);
        self.bytes -= self.changed.insert(number, page).as_ref().map_or(0, size);
    }

    /// Whether each changed page fits a row. Only damaged pages can grow beyond that.
    pub fn fit_rows(&self) -> bool {
        self.bytes <= DATA_BYTES_MAX
            || self.changed.values().flatten().all(|page| page.len() <= DATA_BYTES_MAX)
    }
}

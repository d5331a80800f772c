//! Rows on disk: the changes since the last checkpoint, and the former pages to compare them with.
//!
//! ```text
//! key      u8 slot, u32 length, Redis key; for a page also u64 generation, u64 number
//! head     u64 expiry time or 0, u8 kind, value
//! page     one byte of padding, data
//! deleted  empty
//! ```
//!
//! A slot stands for the two tables of a database, whose number SWAPDB can change.

use std::{fs::Permissions, io, ops::Bound, os::unix::fs::PermissionsExt, path::Path};

use sled::{IVec, Tree};
use tempfile::TempDir;
use twofold_redis::{
    fault::Fault,
    value::{KeyType, field_expiry, head::KeyHead},
};

use crate::redis::stop::{Result, Stop};

const CACHE_BYTES: u64 = 64 << 20;
const KEY_START: usize = 5;

impl From<sled::Error> for Stop {
    fn from(error: sled::Error) -> Stop {
        io::Error::from(error).into()
    }
}

/// A directory that other users cannot read.
pub fn directory() -> io::Result<TempDir> {
    tempfile::Builder::new().prefix("twofold-export-").permissions(Permissions::from_mode(0o700)).tempdir()
}

/// The stored key of a head, which is a prefix of those of its pages.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name(Vec<u8>);

impl Name {
    pub fn new(slot: u8, key: &[u8]) -> Name {
        Name([&[slot][..], &(key.len() as u32).to_be_bytes(), key].concat())
    }

    fn of_row(row: &[u8]) -> Name {
        Name(row[..KEY_START + u32::from_be_bytes([row[1], row[2], row[3], row[4]]) as usize].into())
    }

    pub fn slot(&self) -> u8 {
        self.0[0]
    }

    pub fn key(&self) -> &[u8] {
        &self.0[KEY_START..]
    }

    fn page(&self, generation: u64, number: u64) -> Vec<u8> {
        [&self.0[..], &generation.to_be_bytes(), &number.to_be_bytes()].concat()
    }
}

#[derive(Clone)]
pub struct HeadRow(IVec);

impl HeadRow {
    pub fn new(expiry: u64, kind: u8, value: &[u8]) -> HeadRow {
        HeadRow([&expiry.to_be_bytes()[..], &[kind], value].concat().into())
    }

    pub fn expiry(&self) -> Option<u64> {
        self.0.first_chunk().map(|bytes| u64::from_be_bytes(*bytes)).filter(|time| *time != 0)
    }

    /// The key's own expiry time. The row of a hash can expire earlier, with its last field.
    pub fn key_expiry(&self) -> Option<u64> {
        match self.head() {
            Ok((head, state @ [_, ..])) if head.kind == KeyType::Hash => {
                field_expiry::State::parse(state).ok()?.key_expiry
            }
            _ => self.expiry(),
        }
    }

    /// The head and its state.
    pub fn head(&self) -> Result<(KeyHead<'_>, &[u8])> {
        let Some([kind, value @ ..]) = self.0.get(8..) else { return Err(Fault::Corrupt.into()) };
        Ok(KeyHead::with_state(*kind, value)?)
    }
}

/// A key of which some row has changed.
pub struct Change {
    pub name: Name,
    /// The head at the last checkpoint, if it had pages.
    pub old: Option<HeadRow>,
    pub new: Option<HeadRow>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Old,
    New,
}

pub struct Store {
    /// All pages as of the last checkpoint, whether or not a head refers to them, and the heads that have pages.
    applied: Tree,
    pending: Tree,
}

impl Store {
    pub fn open(directory: &Path) -> Result<Store> {
        let database = sled::Config::new().path(directory).cache_capacity(CACHE_BYTES).open()?;
        Ok(Store { applied: database.open_tree("applied")?, pending: database.open_tree("pending")? })
    }

    pub fn put_head(&self, name: &Name, row: Option<HeadRow>) -> Result<()> {
        Ok(self.pending.insert(&name.0, row.map(|row| row.0).unwrap_or_default()).map(drop)?)
    }

    pub fn put_page(&self, name: &Name, generation: u64, number: u64, data: Option<&[u8]>) -> Result<()> {
        let row = data.map(|data| [&[0], data].concat()).unwrap_or_default();
        Ok(self.pending.insert(name.page(generation, number), row).map(drop)?)
    }

    /// Deletes the heads of a slot. The stream deletes their pages later.
    pub fn truncate(&self, slot: u8) -> Result<()> {
        for row in self.pending.scan_prefix([slot]).keys().chain(self.applied.scan_prefix([slot]).keys()) {
            let row = row?;
            if Name::of_row(&row).0.len() == row.len() {
                self.pending.insert(row, &[])?;
            }
        }
        Ok(())
    }

    /// The changed keys in order of slot, without those of which only unreferenced pages have changed.
    pub fn changes(&self) -> impl Iterator<Item = Result<Change>> {
        let mut previous = None;
        let mut change = move |(row, value): (IVec, IVec)| {
            let name = Name::of_row(&row);
            if previous.replace(name.clone()).as_ref() == Some(&name) {
                return Ok(None);
            }
            let old = self.applied.get(&name.0)?.map(HeadRow);
            Ok(match name.0.len() == row.len() {
                true => Some(Change { name, old, new: (!value.is_empty()).then_some(HeadRow(value)) }),
                false => old.is_some().then(|| Change { name, new: old.clone(), old }),
            })
        };
        self.pending
            .iter()
            .filter_map(move |entry| entry.map_err(Stop::from).and_then(&mut change).transpose())
    }

    /// The numbers of a generation's changed pages, in ascending order.
    pub fn changed_pages(&self, name: &Name, generation: u64) -> Result<Vec<u64>> {
        let [first, last] = [0, u64::MAX].map(|number| Bound::Included(name.page(generation, number)));
        let number = |row: IVec| u64::from_be_bytes(row.last_chunk().copied().unwrap_or_default());
        self.pending.range((first, last)).keys().map(|row| Ok(number(row?))).collect()
    }

    pub fn page(&self, side: Side, name: &Name, generation: u64, number: u64) -> Result<Option<Vec<u8>>> {
        let key = name.page(generation, number);
        let changed = if side == Side::New { self.pending.get(&key)? } else { None };
        let row = if changed.is_some() { changed } else { self.applied.get(&key)? };
        Ok(row.and_then(|row| row.get(1..).map(Vec::from)))
    }

    /// Makes the pending rows the former ones.
    pub fn commit(&self) -> Result<()> {
        for entry in &self.pending {
            let (row, value) = entry?;
            let is_page = Name::of_row(&row).0.len() < row.len();
            if !value.is_empty()
                && (is_page || HeadRow(value.clone()).head().is_ok_and(|(head, _)| head.generation != 0))
            {
                self.applied.insert(&row, value)?;
            } else {
                self.applied.remove(&row)?;
            }
            self.pending.remove(row)?;
        }
        Ok(())
    }

    pub fn roll_back(&self) -> Result<()> {
        Ok(self.pending.clear()?)
    }
}

//! Hashes and sets.

use std::ops::Range;

use super::{
    ROOT_BYTES, SMALL_BYTES, Value,
    head::{hashed, split_hashed},
};
use crate::{
    event::Event,
    fault::{Result, check_size},
    layout::{ELEMENT_BYTES_MAX, MEMBER_BYTES_MAX},
    tree::{Pages, Position, Scratch, Tree, page},
};

/// A value as a hash or set. A small one keeps its fields in insertion order, as Redis does.
#[derive(Debug)]
pub struct Dictionary<'v, 'a>(
    pub(super) &'v mut Value<'a>,
    /// The number of fields that have expired but are still stored.
    pub(super) u64,
);

impl Dictionary<'_, '_> {
    /// The number of fields.
    pub fn len(&self) -> u64 {
        self.0.main.len.saturating_sub(self.1)
    }

    /// Whether it has no fields.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn key_of(&self, field: &[u8]) -> Scratch {
        if self.0.is_indexed { hashed(field) } else { Scratch::join(field, &[]) }
    }

    fn seek(&self, key: &[u8]) -> Result<(Position, Option<&[u8]>)> {
        let Value { main, pages, is_indexed, .. } = &*self.0;
        if *is_indexed {
            return main.seek_key(pages, key);
        }
        let (at, entry) = main.search_root(pages, |own| own.last() == key.last() && own == key)?;
        Ok((at, entry.map(|entry| entry.value)))
    }

    /// The value of a field.
    pub fn get(&self, field: &[u8]) -> Result<Option<Vec<u8>>> {
        if self.has_expired(field)? {
            return Ok(None);
        }
        let (_, value) = self.seek(&self.key_of(field).0)?;
        self.0.pages.charge(value.map_or(0, <[u8]>::len))?;
        Ok(value.map(<[u8]>::to_vec))
    }

    /// Sets a field, and removes its expiry time. Returns whether it is new.
    pub fn insert(&mut self, field: &[u8], value: &[u8]) -> Result<bool> {
        let is_new = self.update(field, value)?;
        self.set_expiry(field, None).map(|()| is_new)
    }

    /// Sets a field, which keeps its expiry time. Returns whether it is new.
    pub(crate) fn update(&mut self, field: &[u8], value: &[u8]) -> Result<bool> {
        check_size("a field or member", field.len(), MEMBER_BYTES_MAX)?;
        check_size("a field with its value", field.len() + value.len(), ELEMENT_BYTES_MAX)?;
        let has_expired = self.has_expired(field)?;
        if has_expired {
            self.0.notify(Event::Hexpired);
            self.set_expiry(field, None)?;
        }
        Ok(self.put(field, value)? || has_expired)
    }

    fn put(&mut self, field: &[u8], value: &[u8]) -> Result<bool> {
        let key = self.key_of(field);
        let (at, old) = self.seek(&key.0)?;
        let (is_new, is_same) = (old.is_none(), old == Some(value));
        // For WATCH, HSET is a change even if the value is the same, but SADD is not.
        self.0.changes += u64::from(is_new || self.0.kind == Some(super::KeyType::Hash));
        if is_same {
            return Ok(false);
        }
        let Value { main, pages, is_indexed, .. } = self.0;
        main.put(pages, at, (&key.0, value), !is_new, if *is_indexed { ROOT_BYTES } else { usize::MAX })?;
        if !*is_indexed && main.root.len() > SMALL_BYTES {
            *is_indexed = true;
            let small = std::mem::replace(main, Tree::EMPTY);
            for entry in page::entries(&small.root) {
                let entry = entry?;
                self.put(entry.key, entry.value)?;
            }
        }
        Ok(is_new)
    }

    /// Removes a field. Returns whether it existed.
    pub fn remove(&mut self, field: &[u8]) -> Result<bool> {
        Ok(!self.has_expired(field)? && self.erase(field)?)
    }

    /// Removes a field even if it has expired.
    pub(super) fn erase(&mut self, field: &[u8]) -> Result<bool> {
        let (at, Some(_)) = self.seek(&self.key_of(field).0)? else { return Ok(false) };
        self.0.changes += 1;
        // This changes only the second tree, so the position stays valid.
        self.set_expiry(field, None)?;
        self.0.main.remove(&mut self.0.pages, at, 1).map(|_| true)
    }

    /// Visits the fields and values of a range of ranks until the visitor returns false.
    pub fn each(&self, ranks: Range<u64>, mut visit: impl FnMut(&[u8], &[u8]) -> Result<bool>) -> Result<()> {
        let (stored, mut skipped) =
            if self.1 == 0 { (ranks.clone(), 0) } else { (0..self.0.main.len, ranks.start) };
        let mut left = ranks.end.saturating_sub(ranks.start);
        self.0.main.each(&self.0.pages, stored, false, &mut |key, value| {
            let field = if self.0.is_indexed { split_hashed(key)?.1 } else { key };
            if left == 0 || self.has_expired(field)? {
                return Ok(left > 0);
            }
            if skipped > 0 {
                skipped -= 1;
                return Ok(true);
            }
            left -= 1;
            visit(field, value)
        })
    }

    /// Visits about so many fields from a cursor on, or all of a small value. Returns the next cursor, or 0 at the end.
    pub fn scan(&self, cursor: u64, count: u64, mut visit: impl FnMut(&[u8], &[u8])) -> Result<u64> {
        let visit = |field: &[u8], value: &[u8]| {
            if !self.has_expired(field)? {
                visit(field, value);
            }
            Ok(true)
        };
        match self.0.is_indexed {
            true => scan_hashed(&self.0.main, &self.0.pages, cursor, count, visit),
            false => self.each(0..self.len(), visit).map(|()| 0),
        }
    }
}

/// A step of a scan in hash order. The cursor is the next hash, so it stays valid whatever changes.
pub(super) fn scan_hashed(
    tree: &Tree<'_>,
    pages: &Pages<'_>,
    cursor: u64,
    count: u64,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<bool>,
) -> Result<u64> {
    let Ok(mut latest) = u32::try_from(cursor) else { return Ok(0) };
    let (first, mut left, mut next) = (tree.seek_key(pages, &latest.to_be_bytes())?.0.rank, count.max(1), 0);
    tree.each(pages, first..tree.len, false, &mut |key, value| {
        let (hash, field) = split_hashed(key)?;
        if left == 0 && hash != latest {
            next = hash.into();
            return Ok(false);
        }
        (latest, left) = (hash, left.saturating_sub(1));
        visit(field, value)
    })?;
    Ok(next)
}

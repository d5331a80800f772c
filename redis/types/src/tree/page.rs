//! The pages of a tree. This is a stored format.
//!
//! ```text
//! page         u8 height (0: a leaf), entries
//! entry        LEB128 bytes of the key, LEB128 bytes of the value, key, value
//! inner entry  key: a lower bound of the child's keys, which is ignored in the first entry
//!              value: u48 page number, u32 entries below; in a sorted set's main tree, then a buffer (`buffer.rs`)
//! ```

use std::ops::Range;

use twofold_proto::wire::{Reader, Writer};

use crate::fault::{Fault, Result};

/// An empty leaf.
pub const EMPTY: &[u8] = &[0];
/// The offset of a page's first entry.
pub(crate) const FIRST: usize = 1;
/// Page numbers are below this.
pub(crate) const NUMBERS: u64 = 1 << 48;

/// An entry of a page.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'p> {
    /// Empty in a list.
    pub key: &'p [u8],
    /// In an inner page, an encoded [`Child`]. In the main tree of a sorted set, buffered changes can follow.
    pub value: &'p [u8],
    pub(crate) start: usize,
    pub(crate) end: usize,
}

/// An inner page's reference to another page.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Child {
    /// Its number.
    pub page: u64,
    /// The number of leaf entries in its subtree.
    pub count: u32,
}

impl Child {
    pub(crate) const BYTES: usize = 10;

    pub(crate) fn to_bytes(self) -> [u8; Child::BYTES] {
        let mut bytes = [0; Child::BYTES];
        bytes[..8].copy_from_slice(&self.page.to_le_bytes());
        bytes[6..].copy_from_slice(&self.count.to_le_bytes());
        bytes
    }
}

impl<'p> Entry<'p> {
    /// The entry at an offset.
    #[inline(always)]
    pub(crate) fn at(page: &'p [u8], start: usize) -> Result<Entry<'p>> {
        let (key_bytes, value_bytes, rest) = match page.get(start..) {
            Some([key, value, rest @ ..]) if key | value < 0x80 => {
                (usize::from(*key), usize::from(*value), rest)
            }
            Some([key, low, high, rest @ ..]) if key | high < 0x80 => {
                (usize::from(*key), usize::from(low & 0x7f) | usize::from(*high) << 7, rest)
            }
            rest => {
                let mut reader = Reader::new(rest.unwrap_or_default(), "page");
                (reader.varint()? as usize, reader.varint()? as usize, reader.rest())
            }
        };
        let Some((both, rest)) = rest.split_at_checked(key_bytes + value_bytes) else {
            return Err(Fault::Corrupt);
        };
        let (key, value) = both.split_at(key_bytes);
        Ok(Entry { key, value, start, end: page.len() - rest.len() })
    }

    /// The value of an inner entry.
    #[inline(always)]
    pub fn child(&self) -> Result<Child> {
        let &[a, b, c, d, e, f, g, h, i, j, ..] = self.value else { return Err(Fault::Corrupt) };
        Ok(Child {
            page: u64::from_le_bytes([a, b, c, d, e, f, 0, 0]),
            count: u32::from_le_bytes([g, h, i, j]),
        })
    }

    /// The changes that wait in an inner entry.
    #[inline(always)]
    pub fn buffer(&self) -> &'p [u8] {
        self.value.get(Child::BYTES..).unwrap_or_default()
    }

    /// Its size without a buffer, in a page of this height.
    #[inline(always)]
    pub(crate) fn unbuffered_bytes(&self, height: u8) -> usize {
        self.end - self.start - if height == 0 { 0 } else { self.buffer().len() }
    }

    /// The number of leaf entries that it stands for, in a page of this height.
    #[inline(always)]
    pub(crate) fn weight(&self, height: u8) -> Result<u64> {
        if height == 0 { Ok(1) } else { Ok(self.child()?.count.into()) }
    }
}

/// The height of a page above the leaves.
#[inline]
pub fn height(page: &[u8]) -> Result<u8> {
    page.first().copied().ok_or(Fault::Corrupt)
}

/// The entries of a page. The iterator ends after an error.
#[inline]
pub fn entries(page: &[u8]) -> impl Iterator<Item = Result<Entry<'_>>> {
    let mut offset = FIRST;
    std::iter::from_fn(move || {
        let entry = (offset < page.len()).then(|| Entry::at(page, offset))?;
        offset = entry.as_ref().map_or(page.len(), |entry| entry.end);
        Some(entry)
    })
}

/// The pages that a page refers to; none for a leaf.
pub fn children(page: &[u8]) -> Result<Vec<Child>> {
    if height(page)? == 0 { Ok(Vec::new()) } else { entries(page).map(|entry| entry?.child()).collect() }
}

/// The size of a page without its buffers, which decides whether it is split or merged.
pub(crate) fn unbuffered_bytes(page: &[u8]) -> Result<usize> {
    let (mut bytes, mut offset) = (page.len(), if height(page)? == 0 { page.len() } else { FIRST });
    while offset < page.len() {
        let entry = Entry::at(page, offset)?;
        (bytes, offset) = (bytes - entry.buffer().len(), entry.end);
    }
    Ok(bytes)
}

pub(crate) fn put_entry(key: &[u8], value: &[u8], out: &mut impl Writer) {
    out.put_varint(key.len() as u32);
    out.put_varint(value.len() as u32);
    out.put(key);
    out.put(value);
}

/// Replaces a range of a page by encoded entries.
pub(crate) fn replace(page: &mut Vec<u8>, range: Range<usize>, entries: &[u8]) -> Result<()> {
    let (old_length, end) = (page.len(), range.start + entries.len());
    let new_length = end + old_length.checked_sub(range.end).ok_or(Fault::Corrupt)?;
    page.resize(old_length.max(new_length), 0);
    page.copy_within(range.end..old_length, end);
    page[range.start..end].copy_from_slice(entries);
    page.truncate(new_length);
    Ok(())
}

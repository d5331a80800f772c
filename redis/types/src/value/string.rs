//! Strings and bitmaps.

use std::{borrow::Cow, ops::Range};

use super::{Value, check_string, head::CHUNK_BYTES};
use crate::fault::Result;

/// A longer string is chunked when a part of it is written, so that such a write does not rewrite all of it.
const EDITED_INLINE_MAX: u64 = 16 << 10;

/// A value as a string.
#[derive(Debug)]
pub struct ByteString<'v, 'a>(pub(super) &'v mut Value<'a>);

impl ByteString<'_, '_> {
    /// The number of bytes.
    pub fn len(&self) -> u64 {
        self.0.main.len
    }

    /// Whether it has no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The bytes of a range, as far as the string has them.
    #[inline]
    pub fn read(&self, range: Range<u64>) -> Result<Cow<'_, [u8]>> {
        let end = range.end.min(self.len());
        let start = range.start.min(end);
        self.0.pages.charge((end - start) as usize)?;
        if !self.0.is_indexed {
            return Ok(Cow::Borrowed(&self.0.main.root[start as usize..end as usize]));
        }
        let mut bytes = Vec::with_capacity((end - start) as usize);
        for (number, part) in chunks(start..end) {
            let (chunk, filled) = (self.0.pages.get(number).unwrap_or_default(), bytes.len() + part.len());
            bytes.extend_from_slice(&chunk[part.start.min(chunk.len())..part.end.min(chunk.len())]);
            bytes.resize(filled, 0);
        }
        Ok(Cow::Owned(bytes))
    }

    /// Overwrites bytes from an offset on. The string is created, or extended with zeros, as necessary.
    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<()> {
        let len = self.len().max(offset.saturating_add(bytes.len() as u64));
        check_string(len)?;
        if self.0.key_type().is_none() {
            self.0.set_string(&[])?;
        }
        (self.0.main.len, self.0.changes) = (len, self.0.changes + 1);
        if !self.0.is_indexed {
            if len <= EDITED_INLINE_MAX {
                overwrite(self.0.main.root.to_mut(), offset as usize, bytes);
                return Ok(());
            }
            self.0.is_indexed = true;
            let inline = std::mem::take(&mut self.0.main.root);
            self.write_chunks(0, &inline)?;
        }
        self.write_chunks(offset, bytes)
    }

    fn write_chunks(&mut self, offset: u64, mut bytes: &[u8]) -> Result<()> {
        for (number, part) in chunks(offset..offset + bytes.len() as u64) {
            let written;
            (written, bytes) = bytes.split_at(part.len());
            if written.iter().any(|&byte| byte != 0) || self.0.pages.get(number).is_some() {
                self.0.pages.edit(number, |chunk| {
                    overwrite(chunk, part.start, written);
                    Ok(())
                })?;
            }
        }
        Ok(())
    }
}

fn overwrite(target: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    target.resize(target.len().max(offset + bytes.len()), 0);
    target[offset..][..bytes.len()].copy_from_slice(bytes);
}

/// The pages that hold a range of bytes, each with its part of the range.
fn chunks(range: Range<u64>) -> impl Iterator<Item = (u64, Range<usize>)> {
    (range.start / CHUNK_BYTES..range.end.div_ceil(CHUNK_BYTES)).map(move |number| {
        let first = number * CHUNK_BYTES;
        (number, range.start.saturating_sub(first) as usize..(range.end - first).min(CHUNK_BYTES) as usize)
    })
}

//! The `kind` and `value` columns of a head row. This is a stored format.
//!
//! ```text
//! kind 0   the string itself
//! others   u8 flags: 1 has pages, 2 is indexed, 4 has a state
//!          with pages: u64 generation, u64 highest page number
//!          with a state: LEB128 bytes, the state of a stream or of a hash with expiring fields
//!          LEB128 number of elements, or bytes of a chunked string
//!          LEB128 bytes of the main root; the main root; the root of the second tree, if there is one
//!
//! leaf entries        key                                   value
//! list                                                      element
//! hash, set           field; if indexed, after its CRC-32   value
//! sorted set, main    8 bytes of score, member
//! sorted set, second  CRC-32, member                        8 bytes of score
//! ```
//!
//! `stream.rs`, `groups.rs` and `field_expiry.rs` give the other trees and the states.
//!
//! A hash or set that is not indexed is one leaf in insertion order. Page `n` of a chunked string holds the bytes from
//! `n * CHUNK_BYTES` on, and bytes that no page holds are zero.

use twofold_proto::wire::{Reader, Writer};

use crate::{
    fault::{Fault, Result},
    layout::{STRING_BYTES_MAX, parse_head_body, put_head_body},
    tree::{Scratch, page},
};

/// Bytes of a chunked string per page.
pub const CHUNK_BYTES: u64 = 8000;
const HAS_PAGES: u8 = 1;
const IS_INDEXED: u8 = 2;
const HAS_STATE: u8 = 4;
const CHUNKED: u8 = 5;

/// The type of a key. The numbers are those of the `kind` column.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum KeyType {
    /// A string, which includes bitmaps and HyperLogLogs.
    String = 0,
    /// A list.
    List = 1,
    /// A set.
    Set = 2,
    /// A sorted set, which includes geo indexes.
    SortedSet = 3,
    /// A hash.
    Hash = 4,
    /// A stream.
    Stream = 6,
}

impl KeyType {
    /// Indexed by the `kind` column.
    pub const BY_KIND: [KeyType; 7] = {
        use KeyType::*;
        [String, List, Set, SortedSet, Hash, String, Stream]
    };

    /// The type that a `kind` column stands for.
    #[inline]
    pub fn of_kind(kind: u8) -> Option<KeyType> {
        KeyType::BY_KIND.get(usize::from(kind)).copied()
    }

    /// Its name in the reply to TYPE.
    pub fn name(self) -> &'static str {
        ["string", "list", "set", "zset", "hash", "string", "stream"][self as usize]
    }
}

/// A decoded head row.
#[derive(Clone, Copy, Debug)]
pub struct KeyHead<'a> {
    /// The key's type.
    pub kind: KeyType,
    /// Whether a string is chunked, or a collection other than a list has outgrown its small form. A stream always is.
    pub is_indexed: bool,
    /// The generation of its pages; 0 if it has none.
    pub generation: u64,
    /// The highest page number that its trees have used.
    pub last_page: u64,
    /// The number of elements, or the bytes of a string.
    pub len: u64,
    /// The root page of the main tree, or a string that is not chunked.
    pub root: &'a [u8],
    /// The root page of the second tree; empty if there is none.
    pub member_root: &'a [u8],
}

impl<'a> KeyHead<'a> {
    /// Decodes the `kind` and `value` columns.
    #[inline]
    pub fn parse(code: u8, value: &'a [u8]) -> Result<KeyHead<'a>> {
        Ok(KeyHead::with_state(code, value)?.0)
    }

    /// Decodes the `kind` and `value` columns, and also returns the state.
    #[inline]
    pub fn with_state(code: u8, value: &'a [u8]) -> Result<(KeyHead<'a>, &'a [u8])> {
        let (kind, len) = (KeyType::of_kind(code).ok_or(Fault::Corrupt)?, value.len() as u64);
        if code == KeyType::String as u8 {
            let head = KeyHead {
                kind,
                is_indexed: false,
                generation: 0,
                last_page: 0,
                len,
                root: value,
                member_root: &[],
            };
            return Ok((head, &[]));
        }
        let mut reader = Reader::new(value, "head");
        let flags = reader.u8()?;
        let (generation, last_page) =
            if flags & HAS_PAGES != 0 { (reader.u64()?, reader.u64()?) } else { (0, 0) };
        let state_bytes = if flags & HAS_STATE != 0 { reader.varint()? } else { 0 };
        let (state, len, root_bytes) =
            (reader.bytes(state_bytes as usize)?, reader.varint()?.into(), reader.varint()?);
        let (root, is_indexed) = (reader.bytes(root_bytes as usize)?, flags & IS_INDEXED != 0);
        let is_valid = match code {
            CHUNKED => is_indexed && (1..=STRING_BYTES_MAX).contains(&len),
            _ if code == KeyType::Stream as u8 => is_indexed && !state.is_empty(),
            _ => len > 0 && !(kind == KeyType::List && is_indexed),
        };
        let head = KeyHead { kind, is_indexed, generation, last_page, len, root, member_root: reader.rest() };
        if is_valid { Ok((head, state)) } else { Err(Fault::Corrupt) }
    }

    /// Decodes the body of a head row.
    #[inline]
    pub fn of_body(body: &'a [u8]) -> Result<KeyHead<'a>> {
        let (kind, value) = parse_head_body(body)?;
        KeyHead::parse(kind, value)
    }

    /// Appends the body of a head row that differs from `body` only in the generation of its pages.
    pub fn put_with_generation(body: &[u8], generation: u64, out: &mut Vec<u8>) -> Result<()> {
        let (code, value) = parse_head_body(body)?;
        let (head, state) = KeyHead::with_state(code, value)?;
        KeyHead { generation, ..head }.encode(state, out);
        Ok(())
    }

    /// The generation in the body of a head row; 0 if it has no pages. Needs only [`KeyHead::GENERATION_BYTES`] of `value`.
    pub fn generation_of(body: &[u8]) -> u64 {
        match parse_head_body(body) {
            Ok((code, [flags, rest @ ..])) if code != KeyType::String as u8 && flags & HAS_PAGES != 0 => {
                Reader::new(rest, "head").u64().unwrap_or(0)
            }
            _ => 0,
        }
    }

    /// The length of the flags and the generation.
    pub const GENERATION_BYTES: usize = 9;

    /// Appends the body of its row.
    #[inline]
    pub(super) fn encode(&self, state: &[u8], out: &mut Vec<u8>) {
        let code = match self.kind {
            KeyType::String if self.is_indexed => CHUNKED,
            KeyType::String => return put_head_body(KeyType::String as u8, &[self.root], out),
            _ => self.kind as u8,
        };
        let mut fields = Scratch::default();
        fields.put_u8(
            HAS_PAGES * u8::from(self.generation != 0)
                + IS_INDEXED * u8::from(self.is_indexed)
                + HAS_STATE * u8::from(!state.is_empty()),
        );
        if self.generation != 0 {
            fields.put_u64(self.generation);
            fields.put_u64(self.last_page);
        }
        if !state.is_empty() {
            fields.put_varint(state.len() as u32);
            fields.put(state);
        }
        fields.put_varint(self.len as u32);
        fields.put_varint(self.root.len() as u32);
        put_head_body(code, &[&fields.0, self.root, self.member_root], out);
    }

    /// The numbers of the pages that it refers to directly. Those of a string need not exist.
    pub fn pages(&self) -> Result<Vec<u64>> {
        let mut numbers = Vec::new();
        match self.kind {
            _ if self.generation == 0 => {}
            KeyType::String => numbers.extend(0..self.len.div_ceil(CHUNK_BYTES)),
            _ => {
                for root in [self.root, self.member_root].into_iter().filter(|root| !root.is_empty()) {
                    numbers.extend(page::children(root)?.iter().map(|child| child.page));
                }
            }
        }
        Ok(numbers)
    }
}

/// The CRC-32 and the field or member in the key of an indexed entry.
#[inline]
pub fn split_hashed(key: &[u8]) -> Result<(u32, &[u8])> {
    let (hash, field) = key.split_first_chunk().ok_or(Fault::Corrupt)?;
    Ok((u32::from_be_bytes(*hash), field))
}

#[inline]
pub(super) fn hashed(field: &[u8]) -> Scratch {
    Scratch::join(&crc32fast::hash(field).to_be_bytes(), field)
}

/// The score and the member in a key of a sorted set's main tree.
#[inline]
pub fn split_scored(key: &[u8]) -> Result<(f64, &[u8])> {
    let (score, member) = key.split_first_chunk().ok_or(Fault::Corrupt)?;
    let bits = u64::from_be_bytes(*score);
    Ok((f64::from_bits(if bits >> 63 == 1 { bits ^ 1 << 63 } else { !bits }), member))
}

/// Bytes that compare as scores do. Negative zero becomes zero.
#[inline]
pub(super) fn score_bytes(score: f64) -> [u8; 8] {
    let bits = (score + 0.0).to_bits();
    (if bits >> 63 == 0 { bits | 1 << 63 } else { !bits }).to_be_bytes()
}

//! Views of a value in which a stream appears as a list.

use crate::{
    fault::Result,
    value::{KeyType, Type, Value, head::KeyHead},
};

impl Type {
    /// Its name in the reply to TYPE.
    #[deprecated(note = "it lacks streams")]
    pub fn name(self) -> &'static str {
        KeyType::from(self).name()
    }
}

impl Value<'_> {
    /// Its type, or `None` if the key is absent. A stream appears as a list.
    #[deprecated(note = "it reports a stream as a list")]
    #[inline]
    pub fn kind(&self) -> Option<Type> {
        self.key_type().map(KeyType::nearest)
    }
}

/// A decoded head row.
#[deprecated(note = "it reports a stream as a list")]
#[derive(Clone, Copy, Debug)]
pub struct Head<'a> {
    /// The key's type.
    pub kind: Type,
    /// Whether a string is chunked, or a collection other than a list has outgrown its small form. A stream appears as an
    /// indexed list.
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

impl<'a> Head<'a> {
    /// The length of the flags and the generation.
    pub const GENERATION_BYTES: usize = KeyHead::GENERATION_BYTES;

    /// Decodes the `kind` and `value` columns.
    pub fn parse(code: u8, value: &'a [u8]) -> Result<Head<'a>> {
        KeyHead::parse(code, value).map(Head::of)
    }

    /// Decodes the body of a head row.
    pub fn of_body(body: &'a [u8]) -> Result<Head<'a>> {
        KeyHead::of_body(body).map(Head::of)
    }

    /// The generation in the body of a head row; 0 if it has no pages. Needs only [`Head::GENERATION_BYTES`] of `value`.
    pub fn generation_of(body: &[u8]) -> u64 {
        KeyHead::generation_of(body)
    }

    /// The numbers of the pages that it refers to directly. Those of a string need not exist.
    pub fn pages(&self) -> Result<Vec<u64>> {
        let Head { kind, is_indexed, generation, last_page, len, root, member_root } = *self;
        KeyHead { kind: kind.into(), is_indexed, generation, last_page, len, root, member_root }.pages()
    }

    fn of(row: KeyHead<'a>) -> Head<'a> {
        let KeyHead { kind, is_indexed, generation, last_page, len, root, member_root } = row;
        Head { kind: kind.nearest(), is_indexed, generation, last_page, len, root, member_root }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_appears_as_an_indexed_list() {
        // The flags, a state of one byte, the length and an empty root.
        let (code, value) = (KeyType::Stream as u8, [6, 1, 0, 3, 0]);
        assert_eq!(KeyHead::parse(code, &value).unwrap().kind, KeyType::Stream);
        let head = Head::parse(code, &value).unwrap();
        assert_eq!((head.kind, head.kind.name(), head.is_indexed, head.len), (Type::List, "list", true, 3));
    }
}

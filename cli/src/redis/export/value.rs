//! Reads a stored value, and writes it to Redis.

use std::collections::BTreeSet;

use twofold_redis::{
    fault::Fault,
    tree::page::{self, Child, Entry},
    value::{
        KeyType, field_expiry,
        head::{CHUNK_BYTES, KeyHead, split_hashed, split_scored},
    },
};

use super::{
    store::{Name, Side, Store},
    stream,
};
use crate::redis::{connection::Connection, decimal, score_text, stop::Result};

/// One version of a key.
pub struct Value<'a> {
    pub store: &'a Store,
    pub side: Side,
    pub name: &'a Name,
    pub head: KeyHead<'a>,
    /// Empty except in a stream, and in a hash with expiring fields.
    pub state: &'a [u8],
}

/// Sends commands on one key.
pub struct Writer<'a> {
    pub connection: &'a mut Connection,
    pub key: &'a [u8],
}

impl Writer<'_> {
    pub fn send(&mut self, command: &str, args: &[&[u8]]) -> Result<()> {
        self.connection.send(&[&[command.as_bytes(), self.key], args].concat())
    }

    /// Sends a variadic command in as many parts as needed: none, if there are no arguments. Pairs stay together.
    pub fn send_all(&mut self, command: &str, args: &[Vec<u8>]) -> Result<()> {
        args.chunks(512)
            .try_for_each(|part| self.send(command, &part.iter().map(Vec::as_slice).collect::<Vec<_>>()))
    }

    /// Extends a string with zeros.
    pub fn extend_to(&mut self, length: u64) -> Result<()> {
        self.send("SETRANGE", &[&decimal(length - 1), &[0]])
    }
}

impl Value<'_> {
    pub fn page(&self, number: u64) -> Result<Option<Vec<u8>>> {
        self.store.page(self.side, self.name, self.head.generation, number)
    }

    /// A page that the tree refers to at this height.
    pub fn tree_page(&self, number: u64, height: u8) -> Result<Vec<u8>> {
        Ok(self.page(number)?.filter(|page| page::height(page) == Ok(height)).ok_or(Fault::Corrupt)?)
    }

    /// The leaves of the main tree in order, unless its root is the only one. Reads only inner pages.
    pub fn leaves(&self) -> Result<Vec<Child>> {
        self.leaves_under(self.head.root)
    }

    /// Like [`Value::leaves`], for the tree with this root. An empty root stands for no tree.
    pub fn leaves_under(&self, root: &[u8]) -> Result<Vec<Child>> {
        let root = if root.is_empty() { page::EMPTY } else { root };
        let (mut level, mut seen) = (page::children(root)?, BTreeSet::new());
        for height in (1..page::height(root)?).rev() {
            for child in std::mem::take(&mut level) {
                // SQL can write any rows, and shared pages would multiply.
                if !seen.insert(child.page) {
                    return Err(Fault::Corrupt.into());
                }
                level.extend(page::children(&self.tree_page(child.page, height)?)?);
            }
        }
        Ok(level)
    }

    /// Visits the keys and values of the tree with this root, in order.
    pub fn each_entry(&self, root: &[u8], mut visit: impl FnMut(&[u8], &[u8]) -> Result<()>) -> Result<()> {
        let mut visit_page =
            |page: &[u8]| leaf_entries(page)?.into_iter().try_for_each(|(key, value)| visit(key, value));
        visit_page(root)?;
        self.leaves_under(root)?.iter().try_for_each(|leaf| visit_page(&self.tree_page(leaf.page, 0)?))
    }

    /// The root of the tree whose leaves hold all elements. The main tree of a large sorted set buffers its changes, so that
    /// is its member tree.
    pub fn element_root(&self) -> &[u8] {
        if self.is_large_sorted_set() { self.head.member_root } else { self.head.root }
    }

    fn is_large_sorted_set(&self) -> bool {
        self.head.kind == KeyType::SortedSet && self.head.is_indexed
    }

    /// Whether a leaf entry with this value is under [`Value::element_root`]. A sorted set's main tree has no values.
    pub fn is_element(&self, value: &[u8]) -> bool {
        !(self.is_large_sorted_set() && value.is_empty())
    }

    /// The member or field in the key of an element.
    pub fn member<'k>(&self, key: &'k [u8]) -> Result<&'k [u8]> {
        Ok(match self.head.kind {
            KeyType::Set | KeyType::Hash | KeyType::SortedSet if self.head.is_indexed => split_hashed(key)?.1,
            KeyType::SortedSet => split_scored(key)?.1,
            _ => key,
        })
    }

    /// Adds elements to the collection.
    pub fn add<'e>(
        &self,
        entries: impl IntoIterator<Item = (&'e [u8], &'e [u8])>,
        out: &mut Writer<'_>,
    ) -> Result<()> {
        let mut args = Vec::new();
        for (key, value) in entries {
            let member = self.member(key)?.to_vec();
            match self.head.kind {
                KeyType::Set => args.push(member),
                KeyType::SortedSet => {
                    let (score, _) = split_scored(if self.head.is_indexed { value } else { key })?;
                    args.extend([score_text(score), member]);
                }
                KeyType::Hash => args.extend([member, value.into()]),
                KeyType::List | KeyType::String | KeyType::Stream => args.push(value.into()),
            }
        }
        let command = match self.head.kind {
            KeyType::Set => "SADD",
            KeyType::SortedSet => "ZADD",
            KeyType::Hash => "HSET",
            KeyType::List | KeyType::String | KeyType::Stream => "RPUSH",
        };
        out.send_all(command, &args)
    }

    /// Writes these pages of a chunked string.
    pub fn write_chunks(&self, numbers: &[u64], out: &mut Writer<'_>) -> Result<()> {
        for &number in numbers {
            if let Some(chunk) = self.page(number)? {
                out.send("SETRANGE", &[&decimal(number.saturating_mul(CHUNK_BYTES)), &chunk])?;
            }
        }
        Ok(())
    }

    /// Replaces the key by this value, without an expiry time.
    pub fn copy(&self, out: &mut Writer<'_>) -> Result<()> {
        if self.head.kind == KeyType::String && !self.head.is_indexed {
            return out.send("SET", &[self.head.root]);
        }
        out.send("UNLINK", &[])?;
        if self.head.kind == KeyType::String {
            out.extend_to(self.head.len)?;
            return self.write_chunks(&self.head.pages()?, out);
        }
        if self.head.kind == KeyType::Stream {
            return stream::copy(self, out);
        }
        self.add(leaf_entries(self.element_root())?, out)?;
        self.leaves_under(self.element_root())?
            .iter()
            .try_for_each(|leaf| self.add(leaf_entries(&self.tree_page(leaf.page, 0)?)?, out))?;
        self.each_entry(if self.state.is_empty() { &[] } else { self.head.member_root }, |key, value| {
            let expiry = field_expiry::parse_entry(key, value);
            expiry.map_or(Ok(()), |(field, time)| {
                out.send("HPEXPIREAT", &[&decimal(time), b"FIELDS", b"1", field])
            })
        })
    }
}

/// The keys and values of a leaf; nothing for an inner page.
pub fn leaf_entries(page: &[u8]) -> Result<Vec<(&[u8], &[u8])>> {
    if page.first() != Some(&0) {
        return Ok(Vec::new());
    }
    page::entries(page).map(|entry| Ok(entry.map(|Entry { key, value, .. }| (key, value))?)).collect()
}

//! Reads a stored value, and writes it to Redis.

use std::collections::BTreeSet;

use twofold_redis::{
    fault::Fault,
    tree::page::{self, Child, Entry},
    value::{
        Type,
        head::{CHUNK_BYTES, Head, split_hashed, split_scored},
    },
};

use super::store::{Name, Side, Store};
use crate::redis::{connection::Connection, decimal, score_text, stop::Result};

/// One version of a key.
pub struct Value<'a> {
    pub store: &'a Store,
    pub side: Side,
    pub name: &'a Name,
    pub head: Head<'a>,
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
        let (mut level, mut seen) = (page::children(self.head.root)?, BTreeSet::new());
        for height in (1..page::height(self.head.root)?).rev() {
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

    /// The member or field in the key of an entry of the main tree.
    pub fn member<'k>(&self, key: &'k [u8]) -> Result<&'k [u8]> {
        Ok(match self.head.kind {
            Type::SortedSet => split_scored(key)?.1,
            Type::Set | Type::Hash if self.head.is_indexed => split_hashed(key)?.1,
            _ => key,
        })
    }

    /// Adds entries of the main tree to the collection.
    pub fn add<'e>(
        &self,
        entries: impl IntoIterator<Item = (&'e [u8], &'e [u8])>,
        out: &mut Writer<'_>,
    ) -> Result<()> {
        let mut args = Vec::new();
        for (key, value) in entries {
            let member = self.member(key)?.to_vec();
            match self.head.kind {
                Type::Set => args.push(member),
                Type::SortedSet => args.extend([score_text(split_scored(key)?.0), member]),
                Type::Hash => args.extend([member, value.into()]),
                Type::List | Type::String => args.push(value.into()),
            }
        }
        let command = match self.head.kind {
            Type::Set => "SADD",
            Type::SortedSet => "ZADD",
            Type::Hash => "HSET",
            Type::List | Type::String => "RPUSH",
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
        if self.head.kind == Type::String && !self.head.is_indexed {
            return out.send("SET", &[self.head.root]);
        }
        out.send("UNLINK", &[])?;
        if self.head.kind == Type::String {
            out.extend_to(self.head.len)?;
            return self.write_chunks(&self.head.pages()?, out);
        }
        self.add(leaf_entries(self.head.root)?, out)?;
        self.leaves()?
            .iter()
            .try_for_each(|leaf| self.add(leaf_entries(&self.tree_page(leaf.page, 0)?)?, out))
    }
}

/// The keys and values of a leaf; nothing for an inner page.
pub fn leaf_entries(page: &[u8]) -> Result<Vec<(&[u8], &[u8])>> {
    if page::height(page)? > 0 {
        return Ok(Vec::new());
    }
    page::entries(page).map(|entry| Ok(entry.map(|Entry { key, value, .. }| (key, value))?)).collect()
}

//! The definition of an index.

use std::ops::{Deref, DerefMut};

use super::legacy::IndexRemainder;
use crate::{catalog::schema::Index, ids::TableId, search::Method};

/// The kind of an index.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum IndexMethod {
    /// An ordered index without USING.
    #[default]
    Unspecified,
    /// USING BTREE, which has no effect.
    BTree,
    /// USING HASH, which has no effect.
    Hash,
    /// An ordered index that is also [global](crate::catalog::global_index).
    Global,
    /// A [search index](crate::search).
    Search(Method),
    /// An ordered index whose stored method this release does not know.
    Unknown(String),
}

/// Why a table has an index.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum IndexRole {
    /// A user has declared it, or a foreign key needs it.
    #[default]
    Declared,
    /// It keeps the prefixes of the primary key unique. Rows are stored by the whole columns, or by a hidden one if those are too
    /// long. See [`IndexDef::key_prefixes`].
    KeyPrefixes,
    /// It is being built to replace a vector index, with better centroids. See [`IndexDef::replacing`].
    Replacement,
}

/// The options of one column of an index.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PartOptions {
    /// The number of leading characters, or bytes of a binary column, that are indexed; `None` for the whole value. It decides which
    /// rows a unique index takes for duplicates, and admits columns that are otherwise too long for an index.
    pub prefix: Option<u32>,
    /// DESC. Entries are stored ascending regardless, and can be read in both directions.
    pub descending: bool,
}

/// An index with its options.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IndexDef {
    /// Its ID, name, columns and state.
    pub index: Index,
    /// Its kind.
    pub method: IndexMethod,
    /// Why it exists.
    pub role: IndexRole,
    /// The options of each of its [columns](super::TableDef::key_columns). Columns beyond the list have none.
    pub parts: Vec<PartOptions>,
    /// Whether SQL queries ignore it.
    pub is_invisible: bool,
    /// The text after COMMENT.
    pub comment: String,
    /// What the codec must store again.
    pub remainder: IndexRemainder,
}

/// The index without options.
impl From<Index> for IndexDef {
    fn from(index: Index) -> IndexDef {
        IndexDef {
            index,
            method: IndexMethod::Unspecified,
            role: IndexRole::Declared,
            parts: Vec::new(),
            is_invisible: false,
            comment: String::new(),
            remainder: IndexRemainder::default(),
        }
    }
}

impl IndexMethod {
    /// Its name after USING, if it is an ordered index that has one.
    pub fn name(&self) -> Option<&str> {
        match self {
            IndexMethod::Unspecified | IndexMethod::Search(_) => None,
            IndexMethod::BTree => Some("BTREE"),
            IndexMethod::Hash => Some("HASH"),
            IndexMethod::Global => Some(crate::catalog::global_index::METHOD),
            IndexMethod::Unknown(name) => Some(name),
        }
    }
}

impl IndexDef {
    /// The options of its column at this position.
    pub fn part(&self, position: usize) -> PartOptions {
        self.parts.get(position).copied().unwrap_or_default()
    }

    /// Whether it covers only a prefix of some column.
    pub fn has_prefix(&self) -> bool {
        self.parts.iter().any(|part| part.prefix.is_some())
    }

    /// Its method, if it is a search index.
    pub fn search_method(&self) -> Option<Method> {
        if let IndexMethod::Search(method) = self.method { Some(method) } else { None }
    }

    /// Whether it is [global](crate::catalog::global_index). A unique index has entries of its own kind.
    pub fn is_global(&self) -> bool {
        self.method == IndexMethod::Global && !self.is_unique()
    }

    /// The ID of the entry table of a unique or global index.
    pub fn entry_table_id(&self) -> Option<TableId> {
        self.entries.or(self.is_global().then_some(TableId(self.id.0)))
    }

    /// Gives it another name, under which it has no special role.
    pub fn rename(&mut self, name: String) {
        (self.index.name, self.role) = (name, IndexRole::Declared);
    }
}

impl Deref for IndexDef {
    type Target = Index;

    fn deref(&self) -> &Index {
        &self.index
    }
}

impl DerefMut for IndexDef {
    fn deref_mut(&mut self) -> &mut Index {
        &mut self.index
    }
}

//! The definition of an index.

use minicbor::{Decode, Encode};

use super::legacy::IndexRemainder;
use crate::{
    catalog::schema::IndexState,
    format::definition::{Current, is_default},
    ids::{IndexId, TableId},
    search::Method,
};

pub(super) const KEY_PREFIXES: &str = "PRIMARY prefixes";
/// No statement can name such an index.
pub(super) const REPLACEMENT_SUFFIX: &str = "\0replacement";

/// The kind of an index.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub enum IndexMethod {
    /// An ordered index without USING.
    #[default]
    #[n(0)]
    Unspecified,
    /// USING BTREE, which has no effect.
    #[n(1)]
    BTree,
    /// USING HASH, which has no effect.
    #[n(2)]
    Hash,
    /// An ordered index that is also [global](crate::catalog::global_index).
    #[n(3)]
    Global,
    /// A [search index](crate::search).
    #[n(4)]
    Search(#[n(0)] Method),
    /// An ordered index whose stored method this release does not know.
    #[n(5)]
    Unknown(#[n(0)] String),
}

/// Why a table has an index.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub enum IndexRole {
    /// A user has declared it, or a foreign key needs it.
    #[default]
    #[n(0)]
    Declared,
    /// It keeps the prefixes of the primary key unique. Rows are stored by the whole columns, or by a hidden one if those are too
    /// long. See [`Index::key_prefixes`].
    #[n(1)]
    KeyPrefixes,
    /// It is being built to replace a vector index, with better centroids. See [`Index::replacing`].
    #[n(2)]
    Replacement,
}

/// The options of one column of an index.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct PartOptions {
    /// The number of leading characters, or bytes of a binary column, that are indexed; `None` for the whole value. It decides which
    /// rows a unique index takes for duplicates, and admits columns that are otherwise too long for an index.
    #[n(0)]
    pub prefix: Option<u32>,
    /// DESC. Entries are stored ascending regardless, and can be read in both directions.
    #[n(1)]
    pub descending: bool,
}

/// An index. It has an entry for each row, in the order of some columns and then of the primary key.
#[derive(Clone, Eq, Debug, Encode, Decode)]
#[cbor(map, context_bound = "Current")]
pub struct Index {
    /// Its ID.
    #[n(0)]
    pub id: IndexId,
    /// Its name, unique in the table whatever the case of its letters.
    #[n(1)]
    pub name: String,
    /// The columns before the primary key, in the index's order: none where the primary key itself is ordered.
    #[n(2)]
    pub columns: Vec<u16>,
    /// Whether it can be read.
    #[n(3)]
    pub state: IndexState,
    /// The table of its [entries](crate::catalog::unique), if it is unique.
    #[n(4)]
    pub entries: Option<TableId>,
    /// Its kind.
    #[cbor(n(5), skip_if = "is_default")]
    pub method: IndexMethod,
    /// Why it exists.
    #[cbor(n(6), skip_if = "is_default")]
    pub role: IndexRole,
    /// The options of each of its [columns](super::Table::key_columns). Columns beyond the list have none.
    #[cbor(n(7), skip_if = "is_default")]
    pub parts: Vec<PartOptions>,
    /// Whether SQL queries ignore it.
    #[cbor(n(8), skip_if = "is_default")]
    pub is_invisible: bool,
    /// The text after COMMENT.
    #[cbor(n(9), skip_if = "is_default")]
    pub comment: String,
    /// The parts of an older stored form that have no field.
    #[cbor(n(10), skip_if = "is_default")]
    pub remainder: IndexRemainder,
}

/// Columns without options are equal whether or not [`Index::parts`] lists them.
impl PartialEq for Index {
    fn eq(&self, other: &Index) -> bool {
        let Index {
            id,
            name,
            columns,
            state,
            entries,
            method,
            role,
            parts,
            is_invisible,
            comment,
            remainder,
        } = self;
        (id, name, columns, state, entries)
            == (&other.id, &other.name, &other.columns, &other.state, &other.entries)
            && (method, role, is_invisible) == (&other.method, &other.role, &other.is_invisible)
            && (comment, remainder) == (&other.comment, &other.remainder)
            && (0..parts.len().max(other.parts.len())).all(|at| self.part(at) == other.part(at))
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

impl Index {
    /// An index without options, of a table that is to be created.
    pub fn new(name: impl Into<String>, columns: Vec<u16>) -> Index {
        Index {
            id: IndexId(0),
            name: name.into(),
            columns,
            state: IndexState::Public,
            entries: None,
            method: IndexMethod::Unspecified,
            role: IndexRole::Declared,
            parts: Vec::new(),
            is_invisible: false,
            comment: String::new(),
            remainder: IndexRemainder::default(),
        }
    }

    /// Like [`Index::new`], but no two rows can have the same values in its columns, apart from NULL.
    pub fn unique(name: impl Into<String>, columns: Vec<u16>) -> Index {
        Index { entries: Some(TableId(0)), ..Index::new(name, columns) }
    }

    /// The index that keeps the prefixes of a primary key unique. `key` has the columns and options that SQL has declared.
    pub fn key_prefixes(key: Index) -> Index {
        let role = IndexRole::KeyPrefixes;
        Index { role, ..Index::unique(KEY_PREFIXES, key.columns.clone()).with_options_of(&key) }
    }

    /// An index that is to replace this one.
    pub fn replacing(&self, method: Method) -> Index {
        let index = Index::new(format!("{}{REPLACEMENT_SUFFIX}", self.id.0), self.columns.clone());
        Index {
            method: IndexMethod::Search(method),
            role: IndexRole::Replacement,
            ..index.with_options_of(self)
        }
    }

    /// The same ID, name, columns and state, with the role and options of another index.
    #[must_use]
    pub fn with_options_of(self, other: &Index) -> Index {
        let Index { id, name, columns, state, entries, .. } = self;
        Index { id, name, columns, state, entries, ..other.clone() }
    }

    /// Whether no two rows may have the same values.
    #[inline]
    pub fn is_unique(&self) -> bool {
        self.entries.is_some()
    }

    /// Whether it can be read.
    #[inline]
    pub fn is_public(&self) -> bool {
        self.state == IndexState::Public
    }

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
    #[inline]
    pub fn is_global(&self) -> bool {
        matches!(self.method, IndexMethod::Global) && !self.is_unique()
    }

    /// The ID of the entry table of a unique or global index.
    #[inline]
    pub fn entry_table_id(&self) -> Option<TableId> {
        self.entries.or(self.is_global().then_some(TableId(self.id.0)))
    }

    /// Gives it another name, under which it has no special role.
    pub fn rename(&mut self, name: String) {
        (self.name, self.role) = (name, IndexRole::Declared);
    }
}

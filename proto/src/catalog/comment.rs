//! The SQL comment of a table, by which users also set some of its properties.

use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};

use crate::catalog::{Table, eviction::EVICT_LRU};

/// The text after COMMENT, and the properties that it sets.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TableComment {
    text: String,
    is_cache: bool,
    reads_backups: bool,
}

impl TableComment {
    /// Reads a comment.
    pub fn new(text: impl Into<String>) -> TableComment {
        let text = text.into();
        TableComment {
            is_cache: text
                .strip_prefix(EVICT_LRU)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('\0')),
            reads_backups: matches!(&*text, "twofold=READ_BACKUP" | "NDB_TABLE=READ_BACKUP=1"),
            text,
        }
    }

    /// The comment as it was written.
    pub fn text(&self) -> &str {
        &self.text
    }
}

impl<C> Encode<C> for TableComment {
    fn encode<W: encode::Write>(
        &self,
        out: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        out.str(&self.text).map(drop)
    }
}

impl<'b, C> Decode<'b, C> for TableComment {
    fn decode(decoder: &mut Decoder<'b>, _: &mut C) -> Result<TableComment, decode::Error> {
        decoder.str().map(TableComment::new)
    }
}

impl Table {
    /// Whether its least recently used rows may be evicted.
    #[inline]
    pub fn is_cache(&self) -> bool {
        self.comment.is_cache
    }

    /// Whether backup replicas answer reads by key. It never changes for a table ID, so all nodes agree on it.
    #[inline]
    pub fn reads_backups(&self) -> bool {
        self.comment.reads_backups
    }
}

//! What SQL declares about an index beyond its columns: prefix lengths, directions, a method and a comment.
//!
//! Each column of the index holds its part under the name of the index. An index must
//! therefore be renamed with [`Table::rename_index`]. Prefix lengths affect data nodes: they decide which rows a unique
//! index takes for duplicates, and they admit columns that are otherwise too long for an index. So does the method GLOBAL.

use crate::{
    catalog::{
        ColumnDef, PartOptions,
        legacy::index::{annotation_name, decode_part, encode_part},
    },
    schema::{Column, Index, Table},
};

/// The options of one column of an index.
#[deprecated = "key parts are part of the stored form of a table"]
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct KeyPart {
    /// The number of leading characters, or bytes of a binary column, that are indexed; `None` for the whole value.
    pub prefix: Option<u32>,
    /// DESC. Entries are stored ascending regardless, and can be read in both directions.
    pub descending: bool,
    /// The index method: BTREE, HASH, GLOBAL, that of a search index, or empty. ` INVISIBLE` may follow. All parts of an index have the same.
    pub method: String,
    /// The comment of the index. All its parts have the same.
    pub comment: String,
}

impl Column {
    /// Its options in the index with this name.
    #[deprecated = "key parts are part of the stored form of a table"]
    pub fn key_part(&self, index: &str) -> KeyPart {
        let text = self.annotation(&annotation_name(index));
        let (PartOptions { prefix, descending }, method, comment) =
            text.as_deref().and_then(decode_part).unwrap_or_default();
        KeyPart { prefix, descending, method: method.to_owned(), comment: comment.to_owned() }
    }

    /// The bytes that it, or this prefix of it, counts toward the length of a key. As in MySQL, a character counts as the
    /// longest one of its character set.
    #[deprecated = "key parts are part of the stored form of a table"]
    pub fn key_bytes(&self, prefix: Option<u32>) -> usize {
        ColumnDef::from_stored(self).key_bytes(prefix)
    }

    /// Sets its options in the index with this name.
    #[deprecated = "key parts are part of the stored form of a table"]
    pub fn set_key_part(&mut self, index: &str, part: &KeyPart) {
        let options = PartOptions { prefix: part.prefix, descending: part.descending };
        self.annotate(&annotation_name(index), encode_part(options, &part.method, &part.comment).as_deref());
    }
}

impl Table {
    /// The options of each of [`Table::key_columns`].
    #[deprecated = "key parts are part of the stored form of a table"]
    pub fn key_parts(&self, index: &Index) -> Vec<KeyPart> {
        let columns = self.key_columns(index).iter().filter_map(|&at| self.columns.get(usize::from(at)));
        columns.map(|column| column.key_part(&index.name)).collect()
    }

    /// Whether an index covers only a prefix of some column.
    #[deprecated = "key parts are part of the stored form of a table"]
    pub fn has_prefix(&self, index: &Index) -> bool {
        self.key_parts(index).iter().any(|part| part.prefix.is_some())
    }

    /// Appends an index with the options of its columns. Columns beyond `parts` have none.
    #[deprecated = "key parts are part of the stored form of a table"]
    pub fn add_index(&mut self, index: Index, parts: &[KeyPart]) {
        self.clear_key_parts(&index.name);
        for (at, part) in self.key_columns(&index).to_vec().into_iter().zip(parts) {
            if let Some(column) = self.columns.get_mut(usize::from(at)) {
                column.set_key_part(&index.name, part);
            }
        }
        self.indexes.push(index);
    }

    /// Removes the index at this position, with its options.
    #[deprecated = "key parts are part of the stored form of a table"]
    pub fn remove_index(&mut self, position: usize) -> Index {
        let index = self.indexes.remove(position);
        self.clear_key_parts(&index.name);
        index
    }

    /// Renames the index at this position, and keeps its options.
    #[deprecated = "key parts are part of the stored form of a table"]
    pub fn rename_index(&mut self, position: usize, name: String) {
        let parts = self.key_parts(&self.indexes[position]);
        let index = self.remove_index(position);
        self.add_index(Index { name, ..index }, &parts);
        self.indexes[position..].rotate_right(1);
    }

    /// Removes the indexes for which `keep` is false, with their options.
    #[deprecated = "key parts are part of the stored form of a table"]
    pub fn retain_indexes(&mut self, keep: impl Fn(&Index) -> bool) {
        while let Some(position) = self.indexes.iter().position(|index| !keep(index)) {
            self.remove_index(position);
        }
    }

    fn clear_key_parts(&mut self, index: &str) {
        self.columns.iter_mut().for_each(|column| column.set_key_part(index, &KeyPart::default()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::ColumnType;

    #[test]
    fn options_follow_their_index() {
        let columns =
            vec![Column::new("k", ColumnType::U8), Column::new("v", ColumnType::Text { max_chars: 9000 })];
        let plain = Table::new("t", columns, vec![0]);
        let part =
            KeyPart { prefix: Some(10), descending: true, method: "BTREE".into(), comment: "a,b".into() };
        let mut table = plain.clone();
        table.add_index(Index::new("a", vec![1]), std::slice::from_ref(&part));
        assert_eq!(table.check(), Ok(()));
        table.add_index(Index::new("b", vec![1]), &[]);
        assert!(table.check().is_err(), "the whole column is too long");
        table.rename_index(0, "c".into());
        assert_eq!((&*table.indexes[0].name, table.key_parts(&table.indexes[0])), ("c", vec![part]));
        assert!(!table.has_prefix(&table.indexes[1]));
        table.retain_indexes(|_| false);
        assert_eq!(table, plain);
    }
}

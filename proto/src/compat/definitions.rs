//! The functions that read the properties of a [`Table`] or a [`Column`]. Each decodes its arguments, and calls its successor.

use crate::{
    catalog::{ColumnDef, TableDef, legacy::table::split_storage},
    constraint::{Constraints, ForeignKey, ParentKey, Relation, TableConstraints},
    error::Error,
    format::ClusterVersion,
    redefine::Redefinition,
    result::ResultCode,
    schema::{Column, Index, Table},
    value::ValueRef,
};

impl Column {
    /// The value for this column, if it takes it.
    ///
    /// # Errors
    /// [`ResultCode::NullValue`], [`ResultCode::WrongType`] for a character outside the column's character set, and those of
    /// [`ColumnType::fit`](crate::schema::ColumnType::fit).
    #[deprecated = "decodes the stored form on each call"]
    pub fn fit<'a>(&self, value: ValueRef<'a>) -> Result<ValueRef<'a>, ResultCode> {
        ColumnDef::from_stored(self).fit(value)
    }

    /// The values that the column takes, for error messages.
    #[deprecated = "decodes the stored form on each call"]
    pub fn domain(&self) -> String {
        ColumnDef::from_stored(self).domain()
    }
}

impl Table {
    /// Whether its least recently used rows may be evicted.
    #[deprecated = "use `Schema::is_cache`"]
    pub fn is_cache(&self) -> bool {
        TableDef::from_stored(self).is_cache()
    }

    /// [`Table::comment`] without the mark of a disk table.
    #[deprecated = "decodes the stored form on each call"]
    pub fn comment_without_storage(&self) -> &str {
        split_storage(&self.comment).1
    }

    /// Whether every row's value of this column is in memory.
    #[deprecated = "decodes the stored form on each call"]
    pub fn is_resident(&self, column: u16) -> bool {
        TableDef::from_stored(self).is_resident(column)
    }

    /// Whether a new index can cover this column without a rebuild.
    #[deprecated = "decodes the stored form on each call"]
    pub fn can_index(&self, column: u16) -> bool {
        TableDef::from_stored(self).can_index(column)
    }

    /// A column that `new`, a later definition of this table, indexes although its values may be on disk.
    #[deprecated = "decodes the stored form on each call"]
    pub fn nonresident_indexed<'a>(&self, new: &'a Table) -> Option<&'a Column> {
        let later = TableDef::from_stored(new);
        let name = &TableDef::from_stored(self).nonresident_indexed(&later)?.name;
        new.columns.iter().find(|column| column.name == *name)
    }
}

impl ClusterVersion {
    /// The reason to refuse a valid table definition that a rolled-back node would take for invalid.
    #[deprecated = "decodes the stored form on each call"]
    pub fn objection_to_table(self, table: &Table) -> Option<Error> {
        self.objection_to_definition(&TableDef::from_stored(table))
    }
}

impl Redefinition {
    /// Whether the rows and index entries of the old table are valid for the new one.
    #[deprecated = "decodes the stored form on each call"]
    pub fn keeps_rows(&self) -> bool {
        TableDef::from_stored(&self.old).keeps_rows_in(&TableDef::from_stored(&self.new))
    }
}

/// Whether every value of `old` is a value of `new`, with the same bytes in rows, keys and indexes. That includes the value
/// in rows that predate the column.
#[deprecated = "decodes the stored form on each call"]
pub fn keeps_values(old: &Column, new: &Column) -> bool {
    ColumnDef::from_stored(old).keeps_values_in(&ColumnDef::from_stored(new))
}

impl Constraints {
    /// Checks the limits, and that each foreign key has its columns and an index in `table`.
    ///
    /// # Errors
    /// [`ErrorCode::BadTable`](crate::error::ErrorCode::BadTable).
    #[deprecated = "decodes the stored form on each call"]
    pub fn check(&self, table: &Table) -> Result<(), Error> {
        self.check_for(&TableDef::from_stored(table))
    }
}

/// The positions of these columns; `None` if one does not exist.
#[deprecated = "use `Table::column_index`"]
pub fn positions(table: &Table, names: &[String]) -> Option<Vec<u16>> {
    names.iter().map(|name| table.column_index(name)).collect()
}

/// Whether an index can find the rows that have given values in these columns.
#[deprecated = "decodes the stored form on each call"]
pub fn supports(table: &Table, index: &Index, columns: &[u16]) -> bool {
    // The index need not be among those of the table yet.
    let table = TableDef::from_stored(&Table { indexes: vec![index.clone()], ..table.clone() });
    table.supports(&table.indexes[0], columns)
}

/// The index that finds the child rows of a foreign key with these columns.
#[deprecated = "decodes the stored form on each call"]
pub fn child_index<'t>(table: &'t Table, columns: &[u16]) -> Option<&'t Index> {
    let def = TableDef::from_stored(table);
    let found = def.child_index(columns)?;
    table.indexes.iter().find(|index| **index == found.index)
}

/// Whether equal values of the two columns are stored alike.
#[deprecated = "decodes the stored form on each call"]
pub fn are_comparable(child: &Column, parent: &Column) -> bool {
    ColumnDef::from_stored(child).is_comparable_to(&ColumnDef::from_stored(parent))
}

impl ParentKey {
    /// The primary or unique key that has exactly these columns.
    #[deprecated = "decodes the stored form on each call"]
    pub fn find(table: &Table, columns: Vec<u16>) -> Option<ParentKey> {
        TableDef::from_stored(table).parent_key(columns)
    }
}

impl Relation {
    /// Resolves a foreign key of `child`; `None` if that lacks one of its columns.
    #[deprecated = "decodes the stored form on each call"]
    pub fn new(key: &ForeignKey, child: &Table, parent: Option<&Table>) -> Option<Relation> {
        Relation::resolve(key, &TableDef::from_stored(child), parent.map(TableDef::from_stored).as_ref())
    }
}

impl TableConstraints {
    /// Whether a foreign key would be left without an index if `table` lost this one.
    #[deprecated = "decodes the stored form on each call"]
    pub fn need_index(&self, table: &Table, index: &Index) -> bool {
        self.depend_on(&TableDef::from_stored(table), index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        collation::{Collation, Collator},
        eviction::EVICT_LRU,
        key_part::KeyPart,
        schema::ColumnType,
    };

    #[test]
    fn columns_are_judged_by_their_declarations() {
        let vector =
            Column { declared: "vector(1)".into(), ..Column::new("v", ColumnType::Binary { max_bytes: 8 }) };
        assert!(vector.fit(vec![0u8; 4].into()).is_ok());
        assert_eq!(vector.fit(vec![0u8; 8].into()), Err(ResultCode::WrongType));
        assert_eq!(vector.domain(), "1 finite 32-bit floats, little-endian");
        let plain = Column::new("t", ColumnType::Text { max_chars: 9 }).with_collation(Collation::AiCi);
        let strong = plain.clone().with_collator(Collator::AS_CS);
        assert!(are_comparable(&strong, &strong) && keeps_values(&strong, &strong));
        assert!(!are_comparable(&plain, &strong) && !keeps_values(&plain, &strong));
    }

    #[test]
    fn tables_are_judged_by_their_options() {
        let columns = ["k", "a", "b"].map(|name| Column::new(name, ColumnType::Text { max_chars: 9 }));
        let mut old =
            Table { comment: EVICT_LRU.into(), ..Table::new("t", columns.into(), vec![0]) }.on_disk();
        old.add_index(Index::unique("a", vec![1]), &[KeyPart { prefix: Some(3), ..KeyPart::default() }]);
        assert!(old.is_cache() && old.is_on_disk() && old.is_resident(1) && !old.can_index(2));
        assert_eq!(old.comment_without_storage(), EVICT_LRU);
        assert!(ClusterVersion::V12.objection_to_table(&old).is_some());
        assert!(!supports(&old, &old.indexes[0], &[1]) && ParentKey::find(&old, vec![1]).is_none());

        let mut new = old.clone();
        new.add_index(Index::new("b", vec![2]), &[]);
        assert_eq!(
            (old.nonresident_indexed(&new), child_index(&new, &[2])),
            (new.columns.get(2), new.indexes.get(1))
        );
        assert!(Redefinition { old, new, constraints: None }.keeps_rows());
    }
}

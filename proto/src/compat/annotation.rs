//! Named values at the end of [`Column::declared`], for attributes that [`Column`] and [`crate::schema::Index`] have no field for.
//! They require cluster version 8.
//!
//! This module is a facade for released programs. Twofold itself uses typed attributes.

use std::collections::BTreeSet;

use crate::{
    catalog::{ColumnDef, legacy::annotations as legacy},
    ids::TableId,
    message::Catalog,
    schema::Column,
};

/// Marks the integer column that places the rows of a table with PARTITION BY HASH; see [`crate::placement::KeyHash::spread`].
#[deprecated = "annotations are part of the stored form of a column"]
pub const SPREAD: &str = "spread";
/// Holds the expression of a VIRTUAL generated column.
#[deprecated = "annotations are part of the stored form of a column"]
pub const VIRTUAL: &str = "virtual";
/// Holds the expression of a STORED generated column.
#[deprecated = "annotations are part of the stored form of a column"]
pub const STORED: &str = "stored";

/// A declaration without its annotations.
#[deprecated = "annotations are part of the stored form of a column"]
pub fn unannotated(declared: &str) -> &str {
    legacy::unannotated(declared)
}

impl Column {
    /// The names and values of its annotations, last first.
    #[deprecated = "annotations are part of the stored form of a column"]
    pub fn annotations(&self) -> impl Iterator<Item = (String, String)> + '_ {
        legacy::annotations(&self.declared)
    }

    /// The value of the annotation with this name.
    #[deprecated = "annotations are part of the stored form of a column"]
    pub fn annotation(&self, name: &str) -> Option<String> {
        self.annotations().find(|(found, _)| found == name).map(|(_, value)| value)
    }

    /// Whether SQL computes its values from other columns.
    #[deprecated = "annotations are part of the stored form of a column"]
    pub fn is_generated(&self) -> bool {
        ColumnDef::from_stored(self).generated.is_some()
    }

    /// Sets an annotation, or removes it if `value` is `None`.
    #[deprecated = "annotations are part of the stored form of a column"]
    pub fn annotate(&mut self, name: &str, value: Option<&str>) {
        let mut all: legacy::Annotations = self.annotations().filter(|(found, _)| found != name).collect();
        all.extend(value.map(|value| (name.to_owned(), value.to_owned())));
        self.declared = legacy::annotated(unannotated(&self.declared).to_owned(), &all);
    }
}

impl Catalog {
    /// The tables that have generated columns, without their internal tables.
    #[deprecated = "annotations are part of the stored form of a column"]
    pub fn with_generated_columns(&self) -> BTreeSet<TableId> {
        let copies: BTreeSet<TableId> = self.tables.iter().filter_map(|table| table.copies).collect();
        let generated = self.tables.iter().filter(|table| table.columns.iter().any(Column::is_generated));
        generated.map(|table| table.id).filter(|id| !copies.contains(id)).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::schema::ColumnType;

    proptest! {
        #[test]
        fn any_text_survives(name in "[a%=\\x0003D25]{0,8}", value in "[a%=\\x0003D25]{0,12}") {
            let base = "enum('\0a=b\0')";
            let mut column = Column { declared: base.into(), ..Column::new("c", ColumnType::Bool) };
            column.annotate("other", Some("kept"));
            column.annotate(&name, Some("replaced"));
            column.annotate(&name, Some(&value));
            prop_assert_eq!(column.annotation(&name), Some(value));
            prop_assert_eq!(unannotated(&column.declared), base);
            column.annotate(&name, None);
            prop_assert_eq!(column.annotations().collect::<Vec<_>>(), [("other".to_owned(), "kept".to_owned())]);
        }
    }
}

//! The rules that every table definition must satisfy.

use std::collections::BTreeSet;

use super::{Column, DeclaredType, Table};
use crate::{
    catalog::schema::{Family, InvalidTable, NAME_BYTES_MAX, SCHEMA_VERSIONS_MAX},
    limits::{COLUMNS_MAX, INDEXES_MAX, KEY_BYTES_MAX},
    search::SearchIndex,
};

/// Bytes of what columns that were added later hold in rows of before, together: each row gets them when it is changed.
const INITIAL_BYTES_MAX: usize = 1 << 16;

impl Table {
    /// Whether the definition makes sense.
    ///
    /// # Errors
    /// What is wrong with it, and what would be right.
    pub fn check(&self) -> Result<(), InvalidTable> {
        let fail = |what: String| Err(InvalidTable(format!("table `{}`: {what}", self.name)));
        if self.name.is_empty() || self.name.len() > NAME_BYTES_MAX {
            return fail(format!(
                "the name must be 1 to {NAME_BYTES_MAX} bytes long, not {}",
                self.name.len()
            ));
        }
        let mut versions = [self.version, self.newest_version()].into_iter();
        if let Some(wrong) = versions.find(|version| !(1..=SCHEMA_VERSIONS_MAX).contains(version)) {
            return fail(format!("the schema version must be 1 to {SCHEMA_VERSIONS_MAX}, not {wrong}"));
        }
        if self.columns.is_empty() || self.columns.len() > COLUMNS_MAX {
            return fail(format!("a table must have 1 to {COLUMNS_MAX} columns, not {}", self.columns.len()));
        }
        let mut names = BTreeSet::new();
        let mut since = 1;
        for column in &self.columns {
            if !names.insert(column.name.to_lowercase()) {
                return fail(format!("duplicate column `{}`; rename one of them", column.name));
            }
            if column.since < since || column.since > self.version + 1 {
                return fail(format!(
                    "column `{}` has schema version {}; it must be between {since} (that of the previous \
                     column) and {} (the table's next version)",
                    column.name,
                    column.since,
                    self.version + 1
                ));
            }
            since = column.since;
            if let Err(what) = check_column(column) {
                return fail(format!("column `{}`: {what}", column.name));
            }
        }
        if !self.has_valid_drops() {
            return fail("its record of dropped columns does not fit its columns and version".to_owned());
        }
        let later = self.columns.iter().filter(|column| column.since > 1);
        let initial: usize =
            later.map(|column| column.initial_value().as_bytes().map_or(0, <[u8]>::len)).sum();
        if initial > INITIAL_BYTES_MAX {
            return fail(format!(
                "the defaults of added columns total {initial} bytes per row; the maximum is \
                 {INITIAL_BYTES_MAX}"
            ));
        }
        self.check_keys().and_then(|()| self.check_indexes()).or_else(fail)
    }

    fn check_indexes(&self) -> Result<(), String> {
        if self.indexes.len() > INDEXES_MAX {
            return Err(format!("{} indexes; the maximum is {INDEXES_MAX}", self.indexes.len()));
        }
        let mut names = BTreeSet::new();
        for index in &self.indexes {
            let fault = |what: String| Err(format!("index `{}`: {what}", index.name));
            if index.name.is_empty() || index.name.len() > NAME_BYTES_MAX {
                return fault(format!(
                    "the name must be 1 to {NAME_BYTES_MAX} bytes long, not {}",
                    index.name.len()
                ));
            }
            if !names.insert(index.name.to_lowercase()) {
                return fault("duplicate index name; rename one of them".to_owned());
            }
            if index.is_unique() && index.columns.is_empty() {
                return fault("a unique index needs at least one column".to_owned());
            }
            if (index.is_global() || index.search_method().is_some()) && index.columns.is_empty() {
                return fault("a global or search index needs at least one column".to_owned());
            }
            let mut bytes = 0;
            for (position, &column) in index.columns.iter().enumerate() {
                let present = self.columns.iter().take_while(|column| column.since <= self.version);
                let Some(found) = present.clone().nth(usize::from(column)) else {
                    return fault(format!(
                        "refers to column {column}, but the column count is {}",
                        present.count()
                    ));
                };
                if index.columns[..position].contains(&column) {
                    return fault(format!("column `{}` is listed twice; list it once", found.name));
                }
                bytes += found.key_bytes(index.part(position).prefix);
            }
            match SearchIndex::of(self, index) {
                Err(what) => return fault(what.to_owned()),
                Ok(Some(_)) => continue,
                Ok(None) => {}
            }
            if bytes > KEY_BYTES_MAX {
                return fault(format!(
                    "its columns can be up to {bytes} bytes long; the maximum is {KEY_BYTES_MAX}"
                ));
            }
            if index.is_global() && !crate::catalog::global_index::is_possible(self, index) {
                return fault(format!(
                    "the whole columns of a global index must fit {KEY_BYTES_MAX} bytes, at 4 bytes per character"
                ));
            }
        }
        Ok(())
    }

    fn check_keys(&self) -> Result<(), String> {
        if self.primary_key.is_empty() {
            return Err("no primary key; specify at least one column".to_owned());
        }
        let mut bytes = 0;
        for (position, &index) in self.primary_key.iter().enumerate() {
            let Some(column) = self.columns.get(usize::from(index)) else {
                return Err(format!(
                    "the primary key refers to column {index}, but the column count is {}",
                    self.columns.len()
                ));
            };
            let fault = if self.primary_key[..position].contains(&index) {
                "is listed twice; list it once"
            } else if column.nullable {
                "is nullable; declare it NOT NULL"
            } else if column.since > 1 {
                "was added later; only the table's original columns can be part of the key"
            } else if column.column_type.is_float()
                && column.declared_type == DeclaredType::Native
                && !self.is_declared(index)
            {
                // SQL declares the types of its columns, and accepts such keys because MySQL does.
                "is a float, for which equality is unreliable; use an integer, text or binary column"
            } else {
                bytes += column.column_type.bytes_max();
                continue;
            };
            return Err(format!("primary key: column `{}` {fault}", column.name));
        }
        if bytes > KEY_BYTES_MAX {
            return Err(format!(
                "the primary key can be up to {bytes} bytes long; the maximum is {KEY_BYTES_MAX}"
            ));
        }
        if self.distribution_key.is_empty() {
            return Err("no distribution key; specify one or more primary key columns".to_owned());
        }
        let mut rest = self.primary_key.iter();
        for &index in &self.distribution_key {
            if !rest.any(|&column| column == index) {
                return Err(format!(
                    "the distribution key must list primary key columns, each once and in key order, but \
                     has column {index} out of place"
                ));
            }
        }
        Ok(())
    }
}

fn check_column(column: &Column) -> Result<(), String> {
    if column.name.is_empty() || column.name.len() > NAME_BYTES_MAX {
        return Err(format!("the name must be 1 to {NAME_BYTES_MAX} bytes long, not {}", column.name.len()));
    }
    for default in column.default.iter().chain(&column.initial) {
        match column.fit(default.borrowed()) {
            Ok(fitted) if fitted == *default => {}
            Ok(fitted) => return Err(format!("the default {default:?} has to be given as {fitted:?}")),
            Err(code) => return Err(format!("the default {default:?}: {code}")),
        }
    }
    if !column.collation.is_binary() && column.column_type.family() != Family::Text {
        return Err(format!("a collation applies only to text, not to {:?}", column.column_type));
    }
    if column.since > 1 && column.initial_value().is_null() && !column.nullable {
        return Err("an added column needs a default or must be nullable".to_owned());
    }
    Ok(())
}

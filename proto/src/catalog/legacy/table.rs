//! A table, whose options are in its comment.

use std::{collections::BTreeMap, sync::Arc};

use minicbor::{Decode, Encode};

use super::{
    annotations::Annotations,
    column::{OldColumn, take},
    index::{OldIndex, annotation_name},
};
use crate::{
    catalog::{
        Column, Coverage, DefaultCollation, Index, Purge, Table, TableComment, disk_table::Storage,
        type_text::when,
    },
    format::definition::Definition,
    ids::TableId,
    row::dropped_columns::DroppedColumn,
    search::{Method, centroids::Centroids},
};

/// Only SQL sets comments, and no release accepts one that contains either mark.
const ON_DISK: &str = "\0twofold=DISK\0";
const DEFAULT_COLLATION: &str = "\0collate=";
const BINARY: &str = "binary";

/// Starts a section, whose length lets readers skip it. It extends the mark above, so no earlier comment begins with it.
const SECTION: &str = "\0collate=\0";
const PARTITIONING: &str = "partitioning";
/// Its value is one of the next two, or hexadecimal.
const COVERAGE: &str = "coverage";
const COVERS_ALL: &str = "all";
const COVERAGE_IN_SQL: &str = "sql";
const EXPIRY: &str = "expiry";
const PURGE: &str = "purge";
/// Its value is hexadecimal.
const PURGE_CHECK: &str = "purge_check";
/// It has no value.
const PURGE_SKIPS_FOREIGN_KEYS: &str = "purge_skips_foreign_keys";
const PURGE_PARTITIONING: &str = "purge_partitioning";
const PENDING_INDEX: &str = "pending_index";
/// `ordinal,width,since,until` for each, separated by spaces. A variable width is empty.
const DROPPED_COLUMNS: &str = "dropped_columns";

fn centroids_section(generation: u32) -> String {
    format!("centroids{generation}")
}

/// The sections that [`Table`] has no field for, and the centroids that are invalid or have no index.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct TableRemainder {
    #[n(0)]
    sections: Annotations,
}

/// Splits the name and value of the first section off a stored comment.
fn split_section(comment: &str) -> Option<((&str, &str), &str)> {
    let (head, rest) = comment.strip_prefix(SECTION)?.split_once('\0')?;
    let (name, length) = head.split_once(' ')?;
    let (value, rest) = rest.split_at_checked(length.parse().ok()?)?;
    Some(((name, value), rest))
}

/// The table's storage, and the part of a stored comment that follows its mark and the sections.
fn split_storage(mut comment: &str) -> (Storage, &str) {
    while let Some((_, rest)) = split_section(comment) {
        comment = rest;
    }
    comment.strip_prefix(ON_DISK).map_or((Storage::Memory, comment), |rest| (Storage::Disk, rest))
}

/// A table.
#[derive(Clone, PartialEq, Debug, Encode, Decode)]
pub struct OldTable {
    #[n(0)]
    pub(super) id: TableId,
    #[n(1)]
    pub(super) name: String,
    #[n(2)]
    pub(super) version: u32,
    #[n(3)]
    pub(super) columns: Vec<OldColumn>,
    #[n(4)]
    pub(super) primary_key: Vec<u16>,
    #[n(5)]
    pub(super) distribution_key: Vec<u16>,
    #[n(6)]
    pub(super) copies: Option<TableId>,
    #[n(7)]
    pub(super) indexes: Vec<OldIndex>,
    #[n(8)]
    pub(super) comment: String,
}

crate::v3_structs! { OldTable { id, name, version, columns, primary_key, distribution_key, copies, indexes, comment }; }

impl Definition for Table {
    type Old = OldTable;

    fn from_old(table: OldTable) -> Table {
        let all = std::iter::successors(split_section(&table.comment), |(_, rest)| split_section(rest));
        let mut sections: Annotations = all.map(|((name, value), _)| (name.into(), value.into())).collect();
        let (storage, rest) = split_storage(&table.comment);
        let (comment, collation) = rest.rsplit_once(DEFAULT_COLLATION).unzip();
        let mut columns: Vec<Column> = table.columns.iter().cloned().map(Column::from_old).collect();
        let indexes = Index::all_of(&table, &mut columns);
        Table {
            id: table.id,
            version: table.version,
            dropped_columns: sections.remove(DROPPED_COLUMNS).map(decode_dropped).unwrap_or_default(),
            distribution_key: table.distribution_key.clone(),
            centroids: take_centroids(&mut sections, &columns, &indexes),
            copies: table.copies,
            storage,
            comment: TableComment::new(comment.unwrap_or(rest)),
            default_collation: collation.map(|name| match name {
                BINARY => DefaultCollation::Binary,
                _ => DefaultCollation::Named(name.to_owned()),
            }),
            partitioning: sections.remove(PARTITIONING),
            coverage: sections.remove(COVERAGE).map(|text| match &*text {
                COVERS_ALL => Coverage::All,
                text => from_hex(text).map_or(Coverage::OnlyInSql, Coverage::Checked),
            }),
            expiry: sections.remove(EXPIRY),
            purge: sections.remove(PURGE).map(|condition| Purge {
                condition,
                check: take(&mut sections, PURGE_CHECK, from_hex),
                skips_foreign_keys: sections.remove(PURGE_SKIPS_FOREIGN_KEYS).is_some(),
                former_partitioning: sections.remove(PURGE_PARTITIONING),
            }),
            pending_index: sections.remove(PENDING_INDEX),
            remainder: TableRemainder { sections },
            indexes,
            ..Table::new(&*table.name, columns, table.primary_key.clone())
        }
    }

    fn to_old(&self) -> OldTable {
        let mut annotations: Vec<Annotations> =
            self.columns.iter().map(|column| column.remainder.annotations.clone()).collect();
        let indexes = self.indexes.iter().map(|index| index.to_old_in(&self.primary_key, &mut annotations));
        OldTable {
            id: self.id,
            name: self.name.clone(),
            version: self.version,
            indexes: indexes.collect(),
            columns: self.columns.iter().zip(annotations).map(|(it, all)| it.to_old_with(all)).collect(),
            primary_key: self.primary_key.clone(),
            distribution_key: self.distribution_key.clone(),
            copies: self.copies,
            comment: self.stored_comment(),
        }
    }

    fn feature_of_version_25(&self) -> Option<&'static str> {
        self.new_feature()
    }
}

impl Table {
    /// The definition that other nodes decode after it has been stored at cluster version 24.
    #[must_use]
    pub fn as_stored_at_version_24(&self) -> Table {
        Table::from_old(self.to_old())
    }

    /// Appends an index. Older releases put its options into the columns beforehand.
    pub fn push_index(&mut self, index: Index) {
        let name = annotation_name(&index.name);
        if !self.columns.iter().any(|column| column.remainder.annotations.contains_key(&name)) {
            return self.indexes.push(index);
        }
        let mut old = self.to_old();
        old.indexes.push(index.to_old());
        let Table { columns, indexes, .. } = Table::from_old(old);
        (self.columns, self.indexes) = (columns, indexes);
    }

    fn stored_comment(&self) -> String {
        let Table {
            dropped_columns,
            centroids,
            storage,
            comment,
            default_collation,
            partitioning,
            coverage,
            expiry,
            purge,
            pending_index,
            remainder,
            ..
        } = self;
        let coverage = coverage.as_ref().map(|coverage| match coverage {
            Coverage::All => COVERS_ALL.to_owned(),
            Coverage::Checked(check) => to_hex(check),
            Coverage::OnlyInSql => COVERAGE_IN_SQL.to_owned(),
        });
        let purge = purge.as_ref();
        let own = [
            (DROPPED_COLUMNS, (!dropped_columns.is_empty()).then(|| encode_dropped(dropped_columns))),
            (PARTITIONING, partitioning.clone()),
            (COVERAGE, coverage),
            (EXPIRY, expiry.clone()),
            (PURGE, purge.map(|purge| purge.condition.clone())),
            (PURGE_CHECK, purge.and_then(|purge| purge.check.as_deref()).map(to_hex)),
            (PURGE_SKIPS_FOREIGN_KEYS, purge.filter(|purge| purge.skips_foreign_keys).map(|_| String::new())),
            (PURGE_PARTITIONING, purge.and_then(|purge| purge.former_partitioning.clone())),
            (PENDING_INDEX, pending_index.clone()),
        ];
        let mut sections = remainder.sections.clone();
        sections.extend(own.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
        sections
            .extend(centroids.iter().map(|(&generation, it)| (centroids_section(generation), it.to_text())));
        let mut text: String = sections
            .iter()
            .map(|(name, value)| format!("{SECTION}{name} {}\0{value}", value.len()))
            .collect();
        text.extend([when(*storage == Storage::Disk, ON_DISK), comment.text()]);
        match default_collation {
            None => {}
            Some(DefaultCollation::Binary) => text.extend([DEFAULT_COLLATION, BINARY]),
            Some(DefaultCollation::Named(name)) => text.extend([DEFAULT_COLLATION, name]),
        }
        text
    }

    /// Whether the stored form has centroids of this generation that could not be decoded.
    pub(crate) fn has_invalid_centroids(&self, generation: u32) -> bool {
        !self.centroids.contains_key(&generation)
            && self.remainder.sections.contains_key(&centroids_section(generation))
    }

    /// Whether the stored form of this column has any declaration.
    pub(crate) fn is_declared(&self, column: u16) -> bool {
        !self.to_old().columns[usize::from(column)].declared.is_empty()
    }
}

fn take_centroids(
    sections: &mut Annotations,
    columns: &[Column],
    indexes: &[Index],
) -> BTreeMap<u32, Arc<Centroids>> {
    let decode = |index: &Index| {
        let Method::Vector { metric, generation } = index.search_method()? else { return None };
        let dimensions = columns.get(usize::from(*index.columns.first()?))?.vector_dimensions()?;
        let read = |text: &str| Centroids::parse(text, dimensions, metric);
        Some((generation, Arc::new(take(sections, &centroids_section(generation), read)?)))
    };
    indexes.iter().filter_map(decode).collect()
}

fn decode_dropped(text: String) -> Vec<DroppedColumn> {
    let decode = |text: &str| {
        let mut fields = text.split(',').map(str::parse::<u16>);
        let (ordinal, width) = (fields.next()?.ok()?, fields.next()?.ok().map(|width| width as u8));
        Some(DroppedColumn {
            ordinal,
            width,
            since: fields.next()?.ok()?.into(),
            until: fields.next()?.ok()?.into(),
        })
    };
    // `Table::check` refuses this one.
    let invalid = DroppedColumn { ordinal: 0, width: None, since: 0, until: 0 };
    text.split(' ').map(|text| decode(text).unwrap_or(invalid)).collect()
}

fn encode_dropped(columns: &[DroppedColumn]) -> String {
    let text = |&DroppedColumn { ordinal, width, since, until }| {
        format!("{ordinal},{},{since},{until}", width.map(|width| width.to_string()).unwrap_or_default())
    };
    columns.iter().map(text).collect::<Vec<_>>().join(" ")
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok()).collect()
}

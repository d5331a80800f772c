//! The codec between typed [attributes](super::attributes) and the strings in which the stored catalog keeps them. No other module
//! knows these encodings:
//!
//! ```text
//! Table::name        tells the purpose
//! Table::comment     {"\0collate=\0" name " " length "\0" value} ["\0twofold=DISK\0"] comment ["\0collate=" name]
//! Column::declared   type [" auto_increment"] [" default now"] [" on update now"] {"\0" name "=" value "\0"}
//! ```
//!
//! The pairs at the end of a declaration are its *annotations*, sorted by name. In them, `%`, `=` and the zero byte are written as
//! `%25`, `%3D` and `%00`. The text before them never ends with a zero byte, so they are read from the end.

use super::{ColumnAttributes, Coverage, Generated, Purge, Purpose, TableAttributes, TableOptions};
use crate::{
    annotation::{SPREAD, STORED, VIRTUAL},
    collation::{Collation, Collator, Strength},
    disk_table::Storage,
    dropped_columns::DroppedColumn,
    eviction::EVICT_LRU,
    hidden::hidden_owner,
    key_part::KeyPart,
    replication::COUNTERS_TABLE,
    schema::{Column, Table},
    sql_profile::SQL_SETTINGS_TABLE,
};

/// Only SQL sets comments, and no release accepts one that contains either mark.
const ON_DISK: &str = "\0twofold=DISK\0";
const DEFAULT_COLLATION: &str = "\0collate=";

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
/// The generation follows.
const CENTROIDS: &str = "centroids";

const AUTO_INCREMENT: &str = " auto_increment";
const DEFAULT_NOW: &str = " default now";
const UPDATE_NOW: &str = " on update now";

const HIDDEN: &str = "hidden";
const INVISIBLE: &str = "invisible";
const SRID: &str = "srid";
const STRENGTH: &str = "strength";
const STRENGTHS: [(Strength, &str); 2] = [(Strength::Secondary, "2"), (Strength::Tertiary, "3")];
const DEFAULT: &str = "default";
/// The name of an index follows.
const KEY: &str = "key ";

const REDIS_PAGES: &str = "_pages";

impl Purpose {
    /// The purpose of the catalog's table with this name.
    pub fn of(name: &str) -> Purpose {
        if let Some(owner) = hidden_owner(name) {
            return Purpose::Hidden { owner };
        }
        match name.split_once('.') {
            _ if [COUNTERS_TABLE, SQL_SETTINGS_TABLE].contains(&name) => Purpose::ClusterLocal,
            Some(("mysql", "user_locks" | "token_key" | "backups" | "creation_times")) => {
                Purpose::ClusterLocal
            }
            Some(("mysql", table)) if table.starts_with("replication_") => Purpose::ClusterLocal,
            Some(("redis", table)) if table == "internal" || table.ends_with(REDIS_PAGES) => {
                Purpose::RedisInternal
            }
            Some(("redis", table)) if table.strip_prefix("db").is_some_and(|db| db.parse::<u8>().is_ok()) => {
                Purpose::RedisKeys
            }
            _ => Purpose::User,
        }
    }
}

/// For the key table of a Redis database, the name of its page table.
pub(crate) fn redis_pages_of(keys: &str) -> Option<String> {
    (Purpose::of(keys) == Purpose::RedisKeys).then(|| format!("{keys}{REDIS_PAGES}"))
}

/// The reverse of [`redis_pages_of`].
pub(super) fn redis_keys_of(pages: &str) -> Option<&str> {
    pages.strip_suffix(REDIS_PAGES).filter(|keys| Purpose::of(keys) == Purpose::RedisKeys)
}

/// Splits the name and value of the first section off a stored comment.
#[inline]
fn split_section(comment: &str) -> Option<((&str, &str), &str)> {
    let (head, rest) = comment.strip_prefix(SECTION)?.split_once('\0')?;
    let (name, length) = head.split_once(' ')?;
    let (value, rest) = rest.split_at_checked(length.parse().ok()?)?;
    Some(((name, value), rest))
}

fn sections(comment: &str) -> impl Iterator<Item = (&str, &str)> {
    std::iter::successors(split_section(comment), |(_, rest)| split_section(rest)).map(|(section, _)| section)
}

#[inline]
fn without_sections(mut comment: &str) -> &str {
    while let Some((_, rest)) = split_section(comment) {
        comment = rest;
    }
    comment
}

/// Splits a stored comment into the table's storage and the rest.
#[inline]
pub(crate) fn split_storage(comment: &str) -> (Storage, &str) {
    let comment = without_sections(comment);
    comment.strip_prefix(ON_DISK).map_or((Storage::Memory, comment), |rest| (Storage::Disk, rest))
}

fn split_options(comment: &str) -> (Storage, &str, Option<&str>) {
    let (storage, rest) = split_storage(comment);
    let (comment, collation) = rest.rsplit_once(DEFAULT_COLLATION).unzip();
    (storage, comment.unwrap_or(rest), collation)
}

/// Whether a stored comment makes its table a cache.
pub(crate) fn is_cache(comment: &str) -> bool {
    let rest = split_storage(comment).1.strip_prefix(EVICT_LRU);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('\0'))
}

impl Table {
    /// Its options.
    #[doc(hidden)]
    pub fn options(&self) -> TableOptions {
        let (storage, comment, collation) = split_options(&self.comment);
        TableOptions {
            storage,
            comment: comment.to_owned(),
            default_collation: collation.map(str::to_owned),
            partitioning: self.section(PARTITIONING).map(str::to_owned),
            coverage: self.section(COVERAGE).map(|text| match text {
                COVERS_ALL => Coverage::All,
                _ => from_hex(text).map_or(Coverage::OnlyInSql, Coverage::Checked),
            }),
            expiry: self.section(EXPIRY).map(str::to_owned),
            purge: self.section(PURGE).map(|condition| Purge {
                condition: condition.to_owned(),
                check: self.section(PURGE_CHECK).and_then(from_hex),
                skips_foreign_keys: self.section(PURGE_SKIPS_FOREIGN_KEYS).is_some(),
                former_partitioning: self.section(PURGE_PARTITIONING).map(str::to_owned),
            }),
            pending_index: self.section(PENDING_INDEX).map(str::to_owned),
        }
    }

    fn section(&self, name: &str) -> Option<&str> {
        sections(&self.comment).find(|(own, _)| *own == name).map(|(_, value)| value)
    }

    /// Sets a section, or removes it.
    fn set_section(&mut self, name: &str, value: Option<&str>) {
        let others = sections(&self.comment).filter(|(own, _)| *own != name);
        let mut all: Vec<(&str, &str)> = others.chain(value.map(|value| (name, value))).collect();
        // Equal definitions must have equal bytes.
        all.sort_unstable();
        let text = all.into_iter().map(|(name, value)| format!("{SECTION}{name} {}\0{value}", value.len()));
        self.comment = text.collect::<String>() + without_sections(&self.comment);
    }

    /// The [centroids](crate::search::centroids) of the vector index of this generation.
    #[doc(hidden)]
    pub fn centroids(&self, generation: u32) -> Option<&str> {
        self.section(&format!("{CENTROIDS}{generation}"))
    }

    /// Sets or removes them.
    #[doc(hidden)]
    pub fn set_centroids(&mut self, generation: u32, text: Option<&str>) {
        self.set_section(&format!("{CENTROIDS}{generation}"), text);
    }

    /// The columns that it has dropped since it was created or rebuilt, by ascending ordinal.
    #[doc(hidden)]
    pub fn dropped_columns(&self) -> Vec<DroppedColumn> {
        let parse = |text: &str| {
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
        let all = self.section(DROPPED_COLUMNS).into_iter().flat_map(|text| text.split(' '));
        all.map(|text| parse(text).unwrap_or(invalid)).collect()
    }

    /// Replaces them.
    #[doc(hidden)]
    pub fn set_dropped_columns(&mut self, columns: &[DroppedColumn]) {
        let text = |&DroppedColumn { ordinal, width, since, until }| {
            format!("{ordinal},{},{since},{until}", width.map(|width| width.to_string()).unwrap_or_default())
        };
        let all = columns.iter().map(text).collect::<Vec<_>>().join(" ");
        self.set_section(DROPPED_COLUMNS, Some(&*all).filter(|all| !all.is_empty()));
    }

    /// [`TableOptions::comment`], without a copy.
    #[doc(hidden)]
    pub fn sql_comment(&self) -> &str {
        split_options(&self.comment).1
    }

    /// Whether its comment lets clients read its rows from backup replicas.
    #[doc(hidden)]
    pub fn reads_backups(&self) -> bool {
        matches!(self.sql_comment(), "twofold=READ_BACKUP" | "NDB_TABLE=READ_BACKUP=1")
    }

    /// Changes its options.
    #[doc(hidden)]
    pub fn edit_options(&mut self, change: impl FnOnce(&mut TableOptions)) {
        let mut options = self.options();
        change(&mut options);
        let TableOptions {
            storage,
            comment,
            default_collation,
            partitioning,
            coverage,
            expiry,
            purge,
            pending_index,
        } = options;
        self.comment.truncate(self.comment.len() - without_sections(&self.comment).len());
        self.comment.extend([when(storage == Storage::Disk, ON_DISK), &comment]);
        self.comment.extend(default_collation.iter().flat_map(|name| [DEFAULT_COLLATION, name]));
        self.set_section(PARTITIONING, partitioning.as_deref());
        let coverage = coverage.map(|coverage| match coverage {
            Coverage::All => COVERS_ALL.to_owned(),
            Coverage::Checked(check) => to_hex(check),
            Coverage::OnlyInSql => COVERAGE_IN_SQL.to_owned(),
        });
        self.set_section(COVERAGE, coverage.as_deref());
        self.set_section(EXPIRY, expiry.as_deref());
        self.set_section(PURGE, purge.as_ref().map(|purge| &*purge.condition));
        self.set_section(
            PURGE_SKIPS_FOREIGN_KEYS,
            purge.as_ref().filter(|purge| purge.skips_foreign_keys).map(|_| ""),
        );
        self.set_section(
            PURGE_PARTITIONING,
            purge.as_ref().and_then(|purge| purge.former_partitioning.as_deref()),
        );
        self.set_section(PURGE_CHECK, purge.and_then(|purge| purge.check).map(to_hex).as_deref());
        self.set_section(PENDING_INDEX, pending_index.as_deref());
    }
}

impl TableAttributes {
    /// Decodes those of a table.
    pub fn of(table: &Table) -> TableAttributes {
        TableAttributes {
            purpose: Purpose::of(&table.name),
            options: table.options(),
            is_cache: is_cache(&table.comment),
            reads_backups: table.reads_backups(),
            columns: table.columns.iter().map(Column::attributes).collect(),
        }
    }
}

fn to_hex(bytes: Vec<u8>) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok()).collect()
}

fn when(condition: bool, text: &str) -> &str {
    if condition { text } else { "" }
}

/// Splits the text of [`Column::declared`] into the SQL type and the attributes.
pub fn split_declaration(declared: &str) -> (&str, ColumnAttributes) {
    let mut rest = unannotated(declared);
    let mut ends_with = |flag: &str| rest.strip_suffix(flag).map(|before| rest = before).is_some();
    let [update_now, default_now, auto_increment] =
        [UPDATE_NOW, DEFAULT_NOW, AUTO_INCREMENT].map(&mut ends_with);
    let mut attributes = ColumnAttributes { auto_increment, default_now, update_now, ..Default::default() };
    for (name, value) in raw_annotations(declared) {
        match name {
            HIDDEN => attributes.is_hidden = true,
            INVISIBLE => attributes.is_invisible = true,
            SRID => attributes.srid = value.parse().ok(),
            STRENGTH => attributes.strength = parse_strength(value),
            SPREAD => attributes.is_spread = true,
            DEFAULT => attributes.default_expression = Some(unescaped(value)),
            VIRTUAL | STORED => {
                attributes.generated =
                    Some(Generated { expression: unescaped(value), is_stored: name == STORED });
            }
            _ => {
                let part = || Some((unescaped(name.strip_prefix(KEY)?), parse_key_part(&unescaped(value))?));
                attributes.key_parts.extend(part());
            }
        }
    }
    (rest, attributes)
}

impl ColumnAttributes {
    /// The end of a declaration that has these flags.
    pub fn flags_text(auto_increment: bool, default_now: bool, update_now: bool) -> String {
        [when(auto_increment, AUTO_INCREMENT), when(default_now, DEFAULT_NOW), when(update_now, UPDATE_NOW)]
            .concat()
    }
}

impl Column {
    /// Its type as SHOW CREATE TABLE writes it; empty if SQL did not create the column.
    #[doc(hidden)]
    pub fn sql_type_text(&self) -> &str {
        split_declaration(unannotated(&self.declared)).0
    }

    /// Replaces that text, and keeps the attributes.
    #[doc(hidden)]
    pub fn set_sql_type_text(&mut self, text: &str) {
        self.declared.replace_range(..self.sql_type_text().len(), text);
    }

    /// How its values compare.
    #[doc(hidden)]
    #[inline]
    pub fn collator(&self) -> Collator {
        let may_have_strength = self.collation == Collation::AiCi && self.declared.ends_with('\0');
        if may_have_strength { Collator::new(self.collation, self.strength()) } else { self.collation.into() }
    }

    fn strength(&self) -> Strength {
        let found = raw_annotations(&self.declared).find(|(name, _)| *name == STRENGTH);
        found.map_or(Strength::Primary, |(_, value)| parse_strength(value))
    }

    /// Changes how its values compare. Assigning to [`Column::declared`] afterwards would reset the strength.
    #[doc(hidden)]
    pub fn set_collator(&mut self, collator: Collator) {
        self.collation = collator.base();
        if self.strength() != collator.strength() {
            self.edit_attributes(|attributes| attributes.strength = collator.strength());
        }
    }

    /// The same column after [`Column::set_collator`].
    #[doc(hidden)]
    pub fn with_collator(mut self, collator: Collator) -> Column {
        self.set_collator(collator);
        self
    }

    /// Its attributes.
    #[doc(hidden)]
    pub fn attributes(&self) -> ColumnAttributes {
        split_declaration(&self.declared).1
    }

    /// Changes its attributes. Annotations that this release does not know are kept.
    #[doc(hidden)]
    pub fn edit_attributes(&mut self, change: impl FnOnce(&mut ColumnAttributes)) {
        let (sql_type, mut attributes) = split_declaration(&self.declared);
        change(&mut attributes);
        let ColumnAttributes {
            auto_increment,
            default_now,
            update_now,
            is_hidden,
            is_invisible,
            strength,
            srid,
            is_spread,
            default_expression,
            generated,
            key_parts,
        } = attributes;
        let is_known = |name: &str| {
            [HIDDEN, INVISIBLE, STRENGTH, SRID, SPREAD, DEFAULT, VIRTUAL, STORED].contains(&name)
                || name.starts_with(KEY)
        };
        let mut all: Vec<_> = annotations(&self.declared).filter(|(name, _)| !is_known(name)).collect();
        all.extend(is_hidden.then(|| (HIDDEN.into(), String::new())));
        all.extend(is_invisible.then(|| (INVISIBLE.into(), String::new())));
        let level = STRENGTHS.iter().find(|(own, _)| *own == strength);
        all.extend(level.map(|&(_, text)| (STRENGTH.into(), text.into())));
        all.extend(srid.map(|srid| (SRID.into(), srid.to_string())));
        all.extend(is_spread.then(|| (SPREAD.into(), String::new())));
        all.extend(default_expression.map(|text| (DEFAULT.into(), text)));
        all.extend(generated.map(|it| (if it.is_stored { STORED } else { VIRTUAL }.into(), it.expression)));
        let parts = key_parts.iter().filter(|(_, part)| **part != KeyPart::default());
        all.extend(parts.map(|(index, part)| (format!("{KEY}{index}"), key_part_text(part))));
        let flags = ColumnAttributes::flags_text(auto_increment, default_now, update_now);
        self.declared = annotated([sql_type, &flags].concat(), all);
    }
}

fn parse_strength(text: &str) -> Strength {
    STRENGTHS.iter().find(|(_, own)| *own == text).map_or(Strength::Primary, |(strength, _)| *strength)
}

fn parse_key_part(text: &str) -> Option<KeyPart> {
    let mut fields = text.splitn(4, ',');
    Some(KeyPart {
        prefix: fields.next()?.parse().ok(),
        descending: fields.next()? == "desc",
        method: fields.next()?.to_owned(),
        comment: fields.next()?.to_owned(),
    })
}

fn key_part_text(KeyPart { prefix, descending, method, comment }: &KeyPart) -> String {
    let prefix = prefix.map(|length| length.to_string()).unwrap_or_default();
    format!("{prefix},{},{method},{comment}", when(*descending, "desc"))
}

/// Splits off the last annotation, and returns its escaped name and value.
fn split_last(declared: &str) -> Option<(&str, (&str, &str))> {
    let (before, annotation) = declared.strip_suffix('\0')?.rsplit_once('\0')?;
    Some((before, annotation.split_once('=')?))
}

fn raw_annotations(declared: &str) -> impl Iterator<Item = (&str, &str)> {
    std::iter::successors(split_last(declared), |(before, _)| split_last(before)).map(|(_, pair)| pair)
}

/// The names and values of a declaration's annotations, last first.
pub(crate) fn annotations(declared: &str) -> impl Iterator<Item = (String, String)> {
    raw_annotations(declared).map(|(name, value)| (unescaped(name), unescaped(value)))
}

/// A declaration without its annotations.
pub(crate) fn unannotated(mut declared: &str) -> &str {
    while let Some((before, _)) = split_last(declared) {
        declared = before;
    }
    declared
}

/// Appends annotations to a declaration that has none.
pub(crate) fn annotated(mut declared: String, mut annotations: Vec<(String, String)>) -> String {
    // Equal definitions must have equal bytes.
    annotations.sort_unstable();
    for (name, value) in annotations {
        declared += &format!("\0{}={}\0", escaped(&name), escaped(&value));
    }
    declared
}

fn escaped(text: &str) -> String {
    text.replace('%', "%25").replace('=', "%3D").replace('\0', "%00")
}

fn unescaped(text: &str) -> String {
    text.replace("%00", "\0").replace("%3D", "=").replace("%25", "%")
}

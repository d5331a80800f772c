//! How values are stored, and how the rows of a table are laid out.
//!
//! A [`Schema`] is a [`Table`] that was checked, with the layout of its rows worked out: keys, rows and operations are read and
//! written by it.

use std::{collections::BTreeSet, fmt, ops, sync::Arc};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::{
    catalog::{
        Index, Purpose, Table, constraint::TableConstraints, replication::Role, stored_program::TriggerEvents,
    },
    ids::{IndexId, TableId},
    limits::{KEY_BYTES_MAX, LARGE_ROW_BYTES_MAX, ROW_BYTES_MAX, VALUE_BYTES_MAX},
    operation::result::ResultCode,
    row::{
        dropped_columns::{DroppedColumn, StoredColumn},
        value::{Value, ValueRef},
    },
    search::SearchIndex,
    wire::Malformed,
};

/// Bytes of the name of a table or a column.
pub const NAME_BYTES_MAX: usize = 255;
/// Versions of a table's schema: rows in memory keep theirs in 16 bits.
pub(crate) const SCHEMA_VERSIONS_MAX: u32 = u16::MAX as u32;

/// The type of a column.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, Encode, Decode)]
pub enum ColumnType {
    /// True or false.
    #[n(0)]
    Bool,
    /// Signed, 8 bits.
    #[n(1)]
    I8,
    /// Signed, 16 bits.
    #[n(2)]
    I16,
    /// Signed, 32 bits.
    #[n(3)]
    I32,
    /// Signed, 64 bits.
    #[n(4)]
    I64,
    /// Unsigned, 8 bits.
    #[n(5)]
    U8,
    /// Unsigned, 16 bits.
    #[n(6)]
    U16,
    /// Unsigned, 32 bits.
    #[n(7)]
    U32,
    /// Unsigned, 64 bits.
    #[n(8)]
    U64,
    /// IEEE 754, 32 bits, finite.
    #[n(9)]
    F32,
    /// IEEE 754, 64 bits, finite.
    #[n(10)]
    F64,
    /// Days since 1970-01-01, 32 bits, signed.
    #[n(11)]
    Date,
    /// Microseconds since 1970-01-01 00:00 on a wall clock of no zone, 64 bits, signed.
    #[n(12)]
    DateTime,
    /// Microseconds since 1970-01-01 00:00 UTC, 64 bits, signed.
    #[n(13)]
    Timestamp,
    /// UTF-8.
    #[n(14)]
    Text {
        /// Most characters.
        #[n(0)]
        max_chars: u32,
    },
    /// Bytes.
    #[n(15)]
    Binary {
        /// Most bytes.
        #[n(0)]
        max_bytes: u32,
    },
}

/// What a column's values are, apart from their width.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Family {
    Bool,
    Int,
    UInt,
    F32,
    F64,
    Text,
    Binary,
}

impl ColumnType {
    pub(crate) fn is_float(self) -> bool {
        matches!(self, ColumnType::F32 | ColumnType::F64)
    }

    #[inline]
    pub(crate) fn family(self) -> Family {
        use ColumnType::*;
        match self {
            Bool => Family::Bool,
            I8 | I16 | I32 | I64 | Date | DateTime | Timestamp => Family::Int,
            U8 | U16 | U32 | U64 => Family::UInt,
            F32 => Family::F32,
            F64 => Family::F64,
            Text { .. } => Family::Text,
            Binary { .. } => Family::Binary,
        }
    }

    /// Bytes of a value in a row; none where values differ in length.
    pub fn width(self) -> Option<usize> {
        use ColumnType::*;
        match self {
            Bool | I8 | U8 => Some(1),
            I16 | U16 => Some(2),
            I32 | U32 | F32 | Date => Some(4),
            I64 | U64 | F64 | DateTime | Timestamp => Some(8),
            Text { .. } | Binary { .. } => None,
        }
    }

    /// What values count in the length of a key: their bytes, of text its characters.
    pub(crate) fn bytes_max(self) -> usize {
        match self {
            ColumnType::Text { max_chars: max } | ColumnType::Binary { max_bytes: max } => max as usize,
            fixed => fixed.width().unwrap_or(0),
        }
    }

    /// Whether values can be [stored in parts](crate::row::large). Such a column is too long for any key or index.
    pub fn is_large(self) -> bool {
        self.bytes_max() > KEY_BYTES_MAX
    }

    /// The most bytes or characters of a value. SQL stores its longest types with a length of [`ROW_BYTES_MAX`], which stands for
    /// no limit of their own.
    pub fn length_max(self) -> usize {
        if self.bytes_max() < ROW_BYTES_MAX
            || (ROW_BYTES_MAX + 1..VALUE_BYTES_MAX).contains(&self.bytes_max())
        {
            return self.bytes_max();
        }
        VALUE_BYTES_MAX
    }

    /// What values may take in an index: of text four bytes a character. Unlike a key's length that is not looked at when a row is put.
    pub fn index_bytes_max(self) -> usize {
        match self {
            ColumnType::Text { max_chars } => 4 * max_chars as usize,
            other => other.bytes_max(),
        }
    }

    /// The values that a column of this type takes, for people.
    pub fn domain(self) -> String {
        match self {
            ColumnType::Bool => "true or false".into(),
            ColumnType::F32 => format!("numbers from {:e} to {:e}", f32::MIN, f32::MAX),
            ColumnType::F64 => "finite numbers".into(),
            ColumnType::Text { .. } if self.length_max() == VALUE_BYTES_MAX => {
                format!("text of at most {VALUE_BYTES_MAX} bytes")
            }
            ColumnType::Text { max_chars } => format!("text of at most {max_chars} characters"),
            ColumnType::Binary { .. } => format!("at most {} bytes", self.length_max()),
            integer => {
                let values = 1i128 << integer.width().map_or(0, |width| width * 8);
                let least = if integer.family() == Family::Int { -values / 2 } else { 0 };
                let most = least + values - 1;
                format!("whole numbers from {least} to {most}")
            }
        }
    }

    /// The value as a column of this type holds it: integers take the column's signedness, floats its precision,
    /// integers become floats, and text becomes binary. NULL passes.
    ///
    /// # Errors
    /// [`ResultCode::WrongType`], [`ResultCode::OutOfRange`] or [`ResultCode::ValueTooLong`].
    #[inline]
    pub fn fit<'a>(self, value: ValueRef<'a>) -> Result<ValueRef<'a>, ResultCode> {
        match (self.family(), value) {
            (_, ValueRef::Null) => Ok(ValueRef::Null),
            (Family::Bool, ValueRef::Bool(value)) => Ok(ValueRef::Bool(value)),
            (Family::Int | Family::UInt, value) => {
                self.fit_integer(value.as_integer().ok_or(ResultCode::WrongType)?)
            }
            (Family::F32 | Family::F64, ValueRef::Float(value)) => self.fit_float(value),
            (Family::F32 | Family::F64, value) => {
                self.fit_float(value.as_integer().ok_or(ResultCode::WrongType)? as f64)
            }
            (Family::Text, ValueRef::Text(text)) => {
                self.fit_length(text.as_bytes())?;
                Ok(ValueRef::Text(text))
            }
            (Family::Binary, value @ (ValueRef::Text(_) | ValueRef::Binary(_))) => {
                self.fit_length(value.as_bytes().unwrap_or_default())?;
                Ok(match value {
                    ValueRef::Text(text) => ValueRef::binary_of_text(text),
                    value => value,
                })
            }
            _ => Err(ResultCode::WrongType),
        }
    }

    #[inline]
    pub(crate) fn fit_integer(self, value: i128) -> Result<Value, ResultCode> {
        let bits = self.width().map_or(0, |width| width as u32 * 8);
        match self.family() {
            Family::Int => {
                let bound = 1i128 << (bits - 1);
                let fits = (-bound..bound).contains(&value);
                if fits { Ok(ValueRef::Int(value as i64)) } else { Err(ResultCode::OutOfRange) }
            }
            Family::UInt => {
                let fits = (0..1i128 << bits).contains(&value);
                if fits { Ok(ValueRef::UInt(value as u64)) } else { Err(ResultCode::OutOfRange) }
            }
            _ => Err(ResultCode::WrongType),
        }
    }

    fn fit_float(self, value: f64) -> Result<Value, ResultCode> {
        let value = if self == ColumnType::F32 { f64::from(value as f32) } else { value };
        if value.is_finite() { Ok(ValueRef::Float(value)) } else { Err(ResultCode::OutOfRange) }
    }

    /// Whether text (which is UTF-8) or binary is short enough. Characters are counted only where there are more
    /// bytes than characters allowed.
    pub(crate) fn fit_length(self, bytes: &[u8]) -> Result<(), ResultCode> {
        let fits = match self {
            ColumnType::Text { max_chars: max } | ColumnType::Binary { max_bytes: max }
                if bytes.len() <= (max as usize).min(VALUE_BYTES_MAX) =>
            {
                true
            }
            ColumnType::Text { .. } => {
                let starts_character = |byte: &&u8| **byte & 0xc0 != 0x80;
                let max = self.length_max();
                bytes.len() <= max
                    || bytes.len() <= VALUE_BYTES_MAX && bytes.iter().filter(starts_character).count() <= max
            }
            ColumnType::Binary { .. } => bytes.len() <= self.length_max(),
            _ => return Err(ResultCode::WrongType),
        };
        if fits { Ok(()) } else { Err(ResultCode::ValueTooLong) }
    }

    /// Reads a fixed-width value from its place in a row.
    #[inline]
    pub(crate) fn read_fixed(self, bytes: &[u8]) -> Result<Value, Malformed> {
        // A copy of variable length would be a call of memcpy.
        let bits = match *bytes {
            [a, b, c, d, e, f, g, h] => u64::from_le_bytes([a, b, c, d, e, f, g, h]),
            [a, b, c, d] => u32::from_le_bytes([a, b, c, d]).into(),
            _ => bytes.iter().rev().fold(0, |bits, &byte| bits << 8 | u64::from(byte)),
        };
        let unused = 64 - 8 * bytes.len() as u32;
        let float = match self.family() {
            Family::Bool if bits <= 1 => return Ok(ValueRef::Bool(bits == 1)),
            Family::Int => return Ok(ValueRef::Int((bits << unused) as i64 >> unused)),
            Family::UInt => return Ok(ValueRef::UInt(bits)),
            Family::F32 => f64::from(f32::from_bits(bits as u32)),
            Family::F64 => f64::from_bits(bits),
            Family::Bool | Family::Text | Family::Binary => return Err(Malformed("row: bad value")),
        };
        if float.is_finite() {
            Ok(ValueRef::Float(float))
        } else {
            Err(Malformed("row: a float is not finite"))
        }
    }

    /// Writes a fixed-width value to its place in a row. The value is one that [`ColumnType::fit`] gave, no NULL.
    #[inline]
    pub(crate) fn write_fixed(self, value: &ValueRef<'_>, bytes: &mut [u8]) {
        let bits = match *value {
            ValueRef::Bool(value) => u64::from(value),
            ValueRef::Int(value) => value as u64,
            ValueRef::UInt(value) => value,
            ValueRef::Float(value) if self == ColumnType::F32 => u64::from((value as f32).to_bits()),
            ValueRef::Float(value) => value.to_bits(),
            ref value => panic!("{value:?} is no value of a {self:?} column"),
        };
        match bytes.len() {
            8 => bytes.copy_from_slice(&bits.to_le_bytes()),
            4 => bytes.copy_from_slice(&(bits as u32).to_le_bytes()),
            width => bytes.copy_from_slice(&bits.to_le_bytes()[..width]),
        }
    }
}

/// Whether an index may be asked. Data nodes put every write in its order from the moment that they know of it, whatever its state; the
/// entries of a unique one ([`crate::catalog::unique`]) come step by step, each once all data nodes know of the one before.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub enum IndexState {
    /// Of a unique one: data nodes learn of the table of its entries.
    #[n(0)]
    Announced,
    /// Of a unique one: entries go with their rows, and none come.
    #[n(1)]
    DeleteOnly,
    /// Data nodes enter the rows that were there before it.
    #[n(2)]
    Building {
        /// The version of the catalog since which it is in this state.
        #[n(0)]
        since: u64,
    },
    /// All that were `up` have entered all rows.
    #[n(3)]
    Public,
    /// Of a unique one that was dropped, or cannot be built: entries come and go, as some data nodes may yet refuse values by them.
    #[n(4)]
    Withdrawn,
    /// Then entries only go, so that none stays without its row until nobody knows them.
    #[n(5)]
    Leaving,
}

impl IndexState {
    /// Whether the index is on its way out.
    pub fn is_going(self) -> bool {
        matches!(self, IndexState::Withdrawn | IndexState::Leaving)
    }
}

/// Why a table's definition is refused, in words.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InvalidTable(pub String);

impl fmt::Display for InvalidTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for InvalidTable {}

/// The position of a name among some that differ by more than the case of their letters.
pub(crate) fn position_of_name<'n>(
    mut names: impl Iterator<Item = &'n str> + Clone,
    name: &str,
) -> Option<usize> {
    // Most programs write a name as it is, and that takes no memory.
    names.clone().position(|own| own == name).or_else(|| {
        let name = name.to_lowercase();
        names.position(|own| own.to_lowercase() == name)
    })
}

/// Where a column's value is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Place {
    /// In the key, at this position of it. Texts of which the key has only sort keys are in the body.
    Key(usize),
    /// In the body, at this offset, with this width; NULL if this bit of the bitmap is set.
    Fixed { bit: usize, offset: usize, width: usize },
    /// In the body, behind so many other variable-width values. The last `skipped` of those are of dropped columns. `is_large` is
    /// [`ColumnType::is_large`].
    Variable { bit: usize, rank: usize, skipped: u16, is_large: bool },
}

/// How rows of one or more versions of the schema are laid out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Layout {
    /// The first version of the schema that has it.
    pub since: u32,
    /// Of each column; later versions may have more.
    pub places: Vec<Place>,
    /// Bytes of the null bitmap.
    pub bitmap: usize,
    /// How many bits of it are used.
    pub bits: usize,
    /// Where the variable-width columns begin.
    pub variable_start: usize,
    /// How many of them there are.
    pub variables: usize,
    /// The columns outside the key whose bytes may be wrong though they are no NULL: not those of integers.
    pub restricted: Vec<u16>,
    /// The columns that can hold references.
    pub large: Vec<u16>,
    /// Whether its rows have values of columns that were dropped later.
    pub has_dropped: bool,
    /// How many of those follow the last variable-width value of another column.
    pub trailing: u16,
}

impl Layout {
    fn new(table: &Table, since: u32) -> Layout {
        let columns: Vec<StoredColumn<'_>> =
            table.stored_columns().filter(|column| column.is_in(since)).collect();
        let in_key = |column: u16| table.column(column).collation.is_binary();
        let bits = columns.len() - table.primary_key.iter().filter(|&&column| in_key(column)).count();
        let bitmap = bits.div_ceil(8);
        let mut layout = Layout {
            since,
            places: vec![],
            bitmap,
            bits,
            variable_start: bitmap,
            variables: 0,
            restricted: vec![],
            large: vec![],
            has_dropped: false,
            trailing: 0,
        };
        let mut bit = 0;
        for column in columns {
            let index = layout.places.len() as u16;
            let position = table.primary_key.iter().position(|&key| key == index && in_key(key));
            match (column, position) {
                (StoredColumn::Dropped(column), _) => layout.skip(column),
                (StoredColumn::Present(column), None) => layout.push(column.column_type, bit),
                (StoredColumn::Present(_), Some(position)) => {
                    layout.places.push(Place::Key(position));
                    continue;
                }
            }
            bit += 1;
        }
        layout
    }

    /// Appends a column to the body.
    fn push(&mut self, column_type: ColumnType, bit: usize) {
        let index = self.places.len() as u16;
        if !matches!(column_type.family(), Family::Int | Family::UInt) {
            self.restricted.push(index);
        }
        self.places.push(match column_type.width() {
            Some(width) => {
                let offset = self.variable_start;
                self.variable_start += width;
                Place::Fixed { bit, offset, width }
            }
            None => {
                self.variables += 1;
                let (skipped, is_large) = (std::mem::take(&mut self.trailing), column_type.is_large());
                self.large.extend(is_large.then_some(index));
                Place::Variable { bit, rank: self.variables - 1, skipped, is_large }
            }
        });
    }

    /// Leaves the space of a dropped column.
    fn skip(&mut self, column: DroppedColumn) {
        self.has_dropped = true;
        match column.width {
            Some(width) => self.variable_start += usize::from(width),
            None => (self.variables, self.trailing) = (self.variables + 1, self.trailing + 1),
        }
    }
}

/// How the distribution key is got from the key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Distribution {
    /// It is the key.
    WholeKey,
    /// It is so many leading bytes of the key.
    Prefix(usize),
    /// Its columns have to be encoded anew.
    Columns,
}

/// A table that was checked, and the layout of its rows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Schema {
    table: Table,
    /// What the table is for.
    pub purpose: Purpose,
    /// With the columns of the next version, if that is to come.
    next: Option<Arc<Schema>>,
    /// By ascending `since`.
    layouts: Vec<Layout>,
    oldest_version: u32,
    has_unique: bool,
    has_entry_tables: bool,
    search_indexes: Vec<SearchIndex>,
    parts: Option<TableId>,
    /// Whether rows own the parts that they refer to. The copies of a fully replicated table do not.
    owns_parts: bool,
    is_closed: bool,
    is_frozen: bool,
    is_link_target: bool,
    has_way_back: bool,
    has_normal_json: bool,
    time_zone: Option<Arc<str>>,
    triggers: TriggerEvents,
    role: Role,
    row_bytes_max: usize,
    constraints: Option<Arc<TableConstraints>>,
    pub(crate) distribution: Distribution,
    /// Whether the distribution key is one integer column that PARTITION BY HASH names.
    is_spread: bool,
}

impl Schema {
    /// Checks the table and lays out its rows.
    ///
    /// # Errors
    /// Those of [`Table::check`].
    pub fn new(mut table: Table) -> Result<Schema, InvalidTable> {
        table.check()?;
        let version = table.newest_version();
        let next = (version > table.version).then(|| Schema::new(Table { version, ..table.clone() }));
        let next = next.transpose()?.map(Arc::new);
        table.columns.retain(|column| column.since <= table.version);
        let oldest_version = table.oldest_version();
        let mut versions: BTreeSet<u32> = table.columns.iter().map(|column| column.since.max(1)).collect();
        versions.extend(table.dropped_columns.iter().flat_map(|column| [column.since, column.until]));
        let layouts = versions.into_iter().map(|version| Layout::new(&table, version)).collect();
        let distribution = distribution(&table);
        let has_unique = table.indexes.iter().any(Index::is_unique);
        let has_entry_tables = table.entry_table_ids().next().is_some();
        let search_indexes =
            table.indexes.iter().filter_map(|index| SearchIndex::of(&table, index).ok().flatten()).collect();
        let owns_parts = table.columns.iter().any(|column| column.column_type.is_large());
        let (parts, row_bytes_max, constraints) = (None, ROW_BYTES_MAX, None);
        let is_spread = matches!(table.distribution_key[..], [only] if {
            table.column(only).column_type.width().is_some() && table.column(only).is_spread
        });
        Ok(Schema {
            purpose: table.purpose(),
            table,
            next,
            layouts,
            oldest_version,
            has_unique,
            has_entry_tables,
            search_indexes,
            parts,
            owns_parts,
            is_closed: false,
            is_frozen: false,
            is_link_target: false,
            has_way_back: false,
            has_normal_json: false,
            time_zone: None,
            triggers: TriggerEvents::default(),
            role: Role::Ordinary,
            row_bytes_max,
            constraints,
            distribution,
            is_spread,
        })
    }

    /// The same schema for an internal table, whose name does not tell its purpose.
    #[must_use]
    pub(crate) fn with_purpose(self, purpose: Purpose) -> Schema {
        self.changed(|schema| schema.purpose = purpose)
    }

    /// Whether it is a [hidden](crate::catalog::hidden) table.
    pub fn is_hidden(&self) -> bool {
        self.purpose.is_hidden()
    }

    /// Whether rows are placed by [`KeyHash::spread`](crate::placement::KeyHash::spread), as PARTITION BY HASH asks.
    pub fn is_spread(&self) -> bool {
        self.is_spread
    }

    /// Its search indexes, in any state.
    #[inline]
    pub fn search_indexes(&self) -> &[SearchIndex] {
        &self.search_indexes
    }

    /// The search index with this ID.
    #[inline]
    pub fn search_index(&self, id: IndexId) -> Option<&SearchIndex> {
        self.search_indexes.iter().find(|index| index.id == id)
    }

    /// Whether SQL queries may use an index.
    #[inline]
    pub fn is_usable(&self, index: &Index) -> bool {
        index.is_public() && (!index.is_invisible || index.columns.is_empty())
    }

    /// Whether they may also read ranges of it.
    #[inline]
    pub fn has_ranges(&self, index: &Index) -> bool {
        self.is_usable(index) && self.search_index(index.id).is_none()
    }

    /// Changes this version and the next.
    fn changed(mut self, change: impl Fn(&mut Schema)) -> Schema {
        change(&mut self);
        self.next.iter_mut().for_each(|next| change(Arc::make_mut(next)));
        self
    }

    /// The same schema with the table that [`Catalog::parts`](crate::message::Catalog::parts) has for it.
    #[must_use]
    pub fn with_parts(self, parts: Option<TableId>) -> Schema {
        self.changed(|schema| schema.parts = parts)
    }

    /// The same schema for a table that is in [`Catalog::closed`](crate::message::Catalog::closed), or is not.
    #[must_use]
    pub fn with_closed(self, is_closed: bool) -> Schema {
        self.changed(|schema| schema.is_closed = is_closed)
    }

    /// The same schema in a cluster that gives SQL the normal form of JSON columns, or does not.
    #[must_use]
    pub fn with_normal_json(self, has_normal_json: bool) -> Schema {
        self.changed(|schema| schema.has_normal_json = has_normal_json)
    }

    /// The same schema in a cluster with this global time zone, in which its CHECK constraints see a TIMESTAMP.
    #[must_use]
    pub(crate) fn with_time_zone(self, name: Option<&str>) -> Schema {
        self.changed(|schema| schema.time_zone = name.map(Arc::from))
    }

    /// See `Schema::with_time_zone`.
    pub fn time_zone(&self) -> Option<&str> {
        self.time_zone.as_deref()
    }

    /// See [`Schema::with_normal_json`].
    pub fn has_normal_json(&self) -> bool {
        self.has_normal_json
    }

    /// The same schema with the role that the catalog [gives](crate::message::Catalog::role) the table.
    #[must_use]
    pub fn with_role(self, role: Role) -> Schema {
        self.changed(|schema| schema.role = role)
    }

    /// How replication affects the table's writes.
    #[inline]
    pub fn role(&self) -> Role {
        self.role
    }

    pub(crate) fn with_triggers(self, triggers: TriggerEvents) -> Schema {
        self.changed(|schema| schema.triggers = triggers)
    }

    /// The events for which the table has triggers.
    #[inline]
    pub fn triggers(&self) -> TriggerEvents {
        self.triggers
    }

    pub(crate) fn with_frozen(self, is_frozen: bool) -> Schema {
        self.changed(|schema| schema.is_frozen = is_frozen)
    }

    /// Whether the setting `read_only` covers the table. An active-active table keeps its role even then.
    pub fn is_frozen(&self) -> bool {
        self.is_frozen
    }

    pub(crate) fn with_link_target(self, is_link_target: bool) -> Schema {
        self.changed(|schema| schema.is_link_target = is_link_target)
    }

    /// Whether only the link from MySQL may write the table.
    pub fn is_link_target(&self) -> bool {
        self.is_link_target
    }

    pub(crate) fn with_way_back(self, has_way_back: bool) -> Schema {
        self.changed(|schema| schema.has_way_back = has_way_back)
    }

    /// Whether a [way back](crate::catalog::way_back) carries the table, so that its rows must fit MySQL.
    pub fn has_way_back(&self) -> bool {
        self.has_way_back
    }

    /// Whether the table refuses writes, but not those of the link from MySQL.
    pub fn admits_only_link(&self) -> bool {
        self.is_link_target && !self.is_frozen && self.role == Role::Ordinary
    }

    /// The error for a write that is not verbatim, if the table refuses those. `name` is the table's name for the client.
    pub fn refusal_to_write(&self, name: &dyn std::fmt::Display) -> Option<crate::error::Error> {
        let what = || format!("table `{name}`");
        match self.role {
            _ if self.is_frozen => Some(crate::catalog::sql_profile::refused_as_read_only(&what())),
            Role::ReadOnly => Some(crate::catalog::replication::read_only(&what())),
            _ if self.is_link_target => Some(crate::catalog::mysql_replication::refused_as_target(&what())),
            Role::Ordinary | Role::Active { .. } => None,
        }
    }

    /// Whether the table refuses locks and writes.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// The same schema with its [resolved](crate::catalog::constraint::resolve) constraints.
    #[must_use]
    pub(crate) fn with_constraints(self, constraints: Option<Arc<TableConstraints>>) -> Schema {
        self.changed(|schema| schema.constraints.clone_from(&constraints))
    }

    /// Its constraints, and the foreign keys that reference it; `None` if there are none.
    #[inline]
    pub fn resolved_constraints(&self) -> Option<&Arc<TableConstraints>> {
        self.constraints.as_ref()
    }

    /// Like [`Schema::resolved_constraints`], but empty if there are none.
    #[inline]
    pub fn constraints(&self) -> &TableConstraints {
        self.constraints.as_deref().unwrap_or(TableConstraints::NONE)
    }

    /// The same schema for a table of [copies](crate::catalog::copies).
    #[must_use]
    pub(crate) fn of_copies(self) -> Schema {
        self.changed(|schema| schema.owns_parts = false)
    }

    /// The same schema for rows with their large values in place, which a client [evaluates](crate::operation::evaluate) itself.
    #[must_use]
    pub fn expanded(self) -> Schema {
        self.changed(|schema| schema.row_bytes_max = schema.written_bytes_max())
    }

    /// The table of the parts of its [large values](crate::row::large), once a row has needed one.
    pub fn parts(&self) -> Option<TableId> {
        self.parts
    }

    /// Whether rows can hold references whose parts must be deleted with them.
    pub fn owns_parts(&self) -> bool {
        self.owns_parts
    }

    /// The most bytes of a row that an operation builds.
    pub(crate) fn row_bytes_max(&self) -> usize {
        self.row_bytes_max
    }

    /// The most bytes of a row that an application can write.
    pub fn written_bytes_max(&self) -> usize {
        if self.newest_layout().large.is_empty() { ROW_BYTES_MAX } else { LARGE_ROW_BYTES_MAX }
    }

    /// [`Table::oldest_version`], which is computed once.
    #[inline]
    pub fn oldest_version(&self) -> u32 {
        self.oldest_version
    }

    /// The error for a request that was built before [`Schema::oldest_version`].
    pub fn outdated(&self) -> crate::error::Error {
        let text = format!("a column of table `{}` was dropped; open the table again", self.name);
        crate::error::Error::new(crate::error::ErrorCode::NoSuchTable, text)
    }

    /// The next version, if it is to come: once one row is written by it all are.
    pub fn next(&self) -> Option<&Arc<Schema>> {
        self.next.as_ref()
    }

    /// Whether the table has a unique index, built or not.
    pub fn has_unique(&self) -> bool {
        self.has_unique
    }

    /// Whether the table has a unique or global index, built or not.
    pub fn has_entry_tables(&self) -> bool {
        self.has_entry_tables
    }

    /// Whether what is elsewhere follows from the table's rows: entries of unique or global indexes, copies.
    pub fn is_followed(&self) -> bool {
        self.has_entry_tables() || self.copies.is_some()
    }

    /// The definition, without columns that are to come.
    #[inline]
    pub fn table(&self) -> &Table {
        &self.table
    }

    /// Whether rows of equal distribution key may differ in their primary keys.
    pub fn groups_rows(&self) -> bool {
        self.distribution != Distribution::WholeKey
    }

    /// The layout of rows of this version of the schema; none of a version that is yet to come.
    #[inline]
    pub(crate) fn layout(&self, version: u32) -> Option<&Layout> {
        if version == 0 || version > self.version {
            return None;
        }
        self.layouts.iter().rev().find(|layout| layout.since <= version)
    }

    /// The layout of rows that are written now.
    #[inline]
    pub(crate) fn newest_layout(&self) -> &Layout {
        self.layouts.last().expect("a schema has a layout")
    }
}

impl ops::Deref for Schema {
    type Target = Table;

    #[inline]
    fn deref(&self) -> &Table {
        &self.table
    }
}

fn distribution(table: &Table) -> Distribution {
    let columns = table.distribution_key.len();
    if columns == table.primary_key.len() {
        return Distribution::WholeKey;
    }
    let width = |&index: &u16| table.columns[usize::from(index)].column_type.width();
    match table.distribution_key.iter().map(width).sum::<Option<usize>>() {
        Some(bytes) if table.primary_key[..columns] == table.distribution_key[..] => {
            Distribution::Prefix(bytes)
        }
        _ => Distribution::Columns,
    }
}

#[cfg(test)]
#[path = "schema_tests.rs"]
pub(crate) mod tests;

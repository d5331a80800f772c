//! A table of this cluster, as MySQL would have it.

use std::{collections::BTreeSet, fmt, fmt::Write as _};

use twofold_expr::{
    charset::Charset,
    collation,
    declared::{Computed, Declared},
    types::SqlType,
};
use twofold_proto::catalog::{self, schema::ColumnType};
use twofold_sql_accounts::name::{TableName, quoted};

/// A statement that writes rows takes no further one once it has this length.
pub const STATEMENT_BYTES: usize = 512 << 10;
/// Likewise, once it has this many rows.
pub const STATEMENT_ROWS: u64 = 2000;
const BINARY_COLLATION: u16 = 63;

/// A column that users see.
#[derive(Clone, PartialEq, Debug)]
pub struct Column {
    /// Its name.
    pub name: String,
    /// Its type.
    pub sql_type: SqlType,
    /// Whether its value is computed when it is read. A STORED generated column keeps the value that it was given.
    pub is_virtual: bool,
    /// Its position among all columns of the stored table.
    pub stored: u16,
    pub(crate) stored_type: ColumnType,
    pub(crate) is_nullable: bool,
    /// The character set of its values.
    pub charset: Charset,
    pub(crate) collation: u16,
    pub(crate) is_set: bool,
    /// The type of a spatial column, as MySQL numbers it.
    pub(crate) geometry: Option<usize>,
    /// Those of an ENUM or a SET.
    pub(crate) members: Vec<String>,
}

/// A table.
#[derive(Clone, PartialEq, Debug)]
pub struct Table {
    /// Its name.
    pub name: TableName,
    /// The columns that users see.
    pub columns: Vec<Column>,
    /// The columns that identify a row: the primary key, or else a unique key without NULLs. Empty if it has neither.
    pub key: Vec<usize>,
    /// The columns on which the values of its unique indexes depend.
    pub(crate) unique: BTreeSet<usize>,
}

/// The number of a collation on the wire.
pub(crate) fn collation_id(name: &str) -> Option<u16> {
    collation::all().find(|known| known.name == name).map(|known| known.id)
}

impl Column {
    fn new(stored: usize, column: &catalog::Column) -> Column {
        let declared = Declared::of(column);
        let is_text = matches!(column.column_type, ColumnType::Text { .. });
        let id =
            collation_id(collation::name(column.collation)).filter(|_| is_text).unwrap_or(BINARY_COLLATION);
        let charset = Charset::from_name(collation::charset(column.collation).name).ok().filter(|_| is_text);
        let charset = charset.unwrap_or(Charset::Binary);
        // Tables of other protocols can have longer columns than MySQL's VARCHAR, which MySQL converts likewise.
        let sql_type = match declared.sql_type {
            SqlType::Varbinary(bytes) if bytes > u16::MAX.into() => SqlType::Blob(bytes),
            SqlType::Varchar(length) if length > u32::from(u16::MAX) / charset.char_bytes() => {
                SqlType::Text(length.saturating_mul(charset.char_bytes()))
            }
            other => other,
        };
        Column {
            name: column.name.clone(),
            sql_type,
            is_virtual: declared.computed == Some(Computed::Virtual),
            stored: stored as u16,
            stored_type: column.column_type,
            is_nullable: column.nullable,
            charset,
            collation: id,
            is_set: declared.is_set,
            geometry: column.geometry_type().map(|of| of as usize),
            members: column.members().to_vec(),
        }
    }

    /// Whether its values are bytes rather than characters or numbers.
    pub fn is_binary(&self) -> bool {
        matches!(self.sql_type, SqlType::Binary(_) | SqlType::Varbinary(_) | SqlType::Blob(_))
    }
}

impl Table {
    /// Describes a stored table.
    pub fn new(table: &catalog::Table) -> Table {
        let columns: Vec<Column> =
            table.shown_columns().map(|(at, column)| Column::new(at, column)).collect();
        let shown = |stored: &[u16]| -> Option<Vec<usize>> {
            stored.iter().map(|stored| columns.iter().position(|column| column.stored == *stored)).collect()
        };
        let substitutes = table.shown_indexes().filter(|index| table.index_rank(index) == 0);
        let mut keys = [table.declared_key()].into_iter().chain(substitutes.map(|index| &index.columns[..]));
        let key = keys.find_map(|key| shown(key).filter(|key| !key.is_empty())).unwrap_or_default();
        // An index on an expression can depend on any column.
        let unique = table.indexes.iter().filter(|index| index.is_unique());
        let unique =
            unique.flat_map(|index| shown(&index.columns).unwrap_or_else(|| (0..columns.len()).collect()));
        Table { name: TableName::from_catalog(&table.name), key, unique: unique.collect(), columns }
    }

    /// The columns that an INSERT lists, with their positions.
    pub fn writable(&self) -> impl Iterator<Item = (usize, &Column)> {
        self.columns.iter().enumerate().filter(|(_, column)| !column.is_virtual)
    }

    /// The start of an INSERT or a REPLACE of those columns, up to the first row.
    pub fn insertion(&self, verb: &str) -> String {
        let names: Vec<String> = self.writable().map(|(_, column)| quoted(&column.name)).collect();
        format!("{verb} INTO {self} ({}) VALUES ", names.join(","))
    }
}

/// Its quoted name, with its database.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&qualified(&self.name))
    }
}

/// A quoted name, with its database.
pub fn qualified(name: &TableName) -> String {
    format!("{}.{}", quoted(&name.database), quoted(&name.table))
}

/// Appends a string literal, for a session without NO_BACKSLASH_ESCAPES.
pub fn put_text(text: &str, out: &mut String) {
    out.push('\'');
    let mut start = 0;
    for at in memchr::memchr3_iter(b'\'', b'\\', 0, text.as_bytes()) {
        out.push_str(&text[start..at]);
        out.push_str(match text.as_bytes()[at] {
            b'\'' => "''",
            b'\\' => "\\\\",
            _ => "\\0",
        });
        start = at + 1;
    }
    out.push_str(&text[start..]);
    out.push('\'');
}

/// A string literal, as [`put_text`] writes it.
pub fn literal(text: &str) -> String {
    let mut out = String::new();
    put_text(text, &mut out);
    out
}

/// Appends a binary literal.
pub fn put_bytes(bytes: &[u8], out: &mut String) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    out.reserve(2 * bytes.len() + 3);
    out.push_str("x'");
    out.extend(
        bytes
            .iter()
            .flat_map(|byte| [byte >> 4, byte & 15])
            .map(|digit| char::from(DIGITS[usize::from(digit)])),
    );
    out.push('\'');
}

/// Appends the literal of exactly this floating-point number.
pub fn put_float(value: f64, out: &mut String) {
    _ = write!(out, "{value:e}");
}

//! CHARACTER SET and COLLATE clauses of definitions, and the default collation of a table.

use twofold_expr::{
    collation,
    error::{SqlError, codes},
};
use twofold_proto::{
    catalog::{Column, DefaultCollation, Table, schema::ColumnType},
    row::collation::Collation,
};

/// The character set and the collation of byte strings.
pub(crate) const BINARY: &str = "binary";

/// The CHARACTER SET and COLLATE clauses of a database, table or column.
#[derive(Default)]
pub(crate) struct CharsetClauses {
    pub charset: Option<String>,
    pub collation: Option<String>,
}

impl CharsetClauses {
    /// Whether the clauses ask for byte strings.
    pub fn is_binary(&self) -> bool {
        let mut names = self.charset.iter().chain(&self.collation).peekable();
        names.peek().is_some() && names.all(|name| unquoted(name) == BINARY)
    }

    /// The text collation that the clauses select; `None` if there are no clauses.
    pub fn resolve(&self) -> Result<Option<Collation>, SqlError> {
        let charset =
            self.charset.as_deref().map(|name| collation::charset_by_name(&unquoted(name))).transpose()?;
        let Some(name) = self.collation.as_deref().map(unquoted) else {
            return Ok(charset.map(|charset| charset.default));
        };
        if name == BINARY {
            return Err(SqlError::not_supported("collation binary for a database or CONVERT TO"));
        }
        let found = collation::by_name(&name)?;
        match charset {
            Some(charset) if charset != collation::charset(found) => {
                let text = format!("COLLATION '{name}' is not valid for CHARACTER SET '{}'", charset.name);
                Err(SqlError::new(codes::COLLATION_CHARSET_MISMATCH, text))
            }
            _ => Ok(Some(found)),
        }
    }

    /// Like [`CharsetClauses::resolve`], for a table or a column. Under `binary`, an ENUM compares by code point.
    pub fn resolve_or_binary(&self) -> Result<Option<Collation>, SqlError> {
        if self.is_binary() { Ok(Some(Collation::Binary)) } else { self.resolve() }
    }
}

fn unquoted(name: &str) -> String {
    name.trim_matches(['\'', '"', '`']).to_lowercase()
}

/// The default collation that a table's options name.
pub(super) fn recorded_default(table: &Table) -> Option<Collation> {
    let Some(DefaultCollation::Named(name)) = &table.default_collation else { return None };
    collation::by_name(name).ok()
}

/// The collation of columns added without a clause; `None` if the table leaves it to its database.
pub(super) fn default_collation(table: &Table) -> Option<Collation> {
    let is_text = |column: &&Column| matches!(column.column_type, ColumnType::Text { .. });
    recorded_default(table)
        .or_else(|| table.columns.iter().find(is_text).map(|column| column.collation.as_named()))
}

/// Records the default collation of a new table.
pub(super) fn record_default(table: &mut Table, default: Collation) {
    table.default_collation = Some(DefaultCollation::Named(collation::name(default).into()));
}

/// Whether string columns without a clause hold bytes, because the table's default character set is `binary`.
pub(super) fn is_binary_table(table: &Table) -> bool {
    table.default_collation == Some(DefaultCollation::Binary)
}

/// Records `binary` as a table's default character set, in place of any other.
pub(super) fn record_binary(table: &mut Table) {
    table.default_collation = Some(DefaultCollation::Binary);
}

/// Gives the columns at the positions `inherits` the collation of their database. One that has the attribute BINARY, and therefore a
/// `_bin` collation so far, gets that of the database's character set.
pub fn inherit_collation(columns: &mut [Column], inherits: &[u16], of_database: Collation) {
    for &position in inherits {
        let column = &mut columns[usize::from(position)];
        let is_binary = column.collation.is_by_code_point();
        column.collation = if is_binary { collation::binary_of(of_database) } else { of_database };
    }
}

/// Settles the default collation of a new table whose columns are final: the declared one, else that of its database.
pub fn settle_default(table: &mut Table, of_database: Collation) {
    if is_binary_table(table) {
        return;
    }
    let default = recorded_default(table).unwrap_or(of_database);
    table.default_collation = None;
    if default_collation(table) != Some(default) {
        record_default(table, default);
    }
}

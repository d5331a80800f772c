//! CHARACTER SET and COLLATE clauses of definitions, and the default collation of a table.

use twofold_proto::{
    collation::Collation,
    schema::{Column, ColumnType, Table},
};

use crate::{
    collation,
    error::{SqlError, codes},
    session::Session,
};

/// The character set and the collation of byte strings.
pub(super) const BINARY: &str = "binary";

/// The stored [`Table`] has no field for a default collation. The default is that of the first text column, unless the
/// stored comment ends with this marker and a collation name.
const DEFAULT_MARKER: &str = "\0collate=";

/// The CHARACTER SET and COLLATE clauses of a database, table or column.
#[derive(Default)]
pub(super) struct CharsetClauses {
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
    pub fn resolve(&self, session: &Session) -> Result<Option<Collation>, SqlError> {
        self.named()?.map(|collation| session.check_collation(collation)).transpose()
    }

    /// Like [`CharsetClauses::resolve`], for a table or a column. Under `binary`, an ENUM compares by code point.
    pub fn resolve_or_binary(&self, session: &Session) -> Result<Option<Collation>, SqlError> {
        if self.is_binary() { Ok(Some(Collation::Binary)) } else { self.resolve(session) }
    }

    fn named(&self) -> Result<Option<Collation>, SqlError> {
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
}

fn unquoted(name: &str) -> String {
    name.trim_matches(['\'', '"', '`']).to_lowercase()
}

/// Splits a table's stored comment into the user's text and the recorded default collation.
pub(super) fn split_comment(table: &Table) -> (&str, Option<Collation>) {
    let comment = table.comment_without_storage();
    let parts = comment.rsplit_once(DEFAULT_MARKER);
    let recorded = parts.and_then(|(text, name)| Some((text, Some(collation::by_name(name).ok()?))));
    recorded.unwrap_or((comment, None))
}

fn forget_default(table: &mut Table) {
    let recorded = table.comment_without_storage().len() - split_comment(table).0.len();
    table.comment.truncate(table.comment.len() - recorded);
}

/// The collation of columns added without a clause; `None` if the table leaves it to its database.
pub(super) fn default_collation(table: &Table) -> Option<Collation> {
    let is_text = |column: &&Column| matches!(column.column_type, ColumnType::Text { .. });
    split_comment(table).1.or_else(|| table.columns.iter().find(is_text).map(|column| column.collation))
}

/// Records the default collation of a new table.
pub(super) fn record_default(table: &mut Table, default: Collation) {
    table.comment += DEFAULT_MARKER;
    table.comment += collation::name(default);
}

/// Whether string columns without a clause hold bytes, because the table's default character set is `binary`.
pub(super) fn is_binary_table(table: &Table) -> bool {
    table.comment_without_storage().rsplit_once(DEFAULT_MARKER).is_some_and(|(_, name)| name == BINARY)
}

/// Records `binary` as a table's default character set, in place of any other.
pub(super) fn record_binary(table: &mut Table) {
    forget_default(table);
    table.comment.extend([DEFAULT_MARKER, BINARY]);
}

/// Gives the columns at the positions `inherits` the collation of their database. One that has the attribute BINARY, and therefore a
/// `_bin` collation so far, gets that of the database's character set.
pub fn inherit_collation(columns: &mut [Column], inherits: &[u16], of_database: Collation) {
    for &position in inherits {
        let collation = &mut columns[usize::from(position)].collation;
        *collation =
            if collation.is_by_code_point() { collation::binary_of(of_database) } else { of_database };
    }
}

/// Settles the default collation of a new table whose columns are final: the declared one, else that of its database.
pub fn settle_default_collation(table: &mut Table, of_database: Collation) {
    if is_binary_table(table) {
        return;
    }
    let default = split_comment(table).1.unwrap_or(of_database);
    forget_default(table);
    if default_collation(table) != Some(default) {
        record_default(table, default);
    }
}

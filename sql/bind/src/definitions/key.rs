//! The definitions of primary keys and indexes.

use twofold_expr::{
    declared::Computed,
    error::{SqlError, codes},
    types::SqlType,
};
use twofold_proto::{
    catalog::{Column, Index, IndexMethod, PartOptions, Table, global_index},
    limits::KEY_BYTES_MAX,
    search::Method,
};
use twofold_sql_accounts::name::check_name;
use twofold_sql_syntax::ast;

use super::{
    define::{PRIMARY, find_column},
    expression_index::{DEFAULT_NAME, declared_text},
    index::duplicate_name,
    search_index::checked_prefixes,
};
use crate::refuse;

/// The name of the generated key of a table without a primary key.
pub const ROW_ID: &str = "twofold_row_id";
/// Characters of an index's comment.
const COMMENT_MAX: usize = 1024;

/// What a key part covers.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Indexed {
    /// The column with this name.
    Column(String),
    /// The expression with this canonical text.
    Expression(String),
}

/// A primary key or an index as it is declared.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Key {
    pub name: Option<String>,
    /// Its parts, each with its options.
    pub parts: Vec<(Indexed, PartOptions)>,
    pub method: IndexMethod,
    pub is_invisible: bool,
    pub comment: String,
    pub unique: bool,
    /// Whether a table already has it on the same columns. Other frontends allow longer primary keys than SQL does.
    pub is_unchanged: bool,
}

impl super::column_def::Columns {
    /// Adds the key, if the constraint is one.
    pub(super) fn add_constraint(&mut self, constraint: &ast::Constraint) -> Result<(), SqlError> {
        match constraint {
            ast::Constraint::Key(key) if key.kind == ast::KeyKind::Primary => self.set_key(Key::new(key)?)?,
            ast::Constraint::Key(key) => self.indexes.push(Key::new(key)?),
            ast::Constraint::ForeignKey(_) | ast::Constraint::Check(_) => {}
        }
        Ok(())
    }
}

impl Key {
    /// The key that PRIMARY KEY or UNIQUE declares in the definition of a column.
    pub fn of_column(column: &str) -> Key {
        Key {
            parts: vec![(Indexed::Column(column.to_owned()), PartOptions::default())],
            unique: true,
            ..Key::default()
        }
    }

    fn new(key: &ast::Key) -> Result<Key, SqlError> {
        let ast::Key { kind, name, parts, method, is_global, is_invisible, comment } = key;
        let unique = matches!(kind, ast::KeyKind::Primary | ast::KeyKind::Unique);
        let is_array = |part: &ast::KeyPart| matches!(&part.indexed, ast::Indexed::Expression(expr) if matches!(expr.unwrapped(), ast::Expr::ArrayCast(..)));
        let search = match kind {
            ast::KeyKind::Search(method) => Some(*method),
            _ => parts.iter().any(is_array).then_some(Method::Array),
        };
        let method = match (search, is_global, method.as_deref()) {
            (Some(_), true, _) => return Err(SqlError::not_supported("GLOBAL for this kind of index")),
            (Some(search), false, _) => IndexMethod::Search(search),
            (None, true, _) if !unique => IndexMethod::Global,
            // A unique index is global anyway.
            (None, true, _) | (None, false, None) => IndexMethod::Unspecified,
            (None, false, Some("BTREE")) => IndexMethod::BTree,
            (None, false, Some("HASH")) => IndexMethod::Hash,
            (None, false, Some(other)) => {
                return Err(SqlError::not_supported(format_args!("index type {other}")));
            }
        };
        if comment.chars().count() > COMMENT_MAX {
            let text = format!(
                "Comment for index '{}' is too long (max = {COMMENT_MAX})",
                name.as_deref().unwrap_or_default()
            );
            return Err(SqlError::new(codes::LONG_INDEX_COMMENT, text));
        }
        let part = |part: &ast::KeyPart| {
            let (indexed, prefix) = match &part.indexed {
                ast::Indexed::Column(column, prefix) => (Indexed::Column(column.clone()), *prefix),
                ast::Indexed::Expression(expr) => {
                    (Indexed::Expression(declared_text(name.as_deref().unwrap_or(DEFAULT_NAME), expr)?), None)
                }
            };
            Ok((indexed, PartOptions { prefix, descending: part.is_descending }))
        };
        let parts = parts.iter().map(part).collect::<Result<_, SqlError>>()?;
        Ok(Key {
            name: name.clone(),
            parts,
            method,
            is_invisible: *is_invisible,
            comment: comment.clone(),
            unique,
            is_unchanged: false,
        })
    }

    /// The index that it declares for a table.
    pub fn index(&self, table: &Table) -> Result<Index, SqlError> {
        let (columns, parts) = self.resolve(&table.columns)?;
        let first = if let Indexed::Column(name) = &self.parts[0].0 { name.as_str() } else { DEFAULT_NAME };
        let name = index_name(self.name.as_ref(), first, &table.indexes)?;
        let index = if self.unique { Index::unique(name, columns) } else { Index::new(name, columns) };
        let index = self.with_options(index, parts);
        let is_too_long = index.method == IndexMethod::Global && !global_index::is_possible(table, &index);
        refuse([(
            is_too_long,
            "a GLOBAL index on columns of more than 768 characters or 3072 bytes in all, even with a prefix",
        )])?;
        Ok(index)
    }

    fn with_options(&self, index: Index, parts: Vec<PartOptions>) -> Index {
        let (method, comment) = (self.method.clone(), self.comment.clone());
        Index { method, parts, is_invisible: self.is_invisible, comment, ..index }
    }

    /// The positions of its columns, and their options. A prefix that covers its whole column is dropped.
    fn resolve(&self, columns: &[Column]) -> Result<(Vec<u16>, Vec<PartOptions>), SqlError> {
        let mut key = Vec::new();
        for (indexed, _) in &self.parts {
            let at = match indexed {
                Indexed::Column(name) => position(columns, name)?,
                Indexed::Expression(text) => {
                    let found = columns.iter().position(|column| column.key_expression() == Some(text));
                    found.expect("`add_expression_columns` has added it") as u16
                }
            };
            let (Indexed::Column(name) | Indexed::Expression(name)) = indexed;
            push_distinct(&mut key, at, name)?;
        }
        if let IndexMethod::Search(method) = self.method {
            let all: Vec<_> = key
                .iter()
                .zip(&self.parts)
                .map(|(at, (_, part))| (&columns[usize::from(*at)], part))
                .collect();
            let parts = all.iter().zip(checked_prefixes(method, &all)?);
            let parts = parts.map(|((_, part), prefix)| PartOptions { prefix, ..**part }).collect();
            return Ok((key, parts));
        }
        let (mut parts, mut bytes) = (Vec::new(), 0);
        for (&at, (_, part)) in key.iter().zip(&self.parts) {
            let column = &columns[usize::from(at)];
            let prefix = checked_prefix(column, part.prefix)?;
            bytes += column.key_bytes(prefix);
            parts.push(PartOptions { prefix, ..*part });
        }
        if bytes > KEY_BYTES_MAX && !self.is_unchanged {
            let text = format!("Specified key was too long; max key length is {KEY_BYTES_MAX} bytes");
            return Err(SqlError::new(codes::KEY_TOO_LONG, text));
        }
        Ok((key, parts))
    }
}

/// The prefix of a column that an index covers, given the declared one.
pub(super) fn checked_prefix(column: &Column, prefix: Option<u32>) -> Result<Option<u32>, SqlError> {
    use SqlType::*;
    let name = &column.name;
    let (code, text) = match (SqlType::of(column), prefix) {
        (Json, _) => {
            (codes::JSON_KEY, format!("JSON column '{name}' supports indexing only via generated columns on a specified JSON path."))
        }
        _ if column.vector_dimensions().is_some() || column.geometry_type().is_some() => {
            return Err(SqlError::not_supported(format_args!("an ordinary key on '{name}': use a VECTOR or SPATIAL index")));
        }
        (_, Some(0)) => (codes::EMPTY_PREFIX, format!("Key part '{name}' length cannot be 0")),
        (Text(_) | Blob(_), None) => {
            (codes::BLOB_KEY, format!("BLOB/TEXT column '{name}' used in key specification without a key length"))
        }
        (Text(_) | Blob(_), Some(_)) | (_, None) => return Ok(prefix),
        (Char(whole) | Varchar(whole) | Binary(whole) | Varbinary(whole), Some(length)) if length <= whole => {
            return Ok(prefix.filter(|_| length < whole));
        }
        _ => (
            codes::WRONG_PREFIX,
            "Incorrect prefix key; the used key part isn't a string, the used length is longer than the key part, or the \
             storage engine doesn't support unique prefix keys"
                .to_owned(),
        ),
    };
    Err(SqlError::new(code, text))
}

/// The positions of the columns that a key names.
pub(crate) fn positions<'n>(
    columns: &[Column],
    names: impl IntoIterator<Item = &'n String>,
) -> Result<Vec<u16>, SqlError> {
    let mut key = Vec::new();
    for name in names {
        push_distinct(&mut key, position(columns, name)?, name)?;
    }
    Ok(key)
}

fn position(columns: &[Column], name: &str) -> Result<u16, SqlError> {
    let found = find_column(columns, name).filter(|&at| !columns[at].is_hidden);
    let missing =
        || SqlError::new(codes::NO_KEY_COLUMN, format!("Key column '{name}' doesn't exist in table"));
    found.map(|at| at as u16).ok_or_else(missing)
}

fn push_distinct(key: &mut Vec<u16>, at: u16, name: &str) -> Result<(), SqlError> {
    if key.contains(&at) {
        return Err(SqlError::new(codes::DUPLICATE_COLUMN, format!("Duplicate column name '{name}'")));
    }
    key.push(at);
    Ok(())
}

/// An index's name. One without a name has that of its first column, and a number if that is taken.
pub(super) fn index_name(name: Option<&String>, first: &str, indexes: &[Index]) -> Result<String, SqlError> {
    let taken = |name: &str| indexes.iter().any(|index| index.name.to_lowercase() == name.to_lowercase());
    let name = match name {
        Some(name) if name.eq_ignore_ascii_case(PRIMARY) => {
            return Err(SqlError::new(codes::WRONG_KEY_NAME, format!("Incorrect index name '{name}'")));
        }
        Some(name) if taken(name) => return Err(duplicate_name(name)),
        Some(name) => name.clone(),
        None => {
            let numbered = (2..).map(|number| format!("{first}_{number}"));
            let names = std::iter::once(first.to_owned()).chain(numbered);
            { names }.find(|name| !taken(name)).expect("numbers do not end")
        }
    };
    check_name(&name)?;
    Ok(name)
}

/// A table with these columns, its primary key, and the index that orders that key. The key's columns become NOT NULL. Without a
/// key, the table gets the hidden column [`ROW_ID`] as its last.
pub(super) fn keyed_table(
    name: String,
    mut columns: Vec<Column>,
    key: Option<&Key>,
) -> Result<Table, SqlError> {
    if key.is_some_and(|key| key.parts.iter().any(|(part, _)| matches!(part, Indexed::Expression(_)))) {
        return Err(SqlError::new(
            codes::EXPRESSION_IN_PRIMARY_KEY,
            "The primary key cannot be a functional index",
        ));
    }
    if key.is_some_and(|key| key.is_invisible) {
        return Err(SqlError::new(codes::INVISIBLE_PRIMARY_KEY, "A primary key index cannot be invisible"));
    }
    let (declared, parts) = key.map(|key| key.resolve(&columns)).transpose()?.unwrap_or_default();
    for &at in &declared {
        let column = &mut columns[usize::from(at)];
        column.nullable = false;
        if Computed::of(column) == Some(Computed::Virtual) {
            let text = "'Defining a virtual generated column as primary key' is not supported for generated columns.";
            return Err(SqlError::new(codes::GENERATED_UNSUPPORTED, text));
        }
    }
    let has_prefix = parts.iter().any(|part| part.prefix.is_some());
    let whole_bytes: usize = declared.iter().map(|&at| columns[usize::from(at)].key_bytes(None)).sum();
    let mut stored = declared.clone();
    if key.is_none() || has_prefix && whole_bytes > KEY_BYTES_MAX {
        let reserved = find_column(&columns, ROW_ID).is_some();
        refuse([(reserved, &format!("a column named {ROW_ID} in a table without a primary key"))])?;
        let hidden = Column { is_hidden: true, ..SqlType::UNSIGNED.column(ROW_ID) };
        stored = vec![columns.len() as u16];
        columns.push(hidden);
    }
    let mut ordering = Index::new(PRIMARY, Vec::new());
    if let Some(key) = key.filter(|_| stored == declared) {
        ordering = key.with_options(ordering, parts.clone());
    }
    let mut table = Table::new(name, columns, stored);
    table.indexes.push(ordering);
    if let Some(key) = key.filter(|_| has_prefix) {
        table.indexes.push(Index::key_prefixes(key.with_options(Index::new(PRIMARY, declared), parts)));
    }
    Ok(table)
}

/// Checks that a table has at most one AUTO_INCREMENT column, and that some key starts with it.
pub(super) fn check_auto_increment(table: &Table) -> Result<(), SqlError> {
    let Some(column) = table.auto_increment_column() else { return Ok(()) };
    let has_second = table.columns[usize::from(column) + 1..].iter().any(|other| other.auto_increment);
    let mut keys = table
        .indexes
        .iter()
        .filter(|index| !index.state.is_going())
        .map(|index| &index.columns)
        .chain([&table.primary_key]);
    if has_second || !keys.any(|key| key.first() == Some(&column)) {
        Err(auto_increment_error())
    } else {
        Ok(())
    }
}

pub(super) fn auto_increment_error() -> SqlError {
    let text =
        "Incorrect table definition; there can be only one auto column and it must be defined as a key";
    SqlError::new(codes::BAD_AUTO_INCREMENT, text)
}

//! The definitions of primary keys and indexes.

use sqlparser::ast;
use twofold_expr::{
    declared::Computed,
    error::{SqlError, codes},
    types::SqlType,
};
use twofold_proto::{
    catalog::{ColumnDef, IndexDef, IndexMethod, PartOptions, TableDef},
    global_index,
    limits::KEY_BYTES_MAX,
    schema::Index,
    search::Method,
};

use super::{
    define::{PRIMARY, check_name, find_column},
    expression_index::{DEFAULT_NAME, declared_text},
    index::duplicate_name,
    search_index::checked_prefixes,
};
use crate::{
    bind::{refuse, syntax_error},
    parse::{MysqlClauses, key::KeyOption, search::array_cast},
};

/// The name of the generated key of a table without a primary key.
pub const ROW_ID: &str = "twofold_row_id";
/// Characters of an index's comment.
const COMMENT_MAX: usize = 1024;

/// What a key part covers.
#[derive(Clone, PartialEq, Debug)]
pub(in crate::bind) enum Indexed {
    /// The column with this name.
    Column(String),
    /// The expression with this canonical text.
    Expression(String),
}

/// A primary key or an index as it is declared.
#[derive(Clone, PartialEq, Debug, Default)]
pub(in crate::bind) struct Key {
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

impl Key {
    /// The key that PRIMARY KEY or UNIQUE declares in the definition of a column.
    pub fn of_column(column: &str) -> Key {
        Key {
            parts: vec![(Indexed::Column(column.to_owned()), PartOptions::default())],
            unique: true,
            ..Key::default()
        }
    }

    /// The key of a PRIMARY KEY, UNIQUE or INDEX clause.
    pub fn of_constraint(constraint: &ast::TableConstraint, clauses: &MysqlClauses) -> Result<Key, SqlError> {
        use ast::TableConstraint as Ast;
        let (name, columns, method, options) = match constraint {
            Ast::PrimaryKey(key) => (None, &key.columns, &key.index_type, &key.index_options),
            Ast::Unique(key) => (
                key.index_name.as_ref().or(key.name.as_ref()),
                &key.columns,
                &key.index_type,
                &key.index_options,
            ),
            Ast::Index(key) => (key.name.as_ref(), &key.columns, &key.index_type, &key.index_options),
            other => return Err(SqlError::not_supported(other)),
        };
        let unique = !matches!(constraint, Ast::Index(_));
        Key::new(name.map(|name| name.value.clone()), columns, unique, method.as_ref(), options, clauses)
    }

    fn new<'a>(
        name: Option<String>,
        columns: &[ast::IndexColumn],
        unique: bool,
        mut method: Option<&'a ast::IndexType>,
        options: &'a [ast::IndexOption],
        clauses: &MysqlClauses,
    ) -> Result<Key, SqlError> {
        let mut comment = String::new();
        let is_global =
            |method: &ast::IndexType| method.to_string().eq_ignore_ascii_case(global_index::METHOD);
        let is_array = |column: &ast::IndexColumn| {
            array_cast(crate::bind::expressions::names::unwrapped(&column.column.expr)).is_some()
        };
        let (mut search, mut is_invisible) = (columns.iter().any(is_array).then_some(Method::Array), false);
        for option in clauses.options_of_key(columns) {
            match option {
                KeyOption::Invisible => is_invisible = true,
                KeyOption::Search(method) => search = Some(method),
            }
        }
        for option in options {
            match option {
                // BTREE and HASH have no effect, so they give way.
                ast::IndexOption::Using(named) => {
                    method = method.filter(|first| is_global(first)).or(Some(named))
                }
                ast::IndexOption::Comment(text) => comment.clone_from(text),
            }
        }
        let method = match method {
            _ if let Some(search) = search => {
                refuse([(method.is_some_and(is_global), "GLOBAL for this kind of index")])?;
                IndexMethod::Search(search)
            }
            None => IndexMethod::Unspecified,
            // Primary and unique keys are always global.
            Some(method) if is_global(method) => {
                if unique {
                    IndexMethod::Unspecified
                } else {
                    IndexMethod::Global
                }
            }
            Some(ast::IndexType::BTree) => IndexMethod::BTree,
            Some(ast::IndexType::Hash) => IndexMethod::Hash,
            Some(other) => return Err(SqlError::not_supported(format_args!("index type {other}"))),
        };
        if comment.chars().count() > COMMENT_MAX {
            let text =
                format!("Comment for index '{}' is too long (max = {COMMENT_MAX})", name.unwrap_or_default());
            return Err(SqlError::new(codes::LONG_INDEX_COMMENT, text));
        }
        let part = |column: &ast::IndexColumn| {
            let (indexed, prefix) = match &column.column.expr {
                expr @ ast::Expr::Nested(_) => {
                    (Indexed::Expression(declared_text(name.as_deref().unwrap_or(DEFAULT_NAME), expr)?), None)
                }
                other => {
                    let (name, prefix) = name_and_prefix(other).ok_or_else(|| {
                        syntax_error(format_args!(
                            "Expected: a column, or an expression in parentheses, found: {other}"
                        ))
                    })?;
                    (Indexed::Column(name), prefix)
                }
            };
            let descending = column.column.options.sort == Some(ast::OrderBySort::Desc);
            Ok((indexed, PartOptions { prefix, descending }))
        };
        let parts = columns.iter().map(part).collect::<Result<_, SqlError>>()?;
        Ok(Key { name, parts, method, is_invisible, comment, unique, is_unchanged: false })
    }

    /// The index that it declares for a table.
    pub fn index(&self, table: &TableDef) -> Result<IndexDef, SqlError> {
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

    fn with_options(&self, index: Index, parts: Vec<PartOptions>) -> IndexDef {
        let (method, comment) = (self.method.clone(), self.comment.clone());
        IndexDef { method, parts, is_invisible: self.is_invisible, comment, ..index.into() }
    }

    /// The positions of its columns, and their options. A prefix that covers its whole column is dropped.
    fn resolve(&self, columns: &[ColumnDef]) -> Result<(Vec<u16>, Vec<PartOptions>), SqlError> {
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

/// Reads `name` or `name(length)`.
fn name_and_prefix(expr: &ast::Expr) -> Option<(String, Option<u32>)> {
    match expr {
        ast::Expr::Identifier(name) => Some((name.value.clone(), None)),
        ast::Expr::Function(call) => {
            let length: u64 = call.args.to_string().trim_matches(['(', ')']).parse().ok()?;
            Some((crate::bind::identifier(&call.name).ok()?, Some(length.try_into().unwrap_or(u32::MAX))))
        }
        _ => None,
    }
}

/// The prefix of a column that an index covers, given the declared one.
pub(super) fn checked_prefix(column: &ColumnDef, prefix: Option<u32>) -> Result<Option<u32>, SqlError> {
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
pub(in crate::bind) fn positions<'n>(
    columns: &[ColumnDef],
    names: impl IntoIterator<Item = &'n String>,
) -> Result<Vec<u16>, SqlError> {
    let mut key = Vec::new();
    for name in names {
        push_distinct(&mut key, position(columns, name)?, name)?;
    }
    Ok(key)
}

fn position(columns: &[ColumnDef], name: &str) -> Result<u16, SqlError> {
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
pub(super) fn index_name(
    name: Option<&String>,
    first: &str,
    indexes: &[IndexDef],
) -> Result<String, SqlError> {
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
    mut columns: Vec<ColumnDef>,
    key: Option<&Key>,
) -> Result<TableDef, SqlError> {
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
        let hidden = ColumnDef { is_hidden: true, ..SqlType::UNSIGNED.column(ROW_ID) };
        stored = vec![columns.len() as u16];
        columns.push(hidden);
    }
    let mut ordering = IndexDef::from(Index::new(PRIMARY, Vec::new()));
    if let Some(key) = key.filter(|_| stored == declared) {
        ordering = key.with_options(ordering.index, parts.clone());
    }
    let mut table = TableDef::new(name, columns, stored);
    table.indexes.push(ordering);
    if let Some(key) = key.filter(|_| has_prefix) {
        table.indexes.push(IndexDef::key_prefixes(key.with_options(Index::new(PRIMARY, declared), parts)));
    }
    Ok(table)
}

/// Checks that a table has at most one AUTO_INCREMENT column, and that some key starts with it.
pub(super) fn check_auto_increment(table: &TableDef) -> Result<(), SqlError> {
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

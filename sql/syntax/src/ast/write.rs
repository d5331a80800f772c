//! INSERT, REPLACE, UPDATE and DELETE.

use super::{Alias, Expr, Name, Query, SortKey, Tables, With};
use crate::rows::PlainRows;

/// INSERT or REPLACE.
#[derive(Clone, PartialEq, Debug)]
pub struct Insert {
    /// REPLACE.
    pub replaces: bool,
    /// IGNORE.
    pub ignores: bool,
    /// The table.
    pub table: Name,
    /// The names after PARTITION.
    pub partitions: Vec<String>,
    /// The column list, or empty.
    pub columns: Vec<Name>,
    /// The new rows.
    pub source: NewRows,
    /// Further rows of VALUES.
    pub more: PlainRows,
    /// The alias of the new row.
    pub alias: Option<Alias>,
    /// ON DUPLICATE KEY UPDATE, or empty.
    pub updates: Vec<Assignment>,
}

/// See [`Insert::source`].
#[derive(Clone, PartialEq, Debug)]
pub enum NewRows {
    /// SET.
    Set(Vec<Assignment>),
    /// VALUES, or another query.
    Query(Box<Query>),
}

/// `column = value`.
#[derive(Clone, PartialEq, Debug)]
pub struct Assignment {
    /// The column.
    pub column: Name,
    /// An expression or DEFAULT.
    pub value: Expr,
}

/// UPDATE.
#[derive(Clone, PartialEq, Debug)]
pub struct Update {
    /// WITH.
    pub with: Option<With>,
    /// IGNORE.
    pub ignores: bool,
    /// The tables.
    pub tables: Tables,
    /// SET.
    pub assignments: Vec<Assignment>,
    /// The rows.
    pub rows: WrittenRows,
}

/// DELETE.
#[derive(Clone, PartialEq, Debug)]
pub struct Delete {
    /// WITH.
    pub with: Option<With>,
    /// IGNORE.
    pub ignores: bool,
    /// The tables whose rows are deleted. The form for a single table has none.
    pub targets: Vec<Name>,
    /// The tables that are read.
    pub from: Vec<Tables>,
    /// The rows.
    pub rows: WrittenRows,
}

/// The clauses that choose the rows of an UPDATE or DELETE.
#[derive(Clone, PartialEq, Debug)]
pub struct WrittenRows {
    /// WHERE.
    pub filter: Option<Expr>,
    /// ORDER BY.
    pub order_by: Vec<SortKey>,
    /// LIMIT.
    pub limit: Option<Expr>,
}

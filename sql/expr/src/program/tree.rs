//! The stages of a scan program.

use twofold_proto::ids::{IndexId, TableId};

use super::JoinKind;
use crate::{
    batch::Batch, bloom::BloomFilter, expression::tree::Expr, group::aggregate::Grouping, sort::SortKey,
    types::SqlType,
};

/// What a worker does with each row of a scan. The stages run in the order of the fields.
#[derive(Clone, PartialEq, Debug)]
pub struct Program {
    /// The table's columns that form the row, with their types.
    pub columns: Vec<(u16, SqlType)>,
    /// Conditions that must all hold.
    pub filter: Vec<Expr>,
    /// Tests that discard most rows that have no partner in a join on the API node.
    pub key_filters: Vec<KeyFilter>,
    /// Joins that extend or discard the row.
    pub joins: Vec<Join>,
    /// The result.
    pub output: Output,
    /// Whether warnings are errors, as in statements that write.
    pub strict: bool,
}

/// Discards a row if one of the values is NULL, or if their [`crate::key::hash`] is not in the filter.
#[derive(Clone, PartialEq, Debug)]
pub struct KeyFilter {
    /// Expressions of the table's row.
    pub values: Vec<Expr>,
    /// The hashes of the wanted values.
    pub filter: BloomFilter,
}

/// A join on the worker. Only one Inner or Left join of a program can have several partners for a row.
#[derive(Clone, PartialEq, Debug)]
pub struct Join {
    /// The kind of join.
    pub kind: JoinKind,
    /// Expressions of the row so far that identify its partners. A NULL among them matches nothing.
    pub keys: Vec<Expr>,
    /// Where the partners are.
    pub inner: Inner,
    /// Further conditions on a partner. They read the row so far, followed by the partner's columns.
    pub on: Vec<Expr>,
    /// Conditions on the join's result that must all hold.
    pub filter: Vec<Expr>,
}

/// The inner side of a [`Join`].
#[derive(Clone, PartialEq, Debug)]
pub enum Inner {
    /// Rows that travel with the program. No two have equal keys.
    Rows {
        /// The rows.
        rows: Batch,
        /// Expressions of those rows, compared with [`Join::keys`] as [`crate::key`] compares values.
        keys: Vec<Expr>,
    },
    /// Rows of another table, in the partition of the scanned row. Each of [`Join::keys`] is a column of the same SQL type,
    /// storage type and collation as the column that it is compared with.
    Table {
        /// The table.
        table: TableId,
        /// The version of its schema that the program was made for.
        schema_version: u32,
        /// The ordered index whose leading columns the keys specify; `None` if they are the whole primary key.
        index: Option<IndexId>,
        /// The columns that form a partner, with their types.
        columns: Vec<(u16, SqlType)>,
    },
}

/// What a step of a scan returns. Expressions read the joined row.
#[derive(Clone, PartialEq, Debug)]
pub enum Output {
    /// These values of each row.
    Rows(Vec<Expr>),
    /// These values of at least the step's first `count` rows in an order. They are returned in any order.
    Top {
        /// The values.
        values: Vec<Expr>,
        /// The order, by positions in `values`.
        order: Vec<SortKey>,
        /// How many rows the query needs.
        count: u32,
    },
    /// The step's partial groups, as [`crate::group::GroupTable::merge`] reads them. A group may appear several times.
    Groups(Grouping),
}

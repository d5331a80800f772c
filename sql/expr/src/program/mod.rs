//! Scan programs: the part of a query that a worker runs on its own rows.
//!
//! A program reads some columns of each row, filters it, joins it with other rows, and returns rows, the first rows of an
//! order, or partial groups. Its expressions contain no parameters, outer references or subquery results.
//!
//! The API node encodes a [`tree::Program`]. A worker decodes it, compiles it into a [`Prepared`], and feeds the rows of each step to a
//! [`Runner`], which produces a [`Reply`]. Programs come from clients, so decoding bounds their size, depth and cost per row.

pub(crate) mod call_codec;
mod check;
mod condition;
pub mod cost;
mod encoding;
pub(crate) mod expr_codec;
mod prepared;
mod reply;
pub mod routine;
mod row_check;
mod row_expressions;
mod run;
mod sink;
pub mod skip;
mod source;
mod stored_test;
#[cfg(test)]
mod tests;
mod text_test;
pub mod tree;

pub use self::row_expressions::RowExpressions;
pub use self::{
    prepared::Prepared,
    reply::Reply,
    row_check::RowCheck,
    run::{Limits, NoPartners, POSITION_BYTES_MAX, Partners, Pushed, Runner},
};

/// Bytes of an encoded program.
pub const PROGRAM_BYTES_MAX: usize = 1 << 20;
/// Joins of a program.
pub const JOINS_MAX: usize = 32;

/// How a join treats a row and its partners.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JoinKind {
    /// One row for each partner, extended by the partner's columns.
    Inner,
    /// Likewise, and a row without partners is extended by NULLs.
    Left,
    /// The row itself, if it has a partner.
    Semi,
    /// The row itself, if it has no partner.
    Anti,
}

//! The result that a step collects.

use std::mem::take;

use super::Output;
use crate::{
    batch::Batch,
    codec::{put_batch, put_datum, put_length},
    error::{SqlError, codes},
    expression::{Context, Expr},
    group::Groups,
    sort::{SortKey, compare_rows, merge_sort},
    value::Datum,
};

/// The most that one row may add to the result, in bytes. It keeps a reply within the size of a message.
pub(super) const ROW_BYTES_MAX: usize = 16 << 20;
/// Counted for each encoded value and row, because they take much more memory once they are decoded.
const OVERHEAD: usize = 8;

#[derive(Debug)]
pub(super) enum Sink<'p> {
    /// Rows are encoded at once, which saves copying their values.
    Rows {
        values: &'p [Expr],
        encoded: Vec<u8>,
        len: usize,
    },
    Top(Top<'p>),
    Groups(Groups<'p>),
}

impl<'p> Sink<'p> {
    pub fn new(output: &'p Output) -> Sink<'p> {
        match output {
            Output::Rows(values) => Sink::Rows { values, encoded: Vec::new(), len: 0 },
            Output::Top { values, order, count } => Sink::Top(Top {
                values,
                order,
                count: *count as usize,
                rows: Batch::new(values.len()),
                is_pruned: false,
                bytes: 0,
                candidate: vec![Datum::Null; values.len()],
                is_key: order.iter().fold(vec![false; values.len()], |mut is_key, key| {
                    is_key[key.column] = true;
                    is_key
                }),
            }),
            Output::Groups(grouping) => Sink::Groups(Groups::new(grouping)),
        }
    }

    /// Adds a row. Returns the number of bytes copied.
    #[inline]
    pub fn push(&mut self, row: &[Datum], context: &Context<'_>) -> Result<usize, SqlError> {
        match self {
            Sink::Rows { values, encoded, len } => {
                let start = encoded.len();
                for value in *values {
                    match value {
                        Expr::Column(column, _) => put_datum(&row[*column], encoded),
                        _ => put_datum(&value.evaluate(row, context)?, encoded),
                    }
                    check_size(encoded.len() - start)?;
                }
                *len += 1;
                Ok(encoded.len() - start)
            }
            Sink::Top(top) => top.push(row, context),
            Sink::Groups(groups) => {
                let before = groups.bytes();
                groups.add(row, context)?;
                check_size(groups.bytes().saturating_sub(before))
            }
        }
    }

    pub fn len(&self) -> usize {
        match self {
            Sink::Rows { len, .. } => *len,
            Sink::Top(top) => top.rows.len(),
            Sink::Groups(groups) => groups.len(),
        }
    }

    #[inline]
    pub fn bytes(&self) -> usize {
        match self {
            Sink::Rows { values, encoded, len } => encoded.len() + len * (values.len() + 1) * OVERHEAD,
            Sink::Top(top) => top.bytes,
            Sink::Groups(groups) => groups.bytes(),
        }
    }

    /// Appends the result as a batch.
    pub fn encode(self, out: &mut Vec<u8>) {
        match self {
            Sink::Rows { values, encoded, len } => {
                put_length(values.len(), out);
                put_length(len, out);
                out.extend_from_slice(&encoded);
            }
            Sink::Top(mut top) => {
                top.prune();
                put_batch(&top.rows, out);
            }
            Sink::Groups(mut groups) => put_batch(&groups.take_partial(0..groups.len()), out),
        }
    }
}

#[inline]
fn check_size(bytes: usize) -> Result<usize, SqlError> {
    if bytes <= ROW_BYTES_MAX { Ok(bytes) } else { Err(too_large()) }
}

#[cold]
fn too_large() -> SqlError {
    let text =
        format!("Out of sort memory: a row that a data node returns can have at most {ROW_BYTES_MAX} bytes");
    SqlError::new(codes::OUT_OF_SORT_MEMORY, text)
}

/// The first `count` rows of an order, and some candidates that arrived since the last pruning.
#[derive(Debug)]
pub(super) struct Top<'p> {
    values: &'p [Expr],
    order: &'p [SortKey],
    count: usize,
    rows: Batch,
    /// Whether the first `count` rows are sorted, so that the last of them rejects later rows.
    is_pruned: bool,
    bytes: usize,
    /// Holds the sort keys of the current row.
    candidate: Vec<Datum>,
    /// For each value, whether the order has it.
    is_key: Vec<bool>,
}

impl Top<'_> {
    fn push(&mut self, row: &[Datum], context: &Context<'_>) -> Result<usize, SqlError> {
        let Some(last) = self.count.checked_sub(1) else { return Ok(0) };
        for key in self.order {
            self.values[key.column].evaluate_into(row, context, &mut self.candidate[key.column])?;
        }
        if self.is_pruned && compare_rows(&self.candidate, self.rows.row(last), self.order).is_ge() {
            return Ok(0);
        }
        let mut bytes = OVERHEAD;
        let columns = self.values.iter().zip(&mut self.candidate).zip(&self.is_key);
        self.rows.try_push(columns.map(|((expr, key), is_key)| {
            let value = if *is_key { take(key) } else { expr.evaluate(row, context)? };
            bytes = check_size(bytes + value.bytes())?;
            Ok::<_, SqlError>(value)
        }))?;
        self.bytes += bytes;
        if self.rows.len() / 2 >= self.count {
            self.prune();
        }
        Ok(bytes)
    }

    fn prune(&mut self) {
        if self.rows.len() <= self.count {
            return;
        }
        let compare = |a, b| compare_rows(self.rows.row(a), self.rows.row(b), self.order);
        let mut kept = Batch::with_capacity(self.rows.width(), self.rows.len());
        for index in merge_sort((0..self.rows.len()).collect(), compare).into_iter().take(self.count) {
            kept.push(self.rows.row_mut(index).iter_mut().map(take));
        }
        (self.bytes, self.rows, self.is_pruned) = (kept.bytes() + self.count * OVERHEAD, kept, true);
    }
}

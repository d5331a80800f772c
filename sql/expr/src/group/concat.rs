//! The state of GROUP_CONCAT in one group.

use std::{cmp::Ordering, mem::take};

use twofold_proto::wire::Reader;

use super::malformed;
use crate::{
    batch::Batch,
    codec::{put_batch, read_batch},
    error::{SqlError, codes},
    expression::Context,
    group::aggregate::{Aggregate, Concat},
    sort::merge_sort,
    value::Datum,
};

/// The values that may still appear in the result. Those that reach just past `max_bytes` are kept too, to show that the result
/// is cut.
#[derive(Debug, Default)]
pub(super) struct Pieces {
    pieces: Vec<Piece>,
    /// The length of the pieces with a separator after each.
    length: usize,
    /// The number of pieces after the last pruning.
    pruned: usize,
}

#[derive(Debug, Default)]
struct Piece {
    keys: Vec<Datum>,
    value: Vec<u8>,
}

impl Piece {
    fn bytes(&self) -> usize {
        size_of::<Piece>() + self.value.len() + self.keys.iter().map(Datum::bytes).sum::<usize>()
    }
}

fn options(aggregate: &Aggregate) -> &Concat {
    aggregate.concat.as_deref().expect("GROUP_CONCAT has options")
}

impl Pieces {
    /// Adds a value that is not NULL, with the sort keys of its row.
    pub fn add(
        &mut self,
        aggregate: &Aggregate,
        value: &Datum,
        row: &[Datum],
        context: &Context<'_>,
        bytes: &mut usize,
    ) -> Result<(), SqlError> {
        let concat = options(aggregate);
        let keys =
            concat.order.iter().map(|(key, _)| key.evaluate(row, context)).collect::<Result<_, _>>()?;
        self.push(concat, Piece { keys, value: value.clone().into_bytes() }, bytes);
        Ok(())
    }

    /// Adds the pieces of [`Pieces::into_partial`].
    pub fn merge(
        &mut self,
        aggregate: &Aggregate,
        encoded: &[u8],
        bytes: &mut usize,
    ) -> Result<(), SqlError> {
        let concat = options(aggregate);
        let batch = read_batch(&mut Reader::new(encoded, "GROUP_CONCAT")).ok();
        let mut batch =
            batch.filter(|batch| batch.width() == concat.order.len() + 1).ok_or_else(malformed)?;
        for index in 0..batch.len() {
            let [keys @ .., Datum::Binary(value)] = batch.row_mut(index) else { return Err(malformed()) };
            self.push(concat, Piece { keys: keys.iter_mut().map(take).collect(), value: take(value) }, bytes);
        }
        Ok(())
    }

    fn is_cut(&self, concat: &Concat) -> bool {
        self.length.saturating_sub(concat.separator.len()) > concat.max_bytes
    }

    fn push(&mut self, concat: &Concat, mut piece: Piece, bytes: &mut usize) {
        let adds_nothing = piece.value.is_empty() && concat.separator.is_empty() && !self.pieces.is_empty();
        if adds_nothing || concat.order.is_empty() && self.is_cut(concat) {
            return;
        }
        if piece.value.len() > concat.max_bytes {
            piece.value.truncate(concat.max_bytes + 1);
            piece.value.shrink_to_fit();
        }
        *bytes += piece.bytes();
        self.length += piece.value.len() + concat.separator.len();
        self.pieces.push(piece);
        // Waiting for the number of pieces to double keeps the cost per piece logarithmic.
        if self.length / 2 > concat.max_bytes && self.pieces.len() > 2 * self.pruned {
            *bytes -= self.prune(concat);
        }
    }

    /// Sorts the pieces and drops those that cannot appear in the result. Returns the bytes freed.
    fn prune(&mut self, concat: &Concat) -> usize {
        let mut pieces = take(&mut self.pieces);
        let compare = |a: usize, b: usize| {
            let keys = pieces[a].keys.iter().zip(&pieces[b].keys).zip(&concat.order);
            let mut orders = keys
                .map(|((a, b), (_, descending))| if *descending { b.sort_order(a) } else { a.sort_order(b) });
            orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
        };
        let mut freed = 0;
        self.length = 0;
        for index in merge_sort((0..pieces.len()).collect(), compare) {
            let piece = take(&mut pieces[index]);
            if self.is_cut(concat) {
                freed += piece.bytes();
            } else {
                self.length += piece.value.len() + concat.separator.len();
                self.pieces.push(piece);
            }
        }
        self.pruned = self.pieces.len();
        freed
    }

    pub fn into_partial(mut self, aggregate: &Aggregate) -> Datum {
        let concat = options(aggregate);
        self.prune(concat);
        let mut batch = Batch::with_capacity(concat.order.len() + 1, self.pieces.len());
        for Piece { keys, value } in self.pieces {
            batch.push(keys.into_iter().chain([Datum::Binary(value)]));
        }
        let mut encoded = Vec::new();
        put_batch(&batch, &mut encoded);
        Datum::Binary(encoded)
    }

    /// The result. `joined` counts the values in the results of all groups, as MySQL's warning does.
    pub fn finish(
        mut self,
        aggregate: &Aggregate,
        joined: &mut usize,
        context: &Context<'_>,
    ) -> Result<Datum, SqlError> {
        if self.pieces.is_empty() {
            return Ok(Datum::Null);
        }
        let concat = options(aggregate);
        self.prune(concat);
        *joined += self.pieces.len();
        let values: Vec<Vec<u8>> = self.pieces.into_iter().map(|piece| piece.value).collect();
        let mut result = values.join(&concat.separator[..]);
        let is_binary = aggregate.sql_type(context.parameters).is_binary();
        if result.len() > concat.max_bytes {
            let is_boundary = |end: &usize| is_binary || result[*end] & 0xc0 != 0x80;
            result.truncate((0..=concat.max_bytes).rfind(is_boundary).unwrap_or(0));
            context.warn(codes::CUT_BY_GROUP_CONCAT, format!("Row {joined} was cut by GROUP_CONCAT()"))?;
        }
        if is_binary {
            return Ok(Datum::Binary(result));
        }
        Ok(String::from_utf8(result).map_or_else(|error| Datum::Binary(error.into_bytes()), Datum::Text))
    }
}

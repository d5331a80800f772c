//! What a scan makes of its rows where it does not return them: groups, and aggregates of each.
//!
//! ```text
//! list:      aggregates, one after the other
//! aggregate: u8 what, u16 column
//!            1 rows (the column is 0), 2 values that are not NULL, 3 their sum, 4 the least, 5 the largest
//! ```
//!
//! Rows whose projected columns have the same bytes are one group. The result of a group is these values, then one for each aggregate:
//! of 1 and 2 an unsigned number; of 3 a float of floats, else the 16 bytes of [`crate::row::value::wide_bytes`]; of 4 and 5 the value itself, by the column's collation; NULL where
//! there was no value.
//!
//! A step of a scan answers its own groups: whoever asks puts together what several steps have said of one, by whatever else makes
//! groups one.

use crate::wire::{Malformed, Reader, Writer};

/// What becomes of the rows of a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Aggregate {
    /// How many there are.
    Rows,
    /// In how many the column is not NULL.
    Count(u16),
    /// The sum of a column of numbers, also of such as [`crate::row::value::wide_bytes`] writes.
    Sum(u16),
    /// The least value of the column.
    Min(u16),
    /// The largest.
    Max(u16),
}

impl Aggregate {
    /// Bytes of the encoding.
    const BYTES: usize = 3;

    /// Appends it.
    pub fn encode(self, out: &mut Vec<u8>) {
        let (what, column) = match self {
            Aggregate::Rows => (1, 0),
            Aggregate::Count(column) => (2, column),
            Aggregate::Sum(column) => (3, column),
            Aggregate::Min(column) => (4, column),
            Aggregate::Max(column) => (5, column),
        };
        out.put_u8(what);
        out.put_u16(column);
    }

    fn parse(reader: &mut Reader<'_>) -> Result<Aggregate, Malformed> {
        Ok(match (reader.u8()?, reader.u16()?) {
            (1, 0) => Aggregate::Rows,
            (2, column) => Aggregate::Count(column),
            (3, column) => Aggregate::Sum(column),
            (4, column) => Aggregate::Min(column),
            (5, column) => Aggregate::Max(column),
            _ => return Err(Malformed("aggregate")),
        })
    }
}

/// Encoded aggregates. There may be none: then there are groups alone.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Aggregates<'a>(pub &'a [u8]);

impl Aggregates<'_> {
    /// The aggregates.
    ///
    /// # Errors
    /// If one of them makes no sense.
    pub fn list(&self) -> Result<Vec<Aggregate>, Malformed> {
        let mut reader = Reader::new(self.0, "aggregate");
        let mut list = Vec::with_capacity(self.0.len() / Aggregate::BYTES);
        while !reader.is_empty() {
            list.push(Aggregate::parse(&mut reader)?);
        }
        Ok(list)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aggregates_survive_the_wire() {
        let all = [
            Aggregate::Rows,
            Aggregate::Count(1),
            Aggregate::Sum(u16::MAX),
            Aggregate::Min(3),
            Aggregate::Max(0),
        ];
        let mut bytes = Vec::new();
        all.iter().for_each(|aggregate| aggregate.encode(&mut bytes));
        assert_eq!(Aggregates(&bytes).list().as_deref(), Ok(&all[..]));
        assert!(Aggregates(&bytes[..4]).list().is_err());
        for odd in [[0, 0, 0], [1, 1, 0], [6, 0, 0]] {
            assert!(Aggregates(&odd).list().is_err(), "{odd:?}");
        }
    }
}

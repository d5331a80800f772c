//! What a query scan asks of a search index. It travels at the end of the scan's program.

use crate::wire::{Malformed, Reader, Writer};

/// The most terms of a search.
pub const TERMS_MAX: usize = 8192;

/// A term, or all terms with a prefix.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct SearchTerm {
    /// The term or prefix.
    pub key: Vec<u8>,
    /// Whether it is a prefix.
    pub is_prefix: bool,
    /// Whether rows without it are of no interest.
    pub is_required: bool,
    /// What each occurrence adds to a row's score.
    pub weight: f64,
}

impl SearchTerm {
    /// What this many occurrences add to a score. As in InnoDB, scores are sums of 32-bit floats.
    #[inline]
    pub fn score(&self, count: u32) -> f32 {
        (f64::from(count) * self.weight) as f32
    }
}

/// Selects the *candidates* of a scan: the rows with all required terms or, if there are none, with any term. A worker may add
/// other rows, so the program must test each row itself.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Search {
    /// The terms.
    pub terms: Vec<SearchTerm>,
    /// Set if the program keeps the rows with the highest scores. A row's score is then at most this number plus the
    /// [scores](SearchTerm::score) of its terms, added in their order.
    pub base_score: Option<f32>,
    /// Asks for numbers instead of rows. The reply has one row, with the number of rows that have each term and then that of all rows.
    pub counts: bool,
    /// Whether that sum is exactly the score of a row, which every call of MATCH in the program would compute.
    pub is_exact: bool,
    /// If the program keeps the rows that are nearest to a vector, that vector; otherwise empty.
    pub nearest_to: Vec<u8>,
}

impl Search {
    /// Appends it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u8(
            u8::from(self.counts) | u8::from(self.base_score.is_some()) << 1 | u8::from(self.is_exact) << 2,
        );
        out.put_block(&self.nearest_to);
        out.put_u32(self.base_score.unwrap_or(0.0).to_bits());
        out.put_u32(self.terms.len() as u32);
        for term in &self.terms {
            out.put_block(&term.key);
            out.put_u8(u8::from(term.is_prefix) | u8::from(term.is_required) << 1);
            out.put_u64(term.weight.to_bits());
        }
    }

    /// Reads it.
    pub fn parse(reader: &mut Reader<'_>) -> Result<Search, Malformed> {
        let (flags, nearest_to, base_score, count) =
            (reader.u8()?, reader.block()?.to_vec(), f32::from_bits(reader.u32()?), reader.u32()? as usize);
        if count > TERMS_MAX {
            return Err(Malformed("search: too many terms"));
        }
        if !nearest_to.is_empty() && super::vector::dimensions(&nearest_to).is_none() {
            return Err(Malformed("search: invalid vector"));
        }
        let term = |_| {
            let (key, flags, weight) =
                (reader.block()?.to_vec(), reader.u8()?, f64::from_bits(reader.u64()?));
            Ok(SearchTerm { key, is_prefix: flags & 1 != 0, is_required: flags & 2 != 0, weight })
        };
        let terms = (0..count).map(term).collect::<Result<_, Malformed>>()?;
        Ok(Search {
            terms,
            base_score: (flags & 2 != 0).then_some(base_score),
            counts: flags & 1 != 0,
            is_exact: flags & 4 != 0,
            nearest_to,
        })
    }
}

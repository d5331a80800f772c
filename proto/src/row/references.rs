//! The [references](crate::row::large) in a row.

use super::{RowRef, is_null, set_null, variable_range};
use crate::{
    catalog::schema::Place,
    row::large::Reference,
    wire::{Malformed, Writer},
};

impl<'a> RowRef<'a> {
    /// The reference that a column holds, if any.
    pub fn reference(&self, column: u16) -> Option<Reference> {
        let (bytes, true) = self.large_column(column)? else { return None };
        Reference::parse(bytes).ok()
    }

    /// The columns that hold references, ascending.
    pub fn references(&self) -> impl Iterator<Item = (u16, Reference)> + use<'a> {
        let row = *self;
        row.layout.large.iter().filter_map(move |&column| Some((column, row.reference(column)?)))
    }

    /// Whether any column holds a reference.
    #[inline]
    pub fn has_references(&self) -> bool {
        let has_null_bit = |&column: &u16| matches!(self.layout.places[usize::from(column)], Place::Variable { bit, .. } if is_null(self.body, bit));
        self.layout.large.iter().any(has_null_bit) && self.references().next().is_some()
    }

    /// The values that are in the row itself and could be replaced by references.
    pub fn movable_values(&self) -> impl Iterator<Item = (u16, &'a [u8])> + use<'a> {
        let row = *self;
        row.layout.large.iter().filter_map(move |&column| match row.large_column(column)? {
            (bytes, false) => Some((column, bytes)),
            (_, true) => None,
        })
    }

    /// The body, with these columns replaced by references.
    ///
    /// # Errors
    /// If the row is malformed.
    pub fn with_references(&self, references: &[(u16, Reference)]) -> Result<Vec<u8>, Malformed> {
        let mut body = self.body[..self.layout.variable_start].to_vec();
        for rank in 0..self.layout.variables {
            let replaced = references.iter().find_map(|(column, reference)| {
                match *self.layout.places.get(usize::from(*column))? {
                    Place::Variable { bit, rank: own, .. } if own == rank => Some((bit, reference)),
                    _ => None,
                }
            });
            match replaced {
                Some((bit, reference)) => {
                    let bytes = reference.to_bytes();
                    set_null(&mut body, bit, true);
                    body.put_varint(bytes.len() as u32);
                    body.put(&bytes);
                }
                None => {
                    let range = variable_range(self.layout, self.body, rank)?;
                    body.put(&self.body[range.start..range.content.end]);
                }
            }
        }
        Ok(body)
    }

    /// The body, with a column's reference replaced by its value. The layout stays that of this row.
    ///
    /// # Errors
    /// If the row is malformed, or the column has a fixed width.
    pub fn with_value(&self, column: u16, value: &[u8]) -> Result<Vec<u8>, Malformed> {
        let Some(&Place::Variable { bit, rank, .. }) = self.layout.places.get(usize::from(column)) else {
            return Err(Malformed("column index"));
        };
        let range = variable_range(self.layout, self.body, rank)?;
        let mut body = Vec::with_capacity(self.body.len() + value.len());
        body.put(&self.body[..range.start]);
        body.put_varint(value.len() as u32);
        body.put(value);
        body.put(&self.body[range.content.end..]);
        set_null(&mut body, bit, false);
        Ok(body)
    }

    /// The stored bytes and the null bit of a column that can hold a reference.
    fn large_column(&self, column: u16) -> Option<(&'a [u8], bool)> {
        let Place::Variable { bit, rank, is_large: true, .. } =
            *self.layout.places.get(usize::from(column))?
        else {
            return None;
        };
        let range = variable_range(self.layout, self.body, rank).ok()?;
        Some((&self.body[range.content], is_null(self.body, bit)))
    }
}

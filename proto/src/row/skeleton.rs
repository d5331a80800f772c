//! The part of a row that stays in memory while the row is on disk.

use super::{RowRef, is_null};
use crate::{
    schema::Place,
    wire::{Malformed, Reader, Writer},
};

impl RowRef<'_> {
    /// Appends a body of the same layout, with at most `kept[column]` bytes of each value. Other values are zero or empty.
    /// Null bits and references to large values are always kept.
    ///
    /// # Errors
    /// If the row is malformed.
    pub fn put_skeleton(&self, kept: &[usize], out: &mut Vec<u8>) -> Result<(), Malformed> {
        let (start, (fixed, variable)) = (out.len(), self.body.split_at(self.layout.variable_start));
        let mut variable = Reader::new(variable, "row");
        out.put(fixed);
        for (column, place) in self.layout.places.iter().enumerate() {
            let kept = kept.get(column).copied().unwrap_or(0);
            match *place {
                Place::Fixed { offset, width, .. } if kept < width => out[start + offset..][..width].fill(0),
                Place::Key(_) | Place::Fixed { .. } => {}
                Place::Variable { bit, .. } => {
                    let length = variable.varint()? as usize;
                    let kept = if is_null(fixed, bit) { length } else { kept.min(length) };
                    out.put_varint(kept as u32);
                    out.put(&variable.bytes(length)?[..kept]);
                }
            }
        }
        Ok(())
    }
}

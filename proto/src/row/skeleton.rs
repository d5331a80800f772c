//! Copies of a row without some of its values.

use super::{RowRef, is_null, set_null, skip_values};
use crate::{
    catalog::schema::Place,
    wire::{Malformed, Reader, Writer},
};

impl RowRef<'_> {
    /// Appends the part of it that stays in memory while it is on disk: a body of the same layout, with at most `kept[column]` bytes
    /// of each value. Other values are zero or empty. Null bits and references to large values are always kept.
    ///
    /// # Errors
    /// If the row is malformed.
    pub fn put_skeleton(&self, kept: &[usize], out: &mut Vec<u8>) -> Result<(), Malformed> {
        self.put_truncated(|column| kept.get(column).copied().unwrap_or(0), out)
    }

    /// Appends a body of the same layout, in which the values of dropped columns are zero or empty.
    ///
    /// # Errors
    /// If the row is malformed.
    pub fn put_without_dropped(&self, out: &mut Vec<u8>) -> Result<(), Malformed> {
        self.put_truncated(|_| usize::MAX, out)
    }

    fn put_truncated(&self, kept: impl Fn(usize) -> usize, out: &mut Vec<u8>) -> Result<(), Malformed> {
        let (start, (fixed, variable)) = (out.len(), self.body.split_at(self.layout.variable_start));
        let mut variable = Reader::new(variable, "row");
        out.resize(start + fixed.len(), 0);
        for (column, place) in self.layout.places.iter().enumerate() {
            let (Place::Fixed { bit, .. } | Place::Variable { bit, .. }) = *place else { continue };
            set_null(&mut out[start..], bit, is_null(fixed, bit));
            match *place {
                Place::Fixed { offset, width, .. } if kept(column) >= width => {
                    out[start + offset..][..width].copy_from_slice(&fixed[offset..][..width]);
                }
                Place::Key(_) | Place::Fixed { .. } => {}
                Place::Variable { skipped, .. } => {
                    skip_values(&mut variable, skipped)?;
                    out.resize(out.len() + usize::from(skipped), 0);
                    let length = variable.varint()? as usize;
                    let kept = if is_null(fixed, bit) { length } else { kept(column).min(length) };
                    out.put_varint(kept as u32);
                    out.put(&variable.bytes(length)?[..kept]);
                }
            }
        }
        out.resize(out.len() + usize::from(self.layout.trailing), 0);
        Ok(())
    }
}

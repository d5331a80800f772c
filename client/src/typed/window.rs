//! Decodes the integer fields of a batch's rows from a [`Window`].

use twofold_proto::{
    catalog::schema::Schema,
    row::{Accessor, RowRef},
};

use crate::record::{FieldType, INDIRECT, WINDOW_OFFSETS, Window};

/// The places of a record's integer fields in a window. It begins with a copy of the body's direct fields.
#[derive(Debug)]
pub(super) struct WindowLayout {
    /// The offset of each field. Those of other types have none.
    pub offsets: Vec<u16>,
    /// The bytes that are copied.
    copied: usize,
    /// The other integer fields, of the key or wider than their columns, which take 8 bytes each.
    converted: Vec<Accessor>,
}

impl WindowLayout {
    /// For fields with these columns and offsets in a body; `None` if they do not fit a window.
    pub fn new(
        schema: &Schema,
        fields: &[FieldType],
        columns: &[u16],
        direct: &[u32],
    ) -> Option<WindowLayout> {
        let end = |(field, &offset): (&FieldType, &u32)| {
            Some(field.integer.filter(|_| offset != INDIRECT)?.0 + offset as usize)
        };
        let copied = fields.iter().zip(direct).filter_map(end).max().unwrap_or(0);
        let (mut offsets, mut converted) = (Vec::new(), Vec::new());
        for ((field, &column), &offset) in fields.iter().zip(columns).zip(direct) {
            let offset = match field.integer {
                None => 0,
                Some(_) if offset != INDIRECT => offset as usize,
                Some(_) => {
                    converted.push(Accessor::new(schema, column));
                    copied + (converted.len() - 1) * size_of::<i64>()
                }
            };
            offsets.push((offset < WINDOW_OFFSETS).then_some(offset as u16)?);
        }
        Some(WindowLayout { offsets, copied, converted })
    }

    /// Fills a window from a row of the newest layout. Fails if some field needs [`RowRef::get`].
    #[inline(always)]
    pub fn fill(&self, row: &RowRef<'_>, window: &mut Window) -> Option<()> {
        let (copy, rest) = window.split_at_mut_checked(self.copied)?;
        copy.copy_from_slice(row.body().get(..self.copied)?);
        for (accessor, place) in self.converted.iter().zip(rest.as_chunks_mut().0) {
            *place = accessor.integer(row)?.to_le_bytes();
        }
        Some(())
    }
}

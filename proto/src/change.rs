//! Row images as the change stream reads them. See `docs/internals/change-stream.md`.
//!
//! From cluster version 10, the primary can append *notes* to an [`Image`]. Replicas log them, and only the stream uses them.
//!
//! ```text
//! notes   u32 length, u64 stamp, u64 previous stamp, the values of the primary key
//! ```

use crate::{
    key::decode_key,
    message::Image,
    replication::Stamp,
    row::RowRef,
    schema::Schema,
    value::{Value, ValueRef},
    wire::{Malformed, Reader, Writer, put_block_with},
};

/// The facts about a write that its image lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Notes<'a> {
    /// Set for a local write to an active-active table.
    pub stamp: Stamp,
    /// The stamp of the version that the write replaced.
    pub previous: Stamp,
    /// For a key that [holds sort keys](Schema::has_collated_key): its former values, if the change deletes or respells it.
    pub key_values: &'a [u8],
}

/// A row's new state, or its deletion.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RowChange<'a> {
    /// The table, key and row.
    pub image: Image<'a>,
    /// Usually empty.
    pub notes: Notes<'a>,
}

impl Notes<'_> {
    /// The bytes that they add to an image.
    #[inline]
    pub fn bytes(&self) -> usize {
        if self.stamp == Stamp::NONE && self.key_values.is_empty() { 0 } else { 20 + self.key_values.len() }
    }
}

impl<'a> RowChange<'a> {
    /// Appends the change. [`Image::parse`] reads it too.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        self.image.encode(out);
        if self.notes.bytes() > 0 {
            out[start + Image::FLAGS_OFFSET] |= Image::HAS_NOTES;
            put_block_with(out, |out| {
                out.put_u64(self.notes.stamp.0);
                out.put_u64(self.notes.previous.0);
                out.put(self.notes.key_values);
            });
        }
    }

    /// Reads one change.
    #[inline]
    pub fn parse(reader: &mut Reader<'a>) -> Result<RowChange<'a>, Malformed> {
        let (image, notes) = Image::parse_with_notes(reader)?;
        if notes.is_empty() {
            return Ok(RowChange { image, notes: Notes::default() });
        }
        let mut notes = Reader::new(notes, "notes");
        let (stamp, previous) = (Stamp(notes.u64()?), Stamp(notes.u64()?));
        Ok(RowChange { image, notes: Notes { stamp, previous, key_values: notes.rest() } })
    }

    /// The new row; `None` for a deletion.
    pub fn row(&self, schema: &'a Schema) -> Result<Option<RowRef<'a>>, Malformed> {
        let Image { schema_version, key, row, .. } = self.image;
        row.map(|(_, body)| RowRef::new(schema, schema_version.into(), key, body)).transpose()
    }

    /// The values of the primary key, in its order and as they were written.
    pub fn key_values(&self, schema: &Schema) -> Result<Vec<Value>, Malformed> {
        if !schema.has_collated_key() {
            return decode_key(schema, self.image.key);
        }
        let (row, mut noted) =
            (self.row(schema)?, Reader::new(self.notes.key_values, "key of a deleted row"));
        let value = |&column: &u16| row.map_or_else(|| ValueRef::parse(&mut noted), |row| row.get(column));
        schema.primary_key.iter().map(value).map(|value| value.map(ValueRef::into_owned)).collect()
    }
}

/// Reads consecutive changes, up to the first malformed one.
pub fn row_changes(bytes: &[u8]) -> impl Iterator<Item = Result<RowChange<'_>, Malformed>> {
    let mut reader = Reader::new(bytes, "row change");
    std::iter::from_fn(move || {
        let change = (!reader.is_empty()).then(|| RowChange::parse(&mut reader))?;
        Some(change.inspect_err(|_| reader = Reader::new(&[], "row change")))
    })
}

/// The [`Notes::key_values`] for deleting this row.
pub fn key_note(row: &RowRef<'_>) -> Result<Vec<u8>, Malformed> {
    let mut note = Vec::new();
    if row.schema().has_collated_key() {
        for &column in &row.schema().primary_key {
            row.get(column)?.encode(&mut note);
        }
    }
    Ok(note)
}

impl Schema {
    /// Whether the encoded key holds a sort key, from which the text cannot be recovered.
    pub fn has_collated_key(&self) -> bool {
        self.primary_key.iter().any(|&column| !self.columns[usize::from(column)].collation.is_binary())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        collation::Collation,
        row::encode_row,
        schema::{Column, ColumnType, Table},
    };

    #[test]
    fn a_deletion_keeps_the_spelling_of_its_key() {
        let name = Column::new("name", ColumnType::Text { max_chars: 9 }).with_collation(Collation::AiCi);
        let schema = Schema::new(Table::new("t", vec![name], vec![0])).unwrap();
        let (key, body) = encode_row(&schema, &["Émile".into()]).unwrap();
        let key_values = &key_note(&RowRef::new(&schema, 1, &key, &body).unwrap()).unwrap();
        let image = Image { table: schema.id, schema_version: 1, tag: 7, key: &key, row: None };
        let change = RowChange { image, notes: Notes { key_values, ..Notes::default() } };
        let mut bytes = Vec::new();
        change.encode(&mut bytes);

        assert_eq!(row_changes(&bytes).collect::<Vec<_>>(), [Ok(change)]);
        assert_eq!(change.key_values(&schema), Ok(vec!["Émile".into()]));
        let mut reader = Reader::new(&bytes, "image");
        assert_eq!((Image::parse(&mut reader), reader.is_empty()), (Ok(image), true));
    }
}

//! Row images as the change stream reads them. See `docs/internals/change-stream.md`.
//!
//! The primary can append *notes* to an [`Image`]. Replicas log them, and only the stream uses them.
//!
//! ```text
//! notes   u32 length, u64 stamp, u64 previous stamp, optional before-image, the values of the primary key
//! before  0xfe if there was no row; or 0xff, u16 schema version, u32 length, body
//! events  0xfd and the keyspace events of a Redis key, in place of the values of the primary key
//! ```
//!
//! Before-images exist while the binary log is enabled. No encoded
//! value starts with the first byte of one, or of an event.

use crate::{
    catalog::{replication::Stamp, schema::Schema},
    message::Image,
    row::{
        RowRef,
        key::decode_key,
        value::{Value, ValueRef},
    },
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

/// The committed row that a write has replaced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BeforeImage<'a> {
    /// The key had no row.
    Absent,
    /// It had this one, which may have expired.
    Row {
        /// The version by which its body is laid out.
        schema_version: u16,
        /// Its body.
        body: &'a [u8],
    },
}

impl<'a> BeforeImage<'a> {
    const ABSENT: u8 = 0xfe;
    const ROW: u8 = 0xff;

    /// The [`Notes::key_values`] that hold this image and the values of a key.
    pub fn followed_by(self, key_values: &[u8]) -> Vec<u8> {
        let BeforeImage::Row { schema_version, body } = self else {
            return [&[BeforeImage::ABSENT], key_values].concat();
        };
        let mut out = Vec::with_capacity(size_of::<u64>() + body.len() + key_values.len());
        out.put_u8(BeforeImage::ROW);
        out.put_u16(schema_version);
        out.put_block(body);
        out.put(key_values);
        out
    }

    /// Separates [`Notes::key_values`] into the image, if there is one, and the values of the key.
    pub fn split(noted: &'a [u8]) -> Result<(Option<BeforeImage<'a>>, &'a [u8]), Malformed> {
        match noted {
            [BeforeImage::ABSENT, rest @ ..] => Ok((Some(BeforeImage::Absent), rest)),
            [BeforeImage::ROW, rest @ ..] => {
                let mut reader = Reader::new(rest, "before-image");
                let image = BeforeImage::Row { schema_version: reader.u16()?, body: reader.block()? };
                Ok((Some(image), reader.rest()))
            }
            _ => Ok((None, noted)),
        }
    }
}

/// The first byte of the keyspace events in [`Notes::key_values`].
pub const EVENTS_MARK: u8 = 0xfd;

/// Encoded changes without their before-images and keyspace events, which only the API nodes use.
pub fn without_before_images(changes: Vec<u8>) -> Result<Vec<u8>, Malformed> {
    let has_image = |change: RowChange<'_>| change.notes.key_values.first() >= Some(&EVENTS_MARK);
    if !row_changes(&changes).flatten().any(has_image) {
        return Ok(changes);
    }
    let mut out = Vec::with_capacity(changes.len());
    for change in row_changes(&changes) {
        let RowChange { image, notes } = change?;
        let key_values = match BeforeImage::split(notes.key_values)?.1 {
            [EVENTS_MARK, ..] => &[],
            values => values,
        };
        RowChange { image, notes: Notes { key_values, ..notes } }.encode(&mut out);
    }
    Ok(out)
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
        self.primary_key.iter().any(|&column| !self.column(column).collation.is_binary())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        catalog::{Column, Table, schema::ColumnType},
        row::{collation::Collation, encode_row},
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

        for before in [BeforeImage::Absent, BeforeImage::Row { schema_version: 1, body: &body }] {
            let (noted, mut logged) = (before.followed_by(key_values), Vec::new());
            assert_eq!(BeforeImage::split(&noted), Ok((Some(before), &key_values[..])));
            RowChange { image, notes: Notes { key_values: &noted, ..Notes::default() } }.encode(&mut logged);
            assert_eq!(without_before_images(logged), Ok(bytes.clone()));
        }
    }
}

//! Erases the values of dropped columns, which rows keep until they are written again.

use std::collections::{BTreeMap, BTreeSet};

use twofold_proto::{
    catalog::schema::Schema,
    error::Error,
    ids::TableId,
    message::{Catalog, Image},
    operation::change::{RowChange, row_changes},
};

use crate::rows;

/// The tables of a stream that have dropped columns.
pub(crate) struct Eraser(BTreeMap<TableId, Schema>);

impl Eraser {
    pub fn new(catalog: &Catalog, selected: &BTreeSet<TableId>) -> Result<Eraser, Error> {
        let tables =
            catalog.tables.iter().filter(|table| selected.contains(&table.id) && table.oldest_version() > 1);
        tables.map(|table| Ok((table.id, rows::schema(table.clone())?))).collect::<Result<_, _>>().map(Eraser)
    }

    /// The same row changes, in which those values are zero or empty.
    pub fn erase(&self, changes: Vec<u8>) -> Result<Vec<u8>, Error> {
        if self.0.is_empty() {
            return Ok(changes);
        }
        let (mut erased, mut body) = (Vec::with_capacity(changes.len()), Vec::new());
        for change in row_changes(&changes) {
            let change = change?;
            let is_older =
                |schema: &&Schema| u32::from(change.image.schema_version) < schema.oldest_version();
            let schema = self.0.get(&change.image.table).filter(is_older);
            match schema.map(|schema| change.row(schema)).transpose()?.flatten() {
                Some(row) => {
                    body.clear();
                    row.put_without_dropped(&mut body)?;
                    let row = change.image.row.map(|(expiry, _)| (expiry, &body[..]));
                    RowChange { image: Image { row, ..change.image }, ..change }.encode(&mut erased);
                }
                None => change.encode(&mut erased),
            }
        }
        Ok(erased)
    }
}

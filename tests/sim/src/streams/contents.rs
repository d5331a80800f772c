//! What a cluster holds, from a replayed stream or straight from its workers, in a form that does not depend on IDs.

use std::collections::{BTreeMap, BTreeSet};

use twofold_proto::{
    catalog::{
        mysql_replication::{LOG_TABLE, is_logged},
        schema::Schema,
    },
    ids::{Epoch, TableId},
    message::{Catalog, Image},
    operation::change::{BeforeImage, Notes, RowChange, row_changes},
    row::check_row,
    time::ClusterTime,
};
use twofold_stream::{Event, rows};

use crate::world::{World, process::Process, trace::Digest};

/// The number of rows and the sum of their digests, by the name of a table, of a unique index or of a table's large values.
pub type Summary = BTreeMap<String, (usize, u64)>;

/// A catalog and its rows. Rows that expire are left out, because each cluster purges them in its own time.
#[derive(Clone, Default)]
pub struct Contents {
    pub catalog: Catalog,
    schemas: BTreeMap<TableId, Schema>,
    pub rows: BTreeMap<TableId, BTreeMap<Vec<u8>, u64>>,
    /// The rows that the latest epoch has changed.
    changed: (Epoch, BTreeSet<(TableId, Vec<u8>)>),
    /// `None` if its feed omits them.
    pub checked_before_images: Option<u64>,
}

/// `None` for a deletion or a row that expires.
pub fn digest(image: &Image<'_>) -> Option<u64> {
    let (_, body) = image.row.filter(|(expiry, _)| expiry.0 == 0)?;
    let mut digest = Digest::default();
    digest.add_bytes(image.key);
    digest.add_bytes(body);
    Some(digest.value())
}

impl Contents {
    /// The rows at the primaries.
    pub fn stored(world: &World) -> Contents {
        let client = world.processes().iter().find_map(Process::client_machine);
        let catalog = client.map(|client| (**client.catalog()).clone()).unwrap_or_default();
        let mut contents = Contents { catalog, ..Contents::default() };
        for stored in world.primary_rows() {
            let row = Some((stored.expiry, &stored.body[..]));
            contents.put(&Image { table: stored.table, schema_version: 0, tag: 0, key: &stored.key, row });
        }
        contents
    }

    fn put(&mut self, image: &Image<'_>) {
        let rows = self.rows.entry(image.table).or_default();
        match digest(image) {
            Some(digest) => rows.insert(image.key.to_vec(), digest),
            None => rows.remove(image.key),
        };
    }

    /// The binary log takes a row's old values from its first change in an epoch. They must be those that the stream has had.
    fn check_before_image(&mut self, epoch: Epoch, image: &Image<'_>, before: Option<BeforeImage<'_>>) {
        let table =
            self.catalog.table_by_id(image.table).filter(|table| is_logged(table.purpose(), &table.name));
        let (Some(table), Some(_)) = (table, self.catalog.table(LOG_TABLE)) else { return };
        if std::mem::replace(&mut self.changed.0, epoch) != epoch {
            self.changed.1.clear();
        }
        if !self.changed.1.insert((image.table, image.key.to_vec())) {
            return;
        }
        let noted = match before
            .unwrap_or_else(|| panic!("{image:?} of `{}` has no before-image in epoch {epoch}", table.name))
        {
            BeforeImage::Row { body, .. } => digest(&Image { row: Some((ClusterTime(0), body)), ..*image }),
            BeforeImage::Absent => None,
        };
        // A row that is not known may be one that expires.
        if let Some(&known) = self.rows.get(&image.table).and_then(|rows| rows.get(image.key)) {
            assert_eq!(noted, Some(known), "the before-image of {image:?} in epoch {epoch}");
            self.checked_before_images = self.checked_before_images.map(|count| count + 1);
        }
    }

    pub fn apply(&mut self, event: &Event) {
        match event {
            Event::Schema { delta, .. } => {
                delta.apply(&mut self.catalog).expect("schema changes follow each other");
                let schemas =
                    self.catalog.stored().map(|table| rows::schema(table.into_owned()).expect("it is valid"));
                self.schemas = schemas.map(|schema| (schema.id, schema)).collect();
            }
            Event::Copy(rows) | Event::Changes { rows, .. } => {
                let mut ids = BTreeSet::new();
                for change in row_changes(rows).map(|change| change.expect("it is well formed")) {
                    let (image, schema) = (change.image, &self.schemas[&change.image.table]);
                    if let Some((_, body)) = image.row {
                        check_row(schema, image.schema_version.into(), image.key, body)
                            .expect("a row fits the stream's catalog");
                    }
                    let (before, key_values) =
                        BeforeImage::split(change.notes.key_values).expect("it is well formed");
                    let change = RowChange { image, notes: Notes { key_values, ..change.notes } };
                    change.key_values(schema).expect("every change has its key");
                    // Each row of this table is written once.
                    assert!(
                        schema.name != "ids" || ids.insert(image.key),
                        "a stream repeats a change within one event"
                    );
                    match (event, self.checked_before_images) {
                        (Event::Changes { epoch, .. }, Some(_)) => {
                            self.check_before_image(*epoch, &image, before)
                        }
                        _ => assert_eq!(before, None, "only the binary log gets before-images"),
                    }
                    self.put(&image);
                }
            }
            Event::Checkpoint { .. } | Event::Applied { .. } => {}
        }
    }

    pub fn summary(&self) -> Summary {
        let mut summary = Summary::new();
        for table in self
            .catalog
            .tables
            .iter()
            .filter(|table| !table.purpose().is_hidden() && !table.purpose().is_cluster_local())
        {
            let public = table.indexes.iter().filter(|index| index.is_public());
            let entries = public.filter_map(|index| Some((index.entry_table_id()?, &*index.name)));
            let parts = self.catalog.parts.get(&table.id).map(|&parts| (parts, "parts"));
            for (id, name) in entries.chain(parts).chain([(table.id, "rows")]) {
                let digests = self.rows.get(&id).into_iter().flat_map(|rows| rows.values());
                let sum =
                    digests.fold((0, 0u64), |(count, sum), digest| (count + 1, sum.wrapping_add(*digest)));
                summary.insert(format!("{} version {} {name}", table.name, table.newest_version()), sum);
            }
        }
        summary
    }
}

//! Conversions between [`Definitions`] and [`Catalog`], whose encodings they share.

use std::{convert::Infallible, sync::Arc};

use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};

use super::{Definitions, Header, Index, Table};
use crate::{
    catalog::{
        copies::copies_table,
        delta::TableEntry,
        replication::{Replication, stamps_table},
    },
    format::{ClusterVersion, definition::encoded_len_max, v3::Layout},
    ids::TableId,
    message::Catalog,
    row::large::parts_table,
    wire::{Malformed, Reader},
};

pub(super) fn encoded_len(value: &impl Encode<()>) -> usize {
    struct Counter(usize);

    impl encode::Write for Counter {
        type Error = Infallible;

        fn write_all(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
            self.0 += bytes.len();
            Ok(())
        }
    }

    let mut counter = Counter(0);
    minicbor::encode(value, &mut counter).expect("counting cannot fail");
    counter.0
}

/// At least a table's share of an encoded [`Catalog`], which repeats its ID as the key of up to three maps.
pub(super) fn entry_bytes(entry: &TableEntry) -> usize {
    let TableEntry { table, first_id, parts, constraints } = entry;
    encoded_len_max(table) + encoded_len(&(first_id, parts, constraints)) + 3 * encoded_len(&table.id)
}

/// The tables of a table's indexes, copies, large values and stamps, which have its durability.
pub(crate) fn internal_tables(
    table: &Table,
    parts: Option<TableId>,
    replication: &Replication,
) -> Vec<Table> {
    let entries = table.indexes.iter().filter_map(Index::entry_table);
    let parts = parts.map(|id| Table { storage: table.storage, ..parts_table(id) });
    let stamps = replication.active.get(&table.id).map(|active| stamps_table(table, active.stamps));
    let all = entries.chain(copies_table(table)).chain(parts).chain(stamps);
    all.map(|internal| Table { durability: table.durability, ..internal }).collect()
}

impl Definitions {
    /// The definitions of `catalog`. They share those that are unchanged with `self`.
    #[must_use]
    pub fn replaced_by(&self, catalog: &Catalog) -> Definitions {
        let mut new = self.clone();
        *new = Header {
            version: catalog.version,
            next_table: catalog.next_table,
            identity: catalog.identity,
            failed_builds: catalog.failed_builds.clone(),
            closed: catalog.closed.clone(),
            replication: Arc::new(catalog.replication.clone()),
            globals: Arc::new(catalog.globals.clone()),
            sql: catalog.sql,
        };
        let mut ids: Vec<TableId> = catalog.tables.iter().map(|table| table.id).collect();
        ids.sort_unstable();
        self.tables.keys().filter(|id| ids.binary_search(id).is_err()).for_each(|&id| new.remove(id));
        catalog.tables.iter().for_each(|table| new.insert(catalog.entry(table)));
        new.edit_views(|views| *views = catalog.views.iter().cloned().map(Arc::new).collect());
        new.edit_programs(|programs| *programs = catalog.programs.iter().cloned().map(Arc::new).collect());
        new
    }

    /// The stored form. This copies every definition.
    pub fn to_catalog(&self) -> Catalog {
        let Header { version, next_table, identity, failed_builds, closed, replication, globals, sql } =
            self.header.clone();
        let mut catalog = Catalog {
            version,
            next_table,
            identity,
            failed_builds,
            closed,
            replication: Arc::unwrap_or_clone(replication),
            globals: Arc::unwrap_or_clone(globals),
            sql,
            views: self.views().iter().map(|view| (**view).clone()).collect(),
            programs: self.programs().iter().map(|program| (**program).clone()).collect(),
            ..Catalog::default()
        };
        self.tables().for_each(|table| catalog.insert(table.entry()));
        catalog
    }

    /// Like [`Definitions::to_catalog`], but only the first call after a change makes a copy.
    pub fn catalog(&self) -> &Arc<Catalog> {
        self.catalog.get_or_init(|| Arc::new(self.to_catalog()))
    }

    /// An upper bound of its encoded size.
    pub fn encoded_bytes_max(&self) -> usize {
        /// The format's header, the numbers, and the lengths of the lists.
        const FIXED_BYTES: usize = 128;
        let header = encoded_len(&self.failed_builds)
            + encoded_len(&self.closed)
            + encoded_len(&*self.replication)
            + encoded_len(&*self.globals)
            + encoded_len(&self.sql);
        FIXED_BYTES + header + self.table_bytes + self.views.bytes + self.programs.bytes
    }
}

impl From<&Catalog> for Definitions {
    fn from(catalog: &Catalog) -> Definitions {
        Definitions::default().replaced_by(catalog)
    }
}

impl<C: AsRef<ClusterVersion>> Encode<C> for Definitions {
    fn encode<W: encode::Write>(
        &self,
        out: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        self.to_catalog().encode(out, context)
    }
}

impl<'b, C: AsRef<ClusterVersion>> Decode<'b, C> for Definitions {
    fn decode(decoder: &mut Decoder<'b>, context: &mut C) -> Result<Definitions, decode::Error> {
        Ok(Definitions::from(&Catalog::decode(decoder, context)?))
    }
}

impl Layout for Definitions {
    fn write_v3(&self, out: &mut Vec<u8>) {
        self.to_catalog().write_v3(out);
    }

    fn read_v3(reader: &mut Reader<'_>) -> Result<Definitions, Malformed> {
        Ok(Definitions::from(&Catalog::read_v3(reader)?))
    }
}

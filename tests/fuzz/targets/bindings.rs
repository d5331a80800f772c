//! The packed requests of the language bindings. They are parsed and converted, but never sent.

#![no_main]

use std::sync::LazyLock;

use twofold_bindings::{Connection, Handle, Table, Transaction, packed};
use twofold_client::{Cluster, Column};
use twofold_client_driver::handle::{self, HandedOut, SharedTables};
use twofold_cluster_client::tables::Tables;
use twofold_expr::types::SqlType;
use twofold_proto::{
    catalog::{self, DeclaredType, schema::ColumnType},
    ids::TableId,
    message::Catalog,
    wire::Writer,
};

/// The types of the columns `a`, `b` and so on.
const TYPES: &str = "int mediumint year bit(9) decimal(6,2) decimal(65,30) float char(3) binary(3) json date datetime(3) \
                     timestamp time(2)";

/// A connection and its table.
static HANDLES: LazyLock<[Handle; 2]> = LazyLock::new(|| {
    let columns = ('a'..).zip(TYPES.split(' ')).map(|(name, declared)| {
        let column =
            Column { declared_type: DeclaredType::named(declared), ..Column::new(name, ColumnType::U8) };
        Column { column_type: SqlType::of(&column).column_type(), nullable: name != 'a', ..column }
    });
    let table = catalog::Table { id: TableId(1), ..catalog::Table::new("t", columns.collect(), vec![0]) };
    let catalog = Catalog { version: 1, tables: vec![table], next_table: 2, ..Catalog::default() };
    let tables = SharedTables::new();
    tables.publish(Tables::new(1, &catalog, 8).unwrap());
    let (client, _) = handle::Handle::new(tables, HandedOut::default());

    let runtime = twofold_runtime::thread::runtime().unwrap().handle().clone();
    let connection = Handle::new(Connection::by_hand(Cluster::by_hand(client, 1), runtime));
    [connection, Handle::new(Table::open(connection.get().unwrap(), "t", &[]).unwrap())]
});

/// An update for each column, role and type of value.
fn seeds() -> Vec<Vec<u8>> {
    let update = |column: u8, role: u8, tag: u8| {
        let mut out = vec![4];
        out.put_u64(HANDLES[0].0);
        out.put(&[0, 1, 0, 0, 0]);
        out.put_u64(HANDLES[1].0);
        out.put(&[5, 1, 0, 0, 0, 1]);
        out.put_u64(7);
        out.put_u32(1);
        out.put_block(&[column]);
        out.put(&[role, tag]);
        out.put_block(b"1.25");
        out
    };
    (b'a'..=b'n').flat_map(|column| (0..33).map(move |case| update(column, case % 3, case / 3))).collect()
}

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |request: &[u8]| {
    // These commands would close the fixture.
    if !matches!(request.first(), Some(1 | 2)) {
        let transaction = Handle::new(Transaction::begin(HANDLES[0].get().unwrap(), false).unwrap());
        drop(packed::request(request, packed::Dialect::Java));
        // The request can have created the next handle.
        Handle(transaction.0 + 1).release();
        transaction.release();
    }
});

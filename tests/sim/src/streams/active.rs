//! The table and the writers of active-active sites.

use twofold_proto::{
    catalog::{
        Column, Table,
        schema::{ColumnType, Schema},
    },
    error::Error,
    operation::{Operation, OperationKind},
    random::Random,
    row::{collation::Collation, value::Value},
    time::{ClusterTime, Duration},
};
use twofold_stream::{
    Host,
    replication::{admin, link, purge_tombstones},
    rows,
};

use super::{Shared, pause, port::Port};

pub const TABLE: &str = "shared";
/// Shorter than the cuts of links and the skew of clocks.
const GRACE: Duration = Duration::from_secs(2);

fn definition() -> Table {
    let name = Column::new("name", ColumnType::Text { max_chars: 4 }).with_collation(Collation::AiCi);
    Table::new(
        TABLE,
        vec![name, Column::new("id", ColumnType::U64), Column::new("value", ColumnType::U64)],
        vec![0, 1],
    )
}

fn write(schema: &Schema, id: u64, random: &mut Random) -> Result<Operation, Error> {
    rows::write(
        schema,
        &[(*random.pick(&["e", "É"])).into(), Value::UInt(id), Value::UInt(random.next_u64())],
    )
}

/// Creates the table with some rows that differ between the sites, and enables it.
pub async fn prepare(port: &Port, site: u8, random: &mut Random) -> Result<(), Error> {
    let schema = rows::ensure_table(port, definition()).await?;
    for _ in 0..8 {
        rows::transact(port, &[write(&schema, random.below(16), random)?]).await?;
    }
    admin::enable(port, site, &[TABLE.into()], GRACE).await
}

/// Writes and deletes until the run ends. The keys move on, so that a wrong result is not overwritten.
pub async fn work(port: Port, shared: Shared, mut random: Random) {
    while !shared.borrow().is_ending {
        pause(&port, &mut random, 150).await;
        let Ok(schema) = rows::ensure_table(&port, definition()).await else { continue };
        let mut operations = Vec::new();
        for _ in 0..random.between(1, 3) {
            let id = port.now().0 / 300_000_000 + random.below(8);
            let mut operation = write(&schema, id, &mut random).expect("the row fits");
            match random.below(8) {
                0..3 => (operation.kind, operation.row) = (OperationKind::Delete, None),
                3 => operation.expiry = Some(ClusterTime(port.time().0 + random.between(1, 2000))),
                _ => {}
            }
            operations.push(operation);
        }
        // Only the writes that the stream ships count.
        _ = rows::transact(&port, &operations).await;
    }
}

pub async fn purge(port: Port, shared: Shared, mut random: Random) {
    loop {
        pause(&port, &mut random, 1500).await;
        if purge_tombstones(&port).await.is_ok_and(|count| count > 0) {
            shared.borrow_mut().mark("a tombstone was purged");
        }
        if link::list(&port).await.is_ok_and(|links| links.iter().any(|link| link.conflicts > 0)) {
            shared.borrow_mut().mark("a conflict was counted");
        }
    }
}

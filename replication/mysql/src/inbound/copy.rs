//! Copies rows. Readers turn ranges of the source's tables into INSERT statements, and writers run those.
//!
//! The tables get their names once all are complete, so that nobody reads a part of one.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures_util::future::{try_join, try_join_all};
use mysql_async::prelude::Queryable;
use tokio::sync::{Mutex, mpsc};
use twofold_binlog::{
    object::Kind,
    table::{Table, qualified},
};
use twofold_expr::types::SqlType;
use twofold_proto::{catalog::schema::Schema, ids::PartitionId};
use twofold_sql_accounts::name::{TableName, quoted};

use super::{
    Console, Session, WRITER_SETTINGS,
    batcher::{Batcher, Rows},
    inventory::{Server, SourceTable},
    link::superseded,
    objects::{self, Definition},
    snapshot::Snapshots,
    source::{Source, cells},
    values::{Partitioner, put_row, select},
    writer,
};
use crate::{Error, Result};

/// A table with an integer key is read in ranges of about this many rows.
const RANGE_ROWS: u64 = 250_000;
/// The text that all readers together hold back, to group rows by partition. More costs as much in cache misses as it saves.
const HELD_BYTES: usize = 8 << 20;
const WRITE_ATTEMPTS: u32 = 60;
const WRITE_PAUSE: Duration = Duration::from_millis(500);
/// Begins the name of a table while it is being filled.
pub(super) const STAGING_PREFIX: &str = "#twofold-copy-";
const INSERT: &str = "INSERT";
const ALL: &str = " WHERE TRUE";

/// A table, and the rows that have been read from it.
struct Copied {
    /// The table that takes the rows.
    table: Table,
    /// The same under its name at the source.
    original: Table,
    schema: Arc<Schema>,
    rows: Cell<u64>,
}

struct Batch<'a> {
    of: &'a Copied,
    sql: String,
    rows: u64,
}

/// Creates the objects, and fills the tables from the snapshots. Returns the number of rows once they are on disk, and a message for
/// each view or event that does not load.
///
/// An applier specifies its generation, and a locking query that must find a row in each transaction, so that it writes nothing once
/// it has been replaced.
pub(super) async fn copy(
    console: &dyn Console,
    session: Server<'_>,
    snapshots: &mut Snapshots,
    definitions: &[Definition],
    tables: &[SourceTable],
    applier: Option<(u64, &str)>,
) -> Result<(u64, Vec<String>)> {
    let (generation, fence) =
        (applier.map_or(0, |(generation, _)| generation), applier.map(|(_, fence)| fence));
    let staging = |(table, at): (&SourceTable, usize)| {
        (
            table.name.clone(),
            TableName { table: format!("{STAGING_PREFIX}{generation}-{at}"), ..table.name.clone() },
        )
    };
    let staged: BTreeMap<_, _> = tables.iter().zip(0..).map(staging).collect();
    let (first, last) = definitions.split_at(definitions.partition_point(|it| it.object.kind <= Kind::Table));
    let first = first.iter().filter_map(|it| match it.object.kind {
        Kind::Table => Some(it.renamed(staged.get(&it.object.name)?)),
        _ => Some(it.clone()),
    });
    objects::create_all(console, session, &first.collect::<Vec<_>>()).await?;
    // The handle's catalog is as new as the session's after this.
    twofold_stream::host::patch(console.handle(), |_| Ok(())).await?;
    let (mut rows, mut tables) = (0, Vec::from_iter(tables));
    // Another connection could queue behind the writers that wait for these locks.
    if let Some(locker) = snapshots.locker.take() {
        let locked: Vec<_> = tables.extract_if(.., |table| table.engine != "InnoDB").collect();
        rows += copy_rows(console, vec![locker], &locked, &staged, fence).await?;
    }
    rows += copy_rows(console, std::mem::take(&mut snapshots.readers), &tables, &staged, fence).await?;
    if !staged.is_empty() {
        let renames =
            staged.iter().map(|(name, staged)| format!("{} TO {}", qualified(staged), qualified(name)));
        session.execute(WRITER_SETTINGS).await?;
        session.execute(format!("RENAME TABLE {}", renames.collect::<Vec<_>>().join(", "))).await?;
    }
    Ok((rows, objects::create_all(console, session, last).await?))
}

/// `staged` has the names of the tables that take the rows here.
async fn copy_rows(
    console: &dyn Console,
    mut readers: Vec<Source>,
    tables: &[&SourceTable],
    staged: &BTreeMap<TableName, TableName>,
    fence: Option<&str>,
) -> Result<u64> {
    let copied = |table: &&SourceTable| {
        let name = &staged[&table.name];
        let schema = console.handle().tables().newest().table(&name.catalog())?.clone();
        let mut original = Table::new(schema.table());
        original.name = table.name.clone();
        Ok(Copied { table: Table::new(schema.table()), original, schema, rows: Cell::new(0) })
    };
    let all = tables.iter().map(copied).collect::<Result<Vec<_>>>()?;
    let mut ranges = VecDeque::new();
    for (of, table) in all.iter().zip(tables) {
        ranges.extend(
            conditions(&mut readers[0], &of.original, table.rows)
                .await?
                .into_iter()
                .map(|condition| (of, condition)),
        );
    }
    let (estimate, done) = (tables.iter().map(|table| table.rows).sum::<u64>(), Cell::new(0));
    let (sender, batches) = mpsc::channel(readers.len());
    let (ranges, batches) = (RefCell::new(ranges), Mutex::new(batches));
    let next_batch = async || batches.lock().await.recv().await;
    let writing = try_join_all((0..readers.len()).map(|_| async {
        let mut session = None;
        while let Some(batch) = next_batch().await {
            done.set(write(console, &mut session, batch, fence).await? + done.get());
            console.progress("copying rows", done.get(), estimate.max(done.get() + 1));
        }
        Ok(())
    }));
    let held_bytes = HELD_BYTES / readers.len();
    let reading =
        try_join_all(readers.into_iter().map(|reader| read(reader, &ranges, sender.clone(), held_bytes)));
    drop(sender);
    try_join(reading, writing).await?;
    check_counts(console, &all).await?;
    Ok(done.get())
}

/// WHERE clauses, of which each possible row of a table satisfies exactly one.
pub(super) async fn conditions(reader: &mut Source, table: &Table, estimate: u64) -> Result<Vec<String>> {
    let first = table.key.first().map(|&at| &table.columns[at]);
    let Some(column) =
        first.filter(|column| matches!(column.sql_type, SqlType::Integer { .. }) && estimate > RANGE_ROWS)
    else {
        return Ok(vec![ALL.into()]);
    };
    let (name, count) = (quoted(&column.name), i128::from(estimate.div_ceil(RANGE_ROWS)));
    let [least, most] = reader
        .row(&format!("SELECT MIN({name}), MAX({name}) FROM {table}"))
        .await?
        .map(|text| text.parse::<i128>());
    let (Ok(least), Ok(most)) = (least, most) else { return Ok(vec![ALL.into()]) };
    let bound = |at: i128| least + (most - least + 1) * at / count;
    let clause = |at: i128| match at {
        0 => format!(" WHERE {name} < {}", bound(1)),
        _ if at == count - 1 => format!(" WHERE {name} >= {}", bound(at)),
        _ => format!(" WHERE {name} >= {} AND {name} < {}", bound(at), bound(at + 1)),
    };
    Ok((0..count).map(clause).collect())
}

async fn read<'a>(
    mut reader: Source,
    ranges: &RefCell<VecDeque<(&'a Copied, String)>>,
    batches: mpsc::Sender<Batch<'a>>,
    held_bytes: usize,
) -> Result<()> {
    // A conversion would replace invalid bytes silently.
    reader.execute("SET character_set_results = NULL").await?;
    let next_range = || ranges.borrow_mut().pop_front();
    while let Some((of, condition)) = next_range() {
        let within = |error: Error| error.within(format_args!("cannot read table {}", of.original));
        let failed = |error| within(Error::from(error));
        let columns: Vec<_> = of.table.writable().map(|(_, column)| column).collect();
        let query = select(&of.original, columns.iter().copied(), reader.is_mariadb) + &condition;
        let (mut result, start) =
            (reader.connection.query_iter(query).await.map_err(failed)?, of.table.insertion(INSERT));
        let (mut batcher, mut text) = (Batcher::new(held_bytes), String::new());
        let partitioner = Partitioner::new(&of.schema, &columns);
        let send = async |rows: Rows| {
            of.rows.set(of.rows.get() + rows.count);
            let batch = Batch { of, sql: [&start, rows.values()].concat(), rows: rows.count };
            batches.send(batch).await.map_err(|_| Error::new("the copy has stopped"))
        };
        while let Some(row) = result.next().await.map_err(failed)? {
            let cells = cells(&row);
            text.clear();
            put_row(&columns, &cells, &mut text).map_err(within)?;
            let partition = partitioner.partition(&cells).unwrap_or(PartitionId(0));
            if let Some(rows) = batcher.push(partition, &text) {
                send(rows).await?;
            }
        }
        while let Some(rows) = batcher.take() {
            send(rows).await?;
        }
    }
    Ok(())
}

/// Outlasts the loss of a node. An attempt may have committed, so the next one replaces its rows. In a table without a key,
/// that adds them again, which [`check_counts`] finds.
async fn write(
    console: &dyn Console,
    session: &mut Option<Box<dyn Session>>,
    mut batch: Batch<'_>,
    fence: Option<&str>,
) -> Result<u64> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let attempt = async {
            let mut open = match session.take() {
                Some(open) => open,
                None => writer(console).await?,
            };
            if let Some(fence) = fence {
                open.execute("BEGIN").await?;
                if open.rows(fence).await?.is_empty() {
                    return Err(superseded());
                }
            }
            open.execute(batch.sql.clone()).await?;
            if fence.is_some() {
                open.execute("COMMIT").await?;
            }
            *session = Some(open);
            Ok(())
        };
        match attempt.await {
            Ok(()) => return Ok(batch.rows),
            Err(error) if error.is_temporary && attempts < WRITE_ATTEMPTS => {
                tokio::time::sleep(WRITE_PAUSE).await
            }
            Err(error) => return Err(error.within(format_args!("cannot write table {}", batch.of.original))),
        }
        if batch.sql.starts_with(INSERT) {
            batch.sql.replace_range(..INSERT.len(), "REPLACE");
        }
    }
}

/// A restart of the whole cluster during the copy would have lost rows without an error.
async fn check_counts(console: &dyn Console, all: &[Copied]) -> Result<()> {
    twofold_stream::feed::head(console.handle()).await?;
    let mut session = crate::inbound::open(console).await?;
    for Copied { table, original, rows, .. } in all.iter().filter(|copied| copied.rows.get() > 0) {
        let found = session.rows(format!("SELECT COUNT(*) FROM {table}")).await?.concat().concat();
        if found != rows.get().to_string() {
            return Err(Error::new(format!(
                "table {original} has {found} rows instead of {}, because nodes have failed during the copy; run the import again",
                rows.get()
            )));
        }
    }
    Ok(())
}

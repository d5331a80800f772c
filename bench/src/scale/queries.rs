//! The requests that an API node sends for short SQL queries by index. Its parsing and planning are not simulated.

use std::{
    cell::{Cell, RefCell},
    ops::Bound,
    rc::Rc,
    sync::Arc,
};

use twofold_client_driver::handle::Handle;
use twofold_cluster_client::request::{Answer, Operations, RangeStep, Request, Results};
use twofold_proto::{
    catalog::{
        Column, Index, IndexMethod, Table,
        global_index::{self, Equality},
        schema::{ColumnType, Schema},
        unique::named_row,
    },
    ids::PartitionId,
    limits::PARTITIONS,
    message::CatalogChange,
    operation::{BodyRef, Columns, Operation, OperationKind, Projection, result::ResultRef},
    random::Random,
    row::{encode_row, index::EntryRange, value::ValueRef},
    time::Duration,
    wire::Reader,
};

use super::{Load, Measured, Series, Size, cluster::Cluster, costs};
use crate::measure::{Latencies, Window};

const TABLE: &str = "bench_queries";
const ROWS_PER_VALUE: u64 = 4;
const LIMIT: u32 = 20;
const INSERTS_AT_ONCE: u64 = 200;
/// The positions of the table's indexes.
const BY_KEY: usize = 0;
const BY_VALUE: usize = 1;

fn definition() -> Table {
    let text = Column::new("pad", ColumnType::Text { max_chars: 60 });
    let mut table = Table::new(
        TABLE,
        vec![Column::new("id", ColumnType::U64), Column::new("value", ColumnType::U64), text],
        vec![0],
    );
    table.indexes.push(Index::new("key", Vec::new()));
    table.indexes.push(Index { method: IndexMethod::Global, ..Index::new("value", vec![1]) });
    table
}

/// One client thread's access to the table.
struct Queries {
    handle: Handle,
    schema: Arc<Schema>,
    entries: Schema,
}

impl Queries {
    async fn ask(&self, request: Request) -> Results {
        match self.handle.submit(request).await {
            Answer::Operations(rows) | Answer::Range { rows, .. } if rows.iter().all(|row| row.is_ok()) => {
                rows
            }
            other => panic!("nothing fails here: {other:?}"),
        }
    }

    async fn operate(&self, operations: impl Iterator<Item = Operation>) -> Results {
        self.ask(Request::Independent {
            operations: Operations::encode(operations),
            options: Default::default(),
        })
        .await
    }

    /// Returns the columns after the first.
    async fn scan(
        &self,
        (schema, index): (&Schema, usize),
        range: EntryRange,
        partition: Option<PartitionId>,
        rows: u32,
    ) -> Results {
        let (columns, mut program): (Vec<u8>, _) =
            ((1..schema.columns.len() as u16).flat_map(u16::to_le_bytes).collect(), Vec::new());
        BodyRef { before: Projection::Columns(&columns), ..BodyRef::default() }.encode(&mut program);
        let (table, schema_version, index) = (schema.id, schema.version, schema.indexes[index].id);
        let step = RangeStep {
            table,
            schema_version,
            index,
            partition,
            range,
            descending: false,
            rows,
            program,
            deadline: None,
        };
        self.ask(Request::RangeStep(step)).await
    }

    async fn insert(&self, ids: std::ops::Range<u64>) {
        let insert = |id| {
            let values = [ValueRef::UInt(id), ValueRef::UInt(id / ROWS_PER_VALUE), "x".repeat(60).into()];
            let (key, body) = encode_row(&self.schema, &values).expect("the row fits");
            let mut insert =
                Operation::new(OperationKind::Insert, &self.schema, key).expect("the key is valid");
            insert.row = Some(body);
            insert
        };
        for first in ids.clone().step_by(INSERTS_AT_ONCE as usize) {
            self.operate((first..ids.end.min(first + INSERTS_AT_ONCE)).map(insert)).await;
        }
    }

    async fn query(&self, load: Load, value: u64) -> Results {
        let (schema, value) = (&*self.schema, ValueRef::UInt(value));
        let (index, last) = if load == Load::Range {
            (BY_KEY, Bound::Unbounded)
        } else {
            (BY_VALUE, Bound::Included(&value))
        };
        let range = EntryRange::new(schema, &schema.indexes[index], &[], Bound::Included(&value), last)
            .expect("the value fits");
        if load != Load::GlobalIndex {
            return self
                .scan((schema, index), range, None, if load == Load::Range { LIMIT } else { 0 })
                .await;
        }
        let equality = Equality::of(schema, &schema.indexes[index], &range);
        let (range, hash) =
            equality.and_then(|equality| equality.entries(&self.entries)).expect("it has one value");
        let entries = self.scan((&self.entries, 0), range, Some(hash.partition(PARTITIONS)), 0).await;
        let read = |entry| {
            let key = named_row(&ResultRef::parse(&mut Reader::new(entry, "entry")).ok()?).ok()??;
            let mut read = Operation::new(OperationKind::Read, schema, key).ok()?;
            read.before = Columns::All;
            Some(read)
        };
        self.operate(entries.iter().flatten().filter_map(read)).await
    }
}

/// Fills a table, and measures one kind of query.
pub fn run(size: &Size<'_>, load: Load) -> Measured {
    let mut cluster = Cluster::new(size);
    let handles = cluster.handles(size.clients());
    let first = handles[0].clone();
    let schema = cluster.block_on(async move {
        first.submit(Request::Change(CatalogChange::CreateTable(definition()).into())).await;
        first.tables().newest().table(TABLE).expect("it was created").clone()
    });
    let entries =
        Schema::new(global_index::entry_table(&schema.indexes[BY_VALUE])).expect("entry tables are valid");
    let client = |handle| Rc::new(Queries { handle, schema: schema.clone(), entries: entries.clone() });
    let clients: Vec<_> = handles.into_iter().map(client).collect();
    let rows = (size.arguments.rows * size.workers()).max(2 * u64::from(LIMIT));
    let bound = |place| rows * place / size.clients();
    let loaders = (0..).zip(clients.clone()).map(|(place, client)| (bound(place)..bound(place + 1), client));
    let loading = cluster.spawn_all(loaders.map(|(ids, client)| async move { client.insert(ids).await }));
    cluster.finish(&loading);

    cluster.world.charge(costs::QUERIES);
    let window =
        Window::timed(cluster.world.now(), size.arguments.warm_up, size.arguments.measure, Duration::ZERO);
    let (clock, done, latencies) =
        (cluster.world.clock(), Rc::new(Cell::new(0)), Rc::new(RefCell::new(Latencies::default())));
    // A query that asks every worker keeps all of them busy.
    let terminals =
        u64::from(size.count(Series::Terminals)) * if load == Load::GlobalIndex { size.workers() } else { 1 };
    let terminals =
        cluster.spawn_all((0..terminals).zip(clients.into_iter().cycle()).map(|(number, client)| {
            let (clock, done, latencies, mut random) =
                (clock.clone(), done.clone(), latencies.clone(), Random::new(number));
            async move {
                while clock.get() < window.end {
                    let (begun, found) =
                        (clock.get(), client.query(load, random.below(rows / ROWS_PER_VALUE)).await);
                    assert_eq!(
                        found.len() as u64,
                        if load == Load::Range { LIMIT.into() } else { ROWS_PER_VALUE }
                    );
                    if window.counts(clock.get()) {
                        done.set(done.get() + 1);
                        latencies.borrow_mut().add(clock.get().since(begun).as_nanos() as u64);
                    }
                }
            }
        }));
    let work = cluster.measure(window, size.arguments.clock);
    cluster.finish(&terminals);
    Measured::new(size, load, done.get(), latencies.borrow_mut().histogram(), work)
}

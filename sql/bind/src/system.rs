//! The system tables: how the cluster is, as rows of the database `twofold` (`docs/reference/system-tables.md`). NDB has `ndbinfo` for it.

mod disk_tables;
mod fit;
pub mod lock_waits;
pub mod table;

use crate::PRIMARY;
pub use fit::check_room;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use twofold_expr::{error::SqlError, types::SqlType, value::Datum};
use twofold_proto::{
    catalog::{Index, schema::Schema, unique::entry_text},
    config::NodeKind,
    ids::{Endpoint, Epoch, NodeId, PartitionId, TableId},
    message::{FragmentReport, LockReport, Report, Subject, TransactionStage, WorkerReport},
    placement::PartitionMap,
    row::key::key_text,
};
use twofold_sql_accounts::name::TableName;

use twofold_cluster_client::request::Inspected;

const TEXT: SqlType = SqlType::Varchar(255);
const LONG: SqlType = SqlType::Varchar(4096);
const NUMBER: SqlType = SqlType::UNSIGNED;

/// A table of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum System {
    /// Connections of SQL's clients to the API node that is asked.
    Connections,
    /// Epochs, by data node.
    Epochs,
    /// Rows and work of each table in each partition.
    Fragments,
    /// Locks that are held or waited for.
    Locks,
    /// Memory, by worker.
    Memory,
    /// All nodes.
    Nodes,
    /// Where each partition is, its rows and its work.
    Partitions,
    /// Rows, memory and work of each table.
    Tables,
    /// Open transactions.
    Transactions,
    /// The members of the view, and of those before it.
    Views,
    /// The latest backup and the latest archived point.
    Backups,
    /// The incoming replication links.
    Replication,
    /// The row cache and row files, by worker.
    DiskTables,
    /// The cold rows of each disk table, by data node.
    DiskUsage,
}

const ALL: [(&str, System); 14] = [
    ("backups", System::Backups),
    ("connections", System::Connections),
    ("disk_tables", System::DiskTables),
    ("disk_usage", System::DiskUsage),
    ("epochs", System::Epochs),
    ("fragments", System::Fragments),
    ("locks", System::Locks),
    ("memory", System::Memory),
    ("nodes", System::Nodes),
    ("partitions", System::Partitions),
    ("replication", System::Replication),
    ("tables", System::Tables),
    ("transactions", System::Transactions),
    ("views", System::Views),
];

/// What takes rows, one after the other.
pub type Take<'t> = dyn FnMut(Vec<Datum>) -> Result<(), SqlError> + 't;

impl System {
    /// Names and types of its columns.
    pub fn columns(self) -> Vec<(String, SqlType)> {
        const AT: SqlType = SqlType::DateTime(3);
        let columns: &[(&str, SqlType)] = match self {
            System::Backups => {
                &[("kind", TEXT), ("location", LONG), ("data_time", AT), ("age_seconds", NUMBER)]
            }
            System::Replication => &[
                ("link", TEXT),
                ("mode", TEXT),
                ("state", TEXT),
                ("source_time", AT),
                ("lag_ms", NUMBER),
                ("conflicts", NUMBER),
                ("error", LONG),
            ],
            System::Connections => &[
                ("node_id", NUMBER),
                ("connection_id", NUMBER),
                ("user", TEXT),
                ("host", TEXT),
                ("database_name", TEXT),
                ("command", TEXT),
                ("seconds", NUMBER),
                ("statement", LONG),
            ],
            System::DiskTables => disk_tables::COLUMNS,
            System::DiskUsage => disk_tables::USAGE_COLUMNS,
            System::Epochs => &[
                ("node_id", NUMBER),
                ("restart", NUMBER),
                ("current", NUMBER),
                ("complete", NUMBER),
                ("durable", NUMBER),
            ],
            System::Fragments => &[
                ("table_schema", TEXT),
                ("table_name", TEXT),
                ("partition_id", NUMBER),
                ("node_id", NUMBER),
                ("worker", NUMBER),
                ("rows", NUMBER),
                ("bytes", NUMBER),
                ("reads", NUMBER),
                ("writes", NUMBER),
            ],
            System::Locks => &[
                ("table_schema", TEXT),
                ("table_name", TEXT),
                ("partition_id", NUMBER),
                ("index_name", TEXT),
                ("row_key", LONG),
                ("mode", TEXT),
                ("state", TEXT),
                ("transaction_id", TEXT),
                ("node_id", NUMBER),
                ("worker", NUMBER),
            ],
            System::Memory => &[
                ("node_id", NUMBER),
                ("worker", NUMBER),
                ("used_bytes", NUMBER),
                ("limit_bytes", NUMBER),
                ("rows", NUMBER),
                ("pending_bytes", NUMBER),
                ("statement_bytes", NUMBER),
            ],
            System::Nodes => &[
                ("node_id", NUMBER),
                ("name", TEXT),
                ("kind", TEXT),
                ("state", TEXT),
                ("group_id", NUMBER),
                ("address", TEXT),
                ("workers", NUMBER),
            ],
            System::Partitions => &[
                ("partition_id", NUMBER),
                ("group_id", NUMBER),
                ("primary_node", NUMBER),
                ("primary_worker", NUMBER),
                ("backup_nodes", TEXT),
                ("rows", NUMBER),
                ("bytes", NUMBER),
                ("reads", NUMBER),
                ("writes", NUMBER),
            ],
            System::Tables => &[
                ("table_schema", TEXT),
                ("table_name", TEXT),
                ("rows", NUMBER),
                ("bytes", NUMBER),
                ("memory_bytes", NUMBER),
                ("partitions", NUMBER),
                ("skew", SqlType::Double),
                ("reads", NUMBER),
                ("writes", NUMBER),
                ("primary_key", LONG),
            ],
            System::Transactions => &[
                ("transaction_id", TEXT),
                ("state", TEXT),
                ("began", AT),
                ("idle_ms", NUMBER),
                ("operations", NUMBER),
                ("partitions", NUMBER),
                ("api_node", NUMBER),
                ("node_id", NUMBER),
                ("worker", NUMBER),
            ],
            System::Views => &[
                ("view", NUMBER),
                ("is_current", SqlType::Bool),
                ("restart", NUMBER),
                ("node_id", NUMBER),
                ("state", TEXT),
                ("workers", NUMBER),
            ],
        };
        owned(columns)
    }

    /// What workers are to be asked for.
    pub fn subject(self) -> Option<Subject> {
        match self {
            System::Backups | System::Connections | System::Replication | System::Views => None,
            System::DiskTables | System::DiskUsage => Some(Subject::DiskTables),
            System::Epochs | System::Memory | System::Nodes => Some(Subject::Worker),
            System::Fragments | System::Partitions | System::Tables => {
                Some(Subject::Fragments(PartitionId(0)))
            }
            System::Locks => Some(Subject::Locks(0)),
            System::Transactions => Some(Subject::Transactions(Default::default())),
        }
    }

    /// Its rows, at this time in microseconds since 1970. `tables` are those that may be told of. The server supplies the rows
    /// of connections, backups and replication links.
    ///
    /// # Errors
    /// Those of `take`.
    pub fn rows(
        self,
        inspected: &Inspected,
        tables: &[(TableName, Arc<Schema>)],
        now: i64,
        take: &mut Take<'_>,
    ) -> Result<(), SqlError> {
        let told =
            || inspected.reports.iter().filter_map(|(worker, report)| Some((worker, report.as_ref()?)));
        match self {
            System::Backups | System::Connections | System::Replication => Ok(()),
            System::DiskTables => told()
                .filter_map(|(worker, report)| Some(disk_tables::row(*worker, report.disk_tables.as_ref()?)))
                .try_for_each(take),
            System::DiskUsage => disk_tables::usage(told(), tables, take),
            System::Epochs => epochs(told(), take),
            System::Fragments => {
                let map = PartitionMap::new(&inspected.config, &inspected.view);
                let owners = owners(tables);
                for (worker, fragment) in primaries(&map, told()) {
                    let Some((table, Part::Rows)) = owners.get(&fragment.table) else { continue };
                    let mut row = names(&tables[*table].0);
                    row.extend([id(fragment.partition.0), id(worker.node.0), id(worker.worker.0)]);
                    row.extend(work(fragment));
                    take(row)?;
                }
                Ok(())
            }
            System::Locks => {
                let owners = owners(tables);
                for (worker, report) in told() {
                    for lock in &report.locks {
                        let Some((table, part)) = owners.get(&lock.table) else { continue };
                        take(lock_row(&tables[*table], part, lock, *worker))?;
                    }
                }
                Ok(())
            }
            System::Memory => {
                for (worker, report) in workers(told()) {
                    let numbers = [
                        report.used_bytes,
                        report.data_memory,
                        report.rows,
                        report.pending_bytes,
                        report.statement_bytes,
                    ];
                    let worker = [id(worker.node.0), id(worker.worker.0)];
                    take(worker.into_iter().chain(numbers.map(Datum::UInt)).collect())?;
                }
                Ok(())
            }
            System::Nodes => nodes(inspected, workers(told()), take),
            System::Partitions => {
                let map = PartitionMap::new(&inspected.config, &inspected.view);
                let mut sums = vec![FragmentReport::default(); usize::from(map.partitions())];
                for (_, fragment) in primaries(&map, told()) {
                    add(&mut sums[usize::from(fragment.partition.0)], fragment);
                }
                for (partition, sum) in (0..).map(PartitionId).zip(&sums) {
                    let primary = map.primary(partition);
                    let others = map.replicas(partition).iter().map(|replica| replica.endpoint);
                    let others = others.filter(|other| Some(*other) != primary);
                    let backups: Vec<String> = others.map(|other| other.node.to_string()).collect();
                    let mut row = vec![
                        id(partition.0),
                        map.group(partition).map_or(Datum::Null, |group| id(group.0)),
                        primary.map_or(Datum::Null, |primary| id(primary.node.0)),
                        primary.map_or(Datum::Null, |primary| id(primary.worker.0)),
                        Datum::Text(backups.join(",")),
                    ];
                    row.extend(work(sum));
                    take(row)?;
                }
                Ok(())
            }
            System::Tables => {
                let map = PartitionMap::new(&inspected.config, &inspected.view);
                let sums = sums(&map, told(), &owners(tables), tables.len());
                let workers = map.spread().len();
                for ((name, schema), sum) in tables.iter().zip(sums) {
                    let fullest = sum.by_worker.values().max().copied().unwrap_or(0);
                    let average = sum.all.rows as f64 / workers.max(1) as f64;
                    let key = schema
                        .primary_key
                        .iter()
                        .map(|&column| &schema.columns[usize::from(column)].name[..]);
                    let [rows, bytes, reads, writes] = work(&sum.all);
                    let mut row = names(name);
                    row.extend([rows, bytes, Datum::UInt(sum.memory), Datum::UInt(sum.partitions)]);
                    row.push(if sum.all.rows == 0 {
                        Datum::Null
                    } else {
                        Datum::Double(fullest as f64 / average)
                    });
                    row.extend([reads, writes, Datum::Text(key.collect::<Vec<_>>().join(","))]);
                    take(row)?;
                }
                Ok(())
            }
            System::Transactions => {
                for (worker, report) in told() {
                    for transaction in &report.transactions {
                        take(vec![
                            Datum::Text(format!("{:?}", transaction.transaction)),
                            match transaction.stage {
                                TransactionStage::Idle => "idle",
                                TransactionStage::Executing => "executing",
                                TransactionStage::Preparing => "preparing",
                                TransactionStage::Decided => "decided",
                            }
                            .into(),
                            Datum::DateTime(now - transaction.age_us as i64),
                            Datum::UInt(transaction.idle_us / 1000),
                            Datum::UInt(transaction.operations),
                            id(transaction.partitions),
                            id(transaction.client.node.0),
                            id(worker.node.0),
                            id(worker.worker.0),
                        ])?;
                    }
                }
                Ok(())
            }
            System::Views => {
                let view = &inspected.view;
                let past = view.history.iter().map(|past| (past.number, past.restart, &past.members, false));
                for (number, restart, members, current) in
                    past.chain([(view.number, view.restart, &view.members, true)])
                {
                    for member in members {
                        take(vec![
                            Datum::UInt(number.counter()),
                            current.into(),
                            id(restart),
                            id(member.node.0),
                            member.state.name().into(),
                            id(member.workers),
                        ])?;
                    }
                }
                Ok(())
            }
        }
    }
}

fn owned(columns: &[(&str, SqlType)]) -> Vec<(String, SqlType)> {
    columns.iter().map(|(name, sql_type)| ((*name).to_owned(), *sql_type)).collect()
}

fn id(number: u16) -> Datum {
    Datum::UInt(number.into())
}

fn names(name: &TableName) -> Vec<Datum> {
    vec![name.database.as_str().into(), name.table.as_str().into()]
}

fn work(fragment: &FragmentReport) -> [Datum; 4] {
    [fragment.rows, fragment.bytes, fragment.reads, fragment.writes].map(Datum::UInt)
}

fn add(sum: &mut FragmentReport, fragment: &FragmentReport) {
    sum.rows += fragment.rows;
    sum.bytes += fragment.bytes;
    sum.reads += fragment.reads;
    sum.writes += fragment.writes;
}

/// What stands in a table of the data nodes, for a table of the catalog.
enum Part<'s> {
    Rows,
    /// The entries of a unique or global index.
    Entries(&'s Index),
    /// Copies for other node groups.
    Copies,
    /// The parts of large values.
    Values,
}

/// By tables of the data nodes: the place of the one of the catalog that it belongs to, and what it has of this.
fn owners(tables: &[(TableName, Arc<Schema>)]) -> BTreeMap<TableId, (usize, Part<'_>)> {
    let of = |(place, (_, schema)): (usize, &'_ (TableName, Arc<Schema>))| (place, schema.id);
    let rows = tables.iter().enumerate().map(of).map(|(place, id)| (id, (place, Part::Rows)));
    let others = tables.iter().enumerate().flat_map(|(place, (_, schema))| {
        let entries =
            schema.indexes.iter().filter_map(|index| Some((index.entry_table_id()?, Part::Entries(index))));
        let values = schema.parts().map(|id| (id, Part::Values));
        entries
            .chain(schema.copies.map(|id| (id, Part::Copies)))
            .chain(values)
            .map(move |(id, part)| (id, (place, part)))
    });
    rows.chain(others).collect()
}

fn workers<'r>(
    told: impl Iterator<Item = (&'r Endpoint, &'r Report)>,
) -> impl Iterator<Item = (&'r Endpoint, &'r WorkerReport)> {
    told.filter_map(|(worker, report)| Some((worker, report.worker.as_ref()?)))
}

/// Fragments where they are served.
fn primaries<'r>(
    map: &PartitionMap,
    told: impl Iterator<Item = (&'r Endpoint, &'r Report)>,
) -> impl Iterator<Item = (&'r Endpoint, &'r FragmentReport)> {
    let fragments =
        told.flat_map(|(worker, report)| report.fragments.iter().map(move |fragment| (worker, fragment)));
    fragments.filter(|(worker, fragment)| map.primary(fragment.partition) == Some(**worker))
}

/// The size and activity of a table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TableUsage {
    /// Rows, counted on their primaries.
    pub rows: u64,
    /// Memory of rows, their hash index and large values, on all replicas.
    pub row_bytes: u64,
    /// Memory of ordered and unique indexes, on all replicas.
    pub index_bytes: u64,
    /// Rows read, as in [`System::Tables`].
    pub reads: u64,
    /// Rows written, as in [`System::Tables`].
    pub writes: u64,
}

/// The usage of each of `tables`, from the reports for [`System::Tables`].
pub fn table_usage(inspected: &Inspected, tables: &[(TableName, Arc<Schema>)]) -> Vec<TableUsage> {
    let map = PartitionMap::new(&inspected.config, &inspected.view);
    let reports = inspected.reports.iter().filter_map(|(worker, report)| Some((worker, report.as_ref()?)));
    let usage = |sum: Sum| TableUsage {
        rows: sum.all.rows,
        row_bytes: sum.memory - sum.index_memory,
        index_bytes: sum.index_memory,
        reads: sum.all.reads,
        writes: sum.all.writes,
    };
    sums(&map, reports, &owners(tables), tables.len()).into_iter().map(usage).collect()
}

/// What a table has in all.
#[derive(Clone, Debug, Default)]
struct Sum {
    all: FragmentReport,
    /// Bytes at all nodes, with those of indexes.
    memory: u64,
    /// The part of `memory` in ordered and unique indexes.
    index_memory: u64,
    /// Partitions that have rows.
    partitions: u64,
    /// Rows that each worker serves.
    by_worker: BTreeMap<Endpoint, u64>,
}

fn sums<'r>(
    map: &PartitionMap,
    told: impl Iterator<Item = (&'r Endpoint, &'r Report)>,
    owners: &BTreeMap<TableId, (usize, Part<'_>)>,
    tables: usize,
) -> Vec<Sum> {
    let mut sums = vec![Sum::default(); tables];
    for (worker, report) in told {
        for fragment in &report.fragments {
            let Some((table, part)) = owners.get(&fragment.table) else { continue };
            let sum = &mut sums[*table];
            sum.memory += fragment.bytes;
            if matches!(part, Part::Entries(_)) {
                sum.index_memory += fragment.bytes;
            }
            if matches!(part, Part::Rows) && map.primary(fragment.partition) == Some(*worker) {
                add(&mut sum.all, fragment);
                sum.partitions += u64::from(fragment.rows > 0);
                *sum.by_worker.entry(*worker).or_default() += fragment.rows;
            }
        }
        for index in &report.indexes {
            let Some((table, _)) = owners.get(&index.table) else { continue };
            sums[*table].memory += index.bytes;
            sums[*table].index_memory += index.bytes;
            sums[*table].all.reads += index.reads;
        }
    }
    sums
}

fn epochs<'r>(
    told: impl Iterator<Item = (&'r Endpoint, &'r Report)>,
    take: &mut Take<'_>,
) -> Result<(), SqlError> {
    // A node is as far as the last of its workers.
    let mut nodes: BTreeMap<NodeId, [Epoch; 3]> = BTreeMap::new();
    for (worker, report) in workers(told) {
        let own = [report.epoch, report.complete, report.durable];
        let known = nodes.entry(worker.node).or_insert(own);
        *known = std::array::from_fn(|place| known[place].min(own[place]));
    }
    for (node, [current, complete, durable]) in nodes {
        let mut row = vec![id(node.0), id(current.restart())];
        row.extend([current, complete, durable].map(|epoch| Datum::UInt(epoch.counter())));
        take(row)?;
    }
    Ok(())
}

/// The index and the key of a lock.
fn locked_key(schema: &Schema, part: &Part<'_>, lock: &LockReport) -> [Datum; 2] {
    match (part, &lock.key) {
        (_, None) | (Part::Values, _) => [Datum::Null, Datum::Null],
        (Part::Entries(index), Some(_)) if !index.is_unique() => [index.name.as_str().into(), Datum::Null],
        (Part::Entries(index), Some(key)) => {
            [index.name.as_str().into(), Datum::Text(entry_text(schema, index, key))]
        }
        (Part::Rows | Part::Copies, Some(key)) => [PRIMARY.into(), Datum::Text(key_text(schema, key))],
    }
}

fn lock_row(
    (name, schema): &(TableName, Arc<Schema>),
    part: &Part<'_>,
    lock: &LockReport,
    worker: Endpoint,
) -> Vec<Datum> {
    let [index, key] = locked_key(schema, part, lock);
    let mode = match (&lock.key, lock.exclusive) {
        (None, _) => "range",
        (_, true) => "exclusive",
        (_, false) => "shared",
    };
    let mut row = names(name);
    row.extend([id(lock.partition.0), index, key, mode.into()]);
    row.push(if lock.granted { "held" } else { "waiting" }.into());
    row.push(Datum::Text(format!("{:?}", lock.transaction)));
    row.extend([id(worker.node.0), id(worker.worker.0)]);
    row
}

fn nodes<'r>(
    inspected: &Inspected,
    workers: impl Iterator<Item = (&'r Endpoint, &'r WorkerReport)>,
    take: &mut Take<'_>,
) -> Result<(), SqlError> {
    let Inspected { config, view, .. } = inspected;
    // API nodes are known by those whom they are connected to.
    let clients: BTreeSet<NodeId> = workers.flat_map(|(_, report)| report.clients.iter().copied()).collect();
    let up = |is_up: bool| if is_up { "up" } else { "down" };
    for (node, kind, name) in config.nodes() {
        let member = view.member(node);
        let (kind, state, address) = match kind {
            NodeKind::Management => {
                let found = config.management_nodes.iter().find(|found| found.id == node);
                let address = found.map(|found| found.address.to_string());
                ("management", up(inspected.management.contains(&node)), address)
            }
            NodeKind::Data => {
                let address = config.data_node(node).map(|found| found.address.to_string());
                ("data", member.map_or("down", |member| member.state.name()), address)
            }
            NodeKind::Api => {
                let found = config.api_nodes.iter().find(|found| found.id == node);
                let address = found.map(|found| format!("{}:{}", found.host, found.grpc_port));
                ("api", up(node == inspected.own || clients.contains(&node)), address)
            }
        };
        take(vec![
            id(node.0),
            Datum::Text(name),
            kind.into(),
            state.into(),
            inspected.view.group_of(config, node).map_or(Datum::Null, |group| id(group.0)),
            address.map_or(Datum::Null, Datum::Text),
            member.map_or(Datum::Null, |member| id(member.workers)),
        ])?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use twofold_proto::{
        config::{Address, ApiNodeConfig, ClusterConfig, DataNodeConfig, ManagementNodeConfig},
        ids::{Incarnation, TransactionId, ViewNumber},
        message::{IndexReport, TransactionReport},
        view::{Member, MemberState, View},
    };

    use super::*;
    use crate::tests::table;

    fn config(workers: u16, data_nodes: &[u16]) -> ClusterConfig {
        let address = Address { host: "127.0.0.1".into(), port: 1 };
        let management = |id| ManagementNodeConfig { id: NodeId(id), address: address.clone(), web_port: 2 };
        let data = |&id: &u16| DataNodeConfig { id: NodeId(id), address: address.clone(), workers };
        ClusterConfig {
            partitions: 8,
            management_nodes: [1, 2].map(management).into(),
            data_nodes: data_nodes.iter().map(data).collect(),
            api_nodes: vec![ApiNodeConfig {
                id: NodeId(21),
                host: "127.0.0.1".into(),
                grpc_port: 3,
                memcached_port: 4,
                sql_port: 5,
                metrics_port: 6,
                redis_port: None,
                http_port: None,
                threads: 1,
            }],
            ..ClusterConfig::default()
        }
    }

    fn member(node: u16, incarnation: Incarnation, workers: u16) -> Member {
        Member { node: NodeId(node), incarnation, state: MemberState::Up, workers, restored: None }
    }

    fn fragment(partition: u16, table: u32, rows: u64) -> FragmentReport {
        let (partition, table) = (PartitionId(partition), TableId(table));
        FragmentReport { partition, table, rows, bytes: 10 * rows, reads: 3, writes: rows }
    }

    /// Two data nodes of a worker each; the even partitions are served by node 11, the odd ones by node 12, which is silent if it is
    /// so said.
    fn inspected(silent: bool) -> Inspected {
        let view = View {
            number: ViewNumber::first(1),
            members: [11, 12].map(|node| member(node, Incarnation(1), 1)).into(),
            ..View::default()
        };
        let id = table().id.0;
        let report = |fragments| Report {
            worker: Some(WorkerReport { clients: vec![NodeId(21)], ..WorkerReport::default() }),
            fragments,
            indexes: vec![IndexReport { table: TableId(id), bytes: 100, reads: 7, ..IndexReport::default() }],
            locks: vec![LockReport {
                table: TableId(id),
                partition: PartitionId(0),
                key: None,
                exclusive: false,
                granted: true,
                transaction: TransactionId::default(),
            }],
            transactions: vec![TransactionReport {
                transaction: TransactionId { session: Incarnation(31), number: 4 },
                client: Endpoint::default(),
                stage: TransactionStage::Idle,
                age_us: 1_000_000,
                idle_us: 5000,
                operations: 2,
                partitions: 1,
            }],
            ..Report::default()
        };
        let first = report(vec![fragment(0, id, 30), fragment(1, id, 10), fragment(2, id + 9, 5)]);
        let second = report(vec![fragment(0, id, 30), fragment(1, id, 10)]);
        let reports = [(11, Some(first)), (12, Some(second).filter(|_| !silent))];
        let worker = |node| Endpoint::new(NodeId(node), twofold_proto::ids::WorkerId(0));
        Inspected {
            own: NodeId(0),
            config: Arc::new(config(1, &[11, 12])),
            view: Arc::new(view),
            management: vec![NodeId(1)],
            reports: reports.map(|(node, report)| (worker(node), report)).into(),
        }
    }

    /// These columns of a system table: by commas, rows by blanks.
    fn told(system: System, columns: &[&str], silent: bool) -> String {
        let places = columns.iter().map(|column| {
            let known = system.columns();
            let place = known.iter().position(|(name, _)| name == column);
            (place.unwrap_or_else(|| panic!("no {column}")), known[place.unwrap()].1)
        });
        let places: Vec<_> = places.collect();
        let tables = [(TableName { database: "d".into(), table: "t".into() }, table())];
        let mut rows = Vec::new();
        let mut take = |row: Vec<Datum>| {
            assert_eq!(row.len(), system.columns().len(), "{system:?}");
            let values = places.iter().map(|&(place, sql_type)| row[place].render(sql_type));
            rows.push(values.collect::<Vec<_>>().join(","));
            Ok(())
        };
        system.rows(&inspected(silent), &tables, 2_000_000, &mut take).unwrap();
        rows.join(" ")
    }

    #[test]
    fn names_are_in_order_and_known() {
        assert!(ALL.is_sorted_by_key(|(name, _)| name));
        for (_, system) in ALL {
            told(system, &[], false);
        }
    }

    #[test]
    fn tables_are_summed_where_they_are_served() {
        let columns =
            ["table_name", "rows", "bytes", "memory_bytes", "partitions", "skew", "reads", "writes"];
        assert_eq!(told(System::Tables, &columns, false), "t,40,400,1000,2,1.5,20,40");
        assert_eq!(told(System::Tables, &columns, true), "t,30,300,500,1,2,10,30");
        assert_eq!(told(System::Tables, &["primary_key"], false), "a,b");
        let columns = ["partition_id", "node_id", "rows"];
        assert_eq!(told(System::Fragments, &columns, false), "0,11,30 1,12,10");
        let columns = ["partition_id", "group_id", "primary_node", "backup_nodes", "rows"];
        let partitions = told(System::Partitions, &columns, false);
        assert!(partitions.starts_with("0,0,11,12,30 1,0,12,11,10 2,0,11,12,5 3,0,12,11,0 "), "{partitions}");
    }

    #[test]
    fn nodes_are_as_others_see_them() {
        let columns = ["node_id", "name", "kind", "state", "group_id"];
        assert_eq!(
            told(System::Nodes, &columns, false),
            "1,mgm1,management,up,NULL 2,mgm2,management,down,NULL 11,data1,data,up,0 12,data2,data,up,0 21,api1,api,up,NULL"
        );
        assert_eq!(
            told(System::Views, &["view", "is_current", "node_id", "state"], false),
            "1,1,11,up 1,1,12,up"
        );
    }

    #[test]
    fn transactions_and_their_locks_have_one_name() {
        let columns = ["transaction_id", "state", "began", "idle_ms"];
        assert_eq!(told(System::Transactions, &columns, true), "x1f.4,idle,1970-01-01 00:00:01.000,5");
        let columns = ["table_name", "row_key", "mode", "state", "transaction_id"];
        assert_eq!(told(System::Locks, &columns, true), "t,NULL,range,held,x0.0");
    }
}

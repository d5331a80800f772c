//! What a worker tells people of itself.

use twofold_proto::{
    catalog::Index,
    ids::IndexId,
    message::{FragmentReport, InspectConf, InspectReq, LockReport, Report, Subject, TransactionStage},
    operation::BodyRef,
    row::index::EntryRange,
};
use twofold_storage::{
    store::{RangeStep, ScanLimit},
    versions::AsOf,
};

use super::*;

impl Cluster {
    /// What node 0 tells; and that it has told all.
    fn inspect(&mut self, subject: Subject) -> Report {
        let mut body = Vec::new();
        put_control(&mut body, &InspectReq { request: 9, subject });
        self.send(0, Kind::InspectReq, &body);
        let heard = self.hear(0);
        let [(Kind::InspectConf, body)] = &heard[..] else { panic!("{heard:?}") };
        let InspectConf { request, rest, report } = control(body).unwrap();
        assert_eq!((request, rest), (9, None));
        report
    }
}

/// A cluster with a row at its first node, written three times and read once.
fn written_and_read() -> Cluster {
    let mut cluster = Cluster::new(2);
    let id = keys_at(&cluster, &[0])[0];
    for number in 1..=3 {
        assert_eq!(cluster.write(number, &write(id, 5)), 0);
        cluster.settle();
    }
    cluster.hear(0);
    assert_eq!(cluster.balance(id), Some(5));
    cluster
}

/// What a worker's metrics tell of tables: whose, what, and how much.
fn told_of_tables(cluster: &Cluster, worker: usize) -> Vec<(String, &'static str, u64)> {
    let mut told = Vec::new();
    cluster.nodes[worker].worker.figures(&mut |figure| {
        if figure.group == "table" {
            let (label, table) = figure.label.unwrap();
            assert_eq!(label, "table");
            told.push((table.to_string(), figure.name, figure.value));
        }
    });
    told
}

#[test]
fn fragments_are_told_with_what_was_done_to_them() {
    let mut cluster = written_and_read();
    let fragments = cluster.inspect(Subject::Fragments(PartitionId(0))).fragments;
    let [FragmentReport { table, rows, bytes, reads, writes, .. }] = fragments[..] else {
        panic!("{fragments:?}")
    };
    assert_eq!((table, rows, reads, writes), (TableId(1), 1, 1, 3));
    assert!(bytes > 0);
}

#[test]
fn the_metrics_tell_of_each_table() {
    let cluster = written_and_read();
    let told = |worker| {
        let mut told = told_of_tables(&cluster, worker);
        told.retain(|(_, name, _)| *name != "bytes");
        told
    };
    let expected = |figures: [(&'static str, u64); 3]| {
        figures.map(|(name, value)| ("accounts".to_string(), name, value)).to_vec()
    };
    assert_eq!(told(0), expected([("rows", 1), ("reads", 1), ("writes", 3)]));
    assert_eq!(told(1), expected([("rows", 0), ("reads", 0), ("writes", 3)]), "a replica");
}

#[test]
fn reads_are_counted_on_when_an_index_is_dropped() {
    let mut cluster = Cluster::new(2);
    let index = Index { id: IndexId(4), ..Index::new("by balance", vec![1]) };
    let indexes_are = |cluster: &mut Cluster, version: u64, indexes: Vec<Index>| {
        let accounts = Table { indexes, ..schema().table().clone() };
        let tables = vec![accounts, blobs().table().clone()];
        let catalog = Catalog { version, tables, next_table: 6, ..Catalog::default() };
        cluster.tell(0, ToWorker::Catalog(Arc::new(catalog)));
    };
    indexes_are(&mut cluster, 2, vec![index.clone()]);
    let id = keys_at(&cluster, &[0])[0];
    cluster.write(1, &write(id, 5));
    cluster.settle();
    cluster.hear(0);
    let reads = |cluster: &Cluster| {
        let told = told_of_tables(cluster, 0);
        told.into_iter().rfind(|(_, name, _)| *name == "reads").map(|(.., reads)| reads)
    };
    let mut program = Vec::new();
    BodyRef::default().encode(&mut program);
    let step = RangeStep {
        schema_version: 1,
        index: index.id,
        range: &EntryRange::default(),
        descending: false,
        program: &program,
        limit: ScanLimit { rows: 9, bytes: 999, visited: 999 },
    };
    let worker = &cluster.nodes[0].worker;
    for _ in 0..5 {
        worker
            .cx
            .store
            .scan_range_as_of(AsOf::LATEST, &schema(), &step, |_| true, ClusterTime(0), &mut Vec::new())
            .unwrap();
    }
    assert_eq!(reads(&cluster), Some(5));
    indexes_are(&mut cluster, 3, vec![]);
    assert_eq!(reads(&cluster), Some(5));
    assert_eq!(cluster.balance(id), Some(5));
    assert_eq!(reads(&cluster), Some(6));
}

#[test]
fn locks_and_transactions_are_told_with_who_waits() {
    let mut cluster = Cluster::new(2);
    let id = keys_at(&cluster, &[0])[0];
    cluster.transaction(0, request(1, BEGIN), &[write(id, 5)]);
    cluster.write(2, &write(id, 6));
    cluster.hear(0);
    let locks = cluster.inspect(Subject::Locks(0)).locks;
    let told = |lock: &LockReport| (lock.transaction.number, lock.exclusive, lock.granted);
    assert_eq!(locks.iter().map(told).collect::<Vec<_>>(), [(1, true, true), (2, true, false)]);
    assert_eq!(locks[0].key, Some(key(id)));
    let transactions = cluster.inspect(Subject::Transactions(TransactionId::default())).transactions;
    let [transaction] = &transactions[..] else { panic!("{transactions:?}") };
    assert_eq!((transaction.stage, transaction.operations), (TransactionStage::Idle, 1));
    let worker = cluster.inspect(Subject::Worker).worker.unwrap();
    assert_eq!((worker.clients, worker.epoch), (vec![NodeId(0)], Epoch::new(1, 1)));
}

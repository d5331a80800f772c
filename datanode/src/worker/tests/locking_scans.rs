//! Scan steps that report locked and uncommitted rows, and key locks that end early.

use twofold_proto::{
    catalog::Index,
    ids::IndexId,
    message::{RangeConf, RangeReq, UNDO},
    operation::{
        locking_scan::{Candidate, Claim, Contended, LockingProgram},
        metadata_lock::Binding,
        range_lock::{LockedRange, Release},
    },
    row::index::EntryRange,
};

use super::*;

const BY_BALANCE: IndexId = IndexId(1);

/// One node whose accounts have an index on the balance, and these rows.
fn cluster_with(rows: &[(u64, i64)]) -> Cluster {
    let (mut cluster, mut catalog) = (Cluster::with_memory(1, 64 << 20), catalog());
    catalog.version += 1;
    catalog.tables[0].indexes.push(Index { id: BY_BALANCE, ..Index::new("balance", vec![1]) });
    cluster.tell(0, ToWorker::Catalog(Arc::new(catalog)));
    cluster.epoch(2);
    cluster.settle();
    let writes: Vec<Operation> = rows.iter().map(|(id, balance)| write(*id, *balance)).collect();
    assert!(cluster.statement((1000, 1), COMMIT, &writes));
    cluster
}

fn locking(id: u64, lock: LockMode) -> Operation {
    let mut read = read(id);
    read.lock = lock;
    read
}

fn release(id: u64, since: u32) -> Operation {
    Release { since, key: &key(id) }.operation(&schema()).unwrap()
}

impl Cluster {
    /// Sends a SQL statement of a transaction. Returns whether it has been answered.
    fn statement(&mut self, (number, statement): (u32, u32), flags: u8, operations: &[Operation]) -> bool {
        let flags = if statement == 1 && flags != UNDO { flags | BEGIN } else { flags };
        let mut body = Vec::new();
        TransactionReq { statement, operations: operations.len() as u16, ..request(number, flags) }
            .encode(&mut body);
        let binding = Binding { catalog: u64::MAX, ..Binding::default() };
        operations.iter().for_each(|operation| binding.encode(operation, &mut body));
        self.send(0, Kind::TransactionReq, &body);
        self.settle();
        !self.hear(0).is_empty()
    }

    /// The id and the claim of each candidate that transaction 1 finds in the index, in steps of so many rows.
    fn candidates(&mut self, contended: Contended, descending: bool, rows: u32) -> Vec<(u64, Claim)> {
        let (is_exclusive, includes_own) = (true, true);
        let program =
            LockingProgram { transaction: 1, is_exclusive, includes_own, contended, indexed: &[], body: &[] }
                .to_bytes();
        let (mut rest, mut found) = (Some(EntryRange::default()), Vec::new());
        while let Some(range) = rest {
            let mut body = Vec::new();
            RangeReq {
                request: 1,
                table: schema().id,
                schema_version: 1,
                index: BY_BALANCE,
                partition: PartitionId(0),
                view: Some(self.view.number),
                range,
                descending,
                rows,
                program: &program,
            }
            .encode(&mut body);
            self.send(0, Kind::RangeReq, &body);
            let heard = self.hear(0);
            let [(Kind::RangeConf, body)] = &heard[..] else { panic!("{heard:?}") };
            let mut reader = Reader::new(body, "test");
            rest = RangeConf::parse(&mut reader).unwrap().rest;
            while let (Ok(entry), Ok(result)) = (reader.block(), reader.block()) {
                let id = u64::from_be_bytes(*entry.last_chunk().unwrap());
                found.push((id, Candidate::parse(result).unwrap().claim));
            }
        }
        found
    }

    fn is_locked(&self, id: u64) -> bool {
        let locks = self.nodes[0].worker.participant.locks();
        (0..locks.slots()).flat_map(|slot| locks.claims(slot)).any(|(locked, ..)| locked.key == key(id))
    }
}

#[test]
fn steps_of_any_size_report_locked_and_uncommitted_rows_in_index_order() {
    use Claim::{Busy, Free, Own, Pending};
    let mut cluster = cluster_with(&[(1, 10), (2, 20), (3, 30), (4, 40)]);
    assert!(cluster.statement((1, 1), 0, &[write(5, 35)]));
    assert!(cluster.statement((2, 1), 0, &[write(6, 15), write(2, 50), locking(3, LockMode::Shared)]));
    let cases = [
        (
            Contended::AllVersions,
            vec![(1, Free), (6, Pending), (2, Pending), (3, Busy), (5, Own), (4, Free), (2, Pending)],
        ),
        (Contended::Committed, vec![(1, Free), (2, Busy), (3, Busy), (5, Own), (4, Free)]),
        (Contended::Omitted, vec![(1, Free), (5, Own), (4, Free)]),
    ];
    for (contended, mut expected) in cases {
        for descending in [false, true] {
            for rows in [0, 1, 2] {
                assert_eq!(cluster.candidates(contended, descending, rows), expected, "{contended:?} {rows}");
            }
            expected.reverse();
        }
    }
}

#[test]
fn every_row_of_a_large_writer_is_reported_once() {
    let mut cluster = cluster_with(&[(0, -1)]);
    for statement in 1..=10 {
        let ids = (1..=1000).map(|id| u64::from(statement - 1) * 1000 + id);
        let writes: Vec<Operation> = ids.map(|id| write(id, id as i64)).collect();
        assert!(cluster.statement((2, statement), 0, &writes));
    }
    let found = cluster.candidates(Contended::AllVersions, true, 0);
    assert!(found.iter().map(|(id, _)| *id).eq((0..=10_000).rev()));
}

#[test]
fn a_release_frees_only_a_key_that_is_newly_locked_and_unwritten() {
    let mut cluster = cluster_with(&[(1, 10), (2, 20), (3, 30)]);
    let lock = |id| locking(id, LockMode::Exclusive);
    assert!(cluster.statement((1, 1), 0, &[lock(1)]));
    assert!(cluster.statement((1, 2), 0, &[lock(1), lock(2), add(3, 1)]));
    assert!(cluster.statement((1, 3), 0, &[release(1, 2), release(2, 2), release(3, 2), release(4, 2)]));
    assert_eq!([1, 2, 3].map(|id| cluster.is_locked(id)), [true, false, true]);
    assert!(cluster.statement((1, 4), COMMIT, &[]));
    assert_eq!(cluster.balance(3), Some(31));
}

#[test]
fn an_undo_frees_new_keys_and_later_releases_keep_its_other_locks() {
    let mut cluster = cluster_with(&[(1, 10), (2, 20)]);
    assert!(cluster.statement((1, 1), 0, &[locking(8, LockMode::Exclusive)]));
    assert!(cluster.statement((1, 2), 0, &[write(8, 1), write(9, 1)]));
    assert!(cluster.statement((1, 3), 0, &[add(1, 1)]));
    assert!(cluster.statement((1, 2), UNDO, &[]));
    assert!(cluster.statement(
        (1, 3),
        0,
        &[locking(1, LockMode::Exclusive), locking(2, LockMode::Exclusive)]
    ));
    assert!(cluster.statement((1, 4), 0, &[release(1, 3), release(2, 3)]));
    assert_eq!([1, 2, 8, 9].map(|id| cluster.is_locked(id)), [true, false, true, false]);
}

#[test]
fn a_release_and_an_undo_take_back_an_upgrade() {
    let mut cluster = cluster_with(&[(1, 10), (2, 20)]);
    let (shared, exclusive) = (|id| locking(id, LockMode::Shared), |id| locking(id, LockMode::Exclusive));
    assert!(cluster.statement((1, 1), 0, &[shared(1), shared(2), shared(8)]));
    assert!(cluster.statement((1, 2), 0, &[exclusive(2)]));
    assert!(cluster.statement((1, 3), 0, &[exclusive(1), exclusive(2)]));
    assert!(cluster.statement((1, 4), 0, &[release(1, 3), release(2, 3)]));
    assert!(cluster.statement((1, 5), 0, &[write(8, 1)]));
    assert!(cluster.statement((1, 5), UNDO, &[]));
    assert_eq!([1, 2, 8].map(|id| cluster.is_locked(id)), [true; 3]);
    assert_eq!(
        [1, 2, 8].map(|id| cluster.statement((1 + id as u32, 1), 0, &[shared(id)])),
        [true, false, true]
    );
}

#[test]
fn duplicate_inserts_share_the_lock_on_the_row() {
    let mut cluster = cluster_with(&[(1, 10)]);
    let mut insert = [write(1, 5)];
    insert[0].kind = OperationKind::Insert;
    assert!(cluster.statement((1, 1), 0, &insert) && cluster.statement((2, 1), 0, &insert));
    assert!(!cluster.statement((3, 1), 0, &[add(1, 1)]));
}

#[test]
fn a_range_lock_stops_batched_writes_only_in_its_table() {
    let mut cluster = cluster_with(&[(1, 10)]);
    let all = LockedRange { everywhere: true, of_index: None };
    assert!(cluster.statement((1, 1), 0, &[Operation::lock_range(&blobs(), read(1).hash, &all)]));
    cluster.write(5, &write(1, 11));
    assert_eq!((cluster.hear(0).len(), cluster.nodes[0].worker.counters().batched_writes), (1, 1));
    assert!(cluster.statement((1, 2), 0, &[Operation::lock_range(&schema(), read(1).hash, &all)]));
    cluster.write(6, &write(1, 12));
    assert_eq!((cluster.hear(0).len(), cluster.nodes[0].worker.counters().batched_writes), (0, 1));
}

#[test]
fn the_index_on_uncommitted_rows_counts_as_transaction_memory() {
    let mut cluster = cluster_with(&[]);
    let used = |cluster: &Cluster| cluster.nodes[0].worker.transaction_bytes();
    let writes: Vec<Operation> = (0..100).map(|id| write(id, 1)).collect();
    assert!(cluster.statement((1, 1), 0, &writes));
    let before = used(&cluster);
    assert_eq!(cluster.candidates(Contended::AllVersions, false, 1000).len(), 100);
    assert!(used(&cluster) >= before + 100 * 64);
    assert!(cluster.statement((1, 2), COMMIT, &[]));
    assert_eq!(used(&cluster), 0);
}

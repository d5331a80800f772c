//! Tables that are dropped while transactions have something of theirs.

use twofold_proto::{
    message::{TABLE_LOCK_TIMESTAMP, TransactionRef, TransactionState},
    operation::range_lock::LockedRange,
};

use super::*;

impl Cluster {
    /// A node learns that `accounts` was dropped.
    fn drop_accounts(&mut self, node: usize) {
        let catalog = Catalog {
            version: 2,
            tables: vec![blobs().table().clone()],
            next_table: 3,
            ..Catalog::default()
        };
        self.tell(node, ToWorker::Catalog(Arc::new(catalog)));
    }

    fn is_empty(&self) -> bool {
        let is_empty = |worker: &Worker| {
            worker.cx.store.rows() == 0
                && worker.participant.locks().is_empty()
                && worker.participant.ranges().is_empty()
                && worker.is_idle()
        };
        self.nodes.iter().all(|node| is_empty(&node.worker))
    }
}

/// A row of the table that stays.
fn blob() -> Operation {
    let row = [ValueRef::Binary(b"name".into()), ValueRef::Binary(b"data".into())];
    let (key, body) = encode_row(&blobs(), &row).unwrap();
    let mut operation = Operation::new(OperationKind::Write, &blobs(), key).unwrap();
    operation.row = Some(body);
    operation
}

fn refusal(heard: &[Heard]) -> TransactionRef {
    let [(Kind::TransactionRef, body)] = heard else { panic!("{heard:?}") };
    control(body).unwrap()
}

fn assert_names_the_table(refusal: &TransactionRef) {
    assert_eq!((refusal.error.code, refusal.state), (ErrorCode::StaleSchema, TransactionState::Aborted));
    assert!(refusal.error.text.contains("table `accounts`"), "{}", refusal.error.text);
}

#[test]
fn what_else_a_transaction_has_written_is_not_committed_without_the_rows_of_a_dropped_table() {
    let keys = keys_at(&Cluster::new(2), &[0, 1]);
    let locked = |id: u64| {
        let mut read = read(id);
        read.lock = LockMode::Shared;
        read
    };
    let all = LockedRange { everywhere: true, of_index: None };
    let all = Operation::lock_range(&schema(), operation(OperationKind::Read, 0).hash, &all);
    for first in [write(keys[0], 1), write(keys[1], 1), locked(keys[0]), locked(keys[1]), all] {
        let mut cluster = Cluster::new(2);
        cluster.transaction(0, request(1, BEGIN), std::slice::from_ref(&first));
        cluster.settle();
        assert_eq!(cluster.hear(0)[0].0, Kind::TransactionConf);
        (0..2).for_each(|node| cluster.drop_accounts(node));
        cluster.settle();
        cluster.transaction(0, TransactionReq { statement: 2, ..request(1, COMMIT) }, &[blob()]);
        cluster.settle();
        assert_names_the_table(&refusal(&cluster.hear(0)));
        assert!(cluster.is_empty(), "{first:?}");
    }
}

#[test]
fn table_locks_pass_to_the_replacement_of_a_truncated_table() {
    let all = LockedRange { everywhere: true, of_index: None };
    let all = Operation::lock_range(&schema(), operation(OperationKind::Read, 0).hash, &all);
    let (old, new) = (schema().id, TableId(3));
    for is_truncated in [true, false] {
        let mut cluster = Cluster::new(2);
        let holder = |flags| TransactionReq { timestamp: TABLE_LOCK_TIMESTAMP, ..request(1, flags) };
        cluster.transaction(0, holder(BEGIN), std::slice::from_ref(&all));
        cluster.settle();
        assert_eq!(cluster.hear(0)[0].0, Kind::TransactionConf);
        let catalog = Arc::new(Catalog {
            version: 2,
            tables: vec![blobs().table().clone(), Table { id: new, ..schema().table().clone() }],
            next_table: 4,
            first_ids: is_truncated.then_some((new, old)).into_iter().collect(),
            ..Catalog::default()
        });
        (0..2).for_each(|node| cluster.tell(node, ToWorker::Catalog(catalog.clone())));
        cluster.settle();
        for node in &cluster.nodes {
            assert_eq!(node.worker.participant.ranges().of_table(new).count(), usize::from(is_truncated));
        }
        cluster.transaction(0, TransactionReq { statement: 2, ..holder(COMMIT) }, &[]);
        cluster.settle();
        assert_eq!(cluster.hear(0)[0].0, Kind::TransactionConf);
        assert!(cluster.nodes.iter().all(|node| node.worker.participant.ranges().is_empty()));
    }
}

/// Its TC may have asked for the commit before a participant learns that the table is gone.
#[test]
fn a_participant_refuses_for_rows_of_a_table_that_it_knows_to_be_dropped() {
    let mut cluster = Cluster::new(2);
    let id = keys_at(&cluster, &[1])[0];
    cluster.transaction(0, request(1, BEGIN | COMMIT), &[write(id, 1), blob()]);
    assert_eq!(cluster.carry(0, 1), [Kind::ExecuteReq]);
    assert!(cluster.carry(1, 0).contains(&Kind::ExecuteConf));
    cluster.drop_accounts(1);
    cluster.settle();
    assert_names_the_table(&refusal(&cluster.hear(0)));
    cluster.drop_accounts(0);
    cluster.epoch(2);
    cluster.settle();
    assert!(cluster.is_empty());
}

/// What was decided before the table was dropped is as it was.
#[test]
fn what_is_prepared_is_decided_as_ever() {
    let mut cluster = Cluster::new(2);
    let node = cluster.write(1, &write(5, 50));
    (0..2).for_each(|node| cluster.drop_accounts(node));
    cluster.settle();
    assert_eq!(cluster.hear(node)[0].0, Kind::WriteConf);
    cluster.epoch(2);
    cluster.settle();
    assert!(cluster.is_empty());
}

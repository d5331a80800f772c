//! Fully replicated tables: two groups of one node each, of which one has a row and the other its copy.

use twofold_proto::{
    catalog::Index,
    ids::IndexId,
    message::{TransactionConf, UNDO},
    operation::filter::Comparison,
};

use super::{bounds::blob, *};

const COPIES: TableId = TableId(3);

impl Cluster {
    fn of_two_groups() -> Cluster {
        let config = ClusterConfig { replicas: 1, ..(*config(2)).clone() };
        let mut cluster = Cluster::of(Arc::new(config), 1 << 20);
        let table = Table { copies: Some(COPIES), ..schema().table().clone() };
        cluster.tell_all(Catalog { version: 2, tables: vec![table], next_table: 4, ..Catalog::default() });
        cluster
    }

    fn tell_all(&mut self, catalog: Catalog) {
        let catalog = Arc::new(catalog);
        (0..self.nodes.len()).for_each(|node| self.tell(node, ToWorker::Catalog(catalog.clone())));
    }

    /// Writes alone; whether that is committed.
    fn change_row(&mut self, request: u32, operation: &Operation) -> bool {
        let node = self.write(request, operation);
        self.settle();
        self.hear(node).pop().expect("it is answered").0 == Kind::WriteConf
    }

    /// What a transaction at this node reads of a row, and with how many messages between nodes.
    fn read_at(&mut self, node: usize, number: u32, read: &Operation) -> (Option<i64>, usize) {
        self.transaction(node, request(number, BEGIN | COMMIT), std::slice::from_ref(read));
        let moved = self.settle().len();
        (self.balance_heard(node), moved)
    }

    /// The balance that the first operation of the last statement has read.
    fn balance_heard(&mut self, node: usize) -> Option<i64> {
        self.balances_heard(node)[0]
    }

    /// The balance that each operation of the last statement has read.
    fn balances_heard(&mut self, node: usize) -> Vec<Option<i64>> {
        let (kind, body) = self.hear(node).pop().expect("it is answered");
        assert_eq!(kind, Kind::TransactionConf);
        let mut reader = Reader::new(&body, "test");
        TransactionConf::parse(&mut reader).unwrap();
        let mut balances = Vec::new();
        while !reader.is_empty() {
            let result = ResultRef::parse(&mut Reader::new(reader.block().unwrap(), "test")).unwrap();
            let balance = result.before.map(|row| row.values().next().unwrap().unwrap());
            balances.push(balance.map(|value| value.as_integer().unwrap() as i64));
        }
        balances
    }

    /// How many rows and copies there are, in each group.
    fn rows_and_copies(&self) -> [(usize, usize); 2] {
        [0, 1].map(|node| {
            let contents = |number| self.nodes[node].worker.cx.store.contents(PartitionId(number));
            let rows: Vec<TableId> = (0..4).flat_map(contents).map(|row| row.table).collect();
            let count = |table| rows.iter().filter(|&&other| other == table).count();
            (count(schema().id), count(COPIES))
        })
    }
}

#[test]
fn copies_follow_their_rows() {
    let mut cluster = Cluster::of_two_groups();
    let [here, there] = keys_at(&cluster, &[0, 1])[..] else { panic!() };
    assert!(cluster.change_row(1, &write(here, 10)) && cluster.change_row(2, &write(there, 20)));
    assert_eq!(cluster.rows_and_copies(), [(1, 1), (1, 1)]);
    assert_eq!(cluster.read_at(0, 3, &read(there)), (Some(20), 0), "the group has a copy");
    assert_eq!(cluster.read_at(1, 4, &read(here)), (Some(10), 0));
    assert!(
        cluster.change_row(5, &add(there, 1))
            && cluster.change_row(6, &write(there, 30))
            && cluster.change_row(7, &add(there, 4))
    );
    assert_eq!(cluster.read_at(0, 8, &read(there)), (Some(34), 0));
    assert!(cluster.change_row(9, &operation(OperationKind::Delete, there)));
    assert_eq!(cluster.rows_and_copies(), [(1, 0), (0, 1)]);
    assert!(!cluster.change_row(10, &add(there, 1)), "there is no row");
    // A statement may do with a row what it likes.
    let delete = operation(OperationKind::Delete, there);
    cluster.transaction(
        0,
        request(11, BEGIN | COMMIT),
        &[write(there, 1), add(there, 1), delete, write(there, 5)],
    );
    cluster.settle();
    cluster.hear(0);
    assert_eq!(cluster.read_at(0, 12, &read(there)), (Some(5), 0));
    assert!(cluster.nodes.iter().all(|node| node.worker.participant.locks().is_empty()));
}

#[test]
fn what_copies_cannot_tell_is_asked_of_the_row() {
    let mut cluster = Cluster::of_two_groups();
    let there = keys_at(&cluster, &[1])[0];
    cluster.change_row(1, &write(there, 20));
    let mut reads = vec![read(there); 4];
    reads[0].version = true;
    reads[1].conditions.token(7);
    reads[2].lock = LockMode::Shared;
    reads[3].conditions.compare(1, Comparison::Greater, &ValueRef::Int(5));
    let mut moved = Vec::new();
    for (number, read) in (10..).zip(&reads) {
        cluster.transaction(0, request(number, BEGIN | COMMIT), std::slice::from_ref(read));
        moved.push(!cluster.settle().is_empty());
    }
    assert_eq!(moved, [true, true, true, false]);
}

#[test]
fn a_transaction_reads_what_it_has_written() {
    let mut cluster = Cluster::of_two_groups();
    let there = keys_at(&cluster, &[1])[0];
    cluster.change_row(1, &write(there, 20));
    // Before the write, and after it in the same statement.
    cluster.transaction(0, request(2, BEGIN), &[read(there), add(there, 1), read(there)]);
    cluster.settle();
    assert_eq!(cluster.balance_heard(0), Some(20));
    let next = |statement, flags| TransactionReq { statement, ..request(2, flags) };
    cluster.transaction(0, next(2, 0), &[read(there)]);
    assert_eq!(cluster.settle(), []);
    assert_eq!(cluster.balance_heard(0), Some(21));
    assert_eq!(cluster.read_at(0, 3, &read(there)), (Some(20), 0), "others do not see it yet");
    cluster.transaction(0, next(2, UNDO), &[read(there)]);
    cluster.settle();
    assert_eq!(cluster.balance_heard(0), Some(21), "the first statement stands");
    cluster.transaction(0, next(1, UNDO), &[read(there)]);
    cluster.settle();
    assert_eq!(cluster.balance_heard(0), Some(20));
}

#[test]
fn what_is_read_after_a_lock_is_no_older_than_its_row() {
    let mut cluster = Cluster::of_two_groups();
    let there = keys_at(&cluster, &[1])[0];
    cluster.change_row(1, &write(there, 20));
    cluster.transaction(1, request(2, BEGIN), &[add(there, 1)]);
    cluster.settle();
    cluster.hear(1);
    let mut locked = read(there);
    locked.lock = LockMode::Shared;
    cluster.transaction(0, request(3, BEGIN | COMMIT), &[locked, read(there)]);
    cluster.settle();
    assert_eq!(cluster.hear(0), [], "it waits for the lock");
    cluster.transaction(1, TransactionReq { statement: 2, ..request(2, COMMIT) }, &[]);
    cluster.settle();
    assert_eq!(cluster.balances_heard(0), [Some(21), Some(21)]);
}

#[test]
fn who_has_heard_of_a_commit_sees_it_in_every_group() {
    let mut cluster = Cluster::of_two_groups();
    let there = keys_at(&cluster, &[1])[0];
    cluster.change_row(1, &write(there, 20));
    cluster.write(2, &add(there, 1));
    while cluster.hear(1).is_empty() {
        cluster.carry(1, 0);
        cluster.carry(0, 1);
    }
    // The decision is on its way to the copy.
    cluster.transaction(0, request(3, BEGIN | COMMIT), &[read(there)]);
    assert_eq!(cluster.hear(0), []);
    cluster.settle();
    assert_eq!(cluster.balance_heard(0), Some(21));
}

#[test]
fn a_value_is_unique_in_a_table_with_copies_too() {
    let mut cluster = Cluster::of_two_groups();
    let index = Index { id: IndexId(4), entries: Some(TableId(5)), ..Index::unique("by balance", vec![1]) };
    let table = Table { copies: Some(COPIES), indexes: vec![index], ..schema().table().clone() };
    cluster.tell_all(Catalog { version: 3, tables: vec![table], next_table: 6, ..Catalog::default() });
    let [here, there] = keys_at(&cluster, &[0, 1])[..] else { panic!() };
    assert!(cluster.change_row(1, &write(there, 10)) && cluster.change_row(2, &write(here, 20)));
    assert!(!cluster.change_row(3, &write(there, 20)));
    assert_eq!(cluster.read_at(0, 4, &read(there)), (Some(10), 0), "the copy is as it was");
    assert!(cluster.change_row(5, &add(there, 1)));
    assert_eq!(cluster.read_at(0, 6, &read(there)), (Some(11), 0));
}

#[test]
fn rows_that_would_expire_are_refused() {
    let mut cluster = Cluster::of_two_groups();
    let mut expiring = write(1, 7);
    expiring.expiry = Some(ClusterTime(1 << 50));
    assert!(!cluster.change_row(1, &expiring));
    assert_eq!(cluster.rows_and_copies(), [(0, 0); 2]);
}

/// A delete is short, but the TC is told of all that goes, and has it go elsewhere.
#[test]
fn large_rows_go_in_rounds_and_too_many_are_refused() {
    let config = ClusterConfig { replicas: 1, ..(*config(2)).clone() };
    let mut cluster = Cluster::of(Arc::new(config), 256 << 20);
    let table = Table { copies: Some(COPIES), ..blobs().table().clone() };
    cluster.tell_all(Catalog { version: 2, tables: vec![table], next_table: 4, ..Catalog::default() });
    let names: Vec<Vec<u8>> = cluster.names_at(1).take(25).collect();
    for (request, name) in (1..).zip(&names) {
        cluster.put_blob(request, name, (1 << 20) - 100);
    }
    let copies = |cluster: &Cluster| {
        let contents = |number| cluster.nodes[0].worker.cx.store.contents(PartitionId(number));
        (0..4).flat_map(contents).filter(|row| row.table == COPIES).count()
    };
    assert_eq!(copies(&cluster), 25);
    let deletes: Vec<Operation> = names.iter().map(|name| blob(OperationKind::Delete, name, 0)).collect();
    cluster.transaction(0, request(100, BEGIN | COMMIT), &deletes);
    cluster.settle();
    assert_eq!(cluster.refusal(0).error.code, ErrorCode::TooLarge);
    assert_eq!(copies(&cluster), 25);
    cluster.transaction(0, request(101, BEGIN | COMMIT), &deletes[..12]);
    cluster.settle();
    assert_eq!(cluster.hear(0)[0].0, Kind::TransactionConf);
    assert_eq!(copies(&cluster), 13);
}

#[test]
fn with_one_group_there_is_nothing_to_be_done() {
    let mut cluster = Cluster::new(2);
    let table = Table { copies: Some(COPIES), ..schema().table().clone() };
    cluster.tell_all(Catalog { version: 2, tables: vec![table], next_table: 4, ..Catalog::default() });
    let node = cluster.write(1, &write(5, 50));
    assert_eq!(cluster.carry(node, 1 - node), [Kind::CatalogMarkOrd, Kind::CommitOrd]);
}

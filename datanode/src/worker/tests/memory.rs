//! Writes when `data_memory` is full.

use twofold_proto::{catalog::Index, ids::IndexId, message::TransactionRef};

use super::*;

const FULL: Result<(), ErrorCode> = Err(ErrorCode::TableFull);

fn blob(id: u32, bytes: usize) -> Operation {
    let values = [ValueRef::from(id.to_be_bytes().to_vec()), ValueRef::from(vec![7; bytes])];
    let (key, body) = encode_row(&blobs(), &values).unwrap();
    let mut write = Operation::new(OperationKind::Write, &blobs(), key).unwrap();
    write.row = Some(body);
    write
}

/// A single node with 4 MiB, and the number of its last transaction.
struct Small(Cluster, u32);

impl Small {
    fn new() -> Small {
        Small(Cluster::with_memory(1, 4 << 20), 0)
    }

    fn run(&mut self, flags: u8, operations: &[Operation]) -> Result<(), ErrorCode> {
        self.1 += 1;
        self.0.transaction(0, request(self.1, BEGIN | flags), operations);
        match &self.0.hear(0)[..] {
            [(Kind::TransactionConf, _)] => Ok(()),
            [(Kind::TransactionRef, body)] => Err(control::<TransactionRef>(body).unwrap().error.code),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn memory_held_by_open_transactions_counts_as_full() {
    let mut node = Small::new();
    let rows: Vec<_> = (0..50).map(|id| blob(id, 100_000)).collect();
    assert_eq!(node.run(COMMIT, &rows), FULL, "its own rows");
    assert_eq!(node.run(0, &rows[..30]), Ok(()));
    assert_eq!(node.run(COMMIT, &rows[30..]), FULL, "another transaction's rows");
    assert_eq!(node.run(COMMIT, &rows[45..]), Ok(()));
}

#[test]
fn rows_that_do_not_grow_can_be_written_when_memory_is_full() {
    for bytes in [200, 3000, 20_000, 500_000] {
        let mut node = Small::new();
        let rows = (0..).find(|&id| node.run(COMMIT, &[blob(id, bytes)]) == FULL).unwrap();
        assert_eq!(node.run(COMMIT, &[blob(0, bytes * 2)]), FULL, "{bytes} bytes");
        let mut expiring = blob(1, bytes);
        expiring.expiry = Some(ClusterTime(u64::MAX));
        assert_eq!(node.run(COMMIT, &[expiring]), Ok(()), "{bytes} bytes");
        let many: Vec<_> = (0..rows.min(2000)).map(|id| blob(id, bytes)).collect();
        assert_eq!(node.run(COMMIT, &many), Ok(()), "{bytes} bytes");
        // Each new size would take a page of its own.
        for id in 0..rows.min(100) {
            assert_eq!(node.run(COMMIT, &[blob(id, bytes * id as usize / 100)]), Ok(()), "{bytes} bytes");
        }
        let store = &node.0.nodes[0].worker.cx.store;
        assert!(store.used_bytes() <= store.data_memory(), "{bytes} bytes");
    }
}

#[test]
fn index_entries_are_reserved_before_the_commit() {
    let mut node = Small::new();
    let mut catalog = catalog();
    let index = |id| Index { id: IndexId(id), ..Index::new(format!("balance {id}"), vec![1]) };
    (catalog.version, catalog.next_table) = (catalog.version + 1, 100);
    catalog.tables[0].indexes.extend((10..40).map(index));
    node.0.tell(0, ToWorker::Catalog(Arc::new(catalog)));
    // The rows take 0.4 MB, and their entries 4.8 MB in full leaves.
    let rows: Vec<_> = (0..10_000).map(|id| write(id, id as i64)).collect();
    assert_eq!(node.run(COMMIT, &rows), FULL);
    assert_eq!(node.run(COMMIT, &rows[..3000]), Ok(()));
    let store = &node.0.nodes[0].worker.cx.store;
    assert!(store.used_bytes() <= store.data_memory());
}

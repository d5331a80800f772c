//! Eviction from cache tables.

use std::ops::Range;

use twofold_proto::{
    catalog::{TableComment, eviction::EVICT_LRU},
    message::TransactionRef,
};

use super::*;

const MEMORY: u64 = 4 << 20;

fn cache() -> Schema {
    let (name, comment) = ("cache".into(), TableComment::new(EVICT_LRU));
    Schema::new(Table { id: TableId(3), name, comment, ..blobs().table().clone() }).unwrap()
}

fn set(schema: &Schema, id: u32, bytes: usize) -> Operation {
    let values = [ValueRef::from(id.to_be_bytes().to_vec()), ValueRef::from(vec![7; bytes])];
    let (key, body) = encode_row(schema, &values).unwrap();
    let mut write = Operation::new(OperationKind::Write, schema, key).unwrap();
    write.row = Some(body);
    write
}

fn get(id: u32, lock: LockMode) -> Operation {
    let mut read = Operation::new(OperationKind::Read, &cache(), id.to_be_bytes().to_vec()).unwrap();
    read.lock = lock;
    read
}

/// Two buddies with the table [`cache`].
struct Pair {
    cluster: Cluster,
    transactions: u32,
    epoch: u64,
}

impl Pair {
    fn new() -> Pair {
        let (mut cluster, mut catalog) =
            (Cluster::with_memory(2, MEMORY), Catalog { version: 2, next_table: 4, ..catalog() });
        catalog.tables.push(cache().table().clone());
        for node in 0..2 {
            cluster.tell(node, ToWorker::Catalog(Arc::new(catalog.clone())));
        }
        Pair { cluster, transactions: 0, epoch: 1 }
    }

    /// Runs the first statement of a transaction, without retrying it.
    fn run(&mut self, flags: u8, operations: &[Operation]) -> Result<(), ErrorCode> {
        self.transactions += 1;
        self.cluster.transaction(0, request(self.transactions, BEGIN | flags), operations);
        for _ in 0..100 {
            self.cluster.settle();
            self.epoch += 1;
            self.cluster.epoch(self.epoch);
            self.cluster.settle();
            match &self.cluster.hear(0)[..] {
                [] => {}
                [(Kind::TransactionConf, _)] => return Ok(()),
                [(Kind::TransactionRef, body)] => {
                    return Err(control::<TransactionRef>(body).unwrap().error.code);
                }
                other => panic!("{other:?}"),
            }
        }
        panic!("the statement still waits for memory");
    }

    fn fill(&mut self, schema: &Schema, ids: Range<u32>, bytes: usize) -> Result<(), ErrorCode> {
        let writes: Vec<_> = ids.map(|id| set(schema, id, bytes)).collect();
        writes.chunks((50_000 / bytes).max(1)).try_for_each(|some| self.run(COMMIT, some))
    }

    /// The IDs in a table, on which the replicas must agree.
    fn ids(&self, schema: &Schema) -> BTreeSet<u32> {
        let [one, other] = [0, 1].map(|node| {
            let store = &self.cluster.nodes[node].worker.cx.store;
            store.check_fragments();
            assert!(store.used_bytes() <= MEMORY);
            (0..4).flat_map(|partition| store.contents(PartitionId(partition))).collect::<Vec<_>>()
        });
        assert!(one == other, "the replicas differ");
        let rows = one.into_iter().filter(|row| row.table == schema.id);
        rows.map(|row| u32::from_be_bytes(row.key.try_into().unwrap())).collect()
    }
}

#[test]
fn the_least_recently_used_rows_go_first() {
    let mut pair = Pair::new();
    pair.fill(&blobs(), 0..200, 2000).unwrap();
    let hot: Vec<_> = (0..100).map(|id| get(id, LockMode::None)).collect();
    for first in (0..6000).step_by(300) {
        pair.fill(&cache(), first..first + 300, 2000).unwrap();
        pair.run(COMMIT, &hot).unwrap();
    }
    let kept = pair.ids(&cache());
    assert_eq!((kept.range(..100).count(), kept.range(5300..).count()), (100, 700));
    assert!(kept.range(100..3000).count() < 10 && kept.len() > 1300, "{kept:?}");
    assert_eq!(pair.ids(&blobs()).len(), 200);
    let evicted: u64 = pair.cluster.nodes.iter().map(|node| node.worker.cx.counters.evicted).sum();
    assert_eq!(evicted as usize + kept.len(), 6000);
}

#[test]
fn a_buddy_with_less_free_memory_keeps_its_share() {
    let mut pair = Pair::new();
    pair.cluster.nodes[0].worker.cx.store.set_data_memory(MEMORY / 100 * 97);
    pair.fill(&cache(), 0..1500, 12_000).unwrap();
    let kept = pair.ids(&cache());
    let own = kept.iter().filter(|&&id| pair.cluster.primary_of(&get(id, LockMode::None)) == 0).count();
    assert!(own > kept.len() / 3, "{own} of {}", kept.len());
}

#[test]
fn writes_succeed_when_row_sizes_change() {
    let (mut pair, mut next) = (Pair::new(), 0);
    for bytes in [900, 500_000, 3000, 20_000, 1500] {
        let first = next;
        next += (MEMORY as usize * 5 / 4 / bytes) as u32;
        assert_eq!(pair.fill(&cache(), first..next, bytes), Ok(()), "{bytes} bytes");
        let kept = pair.ids(&cache()).range(first..).count();
        assert!(kept * bytes > MEMORY as usize / 2, "{kept} rows of {bytes} bytes");
    }
}

#[test]
fn ordinary_rows_displace_all_but_locked_rows_and_then_fill_the_memory() {
    let mut pair = Pair::new();
    pair.fill(&cache(), 0..200, 12_000).unwrap();
    pair.run(0, &[get(5, LockMode::Shared)]).unwrap();
    assert_eq!(pair.fill(&blobs(), 0..400, 12_000), Err(ErrorCode::TableFull));
    assert_eq!(pair.ids(&cache()), [5].into());
    let ordinary = pair.ids(&blobs());
    assert!(ordinary.len() > 300 && ordinary.iter().copied().eq(0..ordinary.len() as u32));
}

//! A unique index that comes to a table with rows.

use twofold_proto::{
    catalog::{Index, schema::IndexState},
    ids::{IndexId, PartitionId, TableId},
};

use super::*;

const INDEX: IndexId = IndexId(4);

/// The table, with a unique index of the balance in this state.
fn unique(state: IndexState) -> Table {
    let index = Index { id: INDEX, state, entries: Some(TableId(5)), ..Index::unique("each once", vec![1]) };
    Table { indexes: vec![index], ..schema().table().clone() }
}

impl Cluster {
    /// All hear of the index; the versions of the catalog count from 2.
    fn index_is(&mut self, version: u64, state: IndexState) {
        (0..self.nodes.len()).for_each(|node| self.hears_of_index(node, version, state));
    }

    fn hears_of_index(&mut self, node: usize, version: u64, state: IndexState) {
        let tables = vec![unique(state), blobs().table().clone()];
        let catalog = Catalog { version, tables, next_table: 6, ..Catalog::default() };
        self.tell(node, ToWorker::Catalog(Arc::new(catalog)));
    }

    /// All steps up to the one in which rows from before are entered.
    fn index_comes(&mut self) {
        self.index_is(2, IndexState::Announced);
        self.index_is(3, IndexState::DeleteOnly);
        self.index_is(4, IndexState::Building { since: 4 });
    }

    /// Some epochs pass; the nodes that have made all entries by then.
    fn pass(&mut self, epochs: std::ops::Range<u64>) -> Vec<usize> {
        self.words.clear();
        for counter in epochs {
            self.epoch(counter);
            self.settle();
        }
        let entered = |word: &Word| matches!(word, Word::Entered(_, 4));
        self.words.iter().filter(|(_, word)| entered(word)).map(|(node, _)| *node).collect()
    }

    fn entries_at(&self, node: usize) -> usize {
        let store = &self.nodes[node].worker.cx.store;
        (0..4).map(|partition| store.rows_of(TableId(5), PartitionId(partition))).sum()
    }

    fn entries(&self) -> usize {
        assert_eq!(self.entries_at(0), self.entries_at(1));
        self.entries_at(0)
    }

    fn unbuildable(&self) -> Vec<&Error> {
        let words = self.words.iter().filter_map(|(_, word)| match word {
            Word::Unbuildable(Some((INDEX, error))) => Some(error),
            _ => None,
        });
        words.collect()
    }

    fn done(&mut self, request: u32, operation: &Operation) -> Kind {
        let node = self.write(request, operation);
        self.settle();
        self.hear(node).pop().expect("it is answered").0
    }
}

fn with_rows(balances: &[i64]) -> Cluster {
    let mut cluster = Cluster::new(2);
    for (id, &balance) in (1..).zip(balances) {
        assert_eq!(cluster.done(id, &write(id.into(), balance)), Kind::WriteConf);
    }
    cluster
}

#[test]
fn rows_that_are_there_get_their_entries() {
    let mut cluster = with_rows(&[10, 20, 30, 40, 50, 60]);
    cluster.index_is(2, IndexState::Announced);
    cluster.index_is(3, IndexState::DeleteOnly);
    assert_eq!(cluster.done(11, &write(7, 70)), Kind::WriteConf);
    assert_eq!(cluster.pass(2..4), [0usize; 0]);
    assert_eq!(cluster.entries(), 0);
    cluster.index_is(4, IndexState::Building { since: 4 });
    assert_eq!(cluster.pass(4..6), [0usize; 0], "a restart of the cluster might take them back");
    let mut entered = cluster.pass(6..12);
    entered.sort_unstable();
    assert_eq!((entered, cluster.entries()), (vec![0, 1], 7));
    cluster.index_is(5, IndexState::Public);
    assert_eq!(cluster.done(12, &write(8, 70)), Kind::OperationRef);
    assert_eq!(cluster.done(13, &write(1, 11)), Kind::WriteConf);
    assert_eq!(cluster.done(14, &operation(OperationKind::Delete, 2)), Kind::WriteConf);
    assert_eq!(cluster.done(15, &write(9, 10)), Kind::WriteConf);
    cluster.pass(12..14);
    assert_eq!(cluster.entries(), 7);
    assert!(
        cluster.nodes.iter().all(|node| node.worker.is_idle() && node.worker.participant.locks().is_empty())
    );
}

#[test]
fn two_rows_with_the_same_value_make_it_fail() {
    let mut cluster = with_rows(&[10, 20, 10]);
    cluster.index_comes();
    assert!(cluster.pass(2..10).len() < 2, "one of them meets the other row's entry");
    let text = "table `accounts`, unique index `each once`: another row has (10) already";
    assert_eq!(cluster.unbuildable(), [&Error::new(ErrorCode::DuplicateEntry, text)]);
    // Until it is dropped writes go on, and then nothing is left of it.
    assert_eq!(cluster.done(11, &write(3, 30)), Kind::WriteConf);
    let catalog = Catalog { version: 5, next_table: 6, ..catalog() };
    (0..2).for_each(|node| cluster.tell(node, ToWorker::Catalog(Arc::new(catalog.clone()))));
    assert!(cluster.words.iter().any(|(_, word)| *word == Word::Unbuildable(None)));
    cluster.pass(10..12);
    assert_eq!(cluster.entries(), 0);
}

#[test]
fn rows_that_expire_make_it_fail() {
    let mut cluster = with_rows(&[10]);
    let mut expiring = write(2, 20);
    expiring.expiry = Some(ClusterTime(1 << 50));
    assert_eq!(cluster.done(11, &expiring), Kind::WriteConf);
    cluster.index_comes();
    cluster.pass(2..10);
    let [error] = cluster.unbuildable()[..] else { panic!("{:?}", cluster.words) };
    let text = "table `accounts` has rows that expire, and cannot have a unique index";
    assert_eq!((error.code, &*error.text), (ErrorCode::NotSupported, text));
}

#[test]
fn transactions_from_before_are_waited_for() {
    let mut cluster = with_rows(&[10]);
    let node = cluster.primary(5);
    cluster.transaction(node, request(11, BEGIN), &[write(5, 50)]);
    cluster.settle();
    // An independent write, too, that has begun when nobody knew of the index.
    let late = cluster.write(12, &write(5, 55));
    cluster.index_comes();
    let entered = cluster.pass(2..10);
    assert!(!entered.contains(&node), "{entered:?}");
    cluster.transaction(node, TransactionReq { statement: 2, ..request(11, COMMIT) }, &[]);
    cluster.settle();
    let heard: Vec<Kind> = cluster.hear(late).into_iter().map(|(kind, _)| kind).collect();
    assert_eq!(heard, [Kind::TransactionConf, Kind::TransactionConf, Kind::WriteConf]);
    assert_eq!(cluster.pass(10..20), [node]);
    assert_eq!(cluster.entries(), 2);
    assert_eq!(cluster.done(13, &write(6, 55)), Kind::OperationRef);
}

#[test]
fn whoever_takes_a_partition_over_goes_through_it_anew() {
    let mut cluster = with_rows(&[10, 20, 30, 40, 50, 60]);
    cluster.index_is(2, IndexState::Announced);
    cluster.index_is(3, IndexState::DeleteOnly);
    let building = IndexState::Building { since: 4 };
    cluster.hears_of_index(0, 4, building);
    cluster.pass(2..12);
    let own = (1..=6).filter(|&id| cluster.primary(id) == 0).count();
    assert_eq!(cluster.entries(), own);
    // The other one makes no entries yet, and leaves none behind.
    let its = (1..=6).find(|&id| cluster.primary(id) == 1).unwrap();
    assert_eq!(cluster.done(11, &write(its, 70)), Kind::WriteConf);
    assert_eq!(cluster.entries(), own);
    cluster.kill(1);
    assert_eq!(cluster.pass(12..24), [0]);
    assert_eq!(cluster.entries_at(0), 6);
}

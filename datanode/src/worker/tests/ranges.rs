//! Range locks: who reads many rows, and who writes among them.

use twofold_proto::{operation::range_lock::LockedRange, time::Duration};

use super::*;

/// Locks all rows, or those of the partition of this key.
fn lock(partition_of: Option<u64>) -> Operation {
    let hash = operation(OperationKind::Read, partition_of.unwrap_or(0)).hash;
    let range = LockedRange { everywhere: partition_of.is_none(), of_index: None };
    Operation::lock_range(&schema(), hash, &range)
}

fn kinds(heard: &[Heard]) -> Vec<Kind> {
    heard.iter().map(|(kind, _)| *kind).collect()
}

impl Cluster {
    /// Begins a transaction at node 0, or commits it.
    fn say(&mut self, number: u32, flags: u8, operations: &[Operation]) -> Vec<Kind> {
        let statement = if flags & BEGIN != 0 { 1 } else { 2 };
        self.transaction(0, TransactionReq { statement, ..request(number, flags) }, operations);
        self.settle();
        kinds(&self.hear(0))
    }

    /// An independent write, answered or not.
    fn put(&mut self, number: u32, id: u64) -> Vec<Kind> {
        let node = self.write(number, &write(id, 7));
        self.settle();
        kinds(&self.hear(node))
    }

    fn has_no_locks(&mut self) -> bool {
        self.epoch(2);
        self.settle();
        let free = |node: &Node| node.worker.participant.ranges().is_empty() && node.worker.is_idle();
        self.nodes.iter().all(free)
    }
}

#[test]
fn nobody_writes_where_another_has_locked_all_until_that_has_ended() {
    let mut cluster = Cluster::new(2);
    let keys = keys_at(&cluster, &[1, 1]);
    assert_eq!(cluster.say(1, BEGIN, &[lock(None)]), [Kind::TransactionConf]);
    assert_eq!(cluster.put(2, keys[0]), [], "a row that was not there");
    assert_eq!(cluster.say(1, COMMIT, &[write(keys[1], 1)]), [Kind::TransactionConf], "its own write");
    assert_eq!(kinds(&cluster.hear(1)), [Kind::WriteConf]);
    assert_eq!((cluster.balance(keys[0]), cluster.balance(keys[1])), (Some(7), Some(1)));
    assert!(cluster.has_no_locks());
}

#[test]
fn a_reader_waits_for_earlier_writers_and_later_ones_for_the_reader() {
    let mut cluster = Cluster::new(2);
    let keys = keys_at(&cluster, &[0, 0, 1, 0]);
    assert_eq!(cluster.say(1, BEGIN, &[write(keys[0], 1)]), [Kind::TransactionConf]);
    assert_eq!(cluster.say(7, BEGIN, &[write(keys[2], 1)]), [Kind::TransactionConf]);
    assert_eq!(cluster.say(4, BEGIN, &[lock(None)]), [], "for the first");
    assert_eq!(cluster.put(5, keys[1]), []);
    assert_eq!(cluster.say(1, COMMIT, &[]), [Kind::TransactionConf]);
    assert_eq!(cluster.say(7, COMMIT, &[]), [Kind::TransactionConf, Kind::TransactionConf], "both");
    assert_eq!(cluster.say(4, COMMIT, &[]), [Kind::TransactionConf, Kind::WriteConf]);
    assert!(cluster.has_no_locks());
}

#[test]
fn the_rows_of_a_partition_are_locked_alone() {
    let mut cluster = Cluster::new(2);
    let [a, b] = keys_at(&cluster, &[0, 1])[..] else { panic!() };
    assert_eq!(cluster.say(1, BEGIN, &[lock(Some(a))]), [Kind::TransactionConf]);
    assert_eq!(cluster.put(2, b), [Kind::WriteConf]);
    assert_eq!(cluster.put(3, a), []);
    assert_eq!(cluster.say(1, COMMIT, &[]), [Kind::TransactionConf, Kind::WriteConf]);
    assert!(cluster.has_no_locks());
}

impl Cluster {
    /// The time for waits runs out at node 0.
    fn time_out(&mut self) -> Vec<Kind> {
        self.now = self.nodes[0].worker.next_timeout().unwrap();
        self.step(0, Input::Timer);
        self.settle();
        kinds(&self.hear(0))
    }
}

#[test]
fn who_waits_for_a_range_no_more_leaves_nothing() {
    let mut cluster = Cluster::new(2);
    let keys = keys_at(&cluster, &[0, 0]);
    assert_eq!(cluster.say(1, BEGIN, &[lock(None)]), [Kind::TransactionConf]);
    assert_eq!(cluster.say(2, BEGIN, &[write(keys[0], 1)]), []);
    assert_eq!(cluster.put(3, keys[1]), []);
    assert_eq!(cluster.nodes[0].worker.waiting_requests(), 2);
    assert_eq!(cluster.time_out(), [Kind::OperationRef, Kind::TransactionRef]);
    assert_eq!(cluster.nodes[0].worker.waiting_requests(), 0);
    // One that ends while it waits.
    assert_eq!(cluster.put(4, keys[1]), []);
    cluster.send(0, Kind::CancelOrd, &4u64.to_le_bytes());
    assert_eq!(kinds(&cluster.hear(0)), [Kind::OperationRef]);
    assert_eq!(cluster.nodes[0].worker.waiting_requests(), 0);
    assert_eq!(cluster.say(2, COMMIT, &[]), [Kind::TransactionConf]);
    assert_eq!(cluster.say(1, COMMIT, &[]), [Kind::TransactionConf]);
    assert!(cluster.has_no_locks());
}

#[test]
fn a_range_that_was_not_to_be_had_bars_nobody() {
    let mut cluster = Cluster::new(2);
    let keys = keys_at(&cluster, &[0, 0, 1]);
    assert_eq!(cluster.say(1, BEGIN, &[write(keys[0], 1)]), [Kind::TransactionConf]);
    assert_eq!(cluster.say(4, BEGIN, &[lock(None)]), [], "for the first");
    cluster.now = cluster.now + Duration::from_millis(500);
    assert_eq!(cluster.put(5, keys[1]), [], "for the second");
    assert_eq!(cluster.time_out(), [Kind::TransactionRef, Kind::WriteConf]);
    assert_eq!(cluster.put(6, keys[1]), [Kind::WriteConf]);
    assert_eq!(cluster.put(7, keys[2]), [Kind::WriteConf]);
    assert_eq!(cluster.say(4, COMMIT, &[]), [Kind::TransactionConf]);
    assert_eq!(cluster.say(1, COMMIT, &[]), [Kind::TransactionConf]);
    assert!(cluster.has_no_locks());
}

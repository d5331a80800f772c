//! Batched autocommit writes, and their promotion.

use super::*;

impl Cluster {
    /// The batched and the promoted writes of a node so far.
    fn batched(&self, node: usize) -> (u64, u64) {
        let counters = self.nodes[node].worker.counters();
        (counters.batched_writes, counters.promoted_writes)
    }
}

#[test]
fn an_uncontended_write_takes_no_lock_and_no_write_set() {
    let mut cluster = Cluster::new(2);
    let node = cluster.write(1, &write(5, 50));
    let worker = &cluster.nodes[node].worker;
    assert!(worker.participant.locks().is_empty() && worker.write_sets.is_empty() && !worker.is_idle());
    assert_eq!(cluster.balance(5), None, "it is not committed before the backup has it");
    cluster.settle();
    assert_eq!(cluster.hear(node)[0].0, Kind::WriteConf);
    assert_eq!((cluster.balance(5), cluster.batched(node)), (Some(50), (1, 0)));
}

#[test]
fn a_second_write_of_a_key_waits_for_the_batched_one() {
    let mut cluster = Cluster::new(2);
    let node = cluster.write(1, &write(5, 50));
    cluster.write(2, &add(5, 1));
    cluster.transaction(node, request(3, BEGIN | COMMIT), &[add(5, 2)]);
    assert_eq!((cluster.hear(node), cluster.batched(node)), (vec![], (1, 1)));
    cluster.settle();
    assert_eq!(cluster.hear(node).len(), 3, "each is answered once");
    assert_eq!(cluster.balance(5), Some(53));
}

#[test]
fn a_batched_write_commits_when_its_backup_is_removed() {
    let mut cluster = Cluster::new(2);
    let node = cluster.write(1, &write(5, 50));
    cluster.kill(1 - node);
    cluster.settle();
    assert_eq!(cluster.hear(node)[0].0, Kind::WriteConf);
    assert_eq!((cluster.balance(5), cluster.batched(node)), (Some(50), (1, 1)));
}

#[test]
fn writes_with_three_replicas_are_not_batched() {
    let mut cluster = Cluster::new(3);
    let node = cluster.write(1, &write(5, 50));
    assert_eq!(cluster.batched(node), (0, 0));
}

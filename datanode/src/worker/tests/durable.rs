//! Who waits for the disks.

use twofold_proto::{ids::Version, message::Image, time::Duration};
use twofold_storage::disk::redo::{Record, records};

use super::*;

fn epoch(counter: u64) -> Epoch {
    Epoch::new(1, counter)
}

fn told(counter: u64) -> Heard {
    (Kind::DurableConf, epoch(counter).0.to_le_bytes().to_vec())
}

impl Cluster {
    fn want(&mut self, node: usize, counter: u64) {
        self.send(node, Kind::DurableReq, &epoch(counter).0.to_le_bytes());
    }
}

#[test]
fn a_client_hears_of_what_is_durable_until_all_that_it_wants_is() {
    let mut cluster = Cluster::new(2);
    cluster.order(epoch(9), epoch(6), epoch(5), epoch(0));
    cluster.want(0, 5);
    assert_eq!(cluster.hear(0), [told(5)]);
    cluster.words.clear();
    cluster.want(0, 7);
    assert_eq!((cluster.hear(0), &cluster.words[..]), (vec![], &[(0, Word::Wanted(epoch(7)))][..]));
    cluster.order(epoch(9), epoch(7), epoch(6), epoch(7));
    assert_eq!(cluster.hear(0), [told(6)]);
    cluster.order(epoch(9), epoch(8), epoch(8), epoch(7));
    assert_eq!(cluster.hear(0), [told(8)]);
    cluster.order(epoch(10), epoch(9), epoch(9), epoch(12));
    assert_eq!((cluster.hear(0), cluster.hear(1)), (vec![], vec![]));
}

#[test]
fn what_is_wanted_on_disk_waits_for_no_tick() {
    let mut cluster = Cluster::new(2);
    let keys = keys_at(&cluster, &[0, 1]);
    cluster.order(epoch(5), epoch(3), epoch(3), epoch(5));
    // A transaction of both nodes: done once the replicas of both know the decision.
    cluster.transaction(0, request(1, BEGIN | COMMIT), &[write(keys[0], 1), write(keys[1], 2)]);
    assert_eq!(cluster.carry(0, 1), [Kind::ExecuteReq]);
    assert_eq!(cluster.carry(1, 0), [Kind::ExecuteConf]);
    cluster.words.clear();
    cluster.order(epoch(6), epoch(3), epoch(3), epoch(5));
    assert!(!cluster.words.iter().any(|(_, word)| matches!(word, Word::Done(_, done) if *done >= epoch(5))));
    cluster.settle();
    for node in [0, 1] {
        let done = (node, Word::Done(cluster.view.number, epoch(5)));
        assert!(cluster.words.contains(&done), "{done:?} of {:?}", cluster.words);
    }
}

#[test]
fn an_epoch_to_come_is_nothing_to_wait_for() {
    let mut cluster = Cluster::new(2);
    cluster.epoch(5);
    cluster.want(0, 6);
    assert_eq!(cluster.link(0, Endpoint::new(NodeId(0), WorkerId(0))), None, "the client is given up");
}

#[test]
fn what_is_committed_without_a_buddy_waits_until_the_disk_knows_the_view() {
    let mut cluster = Cluster::new(2);
    let keys = keys_at(&cluster, &[1, 1]);
    let kinds = |heard: Vec<Heard>| heard.into_iter().map(|(kind, _)| kind).collect::<Vec<_>>();
    cluster.write(1, &write(keys[0], 1));
    cluster.learn(cluster.view_without(0));
    cluster.write(2, &write(keys[1], 2));
    assert_eq!(
        cluster.hear(1),
        [],
        "with the register lost, and this node, the other would serve without them"
    );
    cluster.tell(1, ToWorker::Remembered(ViewNumber(1)));
    assert_eq!(cluster.hear(1), []);
    cluster.tell(1, ToWorker::Remembered(cluster.view.number));
    assert_eq!(kinds(cluster.hear(1)), [Kind::WriteConf; 2]);
    cluster.write(3, &write(keys[0], 3));
    assert_eq!(kinds(cluster.hear(1)), [Kind::WriteConf]);
    // What takes nobody away is not waited for.
    cluster.learn(cluster.view.next(1, cluster.view.members.clone()));
    cluster.write(4, &write(keys[0], 4));
    assert_eq!(kinds(cluster.hear(1)), [Kind::WriteConf]);
}

impl Cluster {
    /// Lets time pass, and tells the first node how the disks are.
    fn report_disks(&mut self, millis: u64, counter: u64, durable: u64, congested: bool) {
        self.now = self.now + Duration::from_millis(millis);
        let (epoch, complete, durable) = (epoch(counter), epoch(counter - 1), epoch(durable));
        let time = ClusterTime(1_000_000 + counter * 20);
        self.tell(0, ToWorker::Epoch { epoch, complete, durable, wanted: durable, congested, time });
    }

    /// The kind of the first node's last answer, if there is a new one.
    fn answer(&mut self) -> Option<Kind> {
        self.settle();
        let (kind, body) = self.hear(0).pop()?;
        if kind == Kind::OperationRef {
            assert_eq!(operation_ref(&body).unwrap().1.code, ErrorCode::Overloaded);
        }
        Some(kind)
    }

    fn run(&mut self, request: TransactionReq, operation: &Operation) -> Option<Kind> {
        self.transaction(0, request, std::slice::from_ref(operation));
        self.answer()
    }
}

#[test]
fn writes_wait_for_a_congested_disk() {
    let mut cluster = Cluster::new(2);
    let key = keys_at(&cluster, &[0])[0];
    let mut shared = read(key);
    shared.lock = LockMode::Shared;
    cluster.report_disks(0, 5, 4, true);
    cluster.write(1, &write(key, 1));
    assert_eq!(cluster.answer(), None);
    assert_eq!(cluster.balance(key), None, "reads do not wait");
    assert_eq!(cluster.run(request(100, BEGIN | COMMIT), &shared), Some(Kind::TransactionConf));
    cluster.report_disks(1500, 6, 5, false);
    assert_eq!((cluster.answer(), cluster.balance(key)), (Some(Kind::WriteConf), Some(1)));

    cluster.report_disks(0, 7, 6, true);
    assert_eq!(
        cluster.run(request(101, BEGIN), &shared),
        None,
        "it may be a writer, which can retry only now"
    );
    cluster.report_disks(2000, 8, 7, true);
    assert_eq!(cluster.answer(), Some(Kind::TransactionRef));
    cluster.write(2, &write(key, 2));
    cluster.send(0, Kind::CancelOrd, &2u64.to_le_bytes());
    assert_eq!(cluster.answer(), Some(Kind::OperationRef));
    cluster.report_disks(0, 9, 8, false);
    assert_eq!((cluster.answer(), cluster.balance(key)), (None, Some(1)));
}

#[test]
fn at_most_two_seconds_of_commits_are_not_durable() {
    let mut cluster = Cluster::new(2);
    let key = keys_at(&cluster, &[0])[0];
    let mut shared = read(key);
    shared.lock = LockMode::Shared;
    cluster.report_disks(0, 5, 3, false);
    cluster.report_disks(0, 5, 4, false);
    cluster.report_disks(1900, 6, 4, false);
    cluster.write(1, &write(key, 1));
    assert_eq!(cluster.answer(), Some(Kind::WriteConf));
    cluster.report_disks(200, 7, 4, false);
    cluster.write(2, &write(key, 2));
    assert_eq!(cluster.answer(), None);
    cluster.report_disks(2000, 8, 4, false);
    assert_eq!(cluster.answer(), Some(Kind::OperationRef));

    cluster.write(3, &write(key, 3));
    assert_eq!(cluster.answer(), Some(Kind::OperationRef), "the disk has stalled");
    let statement = |statement| TransactionReq { statement, ..request(102, 0) };
    assert_eq!(cluster.run(request(102, BEGIN), &shared), Some(Kind::TransactionConf));
    assert_eq!(cluster.run(statement(2), &shared), Some(Kind::TransactionConf));
    assert_eq!(cluster.run(statement(3), &write(key, 9)), Some(Kind::TransactionRef));
    cluster.report_disks(0, 10, 9, false);
    cluster.write(4, &write(key, 4));
    assert_eq!(cluster.answer(), Some(Kind::WriteConf));
}

#[test]
fn a_checkpoint_has_all_rows_of_a_tag_whatever_changes_meanwhile() {
    let mut cluster = Cluster::new(2);
    let now = cluster.now;
    let Node { worker, effects } = &mut cluster.nodes[0];
    let body = vec![7; 40 << 10];
    let version = |number| Version { epoch: epoch(1), number };
    let image = |key, row| Image { table: TableId(1), schema_version: 1, tag: 5, key, row };
    // One record has no room for all.
    for key in [b"a", b"b", b"c"] {
        worker.cx.store.apply(PartitionId(0), version(1), &image(key, Some((ClusterTime(0), &body))));
    }
    let mut written = Vec::new();
    for message in [FromDisk::Checkpoint, FromDisk::Budget(1), FromDisk::Budget(1 << 20)] {
        worker.step(now, Input::Node(ToWorker::Disk(message)), effects);
        for effect in effects.drain(..) {
            let Effect::Disk(ToDisk::Rows(_, bytes)) = effect else { continue };
            for record in records(&bytes) {
                let Ok(Record::Rows(rows)) = record else { panic!("{record:?}") };
                written.extend(rows.rows().map(|row| row.unwrap().key.to_vec()));
            }
        }
        worker.cx.store.apply(PartitionId(0), version(2), &image(b"a", None));
    }
    assert!(written.contains(&b"c".to_vec()), "{written:?}");
}

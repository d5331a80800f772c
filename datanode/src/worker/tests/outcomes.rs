//! What becomes of outcomes that somebody may yet ask for.

use twofold_proto::{message::KeptOutcome, time::Duration};

use super::*;
use crate::worker::replica::Outcomes;

impl Cluster {
    fn mark(&mut self, node: usize, mark: u64) {
        let mut body = Vec::new();
        body.put_u64(mark);
        self.send(node, Kind::MarkOrd, &body);
    }

    /// Node 0 begins another life, copies everything and becomes `up`.
    fn rejoin(&mut self) {
        self.kill(0);
        self.settle();
        let incarnation = Incarnation(200);
        self.start_anew(0, incarnation);
        self.client[0] = twofold_proto::link::Link::new(endpoint(0), incarnation);
        self.tell(0, ToWorker::Catalog(Arc::new(catalog())));
        self.tell(0, ToWorker::Lease(Time::from_millis(1_000_000)));
        for state in [MemberState::Syncing, MemberState::Ready, MemberState::Up] {
            let mut members = self.view.members.clone();
            members.retain(|member| member.node != NodeId(1));
            members.insert(0, Member { node: NodeId(1), incarnation, state, workers: 1, restored: None });
            let view = self.view.next(1, members);
            self.adopt(view);
            self.settle();
        }
    }
}

#[test]
fn a_joining_node_knows_what_was_confirmed_before() {
    for mark in [2, 1] {
        let mut cluster = Cluster::new(2);
        let id = keys_at(&cluster, &[0])[0];
        for number in [1, 2] {
            cluster.write(number, &write(id, 1));
            cluster.settle();
        }
        cluster.mark(1, mark);
        cluster.epoch(8);
        cluster.settle();
        cluster.rejoin();
        cluster.epoch(9);
        cluster.settle();
        // The session has not told its mark to this life.
        cluster.connect_client_again(0);
        let expected =
            if mark == 2 { Status::Finished } else { Status::Decided(Outcome::Committed(Epoch::new(1, 1))) };
        assert_eq!((cluster.status(0, 1, id), cluster.status(0, 2, id)), (Status::Finished, expected));
    }
}

#[test]
fn a_session_that_has_told_no_mark_may_have_confirmed_what_is_not_known_here() {
    let mut cluster = Cluster::new(1);
    let id = keys_at(&cluster, &[0])[0];
    cluster.write(1, &write(id, 1));
    cluster.mark(0, 1);
    cluster.epoch(8);
    cluster.hear(0);
    assert_eq!(cluster.status(0, 1, id), Status::Finished);
    // Forgotten, and here again.
    let link = cluster.link(0, Endpoint::new(NodeId(0), WorkerId(0))).unwrap();
    cluster.step(0, Input::Link(LinkInput::Disconnected { link }));
    for (seconds, counter) in [(6, 9), (11, 10)] {
        cluster.now = cluster.now + Duration::from_secs(seconds);
        cluster.epoch(counter);
    }
    cluster.client[0] = twofold_proto::link::Link::new(endpoint(0), Incarnation(100));
    cluster.connect_client_again(0);
    assert_eq!(cluster.status(0, 1, id), Status::Finished);
    // What has no answer is known as soon as the session says so.
    cluster.mark(0, 1);
    assert_eq!(cluster.status(0, 2, id), Status::Disowned);
}

#[test]
fn what_one_session_reads_does_not_end_the_outcomes_of_others() {
    let mut cluster = Cluster::new(1);
    let id = keys_at(&cluster, &[0])[0];
    let other = Incarnation(78);
    let read = |number: u64| TransactionId { session: other, number };
    for number in 1..=1 + (1 << 16) {
        cluster.nodes[0].worker.cx.outcomes.keep_read(read(number), number, Epoch::new(1, 1));
    }
    assert_eq!(cluster.status(0, 1, id), Status::Disowned, "it never came");
    assert_eq!(cluster.status_of(0, read(1), id), Status::Finished, "forgotten");
    assert_eq!(cluster.status_of(0, read(2), id), Status::Decided(Outcome::Committed(Epoch::new(1, 1))));
}

#[test]
fn a_joining_node_receives_replies_and_frees_them_once_confirmed() {
    for epoch in [2, 8] {
        let mut cluster = Cluster::new(2);
        let id = keys_at(&cluster, &[0])[0];
        let mut operation = write(id, 41);
        operation.after = Columns::All;
        cluster.write(1, &operation);
        cluster.settle();
        let answer = cluster.hear(0).remove(0).1;
        cluster.epoch(epoch);
        cluster.settle();
        cluster.rejoin();
        let transaction = TransactionId { session: SESSION, number: 1 };
        let kept =
            cluster.nodes[0].worker.cx.outcomes.find_with_reply(operation.hash.partition(4), transaction);
        assert_eq!(kept.unwrap().1, &answer[12..]);
        cluster.epoch(9);
        cluster.connect_client_again(0);
        cluster.mark(0, 1);
        assert_eq!(cluster.nodes[0].worker.cx.outcomes.reply_bytes(), 0);
    }
}

#[test]
fn past_the_memory_bound_only_short_replies_are_kept() {
    let mut outcomes = Outcomes::default();
    let mut keep = |number, bytes| {
        let (transaction, outcome) =
            (TransactionId { session: SESSION, number }, Outcome::Committed(Epoch(1)));
        let kept = KeptOutcome { prepared: Epoch(1), number, transaction, commit_number: number, outcome };
        outcomes.keep(PartitionId(0), &kept, &vec![0; bytes]);
        outcomes.find_with_reply(PartitionId(0), transaction).unwrap().1.len()
    };
    assert_eq!((1..=5000).map(|number| keep(number, 16 << 10)).sum::<usize>(), 64 << 20);
    assert_eq!((keep(5001, 41), keep(5002, 40)), (0, 40));
    outcomes.complete(Epoch(1), Time(0));
    outcomes.complete(Epoch(1), Time::from_millis(10_000));
    assert_eq!((outcomes.len(), outcomes.reply_bytes()), (0, 0), "the session never connected");
}

#[test]
fn the_largest_mark_is_accepted() {
    let mut cluster = Cluster::new(1);
    cluster.send(0, Kind::MarkOrd, &u64::MAX.to_le_bytes());
    assert!(cluster.nodes[0].worker.cx.outcomes.has_confirmed(SESSION, u64::MAX));
}

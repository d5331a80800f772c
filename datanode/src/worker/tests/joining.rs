//! Who waits for a node that is joining, and when.

use super::*;

impl Cluster {
    /// Whether a node has said that it is done with the epoch.
    fn is_done(&self, node: usize, counter: u64) -> bool {
        let is = |word: &Word| matches!(word, Word::Done(_, epoch) if *epoch >= Epoch::new(1, counter));
        self.words.iter().any(|(from, word)| *from == node && is(word))
    }

    /// The first node has died and starts anew. The view in which it joins.
    fn restart_first(&mut self) -> View {
        self.kill(0);
        self.settle();
        let incarnation = Incarnation(200);
        self.start_anew(0, incarnation);
        self.tell(0, ToWorker::Catalog(Arc::new(catalog())));
        let joining =
            Member { node: NodeId(1), incarnation, state: MemberState::Syncing, workers: 1, restored: None };
        let mut members = self.view.members.clone();
        members.insert(0, joining);
        self.view.next(1, members)
    }
}

#[test]
fn who_joins_copies_no_faster_than_its_disk_writes() {
    let mut cluster = Cluster::new(2);
    let view = cluster.restart_first();
    cluster.slow_disk = Some(0);
    let rows = vec![0; 200 << 10];
    let Node { worker, effects } = &mut cluster.nodes[0];
    (0..100).for_each(|_| worker.redo.log_rows(&mut worker.cx, &worker.moves, PartitionId(0), &rows));
    effects.append(&mut worker.cx.effects);
    cluster.adopt(view);
    cluster.epoch(7);
    assert!(!cluster.carry(0, 1).contains(&Kind::CopyReq));
    cluster.slow_disk = None;
    cluster.report_flush(0);
    cluster.epoch(8);
    assert!(cluster.carry(0, 1).contains(&Kind::CopyReq));
}

#[test]
fn epochs_wait_for_a_joining_node_once_it_was_sent_all_copies() {
    let mut cluster = Cluster::new(2);
    let id = keys_at(&cluster, &[1])[0];
    cluster.write(1, &write(id, 1));
    cluster.settle();
    let view = cluster.restart_first();
    cluster.adopt(view);
    // It has not asked for its copies: it gets nothing, and is not waited for.
    cluster.write(2, &write(id, 2));
    cluster.epoch(8);
    assert!(cluster.is_done(1, 7), "{:?}", cluster.words);
    let kinds = cluster.carry(1, 0);
    assert!(!kinds.contains(&Kind::WriteSetReq) && !kinds.contains(&Kind::DecideOrd), "{kinds:?}");
    // It has asked, and taken nothing in.
    assert!(cluster.carry(0, 1).contains(&Kind::CopyReq));
    cluster.write(3, &write(id, 3));
    let kinds = cluster.carry(1, 0);
    let at = |kind| {
        kinds.iter().position(|other| *other == kind).unwrap_or_else(|| panic!("{kind:?} in {kinds:?}"))
    };
    assert!(at(Kind::CopyBeginOrd) < at(Kind::CopyEndOrd), "{kinds:?}");
    assert!(
        at(Kind::CopyEndOrd) < at(Kind::IncludeOrd) && at(Kind::IncludeOrd) < at(Kind::WriteSetReq),
        "{kinds:?}"
    );
    // From that word on epochs wait until it knows what is decided.
    cluster.write(4, &write(id, 4));
    cluster.epoch(9);
    assert!(!cluster.is_done(1, 8), "{:?}", cluster.words);
    cluster.settle();
    assert!(cluster.is_done(1, 8), "{:?}", cluster.words);
    // A later view is told of by the same word.
    let view = cluster.view.next(1, cluster.view.members.clone());
    cluster.adopt(view);
    assert!(cluster.carry(1, 0).contains(&Kind::IncludeOrd));
}

/// The change stream would otherwise take the node's redo for complete from the epoch that it loaded.
#[test]
fn a_copy_counts_from_the_cut_if_the_worker_knows_no_later_epoch() {
    let (mut cluster, cut) = (Cluster::new(2), Epoch::new(1, 50));
    cluster.kill(0);
    cluster.start_anew(0, Incarnation(200));
    cluster.client[0] = twofold_proto::link::Link::new(endpoint(0), Incarnation(200));
    cluster.tell(0, ToWorker::Catalog(Arc::new(catalog())));
    let mut view = cluster.view.clone();
    view.number = ViewNumber(view.number.0 + 1);
    view.cuts.push(twofold_proto::view::Cut { restart: 1, epoch: cut });
    let state = MemberState::Syncing;
    view.members.insert(
        0,
        Member { node: NodeId(1), incarnation: Incarnation(200), state, workers: 1, restored: None },
    );
    cluster.adopt(view.clone());
    cluster.settle();
    cluster.epoch(60);
    assert!(cluster.words.contains(&(0, Word::Copied(view.number, cut))), "{:?}", cluster.words);
}

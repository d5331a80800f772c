//! Blind transactions. The simulator covers their behavior under faults.

use twofold_proto::message::{BLIND, TransactionRef, TransactionState};

use super::*;

/// Two nodes, and a key at each.
fn cluster_with_keys() -> (Cluster, Vec<u64>) {
    let cluster = Cluster::new(2);
    let keys = keys_at(&cluster, &[0, 1]);
    (cluster, keys)
}

fn send_blind(cluster: &mut Cluster, number: u32, keys: &[u64]) {
    cluster.transaction(
        0,
        request(number, BEGIN | COMMIT | BLIND),
        &[write(keys[0], 10), write(keys[1], 20)],
    );
}

/// Checks that the blind transaction was aborted for this reason, and wrote nothing.
fn assert_refused(cluster: &mut Cluster, keys: &[u64], code: ErrorCode) {
    cluster.settle();
    let heard = cluster.hear(0);
    let (_, body) = heard.iter().find(|(kind, _)| *kind == Kind::TransactionRef).expect("a refusal");
    let refusal: TransactionRef = control(body).unwrap();
    assert_eq!((refusal.state, refusal.error.code), (TransactionState::Aborted, code));
    cluster.hear(1);
    assert_eq!(keys.iter().map(|&key| cluster.balance(key)).collect::<Vec<_>>(), [None, None]);
}

fn assert_ends_idle(cluster: &mut Cluster) {
    for epoch in [2, 3] {
        cluster.epoch(epoch);
        cluster.settle();
    }
    assert!(cluster.nodes.iter().all(|node| node.worker.is_idle()));
}

#[test]
fn it_commits_without_a_round_for_results() {
    let (mut cluster, keys) = cluster_with_keys();
    send_blind(&mut cluster, 1, &keys);
    let moved = cluster.settle();
    assert!(moved.iter().all(|moved| ![Kind::ExecuteConf, Kind::PrepareReq].contains(&moved.2)), "{moved:?}");
    assert_eq!(cluster.hear(0)[0].0, Kind::TransactionConf);
    assert_eq!((cluster.balance(keys[0]), cluster.balance(keys[1])), (Some(10), Some(20)));
    assert_ends_idle(&mut cluster);
}

#[test]
fn a_locked_key_at_either_node_aborts_it() {
    for locked in 0..2 {
        let (mut cluster, keys) = cluster_with_keys();
        cluster.transaction(1, request(1, BEGIN), &[write(keys[locked], 1)]);
        cluster.settle();
        send_blind(&mut cluster, 2, &keys);
        assert_refused(&mut cluster, &keys, ErrorCode::LockWaitTimeout);
        cluster.transaction(1, request(1, twofold_proto::message::ROLLBACK), &[]);
        assert_ends_idle(&mut cluster);
    }
}

#[test]
fn a_participant_in_a_later_view_refuses_it() {
    let (mut cluster, keys) = cluster_with_keys();
    send_blind(&mut cluster, 1, &keys);
    cluster.adopt(View { number: cluster.view.number.next(), ..cluster.view.clone() });
    assert_refused(&mut cluster, &keys, ErrorCode::PrimaryChanged);
    assert_ends_idle(&mut cluster);
}

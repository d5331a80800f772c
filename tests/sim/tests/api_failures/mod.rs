//! The row locks of an API node end soon after it has failed, and never while it sends heartbeats.

use twofold_proto::{config::ClusterConfig, time::Duration};
use twofold_sim::{
    scenario::config,
    sql::console::{Console, Terminal},
    world::process::Kind,
};

const LOCK_WAIT_TIMEOUT: u16 = 1205;
const LOCK: &str = "SELECT k FROM t WHERE id = 1 FOR UPDATE";

/// A transaction of the first API node that has changed a row, that node's place, and a session of the second.
fn hold_row(has_heartbeats: bool) -> (Console, Terminal, usize, Terminal) {
    let ClusterConfig { idle_transaction_ms, lock_wait_timeout_ms, .. } = ClusterConfig::default();
    let config = ClusterConfig { idle_transaction_ms, lock_wait_timeout_ms, ..config(2, 2, 3, 2, 8) };
    let mut console = Console::with(config, false, |world| {
        (world.has_heartbeats, world.has_relays) = (has_heartbeats, true)
    });
    let (holder, waiter) = (console.connect(0), console.connect(1));
    console.run(&waiter, "CREATE TABLE t (id INT PRIMARY KEY, k INT)");
    console.run(&waiter, "INSERT INTO t VALUES (1, 1)");
    console.pass(Duration::from_secs(1));
    for statement in ["BEGIN", LOCK, "UPDATE t SET k = 2 WHERE id = 1"] {
        console.run(&holder, statement);
    }
    let place = console.world.places(Kind::Client)[0];
    (console, holder, place, waiter)
}

#[test]
fn the_locks_of_a_failed_api_node_end_before_the_lock_timeout() {
    let kill: fn(&mut Console, usize) = |console, place| console.world.kill(place, false);
    let lose_host: fn(&mut Console, usize) = |console, place| console.world.kill(place, true);
    let hang: fn(&mut Console, usize) = |console, place| console.world.pause(place, Duration::from_secs(30));
    for (fail, most_ms) in [(kill, 500), (lose_host, 5000), (hang, 5000)] {
        for has_heartbeats in [true, false] {
            let (mut console, _, place, waiter) = hold_row(has_heartbeats);
            let failed = console.world.now();
            console.stalled = Some(0);
            fail(&mut console, place);
            console.start(&waiter, LOCK);
            let reply = console.finish(&waiter);
            let waited = console.world.now().since(failed);
            let is_prompt = reply == Ok(vec![vec![1]]) && waited <= Duration::from_millis(most_ms);
            assert_eq!(is_prompt, has_heartbeats, "{reply:?} after {waited:?}, within {most_ms} ms");
        }
    }
}

#[test]
fn an_api_node_that_sends_heartbeats_keeps_its_transactions() {
    // Its sessions stand still in each case. It also loses the hosts of these kinds, of which it reaches the data nodes by relay.
    for cut in [None, Some(Kind::Data), Some(Kind::Management)] {
        let (mut console, holder, place, waiter) = hold_row(true);
        console.stalled = Some(0);
        for other in cut.into_iter().flat_map(|kind| console.world.places(kind)).collect::<Vec<_>>() {
            console.world.block(place, other);
            console.world.block(other, place);
        }
        for _ in 0..3 {
            console.start(&waiter, LOCK);
            assert_eq!(console.finish(&waiter), Err(LOCK_WAIT_TIMEOUT), "{cut:?}");
        }
        console.stalled = None;
        console.run(&holder, "COMMIT");
        assert_eq!(console.run(&waiter, LOCK), [[2]], "{cut:?}");
    }
}

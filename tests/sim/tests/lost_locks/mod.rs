//! A transaction loses its locks between a statement's range lock and its scan. The statement must fail.

use twofold_proto::{config::ClusterConfig, time::Duration};
use twofold_sim::{
    fault::newest_view,
    scenario::config,
    sql::console::{Console, Reply},
    world::process::Kind,
};

const ROLLED_BACK: u16 = 1213;
/// A scan by index, a scan of the table, and a query scan, each with its rows.
const QUERIES: [(&str, &[i64]); 3] = [
    ("SELECT id FROM t WHERE k < 10 ORDER BY k", &[1, 2, 3]),
    ("SELECT id FROM t WHERE k DIV 1 < 10 ORDER BY id", &[1, 2, 3]),
    ("SELECT SUM(k) FROM t WHERE k DIV 1 < 10", &[6]),
];

/// Repeats a query in a transaction. `meanwhile` happens when the second one has its range lock, and then `write` runs elsewhere.
/// Returns the second reply, and for how long the session stood still.
fn repeat(
    (query, rows): (&str, &[i64]),
    meanwhile: impl FnOnce(&mut Console),
    write: &str,
) -> (Reply, Duration) {
    let mut console =
        Console::new(ClusterConfig { idle_transaction_ms: 500, ..config(2, 2, 1, 2, 8) }, false);
    let (reader, writer) = (console.connect(0), console.connect(1));
    console.run(&writer, "CREATE TABLE t (id INT PRIMARY KEY, k INT, KEY (k))");
    console.run(&writer, "INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)");
    console.pass(Duration::from_secs(1));
    console.run(&reader, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ");
    console.run(&reader, "BEGIN");
    assert_eq!(console.run(&reader, query).concat(), rows);

    let began = console.world.now();
    console.start(&reader, query);
    console.stalled = Some(0);
    console.pass(Duration::from_millis(15));
    meanwhile(&mut console);
    console.run(&writer, write);
    console.stalled = None;
    let stalled = console.world.now().since(began);
    (console.finish(&reader), stalled)
}

#[test]
fn a_scan_fails_if_a_failover_has_taken_its_locks() {
    let kill = |console: &mut Console| {
        let (view, victim) = (newest_view(&console.world).number, console.world.places(Kind::Data)[1]);
        console.world.kill(victim, false);
        console.until(|console| newest_view(&console.world).number > view);
    };
    for query in QUERIES {
        let (reply, stalled) = repeat(query, kill, "DELETE FROM t WHERE id = 2");
        assert_eq!(reply, Err(ROLLED_BACK), "{query:?}");
        assert!(
            stalled < Duration::from_millis(90),
            "after {stalled:?}, the time alone would reveal the loss"
        );
    }
}

#[test]
fn a_scan_fails_if_its_transaction_has_timed_out() {
    for query in QUERIES {
        let (reply, _) =
            repeat(query, |console| console.pass(Duration::from_secs(2)), "DELETE FROM t WHERE id = 2");
        assert_eq!(reply, Err(ROLLED_BACK), "{query:?}");
    }
}

#[test]
fn a_scan_survives_a_view_that_changes_no_primary() {
    let change_leases = |console: &mut Console| {
        let view = newest_view(&console.world).number;
        console.world.set("lease_ms", "400");
        console.until(|console| newest_view(&console.world).number > view);
    };
    let (reply, _) = repeat(QUERIES[0], change_leases, "SELECT k FROM t WHERE id = 2");
    assert_eq!(reply.map(|rows| rows.concat()), Ok(QUERIES[0].1.to_vec()));
}

//! A system restart undoes the latest `memory` commits. It must not keep a schema change or an id that relies on them.

use twofold_cluster_client::client::Client;
use twofold_proto::{config::ClusterConfig, time::Duration};
use twofold_sim::{
    fault::{are_all_up, newest_view},
    scenario::config,
    sql::console::{Console, Terminal},
    world::process::Kind,
};

const TIMED_OUT: u16 = 1205;
/// Each of these removes the values of `old.v`, or puts those of `copy` in their place.
const CHANGES: [&str; 10] = [
    "DROP TABLE d.old",
    "DROP TABLE d.old, d.other",
    "DROP DATABASE d",
    "TRUNCATE TABLE d.old",
    "ALTER TABLE d.old DROP COLUMN v",
    "ALTER TABLE d.old DROP COLUMN v, FORCE",
    "ALTER TABLE d.old DROP PARTITION low",
    "ALTER TABLE d.old TRUNCATE PARTITION low",
    "ALTER TABLE d.old RENAME COLUMN v TO former",
    "RENAME TABLE d.old TO d.former",
];

fn client(console: &Console, node: usize) -> &Client {
    let place = console.world.places(Kind::Client)[node];
    console.world.processes()[place].client_machine().expect("it runs")
}

/// A cluster that seldom flushes unless it is asked to, with a `memory` session on each of two API nodes.
struct Cluster {
    console: Console,
    sessions: [Terminal; 2],
}

impl Cluster {
    fn start(definitions: &[&str]) -> Cluster {
        let mut console = Console::new(ClusterConfig { flush_ms: 1000, ..config(2, 2, 1, 2, 8) }, false);
        let sessions = [0, 1].map(|node| console.connect(node));
        sessions.iter().for_each(|session| drop(console.run(session, "SET durability = 'memory'")));
        definitions.iter().for_each(|text| drop(console.run(&sessions[0], text)));
        console.pass(Duration::from_secs(3));
        Cluster { console, sessions }
    }

    /// With a durable row in `d.old`, and a copy of it that the first session has just committed.
    fn with_copy() -> Cluster {
        let mut cluster = Cluster::start(&[
            "CREATE DATABASE d",
            "CREATE TABLE d.old (id INT PRIMARY KEY, v INT) \
             PARTITION BY RANGE (id) (PARTITION low VALUES LESS THAN (10), PARTITION high VALUES LESS THAN (20))",
            "CREATE TABLE d.other (id INT PRIMARY KEY)",
            "CREATE TABLE copy (id INT PRIMARY KEY, v INT)",
            "INSERT INTO d.old VALUES (1, 7)",
        ]);
        cluster.run(0, "INSERT INTO copy SELECT * FROM d.old");
        cluster
    }

    fn run(&mut self, session: usize, text: &str) -> Vec<i64> {
        self.console.run(&self.sessions[session], text).concat()
    }

    fn break_disks(&mut self, span: Duration) {
        for place in self.console.world.places(Kind::Data) {
            self.console.world.break_disk(place, false, span);
        }
    }

    /// Cuts the power of all data nodes, and waits until they serve again. The API nodes and their sessions stay.
    fn restart(&mut self) {
        self.restart_with(|_| {});
    }

    /// Restarts the cluster. `meanwhile` runs when the API nodes know that no data node is left.
    fn restart_with(&mut self, meanwhile: impl FnOnce(&mut Console)) {
        let console = &mut self.console;
        let restart = newest_view(&console.world).restart;
        console.world.places(Kind::Data).into_iter().for_each(|place| console.world.kill(place, true));
        console.until(|console| client(console, 0).view().members.is_empty());
        meanwhile(console);
        console.until(|console| newest_view(&console.world).restart > restart && are_all_up(&console.world));
        console.pass(Duration::from_secs(1));
    }

    /// Inserts a row into `t`, and returns its generated id.
    fn next_id(&mut self, session: usize) -> i64 {
        self.run(session, "INSERT INTO t () VALUES ()");
        self.run(session, "SELECT LAST_INSERT_ID()")[0]
    }
}

#[test]
fn a_destructive_change_keeps_the_commits_of_other_api_nodes() {
    let failing = CHANGES.into_iter().filter(|change| {
        let mut cluster = Cluster::with_copy();
        let table = |console: &Console| client(console, 1).catalog().table("d.old").cloned();
        let before = table(&cluster.console);
        cluster.console.start(&cluster.sessions[1], change);
        // The rest of the statement could flush by chance.
        cluster.console.until(|console| table(console) != before);
        cluster.console.stalled = Some(1);
        cluster.restart();
        cluster.run(0, "SELECT v FROM copy") != [7]
    });
    assert_eq!(failing.collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn a_destructive_change_fails_if_the_cluster_restarts_meanwhile() {
    for change in CHANGES {
        let mut cluster = Cluster::with_copy();
        let session = cluster.sessions[1].clone();
        cluster.console.start(&session, change);
        cluster.restart();
        assert!(cluster.console.finish(&session).is_err(), "{change}");
        assert_eq!(cluster.run(0, "SELECT COUNT(*) FROM copy"), [0], "the restart has undone the copy");
        assert_eq!(cluster.run(0, "SELECT v FROM d.old"), [7], "{change}");
    }
}

#[test]
fn a_destructive_change_fails_while_no_disk_works() {
    let mut cluster = Cluster::with_copy();
    cluster.break_disks(Duration::from_secs(8));
    let session = cluster.sessions[1].clone();
    cluster.console.start(&session, "DROP TABLE d.old");
    assert_eq!(cluster.console.finish(&session), Err(TIMED_OUT));
    cluster.console.pass(Duration::from_secs(8));
    cluster.restart();
    assert_eq!(cluster.run(0, "SELECT v FROM d.old"), [7]);
    cluster.run(1, "DROP TABLE d.old");
}

const COUNTED: &str = "CREATE TABLE t (id INT AUTO_INCREMENT, v INT, KEY (id))";

#[test]
fn a_counter_that_a_statement_has_set_survives() {
    for (statements, next) in [
        (
            &["DROP TABLE t", "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY) AUTO_INCREMENT = 500"][..],
            500,
        ),
        (
            &[
                "DROP TABLE t",
                "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY) AUTO_INCREMENT = 500 SELECT 1 AS v FROM DUAL WHERE FALSE",
            ],
            500,
        ),
        (&["ALTER TABLE t AUTO_INCREMENT = 500"], 500),
        (&["ALTER TABLE t AUTO_INCREMENT = 500, FORCE"], 500),
        (&["DELETE FROM t", "ALTER TABLE t AUTO_INCREMENT = 5"], 5),
        (&["DELETE FROM t", "ALTER TABLE t FORCE"], 41),
        (&["TRUNCATE TABLE t"], 1),
    ] {
        let mut cluster = Cluster::start(&[COUNTED, "INSERT INTO t (id) VALUES (40)"]);
        statements.iter().for_each(|text| drop(cluster.run(0, text)));
        cluster.restart();
        assert_eq!(cluster.next_id(1), next, "{statements:?}");
    }
}

#[test]
fn the_id_of_a_durable_row_is_not_issued_again() {
    for write in [
        "INSERT INTO t (v) VALUES (1)",
        "INSERT INTO t (id) VALUES (40)",
        "INSERT INTO t (id) VALUES (39), (40)",
        "REPLACE INTO t (id) VALUES (40)",
        "UPDATE t SET id = 40",
    ] {
        let mut cluster = Cluster::start(&[COUNTED, "INSERT INTO t () VALUES ()"]);
        cluster.run(0, "SET durability = 'disk'");
        cluster.run(0, write);
        cluster.restart();
        let largest = cluster.run(1, "SELECT MAX(id) FROM t")[0];
        assert!(largest > 1, "{write}");
        assert_eq!(cluster.next_id(1), largest + 1, "{write}");
    }
}

/// The session stands still after each of its requests in turn. It resumes during the outage, or after the restart.
#[test]
fn an_insert_does_not_outlive_the_reservation_of_its_id() {
    let keyed = "CREATE TABLE t (id INT AUTO_INCREMENT, v INT PRIMARY KEY, KEY (id))";
    let cases = [(keyed, false), (keyed, true), (COUNTED, true)];
    for (requests, (table, resumes)) in (1..=3).flat_map(|requests| cases.map(|case| (requests, case))) {
        let mut cluster = Cluster::start(&[table, "INSERT INTO t (v) VALUES (0)"]);
        let session = cluster.sessions[0].clone();
        let submitted = |console: &Console| client(console, 0).counters().submitted;
        let before = submitted(&cluster.console);
        cluster.console.start(&session, "INSERT INTO t (v) VALUES (1)");
        cluster.console.until(|console| submitted(console) >= before + requests || session.has_reply());
        cluster.console.stalled = Some(0);
        cluster.console.pass(Duration::from_millis(15));
        cluster.restart_with(|console| console.stalled = Some(0).filter(|_| !resumes));
        cluster.console.stalled = None;
        _ = cluster.console.finish(&session);
        cluster.run(1, "INSERT INTO t (v) VALUES (2)");
        let counts = cluster.run(1, "SELECT COUNT(*), COUNT(DISTINCT id) FROM t");
        assert!(
            counts[0] >= 2 && counts[0] == counts[1],
            "{counts:?} after {requests} requests: {table}, {resumes}"
        );
    }
}

#[test]
fn cached_ids_end_with_a_restart_that_undoes_their_reservation() {
    let mut cluster = Cluster::start(&[
        "CREATE TABLE t (id BIGINT AUTO_INCREMENT PRIMARY KEY)",
        "INSERT INTO t () VALUES ()",
    ]);
    let counter = |cluster: &mut Cluster| cluster.run(1, "SELECT next FROM mysql.auto_increment")[0];
    // A busy API node reserves ahead.
    let mut last = 0;
    while last < 150 || counter(&mut cluster) < last + 3 {
        last = cluster.next_id(0);
    }
    let end = counter(&mut cluster);
    cluster.restart();
    assert!(counter(&mut cluster) < end, "the restart has undone the reservation");
    // The other API node takes the same ids, so that the next block would continue the cached one.
    let rows = vec!["()"; (end - counter(&mut cluster)) as usize];
    cluster.run(1, &format!("INSERT INTO t () VALUES {}", rows.join(", ")));
    cluster.run(1, "DELETE FROM t");
    assert_eq!(cluster.next_id(0), end);
}

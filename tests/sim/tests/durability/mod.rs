//! What a durable commit costs, and which replies wait for the disks.

use twofold_datanode::{mutation::Mutation, worker::Pace};
use twofold_proto::{Durability, config::ClusterConfig, random::Random, time::Duration};
use twofold_sim::{
    fault::are_all_up,
    scenario::config,
    sql::console::{Console, Terminal},
    world::{World, process::Kind},
};

const TIMEOUT: u16 = 1205;
const UNKNOWN_OUTCOME: u16 = 1180;
const DUPLICATE_KEY: u16 = 1062;
/// Longer than any statement that does not wait for a disk.
const MOMENT: Duration = Duration::from_millis(60);

/// A cluster with two API nodes, and a session on each. Table `t` has the rows 1 to 20, which are on disk.
fn start(config: ClusterConfig) -> (Console, Terminal, Terminal) {
    let mut console = Console::new(config, false);
    let (writer, reader) = (console.connect(0), console.connect(1));
    console.run(&writer, "CREATE TABLE t (id INT PRIMARY KEY, k INT, v INT, KEY (k))");
    let rows: Vec<String> = (1..=20).map(|id| format!("({id}, {id}, 0)")).collect();
    console.run(&writer, &format!("INSERT INTO t VALUES {}", rows.join(", ")));
    console.pass(Duration::from_secs(2));
    console.world.redo_time = Some(Duration::from_micros(200));
    (console, writer, reader)
}

fn hang_disks(console: &mut Console, span: Duration) {
    console.world.places(Kind::Data).into_iter().for_each(|place| console.world.hang_disk(place, span));
}

/// Whether a statement is kept back while no disk flushes. `before` runs first, and waits for nothing.
fn waits(console: &mut Console, before: &[(&Terminal, &str)], session: &Terminal, text: &str) -> bool {
    hang_disks(console, MOMENT * (before.len() as u32 + 2));
    for (session, text) in before {
        console.start(session, text);
        console.pass(MOMENT);
        assert!(session.has_reply(), "`{text}` waits");
        console.finish(session).unwrap_or_else(|number| panic!("`{text}` fails with error {number}"));
    }
    console.start(session, text);
    console.pass(MOMENT);
    let has_waited = !session.has_reply();
    let reply = console.finish(session);
    assert!(reply.is_ok() || reply == Err(DUPLICATE_KEY), "`{text}`: {reply:?}");
    console.pass(Duration::from_secs(1));
    has_waited
}

#[test]
fn an_autocommit_write_takes_one_flush_and_few_hand_offs() {
    /// The time of every message between hosts or threads, which dwarfs all other delays.
    const HOP: Duration = Duration::from_millis(2);
    const WRITES: u64 = 20;
    for groups in [1, 2] {
        let config = ClusterConfig { flush_ms: 1000, epoch_ms: 100, ..config(2, 2 * groups, 1, 2, 8) };
        let (mut console, session, _) = start(config);
        console.world.fix_latency(HOP);
        console.world.hand_off_time = Some(HOP);
        console.world.redo_time = Some(Duration::from_micros(10));
        let mut measure = |durability: Durability| {
            console.run(&session, &format!("SET durability = '{durability}'"));
            let write = |id| {
                console.pass(5 * HOP);
                let flushes = |console: &Console| {
                    let data = console.world.processes().iter().filter(|process| process.kind == Kind::Data);
                    data.map(|process| process.flushes).collect::<Vec<_>>()
                };
                let (began, before) = (console.world.now(), flushes(&console));
                console.run(&session, &format!("UPDATE t SET v = v + 1 WHERE id = {id}"));
                let hand_offs = console.world.now().since(began).as_nanos() / HOP.as_nanos();
                (hand_offs, flushes(&console).iter().zip(before).map(|(now, before)| now - before).collect())
            };
            (1..=WRITES).map(write).collect::<Vec<(u128, Vec<u64>)>>()
        };
        let (memory, disk) = (measure(Durability::Memory), measure(Durability::Disk));
        for ((memory, _), (disk, _)) in memory.iter().zip(&disk) {
            assert!(*disk <= memory + 4, "{disk} hand-offs against {memory}");
        }
        // The measurement lasts less than `flush_ms`, so one periodic flush can fall into it.
        for node in 0..usize::from(2 * groups) {
            let flushes: Vec<u64> = disk.iter().map(|(_, flushes)| flushes[node]).collect();
            assert!(!flushes.contains(&0) && flushes.iter().sum::<u64>() <= WRITES + 1, "{flushes:?}");
        }
    }
}

#[test]
fn small_commits_overtake_a_large_one() {
    let configure = |world: &mut World| world.speed.pace = Pace { slice: 300, least: 300 };
    let mut console = Console::with(config(2, 4, 1, 2, 128), false, configure);
    let (large, small) = (console.connect(0), console.connect(1));
    for table in ["big", "t"] {
        console.run(&large, &format!("CREATE TABLE {table} (id INT PRIMARY KEY)"));
    }
    console.run(&large, "BEGIN");
    let rows: Vec<String> = (0..1500).map(|id| format!("({id})")).collect();
    console.run(&large, &format!("INSERT INTO big VALUES {}", rows.join(", ")));
    console.world.fix_latency(Duration::from_millis(2));
    console.world.redo_time = Some(Duration::from_micros(200));
    console.start(&large, "COMMIT");
    console.pass(Duration::from_millis(10));
    let mut overtaken = 0;
    while !large.has_reply() {
        console.run(&small, &format!("INSERT INTO t VALUES ({overtaken})"));
        overtaken += 1;
    }
    assert!(console.finish(&large).is_ok());
    // One that had to wait for the large commit would be the last but one.
    assert!(overtaken >= 6, "{overtaken} commits");
    console.world.places(Kind::Data).into_iter().for_each(|place| console.world.kill(place, true));
    console.world.heal();
    console.pass(Duration::from_secs(1));
    console.until(|console| are_all_up(&console.world));
    let counts = "SELECT (SELECT COUNT(*) FROM big), (SELECT COUNT(*) FROM t)";
    assert_eq!(console.run(&small, counts), [[1500, overtaken]]);
}

#[test]
fn a_large_commit_leaves_the_last_segment_to_small_ones() {
    [0, 274].into_iter().for_each(commit_beside_a_large_one);
}

/// `phase` shifts the large commit against the epochs, in milliseconds.
fn commit_beside_a_large_one(phase: u64) {
    const SEGMENT_TIME: Duration = Duration::from_millis(100);
    let configure = |world: &mut World| world.speed.pace = Pace { slice: 300, least: 300 };
    let mut console = Console::with(config(2, 2, 1, 2, 128), false, configure);
    let (large, small) = (console.connect(0), console.connect(1));
    console.run(&large, "CREATE TABLE big (id INT PRIMARY KEY, pad VARBINARY(1000))");
    console.run(&large, "CREATE TABLE t (id INT PRIMARY KEY)");
    console.run(&large, "BEGIN");
    for id in 0..1500 {
        console.run(&large, &format!("INSERT INTO big VALUES ({id}, REPEAT('x', 1000))"));
    }
    // A simulated segment is smaller than the redo that may await a flush. At this latency, a flush takes only a part of one.
    console.world.fix_latency(Duration::from_millis(1));
    console.world.redo_time = Some(Duration::from_micros(200));
    console.pass(Duration::from_millis(phase));
    console.world.segment_time = Some(SEGMENT_TIME);
    let began = console.world.now();
    console.start(&large, "COMMIT");
    for id in 0.. {
        let sent = console.world.now();
        console.run(&small, &format!("INSERT INTO t VALUES ({id})"));
        let wait = console.world.now().since(sent);
        assert!(wait < SEGMENT_TIME / 4, "commit {id} has waited for {wait:?}");
        if large.has_reply() {
            break;
        }
    }
    assert!(console.finish(&large).is_ok());
    assert!(console.world.now().since(began) > SEGMENT_TIME, "the large commit has needed no new segment");
}

#[test]
fn a_commit_waits_for_the_disk_of_either_replica() {
    let (mut console, session, _) = start(config(2, 2, 1, 2, 8));
    for place in console.world.places(Kind::Data) {
        for id in 1..=6 {
            console.world.hang_disk(place, 2 * MOMENT);
            console.start(&session, &format!("UPDATE t SET v = v + 1 WHERE id = {id}"));
            console.pass(MOMENT);
            assert!(!session.has_reply());
            assert_eq!(console.finish(&session), Ok(vec![vec![1]]));
        }
    }
}

#[test]
fn a_reply_waits_only_if_it_rests_on_a_recent_commit() {
    let (mut console, writer, reader) = start(config(2, 4, 1, 2, 8));
    console.run(&writer, "SET durability = 'memory'");
    for (write, read, expected) in [
        ("UPDATE t SET v = 1 WHERE id = 1", "SELECT v FROM t WHERE id = 1", true),
        ("UPDATE t SET v = 2 WHERE id = 1", "SELECT v FROM t WHERE id = 2", false),
        ("UPDATE t SET v = 3 WHERE id = 1", "SELECT v FROM t WHERE k BETWEEN 5 AND 9", false),
        ("UPDATE t SET v = 4 WHERE id = 1", "SELECT SUM(v) FROM t", true),
        ("UPDATE t SET v = 5 WHERE id = 1", "SELECT id FROM t WHERE v = 4", true),
        ("UPDATE t SET v = 6 WHERE id = 1", "UPDATE t SET v = 0 WHERE id = 1 AND v = 5", true),
        ("UPDATE t SET v = 7 WHERE id = 1", "UPDATE t SET v = 7 WHERE id = 1", true),
        (
            "UPDATE t SET v = 8 WHERE id = 2",
            "SELECT b.v FROM t a JOIN t b ON b.id = a.k - 1 WHERE a.id = 3",
            true,
        ),
        ("UPDATE t SET k = 99 WHERE id = 7", "SELECT id FROM t WHERE k = 7", true),
        ("DELETE FROM t WHERE id = 3", "SELECT v FROM t WHERE id = 3", true),
        ("DELETE FROM t WHERE id = 4", "DELETE FROM t WHERE id = 4", true),
        ("DELETE FROM t WHERE id = 5", "SELECT id FROM t WHERE id BETWEEN 5 AND 6", true),
        ("DELETE FROM t WHERE id = 6", "SELECT COUNT(*) FROM t", true),
        ("INSERT INTO t VALUES (30, 30, 0)", "SELECT COUNT(*) FROM t", true),
        ("INSERT INTO t VALUES (31, 31, 0)", "INSERT INTO t VALUES (31, 0, 0)", true),
        ("INSERT INTO t VALUES (32, 32, 0)", "INSERT IGNORE INTO t VALUES (32, 0, 0), (1, 0, 0)", true),
        ("INSERT INTO t VALUES (33, 33, 0)", "INSERT INTO t VALUES (34, 0, 0), (33, 0, 0)", true),
        ("INSERT INTO t VALUES (35, 35, 0)", "INSERT INTO t VALUES (1, 0, 0)", false),
    ] {
        assert_eq!(
            waits(&mut console, &[(&writer, write)], &reader, read),
            expected,
            "`{read}` after `{write}`"
        );
    }
    let (write, read) = ((&writer, "UPDATE t SET v = v + 1 WHERE id = 1"), "SELECT v FROM t WHERE id = 1");
    assert!(!waits(&mut console, &[write], &writer, read));
    for level in ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"] {
        console.run(&reader, &format!("SET SESSION TRANSACTION ISOLATION LEVEL {level}"));
        for (end, expected) in [("COMMIT", true), ("ROLLBACK", false)] {
            let before = [write, (&reader, "BEGIN"), (&reader, read)];
            assert_eq!(waits(&mut console, &before, &reader, end), expected, "{end} under {level}");
        }
    }
}

#[test]
fn a_session_chooses_before_the_tables_and_those_before_the_cluster() {
    for cluster in [Durability::Disk, Durability::Memory] {
        let (mut console, session, _) = start(ClusterConfig { durability: cluster, ..config(2, 2, 1, 2, 8) });
        for text in [
            "CREATE TABLE cache (id INT PRIMARY KEY, v INT) DURABILITY = MEMORY",
            "CREATE TABLE owners (id INT PRIMARY KEY, v INT) DURABILITY = MEMORY",
            "CREATE TABLE audited (id INT PRIMARY KEY, v INT) DURABILITY = MEMORY",
            "CREATE TABLE ledger (id INT PRIMARY KEY, v INT) DURABILITY = DISK",
            "CREATE TABLE debts (id INT PRIMARY KEY, owner INT,
                FOREIGN KEY (owner) REFERENCES owners (id) ON DELETE CASCADE) DURABILITY = DISK",
            "CREATE TRIGGER audit AFTER INSERT ON audited FOR EACH ROW UPDATE ledger SET v = v + 1 WHERE id = 1",
            "CREATE PROCEDURE pay() BEGIN START TRANSACTION; UPDATE cache SET v = v + 1 WHERE id = 1;
                UPDATE ledger SET v = v + 1 WHERE id = 1; COMMIT; END",
            "INSERT INTO cache VALUES (1, 0)",
            "INSERT INTO ledger VALUES (1, 0)",
            "INSERT INTO owners VALUES (1, 0)",
            "INSERT INTO debts VALUES (1, 1)",
        ] {
            console.run(&session, text);
        }
        console.pass(Duration::from_secs(1));
        let update = |table| format!("UPDATE {table} SET v = v + 1 WHERE id = 1");
        for (text, expected) in [
            (&*update("t"), cluster == Durability::Disk),
            (&update("cache"), false),
            (&update("ledger"), true),
            ("INSERT INTO cache VALUES (2, 0), (3, 0), (4, 0)", false),
            ("INSERT INTO cache SELECT id + 10, v FROM ledger", true),
            ("DELETE FROM owners WHERE id = 1", true),
            ("INSERT INTO audited VALUES (1, 0)", true),
            ("CALL pay()", true),
            ("CALL pay()", true),
        ] {
            assert_eq!(
                waits(&mut console, &[], &session, text),
                expected,
                "`{text}` in a cluster with {cluster}"
            );
        }
        let before = ["BEGIN", "SELECT v FROM ledger WHERE id = 1", "UPDATE cache SET v = 0"]
            .map(|text| (&session, text));
        assert!(waits(&mut console, &before, &session, "COMMIT"));
        assert!(!waits(
            &mut console,
            &[(&session, "SET durability = 'memory'")],
            &session,
            &update("ledger")
        ));
        assert!(waits(&mut console, &[(&session, "SET durability = 'disk'")], &session, &update("cache")));
    }
}

#[test]
fn replies_fail_at_their_deadlines_while_all_disks_stall() {
    let (mut console, writer, reader) = start(config(2, 4, 1, 2, 8));
    hang_disks(&mut console, Duration::from_secs(20));
    console.start(&writer, "UPDATE t SET v = 1 WHERE id = 1");
    console.pass(MOMENT);
    console.start(&reader, "SELECT v FROM t WHERE id = 1");
    assert_eq!(console.finish(&writer), Err(UNKNOWN_OUTCOME));
    assert_eq!(console.finish(&reader), Err(TIMEOUT));
    assert_eq!(console.run(&reader, "SELECT v FROM t WHERE id = 2"), [[0]]);
    console.pass(Duration::from_secs(16));
    assert!(are_all_up(&console.world));
    assert_eq!(console.run(&reader, "SELECT v FROM t WHERE id = 1"), [[1]]);
    assert_eq!(console.run(&writer, "UPDATE t SET v = 2 WHERE id = 1"), [[1]]);
}

#[test]
fn a_new_table_whose_rows_stay_pending_is_reported_as_not_created() {
    let (mut console, session, other) = start(config(2, 2, 1, 2, 8));
    let scans = console.world.totals().scans;
    console.world.fix_latency(Duration::from_millis(2));
    console.start(&session, "CREATE TABLE copy (PRIMARY KEY (id)) SELECT id FROM t");
    console.until(|console| console.world.totals().scans > scans);
    hang_disks(&mut console, Duration::from_secs(8));
    assert_eq!(console.finish(&session), Err(TIMEOUT));
    console.pass(Duration::from_secs(4));
    console.run(&other, "CREATE TABLE copy (id INT PRIMARY KEY)");
}

#[test]
fn a_power_cut_fails_the_replies_that_it_undoes() {
    let (mut console, writer, reader) = start(config(2, 2, 1, 2, 8));
    console.run(&writer, "UPDATE t SET v = 1 WHERE id = 1");
    hang_disks(&mut console, 4 * MOMENT);
    // A write in progress may survive the cut, so another one occupies the disks.
    let other = console.connect(0);
    console.start(&other, "UPDATE t SET v = 1 WHERE id = 2");
    console.pass(MOMENT);
    console.start(&writer, "UPDATE t SET v = 2 WHERE id = 1");
    console.pass(MOMENT);
    console.start(&reader, "SELECT v FROM t WHERE id = 1");
    console.pass(MOMENT);
    console.world.places(Kind::Data).into_iter().for_each(|place| console.world.kill(place, true));
    console.world.heal();
    assert_eq!(console.finish(&writer), Err(UNKNOWN_OUTCOME));
    // The query is repeated if the cluster returns in time.
    let reply = console.finish(&reader);
    assert!(reply == Ok(vec![vec![1]]) || reply == Err(TIMEOUT), "{reply:?}");
    console.until(|console| are_all_up(&console.world));
    assert_eq!(console.run(&reader, "SELECT v FROM t WHERE id = 1"), [[1]]);
}

#[test]
fn a_commit_that_survives_a_power_cut_without_its_reply_is_not_repeated() {
    let (mut console, session, _) = start(config(2, 2, 1, 2, 8));
    let (data, client) = (console.world.places(Kind::Data), console.world.places(Kind::Client)[0]);
    data.iter().for_each(|&place| console.world.block(place, client));
    console.start(&session, "UPDATE t SET v = v + 1 WHERE id = 1");
    console.pass(MOMENT);
    data.iter().for_each(|&place| console.world.kill(place, true));
    // Until the client knows of the restart, healing could deliver the reply after all.
    console.pass(Duration::from_secs(2));
    console.world.heal();
    let reply = console.finish(&session);
    console.until(|console| are_all_up(&console.world));
    assert_eq!(console.run(&session, "SELECT v FROM t WHERE id = 1"), [[1]]);
    assert_eq!(reply, Err(UNKNOWN_OUTCOME));
}

#[test]
fn the_replicas_of_a_new_view_close_an_epoch_again() {
    // The commit's number of hops depends on the placement of its rows, so each moment is tried.
    let is_ever_early = |mutation| (0..7).any(|hops| answers_across_views(mutation, hops));
    assert!(!is_ever_early(None));
    assert!(is_ever_early(Some(Mutation::CloseAcrossViews)));
}

/// Whether a waiting read is answered after a failover, although the surviving replicas cannot reach each other.
/// The first link fails once the commit has made so many hops.
fn answers_across_views(mutation: Option<Mutation>, hops: u32) -> bool {
    const HOP: Duration = Duration::from_millis(2);
    // The periodic flushes come too late to make the epoch safe.
    let config = ClusterConfig { flush_ms: 1000, epoch_ms: 500, ..config(3, 3, 1, 2, 8) };
    let mutate =
        |world: &mut World| *world = World::new(config.clone(), &[1; 3], Random::new(1), mutation, None);
    let mut console = Console::with(config.clone(), false, mutate);
    let (writer, reader) = (console.connect(0), console.connect(1));
    console.run(&writer, "CREATE TABLE t (id INT PRIMARY KEY, v INT)");
    console.run(&writer, "INSERT INTO t VALUES (1, 0), (2, 0), (3, 0)");
    console.run(&reader, "SELECT v FROM t");
    console.run(&writer, "BEGIN");
    console.run(&writer, "UPDATE t SET v = 1 WHERE id IN (1, 2, 3)");
    console.pass(Duration::from_secs(2));
    console.world.fix_latency(HOP);
    console.world.redo_time = Some(Duration::from_micros(200));
    let [first, second, third] = console.world.places(Kind::Data)[..] else { panic!("three data nodes") };
    // The third node hears from the second that the commit's epoch is decided, but not from the first.
    console.start(&writer, "COMMIT");
    console.pass(HOP * hops + HOP / 2);
    console.world.block(first, third);
    console.pass(10 * HOP);
    console.start(&reader, "SELECT v FROM t WHERE id = 1");
    console.pass(10 * HOP);
    assert!(!reader.has_reply(), "after {hops} hops");
    console.world.block(second, third);
    console.world.kill(first, false);
    console.pass(100 * HOP);
    let is_answered = reader.has_reply();
    console.world.heal();
    assert_eq!(console.finish(&reader), Ok(vec![vec![1]]));
    is_answered
}

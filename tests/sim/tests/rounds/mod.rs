//! The sequential messages of single statements, and the locks of a cascade that cannot take its shortcut.

use twofold_proto::{Durability, config::ClusterConfig, time::Duration};
use twofold_sim::{
    scenario::config,
    sql::console::{Console, Terminal},
};

/// The time of every message, which dwarfs all other delays.
const HOP: Duration = Duration::from_millis(10);
/// Each statement runs on so many keys, so that every step leaves the coordinator's node for some of them.
const KEYS: u64 = 8;

/// A cluster in which no statement waits for a disk. `durability` counts the messages that such a wait adds.
fn in_memory(replicas: u8, nodes: u16) -> ClusterConfig {
    ClusterConfig { durability: Durability::Memory, ..config(replicas, nodes, 1, 1, 24) }
}

/// Node groups of two replicas with the tables of a blog.
fn blog(groups: u16, has_innodb_profile: bool) -> (Console, Terminal) {
    let mut console = Console::new(in_memory(2, 2 * groups), has_innodb_profile);
    let session = console.connect(0);
    for table in [
        "users (id INT PRIMARY KEY, email INT UNIQUE)",
        "posts (id INT PRIMARY KEY, slug INT UNIQUE, author INT, editor INT,
            FOREIGN KEY (author) REFERENCES users (id) ON DELETE CASCADE,
            FOREIGN KEY (editor) REFERENCES users (id) ON DELETE SET NULL)",
        "tags (id INT PRIMARY KEY, post INT, FOREIGN KEY (post) REFERENCES posts (id) ON DELETE CASCADE)",
        "jobs (id INT PRIMARY KEY)",
    ] {
        console.run(&session, &format!("CREATE TABLE {table}"));
    }
    (console, session)
}

fn insert(table: &str, ids: std::ops::Range<u64>, row: impl Fn(u64) -> String) -> String {
    let rows: Vec<String> = ids.map(|id| format!("({})", row(id))).collect();
    format!("INSERT INTO {table} VALUES {}", rows.join(", "))
}

/// The most sequential messages that any of these statements takes, from the API node and back to it.
fn messages(console: &mut Console, session: &Terminal, text: impl Fn(u64) -> String) -> u128 {
    let count = |key| {
        // The decision of the previous commit must have reached all replicas.
        console.pass(10 * HOP);
        let began = console.world.now();
        console.run(session, &text(key));
        console.world.now().since(began).as_nanos() / HOP.as_nanos()
    };
    (0..KEYS).map(count).max().expect("there are keys")
}

#[test]
fn inserts_and_cascades_take_few_sequential_messages() {
    for (groups, has_innodb_profile) in [(2, false), (2, true), (1, false), (1, true)] {
        let (mut console, session) = blog(groups, has_innodb_profile);
        // Each user has written four posts with four tags each, and has edited two of the last user's posts.
        let (users, posts) = (KEYS + 1, 4 * KEYS);
        console.run(&session, &insert("users", 0..users, |id| format!("{id}, {id}")));
        console.run(&session, &insert("posts", 0..posts, |id| format!("{id}, {id}, {}, NULL", id / 4)));
        let edited = posts..posts + 2 * KEYS;
        console.run(&session, &insert("posts", edited, |id| format!("{id}, {id}, {KEYS}, {}", id % KEYS)));
        console.run(&session, &insert("tags", 0..4 * posts, |id| format!("{id}, {}", id / 4)));
        console.world.fix_latency(HOP);

        let counts = [
            messages(&mut console, &session, |key| insert("jobs", 8 * key..8 * key + 8, |id| id.to_string())),
            messages(&mut console, &session, |key| format!("DELETE FROM posts WHERE id = {}", 4 * key)),
            messages(&mut console, &session, |key| format!("DELETE FROM users WHERE id = {key}")),
        ];
        // A commit takes six messages, or four if the coordinator is the backup. Each level of a cascade takes two more.
        assert_eq!(counts, if groups == 1 { [4, 6, 8] } else { [6, 8, 10] });
        let left = "SELECT COUNT(*), COUNT(editor), (SELECT COUNT(*) FROM tags) FROM posts";
        assert_eq!(console.run(&session, left), [[2 * KEYS as i64, 0, 0]]);
        // The entries of the deleted rows have gone with them.
        console.run(&session, &insert("users", 100..100 + KEYS, |id| format!("{id}, {}", id - 100)));
        console.run(
            &session,
            &insert("posts", 100..100 + posts, |id| format!("{id}, {}, NULL, NULL", id - 100)),
        );
    }
}

#[test]
fn a_coordinator_that_is_one_of_two_backups_waits_for_the_other() {
    let mut console = Console::new(in_memory(3, 3), false);
    let session = console.connect(0);
    console.run(&session, "CREATE TABLE jobs (id INT PRIMARY KEY)");
    console.world.fix_latency(HOP);
    let text = |key: u64| insert("jobs", 8 * key..8 * key + 8, |id| id.to_string());
    assert_eq!(messages(&mut console, &session, text), 6);
}

#[test]
fn a_cascade_that_waits_holds_only_the_rows_before_the_awaited_one() {
    let (mut console, session) = blog(2, false);
    let holder = console.connect(0);
    console.run(&session, "INSERT INTO posts VALUES (1, 1, NULL, NULL)");
    console.run(&session, &insert("tags", 0..20, |id| format!("{id}, 1")));
    console.run(&holder, "BEGIN");
    console.run(&holder, "SELECT id FROM tags WHERE id = 5 FOR UPDATE");
    console.start(&session, "DELETE FROM posts WHERE id = 1");
    console.pass(Duration::from_millis(100));
    assert!(!session.has_reply());
    for id in 0..20 {
        console.start(&holder, &format!("SELECT id FROM tags WHERE id = {id} FOR UPDATE NOWAIT"));
        assert_eq!(console.finish(&holder), if id < 5 { Err(3572) } else { Ok(vec![vec![id]]) });
    }
    console.run(&holder, "UPDATE tags SET post = NULL WHERE id = 19");
    console.run(&holder, "COMMIT");
    assert_eq!(console.finish(&session), Ok(vec![vec![1]]));
    assert_eq!(console.run(&session, "SELECT id FROM tags"), [[19]]);
}

#[test]
fn a_cascade_that_is_too_large_for_the_workers_deletes_all_its_rows() {
    let (mut console, session) = blog(2, false);
    console.run(&session, "INSERT INTO users VALUES (1, 1)");
    // The workers write the few edited posts, and then have to take that back.
    let post = |id| if id < 20 { format!("{id}, {id}, NULL, 1") } else { format!("{id}, {id}, 1, NULL") };
    console.run(&session, &insert("posts", 0..1500, post));
    console.run(&session, &insert("tags", 0..40, |id| format!("{id}, {id}")));
    console.run(&session, "DELETE FROM users WHERE id = 1");
    let left = "SELECT COUNT(*), COUNT(editor), (SELECT COUNT(*) FROM tags) FROM posts";
    assert_eq!(console.run(&session, left), [[20, 0, 20]]);
}

#[test]
fn a_range_write_waits_for_a_commit_beyond_its_first_chunk() {
    const UPDATE_ALL: &str = "UPDATE counters SET hits = hits + 1";
    let mut console = Console::new(in_memory(2, 2), true);
    let (session, rival) = (console.connect(0), console.connect(0));
    console.run(&session, "CREATE TABLE counters (id INT PRIMARY KEY, hits INT)");
    console.run(&session, &insert("counters", 0..3000, |id| format!("{id}, 0")));
    console.world.fix_latency(HOP);
    // Returns the requests of both statements. The rival starts after so many half hops.
    let mut requests = |write: &str, delay: u32| {
        console.run(&session, "INSERT IGNORE INTO counters VALUES (2999, 0)");
        console.pass(10 * HOP);
        let before = console.world.totals().statements;
        console.start(&session, UPDATE_ALL);
        console.pass(delay * HOP / 2);
        assert_eq!(console.run(&rival, write), [[1]]);
        assert!(matches!(console.finish(&session).unwrap()[0][0], 2999 | 3000));
        console.world.totals().statements - before
    };
    for (write, delays) in [
        ("UPDATE counters SET hits = hits + 1 WHERE id = 2999", 0..12),
        ("DELETE FROM counters WHERE id = 2999", 0..12),
        // A range write that starts a hop later can meet an open transaction, and is then declined itself.
        ("UPDATE counters SET hits = hits + 1 WHERE id > 2998", 0..2),
    ] {
        let undisturbed = requests(write, 100);
        for delay in delays {
            assert_eq!(requests(write, delay), undisturbed, "`{write}` after {delay} half hops");
        }
    }
}

//! The memory, disk space and time that a statement may use.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use twofold_apinode_common::auth::Authenticator;
use twofold_apinode_mysql::{Resources, Server, Spill};
use twofold_expr::budget::STATEMENT_MIN;

use super::{client, client_of, rows, serve_with};
use crate::common::{mysql::Client, real::Real};

/// Too many combinations of [`fill`]'s rows to finish within a test.
const ENDLESS: &str = "COUNT(*) FROM t a, t b, t c, t d, t e WHERE a.n + b.n + c.n + d.n + e.n < 0";

fn fill(client: &mut Client) {
    let values: Vec<String> = (0..500).map(|id| format!("({id}, 'v{id}', {})", id % 7)).collect();
    client.done(&format!("INSERT INTO t VALUES {}", values.join(",")));
}

#[test]
fn a_select_stops_at_its_time_limit_and_the_transaction_goes_on() {
    let (mut client, _) = client();
    fill(&mut client);
    client.done("BEGIN");
    client.done("INSERT INTO t VALUES (1000, 'new', 0)");
    let hinted = format!("SELECT /*+ MAX_EXECUTION_TIME(20) */ {ENDLESS}");
    // The second execution uses the cached plan.
    assert_eq!([client.query(&hinted).number(), client.query(&hinted).number()], [3024; 2]);
    client.done("SET max_execution_time = 1");
    assert_eq!(client.query(&format!("SELECT {ENDLESS}")).number(), 3024);
    // The hint overrides the variable, and neither applies to other statements.
    let pairs = "COUNT(*) FROM t a, t b WHERE a.n + b.n >= 0";
    assert_eq!(rows(&mut client, &format!("SELECT /*+ MAX_EXECUTION_TIME(600000) */ {pairs}")), "251001");
    client.done(&format!("INSERT INTO t SELECT 1001, 'count', {pairs}"));
    client.done("SET max_execution_time = DEFAULT");
    assert_eq!(rows(&mut client, "SELECT s FROM t WHERE id >= 1000 ORDER BY id"), "new count");
    client.done("ROLLBACK");
    assert_eq!(rows(&mut client, "SELECT COUNT(*) FROM t"), "500");
}

#[test]
fn a_time_limit_does_not_cut_a_packet() {
    let (mut client, _) = client();
    fill(&mut client);
    let large = "SELECT /*+ MAX_EXECUTION_TIME(50) */ REPEAT(a.s, 2000) FROM t a, t b, t c";
    client.command(3, large.as_bytes());
    // The socket fills up, so the limit passes in the middle of a write.
    std::thread::sleep(Duration::from_millis(300));
    assert_eq!(client.heard().number(), 3024);
    assert_eq!(rows(&mut client, "SELECT 1"), "1");
}

/// A client of a server with the least `query_memory`, and a table `big` of about 800 KiB.
fn spilling(spill_limit: u64) -> (Client, Spill, SocketAddr) {
    let spill = Spill::new(std::env::temp_dir(), spill_limit).unwrap();
    let resources = Resources { query_memory: STATEMENT_MIN, spill: spill.clone(), durability: None };
    let server = Server::with_resources(1, 10, Authenticator::new(Default::default()), resources);
    let address = serve_with(server, Real::new());
    let mut client = client_of(address);
    fill(&mut client);
    client.done("CREATE TABLE big (id INT PRIMARY KEY, k VARCHAR(600) COLLATE utf8mb4_0900_bin)");
    client.done("SET query_memory = 16000000");
    for part in 0..4 {
        let key = format!("CONCAT((id * 4 + {part}) * 7919 % 1500, REPEAT('x', 400))");
        client.done(&format!("INSERT INTO big SELECT id * 4 + {part}, {key} FROM t"));
    }
    client.done("SET query_memory = DEFAULT");
    (client, spill, address)
}

fn metric(spill: &Spill, name: &str) -> u64 {
    let mut value = None;
    spill.figures(&mut |figure| value = value.or((figure.name == name).then_some(figure.value)));
    value.unwrap()
}

/// Files are closed in the background.
fn wait_until_no_files(spill: &Spill) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while metric(spill, "spill_files") > 0 {
        assert!(Instant::now() < deadline, "a spill file stays open");
        std::thread::sleep(Duration::from_millis(5));
    }
    assert_eq!(metric(spill, "spill_used_bytes"), 0);
}

const LARGE: [&str; 4] = [
    "SELECT id, k FROM big ORDER BY k DESC, id",
    "SELECT k, COUNT(*), SUM(id) FROM big GROUP BY k",
    "SELECT DISTINCT k, t.id FROM big, t WHERE t.id < 3",
    "SELECT a.id, b.id FROM big a JOIN big b ON a.k = b.k",
];

#[test]
fn spilling_changes_no_result_and_leaves_no_file() {
    let (mut client, spill, _) = spilling(1 << 30);
    for query in LARGE {
        let [in_memory, spilled] = [("268435456", false), ("DEFAULT", true)].map(|(memory, spills)| {
            let before = metric(&spill, "spill_written_bytes");
            client.done(&format!("SET query_memory = {memory}"));
            let mut rows = client.done(query).texts();
            assert_eq!(metric(&spill, "spill_written_bytes") > before, spills, "{query} with {memory}");
            if !query.contains("ORDER BY") {
                rows.sort();
            }
            rows
        });
        assert!(in_memory.len() >= 1500 && in_memory == spilled, "{query}");
        wait_until_no_files(&spill);
    }
}

#[test]
fn subqueries_and_recursions_may_outgrow_the_memory() {
    let (mut client, ..) = spilling(1 << 30);
    // The keys begin with the numbers up to 1499. The subquery has those of the ids from 500 on, and the others are probed.
    let (keys, with_null) =
        ("SELECT k FROM big WHERE id >= 500", "SELECT IF(id = 700, NULL, k) FROM big WHERE id >= 500");
    let probes = "(SELECT id, IF(id = 0, NULL, IF(id % 2, k, 'absent')) k FROM big WHERE id < 100) p";
    let tally = |test: String| {
        format!("SELECT SUM(r = 1), SUM(r = 0), SUM(r IS NULL) FROM (SELECT {test} r FROM {probes}) x")
    };
    let cases = [
        (tally(format!("k IN ({keys})")), "50,49,1"),
        (tally(format!("k NOT IN ({keys})")), "49,50,1"),
        (tally(format!("k IN ({with_null})")), "50,0,50"),
        (tally(format!("k <> ALL ({with_null})")), "0,50,50"),
        (tally(format!("k > ALL ({keys})")), "49,50,1"),
        (tally(format!("k <= ANY ({with_null})")), "50,0,50"),
        (tally(format!("k = ALL ({keys})")), "0,99,1"),
        (tally("k > ALL (SELECT k FROM big WHERE id > p.id)".into()), "49,50,1"),
        (format!("SELECT COUNT(*) FROM {probes} WHERE id = 2 OR k IN ({keys})"), "51"),
        (
            "WITH RECURSIVE r (n, k) AS (SELECT id, k FROM big UNION SELECT (n + 1000) % 3000, k FROM r) \
             SELECT COUNT(*), COUNT(DISTINCT n) FROM r"
                .into(),
            "6000,3000",
        ),
    ];
    for memory in ["268435456", "DEFAULT"] {
        client.done(&format!("SET query_memory = {memory}"));
        for (query, expected) in &cases {
            assert_eq!(rows(&mut client, query), *expected, "{query} with {memory}");
        }
    }
    client.done(&format!("DELETE FROM t WHERE id = 499 OR CONCAT(id * 100, REPEAT('x', 400)) IN ({keys})"));
    assert_eq!(rows(&mut client, "SELECT COUNT(*), MIN(id) FROM t"), "484,15");
}

#[test]
fn not_in_with_a_row_scans_its_subquery_for_each_row_only_because_of_null() {
    let (mut client, _) = client();
    fill(&mut client);
    let query = "SELECT COUNT(*) FROM t WHERE (s, n) NOT IN (SELECT s, n FROM t WHERE id >= 100)";
    let scanned_rows = |client: &mut Client| -> u64 {
        let plan = rows(client, &format!("EXPLAIN ANALYZE {query}"));
        let scans = plan.lines().filter(|line| line.contains(" on t"));
        let number = |line: &str, name: &str| {
            line.rsplit_once(name).and_then(|(_, rest)| rest.split([' ', ')']).next()?.parse::<u64>().ok())
        };
        scans.filter_map(|line| Some(number(line, " rows=")? * number(line, " loops=")?)).sum()
    };
    assert_eq!(rows(&mut client, query), "100");
    assert!((900..2000).contains(&scanned_rows(&mut client)));
    client.done("UPDATE t SET s = NULL WHERE id IN (0, 104)");
    // Row 0, and the 14 rows with the n of row 104, may now have a match.
    assert_eq!(rows(&mut client, query), "85");
}

#[test]
fn a_repeated_join_sees_new_rows_and_new_indexes() {
    let (mut client, _) = client();
    fill(&mut client);
    let query = "SELECT COUNT(*) FROM t a JOIN t b ON b.n = a.id";
    for round in 0..6 {
        assert_eq!(rows(&mut client, query), (500 + round).to_string());
        client.done(&format!("INSERT INTO t VALUES ({}, 'new', 1)", 1000 + round));
        if round == 3 {
            client.done("CREATE INDEX by_n ON t (n)");
        }
    }
    client.done("BEGIN");
    client.done("DELETE FROM t WHERE id >= 1000");
    assert_eq!(rows(&mut client, query), "500");
}

#[test]
fn a_range_join_finds_the_pairs_of_a_nested_loop() {
    let (mut client, ..) = spilling(1 << 30);
    client.done("UPDATE t SET n = NULL WHERE id % 50 = 0");
    let conditions =
        ["b.id BETWEEN a.id + a.n AND a.id + 4.5", "a.id > b.id - 2 AND a.id <= b.id", "a.n >= b.id"];
    for (condition, join) in
        conditions.iter().flat_map(|condition| ["JOIN", "LEFT JOIN"].map(|join| (condition, join)))
    {
        let query = |on: &str| {
            format!(
                "SELECT COUNT(*), SUM(a.id * b.id), MAX(b.k) FROM t a {join} big b ON {on} WHERE a.id < 120"
            )
        };
        let [searched, looped] = [query(condition), query(&format!("({condition}) IS TRUE"))];
        assert!(
            rows(&mut client, &format!("EXPLAIN FORMAT=TREE {searched}")).contains("range join"),
            "{searched}"
        );
        assert!(
            rows(&mut client, &format!("EXPLAIN FORMAT=TREE {looped}")).contains("nested loop join"),
            "{looped}"
        );
        let expected = rows(&mut client, &looped);
        for memory in ["268435456", "DEFAULT"] {
            client.done(&format!("SET query_memory = {memory}"));
            assert_eq!(rows(&mut client, &searched), expected, "{searched} with {memory}");
        }
    }
}

#[test]
fn the_spill_limit_fails_only_the_statement() {
    for (limit, number) in [(100_000, 1021), (0, 1038)] {
        let (mut client, spill, _) = spilling(limit);
        client.done("BEGIN");
        client.done("DELETE FROM t WHERE id = 1");
        for query in LARGE {
            let heard = client.query(query);
            assert!(
                heard.number() == number && format!("{heard:?}").contains("spill_limit"),
                "{query}: {}",
                heard.number()
            );
            wait_until_no_files(&spill);
        }
        client.done("COMMIT");
        assert_eq!(rows(&mut client, "SELECT COUNT(*) FROM t"), "499");
    }
}

#[test]
fn an_interrupted_statement_leaves_no_file() {
    let (mut client, spill, address) = spilling(1 << 30);
    let sorted = "SELECT a.id FROM t a, t b, t c, t d ORDER BY a.n + b.n + c.n + d.n";
    let number = rows(&mut client, "SELECT CONNECTION_ID()");
    let start = |client: &mut Client| {
        client.command(3, sorted.as_bytes());
        let deadline = Instant::now() + Duration::from_secs(60);
        while metric(&spill, "spill_used_bytes") == 0 {
            assert!(Instant::now() < deadline, "the sort does not spill");
            std::thread::sleep(Duration::from_millis(1));
        }
    };
    start(&mut client);
    Client::connect(address).done(&format!("KILL QUERY {number}"));
    assert_eq!(client.heard().number(), 1317);
    wait_until_no_files(&spill);
    assert_eq!(
        client.query(&sorted.replace("SELECT", "SELECT /*+ MAX_EXECUTION_TIME(200) */")).number(),
        3024
    );
    wait_until_no_files(&spill);
    start(&mut client);
    drop(client);
    wait_until_no_files(&spill);
}

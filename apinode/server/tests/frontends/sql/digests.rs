//! `performance_schema.events_statements_summary_by_digest`.

use twofold_sql_syntax::{
    digest::{TEXT_MAX, digest_text},
    parse,
};

use super::{client_of, rows, serve};
use crate::common::{mysql::Client, real::Real};

const SUMMARY: &str = "performance_schema.events_statements_summary_by_digest";

fn summary(client: &mut Client, columns: &str, condition: &str) -> String {
    rows(client, &format!("SELECT {columns} FROM {SUMMARY} WHERE {condition}"))
}

#[test]
fn texts_have_no_values() {
    let normalized = |text: &str| digest_text(text, &parse(text).unwrap());
    for (text, expected) in [
        (
            "select  t.a,count( * )\nfrom T where b=-1.5e3 /* it's */ and c<=>?",
            "SELECT t.a, count(*) FROM T WHERE b = ? AND c <=> ?",
        ),
        (
            r#"SELECT 'a\'b''c', "d", x'ff', 0xff, b'1', 0b1, N'e', .5, NULL, true FROM `a'1`"#,
            "SELECT ?, ... FROM `a'1`",
        ),
        (
            "SELECT a-1, 1a, @v, j->>'$.k' FROM t WHERE a IS NOT null # 7",
            "SELECT a - ?, 1a, @v, j ->> ? FROM t WHERE a IS NOT NULL",
        ),
        (
            "DELETE FROM t WHERE a IN (1) OR (a,b) IN ((1,2),(3,4))",
            "DELETE FROM t WHERE a IN (...) OR (a, b) IN ((...))",
        ),
        ("INSERT INTO t VALUES (1, ')'), (2, now())", "INSERT INTO t VALUES (...), ..."),
        (
            "INSERT t (a) VALUES (1) ON DUPLICATE KEY UPDATE a=VALUES(a)+2",
            "INSERT t(a) VALUES (...) ON DUPLICATE KEY UPDATE a = VALUES (a) + ?",
        ),
        ("create user ann identified by 'secret'", "CREATE USER ..."),
        ("SET PASSWORD = 'secret'", "SET PASSWORD ..."),
        (&format!("SELECT a IN ({}1) FROM t", "1,".repeat(2000)), "SELECT a IN (...) FROM t"),
    ] {
        assert_eq!(normalized(text), expected);
    }
    let long = normalized(&format!("SELECT {}a", "ééé,".repeat(200)));
    assert!(long.len() <= TEXT_MAX && long.ends_with(" ..."), "{long}");
}

#[test]
fn all_ways_to_run_a_statement_share_a_row() {
    let mut client = client_of(serve(Real::new(), 10));
    client.done("CREATE TABLE counted (a INT PRIMARY KEY)");
    client.done("INSERT INTO counted VALUES (1)");
    client.done("insert into counted values(2)");
    assert_eq!(client.query("INSERT INTO counted VALUES (2)").number(), 1062);
    client.done("PREPARE s FROM 'SELECT a FROM counted WHERE a = ?'");
    client.done("SET @a = 2");
    assert_eq!(rows(&mut client, "EXECUTE s USING @a"), "2");
    for key in [1, 1, 3] {
        rows(&mut client, &format!("SELECT a FROM counted WHERE a = {key}"));
    }
    assert_eq!(client.query("SELECT b FROM counted").number(), 1054);
    for (text, expected) in [
        ("INSERT INTO counted VALUES (...)", "3,1,2,0"),
        ("SELECT a FROM counted WHERE a = ?", "4,0,0,3"),
        ("SELECT b FROM counted", "1,1,0,0"),
    ] {
        let condition = format!("digest = SHA2('{text}', 256) AND schema_name = DATABASE()");
        assert_eq!(
            summary(&mut client, "count_star, sum_errors, sum_rows_affected, sum_rows_sent", &condition),
            expected
        );
    }
}

#[test]
fn eviction_keeps_expensive_statements_and_the_totals() {
    let mut client = client_of(serve(Real::new(), 10));
    let total =
        |client: &mut Client| summary(client, "COALESCE(SUM(count_star), 0)", "1").parse::<u64>().unwrap();
    let before = total(&mut client);
    rows(&mut client, "SELECT SLEEP(0.2)");
    for number in 0..1100 {
        rows(&mut client, &format!("SELECT 1 AS c{number}"));
        rows(&mut client, "SELECT 1 AS cached");
    }
    assert_eq!(total(&mut client), before + 2202);
    assert_eq!(summary(&mut client, "count_star", "digest IS NULL"), "250");
    assert_eq!(summary(&mut client, "count_star", "digest_text = 'SELECT ? AS cached'"), "1100");
    assert_eq!(summary(&mut client, "min_timer_wait >= 2e11", "digest_text = 'SELECT SLEEP(?)'"), "1");
}

#[test]
fn the_summary_needs_process_and_has_no_secrets() {
    let address = serve(Real::new(), 10);
    let mut root = client_of(address);
    root.done("CREATE USER ann, bob IDENTIFIED BY 'secret'");
    assert_eq!(root.query("ALTER USER bob IDENTIFIED BY secret").number(), 1064);
    root.done("SET sql_mode = 'NO_BACKSLASH_ESCAPES'");
    rows(&mut root, r"SELECT '\', 'secret'");
    assert_eq!(
        root.query(r"CREATE PROCEDURE missing.p() SELECT /* it's secret */ '\', 'secret'").number(),
        1049
    );
    let mut ann = Client::connect_as(address, "ann").unwrap();
    assert_eq!(ann.query(&format!("SELECT * FROM {SUMMARY}")).number(), 1227);
    root.done("GRANT PROCESS ON *.* TO ann");
    let all = summary(&mut ann, "*", "1");
    assert!(
        all.contains("CREATE USER ...") && all.contains("CREATE PROCEDURE") && !all.contains("secret"),
        "{all}"
    );
}

//! Character sets, cursors, column definitions and session variables. The expected packets are those of MySQL 8.4.

use twofold_sql_wire::packet::Payload;

use super::{Client, Heard, Real, client, client_of, rows, serve};

const QUERY: u8 = 0x03;
const CHANGE_USER: u8 = 0x11;
const PREPARE: u8 = 0x16;
const EXECUTE: u8 = 0x17;
const FETCH: u8 = 0x1c;
const RESET_CONNECTION: u8 = 0x1f;

/// Every payload of the reply to a command. The reply to a COM_STATISTICS sent after it marks the end.
pub(super) fn exchange(client: &mut Client, command: u8, rest: &[u8]) -> Vec<Vec<u8>> {
    client.command(command, rest);
    client.send_raw(&[1, 0, 0, 0, 0x09]);
    std::iter::repeat_with(|| client.unnumbered_payload())
        .take_while(|payload| !payload.starts_with(b"Uptime"))
        .collect()
}

/// Executes the connection's first prepared statement, which has one placeholder.
pub(super) fn execute(client: &mut Client, cursor: bool, kind: u8, value: &[u8]) -> Vec<Vec<u8>> {
    exchange(client, EXECUTE, &[&[1, 0, 0, 0, cursor.into(), 1, 0, 0, 0, 0, 1, kind, 0], value].concat())
}

/// Names, collation, length, type, flags and decimals of each result column.
fn definitions(client: &mut Client, query: &str) -> Vec<String> {
    let show = |payload: &Vec<u8>| {
        let mut rest = Payload(payload.strip_prefix(b"\x03def")?);
        let names = [(); 5].map(|()| rest.string().unwrap().escape_ascii().to_string()).join("|");
        let (_, collation, length) = (rest.u8(), rest.u16().ok()?, rest.u32().ok()?);
        Some(format!(
            "{names} {collation} {length} {} {:#x} {}",
            rest.u8().ok()?,
            rest.u16().ok()?,
            rest.u8().ok()?
        ))
    };
    exchange(client, QUERY, query.as_bytes()).iter().filter_map(show).collect()
}

/// The payload of the last row of a query.
fn last_row(client: &mut Client, query: &[u8]) -> Vec<u8> {
    exchange(client, QUERY, query).into_iter().nth_back(1).unwrap()
}

fn end(status: u8) -> Vec<u8> {
    vec![0xfe, 0, 0, status, 0]
}

#[test]
fn table_columns_are_defined_as_in_mysql() {
    let (mut client, _) = client();
    client.done("SET NAMES utf8mb4");
    for (declaration, expected) in [
        ("BOOL", "63 1 1 0x0 0"),
        ("TINYINT UNSIGNED NOT NULL", "63 3 1 0x1021 0"),
        ("MEDIUMINT UNIQUE", "63 9 9 0x4004 0"),
        ("INT, UNIQUE (c, id)", "63 11 3 0x4008 0"),
        ("DECIMAL(10,2)", "63 12 246 0x0 2"),
        ("DOUBLE", "63 22 5 0x0 31"),
        ("VARCHAR(10) COLLATE utf8mb4_0900_bin", "255 40 253 0x80 0"),
        ("TEXT", "255 262140 252 0x10 0"),
        ("BLOB NOT NULL", "63 65535 252 0x1091 0"),
        ("ENUM('a','bcd')", "255 12 254 0x100 0"),
        ("JSON", "63 4294967295 245 0x90 0"),
        ("YEAR", "63 4 13 0x60 0"),
        ("TIME(3)", "63 14 11 0x80 3"),
        ("TIMESTAMP NOT NULL DEFAULT NOW() ON UPDATE NOW()", "63 19 7 0x2481 0"),
    ] {
        client.done(&format!("CREATE TABLE m (id INT PRIMARY KEY, c {declaration})"));
        assert_eq!(
            definitions(&mut client, "SELECT x.C FROM m x"),
            [format!("d|x|m|C|c {expected}")],
            "{declaration}"
        );
        client.done("DROP TABLE m");
    }
    let outer = definitions(&mut client, "SELECT t.id, u.id FROM t LEFT JOIN t u ON u.id = t.n");
    assert_eq!(outer, ["d|t|t|id|id 63 11 3 0x5003 0", "d|u|t|id|id 63 11 3 0x5002 0"]);
    assert_eq!(
        definitions(&mut client, "SELECT * FROM (SELECT id z FROM t) q"),
        ["d|q|t|z|z 63 11 3 0x5003 0"]
    );
    assert_eq!(
        definitions(&mut client, "SELECT id FROM t UNION SELECT id FROM t"),
        ["|||id|id 63 11 3 0x1 0"]
    );
}

#[test]
fn expressions_are_labelled_as_written() {
    let (mut client, _) = client();
    let list = "SELECT DISTINCT n+1, (2), null, (true), 'a' 'b', ' c', (ID), n&&1 FROM t";
    for query in [list.to_owned(), format!("({list})"), format!("SELECT * FROM ({list}) q")] {
        let found = definitions(&mut client, &query);
        let labels: Vec<&str> = found.iter().filter_map(|definition| definition.split('|').nth(3)).collect();
        assert_eq!(labels, ["n+1", "2", "NULL", "(true)", "a", "c", "ID", "n&&1"], "{query}");
    }
    for (query, label) in [
        ("SELECT table_name FROM information_schema.tables", "TABLE_NAME"),
        ("SELECT ID FROM (SELECT * FROM t) q", "id"),
        ("SELECT ID FROM (SELECT * FROM t LIMIT 1) q", "ID"),
    ] {
        assert_eq!(definitions(&mut client, query)[0].split('|').nth(3), Some(label));
    }
}

#[test]
fn a_cursor_returns_its_rows_on_request() {
    let (mut client, _) = client();
    client.done("INSERT INTO t (id) VALUES (1), (2), (3)");
    exchange(&mut client, PREPARE, b"SELECT id FROM t WHERE id > ? ORDER BY id");
    let fetch = |client: &mut Client, count| exchange(client, FETCH, &[1, 0, 0, 0, count, 0, 0, 0]);
    let row = |id| vec![0, 0, id, 0, 0, 0];
    assert_eq!(execute(&mut client, true, 1, &[0])[2..], [end(0x42)]);
    assert_eq!(fetch(&mut client, 2), [row(1), row(2), end(0x42)]);
    client.done("DELETE FROM t");
    assert_eq!(fetch(&mut client, 2), [row(3), end(0x82)]);
    assert_eq!(fetch(&mut client, 2)[0][1..3], 1421u16.to_le_bytes());
    assert_eq!(execute(&mut client, true, 1, &[0])[2..], [end(0x42)], "an empty result has a cursor too");
    assert_eq!(fetch(&mut client, 2), [end(0x82)]);
}

#[test]
fn a_result_too_large_for_a_cursor_is_streamed() {
    let (mut client, _) = client();
    client.done("INSERT INTO t (id) VALUES (1), (2), (3), (4), (5), (6), (7)");
    exchange(&mut client, PREPARE, b"SELECT REPEAT(?, 1000000) FROM t, t u");
    let reply = execute(&mut client, true, 253, b"\x01x");
    assert_eq!(reply.iter().filter(|payload| payload.len() > 1_000_000).count(), 49);
    assert_eq!(reply.last(), Some(&end(0x02)));
}

#[test]
fn a_latin1_connection_is_converted_in_both_directions() {
    let address = serve(Real::new(), 10);
    let (mut utf8, mut latin1) = (client_of(address), Client::connect(address));
    assert_eq!(exchange(&mut latin1, CHANGE_USER, b"root\0\0d\0\x08\0")[0][0], 0);
    exchange(&mut latin1, QUERY, b"INSERT INTO t (id, s) VALUES (1, '\xe9\x80'), (2, '\xc3\xa9')");
    exchange(&mut latin1, PREPARE, b"INSERT INTO t (id, s) VALUES (3, ?)");
    execute(&mut latin1, false, 253, b"\x01\xfc");
    assert_eq!(rows(&mut utf8, "SELECT s FROM t ORDER BY id"), "é€ Ã© ü");
    utf8.done("INSERT INTO t (id, s) VALUES (4, 'éő😀')");
    exchange(&mut latin1, RESET_CONNECTION, b"");
    assert_eq!(last_row(&mut latin1, b"SELECT s FROM t WHERE id = 4"), b"\x03\xe9??");
    assert_eq!(definitions(&mut latin1, "SELECT s `é` FROM t"), [r"d|t|t|\xc3\xa9|s 8 10 253 0x0 0"]);
    assert!(exchange(&mut latin1, QUERY, b"SELECT \xe9")[0].ends_with(b"'\xe9' in 'field list'"));
    for (setting, expected) in [
        ("NAMES ascii, @a = 1", "???"),
        ("CHARACTER SET utf8", "éő?"),
        ("character_set_results = NULL", "éő😀"),
    ] {
        utf8.done(&format!("SET {setting}"));
        assert_eq!(rows(&mut utf8, "SELECT s FROM t WHERE id = 4"), expected);
    }
    let refused = ["gbk", "nothing", "utf8mb4 COLLATE latin1_bin"]
        .map(|name| utf8.query(&format!("SET NAMES {name}")).number());
    assert_eq!(refused, [1235, 1115, 1253]);
    utf8.command(CHANGE_USER, b"root\0\0d\0\x1c\0");
    assert_eq!(utf8.heard().number(), 1115);
    // `latin1_german2_ci`, in which `ä` equals `ae`.
    latin1.command(CHANGE_USER, b"root\0\0d\0\x1f\0");
    assert_eq!(latin1.heard().number(), 1273);
}

#[test]
fn binary_columns_get_the_bytes_of_a_latin1_client() {
    let (mut client, _) = client();
    client.done("CREATE TABLE b (v VARBINARY(9) PRIMARY KEY)");
    client.done("SET NAMES latin1");
    exchange(&mut client, QUERY, b"INSERT INTO b VALUES ('a'); INSERT INTO b VALUES ('\xe1')");
    exchange(&mut client, QUERY, b"INSERT INTO b VALUES ('\xe2'), ('\xe3'), (_binary'\xe4')");
    exchange(&mut client, PREPARE, b"INSERT INTO b VALUES (?)");
    for (kind, value) in [(253, b'b'), (253, 0xe5), (252, 0xe6)] {
        execute(&mut client, false, kind, &[1, value]);
    }
    assert_eq!(rows(&mut client, "SELECT HEX(v) FROM b ORDER BY v"), "61 62 E1 E2 E3 E4 E5 E6");
    assert_eq!(last_row(&mut client, b"SELECT v, HEX('\xe3') FROM b WHERE v = '\xe3'"), b"\x01\xe3\x02E3");
}

#[test]
fn a_prepared_statement_keeps_its_database() {
    let (mut client, _) = client();
    exchange(&mut client, PREPARE, b"INSERT INTO t (id) VALUES (?)");
    for text in ["CREATE DATABASE e", "USE e", "CREATE TABLE t (id INT PRIMARY KEY)"] {
        client.done(text);
    }
    execute(&mut client, false, 1, &[7]);
    assert_eq!(rows(&mut client, "SELECT id, DATABASE() FROM d.t"), "7,e");
}

#[test]
fn silent_clients_are_disconnected() {
    let address = serve(Real::new(), 10);
    let (mut idle, mut stalled) = (Client::connect(address), Client::connect(address));
    idle.done("SET wait_timeout = 1");
    stalled.done("SET net_read_timeout = 1");
    stalled.send_raw(&[9, 0, 0, 0, QUERY]);
    for (mut client, number) in [(idle, 4031u16), (stalled, 1159)] {
        assert_eq!(client.unnumbered_payload()[1..3], number.to_le_bytes());
        assert_eq!(client.payload(), b"");
    }
}

#[test]
fn session_variables_take_effect() {
    let (mut client, _) = client();
    client.done("INSERT INTO t (id) VALUES (1), (2), (3)");
    client.done("SET sql_select_limit = 1, wait_timeout = 500");
    assert_eq!(rows(&mut client, "SELECT id, (SELECT COUNT(*) FROM t) FROM t ORDER BY id DESC"), "3,3");
    assert_eq!(rows(&mut client, "SELECT id FROM t ORDER BY id LIMIT 2"), "1 2");
    assert_eq!(client.query("SET wait_timeout = 600, sql_notes = 7").number(), 1231);
    assert_eq!(client.query("SET wait_timeout = 'soon'").number(), 1232);
    assert_eq!(rows(&mut client, "SELECT @@Session.wait_timeout, @@global.wait_timeout"), "500,28800");
    for (notes, warnings) in [("ON", "1"), ("OFF", "0")] {
        client.done(&format!("SET sql_notes = {notes}"));
        client.done("DROP TABLE IF EXISTS nothing");
        assert_eq!(rows(&mut client, "SELECT @@warning_count"), warnings);
    }
    assert!(matches!(client.query("/* only a comment */"), Heard::Done { .. }));
}

#[test]
fn read_only_covers_exactly_the_transactions_it_was_set_for() {
    let (mut client, _) = client();
    client.done("SET TRANSACTION READ ONLY");
    assert_eq!(["DELETE FROM t", "TRUNCATE t"].map(|text| client.query(text).number()), [1792; 2]);
    for text in ["SELECT * FROM t", "BEGIN", "DELETE FROM t", "START TRANSACTION READ ONLY"] {
        client.done(text);
    }
    assert_eq!(exchange(&mut client, QUERY, b"COMMIT AND CHAIN"), [[0, 0, 0, 0x03, 0x20, 0, 0]]);
    assert_eq!(client.query("DELETE FROM t").number(), 1792);
}

#[test]
fn a_revocation_closes_cursors_and_lets_rollback_succeed() {
    let address = serve(Real::new(), 10);
    let mut root = client_of(address);
    root.done("INSERT INTO t VALUES (1, 'a', 1), (2, 'b', 1)");
    root.done("CREATE USER ann");
    root.done("GRANT ALL ON d.* TO ann");
    let mut ann = Client::connect_as(address, "ann").unwrap();
    ann.done("BEGIN");
    exchange(&mut ann, PREPARE, b"SELECT id FROM d.t WHERE n = ?");
    execute(&mut ann, true, 1, &[1]);
    let mut fetch = || exchange(&mut ann, FETCH, &[1, 0, 0, 0, 1, 0, 0, 0]).remove(0);
    root.done("GRANT ALL ON other.* TO ann");
    assert_eq!(fetch()[0], 0, "a grant leaves the cursor open");
    root.done("REVOKE ALL ON d.* FROM ann");
    assert_eq!(fetch()[..3], [0xff, 0x14, 0x04], "error 1044");
    ann.done("ROLLBACK");
}

#[test]
fn release_ends_the_transaction_and_the_connection() {
    for (ending, kept) in [("COMMIT RELEASE", "7"), ("ROLLBACK AND NO CHAIN RELEASE", "")] {
        let address = serve(Real::new(), 10);
        let mut client = client_of(address);
        client.done("COMMIT NO RELEASE");
        client.done("BEGIN");
        client.done("INSERT INTO t VALUES (7, '', 0)");
        client.done(ending);
        assert_eq!(client.payload(), b"", "{ending}");
        assert_eq!(rows(&mut Client::connect(address), "SELECT id FROM d.t WHERE id = 7"), kept);
    }
}

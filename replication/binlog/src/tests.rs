//! `tests/clients/mysql_move` checks both directions against real servers. These tests cover what it cannot observe.

use std::sync::Arc;

use twofold_cluster_client::tables::Tables;
use twofold_proto::{
    catalog::{Column, Table, mysql_replication::BinaryLog, schema::ColumnType},
    ids::TableId,
    message::Catalog,
    row::value::Value,
};
use twofold_sql_accounts::name::TableName;

use crate::{
    Header, Invalid,
    format::{CHECKSUM_BYTES, event, status},
    json,
    position::{GtidSet, Gtids, Position},
    read::{Follower, Local, Scope, Step, Upstream, shown_definition},
    write::{Events, RowsKind, TableEncoder, first_event},
};

fn table() -> Table {
    let columns = vec![Column::new("id", ColumnType::I32), Column::new("n", ColumnType::I32)];
    Table { id: TableId(1), ..Table::new("shop.t", columns, vec![0]) }
}

fn mysql() -> Upstream {
    Upstream {
        scope: Scope::Named(["shop".into()].into()),
        is_mariadb: false,
        folds_names: false,
        has_outside_writers: false,
    }
}

/// A follower of `shop`, in which the table `stale` is being copied.
fn follower(upstream: Upstream) -> Follower {
    let catalog = Catalog { version: 1, tables: vec![table()], next_table: 2, ..Catalog::default() };
    let start = Position { file: "log.1".into(), offset: 4, gtids: Gtids::Mysql(GtidSet::default()) };
    let (tables, stale) =
        (Arc::new(Tables::new(0, &catalog, 2).unwrap()), TableName::from_catalog("shop.stale"));
    Follower::new(upstream, start, Local { tables, stale: [stale].into(), unchecked: [].into() })
}

/// Returns the follower's last step.
fn feed(follower: &mut Follower, write: impl FnOnce(&mut Events)) -> Result<Step, Invalid> {
    let mut events = Events::new(BinaryLog { uuid: 7, table: TableId(9) }, 4);
    write(&mut events);
    let (mut rest, mut step) = (&events.bytes[..], Step::Continue);
    while let Some((event, _)) = first_event(rest) {
        step = follower.event(Header::parse(event)?, &event[Header::BYTES..event.len() - CHECKSUM_BYTES])?;
        rest = &rest[event.len()..];
    }
    Ok(step)
}

fn follow(write: impl FnOnce(&mut Events)) -> Result<(Follower, Step), Invalid> {
    let mut follower = follower(mysql());
    feed(&mut follower, write).map(|step| (follower, step))
}

/// Passes a statement event with these status variables.
fn query(follower: &mut Follower, status: &[u8], database: &str, text: &str) -> Step {
    let lengths = [database.len() as u8, 0, 0, status.len() as u8, 0];
    let body = [&[0; 8], &lengths[..], status, database.as_bytes(), &[0], text.as_bytes()].concat();
    follower.event(Header { kind: event::QUERY, ..Header::default() }, &body).unwrap()
}

/// What a follower does with a statement that is a transaction of its own.
fn outcome(upstream: Upstream, status: &[u8], database: &str, text: &str) -> String {
    let mut follower = follower(upstream);
    follower.event(Header { kind: event::ANONYMOUS_GTID, ..Header::default() }, &[0; 25]).unwrap();
    match query(&mut follower, status, database, text) {
        Step::Define(Ok(definition)) if definition.needs_copy.is_some() => {
            let names: Vec<String> =
                definition.objects.iter().map(|object| object.name.table.clone()).collect();
            format!("copy {}", names.join(" "))
        }
        Step::Define(Ok(definition)) => {
            definition.statements.join("; ").split_whitespace().collect::<Vec<_>>().join(" ")
        }
        Step::Define(Err(_)) => "refused".into(),
        other => format!("{other:?}"),
    }
}

fn change(events: &mut Events, kind: RowsKind, rows: &[[i64; 2]]) {
    let (encoder, mut images) = (TableEncoder::new(&table()), Vec::new());
    rows.iter().for_each(|row| encoder.put_row(&row.map(Value::Int), &mut images));
    events.rows(&encoder, kind, &images);
}

#[test]
fn many_transactions_become_one_statement_of_each_kind() {
    let (mut follower, step) = follow(|events| {
        for n in 0..100 {
            events.begin(n as u64 + 1);
            change(events, RowsKind::Update, &[[1, n], [1, n + 1]]);
            change(events, RowsKind::Delete, &[[n + 2, 0]]);
            change(events, RowsKind::Insert, &[[n + 3, 0]]);
            events.commit(0);
        }
    })
    .unwrap();
    assert_eq!(step, Step::Boundary);
    assert_eq!(
        follower.take_writes().into_iter().map(|write| write.sql).collect::<Vec<_>>(),
        [
            "DELETE FROM `shop`.`t` WHERE (`id`) IN ((2))",
            "REPLACE INTO `shop`.`t` (`id`,`n`) VALUES (1,100)",
            "INSERT INTO `shop`.`t` (`id`,`n`) VALUES (102,0)",
        ]
    );
    assert!(follower.position().gtids.to_string().ends_with("7:1-100"));
}

#[test]
fn the_position_stays_before_an_open_transaction() {
    let (follower, step) = follow(|events| {
        events.begin(1);
        change(events, RowsKind::Insert, &[[1, 1]]);
    })
    .unwrap();
    assert_eq!((step, follower.position().to_string()), (Step::Continue, "log.1:4".into()));
}

#[test]
fn an_incident_stops_the_follower() {
    let error = follow(|events| events.incident(1, "lost")).err().unwrap();
    assert!(error.0.contains("lacks some changes"), "{error}");
}

#[test]
fn statements_are_applied_only_to_the_followed_databases() {
    for (database, text, expected) in [
        ("other", "CREATE TABLE u (a INT)", "Boundary"),
        ("shop", "CREATE TABLE other.u (a INT)", "Boundary"),
        ("other", "/* note */ CREATE INDEX i ON `shop`.t (n)", "/* note */ CREATE INDEX i ON `shop`.t (n)"),
        ("shop", "ALTER TABLE t ALGORITHM = INSTANT, ADD c INT, LOCK = NONE", "ALTER TABLE t ADD c INT"),
        ("shop", "DROP TABLE other.u, t /* generated */", "DROP TABLE IF EXISTS `shop`.`t`"),
        ("shop", "RENAME TABLE other.a TO other.b, t TO u", "RENAME TABLE `shop`.`t` TO `shop`.`u`"),
        ("shop", "RENAME TABLE t TO other.t", "copy t"),
        ("other", "ALTER TABLE u RENAME TO shop.u", "copy u"),
        ("other", "ALTER TABLE u EXCHANGE PARTITION p WITH TABLE shop.t", "copy t"),
        ("shop", "CREATE TABLE u LIKE other.u", "copy u"),
        ("shop", "ALTER TABLE t ADD FOREIGN KEY (n) REFERENCES other.p (id)", "copy t"),
        ("shop", "RENAME TABLE t TO u, stale TO t", "copy stale t u"),
        ("shop", "CREATE TABLE u (a INT, FOREIGN KEY (a) REFERENCES stale (id))", "copy u"),
        ("shop", "CREATE TRIGGER g BEFORE INSERT ON stale FOR EACH ROW SET @a = 1", "Boundary"),
        ("shop", "ALTER TABLE t IMPORT TABLESPACE", "copy t"),
        ("shop", "REPAIR NO_WRITE_TO_BINLOG TABLE other.u, t", "copy t"),
        ("other", "UPDATE shop.t SET n = 1", "refused"),
        ("other", "UPDATE u SET n = 1", "Boundary"),
        ("shop", "CREATE SEQUENCE s", "refused"),
        ("shop", "CREATE EVENT e ON SCHEDULE EVERY 1 DAY DO DELETE FROM t", ""),
        ("shop", "DROP TEMPORARY TABLE t", "Boundary"),
        ("shop", "GRANT SELECT ON t TO ann", "Account"),
        ("", "XA COMMIT X'78',X'',1", "Resolved { xid: \"X'78',X'',1\", commits: true }"),
    ] {
        assert_eq!(outcome(mysql(), &[], database, text), expected, "{text}");
    }
    let has_trigger = Upstream { has_outside_writers: true, ..mysql() };
    assert_eq!(outcome(has_trigger, &[], "other", "UPDATE u SET n = 1"), "refused");
    assert_eq!(outcome(mysql(), b"\x0c\x02other\0shop\0", "other", "UPDATE u SET n = 1"), "refused");
}

#[test]
fn a_setting_that_is_not_understood_is_never_ignored() {
    let (table, program) = ("ALTER TABLE t ADD c TIMESTAMP", "CREATE PROCEDURE p() SELECT 1");
    let unknown: [&[u8]; 3] =
        [&[99], &[status::FLAGS, 1, 0, 0, 0], &[status::SQL_MODE, 0, 0, 0, 0, 1, 0, 0, 0]];
    for status in unknown {
        assert_eq!(outcome(mysql(), status, "shop", table), "copy t");
        assert_eq!(outcome(mysql(), status, "shop", program), "refused");
        assert_eq!(
            outcome(mysql(), status, "shop", "DROP PROCEDURE p"),
            "DROP PROCEDURE IF EXISTS `shop`.`p`"
        );
    }
    assert_eq!(outcome(mysql(), &[status::EXPLICIT_TIMESTAMP_DEFAULTS, 1], "shop", table), table);
    assert_eq!(outcome(mysql(), &[status::EXPLICIT_TIMESTAMP_DEFAULTS, 0], "shop", table), "copy t");
    assert_eq!(
        outcome(mysql(), &[status::UTF8MB4_COLLATION, 45, 0], "shop", "CREATE DATABASE shop CHARSET utf8mb4"),
        "CREATE DATABASE IF NOT EXISTS `shop` CHARSET utf8mb4 COLLATE utf8mb4_general_ci"
    );
    let flagged = Header { kind: event::STOP, flags: 0x400, ..Header::default() };
    assert!(follower(mysql()).event(flagged, &[]).unwrap_err().0.contains("unknown flags 0x400"));
}

#[test]
fn names_are_folded_as_the_source_stores_them() {
    let outcome = |text| outcome(Upstream { folds_names: true, ..mysql() }, &[], "SHOP", text);
    assert_eq!(outcome("TRUNCATE Shop.T"), "TRUNCATE TABLE `shop`.`t`");
    assert_eq!(
        outcome("ALTER TABLE T ADD FOREIGN KEY (N) REFERENCES SHOP.P (Id), RENAME U"),
        "ALTER TABLE `t` ADD FOREIGN KEY (N) REFERENCES `shop`.`p` (Id), RENAME `u`"
    );
}

#[test]
fn definitions_keep_the_meaning_that_they_have_in_mariadb() {
    let mariadb = || Upstream { is_mariadb: true, ..mysql() };
    for (text, expected) in [
        (
            "CREATE TABLE u (a TEXT CHARSET utf8mb4 DEFAULT 'x', b CHAR(1) CHARSET utf8mb4 COLLATE utf8mb4_bin DEFAULT 'x')",
            "CREATE TABLE u (a TEXT CHARSET utf8mb4 COLLATE utf8mb4_general_ci DEFAULT ('x'), b CHAR(1) CHARSET utf8mb4 COLLATE \
             utf8mb4_bin DEFAULT 'x')",
        ),
        (
            "ALTER TABLE t ADD json JSON, ADD u CHAR(36) DEFAULT uuid(), ADD at DATETIME DEFAULT now()",
            "ALTER TABLE t ADD json LONGTEXT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin CHECK (json_valid(`json`)), ADD u CHAR(36) \
             DEFAULT (uuid()), ADD at DATETIME DEFAULT now()",
        ),
        (
            "SET STATEMENT a = 1 FOR CREATE OR REPLACE TABLE u (a INT)",
            "DROP TABLE IF EXISTS `shop`.`u`; CREATE TABLE u (a INT)",
        ),
        ("CREATE TABLE u (a INT REFERENCES t (id) ON DELETE CASCADE)", "copy u"),
        ("/*M!100100 ALTER TABLE t DROP n */", "copy t"),
        ("ALTER IGNORE TABLE t ADD UNIQUE (n)", "copy t"),
    ] {
        assert_eq!(outcome(mariadb(), &[], "shop", text), expected);
    }
    assert_eq!(
        outcome(mariadb(), &[status::MARIADB_ALTER_PHASE, 2], "shop", "ALTER TABLE t DROP n"),
        "Boundary"
    );
    assert_eq!(
        shown_definition(b"  `b` binary(3) DEFAULT '\xff''\\0',\n  KEY `b` (`b`) IGNORED", true).as_deref(),
        Some("  `b` binary(3) DEFAULT x'ff2700',\n  KEY `b` (`b`) INVISIBLE")
    );
}

#[test]
fn a_rollback_discards_rows_unless_they_were_taken() {
    let insert = |follower: &mut Follower, id| {
        feed(follower, |events| change(events, RowsKind::Insert, &[[id, 0]])).unwrap()
    };
    let (mut follower, _) = follow(|events| events.begin(1)).unwrap();
    for (id, statement) in [
        (1, "SAVEPOINT `a`"),
        (2, "SAVEPOINT `b`"),
        (3, "ROLLBACK TO `A`"),
        (4, "SAVEPOINT `b`"),
        (5, "ROLLBACK TO `b`"),
    ] {
        insert(&mut follower, id);
        assert_eq!(query(&mut follower, &[], "", statement), Step::Continue);
    }
    assert_eq!(follower.take_writes()[0].sql, "INSERT INTO `shop`.`t` (`id`,`n`) VALUES (1,0),(4,0)");
    assert_eq!(query(&mut follower, &[], "", "ROLLBACK TO `b`"), Step::Continue);
    assert_eq!(
        query(&mut follower, &[], "", "ROLLBACK TO `a`"),
        Step::Undo([TableName::from_catalog("shop.t")].into())
    );
}

#[test]
fn offsets_continue_past_four_gibibytes() {
    let mut follower = follower(mysql());
    for end in [0xc000_0004, 0x8000_0004] {
        follower
            .event(Header { kind: event::STOP, length: 0xc000_0000, end, ..Header::default() }, &[])
            .unwrap();
    }
    assert_eq!(follower.position().offset, 0x1_8000_0004);
}

#[test]
fn ranges_of_gtids_merge_and_compare() {
    let uuid = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
    let at = |ranges: &str| Position::decode(&format!("mysql;{uuid}:{ranges};4;a;b.1")).unwrap();
    assert_eq!(at("9:1-3:5-6:4").encode(), format!("mysql;{uuid}:1-6:9;4;a;b.1"));
    assert!(at("1-9").has_reached(&at("2-3:9")) && !at("1-3:5-9").has_reached(&at("3-5")));
    assert!(GtidSet::parse(&format!("{uuid}:tag:1")).is_err());
    let in_file = |file: &str, offset| Position { file: file.into(), offset, gtids: Gtids::None };
    assert!(in_file("log.1000000", 4).has_reached(&in_file("log.999999", 99)));
}

#[test]
fn json_survives_its_binary_form() {
    let large = format!(r#"{{"a": [-1, 70000, "{}"]}}"#, "x".repeat(70_000));
    let numbers =
        "[19.90, -12345678901234567.89, 123456789012345678901234567890, 0.10, 1e300, 1e15, 100.0, -0.0]";
    for text in
        ["null", numbers, r#"{"b": [true, -40000, 18446744073709551615, 1.5], "aa": {"": "é\n"}}"#, &large]
    {
        assert_eq!(json::decode(&json::encode(text)).as_deref(), Ok(text));
    }
    // An array that contains itself.
    assert!(json::decode(&[2, 1, 0, 7, 0, 2, 0, 0]).is_err());
}

//! `tests/clients/mysql_move` checks both directions against real servers. These tests cover what it cannot observe.

use std::sync::Arc;

use twofold_proto::{
    ids::TableId,
    message::Catalog,
    mysql_replication::BinaryLog,
    schema::{Column, ColumnType, Table},
    value::Value,
};
use twofold_sql::runner::Tables;

use crate::{
    Header, Invalid,
    format::CHECKSUM_BYTES,
    json,
    position::{GtidSet, Gtids, Position},
    read::{Follower, Scope, Step},
    write::{Events, RowsKind, Statement, TableEncoder, first_event},
};

fn table() -> Table {
    let columns = vec![Column::new("id", ColumnType::I32), Column::new("n", ColumnType::I32)];
    Table { id: TableId(1), ..Table::new("shop.t", columns, vec![0]) }
}

/// Gives the events to a follower of `shop`. Also returns its last step.
fn follow(write: impl FnOnce(&mut Events)) -> Result<(Follower, Step), Invalid> {
    let mut events = Events::new(BinaryLog { uuid: 7, table: TableId(9) }, 4);
    write(&mut events);
    let catalog = Catalog { version: 1, tables: vec![table()], next_table: 2, ..Catalog::default() };
    let start = Position { file: "log.1".into(), offset: 4, gtids: Gtids::Mysql(GtidSet::default()) };
    let tables = Arc::new(Tables::new(0, &catalog, 2).unwrap());
    let mut follower = Follower::new(Scope::Named(["shop".into()].into()), start, tables);
    let (mut rest, mut step) = (&events.bytes[..], Step::Continue);
    while let Some((event, _)) = first_event(rest) {
        step = follower.event(Header::parse(event)?, &event[Header::BYTES..event.len() - CHECKSUM_BYTES])?;
        rest = &rest[event.len()..];
    }
    Ok((follower, step))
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
    let outcome = |database: &str, text: &str| match follow(|events| {
        events.define(1, &Statement::new(database, text.into()))
    })
    .unwrap()
    .1
    {
        Step::Define(Ok(definition)) => {
            definition.statements.join("; ").split_whitespace().collect::<Vec<_>>().join(" ")
        }
        Step::Define(Err(_)) => "refused".into(),
        other => format!("{other:?}"),
    };
    for (database, text, expected) in [
        ("other", "CREATE TABLE u (a INT)", "Boundary"),
        ("shop", "CREATE TABLE other.u (a INT)", "Boundary"),
        ("other", "/* note */ CREATE INDEX i ON `shop`.t (n)", "/* note */ CREATE INDEX i ON `shop`.t (n)"),
        ("shop", "ALTER TABLE t ALGORITHM = INSTANT, ADD c INT, LOCK = NONE", "ALTER TABLE t ADD c INT"),
        ("shop", "DROP TABLE other.u, t /* generated */", "DROP TABLE IF EXISTS `shop`.`t`"),
        ("shop", "RENAME TABLE other.a TO other.b, t TO u", "RENAME TABLE `shop`.`t` TO `shop`.`u`"),
        ("shop", "RENAME TABLE t TO other.t", "refused"),
        ("other", "ALTER TABLE u RENAME TO shop.u", "refused"),
        ("other", "UPDATE shop.t SET n = 1", "refused"),
        ("shop", "CREATE EVENT e ON SCHEDULE EVERY 1 DAY DO DELETE FROM t", "refused"),
        ("shop", "DROP TEMPORARY TABLE t", "Boundary"),
        ("shop", "GRANT SELECT ON t TO ann", "Account"),
    ] {
        assert_eq!(outcome(database, text), expected, "{text}");
    }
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
    for text in ["null", r#"{"b": [true, -40000, 18446744073709551615, 1.5], "aa": {"": "é\n"}}"#, &large] {
        assert_eq!(json::decode(&json::encode(text)).as_deref(), Ok(text));
    }
    // An array that contains itself.
    assert!(json::decode(&[2, 1, 0, 7, 0, 2, 0, 0]).is_err());
}

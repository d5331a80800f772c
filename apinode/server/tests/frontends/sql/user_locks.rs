//! GET_LOCK and its relatives at one API node. `tests/cluster` covers several nodes and their failures.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use twofold_proto::error::{Error, ErrorCode};

use super::{client, client_of, rows, serve};
use crate::common::{mysql::Client, real::Real};

const QUERY: u8 = 0x03;
const RESET_CONNECTION: u8 = 0x1f;

fn two_clients() -> (Client, Client) {
    let address = serve(Real::new(), 10);
    (client_of(address), Client::connect(address))
}

#[test]
fn calls_run_once_in_order_and_only_when_reached() {
    let (mut client, _) = client();
    for (calls, expected) in [
        ("IS_FREE_LOCK('a'), IS_USED_LOCK('a'), RELEASE_LOCK('a'), RELEASE_ALL_LOCKS()", "1,NULL,NULL,0"),
        ("GET_LOCK('a', 0), GET_LOCK('A', NULL), RELEASE_LOCK('a'), IS_FREE_LOCK('a')", "1,1,1,0"),
        ("IS_USED_LOCK('a') = CONNECTION_ID(), IS_FREE_LOCK('a '), IS_FREE_LOCK('á')", "1,1,1"),
        ("RELEASE_LOCK('a'), RELEASE_LOCK('a')", "1,NULL"),
        (
            "GET_LOCK('É', 0.5), IS_FREE_LOCK('é'), GET_LOCK(12, 0), GET_LOCK('12', 0), RELEASE_ALL_LOCKS()",
            "1,0,1,1,3",
        ),
        ("IF(1, 7, GET_LOCK('a', 0)), 0 AND GET_LOCK('a', 0), COALESCE(8, GET_LOCK('a', 0))", "7,0,8"),
        (
            "CASE WHEN IS_FREE_LOCK('a') THEN GET_LOCK('a', 0) ELSE GET_LOCK('b', 0) END, IS_FREE_LOCK('b')",
            "1,1",
        ),
        ("NULLIF(GET_LOCK('a', 0), '0'), GET_LOCK('a', 0) IN ('2', 1), (SELECT GET_LOCK('a', 0))", "1,1,1"),
        ("GET_LOCK(CONCAT('n', GET_LOCK('a', 0)), 0) AS n FROM DUAL ORDER BY n", "1"),
        ("GET_LOCK('never', 0) FROM DUAL WHERE 0", ""),
        ("IS_FREE_LOCK('n1'), RELEASE_ALL_LOCKS()", "0,6"),
        ("GET_LOCK(REPEAT('é', 64), 0), RELEASE_ALL_LOCKS()", "1,1"),
    ] {
        assert_eq!(rows(&mut client, &format!("SELECT {calls}")), expected, "{calls}");
    }
    client.done("SET @a = GET_LOCK('a', 0), @b = GET_LOCK('a', 0) + 1");
    client.done("DO 1, GET_LOCK('a', 'x') AS alias");
    assert_eq!(client.done("SHOW WARNINGS").texts().len(), 1);
    client.done("BEGIN");
    client.done("DO GET_LOCK('a', 0)");
    client.done("ROLLBACK");
    assert_eq!(rows(&mut client, "SELECT @a, @b, RELEASE_ALL_LOCKS()"), "1,2,4");
}

#[test]
fn bad_names_and_positions_are_refused() {
    let (mut client, _) = client();
    for (statement, number) in [
        ("SELECT GET_LOCK('', 0)", 3057),
        ("SELECT RELEASE_LOCK(NULL)", 3057),
        ("SELECT IS_FREE_LOCK(X'ff')", 3057),
        ("SELECT IS_USED_LOCK('😀')", 3057),
        ("SELECT GET_LOCK(REPEAT('a', 65), 0)", 4163),
        ("SELECT GET_LOCK('a')", 1582),
        ("SELECT RELEASE_ALL_LOCKS(1)", 1582),
        ("SELECT GET_LOCK('a', 0) UNION SELECT 1", 1235),
        ("CREATE VIEW v AS SELECT GET_LOCK('a', 0) AS a", 1235),
        ("EXPLAIN ANALYZE SELECT GET_LOCK('a', 0)", 1235),
        ("DO *", 1064),
        ("DO 1 FROM t", 1064),
    ] {
        assert_eq!(client.query(statement).number(), number, "{statement}");
    }
    assert_eq!(rows(&mut client, "SELECT RELEASE_ALL_LOCKS()"), "0");
}

#[test]
fn a_user_without_privileges_can_lock_in_a_prepared_statement() {
    let address = serve(Real::new(), 10);
    let mut root = Client::connect(address);
    root.done("CREATE USER ann");
    let mut ann = Client::connect_as(address, "ann").unwrap();
    super::protocol::exchange(&mut ann, 0x16, b"SELECT GET_LOCK(?, 0)");
    for name in [b"\x01a", b"\x01b", b"\x01a"] {
        super::protocol::execute(&mut ann, false, 0xfd, name);
    }
    assert_eq!(rows(&mut root, "SELECT IS_FREE_LOCK('a'), IS_FREE_LOCK('b')"), "0,0");
    assert_eq!(rows(&mut ann, "SELECT RELEASE_ALL_LOCKS()"), "3");
}

#[test]
fn a_wait_ends_by_timeout_kill_or_release() {
    let (mut holder, mut waiter) = two_clients();
    holder.done("DO GET_LOCK('a', 0)");
    let began = Instant::now();
    assert_eq!(rows(&mut waiter, "SELECT GET_LOCK('a', 0), GET_LOCK('a', 1), RELEASE_LOCK('a')"), "0,0,0");
    assert!(began.elapsed() >= Duration::from_secs(1));
    assert_eq!(waiter.query("SELECT /*+ MAX_EXECUTION_TIME(50) */ GET_LOCK('a', -1)").number(), 3024);

    let id = rows(&mut waiter, "SELECT CONNECTION_ID()");
    waiter.command(QUERY, b"SELECT GET_LOCK('a', -1)");
    while !rows(&mut holder, "SHOW PROCESSLIST").contains("GET_LOCK") {}
    holder.done(&format!("KILL QUERY {id}"));
    assert_eq!(waiter.heard().number(), 1317);

    waiter.command(QUERY, b"SELECT GET_LOCK('a', 18446744073709551)");
    holder.command(RESET_CONNECTION, b"");
    assert_eq!(holder.heard().number(), 0);
    assert_eq!(waiter.heard().texts(), [["1"]]);

    // A client that disconnects while it waits gives up the locks that it has.
    holder.done("DO GET_LOCK('b', 0)");
    waiter.command(QUERY, b"SELECT GET_LOCK('b', -1)");
    drop(waiter);
    assert_eq!(rows(&mut holder, "SELECT GET_LOCK('a', 3)"), "1");
}

#[test]
fn the_session_that_closes_a_cycle_gives_up() {
    let address = serve(Real::new(), 10);
    let mut clients = [(); 3].map(|()| Client::connect(address));
    for (name, client) in clients.iter_mut().enumerate() {
        client.done(&format!("DO GET_LOCK({name}, 0)"));
    }
    for (name, client) in clients.iter_mut().enumerate() {
        client.command(
            QUERY,
            format!("SELECT GET_LOCK({}, 30), RELEASE_ALL_LOCKS()", (name + 1) % 3).as_bytes(),
        );
        sleep(Duration::from_millis(200));
    }
    assert_eq!(clients[2].heard().number(), 3058);
    assert_eq!(rows(&mut clients[2], "SELECT RELEASE_ALL_LOCKS()"), "1");
    for client in &mut clients[..2] {
        assert_eq!(client.heard().texts(), [["1", "2"]]);
    }
}

#[test]
fn a_holder_is_disconnected_when_renewals_keep_failing() {
    let (mut holder, faults) = client();
    holder.done("DO GET_LOCK('a', 0)");
    let began = Instant::now();
    *faults.lock().unwrap() = vec![Error::new(ErrorCode::NotServing, "no luck"); 1000];
    assert!(holder.payload().is_empty());
    assert!(began.elapsed() > Duration::from_secs(2), "one failed renewal is not enough");
}

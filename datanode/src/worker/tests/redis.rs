//! Command operations. The simulator covers their behavior under faults.

use twofold_proto::placement::KeyHash;
use twofold_redis::{
    layout::{heads_table, pages_table},
    operation::{Program, Task, put_command},
    resp::Protocol,
};

use super::*;

/// One node with the tables of database 0.
fn node() -> Cluster {
    let (mut cluster, mut catalog) = (Cluster::new(1), Catalog { version: 2, next_table: 5, ..catalog() });
    catalog
        .tables
        .extend([Table { id: TableId(3), ..heads_table(0) }, Table { id: TableId(4), ..pages_table(0) }]);
    cluster.tell(0, ToWorker::Catalog(Arc::new(catalog)));
    cluster
}

/// A write request for those tables, which claims that they are database `db`.
fn command(number: u64, db: u8, name: &str, args: &[&[u8]]) -> Vec<u8> {
    let (mut commands, mut body) = (Vec::new(), Vec::new());
    put_command(name, args, Protocol::Resp2, &mut commands);
    IndependentWrite { request: number as u32, number, timestamp: number, commit_number: number }
        .encode(&mut body);
    let program = Program { commands: &commands, ..Program::new(Task::Run, 1) };
    program.encode((db, TableId(3)), (b"key", KeyHash::of(b"key")), LockMode::Exclusive, &mut body);
    body
}

#[test]
fn a_write_of_a_small_value_is_batched() {
    let mut cluster = node();
    cluster.send(0, Kind::WriteReq, &command(1, 0, "set", &[b"value"]));
    assert_eq!(cluster.hear(0)[0].0, Kind::WriteConf);
    assert_eq!(cluster.nodes[0].worker.counters().batched_writes, 1);
}

#[test]
fn a_command_for_a_swapped_database_is_refused() {
    let mut cluster = node();
    cluster.send(0, Kind::WriteReq, &command(1, 1, "set", &[b"value"]));
    assert_eq!(operation_ref(&cluster.hear(0)[0].1).unwrap().1.code, ErrorCode::TableChanged);
}

#[test]
fn expensive_commands_run_in_separate_iterations() {
    let mut cluster = node();
    cluster.send(0, Kind::WriteReq, &command(1, 0, "setrange", &[b"17000000", b"x"]));
    assert_eq!(cluster.hear(0).len(), 1);
    let worker = &mut cluster.nodes[0].worker;
    let client = worker.cx.peers.clients().next().unwrap().0;
    for number in [2, 3] {
        worker.on_client_message(client, Kind::WriteReq, &command(number, 0, "bitcount", &[])).unwrap();
    }
    assert_eq!((worker.counters().postponed, worker.participant.locals().len()), (1, 1));
    cluster.step(0, Input::Timer);
    assert_eq!(cluster.hear(0).len(), 2);
}

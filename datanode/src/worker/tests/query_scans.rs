//! Steps of query scans: refusals, visibility, the queue and the program cache.

use twofold_expr::{
    batch::Batch,
    expression::{Binary, tree::Expr},
    program::{
        JoinKind, Reply,
        tree::{Inner, Join, Output, Program},
    },
    types::SqlType,
    value::Datum,
};
use twofold_proto::{
    ids::IndexId,
    limits::{QUERY_CACHED_PROGRAM_BYTES_MIN, QUERY_EFFORT_MAX},
    message::{ALL_TAGS, Optimistic, QueryConf, QueryRef, QueryReq, QueryTarget, SnapshotReq, StepSource},
    partition_set::PartitionSet,
};

use super::*;

const ID: Expr = Expr::Column(0, SqlType::UNSIGNED);
const BALANCE: Expr = Expr::Column(1, SqlType::BIGINT);

/// A program that returns `value` of each account.
fn program(value: Expr, inner: Option<Inner>) -> Vec<u8> {
    let join =
        |inner| Join { kind: JoinKind::Semi, keys: vec![ID], inner, on: Vec::new(), filter: Vec::new() };
    let mut bytes = Vec::new();
    Program {
        columns: vec![(0, SqlType::UNSIGNED), (1, SqlType::BIGINT)],
        filter: Vec::new(),
        key_filters: Vec::new(),
        joins: inner.map(join).into_iter().collect(),
        output: Output::Rows(vec![value]),
        strict: false,
    }
    .encode(&mut bytes);
    bytes
}

fn encoded(step: &QueryReq<'_>) -> Vec<u8> {
    let mut body = Vec::new();
    step.encode(&mut body);
    body
}

fn values(conf: &QueryConf) -> Vec<Datum> {
    Reply::decode(&conf.reply).unwrap().rows.values().to_vec()
}

impl Cluster {
    /// One node with the accounts 0 to 9, each with a balance of 5.
    fn with_accounts() -> Cluster {
        let mut cluster = Cluster::new(1);
        (0..10).for_each(|id| _ = cluster.write(id + 1, &write(id.into(), 5)));
        assert_eq!(cluster.hear(0).len(), 10);
        cluster
    }

    /// The first step over all that a node serves.
    fn first_step<'p>(&self, node: usize, program: &'p [u8]) -> QueryReq<'p> {
        QueryReq {
            request: 1,
            partitions: self.nodes[node].worker.cx.partitions.served().clone(),
            target: QueryTarget { table: schema().id, schema_version: 1, index: None },
            source: StepSource::Fragments(ALL_TAGS),
            cursor: &[],
            effort: QUERY_EFFORT_MAX,
            rows: 0,
            counted: false,
            program_id: 1,
            program,
        }
    }

    fn query(&mut self, node: usize, step: &QueryReq<'_>) -> Result<QueryConf, QueryRef> {
        self.send(node, Kind::QueryReq, &encoded(step));
        match &self.hear(node)[..] {
            [(Kind::QueryConf, body)] => Ok(QueryConf::parse(body).unwrap()),
            [(Kind::QueryRef, body)] => Err(QueryRef::parse(body).unwrap()),
            other => panic!("{other:?}"),
        }
    }

    /// Sends messages to node 0 in one frame.
    fn send_together(&mut self, kind: Kind, bodies: &[Vec<u8>]) {
        let (last, others) = bodies.split_last().unwrap();
        others.iter().for_each(|body| self.client[0].send(kind as u8, 0, |out| out.put(body)));
        self.send(0, kind, last);
    }
}

#[test]
fn a_step_is_refused_with_the_reason() {
    let (mut cluster, plain) = (Cluster::new(2), program(ID, None));
    let step = cluster.first_step(0, &plain);
    let target = |schema_version, index| QueryTarget { schema_version, index, ..step.target };
    let ranges = StepSource::Ranges(Vec::new());
    for (step, code) in [
        (QueryReq { partitions: PartitionSet::all(4), ..step.clone() }, ErrorCode::NotServing),
        (QueryReq { partitions: PartitionSet::all(500), ..step.clone() }, ErrorCode::NotServing),
        (QueryReq { target: target(2, None), ..step.clone() }, ErrorCode::StaleSchema),
        (
            QueryReq { target: target(1, Some(IndexId(9))), source: ranges, ..step.clone() },
            ErrorCode::StaleSchema,
        ),
        (QueryReq { program: &[0xff], ..step.clone() }, ErrorCode::Malformed),
        (QueryReq { cursor: &[9], ..step.clone() }, ErrorCode::Malformed),
    ] {
        let refusal = cluster.query(0, &step).unwrap_err();
        assert_eq!((refusal.error.code, refusal.target), (code, step.target), "{}", refusal.error);
    }

    let dropped = Inner::Table { table: TableId(0), schema_version: 1, index: None, columns: Vec::new() };
    let refusal =
        cluster.query(0, &QueryReq { program: &program(ID, Some(dropped)), ..step.clone() }).unwrap_err();
    assert_eq!((refusal.error.code, refusal.target.table), (ErrorCode::NoSuchTable, TableId(0)));

    assert!(cluster.query(0, &step).is_ok());
    cluster.tell(0, ToWorker::Lease(cluster.now));
    assert_eq!(cluster.query(0, &step).unwrap_err().error.code, ErrorCode::NotServing);
}

#[test]
fn an_sql_error_travels_in_the_reply_and_ends_the_stream() {
    let mut cluster = Cluster::with_accounts();
    let overflow =
        Expr::binary(Binary::Multiply, BALANCE, Expr::Constant(Datum::Int(i64::MAX), SqlType::BIGINT));
    let conf = cluster.query(0, &cluster.first_step(0, &program(overflow, None))).unwrap();
    assert_eq!(conf.finished, 1);
    assert!(Reply::decode(&conf.reply).is_err_and(|error| error.text.contains("out of range")));
}

#[test]
fn expired_rows_are_invisible() {
    let mut cluster = Cluster::with_accounts();
    let mut expiring = write(3, 5);
    expiring.expiry = Some(ClusterTime(1_000_030));
    cluster.write(11, &expiring);
    cluster.hear(0);
    let program = program(ID, None);
    let step = cluster.first_step(0, &program);
    assert_eq!(values(&cluster.query(0, &step).unwrap()).len(), 10);
    // Only the clock moves, so the row is not purged yet.
    cluster.nodes[0].worker.cx.time = ClusterTime(1_000_040);
    assert_eq!(values(&cluster.query(0, &step).unwrap()).len(), 9);
}

#[test]
fn a_step_waits_for_a_writer_that_may_be_committed() {
    let mut cluster = Cluster::new(2);
    let keys = keys_at(&cluster, &[0, 1]);
    cluster.transaction(0, request(1, BEGIN | COMMIT), &[write(keys[0], 10), write(keys[1], 20)]);
    while !cluster.carry(0, 1).contains(&Kind::PrepareReq) {
        cluster.carry(1, 0);
    }
    cluster.send(1, Kind::QueryReq, &encoded(&cluster.first_step(1, &program(BALANCE, None))));
    assert_eq!(cluster.hear(1), []);
    cluster.settle();
    assert_eq!(cluster.nodes[1].worker.next_timeout(), Some(cluster.now));
    cluster.step(1, Input::Timer);
    assert_eq!(values(&QueryConf::parse(&cluster.hear(1)[0].1).unwrap()), [Datum::Int(20)]);
}

#[test]
fn an_optimistic_read_does_not_pass_a_later_write_that_may_be_acknowledged() {
    for kind in [Kind::QueryReq, Kind::ReadReq] {
        let mut cluster = Cluster::new(2);
        cluster.epoch(5);
        let keys = keys_at(&cluster, &[0, 1]);
        cluster.transaction(0, request(1, BEGIN | COMMIT), &[write(keys[0], 10), write(keys[1], 20)]);
        while !cluster.carry(0, 1).contains(&Kind::PrepareReq) {
            cluster.carry(1, 0);
        }
        let (cx, mut body) = (&cluster.nodes[1].worker.cx, Vec::new());
        let (epoch, catalog) = (Epoch(cx.epoch.0 - 1), cx.tables.catalog_version());
        SnapshotReq::encode_head(Optimistic::PIN, None, kind, &mut body);
        Optimistic { epoch, time: cx.time, view: cluster.view.number, catalog }.encode(&mut body);
        if kind == Kind::QueryReq {
            cluster.first_step(1, &program(BALANCE, None)).encode(&mut body);
        } else {
            body.extend([0; 4]);
            read(keys[1]).encode(&mut body);
        }
        cluster.send(1, Kind::SnapshotReq, &body);
        assert_eq!(cluster.hear(1), [], "{kind:?}");
        cluster.settle();
        cluster.step(1, Input::Timer);
        let [(_, refusal)] = &cluster.hear(1)[..] else { panic!("{kind:?} has no single answer") };
        assert!(String::from_utf8_lossy(refusal).contains("a row has changed"), "{kind:?}: {refusal:?}");
    }
}

#[test]
fn full_steps_run_one_per_iteration_and_reads_pass_them() {
    let (mut cluster, program) = (Cluster::with_accounts(), program(ID, None));
    let short = cluster.first_step(0, &program);
    cluster.send_together(Kind::QueryReq, &vec![encoded(&short); 3]);
    assert_eq!(cluster.hear(0).len(), 3);

    cluster.send_together(Kind::QueryReq, &vec![encoded(&QueryReq { effort: 1, ..short }); 3]);
    for _ in 0..3 {
        assert_eq!(cluster.hear(0).len(), 1);
        assert_eq!(cluster.balance(1), Some(5));
        cluster.step(0, Input::Timer);
    }
    assert_eq!(cluster.nodes[0].worker.next_timeout(), None);
}

#[test]
fn the_queue_of_steps_is_bounded() {
    let (mut cluster, program) = (Cluster::with_accounts(), program(ID, None));
    let step = encoded(&QueryReq { effort: 1, ..cluster.first_step(0, &program) });
    cluster.send_together(Kind::QueryReq, &vec![step; 5000]);
    let (kind, body) = cluster.hear(0).pop().unwrap();
    assert_eq!((kind, QueryRef::parse(&body).unwrap().error.code), (Kind::QueryRef, ErrorCode::Overloaded));
}

#[test]
fn a_large_program_is_cached_until_it_is_unused() {
    let mut cluster = Cluster::with_accounts();
    let rows = Batch::from_values(1, 2000, (8..2008).map(Datum::UInt).collect());
    let program = program(ID, Some(Inner::Rows { rows, keys: vec![ID] }));
    assert!(program.len() >= QUERY_CACHED_PROGRAM_BYTES_MIN);
    let step = cluster.first_step(0, &program);
    let omitted = QueryReq { program: &[], ..step.clone() };
    assert_eq!(cluster.query(0, &omitted).unwrap().reply, b"");
    let conf = cluster.query(0, &step).unwrap();
    assert_eq!(values(&conf).len(), 2);
    assert_eq!(cluster.query(0, &omitted), Ok(conf));
    assert_eq!(cluster.query(0, &QueryReq { program_id: 2, ..omitted.clone() }).unwrap().reply, b"");
    cluster.now = Time::from_millis(3000);
    cluster.epoch(2);
    assert_eq!(cluster.query(0, &omitted).unwrap().reply, b"");
}

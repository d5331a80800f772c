//! A client with a restricted certificate.

use twofold_proto::{
    access::{Grant, Scope, transaction_number},
    catalog::{
        Index,
        constraint::{Constraints, ForeignKey, ReferentialAction},
        hidden::hidden_name,
    },
    ids::{IndexId, TableSet},
    link::Link,
    message::{
        BLIND, LockOptions, Optimistic, PinReq, ROLLBACK, RangeReq, SERIALIZABLE, ScanReq, SealReq,
        SnapshotReq, StreamReply, StreamRequest, TransactionRef, UNDO, changes_program,
    },
    operation::{metadata_lock::Binding, range_lock::LockedRange},
    random::Random,
    row::{
        index::EntryRange,
        large::{Reference, parts_table},
    },
    time::Duration,
};

use super::*;

const WRITABLE: TableId = TableId(1);
const READABLE: TableId = TableId(3);
const FOREIGN: TableId = TableId(4);
const HIDDEN: TableId = TableId(5);
/// The parent of `FOREIGN`, and its internal tables.
const PARENT: TableId = TableId(6);
const ENTRIES: TableId = TableId(7);
const PARTS: TableId = TableId(8);
const COPIES: TableId = TableId(9);
/// Cluster time, as a timestamp.
const NOW: u64 = 1_000_020_000;

type Request = (Kind, Vec<u8>);

fn grant(name: &str) -> Arc<Grant> {
    Arc::new(Grant { name: name.into(), scope: Scope::parse("read prices, write twofold").unwrap() })
}

fn session() -> Incarnation {
    grant("app").session(SESSION)
}

fn hello(node: usize) -> Hello {
    Hello { incarnation: session(), ..client_hello(node) }
}

fn databases() -> Catalog {
    let table = |id, name: &str| Table { id, name: name.into(), ..schema().table().clone() };
    let unique = Index { id: IndexId(10), entries: Some(ENTRIES), ..Index::unique("unique", vec![1]) };
    let key = ForeignKey {
        name: "key".into(),
        columns: vec!["id".into()],
        parent: "parent".into(),
        parent_columns: vec!["id".into()],
        on_delete: ReferentialAction::Cascade,
        on_update: ReferentialAction::Restrict,
        is_pending: false,
    };
    let mut catalog = Catalog { version: 2, next_table: 11, ..catalog() };
    catalog.tables.extend([
        table(READABLE, "prices.list"),
        table(FOREIGN, "staff.salaries"),
        table(HIDDEN, &hidden_name(1, 1)),
        Table { indexes: vec![unique], copies: Some(COPIES), ..table(PARENT, "parent") },
    ]);
    catalog.parts.insert(PARENT, PARTS);
    catalog.constraints.insert(FOREIGN, Constraints { foreign_keys: vec![key], ..Constraints::default() });
    catalog
}

fn on(table: TableId, mut operation: Operation) -> Operation {
    operation.table = table;
    operation
}

fn encoded(kind: Kind, head: impl FnOnce(&mut Vec<u8>), rest: &[u8]) -> Request {
    let mut body = Vec::new();
    head(&mut body);
    body.put(rest);
    (kind, body)
}

fn reading(operation: &Operation) -> Request {
    encoded(Kind::ReadReq, |out| out.put_u32(1), &operation.to_bytes())
}

fn number(count: u64) -> u64 {
    transaction_number(count, endpoint(0))
}

fn writing(number: u64, operation: &Operation) -> Request {
    let head = IndependentWrite { request: 1, number, timestamp: NOW, commit_number: number };
    encoded(Kind::WriteReq, |out| head.encode(out), &operation.to_bytes())
}

fn statement(number: u64, flags: u8, operations: &[Operation]) -> Request {
    let head = TransactionReq { number, operations: operations.len() as u16, ..request(1, flags) };
    let bytes: Vec<u8> = operations.iter().flat_map(Operation::to_bytes).collect();
    encoded(Kind::TransactionReq, |out| head.encode(out), &bytes)
}

fn scans(table: TableId, program: &[u8]) -> [Request; 2] {
    let (request, schema_version, partition, rows) = (1, 1, PartitionId(0), 0);
    let scan = ScanReq { request, table, schema_version, partition, cursor: 0, rows, program };
    let (index, range) = (IndexId(10), EntryRange { from: Vec::new(), to: None });
    let range = RangeReq {
        request,
        table,
        schema_version,
        index,
        partition,
        view: None,
        range,
        descending: false,
        rows,
        program,
    };
    [
        encoded(Kind::ScanReq, |out| scan.encode(out), &[]),
        encoded(Kind::RangeReq, |out| range.encode(out), &[]),
    ]
}

fn in_snapshot(counter: u64, (kind, body): &Request) -> Request {
    let snapshot =
        Optimistic { epoch: Epoch::new(1, counter), time: ClusterTime(0), view: ViewNumber(1), catalog: 2 };
    let head = |out: &mut Vec<u8>| {
        SnapshotReq::encode_head(Optimistic::PIN, None, *kind, out);
        snapshot.encode(out);
    };
    encoded(Kind::SnapshotReq, head, body)
}

fn controlling(kind: Kind, value: &impl serde::Serialize) -> Request {
    encoded(kind, |out| put_control(out, value), &[])
}

/// An outcome query that names a coordinator outside the view.
fn question(session: Incarnation, number: u64, id: u64) -> Request {
    let request = StatusReq {
        request: 1,
        transaction: TransactionId { session, number },
        commit_number: u64::MAX,
        coordinator: Coordinator::default(),
        partition: read(id).hash.partition(4),
        epoch: Epoch(u64::MAX),
        disowned: false,
    };
    controlling(Kind::StatusReq, &request)
}

fn lock_all() -> Operation {
    Operation::lock_range(&schema(), read(1).hash, &LockedRange { everywhere: true, of_index: None })
}

impl Cluster {
    fn restricted(replicas: u8) -> Cluster {
        let mut cluster = Cluster::new(replicas);
        for node in 0..usize::from(replicas) {
            cluster.tell(node, ToWorker::Version(twofold_proto::format::ClusterVersion::NEWEST));
            cluster.tell(node, ToWorker::Catalog(Arc::new(databases())));
            cluster.send(node, Kind::SessionEndOrd, &[]);
            cluster.begin_session(node);
        }
        cluster
    }

    fn greet_as(&mut self, node: usize, name: &str, hello: &Hello) -> Result<(), Error> {
        self.nodes[node].worker.restricted_hello(self.now, 1, hello, grant(name), &mut Vec::new())
    }

    fn begin_session(&mut self, node: usize) {
        self.greet_as(node, "app", &hello(node)).unwrap();
        let incarnation = self.client[node].incarnation();
        self.client[node] = Link::new(endpoint(node), incarnation);
        self.client[node].connected(incarnation, 0).unwrap();
    }

    fn has_session(&self, node: usize) -> bool {
        self.link(node, hello(node).from).is_some()
    }

    fn send_frame(&mut self, node: usize, counter: u64, requests: &[Request]) {
        let link = &mut self.client[node];
        requests.iter().for_each(|(kind, body)| link.send(*kind as u8, 0, |out| out.put(body)));
        link.seal(Epoch::new(1, counter), true);
        let bytes: Vec<u8> = link.unwritten().flatten().copied().collect();
        link.wrote(bytes.len());
        self.deliver(node, self.link(node, hello(node).from).unwrap(), &bytes);
    }

    fn reply_kinds(&mut self, requests: &[Request]) -> Vec<Kind> {
        self.send_frame(0, 1, requests);
        self.settle();
        self.hear(0).into_iter().map(|(kind, _)| kind).collect()
    }

    #[track_caller]
    fn refusal_of(&mut self, (kind, body): Request) -> Error {
        self.send(0, kind, &body);
        match &self.hear(0)[..] {
            [(Kind::OperationRef, body)] => operation_ref(body).unwrap().1,
            [(Kind::TransactionRef, body)] => control::<TransactionRef>(body).unwrap().error,
            [(Kind::StreamConf, body)] => {
                control::<(u32, Result<StreamReply, Error>)>(body).unwrap().1.unwrap_err()
            }
            other => panic!("{kind:?} was not refused: {other:?}"),
        }
    }

    #[track_caller]
    fn denies(&mut self, request: Request, cause: &str) {
        let error = self.refusal_of(request);
        assert!(error.code == ErrorCode::AccessDenied && error.text.contains(cause), "{error}");
    }
}

#[test]
fn other_databases_are_out_of_reach() {
    let mut cluster = Cluster::restricted(1);
    for request in scans(FOREIGN, &[]).into_iter().chain([reading(&on(FOREIGN, read(1)))]) {
        cluster.denies(in_snapshot(0, &request), "access table number 4");
        cluster.denies(request, "access table number 4");
    }
    cluster.denies(controlling(Kind::StreamReq, &(1, StreamRequest::Head(NodeId(1)))), "change stream");
    cluster.denies(writing(number(1), &on(PARENT, operation(OperationKind::Delete, 1))), "cascades");
    for unknown in [HIDDEN, TableId(11)] {
        let error = cluster.refusal_of(statement(number(1), BEGIN, &[on(unknown, read(1))]));
        assert_eq!(error.code, ErrorCode::StaleSchema);
    }
    let writes = [(1, WRITABLE), (2, FOREIGN), (3, WRITABLE)]
        .map(|(id, table)| writing(number(id), &on(table, write(id, 7))));
    assert_eq!(cluster.reply_kinds(&writes), [Kind::WriteConf, Kind::OperationRef, Kind::WriteConf]);
    assert_eq!((cluster.balance(3), cluster.nodes[0].worker.store().rows()), (Some(7), 2));

    let mut renamed = Catalog { version: 3, ..databases() };
    renamed.tables[0].name = "staff.accounts".into();
    cluster.tell(0, ToWorker::Catalog(Arc::new(renamed)));
    cluster.denies(reading(&read(1)), "access table number 1");
}

#[test]
fn a_reader_neither_writes_nor_locks() {
    let (mut cluster, mut price) = (Cluster::restricted(1), on(READABLE, read(1)));
    assert_eq!(cluster.reply_kinds(&[reading(&price)]), [Kind::OperationConf]);
    cluster.denies(writing(number(1), &on(READABLE, write(1, 1))), "write to table `prices.list`");
    let serializable = [
        statement(number(2), BEGIN | SERIALIZABLE, &[write(1, 1), lock_all()]),
        statement(number(2), 0, &[price.clone()]),
    ];
    assert_eq!(cluster.reply_kinds(&serializable), [Kind::TransactionConf, Kind::TransactionRef]);
    assert!(cluster.nodes[0].worker.participant.is_idle(), "a denial rolls back");
    price.lock = LockMode::Shared;
    for lock in [price, on(READABLE, lock_all())] {
        cluster.denies(statement(number(3), BEGIN, &[lock]), "lock rows of");
    }
}

#[test]
fn a_false_hash_and_an_invalid_row_are_refused() {
    let (mut cluster, mut misplaced, mut invalid) = (Cluster::restricted(1), write(1, 1), write(1, 1));
    (misplaced.hash, invalid.row) = (read(2).hash, Some(vec![1]));
    cluster.denies(writing(number(1), &misplaced), "hash does not match");
    cluster.denies(statement(number(2), BEGIN | COMMIT, &[write(3, 3), misplaced]), "hash does not match");
    assert_eq!(cluster.reply_kinds(&[writing(number(3), &invalid)]), [Kind::OperationConf]);
    assert_eq!(cluster.nodes[0].worker.store().rows(), 0);
}

#[test]
fn internal_operations_are_denied() {
    let (mut cluster, parts) = (Cluster::restricted(1), Schema::new(parts_table(PARTS)).unwrap());
    let own = Reference { session: session().0, number: 1, length: 1 };
    let (mut moving, mut search) = (operation(OperationKind::Delete, 1), lock_all());
    moving.assign(0, Change::Set(ValueRef::UInt(2)));
    search.key = key(1);
    for operation in [
        moving,
        search,
        Operation::lock_gate(&schema(), 0),
        on(ENTRIES, write(1, 1)),
        own.delete(&parts, 0),
        Reference { session: 1, ..own }.insert(&parts, 0, b"x"),
    ] {
        cluster.denies(statement(number(1), BEGIN, &[operation]), "internal");
    }
    let mut bound = vec![0; 4];
    Binding::default().encode(&read(1), &mut bound);
    cluster.denies((Kind::ReadReq, bound), "internal");
    scans(WRITABLE, &changes_program(Epoch(1))).into_iter().for_each(|scan| cluster.denies(scan, "internal"));
    cluster.denies(statement(number(1), BEGIN | COMMIT | BLIND, &[write(1, 1)]), "internal");
    cluster.denies(writing(number(1), &on(COPIES, write(1, 1))), "access table");
    let verbatim = LockOptions { is_verbatim: true, ..LockOptions::default() };
    let inner = [vec![Kind::WriteReq as u8], writing(number(1), &write(1, 1)).1].concat();
    cluster.denies(encoded(Kind::LockingReq, |out| verbatim.encode(out), &inner), "lock options");
    let part = statement(number(1), BEGIN | COMMIT, &[own.insert(&parts, 0, b"x")]);
    assert_eq!(cluster.reply_kinds(&[part]), [Kind::TransactionConf]);
}

#[test]
fn requests_wait_for_an_epoch_instead_of_advancing_it() {
    let pin = PinReq { pin: 1, view: ViewNumber(1), catalog: 2, tables: TableSet::ALL };
    let seal = SealReq { pin: 1, epoch: Epoch::new(1, 8), time: ClusterTime(0), confirm: true };
    for (request, reply) in [
        (writing(number(1), &write(1, 1)), Kind::WriteConf),
        (statement(number(1), BEGIN | COMMIT, &[write(1, 1)]), Kind::TransactionConf),
        (controlling(Kind::SealReq, &seal), Kind::SealConf),
        (in_snapshot(8, &reading(&read(1))), Kind::OperationConf),
        ((Kind::DurableReq, Epoch::new(1, 9).0.to_le_bytes().into()), Kind::DurableConf),
    ] {
        let mut cluster = Cluster::restricted(1);
        cluster.send_frame(0, 9, &[controlling(Kind::PinReq, &pin), request]);
        cluster.epoch(8);
        assert_eq!(cluster.reply_kinds(&[reading(&read(1))]), [Kind::PinConf]);
        assert_eq!(cluster.nodes[0].worker.cx.epoch, Epoch::new(1, 8));
        cluster.epoch(12);
        assert_eq!(cluster.reply_kinds(&[]), [reply, Kind::OperationConf]);
    }
}

#[test]
fn views_and_schema_versions_come_only_from_nodes() {
    let mut cluster = Cluster::restricted(1);
    let forged = cluster.view_without(0);
    assert_eq!(
        cluster.reply_kinds(&[encoded(Kind::ViewOrd, |out| forged.put(out), &[]), reading(&read(1))]),
        []
    );
    cluster.adopt(View { number: forged.number, ..cluster.view.clone() });
    assert_eq!(cluster.reply_kinds(&[]), [Kind::OperationConf]);

    let (mut catalog, mut early) = (Catalog { version: 3, ..databases() }, read(1));
    catalog.tables[0].columns.push(Column { since: 2, ..Column::new("new", ColumnType::U64).nullable() });
    cluster.tell(0, ToWorker::Catalog(Arc::new(catalog)));
    early.schema_version = 2;
    assert_eq!(cluster.reply_kinds(&[reading(&early)]), []);
    cluster.now = cluster.now + Duration::from_secs(5);
    cluster.epoch(2);
    cluster.settle();
    assert_eq!((cluster.has_session(0), cluster.nodes[0].worker.cx.tables[WRITABLE].version), (false, 1));
}

#[test]
fn timestamps_stay_near_cluster_time() {
    let mut cluster = Cluster::restricted(1);
    for (id, timestamp) in [(1, 0), (2, NOW), (3, u64::MAX - 1)] {
        cluster.transaction(
            0,
            TransactionReq { number: number(id), timestamp, ..request(1, BEGIN) },
            &[write(id, 1)],
        );
    }
    let ages: BTreeSet<_> =
        cluster.nodes[0].worker.participant.locals().iter().map(|(_, local)| local.timestamp).collect();
    assert_eq!(ages, [NOW - 60_000_000, NOW, NOW + 60_000_000].into());
}

#[test]
fn sessions_belong_to_their_certificate() {
    let mut cluster = Cluster::restricted(1);
    let trusted = Hello { incarnation: grant("app").session(Incarnation(78)), ..hello(0) };
    cluster.step(0, Input::Link(LinkInput::Hello { connection: 1, hello: trusted.clone() }));
    for (name, hello) in [
        ("other", hello(0)),
        ("app", client_hello(0)),
        ("app", trusted),
        ("app", Hello { from: endpoint(0), ..hello(0) }),
        ("app", Hello { from: Endpoint::new(NodeId(0), WorkerId(1)), ..hello(0) }),
    ] {
        assert_eq!(cluster.greet_as(0, name, &hello).unwrap_err().code, ErrorCode::AccessDenied);
    }
    for (session, planted) in [(SESSION, 0), (grant("app").session(Incarnation(5)), 1)] {
        assert_eq!(cluster.reply_kinds(&[question(session, 1, 1)]), [Kind::StatusConf]);
        assert_eq!(cluster.nodes[0].worker.counters().planted, planted);
    }
}

#[test]
fn a_reused_number_or_an_unlisted_message_ends_the_session() {
    let mut cluster = Cluster::restricted(1);
    assert_eq!(cluster.reply_kinds(&[writing(number(1), &write(1, 1))]), [Kind::WriteConf]);
    let inspect =
        twofold_proto::message::InspectReq { request: 1, subject: twofold_proto::message::Subject::Worker };
    for request in [
        writing(number(1), &write(1, 2)),
        statement(number(1), BEGIN, &[]),
        writing(transaction_number(2, endpoint(1)), &write(1, 2)),
        controlling(Kind::InspectReq, &inspect),
    ] {
        cluster.send_frame(0, 1, &[request]);
        assert!(!cluster.has_session(0));
        cluster.begin_session(0);
    }
    assert_eq!(cluster.balance(1), Some(1));
}

#[test]
fn a_query_that_names_a_wrong_coordinator_leaves_no_locks() {
    let mut cluster = Cluster::restricted(2);
    let id = keys_at(&cluster, &[0])[0];
    cluster.reply_kinds(&[
        statement(number(1), BEGIN, &[write(id, 1)]),
        question(session(), number(1), id),
        statement(number(1), COMMIT, &[]),
    ]);
    assert!(cluster.nodes[0].worker.participant.is_idle());
}

#[test]
fn a_lost_reply_is_recovered_once_the_worker_has_the_view() {
    let mut cluster = Cluster::restricted(2);
    let (id, view) = (keys_at(&cluster, &[0])[0], cluster.view_without(0));
    cluster.send_frame(0, 1, &[writing(number(1), &write(id, 1))]);
    cluster.carry(0, 1);
    cluster.send_frame(
        1,
        1,
        &[encoded(Kind::ViewOrd, |out| view.put(out), &[]), question(session(), number(1), id)],
    );
    assert_eq!(cluster.hear(1), []);
    cluster.kill(0);
    cluster.step(1, Input::Timer);
    let heard = cluster.hear(1);
    let (conf, reply) = control_with_tail::<StatusConf>(&heard[0].1).unwrap();
    assert!(matches!(conf.status, Status::Decided(Outcome::Committed(_))) && !reply.is_empty(), "{conf:?}");
}

/// Mostly valid requests in any order, some of them with a changed byte.
#[test]
fn random_requests_stay_within_the_grant() {
    for seed in 0..12 {
        let (mut cluster, mut random, mut counts) = (Cluster::restricted(2), Random::new(seed), [1; 2]);
        for _ in 0..200 {
            let (node, id) = (random.below(2) as usize, random.below(4));
            let mut any = || {
                let id = random.below(4);
                let mut insert = write(id, 1);
                insert.kind = OperationKind::Insert;
                let all = [
                    write(id, 1),
                    insert,
                    add(id, 1),
                    operation(OperationKind::Delete, id),
                    read(id),
                    lock_all(),
                ];
                let table = if random.one_in(5) { TableId(random.below(10) as u32) } else { WRITABLE };
                on(table, random.pick(&all).clone())
            };
            let operations = [any(), any()];
            let old = transaction_number(counts[node] - random.below(2), endpoint(node));
            let (choice, flags) =
                (random.below(10), *random.pick(&[0, 0, COMMIT, COMMIT, UNDO, ROLLBACK, SERIALIZABLE]));
            counts[node] += u64::from(choice < 3);
            let new = transaction_number(counts[node], endpoint(node));
            let (kind, mut body) = match choice {
                0 => writing(new, &operations[0]),
                1 | 2 => statement(new, BEGIN | flags, &operations),
                3..=5 => statement(old, flags, &operations[..id as usize % 3]),
                6 | 7 => question(session(), *random.pick(&[old, number(counts[0])]), id),
                8 => (*random.pick(&[Kind::CancelOrd, Kind::MarkOrd]), old.to_le_bytes().into()),
                _ => random.pick(&scans(operations[0].table, &[])).clone(),
            };
            // A changed transaction number would rule out all later ones.
            if let Some(tail) = body.get_mut(13..).filter(|tail| !tail.is_empty() && random.one_in(5)) {
                tail[random.below(tail.len() as u64) as usize] = random.next_u64() as u8;
            }
            cluster.send_frame(node, 1, &[(kind, body)]);
            if !cluster.has_session(node) {
                cluster.begin_session(node);
            }
            for _ in 0..random.below(5) {
                let from = random.below(2) as usize;
                cluster.carry(from, 1 - from);
            }
        }
        (0..2).for_each(|node| cluster.send(node, Kind::SessionEndOrd, &[]));
        for counter in 1..5 {
            cluster.epoch(counter);
            cluster.settle();
        }
        let [first, second] = [0, 1].map(|node| {
            let worker = &cluster.nodes[node].worker;
            assert!(worker.is_idle(), "seed {seed}");
            worker.store().check_fragments();
            (0..4).flat_map(|number| worker.store().contents(PartitionId(number))).collect::<Vec<_>>()
        });
        assert_eq!(first, second, "seed {seed}");
        assert!(first.iter().all(|row| ![READABLE, FOREIGN, HIDDEN].contains(&row.table)), "seed {seed}");
    }
}

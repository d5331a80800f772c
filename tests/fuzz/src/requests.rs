//! Valid client messages, as seeds.

use twofold_proto::{
    catalog::schema::Schema,
    ids::{PartitionId, TransactionId},
    message::*,
    operation::{
        BodyRef, Change, Columns, LockMode, Operation, OperationKind, Projection,
        aggregate::{Aggregate, Aggregates},
        filter::{Comparison, FilterBuilder},
        range_lock::LockedRange,
    },
    row::{index::EntryRange, value::Value},
    time::ClusterTime,
};

use crate::{cluster, encoded, fixture, queries};

pub type Request = (Kind, Vec<u8>);

const ALL_ENTRIES: EntryRange = EntryRange { from: Vec::new(), to: None };

fn filter() -> FilterBuilder {
    let mut filter = FilterBuilder::new();
    filter.exists().compare(2, Comparison::Less, &Value::Int(99));
    filter.any(|any| any.is_null(3).token(7).compare(1, Comparison::Equal, &"E".into()));
    filter
}

pub fn write(schema: &Schema, id: u8) -> Operation {
    let (key, body) = fixture::row(schema, id);
    let mut write = Operation::new(OperationKind::Write, schema, key).unwrap();
    write.row = Some(body);
    write
}

/// An operation of each kind on one row.
pub fn operations(schema: &Schema, id: u8) -> [Operation; 7] {
    let new = |kind| Operation::new(kind, schema, fixture::row(schema, id).0).unwrap();
    let mut read = new(OperationKind::Read);
    (read.before, read.conditions, read.version) = (Columns::List(vec![0, 1, 4]), filter(), true);
    let mut locking = new(OperationKind::Read);
    (locking.before, locking.lock) = (Columns::All, LockMode::Shared);
    let mut update = new(OperationKind::Update);
    update.after = Columns::All;
    update.assign(2, Change::Add(Value::Int(1))).assign(3, Change::Set(Value::Float(2.0)));
    update.assign(4, Change::Increment(1)).assign(4, Change::Append(vec![b'0'].into()));
    let mut insert = write(schema, id + 4);
    (insert.kind, insert.expiry) = (OperationKind::Insert, Some(ClusterTime(1300)));
    let of_index = schema.indexes.first().map(|index| (index.id, ALL_ENTRIES));
    let range = Operation::lock_range(schema, read.hash, &LockedRange { everywhere: true, of_index });
    [read, locking, update, insert, range, write(schema, id), new(OperationKind::Delete)]
}

pub fn transaction(number: u64, statement: u32, flags: u8, operations: &[Operation]) -> Request {
    let count = operations.len() as u16;
    let head = TransactionReq {
        request: 1,
        flags,
        number,
        timestamp: number,
        commit_number: number,
        statement,
        operations: count,
    };
    let mut body = encoded(|out| head.encode(out));
    operations.iter().for_each(|operation| operation.encode(&mut body));
    (Kind::TransactionReq, body)
}

/// Every kind of message that a worker accepts from a client. Those that refer to a transaction use number 2.
pub fn all(schema: &Schema) -> Vec<Request> {
    let mut requests = Vec::new();
    for operation in operations(schema, 1) {
        if operation.kind.writes() {
            let head = IndependentWrite { request: 1, number: 3, timestamp: 3, commit_number: 3 };
            requests.push((Kind::WriteReq, [encoded(|out| head.encode(out)), operation.to_bytes()].concat()));
        } else if operation.lock == LockMode::None {
            requests.push((Kind::ReadReq, [vec![0; 4], operation.to_bytes()].concat()));
        }
        requests.push(transaction(3, 1, BEGIN | COMMIT | SERIALIZABLE, &[operation]));
    }
    requests.extend([UNDO, ROLLBACK].map(|flags| transaction(2, 1, flags, &[])));

    let (table, schema_version, partition) = (schema.id, schema.version, PartitionId(0));
    let list = [Aggregate::Rows, Aggregate::Sum(2), Aggregate::Sum(3), Aggregate::Max(1)];
    let (list, filter) = (encoded(|out| list.iter().for_each(|aggregate| aggregate.encode(out))), filter());
    for aggregates in [None, Some(Aggregates(&list))] {
        let body = BodyRef {
            conditions: filter.filter(),
            before: Projection::Columns(&[1, 0]),
            aggregates,
            ..BodyRef::default()
        };
        let program = &encoded(|out| body.encode(out));
        let scan = ScanReq { request: 1, table, schema_version, partition, cursor: 0, rows: 2, program };
        requests.push((Kind::ScanReq, encoded(|out| scan.encode(out))));
        for index in &schema.indexes {
            let range = RangeReq {
                request: 1,
                table,
                schema_version,
                index: index.id,
                partition,
                view: Some(fixture::view().number),
                range: EntryRange { from: vec![0], to: Some(vec![9, 9]) },
                descending: false,
                rows: 1,
                program,
            };
            requests.push((Kind::RangeReq, encoded(|out| range.encode(out))));
        }
    }

    requests.extend(queries::all(schema));

    let transaction = TransactionId { session: cluster::SESSION, number: 2 };
    for subject in [
        Subject::Worker,
        Subject::Fragments(partition),
        Subject::Locks(0),
        Subject::DiskTables,
        Subject::Transactions(transaction),
    ] {
        requests
            .push((Kind::InspectReq, encoded(|out| put_control(out, &InspectReq { request: 1, subject }))));
    }
    let coordinator =
        Coordinator { endpoint: cluster::endpoint(0), incarnation: fixture::incarnation(fixture::NODES[0]) };
    let status = StatusReq {
        request: 1,
        transaction,
        commit_number: 2,
        coordinator,
        partition,
        epoch: fixture::EPOCH,
        disowned: false,
    };
    requests.push((Kind::StatusReq, encoded(|out| put_control(out, &status))));
    let view = fixture::view();
    requests.push((Kind::ViewOrd, encoded(|out| put_control(out, &view.next(1, view.members.clone())))));
    let numbered = [Kind::MarkOrd, Kind::CancelOrd, Kind::DurableReq, Kind::SessionEndOrd];
    requests.extend(numbered.map(|kind| (kind, 2u64.to_le_bytes().to_vec())));
    requests
}

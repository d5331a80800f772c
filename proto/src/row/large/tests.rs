use super::*;
use crate::{
    ids::Version,
    limits::ROW_BYTES_MAX,
    operation::{
        Change, OperationRef,
        evaluate::{Action, CurrentRow, evaluate},
        filter::Comparison,
        result::{Refusal, ResultCode},
    },
    row::{check_row, encode_row, key::decode_key, value::Value},
    time::ClusterTime,
};

const REFERENCE: Reference = Reference { session: 7, number: 9, length: 5000 };

fn schema() -> Schema {
    let long = ColumnType::Binary { max_bytes: ROW_BYTES_MAX as u32 };
    let columns = vec![
        Column::new("id", ColumnType::U32),
        Column::new("short", ColumnType::Binary { max_bytes: 100 }).nullable(),
        Column::new("long", long),
        Column::new("other", long).nullable(),
    ];
    Schema::new(Table::new("t", columns, vec![0])).unwrap()
}

/// The key and the bodies of a row: with its long value in place, and with [`REFERENCE`] for it.
fn row(schema: &Schema) -> (Vec<u8>, Vec<u8>, Vec<u8>) {
    let values = [Value::UInt(1), vec![1].into(), vec![2; 5000].into(), Value::Null];
    let (key, body) = encode_row(schema, &values).unwrap();
    let stored = RowRef::new(schema, 1, &key, &body).unwrap().with_references(&[(2, REFERENCE)]).unwrap();
    (key, body, stored)
}

#[test]
fn a_reference_is_neither_a_value_nor_null() {
    let schema = schema();
    let (key, body, stored) = row(&schema);
    let row = check_row(&schema, 1, &key, &stored).unwrap();
    assert_eq!([row.get(1), row.get(2), row.get(3)], [Ok(vec![1].into()), Err(IN_PARTS), Ok(Value::Null)]);
    assert_eq!(row.references().collect::<Vec<_>>(), [(2, REFERENCE)]);
    assert_eq!(row.with_value(2, &[2; 5000]).unwrap(), body);
    assert!(!RowRef::new(&schema, 1, &key, &body).unwrap().has_references());
}

#[test]
fn invalid_references_are_refused() {
    let schema = schema();
    let (key, body, _) = row(&schema);
    let row = RowRef::new(&schema, 1, &key, &body).unwrap();
    let too_long = Reference { length: VALUE_BYTES_MAX as u32 + 1, ..REFERENCE };
    for (column, reference) in [(1, REFERENCE), (2, too_long), (2, Reference { length: 0, ..REFERENCE })] {
        let stored = row.with_references(&[(column, reference)]).unwrap();
        assert_eq!(
            check_row(&schema, 1, &key, &stored).unwrap_err(),
            Refusal::of_column(column)(ResultCode::Malformed)
        );
    }
}

#[test]
fn an_operation_is_refused_only_if_it_needs_the_value() {
    let schema = schema();
    let (key, _, stored) = row(&schema);
    let row = RowRef::new(&schema, 1, &key, &stored).unwrap();
    let current = CurrentRow { row, schema_version: 1, version: Version::default(), expiry: ClusterTime(0) };
    let run = |kind, prepare: &dyn Fn(&mut Operation)| {
        let mut operation = Operation::new(kind, &schema, key.clone()).unwrap();
        prepare(&mut operation);
        let (bytes, mut body) = (operation.to_bytes(), Vec::new());
        let operation = OperationRef::parse(&mut Reader::new(&bytes, "operation")).unwrap();
        let action =
            evaluate(&schema, &operation, Some(&current), ClusterTime(0), &mut body, &mut Vec::new());
        let keeps = |action| {
            action == Action::Nothing || RowRef::new(&schema, 1, &key, &body).unwrap().has_references()
        };
        action.map(keeps).map_err(|refusal| refusal.code)
    };
    let (read, update, refused) = (OperationKind::Read, OperationKind::Update, Err(ResultCode::RowTooBig));
    let set = |column, bytes: usize| {
        move |it: &mut Operation| _ = it.assign(column, Change::Set(vec![2; bytes].into()))
    };
    assert_eq!(run(read, &|it| it.before = Columns::List(vec![1, 3])), Ok(true));
    assert_eq!(run(read, &|it| it.before = Columns::List(vec![STORED_ROW])), Ok(true));
    assert_eq!(run(read, &|it| _ = it.conditions.is_not_null(2)), Ok(true));
    assert_eq!(run(read, &|it| _ = it.conditions.is_null(2)), Err(ResultCode::ConditionFalse));
    assert_eq!(run(update, &set(1, 50)), Ok(true));
    assert_eq!(run(update, &set(2, 4999)), Ok(false));

    assert_eq!(run(read, &|it| it.before = Columns::List(vec![2])), refused);
    assert_eq!(run(read, &|it| it.before = Columns::All), refused);
    assert_eq!(run(read, &|it| _ = it.conditions.compare(2, Comparison::Equal, &vec![2].into())), refused);
    assert_eq!(run(update, &|it| _ = it.assign(2, Change::Append(vec![2].into()))), refused);
    assert_eq!(run(update, &set(2, 5000)), refused, "only the value tells whether the row changes");
    let insert = |it: &mut Operation| (it.row, it.before) = (Some(stored.clone()), Columns::All);
    assert_eq!(run(OperationKind::Insert, &insert), refused, "the duplicate row is to be returned");
}

#[test]
fn the_parts_of_a_value_have_keys_of_their_own() {
    let parts = Schema::new(parts_table(TableId(4))).unwrap();
    let insert = REFERENCE.insert(&parts, 3, &[1; PART_BYTES]);
    check_row(&parts, 1, &insert.key, insert.row.as_ref().unwrap()).unwrap();
    assert_eq!(decode_key(&parts, &insert.key).unwrap(), [7, 9, 3].map(Value::UInt));
    let count = |length: usize| Reference { length: length as u32, ..REFERENCE }.parts();
    assert_eq!([1, PART_BYTES, PART_BYTES + 1, VALUE_BYTES_MAX].map(count), [1, 1, 2, 513]);
}

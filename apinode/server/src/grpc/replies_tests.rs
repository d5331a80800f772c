use proptest::{collection::vec, option, prelude::*, sample::Index};
use prost::Message;
use twofold_client_driver::assemble::Shape;
use twofold_proto::{
    catalog,
    error::ErrorCode,
    ids::{Epoch, Version},
    operation::result::{ResultCode, ResultHead},
    row::{encode_row, value::Value},
    time::ClusterTime,
};

use super::*;
use crate::service::results;

fn typed_value() -> impl Strategy<Value = (ColumnType, Value)> {
    use ColumnType::*;
    let integer =
        |types: &'static [(ColumnType, u32)]| (proptest::sample::select(types), any::<u64>(), 0..64u32);
    let signed =
        integer(&[(I8, 8), (I16, 16), (I32, 32), (I64, 64), (Date, 16), (DateTime, 48), (Timestamp, 48)])
            .prop_map(|((of, bits), value, shift)| (of, Value::Int(value as i64 >> shift.max(64 - bits))));
    let unsigned = integer(&[(U8, 8), (U16, 16), (U32, 32), (U64, 64)])
        .prop_map(|((of, bits), value, shift)| (of, Value::UInt(value >> shift.max(64 - bits))));
    // Around the sizes at which a length takes another byte.
    let length = || prop_oneof![0..140usize, 16_300..16_400usize];
    prop_oneof![
        3 => signed,
        3 => unsigned,
        1 => any::<bool>().prop_map(|value| (Bool, Value::Bool(value))),
        1 => any::<i16>().prop_map(|value| (F32, Value::Float(f64::from(value) / 4.0))),
        1 => (-1e300..1e300).prop_map(|value| (F64, Value::Float(value))),
        1 => length().prop_map(|length| (Text { max_chars: 20_000 }, "é".repeat(length / 2).into())),
        1 => length().prop_map(|length| (Binary { max_bytes: 20_000 }, vec![0xff; length].into())),
    ]
}

/// A table with a key of two columns, and one of its rows. The columns after the first `original` came with version 2.
fn table() -> impl Strategy<Value = (Arc<Schema>, Vec<Value>, usize)> {
    let column = (typed_value(), prop::bool::weighted(0.2), prop_oneof![4 => 0..4usize, 1 => 55..63usize]);
    (any::<i32>(), "[a-zé]{0,5}", vec(column, 0..6), any::<Index>()).prop_map(
        |(id, owner, others, original)| {
            let original = 2 + original.index(others.len() + 1);
            let mut columns = vec![
                catalog::Column::new("owner", ColumnType::Text { max_chars: 5 }),
                catalog::Column::new("id", ColumnType::I32),
            ];
            let mut values = vec![owner.into(), Value::Int(id.into())];
            for ((column_type, value), is_null, name) in others {
                let mut column =
                    catalog::Column::new(format!("{}{}", "x".repeat(name), columns.len()), column_type)
                        .nullable();
                if columns.len() >= original {
                    (column.since, column.default) = (2, Some(value.clone()).filter(|_| !is_null));
                }
                columns.push(column);
                values.push(if is_null { Value::Null } else { value });
            }
            let table = catalog::Table { version: 2, ..catalog::Table::new("t", columns, vec![1, 0]) };
            (Arc::new(Schema::new(table).unwrap()), values, original)
        },
    )
}

fn expected_row(
    schema: &Schema,
    values: &[Value],
    columns: impl IntoIterator<Item = u16>,
) -> Option<pb::Row> {
    let entry = |index: usize| (schema.columns[index].name.clone(), results::value(&values[index]));
    Some(pb::Row { columns: columns.into_iter().map(usize::from).map(entry).collect() })
}

/// Checks that the writer's bytes decode to `expected`, and are as many as prost's.
fn check(
    writer: &mut Writer,
    shape: &Shape,
    key: &[u8],
    result: Result<&[u8], &Failure>,
    expected: pb::Result,
) {
    let mut encoded = Vec::new();
    let twice = (0..2).map(|_| results::parse(shape, key, result));
    writer.results(&mut encoded, EXECUTE_RESULTS, twice, |token| *token = "signed".into());
    let expected = pb::ExecuteResponse { results: vec![expected; 2], ..Default::default() };
    assert_eq!(pb::ExecuteResponse::decode(&encoded[..]).unwrap(), expected);
    assert_eq!(encoded.len(), expected.encoded_len());
}

fn read(schema: &Arc<Schema>) -> Shape {
    Shape { schema: schema.clone(), kind: OperationKind::Read, before: Vec::new(), after: Vec::new() }
}

fn whole_row(version: u32, body: &[u8]) -> Vec<u8> {
    let mut result = Vec::new();
    ResultHead { existed: true, before: true, ..ResultHead::new(ResultCode::Ok) }.encode(&mut result);
    ReturnedRow::encode_whole(version, body, &mut result);
    result
}

proptest! {
    #[test]
    fn whole_rows_of_any_layout_are_written_as_prost_writes_them(tables in vec(table(), 2)) {
        // Both tables have the same ID, as the definitions before and after a change do.
        let mut writer = Writer::default();
        for (schema, values, original) in tables {
            let older = Schema::new(catalog::Table::new("t", schema.columns[..original].to_vec(), vec![1, 0])).unwrap();
            for layout in [&older, &schema] {
                let (key, body) = encode_row(layout, &values[..layout.columns.len()]).unwrap();
                let row = expected_row(&schema, &values, 0..values.len() as u16);
                let expected = pb::Result { existed: true, row, ..Default::default() };
                check(&mut writer, &read(&schema), &key, Ok(&whole_row(layout.version, &body)), expected);
            }
        }
    }

    #[test]
    fn results_with_listed_columns_are_written_as_prost_writes_them(
        (schema, values, _) in table(),
        [is_read, existed, changed] in any::<[bool; 3]>(),
        [before, after] in [option::of(any::<Index>()), option::of(any::<Index>())],
        version in option::of((0..300u64, prop_oneof![Just(0), any::<u64>()])),
        expiry in prop_oneof![Just(0), any::<u64>()],
    ) {
        let list = |first: Index| (first.index(values.len()) as u16..values.len() as u16).rev().collect::<Vec<_>>();
        let (before, after) = (before.map(list), after.filter(|_| !is_read).map(list));
        let mut result = Vec::new();
        ResultHead {
            existed,
            changed,
            version: version.map(|(epoch, number)| Version { epoch: Epoch(epoch), number }),
            expiry: ClusterTime(expiry),
            before: before.is_some(),
            after: after.is_some(),
            ..ResultHead::new(ResultCode::Ok)
        }
        .encode(&mut result);
        for columns in before.iter().chain(&after) {
            ReturnedRow::encode_values(&mut result, |out| {
                columns.iter().for_each(|&index| values[usize::from(index)].encode(out));
                Ok::<_, ()>(())
            })
            .unwrap();
        }
        let [old, new] = [&before, &after].map(|columns| expected_row(&schema, &values, columns.clone()?));
        let (old_row, row) = if is_read { (None, old) } else { (old, new) };
        let version = version.map(|(epoch, number)| pb::Version { epoch, number });
        let expected = pb::Result { existed, changed, row, old_row, version, expire_at_ms: expiry, ..Default::default() };
        let kind = if is_read { OperationKind::Read } else { OperationKind::Update };
        let shape = Shape { schema, kind, before: before.unwrap_or_default(), after: after.unwrap_or_default() };
        check(&mut Writer::default(), &shape, &[], Ok(&result), expected);
    }
}

#[test]
fn missing_rows_failures_and_malformed_rows_have_results_of_their_own() {
    let columns = [("id", ColumnType::U8), ("text", ColumnType::Text { max_chars: 5 })];
    let columns = columns.map(|(name, column_type)| catalog::Column::new(name, column_type));
    let shape = read(&Arc::new(Schema::new(catalog::Table::new("t", columns.into(), vec![0])).unwrap()));
    let signed = |failure: &Failure| pb::Result { token: "signed".into(), ..failed(failure) };
    let (mut writer, mut missing) = (Writer::default(), Vec::new());
    ResultHead::new(ResultCode::NotFound).encode(&mut missing);
    check(&mut writer, &shape, &[1], Ok(&missing), pb::Result::default());

    let failure = Error::new(ErrorCode::Timeout, "too late").into();
    check(&mut writer, &shape, &[1], Err(&failure), signed(&failure));

    let malformed = Error::from(Malformed("row: text is not UTF-8")).into();
    check(&mut writer, &shape, &[1], Ok(&whole_row(1, &[0, 1, 0xff])), signed(&malformed));
}

#[test]
fn the_field_numbers_are_those_of_the_responses() {
    let encode = |number| {
        let mut encoded = Vec::new();
        Writer::default().results(&mut encoded, number, [Ok(None)].into_iter(), |_| ());
        encoded
    };
    let results = vec![pb::Result::default()];
    let session = pb::SessionResponse { results: results.clone(), ..Default::default() };
    assert_eq!(encode(SESSION_RESULTS), session.encode_to_vec());
    assert_eq!(
        encode(SNAPSHOT_RESULTS),
        pb::SnapshotResponse { results, ..Default::default() }.encode_to_vec()
    );
}

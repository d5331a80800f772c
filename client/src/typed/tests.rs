//! Typed rows must give the requests and the values of untyped ones.

use std::sync::Arc;

use twofold_client_driver::assemble::Assembled;
use twofold_cluster_client::request::{Answer, Results};
use twofold_proto::{
    catalog::{self, schema::Schema},
    ids::TableId,
    operation::{
        metadata_lock::NameCheck,
        result::{ResultCode, ResultHead, ReturnedRow},
    },
    row::encode_row,
};

use crate::{
    Column, ColumnType, Error, ErrorCode, Operation, Outcome, Record, Table, Value, ValueRef,
    row::SharedColumns,
    tests::{done, next_batch, test},
};

#[derive(Record, Clone, PartialEq, Debug)]
struct Everything {
    name: String,
    tiny: i8,
    id: u32,
    #[twofold(column = "small")]
    widened: i64,
    r#type: Option<u64>,
    flag: bool,
    ratio: f32,
    bytes: Option<Vec<u8>>,
    day: i32,
    added: u16,
}

fn table(distribution_key: &[u16]) -> Table {
    use ColumnType::*;
    let columns = vec![
        Column::new("id", U32),
        Column::new("name", Text { max_chars: 5 }),
        Column::new("tiny", I8),
        Column::new("small", U16),
        Column::new("type", U64).nullable(),
        Column::new("flag", Bool),
        Column::new("ratio", F32),
        Column::new("bytes", Binary { max_bytes: 300 }).nullable(),
        Column::new("day", Date),
        Column { since: 2, default: Some(7u16.into()), ..Column::new("added", U16) },
    ];
    let (table, distribution_key) =
        (catalog::Table::new("t", columns, vec![0, 1]), distribution_key.to_vec());
    Table(Arc::new(
        Schema::new(catalog::Table { id: TableId(1), version: 2, distribution_key, ..table }).unwrap(),
    ))
}

fn records() -> [Everything; 2] {
    let (name, bytes) = ("é\0".to_owned(), Some(vec![255; 200]));
    let full = Everything {
        name,
        tiny: -128,
        id: u32::MAX,
        widened: 65_535,
        r#type: Some(u64::MAX),
        flag: true,
        ratio: -0.5,
        bytes,
        day: -3,
        added: 7,
    };
    [Everything { name: String::new(), id: 0, r#type: None, bytes: None, ..full.clone() }, full]
}

fn named(record: &Everything) -> impl Iterator<Item = (&str, ValueRef<'_>)> {
    Everything::FIELDS.iter().enumerate().map(|(position, field)| (field.column, record.value(position)))
}

fn assembled(operations: impl IntoIterator<Item = Operation>) -> Result<Assembled, Error> {
    let drafts: Vec<_> = operations.into_iter().map(|operation| operation.0).collect();
    Ok(Assembled::of_drafts(drafts.into_iter())?)
}

/// The key of a record's row, and the result of reading it if it was stored under this version of the schema.
fn stored(table: &Table, record: &Everything, version: u32) -> (Vec<u8>, Vec<u8>) {
    let value = |column: &Column| named(record).find(|(name, _)| *name == column.name).unwrap().1;
    let (key, newest) = encode_row(&table.0, &table.0.columns.iter().map(value).collect::<Vec<_>>()).unwrap();
    let (mut body, mut result) = (Vec::new(), Vec::new());
    twofold_proto::row::RowRef::new(&table.0, 2, &key, &newest)
        .unwrap()
        .encode_as_of(version, &mut body)
        .unwrap();
    ResultHead { existed: true, before: true, ..ResultHead::new(ResultCode::Ok) }.encode(&mut result);
    ReturnedRow::encode_whole(version, &body, &mut result);
    (key, result)
}

fn outcome(table: &Table, key: &[u8], result: &[u8]) -> Result<Outcome, twofold_proto::error::Error> {
    let shape = assembled([table.read([ValueRef::UInt(1), "".into()])]).unwrap().shapes.remove(0);
    Outcome::read(&shape, key, result, &mut SharedColumns::default())
}

#[test]
fn typed_writes_encode_as_named_ones() {
    for distribution_key in [&[0, 1][..], &[0]] {
        let (table, records) = (table(distribution_key), records());
        let typed = table.typed::<Everything>().unwrap();
        let expected =
            assembled(records.iter().map(|record| table.insert(named(record)))).unwrap().operations;
        assert_eq!(
            assembled(records.iter().map(|record| typed.insert(record))).unwrap().operations.bytes,
            expected.bytes
        );
        // A cluster adds the name check to each write.
        let drafts = records.iter().map(|record| table.insert(named(record)).0);
        let expected = Assembled::with_name_check(drafts, Some(NameCheck { catalog: 1 })).unwrap().operations;
        test(9, async |cluster, _, mut submissions| {
            let (results, ()) = tokio::join!(cluster.insert_batch(&typed, &records), async {
                let (operations, reply) = next_batch(&mut submissions).await;
                assert_eq!((operations.count, &operations.bytes), (2, &expected.bytes));
                let (mut results, mut duplicate) = (done(1), Vec::new());
                ResultHead::new(ResultCode::AlreadyExists).encode(&mut duplicate);
                results.push(&duplicate);
                reply.send(Answer::Operations(results));
            });
            let are_done: Vec<bool> = results.unwrap().iter().map(Result::is_ok).collect();
            assert_eq!(are_done, [true, false]);
        });
    }
}

#[test]
fn a_batch_decodes_rows_of_every_layout_and_reports_malformed_ones() {
    let (table, records) = (table(&[0, 1]), records());
    let typed = table.typed::<Everything>().unwrap();
    let key = |record: &Everything| [Value::from(record.id), record.name.clone().into()];
    let read = [&records[0], &records[1], &records[1], &records[1], &records[1]];
    test(9, async |cluster, _, mut submissions| {
        let (results, ()) = tokio::join!(cluster.read_batch(&typed, read.map(key)), async {
            let (operations, reply) = next_batch(&mut submissions).await;
            let expected = assembled(read.map(|record| table.read(key(record)))).unwrap();
            assert_eq!(operations.bytes, expected.operations.bytes);
            let (mut results, mut missing) = (Results::default(), Vec::new());
            for (record, version) in read.iter().zip([2, 2, 1]) {
                results.push(&stored(&table, record, version).1);
            }
            ResultHead::new(ResultCode::NotFound).encode(&mut missing);
            results.push(&missing);
            results.push(&with_wrong_length(&table, &records[1]).1);
            reply.send(Answer::Operations(results));
        });
        let results = results.unwrap().into_iter().map(|result| result.map_err(|error| error.code()));
        let found = read[..3].iter().map(|record| Ok(Some((*record).clone())));
        assert_eq!(
            Vec::from_iter(results),
            Vec::from_iter(found.chain([Ok(None), Err(ErrorCode::Internal)]))
        );
    });
}

/// Like [`stored`], but the last value claims more bytes than the row has.
fn with_wrong_length(table: &Table, record: &Everything) -> (Vec<u8>, Vec<u8>) {
    let (key, mut result) = stored(table, record, 2);
    let length = result.len() - 202;
    result[length] += 1;
    (key, result)
}

#[test]
fn an_untyped_row_decodes_on_access_but_fails_at_the_read() {
    let (table, [_, record]) = (table(&[0, 1]), records());
    for version in [1, 2] {
        let (key, result) = stored(&table, &record, version);
        let row = outcome(&table, &key, &result).unwrap().row.unwrap();
        let unused = row.clone();
        for (name, value) in named(&record).chain(named(&record)) {
            let column = table.0.column(table.0.column_index(name).unwrap());
            assert_eq!(row[name], column.fit(value).unwrap(), "{name}");
        }
        assert!(unused.borrowed_values().eq(row.values().iter().cloned()));
        assert_eq!(table.typed::<Everything>().unwrap().decode(&unused).unwrap(), record);
        assert_eq!(unused.clone().into_values(), row.values());
        assert_eq!(unused, row);
    }
    let (key, result) = with_wrong_length(&table, &record);
    assert_eq!(outcome(&table, &key, &result).unwrap_err().code, ErrorCode::Internal);
}

#[test]
fn a_record_with_some_columns_reads_only_those() {
    #[derive(Record, PartialEq, Debug)]
    struct Part {
        day: i64,
        name: String,
    }
    let (table, [_, record]) = (table(&[0, 1]), records());
    let (typed, key) = (table.typed::<Part>().unwrap(), [Value::UInt(1), "a".into()]);
    let expected = assembled([table.read(key.clone()).columns(["day", "name"])]).unwrap().operations.bytes;
    assert_eq!(assembled([typed.read(key.clone())]).unwrap().operations.bytes, expected);
    test(9, async |cluster, _, mut submissions| {
        let (results, ()) = tokio::join!(cluster.read_batch(&typed, [key]), async {
            let (operations, reply) = next_batch(&mut submissions).await;
            assert_eq!(operations.bytes, expected);
            let (mut results, mut result) = (Results::default(), Vec::new());
            ResultHead { existed: true, before: true, ..ResultHead::new(ResultCode::Ok) }.encode(&mut result);
            let encoded = ReturnedRow::encode_values(&mut result, |out| {
                [ValueRef::Int(4), "a".into()].iter().for_each(|value| value.encode(out));
                Ok::<_, ()>(())
            });
            assert_eq!(encoded, Ok(()));
            results.push(&result);
            reply.send(Answer::Operations(results));
        });
        assert_eq!(results.unwrap(), [Ok(Some(Part { day: 4, name: "a".into() }))]);
    });
    let (key, result) = stored(&table, &record, 2);
    let part = typed.decode(&outcome(&table, &key, &result).unwrap().row.unwrap()).unwrap();
    assert_eq!(part, Part { day: -3, name: record.name });
    for write in [typed.insert(&part), typed.update(&part)] {
        assert!(assembled([write]).unwrap_err().to_string().contains("needs a value for column `id`"));
    }
}

#[test]
fn fields_and_values_that_do_not_fit_are_refused() {
    macro_rules! refusal {
        ($($field:ident: $type:ty),*) => {{
            #[derive(Record)]
            struct Wrong {
                $($field: $type),*
            }
            table(&[0]).typed::<Wrong>().unwrap_err().to_string()
        }};
    }
    assert!(refusal!(other: u8).contains("has no column `other`"));
    assert!(refusal!(id: i32).contains("has the type U32, which a field of type i32 cannot hold"));
    assert!(refusal!(tiny: u64).contains("has the type I8"));
    assert!(refusal!(name: Vec<u8>).contains("has the type Text"));
    assert!(refusal!(r#type: u64).contains("is nullable"));

    let (typed, [_, record]) = (table(&[0]).typed::<Everything>().unwrap(), records());
    let wrong = [
        Everything { widened: 65_536, ..record.clone() },
        Everything { name: "too long".into(), ..record.clone() },
        Everything { ratio: f32::NAN, ..record.clone() },
    ];
    for wrong in wrong {
        let expected =
            assembled([typed.table().write(named(&record)), typed.table().write(named(&wrong))]).unwrap_err();
        test(9, async |cluster, _, _submissions| {
            assert_eq!(cluster.write_batch(&typed, [&record, &wrong]).await.unwrap_err(), expected);
        });
    }
}

#[test]
fn a_batch_of_integer_keys_is_like_its_single_reads() {
    #[derive(Record, PartialEq, Debug)]
    struct Numbers {
        last: u64,
        region: i8,
        widened: i64,
        id: u64,
        text: String,
    }
    use ColumnType::*;
    let columns =
        [("region", I8), ("text", Text { max_chars: 5 }), ("id", U32), ("widened", I16), ("last", U64)];
    let table =
        catalog::Table::new("t", columns.map(|(name, kind)| Column::new(name, kind)).into(), vec![0, 2]);
    let table = Table(Arc::new(Schema::new(catalog::Table { id: TableId(1), ..table }).unwrap()));
    let typed = table.typed::<Numbers>().unwrap();
    let record = |(region, id, widened): (i8, u64, i64)| Numbers {
        last: !id,
        region,
        widened,
        id,
        text: region.to_string(),
    };
    let records = [(-128, 0, -32_768), (127, u32::MAX.into(), 32_767), (-1, 256, -1), (0, 1, 0)].map(record);
    let keys = records.each_ref().map(|record| [Value::from(record.region), record.id.into()]);
    test(9, async |cluster, _, mut submissions| {
        let (results, ()) = tokio::join!(cluster.read_batch(&typed, keys.clone()), async {
            let (operations, reply) = next_batch(&mut submissions).await;
            let expected = assembled(keys.clone().map(|key| table.read(key))).unwrap();
            assert_eq!(operations.bytes, expected.operations.bytes);
            let mut results = Results::default();
            for record in &records {
                let (_, body) = encode_row(&table.0, &[1, 4, 3, 2, 0].map(|at| record.value(at))).unwrap();
                let mut result = Vec::new();
                ResultHead { existed: true, before: true, ..ResultHead::new(ResultCode::Ok) }
                    .encode(&mut result);
                ReturnedRow::encode_whole(1, &body, &mut result);
                results.push(&result);
            }
            reply.send(Answer::Operations(results));
        });
        let found: Vec<Numbers> = results.unwrap().into_iter().map(|row| row.unwrap().unwrap()).collect();
        assert_eq!(found, records);

        let wrong: [&[Value]; 4] =
            [&[128.into(), 0.into()], &[0.into(), (-1).into()], &[0.into()], &[0.into(), "1".into()]];
        for wrong in wrong {
            let batch = [keys[0].to_vec(), wrong.to_vec()];
            let expected = assembled(batch.clone().map(|key| table.read(key))).unwrap_err();
            assert_eq!(cluster.read_batch(&typed, batch).await.unwrap_err(), expected);
        }
    });
}

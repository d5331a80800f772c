//! A memcached connection whose operations run on rows in memory. The first byte seeds the points at which the rest
//! is split into socket reads.
#![no_main]

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use twofold_cluster_client::request::{Operations, Results};
use twofold_fuzz::fixture::{EPOCH, SCHEMAS};
use twofold_memcached::{
    Connection, Step,
    binary::sasl,
    item::{self, Keyspace},
    login::login,
};
use twofold_proto::{
    catalog::{Table, schema::Schema},
    config::MemcachedPrefix,
    error::{Error, ErrorCode},
    ids::{TableId, Version},
    operation::{
        OperationRef,
        evaluate::{Action, CurrentRow, evaluate},
    },
    random::Random,
    row::RowRef,
    time::ClusterTime,
    wire::Reader,
};

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |input: &[u8]| drop(run(input)));

const NOW: ClusterTime = ClusterTime(1_700_000_000_000);
/// Operations on this key fail, as they do in an overloaded cluster.
const FAILING_KEY: &[u8] = b"fail";

static TABLES: LazyLock<[Arc<Schema>; 2]> = LazyLock::new(|| {
    [Arc::new(Schema::new(Table { id: TableId(20), ..item::table() }).unwrap()), SCHEMAS[0].clone()]
});

static KEYSPACE: LazyLock<Keyspace> = LazyLock::new(|| {
    let prefix = |prefix: &str, values: &[&str]| MemcachedPrefix {
        prefix: prefix.into(),
        table: TABLES[1].name.clone(),
        key: "id".into(),
        values: values.iter().map(|&column| column.into()).collect(),
        flags: None,
    };
    let prefixes =
        [prefix("t:", &["name"]), prefix("n:", &["amount"]), prefix("r:", &["name", "amount", "data"])];
    Keyspace::new(&prefixes, |name| Ok(TABLES.iter().find(|table| table.name == name).unwrap())).unwrap()
});

struct Row {
    version: Version,
    expiry: ClusterTime,
    body: Vec<u8>,
}

type Rows = BTreeMap<(TableId, Vec<u8>), Row>;

/// Returns the server's output.
fn run(input: &[u8]) -> Vec<u8> {
    let Some((&seed, mut stream)) = input.split_first() else { return Vec::new() };
    login(stream);
    sasl::negotiate(&mut stream.to_vec(), &mut Vec::new());
    let (mut connection, mut random) = (Connection::new(), Random::new(seed.into()));
    let (mut rows, mut output) = (Rows::new(), Vec::new());
    loop {
        let step = connection.step(NOW, Ok(&KEYSPACE));
        output.extend_from_slice(connection.output());
        connection.sent(connection.output().len());
        match step {
            Step::Read if !stream.is_empty() => {
                let length = 1 + random.below(1 << (seed % 16)) as usize;
                connection.input().extend_from_slice(stream.split_off(..length.min(stream.len())).unwrap());
            }
            Step::Read | Step::Close => return output,
            Step::Execute(operations) => connection.executed(&execute(&operations, &mut rows)),
            Step::FlushAll { .. } => connection.said(Ok("OK")),
            Step::Stats { .. } => connection.stats([("pid", 1)]),
        }
    }
}

fn execute(operations: &Operations, rows: &mut Rows) -> Results {
    let (mut reader, mut results) =
        (Reader::new(&operations.bytes, "operations"), Results::new(operations.count.into()));
    for index in 0..results.len() {
        let operation = OperationRef::parse(&mut reader).unwrap();
        if operation.key == FAILING_KEY {
            results.fail(index, Error::new(ErrorCode::Overloaded, "overloaded").into());
            continue;
        }
        let schema = TABLES.iter().find(|table| table.id == operation.table).unwrap();
        let key = (operation.table, operation.key.to_vec());
        let current = rows.get(&key).map(|row| CurrentRow {
            row: RowRef::new(schema, schema.version, operation.key, &row.body).unwrap(),
            schema_version: schema.version,
            version: row.version,
            expiry: row.expiry,
        });
        let version =
            Version { epoch: EPOCH, number: current.as_ref().map_or(0, |row| row.version.number + 1) };
        let (mut body, mut result) = (Vec::new(), Vec::new());
        match evaluate(schema, &operation, current.as_ref(), NOW, &mut body, &mut result) {
            Ok(Action::Put { expiry }) => _ = rows.insert(key, Row { version, expiry, body }),
            Ok(Action::Delete) => _ = rows.remove(&key),
            Ok(Action::Nothing) | Err(_) => {}
        }
        results.set(index, &result);
    }
    reader.finish().unwrap();
    results
}

fn seeds() -> Vec<Vec<u8>> {
    assert_eq!(run(b"\0set t:1 0 0 1\r\nx\r\nget t:1\r\n"), b"STORED\r\nVALUE t:1 0 1\r\nx\r\nEND\r\n");
    let conversations = [
        "get $ b\ngets $\ngat 10 $\ngats 10 $ $",
        "add $ 1 0 1 noreply\n1\nreplace $ 0 -1 5\na|1|b\nappend $ 0 0 1\n2\nprepend $ 0 0 1\n3",
        "cas $ 0 0 1 5242880\n1\nincr $ 5\ndecr $ 9 noreply\ntouch $ 10\ndelete $",
        "mg $ v c f h k l O1 q s t u T30\nmg $ R30 v\nmg b N30 E7 t\nme $\nmn",
        "ms $ 1 c C1 F2 I T5 k\n1\nms $ 1 MA N5 s\n2\nms YQ== 1 b E9 ME\n3",
        "md $ I T30\nmg $ v c\nmd $ x C5242881 q\nma $ N10 J5 D2 MD v t c",
        "stats\nversion\nverbosity 1\nflush_all 10 noreply\nquit",
        "set $ 0 0 2000000\nx",
    ];
    let seed = |key, commands| {
        format!("\x07set $ 0 0 1\n7\n{commands}\n").replace('$', key).replace('\n', "\r\n").into_bytes()
    };
    ["a", "t:1", "n:1", "r:1", "fail"]
        .into_iter()
        .flat_map(|key| {
            conversations.map(|commands| seed(key, commands)).into_iter().chain([binary_seed(key)])
        })
        .collect()
}

/// Increment, set, append, get with key, get and touch, delete, stat and SASL.
fn binary_seed(key: &str) -> Vec<u8> {
    let mut seed = vec![7];
    for (opcode, extras, value) in [
        (5, 20, ""),
        (1, 8, "7"),
        (0x0e, 0, "1"),
        (0x0d, 0, ""),
        (0x1d, 4, ""),
        (4, 0, ""),
        (0x10, 0, ""),
        (0x21, 0, "\0u\0p"),
    ] {
        let body = extras + (key.len() + value.len()) as u8;
        seed.extend([0x80, opcode, 0, key.len() as u8, extras, 0, 0, 0, 0, 0, 0, body]);
        seed.resize(seed.len() + 12 + usize::from(extras), 0);
        seed.extend(key.bytes().chain(value.bytes()));
    }
    seed
}

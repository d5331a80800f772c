//! The JSON bodies of HTTP requests: rows, operations, scans and SQL.
#![no_main]

use std::sync::LazyLock;

use twofold_apinode_server::http::read_body;
use twofold_expr::types::SqlType;
use twofold_proto::{
    catalog::{
        Column, DeclaredType, Index, Table,
        schema::{ColumnType, Schema},
    },
    ids::IndexId,
};

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |input: &[u8]| {
    read_body(&SCHEMA, input);
});

const TYPES: &str = "int|varchar(9)|bigint unsigned|mediumint|decimal(18,4)|decimal(38,10)|double|float|varbinary(9)|date|\
                     datetime(3)|time(2)|timestamp|year|json|enum('a','b')|tinyint(1)|bit(5)|char(3)|text";

/// The columns are named `a`, `b` and so on.
static SCHEMA: LazyLock<Schema> = LazyLock::new(|| {
    let column = |(name, declared): (char, &str)| {
        let column =
            Column { declared_type: DeclaredType::named(declared), ..Column::new(name, ColumnType::U8) };
        let column = Column { column_type: SqlType::of(&column).column_type(), ..column };
        if name == 'a' { column } else { column.nullable() }
    };
    let mut table = Table::new("t", ('a'..).zip(TYPES.split('|')).map(column).collect(), vec![0]);
    table.indexes.push(Index { id: IndexId(1), ..Index::new("i", vec![1, 4, 10]) });
    Schema::new(table).unwrap()
});

fn seeds() -> Vec<Vec<u8>> {
    let row = r#"{"a": 1, "b": "\u00e9\n", "c": "18446744073709551615", "d": -5, "e": 1.25, "f": "1e20", "g": 0.5, "h": 2,
        "i": "AP8=", "j": "2024-02-29", "k": "2024-01-31T01:02:03.4Z", "l": "-838:59:59", "m": "2024-01-01 00:00:00", "n": 2024,
        "o": {"x": [null]}, "p": "a", "q": true, "r": 3, "s": "x", "t": null}"#;
    let tests = r#"[{"column": "e", "op": "<=", "value": 2}, {"any": [{"exists": true}, {"all": [{"version": "1-2"}]}]}]"#;
    let seeds = [
        row.into(),
        format!(r#"{{"op": "insert", "table": "t", "row": {row}, "expire_in_ms": 5, "return_new": ["a"]}}"#),
        format!(r#"{{"op": "read", "key": [1], "columns": ["b"], "lock": "shared", "where": {tests}}}"#),
        r#"{"op": "update", "key": 1, "set": {"o": "[1]"}, "add": {"d": 1, "e": -0.5}, "append": {"b": "x"}}"#.into(),
        r#"{"op": "write", "row": {"a": 1}, "if_exists": {"prepend": {"i": "AA"}}, "expire_at_ms": 9}"#.into(),
        r#"{"op": "delete", "key": "1", "return_old": []}"#.into(),
        format!(r#"{{"where": {tests}, "limit": 3, "index": {{"name": "i", "equal": ["x"], "descending": true}}}}"#),
        r#"{"sql": "SELECT ?", "database": "d", "params": [1.5, 1e3, null, {"base64": "AA"}, {"json": [1]}]}"#.into(),
    ];
    for seed in &seeds {
        assert!(read_body(&SCHEMA, seed.as_bytes()), "no request accepts {seed}");
    }
    seeds.map(String::into_bytes).into()
}

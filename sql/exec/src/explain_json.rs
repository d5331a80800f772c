//! EXPLAIN FORMAT=JSON: the rows of the traditional format, under the names that MySQL's JSON format has for them.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use twofold_expr::value::Datum;

fn table(row: &[Datum]) -> Value {
    let [_, _, name, _, access, possible, key, key_length, compared, rows, filtered, extra] = row else {
        return Value::Null;
    };
    let list = |value: &Datum| json!(value.text().split(',').collect::<Vec<_>>());
    let members = [
        ("table_name", name, json!(name.text())),
        ("access_type", access, json!(access.text())),
        ("possible_keys", possible, list(possible)),
        ("key", key, json!(key.text())),
        ("key_length", key_length, json!(key_length.text())),
        ("ref", compared, list(compared)),
        ("rows_examined_per_scan", rows, json!(rows.to_i128().map(|rows| rows as u64))),
        ("filtered", filtered, json!(format!("{:.2}", filtered.to_f64()))),
        ("message", extra, json!(extra.text())),
    ];
    let known = members.into_iter().filter(|(_, source, _)| !source.is_null());
    json!({"table": known.map(|(name, _, value)| (name.to_owned(), value)).collect::<Map<_, _>>()})
}

/// The blocks after the first are listed as its subqueries.
pub(super) fn document(rows: &[Vec<Datum>]) -> Datum {
    let mut by_id = BTreeMap::<u64, Vec<Value>>::new();
    for row in rows {
        by_id.entry(row[0].to_i128().unwrap_or(1) as u64).or_default().push(table(row));
    }
    let mut blocks = by_id.into_iter().map(|(id, mut tables)| {
        let mut block = if tables.len() == 1 { tables.remove(0) } else { json!({"nested_loop": tables}) };
        block["select_id"] = id.into();
        json!({"query_block": block})
    });
    let mut document = blocks.next().unwrap_or_default();
    if blocks.len() > 0 {
        document["query_block"]["subqueries"] = blocks.collect();
    }
    Datum::Text(format!("{document:#}"))
}

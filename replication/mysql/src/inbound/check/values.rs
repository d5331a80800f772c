//! Counts a table's values that would not load, and measures its rows, in one scan at the source.

use std::sync::Arc;

use twofold_binlog::table::qualified;
use twofold_proto::{catalog::schema::Schema, limits::VALUE_BYTES_MAX};
use twofold_sql_accounts::name::quoted;

use super::{Findings, Level};
use crate::{
    Result,
    inbound::{
        inventory::{SourceColumn, SourceTable},
        source::Source,
    },
};

// As in `docs/operating/sizing.md`.
const ROW_OVERHEAD: u64 = 40;
const INDEX_ENTRY_BYTES: u64 = 32;
const UNIQUE_ROW_BYTES: u64 = 80;

#[derive(Default)]
pub(super) struct Size {
    pub rows: u64,
    /// The memory on one replica.
    pub bytes: u64,
}

/// The condition for a value that would not load, and what is wrong with it.
fn objection(column: &SourceColumn) -> Option<(String, &'static str)> {
    let name = quoted(&column.name);
    Some(match &*column.data_type {
        "date" | "datetime" => (
            format!(
                "{name} + 0 <> 0 AND (YEAR({name}) = 0 OR DAY({name}) = 0 OR COALESCE(DAY({name}) > DAY(LAST_DAY({name})), TRUE))"
            ),
            "dates that do not exist, such as 2024-00-15",
        ),
        "enum" => (format!("{name} + 0 = 0"), "the empty error value of an ENUM"),
        _ if column.collation.starts_with("ascii") => {
            (format!("MD5({name}) <> MD5(CONVERT({name} USING utf8mb4))"), "bytes that are not ASCII")
        }
        "longtext" | "longblob" | "json" => {
            (format!("LENGTH({name}) > {VALUE_BYTES_MAX}"), "values of more than 64 MiB")
        }
        _ => return None,
    })
}

/// An expression for the bytes of a column's value.
fn length(column: &SourceColumn) -> String {
    match &*column.data_type {
        "tinyint" | "year" => "1".into(),
        "smallint" => "2".into(),
        "mediumint" | "int" | "float" | "date" => "4".into(),
        "bigint" | "double" | "decimal" | "bit" | "time" | "datetime" | "timestamp" => "8".into(),
        _ => format!("COALESCE(LENGTH({}) + 2, 1)", quoted(&column.name)),
    }
}

pub(super) async fn check(
    source: &mut Source,
    table: &SourceTable,
    schema: Option<&Arc<Schema>>,
    findings: &mut Findings,
) -> Result<Size> {
    let objections: Vec<_> =
        table.columns.iter().filter_map(|column| Some((column, objection(column)?))).collect();
    let counts = objections.iter().map(|(_, (condition, _))| format!("SUM({condition})"));
    let lengths = table.columns.iter().map(|column| format!("SUM({})", length(column)));
    let items: Vec<String> = ["COUNT(*)".into()].into_iter().chain(counts).chain(lengths).collect();
    let numbers: Vec<u64> =
        match source.rows(&format!("SELECT {} FROM {}", items.join(", "), qualified(&table.name))).await {
            Ok(rows) => rows.concat().iter().map(|text| text.parse().unwrap_or(0)).collect(),
            Err(error) if error.is_temporary => return Err(error),
            Err(error) => {
                findings.add(Level::Problem, format!("table `{}` cannot be read: {error}", table.name));
                return Ok(Size::default());
            }
        };
    let (rows, (counts, lengths)) = (numbers[0], numbers[1..].split_at(objections.len()));
    for ((column, (condition, problem)), count) in
        objections.iter().zip(counts).filter(|(_, count)| **count > 0)
    {
        let text = format!(
            "column `{}` of table `{}` has {problem}; rows: {count}; find them with WHERE {condition}",
            column.name, table.name
        );
        findings.add(Level::Problem, text);
    }
    let indexes = schema.iter().flat_map(|schema| &schema.indexes);
    let overhead: u64 =
        indexes.map(|index| INDEX_ENTRY_BYTES + if index.is_unique() { UNIQUE_ROW_BYTES } else { 0 }).sum();
    Ok(Size { rows, bytes: rows * (ROW_OVERHEAD + overhead) + lengths.iter().sum::<u64>() })
}

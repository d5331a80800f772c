//! Commands for rows.

use std::collections::BTreeMap;

use tonic::Code;
use twofold_expr::time_zone::TimeZone;
use twofold_grpc::v1::{
    self as pb, ColumnDefinition, ExecuteRequest, Operation, ScanRequest, TableDefinition, Value,
    operation::Kind,
};

use twofold_proto::error::counted;

use crate::client::Failure;

use super::{Client, describe, values};

/// The values of a primary key.
fn key(table: &TableDefinition, typed: &[String], zone: &TimeZone) -> Result<Vec<Value>, Failure> {
    let columns = &table.primary_key;
    if columns.len() != typed.len() {
        let (name, count) = (&table.name, counted(typed.len(), "value"));
        let columns = columns.join(", ");
        return Err(Failure(format!(
            "the primary key of table {name} is ({columns}), but you specified {count}"
        )));
    }
    columns.iter().zip(typed).map(|(column, text)| values::value(table, column, text, zone, false)).collect()
}

/// What an operation did; none if it needs a row and there is none.
async fn execute(client: &mut Client, table: &str, kind: Kind) -> Result<Option<pb::Result>, Failure> {
    let operations = vec![Operation { table: table.into(), kind: Some(kind) }];
    let answer = client.execute(ExecuteRequest { operations, ..ExecuteRequest::default() }).await;
    let results = match answer {
        Ok(answer) => answer.into_inner().results,
        Err(status) if status.code() == Code::NotFound => return Ok(None),
        Err(status) => return Err(status.into()),
    };
    let result = results.into_iter().next();
    result.map(Some).ok_or_else(|| Failure("the API node returned no result".into()))
}

fn print_row<'r>(
    row: impl Iterator<Item = (&'r ColumnDefinition, &'r Value)>,
    zone: &TimeZone,
    json: bool,
    separator: &str,
) {
    let row: Vec<_> =
        row.map(|(column, value)| (&*column.name, values::decoded(column, value, zone))).collect();
    let columns = row.iter().map(|(name, value)| (*name, value, values::shown(value)));
    match json {
        true => print!("{}", values::object(columns)),
        false => {
            let shown: Vec<String> = columns.map(|(name, _, value)| format!("{name}={value}")).collect();
            println!("{}", shown.join(separator));
        }
    }
}

pub(super) async fn get(
    client: &mut Client,
    name: &str,
    typed: &[String],
    json: bool,
) -> Result<bool, Failure> {
    let (table, zone) = describe(client, name).await?;
    let read = pb::Read { key: key(&table, typed, &zone)?, ..pb::Read::default() };
    let result = execute(client, name, Kind::Read(read)).await?.filter(|result| result.existed);
    let Some(row) = result.and_then(|result| result.row) else { return Ok(false) };
    let missing = Value::default();
    let values =
        table.columns.iter().map(|column| (column, row.columns.get(&column.name).unwrap_or(&missing)));
    print_row(values, &zone, json, "\n");
    Ok(true)
}

pub(super) async fn set(client: &mut Client, name: &str, columns: &[String]) -> Result<(), Failure> {
    let (table, zone) = describe(client, name).await?;
    let mut row = BTreeMap::new();
    for text in columns {
        let Some((column, typed)) = text.split_once('=') else {
            return Err(Failure(format!("'{text}': expected COLUMN=VALUE")));
        };
        if row.insert(column.to_string(), values::value(&table, column, typed, &zone, true)?).is_some() {
            return Err(Failure(format!("column {column} is specified more than once")));
        }
    }
    execute(client, name, Kind::Write(pb::Write { row, ..pb::Write::default() })).await?;
    Ok(())
}

pub(super) async fn delete(client: &mut Client, name: &str, typed: &[String]) -> Result<bool, Failure> {
    let (table, zone) = describe(client, name).await?;
    let delete = pb::Delete { key: key(&table, typed, &zone)?, ..pb::Delete::default() };
    Ok(execute(client, name, Kind::Delete(delete)).await?.is_some())
}

pub(super) async fn scan(client: &mut Client, table: String, limit: u64, json: bool) -> Result<(), Failure> {
    let (TableDefinition { columns, .. }, zone) = describe(client, &table).await?;
    let names = Some(pb::Columns { names: columns.iter().map(|column| column.name.clone()).collect() });
    let request = ScanRequest { table, limit, columns: names, ..ScanRequest::default() };
    let mut answers = client.scan(request).await?.into_inner();
    while let Some(answer) = answers.message().await? {
        answer.rows.iter().for_each(|row| print_row(columns.iter().zip(&row.values), &zone, json, " "));
    }
    Ok(())
}

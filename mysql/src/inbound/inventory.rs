//! Reads the definitions of the source's databases.

use std::collections::BTreeMap;

use twofold_binlog::{
    modes,
    table::{literal, qualified},
};
use twofold_sql::{bind::TableName, parse::text::quoted};

use super::{Scope, source::Source};
use crate::{Error, Result};

/// A column at the source.
#[derive(Clone, Debug)]
pub(super) struct SourceColumn {
    pub name: String,
    /// As in `information_schema.COLUMNS`.
    pub data_type: String,
}

/// A table at the source.
#[derive(Clone, Debug)]
pub(super) struct SourceTable {
    pub name: TableName,
    pub engine: String,
    /// The source's estimate.
    pub rows: u64,
    pub columns: Vec<SourceColumn>,
}

/// An object, and the statement that creates it.
#[derive(Clone, Debug)]
pub(super) struct Definition {
    /// As in `SHOW CREATE`.
    pub kind: String,
    pub name: TableName,
    pub statement: Result<String>,
    pub sql_mode: String,
    pub collation: String,
}

impl Definition {
    /// The statement that gives a session the settings under which it was created.
    pub fn settings(&self) -> String {
        let collation =
            if self.collation.starts_with("utf8") { literal(&self.collation) } else { "DEFAULT".into() };
        format!("SET sql_mode = {}, collation_connection = {collation}", literal(&self.sql_mode))
    }

    pub fn describe(&self) -> String {
        match &*self.kind {
            "DATABASE" => format!("database `{}`", self.name.database),
            kind => format!("{} `{}`", kind.to_lowercase(), self.name),
        }
    }
}

/// The existing databases in a scope.
pub(super) async fn databases(source: &mut Source, scope: &Scope) -> Result<Vec<String>> {
    Ok(source.rows("SHOW DATABASES").await?.concat().into_iter().filter(|name| scope.has(name)).collect())
}

pub(super) fn in_list(databases: &[String]) -> String {
    let literals: Vec<String> = databases.iter().map(|name| literal(name)).chain(["''".into()]).collect();
    format!("IN ({})", literals.join(","))
}

/// The rows of a table of `information_schema` that concern these databases. The first column must name the database.
async fn listed(
    source: &mut Source,
    columns: &str,
    table: &str,
    rest: &str,
    databases: &[String],
) -> Result<Vec<Vec<String>>> {
    let database = columns.split(',').next().unwrap_or_default();
    let sql = format!(
        "SELECT {columns} FROM information_schema.{table} WHERE {database} {} {rest}",
        in_list(databases)
    );
    // MariaDB ignores case in this comparison.
    Ok(source.rows(&sql).await?.into_iter().filter(|row| databases.contains(&row[0])).collect())
}

fn name_in(row: &[String]) -> TableName {
    TableName { database: row[0].clone(), table: row[1].clone() }
}

/// The tables of some databases, the largest first.
pub(super) async fn tables(source: &mut Source, databases: &[String]) -> Result<Vec<SourceTable>> {
    let mut columns: BTreeMap<TableName, Vec<SourceColumn>> = BTreeMap::new();
    let selected = "TABLE_SCHEMA, TABLE_NAME, COLUMN_NAME, DATA_TYPE";
    for row in listed(source, selected, "COLUMNS", "ORDER BY ORDINAL_POSITION", databases).await? {
        columns
            .entry(name_in(&row))
            .or_default()
            .push(SourceColumn { name: row[2].clone(), data_type: row[3].clone() });
    }
    let (selected, rest) = (
        "TABLE_SCHEMA, TABLE_NAME, ENGINE, TABLE_ROWS",
        "AND TABLE_TYPE <> 'VIEW' ORDER BY DATA_LENGTH DESC, 1, 2",
    );
    let table = |row: Vec<String>| SourceTable {
        columns: columns.remove(&name_in(&row)).unwrap_or_default(),
        name: name_in(&row),
        engine: row[2].clone(),
        rows: row[3].parse().unwrap_or(0),
    };
    Ok(listed(source, selected, "TABLES", rest, databases).await?.into_iter().map(table).collect())
}

/// The names of the scheduled events, which Twofold does not have.
pub(super) async fn events(source: &mut Source, databases: &[String]) -> Result<Vec<TableName>> {
    Ok(listed(source, "EVENT_SCHEMA, EVENT_NAME", "EVENTS", "", databases)
        .await?
        .iter()
        .map(|row| name_in(row))
        .collect())
}

/// The definitions of databases, tables, routines, views and triggers, in this order.
pub(super) async fn definitions(source: &mut Source, databases: &[String]) -> Result<Vec<Definition>> {
    let mut objects: Vec<Vec<String>> =
        databases.iter().map(|name| vec![name.clone(), String::new(), "DATABASE".into()]).collect();
    for (columns, table, rest) in [
        ("TABLE_SCHEMA, TABLE_NAME, 'TABLE'", "TABLES", "AND TABLE_TYPE <> 'VIEW' ORDER BY 1, 2"),
        ("ROUTINE_SCHEMA, ROUTINE_NAME, ROUTINE_TYPE", "ROUTINES", "ORDER BY 1, 2, 3"),
        ("TABLE_SCHEMA, TABLE_NAME, 'VIEW'", "TABLES", "AND TABLE_TYPE = 'VIEW' ORDER BY 1, 2"),
        ("TRIGGER_SCHEMA, TRIGGER_NAME, 'TRIGGER'", "TRIGGERS", "ORDER BY ACTION_ORDER, 1, 2"),
    ] {
        objects.extend(listed(source, columns, table, rest, databases).await?);
    }
    let mut definitions = Vec::new();
    for object in objects {
        definitions.push(definition(source, object[2].clone(), name_in(&object)).await?);
    }
    Ok(definitions)
}

async fn definition(source: &mut Source, kind: String, name: TableName) -> Result<Definition> {
    let shown = if kind == "DATABASE" { quoted(&name.database) } else { qualified(&name) };
    let (statement, sql_mode, collation) = match source.row(&format!("SHOW CREATE {kind} {shown}")).await {
        Err(error) if error.is_temporary => return Err(error),
        Err(error) => (Err(error), String::new(), String::new()),
        Ok([_, statement, _, collation, _]) if matches!(&*kind, "DATABASE" | "TABLE" | "VIEW") => {
            (Ok(statement), "NO_AUTO_VALUE_ON_ZERO".into(), collation)
        }
        Ok([_, _, statement, ..]) if statement.is_empty() => (
            Err(Error::new("the user may not read its definition; grant SELECT on *.*")),
            String::new(),
            String::new(),
        ),
        Ok([_, sql_mode, statement, _, collation]) => {
            (Ok(statement), modes::names(modes::bits(&sql_mode)), collation)
        }
    };
    Ok(Definition { kind, name, statement, sql_mode, collation })
}

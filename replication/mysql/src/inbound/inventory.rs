//! Lists the contents of databases, at the source or here.

use std::collections::BTreeMap;

use twofold_binlog::{
    object::{Kind, Object},
    read::Scope,
    table::literal,
};
use twofold_sql_accounts::name::TableName;

use super::Session;
use crate::Result;

/// A session of either side.
pub(super) type Server<'a> = &'a mut (dyn Session + 'static);

/// A column, as `information_schema.COLUMNS` has it.
#[derive(Clone, Debug)]
pub(super) struct SourceColumn {
    pub name: String,
    pub data_type: String,
    pub is_nullable: bool,
    /// Empty unless it holds text.
    pub collation: String,
}

/// A table, as `information_schema.TABLES` has it.
#[derive(Clone, Debug)]
pub(super) struct SourceTable {
    pub name: TableName,
    pub engine: String,
    /// The server's estimate.
    pub rows: u64,
    pub columns: Vec<SourceColumn>,
}

/// An object of a database.
#[derive(Clone, Debug)]
pub(super) struct Listed {
    pub object: Object,
    /// A trigger's table.
    pub table: Option<TableName>,
}

/// The existing databases in a scope.
pub(super) async fn databases(server: Server<'_>, scope: &Scope) -> Result<Vec<String>> {
    Ok(server.rows("SHOW DATABASES").await?.concat().into_iter().filter(|name| scope.has(name)).collect())
}

/// The rows of a table of `information_schema` that concern these databases. The first column must name the database.
pub(super) async fn listed(
    server: Server<'_>,
    columns: &str,
    table: &str,
    rest: &str,
    databases: &[String],
) -> Result<Vec<Vec<String>>> {
    let database = columns.split(',').next().unwrap_or_default();
    let literals: Vec<String> = databases.iter().map(|name| literal(name)).chain(["''".into()]).collect();
    let sql = format!(
        "SELECT {columns} FROM information_schema.{table} WHERE {database} IN ({}) {rest}",
        literals.join(",")
    );
    // MariaDB ignores case in this comparison.
    Ok(server.rows(sql).await?.into_iter().filter(|row| databases.contains(&row[0])).collect())
}

/// The name in the first two columns of such a row.
pub(super) fn name_in(row: &[String]) -> TableName {
    TableName { database: row[0].clone(), table: row[1].clone() }
}

/// The tables of some databases, the largest first.
pub(super) async fn tables(server: Server<'_>, databases: &[String]) -> Result<Vec<SourceTable>> {
    let mut columns: BTreeMap<TableName, Vec<SourceColumn>> = BTreeMap::new();
    let selected = "TABLE_SCHEMA, TABLE_NAME, COLUMN_NAME, DATA_TYPE, IS_NULLABLE, COLLATION_NAME";
    for row in listed(server, selected, "COLUMNS", "ORDER BY ORDINAL_POSITION", databases).await? {
        columns.entry(name_in(&row)).or_default().push(SourceColumn {
            name: row[2].clone(),
            data_type: row[3].clone(),
            is_nullable: row[4] == "YES",
            collation: row[5].clone(),
        });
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
    Ok(listed(server, selected, "TABLES", rest, databases).await?.into_iter().map(table).collect())
}

/// The next AUTO_INCREMENT value of each table that has one.
pub(super) async fn counters(server: Server<'_>, databases: &[String]) -> Result<BTreeMap<TableName, u64>> {
    let rows = listed(
        server,
        "TABLE_SCHEMA, TABLE_NAME, AUTO_INCREMENT",
        "TABLES",
        "AND AUTO_INCREMENT > 0",
        databases,
    )
    .await?;
    Ok(rows.iter().map(|row| (name_in(row), row[2].parse().unwrap_or(0))).collect())
}

pub(super) async fn tables_and_views(server: Server<'_>, databases: &[String]) -> Result<Vec<Object>> {
    let rows =
        listed(server, "TABLE_SCHEMA, TABLE_NAME, TABLE_TYPE", "TABLES", "ORDER BY 1, 2", databases).await?;
    let kind = |row: &[String]| if row[2] == "VIEW" { Kind::View } else { Kind::Table };
    Ok(rows.iter().map(|row| Object { kind: kind(row), name: name_in(row) }).collect())
}

/// Those of these databases that exist, and the objects in them that the user can see, in an order in which they can be created.
/// A view can precede the views that it reads.
pub(super) async fn objects(server: Server<'_>, databases: &[String]) -> Result<Vec<Listed>> {
    let existing = self::databases(server, &Scope::Named(databases.iter().cloned().collect())).await?;
    let plain =
        existing.iter().map(|name| Object::database(name)).chain(tables_and_views(server, databases).await?);
    let mut objects: Vec<Listed> = plain.map(|object| Listed { object, table: None }).collect();
    for (columns, table, rest) in [
        ("ROUTINE_SCHEMA, ROUTINE_NAME, ROUTINE_TYPE", "ROUTINES", "ORDER BY 1, 2, 3"),
        (
            "TRIGGER_SCHEMA, TRIGGER_NAME, 'TRIGGER', EVENT_OBJECT_TABLE",
            "TRIGGERS",
            "ORDER BY ACTION_ORDER, 1, 2",
        ),
        ("EVENT_SCHEMA, EVENT_NAME, 'EVENT'", "EVENTS", "ORDER BY 1, 2"),
    ] {
        for row in listed(server, columns, table, rest, databases).await? {
            // MariaDB's packages have kinds of their own, and SHOW CREATE PROCEDURE then reports them as unreadable.
            let object =
                Object { kind: Kind::from_keyword(&row[2]).unwrap_or(Kind::Procedure), name: name_in(&row) };
            let table = row.get(3).map(|table| TableName { database: row[0].clone(), table: table.clone() });
            objects.push(Listed { object, table });
        }
    }
    objects.sort_by_key(|listed| listed.object.kind);
    Ok(objects)
}

/// Whether a trigger, routine or view outside a scope names a database in it, and so may write there.
pub(super) async fn has_outside_writers(server: Server<'_>, scope: &Scope) -> Result<bool> {
    let Scope::Named(names) = scope else { return Ok(false) };
    let outside =
        self::databases(server, &Scope::All).await?.into_iter().filter(|name| !names.contains(name));
    let outside: Vec<String> = outside.collect();
    for (database, table, text) in [
        ("TRIGGER_SCHEMA", "TRIGGERS", "ACTION_STATEMENT"),
        ("ROUTINE_SCHEMA", "ROUTINES", "ROUTINE_DEFINITION"),
        ("TABLE_SCHEMA", "VIEWS", "VIEW_DEFINITION"),
    ] {
        let mentions: Vec<String> =
            names.iter().map(|name| format!("LOCATE(LOWER({}), LOWER({text})) > 0", literal(name))).collect();
        let rest = format!("AND ({} OR COALESCE({text}, '') = '') LIMIT 1", mentions.join(" OR "));
        if !listed(server, database, table, &rest, &outside).await?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

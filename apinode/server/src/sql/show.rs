//! SHOW and DESCRIBE.

use std::sync::Arc;

use twofold_apinode::sql::{
    bind::{Show, TableName, describe, show_create_with_counter},
    collation,
    error::{SqlError, codes},
    expression::evaluate::like,
    information::{self, View},
    parse::text::quoted,
    types::SqlType,
    value::Datum,
    wire::result::ResultColumn,
};
use twofold_proto::schema::{Schema, Table};

use super::{
    Stop,
    connections::process_columns,
    define::{database_collation, database_exists},
    output::Output,
    run::Runner,
};

pub(super) fn text_columns<const N: usize>(names: [&str; N]) -> Vec<ResultColumn> {
    names.map(|name| ResultColumn::computed(name, SqlType::Varchar(256))).into()
}

pub(super) fn is_like(name: &str, pattern: &Option<String>) -> bool {
    pattern.as_ref().is_none_or(|pattern| like(name, pattern, Some('\\'), collation::DEFAULT) == Some(true))
}

/// Matches the name of a database or a table, in which case counts.
fn is_named(name: &str, pattern: &Option<String>) -> bool {
    let exact = twofold_proto::collation::Collation::Binary;
    pattern.as_ref().is_none_or(|pattern| like(name, pattern, Some('\\'), exact) == Some(true))
}

/// What SHOW FULL COLUMNS tells, from the view `COLUMNS`: name, type, collation, NULL, key, default, extra, privileges, comment.
fn full_column_rows(table: &Table) -> Vec<Vec<Datum>> {
    const PLACES: [usize; 9] = [3, 15, 14, 6, 16, 5, 17, 18, 19];
    let rows = information::table_column_rows(&TableName::from_catalog(&table.name), table).into_iter();
    rows.map(|row| PLACES.map(|place| row[place].clone()).into()).collect()
}

/// What SHOW INDEX tells: a row for each column of each key.
fn index_rows(name: &TableName, schema: &Schema) -> Vec<Vec<Datum>> {
    let mut rows = information::statistics_rows(name, schema);
    for row in &mut rows {
        // Neither the catalog and its databases, nor what only the view tells.
        row.truncate(16);
        row.remove(4);
        row.drain(..2);
    }
    rows
}

fn column_titles(full: bool) -> Vec<ResultColumn> {
    match full {
        false => text_columns(["Field", "Type", "Null", "Key", "Default", "Extra"]),
        true => text_columns([
            "Field",
            "Type",
            "Collation",
            "Null",
            "Key",
            "Default",
            "Extra",
            "Privileges",
            "Comment",
        ]),
    }
}

async fn show_columns(
    table: &Table,
    pattern: &Option<String>,
    full: bool,
    output: &mut Output<'_>,
) -> Result<(), Stop> {
    let rows = if full { full_column_rows(table) } else { describe(table) };
    let rows = rows.into_iter().filter(|row| is_named(&row[0].text(), pattern));
    output.rows(&column_titles(full), rows).await
}

impl Runner {
    fn schema(&self, name: &TableName) -> Result<Arc<Schema>, SqlError> {
        let tables = self.handle().tables().newest();
        let missing = |_| SqlError::new(codes::NO_SUCH_TABLE, format!("Table '{name}' doesn't exist"));
        tables.table(&name.catalog()).cloned().map_err(missing)
    }

    /// Sends what SHOW tells, but for its end.
    pub(super) async fn show(&mut self, show: &Show, output: &mut Output<'_>) -> Result<(), Stop> {
        let one = |name: &str| vec![Datum::from(name)];
        match show {
            Show::Databases(pattern) => {
                let names = self.databases().await?;
                let names =
                    names.iter().filter(|(name, _)| is_named(name, pattern)).map(|(name, _)| one(name));
                output.rows(&text_columns(["Database"]), names).await
            }
            Show::Tables(database, pattern, full) => {
                if !database_exists(self.handle(), database).await? {
                    let text = format!("Unknown database '{database}'");
                    return Err(SqlError::new(codes::UNKNOWN_DATABASE, text).into());
                }
                let tables = self.handle().tables().newest();
                let views = tables.views().map(|view| (&*view.name, "VIEW"));
                let all = tables.names().map(|name| (name, "BASE TABLE")).chain(views);
                let mut names: Vec<(String, &str)> = all
                    .map(|(name, kind)| (TableName::from_catalog(name), kind))
                    .filter(|(name, _)| name.database == *database && is_named(&name.table, pattern))
                    .map(|(name, kind)| (name.table, kind))
                    .collect();
                names.sort_unstable();
                if database == information::DATABASE {
                    let own = View::names().into_iter().filter(|name| is_like(name, pattern));
                    names.extend(own.map(|name| (name.to_owned(), "SYSTEM VIEW")));
                }
                let mut columns = text_columns([&format!("Tables_in_{database}"), "Table_type"]);
                let width = 1 + usize::from(*full);
                columns.truncate(width);
                let rows = names.iter().map(|(name, kind)| {
                    [name.as_str(), kind][..width].iter().map(|text| Datum::from(*text)).collect()
                });
                output.rows(&columns, rows).await
            }
            Show::Columns(name, pattern, full) => {
                show_columns(&*self.schema(name)?, pattern, *full, output).await
            }
            Show::DescribeView(columns, pattern, full) => show_columns(columns, pattern, *full, output).await,
            Show::CreateView { name, statement, collation } => {
                let columns =
                    text_columns(["View", "Create View", "character_set_client", "collation_connection"]);
                let row = [name.as_str(), statement, information::views::CLIENT_CHARSET, collation]
                    .map(Datum::from);
                output.rows(&columns, [row.into()]).await
            }
            Show::ViewColumns(columns, pattern, full) => {
                let row = |(name, sql_type): &(String, SqlType)| {
                    let (name, kind) = (Datum::from(name.as_str()), Datum::Text(sql_type.to_string()));
                    let (yes, none) = (|| "YES".into(), || "".into());
                    match full {
                        false => vec![name, kind, yes(), none(), Datum::Null, none()],
                        true => {
                            let rest =
                                [Datum::Null, yes(), none(), Datum::Null, none(), "select".into(), none()];
                            [name, kind].into_iter().chain(rest).collect()
                        }
                    }
                };
                let columns = columns.iter().filter(|(name, _)| is_like(name, pattern));
                output.rows(&column_titles(*full), columns.map(row)).await
            }
            Show::CreateTable(name) => {
                let schema = self.schema(name)?;
                let counters = self.thread.server.counters.next_ids(self.handle(), [&*schema]).await?;
                let text = show_create_with_counter(&name.table, &schema, counters.get(&schema.id).copied());
                let row = vec![Datum::from(name.table.as_str()), Datum::Text(text)];
                output.rows(&text_columns(["Table", "Create Table"]), [row]).await
            }
            Show::CreateDatabase(name) => {
                if !database_exists(self.handle(), name).await? {
                    let text = format!("Unknown database '{name}'");
                    return Err(SqlError::new(codes::UNKNOWN_DATABASE, text).into());
                }
                let collation = database_collation(self.handle(), name).await?;
                let (charset, collation) = (collation::charset(collation).name, collation::name(collation));
                let name_there = quoted(name);
                let text = format!(
                    "CREATE DATABASE {name_there} DEFAULT CHARACTER SET {charset} COLLATE {collation}"
                );
                let row = vec![Datum::from(name.as_str()), Datum::Text(text)];
                output.rows(&text_columns(["Database", "Create Database"]), [row]).await
            }
            Show::Index(name) => {
                let rows = match self.handle().tables().newest().view(&name.catalog()) {
                    Some(_) => Vec::new(),
                    None => index_rows(name, &*self.schema(name)?),
                };
                let mut columns = text_columns(["Table"]);
                columns.push(ResultColumn::computed("Non_unique", SqlType::BIGINT));
                columns.extend(text_columns(["Key_name"]));
                columns.push(ResultColumn::computed("Seq_in_index", SqlType::BIGINT));
                columns.extend(text_columns(["Column_name", "Collation"]));
                columns.push(ResultColumn::computed("Cardinality", SqlType::BIGINT));
                columns.push(ResultColumn::computed("Sub_part", SqlType::BIGINT));
                columns.extend(text_columns(["Packed", "Null", "Index_type", "Comment", "Index_comment"]));
                output.rows(&columns, rows).await
            }
            Show::Variables(pattern) => {
                let flag = |name: &str, datum: Datum| match name {
                    "autocommit" | "transaction_read_only" | "foreign_key_checks" | "unique_checks" => {
                        if datum == Datum::Int(1) {
                            "ON".into()
                        } else {
                            "OFF".into()
                        }
                    }
                    _ => Datum::Text(datum.text()),
                };
                let rows = self.session.variables().into_iter().filter(|(name, _)| is_like(name, pattern));
                let rows: Vec<Vec<Datum>> =
                    rows.map(|(name, datum)| vec![name.into(), flag(name, datum)]).collect();
                output.rows(&text_columns(["Variable_name", "Value"]), rows).await
            }
            Show::Status(pattern) => {
                let [version, cipher] = self.cipher.clone().unwrap_or_default();
                let connections = self.thread.server.seats.taken().to_string();
                let known =
                    [("Ssl_cipher", cipher), ("Ssl_version", version), ("Threads_connected", connections)];
                let rows = known.into_iter().filter(|(name, _)| is_like(name, pattern));
                let rows: Vec<Vec<Datum>> =
                    rows.map(|(name, value)| vec![name.into(), Datum::Text(value)]).collect();
                output.rows(&text_columns(["Variable_name", "Value"]), rows).await
            }
            Show::Warnings => {
                let mut columns = text_columns(["Level"]);
                columns.push(ResultColumn::computed("Code", SqlType::UNSIGNED));
                columns.extend(text_columns(["Message"]));
                let rows = self.session.warnings.kept.iter().map(|(level, error)| {
                    vec![
                        level.name().into(),
                        Datum::UInt(error.number().into()),
                        Datum::Text(error.text.clone()),
                    ]
                });
                output.rows(&columns, rows.collect::<Vec<_>>()).await
            }
            Show::Processes(full) => {
                let rows = self.thread.server.connections.told(&self.session.identity, *full);
                output.rows(&process_columns(), rows).await
            }
        }
    }
}

//! SHOW and DESCRIBE, and the tables that describe the catalog and the cluster.

mod information_schema;
mod size_columns;
pub(super) mod sizes;
mod status;
mod system;

use std::{collections::BTreeSet, sync::Arc};

use twofold_expr::{
    collation,
    error::{SqlError, codes},
    expression::{Context, Level, pattern::matches_pattern},
    types::SqlType,
    value::Datum,
};
use twofold_proto::{catalog::schema::Schema, row::collation::Collation};
use twofold_sql_accounts::{
    name::{TableName, quoted},
    privilege::Privilege,
};
use twofold_sql_bind::{
    create_statement,
    information::{self, performance::Performance, privileges::restrict_columns},
    session::{SYSTEM_DATABASE, Session},
    system::table::SystemTable,
    tree::Show,
    with_local_defaults,
};
use twofold_sql_syntax::{GTID_VARIABLES, quoting::Quoting};
use twofold_sql_wire::result::ResultColumn;

use super::{
    Stop, counters,
    ddl::define::{check_database, database_collation},
    output::Output,
    run::Runner,
};

type Rows = Vec<Vec<Datum>>;

pub(crate) fn text_columns<const N: usize>(names: [&str; N]) -> Vec<ResultColumn> {
    names.map(|name| ResultColumn::computed(name, SqlType::Varchar(256))).into()
}

/// Whether a name matches the LIKE clause of SHOW. Without a clause, every name does.
pub fn is_like(name: &str, pattern: &Option<String>) -> bool {
    pattern
        .as_ref()
        .is_none_or(|pattern| matches_pattern(name, pattern, Some('\\'), Collation::AiCi) == Some(true))
}

/// Matches the name of a database or a table, in which case counts.
fn is_named(name: &str, pattern: &Option<String>) -> bool {
    pattern
        .as_ref()
        .is_none_or(|pattern| matches_pattern(name, pattern, Some('\\'), Collation::Binary) == Some(true))
}

/// The rows of SHOW COLUMNS, from those of the view `COLUMNS`.
fn column_rows(rows: Rows, pattern: &Option<String>, full: bool) -> Rows {
    // Name, type, collation, NULL, key, default, extra, privileges, comment.
    let places: &[usize] = if full { &[3, 15, 14, 6, 16, 5, 17, 18, 19] } else { &[3, 15, 6, 16, 5, 17] };
    let rows = rows.into_iter().filter(|row| is_like(&row[3].text(), pattern));
    rows.map(|row| places.iter().map(|place| row[*place].clone()).collect()).collect()
}

/// The rows of SHOW INDEX: those of the view `STATISTICS` without catalog and databases.
fn index_rows(mut rows: Rows) -> Rows {
    for row in &mut rows {
        row.remove(4);
        row.drain(..2);
    }
    rows
}

fn named_values(values: Vec<(&str, String)>, pattern: &Option<String>) -> Rows {
    let values = values.into_iter().filter(|(name, _)| is_like(name, pattern));
    values.map(|(name, value)| vec![name.into(), Datum::Text(value)]).collect()
}

/// Tables have no files to check or repair. Like MySQL's in-memory engines, this says so in a note.
fn maintenance_rows(operation: &str, tables: &[(TableName, bool)]) -> Rows {
    let mut rows = Vec::new();
    for (name, exists) in tables {
        let mut add = |kind: &str, text: String| {
            rows.push(vec![Datum::Text(name.to_string()), operation.into(), kind.into(), Datum::Text(text)]);
        };
        if *exists {
            add("note", format!("The storage engine for the table doesn't support {operation}"));
        } else {
            add("Error", format!("Table '{name}' doesn't exist"));
            add("status", "Operation failed".into());
        }
    }
    rows
}

fn diagnostics(session: &Session, errors_only: bool) -> impl Iterator<Item = Vec<Datum>> {
    let listed =
        session.warnings.kept.iter().filter(move |(level, _)| !errors_only || *level == Level::Error);
    listed.map(|(level, error)| {
        vec![level.name().into(), Datum::UInt(error.number().into()), Datum::Text(error.text.clone())]
    })
}

impl Runner {
    /// Sends the result of SHOW, except for its end.
    pub(crate) async fn show(
        &mut self,
        show: &Show,
        context: &Context<'_>,
        output: &mut Output<'_>,
    ) -> Result<(), Stop> {
        let rows = self.shown_rows(show, context).await?;
        output.rows(&show.columns(), rows).await
    }

    async fn shown_rows(&mut self, show: &Show, context: &Context<'_>) -> Result<Rows, SqlError> {
        let quoting = Quoting::from(self.session.sql_mode);
        let definition =
            |name: &str, statement: String| vec![name.into(), Datum::Text(quoting.shown(statement))];
        Ok(match show {
            Show::Where(show, condition) => {
                if matches!(**show, Show::Variables(_) | Show::GlobalVariables(_)) {
                    self.read_selected_gtids(condition, context).await?;
                }
                let mut rows = Vec::new();
                for row in Box::pin(self.shown_rows(show, context)).await? {
                    rows.extend(condition.holds(&row, context)?.then_some(row));
                }
                rows
            }
            Show::Databases(pattern) => {
                let mut names: BTreeSet<String> =
                    self.databases().await?.into_iter().map(|(name, _)| name).collect();
                match self.session.lists_system_database() {
                    true => names.insert(SYSTEM_DATABASE.into()),
                    false => names.remove(SYSTEM_DATABASE),
                };
                names
                    .into_iter()
                    .filter(|name| is_named(name, pattern))
                    .map(|name| vec![Datum::Text(name)])
                    .collect()
            }
            Show::Tables(database, ..)
                if database == SYSTEM_DATABASE && self.session.lists_system_database() =>
            {
                Vec::new()
            }
            Show::Tables(database, pattern, full) => self.table_rows(database, pattern, *full).await?,
            Show::Columns(name, pattern, full) => {
                let schema = self.schema(name)?;
                let mut rows = information::column_rows(name, &schema);
                rows.extend(self.dumped_expiry_columns(&[(name.clone(), schema)]).await?);
                if self.stored_name(name) == *name {
                    restrict_columns(&mut rows, &self.session.identity.grants);
                }
                column_rows(rows, pattern, *full)
            }
            Show::DescribeView(table, pattern, full) => {
                let mut rows = information::defined_column_rows(&TableName::from_catalog(&table.name), table);
                restrict_columns(&mut rows, &self.session.identity.grants);
                column_rows(rows, pattern, *full)
            }
            Show::ViewColumns(columns, pattern, full) => column_rows(
                information::computed_column_rows(&TableName::from_catalog(""), columns),
                pattern,
                *full,
            ),
            Show::CreateView { name, statement, collation } => {
                let mut row = definition(name, statement.clone());
                row.extend([information::views::CLIENT_CHARSET, collation].map(Datum::from));
                vec![row]
            }
            Show::CreateProgram(_, row) | Show::CreateEvent(row) => vec![row.clone()],
            Show::CreateTable(name) => {
                let schema = self.schema(name)?;
                let counters = counters::next_ids(self.handle(), [&*schema]).await?;
                let mut text = create_statement(
                    &name.table,
                    schema.table(),
                    counters.get(&schema.id).copied(),
                    &schema.constraints().declared,
                );
                let stored = self.stored_name(name);
                if stored != *name {
                    // The generated names of constraints begin with the table's hidden name.
                    text = text.replace(&stored.table, &name.table.replace('`', "``"));
                    text.insert_str("CREATE".len(), " TEMPORARY");
                }
                vec![definition(&name.table, text)]
            }
            Show::CreateDatabase(name) | Show::CreateDatabaseIfMissing(name) => {
                check_database(self.handle(), name).await?;
                let collation = database_collation(self.handle(), name).await?;
                let (charset, collation) = (collation::charset(collation).name, collation::name(collation));
                let condition =
                    if matches!(show, Show::CreateDatabase(_)) { "" } else { "/*!32312 IF NOT EXISTS*/ " };
                let text = format!(
                    "CREATE DATABASE {condition}{} DEFAULT CHARACTER SET {charset} COLLATE {collation}",
                    quoted(name)
                );
                vec![definition(name, text)]
            }
            Show::Index(name) => match self.handle().tables().view(&name.catalog()) {
                Some(_) if self.stored_name(name) == *name => Vec::new(),
                _ if name.database.eq_ignore_ascii_case(information::DATABASE) => Vec::new(),
                _ => index_rows(self.index_rows(name, &*self.schema(name)?).await?),
            },
            Show::Variables(pattern) | Show::GlobalVariables(pattern) => {
                if self.session.binary_log.is_some()
                    && GTID_VARIABLES.iter().any(|name| is_like(name, pattern))
                {
                    // Drivers list all variables when they connect, and must not wait for an epoch.
                    Box::pin(self.read_gtids(pattern.is_some())).await?;
                }
                match show {
                    Show::Variables(_) => named_values(self.session.shown_variables(), pattern),
                    _ => named_values(self.session.global_scope().shown_variables(), pattern),
                }
            }
            Show::Status(pattern, is_global) => self.status_rows(*is_global, pattern),
            Show::Warnings => diagnostics(&self.session, false).collect(),
            Show::Diagnostics { errors_only, range } => {
                let numbered = diagnostics(&self.session, *errors_only).zip(0..);
                numbered.filter(|(_, position)| range.contains(position)).map(|(row, _)| row).collect()
            }
            Show::LogStatus => Box::pin(self.log_status_rows()).await?,
            Show::LogFiles => Box::pin(self.log_file_rows()).await?,
            Show::Maintenance(operation, tables) => maintenance_rows(operation, tables),
            Show::Processes(full) => self.handle().processes(&self.session.identity, *full),
        })
    }

    fn schema(&self, name: &TableName) -> Result<Arc<Schema>, SqlError> {
        let tables = self.handle().tables();
        let missing = |_| SqlError::new(codes::NO_SUCH_TABLE, format!("Table '{name}' doesn't exist"));
        tables
            .table(&self.stored_name(name).catalog())
            .cloned()
            .map(|schema| with_local_defaults(schema, self.session.time_zone()))
            .map_err(missing)
    }

    async fn table_rows(
        &self,
        database: &str,
        pattern: &Option<String>,
        full: bool,
    ) -> Result<Rows, SqlError> {
        check_database(self.handle(), database).await?;
        let tables = self.handle().tables();
        let views = tables.views().map(|view| (&*view.name, "VIEW"));
        let all = tables.names().map(|name| (name, "BASE TABLE")).chain(views);
        let mut names: Vec<(String, &str)> = all
            .map(|(name, kind)| (TableName::from_catalog(name), kind))
            .filter(|(name, _)| self.session.identity.grants.shows_table(&name.database, &name.table))
            .filter(|(name, _)| name.database == database && is_named(&name.table, pattern))
            .map(|(name, kind)| (name.table, kind))
            .collect();
        names.sort_unstable();
        if database == information::DATABASE {
            let own = SystemTable::listed(information::DATABASE)
                .into_iter()
                .map(|(name, _)| name)
                .filter(|name| is_like(name, pattern));
            names.extend(own.map(|name| (name.to_owned(), "SYSTEM VIEW")));
        }
        let row = |(name, kind): (String, &str)| {
            [Datum::Text(name)].into_iter().chain(full.then(|| kind.into())).collect()
        };
        Ok(names.into_iter().map(row).collect())
    }

    /// The rows of a table of `performance_schema`.
    pub(crate) fn performance_rows(&self, table: Performance) -> Result<Rows, SqlError> {
        let values = match table {
            Performance::Digests => {
                // The texts are those of all users, as in the process list.
                self.session.require(Privilege::Process)?;
                return Ok(self.handle().digest_rows());
            }
            Performance::Status => return Ok(self.status_rows(false, &None)),
            Performance::SessionVariables => self.session.shown_variables(),
            Performance::GlobalVariables => self.session.global_scope().shown_variables(),
        };
        Ok(named_values(values, &None))
    }
}

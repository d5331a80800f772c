//! Gathers the rows of `information_schema`.

use twofold_expr::{
    error::SqlError,
    expression::{Context, tree::Expr},
    value::Datum,
};
use twofold_sql_accounts::name::{OWN_DATABASE, TableName};
use twofold_sql_bind::{
    information::{Catalog, View, performance::Performance, privileges, schemata_row},
    with_local_defaults,
};

use crate::{counters, run::Runner, show::size_columns as sizes};

impl Runner {
    /// The rows of a view. It leaves out tables whose names fail `filter`; the caller applies the rest of it.
    /// Columns that are costly to compute have values only if `is_read` is true for them.
    pub(crate) async fn view_rows(
        &mut self,
        view: View,
        is_read: &[bool],
        filter: Option<&Expr>,
        context: &Context<'_>,
    ) -> Result<Vec<Vec<Datum>>, SqlError> {
        let identity = &self.session.identity;
        match view {
            _ if view.is_empty() => return Ok(Vec::new()),
            View::Performance(table) => {
                if matches!(table, Performance::SessionVariables | Performance::GlobalVariables) {
                    Box::pin(self.read_gtids(false)).await?;
                    if let Some(filter) = filter {
                        self.read_selected_gtids(filter, context).await?;
                    }
                }
                return self.performance_rows(table);
            }
            View::Routines | View::Parameters | View::Triggers => {
                return self.rows_about_programs(view).await;
            }
            View::Events => return Box::pin(self.event_rows()).await,
            View::Processlist => return Ok(self.handle().processes(identity, true)),
            View::ApplicableRoles | View::EnabledRoles => return Box::pin(self.role_rows(view)).await,
            View::RoleEdges | View::DefaultRoles => {
                let users = Box::pin(self.visible_users()).await?;
                return Ok(users
                    .iter()
                    .flat_map(|(account, user)| privileges::membership_rows(view, account, &user.roles))
                    .collect());
            }
            View::UserPrivileges
            | View::SchemaPrivileges
            | View::TablePrivileges
            | View::TablesPriv
            | View::ColumnPrivileges
            | View::ColumnsPriv => {
                let accounts = Box::pin(self.visible_grants()).await?;
                return Ok(accounts
                    .iter()
                    .flat_map(|(account, grants)| privileges::rows(view, account, grants))
                    .collect());
            }
            View::Schemata => {
                return Ok(self
                    .databases()
                    .await?
                    .iter()
                    .map(|(name, collation)| schemata_row(name, *collation))
                    .collect());
            }
            _ => {}
        }
        let is_wanted = view.wanted_names(filter, context);
        let mut catalog = Catalog { databases: Vec::new(), tables: self.permitted_tables() };
        catalog.tables.retain(|(name, _)| is_wanted(name));
        for (_, schema) in &mut catalog.tables {
            *schema = with_local_defaults(schema.clone(), self.session.time_zone());
        }
        if sizes::reads_cardinality(view, is_read) {
            let mut rows = Vec::new();
            for (name, schema) in &catalog.tables {
                rows.extend(self.index_rows(name, schema).await?);
            }
            return Ok(rows);
        }
        if view == View::Tables {
            catalog.databases = self.databases().await?;
        }
        let tables = catalog.tables.iter().map(|(_, schema)| &**schema).filter(|_| view == View::Tables);
        let counters = counters::next_ids(self.handle(), tables).await?;
        let mut rows = view.rows_with_counters(&catalog, &counters);
        if sizes::reads_sizes(view, is_read) {
            let sizes = self.table_sizes(&catalog.tables).await;
            sizes::add_sizes(view, &mut rows, &sizes);
            if view == View::Partitions {
                for (rows, (name, schema)) in
                    rows.chunk_by_mut(|a, b| a[1..3] == b[1..3]).zip(&catalog.tables)
                {
                    if let Some((counts, size)) =
                        self.count_partitions(name, schema).await.zip(sizes.get(name))
                    {
                        sizes::add_partition_sizes(rows, &counts, *size);
                    }
                    self.breathe().await?;
                }
            }
        }
        if let Some(column) = sizes::position(view, "CREATE_TIME").filter(|column| is_read[*column]) {
            let times = self.creation_times(catalog.tables.iter().map(|(name, _)| name)).await;
            for row in &mut rows {
                if let Some(time) = times.get(&TableName { database: row[1].text(), table: row[2].text() }) {
                    row[column] = Datum::DateTime(self.session.time_zone().local(time - time % 1_000_000));
                }
            }
        }
        let reads_definition = sizes::reads_any(view, &["VIEW_DEFINITION"], is_read);
        rows.extend(self.rows_about_views(view, reads_definition, &is_wanted).await?);
        if view == View::Columns {
            rows.extend(self.dumped_expiry_columns(&catalog.tables).await?);
            let grants = &self.session.identity.grants;
            privileges::restrict_columns(&mut rows, grants);
            let is_shown = |name: &TableName| {
                name.database != OWN_DATABASE || grants.shows_table(OWN_DATABASE, &name.table)
            };
            rows.extend(View::own_column_rows(|name| is_shown(name) && is_wanted(name)));
        }
        Ok(rows)
    }
}

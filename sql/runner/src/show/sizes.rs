//! Gathers the row counts, sizes and cardinalities that `information_schema` reports.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use twofold_expr::{error::SqlError, value::Datum};
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    format::ClusterVersion,
    ids::{PartitionId, TableId},
    message::Subject,
};
use twofold_sql_accounts::name::TableName;
use twofold_sql_bind::{
    information::defined_column_rows, row_expiry, system::table_usage, tree::BoundTable,
    writes::partition_rows::partitions_of,
};
use twofold_sql_exec::{backend::Backend, table_statistics};

use crate::{
    ddl::partitions::qualified,
    run::Runner,
    show::size_columns::{self as sizes, TableSize},
};

/// Sizes are reused for this many times as long as it took to gather them, so small clusters report nearly current ones.
const LIFETIME_FACTOR: u32 = 20;
const LIFETIME_MAX: Duration = Duration::from_secs(60);

/// The sizes of all tables. Times are by the clock of the statistics.
#[derive(Debug, Default)]
pub struct Sizes {
    tables: BTreeMap<TableId, TableSize>,
    asked_at: Duration,
    expires: Duration,
}

impl Runner {
    /// The sizes of these tables. If the workers do not respond, they are older or missing.
    pub(crate) async fn table_sizes(
        &self,
        tables: &[(TableName, Arc<Schema>)],
    ) -> BTreeMap<TableName, TableSize> {
        let mut sizes = self.handle().sizes();
        // ANALYZE TABLE takes a new sample.
        let is_known = |(_, schema): &(TableName, Arc<Schema>)| {
            self.clock() < sizes.expires
                && sizes.tables.contains_key(&schema.id)
                && self.statistics(schema.id).is_none_or(|sample| sample.sampled_at <= sizes.asked_at)
        };
        if !tables.iter().all(is_known)
            && let Some(newer) = self.gather_sizes().await
        {
            sizes = Arc::new(newer);
            self.handle().store_sizes(sizes.clone());
        }
        tables
            .iter()
            .filter_map(|(name, schema)| Some((name.clone(), *sizes.tables.get(&schema.id)?)))
            .collect()
    }

    /// The rows of `COLUMNS` for the tables among these whose expiry times only a dump sees.
    pub(super) async fn dumped_expiry_columns(
        &self,
        tables: &[(TableName, Arc<Schema>)],
    ) -> Result<Vec<Vec<Datum>>, SqlError> {
        if !self.session.is_dumping || self.session.cluster_version < ClusterVersion::V25 {
            return Ok(Vec::new());
        }
        let reports = self.inspect(Some(Subject::ExpiringTables)).await?.reports;
        let mut expiring = BTreeSet::new();
        for (worker, report) in reports {
            let silent = || Error::new(ErrorCode::NotServing, format!("{worker} did not respond"));
            expiring.extend(report.ok_or_else(silent)?.expiring_tables);
        }
        let is_wanted =
            |schema: &Schema| expiring.contains(&schema.id) && !row_expiry::is_always_shown(schema.table());
        let row = |(name, schema): &(TableName, Arc<Schema>)| {
            defined_column_rows(name, &row_expiry::described(schema.table(), true)?).pop()
        };
        Ok(tables.iter().filter(|(_, schema)| is_wanted(schema)).filter_map(row).collect())
    }

    async fn gather_sizes(&self) -> Option<Sizes> {
        let (catalog, asked_at) = (self.handle().tables(), self.clock());
        let table = |name| Some((TableName::from_catalog(name), catalog.table(name).ok()?.clone()));
        let all: Vec<_> = catalog.names().filter_map(table).collect();
        let inspected = self.inspect(Some(Subject::Fragments(PartitionId(0)))).await.ok()?;
        let mut on_disk = BTreeMap::<TableId, u64>::new();
        if all.iter().any(|(_, schema)| schema.is_on_disk()) {
            let reports = self.inspect(Some(Subject::DiskTables)).await.ok()?.reports;
            for (table, cold) in reports.into_values().flatten().flat_map(|report| report.cold_rows) {
                *on_disk.entry(table).or_default() += cold.bytes;
            }
        }
        let size = |((_, schema), usage): (&(TableName, Arc<Schema>), _)| {
            let disk_bytes =
                [Some(schema.id), schema.parts()].iter().flatten().filter_map(|id| on_disk.get(id)).sum();
            (schema.id, TableSize::new(schema, &usage, disk_bytes, inspected.config.replicas.into()))
        };
        let tables = all.iter().zip(table_usage(&inspected, &all)).map(size).collect();
        let now = self.clock();
        Some(Sizes {
            tables,
            asked_at,
            expires: now + ((now - asked_at) * LIFETIME_FACTOR).min(LIFETIME_MAX),
        })
    }

    /// The number of rows in each logical partition or subpartition, by one scan; `None` if it is not known.
    pub(super) async fn count_partitions(&self, name: &TableName, schema: &Schema) -> Option<Vec<u64>> {
        let all = partitions_of(schema).ok()??;
        let (width, within) = match &all.subpartitions {
            Some(sub) => (sub.partitions.len(), sub.position().ok()?),
            None => (1, "0".into()),
        };
        let query = format!(
            "SELECT {} * {width} + {within}, COUNT(*) FROM {} GROUP BY 1",
            all.position().ok()?,
            qualified(name)
        );
        let mut counts = vec![0; all.partitions.len() * width];
        for row in self.assistant().collect(&query).await.ok()?.1.iter().filter(|row| !row[0].is_null()) {
            *counts.get_mut(row[0].to_i128()? as usize)? = row[1].to_i128()? as u64;
        }
        Some(counts)
    }

    /// A table's rows in `STATISTICS`, by the optimizer's sample. If that cannot be taken, the cardinalities are NULL.
    pub(crate) async fn index_rows(
        &mut self,
        name: &TableName,
        schema: &Schema,
    ) -> Result<Vec<Vec<Datum>>, SqlError> {
        // `schema` may have its defaults in the session's time zone, and would then not match the shared sample.
        let stored = self.handle().tables().with_id(schema.id).cloned();
        let statistics = match stored {
            Some(stored) => table_statistics(&BoundTable::new(name.clone(), None, stored), self).await.ok(),
            None => None,
        };
        self.breathe().await?;
        Ok(sizes::index_rows(name, schema, statistics.as_deref()))
    }
}

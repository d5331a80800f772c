//! Collects the statistics of tables. They are refreshed automatically, and by ANALYZE TABLE.

use std::{sync::Arc, time::Duration};

use twofold_cluster_client::query::{Query, QuerySource};
use twofold_expr::{
    batch::Batch,
    error::SqlError,
    expression::tree::Expr,
    program::{
        Reply,
        tree::{Output, Program},
    },
};
use twofold_sql_bind::tree::BoundTable;
use twofold_sql_plan::statistics::{TableStatistics, sample_shape};

use super::backend::Backend;

/// How long a row count is trusted.
const COUNT_LIFETIME: Duration = Duration::from_secs(1);
/// How long a sample is trusted while the row count stays about the same.
const SAMPLE_LIFETIME: Duration = Duration::from_secs(300);
/// The change of the row count that makes a sample obsolete.
const DRIFT_MAX: f64 = 0.1;

/// Statistics of a table that are recent enough.
pub async fn current(
    table: &BoundTable,
    backend: &mut dyn Backend,
) -> Result<Arc<TableStatistics>, SqlError> {
    let (schema, now) = (&table.schema, backend.clock());
    let known = backend.statistics(schema.id).filter(|known| {
        let is_same = known.schema.name == schema.name && known.schema.columns == schema.columns;
        is_same
            && known.schema.indexes.len() == schema.indexes.len()
            && now < known.sampled_at + SAMPLE_LIFETIME
    });
    match known {
        Some(known) if now < known.checked_at + COUNT_LIFETIME => Ok(known),
        Some(known) => {
            // Other sessions go on with the old statistics meanwhile.
            let mut checked = TableStatistics::clone(&known);
            checked.checked_at = now;
            backend.store_statistics(Arc::new(checked));
            let total = sample(table, &[], 0, backend).await?.1;
            let has_drifted = (total.max(1) as f64 - known.rows).abs() > DRIFT_MAX * known.rows;
            if has_drifted { analyze(table, backend).await } else { Ok(known) }
        }
        None => analyze(table, backend).await,
    }
}

/// Takes a new sample.
pub(super) async fn analyze(
    table: &BoundTable,
    backend: &mut dyn Backend,
) -> Result<Arc<TableStatistics>, SqlError> {
    let (columns, rows) = sample_shape(&table.schema);
    let (rows, total) = sample(table, &columns, rows, backend).await?;
    backend.pause().await?;
    let statistics =
        Arc::new(TableStatistics::new(table.schema.clone(), columns, rows, total, backend.clock()));
    backend.store_statistics(statistics.clone());
    Ok(statistics)
}

/// About so many committed rows, and the number of all.
async fn sample(
    table: &BoundTable,
    columns: &[u16],
    rows: usize,
    backend: &mut dyn Backend,
) -> Result<(Batch, u64), SqlError> {
    let (schema, mut all, mut total) = (table.schema.clone(), Batch::new(columns.len()), 0);
    let columns: Vec<_> = columns.iter().map(|column| (*column, table.sql_type((*column).into()))).collect();
    let output = Output::Rows(
        columns.iter().enumerate().map(|(at, (_, sql_type))| Expr::Column(at, *sql_type)).collect(),
    );
    let mut program = Vec::new();
    Program { columns, filter: vec![], key_filters: vec![], joins: vec![], output, strict: false }
        .encode(&mut program);
    let mut replies =
        backend.query(Query { schema, source: QuerySource::Sample { rows: rows as u32 }, program, limit: 0 });
    while let Some(reply) = replies.next(0).await? {
        let reply = Reply::decode(&reply)?;
        total += reply.examined;
        if !reply.rows.is_empty() {
            all.append(reply.rows);
        }
    }
    Ok((all, total))
}

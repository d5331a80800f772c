//! The default row as a record, and batches through a [`TypedTable`].

use twofold_client::{Cluster, Error, Record, TypedTable};
use twofold_proto::operation::OperationKind;

use super::{definers::name, rows::COLUMN_BYTES};

/// The size of a [`Row`] without its key.
pub const ROW_BYTES: usize = 25 * COLUMN_BYTES;

macro_rules! row {
    ($($column:ident)*) => {
        /// A row of [`super::rows::table`].
        #[derive(Record, Default)]
        pub struct Row {
            id: u64,
            $($column: u32),*
        }
    };
}

row!(c1 c2 c3 c4 c5 c6 c7 c8 c9 c10 c11 c12 c13 c14 c15 c16 c17 c18 c19 c20 c21 c22 c23 c24 c25);

/// Runs one batch of reads, inserts or writes, and describes each operation that has failed. `counter` makes a write change its row.
pub async fn run_batch(
    (cluster, table): (&Cluster, &TypedTable<Row>),
    kind: OperationKind,
    (keys, counter): (&[u64], u32),
) -> Vec<String> {
    let named = |error: Error| name(error.code());
    if kind == OperationKind::Read {
        let fault = |(key, row): (&u64, &Result<Option<Row>, Error>)| match row {
            Ok(Some(row)) if row.c1 == *key as u32 => None,
            Ok(Some(_)) => Some("wrong row returned".into()),
            Ok(None) => Some("row did not exist".into()),
            Err(error) => Some(named(error.clone())),
        };
        return match cluster.read_batch(table, keys.iter().map(|&key| [key])).await {
            Ok(rows) => keys.iter().zip(&rows).filter_map(fault).collect(),
            Err(error) => vec![named(error); keys.len()],
        };
    }
    let rows: Vec<Row> =
        keys.iter().map(|&id| Row { id, c1: id as u32, c25: counter, ..Row::default() }).collect();
    let written = match kind {
        OperationKind::Insert => cluster.insert_batch(table, &rows).await,
        _ => cluster.write_batch(table, &rows).await,
    };
    match written {
        Ok(results) => results.into_iter().filter_map(Result::err).map(named).collect(),
        Err(error) => vec![named(error); keys.len()],
    }
}

//! Table statistics: a row count, a uniform sample, and the numbers of distinct values estimated from it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use twofold_expr::{
    batch::Batch,
    expression::{Context, tree::Expr},
    key::KeyTable,
    value::Datum,
};
use twofold_proto::catalog::schema::{ColumnType, Schema};
use twofold_sql_bind::rewrite::conditions::{all_columns, fold};

/// The rows of a sample, if they fit [`SAMPLE_BYTES_MAX`].
const SAMPLE_ROWS: usize = 2048;
const SAMPLE_ROWS_MIN: usize = 128;
const SAMPLE_BYTES_MAX: usize = 4 << 20;
/// Longer text and binary columns are not sampled.
const SAMPLED_LENGTH_MAX: u32 = 1024;
/// An estimate from this many matching rows is precise enough.
const MATCHES_ENOUGH: usize = 64;

/// What the optimizer knows about a table.
#[derive(Clone, Debug)]
pub struct TableStatistics {
    /// The table as it was sampled.
    pub schema: Arc<Schema>,
    /// The number of rows when the sample was taken.
    pub rows: f64,
    /// When the sample was taken, and when the row count was last found to be close to `rows`, by the backend's clock.
    pub sampled_at: Duration,
    /// See `sampled_at`.
    pub checked_at: Duration,
    sample: Arc<Sample>,
}

#[derive(Debug)]
struct Sample {
    /// Ascending.
    columns: Vec<u16>,
    rows: Batch,
    bytes: usize,
    /// The distinct values of each sampled column and of each prefix of an index, by their sorted columns.
    distinct: BTreeMap<Vec<usize>, f64>,
}

/// The columns to sample, and the number of rows.
pub fn sample_shape(schema: &Schema) -> (Vec<u16>, usize) {
    let length = |column: &u16| match schema.columns[usize::from(*column)].column_type {
        ColumnType::Text { max_chars: length } | ColumnType::Binary { max_bytes: length } => length,
        _ => 0,
    };
    let columns: Vec<u16> =
        (0..schema.columns.len() as u16).filter(|column| length(column) <= SAMPLED_LENGTH_MAX).collect();
    let row_bytes: usize =
        columns.iter().map(|column| size_of::<Datum>() + length(column) as usize / 2).sum();
    (columns, (SAMPLE_BYTES_MAX / row_bytes.max(1)).clamp(SAMPLE_ROWS_MIN, SAMPLE_ROWS))
}

/// Estimates the distinct values among `total` rows from a sample, by the estimator of Haas and Stokes.
fn estimate_distinct(sample: &Batch, positions: &[usize], total: f64) -> f64 {
    let (mut keys, mut counts, mut key) = (KeyTable::new(positions.len()), Vec::<u32>::new(), Vec::new());
    for row in sample.rows() {
        key.clear();
        key.extend(positions.iter().map(|at| row[*at].clone()));
        let (number, _) = keys.insert(&key);
        counts.resize(keys.len(), 0);
        counts[number] += 1;
    }
    let (sampled, seen) = (sample.len() as f64, counts.len() as f64);
    let once = counts.iter().filter(|count| **count == 1).count() as f64;
    if sample.is_empty() {
        1.0
    } else {
        (sampled * seen / (sampled - once + once * sampled / total)).clamp(1.0, total)
    }
}

impl TableStatistics {
    /// From a sample of the columns that `sample_shape` names, out of `total` rows.
    pub fn new(
        schema: Arc<Schema>,
        columns: Vec<u16>,
        rows: Batch,
        total: u64,
        now: Duration,
    ) -> TableStatistics {
        let total = (total as f64).max(rows.len() as f64).max(1.0);
        let mut sets: Vec<Vec<u16>> = columns.iter().map(|column| vec![*column]).collect();
        for index in schema.indexes.iter().filter(|index| schema.search_index(index.id).is_none()) {
            let key = schema.key_columns(index);
            sets.extend((2..=key.len()).map(|length| key[..length].to_vec()));
        }
        let mut distinct = BTreeMap::new();
        for mut set in sets {
            set.sort_unstable();
            if let Ok(positions) =
                set.iter().map(|column| columns.binary_search(column)).collect::<Result<Vec<_>, _>>()
            {
                distinct.insert(
                    set.into_iter().map(usize::from).collect(),
                    estimate_distinct(&rows, &positions, total),
                );
            }
        }
        let sample = Arc::new(Sample { columns, bytes: rows.bytes(), rows, distinct });
        TableStatistics { schema, rows: total, sampled_at: now, checked_at: now, sample }
    }

    /// Whether the table had no rows. [`TableStatistics::rows`] is 1 even then.
    pub fn is_empty(&self) -> bool {
        self.rows <= 1.0 && self.sample.rows.is_empty()
    }

    /// Its memory.
    pub fn bytes(&self) -> usize {
        self.sample.bytes + size_of::<TableStatistics>() + 64 * self.sample.distinct.len()
    }

    /// The estimated number of distinct combinations of these columns.
    pub fn distinct(&self, columns: &[usize]) -> f64 {
        if is_unique(&self.schema, columns) {
            return self.rows;
        }
        // The largest measured combination among them, and the others as if they were independent.
        let measured =
            self.sample.distinct.iter().filter(|(set, _)| set.iter().all(|column| columns.contains(column)));
        let (known, count) =
            measured.max_by_key(|(set, _)| set.len()).map_or((&[][..], 1.0), |(set, count)| (set, *count));
        let alone = |column: &usize| {
            self.sample.distinct.get(&[*column][..]).copied().unwrap_or(self.rows / 10.0).max(1.0)
        };
        (count * columns.iter().filter(|column| !known.contains(column)).map(alone).product::<f64>())
            .min(self.rows)
    }

    /// Whether all columns of a condition are in the sample.
    pub(crate) fn can_estimate(&self, condition: &Expr) -> bool {
        all_columns(condition, |column| self.sample.columns.binary_search(&(column as u16)).is_ok())
    }

    /// The fraction of the sample for which all conditions hold. If no row matches, the result is at most `fallback`.
    pub(crate) fn sampled_fraction(&self, conditions: &[&Expr], fallback: f64, context: &Context<'_>) -> f64 {
        let position =
            |column: usize| self.sample.columns.binary_search(&(column as u16)).unwrap_or(usize::MAX);
        let placed = |condition: &&Expr| {
            fold(
                condition.with_columns(&|column, sql_type| Expr::Column(position(column), sql_type)),
                context,
            )
        };
        let conditions: Vec<Expr> = conditions.iter().map(placed).collect();
        let earlier = context.warnings.take();
        let (mut tested, mut matches) = (0, 0);
        for row in self.sample.rows.rows() {
            tested += 1;
            matches += usize::from(
                conditions.iter().all(|condition| condition.holds(row, context).unwrap_or(false)),
            );
            if matches >= MATCHES_ENOUGH && tested >= 4 * MATCHES_ENOUGH {
                break;
            }
        }
        context.warnings.replace(earlier);
        let tested = (tested as f64).max(1.0);
        if matches == 0 { fallback.min(0.5 / tested) } else { matches as f64 / tested }
    }
}

/// Whether no two rows have the same non-NULL values in these columns.
pub fn is_unique(schema: &Schema, columns: &[usize]) -> bool {
    let is_covered = |key: &[u16]| key.iter().all(|column| columns.contains(&usize::from(*column)));
    let mut unique =
        schema.indexes.iter().filter(|index| index.is_unique() && index.is_public() && !index.has_prefix());
    is_covered(&schema.primary_key) || unique.any(|index| is_covered(&index.columns))
}

//! Finds the rows of a table that have any of many key values, such as those of a join's other input.

use twofold_proto::{
    ids::PartitionId,
    index::EntryRange,
    key::{encode_key, hash_distribution_key},
    schema::ColumnType,
    value::Value,
};

use super::{
    access::{Choice, Held, held},
    range::{Bounds, bound, bounds_of, columns_of, equal_to},
    tree::Scan,
};
use crate::{error::SqlError, expression::Context, value::Datum};

/// The key or index through which rows are looked up.
#[derive(Clone, Debug)]
pub struct Lookup {
    /// The position of the index; `None` for the whole primary key.
    pub index: Option<usize>,
    /// Its leading columns, each with its value if the scan's own filter fixes it.
    prefix: Vec<(usize, Option<Value>)>,
    /// The bounds that the filter puts on the next column.
    bounds: Bounds,
    /// Whether a key determines its partition.
    pub is_routed: bool,
}

/// The places to read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Places {
    /// Encoded primary keys, ascending and distinct.
    Keys(Vec<Vec<u8>>),
    /// Disjoint ranges of the index at this position, ascending.
    Ranges(usize, Vec<(EntryRange, Option<PartitionId>)>),
}

impl Lookup {
    /// The best way to look rows up by these columns; `None` if no index begins with one of them.
    ///
    /// # Errors
    /// Those of the filter's constants.
    pub fn new(scan: &Scan, keyed: &[usize], context: &Context<'_>) -> Result<Option<Lookup>, SqlError> {
        let (table, filter) = (&scan.table, scan.filter.as_ref());
        let choice = Choice { ignored: &scan.hints.ignored, ..Choice::default() };
        let prefix = |columns: &mut dyn Iterator<Item = usize>| {
            let mut prefix = Vec::new();
            for column in columns {
                if keyed.contains(&column) && table.schema.columns[column].column_type != ColumnType::Bool {
                    prefix.push((column, None));
                    continue;
                }
                match equal_to(table, column, filter, context)? {
                    Some(mut values) if values.len() == 1 => prefix.push((column, values.pop())),
                    _ => break,
                }
            }
            Ok::<_, SqlError>(Some(prefix).filter(|prefix| prefix.iter().any(|(_, fixed)| fixed.is_none())))
        };
        let lookup = |index, prefix: Vec<(usize, Option<Value>)>, bounds| {
            let is_known = |column: &u16| prefix.iter().any(|(known, _)| *known == usize::from(*column));
            Lookup { index, is_routed: table.schema.distribution_key.iter().all(is_known), prefix, bounds }
        };
        let key = &table.schema.primary_key;
        if choice.allows_key(table)
            && let Some(prefix) = prefix(&mut key.iter().map(|column| usize::from(*column)))?
            && prefix.len() == key.len()
        {
            return Ok(Some(lookup(None, prefix, Bounds::default())));
        }
        let mut best: Option<Lookup> = None;
        for (position, index) in
            table.schema.indexes.iter().enumerate().filter(|(at, _)| choice.allows_exact(table, *at))
        {
            let Some(prefix) = prefix(&mut columns_of(table, index))? else { continue };
            let next = columns_of(table, index).nth(prefix.len());
            let bounds = next.map(|column| bounds_of(table, column, filter, context)).transpose()?;
            let found = lookup(Some(position), prefix, bounds.unwrap_or_default());
            let worth = |lookup: &Lookup| (-lookup.rows_per_key(scan), lookup.prefix.len(), lookup.is_routed);
            if best.as_ref().is_none_or(|best| worth(&found) > worth(best)) {
                best = Some(found);
            }
        }
        Ok(best)
    }

    /// The columns that the keys supply.
    pub fn keyed(&self) -> impl Iterator<Item = usize> + '_ {
        self.prefix.iter().filter(|(_, fixed)| fixed.is_none()).map(|(column, _)| *column)
    }

    /// The estimated number of rows that one key reads.
    pub fn rows_per_key(&self, scan: &Scan) -> f64 {
        let columns: Vec<usize> = self.prefix.iter().map(|(column, _)| *column).collect();
        scan.statistics.as_ref().map_or(1.0, |statistics| statistics.rows / statistics.distinct(&columns))
    }

    /// The places of the rows with these keys, each of which gives the value of a keyed column.
    /// `None` if a value may equal several stored ones.
    pub fn places<'k>(
        &self,
        scan: &Scan,
        keys: impl Iterator<Item = impl Fn(usize) -> &'k Datum>,
        partitions: u16,
    ) -> Option<Places> {
        let schema = &scan.table.schema;
        let (mut encoded, mut ranges, mut values) = (Vec::new(), Vec::new(), Vec::new());
        'keys: for key in keys {
            values.clear();
            for (column, fixed) in &self.prefix {
                match fixed.clone().map_or_else(|| held(&scan.table, *column, key(*column)), Held::Value) {
                    Held::Value(value) => values.push(value),
                    Held::Nothing => continue 'keys,
                    Held::Several => return None,
                }
            }
            // A value that does not fit its column is in no row.
            let Some(index) = self.index else {
                let mut bytes = Vec::new();
                encoded.extend(encode_key(schema, &values, &mut bytes).ok().map(|()| bytes));
                continue;
            };
            let (lower, upper) = (bound(&self.bounds.lower), bound(&self.bounds.upper));
            let Ok(range) = EntryRange::new(schema, &schema.indexes[index], &values, lower, upper) else {
                continue;
            };
            if !range.is_empty() {
                ranges.push((range, self.partition(scan, &values, partitions)));
            }
        }
        encoded.sort_unstable();
        encoded.dedup();
        ranges.sort_unstable_by(|(a, _), (b, _)| a.from.cmp(&b.from));
        ranges.dedup();
        Some(self.index.map_or(Places::Keys(encoded), |index| Places::Ranges(index, ranges)))
    }

    fn partition(&self, scan: &Scan, values: &[Value], partitions: u16) -> Option<PartitionId> {
        let schema = self.is_routed.then_some(&scan.table.schema)?;
        let value = |column: &u16| {
            let position = self.prefix.iter().position(|(known, _)| *known == usize::from(*column))?;
            Some(values[position].borrowed())
        };
        let key: Vec<_> = schema.distribution_key.iter().map(value).collect::<Option<_>>()?;
        Some(hash_distribution_key(schema, &key).ok()?.partition(partitions))
    }
}

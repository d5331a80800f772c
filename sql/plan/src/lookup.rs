//! Finds the rows of a table that have any of many key values, such as those of a join's other input.

use twofold_expr::{
    error::SqlError,
    expression::{Context, tree::Expr},
    value::Datum,
};
use twofold_proto::{
    catalog::{schema::ColumnType, unique::encode_entry_key},
    ids::PartitionId,
    row::{
        index::EntryRange,
        key::{encode_key, hash_distribution_key},
        value::Value,
    },
};

use super::{
    access_path::{Choice, Held, Unique, held},
    operators::Scan,
    range::columns_of,
    span::{Bounds, Restrictor, bound},
};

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
    /// Whether a key determines an entry of a unique index.
    pub is_unique: bool,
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
    pub fn for_scan(scan: &Scan, keyed: &[usize], context: &Context<'_>) -> Result<Option<Lookup>, SqlError> {
        let (table, conjuncts) = (&scan.table, scan.filter.as_ref().map(Expr::conjuncts).unwrap_or_default());
        let choice = Choice { ignored: &scan.hints.ignored, ..Choice::default() };
        let prefix = |columns: &mut dyn Iterator<Item = usize>| {
            let mut prefix = Vec::new();
            for column in columns {
                if keyed.contains(&column) && table.schema.columns[column].column_type != ColumnType::Bool {
                    prefix.push((column, None));
                    continue;
                }
                match (Restrictor { table, column, context }).values(conjuncts)? {
                    Some(mut values) if values.len() == 1 => prefix.push((column, values.pop())),
                    _ => break,
                }
            }
            Ok::<_, SqlError>(Some(prefix).filter(|prefix| prefix.iter().any(|(_, fixed)| fixed.is_none())))
        };
        let lookup = |index: Option<usize>, prefix: Vec<(usize, Option<Value>)>, bounds| {
            let is_known = |column: &u16| prefix.iter().any(|(known, _)| *known == usize::from(*column));
            let is_routed = table.schema.distribution_key.iter().all(is_known);
            // Rows with a NULL have no such entry.
            let is_unique = index.map(|at| &table.schema.indexes[at]).is_some_and(|index| {
                index.is_unique()
                    && !index.has_prefix()
                    && index.columns.len() == prefix.len()
                    && prefix.iter().all(|(_, fixed)| *fixed != Some(Value::Null))
            });
            Lookup { index, is_routed, is_unique, prefix, bounds }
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
            let bounds =
                next.map(|column| Restrictor { table, column, context }.bounds(conjuncts)).transpose()?;
            let found = lookup(Some(position), prefix, bounds.unwrap_or_default());
            let worth =
                |lookup: &Lookup| (-lookup.matches_per_key(scan), lookup.prefix.len(), lookup.is_routed);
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
    pub(crate) fn matches_per_key(&self, scan: &Scan) -> f64 {
        let columns: Vec<usize> = self.prefix.iter().map(|(column, _)| *column).collect();
        scan.statistics.as_ref().map_or(1.0, |statistics| statistics.rows / statistics.distinct(&columns))
    }

    /// The places of the rows with these keys, each of which gives the value of a keyed column.
    /// `None` if a value may equal several stored ones.
    pub fn places_of<'k>(
        &self,
        scan: &Scan,
        keys: impl Iterator<Item = impl Fn(usize) -> &'k Datum>,
        partitions: u16,
    ) -> Option<Places> {
        let schema = &scan.table.schema;
        let (mut encoded, mut ranges, mut values) = (Vec::new(), Vec::new(), Vec::new());
        for key in keys {
            if !self.fill(scan, key, &mut values)? {
                continue;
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

    /// Like [`Lookup::places_of`], but the entries of its unique index.
    pub fn entries<'k>(
        &self,
        scan: &Scan,
        keys: impl Iterator<Item = impl Fn(usize) -> &'k Datum>,
    ) -> Option<Unique> {
        let (schema, index) = (&scan.table.schema, self.index?);
        let (mut entries, mut values) = (Vec::new(), Vec::new());
        for key in keys {
            let mut entry = Vec::new();
            if self.fill(scan, key, &mut values)?
                && let Ok(true) =
                    encode_entry_key(schema, &schema.indexes[index], values.drain(..), &mut entry)
            {
                entries.push(entry);
            }
        }
        entries.sort_unstable();
        entries.dedup();
        Some(Unique { index, entries })
    }

    /// Sets the values of the leading columns for a key. Returns whether a row can have them, or `None` if they are ambiguous.
    fn fill<'k>(
        &self,
        scan: &Scan,
        key: impl Fn(usize) -> &'k Datum,
        values: &mut Vec<Value>,
    ) -> Option<bool> {
        values.clear();
        for (column, fixed) in &self.prefix {
            match fixed.clone().map_or_else(|| held(&scan.table, *column, key(*column)), Held::Value) {
                Held::Value(value) => values.push(value),
                Held::Nothing => return Some(false),
                Held::Several => return None,
            }
        }
        Some(true)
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

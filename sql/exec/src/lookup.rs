//! The keys that a join passes to the scans of its other input.

use std::rc::Rc;

use twofold_expr::{
    batch::Batch,
    bloom::BloomFilter,
    error::SqlError,
    expression::tree::Expr,
    key::{self, Fold},
    program::tree::KeyFilter,
    value::Datum,
};
use twofold_proto::row::collation::Collation;
use twofold_sql_bind::rewrite::conditions::column;
use twofold_sql_plan::{
    access_path::has_collation,
    estimate,
    lookup::{Lookup, Places},
    operators::{ColumnId, Scan},
};

use super::{Env, read::Path};

/// The combinations of values that some columns must have.
#[derive(Clone)]
pub(super) struct KeySet {
    pub parts: Vec<KeyPart>,
    /// One row for each key. None of the values is NULL.
    pub values: Rc<Batch>,
    /// The number of keys. For EXPLAIN it is an estimate, and `values` is empty.
    pub count: f64,
}

#[derive(Clone, Copy)]
pub(super) struct KeyPart {
    pub id: ColumnId,
    pub collation: Collation,
    /// The column of [`KeySet::values`].
    pub position: usize,
}

/// Keeps the parts of key sets that are true or false for whole groups with these keys. `columns` are the IDs of the row.
pub(super) fn through_groups(
    mut sets: Vec<KeySet>,
    keys: &[(Expr, Fold)],
    columns: &[ColumnId],
) -> Vec<KeySet> {
    let is_key = |part: &KeyPart| {
        keys.iter().any(|(key, folding)| {
            column(key).is_some_and(|at| columns[at] == part.id) && folding.implies_equality(part.collation)
        })
    };
    sets.iter_mut().for_each(|set| set.parts.retain(is_key));
    sets
}

/// A lookup that was chosen for a scan.
pub(super) struct Chosen {
    pub lookup: Lookup,
    pub path: Path,
    /// The position of the key set, if the lookup finds only rows that are in it.
    pub exhausts: Option<usize>,
}

impl KeySet {
    /// Its parts that are columns of this scan, with the table's numbers for them.
    fn parts_of<'a>(&'a self, scan: &'a Scan) -> impl Iterator<Item = (usize, &'a KeyPart)> + Clone {
        self.parts.iter().filter_map(|part| Some((scan.column(part.id)?, part)))
    }

    /// A test of the rows that a scan reads; `None` if it would discard too few of them.
    pub fn filter(&self, scan: &Scan) -> Option<KeyFilter> {
        let parts: Vec<(usize, &KeyPart)> = self.parts_of(scan).collect();
        let columns: Vec<usize> = parts.iter().map(|(column, _)| *column).collect();
        let distinct = scan.statistics.as_ref().map_or(f64::MAX, |statistics| statistics.distinct(&columns));
        let is_selective = self.count < 0.7 * distinct || self.count <= 1024.0;
        if parts.is_empty() || self.values.len() > BloomFilter::KEYS_MAX || !is_selective {
            return None;
        }
        let mut values = Vec::with_capacity(parts.len());
        for (column, part) in &parts {
            let position = scan.read.binary_search(&(*column as u16)).ok()?;
            values.push(Expr::Column(position, scan.table.sql_type(*column)).sort_key_by(part.collation));
        }
        let (mut filter, mut key) = (BloomFilter::new(self.values.len()), Vec::<Datum>::new());
        for row in self.values.rows() {
            key.clear();
            key.extend(parts.iter().map(|(_, part)| row[part.position].folded_by(part.collation)));
            filter.insert(key::hash(&key));
        }
        Some(KeyFilter { values, filter })
    }
}

/// The lookup of one of the key sets, if it is cheaper than the scan's own access path.
/// `batched` is whether many ranges can travel in one request.
pub(super) fn choose(
    scan: &Scan,
    sets: &[KeySet],
    batched: bool,
    env: &Env<'_>,
) -> Result<Option<Chosen>, SqlError> {
    let mut best: Option<(f64, usize, Lookup)> = None;
    for (position, set) in sets.iter().enumerate() {
        let indexable =
            set.parts_of(scan).filter(|(column, part)| has_collation(&scan.table, *column, part.collation));
        let columns: Vec<usize> = indexable.map(|(column, _)| column).collect();
        let Some(lookup) = Lookup::for_scan(scan, &columns, &env.context)? else { continue };
        let cost = estimate::lookups(scan, &lookup, set.count, batched);
        // A few lookups are always worthwhile: the statistics may be stale, and a scan would lock more.
        let is_cheaper =
            scan.hints.force || cost < estimate::own_access_with_keys(scan).max(estimate::REQUEST);
        if is_cheaper && best.as_ref().is_none_or(|(least, ..)| cost < *least) {
            best = Some((cost, position, lookup));
        }
    }
    let Some((_, position, lookup)) = best else { return Ok(None) };
    let set = &sets[position];
    let mut positions = vec![0; scan.table.columns.len()];
    for (column, part) in
        set.parts_of(scan).filter(|(column, part)| has_collation(&scan.table, *column, part.collation))
    {
        positions[column] = part.position;
    }
    let positions = &positions;
    let keys = set.values.rows().map(|row| move |column: usize| &row[positions[column]]);
    let exhausts = (lookup.keyed().count() >= set.parts_of(scan).count()).then_some(position);
    let path = match lookup.is_unique && !batched {
        true => lookup.entries(scan, keys).map(Path::Unique),
        false => lookup.places_of(scan, keys, env.backend.cluster().partitions).map(|places| match places {
            Places::Keys(keys) => Path::Keys(keys),
            Places::Ranges(index, ranges) => Path::Ranges { index, ranges, descending: false },
        }),
    };
    Ok(path.map(|path| Chosen { lookup, path, exhausts }))
}

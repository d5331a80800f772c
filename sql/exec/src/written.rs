//! The keys that a transaction has written. Scans and snapshots see only committed rows, so these rows are read by key instead.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    ops::Bound,
    rc::Rc,
};

use twofold_cluster_client::request::Results;
use twofold_expr::error::{SqlError, codes};
use twofold_proto::{
    catalog::{constraint::CascadedRow, schema::Schema},
    ids::TableId,
    operation::{Operation, range_write::RangeResult, result::ResultRef, routine::RoutineResult},
    row::index::EntryRange,
    wire::Reader,
};

/// The memory of one transaction's keys.
const BYTES_MAX: usize = 256 << 20;
/// The memory of one key beside its bytes.
const KEY_OVERHEAD: usize = 96;

/// The keys that a transaction has written.
#[derive(Debug)]
pub struct Written {
    /// The position of each key in `log`.
    keys: BTreeMap<TableId, BTreeMap<Rc<[u8]>, usize>>,
    /// Each key with the number of the request that first wrote it, in that order.
    log: Vec<(u32, TableId, Rc<[u8]>)>,
    /// The tables with keys that did not fit, each with the number of the first request that wrote such a key.
    incomplete: BTreeMap<TableId, u32>,
    free_bytes: usize,
}

impl Default for Written {
    fn default() -> Written {
        Written::with_capacity(BYTES_MAX)
    }
}

impl Written {
    fn with_capacity(free_bytes: usize) -> Written {
        Written { keys: BTreeMap::new(), log: Vec::new(), incomplete: BTreeMap::new(), free_bytes }
    }

    /// Records only which tables are written. This suffices for a transaction of one statement, which starts no scan after a write.
    pub fn tables_only() -> Written {
        Written::with_capacity(0)
    }

    /// Records the rows that a successful request has changed. Requests are numbered in ascending order.
    pub fn record(&mut self, request: u32, operations: &[Operation], results: &Results) {
        for (operation, result) in operations.iter().zip(results.iter()) {
            if !operation.kind.writes() {
                continue;
            }
            let result = result.unwrap_or_default();
            let mut reader = Reader::new(result, "result");
            if ResultRef::parse(&mut reader).is_ok_and(|parsed| !parsed.head.changed) {
                continue;
            }
            self.insert(request, operation.table, &operation.key);
            if !reader.is_empty() {
                self.record_cascaded(request, result);
            }
        }
    }

    fn record_cascaded(&mut self, request: u32, result: &[u8]) {
        for CascadedRow { table, key } in CascadedRow::all(result) {
            match key {
                Some(key) => self.insert(request, table, key),
                None => _ = self.incomplete.entry(table).or_insert(request),
            }
        }
    }

    /// Like [`Written::record`] for a range write, given its result both decoded and encoded.
    pub fn record_range_write(&mut self, request: u32, table: TableId, result: &RangeResult, encoded: &[u8]) {
        if result.keys.len() < result.found as usize {
            self.incomplete.entry(table).or_insert(request);
        }
        result
            .keys
            .iter()
            .filter(|(_, has_changed)| *has_changed)
            .for_each(|(key, _)| self.insert(request, table, key));
        self.record_cascaded(request, encoded);
    }

    /// Like [`Written::record`] for a routine, whose first statement has this number. No undo can begin between its statements.
    pub fn record_routine(&mut self, request: u32, result: RoutineResult<'_>) {
        result.changes().for_each(|write| self.insert(request, write.table, write.key));
    }

    pub(super) fn insert(&mut self, request: u32, table: TableId, key: &[u8]) {
        let Some(free_bytes) = self.free_bytes.checked_sub(key.len() + KEY_OVERHEAD) else {
            if !self.contains(table, key) {
                self.incomplete.entry(table).or_insert(request);
            }
            return;
        };
        if let Entry::Vacant(entry) = self.keys.entry(table).or_default().entry(key.into()) {
            self.free_bytes = free_bytes;
            self.log.push((request, table, entry.key().clone()));
            entry.insert(self.log.len() - 1);
        }
    }

    /// Forgets the writes of this request and all later ones.
    pub fn undo(&mut self, from: u32) {
        self.incomplete.retain(|_, request| *request < from);
        let kept = self.log.partition_point(|(request, ..)| *request < from);
        for (_, table, key) in self.log.drain(kept..) {
            self.keys.entry(table).or_default().remove(&key);
            self.free_bytes += key.len() + KEY_OVERHEAD;
        }
    }

    /// A deliberate fault: moves the keys of this request before all others, as if they had been written before any scan began.
    #[cfg(feature = "mutations")]
    pub fn put_first(&mut self, request: u32) {
        let earlier = self.log.partition_point(|(of, ..)| *of < request);
        if earlier == self.log.len() {
            return;
        }
        self.log.rotate_left(earlier);
        for (position, (of, table, key)) in self.log.iter_mut().enumerate() {
            *of = request;
            self.keys.entry(*table).or_default().insert(key.clone(), position);
        }
    }

    /// Fails with 1197 unless all written keys of the table are known.
    pub(super) fn check_complete(&self, table: &Schema) -> Result<(), SqlError> {
        if !self.incomplete.contains_key(&table.id) {
            return Ok(());
        }
        let text = format!(
            "cannot search table `{}`: this transaction has written too many of its rows; commit it first",
            table.name
        );
        Err(SqlError::new(codes::TRANSACTION_TOO_LARGE, text))
    }

    /// Whether this key is known to be written.
    pub(super) fn contains(&self, table: TableId, key: &[u8]) -> bool {
        self.keys.get(&table).is_some_and(|keys| keys.contains_key(key))
    }

    /// Whether the row of this key, or any row of the table, may have been written.
    pub fn may_include(&self, table: TableId, key: Option<&[u8]>) -> bool {
        self.incomplete.contains_key(&table)
            || self
                .keys
                .get(&table)
                .is_some_and(|keys| key.map_or(!keys.is_empty(), |key| keys.contains_key(key)))
    }

    /// The number of written rows of a table, unless some of their keys are unknown.
    pub(super) fn count(&self, table: TableId) -> Option<usize> {
        (!self.incomplete.contains_key(&table)).then(|| self.keys.get(&table).map_or(0, BTreeMap::len))
    }

    /// A mark that separates the keys written so far from later ones.
    pub(super) fn mark(&self) -> usize {
        self.log.len()
    }

    /// The keys of a range that were written before `mark` and are greater than `after`, ascending.
    pub(super) fn in_range<'w>(
        &'w self,
        table: TableId,
        range: &'w EntryRange,
        after: Option<&'w [u8]>,
        mark: usize,
    ) -> impl Iterator<Item = &'w [u8]> {
        let start = match after {
            Some(after) if *after >= *range.from => Bound::Excluded(after),
            _ => Bound::Included(&range.from[..]),
        };
        let keys = self.keys.get(&table).map(|keys| keys.range::<[u8], _>((start, Bound::Unbounded)));
        keys.into_iter()
            .flatten()
            .take_while(|(key, _)| range.contains(key))
            .filter(move |(_, position)| **position < mark)
            .map(|(key, _)| &**key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const T: TableId = TableId(1);
    const U: TableId = TableId(2);

    #[test]
    fn undo_forgets_only_keys_that_were_first_written_later() {
        let mut written = Written::default();
        written.insert(1, T, b"a");
        written.insert(2, T, b"a");
        written.insert(2, U, b"b");
        written.undo(2);
        assert!(written.contains(T, b"a") && !written.may_include(U, None));
        written.undo(1);
        assert_eq!((written.may_include(T, None), written.free_bytes), (false, BYTES_MAX));
    }

    #[test]
    fn overflow_affects_one_table_until_it_is_undone() {
        let mut written = Written::with_capacity(KEY_OVERHEAD + 1);
        written.insert(1, T, b"a");
        written.insert(2, U, b"b");
        written.insert(2, T, b"a");
        assert!(written.may_include(U, Some(b"z")) && !written.may_include(T, Some(b"z")));
        written.undo(2);
        assert!(!written.may_include(U, None));
    }

    #[test]
    fn a_range_yields_its_keys_before_the_mark() {
        let mut written = Written::default();
        [b"d", b"a", b"b", b"e"].into_iter().for_each(|key| written.insert(1, T, key));
        let (mark, range) = (written.mark(), EntryRange { from: b"b".into(), to: Some(b"e".into()) });
        written.insert(2, T, b"c");
        let keys = |after| written.in_range(T, &range, after, mark).collect::<Vec<_>>().concat();
        assert_eq!(keys(None), b"bd");
        assert_eq!(keys(Some(b"a")), b"bd");
        assert_eq!(keys(Some(b"b")), b"d");
        assert_eq!(keys(Some(b"z")), b"");
    }
}

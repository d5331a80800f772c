//! Steps of plain scans, by partition or by a range of an ordered index.

use std::cmp::Ordering;

use twofold_proto::{
    catalog::schema::Schema,
    ids::PartitionId,
    operation::result::Refusal,
    row::index::EntryRange,
    time::ClusterTime,
    wire::{Writer, put_block_with},
};

use super::{RangeStep, ScanStep, Store};
use crate::{
    arena::StoredRow,
    ordered::Entry,
    scan::Taken,
    versions::{AsOf, OldEntry, fragment_position},
};

impl Store {
    /// One step of a scan over a fragment: appends the results of the rows that the program lets through, each with its length. Returns
    /// where to go on, and how many. `as_of` selects a snapshot.
    ///
    /// # Errors
    /// If the program is no Read's body, or does not fit the table.
    pub fn scan_as_of(
        &self,
        as_of: AsOf<'_>,
        schema: &Schema,
        step: &ScanStep<'_>,
        now: ClusterTime,
        out: &mut Vec<u8>,
    ) -> Result<(Option<u64>, u32), Refusal> {
        let &ScanStep { schema_version, partition, cursor, program, limit } = step;
        let mut taken = Taken::new(program, schema_version, limit, out)?;
        let (Some(of), Ok(first)) = (self.of_table(schema.id, partition), u32::try_from(cursor)) else {
            return Ok((None, 0));
        };
        as_of.pass_table(schema.id);
        let (from, to) = (fragment_position(partition, first, &[]), (partition.0 + 1).to_be_bytes());
        let tag_of = |entry: &OldEntry<'_>| {
            u32::from_be_bytes(*entry.position[2..].first_chunk().expect("a position has a tag"))
        };
        let (mut groups, mut old) =
            (of.fragment.groups(cursor).peekable(), as_of.by_place(&from, Some(&to)).peekable());
        // The cursor is a tag, so a step returns all rows of a tag or none.
        while let Some(tag) =
            groups.peek().map(|group| group.tag).into_iter().chain(old.peek().map(tag_of)).min()
        {
            if taken.is_full() {
                return Ok((Some(tag.into()), taken.end(false)));
            }
            let current = groups.next_if(|group| group.tag == tag).map_or(&[][..], |group| group.rows);
            of.reads.set(of.reads.get() + current.len() as u64);
            let current = current.iter().map(|entry| as_of.current(self.arena.row(entry.row())));
            let replaced =
                std::iter::from_fn(|| old.next_if(|entry| tag_of(entry) == tag)).map(|entry| entry.row);
            for row in current.chain(replaced) {
                match row {
                    Some(row) => taken.look_stored((self, schema, partition), row, now, |_| ())?,
                    None => taken.pass(),
                }
            }
        }
        Ok((None, taken.end(false)))
    }

    /// One step of a scan of an ordered index over the partitions that `serves` names: appends, in the index's order, of each row that
    /// the program lets through its entry and its result, each with its length; groups have an empty entry. Returns what is left of the
    /// range, and how many. `as_of` selects a snapshot.
    ///
    /// # Errors
    /// `None` if there is no such index here, or it is not built yet; else as [`Store::scan_as_of`].
    pub fn scan_range_as_of(
        &self,
        as_of: AsOf<'_>,
        schema: &Schema,
        step: &RangeStep<'_>,
        serves: impl Fn(PartitionId) -> bool,
        now: ClusterTime,
        out: &mut Vec<u8>,
    ) -> Result<(Option<EntryRange>, u32), Option<Refusal>> {
        let &RangeStep { schema_version, index, range, descending, program, limit } = step;
        if !as_of.has_versions() {
            return self.scan_current_range(as_of, schema, step, |partition, _| serves(partition), now, out);
        }
        let mut old = as_of.by_index(index, &range.from, range.to.as_deref());
        let mut merger =
            as_of.merger(std::iter::from_fn(move || if descending { old.next_back() } else { old.next() }));
        let index = self.indexes.get_built(schema.id, index).ok_or(None)?;
        let mut taken = Taken::new(program, schema_version, limit, out)?;
        let (mut entries, mut key) = (index.entries(range, as_of, &self.arena), Vec::new());
        loop {
            let entry = if descending { entries.next_back() } else { entries.next() };
            if let Some(entry) = entry {
                key.clear();
                index.key(entry, &self.arena, &mut key);
            }
            let order = |old: &OldEntry<'_>| match entry {
                None => Ordering::Less,
                Some(_) if descending => key[..].cmp(old.position),
                Some(_) => old.position.cmp(&key),
            };
            while let Some(old) = merger.before(order) {
                if taken.is_full() {
                    return Ok((Some(range.rest(old.position.to_vec(), descending)), taken.end(true)));
                }
                taken.pass();
                if let Some(row) = old.row.filter(|_| serves(old.partition)) {
                    taken.look_stored((self, schema, old.partition), row, now, |out| {
                        out.put_block(old.position)
                    })?;
                }
            }
            let Some(entry) = entry else { return Ok((None, taken.end(true))) };
            if taken.is_full() {
                return Ok((Some(range.rest(key, descending)), taken.end(true)));
            }
            taken.pass();
            if serves(entry.partition)
                && let Some(row) = merger.resolve(self.arena.row(entry.row), order)
            {
                index.count_read();
                taken.look_stored((self, schema, entry.partition), row, now, |out| out.put_block(&key))?;
            }
        }
    }

    /// Like [`Store::scan_range_as_of`], but passes over the rows that `is_read` rejects.
    ///
    /// # Errors
    /// As there.
    pub fn scan_range_where(
        &self,
        schema: &Schema,
        step: &RangeStep<'_>,
        mut is_read: impl FnMut(PartitionId, StoredRow<'_>) -> bool,
        now: ClusterTime,
        out: &mut Vec<u8>,
    ) -> Result<(Option<EntryRange>, u32), Option<Refusal>> {
        let is_read = |partition, entry: &Entry| is_read(partition, self.arena.row(entry.row));
        self.scan_current_range(self.latest(), schema, step, is_read, now, out)
    }

    /// A step of a scan that has no retained versions to merge.
    fn scan_current_range(
        &self,
        as_of: AsOf<'_>,
        schema: &Schema,
        step: &RangeStep<'_>,
        mut is_read: impl FnMut(PartitionId, &Entry) -> bool,
        now: ClusterTime,
        out: &mut Vec<u8>,
    ) -> Result<(Option<EntryRange>, u32), Option<Refusal>> {
        let index = self.indexes.get_built(schema.id, step.index).ok_or(None)?;
        let mut taken = Taken::new(step.program, step.schema_version, step.limit, out)?;
        let mut leaves = index.leaves_of(step.range, as_of, &self.arena);
        while let Some(leaf) = if step.descending { leaves.next_back() } else { leaves.next() } {
            let mut entries = leaf.iter();
            while let Some(entry) = if step.descending { entries.next_back() } else { entries.next() } {
                if taken.is_full() {
                    let mut key = Vec::new();
                    index.key(entry, &self.arena, &mut key);
                    return Ok((Some(step.range.rest(key, step.descending)), taken.end(true)));
                }
                taken.pass();
                if !is_read(entry.partition, entry) {
                    continue;
                }
                let Some(row) = as_of.current(self.arena.row(entry.row)) else { continue };
                index.count_read();
                if !taken.look_quickly(schema, row, |out| index.key_of_row(&row, out)) {
                    taken.look_stored((self, schema, entry.partition), row, now, |out| {
                        put_block_with(out, |out| index.key_of_row(&row, out))
                    })?;
                }
            }
        }
        Ok((None, taken.end(true)))
    }
}

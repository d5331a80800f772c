//! Finds the keys that have changed since a snapshot. See `docs/internals/schema-changes.md`.

use twofold_proto::{
    ids::{Epoch, TableId},
    operation::result::{ResultCode, ResultHead},
    wire::put_block_with,
};

use super::{ScanStep, Store};

impl Store {
    /// One step of a scan for the keys that were written or deleted after epoch `since`, which a pin must retain. Appends a
    /// result with each key, and returns the next cursor and the number of results. The step's program is not used.
    pub fn scan_changes(
        &self,
        table: TableId,
        since: Epoch,
        step: &ScanStep<'_>,
        out: &mut Vec<u8>,
    ) -> (Option<u64>, u32) {
        let (Some(of), Ok(first)) = (self.of_table(table, step.partition), u32::try_from(step.cursor)) else {
            return (None, 0);
        };
        let mut groups = of.fragment.groups(step.cursor).peekable();
        let mut replaced = self.versions().replaced(table, step.partition, first).peekable();
        let (start, mut visited, mut count, mut keys) = (out.len(), 0, 0, Vec::new());
        while let Some(tag) =
            groups.peek().map(|group| group.tag).into_iter().chain(replaced.peek().map(|old| old.0)).min()
        {
            if visited >= step.limit.visited
                || count >= step.limit.rows
                || out.len() - start >= step.limit.bytes
            {
                return (Some(tag.into()), count);
            }
            visited += 1;
            let current = groups.next_if(|group| group.tag == tag).map_or(&[][..], |group| group.rows);
            let current = current.iter().map(|entry| self.arena.row(entry.row()));
            keys.extend(current.filter(|row| row.version().epoch > since).map(|row| row.key()));
            while let Some((_, key, until)) = replaced.next_if(|old| old.0 == tag) {
                keys.extend(Some(key).filter(|key| until > since && !keys.contains(key)));
            }
            for key in keys.drain(..) {
                let head = ResultHead { key: Some(key), ..ResultHead::new(ResultCode::Ok) };
                put_block_with(out, |out| head.encode(out));
                count += 1;
            }
        }
        (None, count)
    }
}

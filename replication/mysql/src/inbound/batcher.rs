//! Groups copied rows into statements that each write few partitions.
//!
//! A transaction prepares, replicates and commits each of its partitions separately. In the source's order, nearly every row of a
//! statement would be in another one.

use twofold_binlog::table::{STATEMENT_BYTES, STATEMENT_ROWS};
use twofold_proto::{ids::PartitionId, limits::PARTITIONS};

/// The row lists of an INSERT.
#[derive(Clone, Default, Debug)]
pub(super) struct Rows {
    /// Each row follows a comma.
    text: String,
    pub count: u64,
}

impl Rows {
    /// The text that follows VALUES.
    pub fn values(&self) -> &str {
        self.text.strip_prefix(',').unwrap_or_default()
    }

    fn fill_a_statement(&self) -> bool {
        self.text.len() >= STATEMENT_BYTES || self.count >= STATEMENT_ROWS
    }
}

/// Holds rows back in a queue per partition, and empties the queues in turn. The rows of one partition keep their order.
pub(super) struct Batcher {
    queues: Vec<Rows>,
    /// The queue that has waited longest.
    next: usize,
    held_bytes: usize,
    pushed_bytes: usize,
    limit_bytes: usize,
}

impl Batcher {
    /// Between calls, it holds at most `limit_bytes` of text, or one statement if that is more.
    pub fn new(limit_bytes: usize) -> Batcher {
        let queues = vec![Rows::default(); PARTITIONS.into()];
        Batcher { queues, next: 0, held_bytes: 0, pushed_bytes: 0, limit_bytes }
    }

    /// Adds a row in parentheses, and returns a statement's rows if one is due.
    pub fn push(&mut self, partition: PartitionId, row: &str) -> Option<Rows> {
        let queue = &mut self.queues[usize::from(partition.0)];
        queue.text.extend([",", row]);
        queue.count += 1;
        self.held_bytes += 1 + row.len();
        self.pushed_bytes += 1 + row.len();
        if queue.fill_a_statement() {
            self.held_bytes -= queue.text.len();
            return Some(std::mem::take(queue));
        }
        // The queues fill gradually, so that the writers have work from the start.
        let allowed = self.limit_bytes.min(self.pushed_bytes / 2).max(STATEMENT_BYTES);
        if self.held_bytes > allowed { self.take() } else { None }
    }

    /// Returns the rows of the next statement, unless none is held. It can have twice the usual size.
    pub fn take(&mut self) -> Option<Rows> {
        let mut rows = Rows { text: String::with_capacity(self.held_bytes.min(STATEMENT_BYTES)), count: 0 };
        // A queue that is due holds twice the average. It keeps room for twice that, which spares most allocations.
        let kept_bytes = 4 * self.limit_bytes / self.queues.len();
        while self.held_bytes > 0 && !rows.fill_a_statement() {
            let queue = &mut self.queues[self.next];
            self.held_bytes -= queue.text.len();
            rows.text.push_str(&queue.text);
            rows.count += std::mem::take(&mut queue.count);
            queue.text.clear();
            queue.text.shrink_to(kept_bytes);
            self.next = (self.next + 1) % self.queues.len();
        }
        (rows.count > 0).then_some(rows)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use twofold_proto::placement::KeyHash;

    use super::*;

    const LIMIT: usize = 8 << 20;

    fn hashed(id: usize) -> PartitionId {
        KeyHash::of(&id.to_be_bytes()).partition(PARTITIONS)
    }

    /// Returns the ids in each statement, after checking the bounds and that every row is in exactly one.
    fn statements(
        count: usize,
        width: impl Fn(usize) -> usize,
        partition: impl Fn(usize) -> PartitionId,
    ) -> Vec<Vec<usize>> {
        let (mut batcher, mut all) = (Batcher::new(LIMIT), Vec::new());
        for id in 0..count {
            all.extend(batcher.push(partition(id), &format!("({id}{})", " ".repeat(width(id)))));
            assert!(batcher.held_bytes <= LIMIT);
        }
        all.extend(std::iter::from_fn(|| batcher.take()));
        let ids_of = |rows: &Rows| {
            let ids = rows.values().split(',').map(|row| row[1..row.len() - 1].trim_end().parse().unwrap());
            let ids: Vec<usize> = ids.collect();
            let widest = ids.iter().map(|&id| width(id)).max().unwrap();
            assert_eq!(ids.len() as u64, rows.count);
            assert!(rows.count < 2 * STATEMENT_ROWS && rows.text.len() < 2 * STATEMENT_BYTES + widest);
            ids
        };
        let all: Vec<_> = all.iter().map(ids_of).collect();
        let mut ids = all.concat();
        ids.sort_unstable();
        assert!(ids.into_iter().eq(0..count));
        all
    }

    #[test]
    fn a_statement_writes_several_rows_in_each_of_its_partitions() {
        let all = statements(250_000, |_| 200, hashed);
        let partitions = |ids: &Vec<usize>| ids.iter().map(|&id| hashed(id)).collect::<BTreeSet<_>>().len();
        let written: usize = all.iter().map(partitions).sum();
        assert!(written < 250_000 / 10, "{written} partitions in {} statements", all.len());
        assert!(all.len() as u64 <= 250_000 / STATEMENT_ROWS + 1);
    }

    #[test]
    fn the_rows_of_one_partition_keep_their_order() {
        let all = statements(10_000, |_| 20, |_| PartitionId(7));
        assert_eq!(all.len() as u64, 10_000 / STATEMENT_ROWS);
        assert!(all.concat().is_sorted());
    }

    #[test]
    fn skew_and_large_rows_stay_within_the_bounds() {
        statements(0, |_| 0, hashed);
        statements(1, |_| 2 * LIMIT, hashed);
        statements(300, |id| id * id * 7919 % 700_000, hashed);
        statements(100_000, |id| id % 400, |id| hashed(if id % 3 == 0 { id } else { 0 }));
    }
}

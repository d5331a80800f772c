//! The sweep that rewrites a worker's rows over several checkpoints. Whatever was written more than one lap ago is obsolete.

use std::collections::VecDeque;

use twofold_storage::store::CopyCursor;

/// A place in the order of the sweep.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Position {
    pub lap: u64,
    pub partition: u16,
    pub cursor: CopyCursor,
}

impl Position {
    /// Whether all rows have been passed since `earlier`.
    pub fn is_a_lap_after(&self, earlier: &Position) -> bool {
        let place = |at: &Position| (at.partition, at.cursor.table, at.cursor.tag);
        (self.lap, place(self)) >= (earlier.lap + 1, place(earlier))
    }
}

#[derive(Debug, Default)]
pub(super) struct Sweep {
    pub position: Position,
    /// The bytes of all checkpoints of this incarnation.
    pub sent: u64,
    /// Earlier values of both, oldest first.
    marks: VecDeque<(Position, u64)>,
}

impl Sweep {
    /// Begins a lap that replaces everything.
    pub fn restart(&mut self) {
        self.position = Position::default();
        self.marks = [(self.position, self.sent)].into();
    }

    /// Remembers the position, unless the last mark is fewer than `distance` bytes back.
    pub fn mark(&mut self, distance: u64) {
        if self.position.cursor.skip == 0
            && self.marks.back().is_none_or(|(_, sent)| self.sent >= sent + distance)
        {
            self.marks.push_back((self.position, self.sent));
        }
    }

    /// Moves on in the current partition, or else to the next of so many.
    pub fn advance(&mut self, cursor: Option<CopyCursor>, partitions: usize) {
        let Position { lap, partition, .. } = self.position;
        self.position = match cursor {
            Some(cursor) => Position { lap, partition, cursor },
            None if usize::from(partition) + 1 < partitions => {
                Position { lap, partition: partition + 1, ..Position::default() }
            }
            None => Position { lap: lap + 1, ..Position::default() },
        };
    }

    /// How many of the bytes sent precede the last whole lap.
    pub fn obsolete(&mut self) -> u64 {
        while self.marks.get(1).is_some_and(|(mark, _)| self.position.is_a_lap_after(mark)) {
            self.marks.pop_front();
        }
        self.marks.front().map_or(0, |(_, sent)| *sent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_one_lap_is_kept() {
        let mut sweep = Sweep::default();
        sweep.restart();
        for written in 1..=25u64 {
            sweep.mark(100);
            sweep.sent += 100;
            sweep.advance(None, 10);
            assert_eq!(sweep.obsolete(), 100 * written.saturating_sub(10));
        }
    }
}

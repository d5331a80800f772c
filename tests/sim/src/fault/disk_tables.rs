//! Faults of row files.

use twofold_proto::time::Duration;

use super::{Faults, newest_view};
use crate::world::{
    World,
    process::{Kind, State},
};

/// Space is ample after this many faults, because frequent shortages can keep a run from ever finishing its writes.
const SHORTAGES_UNTIL: u64 = 20;

impl Faults {
    /// Sometimes slows a node's reads or takes its free space, in addition to the profile's fault. No node may fail of either.
    pub(super) fn strain_row_files(&mut self, world: &mut World) {
        let (place, span) = (self.pick_data(world), Duration::from_millis(self.random.between(50, 1500)));
        match self.random.below(16) {
            0..3 => world.slow_down_row_reads(place, span),
            _ if self.tried > SHORTAGES_UNTIL => {}
            3 => world.limit_row_files(place, 0, span),
            4 => world.limit_row_files(place, self.random.below(5 << 20), span),
            _ => {}
        }
    }

    /// The faults of `Profile::Damage`. The first node of each group is spared, so every row has an intact copy at all times, and
    /// the workloads can reject `RowDamaged` like any other permanent error.
    pub(super) fn strike_row_files(&mut self, world: &mut World, choice: u64) -> Option<&'static str> {
        let view = newest_view(world);
        let is_expendable = |&place: &usize| {
            let node = world.processes()[place].node;
            let first = view.buddies(world.config(), node).min();
            view.is_up(node) && first.is_some_and(|first| first < node && view.is_up(first))
        };
        let places: Vec<usize> = world.places(Kind::Data).into_iter().filter(is_expendable).collect();
        if places.is_empty() || choice >= 95 {
            return self.kill_client(world);
        }
        let place = *self.random.pick(&places);
        match choice {
            0..20 => return self.may_lose(world, place).then(|| self.kill(world, place))?,
            20..40 => world.kill(place, self.random.one_in(2)),
            _ => {}
        }
        // A running node fails if it loses a file that it still writes.
        let odds = if world.processes()[place].state == State::Down { 2 } else { 8 };
        let deletes = self.random.one_in(odds);
        for file in world.processes()[place].row_file_sizes().into_keys() {
            if self.random.one_in(2) {
                world.damage_row_file(place, file, deletes);
            }
        }
        Some("row files are damaged")
    }
}

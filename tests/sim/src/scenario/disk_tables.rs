//! The scenarios whose tables are disk tables.

use std::ops::Range;

use twofold_datanode::{mutation::Mutation, worker::SpillLimits};
use twofold_proto::{random::Random, time::Duration};

use super::{Mix, Profile, Scenario, config, has_large_values};
use crate::{redis::Style, streams::Consumer};

/// Seeds that all have disk tables. The first ones are also Redis seeds.
pub const DISK_SEEDS: Range<u64> = 1_500_000..3_000_000;

/// Whether the scenario of a seed has disk tables. This combines with all workloads.
pub fn has_disk_tables(seed: u64) -> bool {
    seed >= DISK_SEEDS.start && (seed < DISK_SEEDS.end || seed % 11 < 3)
}

/// How a cluster uses disk tables.
#[derive(Clone, Copy, Debug)]
pub struct DiskTables {
    /// The limits of every worker.
    pub limits: SpillLimits,
    /// Whether tables are created in memory and converted during the faults.
    pub converts: bool,
    /// The most memory that workers report to the disk. Otherwise tiny row files would rarely be worth a checkpoint.
    pub checkpoint_cost: u64,
}

impl Mix {
    /// Whether its tables must keep the index on their value column.
    pub(crate) fn needs_value_index(self) -> bool {
        !matches!(self, Mix::Registers(_) | Mix::Bank(_) | Mix::Ids | Mix::Expiry | Mix::Replies)
    }
}

impl Scenario {
    /// Whether some values are split into parts or pages.
    pub fn has_large_rows(&self) -> bool {
        self.mix.iter().any(|(mix, _)| matches!(mix, Mix::Large(_) | Mix::Wide))
            || self.redis.iter().any(|style| matches!(style, Style::Paged | Style::Cached))
    }

    /// Makes all tables disk tables, with a cache of a few rows, if the seed or the profile asks for that.
    pub(super) fn with_disk_tables(mut self) -> Scenario {
        if has_disk_tables(self.seed) || self.profile == Profile::Damage {
            self.disk = Some(self.choose_disk_tables());
            if has_large_values(self.seed)
                && self.seed % 2 == 1
                && self.redis.is_empty()
                && self.sql.is_empty()
            {
                self.exceed_memory();
            }
        }
        self
    }

    /// Uses the production limits, so that rows are spilled for lack of memory, and writes, copies and restarts wait for that.
    fn exceed_memory(&mut self) {
        self.mix = vec![(Mix::Wide, 12)];
        self.workers.fill(1);
        self.config.data_memory = 4 << 20;
        let limits = SpillLimits { file_bytes_min: 256 << 10, ..SpillLimits::default() };
        self.disk = Some(DiskTables { limits, converts: false, checkpoint_cost: u64::MAX });
    }

    /// Fits the scenario to a deliberate fault in disk tables: one pair of nodes, which spill at once and checkpoint eagerly.
    pub(super) fn aim_at_disk_tables(&mut self, mutation: Mutation) {
        let (profile, mix) = match mutation {
            Mutation::SkipRowFileFlush | Mutation::DeleteRowFilesEarly => (Profile::Loss, Mix::Bank(100)),
            Mutation::ReleaseRetainedRows => (Profile::Slow, Mix::Snapshots),
            Mutation::ReleaseUnderReads | Mutation::PromoteStaleRow => (Profile::Slow, Mix::Registers(12)),
            Mutation::InstallStaleAddress | Mutation::UpdateStubs | Mutation::DropLostRows => {
                (Profile::Slow, Mix::Bank(16))
            }
            Mutation::SkipRowChecksum => (Profile::Damage, Mix::Bank(100)),
            _ => return,
        };
        (self.config, self.workers) = (config(2, 2, 1, 1, 8), vec![2; 2]);
        (self.profile, self.mix, self.config.flush_ms) = (profile, vec![(mix, 8)], 10);
        let limits = SpillLimits {
            cache_bytes: Some(0),
            block_bytes: 1,
            file_bytes_min: 64,
            ..self.choose_disk_tables().limits
        };
        self.disk = Some(DiskTables { limits, converts: false, checkpoint_cost: 0 });
    }

    fn choose_disk_tables(&self) -> DiskTables {
        let mut random = Random::new(self.seed ^ 0xd15c);
        let limits = SpillLimits {
            cache_bytes: Some(*random.pick(&[0, 100, 200, 1000])),
            saving_min: None,
            block_bytes: *random.pick(&[1, 16, 64, 4096]),
            alignment: *random.pick(&[1, 1, 4]),
            file_bytes_min: *random.pick(&[64, 256, 4096]),
            step_bytes: *random.pick(&[32, 256, 16 << 10]),
            fetched_bytes_max: *random.pick(&[256, 4096, 1 << 20]),
            scrub_period: Duration::from_secs(*random.pick(&[5, 3600, 3600])),
        };
        // Active sites must have equal definitions, and conversions are timed by faults.
        let can_convert = self.profile != Profile::Calm && self.consumer != Some(Consumer::Active);
        let converts = self.is_upgrade() || can_convert && random.one_in(6);
        DiskTables { limits, converts, checkpoint_cost: *random.pick(&[100, 1000, u64::MAX]) }
    }
}

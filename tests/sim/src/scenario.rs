//! Scenarios: from a seed, a cluster, what its clients do, and what goes wrong.

mod disk_tables;

pub use disk_tables::{DISK_SEEDS, DiskTables, has_disk_tables};
use twofold_cluster_client::request::Isolation;
use twofold_datanode::{mutation::Mutation, worker::Pace};
use twofold_proto::{
    Durability,
    config::{Address, ApiNodeConfig, ClusterConfig, DataNodeConfig, ManagementNodeConfig},
    ids::NodeId,
    random::Random,
    time::Duration,
};

use crate::{
    redis::{CACHE_MEMORY, Style},
    sql::{self, Flaw},
    streams::Consumer,
    workload::{
        Workload,
        bank::Banking,
        bulk::{self, Bulk},
        duties::Duties,
        expiry::Expiry,
        families::Families,
        ids::Ids,
        lists::Lists,
        locks::Locks,
        queries::Queries,
        range_updates::RangeUpdates,
        registers::Registers,
        remade::Remade,
        replies::Replies,
        scans::Scans,
        seals::Seals,
        snapshots::Snapshots,
        swaps::Swaps,
        uniques::Uniques,
        users::Users,
    },
    world::Speed,
};

/// Transactions that are committed before a run may end.
pub const TRANSACTIONS_MIN: u64 = 1000;
/// Faults that happen before a run with faults may end.
pub const FAULTS_MIN: u64 = 5;

/// Seeds up to this one keep their scenarios when workloads are added, because tests rely on the rare paths that they take.
pub const STABLE_SEEDS: u64 = 500;

/// Whether the scenario of a seed runs query scans and SQL.
pub fn has_queries(seed: u64) -> bool {
    seed > STABLE_SEEDS && matches!(seed % 10, 6 | 7)
}

/// Whether the scenario of a seed runs snapshots, the lock checks or large transactions.
pub fn has_isolation_checks(seed: u64) -> bool {
    seed > STABLE_SEEDS && matches!(seed % 10, 0 | 1 | 9)
}

/// Whether the scenario of a seed reads and writes large values.
pub fn has_large_values(seed: u64) -> bool {
    seed > STABLE_SEEDS && matches!(seed % 10, 2 | 3) && seed % 8 != 5
}

/// Whether the scenario of a seed rebuilds a table.
pub fn has_rebuilds(seed: u64) -> bool {
    seed > STABLE_SEEDS && seed % 10 == 4
}

/// Whether the scenario of a seed has foreign keys.
pub fn has_foreign_keys(seed: u64) -> bool {
    seed > STABLE_SEEDS && seed % 10 == 8
}

/// Whether the scenario of a seed has change streams and other clusters.
pub fn has_streams(seed: u64) -> bool {
    seed > STABLE_SEEDS && seed % 10 == 5 && seed % 8 != 5
}

/// The first seed that can move partitions.
pub const FIRST_MOVE_SEED: u64 = 100_000;

/// Whether the scenario of a seed changes its node groups. This combines with all workloads.
pub fn has_moves(seed: u64) -> bool {
    seed >= FIRST_MOVE_SEED && seed % 7 < 2 && seed % 8 != 5
}

/// Seeds that all run Redis connections, with strings and lists.
pub const REDIS_SEEDS: std::ops::Range<u64> = 1_000_000..2_000_000;

/// The first seed that can run Redis connections with the other types, or with eviction.
pub const FIRST_COLLECTION_SEED: u64 = 4_000_000;

/// The first seed that can run Redis connections with streams and scripts.
pub const FIRST_SCRIPT_SEED: u64 = 9_000_000;

/// Whether the scenario of a seed runs those. A third of the later Redis seeds do.
pub fn has_scripts(seed: u64) -> bool {
    seed >= FIRST_SCRIPT_SEED && seed.is_multiple_of(3) && has_redis(seed)
}

/// Whether the scenario of a seed runs Redis connections instead of the other workloads.
pub fn has_redis(seed: u64) -> bool {
    REDIS_SEEDS.contains(&seed) || seed >= FIRST_COLLECTION_SEED && matches!(seed % 13, 1 | 3)
}

/// The first seed that can exchange two tables under metadata locks.
pub const FIRST_SWAP_SEED: u64 = 3_000_000;

/// Whether the scenario of a seed does so.
pub fn has_swaps(seed: u64) -> bool {
    seed >= FIRST_SWAP_SEED && seed % 10 == 8
}

/// The first seed that can run SQL schedules or an online table copy.
pub const FIRST_SCHEDULE_SEED: u64 = 5_000_000;

/// Which of these the scenario of a seed runs instead of most other workloads. Neither is combined with an upgrade.
pub fn sql_style(seed: u64) -> Option<sql::Style> {
    let styles = [sql::Style::Schedules, sql::Style::OnlineCopy];
    styles
        .get((seed % 17) as usize)
        .copied()
        .filter(|_| seed >= FIRST_SCHEDULE_SEED && seed % 8 != 5 && !has_redis(seed))
}

/// The first seed whose processes can connect through relays.
pub const FIRST_RELAY_SEED: u64 = 6_000_000;

/// Whether they do in the scenario of a seed. The other seeds keep the partitions that relays would heal.
pub fn has_relays(seed: u64) -> bool {
    seed >= FIRST_RELAY_SEED && seed % 23 < 11
}

/// Seeds that each concentrate on one [`Feature`].
pub const FEATURE_SEEDS: std::ops::Range<u64> = 7_000_000..8_000_000;
/// Those of these seeds that have change streams also enable the binary log's before-images.
pub const BINARY_LOG_SEEDS: std::ops::Range<u64> = 8_000_000..9_000_000;

/// Seeds that can search full-text, multi-valued and vector indexes.
pub const SEARCH_SEEDS: std::ops::Range<u64> = 10_000_000..11_000_000;

/// Whether the scenario of a seed does so instead of most other workloads. This is not combined with an upgrade.
pub fn has_searches(seed: u64) -> bool {
    SEARCH_SEEDS.contains(&seed) && seed % 8 != 5 && !has_redis(seed)
}

/// Seeds in which clients can have a restricted certificate.
pub const RESTRICTED_SEEDS: std::ops::Range<u64> = 11_000_000..12_000_000;

/// Whether all clients but the first have one in the scenario of a seed. This is not combined with an upgrade.
pub fn has_restricted_clients(seed: u64) -> bool {
    RESTRICTED_SEEDS.contains(&seed) && seed % 8 != 5 && !has_redis(seed)
}

/// Seeds with combined nodes, unless they have an upgrade or a single replica. A quarter of the later seeds have them too.
pub const COMBINED_SEEDS: std::ops::Range<u64> = 12_000_000..13_000_000;

/// The deliberate faults in direct reads.
const DIRECT_READ_MUTATIONS: [Mutation; 3] =
    [Mutation::DirectReadIgnoresLease, Mutation::DirectReadPassesWriteSets, Mutation::ReadBeforeSeal];

/// The deliberate faults in durable commits.
const DURABILITY_MUTATIONS: [Mutation; 4] = [
    Mutation::ClosePastOpenStamp,
    Mutation::CloseWithoutPeers,
    Mutation::TrustOneDisk,
    Mutation::HideDependencies,
];

/// Whether the cluster of a seed keeps the default durability, as one that starts with an old release also does.
pub fn has_default_durability(seed: u64) -> bool {
    seed % 11 < 5
}

/// A feature of large clusters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Feature {
    /// SQL sessions use a global index.
    GlobalIndex,
    /// Clients read from the replicas in their zones.
    BackupReads,
    /// The number of replicas changes, and partitions move.
    Replicas,
    /// Requests are so rare that epochs become long between them.
    Idleness,
}

/// The feature of a seed. None is combined with an upgrade.
pub fn feature_of(seed: u64) -> Option<Feature> {
    let all = [Feature::GlobalIndex, Feature::BackupReads, Feature::Replicas, Feature::Idleness];
    (FEATURE_SEEDS.contains(&seed) && seed % 8 != 5 && !has_redis(seed)).then(|| all[(seed / 8 % 4) as usize])
}

/// Which faults there are.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, clap::ValueEnum)]
pub enum Profile {
    /// None.
    Calm,
    /// Processes and hosts die.
    Deaths,
    /// Processes stand still.
    Pauses,
    /// The network breaks.
    Network,
    /// The network is slow, here or there.
    Slow,
    /// Management nodes die, stand still and are cut off, and data nodes die.
    Management,
    /// All of it.
    Everything,
    /// All members of a node group die at once, or all data nodes, or all hosts: the cluster restarts from what is on disk.
    Loss,
    /// The row files of disk tables are corrupted or lost, and their nodes die.
    Damage,
}

/// What a workload does; how many users it has is beside it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mix {
    /// [`Registers`] on so many rows.
    Registers(u64),
    /// The same in a table that backups serve too.
    NearbyRegisters,
    /// [`Registers`] with large values, in a table that is fully replicated or not.
    Large(bool),
    /// [`Registers`] whose rows do not all fit in memory.
    Wide,
    /// [`Lists`], SERIALIZABLE.
    Lists(u64),
    /// [`Lists`], READ COMMITTED.
    ListsReadCommitted(u64),
    /// [`Banking`] on so many accounts.
    Bank(u64),
    /// [`Ids`].
    Ids,
    /// [`Scans`] of so many rows that stay.
    Scans(u64),
    /// [`Duties`].
    Duties,
    /// [`Expiry`].
    Expiry,
    /// [`Uniques`].
    Uniques,
    /// [`Families`].
    Families,

    /// [`Remade`].
    Remade,
    /// [`Swaps`].
    Swaps,
    /// [`Replies`].
    Replies,
    /// [`Queries`].
    Queries,

    /// [`Snapshots`].
    Snapshots,
    /// [`Seals`].
    Seals,
    /// [`Locks`].
    Locks,
    /// [`RangeUpdates`].
    RangeUpdates,
    /// [`Bulk`], which commits a batch at one in so many opportunities.
    Bulk(u64),
}

/// A scenario.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// Where it comes from.
    pub seed: u64,
    /// The deliberate fault that it is made for.
    pub mutation: Option<Mutation>,
    /// Whether it runs without that fault, to show that it fails for no other reason.
    pub control: bool,
    /// The cluster.
    pub config: ClusterConfig,
    /// The workers of each data node.
    pub workers: Vec<u16>,
    /// Workloads, and their users.
    pub mix: Vec<(Mix, usize)>,
    /// Whether registers are in a fully replicated table.
    pub copied: bool,
    /// Whether clients often have no patience.
    pub impatient: bool,
    /// Which faults.
    pub profile: Profile,
    /// How many faults.
    pub faults: u64,
    /// The mean time between faults.
    pub fault_every: Duration,
    /// For how long a user rests at most.
    pub rest: Duration,
    /// Whether faults above all leave whoever has just copied alone with it, where all may be lost, and redo is written slowly.
    pub leave_alone: bool,
    /// Whether most faults take the register, and the last of a group that is left, soon after it is; and redo is written slowly.
    pub strand: bool,
    /// Whether most faults cut a data node off from management nodes alone.
    pub silence: bool,
    /// How much workers do at a time, and how long it takes.
    pub speed: Speed,
    /// What other clusters do with the change stream, if it is read.
    pub consumer: Option<Consumer>,
    /// Whether partitions keep moving between node groups.
    pub moves: bool,
    /// The styles of its Redis connections.
    pub redis: Vec<Style>,
    /// The styles of its SQL sessions, and how many each has.
    pub sql: Vec<(sql::Style, usize)>,
    /// A deliberate mistake in their statements.
    pub flaw: Option<Flaw>,
    /// How it uses disk tables, if it does.
    pub disk: Option<DiskTables>,
}

impl Scenario {
    /// The scenario of this seed.
    pub fn generate(seed: u64) -> Scenario {
        let mut random = Random::new(seed);
        let profile = match random.below(32) {
            // Only without faults must every lock be granted in time.
            _ if has_isolation_checks(seed) && seed % 20 == 19 => Profile::Calm,
            2 | 9 | 14 | 19 | 22 if has_disk_tables(seed) && seed % 8 != 5 => Profile::Damage,
            0..2 => Profile::Calm,
            2..9 => Profile::Deaths,
            9..14 => Profile::Pauses,
            14..19 => Profile::Network,
            19..22 => Profile::Management,
            22..28 => Profile::Everything,
            _ => Profile::Loss,
        };
        Scenario::with(seed, profile, &mut random).with_extras().with_disk_tables().with_durability()
    }

    /// The scenario of this seed with faults of this profile.
    pub fn of(seed: u64, profile: Profile) -> Scenario {
        let mut random = Random::new(seed);
        // As much as is drawn where the profile is.
        random.next_u64();
        Scenario::with(seed, profile, &mut random).with_extras().with_disk_tables().with_durability()
    }

    /// Adds workloads by seed, whatever the profile: one drops and recreates a table, one checks replies, two run
    /// query scans and SQL, and the others snapshots, locks and large transactions. Most seeds also get tiny slices.
    fn with_extras(mut self) -> Scenario {
        if has_moves(self.seed) {
            (self.moves, self.copied) = (true, self.seed.is_multiple_of(2));
        }
        if self.seed % 4 == 2 {
            self.mix.push((Mix::Remade, 3));
        }
        if self.seed.is_multiple_of(3) {
            self.mix.push((Mix::Replies, 6));
        }
        if has_queries(self.seed) {
            self.mix.push((Mix::Queries, 5));
            self.sql.push((sql::Style::Transfers, 4));
        }
        if has_foreign_keys(self.seed) {
            self.mix.push((Mix::Families, 10));
        }
        if has_swaps(self.seed) {
            self.mix.push((Mix::Swaps, 8));
        }
        if has_rebuilds(self.seed) {
            self.sql.push((sql::Style::Rebuilds, 6));
        }
        let mut random = Random::new(self.seed ^ 0x9ace);
        let is_bulk = has_isolation_checks(self.seed) && self.seed.is_multiple_of(10);
        if is_bulk || !random.one_in(4) {
            let least = *random.pick(&[1, 20, 100, 300]);
            // Most transactions have two or three rows, so most slices must be smaller than that.
            let slice = random.between(100, 2_000);
            self.speed.pace =
                Pace { slice: if slice.is_multiple_of(3) { slice } else { 100 + slice / 20 }, least };
        }
        self.shorten_retention();
        if has_scripts(self.seed) {
            self.use_redis(&[Style::Streams, Style::Scripts]);
            return self;
        }
        if has_redis(self.seed) {
            let mut styles = Style::BASIC.to_vec();
            if self.seed >= FIRST_COLLECTION_SEED {
                // A cache cannot be a disk table.
                if !has_disk_tables(self.seed) && random.one_in(3) {
                    self.use_cache();
                    return self;
                }
                styles.extend(Style::COLLECTIONS);
            }
            random.shuffle(&mut styles);
            self.use_redis(&styles[..3]);
            // Without pauses, most faults meet a combined write in flight.
            if matches!(self.seed % 10, 8 | 9) {
                self.use_redis(&[Style::Counters, Style::Queues]);
                (self.rest, self.fault_every) = (Duration::from_millis(1), Duration::from_millis(150));
            }
            return self;
        }
        // These settings need the new cluster version.
        if !self.is_upgrade() && random.one_in(3) {
            self.config.transaction_memory = random.between(96, 256) << 10;
            self.config.snapshot_memory = random.between(2, 40) << 10;
        }
        self.moves |= feature_of(self.seed) == Some(Feature::Replicas);
        if feature_of(self.seed) == Some(Feature::GlobalIndex) {
            self.use_sql(sql::Style::Teams);
        } else if feature_of(self.seed) == Some(Feature::BackupReads) {
            self.use_backup_reads();
        } else if feature_of(self.seed) == Some(Feature::Idleness) {
            (self.mix, self.sql, self.moves) =
                (vec![(Mix::Registers(4), 1), (Mix::Bank(4), 1), (Mix::Expiry, 1)], Vec::new(), false);
            (self.rest, self.fault_every) = (Duration::from_secs(6), Duration::from_secs(2));
            self.faults = self.faults.min(FAULTS_MIN + 1);
        } else if has_restricted_clients(self.seed) {
            self.use_restricted_clients();
        } else if has_searches(self.seed) {
            self.use_sql(sql::Style::Searches);
            self.config.snapshot_repeatable_read = true;
            // A rebuild can copy all documents in one batch.
            self.config.transaction_memory = ClusterConfig::default().transaction_memory;
        } else if let Some(style) = sql_style(self.seed) {
            self.use_sql(style);
        } else if has_streams(self.seed) {
            self.add_streams(
                *random.pick(&[Consumer::Restore, Consumer::Standby, Consumer::Active]),
                &mut random,
            );
        } else if has_large_values(self.seed) {
            self.add_large_values(random.one_in(3));
        } else if is_bulk {
            self.mix.push((Mix::Snapshots, 4));
            self.add_bulk(20, 2);
        } else if has_isolation_checks(self.seed) && self.seed % 10 == 1 {
            self.mix.push((Mix::Snapshots, 8));
        } else if has_isolation_checks(self.seed) {
            self.add_locks();
            self.mix.extend((!self.is_upgrade()).then_some((Mix::RangeUpdates, 3)));
        }
        self
    }

    /// Sets the cluster's durability. With `memory`, more is in flight when a fault strikes, and more is lost in a system restart.
    fn with_durability(mut self) -> Scenario {
        let has_default = match self.mutation {
            Some(mutation) => DURABILITY_MUTATIONS.contains(&mutation),
            None => has_default_durability(self.seed),
        };
        if !has_default && !self.is_upgrade() {
            self.config.durability = Durability::Memory;
        }
        self
    }

    /// Fits the scenario to a deliberate fault in durable commits: busy users, and frequent losses of whole node groups.
    fn aim_at_durability(&mut self, mutation: Mutation) {
        let (replicas, nodes) = match mutation {
            // Within one group, a restart prefers the disk that is ahead.
            Mutation::TrustOneDisk => (2, 4),
            _ if DURABILITY_MUTATIONS.contains(&mutation) => (2, 2),
            _ => return,
        };
        (self.config, self.workers) = (config(replicas, nodes, 1, 2, 8), vec![1; nodes.into()]);
        self.mix = vec![(Mix::Lists(16), 8), (Mix::Bank(16), 8), (Mix::Registers(40), 8)];
        (self.rest, self.fault_every) = (Duration::from_millis(20), Duration::from_millis(150));
    }

    /// Keeps the workloads that need none of SQL's operations.
    fn use_restricted_clients(&mut self) {
        self.sql.clear();
        self.mix.retain(|(mix, _)| !matches!(mix, Mix::Queries | Mix::Swaps | Mix::Families));
        self.config.api_nodes = config(1, 1, 1, 3, 8).api_nodes;
        // With short pauses, faults meet commits in flight.
        if self.profile == Profile::Deaths && self.seed.is_multiple_of(3) {
            (self.mix, self.impatient) = (vec![(Mix::Replies, 16)], false);
            (self.rest, self.fault_every) = (Duration::from_millis(2), Duration::from_millis(150));
        }
        // The trusted client's seals take some workers' epochs ahead of the others'.
        self.mix.push((Mix::Seals, 3));
        if has_large_values(self.seed) {
            self.add_large_values(self.copied);
        }
    }

    fn use_redis(&mut self, styles: &[Style]) {
        (self.mix, self.sql, self.redis) = (Vec::new(), Vec::new(), styles.to_vec());
        self.config.redo_bytes = self.config.redo_bytes.max(8 << 20);
    }

    /// Runs one style of SQL sessions on at least two API nodes, beside one other workload.
    fn use_sql(&mut self, style: sql::Style) {
        (self.sql, self.mix) = (vec![(style, 8)], vec![(Mix::Registers(1000), 12)]);
        self.rest = self.rest.min(Duration::from_millis(150));
        if self.config.api_nodes.len() < 2 {
            self.config.api_nodes = config(1, 1, 1, 2, 8).api_nodes;
        }
    }

    /// The transactions that a run must finish.
    pub fn transactions_min(&self) -> u64 {
        if feature_of(self.seed) == Some(Feature::Idleness) { 30 } else { TRANSACTIONS_MIN }
    }

    /// Has a client in each zone read and write a few rows of a READ_BACKUP table.
    fn use_backup_reads(&mut self) {
        (self.mix, self.sql) = (vec![(Mix::NearbyRegisters, 18)], Vec::new());
        (self.rest, self.copied) = (Duration::from_millis(20), false);
        self.config.api_nodes = config(1, 1, 1, 3, 8).api_nodes;
    }

    /// Whether its SQL sessions have the InnoDB profile.
    pub fn has_innodb_profile(&self) -> bool {
        sql_style(self.seed).is_some() && self.seed % 4 < 2
            || self.sql.iter().any(|(style, _)| *style == sql::Style::Shelves)
    }

    /// A scenario without faults in which the checks of a workload must find a mistake in its statements.
    pub fn for_flaw(seed: u64, flaw: Flaw) -> Scenario {
        let mut scenario = Scenario::with(seed, Profile::Calm, &mut Random::new(seed));
        (scenario.config, scenario.workers) = (config(2, 2, 1, 2, 8), vec![1; 2]);
        scenario.use_sql(if flaw == Flaw::MissingUpdateTrigger {
            sql::Style::OnlineCopy
        } else {
            sql::Style::Schedules
        });
        (scenario.mix, scenario.flaw, scenario.rest) = (Vec::new(), Some(flaw), Duration::from_millis(20));
        scenario.config.flush_ms = 10;
        scenario
    }

    fn use_cache(&mut self) {
        self.use_redis(&[Style::Cached]);
        self.workers.fill(1);
        // A move waits for free memory, which a full cache does not leave.
        self.moves = false;
        (self.config.data_memory, self.config.redo_bytes) = (CACHE_MEMORY, 32 << 20);
    }

    /// Fits the scenario to a deliberate fault in Redis commands: one pair of nodes, with short epochs and slow links.
    fn aim_at_redis(&mut self, mutation: Mutation) {
        let style = match mutation {
            Mutation::SweepLockedKeys => Style::Paged,
            Mutation::IgnoreDeletionEpochs | Mutation::IgnoreModificationEpochs => Style::Quiet,
            Mutation::KeepWatchTokens => Style::Watched,
            _ => return,
        };
        (self.config, self.workers) = (ClusterConfig { epoch_ms: 5, ..config(2, 2, 1, 2, 8) }, vec![2; 2]);
        (self.profile, self.rest, self.fault_every) =
            (Profile::Slow, Duration::from_millis(10), Duration::from_millis(400));
        self.use_redis(&[style]);
    }

    fn add_large_values(&mut self, copied: bool) {
        self.mix.push((Mix::Large(copied), 5));
        let ClusterConfig { transaction_memory, snapshot_memory, .. } = ClusterConfig::default();
        self.config = ClusterConfig { transaction_memory, snapshot_memory, ..self.config.clone() };
        (self.config.data_memory, self.config.redo_bytes) = (256 << 20, 32 << 20);
    }

    /// Lets segments be reused within a run. An older release lacks the setting.
    fn shorten_retention(&mut self) {
        if !self.is_upgrade() {
            self.config.change_retention = 256 << 10;
        }
    }

    fn add_streams(&mut self, consumer: Consumer, random: &mut Random) {
        self.consumer = Some(consumer);
        let ClusterConfig { transaction_memory, change_retention, .. } = ClusterConfig::default();
        self.config.transaction_memory = transaction_memory;
        if !random.one_in(5) {
            self.config.change_retention = change_retention;
        }
        match random.below(7) {
            _ if consumer == Consumer::Active => {}
            0 => self.add_large_values(random.one_in(2)),
            3 | 6 => self.sql.push((sql::Style::Rebuilds, 4)),
            1 | 4 => self.mix.push((Mix::Families, 6)),
            _ => self.mix.push((Mix::Remade, 3)),
        }
    }

    /// Gives the cluster the memory and retention to take another cluster's stream.
    pub fn make_room_for_streams(&mut self) {
        let ClusterConfig { data_memory, transaction_memory, change_retention, .. } =
            ClusterConfig::default();
        let redo_bytes = 32 << 20;
        self.config = ClusterConfig {
            data_memory,
            transaction_memory,
            change_retention,
            redo_bytes,
            idle_transaction_ms: 5000,
            ..self.config.clone()
        };
    }

    fn add_locks(&mut self) {
        self.mix.push((Mix::Locks, 12));
        if self.profile == Profile::Calm {
            (self.config.lock_wait_timeout_ms, self.config.idle_transaction_ms) = (5000, 5000);
            self.config.flush_ms = 10;
        }
    }

    /// Adds large transactions, on workers that are slow and must keep their turns short.
    fn add_bulk(&mut self, one_in: u64, users: usize) {
        self.mix.push((Mix::Bulk(one_in), users));
        // A partition is prepared in one step, and every kind of work has slices of its own.
        let per_partition = bulk::LARGE_ROWS.div_ceil(self.config.partitions.into());
        self.speed.turn_max = Some(100 + 3 * per_partition + self.speed.pace.slice / 2);
        self.speed.unit = Duration::from_micros(30);
    }

    /// Fits the scenario to a deliberate fault in snapshots, locks or pacing.
    fn aim_at_isolation(&mut self, mutation: Mutation) {
        let tiny = Pace { slice: 100, least: 20 };
        match mutation {
            Mutation::SnapshotPassesLocalWrite
            | Mutation::OptimisticIgnoresRemovals
            | Mutation::OptimisticReadsOpenEpoch
            | Mutation::KeepEpochFromNode
            | Mutation::CommitWithoutWitnesses
            | Mutation::SealKeepsEpoch
            | Mutation::AnswerWithoutPin
            | Mutation::ForgetVersions
            | Mutation::ForgetVersionEntries
            | Mutation::ReadNewIndex => {
                self.mix = vec![(Mix::Snapshots, 12)];
                if mutation == Mutation::CommitWithoutWitnesses {
                    // A seal has to reach one group late, and no replica or shared client may carry the epoch there first.
                    (self.config, self.workers) = (config(1, 4, 1, 12, 12), vec![1; 4]);
                }
                if mutation == Mutation::KeepEpochFromNode {
                    // Likewise for one worker of a node.
                    (self.config, self.workers) = (config(1, 1, 1, 12, 12), vec![4]);
                }
                if mutation == Mutation::AnswerWithoutPin {
                    self.config.snapshot_memory = 2 << 10;
                }
            }
            Mutation::SkipYield
            | Mutation::SkipCycleConfirmation
            | Mutation::IgnoreRangeWaits
            | Mutation::KeepBarredKey => {
                self.mix.clear();
                self.add_locks();
            }
            Mutation::SkipPacing | Mutation::OvertakeUnapplied | Mutation::CopyUnapplied => {
                self.mix.clear();
                self.speed.pace = tiny;
                self.add_bulk(1, 4);
                self.workers.fill(1);
                if mutation == Mutation::CopyUnapplied {
                    // Write sets then stay unapplied for most of the time.
                    self.speed.unit = Duration::from_micros(200);
                }
                self.config.redo_bytes = 2 << 20;
            }
            Mutation::SkipParentLock
            | Mutation::SearchPastWriters
            | Mutation::ForgetOwnChildren
            | Mutation::SearchBeforeEntryLock => {
                self.mix = vec![(Mix::Families, 16)];
            }
            Mutation::SkipFirstChanges | Mutation::WriteClosedTable | Mutation::SwapWithoutLock => {
                (self.sql, self.mix) = (vec![(sql::Style::Rebuilds, 12)], vec![(Mix::Registers(1000), 4)])
            }
            Mutation::AcceptStaleBindings | Mutation::KeepHolders => {
                self.mix = vec![(Mix::Swaps, 12), (Mix::Registers(1000), 4)]
            }
            Mutation::SwapBeforeDurable => {
                (self.sql, self.mix) = (vec![(sql::Style::Rebuilds, 6)], vec![(Mix::Ids, 4)]);
                self.rest = Duration::from_millis(20);
                return;
            }
            Mutation::KeepParts => self.add_large_values(false),
            Mutation::WaitForCongestion => {
                self.add_large_values(false);
                (self.speed.pace, self.config.redo_bytes) = (tiny, 2 << 20);
            }
            Mutation::ShareRanges => self.mix = vec![(Mix::RangeUpdates, 3), (Mix::Registers(1000), 24)],
            Mutation::HideSealedEpochs => {
                self.mix = vec![(Mix::Seals, 4), (Mix::Registers(1000), 8)];
                self.config.epoch_ms = 50;
            }
            Mutation::WriteRangePastPrepared => self.use_sql(sql::Style::Schedules),
            Mutation::UndoWholeRoutine => self.use_sql(sql::Style::Totals),
            Mutation::WriteRangeUnlocked
            | Mutation::OptimisticPassesGates
            | Mutation::EarlyHoldIgnoresGates => self.use_sql(sql::Style::Shelves),
            Mutation::ReadNamedRowUnlocked | Mutation::StatementIgnoresSnapshot => {
                self.use_sql(sql::Style::Badges)
            }
            Mutation::AcceptOldColumnNumbers => self.use_sql(sql::Style::Columns),
            Mutation::RevisitOwnWrites => {
                (self.sql, self.mix) = (vec![(sql::Style::Transfers, 4)], vec![(Mix::Registers(1000), 24)])
            }
            _ => return,
        }
        // Users that wait for the disk would leave the cluster idle.
        self.config.flush_ms = 10;
        (self.rest, self.fault_every) = (Duration::from_millis(20), Duration::from_millis(150));
    }

    /// Fits the scenario to a deliberate fault in direct reads: a combined node, its buddy and a separate client.
    fn aim_at_direct_reads(&mut self, mutation: Mutation) {
        let (profile, mix, rest_ms) = match mutation {
            Mutation::DirectReadIgnoresLease => (Profile::Pauses, (Mix::Registers(6), 8), 400),
            Mutation::DirectReadPassesWriteSets => (Profile::Slow, (Mix::Queries, 12), 20),
            Mutation::ReadBeforeSeal => (Profile::Calm, (Mix::Snapshots, 12), 20),
            _ => return,
        };
        (self.config, self.workers) = (ClusterConfig { flush_ms: 10, ..config(2, 2, 1, 2, 8) }, vec![2; 2]);
        (self.profile, self.mix, self.rest) = (profile, vec![mix], Duration::from_millis(rest_ms));
        if profile == Profile::Pauses {
            (self.silence, self.fault_every) = (true, Duration::from_secs(2));
        }
        self.faults = if profile == Profile::Calm { 0 } else { self.faults };
    }

    /// Fits the scenario to a deliberate fault in change streams: one pair of nodes, with frequent schema changes.
    fn aim_at_streams(&mut self, mutation: Mutation) {
        self.consumer = match mutation {
            Mutation::StreamCopiedEpochs | Mutation::KeepCatalogMarks => Some(Consumer::Standby),
            Mutation::StampByClock => Some(Consumer::Active),
            _ => return,
        };
        (self.config, self.workers) = (config(2, 2, 1, 1, 8), vec![1; 2]);
        self.mix = vec![(Mix::Ids, 2), (Mix::Remade, 3)];
        if matches!(mutation, Mutation::StreamCopiedEpochs | Mutation::StampByClock) {
            (self.mix, self.rest) = (vec![(Mix::Ids, 1)], Duration::from_millis(50));
        }
    }

    /// Fits the scenario to a deliberate fault in moves: two small groups exchange their partitions.
    fn aim_at_moves(&mut self, mutation: Mutation) {
        let (profile, mix) = match mutation {
            Mutation::SkipMoveBarrier => (Profile::Loss, (Mix::Bank(16), 8)),
            Mutation::SkipPartitionReset => (Profile::Loss, (Mix::Registers(200), 8)),
            Mutation::FreePinnedPartitions => (Profile::Calm, (Mix::Snapshots, 12)),
            Mutation::StreamMirroredCommits => (Profile::Calm, (Mix::Ids, 4)),
            Mutation::ReadUnfilledCopies => (Profile::Calm, (Mix::Registers(24), 40)),
            _ => return,
        };
        (self.config, self.workers) = (config(1, 2, 1, 1, 8), vec![1; 2]);
        (self.moves, self.copied, self.profile, self.mix) = (true, true, profile, vec![mix]);
        self.consumer = (mutation == Mutation::StreamMirroredCommits).then_some(Consumer::Standby);
        self.faults = if profile == Profile::Calm { 0 } else { self.faults };
    }

    /// The scenario of this seed in which a deliberate fault is most likely to show.
    pub fn for_mutation(seed: u64, mutation: Mutation) -> Scenario {
        let mut random = Random::new(seed);
        let profile = match mutation {
            Mutation::SkipFence => Profile::Network,
            Mutation::IgnoreLease => *random.pick(&[Profile::Pauses, Profile::Network]),
            Mutation::ConfirmBySlotAlone
            | Mutation::BackupIgnoresWriteSets
            | Mutation::BackupCommitsFirst => Profile::Slow,
            Mutation::CommitAtFirstReplica
            | Mutation::SkipOperationCount
            | Mutation::ForgetReplies
            | Mutation::GuessReplies => Profile::Deaths,
            Mutation::FollowClockJumps => Profile::Pauses,
            Mutation::QueryAllPartitions => Profile::Deaths,
            Mutation::QueryThroughPrepared | Mutation::SkipCycleConfirmation => Profile::Slow,
            Mutation::SnapshotPassesLocalWrite
            | Mutation::OptimisticIgnoresRemovals
            | Mutation::OptimisticReadsOpenEpoch
            | Mutation::KeepEpochFromNode
            | Mutation::SealKeepsEpoch
            | Mutation::AnswerWithoutPin
            | Mutation::ForgetVersions
            | Mutation::ForgetVersionEntries
            | Mutation::ReadNewIndex
            | Mutation::SkipYield
            | Mutation::IgnoreRangeWaits
            | Mutation::KeepBarredKey
            | Mutation::SkipPacing
            | Mutation::KeepParts
            | Mutation::ShareRanges
            | Mutation::WaitForCongestion
            | Mutation::RevisitOwnWrites
            | Mutation::UndoWholeRoutine
            | Mutation::StatementIgnoresSnapshot
            | Mutation::CommitWithoutWitnesses
            | Mutation::OvertakeUnapplied => Profile::Calm,
            Mutation::SkipFirstChanges | Mutation::WriteClosedTable | Mutation::LockPastBatch => {
                Profile::Calm
            }
            Mutation::KeepBatchesAtView => Profile::Deaths,
            Mutation::OptimisticPassesGates
            | Mutation::EarlyHoldIgnoresGates
            | Mutation::ReadNamedRowUnlocked => Profile::Calm,
            Mutation::AcceptStaleBindings
            | Mutation::KeepHolders
            | Mutation::AcceptOldColumnNumbers
            | Mutation::WriteRangePastPrepared
            | Mutation::WriteRangeUnlocked => Profile::Slow,
            Mutation::SkipParentLock
            | Mutation::ForgetOwnChildren
            | Mutation::SearchBeforeEntryLock
            | Mutation::StampByClock => Profile::Calm,
            Mutation::SwapWithoutLock | Mutation::SearchPastWriters => Profile::Deaths,
            Mutation::SwapBeforeDurable => Profile::Loss,
            Mutation::CopyUnapplied | Mutation::StreamCopiedEpochs | Mutation::KeepCatalogMarks => {
                Profile::Deaths
            }
            Mutation::DurableBeforeFlush
            | Mutation::RestorePastCut
            | Mutation::CheckpointTooNew
            | Mutation::AnswerBeforeDurable
            | Mutation::UpBeforeDurable
            | Mutation::HideSealedEpochs
            | Mutation::CommitUnheardOf => Profile::Loss,
            _ if DURABILITY_MUTATIONS.contains(&mutation) => Profile::Loss,
            Mutation::NotFoundMeansAborted => *random.pick(&[Profile::Network, Profile::Pauses]),
            _ => *random.pick(&[Profile::Deaths, Profile::Everything, Profile::Pauses]),
        };
        let mut scenario = Scenario::with(seed, profile, &mut random);
        scenario.impatient |= mutation == Mutation::NotFoundMeansAborted;
        if matches!(mutation, Mutation::BackupIgnoresWriteSets | Mutation::BackupCommitsFirst) {
            scenario.use_backup_reads();
        }
        if matches!(
            mutation,
            Mutation::ScanUnderAnyView | Mutation::SkipIndexAtUpdate | Mutation::AskUnbuiltIndex
        ) {
            scenario.mix = vec![(Mix::Scans(30), 12)];
        }
        if matches!(mutation, Mutation::InsertIntoRanges | Mutation::LoseRangeLocks) {
            scenario.mix = vec![(Mix::Duties, 12)];
            scenario.rest = Duration::from_millis(20);
        }
        if matches!(mutation, Mutation::ForgetOldEntries | Mutation::SkipOldRows) {
            scenario.mix = vec![(Mix::Uniques, 12)];
        }
        if matches!(mutation, Mutation::ForgetReplies | Mutation::GuessReplies) {
            scenario.mix = vec![(Mix::Replies, 16)];
            scenario.rest = Duration::from_millis(20);
        }
        if matches!(mutation, Mutation::QueryAllPartitions | Mutation::QueryThroughPrepared) {
            scenario.mix = vec![(Mix::Queries, 12)];
            scenario.rest = Duration::from_millis(20);
        }
        if mutation == Mutation::FollowClockJumps {
            scenario.mix = vec![(Mix::Expiry, 6)];
        }
        if mutation == Mutation::CommitAtFirstReplica {
            // A primary has to die when it has told one of several others.
            while scenario.config.replicas < 3 {
                scenario = Scenario::with(seed, profile, &mut random);
            }
            // With many rows, a later write rarely hides the difference.
            scenario.mix = vec![(Mix::Registers(100_000), 24)];
            (scenario.rest, scenario.fault_every) = (Duration::from_millis(20), Duration::from_millis(150));
        }
        if matches!(mutation, Mutation::LockPastBatch | Mutation::KeepBatchesAtView) {
            // Only then is there a batch that waits for a backup.
            while scenario.config.replicas != 2 {
                scenario = Scenario::with(seed, profile, &mut random);
            }
            let rows = if mutation == Mutation::LockPastBatch { 6 } else { 100_000 };
            scenario.mix = vec![(Mix::Registers(rows), 24)];
            (scenario.rest, scenario.fault_every) = (Duration::from_millis(20), Duration::from_millis(150));
        }
        if mutation == Mutation::SkipOperationCount {
            // A primary has to die before Prepare, and its successor must have other operations of the transaction.
            while scenario.config.replicas != 2 || scenario.config.groups() > 1 {
                scenario = Scenario::with(seed, profile, &mut random);
            }
            scenario.workers.fill(1);
            scenario.mix = vec![(Mix::Lists(300), 16), (Mix::ListsReadCommitted(300), 16)];
            (scenario.rest, scenario.fault_every) = (Duration::from_millis(10), Duration::from_millis(150));
        }
        if mutation == Mutation::SkipCopiesAtUpdate {
            while scenario.config.groups() == 1 {
                scenario = Scenario::with(seed, profile, &mut random);
            }
            scenario.mix = vec![(Mix::Registers(6), 12)];
        }
        if mutation == Mutation::ConfirmBySlotAlone {
            scenario.crowd(&mut random);
        }
        if matches!(mutation, Mutation::CheckpointTooNew | Mutation::UpBeforeDurable) {
            scenario.lag();
        }
        if mutation == Mutation::UpBeforeDurable {
            (scenario.leave_alone, scenario.fault_every) = (true, Duration::from_millis(50));
        }
        if mutation == Mutation::CommitUnheardOf {
            // Other groups would know that a node is alone.
            while scenario.config.replicas == 1 || scenario.config.groups() > 1 {
                scenario = Scenario::with(seed, profile, &mut random);
            }
            scenario.strand = true;
        }
        // Other nodes would pass the epochs on to the president.
        while mutation == Mutation::HideSealedEpochs && scenario.workers.len() > 1 {
            scenario = Scenario::with(seed, profile, &mut random);
        }
        if mutation == Mutation::SkipFence {
            // A primary has to be replaced and go on for as long as its buddy should have waited.
            while scenario.config.replicas == 1 {
                scenario = Scenario::with(seed, profile, &mut random);
            }
            scenario.silence = true;
        }
        scenario.copied = mutation == Mutation::SkipCopiesAtUpdate;
        scenario.mutation = Some(mutation);
        scenario.aim_at_isolation(mutation);
        scenario.shorten_retention();
        scenario.aim_at_streams(mutation);
        if mutation == Mutation::EndCopyEarly {
            scenario.add_streams(Consumer::Standby, &mut random);
        }
        if profile != Profile::Calm {
            scenario.faults += 6;
        }
        scenario.aim_at_moves(mutation);
        scenario.aim_at_redis(mutation);
        scenario.aim_at_direct_reads(mutation);
        scenario.aim_at_disk_tables(mutation);
        scenario.aim_at_durability(mutation);
        scenario.with_durability()
    }

    /// Much is committed that is not on disk yet, in little redo, so that checkpoints follow each other; and the next fault comes
    /// soon.
    fn lag(&mut self) {
        (self.config.flush_ms, self.config.redo_bytes) = (800, 2 << 20);
        (self.rest, self.fault_every) = (Duration::from_millis(20), Duration::from_millis(150));
        // Of so many writes of few registers, some of them unknown, nobody can tell in which order they were.
        self.mix.retain(|(mix, _)| !matches!(mix, Mix::Registers(_)));
        if self.mix.is_empty() {
            self.mix.push((Mix::Bank(8), 8));
        }
        self.mix.iter_mut().for_each(|(_, users)| *users = 8);
    }

    /// Two groups of one worker a node, with so many rows and partitions that the write sets of each are few, and have like
    /// numbers; many users, who take locks from each other, so that transactions are aborted as soon as they are prepared;
    /// and a network that is slow here or there, so that acknowledgements come after that.
    fn crowd(&mut self, random: &mut Random) {
        let nodes = 2 * u16::from(self.config.replicas.clamp(2, 3));
        let (management, clients) = (self.config.management_nodes.len(), self.config.api_nodes.len());
        self.config = config(
            (nodes / 2) as u8,
            nodes,
            management as u16,
            clients as u16,
            random.between(200, 400) as u16,
        );
        self.workers = vec![1; nodes.into()];
        self.mix = vec![(Mix::Bank(200), 16), (Mix::Lists(100), 16), (Mix::ListsReadCommitted(100), 16)];
        (self.faults, self.fault_every) = (40, Duration::from_millis(150));
        self.rest = Duration::from_millis(20);
    }

    fn with(seed: u64, profile: Profile, random: &mut Random) -> Scenario {
        let (replicas, groups) = match random.below(16) {
            0 if profile != Profile::Damage => (1, random.between(1, 2)),
            0..9 => (2, random.between(1, 3)),
            9..14 => (3, random.between(1, 2)),
            _ => (4, 1),
        };
        let nodes = (replicas * groups) as usize;
        let most = (16 / nodes as u64).clamp(1, 4);
        let same = random.between(1, most) as u16;
        let differ = random.one_in(4);
        let workers =
            (0..nodes).map(|_| if differ { random.between(1, most) as u16 } else { same }).collect();
        let management = if random.one_in(4) { 1 } else { 3 };
        let clients = random.between(1, 3) as u16;
        let partitions = match random.below(3) {
            0 => random.between(8, 12),
            1 => random.between(8, 64),
            _ => random.between(12, 24),
        };
        let mut config = config(replicas as u8, nodes as u16, management, clients, partitions as u16);
        config.epoch_ms = *random.pick(&[5, 20, 20, 20, 50]);
        // With few, checkpoints follow each other.
        config.redo_bytes = *random.pick(&[64 << 20, 3 << 20, 2 << 20, 2 << 20]);
        config.flush_ms = *random.pick(&[100, 100, 100, 10, 500]);
        config.lock_wait_timeout_ms = *random.pick(&[150, 1000, 5000]);
        config.idle_transaction_ms = *random.pick(&[100, 1000, 5000]);
        let mut scenario = Scenario {
            seed,
            mutation: None,
            control: false,
            config,
            workers,
            mix: mix(profile, random),
            copied: groups > 1 && seed.is_multiple_of(2),
            impatient: random.one_in(3),
            profile,
            faults: if profile == Profile::Calm { 0 } else { random.between(FAULTS_MIN + 1, 14) },
            fault_every: Duration::from_millis(*random.pick(&[150, 400, 900])),
            rest: Duration::from_millis(*random.pick(&[40, 150, 400])),
            leave_alone: false,
            strand: false,
            silence: false,
            speed: Speed::default(),
            consumer: None,
            moves: false,
            redis: Vec::new(),
            sql: Vec::new(),
            flaw: None,
            disk: None,
        };
        if profile == Profile::Loss && random.one_in(4) {
            scenario.lag();
        }
        scenario
    }

    /// Whether clients run in the processes of data nodes, and send heartbeats. Unless it has a deliberate fault, homes change too.
    pub fn has_combined_nodes(&self) -> bool {
        let is_chosen = match self.mutation {
            Some(mutation) => DIRECT_READ_MUTATIONS.contains(&mutation),
            None => {
                COMBINED_SEEDS.contains(&self.seed)
                    || self.seed >= COMBINED_SEEDS.end && matches!(self.seed % 19, 3..8)
            }
        };
        is_chosen && self.config.replicas > 1 && !self.is_upgrade()
    }

    /// Whether the cluster starts with mixed releases and is upgraded during the faults. A rolling restart needs buddies.
    pub fn is_upgrade(&self) -> bool {
        match self.mutation {
            Some(mutation) => mutation == Mutation::MigrateBeforeFinalize,
            None => self.seed % 8 == 5 && self.config.replicas > 1 && !has_redis(self.seed),
        }
    }

    /// A workload of the mix.
    pub fn workload(&self, mix: Mix, users: usize) -> Box<dyn Workload> {
        let patience = |one_in, least, most| self.impatient.then_some((one_in, least, most));
        let has_small_memory = self.config.transaction_memory < ClusterConfig::default().transaction_memory;
        match mix {
            Mix::NearbyRegisters => {
                let registers = Registers::new(12, self.profile == Profile::Loss, false).with_backup_reads();
                Box::new(Users::new(users, patience(2, 1, 40), registers))
            }
            Mix::Registers(rows) => {
                let registers = Registers::new(rows, self.profile == Profile::Loss, self.copied)
                    .with_local_readers(self.mutation == Some(Mutation::DirectReadIgnoresLease));
                Box::new(Users::new(users, patience(2, 1, 40), registers))
            }
            Mix::Large(copied) => {
                let registers = Registers::new(3, self.profile == Profile::Loss, copied).with_large_values();
                Box::new(Users::new(users, patience(4, 1, 80), registers))
            }
            Mix::Wide => {
                let registers =
                    Registers::new(600, self.profile == Profile::Loss, self.copied).with_wide_rows();
                Box::new(Users::new(users, patience(4, 1, 80), registers))
            }
            Mix::Lists(lists) => {
                let lists = Lists::new(lists, Isolation::Serializable).with_small_memory(has_small_memory);
                Box::new(Users::new(users, patience(3, 2, 60), lists))
            }
            Mix::ListsReadCommitted(lists) => {
                let lists = Lists::new(lists, Isolation::ReadCommitted).with_small_memory(has_small_memory);
                Box::new(Users::new(users, patience(3, 2, 60), lists))
            }
            Mix::Bank(accounts) => Box::new(Users::new(users, patience(3, 2, 60), Banking::new(accounts))),
            Mix::Ids => Box::new(Users::new(users, None, Ids::default())),
            Mix::Scans(stable) => {
                Box::new(Users::new(users, None, Scans::new(stable, self.config.partitions)))
            }
            Mix::Duties => {
                Box::new(Users::new(users, patience(3, 5, 100), Duties::new(self.config.partitions)))
            }
            Mix::Uniques => Box::new(Users::new(users, patience(3, 2, 60), Uniques::default())),
            Mix::Families => {
                Box::new(Users::new(users, patience(6, 2, 60), Families::new(self.seed.is_multiple_of(3))))
            }
            Mix::Remade => Box::new(Users::new(users, None, Remade::new(self.config.partitions))),
            Mix::Swaps => {
                let is_orderly = self.profile == Profile::Calm && self.mutation.is_none() && !self.moves;
                Box::new(Users::new(
                    users,
                    None,
                    Swaps::new(is_orderly, Duration::from_millis(self.config.idle_transaction_ms.into())),
                ))
            }
            Mix::Replies => Box::new(Users::new(users, patience(6, 2, 60), Replies::default())),
            Mix::Queries => Box::new(Users::new(users, None, Queries::new(self.config.partitions))),
            Mix::Snapshots => {
                let is_mutated = self.mutation == Some(Mutation::OptimisticReadsOpenEpoch) && !self.control;
                let races_seals = matches!(
                    self.mutation,
                    Some(Mutation::CommitWithoutWitnesses | Mutation::KeepEpochFromNode)
                );
                let snapshots =
                    Snapshots::new(&self.config).reading_open_epoch(is_mutated).racing_seals(races_seals);
                Box::new(Users::new(users, None, snapshots))
            }
            Mix::Locks => {
                let locks = Locks::new(self.profile == Profile::Calm);
                Box::new(Users::new(users, patience(6, 2, 60), locks))
            }
            Mix::Seals => Box::new(Users::new(users, None, Seals)),
            Mix::RangeUpdates => Box::new(Users::new(users, None, RangeUpdates)),
            Mix::Bulk(one_in) => Box::new(Users::new(users, None, Bulk::new(one_in))),
            Mix::Expiry => Box::new(Users::new(users, None, Expiry::new(CLOCKS_AHEAD))),
        }
    }
}

/// Milliseconds by which some host's wall clock, and so cluster time, may be ahead: what [`crate::world::clock`] gives,
/// what faults add, and what a president measures in between.
pub const CLOCKS_AHEAD: u64 = 400 + WALL_CLOCK_STEP_MAX * WALL_CLOCK_STEPS_MAX + 500;
/// Milliseconds by which a fault sets a wall clock forth.
pub const WALL_CLOCK_STEP_MAX: u64 = 300;
/// How long a fault keeps all data nodes' wall clocks an hour ahead. Cluster time gains less than
/// [`WALL_CLOCK_STEP_MAX`] meanwhile.
pub const WALL_CLOCK_JUMP_LASTS: Duration = Duration::from_secs(5);
/// Milliseconds by which a fault sets a wall clock back.
pub const WALL_CLOCK_BACK_MAX: u64 = 20_000;
/// How often wall clocks are set in a run.
pub const WALL_CLOCK_STEPS_MAX: u64 = 2;

fn mix(profile: Profile, random: &mut Random) -> Vec<(Mix, usize)> {
    let mut all = vec![
        Mix::Registers(random.between(2, 12)),
        Mix::Lists(random.between(3, 16)),
        Mix::ListsReadCommitted(random.between(3, 16)),
        Mix::Bank(random.between(3, 16)),
        Mix::Ids,
        Mix::Scans(random.between(8, 30)),
        Mix::Expiry,
        Mix::Uniques,
        Mix::Duties,
    ];
    if profile == Profile::Loss {
        // Of lone writes nobody is told the epoch: too many are then not known to have survived.
        all.retain(|mix| !matches!(mix, Mix::Scans(_)));
    }
    random.shuffle(&mut all);
    let count = random.between(1, 4) as usize;
    all[..count].iter().map(|&mix| (mix, random.between(2, 6) as usize)).collect()
}

/// A cluster with these numbers of replicas, nodes of each kind, and partitions.
pub fn config(replicas: u8, nodes: u16, management: u16, clients: u16, partitions: u16) -> ClusterConfig {
    let address = |id: NodeId| Address { host: format!("h{:03}", id.0), port: 1 };
    let ids = |first: u16, count: u16| (0..count).map(move |n| NodeId(first + n));
    ClusterConfig {
        name: "sim".into(),
        replicas,
        partitions,
        data_memory: 64 << 20,
        redo_bytes: 64 << 20,
        lock_wait_timeout_ms: 1000,
        idle_transaction_ms: 5000,
        management_nodes: ids(1, management)
            .map(|id| ManagementNodeConfig { id, address: address(id), web_port: 2 })
            .collect(),
        data_nodes: ids(11, nodes)
            .map(|id| DataNodeConfig { id, address: address(id), workers: 0 })
            .collect(),
        api_nodes: ids(31, clients)
            .map(|id| ApiNodeConfig {
                id,
                host: address(id).host,
                grpc_port: 1,
                memcached_port: 2,
                sql_port: 3,
                metrics_port: 4,
                redis_port: None,
                http_port: None,
                threads: 1,
            })
            .collect(),
        ..ClusterConfig::default()
    }
}

//! Whole clusters under faults: a fixed set of seeds, those that found something once, some fresh ones, and the
//! deliberate faults, each of which has to be found.
#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "it drives simulations, and is none: cores, and a fresh seed"
)]

mod api_failures;
mod availability;
mod disk_faults;
mod durability;
mod lost_locks;
mod restarts;
mod rounds;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    env,
    ops::RangeInclusive,
    rc::Rc,
    thread,
    time::{SystemTime, UNIX_EPOCH},
};

use twofold_datanode::mutation::Mutation;
use twofold_sim::{
    many::{find, run_many, spread, try_run},
    scenario::{
        BINARY_LOG_SEEDS, COMBINED_SEEDS, DISK_SEEDS, FAULTS_MIN, FEATURE_SEEDS, FIRST_COLLECTION_SEED,
        FIRST_MOVE_SEED, FIRST_RELAY_SEED, FIRST_SCHEDULE_SEED, FIRST_SCRIPT_SEED, FIRST_SWAP_SEED, Profile,
        REDIS_SEEDS, RESTRICTED_SEEDS, SEARCH_SEEDS, STABLE_SEEDS, Scenario, feature_of, has_foreign_keys,
        has_isolation_checks, has_large_values, has_moves, has_queries, has_rebuilds, has_redis, has_relays,
        has_restricted_clients, has_scripts, has_searches, has_streams, has_swaps, sql_style,
    },
    sql::{Flaw, Style},
};

/// The fixed set.
const SEEDS: u64 = STABLE_SEEDS;
/// Seeds that reach the paths in `RARE` together. The rest of the fixed set follows only if they no longer do.
const RARE_PATH_SEEDS: &[u64] = &[5, 11, 19, 39, 76, 94, 125, 368, 496, 555, 1_000_002, 1_000_014, 2_000_000];
/// A second fixed set has the seeds with query scans up to this one.
const QUERY_SEEDS: u64 = SEEDS + 100;
/// A third has those with snapshots, lock checks and large transactions up to this one, and more until every rare path is reached.
const ISOLATION_SEEDS: u64 = SEEDS + 60;
/// A fourth has those with large values up to this one.
const LARGE_VALUE_SEEDS: u64 = SEEDS + 200;
/// A fifth has those with rebuilds up to this one.
const REBUILD_SEEDS: u64 = SEEDS + 60;
/// The seeds with foreign keys run up to this one.
const FOREIGN_KEY_SEEDS: u64 = SEEDS + 60;
/// The seeds with change streams run up to this one.
const STREAM_SEEDS: u64 = SEEDS + 800;
/// The sets of single features always run up to this seed.
const FIRST_FEATURE_SEEDS: u64 = SEEDS + 30;
/// Quick seeds with disk tables that reach their rare paths together. Others follow only if they no longer do.
const SHORT_DISK_SEEDS: &[u64] = &[1_500_000, 1_500_015, 1_500_018, 2_000_023, 2_000_081, 2_000_112];
/// The first seed with isolation checks in which a node dies between two slices. It runs ahead of its turn.
const RARE_ISOLATION_SEED: u64 = 2970;
/// Likewise, the first seed that removes the first node group.
const RARE_MOVE_SEED: u64 = 100_066;
/// Fresh ones, besides.
const FRESH: u64 = 5;
/// So many fresh seeds are searched for the workloads that those lack.
const FRESH_CANDIDATES: u64 = 10_000;
/// A deliberate fault has to be found with one of so many.
const MUTATION_SEEDS: u64 = 100;
/// The seed that finds each deliberate fault, unless that is seed 1. The others are tried only if it no longer does.
const RECORDED_SEEDS: &[(Mutation, u64)] = &[
    (Mutation::ServeBeforeReconciling, 10),
    (Mutation::SkipFence, 20),
    (Mutation::UndoWholeRoutine, 3),
    (Mutation::CommitUnheardOf, 2),
    (Mutation::CommitOnFirstConfirmation, 6),
    (Mutation::ForgetOutcomes, 5),
    (Mutation::SkipReadLocks, 4),
    (Mutation::NotFoundMeansAborted, 2),
    (Mutation::ScanUnderAnyView, 9),
    (Mutation::BackupCommitsFirst, 45),
    (Mutation::ConfirmBySlotAlone, 13),
    (Mutation::RestorePastCut, 6),
    (Mutation::ReadThroughPrepared, 18),
    (Mutation::UpBeforeDurable, 14),
    (Mutation::CheckpointTooNew, 31),
    (Mutation::ForgetReplies, 8),
    (Mutation::FollowClockJumps, 2),
    (Mutation::GuessReplies, 20),
    (Mutation::ReadNewIndex, 2),
    (Mutation::CopyUnapplied, 8),
    (Mutation::SkipFirstChanges, 2),
    (Mutation::WriteClosedTable, 3),
    (Mutation::SwapBeforeDurable, 3),
    (Mutation::StreamCopiedEpochs, 5),
    (Mutation::SkipMoveBarrier, 4),
    (Mutation::SkipPartitionReset, 11),
    (Mutation::SkipRowFileFlush, 2),
    (Mutation::DeleteRowFilesEarly, 6),
    (Mutation::ReleaseUnderReads, 3),
    (Mutation::KeepHolders, 7),
    (Mutation::WriteRangePastPrepared, 3),
    (Mutation::ReadUnfilledCopies, 6),
    (Mutation::CommitWithoutWitnesses, 3),
    (Mutation::OptimisticReadsOpenEpoch, 6),
    (Mutation::AskUnbuiltIndex, 100),
    (Mutation::WriteRangeUnlocked, 2),
    (Mutation::OptimisticPassesGates, 5),
    (Mutation::SearchPastWriters, 2),
    (Mutation::SearchBeforeEntryLock, 5),
    (Mutation::ClosePastOpenStamp, 17),
    (Mutation::CloseWithoutPeers, 4),
    (Mutation::HideDependencies, 3),
    (Mutation::SkipOldRows, 2),
    (Mutation::ReadNamedRowUnlocked, 2),
    (Mutation::SkipPacing, 2),
    (Mutation::AcceptStaleBindings, 2),
    (Mutation::CommitAtFirstReplica, 15),
    (Mutation::StatementIgnoresSnapshot, 5),
    (Mutation::LoseRangeLocks, 2),
    (Mutation::KeepEpochFromNode, 2),
    (Mutation::KeepCatalogMarks, 2),
];

/// Rare paths: the fixed set has to take each of them.
const RARE: &[&str] = &[
    "a deadlock was resolved",
    "a deadlock spanned several nodes",
    "a statement yielded its later locks",
    "the rest of a request was postponed",
    "a write set was applied in slices",
    "a lock was waited for in vain",
    "a request was given up at its worker",
    "a row was copied to a joining node",
    "a row was kept by a joining node",
    "a row was removed from a joining node",
    "a partition was taken over",
    "a transaction was in doubt",
    "a refusal was planted",
    "an index was built",
    "a row got its entry in a new unique index",
    "a transaction read the copy of its node group",
    "a request came to a worker that did not serve",
    "an expired row was purged",
    "a checkpoint was incremental",
    "a write waited for a disk",
    "a write was batched",
    "a batched write was promoted",
    "an outcome was asked for",
    "an outcome was reported as pending",
    "an outcome was learned late",
    "a reply was recovered with its outcome",
    "wall clocks jump an hour ahead",
    "a read was sent again",
    "a link was given up by a worker",
    "a transaction was tried again after a deadlock",
    "a transaction was tried again after its primary changed",
    "a connection replaced another",
    "a TC had nothing of a transaction that it was asked about",
    "a question was answered as finished",
    "an outcome was asked for by its own session",
    "an outcome above its session's mark was asked for",
    "an outcome was asked for by another session",
    "an outcome was asked for after its session's end",
    "an outcome was asked for 10 s after its session's end",
    "an outcome was asked for 60 s after its session's end",
    "an outcome was asked for of a partition that its TC has no replica of",
    "node group dies",
    "all data nodes die",
    "power is lost",
    "data node dies and its disk is damaged",
    "disk is full",
    "disk is broken",
    "cluster is stopped",
    "a part of a checkpoint was written",
    "redo was cut off",
    "a node died when it had sent a write set",
    "a node died when it had got a write set",
    "a node died while it made, replaced, renamed or removed a file",
    "a node died while it flushed redo",
    "a node died when it had adopted a catalog",
    "a node died when it had built an index, or entered a row",
    "the register was rebuilt",
    "a setting was changed",
    "a node was rolled back",
    "an old node blocked an upgrade",
    "an upgrade was finalized",
];

/// Rare paths that the seeds with query scans have to take.
const RARE_IN_QUERIES: &[&str] = &[
    "a query scan was checked",
    "a query scan was split after it had returned rows",
    "a step of a query scan waited for its turn",
    "an SQL query was checked",
    "an SQL transfer was checked",
    "an SQL audit was checked",
    "an SQL ledger was checked",
    "an SQL update was deferred",
    "an SQL statement was undone",
    "an SQL statement ran a query scan",
    "an SQL statement ran a plain scan",
    "an SQL statement spilled to a file",
    "an SQL statement failed for a temporary reason",
];

/// Rare paths that the seeds with snapshots, lock checks and large transactions have to take.
const RARE_IN_ISOLATION: &[&str] = &[
    "a snapshot was checked",
    "a snapshot read waited for a decision",
    "a backup answered a snapshot read",
    "a snapshot was read after a failover",
    "a snapshot was too old",
    "an optimistic snapshot was read",
    "an optimistic snapshot met a change",
    "a pin was dropped for lack of memory",
    "an index was newer than a snapshot",
    "a snapshot ran a join",
    "a deadlock had more than two transactions",
    "a locked row was skipped",
    "a range was locked for update",
    "a request failed instead of waiting",
    "a request's own lock timeout expired",
    "a transaction committed under table locks",
    "a large transaction was committed",
    "a large commit reserved an epoch",
    "statements of a large transaction were undone",
    "a transaction exceeded transaction_memory",
    "a node died between two slices of a request",
    "a node died before it had applied a committed write set",
];

const MOVE_PHASES: [&str; 4] = ["Copying", "Joint", "Switched", "Relayout"];

fn threads() -> usize {
    thread::available_parallelism().map_or(1, Into::into)
}

fn kept() -> Vec<u64> {
    let lines = include_str!("../seeds.txt").lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| line.split_whitespace().next().expect("a seed").parse().expect("a number")).collect()
}

/// What a set of seeds has gone through.
#[derive(Default, Debug)]
struct Covered {
    /// The seeds that took each path, in the order in which they finished.
    seeds_by_mark: BTreeMap<String, Vec<u64>>,
    failed: Vec<String>,
}

impl Covered {
    fn missed<'r>(&self, rare: &[&'r str]) -> Vec<&'r str> {
        rare.iter().copied().filter(|&name| !self.seeds_by_mark.contains_key(name)).collect()
    }

    fn assert_passed_through(&self, rare: &[&str]) {
        assert!(self.failed.is_empty(), "{}", self.failed.join("\n"));
        self.seeds_by_mark.iter().for_each(|(name, seeds)| println!("{name}: seeds {seeds:?}"));
        let missed = self.missed(rare);
        assert!(missed.is_empty(), "never happened: {missed:?}");
    }
}

/// Runs seeds until `is_enough` holds for the latest seed and the results so far.
fn run_until(
    seeds: impl Iterator<Item = u64> + Send,
    is_enough: impl Fn(u64, &Covered) -> bool + Sync,
) -> Covered {
    let mut covered = Covered::default();
    run_many(threads(), seeds.map(Scenario::generate), |scenario, result| {
        match result {
            Err(problem) => covered.failed.push(problem),
            Ok(report) => {
                let seed = scenario.seed;
                assert!(report.transactions >= scenario.transactions_min(), "seed {seed}: {report:?}");
                let faultless = scenario.profile == Profile::Calm;
                assert!(faultless || report.faults >= FAULTS_MIN, "seed {seed}: {report:?}");
                for (name, _) in report.marks.into_iter().filter(|&(_, count)| count > 0) {
                    covered.seeds_by_mark.entry(name).or_default().push(seed);
                }
            }
        }
        !is_enough(scenario.seed, &covered)
    });
    covered
}

/// These seeds in order, except that `rare` follows `after`. That spares a search for its rare path, as long as it still takes it.
fn with_rare_seed(seeds: RangeInclusive<u64>, after: u64, rare: u64) -> impl Iterator<Item = u64> + Send {
    let (first, last) = seeds.into_inner();
    (first..=after).chain([rare]).chain((after + 1..=last).filter(move |&seed| seed != rare))
}

fn run_all(seeds: impl Iterator<Item = u64> + Send) -> Covered {
    run_until(seeds, |_, _| false)
}

/// Runs the seeds of a feature up to `last`. Unless `SIM_ALL_SEEDS` is set, stops once every rare path is reached.
fn check_feature(has_feature: fn(u64) -> bool, last: u64, rare: &[&str]) {
    let least = if env::var_os("SIM_ALL_SEEDS").is_some() { last } else { FIRST_FEATURE_SEEDS };
    let seeds = (1..=last).filter(|&seed| has_feature(seed));
    run_until(seeds, |seed, covered| seed >= least && covered.missed(rare).is_empty())
        .assert_passed_through(rare);
}

/// With `SIM_PART=K/N`, every Nth item from the Kth on, and otherwise all items.
fn selected_part<T>(items: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
    let text = env::var("SIM_PART").unwrap_or_else(|_| "1/1".into());
    let (part, parts): (usize, usize) = text
        .split_once('/')
        .and_then(|(part, parts)| part.parse().ok().zip(parts.parse().ok()))
        .filter(|(part, parts)| (1..=*parts).contains(part))
        .expect("SIM_PART is K/N, with K from 1 to N");
    items.skip(part - 1).step_by(parts)
}

#[test]
fn kept_seeds() {
    run_all(kept().into_iter()).assert_passed_through(&[]);
}

#[test]
fn the_first_query_of_an_api_node_waits_for_lock_tables() {
    let mut scenario = Scenario::for_mutation(26, Mutation::EarlyHoldIgnoresGates);
    scenario.control = true;
    assert_eq!(try_run(&scenario, None).err(), None);
}

#[test]
fn the_fixed_set_of_seeds() {
    let kept = kept();
    run_all(selected_part(1..=SEEDS).filter(|seed| !kept.contains(seed))).assert_passed_through(&[]);
}

#[test]
fn the_fixed_set_reaches_every_rare_path() {
    let others = kept().into_iter().chain(1..=SEEDS).filter(|seed| !RARE_PATH_SEEDS.contains(seed));
    let seeds = RARE_PATH_SEEDS.iter().copied().chain(others);
    let covered = run_until(seeds, |_, covered| covered.missed(RARE).is_empty());
    covered.assert_passed_through(RARE);
    let needed: BTreeSet<u64> = RARE.iter().map(|&name| covered.seeds_by_mark[name][0]).collect();
    println!("RARE_PATH_SEEDS can be {needed:?}");
}

#[test]
fn the_fixed_set_has_every_topology() {
    let scenarios: Vec<_> = (1..=SEEDS).map(Scenario::generate).collect();
    let replicas: BTreeSet<_> = scenarios.iter().map(|it| it.config.replicas).collect();
    let groups: BTreeSet<_> = scenarios.iter().map(|it| it.config.groups()).collect();
    let workers: BTreeSet<_> = scenarios.iter().flat_map(|it| it.workers.clone()).collect();
    assert_eq!(replicas, (1..=4).collect());
    assert_eq!(groups, (1..=3).collect());
    assert_eq!(workers, (1..=4).collect());
}

#[test]
fn the_fixed_set_of_seeds_with_queries() {
    check_feature(has_queries, QUERY_SEEDS, RARE_IN_QUERIES);
}

#[test]
fn the_fixed_set_of_seeds_with_isolation_checks() {
    let seeds = with_rare_seed(1..=2 * ISOLATION_SEEDS, ISOLATION_SEEDS, RARE_ISOLATION_SEED)
        .filter(|&seed| has_isolation_checks(seed));
    run_until(seeds, |seed, covered| seed >= ISOLATION_SEEDS && covered.missed(RARE_IN_ISOLATION).is_empty())
        .assert_passed_through(RARE_IN_ISOLATION);
}

#[test]
fn the_fixed_set_of_seeds_with_large_values() {
    let rare = [
        "the parts of large values were checked",
        "a large value was replaced while it was read",
        "a statement with large values was undone",
    ];
    check_feature(has_large_values, LARGE_VALUE_SEEDS, &rare);
}

#[test]
fn the_fixed_set_of_seeds_with_rebuilds() {
    let rare = [
        "a table was rebuilt",
        "a rebuild caught up with concurrent writes",
        "a table was rebuilt under LOCK TABLES",
        "a rebuild failed",
        "a rebuild stopped with its table closed",
    ];
    check_feature(has_rebuilds, REBUILD_SEEDS, &rare);
}

/// Runs the seeds with one style of SQL sessions. Unless `SIM_ALL_SEEDS` is set, stops once every rare path is reached.
fn check_sql(style: Style, rare: &[&str]) {
    let least = FIRST_SCHEDULE_SEED + if env::var_os("SIM_ALL_SEEDS").is_some() { 1000 } else { 60 };
    let seeds =
        (FIRST_SCHEDULE_SEED..FIRST_SCHEDULE_SEED + 1000).filter(|&seed| sql_style(seed) == Some(style));
    run_until(seeds, |seed, covered| seed >= least && covered.missed(rare).is_empty())
        .assert_passed_through(rare);
}

#[test]
fn the_fixed_set_of_seeds_with_sql_schedules() {
    let rare = [
        "a procedure committed a transfer",
        "an SQL transaction returned to a savepoint",
        "a table was altered beside transfers",
        "a locking sum was checked",
        "a new trigger was checked",
        "an SQL statement inserted a child",
        "a child table was dropped and created again",
        "a job was claimed",
        "two queues were exchanged",
        "a range was updated and deleted",
        "coordinators read a transaction's snapshot",
        "upserts were counted",
        "a column was dropped in place",
        "an SQL statement waited for a metadata lock",
        "an SQL statement lost its connection",
    ];
    check_sql(Style::Schedules, &rare);
}

#[test]
fn the_fixed_set_of_seeds_with_online_copies() {
    check_sql(
        Style::OnlineCopy,
        &["a table was replaced by its online copy", "an SQL statement waited for a metadata lock"],
    );
}

#[test]
fn every_flaw_in_an_sql_workload_is_found() {
    for (flaw, anomaly) in [
        (Flaw::UnlockedTransfer, "wrong total"),
        (Flaw::UnlockedSum, "a locking sum missed a row"),
        (Flaw::PartialTrigger, "a write missed a trigger"),
        (Flaw::UncheckedForeignKeys, "orphan row"),
        (Flaw::UnlockedClaim, "a job was claimed twice"),
        (Flaw::MissingUpdateTrigger, "acknowledged row lost"),
    ] {
        let problem = (1..=10).find_map(|seed| try_run(&Scenario::for_flaw(seed, flaw), None).err());
        println!("{flaw:?}: {problem:?}");
        assert!(
            problem.is_some_and(|problem| problem.contains(anomaly)),
            "{flaw:?} is not found as {anomaly}"
        );
    }
}

#[test]
fn the_fixed_set_of_seeds_with_metadata_locks() {
    let rare = [
        "two tables were swapped",
        "a table was held",
        "a bound statement was refused",
        "a swap rolled back a holder",
    ];
    let least = FIRST_SWAP_SEED + if env::var_os("SIM_ALL_SEEDS").is_some() { 300 } else { 20 };
    let seeds = (FIRST_SWAP_SEED..FIRST_SWAP_SEED + 600).filter(|&seed| has_swaps(seed));
    run_until(seeds, |seed, covered| seed >= least && covered.missed(&rare).is_empty())
        .assert_passed_through(&rare);
}

#[test]
fn the_fixed_set_of_seeds_with_features_of_large_clusters() {
    let rare = [
        "a global index was built",
        "a backup answered a committed read",
        "a worker was idle",
        "a second replica was added",
        "a third replica was added",
        "the third replica was removed",
        "the second replica was removed",
    ];
    let least = FEATURE_SEEDS.start + if env::var_os("SIM_ALL_SEEDS").is_some() { 300 } else { 30 };
    let seeds = FEATURE_SEEDS.take(600).filter(|&seed| feature_of(seed).is_some());
    run_until(seeds, |seed, covered| seed >= least && covered.missed(&rare).is_empty())
        .assert_passed_through(&rare);
}

#[test]
fn the_fixed_set_of_seeds_with_searches() {
    let rare = [
        "a full-text index found rows",
        "a full-text index found the best rows",
        "a full-text index that was built online found rows",
        "a multi-valued index found rows",
        "all lists of a vector index were probed",
        "some lists of a vector index were probed",
        "a search was serializable",
        "a search read a snapshot",
        "a search followed its transaction's write",
        "a partition was taken over",
        "a row was moved to another node group",
        "SQL sessions went through a system restart",
    ];
    let seeds = SEARCH_SEEDS.filter(|&seed| has_searches(seed));
    // One small cluster each for failovers, moves, and system restarts with disk tables. Other seeds follow if a path is missed.
    let kinds =
        [(Profile::Deaths, false, false), (Profile::Deaths, true, false), (Profile::Loss, false, true)];
    let first = kinds.map(|kind| {
        let is_suitable = |it: &Scenario| {
            let is_small = it.config.replicas == 2 && it.workers.iter().sum::<u16>() <= 6;
            is_small && (it.profile, it.moves, it.disk.is_some()) == kind
        };
        seeds.clone().map(Scenario::generate).find(is_suitable).expect("the range has every kind").seed
    });
    let runs_all = env::var_os("SIM_ALL_SEEDS").is_some();
    let more = seeds.filter(|seed| !first.contains(seed)).take(if runs_all { 100 } else { 6 });
    run_until(first.into_iter().chain(more), |_, covered| !runs_all && covered.missed(&rare).is_empty())
        .assert_passed_through(&rare);
}

#[test]
fn the_fixed_set_of_seeds_with_restricted_clients() {
    let rare = ["a restricted client connected", "a refusal was planted"];
    let runs_all = env::var_os("SIM_ALL_SEEDS").is_some();
    let is_small_failover = |it: Scenario| {
        it.profile == Profile::Deaths
            && it.seed.is_multiple_of(3)
            && it.config.replicas == 2
            && it.workers.iter().sum::<u16>() <= 4
            && !it.moves
    };
    // The first seeds have the other workloads, a system restart and a broken network.
    let least = RESTRICTED_SEEDS.start + if runs_all { 100 } else { 3 };
    let seeds = RESTRICTED_SEEDS.filter(|&seed| {
        has_restricted_clients(seed) && (seed <= least || is_small_failover(Scenario::generate(seed)))
    });
    run_until(seeds.take(if runs_all { 120 } else { 30 }), |seed, covered| {
        seed > least && covered.missed(&rare).is_empty()
    })
    .assert_passed_through(&rare);
}

#[test]
fn the_fixed_set_of_seeds_with_combined_nodes() {
    let rare = [
        "a key was read directly",
        "a range was read directly",
        "a query scan was read directly",
        "a snapshot was read directly",
        "a paused worker was read directly",
        "a direct read was declined",
        "a combined node died",
        "the buddy of a combined node was the home",
        "network is split",
    ];
    let least = COMBINED_SEEDS.start + if env::var_os("SIM_ALL_SEEDS").is_some() { 400 } else { 10 };
    let seeds = COMBINED_SEEDS.take(600).filter(|&seed| Scenario::generate(seed).has_combined_nodes());
    run_until(seeds, |seed, covered| seed >= least && covered.missed(&rare).is_empty())
        .assert_passed_through(&rare);
}

#[test]
fn the_fixed_set_of_seeds_with_relays() {
    let rare = ["a route was relayed", "a route became direct again", "a relay died"];
    let least = FIRST_RELAY_SEED + if env::var_os("SIM_ALL_SEEDS").is_some() { 1000 } else { 60 };
    let has_cuts = |seed| matches!(Scenario::generate(seed).profile, Profile::Network | Profile::Everything);
    let seeds =
        (FIRST_RELAY_SEED..FIRST_RELAY_SEED + 1000).filter(|&seed| has_relays(seed) && has_cuts(seed));
    run_until(seeds, |seed, covered| seed >= least && covered.missed(&rare).is_empty())
        .assert_passed_through(&rare);
}

#[test]
fn the_fixed_set_of_seeds_with_foreign_keys() {
    let rare = [
        "a child had no parent",
        "a child restricted its parent",
        "a cascade reached rows of its own transaction",
    ];
    check_feature(has_foreign_keys, FOREIGN_KEY_SEEDS, &rare);
}

#[test]
fn the_fixed_set_of_seeds_with_streams() {
    let rare = [
        "a token was resumed across a system restart",
        "a stream had a gap",
        "a restore was checked",
        "a stopped standby was checked",
        "a link was copied again",
        "a conflict was counted",
        "a tombstone was purged",
    ];
    // Reaching all of them takes too many seeds for the default run.
    let rare = if env::var_os("SIM_ALL_SEEDS").is_some() { &rare[..] } else { &["a restore was checked"] };
    check_feature(has_streams, STREAM_SEEDS, rare);
}

#[test]
fn the_fixed_set_of_seeds_with_before_images() {
    let seeds =
        BINARY_LOG_SEEDS.filter(|&seed| has_streams(seed) && Scenario::generate(seed).consumer.is_some());
    let (count, rare) = match env::var_os("SIM_ALL_SEEDS") {
        Some(_) => (40, "a before-image was checked after a system restart"),
        None => (4, "a before-image was checked"),
    };
    run_all(seeds.take(count)).assert_passed_through(&[rare]);
}

#[test]
fn the_fixed_set_of_seeds_with_moves() {
    let mut rare = vec!["a data node was added".to_string(), "the first node group was removed".into()];
    // Covering every pair takes too long for the default run.
    if env::var_os("SIM_ALL_SEEDS").is_some() {
        for phase in MOVE_PHASES {
            rare.extend(["a kill", "a split"].map(|fault| format!("{fault} in phase {phase}")));
        }
        rare.push("a single partition was moved".into());
    }
    let rare: Vec<&str> = rare.iter().map(String::as_str).collect();
    let seeds =
        with_rare_seed(FIRST_MOVE_SEED..=FIRST_MOVE_SEED + 1999, FIRST_MOVE_SEED + 20, RARE_MOVE_SEED)
            .filter(|&seed| has_moves(seed));
    run_until(seeds, |seed, covered| seed >= FIRST_MOVE_SEED + 20 && covered.missed(&rare).is_empty())
        .assert_passed_through(&rare);
}

#[test]
fn the_fixed_set_of_seeds_with_redis() {
    let mut rare = vec![
        "a Redis history was checked",
        "a write was combined with another connection's",
        "several keys were read without locks",
        "an unlocked read was repeated with locks",
        "a Redis transaction ran again",
        "a watched key was modified",
        "a watched key stayed absent",
        "a wait found its list",
        "a blind transaction committed",
        "a blind transaction failed",
        "pages were staged",
        "a page was swept",
        "a database was flushed",
    ];
    let mut least = REDIS_SEEDS.start;
    if env::var_os("SIM_ALL_SEEDS").is_some() {
        least += 60;
        rare.extend([
            "a wait for a list timed out",
            "a Redis write was in doubt",
            "a reply was recovered with its outcome",
            "Redis keys went through a system restart",
            "a row was moved to another node group",
        ]);
    }
    run_until(REDIS_SEEDS.skip(1).take(200), |seed, covered| {
        seed >= least && covered.missed(&rare).is_empty()
    })
    .assert_passed_through(&rare);
}

#[test]
fn the_fixed_set_of_seeds_with_collections_and_eviction() {
    let rare = [
        "a history of hashes was checked",
        "a history of sets was checked",
        "a history of sorted sets was checked",
        "a row was evicted",
        "an evicted key was read",
    ];
    let least = FIRST_COLLECTION_SEED + if env::var_os("SIM_ALL_SEEDS").is_some() { 600 } else { 60 };
    let seeds = (FIRST_COLLECTION_SEED..FIRST_COLLECTION_SEED + 1000).filter(|&seed| has_redis(seed));
    run_until(seeds, |seed, covered| seed >= least && covered.missed(&rare).is_empty())
        .assert_passed_through(&rare);
}

#[test]
fn the_fixed_set_of_seeds_with_consumer_groups_and_scripts() {
    let rare = [
        "a history of consumer groups was checked",
        "a history of scripts was checked",
        "scripts ran in a group",
        "a script's command was deferred",
        "a script's key was wrongly assumed to be absent",
        "a Redis write was in doubt",
    ];
    let least = FIRST_SCRIPT_SEED + if env::var_os("SIM_ALL_SEEDS").is_some() { 1200 } else { 0 };
    let seeds = (FIRST_SCRIPT_SEED..FIRST_SCRIPT_SEED + 2000).filter(|&seed| has_scripts(seed));
    run_until(seeds, |seed, covered| seed >= least && covered.missed(&rare).is_empty())
        .assert_passed_through(&rare);
}

#[test]
fn the_fixed_set_of_seeds_with_disk_tables() {
    let mut rare = vec![
        "a key lookup missed the row cache",
        "rows were read slowly",
        "a compaction moved a byte",
        "a compaction finished",
        "the power failed during a compaction",
        "a worker restarted from stubs",
        "stubs were loaded by another number of workers",
        "a write was refused for lack of disk space",
        "a row file was lost",
        "a damaged row was repaired",
        "a row had no intact copy",
        "a table was larger than memory",
    ];
    let mut least = 0;
    if env::var_os("SIM_ALL_SEEDS").is_some() {
        least = REDIS_SEEDS.end + 100;
        rare.extend([
            "a node died while it flushed or deleted a row file",
            "a table was converted to a disk table",
            "an upgrade was finalized",
            "power is lost",
            "a row was moved to another node group",
            "an expired row was purged",
            "an SQL query was checked",
            "a snapshot was checked",
            "a table was rebuilt",
            "a child restricted its parent",
            "a large value was replaced while it was read",
            "a restore was checked",
            "a page was swept",
        ]);
    }
    // Every fifth seed runs Redis connections.
    let more = (0..600)
        .map(|at| if at % 5 == 4 { DISK_SEEDS.start + at / 5 } else { REDIS_SEEDS.end + at - at / 5 });
    run_until(SHORT_DISK_SEEDS.iter().copied().chain(more), |seed, covered| {
        seed >= least && covered.missed(&rare).is_empty()
    })
    .assert_passed_through(&rare);
}

/// General seeds have too few system restarts for this, so it uses a mutation's scenario without the mutation.
#[test]
fn a_system_restart_is_survived_in_every_phase_of_a_move() {
    let mut missed = BTreeSet::from(MOVE_PHASES.map(|phase| format!("a system restart in phase {phase}")));
    for seed in 2..=MUTATION_SEEDS {
        let scenario =
            Scenario { control: true, ..Scenario::for_mutation(seed, Mutation::SkipPartitionReset) };
        for (mark, _) in try_run(&scenario, None).expect("it passes").marks {
            missed.remove(&mark);
        }
        if missed.is_empty() {
            return;
        }
    }
    panic!("never happened: {missed:?}");
}

/// The names of a scenario's workloads, and of the features that combine with them.
fn workloads(scenario: &Scenario) -> Vec<String> {
    let mixes = scenario.mix.iter().map(|(mix, _)| format!("{mix:?}").split('(').take(1).collect());
    let styles = scenario.redis.iter().map(|style| format!("Redis {style:?}"));
    let sessions = scenario.sql.iter().map(|(style, _)| format!("SQL {style:?}"));
    let consumer = scenario.consumer.map(|consumer| format!("stream {consumer:?}"));
    let features = [
        ("combined", scenario.has_combined_nodes()),
        ("moves", scenario.moves),
        ("disk", scenario.disk.is_some()),
        ("upgrade", scenario.is_upgrade()),
    ];
    let features = features.into_iter().filter(|(_, is_used)| *is_used).map(|(name, _)| name.into());
    mixes.chain(styles).chain(sessions).chain(consumer).chain(features).collect()
}

/// Runs `SIM_SEEDS` consecutive seeds, and then the next seed of each workload that they lack.
#[test]
fn fresh_seeds() {
    let count = env::var("SIM_SEEDS").map_or(FRESH, |count| count.parse().expect("SIM_SEEDS is a number"));
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is later than 1970");
    let first = now.as_micros() as u64;
    let mut covered = BTreeSet::new();
    let is_wanted = |&seed: &u64| {
        let before = covered.len();
        covered.extend(workloads(&Scenario::generate(seed)));
        seed < first + count || covered.len() > before
    };
    let seeds: Vec<u64> = (first..first + count + FRESH_CANDIDATES).filter(is_wanted).collect();
    println!("seeds {seeds:?} cover {covered:?}");
    let fixed = [1, REDIS_SEEDS.start, REDIS_SEEDS.end, FIRST_SWAP_SEED, FIRST_SCHEDULE_SEED]
        .into_iter()
        .flat_map(|first| first..first + 1000);
    let missed: BTreeSet<String> = fixed
        .flat_map(|seed| workloads(&Scenario::generate(seed)))
        .filter(|name| !covered.contains(name))
        .collect();
    assert!(missed.is_empty(), "fresh seeds never run {missed:?}");
    let failed = run_all(seeds.into_iter()).failed;
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

#[test]
fn every_deliberate_fault_is_found() {
    let mut missed = Vec::new();
    let look = |&mutation: &Mutation| {
        let known = RECORDED_SEEDS.iter().filter(|(of, _)| *of == mutation).map(|&(_, seed)| seed);
        find(mutation, known.chain(1..=MUTATION_SEEDS))
    };
    spread(threads(), selected_part(Mutation::ALL.iter().copied()), look, |mutation, found| {
        match found {
            Ok((seed, problem)) => println!("{mutation:?} is found with seed {seed}: {problem}"),
            Err(problem) => missed.push(format!("{mutation:?}: {problem}")),
        }
        true
    });
    assert!(missed.is_empty(), "{}", missed.join("\n"));
}

#[test]
fn a_seed_always_runs_the_same_way() {
    for seed in [11, 14, 21, 29, 506, 2_000_008] {
        let trace = || {
            let lines = Rc::new(RefCell::new(Vec::new()));
            let sink = lines.clone();
            let report = try_run(
                &Scenario::generate(seed),
                Some(Box::new(move |line: &str| sink.borrow_mut().push(line.to_string()))),
            );
            (report.expect("it passes"), lines.take())
        };
        let ((first, lines), (second, again)) = (trace(), trace());
        let different = lines.iter().zip(&again).find(|(a, b)| a != b);
        assert_eq!(different, None, "seed {seed}");
        assert_eq!((lines.len(), first.digest), (again.len(), second.digest), "seed {seed}");
        // Whether anybody looks makes no difference.
        let unread = try_run(&Scenario::generate(seed), None).expect("it passes");
        assert_eq!(unread.digest, first.digest, "seed {seed}");
    }
}

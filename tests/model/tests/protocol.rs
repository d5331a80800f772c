//! The protocol holds in the small configurations, and no rule of it can be left out.

use stateright::{Checker as _, Model as _};
use twofold_model::{
    Model,
    blind::Blind,
    check::check,
    config::{Config, Mutation},
};

/// All states are fine, and these are reached, so that it does not hold for want of anything happening.
fn holds(config: Config, reached: &[&str]) {
    let name = config.name;
    let report = check(config, None);
    assert!(report.failures.is_empty(), "{name}: {:#?}", report.failures);
    for property in reached {
        assert!(report.reached.contains(property), "{name}: never «{property}» in {} states", report.states);
    }
}

const BOTH: [&str; 2] = ["a commit is told", "an abort is told"];
const TAKEN_OVER: [&str; 4] = [
    "a commit is told",
    "an abort is told",
    "a takeover commits",
    "a client learns the outcome from a participant",
];

#[test]
fn one_group_loses_a_node() {
    holds(Config::one_group(), &TAKEN_OVER);
}

#[test]
fn two_groups_lose_a_node_each() {
    holds(Config::two_groups(), &TAKEN_OVER);
}

#[test]
fn the_coordinator_is_the_only_backup() {
    holds(Config::at_backup(), &TAKEN_OVER);
}

#[test]
fn a_client_may_ask_early() {
    holds(Config::one_group().impatient(), &TAKEN_OVER);
}

const QUESTIONED: [&str; 4] = [
    "a commit is told",
    "an abort is told",
    "a stranger is told of an abort that nobody decided",
    "a stranger is told of a commit that the TC has forgotten",
];

#[test]
fn another_session_asks_and_a_node_is_lost() {
    holds(Config::one_group().questioned(), &QUESTIONED);
}

#[test]
fn another_session_asks_and_a_primary_hands_over() {
    holds(Config::hand_over().questioned(), &QUESTIONED);
}

#[test]
fn another_session_asks_and_a_node_comes_back() {
    holds(Config::rejoin().questioned(), &QUESTIONED);
}

#[test]
fn a_primary_hands_over() {
    holds(Config::hand_over(), &TAKEN_OVER);
}

#[test]
fn a_primary_that_is_not_the_coordinator_hands_over() {
    holds(Config::hand_over_there(), &BOTH);
}

#[test]
fn three_replicas_lose_two() {
    holds(Config::three(), &TAKEN_OVER);
}

#[test]
fn a_node_comes_back() {
    holds(Config::rejoin(), &BOTH);
}

#[test]
fn the_coordinator_is_apart() {
    holds(Config::apart(), &TAKEN_OVER);
}

#[test]
fn a_copy_goes_on_with_the_next_primary() {
    holds(Config::three_copy_at_drop(), &BOTH);
}

#[test]
fn a_client_asks_one_who_came_later() {
    holds(Config::rejoin_asked_late(), &TAKEN_OVER);
}

/// The rule that only the newest primary's confirmations count is not needed: whatever was confirmed is on all that
/// can become the primary.
#[test]
fn a_confirmation_outlives_its_primary() {
    for config in [Config::two_groups(), Config::hand_over(), Config::rejoin()] {
        holds(config.mutated(Mutation::CountDeposedConfirmation), &BOTH);
    }
}

/// Nor is planting, as long as all who ask do so under a view without the TC: nobody can be prepared after that.
#[test]
fn a_late_question_needs_no_planting() {
    for config in [Config::two_groups(), Config::hand_over()] {
        holds(config.mutated(Mutation::NotFoundIsAborted), &TAKEN_OVER);
    }
}

#[test]
fn a_blind_transaction_has_one_outcome() {
    let configs = [
        Config::one_group(),
        Config::hand_over(),
        Config::hand_over_there(),
        Config::apart(),
        Config::rejoin(),
    ];
    for config in configs {
        Blind { model: Model(config), checks_view: true }.checker().spawn_bfs().join().assert_properties();
    }
}

#[test]
fn a_blind_transaction_must_be_refused_in_a_later_view() {
    let blind = Blind { model: Model(Config::hand_over_there()), checks_view: false };
    blind.checker().spawn_bfs().join().assert_any_discovery("the properties of the main model hold");
}

macro_rules! mutations {
    ($($test:ident: $mutation:ident in $config:expr => $property:literal;)*) => {
        $(
            #[test]
            fn $test() {
                let report = check($config.mutated(Mutation::$mutation), Some($property));
                let failed: Vec<&str> = report.failures.iter().map(|(property, _)| *property).collect();
                assert!(failed.contains(&$property), "only {failed:?} in {} states", report.states);
            }
        )*

        #[test]
        fn every_mutation_is_tested() {
            let tested = [$(Mutation::$mutation,)* Mutation::CountDeposedConfirmation];
            for mutation in Mutation::ALL {
                assert!(tested.contains(&mutation), "{mutation:?}");
            }
        }
    };
}

mutations! {
    forgets_before_the_mark: ForgetBeforeMark in Config::one_group() => "one outcome";
    forgets_before_the_epoch_is_complete: ForgetBeforeComplete in Config::one_group() => "no end with the outcome open";
    not_found_is_aborted: NotFoundIsAborted in Config::one_group().impatient() => "one outcome";
    acknowledges_a_dropped_node: AcknowledgeDropped in Config::one_group() => "one outcome";
    acknowledgement_overtakes_the_view: AcknowledgeWithoutView in Config::hand_over_there() => "a commit is on every replica that is up";
    accepts_from_a_deposed_primary: AcceptFromDeposed in Config::three_hand_over() => "a refusal is binding";
    serves_before_replica_states: ServeBeforeReplicaStates in Config::hand_over() => "one outcome";
    skips_views: SkipViews in Config::three_back() => "no end with the outcome open";
    omits_the_drop: OmitDrop in Config::hand_over() => "one outcome";
    refuses_before_the_drop_is_acknowledged: RefuseBeforeDropAcknowledged in Config::hand_over() => "one outcome";
    refuses_while_it_reconciles: RefuseWhileReconciling in Config::one_group() => "a refusal is binding";
    confirms_without_the_buddy: ConfirmWithoutBuddy in Config::one_group() => "one outcome";
    confirms_at_the_first_replica: ConfirmAtFirstReplica in Config::three() => "prepared is binding";
    decides_unconfirmed: DecideUnconfirmed in Config::apart() => "a commit is on every replica that is up";
    up_without_counts: UpWithoutCounts in Config::rejoin() => "a commit is on every replica that is up";
    keeps_ready_at_a_drop: KeepReadyAtDrop in Config::three_rejoin() => "prepared is binding";
    keeps_ready_at_a_hand_over: KeepReadyAtHandOver in Config::three_hand_over_ready() => "prepared is binding";
    copies_without_outcomes: CopyWithoutOutcomes in Config::rejoin_asked_late() => "one outcome";
    lets_copy_before_it_serves: CopyBeforeServing in Config::three_copy_at_drop() => "no end with the outcome open";
    aborts_after_prepare: AbortAfterPrepare in Config::one_group() => "one outcome";
    commits_on_the_first_confirmation: CommitOnFirstConfirmation in Config::one_group() => "one outcome";
    decides_alone: DecideAlone in Config::one_group() => "one outcome";
    skips_the_fence: SkipFence in Config::one_group() => "one primary serves";
    replicates_without_the_reply: ReplicateWithoutReply in Config::one_group() => "a commit has its reply";
    copies_without_the_reply: CopyWithoutReply in Config::rejoin() => "a commit has its reply";
    accepts_what_it_disowned: AcceptDisowned in Config::one_group().questioned() => "one outcome";
}

#[test]
fn finalizing_an_upgrade_is_safe_and_needs_every_rule() {
    use stateright::{Checker, HasDiscoveries, Model};
    use twofold_model::upgrade::{Rule, Upgrade};

    let check = |rule| Upgrade(rule).checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    check(None).assert_properties();
    for (rule, property) in [
        (Rule::WaitForAllNodes, "only a rollback leaves a node behind"),
        (Rule::RefuseNewerMessages, "an old release never runs on new data"),
        (Rule::RefuseNewerFiles, "an old release never runs on new data"),
        (Rule::MarkBeforeWriting, "an old release never runs on new data"),
        (Rule::MigrateAfterCommit, "any node can be rolled back until finalization"),
    ] {
        assert!(check(Some(rule)).discovery(property).is_some(), "{rule:?}");
    }
}

#[test]
fn catalog_deltas_give_a_published_catalog_and_need_every_rule() {
    use stateright::{Checker, HasDiscoveries, Model};
    use twofold_model::catalog::{Deltas, Rule};

    let check = |rule| Deltas(rule).checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    check(None).assert_properties();
    for (rule, property) in [
        (Rule::FollowEachLink, "the node has a catalog that was published"),
        (Rule::StartWhole, "every delta applies"),
        (Rule::BindLogToManifest, "a reported version survives"),
        (Rule::ManifestBeforeTruncation, "a reported version survives"),
        (Rule::FlushBeforeReport, "a reported version survives"),
    ] {
        assert!(check(Some(rule)).discovery(property).is_some(), "{rule:?}");
    }
}

#[test]
fn a_query_scan_returns_each_row_once_and_needs_every_rule() {
    use stateright::{Checker, Model};
    use twofold_model::query_scan::{QueryScan, Rule};

    let check = |rule| QueryScan(rule).checker().spawn_bfs().join();
    check(None).assert_properties();
    for (rule, property) in [
        (Rule::ReadOwnPartitions, "no row is returned twice"),
        (Rule::RefuseUnlessAllServed, "a finished scan has returned every row"),
        (Rule::KeepCursor, "no row is returned twice"),
        (Rule::CursorBelongsToRange, "a finished scan has returned every row"),
    ] {
        assert!(check(Some(rule)).discovery(property).is_some(), "{rule:?}");
    }
}

#[test]
fn a_large_value_is_read_whole_and_needs_every_rule() {
    use stateright::{Checker, Model};
    use twofold_model::large_value::{LargeValue, Rule};

    let check = |rule| LargeValue(rule).checker().spawn_bfs().join();
    check(None).assert_properties();
    for (rule, property) in [
        (Rule::NewReference, "a value is read whole"),
        (Rule::RereadInSnapshot, "a value is read whole"),
        (Rule::DeleteReplacedParts, "exactly the parts of the row's reference exist"),
        (Rule::UndoParts, "exactly the parts of the row's reference exist"),
    ] {
        assert!(check(Some(rule)).discovery(property).is_some(), "{rule:?}");
    }
}

#[test]
fn a_stream_reproduces_its_checkpoints_and_needs_every_rule() {
    use stateright::{Checker, Model};
    use twofold_model::change_stream::{ChangeStream, Rule::*};

    let check = |rule| ChangeStream(rule).checker().spawn_bfs().join();
    check(None).assert_properties();
    for rule in [OnlyDurable, OnlyLogged, HonourCuts, AwaitCopyEpoch, FailUndoneCopy] {
        assert!(check(Some(rule)).discovery("a checkpoint has the rows of its epoch").is_some(), "{rule:?}");
    }
}

#[test]
fn a_moving_partition_loses_no_commit_and_needs_every_rule() {
    use stateright::{Checker, HasDiscoveries, Model};
    use twofold_model::partition_move::{PartitionMove, Rule::*};

    let check =
        |rule| PartitionMove(rule).checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    check(None).assert_properties();
    for rule in [
        AwaitMembers,
        CountDestination,
        AwaitDurableCopy,
        JointLeases,
        FenceSource,
        CancelOnFailure,
        LogReset,
    ] {
        let found = check(Some(rule)).discovery("at most one node serves, and it has every commit");
        assert!(found.is_some(), "{rule:?}");
    }
}

#[test]
fn active_sites_converge_and_need_every_rule() {
    use stateright::{Checker, Model};
    use twofold_model::active_active::{ActiveActive, Rule::*};

    let check = |rule| ActiveActive(rule).checker().spawn_bfs().join();
    check(None).assert_properties();
    for rule in [ExceedPrevious, CompareStamps, AwaitLinks, AwaitOwnClock] {
        let found = check(Some(rule)).discovery("sites that have all writes agree on the greatest");
        assert!(found.is_some(), "{rule:?}");
    }
}

#[test]
fn a_rebuild_loses_no_write_and_needs_every_rule() {
    use stateright::{Checker, Model};
    use twofold_model::rebuild::{Rebuild, Rule::*};

    let check = |rule| Rebuild(rule).checker().spawn_bfs().join();
    check(None).assert_properties();
    for rule in
        [CatchUpUnderLock, AwaitDurable, CloseBeforeUnlock, VerifyLock, SwapOnlyClosed, OpenWhenAllKnow]
    {
        let found = check(Some(rule)).discovery("every table that answers reads has the latest write");
        assert!(found.is_some(), "{rule:?}");
    }
}

#[test]
fn a_schema_change_is_ordered_with_a_writer_and_needs_every_rule() {
    use stateright::{Checker, Model};
    use twofold_model::metadata_lock::{MetadataLock, Rule::*};

    let check = |without, fails| MetadataLock { without, fails }.checker().spawn_bfs().join();
    check(None, false).assert_properties();
    check(None, true).assert_properties();
    let (ordered, rolled_back) =
        ("a write precedes the change or was bound after it", "only a failover rolls a holder back");
    for (rule, fails, property) in [
        (Gate, false, rolled_back),
        (Drain, false, rolled_back),
        (KeepUntilKnown, false, rolled_back),
        (CheckBinding, false, ordered),
        (FailHolders, true, ordered),
        (CheckName, true, "a transaction sees one definition"),
        (QueryChecksGates, false, "no query reads during the change"),
        (QueryChecksCatalog, false, "a query sees an acknowledged change"),
    ] {
        assert!(check(Some(rule), fails).discovery(property).is_some(), "{rule:?}");
    }
}

#[test]
fn a_column_is_dropped_in_place_and_needs_every_rule() {
    use stateright::{Checker, Model};
    use twofold_model::dropped_column::{DroppedColumn, Rule::*};

    let check = |without| DroppedColumn { without }.checker().spawn_bfs().join();
    check(None).assert_properties();
    for rule in [Close, OpenWhenKnown] {
        check(Some(rule)).assert_any_discovery("a replica can read its rows");
    }
    check(Some(RefuseOlder)).assert_any_discovery("a write changes the column that it means");
}

#[test]
fn an_early_hold_is_like_one_before_its_query_and_needs_every_rule() {
    use stateright::{Checker, Model};
    use twofold_model::early_hold::{EarlyHold, Rule::*};

    let check = |without| EarlyHold { without }.checker().spawn_bfs().join();
    check(None).assert_properties();
    for rule in [FailAtGate, CheckLifted, UseEndedEpoch] {
        check(Some(rule)).assert_any_discovery("a query sees the table as its hold finds it");
    }
}

#[test]
fn a_foreign_key_leaves_no_orphan_and_needs_every_rule() {
    use stateright::{Checker, Model};
    use twofold_model::foreign_key::{ForeignKey, Rule};

    let check = |without, fails| ForeignKey { without, fails }.checker().spawn_bfs().join();
    let has_orphan = |rule, fails| {
        check(Some(rule), fails).discovery("no child is committed without its parent").is_some()
    };
    check(None, true).assert_properties();
    assert!(has_orphan(Rule::LockParent, false) && has_orphan(Rule::AwaitPrepared, false));
    assert!(has_orphan(Rule::LockFirst, false));
    // Only the loss of the shared lock lets a delete meet a child that is checked but not prepared.
    assert!(has_orphan(Rule::AwaitOpen, true) && !has_orphan(Rule::AwaitOpen, false));
}

#[test]
fn batched_writes_behave_like_write_sets_and_need_every_rule() {
    use stateright::{Checker, Model};
    use twofold_model::batch::{Batches, Rule};

    let check = |without| Batches(without).checker().spawn_bfs().join();
    check(None).assert_properties();
    for (rule, property) in [
        (Rule::ObserveMark, "every acknowledged write is on the backup"),
        (Rule::ObserveLock, "every acknowledged write is on the backup"),
        (Rule::PromoteForLock, "every acknowledged write is on the backup"),
        (Rule::PromoteAtView, "every acknowledged write is on the backup"),
        (Rule::PromoteForStatus, "one outcome, reported once"),
        (Rule::SkipPromoted, "one outcome, reported once"),
        (Rule::PromoteForSnapshot, "repeated reads agree"),
    ] {
        assert!(check(Some(rule)).discovery(property).is_some(), "{rule:?}");
    }
}

#[test]
fn unlocked_redis_reads_show_one_instant_and_need_every_rule() {
    use stateright::{Checker, Model};
    use twofold_model::redis::reads::{Reads, Rule::*};

    let check =
        |rule| Reads(rule).checker().finish_when(stateright::HasDiscoveries::AnyFailures).spawn_bfs().join();
    check(None).assert_properties();
    for rule in [ReportModification, ReportDeletion, ReportView, HorizonBeforeSending, AwaitPrepared] {
        assert!(check(Some(rule)).discovery("an accepted read shows one instant").is_some(), "{rule:?}");
    }
}

#[test]
fn staged_redis_pages_survive_the_sweeper_and_need_every_rule() {
    use stateright::{Checker, Model};
    use twofold_model::redis::staging::{Rule::*, Staging};

    let check = |rule| Staging(rule).checker().spawn_bfs().join();
    check(None).assert_properties();
    for rule in [SpareLockedKeys, AwaitApplied, VerifyLock, RelockPrepared, NewGeneration, CompareWithHead] {
        assert!(check(Some(rule)).discovery("the head has all of its pages").is_some(), "{rule:?}");
    }
    assert!(check(Some(Patrol)).discovery("other pages of an idle key get swept").is_some());
}

#[test]
fn a_redis_watch_misses_no_write_and_needs_every_rule() {
    use stateright::{Checker, Model};
    use twofold_model::redis::watch::{Rule::*, Watch};

    let check = |rule| Watch(rule).checker().spawn_bfs().join();
    check(None).assert_properties();
    for rule in [
        UseVersion,
        DiscardAtWrite,
        DiscardAtDeletion,
        ForgetWhilePending,
        DiscardAtView,
        UniqueTokens,
        HoldLock,
    ] {
        assert!(check(Some(rule)).discovery("EXEC fails after a modification").is_some(), "{rule:?}");
    }
}

#[test]
fn row_files_outlive_their_stubs_and_need_every_rule() {
    use stateright::{Checker, HasDiscoveries, Model};
    use twofold_model::row_files::{RowFiles, Rule::*};

    let complete = RowFiles(None).checker().spawn_bfs().join();
    complete.assert_properties();
    println!("{} states", complete.unique_state_count());
    let in_memory = [AwaitWrite, RecheckRow, HoldForSnapshot, HoldForRead, AwaitAllReleases];
    let on_disk = [FlushAfterScan, AwaitRound, SkipRunningCheckpoint, AwaitManifest, KeepReferenced];
    for (rules, property) in [
        (in_memory, "every stub in memory is readable"),
        (on_disk, "every stub on disk survives a power cut"),
    ] {
        for rule in rules {
            let checker =
                RowFiles(Some(rule)).checker().finish_when(HasDiscoveries::AllOf([property].into()));
            assert!(checker.spawn_dfs().join().discovery(property).is_some(), "{rule:?}");
        }
    }
}

#[test]
fn a_locking_scan_follows_earlier_writers_and_needs_every_rule() {
    use stateright::{Checker, Model};
    use twofold_model::locking_scan::{LockingScan, Rule::*};

    let check = |without, locks_ranges| LockingScan { without, locks_ranges }.checker().spawn_bfs().join();
    check(None, false).assert_properties();
    check(None, true).assert_properties();
    for (rule, locks_ranges, property) in [
        (ReportPending, false, "a writer that began first is seen whole"),
        (Rescan, false, "a writer that began first is seen whole"),
        (StopAtContended, true, "a writer that began first is never blocked"),
        (ReadAfterLock, true, "a locked range has no phantom"),
        (LockWrittenRange, true, "a locked range has no phantom"),
        (ReleaseDeclined, true, "a writer that began first is never blocked"),
    ] {
        check(Some(rule), locks_ranges).assert_any_discovery(property);
    }
}

#[test]
fn an_optimistic_snapshot_shows_one_moment_and_needs_every_rule() {
    use stateright::{Checker, HasDiscoveries, Model};
    use twofold_model::optimistic::{OptimisticSnapshot, Rule::*};

    let checker = |without, is_exact| OptimisticSnapshot { without, is_exact }.checker();
    checker(None, false).spawn_bfs().join().assert_properties();
    checker(None, true).spawn_bfs().join().assert_properties();
    let whole = "a transaction is seen whole or not at all";
    for (rule, is_exact, property) in [
        (Seal, false, whole),
        (AwaitStamped, false, whole),
        (AwaitCommitted, false, "an acknowledged commit is seen"),
        (CheckRows, false, whole),
        (CheckRemovals, false, whole),
        (CheckView, false, whole),
        (PrecedeAllWorkers, true, "commits are seen in their order"),
        (PrecedeAllWorkers, true, "an exact snapshot lacks later transactions"),
    ] {
        let search = checker(Some(rule), is_exact).finish_when(HasDiscoveries::AnyOf([property].into()));
        let found = search.spawn_bfs().join().discovery(property);
        assert!(found.is_some(), "{rule:?} is not needed for: {property}");
    }
}

#[test]
fn a_pinned_snapshot_keeps_commit_order_and_needs_every_rule() {
    use stateright::{Checker, Model};
    use twofold_model::commit_order::{CommitOrder, Rule::*};

    let check = |second, without| CommitOrder { second, without }.checker().spawn_bfs().join();
    (1..8).for_each(|second| check(second, None).assert_properties());
    for (rule, second) in
        [(ShareEpoch, 3), (WitnessBeforeSeal, 4), (WitnessAfterSeal, 4), (WitnessOnEveryNode, 6)]
    {
        let found = check(second, Some(rule)).discovery("commits are seen in their order");
        assert!(found.is_some(), "{rule:?} is not needed");
    }
}

#[test]
fn incremental_checkpoints_restore_the_rows_and_need_every_rule() {
    use stateright::{Checker, Model};
    use twofold_model::checkpoints::{Chains, Rule::*};

    let check = |without| Chains(without).checker().spawn_bfs().join();
    check(None).assert_properties();
    for rule in [RecordDeletions, ListFromStart, KeepLap, KeepRedo] {
        assert!(
            check(Some(rule)).discovery("the files restore the rows").is_some(),
            "{rule:?} is not needed"
        );
    }
}

#[test]
fn reads_at_a_backup_are_linearizable_and_need_every_rule() {
    use stateright::{Checker, Model};
    use twofold_model::backup_reads::{BackupReads, Rule::*};

    let check = |without| BackupReads(without).checker().spawn_bfs().join();
    check(None).assert_properties();
    for rule in [AwaitDecision, RefuseWhileOpen, NeedLease, AwaitFence] {
        assert!(check(Some(rule)).discovery("no read is stale").is_some(), "{rule:?} is not needed");
    }
}

#[test]
fn direct_reads_are_linearizable_and_need_every_rule() {
    use stateright::{Checker, Model};
    use twofold_model::direct_read::{DirectRead, Rule::*};

    let check = |without| DirectRead(without).checker().spawn_bfs().join();
    check(None).assert_properties();
    for rule in [ReadClock, DeclineForRemoteCoordinator, DeclineAfterDecision, AwaitFence] {
        assert!(check(Some(rule)).discovery("no read is stale").is_some(), "{rule:?} is not needed");
    }
    assert!(check(Some(ReadCommitted)).discovery("no read is dirty").is_some());
}

#[test]
fn closed_epochs_lose_no_acknowledged_commit() {
    use stateright::{Checker, Model};
    use twofold_model::closed_epochs::{ClosedEpochs, Rule::RejoinFromComplete, Scenario};

    for (scenario, without) in [
        (Scenario::dependent(), None),
        (Scenario::read(), None),
        (Scenario::failover(), None),
        (Scenario::dependent_failover(0), None),
        (Scenario::dependent_failover(1), None),
        (Scenario::three_replicas(), None),
        (Scenario::join(), None),
        (Scenario::rejoin(), None),
        // A redundant safeguard: every possible successor of a node has left the epochs that the node has closed.
        (Scenario::rejoin(), Some(RejoinFromComplete)),
    ] {
        ClosedEpochs { scenario, without }.checker().spawn_bfs().join().assert_properties();
    }
}

#[test]
fn closed_epochs_need_every_rule() {
    use stateright::{Checker, HasDiscoveries, Model};
    use twofold_model::closed_epochs::{
        CLOSED_IS_FINAL, COMMITS_SURVIVE, CONSISTENT_CUT, ClosedEpochs, READS_SURVIVE, Rule::*, Scenario,
    };

    for (rule, scenario, property) in [
        (AwaitDecisions, Scenario::dependent(), COMMITS_SURVIVE),
        (AwaitOwnCommits, Scenario::dependent(), CLOSED_IS_FINAL),
        (AwaitCloseOrd, Scenario::dependent(), CONSISTENT_CUT),
        (AwaitAllDisks, Scenario::dependent(), COMMITS_SURVIVE),
        (RestartFromClosed, Scenario::dependent(), COMMITS_SURVIVE),
        (HoldReads, Scenario::read(), READS_SURVIVE),
        (SameView, Scenario::three_replicas(), CLOSED_IS_FINAL),
        (PauseInTakeover, Scenario::three_replicas(), CLOSED_IS_FINAL),
        (PauseAfterInclude, Scenario::join(), COMMITS_SURVIVE),
        (PauseWhileReady, Scenario::join(), COMMITS_SURVIVE),
        (AwaitCopiedEpoch, Scenario::join(), COMMITS_SURVIVE),
        (IncludeInLatestView, Scenario::join(), COMMITS_SURVIVE),
    ] {
        let checker = ClosedEpochs { scenario, without: Some(rule) }.checker();
        let search = checker.finish_when(HasDiscoveries::AnyOf([property].into())).spawn_bfs().join();
        assert!(search.discovery(property).is_some(), "{rule:?} is not needed for: {property}");
    }
}

//! Snapshots are consistent, and no rule of the protocol can be left out. `--nocapture` prints state counts and traces.

use stateright::{Checker, Expectation, HasDiscoveries, Model};
use twofold_model::snapshot::{
    Kind::{self, Both, Dependent, Local},
    Rule, Snapshot,
};

const fn failover(transactions: &'static [Kind]) -> Snapshot {
    Snapshot { first_view: 0, last_view: 1, transactions, memory_runs_out: false, without: None }
}

/// Starts after the failover, and ends when only the rejoined node is left.
const fn rejoin(transactions: &'static [Kind]) -> Snapshot {
    Snapshot { first_view: 1, last_view: 3, ..failover(transactions) }
}

const OUT_OF_MEMORY: Snapshot = Snapshot { memory_runs_out: true, ..failover(&[Both]) };
const UNREADABLE: &str = "a failover keeps the snapshot readable";

#[test]
fn snapshots_are_consistent() {
    for model in [
        failover(&[Both, Local]),
        failover(&[Local, Dependent]),
        rejoin(&[Both]),
        rejoin(&[Local]),
        Snapshot { last_view: 2, ..failover(&[Both]) },
        OUT_OF_MEMORY,
    ] {
        let checker = model.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        println!("{model:?}: {} states", checker.unique_state_count());
        for property in model.properties() {
            if property.expectation == Expectation::Always {
                checker.assert_no_discovery(property.name);
            }
        }
        checker.assert_properties();
    }
}

#[test]
fn snapshots_need_every_rule() {
    for (rule, model, property) in [
        (Rule::PinBackups, failover(&[Local]), UNREADABLE),
        (Rule::PinNeedsView, failover(&[Local]), "later transactions are not seen"),
        (Rule::PinNeedsLease, rejoin(&[Local]), "earlier commits are seen"),
        (Rule::MaximumOfAll, failover(&[Local]), "a read finds its version"),
        (Rule::CountApplied, failover(&[Both]), "a read finds its version"),
        (Rule::ResetNewestAtView, rejoin(&[Local]), "a read finds its version"),
        (Rule::SealBackups, failover(&[Local]), "repeated reads agree"),
        (Rule::ReadFollowsSeal, failover(&[Local]), "repeated reads agree"),
        (Rule::AwaitSeals, failover(&[Local]), "later transactions are not seen"),
        (Rule::FailUnsealed, failover(&[Local]), "repeated reads agree"),
        (Rule::AnnounceToClients, failover(&[Local]), "repeated reads agree"),
        (Rule::AnnounceToWorkers, failover(&[Both]), "a transaction is seen everywhere or nowhere"),
        (
            Rule::FramesRaiseEpoch,
            failover(&[Local, Dependent]),
            "a transaction is seen with its dependencies",
        ),
        (Rule::WaitForOpen, failover(&[Both]), "earlier commits are seen"),
        (Rule::WaitForLocal, failover(&[Local]), "repeated reads agree"),
        (Rule::BackupAwaitsCompletion, rejoin(&[Both]), "earlier commits are seen"),
        (Rule::RefuseUnpinned, rejoin(&[Local]), "a read finds its version"),
        (Rule::RefuseUnpinned, OUT_OF_MEMORY, "a read finds its version"),
    ] {
        let checker = Snapshot { without: Some(rule), ..model }.checker();
        let checker = checker.finish_when(HasDiscoveries::AnyOf([property].into())).spawn_bfs().join();
        let trace =
            checker.discovery(property).unwrap_or_else(|| panic!("{property:?} holds without {rule:?}"));
        println!("{rule:?}: {:?}", trace.into_actions());
    }
}

#[test]
fn received_stamps_need_not_be_counted() {
    let model = Snapshot { without: Some(Rule::CountReceived), ..failover(&[Both]) };
    model.checker().spawn_bfs().join().assert_properties();
}

#[test]
fn backups_are_pinned_only_for_availability() {
    let model = Snapshot { without: Some(Rule::PinBackups), ..failover(&[Both]) };
    let checker = model.checker().spawn_bfs().join();
    for property in model.properties() {
        if property.expectation == Expectation::Always && property.name != UNREADABLE {
            checker.assert_no_discovery(property.name);
        }
    }
}

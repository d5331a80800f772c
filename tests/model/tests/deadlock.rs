//! Deadlock detection is exact, and no rule of the protocol can be left out. `--nocapture` prints state counts and traces.

use stateright::{Checker, Expectation, HasDiscoveries, Model};
use twofold_model::deadlock::{Deadlock, Rule};

/// Asserts the properties. Returns the number of states, and whether any run has a victim.
fn check(programs: &[&str], timeouts: u8) -> (usize, bool) {
    let model = Deadlock::new(programs, timeouts, None);
    let checker = model.clone().checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    for property in model.properties().iter().filter(|property| property.expectation == Expectation::Always) {
        if let Some(trace) = checker.discovery(property.name) {
            panic!("{programs:?} violates {:?}: {:?}", property.name, trace.into_actions());
        }
    }
    (checker.unique_state_count(), checker.discovery("a victim is aborted").is_some())
}

#[test]
fn any_two_transactions_on_two_keys_are_handled() {
    let programs = [
        "a", "A", "b", "B", "a A", "b B", "a b", "a B", "A b", "A B", "b a", "b A", "B a", "B A", "ab", "aB",
        "Ab", "AB", "ba", "bA", "Ba", "BA", "ab AB",
    ];
    let pairs = programs.iter().flat_map(|&older| programs.map(|younger| [older, younger]));
    println!("pairs: {} states", pairs.map(|pair| check(&pair, 2).0).sum::<usize>());
}

#[test]
fn three_transactions_are_handled_in_every_order_of_age() {
    for (name, [a, b, c], timeouts, deadlocks) in [
        ("ring", ["A B", "B C", "C A"], 1, true),
        ("cycle through a queue", ["a B", "A", "B a"], 1, true),
        ("upgrades", ["a A", "a A", "A"], 1, true),
        ("two cycles", ["B A", "a B", "a B"], 0, true),
        ("second wait", ["C", "B A", "A B C"], 1, true),
        ("opposite batches", ["AB", "BA", "b"], 1, true),
        ("ascending", ["A B", "Ab", "b"], 1, false),
        ("ascending batches", ["ABC", "aC", "b C"], 0, false),
    ] {
        let mut total = 0;
        for programs in [[a, b, c], [a, c, b], [b, a, c], [b, c, a], [c, a, b], [c, b, a]] {
            let (states, has_victim) = check(&programs, timeouts);
            assert_eq!(has_victim, deadlocks, "{programs:?}");
            total += states;
        }
        println!("{name}: {total} states");
    }
}

#[test]
fn deadlock_detection_needs_every_rule() {
    const INNOCENT: &str = "every victim was in a cycle";
    const UNDETECTED: &str = "every deadlock is broken";
    const ASCENDING: &str = "ascending transactions are never victims";
    let cases: [(Rule, &[&str], u8, &str); 8] = [
        (Rule::UpgradesFirst, &["a A", "A"], 0, UNDETECTED),
        (Rule::ReleaseLaterLocks, &["AB", "AB"], 0, ASCENDING),
        (Rule::AwaitReleases, &["AB", "AB"], 0, ASCENDING),
        (Rule::ProbeAllHolders, &["a B", "A", "B a"], 0, UNDETECTED),
        (Rule::ConfirmCycle, &["A B", "B A"], 1, INNOCENT),
        (Rule::ConfirmHolders, &["A B", "Ab", "b"], 0, INNOCENT),
        (Rule::ConfirmHolders, &["A B", "AB", "B"], 0, ASCENDING),
        (Rule::AbortSameWait, &["C", "B A", "A B C"], 1, INNOCENT),
    ];
    for (rule, programs, timeouts, property) in cases {
        let checker = Deadlock::new(programs, timeouts, Some(rule)).checker();
        let checker = checker.finish_when(HasDiscoveries::AnyOf([property].into())).spawn_bfs().join();
        let trace =
            checker.discovery(property).unwrap_or_else(|| panic!("{property:?} holds without {rule:?}"));
        println!("{rule:?}: {:?}", trace.into_actions());
    }
}

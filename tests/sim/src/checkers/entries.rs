//! Who is refused a value because of a unique index is so because another row has it.
//!
//! Some other row may have had the value between the moment at which the transaction began and that of the refusal: a write that did not
//! abort had put it there, and none that was acknowledged had followed before the transaction began. An entry that stays when its
//! row has changed or gone refuses others for nothing. One that was to be on disk before it is answered is there before that, and
//! aborts if a restart of the cluster loses it.

use twofold_proto::{ids::TransactionId, time::Time};

use super::{Verdict, Violation};
use crate::history::{Action, Condition, History, Key, Operation, SystemRestart, Transaction, Value};

/// An operation that failed because of another row.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal {
    /// Its transaction.
    pub by: TransactionId,
    /// Its row.
    pub key: Key,
    /// What the index has of its value.
    pub entry: u64,
    /// When the transaction began.
    pub since: Time,
    /// When it was refused.
    pub until: Time,
}

/// Checks that each refusal is explained by one of these histories. `entry`: what the index has of a value.
pub fn check(
    histories: &[&History],
    restarts: &[SystemRestart],
    refusals: &[Refusal],
    entry: fn(Value) -> u64,
) -> Verdict {
    let unexplained =
        |refusal: &&Refusal| !histories.iter().any(|history| explains(history, restarts, refusal, entry));
    match refusals.iter().find(unexplained) {
        None => Ok(()),
        Some(refusal) => {
            let explanation = format!("no other row had the value for which one was refused: {refusal:?}");
            Err(Violation::new("refused for nothing", explanation))
        }
    }
}

fn explains(
    history: &History,
    restarts: &[SystemRestart],
    refusal: &Refusal,
    entry: fn(Value) -> u64,
) -> bool {
    let was_lost = |write: &Transaction| {
        let lost = |restart: &SystemRestart| {
            write.invoked < restart.back && write.completed() >= restart.crashed.min(restart.back)
        };
        restarts.iter().any(lost)
    };
    let is_gone = |write: &Transaction, key: Key| {
        let mut later = history.transactions().iter().filter(|later| write.precedes(later));
        later.any(|later| {
            later.is_committed()
                && later.completed() < refusal.since
                && last(later, key).is_some_and(is_certain)
        })
    };
    let had = |write: &Transaction| {
        let others = write.operations.iter().map(|operation| operation.key).filter(|key| *key != refusal.key);
        let mut put = others.filter(|&key| {
            last(write, key).and_then(Operation::written).is_some_and(|value| entry(value) == refusal.entry)
        });
        (!write.is_aborted() || was_lost(write))
            && write.invoked < refusal.until
            && put.any(|key| !is_gone(write, key))
    };
    history.transactions().iter().rev().any(had)
}

/// What a transaction has left in a row, if it has committed.
fn last(by: &Transaction, key: Key) -> Option<&Operation> {
    by.operations.iter().rfind(|operation| operation.key == key && operation.changes())
}

/// Whether a write surely took place, if its transaction has committed.
fn is_certain(write: &Operation) -> bool {
    matches!(
        write.action,
        Action::Write { applied: Some(true), .. } | Action::Write { condition: Condition::Always, .. }
    )
}

#[cfg(test)]
mod tests {
    use twofold_cluster_client::request::Isolation;
    use twofold_proto::ids::{Epoch, Incarnation, TableId};

    use super::*;
    use crate::history::Outcome;

    fn key(row: u64) -> Key {
        Key { table: TableId(1), row }
    }

    /// Row 1 has 13 from 10 to 20 on, and is deleted from 30 to 40.
    fn history(first: Outcome, second: Outcome) -> History {
        let mut history = History::default();
        let writes = [(10, Operation::write(key(1), 13), first), (30, Operation::delete(key(1)), second)];
        for (at, mut operation, outcome) in writes {
            operation.was_applied(true);
            let id = TransactionId { session: Incarnation(1), number: at };
            let x = history.begin(id, Isolation::ReadCommitted, Time(at));
            history.push(x, operation);
            history.answer(x, Time(at + 10), outcome);
        }
        history
    }

    #[test]
    fn only_a_row_that_may_have_had_the_value_explains_a_refusal() {
        const COMMITTED: Outcome = Outcome::Committed { epoch: None };
        let refused_with = |restarts: &[SystemRestart], first, second, row, entry, since| {
            let by = TransactionId::default();
            let refusal = Refusal { by, key: key(row), entry, since: Time(since), until: Time(since + 5) };
            check(&[&history(first, second)], restarts, &[refusal], |value| value % 10).is_err()
        };
        let refused = |first, second, row, entry, since| refused_with(&[], first, second, row, entry, since);
        assert!(!refused(COMMITTED, COMMITTED, 2, 3, 25));
        assert!(!refused(COMMITTED, COMMITTED, 2, 3, 35));
        assert!(refused(COMMITTED, COMMITTED, 2, 3, 45), "it has gone");
        assert!(!refused(COMMITTED, Outcome::Unknown, 2, 3, 45));
        assert!(!refused(COMMITTED, Outcome::Aborted, 2, 3, 45));
        assert!(refused(COMMITTED, COMMITTED, 2, 3, 1), "it has not come");
        assert!(refused(Outcome::Aborted, COMMITTED, 2, 3, 25));
        let restart = |crashed, back| {
            [SystemRestart { crashed: Time(crashed), back: Time(back), number: 2, cut: Epoch::default() }]
        };
        assert!(
            !refused_with(&restart(15, 20), Outcome::Aborted, Outcome::Aborted, 2, 3, 14),
            "a restart has lost it"
        );
        assert!(refused_with(&restart(25, 28), Outcome::Aborted, Outcome::Aborted, 2, 3, 14));
        assert!(refused(COMMITTED, COMMITTED, 2, 4, 25), "it has another value");
        assert!(refused(COMMITTED, COMMITTED, 1, 3, 25), "it is the row itself");
    }
}

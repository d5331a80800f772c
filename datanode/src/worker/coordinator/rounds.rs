//! Makes a statement take its locks in the order of its operations, although workers run them in parallel.
//!
//! A *tentative* round runs the remaining operations without waiting. If one is blocked, the workers give up the locks of the
//! later ones, and the blocked operation waits alone. Clients that lock rows in a fixed order therefore cannot deadlock, and
//! a transaction waits for one lock at a time.

use twofold_proto::{
    catalog::unique::EntryChange,
    ids::{Endpoint, TransactionId},
    message::{Kind, WhenLocked, YieldOrd},
    wire::Reader,
};

use super::{CoordinatorState, Statement, tell_worker};
use crate::worker::{context::Context, tasks::Task};

/// The operations that a round sends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Selection {
    /// This one and all later ones.
    From(u16),
    /// One operation, to one worker.
    Only(u16, Endpoint),
}

impl Selection {
    pub fn has_operation(self, index: u16) -> bool {
        match self {
            Selection::From(first) => index >= first,
            Selection::Only(only, _) => index == only,
        }
    }

    pub fn has_worker(self, worker: Endpoint) -> bool {
        !matches!(self, Selection::Only(_, only) if only != worker)
    }
}

/// A round that may be followed by another.
#[derive(Debug, Default)]
pub(super) struct Round {
    /// All operations, encoded, and their number.
    pub operations: Vec<u8>,
    pub count: u16,
    pub workers: Vec<Endpoint>,
    /// In a tentative round, the first operation that was blocked, and where.
    pub blocked: Option<(u16, Endpoint)>,
    /// In any other round, what the next one sends.
    pub next: Option<Selection>,
    /// The changes of entries and copies that the workers have reported. Those of yielded operations do not count.
    pub entries: Vec<u8>,
}

impl CoordinatorState {
    /// Starts the next round. Returns the statement if it needs none.
    pub(super) fn after_round(
        &mut self,
        cx: &mut Context,
        id: TransactionId,
        mut statement: Box<Statement>,
    ) -> Option<Box<Statement>> {
        let Some(round) = statement.round.take() else { return Some(statement) };
        let work =
            statement.entries.foreign_key_round().filter(|_| round.blocked.is_none() && round.next.is_none());
        let declined = work.and_then(|work| work.take_back_if_declined());
        let yielded = round.blocked.map(|(index, _)| index).or(declined);
        let mut reader = Reader::new(&round.entries, "entries");
        while !reader.is_empty() {
            let rest = reader.rest();
            let change = EntryChange::parse(&mut reader).expect("a worker encoded it");
            let bytes = &rest[..rest.len() - reader.rest().len()];
            match yielded.is_none_or(|first| change.operation < first) {
                true => statement.entries.note(bytes).expect("just parsed"),
                false if statement.entries.foreign_key_round().is_some() => {}
                false => statement.result_bytes -= bytes.len(),
            }
        }
        if let Some(index) = yielded {
            let blocker = round.blocked.map(|(_, blocker)| blocker);
            cx.counters.ordered_waits += u64::from(blocker.is_some());
            for &worker in &round.workers {
                // A deadlock probe could overtake the order, and find the transaction waiting with a lock that it has given up.
                let confirm = (Some(worker) != blocker && worker != cx.own).then_some(statement.number);
                if confirm.is_some() {
                    statement.waits.insert(worker);
                }
                // An operation that locks a range everywhere takes the workers in ascending order. One that is about to
                // fail keeps nothing.
                let keeps = Some(worker) < blocker && statement.options.when_locked == WhenLocked::Wait;
                let order = YieldOrd { transaction: id, from: index + u16::from(keeps), confirm };
                tell_worker(cx, worker, Kind::YieldOrd, &order, Task::Yield(cx.coordinator_here(), order));
            }
            // Declined searches are not repeated: their results have the keys.
            statement.round = blocker.map(|blocker| {
                let next = Some(Selection::Only(index, blocker));
                Box::new(Round { next, blocked: None, entries: Vec::new(), ..*round })
            });
            cx.memory.hold_for_statement(statement.held());
            self.coordinated.get_mut(&id).expect("it has a statement").statement = Some(statement);
            self.statement_answered(cx, id);
            return None;
        }
        let Some(selection) = round.next.filter(|&next| next != Selection::From(round.count)) else {
            return Some(statement);
        };
        self.send_round(cx, id, statement, round.count, &round.operations, selection)
            .expect("they were parsed before");
        None
    }

    /// The workers that a transaction's statement waits for.
    pub fn workers_of_statement(&self, id: TransactionId) -> Vec<Endpoint> {
        let statement = self.coordinated.get(&id).and_then(|coordinated| coordinated.statement.as_ref());
        statement.map(|statement| statement.waits.workers().collect()).unwrap_or_default()
    }
}

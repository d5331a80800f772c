//! Finds the request or the handle behind each open transaction, so that a lock can be traced to a connection, and a
//! connection's commit cancelled.

use std::collections::BTreeSet;

use twofold_proto::{ids::TransactionId, message::COMMIT};

use super::{
    Client,
    calls::{Call, Owner, Work},
};

/// What the frontend knows a transaction by.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    /// The token of a request in flight.
    Request(u64),
    /// The handle of an interactive transaction.
    Handle(u64),
}

impl Client {
    /// The calls that can lock rows, each with its slot and the token of the frontend's request.
    fn locking_calls(&self) -> impl Iterator<Item = (u32, &Call, u64)> {
        let calls =
            self.calls.iter().filter(|(_, call)| matches!(call.work, Work::Write(_) | Work::Statement(_)));
        calls.filter_map(|(slot, call)| {
            let token = match call.owner {
                Owner::Operation(token) | Owner::Request(token) => token,
                Owner::Part { batch, .. } => self.batches.token(batch)?,
                Owner::Nobody | Owner::Piece(_) => return None,
            };
            Some((slot, call, self.jobs.token(token).unwrap_or(token)))
        })
    }

    /// Refuses what the requests with these tokens would commit, unless it is too late for that. They are answered either way.
    /// It takes effect at the next [`Input::Timer`](super::Input::Timer).
    pub fn cancel_commits(&mut self, requests: &BTreeSet<u64>) {
        let commits = |call: &Call| match call.work {
            // A job commits its own transaction without asking the frontend again.
            Work::Statement(statement) => {
                statement.has(COMMIT)
                    || statement.handle.is_some_and(|handle| self.jobs.token(handle).is_some())
            }
            _ => true,
        };
        let calls = self.locking_calls().filter(|(_, call, token)| requests.contains(token) && commits(call));
        for slot in calls.map(|(slot, ..)| slot).collect::<Vec<_>>() {
            let call = self.calls.get_mut(slot);
            (call.deadline, call.is_extensible) = (self.now, false);
            self.dispatch.sweep_at(self.now);
        }
    }

    /// The transactions that may hold or await locks. One with a statement in flight can appear twice.
    pub fn origins(&self) -> Vec<(TransactionId, Origin)> {
        let requests =
            self.locking_calls().map(|(_, call, token)| (call.token.transaction, Origin::Request(token)));
        let interactive = self.transactions.by_handle.iter().filter_map(|(&handle, transaction)| {
            Some((transaction.id()?, self.jobs.token(handle).map_or(Origin::Handle(handle), Origin::Request)))
        });
        requests.chain(interactive).collect()
    }

    /// Whether the interactive transaction with this handle is open, or about to begin.
    pub fn has_transaction(&self, handle: u64) -> bool {
        self.transactions.by_handle.contains_key(&handle) || self.jobs.has_transaction(handle)
    }
}

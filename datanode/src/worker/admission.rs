//! Refuses requests while the worker, its client or the disks are overloaded.

use twofold_proto::{
    error::{Error, ErrorCode},
    limits::CLIENT_LINK_BYTES_MAX,
    link::links::LinkId,
};

use super::{Worker, context::check_statement_bytes};

/// Requests and transactions that a worker has open at once; more get a temporary error.
const OPEN_MAX: usize = 200_000;
/// Of those, what one client may have: there is room for others whatever one does.
const OPEN_OF_CLIENT_MAX: usize = OPEN_MAX / 4;

/// A client can always have this many bytes of unread responses.
pub(super) const UNREAD_BYTES_MIN: usize = 8 << 20;

impl Worker {
    /// The number of requests and transactions of all clients that are in flight here.
    pub(super) fn open_requests(&self) -> usize {
        self.participant.locals().len()
            + self.batches.len()
            + self.observers.requests()
            + self.participant.lock_waits().blocked_statements()
            + self.coordinator.len()
            + self.cold.waiters()
            + self.redo.delayed_requests()
    }

    /// The reads and statements that wait for the decision on another transaction.
    #[inline]
    pub(super) fn waiting_requests(&self) -> usize {
        self.observers.len() + self.participant.lock_waits().blocked_statements()
    }

    /// Whether more can be taken on, and the client takes its answers, so that more can be kept for it.
    pub(super) fn check_load(&self, client: LinkId) -> Result<(), Error> {
        let kept = self.cx.links.get(client).map_or(0, |link| link.kept_bytes());
        let open = self.open_requests();
        if open > OPEN_MAX {
            return Err(Error::new(
                ErrorCode::Overloaded,
                format!("{open} requests are open on node {}", self.cx.own.node),
            ));
        }
        let of_client = self.cx.peers.client(client).map_or(0, |peer| peer.open);
        if of_client >= OPEN_OF_CLIENT_MAX {
            let node = self.cx.own.node;
            let text = format!("the client has {of_client} requests and transactions open on node {node}");
            return Err(Error::new(ErrorCode::Overloaded, text));
        }
        // Under a memory limit, `transaction_memory` is lowered to fit.
        let share = usize::try_from(self.cx.config.transaction_memory / 8).unwrap_or(usize::MAX);
        if kept <= share.clamp(UNREAD_BYTES_MIN, CLIENT_LINK_BYTES_MAX) {
            return Ok(());
        }
        Err(Error::new(ErrorCode::Overloaded, format!("the client has {kept} bytes of unread responses")))
    }

    /// The same for a statement of a transaction, whose results are held until all of it is answered.
    pub(super) fn check_statement(&self, client: LinkId) -> Result<(), Error> {
        self.check_load(client)?;
        check_statement_bytes(self.cx.own, self.cx.memory.statement_bytes())
    }
}

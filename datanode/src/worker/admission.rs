//! Refuses requests while the worker, its client or the disks are overloaded.

use twofold_proto::{
    error::{Error, ErrorCode},
    limits::CLIENT_LINK_BYTES_MAX,
    links::LinkId,
};

use super::{
    Worker,
    context::{Peer, check_statement_bytes},
};

/// Requests and transactions that a worker has open at once; more get a temporary error.
const OPEN_MAX: usize = 200_000;
/// Of those, what one client may have: there is room for others whatever one does.
const OPEN_OF_CLIENT_MAX: usize = OPEN_MAX / 4;

impl Worker {
    /// The number of requests and transactions of all clients that are in flight here.
    pub(super) fn open_requests(&self) -> usize {
        self.locals.len()
            + self.batches.len()
            + self.observers.len()
            + self.coordinated.len()
            + self.cold.fetches.len()
    }

    /// Whether more can be taken on, and the client takes its answers, so that more can be kept for it.
    pub(super) fn check_load(&self, client: LinkId) -> Result<(), Error> {
        let kept = self.links.get(client).map_or(0, |link| link.kept_bytes());
        let open = self.open_requests();
        if open > OPEN_MAX {
            return Err(Error::new(
                ErrorCode::Overloaded,
                format!("{open} requests are open on node {}", self.own.node),
            ));
        }
        let of_client = match self.peers.get(&client) {
            Some(Peer::Client(peer)) => peer.open,
            _ => 0,
        };
        if of_client >= OPEN_OF_CLIENT_MAX {
            let node = self.own.node;
            let text = format!("the client has {of_client} requests and transactions open on node {node}");
            return Err(Error::new(ErrorCode::Overloaded, text));
        }
        if kept <= CLIENT_LINK_BYTES_MAX {
            return Ok(());
        }
        Err(Error::new(ErrorCode::Overloaded, format!("the client has {kept} bytes of unread responses")))
    }

    /// The same for a statement of a transaction, whose results are held until all of it is answered.
    pub(super) fn check_statement(&self, client: LinkId) -> Result<(), Error> {
        self.check_load(client)?;
        check_statement_bytes(self.own, self.statement_bytes)
    }
}

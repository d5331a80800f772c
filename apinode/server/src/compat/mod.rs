//! Released items that Twofold no longer uses. See "Change an interface" in `docs/internals/development.md`.

#![allow(deprecated, reason = "these items use each other")]

pub mod grpc;

use std::sync::Arc;

use tokio::net::TcpListener;
use twofold_apinode::sql::session::Identity;
use twofold_client::handle::Handle;
use twofold_proto::{error::Error, ids::NodeId};

use crate::{
    access::{Access, Login, Way},
    auth::Authenticator,
    limits::Share,
    redis,
    replication::supervise_with_sql,
    sql::{self, Resources, Settings},
};

/// A client that is known.
#[deprecated(note = "it does not follow changes of the account")]
#[derive(Clone, Debug)]
pub struct Known {
    /// Who it is.
    pub identity: Identity,
    /// What it may take.
    pub share: Share,
}

impl Access {
    /// Who this is. One who says nothing is `root`, if that has no password and comes from this machine.
    ///
    /// # Errors
    /// `NotKnown`; why the users could not be read.
    #[deprecated(note = "its result does not follow changes of the account")]
    pub async fn identify(&self, login: Option<Login>, way: Way) -> Result<Arc<Known>, Error> {
        let principal = self.check(login, way).await?;
        Ok(Arc::new(Known { identity: principal.identity, share: principal.share }))
    }
}

impl redis::Server {
    /// Serves the connections of thread number `place`. See [`Seats::serve`](crate::seats::Seats::serve).
    #[deprecated(note = "it has no discovery port")]
    pub async fn serve(self: Arc<Self>, place: usize, listener: TcpListener, handle: Handle, access: Access) {
        self.serve_ports(place, (listener, None), handle, access).await;
    }
}

impl sql::Server {
    /// For so many connections at most.
    #[deprecated(note = "use `with_resources`")]
    pub fn new(threads: usize, connections_max: usize, settings: Settings) -> Arc<Self> {
        Self::with_resources(threads, connections_max, Authenticator::new(settings), Resources::default())
    }
}

/// Runs forever, on one thread of the API node with this ID.
#[deprecated(note = "it runs no link from MySQL and no binary log")]
pub async fn supervise(handle: Handle, node: NodeId) {
    supervise_with_sql(handle, node, None).await;
}

//! The gRPC service from which other clusters replicate.

use std::{future::ready, pin::pin, sync::Arc};

use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use twofold_apinode_common::auth::access::Principal;
use twofold_client_driver::handle::Handle;
use twofold_grpc::replication::v1::{
    FollowRequest, FollowResponse, ProbeResponse,
    replication_server::{Replication, ReplicationServer},
};
use twofold_proto::error::{Error, ErrorCode};
use twofold_runtime::panics::contain;
use twofold_sql_accounts::privilege::Privilege;
use twofold_stream::{
    feed, host,
    replication::{Mode, Source},
};

use crate::service::status::error_status;

/// The streams and probes of one API node.
const STREAMS_MAX: usize = 16;
/// The size at which a message is sent even though more events are ready.
const MESSAGE_BYTES: usize = 256 << 10;
const REQUEST_BYTES_MAX: usize = 4096;

static STREAMS: Semaphore = Semaphore::const_new(STREAMS_MAX);

type Message = Result<FollowResponse, Status>;

#[derive(Debug)]
pub(crate) struct Service {
    handle: Handle,
}

/// The service of one thread. Its requests must have been authenticated.
pub(crate) fn service(handle: Handle) -> ReplicationServer<Service> {
    ReplicationServer::new(Service { handle }).max_decoding_message_size(REQUEST_BYTES_MAX)
}

/// Checks the caller's current privileges.
fn authorize(caller: &Principal) -> Result<(), Error> {
    let mut identity = caller.identity.clone();
    caller.watch.clone().update(&mut identity)?;
    if identity.grants.has(Privilege::Select) {
        return Ok(());
    }
    Err(Error::new(
        ErrorCode::AccessDenied,
        format!("user {} needs SELECT on *.* to replicate", identity.account),
    ))
}

/// An authorized stream.
struct Outgoing {
    caller: Arc<Principal>,
    source: Source<Handle>,
    _slot: SemaphorePermit<'static>,
}

impl Outgoing {
    async fn open(handle: Handle, request: Request<FollowRequest>) -> Result<Outgoing, Error> {
        let caller = request.extensions().get::<Arc<Principal>>().cloned();
        let caller = caller.ok_or_else(|| Error::new(ErrorCode::NotKnown, "authentication required"))?;
        authorize(&caller)?;
        let _slot = STREAMS.try_acquire().map_err(|_| {
            Error::new(
                ErrorCode::TooMany,
                format!("this API node already serves {STREAMS_MAX} replication streams"),
            )
        })?;
        let FollowRequest { active, after, receiver } = request.into_inner();
        let mode = if active { Mode::Active } else { Mode::Standby };
        let after = (!after.is_empty()).then(|| after.parse()).transpose()?;
        Ok(Outgoing { caller, source: Source::open(handle, mode, after, receiver).await?, _slot })
    }

    /// Sends events until the receiver is gone.
    async fn run(mut self, messages: &mpsc::Sender<Message>) -> Result<(), Error> {
        let mut batch = Vec::new();
        // Waiting here, between two events, keeps a slow receiver from holding results of the cluster client.
        while let Ok(permit) = messages.reserve().await {
            let mut next = pin!(self.source.next());
            let event = tokio::select! {
                biased;
                event = &mut next, if batch.len() < MESSAGE_BYTES => event,
                () = ready(()), if !batch.is_empty() => {
                    authorize(&self.caller)?;
                    permit.send(Ok(FollowResponse { events: std::mem::take(&mut batch).into() }));
                    next.await
                }
            };
            event?.encode(&mut batch);
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl Replication for Service {
    async fn probe(&self, request: Request<FollowRequest>) -> Result<Response<ProbeResponse>, Status> {
        let _accepted = Outgoing::open(self.handle.clone(), request).await.map_err(error_status)?;
        let head = feed::head(&self.handle).await.map_err(error_status)?;
        let site = host::catalog(&self.handle).await.map_err(error_status)?.replication.site;
        Ok(Response::new(ProbeResponse { head: head.to_string(), site: site.into() }))
    }

    type FollowStream = ReceiverStream<Message>;

    async fn follow(&self, request: Request<FollowRequest>) -> Result<Response<Self::FollowStream>, Status> {
        let outgoing = Outgoing::open(self.handle.clone(), request).await.map_err(error_status)?;
        let ((messages, receiver), caller) = (mpsc::channel(1), outgoing.caller.clone());
        tokio::spawn(async move {
            let error = tokio::select! {
                Err(error) = async { contain(Box::pin(outgoing.run(&messages))).await? } => error,
                error = caller.watch.ended() => error,
                () = messages.closed() => return,
            };
            _ = messages.send(Err(error_status(error))).await;
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

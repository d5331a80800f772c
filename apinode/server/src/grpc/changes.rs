//! The `Changes` service: limits, privileges and flow control of subscriptions.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use prost::Message;
use tokio::{sync::mpsc, time::sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response};
use twofold_apinode_common::auth::{
    access::{Principal, held, require},
    logins::AccountWatch,
};
use twofold_client_driver::handle::Handle;
use twofold_grpc::v1::{self as pb, changes_server, subscribe_response::Event};
use twofold_proto::{
    error::{Error, ErrorCode},
    figure::Figure,
    time::ClusterTime,
};
use twofold_sql_accounts::{account::Identity, privilege::Privilege};
use twofold_sql_bind::session::SYSTEM_DATABASE;
use twofold_stream::subscription::{
    Action, Change, Filter, MayRead, Object, Origin, ResumeToken, RowBatch, SchemaChange, Subscription,
};

use super::{
    Reply,
    change_messages::{RowEncoder, schema_change},
    known,
};
use crate::service::{
    responses::{Item, RESPONSES, Unwritten, contained},
    status::error_status,
};

/// The default limit on an API node's subscriptions. Each can hold about 40 MiB.
pub const SUBSCRIPTIONS_DEFAULT: usize = 8;
/// The encoded rows of one response, unless a single row is larger.
const RESPONSE_BYTES: usize = 128 << 10;
/// The interval between checkpoints that follow no change.
const IDLE_CHECKPOINT: Duration = Duration::from_secs(1);
/// The interval between empty responses, by which a client can tell a waiting stream from a hung API node.
const HEARTBEAT: Duration = Duration::from_secs(5);

static LIMIT: AtomicUsize = AtomicUsize::new(SUBSCRIPTIONS_DEFAULT);
static OPEN: AtomicUsize = AtomicUsize::new(0);

type Responses = mpsc::Sender<Item<pb::SubscribeResponse>>;

/// Sets the number of subscriptions that this process serves at once.
pub fn limit_subscriptions(count: usize) {
    LIMIT.store(count, Ordering::Relaxed);
}

/// Reports the metrics of subscriptions.
pub fn figures(report: &mut dyn FnMut(Figure)) {
    report(Figure::gauge(
        "grpc",
        "subscriptions",
        "Open change stream subscriptions",
        OPEN.load(Ordering::Relaxed) as u64,
    ));
}

/// Counts as an open subscription until it is dropped.
struct Slot;

impl Slot {
    fn take() -> Result<Slot, Error> {
        let (others, slot, limit) =
            (OPEN.fetch_add(1, Ordering::Relaxed), Slot, LIMIT.load(Ordering::Relaxed));
        if others >= limit {
            let text = format!("this API node serves at most {limit} subscriptions (--max-subscriptions)");
            return Err(Error::new(ErrorCode::TooMany, text));
        }
        Ok(slot)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        OPEN.fetch_sub(1, Ordering::Relaxed);
    }
}

pub(super) struct Changes;

pub(super) fn service() -> changes_server::ChangesServer<Changes> {
    changes_server::ChangesServer::new(Changes).max_encoding_message_size(usize::MAX)
}

#[tonic::async_trait]
impl changes_server::Changes for Changes {
    type SubscribeStream = Unwritten<pb::SubscribeResponse>;

    async fn subscribe(&self, request: Request<pb::SubscribeRequest>) -> Reply<Self::SubscribeStream> {
        let (caller, request) = (known(&request), request.into_inner());
        caller.share.take(1).await.map_err(error_status)?;
        let origin = origin(&request, &caller).map_err(error_status)?;
        let reserved = (caller.share.connect().map_err(error_status)?, Slot::take().map_err(error_status)?);
        let (responses, receiver) = mpsc::channel(RESPONSES);
        let mut subscriber = Subscriber {
            handle: caller.handle.clone(),
            filter: Filter { databases: request.databases, tables: request.tables },
            identity: caller.identity.clone(),
            watch: caller.watch.clone(),
            caller: caller.clone(),
            has_new_grants: false,
            tables: BTreeMap::new(),
            idle_since: None,
            responses: responses.clone(),
        };
        let subscription = subscriber.open(origin).await.map_err(error_status)?;
        tokio::spawn(contained(responses.clone(), async move {
            let error = tokio::select! {
                Err(error) = subscriber.run(subscription) => error,
                error = caller.watch.ended() => error,
                () = responses.closed() => return,
                () = send_heartbeats(&responses) => return,
            };
            drop(reserved);
            // The client may be gone.
            _ = responses.send((Err(error_status(error)), None)).await;
        }));
        Ok(Response::new(Unwritten::new(ReceiverStream::new(receiver))))
    }
}

fn origin(request: &pb::SubscribeRequest, caller: &Principal) -> Result<Origin, Error> {
    match (&request.resume_token, request.initial_copy) {
        (None, false) => Ok(Origin::Now),
        (None, true) => Ok(Origin::Copy),
        (Some(token), false) => caller.signer.verify_resume_token(token).map(Origin::After),
        (Some(_), true) => {
            Err(Error::new(ErrorCode::Malformed, "specify either initial_copy or resume_token"))
        }
    }
}

async fn send_heartbeats(responses: &Responses) {
    sleep(HEARTBEAT).await;
    while responses.send((Ok(pb::SubscribeResponse::default()), None)).await.is_ok() {
        sleep(HEARTBEAT).await;
    }
}

/// The state of one call.
struct Subscriber {
    handle: Handle,
    filter: Filter,
    caller: Arc<Principal>,
    identity: Identity,
    watch: AccountWatch,
    /// A subscription chooses tables by the grants at its start. After a change, it is reopened at its next checkpoint.
    has_new_grants: bool,
    /// The tables that the client knows, by name.
    tables: BTreeMap<String, RowEncoder>,
    /// When the last event was sent, if it was a checkpoint.
    idle_since: Option<Instant>,
    responses: Responses,
}

impl Subscriber {
    async fn open(&mut self, origin: Origin) -> Result<Subscription<Handle>, Error> {
        self.follow_account()?;
        self.has_new_grants = false;
        let identity = self.identity.clone();
        self.filter.tables.iter().try_for_each(|table| require(&identity, table, Privilege::Select))?;
        for database in &self.filter.databases {
            if !identity.grants.allow(database) || (database == SYSTEM_DATABASE && !identity.grants.all) {
                let text = format!("user {} has no access to database `{database}`", identity.account);
                return Err(Error::new(ErrorCode::AccessDenied, text));
            }
        }
        let may_read: MayRead = Arc::new(move |table| held(&identity, table).contains(Privilege::Select));
        Subscription::open(self.handle.clone(), self.filter.clone(), origin, may_read).await
    }

    /// Fails if the user can no longer read a subscribed table.
    fn follow_account(&mut self) -> Result<(), Error> {
        self.has_new_grants |= !self.watch.is_current();
        if self.watch.update(&mut self.identity)? {
            for encoder in self.tables.values() {
                require(&self.identity, encoder.table.name(), Privilege::Select)?;
            }
        }
        Ok(())
    }

    /// Returns only with an error.
    async fn run(mut self, mut subscription: Subscription<Handle>) -> Result<(), Error> {
        loop {
            let change = subscription.next().await?;
            self.follow_account()?;
            match change {
                Change::Schema(change) => self.send_schema(&change).await?,
                Change::Rows(batch) => self.send_rows(&batch).await?,
                Change::Started(token) => {
                    let resume_token = token.map(|token| self.caller.signer.sign_resume_token(token));
                    self.send(Event::Started(pb::Started { resume_token })).await?;
                }
                Change::Checkpoint { token, time } => {
                    self.send_checkpoint(token, time).await?;
                    if self.has_new_grants {
                        subscription = self.open(Origin::After(token)).await?;
                        while !matches!(subscription.next().await?, Change::Started(_)) {}
                    }
                }
                _ => {}
            }
        }
    }

    async fn send_checkpoint(&mut self, token: ResumeToken, time: ClusterTime) -> Result<(), Error> {
        if self.idle_since.is_none_or(|since| since.elapsed() >= IDLE_CHECKPOINT) {
            let resume_token = self.caller.signer.sign_resume_token(token);
            self.send(Event::Checkpoint(pb::Checkpoint {
                resume_token,
                epoch: token.epoch().0,
                time_ms: time.0,
            }))
            .await?;
            self.idle_since = Some(Instant::now());
        }
        Ok(())
    }

    async fn send_schema(&mut self, change: &SchemaChange) -> Result<(), Error> {
        if let Object::Table(table) = &change.object {
            require(&self.identity, table.name(), Privilege::Select)?;
            self.tables.remove(if let Action::Renamed(old) = &change.action { old } else { &change.name });
            if change.action != Action::Dropped {
                self.tables.insert(change.name.clone(), RowEncoder::new(table.clone()));
            }
        }
        match schema_change(change, &self.identity) {
            Some(message) => self.send(Event::Schema(message)).await,
            None => Ok(()),
        }
    }

    async fn send_rows(&mut self, batch: &RowBatch) -> Result<(), Error> {
        let (epoch, time) = batch.committed.unwrap_or_default();
        let event = |rows| Event::Rows(pb::RowChanges { epoch: epoch.0, time_ms: time.0, rows });
        let unannounced = || Error::new(ErrorCode::Internal, "a row change precedes its table's definition");
        let (mut rows, mut bytes) = (Vec::new(), 0);
        for row in batch.rows() {
            let row = row?;
            let message = self.tables.get(row.table.name()).ok_or_else(unannounced)?.encode(&row)?;
            let length = message.encoded_len();
            if bytes > 0 && bytes + length > RESPONSE_BYTES {
                self.send_sized(event(std::mem::take(&mut rows)), std::mem::take(&mut bytes)).await?;
            }
            rows.push(message);
            bytes += length;
        }
        if rows.is_empty() { Ok(()) } else { self.send_sized(event(rows), bytes).await }
    }

    async fn send(&mut self, event: Event) -> Result<(), Error> {
        let bytes = event.encoded_len();
        self.send_sized(event, bytes).await
    }

    /// Waits while the client does not read.
    async fn send_sized(&mut self, event: Event, bytes: usize) -> Result<(), Error> {
        let gone = |_| Error::new(ErrorCode::Stopping, "the client has closed the subscription");
        let permit = self.responses.clone().reserve_owned().await.map_err(gone)?;
        self.follow_account()?;
        self.idle_since = None;
        permit.send((Ok(pb::SubscribeResponse { event: Some(event) }), Some(self.handle.hold(bytes))));
        Ok(())
    }
}

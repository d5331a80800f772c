//! `twofold redis export`: keeps a Redis in step with the cluster, from the change stream.

mod batch;
mod difference;
mod list;
mod mirror;
mod server;
mod store;
mod stream;
mod value;

use std::{cell::Cell, convert::Infallible, thread, time::Duration};

use clap::Args;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};
use tonic::{Status, Streaming};
use twofold_grpc::v1::{
    SubscribeRequest, SubscribeResponse, changes_client::ChangesClient, subscribe_response::Event,
};

use self::{mirror::Mirror, store::Store};
use super::{
    endpoint::RedisAccess,
    report,
    stop::{Outage, RETRY_PAUSE, Result, Stop, fail},
};
use crate::{
    changes::{Interruption, SILENCE_MAX},
    client::Failure,
    data::{ANSWER_BYTES_MAX, Api},
};

const START_OVER: &str = "export again with --replace";
/// Responses that wait for the thread that writes to Redis.
const QUEUE_LENGTH: usize = 16;

/// Copies the cluster's Redis databases to a Redis server, then keeps that server in step.
///
/// On Ctrl-C or SIGTERM it sends all changes committed so far, and exits. A second signal stops it at once.
#[derive(Args)]
pub struct Export {
    /// The Redis server, as `HOST[:PORT]`, or `rediss://HOST[:PORT]` for TLS
    #[arg(long, value_name = "ADDRESS")]
    to: String,
    #[command(flatten)]
    api: Api,
    #[command(flatten)]
    redis: RedisAccess,
    /// Delete the keys in databases 0 to 15 of the Redis server first
    #[arg(long)]
    replace: bool,
    /// Exit after the initial copy
    #[arg(long)]
    once: bool,
    /// How long to try to restore a broken connection
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    retry_for: u64,
}

/// The state of the subscription across connections.
#[derive(Default)]
struct Cursor {
    token: Option<String>,
    has_started: bool,
    outage: Outage,
}

impl From<Status> for Stop {
    fn from(status: Status) -> Stop {
        let text = status.message().to_owned();
        match Interruption::from(status) {
            Interruption::Temporary(text) => Stop::Temporary(text),
            Interruption::Gap(_) => format!("{text}; {START_OVER}").into(),
            _ => text.into(),
        }
    }
}

impl Export {
    pub(super) async fn run(self) -> Result<()> {
        let endpoint = self.redis.endpoint(&self.to)?;
        let directory = store::directory()?;
        let mut mirror =
            Mirror::open(endpoint, Store::open(directory.path())?, self.replace, self.patience())?;
        let ((events, mut queue), (report_outcome, outcome)) =
            (mpsc::channel(QUEUE_LENGTH), oneshot::channel());
        thread::spawn(move || {
            let outcome =
                std::iter::from_fn(|| queue.blocking_recv()).try_for_each(|event| mirror.handle(event));
            drop(mirror);
            report_outcome.send(outcome)
        });
        let last_epoch = Cell::new(if self.once { 0 } else { u64::MAX });
        tokio::select! {
            biased;
            Err(stop) = self.await_signals(&last_epoch) => return Err(stop),
            Err(stop) = self.follow(events, &last_epoch) => return Err(stop),
            outcome = outcome => outcome.or_else(|_| fail("the export thread has crashed"))??,
        }
        report::note("export complete");
        Ok(())
    }

    fn patience(&self) -> Duration {
        Duration::from_secs(self.retry_for)
    }

    /// Sets `last_epoch` on the first signal, and fails on the second.
    async fn await_signals(&self, last_epoch: &Cell<u64>) -> Result<Infallible> {
        let listen = |kind| signal(kind).map_err(|error| format!("cannot handle signals: {error}"));
        let (mut interrupt, mut terminate) =
            (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
        let mut signalled =
            async || tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {} };
        signalled().await;
        report::note("sending the remaining changes; interrupt again to stop at once");
        tokio::select! {
            Err(stop) = self.find_last_epoch(last_epoch) => Err(stop),
            () = signalled() => fail("interrupted; Redis may lack some changes"),
        }
    }

    /// A new subscription begins after every acknowledged commit, so its first checkpoint covers them all.
    async fn find_last_epoch(&self, last_epoch: &Cell<u64>) -> Result<()> {
        let attempt = async || {
            let mut responses = self.subscribe(false, None).await?;
            loop {
                if let Event::Checkpoint(checkpoint) = next_event(&mut responses).await? {
                    last_epoch.set(last_epoch.get().min(checkpoint.epoch));
                    return Ok(());
                }
            }
        };
        let mut outage = Outage::default();
        while let Err(stop) = attempt().await {
            outage.tolerate(stop, self.patience())?;
            sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }

    /// Passes on the events up to the checkpoint of `last_epoch`, or until the receiver has failed.
    async fn follow(&self, events: mpsc::Sender<Event>, last_epoch: &Cell<u64>) -> Result<()> {
        let mut cursor = Cursor::default();
        while let Err(stop) = self.forward(&mut cursor, &events, last_epoch).await {
            cursor
                .outage
                .tolerate(stop, if cursor.has_started { self.patience() } else { Duration::ZERO })?;
            sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }

    async fn forward(
        &self,
        cursor: &mut Cursor,
        events: &mpsc::Sender<Event>,
        last_epoch: &Cell<u64>,
    ) -> Result<()> {
        let mut responses = self.subscribe(cursor.token.is_none(), cursor.token.clone()).await?;
        loop {
            let (event, mut is_last) = (next_event(&mut responses).await?, false);
            cursor.has_started = true;
            if let Event::Checkpoint(checkpoint) = &event {
                (cursor.token, cursor.outage) = (Some(checkpoint.resume_token.clone()), Outage::default());
                is_last = checkpoint.epoch >= last_epoch.get();
            }
            if events.send(event).await.is_err() || is_last {
                return Ok(());
            }
        }
    }

    async fn subscribe(
        &self,
        initial_copy: bool,
        resume_token: Option<String>,
    ) -> Result<Streaming<SubscribeResponse>> {
        let channel = self.api.channel().await.map_err(|Failure(text)| Stop::Temporary(text))?;
        let request = SubscribeRequest {
            databases: vec!["redis".into()],
            tables: Vec::new(),
            initial_copy,
            resume_token,
        };
        Ok(ChangesClient::new(channel)
            .max_decoding_message_size(ANSWER_BYTES_MAX)
            .subscribe(request)
            .await?
            .into_inner())
    }
}

async fn next_event(responses: &mut Streaming<SubscribeResponse>) -> Result<Event> {
    let silent = || Stop::Temporary("the API node has stopped responding".into());
    loop {
        let response = timeout(SILENCE_MAX, responses.message()).await.map_err(|_| silent())??;
        if let Some(event) = response.ok_or_else(silent)?.event {
            return Ok(event);
        }
    }
}

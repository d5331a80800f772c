//! Access to a cluster, and requests that outlast a failover.

use std::{sync::Arc, time::Duration};

use twofold_cluster_client::request::{Answer, Inspected, Request};
use twofold_proto::{
    catalog::delta::CatalogDelta,
    error::{Error, ErrorClass, ErrorCode},
    ids::Epoch,
    message::{Catalog, CatalogChange, Outcome, Status, StreamRequest, StreamResult},
    time::ClusterTime,
};

/// How long a temporary error is retried.
const PATIENCE: Duration = Duration::from_secs(60);
const FIRST_PAUSE: Duration = Duration::from_millis(5);
const LONGEST_PAUSE: Duration = Duration::from_millis(200);
/// The definitions in one catalog patch. A command of the metadata store can have twice as many bytes.
const PATCH_BYTES: usize = 2 << 20;

/// A cluster client and a timer.
pub trait Host: Clone {
    /// The answer to a request in flight.
    type Pending;
    /// Keeps a transaction or snapshot open until it is dropped.
    type Guard;

    /// Submits a request. Several can be in flight.
    fn start(&self, request: Request) -> impl Future<Output = Self::Pending>;
    /// Waits for a request's answer.
    fn finish(pending: Self::Pending) -> impl Future<Output = Answer>;
    /// An unused handle for a transaction or snapshot.
    fn new_handle(&self) -> (u64, Self::Guard);
    /// Waits for this long.
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()>;
    /// The client's estimate of cluster time.
    fn time(&self) -> ClusterTime;
}

/// Paces the attempts of one request.
#[derive(Debug, Default)]
pub(crate) struct Retries {
    first_failure: Option<ClusterTime>,
    pause: Duration,
}

impl Retries {
    /// Waits before the next attempt, or returns `error` if it is permanent or has lasted too long.
    pub async fn after(&mut self, host: &impl Host, error: Error) -> Result<(), Error> {
        let now = host.time();
        let elapsed = Duration::from_millis(now.0.saturating_sub(self.first_failure.get_or_insert(now).0));
        let is_final = error.code.is_out_of_space() || error.code == ErrorCode::Stopping;
        if is_final || error.code.class() == ErrorClass::Permanent || elapsed >= PATIENCE {
            return Err(error);
        }
        self.pause = (2 * self.pause).clamp(FIRST_PAUSE, LONGEST_PAUSE);
        host.sleep(self.pause).await;
        Ok(())
    }
}

/// The error of an answer that is not the expected kind of success.
pub(crate) fn failure(answer: Answer) -> Error {
    match answer {
        Answer::Failed(failure) => failure.error,
        _ => unexpected(),
    }
}

pub(crate) fn unexpected() -> Error {
    Error::new(ErrorCode::Internal, "unexpected response to a change stream request")
}

/// The error for work that must start again, because it depends on commits that may be lost.
pub(crate) fn restarted() -> Error {
    Error::new(ErrorCode::SnapshotTooOld, "the whole cluster restarted while rows were being copied")
}

pub(crate) async fn ask<H: Host>(host: &H, request: Request) -> Answer {
    H::finish(host.start(request).await).await
}

/// Repeats an idempotent request until it succeeds.
pub(crate) async fn insist(host: &impl Host, request: Request) -> Result<Answer, Error> {
    let mut retries = Retries::default();
    loop {
        match ask(host, request.clone()).await {
            Answer::Failed(failure) => retries.after(host, failure.error).await?,
            answer => return Ok(answer),
        }
    }
}

pub(crate) async fn ask_stream(host: &impl Host, request: StreamRequest) -> StreamResult {
    stream_result(ask(host, Request::Stream(Box::new(request))).await)
}

pub(crate) fn stream_result(answer: Answer) -> StreamResult {
    match answer {
        Answer::Stream(reply, data) => Ok((*reply, data)),
        other => Err(failure(other)),
    }
}

/// The configuration and membership view that the client knows.
pub async fn topology(host: &impl Host) -> Result<Box<Inspected>, Error> {
    match insist(host, Request::Inspect(None)).await? {
        Answer::Inspected(inspected) => Ok(inspected),
        _ => Err(unexpected()),
    }
}

/// The latest catalog that the client knows.
///
/// # Errors
/// If the cluster version is below 10.
pub async fn catalog(host: &impl Host) -> Result<Arc<Catalog>, Error> {
    match insist(host, Request::Schema).await? {
        Answer::Schema(catalog) => Ok(catalog),
        _ => Err(unexpected()),
    }
}

/// Waits until an epoch is durable. Fails if a system restart has undone it.
pub async fn await_durable(host: &impl Host, epoch: Epoch) -> Result<(), Error> {
    let mut retries = Retries::default();
    loop {
        let error = match insist(host, Request::AwaitDurable(epoch)).await? {
            Answer::Status(Status::Decided(Outcome::Committed(_))) => return Ok(()),
            Answer::Status(Status::Pending) => {
                Error::new(ErrorCode::Timeout, format!("epoch {epoch} is not on all disks"))
            }
            _ => return Err(restarted()),
        };
        retries.after(host, error).await?;
    }
}

/// Changes the catalog, and returns the result once all data nodes know it.
///
/// `edit` must be idempotent: it runs again after a concurrent change or a lost reply. A change of more than `PATCH_BYTES` takes
/// several catalog versions.
pub async fn patch(
    host: &impl Host,
    mut edit: impl FnMut(&mut Catalog) -> Result<(), Error>,
) -> Result<Catalog, Error> {
    let mut retries = Retries::default();
    loop {
        let current = catalog(host).await?;
        let mut wanted = (*current).clone();
        edit(&mut wanted)?;
        let mut delta = CatalogDelta::between(&current, &wanted);
        let has_more = delta.truncate(PATCH_BYTES);
        match ask(host, Request::Change(CatalogChange::Patch(delta.to_bytes()).into())).await {
            Answer::Catalog(_) if has_more => {}
            Answer::Catalog(_) => return Ok(wanted),
            other => retries.after(host, failure(other)).await?,
        }
    }
}

/// Like [`catalog`], but first makes sure that it has an identity and a first table ID.
pub async fn initialized_catalog(host: &impl Host) -> Result<Arc<Catalog>, Error> {
    if catalog(host).await?.identity == 0 {
        patch(host, |_| Ok(())).await?;
    }
    catalog(host).await
}

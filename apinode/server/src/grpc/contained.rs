//! A panic ends its call with the status INTERNAL. Transactions belong to calls, so the other calls of the connection go on.

use std::{convert::Infallible, pin::pin};

use tokio::sync::mpsc;
use tonic::{Status, body::Body, codegen::http::Response};
use twofold_proto::error::Error;
use twofold_runtime::panics::{Panicked, contain};

use super::{status::error_status, unwritten::Item};

pub(super) fn status(panicked: Panicked) -> Status {
    error_status(Error::from(panicked))
}

/// Runs a call until it has its response, or the start of its stream.
pub(super) async fn call(
    response: impl Future<Output = Result<Response<Body>, Infallible>>,
) -> Result<Response<Body>, Infallible> {
    contain(pin!(response)).await.unwrap_or_else(|panicked| Ok(status(panicked).into_http()))
}

/// Runs the task that produces a stream's responses. Without the error, its client would take the stream to be complete.
pub(super) fn stream<T>(
    responses: mpsc::Sender<Item<T>>,
    producer: impl Future<Output = ()>,
) -> impl Future<Output = ()> {
    let producer = contain(Box::pin(producer));
    async move {
        if let Err(panicked) = producer.await {
            // The client may be gone.
            let _ = responses.send((Err(status(panicked)), None)).await;
        }
    }
}

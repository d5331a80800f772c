//! Streams of responses, whose results count as held until they are written.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use tokio::sync::mpsc;
use tokio_stream::{Stream, wrappers::ReceiverStream};
use tonic::Status;
use twofold_client_driver::handle::Held;
use twofold_runtime::panics::contain;

use super::status::error_status;

/// Responses that wait for the client to read them.
pub(crate) const RESPONSES: usize = 2;

/// A response of a stream, and what is held for it.
pub(crate) type Item<T> = (Result<T, Status>, Option<Held>);

/// Responses of a stream. What is held for one is given back when the next is asked for, which is when it is written but
/// for the connection's own buffers.
#[derive(Debug)]
pub struct Unwritten<T> {
    responses: ReceiverStream<Item<T>>,
    written: Option<Held>,
}

impl<T> Unwritten<T> {
    pub(crate) fn new(responses: ReceiverStream<Item<T>>) -> Unwritten<T> {
        Unwritten { responses, written: None }
    }
}

impl<T> Stream for Unwritten<T> {
    type Item = Result<T, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.written = None;
        Pin::new(&mut self.responses).poll_next(context).map(|item| {
            let (response, held) = item?;
            self.written = held;
            Some(response)
        })
    }
}

/// Runs the task that produces a stream's responses. Without the error, its client would take the stream to be complete.
pub(crate) fn contained<T>(
    responses: mpsc::Sender<Item<T>>,
    producer: impl Future<Output = ()>,
) -> impl Future<Output = ()> {
    let producer = contain(Box::pin(producer));
    async move {
        if let Err(panicked) = producer.await {
            // The client may be gone.
            let _ = responses.send((Err(error_status(panicked.into())), None)).await;
        }
    }
}

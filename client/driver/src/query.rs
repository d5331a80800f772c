//! Query scans: a program runs on all workers in parallel, no faster than its replies are read. The SQL executor uses
//! them; see `docs/internals/query-scans.md`.

use std::{collections::VecDeque, future::poll_fn, task::Poll};

use twofold_cluster_client::{
    query::{Query, StepId, StepLimits, Streams},
    request::{Answer, Request},
};
use twofold_proto::{
    error::{Error, ErrorCode},
    failure::Failure,
};

use crate::handle::{Handle, Held, Pending};

/// A request, and the length of the chain of round trips that ends with its answer.
type Step = (StepId, u64);

/// A running query scan. Dropping it ends the scan.
#[derive(Debug)]
pub struct QueryScan {
    handle: Handle,
    /// After a failure, every call returns it again.
    streams: Result<Streams, Failure>,
    /// Oldest first, so that no stream starves.
    pending: VecDeque<(Step, Pending)>,
    /// The longest chain of requests and answers that has ended.
    round_trips: u64,
    /// Counts the last reply against the client's memory limit until the caller asks for the next.
    held: Option<Held>,
    in_call: bool,
}

impl QueryScan {
    /// Prepares a scan. Nothing is sent before the first call of [`QueryScan::next`].
    pub fn new(handle: &Handle, query: Query) -> QueryScan {
        let partitions = handle.tables().newest().partitions;
        let streams = Streams::new(handle.new_id(), query, partitions, StepLimits::default());
        let streams = streams.map_err(Failure::from);
        QueryScan {
            handle: handle.clone(),
            streams,
            pending: VecDeque::new(),
            round_trips: 0,
            held: None,
            in_call: false,
        }
    }

    /// Whether every reply has been returned.
    pub fn is_finished(&self) -> bool {
        self.streams.as_ref().is_ok_and(Streams::is_finished)
    }

    /// The round trips that the scan has waited for one after the other.
    pub fn round_trips(&self) -> u64 {
        self.round_trips
    }

    /// The next encoded reply of any worker, in no particular order, or `None` at the end.
    ///
    /// # Errors
    /// If a step fails for longer than the default deadline, or the future of an earlier call was dropped.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        if std::mem::replace(&mut self.in_call, true) {
            // The dropped call may have lost a reply.
            return Err(Error::new(ErrorCode::Internal, "the query scan was interrupted").into());
        }
        let reply = self.next_reply().await;
        self.in_call = false;
        if let Err(failure) = &reply {
            self.streams = Err(failure.clone());
            self.pending.clear();
        }
        reply
    }

    async fn next_reply(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        let QueryScan { handle, streams, pending, round_trips, held, .. } = self;
        let streams = streams.as_mut().map_err(|failure| failure.clone())?;
        *held = None;
        let mut chain = *round_trips;
        while !streams.is_finished() {
            submit(handle, streams, chain, pending).await;
            let ((id, length), (answer, bytes)) = first_answer(pending).await;
            (chain, *round_trips) = (length, length.max(*round_trips));
            if let Some(reply) = streams.on_answer(id, answer)? {
                *held = bytes;
                if streams.reads_ahead() {
                    let before = pending.len();
                    submit(handle, streams, chain, pending).await;
                    // Requests leave only when the client's task runs, and it may share this thread.
                    if pending.len() > before {
                        tokio::task::yield_now().await;
                    }
                }
                return Ok(Some(reply));
            }
        }
        Ok(None)
    }
}

/// `chain` is the number of round trips that have led to these requests.
async fn submit(handle: &Handle, streams: &mut Streams, chain: u64, pending: &mut VecDeque<(Step, Pending)>) {
    while let Some((id, request)) = streams.next_request() {
        // The client answers this one itself.
        let length = chain + u64::from(!matches!(request, Request::Primaries));
        pending.push_back(((id, length), handle.begin(request).await));
    }
}

async fn first_answer(pending: &mut VecDeque<(Step, Pending)>) -> (Step, (Answer, Option<Held>)) {
    poll_fn(|context| {
        for index in 0..pending.len() {
            let (id, answer) = &mut pending[index];
            if let Poll::Ready(delivery) = answer.poll_delivery(context) {
                let id = *id;
                pending.remove(index);
                return Poll::Ready((id, delivery));
            }
        }
        Poll::Pending
    })
    .await
}

//! Holds back writes while a disk is behind, instead of refusing them. See `docs/internals/disk.md`.

use std::collections::VecDeque;

use twofold_proto::{
    ids::TransactionId,
    link::links::LinkId,
    message::{Kind, LockOptions},
    time::{Duration, Time},
};

use super::Redo;
use crate::worker::{
    Worker,
    context::{Context, ROW_WORK},
};

/// A request that has waited so long runs, and so is refused if the disk is still behind.
pub(super) const DELAY_MAX: Duration = Duration::from_secs(2);
/// The size of all waiting requests, beyond which further ones are refused.
const DELAYED_BYTES_MAX: usize = 32 << 20;

/// A `WriteReq` or a `TransactionReq` that has had no effect yet.
#[derive(Debug)]
struct Request {
    client: LinkId,
    transaction: TransactionId,
    kind: Kind,
    options: LockOptions,
    body: Vec<u8>,
    since: Time,
}

impl Request {
    fn bytes(&self) -> usize {
        size_of::<Request>() + self.body.len()
    }
}

/// The requests that wait for the disks, oldest first.
#[derive(Debug, Default)]
pub(super) struct Delayed {
    requests: VecDeque<Request>,
    bytes: usize,
    /// Whether one of them is running, and so must not wait again.
    is_resuming: bool,
}

impl Redo {
    /// Keeps a request that writes, if it has to wait for the disks. Returns whether it has.
    pub fn delay(
        &mut self,
        cx: &Context,
        (client, transaction): (LinkId, TransactionId),
        (kind, options, body): (Kind, LockOptions, &[u8]),
    ) -> bool {
        if !self.is_behind(cx)
            || self.delayed.is_resuming
            || self.is_stuck(cx)
            || self.delayed.bytes > DELAYED_BYTES_MAX
        {
            return false;
        }
        let request = Request { client, transaction, kind, options, body: body.to_vec(), since: cx.now };
        self.delayed_writes += 1;
        self.delayed.bytes += request.bytes();
        self.delayed.requests.push_back(request);
        true
    }

    pub fn delayed_requests(&self) -> usize {
        self.delayed.requests.len()
    }

    /// Whether the oldest delayed request has to run now.
    #[inline]
    pub fn can_resume(&self, cx: &Context) -> bool {
        self.delayed
            .requests
            .front()
            .is_some_and(|oldest| !self.is_behind(cx) || cx.now.since(oldest.since) >= DELAY_MAX)
    }
}

impl Worker {
    /// Runs one slice of the delayed requests that need not wait any longer.
    pub(in crate::worker) fn resume_delayed(&mut self) {
        let start = self.cx.pacing.start();
        while self.redo.can_resume(&self.cx) && !self.cx.pacing.is_over(start) {
            self.cx.pacing.charge(ROW_WORK);
            self.resume_request(0);
        }
    }

    /// Ends the delay of a transaction's request, if it has one.
    pub(in crate::worker) fn resume_transaction(&mut self, id: TransactionId) {
        if let Some(position) =
            self.redo.delayed.requests.iter().position(|request| request.transaction == id)
        {
            self.resume_request(position);
        }
    }

    fn resume_request(&mut self, position: usize) {
        let request = self.redo.delayed.requests.remove(position).expect("it is delayed");
        self.redo.delayed.bytes -= request.bytes();
        let Request { client, transaction, kind, options, body, .. } = request;
        if self.cx.peers.client(client).is_none_or(|peer| peer.session != transaction.session) {
            return;
        }
        self.redo.delayed.is_resuming = true;
        let handled = match kind {
            Kind::WriteReq => self.on_write(client, &body, options),
            _ => self.on_transaction(client, &body, options),
        };
        self.redo.delayed.is_resuming = false;
        if handled.is_err() {
            self.drop_client(client);
        }
        self.run_tasks();
    }
}

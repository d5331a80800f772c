//! Direct reads: a cluster client reads the state of a worker in its own process, without a message. See
//! `docs/internals/direct-reads.md`.

use crate::{
    ids::{Epoch, Incarnation, ViewNumber, WorkerId},
    message::Kind,
};

/// A read request, with what its link would have told the worker before it.
#[derive(Clone, Copy, Debug)]
pub struct DirectRead<'a> {
    /// The client's session.
    pub session: Incarnation,
    /// The client's membership view.
    pub view: ViewNumber,
    /// The version of the client's catalog.
    pub catalog: u64,
    /// The kind of the messages that the read replaces.
    pub kind: Kind,
    /// Those messages.
    pub requests: Requests<'a>,
}

/// What a direct read asks for.
#[derive(Clone, Copy, Debug)]
pub enum Requests<'a> {
    /// A step of a scan.
    Step(&'a [u8]),
    /// Key reads, each in a block. They are answered in order, up to the first that is declined.
    Keys(&'a [u8]),
}

/// The result of an attempt at a direct read. Unless it is answered, the client sends the request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Attempt {
    /// The reply has a block for each answer.
    Answered {
        /// The kind of these messages.
        kind: Kind,
        /// The epoch of the frame that would have carried them.
        epoch: Epoch,
        /// The newest epoch that a [`Kind::DependencyOrd`] would have named.
        dependency: Option<Epoch>,
    },
    /// The read would wait, fail, take long or change the worker.
    Declined,
    /// Another thread is using the worker.
    Busy,
}

/// The workers of the data node in a client's process.
pub trait LocalWorkers {
    /// Attempts a read between two steps of a worker. An answer replaces the contents of `reply`.
    fn try_read(&mut self, worker: WorkerId, read: &DirectRead<'_>, reply: &mut Vec<u8>) -> Attempt;
}

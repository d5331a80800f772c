//! What a node has to say to people.

use std::fmt;

use twofold_proto::{
    ids::{Endpoint, NodeId, ViewNumber, WorkerId},
    message::Life,
    time::SLEW_PER_MILLE,
    view::MemberState,
};

/// Something that belongs in the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// A view is adopted.
    Adopted {
        /// Its number.
        view: ViewNumber,
        /// How many members it has.
        members: usize,
        /// What this node is in it.
        state: Option<MemberState>,
    },
    /// A life is fenced that a view dropped.
    Fenced(Life),
    /// The lease is gained, after there was none.
    Serves,
    /// The lease is taken back.
    StopsServing,
    /// A peer sent what makes no sense; the connection is closed.
    Malformed {
        /// Who.
        peer: Endpoint,
        /// What was being read.
        what: &'static str,
    },
    /// The management nodes publish another config than the one that this process started with.
    ConfigDiffers,
    /// A worker does not answer; the node falls silent.
    Hangs {
        /// Which.
        worker: WorkerId,
    },
    /// This life has reported for a while, and is in no view.
    Waits {
        /// The newest view that it knows.
        view: ViewNumber,
        /// Who is `up` there in its group: they have the rows that it needs.
        up: Vec<NodeId>,
    },
    /// What stands on disk is of no use.
    Damaged(String),
    /// Nothing can be written.
    DiskFailed(String),
    /// The node waits for a view without it.
    Leaves {
        /// Why.
        reason: String,
    },
    /// The wall clock has jumped or drifted away from cluster time.
    ClockDiffers {
        /// Milliseconds by which the wall clock is ahead; negative if it is behind.
        ahead_ms: i64,
    },
    /// The wall clock is close to cluster time again.
    ClockAgrees,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Event::Adopted { view, members, state } => {
                write!(f, "view {} with {members} members; this node is ", view)?;
                match state {
                    Some(MemberState::Syncing) => write!(f, "syncing"),
                    Some(MemberState::Ready) => write!(f, "ready"),
                    Some(MemberState::Up) => write!(f, "up"),
                    None => write!(f, "not in it"),
                }
            }
            Event::Fenced(life) => {
                write!(
                    f,
                    "the previous incarnation of node {} is fenced and can no longer serve requests",
                    life.node
                )
            }
            Event::Serves => write!(f, "this node is serving requests"),
            Event::StopsServing => write!(f, "this node has stopped serving requests"),
            Event::Malformed { peer, what } => {
                write!(f, "{peer} sent a malformed {what}: connection closed")
            }
            Event::ConfigDiffers => {
                write!(f, "the configuration has changed: restart this node to apply it")
            }
            Event::Hangs { worker } => {
                write!(f, "worker {worker} is not responding: this node has stopped sending heartbeats")
            }
            Event::Waits { view, up } if up.is_empty() => {
                write!(f, "waiting for the other data nodes: no membership view after view {view} yet")
            }
            Event::Waits { view, up } => {
                let nodes: Vec<String> = up.iter().map(NodeId::to_string).collect();
                write!(
                    f,
                    "waiting to join the cluster: in view {view}, this node group's rows are held by node \
                     {}; start any that is not running; see `twofold show` for details",
                    nodes.join(" and node ")
                )
            }
            Event::Damaged(text) => {
                write!(f, "{text}; ignoring all data on disk and copying it from this node's buddies")
            }
            Event::DiskFailed(text) => write!(f, "cannot write to disk: {text}"),
            Event::Leaves { reason } => write!(f, "leaving the cluster: {reason}"),
            Event::ClockDiffers { ahead_ms } => write!(
                f,
                "the system clock has jumped or drifted: it is {:.1} s {} cluster time, which does not jump and \
                 approaches the president's clock by at most {SLEW_PER_MILLE} ms per second",
                ahead_ms.unsigned_abs() as f64 / 1000.0,
                if *ahead_ms > 0 { "ahead of" } else { "behind" }
            ),
            Event::ClockAgrees => write!(f, "the system clock agrees with cluster time again"),
        }
    }
}

//! The beginning, closing and completion of epochs.

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Epoch, ViewNumber},
    time::ClusterTime,
};

/// An epoch begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EpochOrd {
    /// The view in which the sender is president.
    pub view: ViewNumber,
    /// The epoch.
    pub epoch: Epoch,
    /// The newest complete one.
    pub complete: Epoch,
    /// The newest that is on the disks of all members that are `ready` or `up`.
    pub durable: Epoch,
    /// Commits up to this epoch wait for the disks: what they wait for is to be done at once.
    pub wanted: Epoch,
    /// Whether some disk cannot keep up: writes are to be refused.
    pub congested: bool,
    /// Whether it is the last: nobody serves any more, and no epoch follows.
    pub last: bool,
    /// Cluster time.
    pub time: ClusterTime,
}

/// What a node is done with.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EpochDoneRep {
    /// Under which view.
    pub view: ViewNumber,
    /// The newest epoch that all its workers are done with.
    pub epoch: Epoch,
    /// The newest of which it has everything on disk.
    pub durable: Epoch,
    /// Whether its disk cannot keep up.
    pub congested: bool,
    /// Whether its workers have stopped serving for good: it ends once what it has is durable.
    pub stopped: bool,
}

/// Closes epochs for commits that wait for the disks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CloseOrd {
    /// The receiver is to close the epochs up to this one.
    pub wanted: Epoch,
    /// The sender stamps no more write sets with this epoch or an earlier one, and this link has carried all their decisions.
    pub decided: Epoch,
}

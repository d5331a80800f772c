//! What the machines of one data node tell each other: its [`crate::node::Node`] and its workers. In order between
//! each two, like everything else.

use std::sync::Arc;

use twofold_proto::{
    config::ClusterConfig,
    error::Error,
    format::ClusterVersion,
    ids::{Epoch, IndexId, ViewNumber, WorkerId},
    load::Load,
    message::{Awaiting, Catalog, Life, Usage},
    time::{ClusterTime, Duration, Time},
    view::View,
};

use crate::disk::FromDisk;

/// The length of an epoch while all workers of the cluster are idle.
pub(crate) const IDLE_EPOCH: Duration = Duration::from_millis(200);

/// From the node to a worker.
#[derive(Clone, PartialEq, Debug)]
pub enum ToWorker {
    /// The node has adopted this view.
    View(Arc<View>),
    /// The node has adopted this catalog.
    Catalog(Arc<Catalog>),
    /// Go by the settings of this config.
    Config {
        /// The config.
        config: Arc<ClusterConfig>,
        /// What the worker may have of its `data_memory`.
        data_memory: u64,
    },
    /// The cluster version known to the node has risen to this one. Precedes the catalog that announced it.
    Version(ClusterVersion),
    /// The views up to this one are on this node's disk.
    Remembered(ViewNumber),
    /// The node may serve as primary before this time.
    Lease(Time),
    /// A life that some view has dropped holds no lease any more.
    Fenced(Life),
    /// The president's word: the epoch, the newest complete one, cluster time. Comes every `epoch_ms`, so it is the
    /// workers' tick too; and in between while commits wait for the disks.
    Epoch {
        /// The epoch.
        epoch: Epoch,
        /// The newest complete one.
        complete: Epoch,
        /// The newest that is on the disks of all nodes that count.
        durable: Epoch,
        /// Commits up to this one wait for the disks.
        wanted: Epoch,
        /// Whether some disk cannot keep up.
        congested: bool,
        /// Cluster time.
        time: ClusterTime,
    },
    /// Answer with [`Word::Alive`]: the watchdog's question.
    AreYouThere(u64),
    /// The disk says something.
    Disk(FromDisk),
    /// Answer with [`Word::Usage`].
    Measure,
}

/// From a worker to the node.
#[derive(Clone, PartialEq, Debug)]
pub struct FromWorker {
    /// Which worker.
    pub worker: WorkerId,
    /// What it says.
    pub word: Word,
}

/// What a worker tells its node.
#[derive(Clone, PartialEq, Debug)]
pub enum Word {
    /// It has adopted this view.
    View(Arc<View>),
    /// It has adopted this version of the catalog.
    Catalog(u64),
    /// How far it is with building indexes.
    Indexes {
        /// The newest version of the catalog whose indexes it has all built.
        built: u64,
        /// Whether it lacks the memory to go on.
        full: bool,
    },
    /// Under this view all entries are there, and durable, of rows of which it is the primary and unique indexes up to this version of the
    /// catalog.
    Entered(ViewNumber, u64),
    /// A unique index cannot be built, and why; `None`: all others can, as far as it knows.
    Unbuildable(Option<(IndexId, Error)>),
    /// Syncing: under this view all its partitions are copied from their primaries, and on disk.
    Copied(ViewNumber, Epoch),
    /// All that it has to hold of epochs up to this one is on disk.
    Durable(Epoch),
    /// Commits up to this epoch wait for the disks.
    Wanted(Epoch),
    /// Up: it counts this `ready` buddy, which has all that the worker had sent it before it did.
    Counts(ViewNumber, Life),
    /// Under this view it is done with all epochs up to this one.
    Done(ViewNumber, Epoch),
    /// It has missed so many views before this one that it cannot go on: this life must end.
    Lost(ViewNumber),
    /// Its epoch, which a snapshot may have advanced beyond the node's.
    Epoch(Epoch),
    /// The watchdog's answer.
    Alive(u64),
    /// Its progress in the step of a topology change that this view defines.
    Step(ViewNumber, Awaiting),
    /// That step waits for this epoch to become durable.
    Expedite(Epoch),
    /// The answer to [`ToWorker::Measure`].
    Usage(Usage, Load),
    /// Whether it can do with long epochs.
    Idle(bool),
}

//! Between data nodes and management nodes: reports, failures and the recovery of the cluster metadata store. See
//! `docs/internals/membership.md`.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::Catalog;
use crate::{
    config::ClusterConfig,
    error::Error,
    format::ClusterVersion,
    ids::{Epoch, Incarnation, IndexId, NodeId, ViewNumber},
    time::Duration,
    view::View,
};

/// One life of a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Life {
    /// The node.
    pub node: NodeId,
    /// Which life of it.
    pub incarnation: Incarnation,
}

/// What a data node knows, for the leader's decisions. Sent every `heartbeat_ms` and when something changed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReportOrd {
    /// Who reports.
    pub life: Life,
    /// How many workers it runs.
    pub workers: u16,
    /// The newest view that it has adopted.
    pub view: ViewNumber,
    /// The newest version of the catalog that all its workers have adopted.
    pub catalog: u64,
    /// The newest version of the catalog whose indexes all its workers have built.
    pub indexed: u64,
    /// Whether some worker has no memory to build an index on.
    pub index_full: bool,
    /// Under this view: the newest version of the catalog of whose unique indexes all entries are there, and durable, of rows whose
    /// primaries are its workers. Only told while some are being built.
    pub entered: u64,
    /// A unique index that cannot be built, and why.
    pub unbuildable: Option<(IndexId, Error)>,
    /// The lives of data nodes in its view that it heard of within `failure_ms`, itself not among them.
    pub hears: Vec<Life>,
    /// Syncing: the view under which all its partitions are copied from their primaries.
    pub copied: Option<ViewNumber>,
    /// Up: the `ready` buddies that all its workers count, and that have all it sent them before.
    pub counts: Vec<Life>,
    /// Why it wants to leave, if it does.
    pub leaving: Option<String>,
    /// Whether what it knows to be durable in the cluster, from the president under this view, is on its disk too.
    pub durable: bool,
    /// What it can restore from its disk.
    pub restorable: Option<Restorable>,
    /// Whether it was told to begin without what its directory has.
    pub initial: bool,
}

/// The state of a data node's disk, from which the leader finds failed and hung ones.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DiskRep {
    /// The I/O error after which this incarnation writes nothing more.
    pub failure: Option<String>,
    /// The latest complete epoch on disk. It is 0 until the disk holds all of this incarnation's data.
    pub flushed: Epoch,
    /// The latest view that its manifest records.
    pub stored_view: ViewNumber,
    /// The epoch in which its copy ended. It cannot restore an earlier one.
    pub oldest: Epoch,
    /// Every epoch that was durable before this view counted the node is on its disk.
    pub caught_up: Option<ViewNumber>,
    /// How long, beyond `flush_ms`, the disk has had work without completing any.
    pub wait: Duration,
    /// The maximum of `wait` over the last few seconds.
    pub longest_wait: Duration,
}

/// What stands on a data node's disk. The default: nothing, of nobody.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Restorable {
    /// The life whose rows these are.
    pub life: Incarnation,
    /// The last complete epoch of which all stands there.
    pub complete: Epoch,
    /// The newest view that this life had adopted.
    pub view: ViewNumber,
    /// The version of its catalog.
    pub catalog: u64,
}

/// A life of a data node has ended, or is about to for good.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GoneOrd {
    /// Which.
    pub life: Life,
    /// How, for people: such as «it was killed by signal 9».
    pub how: String,
}

/// What a data node knows of the register, from its memory or its disk, whatever is newer.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(context_bound = "AsRef<ClusterVersion>")]
pub struct RegisterConf {
    /// The newest view.
    #[n(0)]
    pub view: View,
    /// The newest catalog.
    #[n(1)]
    pub catalog: Catalog,
    /// Whether it has ever been in a view, as far as it remembers: it is in this one, or its disk has rows of a life that was
    /// in one. A directory that is empty or damaged remembers nothing.
    #[n(2)]
    pub took_part: bool,
    /// The config that it goes by.
    #[n(3)]
    pub config: ClusterConfig,
}

/// A node may not join, or is to stop.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StopOrd {
    /// The life that is meant.
    pub life: Life,
    /// Whether its angel starts it again.
    pub restart: bool,
    /// Why.
    pub error: Error,
}

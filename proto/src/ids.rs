//! Names of the things a cluster is made of.

use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($inner:ty), $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
        #[derive(Encode, Decode)]
        #[cbor(transparent)]
        pub struct $name(#[n(0)] pub $inner);

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    };
}

id!(
    /// A process of the cluster, as the config names it: 1–255 in practice. 0 is an unlisted client.
    NodeId(u16), "n"
);
id!(
    /// A thread of a process: for a data node one of its workers, for an API node one of its threads.
    WorkerId(u16), "w"
);
id!(
    /// One of the slices of the key space; the unit of placement and of moving.
    PartitionId(u16), "p"
);
id!(
    /// The data nodes that hold the same partitions, numbered from 0 in the config's order.
    GroupId(u16), "g"
);
id!(
    /// A table, numbered by the catalog; never reused.
    TableId(u32), "t"
);
id!(
    /// An ordered index, numbered by the catalog as tables are; never reused.
    IndexId(u32), "x"
);
id!(
    /// One life of a process: chosen at its start, never reused, 0 for «any». Only equality means anything.
    Incarnation(u64), "i"
);
/// The number of a view: when its cluster began, in seconds since 1970 (32 bits), how often the register was rebuilt since (8 bits),
/// and a counter (24 bits). So where a cluster is begun anew, and somebody remembers the former one, the new one counts.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, Encode, Decode,
)]
#[cbor(transparent)]
pub struct ViewNumber(#[n(0)] pub u64);

impl ViewNumber {
    /// The first view of a cluster that begins at this time.
    pub const fn first(begun: u32) -> ViewNumber {
        ViewNumber((begun as u64) << 32 | 1)
    }

    /// When its cluster began; 0 if the management nodes did not know the time.
    pub const fn begun(self) -> u32 {
        (self.0 >> 32) as u32
    }

    /// Whether it is of the same cluster, and not of one that was begun anew under its name.
    pub const fn is_of_cluster_of(self, other: ViewNumber) -> bool {
        self.begun() == other.begun()
    }

    /// Whether its cluster was begun before that of the other one, which took its place.
    pub const fn is_of_former_cluster(self, other: ViewNumber) -> bool {
        self.begun() < other.begun()
    }

    /// The same for all views between two rebuilds of a cluster's register.
    pub const fn generation(self) -> u64 {
        self.0 >> 24
    }

    /// Counts the views of a generation.
    pub const fn counter(self) -> u64 {
        self.0 & 0xff_ffff
    }

    const fn rebuilds(self) -> u8 {
        self.generation() as u8
    }

    /// The number of the view that follows this one.
    pub const fn next(self) -> ViewNumber {
        ViewNumber(self.0 + 1)
    }

    /// The first number of the next generation; none past 255 rebuilds.
    pub fn next_generation(self) -> Option<ViewNumber> {
        self.rebuilds().checked_add(1)?;
        Some(ViewNumber((self.generation() + 1) << 24 | 1))
    }
}

impl fmt::Debug for ViewNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{self}")
    }
}

impl fmt::Display for ViewNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.rebuilds() {
            0 => write!(f, "{}", self.counter()),
            rebuilds => write!(f, "{rebuilds}.{}", self.counter()),
        }
    }
}

impl WorkerId {
    /// The machine of a node that is no worker: membership on a data node, the register on a management node.
    pub const NODE: WorkerId = WorkerId(u16::MAX);
    /// A process that has no machine: a data node's angel, or one that only asks for the config.
    pub const ASIDE: WorkerId = WorkerId(u16::MAX - 1);
    /// In a hello, asks the listener to forward the connection to the endpoint's node.
    pub const RELAY: WorkerId = WorkerId(u16::MAX - 2);
    /// In a hello, opens a connection that carries the links to several workers of the endpoint's node.
    pub const TRUNK: WorkerId = WorkerId(u16::MAX - 3);
}

/// A numbered, cluster-wide consistent cut of commits: 16 bits of restart number, 48 bits of counter.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, Encode, Decode,
)]
#[cbor(transparent)]
pub struct Epoch(#[n(0)] pub u64);

impl Epoch {
    /// The epoch with this restart number and counter.
    pub const fn new(restart: u16, counter: u64) -> Epoch {
        assert!(counter < 1 << 48, "an epoch's counter has 48 bits");
        Epoch((restart as u64) << 48 | counter)
    }

    /// How many system restarts the cluster had seen.
    pub const fn restart(self) -> u16 {
        (self.0 >> 48) as u16
    }

    /// The number within the restart.
    pub const fn counter(self) -> u64 {
        self.0 & ((1 << 48) - 1)
    }

    /// The epoch after this one.
    pub const fn next(self) -> Epoch {
        Epoch(self.0 + 1)
    }

    /// The epoch before this one.
    pub const fn previous(self) -> Epoch {
        Epoch(self.0.saturating_sub(1))
    }
}

impl fmt::Debug for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "e{}.{}", self.restart(), self.counter())
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.restart(), self.counter())
    }
}

/// A set of tables in one word. It may also contain tables that were never added.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct TableSet(u64);

impl TableSet {
    /// No table.
    pub const EMPTY: TableSet = TableSet(0);
    /// Every table.
    pub const ALL: TableSet = TableSet(u64::MAX);

    /// Adds a table.
    #[inline]
    pub fn insert(&mut self, table: TableId) {
        self.0 |= 1 << (table.0 % 64);
    }

    /// Whether the table may have been added.
    #[inline]
    pub fn may_contain(self, table: TableId) -> bool {
        self.0 >> (table.0 % 64) & 1 != 0
    }

    /// Whether both sets may have a table in common.
    pub fn intersects(self, other: TableSet) -> bool {
        self.0 & other.0 != 0
    }

    /// The tables of both sets.
    #[must_use]
    pub fn union(self, other: TableSet) -> TableSet {
        TableSet(self.0 | other.0)
    }
}

impl FromIterator<TableId> for TableSet {
    fn from_iter<I: IntoIterator<Item = TableId>>(tables: I) -> TableSet {
        let mut set = TableSet::EMPTY;
        tables.into_iter().for_each(|table| set.insert(table));
        set
    }
}

/// One thread of one process: where a link begins or ends.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Endpoint {
    /// The process.
    pub node: NodeId,
    /// Its thread.
    pub worker: WorkerId,
}

impl Endpoint {
    /// The endpoint of a node's worker.
    pub const fn new(node: NodeId, worker: WorkerId) -> Endpoint {
        Endpoint { node, worker }
    }

    /// The endpoint of a node's machine that is no worker.
    pub const fn node(node: NodeId) -> Endpoint {
        Endpoint { node, worker: WorkerId::NODE }
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.worker {
            WorkerId::NODE => write!(f, "{:?}", self.node),
            worker => write!(f, "{:?}{:?}", self.node, worker),
        }
    }
}

/// For people: `node 1`, `node 11 worker 0`.
impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.worker {
            WorkerId::NODE => write!(f, "node {}", self.node),
            WorkerId::ASIDE if self.node == NodeId(0) => {
                f.write_str("a process requesting the configuration")
            }
            WorkerId::ASIDE => write!(f, "the angel of node {}", self.node),
            worker => write!(f, "node {} worker {worker}", self.node),
        }
    }
}

/// The ID of a SQL connection is that of its API node times this, plus a number that the node counts.
pub const CONNECTION_IDS_PER_NODE: u32 = 10_000_000;

impl NodeId {
    /// The API node of a SQL connection.
    pub fn of_connection(connection: u32) -> NodeId {
        NodeId((connection / CONNECTION_IDS_PER_NODE) as u16)
    }
}

/// A transaction: the client session that began it (the incarnation of the client's thread) and its number there.
///
/// Also breaks ties of age between the transactions of a deadlock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct TransactionId {
    /// The client session.
    pub session: Incarnation,
    /// Counted by the session from 1.
    pub number: u64,
}

impl fmt::Debug for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "x{:x}.{}", self.session.0, self.number)
    }
}

/// The version of a row: the epoch of its last commit and the number of that commit's write set in its partition.
/// Versions of a key only grow, across deletion and reinsertion too.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Version {
    /// The epoch of the commit.
    pub epoch: Epoch,
    /// The write set's number in its partition.
    pub number: u64,
}

impl Version {
    /// A number below 2^63 that changes with the version: what memcached's clients get as «cas unique».
    pub const fn token(self) -> u64 {
        (self.epoch.counter() << 20 | self.number & 0xf_ffff) & (u64::MAX >> 1)
    }
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}#{}", self.epoch, self.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epochs_order_by_restart_first() {
        assert!(Epoch::new(1, 900) < Epoch::new(2, 1));
        assert_eq!(Epoch::new(3, 7).next(), Epoch::new(3, 8));
        assert_eq!((Epoch::new(3, 7).restart(), Epoch::new(3, 7).counter()), (3, 7));
    }
}

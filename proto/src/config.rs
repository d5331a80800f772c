//! The config of the whole cluster, as the management nodes publish it. Reading it from `twofold.toml` is theirs.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::{
    Durability,
    ids::{GroupId, NodeId},
    limits::PARTITIONS,
    time::Duration,
};

/// The port of a management node, where none is said.
pub const MANAGEMENT_PORT: u16 = 1186;
/// The port of an API node's gRPC, where none is said.
pub const GRPC_PORT: u16 = 50051;
/// The conventional value of [`ApiNodeConfig::redis_port`].
pub const REDIS_PORT: u16 = 6379;
/// The conventional value of [`ApiNodeConfig::http_port`].
pub const HTTP_PORT: u16 = 4406;
/// The default of [`ClusterConfig::transaction_memory`].
pub(crate) const DEFAULT_TRANSACTION_MEMORY: u64 = 512 << 20;
/// The default of [`ClusterConfig::snapshot_memory`].
pub const DEFAULT_SNAPSHOT_MEMORY: u64 = 256 << 20;
/// The default of [`ClusterConfig::change_retention`].
pub const DEFAULT_CHANGE_RETENTION: u64 = 1 << 30;

/// Where a process listens.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, Encode, Decode)]
pub struct Address {
    /// Name or address of the host; an IPv6 address without brackets.
    #[n(0)]
    pub host: String,
    /// TCP port.
    #[n(1)]
    pub port: u16,
}

impl Address {
    /// Reads what [`Address`] displays: HOST:PORT, or HOST alone, whose port then is `default`. An IPv6 address is in
    /// brackets.
    ///
    /// # Errors
    /// With what would be right.
    pub fn parse(text: &str, default: u16) -> Result<Address, String> {
        let wrong = || {
            format!(
                "'{text}' is not a valid address; use HOST or HOST:PORT, such as 127.0.0.1:{default} or \
                 [::1]:{default}"
            )
        };
        let (host, port) = match text.strip_prefix('[') {
            Some(rest) => rest.split_once(']').ok_or_else(wrong)?,
            None => text.split_at(text.find(':').unwrap_or(text.len())),
        };
        let port = match port.strip_prefix(':') {
            Some(port) => port.parse().ok().filter(|&port| port > 0).ok_or_else(wrong)?,
            None if port.is_empty() => default,
            None => return Err(wrong()),
        };
        match host.is_empty() || host.contains(|c: char| c.is_whitespace() || "/@[]".contains(c)) {
            true => Err(wrong()),
            false => Ok(Address { host: host.into(), port }),
        }
    }

    /// A management node's address from the command line, in full.
    ///
    /// # Errors
    /// As [`Address::parse`].
    pub fn of_management(text: &str) -> Result<String, String> {
        Ok(Address::parse(text, MANAGEMENT_PORT)?.to_string())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// A data node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, Encode, Decode)]
pub struct DataNodeConfig {
    /// Its id.
    #[n(0)]
    pub id: NodeId,
    /// Where other nodes and clients reach it.
    #[n(1)]
    pub address: Address,
    /// Its workers; 0 means one for each core of its machine.
    #[n(2)]
    pub workers: u16,
}

/// A management node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, Encode, Decode)]
pub struct ManagementNodeConfig {
    /// Its id.
    #[n(0)]
    pub id: NodeId,
    /// Where nodes and the command line reach it.
    #[n(1)]
    pub address: Address,
    /// Port of the web console and the metrics.
    #[n(2)]
    pub web_port: u16,
}

/// An API node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, Encode, Decode)]
pub struct ApiNodeConfig {
    /// Its id.
    #[n(0)]
    pub id: NodeId,
    /// The address that its frontends listen on.
    #[n(1)]
    pub host: String,
    /// gRPC.
    #[n(2)]
    pub grpc_port: u16,
    /// memcached.
    #[n(3)]
    pub memcached_port: u16,
    /// The MySQL wire protocol.
    #[n(4)]
    pub sql_port: u16,
    /// Prometheus.
    #[n(5)]
    pub metrics_port: u16,
    /// Its threads; 0 means one for each core of its machine.
    #[n(6)]
    pub threads: u16,
    /// The Redis protocol, if it is enabled.
    #[n(7)]
    #[serde(skip)]
    pub redis_port: Option<u16>,
    /// The HTTP/JSON API, if it is enabled.
    #[n(8)]
    #[serde(skip)]
    pub http_port: Option<u16>,
}

impl ApiNodeConfig {
    /// The optional ports that are enabled, with their keys in `twofold.toml`.
    pub fn optional_ports(&self) -> impl Iterator<Item = (&'static str, u16)> + use<> {
        let ports = [("redis_port", self.redis_port), ("http_port", self.http_port)];
        ports.into_iter().filter_map(|(key, port)| Some((key, port?)))
    }

    /// All ports that the node listens on, with their keys in `twofold.toml`.
    pub fn ports(&self) -> impl Iterator<Item = (&'static str, u16)> + use<> {
        let clients = [
            ("grpc_port", self.grpc_port),
            ("memcached_port", self.memcached_port),
            ("sql_port", self.sql_port),
        ];
        clients.into_iter().chain([("metrics_port", self.metrics_port)]).chain(self.optional_ports())
    }
}

/// Where items live whose keys have a prefix, instead of in the table `memcached`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, Encode, Decode)]
pub struct MemcachedPrefix {
    /// What the keys begin with; the rest is the value of the key's column.
    #[n(0)]
    pub prefix: String,
    /// The table.
    #[n(1)]
    pub table: String,
    /// The column of the key, alone the table's primary key.
    #[n(2)]
    pub key: String,
    /// The columns of the value: one at least; between the values of several stands `|`.
    #[n(3)]
    pub values: Vec<String>,
    /// The column of the flags.
    #[n(4)]
    pub flags: Option<String>,
}

/// The config of a cluster. Complete: defaults have been filled in.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, Encode, Decode)]
pub struct ClusterConfig {
    /// Name of the cluster; nodes of another name are refused.
    #[n(0)]
    pub name: String,
    /// Copies of each row, 1–4; the number of data nodes is a multiple of it.
    #[n(1)]
    pub replicas: u8,
    /// Number of partitions: [`PARTITIONS`], fewer in the simulator.
    #[n(2)]
    pub partitions: u16,
    /// Bytes of rows and indexes per data node.
    #[n(3)]
    pub data_memory: u64,
    /// Bytes of redo per data node, past which writes are refused until a checkpoint has made some of it superfluous.
    #[n(4)]
    pub redo_bytes: u64,
    /// How long a commit waits for its flush to disk at most, in milliseconds, where nobody waits for that.
    #[n(5)]
    pub flush_ms: u32,
    /// How often data nodes send each other heartbeats, and report to the management nodes, in milliseconds.
    #[n(6)]
    pub heartbeat_ms: u32,
    /// How long an acknowledged heartbeat is to let a node serve as primary, in milliseconds. What holds is in the view
    /// ([`crate::view::Leases`]), which follows.
    #[n(7)]
    pub lease_ms: u32,
    /// After how many silent milliseconds a node is given up.
    #[n(8)]
    pub failure_ms: u32,
    /// How often the president ends an epoch, in milliseconds.
    #[n(9)]
    pub epoch_ms: u32,
    /// How long an operation waits for a lock, in milliseconds.
    #[n(10)]
    pub lock_wait_timeout_ms: u32,
    /// How long an interactive transaction may be idle, in milliseconds.
    #[n(11)]
    pub idle_transaction_ms: u32,
    /// Grows with each change: a data node that is told of two goes by the later. It is the time of the change, in milliseconds since
    /// 1970, if that is greater than the one before: so it is later, too, where a register has begun anew.
    #[n(12)]
    pub version: u64,
    /// The management nodes, by ascending id: 1, 3 or 5, or any number up to 5 after online changes.
    #[n(13)]
    pub management_nodes: Vec<ManagementNodeConfig>,
    /// The data nodes, by ascending id. Groups are taken in this order.
    #[n(14)]
    pub data_nodes: Vec<DataNodeConfig>,
    /// The API nodes, by ascending id.
    #[n(15)]
    pub api_nodes: Vec<ApiNodeConfig>,
    /// Tables of memcached's items beside `memcached`, in the order of the file.
    #[n(16)]
    pub memcached: Vec<MemcachedPrefix>,
    /// Bytes per data node for the locks and pending writes of open transactions.
    #[cbor(n(17), decode_with = "Decode::decode", nil = "present::<DEFAULT_TRANSACTION_MEMORY>")]
    #[serde(skip, default = "constant::<DEFAULT_TRANSACTION_MEMORY>")]
    pub transaction_memory: u64,
    /// Bytes per data node for the old row versions that snapshots need.
    #[cbor(n(18), decode_with = "Decode::decode", nil = "present::<DEFAULT_SNAPSHOT_MEMORY>")]
    #[serde(skip, default = "constant::<DEFAULT_SNAPSHOT_MEMORY>")]
    pub snapshot_memory: u64,
    /// Whether SQL's REPEATABLE READ reads from a snapshot by default, instead of being serializable. The setting is
    /// named `repeatable_read`.
    #[cbor(n(19), default)]
    #[serde(skip)]
    pub snapshot_repeatable_read: bool,
    /// Bytes of its latest redo that a data node keeps for change streams.
    #[cbor(n(20), decode_with = "Decode::decode", nil = "present::<DEFAULT_CHANGE_RETENTION>")]
    #[serde(skip, default = "constant::<DEFAULT_CHANGE_RETENTION>")]
    pub change_retention: u64,
    /// The record of online changes to the node lists.
    #[cbor(n(21), default, encode_with = "Encode::encode", is_nil = "Roster::is_initial")]
    #[serde(skip)]
    pub roster: Roster,
    /// The durability of tables that have none of their own. `memory` requires cluster version 25.
    #[cbor(n(22), default, encode_with = "Encode::encode", is_nil = "Durability::is_disk")]
    #[serde(skip)]
    pub durability: Durability,
    /// The certificates of present and former nodes. No file has them. Requires cluster version 25.
    #[cbor(n(23), default, encode_with = "Encode::encode", is_nil = "Certificates::is_empty")]
    #[serde(skip)]
    pub certificates: Certificates,
}

/// Identifies a certificate, as a revocation list does.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, Encode, Decode)]
pub struct CertificateId {
    /// The name of its authority, in DER.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub issuer: Vec<u8>,
    /// Its serial number, as it is encoded.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub serial: Vec<u8>,
}

/// What the management nodes know of the nodes' certificates.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Certificates {
    /// The latest certificate of each node, and the address of the metrics port that presented it.
    #[n(0)]
    pub presented: BTreeMap<NodeId, (Address, CertificateId)>,
    /// Those of replaced hosts and removed nodes that another node still presents.
    #[n(1)]
    pub retired: BTreeSet<CertificateId>,
    /// Those that no node accepts any more. The set only grows.
    #[n(2)]
    pub refused: BTreeSet<CertificateId>,
}

impl Certificates {
    /// Whether nothing is known, as in a cluster without TLS.
    pub fn is_empty(&self) -> bool {
        *self == Certificates::default()
    }
}

/// The record of online changes to a cluster's node lists.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Roster {
    /// Counts the changes. Unlike [`ClusterConfig::version`], it does not grow when a store is lost or a file is reread.
    #[n(0)]
    pub revision: u64,
    /// The names of present and removed nodes. Empty at revision 0, where nodes are numbered in ID order.
    #[n(1)]
    pub names: BTreeMap<NodeId, String>,
    /// A management node that does not vote yet.
    #[n(2)]
    pub joining: Option<NodeId>,
    /// A management node that no longer votes, and is about to be removed.
    #[n(3)]
    pub leaving: Option<NodeId>,
}

impl Roster {
    /// Whether the node lists have never been changed online.
    pub fn is_initial(&self) -> bool {
        self.revision == 0
    }

    /// The management nodes that receive the Raft log without counting towards a majority.
    pub fn learners(&self) -> impl Iterator<Item = NodeId> + use<> {
        self.joining.into_iter().chain(self.leaving)
    }
}

/// Supplies serde with the value of a field that its frozen layout lacks.
fn constant<const VALUE: u64>() -> u64 {
    VALUE
}

/// Supplies minicbor with the value of a field that an older encoding lacks.
#[allow(clippy::unnecessary_wraps, reason = "minicbor requires this signature")]
fn present<const VALUE: u64>() -> Option<u64> {
    Some(VALUE)
}

/// What holds where `twofold.toml` says nothing; without nodes.
impl Default for ClusterConfig {
    fn default() -> ClusterConfig {
        ClusterConfig {
            name: "local".into(),
            replicas: 2,
            partitions: PARTITIONS,
            data_memory: 1 << 30,
            redo_bytes: 1 << 30,
            flush_ms: 100,
            heartbeat_ms: 50,
            lease_ms: 250,
            failure_ms: 500,
            epoch_ms: 20,
            lock_wait_timeout_ms: 5000,
            idle_transaction_ms: 60_000,
            version: 0,
            management_nodes: Vec::new(),
            data_nodes: Vec::new(),
            api_nodes: Vec::new(),
            memcached: Vec::new(),
            transaction_memory: DEFAULT_TRANSACTION_MEMORY,
            snapshot_memory: DEFAULT_SNAPSHOT_MEMORY,
            snapshot_repeatable_read: false,
            change_retention: DEFAULT_CHANGE_RETENTION,
            roster: Roster::default(),
            durability: Durability::Disk,
            certificates: Certificates::default(),
        }
    }
}

/// What kind of process a node is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum NodeKind {
    /// `twofold-mgmnode`.
    Management,
    /// `twofold-datanode`.
    Data,
    /// `twofold-apinode`.
    Api,
}

impl NodeKind {
    /// The start of such nodes' names, and the name of their section in `twofold.toml`.
    pub fn prefix(self) -> &'static str {
        match self {
            NodeKind::Management => "mgm",
            NodeKind::Data => "data",
            NodeKind::Api => "api",
        }
    }

    /// The number in `name`, if that is the name of such a node.
    pub fn number_in(self, name: &str) -> Option<u32> {
        name.strip_prefix(self.prefix()).filter(|digits| !digits.starts_with('+'))?.parse().ok()
    }
}

impl ClusterConfig {
    /// This configuration with the node lists of `other`. The number of replicas belongs to lists that were changed online.
    #[must_use]
    pub fn with_nodes_of(&self, other: &ClusterConfig) -> ClusterConfig {
        ClusterConfig {
            management_nodes: other.management_nodes.clone(),
            data_nodes: other.data_nodes.clone(),
            api_nodes: other.api_nodes.clone(),
            roster: other.roster.clone(),
            replicas: if other.roster.is_initial() { self.replicas } else { other.replicas },
            ..self.clone()
        }
    }

    /// This configuration with the node lists of `other`, if those have a higher revision.
    #[must_use]
    pub fn with_newer_nodes_of(&self, other: &ClusterConfig) -> ClusterConfig {
        if other.roster.revision > self.roster.revision { self.with_nodes_of(other) } else { self.clone() }
    }

    /// This one with those settings of another that take effect in processes that run.
    #[must_use]
    pub fn with_settings_of(&self, other: &ClusterConfig) -> ClusterConfig {
        ClusterConfig {
            data_memory: other.data_memory,
            redo_bytes: other.redo_bytes,
            flush_ms: other.flush_ms,
            heartbeat_ms: other.heartbeat_ms,
            lease_ms: other.lease_ms,
            failure_ms: other.failure_ms,
            epoch_ms: other.epoch_ms,
            lock_wait_timeout_ms: other.lock_wait_timeout_ms,
            idle_transaction_ms: other.idle_transaction_ms,
            transaction_memory: other.transaction_memory,
            snapshot_memory: other.snapshot_memory,
            snapshot_repeatable_read: other.snapshot_repeatable_read,
            change_retention: other.change_retention,
            durability: other.durability,
            certificates: other.certificates.clone(),
            version: other.version,
            ..self.clone()
        }
    }

    /// All nodes with their kinds and names: `mgm1`, `data1`, `api1` and so on. Online changes never rename a node.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, NodeKind, String)> + '_ {
        let management = self.management_nodes.iter().map(|node| (node.id, NodeKind::Management)).zip(1..);
        let data = self.data_nodes.iter().map(|node| (node.id, NodeKind::Data)).zip(1..);
        let api = self.api_nodes.iter().map(|node| (node.id, NodeKind::Api)).zip(1..);
        management.chain(data).chain(api).map(|((id, kind), place)| {
            let recorded = self.roster.names.get(&id).cloned();
            (id, kind, recorded.unwrap_or_else(|| format!("{}{place}", kind.prefix())))
        })
    }

    /// Whether a node of any kind has this ID.
    pub fn has_node(&self, id: NodeId) -> bool {
        self.data_node(id).is_some() || self.api_node(id).is_some() || self.management_node(id).is_some()
    }

    /// Whether the node with this ID was removed online.
    pub fn was_removed(&self, id: NodeId) -> bool {
        self.roster.names.contains_key(&id) && !self.has_node(id)
    }

    /// The management node with this ID.
    pub fn management_node(&self, id: NodeId) -> Option<&ManagementNodeConfig> {
        self.management_nodes.iter().find(|node| node.id == id)
    }

    /// The API node with this ID.
    pub fn api_node(&self, id: NodeId) -> Option<&ApiNodeConfig> {
        self.api_nodes.iter().find(|node| node.id == id)
    }

    /// The management nodes that count towards a majority, by ascending ID.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        let ids = self.management_nodes.iter().map(|node| node.id);
        ids.filter(|&id| self.roster.learners().all(|learner| learner != id))
    }

    /// [`ClusterConfig::heartbeat_ms`] as a duration.
    pub fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms.into())
    }

    /// [`ClusterConfig::failure_ms`] as a duration.
    pub fn failure(&self) -> Duration {
        Duration::from_millis(self.failure_ms.into())
    }

    /// [`ClusterConfig::epoch_ms`] as a duration.
    pub fn epoch(&self) -> Duration {
        Duration::from_millis(self.epoch_ms.into())
    }

    /// [`ClusterConfig::flush_ms`] as a duration.
    pub fn flush(&self) -> Duration {
        Duration::from_millis(self.flush_ms.into())
    }

    /// The data node with this id.
    pub fn data_node(&self, id: NodeId) -> Option<&DataNodeConfig> {
        self.data_nodes.iter().find(|node| node.id == id)
    }

    /// How many node groups there are.
    pub fn groups(&self) -> usize {
        self.data_nodes.len() / usize::from(self.replicas)
    }

    /// The nodes of a group, by ascending id.
    pub fn group_nodes(&self, group: GroupId) -> impl Iterator<Item = NodeId> + '_ {
        let replicas = usize::from(self.replicas);
        self.data_nodes.iter().skip(usize::from(group.0) * replicas).take(replicas).map(|node| node.id)
    }

    /// The group of a data node.
    pub fn group_of(&self, node: NodeId) -> Option<GroupId> {
        let place = self.data_nodes.iter().position(|data_node| data_node.id == node)?;
        Some(GroupId((place / usize::from(self.replicas)) as u16))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_get_the_usual_port() {
        for (text, whole) in [
            ("db1", "db1:1186"),
            ("db1:99", "db1:99"),
            ("10.0.0.1", "10.0.0.1:1186"),
            ("[::1]", "[::1]:1186"),
            ("[::1]:99", "[::1]:99"),
        ] {
            assert_eq!(Address::of_management(text).as_deref(), Ok(whole));
        }
        for text in [
            "",
            ":",
            ":99",
            "db1:",
            "db1:0",
            "db1:x",
            "db1:70000",
            "::1",
            "[]",
            "[]:99",
            "[::1",
            "[::1]x:99",
            "a b",
            "http://a",
        ] {
            let refused = Address::parse(text, GRPC_PORT).unwrap_err();
            assert!(refused.contains("127.0.0.1:50051"), "{refused}");
        }
    }
}

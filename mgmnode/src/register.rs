//! The replicated state: config, views, catalog, the cluster's log. Commands are applied in the log's order and give the same everywhere.

pub(crate) mod certificates;
mod change;
mod constraints;
mod cutover;
mod history;
mod large;
mod programs;
mod redefine;
mod replication;
mod sql_views;
mod tables;
mod topology;
mod truncate;

use std::{collections::BTreeMap, fmt};

use minicbor::{Decode, Encode};
use protobuf::Message;
use raft::eraftpb;
use serde::{Deserialize, Serialize};
use twofold_proto::{
    catalog::Definitions,
    config::{Address, CertificateId, ClusterConfig, DataNodeConfig},
    error::Error,
    format::{self, ClusterVersion},
    ids::{Epoch, Incarnation, NodeId, ViewNumber},
    limits::MESSAGE_BYTES_MAX,
    message::{Catalog, CatalogChange},
    view::View,
    wire::Malformed,
};

use crate::{
    config,
    events::{self, Entry, Event, EventLog},
    log::Stored,
    membership::Membership,
    nodes::vacate,
};

/// Bytes of the catalog as it travels: the whole of it has to fit a message, and a snapshot.
pub(crate) const CATALOG_BYTES_MAX: usize = 16 << 20;
/// Bytes of one command: some of them have to fit a message between management nodes.
pub(crate) const COMMAND_BYTES_MAX: usize = 4 << 20;

const EVENTS_BYTES_MAX: usize = events::ENTRIES_MAX * (events::TEXT_BYTES_MAX + 32);

const _: () = assert!(CATALOG_BYTES_MAX + COMMAND_BYTES_MAX + EVENTS_BYTES_MAX < MESSAGE_BYTES_MAX);
const _: () = assert!(
    CATALOG_BYTES_MAX + history::HISTORY_BYTES_MAX + EVENTS_BYTES_MAX + (512 << 10) < MESSAGE_BYTES_MAX
);

/// Who proposed a change, so that it finds its answer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, Encode, Decode)]
pub struct Origin {
    /// The management node.
    #[n(0)]
    pub node: NodeId,
    /// Which life of it.
    #[n(1)]
    pub incarnation: Incarnation,
    /// Counted by that life.
    #[n(2)]
    pub number: u64,
}

/// An entry of Raft's log.
#[derive(Clone, PartialEq, Debug, Encode, Decode)]
#[cbor(context_bound = "AsRef<ClusterVersion>")]
pub struct Proposal {
    /// What is to be done, if anything.
    #[cbor(n(0), decode_with = "twofold_proto::format::strict")]
    pub command: Option<Command>,
    /// When it was proposed, in milliseconds since 1970 by the clock of the management leader; 0 if it did not know.
    #[n(1)]
    pub at_ms: u64,
    /// What the cluster's log says of it, unless it is void.
    #[n(2)]
    pub events: Vec<Event>,
}

/// A change of the register.
#[derive(Clone, PartialEq, Debug, Encode, Decode)]
#[cbor(context_bound = "AsRef<ClusterVersion>")]
pub enum Command {
    /// What a management node's file says is the config from now on, but for what was set; void if it cannot follow the one before.
    #[n(0)]
    Config(#[n(0)] Box<ClusterConfig>),
    /// A setting of `[cluster]` has this value from now on, whatever files say; void if it cannot.
    #[n(1)]
    Set {
        /// Which.
        #[n(0)]
        key: String,
        /// The value, as a file has it.
        #[n(1)]
        value: String,
        /// [`ClusterConfig::version`] with it.
        #[n(2)]
        version: u64,
    },
    /// The next view; void if the predecessor is not the newest.
    #[n(2)]
    View {
        /// The view that it was made from.
        #[n(0)]
        predecessor: ViewNumber,
        /// The view.
        #[n(1)]
        view: View,
    },
    /// A change of the catalog.
    #[n(3)]
    Catalog {
        /// Who wants the result.
        #[n(0)]
        origin: Origin,
        /// The change.
        #[n(1)]
        change: CatalogChange,
    },
    /// The first view after a system restart. Void as [`Command::View`] is.
    #[n(4)]
    Restart {
        /// The view that it was made from.
        #[n(0)]
        predecessor: ViewNumber,
        /// The view.
        #[n(1)]
        view: View,
        /// When, in milliseconds since 1970 by the clock of the management leader; 0 if it did not know.
        #[n(2)]
        at_ms: u64,
    },
    /// The register goes on from what the data nodes know of it. Void as [`Command::View`] is.
    #[n(5)]
    Rebuild {
        /// The newest view that this register had.
        #[n(0)]
        predecessor: ViewNumber,
        /// The view to go on from, of the next generation.
        #[n(1)]
        view: View,
        /// The catalog to go on from.
        #[n(2)]
        catalog: Catalog,
    },
    /// Files count again for a setting of `[cluster]` that was set; void if it cannot be as they say.
    #[n(6)]
    Unset {
        /// Which.
        #[n(0)]
        key: String,
        /// The value, as the leader's file has it.
        #[n(1)]
        value: String,
        /// [`ClusterConfig::version`] with it.
        #[n(2)]
        version: u64,
    },
    /// Takes the node lists of this configuration; void unless they are the next revision.
    #[n(7)]
    Nodes(#[n(0)] Box<ClusterConfig>),
    /// A view with a new topology. Data nodes that are in none of its groups leave the configuration. Void as
    /// [`Command::View`] is.
    #[n(8)]
    Topology {
        /// The view that it was made from.
        #[n(0)]
        predecessor: ViewNumber,
        /// The view.
        #[n(1)]
        view: View,
        /// The nodes of a new group.
        #[n(2)]
        added: Vec<DataNodeConfig>,
        /// [`ClusterConfig::version`], if the nodes change.
        #[n(3)]
        version: u64,
    },
    /// A node presents this certificate; void unless the node is configured at that address and the record changes. Requires cluster version 25.
    #[n(9)]
    Certificate {
        /// The node.
        #[n(0)]
        node: NodeId,
        /// The address of its metrics.
        #[n(1)]
        address: Address,
        /// The certificate.
        #[n(2)]
        id: CertificateId,
        /// Certificates that data nodes refuse. A rebuilt store learns them this way.
        #[n(3)]
        refused: Vec<CertificateId>,
        /// [`ClusterConfig::version`] with it.
        #[n(4)]
        version: u64,
    },
}

/// That all data nodes of a group had ended, and what the cluster went back to.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, Encode, Decode)]
pub struct SystemRestart {
    /// When, in milliseconds since 1970 by the clock of the management leader; 0 if it did not know.
    #[n(0)]
    pub at_ms: u64,
    /// The restart number of the views since.
    #[n(1)]
    pub restart: u16,
    /// The last epoch that counts of those before. `None`: the cluster began without rows.
    #[n(2)]
    pub epoch: Option<Epoch>,
}

/// What came of a command.
#[derive(Clone, PartialEq, Debug)]
pub enum Applied {
    /// The config: taken, or why not.
    Config(Result<(), String>),
    /// The setting: taken, or why not.
    Set(Result<(), String>),
    /// Whether the node lists were taken.
    Nodes(bool),
    /// Whether the view was taken.
    View(bool),
    /// Whether the register goes on from what the data nodes know.
    Rebuilt(bool),
    /// Whether the certificate was recorded.
    Certificate(bool),
    /// The catalog's version with the change, or why there is none.
    Catalog(Origin, Result<u64, Error>),
}

impl Applied {
    /// Whether something was changed.
    pub fn is_done(&self) -> bool {
        match self {
            Applied::Config(result) | Applied::Set(result) => result.is_ok(),
            Applied::Nodes(done)
            | Applied::View(done)
            | Applied::Rebuilt(done)
            | Applied::Certificate(done) => *done,
            Applied::Catalog(_, result) => result.is_ok(),
        }
    }
}

/// The state that the commands make.
#[derive(Clone, PartialEq, Debug, Default, Encode, Decode)]
#[cbor(context_bound = "AsRef<ClusterVersion>")]
pub struct Register {
    #[n(0)]
    config: Option<ClusterConfig>,
    /// Settings of `[cluster]` that people have set, with their values as a file has them.
    #[n(1)]
    set: BTreeMap<String, String>,
    #[n(2)]
    membership: Membership,
    #[n(3)]
    catalog: Definitions,
    /// The last one; it stays true until the next.
    #[n(4)]
    system_restart: Option<SystemRestart>,
    #[n(5)]
    log: EventLog,
    /// The recent changes of the catalog.
    #[cbor(n(6), default)]
    history: history::History,
    /// The highest version of any applied entry. A snapshot records it in its header. `None` before the first entry.
    #[cbor(skip)]
    version: Option<ClusterVersion>,
}

twofold_proto::v3_structs! {
    Register { config, set, membership, catalog, system_restart, log } later { history, version };
}

impl SystemRestart {
    /// The last one that a view tells of; the first view of all is none.
    pub(crate) fn told_by(view: &View, at_ms: u64) -> Option<SystemRestart> {
        let cut = view.cuts.last().filter(|cut| cut.restart > 1)?;
        let epoch = Some(cut.epoch).filter(|&epoch| epoch > Epoch::default());
        Some(SystemRestart { at_ms, restart: cut.restart, epoch })
    }
}

impl fmt::Display for SystemRestart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "restart {}: the cluster ", self.restart)?;
        match self.epoch {
            Some(epoch) => write!(
                f,
                "went back to epoch {epoch}, the last that every node group had on disk. Any \
                 transactions committed after that epoch were undone by this restart"
            ),
            None => f.write_str("started with its tables but without rows"),
        }
    }
}

impl Register {
    /// The config; none before the first leader has proposed its own.
    pub fn config(&self) -> Option<&ClusterConfig> {
        self.config.as_ref()
    }

    /// Whether people have set this setting of `[cluster]`: then files do not count.
    pub(crate) fn is_set(&self, key: &str) -> bool {
        self.set.contains_key(key)
    }

    /// What has happened lately.
    pub fn log(&self) -> &EventLog {
        &self.log
    }

    /// Takes down what has happened.
    pub fn note(&mut self, at_ms: u64, event: Event) -> Entry {
        self.log.add(at_ms, event)
    }

    /// The views.
    pub(crate) fn membership(&self) -> &Membership {
        &self.membership
    }

    /// The newest view.
    pub fn view(&self) -> &View {
        self.membership.view()
    }

    /// The schemas. The first call after a change copies them.
    pub fn catalog(&self) -> &Catalog {
        self.catalog.catalog()
    }

    /// The schemas.
    pub fn definitions(&self) -> &Definitions {
        &self.catalog
    }

    /// The last system restart, if there was one.
    pub fn system_restart(&self) -> Option<&SystemRestart> {
        self.system_restart.as_ref()
    }

    /// All of it, for a snapshot.
    pub fn encode(&self) -> Vec<u8> {
        format::encode(self.applied_version(), self)
    }

    /// Reads a snapshot.
    pub fn decode(bytes: &[u8]) -> Result<Register, Malformed> {
        Ok(Register { version: Some(format::version_of(bytes)), ..format::decode(bytes)? })
    }

    #[cfg(test)]
    fn assert_snapshot_is_whole(&self) {
        assert_eq!(
            Register::decode(&self.encode()),
            Ok(Register { version: Some(self.applied_version()), ..self.clone() })
        );
    }

    /// The cluster version whose formats are in use.
    pub fn version(&self) -> ClusterVersion {
        self.applied_version().max(ClusterVersion::OLDEST)
    }

    /// Like [`Register::version`], but lower while the entries of an older cluster are applied.
    pub fn applied_version(&self) -> ClusterVersion {
        self.version.unwrap_or_default()
    }

    /// Whether the current entry is older than this cluster version, and so must have the outcome that it had then.
    fn replays_before(&self, version: u16) -> bool {
        self.applied_version() < ClusterVersion(version)
    }

    /// Applies a committed entry, which was encoded at `version`.
    pub(crate) fn apply_entry(
        &mut self,
        version: ClusterVersion,
        command: Option<Command>,
    ) -> Option<Applied> {
        self.version = self.version.max(Some(version));
        let is_new_cluster = matches!(command, Some(Command::View { .. })) && !self.has_view();
        let applied = command.map(|command| self.apply(command));
        if self.version() >= ClusterVersion::V25
            && self.has_view()
            && self.catalog.sql.initial_profile.is_none()
        {
            let before = self.catalog.clone();
            self.catalog.upgrade_sql_settings(is_new_cluster);
            self.changed();
            self.history.record(&self.catalog.delta_to(&before));
        }
        applied
    }

    /// Whether the cluster has begun. A store without a view has no catalog yet, or has lost it.
    pub(crate) fn has_view(&self) -> bool {
        self.view().number != ViewNumber::default()
    }

    /// Applies a command.
    pub fn apply(&mut self, command: Command) -> Applied {
        match command {
            Command::Config(config) => Applied::Config(self.apply_config(&config)),
            Command::Nodes(next) => Applied::Nodes(self.apply_nodes(&next)),
            Command::Certificate { node, address, id, refused, version } => {
                let config = self.config.as_mut();
                let next = config.and_then(|config| {
                    Some((certificates::observe(config, node, &address, &id, &refused)?, config))
                });
                let Some((next, config)) = next else { return Applied::Certificate(false) };
                (config.certificates, config.version) = (next, version.max(config.version + 1));
                Applied::Certificate(true)
            }
            Command::Set { key, value, version } => {
                let changed = self.change(&key, &value, version);
                Applied::Set(changed.map(|()| drop(self.set.insert(key, value))))
            }
            Command::Unset { key, value, version } => {
                let changed = self.change(&key, &value, version);
                Applied::Set(changed.map(|()| drop(self.set.remove(&key))))
            }
            Command::View { predecessor, view } => Applied::View(self.apply_view(predecessor, view)),
            Command::Topology { predecessor, view, added, version } => {
                Applied::View(self.apply_topology(predecessor, view, &added, version))
            }
            Command::Restart { predecessor, view, at_ms } => {
                let restart = SystemRestart::told_by(&view, at_ms);
                let taken = self.apply_view(predecessor, view);
                if taken {
                    self.system_restart = restart;
                    self.branch_catalog(at_ms);
                }
                Applied::View(taken)
            }
            Command::Rebuild { predecessor, view, catalog } => {
                Applied::Rebuilt(self.rebuild(predecessor, view, catalog))
            }
            Command::Catalog { origin, change } => {
                Applied::Catalog(origin, self.change_catalog(origin, change))
            }
        }
    }

    fn rebuild(&mut self, predecessor: ViewNumber, view: View, catalog: Catalog) -> bool {
        let Some(config) = self.config.as_ref().filter(|_| predecessor == self.view().number) else {
            return false;
        };
        self.history = Default::default();
        self.system_restart = SystemRestart::told_by(&view, 0);
        (self.membership, self.catalog) =
            (Membership::rebuilt(config, &view), self.catalog.replaced_by(&catalog));
        true
    }

    fn apply_view(&mut self, predecessor: ViewNumber, view: View) -> bool {
        let config = self.config.as_ref();
        config.is_some_and(|config| self.membership.apply(config, predecessor, view))
    }

    /// The config that a file makes: what was set counts for more.
    ///
    /// # Errors
    /// Why it cannot follow the present one.
    pub(crate) fn config_of(&self, file: &ClusterConfig) -> Result<ClusterConfig, String> {
        // An outdated file must not undo online changes of the node lists.
        let present = self.config.as_ref().unwrap_or(file);
        let file = &ClusterConfig {
            certificates: present.certificates.clone(),
            ..file.with_newer_nodes_of(present)
        };
        if let Some(objection) = self.objection(file) {
            return Err(objection);
        }
        let set = self.set.iter().map(|(key, value)| (&**key, &**value));
        config::change(file, set).map_err(|problem| {
            let keys: Vec<&str> = self.set.keys().map(|key| &**key).collect();
            format!("conflict with settings made by `twofold config set` ({}): {problem}", keys.join(", "))
        })
    }

    /// Whether the config is what this file makes of it.
    pub(crate) fn goes_by(&self, file: &ClusterConfig) -> bool {
        let version = self.config.as_ref().map_or(0, |config| config.version);
        self.config_of(file).ok().map(|config| ClusterConfig { version, ..config }) == self.config
    }

    /// Why `config` cannot follow the present one, if so.
    fn objection(&self, config: &ClusterConfig) -> Option<String> {
        let present = self.config.as_ref()?;
        let fixed = |what: &str| {
            Some(format!("{what} cannot be changed once there is data; start with empty directories"))
        };
        if config.name != present.name {
            return Some(format!(
                "the cluster's name is '{}'; it cannot be changed to '{}'",
                present.name, config.name
            ));
        }
        let ids = |config: &ClusterConfig| {
            let management: Vec<NodeId> = config.management_nodes.iter().map(|node| node.id).collect();
            let data: Vec<NodeId> = config.data_nodes.iter().map(|node| node.id).collect();
            (management, data)
        };
        let ((management, data), (present_management, present_data)) = (ids(config), ids(present));
        if management != present_management || !config.voters().eq(present.voters()) {
            return Some(
                "the management nodes can only be changed with `twofold node add` and `remove`".into(),
            );
        }
        // Its certificate would stay valid. Refusing that is final, whereas the next leader's file may have the node again.
        let is_omitted = |id: &&NodeId| present.has_node(**id) && !config.has_node(**id);
        if let Some(id) = present.certificates.presented.keys().find(is_omitted) {
            return Some(format!(
                "node {id} has a certificate, so it can only be removed with `twofold node remove`"
            ));
        }
        if self.view().number == ViewNumber(0) {
            return None;
        }
        if data != present_data {
            return fixed("the ids of the data nodes");
        }
        if (config.replicas, config.partitions) != (present.replicas, present.partitions) {
            return Some(
                "the number of replicas can only be changed with `twofold replicas add` and `remove`".into(),
            );
        }
        None
    }

    fn apply_nodes(&mut self, next: &ClusterConfig) -> bool {
        let present =
            self.config.as_mut().filter(|present| present.roster.revision + 1 == next.roster.revision);
        let Some(present) = present else { return false };
        *present =
            ClusterConfig { version: next.version.max(present.version + 1), ..present.with_nodes_of(next) };
        for (node, _) in next.certificates.presented.iter().filter(|(_, (at, _))| at.port == 0) {
            vacate(&mut present.certificates, *node);
        }
        true
    }

    fn apply_config(&mut self, file: &ClusterConfig) -> Result<(), String> {
        self.config = Some(self.config_of(file)?);
        Ok(())
    }

    fn change(&mut self, key: &str, value: &str, version: u64) -> Result<(), String> {
        let config = self.config.as_ref().ok_or("there is no config yet")?;
        let changed = config::change(config, [(key, value)].into_iter())?;
        self.config = Some(ClusterConfig { version, ..changed });
        Ok(())
    }
}

/// The newest config that is stored for sure, if any: that of the snapshot, or the first of the log.
pub(crate) fn stored_config(stored: &Stored) -> Option<ClusterConfig> {
    let snapshot =
        stored.snapshot.as_deref().and_then(|bytes| eraftpb::Snapshot::parse_from_bytes(bytes).ok());
    if let Some(register) = snapshot.and_then(|snapshot| Register::decode(&snapshot.data).ok()) {
        return register.config;
    }
    stored.entries.values().find_map(|entry| {
        let entry = eraftpb::Entry::parse_from_bytes(entry).ok()?;
        match format::decode::<Proposal>(&entry.data).ok()?.command? {
            Command::Config(config) => Some(*config),
            _ => None,
        }
    })
}

/// The first id of a cluster's tables. Clusters that began at other times count elsewhere, so that whoever remembers a table of a
/// former one is refused.
pub(crate) fn first_table(view: ViewNumber) -> u32 {
    1 + ((view.begun() % 2048) << 20)
}

#[cfg(test)]
mod tests {
    use twofold_proto::{
        catalog::{
            Column, Index, Table,
            schema::{ColumnType, IndexState},
        },
        error::ErrorCode,
        ids::{IndexId, TableId},
        message::FailedBuild,
    };

    use super::*;
    use crate::testing::{config, table, view};

    fn origin(number: u64) -> Origin {
        Origin { node: NodeId(1), incarnation: Incarnation(7), number }
    }

    fn change(register: &mut Register, change: CatalogChange) -> Result<u64, Error> {
        match register.apply(Command::Catalog { origin: origin(3), change }) {
            Applied::Catalog(to, result) => {
                assert_eq!(to, origin(3));
                result
            }
            other => panic!("{other:?}"),
        }
    }

    fn refusal(result: Result<u64, Error>) -> String {
        result.unwrap_err().to_string()
    }

    #[test]
    fn tables_and_indexes_get_ids_that_are_never_reused() {
        let mut register = Register::default();
        let create =
            |name: &str| CatalogChange::CreateTable(Table { id: TableId(99), version: 9, ..table(name) });
        assert_eq!(change(&mut register, create("a")), Ok(1));
        assert_eq!(change(&mut register, create("b")), Ok(2));
        assert_eq!(change(&mut register, CatalogChange::DropTable("b".into())), Ok(3));
        assert_eq!(change(&mut register, create("b")), Ok(4));
        let indexed =
            Table { indexes: vec![Index::new("x", vec![]), Index::new("y", vec![0])], ..table("c") };
        change(&mut register, CatalogChange::CreateTable(indexed)).unwrap();
        change(&mut register, create("d")).unwrap();
        let ids: Vec<u32> =
            register.catalog().table("c").unwrap().indexes.iter().map(|index| index.id.0).collect();
        assert_eq!(ids, [5, 6]);
        let tables: Vec<(u32, u32, &str)> =
            register.catalog().tables.iter().map(|table| (table.id.0, table.version, &*table.name)).collect();
        assert_eq!(tables, [(1, 1, "a"), (3, 1, "b"), (4, 1, "c"), (7, 1, "d")]);
    }

    #[test]
    fn impossible_changes_are_refused_and_change_nothing() {
        let mut register = Register::default();
        let mut bad = table("bad");
        bad.primary_key.clear();
        assert_eq!(
            refusal(change(&mut register, CatalogChange::CreateTable(bad))),
            "TF-1010: table `bad`: no primary key; specify at least one column; correct the definition"
        );
        assert_eq!(
            refusal(change(&mut register, CatalogChange::DropTable("x".into()))),
            "TF-1002: there is no table `x`; create the table, or correct its name"
        );
        change(&mut register, CatalogChange::CreateTable(table("x"))).unwrap();
        let before = register.clone();
        assert_eq!(
            refusal(change(&mut register, CatalogChange::CreateTable(table("x")))),
            "TF-1009: table `x` already exists; use another name, or drop the table first"
        );
        assert_eq!(register, before);
    }

    #[test]
    fn indexes_come_and_go_and_leave_the_version_of_the_table() {
        let mut register = Register::default();
        change(&mut register, CatalogChange::CreateTable(table("t"))).unwrap();
        let create = |name: &str, columns: Vec<u16>| CatalogChange::CreateIndex {
            table: "t".into(),
            index: Index { id: IndexId(77), ..Index::new(name, columns) },
        };
        assert_eq!(change(&mut register, create("x", vec![0])), Ok(2));
        assert_eq!(change(&mut register, create("y", vec![])), Ok(3));
        let indexes = |register: &Register| {
            let table = register.catalog().table("t").unwrap();
            assert_eq!(table.version, 1);
            table.indexes.iter().map(|index| (index.id.0, index.state)).collect::<Vec<_>>()
        };
        let building = |since| IndexState::Building { since };
        assert_eq!(indexes(&register), [(2, building(2)), (3, building(3))]);
        let full = Error::new(ErrorCode::TableFull, "no memory");
        let end = |index, built: bool| CatalogChange::EndBuild {
            index: IndexId(index),
            view: ViewNumber(0),
            failure: (!built).then(|| full.clone()),
        };
        assert_eq!(change(&mut register, end(2, true)), Ok(4));
        assert_eq!(indexes(&register), [(2, IndexState::Public), (3, building(3))]);
        assert_eq!(change(&mut register, end(3, false)), Ok(5));
        let failed = FailedBuild { table: TableId(1), index: "y".into(), error: full.clone() };
        assert_eq!(register.catalog().failed_builds, [failed]);
        let before = register.clone();
        for (refused, text) in [
            (
                create("X", vec![0]),
                "TF-1015: table `t` already has an index `X`; use another name, or drop the index first",
            ),
            (
                create("z", vec![9]),
                "TF-1010: table `t`: index `z`: refers to column 9, but the column count is ",
            ),
            (end(2, false), "TF-1016: no index number 2 is being built"),
            (end(3, true), "TF-1016: no index number 3 is being built"),
            (
                CatalogChange::DropIndex { table: "t".into(), index: "y".into() },
                "TF-1016: table `t` has no index `y`; correct the index's name",
            ),
            (
                CatalogChange::DropIndex { table: "u".into(), index: "y".into() },
                "TF-1002: there is no table `u`",
            ),
        ] {
            let refusal = refusal(change(&mut register, refused));
            assert!(refusal.starts_with(text), "{refusal}");
        }
        assert_eq!(register, before);
        let drop = CatalogChange::DropIndex { table: "t".into(), index: "X".into() };
        assert_eq!(change(&mut register, drop), Ok(6));
        assert_eq!(indexes(&register), []);
        // Ids are never given again.
        change(&mut register, create("x", vec![0])).unwrap();
        assert_eq!(indexes(&register), [(4, building(7))]);
    }

    #[test]
    fn columns_come_with_the_next_version() {
        let mut register = Register::default();
        change(&mut register, CatalogChange::CreateTable(table("t"))).unwrap();
        let add = |names: &[&str]| {
            let column = |name: &&str| Column::new(*name, ColumnType::I64).nullable();
            CatalogChange::AddColumns { table: "t".into(), columns: names.iter().map(column).collect() }
        };
        let raise = |view, catalog| CatalogChange::Advance { view: ViewNumber(view), catalog };
        let versions = |register: &Register| {
            let table = register.catalog().table("t").unwrap();
            (table.version, table.columns.iter().map(|column| column.since).collect::<Vec<_>>())
        };
        let (_, first) = versions(&register);
        let with = |since: &[u32]| [&first[..], since].concat();
        assert_eq!(change(&mut register, add(&["x", "y"])), Ok(2));
        assert_eq!(versions(&register), (1, with(&[2, 2])));
        assert_eq!(change(&mut register, add(&["z"])), Ok(3));
        let before = register.clone();
        // Not all may know of the last one, or somebody who has joined.
        for refused in [raise(0, 2), raise(1, 3), add(&["a", "X"])] {
            change(&mut register, refused).unwrap_err();
        }
        assert_eq!(register, before);
        assert_eq!(change(&mut register, raise(0, 3)), Ok(4));
        assert_eq!(versions(&register), (2, with(&[2, 2, 2])));
        change(&mut register, add(&["a"])).unwrap();
        assert_eq!(versions(&register), (2, with(&[2, 2, 2, 3])));
    }

    #[test]
    fn unique_indexes_come_step_by_step() {
        let mut register = Register::default();
        change(&mut register, CatalogChange::CreateTable(table("t"))).unwrap();
        let create = |name: &str| CatalogChange::CreateIndex {
            table: "t".into(),
            index: Index::unique(name, vec![1]),
        };
        let end = |view| CatalogChange::EndBuild { index: IndexId(2), view: ViewNumber(view), failure: None };
        let advance = |catalog| CatalogChange::Advance { view: ViewNumber(0), catalog };
        let states = |register: &Register| {
            let indexes = register.catalog().table("t").unwrap().indexes.iter();
            indexes.map(|index| (index.id.0, index.entries.unwrap().0, index.state)).collect::<Vec<_>>()
        };
        assert_eq!(change(&mut register, create("x")), Ok(2));
        assert_eq!(states(&register), [(2, 3, IndexState::Announced)]);
        assert_eq!(change(&mut register, advance(2)), Ok(3));
        change(&mut register, create("y")).unwrap();
        let (x, y) = ((2, 3), (4, 5));
        let with = |(id, entries): (u32, u32), state| (id, entries, state);
        assert_eq!(states(&register), [with(x, IndexState::DeleteOnly), with(y, IndexState::Announced)]);
        assert_eq!(change(&mut register, advance(4)), Ok(5));
        let building = IndexState::Building { since: 5 };
        assert_eq!(states(&register), [with(x, building), with(y, IndexState::DeleteOnly)]);
        let before = register.clone();
        change(&mut register, end(1)).unwrap_err();
        change(&mut register, advance(4)).unwrap_err();
        assert_eq!(register, before);
        change(&mut register, end(0)).unwrap();
        assert_eq!(states(&register), [with(x, IndexState::Public), with(y, IndexState::DeleteOnly)]);
        let drop = |index: &str| CatalogChange::DropIndex { table: "t".into(), index: index.into() };
        change(&mut register, drop("x")).unwrap();
        change(&mut register, drop("y")).unwrap();
        change(&mut register, drop("x")).unwrap_err();
        assert_eq!(states(&register), [with(x, IndexState::Withdrawn), with(y, IndexState::Leaving)]);
        change(&mut register, create("x")).unwrap();
        assert_eq!(change(&mut register, advance(9)), Ok(10));
        let again = (6, 7);
        assert_eq!(states(&register), [with(x, IndexState::Leaving), with(again, IndexState::DeleteOnly)]);
        assert_eq!(change(&mut register, advance(10)), Ok(11));
        assert_eq!(states(&register), [with(again, IndexState::Building { since: 11 })]);
    }

    #[test]
    fn the_catalog_stays_below_its_bound() {
        let mut register = Register::default();
        let large = |name: String| {
            let mut large = table(&name);
            let columns = (0..900).map(|n| Column::new(format!("{n:0>250}"), ColumnType::I64));
            large.columns.extend(columns);
            CatalogChange::CreateTable(large)
        };
        let mut count = 0;
        let refused = loop {
            match change(&mut register, large(format!("t{count}"))) {
                Ok(_) => count += 1,
                Err(error) => break error,
            }
        };
        assert_eq!(refused.code, ErrorCode::TooMany);
        assert!(count > 60 && register.catalog().tables.len() == count, "{count}");
        assert!(register.encode().len() <= CATALOG_BYTES_MAX + 4096);
    }

    #[test]
    fn a_config_may_change_timing_but_not_placement() {
        let mut register = Register::default();
        let first = config(2, &[11, 12]);
        let apply = |register: &mut Register, config: &ClusterConfig| match register
            .apply(Command::Config(Box::new(config.clone())))
        {
            Applied::Config(result) => result,
            other => panic!("{other:?}"),
        };
        assert_eq!(apply(&mut register, &first), Ok(()));
        // Before there is data, all but the name and the management nodes may change.
        assert_eq!(apply(&mut register, &config(2, &[11, 12, 13, 14])), Ok(()));
        assert_eq!(apply(&mut register, &first), Ok(()));
        let first_view = view("1 r1: 11a=up 12a=up");
        let command = Command::View { predecessor: ViewNumber(0), view: first_view };
        assert_eq!(register.apply(command), Applied::View(true));
        let slower = ClusterConfig { failure_ms: 900, ..first.clone() };
        assert_eq!(apply(&mut register, &slower), Ok(()));
        assert_eq!(register.config(), Some(&slower));
        for (config, what) in [
            (config(2, &[11, 13]), "the ids of the data nodes"),
            (config(1, &[11, 12]), "the number of replicas"),
            (ClusterConfig { name: "b".into(), ..first.clone() }, "the cluster's name is 'local'"),
        ] {
            let refusal = apply(&mut register, &config).unwrap_err();
            assert!(refusal.starts_with(what), "{refusal}");
        }
        assert_eq!(register.config(), Some(&slower));
    }

    #[test]
    fn what_was_set_counts_for_more_than_any_file() {
        let mut register = Register::default();
        let set =
            |key: &str, value: &str, version| Command::Set { key: key.into(), value: value.into(), version };
        assert_eq!(
            register.apply(set("flush_ms", "7", 1)),
            Applied::Set(Err("there is no config yet".into()))
        );
        let file = config(2, &[11, 12]);
        register.apply(Command::Config(Box::new(file.clone())));
        assert_eq!(register.apply(set("lease_ms", "400", 5)), Applied::Set(Ok(())));
        assert_eq!(register.config(), Some(&ClusterConfig { lease_ms: 400, version: 5, ..file.clone() }));
        assert!(register.goes_by(&file) && register.is_set("lease_ms") && !register.is_set("flush_ms"));
        let before = register.clone();
        assert!(!register.apply(set("lease_ms", "600", 6)).is_done(), "it is longer than failure_ms");
        assert_eq!(register, before);
        let other = ClusterConfig { lease_ms: 300, flush_ms: 7, version: 8, ..file.clone() };
        assert!(!register.goes_by(&other));
        assert!(register.apply(Command::Config(Box::new(other))).is_done());
        assert_eq!(
            register.config(),
            Some(&ClusterConfig { lease_ms: 400, flush_ms: 7, version: 8, ..file.clone() })
        );
        // What does not go together with it is refused, with the reason.
        let shorter = ClusterConfig { failure_ms: 300, ..file };
        let Applied::Config(Err(reason)) = register.apply(Command::Config(Box::new(shorter))) else {
            panic!()
        };
        let expected = "conflict with settings made by `twofold config set` (lease_ms): `failure_ms` is 300; it must be at least lease_ms = 400";
        assert_eq!(reason, expected);
    }

    #[test]
    fn a_snapshot_is_all_there_is() {
        let mut register = Register::default();
        register.apply(Command::Config(Box::new(config(2, &[11, 12]))));
        register.apply(Command::View { predecessor: ViewNumber(0), view: view("1 r1: 11a=up 12a=up") });
        register.apply(Command::View { predecessor: ViewNumber(1), view: view("2 r1: 11a=up") });
        change(&mut register, CatalogChange::CreateTable(table("x"))).unwrap();
        register.apply(Command::View { predecessor: ViewNumber(2), view: view("3 r1: -") });
        let members = view("0 r0: 11b=up").members;
        let restarted = register.view().restarted(Epoch::new(1, 7), members);
        let restart = |at_ms| Command::Restart { predecessor: ViewNumber(3), view: restarted.clone(), at_ms };
        assert_eq!(register.apply(restart(5)), Applied::View(true));
        assert_eq!(register.apply(restart(6)), Applied::View(false));
        let expected = SystemRestart { at_ms: 5, restart: 2, epoch: Some(Epoch::new(1, 7)) };
        assert_eq!(register.system_restart(), Some(&expected), "a void entry restarts nothing");
        register.note(7, Event::news("something"));
        register.assert_snapshot_is_whole();
        assert!(Register::decode(b"nonsense").is_err());
    }

    #[test]
    fn no_view_comes_before_the_config() {
        let mut register = Register::default();
        let command = Command::View { predecessor: ViewNumber(0), view: view("1 r1: 11a=up") };
        assert_eq!(register.apply(command), Applied::View(false));
    }
}

//! A worker: the machine of one thread of a data node. It alone owns its fragments and their locks, coordinates
//! transactions, and is primary or replica of its partitions. How its parts play together is in
//! `docs/internals/transactions.md` and `docs/internals/membership.md`.
//!
//! | module | what it does |
//! |---|---|
//! | `peers` | what comes over the links |
//! | `ahead` | prefetching |
//! | `key_requests` | runs of key reads and single-row autocommit writes |
//! | `batch` | batches of such writes, and their promotion to write sets |
//! | `client` | requests of clients: reads, independent writes, questions about outcomes |
//! | `scan` | steps of scans, by partition or by index |
//! | `query_scan` | steps of query scans |
//! | `coordinator` | the TC: statements, Prepare, decision |
//! | `local` | what a transaction has here |
//! | `query` | the local handler: operations under locks, pending versions |
//! | `lock_wait` | statements that wait, and their timeouts |
//! | `deadlock` | deadlock detection |
//! | `unwind` | undoing statements and releasing locks |
//! | `pacing` | the limit on the work of one event-loop iteration |
//! | `apply` | large write sets, applied in slices |
//! | `snapshot` | pins, seals and reads of snapshots |
//! | `memory` | whether a write fits in `data_memory` and `transaction_memory` |
//! | `eviction` | deleting the least recently used rows of cache tables |
//! | `cold` | disk tables |
//! | `ranges` | range locks |
//! | `metadata_locks` | the order of SQL statements and schema changes |
//! | `locking_scan` | scan steps that report locked and uncommitted rows |
//! | `release` | key locks that end or weaken before their transaction |
//! | `constraints` | CHECK constraints, and the key changes that concern foreign keys |
//! | `foreign_keys` | the TC's queue of parent locks and referential actions |
//! | `children` | searches for the child rows of a removed parent key |
//! | `participant` | Prepare and decision at the primary of a partition |
//! | `replication` | write sets and decisions on their way to the replicas, and there |
//! | `outcome` | what became of whom, and questions of those in doubt |
//! | `takeover` | a new view: who serves what, reconciling |
//! | `copy` | partitions copied to a joining node |
//! | `moves` | partitions that move between node groups |
//! | `steps` | progress in a step of a topology change |
//! | `reclaim` | freeing the partitions that have moved away |
//! | `usage` | measuring partitions |
//! | `redis` | Redis commands, watched keys, and the sweeper of unused pages |
//! | `redo` | what it logs, its checkpoint, loading |
//! | `stream` | catalog marks, and the requests of change streams |
//! | `stamps` | the stamps of active-active tables |
//! | `enter` | unique indexes that come to tables with rows |
//! | `epoch` | what the worker is done with; housekeeping |
//! | `inspect` | what it tells people of itself |
//! | `observe` | what the simulator's checks need to see |
//! | `tables` | what it tells of each table in the metrics |

mod admission;
mod ahead;
mod backlog;
mod cold;
mod context;
mod coordinator;
mod dispatch;
mod key_requests;
mod metrics;
#[cfg(feature = "mutations")]
mod observe;
mod participant;
mod read;
mod redis;
mod replica;
mod slab;
mod tasks;
#[cfg(test)]
mod tests;
mod upkeep;
mod write;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use twofold_proto::{
    config::ClusterConfig,
    error::Error,
    figure::Figure,
    format::ClusterVersion,
    ids::{Endpoint, Epoch, GroupId, Incarnation, NodeId, PartitionId, TransactionId, ViewNumber},
    links::{LinkEffect, LinkId, LinkInput, Linked, Links},
    machine::Machine,
    message::{Coordinator, Life},
    placement::{Groups, PartitionMap},
    time::{ClusterTime, Time},
    view::{MemberState, View},
};
use twofold_storage::{
    lock::{LockTable, Woken},
    range_lock::RangeLocks,
    store::Store,
};

#[cfg(feature = "mutations")]
pub use self::observe::{Observed, WaitEdge};
#[cfg(feature = "mutations")]
use self::replica::Part;
use self::{
    cold::Cold,
    context::{Action, Pacing, Peer, Waits},
    coordinator::{Coordinated, Entering},
    participant::{Local, LocalPartition, LockWaits, MetadataLocks, Statement, Wait},
    read::{CatalogMarks, Observer, QueryScans, Snapshots},
    redis::Redis,
    replica::{CopyIn, CopyOut, Disowned, Outcomes, Partition, Redo, Unapplied, WriteSet},
    slab::{Slab, SpareBuffers},
    tasks::Task,
    upkeep::{Eviction, Marker, Measurement, Moves, Purge, Reclaim, Steps, TICKS_MISSED, TableSums, Tables},
    write::Batches,
};
pub use self::{cold::SpillLimits, context::Pace, metrics::Counters};
use crate::{
    disk::{RowRead, ToDisk},
    local::{FromWorker, ToWorker, Word},
};

/// What happens to a worker.
#[derive(Clone, PartialEq, Debug)]
pub enum Input<'a> {
    /// To one of its links.
    Link(LinkInput<'a>),
    /// Its node tells it something.
    Node(ToWorker),
    /// The time it asked for has come.
    Timer,
}

/// What a worker wants done.
#[derive(Clone, PartialEq, Debug)]
pub enum Effect {
    /// About its links.
    Link(LinkEffect),
    /// Tell its node this.
    Node(FromWorker),
    /// Tell the disk this.
    Disk(ToDisk),
    /// Start these reads, and deliver their results as [`FromRowFiles::Read`](crate::disk::FromRowFiles::Read).
    ReadRows(Vec<RowRead>),
    /// Log this warning.
    Warn(String),
}

/// The machine of one thread of a data node.
#[derive(Debug)]
pub struct Worker {
    config: Arc<ClusterConfig>,
    own: Endpoint,
    life: Life,
    links: Links,
    peers: BTreeMap<LinkId, Peer>,
    /// Links to the workers of other members of the view.
    data_links: BTreeMap<Endpoint, LinkId>,
    view: Arc<View>,
    map: PartitionMap,
    groups: Groups,
    /// Its own one.
    group: Option<GroupId>,
    /// A partition of each worker that is the primary of any.
    spread: Vec<PartitionId>,
    state: Option<MemberState>,
    partitions: Vec<Partition>,
    /// Whether it serves each partition of which it is the primary, if that was asked since it changed.
    all_served: Option<bool>,
    store: Store,
    tables: Tables,
    /// The highest cluster version that the node knows.
    version: ClusterVersion,
    /// What the node was told of indexes: of which version they are built, and whether memory is short.
    indexes_told: (u64, bool),

    locks: LockTable,
    ranges: RangeLocks,
    metadata: MetadataLocks,
    woken: Woken,
    locals: Slab<Local>,
    local_ids: BTreeMap<TransactionId, u32>,
    /// Of all pending versions.
    pending_bytes: usize,
    /// Of those that may need more `data_memory` than the rows that they replace.
    reserved_bytes: usize,
    /// This worker's share of the setting.
    transaction_memory: usize,
    spare_images: SpareBuffers,
    pacing: Pacing,
    unapplied: Unapplied,
    /// Locks that are released in slices, with the slots of their transactions.
    releasing: VecDeque<(u32, LocalPartition)>,
    snapshots: Snapshots,
    /// Held for statements under way: for those that wait here, what they have yet to run and have found; the results of
    /// those of which it is the TC.
    statement_bytes: usize,
    /// Transactions that have lost what they had here, until their TCs have ended them; and why.
    refused: BTreeMap<TransactionId, (Coordinator, Error)>,
    lock_waits: LockWaits,
    write_sets: Slab<WriteSet>,
    batches: Batches,
    coordinated: BTreeMap<TransactionId, Coordinated>,
    /// Transactions that ended without their client's wish; it hears why with its next request.
    failed: BTreeMap<TransactionId, (Time, Error)>,
    disowned: Disowned,
    /// Clients that have too much to read; they go at the end of the step.
    unread: BTreeSet<LinkId>,
    waits: Waits,
    /// Up to which view the disk knows them, and the newest one that has dropped a buddy whom commits counted.
    remembered: ViewNumber,
    bereaved: ViewNumber,
    /// Write sets that all replicas have which this view counts, and that wait for the disk to know it.
    unremembered: Vec<Action>,
    outcomes: Outcomes,
    observers: BTreeMap<u64, Observer>,
    next_ticket: u64,
    query_scans: QueryScans,
    copies: Vec<CopyOut>,
    copy_in: CopyIn,
    moves: Moves,
    steps: Steps,
    reclaim: Reclaim,
    measurement: Option<Measurement>,
    redis: Redis,
    redo: Redo,
    marks: CatalogMarks,
    tasks: VecDeque<Task>,
    epoch: Epoch,
    complete: Epoch,
    time: ClusterTime,
    /// Open transactions, as TC or as primary, by the epoch in which Prepare was sent.
    open_epochs: BTreeMap<Epoch, u32>,
    marker: Marker,
    /// When the last tick was.
    ticked: Time,
    lease_until: Time,
    now: Time,
    /// Lives that a view has dropped from the group and that may still hold a lease; those that hold none.
    unfenced: BTreeSet<Life>,
    fenced: BTreeSet<Life>,
    /// The lives of the view that the partitions' primaries were chosen by.
    known_lives: BTreeMap<NodeId, Incarnation>,
    seal_all: bool,
    scratch: Vec<u8>,
    purge: Purge,
    eviction: Eviction,
    cold: Cold,
    /// How many it has begun that no client has asked for.
    own_transactions: u64,
    entering: Entering,
    /// What was told of each table last.
    table_sums: RefCell<TableSums>,
    /// For the simulator: how many write sets it has confirmed; by partition, the last one's number, and under which view.
    #[cfg(feature = "mutations")]
    confirmed: (u64, BTreeMap<PartitionId, (u64, ViewNumber)>),
    #[cfg(feature = "mutations")]
    observed: Observed,
    effects: Vec<Effect>,
    counters: Counters,
    #[cfg(feature = "mutations")]
    mutation: Option<crate::mutation::Mutation>,
}

impl Worker {
    /// The worker of this endpoint, in this life of its node. `data_memory`: bytes for its rows and indexes.
    pub fn new(
        config: Arc<ClusterConfig>,
        own: Endpoint,
        incarnation: Incarnation,
        data_memory: u64,
    ) -> Worker {
        let life = Life { node: own.node, incarnation };
        let partitions = usize::from(config.partitions);
        Worker {
            links: Links::new(own, incarnation, &config.name),
            own,
            life,
            peers: BTreeMap::new(),
            data_links: BTreeMap::new(),
            view: Arc::default(),
            map: PartitionMap::default(),
            groups: Groups::new(&config),
            group: None,
            spread: Vec::new(),

            state: None,
            partitions: (0..partitions).map(|_| Partition::default()).collect(),
            all_served: None,
            store: Store::new(config.partitions, data_memory),
            tables: Tables::default(),
            version: ClusterVersion::default(),
            indexes_told: (0, false),

            locks: LockTable::new(),
            ranges: RangeLocks::default(),
            metadata: MetadataLocks::default(),
            woken: Woken::default(),
            locals: Slab::default(),
            local_ids: BTreeMap::new(),
            pending_bytes: 0,
            reserved_bytes: 0,
            transaction_memory: config.transaction_memory as usize,
            spare_images: Default::default(),
            pacing: Default::default(),
            unapplied: Default::default(),
            releasing: VecDeque::new(),
            snapshots: Default::default(),
            statement_bytes: 0,
            refused: BTreeMap::new(),
            lock_waits: Default::default(),
            write_sets: Slab::default(),
            batches: Default::default(),
            coordinated: BTreeMap::new(),
            failed: BTreeMap::new(),
            disowned: Disowned::default(),
            unread: BTreeSet::new(),
            waits: Waits::default(),
            remembered: ViewNumber::default(),
            bereaved: ViewNumber::default(),
            unremembered: Vec::new(),
            outcomes: Outcomes::default(),
            observers: BTreeMap::new(),
            next_ticket: 1,
            query_scans: QueryScans::default(),
            copies: Vec::new(),
            copy_in: CopyIn::default(),
            moves: Default::default(),
            steps: Default::default(),
            reclaim: Default::default(),
            measurement: None,
            redis: Redis::new(incarnation, own.worker),
            redo: Redo::default(),
            marks: Default::default(),
            tasks: VecDeque::new(),
            epoch: Epoch::default(),
            complete: Epoch::default(),
            time: ClusterTime::default(),
            open_epochs: BTreeMap::new(),
            marker: Marker::default(),
            ticked: Time::default(),
            lease_until: Time::default(),
            now: Time::default(),
            unfenced: BTreeSet::new(),
            fenced: BTreeSet::new(),
            known_lives: BTreeMap::new(),
            seal_all: false,
            scratch: Vec::new(),
            purge: Purge::default(),
            eviction: Default::default(),
            cold: Default::default(),
            own_transactions: 0,
            entering: Entering::default(),
            table_sums: RefCell::default(),
            #[cfg(feature = "mutations")]
            confirmed: Default::default(),
            #[cfg(feature = "mutations")]
            observed: Observed::default(),
            effects: Vec::new(),
            counters: Counters::default(),
            #[cfg(feature = "mutations")]
            mutation: None,
            config,
        }
    }

    /// What it has done.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Its rows.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The view that it has adopted.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// The version of the catalog that it has adopted. For the simulator.
    pub fn catalog_version(&self) -> u64 {
        self.tables.catalog_version()
    }

    /// The newest epoch that it knows to be complete.
    pub fn complete_epoch(&self) -> Epoch {
        self.complete
    }

    /// Whether nothing is under way: no loading, transaction, lock, write set, question, copy or snapshot. For the simulator.
    pub fn is_idle(&self) -> bool {
        self.redo.loaded
            && self.locals.is_empty()
            && self.write_sets.is_empty()
            && self.batches.is_empty()
            && self.coordinated.is_empty()
            && self.copies.is_empty()
            && self.copy_in.is_idle()
            && self.reclaim.is_idle()
            && self.cold.fetches.len() == 0
            && self.tasks.is_empty()
            && self.pacing.is_idle()
            && !self.has_backlog()
            && self.snapshots.len() == 0
            && self.store.versions().bytes() == 0
            && self.locks.is_empty()
            && self.ranges.is_empty()
    }

    /// Whether it serves this partition as its primary, but for the lease. For the simulator.
    pub fn serves(&self, partition: PartitionId) -> bool {
        self.partitions[usize::from(partition.0)].serving
    }

    /// Whether it would serve this partition at this time, if nothing else came before. For the simulator.
    pub fn would_serve(&self, partition: PartitionId, now: Time) -> bool {
        self.serves(partition) && self.has_lease_at(now)
    }

    /// How many write sets it has confirmed. For the simulator.
    #[cfg(feature = "mutations")]
    pub fn confirmations(&self) -> u64 {
        self.confirmed.0
    }

    /// The number of the newest write set of a partition that this worker has seen. For the simulator.
    pub fn newest_number(&self, partition: PartitionId) -> u64 {
        self.partitions[usize::from(partition.0)].number
    }

    /// The write set of a partition that was confirmed here last, if that was under the newest view, and who has to have
    /// it. For the simulator.
    #[cfg(feature = "mutations")]
    pub fn confirmed_at(
        &self,
        partition: PartitionId,
    ) -> Option<(u64, impl Iterator<Item = (Endpoint, Incarnation)>)> {
        let state = &self.partitions[usize::from(partition.0)];
        let &(number, view) = self.confirmed.1.get(&partition)?;
        let links = state.replicas(Part::Counts).filter_map(|link| self.links.get(link));
        let replicas = links.map(|link| (link.peer(), link.incarnation()));
        (view == self.view.number && state.serving).then_some((number, replicas))
    }

    /// Switches a deliberate fault on, for the tests of the checkers.
    #[cfg(feature = "mutations")]
    pub fn set_mutation(&mut self, mutation: Option<crate::mutation::Mutation>) {
        self.mutation = mutation;
        if self.mutated(crate::mutation::Mutation::SkipIndexAtUpdate) {
            self.store.skip_index_at_update();
        }
        if self.mutated(crate::mutation::Mutation::AskUnbuiltIndex) {
            self.store.answer_by_unbuilt_indexes();
        }
        self.store.versions_mut().skips_entries =
            self.mutated(crate::mutation::Mutation::ForgetVersionEntries);
        self.store.versions_mut().skips_deleted = self.mutated(crate::mutation::Mutation::ForgetVersions);
    }

    fn step_node(&mut self, input: ToWorker) {
        match input {
            ToWorker::View(view) => self.adopt_view(view),
            ToWorker::Catalog(catalog) => self.adopt_catalog(&catalog),
            ToWorker::Config { config, data_memory } => {
                self.config = config;
                self.drop_removed_clients();
                self.store.set_data_memory(data_memory);
                self.divide_memory();
            }
            ToWorker::Version(version) => {
                self.version = version;
                self.find_redis_databases();
                self.find_caches();
                // Older workers neither forward deadlock probes nor yield locks.
                if version >= ClusterVersion::V6 {
                    self.locks.grant_in_arrival_order();
                }
            }
            ToWorker::Remembered(view) => self.on_remembered(view),
            ToWorker::Lease(until) => self.lease_until = until,
            ToWorker::Fenced(life) => {
                self.fenced.insert(life);
                if self.unfenced.remove(&life) {
                    self.try_serve_all();
                }
            }
            ToWorker::Epoch { epoch, complete, durable, wanted, congested, time } => {
                self.written(durable, wanted, congested);
                self.on_epoch(epoch, complete, time);
                self.report_step();
            }
            ToWorker::Measure => {
                self.measurement = Some(Default::default());
                self.continue_measurement();
            }
            ToWorker::Disk(message) => self.on_disk(message),
            ToWorker::AreYouThere(question) => {
                self.report_epoch();
                self.tell_node(Word::Alive(question));
                if self.now.since(self.ticked) > self.config.epoch() * TICKS_MISSED {
                    self.tick();
                }
            }
        }
    }
}

impl Machine for Worker {
    type Input<'a> = Input<'a>;
    type Effect = Effect;

    fn step(&mut self, now: Time, input: Input<'_>, effects: &mut Vec<Effect>) {
        self.now = self.now.max(now);
        std::mem::swap(&mut self.effects, effects);
        match input {
            Input::Link(input) => self.step_link(input),
            Input::Node(input) => {
                self.step_node(input);
                self.mark_catalog();
            }
            Input::Timer => {
                self.on_timer();
                self.run_backlog();
                self.run_tasks();
                self.run_queued_queries();
            }
        }
        self.run_tasks();
        while let Some(client) = self.unread.pop_first() {
            self.counters.clients_dropped += 1;
            self.drop_client(client);
            self.run_tasks();
        }
        self.hasten();
        std::mem::swap(&mut self.effects, effects);
    }

    fn next_timeout(&self) -> Option<Time> {
        if self.query_scans.has_queued() || self.has_backlog() {
            return Some(self.now);
        }
        self.lock_waits.next_deadline()
    }

    fn figures(&self, tell: &mut dyn FnMut(Figure)) {
        self.counters.figures().into_iter().for_each(&mut *tell);
        let mut gauge = |name, help, value| tell(Figure::gauge("worker", name, help, value));
        let serves = self.partitions.iter().filter(|partition| partition.serving).count();
        let has = self.map.partitions_at(self.own).count();
        let longest = self.coordinated.values().map(|transaction| self.now.since(transaction.began)).max();
        gauge("rows", "Rows of all tables, as primary or replica", self.store.rows());
        gauge(
            "used_bytes",
            "Memory used by rows and indexes, without the row cache",
            self.store.resident_bytes(),
        );
        gauge("cache_bytes", "Memory of the rows of cache tables", self.eviction.cache_bytes);
        gauge("data_memory_bytes", "Memory limit for rows and indexes", self.store.data_memory());
        gauge("pending_bytes", "Size of the pending writes of open transactions", self.pending_bytes as u64);
        gauge(
            "transaction_bytes",
            "Memory of the locks and pending writes of open transactions",
            self.transaction_bytes() as u64,
        );
        gauge("snapshots", "Open snapshots", self.snapshots.len() as u64);
        gauge(
            "snapshot_bytes",
            "Memory of the row versions retained for snapshots",
            self.store.versions().bytes() as u64,
        );
        gauge("statement_bytes", "Memory held by in-flight statements", self.statement_bytes as u64);
        gauge("partitions", "Partitions with a replica on this worker", has as u64);
        gauge("partitions_served", "Partitions served by this worker as primary", serves as u64);
        gauge("coordinated", "Open transactions coordinated by this worker", self.coordinated.len() as u64);
        let longest = longest.map_or(0, |longest| longest.as_millis() as u64);
        gauge(
            "longest_transaction_ms",
            "Age of the oldest open transaction coordinated by this worker",
            longest,
        );
        gauge(
            "transactions",
            "Open transactions in which this worker participates",
            self.locals.len() as u64,
        );
        gauge(
            "write_sets",
            "Prepared, undecided write sets, as primary or replica",
            (self.write_sets.len() + self.batches.len()) as u64,
        );
        gauge("locks", "Locked keys", self.locks.len() as u64);
        gauge("range_locks", "Locked row ranges", self.ranges.len() as u64);
        gauge("waiting_reads", "Reads waiting for a commit decision", self.observers.len() as u64);
        gauge("outcomes", "Transaction outcomes retained for status queries", self.outcomes.len() as u64);
        gauge(
            "reply_bytes",
            "Size of the results retained with transaction outcomes",
            self.outcomes.reply_bytes() as u64,
        );
        gauge("view", "Current membership view number", self.view.number.counter());
        gauge("epoch", "Current epoch", self.epoch.counter());
        gauge("complete_epoch", "Latest known complete epoch", self.complete.counter());
        self.table_figures(tell);
        self.disk_table_figures(tell);
    }

    fn check(&self) {
        self.locks.check();
        self.ranges.check();
        for slot in self.metadata.slots() {
            assert!(
                self.locals.get(slot).is_some_and(|local| !local.has_ended),
                "metadata locks of slot {slot}"
            );
        }
        self.check_query_scans();
        assert!(!self.store.has_accesses(), "a reader of disk tables was not finished");
        self.store.versions().check();
        let partitions = self.locals.iter().flat_map(|(_, local)| local.partitions.iter());
        let partitions = partitions.chain(self.releasing.iter().map(|(_, here)| here));
        let sums = partitions.fold(self.batches.check(), |(bytes, reserved), here| {
            (bytes + here.bytes as usize, reserved + here.reserved as usize)
        });
        assert_eq!(sums, (self.pending_bytes, self.reserved_bytes), "bytes of pending versions");
        assert!(self.tasks.is_empty(), "tasks are left: {:?}", self.tasks);
        assert!(self.complete <= self.epoch, "complete {:?} is ahead of {:?}", self.complete, self.epoch);
        for (slot, write_set) in self.write_sets.iter() {
            let is_listed = self.unapplied_in(write_set.header.partition).any(|other| other == slot);
            assert!(is_listed, "a write set is not in its partition's list: {write_set:?}");
        }
        let waiting = self.locals.iter().filter_map(|(_, local)| local.statement.as_ref());
        let held = waiting.map(Statement::held).sum::<usize>() + self.coordinated_bytes();
        assert_eq!(held, self.statement_bytes, "bytes held for statements");
        for (&ticket, observer) in &self.observers {
            if let Observer::Statement { slot, transaction, .. } = observer {
                let local = self.locals.get(*slot).filter(|local| local.id == *transaction);
                let wait = local.and_then(|local| local.statement.as_ref()?.wait());
                assert_eq!(wait, Some(Wait::Decision(ticket)), "{observer:?} waits for nothing");
            }
        }
        let nothing_open = self.open_requests() == 0;
        for peer in self.peers.values() {
            if let Peer::Client(client) = peer {
                assert!(client.open == 0 || !nothing_open, "open of {:?}: {}", client.session, client.open);
            }
        }
        for (transaction, slot) in &self.local_ids {
            assert!(self.locals.get(*slot).is_some_and(|local| local.id == *transaction), "{transaction:?}");
        }
    }
}

impl Linked for Worker {
    fn link_input(input: LinkInput<'_>) -> Input<'_> {
        Input::Link(input)
    }

    fn link_effect(effect: Effect) -> Result<LinkEffect, Effect> {
        match effect {
            Effect::Link(effect) => Ok(effect),
            other => Err(other),
        }
    }

    fn links(&mut self) -> &mut Links {
        &mut self.links
    }

    fn end_turn(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.now = self.now.max(now);
        std::mem::swap(&mut self.effects, effects);
        self.query_scans.end_turn();
        self.store.record_reads();
        self.pacing.end_turn();
        let all = std::mem::take(&mut self.seal_all);
        self.links.seal(self.epoch, all);
        std::mem::swap(&mut self.effects, effects);
    }
}

//! A worker: the machine of one thread of a data node. It alone owns its fragments and their locks, coordinates
//! transactions, and is primary or replica of its partitions. The protocols are in `docs/internals/transactions.md` and
//! `docs/internals/membership.md`.
//!
//! A worker consists of *parts*, whose fields are private to their modules, and a `Context` that they share. A part's methods borrow
//! the context, and name any other part that they need as an argument. Only a flow that runs through many parts is a method of
//! [`Worker`]; it stands in the module of the part whose fields it uses.
//!
//! | module | responsibility |
//! |---|---|
//! | `context` | clocks, store, links, peers, pacing and memory accounts |
//! | `dispatch`, `key_requests`, `ahead` | frames, their messages, runs of key requests, and prefetching for them |
//! | `access` | checking the messages of clients with restricted certificates |
//! | `admission` | refusing requests under load |
//! | `tasks`, `backlog` | work that is left to the end of a step, or to a later event-loop iteration |
//! | `coordinator` | the TC: statements, Prepare and the decision |
//! | `participant` | transactions at their primaries: locks, waits and pending versions |
//! | `write` | write plans, the path of one write, and batches |
//! | `replica` | views, partitions, write sets, outcomes, takeover, copying and redo |
//! | `read` | key reads, scans, snapshots, direct reads and the change stream |
//! | `redis` | Redis commands, watched keys, and the sweeper of unused pages |
//! | `cold` | disk tables |
//! | `upkeep` | the catalog, ticks, expiry, eviction, partition moves, failed API nodes and reports |
//! | `metrics`, `observe` | counters and gauges, and what the simulator's checks need to see |

mod access;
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

use std::{cell::RefCell, sync::Arc};

use twofold_proto::{
    access::Grant,
    catalog::Definitions,
    config::ClusterConfig,
    error::Error,
    figure::Figure,
    ids::{Endpoint, Incarnation, PartitionId},
    link::{
        Hello,
        links::{LinkEffect, LinkInput, Linked, Links},
    },
    machine::Machine,
    time::Time,
    view::View,
};
use twofold_storage::store::Store;

#[cfg(feature = "mutations")]
pub use self::observe::{Observed, WaitEdge};
#[cfg(feature = "mutations")]
use self::replica::Part;
use self::{
    access::Access,
    cold::Cold,
    context::{CommitOrder, Context},
    coordinator::CoordinatorState,
    participant::ParticipantState,
    read::{CatalogMarks, Observers, QueryScans, Snapshots},
    redis::Redis,
    replica::{Closing, Copies, Disowned, Redo, Safety, Takeover, WriteSets},
    upkeep::{
        ApiNodes, Eviction, Idleness, Marker, Measuring, Moves, Purge, Reclaim, Steps, TableSums, Ticker,
    },
    write::Batches,
};
pub use self::{
    cold::SpillLimits,
    context::{NodeEpoch, Pace},
    metrics::Counters,
};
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
    cx: Context,
    access: Access,
    coordinator: CoordinatorState,
    participant: ParticipantState,
    batches: Batches,
    write_sets: WriteSets,
    disowned: Disowned,
    takeover: Takeover,
    copies: Copies,
    redo: Redo,
    closing: Closing,
    safety: Safety,
    observers: Observers,
    snapshots: Snapshots,
    query_scans: QueryScans,
    marks: CatalogMarks,
    redis: Redis,
    cold: Cold,
    ticker: Ticker,
    marker: Marker,
    purge: Purge,
    eviction: Eviction,
    moves: Moves,
    steps: Steps,
    reclaim: Reclaim,
    measuring: Measuring,
    idleness: Idleness,
    api_nodes: ApiNodes,
    table_sums: RefCell<TableSums>,
}

impl Worker {
    /// The worker of this endpoint, in this life of its node. `data_memory`: bytes for its rows and indexes.
    pub fn new(
        config: Arc<ClusterConfig>,
        own: Endpoint,
        incarnation: Incarnation,
        data_memory: u64,
    ) -> Worker {
        Worker {
            cx: Context::new(config, own, incarnation, data_memory),
            access: Access::default(),
            coordinator: CoordinatorState::default(),
            participant: ParticipantState::default(),
            batches: Batches::default(),
            write_sets: WriteSets::default(),
            disowned: Disowned::default(),
            takeover: Takeover::default(),
            copies: Copies::default(),
            redo: Redo::default(),
            closing: Closing::default(),
            safety: Safety::default(),
            observers: Observers::default(),
            snapshots: Snapshots::default(),
            query_scans: QueryScans::default(),
            marks: CatalogMarks::default(),
            redis: Redis::new(incarnation, own.worker),
            cold: Cold::default(),
            ticker: Ticker::default(),
            marker: Marker::default(),
            purge: Purge::default(),
            eviction: Eviction::default(),
            moves: Moves::default(),
            steps: Steps::default(),
            reclaim: Reclaim::default(),
            measuring: Measuring::default(),
            idleness: Idleness::default(),
            api_nodes: ApiNodes::default(),
            table_sums: RefCell::default(),
        }
    }

    /// What it has done.
    pub fn counters(&self) -> &Counters {
        &self.cx.counters
    }

    /// Its rows.
    pub fn store(&self) -> &Store {
        &self.cx.store
    }

    /// The view that it has adopted.
    pub fn view(&self) -> &View {
        self.cx.membership.view()
    }

    /// The version of the catalog that it has adopted. For the simulator.
    pub fn catalog_version(&self) -> u64 {
        self.cx.tables.catalog_version()
    }

    /// Whether nothing is under way: no loading, transaction, lock, write set, question, copy or snapshot. For the simulator.
    pub fn is_idle(&self) -> bool {
        self.redo.is_loaded()
            && self.access.is_idle()
            && self.participant.is_idle()
            && self.write_sets.is_empty()
            && self.batches.is_empty()
            && self.coordinator.is_empty()
            && self.copies.is_idle()
            && self.reclaim.is_idle()
            && self.cold.waiters() == 0
            && self.cx.tasks.is_empty()
            && self.cx.pacing.is_idle()
            && !self.has_backlog()
            && self.snapshots.len() == 0
            && self.cx.store.versions().bytes() == 0
    }

    /// Whether it serves this partition as its primary, but for the lease. For the simulator.
    pub fn serves(&self, partition: PartitionId) -> bool {
        self.cx.partitions.serves(partition)
    }

    /// Whether it would serve this partition at this time, if nothing else came before. For the simulator.
    pub fn would_serve(&self, partition: PartitionId, now: Time) -> bool {
        self.cx.partitions.serves(partition) && self.cx.has_lease_at(now)
    }

    /// How many write sets it has confirmed. For the simulator.
    #[cfg(feature = "mutations")]
    pub fn confirmations(&self) -> u64 {
        self.cx.confirmed.0
    }

    /// The number of the newest write set of a partition that this worker has seen. For the simulator.
    pub fn newest_number(&self, partition: PartitionId) -> u64 {
        self.cx.partitions[partition].number
    }

    /// The write set of a partition that was confirmed here last, if that was under the newest view, and who has to have
    /// it. For the simulator.
    #[cfg(feature = "mutations")]
    pub fn confirmed_at(
        &self,
        partition: PartitionId,
    ) -> Option<(u64, impl Iterator<Item = (Endpoint, Incarnation)>)> {
        let state = &self.cx.partitions[partition];
        let &(number, view) = self.cx.confirmed.1.get(&partition)?;
        let links = state.replicas(Part::Counts).filter_map(|link| self.cx.links.get(link));
        let replicas = links.map(|link| (link.peer(), link.incarnation()));
        (view == self.cx.membership.view().number && state.serving).then_some((number, replicas))
    }

    /// Switches a deliberate fault on, for the tests of the checkers.
    #[cfg(feature = "mutations")]
    pub fn set_mutation(&mut self, mutation: Option<crate::mutation::Mutation>) {
        self.cx.mutation = mutation;
        if self.cx.mutated(crate::mutation::Mutation::SkipIndexAtUpdate) {
            self.cx.store.skip_index_at_update();
        }
        if self.cx.mutated(crate::mutation::Mutation::AskUnbuiltIndex) {
            self.cx.store.answer_by_unbuilt_indexes();
        }
        self.cx.store.versions_mut().skips_entries =
            self.cx.mutated(crate::mutation::Mutation::ForgetVersionEntries);
        self.cx.store.ignore_removals(self.cx.mutated(crate::mutation::Mutation::OptimisticIgnoresRemovals));
        self.cx.store.versions_mut().skips_deleted =
            self.cx.mutated(crate::mutation::Mutation::ForgetVersions);
    }

    fn step_node(&mut self, input: ToWorker) {
        match input {
            ToWorker::View(view) => self.adopt_view(view),
            ToWorker::Catalog(catalog) => self.adopt_catalog(&self.cx.tables.catalog().replaced_by(&catalog)),
            ToWorker::Config { config, data_memory } => {
                self.cx.config = config;
                self.drop_removed_clients();
                self.cx.store.set_data_memory(data_memory);
                self.cx.divide_memory();
            }
            ToWorker::Version(version) => {
                self.cx.version = version;
                self.safety.advance(&mut self.cx, self.redo.durable());
            }
            ToWorker::Remembered(view) => self.write_sets.on_remembered(&mut self.cx, view),
            ToWorker::Lease(until) => self.cx.membership.set_lease(until),
            ToWorker::Fenced(life) => self.on_fenced(life),
            ToWorker::Epoch { epoch, complete, durable, wanted, congested, time } => {
                if durable > self.redo.durable() {
                    self.coordinator.note_durable();
                }
                self.redo.written(&mut self.cx, durable, wanted, congested);
                self.safety.advance(&mut self.cx, durable);
                self.on_epoch(epoch, complete, time);
                self.report_step();
            }
            ToWorker::Measure => {
                self.measuring.begin();
                self.measuring.continue_measurement(&mut self.cx, &self.redo);
            }
            ToWorker::Disk(message) => self.on_disk(message),
            ToWorker::AreYouThere(question) => {
                self.snapshots.report_epoch(&mut self.cx);
                self.cx.tell_node(Word::Alive(question));
                self.tick_if_overdue();
            }
        }
    }
}

impl Worker {
    /// The same worker, sharing its epoch with the other workers of its node. Snapshots rely on that to show commits in their order.
    #[must_use]
    pub fn with_node_epoch(mut self, epoch: Arc<dyn NodeEpoch>) -> Worker {
        self.cx.commit_order = CommitOrder::new(epoch);
        self
    }

    /// Like a step with [`ToWorker::Catalog`], without a comparison of every table.
    pub fn adopt_definitions(&mut self, now: Time, catalog: &Definitions, effects: &mut Vec<Effect>) {
        self.begin_step(now, effects);
        self.adopt_catalog(catalog);
        self.marks.mark_catalog(&mut self.cx, &mut self.redo);
        self.end_step(effects);
    }

    #[inline]
    fn begin_step(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.advance_clocks(now);
        std::mem::swap(&mut self.cx.effects, effects);
    }

    #[inline]
    fn advance_clocks(&mut self, now: Time) {
        self.cx.now = self.cx.now.max(now);
        self.cx.adopt_node_epoch();
        self.idleness.advance_time(&mut self.cx);
    }

    #[inline]
    fn end_step(&mut self, effects: &mut Vec<Effect>) {
        self.run_tasks();
        while let Some(client) = self.cx.peers.pop_unread() {
            self.cx.counters.clients_dropped += 1;
            self.drop_client(client);
            self.run_tasks();
        }
        self.hasten();
        if self.idleness.is_idle() {
            self.update_idleness(false);
        }
        std::mem::swap(&mut self.cx.effects, effects);
    }
}

impl Machine for Worker {
    type Input<'a> = Input<'a>;
    type Effect = Effect;

    fn step(&mut self, now: Time, input: Input<'_>, effects: &mut Vec<Effect>) {
        self.begin_step(now, effects);
        match input {
            Input::Link(input) => self.step_link(input),
            Input::Node(input) => {
                self.step_node(input);
                self.marks.mark_catalog(&mut self.cx, &mut self.redo);
            }
            Input::Timer => {
                self.on_timer();
                self.run_backlog();
                self.run_tasks();
                self.run_queued_queries();
            }
        }
        self.end_step(effects);
    }

    fn next_timeout(&self) -> Option<Time> {
        if self.query_scans.has_queued() || self.has_backlog() {
            return Some(self.cx.now);
        }
        self.participant.lock_waits().next_deadline()
    }

    fn figures(&self, tell: &mut dyn FnMut(Figure)) {
        self.report_figures(tell);
    }

    fn check(&self) {
        let (pending, reserved, held) = self.participant.check();
        let (batched, batched_reserved) = self.batches.check();
        let sums = (pending + batched, reserved + batched_reserved);
        assert_eq!(
            sums,
            (self.cx.memory.pending_bytes(), self.cx.memory.reserved_bytes()),
            "bytes of pending versions"
        );
        assert_eq!(
            held + self.coordinator.coordinated_bytes(),
            self.cx.memory.statement_bytes(),
            "bytes held for statements"
        );
        self.cx.partitions.check();
        self.write_sets.check_write_sets(&self.cx);
        self.query_scans.check_query_scans(&self.observers);
        assert!(!self.cx.store.has_accesses(), "a reader of disk tables was not finished");
        self.cx.store.versions().check();
        assert!(self.cx.tasks.is_empty(), "tasks are left: {:?}", self.cx.tasks);
        assert!(
            self.cx.complete <= self.cx.epoch,
            "complete {:?} is ahead of {:?}",
            self.cx.complete,
            self.cx.epoch
        );
        let nothing_open = self.open_requests() == 0;
        for (_, client) in self.cx.peers.clients() {
            assert!(client.open == 0 || !nothing_open, "open of {:?}: {}", client.session, client.open);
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
        &mut self.cx.links
    }

    fn restricted_hello(
        &mut self,
        now: Time,
        connection: u64,
        hello: &Hello,
        grant: Arc<Grant>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Error> {
        self.begin_step(now, effects);
        let admitted = self.admit_restricted(connection, hello, grant);
        self.end_step(effects);
        admitted
    }

    fn end_turn(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.cx.now = self.cx.now.max(now);
        std::mem::swap(&mut self.cx.effects, effects);
        self.close_epochs();
        self.query_scans.end_turn();
        self.cx.store.record_reads();
        self.cx.pacing.end_turn();
        let all = self.ticker.take_seal_all();
        self.cx.publish_epoch();
        self.cx.links.seal(self.cx.epoch, all);
        std::mem::swap(&mut self.cx.effects, effects);
    }
}

//! Pins, seals and reads of snapshots. See `docs/internals/snapshots.md`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    ids::{Epoch, IndexId, PartitionId, TableId, TableSet, ViewNumber},
    link::links::LinkId,
    message::{
        Kind, Optimistic, PinConf, PinReq, Pinned, RangeReq, ScanReq, SealReq, SnapshotReq, changes_through,
    },
    operation::{
        LockMode, OperationKind, OperationRef,
        evaluate::CurrentRow,
        metadata_lock::{Binding, MetadataRequest},
    },
    partition_set::PartitionSet,
    time::ClusterTime,
    view::MemberState,
    wire::{Malformed, Reader, Writer},
};
use twofold_storage::{
    fragment::row_tag,
    store::Store,
    versions::{AsOf, PinId},
};

use super::scan::{answer_changes, answer_scan};
use crate::{
    local::Word,
    worker::{Worker, context::Context, dispatch::MAX_EPOCH_LEAD, replica::Redo, upkeep::Reclaim},
};

/// Snapshots that one worker keeps for all clients.
const SNAPSHOTS_MAX: usize = 16_384;

/// The snapshot that a request reads.
#[derive(Clone, Copy, Debug)]
pub(in crate::worker) enum SnapshotRef {
    /// By its client's number for the pin.
    Pinned(u64),
    Optimistic(Optimistic),
}

/// The moment that a snapshot shows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    pub epoch: Epoch,
    pub time: ClusterTime,
    /// Whether the snapshot has no retained versions. Its reads must then [find no later change](check_unchanged).
    pub is_optimistic: bool,
}

impl Moment {
    /// Whether a read waits for an unapplied write set, because that is or may become part of the snapshot. The epoch of an optimistic
    /// snapshot can precede acknowledged commits, so its read also waits for those, unless it `has_waited` before.
    pub fn awaits(self, worker: &Worker, slot: u32, has_waited: bool) -> bool {
        let Some(write_set) = worker.write_sets.get(slot) else { return false };
        write_set.applying().map_or(write_set.header.stamp, |applying| applying.epoch) <= self.epoch
            || self.is_optimistic && !has_waited && worker.may_be_acknowledged(slot)
    }
}

/// Refuses the result of a read in an optimistic snapshot, if that has met a later change.
pub(super) fn check_unchanged(store: &Store, moment: Option<Moment>) -> Result<(), Error> {
    match moment.is_some_and(|moment| moment.is_optimistic) && store.has_met_change() {
        true => Err(Error::new(ErrorCode::SnapshotTooOld, "a row has changed since the snapshot began")),
        false => Ok(()),
    }
}

/// The versions of a table that a read uses.
pub(super) fn as_of(store: &Store, table: TableId, moment: Option<Moment>) -> AsOf<'_> {
    match moment {
        Some(Moment { epoch, is_optimistic: true, .. }) => store.unchanged_since(epoch),
        Some(Moment { epoch, .. }) => store.as_of(table, epoch),
        None => store.latest(),
    }
}

#[derive(Debug)]
struct Snapshot {
    pin: PinId,
    /// The view in which it was pinned. It reads each partition in the group that was primary then.
    view: ViewNumber,
    tables: TableSet,
    /// The version of the catalog when it was pinned.
    catalog: u64,
    /// The version of the catalog by which the client now chooses tables.
    client_catalog: u64,
    /// Set by the seal.
    moment: Option<Moment>,
}

/// The open snapshots. Each holds a pin on the row versions of the store, which it gives up when it is removed.
#[derive(Debug, Default)]
pub(in crate::worker) struct Snapshots {
    /// By client and its number for the pin.
    open: BTreeMap<(LinkId, u64), Snapshot>,
    /// By the ID of a table or index, the first catalog version whose snapshots can read it.
    readable_since: BTreeMap<u32, u64>,
    /// The tables that had hidden names in the last catalog.
    hidden: BTreeSet<TableId>,
    /// By table, the table of its large values. A snapshot of the first includes the second.
    parts: BTreeMap<TableId, TableId>,
    /// The newest epoch that the node is known to have seen.
    node_epoch: Epoch,
}

impl Snapshots {
    pub fn len(&self) -> usize {
        self.open.len()
    }

    pub fn has_hidden_tables(&self) -> bool {
        !self.hidden.is_empty()
    }

    pub fn note_node_epoch(&mut self, epoch: Epoch) {
        self.node_epoch = self.node_epoch.max(epoch);
    }

    pub fn on_pin(&mut self, cx: &mut Context, redo: &Redo, client: LinkId, request: PinReq) {
        let result = self.check_pin(cx, redo, &request).map(|()| {
            let newest = cx.epochs.newest_write().max(redo.restored());
            let owned = self.parts.iter().filter(|(table, _)| request.tables.may_contain(**table));
            let tables = request.tables.union(owned.map(|(_, parts)| *parts).collect());
            let pin = cx.store.versions_mut().pin(tables, newest);
            let snapshot = Snapshot {
                pin,
                view: request.view,
                tables,
                catalog: cx.tables.catalog_version(),
                client_catalog: request.catalog,
                moment: None,
            };
            self.unpin(cx, client, request.pin);
            self.open.insert((client, request.pin), snapshot);
            cx.commit_order.note_pin((client, request.pin), tables);
            cx.counters.pins += 1;
            Pinned { newest, epoch: cx.epoch, time: cx.time }
        });
        if let Some(link) = cx.client_link(client) {
            link.send_control(Kind::PinConf, &PinConf { pin: request.pin, result });
        }
    }

    /// Under the same view and a lease, no commit can have been acknowledged that neither this worker nor another one asked has seen.
    fn check_pin(&self, cx: &Context, redo: &Redo, request: &PinReq) -> Result<(), Error> {
        let node = cx.own.node;
        let (code, text) = if request.view != cx.membership.view().number {
            (
                ErrorCode::NotServing,
                format!("node {node} is in view {}, not {}", cx.membership.view().number, request.view),
            )
        } else if cx.membership.state() != Some(MemberState::Up) || !cx.has_lease() || !redo.is_loaded() {
            (ErrorCode::NotServing, format!("node {node} is not serving"))
        } else if cx.tables.catalog_version() < request.catalog {
            (ErrorCode::NotServing, format!("node {node} has not received the latest schema change"))
        } else if self.open.len() >= SNAPSHOTS_MAX {
            (ErrorCode::TooMany, format!("{SNAPSHOTS_MAX} snapshots are already open on node {node}"))
        } else {
            return Ok(());
        };
        Err(Error::new(code, text))
    }

    pub fn on_seal(&mut self, cx: &mut Context, client: LinkId, seal: SealReq) -> Result<(), Malformed> {
        let SealReq { pin, epoch, time, confirm } = seal;
        let snapshot = self.open.get_mut(&(client, pin)).ok_or(Malformed("SealReq: unknown pin"))?;
        if epoch.0 > cx.epoch.0 + MAX_EPOCH_LEAD || !cx.store.versions_mut().seal(snapshot.pin, epoch) {
            return Err(Malformed("SealReq: epoch"));
        }
        snapshot.moment = Some(Moment { epoch, time, is_optimistic: false });
        close_epoch(cx, epoch);
        cx.commit_order.note_seal((client, pin), epoch);
        if let Some(link) = cx.client_link(client).filter(|_| confirm) {
            link.send(Kind::SealConf as u8, 0, |out| out.put_u64(pin));
        }
        Ok(())
    }

    pub fn on_client_catalog(&mut self, client: LinkId, version: u64) {
        for (_, snapshot) in self.open.range_mut((client, 0)..=(client, u64::MAX)) {
            snapshot.client_catalog = version;
        }
    }

    pub fn unpin(&mut self, cx: &mut Context, client: LinkId, pin: u64) {
        if let Some(snapshot) = self.open.remove(&(client, pin)) {
            cx.commit_order.note_unpin((client, pin));
            cx.store.versions_mut().unpin(snapshot.pin);
        }
    }

    pub fn unpin_all(&mut self, cx: &mut Context, client: LinkId) {
        for (pin, snapshot) in self.open.extract_if((client, 0)..=(client, u64::MAX), |_, _| true) {
            cx.commit_order.note_unpin(pin);
            cx.store.versions_mut().unpin(snapshot.pin);
        }
    }

    /// The earliest view in which a snapshot that can still be read was pinned, or else the current one.
    pub fn oldest_pin(&self, cx: &Context) -> ViewNumber {
        let readable = self.open.values().filter(|snapshot| cx.store.versions().is_pinned(snapshot.pin));
        readable.map(|snapshot| snapshot.view).min().unwrap_or(cx.membership.view().number)
    }

    pub fn drop_pins_before(&mut self, cx: &mut Context, view: ViewNumber) {
        // The seal of an unknown pin would end its client's session.
        for (_, snapshot) in
            self.open.extract_if(.., |_, snapshot| snapshot.view < view && snapshot.moment.is_some())
        {
            cx.store.versions_mut().unpin(snapshot.pin);
        }
    }

    /// Seals advance epochs without the president. The node must learn of them, or epochs would complete late, and an orderly
    /// shutdown could end before the latest commits.
    pub fn report_epoch(&mut self, cx: &mut Context) {
        #[cfg(feature = "mutations")]
        if cx.mutated(crate::mutation::Mutation::HideSealedEpochs) {
            return;
        }
        if cx.epoch > self.node_epoch {
            self.node_epoch = cx.epoch;
            cx.tell_node(Word::Epoch(cx.epoch));
        }
    }

    /// Notes which tables and indexes become readable in the catalog `version`, which replaces the schemas `old` by `new`.
    pub fn note_schemas(&mut self, old: &[Arc<Schema>], new: &[Arc<Schema>], version: u64) {
        fn ids(schema: &Schema) -> impl Iterator<Item = u32> {
            schema.indexes.iter().map(|index| index.id.0).chain([schema.id.0])
        }
        let mut known = BTreeMap::new();
        known.extend(
            old.iter().flat_map(|schema| ids(schema)).filter_map(|id| self.readable_since.remove_entry(&id)),
        );
        // A table is loaded under a hidden name, so a snapshot from before its publication can lack some of its rows.
        for published in new.iter().filter(|schema| !schema.is_hidden() && self.hidden.contains(&schema.id)) {
            for id in published.entry_table_ids().chain(published.copies).chain([published.id]) {
                known.remove(&id.0);
            }
        }
        for schema in old {
            self.hidden.remove(&schema.id);
            self.parts.remove(&schema.id);
        }
        for schema in new {
            self.hidden.extend(schema.is_hidden().then_some(schema.id));
            self.parts.extend(schema.parts().map(|parts| (schema.id, parts)));
            self.readable_since
                .extend(ids(schema).map(|id| (id, known.get(&id).copied().unwrap_or(version))));
        }
        // Until an index is public, rows can lack their entries.
        for schema in new {
            let unbuilt = schema.indexes.iter().filter(|index| !index.is_public());
            for entries in unbuilt.filter_map(|index| index.entry_table_id()) {
                self.readable_since.remove(&entries.0);
            }
        }
    }

    /// Begins a read. Returns the moment of its snapshot, if that can still be read here.
    fn moment(&self, cx: &Context, client: LinkId, snapshot: SnapshotRef) -> Result<Moment, Error> {
        let pin = match snapshot {
            SnapshotRef::Pinned(pin) => pin,
            SnapshotRef::Optimistic(snapshot) => return watch_changes(cx, snapshot),
        };
        let node = cx.own.node;
        let text = match self.open.get(&(client, pin)) {
            Some(Snapshot { pin, moment: Some(moment), .. }) if cx.store.versions().is_pinned(*pin) => {
                return Ok(*moment);
            }
            #[cfg(feature = "mutations")]
            Some(Snapshot { moment: Some(moment), .. })
                if cx.mutated(crate::mutation::Mutation::AnswerWithoutPin) =>
            {
                return Ok(*moment);
            }
            #[cfg(feature = "mutations")]
            Some(Snapshot { moment: None, .. }) if cx.mutated(crate::mutation::Mutation::ReadBeforeSeal) => {
                return Ok(Moment { epoch: cx.epoch, time: cx.time, is_optimistic: false });
            }
            Some(Snapshot { moment: Some(_), .. }) => {
                format!(
                    "the snapshot is too old: the rows changed since then exceeded snapshot_memory on node {node}"
                )
            }
            _ => format!("the snapshot is not open on node {node}"),
        };
        Err(Error::new(ErrorCode::SnapshotTooOld, text))
    }

    /// Checks that a snapshot, for which [`Snapshots::moment`] has succeeded, can read a table and possibly one of its indexes.
    pub fn check_target(
        &self,
        cx: &Context,
        client: LinkId,
        snapshot: SnapshotRef,
        table: TableId,
        index: Option<IndexId>,
    ) -> Result<(), Error> {
        // An optimistic snapshot has this worker's catalog.
        let SnapshotRef::Pinned(pin) = snapshot else { return Ok(()) };
        let snapshot = &self.open[&(client, pin)];
        let name = || cx.tables.get(table).map_or("", |schema| &schema.name);
        if !snapshot.tables.may_contain(table) {
            return Err(Error::new(
                ErrorCode::Malformed,
                format!("the snapshot does not include table `{}`", name()),
            ));
        }
        // A table that is still hidden here may have been published in the client's catalog.
        if cx.tables.catalog_version() < snapshot.client_catalog && !self.hidden.is_empty() {
            let text = format!("node {} has not received the latest schema change", cx.own.node);
            return Err(Error::new(ErrorCode::NotServing, text));
        }
        #[cfg(feature = "mutations")]
        let index = index.filter(|_| !cx.mutated(crate::mutation::Mutation::ReadNewIndex));
        // All retained versions are candidates of a search, so such an index serves snapshots that are older than it.
        let index =
            index.filter(|id| cx.tables.get(table).is_none_or(|schema| schema.search_index(*id).is_none()));
        let is_readable =
            |id: u32| self.readable_since.get(&id).is_some_and(|since| *since <= snapshot.catalog);
        // A temporary table can be newer than its session's snapshot. All its rows are then that transaction's own writes.
        if is_readable(table.0) && index.is_none_or(|index| is_readable(index.0))
            || cx.tables.get(table).is_some_and(|schema| schema.is_hidden())
        {
            return Ok(());
        }
        let text =
            format!("table `{}` or its index was created or truncated after the snapshot began", name());
        Err(Error::new(ErrorCode::TableChanged, text))
    }
}

/// Keeps the worker from stamping further write sets with this epoch.
fn close_epoch(cx: &mut Context, epoch: Epoch) {
    #[cfg(feature = "mutations")]
    let epoch = if cx.mutated(crate::mutation::Mutation::SealKeepsEpoch) { Epoch::default() } else { epoch };
    cx.epoch = cx.epoch.max(epoch.next());
}

/// Begins a read in an optimistic snapshot.
fn watch_changes(cx: &Context, snapshot: Optimistic) -> Result<Moment, Error> {
    let Optimistic { epoch, time, view, catalog } = snapshot;
    if (view, catalog) != (cx.membership.view().number, cx.tables.catalog_version()) {
        let text = format!("node {} has another membership view or catalog than the snapshot", cx.own.node);
        return Err(Error::new(ErrorCode::SnapshotTooOld, text));
    }
    cx.store.watch_changes([time, cx.time]);
    Ok(Moment { epoch, time, is_optimistic: true })
}

impl Worker {
    /// See [`Snapshots::moment`].
    pub(super) fn begin_snapshot_read(&self, client: LinkId, snapshot: SnapshotRef) -> Result<Moment, Error> {
        #[cfg(feature = "mutations")]
        if self.cx.mutated(crate::mutation::Mutation::OptimisticPassesGates) {
            return self.snapshots.moment(&self.cx, client, snapshot);
        }
        if matches!(snapshot, SnapshotRef::Optimistic(_)) {
            self.participant.metadata().check_optimistic_read()?;
        }
        self.snapshots.moment(&self.cx, client, snapshot)
    }

    /// Promotes the batched writes that a read of these tables in a snapshot may have to wait for. Returns false if there are
    /// any and the read is direct, so that it must be declined.
    pub(super) fn promote_for_snapshot(&mut self, tables: TableSet, moment: Moment) -> bool {
        #[cfg(feature = "mutations")]
        if self.cx.mutated(crate::mutation::Mutation::SnapshotPassesLocalWrite) {
            return true;
        }
        if self.cx.direct.is_active() {
            return !self.batches.has_writes_to(tables, moment.epoch);
        }
        self.batches.promote_tables(
            &mut self.cx,
            &mut self.participant,
            &mut self.write_sets,
            tables,
            moment.epoch,
        );
        true
    }

    /// Checks that an operation of a statement sees its row as the snapshot of its binding has it, if there is one.
    #[inline]
    pub(in crate::worker) fn check_snapshot_of(&mut self, read: &OperationRef<'_>) -> Result<(), Error> {
        #[cfg(feature = "mutations")]
        if self.cx.mutated(crate::mutation::Mutation::StatementIgnoresSnapshot) {
            return Ok(());
        }
        Binding::snapshot(read.body)?.map_or(Ok(()), |snapshot| self.check_row_unchanged(read, snapshot))
    }

    /// Checks a hold request whose query has begun without waiting for it, after this worker had left the snapshot's epoch.
    fn check_early_hold(&self, table: TableId, snapshot: Optimistic) -> Result<(), Error> {
        // A new primary does not know the gates of its predecessor.
        if snapshot.view != self.cx.membership.view().number {
            let text = format!("node {} has another membership view than the query", self.cx.own.node);
            return Err(Error::new(ErrorCode::SnapshotTooOld, text));
        }
        #[cfg(feature = "mutations")]
        if self.cx.mutated(crate::mutation::Mutation::EarlyHoldIgnoresGates) {
            return Ok(());
        }
        self.participant.metadata().check_ungated_since(table, snapshot.epoch)
    }

    /// The read itself waits for later write sets that may be committed, and is then checked again.
    fn check_row_unchanged(&mut self, read: &OperationRef<'_>, snapshot: Optimistic) -> Result<(), Error> {
        if MetadataRequest::of(read) == Some(MetadataRequest::Hold { writes: false }) {
            return self.check_early_hold(read.table, snapshot);
        }
        if read.kind != OperationKind::Read
            || read.lock != LockMode::None
            || snapshot.epoch.0 > self.cx.epoch.0 + MAX_EPOCH_LEAD
        {
            return Err(Malformed("operation: invalid read in a snapshot").into());
        }
        close_epoch(&mut self.cx, snapshot.epoch);
        let (table, partition) = (read.table, read.hash.partition(self.cx.config.partitions));
        let moment = watch_changes(&self.cx, snapshot)?;
        self.cx.check_serving(partition)?;
        let schema = self.cx.schema(table, read.schema_version)?;
        self.promote_for_snapshot([table].into_iter().collect(), moment);
        let is_awaited = |slot: u32| {
            self.write_sets.get(slot).is_some_and(|set| set.may_write(table))
                && moment.awaits(self, slot, true)
        };
        if self.write_sets.unapplied_in(&self.cx, partition).any(is_awaited) {
            return Err(Error::new(ErrorCode::SnapshotTooOld, "a commit of the snapshot is not applied yet"));
        }
        let (store, tag) = (&self.cx.store, row_tag(&schema, &read.hash, read.key));
        as_of(store, table, Some(moment)).row(
            partition,
            tag,
            read.key,
            store.row(table, partition, tag, read.key),
        );
        check_unchanged(store, Some(moment))
    }

    /// A read or a step of a scan in a snapshot (`SnapshotReq`).
    pub(in crate::worker) fn on_snapshot_req(
        &mut self,
        client: LinkId,
        body: &[u8],
        has_waited: bool,
    ) -> Result<(), Malformed> {
        let mut request = SnapshotReq::parse(body)?;
        let mut snapshot = SnapshotRef::Pinned(request.pin);
        if request.pin == Optimistic::PIN {
            let (optimistic, message) = Optimistic::split(request.body)?;
            #[cfg(feature = "mutations")]
            let optimistic = match self.cx.mutated(crate::mutation::Mutation::OptimisticReadsOpenEpoch) {
                true => Optimistic { epoch: optimistic.epoch.next(), ..optimistic },
                false => optimistic,
            };
            if optimistic.epoch.0 > self.cx.epoch.0 + MAX_EPOCH_LEAD {
                return Err(Malformed("SnapshotReq: epoch"));
            }
            if self.cx.direct.is_active() && self.cx.epoch <= optimistic.epoch {
                return Ok(());
            }
            close_epoch(&mut self.cx, optimistic.epoch);
            (snapshot, request.body) = (SnapshotRef::Optimistic(optimistic), message);
        }
        let (number, read) = match request.kind {
            Kind::QueryReq => return self.on_query(client, request.body, Some(snapshot)),
            Kind::ReadReq => {
                let mut reader = Reader::new(request.body, "ReadReq");
                let (number, operation) = (reader.u32()?, OperationRef::parse(&mut reader)?);
                if operation.kind != OperationKind::Read || operation.lock != LockMode::None {
                    return Err(Malformed("ReadReq"));
                }
                (number, Read::Key(operation))
            }
            Kind::ScanReq if self.cx.direct.is_active() => return Ok(()),
            Kind::ScanReq => ScanReq::parse(request.body).map(|scan| (scan.request, Read::Scan(scan)))?,
            Kind::RangeReq => {
                RangeReq::parse(request.body).map(|range| (range.request, Read::Range(range)))?
            }
            _ => return Err(Malformed("SnapshotReq: kind")),
        };
        let answered = self.read_snapshot((client, number), &read, (snapshot, &request), (body, has_waited));
        let promotes = |store: &Store| match read {
            Read::Key(_) => true,
            Read::Scan(_) => false,
            Read::Range(_) => store.is_step_short(),
        };
        if let Err(error) = answered.and(self.cold.finish_read(
            &mut self.cx,
            client,
            (Kind::SnapshotReq, None, body),
            promotes,
        )) {
            self.cx.refuse_operation(client, number, &error);
        }
        Ok(())
    }

    fn read_snapshot(
        &mut self,
        (client, number): (LinkId, u32),
        read: &Read<'_>,
        (snapshot, request): (SnapshotRef, &SnapshotReq<'_>),
        (body, has_waited): (&[u8], bool),
    ) -> Result<(), Error> {
        let (table, version, index, partition) = match read {
            Read::Key(key) => {
                (key.table, key.schema_version, None, key.hash.partition(self.cx.config.partitions))
            }
            Read::Scan(scan) => (scan.table, scan.schema_version, None, scan.partition),
            Read::Range(range) => (range.table, range.schema_version, Some(range.index), range.partition),
        };
        let moment = self.begin_snapshot_read(client, snapshot)?;
        let through = match read {
            Read::Scan(scan) if !moment.is_optimistic => changes_through(scan.program),
            _ => None,
        };
        if through.is_some() && self.reclaim.holds(partition) {
            let text =
                format!("partition {partition} has moved to another node group since the snapshot began");
            return Err(Error::new(ErrorCode::SnapshotTooOld, text));
        }
        // A scan for changes must see the commits of the later snapshot.
        let (since, moment) = (moment.epoch, Moment { epoch: through.unwrap_or(moment.epoch), ..moment });
        let partitions = request.partitions.as_ref().filter(|_| index.is_some());
        match partitions {
            Some(partitions) => check_all_complete(&mut self.cx, &self.reclaim, partitions, moment)?,
            None => check_complete(&mut self.cx, &self.reclaim, partition, moment)?,
        }
        self.check_load(client)?;
        let schema = self.cx.schema(table, version)?;
        self.snapshots.check_target(&self.cx, client, snapshot, table, index)?;

        if !self.promote_for_snapshot([table].into_iter().collect(), moment) {
            return Ok(());
        }
        let is_read = |other: PartitionId| partitions.map_or(other == partition, |all| all.contains(other));
        let is_awaited = |slot: &u32| {
            self.write_sets
                .get(*slot)
                .is_some_and(|set| is_read(set.header.partition) && set.may_write(table))
                && moment.awaits(self, *slot, has_waited)
        };
        let awaited: Vec<u32> = match partitions {
            Some(_) => self.write_sets.iter().map(|(slot, _)| slot).filter(is_awaited).collect(),
            None => self.write_sets.unapplied_in(&self.cx, partition).filter(is_awaited).collect(),
        };
        #[cfg(feature = "mutations")]
        let awaited: Vec<u32> = awaited
            .into_iter()
            .filter(|&slot| {
                !self.cx.mutated(crate::mutation::Mutation::SnapshotPassesLocalWrite)
                    || self.write_sets.may_be_committed(&self.cx, slot)
            })
            .collect();
        if !awaited.is_empty() {
            self.cx.counters.snapshot_waits += 1;
            self.observers.observe_all(
                &mut self.cx,
                &mut self.write_sets,
                client,
                (Kind::SnapshotReq, None, body),
                awaited,
            );
            return Ok(());
        }
        self.cx.counters.backup_reads +=
            u64::from(!self.cx.partitions.get(partition).is_some_and(|state| state.serving));
        let operation = match read {
            Read::Scan(scan) if through.is_some() => {
                answer_changes(&mut self.cx, client, scan, since);
                return Ok(());
            }
            Read::Scan(scan) => return answer_scan(&mut self.cx, client, &schema, scan, Some(moment)),
            Read::Range(range) => {
                return self.answer_range(client, &schema, range, Some(moment), |_, other| is_read(other));
            }
            Read::Key(operation) => operation,
        };

        let tag = row_tag(&schema, &operation.hash, operation.key);
        let current = self.cx.store.read(table, partition, tag, operation.key);
        self.cx.store.forget_dependency();
        let row = as_of(&self.cx.store, table, Some(moment)).row(partition, tag, operation.key, current);
        check_unchanged(&self.cx.store, Some(moment))?;
        if let Some(epoch) = self.cx.store.dependency() {
            self.cx.direct.send_dependency(&mut self.cx.links, client, number, epoch);
        }
        let row = match row.filter(|_| self.cx.store.is_disk_table(table)) {
            Some(stored) => {
                let Some(whole) = self.cx.store.whole(table, partition, stored) else { return Ok(()) };
                self.cold.count_lookup(stored.is_stub());
                Some(whole)
            }
            None => row,
        };
        self.cx.counters.reads += 1;
        self.cx.sampler.note(self.cx.now, table, partition, operation.key);
        let (row, scratch) = (row.map(|row| CurrentRow::stored(&schema, row)), &mut self.cx.scratch);
        self.cx.direct.answer(&mut self.cx.links, client, Kind::OperationConf, |out| {
            out.put_u32(number);
            super::key::append_read(&schema, operation, row.as_ref(), moment.time, scratch, out);
        });
        Ok(())
    }
}

enum Read<'a> {
    Key(OperationRef<'a>),
    Scan(ScanReq<'a>),
    Range(RangeReq<'a>),
}

/// Checks that this worker knows every commit of the snapshot in a partition. A backup does once the epoch is complete,
/// but cannot rule out later ones.
fn check_complete(
    cx: &mut Context,
    reclaim: &Reclaim,
    partition: PartitionId,
    moment: Moment,
) -> Result<(), Error> {
    let exists = partition.0 < cx.membership.map().partitions();
    let is_complete = !moment.is_optimistic && cx.complete >= moment.epoch;
    match exists && is_complete && (cx.is_replica(partition) || reclaim.holds(partition)) {
        true => Ok(()),
        false => cx.check_serving(partition),
    }
}

pub(super) fn check_all_complete(
    cx: &mut Context,
    reclaim: &Reclaim,
    partitions: &PartitionSet,
    moment: Moment,
) -> Result<(), Error> {
    let checked = if partitions.first_outside(cx.partitions.served()).is_none() { 1 } else { usize::MAX };
    partitions.iter().take(checked).try_for_each(|partition| check_complete(cx, reclaim, partition, moment))
}

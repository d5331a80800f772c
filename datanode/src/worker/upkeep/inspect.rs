//! What a worker tells people of itself (`InspectReq`). Each answer has an end, so that nobody waits for a long one.

use std::collections::BTreeSet;

use twofold_proto::{
    ids::{NodeId, PartitionId},
    limits::SCAN_BATCH_BYTES,
    link::links::LinkId,
    message::{InspectConf, InspectReq, Kind, LockReport, Report, Subject, WaitReport, WorkerReport},
    operation::{LockMode, OperationKind},
};
use twofold_storage::lock::Mode;

use crate::worker::{
    Worker,
    context::Context,
    participant::{Local, ParticipantState, Wait, is_search},
    replica::Redo,
};

/// Fragments, locks or transactions that an answer goes through: as many as a step of a scan looks at rows. Those of one partition
/// are told together.
const VISITED_MAX: usize = 4096;

impl Worker {
    pub(in crate::worker) fn on_inspect(
        &mut self,
        client: LinkId,
        InspectReq { request, subject }: InspectReq,
    ) {
        if self.check_load(client).is_err() {
            // Who gets no answer does without.
            return;
        }
        let mut report = Report::default();
        let rest = match subject {
            Subject::Worker => {
                report.worker = Some(report_worker(&self.cx, &self.redo));
                None
            }
            Subject::Fragments(from) => report_fragments(&self.cx, from, &mut report),
            Subject::LOCK_WAITS => {
                let waits = self.participant.report_waits(&self.cx);
                report.locks = waits.flat_map(WaitReport::encode).take(VISITED_MAX).collect();
                None
            }
            Subject::Locks(from) => report_locks(&self.cx, &self.participant, from, &mut report),
            Subject::Transactions(from) => {
                self.coordinator.report_transactions(&self.cx, from, VISITED_MAX, &mut report)
            }
            Subject::Evictions => {
                let evictions: Vec<_> =
                    self.eviction.counts().iter().map(|(&table, &rows)| (table, rows)).collect();
                return self.cx.send_control(
                    client,
                    Kind::EvictionsConf,
                    &(request, evictions, self.purge.expired_keys),
                );
            }
            Subject::ExpiringTables => {
                let answer = (request, Vec::from_iter(self.cx.store.expiring_tables()));
                return self.cx.send_control(client, Kind::ExpiringTablesConf, &answer);
            }
            Subject::DiskTables => {
                let answer =
                    (request, self.disk_table_report(), Vec::from_iter(self.cx.store.cold_rows().clone()));
                return self.cx.send_control(client, Kind::DiskTablesConf, &answer);
            }
        };
        if let Some(link) = self.cx.client_link(client) {
            link.send_control(Kind::InspectConf, &InspectConf { request, rest, report });
        }
    }
}

fn report_worker(cx: &Context, redo: &Redo) -> WorkerReport {
    let connected = cx.peers.clients().filter(|(_, client)| client.lost.is_none());
    let clients: BTreeSet<NodeId> =
        connected.filter_map(|(link, _)| Some(cx.links.get(link)?.peer().node)).collect();
    WorkerReport {
        view: cx.membership.view().number,
        epoch: cx.epoch,
        complete: cx.complete,
        durable: redo.durable(),
        rows: cx.store.rows(),
        used_bytes: cx.store.resident_bytes(),
        data_memory: cx.store.data_memory(),
        pending_bytes: cx.memory.pending_bytes() as u64,
        statement_bytes: cx.memory.statement_bytes() as u64,
        clients: clients.into_iter().collect(),
    }
}

fn report_fragments(cx: &Context, from: PartitionId, report: &mut Report) -> Option<Subject> {
    if from == PartitionId(0) {
        report.indexes = cx.store.indexes().collect();
    }
    for partition in (from.0..cx.config.partitions).map(PartitionId) {
        if report.fragments.len() >= VISITED_MAX {
            return Some(Subject::Fragments(partition));
        }
        report.fragments.extend(cx.store.fragments(partition));
    }
    None
}

fn report_locks(
    cx: &Context,
    participant: &ParticipantState,
    from: u32,
    report: &mut Report,
) -> Option<Subject> {
    let transaction = |owner| participant.locals().get(owner).map(|local| local.id).unwrap_or_default();
    if from == 0 {
        report.locks.extend(participant.ranges().iter().map(|(table, owner, partition, granted)| {
            LockReport {
                table,
                partition,
                key: None,
                exclusive: false,
                granted,
                transaction: transaction(owner),
            }
        }));
        report.locks.extend(participant.locals().iter().filter_map(|(_, local)| unqueued_wait(cx, local)));
    }
    let mut bytes = 0;
    for slot in from..participant.locks().slots() {
        if (slot - from) as usize >= VISITED_MAX || bytes >= SCAN_BATCH_BYTES {
            return Some(Subject::Locks(slot));
        }
        for (key, owner, mode, granted) in participant.locks().claims(slot) {
            bytes += size_of::<LockReport>() + key.key.len();
            report.locks.push(LockReport {
                table: key.table,
                partition: key.partition,
                key: Some(key.key.to_vec()),
                exclusive: mode == Mode::Exclusive,
                granted,
                transaction: transaction(owner),
            });
        }
    }
    None
}

/// The request of a statement that waits for another transaction without being in a lock's queue, such as a write into a
/// locked range.
fn unqueued_wait(cx: &Context, local: &Local) -> Option<LockReport> {
    let waiting = local.statement.as_ref()?.waits.as_ref()?;
    let Wait::Decision(_) = waiting.wait else { return None };
    let operation = local.waiting_operation()?;
    let is_range = operation.kind == OperationKind::LockRange;
    // A requested range lock is listed with the ranges.
    (!is_range || is_search(&operation)).then(|| LockReport {
        table: operation.table,
        partition: operation.hash.partition(cx.config.partitions),
        key: (!is_range).then(|| operation.key.to_vec()),
        exclusive: operation.lock == LockMode::Exclusive,
        granted: false,
        transaction: local.id,
    })
}

//! Steps of query scans. See `docs/internals/query-scans.md`.
//!
//! One event-loop iteration runs only about a millisecond of steps. Further steps wait in a queue, so that other requests
//! and the node's liveness checks are served in between, however many scans are running.

mod cache;
mod partners;
mod step;

use std::{collections::VecDeque, sync::Arc};

use twofold_expr::program::{
    Prepared,
    tree::{Inner, Program},
};
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    ids::PartitionId,
    limits::{QUERY_CACHED_PROGRAM_BYTES_MIN, QUERY_EFFORT_MAX},
    link::links::LinkId,
    message::{Kind, QueryConf, QueryRef, QueryReq, QueryTarget, StepSource},
    time::Time,
    wire::Malformed,
};
use twofold_storage::store::Store;

use self::cache::{Cache, Compiled};
use super::{
    observers::Observers,
    snapshot::{Moment, SnapshotRef, check_all_complete},
};
use crate::worker::{Worker, context::Context};

/// Bytes of steps that wait for their turn or for a commit decision. Further steps are refused.
const WAITING_BYTES_MAX: usize = 32 << 20;
/// A waiting step counts as at least so many bytes, which limits the queue to a few seconds of work.
const WAITING_STEP_BYTES_MIN: usize = 8 << 10;
/// The work of a step that reads no rows, in units of about 10 ns.
const STEP_WORK: u64 = 300;
/// Bytes of a request that are parsed per unit of work. Decoding a program takes one unit per byte.
const BYTES_PER_UNIT: usize = 8;

/// A worker's state for query scans. None of it is needed to continue a scan.
#[derive(Debug, Default)]
pub(in crate::worker) struct QueryScans {
    queue: VecDeque<Waiting>,
    waiting_bytes: usize,
    /// Work done in this event-loop iteration.
    work: u64,
    cache: Cache,
}

#[derive(Debug)]
struct Waiting {
    client: LinkId,
    snapshot: Option<SnapshotRef>,
    body: Vec<u8>,
    /// Whether the step has already waited for the write sets that it must see.
    has_waited: bool,
}

/// Why a step is not run, and the table that the reason concerns.
struct Refusal(QueryTarget, Error);

fn waiting_bytes(body: &[u8]) -> usize {
    body.len().max(WAITING_STEP_BYTES_MIN)
}

impl QueryScans {
    pub fn has_queued(&self) -> bool {
        !self.queue.is_empty()
    }

    fn has_time(&self) -> bool {
        self.work < QUERY_EFFORT_MAX.into()
    }

    pub fn end_turn(&mut self) {
        self.work = 0;
    }

    /// The work of this iteration, for [`QueryScans::restore_work`].
    #[inline]
    pub fn work(&self) -> u64 {
        self.work
    }

    #[inline]
    pub fn restore_work(&mut self, work: u64) {
        self.work = work;
    }

    pub fn tick(&mut self, now: Time) {
        self.cache.expire(now);
    }

    /// Queues a step again once the write sets that it waited for are decided.
    pub fn resume(&mut self, client: LinkId, snapshot: Option<SnapshotRef>, body: Vec<u8>) {
        self.queue.push_front(Waiting { client, snapshot, body, has_waited: true });
    }

    pub fn check_query_scans(&self, observers: &Observers) {
        let observing = observers.bodies_of(Kind::QueryReq);
        let waiting = self.queue.iter().map(|waiting| &waiting.body[..]).chain(observing);
        assert_eq!(self.waiting_bytes, waiting.map(waiting_bytes).sum::<usize>(), "bytes of waiting steps");
    }
}

impl Worker {
    pub(in crate::worker) fn on_query(
        &mut self,
        client: LinkId,
        body: &[u8],
        snapshot: Option<SnapshotRef>,
    ) -> Result<(), Malformed> {
        let step = QueryReq::parse(body)?;
        let scans = &mut self.query_scans;
        if self.cx.direct.is_active() {
            // A scan that has needed a second step is not short.
            if step.cursor.is_empty() {
                self.start_query(client, snapshot, step, body, false);
            }
        } else if scans.waiting_bytes > WAITING_BYTES_MAX {
            let text = format!("too many query scans are waiting on node {}", self.cx.own.node);
            refuse_query(
                &mut self.cx,
                client,
                &step,
                Refusal(step.target, Error::new(ErrorCode::Overloaded, text)),
            );
        } else if scans.has_time() && !scans.has_queued() {
            self.start_query(client, snapshot, step, body, false);
        } else {
            self.cx.counters.scans_queued += 1;
            scans.waiting_bytes += waiting_bytes(body);
            scans.queue.push_back(Waiting { client, snapshot, body: body.to_vec(), has_waited: false });
        }
        Ok(())
    }

    pub(in crate::worker) fn run_queued_queries(&mut self) {
        while self.query_scans.has_time()
            && let Some(Waiting { client, snapshot, body, has_waited }) = self.query_scans.queue.pop_front()
        {
            self.query_scans.waiting_bytes -= waiting_bytes(&body);
            if self.cx.links.get(client).is_some() {
                let step = QueryReq::parse(&body).expect("it was parsed on arrival");
                self.start_query(client, snapshot, step, &body, has_waited);
            }
        }
    }

    pub(in crate::worker) fn start_query(
        &mut self,
        client: LinkId,
        snapshot: Option<SnapshotRef>,
        step: QueryReq<'_>,
        body: &[u8],
        has_waited: bool,
    ) {
        #[cfg(feature = "mutations")]
        let step = match self.cx.mutated(crate::mutation::Mutation::QueryAllPartitions) {
            true if step.partitions.first_outside(self.cx.partitions.served()).is_none() => {
                QueryReq { partitions: self.cx.partitions.served().clone(), ..step }
            }
            _ => step,
        };
        self.query_scans.work += STEP_WORK + (body.len() / BYTES_PER_UNIT) as u64;
        let moment = snapshot
            .map(|snapshot| self.begin_snapshot_read(client, snapshot))
            .transpose()
            .map_err(|error| Refusal(step.target, error));
        let admitted = moment.and_then(|moment| {
            let Some(compiled) = self.admit_query(client, &step, moment)? else { return Ok(None) };
            for &target in compiled.joined.iter().flatten().map(|(target, _)| target).chain([&step.target]) {
                let checked = snapshot.map_or(Ok(()), |snapshot| {
                    self.snapshots.check_target(&self.cx, client, snapshot, target.table, target.index)
                });
                checked.map_err(|error| Refusal(target, error))?;
            }
            Ok(Some((compiled, moment)))
        });
        let conf = match admitted {
            Ok(Some((compiled, moment))) => {
                if let Some(moment) = moment
                    && !self
                        .promote_for_snapshot(compiled.schemas().map(|schema| schema.id).collect(), moment)
                {
                    return;
                }
                // A takeover may have brought a snapshot more write sets to wait for.
                let undecided = if has_waited && moment.is_none() {
                    Vec::new()
                } else {
                    undecided_for(self, &step, &compiled, (moment, has_waited))
                };
                if self.cx.direct.is_active() && (!undecided.is_empty() || compiled.search.is_some()) {
                    return;
                }
                if !undecided.is_empty() {
                    self.query_scans.waiting_bytes += waiting_bytes(body);
                    return self.observers.observe_all(
                        &mut self.cx,
                        &mut self.write_sets,
                        client,
                        (Kind::QueryReq, snapshot, body),
                        undecided,
                    );
                }
                self.cx.store.forget_dependency();
                let conf = self.query_scans.run_query(&mut self.cx, &step, &compiled, moment);
                self.cx.report_dependency(client, step.request);
                let is_void = self.cx.store.has_missed();
                let promotes =
                    |store: &Store| !matches!(step.source, StepSource::Fragments(_)) && store.is_step_short();
                match self.cold.finish_read(&mut self.cx, client, (Kind::QueryReq, snapshot, body), promotes)
                {
                    Ok(()) if is_void => return,
                    Ok(()) => conf,
                    Err(error) => Err(Refusal(step.target, error)),
                }
            }
            Ok(None) => Ok(QueryConf { request: step.request, ..QueryConf::default() }),
            Err(refusal) => Err(refusal),
        };
        match conf {
            Ok(conf) => self.cx.answer(client, Kind::QueryConf, |out| conf.encode(out)),
            Err(refusal) => refuse_query(&mut self.cx, client, &step, refusal),
        }
    }

    /// Checks that a step may run here. Returns its program, or `None` if that was omitted and is not cached.
    fn admit_query(
        &mut self,
        client: LinkId,
        step: &QueryReq<'_>,
        moment: Option<Moment>,
    ) -> Result<Option<Arc<Compiled>>, Refusal> {
        let refuse = |error| Refusal(step.target, error);
        // One partition that is not served, or else any, gives the verdict on all of them and on the lease.
        let unserved = step.partitions.first_outside(self.cx.partitions.served());
        let partition = unserved.or_else(|| step.partitions.iter().next()).unwrap_or(PartitionId(u16::MAX));
        let readable = match moment {
            Some(moment) => check_all_complete(&mut self.cx, &self.reclaim, &step.partitions, moment),
            None => self.cx.check_serving(partition),
        };
        readable.and_then(|()| self.check_load(client)).map_err(refuse)?;
        let schema = target_schema(&mut self.cx, step.target)?;

        let is_current =
            |known: &Arc<Schema>| self.cx.tables.get(known.id).is_some_and(|now| Arc::ptr_eq(known, now));
        if let Some(compiled) = self.query_scans.cache.get(client, step.program_id, self.cx.now)
            && compiled.schema.id == schema.id
            && compiled.schemas().all(is_current)
        {
            return Ok(Some(compiled));
        }
        if step.program.is_empty() {
            return Ok(None);
        }
        self.query_scans.work += step.program.len() as u64;
        let compiled = Arc::new(compile(&mut self.cx, step, schema)?);
        if step.program.len() >= QUERY_CACHED_PROGRAM_BYTES_MIN {
            self.query_scans.cache.insert(client, step, compiled.clone(), self.cx.now);
        }
        Ok(Some(compiled))
    }
}

/// The reason why the target's index cannot be read here.
fn unusable_index(schema: &Schema, target: QueryTarget) -> Refusal {
    let error = match target.index.and_then(|index| schema.index(index)) {
        Some(index) => {
            let text = format!("index {} of table {} is being built", index.name, schema.name);
            Error::new(ErrorCode::NotServing, text)
        }
        None => {
            let text = format!("an index of table {} does not exist on this node", schema.name);
            Error::new(ErrorCode::StaleSchema, text)
        }
    };
    Refusal(target, error)
}

fn refuse_query(cx: &mut Context, client: LinkId, step: &QueryReq<'_>, Refusal(target, error): Refusal) {
    let refusal = QueryRef { request: step.request, target, error };
    if let Some(link) = cx.client_link(client) {
        link.send(Kind::QueryRef as u8, 0, |out| refusal.encode(out));
    }
}

fn target_schema(cx: &mut Context, target: QueryTarget) -> Result<Arc<Schema>, Refusal> {
    cx.schema(target.table, target.schema_version).map_err(|error| Refusal(target, error))
}

fn compile(cx: &mut Context, step: &QueryReq<'_>, schema: Arc<Schema>) -> Result<Compiled, Refusal> {
    let malformed = |malformed: Malformed| Refusal(step.target, malformed.into());
    let (program, client_time, search) = Program::decode_whole(step.program).map_err(malformed)?;
    if search.is_some() && step.source.items() != 1 {
        return Err(malformed(Malformed("QueryReq: a search has one item")));
    }
    let mut joined = Vec::with_capacity(program.joins.len());
    for join in &program.joins {
        let Inner::Table { table, schema_version, index, .. } = join.inner else {
            joined.push(None);
            continue;
        };
        let target = QueryTarget { table, schema_version, index };
        let schema = target_schema(cx, target)?;
        if index.is_some_and(|index| schema.index(index).is_none()) {
            return Err(unusable_index(&schema, target));
        }
        joined.push(Some((target, schema)));
    }
    let partner = |table, _| joined.iter().flatten().map(|(_, schema)| &**schema).find(|of| of.id == table);
    let prepared = Prepared::compile(program, &schema, partner).map_err(malformed)?;
    Ok(Compiled { prepared, schema, joined, client_time: client_time.unwrap_or_default(), search })
}

/// The open write sets that may be committed already and have rows that a step could read.
fn undecided_for(
    worker: &Worker,
    step: &QueryReq<'_>,
    compiled: &Compiled,
    (moment, has_waited): (Option<Moment>, bool),
) -> Vec<u32> {
    #[cfg(feature = "mutations")]
    if worker.cx.mutated(crate::mutation::Mutation::QueryThroughPrepared) {
        return Vec::new();
    }
    let open = worker.write_sets.iter().filter(|(slot, write_set)| {
        step.partitions.contains(write_set.header.partition)
            && moment.map_or_else(
                || worker.may_be_acknowledged(*slot),
                |moment| moment.awaits(worker, *slot, has_waited),
            )
            && compiled.schemas().any(|schema| write_set.may_write(schema.id))
    });
    open.map(|(slot, _)| slot).collect()
}

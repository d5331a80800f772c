//! Steps of scans, by partition or by a range of an ordered index.

use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    ids::{Epoch, PartitionId},
    limits::SCAN_BATCH_BYTES,
    link::links::LinkId,
    message::{Kind, RangeConf, RangeReq, ScanConf, ScanReq},
    operation::{locking_scan::LockingProgram, result::Refusal},
    wire::{Malformed, Writer},
};
use twofold_storage::store::{RangeStep, ScanLimit, ScanStep};

use super::snapshot::{Moment, as_of, check_unchanged};
use crate::worker::{Worker, context::Context, participant::unexaminable, replica::Partitions};

/// Rows that a step of a scan looks at, so that a filter that lets nothing through does not hold the worker up.
const SCAN_VISITED_MAX: u32 = 4096;
/// The same for a direct read, which is declined if it needs more. They take about 50 µs.
const DIRECT_VISITED_MAX: u32 = 512;

/// Where a step of so many rows at most stops; 0: where the answer is full.
fn limit(rows: u32) -> ScanLimit {
    let rows = if rows == 0 { u32::MAX } else { rows };
    ScanLimit { rows, bytes: SCAN_BATCH_BYTES, visited: SCAN_VISITED_MAX }
}

fn in_program(refusal: &Refusal) -> Error {
    Error::new(ErrorCode::BadValue, format!("{refusal} in the scan's filter or projection"))
}

impl Worker {
    /// Whether a scan must wait for a write set, because its client may have been told of the commit. Only a coordinator that has
    /// decided tells it, and one that has left the view has lost its lease before anybody decides in its place.
    pub(super) fn may_be_acknowledged(&self, slot: u32) -> bool {
        #[cfg(feature = "mutations")]
        if self.cx.direct.is_active() && self.cx.mutated(crate::mutation::Mutation::DirectReadPassesWriteSets)
        {
            return false;
        }
        let is_preparing_here = self.write_sets.get(slot).is_some_and(|write_set| {
            write_set.header.coordinator == self.cx.coordinator_here()
                && self.coordinator.is_preparing(write_set.header.transaction)
        });
        self.write_sets.may_be_committed(&self.cx, slot) && !is_preparing_here
    }

    /// A step of a scan. It waits for the write sets that are open now and may be committed already.
    pub(in crate::worker) fn on_scan(&mut self, client: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let scan = ScanReq::parse(body)?;
        let (request, partition) = (scan.request, scan.partition);
        if let Err(error) = self.cx.check_serving(partition).and_then(|()| self.check_load(client)) {
            self.cx.refuse_operation(client, request, &error);
            return Ok(());
        }
        let mut uncertain = self.write_sets.uncertain_in(&self.cx, partition);
        uncertain.retain(|&slot| self.may_be_acknowledged(slot));
        if uncertain.is_empty() {
            return self.scan_now(client, body);
        }
        self.observers.observe_all(
            &mut self.cx,
            &mut self.write_sets,
            client,
            (Kind::ScanReq, None, body),
            uncertain,
        );
        Ok(())
    }

    pub(in crate::worker) fn scan_now(&mut self, client: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let scan = ScanReq::parse(body)?;
        let checked = self
            .cx
            .check_serving(scan.partition)
            .and_then(|()| self.check_load(client))
            .and_then(|()| self.cx.schema(scan.table, scan.schema_version));
        let answered = checked.and_then(|schema| answer_scan(&mut self.cx, client, &schema, &scan, None));
        if let Err(error) =
            answered.and(self.cold.finish_read(&mut self.cx, client, (Kind::ScanReq, None, body), |_| false))
        {
            self.cx.refuse_operation(client, scan.request, &error);
        }
        Ok(())
    }

    /// A step of a scan by index. It waits as a step of a scan of a partition does.
    pub(in crate::worker) fn on_range(&mut self, client: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let range = RangeReq::parse(body)?;
        if let Err(error) = check_range(&mut self.cx, &range).and_then(|()| self.check_load(client)) {
            self.cx.refuse_operation(client, range.request, &error);
            return Ok(());
        }
        let mut uncertain = match range.view {
            Some(_) => self.write_sets.uncertain_of(&self.cx, range.table),
            None => self.write_sets.uncertain_in(&self.cx, range.partition),
        };
        uncertain.retain(|&slot| self.may_be_acknowledged(slot));
        if uncertain.is_empty() {
            return self.range_now(client, body);
        }
        self.observers.observe_all(
            &mut self.cx,
            &mut self.write_sets,
            client,
            (Kind::RangeReq, None, body),
            uncertain,
        );
        Ok(())
    }

    pub(in crate::worker) fn range_now(&mut self, client: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let range = RangeReq::parse(body)?;
        let prepared = unexaminable(&self.cx, &self.write_sets, range.table, range.program);
        if !prepared.is_empty() {
            self.observers.observe_all(
                &mut self.cx,
                &mut self.write_sets,
                client,
                (Kind::RangeReq, None, body),
                prepared,
            );
            return Ok(());
        }
        let answered = self.range_rows(client, &range);
        if let Err(error) =
            answered.and(self.cold.finish_read(&mut self.cx, client, (Kind::RangeReq, None, body), |store| {
                store.is_step_short()
            }))
        {
            self.cx.refuse_operation(client, range.request, &error);
        }
        Ok(())
    }

    fn range_rows(&mut self, client: LinkId, range: &RangeReq<'_>) -> Result<(), Error> {
        check_range(&mut self.cx, range)?;
        self.check_load(client)?;
        let schema = self.cx.schema(range.table, range.schema_version)?;
        self.answer_range(client, &schema, range, None, |partitions, partition| match range.view {
            Some(_) => partitions.serves(partition),
            None => partition == range.partition,
        })
    }

    /// Runs a step of a scan by index over the partitions that pass `is_read`, in a snapshot if there is a moment.
    pub(super) fn answer_range(
        &mut self,
        client: LinkId,
        schema: &Schema,
        range: &RangeReq<'_>,
        moment: Option<Moment>,
        is_read: impl Fn(&Partitions, PartitionId) -> bool,
    ) -> Result<(), Error> {
        self.cx.tables.changes().check_readable(schema.id)?;
        self.cx.counters.scans += 1;
        if range.view.is_none() {
            self.cx.sampler.note(self.cx.now, schema.id, range.partition, &[]);
        }
        let (locking, is_direct) = (LockingProgram::parse(range.program), self.cx.direct.is_active());
        if is_direct && locking.is_some() {
            return Ok(());
        }
        let mut limit = limit(range.rows);
        if is_direct {
            limit.visited = DIRECT_VISITED_MAX;
        }
        let step = RangeStep {
            schema_version: range.schema_version,
            index: range.index,
            range: &range.range,
            descending: range.descending,
            program: range.program,
            limit,
        };
        let mut rows = std::mem::take(&mut self.cx.scratch);
        rows.clear();
        self.cx.store.forget_dependency();
        let scanned = match locking.filter(|_| moment.is_none()) {
            Some(program) => self.participant.scan_candidates(
                &mut self.cx,
                &self.write_sets,
                (client, schema),
                (&step, &program),
                is_read,
                &mut rows,
            ),
            None => self.cx.store.scan_range_as_of(
                as_of(&self.cx.store, schema.id, moment),
                schema,
                &step,
                |partition| is_read(&self.cx.partitions, partition),
                moment.map_or(self.cx.time, |moment| moment.time),
                &mut rows,
            ),
        };
        self.cx.report_dependency(client, range.request);
        let answered = match scanned {
            _ if self.cx.store.has_missed() => Ok(()),
            _ if let Err(changed) = check_unchanged(&self.cx.store, moment) => Err(changed),
            Ok((Some(_), count)) if is_direct && count < step.limit.rows => Ok(()),
            Ok((rest, count)) => {
                self.cx.counters.scanned_rows += u64::from(count);
                let conf = RangeConf { request: range.request, rest, rows: count };
                self.cx.direct.answer(&mut self.cx.links, client, Kind::RangeConf, |out| {
                    conf.encode(out);
                    out.put(&rows);
                });
                Ok(())
            }
            Err(Some(refusal)) => Err(in_program(&refusal)),
            Err(None) => Err(match schema.index(range.index) {
                Some(index) if schema.search_index(index.id).is_some() => {
                    let text = format!(
                        "index {} of table {} has no order; search it in SQL",
                        index.name, schema.name
                    );
                    Error::new(ErrorCode::NotSupported, text)
                }
                Some(index) => {
                    let text = format!("index {} of table {} is being built", index.name, schema.name);
                    Error::new(ErrorCode::NotServing, text)
                }
                None => {
                    let text =
                        format!("table {} has no index number {} on this node", schema.name, range.index);
                    Error::new(ErrorCode::StaleSchema, text)
                }
            }),
        };
        self.cx.scratch = rows;
        answered
    }
}

/// Runs a step of a scan of a partition, in a snapshot if there is a moment.
pub(super) fn answer_scan(
    cx: &mut Context,
    client: LinkId,
    schema: &Schema,
    scan: &ScanReq<'_>,
    moment: Option<Moment>,
) -> Result<(), Error> {
    cx.counters.scans += 1;
    let mut rows = std::mem::take(&mut cx.scratch);
    rows.clear();
    let &ScanReq { request, schema_version, partition, cursor, program, .. } = scan;
    let step = ScanStep { schema_version, partition, cursor, program, limit: limit(scan.rows) };
    let (as_of, time) = (as_of(&cx.store, schema.id, moment), moment.map_or(cx.time, |moment| moment.time));
    cx.store.forget_dependency();
    let scanned = cx.store.scan_as_of(as_of, schema, &step, time, &mut rows);
    cx.report_dependency(client, request);
    if cx.store.has_missed() {
        cx.scratch = rows;
        return Ok(());
    }
    let scanned = check_unchanged(&cx.store, moment).and(scanned.map_err(|refusal| in_program(&refusal)));
    if let (&Ok((cursor, count)), Some(link)) = (&scanned, cx.links.get_mut(client)) {
        cx.counters.scanned_rows += u64::from(count);
        link.send(Kind::ScanConf as u8, 0, |out| {
            ScanConf { request, cursor, rows: count }.encode(out);
            out.put(&rows);
        });
    }
    cx.scratch = rows;
    scanned.map(drop)
}

/// Runs a step of a scan for the keys of a partition that have changed after an epoch.
pub(super) fn answer_changes(cx: &mut Context, client: LinkId, scan: &ScanReq<'_>, since: Epoch) {
    cx.counters.scans += 1;
    let &ScanReq { request, table, schema_version, partition, cursor, program, .. } = scan;
    let step = ScanStep { schema_version, partition, cursor, program, limit: limit(scan.rows) };
    #[cfg(feature = "mutations")]
    let since = if cx.mutated(crate::mutation::Mutation::SkipFirstChanges) { since.next() } else { since };
    cx.scratch.clear();
    let (cursor, rows) = cx.store.scan_changes(table, since, &step, &mut cx.scratch);
    if let Some(link) = cx.links.get_mut(client) {
        link.send(Kind::ScanConf as u8, 0, |out| {
            ScanConf { request, cursor, rows }.encode(out);
            out.put(&cx.scratch);
        });
    }
}

/// Whether all that a step by index is about is served here, or why not.
fn check_range(cx: &mut Context, range: &RangeReq<'_>) -> Result<(), Error> {
    cx.check_serving(range.partition)?;
    let Some(view) = range.view else { return Ok(()) };
    #[cfg(feature = "mutations")]
    if cx.mutated(crate::mutation::Mutation::ScanUnderAnyView) {
        return Ok(());
    }
    if view != cx.membership.view().number {
        let text = format!("node {} is in view {}, not {view}", cx.own.node, cx.membership.view().number);
        return Err(Error::new(ErrorCode::PrimaryChanged, text));
    }
    if !cx.partitions.serves_all(cx.own) {
        let text = format!("node {} is taking over partitions", cx.own.node);
        return Err(Error::new(ErrorCode::NotServing, text));
    }
    Ok(())
}

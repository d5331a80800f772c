//! Steps of scans, by partition or by a range of an ordered index.

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Epoch, PartitionId},
    limits::SCAN_BATCH_BYTES,
    links::LinkId,
    locking_scan::LockingProgram,
    message::{Kind, RangeConf, RangeReq, ScanConf, ScanReq},
    operation::Refusal,
    schema::Schema,
    wire::{Malformed, Writer},
};
use twofold_storage::store::{RangeStep, ScanLimit, ScanStep};

use super::snapshot::{Moment, as_of};
use crate::worker::{Worker, replica::Partitions};

/// Rows that a step of a scan looks at, so that a filter that lets nothing through does not hold the worker up.
const SCAN_VISITED_MAX: u32 = 4096;

/// Where a step of so many rows at most stops; 0: where the answer is full.
fn limit(rows: u32) -> ScanLimit {
    let rows = if rows == 0 { u32::MAX } else { rows };
    ScanLimit { rows, bytes: SCAN_BATCH_BYTES, visited: SCAN_VISITED_MAX }
}

fn in_program(refusal: &Refusal) -> Error {
    Error::new(ErrorCode::BadValue, format!("{refusal} in the scan's filter or projection"))
}

impl Worker {
    /// A step of a scan. It waits for the write sets that are open now and may be committed already.
    pub(in crate::worker) fn on_scan(&mut self, client: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let scan = ScanReq::parse(body)?;
        let (request, partition) = (scan.request, scan.partition);
        if let Err(error) = self.check_serving(partition).and_then(|()| self.check_load(client)) {
            self.refuse_operation(client, request, &error);
            return Ok(());
        }
        let uncertain = self.uncertain_in(partition);
        if uncertain.is_empty() {
            return self.scan_now(client, body);
        }
        self.observe_all(client, Kind::ScanReq, None, body, uncertain);
        Ok(())
    }

    pub(in crate::worker) fn scan_now(&mut self, client: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let scan = ScanReq::parse(body)?;
        let checked = self
            .check_serving(scan.partition)
            .and_then(|()| self.check_load(client))
            .and_then(|()| self.schema(scan.table, scan.schema_version));
        let answered = checked.and_then(|schema| self.answer_scan(client, &schema, &scan, None));
        if let Err(error) = answered.and(self.finish_read(client, (Kind::ScanReq, None, body), |_| false)) {
            self.refuse_operation(client, scan.request, &error);
        }
        Ok(())
    }

    /// Runs a step of a scan of a partition, in a snapshot if there is a moment.
    pub(super) fn answer_scan(
        &mut self,
        client: LinkId,
        schema: &Schema,
        scan: &ScanReq<'_>,
        moment: Option<Moment>,
    ) -> Result<(), Error> {
        self.cx.counters.scans += 1;
        let mut rows = std::mem::take(&mut self.cx.scratch);
        rows.clear();
        let &ScanReq { request, schema_version, partition, cursor, program, .. } = scan;
        let step = ScanStep { schema_version, partition, cursor, program, limit: limit(scan.rows) };
        let (as_of, time) =
            (as_of(&self.cx.store, schema.id, moment), moment.map_or(self.cx.time, |moment| moment.time));
        let scanned = self.cx.store.scan_as_of(as_of, schema, &step, time, &mut rows);
        if self.cx.store.has_missed() {
            self.cx.scratch = rows;
            return Ok(());
        }
        if let (Ok((cursor, count)), Some(link)) = (scanned, self.cx.links.get_mut(client)) {
            self.cx.counters.scanned_rows += u64::from(count);
            link.send(Kind::ScanConf as u8, 0, |out| {
                ScanConf { request, cursor, rows: count }.encode(out);
                out.put(&rows);
            });
        }
        self.cx.scratch = rows;
        scanned.map(drop).map_err(|refusal| in_program(&refusal))
    }

    /// Runs a step of a scan for the keys of a partition that have changed after an epoch.
    pub(super) fn answer_changes(&mut self, client: LinkId, scan: &ScanReq<'_>, since: Epoch) {
        self.cx.counters.scans += 1;
        let &ScanReq { request, table, schema_version, partition, cursor, program, .. } = scan;
        let step = ScanStep { schema_version, partition, cursor, program, limit: limit(scan.rows) };
        #[cfg(feature = "mutations")]
        let since =
            if self.mutated(crate::mutation::Mutation::SkipFirstChanges) { since.next() } else { since };
        self.cx.scratch.clear();
        let (cursor, rows) = self.cx.store.scan_changes(table, since, &step, &mut self.cx.scratch);
        if let Some(link) = self.cx.links.get_mut(client) {
            link.send(Kind::ScanConf as u8, 0, |out| {
                ScanConf { request, cursor, rows }.encode(out);
                out.put(&self.cx.scratch);
            });
        }
    }

    /// A step of a scan by index. It waits as a step of a scan of a partition does.
    pub(in crate::worker) fn on_range(&mut self, client: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let range = RangeReq::parse(body)?;
        if let Err(error) = self.check_range(&range).and_then(|()| self.check_load(client)) {
            self.refuse_operation(client, range.request, &error);
            return Ok(());
        }
        let uncertain = match range.view {
            Some(_) => self.uncertain_of(range.table),
            None => self.uncertain_in(range.partition),
        };
        if uncertain.is_empty() {
            return self.range_now(client, body);
        }
        self.observe_all(client, Kind::RangeReq, None, body, uncertain);
        Ok(())
    }

    /// Whether all that a step by index is about is served here, or why not.
    fn check_range(&mut self, range: &RangeReq<'_>) -> Result<(), Error> {
        self.check_serving(range.partition)?;
        let Some(view) = range.view else { return Ok(()) };
        #[cfg(feature = "mutations")]
        if self.mutated(crate::mutation::Mutation::ScanUnderAnyView) {
            return Ok(());
        }
        if view != self.cx.membership.view().number {
            let text = format!(
                "node {} is in view {}, not {view}",
                self.cx.own.node,
                self.cx.membership.view().number
            );
            return Err(Error::new(ErrorCode::PrimaryChanged, text));
        }
        if !self.cx.partitions.serves_all(self.cx.own) {
            let text = format!("node {} is taking over partitions", self.cx.own.node);
            return Err(Error::new(ErrorCode::NotServing, text));
        }
        Ok(())
    }

    pub(in crate::worker) fn range_now(&mut self, client: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let range = RangeReq::parse(body)?;
        let prepared = self.unexaminable(range.table, range.program);
        if !prepared.is_empty() {
            self.observe_all(client, Kind::RangeReq, None, body, prepared);
            return Ok(());
        }
        let answered = self.range_rows(client, &range);
        if let Err(error) = answered
            .and(self.finish_read(client, (Kind::RangeReq, None, body), |store| store.is_step_short()))
        {
            self.refuse_operation(client, range.request, &error);
        }
        Ok(())
    }

    fn range_rows(&mut self, client: LinkId, range: &RangeReq<'_>) -> Result<(), Error> {
        self.check_range(range)?;
        self.check_load(client)?;
        let schema = self.schema(range.table, range.schema_version)?;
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
        self.cx.counters.scans += 1;
        let step = RangeStep {
            schema_version: range.schema_version,
            index: range.index,
            range: &range.range,
            descending: range.descending,
            program: range.program,
            limit: limit(range.rows),
        };
        let mut rows = std::mem::take(&mut self.cx.scratch);
        rows.clear();
        let scanned = match LockingProgram::parse(range.program).filter(|_| moment.is_none()) {
            Some(program) => self.scan_candidates(client, schema, (&step, &program), is_read, &mut rows),
            None => self.cx.store.scan_range_as_of(
                as_of(&self.cx.store, schema.id, moment),
                schema,
                &step,
                |partition| is_read(&self.cx.partitions, partition),
                moment.map_or(self.cx.time, |moment| moment.time),
                &mut rows,
            ),
        };
        let answered = match scanned {
            _ if self.cx.store.has_missed() => Ok(()),
            Ok((rest, count)) => {
                self.cx.counters.scanned_rows += u64::from(count);
                if let Some(link) = self.cx.links.get_mut(client) {
                    let conf = RangeConf { request: range.request, rest, rows: count };
                    link.send(Kind::RangeConf as u8, 0, |out| {
                        conf.encode(out);
                        out.put(&rows);
                    });
                }
                Ok(())
            }
            Err(Some(refusal)) => Err(in_program(&refusal)),
            Err(None) => Err(match schema.index(range.index) {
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

//! Runs a program on the rows of one step.
//!
//! A cursor is empty at the start of an item. Otherwise it is a block with the walk's position, followed by the runner's
//! position among the partners of the row there, if the last step ended within that row.

use std::cell::Cell;

use twofold_expr::{
    batch::Batch,
    program::{Limits, Partners, Pushed, Reply, Runner, skip::Skipper},
    value::Datum,
};
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    ids::PartitionId,
    limits::{QUERY_EFFORT_MAX, QUERY_REPLY_BYTES},
    message::{QueryConf, QueryReq, StepSource},
    operation::evaluate::CurrentRow,
    row::{RowRef, large::IN_PARTS},
    search::Search,
    wire::{Malformed, Reader, Writer},
};
use twofold_storage::{
    arena::StoredRow,
    store::{Score, Stop, Store, Visitor},
    versions::AsOf,
};

use super::{QueryScans, Refusal, cache::Compiled, partners::JoinedTables, unusable_index};
use crate::worker::{
    context::Context,
    read::snapshot::{Moment, as_of, check_unchanged},
};

/// The work of starting a walk again, in units of about 10 ns.
const SKIP_WORK: u64 = 200;
/// The work after which a direct read is declined.
const DIRECT_WORK_MAX: u32 = 6000;

struct Step<'a> {
    runner: Runner<'a>,
    schema: &'a Schema,
    tables: JoinedTables<'a>,
    /// The runner's position in the first row; empty if that row has not been started.
    paused: &'a [u8],
    /// Whether the program reads only the columns that stubs have.
    stubs_suffice: bool,
    examined: u64,
    /// The result for the last row.
    pushed: Result<Pushed, Malformed>,
    skipper: Option<Skipper<'a>>,
    /// The entry to which the last row has let the scan skip.
    skips_to: Option<Vec<u8>>,
    /// A search for the highest scores, and the least score that can still be among them.
    ranking: Option<(&'a Search, &'a Cell<f64>)>,
}

impl<'a> Visitor<'a> for Step<'a> {
    #[inline]
    fn charge(&mut self, work: u64) {
        self.runner.charge(work);
    }

    #[inline]
    fn is_full(&self) -> bool {
        self.runner.is_full() || self.tables.is_spent()
    }

    #[inline]
    fn visit(&mut self, partition: PartitionId, row: StoredRow<'a>, at_start: bool) -> bool {
        self.tables.partition = partition;
        if row.is_stub_or_idle() {
            return self.visit_cold(row, at_start);
        }
        let current = CurrentRow::stored(self.schema, row);
        !current.is_live(self.tables.now) || self.push(current.row, at_start)
    }

    fn visit_scored(
        &mut self,
        partition: PartitionId,
        row: StoredRow<'a>,
        at_start: bool,
        score: Score,
    ) -> bool {
        let Some((search, least)) = self.ranking else { return self.visit(partition, row, at_start) };
        if let Some(last) = self.runner.last_score() {
            // The nearest rows have the highest scores.
            least.set(if search.nearest_to.is_empty() { last } else { -last });
            let can_compare = search.nearest_to.is_empty() && !row.is_stub_or_idle();
            if can_compare
                && self.runner.is_outranked(&CurrentRow::stored(self.schema, row).row, score.bound.into())
            {
                return true;
            }
        }
        self.runner.assume_score(
            (search.is_exact && score.is_alone && score.bound.is_finite()).then_some(score.bound),
        );
        let is_done = self.visit(partition, row, at_start);
        self.runner.assume_score(None);
        is_done
    }
}

impl<'a> Step<'a> {
    /// Out of line, so that rows of memory tables pay for one test only.
    #[inline(never)]
    fn visit_cold(&mut self, row: StoredRow<'a>, at_start: bool) -> bool {
        let mut skeleton = Vec::new();
        let live = if self.stubs_suffice {
            let current = CurrentRow::stored(self.schema, row.indexed(&mut skeleton));
            current.is_live(self.tables.now).then_some(current.row)
        } else {
            self.tables.live(self.schema, row)
        };
        live.is_none_or(|row| self.push(row, at_start))
    }

    /// Returns whether the walk goes on.
    #[inline]
    fn push(&mut self, row: RowRef<'_>, at_start: bool) -> bool {
        let pushed = if at_start && !self.paused.is_empty() {
            self.runner.resume(&row, self.paused, &self.tables)
        } else {
            self.examined += 1;
            self.runner.push(&row, &self.tables)
        };
        if matches!(pushed, Ok(Pushed::Done)) {
            let Some(skipper) = &mut self.skipper else { return true };
            self.skips_to = skipper.observe(&row, &self.runner);
            return self.skips_to.is_none();
        }
        self.pushed = pushed;
        false
    }

    /// Like [`Store::walk`], and continues after each skip for as long as the step may.
    fn walk(
        &mut self,
        store: &'a Store,
        as_of: AsOf<'a>,
        request: &QueryReq<'_>,
        from: &[u8],
    ) -> Option<Stop> {
        let (schema, mut rest) = (self.schema, None::<QueryReq<'_>>);
        let mut stop = store.walk(as_of, schema, request, from, self)?;
        while let Some(entry) = self.skips_to.take().filter(|entry| *entry > stop.position) {
            (stop.position, self.paused) = (entry, &[]);
            self.charge(SKIP_WORK);
            if self.is_full() {
                break;
            }
            let rest = rest.get_or_insert_with(|| request.clone());
            if let StepSource::Ranges(ranges) = &mut rest.source {
                ranges.drain(..ranges.len() + stop.finished - request.source.items());
            }
            let next = store.walk(as_of, schema, rest, &stop.position, self)?;
            stop = Stop { finished: stop.finished + next.finished, ..next };
        }
        Some(stop)
    }
}

fn parse_cursor(cursor: &[u8]) -> Result<(&[u8], &[u8]), Malformed> {
    let mut reader = Reader::new(cursor, "query cursor");
    Ok((if cursor.is_empty() { &[] } else { reader.block()? }, reader.rest()))
}

fn cursor(position: &[u8], paused: &[u8]) -> Vec<u8> {
    let mut cursor = Vec::new();
    if !position.is_empty() || !paused.is_empty() {
        cursor.put_block(position);
        cursor.put(paused);
    }
    cursor
}

impl QueryScans {
    /// Runs a step of a search that [counts](Search::counts).
    fn count_terms(
        &mut self,
        cx: &Context,
        request: &QueryReq<'_>,
        (schema, search): (&Schema, &Search),
        from: &[u8],
        work_max: u64,
    ) -> Result<QueryConf, Refusal> {
        let counted = cx.store.count_terms(request, search, from, work_max);
        let (counts, stop, work) = counted.ok_or_else(|| unusable_index(schema, request.target))?;
        self.work += work;
        let (mut rows, mut reply) = (Batch::new(counts.len()), Vec::new());
        rows.push(counts.into_iter().map(Datum::UInt));
        Reply { rows, ..Reply::default() }.encode(&mut reply);
        let (finished, cursor) = (stop.finished as u32, cursor(&stop.position, &[]));
        Ok(QueryConf { request: request.request, finished, cursor, count: 0, reply })
    }

    pub(super) fn run_query(
        &mut self,
        cx: &mut Context,
        request: &QueryReq<'_>,
        compiled: &Compiled,
        moment: Option<Moment>,
    ) -> Result<QueryConf, Refusal> {
        let malformed = |malformed: Malformed| Refusal(request.target, malformed.into());
        let (from, paused) = parse_cursor(request.cursor).map_err(malformed)?;
        let work_max = if cx.direct.is_active() { DIRECT_WORK_MAX } else { QUERY_EFFORT_MAX };
        let limits = Limits {
            work: request.effort.min(work_max).into(),
            bytes: QUERY_REPLY_BYTES,
            rows: if request.rows == 0 { usize::MAX } else { request.rows as usize },
        };
        if let Some(search) = compiled.search.as_ref().filter(|search| search.counts) {
            return self.count_terms(cx, request, (&compiled.schema, search), from, limits.work);
        }
        let least_score = Cell::new(f64::MIN);
        let as_of = |table| as_of(&cx.store, table, moment);
        let time = moment.map_or(cx.time.max(compiled.client_time), |moment| moment.time);
        let index = request.target.index.filter(|_| matches!(request.source, StepSource::Ranges(_)));
        let index = index.filter(|_| compiled.search.is_none());
        let index = index.and_then(|id| compiled.schema.indexes.iter().find(|index| index.id == id));
        let mut step = Step {
            runner: Runner::new(&compiled.prepared, limits),
            schema: &compiled.schema,
            tables: JoinedTables::new(&cx.store, compiled, (time, limits.rows), as_of)?,
            paused,
            stubs_suffice: cx.store.stubs_have(
                compiled.schema.id,
                compiled.prepared.source().columns.iter().map(|(column, _)| *column),
            ),
            examined: 0,
            pushed: Ok(Pushed::Done),
            skipper: index.and_then(|index| Skipper::new(&compiled.prepared, &compiled.schema, index)),
            skips_to: None,
            ranking: compiled
                .search
                .as_ref()
                .filter(|it| it.base_score.is_some() || !it.nearest_to.is_empty())
                .map(|it| (it, &least_score)),
        };
        let (schema, as_of) = (&*compiled.schema, as_of(compiled.schema.id));
        let stop = match &compiled.search {
            Some(search) => {
                cx.store.search(as_of, (schema, request), (search, &least_score), from, &mut step)
            }
            None => step.walk(&cx.store, as_of, request, from),
        };
        let stop = stop.ok_or_else(|| unusable_index(step.schema, request.target))?;

        let Step { runner, examined, pushed, .. } = step;
        if cx.direct.is_active() && runner.work() >= DIRECT_WORK_MAX.into() {
            return Err(Refusal(request.target, Error::new(ErrorCode::TooLarge, "the step is not short")));
        }
        // A step that has used up its allowance is the last of this iteration.
        self.work += if runner.work() >= limits.work { QUERY_EFFORT_MAX.into() } else { runner.work() };
        // Clients read large values by plain scans, once they know that the table has any.
        let unreadable = |error: Malformed| match error {
            IN_PARTS => Refusal(
                request.target,
                Error::new(ErrorCode::StaleSchema, "a table has received its first large value"),
            ),
            other => malformed(other),
        };
        let (finished, cursor) = match pushed.map_err(unreadable)? {
            Pushed::Done => (stop.finished, cursor(&stop.position, &[])),
            Pushed::Paused(paused) => (stop.finished, cursor(&stop.position, &paused)),
            Pushed::Failed => (request.source.items(), Vec::new()),
        };
        if cx.store.has_missed() {
            return Ok(QueryConf::default());
        }
        check_unchanged(&cx.store, moment).map_err(|changed| Refusal(request.target, changed))?;
        cx.counters.scans += 1;
        cx.counters.scanned_rows += runner.rows() as u64;
        let mut reply = Vec::new();
        runner.finish(if request.counted { 0 } else { examined + stop.count }, &mut reply);
        Ok(QueryConf {
            request: request.request,
            finished: finished as u32,
            cursor,
            count: stop.count,
            reply,
        })
    }
}

//! Scans: partition after partition, some at a time, or range after range of an ordered index; no faster than they are read.

mod deferred;

use std::{
    collections::VecDeque,
    ops::{Bound, Range},
    sync::Arc,
    time::Duration,
};

use twofold_cluster_client::{
    request::{Answer, RangeStep, Request, Results},
    scan::Ranges,
};
use twofold_proto::{
    catalog::{Index, schema::Schema},
    error::{self, ErrorCode},
    failure::Failure,
    ids::{IndexId, PartitionId},
    message::changes_through,
    row::{
        index::EntryRange,
        value::{Value, ValueRef},
    },
};

use crate::{
    assemble::distribution_key,
    handle::{Handle, Held, Pending},
    truncation::is_stale,
};

/// Partitions that are asked for rows at a time.
const AHEAD: usize = 8;
/// The same for a scan of changed keys, whose replies are small and which writers may be waiting for.
const CHANGES_AHEAD: usize = 128;
/// How long all workers together are tried before partitions are asked: an index may be unfit for a while, and a worker gone.
const AT_ONCE: Duration = Duration::from_millis(100);

/// The steps of a scan: each is some rows of one partition, in no order, or the next ones of an index.
#[derive(Debug)]
pub struct Steps {
    handle: Handle,
    schema: Arc<Schema>,
    program: Vec<u8>,
    /// Rows that may yet be returned.
    left: u64,
    batch: u32,
    /// Of each step.
    pub deadline: Option<Duration>,
    /// An index of all rows: at first they are asked for by it, as they may be few.
    whole: Option<IndexId>,
    partitions: Range<u16>,
    ahead: VecDeque<(PartitionId, Pending)>,
    /// Of a scan by index: what is left.
    ranges: Option<Ranges>,
    /// Whether [`Steps::next_following`] has returned a step.
    has_started: bool,
    /// What is left of a reply with deferred rows.
    rest: Option<deferred::Rest>,
}

/// Rows that a scan has found.
#[derive(Debug)]
pub struct Step {
    /// A result for each row, with the columns that were asked for.
    pub rows: Results,
    /// How many of them count: the others are beyond the limit.
    pub count: usize,
    /// To be kept until the rows are used.
    pub held: Option<Held>,
}

impl Steps {
    /// A scan that returns what `program` says of at most `limit` rows, at most `batch` of them in a step. 0 is no limit.
    pub fn new(handle: &Handle, schema: &Arc<Schema>, program: Vec<u8>, limit: u64, batch: u32) -> Steps {
        let whole = schema.indexes.iter().find(|index| index.columns.is_empty() && index.is_public());
        Steps {
            handle: handle.clone(),
            schema: schema.clone(),
            whole: whole.filter(|_| batch == 0 && changes_through(&program).is_none()).map(|index| index.id),
            program,
            left: if limit == 0 { u64::MAX } else { limit },
            batch,
            deadline: None,
            partitions: 0..handle.tables().newest().partitions,
            ahead: VecDeque::new(),
            ranges: None,
            has_started: false,
            rest: None,
        }
    }

    /// The same of the rows in ranges of an index, in its order.
    #[must_use]
    pub fn by_index(self, ranges: Ranges) -> Steps {
        Steps { ranges: Some(ranges), whole: None, ..self }
    }

    /// Sets the most rows of each further step; 0 is no limit.
    pub fn set_batch(&mut self, rows: u32) {
        self.batch = rows;
    }

    /// Makes the further steps of a scan by index run another program, which must have the same conditions. Other scans have steps
    /// in flight, and return `false`.
    pub fn set_program(&mut self, program: &[u8]) -> bool {
        if self.ranges.is_some() {
            self.program = program.to_vec();
        }
        self.ranges.is_some()
    }

    /// Whether a scan by index has returned its last step. Other scans report `false`.
    pub fn is_finished(&self) -> bool {
        self.rest.is_none() && self.ranges.as_ref().is_some_and(|ranges| ranges.ranges.is_empty())
    }

    /// The next step, which may have no rows; `None`: there are no more. Where this is dropped while it waits, rows are
    /// lost.
    ///
    /// # Errors
    /// What a partition's node has said.
    pub async fn next(&mut self) -> Result<Option<Step>, Failure> {
        if self.left == 0 {
            return Ok(None);
        }
        let rest = match self.rest.take() {
            Some(rest) => Ok(rest),
            None => {
                let Some(step) = self.next_reply().await? else { return Ok(None) };
                deferred::Rest::new(step)
            }
        };
        let mut step = match rest {
            Ok(rest) => Box::pin(self.next_of_rest(rest)).await?,
            Err(step) => step,
        };
        // Steps that are under way together do not know of each other's rows.
        step.count = self.left.min(step.count as u64) as usize;
        self.left -= step.count as u64;
        Ok(Some(step))
    }

    /// The next rows as the data nodes return them.
    async fn next_reply(&mut self) -> Result<Option<Step>, Failure> {
        if let Some(ranges) = self.ranges.take() {
            return self.next_of(ranges).await;
        }
        if let Some(index) = self.whole.take()
            && let Some(all) = self.all_at_once(index).await
        {
            self.partitions = 0..0;
            return Ok(Some(all));
        }
        let ahead = if changes_through(&self.program).is_some() { CHANGES_AHEAD } else { AHEAD };
        while self.ahead.len() < ahead
            && let Some(partition) = self.partitions.next().map(PartitionId)
        {
            let pending = self.ask(partition, 0).await;
            self.ahead.push_back((partition, pending));
        }
        let Some((partition, pending)) = self.ahead.pop_front() else { return Ok(None) };
        match pending.delivery().await {
            (Answer::Scan { cursor, rows }, held) => {
                if let Some(cursor) = cursor {
                    let pending = self.ask(partition, cursor).await;
                    self.ahead.push_back((partition, pending));
                }
                Ok(Some(Step { count: rows.len(), rows, held }))
            }
            (Answer::Failed(failure), _) => Err(failure),
            (other, _) => {
                let text = format!("unexpected response to a scan: {other:?}");
                Err(error::Error::new(ErrorCode::Internal, text).into())
            }
        }
    }

    /// Like [`Steps::next`], but a scan of a table that was truncated before the first step moves to its successor.
    ///
    /// # Errors
    /// As [`Steps::next`]; [`ErrorCode::StaleSchema`] if the table is truncated after the first step.
    pub async fn next_following(&mut self) -> Result<Option<Step>, Failure> {
        loop {
            let start = (!self.has_started).then(|| self.ranges.clone());
            let failure = match self.next().await {
                Err(failure) if is_stale(&failure) => failure,
                other => {
                    self.has_started = true;
                    return other;
                }
            };
            let tables = self.handle.tables().newest();
            let successor = start.zip(tables.successor(&self.schema));
            if successor.and_then(|(ranges, present)| self.restart(present, ranges)).is_none() {
                return Err(tables.explain(failure, [&self.schema]));
            }
        }
    }

    /// Starts again on the successor of a truncated table. Returns `None` if that lacks the scan's index.
    fn restart(&mut self, present: &Arc<Schema>, mut ranges: Option<Ranges>) -> Option<()> {
        if let Some(ranges) = &mut ranges {
            let old = self.schema.index(ranges.index)?;
            let is_same = |index: &&Index| index.name == old.name && index.columns == old.columns;
            ranges.index = present.indexes.iter().find(is_same)?.id;
        }
        let fresh = Steps::new(&self.handle, present, Vec::new(), 0, self.batch);
        self.whole = fresh.whole.filter(|_| ranges.is_none());
        (self.schema, self.partitions, self.ahead, self.ranges) =
            (fresh.schema, fresh.partitions, fresh.ahead, ranges);
        Some(())
    }

    /// All rows that are left to be returned, if they fit one answer of each worker: there are far fewer of these than partitions.
    async fn all_at_once(&mut self, index: IndexId) -> Option<Step> {
        let deadline = Some(self.deadline.map_or(AT_ONCE, |deadline| deadline.min(AT_ONCE)));
        let step = RangeStep { deadline, ..self.range_step(index, None, EntryRange::default(), false) };
        let (Answer::Range { rest, rows }, held) =
            self.handle.begin(Request::RangeStep(step)).await.delivery().await
        else {
            return None;
        };
        // A deferred row may yet fail the conditions.
        let certain = rows.iter().filter(|row| !deferred::is_deferred(*row)).count();
        (rest.is_none() || certain as u64 >= self.left).then(|| Step { count: rows.len(), rows, held })
    }

    fn range_step(
        &self,
        index: IndexId,
        partition: Option<PartitionId>,
        range: EntryRange,
        descending: bool,
    ) -> RangeStep {
        RangeStep {
            table: self.schema.id,
            schema_version: self.schema.version,
            index,
            partition,
            range,
            descending,
            rows: self.rows(),
            program: self.program.clone(),
            deadline: self.deadline,
        }
    }

    /// The next step of a scan by index.
    async fn next_of(&mut self, mut ranges: Ranges) -> Result<Option<Step>, Failure> {
        let next = if ranges.descending { ranges.ranges.last_mut() } else { ranges.ranges.first_mut() };
        let Some(range) = next else {
            self.ranges = Some(ranges);
            return Ok(None);
        };
        let step = self.range_step(ranges.index, ranges.partition, range.clone(), ranges.descending);
        let (answer, held) = self.handle.begin(Request::RangeStep(step)).await.delivery().await;
        let (rest, rows) = match answer {
            Answer::Range { rest, rows } => (rest, rows),
            Answer::Failed(failure) => return Err(failure),
            other => {
                let text = format!("unexpected response to an index scan: {other:?}");
                return Err(error::Error::new(ErrorCode::Internal, text).into());
            }
        };
        match rest {
            Some(rest) => *range = rest,
            None if ranges.descending => drop(ranges.ranges.pop()),
            None => drop(ranges.ranges.remove(0)),
        }
        self.ranges = Some(ranges);
        Ok(Some(Step { count: rows.len(), rows, held }))
    }

    /// How many rows to ask for.
    fn rows(&self) -> u32 {
        match u32::try_from(self.left) {
            Ok(left) if self.batch == 0 => left,
            Ok(left) => left.min(self.batch),
            Err(_) => self.batch,
        }
    }

    async fn ask(&self, partition: PartitionId, cursor: u64) -> Pending {
        let rows = self.rows();
        let step = Request::ScanStep {
            table: self.schema.id,
            schema_version: self.schema.version,
            partition,
            cursor,
            rows,
            program: self.program.clone(),
            deadline: self.deadline,
        };
        self.handle.begin(step).await
    }
}

/// What a scan by index is to go through, by names and values.
#[derive(Clone, Debug)]
pub struct ByIndex {
    /// The index.
    pub name: String,
    /// Its first columns, and then the primary key's, have these values.
    pub equal: Vec<Value>,
    /// The least that the next column may be.
    pub lower: Bound<Value>,
    /// The most.
    pub upper: Bound<Value>,
    /// The last row comes first.
    pub descending: bool,
}

impl ByIndex {
    /// The same, of a table with so many partitions.
    ///
    /// # Errors
    /// If the table has no such index, or values do not fit it.
    pub fn ranges(&self, schema: &Schema, partitions: u16) -> Result<Ranges, error::Error> {
        let found = schema.indexes.iter().find(|index| index.name.eq_ignore_ascii_case(&self.name));
        let missing = || {
            let text = format!("table `{}` has no index `{}`", schema.name, self.name);
            error::Error::new(ErrorCode::BadColumn, text)
        };
        let index = found.ok_or_else(missing)?;
        if twofold_proto::row::index::truncation(schema, index).is_some() {
            let text = format!("index `{}` has only prefixes of long values; search it with SQL", index.name);
            return Err(error::Error::new(ErrorCode::NotSupported, text));
        }
        let equal: Vec<ValueRef<'_>> = self.equal.iter().map(Value::borrowed).collect();
        let range = EntryRange::new(schema, index, &equal, self.lower.as_ref(), self.upper.as_ref())
            .map_err(|refusal| refusal.error(schema, None))?;
        // Where the values fix the columns that place rows, one partition has them all.
        let fixed = |column: &u16| {
            let mut columns = index.columns.iter().chain(&schema.primary_key);
            equal.get(columns.position(|of| of == column)?).cloned()
        };
        let placing: Option<Vec<ValueRef<'_>>> = schema.distribution_key.iter().map(fixed).collect();
        let hash = placing.map(|values| distribution_key(schema, &values)).transpose()?;
        Ok(Ranges {
            index: index.id,
            ranges: vec![range],
            descending: self.descending,
            partition: hash.map(|hash| hash.partition(partitions)),
        })
    }
}

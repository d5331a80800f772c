//! Runs a program on the rows of one step of a scan.

mod join;

use twofold_proto::{row::RowRef, wire::Malformed};

use self::join::Position;
pub use self::join::{NoPartners, POSITION_BYTES_MAX, Partners};
use super::{
    Prepared, Reply,
    cost::{UNIT, Usage},
    prepared::Filter,
    sink::Sink,
    source::Source,
};
use crate::{
    error::{SqlError, codes},
    expression::{Context, tree::Expr},
    key,
    value::Datum,
};

/// The cost that counts as one unit of work.
const WORK_UNIT: u64 = 2 * UNIT;

/// When a step is full.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Units of work, each roughly 10 ns.
    pub work: u64,
    /// The size of the result in bytes. Its encoding is no larger.
    pub bytes: usize,
    /// The number of rows, for [`super::tree::Output::Rows`] only.
    pub rows: usize,
}

/// The outcome for one scanned row.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Pushed {
    /// The row is finished.
    Done,
    /// The step became full between two partners of the row. [`Runner::resume`] continues from this position.
    Paused(Vec<u8>),
    /// An expression failed. [`Runner::finish`] encodes the error, and the scan is over.
    Failed,
}

/// Why a row was not finished.
enum Stop {
    Failed(Box<SqlError>),
    Corrupt(Malformed),
    Paused,
}

impl From<Box<SqlError>> for Stop {
    fn from(error: Box<SqlError>) -> Stop {
        Stop::Failed(error)
    }
}

impl From<SqlError> for Stop {
    #[cold]
    fn from(error: SqlError) -> Stop {
        Stop::Failed(Box::new(error))
    }
}

impl From<Malformed> for Stop {
    fn from(malformed: Malformed) -> Stop {
        Stop::Corrupt(malformed)
    }
}

/// One step of a scan: takes stored rows and produces a [`Reply`].
#[derive(Debug)]
pub struct Runner<'p> {
    prepared: &'p Prepared,
    limits: Limits,
    context: Context<'static>,
    /// The joined row. Columns that are not loaded yet hold the values of an earlier row, whose buffers are reused.
    row: Vec<Datum>,
    /// A buffer for the keys of each join, then for those of each key filter.
    keys: Vec<Vec<Datum>>,
    sink: Sink<'p>,
    usage: Usage,
    /// Whether the result has reached a limit, or the program has failed.
    is_closed: bool,
    error: Option<Box<SqlError>>,
    /// Where the joins of a paused row are, innermost first.
    positions: Vec<Position>,
}

impl<'p> Runner<'p> {
    /// Starts a step.
    pub fn new(prepared: &'p Prepared, limits: Limits) -> Runner<'p> {
        let program = &prepared.program;
        let context = Context::default();
        context.strict.set(program.strict);
        let keys = program
            .joins
            .iter()
            .map(|join| &join.keys)
            .chain(program.key_filters.iter().map(|filter| &filter.values));
        Runner {
            prepared,
            limits,
            context,
            row: vec![Datum::Null; prepared.width],
            keys: keys.map(|keys| vec![Datum::Null; keys.len()]).collect(),
            sink: Sink::new(&program.output),
            usage: Usage::default(),
            is_closed: false,
            error: None,
            positions: Vec::new(),
        }
    }

    /// Runs the program on a row. It makes progress even if the step is full.
    ///
    /// # Errors
    /// If a stored row is malformed.
    #[inline]
    pub fn push(&mut self, row: &RowRef<'_>, partners: &impl Partners) -> Result<Pushed, Malformed> {
        match self.run(row, partners) {
            Ok(()) => Ok(Pushed::Done),
            Err(stop) => self.stopped(stop),
        }
    }

    /// Continues a row for which an earlier step returned [`Pushed::Paused`].
    ///
    /// # Errors
    /// If the position or a stored row is malformed.
    pub fn resume(
        &mut self,
        row: &RowRef<'_>,
        position: &[u8],
        partners: &impl Partners,
    ) -> Result<Pushed, Malformed> {
        self.positions = Position::decode(position, self.prepared)?;
        let pushed = self.push(row, partners);
        self.positions.clear();
        pushed
    }

    /// Whether the step should end.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.is_closed || self.work() >= self.limits.work
    }

    /// Adds work that the caller has done.
    #[inline]
    pub fn charge(&mut self, work: u64) {
        self.usage.cost += work.min(u32::MAX.into()) * WORK_UNIT;
    }

    /// The work so far.
    #[inline]
    pub fn work(&self) -> u64 {
        self.usage.cost / WORK_UNIT + self.context.work()
    }

    /// The size of the result so far, as [`Limits::bytes`] counts it.
    pub fn bytes(&self) -> usize {
        self.sink.bytes()
    }

    /// The number of result rows or groups so far.
    pub fn rows(&self) -> usize {
        self.sink.len()
    }

    /// The number of rows that have been added to an existing group.
    pub(super) fn duplicates(&self) -> usize {
        if let Sink::Groups { groups, added, .. } = &self.sink {
            added.saturating_sub(groups.len())
        } else {
            0
        }
    }

    /// Whether the reply would have no rows, warnings or error.
    pub fn is_empty(&self) -> bool {
        self.rows() == 0 && self.error.is_none() && self.context.warnings.borrow().count == 0
    }

    /// Appends the step's [`Reply`]. `examined` is the number of rows that it read from the scanned table.
    pub fn finish(self, examined: u64, out: &mut Vec<u8>) {
        match &self.error {
            Some(error) => Reply::encode_error(error, out),
            None => {
                Reply::encode_head(examined, &self.context.warnings.borrow(), out);
                self.sink.encode(out);
            }
        }
    }

    /// If the output is the first rows of an order: the first key that a row must reach, once that is known and a DOUBLE.
    pub fn last_score(&self) -> Option<f64> {
        if let Sink::Top(top) = &self.sink { top.last_score() } else { None }
    }

    /// Whether a row cannot be among those rows, if its first key is no better than `score`. This spares evaluating that key.
    pub fn is_outranked(&mut self, stored: &RowRef<'_>, score: f64) -> bool {
        let Sink::Top(top) = &self.sink else { return false };
        match (top.compare_score(score), &self.prepared.tie_loads) {
            (Some(std::cmp::Ordering::Equal), Some(loads)) => {
                self.load(loads, stored).is_ok() && !self.wins_tie()
            }
            (order, _) => order.is_some_and(std::cmp::Ordering::is_gt),
        }
    }

    /// Makes MATCH return a score that an index has computed for the next rows.
    pub fn assume_score(&mut self, score: Option<f32>) {
        self.context.searches.assumed = score;
    }

    fn wins_tie(&mut self) -> bool {
        if let Sink::Top(top) = &mut self.sink { top.wins_tie(&self.row, &self.context) } else { true }
    }

    /// Computes the distance from the stored bytes, so that most vectors are never copied.
    #[inline(never)]
    fn is_too_far(&mut self, stored: &RowRef<'_>) -> bool {
        let Some((column, probe)) = self.prepared.probe.as_ref().filter(|_| self.last_score().is_some())
        else {
            return false;
        };
        self.usage.cost += probe.bytes() as u64 / 2;
        let value = stored.get(*column);
        let vector =
            value.as_ref().ok().and_then(|value| value.as_bytes()).filter(|it| it.len() == probe.bytes());
        let distance = vector.map(|vector| probe.distance(vector)).filter(|distance| distance.is_finite());
        distance.is_some_and(|distance| self.is_outranked(stored, distance))
    }

    #[cold]
    fn stopped(&mut self, stop: Stop) -> Result<Pushed, Malformed> {
        let positions = std::mem::take(&mut self.positions);
        match stop {
            Stop::Paused => Ok(Pushed::Paused(Position::encode(&positions))),
            Stop::Corrupt(malformed) => Err(malformed),
            Stop::Failed(error) => {
                self.error.get_or_insert(error);
                self.is_closed = true;
                Ok(Pushed::Failed)
            }
        }
    }

    #[inline]
    fn run(&mut self, stored: &RowRef<'_>, partners: &dyn Partners) -> Result<(), Stop> {
        self.usage.longest = 0;
        self.usage.cost += WORK_UNIT;
        if !self.passes(&self.prepared.filter, stored)?
            || self.prepared.probe.is_some() && self.is_too_far(stored)
        {
            return Ok(());
        }
        if !self.prepared.key_filters.is_empty() && !self.passes_key_filters(stored)? {
            return Ok(());
        }
        self.continue_at(0, stored, partners)
    }

    /// Runs the joins from number `level` on, and then the output.
    #[inline]
    fn continue_at(
        &mut self,
        level: usize,
        stored: &RowRef<'_>,
        partners: &dyn Partners,
    ) -> Result<(), Stop> {
        if level < self.prepared.joins.len() {
            self.join(level, stored, partners)
        } else if let Sink::Count(rows) = &mut self.sink {
            *rows += 1;
            self.usage.cost += UNIT;
            Ok(())
        } else {
            self.output(stored)
        }
    }

    #[inline(always)]
    fn load(&mut self, sources: &[Source], stored: &RowRef<'_>) -> Result<(), Stop> {
        let row = *stored;
        for source in sources {
            if !source.reload(&row, &mut self.row[source.target]) {
                self.load_one(source, stored)?;
            }
        }
        self.usage.cost += UNIT * sources.len() as u64;
        Ok(())
    }

    #[inline(never)]
    fn load_one(&mut self, source: &Source, stored: &RowRef<'_>) -> Result<(), Stop> {
        let length = source.load(stored, &mut self.row[source.target])?;
        self.note_string(length)
    }

    /// Accounts for a string that has entered the row.
    #[inline(always)]
    fn note_string(&mut self, length: usize) -> Result<(), Stop> {
        self.usage.cost += length as u64;
        if length > self.usage.longest {
            if length > self.prepared.string_max {
                return Err(too_long(length));
            }
            self.usage.longest = length;
        }
        Ok(())
    }

    #[inline(always)]
    fn passes(&mut self, filters: &[Filter], stored: &RowRef<'_>) -> Result<bool, Stop> {
        for filter in filters {
            let holds = match filter.stored.as_ref().and_then(|test| test.holds(stored, &mut self.usage)) {
                Some(holds) => holds,
                None => self.holds(filter, stored)?,
            };
            if !holds {
                return Ok(false);
            }
        }
        Ok(true)
    }

    #[inline(never)]
    fn holds(&mut self, filter: &Filter, stored: &RowRef<'_>) -> Result<bool, Stop> {
        self.load(&filter.loads, stored)?;
        Ok(filter.condition.truth(&self.row, &self.context, &mut self.usage)? == Some(true))
    }

    #[inline]
    fn passes_key_filters(&mut self, stored: &RowRef<'_>) -> Result<bool, Stop> {
        let filters = self.prepared.program.key_filters.iter().zip(&self.prepared.key_filters);
        for (index, (filter, prepared)) in filters.enumerate() {
            self.usage.cost += WORK_UNIT;
            let hash = match prepared.integer.as_ref().and_then(|column| column.integer(stored)) {
                Some(integer) => Some(key::hash_integer(integer)),
                None => self.key_hash(index, stored)?,
            };
            if !hash.is_some_and(|hash| filter.filter.contains(hash)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The hash of the values of key filter number `index`; `None` if one is NULL.
    #[inline(never)]
    fn key_hash(&mut self, index: usize, stored: &RowRef<'_>) -> Result<Option<u64>, Stop> {
        let prepared = self.prepared;
        let (values, stage) =
            (&prepared.program.key_filters[index].values, &prepared.key_filters[index].stage);
        self.load(&stage.loads, stored)?;
        self.usage.charge(stage.cost);
        let buffer = &mut self.keys[prepared.joins.len() + index];
        Ok(key_of(values, &self.row, &self.context, buffer)?.map(key::hash))
    }

    #[inline(never)]
    fn output(&mut self, stored: &RowRef<'_>) -> Result<(), Stop> {
        let stage = &self.prepared.output;
        self.load(&stage.loads, stored)?;
        self.usage.charge(stage.cost);
        let copied = self.sink.push(&self.row, &self.context)?;
        self.usage.cost += copied as u64;
        self.is_closed |= self.sink.bytes() >= self.limits.bytes
            || matches!(self.sink, Sink::Rows { len, .. } if len >= self.limits.rows);
        Ok(())
    }
}

/// The values of `exprs`, in the row itself or in `buffer`; `None` if one is NULL.
#[inline]
fn key_of<'k>(
    exprs: &[Expr],
    row: &'k [Datum],
    context: &Context<'_>,
    buffer: &'k mut [Datum],
) -> Result<Option<&'k [Datum]>, Stop> {
    if let [Expr::Column(column, _)] = *exprs {
        return Ok(Some(&row[column..=column]).filter(|key| !key[0].is_null()));
    }
    Ok(evaluate_key(exprs, row, context, buffer)?.then_some(buffer))
}

/// Stores the values of `exprs` in `key`. Returns false if one is NULL.
#[inline]
fn evaluate_key(
    exprs: &[Expr],
    row: &[Datum],
    context: &Context<'_>,
    key: &mut [Datum],
) -> Result<bool, Stop> {
    for (expr, value) in exprs.iter().zip(key) {
        expr.evaluate_into(row, context, value)?;
        if value.is_null() {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cold]
fn too_long(length: usize) -> Stop {
    let text = format!("The statement has too many string operations for a value of {length} bytes");
    SqlError::new(codes::OUT_OF_SORT_MEMORY, text).into()
}

//! External merge sort. Runs are short, so that sorting one does not hold up other connections.

use std::collections::VecDeque;

use twofold_expr::{
    batch::Batch,
    budget::Kept,
    error::SqlError,
    expression::tree::Expr,
    program,
    sort::{Prefix, SortKey, compare_rows},
    value::Datum,
};
use twofold_sql_bind::rewrite::conditions::column;
use twofold_sql_plan::operators::{Node, Plan, Sort};

use super::{
    BATCH_BYTES, Demand, Env, Flow, Halt, Opened, Output, Sink, Sorting, finished,
    pipeline::leading_columns,
    rows::{evaluate_into, window_of},
    runs::Runs,
    spill::{Block, SpillFile, block_bytes},
};

/// The rows that are sorted at once.
pub(super) const RUN_ROWS: usize = 4096;
/// The runs on disk that are merged at once.
const MERGE_WIDTH: usize = 32;
/// The largest LIMIT for which the data nodes select the first rows.
const TOP_ROWS_MAX: u64 = 2048;

pub(super) async fn open<'e>(
    plan: &'e Plan,
    sort: &'e Sort,
    env: &mut Env<'e>,
    demand: Demand,
) -> Result<Opened<'e>, Halt> {
    let (_, last) = window_of(&sort.bounds, &env.context)?;
    let is_top = last.is_some_and(|last| last <= TOP_ROWS_MAX);
    // The input may be ordered by the leading keys. The run of the last row is then the last that matters.
    let runs = last.filter(|_| !sort.requested).zip(Runs::of(&sort.input));
    let rows =
        runs.as_ref().map(|(last, _)| last.saturating_add(1)).or(demand.rows.filter(|_| sort.requested));
    let locks = matches!(&sort.input.node, Node::Scan(scan) if env.locks_rows(scan));
    let sorting = locks.then(|| Sorting { order: sort.order.clone(), rows: demand.rows });
    let input_demand =
        Demand { keys: demand.keys, rows, visible: demand.visible && !is_top, pushes: is_top, sorting };
    let mut input = super::open(&sort.input, env, input_demand).await?;
    if (sort.requested || locks) && input.sorted {
        env.note(plan, || "provided by an index".into());
        return Ok(input.sorted(false));
    }
    let mut runs = runs.filter(|_| input.sorted);
    env.note(plan, || if runs.is_some() { "Using incremental sort" } else { "Using filesort" }.into());
    // Keys that are not columns are appended to the rows.
    let width = plan.columns.len();
    let (mut computed, mut order): (Vec<&Expr>, Vec<SortKey>) = (Vec::new(), Vec::new());
    for key in &sort.order {
        let position = column(&key.expr).unwrap_or_else(|| {
            computed.push(&key.expr);
            width + computed.len() - 1
        });
        order.push(SortKey { column: position, descending: key.descending });
    }
    let full_width = width + computed.len();
    if let Some(pipeline) = input.pipeline() {
        pipeline.rows = None;
        let values = pipeline
            .values
            .iter()
            .cloned()
            .chain(computed.iter().map(|key| pipeline.inline(key, &env.context)));
        let count = last.unwrap_or(0).max(1) as u32;
        if is_top
            && pipeline.close(program::tree::Output::Top {
                values: values.collect(),
                order: order.clone(),
                count,
            })
        {
            env.note(plan, || format!("Using top {count} at data nodes"));
            pipeline.use_vector_index(env);
            computed.clear();
        }
    }
    Ok(Opened::new(async move |env, sink| {
        let (mut sorter, mut values) = (Sorter::new(env, full_width, order, last), Vec::new());
        let mut has_enough = false;
        let flow = input
            .each(env, async |env, mut batch| {
                for index in 0..batch.len() {
                    if let Some((missing, runs)) = &mut runs {
                        has_enough = runs.is_boundary(batch.row(index)) && *missing == 0;
                        if has_enough {
                            return Err(Halt::Enough);
                        }
                        *missing = missing.saturating_sub(1);
                    }
                    evaluate_into(computed.iter().copied(), batch.row(index), &env.context, &mut values)?;
                    if sorter.add(batch.row_mut(index), &mut values) {
                        sorter.end_run(env).await?;
                    }
                }
                Ok(())
            })
            .await;
        finished(flow, has_enough)?;
        sorter.drain(width, env, sink).await
    }))
}

/// Sorted rows.
type Run = VecDeque<Block>;

/// A stable sort of any number of rows.
pub(super) struct Sorter {
    order: Vec<SortKey>,
    /// Only this many of the first rows are needed.
    limit: u64,
    /// A row that does not sort before this one is not needed.
    threshold: Option<Vec<Datum>>,
    unsorted: Batch,
    unsorted_bytes: usize,
    /// The bytes of the largest row. A merge holds a row of each run, so it takes fewer runs if rows are large.
    row_bytes_max: usize,
    /// The size at which `unsorted` becomes a run. Only runs are charged to the statement.
    run_bytes: usize,
    /// The runs on disk hold earlier rows than those in memory.
    on_disk: Vec<Run>,
    in_memory: Vec<Run>,
    memory: Kept,
    file: SpillFile,
}

impl Sorter {
    pub fn new(env: &Env<'_>, width: usize, order: Vec<SortKey>, limit: Option<u64>) -> Sorter {
        Sorter {
            order,
            limit: limit.unwrap_or(u64::MAX),
            threshold: None,
            unsorted: Batch::new(width),
            unsorted_bytes: 0,
            row_bytes_max: 1,
            run_bytes: (4 * BATCH_BYTES).min(env.context.keep().limit() / 4),
            on_disk: Vec::new(),
            in_memory: Vec::new(),
            memory: env.context.keep(),
            file: SpillFile::default(),
        }
    }

    /// Takes the values of `row` and `more` as one row. Returns whether [`Sorter::end_run`] must follow.
    #[must_use]
    pub fn add(&mut self, row: &mut [Datum], more: &mut Vec<Datum>) -> bool {
        self.unsorted.push(row.iter_mut().map(std::mem::take).chain(more.drain(..)));
        let row = self.unsorted.row(self.unsorted.len() - 1);
        if self.threshold.as_ref().is_some_and(|threshold| compare_rows(row, threshold, &self.order).is_ge())
        {
            self.unsorted.truncate(self.unsorted.len() - 1);
            return false;
        }
        let bytes = row.iter().map(Datum::bytes).sum::<usize>();
        (self.unsorted_bytes, self.row_bytes_max) =
            (self.unsorted_bytes + bytes, self.row_bytes_max.max(bytes));
        self.unsorted.len() >= RUN_ROWS || self.unsorted_bytes >= self.run_bytes
    }

    /// The buffered rows in order, up to the limit, with their first `width` columns.
    fn take_sorted(&mut self, width: usize) -> Batch {
        let empty = Batch::new(self.unsorted.width());
        let mut rows = std::mem::replace(&mut self.unsorted, empty);
        self.unsorted_bytes = 0;
        let mut entries: Vec<(Prefix, usize)> =
            rows.rows().map(|row| Prefix::of(row, &self.order)).zip(0..).collect();
        entries.sort_by(|(first, a), (second, b)| {
            first.compare(second).unwrap_or_else(|| compare_rows(rows.row(*a), rows.row(*b), &self.order))
        });
        let limit = usize::try_from(self.limit).unwrap_or(usize::MAX);
        let order: Vec<usize> = entries.into_iter().map(|(_, index)| index).take(limit).collect();
        leading_columns(&mut rows, Some(&order), width)
    }

    pub async fn end_run(&mut self, env: &mut Env<'_>) -> Flow {
        let run = self.take_sorted(self.unsorted.width());
        let (bytes, is_complete) = (run.bytes(), run.len() as u64 == self.limit && !run.is_empty());
        if is_complete {
            self.threshold = Some(run.row(run.len() - 1).to_vec());
        }
        if is_complete && run.len() <= RUN_ROWS / 2 && bytes <= self.run_bytes / 4 {
            // The first rows so far compete with the next ones.
            (self.unsorted, self.unsorted_bytes) = (run, bytes);
        } else if !run.is_empty() {
            self.in_memory.push(Run::from([Block::Memory(run)]));
            if !self.memory.more_to_spare(bytes) {
                let runs = std::mem::take(&mut self.in_memory);
                let merged = Box::pin(self.merge_to_disk(runs, env)).await?;
                self.on_disk.push(merged);
                self.memory = self.memory.another();
            }
        }
        Ok(env.pause().await?)
    }

    async fn merge_to_disk(&self, runs: Vec<Run>, env: &mut Env<'_>) -> Result<Run, Halt> {
        let (mut merge, mut run) = (Merge::new(runs, &self.order, self.limit).await?, Run::new());
        let bytes = block_bytes(env, MERGE_WIDTH);
        while let Some(batch) = merge.next(self.unsorted.width(), bytes).await? {
            run.push_back(self.file.write(env, &batch).await?);
            env.pause().await?;
        }
        Ok(run)
    }

    /// Passes on the first `width` columns of all rows, in order.
    pub async fn drain<'e>(mut self, width: usize, env: &mut Env<'e>, sink: &mut dyn Sink<'e>) -> Flow {
        if self.on_disk.is_empty() && self.in_memory.is_empty() {
            return sink.push(env, self.take_sorted(width)).await;
        }
        let last = self.take_sorted(self.unsorted.width());
        let mut runs = std::mem::take(&mut self.on_disk);
        let merge_width = (self.memory.limit() / self.row_bytes_max).clamp(2, MERGE_WIDTH);
        while runs.len() > merge_width {
            let mut shorter = std::mem::take(&mut runs).into_iter().peekable();
            while shorter.peek().is_some() {
                runs.push(
                    Box::pin(self.merge_to_disk(shorter.by_ref().take(merge_width).collect(), env)).await?,
                );
            }
        }
        runs.append(&mut self.in_memory);
        runs.push(Run::from([Block::Memory(last)]));
        let mut merge = Merge::new(runs, &self.order, self.limit).await?;
        while let Some(batch) = merge.next(width, BATCH_BYTES).await? {
            sink.push(env, batch).await?;
            env.pause().await?;
        }
        Ok(())
    }
}

/// The position in one run of a merge.
struct Cursor {
    rest: Run,
    batch: Batch,
    next: usize,
}

impl Cursor {
    /// Loads the next block if this one is used up. The batch is empty at the end of the run.
    async fn fill(&mut self) -> Result<(), SqlError> {
        while self.next == self.batch.len() {
            (self.batch, self.next) = (Batch::default(), 0);
            let Some(block) = self.rest.pop_front() else { break };
            self.batch = block.into_batch().await?;
        }
        Ok(())
    }
}

/// A run in a merge, with the prefix of its next row; `None` once it is used up.
#[derive(Clone, Copy)]
struct Contender {
    cursor: usize,
    prefix: Option<Prefix>,
}

/// A merge of runs, by a tree of losers. Of equal rows, that of the earlier run comes first.
struct Merge<'o> {
    cursors: Vec<Cursor>,
    /// The winner, and then the loser of each match. The parent of node `i` is `i / 2`, and cursor `c` is node `cursors.len() + c`.
    tree: Vec<Contender>,
    order: &'o [SortKey],
    left: u64,
}

impl<'o> Merge<'o> {
    async fn new(runs: Vec<Run>, order: &'o [SortKey], limit: u64) -> Result<Merge<'o>, SqlError> {
        let (count, none) = (runs.len(), Contender { cursor: 0, prefix: None });
        let mut merge = Merge { cursors: Vec::new(), tree: vec![none; count.max(1)], order, left: limit };
        let mut winners = vec![none; count];
        for rest in runs {
            let mut cursor = Cursor { rest, batch: Batch::default(), next: 0 };
            cursor.fill().await?;
            merge.cursors.push(cursor);
            winners.push(merge.contender(merge.cursors.len() - 1));
        }
        for node in (1..count).rev() {
            let (a, b) = (winners[2 * node], winners[2 * node + 1]);
            (winners[node], merge.tree[node]) = if merge.is_before(&a, &b) { (a, b) } else { (b, a) };
        }
        merge.tree[0] = winners.get(1).copied().unwrap_or(none);
        Ok(merge)
    }

    #[inline]
    fn contender(&self, cursor: usize) -> Contender {
        let Cursor { batch, next, .. } = &self.cursors[cursor];
        Contender { cursor, prefix: (*next < batch.len()).then(|| Prefix::of(batch.row(*next), self.order)) }
    }

    #[inline]
    fn is_before(&self, a: &Contender, b: &Contender) -> bool {
        let (Some(first), Some(second)) = (&a.prefix, &b.prefix) else { return a.prefix.is_some() };
        let row = |cursor: usize| self.cursors[cursor].batch.row(self.cursors[cursor].next);
        let by_rows = || compare_rows(row(a.cursor), row(b.cursor), self.order).then(a.cursor.cmp(&b.cursor));
        first.compare(second).unwrap_or_else(by_rows).is_lt()
    }

    /// Repeats the matches of the winner after its cursor has advanced.
    fn replay(&mut self) {
        let mut winner = self.contender(self.tree[0].cursor);
        let mut node = (self.cursors.len() + winner.cursor) / 2;
        while node > 0 {
            if self.is_before(&self.tree[node], &winner) {
                std::mem::swap(&mut self.tree[node], &mut winner);
            }
            node /= 2;
        }
        self.tree[0] = winner;
    }

    /// The next rows, with their first `width` columns, up to about so many bytes.
    async fn next(&mut self, width: usize, bytes: usize) -> Result<Option<Batch>, SqlError> {
        let mut output = Output::new(width);
        while self.tree[0].prefix.is_some() && self.left > 0 {
            let cursor = &mut self.cursors[self.tree[0].cursor];
            let is_full =
                output.push(cursor.batch.row_mut(cursor.next)[..width].iter_mut().map(std::mem::take));
            (cursor.next, self.left) = (cursor.next + 1, self.left - 1);
            if cursor.next == cursor.batch.len() {
                cursor.fill().await?;
            }
            self.replay();
            if is_full || output.bytes >= bytes {
                break;
            }
        }
        Ok(Some(output.take()).filter(|batch| !batch.is_empty()))
    }
}

//! Runs a long chain of subqueries in one operator, if many of them are joins.
//!
//! Separate joins would each copy the values of all earlier subqueries. Here a chunk of rows stays in place. Each step gets only
//! the columns that it reads, and then adds columns or discards rows.
//!
//! A step may read its whole table for each chunk. A longer chain therefore keeps the size of its chunks, and spills finished columns.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Range,
};

use twofold_expr::{
    batch::Batch, budget::Kept, error::SqlError, expression::tree::Expr, key::Fold, value::Datum,
};
use twofold_sql_plan::{
    operators::{ColumnId, Join, JoinKind, Node, Plan},
    sequence::uses_variables,
};

use super::{
    BATCH_BYTES, Demand, Env, Flow, Halt, Opened, Output, Sink,
    apply::{PerRow, is_lateral},
    finished,
    join::ChunkJoiner,
    rows::all_hold,
    spill::{Block, SpillFile, block_bytes, reserve},
};

/// Fewer joins copy little, and as separate operators they can partition their inputs on disk.
const JOINS_MIN: usize = 32;
/// The least and the most memory of a chunk.
const CHUNK_BYTES: [usize; 2] = [2 * BATCH_BYTES, 32 << 20];
/// A chunk has room for the columns of so many steps.
const RESIDENT_STEPS: usize = 32;
/// The number of spills in one chunk for which blocks are sized.
const SPILLS: usize = 256;

/// The number of steps in the chain that ends with `plan`, if it is long enough. EXPLAIN needs separate operators to count their rows.
pub(super) fn length(plan: &Plan, env: &Env<'_>) -> Option<usize> {
    let (mut plan, mut steps, mut joins) = (plan, 0, 0);
    while let Some(input) = input_of_step(plan, env) {
        joins += usize::from(matches!(plan.node, Node::Join(_)));
        (plan, steps) = (input, steps + 1);
    }
    (joins >= JOINS_MIN && env.trace.is_none() && env.backend.takes_shortcuts()).then_some(steps)
}

/// The input of a node that returns each of its rows at most once, and that can be repeated.
fn input_of_step<'e>(plan: &'e Plan, env: &Env<'_>) -> Option<&'e Plan> {
    let has_effects = |condition: &Expr| uses_variables(condition) || condition.is_volatile();
    match &plan.node {
        Node::Join(join) if join.pushdown.is_none() && !join.keys.is_empty() && !multiplies_rows(join) => {
            Some(&join.inputs[0])
        }
        Node::Apply(apply) if !apply.varies && !is_lateral(apply) => Some(&apply.input),
        Node::Filter { input, conditions }
            if !conditions.iter().any(has_effects) && !env.must_wait_for(conditions) =>
        {
            Some(input)
        }
        _ => None,
    }
}

fn multiplies_rows(join: &Join) -> bool {
    match (&join.kind, &join.inputs[1].node) {
        (JoinKind::Left, Node::Aggregate(groups)) => {
            !groups.grouping.keys.iter().zip(&groups.ids).all(|(key, id)| {
                let (value, fold) = (&key.0, key.1);
                let has_same_fold = |collation| Fold::of(value.bound_type(), collation) == fold;
                join.keys.iter().any(|own| own.ids[1] == Some(*id) && has_same_fold(own.collation))
            })
        }
        (kind, _) => matches!(kind, JoinKind::Inner | JoinKind::Left),
    }
}

pub(super) async fn open<'e>(
    top: &'e Plan,
    length: usize,
    env: &mut Env<'e>,
    demand: Demand,
) -> Result<Opened<'e>, Halt> {
    let (mut source, mut steps, mut width) = (top, Vec::with_capacity(length), 0);
    while let Some(input) = input_of_step(source, env) {
        steps.push(Step::new(source, input, env));
        (source, width) = (input, width.max(input.columns.len()));
    }
    let mut needed: BTreeSet<ColumnId> = source.columns.iter().copied().collect();
    for step in &mut steps {
        let used = step.read.iter().map(|(_, id)| id).chain(&step.added);
        step.finished = used.copied().filter(|id| needed.insert(*id)).collect();
    }
    steps.reverse();
    let wanted = demand.rows.and_then(|rows| usize::try_from(rows.max(1)).ok());
    let input = super::open(source, env, Demand { pushes: false, ..demand }).await?;
    let sorted = input.sorted;
    let opened = Opened::new(async move |env, sink| {
        let memory = env.context.keep();
        let bytes_max = (memory.free() / 4).clamp(CHUNK_BYTES[0], CHUNK_BYTES[1]);
        let added: usize = steps.iter().map(|step| step.added.len()).sum();
        let widest = steps.iter().map(|step| step.added.len()).max().unwrap_or(0);
        let resident = source.columns.len() + added.min(RESIDENT_STEPS * widest) + 1;
        let rows_max = (bytes_max / (2 * size_of::<Datum>() * resident)).max(1);
        let (row, returned) = (vec![Datum::Null; width], top.columns.iter().copied().collect());
        let mut chain =
            Chain { top, source, steps, row, returned, added, memory, bytes_max, rows_max, can_spill: true };
        let (mut rows, mut bytes, mut wanted) =
            (Batch::new(source.columns.len()), 0, wanted.unwrap_or(usize::MAX));
        input
            .each(env, async |env, mut batch| {
                while !batch.is_empty() {
                    let count = wanted.min(chain.rows_max);
                    let rest = batch.split_off(count - rows.len());
                    bytes += batch.bytes();
                    rows.append(std::mem::replace(&mut batch, rest));
                    if rows.len() == count || bytes >= bytes_max / 2 {
                        chain.run(&rows, env, sink).await?;
                        rows.truncate(0);
                        (bytes, wanted) = (0, wanted.saturating_mul(4));
                    }
                }
                Ok(())
            })
            .await?;
        chain.run(&rows, env, sink).await
    });
    Ok(opened.sorted(sorted))
}

struct Chain<'e> {
    top: &'e Plan,
    source: &'e Plan,
    steps: Vec<Step<'e>>,
    /// The input row of a step, of which only the columns that it reads are filled in.
    row: Vec<Datum>,
    returned: BTreeSet<ColumnId>,
    /// The number of columns that all steps add.
    added: usize,
    memory: Kept,
    bytes_max: usize,
    rows_max: usize,
    /// False once a spill has failed. Smaller chunks then do without.
    can_spill: bool,
}

struct Step<'e> {
    work: Work<'e>,
    /// The columns that it reads, with their positions in its input.
    read: Vec<(usize, ColumnId)>,
    added: Vec<ColumnId>,
    /// The added columns, its own or earlier ones, that it is the last step to use.
    finished: Vec<ColumnId>,
}

enum Work<'e> {
    Join(Box<ChunkJoiner<'e>>),
    Apply(PerRow<'e>, &'e JoinKind),
    Filter(&'e [Expr]),
}

/// Rows, stored by column.
struct Chunk {
    columns: BTreeMap<ColumnId, Vec<Datum>>,
    /// The numbers of the rows that no step has discarded, ascending.
    live: Vec<usize>,
    len: usize,
    /// The bytes that steps may still add.
    free: usize,
    spilled: Vec<SpilledColumns>,
}

/// Columns of a chunk, stored by row in a file.
struct SpilledColumns {
    ids: Vec<ColumnId>,
    blocks: VecDeque<Block>,
    /// The block that is being read, and the number of its first row.
    current: Batch,
    first: usize,
}

impl SpilledColumns {
    /// Reads on to the block that has this row.
    async fn seek(&mut self, number: usize) -> Result<(), SqlError> {
        while number >= self.first + self.current.len()
            && let Some(block) = self.blocks.pop_front()
        {
            self.first += self.current.len();
            self.current = block.into_batch().await?;
        }
        Ok(())
    }
}

/// Where a chunk has a column.
enum Place<'c> {
    Memory(&'c [Datum]),
    Spilled { spill: usize, position: usize },
}

impl Chunk {
    fn remove(&mut self, id: ColumnId) -> Vec<Datum> {
        let column = self.columns.remove(&id).expect("a column is finished only once");
        self.free = self.free.saturating_add(column.iter().map(Datum::bytes).sum());
        column
    }

    /// Moves columns to a file. The memory that is needed to read them back stays charged.
    async fn spill(
        &mut self,
        ids: Vec<ColumnId>,
        file: &SpillFile,
        env: &mut Env<'_>,
    ) -> Result<(), SqlError> {
        let mut columns: Vec<_> = ids.iter().map(|id| self.remove(*id)).collect();
        let (mut blocks, mut output, mut largest) = (VecDeque::new(), Output::new(ids.len()), 0);
        let block_bytes = block_bytes(env, SPILLS);
        for number in 0..self.len {
            let is_full = output.push(columns.iter_mut().map(|column| std::mem::take(&mut column[number])));
            if is_full || output.bytes >= block_bytes || number + 1 == self.len {
                largest = largest.max(output.bytes);
                blocks.push_back(file.write(env, &output.take()).await?);
            }
        }
        self.free = self.free.saturating_sub(largest);
        self.spilled.push(SpilledColumns { ids, blocks, current: output.take(), first: 0 });
        Ok(())
    }

    /// Passes on these columns of the live rows.
    async fn emit<'e>(
        mut self,
        ids: &[ColumnId],
        output: &mut Output,
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Flow {
        let mut places: BTreeMap<_, _> =
            self.columns.iter().map(|(id, column)| (*id, Place::Memory(column))).collect();
        for (spill, columns) in self.spilled.iter().enumerate() {
            places.extend(
                columns.ids.iter().zip(0..).map(|(id, position)| (*id, Place::Spilled { spill, position })),
            );
        }
        let places: Vec<&Place<'_>> = ids.iter().map(|id| &places[id]).collect();
        for &number in &self.live {
            for columns in &mut self.spilled {
                columns.seek(number).await?;
            }
            let row = places.iter().map(|place| match **place {
                Place::Memory(column) => &column[number],
                Place::Spilled { spill, position } => {
                    let SpilledColumns { current, first, .. } = &self.spilled[spill];
                    &current.row(number - first)[position]
                }
            });
            if output.push(row.cloned()) {
                output.flush(env, sink).await?;
            }
        }
        Ok(())
    }
}

impl<'e> Chain<'e> {
    /// Passes rows through all steps. A chunk whose values outgrow its memory starts again with half as many rows.
    async fn run(&mut self, rows: &Batch, env: &mut Env<'e>, sink: &mut dyn Sink<'e>) -> Flow {
        let (mut start, mut output) = (0, Output::new(self.top.columns.len()));
        while start < rows.len() {
            let (end, warnings) =
                (rows.len().min(start + self.rows_max), env.context.warnings.borrow().clone());
            let Some(chunk) = self.compute(rows, start..end, env).await? else {
                env.context.warnings.replace(warnings);
                self.rows_max = (end - start) / 2;
                continue;
            };
            chunk.emit(&self.top.columns, &mut output, env, sink).await?;
            (start, self.memory) = (end, self.memory.another());
        }
        output.flush(env, sink).await
    }

    /// Returns `None` if several rows need too much memory.
    async fn compute(
        &mut self,
        rows: &Batch,
        range: Range<usize>,
        env: &mut Env<'e>,
    ) -> Result<Option<Chunk>, Halt> {
        let (len, column) =
            (range.len(), |at: usize| range.clone().map(|row| rows.row(row)[at].clone()).collect());
        let columns = self.source.columns.iter().zip(0..).map(|(id, at)| (*id, column(at))).collect();
        let allowed = if len == 1 { usize::MAX } else { self.bytes_max };
        let mut chunk = Chunk { columns, live: (0..len).collect(), len, free: allowed, spilled: Vec::new() };
        // The steps' hash tables would otherwise take it first.
        reserve(&mut self.memory, self.bytes_max.min(size_of::<Datum>() * self.added * len));
        let (file, mut spillable) = (SpillFile::default(), Vec::new());
        for step in &mut self.steps {
            finished(step.run(&mut chunk, &mut self.row, env).await, chunk.free == 0)?;
            let bytes = allowed.saturating_sub(chunk.free);
            if chunk.free == 0 || !reserve(&mut self.memory, bytes) && bytes > CHUNK_BYTES[0] {
                if len > 1 {
                    return Ok(None);
                }
                self.memory.allow_for(bytes);
                self.memory.more(bytes.saturating_sub(self.memory.bytes()))?;
            }
            for &id in &step.finished {
                match self.returned.contains(&id) {
                    true => spillable.push(id),
                    false => drop(chunk.remove(id)),
                }
            }
            if chunk.free < allowed / 4 && self.can_spill && !spillable.is_empty() {
                self.can_spill = chunk.spill(std::mem::take(&mut spillable), &file, env).await.is_ok();
                if !self.can_spill {
                    return Ok(None);
                }
            }
            env.pause().await?;
        }
        Ok(Some(chunk))
    }
}

impl<'e> Step<'e> {
    fn new(plan: &'e Plan, input: &Plan, env: &Env<'e>) -> Step<'e> {
        let mut positions = Vec::new();
        let mut read = |expr: &Expr| {
            expr.each_column(&mut |at| positions.extend((at < input.columns.len()).then_some(at)))
        };
        let (work, added) = match &plan.node {
            Node::Join(join) => {
                join.keys.iter().map(|key| &key.sides[0]).chain(&join.on).for_each(read);
                let added = match join.kind {
                    JoinKind::Mark(mark) => vec![mark],
                    JoinKind::Semi | JoinKind::Anti => Vec::new(),
                    _ => join.inputs[1].columns.clone(),
                };
                (Work::Join(Box::new(ChunkJoiner::new(join, &positions))), added)
            }
            Node::Apply(apply) => {
                apply.arguments.iter().for_each(|(_, value)| read(value));
                if let JoinKind::Quantified { comparison, .. } = &apply.kind {
                    read(&comparison.of);
                }
                (
                    Work::Apply(PerRow::new(apply, env), &apply.kind),
                    plan.columns[input.columns.len()..].to_vec(),
                )
            }
            Node::Filter { conditions, .. } => {
                conditions.iter().for_each(read);
                (Work::Filter(conditions), Vec::new())
            }
            _ => unreachable!("no other node is a step"),
        };
        Step {
            work,
            read: positions.into_iter().map(|at| (at, input.columns[at])).collect(),
            added,
            finished: Vec::new(),
        }
    }

    /// Stops with [`Halt::Enough`] when the chunk is full.
    async fn run(&mut self, chunk: &mut Chunk, row: &mut [Datum], env: &mut Env<'e>) -> Flow {
        let read: Vec<(usize, &[Datum])> =
            self.read.iter().map(|(at, id)| (*at, &chunk.columns[id][..])).collect();
        let (mut added, mut kept) = (vec![vec![Datum::Null; chunk.len]; self.added.len()], Vec::new());
        let mut keep = |number: usize, values: &mut [Datum]| {
            kept.push(number);
            for (column, value) in added.iter_mut().zip(values) {
                chunk.free = chunk.free.saturating_sub(value.bytes());
                column[number] = std::mem::take(value);
            }
            if chunk.free == 0 { Err(Halt::Enough) } else { Ok(()) }
        };
        let load = |number: usize, row: &mut [Datum]| {
            read.iter().for_each(|(at, column)| row[*at].clone_from(&column[number]))
        };
        match &mut self.work {
            Work::Join(joiner) => {
                let mut left = Batch::with_capacity(1 + read.len(), chunk.live.len());
                for &number in &chunk.live {
                    left.push(
                        [Datum::UInt(number as u64)]
                            .into_iter()
                            .chain(read.iter().map(|(_, column)| column[number].clone())),
                    );
                }
                let mut sink = async |_: &mut Env<'e>, mut joined: Batch| {
                    (0..joined.len()).try_for_each(|index| match joined.row_mut(index) {
                        [Datum::UInt(number), values @ ..] => keep(*number as usize, values),
                        _ => unreachable!("a joined row begins with its number"),
                    })
                };
                joiner.run(left, env, &mut sink).await?;
            }
            Work::Apply(subquery, kind) => {
                for &number in &chunk.live {
                    load(number, row);
                    let (value, _) = subquery.value(row, env).await?;
                    match (&kind, value == true.into()) {
                        (JoinKind::Semi, false) | (JoinKind::Anti, true) => {}
                        _ => keep(number, &mut [value])?,
                    }
                }
            }
            Work::Filter(conditions) => {
                for &number in &chunk.live {
                    load(number, row);
                    if all_hold(conditions, row, &env.context)? {
                        keep(number, &mut [])?;
                    }
                }
            }
        }
        let unused = (chunk.len - kept.len()) * self.added.len();
        chunk.free = chunk.free.saturating_sub(unused * Datum::Null.bytes());
        kept.sort_unstable();
        chunk.live = kept;
        chunk.columns.extend(self.added.iter().copied().zip(added));
        Ok(())
    }
}

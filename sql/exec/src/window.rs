//! Window functions.
//!
//! Input rows are numbered and buffered. The current row is passed on as soon as every function has seen the rows that it needs,
//! and rows that no function will read again are released. A running total or a short frame therefore needs little memory, while
//! a function that reads to the end of its partition buffers the partition, in a temporary file if necessary.

mod buffer;
mod partition;
mod sliding;

use twofold_expr::{batch::Batch, expression::tree::Expr, value::Datum};
use twofold_sql_bind::tree::{FrameBound, Window, WindowFunction};

use self::{
    buffer::Buffer,
    partition::{Partition, Side, Stall},
    sliding::Sliding,
};
use super::{Env, Flow, Opened, Output, Sink};

/// Appends one column for each of `windows`. The input is sorted by their common partition and order.
pub(super) fn open<'e>(input: Opened<'e>, windows: &'e [Window]) -> Opened<'e> {
    Opened::new(async move |env, sink| {
        let mut operator = Windows {
            partition: Partition::new(Buffer::new(env, windows)),
            functions: windows.iter().map(Function::new).collect(),
        };
        input
            .each(env, async |env, batch: Batch| {
                operator.partition.buffer.append(env, batch).await?;
                operator.emit(env, sink).await
            })
            .await?;
        operator.partition.buffer.is_complete = true;
        operator.emit(env, sink).await
    })
}

struct Windows<'e> {
    partition: Partition<'e>,
    functions: Vec<Function<'e>>,
}

impl<'e> Windows<'e> {
    /// Passes on the rows whose values no longer depend on further input.
    async fn emit(&mut self, env: &mut Env<'e>, sink: &mut dyn Sink<'e>) -> Flow {
        let mut output = Output::new(self.partition.buffer.width + self.functions.len());
        let mut values = Vec::with_capacity(self.functions.len());
        while self.partition.current < self.partition.buffer.len {
            match self.compute(env, &mut values).await {
                Ok(()) => {}
                Err(Stall::NeedsInput) => break,
                Err(Stall::Failed(error)) => return Err(error.into()),
            }
            let row = self.partition.buffer.row(env, self.partition.current).await?;
            if output.push(row.iter().cloned().chain(values.drain(..))) {
                output.flush(env, sink).await?;
            }
            self.partition.current += 1;
        }
        let needed = self.functions.iter().map(|function| function.first_needed(&self.partition));
        self.partition.buffer.release(needed.fold(self.partition.current, u64::min));
        output.flush(env, sink).await
    }

    /// Computes the values of the current row. After a stall it can be called again for the same row.
    async fn compute(&mut self, env: &mut Env<'e>, values: &mut Vec<Datum>) -> Result<(), Stall> {
        self.partition.enter_row(env).await?;
        let mut memory = env.context.keep();
        for function in &mut self.functions {
            let value = function.value(env, &mut self.partition).await?;
            memory.more_for(&value)?;
            values.push(value);
        }
        Ok(())
    }
}

/// The state of one window function.
struct Function<'e> {
    window: &'e Window,
    /// The first row of the latest frame.
    start: u64,
    /// The row after the latest frame.
    end: u64,
    /// The value of `end` for the latest frame that was complete. A stall can leave `end` further on.
    settled: u64,
    /// The row that FIRST_VALUE, LAST_VALUE or NTH_VALUE read last, and its value.
    picked: Option<(u64, Datum)>,
    sliding: Option<Sliding<'e>>,
}

impl<'e> Function<'e> {
    fn new(window: &'e Window) -> Function<'e> {
        Function { window, start: 0, end: 0, settled: 0, picked: None, sliding: None }
    }

    async fn value(&mut self, env: &mut Env<'e>, partition: &mut Partition<'e>) -> Result<Datum, Stall> {
        let (first, current) = (partition.start, partition.current);
        let (position, before_peers) = (current - first, partition.peers_start - first);
        Ok(match &self.window.function {
            WindowFunction::RowNumber => Datum::UInt(position + 1),
            WindowFunction::Rank => Datum::UInt(before_peers + 1),
            WindowFunction::DenseRank => Datum::UInt(partition.peer_groups),
            WindowFunction::PercentRank => {
                let others = partition.len(env).await? - 1;
                Datum::Double(before_peers as f64 / others.max(1) as f64)
            }
            WindowFunction::CumeDist => {
                let rows = partition.len(env).await?;
                Datum::Double((partition.peers_end(env).await? - first) as f64 / rows as f64)
            }
            WindowFunction::Ntile(buckets) => {
                Datum::UInt(bucket(position, partition.len(env).await?, *buckets))
            }
            WindowFunction::Shifted { value, offset, default } => {
                let (expr, row) = match current.checked_add_signed(*offset).filter(|other| *other >= first) {
                    Some(other) if partition.contains(env, other).await? => (value, other),
                    _ => (default, current),
                };
                partition.buffer.evaluate(env, expr, row).await?
            }
            WindowFunction::Nth(value, skipped) => {
                self.move_frame(env, partition).await?;
                self.pick(env, partition, value, self.start.saturating_add(*skipped)).await?
            }
            WindowFunction::Last(value) => {
                self.move_frame(env, partition).await?;
                self.pick(env, partition, value, self.end.saturating_sub(1)).await?
            }
            WindowFunction::Aggregate(aggregate) => {
                self.move_frame(env, partition).await?;
                let sliding = self.sliding.get_or_insert_with(|| Sliding::new(env, aggregate));
                sliding.value(env, &mut partition.buffer, self.start..self.end).await?
            }
        })
    }

    async fn move_frame(&mut self, env: &mut Env<'e>, partition: &mut Partition<'e>) -> Result<(), Stall> {
        partition.seek(env, self.window, Side::Start, &mut self.start).await?;
        partition.seek(env, self.window, Side::End, &mut self.end).await?;
        self.settled = self.end;
        Ok(())
    }

    /// The value for a row; NULL if the row is outside the frame.
    async fn pick(
        &mut self,
        env: &mut Env<'e>,
        partition: &mut Partition<'e>,
        value: &Expr,
        row: u64,
    ) -> Result<Datum, Stall> {
        match &self.picked {
            _ if !(self.start..self.end).contains(&row) => Ok(Datum::Null),
            Some((picked, value)) if *picked == row => Ok(value.clone()),
            _ => {
                let value = partition.buffer.evaluate(env, value, row).await?;
                self.picked = Some((row, value.clone()));
                Ok(value)
            }
        }
    }

    /// A row before which it will read no more.
    fn first_needed(&self, partition: &Partition<'_>) -> u64 {
        let frame = &self.window.frame;
        let steps_back = |bound: &FrameBound| matches!(bound, FrameBound::Range { monotonic: false, .. });
        let needed = match &self.window.function {
            WindowFunction::Shifted { offset, .. } => partition.current.saturating_add_signed(*offset),
            WindowFunction::Nth(..) | WindowFunction::Last(_) | WindowFunction::Aggregate(_) => {
                match frame.start {
                    _ if steps_back(&frame.start) || steps_back(&frame.end) => partition.start,
                    // What it needs of the rows in the frame is in `picked` or `sliding`.
                    FrameBound::Unbounded => self.settled.saturating_sub(1),
                    _ => self.start.min(self.end.saturating_sub(1)),
                }
            }
            _ => partition.current,
        };
        needed.max(partition.start)
    }
}

/// The bucket of the row that has `position` rows before it. The first buckets are larger by one row if necessary.
fn bucket(position: u64, rows: u64, buckets: u64) -> u64 {
    let (size, larger) = (rows / buckets, rows % buckets);
    match position.checked_sub(larger * (size + 1)) {
        None => position / (size + 1) + 1,
        Some(rest) => larger + rest / size + 1,
    }
}

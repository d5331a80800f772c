//! Operators that hold no rows: filter, projection, repetition and limit, and the sources that need no scan.

use twofold_expr::{
    batch::Batch,
    budget::KeptRows,
    error::SqlError,
    expression::{Context, json::JsonTable, tree::Expr},
    value::Datum,
};
use twofold_sql_bind::{
    rewrite::conditions::{column, conjunction},
    system::table::SystemTable,
};
use twofold_sql_plan::{
    operators::{Bounds, ColumnId, Plan, UNREAD},
    sequence::uses_variables,
};

use super::{Demand, Env, Flow, Halt, Opened, Output, Pending, Sink, finished, open, scan::for_workers};

/// A value of at least this many bytes is charged to the statement's memory while its row is computed.
const LARGE_VALUE_BYTES: usize = 4096;

pub(super) fn all_hold(conditions: &[Expr], row: &[Datum], context: &Context<'_>) -> Result<bool, SqlError> {
    for condition in conditions {
        if !condition.holds(row, context)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Appends the values of expressions to `values`.
pub(super) fn evaluate_into<'x>(
    exprs: impl IntoIterator<Item = &'x Expr>,
    row: &[Datum],
    context: &Context<'_>,
    values: &mut Vec<Datum>,
) -> Result<(), SqlError> {
    let mut memory = None;
    for expr in exprs {
        let value = match expr {
            Expr::Column(index, _) => row[*index].clone(),
            other => other.evaluate(row, context)?,
        };
        if value.as_bytes().is_some_and(|bytes| bytes.len() >= LARGE_VALUE_BYTES) {
            memory.get_or_insert_with(|| context.keep()).more_for(&value)?;
        }
        values.push(value);
    }
    Ok(())
}

/// The batch with only these columns, which are distinct.
pub(super) fn pick(mut batch: Batch, columns: &[usize]) -> Batch {
    if columns.iter().copied().eq(0..batch.width()) {
        return batch;
    }
    let mut picked = Batch::with_capacity(columns.len(), batch.len());
    for index in 0..batch.len() {
        let row = batch.row_mut(index);
        picked.push(columns.iter().map(|column| std::mem::take(&mut row[*column])));
    }
    picked
}

pub(super) fn single<'e>() -> Opened<'e> {
    Opened::new(async |env, sink| {
        let mut batch = Batch::new(0);
        batch.push([]);
        sink.push(env, batch).await
    })
}

pub(super) fn system<'e>(plan: &'e Plan, source: &'e SystemTable, filter: &'e [Expr]) -> Opened<'e> {
    Opened::new(async move |env, sink| {
        let filter = conjunction(filter.to_vec());
        let mut is_read: Vec<bool> = plan.columns.iter().map(|id| *id != UNREAD).collect();
        filter.iter().for_each(|filter| filter.each_column(&mut |column| is_read[column] = true));
        let all = env.backend.system_rows(*source, &is_read, filter.as_ref(), &env.context).await?;
        push_all(plan, all, env, sink).await
    })
}

pub(super) fn json<'e>(plan: &'e Plan, document: &'e Expr, table: &'e JsonTable) -> Opened<'e> {
    Opened::new(async move |env, sink| {
        let document = match env.must_wait_for([document]) {
            true => Box::pin(env.with_calls(|context| document.evaluate(&[], context))).await?,
            false => document.evaluate(&[], &env.context)?,
        };
        let all = env.context.beside(&document, || table.rows(&document, &env.context))?;
        drop(document);
        push_all(plan, all, env, sink).await
    })
}

async fn push_all<'e>(plan: &Plan, all: KeptRows, env: &mut Env<'e>, sink: &mut dyn Sink<'e>) -> Flow {
    let mut output = Output::new(plan.columns.len());
    for row in all.rows {
        if output.push(row) {
            output.flush(env, sink).await?;
        }
    }
    output.flush(env, sink).await
}

pub(super) fn filter<'e>(mut input: Opened<'e>, conditions: &'e [Expr], env: &Env<'e>) -> Opened<'e> {
    if let Some(pipeline) = input.pipeline() {
        let own = conditions
            .iter()
            .map(|condition| for_workers(&pipeline.inline(condition, &env.context), &env.context));
        let own: Vec<Expr> = own.collect();
        if pipeline.extend(|program| {
            program.joins.last_mut().map_or(&mut program.filter, |join| &mut join.filter).extend(own)
        }) {
            return input;
        }
    }
    // The consumer can assign a variable that the next row's condition reads.
    let (sorted, is_row_by_row) = (input.sorted, conditions.iter().any(uses_variables));
    let filtered = Opened::new(async move |env, sink| {
        input
            .each(env, async |env, mut batch| {
                if is_row_by_row {
                    for index in 0..batch.len() {
                        if all_hold(conditions, batch.row(index), &env.context)? {
                            let mut row = Batch::new(batch.width());
                            row.push(batch.row_mut(index).iter_mut().map(std::mem::take));
                            sink.push(env, row).await?;
                        }
                    }
                    return Ok(());
                }
                batch.retain(|row| all_hold(conditions, row, &env.context))?;
                sink.push(env, batch).await
            })
            .await
    });
    filtered.sorted(sorted)
}

pub(super) fn project<'e>(mut input: Opened<'e>, exprs: &'e [(ColumnId, Expr)], env: &Env<'e>) -> Opened<'e> {
    if let Some(pipeline) = input.pipeline() {
        let values: Vec<Expr> = exprs.iter().map(|(_, expr)| pipeline.inline(expr, &env.context)).collect();
        let output = twofold_expr::program::tree::Output::Rows([&values[..], &pipeline.index_order].concat());
        // Rows beyond a LIMIT must not cause warnings or errors.
        let is_safe = pipeline.rows.is_none() || values.iter().all(|value| column(value).is_some());
        if is_safe && pipeline.extend(|program| program.output = output) {
            pipeline.values = values;
            return input;
        }
    }
    let sorted = input.sorted;
    let projected = Opened::new(async move |env, sink| {
        let (mut output, mut values) = (Output::new(exprs.len()), Vec::with_capacity(exprs.len()));
        input
            .each(env, async |env, batch| {
                for row in batch.rows() {
                    evaluate_into(exprs.iter().map(|(_, expr)| expr), row, &env.context, &mut values)?;
                    if output.push(values.drain(..)) {
                        output.flush(env, sink).await?;
                    }
                }
                sink.push(env, output.take()).await
            })
            .await
    });
    projected.sorted(sorted)
}

pub(super) fn repeat<'e>(input: Opened<'e>, count: &'e Expr) -> Opened<'e> {
    Opened::new(async move |env, sink| {
        input
            .each(env, async |env, batch| {
                let mut output = Output::new(batch.width() + 1);
                for row in batch.rows() {
                    for ordinal in 0..count.evaluate(row, &env.context)?.to_i128().unwrap_or(0) as i64 {
                        if output.push(row.iter().cloned().chain([Datum::Int(ordinal)])) {
                            output.flush(env, sink).await?;
                        }
                    }
                }
                output.flush(env, sink).await
            })
            .await
    })
}

/// The value of LIMIT or OFFSET.
///
/// # Errors
/// 1210 if it is not a number of rows.
pub fn row_count(count: Option<&Expr>, context: &Context<'_>) -> Result<Option<u64>, SqlError> {
    let Some(count) = count else { return Ok(None) };
    twofold_sql_bind::table::rows::limit_value(&count.evaluate(&[], context)?).map(Some)
}

/// The rows to skip, and the number of the last row to return.
pub(super) fn window_of(bounds: &Bounds, context: &Context<'_>) -> Result<(u64, Option<u64>), SqlError> {
    let skip = row_count(bounds.offset.as_ref(), context)?.unwrap_or(0);
    Ok((skip, row_count(bounds.limit.as_ref(), context)?.map(|limit| limit.saturating_add(skip))))
}

pub(super) async fn limit<'e>(
    input: &'e Plan,
    bounds: &Bounds,
    env: &mut Env<'e>,
    demand: Demand,
) -> Result<Opened<'e>, Halt> {
    let (skip, last) = window_of(bounds, &env.context)?;
    let rows = [last, demand.rows.map(|rows| rows.saturating_add(skip))].into_iter().flatten().min();
    let input = open(input, env, Demand { rows, visible: true, ..Demand::default() }).await?;
    Ok(first_rows(input, skip, last.unwrap_or(u64::MAX)))
}

/// The rows after the first `skip`, up to the one with the number `last`.
pub(super) fn first_rows(input: Opened<'_>, skip: u64, last: u64) -> Opened<'_> {
    Opened::new(async move |env, sink| {
        let mut limited = Limited { offset: skip, limit: last - skip, sink };
        let flow = if last == 0 { Ok(()) } else { input.run(env, &mut limited).await };
        env.backend.note_skipped(skip - limited.offset);
        finished(flow, limited.limit == 0)
    })
}

/// Discards `offset` more rows, and then passes on `limit` more.
struct Limited<'s, 'e> {
    offset: u64,
    limit: u64,
    sink: &'s mut dyn Sink<'e>,
}

impl<'e> Sink<'e> for Limited<'_, 'e> {
    fn push<'a>(&'a mut self, env: &'a mut Env<'e>, mut batch: Batch) -> Pending<'a, Flow> {
        Box::pin(async move {
            let skipped = self.offset.min(batch.len() as u64);
            let passed = self.limit.min(batch.len() as u64 - skipped);
            self.offset -= skipped;
            if passed > 0 {
                batch.truncate((skipped + passed) as usize);
                let batch = if skipped > 0 { batch.split_off(skipped as usize) } else { batch };
                self.sink.push(env, batch).await?;
                self.limit -= passed;
            }
            if self.limit == 0 && self.offset == 0 { Err(Halt::Enough) } else { Ok(()) }
        })
    }

    fn offset(&mut self) -> Option<&mut u64> {
        Some(&mut self.offset)
    }
}

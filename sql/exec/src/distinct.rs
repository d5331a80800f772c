//! Removes duplicates. Rows pass at once while their keys fit in memory; the others are partitioned and follow at the end.

use twofold_expr::{
    batch::Batch,
    budget::Kept,
    error::SqlError,
    expression::tree::Expr,
    key::{self, Fold, KeyTable},
    value::Datum,
};
use twofold_sql_plan::operators::Plan;

use super::{
    Demand, Env, Flow, Halt, Opened, Pending, Sink,
    lookup::through_groups,
    rows::evaluate_into,
    runs::Runs,
    seek,
    spill::{Partitions, check_growth, must_spill},
};

/// With more distinct rows than this, one step of a scan finds too few duplicates to be worth hashing.
const PUSHED_ROWS_MAX: f64 = 4096.0;

pub(super) async fn open<'e>(
    plan: &'e Plan,
    input: &'e Plan,
    keys: &'e [(Expr, Fold)],
    env: &mut Env<'e>,
    demand: Demand,
) -> Result<Opened<'e>, Halt> {
    // If the rows are all that matters, each worker can remove its own duplicates first.
    let pushes = demand.rows.is_none() && plan.rows.is_none_or(|rows| rows <= PUSHED_ROWS_MAX);
    let demand = Demand { keys: through_groups(demand.keys, keys, &input.columns), pushes, ..demand };
    let runs = Runs::of(input);
    let mut input = match seek::deciding_rows(input, (keys, &[]), &demand, env).await? {
        Some(rows) => rows,
        None => super::open(input, env, demand).await?,
    };
    if let Some(runs) = runs.filter(|_| input.sorted) {
        return Ok(by_runs(input, keys, runs));
    }
    env.note(plan, || "Using temporary".into());
    if let Some(pipeline) = input.pipeline().filter(|_| pushes) {
        if pipeline.keeps_order(env).await? {
            pipeline.prefer_index_of_values();
        } else if pipeline.close_distinct() {
            env.note(plan, || "Using groups at data nodes".into());
        }
    }
    Ok(Opened::new(async move |env, sink| {
        let mut seen = Deduplicator::new(env, keys, 0);
        input
            .each(env, async |env, batch| {
                let fresh = seen.filter(batch, env).await?;
                sink.push(env, fresh).await
            })
            .await?;
        seen.finish(env, sink).await
    }))
}

/// Keeps the order of an input whose duplicates are in one run.
fn by_runs<'e>(input: Opened<'e>, keys: &'e [(Expr, Fold)], mut runs: Runs) -> Opened<'e> {
    let opened = Opened::new(async move |env, sink| {
        let mut seen = Deduplicator::new(env, keys, 0);
        input
            .each(env, async |env, batch| {
                let mut fresh = Batch::new(batch.width());
                for (is_boundary, rows) in runs.split(batch) {
                    if is_boundary {
                        let ended = std::mem::replace(&mut seen, Deduplicator::new(env, keys, 0));
                        if ended.deferred.is_some() {
                            sink.push(env, std::mem::replace(&mut fresh, Batch::new(rows.width()))).await?;
                            ended.finish(env, sink).await?;
                        }
                    }
                    fresh.append(seen.filter(rows, env).await?);
                }
                sink.push(env, fresh).await
            })
            .await?;
        seen.finish(env, sink).await
    });
    opened.sorted(true)
}

/// Replaces `key` by the folded values of these expressions.
fn folded_key(
    keys: &[(Expr, Fold)],
    row: &[Datum],
    env: &Env<'_>,
    key: &mut Vec<Datum>,
) -> Result<(), SqlError> {
    key.resize(keys.len(), Datum::Null);
    let mut computed = Vec::new();
    let exprs = keys.iter().map(|(expr, _)| expr).filter(|expr| !matches!(expr, Expr::Column(..)));
    evaluate_into(exprs, row, &env.context, &mut computed)?;
    let mut computed = computed.iter();
    for ((expr, folding), folded) in keys.iter().zip(key) {
        let value = if let Expr::Column(column, _) = expr { row.get(*column) } else { computed.next() };
        folding.apply_into(value.unwrap_or(&Datum::Null), folded);
    }
    Ok(())
}

/// Lets the first row of each key through.
pub(super) struct Deduplicator<'k> {
    keys: &'k [(Expr, Fold)],
    seen: KeyTable,
    memory: Kept,
    /// Present once `seen` is full: the rows whose keys are not in it.
    deferred: Option<Partitions>,
    level: u32,
}

impl<'k> Deduplicator<'k> {
    pub fn new(env: &Env<'_>, keys: &'k [(Expr, Fold)], level: u32) -> Deduplicator<'k> {
        Deduplicator {
            keys,
            seen: KeyTable::new(keys.len()),
            memory: env.context.keep(),
            deferred: None,
            level,
        }
    }

    /// The rows that are known to be the first of their keys.
    pub async fn filter(&mut self, mut batch: Batch, env: &mut Env<'_>) -> Result<Batch, SqlError> {
        let mut key = Vec::with_capacity(self.keys.len());
        let Some(deferred) = &mut self.deferred else {
            batch.retain(|row| {
                folded_key(self.keys, row, env, &mut key)?;
                check_growth(&mut self.memory, self.seen.bytes()).map(|()| self.seen.insert(&key).1)
            })?;
            if must_spill(&mut self.memory, self.seen.bytes(), self.seen.len(), self.level)? {
                self.deferred = Some(Partitions::new(env, batch.width(), self.level));
            }
            return Ok(batch);
        };
        for index in 0..batch.len() {
            folded_key(self.keys, batch.row(index), env, &mut key)?;
            if self.seen.find(&key).is_none() {
                deferred.add(key::hash(&key), batch.row_mut(index));
            }
        }
        deferred.write(env).await?;
        Ok(Batch::new(batch.width()))
    }

    /// Passes on the first rows of the deferred keys.
    pub fn finish<'a, 'e>(self, env: &'a mut Env<'e>, sink: &'a mut dyn Sink<'e>) -> Pending<'a, Flow>
    where
        'k: 'a,
    {
        let Deduplicator { keys, deferred, level, .. } = self;
        Box::pin(async move {
            let Some(deferred) = deferred else { return Ok(()) };
            for blocks in deferred.finish(env).await? {
                let mut seen = Deduplicator::new(env, keys, level + 1);
                for block in blocks {
                    let fresh = seen.filter(block.into_batch().await?, env).await?;
                    sink.push(env, fresh).await?;
                    env.pause().await?;
                }
                seen.finish(env, sink).await?;
            }
            Ok(())
        })
    }
}

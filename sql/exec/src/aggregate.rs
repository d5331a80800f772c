//! Hash aggregation. When memory runs out, the partial groups are partitioned on disk and merged partition by partition.

use twofold_expr::{
    aggregate::AggregateKind,
    batch::Batch,
    budget::Kept,
    error::SqlError,
    expression::{Context, tree::Expr},
    group::{
        GroupTable,
        aggregate::{Aggregate, Grouping},
    },
    key::{self, Fold},
    program,
    types::SqlType,
    value::Datum,
};
use twofold_proto::{format::ClusterVersion, row::collation::Collation};
use twofold_sql_bind::tree::follows_input;
use twofold_sql_plan::operators::{Aggregation, AggregationRole, Node, Plan};

use super::{
    BATCH_ROWS, Demand, Env, Flow, Halt, Opened, Pending, Sink,
    distinct::Deduplicator,
    finished,
    lookup::through_groups,
    runs::Runs,
    seek,
    spill::{Partitions, check_growth, must_spill},
};

pub(super) async fn open<'e>(
    plan: &'e Plan,
    aggregation: &'e Aggregation,
    env: &mut Env<'e>,
    demand: Demand,
) -> Result<Opened<'e>, Halt> {
    let Aggregation { input, grouping, takes_first, .. } = aggregation;
    // GROUP_CONCAT without ORDER BY shows the order of its input.
    let shows_order =
        |aggregate: &Aggregate| aggregate.concat.as_ref().is_some_and(|concat| concat.order.is_empty());
    let pushes = grouping.aggregates.iter().all(|aggregate| !aggregate.distinct && !shows_order(aggregate));
    let visible = matches!(input.node, Node::Scan(_)) && has_traces_of_order(grouping, env)
        || grouping.aggregates.iter().any(follows_input)
        || demand.visible
            && aggregation.role == AggregationRole::SetOperation
            && matches!(input.node, Node::Union { .. });
    let keys = through_groups(demand.keys, &grouping.keys, &input.columns);
    let unordered = Demand { keys, rows: takes_first.then_some(1), visible, pushes, sorting: None };
    let aggregates = &grouping.aggregates[..grouping.unranked()];
    let deciding = seek::deciding_rows(input, (&grouping.keys, aggregates), &unordered, env).await?;
    if deciding.is_none()
        && !grouping.keys.is_empty()
        && let Some(runs) = Runs::of(input)
    {
        // A group is complete once the next has begun.
        let rows = demand.rows.map(|rows| rows.saturating_add(1));
        let input = super::open(input, env, Demand { rows, pushes: false, ..unordered.clone() }).await?;
        if input.sorted {
            env.note(plan, || "Using groups in index order".into());
            return Ok(by_runs(input, aggregation, runs));
        }
    }
    let mut input = match deciding {
        Some(rows) => rows,
        None => super::open(input, env, unordered).await?,
    };
    let takes_first = *takes_first && input.sorted;
    let mut merges = false;
    if let Some(pipeline) = input.pipeline() {
        pipeline.rows = None;
        let mut partial = grouping.clone();
        partial.keys.iter_mut().for_each(|(key, _)| *key = pipeline.inline(key, &env.context));
        // Workers of version 24 cannot rank rows. They return each spelling as a group, with the least value of each part of its ranks.
        let unranked = partial.unranked();
        if unranked < partial.aggregates.len() && pipeline.version < ClusterVersion::V25 {
            partial.aggregates[unranked..].iter_mut().for_each(|rank| rank.kind = AggregateKind::Min);
            for (_, fold) in &mut partial.keys {
                if let Fold::Text(collation) = fold {
                    *collation = Collation::Binary;
                }
            }
        }
        for aggregate in &mut partial.aggregates {
            aggregate.each_expr_mut(&mut |expr| *expr = pipeline.inline(expr, &env.context));
        }
        merges = pushes
            && !pipeline.keeps_order(env).await?
            && pipeline.close(program::tree::Output::Groups(partial));
    }
    if merges {
        env.note(plan, || "Using groups at data nodes".into());
    }
    if !grouping.keys.is_empty() {
        env.note(plan, || "Using temporary".into());
    }
    Ok(Opened::new(async move |env, sink| {
        let mut aggregator = Aggregator::new(env, aggregation, 0);
        match (merges, takes_first) {
            (true, _) => input.each(env, async |env, batch| Ok(aggregator.merge(&batch, env).await?)).await?,
            (_, true) => aggregator.add_first(input, env).await?,
            _ => Box::pin(aggregator.add_all(input, env)).await?,
        }
        if grouping.keys.is_empty() {
            aggregator.groups.ensure_group();
        }
        aggregator.finish(env, sink).await
    }))
}

/// Returns the groups of each run as soon as it ends.
fn by_runs<'e>(input: Opened<'e>, aggregation: &'e Aggregation, mut runs: Runs) -> Opened<'e> {
    let opened = Opened::new(async move |env, sink| {
        let keys = distinct_keys(&aggregation.grouping, &env.context);
        let start = |env: &Env<'e>| (Aggregator::new(env, aggregation, 0), deduplicators(&keys, env));
        let mut current = start(env);
        input
            .each(env, async |env, batch| {
                for (is_boundary, rows) in runs.split(batch) {
                    if is_boundary {
                        let (mut aggregator, seen) = std::mem::replace(&mut current, start(env));
                        aggregator.add_deferred(seen, env).await?;
                        aggregator.finish(env, sink).await?;
                    }
                    current.0.add(&rows, &mut current.1, env).await?;
                }
                Ok(())
            })
            .await?;
        let (mut aggregator, seen) = current;
        aggregator.add_deferred(seen, env).await?;
        aggregator.finish(env, sink).await
    });
    opened.sorted(true)
}

/// Whether the order of the rows decides the last digits of a sum, or which spelling of a text key is stored.
fn has_traces_of_order(grouping: &Grouping, env: &Env<'_>) -> bool {
    let sums_floats = |aggregate: &Aggregate| {
        matches!(aggregate.kind, AggregateKind::Sum | AggregateKind::Avg)
            && aggregate.sql_type(env.context.parameters) == SqlType::Double
    };
    let is_folded = |(_, folding): &(Expr, Fold)| matches!(folding, Fold::Text(by) if !by.is_binary());
    grouping.aggregates.iter().any(sums_floats)
        || env.footprint.is_write && grouping.keys.iter().any(is_folded)
}

/// The key under which a DISTINCT aggregate counts a row once: the group's, and its own value.
fn distinct_key(grouping: &Grouping, aggregate: &Aggregate, context: &Context<'_>) -> Vec<(Expr, Fold)> {
    let parts =
        aggregate.concat.iter().flat_map(|concat| &concat.parts).map(|part| (part.clone(), Fold::None));
    let mut own: Vec<_> = parts.collect();
    if own.is_empty() {
        let folded = |argument: &Expr| {
            (argument.clone(), Fold::of(argument.sql_type(context.parameters), aggregate.collation))
        };
        own.extend(aggregate.argument.as_ref().map(folded));
    }
    [grouping.keys.clone(), own].concat()
}

/// The position and the [`distinct_key`] of each DISTINCT aggregate.
type DistinctKeys = Vec<(usize, Vec<(Expr, Fold)>)>;

fn distinct_keys(grouping: &Grouping, context: &Context<'_>) -> DistinctKeys {
    let distinct = grouping.aggregates.iter().enumerate().filter(|(_, aggregate)| aggregate.distinct);
    distinct.map(|(at, aggregate)| (at, distinct_key(grouping, aggregate, context))).collect()
}

fn deduplicators<'k>(keys: &'k DistinctKeys, env: &Env<'_>) -> Vec<(usize, Deduplicator<'k>)> {
    keys.iter().map(|(at, keys)| (*at, Deduplicator::new(env, keys, 0))).collect()
}

struct Aggregator<'g> {
    aggregation: &'g Aggregation,
    groups: GroupTable<&'g Grouping>,
    memory: Kept,
    spilled: Option<Partitions>,
    level: u32,
}

impl<'g> Aggregator<'g> {
    fn new(env: &Env<'_>, aggregation: &'g Aggregation, level: u32) -> Aggregator<'g> {
        Aggregator {
            aggregation,
            groups: GroupTable::new(&aggregation.grouping),
            memory: env.context.keep(),
            spilled: None,
            level,
        }
    }

    async fn add_all<'e>(&mut self, input: Opened<'e>, env: &mut Env<'e>) -> Flow {
        let keys = distinct_keys(&self.aggregation.grouping, &env.context);
        let mut seen = deduplicators(&keys, env);
        input.each(env, async |env, batch| self.add(&batch, &mut seen, env).await).await?;
        self.add_deferred(seen, env).await
    }

    async fn add(
        &mut self,
        batch: &Batch,
        seen: &mut [(usize, Deduplicator<'_>)],
        env: &mut Env<'_>,
    ) -> Flow {
        for row in batch.rows() {
            self.groups.add(row, &env.context)?;
            check_growth(&mut self.memory, self.groups.bytes())?;
        }
        for (aggregate, seen) in seen {
            let fresh = seen.filter(batch.clone(), env).await?;
            fresh.rows().try_for_each(|row| self.groups.add_to(*aggregate, row, &env.context))?;
        }
        Ok(self.make_room(env).await?)
    }

    /// Adds the values of DISTINCT aggregates that did not fit in memory.
    async fn add_deferred<'e>(&mut self, seen: Vec<(usize, Deduplicator<'_>)>, env: &mut Env<'e>) -> Flow {
        for (aggregate, seen) in seen {
            let mut add = async |env: &mut Env<'e>, fresh: Batch| {
                fresh.rows().try_for_each(|row| self.groups.add_to(aggregate, row, &env.context))?;
                Ok(self.make_room(env).await?)
            };
            seen.finish(env, &mut add).await?;
        }
        Ok(())
    }

    /// Computes a lone MIN or MAX from the first row in which its column is not NULL.
    async fn add_first<'e>(&mut self, input: Opened<'e>, env: &mut Env<'e>) -> Flow {
        let argument = self.aggregation.grouping.aggregates[0].argument.as_ref().unwrap_or(&Expr::NULL);
        let flow = input
            .each(env, async |env, batch| {
                for row in batch.rows() {
                    if !argument.evaluate(row, &env.context)?.is_null() {
                        self.groups.add(row, &env.context)?;
                        return Err(Halt::Enough);
                    }
                }
                Ok(())
            })
            .await;
        finished(flow, true)
    }

    async fn merge(&mut self, partials: &Batch, env: &mut Env<'_>) -> Result<(), SqlError> {
        partials.rows().try_for_each(|partial| self.groups.merge(partial, &env.context))?;
        self.make_room(env).await
    }

    async fn make_room(&mut self, env: &mut Env<'_>) -> Result<(), SqlError> {
        if must_spill(&mut self.memory, self.groups.bytes(), self.groups.len(), self.level)? {
            Box::pin(self.spill(env)).await?;
        }
        Ok(())
    }

    async fn spill(&mut self, env: &mut Env<'_>) -> Result<(), SqlError> {
        let grouping @ Grouping { keys, .. } = &self.aggregation.grouping;
        let spilled =
            self.spilled.get_or_insert_with(|| Partitions::new(env, grouping.partial_width(), self.level));
        let mut groups = std::mem::replace(&mut self.groups, GroupTable::new(grouping));
        let (count, mut key) = (groups.len(), Vec::<Datum>::new());
        for start in (0..count).step_by(BATCH_ROWS) {
            let mut partials = groups.take_partial(start..count.min(start + BATCH_ROWS));
            for index in 0..partials.len() {
                key.clear();
                key.extend(partials.row(index).iter().zip(keys).map(|(value, (_, fold))| fold.apply(value)));
                spilled.add(key::hash(&key), partials.row_mut(index));
            }
            spilled.write(env).await?;
        }
        self.memory = self.memory.another();
        Ok(())
    }

    fn finish<'a, 'e>(mut self, env: &'a mut Env<'e>, sink: &'a mut dyn Sink<'e>) -> Pending<'a, Flow>
    where
        'g: 'a,
    {
        Box::pin(async move {
            if self.spilled.is_some() {
                self.spill(env).await?;
            }
            let Some(spilled) = self.spilled.take() else {
                let count = self.groups.len();
                for start in (0..count).step_by(BATCH_ROWS) {
                    let rows = self.groups.take_final(start..count.min(start + BATCH_ROWS), &env.context)?;
                    sink.push(env, rows).await?;
                    env.pause().await?;
                }
                return Ok(());
            };
            for blocks in spilled.finish(env).await? {
                let mut partition = Aggregator::new(env, self.aggregation, self.level + 1);
                for block in blocks {
                    partition.merge(&block.into_batch().await?, env).await?;
                }
                partition.finish(env, sink).await?;
            }
            Ok(())
        })
    }
}

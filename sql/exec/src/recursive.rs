//! WITH RECURSIVE. Rows are passed on as they are produced, so a LIMIT ends the recursion.

use std::rc::Rc;

use twofold_expr::{
    batch::Batch,
    budget::Kept,
    error::{SqlError, codes},
    key::{self, Fold, KeyTable},
    value::Datum,
};
use twofold_sql_plan::operators::{Plan, Recursive};

use super::{
    Demand, Env, Flow, Opened, Output, Sink,
    spill::{Block, PARTITIONS, Partitions, SpillFile, Spool, replay, reserve},
};

/// Identifies rows that the statement keeps for another node of its plan.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum KeptFor {
    /// The previous iteration of the recursive query with this ID.
    Recursion(usize),
    /// The derived table in this slot.
    Subquery(usize),
}

pub(super) fn kept<'e>(id: KeptFor) -> Opened<'e> {
    Opened::new(async move |env, sink| match env.previous.get(&id).cloned() {
        Some(rows) => replay(&rows.blocks, env, sink).await,
        None => Ok(()),
    })
}

pub(super) fn open(recursive: &Recursive) -> Opened<'_> {
    Opened::new(async move |env, sink| {
        // A copy of the same common table expression may be running further up or down the plan.
        let id = KeptFor::Recursion(recursive.id);
        let outer = env.previous.remove(&id);
        let flow = iterate(recursive, env, sink).await;
        env.previous.remove(&id);
        env.previous.extend(outer.map(|rows| (id, rows)));
        flow
    })
}

async fn iterate<'e>(recursive: &'e Recursive, env: &mut Env<'e>, sink: &mut dyn Sink<'e>) -> Flow {
    let mut seen = recursive.distinct.as_ref().map(|foldings| Seen::new(env, foldings));
    let mut plan: &Plan = &recursive.anchor.0;
    for depth in 0.. {
        if depth > recursive.depth_max {
            let text = format!(
                "Recursive query aborted after {depth} iterations. Try increasing @@cte_max_recursion_depth to a larger value."
            );
            return Err(SqlError::new(codes::RECURSION_TOO_DEEP, text).into());
        }
        let mut produced = Spool::new(env);
        let mut emit = async |env: &mut Env<'e>, batch: Batch| {
            produced.push(env, batch.clone()).await?;
            sink.push(env, batch).await
        };
        let rows = super::open(plan, env, Demand { visible: true, ..Demand::default() }).await?;
        match &mut seen {
            Some(seen) => Box::pin(seen.filter(rows, env, &mut emit)).await?,
            None => rows.run(env, &mut emit).await?,
        }
        if produced.rows == 0 {
            break;
        }
        env.previous.insert(KeptFor::Recursion(recursive.id), Rc::new(produced));
        plan = &recursive.step.0;
        env.pause().await?;
    }
    Ok(())
}

/// The keys of the rows that a UNION DISTINCT has produced.
///
/// The earliest keys are in a hash table, and the others in hash partitions on disk. Rows that are not in the table wait until
/// their iteration ends. They are then compared with their partitions, in chunks that fit in memory.
struct Seen<'e> {
    foldings: &'e [Fold],
    keys: KeyTable,
    memory: Kept,
    /// The blocks of each partition; empty until the table is full.
    partitions: Vec<Vec<Block>>,
    file: SpillFile,
}

impl<'e> Seen<'e> {
    fn new(env: &Env<'_>, foldings: &'e [Fold]) -> Seen<'e> {
        let (keys, memory) = (KeyTable::new(foldings.len()), env.context.keep());
        Seen { foldings, keys, memory, partitions: Vec::new(), file: SpillFile::default() }
    }

    fn key(&self, row: &[Datum]) -> Vec<Datum> {
        row.iter().zip(self.foldings).map(|(value, folding)| folding.apply(value)).collect()
    }

    /// Passes on the rows of one iteration that are new.
    async fn filter(&mut self, rows: Opened<'e>, env: &mut Env<'e>, sink: &mut dyn Sink<'e>) -> Flow {
        let (width, mut deferred) = (self.foldings.len(), None);
        rows.each(env, async |env, mut batch| {
            if self.partitions.is_empty() {
                batch.retain(|row| Ok::<_, SqlError>(self.keys.insert(&self.key(row)).1))?;
                // The table may take a quarter of the memory. The iterations need the rest.
                let bytes = self.keys.bytes();
                if bytes > self.memory.limit() / 4 || !reserve(&mut self.memory, bytes) {
                    self.partitions.resize_with(PARTITIONS, Vec::new);
                }
                return sink.push(env, batch).await;
            }
            let deferred = deferred.get_or_insert_with(|| Partitions::new(env, width, 0));
            for index in 0..batch.len() {
                let key = self.key(batch.row(index));
                if self.keys.find(&key).is_none() {
                    deferred.add(key::hash(&key), batch.row_mut(index));
                }
            }
            Ok(deferred.write(env).await?)
        })
        .await?;
        let Some(deferred) = deferred else { return Ok(()) };
        for (partition, blocks) in deferred.finish(env).await?.into_iter().enumerate() {
            let mut blocks = blocks.into_iter().peekable();
            while blocks.peek().is_some() {
                self.filter_chunk(partition, &mut blocks, env, sink).await?;
            }
        }
        Ok(())
    }

    /// Takes as many deferred blocks of a partition as fit in memory, and passes on their new rows.
    async fn filter_chunk(
        &mut self,
        partition: usize,
        blocks: &mut impl Iterator<Item = Block>,
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Flow {
        let width = self.foldings.len();
        let (mut keys, mut rows, mut memory) = (KeyTable::new(width), Batch::new(width), env.context.keep());
        let mut row_bytes = 0;
        for block in blocks {
            let mut batch = block.into_batch().await?;
            batch.retain(|row| Ok::<_, SqlError>(keys.insert(&self.key(row)).1))?;
            row_bytes += batch.bytes();
            rows.append(batch);
            env.pause().await?;
            if !reserve(&mut memory, row_bytes + keys.bytes()) {
                break;
            }
        }
        let mut is_new = vec![true; keys.len()];
        for block in &self.partitions[partition] {
            block
                .read()
                .await?
                .rows()
                .filter_map(|key| keys.find(key))
                .for_each(|known| is_new[known] = false);
            env.pause().await?;
        }
        let (mut new_keys, mut output) = (Output::new(width), Output::new(width));
        let mut new = (0..keys.len()).filter(|number| is_new[*number]).peekable();
        while let Some(number) = new.next() {
            let is_full = new_keys.push(keys.keys().row(number).iter().cloned())
                | output.push(rows.row_mut(number).iter_mut().map(std::mem::take));
            if is_full || new.peek().is_none() {
                self.partitions[partition].push(self.file.write(env, &new_keys.take()).await?);
                output.flush(env, sink).await?;
            }
        }
        Ok(())
    }
}

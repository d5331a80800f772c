//! WITH RECURSIVE. Rows are passed on as they are produced, so a LIMIT ends the recursion.

use std::rc::Rc;

use twofold_expr::key::KeyTable;

use super::{
    Demand, Env, Flow, Opened, Sink,
    spill::{Spool, replay},
};
use crate::{
    error::{SqlError, codes},
    plan::tree::{Plan, Recursive},
};

pub(super) fn previous<'e>(id: usize) -> Opened<'e> {
    Opened::new(async move |env, sink| match env.previous.get(&id).cloned() {
        Some(rows) => replay(&rows.blocks, env, sink).await,
        None => Ok(()),
    })
}

pub(super) fn open(recursive: &Recursive) -> Opened<'_> {
    Opened::new(async move |env, sink| {
        // A copy of the same common table expression may be running further up or down the plan.
        let outer = env.previous.remove(&recursive.id);
        let flow = iterate(recursive, env, sink).await;
        env.previous.remove(&recursive.id);
        env.previous.extend(outer.map(|rows| (recursive.id, rows)));
        flow
    })
}

async fn iterate<'e>(recursive: &'e Recursive, env: &mut Env<'e>, sink: &mut dyn Sink<'e>) -> Flow {
    let (mut seen, mut memory) = (KeyTable::new(recursive.anchor.1.len()), env.context.keep());
    let mut plan: &Plan = &recursive.anchor.0;
    for depth in 0.. {
        if depth > recursive.depth_max {
            let text = format!(
                "Recursive query aborted after {depth} iterations. Try increasing @@cte_max_recursion_depth to a larger value."
            );
            return Err(SqlError::new(codes::RECURSION_TOO_DEEP, text).into());
        }
        let mut produced = Spool::new(env);
        super::open(plan, env, Demand { visible: true, ..Demand::default() })
            .await?
            .each(env, async |env, mut batch| {
                if let Some(foldings) = &recursive.distinct {
                    batch.retain(|row| {
                        let key: Vec<_> =
                            row.iter().zip(foldings).map(|(value, folding)| folding.apply(value)).collect();
                        Ok::<_, SqlError>(seen.insert(&key).1)
                    })?;
                    memory.more(seen.bytes().saturating_sub(memory.bytes()))?;
                }
                produced.push(env, batch.clone()).await?;
                sink.push(env, batch).await
            })
            .await?;
        if produced.rows == 0 {
            break;
        }
        env.previous.insert(recursive.id, Rc::new(produced));
        plan = &recursive.step.0;
        env.pause().await?;
    }
    Ok(())
}

//! UNION ALL, which also joins the scans of an index merge. Short scans take their first round trip together.

use std::{future::poll_fn, task::Poll};

use twofold_proto::{failure::Failure, operation::LockMode};
use twofold_sql_plan::operators::{ColumnId, Node, Plan};

use super::{Demand, Env, Flow, Opened, Pending, Replies, Sink, open};

type Input = (Plan, Vec<ColumnId>);
type Reply = Result<Option<Vec<u8>>, Failure>;

/// The scans that start together. Each holds a reply from every worker until its turn comes.
const SCANS_AT_ONCE: usize = 8;

/// A scan whose first reply has arrived.
struct Started {
    first: Option<Reply>,
    rest: Box<dyn Replies<Vec<u8>>>,
}

impl Replies<Vec<u8>> for Started {
    fn next(&mut self, rows: u32) -> Pending<'_, Reply> {
        match self.first.take() {
            Some(reply) => Box::pin(std::future::ready(reply)),
            None => self.rest.next(rows),
        }
    }

    fn is_finished(&self) -> bool {
        self.first.is_none() && self.rest.is_finished()
    }
}

pub(super) fn union<'e>(plan: &'e Plan, inputs: &'e [Input], demand: Demand) -> Opened<'e> {
    Opened::new(async move |env, sink| {
        let is_plain_scan =
            |(input, _): &Input| matches!(&input.node, Node::Scan(scan) if scan.lock == LockMode::None);
        for some in inputs.chunks(SCANS_AT_ONCE) {
            // Under a LIMIT, the later scans may not be needed.
            if some.len() > 1
                && demand.rows.is_none()
                && env.is_consistent()
                && some.iter().all(is_plain_scan)
            {
                Box::pin(run_together(plan, some, &demand, env, sink)).await?;
                continue;
            }
            for (input, ids) in some {
                open(input, env, union_demand(plan, ids, &demand)).await?.run(env, sink).await?;
            }
        }
        Ok(())
    })
}

/// Sends the first requests of the short scans at once, and then returns the rows of all scans in their order.
async fn run_together<'e>(
    plan: &'e Plan,
    scans: &'e [Input],
    demand: &Demand,
    env: &mut Env<'e>,
    sink: &mut dyn Sink<'e>,
) -> Flow {
    let mut all = Vec::with_capacity(scans.len());
    for (scan, ids) in scans {
        // Only a query scan can start before it is run.
        all.push(open(scan, env, Demand { pushes: true, ..union_demand(plan, ids, demand) }).await?);
    }
    let mut pipelines: Vec<_> = all.iter_mut().filter_map(Opened::pipeline).collect();
    if pipelines.len() > 1 && !pipelines.iter().any(|pipeline| pipeline.is_long()) {
        for pipeline in &mut pipelines {
            pipeline.find_global_keys(env).await?;
        }
        let snapshot = env.snapshot().await?;
        let mut replies: Vec<_> =
            pipelines.iter_mut().map(|pipeline| snapshot.query(pipeline.take_query())).collect();
        let firsts = first_replies(&mut replies, 0).await;
        for ((pipeline, rest), first) in pipelines.iter_mut().zip(replies).zip(firsts) {
            pipeline.started = Some(Box::new(Started { first, rest }));
        }
    }
    for opened in all {
        opened.run(env, sink).await?;
    }
    Ok(())
}

/// Requests the first reply of all scans at once.
pub(super) async fn first_replies<T>(
    scans: &mut [Box<dyn Replies<T>>],
    rows: u32,
) -> Vec<Option<Result<Option<T>, Failure>>> {
    let mut pending: Vec<_> = scans.iter_mut().map(|scan| (scan.next(rows), None)).collect();
    poll_fn(|task| {
        for (future, reply) in pending.iter_mut().filter(|(_, reply)| reply.is_none()) {
            if let Poll::Ready(ready) = future.as_mut().poll(task) {
                *reply = Some(ready);
            }
        }
        if pending.iter().all(|(_, reply)| reply.is_some()) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    pending.into_iter().map(|(_, reply)| reply).collect()
}

/// A union's demand, for the input with these columns.
pub(super) fn union_demand(plan: &Plan, ids: &[ColumnId], demand: &Demand) -> Demand {
    let mut demand = Demand { pushes: false, ..demand.clone() };
    for part in demand.keys.iter_mut().flat_map(|set| &mut set.parts) {
        part.id = plan.columns.iter().position(|id| *id == part.id).map_or(part.id, |at| ids[at]);
    }
    demand
}

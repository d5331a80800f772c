//! Blind transactions: writes whose results the client does not need, sent together with their Prepare.

use smallvec::SmallVec;
use twofold_proto::{
    ids::{Endpoint, PartitionId, TransactionId},
    message::{BEGIN, BLIND, COMMIT, ExecuteReq, Kind, PREPARE, TENTATIVE, TransactionReq, put_control},
    operation::{
        OperationRef,
        result::{ResultCode, ResultHead},
    },
    wire::{Malformed, Reader, Writer},
};

use super::{Committing, CoordinatorState};
use crate::worker::{context::Context, participant::BlindPart, tasks::Task};

/// An operation, with its partition and that partition's primary.
type Routed<'a> = (&'a [u8], PartitionId, Endpoint);

/// Routes a request's operations, unless one of them is a read or may need a second round.
fn route<'a>(
    cx: &Context,
    count: u16,
    reader: &mut Reader<'a>,
) -> Result<Option<SmallVec<[Routed<'a>; 16]>>, Malformed> {
    let mut routed = SmallVec::with_capacity(count.into());
    for _ in 0..count {
        let before = reader.rest();
        let operation = OperationRef::parse(reader)?;
        let partition = operation.hash.partition(cx.config.partitions);
        let is_simple = operation.writes() && !cx.needs_coordinator(operation.table);
        let Some(primary) = cx.membership.map().primary(partition).filter(|_| is_simple) else {
            return Ok(None);
        };
        routed.push((&before[..before.len() - reader.rest().len()], partition, primary));
    }
    Ok(Some(routed))
}

impl CoordinatorState {
    /// Sends the operations of a blind transaction with their Prepare. Returns false if the request must run as an ordinary one.
    pub(super) fn begin_blind(
        &mut self,
        cx: &mut Context,
        id: TransactionId,
        request: &TransactionReq,
        operations: &[u8],
    ) -> Result<bool, Malformed> {
        let coordinated = self.coordinated.get_mut(&id).expect("it has a request");
        if request.flags != BEGIN | COMMIT | BLIND
            || request.operations == 0
            || !coordinated.workers.is_empty()
        {
            return Ok(false);
        }
        let mut reader = Reader::new(operations, "operations");
        let Some(routed) = route(cx, request.operations, &mut reader)? else { return Ok(false) };
        if !reader.is_empty() {
            coordinated.reply.partition = Some(PartitionId(reader.u16()?));
        }
        reader.finish()?;
        routed.iter().for_each(|&(_, partition, primary)| coordinated.count_operation(partition, primary));
        let mut result = Vec::new();
        ResultHead::new(ResultCode::Ok).encode(&mut result);
        let results = vec![Some(result); routed.len()];
        coordinated.committing = Some(Committing::Transaction { request: request.request, results, held: 0 });
        coordinated.wrote = true;
        coordinated.begin_prepare(cx);

        for (worker, prepare, reply) in coordinated.prepare_requests(id, |_| true) {
            let own = (0..).zip(&routed).filter(|(_, (.., primary))| *primary == worker);
            let put_operations = |out: &mut Vec<u8>| {
                for (index, (bytes, ..)) in own.clone() {
                    out.put_u16(index);
                    out.put(bytes);
                }
            };
            let execute = ExecuteReq {
                transaction: id,
                timestamp: request.timestamp,
                statement: request.statement,
                flags: PREPARE | TENTATIVE,
                operations: own.clone().count() as u16,
            };
            if worker == cx.own {
                let mut bytes = Vec::with_capacity(operations.len());
                put_operations(&mut bytes);
                let part = BlindPart { execute, prepare, view: cx.membership.view().number };
                cx.tasks.push_back(Task::Blind(Box::new((part, reply.to_vec(), bytes))));
            } else if let Some(link) =
                cx.peers.data_links().get(&worker).and_then(|&link| cx.links.get_mut(link))
            {
                link.send(Kind::ExecuteReq as u8, 0, |out| {
                    execute.encode(out);
                    put_control(out, &prepare);
                    out.put_block(reply);
                    put_operations(out);
                });
            }
        }
        Ok(true)
    }
}

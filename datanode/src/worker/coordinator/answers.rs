//! What the TC answers its clients.

use twofold_proto::{
    error::Error,
    ids::{Epoch, PartitionId, TransactionId},
    link::links::LinkId,
    message::{Kind, Outcome, TransactionConf, TransactionRef, TransactionState, put_control},
    operation::reply,
    wire::Writer,
};

use super::{Committing, CoordinatorState, Stage, Statement};
use crate::worker::context::Context;

/// The reply to a commit, for a client that does not receive the TC's answer.
#[derive(Debug, Default)]
pub(super) struct Reply {
    /// The participant that the client would ask for the outcome.
    pub partition: Option<PartitionId>,
    /// Encoded by [`reply::encode`]; empty before Prepare.
    pub bytes: Vec<u8>,
}

impl Reply {
    /// Returns the bytes to append to a Prepare for these partitions, and moves the one that keeps them to the front.
    pub fn address(&self, partitions: &mut [PartitionId]) -> &[u8] {
        let Some(index) = partitions.iter().position(|&partition| Some(partition) == self.partition) else {
            return &[];
        };
        partitions.swap(0, index);
        &self.bytes
    }
}

impl Committing {
    pub(super) fn reply(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        match self {
            Committing::Transaction { results, .. } => {
                reply::encode(results.iter().map(|result| result.as_deref().unwrap_or_default()), &mut bytes);
            }
            Committing::Operation { result, .. } => reply::encode([&result[..]], &mut bytes),
        }
        bytes
    }
}

impl CoordinatorState {
    /// Tells the client that its running statement has read a commit of this epoch.
    pub fn forward_dependency(&self, cx: &mut Context, id: TransactionId, epoch: Epoch) {
        if let Some(coordinated) = self.coordinated.get(&id)
            && let Some(statement) = &coordinated.statement
        {
            cx.send_dependency(coordinated.client, statement.request, epoch);
        }
    }

    /// The reply of a transaction that this TC has committed and not yet finished; empty for any other.
    pub fn committed_reply(&self, id: TransactionId) -> &[u8] {
        match self.coordinated.get(&id) {
            Some(known) if matches!(known.stage, Stage::Decided(Outcome::Committed(_))) => &known.reply.bytes,
            _ => &[],
        }
    }
}

/// Answers a request of one operation, whose transaction stays open.
pub(super) fn answer_open(cx: &mut Context, client: LinkId, request: u32, result: Vec<u8>) {
    let conf = TransactionConf { request, state: TransactionState::Open, epoch: cx.epoch, results: 1 };
    answer_transaction(cx, client, &conf, &[Some(result)]);
}

pub(super) fn answer_transaction(
    cx: &mut Context,
    client: LinkId,
    conf: &TransactionConf,
    results: &[Option<Vec<u8>>],
) {
    let Some(link) = cx.client_link(client) else { return };
    link.send(Kind::TransactionConf as u8, 0, |out| {
        conf.encode(out);
        for result in results {
            out.put_block(result.as_deref().unwrap_or(&[]));
        }
    });
}

/// Tells the client that a statement has failed.
pub(super) fn refuse_statement_of(
    cx: &mut Context,
    client: LinkId,
    statement: &Statement,
    state: TransactionState,
    operation: Option<u16>,
    error: Error,
) {
    match statement.alone {
        true => cx.refuse_operation(client, statement.request, &error),
        false => refuse_transaction(cx, client, statement.request, state, operation, error),
    }
}

pub(super) fn refuse_transaction(
    cx: &mut Context,
    client: LinkId,
    request: u32,
    state: TransactionState,
    operation: Option<u16>,
    error: Error,
) {
    let refusal = TransactionRef { request, state, operation, error };
    if cx.peers.client(client).is_some()
        && let Some(link) = cx.client_link(client)
    {
        link.send(Kind::TransactionRef as u8, 0, |out| put_control(out, &refusal));
    }
}

//! What a participant answers the coordinator during a commit.

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Epoch, PartitionId, TransactionId},
    link::links::LinkId,
    message::{Coordinator, DecideConf, Kind, PrepareConf, PrepareRef},
};

use super::ParticipantState;
use crate::worker::{
    context::{Action, Context},
    replica::Part,
    tasks::Task,
};

impl ParticipantState {
    pub fn send_prepare_ref(
        &self,
        cx: &mut Context,
        coordinator: Coordinator,
        transaction: TransactionId,
        partition: PartitionId,
    ) {
        let lacks = || {
            let text =
                format!("node {} has lost its lease, or some of the transaction's operations", cx.own.node);
            Error::new(ErrorCode::PrimaryChanged, text)
        };
        let error = self.refused.get(&transaction).map_or_else(lacks, |(_, error)| error.clone());
        send_refusal(cx, coordinator, PrepareRef { transaction, partition, error });
    }
}

pub(super) fn send_refusal(cx: &mut Context, coordinator: Coordinator, refusal: PrepareRef) {
    match link_to_coordinator(cx, &coordinator) {
        None => cx.tasks.push_back(Task::PrepareRefused(refusal)),
        Some(link) => cx.send_control(link, Kind::PrepareRef, &refusal),
    }
}

pub(in crate::worker) fn send_prepare_conf(
    cx: &mut Context,
    coordinator: Coordinator,
    transaction: TransactionId,
    partition: PartitionId,
    stamp: Epoch,
) {
    let conf = PrepareConf { transaction, partition, stamp };
    match link_to_coordinator(cx, &coordinator) {
        None => cx.tasks.push_back(Task::Prepared(conf)),
        Some(link) => cx.send_control(link, Kind::PrepareConf, &conf),
    }
}

/// The replicas know the decision.
pub(in crate::worker) fn decided_everywhere(
    cx: &mut Context,
    coordinator: Coordinator,
    transaction: TransactionId,
    partition: PartitionId,
) {
    let conf = DecideConf { transaction, partition };
    match link_to_coordinator(cx, &coordinator) {
        None => cx.tasks.push_back(Task::DecideConfirmed(conf)),
        Some(link) => cx.send_control(link, Kind::DecideConf, &conf),
    }
}

/// `None`: this worker itself. A coordinator that is gone has a link that is gone.
fn link_to_coordinator(cx: &Context, coordinator: &Coordinator) -> Option<LinkId> {
    if coordinator.endpoint == cx.own && coordinator.incarnation == cx.life.incarnation {
        return None;
    }
    Some(cx.links.to(coordinator.endpoint, coordinator.incarnation).unwrap_or(LinkId::NONE))
}

/// Refuses Prepare, once the replicas have dropped what this primary may lack of the transaction: else one of them
/// could come to be in doubt about it, and find it prepared.
pub(super) fn refuse_prepare(
    cx: &mut Context,
    coordinator: Coordinator,
    transaction: TransactionId,
    partition: PartitionId,
) {
    for link in cx.partitions[partition].replicas(Part::Included) {
        if let Some(link) = cx.links.get_mut(link) {
            link.want_acknowledgement();
        }
    }
    cx.when_replicated(partition, Action::Refused { coordinator, transaction, partition });
}

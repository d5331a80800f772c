//! The gRPC service for the load of node groups and the number of replicas.

use tonic::{Request, Response, Status};
use twofold_grpc::management::{
    ChangeReplicasRequest, GetLoadRequest, LoadStatus,
    load_status::{Group, Key, Partition},
    placement_server::Placement,
};
use twofold_mgmnode::topology::{Action, GroupLoad, ReplicaChange};
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::NodeId,
};

use super::{
    Service, audit, refusal, stopping,
    topology::{Reply, data_node, narrow},
};

fn change(asked: &ChangeReplicasRequest) -> Result<ReplicaChange, String> {
    match (&asked.add[..], &asked.remove[..]) {
        (added @ [_, ..], []) => {
            added.iter().cloned().map(data_node).collect::<Result<_, _>>().map(ReplicaChange::Add)
        }
        ([], ids @ [_, ..]) => ids
            .iter()
            .map(|&id| narrow("node ID", id).map(NodeId))
            .collect::<Result<_, _>>()
            .map(ReplicaChange::Remove),
        _ => Err("the request must either add or remove nodes".into()),
    }
}

/// Words a change like the arguments of `twofold` that send it.
fn describe(change: &ReplicaChange) -> String {
    match change {
        ReplicaChange::Add(nodes) => nodes
            .iter()
            .fold("replicas add".into(), |text, node| format!("{text} {}={}", node.id, node.address)),
        ReplicaChange::Remove(ids) => {
            ids.iter().fold("replicas remove".into(), |text, id| format!("{text} {id}"))
        }
    }
}

#[tonic::async_trait]
impl Placement for Service {
    async fn get_load(&self, _: Request<GetLoadRequest>) -> Result<Response<LoadStatus>, Status> {
        self.topology(Action::Status, false).await?;
        let load = self.administration.load().await.ok_or_else(stopping)?;
        let groups = load.groups.into_iter().map(|GroupLoad { id, data_memory, rate, zones }| Group {
            id: id.0.into(),
            data_memory,
            rate,
            zones,
        });
        let partitions = load.partitions.into_iter().map(|(partition, group, rate, bytes)| Partition {
            partition: partition.0.into(),
            group: group.0.into(),
            rate,
            bytes,
        });
        let keys = load.keys.into_iter().map(|(table, hot)| Key {
            table,
            key: hot.key,
            partition: hot.partition.0.into(),
            rate: hot.rate,
        });
        Ok(Response::new(LoadStatus {
            groups: groups.collect(),
            partitions: partitions.collect(),
            keys: keys.collect(),
        }))
    }

    async fn change_replicas(&self, request: Request<ChangeReplicasRequest>) -> Reply {
        let (service, dry_run) = (self.serving(&request), request.get_ref().dry_run);
        let change =
            change(request.get_ref()).map_err(|text| refusal(&Error::new(ErrorCode::Malformed, text)))?;
        let mut audited = audit::Command::described((!dry_run).then(|| describe(&change)), &service.caller);
        let reply = self.administration.change_replicas(change, dry_run).await.ok_or_else(stopping)?;
        audited.end(&reply);
        self.topology_reply(reply).await
    }
}

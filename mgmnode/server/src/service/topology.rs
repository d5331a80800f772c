//! The gRPC service for node groups and partition moves.

use tonic::{Request, Response, Status};
use twofold_grpc::management::{
    self as grpc, ChangeTopologyRequest, GetTopologyRequest,
    change_topology_request::{self as request, Control},
    topology_server::Topology,
    topology_status::{Amount, Change, Group, Transfer},
};
use twofold_mgmnode::{
    config,
    node::{AdminCommand, AdminReply},
    topology::{self, Action, ChangeStatus, GroupStatus, TopologyRequest, TopologyStatus, describe_rate},
};
use twofold_proto::{
    config::{Address, DataNodeConfig},
    error::{Error, ErrorCode},
    ids::{GroupId, NodeId, PartitionId},
    message::DataSize,
    topology::{Goal, Phase, Rate},
};

use super::{Service, refusal};

pub(super) type Reply = Result<Response<grpc::TopologyStatus>, Status>;

pub(super) fn narrow(what: &str, value: u32) -> Result<u16, String> {
    value.try_into().map_err(|_| format!("{what} {value} is out of range"))
}

fn parse_rate(text: &str) -> Result<Rate, String> {
    match text {
        "" | "auto" => Ok(Rate::Auto),
        "unlimited" => Ok(Rate::Unlimited),
        size => config::bytes(size.strip_suffix("/s").unwrap_or(size)).map(Rate::BytesPerSecond).ok_or_else(|| {
            format!("invalid rate {size:?}; use auto, unlimited, or a whole number of KiB, MiB or GiB per second, such as 50MiB")
        }),
    }
}

pub(super) fn data_node(node: request::DataNode) -> Result<DataNodeConfig, String> {
    let address = Address { host: node.host, port: narrow("port", node.port)? };
    Ok(DataNodeConfig {
        id: NodeId(narrow("node ID", node.id)?),
        address,
        workers: narrow("worker count", node.workers)?,
    })
}

fn action(asked: ChangeTopologyRequest) -> Result<Action, String> {
    let (rate, group) = (parse_rate(&asked.rate)?, |id| narrow("node group", id).map(GroupId));
    let action = match asked.action.ok_or("the request has no action")? {
        request::Action::AddGroup(added) => {
            Action::AddGroup(added.nodes.into_iter().map(data_node).collect::<Result<_, _>>()?)
        }
        request::Action::RemoveGroup(removed) => {
            Action::Start(Goal::Remove { group: group(removed.group)?, force: removed.force }, rate)
        }
        request::Action::DrainGroup(id) => Action::Start(Goal::Drain(group(id)?), rate),
        request::Action::MovePartition(moved) => Action::Start(
            Goal::Move {
                partition: PartitionId(narrow("partition", moved.partition)?),
                to: group(moved.to_group)?,
            },
            rate,
        ),
        request::Action::Control(number) => match Control::try_from(number).unwrap_or_default() {
            Control::Unspecified => return Err(format!("unknown control {number}")),
            Control::Rebalance => Action::Start(Goal::Rebalance, rate),
            Control::Pause => Action::Pause,
            Control::Resume => Action::Resume,
            Control::Cancel => Action::Cancel,
            Control::SetRate => Action::SetRate(rate),
        },
    };
    match asked.rate.is_empty() || matches!(action, Action::Start(..) | Action::SetRate(_)) {
        true => Ok(action),
        false => Err("this action takes no rate".into()),
    }
}

fn amount((partitions, size): (u16, DataSize)) -> Amount {
    Amount { partitions: partitions.into(), rows: size.rows, bytes: size.bytes }
}

fn group(group: GroupStatus) -> Group {
    Group {
        id: group.id.0.into(),
        nodes: group.nodes.into_iter().map(|(id, name)| (id.0.into(), name)).collect(),
        nodes_up: group.up as u32,
        current: Some(amount(group.current)),
        target: Some(amount(group.target)),
        used_bytes: group.used_bytes,
    }
}

fn transfer(transfer: &topology::Transfer) -> Transfer {
    let phase = match transfer.phase {
        None => "pending",
        Some(Phase::Copying) => "copying",
        Some(Phase::Joint) => "joint",
        Some(Phase::Switched) => "switched",
    };
    Transfer {
        from_group: transfer.from.0.into(),
        to_group: transfer.to.0.into(),
        phase: phase.into(),
        amount: Some(amount((transfer.partitions, transfer.size))),
    }
}

fn change(change: ChangeStatus) -> Change {
    let left = change.transfers.iter().map(|transfer| transfer.partitions).sum();
    Change {
        id: change.id,
        description: change.description,
        activity: change.activity,
        total_partitions: change.total.into(),
        moved_partitions: change.total.saturating_sub(left).into(),
        rate: describe_rate(change.rate),
        paused: change.is_paused,
        transfers: change.transfers.iter().map(transfer).collect(),
    }
}

impl Service {
    pub(super) async fn topology(&self, action: Action, dry_run: bool) -> Reply {
        self.topology_reply(self.ask(AdminCommand::Topology(TopologyRequest { action, dry_run })).await?)
            .await
    }

    pub(super) async fn topology_reply(&self, reply: AdminReply) -> Reply {
        match reply {
            AdminReply::Topology(TopologyStatus {
                view,
                groups,
                data_memory,
                is_measured,
                change: current,
                cancelled_change,
            }) => Ok(Response::new(grpc::TopologyStatus {
                view: view.0,
                cancelled_change,
                groups: groups.into_iter().map(group).collect(),
                data_memory,
                measured: is_measured,
                change: current.map(change),
            })),
            AdminReply::Refused(error) => self.refuse(error).await,
            other => Err(Status::internal(format!("unexpected reply to a topology request: {other:?}"))),
        }
    }
}

#[tonic::async_trait]
impl Topology for Service {
    async fn get_topology(&self, _: Request<GetTopologyRequest>) -> Reply {
        self.topology(Action::Status, false).await
    }

    async fn change_topology(&self, request: Request<ChangeTopologyRequest>) -> Reply {
        let dry_run = request.get_ref().dry_run;
        let action = action(request.get_ref().clone())
            .map_err(|text| refusal(&Error::new(ErrorCode::Malformed, text)))?;
        self.serving(&request).topology(action, dry_run).await
    }
}

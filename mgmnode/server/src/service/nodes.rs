//! The gRPC service that adds, removes and replaces nodes.

use std::collections::BTreeMap;

use tonic::{Request, Response, Status};
use twofold_grpc::management::{
    AddNodeRequest, NodeChangeResponse, NodeKind, RemoveNodeRequest, ReplaceNodeRequest, nodes_server::Nodes,
};
use twofold_mgmnode::{
    node::{AdminCommand, AdminReply},
    nodes::{Location, NodeChange},
    status,
};
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::NodeId,
};

use super::{Service, node_kind, refusal};

type Reply = Result<Response<NodeChangeResponse>, Status>;

fn invalid(text: impl Into<String>) -> Status {
    refusal(&Error::new(ErrorCode::BadConfig, text.into()))
}

fn narrow(key: &str, value: u32) -> Result<u16, Status> {
    value.try_into().map_err(|_| invalid(format!("`{key}` is {value}, which is out of range")))
}

fn location(host: String, ports: BTreeMap<String, u32>) -> Result<Location, Status> {
    let ports = ports.into_iter().map(|(key, port)| narrow(&key, port).map(|port| (key, port)));
    Ok(Location { host, ports: ports.collect::<Result<_, _>>()? })
}

impl Service {
    fn find(&self, node: &str) -> Result<NodeId, Status> {
        status::find(&self.config(), node).map_err(|error| refusal(&error))
    }

    async fn change_node(&self, change: NodeChange) -> Reply {
        match self.ask(AdminCommand::Node(change)).await? {
            AdminReply::NodeChanged(revision) => Ok(Response::new(NodeChangeResponse {
                id: revision.node.0.into(),
                name: revision.config.roster.names.get(&revision.node).cloned().unwrap_or_default(),
                kind: node_kind(revision.kind).into(),
                text: revision.text,
            })),
            AdminReply::Refused(error) => self.refuse(error).await,
            other => Err(Status::internal(format!("unexpected reply to a node change: {other:?}"))),
        }
    }
}

#[tonic::async_trait]
impl Nodes for Service {
    async fn add_node(&self, request: Request<AddNodeRequest>) -> Reply {
        let kind = request.get_ref().kind();
        let AddNodeRequest { id, host, ports, threads, .. } = request.get_ref().clone();
        let id = id.map(|id| narrow("id", id).map(NodeId)).transpose()?;
        let location = location(host, ports)?;
        let change = match kind {
            NodeKind::Api => NodeChange::AddApi { id, location, threads: narrow("threads", threads)? },
            NodeKind::Management if threads == 0 => NodeChange::AddManagement { id, location },
            NodeKind::Management => return Err(invalid("a management node has no `threads`")),
            _ => {
                return Err(invalid(
                    "only API and management nodes are added singly; data nodes come in node groups",
                ));
            }
        };
        self.serving(&request).change_node(change).await
    }

    async fn remove_node(&self, request: Request<RemoveNodeRequest>) -> Reply {
        self.serving(&request).change_node(NodeChange::Remove(self.find(&request.get_ref().node)?)).await
    }

    async fn replace_node(&self, request: Request<ReplaceNodeRequest>) -> Reply {
        let ReplaceNodeRequest { node, host, ports } = request.get_ref().clone();
        self.serving(&request)
            .change_node(NodeChange::Replace(self.find(&node)?, location(host, ports)?))
            .await
    }
}

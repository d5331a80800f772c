//! The gRPC service for home nodes.

use tonic::{Request, Response, Status};
use twofold_grpc::management::{
    GetHomesRequest, HomeStatus, SetHomeRequest, home_status::Group, homes_server::Homes,
    set_home_request::Change,
};
use twofold_mgmnode::topology::{Action, GroupLayout, HomeChange};
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{GroupId, NodeId},
};

use super::{Service, audit, refusal, stopping, topology::narrow};

/// The change, and the arguments of `twofold` that send it.
fn change(asked: &SetHomeRequest) -> Result<(HomeChange, String), String> {
    Ok(match asked.change.ok_or("the request has neither a node nor a group")? {
        Change::Node(id) => (HomeChange::Set(NodeId(narrow("node ID", id)?)), format!("group home {id}")),
        Change::ClearGroup(id) => {
            (HomeChange::Clear(GroupId(narrow("node group", id)?)), format!("group home --clear {id}"))
        }
    })
}

impl Service {
    async fn home_status(&self) -> Result<Response<HomeStatus>, Status> {
        let group = |GroupLayout { id, home, combined }| Group {
            id: id.0.into(),
            home: home.map(|node| node.0.into()),
            combined: combined.into_iter().map(|(data, api)| (data.0.into(), api.0.into())).collect(),
        };
        let layouts = self.administration.layouts().await.ok_or_else(stopping)?;
        Ok(Response::new(HomeStatus { groups: layouts.into_iter().map(group).collect() }))
    }
}

#[tonic::async_trait]
impl Homes for Service {
    async fn get_homes(&self, _: Request<GetHomesRequest>) -> Result<Response<HomeStatus>, Status> {
        self.topology(Action::Status, false).await?;
        self.home_status().await
    }

    async fn set_home(&self, request: Request<SetHomeRequest>) -> Result<Response<HomeStatus>, Status> {
        let service = self.serving(&request);
        let (change, words) =
            change(request.get_ref()).map_err(|text| refusal(&Error::new(ErrorCode::Malformed, text)))?;
        let mut audited = audit::Command::described(Some(words), &service.caller);
        let reply = self.administration.change_home(change).await.ok_or_else(stopping)?;
        audited.end(&reply);
        self.topology_reply(reply).await?;
        self.home_status().await
    }
}

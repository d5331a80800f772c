//! The console's requests to the management service. A follower forwards changes to the leader.

use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::{Response, StatusCode, body::Incoming};
use tokio::time::timeout;
use tonic::{Request, Status, transport::Channel};
use twofold_grpc::{
    management::{
        ChangeTopologyRequest, GetLoadRequest, GetTopologyRequest, RestartNodeRequest, TopologyStatus,
        change_topology_request::{Action, Control},
        management_client::ManagementClient,
        management_server::Management,
        placement_server::Placement,
        topology_client::TopologyClient,
        topology_server::Topology,
    },
    topology,
    transport::connect,
};
use twofold_proto::config::{Address, MANAGEMENT_PORT};
use twofold_runtime::http::{Body, JSON, TEXT, answer};

use super::Console;

/// How long the leader may take to accept a connection, and then to answer.
const PATIENCE: Duration = Duration::from_secs(5);
const RATE_BYTES_MAX: usize = 64;

type Reply<T> = Result<tonic::Response<T>, Status>;

fn refusal(status: &Status) -> Response<Body> {
    answer(StatusCode::CONFLICT, TEXT, status.message().to_owned())
}

fn topology_response(reply: Reply<TopologyStatus>) -> Response<Body> {
    match reply {
        Ok(status) => answer(StatusCode::OK, JSON, topology::json(status.get_ref()).to_string()),
        Err(status) => refusal(&status),
    }
}

impl Console {
    /// Restarts the data node that the query names: `node=data1`.
    pub(super) async fn restart(&self, query: Option<&str>) -> Response<Body> {
        let node = query.and_then(|query| query.strip_prefix("node=")).unwrap_or_default();
        let request = RestartNodeRequest { node: node.into(), force: false };
        let local = self.service.restart_node(Request::new(request.clone())).await;
        let forward = |leader| async { ManagementClient::new(leader).restart_node(request).await };
        match self.or_at_leader(local, forward).await {
            Ok(_) => answer(StatusCode::OK, TEXT, ""),
            Err(status) => refusal(&status),
        }
    }

    /// Ends the connection that the query names: `connection=210000007`.
    pub(super) async fn kill(&self, query: Option<&str>) -> Response<Body> {
        let Some(connection) = query.and_then(|query| query.strip_prefix("connection=")?.parse().ok()) else {
            return answer(StatusCode::BAD_REQUEST, TEXT, "the query must be connection=ID");
        };
        match self.service.kill(connection).await {
            Ok(()) => answer(StatusCode::OK, TEXT, ""),
            Err(reason) => answer(StatusCode::CONFLICT, TEXT, reason),
        }
    }

    /// This is not part of the events, because it makes the data nodes measure every partition.
    pub(super) async fn groups(&self) -> Response<Body> {
        topology_response(self.service.get_topology(Request::new(GetTopologyRequest {})).await)
    }

    /// Keys are users' data, so they are shown only to a viewer with a cluster certificate.
    pub(super) async fn load(&self, shows_keys: bool) -> Response<Body> {
        match self.service.get_load(Request::new(GetLoadRequest {})).await {
            Ok(mut load) => {
                load.get_mut().keys.iter_mut().filter(|_| !shows_keys).for_each(|hot| hot.key.clear());
                answer(StatusCode::OK, JSON, topology::load_json(load.get_ref()).to_string())
            }
            Err(status) => refusal(&status),
        }
    }

    /// Performs the action that is the query. The body is the rate limit, or empty.
    pub(super) async fn rebalance(&self, query: Option<&str>, body: Incoming) -> Response<Body> {
        let control = match query {
            Some("preview" | "start") => Control::Rebalance,
            Some("pause") => Control::Pause,
            Some("resume") => Control::Resume,
            Some("cancel") => Control::Cancel,
            Some("rate") => Control::SetRate,
            _ => {
                let text = "the action must be preview, start, pause, resume, cancel or rate";
                return answer(StatusCode::BAD_REQUEST, TEXT, text);
            }
        };
        let Ok(rate) = Limited::new(body, RATE_BYTES_MAX).collect().await else {
            let text = format!("the rate limit must be at most {RATE_BYTES_MAX} bytes long");
            return answer(StatusCode::BAD_REQUEST, TEXT, text);
        };
        let request = ChangeTopologyRequest {
            action: Some(Action::Control(control.into())),
            rate: String::from_utf8_lossy(&rate.to_bytes()).into_owned(),
            dry_run: query == Some("preview"),
        };
        let local = self.service.change_topology(Request::new(request.clone())).await;
        let forward = |leader| async { TopologyClient::new(leader).change_topology(request).await };
        topology_response(self.or_at_leader(local, forward).await)
    }

    /// Returns `local`, unless it is a refusal that names a reachable leader.
    async fn or_at_leader<T, F>(&self, local: Reply<T>, forward: impl FnOnce(Channel) -> F) -> Reply<T>
    where
        F: Future<Output = Reply<T>>,
    {
        let Err(refused) = local else { return local };
        let leader = refused.metadata().get("twofold-leader").and_then(|address| address.to_str().ok());
        let leader = leader.and_then(|leader| Address::parse(leader, MANAGEMENT_PORT).ok());
        let Some(leader) = leader else { return Err(refused) };
        let Ok(Ok(channel)) = timeout(PATIENCE, connect(&leader, &self.credentials, PATIENCE)).await else {
            return Err(Status::unavailable(format!("cannot reach the management leader at {leader}")));
        };
        timeout(PATIENCE, forward(channel)).await.map_err(|_| {
            Status::deadline_exceeded(
                "the management leader did not respond; the request may still take effect",
            )
        })?
    }
}

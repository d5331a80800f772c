//! Calls to the management nodes.

use std::time::{Duration, Instant};

use tokio::time::sleep;
use tonic::{Code, Response, Status, Streaming};
use twofold_grpc::{
    management::{
        Condition, GetConfigRequest, GetConfigResponse, ListConditionsRequest, LogEntry, LogRequest, Node,
        NodeState, RebuildRegisterRequest, RestartNodeRequest, SetConfigRequest, SetConfigResponse,
        ShowRequest, ShowResponse, StopNodeRequest, conditions_client::ConditionsClient,
        management_client::ManagementClient,
    },
    show,
};
use twofold_mgmnode::config;
use twofold_proto::{
    config::{Address, ClusterConfig, MANAGEMENT_PORT},
    error::ErrorCode,
};

use crate::{
    CALL_TIMEOUT,
    connect::{Channel, Peer},
};

/// How long it is waited for the leader, where another one has answered already.
const LEADER_PATIENCE: Duration = Duration::from_secs(2);

/// How long who only looks waits for any.
const LOOK_PATIENCE: Duration = Duration::from_secs(3);

/// How long a change waits for a leader to be elected.
const ELECTION_PATIENCE: Duration = Duration::from_secs(15);
const RETRY: Duration = Duration::from_millis(100);

/// Why a command failed, in words.
#[derive(Debug)]
pub struct Failure(pub String);

impl From<Status> for Failure {
    fn from(status: Status) -> Failure {
        Failure(status.message().to_string())
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Failure {
        Failure(error.to_string())
    }
}

/// A connection to one of the management nodes.
pub struct Client {
    channel: ManagementClient<Channel>,
    timeout: Duration,
}

async fn connect(addresses: &[Address], timeout: Duration) -> Result<ManagementClient<Channel>, Failure> {
    Ok(ManagementClient::new(Channel::open(Peer::Management, addresses, timeout).await?))
}

/// Connects to the leader, as a management node tells its address.
async fn connect_leader(address: &str, timeout: Duration) -> Result<ManagementClient<Channel>, Failure> {
    let address = Address::parse(address, MANAGEMENT_PORT).map_err(Failure)?;
    connect(&[address], timeout).await
}

/// How the cluster is, as the management nodes at these addresses know it.
pub async fn show(management: &[Address]) -> Result<ShowResponse, Failure> {
    Client::connect(management, LOOK_PATIENCE).await?.show().await
}

/// The conditions that need an operator, preferably from the node that has answered with `shown`. An earlier release reports none.
pub async fn conditions(management: &[Address], shown: &ShowResponse) -> Result<Vec<Condition>, Failure> {
    let source = shown.nodes.iter().filter(|node| node.id == shown.node);
    let source: Vec<Address> =
        source.map(|node| Address { host: node.host.clone(), port: node.port as u16 }).collect();
    let channel = match Channel::open(Peer::Management, &source, LEADER_PATIENCE).await {
        Ok(channel) => channel,
        // The configured address may be unreachable from here.
        Err(_) => Channel::open(Peer::Management, management, LOOK_PATIENCE).await?,
    };
    match ConditionsClient::new(channel).list_conditions(ListConditionsRequest {}).await {
        Ok(response) => Ok(response.into_inner().conditions),
        Err(status) if status.code() == Code::Unimplemented => Ok(Vec::new()),
        Err(status) => Err(status.into()),
    }
}

/// The cluster's configuration, from the first of these management nodes to respond.
pub async fn cluster_config(management: &[Address]) -> Result<ClusterConfig, Failure> {
    Client::connect(management, CALL_TIMEOUT).await?.cluster_config().await
}

/// Sends a request to the leader. Repeats it only while it is refused for lack of a leader, which means that nothing was changed.
pub async fn at_leader<T>(
    management: &[Address],
    send: impl AsyncFn(Channel) -> Result<T, Status>,
) -> Result<T, Failure> {
    let deadline = Instant::now() + ELECTION_PATIENCE;
    let mut leader = None;
    loop {
        let channel = match leader {
            Some(channel) => channel,
            None => Channel::open(Peer::Management, management, CALL_TIMEOUT).await?,
        };
        let status = match send(channel).await {
            Ok(response) => return Ok(response),
            Err(status) => status,
        };
        let field = |key: &str| status.metadata().get(key).and_then(|value| value.to_str().ok());
        if status.code() == Code::Unimplemented && field("twofold-code").is_none() {
            return Err(Failure(
                "the management nodes run a release without this command; upgrade first".into(),
            ));
        }
        if field("twofold-code") != Some(&ErrorCode::NoLeader.to_string()) || Instant::now() >= deadline {
            return Err(status.into());
        }
        sleep(RETRY).await;
        leader = match field("twofold-leader").and_then(|text| Address::parse(text, MANAGEMENT_PORT).ok()) {
            Some(address) => Channel::open(Peer::Management, &[address], CALL_TIMEOUT).await.ok(),
            None => None,
        };
    }
}

impl Client {
    /// Connects to that of some management nodes which answers first.
    pub async fn connect(addresses: &[Address], timeout: Duration) -> Result<Client, Failure> {
        Ok(Client { channel: connect(addresses, timeout).await?, timeout })
    }

    /// What the leader says; if it cannot be asked, what this management node says, or another one if this one knows nothing.
    pub async fn show(&mut self) -> Result<ShowResponse, Failure> {
        let shown = self.channel.show(ShowRequest {}).await?.into_inner();
        let knows_better = |node: &&Node| match shown.leader {
            0 => show::empty_one(&shown).is_some() && node.state() == NodeState::Follower,
            leader => node.id == leader && node.id != shown.node && node.state() != NodeState::Silent,
        };
        let Some(better) = shown.nodes.iter().find(knows_better) else { return Ok(shown) };
        let address = Address { host: better.host.clone(), port: better.port as u16 };
        let Ok(mut better) = connect(&[address], LEADER_PATIENCE).await else { return Ok(shown) };
        Ok(better.show(ShowRequest {}).await.map_or(shown, |answer| answer.into_inner()))
    }

    /// What has happened to the cluster.
    pub async fn log(&mut self, request: LogRequest) -> Result<Streaming<LogEntry>, Failure> {
        Ok(self.channel.log(request).await?.into_inner())
    }

    /// The config that the cluster goes by.
    pub async fn config(&mut self, request: GetConfigRequest) -> Result<GetConfigResponse, Failure> {
        Ok(self.channel.get_config(request).await?.into_inner())
    }

    /// The same, read.
    pub async fn cluster_config(&mut self) -> Result<ClusterConfig, Failure> {
        let toml = self.config(GetConfigRequest {}).await?.toml;
        config::read("config of the management node", &toml).map_err(|error| Failure(error.to_string()))
    }

    /// If a follower refused, goes to the leader that it names.
    async fn follow(&mut self, status: Status) -> Result<(), Failure> {
        let leader = status.metadata().get("twofold-leader").and_then(|address| address.to_str().ok());
        match leader {
            Some(address) if status.code() == Code::Unavailable => {
                self.channel = connect_leader(address, self.timeout).await?;
                Ok(())
            }
            _ => Err(status.into()),
        }
    }

    /// Asks this management node, and the leader that it names if it is none.
    async fn at_leader<T>(
        &mut self,
        ask: impl AsyncFn(&mut ManagementClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T, Failure> {
        let answer = match ask(&mut self.channel).await {
            Ok(answer) => answer,
            Err(status) => {
                self.follow(status).await?;
                ask(&mut self.channel).await?
            }
        };
        Ok(answer.into_inner())
    }

    /// Has the leader change a setting.
    pub async fn set(&mut self, request: SetConfigRequest) -> Result<SetConfigResponse, Failure> {
        self.at_leader(async |node| node.set_config(request.clone()).await).await
    }

    /// Has the leader stop a node.
    pub async fn stop(&mut self, request: StopNodeRequest) -> Result<(), Failure> {
        self.at_leader(async |node| node.stop_node(request.clone()).await).await.map(drop)
    }

    /// Has the leader rebuild the register from what the data nodes know.
    pub async fn rebuild(&mut self, request: RebuildRegisterRequest) -> Result<(), Failure> {
        self.at_leader(async |node| node.rebuild_register(request.clone()).await).await.map(drop)
    }

    /// Has the leader start a node anew.
    pub async fn restart(&mut self, request: RestartNodeRequest) -> Result<(), Failure> {
        self.at_leader(async |node| node.restart_node(request.clone()).await).await.map(drop)
    }
}

//! `twofold upgrade`: shows and raises the cluster version.

use std::time::Duration;

use clap::Subcommand;
use serde_json::json;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};
use twofold_grpc::management::{
    FinalizeRequest, GetVersionsRequest, GetVersionsResponse, Node, NodeKind, NodeState,
    upgrade_client::UpgradeClient,
};
use twofold_proto::{
    config::{Address, MANAGEMENT_PORT},
    format::ClusterVersion,
};

use crate::{
    CALL_TIMEOUT,
    client::{Failure, show},
    connect::{Channel, Peer},
};

#[derive(Subcommand)]
pub enum Command {
    /// Shows the cluster version, the newest version that each node supports, what finalizing changes, and the next step.
    Status {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Activates the formats and features of the new release. Nodes cannot be rolled back afterwards.
    ///
    /// Every configured node must be running the new release. The cluster keeps serving. If the command is
    /// interrupted, run it again.
    Finalize,
}

/// How long finalizing waits for a leader, and then for the nodes of a migrated cluster.
const PATIENCE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);

impl Command {
    pub async fn run(self, management: &[Address]) -> Result<(), Failure> {
        let mut client = connect(management).await?;
        let versions = client.get_versions(GetVersionsRequest {}).await.map_err(failure)?.into_inner();
        match self {
            Command::Status { json: true } => println!("{:#}", to_json(&versions)),
            Command::Status { json: false } => print!("{}", report(&versions)),
            Command::Finalize if awaits_migration(&versions) => migrate(management).await?,
            Command::Finalize => {
                let version = client.finalize(FinalizeRequest {}).await?.into_inner().cluster_version;
                match version == versions.cluster_version {
                    true => println!("nothing to finalize: the cluster version is already {version}"),
                    false => println!("upgrade finalized: the cluster version is now {version}"),
                }
            }
        }
        Ok(())
    }
}

/// Whether the cluster is too old to serve with this release, and its nodes wait for finalizing.
fn awaits_migration(versions: &GetVersionsResponse) -> bool {
    let oldest = u32::from(ClusterVersion::OLDEST.0);
    versions.cluster_version < oldest && versions.target_version > oldest
}

/// The versions of a cluster that awaits its migration; `None` for any other.
pub async fn pending_migration(management: &[Address]) -> Option<GetVersionsResponse> {
    let versions = connect(management).await.ok()?.get_versions(GetVersionsRequest {}).await.ok()?;
    Some(versions.into_inner()).filter(awaits_migration)
}

/// Connects to the leader. A cluster that awaits its migration has none, and any management node answers for it.
async fn connect(management: &[Address]) -> Result<UpgradeClient<Channel>, Failure> {
    let leader = show(management).await?.leader_address;
    if !leader.is_empty() {
        let leader = Address::parse(&leader, MANAGEMENT_PORT).map_err(Failure)?;
        return Ok(UpgradeClient::new(Channel::open(Peer::Management, &[leader], CALL_TIMEOUT).await?));
    }
    let mut client = UpgradeClient::new(Channel::open(Peer::Management, management, CALL_TIMEOUT).await?);
    match client.get_versions(GetVersionsRequest {}).await {
        Ok(versions) if awaits_migration(versions.get_ref()) => Ok(client),
        _ => Err(Failure("the management nodes have no leader; see `twofold status`".into())),
    }
}

/// The first request that passes the checks starts Raft. The leader that it elects checks again, and finalizes.
async fn migrate(management: &[Address]) -> Result<(), Failure> {
    let until = Instant::now() + PATIENCE;
    let version = loop {
        match connect(management).await?.finalize(FinalizeRequest {}).await {
            Ok(finalized) => break finalized.into_inner().cluster_version,
            Err(status) if status.code() == Code::Unavailable && Instant::now() < until => sleep(POLL).await,
            Err(status) => return Err(status.into()),
        }
    };
    println!("upgrade finalized: the cluster version is now {version}");
    let is_up = |node: &Node| node.kind() == NodeKind::Management || node.state() == NodeState::Up;
    while !show(management).await.is_ok_and(|shown| shown.nodes.iter().all(is_up)) {
        if Instant::now() >= until {
            println!("the nodes are still starting; see `twofold status`");
            break;
        }
        sleep(POLL).await;
    }
    Ok(())
}

fn failure(status: Status) -> Failure {
    match status.code() {
        Code::Unimplemented => Failure(
            "the management leader runs a release without this command; upgrade the management nodes first"
                .into(),
        ),
        _ => status.into(),
    }
}

fn to_json(versions: &GetVersionsResponse) -> serde_json::Value {
    let nodes = versions.nodes.iter().map(|node| json!({ "name": node.name, "supports": node.supports }));
    json!({
        "cluster_version": versions.cluster_version,
        "target_version": versions.target_version,
        "nodes": nodes.collect::<Vec<_>>(),
        "blockers": versions.blockers,
        "changes": versions.changes,
    })
}

fn report(versions: &GetVersionsResponse) -> String {
    let GetVersionsResponse { cluster_version, target_version, nodes, blockers, changes } = versions;
    let mut text = format!("cluster version {cluster_version}\n\nnode    supports\n");
    for node in nodes {
        let supports = node.supports.map_or("unknown (not connected)".into(), |version| version.to_string());
        text += &format!("{:<8}{supports}\n", node.name);
    }
    if !changes.is_empty() {
        text += &format!("\nFinalizing changes the following:\n- {}.\n", changes.join(".\n- "));
    }
    let next = if target_version == cluster_version {
        "No upgrade is pending.".into()
    } else if blockers.is_empty() {
        format!("All nodes support version {target_version}. Run `twofold upgrade finalize` to activate it.")
    } else {
        format!("Version {target_version} cannot be finalized yet: {}.", blockers.join(", "))
    };
    format!("{text}\n{next}\n")
}

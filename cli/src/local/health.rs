//! How the nodes are: as a management node sees them, and as clients do.

use std::{io, time::Duration};

use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    time::timeout,
};
use tonic::{Code, transport::Channel};
use twofold_grpc::{
    management::{ShowRequest, ShowResponse, management_client::ManagementClient},
    show::empty_one,
    transport::connect,
    v1::{ListTablesRequest, twofold_client::TwofoldClient},
};
use twofold_proto::config::{Address, ApiNodeConfig, ClusterConfig};
use twofold_runtime::{Credentials, tcp};

use crate::connect::credentials;

/// A node that does not answer within this is paused, overloaded or gone.
const PATIENCE: Duration = Duration::from_secs(2);
const MAX_ANSWER_BYTES: u64 = 64;

/// A channel to a node's gRPC port.
async fn channel(host: &str, port: u16, credentials: Credentials) -> Option<Channel> {
    let address = Address { host: host.into(), port };
    connect(&address, &credentials, PATIENCE).await.ok()
}

/// What this management node says itself; none if it does not answer.
async fn ask(address: &Address) -> Option<ShowResponse> {
    let mut client = ManagementClient::new(channel(&address.host, address.port, credentials()).await?);
    timeout(PATIENCE, client.show(ShowRequest {})).await.ok()?.ok().map(tonic::Response::into_inner)
}

/// How much a management node knows of the cluster: the leader, or how it is at all, which one with an empty directory does not.
fn knowledge(answer: &ShowResponse) -> (bool, bool) {
    (answer.leader != 0, empty_one(answer).is_none())
}

/// What the leader of the management nodes says, or who knows most; none if nobody answers.
pub async fn show(config: &ClusterConfig) -> Option<ShowResponse> {
    let mut best = None;
    for node in &config.management_nodes {
        let Some(answer) = ask(&node.address).await else { continue };
        if answer.leader == answer.node {
            return Some(answer);
        }
        best = best.into_iter().chain([answer]).max_by_key(knowledge);
    }
    best
}

/// Whether an API node serves each of its protocols, down to the data nodes.
pub async fn serves(node: &ApiNodeConfig) -> bool {
    let Some(channel) = channel(&node.host, node.grpc_port, credentials().without_secret()).await else {
        return false;
    };
    let listed = timeout(PATIENCE, TwofoldClient::new(channel).list_tables(ListTablesRequest {})).await;
    // Who asks that it be told who comes serves.
    let answers = |status: &tonic::Status| status.code() == Code::Unauthenticated;
    matches!(listed, Ok(ref listed) if listed.as_ref().map_or_else(answers, |_| true))
        && matches!(timeout(PATIENCE, get(node)).await, Ok(Ok(true)))
}

/// Whether the memcached port answers for a key that is hardly there.
async fn get(node: &ApiNodeConfig) -> io::Result<bool> {
    let mut stream = tcp::connect(&format!("{}:{}", node.host, node.memcached_port), PATIENCE).await?;
    stream.write_all(b"get twofold:is-it-there\r\n").await?;
    let mut answer = String::new();
    BufReader::new(stream.take(MAX_ANSWER_BYTES)).read_line(&mut answer).await?;
    Ok(is_serving(&answer))
}

/// A node also serves if it asks for credentials, or if it lacks the table of items, which a standby cannot create.
fn is_serving(answer: &str) -> bool {
    ["END\r\n", "CLIENT_ERROR", "SERVER_ERROR TF-1002"].iter().any(|start| answer.starts_with(start))
}

#[cfg(test)]
mod tests {
    use twofold_grpc::management::{Node, NodeState};

    use super::*;

    #[test]
    fn a_standby_serves_without_the_table_of_items() {
        assert!(is_serving("SERVER_ERROR TF-1002: table `memcached` does not exist"));
        assert!(!is_serving("SERVER_ERROR TF-2001: "));
        assert!(!is_serving(""));
    }

    #[test]
    fn one_with_an_empty_directory_is_believed_last() {
        let answer = |node: u32, state: NodeState, leader: u32| {
            let own = Node { id: node, state: state.into(), ..Node::default() };
            ShowResponse { node, leader, nodes: vec![own], ..ShowResponse::default() }
        };
        let empty = answer(3, NodeState::Empty, 0);
        let without_leader = answer(2, NodeState::Follower, 0);
        let with_leader = answer(1, NodeState::Follower, 4);
        assert!(knowledge(&empty) < knowledge(&without_leader));
        assert!(knowledge(&without_leader) < knowledge(&with_leader));
    }
}

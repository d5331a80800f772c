//! The management interface over gRPC.

mod audit;
mod homes;
mod nodes;
mod placement;
mod topology;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::{
    sync::{mpsc, watch},
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status, metadata::MetadataValue};
use twofold_grpc::management::{
    self as grpc, conditions_server::Conditions, management_server::Management, upgrade_server::Upgrade,
};
use twofold_mgmnode::{
    events::Entry,
    node::{AdminCommand, AdminReply},
    register::SystemRestart,
    status::{self, NodeState, NodeStatus},
};
use twofold_proto::{
    config::{Address, ClusterConfig, NodeKind},
    error::{Error, ErrorCode},
    ids::NodeId,
};
use twofold_runtime::{Credentials, audit::Peer, scrape};

use crate::owner::Administration;

/// Entries of the log that wait for one who reads slowly.
const LOG_AHEAD: usize = 64;
/// How often it is looked for new ones, if nothing says that there are any: after a time without the others a node gets them all at once.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// Answers by asking the machine.
#[derive(Clone, Debug)]
pub struct Service {
    credentials: Credentials,
    pub administration: Administration,
    full_disks: watch::Sender<BTreeSet<String>>,
    conditions: watch::Sender<Vec<grpc::Condition>>,
    /// For the audit log.
    caller: Peer,
}

fn code(error: ErrorCode) -> Code {
    match error {
        ErrorCode::NoLeader | ErrorCode::Stopping => Code::Unavailable,
        ErrorCode::LastOfGroup
        | ErrorCode::NotRunning
        | ErrorCode::RegisterLost
        | ErrorCode::NotRebuilt
        | ErrorCode::TopologyRefused => Code::FailedPrecondition,
        ErrorCode::OutcomePending => Code::Aborted,
        ErrorCode::NoSuchNode => Code::NotFound,
        ErrorCode::BadSetting | ErrorCode::BadConfig | ErrorCode::Malformed => Code::InvalidArgument,
        ErrorCode::Overloaded => Code::ResourceExhausted,
        ErrorCode::NotSupported => Code::Unimplemented,
        _ => Code::Internal,
    }
}

fn refusal(error: &Error) -> Status {
    let mut refusal = Status::new(code(error.code), twofold_grpc::abridged(error.to_string(), 2048));
    let value = MetadataValue::try_from(error.code.to_string()).expect("a code is ASCII");
    refusal.metadata_mut().insert("twofold-code", value);
    refusal
}

fn stopping() -> Status {
    refusal(&Error::new(ErrorCode::Stopping, "this management node is stopping"))
}

impl Service {
    /// Serves the machine behind `administration`.
    pub fn new(credentials: Credentials, administration: Administration) -> Service {
        Service {
            credentials,
            administration,
            full_disks: watch::Sender::default(),
            conditions: watch::Sender::default(),
            caller: Peer::default(),
        }
    }

    /// Records the conditions in the latest metrics.
    pub fn set_conditions(&self, conditions: Vec<grpc::Condition>) {
        self.conditions.send_replace(conditions);
    }

    /// Records the names of the data nodes whose metrics report a full disk.
    pub fn set_full_disks(&self, nodes: BTreeSet<String>) {
        self.full_disks.send_replace(nodes);
    }

    /// This node's file, with the current node lists.
    pub fn config(&self) -> Arc<ClusterConfig> {
        self.administration.config()
    }

    /// Ends a SQL connection of an API node.
    ///
    /// # Errors
    /// Why it has not been ended, for the console to show.
    pub async fn kill(&self, connection: u32) -> Result<(), String> {
        let mut audited = audit::Command::described(format!("kill {connection}"), &self.caller);
        let config = self.config();
        let node = config.api_nodes.iter().find(|node| node.id == NodeId::of_connection(connection));
        let result = match node.zip(self.administration.token_key()) {
            None => Err("There is no such connection.".into()),
            Some((node, key)) => {
                let address = Address { host: node.host.clone(), port: node.metrics_port };
                let target = format!("/kill?connection={connection}");
                match scrape::post_signed(&address, &self.credentials, &key, &target, KILL_TIMEOUT).await {
                    Ok(refusal) if refusal.is_empty() => Ok(()),
                    Ok(refusal) => Err(refusal),
                    Err(error) => Err(format!("Cannot reach API node {}: {error}", node.id)),
                }
            }
        };
        audited.error = result.clone().err();
        result
    }

    async fn ask(&self, command: AdminCommand) -> Result<AdminReply, Status> {
        let mut audited = audit::Command::begin(&command, &self.caller, &self.config());
        let reply = self.administration.ask(command).await.ok_or_else(stopping)?;
        audited.end(&reply);
        Ok(reply)
    }

    /// The same service, whose commands are logged as those of a request's sender.
    pub fn called_by(&self, caller: Option<&Peer>) -> Service {
        Service { caller: caller.unwrap_or(&self.caller).clone(), ..self.clone() }
    }

    fn serving<T>(&self, request: &Request<T>) -> Service {
        self.called_by(request.extensions().get())
    }

    async fn status(&self) -> Result<status::Status, Status> {
        match self.ask(AdminCommand::Status).await? {
            AdminReply::Status(status) => Ok(*status),
            other => Err(Status::internal(format!("unexpected reply to a status request: {other:?}"))),
        }
    }

    async fn leader(&self) -> Result<Option<NodeId>, Status> {
        match self.ask(AdminCommand::Leader).await? {
            AdminReply::Leader(leader) => Ok(leader),
            other => Err(Status::internal(format!("unexpected reply to a leader request: {other:?}"))),
        }
    }

    /// Says when the cluster's log has something new.
    pub fn logged(&self) -> watch::Receiver<()> {
        self.administration.logged()
    }

    /// The newest `most` entries of the cluster's log after a time.
    ///
    /// # Errors
    /// If this node is stopping.
    pub async fn entries(&self, after_ms: u64, most: usize) -> Result<Vec<Entry>, Status> {
        match self.ask(AdminCommand::Log { after_ms, most }).await? {
            AdminReply::Log(entries) => Ok(entries),
            other => Err(Status::internal(format!("unexpected reply to a log request: {other:?}"))),
        }
    }

    /// Sends entries, and what comes after them if the caller wants to know, as long as he listens.
    async fn send_log(
        self,
        mut entries: Vec<Entry>,
        request: grpc::LogRequest,
        mut logged: watch::Receiver<()>,
        sender: mpsc::Sender<Result<grpc::LogEntry, Status>>,
    ) {
        let mut after_ms = request.after_ms;
        loop {
            for Entry { at_ms, event } in entries {
                after_ms = at_ms;
                let entry = grpc::LogEntry { at_ms, warning: event.warning, text: event.text };
                if sender.send(Ok(entry)).await.is_err() {
                    return;
                }
            }
            if !request.follow {
                return;
            }
            tokio::select! {
                () = sender.closed() => return,
                _ = timeout(LOOK_EVERY, logged.changed()) => {}
            }
            entries = match self.entries(after_ms, usize::MAX).await {
                Ok(entries) => entries,
                Err(error) => {
                    // Who has gone needs it no more.
                    let _ = sender.send(Err(error)).await;
                    return;
                }
            };
        }
    }

    fn address(&self, node: NodeId) -> Option<String> {
        Some(self.config().management_node(node)?.address.to_string())
    }

    fn console(&self, node: NodeId) -> String {
        let config = self.config();
        let node = config.management_node(node);
        let address = node.map(|node| Address { port: node.web_port, ..node.address.clone() });
        address.map(|address| self.credentials.url(&address)).unwrap_or_default()
    }

    async fn stop(&self, node: &str, restart: bool, force: bool) -> Result<(), Status> {
        let node = status::find(&self.config(), node).map_err(|error| refusal(&error))?;
        self.tell(AdminCommand::Stop { node, restart, force }).await.map(drop)
    }

    /// Fails with `error`, adding the leader's address if the caller should ask the leader.
    async fn refuse<T>(&self, error: Error) -> Result<T, Status> {
        let mut refusal = refusal(&error);
        let leader = if error.code == ErrorCode::NoLeader { self.leader().await? } else { None };
        let address = leader.and_then(|leader| self.address(leader));
        if let Some(address) = address.and_then(|address| MetadataValue::try_from(address).ok()) {
            refusal.metadata_mut().insert("twofold-leader", address);
        }
        Err(refusal)
    }

    /// Has something done; a refusal tells where the leader is.
    async fn tell(&self, command: AdminCommand) -> Result<String, Status> {
        match self.ask(command).await? {
            AdminReply::Done => Ok(String::new()),
            AdminReply::Text(text) => Ok(text),
            AdminReply::Refused(error) => self.refuse(error).await,
            other => Err(Status::internal(format!("unexpected reply to a command: {other:?}"))),
        }
    }
}

fn system_restart(restart: SystemRestart) -> grpc::SystemRestart {
    let text = restart.to_string();
    let SystemRestart { at_ms, restart, epoch } = restart;
    let epoch = epoch.map(|epoch| epoch.to_string()).unwrap_or_default();
    grpc::SystemRestart { at_ms, restart: restart.into(), epoch, text }
}

fn node_kind(kind: NodeKind) -> grpc::NodeKind {
    match kind {
        NodeKind::Management => grpc::NodeKind::Management,
        NodeKind::Data => grpc::NodeKind::Data,
        NodeKind::Api => grpc::NodeKind::Api,
    }
}

fn node(node: NodeStatus, full_disks: &BTreeSet<String>) -> grpc::Node {
    let kind = node_kind(node.kind);
    let state = match node.state {
        NodeState::Up => grpc::NodeState::Up,
        NodeState::Follower => grpc::NodeState::Follower,
        NodeState::Ready => grpc::NodeState::Ready,
        NodeState::Syncing => grpc::NodeState::Syncing,
        NodeState::Starting => grpc::NodeState::Starting,
        NodeState::Silent => grpc::NodeState::Silent,
        NodeState::Down => grpc::NodeState::Down,
        NodeState::Empty => grpc::NodeState::Empty,
    };
    let disk = node.disk.unwrap_or_default();
    grpc::Node {
        id: node.id.0.into(),
        disk_full: full_disks.contains(&node.name),
        name: node.name,
        kind: kind.into(),
        state: state.into(),
        group: node.group.map(|group| group.0.into()),
        new_group: node.is_in_new_group,
        host: node.address.host,
        port: node.address.port.into(),
        workers: node.workers.into(),
        age_ms: node.age.map(|age| age.as_millis() as u64),
        incarnation: node.incarnation.0,
        leaving: node.leaving,
        disk_problem: disk.text,
        disk_remedy: disk.remedy,
    }
}

#[tonic::async_trait]
impl Management for Service {
    async fn show(&self, _: Request<grpc::ShowRequest>) -> Result<Response<grpc::ShowResponse>, Status> {
        let status = self.status().await?;
        Ok(Response::new(grpc::ShowResponse {
            cluster: status.cluster,
            node: status.node.0.into(),
            leader: status.leader.map_or(0, |leader| leader.0.into()),
            leader_address: status.leader.and_then(|leader| self.address(leader)).unwrap_or_default(),
            console: self.console(status.leader.unwrap_or(status.node)),
            term: status.term,
            view: status.view.0,
            restart: status.restart.into(),
            catalog: status.catalog,
            tables: status.tables as u32,
            replicas: status.replicas.into(),
            trouble: status.trouble.unwrap_or_default(),
            system_restart: status.system_restart.map(system_restart),
            version: env!("CARGO_PKG_VERSION").into(),
            nodes: status.nodes.into_iter().map(|status| node(status, &self.full_disks.borrow())).collect(),
        }))
    }

    async fn stop_node(
        &self,
        request: Request<grpc::StopNodeRequest>,
    ) -> Result<Response<grpc::StopNodeResponse>, Status> {
        self.serving(&request).stop(&request.get_ref().node, false, request.get_ref().force).await?;
        Ok(Response::new(grpc::StopNodeResponse {}))
    }

    async fn restart_node(
        &self,
        request: Request<grpc::RestartNodeRequest>,
    ) -> Result<Response<grpc::RestartNodeResponse>, Status> {
        self.serving(&request).stop(&request.get_ref().node, true, request.get_ref().force).await?;
        Ok(Response::new(grpc::RestartNodeResponse {}))
    }

    async fn rebuild_register(
        &self,
        request: Request<grpc::RebuildRegisterRequest>,
    ) -> Result<Response<grpc::RebuildRegisterResponse>, Status> {
        let found = request.get_ref().without.iter().map(|node| status::find(&self.config(), node)).collect();
        let without = Result::<Vec<NodeId>, Error>::map_err(found, |error| refusal(&error))?;
        self.serving(&request).tell(AdminCommand::Rebuild { without }).await?;
        Ok(Response::new(grpc::RebuildRegisterResponse {}))
    }

    async fn get_config(
        &self,
        _: Request<grpc::GetConfigRequest>,
    ) -> Result<Response<grpc::GetConfigResponse>, Status> {
        Ok(Response::new(grpc::GetConfigResponse { toml: self.tell(AdminCommand::Config).await? }))
    }

    async fn set_config(
        &self,
        request: Request<grpc::SetConfigRequest>,
    ) -> Result<Response<grpc::SetConfigResponse>, Status> {
        let grpc::SetConfigRequest { key, value } = request.get_ref().clone();
        let config = self.config();
        let fits = crate::memory::check_setting(&config, &self.credentials, &key, value.as_deref());
        fits.await.map_err(|error| refusal(&error))?;
        let text = self.serving(&request).tell(AdminCommand::Set { key, value }).await?;
        Ok(Response::new(grpc::SetConfigResponse { text }))
    }

    type LogStream = ReceiverStream<Result<grpc::LogEntry, Status>>;

    async fn log(&self, request: Request<grpc::LogRequest>) -> Result<Response<Self::LogStream>, Status> {
        let request = request.into_inner();
        let logged = self.logged();
        let most = if request.last == 0 { usize::MAX } else { request.last as usize };
        let entries = self.entries(request.after_ms, most).await?;
        let (sender, receiver) = mpsc::channel(LOG_AHEAD);
        tokio::spawn(self.clone().send_log(entries, request, logged, sender));
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

#[tonic::async_trait]
impl Conditions for Service {
    async fn list_conditions(
        &self,
        _: Request<grpc::ListConditionsRequest>,
    ) -> Result<Response<grpc::ListConditionsResponse>, Status> {
        Ok(Response::new(grpc::ListConditionsResponse { conditions: self.conditions.borrow().clone() }))
    }
}

#[tonic::async_trait]
impl Upgrade for Service {
    async fn get_versions(
        &self,
        _: Request<grpc::GetVersionsRequest>,
    ) -> Result<Response<grpc::GetVersionsResponse>, Status> {
        let versions = match self.ask(AdminCommand::Versions).await? {
            AdminReply::Versions(versions) => versions,
            other => {
                return Err(Status::internal(format!("unexpected reply to a version request: {other:?}")));
            }
        };
        let nodes = versions.nodes.iter().map(|(name, version)| grpc::NodeVersion {
            name: name.clone(),
            supports: version.map(|version| version.0.into()),
        });
        Ok(Response::new(grpc::GetVersionsResponse {
            cluster_version: versions.active.0.into(),
            target_version: versions.target().0.into(),
            nodes: nodes.collect(),
            blockers: versions.blockers(),
            changes: versions.changes,
        }))
    }

    async fn finalize(
        &self,
        request: Request<grpc::FinalizeRequest>,
    ) -> Result<Response<grpc::FinalizeResponse>, Status> {
        match self.serving(&request).ask(AdminCommand::Finalize).await? {
            AdminReply::Finalized(version) => {
                Ok(Response::new(grpc::FinalizeResponse { cluster_version: version.0.into() }))
            }
            AdminReply::Refused(error) => self.refuse(error).await,
            other => Err(Status::internal(format!("unexpected reply to a finalize request: {other:?}"))),
        }
    }
}

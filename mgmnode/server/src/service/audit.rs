//! The audit log's entries for management commands.

use twofold_mgmnode::{
    node::{AdminCommand, AdminReply},
    nodes::NodeChange,
    topology::{Action, TopologyRequest, describe_rate},
};
use twofold_proto::{config::ClusterConfig, error::ErrorCode, ids::NodeId, topology::Goal};
use twofold_runtime::audit::{self, Entry, Peer};

/// A command in progress. It is logged when dropped, because it takes effect even if its caller does not wait.
pub(super) struct Command<'a> {
    /// `None` if it changes nothing.
    text: Option<String>,
    caller: &'a Peer,
    pub error: Option<String>,
}

impl<'a> Command<'a> {
    pub fn begin(command: &AdminCommand, caller: &'a Peer, config: &ClusterConfig) -> Command<'a> {
        let text = audit::is_enabled().then(|| describe(command, config)).flatten();
        Command::described(text, caller)
    }

    pub fn described(text: impl Into<Option<String>>, caller: &'a Peer) -> Command<'a> {
        Command { text: text.into(), caller, error: Some("the outcome is unknown".into()) }
    }

    pub fn end(&mut self, reply: &AdminReply) {
        match reply {
            // The caller repeats it at the leader.
            AdminReply::Refused(error) if error.code == ErrorCode::NoLeader => self.text = None,
            AdminReply::Refused(error) => self.error = Some(error.to_string()),
            _ => self.error = None,
        }
    }
}

impl Drop for Command<'_> {
    fn drop(&mut self) {
        if let Some(text) = &self.text {
            let (user, peer, error) =
                (self.caller.name.as_deref(), self.caller.address, self.error.as_deref());
            Entry {
                event: "management",
                protocol: "management",
                user,
                peer,
                text: Some(text),
                error,
                ..Entry::default()
            }
            .write();
        }
    }
}

/// Words a command like the arguments of `twofold` that send it.
fn describe(command: &AdminCommand, config: &ClusterConfig) -> Option<String> {
    let name = |node: &NodeId| {
        config.nodes().find(|(id, ..)| id == node).map_or_else(|| node.to_string(), |(.., name)| name)
    };
    let forced = |force: bool| if force { " --force" } else { "" };
    Some(match command {
        AdminCommand::Status
        | AdminCommand::Leader
        | AdminCommand::Config
        | AdminCommand::Log { .. }
        | AdminCommand::Versions
        | AdminCommand::Topology(TopologyRequest { dry_run: true, .. }) => return None,
        AdminCommand::Stop { node, restart, force } => {
            format!("node {} {}{}", if *restart { "restart" } else { "stop" }, name(node), forced(*force))
        }
        AdminCommand::Set { key, value: Some(value) } => format!("config set {key} {value}"),
        AdminCommand::Set { key, value: None } => format!("config unset {key}"),
        AdminCommand::Rebuild { without } => {
            without.iter().fold("mgm rebuild".into(), |text, node| format!("{text} --without {}", name(node)))
        }
        AdminCommand::Finalize => "upgrade finalize".into(),
        AdminCommand::Node(change) => match change {
            NodeChange::AddApi { location, .. } => format!("node add api {}", location.host),
            NodeChange::AddManagement { location, .. } => format!("node add mgm {}", location.host),
            NodeChange::Remove(node) => format!("node remove {}", name(node)),
            NodeChange::Replace(node, location) => format!("node replace {} {}", name(node), location.host),
        },
        AdminCommand::Topology(request) => match &request.action {
            Action::Status => return None,
            Action::AddGroup(nodes) => {
                nodes.iter().fold("group add".into(), |text, node| format!("{text} {}", node.address))
            }
            Action::Start(Goal::Rebalance, _) => "rebalance".into(),
            Action::Start(Goal::Drain(group), _) => format!("group drain {}", group.0),
            Action::Start(Goal::Remove { group, force }, _) => {
                format!("group remove {}{}", group.0, forced(*force))
            }
            Action::Start(Goal::Move { partition, to }, _) => {
                format!("move partition {} to group {}", partition.0, to.0)
            }
            Action::Pause => "rebalance pause".into(),
            Action::Resume => "rebalance resume".into(),
            Action::Cancel => "rebalance cancel".into(),
            Action::SetRate(rate) => format!("rebalance rate {}", describe_rate(*rate)),
        },
    })
}

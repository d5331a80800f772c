//! What a management node says in its log.

use std::fmt;

use twofold_proto::{
    config::ClusterConfig, error::counted, format::FormatError, ids::NodeId, message::Life, view::View,
};

use crate::events::Entry;

/// An event that people want to know of.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Notice {
    /// Another leader is known, or none.
    Leader {
        /// The term.
        term: u64,
        /// Who leads.
        leader: Option<NodeId>,
    },
    /// The cluster's log has another entry.
    Logged(Entry),
    /// The cluster goes by other settings than this node's file says; which.
    FileDiffers(String),
    /// The node lists are newer than this node's file. The process must use their addresses.
    NodeLists {
        /// The file's settings with the new lists.
        config: Box<ClusterConfig>,
        /// The revision of the file's lists.
        file_revision: u64,
    },
    /// This node no longer takes part, for this reason. The process should exit.
    Retired(String),
    /// What was on disk when this node started has been read: the newest view, and how many tables there are.
    Recalled {
        /// The view.
        view: View,
        /// The tables.
        tables: usize,
    },
    /// This node has found its directory empty, and takes no part before all others have said what they have.
    EmptyDirectory {
        /// Who has not, or has lost something itself.
        awaited: Vec<NodeId>,
    },
    /// This node's directory is empty, and the other management nodes keep several logs.
    SeveralLogs,
    /// Another management node keeps another log than this one.
    OtherLog {
        /// Which node.
        node: NodeId,
    },
    /// They have; it takes part once it has what it may have acknowledged before.
    CatchesUp,
    /// A life of a data node has ended.
    Gone {
        /// Which.
        life: Life,
        /// How, if that is known.
        how: String,
    },
    /// A peer spoke nonsense and was cut off.
    Nonsense {
        /// Who.
        node: NodeId,
        /// What.
        what: String,
    },
    /// The leader sent an entry or snapshot that this build cannot apply. Nothing of it was stored.
    Unreadable {
        /// The sender.
        leader: NodeId,
        /// Why it cannot be applied.
        error: FormatError,
    },
}

impl Notice {
    /// Whether somebody should look at it.
    pub fn is_warning(&self) -> bool {
        match self {
            Notice::Leader { leader, .. } => leader.is_none(),
            Notice::EmptyDirectory { .. }
            | Notice::SeveralLogs
            | Notice::OtherLog { .. }
            | Notice::CatchesUp
            | Notice::Nonsense { .. }
            | Notice::Unreadable { .. }
            | Notice::FileDiffers(_)
            | Notice::NodeLists { .. }
            | Notice::Retired(_)
            | Notice::Gone { .. } => true,
            Notice::Logged(entry) => entry.event.warning,
            Notice::Recalled { .. } => false,
        }
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Notice::Leader { term, leader: Some(leader) } => {
                write!(f, "node {leader} is the management leader in term {term}")
            }
            Notice::Leader { term, leader: None } => {
                write!(f, "no management leader is known in term {term}")
            }
            Notice::Logged(entry) => f.write_str(&entry.event.text),
            Notice::FileDiffers(what) => write!(
                f,
                "the cluster's settings differ from this node's twofold.toml: {what}. Use `twofold \
                 config set` to change them"
            ),
            Notice::NodeLists { config, file_revision } => write!(
                f,
                "the nodes in this node's twofold.toml are outdated and ignored: it has revision {file_revision} of \
                 the node lists, and the cluster has revision {}. `twofold config show` prints a current file",
                config.roster.revision
            ),
            Notice::Retired(reason) => f.write_str(reason),
            Notice::Recalled { view, tables } => {
                write!(f, "loaded the metadata store: view {}, restart {}", view.number, view.restart)?;
                for member in &view.members {
                    write!(f, ", node {} is {}", member.node, member.state.name())?;
                }
                write!(f, ", {}", counted(*tables, "table"))
            }
            Notice::EmptyDirectory { awaited } => {
                let nodes: Vec<String> = awaited.iter().map(NodeId::to_string).collect();
                write!(
                    f,
                    "the directory of this node is empty: it cannot participate until all other \
                     management nodes have reported their state; waiting for {}",
                    nodes.join(", ")
                )
            }
            Notice::SeveralLogs => f.write_str(
                "the directory of this node is empty, and the other management nodes have different \
                 metadata stores: one of them has a directory from before the store was lost; empty \
                 that directory, or restore this node's",
            ),
            Notice::OtherLog { node } => write!(
                f,
                "management node {node} has a different metadata store than this node: one of the two \
                 has a directory from before the store was lost. Stop the one that has no leader, \
                 empty its directory, and start it again"
            ),
            Notice::CatchesUp => f.write_str(
                "the directory of this node was empty: it will participate again once its metadata \
                 store has caught up",
            ),
            Notice::Gone { life, how } if how.is_empty() => write!(f, "node {} has exited", life.node),
            Notice::Gone { life, how } => write!(f, "node {} has exited: {how}", life.node),
            Notice::Unreadable { leader, error } => {
                write!(f, "cannot follow management node {leader}: {error}")
            }
            Notice::Nonsense { node, what } => write!(f, "disconnected node {node}: {what}"),
        }
    }
}

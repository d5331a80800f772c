//! The versions of Raft entries and snapshots. They are checked before they enter the log, so applying one cannot fail.

#[cfg(test)]
mod tests;

use protobuf::Message;
use raft::eraftpb::{self, Entry, Snapshot};
use twofold_proto::format::{self, ClusterVersion, FormatError, Versioned};

use crate::{
    events::{self, Event},
    log::{LogWrite, Stored, payload},
    register::{Command, Origin, Proposal, Register, SystemRestart},
};

twofold_proto::v3_structs! {
    Event { warning, text };
    events::Entry { at_ms, event };
    Origin { node, incarnation, number };
    Proposal { command, at_ms, events };
    SystemRestart { at_ms, restart, epoch };
}

twofold_proto::v3_enums! {
    Command {
        0 Config(config), 1 Set { key, value, version }, 2 View { predecessor, view },
        3 Catalog { origin, change }, 4 Restart { predecessor, view, at_ms },
        5 Rebuild { predecessor, view, catalog }, 6 Unset { key, value, version }, 7 Nodes(config),
        8 Topology { predecessor, view, added, version }, 9 Certificate { node, address, id, refused, version }
    };
}

fn check<T: Versioned>(data: &[u8], supported: ClusterVersion) -> Result<(), FormatError> {
    match format::version_of(data) {
        // A new leader's first entry, or the absence of a snapshot.
        _ if data.is_empty() => Ok(()),
        version if version > supported => Err(FormatError::Unsupported(version)),
        _ => format::decode::<T>(data).map(drop),
    }
}

/// Checks that a node which supports versions up to `supported` can apply everything in a Raft message.
pub(crate) fn check_message(
    message: &eraftpb::Message,
    supported: ClusterVersion,
) -> Result<(), FormatError> {
    check::<Register>(message.get_snapshot().get_data(), supported)?;
    message.entries.iter().try_for_each(|entry| check::<Proposal>(payload(entry), supported))
}

/// Invalid protobuf is left for [`Log::new`](crate::log::Log::new) to report.
fn parse<M: Message + Default>(bytes: &[u8]) -> M {
    M::parse_from_bytes(bytes).unwrap_or_default()
}

impl Stored {
    /// Whether it has a snapshot or commands, and all are older than [`ClusterVersion::OLDEST`].
    pub(crate) fn awaits_migration(&self) -> bool {
        let snapshot: Snapshot = parse(self.snapshot.as_deref().unwrap_or_default());
        let version = |data: &[u8]| (!data.is_empty()).then(|| format::version_of(data));
        let entries = self.entries.values().filter_map(|bytes| version(payload(&parse::<Entry>(bytes))));
        entries.chain(version(&snapshot.data)).max().is_some_and(|newest| newest < ClusterVersion::OLDEST)
    }

    /// Checks that this build can apply the snapshot and all entries.
    pub(crate) fn check_format(&self) -> Result<(), String> {
        let snapshot: Snapshot = parse(self.snapshot.as_deref().unwrap_or_default());
        check::<Register>(&snapshot.data, ClusterVersion::NEWEST)
            .map_err(|error| format!("snapshot: {error}"))?;
        self.entries.iter().try_for_each(|(index, bytes)| {
            check::<Proposal>(payload(&parse::<Entry>(bytes)), ClusterVersion::NEWEST)
                .map_err(|error| format!("log entry {index}: {error}"))
        })
    }
}

impl LogWrite {
    /// The cluster version that a build must support to read this write.
    pub fn version(&self) -> ClusterVersion {
        let snapshot = self.snapshot.iter().map(|bytes| format::version_of(&parse::<Snapshot>(bytes).data));
        let entries =
            self.entries.iter().map(|(_, bytes)| format::version_of(payload(&parse::<Entry>(bytes))));
        snapshot.chain(entries).max().unwrap_or(ClusterVersion::FIRST)
    }
}

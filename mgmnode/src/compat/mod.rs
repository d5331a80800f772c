//! Released items that Twofold no longer uses. See "Change an interface" in `docs/internals/development.md`.

use raft::eraftpb::ConfState;
use twofold_proto::{
    error::Error,
    format::{self, ClusterVersion},
    ids::NodeId,
};

use crate::{log::Stored, register::Proposal, replica::Replica};

impl Proposal {
    /// The entry's bytes in the format of release 0.1.0. [`format::encode`] writes any version.
    #[deprecated(note = "use `twofold_proto::format::encode`")]
    pub fn encode(&self) -> Vec<u8> {
        format::encode(ClusterVersion::V3, self)
    }
}

impl Replica {
    /// Goes on with what is stored; also gives the state of the stored snapshot, if there is one.
    ///
    /// # Errors
    /// If what is stored cannot be used.
    #[deprecated(note = "it has no learners")]
    pub fn new(id: NodeId, voters: &[NodeId], stored: &Stored) -> Result<(Replica, Option<Vec<u8>>), Error> {
        let voters = voters.iter().map(|voter| u64::from(voter.0));
        Replica::with_members(id, ConfState::from((voters, Vec::new())), stored)
    }
}

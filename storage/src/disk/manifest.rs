//! The manifest: whose data this is, which checkpoints are valid, and what its owner knew of the cluster.
//!
//! A small file, replaced as a whole whenever something of that changes. A checkpoint gets into it once the newest epoch in it is
//! durable; so whatever epoch the cluster restarts at, nothing in a checkpoint is too new.

use std::ops::Range;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use twofold_proto::{
    format::{self, ClusterVersion, FormatError},
    ids::{Epoch, Incarnation, NodeId, WorkerId},
    message::Catalog,
    view::View,
    wire::{Malformed, Reader, Writer},
};

use super::{frame::FileMark, redo::Position, span::Span};

/// The manifest.
#[derive(Clone, PartialEq, Debug, Encode, Decode)]
#[cbor(context_bound = "AsRef<ClusterVersion>")]
pub struct Manifest {
    /// The cluster's name.
    #[n(0)]
    pub cluster: String,
    /// The node.
    #[n(1)]
    pub node: NodeId,
    /// Random, and a secret: by it frames are told from what somebody has stored in rows. It stays as long as anything that was written
    /// with it.
    #[n(2)]
    pub key: u64,
    /// The valid checkpoints.
    #[n(3)]
    pub checkpoints: Vec<Checkpoint>,
    /// Where redo is needed from on: what has no record there stands in the checkpoints.
    #[n(4)]
    pub redo: Position,
    /// Where lives began that did not load all that stood there, in order.
    #[n(5)]
    pub branches: Vec<Branch>,
    /// The life that adopted `view` and `catalog`.
    #[n(6)]
    pub life: Incarnation,
    /// The newest view that it has adopted.
    #[n(7)]
    pub view: View,
    /// The newest catalog that it has adopted.
    #[n(8)]
    pub catalog: Catalog,
    /// The redo that change streams can read, oldest first.
    #[cbor(n(9), default)]
    pub spans: Vec<Span>,
}

/// A life that began with the state of an epoch, whatever was written after it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Debug, Encode, Decode)]
pub struct Branch {
    /// Where its redo begins.
    #[n(0)]
    pub at: Position,
    /// Of what stands before, nothing later than this counts.
    #[n(1)]
    pub limit: Epoch,
}

/// A checkpoint: the rows of one worker.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, Debug, Encode, Decode)]
pub struct Checkpoint {
    /// The life that wrote it.
    #[n(0)]
    pub life: Incarnation,
    /// Its worker.
    #[n(1)]
    pub worker: WorkerId,
    /// The numbers of its parts' files.
    #[n(2)]
    pub parts: Range<u64>,
    /// What its worker has logged before, the rows reflect; what it has logged since, they may.
    #[n(3)]
    pub begin: Position,
    /// They reflect nothing of a later epoch.
    #[n(4)]
    pub newest: Epoch,
}

twofold_proto::v3_structs! {
    Position { 0 };
    Branch { at, limit };
    Checkpoint { life, worker, parts, begin, newest };
    Manifest { cluster, node, key, checkpoints, redo, branches, life, view, catalog } later { spans };
}

/// Why a manifest cannot be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ManifestError {
    /// The file is truncated or fails its checksum.
    Damaged(Malformed),
    /// The file is intact, but this build cannot decode it. The directory must be left untouched.
    Unreadable(FormatError),
}

impl Manifest {
    /// What the frames of the segment, or of the checkpoint's part, with this number have.
    pub fn mark(&self, number: u64) -> FileMark {
        FileMark::new(self.key, number)
    }

    /// Up to which epoch counts what stands in the log before this place.
    pub fn limit(&self, end: Position) -> Option<Epoch> {
        self.branches.iter().filter(|branch| end <= branch.at).map(|branch| branch.limit).min()
    }

    /// The file: a u32 checksum of the rest, the u16 version, and the body. Every version keeps this header.
    pub fn encode_for(&self, version: ClusterVersion) -> Vec<u8> {
        let mut out = vec![0; 4];
        out.put_u16(version.0);
        format::put_body(version, self, &mut out);
        let checksum = crc32fast::hash(&out[4..]);
        out[..4].copy_from_slice(&checksum.to_le_bytes());
        out
    }

    /// Reads the file and its version.
    ///
    /// # Errors
    /// If it is damaged or unreadable.
    pub fn read(bytes: &[u8]) -> Result<(Manifest, ClusterVersion), ManifestError> {
        use ManifestError::{Damaged, Unreadable};
        let mut reader = Reader::new(bytes, "manifest");
        if reader.u32().map_err(Damaged)? != crc32fast::hash(reader.rest()) {
            return Err(Damaged(Malformed("manifest: checksum mismatch")));
        }
        let version = ClusterVersion(reader.u16().map_err(Damaged)?);
        Ok((format::decode_body(version, reader.rest()).map_err(Unreadable)?, version))
    }

    /// Reads the file.
    ///
    /// # Errors
    /// If it is damaged or unreadable; [`Manifest::read`] distinguishes the two.
    pub fn decode(bytes: &[u8]) -> Result<Manifest, Malformed> {
        match Manifest::read(bytes) {
            Ok((manifest, _)) => Ok(manifest),
            Err(ManifestError::Damaged(error)) => Err(error),
            Err(ManifestError::Unreadable(error)) => Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checkpoint(worker: u16, begin: u64) -> Checkpoint {
        let (life, worker) = (Incarnation(1), WorkerId(worker));
        Checkpoint { life, worker, parts: 3..5, begin: Position(begin), newest: Epoch(9) }
    }

    #[test]
    fn it_is_read_as_it_was_written_or_not_at_all() {
        let manifest = Manifest {
            cluster: "test".into(),
            node: NodeId(11),
            key: 7,
            checkpoints: vec![checkpoint(0, 700), checkpoint(1, 300)],
            redo: Position(300),
            branches: vec![Branch { at: Position(400), limit: Epoch(5) }],
            life: Incarnation(7),
            view: View::default(),
            catalog: Catalog::default(),
            spans: Vec::new(),
        };
        for version in (ClusterVersion::FIRST.0..=ClusterVersion::NEWEST.0).map(ClusterVersion) {
            let bytes = manifest.encode_for(version);
            assert_eq!(Manifest::read(&bytes), Ok((manifest.clone(), version)));
            for at in 0..bytes.len() {
                let mut damaged = bytes.clone();
                damaged[at] ^= 1;
                assert!(matches!(Manifest::read(&damaged), Err(ManifestError::Damaged(_))), "byte {at}");
                assert!(matches!(Manifest::read(&bytes[..at]), Err(ManifestError::Damaged(_))), "{at} bytes");
            }
        }
        for other in [2, ClusterVersion::NEWEST.0 + 1].map(ClusterVersion) {
            let refusal = ManifestError::Unreadable(FormatError::Unsupported(other));
            assert_eq!(Manifest::read(&manifest.encode_for(other)), Err(refusal));
        }
    }
}

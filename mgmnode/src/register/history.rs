//! Earlier versions of the catalog, which change streams need to decode their rows.

use std::collections::VecDeque;

use minicbor::{Decode, Encode, bytes::ByteVec};
use twofold_proto::{
    catalog::{Definitions, delta::CatalogDelta},
    error::{Error, ErrorCode},
};

/// The history shares a Raft snapshot with the catalog, and that must fit one message.
pub(super) const HISTORY_BYTES_MAX: usize = 6 << 20;

/// The encoded deltas that undo the latest catalog changes, newest first.
#[derive(Clone, PartialEq, Debug, Default, Encode, Decode)]
pub(super) struct History {
    #[n(0)]
    undo: VecDeque<ByteVec>,
    #[n(1)]
    bytes: usize,
}

/// The size of a delta in a snapshot, with its length prefix.
fn stored_bytes(delta: &[u8]) -> usize {
    delta.len() + 5
}

impl History {
    pub fn record(&mut self, undo: &CatalogDelta) {
        let undo = undo.to_bytes();
        self.bytes += stored_bytes(&undo);
        self.undo.push_front(undo.into());
        while self.bytes > HISTORY_BYTES_MAX
            && let Some(oldest) = self.undo.pop_back()
        {
            self.bytes -= stored_bytes(&oldest);
        }
    }

    pub fn catalog_at(&self, current: &Definitions, version: u64) -> Result<Definitions, Error> {
        if version > current.version {
            let text = format!("this management node does not have schema version {version} yet");
            return Err(Error::new(ErrorCode::NotServing, text));
        }
        let oldest = self.undo.back().map(|undo| CatalogDelta::parse(undo)).transpose()?;
        if version < oldest.map_or(current.version, |undo| undo.to) {
            return Err(Error::new(
                ErrorCode::StreamGap,
                format!("schema version {version} is no longer retained"),
            ));
        }
        let (mut catalog, mut undo) = (current.clone(), self.undo.iter());
        while catalog.version > version
            && let Some(undo) = undo.next()
        {
            catalog.apply(&CatalogDelta::parse(undo)?)?;
        }
        if catalog.version != version {
            let text = "the cluster was restored from a physical backup that precedes the stream position";
            return Err(Error::new(ErrorCode::Replication, text));
        }
        Ok(catalog)
    }
}

//! Earlier versions of the catalog, which change streams need to decode their rows.

use std::collections::VecDeque;

use minicbor::{Decode, Encode, bytes::ByteVec};
use twofold_proto::{
    catalog::Definitions,
    catalog_delta::CatalogDelta,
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
        let Some(age) = current.version.checked_sub(version) else {
            let text = format!("this management node does not have schema version {version} yet");
            return Err(Error::new(ErrorCode::NotServing, text));
        };
        if age > self.undo.len() as u64 {
            return Err(Error::new(
                ErrorCode::StreamGap,
                format!("schema version {version} is no longer retained"),
            ));
        }
        let mut catalog = current.clone();
        for undo in self.undo.iter().take(age as usize) {
            catalog.apply(&CatalogDelta::parse(undo)?)?;
        }
        Ok(catalog)
    }
}

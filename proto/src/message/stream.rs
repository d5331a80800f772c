//! The requests behind the change stream. See `docs/internals/change-stream.md`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    error::Error,
    ids::{Epoch, NodeId, PartitionId, TableId, Version},
    link::Link,
    message::{Kind, put_control},
    time::ClusterTime,
    wire::{Malformed, Reader, Writer, put_block_with},
};

/// A request that leaves no state at the node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum StreamRequest {
    /// To a data node: [`StreamReply::Head`].
    Head(NodeId),
    /// To a data node: [`StreamReply::Log`], or the error `StreamGap` if its redo lacks the first epoch.
    Log(NodeId, LogRead),
    /// To a partition's primary: [`StreamReply::Export`].
    Export(Export),
    /// To a management node, for the catalog of this version: [`StreamReply::Catalog`].
    Catalog(u64),
}

/// Reads the commits of a range of durable epochs from a node's redo.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LogRead {
    /// The epoch before the range.
    pub after: Epoch,
    /// The last epoch of the range. It must not exceed the previous page's.
    pub through: Epoch,
    /// The previous page's `next`; `None` for the first page.
    pub cursor: Option<u64>,
    /// The tables whose changes are wanted.
    pub tables: BTreeSet<TableId>,
}

/// Reads the rows of a partition that have not changed after a complete epoch.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Export {
    /// The partition.
    pub partition: PartitionId,
    /// That epoch.
    pub unchanged_since: Epoch,
    /// The first table and tag to read. Cursors are valid on every replica.
    pub cursor: (TableId, u64),
    /// The tables to read.
    pub tables: BTreeSet<TableId>,
}

/// The start of a `StreamConf`. The rest of the message is its data.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum StreamReply {
    /// Where the stream ends now.
    Head {
        /// The latest durable epoch.
        durable: Epoch,
        /// A catalog version that is at least the one of that epoch.
        catalog: u64,
    },
    /// The data is a series of [`LoggedCommit`]s in log order.
    Log(LogPage),
    /// The data is a series of [row changes](crate::operation::change).
    Export {
        /// The next cursor; `None` at the end of the partition.
        next: Option<(TableId, u64)>,
        /// The rows that were left out were changed or dropped in this epoch at the latest.
        epoch: Epoch,
    },
    /// The data is a [versioned](crate::format) catalog.
    Catalog,
}

/// Describes a part of a node's redo.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LogPage {
    /// The range's last epoch, which the first page can lower.
    pub through: Epoch,
    /// The latest epoch that the node could serve.
    pub durable: Epoch,
    /// The cursor of the next page, if there is one.
    pub next: Option<u64>,
    /// Catalog versions, each with an epoch in which it was in use.
    pub catalogs: Vec<(Epoch, u64)>,
    /// Epochs, each with a time by which it was complete. One of the range's pages has `through` or a later epoch.
    pub times: Vec<(Epoch, ClusterTime)>,
}

/// A committed write set, or a part of a large one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LoggedCommit<'a> {
    /// Its partition.
    pub partition: PartitionId,
    /// Its epoch and number.
    pub version: Version,
    /// Its [row changes](crate::operation::change).
    pub changes: &'a [u8],
}

impl<'a> LoggedCommit<'a> {
    /// Appends a commit whose changes `write` appends.
    pub fn put<T>(
        partition: PartitionId,
        version: Version,
        out: &mut Vec<u8>,
        write: impl FnOnce(&mut Vec<u8>) -> T,
    ) -> T {
        out.put_u16(partition.0);
        out.put_u64(version.epoch.0);
        out.put_u64(version.number);
        put_block_with(out, write)
    }

    /// Reads one commit.
    pub fn parse(reader: &mut Reader<'a>) -> Result<LoggedCommit<'a>, Malformed> {
        Ok(LoggedCommit {
            partition: PartitionId(reader.u16()?),
            version: Version { epoch: Epoch(reader.u64()?), number: reader.u64()? },
            changes: reader.block()?,
        })
    }
}

/// The answer to a [`StreamRequest`], with its data.
pub type StreamResult = Result<(StreamReply, Vec<u8>), Error>;

impl Link {
    /// Answers a `StreamReq`.
    pub fn send_stream_conf(&mut self, request: u32, result: &StreamResult) {
        self.send(Kind::StreamConf as u8, 0, |out| {
            put_control(out, &(request, result.as_ref().map(|(reply, _)| reply)));
            out.put(result.as_ref().map_or(&[], |(_, data)| data));
        });
    }
}

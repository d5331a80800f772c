//! Copies existing rows without a snapshot.
//!
//! A copy omits the rows that have changed after its starting epoch, because redo has them. Together they are the state at any
//! epoch from the end of the copy on.

use std::collections::{BTreeSet, VecDeque};

use twofold_cluster_client::request::Request;
use twofold_proto::{
    error::Error,
    ids::{Epoch, PartitionId, TableId},
    message::{Export, StreamReply, StreamRequest},
};

use crate::host::{Host, Retries, stream_result, topology, unexpected};

/// The pages that are requested at once. Most have at most 256 KiB.
const PAGES_IN_FLIGHT: usize = 16;

/// Whether any of these tables has a row.
pub(crate) async fn has_rows(host: &impl Host, tables: BTreeSet<TableId>) -> Result<bool, Error> {
    let mut copy = TableCopy::new(tables, Epoch(u64::MAX), topology(host).await?.config.partitions);
    while !copy.is_done() {
        if copy.next(host).await?.iter().any(|(_, rows)| !rows.is_empty()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A copy of some tables.
#[derive(Debug)]
pub(crate) struct TableCopy {
    pub tables: BTreeSet<TableId>,
    since: Epoch,
    /// The unfinished partitions, each with its cursor.
    pub left: VecDeque<(PartitionId, (TableId, u64))>,
}

impl TableCopy {
    pub fn new(tables: BTreeSet<TableId>, since: Epoch, partitions: u16) -> TableCopy {
        let left = (0..partitions).map(|partition| (PartitionId(partition), Default::default())).collect();
        TableCopy { tables, since, left }
    }

    pub fn is_done(&self) -> bool {
        self.left.is_empty() || self.tables.is_empty()
    }

    /// Reads some more pages. Each comes with the epoch up to which redo must complete it.
    pub async fn next<H: Host>(&mut self, host: &H) -> Result<Vec<(Epoch, Vec<u8>)>, Error> {
        let (mut retries, mut pages) = (Retries::default(), Vec::new());
        while pages.is_empty() && !self.is_done() {
            let (mut sent, mut failed) = (Vec::new(), None);
            while sent.len() < PAGES_IN_FLIGHT
                && let Some((partition, cursor)) = self.left.pop_front()
            {
                let export =
                    Export { partition, unchanged_since: self.since, cursor, tables: self.tables.clone() };
                sent.push((
                    partition,
                    cursor,
                    host.start(Request::Stream(Box::new(StreamRequest::Export(export)))).await,
                ));
            }
            for (partition, cursor, pending) in sent {
                let next = match stream_result(H::finish(pending).await) {
                    Ok((StreamReply::Export { next, epoch }, rows)) => {
                        pages.push((epoch, rows));
                        next
                    }
                    Ok(_) => return Err(unexpected()),
                    Err(error) => {
                        failed = Some(error);
                        Some(cursor)
                    }
                };
                next.into_iter().for_each(|next| self.left.push_front((partition, next)));
            }
            if let Some(error) = failed {
                retries.after(host, error).await?;
            }
        }
        Ok(pages)
    }
}

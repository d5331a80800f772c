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
/// The same while the partitions are small, when round trips take most of a copy's time.
const SMALL_PAGES_IN_FLIGHT: usize = 64;
/// The largest partition that counts as small.
const SMALL_BYTES: usize = 64 << 10;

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
    /// The pages that the next round requests.
    width: usize,
}

impl TableCopy {
    pub fn new(tables: BTreeSet<TableId>, since: Epoch, partitions: u16) -> TableCopy {
        let left = (0..partitions).map(|partition| (PartitionId(partition), Default::default())).collect();
        TableCopy { tables, since, left, width: PAGES_IN_FLIGHT }
    }

    pub fn is_done(&self) -> bool {
        self.left.is_empty() || self.tables.is_empty()
    }

    /// Reads some more pages. Each comes with the epoch up to which redo must complete it.
    pub async fn next<H: Host>(&mut self, host: &H) -> Result<Vec<(Epoch, Vec<u8>)>, Error> {
        let (mut retries, mut pages) = (Retries::default(), Vec::new());
        while pages.is_empty() && !self.is_done() {
            let (mut sent, mut failed) = (Vec::new(), None);
            while sent.len() < self.width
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
            let mut are_small = true;
            for (partition, cursor, pending) in sent {
                let next = match stream_result(H::finish(pending).await) {
                    Ok((StreamReply::Export { next, epoch }, rows)) => {
                        are_small &= rows.len() <= SMALL_BYTES;
                        pages.push((epoch, rows));
                        next
                    }
                    Ok(_) => return Err(unexpected()),
                    Err(error) => {
                        failed = Some(error);
                        Some(cursor)
                    }
                };
                are_small &= next.is_none();
                next.into_iter().for_each(|next| self.left.push_front((partition, next)));
            }
            self.width = if are_small { SMALL_PAGES_IN_FLIGHT } else { PAGES_IN_FLIGHT };
            if let Some(error) = failed {
                retries.after(host, error).await?;
            }
        }
        Ok(pages)
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::pin,
        task::{Context, Poll, Waker},
        time::Duration,
    };

    use twofold_cluster_client::request::Answer;
    use twofold_proto::{limits::PARTITIONS, time::ClusterTime};

    use super::*;

    /// Answers at once with a partition's only page, whose size the function gives.
    #[derive(Clone)]
    struct Pages(fn(u16) -> usize);

    impl Host for Pages {
        type Pending = Answer;
        type Guard = ();

        async fn start(&self, request: Request) -> Answer {
            let Request::Stream(request) = request else { panic!("not a stream request") };
            let StreamRequest::Export(export) = *request else { panic!("not an export") };
            let reply = StreamReply::Export { next: None, epoch: Epoch(1) };
            Answer::Stream(Box::new(reply), vec![0; self.0(export.partition.0)])
        }

        async fn finish(answer: Answer) -> Answer {
            answer
        }

        fn new_handle(&self) -> (u64, ()) {
            (0, ())
        }

        async fn sleep(&self, _: Duration) {}

        fn time(&self) -> ClusterTime {
            ClusterTime(0)
        }
    }

    /// The number of pages in each round of a whole copy.
    fn rounds(page_bytes: fn(u16) -> usize) -> Vec<usize> {
        let mut copy = TableCopy::new([TableId(1)].into(), Epoch(1), PARTITIONS);
        let (host, mut rounds) = (Pages(page_bytes), Vec::new());
        while !copy.is_done() {
            let polled = pin!(copy.next(&host)).poll(&mut Context::from_waker(Waker::noop()));
            let Poll::Ready(pages) = polled else { panic!("the host does not wait") };
            rounds.push(pages.unwrap().len());
        }
        assert_eq!(rounds.iter().sum::<usize>(), usize::from(PARTITIONS));
        rounds
    }

    #[test]
    fn a_small_table_takes_few_round_trips() {
        assert_eq!(rounds(|_| 100).len(), 61);
    }

    #[test]
    fn a_large_page_narrows_the_next_round() {
        assert_eq!(rounds(|_| 256 << 10), [16; 240]);
        assert_eq!(rounds(|partition| if partition == 20 { 256 << 10 } else { 100 })[..4], [16, 64, 16, 64]);
    }
}

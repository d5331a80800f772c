//! Reads ranges of epochs from the redo of all node groups, and puts them in order.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Epoch, GroupId, NodeId, PartitionId, TableId},
    message::{LogPage, LogRead, LoggedCommit, StreamReply, StreamRequest},
    time::ClusterTime,
    topology::{Group, History},
    wire::Reader,
};

use crate::host::{Host, Retries, ask_stream, topology, unexpected};

/// A window that needs more memory gives up its latest epochs.
pub(crate) const WINDOW_BYTES: usize = 16 << 20;
/// The size after which an epoch continues in another event.
const EVENT_BYTES: usize = 1 << 20;

/// The node groups whose redo has the commits that follow an epoch.
#[derive(Debug)]
struct Sources {
    /// With their nodes, by ascending ID.
    groups: Vec<(GroupId, Vec<NodeId>)>,
    /// The last epoch before another group has commits.
    through: Epoch,
}

impl Sources {
    async fn after(host: &impl Host, epoch: Epoch) -> Result<Sources, Error> {
        let cluster = topology(host).await?;
        let topology = cluster.view.full_topology(&cluster.config);
        if epoch < topology.stream_floor {
            let text = format!(
                "gap in the change stream after epoch {epoch}: a node group that had changes up to epoch {} was removed",
                topology.stream_floor
            );
            return Err(Error::new(ErrorCode::StreamGap, text));
        }
        let mut sources = Sources { groups: Vec::new(), through: Epoch(u64::MAX) };
        for Group { id, nodes, history, .. } in &topology.groups {
            match *history {
                Some(History { after, .. }) if epoch < after => sources.through = sources.through.min(after),
                Some(History { through, .. }) if through.is_none_or(|through| epoch < through) => {
                    sources.groups.push((*id, nodes.clone()))
                }
                _ => {}
            }
        }
        Ok(sources)
    }
}

/// Reads one range of epochs from each node group in turn.
#[derive(Debug)]
pub(crate) struct LogReader {
    read: LogRead,
    /// The groups with lower IDs have been read.
    group: GroupId,
    /// The node whose cursor is in `read`.
    node: Option<NodeId>,
}

impl LogReader {
    pub fn new(after: Epoch, through: Epoch, tables: BTreeSet<TableId>) -> LogReader {
        LogReader { read: LogRead { after, through, cursor: None, tables }, group: GroupId(0), node: None }
    }

    /// The next page. After an error, the current group is read again from its start.
    async fn next(
        &mut self,
        host: &impl Host,
        sources: &Sources,
    ) -> Result<Option<(LogPage, Vec<u8>)>, Error> {
        let Some((group, members)) = sources.groups.iter().find(|(group, _)| *group >= self.group) else {
            return Ok(None);
        };
        self.group = *group;
        let nodes: Vec<NodeId> = match self.node.take() {
            Some(node) => vec![node],
            None => members.clone(),
        };
        let read = self.read.clone();
        self.read.cursor = None;
        let mut errors = Vec::new();
        for node in nodes {
            match ask_stream(host, StreamRequest::Log(node, read.clone())).await {
                Ok((StreamReply::Log(page), data)) => {
                    (self.read.cursor, self.node) = (page.next, page.next.map(|_| node));
                    self.group.0 += u16::from(page.next.is_none());
                    return Ok(Some((page, data)));
                }
                Ok(_) => return Err(unexpected()),
                Err(error) if error.code == ErrorCode::Stopping => return Err(error),
                Err(error) => errors.push(error),
            }
        }
        // A node that is down may still have the range.
        let is_gap = read.cursor.is_none() && errors.iter().all(|error| error.code == ErrorCode::StreamGap);
        let (code, problem) = match is_gap {
            true => (ErrorCode::StreamGap, "gap in the change stream"),
            false => (ErrorCode::NotServing, "cannot read the change stream"),
        };
        let reasons: Vec<String> = errors.into_iter().map(|error| error.text).collect();
        Err(Error::new(code, format!("{problem} after epoch {}: {}", read.after, reasons.join(", and "))))
    }

    /// The next changes of a range of one durable epoch, in log order.
    pub async fn next_changes(&mut self, host: &impl Host) -> Result<Option<Vec<u8>>, Error> {
        let mut retries = Retries::default();
        loop {
            let (group, sources) = (self.group, Sources::after(host, self.read.after).await?);
            let error = match self.next(host, &sources).await {
                Ok(None) => return Ok(None),
                Ok(Some((page, data))) if page.through == self.read.through => {
                    let (mut commits, mut changes) = (Reader::new(&data, "commits"), Vec::new());
                    while !commits.is_empty() {
                        changes.extend_from_slice(LoggedCommit::parse(&mut commits)?.changes);
                    }
                    return Ok(Some(changes));
                }
                Ok(Some(_)) => {
                    self.group = group;
                    Error::new(ErrorCode::NotServing, "a data node does not know the latest durable epoch")
                }
                Err(error) => error,
            };
            retries.after(host, error).await?;
        }
    }
}

/// The commits of one epoch.
#[derive(Debug, Default)]
pub(crate) struct Commits {
    changes: Vec<u8>,
    index: Vec<((PartitionId, u64), Range<usize>)>,
    /// The memory of both.
    bytes: usize,
}

impl Commits {
    /// The changes by partition and write set, which is the same order whichever replica logged them.
    pub fn into_pieces(mut self) -> Vec<Vec<u8>> {
        self.index.sort_by_key(|(order, _)| *order);
        let mut pieces: Vec<Vec<u8>> = Vec::new();
        for (_, range) in self.index {
            match pieces.last_mut().filter(|piece| piece.len() < EVENT_BYTES) {
                Some(piece) => piece.extend_from_slice(&self.changes[range]),
                None => pieces.push(self.changes[range].to_vec()),
            }
        }
        pieces
    }
}

/// Why a window stops before an epoch that it has examined.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Boundary {
    /// The catalog of this version takes effect, so other tables may be wanted.
    Schema(u64),
    /// The epoch is too large to sort.
    Oversized,
}

/// Consecutive durable epochs under one catalog version.
#[derive(Debug, Default)]
pub(crate) struct Window {
    /// The last epoch examined.
    pub through: Epoch,
    /// If set, the changes of `through` are not included.
    pub boundary: Option<Boundary>,
    /// The latest durable epoch of the cluster.
    pub durable: Epoch,
    pub epochs: BTreeMap<Epoch, Commits>,
    times: BTreeMap<Epoch, ClusterTime>,
    bytes: usize,
}

impl Window {
    /// Reads the epochs that follow `after`, at which the catalog has the version `catalog`.
    pub async fn read(
        host: &impl Host,
        (after, catalog): (Epoch, u64),
        tables: &BTreeSet<TableId>,
        bytes_max: usize,
    ) -> Result<Window, Error> {
        let sources = Sources::after(host, after).await?;
        let mut window = Window { through: sources.through, durable: Epoch(u64::MAX), ..Window::default() };
        let mut reader = LogReader::new(after, window.through, tables.clone());
        while window.through > after
            && let Some((page, data)) = reader.next(host, &sources).await?
        {
            window.add(page, &data, catalog)?;
            window.shrink(bytes_max);
            reader.read.through = window.through;
        }
        // The replies have brought every view under which the window's commits were made.
        let latest = Sources::after(host, after).await?;
        if latest.through < window.through
            || latest.groups.iter().any(|group| !sources.groups.contains(group))
        {
            return Err(Error::new(
                ErrorCode::NotServing,
                "partitions have begun to move to another node group",
            ));
        }
        Ok(window)
    }

    fn add(&mut self, page: LogPage, data: &[u8], catalog: u64) -> Result<(), Error> {
        self.durable = self.durable.min(page.durable);
        if page.through < self.through {
            self.end_at(page.through, None);
        }
        for (epoch, version) in page.catalogs {
            let known = match self.boundary {
                Some(Boundary::Schema(known)) if epoch == self.through => known,
                _ => catalog,
            };
            if epoch <= self.through && version > known {
                self.end_at(epoch, Some(Boundary::Schema(version)));
            }
        }
        for (epoch, time) in page.times {
            self.times.entry(epoch).and_modify(|known| *known = time.min(*known)).or_insert(time);
        }
        let mut reader = Reader::new(data, "commits");
        while !reader.is_empty() {
            let LoggedCommit { partition, version, changes } = LoggedCommit::parse(&mut reader)?;
            if version.epoch <= self.last() {
                let commits = self.epochs.entry(version.epoch).or_default();
                let start = commits.changes.len();
                let entry = ((partition, version.number), start..start + changes.len());
                let bytes = changes.len() + size_of_val(&entry);
                commits.changes.extend_from_slice(changes);
                commits.index.push(entry);
                commits.bytes += bytes;
                self.bytes += bytes;
            }
        }
        Ok(())
    }

    fn shrink(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max
            && let Some((&epoch, commits)) = self.epochs.last_key_value()
        {
            match commits.bytes > bytes_max / 2 {
                true => self.end_at(epoch, Some(Boundary::Oversized)),
                false => self.end_at(epoch.previous(), None),
            }
        }
    }

    fn end_at(&mut self, through: Epoch, boundary: Option<Boundary>) {
        (self.through, self.boundary) = (through, boundary);
        let dropped = self.epochs.split_off(&self.last().next());
        self.bytes -= dropped.values().map(|commits| commits.bytes).sum::<usize>();
    }

    /// The last epoch whose changes are included.
    pub fn last(&self) -> Epoch {
        if self.boundary.is_some() { self.through.previous() } else { self.through }
    }

    /// A time by which one of the examined epochs was complete.
    pub fn time(&self, epoch: Epoch) -> Result<ClusterTime, Error> {
        self.times.range(epoch..).next().map(|(_, time)| *time).ok_or_else(unexpected)
    }
}

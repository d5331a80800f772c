//! Produces the change stream. Its only state is at the reader, so a slow reader costs the cluster nothing.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use twofold_cluster_client::request::{Answer, Request};
use twofold_proto::{
    catalog::delta::CatalogDelta,
    error::{Error, ErrorCode},
    format,
    ids::{Epoch, TableId, TableSet, ViewNumber},
    message::{Catalog, StreamReply, StreamRequest},
    operation::change::{BeforeImage, RowChange, row_changes, without_before_images},
    row::{
        RowRef,
        large::{Reference, parts_table},
    },
    time::ClusterTime,
    view::View,
};

pub use crate::mirror::everything;
use crate::{
    Event, Position,
    copy::TableCopy,
    erasure::Eraser,
    host::{
        self, Host, Retries, ask, ask_stream, await_durable, failure, insist, stream_result, topology,
        unexpected,
    },
    rows,
    window::{Boundary, LogReader, WINDOW_BYTES, Window},
};

/// Their definitions or rows hold keys and settings that must not leave the cluster.
const SECRET_TABLES: [&str; 3] =
    ["mysql.token_key", "mysql.replication_sources", twofold_proto::catalog::sql_profile::SQL_SETTINGS_TABLE];
/// The pause of a reader that has caught up.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The size up to which the copied rows of several partitions are joined.
const JOINED_BYTES: usize = 256 << 10;

/// Where a stream begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// After every commit that has been acknowledged.
    Now,
    /// Likewise, with a copy of the existing rows.
    Copy,
    /// After a checkpoint of an earlier stream.
    After(Position),
}

/// Chooses the tables of a stream, for each version of the catalog. An existing table that becomes chosen is copied.
pub type Selection = Box<dyn Fn(&Catalog) -> BTreeSet<TableId> + Send + Sync>;

/// A reader of a cluster's change stream.
pub struct Feed<H> {
    host: H,
    selection: Selection,
    /// The memory for sorting epochs.
    pub window_bytes: usize,
    /// Whether changes keep their before-images, which they have while the binary log is enabled, and their keyspace events.
    pub has_before_images: bool,
    /// Whether a table that drops a column is copied again.
    pub(crate) copies_after_drops: bool,
    /// The view in which the position was last checked, and the number of partitions.
    view: ViewNumber,
    partitions: u16,
    /// The state after the events in `ready`.
    position: Position,
    time: ClusterTime,
    catalog: Arc<Catalog>,
    tables: BTreeSet<TableId>,
    eraser: Eraser,
    ready: VecDeque<Event>,
    /// The next epoch, if it is passed on unsorted.
    oversized: Option<LogReader>,
    copies: VecDeque<TableCopy>,
    /// The first epoch at which the copied rows are consistent.
    consistent_from: Epoch,
    /// Copying pauses until redo is read up to this epoch, so that the reader stays within the retention.
    backlog: Option<Epoch>,
    has_caught_up: bool,
    /// The epoch of the latest schema change, which gets a checkpoint even without rows.
    schema_epoch: Option<Epoch>,
}

impl<H: Host> Feed<H> {
    /// Starts a stream.
    ///
    /// # Errors
    /// `StreamGap` if the position is of another cluster, or its catalog is no longer known.
    pub async fn open(host: H, start: Start, selection: Selection) -> Result<Feed<H>, Error> {
        let (cluster, known) = (topology(&host).await?, host::initialized_catalog(&host).await?);
        let position = match start {
            Start::After(position) if position.cluster == known.identity => position,
            Start::After(_) => {
                return Err(Error::new(
                    ErrorCode::StreamGap,
                    "the stream position belongs to another cluster",
                ));
            }
            Start::Now | Start::Copy => head(&host).await?,
        };
        let catalog = catalog_at(&host, position.catalog).await.map_err(|error| match error.code {
            ErrorCode::Replication => Error::new(ErrorCode::StreamGap, error.text),
            _ => error,
        })?;
        let (tables, partitions, time) = (selection(&catalog), cluster.config.partitions, ClusterTime(0));
        let delta = Box::new(CatalogDelta::between(&Catalog::default(), &catalog));
        let copy = (start == Start::Copy).then(|| TableCopy::new(tables.clone(), position.epoch, partitions));
        Ok(Feed {
            host,
            selection,
            window_bytes: WINDOW_BYTES,
            has_before_images: false,
            copies_after_drops: false,
            view: cluster.view.number,
            partitions,
            position,
            time,
            eraser: Eraser::new(&catalog, &tables)?,
            catalog,
            tables,
            ready: [Event::Schema { epoch: position.epoch, time, delta }].into(),
            oversized: None,
            copies: copy.into_iter().collect(),
            consistent_from: Epoch::default(),
            backlog: None,
            has_caught_up: false,
            schema_epoch: None,
        })
    }

    /// How far the feed has read. Right after [`Feed::open`], that is the start; later it can be ahead of the returned events.
    pub fn position(&self) -> Position {
        self.position
    }

    /// The partitions that the current copy has finished, and their total.
    pub fn copy_progress(&self) -> (usize, usize) {
        let total = usize::from(self.partitions);
        (total - self.copies.front().map_or(0, |copy| copy.left.len()), total)
    }

    /// Waits for the next event. An idle cluster produces a checkpoint every `flush_ms`. After an error, or if the future is
    /// dropped, the feed must be opened again.
    ///
    /// # Errors
    /// `StreamGap` if the changes are no longer retained, `SnapshotTooOld` if the cluster restarted during a copy, and any
    /// temporary error that has lasted for a minute.
    pub async fn next(&mut self) -> Result<Event, Error> {
        Ok(match self.next_as_logged().await? {
            Event::Changes { epoch, time, rows } if !self.has_before_images => {
                Event::Changes { epoch, time, rows: without_before_images(rows)? }
            }
            event => event,
        })
    }

    /// Appends the [`Event::Copy`]s that are ready to the rows of the last one, for readers that pay for each event and ignore
    /// partitions.
    pub(crate) fn join_copies(&mut self, mut rows: Vec<u8>) -> Vec<u8> {
        while let Some(Event::Copy(next)) = self.ready.front()
            && rows.len() + next.len() <= JOINED_BYTES
        {
            rows.extend_from_slice(next);
            self.ready.pop_front();
        }
        rows
    }

    async fn next_as_logged(&mut self) -> Result<Event, Error> {
        loop {
            if let Some(mut event) = self.ready.pop_front() {
                if let Event::Checkpoint { has_more, .. } = &mut event {
                    *has_more = !self.ready.is_empty();
                }
                return Ok(event);
            }
            if let Some(reader) = &mut self.oversized {
                let (epoch, time) = (self.position.epoch.next(), self.time);
                match reader.next_changes(&self.host).await? {
                    Some(rows) if rows.is_empty() => {}
                    Some(rows) => return Ok(Event::Changes { epoch, time, rows: self.eraser.erase(rows)? }),
                    None => {
                        self.oversized = None;
                        self.advance(epoch);
                    }
                }
            } else if !self.copies.is_empty()
                && self.backlog.take_if(|end| self.position.epoch >= *end).is_some()
            {
                self.read_copy().await?;
            } else {
                self.read_log().await?;
            }
        }
    }

    async fn read_copy(&mut self) -> Result<(), Error> {
        for (epoch, rows) in self.copies[0].next(&self.host).await? {
            // The write for which a row was omitted may have been undone.
            if self.consistent_from > self.position.epoch && self.consistent_from.restart() != epoch.restart()
            {
                return Err(host::restarted());
            }
            self.consistent_from = self.consistent_from.max(epoch);
            self.ready.extend((!rows.is_empty()).then_some(Event::Copy(self.eraser.erase(rows)?)));
        }
        self.copies.retain(|copy| !copy.is_done());
        if self.copies.is_empty() {
            // Asking for the epoch makes the nodes flush at once.
            await_durable(&self.host, self.consistent_from).await?;
            self.has_caught_up = false;
        }
        Ok(())
    }

    async fn read_log(&mut self) -> Result<(), Error> {
        if self.has_caught_up && (self.copies.is_empty() || self.backlog.is_some()) {
            self.host.sleep(POLL_INTERVAL).await;
        }
        let (mut retries, from) = (Retries::default(), (self.position.epoch, self.position.catalog));
        let mut window = loop {
            match Window::read(&self.host, from, &self.tables, self.window_bytes).await {
                Ok(window) => break window,
                Err(error) => retries.after(&self.host, error).await?,
            }
        };
        self.check_history().await?;
        self.has_caught_up = window.last() >= window.durable;
        self.backlog.get_or_insert(window.durable);
        for epoch in [window.last()].into_iter().chain(self.schema_epoch) {
            if self.position.epoch < epoch && epoch <= window.last() {
                window.epochs.entry(epoch).or_default();
            }
        }
        for (epoch, commits) in std::mem::take(&mut window.epochs) {
            self.time = self.time.max(window.time(epoch)?);
            for rows in commits.into_pieces() {
                self.ready.push_back(Event::Changes {
                    epoch,
                    time: self.time,
                    rows: self.eraser.erase(rows)?,
                });
            }
            self.advance(epoch);
        }
        let Some(boundary) = window.boundary else { return Ok(()) };
        self.time = self.time.max(window.time(window.through)?);
        match boundary {
            Boundary::Schema(version) => self.adopt(catalog_at(&self.host, version).await?)?,
            Boundary::Oversized => {
                self.oversized = Some(LogReader::new(window.last(), window.through, self.tables.clone()))
            }
        }
        Ok(())
    }

    /// Checks that the epochs on which the stream builds are still part of the cluster's history.
    async fn check_history(&mut self) -> Result<(), Error> {
        let (view, epoch) = (topology(&self.host).await?.view, self.position.epoch);
        let checked = std::mem::replace(&mut self.view, view.number);
        if !view.number.is_of_cluster_of(checked)
            || !is_kept(&view, epoch)
            || view.number != checked && is_abandoned(&self.host, self.position).await?
        {
            return Err(Error::new(
                ErrorCode::StreamGap,
                format!("the cluster has restarted without epoch {epoch}"),
            ));
        }
        if view.keeps(self.consistent_from) { Ok(()) } else { Err(host::restarted()) }
    }

    fn advance(&mut self, epoch: Epoch) {
        self.position.epoch = epoch;
        if self.copies.is_empty() && epoch >= self.consistent_from {
            self.ready.push_back(Event::Checkpoint {
                position: self.position,
                time: self.time,
                has_more: false,
            });
        }
    }

    /// Makes a catalog take effect after the current position.
    fn adopt(&mut self, catalog: Arc<Catalog>) -> Result<(), Error> {
        self.schema_epoch = Some(self.position.epoch.next());
        let tables = (self.selection)(&catalog);
        let delta = Box::new(CatalogDelta::between(&self.catalog, &catalog));
        for new in delta.tables.iter().map(|entry| &entry.table).filter(|_| self.copies_after_drops) {
            if self.catalog.table_by_id(new.id).is_some_and(|old| old.version < new.oldest_version()) {
                self.tables.remove(&new.id);
            }
        }
        let existing = self.catalog.stored().map(|table| table.id);
        let joining = existing.filter(|id| tables.contains(id) && !self.tables.contains(id)).collect();
        for copy in &mut self.copies {
            copy.tables.retain(|id| tables.contains(id) && self.tables.contains(id));
        }
        self.copies.push_back(TableCopy::new(joining, self.position.epoch, self.partitions));
        self.copies.retain(|copy| !copy.is_done());
        self.eraser = Eraser::new(&catalog, &tables)?;
        self.ready.push_back(Event::Schema { epoch: self.position.epoch.next(), time: self.time, delta });
        (self.position.catalog, self.catalog, self.tables) = (catalog.version, catalog, tables);
        Ok(())
    }
}

/// A durable position that follows every acknowledged commit.
///
/// # Errors
/// If the cluster stays unavailable.
pub async fn head(host: &impl Host) -> Result<Position, Error> {
    let mut retries = Retries::default();
    loop {
        match try_head(host).await {
            Ok(position) => return Ok(position),
            Err(error) => retries.after(host, error).await?,
        }
    }
}

async fn try_head(host: &impl Host) -> Result<Position, Error> {
    let (known, (handle, guard)) = (host::initialized_catalog(host).await?, host.new_handle());
    let newest =
        match ask(host, Request::OpenSnapshot { handle, tables: TableSet::EMPTY, is_exact: true }).await {
            Answer::Snapshot(epoch) => epoch,
            other => return Err(failure(other)),
        };
    drop(guard);
    await_durable(host, newest).await?;
    // The latest commit of an idle cluster can be older than its retained redo.
    let president = topology(host).await?.view.president().unwrap_or_default();
    match ask_stream(host, StreamRequest::Head(president)).await?.0 {
        StreamReply::Head { durable, catalog } => Ok(Position {
            cluster: known.identity,
            epoch: durable.max(newest),
            catalog: catalog.max(known.version),
        }),
        _ => Err(unexpected()),
    }
}

/// The parts of a [large value](twofold_proto::row::large) that was deleted after an epoch, from the before-images of its deletion.
///
/// # Errors
/// As [`Feed::next`].
pub async fn deleted_large_value(
    host: &impl Host,
    parts: TableId,
    reference: Reference,
    after: Epoch,
) -> Result<Option<Vec<u8>>, Error> {
    let (schema, through) = (rows::schema(parts_table(parts))?, head(host).await?.epoch);
    let keys: Vec<_> = (0..reference.parts()).map(|index| reference.read(&schema, index).key).collect();
    let (mut reader, mut found) = (LogReader::new(after, through, [parts].into()), BTreeMap::new());
    while found.len() < keys.len()
        && let Some(changes) = reader.next_changes(host).await?
    {
        for change in row_changes(&changes) {
            let RowChange { image, notes } = change?;
            if let (Some(BeforeImage::Row { body, .. }), _) = BeforeImage::split(notes.key_values)?
                && keys.iter().any(|key| key == image.key)
            {
                let part = RowRef::new(&schema, 1, image.key, body)?.values()?.pop();
                found.extend(part.map(|part| (image.key.to_vec(), part)));
            }
        }
    }
    Ok((found.len() == keys.len())
        .then(|| found.values().filter_map(|part| part.as_bytes()).collect::<Vec<_>>().concat()))
}

async fn catalog_at(host: &impl Host, version: u64) -> Result<Arc<Catalog>, Error> {
    let mut catalog = Arc::unwrap_or_clone(host::catalog(host).await?);
    if catalog.version != version {
        let (_, bytes) =
            stream_result(insist(host, Request::Stream(Box::new(StreamRequest::Catalog(version)))).await?)?;
        catalog =
            format::decode(&bytes).map_err(|error| Error::new(ErrorCode::Malformed, error.to_string()))?;
    }
    catalog.tables.retain(|table| !SECRET_TABLES.contains(&&*table.name));
    Ok(Arc::new(catalog))
}

/// Whether a position of this cluster follows a physical backup from which the cluster has since been restored.
///
/// # Errors
/// If the management nodes stay unavailable.
pub async fn is_abandoned(host: &impl Host, position: Position) -> Result<bool, Error> {
    match catalog_at(host, position.catalog).await {
        Err(error) if error.code == ErrorCode::Replication => Ok(true),
        Err(error) if error.code != ErrorCode::StreamGap => Err(error),
        _ => Ok(false),
    }
}

/// Whether an epoch that was durable is still part of the cluster's history. It is not after a restart that lost rows.
pub(crate) fn is_kept(view: &View, epoch: Epoch) -> bool {
    view.knows_cuts_since(epoch) && view.keeps(epoch)
}

/// The [large value](twofold_proto::row::large) that a row of the stream refers to. `epoch` is that of its change, unless it was copied.
///
/// Returns `None` if the value is older than that epoch and no longer stored. The stream then has a later change of the row.
///
/// # Errors
/// As [`Feed::next`].
pub async fn large_value(
    host: &impl Host,
    parts: TableId,
    reference: Reference,
    epoch: Option<Epoch>,
) -> Result<Option<Vec<u8>>, Error> {
    const PARTS_AT_ONCE: usize = 8;
    let schema = rows::schema(parts_table(parts))?;
    let reads: Vec<_> = (0..reference.parts()).map(|index| reference.read(&schema, index)).collect();
    let mut found = BTreeMap::new();
    for reads in reads.chunks(PARTS_AT_ONCE) {
        let results = match rows::transact_in_memory(host, reads).await {
            Err(error) if error.code == ErrorCode::NoSuchTable => break,
            results => results?.1,
        };
        for (at, read) in reads.iter().enumerate() {
            let part = rows::result(&results, at)?.before.and_then(|row| row.values().next()).transpose()?;
            found.extend(part.map(|part| (read.key.clone(), part.into_owned())));
        }
    }
    if let Some(epoch) = epoch {
        let mut reader = LogReader::new(epoch.previous(), epoch, [parts].into());
        while found.len() < reads.len()
            && let Some(changes) = reader.next_changes(host).await?
        {
            for change in row_changes(&changes) {
                if let Some(row) =
                    change?.row(&schema)?.filter(|row| reads.iter().any(|read| read.key == row.key()))
                {
                    found.extend(row.values()?.pop().map(|part| (row.key().to_vec(), part)));
                }
            }
        }
    }
    Ok((found.len() == reads.len())
        .then(|| found.values().filter_map(|part| part.as_bytes()).collect::<Vec<_>>().concat()))
}

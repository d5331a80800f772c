//! Numbers transactions, divides events into files and chunks, and removes old files.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use twofold_binlog::write::{Audience, Events, Statement};
use twofold_client_driver::handle::Handle;
use twofold_proto::{ids::Epoch, operation::Operation};
use twofold_stream::{Position, host};

use crate::{
    Result,
    log::store::{CHUNK_BYTES, CHUNK_POINTS, Chunk, File, Head, Point, Reach, State, Store},
};

/// The retention is divided into about this many files.
const FILES: u64 = 16;
const FILE_BYTES_MAX: u64 = 1 << 30;
/// The most events that wait for a commit.
const PENDING_BYTES_MAX: usize = 2 << 20;
const DELETED_CHUNKS_MAX: u64 = 64;
/// How often a log without events records its progress.
const IDLE_INTERVAL: Duration = Duration::from_millis(250);
const SETTINGS_INTERVAL: Duration = Duration::from_secs(2);

pub(in crate::log) struct Output {
    store: Store,
    /// Its state is that at the end of the last whole epoch, and of a commit only once the chunks up to there are stored.
    head: Head,
    pub events: Events,
    /// The last number that a transaction has got.
    gtid: u64,
    /// The last point at or before the first pending event, and then those among the pending events.
    points: Vec<Point>,
    /// The file of the pending events.
    file: u64,
    next_chunk: u64,
    /// The state as it is stored.
    stored: State,
    /// What each commit has added, with its epoch, until that is durable.
    undurable: VecDeque<(Epoch, Reach)>,
    committed_at: Instant,
    settings_read_at: Instant,
}

impl Output {
    /// Takes over the log. No earlier writer can commit after this.
    pub async fn claim(handle: &Handle) -> Result<Output> {
        let store = Store::open(handle)?;
        let mut head = store.existing_head().await?;
        host::await_durable(handle, store.commit(&mut head.sequence, &head.state, Vec::new()).await?).await?;
        let Reach { last, chunks, .. } = head.state.written;
        head.state.durable = head.state.written;
        Ok(Output {
            events: Events::new(store.log, last.offset),
            gtid: last.gtid,
            points: vec![last],
            file: last.file,
            next_chunk: chunks,
            stored: head.state.clone(),
            undurable: VecDeque::new(),
            committed_at: Instant::now(),
            settings_read_at: Instant::now(),
            store,
            head,
        })
    }

    pub fn resume(&self) -> Result<Position> {
        Ok(self.head.state.resume.parse()?)
    }

    /// The last whole epoch.
    pub fn epoch(&self) -> Epoch {
        Epoch(self.head.state.written.epoch)
    }

    /// The number of a new transaction. The first one of an epoch can begin a new file.
    pub async fn next_number(&mut self) -> Result<u64> {
        let (retention, last) = (self.head.retention, self.head.state.written.last);
        let file = self.head.state.files.last().expect("there is always a file");
        let is_full = last.offset >= (retention.bytes / FILES).min(FILE_BYTES_MAX)
            || self.events.time_ms > file.begun_ms + retention.seconds * 1000 / FILES;
        if is_full && self.gtid == last.gtid && self.gtid > file.previous_gtid {
            self.rotate().await?;
        }
        self.gtid += 1;
        Ok(self.gtid)
    }

    async fn rotate(&mut self) -> Result<()> {
        self.events.end_file(self.file + 1);
        self.store_pending().await?;
        let (files, now) = (&mut self.head.state.files, self.events.time_ms);
        files.last_mut().expect("there is always a file").size = self.events.offset;
        self.file += 1;
        self.events.begin_file(self.gtid);
        let (first_chunk, size) = (self.next_chunk, self.events.offset);
        files.push(File {
            number: self.file,
            first_chunk,
            previous_gtid: self.gtid,
            size,
            begun_ms: now,
            written_ms: now,
        });
        self.points = vec![Point { file: self.file, offset: size, ..self.head.state.written.last }];
        Ok(())
    }

    pub async fn define(&mut self, statements: &[(Audience, Statement)]) -> Result<()> {
        for (audience, statement) in statements {
            let number = self.next_number().await?;
            self.events.audience = *audience;
            self.events.define(number, statement);
            self.store_if_full().await?;
        }
        Ok(())
    }

    /// See [`Reach::counters_owed_from`].
    pub fn counters_owed_from(&mut self) -> &mut Option<u64> {
        &mut self.head.state.written.counters_owed_from
    }

    pub async fn incident(&mut self, cause: &str) -> Result<()> {
        let number = self.next_number().await?;
        self.events.incident(number, cause);
        Ok(())
    }

    /// Notes that the events so far are all up to a checkpoint, which is durable.
    pub fn end_epoch(&mut self, Position { epoch, catalog, .. }: Position, resume: Position) {
        let state = &mut self.head.state;
        if self.gtid != state.written.last.gtid {
            state.written.last =
                Point { epoch: epoch.0, gtid: self.gtid, file: self.file, offset: self.events.offset };
            self.points.push(state.written.last);
            let file = state.files.last_mut().expect("there is always a file");
            (file.size, file.written_ms) = (self.events.offset, self.events.time_ms);
        }
        (state.written.epoch, state.written.catalog, state.resume) =
            (epoch.0, Some(catalog), resume.to_string());
    }

    /// The writes of all pending events, as chunks.
    fn take_chunks(&mut self) -> Result<Vec<Operation>> {
        let (bytes, mut writes) = (std::mem::take(&mut self.events.bytes), Vec::new());
        let mut offset = self.events.offset - bytes.len() as u64;
        for part in bytes.chunks(CHUNK_BYTES) {
            let end = offset + part.len() as u64;
            let within = self.points[1..].partition_point(|point| point.offset <= end);
            let chunk = Chunk {
                file: self.file,
                offset,
                points: self.points[..=within].to_vec(),
                bytes: part.to_vec(),
            };
            writes.push(self.store.put(self.next_chunk, &chunk)?);
            self.points.drain(..within);
            (offset, self.next_chunk) = (end, self.next_chunk + 1);
        }
        Ok(writes)
    }

    /// Stores the pending events beyond the end of the log, because their epoch is not complete.
    async fn store_pending(&mut self) -> Result<()> {
        let mut writes = self.take_chunks()?;
        while !writes.is_empty() {
            let some = writes.drain(..writes.len().min(PENDING_BYTES_MAX / CHUNK_BYTES)).collect();
            self.store.commit(&mut self.head.sequence, &self.stored, some).await?;
        }
        Ok(())
    }

    pub async fn store_if_full(&mut self) -> Result<()> {
        if self.events.bytes.len() >= PENDING_BYTES_MAX {
            self.store_pending().await?;
        }
        tokio::task::consume_budget().await;
        Ok(())
    }

    /// Commits at the end of an epoch, unless more are ready or little has changed.
    pub async fn commit_if_due(&mut self, has_more: bool) -> Result<()> {
        let is_full = self.events.bytes.len() >= CHUNK_BYTES || self.points.len() >= CHUNK_POINTS;
        let has_news = self.head.state.written.last != self.stored.durable.last;
        if is_full || !has_more && (has_news || self.committed_at.elapsed() >= IDLE_INTERVAL) {
            self.commit().await?;
        }
        Ok(())
    }

    /// Commits at the end of an epoch.
    pub async fn commit(&mut self) -> Result<()> {
        if self.settings_read_at.elapsed() >= SETTINGS_INTERVAL {
            (self.head.retention, self.settings_read_at) =
                (self.store.existing_head().await?.retention, Instant::now());
        }
        let mut writes = self.take_chunks()?;
        let state = &mut self.head.state;
        state.written.chunks = self.next_chunk;
        while let Some((_, reach)) = self.undurable.pop_front_if(|(epoch, _)| epoch.0 <= state.written.epoch)
        {
            state.durable = reach;
        }
        if state.written.last == state.durable.last {
            state.durable = state.written;
        }
        self.forget_old_files();
        let state = &mut self.head.state;
        let deleted =
            state.oldest_chunk..state.files[0].first_chunk.min(state.oldest_chunk + DELETED_CHUNKS_MAX);
        state.oldest_chunk = deleted.end;
        for number in deleted {
            writes.push(self.store.delete(number)?);
        }
        let epoch = self.store.commit(&mut self.head.sequence, state, writes).await?;
        if state.written.last != self.stored.written.last {
            self.undurable.push_back((epoch, state.written));
        }
        (self.stored, self.committed_at) = (state.clone(), Instant::now());
        Ok(())
    }

    fn forget_old_files(&mut self) {
        let (Head { state, retention, .. }, now) = (&mut self.head, self.events.time_ms);
        while let [oldest, later @ ..] = &state.files[..]
            && oldest.number < state.durable.last.file
            && (later.iter().map(|file| file.size).sum::<u64>() >= retention.bytes
                || now > oldest.written_ms + retention.seconds * 1000)
        {
            state.files.remove(0);
        }
    }
}

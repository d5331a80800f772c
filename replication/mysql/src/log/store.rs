//! The tables of the binary log: one row for its state, and numbered chunks of its files.

use serde::{Deserialize, Serialize};
use twofold_binlog::write::{Events, FIRST_OFFSET};
use twofold_client_driver::handle::Handle;
use twofold_proto::{
    catalog::{
        Column, Table,
        mysql_replication::{BinaryLog, LOG_DATA_TABLE, LOG_TABLE},
        schema::{ColumnType, Schema},
    },
    error::ErrorCode,
    ids::Epoch,
    operation::{Change, Operation, OperationKind, filter::Comparison},
    row::value::{Value, ValueRef},
};
use twofold_stream::{Position, host, rows};

use crate::{Error, Result};

/// The most bytes of events in one chunk.
pub(super) const CHUNK_BYTES: usize = 256 << 10;
/// The most points in one chunk.
pub(super) const CHUNK_POINTS: usize = 1024;
const KEY: [Value; 1] = [Value::UInt(0)];

const SEQUENCE: u16 = 2;
const STATE: u16 = 3;
const RETENTION_BYTES: u16 = 4;
const RETENTION_SECONDS: u16 = 5;

/// A file is removed once the later ones have this size, or its last event has this age.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retention {
    /// The size.
    pub bytes: u64,
    /// The age.
    pub seconds: u64,
}

impl Default for Retention {
    fn default() -> Retention {
        Retention { bytes: 4 << 30, seconds: 7 * 86_400 }
    }
}

/// A position between two epochs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Point {
    /// The last epoch before it that has events, or at which the log began.
    pub epoch: u64,
    /// The last transaction before it.
    pub gtid: u64,
    pub file: u64,
    pub offset: u64,
}

/// How far the log goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Reach {
    /// It has all commits up to this epoch.
    pub epoch: u64,
    pub last: Point,
    /// The number after that of its last chunk.
    pub chunks: u64,
    /// It has all changes of the catalog up to this version. Writers of earlier releases do not record it.
    #[serde(default)]
    pub catalog: Option<u64>,
    /// The first epoch that has changed an AUTO_INCREMENT counter which an old server has yet to be given.
    #[serde(default)]
    pub counters_owed_from: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct File {
    pub number: u64,
    pub first_chunk: u64,
    pub previous_gtid: u64,
    pub size: u64,
    /// The times of its first and last events.
    pub begun_ms: u64,
    pub written_ms: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct State {
    /// Where a new writer opens the change stream. It precedes the creation of every hidden table that may still be published.
    pub resume: String,
    pub written: Reach,
    /// Readers go only this far, because a restart of the whole cluster can undo the rest.
    pub durable: Reach,
    /// Never empty.
    pub files: Vec<File>,
    /// The chunks with lower numbers have been deleted.
    pub oldest_chunk: u64,
}

pub(super) struct Head {
    /// Changes with every write of the state, which fences the writers that have read it earlier.
    pub sequence: u64,
    pub state: State,
    pub retention: Retention,
}

/// A part of a file. It can begin and end within an event.
pub(super) struct Chunk {
    pub file: u64,
    pub offset: u64,
    /// The last point at or before its start, and then those within it.
    pub points: Vec<Point>,
    pub bytes: Vec<u8>,
}

pub(super) struct Store {
    handle: Handle,
    pub log: BinaryLog,
    heads: Schema,
    chunks: Schema,
}

fn head_table(uuid: u128) -> Table {
    let number = |name| Column::new(name, ColumnType::U64);
    let columns = vec![
        number("id"),
        Column::new("uuid", ColumnType::Binary { max_bytes: 16 })
            .with_default(Value::Binary(uuid.to_be_bytes().to_vec().into())),
        number("sequence"),
        Column::new("state", ColumnType::Binary { max_bytes: 1_000_000 }),
        number("retention_bytes"),
        number("retention_seconds"),
    ];
    Table::new(LOG_TABLE, columns, vec![0])
}

fn chunk_table() -> Table {
    let mut columns = ["number", "file", "offset"].map(|name| Column::new(name, ColumnType::U64)).to_vec();
    columns.extend(
        ["points", "events"]
            .map(|name| Column::new(name, ColumnType::Binary { max_bytes: CHUNK_BYTES as u32 })),
    );
    Table::new(LOG_DATA_TABLE, columns, vec![0]).on_disk()
}

fn number(row: &[Value], column: u16) -> u64 {
    row[usize::from(column)].as_integer().unwrap_or(0) as u64
}

fn bytes(row: &[Value], column: u16) -> &[u8] {
    row[usize::from(column)].as_bytes().unwrap_or_default()
}

pub(super) fn purged() -> Error {
    Error::new("the binary log no longer has this position; seed the replica from a new dump")
}

impl Store {
    /// Creates the tables, with this UUID if the log is not enabled yet. Writes note their before-images from then on.
    pub async fn create(handle: &Handle, uuid: u128) -> Result<Store> {
        rows::ensure_table(handle, chunk_table()).await?;
        rows::ensure_table(handle, head_table(uuid)).await?;
        Store::open(handle)
    }

    pub fn open(handle: &Handle) -> Result<Store> {
        let (tables, disabled) = (handle.tables().newest(), || {
            Error::new("the binary log is not enabled; run `twofold mysql binlog enable`")
        });
        let schema = |name| {
            Ok::<_, Error>(rows::schema(
                tables.definitions().table(name).ok_or_else(disabled)?.table.clone(),
            )?)
        };
        let log = tables.binary_log().ok_or_else(disabled)?;
        Ok(Store { handle: handle.clone(), log, heads: schema(LOG_TABLE)?, chunks: schema(LOG_DATA_TABLE)? })
    }

    /// Begins the first file after a position of the change stream, unless another command has done that.
    pub async fn begin(&self, after: Position) -> Result<()> {
        let (mut events, now) = (Events::new(self.log, 0), self.handle.cluster_time().0);
        events.time_ms = now;
        events.begin_file(0);
        let last = Point { epoch: after.epoch.0, gtid: 0, file: 1, offset: events.offset };
        let reach = Reach {
            epoch: last.epoch,
            last,
            chunks: 1,
            catalog: Some(after.catalog),
            counters_owed_from: None,
        };
        let file = File {
            number: 1,
            first_chunk: 0,
            previous_gtid: 0,
            size: last.offset,
            begun_ms: now,
            written_ms: now,
        };
        let state = State {
            resume: after.to_string(),
            written: reach,
            durable: reach,
            files: vec![file],
            oldest_chunk: 0,
        };
        let (retention, uuid) = (Retention::default(), self.log.uuid.to_be_bytes());
        let row = [
            Value::UInt(0),
            ValueRef::Binary(uuid[..].into()),
            Value::UInt(0),
            Value::Binary(serde_json::to_vec(&state)?.into()),
            Value::UInt(retention.bytes),
            Value::UInt(retention.seconds),
        ];
        let mut insert = rows::write(&self.heads, &row)?;
        insert.kind = OperationKind::Insert;
        let chunk = Chunk { file: 1, offset: FIRST_OFFSET, points: vec![last], bytes: events.bytes };
        match rows::transact(&self.handle, &[insert, self.put(0, &chunk)?]).await {
            Err(error) if error.code == ErrorCode::DuplicateKey => Ok(()),
            result => Ok(host::await_durable(&self.handle, result?.0).await?),
        }
    }

    pub async fn set_retention(&self, bytes: Option<u64>, seconds: Option<u64>) -> Result<()> {
        let mut update = rows::operation(&self.heads, OperationKind::Update, &KEY)?;
        update.assign(SEQUENCE, Change::Add(Value::UInt(0)));
        for (column, value) in [(RETENTION_BYTES, bytes), (RETENTION_SECONDS, seconds)] {
            value.map(|value| update.assign(column, Change::Set(Value::UInt(value))));
        }
        Ok(host::await_durable(&self.handle, rows::transact(&self.handle, &[update]).await?.0).await?)
    }

    /// `None` while the log is being enabled.
    pub async fn head(&self) -> Result<Option<Head>> {
        let Some(row) = rows::read(&self.handle, &self.heads, &KEY).await? else { return Ok(None) };
        let retention =
            Retention { bytes: number(&row, RETENTION_BYTES), seconds: number(&row, RETENTION_SECONDS) };
        Ok(Some(Head {
            sequence: number(&row, SEQUENCE),
            state: serde_json::from_slice(bytes(&row, STATE))?,
            retention,
        }))
    }

    pub async fn existing_head(&self) -> Result<Head> {
        self.head().await?.ok_or_else(|| {
            Error::new(
                "the binary log has not begun; wait for `twofold mysql binlog enable`, or run it again",
            )
        })
    }

    /// Commits operations and the state, unless another writer has changed the state. Returns the epoch.
    ///
    /// The new sequence number is random, so that the row cannot get it again after a restart has undone this commit.
    pub async fn commit(
        &self,
        sequence: &mut u64,
        state: &State,
        mut operations: Vec<Operation>,
    ) -> Result<Epoch> {
        let (mut update, next) =
            (rows::operation(&self.heads, OperationKind::Update, &KEY)?, super::random_number()? as u64);
        update.conditions.compare(SEQUENCE, Comparison::Equal, &Value::UInt(*sequence));
        update.assign(SEQUENCE, Change::Set(Value::UInt(next)));
        update.assign(STATE, Change::Set(Value::Binary(serde_json::to_vec(state)?.into())));
        operations.insert(0, update);
        let epoch = rows::transact_in_memory(&self.handle, &operations).await?.0;
        *sequence = next;
        Ok(epoch)
    }

    pub fn put(&self, number: u64, chunk: &Chunk) -> Result<Operation> {
        let mut row = [number, chunk.file, chunk.offset].map(ValueRef::UInt).to_vec();
        row.extend([
            ValueRef::Binary(serde_json::to_vec(&chunk.points)?.into()),
            ValueRef::Binary(chunk.bytes[..].into()),
        ]);
        Ok(rows::write(&self.chunks, &row)?)
    }

    pub fn delete(&self, number: u64) -> Result<Operation> {
        Ok(rows::operation(&self.chunks, OperationKind::Delete, &[Value::UInt(number)])?)
    }

    pub async fn chunk(&self, at: u64) -> Result<Chunk> {
        let row = rows::read(&self.handle, &self.chunks, &[Value::UInt(at)]).await?.ok_or_else(purged)?;
        let points = serde_json::from_slice(bytes(&row, 3))?;
        Ok(Chunk { file: number(&row, 1), offset: number(&row, 2), points, bytes: bytes(&row, 4).to_vec() })
    }

    /// The last durable chunk that passes a test, with its number. All earlier ones must pass it too.
    pub async fn last_chunk(
        &self,
        state: &State,
        passes: impl Fn(&Chunk) -> bool,
    ) -> Result<Option<(u64, Chunk)>> {
        let (mut range, mut found) = (state.files[0].first_chunk..state.durable.chunks, None);
        while !range.is_empty() {
            let middle = range.start.midpoint(range.end);
            match self.chunk(middle).await? {
                chunk if passes(&chunk) => (range.start, found) = (middle + 1, Some((middle, chunk))),
                _ => range.end = middle,
            }
        }
        Ok(found)
    }

    /// Likewise, the last durable point.
    pub async fn last_point(&self, state: &State, passes: impl Fn(&Point) -> bool) -> Result<Option<Point>> {
        if passes(&state.durable.last) {
            return Ok(Some(state.durable.last));
        }
        let chunk = self.last_chunk(state, |chunk| chunk.points.first().is_some_and(&passes)).await?;
        Ok(chunk.and_then(|(_, chunk)| chunk.points.into_iter().rfind(&passes)))
    }
}

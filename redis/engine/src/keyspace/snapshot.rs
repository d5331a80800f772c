//! Reads all databases as of one moment, and writes them as an RDB file.

use std::{any::Any, rc::Rc};

use twofold_cluster_client::{
    query::Streams,
    request::{Answer, Operations, Options, Request, Results, Scope},
};
use twofold_proto::{
    ids::TableSet,
    operation::{BodyRef, OperationKind, Projection},
    placement::KeyHash,
    time::ClusterTime,
};
use twofold_redis::{
    fault::Fault,
    rdb::{SnapshotWriter, serialize},
    value::{Value, head::KeyHead},
};

use super::walk::{Heads, Walk};
use crate::{
    Database, Engine, Stop,
    stop::results,
    transaction::transfer::{PageReader, push, whole_row},
};

/// The head rows in one request. Each can have 1 MiB.
const STEP_KEYS: u32 = 12;
const SCANNED_KEYS: u32 = 1024;

/// An RDB file that is being produced from a snapshot.
pub struct Dump<'e> {
    engine: &'e Engine,
    snapshot: u64,
    _guard: Box<dyn Any>,
    now: u64,
    /// The databases that are not finished, last first.
    databases: Vec<(u8, Rc<Database>)>,
    walk: Option<Walk<'e>>,
    /// Keys of the current database that are still to be read.
    keys: Vec<Vec<u8>>,
    /// How many to read at once. This grows while the values are small.
    step: usize,
    writer: SnapshotWriter,
    warnings: Vec<String>,
}

impl<'e> Dump<'e> {
    /// Opens a snapshot of these databases, and appends the file's header.
    pub async fn open(
        engine: &'e Engine,
        numbers: impl DoubleEndedIterator<Item = u8>,
        out: &mut Vec<u8>,
    ) -> Result<Dump<'e>, Stop> {
        let (cluster, mut tables) = (engine.cluster(), TableSet::EMPTY);
        let databases: Vec<_> = numbers.rev().filter_map(|db| Some((db, engine.existing(db)?))).collect();
        databases
            .iter()
            .flat_map(|(_, database)| [database.heads.id, database.pages.id])
            .for_each(|id| tables.insert(id));
        let (snapshot, _guard) = cluster.new_transaction();
        if let Answer::Failed(failure) =
            cluster.submit(Request::OpenSnapshot { handle: snapshot, tables, is_exact: true }).await
        {
            return Err(failure.into());
        }
        let (now, writer, step) =
            (cluster.time().0, SnapshotWriter::new(engine.rdb_format(), out), STEP_KEYS as usize);
        Ok(Dump {
            engine,
            snapshot,
            _guard,
            now,
            databases,
            walk: None,
            keys: Vec::new(),
            step,
            writer,
            warnings: Vec::new(),
        })
    }

    /// The warnings since the last call, about keys that some servers cannot load.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    /// Appends some keys, and returns the dump unless the file is complete. It holds one value at a time.
    pub async fn next(mut self, out: &mut Vec<u8>) -> Result<Option<Dump<'e>>, Stop> {
        let Some((db, database)) = self.databases.last().cloned() else {
            self.writer.finish(out);
            return Ok(None);
        };
        if !self.keys.is_empty() {
            return self.write_keys(db, &database, out).await.map(|()| Some(self));
        }
        let (cluster, schema) = (self.engine.cluster(), database.heads.clone());
        let heads = Heads { cluster, schema, now: ClusterTime(self.now), snapshot: Some(self.snapshot) };
        let mut walk =
            self.walk.take().map_or_else(|| Walk::new(&heads, Default::default(), 0, SCANNED_KEYS), Ok)?;
        if walk.position() < Streams::END {
            self.keys.extend(walk.next().await?.into_iter().map(|key| key.name));
            self.walk = Some(walk);
        } else {
            self.databases.pop();
        }
        Ok(Some(self))
    }

    async fn write_keys(&mut self, db: u8, database: &Database, out: &mut Vec<u8>) -> Result<(), Stop> {
        let (first, mut operations) = (self.keys.len().saturating_sub(self.step), Operations::default());
        let mut body = Vec::new();
        BodyRef { before: Projection::All, version: true, ..BodyRef::default() }.encode(&mut body);
        for key in &self.keys[first..] {
            push(OperationKind::Read, database.heads.id, (key, KeyHash::of(key)), &body, &mut operations);
        }
        let found = self.read(operations).await?;
        // Results that the client has no room for are refused.
        if self.step > STEP_KEYS as usize && found.iter().any(|result| result.is_err()) {
            self.step = STEP_KEYS as usize;
            return Ok(());
        }
        self.step =
            (self.step * (1 << 20) / (found.bytes() + 1)).clamp(STEP_KEYS as usize, SCANNED_KEYS as usize);
        for (key, result) in self.keys.split_off(first).into_iter().zip(found.iter()) {
            let Some((expiry, body)) = whole_row(result?)? else { continue };
            let (mut value, head) =
                (Value::copy_of(body, (expiry != 0).then_some(expiry), self.now), KeyHead::of_body(body)?);
            let (mut pages, mut reservations) =
                (PageReader::new(database.pages.id, &key, &head)?, Vec::new());
            while let Some(operations) = pages.next_request() {
                let found = self.read(operations).await;
                // The value is serialized beside its pages.
                reservations
                    .push(self.engine.cluster().reserve(2 * found.as_ref().map_or(0, Results::bytes))?);
                pages.receive(found, |number, data| value.add_page(number, data.to_vec()))?;
            }
            if let Some(payload) = serialize(&mut value, self.writer.format())? {
                if self.writer.refuses(&payload) {
                    return Err(Fault::reply(
                        "ERR a stream has a field or value of 16378 bytes, which crashes a server of another format; set rdb-format",
                    )
                    .into());
                }
                self.warnings.extend(self.writer.key((db, &key), value.expiry(), payload, out));
            }
        }
        Ok(())
    }

    async fn read(&self, operations: Operations) -> Result<Results, Stop> {
        let request = Request::Independent { operations, options: Options::default() };
        results(
            self.engine
                .cluster()
                .submit(Request::Within(Scope::Snapshot(self.snapshot), Box::new(request)))
                .await,
        )
    }
}

//! A data directory in memory, opened by the real disk machine and loaded into a real worker.

use std::{collections::VecDeque, sync::Arc};

use twofold_datanode::{
    disk::{Answer, Disk, Effect, Horizon, Input, MANIFEST, Request, Settings, ToDisk, Word},
    local::ToWorker,
    worker::{self, Worker},
};
use twofold_proto::{
    ids::{Incarnation, PartitionId, Version, WorkerId},
    machine::Machine,
    message::{CopyRow, Image},
    time::{ClusterTime, Duration, Time},
};
use twofold_storage::disk::{
    frame::{self, FrameHeader, put_frame},
    manifest::{Branch, Checkpoint, Manifest},
    redo::{Position, put_complete, put_images, put_rows, put_stubs, put_time},
};

use crate::{
    SEPARATOR, chunks, cluster, encoded,
    fixture::{self, CATALOG, EPOCH, NODES, SCHEMAS},
};

const WRITER: Incarnation = Incarnation(9);
/// The checksum and length at the start of a frame, which [`file`] computes.
const COMPUTED_BYTES: usize = 8;

pub fn manifest() -> Manifest {
    Manifest {
        cluster: fixture::CLUSTER.into(),
        node: NODES[0],
        key: 0x5eed,
        checkpoints: vec![Checkpoint {
            life: WRITER,
            worker: WorkerId(0),
            parts: 0..1,
            begin: Position(0),
            newest: EPOCH,
        }],
        redo: Position(0),
        branches: vec![Branch { at: Position(0), limit: EPOCH }],
        life: WRITER,
        view: fixture::view(),
        catalog: (**CATALOG).clone(),
        spans: Vec::new(),
    }
}

/// Prefixes the bytes with their checksum.
pub fn checksummed(bytes: &[u8]) -> Vec<u8> {
    [&crc32fast::hash(bytes).to_le_bytes(), bytes].concat()
}

/// Turns each chunk of the input into a frame with a valid checksum and length. A chunk shorter than a header is
/// copied as it is, like a torn write.
pub fn file(input: &[u8]) -> Vec<u8> {
    let mut file = Vec::new();
    for chunk in chunks(input) {
        match (COMPUTED_BYTES + chunk.len()).checked_sub(frame::HEADER) {
            Some(length) => file.extend(checksummed(&[&(length as u32).to_le_bytes(), chunk].concat())),
            None => file.extend(chunk),
        }
        file.resize(file.len().next_multiple_of(frame::ALIGNMENT), 0);
    }
    file
}

/// An input for [`file`] with one frame per table.
fn seed(id: u8, put_records: impl Fn(CopyRow<'_>, &mut Vec<u8>)) -> Vec<u8> {
    let mut frames = Vec::new();
    for schema in &*SCHEMAS {
        let (key, body) = &fixture::row(schema, id);
        let row = CopyRow {
            table: schema.id,
            schema_version: 1,
            tag: 1,
            epoch: EPOCH,
            number: 1,
            expiry: ClusterTime(0),
            key,
            body,
        };
        let payload = encoded(|out| put_records(row, out));
        let at = Position::new(0, frames.len() * frame::ALIGNMENT);
        let header = FrameHeader {
            file: manifest().mark(0),
            life: WRITER,
            flushed: at,
            previous: at,
            worker: WorkerId(0),
            workers: 1,
        };
        frames.push(
            encoded(|out| put_frame(&header, &payload, out))[COMPUTED_BYTES..frame::HEADER + payload.len()]
                .to_vec(),
        );
    }
    frames.join(SEPARATOR)
}

pub fn redo_seed() -> Vec<u8> {
    seed(1, |row, out| {
        for (number, image) in [(2, Image { row: None, ..row.image() }), (3, row.image())] {
            put_images(PartitionId(0), Version { epoch: EPOCH, number }, out, |out| image.encode(out));
        }
        put_complete(EPOCH, out);
        put_time(ClusterTime(1000), out);
    })
}

pub fn checkpoint_seed() -> Vec<u8> {
    seed(2, |row, out| put_rows(PartitionId(0), out, |out| row.encode(out)))
}

/// A checkpoint of cold rows, whose row file is missing.
pub fn stubs_seed() -> Vec<u8> {
    seed(2, |row, out| {
        let address = [0, 0, row.body.len() as u32 + 8, 0].map(u32::to_le_bytes);
        // The skeleton has one literal byte and seven zeros.
        let body = &[address.as_flattened(), &[1, 1, 7]].concat();
        put_stubs(PartitionId(0), &encoded(|out| CopyRow { body, ..row }.encode(out)), out);
    })
}

#[derive(Clone, Copy)]
pub struct Directory<'a> {
    pub manifest: &'a [u8],
    pub redo: &'a [u8],
    pub checkpoint: &'a [u8],
}

/// An intact directory, in which a target replaces one file.
pub static INTACT: std::sync::LazyLock<Directory<'static>> = std::sync::LazyLock::new(|| {
    let directory = Directory {
        manifest: manifest().encode_for(twofold_proto::format::ClusterVersion::FIRST).leak(),
        redo: file(&redo_seed()).leak(),
        checkpoint: file(&checkpoint_seed()).leak(),
    };
    assert_eq!(directory.load(), 2 * SCHEMAS.len() as u64, "the seeds must load");
    directory
});

impl Directory<'_> {
    /// Opens the directory and, unless it is refused, loads it. Returns the number of rows loaded.
    ///
    /// The worker gets no catalog, so rows stay opaque: column values are trusted once their checksum matches.
    pub fn load(&self) -> u64 {
        let (config, life, now) = (Arc::new(fixture::config(2)), fixture::incarnation(NODES[0]), Time(0));
        let mut worker = Worker::new(config.clone(), cluster::endpoint(0), life, config.data_memory);
        let mut disk = Disk::new(Settings {
            cluster: fixture::CLUSTER.into(),
            node: NODES[0],
            life,
            key: 1,
            workers: 1,
            segment_bytes: 8 << 10,
            redo_bytes: 1 << 20,
            flush: Duration::from_millis(100),
        });
        let (mut inputs, mut effects, mut replies) = (VecDeque::from([Input::Timer]), Vec::new(), Vec::new());
        while let Some(input) = inputs.pop_front() {
            disk.step(now, input, &mut effects);
            disk.check();
            for effect in effects.drain(..) {
                match effect {
                    Effect::Io(lane, request) => inputs.push_back(Input::Io(lane, Ok(self.answer(&request)))),
                    Effect::Worker(_, message) => {
                        worker.step(now, worker::Input::Node(ToWorker::Disk(message)), &mut replies)
                    }
                    Effect::Node(Word::Found(Some(found))) => {
                        let horizon = Horizon { limit: found.complete, view: Arc::new(fixture::view()) };
                        inputs.push_back(Input::Local(ToDisk::Restore(Some(horizon))));
                    }
                    Effect::Node(_) => {}
                }
            }
            for reply in replies.drain(..) {
                if let worker::Effect::Disk(message) = reply {
                    inputs.push_back(Input::Local(message));
                }
            }
        }
        worker.store().check_fragments();
        worker.store().check_cold();
        worker.store().rows()
    }

    fn answer(&self, request: &Request) -> Answer {
        let files =
            [(MANIFEST, self.manifest), ("redo-0000000000", self.redo), ("part-0000000000", self.checkpoint)];
        match request {
            Request::List => {
                Answer::Files(files.map(|(name, bytes)| (name.into(), bytes.len() as u64)).into())
            }
            Request::Read(name) => {
                Answer::Bytes(files.iter().find(|file| file.0 == name).expect("a listed file").1.to_vec())
            }
            _ => Answer::Done,
        }
    }
}

//! Divides events into numbered files, which are compressed and stored in the background.

use std::{
    collections::VecDeque,
    hash::{BuildHasher, RandomState},
    time::Duration,
};

use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::timeout,
};
use twofold_stream::Event;

use crate::{
    Error, Location,
    file::{self, FILE_BYTES},
    manifest::StoredFile,
};

/// Limits the uncompressed size of the files that are being stored.
const BYTES_IN_FLIGHT: usize = 32 << 20;
/// Cleaning up must not delay the report of a failure for long.
pub const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

/// A number that keeps the names of concurrent commands apart.
pub fn random() -> u64 {
    RandomState::new().hash_one(())
}

pub struct Writer {
    location: Location,
    name: Box<dyn Fn(usize) -> String + Send>,
    buffer: Vec<u8>,
    started: usize,
    /// Each with its uncompressed size.
    in_flight: VecDeque<(usize, JoinHandle<Result<StoredFile, Error>>)>,
    stored: Vec<StoredFile>,
}

impl Writer {
    pub fn new(location: &Location, name: impl Fn(usize) -> String + Send + 'static) -> Writer {
        let (location, name) = (location.clone(), Box::new(name));
        Writer {
            location,
            name,
            buffer: Vec::new(),
            started: 0,
            in_flight: VecDeque::new(),
            stored: Vec::new(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.started == 0 && self.buffer.is_empty()
    }

    pub fn encrypts(&self) -> bool {
        !self.location.keys.is_empty()
    }

    pub async fn push(&mut self, event: &Event) -> Result<(), Error> {
        if self.buffer.len() >= FILE_BYTES {
            self.collect(BYTES_IN_FLIGHT.saturating_sub(self.buffer.len())).await?;
            self.cut();
        }
        event.encode(&mut self.buffer);
        Ok(())
    }

    /// Ends the current file.
    pub fn cut(&mut self) {
        let events = std::mem::replace(&mut self.buffer, Vec::with_capacity(FILE_BYTES + FILE_BYTES / 8));
        let name = (self.name)(self.started);
        self.in_flight.push_back((events.len(), tokio::spawn(store(self.location.clone(), name, events))));
        self.started += 1;
    }

    /// Waits until all ended files are durable, and returns them.
    pub async fn drain(&mut self) -> Result<&[StoredFile], Error> {
        self.collect(0).await?;
        Ok(&self.stored)
    }

    /// Stores the current file under a name of its own.
    pub async fn finish_as(self, name: String) -> Result<StoredFile, Error> {
        store(self.location, name, self.buffer).await
    }

    /// Deletes the files. Any that remain are left to `prune`.
    pub async fn discard(self) {
        let cleanup = async {
            for (_, task) in self.in_flight {
                _ = task.await;
            }
            self.location.delete((0..self.started).map(self.name).collect()).await
        };
        _ = timeout(CLEANUP_TIMEOUT, cleanup).await;
    }

    /// Takes the results of finished writes, and waits until at most `limit` bytes are in flight.
    async fn collect(&mut self, limit: usize) -> Result<(), Error> {
        let mut total: usize = self.in_flight.iter().map(|(bytes, _)| bytes).sum();
        while let Some((bytes, task)) =
            self.in_flight.front_mut().filter(|(_, task)| total > limit || task.is_finished())
        {
            total -= *bytes;
            // The task stays queued meanwhile, so that `discard` waits for it after an interruption.
            let result = task.await;
            self.in_flight.pop_front();
            self.stored.push(result??);
        }
        Ok(())
    }
}

async fn store(location: Location, name: String, events: Vec<u8>) -> Result<StoredFile, Error> {
    let keys = location.keys.clone();
    let encode = move |name: &str| {
        let (plain, checksum) = file::encode(name, &events)?;
        Ok::<_, std::io::Error>((keys.encrypt(plain)?, checksum))
    };
    let (encoded, name) = spawn_blocking(move || (encode(&name), name)).await?;
    let (bytes, checksum) =
        encoded.map_err(|error| location.invalid(&name, &format!("cannot be encoded: {error}")))?;
    let stored = StoredFile { bytes: bytes.len() as u32, checksum };
    location.write(&name, bytes).await?;
    Ok(stored)
}

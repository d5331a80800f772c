//! Writes a stream into tables that nobody reads yet, with many transactions in flight.

use std::collections::{BTreeMap, VecDeque};

use twofold_cluster_client::request::Request;
use twofold_proto::{
    error::Error,
    ids::{Epoch, TableId},
    message::Image,
    operation::change::row_changes,
    wire::Reader,
};

use crate::{
    Event,
    host::{self, Host},
    mirror::Mirror,
    rows::{self, Batch},
};

const REQUESTS_IN_FLIGHT: usize = 8;
/// The memory of changes that wait to be written.
const BUFFER_BYTES: usize = 16 << 20;
/// The memory of a buffered change beyond its key and image.
const ENTRY_BYTES: usize = 96;

/// The latest image of each changed key.
#[derive(Debug, Default)]
pub(crate) struct NetChanges {
    images: BTreeMap<(TableId, Vec<u8>), Vec<u8>>,
    pub bytes: usize,
}

impl NetChanges {
    pub fn add(&mut self, rows: &[u8], mirror: &Mirror) -> Result<(), Error> {
        for change in row_changes(rows) {
            let image = change?.image;
            if mirror.tables.contains_key(&image.table) {
                let size = |encoded: &Vec<u8>| ENTRY_BYTES + image.key.len() + encoded.capacity();
                let body = image.row.map_or(0, |(_, body)| body.len());
                let mut encoded = Vec::with_capacity(Image::HEADER_BYTES + image.key.len() + body);
                image.encode(&mut encoded);
                self.bytes += size(&encoded);
                self.bytes -=
                    self.images.insert((image.table, image.key.to_vec()), encoded).as_ref().map_or(0, size);
            }
        }
        Ok(())
    }

    pub fn is_full(&self) -> bool {
        self.bytes >= BUFFER_BYTES
    }

    /// Empties the buffer. The writes can run in any order.
    pub fn take(&mut self, mirror: &mut Mirror) -> Result<Batch, Error> {
        let mut batch = Batch::default();
        for image in std::mem::take(self).images.into_values() {
            mirror.translate(&Image::parse(&mut Reader::new(&image, "image"))?, &mut batch)?;
        }
        Ok(batch)
    }
}

/// A bulk load.
pub(crate) struct Loader<H: Host> {
    host: H,
    changes: NetChanges,
    in_flight: VecDeque<(H::Pending, Request)>,
    /// The latest commit.
    newest: Epoch,
}

impl<H: Host> Loader<H> {
    pub fn new(host: H) -> Loader<H> {
        Loader { host, changes: NetChanges::default(), in_flight: VecDeque::new(), newest: Epoch::default() }
    }

    /// Writes the rows of an event, now or later.
    pub async fn add(&mut self, event: &Event, mirror: &mut Mirror) -> Result<(), Error> {
        match event {
            Event::Copy(rows) => {
                let mut batch = Batch::default();
                for change in row_changes(rows) {
                    mirror.translate(&change?.image, &mut batch)?;
                }
                self.send(batch).await?;
            }
            Event::Changes { rows, .. } => self.changes.add(rows, mirror)?,
            Event::Schema { .. } | Event::Checkpoint { .. } | Event::Applied { .. } => {}
        }
        if self.changes.is_full() { self.flush(mirror).await } else { Ok(()) }
    }

    pub async fn send(&mut self, batch: Batch) -> Result<(), Error> {
        for operations in batch.requests {
            self.drain(REQUESTS_IN_FLIGHT - 1).await?;
            let request = rows::verbatim(rows::one_shot(operations));
            self.in_flight.push_back((self.host.start(request.clone()).await, request));
        }
        Ok(())
    }

    async fn drain(&mut self, left: usize) -> Result<(), Error> {
        while self.in_flight.len() > left
            && let Some((pending, request)) = self.in_flight.pop_front()
        {
            let (epoch, _) = rows::settle(&self.host, H::finish(pending).await, &request).await?;
            self.committed(epoch).await?;
        }
        Ok(())
    }

    /// Notes a commit. Fails if a system restart has undone an earlier one.
    pub async fn committed(&mut self, epoch: Epoch) -> Result<(), Error> {
        if epoch.restart() != self.newest.restart() {
            host::await_durable(&self.host, epoch.min(self.newest)).await?;
        }
        self.newest = self.newest.max(epoch);
        Ok(())
    }

    /// Commits everything that was added.
    pub async fn flush(&mut self, mirror: &mut Mirror) -> Result<(), Error> {
        // A key's copied row must not overtake its changes.
        self.drain(0).await?;
        let batch = self.changes.take(mirror)?;
        self.send(batch).await?;
        self.drain(0).await?;
        let raised = mirror.raise_hidden_keys(&self.host).await?;
        self.committed(raised).await
    }

    /// Makes everything durable, because a system restart rolls back rows but not the catalog change that publishes them.
    pub async fn finish(&mut self, mirror: &mut Mirror) -> Result<(), Error> {
        self.flush(mirror).await?;
        host::await_durable(&self.host, self.newest).await
    }
}

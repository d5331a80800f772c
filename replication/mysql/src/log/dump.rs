//! Reads the log for a replica.

use std::time::Duration;

use twofold_binlog::{
    Header,
    write::{Events, FIRST_OFFSET, Recipient, Start, file_name, file_number, first_event, is_in_transaction},
};
use twofold_client_driver::handle::Handle;

use super::store::{Store, purged};
use crate::{Error, Result};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The events of the log from some position on.
pub struct Dump {
    handle: Handle,
    store: Store,
    recipient: Recipient,
    /// The transactions that the replica has.
    skipped: Vec<std::ops::Range<u64>>,
    is_skipping: bool,
    /// Events for the replica that no file has.
    preamble: Vec<u8>,
    /// The position of the first byte of `pending`.
    file: u64,
    offset: u64,
    /// The rest of the last chunk, and then the start of an event.
    pending: Vec<u8>,
    next_chunk: u64,
    durable_chunks: u64,
}

impl Dump {
    /// Finds the start for a replica that is connected as `user`. `has_checksum` is whether it expects one on its first event.
    pub async fn open(handle: &Handle, user: &str, start: Start, has_checksum: bool) -> Result<Dump> {
        let store = Store::open(handle)?;
        let state = store.existing_head().await?.state;
        let (first, end) = (state.files[0].number, state.durable.last);
        let (file, offset, skipped) = match start {
            Start::File(name, offset) if name.is_empty() => (first, offset.max(FIRST_OFFSET), Vec::new()),
            Start::File(name, offset) => {
                match file_number(&name).filter(|number| (1..=end.file).contains(number)) {
                    Some(number) => (number, offset.max(FIRST_OFFSET), Vec::new()),
                    None => return Err(Error::new(format!("the binary log has no file `{name:.100}`"))),
                }
            }
            Start::After(gtids) => {
                let had = gtids.of(store.log.uuid);
                if had.last().is_some_and(|range| range.end - 1 > end.gtid) {
                    return Err(Error::new(
                        "the replica has transactions of this cluster's UUID that the binary log lacks",
                    ));
                }
                let through = had.first().filter(|range| range.start <= 1).map_or(0, |range| range.end - 1);
                let point =
                    store.last_point(&state, |point| point.gtid <= through).await?.ok_or_else(purged)?;
                (point.file, point.offset, had.to_vec())
            }
        };
        let found = store.last_chunk(&state, |chunk| (chunk.file, chunk.offset) <= (file, offset)).await?;
        let (number, chunk) = found.ok_or_else(purged)?;
        let pending = chunk
            .bytes
            .get((offset - chunk.offset) as usize..)
            .ok_or_else(|| misplaced(file, offset))?
            .to_vec();
        Ok(Dump {
            preamble: Events::preamble(store.log, file, offset, has_checksum),
            handle: handle.clone(),
            recipient: Recipient::new(store.log, user.into()),
            store,
            skipped,
            is_skipping: false,
            file,
            offset,
            pending,
            next_chunk: number + 1,
            durable_chunks: state.durable.chunks,
        })
    }

    /// The event that tells the replica its position.
    pub fn heartbeat(&self) -> Vec<u8> {
        Events::heartbeat(self.store.log, self.file, self.offset)
    }

    /// Passes the next events to `send`. Returns false if the log has no more.
    pub async fn next(&mut self, send: &mut dyn FnMut(&[u8])) -> Result<bool> {
        if self.pass_pending(send)? {
            return Ok(true);
        }
        if self.next_chunk >= self.durable_chunks {
            self.durable_chunks = self.store.existing_head().await?.state.durable.chunks;
            return Ok(self.next_chunk < self.durable_chunks);
        }
        let chunk = self.store.chunk(self.next_chunk).await?;
        if chunk.file != self.file {
            (self.file, self.offset) = (chunk.file, chunk.offset);
            self.preamble = Events::preamble(self.store.log, chunk.file, chunk.offset, true);
        }
        self.pending.extend(chunk.bytes);
        self.next_chunk += 1;
        Ok(true)
    }

    /// Waits before the next look at a log that has no more events.
    pub async fn pause() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    fn pass_pending(&mut self, send: &mut dyn FnMut(&[u8])) -> Result<bool> {
        let preamble = std::mem::take(&mut self.preamble);
        send_each(&preamble, send);
        let (mut taken, way_backs) = (0, self.handle.tables().newest().definitions().way_backs());
        while let Ok(header) = Header::parse(&self.pending[taken..]) {
            if header.end != (self.offset as u32).wrapping_add(header.length)
                || header.server != self.store.log.server_id()
            {
                return Err(misplaced(self.file, self.offset));
            }
            let Some((event, number)) = first_event(&self.pending[taken..]) else { break };
            let was_skipping = self.is_skipping;
            self.is_skipping = match number {
                Some(number) => self.skipped.iter().any(|range| range.contains(&number)),
                None => was_skipping && is_in_transaction(event),
            };
            if was_skipping && !self.is_skipping {
                send(&self.heartbeat());
            }
            if !self.is_skipping {
                match self.recipient.view(event, &way_backs) {
                    Ok(events) => send_each(&events, send),
                    // The earlier events go first.
                    Err(_) if taken > 0 => break,
                    Err(cause) => {
                        return Err(Error::from(cause).within(format_args!(
                            "at {}:{}",
                            file_name(self.file),
                            self.offset
                        )));
                    }
                }
            }
            (taken, self.offset) = (taken + event.len(), self.offset + event.len() as u64);
        }
        self.pending.drain(..taken);
        Ok(taken > 0 || !preamble.is_empty())
    }
}

fn send_each(mut events: &[u8], send: &mut dyn FnMut(&[u8])) {
    while let Some((event, _)) = first_event(events) {
        send(event);
        events = &events[event.len()..];
    }
}

fn misplaced(file: u64, offset: u64) -> Error {
    Error::new(format!("no event begins at offset {offset} of {}", file_name(file)))
}

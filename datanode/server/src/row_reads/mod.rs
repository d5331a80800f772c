//! Reads row files for a worker, without blocking its thread. See `docs/internals/decisions/io-uring.md`.
//!
//! A task in the worker's thread submits reads to an io_uring. Helper threads take the reads that the ring cannot: those that
//! must open their file, those that failed in the ring, and all of them where io_uring is unavailable.

mod open_files;
mod ring;
mod span;
#[cfg(test)]
mod tests;

use std::{
    collections::VecDeque,
    future::pending,
    mem,
    sync::{Arc, Once},
};

use tokio::{
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    task::{JoinError, JoinSet, spawn_local},
};
use twofold_datanode::disk::{RowRead, RowReadResult};

pub use open_files::{OpenFiles, direct_alignment, read_range};
use ring::Ring;
use span::Span;

/// The limits of a small batch. Small batches have their own slots, so that key reads never wait for a scan.
const SMALL_BATCH_READS: usize = 32;
const SMALL_BATCH_BYTES: u64 = 128 << 10;
/// The slots for reads in flight, of small and of large batches.
const SLOTS: [usize; 2] = [64, 32];
/// A read takes one more slot for each multiple of this size, which bounds the buffers.
const SLOT_BYTES: usize = 32 << 10;
/// A read in a helper thread takes at least this many slots, which bounds the threads.
const THREAD_SLOTS: usize = 4;

/// Accepts one worker's reads. Its queue is bounded by the reads that the worker allows itself.
pub struct RowReader(UnboundedSender<Vec<RowRead>>);

impl RowReader {
    /// Starts the task in the current thread. The ring and the helper threads are created on first use.
    pub fn start(
        files: Arc<OpenFiles>,
        use_io_uring: bool,
        deliver: impl Fn(Vec<RowReadResult>) + 'static,
    ) -> RowReader {
        let (sender, mut batches) = unbounded_channel();
        spawn_local(async move {
            let Some(first) = batches.recv().await else { return };
            let mut scheduler = Scheduler::new(files, use_io_uring);
            scheduler.enqueue(first);
            scheduler.run(batches, deliver).await;
        });
        RowReader(sender)
    }

    /// Queues a batch. All batches of one event-loop iteration are submitted together.
    pub fn read(&self, batch: Vec<RowRead>) {
        self.0.send(batch).expect("the task runs until the reader is dropped");
    }
}

/// The waiting batches of one size class.
#[derive(Default)]
struct Queue {
    batches: VecDeque<VecDeque<Span>>,
    used_slots: usize,
}

impl Queue {
    /// Takes from the batches in rotation, so that a long one does not hold up the others.
    fn pop(&mut self) -> Option<Span> {
        let mut batch = self.batches.pop_front()?;
        let span = batch.pop_front();
        if !batch.is_empty() {
            self.batches.push_back(batch);
        }
        span
    }
}

/// The slots that a read in flight holds.
#[derive(Clone, Copy)]
struct Ticket {
    queue: usize,
    slots: usize,
}

struct Scheduler {
    files: Arc<OpenFiles>,
    queues: [Queue; 2],
    ring: Option<Ring<(Ticket, Span)>>,
    threads: JoinSet<(Ticket, Vec<RowReadResult>)>,
    results: Vec<RowReadResult>,
}

impl Scheduler {
    fn new(files: Arc<OpenFiles>, use_io_uring: bool) -> Scheduler {
        static LOGGED: Once = Once::new();
        let log = |error| {
            LOGGED
                .call_once(|| tracing::info!("reading row files with threads; cannot use io_uring: {error}"));
        };
        let ring = use_io_uring.then(|| Ring::new(SLOTS.iter().sum()).map_err(log).ok()).flatten();
        Scheduler { files, queues: Default::default(), ring, threads: JoinSet::new(), results: Vec::new() }
    }

    async fn run(
        mut self,
        mut batches: UnboundedReceiver<Vec<RowRead>>,
        deliver: impl Fn(Vec<RowReadResult>),
    ) {
        loop {
            while let Ok(batch) = batches.try_recv() {
                self.enqueue(batch);
            }
            self.collect();
            self.dispatch();
            if !self.results.is_empty() {
                deliver(mem::take(&mut self.results));
            }
            let ring = async {
                match &mut self.ring {
                    Some(ring) => ring.submit_and_wait().await,
                    None => pending().await,
                }
            };
            tokio::select! {
                biased;
                () = ring => {}
                Some(joined) = self.threads.join_next() => self.on_joined(joined),
                batch = batches.recv() => match batch {
                    Some(batch) => self.enqueue(batch),
                    None => return,
                },
            }
        }
    }

    fn enqueue(&mut self, batch: Vec<RowRead>) {
        let bytes: u64 = batch.iter().map(|read| u64::from(read.length)).sum();
        let is_large = batch.len() > SMALL_BATCH_READS || bytes > SMALL_BATCH_BYTES;
        if !batch.is_empty() {
            self.queues[usize::from(is_large)].batches.push_back(Span::merge(batch));
        }
    }

    fn dispatch(&mut self) {
        for (number, queue) in self.queues.iter_mut().enumerate() {
            while queue.used_slots < SLOTS[number]
                && let Some(span) = queue.pop()
            {
                let mut ticket = Ticket { queue: number, slots: 1 + span.length() / SLOT_BYTES };
                if let Some(ring) = &mut self.ring
                    && !span.failed_in_ring
                    && let Some(file) = self.files.cached(span.file).filter(|file| file.is_nonblocking)
                {
                    ring.push(file, span.range.clone(), (ticket, span));
                } else {
                    ticket.slots = ticket.slots.max(THREAD_SLOTS);
                    let files = self.files.clone();
                    self.threads.spawn_blocking(move || (ticket, span.read_blocking(&files)));
                }
                queue.used_slots += ticket.slots;
            }
        }
    }

    fn collect(&mut self) {
        while let Some(joined) = self.threads.try_join_next() {
            self.on_joined(joined);
        }
        while let Some(((ticket, mut span), buffer)) = self.ring.as_mut().and_then(Ring::pop) {
            let queue = &mut self.queues[ticket.queue];
            queue.used_slots -= ticket.slots;
            if let Some(buffer) = buffer {
                self.results.extend(span.results(&buffer));
            } else {
                span.failed_in_ring = true;
                queue.batches.push_front([span].into());
            }
        }
    }

    fn on_joined(&mut self, joined: Result<(Ticket, Vec<RowReadResult>), JoinError>) {
        let (ticket, results) = joined.expect("reads neither panic nor are cancelled");
        self.queues[ticket.queue].used_slots -= ticket.slots;
        self.results.extend(results);
    }
}

//! A safe interface to reads through io_uring.

use std::{io, mem, ops::Range, os::fd::AsRawFd, sync::Arc, time::Duration};

use io_uring::{IoUring, opcode, types::Fd};
use tokio::{
    io::{Interest, unix::AsyncFd},
    time::sleep,
};

use super::{open_files::OpenFile, span::Buffer};

/// The pause after the kernel has lacked the resources to accept a read.
const RETRY_AFTER: Duration = Duration::from_millis(1);

struct InFlight<T> {
    tag: T,
    buffer: Buffer,
    _file: Arc<OpenFile>,
}

/// Reads in flight, each with a tag of the caller's.
pub struct Ring<T> {
    ring: AsyncFd<IoUring>,
    /// Indexed by a request's user data.
    reads: Vec<Option<InFlight<T>>>,
    free: Vec<usize>,
}

impl<T> Ring<T> {
    /// Fails if the kernel lacks io_uring or forbids it, as most container runtimes do.
    pub fn new(capacity: usize) -> io::Result<Ring<T>> {
        let ring = IoUring::new(capacity as u32)?;
        if !ring.params().is_feature_native_workers() {
            return Err(io::Error::other("Linux 5.12 or later is required"));
        }
        // A system call filter could allow the setup alone.
        ring.submit()?;
        #[expect(unsafe_code, reason = "Tokio has no safe way to wait for another kind of descriptor")]
        // SAFETY: The descriptor must stay open while it is registered. `IoUring` owns it, and is never replaced.
        let ring = unsafe { AsyncFd::register_with_interest(ring, Interest::READABLE) }?;
        Ok(Ring { ring, reads: (0..capacity).map(|_| None).collect(), free: (0..capacity).collect() })
    }

    /// Queues a read. Panics if `capacity` reads are in flight.
    #[expect(unsafe_code, reason = "helper threads take two to four times the CPU time per read")]
    pub fn push(&mut self, file: Arc<OpenFile>, range: Range<u64>, tag: T) {
        let index = self.free.pop().expect("the caller limits its reads");
        let (descriptor, buffer) = (Fd(file.file.as_raw_fd()), Buffer::new(&range, file.alignment));
        let buffer = &mut self.reads[index].insert(InFlight { tag, buffer, _file: file }).buffer;
        let (offset, target) = (buffer.offset, buffer.target());
        let read = opcode::Read::new(descriptor, target.as_mut_ptr(), target.len() as u32);
        let entry = read.offset(offset).build().user_data(index as u64);
        // SAFETY: The memory and the descriptor must stay valid until the read completes. `reads[index]` owns both, and nothing
        // accesses it before `pop` has seen the completion. If the ring is dropped before that, they are leaked.
        unsafe { self.ring.get_mut().submission().push(&entry) }.expect("there is an entry for each index");
    }

    /// Submits the queued reads, and waits until one may have completed. Cancel safe.
    pub async fn submit_and_wait(&mut self) {
        let ring = self.ring.get_mut();
        if !ring.submission().is_empty() && (ring.submit().is_err() || !ring.submission().is_empty()) {
            return sleep(RETRY_AFTER).await;
        }
        self.ring.readable().await.expect("the runtime outlives its tasks").clear_ready();
    }

    /// Takes a completed read. It has no buffer if it failed or was short.
    pub fn pop(&mut self) -> Option<(T, Option<Buffer>)> {
        let completion = self.ring.get_mut().completion().next()?;
        let index = completion.user_data() as usize;
        let InFlight { tag, buffer, .. } = self.reads[index].take().expect("a read completes once");
        self.free.push(index);
        let is_whole = usize::try_from(completion.result()).is_ok_and(|bytes| bytes >= buffer.needed);
        Some((tag, is_whole.then_some(buffer)))
    }
}

impl<T> Drop for Ring<T> {
    fn drop(&mut self) {
        // Closing the ring does not wait for the disk, which may still write to these buffers.
        self.reads.drain(..).for_each(mem::forget);
    }
}

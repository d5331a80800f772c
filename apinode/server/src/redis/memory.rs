//! Accounts for the memory that clients make this process hold.

use std::sync::atomic::{AtomicUsize, Ordering};

use twofold_apinode::sql::budget::Allowance;
use twofold_redis::fault::{Fault, Result};

use crate::limits::Share;

/// The bytes in one reservation.
const RESERVATION_MAX: usize = 1 << 30;
/// The bytes in all reservations. A memory limit on the process or on the user can allow fewer.
const TOTAL_MAX: usize = 4 << 30;
/// The bytes of a connection's buffer that are not counted, so that small requests work when memory is short.
pub(super) const SMALL_BUFFER: usize = 32 << 10;

static TOTAL: AtomicUsize = AtomicUsize::new(0);

pub(super) fn reserved() -> usize {
    TOTAL.load(Ordering::Relaxed)
}

/// Bytes that count against the limits until this is dropped.
#[derive(Default)]
pub(super) struct Reservation {
    share: Share,
    bytes: usize,
}

impl Reservation {
    /// Sets the size, and charges it to `share`. A failure changes nothing.
    #[inline]
    pub fn resize(&mut self, share: &Share, bytes: usize) -> Result<()> {
        if bytes <= self.bytes {
            self.shrink(self.bytes - bytes);
            return Ok(());
        }
        self.grow(share, bytes - self.bytes)
    }

    /// A reservation stays with the user who began it until it is empty again.
    pub fn grow(&mut self, share: &Share, bytes: usize) -> Result<()> {
        if self.bytes + bytes > RESERVATION_MAX {
            return Err(Fault::reply("OOM a buffer of this connection exceeds the limit of 1 GiB"));
        }
        if self.bytes == 0 {
            self.share = share.clone();
        }
        self.share.grant(bytes).map_err(|error| Fault::reply(format!("OOM {error}")))?;
        self.bytes += bytes;
        if TOTAL.fetch_add(bytes, Ordering::Relaxed) + bytes > TOTAL_MAX {
            self.shrink(bytes);
            return Err(Fault::reply(
                "OOM the Redis connections of this API node exceed their limit of 4 GiB",
            ));
        }
        Ok(())
    }

    #[inline]
    pub fn shrink(&mut self, bytes: usize) {
        let bytes = bytes.min(self.bytes);
        if bytes > 0 {
            self.bytes -= bytes;
            self.share.give_back(bytes);
            TOTAL.fetch_sub(bytes, Ordering::Relaxed);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink(self.bytes);
    }
}

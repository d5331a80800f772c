//! The memory of a connection's buffers.

use twofold_apinode_common::{
    auth::limits::Share,
    memory::{Purpose, Reservation},
};
use twofold_proto::error::Error;
use twofold_redis::fault::{Fault, Result};

/// The bytes in one buffer.
const BUFFER_MAX: usize = 1 << 30;
/// The bytes of a connection's buffer that are not counted, so that small requests work when memory is short.
pub(super) const SMALL_BUFFER: usize = 32 << 10;

/// The reservation of one buffer. It stays with the user who began it until it is empty again.
#[derive(Default)]
pub(super) struct BufferMemory(Option<Reservation>);

impl BufferMemory {
    pub fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, Reservation::bytes)
    }

    /// Sets the size, and charges it to `share`. A failure changes nothing.
    #[inline]
    pub fn resize(&mut self, share: &Share, bytes: usize) -> Result<()> {
        if bytes <= self.bytes() {
            self.shrink(self.bytes() - bytes);
            return Ok(());
        }
        self.grow(share, bytes - self.bytes())
    }

    pub fn grow(&mut self, share: &Share, bytes: usize) -> Result<()> {
        if self.bytes() + bytes > BUFFER_MAX {
            return Err(Fault::reply("OOM a buffer of this connection exceeds the limit of 1 GiB"));
        }
        self.0.take_if(|reservation| reservation.bytes() == 0);
        let reservation =
            self.0.get_or_insert_with(|| Reservation::new(share.account(), Purpose::RedisBuffers));
        reservation.grow(bytes).map_err(|refusal| Fault::reply(format!("OOM {}", Error::from(refusal))))
    }

    #[inline]
    pub fn shrink(&mut self, bytes: usize) {
        if let Some(reservation) = &mut self.0 {
            reservation.shrink(bytes);
        }
    }
}

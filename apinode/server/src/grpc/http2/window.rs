//! Flow control of requests.

use super::{
    Violation,
    frame::{self, kind},
};

/// The bytes that a client may still send on a stream or a connection.
#[derive(Debug)]
pub(super) struct Window {
    /// As far as the client has been informed.
    open: u32,
    /// Bytes that have been consumed, and not yet returned to the client.
    released: u32,
}

impl Window {
    pub fn new(bytes: u32) -> Window {
        Window { open: bytes, released: 0 }
    }

    /// Accounts for a DATA frame. A call of [`Window::release`] must follow.
    pub fn fill(&mut self, bytes: usize) -> Result<(), Violation> {
        let open = self.open.checked_sub(bytes as u32);
        self.open = open.ok_or(Violation::flow_control("data exceeds the window"))?;
        Ok(())
    }

    /// Accounts for consumed bytes. They are returned once they are as many as the client has left, so that updates are rare, yet
    /// data that nobody reads cannot delay them for ever.
    pub fn release(&mut self, bytes: usize, stream: u32, out: &mut Vec<u8>) {
        self.released += bytes as u32;
        if self.released >= self.open.max(1) {
            frame::put(kind::WINDOW_UPDATE, 0, stream, &self.released.to_be_bytes(), out);
            self.open += std::mem::take(&mut self.released);
        }
    }
}

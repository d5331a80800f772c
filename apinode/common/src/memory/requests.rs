//! The memory of incoming requests. A large request waits for it unread, so that flow control slows its client down.

use std::{io, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::{Account, Connection, Purpose, Refusal, Reservation};

/// Requests of up to this many bytes are not counted, so that they stay fast and work when memory is short.
pub const SMALL_REQUEST: usize = 64 << 10;
/// How long a request waits for memory. The clients that have stopped meanwhile count as stalled well before that.
const WAIT_MAX: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Calls [`Reservation::resize_request`] until it succeeds, or for `WAIT_MAX`.
pub async fn reserve_request(reservation: &mut Reservation, bytes: usize) -> Result<(), Refusal> {
    let mut deadline = None;
    loop {
        match reservation.resize_request(bytes) {
            Err(Refusal::Node(..)) if Instant::now() < *deadline.get_or_insert(Instant::now() + WAIT_MAX) => {
                sleep(RETRY_INTERVAL).await
            }
            result => return result,
        }
    }
}

/// The memory of the SQL or memcached request that a connection is receiving.
#[derive(Debug, Default)]
pub struct PartialRequest(Option<Reservation>);

impl PartialRequest {
    /// Charges the connection's input buffers, which have this capacity, before more is read into them.
    #[inline]
    pub async fn resize(&mut self, account: &Arc<Account>, bytes: usize) -> Result<(), Refusal> {
        if bytes <= SMALL_REQUEST {
            self.clear();
            return Ok(());
        }
        let reservation = self.0.get_or_insert_with(|| Reservation::new(account, Purpose::PartialRequests));
        if reservation.resize_request(bytes).is_ok() {
            return Ok(());
        }
        // Boxed, so that the tasks of idle connections stay small.
        Box::pin(reserve_request(reservation, bytes)).await
    }

    /// Gives back the memory of the request.
    #[inline]
    pub fn clear(&mut self) {
        self.0 = None;
    }

    /// Waits for the client, which can stall if the request holds memory. `read` returns the number of bytes read.
    #[inline]
    pub async fn receive(
        &self,
        connection: &Connection,
        read: impl Future<Output = io::Result<usize>>,
    ) -> io::Result<usize> {
        match self.0 {
            None => read.await,
            Some(_) => {
                Box::pin(connection.await_request(read)).await?.inspect(|bytes| connection.received(*bytes))
            }
        }
    }
}

//! Server-side cursors. As in MySQL, the statement runs to its end and its rows wait for COM_STMT_FETCH, so an open cursor holds no
//! locks and the connection can run other statements.

use std::{collections::VecDeque, sync::Arc};

use twofold_expr::budget::Kept;
use twofold_sql_accounts::account::Grants;
use twofold_sql_wire::packet::Packets;

/// The rows that the client has not fetched, as payloads of the binary protocol.
#[derive(Debug)]
pub struct Cursor {
    rows: VecDeque<Box<[u8]>>,
    memory: Kept,
    /// The grants under which the rows were read; set when the statement ends.
    pub grants: Arc<Grants>,
}

/// The memory of one row, with the allocator's overhead and its slot in the queue.
fn size(row: &[u8]) -> usize {
    row.len() + 48
}

impl Cursor {
    /// An empty cursor that charges its rows to this reservation.
    pub fn new(memory: Kept) -> Cursor {
        Cursor { rows: VecDeque::new(), memory, grants: Arc::default() }
    }

    /// Appends a row; `false` if there is no memory to spare for it.
    pub fn push(&mut self, row: Vec<u8>) -> bool {
        let fits = self.memory.more_to_spare(size(&row));
        if fits {
            self.rows.push_back(row.into());
        }
        fits
    }

    /// Discards all rows.
    pub fn clear(&mut self) {
        *self = Cursor::new(self.memory.another());
    }

    /// Moves the next row to the output; `false` if there is none.
    pub fn put_next(&mut self, packets: &mut Packets) -> bool {
        let Some(row) = self.rows.pop_front() else { return false };
        self.memory.less(size(&row));
        if self.rows.len() < self.rows.capacity() / 4 {
            self.rows.shrink_to_fit();
        }
        packets.put(|out| out.extend_from_slice(&row));
        true
    }
}

//! The current row, and the rows that delimit its partition, its peers and its frames.

use std::cmp::Ordering;

use twofold_expr::{error::SqlError, value::Datum};
use twofold_sql_bind::tree::{FrameBound, Order, Window};

use super::buffer::{Boundary, Buffer};
use crate::Env;

/// Why a value of the current row was not computed.
pub(super) enum Stall {
    /// It depends on rows that have not arrived.
    NeedsInput,
    Failed(SqlError),
}

impl From<SqlError> for Stall {
    fn from(error: SqlError) -> Stall {
        Stall::Failed(error)
    }
}

/// An end of a frame.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    /// The first row in it.
    Start,
    /// The first row after it.
    End,
}

/// Positions are row numbers in the buffer. Searches keep their progress, so each row is examined once despite stalls.
pub(super) struct Partition<'e> {
    pub buffer: Buffer<'e>,
    pub current: u64,
    /// The first row of the partition.
    pub start: u64,
    /// The first peer of the current row.
    pub peers_start: u64,
    /// The number of groups of peers up to the current row's.
    pub peer_groups: u64,
    /// The row after the last one that [`Partition::enter_row`] has seen.
    entered: u64,
    /// The row after the last one that is known to be in the partition.
    known_end: u64,
    /// The row after the last one that is known to be a peer.
    known_peers_end: u64,
}

impl<'e> Partition<'e> {
    pub fn new(buffer: Buffer<'e>) -> Partition<'e> {
        Partition {
            buffer,
            current: 0,
            start: 0,
            peers_start: 0,
            peer_groups: 0,
            entered: 0,
            known_end: 0,
            known_peers_end: 0,
        }
    }

    /// Updates the positions after `current` has advanced.
    pub async fn enter_row(&mut self, env: &mut Env<'_>) -> Result<(), SqlError> {
        if self.entered > self.current {
            return Ok(());
        }
        let boundary = self.buffer.boundary(env, self.current).await?;
        if boundary == Boundary::Partition {
            (self.start, self.peer_groups) = (self.current, 0);
        }
        if boundary != Boundary::None {
            self.peers_start = self.current;
            self.peer_groups += 1;
        }
        self.entered = self.current + 1;
        self.known_end = self.known_end.max(self.entered);
        self.known_peers_end = self.known_peers_end.max(self.entered);
        Ok(())
    }

    /// The boundary before a row. The end of the input is that of a partition.
    async fn boundary(&mut self, env: &mut Env<'_>, row: u64) -> Result<Boundary, Stall> {
        match self.buffer.is_complete {
            _ if row < self.buffer.len => Ok(self.buffer.boundary(env, row).await?),
            true => Ok(Boundary::Partition),
            false => Err(Stall::NeedsInput),
        }
    }

    /// Moves a position into the range from the partition's first row to the row after its last.
    async fn clamp(&mut self, env: &mut Env<'_>, row: u64) -> Result<u64, Stall> {
        while self.known_end < row && self.boundary(env, self.known_end).await? != Boundary::Partition {
            self.known_end += 1;
        }
        Ok(row.clamp(self.start, self.known_end))
    }

    /// Whether a row that is not before the partition is in it.
    pub async fn contains(&mut self, env: &mut Env<'_>, row: u64) -> Result<bool, Stall> {
        Ok(self.clamp(env, row.saturating_add(1)).await? > row)
    }

    /// The number of rows in the partition.
    pub async fn len(&mut self, env: &mut Env<'_>) -> Result<u64, Stall> {
        Ok(self.clamp(env, u64::MAX).await? - self.start)
    }

    /// The row after the current row's last peer.
    pub async fn peers_end(&mut self, env: &mut Env<'_>) -> Result<u64, Stall> {
        while self.boundary(env, self.known_peers_end).await? == Boundary::None {
            self.known_peers_end += 1;
        }
        self.known_end = self.known_end.max(self.known_peers_end);
        Ok(self.known_peers_end)
    }

    /// Moves `position` from one end of the previous row's frame to the same end of the current row's.
    pub async fn seek(
        &mut self,
        env: &mut Env<'_>,
        window: &Window,
        side: Side,
        position: &mut u64,
    ) -> Result<(), Stall> {
        let bound = if side == Side::Start { &window.frame.start } else { &window.frame.end };
        *position = match (bound, side) {
            (FrameBound::Unbounded, Side::Start) => self.start,
            (FrameBound::Unbounded, Side::End) => self.clamp(env, u64::MAX).await?,
            (FrameBound::Rows(offset), _) => {
                let row = (self.current + u64::from(side == Side::End)).saturating_add_signed(*offset);
                self.clamp(env, row).await?
            }
            (FrameBound::Range { value, preceding, monotonic }, _)
                if let [order] = &window.order[..]
                    && !self.buffer.evaluate(env, &order.expr, self.current).await?.is_null() =>
            {
                let value = self.buffer.evaluate(env, value, self.current).await?;
                let limit = Limit { order, value, preceding: *preceding, side };
                *position = self.start.max(*position);
                while !monotonic
                    && *position > self.start
                    && !limit.follows(env, &mut self.buffer, *position - 1).await?
                {
                    *position -= 1;
                }
                while self.contains(env, *position).await?
                    && limit.follows(env, &mut self.buffer, *position).await?
                {
                    *position += 1;
                }
                *position
            }
            (_, Side::Start) => self.peers_start,
            (_, Side::End) => self.peers_end(env).await?,
        };
        Ok(())
    }
}

/// A [`FrameBound::Range`] for the current row.
struct Limit<'w> {
    order: &'w Order,
    value: Datum,
    preceding: bool,
    side: Side,
}

impl Limit<'_> {
    /// Whether this end of the frame comes after a row.
    async fn follows(&self, env: &mut Env<'_>, buffer: &mut Buffer<'_>, row: u64) -> Result<bool, SqlError> {
        let key = buffer.evaluate(env, &self.order.expr, row).await?;
        let order = match (key.is_null(), self.value.is_null()) {
            (true, _) => Ordering::Less,
            // The value has overflowed, so it is beyond every key.
            (false, true) => return Ok(!self.preceding),
            (false, false) => key.sort_order(&self.value),
        };
        let order = if self.order.descending { order.reverse() } else { order };
        Ok(order.is_lt() || order.is_eq() && self.side == Side::End)
    }
}

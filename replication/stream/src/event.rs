//! The items of the stream, and their encoding in backups and between clusters.

use std::{fmt, str::FromStr};

use twofold_proto::{
    catalog::delta::CatalogDelta,
    error::{Error, ErrorCode},
    ids::Epoch,
    time::ClusterTime,
    wire::{Malformed, Reader, Writer},
};

/// The point in a cluster's history after a durable epoch. Its text form is a resume token.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Position {
    /// The cluster's [identity](twofold_proto::message::Catalog::identity).
    pub cluster: u64,
    /// The last epoch before the point.
    pub epoch: Epoch,
    /// The version of the catalog at the point.
    pub catalog: u64,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fields = format!("{:016x}-{:x}-{:x}", self.cluster, self.epoch.0, self.catalog);
        write!(f, "{fields}-{:08x}", crc32fast::hash(fields.as_bytes()))
    }
}

impl FromStr for Position {
    type Err = Error;

    fn from_str(text: &str) -> Result<Position, Error> {
        let mut numbers = text.split('-').map(|field| u64::from_str_radix(field, 16).unwrap_or(0));
        let [cluster, epoch, catalog] = std::array::from_fn(|_| numbers.next().unwrap_or(0));
        let position = Position { cluster, epoch: Epoch(epoch), catalog };
        let invalid = || Error::new(ErrorCode::Malformed, "invalid resume token");
        (position.to_string() == text).then_some(position).ok_or_else(invalid)
    }
}

/// An item of the stream. Epochs never decrease, and each `time` is a cluster time by which its epoch was complete.
///
/// Rows are encoded as [row changes](twofold_proto::operation::change), and fit the catalog that the preceding `Schema` events describe.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// The catalog changes at the start of an epoch. A stream's first event is the whole catalog at its start, with time 0.
    Schema {
        /// The epoch.
        epoch: Epoch,
        /// Its time.
        time: ClusterTime,
        /// The change.
        delta: Box<CatalogDelta>,
    },
    /// Existing rows of one partition. They precede all `Changes` of their keys. A deletion stands for a tombstone.
    Copy(Vec<u8>),
    /// Committed changes, in commit order for each key. An epoch can take several events. If a node fails during an epoch of
    /// more than 8 MiB, its changes are sent again from the start.
    Changes {
        /// The epoch.
        epoch: Epoch,
        /// Its time.
        time: ClusterTime,
        /// The changes.
        rows: Vec<u8>,
    },
    /// The preceding events add up to the state at this position. None is sent while a copy is incomplete.
    Checkpoint {
        /// Where to resume.
        position: Position,
        /// The time of its epoch.
        time: ClusterTime,
        /// Whether later events have been read already. A consumer can wait for them before it flushes.
        has_more: bool,
    },
    /// Only between active-active sites: the sender has durably applied the writes of its peers up to a time.
    Applied {
        /// Bit n is set for the sender and for each peer with the site number n.
        sites: u16,
        /// The earliest time among them.
        time: ClusterTime,
    },
}

impl Event {
    /// The epoch and time of a schema change, of row changes or of a checkpoint.
    pub fn moment(&self) -> Option<(Epoch, ClusterTime)> {
        match *self {
            Event::Schema { epoch, time, .. } | Event::Changes { epoch, time, .. } => Some((epoch, time)),
            Event::Checkpoint { position, time, .. } => Some((position.epoch, time)),
            Event::Copy(_) | Event::Applied { .. } => None,
        }
    }

    /// Appends the event, which takes at most 24 MiB. This is a stored format.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut put = |kind: u8, numbers: &[u64], block: Option<&[u8]>| {
            out.put_u8(kind);
            numbers.iter().for_each(|&number| out.put_u64(number));
            block.into_iter().for_each(|block| out.put_block(block));
        };
        match self {
            Event::Schema { epoch, time, delta } => put(1, &[epoch.0, time.0], Some(&delta.to_bytes())),
            Event::Copy(rows) => put(2, &[], Some(rows)),
            Event::Changes { epoch, time, rows } => put(3, &[epoch.0, time.0], Some(rows)),
            Event::Checkpoint { position: Position { cluster, epoch, catalog }, time, has_more } => {
                put(4, &[*cluster, epoch.0, *catalog, time.0, (*has_more).into()], None);
            }
            Event::Applied { sites, time } => put(5, &[(*sites).into(), time.0], None),
        }
    }

    /// Reads one event.
    pub fn parse(reader: &mut Reader<'_>) -> Result<Event, Malformed> {
        Ok(match reader.u8()? {
            1 => Event::Schema {
                epoch: Epoch(reader.u64()?),
                time: ClusterTime(reader.u64()?),
                delta: Box::new(CatalogDelta::parse(reader.block()?)?),
            },
            2 => Event::Copy(reader.block()?.to_vec()),
            3 => Event::Changes {
                epoch: Epoch(reader.u64()?),
                time: ClusterTime(reader.u64()?),
                rows: reader.block()?.to_vec(),
            },
            4 => Event::Checkpoint {
                position: Position {
                    cluster: reader.u64()?,
                    epoch: Epoch(reader.u64()?),
                    catalog: reader.u64()?,
                },
                time: ClusterTime(reader.u64()?),
                has_more: reader.u64()? != 0,
            },
            5 => Event::Applied { sites: reader.u64()? as u16, time: ClusterTime(reader.u64()?) },
            _ => return Err(Malformed("stream event")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_or_truncated_token_is_refused() {
        let position = Position { cluster: 0xfeed, epoch: Epoch::new(2, 900), catalog: 31 };
        let token = position.to_string();
        assert_eq!(token.parse(), Ok(position));
        for at in 0..token.len() {
            let other = if &token[at..=at] == "1" { "2" } else { "1" };
            assert!([&token[..at], other, &token[at + 1..]].concat().parse::<Position>().is_err(), "{at}");
            assert!(token[..at].parse::<Position>().is_err(), "{at}");
        }
    }
}

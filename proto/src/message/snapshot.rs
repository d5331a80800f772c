//! Snapshots. See `docs/internals/snapshots.md`.

use serde::{Deserialize, Serialize};

use crate::{
    error::Error,
    ids::{Epoch, TableSet, ViewNumber},
    message::Kind,
    partition_set::PartitionSet,
    time::ClusterTime,
    wire::{Malformed, Reader, Writer},
};

/// Makes a worker retain the row versions that are replaced from now on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PinReq {
    /// Identifies the pin among the client's.
    pub pin: u64,
    /// The view whose workers the client asks.
    pub view: ViewNumber,
    /// The version of the client's catalog. A worker with an older one would take the client's newest tables for later ones.
    pub catalog: u64,
    /// The tables that the snapshot may read.
    pub tables: TableSet,
}

/// The answer to a [`PinReq`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PinConf {
    /// The pin.
    pub pin: u64,
    /// The worker's state, or why it has not set the pin.
    pub result: Result<Pinned, Error>,
}

/// A worker's state when it set a pin.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Pinned {
    /// No write set that it has seen has a later stamp or commit epoch.
    pub newest: Epoch,
    /// The epoch with which it stamps write sets.
    pub epoch: Epoch,
    /// Its cluster time.
    pub time: ClusterTime,
}

/// Fixes the moment of a snapshot. The worker never stamps a write set with that epoch again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SealReq {
    /// The pin.
    pub pin: u64,
    /// The snapshot contains the commits up to this epoch.
    pub epoch: Epoch,
    /// The time by which its rows expire.
    pub time: ClusterTime,
    /// Whether the client wants a `SealConf`.
    pub confirm: bool,
}

/// The program of a `ScanReq` in a snapshot that returns, instead of rows, the keys that have changed since the snapshot. It
/// returns at least those that have changed up to the sealed epoch `through`.
pub fn changes_program(through: Epoch) -> Vec<u8> {
    // The body of a read that declares no parts cannot continue, so this is no other program.
    [&[0][..], &through.0.to_le_bytes()].concat()
}

/// The epoch in a [`changes_program`]; `None` for other programs.
pub fn changes_through(program: &[u8]) -> Option<Epoch> {
    Some(Epoch(u64::from_le_bytes(program.strip_prefix(&[0])?.try_into().ok()?)))
}

/// An optimistic snapshot, which has no pin. It precedes the message in a [`SnapshotReq`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Optimistic {
    /// A read fails if it meets a commit of a later epoch.
    pub epoch: Epoch,
    /// It also fails if a row expires between this time and the worker's.
    pub time: ClusterTime,
    /// The view that the worker must have.
    pub view: ViewNumber,
    /// The version of the catalog that it must have.
    pub catalog: u64,
}

impl Optimistic {
    /// The [`SnapshotReq::pin`] of such a snapshot. No client gives a pin this number.
    pub const PIN: u64 = 0;
    /// Its encoded size.
    pub const BYTES: usize = 32;

    /// Appends it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        [self.epoch.0, self.time.0, self.view.0, self.catalog]
            .into_iter()
            .for_each(|field| out.put_u64(field));
    }

    /// Splits a [`SnapshotReq::body`] into the snapshot and the message.
    pub fn split(body: &[u8]) -> Result<(Optimistic, &[u8]), Malformed> {
        let mut reader = Reader::new(body, "SnapshotReq");
        let (epoch, time) = (Epoch(reader.u64()?), ClusterTime(reader.u64()?));
        let (view, catalog) = (ViewNumber(reader.u64()?), reader.u64()?);
        Ok((Optimistic { epoch, time, view, catalog }, reader.rest()))
    }
}

/// A read, or a step of a scan, in a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotReq<'a> {
    /// The pin.
    pub pin: u64,
    /// For a `RangeReq` with a view, the partitions to read. The worker may be their backup.
    pub partitions: Option<PartitionSet>,
    /// `ReadReq`, `ScanReq`, `RangeReq` or `QueryReq`.
    pub kind: Kind,
    /// That message. It is answered as usual.
    pub body: &'a [u8],
}

impl<'a> SnapshotReq<'a> {
    /// Appends everything before the body.
    pub fn encode_head(pin: u64, partitions: Option<&PartitionSet>, kind: Kind, out: &mut Vec<u8>) {
        out.put_u64(pin);
        out.put_u8(u8::from(partitions.is_some()));
        if let Some(partitions) = partitions {
            partitions.encode(out);
        }
        out.put_u8(kind as u8);
    }

    /// Reads the message.
    pub fn parse(body: &'a [u8]) -> Result<SnapshotReq<'a>, Malformed> {
        let mut reader = Reader::new(body, "SnapshotReq");
        let pin = reader.u64()?;
        let partitions = (reader.u8()? != 0).then(|| PartitionSet::parse(&mut reader)).transpose()?;
        Ok(SnapshotReq { pin, partitions, kind: Kind::from_number(reader.u8()?)?, body: reader.rest() })
    }
}

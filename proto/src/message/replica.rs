//! Between a primary and its replicas: write sets, takeover, and the copy of a partition to a syncing replica. See
//! `docs/internals/transactions.md` and `docs/internals/membership.md`.

use serde::{Deserialize, Serialize};

use super::{Coordinator, Outcome, put_transaction, transaction};
use crate::{
    ids::{Endpoint, Epoch, Incarnation, NodeId, PartitionId, TableId, TransactionId, ViewNumber, WorkerId},
    time::ClusterTime,
    wire::{Fixed, Malformed, Reader, Writer},
};

/// Head of a write set; participants and images follow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WriteSetHeader {
    /// The partition.
    pub partition: PartitionId,
    /// The write set's number in it.
    pub number: u64,
    /// The transaction.
    pub transaction: TransactionId,
    /// The session's commit number.
    pub commit_number: u64,
    /// The TC.
    pub coordinator: Coordinator,
    /// The TC's epoch when it sent Prepare.
    pub prepared: Epoch,
    /// The primary's epoch when it stamped the write set.
    pub stamp: Epoch,
    /// A planted refusal: there are no images, and the transaction can't be prepared here any more.
    pub refusal: bool,
    /// How many participants follow, 6 bytes each. The first participant lists all; the others may list only it and themselves.
    pub participants: u16,
    /// How many images follow.
    pub images: u32,
}

impl WriteSetHeader {
    const BYTES: usize = 69;

    /// Appends it; the participants are next.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut fields = Fixed::<{ WriteSetHeader::BYTES }>::new();
        fields.put_u16(self.partition.0);
        fields.put_u64(self.number);
        fields.put_u64(self.transaction.session.0);
        fields.put_u64(self.transaction.number);
        fields.put_u64(self.commit_number);
        fields.put_u16(self.coordinator.endpoint.node.0);
        fields.put_u16(self.coordinator.endpoint.worker.0);
        fields.put_u64(self.coordinator.incarnation.0);
        fields.put_u64(self.prepared.0);
        fields.put_u64(self.stamp.0);
        fields.put_u8(u8::from(self.refusal));
        fields.put_u16(self.participants);
        fields.put_u32(self.images);
        fields.append_to(out);
    }

    /// Reads it; the participants are next.
    #[inline]
    pub fn parse(reader: &mut Reader<'_>) -> Result<WriteSetHeader, Malformed> {
        let reader = &mut reader.fixed::<{ WriteSetHeader::BYTES }>()?;
        Ok(WriteSetHeader {
            partition: PartitionId(reader.u16()?),
            number: reader.u64()?,
            transaction: transaction(reader)?,
            commit_number: reader.u64()?,
            coordinator: Coordinator {
                endpoint: Endpoint::new(NodeId(reader.u16()?), WorkerId(reader.u16()?)),
                incarnation: Incarnation(reader.u64()?),
            },
            prepared: Epoch(reader.u64()?),
            stamp: Epoch(reader.u64()?),
            refusal: reader.u8()? != 0,
            participants: reader.u16()?,
            images: reader.u32()?,
        })
    }
}

/// What a write set does to one key: the row after it, or its absence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Image<'a> {
    /// The table.
    pub table: TableId,
    /// The schema version of `body`.
    pub schema_version: u16,
    /// The tag in the hash index.
    pub tag: u32,
    /// The encoded primary key.
    pub key: &'a [u8],
    /// The row without its key and when it expires (0: never); `None`: deleted.
    pub row: Option<(ClusterTime, &'a [u8])>,
}

impl<'a> Image<'a> {
    /// Bytes of an encoded image beyond its key and its body, at most.
    pub const HEADER_BYTES: usize = 27;
    const BYTES_BEFORE_KEY: usize = 15;
    /// The position of the flags, whose lowest bit is set if there is a row.
    pub(crate) const FLAGS_OFFSET: usize = 10;
    /// The flag of an image that ends with [notes](crate::operation::change).
    pub(crate) const HAS_NOTES: u8 = 2;

    /// Appends it.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut fields = Fixed::<{ Image::BYTES_BEFORE_KEY }>::new();
        fields.put_u32(self.table.0);
        fields.put_u16(self.schema_version);
        fields.put_u32(self.tag);
        fields.put_u8(u8::from(self.row.is_some()));
        fields.put_u32(u32::try_from(self.key.len()).expect("keys are below 4 GiB"));
        fields.append_to(out);
        out.put(self.key);
        if let Some((expiry, body)) = self.row {
            out.put_u64(expiry.0);
            out.put_block(body);
        }
    }

    /// Reads it.
    #[inline]
    pub fn parse(reader: &mut Reader<'a>) -> Result<Image<'a>, Malformed> {
        Image::parse_with_notes(reader).map(|(image, _)| image)
    }

    #[inline]
    pub(crate) fn parse_with_notes(reader: &mut Reader<'a>) -> Result<(Image<'a>, &'a [u8]), Malformed> {
        let mut fields = reader.fixed::<{ Image::BYTES_BEFORE_KEY }>()?;
        let table = TableId(fields.u32()?);
        let schema_version = fields.u16()?;
        let tag = fields.u32()?;
        let flags = fields.u8()?;
        let key = reader.bytes(fields.u32()? as usize)?;
        let row = if flags & 1 != 0 { Some((ClusterTime(reader.u64()?), reader.block()?)) } else { None };
        let notes = if flags & Image::HAS_NOTES != 0 { reader.block()? } else { &[] };
        Ok((Image { table, schema_version, tag, key, row }, notes))
    }
}

/// What became of a write set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DecideOrd {
    /// The partition.
    pub partition: PartitionId,
    /// The write set's number in it.
    pub number: u64,
    /// Its transaction.
    pub transaction: TransactionId,
    /// Commit or abort.
    pub outcome: Outcome,
}

impl DecideOrd {
    /// Appends it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u16(self.partition.0);
        out.put_u64(self.number);
        put_transaction(out, self.transaction);
        match self.outcome {
            Outcome::Committed(epoch) => {
                out.put_u8(1);
                out.put_u64(epoch.0);
            }
            Outcome::Aborted => out.put_u8(0),
        }
    }

    /// Reads it.
    pub fn parse(body: &[u8]) -> Result<DecideOrd, Malformed> {
        let mut reader = Reader::new(body, "DecideOrd");
        let partition = PartitionId(reader.u16()?);
        let number = reader.u64()?;
        let transaction = transaction(&mut reader)?;
        let outcome = match reader.u8()? {
            1 => Outcome::Committed(Epoch(reader.u64()?)),
            0 => Outcome::Aborted,
            _ => return Err(Malformed("DecideOrd")),
        };
        reader.finish()?;
        Ok(DecideOrd { partition, number, transaction, outcome })
    }
}

/// A replica has adopted a view that changed primaries, and serves their partitions no more if it did.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReplicaStateOrd {
    /// The view.
    pub view: ViewNumber,
    /// Each partition whose primary the receiver now is.
    pub partitions: Vec<(PartitionId, ReplicaState)>,
}

/// What a replica knows of a partition's write sets.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ReplicaState {
    /// Those that are open here: number and transaction.
    pub open: Vec<(u64, TransactionId)>,
    /// What became of others lately: of all that may be open at some replica still.
    pub decided: Vec<(u64, TransactionId, Outcome)>,
    /// Whether more is said of the partition in a later message.
    pub goes_on: bool,
}

/// A partition's copy begins, or that goes on: outcomes, in as many messages as they need. Open write sets follow, then
/// rows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CopyBeginOrd {
    /// The partition.
    pub partition: PartitionId,
    /// The number of the newest write set.
    pub number: u64,
    /// The outcomes that somebody may yet ask for.
    pub outcomes: Vec<KeptOutcome>,
    /// The commit numbers up to which sessions have all answers: their outcomes may be missing. With the first message.
    pub marks: Vec<(Incarnation, u64)>,
    /// The newest epoch of which an outcome was forgotten that its session had not confirmed.
    pub forgotten: Epoch,
}

/// What became of a transaction, as a replica keeps it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeptOutcome {
    /// The epoch in which Prepare was sent.
    pub prepared: Epoch,
    /// Number of the write set.
    pub number: u64,
    /// The transaction.
    pub transaction: TransactionId,
    /// The session's commit number.
    pub commit_number: u64,
    /// What became of it.
    pub outcome: Outcome,
}

/// A row that is copied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CopyRow<'a> {
    /// The table.
    pub table: TableId,
    /// The schema version of `body`.
    pub schema_version: u16,
    /// The tag in the hash index.
    pub tag: u32,
    /// The epoch of its last commit.
    pub epoch: Epoch,
    /// Low bits of the write set's number.
    pub number: u32,
    /// When it expires; 0: never.
    pub expiry: ClusterTime,
    /// The encoded primary key.
    pub key: &'a [u8],
    /// The rest.
    pub body: &'a [u8],
}

impl<'a> CopyRow<'a> {
    /// What it does to its key.
    pub fn image(&self) -> Image<'a> {
        let row = Some((self.expiry, self.body));
        Image { table: self.table, schema_version: self.schema_version, tag: self.tag, key: self.key, row }
    }

    /// Appends it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u32(self.table.0);
        out.put_u16(self.schema_version);
        out.put_u32(self.tag);
        out.put_u64(self.epoch.0);
        out.put_u32(self.number);
        out.put_u64(self.expiry.0);
        out.put_block(self.key);
        out.put_block(self.body);
    }

    /// Reads it.
    pub fn parse(reader: &mut Reader<'a>) -> Result<CopyRow<'a>, Malformed> {
        Ok(CopyRow {
            table: TableId(reader.u32()?),
            schema_version: reader.u16()?,
            tag: reader.u32()?,
            epoch: Epoch(reader.u64()?),
            number: reader.u32()?,
            expiry: ClusterTime(reader.u64()?),
            key: reader.block()?,
            body: reader.block()?,
        })
    }
}

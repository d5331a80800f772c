//! Steps of query scans. See `docs/internals/query-scans.md`.

use crate::{
    error::Error,
    ids::{IndexId, PartitionId, TableId},
    limits::{QUERY_ITEMS_MAX, QUERY_PROGRAM_BYTES_MAX},
    message::{operation_ref, put_operation_ref},
    partition_set::PartitionSet,
    placement::KeyHash,
    wire::{Malformed, Reader, Writer},
};

/// The number of hash tags. A [`StepSource::Fragments`] with this limit reads every row.
pub const ALL_TAGS: u64 = 1 << 32;

/// A table at a schema version, and possibly one of its indexes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QueryTarget {
    /// The table.
    pub table: TableId,
    /// The schema version that the program was made for.
    pub schema_version: u32,
    /// The ordered index that is read.
    pub index: Option<IndexId>,
}

/// A range of index entries, borrowed from a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StepRange<'a> {
    /// The inclusive lower bound.
    pub from: &'a [u8],
    /// The exclusive upper bound, if any.
    pub to: Option<&'a [u8]>,
    /// Restricts the range to one partition.
    pub partition: Option<PartitionId>,
}

/// The rows that a step reads, as a list of *items*. Each key and each range is an item; the other sources are one item.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StepSource<'a> {
    /// No rows: the step only counts them.
    Count,
    /// The rows whose hash tag is below this limit, by partition and tag.
    Fragments(u64),
    /// The rows of these primary keys, each with the hash of its distribution key.
    Keys(Vec<(KeyHash, &'a [u8])>),
    /// The rows in these ranges of the target's index.
    Ranges(Vec<StepRange<'a>>),
}

/// One step of a query scan: runs a program on the next committed rows of some partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueryReq<'a> {
    /// Comes back in the answer.
    pub request: u32,
    /// The partitions to read. The worker refuses the step unless it serves them all.
    pub partitions: PartitionSet,
    /// The table, and for [`StepSource::Ranges`] the index.
    pub target: QueryTarget,
    /// The rows.
    pub source: StepSource<'a>,
    /// The position within the first item: empty, or the last answer's cursor.
    pub cursor: &'a [u8],
    /// Limits the step's work, in units of about 10 ns. The worker also has a limit of its own.
    pub effort: u32,
    /// The step may stop after so many result rows; 0 for no limit.
    pub rows: u32,
    /// Whether [`StepSource::Count`] has already reported these rows as examined.
    pub counted: bool,
    /// Identifies the program among the client's.
    pub program_id: u64,
    /// The encoded program. If it is empty, the worker looks for a cached one.
    pub program: &'a [u8],
}

/// The answer to a [`QueryReq`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct QueryConf {
    /// The request's number.
    pub request: u32,
    /// How many of the request's items are finished.
    pub finished: u32,
    /// The position within the next item. Any replica can continue from it.
    pub cursor: Vec<u8>,
    /// The rows that [`StepSource::Count`] has counted in this step.
    pub count: u64,
    /// The program's encoded reply. It is empty if the worker did nothing because the program was not cached.
    pub reply: Vec<u8>,
}

/// The refusal of a [`QueryReq`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueryRef {
    /// The request's number.
    pub request: u32,
    /// The table that the error concerns, which may be a joined one. The client compares it with its catalog to learn
    /// whether the query or the worker is out of date.
    pub target: QueryTarget,
    /// The reason.
    pub error: Error,
}

impl QueryTarget {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_u32(self.table.0);
        out.put_u32(self.schema_version);
        put_option(out, self.index, |out, index| out.put_u32(index.0));
    }

    fn parse(reader: &mut Reader<'_>) -> Result<QueryTarget, Malformed> {
        let (table, schema_version) = (TableId(reader.u32()?), reader.u32()?);
        Ok(QueryTarget { table, schema_version, index: option(reader, Reader::u32)?.map(IndexId) })
    }
}

impl<'a> StepSource<'a> {
    /// The number of items.
    pub fn items(&self) -> usize {
        match self {
            StepSource::Count | StepSource::Fragments(_) => 1,
            StepSource::Keys(keys) => keys.len(),
            StepSource::Ranges(ranges) => ranges.len(),
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            StepSource::Count => out.put_u8(0),
            StepSource::Fragments(tags) => {
                out.put_u8(1);
                out.put_u64(*tags);
            }
            StepSource::Keys(keys) => {
                out.put_u8(2);
                out.put_u32(keys.len() as u32);
                for (hash, key) in keys {
                    out.put(&hash.0);
                    put_short(out, key);
                }
            }
            StepSource::Ranges(ranges) => {
                out.put_u8(3);
                out.put_u32(ranges.len() as u32);
                for range in ranges {
                    put_short(out, range.from);
                    put_option(out, range.to, put_short);
                    put_option(out, range.partition, |out, partition| out.put_u16(partition.0));
                }
            }
        }
    }

    fn parse(reader: &mut Reader<'a>) -> Result<StepSource<'a>, Malformed> {
        let key = |reader: &mut Reader<'a>| Ok((KeyHash(reader.array()?), short(reader)?));
        let range = |reader: &mut Reader<'a>| {
            let (from, to) = (short(reader)?, option(reader, short)?);
            Ok(StepRange { from, to, partition: option(reader, Reader::u16)?.map(PartitionId) })
        };
        match reader.u8()? {
            0 => Ok(StepSource::Count),
            1 => Ok(StepSource::Fragments(reader.u64()?)),
            2 => items(reader, key).map(StepSource::Keys),
            3 => items(reader, range).map(StepSource::Ranges),
            _ => Err(Malformed("QueryReq: source")),
        }
    }
}

impl<'a> QueryReq<'a> {
    /// Appends the message.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u32(self.request);
        self.encode_unnumbered(out);
    }

    /// Appends everything after the request's number. The partition set comes first.
    pub fn encode_unnumbered(&self, out: &mut Vec<u8>) {
        self.partitions.encode(out);
        self.target.encode(out);
        self.source.encode(out);
        out.put_block(self.cursor);
        out.put_u32(self.effort);
        out.put_u32(self.rows);
        out.put_u8(u8::from(self.counted));
        out.put_u64(self.program_id);
        out.put_block(self.program);
    }

    /// Reads the message.
    pub fn parse(body: &'a [u8]) -> Result<QueryReq<'a>, Malformed> {
        let mut reader = Reader::new(body, "QueryReq");
        let step = QueryReq {
            request: reader.u32()?,
            partitions: PartitionSet::parse(&mut reader)?,
            target: QueryTarget::parse(&mut reader)?,
            source: StepSource::parse(&mut reader)?,
            cursor: reader.block()?,
            effort: reader.u32()?,
            rows: reader.u32()?,
            counted: reader.u8()? != 0,
            program_id: reader.u64()?,
            program: reader.block()?,
        };
        reader.finish()?;
        let is_valid = matches!(step.source, StepSource::Ranges(_)) == step.target.index.is_some()
            && !step.partitions.is_empty()
            && step.program.len() <= QUERY_PROGRAM_BYTES_MAX;
        if is_valid { Ok(step) } else { Err(Malformed("QueryReq")) }
    }
}

impl QueryConf {
    /// Appends the message.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u32(self.request);
        out.put_u32(self.finished);
        out.put_block(&self.cursor);
        out.put_u64(self.count);
        out.put(&self.reply);
    }

    /// Reads the message.
    pub fn parse(body: &[u8]) -> Result<QueryConf, Malformed> {
        let mut reader = Reader::new(body, "QueryConf");
        Ok(QueryConf {
            request: reader.u32()?,
            finished: reader.u32()?,
            cursor: reader.block()?.to_vec(),
            count: reader.u64()?,
            reply: reader.rest().to_vec(),
        })
    }
}

impl QueryRef {
    /// Appends the message.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.target.encode(out);
        put_operation_ref(out, self.request, &self.error);
    }

    /// Reads the message.
    pub fn parse(body: &[u8]) -> Result<QueryRef, Malformed> {
        let mut reader = Reader::new(body, "QueryRef");
        let target = QueryTarget::parse(&mut reader)?;
        let (request, error) = operation_ref(reader.rest())?;
        Ok(QueryRef { request, target, error })
    }
}

fn put_short(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_varint(bytes.len() as u32);
    out.put(bytes);
}

fn short<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], Malformed> {
    let length = reader.varint()?;
    reader.bytes(length as usize)
}

fn put_option<T>(out: &mut Vec<u8>, value: Option<T>, put: impl FnOnce(&mut Vec<u8>, T)) {
    out.put_u8(u8::from(value.is_some()));
    if let Some(value) = value {
        put(out, value);
    }
}

fn option<'a, T>(
    reader: &mut Reader<'a>,
    read: impl FnOnce(&mut Reader<'a>) -> Result<T, Malformed>,
) -> Result<Option<T>, Malformed> {
    (reader.u8()? != 0).then(|| read(reader)).transpose()
}

fn items<'a, T>(
    reader: &mut Reader<'a>,
    read: impl Fn(&mut Reader<'a>) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    let count = reader.u32()? as usize;
    if count > QUERY_ITEMS_MAX {
        return Err(Malformed("QueryReq: too many keys or ranges"));
    }
    let mut items = Vec::with_capacity(count);
    for _ in 0..count {
        items.push(read(reader)?);
    }
    Ok(items)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorCode;

    const TARGET: QueryTarget = QueryTarget { table: TableId(1), schema_version: 2, index: None };

    fn step(source: StepSource<'_>) -> QueryReq<'_> {
        let index = matches!(source, StepSource::Ranges(_)).then_some(IndexId(3));
        QueryReq {
            request: 7,
            partitions: PartitionSet::all(70),
            target: QueryTarget { index, ..TARGET },
            source,
            cursor: b"cursor",
            effort: 8,
            rows: 9,
            counted: true,
            program_id: 10,
            program: b"program",
        }
    }

    fn encoded(encode: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
        let mut bytes = Vec::new();
        encode(&mut bytes);
        bytes
    }

    #[test]
    fn messages_round_trip() {
        let ranges = vec![
            StepRange { from: b"", to: None, partition: None },
            StepRange { from: &[1; 200], to: Some(b""), partition: Some(PartitionId(4)) },
        ];
        let keys = vec![(KeyHash::of(b"k"), &b"k"[..])];
        for source in
            [StepSource::Count, StepSource::Fragments(5), StepSource::Keys(keys), StepSource::Ranges(ranges)]
        {
            let step = step(source);
            let bytes = encoded(|out| step.encode(out));
            assert_eq!(QueryReq::parse(&bytes), Ok(step));
            (0..bytes.len()).for_each(|cut| assert!(QueryReq::parse(&bytes[..cut]).is_err(), "{cut}"));
        }
        let conf = QueryConf { request: 1, finished: 2, cursor: vec![3], count: 4, reply: vec![5, 6] };
        assert_eq!(QueryConf::parse(&encoded(|out| conf.encode(out))), Ok(conf));
        let refusal = QueryRef { request: 1, target: TARGET, error: Error::new(ErrorCode::Overloaded, "x") };
        assert_eq!(QueryRef::parse(&encoded(|out| refusal.encode(out))), Ok(refusal));
    }

    #[test]
    fn inconsistent_or_oversized_steps_are_malformed() {
        let program = vec![0; QUERY_PROGRAM_BYTES_MAX + 1];
        for step in [
            QueryReq { target: TARGET, ..step(StepSource::Ranges(Vec::new())) },
            QueryReq { partitions: PartitionSet::default(), ..step(StepSource::Count) },
            QueryReq { program: &program, ..step(StepSource::Count) },
            step(StepSource::Keys(vec![(KeyHash::default(), b""); QUERY_ITEMS_MAX + 1])),
        ] {
            assert!(QueryReq::parse(&encoded(|out| step.encode(out))).is_err());
        }
    }
}

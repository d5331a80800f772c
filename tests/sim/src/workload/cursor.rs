//! The way of a scan: partition by partition, or through a range of an index, some rows at a time.

use std::ops::Range;

use twofold_cluster_client::request::{Answer, RangeStep, Request, Results};
use twofold_proto::{
    catalog::schema::Schema,
    error::ErrorClass,
    ids::{IndexId, PartitionId},
    row::index::EntryRange,
};

use super::rows;

/// How far a scan has come.
#[derive(Clone, Debug)]
pub enum Cursor {
    /// Through partitions.
    Rows {
        /// Those that are left.
        partitions: Range<u16>,
        /// Where to go on in the first of them; 0 at its beginning.
        from: u64,
    },
    /// Through an index.
    Entries {
        /// The index.
        index: IndexId,
        /// Only rows of this partition.
        partition: Option<PartitionId>,
        /// What is left of its range.
        range: Option<EntryRange>,
        /// Whether the last row comes first.
        descending: bool,
    },
}

impl Cursor {
    /// Through these partitions.
    pub fn rows(partitions: Range<u16>) -> Cursor {
        Cursor::Rows { partitions, from: 0 }
    }

    /// Through a range of an index, forwards.
    pub fn entries(index: IndexId, range: EntryRange) -> Cursor {
        Cursor::Entries { index, partition: None, range: Some(range), descending: false }
    }

    /// Whether all rows have come.
    pub fn is_through(&self) -> bool {
        match self {
            Cursor::Rows { partitions, .. } => partitions.is_empty(),
            Cursor::Entries { range, .. } => range.is_none(),
        }
    }

    /// Asks for the next rows: so many at most; 0: as many as fit an answer.
    pub fn step(&self, schema: &Schema, rows: u32) -> Request {
        self.run(schema, rows, rows::whole())
    }

    /// Likewise for what this program makes of rows.
    pub fn run(&self, schema: &Schema, rows: u32, program: Vec<u8>) -> Request {
        let (table, schema_version) = (schema.table().id, schema.table().version);
        let deadline = None;
        match self {
            Cursor::Rows { partitions, from } => {
                let (partition, cursor) = (PartitionId(partitions.start), *from);
                Request::ScanStep { table, schema_version, partition, cursor, rows, program, deadline }
            }
            Cursor::Entries { index, partition, range, descending } => Request::RangeStep(RangeStep {
                table,
                schema_version,
                index: *index,
                partition: *partition,
                range: range.clone().expect("there is something left"),
                descending: *descending,
                rows,
                program,
                deadline,
            }),
        }
    }

    /// Takes the answer to a step: the rows, or nothing if it has failed, as it may for the time being.
    pub fn take<'a>(&mut self, answer: &'a Answer) -> Option<&'a Results> {
        match (self, answer) {
            (Cursor::Rows { partitions, from }, Answer::Scan { cursor, rows }) => {
                partitions.start += u16::from(cursor.is_none());
                *from = cursor.unwrap_or_default();
                Some(rows)
            }
            (Cursor::Entries { range, .. }, Answer::Range { rest, rows }) => {
                range.clone_from(rest);
                Some(rows)
            }
            (_, Answer::Failed(failure)) => {
                let class = failure.error.code.class();
                assert_eq!(class, ErrorClass::Temporary, "a scan fails for good: {failure:?}");
                None
            }
            (cursor, other) => panic!("{other:?} answers no step of {cursor:?}"),
        }
    }
}

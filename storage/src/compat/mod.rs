//! Released items that Twofold no longer uses. See "Change an interface" in `docs/internals/development.md`.

use twofold_proto::{
    format::ClusterVersion,
    ids::{PartitionId, TableId},
    index::EntryRange,
    operation::Refusal,
    schema::Schema,
    time::ClusterTime,
};

use crate::{
    disk::manifest::Manifest,
    lock::{Age, LockId, LockTable, Owner},
    range_lock::{RangeId, RangeLocks, Rows},
    store::{RangeStep, ScanStep, Store},
    versions::AsOf,
};

impl LockTable {
    /// Notes that the owner has put a lock that it holds on its list. Returns false if it had done so before.
    #[deprecated(note = "Twofold records positions too")]
    #[inline]
    pub fn list(&mut self, id: LockId, owner: Owner) -> bool {
        self.list_at(id, owner, 0)
    }
}

impl Manifest {
    /// The file in the format of release 0.1.0.
    #[deprecated(note = "use `encode_for`")]
    pub fn encode(&self) -> Vec<u8> {
        self.encode_for(ClusterVersion::V3)
    }
}

impl RangeLocks {
    /// Asks for rows of a table. Says whether the owner has them locked already; else they are to be [granted](Self::grant) once no other
    /// transaction has an undecided write among them.
    #[deprecated(note = "use `request_with`")]
    pub fn request(
        &mut self,
        table: TableId,
        owner: (Owner, Age),
        partition: PartitionId,
        rows: Rows,
    ) -> (RangeId, bool) {
        self.request_with(table, owner, partition, rows, false)
    }
}

impl Store {
    /// One step of a scan over a fragment: appends the results of the rows that the program lets through, each with
    /// its length. Returns where to go on, and how many.
    ///
    /// # Errors
    /// If the program is no Read's body, or does not fit the table.
    #[deprecated(note = "use `scan_as_of`")]
    pub fn scan(
        &self,
        schema: &Schema,
        step: &ScanStep<'_>,
        now: ClusterTime,
        out: &mut Vec<u8>,
    ) -> Result<(Option<u64>, u32), Refusal> {
        self.scan_as_of(AsOf::LATEST, schema, step, now, out)
    }

    /// One step of a scan of an ordered index over the partitions that `serves` names: appends, in the index's order, of each row
    /// that the program lets through its entry and its result, each with its length; groups have an empty entry. Returns what is left
    /// of the range, and how many.
    ///
    /// # Errors
    /// `None` if there is no such index here, or it is not built yet; else as [`Store::scan`].
    #[deprecated(note = "use `scan_range_as_of`")]
    pub fn scan_range(
        &self,
        schema: &Schema,
        step: &RangeStep<'_>,
        serves: impl Fn(PartitionId) -> bool,
        now: ClusterTime,
        out: &mut Vec<u8>,
    ) -> Result<(Option<EntryRange>, u32), Option<Refusal>> {
        self.scan_range_as_of(AsOf::LATEST, schema, step, serves, now, out)
    }
}

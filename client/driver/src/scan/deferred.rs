//! Scanned rows that need [large values](twofold_proto::row::large). A data node returns them as they are stored, and the scan reads
//! them again by key, one at a time, so that it holds at most one such row.

use twofold_cluster_client::request::{Operations, Options, Results};
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    failure::Failure,
    operation::{
        BodyRef, Operation, OperationKind, OperationRef,
        filter::{Comparison, FilterBuilder},
        result::{ResultCode, ResultHead, ResultRef, ReturnedRow},
    },
    row::RowRef,
    wire::{Malformed, Reader},
};

use super::{Step, Steps};

pub(super) fn is_deferred(result: Result<&[u8], &Failure>) -> bool {
    result.is_ok_and(|result| result.first() == Some(&(ResultCode::RowTooBig as u8)))
}

/// The rows of a reply that have not been returned yet.
#[derive(Debug)]
pub(super) struct Rest {
    step: Step,
    next: usize,
}

impl Rest {
    /// Returns the step itself if none of its rows is deferred.
    pub fn new(step: Step) -> Result<Rest, Step> {
        if step.rows.iter().any(is_deferred) { Ok(Rest { step, next: 0 }) } else { Err(step) }
    }
}

/// The read of a deferred row. It finds the row only if it is still at its place in the scanned index, which has these columns.
/// The first schema is the scan's, and the second the newest.
fn read(
    (schema, newest): (&Schema, &Schema),
    program: &[u8],
    indexed: &[u16],
    deferred: &ResultRef<'_>,
) -> Result<Operations, Error> {
    let (Some(key), Some(ReturnedRow::Whole { schema_version, body })) = (deferred.head.key, deferred.before)
    else {
        return Err(Malformed("deferred row").into());
    };
    let mut program = BodyRef::parse(OperationKind::Read, program)?;
    let mut conditions = FilterBuilder::new();
    for &column in indexed {
        let row = RowRef::new(newest, schema_version, key, body)?;
        // All values in parts have the same place in a prefix index.
        if row.reference(column).is_some() {
            continue;
        }
        match row.get(column)? {
            value if value.is_null() => conditions.is_null(column),
            value => conditions.compare(column, Comparison::Equal, &value),
        };
    }
    for condition in program.conditions.conditions() {
        conditions.condition(&condition?);
    }
    program.conditions = conditions.filter();
    let (mut body, mut bytes) = (Vec::new(), Vec::new());
    program.encode(&mut body);
    let Operation { kind, lock, table, schema_version, hash, .. } =
        Operation::new(OperationKind::Read, schema, key.to_vec())?;
    OperationRef { kind, lock, table, schema_version, hash, key, body: &body }.encode(&mut bytes);
    Ok(Operations { bytes, count: 1 })
}

impl Steps {
    /// Returns the next rows of `rest`: those before the next deferred one, or that one alone.
    pub(super) async fn next_of_rest(&mut self, mut rest: Rest) -> Result<Step, Failure> {
        let left = (rest.next..rest.step.rows.len()).map(|index| rest.step.rows.get(index));
        let mut rows = Results::new(0);
        left.take_while(|result| !is_deferred(*result)).flatten().for_each(|result| rows.push(result));
        let mut held = None;
        let taken = rows.len().max(1);
        if rows.is_empty() {
            let deferred = rest.step.rows.get(rest.next).map_err(Failure::clone)?;
            let deferred =
                ResultRef::parse(&mut Reader::new(deferred, "scanned row")).map_err(Error::from)?;
            let index = self.ranges.as_ref().and_then(|ranges| self.schema.index(ranges.index));
            // The row can have a later version of the schema than the scan.
            let newest = self.handle.tables().newest();
            let stored = newest.table(&self.schema.name).ok().filter(|table| table.id == self.schema.id);
            if let Some(table) = stored.filter(|table| self.schema.version < table.oldest_version()) {
                return Err(table.outdated().into());
            }
            let read = read(
                (&self.schema, stored.unwrap_or(&self.schema)),
                &self.program,
                index.map_or(&[], |index| &index.columns),
                &deferred,
            )?;
            let options = Options { deadline: self.deadline, ..Options::default() };
            let found;
            (found, held) = self.handle.execute_admitted(read, options, Ok(None)).await;
            rows = as_scanned(found, &deferred)?;
        }
        rest.next += taken;
        self.rest = Some(rest).filter(|rest| rest.next < rest.step.rows.len());
        Ok(Step { count: rows.len(), rows, held })
    }
}

/// Makes the result of that read a reply of the scan, which is empty if the row no longer qualifies.
fn as_scanned(found: Results, deferred: &ResultRef<'_>) -> Result<Results, Failure> {
    let result = ResultRef::parse(&mut Reader::new(found.get(0).map_err(Failure::clone)?, "result"))
        .map_err(Error::from)?;
    match (result.head.code, result.before) {
        (ResultCode::NotFound | ResultCode::ConditionFalse, _) => Ok(Results::new(0)),
        (ResultCode::Ok, Some(ReturnedRow::Whole { schema_version, body })) => {
            let (mut bytes, mut rows) = (Vec::new(), Results::new(0));
            ResultHead { key: deferred.head.key, ..result.head }.encode(&mut bytes);
            ReturnedRow::encode_whole(schema_version, body, &mut bytes);
            rows.push(&bytes);
            Ok(rows)
        }
        (ResultCode::Ok, _) => Ok(found),
        (code, _) => {
            Err(Error::new(ErrorCode::BadValue, format!("{code} in the scan's filter or projection")).into())
        }
    }
}

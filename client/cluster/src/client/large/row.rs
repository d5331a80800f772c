//! One operation on a row with large values. The job reads the stored row, fetches the values that the operation needs, and
//! evaluates it with the data nodes' code. It then writes the parts of new values, and the whole row.

use std::{cmp::Reverse, sync::Arc};

use twofold_proto::{
    catalog::{constraint::CheckState, schema::Schema},
    error::{Error, ErrorCode},
    failure::Failure,
    ids::{TableId, TableSet, Version},
    limits::{LARGE_ROW_BYTES_MAX, ROW_BYTES_MAX, VALUE_BYTES_MAX},
    message::{CatalogChange, WhenLocked},
    operation::{
        BodyRef, OperationKind, OperationRef, Projection,
        evaluate::{Action, CurrentRow, evaluate, evaluate_with},
        metadata_lock::{Binding, Intent, NameCheck},
        result::{Refusal, ResultCode, ResultRef, ReturnedRow},
    },
    row::{
        RowRef,
        large::{PART_BYTES, REFERENCE_BYTES, Reference, STORED_ROW, parts_table},
    },
    time::{ClusterTime, Duration},
    wire::{Malformed, Reader},
};

use super::job::{Job, Via, unexpected};
use crate::{
    client::calls::Within,
    request::{Answer, End, Operations, Request},
};

/// Parts in one request, which then costs a worker about as much as the largest row.
const PARTS_AT_ONCE: u32 = (ROW_BYTES_MAX / PART_BYTES) as u32;
/// A request fetches no further row once its results have this size.
const RETURNED_BYTES_MAX: usize = VALUE_BYTES_MAX;
/// A row that does not fit is reduced to this size, so that later updates of its other columns fit.
const REDUCED_ROW_BYTES: usize = ROW_BYTES_MAX / 2;
/// How often a job looks for memory or for a newer catalog, and for how long if its caller has no deadline.
const POLL_EVERY: Duration = Duration::from_millis(5);
const MEMORY_WAIT: Duration = Duration::from_secs(60);
const CATALOG_WAIT: Duration = Duration::from_secs(1);

/// A row as its data node has it, except for the values that have been fetched.
pub(super) struct Stored {
    schema_version: u32,
    version: Version,
    expiry: ClusterTime,
    body: Vec<u8>,
    /// The references that fetched values have replaced.
    fetched: Vec<(u16, Reference)>,
}

impl Stored {
    fn parse(result: &[u8]) -> Result<Option<Stored>, Error> {
        let ResultRef { head, before, .. } = ResultRef::parse(&mut Reader::new(result, "result"))?;
        match (head.code, head.version, before) {
            (ResultCode::NotFound, ..) => Ok(None),
            (ResultCode::Ok, Some(version), Some(ReturnedRow::Whole { schema_version, body })) => {
                Ok(Some(Stored {
                    schema_version,
                    version,
                    expiry: head.expiry,
                    body: body.to_vec(),
                    fetched: vec![],
                }))
            }
            _ => Err(Malformed("result: not a stored row").into()),
        }
    }

    fn current<'a>(&'a self, schema: &'a Schema, key: &'a [u8]) -> Result<CurrentRow<'a>, Error> {
        let row = RowRef::new(schema, self.schema_version, key, &self.body)?;
        Ok(CurrentRow {
            row,
            schema_version: self.schema_version,
            version: self.version,
            expiry: self.expiry,
        })
    }
}

/// An operation's result, and its error if that is a refusal.
type Completed = (Vec<u8>, Option<Error>);

fn parts_schema(schema: &Schema) -> Schema {
    let id = schema.parts().expect("the job has waited for the table of parts");
    Schema::new(parts_table(id)).expect("its definition is valid")
}

fn stale(table: TableId) -> Error {
    Error::new(ErrorCode::StaleSchema, format!("the definition of table number {table} has changed"))
}

/// The columns whose values are to be stored in new parts. `kept` keep their references; `before` is the row that is replaced.
fn values_to_move<'a>(
    row: &RowRef<'a>,
    kept: &[(u16, Reference)],
    before: &[(u16, Reference)],
) -> Result<Vec<(u16, &'a [u8])>, Refusal> {
    let mut bytes = row.key().len() + row.body().len();
    let referenced: usize = row.references().map(|(_, reference)| reference.length as usize).sum();
    if bytes + referenced > LARGE_ROW_BYTES_MAX {
        return Err(ResultCode::RowTooBig.into());
    }
    let is_kept = |column: u16| kept.iter().any(|(other, _)| *other == column);
    // A data node refuses a value in the row that has the length of the reference that it replaces.
    let must_move =
        |column: u16, length| before.iter().any(|(at, old)| *at == column && old.length as usize == length);
    let mut values: Vec<_> = row.movable_values().collect();
    values.sort_by_key(|(column, value)| {
        (!is_kept(*column), !must_move(*column, value.len()), Reverse(value.len()))
    });
    let (mut moved, mut goal) = (Vec::new(), ROW_BYTES_MAX);
    for (column, value) in values {
        if !is_kept(column) && !must_move(column, value.len()) {
            if bytes <= goal || value.len() <= REFERENCE_BYTES {
                break;
            }
            goal = REDUCED_ROW_BYTES;
        }
        bytes = bytes + REFERENCE_BYTES - value.len();
        moved.extend((!is_kept(column)).then_some((column, value)));
    }
    if bytes <= ROW_BYTES_MAX { Ok(moved) } else { Err(ResultCode::RowTooBig.into()) }
}

impl Job {
    pub async fn schema(&mut self, id: TableId) -> Option<Arc<Schema>> {
        if let Some(known) = self.schemas.get(&id) {
            return known.clone();
        }
        let catalog = self.port.with(|client| client.catalog.clone()).await;
        let schema = catalog.table_by_id(id).and_then(|table| {
            Some(Arc::new(Schema::new(table.table.clone()).ok()?.with_parts(table.parts).expanded()))
        });
        self.schemas.entry(id).or_insert(schema).clone()
    }

    /// The schema for rows and operations of this version. The catalog can arrive after the first row that needs it.
    async fn schema_of(
        &mut self,
        id: TableId,
        version: u32,
        needs_parts: bool,
    ) -> Result<Arc<Schema>, Error> {
        for _ in 0..CATALOG_WAIT.as_millis() / POLL_EVERY.as_millis() {
            let Some(schema) = self.schema(id).await else { break };
            let schema = if version > schema.version { schema.next().cloned() } else { Some(schema) };
            if let Some(schema) =
                schema.filter(|it| it.version >= version && (!needs_parts || it.parts().is_some()))
            {
                return Ok(schema);
            }
            self.schemas.remove(&id);
            self.port.sleep(POLL_EVERY).await;
        }
        Err(stale(id))
    }

    /// Waits for memory for a value.
    async fn reserve(&mut self, bytes: usize) -> Result<(), Error> {
        let (id, wait) = (self.port.id, self.time_left().await.unwrap_or(MEMORY_WAIT));
        for _ in 0..=wait.as_millis() / POLL_EVERY.as_millis() {
            if self.port.with(move |client| client.reserve_for_job(id, bytes)).await {
                return Ok(());
            }
            self.port.sleep(POLL_EVERY).await;
        }
        Err(Error::new(ErrorCode::Overloaded, "other large values are using this client's memory"))
    }

    /// Adds to the size of the results, unless they have reached their limit before.
    pub fn count(&mut self, bytes: usize) -> Result<(), Error> {
        if self.returned > RETURNED_BYTES_MAX {
            let text =
                format!("the results exceed {RETURNED_BYTES_MAX} bytes; read fewer large values per request");
            return Err(Error::new(ErrorCode::TooLarge, text));
        }
        self.returned += bytes;
        Ok(())
    }

    /// Reads the stored rows of operations, with the locks that those take.
    pub async fn read_stored(
        &mut self,
        operations: &[OperationRef<'_>],
        via: Via,
    ) -> Result<Vec<Option<Stored>>, Failure> {
        self.count(0)?;
        let (mut body, mut bytes, columns) = (Vec::new(), Vec::new(), STORED_ROW.to_le_bytes());
        BodyRef { before: Projection::Columns(&columns), version: true, ..BodyRef::default() }
            .encode(&mut body);
        let mut locking = self.within;
        for operation in operations {
            // This read takes the operation's lock, so its binding or name is checked here.
            let binding = Binding::split(operation.body).0.map(Binding::to_bytes);
            let prefix = binding.or(NameCheck::of(operation.body).map(NameCheck::to_bytes));
            let body = [prefix.as_ref().map_or(&[][..], |prefix| prefix), &body].concat();
            OperationRef { kind: OperationKind::Read, body: &body, ..*operation }.encode(&mut bytes);
            // Only reads skip locked rows.
            if let Within::Locking(options) = &mut locking
                && operation.writes()
                && options.when_locked == WhenLocked::Skip
            {
                options.when_locked = WhenLocked::Fail;
            }
        }
        let results = self.read(Operations { bytes, count: operations.len() as u16 }, via, locking).await?;
        results.iter().map(|result| Ok(Stored::parse(result.map_err(Failure::clone)?)?)).collect()
    }

    /// Like [`Job::read_stored`], for a single operation.
    pub async fn read_one(
        &mut self,
        operation: &OperationRef<'_>,
        via: Via,
    ) -> Result<Option<Stored>, Failure> {
        Ok(self.read_stored(std::slice::from_ref(operation), via).await?.remove(0))
    }

    /// Runs an operation whose row [`Job::read_stored`] has read.
    pub async fn complete(
        &mut self,
        operation: &OperationRef<'_>,
        stored: Option<Stored>,
        via: Via,
    ) -> Result<Completed, Failure> {
        let mut completed = self.try_complete(operation, stored, via).await?;
        if completed.is_none() && !operation.writes() && !matches!(via, Via::Direct(Within::Snapshot(_))) {
            completed = self.read_in_snapshot(operation).await?;
        }
        let lost = || {
            Error::new(
                ErrorCode::Internal,
                format!("a large value of table number {} lacks a part", operation.table),
            )
        };
        let completed = completed.ok_or_else(lost)?;
        self.count(completed.0.len())?;
        Ok(completed)
    }

    /// Repeats a read without a lock whose value was replaced while it was fetched.
    async fn read_in_snapshot(&mut self, operation: &OperationRef<'_>) -> Result<Option<Completed>, Failure> {
        let handle = self.port.id;
        self.port.with(|client| client.counters.large_rereads += 1).await;
        let open =
            Request::OpenSnapshot { handle, tables: TableSet::from_iter([operation.table]), is_exact: false };
        match self.port.request(open, Within::Nothing).await {
            Answer::Snapshot(_) => {}
            other => return Err(unexpected(&other)),
        }
        let read = async {
            let number = self.port.with(move |client| client.snapshots.number(handle)).await?;
            let via = Via::Direct(Within::Snapshot(number));
            let stored = self.read_one(operation, via).await?;
            self.try_complete(operation, stored, via).await
        };
        let completed = read.await;
        self.port.with(move |client| client.close_snapshot(handle)).await;
        completed
    }

    /// Returns `None` if a part is missing.
    async fn try_complete(
        &mut self,
        operation: &OperationRef<'_>,
        mut stored: Option<Stored>,
        via: Via,
    ) -> Result<Option<Completed>, Failure> {
        let (table, key) = (operation.table, operation.key);
        let version = stored.as_ref().map_or(0, |stored| stored.schema_version).max(operation.schema_version);
        let mut schema = self.schema_of(table, version, false).await?;
        if operation.body.len() > ROW_BYTES_MAX {
            self.reserve(operation.body.len()).await?;
        }
        let (mut body, mut result) = (Vec::new(), Vec::new());
        let action = loop {
            if operation.schema_version < schema.oldest_version() {
                return Err(schema.outdated().into());
            }
            result.clear();
            let current = stored.as_ref().map(|stored| stored.current(&schema, key)).transpose()?;
            // The data node has found the row unexpired, and any row is so at time 0.
            let (row, now) = (current.as_ref(), ClusterTime(0));
            let action = match self.evaluator {
                Some(new) => evaluate_with(&*new(), &schema, operation, row, now, &mut body, &mut result),
                None => evaluate(&schema, operation, row, now, &mut body, &mut result),
            };
            let (Err(Refusal { code: ResultCode::RowTooBig, column: needed }), Some(current)) =
                (action, current)
            else {
                break action;
            };
            let is_needed = |(column, _): &(u16, Reference)| needed.is_none_or(|needed| needed == *column);
            let Some((column, reference)) = current.row.references().find(is_needed) else { break action };
            let with_parts = self.schema_of(table, version, true).await?;
            let Some(value) = self.fetch(&with_parts, reference, via).await? else { return Ok(None) };
            let expanded = current.row.with_value(column, &value).map_err(Error::from)?;
            let stored = stored.as_mut().expect("it has a reference");
            stored.fetched.push((column, reference));
            (stored.body, schema) = (expanded, with_parts);
        };
        let mut write = BodyRef::default();
        let mut binding = None;
        let row;
        let kind = match action {
            Err(refusal) => return Ok(Some((result, Some(refusal.error(&schema, Some(key)))))),
            Ok(Action::Nothing) => return Ok(Some((result, None))),
            Ok(Action::Delete) => {
                write.assignments = operation.parse_body().map_err(Error::from)?.assignments;
                OperationKind::Delete
            }
            Ok(Action::Put { expiry }) => {
                row = self.store_values(&schema, key, &body, stored.as_ref()).await?;
                binding = self.check_constraints(&schema, key, body, via).await?;
                (write.row, write.expiry) = (Some(&row[..]), Some(expiry));
                OperationKind::Write
            }
        };
        let mut body = Vec::from_iter(binding.into_iter().flat_map(Binding::to_bytes));
        write.encode(&mut body);
        let write = OperationRef { kind, schema_version: schema.version, body: &body, ..*operation };
        match self.write_row(&write).await {
            Ok(cascaded) => {
                result.extend(cascaded);
                Ok(Some((result, None)))
            }
            // A data node cannot add columns to a row with references.
            Err(failure)
                if failure.error.code == ErrorCode::RowTooLarge && self.is_outdated(&schema).await =>
            {
                Err(stale(table).into())
            }
            Err(failure) => Err(failure),
        }
    }

    /// Tests a new row against its table's CHECK constraints, since a data node cannot read values in parts. Returns the binding that
    /// tells the data node so.
    async fn check_constraints(
        &mut self,
        schema: &Schema,
        key: &[u8],
        mut body: Vec<u8>,
        via: Via,
    ) -> Result<Option<Binding>, Failure> {
        let Some(evaluator) = self.evaluator else { return Ok(None) };
        let catalog = self.port.with(|client| client.catalog.clone()).await;
        // After a dropped column, they number columns differently, and the write is refused.
        let table = catalog.table_by_id(schema.id).filter(|table| table.oldest_version() <= schema.version);
        let checks = table.map_or(&[][..], |table| &table.constraints.checks);
        if checks.is_empty() {
            return Ok(None);
        }
        for check in checks.iter().filter(|check| check.state != CheckState::NotEnforced) {
            loop {
                let row = RowRef::new(schema, schema.version, key, &body).map_err(Error::from)?;
                let Some(result) = evaluator().check(check, &row) else { return Ok(None) };
                // It may have failed for lack of a value that the write has not changed.
                let Some((column, reference)) = row.references().next().filter(|_| result.is_err()) else {
                    break result?;
                };
                let with_parts = self.schema_of(schema.id, schema.version, true).await?;
                let Some(value) = self.fetch(&with_parts, reference, via).await? else { return Ok(None) };
                body = row.with_value(column, &value).map_err(Error::from)?;
            }
        }
        Ok(Some(Binding {
            catalog: catalog.version,
            holds_table: true,
            intent: Intent::Checked,
            ..Binding::default()
        }))
    }

    async fn is_outdated(&mut self, schema: &Schema) -> bool {
        self.schemas.remove(&schema.id);
        self.schema(schema.id)
            .await
            .is_none_or(|newest| newest.version > schema.version || newest.next().is_some())
    }

    /// Reads a value. Returns `None` if a part is missing.
    async fn fetch(
        &mut self,
        schema: &Schema,
        reference: Reference,
        via: Via,
    ) -> Result<Option<Vec<u8>>, Failure> {
        self.reserve(reference.length as usize).await?;
        let (parts, mut value) = (parts_schema(schema), Vec::with_capacity(reference.length as usize));
        for first in (0..reference.parts()).step_by(PARTS_AT_ONCE as usize) {
            let indexes = first..reference.parts().min(first + PARTS_AT_ONCE);
            let reads = Operations::encode(indexes.map(|index| reference.read(&parts, index)));
            for result in self.read(reads, via, Within::Nothing).await?.iter() {
                let result = ResultRef::parse(&mut Reader::new(result.map_err(Failure::clone)?, "part"));
                let Some(part) = result.map_err(Error::from)?.before else { return Ok(None) };
                let data = part.values().next().and_then(Result::ok);
                value.extend_from_slice(data.as_ref().and_then(|data| data.as_bytes()).unwrap_or_default());
            }
        }
        Ok(Some(value).filter(|value| value.len() == reference.length as usize))
    }

    /// Writes the parts of the values that do not fit a new row. Returns its body with their references.
    async fn store_values(
        &mut self,
        schema: &Schema,
        key: &[u8],
        body: &[u8],
        stored: Option<&Stored>,
    ) -> Result<Vec<u8>, Failure> {
        let row = RowRef::new(schema, schema.version, key, body).map_err(Error::from)?;
        let (mut references, mut before) = (Vec::new(), Vec::new());
        if let Some(stored) = stored {
            let old = stored.current(schema, key)?.row;
            for &(column, reference) in &stored.fetched {
                let of_column = |(at, _): &(u16, &[u8])| *at == column;
                if old.movable_values().find(of_column) == row.movable_values().find(of_column) {
                    references.push((column, reference));
                }
            }
            before.extend(old.references().chain(stored.fetched.iter().copied()));
        }
        let moved =
            values_to_move(&row, &references, &before).map_err(|refusal| refusal.error(schema, Some(key)))?;
        if !moved.is_empty() {
            let parts = parts_schema(&*self.with_parts(schema).await?);
            for (column, value) in moved {
                references.push((column, self.write_parts(&parts, value).await?));
            }
        }
        Ok(row.with_references(&references).map_err(Error::from)?)
    }

    /// The schema, after giving it a table of parts if it had none.
    async fn with_parts(&mut self, schema: &Schema) -> Result<Arc<Schema>, Failure> {
        if self.schema_of(schema.id, schema.version, false).await?.parts().is_none() {
            match self
                .port
                .request(Request::Change(CatalogChange::AddParts(schema.id).into()), Within::Nothing)
                .await
            {
                Answer::Catalog(_) => self.schemas.remove(&schema.id),
                // Whatever became of the change, the write has not happened.
                Answer::Failed(failure) if failure.error.code == ErrorCode::OutcomePending => {
                    let text =
                        "a table's first large value needs the management nodes, which did not respond";
                    return Err(Error::new(ErrorCode::NoLeader, text).into());
                }
                other => return Err(unexpected(&other)),
            };
        }
        Ok(self.schema_of(schema.id, schema.version, true).await?)
    }

    async fn write_parts(&mut self, parts: &Schema, value: &[u8]) -> Result<Reference, Failure> {
        let length = value.len() as u32;
        let reference = self.port.with(move |client| {
            client.jobs.references += 1;
            Reference { session: client.setup.incarnation.0, number: client.jobs.references, length }
        });
        let reference = reference.await;
        for (number, some) in value.chunks(PARTS_AT_ONCE as usize * PART_BYTES).enumerate() {
            let indexed = some.chunks(PART_BYTES).zip(number as u32 * PARTS_AT_ONCE..);
            let inserts =
                Operations::encode(indexed.map(|(data, index)| reference.insert(parts, index, data)));
            self.send(inserts, End::Stay, Within::Nothing).await?;
        }
        Ok(reference)
    }
}

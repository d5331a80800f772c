//! Batches of one kind of operation on one typed table. They are encoded straight into the request, and decoded straight from the
//! results, so a row costs no allocation beyond those of its own fields.

use smallvec::SmallVec;
use twofold_client_driver::{
    assemble::{TYPICAL_OPERATION_BYTES, check_bytes, check_count, failure_of},
    handle::{Handle, Held},
    hashing::{self, Unhashed},
};
use twofold_cluster_client::{
    client::LARGE_REQUEST_BYTES_MAX,
    request::{Operations, Results},
};
use twofold_proto::{
    catalog::schema::Schema,
    error::{self, ErrorCode},
    failure::Failure,
    ids::TableId,
    limits::{REQUEST_OPERATIONS_MAX, ROW_BYTES_MAX, TRANSACTION_BYTES_MAX},
    operation::{
        BodyRef, LockMode, OPERATION_HEADER, OperationKind, OperationRef, Projection,
        metadata_lock::NameCheck,
        result::{Refusal, ResultCode, ResultRef, ReturnedRow},
    },
    placement::KeyHash,
    row::{RowRef, key::distribution_hash, value::ValueRef},
    wire::Reader,
};

use super::TypedTable;
use crate::{
    Cluster, Error, Record, Table,
    record::{Source, Values, Window},
    row::malformed_row,
};

impl Cluster {
    /// Reads the rows with these keys in one request, like [`Cluster::batch`]. A result is `None` if there is no such row.
    ///
    /// # Errors
    /// If a key does not fit the table, or there are too many. The failure of a single read is in its place.
    pub async fn read_batch<'v, R: Record>(
        &self,
        table: &TypedTable<R>,
        keys: impl IntoIterator<Item = impl IntoIterator<Item = impl Into<ValueRef<'v>>>>,
    ) -> Result<Vec<Result<Option<R>, Error>>, Error> {
        let handle = self.handle();
        let (request, keys) = table.reads(handle, keys.into_iter())?;
        let (results, _held) = self.run_encoded(handle, &table.table, request).await;
        Ok(table.decode_results(&results, &keys, handle))
    }

    /// Inserts these rows in one request, each as a transaction of its own, like [`Cluster::batch`].
    ///
    /// # Errors
    /// If a record does not fit the table, or there are too many. Nothing is written then. The failure of a single insert is in
    /// its place.
    pub async fn insert_batch<'r, R: Record + 'r>(
        &self,
        table: &TypedTable<R>,
        records: impl IntoIterator<Item = &'r R>,
    ) -> Result<Vec<Result<(), Error>>, Error> {
        let handle = self.handle();
        let request = table.writes(handle, OperationKind::Insert, records.into_iter())?;
        Ok(self.run_writes(handle, &table.table, request).await)
    }

    /// Like [`Cluster::insert_batch`], but replaces the rows that exist.
    ///
    /// # Errors
    /// As [`Cluster::insert_batch`].
    pub async fn write_batch<'r, R: Record + 'r>(
        &self,
        table: &TypedTable<R>,
        records: impl IntoIterator<Item = &'r R>,
    ) -> Result<Vec<Result<(), Error>>, Error> {
        let handle = self.handle();
        let request = table.writes(handle, OperationKind::Write, records.into_iter())?;
        Ok(self.run_writes(handle, &table.table, request).await)
    }

    async fn run_writes(
        &self,
        handle: &Handle,
        table: &Table,
        request: Operations,
    ) -> Vec<Result<(), Error>> {
        let (results, _held) = self.run_encoded(handle, table, request).await;
        let outcome = |result: Result<&[u8], &Failure>| {
            let bytes = result.map_err(|failure| explained(failure, handle, table))?;
            let head = ResultRef::parse(&mut Reader::new(bytes, "result")).map_err(error::Error::from)?.head;
            match head.code {
                ResultCode::Ok => Ok(()),
                code => Err(Refusal { code, column: head.column }.error(&table.0, None).into()),
            }
        };
        results.iter().map(outcome).collect()
    }

    async fn run_encoded(
        &self,
        handle: &Handle,
        table: &Table,
        request: Operations,
    ) -> (Results, Option<Held>) {
        let _permits = self.admit(request.count.into()).await;
        let places = handle.admit(request.count.into()).await;
        handle.execute_following(request, self.options(), places, |_, _| Some(&table.0)).await
    }
}

#[cold]
fn explained(failure: &Failure, handle: &Handle, table: &Table) -> Error {
    let error = Error::from(failure.clone());
    if error.code() == ErrorCode::TableChanged { error.explained(handle, [&table.0]) } else { error }
}

/// Encoded keys, one after the other. A whole row comes back without its key.
struct Keys {
    bytes: Vec<u8>,
    /// The start of each key, and the end of the last.
    bounds: Vec<usize>,
}

impl Keys {
    #[inline]
    fn get(&self, position: usize) -> &[u8] {
        &self.bytes[self.bounds[position]..self.bounds[position + 1]]
    }
}

impl<R: Record> TypedTable<R> {
    fn reads<'v>(
        &self,
        handle: &Handle,
        given: impl Iterator<Item = impl IntoIterator<Item = impl Into<ValueRef<'v>>>>,
    ) -> Result<(Operations, Keys), Failure> {
        let (schema, expected) = (self.schema(), given.size_hint().0);
        let mut request = Request::new(handle, schema, OperationKind::Read, expected)?;
        let columns: Vec<u8> = self.mapping.columns.iter().flat_map(|column| column.to_le_bytes()).collect();
        let before = if self.mapping.reads_whole { Projection::All } else { Projection::Columns(&columns) };
        let (mut body, mut values) = (Vec::new(), SmallVec::<[ValueRef<'v>; 4]>::new());
        BodyRef { before, ..BodyRef::default() }.encode(&mut body);
        let mut keys = Keys {
            bytes: Vec::with_capacity(expected * size_of::<u64>()),
            bounds: Vec::with_capacity(expected + 1),
        };
        keys.bounds.push(0);
        for (position, key) in given.enumerate() {
            let (start, mut key) = (keys.bytes.len(), key.into_iter().map(Into::into).fuse());
            let appended = match (key.next(), key.next()) {
                (Some(only), None) => self.append_key(&[only], &mut keys.bytes),
                (first, second) => {
                    values.clear();
                    values.extend(first.into_iter().chain(second).chain(key));
                    self.append_key(&values, &mut keys.bytes)
                }
            };
            appended.map_err(|error| failure_of(position, error))?;
            let key = &keys.bytes[start..];
            if !(self.mapping.integer_key.is_some() && request.repeat_with(key)) {
                request.push(key, &body).map_err(|error| failure_of(position, error))?;
            }
            keys.bounds.push(keys.bytes.len());
        }
        Ok((request.finish(), keys))
    }

    fn writes<'r>(
        &self,
        handle: &Handle,
        kind: OperationKind,
        records: impl Iterator<Item = &'r R>,
    ) -> Result<Operations, Failure>
    where
        R: 'r,
    {
        let mut request = Request::new(handle, self.schema(), kind, records.size_hint().0)?;
        let mut body = Vec::from(request.name_check.to_bytes());
        let (mut key, mut row, prefix) = (Vec::new(), Vec::new(), body.len());
        for (position, record) in records.enumerate() {
            let pushed = self.encode(record, &mut key, &mut row).and_then(|()| {
                body.truncate(prefix);
                BodyRef { row: Some(&row), ..BodyRef::default() }.encode(&mut body);
                request.push(&key, &body)
            });
            pushed.map_err(|error| failure_of(position, error))?;
        }
        Ok(request.finish())
    }

    fn decode_results(
        &self,
        results: &Results,
        keys: &Keys,
        handle: &Handle,
    ) -> Vec<Result<Option<R>, Error>> {
        let (mut records, mut window) = (Vec::with_capacity(results.len()), [0; size_of::<Window>()]);
        for (position, result) in results.iter().enumerate() {
            let key = keys.get(position);
            match result.ok().and_then(|bytes| self.decode_through(&mut window, key, bytes)) {
                Some(record) => records.push(Ok(Some(record))),
                None => records.push(match result {
                    Ok(bytes) => self.decode_result(key, bytes),
                    Err(failure) => Err(explained(failure, handle, &self.table)),
                }),
            }
        }
        records
    }

    /// Decodes a whole row of the newest layout. Every other result, and every error, is left to [`TypedTable::decode_result`].
    #[inline(always)]
    fn decode_through(&self, window: &mut Window, key: &[u8], bytes: &[u8]) -> Option<R> {
        let (schema, layout) = (self.schema(), self.mapping.window.as_ref()?);
        let (version, body) =
            ResultRef::plain_row(bytes).filter(|(version, _)| *version <= schema.version)?;
        let row = RowRef::new(schema, version, key, body).ok().filter(RowRef::has_newest_layout)?;
        layout.fill(&row, window)?;
        let values = Values::Whole(row, &self.mapping.columns);
        R::decode_window(
            window,
            &layout.offsets,
            &mut Source { body: &[], offsets: &[], values, refused: None },
        )
    }

    #[inline(never)]
    fn decode_result(&self, key: &[u8], bytes: &[u8]) -> Result<Option<R>, Error> {
        let ResultRef { head, before, .. } =
            ResultRef::parse(&mut Reader::new(bytes, "result")).map_err(error::Error::from)?;
        match (head.code, before) {
            (ResultCode::Ok, Some(ReturnedRow::Whole { schema_version, body })) => {
                let row =
                    RowRef::new(self.schema(), schema_version, key, body).map_err(|_| malformed_row())?;
                self.decode_whole(row).map(Some)
            }
            (ResultCode::Ok, Some(ReturnedRow::Values(values))) => {
                self.decode_projected(key, values).map(Some)
            }
            (ResultCode::Ok, None) => Err(malformed_row().into()),
            (ResultCode::NotFound, _) => Ok(None),
            (code, _) => Err(Refusal { code, column: head.column }.error(self.schema(), None).into()),
        }
    }

    #[inline(never)]
    fn decode_projected(&self, key: &[u8], values: &[u8]) -> Result<R, Error> {
        if !self.mapping.reads_whole {
            return self.decode_values(&[], Values::Projected(Reader::new(values, "projected values")));
        }
        // These are the values of all columns, in the table's order.
        let all = (0..self.schema().columns.len() as u16).collect();
        self.decode(&crate::Row::new(&self.table.0, &all, key, &ReturnedRow::Values(values))?)
    }
}

/// A request that is being encoded.
struct Request<'s> {
    schema: &'s Schema,
    /// The table's ID, which a truncation changes.
    table: TableId,
    kind: OperationKind,
    name_check: NameCheck,
    operations: Operations,
    /// `None` if each key is hashed at once.
    unhashed: Option<Unhashed>,
    /// The size of the first operation.
    first_bytes: usize,
    bytes_max: usize,
}

impl<'s> Request<'s> {
    /// `expected` is a lower bound on the number of operations.
    fn new(
        handle: &Handle,
        schema: &'s Schema,
        kind: OperationKind,
        expected: usize,
    ) -> Result<Self, error::Error> {
        check_count(expected)?;
        let tables = handle.tables().newest();
        if kind.writes() {
            tables.check_not_retired(schema)?;
        }
        let table = tables.successor(schema).map_or(schema.id, |present| present.id);
        let operations =
            Operations { bytes: Vec::with_capacity(expected * TYPICAL_OPERATION_BYTES), count: 0 };
        let unhashed = hashing::is_batched(schema).then(|| Unhashed::with_capacity(expected));
        let name_check = NameCheck { catalog: tables.version.number };
        Ok(Request {
            schema,
            table,
            kind,
            name_check,
            operations,
            unhashed,
            first_bytes: 0,
            bytes_max: TRANSACTION_BYTES_MAX,
        })
    }

    #[inline]
    fn push(&mut self, key: &[u8], body: &[u8]) -> Result<(), error::Error> {
        let Request { schema, table, kind, .. } = *self;
        check_count(usize::from(self.operations.count) + 1)?;
        let hash = match &mut self.unhashed {
            Some(unhashed) => {
                unhashed.push(self.operations.bytes.len(), key);
                KeyHash(Default::default())
            }
            None => distribution_hash(schema, key)?,
        };
        let lock = if kind.writes() { LockMode::Exclusive } else { LockMode::None };
        OperationRef { kind, lock, table, schema_version: schema.version, hash, key, body }
            .encode(&mut self.operations.bytes);
        self.operations.count += 1;
        if self.operations.count == 1 {
            self.first_bytes = self.operations.bytes.len();
        }
        if body.len() > ROW_BYTES_MAX && schema.owns_parts() {
            self.bytes_max = LARGE_REQUEST_BYTES_MAX;
        }
        check_bytes(&self.operations, self.bytes_max)
    }

    /// Appends a copy of the first operation with another key of the same length. Returns false if [`Request::push`] must do that.
    #[inline(always)]
    fn repeat_with(&mut self, key: &[u8]) -> bool {
        let Operations { bytes, count } = &mut self.operations;
        let Some(unhashed) =
            self.unhashed.as_mut().filter(|_| (1..REQUEST_OPERATIONS_MAX).contains(&usize::from(*count)))
        else {
            return false;
        };
        let start = bytes.len();
        if start + self.first_bytes > self.bytes_max {
            return false;
        }
        bytes.extend_from_within(..self.first_bytes);
        let place = &mut bytes[start + OPERATION_HEADER..];
        // A copy of constant length needs no call.
        match key.len() {
            4 => place[..4].copy_from_slice(key),
            8 => place[..8].copy_from_slice(key),
            length => place[..length].copy_from_slice(key),
        }
        unhashed.push(start, key);
        *count += 1;
        true
    }

    fn finish(mut self) -> Operations {
        if let Some(unhashed) = self.unhashed {
            unhashed.complete(&mut self.operations.bytes);
        }
        self.operations
    }
}

//! Reads and writes of the rows of system tables, and the transactions of appliers.

use std::time::Duration;

use twofold_cluster_client::request::{
    Answer, Begin, End, Isolation, Locking, Operations, Options, RangeStep, Request, Results, Scope,
    Statement,
};
use twofold_proto::{
    Durability,
    catalog::{Table, schema::Schema},
    error::{Error, ErrorCode},
    ids::Epoch,
    limits::{KEY_BYTES_MAX, ROW_BYTES_MAX},
    message::{CatalogChange, Image, Outcome, Status},
    operation::{
        BodyRef, LockMode, Operation, OperationKind, OperationRef, WHOLE_ROW_BODY,
        result::{ResultRef, ReturnedRow},
    },
    row::{
        RowRef, encode_row,
        index::EntryRange,
        key::{distribution_hash, encode_key},
        value::{Value, ValueRef},
    },
    wire::Reader,
};

use crate::host::{self, Host, Retries, ask, failure, insist, unexpected};

/// The size at which an applier starts another request.
const REQUEST_OPERATIONS: u16 = 4096;
const REQUEST_BYTES: usize = 2 << 20;
/// The deadline of an applier's requests.
const DEADLINE: Duration = Duration::from_secs(30);

/// Checks a definition that came from a catalog or a stream.
///
/// # Errors
/// If it is invalid.
pub fn schema(table: Table) -> Result<Schema, Error> {
    // A worker can write the next version's rows before its catalog says so.
    let table = Table { version: table.newest_version(), ..table };
    Schema::new(table).map_err(|invalid| Error::new(ErrorCode::BadTable, invalid.0))
}

/// The table with the name of `definition`, which is created if it is missing.
///
/// # Errors
/// If it cannot be created.
pub async fn ensure_table(host: &impl Host, definition: Table) -> Result<Schema, Error> {
    let mut retries = Retries::default();
    loop {
        if let Some(table) = host::catalog(host).await?.table(&definition.name) {
            return schema(table.clone());
        }
        if let Answer::Failed(failure) =
            ask(host, Request::Change(CatalogChange::CreateTable(definition.clone()).into())).await
        {
            let is_race = failure.error.code == ErrorCode::TableExists;
            let code = if is_race { ErrorCode::StaleSchema } else { failure.error.code };
            retries.after(host, Error { code, ..failure.error }).await?;
        }
    }
}

/// Inserts or replaces a row.
///
/// # Errors
/// If the values do not fit the table.
pub fn write(schema: &Schema, values: &[ValueRef<'_>]) -> Result<Operation, Error> {
    let (key, body) = encode_row(schema, values).map_err(|refusal| refusal.error(schema, None))?;
    let mut write = Operation::new(OperationKind::Write, schema, key)?;
    write.row = Some(body);
    Ok(write)
}

/// All rows of a small table, in the order of its first index. A missing table has none.
///
/// # Errors
/// If the cluster stays unavailable, or the table has no index.
pub async fn read_all(host: &impl Host, name: &str) -> Result<Vec<Vec<Value>>, Error> {
    let Some(table) = host::catalog(host).await?.table(name).cloned() else { return Ok(Vec::new()) };
    let (schema, mut rest, mut all) = (schema(table)?, Some(EntryRange::default()), Vec::new());
    let no_index = || Error::new(ErrorCode::NoSuchIndex, format!("table `{name}` has lost its index"));
    while let Some(range) = rest {
        let step = RangeStep {
            table: schema.id,
            schema_version: schema.version,
            index: schema.indexes.first().ok_or_else(no_index)?.id,
            partition: None,
            range,
            descending: false,
            rows: 0,
            program: WHOLE_ROW_BODY.to_vec(),
            deadline: None,
        };
        let Answer::Range { rest: next, rows } = insist(host, Request::RangeStep(step)).await? else {
            return Err(unexpected());
        };
        for at in 0..rows.len() {
            let found = result(&rows, at)?;
            all.push(
                whole_row(&schema, found.head.key.unwrap_or_default(), &found)?
                    .ok_or_else(unexpected)?
                    .values()?,
            );
        }
        rest = next;
    }
    Ok(all)
}

/// The row with this primary key, if there is one.
///
/// # Errors
/// If the cluster stays unavailable.
pub async fn read(
    host: &impl Host,
    schema: &Schema,
    key: &[ValueRef<'_>],
) -> Result<Option<Vec<Value>>, Error> {
    let (mut read, mut retries) = (operation(schema, OperationKind::Read, key)?, Retries::default());
    read.before = twofold_proto::operation::Columns::All;
    loop {
        let results = transact(host, std::slice::from_ref(&read)).await?.1;
        match result(&results, 0) {
            Ok(found) => {
                return Ok(whole_row(schema, &read.key, &found)?.map(|row| row.values()).transpose()?);
            }
            Err(error) => retries.after(host, error).await?,
        }
    }
}

/// An operation on the row with this primary key.
///
/// # Errors
/// If the key does not fit the table.
pub fn operation(schema: &Schema, kind: OperationKind, key: &[ValueRef<'_>]) -> Result<Operation, Error> {
    let mut encoded = Vec::new();
    encode_key(schema, key, &mut encoded).map_err(|refusal| refusal.error(schema, None))?;
    Ok(Operation::new(kind, schema, encoded)?)
}

/// Runs operations as one transaction, and repeats it after temporary errors. Returns its epoch and its results, which are empty
/// if only its outcome could be recovered.
///
/// # Errors
/// The first operation that fails.
pub async fn transact(host: &impl Host, operations: &[Operation]) -> Result<(Epoch, Results), Error> {
    let (operations, options) = (Operations::encode(operations), Options { durability: None, ..in_memory() });
    let request = Request::Transaction { operations, isolation: Isolation::ReadCommitted, options };
    settle(host, ask(host, request.clone()).await, &request).await
}

/// Like [`transact`], but it never waits for the disks. It is for work that promises nothing, or whose caller waits later.
///
/// # Errors
/// The first operation that fails.
pub async fn transact_in_memory(
    host: &impl Host,
    operations: &[Operation],
) -> Result<(Epoch, Results), Error> {
    let request = one_shot(Operations::encode(operations));
    settle(host, ask(host, request.clone()).await, &request).await
}

/// A transaction that does not wait for the disks.
pub(crate) fn one_shot(operations: Operations) -> Request {
    Request::Transaction { operations, isolation: Isolation::ReadCommitted, options: in_memory() }
}

/// The options of bulk work. A load waits for the disks at its end, and an applier commits its position with the rows.
pub(crate) fn in_memory() -> Options {
    Options { durability: Some(Durability::Memory), deadline: Some(DEADLINE), ..Options::default() }
}

pub(crate) fn verbatim(request: Request) -> Request {
    Request::Within(Scope::Locking(Locking { is_verbatim: true, ..Locking::default() }), Box::new(request))
}

/// Repeats the transaction that got `answer` until it has committed.
pub(crate) async fn settle(
    host: &impl Host,
    mut answer: Answer,
    request: &Request,
) -> Result<(Epoch, Results), Error> {
    let (mut retries, mut unknown) = (Retries::default(), None);
    loop {
        let error = match answer {
            Answer::Statement { epoch, results, .. } => return Ok((epoch, results)),
            Answer::Status(Status::Decided(Outcome::Committed(epoch))) => {
                return Ok((epoch, Results::default()));
            }
            Answer::Status(status) => {
                unknown = unknown.filter(|_| status == Status::Pending);
                Error::new(ErrorCode::OutcomePending, "a data node did not confirm a commit")
            }
            Answer::Failed(failure) => {
                // An attempt that is still in flight could overwrite later writes.
                unknown =
                    unknown.or(failure.token.filter(|_| failure.error.code == ErrorCode::OutcomePending));
                failure.error
            }
            _ => return Err(unexpected()),
        };
        retries.after(host, error).await?;
        answer = ask(host, unknown.map_or_else(|| request.clone(), Request::Status)).await;
    }
}

pub(crate) fn result(results: &Results, at: usize) -> Result<ResultRef<'_>, Error> {
    if at >= results.len() {
        return Err(Error::new(ErrorCode::PrimaryChanged, "a result was lost in a failover"));
    }
    let bytes = results.get(at).map_err(|failure| failure.error.clone())?;
    Ok(ResultRef::parse(&mut Reader::new(bytes, "result"))?)
}

/// The row in the result of a read of all columns.
pub(crate) fn whole_row<'a>(
    schema: &'a Schema,
    key: &'a [u8],
    read: &ResultRef<'a>,
) -> Result<Option<RowRef<'a>>, Error> {
    match read.before {
        Some(ReturnedRow::Whole { schema_version, body }) => {
            Ok(Some(RowRef::new(schema, schema_version, key, body)?))
        }
        Some(ReturnedRow::Values(_)) => Err(unexpected()),
        None => Ok(None),
    }
}

/// Operations, divided into requests.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub requests: Vec<Operations>,
    body: Vec<u8>,
}

impl Batch {
    /// The buffer to which exactly one more operation must be appended.
    pub fn slot(&mut self) -> &mut Vec<u8> {
        if self
            .requests
            .last()
            .is_none_or(|last| last.count >= REQUEST_OPERATIONS || last.bytes.len() >= REQUEST_BYTES)
        {
            self.requests.push(Operations::default());
        }
        let last = self.requests.last_mut().expect("there is one");
        last.count += 1;
        &mut last.bytes
    }

    /// Adds the verbatim write that stores an image in the table `schema`.
    pub fn put(&mut self, schema: &Schema, image: &Image<'_>) -> Result<(), Error> {
        let (expiry, row) = image.row.unzip();
        if image.key.len() > KEY_BYTES_MAX || row.is_some_and(|row| row.len() > ROW_BYTES_MAX) {
            return Err(Error::new(ErrorCode::Malformed, "the stream has an oversized row"));
        }
        let mut body = std::mem::take(&mut self.body);
        body.clear();
        BodyRef { expiry: expiry.filter(|expiry| expiry.0 != 0), row, ..BodyRef::default() }
            .encode(&mut body);
        let operation = OperationRef {
            kind: if row.is_some() { OperationKind::Write } else { OperationKind::Delete },
            lock: LockMode::Exclusive,
            table: schema.id,
            schema_version: if row.is_some() { image.schema_version.into() } else { 1 },
            hash: distribution_hash(schema, image.key)?,
            key: image.key,
            body: &body,
        };
        operation.encode(self.slot());
        self.body = body;
        Ok(())
    }
}

/// An interactive transaction whose writes are verbatim, and whose commit does not wait for the disks. Dropping it rolls it back.
pub(crate) struct Transaction<H: Host> {
    handle: u64,
    _guard: H::Guard,
    begin: Option<Begin>,
    statements: u32,
}

impl<H: Host> Transaction<H> {
    /// `timestamp` decides whether it wins or loses deadlocks.
    pub fn new(host: &H, timestamp: Option<u64>) -> Transaction<H> {
        let (handle, _guard) = host.new_handle();
        Transaction { handle, _guard, begin: Some(Begin { timestamp, ..Begin::default() }), statements: 0 }
    }

    /// Runs a statement. The epoch is that of the commit, if it commits.
    pub async fn run(
        &mut self,
        host: &H,
        operations: Operations,
        end: End,
    ) -> Result<(Epoch, Results), Error> {
        self.statements += 1;
        let (handle, begin, number) = (self.handle, self.begin.take(), self.statements);
        let statement =
            Statement { handle, begin, number, undo: false, operations, end, options: in_memory() };
        match ask(host, verbatim(Request::Statement(statement))).await {
            Answer::Statement { epoch, results, .. } => Ok((epoch, results)),
            other => Err(failure(other)),
        }
    }

    pub async fn write(&mut self, host: &H, batch: Batch) -> Result<(), Error> {
        for operations in batch.requests {
            self.run(host, operations, End::Stay).await?;
        }
        Ok(())
    }
}

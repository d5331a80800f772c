//! Moves whole values between the data nodes and a transaction.

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::TableId,
    operation::{
        BodyRef, LockMode, OperationKind, OperationRef, ResultCode, ResultRef, ReturnedRow, WHOLE_ROW_BODY,
    },
    placement::KeyHash,
    time::ClusterTime,
    wire::Reader,
};
use twofold_redis::{
    fault::Fault,
    layout,
    operation::{Program, Task, put_command},
    resp::Protocol,
    tree::page,
    value::{OwnedValue, Type, Value, head::Head},
};

use super::{Locked, Name, Transaction};
use crate::{
    redis::{Stop, engine::token, stop::results},
    request::{End, Isolation, Operations, Options, Request},
};

/// The rows and bytes that one request reads or writes, about.
const REQUEST_ROWS: usize = 1024;
const REQUEST_BYTES: usize = 1 << 20;
/// The pages of a larger value are staged, so that no value is too large for a write set.
const UNSTAGED_BYTES_MAX: usize = 64 << 10;

fn push(
    kind: OperationKind,
    table: TableId,
    (key, hash): (&[u8], KeyHash),
    body: &[u8],
    operations: &mut Operations,
) {
    OperationRef { kind, lock: LockMode::None, table, schema_version: 1, hash, key, body }
        .encode(&mut operations.bytes);
    operations.count += 1;
}

fn push_write(
    table: TableId,
    key: (&[u8], KeyHash),
    row: &[u8],
    expiry: Option<u64>,
    operations: &mut Operations,
) {
    let mut body = Vec::with_capacity(row.len() + 16);
    BodyRef { row: Some(row), expiry: expiry.map(ClusterTime), ..BodyRef::default() }.encode(&mut body);
    push(OperationKind::Write, table, key, &body, operations);
}

fn is_full(operations: &Operations) -> bool {
    usize::from(operations.count) >= REQUEST_ROWS || operations.bytes.len() >= REQUEST_BYTES
}

impl Transaction<'_> {
    /// A copy of a key's value. This takes time in proportion to its size.
    pub async fn load(&mut self, db: u8, key: &[u8]) -> Result<OwnedValue, Stop> {
        layout::check_key(key)?;
        self.lock([(db, key, false)]).await?;
        let name = Name::new(db, key);
        match &self.keys[&name].local {
            Some(value) => Ok(value.clone()),
            None => Box::pin(self.read_value(&name)).await,
        }
    }

    /// Replaces a key's value and expiry time. An absent value deletes the key.
    pub async fn store(&mut self, db: u8, key: &[u8], mut value: OwnedValue) -> Result<(), Stop> {
        layout::check_key(key)?;
        self.lock([(db, key, true)]).await?;
        self.hold(value.bytes())?;
        value.reseed(self.engine.random());
        let locked = self.locked(&Name::new(db, key));
        (locked.local, locked.is_changed) = (Some(value), true);
        Ok(())
    }

    pub(super) async fn make_local(&mut self, name: &Name) -> Result<(), Stop> {
        match self.read_value(name).await {
            // Other commands of the batch have run.
            Err(Stop::Fault(fault)) => return Err(self.fail(fault)),
            value => self.locked(name).local = Some(value?),
        }
        Ok(())
    }

    /// The value in the result of [`Task::Fetch`], and its head if it has pages that are still to be read.
    pub(super) fn copy_of<'h>(&self, fetched: &'h [u8]) -> (OwnedValue, Option<Head<'h>>) {
        let (mut value, head) =
            match fetched.split_first_chunk().map(|(expiry, body)| (u64::from_le_bytes(*expiry), body)) {
                Some((expiry, body)) if expiry == 0 || expiry > self.now => (
                    Value::copy_of(body, (expiry != 0).then_some(expiry), self.now),
                    Head::of_body(body).ok(),
                ),
                _ => (Value::empty(self.now), None),
            };
        value.reseed(self.engine.random());
        (value, head.filter(|head| head.generation != 0))
    }

    async fn read_value(&mut self, name: &Name) -> Result<OwnedValue, Stop> {
        let mut operations = Operations::default();
        self.encode(self.program(Task::Fetch), name, LockMode::Shared, &mut operations);
        let fetched = self.statement(operations).await?;
        self.hold(fetched.bytes())?;
        let (mut value, head) = self.copy_of(token(fetched.get(0)?)?);
        let Some(head) = head else { return Ok(value) };
        let (table, mut unread, mut most, mut key) =
            (self.databases[&name.db].pages.id, head.pages()?, REQUEST_ROWS, Vec::new());
        while !unread.is_empty() {
            let (numbers, mut operations) =
                (unread.split_off(unread.len().saturating_sub(most)), Operations::default());
            for &number in &numbers {
                key.clear();
                layout::put_page_key(&name.key, head.generation, number, &mut key);
                push(OperationKind::Read, table, (&key, name.hash), &WHOLE_ROW_BODY, &mut operations);
            }
            let found = match self.statement(operations).await {
                Err(stop) if stop.code() == Some(ErrorCode::TooLarge) && numbers.len() > 1 => {
                    most = numbers.len().div_ceil(4);
                    unread.extend(numbers);
                    continue;
                }
                found => found?,
            };
            self.hold(found.bytes())?;
            for (number, result) in numbers.into_iter().zip(found.iter()) {
                let result = ResultRef::parse(&mut Reader::new(result?, "page"))?;
                let data = match result.before {
                    Some(ReturnedRow::Whole { body, .. }) => layout::parse_page_body(body)?,
                    _ if head.kind == Type::String && result.head.code == ResultCode::NotFound => continue,
                    _ => return Err(Fault::Corrupt.into()),
                };
                value.add_page(number, data.to_vec())?;
                if head.kind != Type::String {
                    unread.extend(page::children(data)?.iter().map(|child| child.page));
                }
            }
        }
        Ok(value)
    }

    /// Writes the changed local values, each as a new generation, and commits.
    pub(super) async fn commit(&mut self) -> Result<(), Stop> {
        let (mut operations, mut row) = (Operations::default(), Vec::new());
        for (name, locked) in std::mem::take(&mut self.keys) {
            let Locked { local: Some(mut value), is_changed: true, .. } = locked else { continue };
            if is_full(&operations) {
                self.statement(std::mem::take(&mut operations)).await?;
            }
            row.clear();
            if value.encode(&mut row)? {
                push_write(
                    self.databases[&name.db].heads.id,
                    (&name.key, name.hash),
                    &row,
                    value.expiry(),
                    &mut operations,
                );
                self.write_pages(&name, value, &mut operations).await?;
            } else {
                // The key may have existed only within this transaction, which WATCH must notice.
                if value.changes() > 0 {
                    put_command("set", &[b""], Protocol::Resp2, &mut row);
                }
                // Unlike a Delete operation, this accepts a missing row.
                put_command("del", &[], Protocol::Resp2, &mut row);
                self.encode(
                    Program { commands: &row, ..self.program(Task::Run) },
                    &name,
                    LockMode::Exclusive,
                    &mut operations,
                );
            }
        }
        if self.handle.is_some() {
            self.submit(operations, End::Commit).await?;
        }
        Ok(())
    }

    /// Adds the pages of a small value to `operations`, and stages those of a large one.
    async fn write_pages(
        &self,
        name: &Name,
        value: OwnedValue,
        operations: &mut Operations,
    ) -> Result<(), Stop> {
        let (table, is_staged) = (self.databases[&name.db].pages.id, value.bytes() > UNSTAGED_BYTES_MAX);
        let (generation, pages) = value.into_pages();
        let (mut staged, mut key, mut row) = (Operations::default(), Vec::new(), Vec::new());
        for (number, data) in pages.into_iter().filter_map(|(number, data)| Some((number, data?))) {
            key.clear();
            row.clear();
            layout::put_page_key(&name.key, generation, number, &mut key);
            layout::put_page_body(&data, &mut row);
            push_write(
                table,
                (&key, name.hash),
                &row,
                None,
                if is_staged { &mut staged } else { operations },
            );
            if is_full(&staged) {
                self.stage(std::mem::take(&mut staged)).await?;
            }
        }
        if staged.count > 0 { self.stage(staged).await } else { Ok(()) }
    }

    /// Commits pages that no head refers to yet. The sweeper leaves them alone while the head is locked, and this
    /// transaction cannot commit if it has lost that lock.
    async fn stage(&self, operations: Operations) -> Result<(), Stop> {
        let (cluster, options, mut probe) =
            (self.engine.cluster(), Options::default(), Operations::default());
        let first = OperationRef::parse(&mut Reader::new(&operations.bytes, "staged pages"))?;
        push(OperationKind::Read, first.table, (first.key, first.hash), &WHOLE_ROW_BODY, &mut probe);
        let staged = async {
            let isolation = Isolation::ReadCommitted;
            results(cluster.submit_unmetered(Request::Transaction { operations, isolation, options }).await)?;
            // A large commit is applied in the background, and the head could overtake it. A read of any of its rows waits for all.
            results(cluster.submit_unmetered(Request::Independent { operations: probe, options }).await)?
                .get(0)?;
            Ok::<(), Stop>(())
        };
        match staged.await {
            Err(stop) if stop.is_in_doubt() => {
                Err(Error::new(ErrorCode::Timeout, "a large value could not be written in time").into())
            }
            result => result,
        }
    }
}

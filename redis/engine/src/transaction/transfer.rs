//! Moves whole values between the data nodes and a transaction.

use twofold_cluster_client::request::{End, Isolation, Operations, Options, Request, Results};
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::TableId,
    operation::{
        BodyRef, LockMode, OperationKind, OperationRef, WHOLE_ROW_BODY,
        result::{ResultRef, ReturnedRow},
    },
    placement::KeyHash,
    time::ClusterTime,
    wire::Reader,
};
use twofold_redis::{
    event::Event,
    fault::Fault,
    layout,
    operation::{self, Program, Task, put_command, put_events},
    resp::Protocol,
    tree::page,
    value::{KeyType, OwnedValue, Value, head::KeyHead},
};

use super::{Locked, Name, Transaction};
use crate::{Stop, engine::token, stop::results};

/// The rows and bytes that one request reads or writes, about.
const REQUEST_ROWS: usize = 1024;
const REQUEST_BYTES: usize = 1 << 20;
/// The pages of a larger value are staged, so that no value is too large for a write set.
const UNSTAGED_BYTES_MAX: usize = 64 << 10;

pub(crate) fn push(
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
    kind: OperationKind,
    table: TableId,
    key: (&[u8], KeyHash),
    row: &[u8],
    expiry: Option<u64>,
    operations: &mut Operations,
) {
    let mut body = Vec::with_capacity(row.len() + 16);
    BodyRef { row: Some(row), expiry: expiry.map(ClusterTime), ..BodyRef::default() }.encode(&mut body);
    push(kind, table, key, &body, operations);
}

/// Appends the operation that writes a page of a key, or deletes it.
fn push_page(
    table: TableId,
    name: &Name,
    (generation, number): (u64, u64),
    data: Option<&[u8]>,
    operations: &mut Operations,
) {
    let (mut key, mut row) =
        (Vec::with_capacity(name.key.len() + 24), Vec::with_capacity(data.map_or(0, <[u8]>::len) + 16));
    layout::put_page_key(&name.key, generation, number, &mut key);
    if let Some(data) = data {
        layout::put_page_body(data, &mut row);
        push_write(OperationKind::Write, table, (&key, name.hash), &row, None, operations);
    } else {
        BodyRef::default().encode(&mut row);
        push(OperationKind::Delete, table, (&key, name.hash), &row, operations);
    }
}

fn is_full(operations: &Operations) -> bool {
    usize::from(operations.count) >= REQUEST_ROWS || operations.bytes.len() >= REQUEST_BYTES
}

/// The expiry time and the body in the result of a read, if the row exists.
pub(crate) fn whole_row(result: &[u8]) -> Result<Option<(u64, &[u8])>, Stop> {
    let result = ResultRef::parse(&mut Reader::new(result, "row"))?;
    Ok(if let Some(ReturnedRow::Whole { body, .. }) = result.before {
        Some((result.head.expiry.0, body))
    } else {
        None
    })
}

/// The expiry time and the body of the head row that the last operation has fetched, if it exists.
fn head_row(fetched: &Results) -> Result<Option<(u64, &[u8])>, Stop> {
    let row = token(fetched.get(fetched.len() - 1)?)?.split_first_chunk();
    Ok(row.map(|(expiry, body)| (u64::from_le_bytes(*expiry), body)))
}

/// Reads all pages of a value, in requests that the caller sends.
pub(crate) struct PageReader<'k> {
    table: TableId,
    key: &'k [u8],
    generation: u64,
    is_string: bool,
    unread: Vec<u64>,
    /// The pages of the latest request, and the size of the next.
    requested: Vec<u64>,
    most: usize,
}

impl<'k> PageReader<'k> {
    pub fn new(table: TableId, key: &'k [u8], head: &KeyHead<'_>) -> Result<PageReader<'k>, Stop> {
        let (generation, is_string, unread) = (head.generation, head.kind == KeyType::String, head.pages()?);
        Ok(PageReader {
            table,
            key,
            generation,
            is_string,
            unread,
            requested: Vec::new(),
            most: REQUEST_ROWS,
        })
    }

    pub fn next_request(&mut self) -> Option<Operations> {
        self.requested = self.unread.split_off(self.unread.len().saturating_sub(self.most));
        let (hash, mut operations, mut key) =
            (self.requested.first().map(|_| KeyHash::of(self.key))?, Operations::default(), Vec::new());
        for &number in &self.requested {
            key.clear();
            layout::put_page_key(self.key, self.generation, number, &mut key);
            push(OperationKind::Read, self.table, (&key, hash), &WHOLE_ROW_BODY, &mut operations);
        }
        Some(operations)
    }

    /// Visits the number and the data of each page that the latest request has found.
    pub fn receive(
        &mut self,
        found: Result<Results, Stop>,
        mut visit: impl FnMut(u64, &[u8]) -> Result<(), Fault>,
    ) -> Result<(), Stop> {
        let is_too_large = match &found {
            Ok(found) => found.iter().any(|result| result.is_err()),
            Err(stop) => stop.code() == Some(ErrorCode::TooLarge),
        };
        if is_too_large && self.requested.len() > 1 {
            self.most = self.requested.len().div_ceil(4);
            self.unread.append(&mut self.requested);
            return Ok(());
        }
        for (&number, result) in self.requested.iter().zip(found?.iter()) {
            let data = match whole_row(result?)? {
                Some((_, body)) => layout::parse_page_body(body)?,
                None if self.is_string => continue,
                None => return Err(Fault::Corrupt.into()),
            };
            visit(number, data)?;
            if !self.is_string {
                self.unread.extend(page::children(data)?.iter().map(|child| child.page));
            }
        }
        Ok(())
    }
}

impl Transaction<'_> {
    /// Replaces a key's value and expiry time. An absent value deletes the key. That has no keyspace event if the key is absent too.
    pub(crate) async fn replace(
        &mut self,
        db: u8,
        key: &[u8],
        mut value: OwnedValue,
        event: Event,
    ) -> Result<(), Stop> {
        layout::check_key(key)?;
        self.lock([(db, key, true)]).await?;
        self.hold(value.bytes())?;
        value.reseed(self.engine.random());
        let locked = self.overwrite(&Name::new(db, key), value.key_type().is_some(), event);
        (locked.local, locked.is_changed) = (Some(value), true);
        Ok(())
    }

    /// Forgets the value of a locked key, and records the events of its replacement.
    fn overwrite(&mut self, name: &Name, will_exist: bool, event: Event) -> &mut Locked {
        let (records_events, locked) = (self.engine.options(name.db).origin.is_some(), self.locked(name));
        let partial = locked.partial.take();
        let was_absent = locked.is_absent() || partial.as_ref().is_some_and(|partial| partial.head.is_none());
        locked.has_existed |= will_exist
            || locked.local.as_ref().is_some_and(|value| value.changes() > 0)
            || partial.as_ref().is_some_and(|partial| partial.is_changed);
        locked.events.extend(partial.into_iter().flat_map(|partial| partial.events));
        if records_events && (will_exist || !was_absent) {
            locked.events.extend(was_absent.then_some(Event::New).into_iter().chain([event]));
        }
        (locked.local, locked.is_changed) = (None, false);
        locked
    }

    /// Copies a value with its expiry time, if there is one. Stored pages are staged as they arrive, so their number does not
    /// affect the memory that this needs.
    pub(crate) async fn copy(
        &mut self,
        from: (u8, &[u8]),
        to: (u8, &[u8]),
        event: Event,
    ) -> Result<bool, Stop> {
        [from.1, to.1].into_iter().try_for_each(layout::check_key)?;
        self.lock([(from.0, from.1, false), (to.0, to.1, true)]).await?;
        let source = Name::new(from.0, from.1);
        let value = match self.state(&source).local.clone() {
            Some(value) => value,
            None => {
                let fetched = self.fetch_head(&source).await?;
                let row = head_row(&fetched)?;
                match (self.copy_of(row), row) {
                    ((_, Some(head)), Some(row)) => {
                        return Box::pin(self.copy_pages(
                            &source,
                            (row, head),
                            &Name::new(to.0, to.1),
                            event,
                        ))
                        .await
                        .map(|()| true);
                    }
                    ((value, _), _) => value,
                }
            }
        };
        if value.key_type().is_none() {
            Ok(false)
        } else {
            self.replace(to.0, to.1, value, event).await.map(|()| true)
        }
    }

    async fn copy_pages(
        &mut self,
        source: &Name,
        ((expiry, body), head): ((u64, &[u8]), KeyHead<'_>),
        target: &Name,
        event: Event,
    ) -> Result<(), Stop> {
        // Only a real lock keeps the sweeper away from staged pages.
        self.lock_names(Default::default()).await?;
        let (table, generation) = (self.databases[&target.db].pages.id, self.engine.random().max(1));
        let (mut pages, mut operations) = (
            PageReader::new(self.databases[&source.db].pages.id, &source.key, &head)?,
            Operations::default(),
        );
        while let Some(request) = pages.next_request() {
            let mut batches = Vec::new();
            pages.receive(self.statement(request).await, |number, data| {
                push_page(table, target, (generation, number), Some(data), &mut operations);
                batches.extend(is_full(&operations).then(|| std::mem::take(&mut operations)));
                Ok(())
            })?;
            batches.extend(
                (operations.bytes.len() > UNSTAGED_BYTES_MAX).then(|| std::mem::take(&mut operations)),
            );
            for batch in batches {
                self.stage(batch).await?;
            }
        }
        let mut row = Vec::new();
        KeyHead::put_with_generation(body, generation, &mut row)?;
        let events = std::mem::take(&mut self.overwrite(target, true, event).events);
        self.write_head(
            target,
            Some((&row, (expiry != 0).then_some(expiry))),
            true,
            &events,
            &mut operations,
        );
        self.locked(target).written += operations.bytes.len();
        // The target's earlier changes are gone, so a failure cannot be left to the command.
        self.statement(operations).await.map(drop).map_err(|stop| self.failure.get_or_insert(stop).clone())
    }

    pub(super) async fn make_local(&mut self, name: &Name) -> Result<(), Stop> {
        match self.read_value(name).await {
            // Other commands of the batch have run.
            Err(Stop::Fault(fault)) => return Err(self.fail(fault)),
            value => self.locked(name).local = Some(value?),
        }
        Ok(())
    }

    /// The value in a head row with this expiry time and body, and its head if it has pages that are still to be read.
    pub(super) fn copy_of<'h>(&self, row: Option<(u64, &'h [u8])>) -> (OwnedValue, Option<KeyHead<'h>>) {
        let (mut value, head) = match row {
            Some((expiry, body)) if expiry == 0 || expiry > self.now => {
                (Value::copy_of(body, (expiry != 0).then_some(expiry), self.now), KeyHead::of_body(body).ok())
            }
            _ => (Value::empty(self.now), None),
        };
        value.reseed(self.engine.random());

        (value, head.filter(|head| head.generation != 0))
    }

    /// An absent key, in which a command can build a value.
    pub(crate) fn new_value(&self) -> OwnedValue {
        self.copy_of(None).0
    }

    /// Writes the changes of a partial value, and reads its [head row](head_row).
    async fn fetch_head(&mut self, name: &Name) -> Result<Results, Stop> {
        let mut operations = Operations::default();
        self.write_partial(name, &mut operations);
        self.encode(self.program(Task::Fetch), name, LockMode::Shared, &mut operations);
        let fetched = self.statement(operations).await?;
        self.forget_partial(name);
        self.hold(fetched.bytes())?;
        Ok(fetched)
    }

    pub(crate) async fn read_value(&mut self, name: &Name) -> Result<OwnedValue, Stop> {
        let fetched = self.fetch_head(name).await?;
        let (mut value, head) = self.copy_of(head_row(&fetched)?);
        let Some(head) = head else { return Ok(value) };
        let mut pages = PageReader::new(self.databases[&name.db].pages.id, &name.key, &head)?;
        while let Some(operations) = pages.next_request() {
            let found = self.statement(operations).await;
            self.hold(found.as_ref().map_or(0, Results::bytes))?;
            pages.receive(found, |number, data| value.add_page(number, data.to_vec()))?;
        }
        Ok(value)
    }

    /// Appends the operations that write the changes of a partial value, if there are any.
    pub(super) fn write_partial(&self, name: &Name, operations: &mut Operations) {
        let Some(partial) = self.state(name).partial.as_ref().filter(|partial| partial.is_changed) else {
            return;
        };
        self.write_head(
            name,
            partial.head.as_ref().map(|(body, expiry)| (&body[..], *expiry)),
            true,
            &partial.events,
            operations,
        );
        for (number, data) in partial.changed_pages() {
            push_page(
                self.databases[&name.db].pages.id,
                name,
                (partial.generation, number),
                data,
                operations,
            );
        }
    }

    /// Drops a partial value whose changes have been written.
    pub(super) fn forget_partial(&mut self, name: &Name) {
        let locked = self.locked(name);
        let changed = locked.partial.take().filter(|partial| partial.is_changed);
        locked.written += changed.map_or(0, |partial| 2 * partial.changed_bytes() + name.key.len() + 64);
    }

    /// Appends the operations that write or delete a head row, and note its keyspace events.
    fn write_head(
        &self,
        name: &Name,
        row: Option<(&[u8], Option<u64>)>,
        has_existed: bool,
        events: &[Event],
        operations: &mut Operations,
    ) {
        let run = |commands: &[u8], operations: &mut Operations| {
            self.encode(
                Program { commands, ..self.program(Task::Run) },
                name,
                LockMode::Exclusive,
                operations,
            );
        };
        let mut commands = Vec::new();
        if let Some((body, expiry)) = row {
            let kind = if self.state(name).is_assumed { OperationKind::Insert } else { OperationKind::Write };
            push_write(
                kind,
                self.databases[&name.db].heads.id,
                (&name.key, name.hash),
                body,
                expiry,
                operations,
            );
        } else {
            // The key may have existed only within this transaction, which WATCH must notice.
            if has_existed {
                put_command("set", &[b""], Protocol::Resp2, &mut commands);
            }
            // Unlike a Delete operation, this accepts a missing row.
            put_command("del", &[], Protocol::Resp2, &mut commands);
            run(&commands, operations);
        }
        if let Some(origin) =
            self.engine.options(name.db).origin.filter(|_| has_existed || !events.is_empty())
        {
            commands.clear();
            operation::Options { origin: Some(origin), ..Default::default() }.encode(&mut commands);
            put_events(events, &mut commands);
            run(&commands, operations);
        }
    }

    /// Writes the changed local values, each as a new generation, and commits.
    pub(super) async fn commit(&mut self) -> Result<(), Stop> {
        self.write_and_commit().await.map_err(|stop| {
            if stop.code() == Some(ErrorCode::DuplicateKey) { self.misjudged() } else { stop }
        })
    }

    async fn write_and_commit(&mut self) -> Result<(), Stop> {
        // Inserting a head row checks its absence without a further request.
        let is_inserted = |name| {
            self.state(name).local.as_ref().is_some_and(|value| {
                value.key_type().is_some() && !value.is_paged() && value.bytes() < UNSTAGED_BYTES_MAX
            })
        };
        if !self.assumed.iter().all(is_inserted) {
            self.lock_names(Default::default()).await?;
        }
        let changed = self.keys.iter().filter(|(_, locked)| locked.has_changes());
        let mut changed: Vec<Name> = changed.map(|(name, _)| name.clone()).collect();
        changed.sort_unstable();
        let (mut operations, mut row) = (Operations::default(), Vec::new());
        for name in &changed {
            if is_full(&operations) {
                self.statement(std::mem::take(&mut operations)).await?;
            }
            self.write_partial(name, &mut operations);
            let locked = self.locked(name);
            let Some(mut value) = locked.local.take().filter(|_| locked.is_changed) else { continue };
            let events = std::mem::take(&mut locked.events);
            let has_existed = locked.has_existed || value.changes() > 0;
            row.clear();
            let head = value.encode(&mut row)?.then(|| (&row[..], value.row_expiry()));
            self.write_head(name, head, head.is_some() || has_existed, &events, &mut operations);
            self.write_pages(name, value, &mut operations).await?;
        }
        if self.handle.is_none() {
            return Ok(());
        }
        let result = self.submit(operations, End::Commit).await.map(drop);
        for name in changed.iter().filter(|_| result.as_ref().err().is_none_or(Stop::is_in_doubt)) {
            self.engine.hooks(name.db).inspect(|hooks| hooks.written(name.db, &name.key, result.is_err()));
        }
        result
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
        let mut staged = Operations::default();
        for (number, data) in pages.into_iter().filter_map(|(number, data)| Some((number, data?))) {
            push_page(
                table,
                name,
                (generation, number),
                Some(&data),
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

//! Turns the changes of commands into pending versions, or into a batched write.

use smallvec::SmallVec;
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    message::Image,
    operation::{OperationRef, change::Notes, evaluate::Action},
    row::RowRef,
    time::ClusterTime,
    wire::{Malformed, Writer, put_block_with},
};
use twofold_redis::{layout, operation::Task, value::head::KeyHead};
use twofold_storage::{
    fragment::row_tag,
    lock::{LockId, LockKey, Mode},
    range_lock::RangeId,
    store::TAG_ROWS_MAX,
};

use super::{
    evaluate::{Changes, rows_of_transaction},
    no_database,
};
use crate::worker::{
    Worker,
    context::{BYTES_PER_UNIT, Context, ROW_WORK},
    participant::{ParticipantState, Progress, Wait},
    write::may_grow,
};

impl Worker {
    /// Evaluates a command operation for a batch, leaving the new row in `scratch`. Also returns the note of its keyspace
    /// events. `None` if it needs a transaction.
    pub(in crate::worker) fn evaluate_for_batch(
        &mut self,
        operation: &OperationRef<'_>,
        key: &LockKey<'_>,
        result: &mut Vec<u8>,
    ) -> Option<(Action, Vec<u8>)> {
        let program = self.redis.program(operation).ok().filter(|program| program.task == Task::Run)?;
        let stored = self.cx.store.row(key.table, key.partition, key.tag, key.key);
        if self.cx.pacing.defers_commands()
            || stored.is_some_and(|row| KeyHead::generation_of(row.body()) != 0)
        {
            return None;
        }
        let mut body = std::mem::take(&mut self.cx.scratch);
        let changes = self.evaluate_commands(&program, key, None, Some(&mut body), result);
        self.cx.scratch = body;
        changes.ok()?.map_or(Some((Action::Nothing, Vec::new())), |changes| {
            changes.pages.is_empty().then_some((changes.head, changes.note))
        })
    }

    /// Runs a command operation of a statement, which has taken the head's lock. If it has to wait, it later runs again.
    pub(in crate::worker) fn run_command(
        &mut self,
        (slot, index): (u32, u16),
        operation: &OperationRef<'_>,
        key: &LockKey<'_>,
        lock: Option<LockId>,
    ) -> Result<Progress, Error> {
        if self.cx.pacing.defers_commands() {
            return Ok(Progress::Waits(Wait::Turn));
        }
        let program = self.redis.program(operation)?;
        let mut body = std::mem::take(&mut self.cx.scratch);
        body.clear();
        let mut results = std::mem::take(self.participant.results_mut(slot));
        let start = results.len();
        results.put_u16(index);
        let changes = put_block_with(&mut results, |out| match program.task {
            Task::Run => self.evaluate_commands(
                &program,
                key,
                Some(slot),
                operation.writes().then_some(&mut body),
                out,
            ),
            Task::Watch => self
                .redis
                .watch(&self.cx, &self.participant, &self.batches, &program, key, out)
                .map(|()| None),
            Task::Fetch => self
                .redis
                .fetch_head(&self.cx, &self.participant, &program, key, Some(slot), out)
                .map(|()| None),
            Task::Await(_) => Err(Malformed("command operation: a transaction cannot wait for a key").into()),
        });
        let wait = if self.cx.store.has_accesses() {
            self.cold.await_statement_rows(&mut self.cx, &self.participant, slot)?
        } else {
            None
        };
        let held_up = match changes?.zip(lock) {
            _ if wait.is_some() => wait.map(Progress::Waits),
            Some((changes, lock)) => {
                self.pend_changes((slot, index), operation, (key, lock), &body, &changes)?
            }
            None => {
                self.participant.unbar(slot);
                self.participant.wake(&mut self.cx);
                None
            }
        };
        if held_up.is_some() {
            results.truncate(start);
        }
        (*self.participant.results_mut(slot), self.cx.scratch) = (results, body);
        Ok(held_up.unwrap_or(Progress::Done))
    }

    /// Locks all changed pages, and only then adds the pending versions. Returns why the operation cannot go on yet, if so.
    pub(super) fn pend_changes(
        &mut self,
        (slot, index): (u32, u16),
        operation: &OperationRef<'_>,
        (key, lock): (&LockKey<'_>, LockId),
        body: &[u8],
        changes: &Changes,
    ) -> Result<Option<Progress>, Error> {
        let database = self.redis.database(key.table).ok_or_else(|| no_database(key.table))?;
        let (heads, pages) = (database.heads.clone(), database.pages.clone());
        if pages.is_closed() {
            self.check_closed(slot, &pages, operation)?;
        }
        let head = if let Action::Put { expiry } = changes.head { Some((expiry, body)) } else { None };
        let mut barring = Vec::new();
        let replaced = inspect_write(
            &self.cx,
            &self.participant,
            slot,
            &heads,
            key,
            head.map(|(_, body)| body),
            &mut barring,
        )?;
        let (mut page_key, mut page_body, mut locks) =
            (Vec::new(), Vec::new(), Vec::with_capacity(changes.pages.len()));
        let (mut old_bytes, mut new_bytes) = (0, body.len());
        for (&number, data) in &changes.pages {
            page_key.clear();
            layout::put_page_key(key.key, changes.generation, number, &mut page_key);
            let page = LockKey {
                table: pages.id,
                tag: row_tag(&pages, &operation.hash, &page_key),
                key: &page_key,
                ..*key
            };
            match self.lock(slot, index, &page, Mode::Exclusive)? {
                Ok(lock) => locks.push(lock),
                Err(progress) => return Ok(Some(progress)),
            }
            // Only range locks need to see the new row, which takes a copy of the page.
            let row =
                page_row(data.as_deref().filter(|_| !self.participant.ranges().is_empty()), &mut page_body);
            old_bytes += inspect_write(&self.cx, &self.participant, slot, &pages, &page, row, &mut barring)?
                .map_or(0, |(bytes, _)| bytes);
            new_bytes += data.as_deref().map_or(0, layout::page_body_bytes);
        }
        if self.participant.has_any_range_locks()
            && let Some(progress) = self.participant.make_way(
                &mut self.cx,
                &mut self.write_sets,
                slot,
                &heads,
                &barring,
                (lock, head.map(|(_, body)| body)),
            )
        {
            return Ok(Some(progress));
        }
        self.participant.note_exclusive(slot, heads.id);
        self.participant.note_exclusive(slot, pages.id);
        // Removing elements must work when memory is full, although merging two pages makes one of them larger.
        let replaced = replaced.map(|(bytes, expiry)| (bytes + old_bytes, expiry));
        let grows = head.is_some_and(|(expiry, _)| may_grow((new_bytes, expiry), replaced));
        self.cx.pacing.charge(locks.len() as u64 * ROW_WORK + (new_bytes / BYTES_PER_UNIT) as u64);
        let headers =
            locks.len() * (Image::HEADER_BYTES + page_key.len()) + Image::HEADER_BYTES + key.key.len();
        let image_bytes = headers + new_bytes + changes.note.len();
        self.participant.reserve_images(slot, key.partition, image_bytes + changes.result_bytes);
        self.pend(slot, lock, 1, head, Notes { key_values: &changes.note, ..Notes::default() }, grows)?;
        for (lock, data) in locks.into_iter().zip(changes.pages.values()) {
            let row = page_row(data.as_deref(), &mut page_body).map(|body| (ClusterTime(0), body));
            self.pend(slot, lock, 1, row, Notes::default(), grows && row.is_some())?;
        }
        Ok(None)
    }
}

fn page_row<'b>(data: Option<&[u8]>, buffer: &'b mut Vec<u8>) -> Option<&'b [u8]> {
    buffer.clear();
    layout::put_page_body(data?, buffer);
    Some(buffer)
}

/// Collects the range locks that bar a write. Returns the size and expiry time of the row that it replaces.
fn inspect_write(
    cx: &Context,
    participant: &ParticipantState,
    slot: u32,
    schema: &Schema,
    key: &LockKey<'_>,
    body: Option<&[u8]>,
    barring: &mut Vec<RangeId>,
) -> Result<Option<(usize, ClusterTime)>, Error> {
    let mut skeleton = Vec::new();
    let old = rows_of_transaction(cx, participant, Some(slot), key).replaced(key, &mut skeleton);
    if old.is_none() && cx.store.is_crowded(key.table, key.partition, key.tag) {
        let text =
            format!("{}: limit reached: {TAG_ROWS_MAX} other keys have the same hash", cx.row_text(key));
        return Err(Error::new(ErrorCode::TooMany, text));
    }
    if !participant.ranges().is_empty() && barring.is_empty() {
        let bodies = old.map(|(.., body)| body).into_iter().chain(body);
        let versions: Result<SmallVec<[_; 2]>, _> =
            bodies.map(|body| RowRef::new(schema, 1, key.key, body)).collect();
        *barring = participant.barring(slot, schema, key.partition, &versions?);
    }
    Ok(old.map(|(bytes, expiry, _)| (bytes, expiry)))
}

//! Pipelines and simple MULTI blocks, in as few requests as their ordering allows.

use std::rc::Rc;

use smallvec::{SmallVec, smallvec};
use twofold_proto::{error::ErrorCode, operation::LockMode, reply::LONG_RESULTS_BYTES_MAX, wire::Reader};
use twofold_redis::{
    operation::{Outcome, Program, RESULT_OVERHEAD, Target, Task},
    resp::{Output, Protocol},
    spec::Command,
};

use super::{
    Engine, Stop,
    batch::{self, Batch, is_divisible, lock_for},
    stop::{Retries, results},
    transaction::{PROGRAM_BYTES_MAX, RESULTS_BYTES},
};
use crate::request::{Isolation, Operations, Options, Request, Results};

/// Pipelined commands that run together, and the keys of a write in one request.
const BATCH_COMMANDS: usize = 256;
/// The keys of a read in one request.
const READ_KEYS_MAX: usize = 8192;
/// A pipeline returns once it has produced this many bytes, so that they can be sent.
const OUTPUT_BYTES: usize = 16 << 20;
/// With this many pipelines running, writes to different keys go one by one. The other pipelines then fill the frames, and
/// single writes cost less than a two-phase commit.
const BUSY_PIPELINES: usize = 64;

impl Engine {
    /// Runs data commands so that they take effect in order, and appends their replies. Returns how many have run.
    ///
    /// # Errors
    /// Only if a write is [in doubt](Stop::is_in_doubt).
    pub async fn run(&self, db: u8, commands: &[Command<'_>], out: &mut Output) -> Result<usize, Stop> {
        let (running, full) = (self.pipelines.clone(), out.bytes.len() + OUTPUT_BYTES);
        let (mut done, mut singly_until) = (0, 0);
        while done < commands.len() && out.bytes.len() < full {
            let is_busy = Rc::strong_count(&running) > BUSY_PIPELINES;
            let count = if done < singly_until { 1 } else { batch_length(&commands[done..], is_busy) };
            let batch = &commands[done..done + count];
            match self.run_atomically(db, batch, count == 1, out).await {
                Ok(()) => {}
                Err(stop) if stop.is_in_doubt() => return Err(stop),
                Err(stop) if count > 1 && stop.is_about_size() => {
                    singly_until = done + count;
                    continue;
                }
                Err(stop) => batch.iter().for_each(|_| out.error(&stop.text())),
            }
            done += count;
        }
        Ok(done)
    }

    /// Runs data commands as one transaction, and appends their replies. After an error, `out` is as it was.
    pub async fn exec(&self, db: u8, commands: &[Command<'_>], out: &mut Output) -> Result<(), Stop> {
        self.run_atomically(db, commands, true, out).await
    }

    /// Uses one request if that is enough, and otherwise an interactive transaction if `may_interact`.
    async fn run_atomically(
        &self,
        db: u8,
        commands: &[Command<'_>],
        may_interact: bool,
        out: &mut Output,
    ) -> Result<(), Stop> {
        if !commands.is_empty() && commands.iter().all(|command| is_divisible(command) == Ok(true)) {
            let (batch, mut retries) = (Batch::new(commands), Retries::default());
            loop {
                match self.run_batch((db, self.database(db).await?.heads.id), &batch, out).await {
                    Ok(()) => return Ok(()),
                    Err(stop) if may_interact && stop.code() == Some(ErrorCode::TooLarge) => break,
                    Err(stop) => retries.after(self.cluster(), stop).await?,
                }
            }
        }
        let start = out.bytes.len();
        let result = Box::pin(self.transact(async |transaction| {
            out.bytes.truncate(start);
            transaction.execute(db, commands, out).await
        }));
        result.await.inspect_err(|_| out.bytes.truncate(start))
    }

    async fn run_batch(&self, target: Target, batch: &Batch<'_>, out: &mut Output) -> Result<(), Stop> {
        let (keys, writes) = (batch.groups().count(), lock_for(&batch.parts) == LockMode::Exclusive);
        let bytes = batch.parts.iter().map(batch::Part::bytes).sum();
        if bytes > PROGRAM_BYTES_MAX || keys > if writes { BATCH_COMMANDS } else { READ_KEYS_MAX } {
            return Err(Stop::overflow());
        }
        if writes && keys == 1 {
            let (first, mut commands) = (&batch.parts[0], Vec::with_capacity(bytes));
            batch::encode(&batch.parts, out.protocol, &mut commands);
            let (results, offset) =
                self.write_key(target, (first.key(), first.hash), commands, batch.parts.len()).await?;
            return answer(batch, |_| Ok(Reader::new(&results.get(0)?[offset..], "replies")), out);
        }
        let reply_limit =
            if writes { LONG_RESULTS_BYTES_MAX } else { RESULTS_BYTES } / keys - RESULT_OVERHEAD;
        let program =
            Program { reply_limit, must_fit: true, ..Program::new(Task::Run, self.cluster().time().0) };
        let (protocol, options) = (out.protocol, Options::default());
        let mut found = None;
        if !writes {
            found = self.read_unlocked(operations(target, batch, program, protocol, false)).await?;
        }
        let found = match found {
            Some(found) => found,
            None => {
                let (operations, isolation) =
                    (operations(target, batch, program, protocol, true), Isolation::ReadCommitted);
                results(self.cluster().submit(Request::Transaction { operations, isolation, options }).await)?
            }
        };
        answer(batch, |group| Outcome::parse(found.get(group)?)?.replies().ok_or_else(Stop::overflow), out)
    }

    /// Reads keys in parallel without locks. Returns `None` unless the results show a single instant.
    ///
    /// They do if every key was last modified in an epoch that was complete before the reads were sent: all keys then had
    /// these values at the time of sending.
    async fn read_unlocked(&self, operations: Operations) -> Result<Option<Results>, Stop> {
        let horizon = self.complete.get();
        let found = results(
            self.cluster().submit(Request::Independent { operations, options: Options::default() }).await,
        )?;
        let mut is_consistent = true;
        for result in found.iter() {
            let Outcome::Read { modified, complete, .. } = Outcome::parse(result?)? else {
                return Err(Stop::overflow());
            };
            self.complete.set(self.complete.get().max(complete));
            is_consistent &= modified <= horizon;
        }
        Ok((is_consistent || found.len() == 1).then_some(found))
    }
}

/// How many of the first commands run together.
fn batch_length(commands: &[Command<'_>], is_busy: bool) -> usize {
    let (mut bytes, mut writes, mut has_one_key) = (0, false, true);
    let joins = |command: &&Command<'_>| {
        bytes += command.args.iter().map(|argument| argument.len() + 16).sum::<usize>();
        writes |= command.spec.writes();
        has_one_key &= command.args.get(1) == commands[0].args.get(1);
        !(is_busy && writes && !has_one_key)
            && bytes <= PROGRAM_BYTES_MAX / 4
            && is_divisible(command) == Ok(true)
    };
    if commands.len() == 1 {
        1
    } else {
        commands.iter().take(BATCH_COMMANDS).take_while(joins).count().max(1)
    }
}

/// One operation for each key of a batch.
fn operations(
    target: Target,
    batch: &Batch<'_>,
    program: Program<'_>,
    protocol: Protocol,
    locks: bool,
) -> Operations {
    let mut operations = Operations { count: 0, bytes: Vec::with_capacity(96 * batch.parts.len()) };
    let mut commands = Vec::with_capacity(64);
    for parts in batch.groups() {
        batch::encode(parts, protocol, &mut commands);
        let lock = if locks { lock_for(parts) } else { LockMode::None };
        Program { commands: &commands, ..program }.encode(
            target,
            (parts[0].key(), parts[0].hash),
            lock,
            &mut operations.bytes,
        );
        operations.count += 1;
    }
    operations
}

fn answer<'r>(
    batch: &Batch<'_>,
    replies_of: impl Fn(usize) -> Result<Reader<'r>, Stop>,
    out: &mut Output,
) -> Result<(), Stop> {
    let mut replies: SmallVec<[&[u8]; 16]> = smallvec![&[][..]; batch.parts.len()];
    for (group, parts) in batch.groups().enumerate() {
        let mut reader = replies_of(group)?;
        for part in parts {
            replies[part.index] = reader.block()?;
        }
    }
    batch.answer(&replies, out);
    Ok(())
}

//! Pipelines and simple MULTI blocks, in as few requests as their ordering allows.

use std::{borrow::Cow, rc::Rc};

use smallvec::{SmallVec, smallvec};
use twofold_cluster_client::request::{Isolation, Operations, Options, Request, Results};
use twofold_proto::{
    error::ErrorCode,
    operation::{LockMode, reply::LONG_RESULTS_BYTES_MAX},
    wire::Reader,
};
use twofold_redis::{
    operation::{self, Assumed, Outcome, Program, RESULT_OVERHEAD, Target, Task},
    resp::{Output, Protocol},
    spec::Command,
};

use super::{
    Engine, Stop,
    batch::{self, Batch, Part, count_reads, is_divisible, lock_for},
    blind::replies_ok,
    multikey::equivalent,
    stop::{Retries, results},
    transaction::{PROGRAM_BYTES_MAX, RESULTS_BYTES},
};

/// Pipelined commands that run together, and the keys of a write in one request.
const BATCH_COMMANDS: usize = 256;
/// The keys of a read in one request.
const READ_KEYS_MAX: usize = 8192;
/// A pipeline returns once it has produced this many bytes, so that they are sent or charged before it waits again.
const OUTPUT_BYTES: usize = 32 << 10;
/// With this many pipelines running, writes to different keys go one by one. The other pipelines then fill the frames, and
/// single writes cost less than a two-phase commit.
const BUSY_PIPELINES: usize = 64;

/// How commands that run together must take effect.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// As one transaction, which may be interactive.
    Atomic,
    /// Likewise, and even a read waits for the writers of its keys.
    Locking,
    /// As one transaction, if that takes one request.
    Pipelined,
}

impl Engine {
    /// Runs data commands so that they take effect in order, and appends their replies. Returns how many have run.
    ///
    /// # Errors
    /// Only if a write is [in doubt](Stop::is_in_doubt).
    pub async fn run(&self, db: u8, commands: &[Command<'_>], out: &mut Output) -> Result<usize, Stop> {
        let (running, full) = (self.pipelines.clone(), out.bytes.len() + OUTPUT_BYTES);
        let (mut done, mut singly_until) = (0, 0);
        while done < commands.len() && out.bytes.len() < full {
            let (rest, is_by_key) = (
                &commands[done..],
                commands.len() > 1 && self.hooks(db).is_some_and(|hooks| hooks.orders_by_key()),
            );
            let is_busy = !is_by_key && Rc::strong_count(&running) > BUSY_PIPELINES;
            let count = if done < singly_until { 1 } else { self.batch_length(rest, is_busy) };
            let batch = &rest[..count];
            let result = match count {
                1 => self.run_atomically(db, batch, Mode::Atomic, out).await,
                _ if is_by_key && batch.iter().all(Command::is_single_key) => {
                    Box::pin(self.run_by_key(db, batch, out)).await
                }
                _ => self.run_atomically(db, batch, Mode::Pipelined, out).await,
            };
            match result {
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
        self.run_atomically(db, commands, Mode::Atomic, out).await
    }

    /// Like [`Engine::exec`], but reads also see the writes that are in progress when they arrive.
    pub async fn exec_locking(&self, db: u8, commands: &[Command<'_>], out: &mut Output) -> Result<(), Stop> {
        self.run_atomically(db, commands, Mode::Locking, out).await
    }

    /// Whether a command can be in a [`Batch`].
    #[inline]
    pub(super) fn can_batch(&self, command: &Command<'_>) -> bool {
        is_divisible(command) == Ok(true)
    }

    /// Uses one request if that is enough, and otherwise an interactive transaction if the mode allows it.
    async fn run_atomically(
        &self,
        db: u8,
        commands: &[Command<'_>],
        mode: Mode,
        out: &mut Output,
    ) -> Result<(), Stop> {
        let single = if let [command] = commands { equivalent(command) } else { None };
        let commands = single.as_ref().map_or(commands, std::slice::from_ref);
        if !commands.is_empty() && commands.iter().all(|command| self.can_batch(command)) {
            let (batch, mut retries) = (Batch::new(self, commands), Retries::default());
            if batch.parts.len() > 1 && commands.iter().all(replies_ok) && self.run_blind(db, &batch).await? {
                commands.iter().for_each(|_| out.ok());
                return Ok(());
            }
            loop {
                match self.run_batch((db, self.database(db).await?.heads.id), &batch, mode, out).await {
                    Ok(()) => return Ok(()),
                    Err(stop) if mode != Mode::Pipelined && stop.code() == Some(ErrorCode::TooLarge) => break,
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

    /// Tries to commit commands that should all reply OK as a blind transaction. Returns false if nothing was done.
    async fn run_blind(&self, db: u8, batch: &Batch<'_>) -> Result<bool, Stop> {
        let is_suitable = (2..=BATCH_COMMANDS).contains(&batch.groups().count())
            && batch.parts.iter().map(Part::bytes).sum::<usize>() <= PROGRAM_BYTES_MAX;
        let Some(database) = self.existing(db).filter(|_| is_suitable && self.blind_backoff.allows_attempt())
        else {
            return Ok(false);
        };
        let program = Program { must_fit: true, ..Program::new(Task::Run, self.cluster().time().0) };
        let options = operation::Options { assumed: Some(Assumed::Ok), ..self.options(db) };
        let operations =
            encode((db, database.heads.id), batch, (program, options), Protocol::Resp2, lock_for);
        match results(self.cluster().submit(Request::BlindTransaction(operations, None)).await) {
            Ok(_) => {
                if let Some(hooks) = self.hooks(db) {
                    batch.groups().for_each(|parts| hooks.written(db, parts[0].key(), false));
                }
                Ok(true)
            }
            Err(stop) if stop.is_in_doubt() => {
                self.report_failure(db, batch, &stop);
                Err(stop)
            }
            Err(_) => {
                self.blind_backoff.record_refusal();
                Ok(false)
            }
        }
    }

    async fn run_batch(
        &self,
        target: Target,
        batch: &Batch<'_>,
        mode: Mode,
        out: &mut Output,
    ) -> Result<(), Stop> {
        let (keys, writes) = (batch.groups().count(), lock_for(&batch.parts) == LockMode::Exclusive);
        let bytes = batch.parts.iter().map(Part::bytes).sum();
        if bytes > PROGRAM_BYTES_MAX || keys > if writes { BATCH_COMMANDS } else { READ_KEYS_MAX } {
            return Err(Stop::overflow());
        }
        if writes && keys == 1 {
            let (first, mut commands) = (&batch.parts[0], Vec::with_capacity(bytes));
            batch::encode(&batch.parts, out.protocol, operation::Options::default(), &mut commands);
            let share = self.write_key(target, (first.key(), first.hash), commands, batch.parts.len()).await;
            let (results, offset) = share.inspect_err(|stop| self.report_failure(target.0, batch, stop))?;
            let result = results.get(0)?;
            self.report(target.0, &batch.parts, Outcome::parse(result)?, false);
            return answer(batch, |_| Ok(Reader::new(&result[offset..], "replies")), out);
        }
        let reply_limit =
            if writes { LONG_RESULTS_BYTES_MAX } else { RESULTS_BYTES } / keys - RESULT_OVERHEAD;
        let program =
            Program { reply_limit, must_fit: true, ..Program::new(Task::Run, self.cluster().time().0) };
        let (program, protocol, options) =
            ((program, self.options(target.0)), out.protocol, Options::default());
        let mut found = None;
        if !writes && mode != Mode::Locking {
            found = self.read_unlocked(encode(target, batch, program, protocol, |_| LockMode::None)).await?;
        }
        let found = match found {
            Some(found) => found,
            None => {
                let (operations, isolation) =
                    (encode(target, batch, program, protocol, lock_for), Isolation::ReadCommitted);
                let answer =
                    self.cluster().submit(Request::Transaction { operations, isolation, options }).await;
                let found = results(answer).and_then(|found| {
                    let failure = found.iter().find_map(Result::err).map(Stop::from);
                    failure.map_or(Ok(found), Err)
                });
                found.inspect_err(|stop| self.report_failure(target.0, batch, stop))?
            }
        };
        let replies_of = |(group, parts)| {
            let outcome = Outcome::parse(found.get(group)?)?;
            self.report(target.0, parts, outcome, true);
            outcome.replies().ok_or_else(Stop::overflow)
        };
        answer(batch, replies_of, out)
    }

    /// Runs single-key commands as a separate autocommit operation for each key, which data nodes can batch.
    async fn run_by_key(&self, db: u8, commands: &[Command<'_>], out: &mut Output) -> Result<(), Stop> {
        let batch = Batch::new(self, commands);
        if batch.groups().nth(1).is_none() {
            return self.run_atomically(db, commands, Mode::Pipelined, out).await;
        }
        let reply_limit = LONG_RESULTS_BYTES_MAX - RESULT_OVERHEAD;
        let (target, program) =
            ((db, self.database(db).await?.heads.id), Program::new(Task::Run, self.cluster().time().0));
        let lock = |parts: &[Part<'_>]| {
            if count_reads(parts) == parts.len() { LockMode::None } else { LockMode::Exclusive }
        };
        let operations = encode(
            target,
            &batch,
            (Program { reply_limit, ..program }, self.options(db)),
            out.protocol,
            lock,
        );
        let found = results(
            self.cluster().submit(Request::Independent { operations, options: Options::default() }).await,
        );
        let (mut replies, mut unfinished, mut doubt) =
            (vec![Cow::Borrowed(&[][..]); commands.len()], Vec::new(), None);
        for (group, parts) in batch.groups().enumerate() {
            let result =
                found.as_ref().map_err(Stop::clone).and_then(|found| Ok(Outcome::parse(found.get(group)?)?));
            match result.map(|outcome| (outcome, outcome.replies())) {
                Ok((outcome, Some(mut reader))) => {
                    self.report(db, parts, outcome, true);
                    parts.iter().try_for_each(|part| {
                        reader.block().map(|reply| replies[part.index] = reply.into())
                    })?;
                }
                Err(stop) if stop.is_in_doubt() => {
                    self.report_failure(db, &batch, &stop);
                    doubt = Some(stop);
                }
                _ => unfinished.extend(parts.iter().map(|part| part.index)),
            }
        }
        doubt.map_or(Ok(()), Err)?;
        for index in unfinished {
            let mut reply = Output::new(out.protocol);
            match self.exec(db, &commands[index..=index], &mut reply).await {
                Err(stop) if stop.is_in_doubt() => return Err(stop),
                result => result.unwrap_or_else(|stop| reply.error(&stop.text())),
            }
            replies[index] = reply.bytes.into();
        }
        batch.answer(&replies, out);
        Ok(())
    }

    /// Tells the hooks about the parts of one key. The misses of a combined write are counted once, by its leader.
    #[inline]
    fn report(&self, db: u8, parts: &[Part<'_>], outcome: Outcome<'_>, is_own: bool) {
        let Some(hooks) = self.hooks(db) else { return };
        let reads = count_reads(parts);
        if reads > 0 {
            hooks.count_reads(reads, if is_own { outcome.misses().into() } else { 0 });
        }
        if matches!(outcome, Outcome::Written { .. }) {
            hooks.written(db, parts[0].key(), false);
        }
    }

    #[cold]
    fn report_failure(&self, db: u8, batch: &Batch<'_>, stop: &Stop) {
        if let Some(hooks) = self.hooks(db).filter(|_| stop.is_in_doubt()) {
            batch
                .parts
                .iter()
                .filter(|part| part.writes)
                .for_each(|part| hooks.written(db, part.key(), true));
        }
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

    /// How many of the first commands run together.
    fn batch_length(&self, commands: &[Command<'_>], is_busy: bool) -> usize {
        let (mut bytes, mut writes, mut has_one_key) = (0, false, true);
        let joins = |command: &&Command<'_>| {
            bytes += command.args.iter().map(|argument| argument.len() + 16).sum::<usize>();
            writes |= command.spec.writes();
            has_one_key &= command.args.get(1) == commands[0].args.get(1);
            !(is_busy && writes && !has_one_key) && bytes <= PROGRAM_BYTES_MAX / 4 && self.can_batch(command)
        };
        if commands.len() == 1 {
            1
        } else {
            commands.iter().take(BATCH_COMMANDS).take_while(joins).count().max(1)
        }
    }
}

/// One operation for each key of a batch.
fn encode(
    target: Target,
    batch: &Batch<'_>,
    (program, options): (Program<'_>, operation::Options),
    protocol: Protocol,
    lock_for: impl Fn(&[Part<'_>]) -> LockMode,
) -> Operations {
    let mut operations = Operations { count: 0, bytes: Vec::with_capacity(96 * batch.parts.len()) };
    let mut commands = Vec::with_capacity(64);
    for parts in batch.groups() {
        batch::encode(parts, protocol, options, &mut commands);
        Program { commands: &commands, ..program }.encode(
            target,
            (parts[0].key(), parts[0].hash),
            lock_for(parts),
            &mut operations.bytes,
        );
        operations.count += 1;
    }
    operations
}

fn answer<'r, 'b, 'c>(
    batch: &'b Batch<'c>,
    replies_of: impl Fn((usize, &'b [Part<'c>])) -> Result<Reader<'r>, Stop>,
    out: &mut Output,
) -> Result<(), Stop> {
    let mut replies: SmallVec<[&[u8]; 16]> = smallvec![&[][..]; batch.parts.len()];
    for (group, parts) in batch.groups().enumerate() {
        let mut reader = replies_of((group, parts))?;
        for part in parts {
            replies[part.index] = reader.block()?;
        }
    }
    batch.answer(&replies, out);
    Ok(())
}

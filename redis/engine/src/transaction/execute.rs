//! Commands in an interactive transaction.

use twofold_cluster_client::request::Operations;
use twofold_proto::{
    error::{Error, ErrorCode},
    limits::TRANSACTION_BYTES_MAX,
    operation::LockMode,
};
use twofold_redis::{
    fault::Fault,
    layout::{self, MEMBER_BYTES_MAX},
    operation::{Outcome, Program, Task},
    resp::{Output, Protocol, Reply},
    spec::{Args, Command},
    value::Limits,
};

use super::{Name, PROGRAM_BYTES_MAX, RESERVED_STEP, RESULTS_BYTES, Transaction};
use crate::{
    Pending, Stop,
    batch::{self, Batch, Part, count_reads, is_divisible, lock_for},
    engine::parse_reply,
    multikey,
};

/// Keys whose commands are sent to their primaries in one statement.
const SENT_KEYS: usize = 128;
/// A value is loaded once this much has been written to it, so that its new head row still fits the partition's write set.
const WRITTEN_MAX: usize = TRANSACTION_BYTES_MAX - (3 << 20);

/// The replies of a batch's parts.
struct Replies {
    protocol: Protocol,
    by_index: Vec<Vec<u8>>,
    /// Their size, with that of the output before them.
    bytes: usize,
}

/// A key and its commands.
type Group<'b> = (Name, &'b [Part<'b>]);

impl Transaction<'_> {
    /// Runs one command. An error reply is returned as [`Stop::Fault`].
    pub async fn call(&mut self, db: u8, args: &[&[u8]]) -> Result<Reply, Stop> {
        let mut out = Output::new(Protocol::Resp3);
        self.execute(db, &[Command::internal(Args::from_slice(args))?], &mut out).await?;
        Ok(multikey::checked(parse_reply(&out.bytes)?)?)
    }

    /// Runs several commands, and returns their replies including errors.
    pub async fn calls(&mut self, db: u8, calls: &[Args<'_>]) -> Result<Vec<Reply>, Stop> {
        let commands = calls
            .iter()
            .map(|args| Command::internal(Args::from_slice(args)))
            .collect::<Result<Vec<_>, _>>()?;
        let mut out = Output::new(Protocol::Resp3);
        out.array(commands.len() as u64);
        self.execute(db, &commands, &mut out).await?;
        Ok(parse_reply(&out.bytes)?.into_items())
    }

    /// Runs data commands in order, and appends a reply or an error reply for each. Blocking commands do not block.
    pub fn execute<'a>(
        &'a mut self,
        db: u8,
        mut commands: &'a [Command<'_>],
        out: &'a mut Output,
    ) -> Pending<'a, Result<(), Stop>> {
        Box::pin(async move {
            let keys = commands
                .iter()
                .flat_map(|command| command.keys().into_iter().map(|key| (db, key, command.spec.writes())));
            self.lock(keys).await?;
            while let Some(first) = commands.first() {
                let start = out.bytes.len();
                let divisible = commands.iter().take_while(|command| self.engine.can_batch(command)).count();
                if divisible > 0 {
                    self.run_batch(db, &Batch::new(self.engine, &commands[..divisible]), out).await?;
                } else {
                    let result = match is_divisible(first)
                        .and_then(|_| first.keys().into_iter().try_for_each(layout::check_key))
                    {
                        Ok(()) => Box::pin(multikey::run(self, db, first, out)).await,
                        Err(fault) => Err(fault.into()),
                    };
                    match result {
                        Err(Stop::Fault(fault)) if self.failure.is_none() => {
                            out.bytes.truncate(start);
                            out.error(fault.text());
                        }
                        Ok(()) if out.bytes.len() > Limits::OWNED.output => {
                            return Err(self.fail(Fault::TooLarge));
                        }
                        result => result?,
                    }
                }
                commands = &commands[divisible.max(1)..];
            }
            Ok(())
        })
    }

    /// Runs a command and appends its reply, if that takes no request. This is the short path of [`Transaction::execute`].
    #[inline]
    pub fn try_execute(&mut self, db: u8, command: &Command<'_>, out: &mut Output) -> Result<bool, Stop> {
        // A batch chooses the format of DUMP.
        let found =
            (command.is_single_key() && command.spec.name != "dump").then(|| self.find(db, command.args[1]));
        match found.flatten().filter(|(_, locked)| locked.is_exclusive || !command.spec.writes()) {
            Some((name, _)) => self.run_here(&name.clone(), command, out),
            None => Ok(false),
        }
    }

    async fn run_batch(&mut self, db: u8, batch: &Batch<'_>, out: &mut Output) -> Result<(), Stop> {
        let mut replies = Replies {
            protocol: out.protocol,
            by_index: vec![Vec::new(); batch.parts.len()],
            bytes: out.bytes.len(),
        };
        let mut groups = Vec::new();
        for mut parts in batch.groups() {
            let name = Name { db, hash: parts[0].hash, key: parts[0].key().into() };
            self.run_parts_here(&name, &mut parts, &mut replies)?;
            groups.extend((!parts.is_empty()).then_some((name, parts)));
        }
        let (together, mut alone): (Vec<Group<'_>>, Vec<_>) =
            groups.into_iter().partition(|(name, parts)| {
                self.is_remote(name)
                    && parts.iter().map(Part::bytes).sum::<usize>() <= RESULTS_BYTES / SENT_KEYS
            });
        for some in together.chunks(SENT_KEYS) {
            let overflows = if some.len() > 1 { self.send(some, &mut replies).await? } else { vec![Some(0)] };
            alone.extend(
                some.iter().zip(overflows).filter_map(|(group, overflow)| overflow.map(|_| group.clone())),
            );
        }
        for (name, parts) in alone {
            self.run_key(&name, parts, &mut replies).await?;
        }
        batch.answer(&replies.by_index, out);
        Ok(())
    }

    pub(super) fn is_remote(&self, name: &Name) -> bool {
        self.state(name).local.is_none() && self.state(name).written < WRITTEN_MAX
    }

    /// Runs the commands of one key at its primary for as long as they fit, and the rest on a local copy.
    async fn run_key(
        &mut self,
        name: &Name,
        mut parts: &[Part<'_>],
        replies: &mut Replies,
    ) -> Result<(), Stop> {
        let mut most = parts.len();
        while !parts.is_empty() && self.is_remote(name) {
            let mut bytes = 0;
            let fits = |part: &&Part<'_>| {
                bytes += part.bytes();
                bytes <= PROGRAM_BYTES_MAX
            };
            let (some, rest) = parts.split_at(parts.iter().take(most).take_while(fits).count());
            if some.is_empty() {
                break;
            }
            match self.send(&[(name.clone(), some)], replies).await?[0] {
                Some(fit) => most = fit,
                None => (parts, most) = (rest, 2 * some.len()),
            }
        }
        if !parts.is_empty() && self.state(name).local.is_none() {
            Box::pin(self.make_local(name)).await?;
        }
        self.run_parts_here(name, &mut parts, replies)
    }

    /// Runs and removes the first parts, for as long as they need no request.
    fn run_parts_here(
        &mut self,
        name: &Name,
        parts: &mut &[Part<'_>],
        replies: &mut Replies,
    ) -> Result<(), Stop> {
        while let [part, rest @ ..] = *parts {
            let mut out = Output::new(replies.protocol);
            if !self.run_here(name, &part.command()?, &mut out)? {
                break;
            }
            self.record(replies, part, out.bytes)?;
            *parts = rest;
        }
        Ok(())
    }

    /// Sends commands to their primaries. For each key whose commands did not run, returns how many of them would.
    async fn send(
        &mut self,
        groups: &[Group<'_>],
        replies: &mut Replies,
    ) -> Result<Vec<Option<usize>>, Stop> {
        let (mut operations, mut commands) = (Operations::default(), Vec::new());
        let changed = groups.iter().map(|(name, _)| name);
        let changed: Vec<_> = changed
            .filter(|name| self.state(name).partial.as_ref().is_some_and(|partial| partial.is_changed))
            .collect();
        changed.iter().for_each(|name| self.write_partial(name, &mut operations));
        let first = usize::from(operations.count);
        for (name, parts) in groups {
            batch::encode(parts, replies.protocol, self.engine.options(name.db), &mut commands);
            let program = Program {
                commands: &commands,
                reply_limit: RESULTS_BYTES / groups.len(),
                ..self.program(Task::Run)
            };
            self.encode(program, name, lock_for(parts), &mut operations);
        }
        // The ends of these values have served, and probably will again.
        for name in &changed {
            self.encode_fetch(self.program(Task::Fetch), (name, LockMode::Shared), true, &mut operations);
        }
        let found = match self.statement(operations).await {
            Err(stop) if stop.code() == Some(ErrorCode::TooLarge) && self.failure.is_none() => {
                return Ok(vec![Some(0); groups.len()]);
            }
            found => found?,
        };
        groups.iter().for_each(|(name, _)| self.forget_partial(name));
        for (name, result) in changed.into_iter().zip(found.iter().skip(first + groups.len())) {
            self.locked(name).partial =
                result.ok().and_then(|result| self.fetched(result, true).ok()?.partial);
        }
        let mut overflows = vec![None; groups.len()];
        for (((name, parts), result), overflow) in
            groups.iter().zip(found.iter().skip(first)).zip(&mut overflows)
        {
            // A result that the client had no room for leaves nothing in doubt, since the transaction is rolled back.
            let outcome = Outcome::parse(result.map_err(|_| {
                Error::new(ErrorCode::Overloaded, "too many results are waiting to be read")
            })?)?;
            match outcome {
                Outcome::Overflow(fit) => *overflow = Some(fit as usize),
                Outcome::Written { bytes, .. } => {
                    self.locked(name).written += bytes as usize + name.key.len() + 64
                }
                Outcome::Read { .. } | Outcome::Token(_) => {}
            }
            if let Some(mut reader) = outcome.replies() {
                self.engine
                    .hooks(name.db)
                    .inspect(|hooks| hooks.count_reads(count_reads(parts), outcome.misses().into()));
                parts.iter().try_for_each(|part| self.record(replies, part, reader.block()?.to_vec()))?;
            }
        }
        Ok(overflows)
    }

    /// Runs a single-key command on the transaction's copy of the value, and appends its reply. Returns false if that is not enough.
    fn run_here(&mut self, name: &Name, command: &Command<'_>, out: &mut Output) -> Result<bool, Stop> {
        let (engine, now) = (self.engine, self.now);
        let (records_events, locked) =
            (command.spec.writes() && engine.options(name.db).origin.is_some(), self.locked(name));
        let (grown, is_absent) = match (&mut locked.local, &mut locked.partial) {
            (None, None) => return Ok(false),
            (None, Some(partial)) => {
                let (bytes, is_absent) = (partial.changed_bytes(), partial.head.is_none());
                if locked.written >= WRITTEN_MAX
                    || !partial.run(command, (now, engine.random()), records_events, out)
                {
                    return Ok(false);
                }
                (partial.changed_bytes().saturating_sub(bytes), is_absent)
            }
            (Some(value), _) => {
                // Such a command can meet an invalid element after it has added others.
                let may_fail_halfway = command.spec.writes()
                    && command.args.iter().map(|word| word.len() + 3).sum::<usize>() > MEMBER_BYTES_MAX
                    || command.spec.name == "restore";
                let (backup, changes, bytes) =
                    (may_fail_halfway.then(|| value.clone()), value.changes(), value.bytes());
                let is_absent = value.key_type().is_none();
                if records_events {
                    value.record_events();
                }
                if let Err(fault) = value.run(command, out) {
                    match backup {
                        Some(backup) => *value = backup,
                        None if value.changes() != changes => return Err(self.fail(fault)),
                        None => {}
                    }
                    out.error(fault.text());
                }
                locked.events.append(&mut value.take_events());
                locked.is_changed |= value.changes() != changes;
                (value.bytes().saturating_sub(bytes), is_absent)
            }
        };
        engine
            .hooks(name.db)
            .filter(|_| !command.spec.writes())
            .inspect(|hooks| hooks.count_reads(1, is_absent.into()));
        self.hold(grown).map(|()| true)
    }

    fn record(&mut self, replies: &mut Replies, part: &Part<'_>, reply: Vec<u8>) -> Result<(), Stop> {
        replies.bytes += reply.len();
        if replies.bytes > Limits::OWNED.output {
            return Err(self.fail(Fault::TooLarge));
        }
        // A script's many small replies are freed one by one.
        if replies.bytes > 16 * RESERVED_STEP {
            self.hold(reply.len())?;
        }
        replies.by_index[part.index] = reply;
        Ok(())
    }
}

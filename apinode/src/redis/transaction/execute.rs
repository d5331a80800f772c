//! Commands in an interactive transaction.

use twofold_proto::{
    error::{Error, ErrorCode},
    limits::TRANSACTION_BYTES_MAX,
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
    redis::{
        Pending, Stop,
        batch::{self, Batch, Part, is_divisible, lock_for},
        engine::parse_reply,
        multikey,
    },
    request::Operations,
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
        self.execute(db, &[Command::new(Args::from_slice(args))?], &mut out).await?;
        Ok(multikey::checked(parse_reply(&out.bytes)?)?)
    }

    /// Runs several commands, and returns their replies including errors.
    pub async fn calls(&mut self, db: u8, calls: &[Args<'_>]) -> Result<Vec<Reply>, Stop> {
        let commands =
            calls.iter().map(|args| Command::new(Args::from_slice(args))).collect::<Result<Vec<_>, _>>()?;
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
                let divisible =
                    commands.iter().take_while(|command| is_divisible(command) == Ok(true)).count();
                if divisible > 0 {
                    self.run_batch(db, &Batch::new(&commands[..divisible]), out).await?;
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

    async fn run_batch(&mut self, db: u8, batch: &Batch<'_>, out: &mut Output) -> Result<(), Stop> {
        let mut replies = Replies {
            protocol: out.protocol,
            by_index: vec![Vec::new(); batch.parts.len()],
            bytes: out.bytes.len(),
        };
        let groups = batch
            .groups()
            .map(|parts| (Name { db, hash: parts[0].hash, key: parts[0].key().to_vec() }, parts));
        let (together, mut alone): (Vec<Group<'_>>, Vec<_>) = groups.partition(|(name, parts)| {
            self.is_remote(name) && parts.iter().map(Part::bytes).sum::<usize>() <= RESULTS_BYTES / SENT_KEYS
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

    fn is_remote(&self, name: &Name) -> bool {
        self.keys[name].local.is_none() && self.keys[name].written < WRITTEN_MAX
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
        for part in parts {
            if self.keys[name].local.is_none() {
                Box::pin(self.make_local(name)).await?;
            }
            let reply = self.run_locally(name, part, replies.protocol)?;
            self.record(replies, part, reply)?;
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
        for (name, parts) in groups {
            batch::encode(parts, replies.protocol, &mut commands);
            let program = Program {
                commands: &commands,
                reply_limit: RESULTS_BYTES / groups.len(),
                ..self.program(Task::Run)
            };
            self.encode(program, name, lock_for(parts), &mut operations);
        }
        let found = match self.statement(operations).await {
            Err(stop) if stop.code() == Some(ErrorCode::TooLarge) && self.failure.is_none() => {
                return Ok(vec![Some(0); groups.len()]);
            }
            found => found?,
        };
        let mut overflows = vec![None; groups.len()];
        for (((name, parts), result), overflow) in groups.iter().zip(found.iter()).zip(&mut overflows) {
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
                parts.iter().try_for_each(|part| self.record(replies, part, reader.block()?.to_vec()))?;
            }
        }
        Ok(overflows)
    }

    fn run_locally(&mut self, name: &Name, part: &Part<'_>, protocol: Protocol) -> Result<Vec<u8>, Stop> {
        let (locked, mut out, command) = (self.locked(name), Output::new(protocol), part.command()?);
        let value = locked.local.as_mut().expect("the value is local");
        // Such a command can meet an invalid element after it has added others.
        let may_fail_halfway =
            part.writes && part.bytes() > MEMBER_BYTES_MAX || command.spec.name == "restore";
        let (backup, changes, bytes) =
            (may_fail_halfway.then(|| value.clone()), value.changes(), value.bytes());
        if let Err(fault) = value.run(&command, &mut out) {
            match backup {
                Some(backup) => *value = backup,
                None if value.changes() != changes => return Err(self.fail(fault)),
                None => {}
            }
            out.error(fault.text());
        }
        locked.is_changed |= value.changes() != changes;
        let grown = value.bytes().saturating_sub(bytes);
        self.hold(grown).map(|()| out.bytes)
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

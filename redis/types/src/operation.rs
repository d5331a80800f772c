//! Command operations: how an API node asks the primary of a key to run commands, and the results.
//!
//! A command operation is a Read or Write of a head row whose body starts with a zero byte, which no other body does.
//!
//! ```text
//! body     u8 0, u8 database, u8 task, u8 flags, u64 time, u32 limit of the replies in bytes, options, commands
//! options  nothing, or u8 0, u8 flags, with events u32 origin
//! command  LEB128 (arguments but the key) * 2 + (1 if RESP3); each of those arguments as LEB128 length and bytes
//!          or u8 1 and a block of keyspace events that are added to the key, without a reply
//! result   an ordinary result whose row is u8 tag and then
//!          0  u64 epoch of the last change, u64 complete epoch, replies   nothing was written
//!          1  LEB128 bytes written, replies
//!          2  LEB128 number of commands that would have fit               nothing was written
//!          3  a token
//! replies  for each command u32 bytes, RESP; if counted and not zero, u16 reads of an absent key
//! ```

use twofold_proto::{
    ids::{Epoch, TableId},
    operation::{
        LockMode, OperationKind, OperationRef,
        result::{ResultCode, ResultHead, ResultRef, ReturnedRow},
    },
    placement::KeyHash,
    wire::{Malformed, Reader, Writer, put_block_with},
};

use crate::{
    event::Event,
    fault::Fault,
    resp::{Output, Protocol},
    spec::{Args, Command},
    value::{KeyType, Value},
};

/// Bytes of a result beside its replies, at most.
pub const RESULT_OVERHEAD: usize = 32;
const IS_TIME_FIXED: u8 = 1;
const MUST_FIT: u8 = 2;
/// What stands in place of a command's number of arguments.
const OPTIONS: u8 = 0;
const EVENTS: u8 = 1;
const COUNTS_MISSES: u8 = 1;
const HAS_ORIGIN: u8 = 2;
const FETCHES_ENDS: u8 = 4;
const ASSUMES_OK: u8 = 8;
const ASSUMES_ONE: u8 = 16;
const MISSES_BYTES: usize = size_of::<u16>();

/// A reply that the sender of a command has acted on without waiting for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Assumed {
    /// `OK`.
    Ok,
    /// The integer 1.
    One,
}

impl Assumed {
    /// Its encoding, in either protocol.
    #[inline]
    pub fn reply(self) -> &'static [u8] {
        match self {
            Assumed::Ok => b"+OK\r\n",
            Assumed::One => b":1\r\n",
        }
    }
}

/// What the commands of a [`Program`] can start with.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Options {
    /// Whether the replies end with the number of reads that did not find the key. See [`Outcome::misses`].
    pub counts_misses: bool,
    /// Set to [note](crate::event::Note) keyspace events with the writes.
    pub origin: Option<u32>,
    /// Whether [`Task::Fetch`] returns the body as a block, followed by the number and the block of each page at the
    /// [ends](crate::value::partial::ends) of the value.
    pub fetches_ends: bool,
    /// Any other reply counts as exceeding a limit, so the program has no effect.
    pub assumed: Option<Assumed>,
}

impl Options {
    /// Appends them, unless they are the default.
    #[inline]
    pub fn encode(self, out: &mut Vec<u8>) {
        let flags = COUNTS_MISSES * u8::from(self.counts_misses)
            + HAS_ORIGIN * u8::from(self.origin.is_some())
            + FETCHES_ENDS * u8::from(self.fetches_ends)
            + ASSUMES_OK * u8::from(self.assumed == Some(Assumed::Ok))
            + ASSUMES_ONE * u8::from(self.assumed == Some(Assumed::One));
        if flags != 0 {
            out.put(&[OPTIONS, flags]);
            self.origin.into_iter().for_each(|origin| out.put_u32(origin));
        }
    }

    /// The options at the start of a program's commands, and the commands after them.
    #[inline]
    pub fn split(commands: &[u8]) -> Result<(Options, &[u8]), Malformed> {
        let [OPTIONS, flags, rest @ ..] = commands else { return Ok((Options::default(), commands)) };
        let mut reader = Reader::new(rest, "options of a command operation");
        let origin = (flags & HAS_ORIGIN != 0).then(|| reader.u32()).transpose()?;
        let options = Options {
            counts_misses: flags & COUNTS_MISSES != 0,
            origin,
            fetches_ends: flags & FETCHES_ENDS != 0,
            assumed: match flags & (ASSUMES_OK | ASSUMES_ONE) {
                0 => None,
                ASSUMES_OK => Some(Assumed::Ok),
                _ => Some(Assumed::One),
            },
        };
        Ok((options, reader.rest()))
    }
}

/// Appends the keyspace events of changes that the transaction has written as rows. They rewrite the head.
pub fn put_events(events: &[Event], out: &mut Vec<u8>) {
    out.put_u8(EVENTS);
    put_block_with(out, |out| out.extend(events.iter().map(|&event| event as u8)));
}

/// Whether an operation is a command operation.
#[inline]
pub fn is_command(operation: &OperationRef<'_>) -> bool {
    matches!(operation.body, [0, _, ..])
}

/// A database and its head table, as the sender knows them.
pub type Target = (u8, TableId);

/// The database that a command operation is meant for. After SWAPDB, its table may belong to another.
#[inline]
pub fn intended_database(operation: &OperationRef<'_>) -> Option<u8> {
    operation.body.get(1).copied()
}

/// What a command operation does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Task {
    /// Runs its commands in order.
    Run,
    /// Returns a token that stays the same for as long as the key is not modified.
    Watch,
    /// Returns the expiry time and the body of the head row as a token, which is empty for an absent key.
    Fetch,
    /// Waits for a while until the key may have this type. The token is empty if it does not. With a command, it
    /// waits until that may return 1.
    Await(KeyType),
}

/// The body of a command operation.
#[derive(Clone, Copy, Debug)]
pub struct Program<'a> {
    /// What it does.
    pub task: Task,
    /// The sender's cluster time.
    pub now: u64,
    /// Whether `now` holds even if the worker's time is later, so that no key expires in the middle of a transaction.
    pub is_time_fixed: bool,
    /// Whether exceeding a limit fails the whole statement, instead of giving [`Outcome::Overflow`].
    pub must_fit: bool,
    /// Bytes that the replies may have together.
    pub reply_limit: usize,
    /// See [`put_command`].
    pub commands: &'a [u8],
}

/// Appends a single-key command to those of a [`Program`]. `args` are those after the key.
#[inline]
pub fn put_command(name: &str, args: &[&[u8]], protocol: Protocol, out: &mut Vec<u8>) {
    out.put_varint((args.len() as u32 + 1) * 2 + u32::from(protocol == Protocol::Resp3));
    for argument in [name.as_bytes()].iter().chain(args) {
        out.put_varint(argument.len() as u32);
        out.put(argument);
    }
}

#[inline]
fn parse_command<'a>(reader: &mut Reader<'a>, key: &'a [u8]) -> Result<(Command<'a>, Protocol), Malformed> {
    let (header, mut args) = (reader.varint()?, Args::new());
    for index in 0..header / 2 {
        let length = reader.varint()?;
        args.push(reader.bytes(length as usize)?);
        if index == 0 {
            args.push(key);
        }
    }
    let command = (!args.is_empty())
        .then(|| Command::internal(args).ok())
        .flatten()
        .ok_or(Malformed("Redis command"))?;
    Ok((command, if header % 2 == 1 { Protocol::Resp3 } else { Protocol::Resp2 }))
}

impl<'a> Program<'a> {
    /// A program without commands or flags.
    pub fn new(task: Task, now: u64) -> Program<'a> {
        let reply_limit = crate::value::Limits::WORKER.output;
        Program { task, now, is_time_fixed: false, must_fit: false, reply_limit, commands: &[] }
    }

    /// Appends the operation on a key of a head table. Only one that runs commands under an exclusive lock may write.
    #[inline]
    pub fn encode(
        &self,
        (db, table): Target,
        (key, hash): (&[u8], KeyHash),
        lock: LockMode,
        out: &mut Vec<u8>,
    ) {
        let writes = self.task == Task::Run && lock == LockMode::Exclusive;
        let kind = if writes { OperationKind::Write } else { OperationKind::Read };
        OperationRef { kind, lock, table, schema_version: 1, hash, key, body: &[] }.encode(out);
        let start = out.len();
        let task = match self.task {
            Task::Run => 0,
            Task::Watch => 1,
            Task::Fetch => 2,
            Task::Await(kind) => 3 + kind as u8,
        };
        out.put(&[
            0,
            db,
            task,
            IS_TIME_FIXED * u8::from(self.is_time_fixed) + MUST_FIT * u8::from(self.must_fit),
        ]);
        out.put_u64(self.now);
        out.put_u32(self.reply_limit as u32);
        out.put(self.commands);
        // The length of the body is the last field before the key.
        let length = ((out.len() - start) as u32).to_le_bytes();
        out[start - key.len() - length.len()..][..length.len()].copy_from_slice(&length);
    }

    /// Reads the body of a command operation.
    #[inline]
    pub fn parse(body: &'a [u8]) -> Result<Program<'a>, Malformed> {
        let mut reader = Reader::new(body, "command operation");
        let [_, _, task, flags] = reader.array()?;
        let task = match task {
            0 => Task::Run,
            1 => Task::Watch,
            2 => Task::Fetch,
            _ => Task::Await(KeyType::of_kind(task - 3).ok_or(Malformed("command operation: unknown task"))?),
        };
        Ok(Program {
            task,
            now: reader.u64()?.min(i64::MAX as u64 / 2),
            is_time_fixed: flags & IS_TIME_FIXED != 0,
            must_fit: flags & MUST_FIT != 0,
            reply_limit: (reader.u32()? as usize).min(crate::value::Limits::WORKER.output),
            commands: reader.rest(),
        })
    }

    /// Runs the commands, and puts their replies in the empty `out`.
    ///
    /// `Some(n)` means that the command after the first `n` exceeded a limit or failed halfway. The value must then be discarded.
    #[inline]
    pub fn run(&self, key: &[u8], value: &mut Value<'_>, out: &mut Output) -> Result<Option<u32>, Malformed> {
        let (options, commands) = Options::split(self.commands)?;
        let (mut reader, mut done, mut misses) = (Reader::new(commands, "Redis command"), 0, 0u16);
        if options.origin.is_some() {
            value.record_events();
        }
        while let Some(&first) = reader.rest().first() {
            if first == EVENTS {
                reader.u8()?;
                reader
                    .block()?
                    .iter()
                    .filter_map(|&code| Event::of_code(code))
                    .for_each(|event| value.notify(event));
                value.touch();
                continue;
            }
            let (command, protocol) = parse_command(&mut reader, key)?;
            misses = misses.saturating_add(
                (options.counts_misses && value.key_type().is_none() && !command.spec.writes()).into(),
            );
            out.protocol = protocol;
            out.bytes.put_u32(0);
            let (start, changes) = (out.bytes.len(), value.changes());
            match value.handle(&command, out) {
                Ok(()) => {}
                Err(fault) if fault == Fault::TooLarge || value.changes() != changes => {
                    return Ok(Some(done));
                }
                Err(fault) => out.error(fault.text()),
            }
            if out.bytes.len() + MISSES_BYTES * usize::from(misses > 0) > self.reply_limit
                || options.assumed.is_some_and(|assumed| out.bytes[start..] != *assumed.reply())
            {
                return Ok(Some(done));
            }
            let length = (out.bytes.len() - start) as u32;
            out.bytes[start - 4..start].copy_from_slice(&length.to_le_bytes());
            done += 1;
        }
        if misses > 0 {
            out.bytes.put_u16(misses);
        }
        Ok(None)
    }
}

/// The result of a command operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome<'a> {
    /// The commands ran and changed nothing.
    Read {
        /// The key has been as they saw it since this epoch at the latest.
        modified: Epoch,
        /// The latest epoch that the worker knows to be complete.
        complete: Epoch,
        /// One block for each command.
        replies: &'a [u8],
    },
    /// The commands ran and changed the key.
    Written {
        /// The approximate size of the written rows.
        bytes: u32,
        /// One block for each command.
        replies: &'a [u8],
    },
    /// Nothing was done. This many of the first commands would have stayed within the limits.
    Overflow(u32),
    /// The result of any task but [`Task::Run`].
    Token(&'a [u8]),
}

impl<'a> Outcome<'a> {
    /// Appends it as the result of an operation.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        ResultHead { after: true, ..ResultHead::new(ResultCode::Ok) }.encode(out);
        out.put_u16(0);
        put_block_with(out, |out| match *self {
            Outcome::Read { modified, complete, replies } => {
                out.put_u8(0);
                out.put_u64(modified.0);
                out.put_u64(complete.0);
                out.put(replies);
            }
            Outcome::Written { bytes, replies } => {
                out.put_u8(1);
                out.put_varint(bytes);
                out.put(replies);
            }
            Outcome::Overflow(fit) => {
                out.put_u8(2);
                out.put_varint(fit);
            }
            Outcome::Token(token) => {
                out.put_u8(3);
                out.put(token);
            }
        });
    }

    /// Reads the result of a command operation.
    #[inline]
    pub fn parse(result: &'a [u8]) -> Result<Outcome<'a>, Malformed> {
        const BAD: Malformed = Malformed("result of a command operation");
        let Some(ReturnedRow::Values(bytes)) = ResultRef::parse(&mut Reader::new(result, BAD.0))?.after
        else {
            return Err(BAD);
        };
        let mut reader = Reader::new(bytes, BAD.0);
        Ok(match reader.u8()? {
            0 => Outcome::Read {
                modified: Epoch(reader.u64()?),
                complete: Epoch(reader.u64()?),
                replies: reader.rest(),
            },
            1 => Outcome::Written { bytes: reader.varint()?, replies: reader.rest() },
            2 => Outcome::Overflow(reader.varint()?),
            3 => Outcome::Token(reader.rest()),
            _ => return Err(BAD),
        })
    }

    /// The number of reads that did not find the key, if [`Options::counts_misses`] was set.
    #[inline]
    pub fn misses(&self) -> u16 {
        let Some(mut replies) = self.replies() else { return 0 };
        while replies.rest().len() > MISSES_BYTES && replies.block().is_ok() {}
        replies.rest().try_into().map_or(0, u16::from_le_bytes)
    }

    /// The replies, if the commands ran. [`Reader::block`] returns the next one.
    #[inline]
    pub fn replies(&self) -> Option<Reader<'a>> {
        match *self {
            Outcome::Read { replies, .. } | Outcome::Written { replies, .. } => {
                Some(Reader::new(replies, "replies"))
            }
            Outcome::Overflow(_) | Outcome::Token(_) => None,
        }
    }
}

//! EVAL, EVALSHA and SCRIPT. See `docs/reference/redis-scripts.md`.
//!
//! The connection's thread owns the transaction. Lua runs in a fiber or on a thread of the pool, and sends each command back.

mod cache;
mod calls;
mod execution;
mod group;

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use twofold_apinode_common::memory::{Purpose, Reservation};
use twofold_redis::fault::Fault;
use twofold_redis::number;
use twofold_redis::resp::{Output, Reply};
use twofold_redis::spec::Command;
use twofold_redis_engine::{Engine, Habits, Stop, Transaction};
use twofold_redis_lua::{
    limits::{Abort, BUFFER_BYTES, HEAP_STEP},
    pool::{Event, Input},
    source::Script,
};

pub(super) use self::cache::cached_scripts;
use self::calls::Calls;
use self::execution::Execution;
pub(super) use self::group::{KnownHabits, Scheduler, is_eval};

const HELP: [&str; 5] = [
    "SCRIPT <subcommand> [<arg> ...]. Subcommands are:",
    "EXISTS <sha1> [<sha1> ...]: report which scripts EVALSHA can run.",
    "FLUSH [ASYNC|SYNC]: remove all scripts from the cluster.",
    "KILL: stop and roll back the slow scripts on this API node.",
    "LOAD <script>: store a script for all API nodes and return its SHA-1 digest.",
];

/// What the scripts of a transaction have turned out to need. One that needs more records that here and fails, and the transaction
/// must then run again.
#[derive(Default)]
pub(crate) struct Attempt {
    /// The bytes that they reserve ahead of their heaps, or 0 at first.
    headroom: Cell<usize>,
    needs_thread: Cell<bool>,
    /// Whether one was stopped, and must not run again.
    is_killed: Cell<bool>,
}

impl Attempt {
    /// Changes whenever another attempt is worthwhile.
    pub fn demands(&self) -> (usize, bool) {
        (self.headroom.get(), self.needs_thread.get())
    }
}

/// The connection for which a script runs.
pub(crate) trait Caller {
    /// Checks the user's privileges for a command.
    fn permit(&self, db: u8, command: &Command<'_>) -> Result<(), Fault>;

    fn user(&self) -> &str;

    /// The quota to which the script's heap is charged.
    fn share(&self) -> &twofold_apinode_common::auth::limits::Share;

    fn attempt(&self) -> &Attempt;

    /// Reports a permitted command that is about to run.
    fn observe(&self, db: u8, command: &Command<'_>);

    /// Whether the user may flush scripts and kill those of other users.
    fn is_admin(&self) -> bool;

    /// Answers a command without keys, as inside EXEC. Published messages must wait for the commit.
    async fn other(
        &mut self,
        tx: &mut Transaction<'_>,
        db: u8,
        command: &Command<'_>,
        out: &mut Output,
    ) -> Result<(), Stop>;
}

/// Runs a command of `Class::Script` and appends its reply, which may be the script's error.
///
/// On `Err`, such as an exceeded limit, the transaction must roll back.
pub(crate) async fn run(
    tx: &mut Transaction<'_>,
    db: u8,
    command: &Command<'_>,
    caller: &mut impl Caller,
    out: &mut Output,
) -> Result<(), Stop> {
    let demands = caller.attempt().demands();
    let result = if command.spec.name == "script" {
        manage(tx.engine(), &command.args, caller).await.map(|reply| out.reply(&reply))
    } else {
        match Invocation::resolve(tx.engine(), command).await {
            Ok(invocation) => return invocation.run(tx, db, caller, None, out).await,
            Err(stop) => Err(stop),
        }
    };
    match result {
        Err(Stop::Fault(fault)) if caller.attempt().demands() == demands => out.error(fault.text()),
        result => result?,
    }
    Ok(())
}

struct Invocation<'a> {
    script: Arc<Script>,
    keys: &'a [&'a [u8]],
    arguments: &'a [&'a [u8]],
    read_only: bool,
    by_digest: bool,
}

impl<'a> Invocation<'a> {
    async fn resolve(engine: &Engine, command: &'a Command<'_>) -> Result<Invocation<'a>, Stop> {
        let args = command.args.as_slice();
        let Ok(key_count) = usize::try_from(number::integer(args[2])?) else {
            return refuse("ERR Number of keys can't be negative");
        };
        let Some((keys, arguments)) = args[3..].split_at_checked(key_count) else {
            return refuse("ERR Number of keys can't be greater than number of args");
        };
        cache::refresh_if_due(engine).await?;
        let by_digest = command.spec.name.starts_with("evalsha");
        let script = if by_digest {
            cache::find(engine, args[1])
                .await?
                .ok_or(Fault::reply("NOSCRIPT No matching script. Please use EVAL."))?
        } else {
            cache::known(Script::parse(args[1])?)
        };
        let read_only = match (command.spec.name.ends_with("_ro"), script.declares_writes) {
            (true, Some(true)) => {
                return refuse("ERR Can not execute a script with write flag using *_ro command.");
            }
            (read_only, writes) => read_only || writes == Some(false),
        };
        Ok(Invocation { script, keys, arguments, read_only, by_digest })
    }

    fn bytes(&self) -> usize {
        self.keys.iter().chain(self.arguments).map(|arg| arg.len()).sum()
    }

    /// With `habits`, the caller has locked the declared keys exclusively.
    async fn run(
        self,
        tx: &mut Transaction<'_>,
        db: u8,
        caller: &mut impl Caller,
        habits: Option<&RefCell<Habits>>,
        out: &mut Output,
    ) -> Result<(), Stop> {
        let bytes = self.bytes();
        if bytes > BUFFER_BYTES {
            return Err(Abort::Buffer.fault().into());
        }
        let mut calls = Calls::new(caller, db, self.read_only, habits.map(|habits| (habits, self.keys)));
        if habits.is_none() {
            // Locking first keeps the scripts that queue for a busy key from occupying interpreters.
            calls.lock(tx, self.keys).await?;
        }

        let mut memory = Reservation::new(calls.caller.share().account(), Purpose::Scripts);
        let copied = bytes + (self.keys.len() + self.arguments.len()) * size_of::<Vec<u8>>();
        memory.grow(copied.saturating_sub(HEAP_STEP)).map_err(|refusal| Abort::Memory(refusal).fault())?;
        let copy = |args: &[&[u8]]| args.iter().map(|arg| arg.to_vec()).collect();
        let input =
            Input { keys: copy(self.keys), arguments: copy(self.arguments), protocol: out.protocol, memory };
        let mut execution = Execution::start(self.script.clone(), Some(input), &*calls.caller).await?;
        let result = loop {
            match execution.next(calls.caller.attempt()).await? {
                Event::Call(args, protocol) => execution.reply(calls.call(tx, &args, protocol).await?),
                Event::MayCall(args) => execution.reply(calls.may_call(&args)),
                Event::Finished(result) => break result,
            }
        };
        calls.finish();
        if result.is_ok() && !self.by_digest {
            cache::remember(&self.script);
        }
        match result {
            Ok(resp) => out.bytes.extend_from_slice(&resp),
            Err(error) => out.error(&error),
        }
        Ok(())
    }
}

/// The SCRIPT command.
async fn manage(engine: &Engine, args: &[&[u8]], caller: &impl Caller) -> Result<Reply, Stop> {
    let ok = Reply::Simple("OK".into());
    let given = String::from_utf8_lossy(&args[1][..args[1].len().min(128)]);
    match (given.to_ascii_lowercase().as_str(), &args[2..]) {
        ("load", [text]) => {
            let script = Arc::new(Script::parse(text)?);
            let compiled =
                Execution::start(script.clone(), None, caller).await?.next(caller.attempt()).await?;
            if let Event::Finished(Err(error)) = compiled {
                return refuse(error);
            }
            cache::store(engine, &script).await?;
            cache::remember(&script);
            Ok(Reply::Bulk(script.sha.clone().into_bytes()))
        }
        ("exists", digests @ [_, ..]) => {
            cache::refresh(engine).await?;
            let mut found = Vec::new();
            for sha in digests {
                found.push(Reply::Integer(cache::find(engine, sha).await?.is_some().into()));
            }
            Ok(Reply::Array(found))
        }
        ("flush", _) if !caller.is_admin() => {
            refuse("NOPERM this user has no permissions to run the 'script|flush' command")
        }
        ("flush", modes) => {
            let is_mode =
                |mode: &&[u8]| mode.eq_ignore_ascii_case(b"sync") || mode.eq_ignore_ascii_case(b"async");
            if modes.len() > 1 || !modes.iter().all(is_mode) {
                return refuse("ERR SCRIPT FLUSH only support SYNC|ASYNC option");
            }
            cache::flush(engine).await.map(|()| ok)
        }
        ("kill", []) => {
            let killed = execution::kill((!caller.is_admin()).then(|| caller.user()));
            if killed { Ok(ok) } else { refuse("NOTBUSY No scripts in execution right now.") }
        }
        ("debug", [mode]) if mode.eq_ignore_ascii_case(b"no") => Ok(ok),
        ("debug", [_]) => refuse("ERR Twofold does not support the Lua debugger"),
        ("help", []) => Ok(Reply::Array(HELP.iter().map(|line| Reply::Simple((*line).into())).collect())),
        (name @ ("load" | "exists" | "kill" | "debug" | "help"), _) => {
            refuse(format!("ERR wrong number of arguments for 'script|{name}' command"))
        }
        _ => refuse(format!("ERR unknown subcommand '{given}'. Try SCRIPT HELP.")),
    }
}

fn refuse<T>(error: impl Into<String>) -> Result<T, Stop> {
    Err(Fault::reply(error.into()).into())
}

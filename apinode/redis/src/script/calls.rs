//! Runs the commands of `redis.call` in the script's transaction.

use std::cell::RefCell;
use std::slice;

use twofold_redis::number;
use twofold_redis::resp::{Output, Protocol};
use twofold_redis::spec::{self, Class, Command};
use twofold_redis::stream_read::StreamRead;
use twofold_redis::{fault::Fault, layout::INTERNAL};
use twofold_redis_engine::{Habits, Stop, Transaction};
use twofold_redis_lua::limits::{Abort, BUFFER_BYTES};

use super::Caller;

/// Bytes charged for a published message in addition to its arguments.
const MESSAGE_OVERHEAD: usize = 128;
/// The undeclared keys of a run that its habits record.
const RECORDED_KEYS: usize = 16;

/// The habits of a script, and its declared keys.
type Learning<'a> = (&'a RefCell<Habits>, &'a [&'a [u8]]);

pub(super) struct Calls<'a, C> {
    pub caller: &'a mut C,
    /// A script's SELECT does not affect its connection.
    db: u8,
    read_only: bool,
    /// A script that may write locks exclusively even to read, because concurrent upgrades of a lock deadlock.
    exclusive: bool,
    /// Bytes of messages that wait for the commit.
    published: usize,
    learning: Option<Learning<'a>>,
    /// The undeclared keys that it has used, with their databases.
    undeclared: Vec<(u8, Vec<u8>)>,
}

enum Route {
    Transaction,
    Caller,
    Select(u8),
}

impl<'a, C: Caller> Calls<'a, C> {
    pub fn new(caller: &'a mut C, db: u8, read_only: bool, learning: Option<Learning<'a>>) -> Self {
        let exclusive = learning.is_some() || !read_only && may_write(|command| caller.permit(db, command));
        Calls { caller, db, read_only, exclusive, published: 0, learning, undeclared: Vec::new() }
    }

    /// Records the run in the script's habits.
    pub fn finish(self) {
        self.learning.inspect(|(habits, declared)| habits.borrow_mut().record_run(declared, self.undeclared));
    }

    async fn run(
        &mut self,
        tx: &mut Transaction<'_>,
        command: &Command<'_>,
        out: &mut Output,
    ) -> Result<(), Stop> {
        let keys = command.keys();
        if let Some((habits, declared)) = self.learning.filter(|_| self.exclusive) {
            for &key in keys.iter().filter(|key| !declared.contains(key)) {
                if self.undeclared.len() < RECORDED_KEYS
                    && !self.undeclared.iter().any(|(_, known)| known == key)
                {
                    self.undeclared.push((self.db, key.to_vec()));
                }
                if keys.len() == 1 {
                    tx.lock_for_script((self.db, key), command.spec.name, habits).await?;
                }
            }
        }
        if !tx.try_execute(self.db, command, out)? {
            self.lock(tx, &keys).await?;
            match self.learning {
                Some((habits, _)) => tx.execute_for_script(self.db, command, habits, out).await?,
                None => tx.execute(self.db, slice::from_ref(command), out).await?,
            }
        }
        Ok(())
    }

    pub async fn lock(&self, tx: &mut Transaction<'_>, keys: &[&[u8]]) -> Result<(), Stop> {
        tx.lock(keys.iter().map(|key| (self.db, *key, self.exclusive))).await
    }

    /// Returns the command's RESP reply, which may be an error.
    pub async fn call(
        &mut self,
        tx: &mut Transaction<'_>,
        args: &[Vec<u8>],
        protocol: Protocol,
    ) -> Result<Vec<u8>, Stop> {
        let mut out = Output::new(protocol);
        match parse(args).and_then(|command| Ok((self.route(&command)?, command))) {
            Err(fault) => out.error(fault.text()),
            Ok((Route::Transaction, command)) => self.run(tx, &command, &mut out).await?,
            Ok((Route::Caller, command)) => {
                if publishes(&command) {
                    self.published += MESSAGE_OVERHEAD + args.iter().map(Vec::len).sum::<usize>();
                }
                match self.caller.other(tx, self.db, &command, &mut out).await {
                    Err(Stop::Fault(fault)) => out.error(fault.text()),
                    result => result?,
                }
            }
            Ok((Route::Select(db), _)) => {
                self.db = db;
                self.exclusive = !self.read_only && may_write(|command| self.caller.permit(db, command));
                out.ok();
            }
        }
        if out.bytes.len().max(self.published) > BUFFER_BYTES {
            return Err(Abort::Buffer.fault().into());
        }
        Ok(out.bytes)
    }

    /// Returns the RESP reply for `redis.acl_check_cmd`: 1, 0 or an error.
    pub fn may_call(&self, args: &[Vec<u8>]) -> Vec<u8> {
        let mut out = Output::default();
        match parse(args) {
            Ok(command) => out.integer(self.caller.permit(self.db, &command).is_ok().into()),
            Err(_) => out.error("ERR Invalid command passed to redis.acl_check_cmd()"),
        }
        out.bytes
    }

    fn route(&self, command: &Command<'_>) -> Result<Route, Fault> {
        let not_allowed = Fault::reply("ERR This Redis command is not allowed from script");
        let route = match (&command.spec.class, command.spec.name) {
            (Class::Refused(feature), name) => {
                return Err(Fault::reply(format!(
                    "ERR {} is not supported: Twofold does not implement {feature}",
                    name.to_ascii_uppercase()
                )));
            }
            _ if command.spec.has(spec::NOSCRIPT) => return Err(not_allowed),
            (_, name @ ("xread" | "xreadgroup"))
                if StreamRead::parse(&command.args).is_ok_and(|read| read.timeout.is_some()) =>
            {
                return Err(Fault::reply(format!(
                    "ERR {name} command is not allowed with BLOCK option from scripts"
                )));
            }
            (Class::Data | Class::Blocking | Class::Flush, _) => Route::Transaction,
            (
                _,
                "publish" | "spublish" | "pubsub" | "ping" | "echo" | "time" | "info" | "command"
                | "lastsave",
            ) => Route::Caller,
            (_, "select") => match u8::try_from(number::integer(command.args[1])?) {
                Ok(db) if db < INTERNAL => Route::Select(db),
                _ => return Err(Fault::reply("ERR DB index is out of range")),
            },
            _ => return Err(not_allowed),
        };
        self.caller.permit(self.db, command)?;
        if self.read_only && (command.spec.writes() || publishes(command)) {
            return Err(Fault::reply("ERR Write commands are not allowed from read-only scripts."));
        }
        self.caller.observe(self.db, command);
        Ok(route)
    }
}

pub(super) fn may_write(permit: impl Fn(&Command<'_>) -> Result<(), Fault>) -> bool {
    let write = Command::new([b"INCR".as_slice(), b""].into_iter().collect());
    write.is_ok_and(|write| permit(&write).is_ok())
}

fn publishes(command: &Command<'_>) -> bool {
    matches!(command.spec.name, "publish" | "spublish")
}

fn parse(args: &[Vec<u8>]) -> Result<Command<'_>, Fault> {
    match args.first().and_then(|name| spec::find(name)) {
        None => Err(Fault::reply("ERR Unknown Redis command called from script")),
        Some(spec) if !spec.accepts(args.len()) => {
            Err(Fault::reply("ERR Wrong number of args calling Redis command from script"))
        }
        Some(_) => Command::new(args.iter().map(Vec::as_slice).collect()),
    }
}

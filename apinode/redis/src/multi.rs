//! `MULTI`, `EXEC` and `WATCH`, and the transaction around a script.

use std::{collections::BTreeSet, sync::Arc};

use twofold_apinode_common::auth::limits::Share;
use twofold_redis::{
    fault::Fault,
    request::{Parser, Request},
    resp::Output,
    spec::{Class, Command, NO_AUTH, NO_MULTI},
};
use twofold_redis_engine::{Stop, Transaction, Watch};
use twofold_sql_accounts::privilege::Privilege;

use super::{
    Thread, admin,
    memory::{BufferMemory, SMALL_BUFFER},
    pubsub::{self, Store},
    script::{self, Attempt, Caller},
    session::Session,
    stats::CommandCounter,
    tracking::Tracker,
    user::User,
    words::database,
};

/// An upper bound on the bytes that an argument takes besides its content: its framing, and its slice during `EXEC`.
const ARGUMENT_OVERHEAD: usize = 48;

/// The commands since `MULTI`.
#[derive(Default)]
pub(super) struct Multi {
    /// Encoded as requests.
    queue: Output,
    commands: usize,
    bytes: usize,
    memory: BufferMemory,
    db: u8,
    is_aborted: bool,
}

impl Multi {
    /// The database in which the next queued command will run.
    pub fn db(&self) -> u8 {
        self.db
    }

    pub fn commands(&self) -> usize {
        self.commands
    }

    /// Makes `EXEC` fail.
    pub fn abort(&mut self) {
        *self = Multi { db: self.db, is_aborted: true, ..Multi::default() };
    }

    pub fn queue(&mut self, command: &Command<'_>, share: &Share) -> Result<(), Fault> {
        let sets_reply_mode = command.spec.name == "client" && command.args[1].eq_ignore_ascii_case(b"reply");
        if command.spec.has(NO_MULTI | NO_AUTH) || pubsub::changes_subscriptions(command) || sets_reply_mode {
            return Err(Fault::reply("ERR Command not allowed inside a transaction"));
        }
        twofold_redis_engine::multikey::check_subcommand(command)?;
        self.db = database_after(self.db, command);
        if !self.is_aborted {
            let arguments: usize = command.args.iter().map(|word| word.len() + ARGUMENT_OVERHEAD).sum();
            self.bytes += size_of::<Command<'_>>() + arguments;
            self.memory.resize(share, self.bytes.saturating_sub(SMALL_BUFFER))?;
            self.queue.bulks(&command.args);
            self.commands += 1;
        }
        Ok(())
    }

    fn parse(&self) -> Result<Vec<Command<'_>>, Fault> {
        let (mut commands, mut rest) = (Vec::with_capacity(self.commands), &self.queue.bytes[..]);
        while let Ok(Some((Request::Borrowed(args), length))) = Parser::default().parse(rest, true) {
            commands.push(Command::new(args)?);
            rest = &rest[length..];
        }
        Ok(commands)
    }
}

fn database_after(db: u8, command: &Command<'_>) -> u8 {
    if command.spec.name == "select" { database(command.args[1]).unwrap_or(db) } else { db }
}

/// Pairs each command with its database.
fn with_databases<'c, 'a>(
    db: u8,
    commands: &'c [Command<'a>],
) -> impl Iterator<Item = (u8, &'c Command<'a>)> {
    commands.iter().scan(db, |db, command| {
        *db = database_after(*db, command);
        Some((*db, command))
    })
}

fn is_for_engine(command: &Command<'_>) -> bool {
    matches!(command.spec.class, Class::Data | Class::Blocking | Class::Flush)
}

#[derive(Default)]
pub(super) struct Watches {
    keys: BTreeSet<(u8, Vec<u8>)>,
    versions: Vec<Watch>,
    memory: BufferMemory,
    /// A `WATCH` failed. The client may have ignored the error, so `EXEC` must not run unguarded.
    is_incomplete: bool,
}

impl Session {
    /// Whether queued commands or watched keys are charged to the connection.
    pub fn transaction_holds_memory(&self) -> bool {
        self.watches.memory.bytes() > 0 || self.multi.as_ref().is_some_and(|multi| multi.memory.bytes() > 0)
    }

    pub async fn transaction_command(&mut self, command: &Command<'_>) -> Result<(), Stop> {
        let refused = |text| Err(Fault::reply(text).into());
        match (command.spec.name, self.multi.is_some()) {
            ("multi", true) => return refused("ERR MULTI calls can not be nested"),
            ("watch", true) => return refused("ERR WATCH inside MULTI is not allowed"),
            ("discard", false) => return refused("ERR DISCARD without MULTI"),
            ("exec", _) => return self.exec().await,
            ("multi", _) => self.multi = Some(Multi { db: self.db, ..Multi::default() }),
            ("watch", _) => {
                self.watch(&command.args[1..]).await.inspect_err(|_| self.watches.is_incomplete = true)?
            }
            _ => (self.multi, self.watches) = (None, Watches::default()),
        }
        self.output.ok();
        Ok(())
    }

    async fn watch(&mut self, keys: &[&[u8]]) -> Result<(), Stop> {
        self.charge(keys.len()).await?;
        let share = self.user()?.share.clone();
        for key in keys {
            let entry = (self.db, key.to_vec());
            if !self.watches.keys.contains(&entry) {
                self.watches.memory.grow(&share, 2 * (key.len() + size_of::<Watch>()))?;
                self.watches.versions.push(self.thread.engine.watch(self.db, key).await?);
                self.watches.keys.insert(entry);
            }
        }
        Ok(())
    }

    async fn exec(&mut self) -> Result<(), Stop> {
        let multi = self.multi.take().ok_or(Fault::reply("ERR EXEC without MULTI"))?;
        let watches = std::mem::take(&mut self.watches);
        if multi.is_aborted {
            return Err(Fault::reply("EXECABORT Transaction discarded because of previous errors.").into());
        }
        if watches.is_incomplete {
            self.output.null_array();
            return Ok(());
        }
        self.run_queue(&multi, &watches.versions).await.map_err(|stop| match stop.is_in_doubt() {
            true => stop,
            false => {
                Fault::reply(format!("EXECABORT Transaction discarded because of: {}", stop.text())).into()
            }
        })
    }

    async fn run_queue(&mut self, multi: &Multi, watches: &[Watch]) -> Result<(), Stop> {
        let commands = multi.parse()?;
        // A privilege may have been revoked since a command was queued.
        with_databases(self.db, &commands).try_for_each(|(db, command)| self.user()?.permit(db, command))?;
        self.charge(commands.len()).await?;
        self.track(&commands);
        for (db, command) in with_databases(self.db, &commands) {
            self.thread.server.monitors.show(db, &self.client.way.peer, command, &self.thread.stats);
            self.thread.stats.count(command.spec, CommandCounter::Calls);
        }
        if !watches.is_empty()
            || commands.is_empty()
            || commands.iter().any(|command| command.spec.class != Class::Data)
        {
            return self.transact(&commands, watches, true).await;
        }
        let start = self.output.bytes.len();
        self.output.array(commands.len() as u64);
        let result = self.thread.engine.exec(self.db, &commands, &mut self.output).await;
        result.inspect_err(|_| self.output.bytes.truncate(start))
    }

    /// Runs commands as one transaction, unless a watched key has changed. For `EXEC`, the replies form an array.
    pub async fn transact(
        &mut self,
        commands: &[Command<'_>],
        watches: &[Watch],
        is_exec: bool,
    ) -> Result<(), Stop> {
        let has_script = commands.iter().any(|command| command.spec.class == Class::Script);
        let attempt = Attempt::default();
        let run = async |tx: &mut Transaction<'_>| {
            if is_exec {
                tx.lock(locks(self.db, commands, watches)).await?;
            }
            if !watches.is_empty() && !tx.is_unchanged(watches).await? {
                return Ok(None);
            }
            let mut runner = Runner::new(self, &attempt, has_script)?;
            runner.run(tx, self.db, commands, Output::new(self.output.protocol)).await.map(Some)
        };
        let outcome = loop {
            let before = attempt.demands();
            match self.thread.engine.transact(&run).await {
                // A script has outgrown its reservation or its fiber, and was rolled back.
                Err(stop) if attempt.demands() != before && !stop.is_in_doubt() => {}
                result => break result?,
            }
        };
        let Some(outcome) = outcome else {
            self.output.null_array();
            return Ok(());
        };
        self.db = commands.iter().fold(self.db, database_after);
        if is_exec {
            self.output.array(commands.len() as u64);
        }
        let mut copied = 0;
        for (offset, command) in outcome.deferred {
            self.output.bytes.extend_from_slice(&outcome.replies[copied..offset]);
            copied = offset;
            self.server_command(command).await.unwrap_or_else(|stop| self.fail(&stop));
            self.discard_if_muted();
            self.flush_if_large().await;
            if self.is_closing() {
                return Ok(());
            }
        }
        self.output.bytes.extend_from_slice(&outcome.replies[copied..]);
        Ok(())
    }
}

/// The keys to lock in advance, which avoids deadlocks.
fn locks<'a>(db: u8, commands: &'a [Command<'_>], watches: &'a [Watch]) -> Vec<(u8, &'a [u8], bool)> {
    let mut locks: Vec<_> = watches.iter().map(|watch| (watch.db, &watch.key[..], true)).collect();
    for (db, command) in with_databases(db, commands).filter(|(_, command)| is_for_engine(command)) {
        locks.extend(
            command
                .keys()
                .into_iter()
                .map(|key| -> (u8, &'a [u8], bool) { (db, key, command.spec.writes()) }),
        );
    }
    locks
}

struct Outcome<'c, 'a> {
    replies: Vec<u8>,
    /// Server commands, with the offsets of their replies. They run after the commit, because a retry cannot undo them.
    deferred: Vec<(usize, &'c Command<'a>)>,
    _memory: BufferMemory,
}

/// Runs commands inside a transaction.
pub(super) struct Runner<'s> {
    thread: &'s Thread,
    user: &'s User,
    /// In a transaction with a script, the messages to publish at its end. Publishing locks the subscribers' inboxes, so
    /// a long script would otherwise stop all deliveries.
    outbox: Option<Multi>,
    attempt: &'s Attempt,
    /// Registers the keys that scripts read.
    tracker: Option<&'s Arc<Tracker>>,
}

impl<'s> Runner<'s> {
    pub fn new(session: &'s Session, attempt: &'s Attempt, has_script: bool) -> Result<Runner<'s>, Fault> {
        let (thread, user, tracker) = (&session.thread, session.user()?, session.reading_tracker());
        Ok(Runner { thread, user, outbox: has_script.then(Multi::default), attempt, tracker })
    }

    /// Publishes the messages of scripts. This must be the transaction's last step.
    pub async fn publish(&mut self, tx: &mut Transaction<'_>) -> Result<(), Stop> {
        match self.outbox.take().filter(|outbox| outbox.commands > 0) {
            Some(outbox) => Box::pin(pubsub::publish_all(tx, &outbox.parse()?)).await,
            None => Ok(()),
        }
    }

    async fn run<'c, 'a>(
        &mut self,
        tx: &mut Transaction<'_>,
        mut db: u8,
        commands: &'c [Command<'a>],
        mut out: Output,
    ) -> Result<Outcome<'c, 'a>, Stop> {
        let (mut deferred, mut memory) = (Vec::new(), BufferMemory::default());
        for run in commands.chunk_by(|a, b| is_for_engine(a) && is_for_engine(b)) {
            let command = &run[0];
            match (command.spec.class, command.spec.name) {
                _ if is_for_engine(command) => tx.execute(db, run, &mut out).await?,
                (Class::Script, _) => Box::pin(script::run(tx, db, command, self, &mut out)).await?,
                (Class::PubSub, _) => Box::pin(self.other(tx, db, command, &mut out)).await?,
                (_, "unwatch") => out.ok(),
                (_, "select") => match database(command.args[1]) {
                    Ok(_) => out.ok(),
                    Err(fault) => out.error(fault.text()),
                },
                _ => deferred.push((out.bytes.len(), command)),
            }
            db = database_after(db, command);
            memory.resize(&self.user.share, out.bytes.len().saturating_sub(SMALL_BUFFER))?;
        }
        self.publish(tx).await?;
        Ok(Outcome { replies: out.bytes, deferred, _memory: memory })
    }
}

impl Caller for Runner<'_> {
    fn permit(&self, db: u8, command: &Command<'_>) -> Result<(), Fault> {
        self.user.share.spend(1);
        self.user.permit(db, command)
    }

    fn user(&self) -> &str {
        &self.user.identity.account.user
    }

    fn share(&self) -> &Share {
        &self.user.share
    }

    fn attempt(&self) -> &Attempt {
        self.attempt
    }

    fn observe(&self, db: u8, command: &Command<'_>) {
        let Thread { server, stats, .. } = self.thread;
        self.tracker.inspect(|tracker| server.tracking.register(tracker, command, stats));
        server.monitors.show(db, &"lua", command, stats);
        stats.count(command.spec, CommandCounter::Calls);
    }

    fn is_admin(&self) -> bool {
        self.user.has(Privilege::Super)
    }

    async fn other(
        &mut self,
        tx: &mut Transaction<'_>,
        _db: u8,
        command: &Command<'_>,
        out: &mut Output,
    ) -> Result<(), Stop> {
        let result = match (command.spec.class, &mut self.outbox) {
            (Class::PubSub, Some(outbox)) if pubsub::is_publish(command) => {
                pubsub::count_receivers(&self.thread.volatile, command).await.and_then(|receivers| {
                    outbox.queue(command, &self.user.share)?;
                    out.count(receivers);
                    Ok(())
                })
            }
            (Class::PubSub, Some(_)) => {
                pubsub::run(&mut Store::Autocommit(&self.thread.volatile), command, out).await
            }
            (Class::PubSub, None) => pubsub::run(&mut Store::Transaction(tx), command, out).await,
            _ => admin::run(self.thread, self.user, command, out).await,
        };
        if let Err(Stop::Fault(fault)) = &result {
            out.error(fault.text());
            return Ok(());
        }
        result
    }
}

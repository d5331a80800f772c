//! Commands that run one at a time, because they depend on the connection's state or change it.

use std::time::Instant;

use tokio::task::coop::consume_budget;
use twofold_redis::{
    fault::Fault,
    spec::{Class, Command, NO_AUTH},
};
use twofold_redis_engine::{Stop, keyspace};

use super::{
    clients::Signal,
    discovery::is_divided,
    multi::Multi,
    pubsub,
    session::{Replies, Session},
    stats::{CommandCounter, Counter},
    words::{database, unsupported},
};

impl Session {
    /// Executes or queues one command.
    pub async fn execute(&mut self, command: Result<Command<'_>, Fault>) {
        consume_budget().await;
        self.thread.stats.add(Counter::Commands, 1);
        if self.replies != Replies::On {
            self.flush().await;
        }
        self.refresh_user();
        if self.is_closing() {
            return;
        }
        if self.replies == Replies::SkipNext {
            self.replies = Replies::SkipThis;
        }
        // Confirmations of subscriptions are push messages, which `CLIENT REPLY` does not suppress.
        let is_push = command.as_ref().is_ok_and(pubsub::changes_subscriptions);
        let (was_muted, spec) = (self.is_muted(), command.as_ref().ok().map(|command| command.spec));
        match command.and_then(|command| self.admit(command)) {
            Ok(None) => {}
            Ok(Some(command)) => Box::pin(self.run_admitted(&command)).await,
            Err(fault) => {
                self.multi.iter_mut().for_each(Multi::abort);
                spec.inspect(|spec| self.thread.stats.count(spec, CommandCounter::Rejected));
                self.thread.stats.count_error(fault.text());
                self.output.error(fault.text());
            }
        }
        self.has_caching_hint &= self.multi.is_some() || spec.is_some_and(|spec| spec.name == "client");
        if was_muted && !is_push {
            self.discard_if_muted();
        }
        if self.replies == Replies::SkipThis {
            self.replies = Replies::On;
        }
        self.update_details();
        self.flush_if_large().await;
    }

    /// Checks that the command is allowed now. Returns it unless it was queued for `EXEC`.
    fn admit<'a>(&mut self, command: Command<'a>) -> Result<Option<Command<'a>>, Fault> {
        let (name, class) = (command.spec.name, command.spec.class);
        if self.is_for_sentinel(&command) {
            self.answer_as_sentinel(&command)?;
            return Ok(None);
        }
        if !command.spec.has(NO_AUTH) && !self.greets_sentinel(&command) {
            self.user()?.permit(self.multi.as_ref().map_or(self.db, Multi::db), &command)?;
        }
        self.check_slot(&command)?;
        if let Class::Refused(feature) = class {
            return Err(unsupported(name, &format!("Twofold does not implement {feature}")));
        }
        if self.is_subscriber_only()
            && !pubsub::changes_subscriptions(&command)
            && !matches!(name, "ping" | "quit" | "reset")
        {
            let allowed = "(P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET";
            return Err(Fault::reply(format!(
                "ERR Can't execute '{name}': only {allowed} are allowed in this context"
            )));
        }
        match (&mut self.multi, &self.user) {
            (Some(multi), Some(user))
                if !matches!(name, "exec" | "discard" | "multi" | "watch" | "quit" | "reset") =>
            {
                multi.queue(&command, &user.share)?;
                self.output.simple("QUEUED");
                Ok(None)
            }
            _ => Ok(Some(command)),
        }
    }

    async fn run_admitted(&mut self, command: &Command<'_>) {
        let (began, start, alone) = (Instant::now(), self.output.bytes.len(), std::slice::from_ref(command));
        self.client.record(command.spec, began);
        // MONITOR shows EXEC after its commands.
        let (before, after) = alone.split_at(usize::from(command.spec.name != "exec"));
        self.observe(before);
        let result = self.dispatch(command).await;
        self.observe(after);
        let is_failed = result.inspect_err(|stop| self.fail(stop)).is_err();
        match command.spec.class {
            // Waiting does not make a command slow.
            Class::Blocking => {
                self.thread.stats.count_batch(alone, 0, self.output.bytes.get(start..).unwrap_or_default())
            }
            // Other commands may have flushed the output.
            _ => self.record(
                began.elapsed(),
                alone,
                if is_failed || command.spec.class == Class::Data { start } else { usize::MAX },
            ),
        }
    }

    /// Runs an admitted command. After an error, the output has no part of its reply.
    async fn dispatch(&mut self, command: &Command<'_>) -> Result<(), Stop> {
        let (args, alone) = (&command.args[1..], std::slice::from_ref(command));
        if command.spec.class != Class::Server && !pubsub::changes_subscriptions(command) {
            self.await_subscriptions().await;
        }
        // If MULTI were refused, the commands pipelined after it would run outside the transaction.
        if !matches!(command.spec.class, Class::Transaction | Class::Server) {
            self.charge(1).await?;
        }
        match (command.spec.class, command.spec.name) {
            (Class::Blocking, _) => Box::pin(self.block(command)).await,
            (Class::Data, _) => Box::pin(self.run_alone(command)).await,
            (Class::Flush, _) => Box::pin(self.flush_databases(command)).await,
            (Class::Script, _) => Box::pin(self.transact(alone, &[], false)).await,
            (Class::PubSub, _) => Box::pin(self.pubsub(command)).await,
            (Class::Transaction, _) => Box::pin(self.transaction_command(command)).await,
            (_, "ping") if self.is_subscriber_only() && args.len() < 2 => self.subscriber_ping(args).await,
            (_, "auth") => self.auth(args).await,
            (_, "hello") => self.hello(args).await,
            (_, "reset") => self.reset().await,
            (_, "select") => {
                self.db = database(args[0])?;
                self.output.ok();
                Ok(())
            }
            (_, "quit") => {
                self.output.ok();
                self.discard_if_muted();
                self.flush().await;
                self.client.signal(Signal::Close);
                Ok(())
            }
            _ => self.server_command(command).await,
        }
    }

    async fn flush_databases(&mut self, command: &Command<'_>) -> Result<(), Stop> {
        keyspace::flush(&self.thread.engine, self.db, command, &mut self.output).await?;
        if self.thread.server.changes.is_open() {
            // This node's tracking clients are told before the reply, so those that start later are not told at all. If the stream
            // fails, they are disconnected.
            let _ = self.thread.server.changes.catch_up(&self.thread).await;
        }
        Ok(())
    }

    pub async fn run_alone(&mut self, command: &Command<'_>) -> Result<(), Stop> {
        let start = self.output.bytes.len();
        let result = self.thread.engine.run(self.db, std::slice::from_ref(command), &mut self.output).await;
        result.inspect_err(|_| self.output.bytes.truncate(start))?;
        if is_divided(command) {
            self.keep_own_share(start);
        }
        Ok(())
    }
}

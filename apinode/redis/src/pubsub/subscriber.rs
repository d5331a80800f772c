//! A connection's subscriptions.

use std::collections::BTreeSet;

use twofold_redis::{fault::Fault, spec::Command};
use twofold_redis_engine::Stop;

use super::{
    Kind, Store, barrier::Holds, broker::Change, changes_subscriptions, check_names, may_be_keyspace, run,
    write_confirmation,
};
use crate::{clients::Signal, memory::BufferMemory, session::Session, user::User};

#[derive(Default)]
pub(crate) struct Subscriptions {
    /// Indexed by [`Kind`].
    names: [BTreeSet<Vec<u8>>; 3],
    memory: BufferMemory,
    pub holds: Holds,
}

impl Subscriptions {
    pub fn counts(&self) -> [usize; 3] {
        self.names.each_ref().map(BTreeSet::len)
    }

    pub fn channels_and_patterns(&self) -> [&BTreeSet<Vec<u8>>; 2] {
        [Kind::Channel, Kind::Pattern].map(|kind| &self.names[kind as usize])
    }
}

/// An estimate of the bytes that a subscription takes here and in the broker.
fn cost(name: &[u8]) -> usize {
    2 * name.len() + 384
}

impl Session {
    /// A RESP2 subscriber cannot tell replies from messages, so it may send only a few commands.
    #[inline]
    pub fn is_subscriber_only(&self) -> bool {
        self.subscriptions.counts() != [0; 3] && !self.output.is_resp3()
    }

    pub async fn pubsub(&mut self, command: &Command<'_>) -> Result<(), Stop> {
        if !changes_subscriptions(command) {
            return run(&mut Store::Autocommit(&self.thread.volatile), command, &mut self.output).await;
        }
        let (verb, names) = (command.spec.name, &command.args[1..]);
        check_names(names)?;
        self.raise_barrier();
        let names = names.iter().map(|name| name.to_vec()).collect();
        Ok(if verb.ends_with("unsubscribe") {
            self.unsubscribe(verb, names).await
        } else {
            self.subscribe(verb, names).await
        }?)
    }

    async fn subscribe(&mut self, verb: &str, names: Vec<Vec<u8>>) -> Result<(), Fault> {
        let (kind, share) = (Kind::of(verb), self.user()?.share.clone());
        let bytes = names.iter().map(|name| cost(name)).sum();
        self.subscriptions.memory.grow(&share, bytes)?;
        self.client.mailbox.charge_to(&share);
        let (server, is_keyspace) =
            (&self.thread.server, names.iter().any(|name| may_be_keyspace(kind, name)));
        let change = async {
            // The subscriber gets the events of all later writes, and of no earlier one.
            if is_keyspace && server.settings.notifications().is_enabled() {
                server.changes.catch_up(&self.thread).await.map_err(|stop| Fault::reply(stop.text()))?;
            }
            self.change(kind, names.clone(), true).await
        };
        let result = change.await;
        result.inspect_err(|_| self.subscriptions.memory.shrink(bytes))?;
        for name in names {
            if !self.subscriptions.names[kind as usize].insert(name.clone()) {
                self.subscriptions.memory.shrink(cost(&name));
            }
            self.confirm(verb, Some(&name));
        }
        Ok(())
    }

    async fn unsubscribe(&mut self, verb: &str, mut names: Vec<Vec<u8>>) -> Result<(), Fault> {
        let kind = Kind::of(verb);
        let subscribed = &self.subscriptions.names[kind as usize];
        if names.is_empty() {
            names.extend(subscribed.iter().cloned());
        }
        if !subscribed.is_empty() {
            self.change(
                kind,
                names.iter().filter(|&name| subscribed.contains(name)).cloned().collect(),
                false,
            )
            .await?;
            self.receive_backlog().await;
        }
        if names.is_empty() {
            self.confirm(verb, None);
        }
        for name in names {
            if self.subscriptions.names[kind as usize].remove(&name) {
                self.subscriptions.memory.shrink(cost(&name));
            }
            self.confirm(verb, Some(&name));
        }
        Ok(())
    }

    /// Replies after the messages that were published before the `PING`.
    pub async fn subscriber_ping(&mut self, args: &[&[u8]]) -> Result<(), Stop> {
        if !self.is_muted() {
            self.raise_barrier();
            self.change(Kind::Channel, Vec::new(), false).await?;
            self.receive_backlog().await;
            self.output.bulks(&[b"pong", args.first().copied().unwrap_or_default()]);
        }
        Ok(())
    }

    /// Ends all subscriptions without confirmations.
    pub async fn drop_subscriptions(&mut self) {
        let subscriptions = std::mem::take(&mut self.subscriptions);
        for (kind, names) in
            Kind::ALL.into_iter().zip(subscriptions.names).filter(|(_, names)| !names.is_empty())
        {
            // A broker that fails has dropped every subscription.
            let _ = self.change(kind, names.into_iter().collect(), false).await;
        }
        self.client.mailbox.clear();
    }

    fn raise_barrier(&mut self) {
        self.thread.server.barrier.raise(self.client.way.peer.ip(), &mut self.subscriptions.holds);
    }

    async fn change(&self, kind: Kind, names: Vec<Vec<u8>>, subscribes: bool) -> Result<(), Fault> {
        self.thread.server.broker.apply(Change { client: self.client.clone(), kind, names, subscribes }).await
    }

    fn confirm(&mut self, verb: &str, name: Option<&[u8]>) {
        let [channels, patterns, shards] = self.subscriptions.counts();
        let count = if Kind::of(verb) == Kind::Shard { shards } else { channels + patterns };
        write_confirmation(&mut self.output, verb, name, count);
    }

    /// Moves some waiting messages to the output. Returns whether there were any.
    #[inline]
    pub fn receive_messages(&mut self) -> bool {
        self.client.take(Signal::Mail) && self.move_messages() > 0
    }

    async fn receive_backlog(&mut self) {
        let mut backlog = self.client.mailbox.waiting();
        while backlog > 0 && !self.is_closing() {
            backlog = backlog.saturating_sub(self.move_messages());
            self.flush_if_large().await;
        }
    }

    fn move_messages(&mut self) -> usize {
        self.refresh_user();
        if self.subscriptions.counts() != [0; 3]
            && self.client.mailbox.waiting() > 0
            && !self.user().is_ok_and(User::may_subscribe)
        {
            self.client.signal(Signal::Close);
        }
        if self.is_closing() {
            return 0;
        }
        let moved = self.client.mailbox.pop_into(self.user.as_ref(), &mut self.output);
        if self.client.mailbox.waiting() > 0 {
            self.client.signal(Signal::Mail);
        }
        moved
    }
}

//! The part of the discovery port that acts as a Sentinel: it names a master, and announces when that changes.

use std::{collections::BTreeSet, str::FromStr};

use twofold_redis::{
    fault::{Fault, Result},
    glob,
    resp::{Output, Reply},
    spec::Command,
};

use super::{
    Thread,
    discovery::{Discovery, Member, Topology, map, text},
    pubsub::{Message, Requires, write_confirmation},
    session::Session,
    words::{keyword, other_subcommand},
};

const SWITCH_CHANNEL: &[u8] = b"+switch-master";
/// The bytes of the names to which a client can subscribe without a login.
const LOCAL_BYTES_MAX: usize = 16 << 10;

/// Which API node a Sentinel names as the master.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum MasterChoice {
    /// All name the same one: the combined node with the lowest ID, or else the node with the lowest ID.
    #[default]
    Shared,
    /// Each names itself, which spreads clients that ask only one Sentinel.
    Own,
}

impl FromStr for MasterChoice {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<MasterChoice, &'static str> {
        match text {
            "shared" => Ok(MasterChoice::Shared),
            "own" => Ok(MasterChoice::Own),
            _ => Err("specify shared or own"),
        }
    }
}

/// A client's subscriptions on the discovery port.
#[derive(Clone, Default, Debug)]
pub(super) struct Listening {
    /// The channels and the patterns that only this node knows of. They need no login, and get nothing but announcements.
    local: [BTreeSet<Vec<u8>>; 2],
    /// Whether one of its ordinary subscriptions is to the announcements, and those of its ordinary patterns that match them.
    ordinary: (bool, Vec<Vec<u8>>),
}

impl Listening {
    pub fn local_count(&self) -> usize {
        self.local.iter().map(BTreeSet::len).sum()
    }

    /// The messages by which it gets an announcement.
    fn messages<'a>(&'a self, payload: &'a [u8]) -> impl Iterator<Item = Vec<&'a [u8]>> {
        let is_subscribed = self.ordinary.0 || self.local[0].contains(SWITCH_CHANNEL);
        let patterns = self.local[1].iter().filter(|pattern| glob::matches(pattern, SWITCH_CHANNEL));
        let by_pattern = patterns
            .chain(&self.ordinary.1)
            .map(move |pattern| vec![b"pmessage", &pattern[..], SWITCH_CHANNEL, payload]);
        is_subscribed.then(|| vec![b"message", SWITCH_CHANNEL, payload]).into_iter().chain(by_pattern)
    }
}

impl Discovery {
    fn master<'a>(&'a self, topology: &'a Topology) -> &'a Member {
        if self.master_choice == MasterChoice::Own { &self.own } else { topology.preferred() }
    }

    /// Announces the masters that a new topology has replaced. All nodes name the same successor, because a client can listen to several.
    pub(super) fn announce_switches(&self, thread: &Thread, old: &Topology, new: &Topology) {
        let is_replaced = |member: &&Member| match self.master_choice {
            MasterChoice::Shared => *member == old.preferred() && *member != new.preferred(),
            MasterChoice::Own => !new.members().contains(member),
        };
        let next = new.preferred();
        for former in old.members().iter().filter(is_replaced) {
            for client in thread.server.clients.all() {
                let listening = client.details().listening.clone();
                for name in &self.master_names {
                    let payload = format!(
                        "{name} {} {} {} {}",
                        former.host, former.redis_port, next.host, next.redis_port
                    );
                    for words in listening.messages(payload.as_bytes()) {
                        client.deliver(&Message::new(&words, Requires::Nothing, 1), &thread.stats);
                    }
                }
            }
        }
    }

    /// `ROLE`
    pub fn role(&self) -> Reply {
        Reply::Array(vec![
            text("sentinel"),
            Reply::Array(self.master_names.iter().map(|name| text(name)).collect()),
        ])
    }

    /// `SENTINEL`
    pub fn sentinel(&self, command: &Command<'_>, out: &mut Output) -> Result<()> {
        let topology = self.topology();
        let (others, count) = (
            topology.members().iter().filter(|member| **member != self.own),
            (topology.members().len() - 1).to_string(),
        );
        let describe = |name: &[u8], member: &Member, port: u16, flags: &str| {
            let more = [
                ("num-other-sentinels", &count[..]),
                ("num-slaves", "0"),
                ("quorum", "1"),
                ("role-reported", flags),
            ];
            let (port, id) = (port.to_string(), member.name());
            let fields = [("ip", &member.host[..]), ("port", &port), ("runid", &id), ("flags", flags)]
                .into_iter()
                .chain(more);
            map([("name", Reply::Bulk(name.into()))]
                .into_iter()
                .chain(fields.map(|(name, value)| (name, text(value)))))
        };
        let chosen = self.master(&topology);
        let master = |name: &[u8]| describe(name, chosen, chosen.redis_port, "master");
        let reply = match (keyword(command.args[1]).as_str(), &command.args[2..]) {
            ("get-master-addr-by-name", [_]) => {
                Reply::Array(vec![text(&chosen.host), text(&chosen.redis_port.to_string())])
            }
            ("master", [name]) => master(name),
            ("masters", []) => {
                Reply::Array(self.master_names.iter().map(|name| master(name.as_bytes())).collect())
            }
            ("replicas" | "slaves", [_]) => Reply::Array(Vec::new()),
            ("sentinels", [_]) => Reply::Array(
                others
                    .map(|other| describe(other.name().as_bytes(), other, other.port, "sentinel"))
                    .collect(),
            ),
            ("myid", []) => text(&self.own.name()),
            _ => {
                let usage = [
                    "GET-MASTER-ADDR-BY-NAME <name>",
                    "MASTER <name>",
                    "MASTERS",
                    "MYID",
                    "REPLICAS <name>",
                    "SENTINELS <name>",
                ];
                return other_subcommand(command, &usage, out);
            }
        };
        out.reply(&reply);
        Ok(())
    }
}

impl Session {
    /// Whether a command concerns the subscriptions that only this node knows of. Clients usually send a Sentinel no password, and its
    /// announcements must not depend on a cluster that accepts writes.
    pub fn is_for_sentinel(&self, command: &Command<'_>) -> bool {
        if self.topology.is_none() || self.subscriptions.counts() != [0; 3] {
            return false;
        }
        let is_local = self.user.is_none() || self.client.details().listening.local_count() > 0;
        let is_event = |name: &&[u8]| name.starts_with(b"+") || name.starts_with(b"-");
        match command.spec.name {
            "subscribe" => {
                is_local || command.args[1..].iter().all(is_event) && command.args.contains(&SWITCH_CHANNEL)
            }
            "psubscribe" | "unsubscribe" | "punsubscribe" | "ping" => is_local,
            _ => false,
        }
    }

    /// Whether clients send this command to a Sentinel before any login.
    pub fn greets_sentinel(&self, command: &Command<'_>) -> bool {
        const ON_ITSELF: [&str; 5] = ["getname", "id", "maint_notifications", "setinfo", "setname"];
        self.topology.is_some()
            && match command.spec.name {
                "client" => ON_ITSELF.contains(&keyword(command.args[1]).as_str()),
                name => name == "role",
            }
    }

    /// Answers a command for which [`Session::is_for_sentinel`] holds.
    pub fn answer_as_sentinel(&mut self, command: &Command<'_>) -> Result<()> {
        let (name, names, out) = (command.spec.name, &command.args[1..], &mut self.output);
        let listening = &mut self.client.details().listening;
        if name == "ping" {
            match listening.local_count() > 0 && !out.is_resp3() {
                true => out.bulks(&[b"pong", names.first().copied().unwrap_or_default()]),
                false => out.simple("PONG"),
            }
            return Ok(());
        }
        let (kind, subscribes) = (usize::from(name.starts_with('p')), !name.contains("unsub"));
        let held = listening.local.iter().flatten().map(Vec::as_slice);
        if subscribes
            && held.chain(names.iter().copied()).map(|name| name.len() + 1).sum::<usize>() > LOCAL_BYTES_MAX
        {
            return Err(Fault::reply("ERR the subscriptions to a Sentinel's announcements exceed 16 KiB"));
        }
        let names: Vec<Vec<u8>> = match names {
            [] => listening.local[kind].iter().cloned().collect(),
            names => names.iter().map(|name| name.to_vec()).collect(),
        };
        if names.is_empty() {
            write_confirmation(out, name, None, listening.local_count());
        }
        for channel in names {
            match subscribes {
                true => listening.local[kind].insert(channel.clone()),
                false => listening.local[kind].remove(&channel),
            };
            write_confirmation(out, name, Some(&channel), listening.local_count());
        }
        Ok(())
    }

    /// Records which of the client's ordinary subscriptions get announcements.
    pub(super) fn note_listening(&self, listening: &mut Listening) {
        let [channels, patterns] = self.subscriptions.channels_and_patterns();
        let matching = patterns.iter().filter(|pattern| glob::matches(pattern, SWITCH_CHANNEL));
        listening.ordinary = (channels.contains(SWITCH_CHANNEL), matching.cloned().collect());
    }
}

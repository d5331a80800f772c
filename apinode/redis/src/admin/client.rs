//! `CLIENT`: the connections of this API node.

use std::{collections::BTreeSet, sync::Arc};

use twofold_redis::{
    fault::{Fault, Result, check_size},
    number,
    spec::Command,
};
use twofold_redis_engine::Stop;
use twofold_sql_accounts::privilege::Privilege;

use crate::{
    clients::{Client, Signal},
    session::{Replies, Session},
    words::{excerpt, keyword, other_subcommand, unsupported},
};

const USAGE: &[&str] = &[
    "CACHING (YES | NO)",
    "GETNAME",
    "GETREDIR",
    "ID",
    "INFO",
    "KILL (<ip:port> | (ID | ADDR | LADDR | TYPE | USER | SKIPME) <value> ...)",
    "LIST [TYPE <type> | ID <id> ...]",
    "NO-EVICT (ON | OFF)",
    "REPLY (ON | OFF | SKIP)",
    "SETINFO (LIB-NAME | LIB-VER) <value>",
    "SETNAME <name>",
    "TRACKING (ON | OFF) [REDIRECT <id>] [PREFIX <prefix> ...] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]",
    "TRACKINGINFO",
    "UNBLOCK <id> [TIMEOUT | ERROR]",
];
const NAME_MAX: usize = 1024;
/// Enough for each filter of `CLIENT KILL` and its value.
const FILTER_WORDS_MAX: usize = 12;

pub(crate) fn client_name(name: &[u8]) -> Result<String> {
    check_size("a client name", name.len(), NAME_MAX)?;
    if !name.iter().all(u8::is_ascii_graphic) {
        return Err(Fault::reply("ERR Client names cannot contain spaces, newlines or special characters."));
    }
    Ok(String::from_utf8_lossy(name).into_owned())
}

impl Session {
    pub(super) async fn client_command(&mut self, command: &Command<'_>) -> Result<(), Stop> {
        if !self.greets_sentinel(command) {
            self.user()?;
        }
        match &command.args[1..] {
            [name, switch, options @ ..] if keyword(name) == "tracking" => {
                Box::pin(self.set_tracking(switch, options)).await
            }
            _ => Ok(self.local_client_command(command)?),
        }
    }

    /// The subcommands that do not involve the cluster.
    fn local_client_command(&mut self, command: &Command<'_>) -> Result<()> {
        match (keyword(command.args[1]).as_str(), &command.args[2..]) {
            ("id", []) => self.output.count(self.client.id),
            ("info", []) => self.output.verbatim(&describe(&self.client)),
            ("getredir", []) => {
                self.output.integer(self.client.details().redirect.map_or(-1, |id| id as i64))
            }
            ("getname", []) => self
                .output
                .optional(Some(self.client.details().name.as_bytes()).filter(|name| !name.is_empty())),
            ("setname", [name]) => {
                self.client.details().name = client_name(name)?;
                self.output.ok();
            }
            ("setinfo", [attribute, value]) => {
                match keyword(attribute).as_str() {
                    "lib-name" => self.client.details().lib_name = client_name(value)?,
                    "lib-ver" => self.client.details().lib_version = client_name(value)?,
                    _ => {
                        return Err(Fault::reply(format!(
                            "ERR Unrecognized option '{}'",
                            excerpt(attribute)
                        )));
                    }
                }
                self.output.ok();
            }
            ("list", filter) => self.list_clients(filter)?,
            ("kill", [address]) => match self.kill(&[b"addr", address, b"skipme", b"no"])? {
                0 => return Err(Fault::reply("ERR No such client")),
                _ => self.output.ok(),
            },
            ("kill", filters @ [_, ..]) if filters.len() <= FILTER_WORDS_MAX => {
                self.output.count(self.kill(filters)?)
            }
            ("unblock", [id]) => self.unblock(id, b"timeout")?,
            ("unblock", [id, reason]) => self.unblock(id, reason)?,
            ("reply", [mode]) => self.set_replies(mode)?,
            ("no-evict", [mode]) => {
                let is_on = keyword(mode) == "on";
                if !is_on && keyword(mode) != "off" {
                    return Err(Fault::reply("ERR syntax error"));
                }
                self.set_no_evict(is_on);
                self.output.ok();
            }
            ("caching", [answer]) => self.set_caching(answer)?,
            ("trackinginfo", []) => self.describe_tracking(),
            (name @ ("pause" | "unpause"), _) => {
                return Err(unsupported(&format!("client {name}"), "see CLIENT HELP"));
            }
            _ => other_subcommand(command, USAGE, &mut self.output)?,
        }
        Ok(())
    }

    fn set_replies(&mut self, mode: &[u8]) -> Result<()> {
        self.replies = match keyword(mode).as_str() {
            "on" => Replies::On,
            "skip" if self.replies != Replies::Off => Replies::SkipNext,
            "off" | "skip" => Replies::Off,
            _ => return Err(Fault::SYNTAX),
        };
        if self.replies == Replies::On {
            self.output.ok();
        }
        Ok(())
    }

    /// The user's own connections, or all if the user has `privilege`.
    fn accessible(&self, privilege: Privilege) -> Result<Vec<Arc<Client>>> {
        let (user, mut clients) = (self.user()?, self.thread.server.clients.all());
        if !user.has(privilege) {
            clients.retain(|client| client.details().account.as_ref() == Some(&user.identity.account));
        }
        Ok(clients)
    }

    fn list_clients(&mut self, filter: &[&[u8]]) -> Result<()> {
        let mut clients = self.accessible(Privilege::Process)?;
        match filter {
            [] => {}
            [word, kind] if keyword(word) == "type" => retain_type(&mut clients, kind)?,
            [word, _, ..] if keyword(word) == "id" => retain_ids(&mut clients, &filter[1..])?,
            _ => return Err(Fault::SYNTAX),
        }
        self.output.verbatim(&clients.iter().map(|client| describe(client)).collect::<String>());
        Ok(())
    }

    fn kill(&self, filters: &[&[u8]]) -> Result<u64> {
        let (mut clients, mut skips_self) = (self.accessible(Privilege::Super)?, true);
        for filter in filters.chunks(2) {
            let &[name, value] = filter else { return Err(Fault::SYNTAX) };
            match (keyword(name).as_str(), keyword(value).as_str()) {
                ("id", _) => retain_ids(&mut clients, &[value])?,
                ("type", _) => retain_type(&mut clients, value)?,
                ("addr", address) => clients.retain(|client| client.way.peer.to_string() == address),
                ("laddr", address) => clients.retain(|client| client.local.to_string() == address),
                ("user", _) => clients.retain(|client| {
                    client.details().account.as_ref().is_some_and(|account| account.user.as_bytes() == value)
                }),
                ("skipme", answer @ ("yes" | "no")) => skips_self = answer == "yes",
                _ => return Err(Fault::SYNTAX),
            }
        }
        clients.retain(|client| !skips_self || client.id != self.client.id);
        clients.iter().for_each(|client| client.signal(Signal::Close));
        Ok(clients.len() as u64)
    }

    fn unblock(&mut self, id: &[u8], reason: &[u8]) -> Result<()> {
        let signal = match keyword(reason).as_str() {
            "timeout" => Signal::UnblockWithTimeout,
            "error" => Signal::UnblockWithError,
            _ => return Err(Fault::reply("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")),
        };
        let mut clients = self.accessible(Privilege::Super)?;
        retain_ids(&mut clients, &[id])?;
        let was_blocked = clients.first().is_some_and(|client| {
            // The lock keeps the signal from reaching the client's next command.
            let mut details = client.details();
            if details.is_blocked {
                client.signal(signal);
            }
            std::mem::take(&mut details.is_blocked)
        });
        self.output.count(was_blocked.into());
        Ok(())
    }
}

fn retain_ids(clients: &mut Vec<Arc<Client>>, ids: &[&[u8]]) -> Result<()> {
    let ids = ids.iter().map(|id| number::integer(id)).collect::<Result<BTreeSet<_>>>()?;
    clients.retain(|client| ids.contains(&(client.id as i64)));
    Ok(())
}

fn retain_type(clients: &mut Vec<Arc<Client>>, kind: &[u8]) -> Result<()> {
    match keyword(kind).as_str() {
        "normal" => clients.retain(|client| client.details().subscriptions == [0; 3]),
        "pubsub" => clients.retain(|client| client.details().subscriptions != [0; 3]),
        "master" | "replica" | "slave" => clients.clear(),
        _ => return Err(Fault::reply(format!("ERR Unknown client type '{}'", excerpt(kind)))),
    }
    Ok(())
}

/// A line of `CLIENT LIST`.
fn describe(client: &Client) -> String {
    let details = client.details();
    let [channels, patterns, shards] = details.subscriptions;
    let flags = [
        (details.subscriptions != [0; 3], 'P'),
        (details.queued.is_some(), 'x'),
        (details.is_blocked, 'b'),
        (details.is_monitor, 'O'),
        (details.redirect.is_some(), 't'),
        (details.is_spared, 'e'),
    ];
    let flags: String = flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)).collect();
    let user = details.account.as_ref().map_or("", |account| &account.user);
    // Buffer sizes are not tracked per connection, but libraries fail to parse a line without them.
    format!(
        "id={} addr={} laddr={} fd=-1 name={} age={} idle={} flags={} db={} sub={channels} psub={patterns} ssub={shards} multi={} \
         qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 obl=0 oll=0 omem=0 tot-mem=0 events=r \
         cmd={} user={} redir={} resp={} lib-name={} lib-ver={}\n",
        client.id,
        client.way.peer,
        client.local,
        details.name,
        client.connected.elapsed().as_secs(),
        client.idle_seconds(),
        if flags.is_empty() { "N" } else { &flags },
        details.db,
        details.queued.map_or(-1, |commands| commands as i64),
        client.last_command().map_or("NULL", |spec| spec.name),
        user.replace(char::is_whitespace, "_"),
        details.redirect.map_or(-1, |id| id as i64),
        if details.is_resp3 { 3 } else { 2 },
        details.lib_name,
        details.lib_version,
    )
}

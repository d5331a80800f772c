//! The discovery port, for clients that are configured for Redis Cluster or Sentinel.
//!
//! Each API node with that port keeps an expiring field in a hash of the internal database. The live nodes divide the hash slots
//! among themselves, although each still serves every key. [`super::sentinel`] serves Sentinel clients.

use std::{
    ops::Range,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::time::sleep;
use twofold_apinode_common::lock;
use twofold_redis::{
    fault::{Fault, Result},
    layout::INTERNAL,
    resp::{Output, Reply},
    spec::{Class, Command},
};
use twofold_redis_engine::Stop;

use super::{
    Thread,
    sentinel::MasterChoice,
    session::Session,
    words::{keyword, other_subcommand},
};

const SLOTS: usize = 16_384;
const MEMBERS: &[u8] = b"discovery:nodes";
/// Has a field for each of those members that is a combined node.
const COMBINED: &[u8] = b"discovery:combined";
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);
const LEASE_MS: &[u8] = b"2000";

/// An API node as its clients reach it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Member {
    /// Its node ID.
    pub id: u16,
    /// Its host name or address.
    pub host: String,
    /// Its discovery port.
    pub port: u16,
    /// Its ordinary Redis port.
    pub redis_port: u16,
}

impl Member {
    fn parse(id: &[u8], address: &[u8]) -> Option<Member> {
        let mut words = str::from_utf8(address).ok()?.splitn(3, ' ');
        let (port, redis_port) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        Some(Member {
            id: str::from_utf8(id).ok()?.parse().ok()?,
            host: words.next()?.into(),
            port,
            redis_port,
        })
    }

    pub(super) fn name(&self) -> String {
        format!("{:040}", self.id)
    }
}

/// The slot of a key: the CRC-16 of its hash tag, if it has one.
fn slot_of(key: &[u8]) -> usize {
    let rest = memchr::memchr(b'{', key).map(|start| &key[start + 1..]);
    let tag = rest.and_then(|rest| Some(&rest[..memchr::memchr(b'}', rest)?])).filter(|tag| !tag.is_empty());
    let shift = |crc: u16, _| crc << 1 ^ if crc & 0x8000 != 0 { 0x1021 } else { 0 };
    usize::from(
        tag.unwrap_or(key).iter().fold(0, |crc, &byte| (0..8).fold(crc ^ u16::from(byte) << 8, shift)),
    ) % SLOTS
}

/// The live members in the order of their IDs, which always include this node.
#[derive(PartialEq)]
pub(super) struct Topology {
    members: Vec<Member>,
    own: usize,
    /// The first combined node, or else the first member.
    preferred: usize,
}

impl Topology {
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    pub fn preferred(&self) -> &Member {
        &self.members[self.preferred]
    }

    fn slots(&self, member: usize) -> Range<usize> {
        member * SLOTS / self.members.len()..(member + 1) * SLOTS / self.members.len()
    }

    fn owns(&self, key: &[u8]) -> bool {
        self.slots(self.own).contains(&slot_of(key))
    }

    fn with_slots(&self) -> impl Iterator<Item = (&Member, Range<usize>)> {
        self.members.iter().enumerate().map(|(index, member)| (member, self.slots(index)))
    }
}

pub(super) struct Discovery {
    pub own: Member,
    /// The names that `SENTINEL MASTERS` lists. The other subcommands accept any name.
    pub master_names: Vec<String>,
    pub master_choice: MasterChoice,
    is_combined: bool,
    topology: Mutex<Arc<Topology>>,
}

impl Discovery {
    pub fn new(
        own: Member,
        is_combined: bool,
        master_names: Vec<String>,
        master_choice: MasterChoice,
    ) -> Discovery {
        let topology = Mutex::new(Arc::new(Topology { members: vec![own.clone()], own: 0, preferred: 0 }));
        Discovery { own, master_names, master_choice, is_combined, topology }
    }

    pub fn topology(&self) -> Arc<Topology> {
        lock(&self.topology).clone()
    }

    /// Renews this node's lease forever. While the cluster is unavailable, the last topology stays.
    pub async fn run(&self, thread: &Thread) {
        loop {
            if let Err(stop) = self.renew(thread).await {
                tracing::debug!("Redis: cannot renew the entry for discovery: {}", stop.text());
            }
            sleep(RENEWAL_INTERVAL).await;
        }
    }

    async fn renew(&self, thread: &Thread) -> Result<(), Stop> {
        let Member { id, host, port, redis_port } = &self.own;
        let (id, address) = (id.to_string(), format!("{port} {redis_port} {host}"));
        let mark = [(COMBINED, "")].into_iter().filter(|_| self.is_combined);
        for (key, value) in mark.chain([(MEMBERS, &address[..])]) {
            let words = [b"hsetex", key, b"px", LEASE_MS, b"fields", b"1", id.as_bytes(), value.as_bytes()];
            thread.volatile.call(INTERNAL, &words).await?;
        }
        let fields = thread.volatile.call(INTERNAL, &[b"hgetall", MEMBERS]).await?.into_items();
        let combined = thread.volatile.call(INTERNAL, &[b"hkeys", COMBINED]).await?.into_items();
        let others =
            fields.chunks(2).filter_map(|pair| Member::parse(pair[0].as_bytes()?, pair.get(1)?.as_bytes()?));
        let mut members: Vec<_> =
            others.filter(|member| member.id != self.own.id).chain([self.own.clone()]).collect();
        members.sort();
        let is_combined = |member: &Member| {
            combined.iter().any(|id| id.as_bytes() == Some(member.id.to_string().as_bytes()))
        };
        let preferred = members.iter().position(is_combined).unwrap_or(0);
        let own = members.partition_point(|member| *member < self.own);
        let (old, new) = (self.topology(), Arc::new(Topology { members, own, preferred }));
        if old != new {
            *lock(&self.topology) = new.clone();
            self.announce_switches(thread, &old, &new);
        }
        Ok(())
    }

    /// `CLUSTER`
    pub fn cluster(&self, command: &Command<'_>, out: &mut Output) -> Result<()> {
        let topology = self.topology();
        let count = topology.members.len();
        match (keyword(command.args[1]).as_str(), &command.args[2..]) {
            ("keyslot", [key]) => out.count(slot_of(key) as u64),
            ("myid", []) => out.bulk(self.own.name().as_bytes()),
            ("replicas" | "slaves", [_]) => out.array(0),
            ("info", []) => out.verbatim(&format!(
                "cluster_state:ok\r\ncluster_slots_assigned:{SLOTS}\r\ncluster_slots_ok:{SLOTS}\r\ncluster_slots_pfail:0\r\n\
                 cluster_slots_fail:0\r\ncluster_known_nodes:{count}\r\ncluster_size:{count}\r\ncluster_current_epoch:1\r\n\
                 cluster_my_epoch:1\r\n"
            )),
            ("nodes", []) => {
                let line = |(member, slots): (&Member, Range<usize>)| {
                    let (Member { host, port, .. }, flags) = (member, if *member == self.own { "myself,master" } else { "master" });
                    format!("{} {host}:{port}@0 {flags} - 0 0 1 connected {}-{}\n", member.name(), slots.start, slots.end - 1)
                };
                out.verbatim(&topology.with_slots().map(line).collect::<String>());
            }
            ("slots", []) => out.reply(&Reply::Array(topology.with_slots().map(describe_slots).collect())),
            ("shards", []) => out.reply(&Reply::Array(topology.with_slots().map(describe_shard).collect())),
            _ => other_subcommand(command, &["INFO", "KEYSLOT <key>", "MYID", "NODES", "REPLICAS <node>", "SHARDS", "SLOTS"], out)?,
        }
        Ok(())
    }
}

pub(super) fn text(text: &str) -> Reply {
    Reply::Bulk(text.into())
}

pub(super) fn map<'n>(fields: impl IntoIterator<Item = (&'n str, Reply)>) -> Reply {
    Reply::Map(fields.into_iter().map(|(name, value)| (text(name), value)).collect())
}

fn bounds(slots: Range<usize>) -> Vec<Reply> {
    [slots.start, slots.end - 1].map(|slot| Reply::Integer(slot as i64)).into()
}

fn describe_slots((member, slots): (&Member, Range<usize>)) -> Reply {
    let node = Reply::Array(vec![
        text(&member.host),
        Reply::Integer(member.port.into()),
        text(&member.name()),
        map([]),
    ]);
    Reply::Array([bounds(slots), vec![node]].concat())
}

fn describe_shard((member, slots): (&Member, Range<usize>)) -> Reply {
    let node = map([
        ("id", text(&member.name())),
        ("port", Reply::Integer(member.port.into())),
        ("ip", text(&member.host)),
        ("endpoint", text(&member.host)),
        ("role", text("master")),
        ("replication-offset", Reply::Integer(0)),
        ("health", text("online")),
    ]);
    map([("slots", Reply::Array(bounds(slots))), ("nodes", Reply::Array(vec![node]))])
}

/// Whether cluster clients send a command to every node, and add up the replies.
pub(super) fn is_divided(command: &Command<'_>) -> bool {
    matches!(command.spec.name, "keys" | "scan" | "dbsize")
}

impl Session {
    /// The discovery service, if the client has connected to its port.
    pub fn discovery(&self) -> Option<&Discovery> {
        self.topology.as_ref().and(self.thread.server.discovery.get())
    }

    /// Redirects a command whose slot has left this node since the client connected. Nothing else tells a client about a new node,
    /// and without it the client would miss keys in SCAN.
    #[inline]
    pub fn check_slot(&self, command: &Command<'_>) -> Result<()> {
        let Some((first, now)) = self.topology.as_ref().zip(self.discovery().map(Discovery::topology)) else {
            return Ok(());
        };
        let keys = if Arc::ptr_eq(first, &now) || command.spec.class == Class::PubSub {
            Default::default()
        } else {
            command.keys()
        };
        let Some(slot) = keys.first().filter(|key| first.owns(key) && !now.owns(key)).map(|key| slot_of(key))
        else {
            return Ok(());
        };
        let owner = now.with_slots().find(|(_, slots)| slots.contains(&slot));
        owner.map_or(Ok(()), |(Member { host, port, .. }, _)| {
            Err(Fault::reply(format!("MOVED {slot} {host}:{port}")))
        })
    }

    /// Reduces the reply to a [divided](is_divided) command, which starts at this offset, to this node's share.
    pub fn keep_own_share(&mut self, start: usize) {
        let Some(topology) = self.discovery().map(Discovery::topology) else { return };
        let Ok(Some((mut reply, _))) = Reply::parse(&self.output.bytes[start..]) else { return };
        match &mut reply {
            // Counting by slot would read every key.
            Reply::Integer(count) => *count = (*count + topology.own as i64) / topology.members.len() as i64,
            Reply::Array(items) => {
                let keys =
                    if let [_, Reply::Array(_)] = items[..] { items.last_mut() } else { Some(&mut reply) };
                if let Some(Reply::Array(keys)) = keys {
                    keys.retain(|key| key.as_bytes().is_some_and(|key| topology.owns(key)));
                }
            }
            _ => {}
        }
        self.output.bytes.truncate(start);
        self.output.reply(&reply);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_those_of_redis_cluster() {
        let slots = ["123456789", "foo", "a{foo}b{c}", "{}foo", "foo{"].map(|key| slot_of(key.as_bytes()));
        assert_eq!(slots, [0x31C3, 12182, 12182, 9500, 7673]);
    }
}

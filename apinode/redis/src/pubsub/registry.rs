//! The keys of publish/subscribe in the internal database. Their layout is shared between API nodes.
//!
//! | Key | Content |
//! |---|---|
//! | `pubsub:nodes` | The set of registration IDs |
//! | `pubsub:ID:lease` | Exists while the registration is valid |
//! | `pubsub:ID:channels`, `:patterns`, `:shards` | Hashes from a name to its number of subscribers |
//! | `pubsub:ID:inbox` | A list of chunks. Concatenated, they are the messages as RESP arrays. |
//!
//! Every key expires, so a node that dies leaves nothing behind.

use std::{collections::BTreeSet, time::Duration};

use ring::rand::{SystemRandom, generate};
use smallvec::smallvec;
use twofold_redis::{
    fault::Fault,
    layout::INTERNAL,
    resp::{Output, Reply},
    spec::{Args, Command},
};
use twofold_redis_engine::{Engine, Stop, Transaction, multikey::checked};

use super::Kind;

const NODES: &[u8] = b"pubsub:nodes";
pub(super) const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);
const LEASE_SECONDS: &[u8] = b"15";
/// The other keys outlive the lease, so a valid registration has lost nothing.
const KEEP_SECONDS: &[u8] = b"60";
/// Equal chunks make the length of an inbox a bound on its size.
const CHUNK_BYTES: usize = 4 << 10;
/// The chunks that are taken from an inbox at once.
pub(super) const TAKE_CHUNKS: u64 = 128;

/// The keys of one registration.
pub(super) struct Node {
    id: Vec<u8>,
    lease: Vec<u8>,
    /// Indexed by [`Kind`].
    names: [Vec<u8>; 3],
    pub inbox: Vec<u8>,
}

impl Node {
    fn new(id: &[u8]) -> Node {
        let key = |suffix: &str| [b"pubsub:", id, b":", suffix.as_bytes()].concat();
        Node {
            id: id.to_vec(),
            lease: key("lease"),
            names: ["channels", "patterns", "shards"].map(key),
            inbox: key("inbox"),
        }
    }
}

/// One node's interest in some channels.
pub(super) struct Audience {
    pub node: Node,
    counts: Vec<Reply>,
    /// All of its patterns, each with its number of subscribers.
    pub patterns: Vec<(Vec<u8>, u64)>,
}

impl Audience {
    /// The number of subscribers of the channel at this position in the query.
    pub fn subscribers(&self, index: usize) -> u64 {
        self.counts.get(index).map_or(0, count)
    }
}

fn count(reply: &Reply) -> u64 {
    let number = reply.as_integer().or_else(|| twofold_redis::number::integer(reply.as_bytes()?).ok());
    number.and_then(|number| u32::try_from(number).ok()).map_or(0, u64::from)
}

fn strings(reply: Reply) -> impl Iterator<Item = Vec<u8>> {
    reply
        .into_items()
        .into_iter()
        .filter_map(|item| if let Reply::Bulk(bytes) = item { Some(bytes) } else { None })
}

fn call<'a>(name: &'static str, args: &[&'a [u8]]) -> Args<'a> {
    let mut call: Args<'a> = smallvec![name.as_bytes()];
    call.extend_from_slice(args);
    call
}

/// Access to the registry.
pub(crate) enum Store<'s, 't> {
    Autocommit(&'s Engine),
    /// Locks what it reads. A client that subscribes and then reads a key therefore sees either the transaction's write
    /// or its message.
    Transaction(&'s mut Transaction<'t>),
}

impl Store<'_, '_> {
    /// Runs commands in order, and returns one reply for each.
    async fn calls(&mut self, calls: Vec<Args<'_>>) -> Result<Vec<Reply>, Stop> {
        let replies = match self {
            _ if calls.is_empty() => Vec::new(),
            Store::Transaction(tx) => Box::pin(tx.calls(INTERNAL, &calls)).await?,
            Store::Autocommit(engine) => Box::pin(pipeline(engine, calls)).await?,
        };
        replies.into_iter().map(|reply| Ok(checked(reply)?)).collect()
    }

    async fn nodes(&mut self) -> Result<Vec<Node>, Stop> {
        let ids = self.calls(vec![call("smembers", &[NODES])]).await?;
        Ok(ids.into_iter().flat_map(strings).map(|id| Node::new(&id)).collect())
    }

    /// The nodes whose lease is valid, or else the others.
    async fn nodes_by_lease(&mut self, is_valid: bool) -> Result<Vec<Node>, Stop> {
        let nodes = self.nodes().await?;
        let leases = self.calls(nodes.iter().map(|node| call("exists", &[&node.lease])).collect()).await?;
        Ok(nodes
            .into_iter()
            .zip(leases)
            .filter(|(_, lease)| (count(lease) > 0) == is_valid)
            .map(|(node, _)| node)
            .collect())
    }

    /// The names that have subscribers.
    pub(super) async fn names(&mut self, kind: Kind) -> Result<BTreeSet<Vec<u8>>, Stop> {
        let nodes = self.nodes_by_lease(true).await?;
        let calls = nodes.iter().map(|node| call("hkeys", &[&node.names[kind as usize]])).collect();
        Ok(self.calls(calls).await?.into_iter().flat_map(strings).collect())
    }

    /// Looks up one or more channels at every live node.
    pub(super) async fn audiences(&mut self, kind: Kind, channels: &[&[u8]]) -> Result<Vec<Audience>, Stop> {
        let nodes = self.nodes().await?;
        let calls = nodes.iter().flat_map(|node| {
            let mut counts = call("hmget", &[&node.names[kind as usize]]);
            counts.extend_from_slice(channels);
            [call("exists", &[&node.lease]), counts, call("hgetall", &[&node.names[Kind::Pattern as usize]])]
        });
        let mut replies = self.calls(calls.collect()).await?.into_iter();
        let audience = |node| {
            let (lease, counts, patterns) =
                (replies.next()?, replies.next()?.into_items(), replies.next()?.into_items());
            let pattern = |pair: &[Reply]| Some((pair.first()?.as_bytes()?.to_vec(), count(pair.get(1)?)));
            (count(&lease) > 0).then(|| Audience {
                node,
                counts,
                patterns: patterns.chunks(2).filter_map(pattern).collect(),
            })
        };
        Ok(nodes.into_iter().filter_map(audience).collect())
    }

    /// Appends encoded messages to inboxes, and returns the new length of each in chunks.
    pub(super) async fn append(&mut self, deliveries: &[(&Node, Vec<u8>)]) -> Result<Vec<u64>, Stop> {
        let calls = deliveries.iter().flat_map(|(node, messages)| {
            let mut push = call("rpush", &[&node.inbox]);
            push.extend(messages.chunks(CHUNK_BYTES));
            [push, call("expire", &[&node.inbox, KEEP_SECONDS])]
        });
        Ok(self.calls(calls.collect()).await?.iter().step_by(2).map(count).collect())
    }

    /// Moves up to [`TAKE_CHUNKS`] chunks from the inbox to `bytes`, and returns their number.
    pub(super) async fn take(&mut self, node: &Node, bytes: &mut Vec<u8>) -> Result<u64, Stop> {
        let replies =
            self.calls(vec![call("lpop", &[&node.inbox, TAKE_CHUNKS.to_string().as_bytes()])]).await?;
        let chunks: Vec<_> = replies.into_iter().flat_map(strings).collect();
        chunks.iter().for_each(|chunk| bytes.extend_from_slice(chunk));
        Ok(chunks.len() as u64)
    }

    /// The number of chunks in the inbox.
    pub(super) async fn backlog(&mut self, node: &Node) -> Result<u64, Stop> {
        Ok(self.calls(vec![call("llen", &[&node.inbox])]).await?.first().map_or(0, count))
    }

    pub(super) async fn register(&mut self) -> Result<Node, Stop> {
        let random = generate::<[u8; 16]>(&SystemRandom::new())
            .map_err(|_| Fault::reply("ERR the system provides no random numbers"))?;
        let node = Node::new(format!("{:032x}", u128::from_le_bytes(random.expose())).as_bytes());
        // Other nodes remove an ID that has no lease.
        self.calls(vec![call("setex", &[&node.lease, LEASE_SECONDS, b""])]).await?;
        self.calls(vec![call("sadd", &[NODES, &node.id]), call("expire", &[NODES, KEEP_SECONDS])]).await?;
        Ok(node)
    }

    /// Records the number of subscribers of these names.
    pub(super) async fn set_counts(
        &mut self,
        node: &Node,
        counts: &[(Kind, &[u8], usize)],
    ) -> Result<(), Stop> {
        let texts: Vec<String> = counts.iter().map(|(_, _, count)| count.to_string()).collect();
        let writes = counts.iter().zip(&texts).map(|(&(kind, name, count), text)| match count {
            0 => call("hdel", &[&node.names[kind as usize], name]),
            _ => call("hset", &[&node.names[kind as usize], name, text.as_bytes()]),
        });
        let kinds: BTreeSet<Kind> = counts.iter().map(|(kind, _, _)| *kind).collect();
        let expiries =
            kinds.into_iter().map(|kind| call("expire", &[&node.names[kind as usize], KEEP_SECONDS]));
        self.calls(writes.chain(expiries).collect()).await.map(drop)
    }

    /// Extends the lease and removes dead nodes. Returns whether the lease was still valid.
    pub(super) async fn renew(&mut self, node: &Node) -> Result<bool, Stop> {
        let dead = self.nodes_by_lease(false).await?;
        let keys = node.names.iter().map(Vec::as_slice).chain([NODES, &node.inbox]);
        let removals = dead.iter().map(|dead| call("srem", &[NODES, &dead.id]));
        self.calls(keys.map(|key| call("expire", &[key, KEEP_SECONDS])).chain(removals).collect()).await?;
        Ok(self.calls(vec![call("expire", &[&node.lease, LEASE_SECONDS])]).await? == [Reply::Integer(1)])
    }

    /// Ends a registration. A node that is still alive notices at its next renewal.
    pub(super) async fn unregister(&mut self, node: &Node) -> Result<(), Stop> {
        self.calls(vec![call("del", &[&node.lease]), call("srem", &[NODES, &node.id])]).await.map(drop)
    }
}

async fn pipeline(engine: &Engine, calls: Vec<Args<'_>>) -> Result<Vec<Reply>, Stop> {
    let commands = calls.into_iter().map(Command::new).collect::<Result<Vec<_>, _>>()?;
    let (mut output, mut answered) = (Output::default(), 0);
    while answered < commands.len() {
        answered += engine.run(INTERNAL, &commands[answered..], &mut output).await?;
    }
    let mut rest = &output.bytes[..];
    let next = |_| {
        let (reply, length) = Reply::parse(rest).ok().flatten().ok_or(Fault::Corrupt)?;
        rest = &rest[length..];
        Ok(reply)
    };
    (0..answered).map(next).collect()
}

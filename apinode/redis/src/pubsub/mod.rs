//! Publish/subscribe across API nodes.
//!
//! An API node with subscribers lists their channels in the internal database (`registry`). A publisher reads those lists
//! and appends its message to the inbox of each node that wants it (`publish`). One task per node maintains its lists and
//! moves messages from its inbox to the connections' mailboxes (`broker`).

mod barrier;
mod broker;
mod mailbox;
mod publish;
mod registry;
mod subscriber;

use twofold_redis::{
    fault::{Fault, check_size},
    glob,
    resp::Output,
    spec::{Class, Command},
};
use twofold_redis_engine::Stop;

pub(super) use self::{
    barrier::Barrier,
    broker::Broker,
    mailbox::{MAILBOX_BYTES_MAX, Mailbox, Message, Requires},
    publish::{count_receivers, publish, publish_all},
    registry::Store,
    subscriber::Subscriptions,
};
use super::words::{keyword, other_subcommand};

/// The longest channel name or pattern, in bytes.
const NAME_MAX: usize = 3000;
/// The steps that one command may spend on matching patterns, because they hold up the thread.
const MATCH_STEPS: usize = 50_000_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Channel,
    Pattern,
    Shard,
}

impl Kind {
    const ALL: [Kind; 3] = [Kind::Channel, Kind::Pattern, Kind::Shard];

    fn of(command: &str) -> Kind {
        match command {
            "psubscribe" | "punsubscribe" => Kind::Pattern,
            "ssubscribe" | "sunsubscribe" | "spublish" | "shardchannels" | "shardnumsub" => Kind::Shard,
            _ => Kind::Channel,
        }
    }
}

pub(super) fn is_publish(command: &Command<'_>) -> bool {
    matches!(command.spec.name, "publish" | "spublish")
}

pub(super) fn changes_subscriptions(command: &Command<'_>) -> bool {
    command.spec.class == Class::PubSub && command.spec.name.ends_with("subscribe")
}

/// Whether a subscription may be to keyspace notifications.
fn may_be_keyspace(kind: Kind, name: &[u8]) -> bool {
    const PREFIX: &[u8] = b"__key";
    match kind {
        Kind::Channel => name.starts_with(PREFIX),
        Kind::Pattern => name
            .iter()
            .take_while(|byte| !b"*?[\\".contains(byte))
            .zip(PREFIX)
            .all(|(own, wanted)| own == wanted),
        Kind::Shard => false,
    }
}

fn check_names(names: &[&[u8]]) -> Result<(), Fault> {
    names.iter().try_for_each(|name| check_size("a channel name", name.len(), NAME_MAX))
}

fn matches(pattern: &[u8], channel: &[u8], steps: &mut usize) -> Result<bool, Fault> {
    glob::matches_within(pattern, channel, steps)
        .ok_or(Fault::reply("ERR matching channels against patterns takes too many steps"))
}

/// The number of channels that have a subscriber on any API node.
pub(super) async fn count_channels(engine: &twofold_redis_engine::Engine) -> Result<usize, Stop> {
    // A read would create the tables.
    if engine.existing(twofold_redis::layout::INTERNAL).is_none() {
        return Ok(0);
    }
    Ok(Store::Autocommit(engine).names(Kind::Channel).await?.len())
}

/// Runs `PUBLISH`, `SPUBLISH` or `PUBSUB`.
pub(super) async fn run(
    store: &mut Store<'_, '_>,
    command: &Command<'_>,
    out: &mut Output,
) -> Result<(), Stop> {
    const USAGE: &[&str] = &[
        "CHANNELS [<pattern>]",
        "NUMPAT",
        "NUMSUB [<channel> ...]",
        "SHARDCHANNELS [<pattern>]",
        "SHARDNUMSUB [<channel> ...]",
    ];
    if is_publish(command) {
        return publish(store, std::slice::from_ref(command), out).await.map(drop);
    }
    let (subcommand, args) = (keyword(command.args[1]), &command.args[2..]);
    let kind = Kind::of(&subcommand);
    check_names(args)?;
    match (subcommand.as_str(), args) {
        ("numpat", []) => out.count(store.names(Kind::Pattern).await?.len() as u64),
        ("channels" | "shardchannels", [] | [_]) => {
            let (mut channels, mut steps) = (Vec::new(), MATCH_STEPS);
            for channel in store.names(kind).await? {
                if matches(args.first().copied().unwrap_or(b"*"), &channel, &mut steps)? {
                    channels.push(channel);
                }
            }
            out.bulks(&channels);
        }
        ("numsub" | "shardnumsub", []) => out.array(0),
        ("numsub" | "shardnumsub", _) => {
            let audiences = store.audiences(kind, args).await?;
            out.array(2 * args.len() as u64);
            for (index, channel) in args.iter().enumerate() {
                out.bulk(channel);
                out.count(audiences.iter().map(|audience| audience.subscribers(index)).sum());
            }
        }
        _ => other_subcommand(command, USAGE, out)?,
    }
    Ok(())
}

/// Confirms one name of a command that subscribes or unsubscribes. `count` is the number of subscriptions afterwards.
pub(super) fn write_confirmation(out: &mut Output, verb: &str, name: Option<&[u8]>, count: usize) {
    out.push(3);
    out.bulk(verb.as_bytes());
    out.optional(name);
    out.count(count as u64);
}

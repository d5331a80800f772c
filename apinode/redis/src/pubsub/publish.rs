//! `PUBLISH` and `SPUBLISH`.

use std::time::Duration;

use tokio::time::sleep;
use twofold_redis::{
    fault::{Fault, check_size},
    resp::Output,
    spec::Command,
};
use twofold_redis_engine::{Engine, Stop, Transaction};

use super::{Kind, MATCH_STEPS, Store, check_names, matches, registry::Audience};

const MESSAGE_MAX: usize = 8 << 20;
/// The bytes of pipelined messages that are published together.
const BATCH_BYTES: usize = 256 << 10;
/// A publisher pauses for a millisecond for each multiple of this many chunks in an inbox.
const THROTTLE_CHUNKS: u64 = 2048;
/// A node whose inbox exceeds this many chunks loses its registration.
const INBOX_CHUNKS_MAX: u64 = 64 << 10;

fn check(command: &Command<'_>) -> Result<(), Fault> {
    check_names(&command.args[1..2])?;
    check_size("a message", command.args[2].len(), MESSAGE_MAX)
}

/// Publishes the first of `commands` and any that can accompany it. Returns how many were answered. An error is the
/// reply to the first.
pub(crate) async fn publish(
    store: &mut Store<'_, '_>,
    commands: &[Command<'_>],
    out: &mut Output,
) -> Result<usize, Stop> {
    let (first, mut bytes) = (&commands[0], 0);
    check(first)?;
    let fitting = commands.iter().take_while(|command| {
        bytes += command.args[1].len() + command.args[2].len();
        bytes <= BATCH_BYTES && command.spec.name == first.spec.name && check(command).is_ok()
    });
    let (commands, kind) = (&commands[..fitting.count().max(1)], Kind::of(first.spec.name));
    let channels: Vec<&[u8]> = commands.iter().map(|command| command.args[1]).collect();
    let audiences = store.audiences(kind, &channels).await?;
    let (receivers, messages) = address(kind, commands, &audiences)?;
    let deliveries =
        audiences.iter().zip(messages).map(|(audience, messages)| (&audience.node, messages.bytes));
    let deliveries: Vec<_> = deliveries.filter(|(_, messages)| !messages.is_empty()).collect();
    let lengths = match store.append(&deliveries).await {
        // Some nodes may have the messages, so the caller must not try the later commands again.
        Err(Stop::Fault(fault)) if matches!(store, Store::Autocommit(_)) => {
            receivers.iter().for_each(|_| out.error(fault.text()));
            return Ok(receivers.len());
        }
        other => other?,
    };
    for ((node, _), length) in deliveries.iter().zip(lengths) {
        if length > INBOX_CHUNKS_MAX {
            // After an error reply, the next publisher tries again.
            if let Err(stop @ Stop::Failed(_)) = store.unregister(node).await {
                return Err(stop);
            }
        } else if length >= THROTTLE_CHUNKS && matches!(store, Store::Autocommit(_)) {
            sleep(Duration::from_millis(length / THROTTLE_CHUNKS)).await;
        }
    }
    receivers.iter().for_each(|&count| out.count(count));
    Ok(receivers.len())
}

/// The reply that a `PUBLISH` would get now. Sends no message and holds no lock.
pub(crate) async fn count_receivers(engine: &Engine, command: &Command<'_>) -> Result<u64, Stop> {
    check(command)?;
    let kind = Kind::of(command.spec.name);
    let audiences = Store::Autocommit(engine).audiences(kind, &command.args[1..2]).await?;
    Ok(address(kind, std::slice::from_ref(command), &audiences)?.0.iter().sum())
}

/// Publishes messages whose commands have been answered already.
pub(crate) async fn publish_all(tx: &mut Transaction<'_>, mut commands: &[Command<'_>]) -> Result<(), Stop> {
    while !commands.is_empty() {
        commands =
            &commands[publish(&mut Store::Transaction(tx), commands, &mut Output::default()).await?..];
    }
    Ok(())
}

/// Returns the number of receivers of each command, and the messages for each audience. It stops early if matching is
/// slow. A message is an array of its kind, the channel, the payload and the matching patterns.
fn address(
    kind: Kind,
    commands: &[Command<'_>],
    audiences: &[Audience],
) -> Result<(Vec<u64>, Vec<Output>), Fault> {
    let (mut receivers, mut messages, mut steps) =
        (Vec::new(), vec![Output::default(); audiences.len()], MATCH_STEPS);
    let tag: &[u8] = if kind == Kind::Shard { b"smessage" } else { b"message" };
    for (index, command) in commands.iter().enumerate() {
        let (channel, mut total) = (command.args[1], 0);
        for (audience, messages) in audiences.iter().zip(&mut messages) {
            let (mut words, mut count) = (vec![tag, channel, command.args[2]], audience.subscribers(index));
            for (pattern, subscribers) in audience.patterns.iter().filter(|_| kind == Kind::Channel) {
                if matches(pattern, channel, &mut steps)? {
                    words.push(pattern);
                    count += subscribers;
                }
            }
            if count > 0 {
                messages.bulks(&words);
            }
            total += count;
        }
        receivers.push(total);
        if steps < MATCH_STEPS / 2 {
            break;
        }
    }
    Ok((receivers, messages))
}

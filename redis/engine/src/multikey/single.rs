//! Commands that use one key but cannot be sent to its primary as they are, because the key is not their first argument.

use twofold_redis::{
    fault::{Fault, Result},
    resp::Output,
    spec::{Args, Command},
    stream_read::StreamRead,
};

use super::support::is;

/// A subcommand with its least and greatest number of words, and its further arguments for HELP.
type Subcommand = (&'static str, usize, usize, &'static str);

const XGROUP: &[Subcommand] = &[
    ("CREATE", 5, usize::MAX, "<key> <group> (<id> | $) [MKSTREAM] [ENTRIESREAD <count>]"),
    ("CREATECONSUMER", 5, 5, "<key> <group> <consumer>"),
    ("DELCONSUMER", 5, 5, "<key> <group> <consumer>"),
    ("DESTROY", 4, 4, "<key> <group>"),
    ("SETID", 5, usize::MAX, "<key> <group> (<id> | $) [ENTRIESREAD <count>]"),
];
const XINFO: &[Subcommand] = &[
    ("CONSUMERS", 4, 4, "<key> <group>"),
    ("GROUPS", 3, 3, "<key>"),
    ("STREAM", 3, usize::MAX, "<key> [FULL [COUNT <count>]]"),
];
const MEMORY: &[Subcommand] = &[("USAGE", 3, usize::MAX, "<key> [SAMPLES <count>]")];

fn subcommands(name: &str) -> &'static [Subcommand] {
    match name {
        "xgroup" => XGROUP,
        "xinfo" => XINFO,
        "memory" => MEMORY,
        _ => &[],
    }
}

/// The single-key command with the same effect and reply, if there is one.
#[inline]
pub(crate) fn equivalent<'a>(command: &Command<'a>) -> Option<Command<'a>> {
    if command.spec.handler.is_some() {
        return None;
    }
    let args = &command.args[..];
    let renamed = |name: &'static str, first: &[&'a [u8]], rest: &[&'a [u8]]| -> Args<'a> {
        [name.as_bytes()].iter().chain(first).chain(rest).copied().collect()
    };
    let is_valid =
        |&(name, least, most, _): &Subcommand| is(args[1], name) && (least..=most).contains(&args.len());
    let single = match command.spec.name {
        "xread" | "xreadgroup" => StreamRead::parse(args).ok().filter(|read| read.keys.len() == 1)?.part(0),
        "georadius" if command.keys().len() == 1 => renamed("georadius_ro", &[], &args[1..]),
        "georadiusbymember" if command.keys().len() == 1 => renamed("georadiusbymember_ro", &[], &args[1..]),
        name if !subcommands(name).iter().any(is_valid) => return None,
        "xgroup" => renamed("_xgroup", &[args[2], args[1]], &args[3..]),
        "xinfo" => renamed("_xinfo", &[args[2], args[1]], &args[3..]),
        _ => renamed("_memory", &[], &args[2..]),
    };
    Command::internal(single).ok()
}

/// Answers a command with subcommands that has no [`equivalent`]: HELP, or a mistake.
pub(super) fn explain(command: &Command<'_>, out: &mut Output) -> Result<()> {
    check_subcommand(command)?;
    let known = subcommands(command.spec.name);
    out.array(1 + known.len() as u64);
    out.simple(&format!(
        "{} <subcommand> [<arg> ...]. Subcommands are:",
        command.spec.name.to_ascii_uppercase()
    ));
    known.iter().for_each(|(name, .., usage)| out.simple(&format!("{name} {usage}")));
    Ok(())
}

/// Checks the subcommand of XGROUP, XINFO or MEMORY and its number of arguments, as Redis does before it queues one.
pub fn check_subcommand(command: &Command<'_>) -> Result<()> {
    let (name, known) = (command.spec.name, subcommands(command.spec.name));
    if known.is_empty()
        || is(command.args[1], "help") && command.args.len() == 2
        || equivalent(command).is_some()
    {
        return Ok(());
    }
    let (upper, given) = (
        name.to_ascii_uppercase(),
        String::from_utf8_lossy(&command.args[1][..command.args[1].len().min(128)]),
    );
    Err(Fault::reply(
        match known.iter().map(|(name, ..)| *name).chain(["help"]).any(|name| is(command.args[1], name)) {
            true => {
                format!("ERR wrong number of arguments for '{name}|{}' command", given.to_ascii_lowercase())
            }
            false => format!("ERR unknown subcommand '{given}'. Try {upper} HELP."),
        },
    ))
}

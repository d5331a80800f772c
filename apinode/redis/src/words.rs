//! Argument parsing and errors that several commands share.

use twofold_redis::{
    fault::{Fault, Result},
    resp::Output,
    spec::Command,
};
pub(super) use twofold_redis_engine::multikey::parse_database as database;

/// The start of an argument, for an error message.
pub(super) fn excerpt(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(128)]).into_owned()
}

/// An argument in lower case, to be matched against keywords.
pub(super) fn keyword(word: &[u8]) -> String {
    excerpt(word).to_ascii_lowercase()
}

pub(super) fn unsupported(what: &str, reason: &str) -> Fault {
    Fault::reply(format!("ERR {} is not supported: {reason}", what.to_ascii_uppercase()))
}

/// Answers `HELP`, or explains why a subcommand did not match. Each line of `usage` begins with a supported subcommand.
pub(super) fn other_subcommand(command: &Command<'_>, usage: &[&str], out: &mut Output) -> Result<()> {
    let (name, subcommand) = (command.spec.name, keyword(command.args[1]));
    let upper = name.to_ascii_uppercase();
    if subcommand == "help" {
        out.array(1 + usage.len() as u64);
        out.simple(&format!("{upper} <subcommand> [<arg> ...]. Subcommands are:"));
        usage.iter().for_each(|line| out.simple(line));
        return Ok(());
    }
    let mut known = usage.iter().filter_map(|line| line.split(' ').next());
    Err(Fault::reply(if known.any(|known| known.eq_ignore_ascii_case(&subcommand)) {
        format!("ERR wrong number of arguments for '{name}|{subcommand}' command")
    } else {
        format!("ERR unknown subcommand '{}'. Try {upper} HELP.", excerpt(command.args[1]))
    }))
}

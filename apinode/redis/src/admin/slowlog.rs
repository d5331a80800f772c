//! `SLOWLOG`: the latest slow commands of this API node.

use std::{
    collections::VecDeque,
    sync::{
        Mutex,
        atomic::{AtomicI64, Ordering},
    },
    time::SystemTime,
};

use twofold_apinode_common::lock;
use twofold_redis::{
    fault::{Fault, Result},
    number,
    resp::Output,
    spec::{Class, Command},
};
use twofold_sql_accounts::{account::Account, privilege::Privilege};

use crate::{
    clients::Client,
    pubsub::Requires,
    user::User,
    words::{keyword, other_subcommand},
};

/// The greatest value of `slowlog-max-len`. An entry has at most 5 KiB.
pub(super) const LENGTH_MAX: i64 = 10_000;
const WORDS_MAX: usize = 32;
const WORD_BYTES_MAX: usize = 128;

struct Entry {
    id: u64,
    /// In Unix seconds.
    time: u64,
    microseconds: u64,
    words: Vec<Vec<u8>>,
    address: String,
    name: String,
    account: Option<Account>,
    /// What another user needs to see it.
    requires: Requires,
}

pub(crate) struct SlowLog {
    /// `slowlog-log-slower-than`, in microseconds. A negative number disables the log.
    pub threshold: AtomicI64,
    pub length: AtomicI64,
    /// The next ID, and the entries, newest first.
    entries: Mutex<(u64, VecDeque<Entry>)>,
}

impl Default for SlowLog {
    fn default() -> SlowLog {
        SlowLog { threshold: 10_000.into(), length: 128.into(), entries: Mutex::default() }
    }
}

/// The words of a command without its credentials.
pub(super) fn visible_args<'c>(command: &'c Command<'_>) -> impl Iterator<Item = &'c [u8]> {
    let login = command.args.iter().position(|word| word.eq_ignore_ascii_case(b"auth"));
    let first_secret =
        login.filter(|_| matches!(command.spec.name, "auth" | "hello")).map_or(usize::MAX, |at| at + 1);
    command
        .args
        .iter()
        .enumerate()
        .map(move |(at, word)| if at < first_secret { *word } else { b"(redacted)" })
}

impl SlowLog {
    #[inline]
    pub fn is_slow(&self, microseconds: u64) -> bool {
        u64::try_from(self.threshold.load(Ordering::Relaxed)).is_ok_and(|threshold| microseconds >= threshold)
    }

    #[cold]
    pub fn add(&self, client: &Client, db: u8, command: &Command<'_>, microseconds: u64) {
        let shorten = |word: &[u8]| match word.split_at_checked(WORD_BYTES_MAX) {
            Some((start, rest @ [_, ..])) => {
                [start, format!("... ({} more bytes)", rest.len()).as_bytes()].concat()
            }
            _ => word.to_vec(),
        };
        let mut words: Vec<_> = visible_args(command).take(WORDS_MAX).map(shorten).collect();
        if command.args.len() > WORDS_MAX {
            words[WORDS_MAX - 1] =
                format!("... ({} more arguments)", command.args.len() - WORDS_MAX + 1).into();
        }
        let (name, account) = Some(client.details())
            .map(|details| (details.name.clone(), details.account.clone()))
            .unwrap_or_default();
        let (time, address) =
            (SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs(), client.way.peer.to_string());
        let requires = Requires::Monitoring((command.spec.class != Class::PubSub).then_some(db));
        let (next, entries) = &mut *lock(&self.entries);
        entries.push_front(Entry { id: *next, time, microseconds, words, address, name, account, requires });
        entries.truncate(self.length.load(Ordering::Relaxed) as usize);
        *next += 1;
    }

    pub(super) fn run(&self, user: &User, command: &Command<'_>, out: &mut Output) -> Result<()> {
        let entries = &mut lock(&self.entries).1;
        let is_visible = |entry: &&Entry| {
            entry.account.as_ref() == Some(&user.identity.account) || entry.requires.is_met(user)
        };
        let count = match (keyword(command.args[1]).as_str(), &command.args[2..]) {
            ("get", []) => 10,
            ("get", [count]) => {
                let count = number::integer(count).ok().filter(|&count| count >= -1);
                count
                    .ok_or_else(|| Fault::reply("ERR count should be greater than or equal to -1"))?
                    .try_into()
                    .unwrap_or(usize::MAX)
            }
            ("len", []) => {
                out.count(entries.iter().filter(is_visible).count() as u64);
                return Ok(());
            }
            ("reset", []) => {
                user.require_global(Privilege::Super)?;
                entries.clear();
                out.ok();
                return Ok(());
            }
            _ => return other_subcommand(command, &["GET [<count>]", "LEN", "RESET"], out),
        };
        let shown = entries.iter().filter(is_visible).take(count);
        out.array(shown.clone().count() as u64);
        for entry in shown {
            out.array(6);
            [entry.id, entry.time, entry.microseconds].into_iter().for_each(|number| out.count(number));
            out.bulks(&entry.words);
            [&entry.address, &entry.name].into_iter().for_each(|text| out.bulk(text.as_bytes()));
        }
        Ok(())
    }
}

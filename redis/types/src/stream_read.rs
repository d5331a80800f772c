//! XREAD and XREADGROUP, which run as one internal command for each stream.

use crate::{
    commands::is,
    fault::{Fault, Result},
    number,
    spec::Args,
};

/// The arguments of XREAD or XREADGROUP.
#[derive(Debug)]
pub struct StreamRead<'c, 'a> {
    /// In milliseconds, where 0 waits indefinitely. `None` does not wait.
    pub timeout: Option<u64>,
    /// The names of the group and the consumer.
    pub group: Option<[&'a [u8]; 2]>,
    /// The streams to read.
    pub keys: &'c [&'a [u8]],
    /// One for each key. These are the last arguments.
    pub ids: &'c [&'a [u8]],
    count: &'a [u8],
    is_acknowledged: bool,
}

/// Whether a command is XREAD or XREADGROUP.
#[inline]
pub fn is_stream_read(name: &str) -> bool {
    matches!(name, "xread" | "xreadgroup")
}

impl<'c, 'a> StreamRead<'c, 'a> {
    /// Checks everything but the IDs.
    pub fn parse(args: &'c [&'a [u8]]) -> Result<StreamRead<'c, 'a>> {
        let (is_group, mut words) = (is(args[0], "xreadgroup"), &args[1..]);
        let mut read = StreamRead {
            timeout: None,
            group: None,
            keys: &[],
            ids: &[],
            count: b"0",
            is_acknowledged: false,
        };
        let for_groups = |option: &str| match is_group {
            true => Ok(()),
            false => Err(Fault::reply(format!(
                "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
            ))),
        };
        while read.keys.is_empty() {
            words = match words {
                [word, timeout, rest @ ..] if is(word, "block") => {
                    let timeout = number::integer(timeout)
                        .map_err(|_| Fault::reply("ERR timeout is not an integer or out of range"))?;
                    read.timeout =
                        Some(timeout.try_into().map_err(|_| Fault::reply("ERR timeout is negative"))?);
                    rest
                }
                [word, count, rest @ ..] if is(word, "count") => {
                    read.count = number::integer(count).map(|_| count)?;
                    rest
                }
                [word, rest @ ..] if is(word, "streams") && !rest.is_empty() => {
                    if rest.len() % 2 == 1 {
                        return Err(Fault::reply(
                            "ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.",
                        ));
                    }
                    (read.keys, read.ids) = rest.split_at(rest.len() / 2);
                    &[]
                }
                [word, group, consumer, rest @ ..] if is(word, "group") => {
                    read.group = for_groups("GROUP").map(|()| Some([*group, *consumer]))?;
                    rest
                }
                [word, rest @ ..] if is(word, "noack") => {
                    read.is_acknowledged = for_groups("NOACK").map(|()| true)?;
                    rest
                }
                _ => return Err(Fault::SYNTAX),
            };
        }
        if is_group && read.group.is_none() {
            return Err(Fault::reply("ERR Missing GROUP option for XREADGROUP"));
        }
        Ok(read)
    }

    /// The command that reads the stream with this index. Its reply is that of a read of only this stream.
    pub fn part(&self, index: usize) -> Args<'a> {
        let mut args = self.call(if self.group.is_some() { "_xreadgroup" } else { "_xread" }, index);
        args.extend(self.group.map(|[_, consumer]| consumer));
        args.push(self.count);
        args.extend(self.is_acknowledged.then_some(&b"noack"[..]));
        args
    }

    /// A command that fails if [`StreamRead::part`] would.
    pub fn check(&self, index: usize) -> Args<'a> {
        self.call("_xcheck", index)
    }

    /// A command that returns 1 if a blocked client should read the stream again, and 0 otherwise.
    pub fn probe(&self, index: usize) -> Args<'a> {
        self.call("_xready", index)
    }

    fn call(&self, name: &'static str, index: usize) -> Args<'a> {
        [name.as_bytes(), self.keys[index], self.ids[index]]
            .into_iter()
            .chain(self.group.map(|[group, _]| group))
            .collect()
    }
}

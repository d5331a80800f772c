//! Why a command fails.

use std::borrow::Cow;

use twofold_proto::wire::Malformed;

/// The failure of one command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Fault {
    /// An error reply, starting with its code, such as `ERR`.
    Reply(Cow<'static, str>),
    /// The command exceeds the [limits](crate::value::Limits) of the place where it runs.
    TooLarge,
    /// The key's rows do not encode a value. They can be written through SQL, so this must never panic.
    Corrupt,
}

/// The result of a command or of one of its steps.
pub type Result<T, E = Fault> = std::result::Result<T, E>;

impl Fault {
    /// The key has another type.
    pub const WRONG_TYPE: Fault =
        Fault::Reply(Cow::Borrowed("WRONGTYPE Operation against a key holding the wrong kind of value"));
    /// The arguments do not fit the command's syntax.
    pub const SYNTAX: Fault = Fault::Reply(Cow::Borrowed("ERR syntax error"));

    /// An error reply with this text.
    pub fn reply(text: impl Into<Cow<'static, str>>) -> Fault {
        Fault::Reply(text.into())
    }

    /// The text of its error reply.
    pub fn text(&self) -> &str {
        match self {
            Fault::Reply(text) => text,
            Fault::TooLarge => "ERR the command reads, writes or returns too much data; the limit is 512 MiB",
            Fault::Corrupt => "ERR the key's rows are not a valid Redis value; DEL removes the key",
        }
    }
}

impl From<Malformed> for Fault {
    fn from(_: Malformed) -> Fault {
        Fault::Corrupt
    }
}

/// Checks the size of a key or an element against its limit.
#[inline]
pub fn check_size(what: &str, bytes: usize, limit: usize) -> Result<()> {
    if bytes <= limit {
        return Ok(());
    }
    Err(Fault::reply(format!("ERR {what} of {bytes} bytes exceeds the limit of {limit} bytes")))
}

pub(crate) fn arity_error(name: &str) -> Fault {
    Fault::reply(format!("ERR wrong number of arguments for '{name}' command"))
}

/// How many bytes of a request an error message repeats.
pub(crate) const MAX_EXCERPT: usize = 128;

/// The start of an argument, for an error message. It ends at a NUL, as in Redis.
pub(crate) fn excerpt(word: &[u8], limit: usize) -> String {
    let length = word.iter().take(limit).take_while(|&&byte| byte != 0).count();
    String::from_utf8_lossy(&word[..length]).into_owned()
}

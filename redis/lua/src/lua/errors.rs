//! Turns raised errors into the values that scripts catch and the replies that clients see.
//!
//! mlua raises the errors of Rust functions as userdata, which must never reach a script.

use std::borrow::Cow;
use std::fmt::{self, Display};

use mlua::{Error, Lua, Result, Value};

use super::SCRIPT_NAME;
use super::native::Call;
use super::replies::tagged;

const EXCERPT_BYTES: usize = 4096;
/// Enough stack frames to get past those of `sandbox.lua`.
const SEARCHED_FRAMES: usize = 12;

/// A Redis error, including its code. Scripts see it as `{err = text}`.
#[derive(Debug)]
struct ErrorReply(String);

impl Display for ErrorReply {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for ErrorReply {}

pub(super) fn raise<T>(reply: &str) -> Result<T> {
    Err(Error::external(ErrorReply(excerpt(reply.as_bytes()).into_owned())))
}

/// The beginning of a script's text, for a message.
pub(super) fn excerpt(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&bytes[..bytes.len().min(EXCERPT_BYTES)])
}

pub(super) fn cause(error: &Error) -> &Error {
    match error {
        Error::CallbackError { cause: inner, .. } => cause(inner),
        _ => error,
    }
}

pub(super) fn message(error: &Error) -> String {
    match cause(error) {
        Error::RuntimeError(text) => text.split("\nstack traceback:").next().unwrap_or_default().into(),
        other => other.to_string(),
    }
}

pub(super) fn is_out_of_memory(error: &Value) -> bool {
    match error {
        Value::String(text) => *text.as_bytes() == *b"not enough memory",
        Value::Error(error) => matches!(cause(error), Error::MemoryError(_)),
        _ => false,
    }
}

/// The line that the script is executing, unless a tail call has removed its frame.
pub(super) fn line(lua: &Lua) -> Option<usize> {
    (1..=SEARCHED_FRAMES).find_map(|level| {
        lua.inspect_stack(level, |frame| {
            frame.current_line().filter(|_| frame.source().source.as_deref() == Some(SCRIPT_NAME))
        })?
    })
}

pub(super) fn located(line: Option<usize>, message: impl Display) -> String {
    match line {
        Some(line) => format!("user_script:{line}: {message}"),
        None => message.to_string(),
    }
}

/// Returns an error as a script may see it.
pub(super) fn caught(call: &Call<'_>) -> Result<Value> {
    match call.value(1) {
        error if is_out_of_memory(error) => Err(call.run.out_of_memory()),
        Value::Error(error) => match cause(error).downcast_ref::<ErrorReply>() {
            Some(reply) => tagged(call.lua, "err", reply.0.as_str()),
            None => call.lua.pack(message(error)),
        },
        Value::String(text) if text.as_bytes().starts_with(b"sandbox:") => {
            let bytes = text.as_bytes();
            let text = excerpt(&bytes);
            call.lua.pack(located(line(call.lua), text.split_once(": ").map_or(&*text, |(_, rest)| rest)))
        }
        error => Ok(error.clone()),
    }
}

/// The handler of uncaught errors, which returns the error reply. It must not call metamethods, because the hook
/// may be disabled.
pub(super) fn describe(call: &Call<'_>) -> Result<Value> {
    let text = match caught(call)? {
        Value::Table(table) => match call.lua.coerce_string(table.raw_get("err")?)? {
            Some(text) => excerpt(&text.as_bytes()).into_owned(),
            None => "ERR unknown error".into(),
        },
        Value::String(text) => format!("ERR {}", excerpt(&text.as_bytes())),
        other => format!("ERR {}", other.to_string()?),
    };
    let line = line(call.lua).map_or(String::new(), |line| format!(":{line}"));
    tagged(call.lua, "err", format!("{text} script: {}, on {SCRIPT_NAME}{line}.", call.run.script.sha))
}

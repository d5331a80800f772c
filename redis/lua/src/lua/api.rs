//! The `redis` table.

use mlua::{Result, Value};
use twofold_redis::resp::{Protocol, Reply};

use super::super::limits::Abort;
use super::super::pool::Event;
use super::super::source::sha1_hex;
use super::errors::{excerpt, raise};
use super::native::{Call, Library, as_number};
use super::numbers::format_general;
use super::replies::{tagged, to_lua};

const REPL_ALL: i64 = 3;
const LOG_LINES_PER_RUN: u64 = 100;
const CONSTANTS: [(&str, i64); 10] = [
    ("LOG_DEBUG", 0),
    ("LOG_VERBOSE", 1),
    ("LOG_NOTICE", 2),
    ("LOG_WARNING", 3),
    ("REPL_NONE", 0),
    ("REPL_AOF", 1),
    ("REPL_SLAVE", 2),
    ("REPL_REPLICA", 2),
    ("REPL_ALL", REPL_ALL),
    ("REDIS_VERSION_NUM", 0x07_00_0f),
];

pub(super) fn install(redis: &Library<'_>) -> Result<()> {
    for (name, value) in CONSTANTS {
        redis.table.set(name, value)?;
    }
    redis.table.set("REDIS_VERSION", "7.0.15")?;
    redis.add("call", |call| match command(call)? {
        Reply::Error(text) => raise(&text),
        reply => to_lua(call, reply),
    })?;
    redis.add("pcall", |call| to_lua(call, command(call)?))?;
    redis.add("acl_check_cmd", |call| match ask(call, Event::MayCall)? {
        Reply::Error(text) => raise(&text),
        reply => Ok(reply.as_integer() == Some(1)),
    })?;
    redis.add("sha1hex", |call| match call.args.len() {
        1 => Ok(sha1_hex(call.bytes(1).as_deref().unwrap_or_default())),
        _ => raise("ERR wrong number of arguments"),
    })?;
    redis.add("status_reply", |call| reply_table(call, "ok", |text| call.string(text)))?;
    redis.add("error_reply", |call| reply_table(call, "err", |text| call.lua.pack(with_error_code(text))))?;
    redis.add("setresp", set_protocol)?;
    redis.add("log", log)?;
    redis.add("replicate_commands", |_| Ok(true))?;
    redis.add("set_repl", |call| match call.integer(1)? {
        REPL_ALL => Ok(()),
        _ => {
            raise("ERR Invalid replication flags. Twofold replicates every write and accepts only REPL_ALL.")
        }
    })?;
    // As in Redis outside a debugging session.
    redis.add("breakpoint", |_| Ok(false))?;
    redis.add("debug", |_| Ok(()))
}

fn command(call: &Call<'_>) -> Result<Reply> {
    ask(call, |args| Event::Call(args, call.run.protocol.get()))
}

/// Sends the arguments to the transaction and blocks until it replies.
fn ask(call: &Call<'_>, event: impl FnOnce(Vec<Vec<u8>>) -> Event) -> Result<Reply> {
    if call.args.is_empty() {
        return Ok(Reply::Error("ERR Please specify at least one argument for this redis lib call".into()));
    }
    let (mut args, mut size) = (Vec::with_capacity(call.args.len()), 0);
    for value in &call.args {
        let arg = match (value, as_number(value)) {
            (Value::String(text), _) => {
                let bytes = text.as_bytes();
                call.run.check_size(size + bytes.len())?;
                bytes.to_vec()
            }
            (_, Some(number)) => format_general(number, 17).into_bytes(),
            _ => {
                return Ok(Reply::Error(
                    "ERR Lua redis lib command arguments must be strings or integers".into(),
                ));
            }
        };
        size += arg.len();
        call.run.check_size(size)?;
        args.push(arg);
    }
    call.run.pause(call.lua);
    let resp = call.run.exchange(event(args)).ok_or_else(|| call.run.abort(Abort::Abandoned))?;
    let parsed = resp.len() + elements_max(&resp) * size_of::<Reply>();
    call.run.reserve(call.lua, resp.len() + parsed, 0)?;
    let Ok(Some((reply, _))) = Reply::parse(&resp) else { return Err(call.run.abort(Abort::Abandoned)) };
    drop(resp);
    call.run.reserve(call.lua, parsed, 0).map(|()| reply)
}

/// An upper bound on the elements of a RESP reply, each of which has a line.
fn elements_max(resp: &[u8]) -> usize {
    if resp.starts_with(b"$") { 1 } else { memchr::memchr_iter(b'\r', resp).count() }
}

fn reply_table(call: &Call<'_>, tag: &str, content: impl Fn(&[u8]) -> Result<Value>) -> Result<Value> {
    match call.value(1) {
        Value::String(text) if call.args.len() == 1 => tagged(call.lua, tag, content(&text.as_bytes())?),
        _ => tagged(call.lua, "err", "ERR wrong number or type of arguments"),
    }
}

/// The first of several words is the error code.
fn with_error_code(text: &[u8]) -> String {
    let text = excerpt(text.strip_prefix(b"-").unwrap_or(text));
    let (code, message) = text.split_once(' ').unwrap_or(("ERR", &text));
    format!("{code} {}", message.trim_matches(['\r', '\n']))
}

fn set_protocol(call: &Call<'_>) -> Result<()> {
    call.run.protocol.set(match call.integer(1) {
        _ if call.args.len() != 1 => return raise("ERR redis.setresp() requires one argument."),
        Ok(2) => Protocol::Resp2,
        Ok(3) => Protocol::Resp3,
        _ => return raise("ERR RESP version must be 2 or 3."),
    });
    Ok(())
}

fn log(call: &Call<'_>) -> Result<()> {
    let level = match call.integer(1) {
        _ if call.args.len() < 2 => return raise("ERR redis.log() requires two arguments or more."),
        Ok(level @ 0..=3) => level,
        Ok(_) => return raise("ERR Invalid debug level."),
        Err(_) => return raise("ERR First argument must be a number (log level)."),
    };
    call.run.log_lines.update(|lines| lines + 1);
    if call.run.log_lines.get() > LOG_LINES_PER_RUN {
        return Ok(());
    }
    let mut line = Vec::new();
    for word in (2..=call.args.len()).filter_map(|position| call.bytes(position).ok()) {
        call.run.append(&mut line, &word)?;
        line.push(b' ');
    }
    // Debug formatting escapes line breaks, so a script cannot forge a log entry.
    let (sha, text) = (&call.run.script.sha, excerpt(line.trim_ascii_end()));
    match level {
        3 => tracing::warn!("script {sha}: {text:?}"),
        2 => tracing::info!("script {sha}: {text:?}"),
        _ => tracing::debug!("script {sha}: {text:?}"),
    }
    Ok(())
}

//! XREAD and XREADGROUP of several streams.

use twofold_redis::{
    resp::{Output, Reply},
    spec::{Args, Command},
    stream_read::StreamRead,
};

use super::support::{checked, count};
use crate::{Stop, Transaction};

pub(super) async fn read(
    tx: &mut Transaction<'_>,
    db: u8,
    command: &Command<'_>,
    out: &mut Output,
) -> Result<(), Stop> {
    let read = StreamRead::parse(&command.args)?;
    // An error in a later stream must not follow a delivery from an earlier one.
    let checks: Vec<Args<'_>> = (0..read.keys.len()).map(|index| read.check(index)).collect();
    let mut parts = Vec::new();
    for (index, reply) in tx.calls(db, &checks).await?.into_iter().enumerate() {
        if count(reply)? > 0 {
            parts.push(read.part(index));
        }
    }
    let mut streams = Vec::new();
    for reply in tx.calls(db, &parts).await? {
        if let Reply::Map(stream) = checked(reply)? {
            streams.extend(stream);
        }
    }
    match streams.len() as u64 {
        0 => out.null_array(),
        count if out.is_resp3() => out.map(count),
        count => out.array(count),
    }
    for (key, entries) in streams {
        if !out.is_resp3() {
            out.array(2);
        }
        out.reply(&key);
        out.reply(&with_null_arrays(entries));
    }
    Ok(())
}

/// The fields of a deleted entry are a null array, which RESP3 does not distinguish from other nulls.
fn with_null_arrays(reply: Reply) -> Reply {
    match reply {
        Reply::Null => Reply::NullArray,
        Reply::Array(items) => Reply::Array(items.into_iter().map(with_null_arrays).collect()),
        other => other,
    }
}

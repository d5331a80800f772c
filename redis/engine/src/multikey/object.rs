//! OBJECT. Tools expect Redis's names of encodings, so ENCODING reports the one that Redis would choose for the value.

use twofold_redis::{fault::Fault, number, resp::Output, value::KeyType};

use super::support::{bulk, bulks, count, is, kind};
use crate::{Stop, Transaction};

// Redis's default thresholds.
const EMBEDDED_BYTES_MAX: usize = 44;
const INTSET_LEN_MAX: usize = 512;
const PACKED_HASH_LEN_MAX: usize = 512;
const PACKED_SORTED_SET_LEN_MAX: usize = 128;
const PACKED_BYTES_MAX: usize = 64;

const HELP: [&str; 7] = [
    "OBJECT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "ENCODING <key>",
    "    Return the encoding that Redis would choose for the value.",
    "REFCOUNT <key>",
    "    Return 1 if the key exists. Values are never shared.",
    "HELP",
    "    Print this text.",
];
const NO_FREQUENCY: &str = "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that \
    when switching between policies at runtime LRU and LFU data will take some time to adjust.";

pub(super) async fn run(
    tx: &mut Transaction<'_>,
    db: u8,
    args: &[&[u8]],
    out: &mut Output,
) -> Result<(), Stop> {
    let Some(name) =
        ["encoding", "refcount", "idletime", "freq", "help"].into_iter().find(|name| is(args[1], name))
    else {
        let name = String::from_utf8_lossy(&args[1][..args[1].len().min(128)]);
        return Err(Fault::reply(format!("ERR unknown subcommand '{name}'. Try OBJECT HELP.")).into());
    };
    if args.len() != if name == "help" { 2 } else { 3 } {
        return Err(Fault::reply(format!("ERR wrong number of arguments for 'object|{name}' command")).into());
    }
    let Some(&key) = args.get(2) else {
        out.array(HELP.len() as u64);
        HELP.iter().for_each(|line| out.simple(line));
        return Ok(());
    };
    match (name, kind(tx.call(db, &[b"type", key]).await?)?) {
        (_, None) => out.null(),
        ("encoding", Some(kind)) => out.bulk(encoding(tx, db, key, kind).await?.as_bytes()),
        ("refcount", _) => out.integer(1),
        ("freq", _) => return Err(Fault::reply(NO_FREQUENCY).into()),
        _ => {
            return Err(
                Fault::reply("ERR OBJECT IDLETIME is not supported: access times are not tracked").into()
            );
        }
    }
    Ok(())
}

async fn encoding(tx: &mut Transaction<'_>, db: u8, key: &[u8], kind: KeyType) -> Result<&'static str, Stop> {
    let (length, length_max, read, [compact, general]): (_, _, &[&[u8]], _) = match kind {
        KeyType::List => return Ok("quicklist"),
        KeyType::Stream => return Ok("stream"),
        KeyType::String => ("strlen", EMBEDDED_BYTES_MAX, &[b"get", key], ["embstr", "raw"]),
        KeyType::Set => ("scard", INTSET_LEN_MAX, &[b"smembers", key], ["intset", "hashtable"]),
        KeyType::Hash => ("hlen", PACKED_HASH_LEN_MAX, &[b"hgetall", key], ["listpack", "hashtable"]),
        KeyType::SortedSet => {
            ("zcard", PACKED_SORTED_SET_LEN_MAX, &[b"zrange", key, b"0", b"-1"], ["listpack", "skiplist"])
        }
    };
    if count(tx.call(db, &[length.as_bytes(), key]).await?)? > length_max {
        return Ok(general);
    }
    let contents = tx.call(db, read).await?;
    let is_compact = match kind {
        KeyType::String => {
            return Ok(if number::integer(&bulk(contents)?).is_ok() { "int" } else { compact });
        }
        KeyType::Set => bulks(contents)?.iter().all(|member| number::integer(member).is_ok()),
        _ => bulks(contents)?.iter().all(|element| element.len() <= PACKED_BYTES_MAX),
    };
    Ok(if is_compact { compact } else { general })
}

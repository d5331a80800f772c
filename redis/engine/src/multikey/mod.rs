//! Data commands that are not confined to one key, composed of single-key commands in a transaction.
//!
//! The caller has locked the command's keys. A command that fails is not undone, so each one checks its arguments and the
//! types of its keys before its first write. Checks are in Redis's order, which decides the error that a client sees.

mod algebra;
mod keys;
mod lcs;
mod object;
mod operand;
mod pops;
mod single;
mod sort;
mod streams;
mod strings;
pub(super) mod support;

pub use pops::{Blocking, blocking};
pub use single::check_subcommand;
pub(super) use single::equivalent;
pub use support::{checked, parse_database};
use twofold_redis::{fault::Fault, resp::Output, spec::Command};

use self::algebra::Operator::{Difference, Intersection, Union};
use super::{Stop, Transaction, keyspace};

/// Runs a command and appends its reply. A blocking command makes one attempt.
pub(super) async fn run(
    tx: &mut Transaction<'_>,
    db: u8,
    command: &Command<'_>,
    out: &mut Output,
) -> Result<(), Stop> {
    let (name, args) = (command.spec.name, &command.args[..]);
    if let Some(single) = equivalent(command) {
        return tx.execute(db, &[single], out).await;
    }
    match name {
        "xread" | "xreadgroup" => streams::read(tx, db, command, out).await,
        "xgroup" | "xinfo" | "memory" => Ok(single::explain(command, out)?),
        "pfcount" | "pfmerge" => strings::unite(tx, db, args, name == "pfmerge", out).await,
        "geosearchstore" | "georadius" | "georadiusbymember" => {
            algebra::geo_store(tx, db, command, out).await
        }
        "msetnx" => strings::msetnx(tx, db, args, out).await,
        "bitop" => strings::bitop(tx, db, args, out).await,
        "lcs" => lcs::run(tx, db, args, out).await,
        "rename" | "renamenx" => keys::rename(tx, db, args, name == "rename", out).await,
        "copy" => keys::copy(tx, db, args, out).await,
        "move" => keys::move_key(tx, db, args, out).await,
        "object" => object::run(tx, db, args, out).await,
        "sort" | "sort_ro" => sort::run(tx, db, args, name == "sort", out).await,
        "lmove" | "rpoplpush" | "lmpop" | "zmpop" | "blmove" | "brpoplpush" | "blmpop" | "bzmpop"
        | "blpop" | "brpop" | "bzpopmin" | "bzpopmax" => pops::run(tx, db, command, out).await,
        "smove" => pops::smove(tx, db, args, out).await,
        "sunion" | "sunionstore" => algebra::sets(tx, db, command, Union, out).await,
        "sinter" | "sinterstore" => algebra::sets(tx, db, command, Intersection, out).await,
        "sdiff" | "sdiffstore" => algebra::sets(tx, db, command, Difference, out).await,
        "zunion" | "zunionstore" => algebra::sorted_sets(tx, db, command, Union, out).await,
        "zinter" | "zinterstore" => algebra::sorted_sets(tx, db, command, Intersection, out).await,
        "zdiff" | "zdiffstore" => algebra::sorted_sets(tx, db, command, Difference, out).await,
        "sintercard" => algebra::sintercard(tx, db, args, out).await,
        "zintercard" => algebra::zintercard(tx, db, args, out).await,
        "zrangestore" => algebra::zrangestore(tx, db, args, out).await,
        "scan" => keyspace::scan(tx, db, args, out).await,
        "keys" => keyspace::keys(tx, db, args[1], out).await,
        "dbsize" => keyspace::dbsize(tx, db, out).await,
        "randomkey" => keyspace::random_key(tx, db, out).await,
        "flushdb" | "flushall" => keyspace::delete_all(tx, db, command, out).await,
        _ => Err(Fault::reply(format!("ERR '{name}' is not supported in a transaction or script")).into()),
    }
}

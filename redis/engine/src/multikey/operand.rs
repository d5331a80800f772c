//! Reads the sets and sorted sets that are operands of set algebra.

use twofold_redis::{fault::Fault, resp::Reply, spec::Args};

use super::support::{bulk, bulks, checked, count, is_wrong_type, on_each, pair};
use crate::{Stop, Transaction};

/// Members of a plain set have this score.
const SET_SCORE: f64 = 1.0;
/// Members and bytes of one lookup. A command beyond a worker's limits would load the whole operand instead.
const LOOKUP_MEMBERS: usize = 32;
const LOOKUP_BYTES: usize = 16 << 10;
/// Members that are looked up, or read from small operands, in one round trip.
pub(super) const BATCH_MEMBERS: usize = 2048;

/// A member and its score.
pub(super) type Entry = (Vec<u8>, f64);

/// A set or a sorted set. A missing key is an empty set.
#[derive(Clone, Copy)]
pub(super) struct Operand<'a> {
    pub db: u8,
    pub key: &'a [u8],
    pub is_sorted: bool,
    pub len: usize,
    pub weight: f64,
}

impl<'a> Operand<'a> {
    /// Checks the types of the keys and reads their sizes.
    pub async fn open(
        tx: &mut Transaction<'_>,
        db: u8,
        keys: &[&'a [u8]],
        allows_sorted: bool,
    ) -> Result<Vec<Operand<'a>>, Stop> {
        let sizes = on_each(tx, db, if allows_sorted { "zcard" } else { "scard" }, keys).await?;
        let is_other = |size: &Reply| allows_sorted && is_wrong_type(size);
        let others: Vec<_> =
            keys.iter().zip(&sizes).filter(|(_, size)| is_other(size)).map(|(key, _)| key).collect();
        let mut other_sizes = on_each(tx, db, "scard", &others).await?.into_iter();
        let operand = |(&key, size): (&&'a [u8], Reply)| {
            let is_sorted = allows_sorted && !is_other(&size);
            let size = if is_other(&size) { other_sizes.next().ok_or(Fault::Corrupt)? } else { size };
            Ok(Operand { db, key, is_sorted, len: count(size)?, weight: 1.0 })
        };
        keys.iter().zip(sizes).map(operand).collect()
    }

    /// The command whose reply [`entries`] decodes.
    pub fn read_command(&self) -> Args<'a> {
        match self.is_sorted {
            true => Args::from_slice(&[b"zrange", self.key, b"0", b"-1", b"withscores"]),
            false => Args::from_slice(&[b"smembers", self.key]),
        }
    }

    pub async fn read(&self, tx: &mut Transaction<'_>) -> Result<Vec<Entry>, Stop> {
        Ok(entries(tx.call(self.db, &self.read_command()).await?)?)
    }

    /// Reads some members without their scores, and advances the cursor. It is `0` at the start and at the end.
    pub async fn scan(&self, tx: &mut Transaction<'_>, cursor: &mut Vec<u8>) -> Result<Vec<Entry>, Stop> {
        let name = if self.is_sorted { b"zscan" } else { b"sscan" };
        let [next, items] = pair(tx.call(self.db, &[name, self.key, cursor, b"count", b"256"]).await?)?;
        *cursor = bulk(next)?;
        Ok(bulks(items)?
            .into_iter()
            .step_by(1 + usize::from(self.is_sorted))
            .map(|member| (member, SET_SCORE))
            .collect())
    }

    /// This operand's score for each of the members. The work is proportional to their number.
    pub async fn scores(&self, tx: &mut Transaction<'_>, wanted: &[Entry]) -> Result<Vec<Option<f64>>, Stop> {
        let name: &[u8] = if self.is_sorted { b"zmscore" } else { b"smismember" };
        let mut scores = Vec::with_capacity(wanted.len());
        for batch in wanted.chunks(BATCH_MEMBERS) {
            let longest = batch.iter().map(|(member, _)| member.len()).max().unwrap_or(0);
            let lookups: Vec<Args<'_>> = batch
                .chunks((LOOKUP_BYTES / (longest + 1)).clamp(1, LOOKUP_MEMBERS))
                .map(|group| {
                    [name, self.key].into_iter().chain(group.iter().map(|(member, _)| &member[..])).collect()
                })
                .collect();
            for reply in tx.calls(self.db, &lookups).await? {
                scores.extend(checked(reply)?.into_items().into_iter().map(|item| match item {
                    Reply::Double(score) => Some(score),
                    Reply::Integer(1) => Some(SET_SCORE),
                    _ => None,
                }));
            }
        }
        Ok(scores)
    }
}

/// Decodes a RESP3 list of members, or of members with scores.
pub(super) fn entries(reply: Reply) -> Result<Vec<Entry>, Fault> {
    let entry = |item| match item {
        Reply::Bulk(member) => Ok((member, SET_SCORE)),
        scored => match pair(scored)? {
            [Reply::Bulk(member), Reply::Double(score)] => Ok((member, score)),
            _ => Err(Fault::Corrupt),
        },
    };
    checked(reply)?.into_items().into_iter().map(entry).collect()
}

//! LCS: the longest common subsequence of two strings.

use twofold_redis::{fault::Fault, number, resp::Output};

use super::support::{Budget, count, is, is_wrong_type, optional, pace, together};
use crate::{Stop, Transaction};

/// Redis's limit on the table's size, which here bounds mainly the time.
const CELLS_MAX: usize = 1 << 27;
const CELLS_PER_PAUSE: usize = 1 << 22;

#[derive(Default)]
struct Options {
    length_only: bool,
    indexes: bool,
    with_run_length: bool,
    run_length_min: i64,
}

impl Options {
    fn parse(args: &[&[u8]]) -> Result<Options, Fault> {
        let (mut options, mut args) = (Options::default(), args.iter());
        while let Some(word) = args.next() {
            match word {
                _ if is(word, "len") => options.length_only = true,
                _ if is(word, "idx") => options.indexes = true,
                _ if is(word, "withmatchlen") => options.with_run_length = true,
                _ if is(word, "minmatchlen") => {
                    options.run_length_min = number::integer(args.next().ok_or(Fault::SYNTAX)?)?
                }
                _ => return Err(Fault::SYNTAX),
            }
        }
        if options.length_only && options.indexes {
            return Err(Fault::reply("ERR If you want both the length and indexes, please just use IDX."));
        }
        Ok(options)
    }
}

/// Bytes of the subsequence that are adjacent in both strings.
struct Run {
    starts: [usize; 2],
    length: usize,
}

pub(super) async fn run(
    tx: &mut Transaction<'_>,
    db: u8,
    args: &[&[u8]],
    out: &mut Output,
) -> Result<(), Stop> {
    let [a, b] = together(tx, db, [&[b"strlen", args[1]], &[b"strlen", args[2]]]).await?;
    if is_wrong_type(&a) || is_wrong_type(&b) {
        return Err(Fault::reply("ERR The specified keys must contain string values").into());
    }
    let options = Options::parse(&args[3..])?;
    if (count(a)? + 1).saturating_mul(count(b)? + 1) > CELLS_MAX {
        return Err(Fault::reply(
            "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len",
        )
        .into());
    }
    let [a, b] = together(tx, db, [&[b"get", args[1]], &[b"get", args[2]]]).await?;
    let (a, b) = (optional(a)?.unwrap_or_default(), optional(b)?.unwrap_or_default());
    let mut budget = Budget::new(tx);
    budget.add(a.len() * b.len() / 8 + 2 * b.len())?;
    let mut runs = common_runs(tx, &a, &b).await;
    let common: Vec<u8> =
        runs.iter().rev().flat_map(|run| &a[run.starts[0]..][..run.length]).copied().collect();
    if !options.indexes {
        if options.length_only {
            out.count(common.len() as u64)
        } else {
            out.bulk(&common)
        }
        return Ok(());
    }
    runs.retain(|run| run.length as i64 >= options.run_length_min);
    out.map(2);
    out.bulk(b"matches");
    out.array(runs.len() as u64);
    for run in runs {
        out.array(2 + u64::from(options.with_run_length));
        for start in run.starts {
            out.array(2);
            out.count(start as u64);
            out.count((start + run.length - 1) as u64);
        }
        if options.with_run_length {
            out.count(run.length as u64);
        }
    }
    out.bulk(b"len");
    out.count(common.len() as u64);
    Ok(())
}

/// The runs, last first. A tie skips a byte of `b`, which selects the same subsequence as Redis.
async fn common_runs(tx: &Transaction<'_>, a: &[u8], b: &[u8]) -> Vec<Run> {
    // One row of lengths is enough, with one bit per cell for the way back. `CELLS_MAX` keeps lengths below 2^14.
    let (mut lengths, mut skips_a) = (vec![0u16; b.len()], vec![0u8; (a.len() * b.len()).div_ceil(8)]);
    for (row, byte) in a.iter().enumerate() {
        let (mut diagonal, mut left) = (0, 0);
        for ((above, other), cell) in lengths.iter_mut().zip(b).zip(row * b.len()..) {
            skips_a[cell / 8] |= u8::from(*above > left) << (cell % 8);
            left = if byte == other { diagonal + 1 } else { left.max(*above) };
            diagonal = std::mem::replace(above, left);
        }
        pace(tx, row, CELLS_PER_PAUSE / (b.len() + 1) + 1).await;
    }
    let (mut runs, mut i, mut j) = (Vec::new(), a.len(), b.len());
    while i > 0 && j > 0 {
        let length = a[..i].iter().rev().zip(b[..j].iter().rev()).take_while(|(x, y)| x == y).count();
        let cell = (i - 1) * b.len() + j - 1;
        if length > 0 {
            (i, j) = (i - length, j - length);
            runs.push(Run { starts: [i, j], length });
        } else if skips_a[cell / 8] >> (cell % 8) & 1 == 1 {
            i -= 1;
        } else {
            j -= 1;
        }
    }
    runs
}

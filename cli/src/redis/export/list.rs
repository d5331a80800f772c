//! The difference between two versions of a list.
//!
//! Unchanged leaves keep their order, so they divide both versions into the same number of runs of changed leaves.

use twofold_redis::{fault::Fault, tree::page::Child};

use super::value::{Value, Writer, leaf_entries};
use crate::redis::{decimal, nonce, stop::Result};

type Elements = [Vec<u8>];

/// `changed` has the sorted numbers of the changed pages.
pub fn update(old: &Value<'_>, new: &Value<'_>, changed: &[u64], out: &mut Writer<'_>) -> Result<()> {
    let (old_leaves, new_leaves) = (old.leaves()?, new.leaves()?);
    let is_kept = |leaf: &Child| changed.binary_search(&leaf.page).is_err();
    let kept: Vec<Child> = new_leaves.iter().copied().filter(is_kept).collect();
    if kept.is_empty() || !old_leaves.iter().filter(|leaf| is_kept(leaf)).eq(&kept) {
        return new.copy(out);
    }
    // The elements before this index are up to date.
    let mut index = 0;
    for (run, (old_run, new_run)) in old_leaves.split(is_kept).zip(new_leaves.split(is_kept)).enumerate() {
        let (before, after) = (elements(old, old_run)?, elements(new, new_run)?);
        let Some(next) = kept.get(run) else { return replace_tail(&before, &after, out) };
        if run == 0 {
            replace_head(&before, &after, out)?;
        } else if before != after {
            let following = elements(new, &[*next])?;
            replace_middle(index, &before, &after, following.first().ok_or(Fault::Corrupt)?, out)?;
        }
        index += after.len() + next.count as usize;
    }
    Ok(())
}

fn elements(value: &Value<'_>, leaves: &[Child]) -> Result<Vec<Vec<u8>>> {
    let mut elements = Vec::new();
    for leaf in leaves {
        elements.extend(
            leaf_entries(&value.tree_page(leaf.page, 0)?)?.into_iter().map(|(_, element)| element.to_vec()),
        );
    }
    Ok(elements)
}

fn common_prefix(before: &Elements, after: &Elements) -> usize {
    before.iter().zip(after).take_while(|(old, new)| old == new).count()
}

fn common_suffix(before: &Elements, after: &Elements) -> usize {
    before.iter().rev().zip(after.iter().rev()).take_while(|(old, new)| old == new).count()
}

fn replace_head(before: &Elements, after: &Elements, out: &mut Writer<'_>) -> Result<()> {
    let common = common_suffix(before, after);
    if before.len() > common {
        out.send("LTRIM", &[&decimal(before.len() - common), b"-1"])?;
    }
    out.send_all("LPUSH", &after.iter().rev().skip(common).cloned().collect::<Vec<_>>())
}

fn replace_tail(before: &Elements, after: &Elements, out: &mut Writer<'_>) -> Result<()> {
    let common = common_prefix(before, after);
    if before.len() > common {
        out.send("LTRIM", &[b"0", format!("-{}", before.len() - common + 1).as_bytes()])?;
    }
    out.send_all("RPUSH", &after[common..])
}

/// Redis inserts and removes only by value, so positions are marked by a unique value within the transaction.
fn replace_middle(
    start: usize,
    before: &Elements,
    after: &Elements,
    following: &[u8],
    out: &mut Writer<'_>,
) -> Result<()> {
    let (common, mark) = (common_suffix(before, after), nonce().into_bytes());
    let (before, (after, suffix)) = (&before[..before.len() - common], after.split_at(after.len() - common));
    for (offset, old) in before.iter().enumerate() {
        let new = after.get(offset).unwrap_or(&mark);
        if new != old {
            out.send("LSET", &[&decimal(start + offset), new])?;
        }
    }
    if before.len() > after.len() {
        out.send("LREM", &[&decimal(before.len() - after.len()), &mark])?;
    } else if before.len() < after.len() {
        out.send("LSET", &[&decimal(start + before.len()), &mark])?;
        after[before.len()..]
            .iter()
            .try_for_each(|element| out.send("LINSERT", &[b"BEFORE", &mark, element]))?;
        out.send("LSET", &[&decimal(start + after.len()), suffix.first().map_or(following, Vec::as_slice)])?;
    }
    Ok(())
}

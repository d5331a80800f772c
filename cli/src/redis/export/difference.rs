//! Sends only what has changed in a value with pages.

use std::collections::BTreeSet;

use twofold_redis::value::KeyType;

use super::{
    list, stream,
    value::{Value, Writer, leaf_entries},
};
use crate::redis::stop::Result;

/// If the changed pages of either version exceed this, the value is copied instead, which needs no memory.
const COMPARED_BYTES_MAX: usize = 64 << 20;

/// Changes the key from `old` to `new`, apart from its expiry time.
pub fn update(old: &Value<'_>, new: &Value<'_>, out: &mut Writer<'_>) -> Result<()> {
    let form = |value: &Value<'_>| (value.head.kind, value.head.generation, value.head.is_indexed);
    // Redis removes fields by its own clock, so one whose life was extended may be gone there.
    let has_expiring_fields =
        new.head.kind == KeyType::Hash && !(old.state.is_empty() && new.state.is_empty());
    if form(old) != form(new) || has_expiring_fields {
        return new.copy(out);
    }
    let changed = new.store.changed_pages(new.name, new.head.generation)?;
    if new.head.kind == KeyType::Stream {
        return stream::update(old, new, &changed, out);
    }
    if new.head.kind == KeyType::String {
        // Within a generation, a string and its chunks only grow.
        if new.head.len > old.head.len {
            out.extend_to(new.head.len)?;
        }
        return new.write_chunks(&changed, out);
    }
    let (Some(old_pages), Some(new_pages)) =
        (load(old, old.element_root(), &changed)?, load(new, new.element_root(), &changed)?)
    else {
        return new.copy(out);
    };
    let removal = match new.head.kind {
        KeyType::Hash => "HDEL",
        KeyType::Set => "SREM",
        KeyType::SortedSet => "ZREM",
        KeyType::List | KeyType::String | KeyType::Stream => return list::update(old, new, &changed, out),
    };
    // An entry that a split or merge has moved is in a changed page on both sides.
    let (before, after) = (elements(old, &old_pages)?, elements(new, &new_pages)?);
    let mut removed =
        before.difference(&after).map(|(key, _)| old.member(key)).collect::<Result<BTreeSet<_>>>()?;
    for (key, _) in after.difference(&before) {
        removed.remove(new.member(key)?);
    }
    new.add(after.difference(&before).copied(), out)?;
    out.send_all(removal, &removed.into_iter().map(Vec::from).collect::<Vec<_>>())
}

/// A root and those of the pages that exist, unless they are too large.
pub fn load(value: &Value<'_>, root: &[u8], numbers: &[u64]) -> Result<Option<Vec<Vec<u8>>>> {
    let (mut pages, mut bytes) = (vec![root.to_vec()], 0);
    for &number in numbers {
        pages.extend(value.page(number)?.inspect(|page| bytes += page.len()));
        if bytes > COMPARED_BYTES_MAX {
            return Ok(None);
        }
    }
    Ok(Some(pages))
}

/// The elements of a value that are in these pages.
fn elements<'p>(value: &Value<'_>, pages: &'p [Vec<u8>]) -> Result<BTreeSet<(&'p [u8], &'p [u8])>> {
    let leaves = pages.iter().map(|page| leaf_entries(page)).collect::<Result<Vec<_>>>()?;
    Ok(leaves.into_iter().flatten().filter(|(_, content)| value.is_element(content)).collect())
}

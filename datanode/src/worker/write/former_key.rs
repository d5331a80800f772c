//! Keeps the spelling of a collated key that a write changes or deletes, for the change stream.

use twofold_proto::{
    operation::{change::key_note, evaluate::CurrentRow},
    row::RowRef,
};

use super::plan::WritePlan;

/// The encoded key values of `old`, unless the `new` body has the same ones.
#[inline(never)]
fn lost_spelling(old: &RowRef<'_>, new: Option<(u32, &[u8])>) -> Vec<u8> {
    let new = new.and_then(|(version, body)| RowRef::new(old.schema(), version, old.key(), body).ok());
    let mut columns = old.schema().primary_key.iter();
    if new.is_some_and(|new| columns.all(|&column| old.get(column) == new.get(column))) {
        return Vec::new();
    }
    key_note(old).expect("stored rows are valid")
}

/// The [`key_values`](twofold_proto::operation::change::Notes::key_values) for deleting a row, or for replacing it by a `new` body of some schema version.
#[inline]
pub(in crate::worker) fn former_key(
    plan: &WritePlan,
    old: Option<&CurrentRow<'_>>,
    new: Option<(u32, &[u8])>,
) -> Vec<u8> {
    match old {
        Some(old) if plan.has_collated_key => lost_spelling(&old.row, new),
        _ => Vec::new(),
    }
}

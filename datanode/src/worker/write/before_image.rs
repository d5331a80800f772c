//! Notes the committed row that a write replaces, for the binary log.

use twofold_proto::operation::{
    change::{BeforeImage, Notes},
    evaluate::CurrentRow,
};
use twofold_storage::lock::LockKey;

use crate::worker::context::Context;

/// The [`Notes::key_values`] of a write with its before-image; `None` if its table is not logged.
#[inline]
pub(super) fn with_before_image(cx: &Context, key: &LockKey<'_>, notes: Notes<'_>) -> Option<Vec<u8>> {
    if cx.tables.has_binary_log { noted(cx, key, notes) } else { None }
}

#[inline(never)]
fn noted(cx: &Context, key: &LockKey<'_>, notes: Notes<'_>) -> Option<Vec<u8>> {
    let plan = cx.tables.plan(key.table).filter(|plan| plan.is_logged)?;
    let mut skeleton = Vec::new();
    // Clients' writes have fetched a cold row. Its expiry does not, and notes only the key and the indexed columns.
    let row = cx.store.row(key.table, key.partition, key.tag, key.key);
    let row =
        row.map(|row| CurrentRow::stored(&plan.schema, cx.store.or_fetched(row).indexed(&mut skeleton)));
    let before = match &row {
        Some(row) => BeforeImage::Row { schema_version: row.schema_version as u16, body: row.row.body() },
        None => BeforeImage::Absent,
    };
    Some(before.followed_by(notes.key_values))
}

//! The worker's share of [large values](twofold_proto::row::large): it deletes the parts of references that leave their rows.

use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    row::{RowRef, large::part_changes},
    time::ClusterTime,
};

/// Checks a write that may involve references, and appends the deletions of parts that it causes. `after` has the row's expiry time.
pub(super) fn follow_references(
    schema: &Schema,
    operation: u16,
    before: Option<&RowRef<'_>>,
    after: Option<(&RowRef<'_>, ClusterTime)>,
    changes: &mut Vec<u8>,
) -> Result<(), Error> {
    let before = before.filter(|row| row.has_references());
    let keeps_references = after.filter(|(row, _)| row.has_references());
    if before.is_none() && keeps_references.is_none() {
        return Ok(());
    }
    // Expired rows are freed without a transaction, which would leave their parts behind.
    if keeps_references.is_some_and(|(_, expiry)| expiry != ClusterTime(0)) {
        let text = format!("a row of table `{}` that has large values cannot expire", schema.name);
        return Err(Error::new(ErrorCode::NotSupported, text));
    }
    let Some(parts) = schema.parts() else {
        let text = format!("the large values of table `{}` are not yet known on this node", schema.name);
        return Err(Error::new(ErrorCode::StaleSchema, text));
    };
    if let Some(before) = before {
        part_changes(parts, operation, before, after.map(|(row, _)| row), changes);
    }
    Ok(())
}

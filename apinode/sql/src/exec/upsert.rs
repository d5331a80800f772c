//! An autocommit upsert of one row into a table with unique indexes, as a single write.
//!
//! A row with a primary key of its own is written by that key. For a generated key, a read of the unique value decides between an
//! insert and an update. If the write finds anything else than expected, it changes nothing, and the general path takes over.

use twofold_proto::{
    error::{Error, ErrorCode},
    filter::Comparison,
    operation::{Columns, Operation, OperationKind, ResultCode},
    unique::encode_entry_key,
    value::Value,
};

use super::{
    Env, LockUse, Route,
    insert_order::{is_duplicate, is_locked},
    parent_locks::earlier_relations,
    pushed_write::{RowChanges, write_of},
    transaction::{head, write_failed},
};
use crate::{
    bind::BoundTable,
    error::SqlError,
    plan::{
        rows,
        tally::{Effect, RowId},
    },
    value::Datum,
};

impl Env<'_> {
    /// Inserts a row with this id, or makes these changes to its duplicate. Returns the id of the affected row.
    pub(super) async fn upsert_at_once(
        &mut self,
        table: &BoundTable,
        (values, id, key_is_generated): (&[Value], RowId, bool),
        changes: &RowChanges,
    ) -> Result<Option<(RowId, Effect)>, SqlError> {
        let write = match key_is_generated {
            true => self.write_by_unique_value(table, values, changes).await?,
            false => {
                let mut write = put(table, OperationKind::Write, values)?;
                changes.add_to(write.keep_existing());
                Some(write)
            }
        };
        let Some(mut write) = write else { return Ok(None) };
        let counted = table.auto_increment().map(|column| column as u16);
        write.before = counted.map_or(Columns::None, |column| Columns::List(vec![column]));
        // A new row must wait for its keys and parents in the order of the general path.
        let purpose = if write.kind == OperationKind::Update { LockUse::default() } else { LockUse::TRIAL };
        let results =
            self.backend.execute_for(std::slice::from_ref(&write), Route::Independent, purpose).await?;
        let result = match results.get(0) {
            Ok(result) => result,
            Err(failure) if purpose.is_trial && is_locked(failure) || is_duplicate(failure) => {
                return Ok(None);
            }
            Err(failure) if failure.error.code == ErrorCode::NoParentRow => return Ok(None),
            Err(failure) => return Err(write_failed(table, &write, failure)),
        };
        let (ResultCode::Ok, existed, changed) = head(result)? else { return Ok(None) };
        if !existed {
            return Ok(Some((id, Effect::Inserted(0))));
        }
        let old = rows::row(table, counted.as_slice(), result)?;
        let id = counted.zip(old).and_then(|(column, old)| Datum::to_i128(&old[usize::from(column)]));
        Ok(Some((
            id.map_or(RowId::Absent, RowId::Explicit),
            if changed { Effect::Updated } else { Effect::Unchanged },
        )))
    }

    /// The update of the committed row that has the new row's only unique value, or else the insert of the new row.
    async fn write_by_unique_value(
        &mut self,
        table: &BoundTable,
        values: &[Value],
        changes: &RowChanges,
    ) -> Result<Option<Operation>, SqlError> {
        let schema = &table.schema;
        let mut unique = schema.indexes.iter().enumerate().filter(|(_, index)| index.is_unique());
        let (Some((position, index)), None) = (unique.next(), unique.next()) else { return Ok(None) };
        let (own, mut entry) = (|column: &u16| &values[usize::from(*column)], Vec::new());
        let parts = index.columns.iter().map(|column| own(column).borrowed());
        let key = match encode_entry_key(schema, index, parts, &mut entry) {
            Ok(true) => self.committed_key(table, position, entry).await?,
            Ok(false) => None,
            Err(_) => return Ok(None),
        };
        let Some(key) = key else { return put(table, OperationKind::Insert, values).map(Some) };
        // The duplicate shows that the parents of these columns exist.
        let mut checked = earlier_relations(schema, position).flat_map(|relation| &relation.columns);
        let mut references = schema.constraints().to_parents.iter().flat_map(|relation| &relation.columns);
        if !checked.all(|column| index.columns.contains(column))
            || references.any(|column| changes.assigns(*column))
        {
            return Ok(None);
        }
        let mut update = write_of(table, key, Some(changes))?;
        for column in &index.columns {
            update.conditions.compare(*column, Comparison::Equal, own(column));
        }
        Ok(Some(update))
    }
}

/// The insert or write of a whole row.
pub(super) fn put(table: &BoundTable, kind: OperationKind, values: &[Value]) -> Result<Operation, SqlError> {
    let (key, body) = rows::encode(table, values)?;
    let mut operation = Operation::new(kind, &table.schema, key).map_err(Error::from)?;
    operation.row = Some(body);
    Ok(operation)
}

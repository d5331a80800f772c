//! An autocommit upsert of one row into a table with unique indexes, as a single request. See `docs/internals/indexes.md`.
//!
//! The coordinator locks the new row's keys in the order in which MySQL checks them, and updates the first duplicate or inserts the
//! row. If it meets anything unexpected, it changes nothing, and the general path takes over.

use twofold_expr::{
    error::SqlError,
    expression::{Function, tree::Expr},
    types::SqlType,
    value::Datum,
};
use twofold_proto::{
    catalog::{
        schema::Schema,
        unique::{LOOKUPS_AT_ONCE, entry_keys},
    },
    error::Error,
    message::WhenLocked,
    operation::{Columns, LockMode, Operation, OperationKind, filter::Comparison, result::ResultCode},
    row::value::Value,
};
use twofold_sql_bind::{rewrite::conditions::contains, table::rows, tree::BoundTable};
use twofold_sql_plan::tally::{Effect, RowId};

use crate::{
    Env,
    parent_locks::earlier_relations,
    shortcuts::pushed_write::{RowChanges, write_of},
    transaction::{head, put},
    unique::entry_read,
};

type Assignment = (usize, Option<Expr>);

/// An ON DUPLICATE KEY UPDATE that a primary can evaluate.
pub(crate) struct OnDuplicate {
    changes: RowChanges,
    /// Whether it has `id = LAST_INSERT_ID(id)`.
    reports_id: bool,
}

impl OnDuplicate {
    /// `new` is the row that was to be inserted, and `now` the statement's time.
    pub fn of(
        table: &BoundTable,
        assignments: &[Assignment],
        new: &[Datum],
        now: i64,
        env: &Env<'_>,
    ) -> Option<OnDuplicate> {
        // Applications write `id = id` to change nothing, and `id = LAST_INSERT_ID(id)` to learn the duplicate's id.
        let id = table.auto_increment().filter(|id| matches!(table.sql_type(*id), SqlType::Integer { .. }));
        let is_id = |value: &Expr| matches!(value, Expr::Column(column, _) if Some(*column) == id);
        let reports = |value: &Expr| matches!(value, Expr::Call(Function::SetInsertId, arguments) if arguments.iter().all(is_id));
        let keeps_id = |(column, value): &Assignment| {
            Some(*column) == id && value.as_ref().is_some_and(|value| is_id(value) || reports(value))
        };
        if !assignments.iter().any(keeps_id) {
            let changes = RowChanges::of(table, assignments, Some(new), now, env)?;
            return Some(OnDuplicate { changes, reports_id: false });
        }
        let (of_id, others): (Vec<_>, Vec<_>) = assignments.iter().cloned().partition(keeps_id);
        let uses_insert_id =
            |part: &Expr| matches!(part, Expr::Call(Function::InsertId | Function::SetInsertId, _));
        if others.iter().flat_map(|(_, value)| value).any(|value| contains(value, &uses_insert_id)) {
            return None;
        }
        let reports_id = of_id.iter().flat_map(|(_, value)| value).any(reports);
        Some(OnDuplicate { changes: RowChanges::of(table, &others, Some(new), now, env)?, reports_id })
    }
}

impl Env<'_> {
    /// Inserts a row with this id, or changes its duplicate. Returns the id of the affected row.
    pub(crate) async fn upsert_at_once(
        &mut self,
        table: &BoundTable,
        (values, id, key_is_generated): (&[Value], RowId, bool),
        OnDuplicate { changes, reports_id }: &OnDuplicate,
    ) -> Result<Option<(RowId, Effect)>, SqlError> {
        let (schema, insert) = (&table.schema, put(table, OperationKind::Insert, values)?);
        let Some(mut reads) = self.entry_reads(schema, values)? else { return Ok(None) };
        if !key_is_generated {
            let mut own =
                Operation::new(OperationKind::Read, schema, insert.key.clone()).map_err(Error::from)?;
            own.lock = LockMode::Exclusive;
            reads.insert(0, own);
        }
        let counted = table.auto_increment().map(|column| column as u16);
        let mut update = write_of(table, insert.key.clone(), Some(changes))?;
        update.hash = reads.first().unwrap_or(&insert).hash;
        update.before = counted.map_or(Columns::None, |column| Columns::List(vec![column]));
        // LAST_INSERT_ID() does not return a negative id as it is.
        if let Some(column) = counted.filter(|_| *reports_id) {
            let zero =
                if table.sql_type(column.into()).is_unsigned() { Value::UInt(0) } else { Value::Int(0) };
            update.conditions.compare(column, Comparison::GreaterOrEqual, &zero);
        }
        // Only then does the general path wait for the same locks, in the same order.
        let mut references = schema.constraints().to_parents.iter().flat_map(|relation| &relation.columns);
        let may_wait = key_is_generated
            && schema.indexes.iter().filter(|index| index.is_unique()).count() == 1
            && !references.any(|column| changes.assigns(*column));
        let pairs = reads.into_iter().take(LOOKUPS_AT_ONCE).flat_map(|read| [read, update.clone()]);
        let operations: Vec<Operation> = pairs.chain([insert]).collect();
        let when_locked = if may_wait { WhenLocked::Wait } else { WhenLocked::Fail };
        let Some(results) = self.backend.upsert(&operations, when_locked).await? else { return Ok(None) };
        for position in (1..operations.len()).step_by(2) {
            let result = results.get(position)?;
            let (ResultCode::Ok, _, changed) = head(result)? else { continue };
            let old = rows::row(table, counted.as_slice(), result)?;
            let id = counted.zip(old).and_then(|(column, old)| Datum::to_i128(&old[usize::from(column)]));
            if *reports_id {
                self.context.assign_id(id.map(|id| id as u64));
            }
            let effect = if changed { Effect::Updated } else { Effect::Unchanged };
            return Ok(Some((id.map_or(RowId::Absent, RowId::Explicit), effect)));
        }
        results.get(operations.len() - 1)?;
        Ok(Some((id, Effect::Inserted(0))))
    }

    /// The locking reads of a new row's entries, in the order in which MySQL checks them; `None` if a value is invalid. They end
    /// before an index whose duplicate needs the general path. The insert fails at such a duplicate.
    fn entry_reads(&self, schema: &Schema, values: &[Value]) -> Result<Option<Vec<Operation>>, SqlError> {
        let mut unique: Vec<_> =
            schema.indexes.iter().enumerate().filter(|(_, index)| index.is_unique()).collect();
        unique.sort_by_key(|(_, index)| schema.index_rank(index));
        let (mut reads, mut has_ended) = (Vec::new(), false);
        for (position, index) in unique {
            // A duplicate shows only that the parents of its own columns exist.
            let mut checked = earlier_relations(schema, position).flat_map(|relation| &relation.columns);
            has_ended |= !checked.all(|column| index.columns.contains(column));
            let parts: Vec<_> =
                index.columns.iter().map(|&column| values[usize::from(column)].borrowed()).collect();
            let Ok(entries) = entry_keys(schema, index, &parts) else { return Ok(None) };
            for entry in entries.iter().filter(|_| !has_ended) {
                reads.push(entry_read(&*self.backend.entry_table(index)?, entry, LockMode::Exclusive)?);
            }
        }
        Ok(Some(reads))
    }
}

//! Makes the write of a child row wait for a locked parent before the row is written, as InnoDB does.
//!
//! The cluster checks a foreign key after it has written the row. The parent's owner often goes on to lock its children, and
//! would deadlock with a write that waited there. The write is therefore sent with [`Intent::Child`], for which a locked parent
//! counts as missing. If that fails it, the parent is locked first and the write is repeated.

use twofold_cluster_client::request::{End, Results};
use twofold_proto::{
    catalog::{
        constraint::Relation,
        schema::Schema,
        unique::{encode_entry_key, entries_table},
    },
    error::ErrorCode,
    failure::Failure,
    operation::{Assignment, Change, LockMode, Operation, OperationKind, metadata_lock::Intent},
    row::{RowRef, key::encode_key, value::ValueRef},
};

use super::{Entered, Env, LockUse, Position, Route, insert_order::has_row, unique::entry_read};

impl Env<'_> {
    /// Whether writes to this table go through [`Env::write_children`].
    #[inline]
    pub(super) fn has_parents(&self, table: &Schema) -> bool {
        !table.constraints().to_parents.is_empty()
    }

    /// Whether a request can be sent again after it has failed. One that commits takes the earlier requests with it.
    pub(super) fn is_repeatable(&self, route: Route) -> bool {
        route != Route::Transaction(End::Commit)
            || self.backend.next_request() == Some(Position::START.request)
    }

    /// Runs writes in the open transaction.
    pub(super) async fn write_in_open(
        &mut self,
        table: &Schema,
        writes: &[Operation],
    ) -> Result<Results, Failure> {
        if !self.has_parents(table) {
            return self.in_open(writes).await;
        }
        Box::pin(self.write_children(table, writes, (Route::Transaction(End::Stay), false), &mut None)).await
    }

    /// Runs writes, in the order of their keys if it `sorts` them.
    ///
    /// The transaction can be left open whatever the route. If this has had to begin one, it sets `entered`.
    pub(super) async fn write_children(
        &mut self,
        table: &Schema,
        writes: &[Operation],
        (mut route, sorts): (Route, bool),
        entered: &mut Option<Entered>,
    ) -> Result<Results, Failure> {
        let mut intent = if self.is_repeatable(route) { Intent::Child } else { Intent::Any };
        loop {
            let result = match sorts {
                true => self.in_key_order(writes, route, LockUse::of(intent)).await,
                false => self.backend.execute_for(writes, route, LockUse::of(intent)).await,
            };
            let failure = result.as_ref().map_or_else(Some, |results| results.iter().find_map(Result::err));
            let is_orphan = |failure: &&Failure| failure.error.code == ErrorCode::NoParentRow;
            let Some(failure) = failure.filter(is_orphan).filter(|_| intent == Intent::Child) else {
                return result;
            };
            if !self.in_transaction() {
                if route == Route::Transaction(End::Stay) {
                    return result;
                }
                *entered = Some(self.backend.enter());
            }
            (route, intent) = (Route::Transaction(End::Stay), Intent::Any);
            let mut relations = table.constraints().to_parents.iter();
            let relation =
                relations.find(|relation| relation.violation(ErrorCode::NoParentRow) == failure.error);
            let write = writes.get(failure.operation.map_or(0, usize::from));
            if let Some(read) =
                relation.zip(write).and_then(|(relation, write)| self.parent_read(table, relation, write))
            {
                let locked = self.backend.execute_for(&[read], route, LockUse::of(Intent::Row)).await;
                locked.map_err(|waited| Failure { operation: failure.operation, ..waited })?;
            }
        }
    }

    /// Checks the parents of a row that an upsert does not insert, because it has a duplicate in the unique index at this position.
    pub(super) async fn check_earlier_parents(
        &mut self,
        table: &Schema,
        insert: &Operation,
        duplicate: usize,
    ) -> Result<(), Failure> {
        for relation in earlier_relations(table, duplicate) {
            if let Some(read) = self.parent_read(table, relation, insert) {
                let route = Route::Transaction(End::Stay);
                let found = self.backend.execute_for(&[read], route, LockUse::of(Intent::Row)).await?;
                if !found.iter().flatten().any(has_row) {
                    return Err(relation.violation(ErrorCode::NoParentRow).into());
                }
            }
        }
        Ok(())
    }

    /// The read that locks the parent of a written row. `None` if the write does not give a value to each column of the foreign key.
    fn parent_read(&self, table: &Schema, relation: &Relation, write: &Operation) -> Option<Operation> {
        let values = relation.columns.iter().map(|column| new_value(table, write, *column));
        let (values, key) = (values.collect::<Option<Vec<_>>>()?, relation.parent.as_ref()?);
        let (parent, mut bytes) = (self.backend.parent_table(key.table)?, Vec::new());
        if let Some(index) = &key.index {
            encode_entry_key(&parent, index, values, &mut bytes).ok().filter(|has_entry| *has_entry)?;
            return entry_read(&Schema::new(entries_table(index)?).ok()?, &bytes, LockMode::Shared).ok();
        }
        encode_key(&parent, &values, &mut bytes).ok()?;
        let mut read = Operation::new(OperationKind::Read, &parent, bytes).ok()?;
        read.lock = LockMode::Shared;
        Some(read)
    }
}

/// The foreign keys that MySQL has checked when it finds a duplicate in the unique index at this position: those of the primary key and
/// of the earlier indexes.
pub(super) fn earlier_relations(table: &Schema, duplicate: usize) -> impl Iterator<Item = &Relation> {
    let order = move |position: usize| (table.index_rank(&table.indexes[position]), position);
    table.constraints().to_parents.iter().map(|relation| &**relation).filter(move |relation| {
        let supports = |position: &usize| table.indexes[*position].columns.starts_with(&relation.columns);
        table.primary_key.starts_with(&relation.columns)
            || (0..table.indexes.len()).filter(supports).any(|position| order(position) < order(duplicate))
    })
}

/// The value that a write gives to a column, if that does not depend on the stored row.
fn new_value<'w>(table: &'w Schema, write: &'w Operation, column: u16) -> Option<ValueRef<'w>> {
    if let Some(body) = &write.row {
        return RowRef::new(table, write.schema_version, &write.key, body).ok()?.get(column).ok();
    }
    match write.assigned().iter().flatten().filter(|assignment| assignment.column == column).last()? {
        Assignment { change: Change::Set(value), .. } => Some(value),
        _ => None,
    }
}

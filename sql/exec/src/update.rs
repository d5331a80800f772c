//! Writes new values to rows that are locked. A row whose primary key changes is deleted and inserted again.

use twofold_expr::error::{SqlError, codes};
use twofold_proto::{
    error::Error,
    limits::{ROW_BYTES_MAX, TRANSACTION_BYTES_MAX},
    operation::{Change, Columns, LockMode, Operation, OperationKind, result::ResultRef},
    row::value::{Value, ValueRef},
    wire::Reader,
};
use twofold_sql_bind::{table::rows, tree::BoundTable};

use super::{Env, transaction::LARGE_REQUEST_ROWS, write::update_of};

/// The new values of one row.
#[derive(Clone, Debug)]
pub(super) struct RowUpdate {
    /// The row's key before the update.
    pub key: Vec<u8>,
    /// By column; `None` keeps the value. A column of the primary key has a value only if it changes.
    pub values: Vec<Option<Value>>,
}

impl RowUpdate {
    /// Whether the primary key changes.
    pub fn moves(&self, table: &BoundTable) -> bool {
        table.schema.primary_key.iter().any(|&column| self.values[usize::from(column)].is_some())
    }
}

impl Env<'_> {
    /// Applies updates in their order, in the open transaction.
    pub(super) async fn update_rows(
        &mut self,
        table: &BoundTable,
        updates: Vec<RowUpdate>,
    ) -> Result<(), SqlError> {
        let at_once =
            if updates.iter().any(|update| update.moves(table)) { rows_per_read(table) } else { usize::MAX };
        let counted = table.auto_increment();
        let ids = updates.iter().filter_map(|update| update.values[counted?].as_ref()?.as_integer());
        let largest_id = ids.max().and_then(|id| u64::try_from(id).ok());
        let mut updates = updates.into_iter().peekable();
        while updates.peek().is_some() {
            let operations = self.operations_for(table, updates.by_ref().take(at_once).collect()).await?;
            self.put(table, &operations).await?;
        }
        match largest_id {
            Some(id) => self.backend.pass_id(&table.schema, id).await,
            None => Ok(()),
        }
    }

    async fn operations_for(
        &mut self,
        table: &BoundTable,
        updates: Vec<RowUpdate>,
    ) -> Result<Vec<Operation>, SqlError> {
        let mut reads = Vec::new();
        for update in updates.iter().filter(|update| update.moves(table)) {
            let mut read = Operation::new(OperationKind::Read, &table.schema, update.key.clone())
                .map_err(Error::from)?;
            (read.lock, read.version) = (LockMode::Exclusive, true);
            read.before = Columns::List((0..table.columns.len() as u16).collect());
            reads.push(read);
        }
        let stored = if reads.is_empty() { None } else { Some(self.in_open(&reads).await?) };
        let mut stored = stored.iter().flat_map(|results| results.iter());
        let mut operations = Vec::with_capacity(updates.len() + reads.len());
        for update in updates {
            if update.moves(table)
                && let Some(result) = stored.next()
            {
                let old = ResultRef::parse(&mut Reader::new(result?, "row")).map_err(Error::from)?;
                operations.extend(move_row(table, update, &old)?);
            } else {
                let set = |(column, value): (u16, Option<Value>)| Some((column, Change::Set(value?)));
                operations.push(update_of(
                    table,
                    update.key,
                    (0..).zip(update.values).filter_map(set).collect(),
                )?);
            }
        }
        Ok(operations)
    }
}

/// The delete and the insert that give a row another primary key. `old` has all its columns and its expiry.
fn move_row(table: &BoundTable, update: RowUpdate, old: &ResultRef<'_>) -> Result<[Operation; 2], SqlError> {
    let expired = || SqlError::new(codes::TEMPORARY, "a row expired while its primary key was being changed");
    let mut delete = Operation::new(OperationKind::Delete, &table.schema, update.key).map_err(Error::from)?;
    // With the new values, foreign keys take their ON UPDATE actions.
    let constraints = table.schema.constraints();
    for (column, value) in (0..).zip(&update.values) {
        let is_key = constraints.is_referenced_column(column) || table.schema.primary_key.contains(&column);
        if let Some(value) = value.as_ref().filter(|_| is_key && constraints.is_referenced()) {
            delete.assign(column, Change::Set(value.borrowed()));
        }
    }
    let mut values = Vec::with_capacity(update.values.len());
    for (new, old) in update.values.into_iter().zip(old.before.ok_or_else(expired)?.values()) {
        values.push(new.map_or_else(|| old.map(ValueRef::into_owned), Ok).map_err(Error::from)?);
    }
    let (key, body) = rows::encode(table, &values)?;
    let mut insert = Operation::new(OperationKind::Insert, &table.schema, key).map_err(Error::from)?;
    (insert.row, insert.expiry) = (Some(body), Some(old.head.expiry).filter(|expiry| expiry.0 != 0));
    Ok([delete, insert])
}

/// How many whole rows of a table are sure to fit the results of one request.
fn rows_per_read(table: &BoundTable) -> usize {
    if table.schema.parts().is_some() {
        return 1;
    }
    let bytes: usize =
        table.schema.columns.iter().map(|column| column.column_type.index_bytes_max() + 16).sum();
    (TRANSACTION_BYTES_MAX / 2 / bytes.min(ROW_BYTES_MAX)).min(LARGE_REQUEST_ROWS / 2)
}

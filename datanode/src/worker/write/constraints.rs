//! The primary's share of [constraints](twofold_proto::catalog::constraint): it evaluates CHECK constraints on each new row, and reports the
//! changes of foreign and referenced keys to the coordinator.

use twofold_expr::program::RowCheck;
use twofold_proto::{
    catalog::{
        Purge,
        constraint::{Check, CheckState, Relation},
        schema::Schema,
        unique::EntryChange,
    },
    error::{Error, ErrorCode},
    operation::{Assignment, Change, OperationRef},
    row::{RowRef, value::ValueRef},
    time::ClusterTime,
    wire::Malformed,
};

/// The [`EntryChange::version`] of a change that concerns a foreign key. Its `table` is the child and its `entry` the key's name.
///
/// If it `comes`, a child row has taken the values in `row`. Otherwise a parent row has lost them, and they are followed by its new
/// values unless it was deleted.
pub(in crate::worker) const KEY_CHANGE: u32 = 1 << 31;

type CompiledCheck = (Check, Result<RowCheck, Malformed>);

/// The enforced CHECK constraints of a table, compiled.
#[derive(Debug)]
pub(in crate::worker) struct Checks(Vec<CompiledCheck>);

impl Checks {
    pub fn compile(schema: &Schema) -> Checks {
        let declared = schema.constraints().declared.checks.iter();
        let enforced = declared.filter(|check| check.state != CheckState::NotEnforced);
        Checks(enforced.map(|check| (check.clone(), RowCheck::of_constraint(check, schema))).collect())
    }

    /// Checks a row that is to be written with this expiry time, in place of `before`. It `is_checked` if its client has tested it.
    pub fn admit(
        &self,
        row: &RowRef<'_>,
        before: Option<&RowRef<'_>>,
        expiry: ClusterTime,
        is_checked: bool,
    ) -> Result<(), Error> {
        let schema = row.schema();
        if expiry != ClusterTime(0) && schema.constraints().is_referenced() {
            return Err(cannot_expire(&schema.name));
        }
        for (check, compiled) in &self.0 {
            let compiled = compiled.as_ref().map_err(|malformed| RowCheck::failure(check, malformed))?;
            // A value in parts cannot be read here, but a row stays valid while the condition's columns do not change.
            if row.has_references()
                && (is_checked || before.is_some_and(|old| compiled.has_same_inputs(row, old)))
            {
                continue;
            }
            compiled.enforce(check, row)?;
        }
        Ok(())
    }
}

/// The rows that the purge of a dropped or truncated partition is deleting.
#[derive(Debug)]
pub(in crate::worker) struct PurgedRows(Option<RowCheck>);

impl PurgedRows {
    pub fn compile(purge: &Purge, schema: &Schema) -> PurgedRows {
        PurgedRows(purge.check.as_ref().and_then(|check| RowCheck::new(check, schema).ok()))
    }

    /// Refuses a write that the purge would delete, or that would bring back a removed row. Its client repeats it.
    pub fn admit(&self, row: &RowRef<'_>, before: Option<&RowRef<'_>>) -> Result<(), Error> {
        let is_purged =
            |row: &RowRef<'_>| self.0.as_ref().is_none_or(|check| check.is_violated(row).unwrap_or(true));
        if !is_purged(row) && !before.is_some_and(is_purged) {
            return Ok(());
        }
        let table = &row.schema().name;
        let text = format!(
            "the rows of a dropped or truncated partition of table `{table}` are still being deleted"
        );
        Err(Error::new(ErrorCode::StaleSchema, text))
    }
}

/// Expired rows are freed without a transaction, which would orphan their children.
pub(in crate::worker) fn cannot_expire(parent: &str) -> Error {
    Error::new(
        ErrorCode::NotSupported,
        format!("a foreign key references table `{parent}`, so its rows cannot expire"),
    )
}

/// Appends the [`KEY_CHANGE`]s of an operation, which has this position in its request.
pub(super) fn key_changes(
    schema: &Schema,
    (position, operation): (u16, &OperationRef<'_>),
    before: Option<&RowRef<'_>>,
    after: Option<&RowRef<'_>>,
    out: &mut Vec<u8>,
) -> Result<(), Malformed> {
    let mut report = |relation: &Relation, comes: bool, values: &[ValueRef<'_>]| {
        let mut row = Vec::new();
        values.iter().for_each(|value| value.encode(&mut row));
        let (table, entry) = (relation.child, relation.key.name.as_bytes());
        EntryChange { operation: position, table, comes, version: KEY_CHANGE, entry, row: &row }.encode(out);
    };
    let constraints = schema.constraints();
    for relation in &constraints.to_parents {
        if let Some(new) = values(after, &relation.columns)?
            && !new.iter().any(ValueRef::is_null)
            && values(before, &relation.columns)?.as_ref() != Some(&new)
        {
            report(relation, true, &new);
        }
    }
    for relation in &constraints.from_children {
        let Some(key) = &relation.parent else { continue };
        let Some(old) = values(before, &key.columns)?.filter(|old| !old.iter().any(ValueRef::is_null)) else {
            continue;
        };
        let new = match values(after, &key.columns)? {
            Some(new) => Some(new),
            None => moved_values(operation, &key.columns, &old)?,
        };
        if new.as_ref() != Some(&old) {
            report(relation, false, &[old, new.unwrap_or_default()].concat());
        }
    }
    Ok(())
}

fn values<'r>(row: Option<&RowRef<'r>>, columns: &[u16]) -> Result<Option<Vec<ValueRef<'r>>>, Malformed> {
    row.map(|row| columns.iter().map(|&column| row.get(column)).collect()).transpose()
}

/// The values that a row will have under its new primary key; `None` unless the operation is a Delete that moves it.
fn moved_values<'r>(
    operation: &OperationRef<'r>,
    columns: &[u16],
    old: &[ValueRef<'r>],
) -> Result<Option<Vec<ValueRef<'r>>>, Malformed> {
    let Some(assignments) = operation.parse_body()?.assignments else { return Ok(None) };
    let mut new = old.to_vec();
    for assignment in assignments.iter() {
        let Assignment { column, change: Change::Set(value) } = assignment? else {
            return Err(Malformed("a moved row can only be assigned values"));
        };
        if let Some(at) = columns.iter().position(|own| *own == column) {
            new[at] = value;
        }
    }
    Ok(Some(new))
}

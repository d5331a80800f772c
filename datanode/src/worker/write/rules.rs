//! Holds writers other than SQL to the rules that SQL applies itself: column types, partitions and triggers.

use twofold_expr::{domain, program::RowCheck};
use twofold_proto::{
    catalog::{Coverage, schema::Schema, stored_program::TriggerEvent},
    error::{Error, ErrorCode},
    operation::OperationRef,
    row::RowRef,
};

/// The rules of one table.
#[derive(Debug)]
pub(in crate::worker) struct Rules {
    /// The columns whose [types are restricted](domain::is_restricted), ascending.
    columns: Vec<u16>,
    partitions: Option<Partitions>,
}

impl Rules {
    /// `None` if the table has none. The statement that fills a hidden table checks its rows.
    pub fn compile(schema: &Schema) -> Option<Rules> {
        let restricted = (0..).zip(&schema.columns).filter(|(_, column)| domain::is_restricted(column));
        let rules = Rules {
            columns: restricted.map(|(at, _)| at).collect(),
            partitions: Partitions::compile(schema),
        };
        let is_needed =
            !rules.columns.is_empty() || rules.partitions.is_some() || !schema.triggers().is_empty();
        (is_needed && !schema.is_hidden()).then_some(rules)
    }

    /// Checks an operation that replaces `before` by `after`.
    pub fn admit(
        &self,
        schema: &Schema,
        operation: &OperationRef<'_>,
        (before, after): (Option<&RowRef<'_>>, Option<&RowRef<'_>>),
        skips_triggers: bool,
    ) -> Result<(), Error> {
        let event = match (before, after) {
            (None, _) => TriggerEvent::Insert,
            (Some(_), Some(_)) => TriggerEvent::Update,
            (Some(_), None) => TriggerEvent::Delete,
        };
        if schema.triggers().contains(event) && !skips_triggers {
            let text = format!("table `{}` has a trigger for {}", schema.name, event.keyword());
            return Err(Error::new(ErrorCode::HasTrigger, text));
        }
        let Some(after) = after else { return Ok(()) };
        let check = |at: u16| {
            // The client checks a value that is stored in parts, and an earlier release may have stored any value.
            let Ok(value) = after.get(at) else { return Ok(()) };
            let is_unchanged = || before.is_some_and(|before| after.has_value_of(before, at) == Ok(true));
            domain::check(schema, schema.column(at), &value)
                .or_else(|error| is_unchanged().then_some(()).ok_or(error))
        };
        match operation.parse_body()?.assignments.filter(|_| before.is_some()) {
            Some(assignments) => {
                let assigned = assignments.iter().flatten().map(|assignment| assignment.column);
                assigned.filter(|at| self.columns.binary_search(at).is_ok()).try_for_each(check)?;
            }
            None => self.columns.iter().copied().try_for_each(check)?,
        }
        self.partitions.as_ref().map_or(Ok(()), |partitions| partitions.admit(after, false))
    }
}

/// The condition that a row belongs to one of its table's partitions; `None` if only SQL can evaluate it.
#[derive(Debug)]
pub(super) struct Partitions(Option<Box<RowCheck>>);

impl Partitions {
    /// `None` if every row has a partition.
    pub fn compile(schema: &Schema) -> Option<Partitions> {
        let check = || match &schema.coverage {
            Some(Coverage::Checked(check)) => RowCheck::new(check, schema).ok().map(Box::new),
            _ => None,
        };
        (schema.may_lack_partition() && !schema.is_hidden()).then(|| Partitions(check()))
    }

    /// Checks a new row. SQL has tested its own rows.
    pub fn admit(&self, row: &RowRef<'_>, is_of_sql: bool) -> Result<(), Error> {
        let table = row.schema().table();
        let (code, problem) = match self.0.as_ref().and_then(|check| check.is_violated(row).ok()) {
            Some(true) => (ErrorCode::CheckViolated, "has no partition for this row"),
            Some(false) => return Ok(()),
            None if is_of_sql => return Ok(()),
            None if table.coverage.is_none() => (
                ErrorCode::NotSupported,
                "has partitions that only SQL can check, until you run ALTER TABLE ... ALGORITHM = DEFAULT",
            ),
            None => (
                ErrorCode::NotSupported,
                "has partitions that only SQL can check, so only SQL can write its rows",
            ),
        };
        Err(Error::new(code, format!("table `{}` {problem}", table.name)))
    }
}

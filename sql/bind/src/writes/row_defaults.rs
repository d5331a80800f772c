//! SQL's defaults and ON UPDATE values, for frontends that write rows by key.

use std::sync::Arc;

use twofold_expr::{
    budget::Kept,
    declared::Declared,
    defaults::{Omitted, clock_for, current_time, updated_columns},
    error::SqlError,
    expression::function::{Generators, Host},
    time_zone::TimeZone,
};
use twofold_proto::{
    catalog::{Column, DeclaredType, schema::Schema},
    row::value::{Value, ValueRef},
};
use twofold_sql_accounts::name::TableName;
use twofold_sql_syntax::parse;

use crate::{Binder, session::Session, table::rows, tree::BoundTable};

/// The values that SQL would supply for one table at one moment, in one time zone.
#[derive(Debug)]
pub struct RowDefaults {
    table: BoundTable,
    now: i64,
}

impl RowDefaults {
    /// Whether a table has columns that depend on a counter, the clock or an expression.
    pub fn has_automatic(schema: &Schema) -> bool {
        schema.columns.iter().any(|column| column.is_automatic())
    }

    /// Whether it has a default that only SQL's rules apply: that of a key column, or the first member of an ENUM.
    pub fn has_implied(schema: &Schema) -> bool {
        let is_enum = |column: &Column| {
            !column.nullable
                && column.default.is_none()
                && matches!(column.declared_type, DeclaredType::Enum(_))
        };
        schema.primary_key.iter().any(|&at| schema.columns[usize::from(at)].default.is_some())
            || schema.columns.iter().any(is_enum)
    }

    /// `now` is in microseconds since 1970. The table must not have generated columns.
    pub fn new(schema: &Arc<Schema>, now: i64, time_zone: TimeZone) -> RowDefaults {
        let table = BoundTable::new(TableName::from_catalog(&schema.name), None, schema.clone());
        RowDefaults { table: BoundTable { time_zone, ..table }, now }
    }

    /// The declarations of the table's columns.
    pub fn columns(&self) -> &[Declared] {
        &self.table.columns
    }

    /// The defaults of the columns that `given` has no value for. It omits columns that have none, or that come from counters.
    ///
    /// # Errors
    /// Those of a default expression.
    pub fn omitted(
        &mut self,
        given: &[Option<ValueRef<'_>>],
        session: &mut Session,
        host: &dyn Host,
    ) -> Result<Vec<(usize, Value)>, SqlError> {
        session.use_time_zone(&self.table.time_zone);
        let is_computed = |at: usize| given[at].is_none() && self.table.columns[at].computed.is_some();
        if self.table.computed.is_empty() && (0..given.len()).any(is_computed) {
            let parsed = parse("DO 0")?;
            let computed =
                Binder::new(&|_| None, session, self.now, &parsed).computed_columns(&self.table, |_| true)?;
            self.table.computed = computed;
        }
        let (table, read) = (&self.table, rows::needed(self.table.computed.iter().map(|(_, expr)| expr)));
        let has_default =
            |at: usize| Omitted::of(table.schema.column(at), &table.columns[at]) != Omitted::Missing;
        let wanted: Vec<usize> =
            (0..given.len()).filter(|&at| given[at].is_none() && has_default(at)).collect();
        // Values can be large, so only those that an expression reads are copied.
        let mut values = vec![Some(Value::Null); given.len()];
        for at in read.into_iter().map(usize::from) {
            values[at] = Some(given[at].as_ref().map_or(Value::Null, |value| value.borrowed().into_owned()));
        }
        wanted.iter().for_each(|&at| values[at] = None);
        let generators = Generators::new(host);
        let mut context = session.context(&[], Kept::default());
        context.generators = Some(&generators);
        context.strict.set(true);
        rows::fill_defaults(table, &mut values, 1, self.now, &context)?;
        Ok(wanted.into_iter().filter_map(|at| Some((at, values[at].take()?))).collect())
    }

    /// The columns with ON UPDATE CURRENT_TIMESTAMP that follow an update of these, and their new values.
    pub fn on_update(&self, assigned: &[u16]) -> impl Iterator<Item = (u16, Value)> {
        updated_columns(&self.table.columns, &self.table.schema.primary_key, |at| assigned.contains(&at)).map(
            |(at, sql_type)| {
                (at, current_time(clock_for(sql_type, self.now, &self.table.time_zone), sql_type))
            },
        )
    }
}

//! The values that existing rows have in the columns that ALTER TABLE adds.

use twofold_expr::{
    budget::Kept,
    declared::Declared,
    defaults::{clock_for, current_time},
    error::SqlError,
    expression::store::stored_value,
    sql_mode::SqlMode,
    types::SqlType,
    value::Datum,
};
use twofold_proto::{
    catalog::{Column, Table},
    row::value::Value,
};

use super::alter_columns::is_derived;
use crate::Binder;

impl Binder<'_> {
    /// Sets [`Column::initial`] for the columns without an origin that need it. Returns the error for a table with rows, if some
    /// column has no valid value.
    pub(super) fn set_initial_values(&self, table: &mut Table, origins: &[Option<u16>]) -> Option<SqlError> {
        let mut failure = None;
        for (column, _) in table.columns.iter_mut().zip(origins).filter(|(_, origin)| origin.is_none()) {
            let Declared { sql_type, default_now, .. } = Declared::of(column);
            if default_now {
                let now = clock_for(sql_type, self.now, self.session.time_zone());
                column.initial = Some(current_time(now, sql_type));
            } else if column.default.is_none() && !column.nullable && !is_derived(column) {
                match self.implied_value(column) {
                    Ok(value) => column.initial = Some(value),
                    Err(error) => failure = failure.or(Some(error)),
                }
            }
        }
        failure
    }

    /// The implicit default of a NOT NULL column. That of a date is invalid in the default SQL mode.
    pub(crate) fn implied_value(&self, column: &Column) -> Result<Value, SqlError> {
        let (sql_type, mut context) = (SqlType::of(column), self.session.context(&[], Kept::default()));
        if !context.sql_mode.has(SqlMode::STRICT) {
            context.sql_mode = context.sql_mode.without(SqlMode::NO_ZERO_DATE);
        }
        stored_value(&implied(column, sql_type), column, sql_type, 1, &context)
    }
}

/// What MySQL gives rows in a new column that is NOT NULL and has no default. Days and times have none that is right.
fn implied(column: &Column, sql_type: SqlType) -> Datum {
    match sql_type {
        SqlType::Enum(_) if !Declared::of(column).is_set => {
            column.members().first().map_or("", String::as_str).into()
        }
        SqlType::Json => "null".into(),
        SqlType::Date => "0000-00-00".into(),
        SqlType::DateTime(_) | SqlType::Timestamp(_) => "0000-00-00 00:00:00".into(),
        _ if sql_type.is_text() || sql_type.is_binary() => "".into(),
        _ => Datum::Int(0),
    }
}

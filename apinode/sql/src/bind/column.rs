//! Columns that come to a table that is there.

use sqlparser::ast::{self, MySQLColumnPosition};
use twofold_proto::{
    collation::Collation,
    schema::{Column, Table},
};

use super::{
    Binder,
    column_def::Columns,
    define::find_column,
    key::{Key, auto_increment_error},
    refuse,
};
use crate::{
    error::{SqlError, codes},
    expression::{Context, store::store},
    plan::rows::{clock_for, current_time},
    types::{Declared, SqlType, members},
    value::Datum,
};

impl Binder<'_> {
    /// A column that this table does not have yet, and whether it compares as the texts of its database do: where neither its
    /// definition nor `collation`, that of the table, says by what.
    pub(super) fn new_column(
        &self,
        table: &Table,
        collation: Option<Collation>,
        definition: &ast::ColumnDef,
        position: Option<&MySQLColumnPosition>,
    ) -> Result<(Column, bool), SqlError> {
        check_position(table, position)?;
        let mut columns = Columns {
            list: table.columns.clone(),
            // There is a primary key, and no second.
            key: Some(Key::default()),
            collation,
            ..Columns::default()
        };
        self.define_column(definition, &mut columns)?;
        refuse([(!columns.indexes.is_empty(), "ADD COLUMN … UNIQUE: add the column, then ADD UNIQUE")])?;
        let mut column = columns.list.pop().expect("it was just defined");
        column.since = table.version;
        let declared = Declared::of_column(&column);
        if declared.auto_increment {
            return Err(auto_increment_error());
        }
        refuse([(declared.computed.is_some(), "ADD COLUMN with an expression")])?;
        if declared.default_now {
            self.volatile.set(true);
            column.initial = Some(current_time(
                clock_for(declared.sql_type, self.now, self.session.time_zone()),
                declared.sql_type,
            ));
        } else if column.default.is_none() && !column.nullable {
            let implied = implied(&column, declared.sql_type);
            let implied = Some(store(&implied, &column, declared.sql_type, 1, &Context::default())?);
            match declared.sql_type {
                // In new rows, too.
                SqlType::Enum(_) if !declared.is_set => column.default = implied,
                _ => column.initial = implied,
            }
        }
        Ok((column, !columns.inherits.is_empty()))
    }
}

/// Columns are kept, and shown, in the order in which they have come.
fn check_position(table: &Table, position: Option<&MySQLColumnPosition>) -> Result<(), SqlError> {
    match position {
        None => Ok(()),
        Some(MySQLColumnPosition::First) => Err(SqlError::not_supported("ADD COLUMN … FIRST")),
        Some(MySQLColumnPosition::After(name)) => match find_column(&table.columns, &name.value) {
            Some(place) if place + 1 == table.columns.len() => Ok(()),
            Some(_) => Err(SqlError::not_supported("ADD COLUMN … AFTER any but the last column")),
            None => {
                let text = format!("Unknown column '{}' in '{}'", name.value, table.name);
                Err(SqlError::new(codes::UNKNOWN_COLUMN, text))
            }
        },
    }
}

/// What MySQL gives rows in a new column that is NOT NULL and has no default. Days and times have none that is right.
fn implied(column: &Column, sql_type: SqlType) -> Datum {
    match sql_type {
        SqlType::Enum(_) if !Declared::of_column(column).is_set => {
            members(&column.declared).into_iter().next().unwrap_or_default().as_str().into()
        }
        SqlType::Json => "null".into(),
        SqlType::Date => "0000-00-00".into(),
        SqlType::DateTime(_) | SqlType::Timestamp(_) => "0000-00-00 00:00:00".into(),
        _ if sql_type.is_text() || sql_type.is_binary() => "".into(),
        _ => Datum::Int(0),
    }
}

//! FETCH and OUT parameters. Their values are converted while the program runs, because no statement knows both types.

use twofold_expr::{
    budget::Kept,
    declared::{Declared, NumberFormat},
    error::SqlError,
    types::SqlType,
    value::Datum,
};
use twofold_proto::{catalog::Column, row::collation::Repertoire};
use twofold_sql_accounts::name::TableName;
use twofold_sql_bind::Binder;
use twofold_sql_syntax::{parse, program::variable::Variable};
use twofold_sql_wire::result::ResultColumn;

use crate::{handle::Handle, programs::Interpreter};

/// A variable with the type of a cursor's column.
pub(super) fn as_variable(result: &ResultColumn, handle: &Handle) -> Variable {
    let stored =
        result.origin.as_ref().filter(|_| matches!(result.sql_type, SqlType::Enum(_))).and_then(|origin| {
            let (tables, name) = (
                handle.tables(),
                TableName { database: origin.database.clone(), table: origin.table.clone() },
            );
            tables
                .table(&name.catalog())
                .ok()?
                .columns
                .iter()
                .find(|column| column.name == origin.column)
                .cloned()
        });
    let column = stored.unwrap_or_else(|| {
        let mut column = Column::new("", result.sql_type.column_type());
        if result.details.format != NumberFormat::default() {
            let declared = Declared {
                sql_type: result.sql_type,
                format: result.details.format,
                ..Declared::of(&column)
            };
            column.declared_type = declared.declared_type(Vec::new());
        }
        Column { collation: result.details.collation.unwrap_or(column.collation), ..column }
    });
    Variable::of_type(column, result.sql_type)
}

/// Whether the value alone decides what a variable of type `to` stores.
fn is_plain(from: &Variable, to: SqlType) -> bool {
    match from.sql_type {
        same if same == to => true,
        SqlType::Enum(_) => to.is_text() && to != SqlType::Json,
        SqlType::Json => false,
        of if of.is_string() => {
            to != SqlType::Json && from.column.collation.repertoire() != Repertoire::Latin1
        }
        of if of.is_number() => to.is_number(),
        _ => false,
    }
}

impl Interpreter<'_> {
    /// Applies the rules of `SET to = from` to a value of `from`.
    pub(super) fn prepare_copy(
        &self,
        value: &mut Datum,
        from: &Variable,
        to: &Variable,
        memory: &Kept,
    ) -> Result<(), SqlError> {
        if value.is_null() || is_plain(from, to.sql_type) {
            return Ok(());
        }
        let parsed = parse("DO 0")?;
        let copy = Binder::new(&|_| None, &self.session, self.programs.statement_time(&self.cx), &parsed)
            .copied_variable(from, to.sql_type);
        *value = copy.evaluate(&[], &self.assigning(&[std::mem::take(value)], memory))?;
        Ok(())
    }
}

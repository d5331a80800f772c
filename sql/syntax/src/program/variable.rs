//! The variables of a program, and which of them a statement can see.

use std::sync::Arc;

use twofold_expr::{
    error::{SqlError, codes as common},
    expression::{Context, Conversion, store::stored_value, tree::Expr},
    types::SqlType,
    value::Datum,
};
use twofold_proto::catalog::Column;

use super::codes;

/// The slot that holds the value of `NOW()`, so that a statement which calls it need not be bound again.
pub const CLOCK_SLOT: usize = 0;

/// The rows that a trigger sees.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Row {
    /// The row before the write.
    Old,
    /// The row after it.
    New,
}

impl Row {
    /// The row that a qualifier means.
    pub fn named(qualifier: &str) -> Option<Row> {
        [Row::Old, Row::New].into_iter().find(|row| row.keyword().eq_ignore_ascii_case(qualifier))
    }

    /// `OLD` or `NEW`.
    pub fn keyword(self) -> &'static str {
        match self {
            Row::Old => "OLD",
            Row::New => "NEW",
        }
    }
}

/// A parameter, a local variable, or a column of a trigger's row.
#[derive(Clone, PartialEq, Debug)]
pub struct Variable {
    /// Its position among the parameters of the program's statements.
    pub slot: usize,
    /// Its name, declared type and collation.
    pub column: Column,
    /// The type of its values. A TIMESTAMP is held as a local time.
    pub sql_type: SqlType,
    /// The trigger row that it belongs to.
    pub row: Option<Row>,
    /// Whether it can be assigned to.
    pub is_writable: bool,
    /// The variable that was declared before it and is still visible.
    pub outer: Option<Arc<Variable>>,
}

impl Variable {
    /// The variable in this slot, which is declared after `outer`.
    pub fn new(slot: usize, column: Column, outer: Option<Arc<Variable>>) -> Variable {
        let sql_type = SqlType::of(&column);
        Variable { slot, outer, ..Variable::of_type(column, sql_type) }
    }

    /// A variable outside any program.
    pub fn of_type(column: Column, sql_type: SqlType) -> Variable {
        let sql_type = match sql_type {
            SqlType::Timestamp(digits) => SqlType::DateTime(digits),
            other => other,
        };
        Variable {
            slot: 0,
            column: Column { nullable: true, ..column },
            sql_type,
            row: None,
            is_writable: true,
            outer: None,
        }
    }

    /// Converts a value as a column of the variable's type would.
    pub fn convert(&self, value: &Datum, context: &Context<'_>) -> Result<Datum, SqlError> {
        let stored = stored_value(value, &self.column, self.sql_type, 1, context)?;
        Ok(Datum::from_column(stored, self.column.column_type, self.sql_type))
    }

    /// One of its values as a user variable holds it.
    pub fn for_user_variable(&self, value: Datum) -> Datum {
        if self.sql_type.is_date_or_time() && !value.is_null() {
            Datum::Text(value.render(self.sql_type))
        } else {
            value
        }
    }

    /// Fails with 1362 unless it can be assigned to.
    pub fn check_writable(&self) -> Result<(), SqlError> {
        let text = match self.row {
            _ if self.is_writable => return Ok(()),
            Some(Row::New) => "Updating of NEW row is not allowed in after trigger",
            _ => "Updating of OLD row is not allowed in trigger",
        };
        Err(SqlError::new(codes::ROW_READ_ONLY, text))
    }
}

/// The variables that a statement of a program can see.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Locals {
    /// The one that was declared last.
    pub innermost: Option<Arc<Variable>>,
    /// Whether the program is a trigger, in which `OLD` and `NEW` always mean its rows.
    pub is_trigger: bool,
}

impl Locals {
    fn search(&self, row: Option<Row>, name: &str) -> Option<&Arc<Variable>> {
        let is_same = |own: &str| {
            own.eq_ignore_ascii_case(name) || !own.is_ascii() && own.to_lowercase() == name.to_lowercase()
        };
        let mut all = std::iter::successors(self.innermost.as_ref(), |variable| variable.outer.as_ref());
        all.find(|variable| variable.row == row && is_same(&variable.column.name))
    }

    /// The variable that a name means; `None` if it is left to mean a column.
    ///
    /// # Errors
    /// 1054 for a column that a trigger's row does not have.
    pub fn find(&self, qualifier: &[&str], name: &str) -> Result<Option<&Arc<Variable>>, SqlError> {
        match qualifier {
            [] => Ok(self.search(None, name)),
            [qualifier]
                if self.is_trigger
                    && let Some(row) = Row::named(qualifier) =>
            {
                let unknown = || {
                    SqlError::new(
                        common::UNKNOWN_COLUMN,
                        format!("Unknown column '{name}' in '{}'", row.keyword()),
                    )
                };
                self.search(Some(row), name).ok_or_else(unknown).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// The local variable or parameter of this name.
    ///
    /// # Errors
    /// 1327 if there is none.
    pub fn declared(&self, name: &str) -> Result<&Arc<Variable>, SqlError> {
        self.search(None, name)
            .ok_or_else(|| SqlError::new(codes::NO_SUCH_VARIABLE, format!("Undeclared variable: {name}")))
    }
}

impl Variable {
    /// The type that expressions give its values. An ENUM gets its numbers from [`Expr::member_number`].
    pub fn value_type(&self) -> SqlType {
        match self.sql_type {
            SqlType::Enum(length) => SqlType::Varchar(length),
            other => other,
        }
    }

    /// Gives an expression for one of its values the variable's type, and its collation as a column would have it.
    pub fn typed(&self, value: Expr) -> Expr {
        let value = value.with_declaration(self.value_type(), &self.column.declared_type);
        let collated = value.collated_by(Some(self.column.collation));
        let shown = match self.value_type() {
            SqlType::DateTime(digits) if matches!(SqlType::of(&self.column), SqlType::Timestamp(_)) => {
                SqlType::Timestamp(digits)
            }
            other => other,
        };
        Expr::Convert(Box::new(collated), Conversion::Declare(shown))
    }
}

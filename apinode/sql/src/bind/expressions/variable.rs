//! User variables in expressions.

use sqlparser::ast::Expr as Ast;

use super::names::Names;
use crate::{
    bind::{Binder, constant, queries::delivery::variable_value},
    error::SqlError,
    expression::{Function, datum_type, tree::Expr},
    types::SqlType,
    value::Datum,
};

/// The type of a variable that holds text, or nothing yet.
const TEXT: SqlType = SqlType::Varchar(16_383);

impl Binder<'_> {
    /// `@name`. Its type is that of the last assignment that was bound, or else that of its value before the statement.
    pub(super) fn user_variable(&self, name: &str) -> Result<Expr, SqlError> {
        self.volatile.set(true);
        let (name, value) = (name.to_lowercase(), self.session.user_variable(name));
        self.count_variable_copy(value.bytes())?;
        if !self.parsed.assigned.contains(&name) {
            return Ok(match value {
                // Unlike a literal, it stays binary beside a text column.
                Datum::Binary(_) => Expr::Cast(Box::new(constant(&value)), SqlType::Varbinary(u32::MAX)),
                _ => constant(&value),
            });
        }
        let sql_type = self.variable_types.borrow().get(&name).copied().unwrap_or_else(|| datum_type(&value));
        let read = |sql_type| {
            Expr::Call(
                Function::Variable,
                vec![constant(&Datum::Text(name)), Expr::Constant(value, sql_type)],
            )
        };
        Ok(match sql_type {
            SqlType::Bool | SqlType::Integer { unsigned: false, .. } => read(SqlType::BIGINT),
            SqlType::Integer { .. } | SqlType::Year | SqlType::Bit(_) => read(SqlType::UNSIGNED),
            SqlType::Decimal { scale, .. } => read(SqlType::Decimal { precision: 65, scale }),
            SqlType::Float | SqlType::Double => read(SqlType::Double),
            _ if sql_type.is_binary() => Expr::Cast(Box::new(read(sql_type)), SqlType::Varbinary(u32::MAX)),
            _ => Expr::Cast(Box::new(read(TEXT)), SqlType::Varchar(u32::MAX)),
        })
    }

    /// `@name := value`.
    #[inline(never)]
    pub(in crate::bind) fn assignment(
        &self,
        variable: &Ast,
        value: &Ast,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let name = variable.to_string()[1..].to_lowercase();
        let value = variable_value(self.expr(value, names)?);
        self.volatile.set(true);
        self.variable_types.borrow_mut().insert(name.clone(), value.bound_type());
        Ok(Expr::Call(Function::Assign, vec![constant(&Datum::Text(name)), value]))
    }
}

//! User variables in expressions.

use twofold_expr::{
    collation::Derivation,
    error::SqlError,
    expression::{Conversion, Function, datum_type, tree::Expr, variable::UserValue},
    types::SqlType,
    value::Datum,
};
use twofold_proto::row::collation::Collation;
use twofold_sql_syntax::{VariableName, ast::Expr as Ast};

use super::names::Names;
use crate::{Binder, constant};

/// The type of a variable that holds text, or nothing yet.
const TEXT: SqlType = SqlType::Varchar(16_383);

/// Gives the text of a variable its collation.
fn collated(value: Expr, collation: Collation) -> Expr {
    let of = value.bound_type();
    if of.is_text() {
        Expr::Convert(Box::new(value.collated_by(Some(collation))), Conversion::Declare(of))
    } else {
        value
    }
}

/// The collation of an expression that [`collated`] has made.
pub(super) fn variable_collation(expr: &Expr) -> Option<Collation> {
    let Expr::Convert(collated, Conversion::Declare(_)) = expr else { return None };
    let Expr::Collated(value, collation) = &**collated else { return None };
    matches!(**value, Expr::Constant(..) | Expr::Cast(..)).then_some(*collation)
}

impl Binder<'_> {
    /// `@name`. Its type and collation are those of the last assignment that was bound, or else those of its value before the statement.
    pub(super) fn user_variable(&self, name: &str) -> Result<Expr, SqlError> {
        self.volatile.set(true);
        let (name, UserValue { value, collation }) = (name.to_lowercase(), self.session.user_value(name));
        self.count_variable_copy(value.bytes())?;
        if !self.parsed.assigned.contains(&name) {
            return Ok(match value {
                // Unlike a literal, it stays binary beside a text column.
                Datum::Binary(_) => Expr::Cast(Box::new(constant(&value)), SqlType::Varbinary(u32::MAX)),
                _ => collated(constant(&value), collation),
            });
        }
        let (sql_type, collation) = self
            .variable_types
            .borrow()
            .get(&name)
            .copied()
            .unwrap_or_else(|| (datum_type(&value), collation));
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
            _ => collated(Expr::Cast(Box::new(read(TEXT)), SqlType::Varchar(u32::MAX)), collation),
        })
    }

    /// The earlier item of the select list that INTO assigns to a variable. MySQL does so before it evaluates the next.
    pub(super) fn selected_into(&self, name: &str, names: &Names<'_>) -> Option<Expr> {
        let is_named = |target: &VariableName| matches!(target, VariableName::User(own) if own.to_lowercase() == name.to_lowercase());
        let (_, item) = self.parsed.into.iter().zip(names.selected).rfind(|(target, _)| is_named(target))?;
        (names.clause == "field list"
            && names.depth() == 1
            && names.aggregates.is_some()
            && !item.expr.is_volatile())
        .then(|| variable_value(item.expr.clone()))
    }

    /// `@name := value`.
    #[inline(never)]
    pub(crate) fn assignment(
        &self,
        variable: &str,
        value: &Ast,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let name = variable.to_lowercase();
        let value = variable_value(self.expr(value, names)?);
        self.volatile.set(true);
        let collation = match names.derivation(&value)? {
            Derivation::Ignorable => self.session.collation(),
            derivation => self.collation(derivation),
        };
        self.variable_types.borrow_mut().insert(name.clone(), (value.bound_type(), collation));
        let position = Collation::ALL.iter().position(|known| *known == collation).unwrap_or_default();
        Ok(Expr::Call(
            Function::Assign,
            vec![constant(&Datum::Text(name)), value, constant(&Datum::UInt(position as u64))],
        ))
    }
}

/// A value as a user variable holds it: a date or time becomes a string.
pub(crate) fn variable_value(value: Expr) -> Expr {
    if value.bound_type().is_date_or_time() { value.into_string() } else { value }
}

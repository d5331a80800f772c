//! The variables of stored programs: their declared types, and their use in statements.

use twofold_expr::{
    collation::Derivation,
    error::SqlError,
    expression::{Conversion, tree::Expr},
    types::SqlType,
};
use twofold_proto::{catalog::Column, row::collation::Collation};
use twofold_sql_accounts::account::Identity;
use twofold_sql_syntax::{
    Syntax, VariableName, ast, parse_in,
    program::variable::{CLOCK_SLOT, Locals, Variable},
    text,
};

use super::{names::Names, variable::variable_collation};
use crate::{
    Binder, definitions::column_def::Columns, program::Program, session::Session, syntax_error, tree::Setting,
};

/// The column that a variable with this name and declared type behaves like.
pub(crate) fn variable_column(name: &str, data_type: &[u8], program: &Program) -> Result<Column, SqlError> {
    let data_type = text::split_in(data_type, program.environment.sql_mode)?.concat();
    let parsed = parse_in(
        &format!("CREATE TABLE t ({} {data_type})", twofold_sql_accounts::name::quoted(name)),
        program.environment.sql_mode,
    )?;
    let mut columns =
        Columns { collation: Some(program.environment.database_collation), ..Columns::default() };
    if let Syntax::CreateTable(create) = &parsed.statement
        && let [definition] = &create.columns[..]
    {
        Binder::new(&|_| None, &Session::new(0, Identity::root()), 0, &parsed)
            .define_column(definition, &mut columns)?;
    }
    columns.list.pop().ok_or_else(|| syntax_error(format_args!("Expected: a data type, found: {data_type}")))
}

/// The slot of the variable that an expression of [`Variable::typed`] reads.
pub fn variable_slot(expr: &Expr) -> Option<usize> {
    let Expr::Convert(collated, Conversion::Declare(_)) = expr else { return None };
    let Expr::Collated(value, _) = &**collated else { return None };
    if let Expr::Parameter(slot) = value.without_declaration() { Some(*slot) } else { None }
}

/// Gives a literal its own collation, which yields to that of a column as the result of a stored function does.
pub(super) fn with_coercible_collation(literal: Expr, collation: Collation) -> Expr {
    let declared = Conversion::Declare(literal.bound_type());
    let literal = Expr::Convert(Box::new(literal), declared);
    Expr::Convert(Box::new(literal.collated_by(Some(collation))), declared)
}

/// The collation of an expression that is the result of a stored function, or of [`with_coercible_collation`].
pub(super) fn result_collation(expr: &Expr) -> Option<Collation> {
    let Expr::Convert(collated, Conversion::Declare(of)) = expr else { return None };
    let is_result = of.is_text()
        && matches!(**collated, Expr::Collated(..))
        && variable_slot(expr).is_none()
        && variable_collation(expr).is_none();
    is_result.then(|| collated.split_collated().1)
}

/// An ENUM or SET variable stores its number in a numeric target, whereas a function's result stores its text.
pub(crate) fn stored_member(expr: Expr) -> Expr {
    variable_slot(&expr).and_then(|_| expr.member_number()).unwrap_or(expr)
}

impl Binder<'_> {
    /// Prepares `operand`, which was bound from `written`, for a cast to a type that is not a string.
    pub(super) fn cast_operand(
        &self,
        written: &ast::Expr,
        operand: Expr,
        to: SqlType,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let Some(number) = operand.member_number().filter(|_| to.is_number()) else {
            return Ok(self.assigned(operand, to, names));
        };
        // A cast to an integer reads the text of an ENUM or SET, unless that is a column of a trigger's row.
        let is_column = self.local_of(written)?.is_some_and(|variable| variable.row.is_some());
        Ok(if to.is_integer() && !is_column { operand } else { number })
    }

    /// Prepares the first parameter, which holds a value of `from`, for a variable of type `to`.
    pub fn copied_variable(&self, from: &Variable, to: SqlType) -> Expr {
        self.assigned(from.typed(Expr::Parameter(0)), to, &Names::none("field list"))
    }

    /// The variable of the running program that a name means. It hides a column of the same name.
    pub(crate) fn local(&self, qualifier: &[&str], name: &str) -> Result<Option<&Variable>, SqlError> {
        self.locals.map_or(Ok(None), |locals| Ok(locals.find(qualifier, name)?.map(|variable| &**variable)))
    }

    /// The variable that an expression consists of.
    pub(crate) fn local_of(&self, expr: &ast::Expr) -> Result<Option<&Variable>, SqlError> {
        let ast::Expr::Name(name) = expr.unwrapped() else { return Ok(None) };
        match &name.0[..] {
            [name] => self.local(&[], &name.value),
            [row, name] => self.local(&[&row.value], &name.value),
            _ => Ok(None),
        }
    }

    /// `NOW()` in a statement of a program.
    pub(super) fn program_clock(&self) -> Option<Expr> {
        self.locals.map(|_| {
            Expr::Convert(Box::new(Expr::Parameter(CLOCK_SLOT)), Conversion::Widen(SqlType::DateTime(0)))
        })
    }

    /// The setting that assigns to a variable of INTO or GET DIAGNOSTICS.
    pub(crate) fn assign_to(
        &self,
        target: &VariableName,
        value: Expr,
        derivation: Derivation,
    ) -> Result<Setting, SqlError> {
        match target {
            VariableName::User(name) => Ok(Setting::User(
                name.clone(),
                crate::expressions::variable::variable_value(value),
                self.collation(derivation),
            )),
            VariableName::Local(name) => {
                let none = Locals::default();
                let variable = self.locals.unwrap_or(&none).declared(name)?;
                Ok(Setting::Local(
                    variable.slot,
                    self.assigned(value, variable.sql_type, &Names::none("field list")),
                ))
            }
        }
    }
}

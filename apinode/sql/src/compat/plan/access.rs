//! See `plan::access_path`.

use twofold_expr::compat::{expression::Expr, released::Released};
use twofold_proto::collation::Collation;

pub use crate::plan::access_path::{Access, Choice, Held, KEYS_MAX, Unique};
use crate::{
    compat::bind::BoundTable,
    error::SqlError,
    expression::Context,
    plan::{Wish, access_path},
    value::Datum,
};

pub fn access(
    table: &BoundTable,
    filter: Option<&Expr>,
    wish: &Wish,
    context: &Context<'_>,
) -> Result<Access, SqlError> {
    access_path::access(&table.current(), filter.map(Expr::current).as_ref(), wish, context)
}

pub fn choose(
    table: &BoundTable,
    filter: Option<&Expr>,
    wish: &Wish,
    choice: Choice<'_>,
    context: &Context<'_>,
) -> Result<Access, SqlError> {
    access_path::choose(&table.current(), filter.map(Expr::current).as_ref(), wish, choice, context)
}

pub fn as_own<'e>(table: &BoundTable, expr: &'e Expr) -> &'e Expr {
    expr.part(|expr| access_path::as_own(&table.current(), expr))
}

pub fn held(table: &BoundTable, column: usize, value: &Datum) -> Held {
    access_path::held(&table.current(), column, value)
}

pub fn is_by_own(table: &BoundTable, column: usize, collation: Collation) -> bool {
    access_path::has_collator(&table.current(), column, collation.into())
}

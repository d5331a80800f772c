//! The normal form of JSON columns.
//!
//! A row holds the text that was written, which other protocols and earlier settings do not normalize. Wherever a statement
//! reads such a column, its plan therefore has a conversion to MySQL's normal form. Strings are also converted before SQL stores
//! them, because only then is `1.50` known to be a DOUBLE and not a DECIMAL.

use twofold_expr::{
    expression::{Function, json::stored_input, tree::Expr},
    types::SqlType,
};
use twofold_proto::catalog::schema::Schema;

fn converted(text: Expr, is_column: bool) -> Expr {
    Expr::Call(Function::JsonOfText, vec![text, Expr::Constant(is_column.into(), SqlType::BIGINT)])
}

/// An expression of a table's stored rows that sees each JSON column as SQL shows it.
pub fn normalized(expr: Expr, table: &Schema) -> Expr {
    if table.has_normal_json() { with_normal_columns(expr) } else { expr }
}

/// Like [`normalized`] under the profile, for a table that may not be in the catalog yet.
pub fn with_normal_columns(expr: Expr) -> Expr {
    expr.with_columns(&|index, sql_type| match sql_type {
        SqlType::Json => converted(Expr::Column(index, sql_type), true),
        _ => Expr::Column(index, sql_type),
    })
}

/// The column behind an expression that [`normalized`] has made of it.
pub fn column_of(expr: &Expr) -> Option<&Expr> {
    match expr {
        Expr::Call(Function::JsonOfText, arguments)
            if let [column @ Expr::Column(_, SqlType::Json), _] = &arguments[..] =>
        {
            Some(column)
        }
        _ => None,
    }
}

/// A value of another type than JSON, as it is stored in a JSON column. An invalid one is left for the column to refuse.
pub fn input(expr: Expr) -> Expr {
    match expr {
        Expr::Constant(value, sql_type) => Expr::Constant(stored_input(value), sql_type),
        _ => converted(expr, false),
    }
}

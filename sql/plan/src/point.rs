//! Recognizes a filter that names one row by its primary key, as most statements of an application do.

use smallvec::SmallVec;
use twofold_expr::{
    expression::{Binary, Context, Conversion, tree::Expr},
    value::Datum,
};
use twofold_proto::row::key::encode_key;
use twofold_sql_bind::tree::BoundTable;

use super::access_path::{Held, as_own, held};

/// The only row that can satisfy a filter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Point {
    /// Its encoded primary key.
    pub key: Vec<u8>,
    /// Whether the row with this key satisfies the filter, so that the filter need not be evaluated.
    pub is_exact: bool,
}

impl Point {
    /// The point of a filter that equates each column of the key with a value of its own kind. This has no side effects, and
    /// finds a subset of what [`super::access_path::access`] finds.
    pub fn of(table: &BoundTable, filter: Option<&Expr>, context: &Context<'_>) -> Option<Point> {
        let (conditions, columns) = (filter?.conjuncts(), &table.schema.primary_key);
        let (mut values, mut is_exact) = (SmallVec::<[_; 4]>::new(), conditions.len() == columns.len());
        for column in columns.iter().map(|column| usize::from(*column)) {
            let operand = conditions
                .iter()
                .find_map(|condition| equated(as_own(table, condition), column, is_value))?;
            let (datum, sql_type) = (operand.evaluate(&[], context).ok()?, table.sql_type(column));
            match datum {
                Datum::Int(_) | Datum::UInt(_) if sql_type.is_integer() => {}
                // Encoding the key can trim a string, which the comparison would not.
                Datum::Text(_) | Datum::Json(..) | Datum::Binary(_)
                    if sql_type.is_text() || sql_type.is_binary() =>
                {
                    is_exact = false
                }
                _ => return None,
            }
            let Held::Value(value) = held(table, column, &datum) else { return None };
            values.push(value);
        }
        let mut key = Vec::with_capacity(columns.len() * size_of::<u64>());
        encode_key(&table.schema, &values, &mut key).ok()?;
        Some(Point { key, is_exact })
    }
}

/// The value of each column of the primary key, if all are integers and a filter does nothing but equate them.
pub fn integer_operands(table: &BoundTable, filter: &Expr) -> Option<Vec<Expr>> {
    let (conditions, columns) = (filter.conjuncts(), &table.schema.primary_key);
    let operand = |column: &u16| {
        let column = Some(usize::from(*column)).filter(|&column| table.sql_type(column).is_integer())?;
        conditions.iter().find_map(|condition| equated(as_own(table, condition), column, is_value)).cloned()
    };
    columns.iter().map(operand).collect::<Option<_>>().filter(|_| conditions.len() == columns.len())
}

/// The key of the exact [`Point`] with these operands, if they are integers that fit.
#[inline]
pub fn integer_key(table: &BoundTable, operands: &[Expr], context: &Context<'_>) -> Option<Vec<u8>> {
    let mut values = SmallVec::<[_; 4]>::new();
    for (operand, &column) in operands.iter().zip(&table.schema.primary_key) {
        let Ok(datum @ (Datum::Int(_) | Datum::UInt(_))) = operand.evaluate(&[], context) else {
            return None;
        };
        let Held::Value(value) = held(table, column.into(), &datum) else { return None };
        values.push(value);
    }
    let mut key = Vec::with_capacity(values.len() * size_of::<u64>());
    encode_key(&table.schema, &values, &mut key).ok().map(|()| key)
}

/// The value that a condition equates a column with.
pub fn equated(condition: &Expr, column: usize, is_value: fn(&Expr) -> bool) -> Option<&Expr> {
    let Expr::Binary(Binary::Equal, left, right) = condition else { return None };
    match (&**left, &**right) {
        (Expr::Column(own, _), value) | (value, Expr::Column(own, _))
            if *own == column && is_value(value) =>
        {
            Some(value)
        }
        _ => None,
    }
}

/// Whether an expression is a literal, a placeholder or a variable of a stored program.
pub(super) fn is_value(expr: &Expr) -> bool {
    match expr {
        Expr::Constant(..) | Expr::Parameter(_) => true,
        Expr::Collated(inner, _) | Expr::Convert(inner, Conversion::Declare(_)) => is_value(inner),
        _ => false,
    }
}

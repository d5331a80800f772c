//! FLOAT(M,D) and DOUBLE(M,D). MySQL carries their scale D through arithmetic, aggregates and unions. It displays the result with
//! that many digits, and ignores the digits beyond them when it compares two numbers that both have a scale.

use std::cell::Cell;

use twofold_expr::{
    aggregate::AggregateKind,
    declared::NumberFormat,
    error::SqlError,
    expression::{Binary, Context, Conversion, Function, Unary, tree::Expr},
    group::aggregate::Aggregate,
    types::{NOT_FIXED, SqlType},
    value::Datum,
};

use super::names::{AGGREGATES, Names};
use crate::{
    Binder, GROUP_ANSWERS, WINDOWS, constant,
    rewrite::conditions::contains,
    tree::{Given, Made, Part, Rows, Select, Source, What, Window, WindowFunction},
};

/// The digits that a division adds: MySQL's default `div_precision_increment`.
const QUOTIENT_DIGITS: u8 = 4;
/// The expression nodes that one search visits. Nested derived tables can multiply them.
const NODES_MAX: usize = 4096;
/// The digits before the point of a computed value, with its sign and the point.
const WHOLE_WIDTH: u8 = 20;

pub(crate) fn is_float(of: SqlType) -> bool {
    matches!(of, SqlType::Float | SqlType::Double)
}

/// The format of a computed value with this scale.
pub(crate) fn computed_format(scale: Option<u8>) -> NumberFormat {
    NumberFormat { digits: scale.map(|scale| (WHOLE_WIDTH + scale, scale)), ..NumberFormat::default() }
}

/// The rows that an expression reads.
#[derive(Clone, Copy)]
enum Scope<'s> {
    /// Those of a query that is being bound.
    Names(&'s Names<'s>),
    /// Those of a bound query: its groups, or else its joined rows.
    Query { select: &'s Select, is_grouped: bool, parent: Option<&'s Scope<'s>> },
}

/// A search for the scale of expressions. Its methods return `None` for a value without a fixed scale.
#[derive(Default)]
struct Search {
    nodes: Cell<usize>,
    /// Whether it has met a FLOAT(M,D) or DOUBLE(M,D) column.
    has_column: Cell<bool>,
}

impl Search {
    /// The scale that `find` returns, provided that it stems from such a column.
    fn run(find: impl FnOnce(&Search) -> Option<u8>) -> Option<u8> {
        let search = Search::default();
        find(&search).filter(|scale| search.has_column.get() && *scale < NOT_FIXED)
    }

    fn largest<'e>(&self, exprs: impl IntoIterator<Item = &'e Expr>, scope: &Scope<'_>) -> Option<u8> {
        exprs.into_iter().try_fold(0, |most, expr| Some(self.expr(expr, scope)?.max(most)))
    }

    fn expr(&self, expr: &Expr, scope: &Scope<'_>) -> Option<u8> {
        self.nodes.set(self.nodes.get() + 1);
        match expr.bound_type() {
            _ if self.nodes.get() > NODES_MAX || matches!(expr, Expr::Parameter(_)) => return None,
            SqlType::Float | SqlType::Double => {}
            of => return (of.is_number() || of == SqlType::Null).then_some(of.decimals()),
        }
        match expr {
            _ if let Some(NumberFormat { digits: Some((_, scale)), .. }) = expr.declared_format() => {
                self.has_column.set(true);
                Some(scale)
            }
            Expr::Column(index, _) => self.column(*index, scope),
            Expr::Given(index, _) => self.given(*index, scope),
            Expr::Binary(Binary::Divide, left, right) => {
                Some(self.largest([&**left, &**right], scope)?.saturating_add(QUOTIENT_DIGITS))
            }
            Expr::Binary(_, left, right) => self.largest([&**left, &**right], scope),
            Expr::Unary(Unary::Negate, inner)
            | Expr::Collated(inner, _)
            | Expr::SortKey(inner, _)
            | Expr::Convert(inner, Conversion::Widen(_) | Conversion::Declare(_)) => self.expr(inner, scope),
            Expr::Case(_, cases, otherwise) => {
                self.largest(cases.iter().map(|(_, result)| result).chain(otherwise.as_deref()), scope)
            }
            // The result of `rounded_to`. ROUND in a statement converts only operands that are not numbers.
            Expr::Call(Function::Round, list)
                if let [Expr::Convert(inner, Conversion::Double), _] = &list[..] =>
            {
                self.expr(inner, scope)
            }
            Expr::Call(Function::Abs | Function::NullIf, list) => self.expr(list.first()?, scope),
            Expr::Call(Function::Floor | Function::Ceiling, list) => self.largest(list, scope).map(|_| 0),
            Expr::Call(Function::If, list) => self.largest(list.iter().skip(1), scope),
            Expr::Call(
                Function::Coalesce | Function::IfNull | Function::Greatest | Function::Least,
                list,
            ) => self.largest(list, scope),
            _ => None,
        }
    }

    fn column(&self, index: usize, scope: &Scope<'_>) -> Option<u8> {
        match *scope {
            Scope::Names(names) => match index {
                WINDOWS.. => self.window(names.frame?.windows.borrow().get(index - WINDOWS)?, scope),
                AGGREGATES.. => self.aggregate(names.aggregates?.borrow().get(index - AGGREGATES)?, scope),
                _ if names.new_row => {
                    let table = names.sources.first()?;
                    self.source(table, index % table.width(), scope)
                }
                _ => match names.sources.iter().find(|source| source.range().contains(&index)) {
                    Some(source) => self.source(source, index - source.offset, scope),
                    None => {
                        let (frame, applied) = (names.frame?, names.frame?.applied.borrow());
                        let apply = applied.get(index.checked_sub(frame.first_answer())?)?;
                        self.output(&apply.subquery.select, 0, Some(scope))
                    }
                },
            },
            Scope::Query { select, is_grouped, parent } => {
                let joined = Scope::Query { select, is_grouped: false, parent };
                match (index, select.group.as_ref().filter(|_| is_grouped)) {
                    (GROUP_ANSWERS.., group) => self.output(
                        &group?.applied.get(index - GROUP_ANSWERS)?.subquery.select,
                        0,
                        Some(scope),
                    ),
                    (WINDOWS.., _) => self.window(select.windows.get(index - WINDOWS)?, scope),
                    (_, Some(group)) => match index.checked_sub(group.keys.len()) {
                        Some(at) => self.aggregate(group.aggregates.get(at)?, &joined),
                        None => self.expr(&group.keys[index], &joined),
                    },
                    (_, None) => match select.from.source_of(index) {
                        Some((source, at)) => self.source(source, at, scope),
                        None => {
                            let apply = select.applied.get(index - select.from.width())?;
                            self.output(&apply.subquery.select, 0, Some(scope))
                        }
                    },
                }
            }
        }
    }

    fn given(&self, index: usize, scope: &Scope<'_>) -> Option<u8> {
        let of = |given: &Given, parent: Option<&Scope<'_>>| match given {
            Given::Outer(outer) => self.expr(outer, parent?),
            Given::Subquery(subquery) => self.output(&subquery.select, 0, Some(scope)),
        };
        match *scope {
            Scope::Names(names) => {
                let frame = names.frame?;
                of(frame.given.borrow().get(index)?, frame.parent.map(Scope::Names).as_ref())
            }
            Scope::Query { select, parent, .. } => of(select.given.get(index)?, parent),
        }
    }

    fn source(&self, source: &Source, column: usize, scope: &Scope<'_>) -> Option<u8> {
        let parts = match &source.rows {
            Rows::Table(table) => {
                let (_, scale) = table.columns[column].format.digits?;
                self.has_column.set(true);
                return Some(scale);
            }
            Rows::Made(Made { what: What::Parts(parts), .. }) => parts,
            Rows::Made(Made { what: What::Recursive(recursive), .. }) => &recursive.anchor,
            Rows::Made(_) => return None,
        };
        self.parts(parts, column, Some(scope))
    }

    fn parts(&self, parts: &[Part], column: usize, parent: Option<&Scope<'_>>) -> Option<u8> {
        parts.iter().try_fold(0, |most, part| Some(self.output(&part.select, column, parent)?.max(most)))
    }

    fn output(&self, select: &Select, column: usize, parent: Option<&Scope<'_>>) -> Option<u8> {
        self.expr(&select.output.get(column)?.expr, &Scope::Query { select, is_grouped: true, parent })
    }

    fn aggregate(&self, aggregate: &Aggregate, scope: &Scope<'_>) -> Option<u8> {
        let added = match aggregate.kind {
            AggregateKind::Sum
            | AggregateKind::Min
            | AggregateKind::Max
            | AggregateKind::SameRow
            | AggregateKind::Rank => 0,
            AggregateKind::Avg => QUOTIENT_DIGITS,
            _ => return None,
        };
        Some(self.expr(aggregate.argument.as_ref()?, scope)?.saturating_add(added))
    }

    fn window(&self, window: &Window, scope: &Scope<'_>) -> Option<u8> {
        match &window.function {
            WindowFunction::Aggregate(aggregate) => self.aggregate(aggregate, scope),
            WindowFunction::Shifted { value, default, .. } => self.largest([value, default], scope),
            function => self.expr(function.argument()?, scope),
        }
    }
}

/// The scale of a column of a set operation.
pub(crate) fn scale_of_parts(parts: &[Part], column: usize) -> Option<u8> {
    Search::run(|search| search.parts(parts, column, None))
}

impl Select {
    /// The scale of an item of the select list, if it is a floating-point number that has one.
    pub(crate) fn float_scale(&self, expr: &Expr) -> Option<u8> {
        let scope = Scope::Query { select: self, is_grouped: true, parent: None };
        Search::run(|search| search.expr(expr, &scope))
    }
}

impl Names<'_> {
    /// The largest scale of some numbers, if all have one and one of them is a floating-point number.
    pub(crate) fn float_scale<'e>(&self, exprs: impl IntoIterator<Item = &'e Expr>) -> Option<u8> {
        Search::run(|search| search.largest(exprs, &Scope::Names(self)))
    }

    /// The scale at which a value is compared with those of a subquery.
    pub(crate) fn float_scale_with(&self, value: &Expr, subquery: &Select) -> Option<u8> {
        let scope = Scope::Names(self);
        Search::run(|search| {
            Some(search.expr(value, &scope)?.max(search.output(subquery, 0, Some(&scope))?))
        })
    }

    /// The type and the scale of an expression that is a FLOAT(M,D) or DOUBLE(M,D) column.
    fn scaled_column(&self, expr: &Expr) -> Option<(SqlType, u8)> {
        let (table, column) = self.origin(expr)?;
        let (of, (_, scale)) = (table.sql_type(column), table.columns[column].format.digits?);
        is_float(of).then_some((of, scale))
    }
}

/// A number without its digits beyond `scale`, as a DOUBLE.
pub(crate) fn rounded_to(number: Expr, scale: u8) -> Expr {
    Expr::Call(
        Function::Round,
        vec![Expr::Convert(Box::new(number), Conversion::Double), constant(&Datum::Int(scale.into()))],
    )
}

/// The text of a number with `scale` digits behind the point.
pub(crate) fn with_decimals(number: Expr, scale: u8) -> Expr {
    Expr::Cast(Box::new(number), SqlType::Decimal { precision: 65, scale }).into_string()
}

impl Binder<'_> {
    /// Converts the operands of a comparison operator so that the error of a float's representation has no effect.
    pub(super) fn at_float_scale(
        &self,
        left: Expr,
        right: Expr,
        names: &Names<'_>,
    ) -> Result<(Expr, Expr), SqlError> {
        if !is_float(left.bound_type()) && !is_float(right.bound_type()) {
            return Ok((left, right));
        }
        // A column stays as it is, so that an index can serve the comparison.
        let is_filter = matches!(names.clause, "where clause" | "on clause");
        let adapts = |value: &Expr| match value.bound_type() {
            _ if !names.is_constant(value) => false,
            of if value.placeholder().is_some() => of.is_number() || of.is_text(),
            of if of.is_text() => {
                is_filter && matches!(value.clone().converted(Conversion::Double), Expr::Constant(..))
            }
            of => is_filter && of.is_number(),
        };
        match [&left, &right].map(|operand| names.scaled_column(operand)) {
            [Some(a), Some(b)] if a == b => Ok((left, right)),
            [Some(column), _] if adapts(&right) => Ok((left, self.as_stored(right, column)?)),
            [_, Some(column)] if adapts(&left) => Ok((self.as_stored(left, column)?, right)),
            _ => Ok(match names.float_scale([&left, &right]) {
                Some(scale) => (rounded_to(left, scale), rounded_to(right, scale)),
                None => (left, right),
            }),
        }
    }

    /// A constant as a column of this type and scale would hold it. One with more digits than the scale stays as it is.
    fn as_stored(&self, value: Expr, (of, scale): (SqlType, u8)) -> Result<Expr, SqlError> {
        let is_literal = !contains(&value, &|part| {
            matches!(part, Expr::Parameter(_) | Expr::Given(..) | Expr::Among(..)) || part.is_call()
        });
        let value = value.converted(Conversion::Double);
        let whole = Expr::Call(Function::Floor, vec![value.clone()]);
        let fraction = rounded_to(Expr::binary(Binary::Subtract, value.clone(), whole.clone()), scale);
        let stored = Expr::binary(Binary::Add, whole, fraction).converted(Conversion::Widen(of));
        let fits = Expr::binary(Binary::Equal, rounded_to(value.clone(), scale), value.clone());
        let adapted = Expr::Call(Function::If, vec![fits, stored.converted(Conversion::Double), value]);
        let context = Context::default();
        context.strict.set(true);
        match is_literal.then(|| adapted.evaluate(&[], &context)) {
            Some(Ok(number)) => Ok(Expr::Constant(number, SqlType::Double)),
            _ => self.copied(&adapted).map(|()| adapted),
        }
    }
}

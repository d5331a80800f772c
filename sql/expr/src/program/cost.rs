//! Which expressions a worker evaluates, and what they cost.
//!
//! A worker cannot interrupt an expression, so it needs a bound on the time and memory of each. The bound counts the bytes of all
//! intermediate values, as a linear function of the length of the longest string in the row. Functions whose result can grow
//! faster than that are not pushed down.

use std::ops::{Add, AddAssign, Mul};

use smallvec::SmallVec;
use twofold_proto::{format::ClusterVersion, limits::ROW_BYTES_MAX, row::collation::Collation};

use super::{call_codec, expr_codec::marks};
use crate::{
    expression::{Conversion, Function, function::Size, json, tree::Expr, typing},
    search::TextQuery,
    types::SqlType,
    value::Datum,
    wide::DIGITS_MAX,
};

/// Levels of an expression.
pub(super) const DEPTH_MAX: usize = 48;
/// Operators and function calls in one expression.
const OPERATORS_MAX: u64 = 2048;
/// The cost of one expression for the longest strings that its columns can hold.
const EXPRESSION_COST_MAX: u64 = 1 << 25;
/// The cost of one simple operation, and the nominal size of a value that is no string.
pub(super) const UNIT: u64 = 16;
/// The cost of calling a function, apart from its result.
const CALL_COST: u64 = 8 * UNIT;
/// The length of the longest text of a value that is no string.
const RENDERED_BYTES: u64 = 96;
/// The most bytes of a sort key or a JSON key per byte of text.
pub(super) const KEY_GROWTH: u64 = 12;

/// `fixed + per_byte × n` bytes, where `n` is the length of the longest string in the row.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct Linear {
    pub fixed: u64,
    pub per_byte: u64,
}

impl Linear {
    pub const STRING: Linear = Linear { fixed: UNIT, per_byte: 1 };

    pub const fn fixed(fixed: u64) -> Linear {
        Linear { fixed, per_byte: 0 }
    }

    #[inline]
    pub fn at(self, string_bytes: usize) -> u64 {
        self.fixed.saturating_add(self.per_byte.saturating_mul(string_bytes as u64))
    }

    fn max(self, other: Linear) -> Linear {
        Linear { fixed: self.fixed.max(other.fixed), per_byte: self.per_byte.max(other.per_byte) }
    }
}

impl Add for Linear {
    type Output = Linear;

    fn add(self, other: Linear) -> Linear {
        Linear {
            fixed: self.fixed.saturating_add(other.fixed),
            per_byte: self.per_byte.saturating_add(other.per_byte),
        }
    }
}

impl AddAssign for Linear {
    fn add_assign(&mut self, other: Linear) {
        *self = *self + other;
    }
}

impl Mul<u64> for Linear {
    type Output = Linear;

    fn mul(self, factor: u64) -> Linear {
        Linear { fixed: self.fixed.saturating_mul(factor), per_byte: self.per_byte.saturating_mul(factor) }
    }
}

/// The cost that a step has incurred.
#[derive(Default, Debug)]
pub(super) struct Usage {
    pub cost: u64,
    /// The length of the longest string that the current row has had.
    pub longest: usize,
    /// Space for a sort key.
    pub buffer: Vec<u8>,
}

impl Usage {
    #[inline]
    pub fn charge(&mut self, cost: Linear) {
        self.cost += cost.at(self.longest);
    }
}

/// Whether a worker may evaluate the expression. It must have no parameters, outer references, subquery results or side effects,
/// and its time and memory must be bounded by the size of the row.
pub fn is_pushable(expr: &Expr) -> bool {
    is_pushable_at(expr, ClusterVersion::NEWEST)
}

/// Like [`is_pushable`], for the workers of a cluster of this version.
pub fn is_pushable_at(expr: &Expr, version: ClusterVersion) -> bool {
    is_pushable_within(expr, version, DEPTH_MAX)
}

/// Like [`is_pushable_at`], for an expression of at most this many levels.
pub(super) fn is_pushable_within(expr: &Expr, version: ClusterVersion, levels: usize) -> bool {
    let longest = std::cell::Cell::new(0);
    let column = |_, sql_type: SqlType| {
        longest.set(longest_string([sql_type]).max(longest.get()));
        Some(sql_type.is_string())
    };
    let mut meter = Meter::default();
    meter.nested(expr, &column, levels).is_some()
        && meter.version <= Some(version)
        && meter.operators <= OPERATORS_MAX
        && meter.cost.at(longest.get()) <= EXPRESSION_COST_MAX
}

/// The bytes of the longest string that a column of one of these types can hold.
pub(super) fn longest_string(types: impl IntoIterator<Item = SqlType>) -> usize {
    let strings = types.into_iter().filter(|sql_type| sql_type.is_string());
    strings.map(|sql_type| ROW_BYTES_MAX.min(typing::bytes(sql_type) as usize)).max().unwrap_or(0)
}

/// Whether a type's sizes are within the ranges that evaluation relies on.
pub(super) fn is_valid(sql_type: SqlType) -> bool {
    match sql_type {
        SqlType::Integer { bytes, .. } => matches!(bytes, 1..=4 | 8),
        SqlType::Decimal { precision, scale } => u32::from(precision.max(scale)) <= DIGITS_MAX,
        SqlType::Time(digits) | SqlType::DateTime(digits) | SqlType::Timestamp(digits) => digits <= 6,
        _ => true,
    }
}

/// Tells whether a column can hold strings; `None` if the row has no such column.
pub(super) type Columns<'c> = &'c dyn Fn(usize, SqlType) -> Option<bool>;

/// Adds up the cost of expressions.
#[derive(Default)]
pub(super) struct Meter {
    pub cost: Linear,
    pub operators: u64,
    /// The first cluster version that has all of the collations and aggregates.
    pub version: Option<ClusterVersion>,
}

impl Meter {
    /// Adds the cost of an expression and returns the size of its value; `None` if a worker must not evaluate it.
    pub fn measure(&mut self, expr: &Expr, columns: Columns<'_>) -> Option<Linear> {
        self.nested(expr, columns, DEPTH_MAX)
    }

    /// Like [`Meter::measure`], for a key or an aggregate's argument with this collation.
    pub fn measure_collated(
        &mut self,
        expr: &Expr,
        collation: Collation,
        columns: Columns<'_>,
    ) -> Option<Linear> {
        let size = self.nested(expr, columns, DEPTH_MAX - marks(collation))?;
        self.add_marks(marks(collation), size);
        self.version = self.version.max(Some(collation.since()));
        Some(size)
    }

    /// Counts the marks of a collation as operators. Workers of earlier releases do, and refuse a program that exceeds a limit.
    fn add_marks(&mut self, marks: usize, operand: Linear) {
        self.operators += marks as u64;
        self.cost += operand * marks as u64;
    }

    #[inline]
    fn nested(&mut self, expr: &Expr, columns: Columns<'_>, levels: usize) -> Option<Linear> {
        let size = match expr {
            _ if levels == 0 => return None,
            Expr::Constant(value, sql_type) if is_valid(*sql_type) => Linear::fixed(UNIT + length(value)),
            Expr::Column(index, sql_type) if is_valid(*sql_type) => match columns(*index, *sql_type)? {
                true => Linear::STRING,
                false => Linear::fixed(UNIT),
            },
            _ => self.operator(expr, columns, levels)?,
        };
        self.cost += size;
        Some(size)
    }

    /// Adds the cost of an expression that has operands, apart from the size of its value, which it returns.
    #[inline(never)]
    fn operator(&mut self, expr: &Expr, columns: Columns<'_>, levels: usize) -> Option<Linear> {
        let (mut operands, mut is_pushable) = (SmallVec::<[Linear; 4]>::new(), true);
        let marks = match expr {
            Expr::Collated(_, by) | Expr::SortKey(_, by) => {
                self.version = self.version.max(Some(by.since()));
                marks(*by)
            }
            _ => 0,
        };
        expr.visit_children(|child| {
            match is_pushable.then(|| self.nested(child, columns, (levels - 1).saturating_sub(marks))) {
                Some(Some(size)) => operands.push(size),
                _ => is_pushable = false,
            }
        });
        let operands = is_pushable.then_some(&operands[..])?;
        self.operators += u64::from(!operands.is_empty());
        if marks > 0 {
            self.add_marks(marks, operands[0]);
        }
        let scalar = Linear::fixed(UNIT);
        Some(match expr {
            Expr::Binary(operator, ..) if operator.is_bitwise() => operands[0],
            Expr::Unary(..) | Expr::Collated(..) => operands[0],
            Expr::Binary(..) | Expr::All(_) | Expr::Any(_) | Expr::Between(..) => scalar,
            Expr::In(_, items) => {
                self.cost += Linear { fixed: operands[0].fixed - UNIT, ..operands[0] } * items.len() as u64;
                scalar
            }
            Expr::Like(_, pattern, _) => {
                let Expr::Constant(pattern, _) = &**pattern else { return None };
                self.cost += operands[0] * length(pattern);
                scalar
            }
            Expr::Case(operand, cases, _) => {
                if operand.is_some() {
                    self.cost += operands[0] * cases.len() as u64;
                }
                operands.iter().copied().fold(scalar, Linear::max)
            }
            Expr::Cast(_, sql_type) if is_valid(*sql_type) => match *sql_type {
                SqlType::Varbinary(u32::MAX) => rendered(operands[0]),
                SqlType::Binary(length) | SqlType::Varbinary(length) => {
                    Linear::fixed(UNIT + u64::from(length))
                }
                _ => rendered(operands[0]),
            },
            Expr::SortKey(_, by) if by.is_binary() => operands[0],
            Expr::SortKey(..) => operands[0] * KEY_GROWTH,
            Expr::Convert(_, conversion) => converted(*conversion, operands[0])?,
            Expr::Call(function, arguments) if function.is_newer() => {
                function.pushdown().filter(|_| function.takes(arguments.len()))?;
                self.cost += Linear::fixed(CALL_COST + call_codec::head_bytes(*function, UNIT));
                if *function == Function::Match {
                    let Some(Expr::Constant(query, _)) = arguments.first() else { return None };
                    // The planner asks with NULL in place of a value that it does not know yet.
                    let cost = |query| Some(TextQuery::decode(query)?.cost());
                    let (per_byte, fixed) = query.as_bytes().map_or(Some((1, 0)), cost)?;
                    self.cost += Linear { fixed, per_byte: per_byte * (arguments.len() as u64 - 1) };
                }
                scalar
            }
            Expr::Call(function, arguments) => {
                self.cost += Linear::fixed(CALL_COST);
                if function.compares() || *function == Function::Field {
                    self.cost += operands.iter().copied().fold(scalar, Linear::max) * operands.len() as u64;
                }
                let has_case_limit =
                    matches!((function, arguments.len()), (Function::Upper | Function::Lower, 2));
                let size =
                    function.pushdown().filter(|_| has_case_limit || function.takes(arguments.len()))?;

                if let Size::Search(needle) = size {
                    let Expr::Constant(needle, _) = &arguments[needle] else { return None };
                    self.cost += operands.iter().copied().fold(scalar, Linear::max) * length(needle);
                }
                called(size, arguments, operands)?
            }
            _ => return None,
        })
    }
}

fn length(value: &Datum) -> u64 {
    value.as_bytes().map_or(0, |bytes| bytes.len() as u64)
}

fn rendered(size: Linear) -> Linear {
    size.max(Linear::fixed(RENDERED_BYTES))
}

fn converted(conversion: Conversion, operand: Linear) -> Option<Linear> {
    use Conversion::*;
    match conversion {
        Declare(to) | Widen(to) | Render(to) | ColumnConstant(to) | JsonKey(to) if !is_valid(to) => None,
        // It may pad its operand to any length.
        Store(_) => None,
        JsonKey(_) => Some(rendered(operand) * KEY_GROWTH),
        // An invalid byte becomes a replacement character of three bytes.
        Render(_) | RenderUnpadded(_) => Some(rendered(operand * 3)),
        Widen(to) if to.is_string() => Some(rendered(operand * 3)),
        _ => Some(operand),
    }
}

/// The size of a function's result; `None` if it has no bound for these arguments.
fn called(size: Size, arguments: &[Expr], sizes: &[Linear]) -> Option<Linear> {
    let scalar = Linear::fixed(UNIT);
    let total = || sizes.iter().copied().map(rendered).fold(scalar, Linear::add);
    Some(match (size, arguments) {
        (Size::Scalar | Size::Search(_), _) => scalar,
        (Size::Bytes(bytes), _) => Linear::fixed(UNIT + bytes),
        (Size::Widest, _) => sizes.iter().copied().fold(scalar, Linear::max),
        (Size::Times(index, factor), _) => rendered(sizes[index]) * factor,
        (Size::Sum(factor), _) => total() * factor,
        (Size::Separated, _) => total() + rendered(sizes[0]) * sizes.len() as u64,
        (Size::Replaced, [_, _, Expr::Constant(to, _)]) if to.is_string() => {
            rendered(sizes[0]) * length(to).max(1)
        }
        (Size::Zoned, [_, Expr::Constant(Datum::Int(_), _)]) => sizes[0],
        // A space follows each comma and colon.
        (Size::JsonPart, [_]) => rendered(sizes[0]) * 2,
        (Size::JsonPart, [_, Expr::Constant(Datum::Text(path), _)]) if json::is_simple_path(path) => {
            rendered(sizes[0]) * 2
        }
        _ => return None,
    })
}

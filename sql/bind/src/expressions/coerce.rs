//! Implicit conversions: what an operand becomes when it is used as a number, a string, a date or a column's value.
//!
//! MySQL converts by an operand's declared type and form, which its value alone does not show: an ENUM has a number, a
//! DATETIME(3) prints three digits, and `0x41` is either 65 or `A`. The binder makes these conversions explicit, so that
//! evaluation needs only values. `comparison.rs` has the rules for pairs of operands.

use twofold_expr::{
    collation::Derivation,
    declared::NumberFormat,
    error::SqlError,
    expression::{Binary, Conversion, Function, function::Strings, store::POSITION_ZERO, tree::Expr, typing},
    sql_mode::SqlMode,
    temporal,
    types::SqlType,
    value::Datum,
};
use twofold_proto::{catalog::DeclaredType, row::collation::Collation};

use super::{
    float_scale::{computed_format, is_float, with_decimals},
    local::{stored_member, variable_slot},
    names::Names,
};
use crate::{Binder, constant, tree::BoundTable};

/// Converts `value`, which holds the given column, to its position in the ENUM's list, or to the bits of a SET's members.
pub(crate) fn enum_position(value: &Expr, column: Option<(&BoundTable, usize)>) -> Option<Expr> {
    let (table, column) =
        column.filter(|(table, column)| matches!(table.sql_type(*column), SqlType::Enum(_)))?;
    let members =
        table.schema.column(column).members().iter().map(|member| constant(&Datum::Text(member.clone())));
    if table.columns[column].is_set {
        let bit = |(member, position): (Expr, i64)| {
            let found = Expr::Call(Function::FindInSet, vec![member, value.clone()]);
            let is_found = Expr::binary(Binary::Greater, found, constant(&Datum::Int(0)));
            Expr::binary(Binary::ShiftLeft, is_found, constant(&Datum::Int(position)))
        };
        return members.zip(0..).map(bit).reduce(|all, next| Expr::binary(Binary::BitOr, all, next));
    }
    Some(Expr::Call(Function::Field, [value.clone()].into_iter().chain(members).collect()))
}

impl Names<'_> {
    /// Whether an expression reads no column of this query or an enclosing one.
    pub(crate) fn is_constant(&self, expr: &Expr) -> bool {
        expr.is_constant() && !self.reads_outer(expr)
    }

    /// The operand of a numeric operation. Ordinary strings stay strings, since each operation reads them in its own way.
    pub(crate) fn number(&self, expr: Expr) -> Expr {
        match expr.bound_type() {
            _ if let Expr::Convert(_, Conversion::HexLiteral { unsigned }) = expr => Expr::Cast(
                Box::new(expr.converted(Conversion::HexNumber)),
                SqlType::Integer { bytes: 8, unsigned },
            ),
            _ if let Some(number) = expr.member_number() => number.converted(Conversion::Double),
            from if from.is_string() && from != SqlType::Json && expr.chooses_branch() => {
                self.numeric_branches(expr)
            }
            SqlType::Enum(_) => enum_position(&expr, self.origin(&expr))
                .map_or(expr, |position| position.converted(Conversion::Double)),
            SqlType::Json => expr.converted(Conversion::JsonScalar),
            from if from.is_date_or_time() => expr.converted(match from.decimals() {
                0 => Conversion::Widen(SqlType::BIGINT),
                // The value stays a time, so that rounding it to an integer carries into the minutes.
                scale => Conversion::Declare(typing::decimal_type(14, scale)),
            }),
            _ => expr,
        }
    }

    /// Converts a ZEROFILL column or a float with a scale to the text that it displays. Returns other operands unchanged.
    pub(super) fn formatted(&self, expr: Expr) -> Expr {
        let of = expr.bound_type();
        let origin = of.is_number().then(|| self.origin(&expr)).flatten();
        let format = match origin {
            Some((table, column)) => table.columns[column].format,
            None if let Some(format) = expr.declared_format() => format,
            None if is_float(of) => computed_format(self.float_scale([&expr])),
            None => return expr,
        };
        Names::formatted_as(expr, format)
    }

    /// Like [`Names::formatted`], for a number that has this format.
    pub(crate) fn formatted_as(expr: Expr, format: NumberFormat) -> Expr {
        let of = expr.bound_type();
        let text = match (of, format.digits) {
            (SqlType::Float | SqlType::Double, Some((_, scale))) => with_decimals(expr, scale),
            _ if format.zerofill => expr.into_string(),
            _ => return expr,
        };
        if !format.zerofill {
            return text;
        }
        let width = constant(&Datum::Int(format.width(of).into()));
        // LPAD would cut off a value that is wider than its column's display width.
        let length =
            Expr::Call(Function::Greatest, vec![width, Expr::Call(Function::CharLength, vec![text.clone()])]);
        let longest = format.width(of).max(of.display_width());
        Expr::Call(Function::LPad, vec![text, length, constant(&"0".into())])
            .converted(Conversion::Declare(SqlType::Varchar(longest as _)))
    }

    /// The operand of a string operation.
    pub(crate) fn string(&self, expr: Expr) -> Expr {
        self.formatted(expr).into_string()
    }

    /// IF and CASE pass a numeric context on to the branch that they choose.
    fn numeric_branches(&self, mut expr: Expr) -> Expr {
        let branches: Vec<&mut Expr> = match &mut expr {
            Expr::Collated(inner, _) if inner.compares() => vec![inner],

            Expr::Case(_, cases, otherwise) => {
                cases.iter_mut().map(|(_, result)| result).chain(otherwise.as_deref_mut()).collect()
            }
            Expr::Call(_, arguments) => arguments.iter_mut().skip(1).collect(),
            _ => Vec::new(),
        };
        for branch in branches {
            *branch = self.number(std::mem::replace(branch, Expr::NULL)).into_string();
        }
        expr
    }

    /// The operand as a DOUBLE, unless it already is a number.
    pub(super) fn real(&self, expr: Expr) -> Expr {
        if expr.bound_type().is_number() { expr } else { self.number(expr).converted(Conversion::Double) }
    }

    /// An operand of arithmetic or of SUM.
    pub(super) fn term(&self, expr: Expr) -> Expr {
        if expr.bound_type() == SqlType::Json { self.real(expr) } else { self.number(expr) }
    }

    /// The operand as a key of ORDER BY.
    pub(crate) fn sort_key(&self, expr: Expr, collation: Collation) -> Expr {
        match expr.bound_type() {
            SqlType::Json => expr.converted(Conversion::JsonKey(SqlType::Json)),
            _ if let Some(number) = expr.member_number() => number,
            _ => enum_position(&expr, self.origin(&expr)).unwrap_or_else(|| expr.sort_key_by(collation)),
        }
    }

    /// The operand as a truth value.
    pub(crate) fn condition(&self, expr: Expr) -> Expr {
        match expr.bound_type() {
            SqlType::Json => {
                let key = |expr: Expr, of| expr.converted(Conversion::JsonKey(of));
                Expr::binary(
                    Binary::NotEqual,
                    key(expr, SqlType::Json),
                    key(constant(&Datum::Int(0)), SqlType::BIGINT),
                )
            }
            _ => self.number(expr),
        }
    }

    /// Strings that are combined or compared. A binary constant takes the character set of a text column among them.
    pub(super) fn same_charset(&self, operands: Vec<Expr>) -> Result<Vec<Expr>, SqlError> {
        let is_binary = |expr: &Expr| expr.bound_type().is_binary();
        if !operands.iter().any(is_binary) {
            return Ok(operands);
        }
        let decodes = match self.of_all(&operands)? {
            Derivation::Ignorable | Derivation::Coercible(_) => false,
            Derivation::Explicit(_) => true,
            _ => operands.iter().all(|expr| !is_binary(expr) || is_coercible(expr)),
        };
        Ok(if decodes { operands.into_iter().map(Expr::decoded).collect() } else { operands })
    }
}

/// Whether a binary string comes from literals rather than from a column, a variable or an explicit cast.
fn is_coercible(expr: &Expr) -> bool {
    match expr {
        Expr::Column(_, of) | Expr::Given(_, of) | Expr::Cast(_, of) => !of.is_binary(),
        // A program's variable counts as a column, and its result as a literal.
        Expr::Convert(inner, Conversion::Declare(of)) if matches!(**inner, Expr::Collated(..)) => {
            !of.is_binary() || variable_slot(expr).is_none()
        }
        Expr::Call(function, _) if function.strings() == Strings::Binary => true,
        _ => {
            let mut coercible = true;
            expr.each_child(&mut |child| coercible = coercible && is_coercible(child));
            coercible
        }
    }
}

impl Binder<'_> {
    /// The operand where a date is expected. A TIME belongs to the current day.
    pub(crate) fn dated(&self, expr: Expr) -> Expr {
        match expr.bound_type() {
            SqlType::Time(_) => {
                self.volatile.set(true);
                expr.converted(Conversion::OnDay(temporal::split(self.local_now()).0))
            }
            SqlType::Json => self.json_temporal(expr, false),
            _ => expr,
        }
    }

    /// The operand as a value of `to`, the common type of several operands.
    pub(crate) fn widened(&self, expr: Expr, to: SqlType) -> Expr {
        let expr = match to {
            _ if to.is_string() => expr.into_string(),
            _ if to.is_temporal() => self.dated(expr),
            _ => expr,
        };
        match (expr.bound_type(), to) {
            // A converted literal would no longer show its scale.
            (from, _) if is_float(to) && from.is_number() && !is_float(from) => {
                Expr::Convert(Box::new(expr), Conversion::Widen(to))
            }
            (from, SqlType::Decimal { precision, scale }) if from.is_integer() => {
                expr.converted(Conversion::Widen(typing::decimal_type(precision.saturating_sub(scale), 0)))
            }
            // A quotient keeps the digits beyond its scale.
            (SqlType::Null, _) | (SqlType::Decimal { .. }, SqlType::Decimal { .. }) => expr,
            (SqlType::Json, _) if to != SqlType::Json && self.has_typed_json() => {
                expr.converted(Conversion::Widen(to))
            }
            (from, _)
                if from == to || from.is_text() && to.is_text() || from.is_binary() && to.is_binary() =>
            {
                expr
            }
            _ => expr.converted(Conversion::Widen(to)),
        }
    }

    /// Converts the operands of which one is returned, as in CASE or COALESCE, to their common type.
    pub(super) fn alternatives(&self, operands: Vec<Expr>, names: &Names<'_>) -> Result<Vec<Expr>, SqlError> {
        let operands = self.same_charset(self.typed_as_alternatives(operands), names)?;
        let common = typing::type_of_alternatives(&operands);
        let formatted = |operand| if common.is_string() { names.formatted(operand) } else { operand };
        Ok(operands.into_iter().map(|operand| self.widened(formatted(operand), common)).collect())
    }

    /// Binds an arithmetic or bit operator.
    pub(super) fn arithmetic(&self, operator: Binary, left: Expr, right: Expr, names: &Names<'_>) -> Expr {
        if operator.is_arithmetic() {
            let (left, right) = (names.term(left), names.term(right));
            let (a, b) = (left.bound_type(), right.bound_type());
            let (left, right) = (self.typed_like(left, b), self.divisor(operator, self.typed_like(right, a)));
            return if operator == Binary::Divide {
                self.quotient(left, right)
            } else {
                Expr::binary(operator, left, right)
            };
        }
        let is_bytes = |expr: &Expr| expr.bound_type().is_binary() && !expr.is_hex_literal();
        let keeps_left = !operator.is_shift() && is_bytes(&right);
        let keeps_right = !operator.is_shift() && is_bytes(&left);
        let operand =
            |expr: Expr, keeps: bool| if keeps && expr.is_hex_literal() { expr } else { names.number(expr) };
        Expr::binary(operator, operand(left, keeps_left), operand(right, keeps_right))
    }

    /// The right operand of an arithmetic operator. Without `ERROR_FOR_DIVISION_BY_ZERO`, a zero divisor acts as NULL.
    fn divisor(&self, operator: Binary, operand: Expr) -> Expr {
        let divides = matches!(operator, Binary::Divide | Binary::IntegerDivide | Binary::Remainder);
        let may_be_zero = !matches!(&operand, Expr::Constant(value, _) if value.to_f64() != 0.0);
        if !divides || !may_be_zero || self.session.sql_mode.has(SqlMode::ERROR_FOR_DIVISION_BY_ZERO) {
            return operand;
        }
        let sql_type = operand.bound_type();
        Expr::Call(Function::NullIf, vec![operand, constant(&Datum::Int(0))])
            .converted(Conversion::Declare(sql_type))
    }

    /// Prepares a value that is stored in a column of type `to`, or cast to that type.
    pub(crate) fn assigned(&self, expr: Expr, to: SqlType, names: &Names<'_>) -> Expr {
        let expr = if takes_bytes(expr.bound_type(), to) { self.own_bytes(expr, names) } else { expr };
        let expr = copied_column(names.origin(&expr), expr, to);
        let is_parsed = to == SqlType::Json && expr.bound_type() != to && self.session.normalizes_json();
        let value = match (expr.bound_type(), to) {
            // Only a TIME needs the binder's help, to become a date.
            _ if expr.placeholder().is_some() && !to.is_temporal() && to != SqlType::Year => {
                self.untyped(expr)
            }
            (SqlType::Time(_), SqlType::Year) => self.dated(expr),
            // A DOUBLE would be truncated, but a number in JSON is rounded.
            (SqlType::Json, SqlType::Year) => Expr::Cast(Box::new(names.number(expr)), SqlType::BIGINT),
            (SqlType::Json, SqlType::Bool | SqlType::Integer { .. }) => names.number(expr.json_for_integer()),
            _ if to.is_number() && expr.member_number().is_some() => stored_member(expr),
            (from, _) if to.is_number() && from.is_string() => names.number(expr),
            (SqlType::Json, SqlType::Time(_)) => self.json_temporal(expr, true),
            _ if to.is_temporal() => self.dated(expr),
            (SqlType::Year, SqlType::Enum(_)) => expr,
            // A computed number has no format.
            (from, _)
                if from.is_number()
                    && to != SqlType::Json
                    && (!matches!(expr, Expr::Column(..)) || names.of_subquery(&expr, |_| ()).is_some()) =>
            {
                expr
            }
            (SqlType::Bit(_), _) if to.is_binary() => expr.into_string(),
            (SqlType::Float, _) if to.is_long() => names.string(expr),
            (SqlType::Double, _) if to.is_long() && to != SqlType::Json => names.formatted(expr),
            (SqlType::Year, _) if to.is_string() => expr.into_string(),
            (from, _) if to.is_string() && from.is_date_or_time() => expr.into_string(),
            _ => expr,
        };
        if is_parsed { crate::rewrite::json_text::input(value) } else { value }
    }
}

/// Whether a column of type `to` stores a string of type `from` as its bytes.
pub(crate) fn takes_bytes(from: SqlType, to: SqlType) -> bool {
    to.is_binary() || matches!(to, SqlType::Bit(_)) && !matches!(from, SqlType::Enum(_))
}

/// Lets the empty value of an ENUM, which stands for an invalid one, be copied to another ENUM even in a strict mode.
fn with_empty_member(expr: Expr) -> Expr {
    let (empty, zero) = (constant(&"".into()), constant(&POSITION_ZERO.into()));
    Expr::Case(Some(Box::new(expr.clone())), vec![(empty, zero)], Some(Box::new(expr)))
}

/// MySQL's rules for a column or variable that is copied to a string column. `origin` is the column that `expr` holds, if any.
pub(crate) fn copied_column(origin: Option<(&BoundTable, usize)>, expr: Expr, to: SqlType) -> Expr {
    if matches!(to, SqlType::Enum(_)) {
        let lacks_empty_member = |of: &DeclaredType| matches!(of, DeclaredType::Enum(members) if !members.iter().any(String::is_empty));
        if match origin {
            Some((table, column)) => lacks_empty_member(&table.schema.column(column).declared_type),
            None => variable_slot(&expr).and(expr.declaration()).is_some_and(lacks_empty_member),
        } {
            return with_empty_member(expr);
        }
    }
    let format = match origin {
        Some((table, column)) => table.columns[column].format,
        None if variable_slot(&expr).is_some() => expr.declared_format().unwrap_or_default(),
        None => return expr,
    };
    match expr.bound_type() {
        from if !from.is_number() || !to.is_string() || to == SqlType::Json => expr,
        _ if to.is_long() => Names::formatted_as(expr, format).into_string(),
        SqlType::Bit(_) | SqlType::Year => Expr::Cast(Box::new(expr), SqlType::UNSIGNED),
        _ => expr,
    }
}

//! MySQL's rules for comparing operands of different types. The first rule that applies decides:
//!
//! | operands | compared as |
//! |---|---|
//! | JSON and anything | JSON values |
//! | an integer, YEAR, date or time column and a constant | the column's type, if the constant converts to it |
//! | a DECIMAL and a string constant, or a DECIMAL column and a DOUBLE constant | exact numbers |
//! | a FLOAT(M,D) or DOUBLE(M,D) and a number with a scale | DOUBLE at the larger scale; see `float_scale.rs` |
//! | a date and a string or a TIME | DATETIME |
//! | a TIME and a string | strings |
//! | a number and anything | exact numbers if both are exact or temporal, otherwise DOUBLE |
//! | two strings | by their collation; by bytes if one is binary |

use twofold_expr::{
    error::SqlError,
    expression::{Binary, Conversion, Function, Unary, tree::Expr},
    temporal_input::date_from_text,
    types::SqlType,
    value::Datum,
};

use super::names::Names;
use crate::Binder;

/// The size of an operand whose temporary copies, one for each item of a list, need no limit.
const CHEAP_COPY_MAX: usize = 64;

/// The construct that compares. MySQL converts constants differently in each.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Construct {
    Operator,
    /// `<=>` with a string placeholder.
    NullSafe,
    Between,
    In,
    Case,
}

/// What the rules need to know about the other operand.
#[derive(Clone, Copy)]
pub(crate) struct Counterpart {
    pub sql_type: SqlType,
    pub is_column: bool,
    pub is_constant: bool,
}

impl Names<'_> {
    pub(crate) fn counterpart(&self, expr: &Expr) -> Counterpart {
        Counterpart {
            sql_type: expr.bound_type(),
            is_column: self.source_of(expr).is_some() || self.origin(expr).is_some(),
            is_constant: self.is_constant(expr),
        }
    }
}

/// The conversion of a constant of type `own` to the type of the other operand.
fn constant_conversion(own: SqlType, other: Counterpart, construct: Construct) -> Option<Conversion> {
    let to = other.sql_type;
    let converts = match to {
        _ if to.is_temporal() && own.is_string() => {
            return (construct == Construct::Operator).then_some(Conversion::DateConstant);
        }
        SqlType::Time(_) => construct != Construct::Case || !own.is_date_or_time(),
        _ if construct == Construct::Case => false,
        SqlType::Decimal { .. } => {
            return (own.is_string() && !other.is_constant || own == SqlType::Double && other.is_column)
                .then_some(Conversion::Exact);
        }
        SqlType::Year => construct != Construct::In || !own.is_integer(),
        _ if to.is_integer() => own.is_string() || matches!(own, SqlType::Double | SqlType::Float),
        _ => to.is_temporal() && own.is_number(),
    };
    (converts && other.is_column).then_some(Conversion::ColumnConstant(to))
}

/// Whether an expression is a string literal with a date and a zone offset.
fn has_zone_offset(expr: &Expr) -> bool {
    let Expr::Constant(Datum::Text(text), _) = expr else { return false };
    date_from_text(text.as_bytes()).is_some_and(|read| read.complete && read.value.has_offset)
}

/// Whether an expression is a truth value, which JSON represents as `true` or `false`.
pub(super) fn is_condition(expr: &Expr) -> bool {
    match expr {
        Expr::Collated(inner, _) => is_condition(inner),
        Expr::Binary(operator, ..) => !operator.is_arithmetic() && !operator.is_bitwise(),
        Expr::Unary(operator, _) => !matches!(operator, Unary::Negate | Unary::BitNot),
        Expr::Constant(_, sql_type) => *sql_type == SqlType::Bool,
        Expr::Call(function, _) => function.is_predicate(),
        Expr::All(_) | Expr::Any(_) | Expr::In(..) | Expr::Between(..) | Expr::Like(..) => true,
        _ => false,
    }
}

impl Binder<'_> {
    /// The first step: converts a constant toward the other operand.
    pub(crate) fn adapted(
        &self,
        expr: Expr,
        other: Counterpart,
        construct: Construct,
        names: &Names<'_>,
    ) -> Expr {
        if !names.is_constant(&expr) || matches!(expr.bound_type(), SqlType::Null | SqlType::Json) {
            return expr;
        }
        if other.is_column && !other.is_constant {
            self.note_comparison(&expr, other.sql_type);
        }
        if expr.is_hex_literal() && other.sql_type.is_number() {
            return self.adapted(names.number(expr), other, Construct::Operator, names);
        }
        let expr = if other.sql_type == SqlType::Year && other.is_column && construct != Construct::Case {
            self.dated(expr)
        } else {
            expr
        };
        let expr = if other.sql_type == SqlType::Year { expr } else { self.typed_like(expr, other.sql_type) };
        let conversion = match expr.placeholder() {
            Some(_)
                if other.sql_type.is_temporal() && expr.bound_type().is_string() && !other.is_constant =>
            {
                (!matches!(construct, Construct::In | Construct::NullSafe)).then_some(Conversion::DateTime)
            }
            Some(_)
                if matches!((expr.bound_type(), other.sql_type), (SqlType::Time(_), SqlType::Time(_))) =>
            {
                None
            }
            // A placeholder takes the type of any expression that it is compared with.
            Some(_) => constant_conversion(
                expr.bound_type(),
                Counterpart { is_column: !other.is_constant, ..other },
                construct,
            ),
            // The comparison itself would not convert such a string to the session's time zone.
            None if construct == Construct::In && other.sql_type.is_temporal() && has_zone_offset(&expr) => {
                Some(Conversion::DateConstant)
            }
            None => constant_conversion(expr.bound_type(), other, construct),
        };
        conversion.into_iter().fold(expr, Expr::converted)
    }

    /// The second step: converts an operand to the type in which it is compared with a value of type `other`.
    pub(crate) fn comparable(&self, expr: Expr, other: SqlType, names: &Names<'_>) -> Expr {
        match expr.bound_type() {
            SqlType::Json => expr.converted(Conversion::JsonKey(SqlType::Json)),
            own if other == SqlType::Json
                && self.has_typed_json()
                && (own.is_date_or_time() || own.is_binary() || matches!(own, SqlType::Bit(_))) =>
            {
                self.json_scalar(expr).converted(Conversion::JsonKey(SqlType::Json))
            }
            _ if other == SqlType::Json => {
                let kind = if is_condition(&expr) { SqlType::Bool } else { SqlType::Null };
                expr.converted(Conversion::JsonKey(kind))
            }
            SqlType::Time(_) if other.is_temporal() => self.dated(expr),
            SqlType::Time(_) if other.is_string() => expr.into_string(),
            // A year sorts just before its first day.
            SqlType::Year if other.is_temporal() => {
                let factor = if other == SqlType::Date { 10_000 } else { 10_000_000_000 };
                Expr::binary(Binary::Multiply, expr, crate::constant(&Datum::Int(factor)))
            }
            own if own.is_string() && other.is_number() => names.number(expr),
            _ => expr,
        }
    }

    /// Converts two operands so that their values compare as MySQL compares them.
    pub(crate) fn pair(
        &self,
        left: Expr,
        right: Expr,
        construct: Construct,
        names: &Names<'_>,
    ) -> Result<(Expr, Expr), SqlError> {
        let (a, b) = (names.counterpart(&left), names.counterpart(&right));
        // CASE does not compare JSON values. It reads them as numbers or as their text.
        if construct == Construct::Case && (a.sql_type == SqlType::Json || b.sql_type == SqlType::Json) {
            let is_numeric = a.sql_type.is_number() || b.sql_type.is_number();
            let plain = |expr: Expr| match is_numeric {
                true => Expr::Cast(Box::new(names.number(expr)), SqlType::Double),
                false => Expr::Cast(Box::new(expr.into_string()), SqlType::Varbinary(u32::MAX)),
            };
            return Ok((plain(left), plain(right)));
        }
        let is_symmetric =
            matches!(construct, Construct::Operator | Construct::NullSafe) || left.placeholder().is_some();
        let left = if is_symmetric { self.adapted(left, b, construct, names) } else { left };
        let right = match self.adapted(right, a, construct, names) {
            // Unlike the operators, IN and CASE read every string beside a TIME as a time.
            item if matches!(
                (construct, a.sql_type),
                (Construct::In | Construct::Case, SqlType::Time(_))
            ) && item.bound_type().is_string()
                && b.sql_type != SqlType::Json =>
            {
                item.converted(Conversion::ColumnConstant(SqlType::Time(6)))
            }
            other => other,
        };
        let (left, right) = match construct {
            Construct::Operator | Construct::NullSafe => self.at_float_scale(left, right, names)?,
            _ => (left, right),
        };
        let (a, b) = (left.bound_type(), right.bound_type());
        let both = self
            .same_charset(vec![self.comparable(left, b, names), self.comparable(right, a, names)], names)?;
        let [left, right] = both.try_into().expect("two operands");
        Ok((left, right))
    }

    /// Binds a comparison operator.
    pub(crate) fn comparison(
        &self,
        operator: Binary,
        left: Expr,
        right: Expr,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        // Elsewhere an invalid date in a placeholder becomes NULL, which `<=>` would match.
        let keeps_value = operator == Binary::NullSafeEqual
            && [&left, &right]
                .iter()
                .any(|side| side.placeholder().is_some() && side.bound_type().is_string());
        let construct = if keeps_value { Construct::NullSafe } else { Construct::Operator };
        self.collated_comparison(operator, self.pair(left, right, construct, names)?, names)
    }

    fn collated_comparison(
        &self,
        operator: Binary,
        (left, right): (Expr, Expr),
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let collation = self.collation_of([&left, &right], names)?;
        Ok(Expr::binary(operator, left, right).collated_by(collation))
    }

    /// Prepares one operand for comparison with each item of a list. Returns the operand and the items, or one condition per
    /// item if the items need different conversions of the operand.
    pub(super) fn against_list(
        &self,
        of: Expr,
        items: Vec<Expr>,
        construct: Construct,
        names: &Names<'_>,
    ) -> Result<(Option<Expr>, Vec<Expr>), SqlError> {
        let mut items = self.same_kind_of_string([of].into_iter().chain(items).collect(), names)?;
        let of = items.remove(0);
        // There are few distinct conversions of the operand, however long the list is.
        let (mut forms, mut converted) = (Vec::new(), Vec::with_capacity(items.len()));
        let is_large = of.size() > CHEAP_COPY_MAX;
        for item in items {
            if is_large {
                self.copied(&of)?;
            }
            let (form, item) = self.pair(of.clone(), item, construct, names)?;
            let index = forms.iter().position(|known| *known == form).unwrap_or(forms.len());
            forms.extend((index == forms.len()).then_some(form));
            converted.push((index, item));
        }
        if forms.len() == 1 {
            return Ok((forms.pop(), converted.into_iter().map(|(_, item)| item).collect()));
        }
        let equal = |(index, item): (usize, Expr)| {
            self.copied(&forms[index])?;
            self.collated_comparison(Binary::Equal, (forms[index].clone(), item), names)
        };
        Ok((None, converted.into_iter().map(equal).collect::<Result<_, _>>()?))
    }

    /// Like [`Binder::against_list`] for the CASE statement, which compares a copy of its operand with each value as `=` does.
    pub(super) fn against_branches(
        &self,
        of: Expr,
        values: Vec<Expr>,
        names: &Names<'_>,
    ) -> Result<(Option<Expr>, Vec<Expr>), SqlError> {
        // The copy of an ENUM is a plain string.
        let of =
            if of.member_number().is_some() { self.call(Function::Coalesce, vec![of], names)? } else { of };
        let collations = values.iter().filter_map(|value| self.collation_of([&of, value], names).transpose());
        let collations = collations.collect::<Result<Vec<_>, _>>()?;
        // Separate comparisons would call a function once for each.
        if collations.iter().all(|collation| *collation == collations[0]) || self.volatile_calls.get().all > 0
        {
            return self.against_list(of, values, Construct::Operator, names);
        }
        let equal =
            |value| self.copied(&of).and_then(|()| self.comparison(Binary::Equal, of.clone(), value, names));
        Ok((None, values.into_iter().map(equal).collect::<Result<_, _>>()?))
    }

    /// If all operands are strings, one binary string among them makes all compare by their bytes.
    fn same_kind_of_string(&self, operands: Vec<Expr>, names: &Names<'_>) -> Result<Vec<Expr>, SqlError> {
        if operands
            .iter()
            .map(Expr::bound_type)
            .any(|one| one == SqlType::Json || !one.is_string() && one != SqlType::Null)
        {
            return Ok(operands);
        }
        let operands = self.same_charset(operands, names)?;
        let binary = operands.iter().any(|operand| operand.bound_type().is_binary());
        let convert = |(index, expr): (usize, Expr)| match binary && index > 0 {
            true => Expr::Cast(Box::new(expr), SqlType::Varbinary(u32::MAX)),
            false => expr,
        };
        Ok(operands.into_iter().enumerate().map(convert).collect())
    }

    /// Binds `of IN (items)`.
    pub(crate) fn in_list(&self, of: Expr, items: Vec<Expr>, names: &Names<'_>) -> Result<Expr, SqlError> {
        let construct = if items.len() == 1 { Construct::Operator } else { Construct::In };
        Ok(match self.against_list(of, items, construct, names)? {
            (Some(of), items) => {
                let collation = self.collation_of(items.iter().chain([&of]), names)?;
                Expr::In(Box::new(of), items.into()).collated_by(collation)
            }
            (None, conditions) => Expr::any(conditions),
        })
    }

    /// Binds `of BETWEEN low AND high`, which compares all three operands in one type.
    pub(crate) fn between(&self, of: Expr, bounds: [Expr; 2], names: &Names<'_>) -> Result<Expr, SqlError> {
        let other = names.counterpart(&of);
        let [low, high] = bounds.clone().map(|bound| self.adapted(bound, other, Construct::Between, names));
        let types = [&of, &low, &high].map(Expr::bound_type);
        let any = |is: fn(SqlType) -> bool| types.into_iter().any(is);
        let approximate = any(|one| one.is_string() || matches!(one, SqlType::Float | SqlType::Double));
        // A constant that has the type of its counterpart must not be converted again for the sake of the other bound.
        if of.placeholder().is_some()
            || approximate && any(SqlType::is_number) && (low != bounds[0] || high != bounds[1])
        {
            self.copied(&of)?;
            let side = |operator, bound| {
                self.collated_comparison(
                    operator,
                    self.pair(of.clone(), bound, Construct::Between, names)?,
                    names,
                )
            };
            let [low, high] = bounds;
            return Ok(Expr::All(vec![side(Binary::GreaterOrEqual, low)?, side(Binary::LessOrEqual, high)?]));
        }
        let convert = |expr: Expr| match expr.bound_type() {
            SqlType::Float | SqlType::Double | SqlType::Null => expr,
            _ if any(SqlType::is_number) && approximate => names.number(expr).converted(Conversion::Double),
            _ if any(SqlType::is_number) => expr,
            own if any(SqlType::is_temporal) && own.is_string() => expr.converted(Conversion::DateTimeOrZero),
            _ if any(SqlType::is_temporal) => self.dated(expr),
            _ if any(SqlType::is_string) => expr.into_string(),
            _ => expr,
        };
        let operands = self.same_kind_of_string([of, low, high].map(convert).into(), names)?;
        let collation = self.collation_of(&operands, names)?;
        let [of, low, high] = operands.try_into().expect("three operands");
        Ok(Expr::Between(Box::new(of), Box::new((low, high))).collated_by(collation))
    }
}

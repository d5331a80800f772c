//! Expressions.

use std::sync::Arc;

use sqlparser::ast::{self, BinaryOperator, Expr as Ast, UnaryOperator};
use twofold_expr::{
    collation,
    error::{SqlError, codes},
    expression::{Binary, Conversion, Function, Unary, tree::Expr, typing},
    sql_mode::SqlMode,
    types::SqlType,
    value::Datum,
};

use super::{comparison::Construct, data_type::cast_type, names::Names, subquery::Answer};
use crate::{
    bind::{Binder, constant},
    parse::{in_list::unpacked, search::array_cast},
};

impl Binder<'_> {
    /// Resolves an expression.
    pub(in crate::bind) fn expr(&self, expr: &Ast, names: &Names<'_>) -> Result<Expr, SqlError> {
        let bound = self.deeper(1, || self.operator(expr, names))?;
        self.count_nodes(if matches!(expr, Ast::Value(_) | Ast::Identifier(_)) { bound.size() } else { 1 })?;
        self.note_column(expr, &bound, names);
        Ok(bound)
    }

    /// The operators that form long chains. The rest is kept out of this function to keep its stack frame small.
    fn operator(&self, expr: &Ast, names: &Names<'_>) -> Result<Expr, SqlError> {
        let bind = |expr: &Ast| self.expr(expr, names);
        let unary = |operator: Unary, expr: &Ast| bind(expr).map(|operand| unary(operator, operand, names));
        let not = |expr: Expr| expr.negated(true);
        match expr {
            Ast::Nested(inner) => bind(inner),
            Ast::Value(value @ ast::ValueWithSpan { value: ast::Value::Placeholder(_), .. }) => {
                Ok(names.widened_in_anchor(self.value(value)?))
            }
            Ast::Value(value) => self.value(value),
            Ast::Identifier(ident) => self.identifier(ident, names),
            Ast::CompoundIdentifier(parts) => self.compound(parts, names),
            Ast::BinaryOp { left, op: op @ (BinaryOperator::And | BinaryOperator::Or), right } => {
                self.chain(left, op, right, names)
            }
            Ast::BinaryOp { left, op: BinaryOperator::Assignment, right } => {
                self.assignment(left, right, names)
            }
            Ast::BinaryOp { left, op, right } => match (&**left, op, &**right) {
                (Ast::Tuple(a), _, Ast::Tuple(b)) => self.rows(binary_operator(op)?, a, b, names),
                (Ast::Tuple(row), _, Ast::Subquery(query)) => {
                    self.row_comparison(binary_operator(op)?, row, query, names)
                }
                (Ast::Subquery(query), _, Ast::Tuple(row)) => {
                    self.row_comparison(binary_operator(op)?.mirrored(), row, query, names)
                }
                (at, BinaryOperator::Plus | BinaryOperator::Minus, Ast::Interval(span)) => {
                    self.later(at, span, *op == BinaryOperator::Minus, names)
                }
                (Ast::Interval(span), BinaryOperator::Plus, at) => self.later(at, span, false, names),
                (_, BinaryOperator::Arrow | BinaryOperator::LongArrow, _) => {
                    self.json_path(left, op, right, names)
                }
                _ => self.computed(binary_operator(op)?, [bind(left)?, bind(right)?], names),
            },
            Ast::UnaryOp { op, expr } => match op {
                UnaryOperator::Plus => bind(expr),
                UnaryOperator::Minus => unary(Unary::Negate, expr),
                UnaryOperator::Not | UnaryOperator::BangNot => unary(Unary::Not, expr),
                UnaryOperator::BitwiseNot => unary(Unary::BitNot, expr),
                other => Err(SqlError::not_supported(format_args!("operator {other}"))),
            },
            Ast::IsNull(inner) | Ast::IsUnknown(inner) => unary(Unary::IsNull, inner),
            Ast::IsNotNull(inner) | Ast::IsNotUnknown(inner) => unary(Unary::IsNull, inner).map(not),
            Ast::IsTrue(inner) => unary(Unary::IsTrue, inner),
            Ast::IsNotTrue(inner) => unary(Unary::IsTrue, inner).map(not),
            Ast::IsFalse(inner) => unary(Unary::IsFalse, inner),
            Ast::IsNotFalse(inner) => unary(Unary::IsFalse, inner).map(not),
            other => self.construct(other, names),
        }
    }

    #[inline(never)]
    fn construct(&self, expr: &Ast, names: &Names<'_>) -> Result<Expr, SqlError> {
        let bind = |expr: &Ast| self.expr(expr, names);
        let call = |function: Function, arguments: &[&Ast]| self.call_with(function, arguments, names);
        match expr {
            Ast::InList { expr, list, negated } if matches!(**expr, Ast::Tuple(_)) => {
                let Ast::Tuple(row) = &**expr else { return Err(SqlError::not_supported("row values")) };
                let equal = |item: &Ast| match item {
                    Ast::Tuple(other) => self.rows(Binary::Equal, row, other, names),
                    _ => Err(operand_columns(row.len())),
                };
                let any: Result<Vec<Expr>, SqlError> = list.iter().map(equal).collect();
                Ok(Expr::any(any?).negated(*negated))
            }
            Ast::InList { expr, list, negated } => {
                let (of, mut items) = (bind(expr)?, Vec::with_capacity(list.len()));
                for item in list {
                    let run = unpacked(item).transpose()?;
                    for item in run.as_deref().unwrap_or(std::slice::from_ref(item)) {
                        items.push(bind(item)?);
                    }
                }
                Ok(self.in_list(of, items, names)?.negated(*negated))
            }
            Ast::Between { expr, negated, low, high } => {
                Ok(self.between(bind(expr)?, [bind(low)?, bind(high)?], names)?.negated(*negated))
            }
            Ast::Like { negated, any: false, expr, pattern, escape_char } => {
                let escape = escape_char.as_ref().map(|escape| bind(escape)).transpose()?;
                Ok(self.like([bind(expr)?, bind(pattern)?], escape, names)?.negated(*negated))
            }
            Ast::Case { operand, conditions, else_result, .. } => {
                self.case(operand.as_deref(), conditions, else_result.as_deref(), Construct::Case, names)
            }
            Ast::Cast { .. } if let Some((document, element)) = array_cast(expr) => {
                self.array_cast(document, cast_type(element)?, names)
            }
            Ast::Cast { expr, data_type: ast::DataType::JSON, .. }
            | Ast::Convert { expr, data_type: Some(ast::DataType::JSON), .. } => {
                Ok(self.cast_to_json(names.for_json(bind(expr)?)))
            }
            Ast::Cast { expr, data_type: ast::DataType::Custom(name, _), .. }
            | Ast::Convert { expr, data_type: Some(ast::DataType::Custom(name, _)), .. }
                if name.to_string().eq_ignore_ascii_case("year") =>
            {
                self.call(
                    Function::YearOf,
                    vec![self.cast_operand(expr, bind(expr)?, SqlType::Year, names)?],
                    names,
                )
            }
            Ast::Convert { expr, data_type, charset: Some(charset), .. } => {
                let text = self.recoded(bind(expr)?, &charset.to_string().to_lowercase(), names)?;
                match data_type.as_ref().map(cast_type).transpose()? {
                    None | Some(SqlType::Varchar(u32::MAX)) => Ok(text),
                    Some(SqlType::Varchar(length)) if text.bound_type().is_binary() => {
                        Ok(Expr::Cast(Box::new(text), SqlType::Varbinary(length)))
                    }
                    Some(to @ SqlType::Varchar(_)) => self.recoded(
                        Expr::Cast(Box::new(text), to),
                        &charset.to_string().to_lowercase(),
                        names,
                    ),
                    Some(_) => Err(crate::bind::syntax_error("only CHAR can have a character set")),
                }
            }
            Ast::Position { expr, r#in } => call(Function::Locate, &[expr, r#in]),
            Ast::MemberOf(ast::MemberOf { value, array }) => call(Function::MemberOf, &[value, array]),
            Ast::Cast { kind: ast::CastKind::Cast, expr, data_type, format: None, .. }
            | Ast::Convert { expr, data_type: Some(data_type), charset: None, .. } => {
                let (operand, to) = (bind(expr)?, cast_type(data_type)?);
                let operand = if to.is_binary() { self.own_bytes(operand, names) } else { operand };
                let operand = if to.is_string() {
                    names.string(operand)
                } else {
                    self.cast_operand(expr, operand, to, names)?
                };
                Ok(Expr::Cast(Box::new(operand), to))
            }
            Ast::Substring { expr, substring_from: Some(from), substring_for, .. } => match substring_for {
                Some(most) => call(Function::Substring, &[expr, from, most]),
                None => call(Function::Substring, &[expr, from]),
            },
            Ast::Trim { expr, trim_where, trim_what, trim_characters: None } => {
                let (of_spaces, of_text) = match trim_where {
                    None | Some(ast::TrimWhereField::Both) => (Function::Trim, Function::Strip),
                    Some(ast::TrimWhereField::Leading) => (Function::LTrim, Function::StripStart),
                    Some(ast::TrimWhereField::Trailing) => (Function::RTrim, Function::StripEnd),
                };
                trim_what
                    .as_ref()
                    .map_or_else(|| call(of_spaces, &[expr]), |text| call(of_text, &[expr, text]))
            }
            Ast::Prefixed { prefix, value } => self.prefixed(&prefix.value, value, names),
            Ast::Collate { expr, collation } => {
                let collation =
                    self.session.collation_for_cluster(collation::by_name(&collation.to_string())?);
                Ok(bind(expr)?.into_string().collated_by(Some(collation)))
            }
            Ast::TypedString(typed) => self.temporal_literal(typed),
            Ast::Function(function) => self.function(function, names),
            Ast::Subquery(query) => self.subquery(query, names, Answer::Value, None),
            Ast::Exists { subquery, negated } => {
                Ok(self.subquery(subquery, names, Answer::Exists, None)?.negated(*negated))
            }
            Ast::InSubquery { expr, subquery, negated } => {
                Ok(self.quantified(expr, Binary::Equal, false, subquery, names)?.negated(*negated))
            }
            Ast::AnyOp { left, compare_op, right, .. } | Ast::AllOp { left, compare_op, right } => {
                let operator = binary_operator(compare_op)?;
                let all = matches!(expr, Ast::AllOp { .. });
                match &**right {
                    Ast::Subquery(query) if operator.is_comparison() => {
                        self.quantified(left, operator, all, query, names)
                    }
                    _ => Err(SqlError::not_supported("this form of ANY or ALL")),
                }
            }
            Ast::Tuple(_) => Err(SqlError::not_supported("row values")),
            Ast::Interval(_) => Err(SqlError::new(
                codes::SYNTAX,
                "You have an error in your SQL syntax: an INTERVAL must be added to or subtracted from a \
                 date or time",
            )),
            Ast::RLike { negated, expr, pattern, regexp: _ } => {
                Ok(call(Function::Regexp, &[expr, pattern])?.negated(*negated))
            }
            Ast::Extract { field, syntax: _, expr } => {
                self.part(Function::SignedPart, &field.to_string(), expr, names)
            }
            other => Err(SqlError::not_supported(format_args!("expression {other}"))),
        }
    }

    /// Resolves an expression that is used as a truth value.
    pub(in crate::bind) fn condition(&self, expr: &Ast, names: &Names<'_>) -> Result<Expr, SqlError> {
        Ok(names.condition(self.expr(expr, names)?))
    }

    fn like(&self, operands: [Expr; 2], escape: Option<Expr>, names: &Names<'_>) -> Result<Expr, SqlError> {
        let escape = match escape.map(|escape| self.known_value(&escape)) {
            None if self.session.sql_mode.has(SqlMode::NO_BACKSLASH_ESCAPES) => None,
            None | Some(Some(Datum::Null)) => Some('\\'),
            Some(Some(value)) if value.text().chars().count() <= 1 => value.text().chars().next(),
            Some(_) => return Err(SqlError::new(codes::WRONG_ARGUMENTS, "Incorrect arguments to ESCAPE")),
        };
        let operands = self.same_charset(operands.map(|operand| names.string(operand)).into(), names)?;
        let collation = self.collation_of(&operands, names)?;
        let [of, pattern] = operands.try_into().expect("two operands");
        Ok(Expr::Like(Box::new(of), Box::new(pattern), escape).collated_by(collation))
    }

    pub(in crate::bind) fn case(
        &self,
        operand: Option<&Ast>,
        cases: &[ast::CaseWhen],
        otherwise: Option<&Ast>,
        construct: Construct,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let bind = |expr: &Ast| self.expr(expr, names);
        let operand = operand.map(bind).transpose()?;
        let conditions = cases.iter().map(|case| bind(&case.condition)).collect::<Result<Vec<_>, _>>()?;
        let (operand, conditions) = match operand {
            Some(operand) if construct != Construct::Case => {
                self.against_branches(operand, conditions, names)?
            }
            Some(operand) => self.against_list(operand, conditions, construct, names)?,
            None => (None, conditions.into_iter().map(|condition| names.number(condition)).collect()),
        };
        let collation = match &operand {
            Some(operand) => {
                Some(self.collation_of(conditions.iter().chain([operand]), names)?.unwrap_or_default())
            }
            None => None,
        };
        let results = cases.iter().map(|case| &case.result).chain(otherwise).map(bind);
        let mut results = self.alternatives(results.collect::<Result<_, _>>()?, names)?;
        let otherwise = otherwise.and_then(|_| results.pop()).map(Box::new);
        let cases = conditions.into_iter().zip(results).collect();
        Ok(Expr::Case(operand.map(Box::new), cases, otherwise).collated_by(collation))
    }

    /// AND and OR, whose chains are as deep as they are long.
    fn chain(
        &self,
        left: &Ast,
        op: &BinaryOperator,
        right: &Ast,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let mut parts = vec![right];
        let mut rest = left;
        while let Ast::BinaryOp { left, op: other, right } = rest {
            if other != op {
                break;
            }
            parts.push(right);
            rest = left;
        }
        parts.push(rest);
        let is_and = *op == BinaryOperator::And;
        let mut bound = Vec::with_capacity(parts.len());
        for part in parts.into_iter().rev() {
            match self.condition(part, names)? {
                Expr::All(list) if is_and => bound.extend(list),
                Expr::Any(list) if !is_and => bound.extend(Arc::unwrap_or_clone(list)),
                other => bound.push(other),
            }
        }
        Ok(if is_and { Expr::All(bound) } else { Expr::any(bound) })
    }

    fn identifier(&self, ident: &ast::Ident, names: &Names<'_>) -> Result<Expr, SqlError> {
        if ident.quote_style.is_none() {
            if let Some(name) = ident.value.strip_prefix("@@") {
                return self.variable(name);
            }
            if ident.value.starts_with('@') {
                return self
                    .selected_into(&ident.value[1..], names)
                    .map_or_else(|| Ok(names.widened_in_anchor(self.user_variable(&ident.value[1..])?)), Ok);
            }
        }
        if ident.quote_style == Some('"') {
            return Ok(constant(&Datum::Text(ident.value.clone())));
        }
        self.column_reference(&[], &ident.value, names)
    }

    fn compound(&self, parts: &[ast::Ident], names: &Names<'_>) -> Result<Expr, SqlError> {
        let values: Vec<&str> = parts.iter().map(|part| part.value.as_str()).collect();
        match values.as_slice() {
            [qualifier @ .., name] => self.column_reference(qualifier, name, names),
            [] => Err(SqlError::not_supported("an empty name")),
        }
    }

    fn variable(&self, name: &str) -> Result<Expr, SqlError> {
        self.volatile.set(true);
        if ["timestamp", "session.timestamp", "local.timestamp"]
            .iter()
            .any(|known| known.eq_ignore_ascii_case(name))
        {
            return Ok(constant(&Datum::Double(self.now as f64 / 1e6)));
        }
        Ok(constant(&self.session.variable(name)?))
    }

    /// An operator of two operands, with the collation by which it compares them.
    fn computed(&self, operator: Binary, sides: [Expr; 2], names: &Names<'_>) -> Result<Expr, SqlError> {
        let [left, right] = sides;
        Ok(match operator {
            Binary::Xor => Expr::binary(operator, names.condition(left), names.condition(right)),
            _ if operator.is_comparison() => self.comparison(operator, left, right, names)?,
            _ => self.arithmetic(operator, left, right, names),
        })
    }

    /// How two rows of values compare: the first that differ decide.
    fn rows(&self, operator: Binary, a: &[Ast], b: &[Ast], names: &Names<'_>) -> Result<Expr, SqlError> {
        if a.len() != b.len() || a.is_empty() {
            return Err(operand_columns(a.len()));
        }
        let mut pairs = Vec::with_capacity(a.len());
        for (a, b) in a.iter().zip(b) {
            let pair = (self.expr(a, names)?, self.expr(b, names)?);
            // Of a row before IN for each row of the list.
            self.copied(&pair.0)?;
            pairs.push(pair);
        }
        self.compare_rows(operator, &pairs, names)
    }

    /// Compares two rows that are given as pairs of values.
    pub(super) fn compare_rows(
        &self,
        operator: Binary,
        pairs: &[(Expr, Expr)],
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let compare =
            |operator, (a, b): &(Expr, Expr)| self.computed(operator, [a.clone(), b.clone()], names);
        let each = |operator, pairs: &[(Expr, Expr)]| {
            pairs.iter().map(|pair| compare(operator, pair)).collect::<Result<Vec<Expr>, SqlError>>()
        };
        let strict = match operator {
            Binary::Equal | Binary::NullSafeEqual => return each(operator, pairs).map(Expr::All),
            Binary::NotEqual => return each(operator, pairs).map(Expr::any),
            Binary::Less | Binary::LessOrEqual => Binary::Less,
            Binary::Greater | Binary::GreaterOrEqual => Binary::Greater,
            _ => return Err(operand_columns(1)),
        };
        let last = pairs.len() - 1;
        let mut any = Vec::with_capacity(pairs.len());
        for (index, pair) in pairs.iter().enumerate() {
            let mut all = Vec::new();
            let decides = (if index == last { operator } else { strict }, pair);
            for (operator, pair) in pairs[..index].iter().map(|pair| (Binary::Equal, pair)).chain([decides]) {
                let part = compare(operator, pair)?;
                self.copied(&part)?;
                all.push(part);
            }
            any.push(Expr::All(all));
        }
        Ok(Expr::any(any))
    }
}

pub(super) fn operand_columns(count: usize) -> SqlError {
    SqlError::new(codes::OPERAND_COLUMNS, format!("Operand should contain {count} column(s)"))
}

fn unary(operator: Unary, operand: Expr, names: &Names<'_>) -> Expr {
    let operand = match operator {
        Unary::Negate => return negation(names.real(operand)),
        Unary::IsNull => operand,
        Unary::BitNot => names.number(operand),
        Unary::Not | Unary::IsTrue | Unary::IsFalse => names.condition(operand),
    };
    Expr::Unary(operator, Box::new(operand))
}

fn negation(operand: Expr) -> Expr {
    // MySQL negates a constant integer as a DECIMAL if its sign bit is set. The smallest BIGINT is the exception.
    let is_literal = matches!(&operand, Expr::Constant(value, _) if !value.is_null());
    let operand = match operand.literal_value() {
        Some(Datum::Int(..0) | Datum::UInt(0x8000_0000_0000_0001..)) => {
            operand.converted(Conversion::Widen(typing::decimal_type(20, 0)))
        }
        _ => operand,
    };
    let negated = Expr::Unary(Unary::Negate, Box::new(operand));
    is_literal.then(|| negated.literal_value()).flatten().map_or(negated, |value| constant(&value))
}

fn binary_operator(op: &BinaryOperator) -> Result<Binary, SqlError> {
    Ok(match op {
        BinaryOperator::Plus => Binary::Add,
        BinaryOperator::Minus => Binary::Subtract,
        BinaryOperator::Multiply => Binary::Multiply,
        BinaryOperator::Divide => Binary::Divide,
        BinaryOperator::MyIntegerDivide => Binary::IntegerDivide,
        BinaryOperator::Modulo => Binary::Remainder,
        BinaryOperator::BitwiseOr => Binary::BitOr,
        BinaryOperator::BitwiseAnd => Binary::BitAnd,
        BinaryOperator::BitwiseXor => Binary::BitXor,
        BinaryOperator::PGBitwiseShiftLeft => Binary::ShiftLeft,
        BinaryOperator::PGBitwiseShiftRight => Binary::ShiftRight,
        BinaryOperator::Eq => Binary::Equal,
        BinaryOperator::NotEq => Binary::NotEqual,
        BinaryOperator::Lt => Binary::Less,
        BinaryOperator::LtEq => Binary::LessOrEqual,
        BinaryOperator::Gt => Binary::Greater,
        BinaryOperator::GtEq => Binary::GreaterOrEqual,
        BinaryOperator::Spaceship => Binary::NullSafeEqual,
        BinaryOperator::Xor => Binary::Xor,
        other => return Err(SqlError::not_supported(format_args!("operator {other}"))),
    })
}

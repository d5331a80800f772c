//! Expressions.

use sqlparser::ast::{self, BinaryOperator, DataType, Expr as Ast, UnaryOperator};
use twofold_proto::collation::Collation;

use super::{
    Aggregate, AggregateKind, Binder, constant,
    define::cast_type,
    names::{AGGREGATES, Names},
    select::by_place,
    subquery::Answer,
};
use crate::sql::{
    collation,
    decimal::Decimal,
    error::{SqlError, codes},
    expression::{Binary, Expr, Function, Unary, function::unhex},
    interval::{self, Unit},
    session::VERSION,
    temporal,
    types::SqlType,
    value::Datum,
};

impl Binder<'_> {
    /// Resolves an expression.
    pub(super) fn expr(&self, expr: &Ast, names: &Names<'_>) -> Result<Expr, SqlError> {
        let bind = |expr: &Ast| self.expr(expr, names);
        let boxed = |expr: &Ast| bind(expr).map(Box::new);
        let unary = |operator: Unary, expr: &Ast| Ok(Expr::Unary(operator, boxed(expr)?));
        let not = |expr: Expr| expr.negated(true);
        match expr {
            Ast::Nested(inner) => bind(inner),
            Ast::Value(value) => self.value(value),
            Ast::Identifier(ident) => self.identifier(ident, names),
            Ast::CompoundIdentifier(parts) => self.compound(parts, names),
            Ast::BinaryOp { left, op: op @ (BinaryOperator::And | BinaryOperator::Or), right } => {
                self.chain(left, op, right, names)
            }
            Ast::BinaryOp { left, op, right } => match (&**left, op, &**right) {
                (Ast::Tuple(a), _, Ast::Tuple(b)) => self.rows(binary_operator(op)?, a, b, names),
                (at, BinaryOperator::Plus | BinaryOperator::Minus, Ast::Interval(span)) => {
                    self.later(at, span, *op == BinaryOperator::Minus, names)
                }
                (Ast::Interval(span), BinaryOperator::Plus, at) => self.later(at, span, false, names),
                _ => self.computed(binary_operator(op)?, [bind(left)?, bind(right)?], names),
            },
            Ast::UnaryOp { op, expr } => match op {
                UnaryOperator::Plus => bind(expr),
                UnaryOperator::Minus => Ok(match bind(expr)? {
                    // The least BIGINT is written as a number that is none.
                    Expr::Constant(Datum::UInt(value), _) if value == 1 << 63 => {
                        constant(&Datum::Int(i64::MIN))
                    }
                    Expr::Constant(Datum::Int(value), sql_type) if value != i64::MIN => {
                        Expr::Constant(Datum::Int(-value), sql_type)
                    }
                    Expr::Constant(Datum::Decimal(Decimal { digits, scale }), sql_type) => {
                        Expr::Constant(Datum::Decimal(Decimal { digits: -digits, scale }), sql_type)
                    }
                    Expr::Constant(Datum::Double(value), sql_type) => {
                        Expr::Constant(Datum::Double(-value), sql_type)
                    }
                    other => Expr::Unary(Unary::Negate, Box::new(other)),
                }),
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
            Ast::InList { expr, list, negated } if matches!(**expr, Ast::Tuple(_)) => {
                let Ast::Tuple(row) = &**expr else { return Err(SqlError::not_supported("row values")) };
                let equal = |item: &Ast| match item {
                    Ast::Tuple(other) => self.rows(Binary::Equal, row, other, names),
                    _ => Err(operand_columns(row.len())),
                };
                let any: Result<Vec<Expr>, SqlError> = list.iter().map(equal).collect();
                Ok(Expr::Any(any?).negated(*negated))
            }
            Ast::InList { expr, list, negated } => {
                let (of, list) =
                    (boxed(expr)?, list.iter().map(bind).collect::<Result<Vec<Expr>, SqlError>>()?);
                let of = if list.iter().any(is_number) { Box::new(as_number(*of, names)) } else { of };
                let collation = self.collation_of(list.iter().chain([&*of]), names)?;
                Ok(Expr::In(of, list).collated(collation).negated(*negated))
            }
            Ast::Between { expr, negated, low, high } => {
                let (of, bounds) = (boxed(expr)?, Box::new((bind(low)?, bind(high)?)));
                let of_numbers = is_number(&bounds.0) || is_number(&bounds.1);
                let of = if of_numbers { Box::new(as_number(*of, names)) } else { of };
                let collation = self.collation_of([&*of, &bounds.0, &bounds.1], names)?;
                Ok(Expr::Between(of, bounds).collated(collation).negated(*negated))
            }
            Ast::Like { negated, any: false, expr, pattern, escape_char } => {
                let escape = match escape_char {
                    None => Some('\\'),
                    Some(escape) => match bind(escape)? {
                        Expr::Constant(Datum::Text(text), _) if text.chars().count() <= 1 => {
                            text.chars().next()
                        }
                        _ => {
                            return Err(SqlError::new(
                                codes::WRONG_ARGUMENTS,
                                "Incorrect arguments to ESCAPE",
                            ));
                        }
                    },
                };
                let (of, pattern) = (boxed(expr)?, boxed(pattern)?);
                let collation = self.collation_of([&*of, &*pattern], names)?;
                Ok(Expr::Like(of, pattern, escape).collated(collation).negated(*negated))
            }
            Ast::Case { operand, conditions, else_result, .. } => {
                let operand = operand.as_ref().map(|operand| boxed(operand)).transpose()?;
                let case = |case: &ast::CaseWhen| Ok((bind(&case.condition)?, bind(&case.result)?));
                let cases: Result<Vec<(Expr, Expr)>, SqlError> = conditions.iter().map(case).collect();
                let otherwise = else_result.as_ref().map(|otherwise| boxed(otherwise)).transpose()?;
                let cases = cases?;
                let compared = operand.iter().map(|operand| &**operand);
                let conditions = cases.iter().map(|(condition, _)| condition).filter(|_| operand.is_some());
                let collation = self.collation_of(compared.chain(conditions), names)?.unwrap_or_default();
                let is_compared = operand.is_some();
                Ok(Expr::Case(operand, cases, otherwise).collated(is_compared.then_some(collation)))
            }
            Ast::Cast { kind: ast::CastKind::Cast, expr, data_type, format: None, .. } => {
                // BINARY x, and CAST(x AS BINARY).
                Ok(Expr::Cast(boxed(expr)?, cast_type(data_type)?))
            }
            Ast::Convert { expr, data_type: Some(data_type), charset: None, .. } => {
                Ok(Expr::Cast(boxed(expr)?, cast_type(data_type)?))
            }
            Ast::Ceil { expr, field: ast::CeilFloorKind::DateTimeField(ast::DateTimeField::NoDateTime) } => {
                Ok(Expr::Call(Function::Ceiling, vec![bind(expr)?]))
            }
            Ast::Floor { expr, field: ast::CeilFloorKind::DateTimeField(ast::DateTimeField::NoDateTime) } => {
                Ok(Expr::Call(Function::Floor, vec![bind(expr)?]))
            }
            Ast::Substring { expr, substring_from: Some(from), substring_for, .. } => {
                let mut arguments = vec![bind(expr)?, bind(from)?];
                if let Some(most) = substring_for {
                    arguments.push(bind(most)?);
                }
                Ok(Expr::Call(Function::Substring, arguments))
            }
            Ast::Trim { expr, trim_where, trim_what: None, trim_characters: None } => {
                let function = match trim_where {
                    None | Some(ast::TrimWhereField::Both) => Function::Trim,
                    Some(ast::TrimWhereField::Leading) => Function::LTrim,
                    Some(ast::TrimWhereField::Trailing) => Function::RTrim,
                };
                Ok(Expr::Call(function, vec![bind(expr)?]))
            }
            Ast::Prefixed { prefix, value } => self.prefixed(&prefix.value, value, names),
            Ast::Collate { expr, collation } => {
                Ok(bind(expr)?.collated(Some(collation::by_name(&collation.to_string())?)))
            }
            Ast::TypedString(typed)
                if matches!(typed.data_type, DataType::Date | DataType::Timestamp(..)) =>
            {
                let text = Ast::Value(typed.value.clone());
                let Expr::Constant(datum, _) = bind(&text)? else {
                    return Err(SqlError::not_supported("such literals"));
                };
                let is_date = typed.data_type == DataType::Date;
                let name = if is_date { "DATE" } else { "DATETIME" };
                let wrong = || {
                    SqlError::new(codes::WRONG_VALUE, format!("Incorrect {name} value: '{}'", datum.text()))
                };
                let (at, _) = temporal::parse(&datum.text()).filter(|(_, all)| *all).ok_or_else(wrong)?;
                Ok(constant(&if is_date { Datum::Date(temporal::split(at).0) } else { Datum::DateTime(at) }))
            }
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
                    _ => Err(SqlError::not_supported("such an ANY or ALL")),
                }
            }
            Ast::Tuple(_) => Err(SqlError::not_supported("row values")),
            Ast::Interval(_) => Err(SqlError::new(
                codes::SYNTAX,
                "You have an error in your SQL syntax: an INTERVAL is added to a time, or taken from it",
            )),
            Ast::RLike { negated, expr, pattern, regexp: _ } => {
                let sides = vec![bind(expr)?, bind(pattern)?];
                let collation = self.collation_of(&sides, names)?;
                Ok(Expr::Call(Function::Regexp, sides).collated(collation).negated(*negated))
            }
            Ast::Extract { field, syntax: _, expr } => self.part(&field.to_string(), expr, names),
            other => Err(SqlError::not_supported(format_args!("expression {other}"))),
        }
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
            match self.expr(part, names)? {
                Expr::All(list) if is_and => bound.extend(list),
                Expr::Any(list) if !is_and => bound.extend(list),
                other => bound.push(other),
            }
        }
        Ok(if is_and { Expr::All(bound) } else { Expr::Any(bound) })
    }

    fn value(&self, value: &ast::ValueWithSpan) -> Result<Expr, SqlError> {
        use ast::Value::*;
        Ok(match &value.value {
            Number(text, _) => constant(&number(text)),
            SingleQuotedString(text) | DoubleQuotedString(text) | NationalStringLiteral(text) => {
                constant(&Datum::Text(text.clone()))
            }
            HexStringLiteral(digits) => match unhex(digits) {
                Some(bytes) => constant(&Datum::Binary(bytes)),
                None => {
                    return Err(SqlError::new(
                        codes::SYNTAX,
                        format!("You have an error in your SQL syntax: X'{digits}'"),
                    ));
                }
            },
            Boolean(value) => Expr::Constant((*value).into(), SqlType::Integer { bytes: 4, unsigned: false }),
            Null => Expr::NULL,
            Placeholder(text) if text == "?" => match self.parsed.placeholder(value.span.start) {
                Some(index) => Expr::Parameter(index),
                None => return Err(SqlError::new(codes::INTERNAL, "a placeholder is lost")),
            },
            other => return Err(SqlError::not_supported(format_args!("literal {other}"))),
        })
    }

    fn identifier(&self, ident: &ast::Ident, names: &Names<'_>) -> Result<Expr, SqlError> {
        if ident.quote_style.is_none() {
            if let Some(name) = ident.value.strip_prefix("@@") {
                return self.variable(name);
            }
            if ident.value.starts_with('@') {
                self.volatile.set(true);
                return Ok(constant(&self.session.user_variable(&ident.value[1..])));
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
            ["@@session" | "@@SESSION" | "@@local" | "@@global" | "@@GLOBAL", name] => self.variable(name),
            [qualifier @ .., name] => self.column_reference(qualifier, name, names),
            [] => Err(SqlError::not_supported("a name without parts")),
        }
    }

    fn variable(&self, name: &str) -> Result<Expr, SqlError> {
        self.volatile.set(true);
        Ok(constant(&self.session.variable(name)?))
    }

    fn prefixed(&self, prefix: &str, value: &Ast, names: &Names<'_>) -> Result<Expr, SqlError> {
        let bound = self.expr(value, names)?;
        match (prefix.to_lowercase().as_str(), bound) {
            ("_utf8mb4" | "_utf8" | "_utf8mb3" | "n", bound @ Expr::Constant(Datum::Text(_), _)) => Ok(bound),
            ("_utf8mb4" | "_utf8" | "_utf8mb3", Expr::Constant(Datum::Binary(bytes), _)) => {
                let text = String::from_utf8(bytes);
                let invalid = |_| SqlError::new(codes::NOT_UTF8, "Invalid utf8mb4 character string");
                Ok(constant(&Datum::Text(text.map_err(invalid)?)))
            }
            ("_binary", Expr::Constant(datum, _)) => Ok(constant(&Datum::Binary(datum.text().into_bytes()))),
            (other, _) => {
                Err(SqlError::not_supported(format_args!("character set {}", other.trim_start_matches('_'))))
            }
        }
    }

    fn function(&self, function: &ast::Function, names: &Names<'_>) -> Result<Expr, SqlError> {
        let name = function.name.to_string().to_lowercase();
        let (arguments, distinct): (&[ast::FunctionArg], bool) = match &function.args {
            ast::FunctionArguments::None => (&[], false),
            ast::FunctionArguments::Subquery(_) => {
                return Err(SqlError::not_supported(format_args!("a query in {name}()")));
            }
            ast::FunctionArguments::List(list) => {
                if !list.clauses.is_empty() {
                    return Err(SqlError::not_supported(format_args!("clauses in {name}()")));
                }
                (&list.args, list.duplicate_treatment == Some(ast::DuplicateTreatment::Distinct))
            }
        };
        super::refuse([
            (function.over.is_some(), "window functions"),
            (function.filter.is_some(), "FILTER"),
            (!function.within_group.is_empty(), "WITHIN GROUP"),
            (function.null_treatment.is_some(), "NULLS in functions"),
            (function.parameters != ast::FunctionArguments::None, "parameters of functions"),
        ])?;
        if let Some(kind) = AggregateKind::from_name(&name) {
            return self.aggregate(kind, arguments, distinct, names);
        }
        if distinct {
            return Err(SqlError::not_supported(format_args!("DISTINCT in {name}()")));
        }
        let plain: Result<Vec<&Ast>, SqlError> = arguments
            .iter()
            .map(|argument| match argument {
                ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(expr)) => Ok(expr),
                _ => Err(SqlError::not_supported(format_args!("such arguments of {name}()"))),
            })
            .collect();
        let plain = plain?;
        if let Some(value) = self.of_session(&name, &plain)? {
            return Ok(value);
        }
        if name == "values" && names.new_row {
            let [Ast::Identifier(column)] = plain[..] else {
                return Err(SqlError::new(
                    codes::SYNTAX,
                    "You have an error in your SQL syntax: VALUES() takes a column",
                ));
            };
            let (index, sql_type) =
                names.own(&[], &column.value)?.ok_or_else(|| names.unknown(&[], &column.value))?;
            return Ok(Expr::Column(names.star.len() + index, sql_type));
        }
        if name == "mod"
            && let [left, right] = plain[..]
        {
            return Ok(Expr::binary(Binary::Remainder, self.expr(left, names)?, self.expr(right, names)?));
        }
        match (&*name, &plain[..]) {
            ("date_add" | "adddate", [at, Ast::Interval(span)]) => return self.later(at, span, false, names),
            ("date_sub" | "subdate", [at, Ast::Interval(span)]) => return self.later(at, span, true, names),
            ("timestampdiff", [unit, from, to]) => {
                let bound =
                    vec![unit_name(&unit.to_string())?, self.expr(from, names)?, self.expr(to, names)?];
                return Ok(Expr::Call(Function::Between, bound));
            }
            ("timestampadd", [unit, count, at]) => {
                let bound =
                    vec![self.expr(at, names)?, self.expr(count, names)?, unit_name(&unit.to_string())?];
                return Ok(Expr::Call(Function::Later, bound));
            }
            (part, [at]) if interval::part(part, 0).is_some() => return self.part(part, at, names),
            _ => {}
        }
        let Some(function) = Function::from_name(&name) else {
            return Err(SqlError::not_supported(format_args!("function {}", name.to_uppercase())));
        };
        let (least, most) = function.arguments();
        if !(least..=most).contains(&plain.len()) {
            let text = format!("Incorrect parameter count in the call to native function '{name}'");
            return Err(SqlError::new(codes::WRONG_PARAMETER_COUNT, text));
        }
        let bound = plain.iter().map(|argument| self.expr(argument, names));
        let bound = bound.collect::<Result<Vec<Expr>, SqlError>>()?;
        let collation = match function.compares() {
            true => Some(self.collation_of(&bound, names)?.unwrap_or_default()),
            false => None,
        };
        Ok(Expr::Call(function, bound).collated(collation))
    }

    /// A time that is a span later, or earlier.
    fn later(
        &self,
        at: &Ast,
        span: &ast::Interval,
        earlier: bool,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let ast::Interval {
            value,
            leading_field: Some(field),
            leading_precision: None,
            last_field: None,
            fractional_seconds_precision: None,
        } = span
        else {
            return Err(SqlError::not_supported("such an INTERVAL"));
        };
        let count = self.expr(value, names)?;
        let count = if earlier { Expr::Unary(Unary::Negate, Box::new(count)) } else { count };
        let unit = unit_name(&field.to_string())?;
        Ok(Expr::Call(Function::Later, vec![self.expr(at, names)?, count, unit]))
    }

    fn part(&self, name: &str, at: &Ast, names: &Names<'_>) -> Result<Expr, SqlError> {
        let name = name.to_lowercase();
        match interval::part(&name, 0) {
            Some(_) => {
                Ok(Expr::Call(Function::Part, vec![constant(&Datum::Text(name)), self.expr(at, names)?]))
            }
            None => Err(SqlError::not_supported(format_args!("EXTRACT({} FROM …)", name.to_uppercase()))),
        }
    }

    /// An operator of two operands, with the collation by which it compares them.
    fn computed(&self, operator: Binary, sides: [Expr; 2], names: &Names<'_>) -> Result<Expr, SqlError> {
        let [left, right] = sides;
        let of_numbers = !operator.is_comparison() || is_number(&left) || is_number(&right);
        let sides = [left, right].map(|side| if of_numbers { as_number(side, names) } else { side });
        let collation = if operator.is_comparison() { self.collation_of(&sides, names)? } else { None };
        let [left, right] = sides;
        Ok(Expr::binary(operator, left, right).collated(collation))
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
        let compare =
            |operator, (a, b): &(Expr, Expr)| self.computed(operator, [a.clone(), b.clone()], names);
        let each = |operator, pairs: &[(Expr, Expr)]| {
            pairs.iter().map(|pair| compare(operator, pair)).collect::<Result<Vec<Expr>, SqlError>>()
        };
        let strict = match operator {
            Binary::Equal | Binary::NullSafeEqual => return each(operator, &pairs).map(Expr::All),
            Binary::NotEqual => return each(operator, &pairs).map(Expr::Any),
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
        Ok(Expr::Any(any))
    }

    /// What the session or the moment says.
    fn of_session(&self, name: &str, arguments: &[&Ast]) -> Result<Option<Expr>, SqlError> {
        let session = self.session;
        let digits = || -> Result<u8, SqlError> {
            match arguments {
                [] => Ok(0),
                [Ast::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, _), .. })] => {
                    let wrong = || {
                        SqlError::new(
                            codes::TOO_BIG_PRECISION,
                            format!("Too-big precision {digits} specified for '{name}'. Maximum is 6."),
                        )
                    };
                    digits.parse().ok().filter(|digits| *digits <= 6).ok_or_else(wrong)
                }
                _ => Err(SqlError::not_supported(format_args!("such arguments of {name}()"))),
            }
        };
        let value = match name {
            "now" | "current_timestamp" | "localtime" | "localtimestamp" | "utc_timestamp" | "sysdate" => {
                let unit = 10i64.pow(6 - u32::from(digits()?));
                self.volatile.set(true);
                let at = self.now.div_euclid(unit) * unit;
                return Ok(Some(Expr::Constant(Datum::DateTime(at), SqlType::DateTime(digits()?))));
            }
            _ if !arguments.is_empty() => return Ok(None),
            "curdate" | "current_date" | "utc_date" => Datum::Date(temporal::split(self.now).0),
            "unix_timestamp" => Datum::Int(self.now.div_euclid(1_000_000)),
            "database" | "schema" => {
                session.database.as_ref().map_or(Datum::Null, |name| Datum::Text(name.clone()))
            }
            "user" | "session_user" | "system_user" => Datum::Text(session.identity.said.plain()),
            "current_user" => Datum::Text(session.identity.account.plain()),
            "version" => VERSION.into(),
            "connection_id" => Datum::UInt(session.connection.into()),
            "last_insert_id" => Datum::UInt(session.last_insert_id),
            "row_count" => Datum::Int(session.row_count),
            "pi" => Datum::Double(std::f64::consts::PI),
            _ => return Ok(None),
        };
        self.volatile.set(true);
        Ok(Some(constant(&value)))
    }

    fn aggregate(
        &self,
        kind: AggregateKind,
        arguments: &[ast::FunctionArg],
        distinct: bool,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let Some(aggregates) = names.aggregates else {
            return Err(SqlError::new(codes::MISPLACED_AGGREGATE, "Invalid use of group function"));
        };
        let inner = Names { aggregates: None, ..*names };
        let argument = match arguments {
            [ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Wildcard)]
                if kind == AggregateKind::Count && !distinct =>
            {
                None
            }
            [ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(expr))] => Some(self.expr(expr, &inner)?),
            _ => return Err(SqlError::not_supported(format_args!("such arguments of {}()", kind.name()))),
        };
        if let Some(argument) = &argument
            && argument.is_constant()
            && reads_given(argument)
        {
            return Err(SqlError::not_supported("aggregates of an outer query"));
        }
        let collation = match &argument {
            Some(argument) => self.collation(inner.coercibility(argument)?),
            None => Collation::Binary,
        };
        let aggregate = Aggregate { kind, argument, distinct, collation };
        let mut aggregates = aggregates.borrow_mut();
        let index = aggregates.iter().position(|known| *known == aggregate).unwrap_or_else(|| {
            aggregates.push(aggregate);
            aggregates.len() - 1
        });
        let sql_type = aggregates[index].sql_type(&[]);
        Ok(Expr::Column(AGGREGATES + index, sql_type))
    }
}

fn operand_columns(count: usize) -> SqlError {
    SqlError::new(codes::OPERAND_COLUMNS, format!("Operand should contain {count} column(s)"))
}

/// The name of a unit of time, as functions take it.
fn unit_name(name: &str) -> Result<Expr, SqlError> {
    let name = name.to_lowercase();
    match Unit::from_name(&name) {
        Some(_) => Ok(constant(&Datum::Text(name))),
        None => Err(SqlError::not_supported(format_args!("INTERVAL … {}", name.to_uppercase()))),
    }
}

fn reads_given(expr: &Expr) -> bool {
    let mut reads = matches!(expr, Expr::Given(..));
    expr.each_child(&mut |child| reads |= reads_given(child));
    reads
}

/// A number as it is written: a whole one, an exact one, or, with an exponent, a float.
pub fn number(text: &str) -> Datum {
    let whole = text.parse::<i64>().map(Datum::Int).or_else(|_| text.parse().map(Datum::UInt)).ok();
    whole
        .or_else(|| Decimal::parse(text).map(Datum::Decimal))
        .unwrap_or_else(|| Datum::Double(text.parse::<f64>().unwrap_or(0.0).clamp(f64::MIN, f64::MAX)))
}

fn is_number(expr: &Expr) -> bool {
    expr.sql_type(&[]).is_number()
}

/// The same where a number is wanted.
fn as_number(expr: Expr, names: &Names<'_>) -> Expr {
    by_place(&expr, names).unwrap_or(expr)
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

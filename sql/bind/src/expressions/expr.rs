//! Expressions.

use std::sync::Arc;

use twofold_expr::{
    collation,
    error::{SqlError, codes},
    expression::{Binary, Conversion, Function, Unary, tree::Expr, typing},
    sql_mode::SqlMode,
    types::SqlType,
    value::Datum,
};
use twofold_sql_syntax::{
    ast::{self, Expr as Ast, Prefix, Side},
    in_list::unpacked,
    type_name::TypeName,
};

use super::{comparison::Construct, names::Names, subquery::Answer};
use crate::{Binder, constant, syntax_error};

impl Binder<'_> {
    /// Resolves an expression.
    pub(crate) fn expr(&self, expr: &Ast, names: &Names<'_>) -> Result<Expr, SqlError> {
        let bound = self.deeper(1, || self.operator(expr, names))?;
        self.count_nodes(
            if matches!(
                expr,
                Ast::Literal(_) | Ast::Placeholder(_) | Ast::UserVariable(_) | Ast::SystemVariable(_)
            ) || expr.word().is_some()
            {
                bound.size()
            } else {
                1
            },
        )?;
        self.note_column(expr, &bound, names);
        Ok(bound)
    }

    /// The operators that form long chains. The rest is kept out of this function to keep its stack frame small.
    fn operator(&self, expr: &Ast, names: &Names<'_>) -> Result<Expr, SqlError> {
        let bind = |expr: &Ast| self.expr(expr, names);
        let unary = |operator: Unary, expr: &Ast| bind(expr).map(|operand| unary(operator, operand, names));
        match expr {
            Ast::Nested(inner) | Ast::Unary(Prefix::Plus, inner) => bind(inner),
            Ast::Literal(text @ ast::Literal::National(_)) => self.prefixed("_utf8mb3", text),
            Ast::Literal(value) => self.value(value),
            Ast::Placeholder(index) => Ok(names.widened_in_anchor(self.placeholder(*index, false))),
            Ast::Name(name) if let Some(column) = name.single() => self.column_reference(&[], column, names),
            Ast::Name(name) => self.column_reference(&name.parts()[..name.0.len() - 1], name.last(), names),
            Ast::All(parts) => self.chain(parts, true, names),
            Ast::Any(parts) => self.chain(parts, false, names),
            Ast::Binary(left, operator, right) => match (&**left, *operator, &**right) {
                (Ast::Row(a), _, Ast::Row(b)) => self.rows(*operator, a, b, names),
                (Ast::Row(row), _, Ast::Subquery(query)) => self.row_comparison(*operator, row, query, names),
                (Ast::Subquery(query), _, Ast::Row(row)) => {
                    self.row_comparison(operator.mirrored(), row, query, names)
                }
                (at, Binary::Add | Binary::Subtract, Ast::Interval(span)) => {
                    self.later(at, span, *operator == Binary::Subtract, names)
                }
                (Ast::Interval(span), Binary::Add, at) => self.later(at, span, false, names),
                _ => self.computed(*operator, [bind(left)?, bind(right)?], names),
            },
            Ast::Unary(Prefix::Minus, of) => unary(Unary::Negate, of),
            Ast::Unary(Prefix::Not, of) => unary(Unary::Not, of),
            Ast::Unary(Prefix::BitNot, of) => unary(Unary::BitNot, of),
            Ast::Is { of, truth, negated } => {
                let test =
                    truth.map_or(Unary::IsNull, |truth| if truth { Unary::IsTrue } else { Unary::IsFalse });
                unary(test, of).map(|test| test.negated(*negated))
            }
            other => self.construct(other, names),
        }
    }

    #[inline(never)]
    fn construct(&self, expr: &Ast, names: &Names<'_>) -> Result<Expr, SqlError> {
        let bind = |expr: &Ast| self.expr(expr, names);
        let call = |function: Function, arguments: &[&Ast]| self.call_with(function, arguments, names);
        match expr {
            Ast::UserVariable(name) => self
                .selected_into(name, names)
                .map_or_else(|| Ok(names.widened_in_anchor(self.user_variable(name)?)), Ok),
            Ast::SystemVariable(name) => self.variable(name),
            Ast::Assign(name, value) => self.assignment(name, value, names),
            Ast::InList { of, list, negated } if let Ast::Row(row) = &**of => {
                let equal = |item: &Ast| match item {
                    Ast::Row(other) => self.rows(Binary::Equal, row, other, names),
                    _ => Err(operand_columns(row.len())),
                };
                let any: Result<Vec<Expr>, SqlError> = list.iter().map(equal).collect();
                Ok(Expr::any(any?).negated(*negated))
            }
            Ast::InList { of, list, negated } => {
                let (of, mut items) = (bind(of)?, Vec::with_capacity(list.len()));
                for item in list {
                    match item {
                        Ast::Packed(text) => unpacked(text)?
                            .iter()
                            .try_for_each(|item| bind(item).map(|item| items.push(item)))?,
                        _ => items.push(bind(item)?),
                    }
                }
                Ok(self.in_list(of, items, names)?.negated(*negated))
            }
            Ast::Between { of, bounds: [low, high], negated } => {
                Ok(self.between(bind(of)?, [bind(low)?, bind(high)?], names)?.negated(*negated))
            }
            Ast::Like { of, pattern, escape, negated } => {
                let escape = escape.as_deref().map(bind).transpose()?;
                Ok(self.like([bind(of)?, bind(pattern)?], escape, names)?.negated(*negated))
            }
            Ast::Regexp { of, pattern, negated } => {
                Ok(call(Function::Regexp, &[of, pattern])?.negated(*negated))
            }
            Ast::MemberOf(value, array) => call(Function::MemberOf, &[value, array]),
            Ast::JsonPath { of, path, unquotes } => {
                let part = call(Function::JsonExtract, &[of, path])?;
                if *unquotes { self.unquoted(part, names) } else { Ok(part) }
            }
            Ast::Case(case) => self.case(case, Construct::Case, names),
            Ast::Cast(of, to, charset) => self.cast(of, to, charset.as_deref(), names),
            Ast::ArrayCast(document, element) => self.array_cast(document, element.cast_type()?, names),
            Ast::Recode(of, charset) => self.recoded(bind(of)?, &charset.to_lowercase(), names),
            Ast::Trim { of, side, removed } => {
                let (of_spaces, of_text) = match side {
                    None | Some(Side::Both) => (Function::Trim, Function::Strip),
                    Some(Side::Leading) => (Function::LTrim, Function::StripStart),
                    Some(Side::Trailing) => (Function::RTrim, Function::StripEnd),
                };
                removed.as_ref().map_or_else(|| call(of_spaces, &[of]), |text| call(of_text, &[of, text]))
            }
            Ast::Introduced(charset, value) => self.prefixed(charset, value),
            Ast::Collate(of, collation) => {
                let collation = self.session.collation_for_cluster(collation::by_name(collation)?);
                Ok(bind(of)?.into_string().collated_by(Some(collation)))
            }
            Ast::Temporal(of, text) => self.temporal_literal(*of, text),
            Ast::Extract(unit, of) => self.part(Function::SignedPart, unit, of, names),
            Ast::Call(function) => self.function(function, names),
            Ast::JsonValue(call) => self.json_value(call, names),
            Ast::Match { columns, text, mode } => self.match_against(columns, text, *mode, names),
            Ast::Subquery(query) => self.subquery(query, names, Answer::Value, None),
            Ast::Exists(query) => self.subquery(query, names, Answer::Exists, None),
            Ast::InQuery { of, query, negated } => {
                Ok(self.quantified(of, Binary::Equal, false, query, names)?.negated(*negated))
            }
            Ast::Quantified { of, operator, is_all, query } => {
                self.quantified(of, *operator, *is_all, query, names)
            }
            Ast::Row(_) => Err(SqlError::not_supported("row values")),
            Ast::Interval(_) => {
                Err(syntax_error("an INTERVAL must be added to or subtracted from a date or time"))
            }
            _ => Err(syntax_error("only COUNT() takes * as its argument")),
        }
    }

    fn cast(
        &self,
        of: &Ast,
        to: &TypeName,
        charset: Option<&str>,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let operand = self.expr(of, names)?;
        if to.is("json") {
            return Ok(self.cast_to_json(names.for_json(operand)));
        }
        if to.name == "year" {
            return self.call(
                Function::YearOf,
                vec![self.cast_operand(of, operand, SqlType::Year, names)?],
                names,
            );
        }
        let Some(charset) = charset.map(str::to_lowercase) else {
            let to = to.cast_type()?;
            let operand = if to.is_binary() { self.own_bytes(operand, names) } else { operand };
            let operand = if to.is_string() {
                names.string(operand)
            } else {
                self.cast_operand(of, operand, to, names)?
            };
            return Ok(Expr::Cast(Box::new(operand), to));
        };
        let text = self.recoded(operand, &charset, names)?;
        match to.cast_type()? {
            SqlType::Varchar(u32::MAX) => Ok(text),
            SqlType::Varchar(length) if text.bound_type().is_binary() => {
                Ok(Expr::Cast(Box::new(text), SqlType::Varbinary(length)))
            }
            to @ SqlType::Varchar(_) => self.recoded(Expr::Cast(Box::new(text), to), &charset, names),
            _ => Err(syntax_error("only CHAR can have a character set")),
        }
    }

    /// Resolves an expression that is used as a truth value.
    pub(crate) fn condition(&self, expr: &Ast, names: &Names<'_>) -> Result<Expr, SqlError> {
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

    pub(crate) fn case(
        &self,
        case: &ast::Case,
        construct: Construct,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let bind = |expr: &Ast| self.expr(expr, names);
        let (cases, otherwise) = (&case.branches, case.otherwise.as_ref());
        let operand = case.operand.as_ref().map(bind).transpose()?;
        let conditions = cases.iter().map(|(condition, _)| bind(condition)).collect::<Result<Vec<_>, _>>()?;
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
        let results = cases.iter().map(|(_, result)| result).chain(otherwise).map(bind);
        let mut results = self.alternatives(results.collect::<Result<_, _>>()?, names)?;
        let otherwise = otherwise.and_then(|_| results.pop()).map(Box::new);
        let cases = conditions.into_iter().zip(results).collect();
        Ok(Expr::Case(operand.map(Box::new), cases, otherwise).collated_by(collation))
    }

    /// AND or OR.
    fn chain(&self, parts: &[Ast], is_and: bool, names: &Names<'_>) -> Result<Expr, SqlError> {
        let mut bound = Vec::with_capacity(parts.len());
        for part in parts {
            match self.condition(part, names)? {
                Expr::All(list) if is_and => bound.extend(list),
                Expr::Any(list) if !is_and => bound.extend(Arc::unwrap_or_clone(list)),
                other => bound.push(other),
            }
        }
        Ok(if is_and { Expr::All(bound) } else { Expr::any(bound) })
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

//! Conversions to JSON, and the JSON functions that have their own syntax.

use twofold_expr::{
    aggregate::AggregateKind,
    error::SqlError,
    expression::{Conversion, Function, Unary, tree::Expr},
    group::aggregate::{Aggregate, Concat},
    kind::Kind,
    types::SqlType,
    value::Datum,
};
use twofold_proto::{format::ClusterVersion, limits::VALUE_BYTES_MAX, row::collation::Collation};
use twofold_sql_syntax::ast::{self, Expr as Ast, Fallback};

use super::{
    comparison::is_condition,
    names::Names,
    subquery::{Answer, Given, Subquery},
};
use crate::{Binder, constant, syntax_error};

/// The result type of JSON_VALUE without RETURNING.
const JSON_VALUE_TYPE: SqlType = SqlType::Varchar(512);

/// Whether a value of this type can be valid JSON, or a NULL in its place.
pub(super) fn can_be_document(of: SqlType) -> bool {
    of == SqlType::Null || of.is_string() && !matches!(of, SqlType::Enum(_))
}

/// An operand as a document, which is the argument at `index` of the named function. A string is parsed.
pub(crate) fn document(expr: Expr, index: usize, function: &str) -> Expr {
    if matches!(expr.bound_type(), SqlType::Json | SqlType::Null) {
        return expr;
    }
    let place = [Datum::Int(index as i64 + 1), function.into()];
    Expr::Call(Function::JsonOfText, [expr].into_iter().chain(place.iter().map(constant)).collect())
}

impl Names<'_> {
    /// Prepares an operand for [`Binder::json_scalar`], which cannot tell a geometry, or the answer of EXISTS, ANY or ALL, by its form.
    pub(super) fn for_json(&self, expr: Expr) -> Expr {
        match self.is_truth_value(&expr) {
            true => [Unary::Not; 2].into_iter().fold(expr, |expr, not| Expr::Unary(not, Box::new(expr))),
            false => self.as_geojson(expr),
        }
    }

    /// Whether the expression is a subquery's answer, and a truth value.
    fn is_truth_value(&self, expr: &Expr) -> bool {
        let Some(frame) = self.frame else { return false };
        // MySQL replaces a subquery without tables by its expression.
        let of = |Subquery { answer, select, .. }: &Subquery| {
            matches!(answer, Answer::Exists | Answer::Set)
                || select.from.sources.is_empty()
                    && select.filter.is_none()
                    && is_condition(&select.output[0].expr)
        };
        match expr {
            Expr::Among(..) => true,
            Expr::Given(at, _) if let Some(Given::Subquery(subquery)) = frame.given.borrow().get(*at) => {
                of(subquery)
            }
            Expr::Column(at, _) if let Some(at) = at.checked_sub(frame.first_answer()) => {
                frame.applied.borrow().get(at).is_some_and(|applied| of(&applied.subquery))
            }
            _ => false,
        }
    }
}

/// GROUP_CONCAT without `group_concat_max_len`.
pub(crate) fn joined(item: Expr, separator: &[u8]) -> Aggregate {
    // A list that is cut, even at the start of a character, is still too long for the function that reads it.
    let max_bytes = VALUE_BYTES_MAX + char::MAX.len_utf8();
    let concat = Concat { order: Vec::new(), separator: separator.to_vec(), max_bytes, parts: Vec::new() };
    Aggregate {
        kind: AggregateKind::GroupConcat,
        argument: Some(item),
        distinct: false,
        collation: Collation::Binary,
        concat: Some(concat.into()),
    }
}

impl Binder<'_> {
    /// Whether dates, times, binary strings and decimals keep their types in a document.
    pub(super) fn has_typed_json(&self) -> bool {
        self.session.cluster_version >= ClusterVersion::V25
    }

    /// An operand as a JSON value. A string becomes a JSON string.
    pub(crate) fn json_scalar(&self, expr: Expr) -> Expr {
        let from = expr.bound_type();
        let kind = match from {
            SqlType::Json | SqlType::Null => return expr,
            SqlType::Decimal { .. } if !self.has_typed_json() => {
                return expr.into_string().converted(Conversion::Declare(SqlType::Json));
            }
            SqlType::Decimal { .. } | SqlType::Bit(_) | SqlType::Timestamp(_) => from.kind() as i64,
            _ if is_condition(&expr) => Kind::Tiny as i64,
            // The codes of MySQL's column types, which are part of the JSON form of a binary string.
            SqlType::Blob(_) if !matches!(expr, Expr::Column(..)) => 252,
            SqlType::Blob(..=0xff) => 249,
            SqlType::Blob(0x1_0000..=0xff_ffff) => 250,
            SqlType::Blob(0x100_0000..) => 251,
            SqlType::Blob(_) => 252,
            SqlType::Binary(_) => 254,
            _ => 15,
        };
        // As strings, these have the digits or bytes of their types.
        let expr =
            if matches!(from, SqlType::Decimal { .. } | SqlType::Bit(_)) { expr.into_string() } else { expr };
        let is_unsigned = self.has_typed_json().then(|| constant(&from.is_unsigned().into()));
        Expr::Call(
            Function::JsonOfValue,
            [expr, constant(&Datum::Int(kind))].into_iter().chain(is_unsigned).collect(),
        )
    }

    /// A document as the string of a date, or else of a TIME.
    pub(super) fn json_temporal(&self, document: Expr, is_time: bool) -> Expr {
        let checked = match self.has_typed_json() {
            true => Expr::Call(Function::JsonTemporal, vec![document, constant(&is_time.into())]),
            false => document,
        };
        checked.converted(Conversion::JsonString)
    }

    /// `CAST(expr AS JSON)`.
    pub(crate) fn cast_to_json(&self, expr: Expr) -> Expr {
        match expr.bound_type() {
            SqlType::Enum(_) => self.json_scalar(expr),
            from if from.is_text() => document(expr, 0, "cast_as_json"),
            SqlType::Null => expr.converted(Conversion::Declare(SqlType::Json)),
            _ => self.json_scalar(expr),
        }
    }

    /// JSON_UNQUOTE.
    pub(crate) fn unquoted(&self, operand: Expr, names: &Names<'_>) -> Result<Expr, SqlError> {
        let function =
            if operand.bound_type() == SqlType::Json { Function::JsonText } else { Function::JsonUnquote };
        self.call(function, vec![operand], names)
    }

    /// JSON_VALUE. The parser has turned its clauses into arguments, with the type as a cast of NULL.
    pub(crate) fn json_value(&self, call: &ast::JsonValue, names: &Names<'_>) -> Result<Expr, SqlError> {
        let bind = |argument: &Ast| self.expr(argument, names);
        let to = match &call.returning {
            Some(to) if to.is("json") => SqlType::Json,
            Some(to) => to.cast_type()?,
            None => JSON_VALUE_TYPE,
        };
        let source = match bind(&call.document)? {
            // Invalid text passes through, for the ON ERROR clause.
            text if text.bound_type().is_text() && text.bound_type() != SqlType::Json => {
                crate::rewrite::json_text::input(text)
            }
            other => other,
        };
        let mut bound = vec![source, bind(&call.path)?, constant(&Datum::Text(to.to_string()))];
        // Each clause is two arguments: whether it is ERROR, and its default.
        let fails = |fails: bool| Expr::Constant(fails.into(), SqlType::Bool);
        for fallback in &call.fallbacks {
            bound.extend(match fallback {
                None => [Expr::NULL, Expr::NULL],
                Some(Fallback::Default(value)) => [fails(false), bind(value)?],
                Some(other) => [fails(*other == Fallback::Error), Expr::NULL],
            });
        }
        self.call(Function::JsonScalar, bound, names)
    }

    /// JSON_ARRAYAGG or JSON_OBJECTAGG: GROUP_CONCAT joins the texts of the items, and a function encloses them.
    pub(super) fn json_aggregate(
        &self,
        name: &str,
        call: &ast::Call,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let wrong = || syntax_error(format_args!("wrong arguments of {name}()"));
        let (enclose, count) = if name == "json_arrayagg" {
            (Function::JsonOfElements, 1)
        } else {
            (Function::JsonOfMembers, 2)
        };
        if call.arguments.len() != count || call.has_clauses() || call.is_distinct() {
            return Err(wrong());
        }
        let bind = |names: &Names<'_>| {
            let mut operands = call
                .arguments
                .iter()
                .map(|argument| self.expr(argument, names))
                .collect::<Result<Vec<Expr>, SqlError>>()?;
            let item = match enclose {
                Function::JsonOfMembers => self.call(Function::JsonMember, operands, names)?,
                _ => Expr::Call(
                    Function::JsonElement,
                    vec![self.json_scalar(names.for_json(operands.remove(0)))],
                ),
            };
            Ok(joined(item, b","))
        };
        let list = match &call.over {
            Some(over) => self.windowed(name, over, names, |names| {
                bind(names).map(crate::tree::WindowFunction::Aggregate)
            })?,
            None => self.aggregated(names, bind)?,
        };
        Ok(Expr::Call(enclose, vec![list]))
    }
}

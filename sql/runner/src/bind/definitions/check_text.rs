//! Prints the expressions of CHECK constraints and columns in MySQL's canonical form, which migration tools compare with their own.
//!
//! The text is stored in the catalog or in dumps, so it must parse to an expression with the same meaning.

use sqlparser::ast::{self, BinaryOperator as Op, Expr as Ast, UnaryOperator, Value};
use twofold_expr::{
    error::{SqlError, codes},
    expression::{Function, named_function::NamedFunction},
};

use super::view_text::ViewText;
use crate::parse::{
    parse_expression,
    search::{MatchMode, array_cast},
    text::quoted,
};

/// Functions that depend on the time, the session or chance, with the names that MySQL reports.
const DISALLOWED: [(&str, &str); 25] = [
    ("benchmark", "benchmark"),
    ("connection_id", "connection_id"),
    ("curdate", "curdate"),
    ("current_date", "curdate"),
    ("current_time", "curtime"),
    ("current_timestamp", "now"),
    ("current_user", "current_user"),
    ("curtime", "curtime"),
    ("database", "database"),
    ("found_rows", "found_rows"),
    ("get_lock", "get_lock"),
    ("last_insert_id", "last_insert_id"),
    ("localtime", "now"),
    ("localtimestamp", "now"),
    ("now", "now"),
    ("rand", "rand"),
    ("row_count", "row_count"),
    ("sleep", "sleep"),
    ("sysdate", "sysdate"),
    ("user", "user"),
    ("utc_date", "utc_date"),
    ("utc_time", "utc_time"),
    ("utc_timestamp", "utc_timestamp"),
    ("uuid", "uuid"),
    ("version", "version"),
];

/// Function names that MySQL prints as a synonym.
const SYNONYMS: [(&str, &str); 7] = [
    ("ceil", "ceiling"),
    ("character_length", "char_length"),
    ("lcase", "lower"),
    ("octet_length", "length"),
    ("power", "pow"),
    ("substring", "substr"),
    ("ucase", "upper"),
];

/// Functions whose first argument is a keyword, which the parser reads as a name.
const KEYWORD_FIRST: [&str; 3] = ["get_format", "timestampadd", "timestampdiff"];

/// The text of a condition, and the columns that it names.
pub(super) fn print(constraint: &str, condition: &Ast) -> Result<(String, Vec<String>), SqlError> {
    let mut printer = Printer::new(Some(constraint));
    let text = printer.value(condition)?;
    if !is_predicate(condition) {
        let text =
            format!("An expression of non-boolean type specified to a check constraint '{constraint}'.");
        return Err(SqlError::new(codes::CHECK_NOT_BOOLEAN, text));
    }
    Ok((text, printer.columns))
}

/// The canonical form of a column's expression; `None` if it has a part that cannot be printed.
pub(super) fn canonical(text: &str) -> Option<String> {
    let (_, expr) = parse_expression(text).ok()?;
    Printer::new(None).value(&expr).ok()
}

/// The text of an expression of the index with this name.
pub(super) fn print_value(name: &str, expr: &Ast) -> Result<String, SqlError> {
    Printer::new(Some(name)).value(expr)
}

pub(super) fn unnested(mut expr: &Ast) -> &Ast {
    while let Ast::Nested(inner) = expr {
        expr = inner;
    }
    expr
}

/// A comparison operator and its negation.
pub(in crate::bind) fn comparison(op: &Op) -> Option<[&'static str; 2]> {
    Some(match op {
        Op::Eq => ["=", "<>"],
        Op::NotEq => ["<>", "="],
        Op::Lt => ["<", ">="],
        Op::LtEq => ["<=", ">"],
        Op::Gt => [">", "<="],
        Op::GtEq => [">=", "<"],
        _ => return None,
    })
}

fn is_predicate(expr: &Ast) -> bool {
    match unnested(expr) {
        Ast::BinaryOp { op, .. } => {
            comparison(op).is_some() || matches!(op, Op::And | Op::Or | Op::Xor | Op::Spaceship)
        }
        Ast::UnaryOp { op, .. } => matches!(op, UnaryOperator::Not | UnaryOperator::BangNot),
        Ast::Value(value) => matches!(value.value, Value::Boolean(_)),
        Ast::Function(function) => {
            let name = function.name.to_string().to_lowercase();
            // Data nodes evaluate no named function, so such a constraint is refused for that reason.
            name == "isnull"
                || Function::from_name(&name).is_some_and(Function::is_predicate)
                || NamedFunction::find(&name).is_some()
        }
        Ast::IsNull(_) | Ast::IsNotNull(_) | Ast::IsUnknown(_) | Ast::IsNotUnknown(_) => true,
        Ast::IsTrue(_) | Ast::IsNotTrue(_) | Ast::IsFalse(_) | Ast::IsNotFalse(_) => true,
        Ast::InList { .. }
        | Ast::Between { .. }
        | Ast::Like { .. }
        | Ast::RLike { .. }
        | Ast::MemberOf(_) => true,
        Ast::Exists { .. } | Ast::InSubquery { .. } | Ast::AnyOp { .. } | Ast::AllOp { .. } => true,
        _ => false,
    }
}

pub(in crate::bind) fn string(text: &str) -> String {
    let escaped = text.replace('\\', "\\\\").replace('\'', "\\'");
    format!("'{}'", escaped.replace('\n', "\\n").replace('\r', "\\r").replace('\0', "\\0"))
}

fn not_if(negated: bool, text: String) -> String {
    if negated { format!("(not({text}))") } else { text }
}

/// Restores the clauses of JSON_VALUE, which the parser has turned into arguments.
fn json_value(document: &str, path: &str, returning: &str, clauses: &[String]) -> String {
    let mut text = format!("json_value({document}, {path}");
    if let Some(data_type) = returning.strip_prefix("cast(NULL as ").and_then(|rest| rest.strip_suffix(')')) {
        text += &format!(" returning {}", data_type.trim_end_matches(" charset utf8mb4"));
    }
    for (clause, event) in clauses.chunks_exact(2).zip(["empty", "error"]) {
        match (&*clause[0], &*clause[1]) {
            ("true", _) => text += &format!(" error on {event}"),
            (_, "NULL") => {}
            (_, default) => text += &format!(" default {default} on {event}"),
        }
    }
    text + ")"
}

pub(super) struct Printer<'a> {
    /// The name of the CHECK constraint; `None` for the expression of a column.
    constraint: Option<&'a str>,
    columns: Vec<String>,
    /// The view whose query is printed.
    pub view: Option<ViewText<'a>>,
}

impl<'a> Printer<'a> {
    fn new(constraint: Option<&'a str>) -> Printer<'a> {
        Printer { constraint, columns: Vec::new(), view: None }
    }

    pub fn of_view(view: ViewText<'a>) -> Printer<'a> {
        Printer { view: Some(view), ..Printer::new(None) }
    }

    pub fn list<'e>(&mut self, exprs: impl IntoIterator<Item = &'e Ast>) -> Result<String, SqlError> {
        Ok(exprs.into_iter().map(|expr| self.value(expr)).collect::<Result<Vec<_>, _>>()?.join(","))
    }

    /// Prints a truth value, or its negation. As in MySQL, NOT is moved into comparisons, AND and OR.
    pub fn condition(&mut self, expr: &Ast, negated: bool) -> Result<String, SqlError> {
        let not = |own: bool| if own != negated { "not " } else { "" };
        Ok(match unnested(expr) {
            Ast::UnaryOp { op: UnaryOperator::Not | UnaryOperator::BangNot, expr } => {
                self.condition(expr, !negated)?
            }
            Ast::BinaryOp { op: op @ (Op::And | Op::Or), .. } => self.chain(expr, op, negated)?,
            Ast::BinaryOp { left, op: Op::Xor, right } => {
                format!("({} xor {})", self.condition(left, negated)?, self.condition(right, false)?)
            }
            Ast::BinaryOp { left, op, right } if let Some(forms) = comparison(op) => {
                format!("({} {} {})", self.value(left)?, forms[usize::from(negated)], self.value(right)?)
            }
            Ast::IsNull(of) | Ast::IsUnknown(of) => format!("({} is {}null)", self.value(of)?, not(false)),
            Ast::IsNotNull(of) | Ast::IsNotUnknown(of) => {
                format!("({} is {}null)", self.value(of)?, not(true))
            }
            Ast::IsTrue(of) => format!("({} is {}true)", self.condition(of, false)?, not(false)),
            Ast::IsNotTrue(of) => format!("({} is {}true)", self.condition(of, false)?, not(true)),
            Ast::IsFalse(of) => format!("({} is {}false)", self.condition(of, false)?, not(false)),
            Ast::IsNotFalse(of) => format!("({} is {}false)", self.condition(of, false)?, not(true)),
            Ast::InList { expr, list, negated: own } if list.len() == 1 => {
                let op = if *own != negated { "<>" } else { "=" };
                format!("({} {op} {})", self.value(expr)?, self.list(list)?)
            }
            Ast::InList { expr, list, negated: own } => {
                format!("({} {}in ({}))", self.value(expr)?, not(*own), self.list(list)?)
            }
            Ast::Between { expr, negated: own, low, high } => {
                let (of, low, high) = (self.value(expr)?, self.value(low)?, self.value(high)?);
                format!("({of} {}between {low} and {high})", not(*own))
            }
            other => self.other_condition(other, negated)?,
        })
    }

    /// The predicates that have no negated form, and values that are used as truth values.
    fn other_condition(&mut self, expr: &Ast, negated: bool) -> Result<String, SqlError> {
        Ok(match expr {
            Ast::BinaryOp { left, op: Op::Spaceship, right } => {
                not_if(negated, format!("({} <=> {})", self.value(left)?, self.value(right)?))
            }
            Ast::Like { negated: own, expr, pattern, escape_char, .. } => {
                let mut text = format!("({} like {}", self.value(expr)?, self.value(pattern)?);
                if let Some(escape) = escape_char {
                    text += &format!(" escape {}", self.value(escape)?);
                }
                not_if(*own != negated, text + ")")
            }
            Ast::RLike { negated: own, expr, pattern, .. } => {
                not_if(*own != negated, format!("regexp_like({})", self.list([&**expr, pattern])?))
            }
            Ast::MemberOf(ast::MemberOf { value, array }) => {
                not_if(negated, format!("({} member of ({}))", self.value(value)?, self.value(array)?))
            }
            other
                if self.view.is_some()
                    && let Some(text) = self.subquery_test(other, negated, false)? =>
            {
                format!("({text})")
            }
            other if is_predicate(other) => not_if(negated, self.operand(other)?),
            other => format!("(0 {} {})", if negated { "=" } else { "<>" }, self.operand(other)?),
        })
    }

    /// Prints nested uses of AND, or of OR, as one list.
    fn chain(&mut self, expr: &Ast, operator: &Op, negated: bool) -> Result<String, SqlError> {
        let (mut pending, mut parts) = (vec![expr], Vec::new());
        while let Some(expr) = pending.pop() {
            match unnested(expr) {
                Ast::BinaryOp { left, op, right } if op == operator => pending.extend([&**right, left]),
                part => parts.push(self.condition(part, negated)?),
            }
        }
        Ok(format!("({})", parts.join(if (*operator == Op::And) != negated { " and " } else { " or " })))
    }

    pub fn value(&mut self, expr: &Ast) -> Result<String, SqlError> {
        if is_predicate(expr) { self.condition(expr, false) } else { self.operand(unnested(expr)) }
    }

    fn operand(&mut self, expr: &Ast) -> Result<String, SqlError> {
        Ok(match expr {
            _ if self.view.is_some()
                && let Some(text) = self.query_operand(expr)? =>
            {
                text
            }
            Ast::Identifier(name) => self.column(name, name)?,
            Ast::CompoundIdentifier(parts) if let [first, .., last] = &parts[..] => {
                self.column(first, last)?
            }
            Ast::Value(value) => match &value.value {
                Value::SingleQuotedString(text) | Value::DoubleQuotedString(text) => {
                    format!("_utf8mb4{}", string(text))
                }
                Value::NationalStringLiteral(text) => format!("_utf8mb3{}", string(text)),
                Value::HexStringLiteral(digits) if !digits.is_empty() => {
                    format!("0x{}", digits.to_lowercase())
                }
                _ if let Some(run) = crate::parse::in_list::unpacked(expr) => self.list(&run?)?,
                Value::Placeholder(_) => return Err(self.variable()),
                other => other.to_string(),
            },
            Ast::Prefixed { prefix, value } => match &**value {
                Ast::Value(value) if let Some(text) = value.value.clone().into_string() => {
                    match value.value {
                        Value::SingleQuotedString(_) | Value::DoubleQuotedString(_) => {
                            format!("{prefix}{}", string(&text))
                        }
                        _ => format!("{prefix} {value}"),
                    }
                }
                other => format!("{prefix} {other}"),
            },
            Ast::TypedString(typed) => format!("{}{}", typed.data_type, typed.value),
            Ast::Tuple(values) => format!("({})", self.list(values)?),
            Ast::UnaryOp { op: UnaryOperator::Plus, expr } => self.value(expr)?,
            Ast::UnaryOp { op, expr } => format!("{op}({})", self.value(expr)?),
            Ast::BinaryOp { left, op: Op::Arrow, right } => {
                format!("json_extract({})", self.list([&**left, right])?)
            }
            Ast::BinaryOp { left, op: Op::LongArrow, right } => {
                format!("json_unquote(json_extract({}))", self.list([&**left, right])?)
            }
            Ast::BinaryOp { left, op, right } => {
                format!("({} {op} {})", self.value(left)?, self.value(right)?)
            }
            other => self.construct(other)?,
        })
    }

    /// The rest of [`Printer::operand`], which keeps the stack frames of operator chains small.
    #[inline(never)]
    fn construct(&mut self, expr: &Ast) -> Result<String, SqlError> {
        let lower = |text: &dyn ToString| text.to_string().to_lowercase();
        Ok(match expr {
            Ast::Interval(ast::Interval { value, leading_field: Some(unit), .. }) => {
                format!("interval {} {}", self.value(value)?, lower(unit))
            }
            Ast::Collate { expr, collation } => {
                format!("({} collate {})", self.value(expr)?, lower(collation))
            }
            Ast::Case { operand, conditions, else_result, .. } => {
                let mut text = "(case ".to_owned();
                if let Some(operand) = operand {
                    text += &(self.value(operand)? + " ");
                }
                for case in conditions {
                    text +=
                        &format!("when {} then {} ", self.value(&case.condition)?, self.value(&case.result)?);
                }
                if let Some(result) = else_result {
                    text += &format!("else {} ", self.value(result)?);
                }
                text + "end)"
            }
            Ast::Cast { .. } if let Some((document, element)) = array_cast(expr) => {
                format!("cast({} as {} array)", self.value(document)?, lower(element))
            }
            Ast::Cast { expr, data_type, .. }
            | Ast::Convert { expr, data_type: Some(data_type), charset: None, .. } => {
                let charset =
                    if matches!(data_type, ast::DataType::Char(_)) { " charset utf8mb4" } else { "" };
                format!("cast({} as {}{charset})", self.value(expr)?, lower(data_type))
            }
            Ast::Convert { expr, data_type: Some(data_type), charset: Some(charset), .. } => {
                format!("cast({} as {} charset {})", self.value(expr)?, lower(data_type), lower(charset))
            }
            Ast::Convert { expr, charset: Some(charset), .. } => {
                format!("convert({} using {})", self.value(expr)?, lower(charset))
            }
            Ast::Position { expr, r#in } => format!("locate({})", self.list([&**expr, r#in])?),
            Ast::Extract { field, expr, .. } => {
                format!("extract({} from {})", lower(field), self.value(expr)?)
            }
            Ast::Substring { expr, substring_from, substring_for, .. } => {
                let arguments = [Some(&**expr), substring_from.as_deref(), substring_for.as_deref()];
                format!("substr({})", self.list(arguments.into_iter().flatten())?)
            }
            Ast::Trim { expr, trim_where: None, trim_what: None, .. } => {
                format!("trim({})", self.value(expr)?)
            }
            Ast::Trim { expr, trim_where, trim_what, .. } => {
                let side = trim_where.as_ref().map_or("both".into(), |side| lower(side));
                let what = trim_what.as_ref().map_or(Ok("_utf8mb4' '".into()), |what| self.value(what))?;
                format!("trim({side} {what} from {})", self.value(expr)?)
            }
            Ast::Function(function) => self.function(function)?,
            Ast::Subquery(_)
            | Ast::Exists { .. }
            | Ast::InSubquery { .. }
            | Ast::AnyOp { .. }
            | Ast::AllOp { .. } => {
                return Err(self.disallowed(codes::CHECK_SUBQUERY, "contains disallowed function"));
            }
            other => return Err(SqlError::not_supported(format_args!("{other} in a CHECK constraint"))),
        })
    }

    fn function(&mut self, function: &ast::Function) -> Result<String, SqlError> {
        let mut name = function.name.to_string().to_lowercase();
        if let Some((_, reported)) = DISALLOWED.iter().find(|(known, _)| *known == name) {
            if self.constraint.is_some() {
                let what = format!("contains disallowed function: {reported}");
                return Err(self.disallowed(codes::CHECK_NAMED_FUNCTION, &what));
            }
            name = (*reported).to_owned();
            if function.args == ast::FunctionArguments::None {
                return Ok(name + "()");
            }
        }
        let unsupported = || SqlError::not_supported(format_args!("{function} in a CHECK constraint"));
        let (ast::FunctionArguments::List(list), None) = (&function.args, &function.over) else {
            return Err(unsupported());
        };
        let mut arguments = Vec::new();
        for argument in &list.args {
            let ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(argument)) = argument else {
                return Err(unsupported());
            };
            let is_keyword = arguments.is_empty() && KEYWORD_FIRST.contains(&&*name);
            arguments.push(if is_keyword {
                argument.to_string().to_uppercase()
            } else {
                self.value(argument)?
            });
        }
        Ok(match (&*name, &arguments[..]) {
            ("isnull", [of]) => format!("({of} is null)"),
            ("json_value", [document, path, returning, clauses @ ..]) => {
                json_value(document, path, returning, clauses)
            }
            ("match", [text, columns @ ..]) if !columns.is_empty() => {
                let mode = match self.view.and_then(|view| view.parsed.mysql.match_mode(function)) {
                    Some(MatchMode::Natural) => "",
                    Some(MatchMode::Boolean) => " in boolean mode",
                    Some(MatchMode::Expanded) => " with query expansion",
                    None => return Err(SqlError::not_supported("MATCH in the definition of a table")),
                };
                format!("(match {} against ({text}{mode}))", columns.join(","))
            }
            ("date", [of]) => format!("cast({of} as date)"),
            ("mod", [left, right]) => format!("({left} % {right})"),
            _ => {
                let synonym = SYNONYMS.iter().find(|(known, _)| *known == name);
                format!("{}({})", synonym.map_or(&*name, |(_, printed)| printed), arguments.join(","))
            }
        })
    }

    /// Prints a possibly qualified name, given its first and last parts.
    fn column(&mut self, first: &ast::Ident, name: &ast::Ident) -> Result<String, SqlError> {
        if first.quote_style.is_none() && first.value.starts_with('@') {
            return Err(self.variable());
        }
        self.columns.push(name.value.clone());
        Ok(quoted(&name.value))
    }

    fn variable(&self) -> SqlError {
        self.disallowed(codes::CHECK_VARIABLE, "cannot refer to a user or system variable")
    }

    fn disallowed(&self, code: twofold_expr::error::Code, what: &str) -> SqlError {
        let name = self.constraint.unwrap_or_default();
        SqlError::new(code, format!("An expression of a check constraint '{name}' {what}."))
    }
}

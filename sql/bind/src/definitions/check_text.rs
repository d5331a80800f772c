//! Prints the expressions of CHECK constraints and columns in MySQL's canonical form, which migration tools compare with their own.
//!
//! The text is stored in the catalog or in dumps, so it must parse to an expression with the same meaning.

use twofold_expr::{
    error::{SqlError, codes},
    expression::{Binary, Function},
};
use twofold_sql_accounts::name::quoted;
use twofold_sql_syntax::{
    ast::{self, Expr as Ast, Fallback, Literal, MatchMode, Prefix, Side, string_literal},
    in_list::unpacked,
    parse_expression,
    type_name::TypeName,
};

use super::view_text::ViewText;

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

/// A comparison operator and its negation.
pub(super) fn comparison(operator: Binary) -> Option<[&'static str; 2]> {
    let negation = match operator {
        Binary::Equal => Binary::NotEqual,
        Binary::NotEqual => Binary::Equal,
        Binary::Less => Binary::GreaterOrEqual,
        Binary::LessOrEqual => Binary::Greater,
        Binary::Greater => Binary::LessOrEqual,
        Binary::GreaterOrEqual => Binary::Less,
        _ => return None,
    };
    Some([symbol(operator), symbol(negation)])
}

fn symbol(operator: Binary) -> &'static str {
    match operator {
        Binary::Add => "+",
        Binary::Subtract => "-",
        Binary::Multiply => "*",
        Binary::Divide => "/",
        Binary::IntegerDivide => "DIV",
        Binary::Remainder => "%",
        Binary::BitOr => "|",
        Binary::BitAnd => "&",
        Binary::BitXor => "^",
        Binary::ShiftLeft => "<<",
        Binary::ShiftRight => ">>",
        Binary::Equal => "=",
        Binary::NotEqual => "<>",
        Binary::Less => "<",
        Binary::LessOrEqual => "<=",
        Binary::Greater => ">",
        Binary::GreaterOrEqual => ">=",
        Binary::NullSafeEqual => "<=>",
        Binary::Xor => "xor",
    }
}

fn is_predicate(expr: &Ast) -> bool {
    match expr.unnested() {
        Ast::Binary(_, operator, _) => {
            comparison(*operator).is_some() || matches!(operator, Binary::Xor | Binary::NullSafeEqual)
        }
        Ast::Call(function) => {
            let name = function.name.to_string().to_lowercase();
            // Data nodes evaluate no newer function, so such a constraint is refused for that reason.
            name == "isnull"
                || Function::from_name(&name)
                    .is_some_and(|function| function.is_predicate() || function.is_newer())
        }
        Ast::Literal(Literal::Boolean(_))
        | Ast::Unary(Prefix::Not, _)
        | Ast::All(_)
        | Ast::Any(_)
        | Ast::Is { .. } => true,
        Ast::InList { .. }
        | Ast::Between { .. }
        | Ast::Like { .. }
        | Ast::Regexp { .. }
        | Ast::MemberOf(..) => true,
        Ast::Exists(_) | Ast::InQuery { .. } | Ast::Quantified { .. } => true,
        _ => false,
    }
}

fn not_if(negated: bool, text: String) -> String {
    if negated { format!("(not({text}))") } else { text }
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
        Ok(match expr.unnested() {
            Ast::Unary(Prefix::Not, of) => self.condition(of, !negated)?,
            chain @ (Ast::All(_) | Ast::Any(_)) => self.chain(chain, negated)?,
            Ast::Binary(left, Binary::Xor, right) => {
                format!("({} xor {})", self.condition(left, negated)?, self.condition(right, false)?)
            }
            Ast::Binary(left, operator, right) if let Some(forms) = comparison(*operator) => {
                format!("({} {} {})", self.value(left)?, forms[usize::from(negated)], self.value(right)?)
            }
            Ast::Is { of, truth: None, negated: own } => {
                format!("({} is {}null)", self.value(of)?, not(*own))
            }
            Ast::Is { of, truth: Some(truth), negated: own } => {
                format!("({} is {}{truth})", self.condition(of, false)?, not(*own))
            }
            Ast::InList { of, list, negated: own } if list.len() == 1 => {
                let operator = if *own != negated { "<>" } else { "=" };
                format!("({} {operator} {})", self.value(of)?, self.list(list)?)
            }
            Ast::InList { of, list, negated: own } => {
                format!("({} {}in ({}))", self.value(of)?, not(*own), self.list(list)?)
            }
            Ast::Between { of, bounds: [low, high], negated: own } => {
                let (of, low, high) = (self.value(of)?, self.value(low)?, self.value(high)?);
                format!("({of} {}between {low} and {high})", not(*own))
            }
            other => self.other_condition(other, negated)?,
        })
    }

    /// The predicates that have no negated form, and values that are used as truth values.
    fn other_condition(&mut self, expr: &Ast, negated: bool) -> Result<String, SqlError> {
        Ok(match expr {
            Ast::Like { of, pattern, escape, negated: own } => {
                let mut text = format!("({} like {}", self.value(of)?, self.value(pattern)?);
                if let Some(escape) = escape {
                    text += &format!(" escape {}", self.value(escape)?);
                }
                not_if(*own != negated, text + ")")
            }
            Ast::Regexp { of, pattern, negated: own } => {
                not_if(*own != negated, format!("regexp_like({})", self.list([&**of, pattern])?))
            }
            Ast::MemberOf(value, array) => {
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
    fn chain(&mut self, expr: &Ast, negated: bool) -> Result<String, SqlError> {
        let (mut pending, mut parts, is_all) = (vec![expr], Vec::new(), matches!(expr, Ast::All(_)));
        while let Some(expr) = pending.pop() {
            match (expr.unnested(), is_all) {
                (Ast::All(list), true) | (Ast::Any(list), false) => pending.extend(list.iter().rev()),
                (part, _) => parts.push(self.condition(part, negated)?),
            }
        }
        Ok(format!("({})", parts.join(if is_all != negated { " and " } else { " or " })))
    }

    pub fn value(&mut self, expr: &Ast) -> Result<String, SqlError> {
        if is_predicate(expr) { self.condition(expr, false) } else { self.operand(expr.unnested()) }
    }

    fn operand(&mut self, expr: &Ast) -> Result<String, SqlError> {
        Ok(match expr {
            _ if self.view.is_some()
                && let Some(text) = self.query_operand(expr)? =>
            {
                text
            }
            Ast::Unary(Prefix::Plus, of) => self.value(of)?,
            Ast::Unary(Prefix::Minus, of) => format!("-({})", self.value(of)?),
            Ast::Unary(Prefix::BitNot, of) => format!("~({})", self.value(of)?),
            Ast::Binary(left, operator, right) => {
                format!("({} {} {})", self.value(left)?, symbol(*operator), self.value(right)?)
            }
            other => self.construct(other)?,
        })
    }

    /// The rest of [`Printer::operand`], which keeps the stack frames of operator chains small.
    #[inline(never)]
    fn construct(&mut self, expr: &Ast) -> Result<String, SqlError> {
        Ok(match expr {
            Ast::Name(name) => {
                self.columns.push(name.last().to_owned());
                quoted(name.last())
            }
            Ast::Literal(literal) => match literal {
                Literal::Text(_) => format!("_utf8mb4{literal}"),
                Literal::National(_) => format!("_utf8mb3{literal}"),
                Literal::Hex(digits) | Literal::Bits(digits) if !digits.is_empty() => {
                    format!("0x{}", digits.to_lowercase())
                }
                Literal::Bits(_) => "b''".to_owned(),
                other => other.to_string(),
            },
            Ast::Introduced(charset, literal @ Literal::Text(_)) => format!("{charset}{literal}"),
            Ast::Introduced(charset, literal) => format!("{charset} {literal}"),
            Ast::Temporal(of, text) => of.keyword().to_owned() + &string_literal(text),
            Ast::Packed(text) => self.list(&unpacked(text)?)?,
            Ast::Placeholder(_) | Ast::UserVariable(_) | Ast::SystemVariable(_) | Ast::Assign(..) => {
                return Err(self.variable());
            }
            Ast::Row(values) => format!("({})", self.list(values)?),
            Ast::JsonPath { of, path, unquotes } => {
                let part = format!("json_extract({})", self.list([&**of, path])?);
                if *unquotes { format!("json_unquote({part})") } else { part }
            }
            Ast::Interval(ast::Interval { count, unit }) => format!("interval {} {unit}", self.value(count)?),
            Ast::Collate(of, collation) => {
                format!("({} collate {})", self.value(of)?, collation.to_lowercase())
            }
            Ast::Case(case) => {
                let mut text = "(case ".to_owned();
                if let Some(operand) = &case.operand {
                    text += &(self.value(operand)? + " ");
                }
                for (condition, result) in &case.branches {
                    text += &format!("when {} then {} ", self.value(condition)?, self.value(result)?);
                }
                if let Some(result) = &case.otherwise {
                    text += &format!("else {} ", self.value(result)?);
                }
                text + "end)"
            }
            Ast::ArrayCast(document, element) => {
                format!("cast({} as {element} array)", self.value(document)?)
            }
            Ast::Cast(of, to, None) => format!("cast({} as {})", self.value(of)?, self.cast_target(to)),
            Ast::Cast(of, to, Some(charset)) => {
                format!("cast({} as {to} charset {})", self.value(of)?, charset.to_lowercase())
            }
            Ast::Recode(of, charset) => {
                format!("convert({} using {})", self.value(of)?, charset.to_lowercase())
            }
            Ast::Extract(unit, of) => format!("extract({unit} from {})", self.value(of)?),
            Ast::Trim { of, side: None, removed: None } => format!("trim({})", self.value(of)?),
            Ast::Trim { of, side, removed } => {
                let side = match side {
                    None | Some(Side::Both) => "both",
                    Some(Side::Leading) => "leading",
                    Some(Side::Trailing) => "trailing",
                };
                let removed = removed.as_ref().map_or(Ok("_utf8mb4' '".into()), |text| self.value(text))?;
                format!("trim({side} {removed} from {})", self.value(of)?)
            }
            Ast::Call(call) => self.function(call)?,
            Ast::JsonValue(call) => self.json_value(call)?,
            Ast::Match { .. } if self.view.is_none() => {
                return Err(SqlError::not_supported("MATCH in the definition of a table"));
            }
            Ast::Match { columns, text, mode } => {
                let mode = match mode {
                    MatchMode::Natural => "",
                    MatchMode::Boolean => " in boolean mode",
                    MatchMode::Expanded => " with query expansion",
                };
                format!("(match {} against ({}{mode}))", self.list(columns)?, self.value(text)?)
            }
            Ast::Subquery(_) | Ast::Exists(_) | Ast::InQuery { .. } | Ast::Quantified { .. } => {
                return Err(self.disallowed(codes::CHECK_SUBQUERY, "contains disallowed function"));
            }
            _ => return Err(SqlError::not_supported("this expression in a CHECK constraint")),
        })
    }

    /// The type of a cast that names no character set.
    fn cast_target(&self, to: &TypeName) -> String {
        let charset = if to.name == "char" { " charset utf8mb4" } else { "" };
        self.view.and_then(|view| view.cast_target(to)).unwrap_or_else(|| format!("{to}{charset}"))
    }

    fn json_value(&mut self, call: &ast::JsonValue) -> Result<String, SqlError> {
        let mut text = format!("json_value({}, {}", self.value(&call.document)?, self.value(&call.path)?);
        if let Some(to) = &call.returning {
            text += &format!(" returning {}", self.cast_target(to).trim_end_matches(" charset utf8mb4"));
        }
        for (fallback, event) in call.fallbacks.iter().zip(["empty", "error"]) {
            match fallback {
                None | Some(Fallback::Null | Fallback::Default(Ast::Literal(Literal::Null))) => {}
                Some(Fallback::Error) => text += &format!(" error on {event}"),
                Some(Fallback::Default(value)) => {
                    text += &format!(" default {} on {event}", self.value(value)?)
                }
            }
        }
        Ok(text + ")")
    }

    fn function(&mut self, call: &ast::Call) -> Result<String, SqlError> {
        let mut name = call.name.to_string().to_lowercase();
        if let Some((_, reported)) = DISALLOWED.iter().find(|(known, _)| *known == name) {
            if self.constraint.is_some() {
                let what = format!("contains disallowed function: {reported}");
                return Err(self.disallowed(codes::CHECK_NAMED_FUNCTION, &what));
            }
            name = (*reported).to_owned();
        }
        if call.over.is_some() {
            return Err(SqlError::not_supported("a window function in a CHECK constraint"));
        }
        let mut arguments = Vec::new();
        for argument in &call.arguments {
            arguments.push(match argument.word() {
                Some(keyword) if arguments.is_empty() && KEYWORD_FIRST.contains(&&*name) => {
                    keyword.to_uppercase()
                }
                _ => self.value(argument)?,
            });
        }
        Ok(match (&*name, &arguments[..]) {
            ("isnull", [of]) => format!("({of} is null)"),
            ("date", [of]) => format!("cast({of} as date)"),
            ("mod", [left, right]) => format!("({left} % {right})"),
            _ => {
                let synonym = SYNONYMS.iter().find(|(known, _)| *known == name);
                format!("{}({})", synonym.map_or(&*name, |(_, printed)| printed), arguments.join(","))
            }
        })
    }

    fn variable(&self) -> SqlError {
        self.disallowed(codes::CHECK_VARIABLE, "cannot refer to a user or system variable")
    }

    fn disallowed(&self, code: twofold_expr::error::Code, what: &str) -> SqlError {
        let name = self.constraint.unwrap_or_default();
        SqlError::new(code, format!("An expression of a check constraint '{name}' {what}."))
    }
}

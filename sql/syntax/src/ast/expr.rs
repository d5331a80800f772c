//! Expressions.

use std::fmt;

use twofold_expr::expression::Binary;

use super::{Name, Query, SortKey};
use crate::type_name::TypeName;

/// An expression. Where a variant has `negated`, it means NOT before the keyword.
#[derive(Clone, PartialEq, Debug)]
pub enum Expr {
    /// A constant.
    Literal(Literal),
    /// A literal after the name of its character set, such as `_latin1`.
    Introduced(String, Literal),
    /// `DATE '…'` and the like.
    Temporal(TemporalType, String),
    /// `?`, with the number of placeholders before it.
    Placeholder(usize),
    /// A column, a label, a variable of a stored program, or a keyword such as DEFAULT.
    Name(Name),
    /// `@name`.
    UserVariable(String),
    /// `@@name`, with any scope before the name.
    SystemVariable(String),
    /// `@name := value`.
    Assign(String, Box<Expr>),
    /// `*` as an argument.
    Star,
    /// An expression in parentheses.
    Nested(Box<Expr>),
    /// A row of two or more values.
    Row(Vec<Expr>),
    /// `+`, `-`, `~` or NOT before an operand.
    Unary(Prefix, Box<Expr>),
    /// An arithmetic or comparison operator, or XOR.
    Binary(Box<Expr>, Binary, Box<Expr>),
    /// A chain of AND.
    All(Vec<Expr>),
    /// A chain of OR.
    Any(Vec<Expr>),
    /// IS TRUE, IS FALSE, or IS NULL for `None`.
    Is {
        /// The operand.
        of: Box<Expr>,
        /// The value that it is tested for.
        truth: Option<bool>,
        /// IS NOT.
        negated: bool,
    },
    /// IN with a list.
    InList {
        /// The operand.
        of: Box<Expr>,
        /// The values.
        list: Vec<Expr>,
        /// NOT IN.
        negated: bool,
    },
    /// The text of many literals in the list of IN. See [`unpacked`](crate::in_list::unpacked).
    Packed(String),
    /// IN with a query.
    InQuery {
        /// The operand.
        of: Box<Expr>,
        /// The query.
        query: Box<Query>,
        /// NOT IN.
        negated: bool,
    },
    /// A comparison with ANY, SOME or ALL.
    Quantified {
        /// The left operand.
        of: Box<Expr>,
        /// The comparison.
        operator: Binary,
        /// ALL.
        is_all: bool,
        /// The query.
        query: Box<Query>,
    },
    /// BETWEEN.
    Between {
        /// The operand.
        of: Box<Expr>,
        /// The lower and the upper bound.
        bounds: [Box<Expr>; 2],
        /// NOT BETWEEN.
        negated: bool,
    },
    /// LIKE.
    Like {
        /// The operand.
        of: Box<Expr>,
        /// The pattern.
        pattern: Box<Expr>,
        /// ESCAPE.
        escape: Option<Box<Expr>>,
        /// NOT LIKE.
        negated: bool,
    },
    /// REGEXP or RLIKE.
    Regexp {
        /// The operand.
        of: Box<Expr>,
        /// The pattern.
        pattern: Box<Expr>,
        /// NOT REGEXP.
        negated: bool,
    },
    /// `value MEMBER OF (array)`.
    MemberOf(Box<Expr>, Box<Expr>),
    /// `->` or `->>`.
    JsonPath {
        /// The column or variable.
        of: Box<Expr>,
        /// The path.
        path: Box<Expr>,
        /// `->>`.
        unquotes: bool,
    },
    /// CASE.
    Case(Box<Case>),
    /// CAST, or CONVERT with a type. A character set can follow the type.
    Cast(Box<Expr>, Box<TypeName>, Option<String>),
    /// `CAST(document AS type ARRAY)`.
    ArrayCast(Box<Expr>, Box<TypeName>),
    /// `CONVERT(value USING charset)`.
    Recode(Box<Expr>, String),
    /// COLLATE.
    Collate(Box<Expr>, String),
    /// INTERVAL.
    Interval(Interval),
    /// `EXTRACT(unit FROM value)`. The unit is in lower case.
    Extract(String, Box<Expr>),
    /// TRIM.
    Trim {
        /// The text.
        of: Box<Expr>,
        /// BOTH, LEADING or TRAILING.
        side: Option<Side>,
        /// The string to remove in place of spaces.
        removed: Option<Box<Expr>>,
    },
    /// A call of any other function.
    Call(Box<Call>),
    /// JSON_VALUE.
    JsonValue(Box<JsonValue>),
    /// MATCH … AGAINST.
    Match {
        /// The columns.
        columns: Vec<Expr>,
        /// The text to search for.
        text: Box<Expr>,
        /// How the text is read.
        mode: MatchMode,
    },
    /// A query as a value or a row.
    Subquery(Box<Query>),
    /// EXISTS.
    Exists(Box<Query>),
}

impl Expr {
    /// A call of a built-in function that another construct stands for.
    pub fn call(name: &str, arguments: Vec<Expr>) -> Expr {
        Expr::Call(Box::new(Call::new(Name::new(name), arguments)))
    }

    /// The expression without the parentheses around it.
    pub fn unnested(mut self: &Expr) -> &Expr {
        while let Expr::Nested(inner) = self {
            self = inner;
        }
        self
    }

    /// The expression without the parentheses around it and the plus signs before it.
    pub fn unwrapped(mut self: &Expr) -> &Expr {
        while let Expr::Nested(inner) | Expr::Unary(Prefix::Plus, inner) = self {
            self = inner;
        }
        self
    }

    /// The name that it consists of, if that has no qualifier.
    pub fn word(&self) -> Option<&str> {
        if let Expr::Name(name) = self { name.single() } else { None }
    }

    /// The text of the number that it consists of.
    pub fn number(&self) -> Option<&str> {
        if let Expr::Literal(Literal::Number(text)) = self { Some(text) } else { None }
    }

    /// Whether it is the keyword DEFAULT.
    pub fn is_default(&self) -> bool {
        matches!(self, Expr::Name(name) if name.is_keyword("default"))
    }
}

/// A constant.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Literal {
    /// NULL.
    Null,
    /// TRUE or FALSE.
    Boolean(bool),
    /// A number without a sign, as it is written.
    Number(String),
    /// A string.
    Text(String),
    /// `N'…'`.
    National(String),
    /// `X'…'` or `0x…`, as its digits.
    Hex(String),
    /// `B'…'` or `0b…`, as hexadecimal digits.
    Bits(String),
}

impl Literal {
    /// The characters of a string.
    pub fn text(&self) -> Option<&str> {
        if let Literal::Text(text) | Literal::National(text) = self { Some(text) } else { None }
    }
}

impl fmt::Display for Literal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Literal::Null => f.write_str("NULL"),
            Literal::Boolean(value) => value.fmt(f),
            Literal::Number(text) => f.write_str(text),
            Literal::Text(text) | Literal::National(text) => f.write_str(&string_literal(text)),
            Literal::Hex(digits) | Literal::Bits(digits) => write!(f, "X'{digits}'"),
        }
    }
}

/// A text in quotes, escaped as MySQL prints it in definitions.
pub fn string_literal(text: &str) -> String {
    let escaped = text.replace('\\', "\\\\").replace('\'', "\\'");
    format!("'{}'", escaped.replace('\n', "\\n").replace('\r', "\\r").replace('\0', "\\0"))
}

/// The keyword of a date or time literal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TemporalType {
    /// DATE.
    Date,
    /// TIME.
    Time,
    /// TIMESTAMP.
    Timestamp,
}

impl TemporalType {
    /// The keyword.
    pub fn keyword(self) -> &'static str {
        match self {
            TemporalType::Date => "DATE",
            TemporalType::Time => "TIME",
            TemporalType::Timestamp => "TIMESTAMP",
        }
    }
}

/// An operator before its only operand.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Prefix {
    /// `+`.
    Plus,
    /// `-`.
    Minus,
    /// `~`.
    BitNot,
    /// NOT or `!`.
    Not,
}

/// A CASE expression.
#[derive(Clone, PartialEq, Debug)]
pub struct Case {
    /// The value after CASE.
    pub operand: Option<Expr>,
    /// Each WHEN with its THEN.
    pub branches: Vec<(Expr, Expr)>,
    /// ELSE.
    pub otherwise: Option<Expr>,
}

/// `INTERVAL count unit`.
#[derive(Clone, PartialEq, Debug)]
pub struct Interval {
    /// The number of units.
    pub count: Box<Expr>,
    /// The unit in lower case. The binder checks it.
    pub unit: String,
}

/// The ends of a string that TRIM shortens.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side {
    /// BOTH.
    Both,
    /// LEADING.
    Leading,
    /// TRAILING.
    Trailing,
}

/// How MATCH reads its text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MatchMode {
    /// IN NATURAL LANGUAGE MODE.
    Natural,
    /// IN BOOLEAN MODE.
    Boolean,
    /// WITH QUERY EXPANSION.
    Expanded,
}

/// A call of a function. The binder checks which functions take which clauses.
#[derive(Clone, PartialEq, Debug)]
pub struct Call {
    /// The function.
    pub name: Name,
    /// True for DISTINCT, and false for ALL.
    pub distinct: Option<bool>,
    /// The arguments.
    pub arguments: Vec<Expr>,
    /// ORDER BY after the arguments.
    pub order_by: Vec<SortKey>,
    /// SEPARATOR.
    pub separator: Option<Literal>,
    /// RESPECT NULLS.
    pub respects_nulls: bool,
    /// OVER.
    pub over: Option<Over>,
}

impl Call {
    /// A call without clauses.
    pub fn new(name: Name, arguments: Vec<Expr>) -> Call {
        let order_by = Vec::new();
        Call { name, distinct: None, arguments, order_by, separator: None, respects_nulls: false, over: None }
    }

    /// Whether it has DISTINCT.
    pub fn is_distinct(&self) -> bool {
        self.distinct == Some(true)
    }

    /// Whether it has ORDER BY or SEPARATOR.
    pub fn has_clauses(&self) -> bool {
        !self.order_by.is_empty() || self.separator.is_some()
    }
}

/// The window after OVER.
#[derive(Clone, PartialEq, Debug)]
pub enum Over {
    /// The name of one in the WINDOW clause.
    Named(String),
    /// A definition.
    Window(Window),
}

/// The definition of a window.
#[derive(Clone, PartialEq, Debug)]
pub struct Window {
    /// The window that it extends.
    pub base: Option<String>,
    /// PARTITION BY.
    pub partition_by: Vec<Expr>,
    /// ORDER BY.
    pub order_by: Vec<SortKey>,
    /// ROWS or RANGE.
    pub frame: Option<Box<Frame>>,
}

/// The frame of a window.
#[derive(Clone, PartialEq, Debug)]
pub struct Frame {
    /// True for ROWS, and false for RANGE.
    pub counts_rows: bool,
    /// Its first row.
    pub start: Bound,
    /// Its last row.
    pub end: Bound,
}

/// An end of a frame. A distance of `None` is UNBOUNDED.
#[derive(Clone, PartialEq, Debug)]
pub enum Bound {
    /// PRECEDING.
    Preceding(Option<Expr>),
    /// CURRENT ROW.
    CurrentRow,
    /// FOLLOWING.
    Following(Option<Expr>),
}

/// A call of JSON_VALUE.
#[derive(Clone, PartialEq, Debug)]
pub struct JsonValue {
    /// The document.
    pub document: Expr,
    /// The path.
    pub path: Expr,
    /// RETURNING.
    pub returning: Option<TypeName>,
    /// ON EMPTY and ON ERROR.
    pub fallbacks: [Option<Fallback<Expr>>; 2],
}

/// The result if a JSON document has no suitable value.
#[derive(Clone, PartialEq, Debug)]
pub enum Fallback<T> {
    /// NULL.
    Null,
    /// ERROR.
    Error,
    /// DEFAULT.
    Default(T),
}

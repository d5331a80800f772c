//! The operands of expressions: literals, names, variables and CASE.

use sqlparser::ast::{
    self, BinaryOperator, DataType, Expr, Ident, TimezoneInfo, Value, ValueWithSpan,
    helpers::attached_token::AttachedToken,
};
use twofold_expr::{charset, error::SqlError};

use super::{Parse, Parser, call::function, lexer::Kind};
use crate::session::GTID_VARIABLES;

/// Functions that need no parentheses.
const NILADIC: [&str; 9] = [
    "CURRENT_DATE",
    "CURRENT_TIME",
    "CURRENT_TIMESTAMP",
    "CURRENT_USER",
    "LOCALTIME",
    "LOCALTIMESTAMP",
    "UTC_DATE",
    "UTC_TIME",
    "UTC_TIMESTAMP",
];

/// The reserved words that cannot name a column in an expression.
const NO_OPERANDS: [&str; 7] = ["NOT", "AND", "OR", "XOR", "SELECT", "FROM", "WHERE"];

/// The keywords of date and time literals, with their ODBC escapes.
const TEMPORAL: [(&str, &str, DataType); 3] = [
    ("DATE", "D", DataType::Date),
    ("TIME", "T", DataType::Time(None, TimezoneInfo::None)),
    ("TIMESTAMP", "TS", DataType::Timestamp(None, TimezoneInfo::None)),
];

/// Whether the word names the character set of the literal after it, as `_utf8mb4` does.
pub(super) fn is_introducer(word: &[u8]) -> bool {
    word.strip_prefix(b"_").is_some_and(charset::exists)
}

impl Parser<'_> {
    pub(super) fn operand(&mut self) -> Parse<Expr> {
        let kind = self.kind;
        match kind {
            Kind::Word if self.is_any(&["NULL", "TRUE", "FALSE"]) => self.literal().map(Expr::Value),
            Kind::Word if self.is_any(&NO_OPERANDS) => Err(self.wanted("an expression")),
            Kind::Word if self.take("CASE") => self.case(),
            Kind::Word | Kind::Qualified | Kind::QuotedName => self.named_operand(),
            Kind::UserVariable => {
                self.user_variable().and_then(|name| self.json_path(Expr::Identifier(name)))
            }
            Kind::SystemVariable => {
                let (span, mut name) = (self.span(), format!("@@{}", self.take_value()));
                while self.take(".") {
                    name.extend([".", &self.name_or_string()?]);
                }
                let variable = name.rsplit(['.', '@']).next().unwrap_or_default();
                self.parsed.reads_gtids |=
                    GTID_VARIABLES.iter().any(|known| known.eq_ignore_ascii_case(variable));
                Ok(Expr::Identifier(Ident::with_span(span, name)))
            }
            Kind::Sign if self.take("{") => self.odbc_escape(),
            _ => self.literal().map(Expr::Value),
        }
    }

    /// A number, string, placeholder, NULL, TRUE or FALSE. Adjacent strings are one.
    pub(super) fn literal(&mut self) -> Parse<ValueWithSpan> {
        let (kind, mut span) = (self.kind, self.span());
        let value = match kind {
            Kind::Number => Value::Number(self.take_value(), false),
            Kind::Hex => Value::HexStringLiteral(self.take_value()),
            // A bit literal carries hexadecimal digits too.
            Kind::Bits => Value::SingleQuotedByteStringLiteral(self.take_value()),
            Kind::String | Kind::NationalString => {
                let (first, mut text) = (self.token()[0], self.take_value());
                while self.is_string() {
                    span.end = self.span().end;
                    text += &self.take_value();
                }
                match first {
                    b'\'' => Value::SingleQuotedString(text),
                    b'"' => Value::DoubleQuotedString(text),
                    _ => Value::NationalStringLiteral(text),
                }
            }
            _ if self.take("?") => {
                self.parsed.placeholders.push(span.start);
                Value::Placeholder("?".to_owned())
            }
            _ if self.take("NULL") => Value::Null,
            _ if self.take("TRUE") => Value::Boolean(true),
            _ if self.take("FALSE") => Value::Boolean(false),
            _ => return Err(self.wanted("an expression")),
        };
        Ok(value.with_span(span))
    }

    /// `@name`, as a name that includes the sign.
    pub(super) fn user_variable(&mut self) -> Parse<Ident> {
        if self.kind != Kind::UserVariable {
            return Err(self.wanted("a user variable"));
        }
        let (span, name) = (self.span(), self.take_value());
        if name.is_empty() || name.starts_with('@') {
            return Err(SqlError::not_supported("a user variable whose name is empty or starts with @"));
        }
        let is_field =
            !self.field_variables.is_empty() && self.field_variables.contains(&name.to_lowercase());
        Ok(Ident { value: format!("@{name}"), quote_style: is_field.then_some('`'), span })
    }

    /// A column, a call, or a literal that begins with a word.
    fn named_operand(&mut self) -> Parse<Expr> {
        let (word, name) = (self.scanner, self.ident()?);
        match self.kind {
            Kind::Sign if self.is("(") => self.call(word, name),
            Kind::Sign if self.is(".") => {
                let mut parts = vec![name];
                parts.extend(
                    std::iter::from_fn(|| self.take(".").then(|| self.ident())).collect::<Parse<Vec<_>>>()?,
                );
                match self.is("(") {
                    true => self.ordinary_call(parts.into()),
                    false => self.json_path(Expr::CompoundIdentifier(parts)),
                }
            }
            Kind::String
                if let Some((.., data_type)) = TEMPORAL.iter().find(|(keyword, ..)| word.is(keyword)) =>
            {
                self.temporal_literal(data_type.clone())
            }
            Kind::String | Kind::Hex | Kind::Bits
                if word.kind == Kind::Word && is_introducer(word.token()) =>
            {
                Ok(Expr::Prefixed { prefix: name, value: Box::new(Expr::Value(self.literal()?)) })
            }
            _ if word.is_any(&NILADIC) => {
                Ok(Expr::Function(function(name.into(), ast::FunctionArguments::None)))
            }
            Kind::Word | Kind::Qualified | Kind::QuotedName if word.is("MATCH") && self.has_against() => {
                self.match_against(name)
            }
            _ => self.json_path(Expr::Identifier(name)),
        }
    }

    /// Whether AGAINST follows a list of columns.
    fn has_against(&self) -> bool {
        let mut list = self.tokens().take_while(|token| token.is_name() || token.is_any(&[",", "."]));
        list.any(|token| token.is("AGAINST ("))
    }

    /// `[-> path | ->> path]` after a column.
    fn json_path(&mut self, column: Expr) -> Parse<Expr> {
        match self.choose(&[("->", BinaryOperator::Arrow), ("->>", BinaryOperator::LongArrow)]) {
            Some(op) => Ok(Expr::BinaryOp {
                left: Box::new(column),
                op,
                right: Box::new(Expr::Value(self.literal()?)),
            }),
            None => Ok(column),
        }
    }

    fn temporal_literal(&mut self, data_type: DataType) -> Parse<Expr> {
        let value = ValueWithSpan { span: self.span(), value: Value::SingleQuotedString(self.string()?) };
        Ok(Expr::TypedString(ast::TypedString { data_type, value, uses_odbc_syntax: false }))
    }

    /// The rest of `{word expression}`, which ODBC and JDBC drivers pass on. The word matters only before a date or time.
    fn odbc_escape(&mut self) -> Parse<Expr> {
        let word = self.scanner;
        self.name()?;
        let inner = match TEMPORAL.iter().find(|(_, escape, _)| word.is(escape) && self.is_string()) {
            Some((.., data_type)) => {
                let literal = self.temporal_literal(data_type.clone())?;
                self.expr_after(literal)?
            }
            None => self.expr_or_query()?,
        };
        self.expect("}").map(|()| Expr::Nested(Box::new(inner)))
    }

    /// The rest of `CASE [value] WHEN … THEN … [ELSE …] END`.
    fn case(&mut self) -> Parse<Expr> {
        let operand = if self.is("WHEN") { None } else { Some(self.boxed_expr()?) };
        let mut conditions = Vec::new();
        self.expect("WHEN")?;
        while conditions.is_empty() || self.take("WHEN") {
            let condition = self.expr()?;
            self.expect("THEN")?;
            conditions.push(ast::CaseWhen { condition, result: self.expr()? });
        }
        let else_result = self.after("ELSE", Self::boxed_expr)?;
        self.expect("END")?;
        let (case_token, end_token) = (AttachedToken::empty(), AttachedToken::empty());
        Ok(Expr::Case { case_token, end_token, operand, conditions, else_result })
    }
}

//! The labels that MySQL gives to selected expressions without an alias.

use sqlparser::ast::{Expr, UnaryOperator, Value};

use super::{Scanner, lexer::Kind};

/// The length of a generated label, in bytes.
const LABEL_MAX: usize = 255;

/// The label of an expression with this source text. Columns and literals name themselves, whatever parentheses surround them.
pub(super) fn label(expr: &Expr, source: &str) -> String {
    match expr {
        Expr::Nested(inner)
        | Expr::UnaryOp { op: UnaryOperator::Plus, expr: inner }
        | Expr::Prefixed { value: inner, .. } => label(inner, source),
        Expr::Identifier(name) if name.quote_style.is_some() || !name.value.starts_with('@') => {
            name.value.clone()
        }
        Expr::CompoundIdentifier(parts) => parts.last().map(|name| name.value.clone()).unwrap_or_default(),
        Expr::Value(literal) => match &literal.value {
            Value::Null => "NULL".to_owned(),
            Value::Number(text, _) | Value::Placeholder(text) => shortened(text),
            Value::SingleQuotedString(text)
            | Value::DoubleQuotedString(text)
            | Value::NationalStringLiteral(text) => {
                let first = first_string(source);
                shortened(first.as_ref().unwrap_or(text).trim_start_matches(|character| character <= ' '))
            }
            _ => source.to_owned(),
        },
        _ => source.to_owned(),
    }
}

/// Adjacent strings are named after the first.
fn first_string(source: &str) -> Option<String> {
    let mut tokens = Scanner::of(source).tokens();
    tokens.find(|token| matches!(token.kind, Kind::String | Kind::NationalString)).map(|token| token.value())
}

/// Labels are utf8mb3.
pub(super) fn shortened(text: &str) -> String {
    let text = &text[..text.floor_char_boundary(LABEL_MAX)];
    if text.is_ascii() { text.to_owned() } else { text.replace(|character| character > '\u{ffff}', "?") }
}

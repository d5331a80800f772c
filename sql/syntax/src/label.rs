//! The labels that MySQL gives to selected expressions without an alias.

use super::{
    Scanner,
    ast::{Expr, Literal},
    lexer::Kind,
};

/// The length of a generated label, in bytes.
const LABEL_MAX: usize = 255;

/// The label of an expression with this source text. Columns and literals name themselves, whatever parentheses surround them.
pub(super) fn label(expr: &Expr, source: &str) -> String {
    match expr.unwrapped() {
        Expr::Name(name) => name.last().to_owned(),
        Expr::Placeholder(_) => "?".to_owned(),
        Expr::Literal(Literal::Null) => "NULL".to_owned(),
        Expr::Literal(Literal::Number(text)) => shortened(text),
        Expr::Literal(literal) | Expr::Introduced(_, literal) if let Some(text) = literal.text() => {
            let first = first_string(source);
            shortened(first.as_deref().unwrap_or(text).trim_start_matches(|character| character <= ' '))
        }
        _ => shortened(source),
    }
}

/// Adjacent strings are named after the first.
fn first_string(source: &str) -> Option<String> {
    let mut tokens = Scanner::of(source).tokens();
    tokens.find(|token| matches!(token.kind, Kind::String | Kind::NationalString)).map(|token| token.value())
}

/// Labels are utf8mb3.
fn shortened(text: &str) -> String {
    let text = &text[..text.floor_char_boundary(LABEL_MAX)];
    if text.is_ascii() { text.to_owned() } else { text.replace(|character| character > '\u{ffff}', "?") }
}

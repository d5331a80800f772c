//! The labels that MySQL gives to selected expressions without an alias.

use sqlparser::{
    ast::{Expr, UnaryOperator, Value},
    keywords::Keyword,
    tokenizer::{Location, Token, TokenWithSpan},
};

use super::{
    lexer::{keyword, tokenize},
    offsets,
};

/// The length of a generated label, in bytes.
const LABEL_MAX: usize = 255;

/// For each SELECT of a statement, its location and the source text of its items.
pub(super) fn select_lists(text: &str, tokens: &[TokenWithSpan]) -> Vec<(Location, Vec<String>)> {
    let mut offset = offsets(text);
    let selects = tokens.iter().enumerate().filter(|(_, token)| keyword(&token.token) == Keyword::SELECT);
    let list = |(at, select): (usize, &TokenWithSpan)| {
        offset(select.span.start);
        (select.span.start, items(text, &tokens[at + 1..], offset.clone()))
    };
    selects.map(list).collect()
}

fn items(text: &str, tokens: &[TokenWithSpan], mut offset: impl FnMut(Location) -> usize) -> Vec<String> {
    use Keyword::*;
    const MODIFIERS: [Keyword; 10] = [
        ALL,
        DISTINCT,
        DISTINCTROW,
        HIGH_PRIORITY,
        STRAIGHT_JOIN,
        SQL_SMALL_RESULT,
        SQL_BIG_RESULT,
        SQL_BUFFER_RESULT,
        SQL_NO_CACHE,
        SQL_CALC_FOUND_ROWS,
    ];
    const ENDS: [Keyword; 13] =
        [FROM, WHERE, LIMIT, ORDER, FOR, UNION, EXCEPT, INTERSECT, GROUP, HAVING, WINDOW, INTO, ON];
    let (mut ranges, mut current, mut depth) = (Vec::new(), None, 0);
    for token in tokens.iter().skip_while(|token| MODIFIERS.contains(&keyword(&token.token))) {
        match &token.token {
            Token::Comma if depth == 0 => {
                ranges.extend(current.take());
                continue;
            }
            end if depth == 0 && (*end == Token::RParen || ENDS.contains(&keyword(end))) => break,
            Token::LParen => depth += 1,
            Token::RParen => depth -= 1,
            _ => {}
        }
        let start = offset(token.span.start);
        current.get_or_insert(start..start).end = offset(token.span.end);
    }
    ranges.into_iter().chain(current).map(|range| shortened(&text[range])).collect()
}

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
    tokenize(source).ok()?.into_iter().find_map(|token| match token.token {
        Token::SingleQuotedString(text)
        | Token::DoubleQuotedString(text)
        | Token::NationalStringLiteral(text) => Some(text),
        _ => None,
    })
}

/// Labels are utf8mb3.
fn shortened(text: &str) -> String {
    text[..text.floor_char_boundary(LABEL_MAX)].replace(|character| character > '\u{ffff}', "?")
}

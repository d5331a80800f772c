//! The parts of column and index definitions that `sqlparser` lacks.

use sqlparser::{
    ast::{self, ColumnOption},
    keywords::Keyword,
    parser::Parser,
    tokenizer::{Token, TokenWithSpan},
};

use super::{
    grammar::CONCATENATE,
    lexer::{is_word, keyword, tokenize},
    offsets,
};
use crate::error::SqlError;

/// Words that continue the name of a type, as in `NATIONAL VARCHAR` or `INT ZEROFILL`.
const TYPE_WORDS: [&str; 8] =
    ["unsigned", "signed", "zerofill", "char", "character", "varchar", "varbinary", "varying"];

/// Replaces the expression in `DEFAULT (…)` and `AS (…)` by a string that holds its text, which is what the catalog stores.
/// Drops VISIBLE, which is the default.
pub(super) fn quote_expressions(text: &str, tokens: &mut Vec<TokenWithSpan>) -> Result<(), SqlError> {
    let is_alter = tokens.first().is_some_and(|first| keyword(&first.token) == Keyword::ALTER);
    let mut rest = std::mem::take(tokens).into_iter();
    let (mut depth, mut offset) = (0usize, offsets(text));
    while let Some(token) = rest.next() {
        let (word, ahead) = (keyword(&token.token), rest.as_slice());
        let follows_list = tokens.last().is_some_and(|last| last.token == Token::RParen);
        if follows_list && is_word(&token.token, "visible") && depth <= 1 {
            continue;
        }
        depth = (depth + usize::from(token.token == Token::LParen))
            .saturating_sub((token.token == Token::RParen).into());
        tokens.push(token);
        if matches!(word, Keyword::SELECT | Keyword::WITH) {
            break;
        }
        let is_in_column = depth == 1 || depth == 0 && is_alter;
        if !is_in_column
            || !matches!(word, Keyword::DEFAULT | Keyword::AS)
            || ahead.first().is_none_or(|next| next.token != Token::LParen)
        {
            continue;
        }
        let Some(close @ 2..) = closing(ahead) else { break };
        let inner = &ahead[1..close];
        if inner.iter().any(|token| token.token == CONCATENATE) {
            return Err(SqlError::not_supported(
                "|| in a column's expression under PIPES_AS_CONCAT: use CONCAT()",
            ));
        }
        let source = &text[offset(inner[0].span.start)..offset(inner[close - 2].span.end)];
        let quoted = TokenWithSpan::new(Token::SingleQuotedString(source.to_owned()), inner[0].span);
        tokens.extend([ahead[0].clone(), quoted, ahead[close].clone()]);
        rest.nth(close);
    }
    tokens.extend(rest);
    Ok(())
}

/// The position of the parenthesis that closes the first token.
fn closing(tokens: &[TokenWithSpan]) -> Option<usize> {
    let mut depth = 0;
    tokens.iter().position(|token| {
        depth += i32::from(token.token == Token::LParen) - i32::from(token.token == Token::RParen);
        depth == 0
    })
}

/// The text of an expression that [`quote_expressions`] has replaced.
pub(crate) fn expression_text(expr: &ast::Expr) -> Option<&str> {
    match expr {
        ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::SingleQuotedString(text), .. }) => {
            Some(text)
        }
        _ => None,
    }
}

/// Whether the text of an expression has a user or system variable.
pub(crate) fn has_variable(text: &str) -> bool {
    let is_variable = |token: &TokenWithSpan| matches!(&token.token, Token::Word(word) if word.quote_style.is_none() && word.value.starts_with('@'));
    tokenize(text).is_ok_and(|tokens| tokens.iter().any(is_variable))
}

/// Reads the rest of a type that `sqlparser` has read only in part. It comes back as the column's first option.
pub(super) fn type_suffix(parser: &mut Parser<'_>) -> Option<ColumnOption> {
    let mut tokens = Vec::new();
    loop {
        let length = match parser.peek_tokens_ref::<5>().map(|token| &token.token) {
            [Token::LParen, Token::Number(..), Token::RParen, ..] => 3,
            [Token::LParen, Token::Number(..), Token::Comma, Token::Number(..), Token::RParen] => 5,
            [word, next, ..]
                if TYPE_WORDS.iter().any(|name| is_word(word, name)) && keyword(next) != Keyword::SET =>
            {
                1
            }
            _ => return (!tokens.is_empty()).then_some(ColumnOption::DialectSpecific(tokens)),
        };
        tokens.extend((0..length).map(|_| parser.next_token().token));
    }
}

/// The tokens of an option that [`type_suffix`] has read.
pub(crate) fn as_type_suffix(option: &ColumnOption) -> Option<&[Token]> {
    let ColumnOption::DialectSpecific(tokens) = option else { return None };
    let first = tokens.first()?;
    (*first == Token::LParen || TYPE_WORDS.iter().any(|name| is_word(first, name))).then_some(tokens)
}

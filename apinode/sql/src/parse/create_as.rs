//! CREATE TABLE … SELECT and CREATE TABLE … LIKE.

use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::{Parsed, Syntax, lexer::is_word, offsets, parse_in, syntax_error};
use crate::{error::SqlError, sql_mode::SqlMode};

/// CREATE TABLE … SELECT, as two statements.
#[derive(Clone, PartialEq, Debug)]
pub struct CreateAs {
    /// The CREATE TABLE without its query.
    pub create: Parsed,
    /// The query.
    pub query: Parsed,
    /// The query's text.
    pub text: String,
    /// How rows are added: `INSERT`, `INSERT IGNORE` or `REPLACE`.
    pub verb: &'static str,
}

fn is_any(token: Option<&TokenWithSpan>, words: &[&str]) -> bool {
    token.is_some_and(|token| words.iter().any(|word| is_word(&token.token, word)))
}

pub(super) fn creates_table(tokens: &[TokenWithSpan]) -> bool {
    is_any(tokens.get(1 + usize::from(is_any(tokens.get(1), &["temporary"]))), &["table"])
}

/// Parses a statement that starts with CREATE; `None` if it does not fill a table from a query.
pub(super) fn parse(text: &str, tokens: &[TokenWithSpan], mode: SqlMode) -> Result<Option<Parsed>, SqlError> {
    if !creates_table(tokens) {
        return Ok(None);
    }
    let starts_query = |at: usize| {
        // A few parentheses suffice, and keep this search linear.
        is_any(tokens[at..].iter().take(16).find(|token| token.token != Token::LParen), &["select", "with"])
    };
    let mut depth = 0usize;
    let end = (1..tokens.len()).find(|&at| {
        let is_outside = depth == 0 && tokens[at - 1].token != Token::Period;
        match tokens[at].token {
            Token::LParen => depth += 1,
            Token::RParen => depth = depth.saturating_sub(1),
            _ => {}
        }
        is_outside && (is_any(tokens.get(at), &["as", "ignore", "replace"]) || starts_query(at))
    });
    let Some(end) = end else { return Ok(None) };
    let verbs = [("ignore", "INSERT IGNORE"), ("replace", "REPLACE")];
    let verb = verbs.into_iter().find(|(word, _)| is_word(&tokens[end].token, word)).map(|(_, verb)| verb);
    let mut start = end + usize::from(verb.is_some());
    start += usize::from(is_any(tokens.get(start), &["as"]));
    if is_any(tokens.get(start), &["table", "values"]) {
        return Err(SqlError::not_supported("VALUES and TABLE as queries"));
    }
    if start == tokens.len() || !starts_query(start) {
        return Err(syntax_error("Expected: a query after the definition of the table"));
    }
    let mut offset = offsets(text);
    let create = parse_in(&text[..offset(tokens[end].span.start)], mode)?;
    let text = text[offset(tokens[start].span.start)..].to_owned();
    let query = parse_in(&text, mode)?;
    let placeholders = query.placeholders.clone();
    let statement = CreateAs { create, query, text, verb: verb.unwrap_or("INSERT") };
    Ok(Some(Parsed { placeholders, ..Parsed::plain(Syntax::CreateAs(Box::new(statement))) }))
}

/// Removes the parentheses of `CREATE TABLE t (LIKE u)`.
pub(super) fn unwrap_like(tokens: &mut Vec<TokenWithSpan>) {
    if let Some(open) = tokens.iter().position(|token| token.token == Token::LParen)
        && creates_table(tokens)
        && is_any(tokens.get(open + 1), &["like"])
        && tokens.pop_if(|last| last.token == Token::RParen).is_some()
    {
        tokens.remove(open);
    }
}

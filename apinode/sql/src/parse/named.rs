//! PREPARE, EXECUTE and DEALLOCATE PREPARE, which the session handles without binding them.

use sqlparser::tokenizer::Token;

use super::{
    lexer::{is_name_byte, is_word, tokenize},
    rewrite::user_variable,
    syntax_error,
};
use crate::error::SqlError;

/// A statement about a prepared statement with a name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Named {
    /// The name, as it is written.
    pub name: String,
    /// What to do.
    pub action: Action,
}

/// See [`Named`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// PREPARE from this text.
    Prepare(String),
    /// PREPARE from the user variable with this name.
    PrepareVariable(String),
    /// EXECUTE with the user variables of USING.
    Execute(Vec<String>),
    /// DEALLOCATE PREPARE or DROP PREPARE.
    Deallocate,
}

/// Whether a statement is one of these.
pub fn is_named(text: &str) -> bool {
    let mut words = text.as_bytes().split(|byte| !is_name_byte(*byte)).filter(|word| !word.is_empty());
    let first = words.next().unwrap_or_default();
    let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    ["prepare", "execute", "deallocate"].iter().any(|verb| is(first, verb))
        || is(first, "drop") && words.next().is_some_and(|second| is(second, "prepare"))
}

/// Parses a statement for which [`is_named`] holds.
///
/// # Errors
/// 1064.
pub fn parse(text: &str) -> Result<Named, SqlError> {
    let tokens: Vec<Token> = tokenize(text)?.into_iter().map(|token| token.token).collect();
    let variable =
        |item: &[Token]| if let [token] = item { user_variable(token).map(str::to_owned) } else { None };
    let (name, action) = match &tokens[..] {
        [verb, name, from, source @ ..] if is_word(verb, "prepare") && is_word(from, "from") => {
            match source {
                [Token::SingleQuotedString(text) | Token::DoubleQuotedString(text)] => {
                    (name, Some(Action::Prepare(text.clone())))
                }
                other => (name, variable(other).map(Action::PrepareVariable)),
            }
        }
        [verb, name] if is_word(verb, "execute") => (name, Some(Action::Execute(Vec::new()))),
        [verb, name, using, list @ ..] if is_word(verb, "execute") && is_word(using, "using") => {
            let variables: Option<Vec<String>> =
                list.split(|token| *token == Token::Comma).map(variable).collect();
            (name, variables.map(Action::Execute))
        }
        [verb, prepare, name]
            if (is_word(verb, "deallocate") || is_word(verb, "drop")) && is_word(prepare, "prepare") =>
        {
            (name, Some(Action::Deallocate))
        }
        _ => (&Token::EOF, None),
    };
    match (name, action) {
        (Token::Word(name), Some(action)) => Ok(Named { name: name.value.clone(), action }),
        _ => Err(syntax_error(
            "Expected: PREPARE name FROM 'text', EXECUTE name [USING @variable, …] or DEALLOCATE PREPARE name",
        )),
    }
}

//! Token rewrites for MySQL syntax that `sqlparser` lacks or would misread.

use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::lexer::is_word;
use crate::error::SqlError;

/// The variable to which `SET NAMES x` is rewritten as an assignment, so that it can stand in a list.
pub(crate) const NAMES: &str = "set names";
/// The same for `SET CHARACTER SET x`.
pub(crate) const CHARACTER_SET: &str = "set character set";

fn starts_with(tokens: &[TokenWithSpan], words: &[&str]) -> bool {
    tokens.len() >= words.len() && tokens.iter().zip(words).all(|(token, word)| is_word(&token.token, word))
}

/// Replaces runs of tokens. `rule` sees the tokens before and from each position, and returns a run's length and replacement.
fn replace(
    tokens: &mut Vec<TokenWithSpan>,
    rule: impl Fn(&[TokenWithSpan], &[TokenWithSpan]) -> Option<(usize, Vec<Token>)>,
) {
    let mut rest = std::mem::replace(tokens, Vec::with_capacity(tokens.len())).into_iter();
    while let Some(span) = rest.as_slice().first().map(|token| token.span) {
        match rule(tokens, rest.as_slice()) {
            Some((length, replacement)) => {
                rest.nth(length - 1);
                tokens.extend(replacement.into_iter().map(|token| TokenWithSpan::new(token, span)));
            }
            None => tokens.extend(rest.next()),
        }
    }
}

/// `NAMES x` and `CHARACTER SET x` in a SET statement.
pub(super) fn character_sets(tokens: &mut Vec<TokenWithSpan>) {
    replace(tokens, |before, rest| {
        (before.len() == 1 || before.last()?.token == Token::Comma).then_some(())?;
        let forms: [(&[&str], _); 3] =
            [(&["names"], NAMES), (&["charset"], CHARACTER_SET), (&["character", "set"], CHARACTER_SET)];
        let (words, variable) = forms.into_iter().find(|(words, _)| starts_with(rest, words))?;
        let name = match &rest.get(words.len())?.token {
            default if is_word(default, "default") => "utf8mb4",
            Token::Word(word) => &word.value,
            Token::SingleQuotedString(name) | Token::DoubleQuotedString(name) => name,
            _ => return None,
        };
        let assignment =
            vec![Token::make_word(variable, None), Token::Eq, Token::SingleQuotedString(name.to_owned())];
        Some((words.len() + 1, assignment))
    });
}

/// Drops `DEFAULT ENCRYPTION='N'`, which `mysqldump` writes for every database.
pub(super) fn no_encryption(tokens: &mut Vec<TokenWithSpan>) {
    replace(tokens, |_, rest| {
        starts_with(rest, &["default", "encryption"]).then_some(())?;
        let value = 2 + usize::from(rest.get(2)?.token == Token::Eq);
        matches!(&rest.get(value)?.token, Token::SingleQuotedString(text) if text.eq_ignore_ascii_case("n"))
            .then(|| (value + 1, Vec::new()))
    });
}

/// In CREATE and ALTER: replaces the synonyms SCHEMA and CHARSET, and refuses the column attributes that `sqlparser` lacks.
pub(super) fn definitions(tokens: &mut Vec<TokenWithSpan>) -> Result<(), SqlError> {
    const TEXT_TYPES: [&str; 5] = ["char", "tinytext", "text", "mediumtext", "longtext"];
    for pair in tokens.windows(2) {
        if is_word(&pair[1].token, "zerofill") {
            return Err(SqlError::not_supported("ZEROFILL"));
        }
        if pair[0].token == Token::RParen && is_word(&pair[1].token, "binary") {
            return Err(SqlError::not_supported("the column attribute BINARY: use COLLATE utf8mb4_bin"));
        }
    }
    replace(tokens, |before, rest| {
        if before.len() == 1 && starts_with(rest, &["schema"]) {
            return Some((1, vec![Token::make_keyword("DATABASE")]));
        }
        // Elsewhere `charset` may be a name.
        let last = &before.last()?.token;
        let follows_type = *last == Token::RParen || TEXT_TYPES.iter().any(|name| is_word(last, name));
        (follows_type && starts_with(rest, &["charset"]))
            .then(|| (1, ["CHARACTER", "SET"].map(Token::make_keyword).into()))
    });
    Ok(())
}

/// `LOCK IN SHARE MODE` is `FOR SHARE`.
pub(super) fn share_mode(tokens: &mut Vec<TokenWithSpan>) {
    if tokens.iter().any(|token| is_word(&token.token, "lock")) {
        replace(tokens, |_, rest| {
            starts_with(rest, &["lock", "in", "share", "mode"])
                .then(|| (4, ["FOR", "SHARE"].map(Token::make_keyword).into()))
        });
    }
}

/// Renames the EXPLAIN format TRADITIONAL to TEXT, which `sqlparser` knows and MySQL does not have.
pub(super) fn explain_format(tokens: &mut [TokenWithSpan]) -> Result<(), SqlError> {
    let at = if tokens.get(1).is_some_and(|token| is_word(&token.token, "analyze")) { 2 } else { 1 };
    let Some([format, equals, name]) = tokens.get_mut(at..at + 3) else { return Ok(()) };
    if is_word(&format.token, "format") && equals.token == Token::Eq {
        if is_word(&name.token, "traditional") {
            name.token = Token::make_keyword("TEXT");
        } else if !is_word(&name.token, "tree") {
            return Err(SqlError::not_supported(format_args!("EXPLAIN FORMAT={}", name.token)));
        }
    }
    Ok(())
}

/// Drops the `FROM FIRST` after a call of NTH_VALUE, which is the default. Like MySQL, refuses `FROM LAST`.
pub(super) fn nth_value(tokens: &mut Vec<TokenWithSpan>) -> Result<(), SqlError> {
    if !tokens.iter().any(|token| is_word(&token.token, "nth_value")) {
        return Ok(());
    }
    let counts_from = |rest: &[TokenWithSpan], side| {
        rest[0].token == Token::RParen
            && ["over", "respect", "ignore"].iter().any(|next| starts_with(&rest[1..], &["from", side, next]))
    };
    if tokens.windows(4).any(|rest| counts_from(rest, "last")) {
        return Err(SqlError::not_supported("FROM LAST"));
    }
    replace(tokens, |_, rest| counts_from(rest, "first").then(|| (3, vec![Token::RParen])));
    Ok(())
}

/// Refuses the modifiers of UPDATE and DELETE, which `sqlparser` would read as the name of the table.
pub(super) fn check_modifiers(tokens: &[TokenWithSpan]) -> Result<(), SqlError> {
    let forms = [
        ["UPDATE", "IGNORE"],
        ["UPDATE", "LOW_PRIORITY"],
        ["DELETE", "IGNORE"],
        ["DELETE", "LOW_PRIORITY"],
        ["DELETE", "QUICK"],
    ];
    match forms.iter().find(|words| tokens.windows(2).any(|pair| starts_with(pair, *words))) {
        Some(words) => Err(SqlError::not_supported(words.join(" "))),
        None => Ok(()),
    }
}

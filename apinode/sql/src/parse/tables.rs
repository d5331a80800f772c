//! Lists of tables where `sqlparser` expects a single one: `UPDATE a, b SET …`, `JOIN (a, b)` and `ANALYZE TABLE a, b`.

use sqlparser::{
    ast::ObjectName,
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::{Token, TokenWithSpan},
};

use super::{
    lexer::{is_word, keyword},
    syntax_error,
};
use crate::error::SqlError;

/// The statement, or one pair of parentheses in it.
#[derive(Clone, Copy, Default)]
struct Level {
    /// Whether the current token is among table references.
    in_tables: bool,
    /// Whether `sqlparser` would reject a comma between them.
    marks_commas: bool,
}

/// Spells the commas that `sqlparser` would reject as CROSS APPLY, which MySQL does not have. The binder reads it as a comma
/// again. Also drops the `.*` after the targets of a DELETE.
pub(super) fn mark_lists(tokens: &mut Vec<TokenWithSpan>) -> Result<(), SqlError> {
    use Keyword::*;
    let (mut level, mut outer, mut is_delete) = (Level::default(), Vec::new(), false);
    for token in std::mem::replace(tokens, Vec::with_capacity(tokens.len())) {
        let last = tokens.last().map_or(&Token::EOF, |last| &last.token);
        let before = keyword(last);
        match (&token.token, keyword(&token.token)) {
            (Token::LParen, _) => {
                let in_tables = level.in_tables
                    && (matches!(last, Token::Comma | Token::LParen)
                        || matches!(before, FROM | JOIN | STRAIGHT_JOIN | UPDATE | APPLY))
                    && tokens.iter().nth_back(1).is_none_or(|token| keyword(&token.token) != FOR);
                outer.push(std::mem::replace(&mut level, Level { in_tables, marks_commas: in_tables }));
            }
            (Token::RParen, _) => level = outer.pop().unwrap_or_default(),
            (Token::Comma, _) if level.marks_commas => {
                let words = ["CROSS", "APPLY"].map(Token::make_keyword);
                tokens.extend(words.map(|word| TokenWithSpan::new(word, token.span)));
                continue;
            }
            (Token::Mul, _) if is_delete && outer.is_empty() && *last == Token::Period => {
                tokens.pop();
                continue;
            }
            (_, APPLY) if before == CROSS => return Err(syntax_error("Expected: JOIN after CROSS")),
            // An index hint or a locking clause.
            _ if before == FOR => {}
            (_, DELETE) => is_delete = true,
            (_, FROM) => level = Level { in_tables: true, marks_commas: false },
            (_, UPDATE) if outer.is_empty() && !matches!(before, KEY | ON) => {
                level = Level { in_tables: true, marks_commas: true };
            }
            (_, SELECT | WITH | VALUES | SET | WHERE | GROUP | HAVING | WINDOW | ORDER | LIMIT) => {
                level = Level::default();
            }
            (_, KEY) if before == DUPLICATE => level = Level::default(),
            _ => {}
        }
        tokens.push(token);
    }
    Ok(())
}

/// Reads the tables of `ANALYZE [NO_WRITE_TO_BINLOG | LOCAL] TABLE a, b`.
pub(super) fn analyzed(parser: &mut Parser<'_>) -> Result<Vec<ObjectName>, ParserError> {
    parser.expect_keyword_is(Keyword::ANALYZE)?;
    // There is no binary log to skip.
    if ["no_write_to_binlog", "local"].iter().any(|word| is_word(&parser.peek_token_ref().token, word)) {
        parser.advance_token();
    }
    parser.expect_one_of_keywords(&[Keyword::TABLE, Keyword::TABLES])?;
    parser.parse_comma_separated(|parser| parser.parse_object_name(false))
}

//! Joins without a condition.

use sqlparser::{
    keywords::Keyword,
    tokenizer::{Token, TokenWithSpan},
};

use super::lexer::keyword;

/// Spells every inner join that has no ON or USING as CROSS JOIN.
///
/// In MySQL, `a JOIN b RIGHT JOIN c ON x` means `(a JOIN b) RIGHT JOIN c ON x`. `sqlparser` nests to the right instead,
/// except after CROSS JOIN.
pub(super) fn mark_cross_joins(tokens: &mut Vec<TokenWithSpan>) {
    use Keyword::*;
    // The joins that wait for a condition, each with its depth in parentheses and the token before it.
    let mut open: Vec<(usize, usize, usize)> = Vec::new();
    let mut unconditional = Vec::new();
    let (mut depth, mut before, mut natural) = (0usize, 0, false);
    let visible = tokens.iter().map(|token| &token.token).enumerate();
    let mut visible = visible.filter(|(_, token)| !matches!(token, Token::Whitespace(_))).peekable();
    while let Some((index, token)) = visible.next() {
        match (token, keyword(token)) {
            (Token::LParen, _) => depth += 1,
            (Token::RParen, _) => {
                unconditional.extend(std::iter::from_fn(|| open.pop_if(|join| join.0 == depth)));
                depth = depth.saturating_sub(1);
            }
            // A qualified name, or an index hint.
            _ if tokens[before].token == Token::Period || keyword(&tokens[before].token) == FOR => {}
            (_, NATURAL) => natural = true,
            (_, JOIN) if natural => natural = false,
            (_, JOIN | STRAIGHT_JOIN) if !is_modifier(&tokens[before].token) => {
                open.push((depth, before, index))
            }
            (_, ON | USING) if visible.peek().is_some_and(|(_, next)| keyword(next) != DUPLICATE) => {
                open.pop_if(|join| join.0 == depth);
            }
            _ => {}
        }
        before = index;
    }
    unconditional.append(&mut open);
    if unconditional.is_empty() {
        return;
    }
    let mut is_bare = vec![false; tokens.len()];
    for (_, before, join) in unconditional {
        match keyword(&tokens[before].token) {
            INNER => tokens[before].token = Token::make_keyword("CROSS"),
            CROSS | LEFT | RIGHT | OUTER => {}
            _ if keyword(&tokens[join].token) == STRAIGHT_JOIN => {}
            _ => is_bare[join] = true,
        }
    }
    for (token, is_bare) in std::mem::take(tokens).into_iter().zip(is_bare) {
        tokens.extend(is_bare.then(|| TokenWithSpan::new(Token::make_keyword("CROSS"), token.span)));
        tokens.push(token);
    }
}

/// Whether a STRAIGHT_JOIN after this token is a modifier of SELECT.
fn is_modifier(before: &Token) -> bool {
    use Keyword::*;
    matches!(keyword(before), SELECT | ALL | DISTINCT | DISTINCTROW | HIGH_PRIORITY)
}

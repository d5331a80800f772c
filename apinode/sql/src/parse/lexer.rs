//! Statement text → tokens, by MySQL's lexical rules.
//!
//! `sqlparser`'s tokenizer serves many dialects and reads valid MySQL differently: `a<@b`, `!~a` and `~~a` as PostgreSQL operators,
//! `0b11` and `1.5a` as names, `0x1g` and `1e` as a literal with an alias, `'\a'` as a control character.

use sqlparser::{
    keywords::Keyword,
    tokenizer::{Location, Token, TokenWithSpan, Word},
};

use super::{syntax_error, text::TOKENS_MAX};
use crate::error::SqlError;

/// Keywords of other dialects that are plain names in MySQL. `sqlparser` would start a clause at them, or skip them.
const FOREIGN_KEYWORDS: [Keyword; 19] = [
    Keyword::ANTI,
    Keyword::ASOF,
    Keyword::AUTOINCREMENT,
    Keyword::CLUSTER,
    Keyword::CONNECT,
    Keyword::DISTRIBUTE,
    Keyword::EXCLUDE,
    Keyword::IDENTITY,
    Keyword::MINUS,
    Keyword::OUTPUT,
    Keyword::PIVOT,
    Keyword::PREWHERE,
    Keyword::SAMPLE,
    Keyword::SEMI,
    Keyword::SETTINGS,
    Keyword::SORT,
    Keyword::TOP,
    Keyword::UNNEST,
    Keyword::UNPIVOT,
];

/// The tokens of a statement, without white space and comments.
///
/// # Errors
/// 1064 for text that is not a token, 1235 for more than [`TOKENS_MAX`] tokens.
pub(super) fn tokenize(text: &str) -> Result<Vec<TokenWithSpan>, SqlError> {
    let mut tokens: Vec<TokenWithSpan> = Vec::new();
    let (mut rest, mut location) = (text, Location::new(1, 1));
    while !rest.is_empty() {
        let start = location;
        let (token, length) = match blank(rest) {
            Some(length) => (None, length),
            None => {
                let adjacent = tokens.last().filter(|last| last.span.end == start).map(|last| &last.token);
                let (token, length) = token(rest, adjacent)
                    .ok_or_else(|| syntax_error(format_args!("unexpected text near '{rest:.40}'{start}")))?;
                (Some(token), length)
            }
        };
        for character in rest[..length].chars() {
            location = match character {
                '\n' => Location::new(location.line + 1, 1),
                _ => Location::new(location.line, location.column + 1),
            };
        }
        rest = &rest[length..];
        tokens.extend(token.map(|token| TokenWithSpan::at(token, start, location)));
        if tokens.len() > TOKENS_MAX {
            return Err(SqlError::not_supported(format_args!("statements of more than {TOKENS_MAX} tokens")));
        }
    }
    Ok(tokens)
}

/// Whether the token is this unquoted word, in any case.
pub(super) fn is_word(token: &Token, name: &str) -> bool {
    matches!(token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(name))
}

/// The keyword that the token is; `NoKeyword` for names and all other tokens.
pub(super) fn keyword(token: &Token) -> Keyword {
    match token {
        Token::Word(word) => word.keyword,
        _ => Keyword::NoKeyword,
    }
}

/// Whether the byte can be part of an unquoted name.
pub(super) fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte >= 0x80 || matches!(byte, b'_' | b'$')
}

/// Whether a comment that runs to the end of the line starts here. `--` needs a space or control character after it.
pub(super) fn starts_line_comment(text: &[u8]) -> bool {
    matches!(text, [b'#', ..] | [b'-', b'-'] | [b'-', b'-', ..=b' ' | 0x7f, ..])
}

fn count(text: &str, is: impl Fn(u8) -> bool) -> usize {
    text.bytes().position(|byte| !is(byte)).unwrap_or(text.len())
}

/// The length of the white space or comment at the start of the text.
fn blank(text: &str) -> Option<usize> {
    match text.as_bytes() {
        [b' ' | b'\t'..=b'\r', ..] => Some(1),
        [b'/', b'*', next, ..] if *next != b'!' => Some(text[2..].find("*/")? + 4),
        bytes if starts_line_comment(bytes) => Some(count(text, |byte| byte != b'\n')),
        _ => None,
    }
}

/// The token at the start of the text, and its length. `adjacent` is the previous token if nothing separates the two.
fn token(text: &str, adjacent: Option<&Token>) -> Option<(Token, usize)> {
    let word = &text[..count(text, is_name_byte)];
    if adjacent == Some(&Token::Period) && !word.is_empty() {
        return Some((name(word.to_owned()), word.len()));
    }
    if text.starts_with('.') && matches!(adjacent, Some(Token::Word(_))) {
        return Some((Token::Period, 1));
    }
    if let Some((digits, length)) = bit_string(text) {
        // A bit literal carries hexadecimal digits too.
        let is_bits = text.starts_with(['b', 'B']) || text.starts_with("0b");
        let token = if is_bits { Token::SingleQuotedByteStringLiteral } else { Token::HexStringLiteral };
        return Some((token(digits), length));
    }
    if let Some(number) = number(text) {
        return Some((Token::Number(number.to_owned(), false), number.len()));
    }
    match text.as_bytes() {
        [b'\'', ..] => quoted(text).map(|(value, length)| (Token::SingleQuotedString(value), length)),
        [b'"', ..] => quoted(text).map(|(value, length)| (Token::DoubleQuotedString(value), length)),
        [b'`', ..] => quoted(text).map(|(value, length)| (Token::make_word(&value, Some('`')), length)),
        [b'n' | b'N', b'\'', ..] => {
            quoted(&text[1..]).map(|(value, length)| (Token::NationalStringLiteral(value), length + 1))
        }
        [b'x' | b'X' | b'b' | b'B', b'\'', ..] => None,
        [b'@', ..] => variable(text),
        [b'?', next, ..] if is_name_byte(*next) => None,
        _ if word.is_empty() => sign(text),
        // A number with a broken exponent, such as `1.5e`.
        _ if word.bytes().all(|byte| byte.is_ascii_digit()) => None,
        bytes => {
            let token = Token::make_word(word, None);
            let qualifies = matches!(bytes[word.len()..], [b'.', next, ..] if is_name_byte(next));
            let is_name = qualifies || FOREIGN_KEYWORDS.contains(&keyword(&token));
            Some((if is_name { name(word.to_owned()) } else { token }, word.len()))
        }
    }
}

fn name(value: String) -> Token {
    Token::Word(Word { value, quote_style: None, keyword: Keyword::NoKeyword })
}

/// `@name`, `@'name'` and `@@name` are one word each, with their signs.
fn variable(text: &str) -> Option<(Token, usize)> {
    let (signs, rest) = text.split_at(if text.starts_with("@@") { 2 } else { 1 });
    let (value, length) = if rest.starts_with(['\'', '"', '`']) {
        quoted(rest)?
    } else {
        let length = count(rest, |byte| is_name_byte(byte) || byte == b'.' && signs == "@");
        (rest[..length].to_owned(), length)
    };
    Some(match value.is_empty() || value.starts_with('@') {
        true => (Token::AtSign, 1),
        false => (name(format!("{signs}{value}")), signs.len() + length),
    })
}

fn sign(text: &str) -> Option<(Token, usize)> {
    Some(match text.as_bytes() {
        [b'<', b'=', b'>', ..] => (Token::Spaceship, 3),
        [b'-', b'>', b'>', ..] => (Token::LongArrow, 3),
        [b'-', b'>', ..] => (Token::Arrow, 2),
        [b'<', b'=', ..] => (Token::LtEq, 2),
        [b'>', b'=', ..] => (Token::GtEq, 2),
        [b'<', b'>', ..] | [b'!', b'=', ..] => (Token::Neq, 2),
        [b'=', b'=', ..] => (Token::DoubleEq, 2),
        [b'<', b'<', ..] => (Token::ShiftLeft, 2),
        [b'>', b'>', ..] => (Token::ShiftRight, 2),
        [b'&', b'&', ..] => (Token::Overlap, 2),
        [b'|', b'|', ..] => (Token::StringConcat, 2),
        [b':', b'=', ..] => (Token::Assignment, 2),
        // MySQL reads `!!a` as `!a`; a double negation needs a space.
        [b'!', b'!', ..] => (Token::ExclamationMark, 2),
        [b'<', ..] => (Token::Lt, 1),
        [b'>', ..] => (Token::Gt, 1),
        [b'=', ..] => (Token::Eq, 1),
        [b'!', ..] => (Token::ExclamationMark, 1),
        [b'~', ..] => (Token::Tilde, 1),
        [b'+', ..] => (Token::Plus, 1),
        [b'-', ..] => (Token::Minus, 1),
        [b'*', ..] => (Token::Mul, 1),
        [b'/', ..] => (Token::Div, 1),
        [b'%', ..] => (Token::Mod, 1),
        [b'^', ..] => (Token::Caret, 1),
        [b'&', ..] => (Token::Ampersand, 1),
        [b'|', ..] => (Token::Pipe, 1),
        [b'(', ..] => (Token::LParen, 1),
        [b')', ..] => (Token::RParen, 1),
        [b'{', ..] => (Token::LBrace, 1),
        [b'}', ..] => (Token::RBrace, 1),
        [b',', ..] => (Token::Comma, 1),
        [b'.', ..] => (Token::Period, 1),
        [b'?', ..] => (Token::Placeholder("?".to_owned()), 1),
        _ => return None,
    })
}

/// The unsigned number at the start of the text. Digits that run into letters, such as `1a` and `1e`, are a name instead.
pub(super) fn number(text: &str) -> Option<&str> {
    let digits = |from: usize| count(&text[from..], |byte| byte.is_ascii_digit());
    let whole = digits(0);
    let has_point = text[whole..].starts_with('.');
    let end = if has_point { whole + 1 + digits(whole + 1) } else { whole };
    let end = match text.as_bytes()[end..] {
        _ if end == usize::from(has_point) => return None,
        [b'e' | b'E', b'0'..=b'9', ..] | [b'e' | b'E', b'+' | b'-', b'0'..=b'9', ..] => {
            end + 2 + digits(end + 2)
        }
        [b'e' | b'E', ..] => return None,
        [next, ..] if !has_point && is_name_byte(next) => return None,
        _ => end,
    };
    Some(&text[..end])
}

/// The hexadecimal or bit literal at the start of the text as hexadecimal digits of whole bytes, and its length.
pub(super) fn bit_string(text: &str) -> Option<(String, usize)> {
    let (base, digits, length) = match text.as_bytes() {
        [b'0', base @ (b'x' | b'b'), first, ..] if is_name_byte(*first) => {
            let length = count(text, is_name_byte);
            (*base, &text[2..length], length)
        }
        [base @ (b'x' | b'X' | b'b' | b'B'), b'\'', ..] => {
            let (digits, _) = text[2..].split_once('\'')?;
            (base.to_ascii_lowercase(), digits, digits.len() + 3)
        }
        _ => return None,
    };
    if base == b'b' {
        digits.bytes().all(|bit| matches!(bit, b'0' | b'1')).then_some(())?;
        let byte = |bits: &[u8]| bits.iter().fold(0, |byte, bit| byte << 1 | bit & 1);
        return Some((hex(digits.as_bytes().rchunks(8).rev().map(byte)), length));
    }
    digits.bytes().all(|digit| digit.is_ascii_hexdigit()).then_some(())?;
    match digits.len() % 2 {
        0 => Some((digits.to_owned(), length)),
        _ => text.starts_with('0').then(|| (format!("0{digits}"), length)),
    }
}

/// Two hexadecimal digits for each byte.
pub(super) fn hex(bytes: impl IntoIterator<Item = u8>) -> String {
    let digit = |value: u8| char::from(b"0123456789ABCDEF"[usize::from(value)]);
    bytes.into_iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect()
}

/// The value of the string or quoted name at the start of the text, and its length.
pub(super) fn quoted(text: &str) -> Option<(String, usize)> {
    let length = quoted_length(text.as_bytes())?;
    Some((String::from_utf8(unquote(&text.as_bytes()[..length])).ok()?, length))
}

/// The length, with both quotes, of the string or quoted name at the start of the text; `None` if it is not closed.
pub(super) fn quoted_length(text: &[u8]) -> Option<usize> {
    let (quote, mut at) = (*text.first()?, 1);
    loop {
        at += next_special(quote, text.get(at..)?)?;
        if text[at] == quote && text.get(at + 1) != Some(&quote) {
            return Some(at + 1);
        }
        at += 2;
    }
}

/// The position of the next quote or escape in a string or quoted name.
fn next_special(quote: u8, text: &[u8]) -> Option<usize> {
    memchr::memchr2(quote, if quote == b'`' { quote } else { b'\\' }, text)
}

/// The value of a whole string or quoted name, as delimited by [`quoted_length`].
pub(super) fn unquote(text: &[u8]) -> Vec<u8> {
    let (quote, mut rest) = (text[0], &text[1..text.len() - 1]);
    let mut value = Vec::with_capacity(rest.len());
    while let Some(at) = next_special(quote, rest) {
        value.extend_from_slice(&rest[..at]);
        match rest[at + 1] {
            b'0' => value.push(0),
            b'n' => value.push(b'\n'),
            b'r' => value.push(b'\r'),
            b't' => value.push(b'\t'),
            b'b' => value.push(8),
            b'Z' => value.push(26),
            wildcard @ (b'%' | b'_') => value.extend([b'\\', wildcard]),
            other => value.push(other),
        }
        rest = &rest[at + 2..];
    }
    value.extend_from_slice(rest);
    value
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The tokens, with names in brackets.
    fn shown(text: &str) -> String {
        let show = |token: TokenWithSpan| match token.token {
            Token::Word(word) if word.keyword == Keyword::NoKeyword => format!("[{}]", word.value),
            other => other.to_string(),
        };
        tokenize(text).unwrap().into_iter().map(show).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn tokens_end_where_mysql_ends_them() {
        assert_eq!(shown("a<-1 a<@b.c !~~1 1--1 1-- 1"), "[a] < - 1 [a] < [@b.c] ! ~ ~ 1 1 - - 1 1");
        assert_eq!(
            shown("1e3 .5 1. 1.e-2 1e 1e3x 1.5a 1a t.1e3"),
            "1e3 .5 1. 1.e-2 [1e] 1e3 [x] 1.5 [a] [1a] [t] . [1e3]"
        );
        assert_eq!(
            shown("0x1 0X1 0x1g 0x 0b2 0b100000001 b'' B'11'"),
            "X'01' [0X1] [0x1g] [0x] [0b2] B'0101' B'' B'03'"
        );
        assert_eq!(shown("select@@a, @'b c', t.from, top"), "select [@@a] , [@b c] , [t] . [from] , [top]");
        assert_eq!(shown(r"'\a\%\\\é''' `a\``b`"), r"'a\%\é'' [a\`b]");
    }

    #[test]
    fn malformed_tokens_are_syntax_errors() {
        for text in ["x'1'", "x'zz'", "b'2'", "1.5e", "a[1]", "a::int", "?1", "'a", r"'a\"] {
            assert_eq!(tokenize(text).unwrap_err().number(), 1064, "{text}");
        }
    }

    proptest! {
        #[test]
        fn no_text_panics(any: String, near in "[01xbeN.'\"`@\\\\é/*+\\- ]{0,16}") {
            let _ = (tokenize(&any), tokenize(&near));
        }
    }
}

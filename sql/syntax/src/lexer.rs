//! MySQL's lexical rules: where a token ends, and what value it has.
//!
//! They work on bytes, because the end of a statement must be found before it is converted from the client's character set.

use super::quoting::Quoting;

/// The kind of a token.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A keyword or an unquoted name.
    Word,
    /// An unquoted part of a qualified name, which is never a keyword.
    Qualified,
    /// A name in backticks.
    QuotedName,
    /// A string in quotes.
    String,
    /// `N'text'`.
    NationalString,
    /// `X'1f'` or `0x1f`.
    Hex,
    /// `B'101'` or `0b101`.
    Bits,
    /// A number without a sign.
    Number,
    /// `@name` or `@'name'`. The name can be missing.
    UserVariable,
    /// `@@name`.
    SystemVariable,
    /// An operator, a bracket, a separator or `?`.
    Sign,
    /// Text that no rule accepts. An unclosed quote or comment extends to the end.
    Invalid,
    /// The first token beyond the limit of a statement.
    Excess,
    /// The end of the text.
    End,
}

/// What directly precedes a token, without white space between them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Adjacent {
    Period,
    Name,
    Other,
}

impl Adjacent {
    /// For the token that directly follows one of this kind, with this first byte.
    #[inline]
    pub fn after(kind: Kind, first: u8) -> Adjacent {
        match kind {
            Kind::Sign if first == b'.' => Adjacent::Period,
            Kind::Word | Kind::Qualified | Kind::QuotedName | Kind::UserVariable | Kind::SystemVariable => {
                Adjacent::Name
            }
            _ => Adjacent::Other,
        }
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

pub(super) fn count(text: &[u8], is: impl Fn(u8) -> bool) -> usize {
    text.iter().position(|&byte| !is(byte)).unwrap_or(text.len())
}

/// The kind and length of the token at the start of the text, which is neither white space nor a comment.
#[inline]
pub(super) fn token(text: &[u8], adjacent: Adjacent, quoting: Quoting) -> (Kind, usize) {
    let quoted = |kind, from: usize| match quoting.length(&text[from..]) {
        Some(length) => (kind, from + length),
        None => (Kind::Invalid, text.len()),
    };
    match text {
        [] => (Kind::End, 0),
        [b'(' | b')' | b',', ..] => (Kind::Sign, 1),
        [first, ..] if adjacent == Adjacent::Period && is_name_byte(*first) => {
            (Kind::Qualified, count(text, is_name_byte))
        }
        [first @ (b'\'' | b'"' | b'`'), ..] => {
            quoted(if quoting.quotes_name(*first) { Kind::QuotedName } else { Kind::String }, 0)
        }
        [b'n' | b'N', b'\'', ..] => quoted(Kind::NationalString, 1),
        [b'0', b'x' | b'b', ..] | [b'x' | b'X' | b'b' | b'B', b'\'', ..]
            if let Some(found) = bit_string(text) =>
        {
            found
        }
        [b'x' | b'X' | b'b' | b'B', b'\'', ..] => (Kind::Invalid, 1),
        [b'.', ..] if adjacent == Adjacent::Name => (Kind::Sign, 1),
        [b'0'..=b'9' | b'.', ..] if let Some(length) = number(text) => (Kind::Number, length),
        [b'@', b'@', b'\'' | b'"' | b'`', ..] => quoted(Kind::SystemVariable, 2),
        [b'@', b'@', first, ..] if is_name_byte(*first) => {
            (Kind::SystemVariable, 2 + count(&text[2..], is_name_byte))
        }
        [b'@', b'@', ..] => (Kind::Invalid, 2),
        [b'@', b'\'' | b'"' | b'`', ..] => quoted(Kind::UserVariable, 1),
        [b'@', name @ ..] => (Kind::UserVariable, 1 + count(name, |byte| is_name_byte(byte) || byte == b'.')),
        [b'?', next, ..] if is_name_byte(*next) => (Kind::Invalid, 1),
        [first, ..] if is_name_byte(*first) => word(text),
        _ => sign(text).map_or((Kind::Invalid, 1), |length| (Kind::Sign, length)),
    }
}

fn word(text: &[u8]) -> (Kind, usize) {
    let (word, rest) = text.split_at(count(text, is_name_byte));
    let kind = match rest {
        // A number with a broken exponent, such as `1.5e`.
        _ if word.iter().all(u8::is_ascii_digit) => Kind::Invalid,
        [b'.', next, ..] if is_name_byte(*next) => Kind::Qualified,
        _ => Kind::Word,
    };
    (kind, word.len())
}

fn sign(text: &[u8]) -> Option<usize> {
    match text {
        [b'<', b'=', b'>', ..] | [b'-', b'>', b'>', ..] => Some(3),
        [b'<' | b'>' | b'!' | b'=' | b':', b'=', ..]
        | [b'-' | b'<' | b'>', b'>', ..]
        | [b'<', b'<', ..]
        | [b'&', b'&', ..]
        | [b'|', b'|', ..]
        | [b'!', b'!', ..] => Some(2),
        [first, ..] => b"=.?*;<>+-/%!~^&|{}:".contains(first).then_some(1),
        [] => None,
    }
}

/// The length of the unsigned number at the start of the text. Digits that run into letters, such as `1a` and `1e`, are a name.
pub(super) fn number(text: &[u8]) -> Option<usize> {
    let digits = |from: usize| count(&text[from..], |byte| byte.is_ascii_digit());
    let whole = digits(0);
    let has_point = text.get(whole) == Some(&b'.');
    let end = if has_point { whole + 1 + digits(whole + 1) } else { whole };
    match text[end..] {
        _ if end == usize::from(has_point) => None,
        [b'e' | b'E', b'0'..=b'9', ..] | [b'e' | b'E', b'+' | b'-', b'0'..=b'9', ..] => {
            Some(end + 2 + digits(end + 2))
        }
        [b'e' | b'E', ..] => None,
        [next, ..] if !has_point && is_name_byte(next) => None,
        _ => Some(end),
    }
}

/// The kind and length of the hexadecimal or bit literal at the start of the text.
pub(super) fn bit_string(text: &[u8]) -> Option<(Kind, usize)> {
    let (kind, digits) = match text {
        [b'0', b'x', rest @ ..] | [b'x' | b'X', b'\'', rest @ ..] => {
            (Kind::Hex, count(rest, |byte| byte.is_ascii_hexdigit()))
        }
        [b'0', b'b', rest @ ..] | [b'b' | b'B', b'\'', rest @ ..] => {
            (Kind::Bits, count(rest, |byte| matches!(byte, b'0' | b'1')))
        }
        _ => return None,
    };
    let next = text.get(2 + digits).copied();
    match text[0] {
        b'0' => (digits > 0 && !next.is_some_and(is_name_byte)).then_some((kind, 2 + digits)),
        _ => (next == Some(b'\'') && (kind == Kind::Bits || digits % 2 == 0)).then_some((kind, 3 + digits)),
    }
}

/// The value of a whole hexadecimal or bit literal, as hexadecimal digits of whole bytes.
pub(super) fn hex_digits(literal: &[u8]) -> String {
    let digits = literal[2..].strip_suffix(b"'").unwrap_or(&literal[2..]);
    if literal[..2].iter().any(|byte| byte.eq_ignore_ascii_case(&b'b')) {
        return hex(digits.rchunks(8).rev().map(|bits| bits.iter().fold(0, |byte, bit| byte << 1 | bit & 1)));
    }
    "0".repeat(digits.len() % 2) + &String::from_utf8_lossy(digits)
}

/// Two hexadecimal digits for each byte.
pub(super) fn hex(bytes: impl IntoIterator<Item = u8>) -> String {
    let digit = |value: u8| char::from(b"0123456789ABCDEF"[usize::from(value)]);
    bytes.into_iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect()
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
    use crate::Scanner;

    /// The tokens, with names that cannot be keywords in brackets.
    fn shown(text: &str) -> String {
        let show = |scanner: Scanner<'_>| match scanner.kind {
            Kind::Qualified | Kind::QuotedName => format!("[{}]", scanner.value()),
            Kind::UserVariable => format!("@[{}]", scanner.value()),
            Kind::String => format!("'{}'", scanner.value()),
            Kind::Hex | Kind::Bits => format!("X'{}'", scanner.value()),
            Kind::Number => format!("#{}", scanner.value()),
            Kind::Invalid => "invalid".to_owned(),
            _ => String::from_utf8_lossy(scanner.token()).into_owned(),
        };
        Scanner::of(text).tokens().map(show).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn tokens_end_where_mysql_ends_them() {
        assert_eq!(shown("a<-1 a<@b.c !~~1 1--1 1-- 1"), "a < - #1 a < @[b.c] ! ~ ~ #1 #1 - - #1 #1");
        assert_eq!(
            shown("1e3 .5 1. 1.e-2 1e 1e3x 1.5a 1a t.1e3"),
            "#1e3 #.5 #1. #1.e-2 1e #1e3 x #1.5 a 1a [t] . [1e3]"
        );
        assert_eq!(
            shown("0x1 0X1 0x1g 0x 0b2 0b100000001 b'' B'11'"),
            "X'01' 0X1 0x1g 0x 0b2 X'0101' X'' X'03'"
        );
        assert_eq!(shown("select@@a, @'b c', t.from"), "select @@a , @[b c] , [t] . [from]");
        assert_eq!(shown(r"'\a\%\\\é''' `a\``b`"), r"'a\%\é'' [a\`b]");
    }

    #[test]
    fn malformed_tokens_are_invalid() {
        for text in ["x'1'", "x'zz'", "b'2'", "1.5e", "a[1]", "?1", "'a", r"'a\", "@@", "/* a"] {
            assert!(shown(text).contains("invalid"), "{text}");
        }
    }

    proptest! {
        #[test]
        fn no_text_panics(any: String, near in "[01xbeN.'\"`@\\\\é/*+\\- ]{0,16}") {
            let _ = (shown(&any), shown(&near));
        }
    }
}

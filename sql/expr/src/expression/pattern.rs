//! Pattern matching: LIKE and REGEXP.

use std::fmt;

use regex::RegexBuilder;
use twofold_proto::row::collation::Collation;

use super::{
    Context, Function,
    regex_engine::{END_GROUP, Regex},
    tree::Expr,
};
use crate::{
    error::{SqlError, codes},
    value::Datum,
};

/// The match type of a regular expression.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Flags {
    /// Whether case counts.
    pub exact: bool,
    /// Whether `^` and `$` match at each line.
    pub multi_line: bool,
    /// Whether `.` matches the end of a line.
    pub dot_matches_all: bool,
    /// Whether only a line feed ends a line.
    pub unix_lines: bool,
    /// Whether the text has one of [`RARE_LINE_BREAKS`]. Anchors at them need backtracking, which other texts are spared.
    pub has_rare_line_breaks: bool,
}

/// These end a line in ICU, but not in the `regex` crate.
const RARE_LINE_BREAKS: [char; 5] = ['\u{b}', '\u{c}', '\u{85}', '\u{2028}', '\u{2029}'];

/// A regular expression, compiled.
#[derive(Debug)]
pub(super) struct Pattern {
    /// The pattern as the statement has it.
    source: String,
    regex: Regex,
    flags: Flags,
    /// Bytes that it has at most.
    size: usize,
}

/// Bytes of a regular expression once it is compiled, and of what it remembers while it looks.
const PATTERN_BYTES_MAX: usize = 1 << 20;
/// Bytes of a regular expression as it is written: until it is compiled it takes thousands of times as many.
const PATTERN_MAX: usize = 4096;
/// Bytes of a regular expression once it is compiled, times those of the text in which it is looked for: nothing else runs meanwhile.
const SEARCH_MAX: usize = 1 << 35;
/// Each backtracking step can read the whole text, so their limit shrinks with that on the size: 65,536 steps up to 32 KiB.
const BYTES_PER_BACKTRACK: usize = 16;
/// Groups of a pattern that backtracks. Each can be compiled to the full size.
const BACKTRACKING_GROUPS_MAX: usize = 64;

impl Context<'_> {
    /// Whether a regular expression is found in a text.
    ///
    /// # Errors
    /// 1139 for one that makes no sense, or is too large.
    pub fn is_match(&self, text: &str, pattern: &str) -> Result<bool, SqlError> {
        let flags = Flags { exact: self.collation().is_case_sensitive(), ..Flags::default() };
        self.with_regex(pattern, flags, text, |regex| regex.is_match(text))?
    }

    /// Calls `search` with a regular expression that is compiled for this text.
    pub(super) fn with_regex<T>(
        &self,
        pattern: &str,
        mut flags: Flags,
        text: &str,
        search: impl FnOnce(&Regex) -> T,
    ) -> Result<T, SqlError> {
        let wrong = |what: fmt::Arguments<'_>| {
            Err(SqlError::new(codes::BAD_PATTERN, format!("Got error '{what}' from regexp")))
        };
        if pattern.len() > PATTERN_MAX {
            return wrong(format_args!("pattern of more than {PATTERN_MAX} bytes"));
        }
        flags.has_rare_line_breaks = (flags.multi_line || pattern.starts_with("(?m)"))
            && !flags.unix_lines
            && text.contains(RARE_LINE_BREAKS);
        // Of texts that are about as long it is the same, so that it is hardly ever compiled again.
        let size = (SEARCH_MAX / text.len().next_power_of_two()).min(PATTERN_BYTES_MAX);
        let mut known = self.pattern.borrow_mut();
        let is_same =
            |known: &&Pattern| known.source == pattern && known.flags == flags && known.size <= size;
        if let Some(known) = known.as_ref().filter(is_same) {
            return Ok(search(&known.regex));
        }
        let (translated, backtracks) = translate(pattern, flags, false)?;
        if backtracks {
            let compiled = fancy_regex::RegexBuilder::new(&translated)
                .crlf(!flags.unix_lines)
                .multi_line(flags.multi_line)
                .dot_matches_new_line(flags.dot_matches_all)
                .case_insensitive(!flags.exact)
                .delegate_size_limit(size)
                .delegate_dfa_size_limit(PATTERN_BYTES_MAX)
                .backtrack_limit(size / BYTES_PER_BACKTRACK)
                .build();
            let regex = match compiled {
                Ok(regex) => Regex::Backtracking(Box::new(regex)),
                Err(error) => return wrong(format_args!("{error}")),
            };
            return Ok(search(
                &known.insert(Pattern { source: pattern.to_owned(), regex, flags, size }).regex,
            ));
        }
        let mut builder = RegexBuilder::new(&translated);
        let compiled = builder
            .crlf(!flags.unix_lines)
            .multi_line(flags.multi_line)
            .dot_matches_new_line(flags.dot_matches_all)
            .case_insensitive(!flags.exact)
            .size_limit(size)
            .dfa_size_limit(PATTERN_BYTES_MAX)
            .build();
        let begins_line = (flags.multi_line && pattern.starts_with('^') || pattern.starts_with("(?m)^"))
            && !pattern.contains('|');
        match compiled.map(|regex| Regex::Linear(regex, begins_line)) {
            Ok(regex) => {
                Ok(search(&known.insert(Pattern { source: pattern.to_owned(), regex, flags, size }).regex))
            }
            Err(regex::Error::CompiledTooBig(_)) if size < PATTERN_BYTES_MAX => {
                wrong(format_args!("text too long for this pattern"))
            }
            Err(error) => wrong(format_args!("{}", error.to_string().lines().last().unwrap_or_default())),
        }
    }
}

/// POSIX classes cover all of Unicode in MySQL, but only ASCII in the `regex` crate.
const CLASSES: [(&str, &str); 13] = [
    ("[:alnum:]", r"[\p{Alphabetic}\d]"),
    ("[:alpha:]", r"\p{Alphabetic}"),
    ("[:blank:]", r"[\p{Zs}\t]"),
    ("[:cntrl:]", r"\p{Cc}"),
    ("[:digit:]", r"\d"),
    ("[:graph:]", r"[^\s\p{Cc}\p{Cn}]"),
    ("[:lower:]", r"\p{Lowercase}"),
    ("[:print:]", r"[^\p{Zl}\p{Zp}\p{Cc}\p{Cn}]"),
    ("[:punct:]", r"\p{P}"),
    ("[:space:]", r"\s"),
    ("[:upper:]", r"\p{Uppercase}"),
    ("[:word:]", r"\w"),
    ("[:xdigit:]", r"[\d\p{Hex_Digit}]"),
];

/// Whether an expression matches a constant pattern that can take more than linear time.
pub(crate) fn backtracks(expr: &Expr) -> bool {
    let pattern = if let Expr::Call(Function::Regexp, arguments) = expr { arguments.get(1) } else { None };
    let pattern =
        pattern.filter(|it| it.is_constant()).and_then(|it| it.evaluate(&[], &Context::default()).ok());
    let mut found =
        pattern.is_some_and(|it| matches!(translate(&it.text(), Flags::default(), false), Ok((_, true))));
    expr.each_child(&mut |child| found = found || backtracks(child));
    found
}

/// Rewrites the constructs that mean one thing to MySQL, which uses ICU, and another to the `regex` crate. Also returns
/// whether the pattern needs backtracking, in which case it is rewritten with `looks_ahead`.
fn translate(pattern: &str, flags: Flags, looks_ahead: bool) -> Result<(String, bool), SqlError> {
    let mut backtracks = false;
    // With the flag R, `$` does not match within CRLF.
    let line_break =
        if flags.unix_lines { r"\n" } else { r"(?:(?mR:$)(?:\r\n|[\n\r])|[\x0b\x0c\x{85}\p{Zl}\p{Zp}])" };
    let end_of_text = |rest: &str| match looks_ahead {
        true => format!(r"(?:$|(?={line_break}\z))"),
        false => format!(r"(?:$|(?<{END_GROUP}{}>){line_break}\z)", rest.len()),
    };
    // A group can change the flags.
    let excludes_line_breaks = !flags.dot_matches_all && !flags.unix_lines && !pattern.contains("(?");
    let (mut translated, mut rest, mut brackets) = (String::new(), pattern, 0usize);
    while let Some(next) = rest.chars().next() {
        let refused =
            |feature: &str| Err(SqlError::not_supported(format_args!("{feature} in regular expressions")));
        backtracks |= brackets == 0
            && matches!(
                rest.as_bytes(),
                [b'\\', b'1'..=b'9' | b'k', ..]
                    | [b'*' | b'+' | b'?', b'+', ..]
                    | [b'0'..=b'9' | b',', b'}', b'+', ..]
                    | [b'(', b'?', b'=' | b'!' | b'>', ..]
                    | [b'(', b'?', b'<', b'=' | b'!', ..]
            );
        let (length, replacement) = match rest.as_bytes() {
            _ if let Some((name, class)) = CLASSES.iter().find(|(name, _)| rest.starts_with(name)) => {
                (name.len(), *class)
            }
            [b'[', b':', b'<' | b'>', b':', b']', ..] => return refused(r"[[:<:]] and [[:>:]] (use \b)"),
            [b'\\', b'<' | b'>' | b'K', ..] => (2, &rest[1..2]),
            [b'\\', b'h', ..] => (2, r"[\p{Zs}\t]"),
            [b'\\', b'v', ..] => (2, r"[\n-\r\x{85}\p{Zl}\p{Zp}]"),
            [b'\\', b'Z', ..] if brackets == 0 && !flags.multi_line => {
                backtracks |= !is_end_of_match(&rest[2..]);
                (2, &*end_of_text(rest))
            }
            [b'\\', ..0x80, ..] => (2, &rest[..2]),
            [b'.', ..] if brackets == 0 && excludes_line_breaks => (1, r"[^\n-\r\x{85}\p{Zl}\p{Zp}]"),
            [b'[', after @ ..] => {
                brackets += 1;
                // A bracket at the start of a class is a member of it.
                let length =
                    if after.starts_with(b"^]") { 3 } else { 1 + usize::from(after.starts_with(b"]")) };
                (length, &rest[..length])
            }
            [b']', ..] => {
                brackets = brackets.saturating_sub(1);
                (1, "]")
            }
            [anchor @ (b'^' | b'$'), ..] if brackets == 0 && flags.has_rare_line_breaks => {
                backtracks = true;
                match anchor {
                    b'^' => (1, r"(?:\A|(?:^|(?<=[\x0b\x0c\x{85}\p{Zl}\p{Zp}]))(?!\z))"),
                    _ => (1, r"(?:$|(?=[\x0b\x0c\x{85}\p{Zl}\p{Zp}]))"),
                }
            }
            // ICU's `$` also matches before a final line break.
            [b'$', ..] if brackets == 0 && !flags.multi_line => {
                backtracks |= !is_end_of_match(&rest[1..]);
                (1, &*end_of_text(rest))
            }
            _ => (next.len_utf8(), &rest[..next.len_utf8()]),
        };
        translated += replacement;
        rest = &rest[length..];
    }
    if backtracks && pattern.matches('(').count() > BACKTRACKING_GROUPS_MAX {
        let text = format!(
            "Got error 'more than {BACKTRACKING_GROUPS_MAX} groups in a pattern that backtracks' from regexp"
        );
        return Err(SqlError::new(codes::BAD_PATTERN, text));
    }
    if backtracks && !looks_ahead { translate(pattern, flags, true) } else { Ok((translated, backtracks)) }
}

/// Whether the rest of a pattern only closes groups and offers alternatives, so that a match cannot go on in it.
fn is_end_of_match(rest: &str) -> bool {
    // The open groups of the alternative that is being skipped.
    let (mut skipped, mut bytes) = (None::<usize>, rest.bytes());
    while let Some(byte) = bytes.next() {
        match (byte, skipped) {
            (b'|', None) => skipped = Some(0),
            (b')' | b'?', None) => {}
            (_, None) => return false,
            (b'\\', _) => _ = bytes.next(),
            (b'(', Some(open)) => skipped = Some(open + 1),
            (b')', Some(open)) => skipped = open.checked_sub(1),
            _ => {}
        }
    }
    true
}

/// The string with one character for each of its bytes.
pub(super) fn bytewise(value: &Datum) -> String {
    value.clone().into_bytes().into_iter().map(char::from).collect()
}

/// Evaluates LIKE for values that are not NULL. If either is binary, it matches byte by byte.
pub(super) fn is_like(
    of: &Datum,
    pattern: &Datum,
    escape: Option<char>,
    context: &Context<'_>,
) -> Result<bool, SqlError> {
    let matched = match (of, pattern) {
        (Datum::Binary(_), _) | (_, Datum::Binary(_)) => {
            matches_pattern(&bytewise(of), &bytewise(pattern), escape, Collation::Binary)
        }
        (Datum::Text(of), Datum::Text(pattern)) => matches_pattern(of, pattern, escape, context.collation()),
        _ => matches_pattern(&of.text(), &pattern.text(), escape, context.collation()),
    };
    matched.ok_or_else(|| {
        SqlError::new(codes::BAD_PATTERN, "Got error 'text too long for this pattern' from LIKE")
    })
}

/// Characters that LIKE compares at most beyond those of the text: nothing else runs meanwhile.
const LIKE_MAX: usize = 1 << 25;

/// Whether a text is like a pattern: `%` is any text, `_` any character. Characters compare one by one. `None` if that takes too
/// long, which it does only for long texts and long patterns.
pub fn matches_pattern(
    text: &str,
    pattern: &str,
    escape: Option<char>,
    collation: Collation,
) -> Option<bool> {
    like_ascii(text, pattern, escape, collation).or_else(|| like_chars(text, pattern, escape, collation))
}

/// LIKE for an ASCII text and a plain pattern; `None` for others.
fn like_ascii(text: &str, pattern: &str, escape: Option<char>, collation: Collation) -> Option<bool> {
    let is_short = text.len().saturating_mul(pattern.len()) <= LIKE_MAX / 2;
    let literals = pattern.as_bytes().split(|byte| *byte == b'%');
    (is_short && is_plain_pattern(pattern, escape) && text.is_ascii())
        .then(|| has_literals(text.as_bytes(), literals, collation.is_case_sensitive()))
}

/// Whether a pattern is printable ASCII and its only wildcard is `%`. Under every collation, such a character equals no other
/// ASCII character, except possibly itself in the other case.
pub(crate) fn is_plain_pattern(pattern: &str, escape: Option<char>) -> bool {
    pattern
        .bytes()
        .all(|byte| matches!(byte, b' '..=b'~') & (byte != b'_') & (Some(char::from(byte)) != escape))
}

/// Whether an ASCII text matches the plain pattern that has a `%` between each two `literals`. Case counts if `exact` is set.
pub(crate) fn has_literals<'l>(
    text: &[u8],
    mut literals: impl DoubleEndedIterator<Item = &'l [u8]>,
    exact: bool,
) -> bool {
    let is_same = |a: &[u8], b: &[u8]| if exact { a == b } else { a.eq_ignore_ascii_case(b) };
    let prefix = literals.next().unwrap_or_default();
    let Some(suffix) = literals.next_back() else { return is_same(text, prefix) };
    let Some(mut rest) = text.len().checked_sub(suffix.len()).and_then(|end| text.get(prefix.len()..end))
    else {
        return false;
    };
    if !is_same(&text[..prefix.len()], prefix) || !is_same(&text[text.len() - suffix.len()..], suffix) {
        return false;
    }
    for literal in literals.filter(|literal| !literal.is_empty()) {
        let (last, last_letter) = (literal.len() - 1, literal[literal.len() - 1]);
        let mut starts =
            memchr::memchr2_iter(literal[0].to_ascii_lowercase(), literal[0].to_ascii_uppercase(), rest);
        // Comparing the last letter first rejects most candidates cheaply.
        let is_match = |start: &usize| {
            rest.get(start + last).is_some_and(|letter| letter.eq_ignore_ascii_case(&last_letter))
                && is_same(&rest[*start..=start + last], literal)
        };
        match starts.find(is_match) {
            Some(start) => rest = &rest[start + literal.len()..],
            None => return false,
        }
    }
    true
}

fn like_chars(text: &str, pattern: &str, escape: Option<char>, collation: Collation) -> Option<bool> {
    let mut buffer = Vec::new();
    let mut text: Vec<Letter> = text.chars().map(Letter::new).collect();
    let mut parts = Vec::new();
    let mut chars = pattern.chars().peekable();
    while let Some(char) = chars.next() {
        parts.push(match char {
            char if Some(char) == escape && chars.peek().is_some() => {
                Part::Char(Letter::new(chars.next().unwrap_or(char)))
            }
            '%' => Part::Any,
            '_' => Part::One,
            char => Part::Char(Letter::new(char)),
        });
    }
    // Where the last `%` stands, and how far into the text it reaches: only there another attempt is to be made.
    let (mut at, mut part, mut back) = (0, 0, None);
    let mut left = text.len() + LIKE_MAX;
    while at < text.len() {
        left = left.checked_sub(1)?;
        let is_same = match parts.get_mut(part) {
            Some(Part::Char(letter)) => letter.equals(&mut text[at], collation, &mut buffer),
            _ => false,
        };
        match parts.get(part) {
            Some(Part::Any) => {
                back = Some((part, at));
                part += 1;
            }
            Some(Part::One) => (at, part) = (at + 1, part + 1),
            Some(Part::Char(_)) if is_same => (at, part) = (at + 1, part + 1),
            _ => {
                let Some((any, reach)) = back else { return Some(false) };
                back = Some((any, reach + 1));
                (part, at) = (any + 1, reach + 1);
            }
        }
    }
    Some(parts[part..].iter().all(|part| *part == Part::Any))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Any,
    One,
    Char(Letter),
}

/// A character that remembers its sort key, because backtracking can compare it many times.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Letter {
    char: char,
    /// The key's length and its first three bytes; 0 until it is needed.
    digest: u32,
}

impl Letter {
    fn new(char: char) -> Letter {
        Letter { char, digest: 0 }
    }

    fn digest(&mut self, collation: Collation, buffer: &mut Vec<u8>) -> u32 {
        if self.digest == 0 {
            buffer.clear();
            collation.put_sort_key(self.char.encode_utf8(&mut [0; 4]), buffer);
            let byte = |index: usize| buffer.get(index).copied().unwrap_or(0);
            self.digest = u32::from_be_bytes([buffer.len() as u8 + 1, byte(0), byte(1), byte(2)]);
        }
        self.digest
    }

    fn equals(&mut self, other: &mut Letter, collation: Collation, buffer: &mut Vec<u8>) -> bool {
        // This collation gives one weight to all characters beyond the Basic Multilingual Plane, but MySQL's LIKE tells them apart.
        let lacks_weight = collation == Collation::UnicodeCi && self.char.max(other.char) > '\u{ffff}';
        if self.char == other.char || collation.is_exact() || lacks_weight {
            return self.char == other.char;
        }
        let digest = self.digest(collation, buffer);
        // Where trailing spaces do not count, a lone space has the key of an ignorable character.
        let is_whole_key = digest >> 24 <= 4 && !self.char.is_whitespace() && !other.char.is_whitespace();
        let followed = |char: char| format!("{char}|");
        digest == other.digest(collation, buffer)
            && (is_whole_key || collation.compare(&followed(self.char), &followed(other.char)).is_eq())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn characters_compare_as_their_collation_does() {
        let characters = || ('\0'..='\x7f').chain("äÄßẞ\u{301}ﬃﬄ㍿ﷺ한국😀😁".chars()).map(String::from);
        for collation in Collation::ALL {
            for pattern in characters().filter(|pattern| pattern != "%" && pattern != "_") {
                for text in characters() {
                    let expected = Some(match (collation, &*text) {
                        (Collation::UnicodeCi, "😀" | "😁") => text == pattern,
                        _ => collation.compare(&format!("{text}|"), &format!("{pattern}|")).is_eq(),
                    });
                    assert_eq!(
                        matches_pattern(&text, &pattern, None, collation),
                        expected,
                        "{text:?} {pattern:?}"
                    );
                }
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5000))]
        #[test]
        fn the_ascii_path_agrees_with_the_general_one(text in "[aAb ]{0,8}", pattern in "[aaAb%%]{0,6}", exact: bool) {
            let collation = if exact { Collation::PaddedBinary } else { Collation::AiCi };
            prop_assert_eq!(like_ascii(&text, &pattern, Some('!'), collation), like_chars(&text, &pattern, Some('!'), collation));
        }
    }
}

//! The text of a statement without its values, by which statement statistics are grouped.
//!
//! This runs for every statement that misses the plan cache, so it makes one pass and builds no tokens.

use super::{
    Parsed, Syntax,
    lexer::{bit_string, is_name_byte, number, quoted_length, starts_line_comment},
    program,
};

/// Longer texts are cut to this many bytes and end in ` ...`.
pub const TEXT_MAX: usize = 1024;

/// The leading words that are kept of account statements.
const ACCOUNT_WORDS: [&str; 11] =
    ["ALTER", "CREATE", "DROP", "FLUSH", "GRANT", "GRANTS", "PASSWORD", "REVOKE", "SET", "SHOW", "USER"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Blank,
    Literal,
    Name,
    Keyword,
    Sign,
}

/// The normalized form of `text`. It must have been parsed: in invalid SQL, a value cannot be told from a name.
pub fn digest_text(text: &str, parsed: &Parsed) -> String {
    let normalized = normalize(text);
    // Only a stored program keeps the quoting rules of its `sql_mode`, so the end of its first string is unknown here.
    if program::is_definition(text.as_bytes())
        && let Some((head, _)) = normalized.split_once(['?', '('])
    {
        return format!("{} ...", head[..head.floor_char_boundary(TEXT_MAX - 4)].trim_end());
    }
    if !matches!(parsed.statement, Syntax::Account(_)) {
        return normalized;
    }
    let known = |word| ACCOUNT_WORDS.into_iter().find(|known| known.eq_ignore_ascii_case(word));
    normalized.split(' ').take(2).map_while(known).chain(["..."]).collect::<Vec<_>>().join(" ")
}

/// A parsed statement as it was written, but without comments, and with `?` for each string and number. Stops after `limit` bytes.
pub(super) fn without_values(text: &str, limit: usize) -> String {
    let (mut rest, mut out, is_program) = (text, String::new(), program::is_definition(text.as_bytes()));
    while !rest.is_empty() && out.len() <= limit {
        let (kind, length) = token(rest, true);
        let word;
        (word, rest) = rest.split_at(length);
        match kind {
            // A stored program keeps the quoting rules of its `sql_mode`, so the end of this string is unknown here.
            Kind::Literal if is_program && word.contains('\\') => return out + "...",
            Kind::Literal => out.push('?'),
            Kind::Blank if length > 1 => out.push(' '),
            _ => out.push_str(word),
        }
    }
    out
}

fn normalize(mut rest: &str) -> String {
    let mut out = String::with_capacity(rest.len().min(TEXT_MAX) + 16);
    let mut previous = Kind::Sign;
    while !rest.is_empty() && out.len() <= TEXT_MAX {
        let follows_operand = matches!(previous, Kind::Name | Kind::Literal) || out.ends_with(')');
        let (mut kind, length) = token(rest, follows_operand);
        let text;
        (text, rest) = rest.split_at(length);
        let is_qualified = previous == Kind::Sign && out.ends_with('.');
        if kind == Kind::Name && !is_qualified {
            kind = match word_kind(text) {
                Kind::Literal if out.ends_with(" IS") || out.ends_with(" NOT") => Kind::Keyword,
                other => other,
            };
        }
        match kind {
            Kind::Blank => continue,
            Kind::Literal if out.ends_with("?,") => out.push_str(" ..."),
            Kind::Literal if out.ends_with("?, ...,") => out.truncate(out.len() - 1),
            Kind::Sign if text == ")" => close_list(&mut out),
            _ => {
                let is_attached = matches!(text, "," | "." | ";") || text == "(" && previous == Kind::Name;
                let is_start = out.is_empty() || out.ends_with('(') || is_qualified;
                if !is_attached && !is_start {
                    out.push(' ');
                }
                let start = out.len();
                out.push_str(if kind == Kind::Literal {
                    "?"
                } else {
                    &text[..text.floor_char_boundary(TEXT_MAX)]
                });
                if kind == Kind::Keyword {
                    out[start..].make_ascii_uppercase();
                    // After an operator, VALUES is the function of ON DUPLICATE KEY UPDATE.
                    if follows_operand && &out[start..] == "VALUES" {
                        rest = skip_rows(rest, &mut out);
                    }
                }
            }
        }
        previous = kind;
    }
    if out.len() > TEXT_MAX {
        out.truncate(out.floor_char_boundary(TEXT_MAX - 4));
        out.push_str(" ...");
        out.shrink_to_fit();
    }
    out
}

/// Appends `)`, and gives lists of literals the same text whatever their length.
fn close_list(out: &mut String) {
    let list =
        out.strip_suffix("(?, ...").or_else(|| out.strip_suffix("(?").filter(|head| head.ends_with(" IN ")));
    let Some(head) = list else { return out.push(')') };
    out.truncate(head.strip_suffix("(...), ").unwrap_or(head).len());
    out.push_str("(...)");
}

/// Replaces the rows after VALUES, and returns the text that follows them.
fn skip_rows<'t>(text: &'t str, out: &mut String) -> &'t str {
    let Some(mut rest) = skip_row(text) else { return text };
    let after_first = rest.len();
    while let Some(next) = rest.trim_ascii_start().strip_prefix(',').and_then(skip_row) {
        rest = next;
    }
    out.push_str(if rest.len() == after_first { " (...)" } else { " (...), ..." });
    rest
}

fn skip_row(text: &str) -> Option<&str> {
    let (mut rest, mut depth) = (text.trim_ascii_start().strip_prefix('(')?, 1);
    let is_special = |byte| matches!(byte, b'(' | b')' | b'\'' | b'"' | b'`' | b'/' | b'-' | b'#');
    while depth > 0 {
        rest = &rest[rest.bytes().position(is_special)?..];
        depth += i32::from(rest.starts_with('(')) - i32::from(rest.starts_with(')'));
        rest = &rest[token(rest, true).1..];
    }
    Some(rest)
}

/// The kind and length of the first token of a nonempty text. An unclosed quote or comment takes all the rest.
fn token(text: &str, follows_operand: bool) -> (Kind, usize) {
    let bytes = text.as_bytes();
    let quoted = |from: usize| quoted_length(&bytes[from..]).map_or(bytes.len(), |length| from + length);
    let is_word_byte = |byte: u8| is_name_byte(byte) || byte == b'@';
    match bytes {
        [..=b' ', ..] => (Kind::Blank, 1),
        [b'/', b'*', ..] => (Kind::Blank, text[2..].find("*/").map_or(text.len(), |end| end + 4)),
        [b'#' | b'-', ..] if starts_line_comment(bytes) => {
            (Kind::Blank, text.find('\n').unwrap_or(text.len()))
        }
        [b'?', ..] => (Kind::Literal, 1),
        [b'\'' | b'"', ..] => (Kind::Literal, quoted(0)),
        [b'b' | b'B' | b'n' | b'N' | b'x' | b'X', b'\'', ..] => (Kind::Literal, quoted(1)),
        [b'`', ..] => (Kind::Name, quoted(0)),
        [b'0', ..] if let Some((_, length)) = bit_string(bytes) => (Kind::Literal, length),
        [b'0'..=b'9' | b'.', ..] if let Some(length) = number(bytes) => (Kind::Literal, length),
        [b'-' | b'+', ..] if !follows_operand && let Some(length) = number(&bytes[1..]) => {
            (Kind::Literal, 1 + length)
        }
        [first, ..] if is_word_byte(*first) => {
            (Kind::Name, text.bytes().position(|byte| !is_word_byte(byte)).unwrap_or(text.len()))
        }
        [b'<', b'=', b'>', ..] | [b'-', b'>', b'>', ..] => (Kind::Sign, 3),
        [b'<' | b'>' | b'!' | b':', b'=', ..]
        | [b'<' | b'>' | b'-', b'>', ..]
        | [b'<', b'<', ..]
        | [b'&', b'&', ..]
        | [b'|', b'|', ..] => (Kind::Sign, 2),
        _ => (Kind::Sign, 1),
    }
}

/// Recognizes the common keywords. Other words keep their case, because that of table names is significant.
fn word_kind(word: &str) -> Kind {
    let mut buffer = [0; 8];
    let Some(upper) = buffer.get_mut(..word.len()) else { return Kind::Name };
    upper.copy_from_slice(word.as_bytes());
    upper.make_ascii_uppercase();
    match &*upper {
        b"NULL" | b"TRUE" | b"FALSE" => Kind::Literal,
        b"ALL" | b"ALTER" | b"AND" | b"AS" | b"ASC" | b"BEGIN" | b"BETWEEN" | b"BY" | b"CALL" | b"CASE"
        | b"COMMIT" | b"CREATE" | b"CROSS" | b"DEFAULT" | b"DELETE" | b"DESC" | b"DISTINCT" | b"DROP"
        | b"ELSE" | b"EXISTS" | b"EXPLAIN" | b"FOR" | b"FROM" | b"GROUP" | b"HAVING" | b"IGNORE" | b"IN"
        | b"INDEX" | b"INNER" | b"INSERT" | b"INTERVAL" | b"INTO" | b"IS" | b"JOIN" | b"KEY" | b"LEFT"
        | b"LIKE" | b"LIMIT" | b"NOT" | b"ON" | b"OR" | b"ORDER" | b"OUTER" | b"OVER" | b"PRIMARY"
        | b"REPLACE" | b"RIGHT" | b"ROLLBACK" | b"SELECT" | b"SET" | b"SHOW" | b"TABLE" | b"THEN"
        | b"UNION" | b"UPDATE" | b"USE" | b"USING" | b"VALUES" | b"WHEN" | b"WHERE" | b"WITH" => {
            Kind::Keyword
        }
        _ => Kind::Name,
    }
}

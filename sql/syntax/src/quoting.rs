//! The modes that change the meaning of quotes and backslashes.
//!
//! Statements are rewritten to the default rules when they arrive. Nothing later depends on these modes, so cached plans and stored
//! views mean the same in every session.

use twofold_expr::sql_mode::SqlMode;

use super::lexer::{quoted_length, unquote};

/// How a session reads strings and quoted names.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Quoting {
    /// `ANSI_QUOTES`.
    ansi_quotes: bool,
    /// `NO_BACKSLASH_ESCAPES`.
    plain_backslashes: bool,
}

impl From<SqlMode> for Quoting {
    fn from(mode: SqlMode) -> Quoting {
        Quoting {
            ansi_quotes: mode.has(SqlMode::ANSI_QUOTES),
            plain_backslashes: mode.has(SqlMode::NO_BACKSLASH_ESCAPES),
        }
    }
}

impl Quoting {
    /// For the `sql_mode` of another server, which can name modes that Twofold lacks.
    pub fn of_names(sql_mode: &str) -> Quoting {
        Quoting {
            ansi_quotes: sql_mode.contains("ANSI_QUOTES"),
            plain_backslashes: sql_mode.contains("NO_BACKSLASH_ESCAPES"),
        }
    }

    /// Whether this quote delimits a name instead of a string.
    pub(super) fn quotes_name(self, quote: u8) -> bool {
        quote == b'`' || quote == b'"' && self.ansi_quotes
    }

    /// The length of the string or quoted name at the start of `text`; `None` if it is not closed.
    pub fn length(self, text: &[u8]) -> Option<usize> {
        if self == Quoting::default() { quoted_length(text) } else { self.copy(text, &mut Vec::new()) }
    }

    /// The value of a whole string or quoted name.
    pub fn value(self, text: &[u8]) -> Vec<u8> {
        if self == Quoting::default() {
            return unquote(text);
        }
        let mut plain = Vec::new();
        self.copy(text, &mut plain).map(|_| unquote(&plain)).unwrap_or_default()
    }

    /// Appends the string or quoted name at the start of `text`, written by the default rules. Returns its length in `text`, or `None`
    /// if it is not closed.
    pub(super) fn copy(self, text: &[u8], out: &mut Vec<u8>) -> Option<usize> {
        let quote = text[0];
        if self.ansi_quotes && quote == b'"' {
            requote(text, b'`', b'`', out)
        } else if self.plain_backslashes && quote != b'`' {
            requote(text, quote, b'\\', out)
        } else {
            let length = quoted_length(text)?;
            out.extend_from_slice(&text[..length]);
            Some(length)
        }
    }

    /// Rewrites a statement that the server has generated, as for SHOW CREATE TABLE, with this session's quotes around names.
    pub fn shown(self, statement: String) -> String {
        if !self.ansi_quotes {
            return statement;
        }
        let (mut out, mut rest) = (Vec::with_capacity(statement.len()), statement.as_bytes());
        while let Some(&first) = rest.first() {
            let length = match first {
                b'`' => requote(rest, b'"', b'"', &mut out),
                // A string of a view's query, which must not turn into a name.
                b'"' => quoted_length(rest).inspect(|&length| {
                    let value = String::from_utf8_lossy(&unquote(&rest[..length])).into_owned();
                    out.extend(format!("'{}'", value.replace('\\', "\\\\").replace('\'', "''")).bytes());
                }),
                b'\'' => Quoting::default().copy(rest, &mut out),
                _ => {
                    out.push(first);
                    Some(1)
                }
            };
            let Some(length) = length else { return statement };
            rest = &rest[length..];
        }
        String::from_utf8(out).unwrap_or(statement)
    }
}

/// Copies a quoted text whose only escape is a doubled quote. The copy stands in `quote`, with `quote` and `special` doubled.
fn requote(text: &[u8], quote: u8, special: u8, out: &mut Vec<u8>) -> Option<usize> {
    let mut at = 1;
    out.push(quote);
    loop {
        let byte = *text.get(at)?;
        if byte == text[0] && text.get(at + 1) != Some(&byte) {
            out.push(quote);
            return Some(at + 1);
        }
        at += if byte == text[0] { 2 } else { 1 };
        out.extend(std::iter::repeat_n(byte, if byte == quote || byte == special { 2 } else { 1 }));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::text::Script;

    fn cut(query: &str, mode: SqlMode) -> Vec<String> {
        let mut script = Script::new(query.as_bytes(), mode).unwrap();
        std::iter::from_fn(|| script.next(mode).unwrap())
            .map(|text| String::from_utf8(text).unwrap())
            .collect()
    }

    #[test]
    fn quotes_end_where_the_mode_says() {
        assert_eq!(cut(r#"a "b\"; "`""" '"'"#, SqlMode::ANSI_QUOTES), [r"a `b\`", r#"```"` '"'"#]);
        assert_eq!(cut(r#"'a\'; "\%""" `\`"#, SqlMode::NO_BACKSLASH_ESCAPES), [r"'a\\'", r#""\\%""" `\`"#]);
    }

    #[test]
    fn a_change_of_mode_applies_to_the_rest_of_a_query() {
        let mut script = Script::new(br#"a "b"; c "d"; e"#, SqlMode::NONE).unwrap();
        assert_eq!(script.next(SqlMode::NONE).unwrap().unwrap(), br#"a "b""#);
        assert_eq!(script.next(SqlMode::ANSI_QUOTES).unwrap().unwrap(), b"c `d`");
        assert_eq!(script.remaining(), 1);
    }

    #[test]
    fn shown_statements_keep_their_strings() {
        let shown = Quoting::from(SqlMode::ANSI_QUOTES).shown(r#"`a"``` '`\'' "it's""#.to_owned());
        assert_eq!(shown, r#""a""`" '`\'' 'it''s'"#);
    }

    proptest! {
        #[test]
        fn a_string_with_doubled_quotes_keeps_its_value(value in r#"[a'"`\\%;n]{0,12}"#) {
            let statements = cut(&format!("'{}'", value.replace('\'', "''")), SqlMode::NO_BACKSLASH_ESCAPES);
            prop_assert_eq!(statements.len(), 1);
            prop_assert_eq!(unquote(statements[0].as_bytes()), value.as_bytes());
        }
    }
}

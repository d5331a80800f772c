//! Splits a statement into words, as far as is needed to see which objects it concerns. Twofold need not be able to parse it.

use std::ops::Range;

/// A name, keyword, string or punctuation mark.
#[derive(Clone, Debug)]
pub struct Word {
    /// Without its quotes.
    pub text: String,
    /// Whether it had any.
    pub is_quoted: bool,
    /// Its bytes in the statement.
    pub range: Range<usize>,
}

impl Word {
    /// Whether it is this keyword or mark.
    pub fn is(&self, keyword: &str) -> bool {
        !self.is_quoted && self.text.eq_ignore_ascii_case(keyword)
    }
}

fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '$' | '\u{80}'..)
}

/// The length and the content of the quoted text at the start.
fn quoted(text: &str, quote: char, has_escapes: bool) -> (usize, String) {
    let (mut content, mut characters) = (String::new(), text.char_indices().skip(1).peekable());
    while let Some((at, character)) = characters.next() {
        match character {
            '\\' if has_escapes => content.extend(characters.next().map(|(_, escaped)| escaped)),
            _ if character == quote && characters.next_if(|(_, next)| *next == quote).is_none() => {
                return (at + 1, content);
            }
            _ => content.push(character),
        }
    }
    (text.len(), content)
}

/// Its words, strings and punctuation. The content of `/*! … */` counts, and for MariaDB that of `/*M! … */`. Other comments do not.
pub fn words(text: &str, sql_mode: &str, is_mariadb: bool) -> Vec<Word> {
    let (has_escapes, has_ansi_quotes) =
        (!sql_mode.contains("NO_BACKSLASH_ESCAPES"), sql_mode.contains("ANSI_QUOTES"));
    let (mut words, mut at) = (Vec::new(), 0);
    while let Some(first) = text[at..].chars().next() {
        let rest = &text[at..];
        let (length, word) = match first {
            _ if let Some(content) =
                rest.strip_prefix("/*!").or(rest.strip_prefix("/*M!").filter(|_| is_mariadb)) =>
            {
                (rest.len() - content.trim_start_matches(|digit: char| digit.is_ascii_digit()).len(), None)
            }
            _ if let Some(comment) = rest.strip_prefix("/*") => {
                (comment.find("*/").map_or(rest.len(), |end| end + "/**/".len()), None)
            }
            _ if rest.starts_with("*/") => (2, None),
            _ if first == '#' || rest.starts_with("--") && rest[2..].starts_with(char::is_whitespace) => {
                (rest.find('\n').unwrap_or(rest.len()), None)
            }
            _ if first.is_ascii_whitespace() => (1, None),
            '`' | '"' | '\'' => {
                let (length, content) =
                    quoted(rest, first, has_escapes && (first == '\'' || first == '"' && !has_ansi_quotes));
                (length, Some((content, true)))
            }
            _ if is_name_character(first) => {
                let length = rest.find(|character| !is_name_character(character)).unwrap_or(rest.len());
                (length, Some((rest[..length].into(), false)))
            }
            _ => (1, Some((first.into(), false))),
        };
        words.extend(word.map(|(text, is_quoted)| Word { text, is_quoted, range: at..at + length }));
        at += length;
    }
    words
}

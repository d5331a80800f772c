//! Splits a statement into words, as far as is needed to see which objects it concerns. Twofold need not be able to parse it.

use std::ops::Range;

#[derive(Clone, Debug)]
pub(super) struct Word {
    /// Without its quotes.
    pub text: String,
    pub is_quoted: bool,
    pub range: Range<usize>,
}

impl Word {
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
            '\\' if has_escapes && quote != '`' => {
                content.extend(characters.next().map(|(_, escaped)| escaped))
            }
            _ if character == quote && characters.next_if(|(_, next)| *next == quote).is_none() => {
                return (at + 1, content);
            }
            _ => content.push(character),
        }
    }
    (text.len(), content)
}

/// Its words, strings and punctuation. The content of `/*! … */` counts, and other comments do not.
pub(super) fn words(text: &str, has_escapes: bool) -> Vec<Word> {
    let (mut words, mut at) = (Vec::new(), 0);
    while let Some(first) = text[at..].chars().next() {
        let rest = &text[at..];
        let through = |end: &str| rest.find(end).map_or(rest.len(), |found| found + end.len());
        let (length, word) = match first {
            _ if rest.starts_with("/*!") => {
                (3 + rest[3..].bytes().take_while(u8::is_ascii_digit).count(), None)
            }
            _ if rest.starts_with("/*") => (through("*/"), None),
            _ if rest.starts_with("*/") => (2, None),
            _ if first == '#' || rest.starts_with("--") && rest[2..].starts_with(char::is_whitespace) => {
                (through("\n"), None)
            }
            _ if first.is_ascii_whitespace() => (1, None),
            '`' | '"' | '\'' => {
                let (length, content) = quoted(rest, first, has_escapes);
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

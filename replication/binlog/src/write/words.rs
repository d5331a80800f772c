//! Finds the words of a generated statement or of a stored program.

use twofold_sql_syntax::{self as parse, quoting::Quoting};

/// Splits a text into tokens, comments and single spaces. Joined, they give the text again.
pub(super) fn pieces(text: &str) -> impl Iterator<Item = &str> {
    parse::pieces::pieces(text, Quoting::default(), false).map(|piece| &text[piece.range])
}

/// The position of a phrase that does not begin within quotes or within a word.
pub(super) fn find(text: &str, phrase: &str) -> Option<usize> {
    let mut starts = pieces(text).scan(0, |end, piece| Some(std::mem::replace(end, *end + piece.len())));
    starts.find(|&start| text[start..].starts_with(phrase))
}

/// Replaces each such occurrence of a phrase.
pub(super) fn replace(mut text: &str, phrase: &str, by: &str) -> String {
    let mut result = String::new();
    while let Some(at) = find(text, phrase) {
        result.extend([&text[..at], by]);
        text = &text[at + phrase.len()..];
    }
    result + text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_text_is_left_alone() {
        let text = r"x `x``x` 'x\'x''x' xé ax /* it's */ x -- it's";
        assert_eq!(pieces(text).collect::<String>(), text);
        assert_eq!(replace(text, "x ", "y "), r"y `x``x` 'x\'x''x' xé ax /* it's */ y -- it's");
        assert_eq!(find("'open x", "x"), None);
    }
}

//! Finds the words of a generated statement or of a stored program.

/// Splits a text into quoted parts, words and single other characters. Joined, they give the text again.
pub(super) fn pieces(text: &str) -> impl Iterator<Item = &str> {
    let is_of_word = |character: char| character.is_alphanumeric() || matches!(character, '_' | '$');
    let mut rest = text;
    std::iter::from_fn(move || {
        let length = match rest.chars().next()? {
            '/' if rest.starts_with("/* ") => rest.find("*/").map(|end| end + 2),
            '-' | '#' if rest.starts_with("-- ") || rest.starts_with('#') => rest.find('\n'),
            '`' | '\'' | '"' => quoted_length(rest.as_bytes()),
            first if is_of_word(first) => rest.find(|character| !is_of_word(character)),
            other => Some(other.len_utf8()),
        };
        let piece;
        (piece, rest) = rest.split_at(length.unwrap_or(rest.len()));
        Some(piece)
    })
}

fn quoted_length(text: &[u8]) -> Option<usize> {
    let (quote, mut at) = (text[0], 1);
    loop {
        match *text.get(at)? {
            b'\\' if quote != b'`' => at += 2,
            byte if byte != quote => at += 1,
            _ if text.get(at + 1) == Some(&quote) => at += 2,
            _ => return Some(at + 1),
        }
    }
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

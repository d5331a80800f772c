//! The patterns of `KEYS`, `SCAN` and `PSUBSCRIBE`: `*`, `?`, `[a-z]`, `[^a]` and backslash escapes.

/// Whether the whole text matches. The worst case takes time proportional to the product of the lengths.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let mut unlimited = usize::MAX;
    matches_within(pattern, text, &mut unlimited) == Some(true)
}

/// Like [`matches()`], but deducts each pattern byte examined from `budget`, and returns `None` when that runs out.
pub fn matches_within(mut pattern: &[u8], mut text: &[u8], budget: &mut usize) -> Option<bool> {
    if text.is_empty() {
        return Some(matches!(pattern, b"" | b"*"));
    }
    // Only the latest star is ever retried: it can absorb anything that an earlier one could.
    let mut retry = None;
    loop {
        let (matched, rest) = match (pattern, text) {
            (b"*", _) | ([], []) => return Some(true),
            ([b'*', rest @ ..], _) => {
                retry = Some((rest, text));
                (true, rest)
            }
            (_, []) => return Some(false),
            (_, [byte, rest @ ..]) => {
                text = rest;
                match_byte(pattern, *byte)
            }
        };
        *budget = budget.checked_sub(pattern.len() - rest.len())?;
        pattern = rest;
        if !matched {
            let Some((after_star, [_, shorter @ ..])) = retry else { return Some(false) };
            (pattern, text) = (after_star, shorter);
            retry = Some((pattern, text));
        }
    }
}

/// Returns whether the first item of the pattern matches, and the pattern after that item.
fn match_byte(pattern: &[u8], byte: u8) -> (bool, &[u8]) {
    match pattern {
        [] => (false, pattern),
        [b'?', rest @ ..] => (true, rest),
        [b'[', b'^', class @ ..] => {
            let (found, rest) = match_class(class, byte);
            (!found, rest)
        }
        [b'[', class @ ..] => match_class(class, byte),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte, rest),
    }
}

/// A class without a closing bracket extends to the end of the pattern.
fn match_class(mut class: &[u8], byte: u8) -> (bool, &[u8]) {
    let mut found = false;
    loop {
        let (from, to, rest) = match class {
            [] => return (found, class),
            [b']', rest @ ..] => return (found, rest),
            [b'\\', literal, rest @ ..] => (literal, literal, rest),
            [from, b'-', to, rest @ ..] => (from.min(to), from.max(to), rest),
            [literal, rest @ ..] => (literal, literal, rest),
        };
        found |= (*from..=*to).contains(&byte);
        class = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_texts() {
        for (pattern, yes, no) in [
            ("a*b?", "abxbc", "abxb"),
            ("[c-a][^x]**", "by", "bx"),
            (r"\*[\]]\", r"*]\", r"a]\"),
            ("[ab", "b", "[ab"),
        ] {
            assert!(matches(pattern.as_bytes(), yes.as_bytes()), "{pattern}");
            assert!(!matches(pattern.as_bytes(), no.as_bytes()), "{pattern}");
        }
    }

    #[test]
    fn backtracking_is_bounded() {
        let text = [b'a'; 1000];
        assert_eq!(matches_within(("a*".repeat(50) + "b").as_bytes(), &text, &mut 2000), Some(false));
        assert_eq!(matches_within(b"*aaaaaaaab", &text, &mut 2000), None);
    }
}

//! The optimizer hint `/*+ MAX_EXECUTION_TIME(n) */`. All other hints are ordinary comments.

use std::time::Duration;

use super::lexer::is_name_byte;

const NAME: &str = "MAX_EXECUTION_TIME";
/// The start of the hint as [`keep`] writes it.
const PREFIX: &str = " /*+ MAX_EXECUTION_TIME(";

/// Appends the hint to `statement` in a canonical form, if `comment` has one and follows SELECT.
pub(super) fn keep(comment: &[u8], statement: &mut Vec<u8>) {
    let Some(milliseconds) = comment.strip_prefix(b"/*+").and_then(argument) else { return };
    let before = statement.trim_ascii_end();
    let word = before.rsplit(|&byte| !is_name_byte(byte)).next().unwrap_or_default();
    if word.eq_ignore_ascii_case(b"select") {
        statement.truncate(before.len());
        statement.extend(format!("{PREFIX}{milliseconds}) */").bytes());
    }
}

fn argument(hints: &[u8]) -> Option<u32> {
    let start = hints.windows(NAME.len()).position(|word| word.eq_ignore_ascii_case(NAME.as_bytes()))?;
    let rest = hints[start + NAME.len()..].trim_ascii_start().strip_prefix(b"(")?;
    let digits = &rest[..rest.iter().position(|&byte| byte == b')')?];
    str::from_utf8(digits.trim_ascii()).ok()?.parse().ok()
}

/// The time limit in the text between SELECT and the next token, as [`keep`] has written it. As in MySQL, 0 means no hint.
pub(crate) fn time_limit(gap: &[u8]) -> Option<Duration> {
    let milliseconds = argument(gap.strip_prefix(b" /*+")?)?;
    (milliseconds > 0).then(|| Duration::from_millis(milliseconds.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::{parse, text::split_in};

    #[test]
    fn the_hint_counts_after_the_outermost_select() {
        for (query, milliseconds) in [
            ("SELECT /*+ MAX_EXECUTION_TIME(5) */ 1", Some(5)),
            ("/* a */ select\n/*+ BKA(t's) max_execution_time ( 70 )*/1", Some(70)),
            ("(SELECT /*+ MAX_EXECUTION_TIME(5) */ 1) UNION (SELECT 2)", Some(5)),
            ("WITH c AS (SELECT 'ä') SELECT /*+ MAX_EXECUTION_TIME(5) */ * FROM c", Some(5)),
            ("SELECT /*+ MAX_EXECUTION_TIME(0) */ 1", None),
            ("SELECT /*+ MAX_EXECUTION_TIME(x) */ 1", None),
            ("SELECT /* MAX_EXECUTION_TIME(5) */ 1", None),
            ("SELECT 1 /*+ MAX_EXECUTION_TIME(5) */", None),
            ("SELECT (SELECT /*+ MAX_EXECUTION_TIME(5) */ 1)", None),
            ("SELECT 1 UNION SELECT /*+ MAX_EXECUTION_TIME(5) */ 2", None),
            ("WITH c AS (SELECT /*+ MAX_EXECUTION_TIME(5) */ 1) SELECT * FROM c", None),
            ("SELECT 'SELECT /*+ MAX_EXECUTION_TIME(5) */'", None),
        ] {
            let statements = split_in(query.as_bytes(), Default::default()).unwrap();
            assert_eq!(
                parse(&statements[0]).unwrap().time_limit,
                milliseconds.map(Duration::from_millis),
                "{query}"
            );
        }
    }
}

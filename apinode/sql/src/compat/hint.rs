//! The predecessor of `Parsed::time_limit`.

use std::time::Duration;

use crate::parse::Scanner;

/// The time limit of a query, given as [`text::cut`](crate::parse::text::cut) returns it. As in MySQL, the hint counts only after the
/// first SELECT of the outermost query, and 0 means no hint.
#[deprecated(note = "the parser reads the hint")]
pub fn max_execution_time(query: &str) -> Option<Duration> {
    let mut depth = 0;
    let select = Scanner::of(query).tokens().skip_while(|token| token.is("(")).find(|token| {
        depth += i32::from(token.is("(")) - i32::from(token.is(")"));
        depth == 0 && token.is("SELECT")
    })?;
    crate::parse::hint::time_limit(select.advanced().gap())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hint_counts_after_the_outermost_select() {
        let limit = max_execution_time("WITH c AS (SELECT 1) SELECT /*+ MAX_EXECUTION_TIME(5) */ 1");
        assert_eq!(limit, Some(Duration::from_millis(5)));
        assert_eq!(max_execution_time("SELECT (SELECT /*+ MAX_EXECUTION_TIME(5) */ 1)"), None);
    }
}

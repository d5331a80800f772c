//! The optimizer hints that can change a result: MAX_EXECUTION_TIME and SET_VAR. All others are ordinary comments.

use std::time::Duration;

use twofold_expr::value::Datum;

use super::{
    Parser, Scanner,
    lexer::{Kind, is_name_byte},
};

const TIME_LIMIT: &str = "MAX_EXECUTION_TIME";
const SET_VAR: &str = "SET_VAR";
/// The words after which a comment has hints.
const VERBS: [&str; 5] = ["select", "insert", "replace", "update", "delete"];

/// Appends `comment` to `statement`, if it has one of these hints and follows a verb.
pub(super) fn keep(comment: &[u8], statement: &mut Vec<u8>) {
    if arguments(comment, TIME_LIMIT).chain(arguments(comment, SET_VAR)).next().is_none() {
        return;
    }
    let before = statement.trim_ascii_end();
    let word = before.rsplit(|&byte| !is_name_byte(byte)).next().unwrap_or_default();
    if VERBS.iter().any(|verb| word.eq_ignore_ascii_case(verb.as_bytes())) {
        statement.truncate(before.len());
        statement.push(b' ');
        statement.extend_from_slice(comment);
    }
}

/// Whether a statement from `keep` can have hints.
pub fn may_be_in(statement: &str) -> bool {
    memchr::memchr_iter(b'+', statement.as_bytes()).any(|at| statement.as_bytes()[..at].ends_with(b"/*"))
}

/// The text in the parentheses of each hint with this name, in the comment at the start of `gap`.
fn arguments<'g>(gap: &'g [u8], name: &'static str) -> impl Iterator<Item = &'g str> {
    let hints = gap.trim_ascii_start().strip_prefix(b"/*+").unwrap_or_default();
    let hints = &hints[..memchr::memmem::find(hints, b"*/").unwrap_or(0)];
    hints.split_inclusive(|byte| *byte == b')').filter_map(move |hint| {
        let (own, argument) = str::from_utf8(hint).ok()?.strip_suffix(')')?.split_once('(')?;
        own.trim().eq_ignore_ascii_case(name).then_some(argument.trim())
    })
}

/// The time limit in the text between SELECT and the next token. As in MySQL, 0 means no hint.
pub(crate) fn time_limit(gap: &[u8]) -> Option<Duration> {
    let milliseconds: u32 = arguments(gap, TIME_LIMIT).next()?.parse().ok()?;
    (milliseconds > 0).then(|| Duration::from_millis(milliseconds.into()))
}

/// A string, a word, or a number that can end in K, M or G.
fn value(text: &str) -> Datum {
    let scanner = Scanner::of(text);
    if scanner.kind == Kind::String {
        return Datum::Text(scanner.value());
    }
    let scaled = |(unit, shift): ([char; 2], u32)| {
        text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(1 << shift)
    };
    let size = [(['K', 'k'], 10), (['M', 'm'], 20), (['G', 'g'], 30)].into_iter().find_map(scaled);
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    size.map(Datum::UInt)
        .or_else(|| Datum::parse_exact(text).filter(|_| is_number))
        .unwrap_or_else(|| text.into())
}

impl Parser<'_> {
    /// Records the SET_VAR hints that follow the verb which has just been read.
    pub(super) fn variable_hints(&mut self) {
        for argument in arguments(self.gap(), SET_VAR) {
            let (name, text) = argument.split_once('=').unwrap_or((argument, ""));
            self.parsed.variable_hints.push((name.trim().to_lowercase(), value(text.trim())));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{parse, text::split_in};

    #[test]
    fn variables_are_read_after_each_verb() {
        let query = "INSERT /*+ set_var(A = 'x y') NO_ICP(t) SET_VAR(b=2K) */ INTO t SELECT /*+ SET_VAR(c=OFF) SET_VAR(d=15) */ 1 /*+ SET_VAR(e=1) */";
        let statement = &split_in(query.as_bytes(), Default::default()).unwrap()[0];
        let hints = parse(statement).unwrap().variable_hints;
        let hints: Vec<String> =
            hints.iter().map(|(name, value)| format!("{name}={}", value.text())).collect();
        assert_eq!(hints, ["a=x y", "b=2048", "c=OFF", "d=15"]);
        assert!(may_be_in(statement) && !may_be_in("SELECT 1 + 2"));
    }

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

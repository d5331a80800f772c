//! The rows of a long INSERT, as dumps have them: literals and NOW() alone. The parser would take a hundred times the memory of their text,
//! so it is given the first row, and the others are read when they are inserted.

use std::sync::Arc;

use super::lexer;
use crate::{
    bind::{checked_number, number},
    charset::Charset,
    expression::{convert::hex_number, function::unhex},
    plan::json_text,
    types::SqlType,
    value::Datum,
};

/// Rows of literals, as they are written.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PlainRows {
    text: Arc<str>,
    count: usize,
    /// The types of the columns that receive the values, once the statement is bound.
    types: Vec<SqlType>,
    /// The connection's character set, in which a string is stored in a binary column.
    charset: Charset,
    /// Whether a value is NOW().
    reads_clock: bool,
    /// The value of NOW(6), once the statement is bound.
    now: i64,
    /// Whether JSON columns receive the normal form of a string.
    pub(crate) normalizes_json: bool,
}

/// A value as it is written.
enum Literal<'t> {
    Null,
    Default,
    /// NOW() or CURRENT_TIMESTAMP, with its fractional digits.
    Now(u8),
    Number(&'t str),
    /// A string with its quotes.
    Text(&'t str),
    /// The same after `_binary`.
    Bytes(&'t str),
    /// Hexadecimal digits.
    Digits(String),
    /// The same after `_binary`, which are never a number.
    BinaryDigits(String),
}

/// Takes the rows behind the first one out of an INSERT or REPLACE; `None` if there are none, or not of literals alone.
pub fn cut(text: &str) -> Option<(String, PlainRows)> {
    let mut scanner = Scanner { text, at: 0 };
    scanner.find_values()?;
    scanner.skip_group()?;
    let first = scanner.at;
    let (mut count, mut reads_clock) = (0, false);
    while scanner.takes(b',') {
        scanner.row(&mut |literal| reads_clock |= matches!(literal, Literal::Now(_)))?;
        count += 1;
    }
    if count == 0 {
        return None;
    }
    let rest = format!("{} {}", &text[..first], &text[scanner.at..]);
    Some((
        rest,
        PlainRows { text: text[first..scanner.at].into(), count, reads_clock, ..PlainRows::default() },
    ))
}

/// An INSERT or REPLACE of one row of literals with placeholders in their place, and what they were. Who writes values into the text
/// sends another one each time; this stays the same, so it is parsed once.
pub fn take_literals(text: &str) -> Option<(String, Vec<Datum>)> {
    let mut scanner = Scanner { text, at: 0 };
    scanner.while_is(|byte| byte.is_ascii_whitespace());
    let first = scanner.word();
    (first.eq_ignore_ascii_case("insert") || first.eq_ignore_ascii_case("replace")).then_some(())?;
    scanner.find_values()?;
    let (mut template, mut values) = (format!("{} (", &text[..scanner.at]), Vec::new());
    scanner.row(&mut |literal| match literal.datum() {
        // The binder decides whether a short hexadecimal literal is a number.
        _ if let Literal::Digits(digits) = &literal
            && digits.len() <= 16 =>
        {
            template.extend(["X'", digits, "',"]);
        }
        _ if let Literal::Now(digits) = literal => template.push_str(&format!("NOW({digits}),")),
        Some(value) => {
            template.push_str("?,");
            values.push(value);
        }
        None => template.push_str("DEFAULT,"),
    })?;
    template.pop();
    let rest = &text[scanner.at..];
    let has_other_placeholders = || template.matches('?').count() > values.len() || rest.contains('?');
    if scanner.takes(b',') || has_other_placeholders() {
        return None;
    }
    template.push(')');
    template.push_str(rest);
    Some((template, values))
}

impl PlainRows {
    /// Sets the types of the receiving columns, which decide whether a hexadecimal literal is a number, and the local time.
    pub(crate) fn bind(&mut self, types: Vec<SqlType>, charset: Charset, now: i64) {
        (self.types, self.charset, self.now) = (types, charset, now);
    }

    /// Whether the rows depend on when they are bound.
    pub(crate) fn reads_clock(&self) -> bool {
        self.reads_clock
    }

    fn value(&self, literal: &Literal<'_>, column: usize) -> Option<Datum> {
        if let Literal::Now(digits) = *literal {
            let now = Datum::DateTime(self.now - self.now.rem_euclid(10i64.pow(6 - u32::from(digits))));
            let is_string = self.types.get(column).is_some_and(|to| to.is_string());
            return Some(if is_string { Datum::Text(now.render(SqlType::DateTime(digits))) } else { now });
        }
        let value = literal.datum()?;
        if matches!(literal, Literal::Digits(_)) && self.types.get(column).is_some_and(|to| to.is_number()) {
            return value.as_bytes().and_then(hex_number).or(Some(value));
        }
        if self.types.get(column).is_some_and(|to| to.is_binary()) {
            return Some(self.charset.original_bytes(&value).map_or(value, Datum::Binary));
        }
        if self.normalizes_json && self.types.get(column) == Some(&SqlType::Json) {
            return Some(json_text::input_value(value));
        }
        Some(value)
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Their values, one row after the other; `None` is the column's default.
    pub fn iter(&self) -> impl Iterator<Item = Vec<Option<Datum>>> + '_ {
        let mut scanner = Scanner { text: &self.text, at: 0 };
        std::iter::from_fn(move || {
            let mut row = Vec::new();
            scanner.takes(b',').then_some(())?;
            scanner.row(&mut |literal| row.push(self.value(&literal, row.len())))?;
            Some(row)
        })
    }
}

impl Literal<'_> {
    fn datum(&self) -> Option<Datum> {
        Some(match self {
            Literal::Default | Literal::Now(_) => return None,
            Literal::Null => Datum::Null,
            Literal::Number(text) => number(text),
            Literal::Digits(text) | Literal::BinaryDigits(text) => {
                Datum::Binary(unhex(text).unwrap_or_default())
            }
            Literal::Bytes(text) => Datum::Binary(lexer::unquote(text.as_bytes())),
            Literal::Text(text) => {
                Datum::Text(String::from_utf8(lexer::unquote(text.as_bytes())).unwrap_or_default())
            }
        })
    }
}

struct Scanner<'t> {
    text: &'t str,
    at: usize,
}

impl<'t> Scanner<'t> {
    fn byte(&self, ahead: usize) -> Option<u8> {
        self.text.as_bytes().get(self.at + ahead).copied()
    }

    fn while_is(&mut self, is: impl Fn(u8) -> bool) -> &'t str {
        let rest = &self.text[self.at..];
        let length = rest.bytes().position(|byte| !is(byte)).unwrap_or(rest.len());
        self.at += length;
        &rest[..length]
    }

    /// Steps over this sign, if it is the next one.
    fn takes(&mut self, sign: u8) -> bool {
        self.while_is(|byte| byte.is_ascii_whitespace());
        let is = self.byte(0) == Some(sign);
        self.at += usize::from(is);
        is
    }

    /// Steps over what stands in quotes, of which the first one is next.
    fn quoted(&mut self) -> Option<&'t str> {
        let start = self.at;
        self.at += lexer::quoted_length(&self.text.as_bytes()[start..])?;
        Some(&self.text[start..self.at])
    }

    fn word(&mut self) -> &'t str {
        self.while_is(lexer::is_name_byte)
    }

    /// Goes behind the word VALUES.
    fn find_values(&mut self) -> Option<()> {
        loop {
            let word = self.word();
            match word.to_ascii_lowercase().as_str() {
                "values" | "value" => return Some(()),
                "select" | "set" => return None,
                "" => match self.byte(0)? {
                    b'(' => self.skip_group()?,
                    b'`' | b'\'' | b'"' => drop(self.quoted()?),
                    _ => self.at += 1,
                },
                _ => {}
            }
        }
    }

    /// Steps over what stands in parentheses.
    fn skip_group(&mut self) -> Option<()> {
        self.takes(b'(').then_some(())?;
        let mut depth = 1;
        while depth > 0 {
            self.while_is(|byte| !matches!(byte, b'(' | b')' | b'\'' | b'"' | b'`'));
            match self.byte(0)? {
                b'(' => depth += 1,
                b')' => depth -= 1,
                _ => {
                    self.quoted()?;
                    continue;
                }
            }
            self.at += 1;
        }
        Some(())
    }

    /// Reads a row of literals; `None` if it is none.
    fn row(&mut self, take: &mut dyn FnMut(Literal<'t>)) -> Option<()> {
        self.takes(b'(').then_some(())?;
        loop {
            take(self.literal()?);
            if !self.takes(b',') {
                return self.takes(b')').then_some(());
            }
        }
    }

    fn literal(&mut self) -> Option<Literal<'t>> {
        self.while_is(|byte| byte.is_ascii_whitespace());
        let rest = &self.text[self.at..];
        let sign = usize::from(rest.starts_with('-'));
        if let Some(number) = lexer::number(&rest[sign..]) {
            self.at += sign + number.len();
            // The binder reports a number that is too large.
            let fits = number.len() < 20 && !number.contains(['e', 'E']) || checked_number(number).is_some();
            return fits.then(|| Literal::Number(&rest[..sign + number.len()]));
        }
        if let Some(string) = self.string() {
            return Some(string);
        }
        match self.word().to_ascii_lowercase().as_str() {
            "null" => Some(Literal::Null),
            "default" => Some(Literal::Default),
            "now" | "current_timestamp" if self.takes(b'(') => {
                let digits = self.while_is(|byte| byte.is_ascii_digit());
                let digits =
                    if digits.is_empty() { 0 } else { digits.parse().ok().filter(|digits| *digits <= 6)? };
                self.takes(b')').then_some(Literal::Now(digits))
            }
            "current_timestamp" => Some(Literal::Now(0)),
            "_binary" => match self.string()? {
                Literal::Text(text) => Some(Literal::Bytes(text)),
                Literal::Digits(digits) => Some(Literal::BinaryDigits(digits)),
                _ => None,
            },
            _ => None,
        }
    }

    /// A quoted, hexadecimal or bit string.
    fn string(&mut self) -> Option<Literal<'t>> {
        self.while_is(|byte| byte.is_ascii_whitespace());
        if matches!(self.byte(0)?, b'\'' | b'"') {
            return self.quoted().map(Literal::Text);
        }
        let (digits, length) = lexer::bit_string(&self.text[self.at..])?;
        self.at += length;
        Some(Literal::Digits(digits))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::decimal::Decimal;

    fn rows(text: &str) -> Option<(String, Vec<Vec<Option<Datum>>>)> {
        cut(text).map(|(rest, rows)| (rest, rows.iter().collect()))
    }

    #[test]
    fn literals_of_one_row_become_placeholders() {
        let taken = |text| take_literals(text).map(|(text, values)| (text, values.len()));
        let some = |text: &str, count| Some((text.to_owned(), count));
        assert_eq!(
            taken(" insert INTO t VALUES(1,'a?''b', default, NULL)"),
            some(" insert INTO t VALUES (?,?,DEFAULT,?)", 3)
        );
        assert_eq!(
            taken("REPLACE t (a) VALUE ( -1.5 ) ON DUPLICATE KEY UPDATE a = 2"),
            some("REPLACE t (a) VALUE (?) ON DUPLICATE KEY UPDATE a = 2", 1)
        );
        for other in [
            "INSERT INTO t VALUES (1), (2)",
            "INSERT INTO t VALUES (1 + 1)",
            "INSERT INTO t VALUES (?)",
            "INSERT INTO t VALUES (1) ON DUPLICATE KEY UPDATE a = ?",
            "INSERT INTO `?` VALUES (1)",
            "INSERT INTO t SELECT 1",
            "UPDATE t SET a = 1",
        ] {
            assert_eq!(taken(other), None, "{other}");
        }
    }

    #[test]
    fn rows_behind_the_first_are_cut() {
        let (rest, rows) = rows(
            "INSERT INTO `values (` (a, `value`) VALUES (f(')'), 1) , ( -5 ,'it''s\\n\\%\\\\') ,(NULL,0x0aF)\n,(1.50,DEFAULT),\
             (1e2,0xff) ON DUPLICATE KEY UPDATE a = VALUES(a)",
        )
        .unwrap();
        assert_eq!(
            rest,
            "INSERT INTO `values (` (a, `value`) VALUES (f(')'), 1) ON DUPLICATE KEY UPDATE a = VALUES(a)"
        );
        let some = |a: Datum, b: Datum| vec![Some(a), Some(b)];
        let exact = Datum::Decimal(Decimal { digits: 150, scale: 2 });
        let expected = vec![
            some(Datum::Int(-5), "it's\n\\%\\".into()),
            some(Datum::Null, Datum::Binary(vec![0, 0xaf])),
            vec![Some(exact), None],
            some(Datum::Double(100.0), Datum::Binary(vec![0xff])),
        ];
        assert_eq!(rows, expected);
    }

    #[test]
    fn what_is_no_literal_is_left_to_the_parser() {
        for text in [
            "INSERT INTO t VALUES (1)",
            "INSERT INTO t VALUES (1), (1 + 1)",
            "INSERT INTO t VALUES (1), (f(1))",
            "INSERT INTO t VALUES (1), (?)",
            "INSERT INTO t VALUES (1), ('a' 'b')",
            "INSERT INTO t VALUES (1), (1a)",
            "INSERT INTO t VALUES (1), (-)",
            "INSERT INTO t VALUES (1), (1e)",
            "INSERT INTO t VALUES (1), (x'0aF')",
            "INSERT INTO t VALUES (1), ('a)",
            "INSERT INTO t VALUES (1), ()",
            "INSERT INTO t VALUES (1),",
            "INSERT INTO t SELECT 1, (1) FROM v",
            "INSERT INTO t SET a = VALUES(a), (1)",
            "INSERT INTO t VALUES ROW(1), ROW(2)",
            "INSERT",
        ] {
            assert_eq!(cut(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn odd_texts_never_panic(text: String, near in "[a(),'\\\\`\"0-9.exX \\-é]{0,30}") {
            let _ = rows(&format!("INSERT INTO t VALUES (1), {text}"));
            let _ = rows(&format!("INSERT INTO t VALUES {near}"));
            let _ = rows(&format!("INSERT INTO t VALUES (1), ({near}), (2)"));
        }
    }
}

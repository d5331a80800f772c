//! The rows of a long INSERT, as dumps have them: literals and NOW() alone. The parser would take a hundred times the memory of their text,
//! so it is given the first row, and the others are read when they are inserted.

use std::sync::Arc;

use twofold_expr::{
    charset::Charset,
    expression::{convert::hex_number, json::stored_input, string::unhex},
    types::SqlType,
    value::Datum,
};

use super::{
    Scanner,
    lexer::{self, Kind},
    number::{checked_number, number},
    scanner::string,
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
    pub normalizes_json: bool,
}

/// A value as it is written.
enum Literal<'t> {
    Null,
    Default,
    /// NOW() or CURRENT_TIMESTAMP, with its fractional digits.
    Now(u8),
    Number(&'t str),
    /// A string with its quotes.
    Text(&'t [u8]),
    /// The same after `_binary`.
    Bytes(&'t [u8]),
    /// Hexadecimal digits.
    Digits(String),
    /// The same after `_binary`, which are never a number.
    BinaryDigits(String),
}

/// An INSERT or REPLACE of one row of literals with placeholders in their place, and what they were. Who writes values into the text
/// sends another one each time; this stays the same, so it is parsed once.
pub(crate) fn take_literals(text: &str) -> Option<(String, Vec<Datum>)> {
    let mut scanner = Scanner::of(text);
    (scanner.take_any(&["INSERT", "REPLACE"]) && scanner.skip_past_values()).then_some(())?;
    let (mut template, mut values) = (format!("{} (", &text[..scanner.passed]), Vec::new());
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
    let rest = &text[scanner.passed..];
    let has_other_placeholders = || template.matches('?').count() > values.len() || rest.contains('?');
    if scanner.is(",") || has_other_placeholders() {
        return None;
    }
    template.push(')');
    template.push_str(rest);
    Some((template, values))
}

impl PlainRows {
    /// Passes `, (…), …` if all of those rows have only literals. They do not count against the limit on tokens.
    pub(crate) fn take(scanner: &mut Scanner<'_>) -> Option<PlainRows> {
        let (mut ahead, mut count, mut reads_clock) = (*scanner, 0, false);
        ahead.remaining = usize::MAX;
        while ahead.take(",") {
            ahead.row(&mut |literal| reads_clock |= matches!(literal, Literal::Now(_)))?;
            count += 1;
        }
        let text = str::from_utf8(ahead.since(scanner.start)).ok().filter(|_| count > 0)?.into();
        ahead.remaining = scanner.remaining;
        *scanner = ahead;
        Some(PlainRows { text, count, reads_clock, ..PlainRows::default() })
    }

    /// Sets the types of the receiving columns, which decide whether a hexadecimal literal is a number, and the local time.
    pub fn bind(&mut self, types: Vec<SqlType>, charset: Charset, now: i64) {
        (self.types, self.charset, self.now) = (types, charset, now);
    }

    /// Whether the rows depend on when they are bound.
    pub fn reads_clock(&self) -> bool {
        self.reads_clock
    }

    fn value(&self, literal: &Literal<'_>, column: usize) -> Option<Datum> {
        if let Literal::Now(digits) = *literal {
            let now = Datum::DateTime(twofold_expr::temporal::truncate(self.now, digits));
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
            return Some(stored_input(value));
        }
        Some(value)
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Their values, one row after the other; `None` is the column's default.
    pub fn iter(&self) -> impl Iterator<Item = Vec<Option<Datum>>> + '_ {
        let mut scanner = Scanner::of(&self.text);
        std::iter::from_fn(move || {
            let mut row = Vec::new();
            scanner.take(",").then_some(())?;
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
            Literal::Bytes(text) => Datum::Binary(lexer::unquote(text)),
            Literal::Text(text) => Datum::Text(String::from_utf8(lexer::unquote(text)).unwrap_or_default()),
        })
    }
}

impl<'t> Scanner<'t> {
    /// Passes the tokens up to the keyword VALUES of an INSERT, and that too. False if there is none.
    pub(crate) fn skip_past_values(&mut self) -> bool {
        while !self.take_any(&["VALUES", "VALUE"]) {
            if self.is_at_end() || self.is_any(&["SELECT", "SET"]) {
                return false;
            }
            if self.take("(") {
                self.skip_past_closing();
            } else {
                self.advance();
            }
        }
        true
    }

    /// Reads a row of literals; `None` if it is none.
    fn row(&mut self, take: &mut dyn FnMut(Literal<'t>)) -> Option<()> {
        self.take("(").then_some(())?;
        loop {
            take(self.plain_literal()?);
            if !self.take(",") {
                return self.take(")").then_some(());
            }
        }
    }

    /// Passes a number or a string without a prefix, and returns its value.
    pub(super) fn number_or_string(&mut self) -> Option<Datum> {
        let is_candidate = matches!(self.kind, Kind::Number | Kind::String) || self.is("-");
        is_candidate.then(|| self.plain_literal()?.datum())?
    }

    fn plain_literal(&mut self) -> Option<Literal<'t>> {
        let start = self.start;
        if self.take("-") && (self.kind != Kind::Number || self.start != self.passed) {
            return None;
        }
        let kind = self.kind;
        let literal = match kind {
            Kind::Number => {
                let number = str::from_utf8(&self.text()[start..self.end]).ok()?;
                // The binder reports a number that is too large.
                let is_small = self.token().len() < 20 && !self.token().iter().any(u8::is_ascii_alphabetic);
                (is_small || checked_number(&string(self.token())).is_some())
                    .then_some(Literal::Number(number))?
            }
            Kind::String => Literal::Text(self.token()),
            Kind::Hex | Kind::Bits => Literal::Digits(self.value()),
            _ if self.is("NULL") => Literal::Null,
            _ if self.is("DEFAULT") => Literal::Default,
            _ if self.take_any(&["NOW (", "CURRENT_TIMESTAMP ("]) => {
                let digits =
                    if self.is(")") { 0 } else { self.integer().ok().filter(|digits| *digits <= 6)? };
                self.is(")").then_some(Literal::Now(digits))?
            }
            _ if self.is("CURRENT_TIMESTAMP") => Literal::Now(0),
            _ if self.take("_BINARY") => match self.kind {
                Kind::String => Literal::Bytes(self.token()),
                Kind::Hex | Kind::Bits => Literal::BinaryDigits(self.value()),
                _ => return None,
            },
            _ => return None,
        };
        self.advance();
        Some(literal)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use twofold_expr::decimal::Decimal;

    use super::*;

    fn rows(text: &str) -> Option<(String, Vec<Vec<Option<Datum>>>)> {
        cut(text).map(|(rest, rows)| (rest, rows.iter().collect()))
    }

    /// Takes the rows behind the first one out of an INSERT or REPLACE, as the parser does.
    fn cut(text: &str) -> Option<(String, PlainRows)> {
        let mut scanner = Scanner::of(text);
        (scanner.skip_past_values() && scanner.take("(") && scanner.skip_past_closing()).then_some(())?;
        let (first, rows) = (scanner.passed, PlainRows::take(&mut scanner)?);
        Some((format!("{} {}", &text[..first], &text[scanner.start..]), rows))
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

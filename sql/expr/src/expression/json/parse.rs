//! Reads JSON text (RFC 8259). `serde_json` would lose the digits of numbers, and cannot charge a statement for its memory.

use std::borrow::Cow;

use super::{
    document::{DEPTH_MAX, Json, Member, Meter, double_digits, too_deep},
    typed::{NumberType, ScalarType, mark_in},
};
use crate::error::SqlError;

/// How numbers that are not 64-bit integers are read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Numbers {
    /// With their digits, as in a value of type JSON.
    AsWritten,
    /// Likewise, and [marks](super::typed) give scalars their types.
    Marked,
    /// As DOUBLE values, as in a string that is converted to JSON.
    Normalized,
}

/// Why a text could not be read.
pub(super) enum Invalid {
    /// A problem and its offset.
    Syntax(&'static str, usize),
    Limit(SqlError),
}

impl From<SqlError> for Invalid {
    fn from(error: SqlError) -> Invalid {
        Invalid::Limit(error)
    }
}

pub(super) fn parse<'t>(text: &'t str, numbers: Numbers, meter: &Meter) -> Result<Json<'t>, Invalid> {
    let mut parser = Parser { cursor: Cursor { text, at: 0 }, numbers, meter };
    if parser.cursor.peek().is_none() {
        return parser.cursor.fail("The document is empty.");
    }
    let value = parser.value(0)?;
    match parser.cursor.peek() {
        None => Ok(value),
        Some(_) => parser.cursor.fail("The document root must not be followed by other values."),
    }
}

/// A position in a text.
pub(super) struct Cursor<'t> {
    pub text: &'t str,
    pub at: usize,
}

impl<'t> Cursor<'t> {
    pub fn rest(&self) -> &'t str {
        &self.text[self.at..]
    }

    fn fail<T>(&self, problem: &'static str) -> Result<T, Invalid> {
        Err(Invalid::Syntax(problem, self.at))
    }

    /// Skips white space, and returns the next byte.
    pub fn peek(&mut self) -> Option<u8> {
        self.at +=
            self.rest().bytes().take_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r')).count();
        self.rest().bytes().next()
    }

    /// The [mark](super::typed) that ends at this position.
    pub fn mark(&self) -> Option<&'static str> {
        mark_in(&self.text[..self.at])
    }

    /// Skips white space, and then this token if it is next.
    pub fn token(&mut self, token: &str) -> bool {
        self.peek();
        self.eat(token)
    }

    fn eat(&mut self, token: &str) -> bool {
        let is_next = self.rest().starts_with(token);
        self.at += if is_next { token.len() } else { 0 };
        is_next
    }

    pub fn digits(&mut self) -> &'t str {
        let digits = &self.rest()[..self.rest().bytes().take_while(u8::is_ascii_digit).count()];
        self.at += digits.len();
        digits
    }

    /// Reads the text of a number.
    pub fn number(&mut self) -> Result<&'t str, Invalid> {
        let start = self.at;
        self.eat("-");
        if !self.eat("0") && self.digits().is_empty() {
            return self.fail("Invalid value.");
        }
        if self.eat(".") && self.digits().is_empty() {
            return self.fail("Miss fraction part in number.");
        }
        if self.eat("e") || self.eat("E") {
            _ = self.eat("+") || self.eat("-");
            if self.digits().is_empty() {
                return self.fail("Miss exponent in number.");
            }
        }
        Ok(&self.text[start..self.at])
    }

    /// Reads a string after its opening quote.
    pub fn string(&mut self) -> Result<Cow<'t, str>, Invalid> {
        let mut unescaped = String::new();
        loop {
            let rest = self.rest();
            let plain =
                &rest[..rest.bytes().take_while(|byte| !matches!(byte, b'"' | b'\\' | ..b' ')).count()];
            self.at += plain.len();
            if self.eat("\"") {
                return Ok(if unescaped.is_empty() { plain.into() } else { (unescaped + plain).into() });
            }
            match self.rest().bytes().next() {
                None => return self.fail("Missing a closing quotation mark in string."),
                Some(b'\\') => unescaped += plain,
                Some(_) => return self.fail("Invalid encoding in string."),
            }
            unescaped.push(self.escape()?);
        }
    }

    fn escape(&mut self) -> Result<char, Invalid> {
        let character = match self.rest().as_bytes().get(1) {
            Some(letter @ (b'"' | b'\\' | b'/')) => char::from(*letter),
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            Some(b'u') => {
                let first = self.code_unit()?;
                let second = (0xd800..0xdc00).contains(&first).then(|| self.code_unit().ok()).flatten();
                return match char::decode_utf16([first].into_iter().chain(second)).next() {
                    Some(Ok(character)) => Ok(character),
                    _ => self.fail("The surrogate pair in string is invalid."),
                };
            }
            _ => return self.fail("Invalid escape character in string."),
        };
        self.at += 2;
        Ok(character)
    }

    fn code_unit(&mut self) -> Result<u16, Invalid> {
        let digits = self.rest().strip_prefix("\\u").and_then(|rest| rest.get(..4));
        let digits = digits.filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let Some(unit) = digits.and_then(|digits| u16::from_str_radix(digits, 16).ok()) else {
            return self.fail("Incorrect hex digit after \\u escape in string.");
        };
        self.at += 6;
        Ok(unit)
    }
}

struct Parser<'t, 'm> {
    cursor: Cursor<'t>,
    numbers: Numbers,
    meter: &'m Meter,
}

impl<'t> Parser<'t, '_> {
    /// Reads a value that is inside `level` containers.
    fn value(&mut self, level: usize) -> Result<Json<'t>, Invalid> {
        let cursor = &mut self.cursor;
        let first = cursor.peek();
        let mark = if self.numbers == Numbers::Marked { cursor.mark() } else { None };
        match first {
            Some(b'[' | b'{') if level >= DEPTH_MAX => Err(too_deep().into()),
            Some(b'-' | b'0'..=b'9') => self.number(NumberType::of(mark)),
            _ if cursor.eat("\"") => {
                let text = cursor.string()?;
                Ok(match mark.and_then(|mark| ScalarType::of(&text, mark)) {
                    Some(of) => Json::Typed(text, of),
                    None => Json::String(text),
                })
            }
            _ if cursor.eat("[") => {
                let missing = "Missing a comma or ']' after an array element.";
                self.list("]", missing, |parser| parser.value(level + 1)).map(Json::Array)
            }
            _ if cursor.eat("{") => {
                let missing = "Missing a comma or '}' after an object member.";
                self.list("}", missing, |parser| parser.member(level + 1)).map(Json::object)
            }
            _ if cursor.eat("null") => Ok(Json::Null),
            _ if cursor.eat("true") => Ok(Json::Bool(true)),
            _ if cursor.eat("false") => Ok(Json::Bool(false)),
            _ => cursor.fail("Invalid value."),
        }
    }

    fn list<T>(
        &mut self,
        end: &str,
        missing: &'static str,
        item: impl Fn(&mut Self) -> Result<T, Invalid>,
    ) -> Result<Vec<T>, Invalid> {
        let mut items = Vec::new();
        while !self.cursor.token(end) {
            if !items.is_empty() && !self.cursor.eat(",") {
                return self.cursor.fail(missing);
            }
            if items.len() == items.capacity() {
                let more = items.len().max(2);
                self.meter.hold(more * size_of::<T>())?;
                items.reserve_exact(more);
            }
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn member(&mut self, level: usize) -> Result<Member<'t>, Invalid> {
        if !self.cursor.token("\"") {
            return self.cursor.fail("Missing a name for object member.");
        }
        let name = self.cursor.string()?;
        if !self.cursor.token(":") {
            return self.cursor.fail("Missing a colon after a name of object member.");
        }
        Ok((name, self.value(level)?))
    }

    fn number(&mut self, of: NumberType) -> Result<Json<'t>, Invalid> {
        let start = self.cursor.at;
        let digits = self.cursor.number()?;
        let digits = match digits {
            "-0" => "0".into(),
            _ if self.numbers != Numbers::Normalized
                || digits.parse::<i64>().is_ok()
                || digits.parse::<u64>().is_ok() =>
            {
                digits.into()
            }
            _ => {
                let value = digits.parse().ok().filter(|value: &f64| value.is_finite());
                let too_big = Invalid::Syntax("Number too big to be stored in double.", start);
                let text = double_digits(value.ok_or(too_big)?);
                self.meter.hold(text.capacity())?;
                text.into()
            }
        };
        Ok(Json::Number(digits, of))
    }
}

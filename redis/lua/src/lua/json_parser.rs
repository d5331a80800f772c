//! `cjson.decode`, with cjson's error messages.

use mlua::{Error, Result, Table, Value};

use super::json::Settings;
use super::native::Call;

/// The character after a backslash, and the byte that it stands for.
pub(super) const ESCAPES: [(u8, u8); 8] = [
    (b'"', b'"'),
    (b'\\', b'\\'),
    (b'/', b'/'),
    (b'b', 8),
    (b'f', 12),
    (b'n', b'\n'),
    (b'r', b'\r'),
    (b't', b'\t'),
];

enum Token {
    Punctuation(u8),
    Scalar(Value),
    Invalid(&'static str),
    End,
}

struct Parser<'a> {
    call: &'a Call<'a>,
    settings: &'a Settings,
    text: &'a [u8],
    at: usize,
    /// The offset of the last token, or of the defect in it.
    token_start: usize,
}

pub(super) fn parse(call: &Call<'_>, settings: &Settings, text: &[u8]) -> Result<Value> {
    let mut parser = Parser { call, settings, text, at: 0, token_start: 0 };
    let first = parser.token()?;
    let value = parser.value(first, 1)?;
    match parser.token()? {
        Token::End => Ok(value),
        token => Err(parser.expected("the end", &token)),
    }
}

impl Parser<'_> {
    fn value(&mut self, first: Token, depth: i64) -> Result<Value> {
        let (close, separator) = match first {
            Token::Scalar(value) => return Ok(value),
            Token::Punctuation(b'[') => (b']', "comma or array end"),
            Token::Punctuation(b'{') => (b'}', "comma or object end"),
            _ => return Err(self.expected("value", &first)),
        };
        if depth > self.settings.decode_depth {
            let at = self.at;
            return Err(self
                .call
                .error(format_args!("Found too many nested data structures ({depth}) at character {at}")));
        }
        let table = self.call.lua.create_table()?;
        for index in 1usize.. {
            match self.token()? {
                Token::Punctuation(byte) if byte == close && index == 1 => break,
                token if close == b']' => table.raw_set(index, self.value(token, depth + 1)?)?,
                token => self.member(&table, token, depth + 1)?,
            }
            match self.token()? {
                Token::Punctuation(b',') => {}
                Token::Punctuation(byte) if byte == close => break,
                token => return Err(self.expected(separator, &token)),
            }
        }
        Ok(Value::Table(table))
    }

    fn member(&mut self, object: &Table, first: Token, depth: i64) -> Result<()> {
        let Token::Scalar(Value::String(key)) = first else {
            return Err(self.expected("object key string", &first));
        };
        let token = match self.token()? {
            Token::Punctuation(b':') => self.token()?,
            token => return Err(self.expected("colon", &token)),
        };
        object.raw_set(key, self.value(token, depth)?)
    }

    fn eat(&mut self, prefix: &[u8]) -> bool {
        let found = self.text[self.at..].starts_with(prefix);
        self.at += if found { prefix.len() } else { 0 };
        found
    }

    fn token(&mut self) -> Result<Token> {
        self.call.run.expect(self.call.lua, 0)?;
        self.at += self.text[self.at..].iter().take_while(|byte| b" \t\r\n".contains(byte)).count();
        self.token_start = self.at;
        Ok(match self.text.get(self.at).copied() {
            None => Token::End,
            Some(byte @ (b'{' | b'}' | b'[' | b']' | b':' | b',')) => {
                self.at += 1;
                Token::Punctuation(byte)
            }
            _ if self.eat(b"\"") => match self.string() {
                Ok(bytes) => Token::Scalar(self.call.string(&bytes)?),
                Err(problem) => {
                    self.token_start = self.at;
                    Token::Invalid(problem)
                }
            },
            _ if self.eat(b"true") => Token::Scalar(Value::Boolean(true)),
            _ if self.eat(b"false") => Token::Scalar(Value::Boolean(false)),
            _ if self.eat(b"null") => Token::Scalar(Value::NULL),
            Some(first) => match self.number() {
                Some(number) => Token::Scalar(Value::Number(number)),
                None if first == b'-' || first.is_ascii_digit() => Token::Invalid("invalid number"),
                None => Token::Invalid("invalid token"),
            },
        })
    }

    fn number(&mut self) -> Option<f64> {
        let word = self.text[self.at..]
            .split(|byte| !byte.is_ascii_alphanumeric() && !b"+-.".contains(byte))
            .next()?;
        let standard = match word.strip_prefix(b"-").unwrap_or(word) {
            [b'0', b'0'..=b'9' | b'x' | b'X', ..] => false,
            digits => digits.first()?.is_ascii_digit(),
        };
        if word.starts_with(b".") || !(standard || self.settings.decode_invalid) {
            return None;
        }
        self.at += word.len();
        twofold_redis::number::lenient_float(word).or_else(|| str::from_utf8(word).ok()?.parse().ok())
    }

    fn string(&mut self) -> std::result::Result<Vec<u8>, &'static str> {
        let mut bytes = Vec::new();
        while !self.eat(b"\"") {
            self.at += match &self.text[self.at..] {
                [] | [0, ..] => return Err("unexpected end of string"),
                escape @ [b'\\', b'u', ..] => {
                    let character = char::decode_utf16(escape.chunks(6).map_while(code_unit)).next();
                    let Some(Ok(character)) = character else { return Err("invalid unicode escape code") };
                    bytes.extend(character.encode_utf8(&mut [0; 4]).bytes());
                    6 * character.len_utf16()
                }
                [b'\\', rest @ ..] => {
                    let escape = ESCAPES.iter().find(|(letter, _)| Some(letter) == rest.first());
                    bytes.push(escape.ok_or("invalid escape code")?.1);
                    2
                }
                rest => {
                    let length = memchr::memchr3(b'"', b'\\', 0, rest).unwrap_or(rest.len());
                    bytes.extend_from_slice(&rest[..length]);
                    length
                }
            };
        }
        Ok(bytes)
    }

    fn expected(&self, wanted: &str, token: &Token) -> Error {
        let found = match token {
            Token::Punctuation(b'{') => "T_OBJ_BEGIN",
            Token::Punctuation(b'}') => "T_OBJ_END",
            Token::Punctuation(b'[') => "T_ARR_BEGIN",
            Token::Punctuation(b']') => "T_ARR_END",
            Token::Punctuation(b':') => "T_COLON",
            Token::Punctuation(_) => "T_COMMA",
            Token::Scalar(Value::String(_)) => "T_STRING",
            Token::Scalar(Value::Number(_)) => "T_NUMBER",
            Token::Scalar(Value::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(_) => "T_NULL",
            Token::Invalid(problem) => problem,
            Token::End => "T_END",
        };
        self.call
            .error(format_args!("Expected {wanted} but found {found} at character {}", self.token_start + 1))
    }
}

/// Reads `\uXXXX`.
fn code_unit(escape: &[u8]) -> Option<u16> {
    let digits = escape.strip_prefix(b"\\u").filter(|digits| digits.len() == 4)?;
    digits.iter().try_fold(0, |unit, digit| Some(unit * 16 + char::from(*digit).to_digit(16)? as u16))
}

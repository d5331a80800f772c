//! The incremental parser of client requests: RESP arrays and inline commands.

use std::fmt;

use memchr::memchr;

use crate::spec::Args;

/// The longest argument, in bytes.
pub const BULK_MAX: usize = 512 << 20;
/// The most arguments in one request.
pub(crate) const ARGUMENTS_MAX: usize = 4 << 20;
/// The longest inline command, in bytes.
pub(crate) const INLINE_MAX: usize = 64 << 10;
const UNAUTHENTICATED_BULK_MAX: usize = 16 << 10;
const UNAUTHENTICATED_ARGUMENTS_MAX: usize = 10;
/// A 64-bit integer and its terminator fit in this many bytes.
const LENGTH_LINE_MAX: usize = 32;

/// A complete request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request<'a> {
    /// Arguments that point into the input. A request without any gets no reply.
    Borrowed(Args<'a>),
    /// The unescaped arguments of an inline command that contains quotes.
    Quoted(Vec<Vec<u8>>),
}

/// Input after which the connection must close.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProtocolError {
    /// Redis's description of the defect.
    Invalid(&'static str),
    /// An argument began with this byte instead of `$`.
    ExpectedBulk(u8),
    /// An HTTP request, which a web page can make a browser send. It gets no reply.
    Http,
}

use ProtocolError::Invalid;

impl fmt::Display for ProtocolError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Protocol error: ")?;
        match self {
            Invalid(text) => formatter.write_str(text),
            ProtocolError::ExpectedBulk(byte) => {
                write!(formatter, "expected '$', got '{}'", char::from(*byte))
            }
            ProtocolError::Http => formatter.write_str("HTTP request"),
        }
    }
}

impl std::error::Error for ProtocolError {}

/// `None` means that more input is needed.
type Parsed<T> = Result<Option<T>, ProtocolError>;

/// Remembers how much of an incomplete request is valid, so that parsing takes linear time however the request is split.
#[derive(Clone, Debug, Default)]
pub struct Parser {
    /// Bytes that need no second look until the request is complete.
    checked: usize,
    /// Array elements after those bytes.
    missing: usize,
}

impl Parser {
    /// Parses the request at the start of `input` and returns it with its length. After `None`, the next call must pass
    /// the same bytes, followed by any new ones.
    ///
    /// # Errors
    /// If the request is malformed or too large. The limits are small until the client `is_authenticated`.
    #[inline]
    pub fn parse<'a>(&mut self, input: &'a [u8], is_authenticated: bool) -> Parsed<(Request<'a>, usize)> {
        match input.first() {
            None => Ok(None),
            Some(b'*') => self.array(input, is_authenticated),
            Some(_) => self.inline(input),
        }
    }

    #[inline]
    fn array<'a>(&mut self, input: &'a [u8], is_authenticated: bool) -> Parsed<(Request<'a>, usize)> {
        const INVALID: ProtocolError = Invalid("invalid multibulk length");
        while self.missing > 0 {
            let unchecked = input.get(self.checked..).unwrap_or_default();
            let Some((_, rest)) = bulk(unchecked, is_authenticated)? else { return Ok(None) };
            *self = Parser { checked: input.len() - rest.len(), missing: self.missing - 1 };
        }
        self.checked = 0;
        let Some((count, mut rest)) = length(&input[1..], INVALID)? else { return Ok(None) };
        // Redis ignores an array of negative length.
        let count = usize::try_from(count).unwrap_or(0);
        if count > ARGUMENTS_MAX {
            return Err(INVALID);
        }
        if !is_authenticated && count > UNAUTHENTICATED_ARGUMENTS_MAX {
            return Err(Invalid("unauthenticated multibulk length"));
        }
        let mut args = Args::new();
        for parsed in 0..count {
            let Some((argument, after)) = bulk(rest, is_authenticated)? else {
                *self = Parser { checked: input.len() - rest.len(), missing: count - parsed };
                return Ok(None);
            };
            args.push(argument);
            rest = after;
        }
        Ok(Some((Request::Borrowed(args), input.len() - rest.len())))
    }

    fn inline<'a>(&mut self, input: &'a [u8]) -> Parsed<(Request<'a>, usize)> {
        let unchecked = input.get(self.checked..input.len().min(INLINE_MAX)).unwrap_or_default();
        let Some(offset) = memchr(b'\n', unchecked) else {
            self.checked = input.len();
            return if input.len() < INLINE_MAX { Ok(None) } else { Err(Invalid("too big inline request")) };
        };
        let line = &input[..std::mem::take(&mut self.checked) + offset];
        let words: Args = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect();
        if is_http(&words) {
            return Err(ProtocolError::Http);
        }
        let request = match memchr::memchr2(b'"', b'\'', line) {
            None => Request::Borrowed(words),
            Some(_) => Request::Quoted(unquote(line).ok_or(Invalid("unbalanced quotes in request"))?),
        };
        Ok(Some((request, line.len() + 1)))
    }
}

/// Parses a length and its terminator, and returns the bytes after them.
#[inline]
fn length(input: &[u8], invalid: ProtocolError) -> Parsed<(i64, &[u8])> {
    match input {
        [ones @ b'0'..=b'9', b'\r', b'\n', rest @ ..] => Ok(Some(((ones - b'0').into(), rest))),
        [tens @ b'1'..=b'9', ones @ b'0'..=b'9', b'\r', b'\n', rest @ ..] => {
            Ok(Some((((tens - b'0') * 10 + (ones - b'0')).into(), rest)))
        }
        _ => match input.iter().take(LENGTH_LINE_MAX).position(|&byte| byte == b'\n') {
            Some(end) => {
                let digits = input[..end].strip_suffix(b"\r").ok_or(invalid)?;
                Ok(Some((crate::number::integer(digits).map_err(|_| invalid)?, &input[end + 1..])))
            }
            None if input.len() < LENGTH_LINE_MAX => Ok(None),
            None => Err(invalid),
        },
    }
}

/// Parses one argument, and returns the bytes after it.
#[inline]
fn bulk(input: &[u8], is_authenticated: bool) -> Parsed<(&[u8], &[u8])> {
    const INVALID: ProtocolError = Invalid("invalid bulk length");
    let header = match input {
        [b'$', rest @ ..] => length(rest, INVALID)?,
        [other, ..] => return Err(ProtocolError::ExpectedBulk(*other)),
        [] => None,
    };
    let Some((length, rest)) = header else { return Ok(None) };
    let length = usize::try_from(length).ok().filter(|&length| length <= BULK_MAX).ok_or(INVALID)?;
    if !is_authenticated && length > UNAUTHENTICATED_BULK_MAX {
        return Err(Invalid("unauthenticated bulk length"));
    }
    match rest.split_at_checked(length) {
        Some((argument, [b'\r', b'\n', rest @ ..])) => Ok(Some((argument, rest))),
        None | Some((_, [] | [_])) => Ok(None),
        Some(_) => Err(Invalid("expected CRLF after bulk data")),
    }
}

fn is_http(words: &[&[u8]]) -> bool {
    match words {
        [_, _, [b'H', b'T', b'T', b'P', b'/', _, b'.', _]] => true,
        [first, ..] => first.eq_ignore_ascii_case(b"POST") || first.eq_ignore_ascii_case(b"Host:"),
        [] => false,
    }
}

/// Splits a line by the quoting rules of `redis-cli`.
fn unquote(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (mut words, mut rest) = (Vec::new(), line.trim_ascii_start());
    while !rest.is_empty() {
        let plain =
            rest.iter().take_while(|byte| !byte.is_ascii_whitespace() && !b"\"'".contains(byte)).count();
        let mut word = rest[..plain].to_vec();
        rest = &rest[plain..];
        if let [quote @ (b'"' | b'\''), inside @ ..] = rest {
            rest = unescape(*quote, inside, &mut word)
                .filter(|rest| rest.first().is_none_or(u8::is_ascii_whitespace))?;
        }
        words.push(word);
        rest = rest.trim_ascii_start();
    }
    Some(words)
}

/// Appends the text up to the closing quote to `word`, and returns the bytes after that quote.
fn unescape<'a>(quote: u8, mut input: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16).map(|digit| digit as u8);
    loop {
        let (byte, length) = match (quote, input) {
            (b'"', [b'\\', b'x', high, low, ..]) if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => {
                (digit(high)? * 16 + digit(low)?, 4)
            }
            (b'"', [b'\\', escaped, ..]) => {
                (memchr(*escaped, b"nrtba").map_or(*escaped, |at| b"\n\r\t\x08\x07"[at]), 2)
            }
            (b'\'', [b'\\', b'\'', ..]) => (b'\'', 2),
            (_, [byte, rest @ ..]) if *byte == quote => return Some(rest),
            (_, [byte, ..]) => (*byte, 1),
            (_, []) => return None,
        };
        word.push(byte);
        input = &input[length..];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Delivers one request a byte at a time.
    fn words(input: &[u8]) -> Vec<Vec<u8>> {
        let mut parser = Parser::default();
        assert!((0..input.len()).all(|end| parser.parse(&input[..end], true) == Ok(None)));
        let (request, length) = parser.parse(input, true).unwrap().unwrap();
        assert_eq!(length, input.len());
        assert_eq!(parser.parse(input, true), Ok(Some((request.clone(), length))));
        match request {
            Request::Borrowed(args) => args.iter().map(|argument| argument.to_vec()).collect(),
            Request::Quoted(words) => words,
        }
    }

    #[test]
    fn requests_may_be_split_anywhere() {
        assert_eq!(words(b"*2\r\n$0\r\n\r\n$10\r\n01234\r\n789\r\n"), [&b""[..], b"01234\r\n789"]);
        assert_eq!(words(b" get  key\r\n"), [b"get", b"key"]);
        assert_eq!(words(b"a\"\\x41 \\n\" 'b\\'\\n' \"\"\n"), [&b"aA \n"[..], b"b'\\n", b""]);
        assert!(words(b"*-10\r\n").is_empty() && words(b"\r\n").is_empty());
        // A parser that restarted at every byte would take 10^10 steps here.
        assert_eq!(words(&[&b"*60000\r\n"[..], &b"$1\r\na\r\n".repeat(60_000)].concat()).len(), 60_000);
    }

    #[test]
    fn malformed_requests_name_their_defect() {
        for (input, text) in [
            ("*3000000000\r\n", "invalid multibulk length"),
            ("*1\r\n$-1\r\n", "invalid bulk length"),
            ("*1\r\n$536870913\r\n", "invalid bulk length"),
            ("*1\r\nfoo\r\n", "expected '$', got 'f'"),
            ("*1\r\n$1\r\nab\r\n", "expected CRLF after bulk data"),
            ("*11\r\n", "unauthenticated multibulk length"),
            ("*1\r\n$16385\r\n", "unauthenticated bulk length"),
            ("get \"a\"b\r\n", "unbalanced quotes in request"),
            (&"a".repeat(INLINE_MAX), "too big inline request"),
            ("GET /it's HTTP/1.1\r\n", "HTTP request"),
            ("host: localhost\r\n", "HTTP request"),
        ] {
            let error = Parser::default().parse(input.as_bytes(), false).unwrap_err();
            assert_eq!(error.to_string(), format!("Protocol error: {text}"));
        }
    }
}

//! Replies in versions 2 and 3 of the Redis serialization protocol (RESP).

use std::fmt;

use crate::number::format_double;

/// The deepest nesting that [`Reply::parse`] accepts. It bounds the recursion.
const DEPTH_MAX: usize = 128;

/// The protocol version that a connection selected with `HELLO`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Protocol {
    /// Strings, errors, integers and arrays.
    #[default]
    Resp2,
    /// Adds maps, sets, doubles, push messages and a single null.
    Resp3,
}

/// A buffer of encoded replies. Types that RESP2 lacks are written as Redis writes them.
#[derive(Clone, Debug, Default)]
pub struct Output {
    /// The replies so far.
    pub bytes: Vec<u8>,
    /// The encoding of further replies.
    pub protocol: Protocol,
}

impl Output {
    /// An empty buffer.
    pub fn new(protocol: Protocol) -> Output {
        Output { bytes: Vec::new(), protocol }
    }

    /// Whether replies are encoded in RESP3.
    #[inline]
    pub fn is_resp3(&self) -> bool {
        self.protocol == Protocol::Resp3
    }

    /// Writes `+OK`.
    #[inline]
    pub fn ok(&mut self) {
        self.bytes.extend_from_slice(b"+OK\r\n");
    }

    /// Writes a status. Line breaks become spaces.
    pub fn simple(&mut self, text: &str) {
        self.line(b'+', text);
    }

    /// Writes an error. `text` begins with its code, such as `ERR`. Line breaks become spaces.
    pub fn error(&mut self, text: &str) {
        self.line(b'-', text);
    }

    /// Writes an integer.
    #[inline]
    pub fn integer(&mut self, value: i64) {
        self.bytes.push(b':');
        self.terminated(itoa::Buffer::new().format(value).as_bytes());
    }

    /// Writes an unsigned integer.
    #[inline]
    pub fn count(&mut self, count: u64) {
        self.header(b':', count);
    }

    /// Writes a counter that a client can set to the largest RESP integer. Beyond that it wraps around, as in Redis.
    pub(crate) fn counter(&mut self, counter: u64) {
        self.integer(counter.cast_signed());
    }

    /// Writes a binary-safe string.
    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        self.header(b'$', bytes.len() as u64);
        self.terminated(bytes);
    }

    /// Writes a string or null.
    #[inline]
    pub fn optional(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.bulk(bytes),
            None => self.null(),
        }
    }

    /// Writes null in place of a string.
    #[inline]
    pub fn null(&mut self) {
        self.bytes.extend_from_slice(if self.is_resp3() { b"_\r\n" } else { b"$-1\r\n" });
    }

    /// Writes null in place of an array.
    pub fn null_array(&mut self) {
        self.bytes.extend_from_slice(if self.is_resp3() { b"_\r\n" } else { b"*-1\r\n" });
    }

    /// Begins an array. The caller writes its items.
    #[inline]
    pub fn array(&mut self, items: u64) {
        self.header(b'*', items);
    }

    /// Begins a map. The caller writes a key and a value for each pair.
    pub fn map(&mut self, pairs: u64) {
        if self.is_resp3() { self.header(b'%', pairs) } else { self.array(pairs.saturating_mul(2)) }
    }

    /// Begins a set.
    pub fn set(&mut self, items: u64) {
        self.header(if self.is_resp3() { b'~' } else { b'*' }, items);
    }

    /// Begins an out-of-band message.
    pub fn push(&mut self, items: u64) {
        self.header(if self.is_resp3() { b'>' } else { b'*' }, items);
    }

    /// Writes a floating-point number.
    pub fn double(&mut self, value: f64) {
        self.number(b',', &format_double(value));
    }

    /// Writes a floating-point number that is already formatted.
    pub(crate) fn decimal(&mut self, text: &str) {
        self.number(b',', text);
    }

    /// Writes text that clients display without quoting.
    pub fn verbatim(&mut self, text: &str) {
        self.formatted("txt", text.as_bytes());
    }

    /// Writes a decoded reply.
    pub fn reply(&mut self, reply: &Reply) {
        match reply {
            Reply::Simple(text) => self.simple(text),
            Reply::Error(text) => self.error(text),
            Reply::Integer(value) => self.integer(*value),
            Reply::Bulk(bytes) => self.bulk(bytes),
            Reply::Null => self.null(),
            Reply::NullArray => self.null_array(),
            Reply::Double(value) => self.double(*value),
            Reply::Boolean(value) if self.is_resp3() => self.line(b'#', if *value { "t" } else { "f" }),
            Reply::Boolean(value) => self.count((*value).into()),
            Reply::BigNumber(digits) => self.number(b'(', digits),
            Reply::Verbatim(format, text) => self.formatted(format, text),
            Reply::Array(items) => self.items(Output::array, items),
            Reply::Set(items) => self.items(Output::set, items),
            Reply::Push(items) => self.items(Output::push, items),
            Reply::Map(pairs) => {
                self.map(pairs.len() as u64);
                for (key, value) in pairs {
                    self.reply(key);
                    self.reply(value);
                }
            }
        }
    }

    /// Writes an array of strings, which is also the encoding of a request.
    pub fn bulks(&mut self, items: &[impl AsRef<[u8]>]) {
        self.array(items.len() as u64);
        items.iter().for_each(|item| self.bulk(item.as_ref()));
    }

    fn items(&mut self, begin: fn(&mut Output, u64), items: &[Reply]) {
        begin(self, items.len() as u64);
        items.iter().for_each(|item| self.reply(item));
    }

    fn number(&mut self, tag: u8, text: &str) {
        if self.is_resp3() { self.line(tag, text) } else { self.bulk(text.as_bytes()) }
    }

    fn formatted(&mut self, format: &str, text: &[u8]) {
        if !self.is_resp3() {
            return self.bulk(text);
        }
        self.header(b'=', text.len() as u64 + 4);
        self.bytes.extend(format.bytes().chain(*b"   ").take(3));
        self.bytes.push(b':');
        self.terminated(text);
    }

    #[inline]
    fn header(&mut self, tag: u8, number: u64) {
        if number < 10 {
            return self.bytes.extend_from_slice(&[tag, b'0' + number as u8, b'\r', b'\n']);
        }
        self.bytes.push(tag);
        self.terminated(itoa::Buffer::new().format(number).as_bytes());
    }

    #[inline]
    fn terminated(&mut self, bytes: &[u8]) {
        // Otherwise the terminator of a large string would double the capacity.
        self.bytes.reserve(bytes.len() + 2);
        self.bytes.extend_from_slice(bytes);
        self.bytes.extend_from_slice(b"\r\n");
    }

    fn line(&mut self, tag: u8, text: &str) {
        self.bytes.push(tag);
        self.bytes.extend(text.bytes().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
        self.bytes.extend_from_slice(b"\r\n");
    }
}

/// A decoded reply.
#[derive(Clone, PartialEq, Debug)]
pub enum Reply {
    /// A status, such as `OK`.
    Simple(String),
    /// An error, beginning with its code.
    Error(String),
    /// An integer.
    Integer(i64),
    /// A binary-safe string.
    Bulk(Vec<u8>),
    /// The null of RESP3, or the null string of RESP2.
    Null,
    /// The null array of RESP2.
    NullArray,
    /// A floating-point number.
    Double(f64),
    /// True or false.
    Boolean(bool),
    /// A decimal integer of any size.
    BigNumber(String),
    /// A three-letter format, and text in that format.
    Verbatim(String, Vec<u8>),
    /// An array.
    Array(Vec<Reply>),
    /// A set.
    Set(Vec<Reply>),
    /// An out-of-band message.
    Push(Vec<Reply>),
    /// Keys and their values.
    Map(Vec<(Reply, Reply)>),
}

/// The bytes are not a RESP reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Malformed;

impl fmt::Display for Malformed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("malformed RESP reply")
    }
}

impl std::error::Error for Malformed {}

impl Reply {
    /// Decodes the first reply in `bytes` and returns it with its encoded length, or `None` if it is incomplete.
    ///
    /// # Errors
    /// If no further bytes can make it valid.
    pub fn parse(bytes: &[u8]) -> Result<Option<(Reply, usize)>, Malformed> {
        let mut decoder = Decoder(bytes);
        match decoder.reply(0) {
            Ok(reply) => Ok(Some((reply, bytes.len() - decoder.0.len()))),
            Err(Undecoded::Incomplete) => Ok(None),
            Err(Undecoded::Invalid) => Err(Malformed),
        }
    }

    /// The value of an integer reply.
    pub fn as_integer(&self) -> Option<i64> {
        if let Reply::Integer(value) = self { Some(*value) } else { None }
    }

    /// The content of a string or a status.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Reply::Bulk(bytes) | Reply::Verbatim(_, bytes) => Some(bytes),
            Reply::Simple(text) => Some(text.as_bytes()),
            _ => None,
        }
    }

    /// The items of an aggregate. A map is flattened, null has no items, and a scalar is its own only item.
    pub fn into_items(self) -> Vec<Reply> {
        match self {
            Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => items,
            Reply::Map(pairs) => pairs.into_iter().flat_map(|(key, value)| [key, value]).collect(),
            Reply::Null | Reply::NullArray => Vec::new(),
            scalar => vec![scalar],
        }
    }
}

enum Undecoded {
    Incomplete,
    Invalid,
}

/// The unread input.
struct Decoder<'a>(&'a [u8]);

impl<'a> Decoder<'a> {
    fn reply(&mut self, depth: usize) -> Result<Reply, Undecoded> {
        let end = memchr::memchr(b'\r', self.0).ok_or(Undecoded::Incomplete)?;
        let (tag, line) =
            self.take(end)?.split_first().filter(|_| depth <= DEPTH_MAX).ok_or(Undecoded::Invalid)?;
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        Ok(match (tag, line) {
            (b'_', b"") | (b'$', b"-1") => Reply::Null,
            (b'*', b"-1") => Reply::NullArray,
            (b'#', b"t" | b"f") => Reply::Boolean(line == b"t"),
            (b'+', _) => Reply::Simple(text(line)),
            (b'-', _) => Reply::Error(text(line)),
            (b'(', _) => Reply::BigNumber(text(line)),
            (b':', _) => Reply::Integer(number(line)?),
            (b',', _) => Reply::Double(number(line)?),
            (b'$', _) => Reply::Bulk(self.take(number(line)?)?.to_vec()),
            (b'!', _) => Reply::Error(text(self.take(number(line)?)?)),
            (b'=', _) => match self.take(number(line)?)?.split_at_checked(3) {
                Some((format, [b':', content @ ..])) => Reply::Verbatim(text(format), content.to_vec()),
                _ => return Err(Undecoded::Invalid),
            },
            (b'*', _) => Reply::Array(self.items(number(line)?, depth)?),
            (b'~', _) => Reply::Set(self.items(number(line)?, depth)?),
            (b'>', _) => Reply::Push(self.items(number(line)?, depth)?),
            (b'%', _) => {
                let pair = |_| Ok((self.reply(depth + 1)?, self.reply(depth + 1)?));
                Reply::Map((0..number::<usize>(line)?).map(pair).collect::<Result<_, _>>()?)
            }
            _ => return Err(Undecoded::Invalid),
        })
    }

    fn items(&mut self, count: usize, depth: usize) -> Result<Vec<Reply>, Undecoded> {
        (0..count).map(|_| self.reply(depth + 1)).collect()
    }

    /// Consumes `length` bytes and their terminator.
    fn take(&mut self, length: usize) -> Result<&'a [u8], Undecoded> {
        match self.0.split_at_checked(length) {
            Some((bytes, [b'\r', b'\n', rest @ ..])) => {
                self.0 = rest;
                Ok(bytes)
            }
            None | Some((_, [] | [b'\r'])) => Err(Undecoded::Incomplete),
            Some(_) => Err(Undecoded::Invalid),
        }
    }
}

fn number<T: std::str::FromStr>(line: &[u8]) -> Result<T, Undecoded> {
    str::from_utf8(line).ok().and_then(|text| text.parse().ok()).ok_or(Undecoded::Invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(reply: &Reply, protocol: Protocol) -> Vec<u8> {
        let mut output = Output::new(protocol);
        output.reply(reply);
        output.bytes
    }

    #[test]
    fn replies_round_trip_in_resp3_and_degrade_in_resp2() {
        let bytes = b"%2\r\n+a\r\n~3\r\n,1.5\r\n#t\r\n_\r\n:-12\r\n>3\r\n=6\r\ntxt:\r\n\r\n(7\r\n-ERR x\r\n";
        let (reply, length) = Reply::parse(bytes).unwrap().unwrap();
        assert_eq!(length, bytes.len());
        assert!((0..length).all(|end| Reply::parse(&bytes[..end]) == Ok(None)));
        assert_eq!(encoded(&reply, Protocol::Resp3), bytes);
        assert_eq!(
            encoded(&reply, Protocol::Resp2),
            b"*4\r\n+a\r\n*3\r\n$3\r\n1.5\r\n:1\r\n$-1\r\n:-12\r\n*3\r\n$2\r\n\r\n\r\n$1\r\n7\r\n-ERR x\r\n"
        );
    }

    #[test]
    fn an_error_cannot_inject_a_second_reply() {
        assert_eq!(encoded(&Reply::Error("ERR a\r\n+OK".into()), Protocol::Resp2), b"-ERR a  +OK\r\n");
    }

    #[test]
    fn invalid_replies_are_refused_in_bounded_memory() {
        for bytes in [&b"?\r\n"[..], b"\r\n", b"$1\r\nab\r\n", b"*-2\r\n", &b"*1\r\n".repeat(10_000)] {
            assert_eq!(Reply::parse(bytes), Err(Malformed));
        }
        assert_eq!(Reply::parse(b"*999999999999999\r\n:1\r\n"), Ok(None));
    }
}

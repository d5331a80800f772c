//! Lua 5.1 patterns. Lua's own matcher cannot be interrupted and recurses without a limit.

use std::ops::Range;

use mlua::Result;

use super::super::limits::NESTING;
use super::native::Call;

const MAX_CAPTURES: usize = 32;

#[derive(Clone, Copy)]
pub(super) enum Capture {
    Open(usize),
    Text(usize, usize),
    /// The offset of `()`.
    Position(usize),
}

pub(super) struct Matcher<'a> {
    call: &'a Call<'a>,
    text: &'a [u8],
    pattern: &'a [u8],
    pub anchored: bool,
    /// Those of the last match.
    pub captures: Vec<Capture>,
}

impl<'a> Matcher<'a> {
    pub fn new(call: &'a Call<'a>, text: &'a [u8], pattern: &'a [u8]) -> Self {
        let anchored = pattern.starts_with(b"^");
        Matcher { call, text, pattern: &pattern[usize::from(anchored)..], anchored, captures: Vec::new() }
    }

    /// Finds the first match that starts at or after an offset.
    pub fn find(&mut self, from: usize) -> Result<Option<Range<usize>>> {
        self.captures.clear();
        for start in from..=self.text.len() {
            if let Some(end) = self.attempt(start, self.pattern, 0)? {
                return Ok(Some(start..end));
            }
            if self.anchored {
                break;
            }
        }
        Ok(None)
    }

    /// Returns the end of a match of `pattern` at offset `at`. Without a match, the captures are unchanged.
    fn attempt(&mut self, mut at: usize, mut pattern: &[u8], depth: usize) -> Result<Option<usize>> {
        if depth > NESTING {
            return Err(self.call.error("pattern too complex"));
        }
        loop {
            self.call.run.check()?;
            let (length, rest) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.text.len()).then_some(at)),
                [b'(', b')', rest @ ..] => return self.open(Capture::Position(at), at, rest, depth),
                [b'(', rest @ ..] => return self.open(Capture::Open(at), at, rest, depth),
                [b')', rest @ ..] => return self.close(at, rest, depth),
                [b'%', b'b', open, close, rest @ ..] => (balanced(&self.text[at..], *open, *close), rest),
                [b'%', b'b', ..] => return Err(self.call.error("unbalanced pattern")),
                [b'%', b'f', b'[', ..] => {
                    let (set, rest) = self.split_class(&pattern[2..])?;
                    let inside = |byte: Option<&u8>| contains(set, byte.copied().unwrap_or(0));
                    ((!inside(self.text[..at].last()) && inside(self.text.get(at))).then_some(0), rest)
                }
                [b'%', b'f', ..] => return Err(self.call.error("missing '[' after '%f' in pattern")),
                [b'%', digit @ b'0'..=b'9', rest @ ..] => (self.back_reference(at, *digit)?, rest),
                _ => match self.split_class(pattern)? {
                    (class, [b'?', rest @ ..]) => return self.longest(at, class, 0..2, rest, depth),
                    (class, [b'*', rest @ ..]) => return self.longest(at, class, 0..usize::MAX, rest, depth),
                    (class, [b'+', rest @ ..]) => return self.longest(at, class, 1..usize::MAX, rest, depth),
                    (class, [b'-', rest @ ..]) => return self.shortest(at, class, rest, depth),
                    (class, rest) => (self.accepts(at, class).then_some(1), rest),
                },
            };
            let Some(length) = length else { return Ok(None) };
            (at, pattern) = (at + length, rest);
        }
    }

    fn accepts(&self, at: usize, class: &[u8]) -> bool {
        self.text.get(at).is_some_and(|byte| contains(class, *byte))
    }

    fn longest(
        &mut self,
        at: usize,
        class: &[u8],
        counts: Range<usize>,
        rest: &[u8],
        depth: usize,
    ) -> Result<Option<usize>> {
        let mut most = 0;
        while most + 1 < counts.end && self.accepts(at + most, class) {
            self.call.run.check()?;
            most += 1;
        }
        (counts.start..=most)
            .rev()
            .find_map(|count| self.attempt(at + count, rest, depth + 1).transpose())
            .transpose()
    }

    fn shortest(&mut self, mut at: usize, class: &[u8], rest: &[u8], depth: usize) -> Result<Option<usize>> {
        loop {
            let end = self.attempt(at, rest, depth + 1)?;
            if end.is_some() || !self.accepts(at, class) {
                return Ok(end);
            }
            at += 1;
        }
    }

    fn open(&mut self, capture: Capture, at: usize, rest: &[u8], depth: usize) -> Result<Option<usize>> {
        if self.captures.len() == MAX_CAPTURES {
            return Err(self.call.error("too many captures"));
        }
        self.captures.push(capture);
        let end = self.attempt(at, rest, depth + 1)?;
        if end.is_none() {
            self.captures.pop();
        }
        Ok(end)
    }

    fn close(&mut self, at: usize, rest: &[u8], depth: usize) -> Result<Option<usize>> {
        for index in (0..self.captures.len()).rev() {
            if let Capture::Open(start) = self.captures[index] {
                self.captures[index] = Capture::Text(start, at);
                let end = self.attempt(at, rest, depth + 1)?;
                if end.is_none() {
                    self.captures[index] = Capture::Open(start);
                }
                return Ok(end);
            }
        }
        Err(self.call.error("invalid pattern capture"))
    }

    fn back_reference(&self, at: usize, digit: u8) -> Result<Option<usize>> {
        match digit.checked_sub(b'1').and_then(|index| self.captures.get(usize::from(index))) {
            Some(&Capture::Text(start, end)) => {
                Ok(self.text[at..].starts_with(&self.text[start..end]).then_some(end - start))
            }
            Some(Capture::Position(_)) => Ok(None),
            _ => Err(self.call.error("invalid capture index")),
        }
    }

    /// Splits a nonempty pattern after its first character class.
    fn split_class<'p>(&self, pattern: &'p [u8]) -> Result<(&'p [u8], &'p [u8])> {
        match pattern {
            [b'%'] => Err(self.call.error("malformed pattern (ends with '%')")),
            [b'%', ..] => Ok(pattern.split_at(2)),
            [b'[', set @ ..] => {
                let first = 1 + usize::from(set.starts_with(b"^"));
                let mut end = first;
                loop {
                    end += match pattern.get(end) {
                        None => return Err(self.call.error("malformed pattern (missing ']')")),
                        Some(b']') if end > first => return Ok(pattern.split_at(end + 1)),
                        Some(b'%') => 2,
                        Some(_) => 1,
                    };
                }
            }
            _ => Ok(pattern.split_at(1)),
        }
    }
}

/// The length of the prefix that `%b` matches.
fn balanced(text: &[u8], open: u8, close: u8) -> Option<usize> {
    let mut level = 1;
    let inner = text.strip_prefix(&[open])?.iter().position(|&byte| {
        level += if byte == close { -1 } else { i64::from(byte == open) };
        level == 0
    })?;
    Some(inner + 2)
}

fn contains(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', name] => named_class_contains(*name, byte),
        [b'[', b'^', set @ .., b']'] => !set_contains(set, byte),
        [b'[', set @ .., b']'] => set_contains(set, byte),
        _ => class == [byte],
    }
}

fn set_contains(mut set: &[u8], byte: u8) -> bool {
    let mut found = false;
    while !found {
        (found, set) = match set {
            [] => break,
            [b'%', name, rest @ ..] => (named_class_contains(*name, byte), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [member, rest @ ..] => (*member == byte, rest),
        };
    }
    found
}

fn named_class_contains(name: u8, byte: u8) -> bool {
    let found = match name.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return name == byte,
    };
    found != name.is_ascii_uppercase()
}

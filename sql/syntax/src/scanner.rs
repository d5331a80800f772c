//! A position among the tokens of a text. Tokens are found on demand and take no memory; copying a scanner looks ahead.

use twofold_expr::error::SqlError;

use super::{
    lexer::{self, Adjacent, Kind},
    quoting::Quoting,
    syntax_error,
    text::{TOKENS_MAX, comment},
};

/// Bytes of the text that a syntax error quotes.
const NEAR_MAX: usize = 80;

/// The result of a grammar rule.
pub(crate) type Parse<T> = Result<T, SqlError>;

pub(super) fn too_many_tokens() -> SqlError {
    SqlError::not_supported(format_args!("statements of more than {TOKENS_MAX} tokens"))
}

/// The current token of a text.
///
/// Methods that take `words` expect keywords in upper case and signs, separated by single spaces: `"ORDER BY"`, `"COUNT ( * )"`.
#[derive(Clone, Copy)]
pub struct Scanner<'t> {
    text: &'t [u8],
    /// The bounds of the current token, which is empty at the end of the text.
    pub start: usize,
    /// The offset after the current token.
    pub end: usize,
    /// The end of the previous token.
    pub passed: usize,
    /// How many more tokens the statement may have.
    pub(super) remaining: usize,
    /// The kind of the current token.
    pub kind: Kind,
    /// The first byte of a keyword or sign in upper case, and 0 for other tokens. It settles most comparisons.
    pub(super) initial: u8,
    quoting: Quoting,
    /// Whether the current token is in an executable comment.
    executable: bool,
}

impl<'t> Scanner<'t> {
    /// For a text in the default quoting.
    pub fn of(text: &'t str) -> Scanner<'t> {
        Scanner::new(text.as_bytes(), Quoting::default())
    }

    /// The first token of a text.
    pub fn new(text: &'t [u8], quoting: Quoting) -> Scanner<'t> {
        Scanner::within(text, quoting, false)
    }

    /// For a text that may begin in an executable comment.
    pub fn within(text: &'t [u8], quoting: Quoting, executable: bool) -> Scanner<'t> {
        let (remaining, kind) = (usize::MAX, Kind::End);
        Scanner { text, start: 0, end: 0, passed: 0, remaining, kind, initial: 0, quoting, executable }
            .advanced()
    }

    /// Ends the text with an error after [`TOKENS_MAX`] tokens.
    pub(crate) fn limited(self) -> Scanner<'t> {
        Scanner { remaining: TOKENS_MAX - 1, ..self }
    }

    /// Moves to the next token.
    pub fn advance(&mut self) {
        if self.kind == Kind::Excess {
            return;
        }
        let mut adjacent = Adjacent::after(self.kind, self.initial);
        (self.passed, self.start) = (self.end, self.end);
        let (kind, length) = loop {
            let rest = &self.text[self.start..];
            self.start += match rest {
                [b' ' | b'\t'..=b'\r', ..] => 1,
                [b'#' | b'-' | b'/' | b'*', ..] => match comment(rest, &mut self.executable) {
                    Ok(Some(length)) => length,
                    Ok(None) => break lexer::token(rest, adjacent, self.quoting),
                    Err(_) => break (Kind::Invalid, rest.len()),
                },
                _ => break lexer::token(rest, adjacent, self.quoting),
            };
            adjacent = Adjacent::Other;
        };
        (self.kind, self.end) = (kind, self.start + length);
        match self.remaining.checked_sub(1) {
            Some(remaining) => self.remaining = remaining,
            None if kind != Kind::End => self.kind = Kind::Excess,
            None => {}
        }
        self.initial = match self.kind {
            Kind::Word | Kind::Sign => self.text[self.start].to_ascii_uppercase(),
            _ => 0,
        };
    }

    /// The position after the current token.
    pub fn advanced(mut self) -> Scanner<'t> {
        self.advance();
        self
    }

    /// The positions from this one to the last token.
    pub fn tokens(self) -> impl Iterator<Item = Scanner<'t>> {
        let next = |scanner: &Scanner<'t>| (scanner.kind != Kind::Excess).then(|| scanner.advanced());
        std::iter::successors(Some(self), next).take_while(|scanner| !scanner.is_at_end())
    }

    /// The current token as it is written.
    pub fn token(&self) -> &'t [u8] {
        &self.text[self.start..self.end]
    }

    /// The whole text.
    pub(super) fn text(&self) -> &'t [u8] {
        self.text
    }

    /// The text from `start` to the end of the previous token.
    pub fn since(&self, start: usize) -> &'t [u8] {
        &self.text[start..self.passed.max(start)]
    }

    /// The spaces and comments before the current token.
    pub fn gap(&self) -> &'t [u8] {
        &self.text[self.passed..self.start]
    }

    /// The current token without quotes, escapes and prefixes. That of a hexadecimal or bit literal is hexadecimal digits.
    pub fn value(&self) -> String {
        let token = match self.kind {
            Kind::Hex | Kind::Bits => return lexer::hex_digits(self.token()),
            Kind::NationalString | Kind::UserVariable => &self.token()[1..],
            Kind::SystemVariable => &self.token()[2..],
            _ => self.token(),
        };
        match token {
            [b'\'' | b'"' | b'`', ..] if !matches!(self.kind, Kind::Invalid | Kind::Excess) => {
                String::from_utf8(self.quoting.value(token)).unwrap_or_else(|error| string(error.as_bytes()))
            }
            _ => string(token),
        }
    }

    /// Passes the current token and returns its value.
    pub(super) fn take_value(&mut self) -> String {
        let value = self.value();
        self.advance();
        value
    }

    /// Whether no token is left.
    pub fn is_at_end(&self) -> bool {
        self.kind == Kind::End
    }

    /// Whether the current statement has no more tokens.
    pub fn ends_statement(&self) -> bool {
        matches!(self.kind, Kind::End | Kind::Excess) || self.initial == b';'
    }

    /// Whether a period precedes the current token.
    pub fn follows_period(&self) -> bool {
        self.text[..self.start].ends_with(b".")
    }

    /// Whether these words come next.
    #[inline]
    pub fn is(&self, words: &str) -> bool {
        self.initial == words.as_bytes()[0] && self.at_last_of(words).is_some()
    }

    /// Whether one of these sequences of words comes next.
    pub fn is_any(&self, choices: &[&str]) -> bool {
        choices.iter().any(|words| self.is(words))
    }

    fn at_last_of(&self, words: &str) -> Option<Scanner<'t>> {
        let (mut scanner, mut words) = (*self, words.as_bytes());
        loop {
            let (word, rest) = words.split_at_checked(scanner.end - scanner.start)?;
            match rest {
                _ if scanner.initial == 0 || !word.eq_ignore_ascii_case(scanner.token()) => return None,
                [] => return Some(scanner),
                [b' ', rest @ ..] => (scanner, words) = (scanner.advanced(), rest),
                _ => return None,
            }
        }
    }

    /// Passes these words if they come next.
    #[inline]
    pub fn take(&mut self, words: &str) -> bool {
        match words.as_bytes() {
            [first, ..] if *first != self.initial => return false,
            [_] if self.end - self.start == 1 => {}
            _ => match self.at_last_of(words) {
                Some(last) => *self = last,
                None => return false,
            },
        }
        self.advance();
        true
    }

    /// Passes the first of these that comes next.
    pub fn take_one(&mut self, choices: &[&'static str]) -> Option<&'static str> {
        choices.iter().copied().find(|choice| self.take(choice))
    }

    /// Passes the first of these sequences that comes next. False if none does.
    pub fn take_any(&mut self, choices: &[&str]) -> bool {
        choices.iter().any(|words| self.take(words))
    }

    /// Passes the first of these that comes next, and returns what it stands for.
    pub fn choose<T: Clone>(&mut self, choices: &[(&str, T)]) -> Option<T> {
        choices.iter().find(|(words, _)| self.take(words)).map(|(_, meaning)| meaning.clone())
    }

    /// Passes these words, or fails with 1064.
    pub fn expect(&mut self, words: &str) -> Parse<()> {
        if self.take(words) {
            return Ok(());
        }
        // The error points at the first word that differs.
        let missing = words.split(' ').find(|word| !self.take(word));
        Err(self.wanted(missing.unwrap_or(words)))
    }

    /// Passes and returns one of these sequences, or fails with 1064.
    pub fn expect_one(&mut self, choices: &[&'static str]) -> Parse<&'static str> {
        self.take_one(choices).ok_or_else(|| self.wanted(&choices.join(" or ")))
    }

    /// Like [`Scanner::choose`], where one of the choices must come next.
    pub fn expect_choice<T: Clone>(&mut self, choices: &[(&str, T)]) -> Parse<T> {
        let all = || choices.iter().map(|(words, _)| *words).collect::<Vec<_>>().join(" or ");
        self.choose(choices).ok_or_else(|| self.wanted(&all()))
    }

    /// Fails with 1064 if a token is left.
    pub fn expect_end(&self) -> Parse<()> {
        if self.is_at_end() { Ok(()) } else { Err(self.wanted("end of statement")) }
    }

    /// Error 1235 for `feature` if one of these comes next.
    pub fn refuse(&self, choices: &[&str], feature: &str) -> Parse<()> {
        if self.is_any(choices) { Err(SqlError::not_supported(feature)) } else { Ok(()) }
    }

    /// Error 1235 if one of these comes next. It names them, after `prefix`.
    pub fn refuse_named(&self, prefix: &str, choices: &[&str]) -> Parse<()> {
        let found = choices.iter().find(|words| self.is(words));
        found.map_or(Ok(()), |words| Err(SqlError::not_supported(format_args!("{prefix}{words}"))))
    }

    /// The syntax error for the current token.
    #[cold]
    pub fn wanted(&self, what: &str) -> SqlError {
        if self.kind == Kind::Excess {
            return too_many_tokens();
        }
        let (before, rest) = self.text.split_at(self.start);
        let line = 1 + before.iter().filter(|byte| **byte == b'\n').count();
        let near = string(&rest[..rest.len().min(NEAR_MAX + 3)]);
        let near = &near[..near.floor_char_boundary(NEAR_MAX)];
        syntax_error(format_args!("Expected: {what} near '{near}' at line {line}"))
    }

    /// Whether a word or a quoted name comes next. Unlike in MySQL, a reserved word is a name wherever it can be nothing else.
    pub fn is_name(&self) -> bool {
        matches!(self.kind, Kind::Word | Kind::Qualified | Kind::QuotedName)
    }

    /// Whether the current token is a string.
    pub fn is_string(&self) -> bool {
        self.kind == Kind::String
    }

    /// Passes and returns a name.
    pub fn name(&mut self) -> Parse<String> {
        self.name_if_any().ok_or_else(|| self.wanted("a name"))
    }

    /// Passes and returns a name, if one comes next.
    pub fn name_if_any(&mut self) -> Option<String> {
        self.is_name().then(|| self.take_value())
    }

    /// Passes and returns a string.
    pub fn string(&mut self) -> Parse<String> {
        if self.is_string() { Ok(self.take_value()) } else { Err(self.wanted("a string")) }
    }

    /// Passes and returns a name or a string.
    pub fn name_or_string(&mut self) -> Parse<String> {
        if self.is_string() { self.string() } else { self.name() }
    }

    /// An unsigned integer that fits `T`.
    pub fn integer<T: std::str::FromStr>(&mut self) -> Parse<T> {
        let number = (self.kind == Kind::Number).then(|| self.value().parse().ok()).flatten();
        number.ok_or_else(|| self.wanted("an integer in range")).inspect(|_| self.advance())
    }

    /// Passes the tokens up to the parenthesis that closes the current one, and that too. False if there is none.
    pub(crate) fn skip_past_closing(&mut self) -> bool {
        let mut depth = 1usize;
        while depth > 0 && !self.ends_statement() {
            depth = depth + usize::from(self.initial == b'(') - usize::from(self.initial == b')');
            self.advance();
        }
        depth == 0
    }

    /// Whether a user or system variable is among the remaining tokens.
    pub fn has_variable(self) -> bool {
        self.tokens().any(|scanner| matches!(scanner.kind, Kind::UserVariable | Kind::SystemVariable))
    }
}

pub(crate) fn string(text: &[u8]) -> String {
    str::from_utf8(text).map_or_else(|_| String::from_utf8_lossy(text).into_owned(), str::to_owned)
}

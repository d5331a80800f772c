//! Splits text into the terms of a full-text index, by InnoDB's default rules.
//!
//! API nodes and workers must agree on these rules. Different rules need a new [`Parser`].

use std::{ops::RangeInclusive, sync::LazyLock};

use minicbor::{Decode, Encode};

use super::word_chars::is_word_char;
use crate::row::collation::Collation;

/// The lengths of indexed words, in characters.
pub const WORD_CHARS: RangeInclusive<usize> = 3..=84;
/// The characters of an n-gram.
pub const NGRAM_CHARS: usize = 2;

const STOPWORDS: &str = "a about an are as at be by com de en for from how i in is it la of on or that the this to was \
                         what when where who will with und www";

/// For each collation, the sorted keys of the stopwords.
static STOP_KEYS: LazyLock<Vec<Vec<Vec<u8>>>> = LazyLock::new(|| {
    let keys = |&collation: &Collation| {
        let tokenizer = Tokenizer { parser: Parser::Default, collation };
        let mut keys: Vec<Vec<u8>> = STOPWORDS.split(' ').map(|word| tokenizer.key(word)).collect();
        keys.sort_unstable();
        keys
    };
    Collation::ALL.iter().map(keys).collect()
});

/// A way to split text.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Parser {
    /// Into words.
    #[n(0)]
    Default,
    /// Into overlapping pairs of characters, for languages that do not separate words.
    #[n(1)]
    Ngram,
}

/// A word or an n-gram.
#[derive(Clone, Copy, Debug)]
pub struct Token<'t> {
    /// Its text.
    pub text: &'t str,
    /// Its term, which all tokens share that are equal in the collation.
    pub key: &'t [u8],
}

/// The rules of one full-text index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tokenizer {
    /// How it splits text.
    pub parser: Parser,
    /// The collation of its columns.
    pub collation: Collation,
}

impl Tokenizer {
    /// Whether a character can be part of a token.
    #[inline]
    pub fn accepts(self, char: char) -> bool {
        is_word_char(char) || self.parser == Parser::Ngram && !char.is_ascii()
    }

    /// The runs of such characters.
    pub fn runs(self, text: &str) -> impl Iterator<Item = &str> {
        text.split(move |char| !self.accepts(char)).filter(|run| !run.is_empty())
    }

    /// Calls `visit` for all tokens in order, including those that are not [indexed](Tokenizer::is_indexed).
    #[inline]
    pub fn each_token(self, text: &str, mut visit: impl FnMut(Token<'_>)) {
        let mut key = Vec::with_capacity(32);
        let mut emit = |text: &str| {
            self.write_key(text, &mut key);
            visit(Token { text, key: &key });
        };
        for run in self.runs(text) {
            if self.parser == Parser::Default {
                emit(run);
                continue;
            }
            let bounds = run.char_indices().map(|(at, _)| at).chain([run.len()]);
            bounds.clone().zip(bounds.skip(NGRAM_CHARS)).for_each(|(start, end)| emit(&run[start..end]));
        }
    }

    /// The term of a token. That of a token's first characters is a prefix of it.
    pub fn key(self, text: &str) -> Vec<u8> {
        let mut key = Vec::new();
        self.write_key(text, &mut key);
        key
    }

    #[inline]
    fn write_key(self, text: &str, key: &mut Vec<u8>) {
        key.clear();
        // Only binary collations make a search case-sensitive.
        if self.collation.is_case_sensitive() && !self.collation.is_by_code_point() {
            self.collation.put_term(&text.to_lowercase(), key);
        } else {
            self.collation.put_term(text, key);
        }
    }

    /// Whether an index has a token. It omits stopwords, n-grams that contain one, and words that are too short or too long.
    pub fn is_indexed(self, token: &Token<'_>) -> bool {
        let is_stopword = |key: &[u8]| {
            STOP_KEYS[usize::from(self.collation.number())].binary_search_by(|own| own[..].cmp(key)).is_ok()
        };
        let is_suitable = match self.parser {
            Parser::Default => WORD_CHARS.contains(&token.text.chars().count()),
            Parser::Ngram => !token
                .text
                .chars()
                .any(|char| char.is_ascii() && is_stopword(&self.key(char.encode_utf8(&mut [0; 4])))),
        };
        is_suitable && !token.key.is_empty() && !is_stopword(token.key)
    }
}

//! The syntax of search text.

use std::{collections::BTreeMap, iter::Peekable};

use twofold_proto::search::{
    SearchTerm, TERMS_MAX,
    words::{NGRAM_CHARS, Parser, Token, Tokenizer, WORD_CHARS},
};

use super::{Syntax, TextQuery, Word};
use crate::error::{SqlError, codes};

/// Bytes of search text.
const TEXT_MAX: usize = 128 << 10;
/// Levels of parentheses, as in InnoDB.
const DEPTH_MAX: usize = 31;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Operator {
    Optional,
    /// `+`
    Require,
    /// `-`
    Exclude,
    /// `>`
    Raise,
    /// `<`
    Lower,
    /// `~`
    Penalize,
}

impl Operator {
    fn of(sign: char) -> Option<Operator> {
        use Operator::*;
        [Require, Exclude, Raise, Lower, Penalize].get("+-><~".find(sign)?).copied()
    }
}

/// Words are numbers in [`TextQuery::words`]. Those that are `ranked` count towards the score.
#[derive(Clone, Debug)]
pub(super) enum Node {
    Word(usize),
    /// `sequence` has one [`symbol`] for each word.
    Phrase {
        sequence: String,
        ranked: Vec<usize>,
    },
    /// The words within a span of this many.
    Near {
        ranked: Vec<usize>,
        distance: usize,
    },
    Group(Vec<Item>),
}

#[derive(Clone, Debug)]
pub(super) struct Item {
    pub operator: Operator,
    pub node: Node,
}

/// Stands for a word, so that a phrase can be found by a substring search. Lower characters are free for other uses.
pub(super) fn symbol(word: usize) -> char {
    char::from_u32(word as u32 + 2).expect("there are fewer words than characters before the surrogates")
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Lexeme<'t> {
    Sign(char),
    Term(&'t str),
    Quoted(&'t str),
}

fn is_number(term: &str) -> bool {
    term.bytes().all(|byte| byte.is_ascii_digit())
}

/// A quote without a partner on its line is ignored, as is `%`.
fn lexemes(mut rest: &str, is_boolean: bool) -> impl Iterator<Item = Lexeme<'_>> {
    let is_sign = move |char: char| is_boolean && "*()+-<>~@".contains(char);
    std::iter::from_fn(move || {
        loop {
            rest = rest.trim_start_matches([' ', '\t', '\n', '%']);
            let first = rest.chars().next()?;
            if first == '"' {
                rest = &rest[1..];
                match rest.find(['"', '\n']).filter(|end| rest[*end..].starts_with('"')) {
                    Some(end) => {
                        let quoted = &rest[..end];
                        rest = &rest[end + 1..];
                        return Some(Lexeme::Quoted(quoted));
                    }
                    None => continue,
                }
            }
            let end = rest.find(|char| "\" \n%".contains(char) || is_sign(char)).unwrap_or(rest.len());
            let (text, behind) = rest.split_at(end.max(first.len_utf8()));
            rest = behind;
            return Some(if is_sign(first) || text == "*" {
                Lexeme::Sign(first)
            } else {
                Lexeme::Term(text)
            });
        }
    })
}

fn unexpected(found: Option<Lexeme<'_>>, expected: &str) -> SqlError {
    let found = match found {
        None => "$end".to_owned(),
        Some(Lexeme::Sign(sign)) => format!("'{sign}'"),
        Some(Lexeme::Term(term)) => if is_number(term) { "FTS_NUMB" } else { "FTS_TERM" }.to_owned(),
        Some(Lexeme::Quoted(_)) => "FTS_TEXT".to_owned(),
    };
    let expected = if expected.is_empty() { String::new() } else { format!(", expecting {expected}") };
    SqlError::new(codes::SYNTAX, format!("syntax error, unexpected {found}{expected}"))
}

fn exceeds(limit: impl std::fmt::Display) -> SqlError {
    SqlError::new(codes::SYNTAX, format!("The text of a full-text search can have at most {limit}"))
}

pub(super) fn parse(syntax: Syntax, text: String) -> Result<TextQuery, SqlError> {
    if text.len() > TEXT_MAX {
        return Err(exceeds(format_args!("{TEXT_MAX} bytes")));
    }
    let mut builder =
        Builder { tokenizer: syntax.tokenizer, words: vec![], numbers: BTreeMap::new(), phrases: 0 };
    let items = match (syntax.tokenizer.parser, syntax.is_boolean) {
        (Parser::Default, _) => builder.list(&mut lexemes(&text, syntax.is_boolean).peekable(), 0)?,
        (Parser::Ngram, true) => builder.ngram_list(&mut &text[..], 0).unwrap_or_default(),
        (Parser::Ngram, false) => {
            let mut items = Vec::new();
            syntax.tokenizer.each_token(&text, |token| {
                items.push(Item {
                    operator: Operator::Optional,
                    node: Node::Word(builder.word(token, false, 1)),
                });
            });
            items
        }
    };
    let Builder { words, numbers, phrases, .. } = builder;
    if words.len() > TERMS_MAX {
        return Err(exceeds(format_args!("{TERMS_MAX} distinct words")));
    }
    let (prefixes, by_key) = numbers.into_values().partition(|number: &usize| words[*number].term.is_prefix);
    let size = words.len() + text.len() / 2;
    Ok(TextQuery { syntax, text, items, words, by_key, prefixes, phrases, size })
}

struct Builder {
    tokenizer: Tokenizer,
    words: Vec<Word>,
    numbers: BTreeMap<(Vec<u8>, bool), usize>,
    phrases: usize,
}

impl Builder {
    /// The number of a word. Beyond the limit, which the caller reports, it is the last one's.
    fn word(&mut self, token: Token<'_>, is_prefix: bool, uses: u32) -> usize {
        let number = *self.numbers.entry((token.key.to_vec(), is_prefix)).or_insert_with(|| {
            let term = SearchTerm { key: token.key.to_vec(), is_prefix, is_required: false, weight: 1.0 };
            self.words.push(Word { term, uses: 0, is_indexed: self.tokenizer.is_indexed(&token) });
            self.words.len() - 1
        });
        self.words[number].uses += uses;
        number.min(TERMS_MAX)
    }

    fn word_of_text(&mut self, text: &str, is_prefix: bool) -> Node {
        Node::Word(self.word(Token { text, key: &self.tokenizer.key(text) }, is_prefix, 1))
    }

    /// Reads items up to the end of the text or, at a `depth` above 0, a closing parenthesis.
    fn list<'t>(
        &mut self,
        input: &mut Peekable<impl Iterator<Item = Lexeme<'t>>>,
        depth: usize,
    ) -> Result<Vec<Item>, SqlError> {
        if depth > DEPTH_MAX {
            return Err(exceeds(format_args!("{DEPTH_MAX} levels of parentheses")));
        }
        let mut items = Vec::new();
        loop {
            let mut next = input.next();
            let signed = if let Some(Lexeme::Sign(sign)) = next { Operator::of(sign) } else { None };
            match next {
                None if depth == 0 => return Ok(items),
                Some(Lexeme::Sign(')')) if depth > 0 => return Ok(items),
                Some(Lexeme::Sign(')' | '@')) if depth == 0 => return Err(unexpected(next, "$end")),
                _ if signed.is_some() => next = input.next(),
                _ => {}
            }
            while next == Some(Lexeme::Sign('*')) {
                next = input.next();
                if !matches!(next, Some(Lexeme::Term(_) | Lexeme::Sign('*'))) {
                    return Err(unexpected(next, "FTS_TERM or FTS_NUMB or '*'"));
                }
            }
            let operator = signed.unwrap_or(Operator::Optional);
            let nodes = match next {
                Some(Lexeme::Term(term)) => {
                    self.term(term, input.next_if_eq(&Lexeme::Sign('*')).is_some(), operator)
                }
                Some(Lexeme::Quoted(text)) => {
                    let distance = input.next_if_eq(&Lexeme::Sign('@')).map(|_| match input.next() {
                        Some(Lexeme::Term(digits)) if is_number(digits) => {
                            Ok(digits.parse().unwrap_or(usize::MAX))
                        }
                        other => Err(unexpected(other, "FTS_NUMB")),
                    });
                    let distance = distance.transpose()?;
                    (!text.is_empty()).then(|| self.phrase(text, distance)).into_iter().collect()
                }
                Some(Lexeme::Sign('(')) => Some(self.list(input, depth + 1)?)
                    .filter(|it| !it.is_empty())
                    .map(Node::Group)
                    .into_iter()
                    .collect(),
                other => return Err(unexpected(other, "")),
            };
            items.extend(nodes.into_iter().map(|node| Item { operator, node }));
        }
    }

    /// A term such as `first.last` has several words, which share its operator. InnoDB ignores such a term after `-`.
    fn term(&mut self, term: &str, is_prefix: bool, operator: Operator) -> Vec<Node> {
        let mut words = Vec::new();
        for word in self.tokenizer.runs(term) {
            let length = word.chars().count();
            if WORD_CHARS.contains(&length) || words.is_empty() && length < *WORD_CHARS.start() {
                words.push(word);
            }
        }
        if words.len() > 1 && operator == Operator::Exclude {
            return Vec::new();
        }
        let last = words.len().saturating_sub(1);
        words.iter().enumerate().map(|(at, word)| self.word_of_text(word, is_prefix && at == last)).collect()
    }

    /// A phrase starts at its first indexed word. Without one, it matches nothing.
    fn phrase(&mut self, text: &str, distance: Option<usize>) -> Node {
        let (tokenizer, mut sequence, mut ranked) = (self.tokenizer, String::new(), Vec::new());
        tokenizer.each_token(text, |token| {
            let is_indexed = tokenizer.is_indexed(&token);
            if is_indexed || !ranked.is_empty() {
                let word = self.word(token, false, is_indexed.into());
                sequence.push(symbol(word));
                ranked.extend(is_indexed.then_some(word));
            }
        });
        match (&ranked[..], distance) {
            ([], _) => return Node::Group(Vec::new()),
            (&[word], _) if distance.is_some() || sequence.chars().count() == 1 => return Node::Word(word),
            _ => self.phrases += 1,
        }
        ranked.sort_unstable();
        ranked.dedup();
        match distance {
            Some(distance) => Node::Near { ranked, distance },
            None => Node::Phrase { sequence, ranked },
        }
    }

    /// Boolean mode with the ngram parser has no errors: an operator counts only after a space, other signs separate words, and text
    /// with unbalanced parentheses finds nothing. A word is the phrase of its n-grams.
    fn ngram_list(&mut self, rest: &mut &str, depth: usize) -> Option<Vec<Item>> {
        let (mut items, mut operator, mut is_after_space) = (Vec::new(), Operator::Optional, true);
        while let Some(first) = rest.chars().next() {
            let length =
                rest.find(|char| !self.tokenizer.accepts(char) || char.is_whitespace()).unwrap_or(rest.len());
            let (word, behind) = rest.split_at(length.max(first.len_utf8()));
            *rest = behind;
            let node = match first {
                _ if length > 0 && behind.starts_with('*') && word.chars().count() < NGRAM_CHARS => {
                    self.word_of_text(word, true)
                }
                _ if length > 0 => self.phrase(word, None),
                '"' => {
                    let (quoted, behind) = rest.split_once('"').unwrap_or((rest, ""));
                    *rest = behind;
                    // InnoDB looks a single character up as an n-gram, which no row has. It skips only leading stopwords.
                    let mut runs = self
                        .tokenizer
                        .runs(quoted)
                        .skip_while(|run| ["a", "i"].contains(&&*run.to_lowercase()));
                    match runs.any(|run| run.chars().count() < NGRAM_CHARS) {
                        true => Node::Group(Vec::new()),
                        false => self.phrase(quoted, None),
                    }
                }
                '(' if depth < DEPTH_MAX => Node::Group(self.ngram_list(rest, depth + 1)?),
                '(' => return None,
                ')' => return (depth > 0).then_some(items),
                _ => {
                    let signed = Operator::of(first).filter(|_| is_after_space);
                    (operator, is_after_space) =
                        (signed.unwrap_or(Operator::Optional), signed.is_some() || first == ' ');
                    continue;
                }
            };
            items.push(Item { operator, node });
            (operator, is_after_space) = (Operator::Optional, false);
        }
        (depth == 0).then_some(items)
    }
}

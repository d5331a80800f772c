//! Full-text searches, as InnoDB reads and ranks them. See `docs/reference/sql-search.md`.
//!
//! The binder turns `MATCH (columns) AGAINST (text)` into two calls. [`TextSearch`](crate::expression::Function::TextSearch) encodes the text with the weights of its words,
//! which the executor has obtained beforehand. [`Match`](crate::expression::Function::Match) computes a row's score from that value and the columns alone, so it has
//! the same result with or without the index, and on any node.

mod parse;
mod score;

use std::{cell::RefCell, rc::Rc};

use twofold_proto::{
    row::collation::Collation,
    search::{
        Search, SearchTerm,
        words::{Parser, Tokenizer},
    },
    wire::{Reader, Writer},
};

use self::parse::{Item, Node, Operator};
use crate::{
    error::{SqlError, codes},
    expression::function::{Argument, BYTES, Call, Definition, Nulls, Size, newer},
    types::SqlType,
    value::Datum,
};

pub(crate) const SEARCH: Definition = newer(&[Argument::Any; 4], BYTES, search).nulls(Nulls::Handled);
pub(crate) const MATCH: Definition =
    newer(&[Argument::Any; 2], SqlType::Double, score).repeats(1).nulls(Nulls::Handled).pushed(Size::Scalar);
pub(crate) const EXPANDED: Definition =
    newer(&[Argument::Any; 3], SqlType::Text(u32::MAX), expanded).nulls(Nulls::Handled);
/// The decoded queries that an evaluation keeps.
const CACHED_MAX: usize = 16;

/// How the text of a search is read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Syntax {
    /// That of the index.
    pub tokenizer: Tokenizer,
    /// IN BOOLEAN MODE.
    pub is_boolean: bool,
}

impl Syntax {
    /// The argument of [`TextSearch`](crate::expression::Function::TextSearch).
    pub fn to_bytes(self) -> [u8; 3] {
        [
            self.tokenizer.collation.number(),
            (self.tokenizer.parser == Parser::Ngram).into(),
            self.is_boolean.into(),
        ]
    }

    fn from_bytes(bytes: &[u8]) -> Option<Syntax> {
        let &[collation, parser, mode] = bytes else { return None };
        let parser = if parser == 0 { Parser::Default } else { Parser::Ngram };
        let tokenizer = Tokenizer { parser, collation: *Collation::ALL.get(usize::from(collation))? };
        Some(Syntax { tokenizer, is_boolean: mode != 0 })
    }
}

/// A distinct word or prefix of a query.
#[derive(Clone, Debug)]
struct Word {
    term: SearchTerm,
    /// How often the query looks it up. It is 0 for a stopword within a phrase.
    uses: u32,
    is_indexed: bool,
}

/// A parsed search.
#[derive(Clone, Debug)]
pub struct TextQuery {
    syntax: Syntax,
    text: String,
    items: Vec<Item>,
    words: Vec<Word>,
    /// The numbers of the whole words, ordered by their keys, and those of the prefixes.
    by_key: Vec<usize>,
    prefixes: Vec<usize>,
    /// The items that are phrases, and all items, at any depth.
    phrases: usize,
    size: usize,
}

impl TextQuery {
    /// Reads the last two arguments of [`TextSearch`](crate::expression::Function::TextSearch). All words have the weight 1.
    ///
    /// # Errors
    /// 1064 for malformed text, or text that exceeds a limit.
    pub fn of_arguments(syntax: &Datum, text: &Datum) -> Result<TextQuery, SqlError> {
        let syntax = syntax.as_bytes().and_then(Syntax::from_bytes).ok_or_else(malformed)?;
        parse::parse(syntax, if text.is_null() { String::new() } else { text.text() })
    }

    /// Asks an index for the numbers that [`TextQuery::weigh`] needs.
    pub fn frequencies(&self) -> Search {
        let terms = self.words.iter().filter(|word| word.uses > 0).map(|word| word.term.clone());
        Search { terms: terms.collect(), counts: true, ..Search::default() }
    }

    /// Sets each word's weight to the square of its inverse document frequency.
    pub fn weigh(&mut self, frequencies: &[u64], rows: u64) {
        for (word, &frequency) in self.words.iter_mut().filter(|word| word.uses > 0).zip(frequencies) {
            // InnoDB counts a word's rows again for each use. A row that is not committed or not indexed is not counted at all.
            let (frequency, rows) = (frequency.max(1) * u64::from(word.uses), rows.max(1));
            let idf = if frequency == rows { 1.0001 } else { rows as f64 / frequency as f64 }.log10();
            word.term.weight = idf * idf;
        }
    }

    /// The result of [`TextSearch`](crate::expression::Function::TextSearch).
    pub fn encode(&self) -> Datum {
        let mut bytes = self.syntax.to_bytes().to_vec();
        bytes.put_block(self.text.as_bytes());
        self.words.iter().for_each(|word| bytes.put_u64(word.term.weight.to_bits()));
        Datum::Binary(bytes)
    }

    /// Reads what [`TextQuery::encode`] has written.
    pub fn decode(bytes: &[u8]) -> Option<TextQuery> {
        let mut reader = Reader::new(bytes, "search");
        let syntax = Syntax::from_bytes(reader.bytes(3).ok()?)?;
        let mut query = parse::parse(syntax, str::from_utf8(reader.block().ok()?).ok()?.to_owned()).ok()?;
        for word in &mut query.words {
            word.term.weight =
                Some(f64::from_bits(reader.u64().ok()?)).filter(|it| (0.0..1e6).contains(it))?;
        }
        Some(query)
    }

    /// The search that finds all rows whose score is not 0. If it `ranks`, it also bounds their scores.
    pub fn candidates(&self, ranks: bool) -> Search {
        let mut terms: Vec<Option<SearchTerm>> = vec![None; self.words.len()];
        let mut is_raised = false;
        self.collect_terms(&self.items, true, &mut terms, &mut is_raised);
        let base_score = ranks.then_some(if is_raised { 1.0 } else { 0.0 });
        // A word that is too short can have the key of an indexed one, but never counts.
        let counts = |(term, word): (Option<SearchTerm>, &Word)| {
            term.filter(|it| word.is_indexed || it.is_prefix || it.is_required)
        };
        Search {
            terms: terms.into_iter().zip(&self.words).filter_map(counts).collect(),
            base_score,
            ..Search::default()
        }
    }

    /// Whether the bounds of [`TextQuery::candidates`] are the scores: it has only whole words, which are optional or required.
    pub fn is_sum_of_words(&self) -> bool {
        self.items.iter().all(|item| match (item.operator, &item.node) {
            (_, Node::Word(word)) if self.words[*word].term.is_prefix => false,
            (Operator::Optional, Node::Word(word)) => self.words[*word].is_indexed || self.items.len() > 1,
            (Operator::Require, Node::Word(word)) => self.words[*word].is_indexed,
            _ => false,
        })
    }

    fn collect_terms(
        &self,
        items: &[Item],
        is_required: bool,
        terms: &mut [Option<SearchTerm>],
        is_raised: &mut bool,
    ) {
        let wanted = items.iter().filter(|item| item.operator != Operator::Exclude);
        let is_alone = wanted.clone().count() == 1;
        for item in wanted {
            let is_required = is_required && (is_alone || item.operator == Operator::Require);
            *is_raised |= item.operator == Operator::Raise;
            let words = match &item.node {
                Node::Group(items) => {
                    self.collect_terms(items, is_required, terms, is_raised);
                    continue;
                }
                Node::Word(word) => std::slice::from_ref(word),
                Node::Phrase { ranked, .. } | Node::Near { ranked, .. } => ranked,
            };
            for &word in words {
                terms[word].get_or_insert_with(|| self.words[word].term.clone()).is_required |= is_required;
            }
        }
    }

    /// A bound on the cost of scoring a row, per byte of its text and in all. See `program::cost`.
    pub(crate) fn cost(&self) -> (u64, u64) {
        (1 + (self.phrases + self.prefixes.len()) as u64 / 4, 16 * self.size as u64)
    }
}

fn malformed() -> SqlError {
    SqlError::new(codes::WRONG_ARGUMENTS, "Incorrect arguments to AGAINST")
}

/// The arguments of a call of [`TextSearch`](crate::expression::Function::TextSearch), and its result.
pub type Weighted = (Vec<Datum>, Datum);

/// The searches of a running statement.
#[derive(Debug, Default)]
pub struct Searches {
    /// The searches whose words the executor has weighed.
    pub weighted: Option<Rc<[Weighted]>>,
    /// The lists that a vector search reads at first; 0 for the default.
    pub probes: usize,
    /// The score of the current row, if it is known.
    pub(crate) assumed: Option<f32>,
    decoded: RefCell<Vec<(Vec<u8>, Rc<TextQuery>)>>,
}

impl Searches {
    /// Those for a part of the statement.
    pub(crate) fn within(&self) -> Searches {
        Searches { weighted: self.weighted.clone(), probes: self.probes, ..Searches::default() }
    }

    /// The result of [`TextSearch`](crate::expression::Function::TextSearch) for these arguments, if the executor has provided it.
    pub fn find(&self, arguments: &[Datum]) -> Option<&Datum> {
        self.weighted.as_ref()?.iter().find(|(own, _)| own == arguments).map(|(_, result)| result)
    }

    fn decode(&self, bytes: &[u8]) -> Option<Rc<TextQuery>> {
        let mut decoded = self.decoded.borrow_mut();
        if let Some((_, query)) = decoded.iter().find(|(own, _)| own == bytes) {
            return Some(query.clone());
        }
        let query = Rc::new(TextQuery::decode(bytes)?);
        decoded.truncate(CACHED_MAX - 1);
        decoded.push((bytes.to_vec(), query.clone()));
        Some(query)
    }
}

/// The planner's estimates run before there are weights, and need none.
pub(crate) fn search(call: &Call<'_>) -> Result<Datum, SqlError> {
    match call.context.searches.find(call.values) {
        Some(result) => Ok(result.clone()),
        None => Ok(TextQuery::of_arguments(&call.values[2], &call.values[3])?.encode()),
    }
}

/// WITH QUERY EXPANSION: the text of the second search, which adds each new word of the rows once.
pub(crate) fn expanded(call: &Call<'_>) -> Result<Datum, SqlError> {
    let tokenizer = call.values[0].as_bytes().and_then(Syntax::from_bytes).ok_or_else(malformed)?.tokenizer;
    if call.values[1..].iter().any(Datum::is_null) {
        return Ok(call.values[1].clone());
    }
    let (mut text, rows) = (call.text(1).into_owned(), call.text(2));
    if rows.len() >= twofold_proto::limits::VALUE_BYTES_MAX {
        return Err(SqlError::new(
            codes::WRONG_ARGUMENTS,
            "The rows of WITH QUERY EXPANSION have too much text",
        ));
    }
    let mut known: std::collections::BTreeSet<_> =
        tokenizer.runs(&text).map(|word| tokenizer.key(word)).collect();
    for word in tokenizer.runs(&rows).filter(|word| known.insert(tokenizer.key(word))) {
        text.extend([" ", word]);
    }
    Ok(Datum::Text(text))
}

pub(crate) fn score(call: &Call<'_>) -> Result<Datum, SqlError> {
    if let Some(score) = call.context.searches.assumed {
        return Ok(Datum::Double(score.into()));
    }
    let query = call.values[0].as_bytes().and_then(|bytes| call.context.searches.decode(bytes));
    let texts = call.values[1..].iter().filter_map(|value| match value {
        Datum::Text(text) | Datum::Json(text, _) => Some(text.as_str()),
        _ => None,
    });
    call.context.charge(texts.clone().map(|text| text.len() as u64).sum());
    Ok(Datum::Double(query.ok_or_else(malformed)?.score(texts).into()))
}

#[cfg(test)]
mod tests;

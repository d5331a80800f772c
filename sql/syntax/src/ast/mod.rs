//! The syntax tree. It has what the binder needs, so synonyms and clauses without an effect leave no trace in it.

mod definition;
mod expr;
mod query;
mod session;
mod write;

use std::fmt;

pub use self::{definition::*, expr::*, query::*, session::*, write::*};

/// One part of a name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ident {
    /// The name without quotes.
    pub value: String,
    /// The quote that encloses it.
    pub quote: Option<char>,
    /// Its offset in the text of the statement, in bytes.
    pub start: usize,
}

impl fmt::Display for Ident {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.quote {
            None => f.write_str(&self.value),
            Some(quote) => {
                write!(f, "{quote}{}{quote}", self.value.replace(quote, &format!("{quote}{quote}")))
            }
        }
    }
}

/// A name after its qualifiers. It has at least one part.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Name(pub Vec<Ident>);

impl Name {
    /// A name that is not in the text.
    pub fn new(value: impl Into<String>) -> Name {
        Name(vec![Ident { value: value.into(), quote: None, start: 0 }])
    }

    /// Its parts, without quotes.
    pub fn parts(&self) -> Vec<&str> {
        self.0.iter().map(|part| &*part.value).collect()
    }

    /// The name without its qualifiers.
    pub fn last(&self) -> &str {
        self.0.last().map_or("", |part| &part.value)
    }

    /// The name, if it has no qualifier.
    pub fn single(&self) -> Option<&str> {
        if let [only] = &self.0[..] { Some(&only.value) } else { None }
    }

    /// Whether it is this word, without quotes and in any case.
    pub fn is_keyword(&self, word: &str) -> bool {
        matches!(&self.0[..], [only] if only.quote.is_none() && only.value.eq_ignore_ascii_case(word))
    }

    /// Its offset in the text of the statement, in bytes.
    pub fn start(&self) -> usize {
        self.0.first().map_or(0, |part| part.start)
    }
}

impl From<Ident> for Name {
    fn from(only: Ident) -> Name {
        Name(vec![only])
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0
            .iter()
            .enumerate()
            .try_for_each(|(at, part)| write!(f, "{}{part}", if at > 0 { "." } else { "" }))
    }
}

//! Tests of ASCII text against ASCII constants, which need neither sort keys nor UTF-8 validation.
//!
//! Under every collation, a printable ASCII character equals no other, except possibly itself in the other case.

use twofold_proto::row::collation::Collation;

use super::cost::{UNIT, Usage};
use crate::{
    expression::{
        pattern::{has_literals, is_plain_pattern},
        tree::Expr,
    },
    value::Datum,
};

/// The longest list that is searched linearly.
const WORDS_MAX: usize = 8;

#[derive(Clone, Debug)]
pub(super) struct TextTest {
    kind: Kind,
    /// The list's items, or the parts of the pattern between its `%` signs.
    literals: Vec<Vec<u8>>,
    /// Whether case counts.
    exact: bool,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    OneOf { ignores_padding: bool },
    Like,
}

fn is_printable(text: &[u8]) -> bool {
    text.iter().all(|byte| matches!(byte, b' '..=b'~'))
}

fn text_of(constant: &Expr) -> Option<&str> {
    if let Expr::Constant(Datum::Text(text), _) = constant { Some(text) } else { None }
}

impl TextTest {
    /// Equality with one of a few constants.
    pub fn one_of(items: &[Expr], collation: Collation) -> Option<TextTest> {
        let ignores_padding = collation.compare("", " ").is_eq();
        let word = |item| {
            let text = text_of(item)?.as_bytes();
            is_printable(text).then(|| if ignores_padding { text.trim_ascii_end() } else { text }.to_vec())
        };
        let literals =
            (items.len() <= WORDS_MAX).then(|| items.iter().map(word).collect::<Option<_>>())??;
        Some(TextTest {
            kind: Kind::OneOf { ignores_padding },
            literals,
            exact: collation.is_case_sensitive(),
        })
    }

    pub fn like(pattern: &Expr, escape: Option<char>, collation: Collation) -> Option<TextTest> {
        let pattern = text_of(pattern)
            .filter(|pattern| pattern.len() <= u8::MAX.into() && is_plain_pattern(pattern, escape))?;
        let literals = pattern.split('%').map(Vec::from).collect();
        Some(TextTest { kind: Kind::Like, literals, exact: collation.is_case_sensitive() })
    }

    /// The result for a text; `None` if it is long or has other characters.
    pub fn holds(&self, text: &[u8], usage: &mut Usage) -> Option<bool> {
        if text.len() > u8::MAX.into() {
            return None;
        }
        usage.cost += UNIT * self.literals.len() as u64 + 2 * text.len() as u64;
        let mut literals = self.literals.iter().map(Vec::as_slice);
        match self.kind {
            Kind::Like => text.is_ascii().then(|| has_literals(text, literals, self.exact)),
            Kind::OneOf { ignores_padding } => {
                let mut text = text;
                while let ([start @ .., b' '], true) = (text, ignores_padding) {
                    text = start;
                }
                // A text that equals a word is printable too.
                let is_found =
                    literals.any(|word| word == text || !self.exact && word.eq_ignore_ascii_case(text));
                (is_found || is_printable(text)).then_some(is_found)
            }
        }
    }
}

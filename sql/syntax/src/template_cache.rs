//! Recognizes a statement that differs from an earlier one only in its replaced literals, without splitting it into tokens.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::{Discriminant, discriminant},
    ops::Bound,
};

use twofold_expr::value::Datum;

use super::{
    Scanner,
    template::{TEXT_MAX, Template, is_plain},
};

/// The cache is emptied when it has so many beginnings.
const BEGINNINGS_MAX: usize = 256;
/// The most patterns with one beginning.
const PATTERNS_MAX: usize = 4;
/// The longest statement without a template that is remembered.
const PLAIN_BYTES_MAX: usize = 1024;

/// What is known of recent statements.
#[derive(Default)]
pub struct TemplateCache {
    /// By their text up to the first placeholder.
    patterns: BTreeMap<String, Vec<Pattern>>,
    /// Recent statements that have no template.
    plain: BTreeSet<String>,
}

/// A template without its values.
struct Pattern {
    text: String,
    compared: Vec<usize>,
    /// The offset of each placeholder, and the kind of its literal.
    literals: Vec<(usize, Discriminant<Datum>)>,
}

impl TemplateCache {
    /// The result of [`Template::of`].
    pub fn template(&mut self, source: &str) -> Option<Template> {
        if source.len() > TEXT_MAX {
            return Template::of(source);
        }
        let nearest = self.patterns.range::<str, _>((Bound::Unbounded, Bound::Included(source))).next_back();
        if let Some(known) =
            nearest.and_then(|(_, patterns)| patterns.iter().find_map(|pattern| pattern.apply(source)))
        {
            return Some(known);
        }
        if self.plain.contains(source) {
            return None;
        }
        let Some((template, places)) = Template::with_places(source) else {
            self.remember_plain(source);
            return None;
        };
        if !places.is_empty() {
            self.remember(source, &template, places);
        }
        Some(template)
    }

    /// Only queries are kept. Other statements are rejected by their first word, or seldom come again.
    fn remember_plain(&mut self, source: &str) {
        if source.len() > PLAIN_BYTES_MAX || !Scanner::of(source).is("SELECT") {
            return;
        }
        if self.plain.len() == BEGINNINGS_MAX {
            self.plain.clear();
        }
        self.plain.insert(source.to_owned());
    }

    fn remember(&mut self, source: &str, template: &Template, places: Vec<usize>) {
        let beginning = template.text[..places[0]].to_owned();
        let literals = places.into_iter().zip(template.values.iter().map(discriminant)).collect();
        let pattern = Pattern { text: template.text.clone(), compared: template.compared.clone(), literals };
        if pattern.apply(source).is_none() {
            return;
        }
        if self.patterns.len() == BEGINNINGS_MAX {
            self.patterns.clear();
        }
        let patterns = self.patterns.entry(beginning).or_default();
        patterns.truncate(PATTERNS_MAX - 1);
        patterns.insert(0, pattern);
    }
}

impl Pattern {
    fn apply(&self, mut source: &str) -> Option<Template> {
        let (mut values, mut matched) = (Vec::with_capacity(self.literals.len()), 0);
        for &(place, kind) in &self.literals {
            source = source.strip_prefix(&self.text[matched..place])?;
            // A sign or a period could join the preceding token, or decide whether the literal is replaced.
            if !matches!(source.as_bytes(), [b'0'..=b'9' | b'\'', ..]) {
                return None;
            }
            let mut scanner = Scanner::of(source);
            values.push(
                scanner.number_or_string().filter(|value| discriminant(value) == kind && is_plain(value))?,
            );
            (source, matched) = (&source[scanner.passed..], place + 1);
        }
        (*source == self.text[matched..]).then(|| Template {
            text: self.text.clone(),
            values,
            compared: self.compared.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SHAPES: [&str; 4] = [
        "SELECT '?' FROM t WHERE a=# AND b LIKE# LIMIT #,1",
        "SELECT '?' FROM t WHERE a=# OR b IN (#,#)",
        "UPDATE t SET a = #, b = b -# WHERE c = #",
        "DELETE FROM t WHERE a BETWEEN # AND #AND b = #",
    ];

    #[test]
    fn other_literals_of_the_same_kinds_match_one_pattern() {
        let mut cache = TemplateCache::default();
        cache.template("SELECT a FROM t WHERE a = 1 AND b = 'x'");
        let template = cache.template("SELECT a FROM t WHERE a = 234 AND b = 'it''s'").unwrap();
        assert_eq!(template.values, [Datum::Int(234), "it's".into()]);
        assert_eq!(cache.patterns.values().flatten().count(), 1);
    }

    proptest! {
        #[test]
        fn the_cache_does_not_change_a_template(
            shape in prop::sample::select(&SHAPES[..]),
            literals in prop::collection::vec(r"[0-9]{1,2}|1|'a'|'[a'é\\ ?]{0,3}'|[-01.ex' ?]{1,4}|9{19,21}|1 OR c = 2", 300),
        ) {
            let mut cache = TemplateCache::default();
            for literals in literals.chunks(3) {
                let source = literals.iter().fold(shape.to_owned(), |text, literal| text.replacen('#', literal, 1));
                prop_assert_eq!(format!("{:?}", cache.template(&source)), format!("{:?}", Template::of(&source)));
            }
        }
    }
}

//! The score of a row.

use super::{
    TextQuery,
    parse::{Item, Node, Operator, symbol},
};

/// The symbols of a word that the query does not have, and of the end of a column.
const OTHER: char = '\0';
const END: char = '\u{1}';

/// A row's text, in terms of a query's words.
struct Document {
    /// The occurrences of each word.
    counts: Vec<u32>,
    /// One symbol for each token, if the query has phrases.
    sequence: String,
}

impl TextQuery {
    /// The sum of the weights of the matching words' occurrences, adjusted by at most 1 for `>`, `<` and `~`. It is 0 unless the
    /// row matches.
    pub(super) fn score<'t>(&self, columns: impl Iterator<Item = &'t str>) -> f32 {
        let (document, mut ranked) = (self.read(columns), Vec::new());
        let Some(adjustment) = document.matches(&self.items, &mut ranked) else { return 0.0 };
        ranked.sort_unstable();
        ranked.dedup();
        ranked
            .into_iter()
            .fold(adjustment, |sum, word| sum + self.words[word].term.score(document.counts[word]))
    }

    fn read<'t>(&self, columns: impl Iterator<Item = &'t str>) -> Document {
        let (tokenizer, key_of) = (self.syntax.tokenizer, |word: usize| &self.words[word].term.key[..]);
        let mut document = Document { counts: vec![0; self.words.len()], sequence: String::new() };
        // As in InnoDB, a prefix has the occurrences of only the first word that it matches in the order of the index.
        let mut first_keys: Vec<Option<Vec<u8>>> = vec![None; self.prefixes.len()];
        for text in columns {
            tokenizer.each_token(text, |token| {
                let found = self.by_key.binary_search_by(|word| key_of(*word).cmp(token.key)).ok();
                let word = found.map(|at| self.by_key[at]);
                if let Some(word) =
                    word.filter(|word| self.words[*word].is_indexed && tokenizer.is_indexed(&token))
                {
                    document.counts[word] += 1;
                }
                if self.phrases > 0 {
                    document.sequence.push(word.map_or(OTHER, symbol));
                }
                for (&prefix, first) in self.prefixes.iter().zip(&mut first_keys) {
                    if token.key.starts_with(key_of(prefix)) && tokenizer.is_indexed(&token) {
                        if first.as_deref().is_none_or(|first| token.key < first) {
                            (*first, document.counts[prefix]) = (Some(token.key.to_vec()), 0);
                        }
                        document.counts[prefix] += u32::from(first.as_deref() == Some(token.key));
                    }
                }
            });
            document.sequence.extend((self.phrases > 0).then_some(END));
        }
        document
    }
}

impl Document {
    /// If it matches a list, appends the words that count and returns the adjustment. InnoDB takes the optional items first, in their
    /// order, so `~` affects only rows that an earlier one has found.
    fn matches(&self, items: &[Item], ranked: &mut Vec<usize>) -> Option<f32> {
        let (start, mut is_found, mut adjustment) = (ranked.len(), false, 0.0f32);
        let mut adjust = |by: f32| adjustment = (adjustment + by).clamp(-1.0, 1.0);
        for item in items {
            let change = match item.operator {
                Operator::Optional => 0.0,
                Operator::Raise => 1.0,
                Operator::Lower => -1.0,
                Operator::Penalize if is_found => -1.0,
                _ => continue,
            };
            if let Some(own) = self.has(&item.node, ranked) {
                is_found = true;
                adjust(own);
                adjust(change);
            }
        }
        let with = |operator| items.iter().filter(move |item| item.operator == operator);
        let has_required = with(Operator::Require).all(|item| {
            is_found = true;
            self.has(&item.node, ranked).map(&mut adjust).is_some()
        });
        if is_found
            && has_required
            && with(Operator::Exclude).all(|item| self.has(&item.node, ranked).is_none())
        {
            return Some(adjustment);
        }
        ranked.truncate(start);
        None
    }

    fn has(&self, node: &Node, ranked: &mut Vec<usize>) -> Option<f32> {
        let has_all = |words: &[usize]| words.iter().all(|word| self.counts[*word] > 0);
        ranked.extend(match node {
            Node::Group(items) => return self.matches(items, ranked),
            Node::Word(word) if self.counts[*word] > 0 => std::slice::from_ref(word),
            Node::Phrase { sequence, ranked } if has_all(ranked) && self.sequence.contains(sequence) => {
                ranked
            }
            Node::Near { ranked, distance } if has_all(ranked) && self.has_near(ranked, *distance) => ranked,
            _ => return None,
        });
        Some(0.0)
    }

    /// Whether some run of at most `distance` words, across columns, has all of these ascending words.
    fn has_near(&self, words: &[usize], distance: usize) -> bool {
        let symbols = self.sequence.chars().filter(|symbol| *symbol != END);
        let number = |own: char| words.binary_search_by_key(&own, |word| symbol(*word)).ok();
        let (mut leaving, mut within, mut missing) = (symbols.clone(), vec![0u32; words.len()], words.len());
        symbols.enumerate().any(|(at, entering)| {
            if let Some(word) = number(entering) {
                missing -= usize::from(within[word] == 0);
                within[word] += 1;
            }
            if let Some(word) = (at >= distance).then(|| leaving.next()).flatten().and_then(number) {
                within[word] -= 1;
                missing += usize::from(within[word] == 0);
            }
            missing == 0
        })
    }
}

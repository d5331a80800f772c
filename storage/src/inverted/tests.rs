//! Compares a full-text index in a [`Store`] with a map of rows to their words.

use std::{cell::Cell, collections::BTreeMap, sync::Arc};

use twofold_proto::{
    catalog::{
        Column, Index, IndexMethod, Table,
        schema::{ColumnType, Schema},
    },
    ids::{Epoch, IndexId, PartitionId, TableId, Version},
    message::{ALL_TAGS, Image, QueryReq, QueryTarget, StepSource},
    random::Random,
    row::{collation::Collation, encode_row, value::ValueRef},
    search::{
        Method, Search, SearchTerm, TEXT_BYTES_MAX,
        words::{Parser, Tokenizer},
    },
    time::ClusterTime,
};

use super::Position;
use crate::{
    arena::StoredRow,
    ordered::BuildProgress,
    store::{Store, Visitor},
    versions::AsOf,
};

const PARTITIONS: u16 = 3;
/// Enough for a search of all words to need several windows.
const ROWS: u64 = 3000;
const INDEX: IndexId = IndexId(2);
const TOKENIZER: Tokenizer = Tokenizer { parser: Parser::Default, collation: Collation::Binary };
/// Frequent words come first. Some are prefixes of others, and some differ only beyond the head of a term.
const WORDS: [&str; 10] = [
    "www1",
    "wax",
    "waxed",
    "wren",
    "well_worn_words",
    "well_worn_words_1",
    "well_worn_words_2",
    "well_worn_word",
    "yew",
    "zebra",
];

/// A row's words; `None` if its text is too long to be indexed.
type Words = Option<Vec<String>>;
/// A candidate's key, and the bound on its score.
type Candidate = (Vec<u8>, f32);

fn schema(is_indexed: bool) -> Arc<Schema> {
    let text = Column::new("text", ColumnType::Text { max_chars: TEXT_BYTES_MAX as u32 + 1 });
    let columns = vec![
        Column::new("id", ColumnType::U32),
        text.with_collation(TOKENIZER.collation),
        Column::new("filler", ColumnType::Binary { max_bytes: 900 }),
    ];
    let mut table = Table { id: TableId(1), ..Table::new("t", columns, vec![0]) };
    if is_indexed {
        let method = IndexMethod::Search(Method::Words(TOKENIZER.parser));
        table.indexes.push(Index { method, id: INDEX, ..Index::new("words", vec![1]) });
    }
    Arc::new(Schema::new(table).unwrap())
}

/// The first rows share their tags in fours. Those tags include the lowest and the highest.
fn position(id: u64) -> Position {
    let tag = match id as u32 {
        12..24 => u32::MAX,
        id @ ..600 => (id / 12).wrapping_mul(0x9e37_79b9),
        id => id.wrapping_mul(0x9e37_79b9),
    };
    Position::new(PartitionId(id as u16 % PARTITIONS), tag)
}

/// How often a row has each of its words that a term stands for.
fn occurrences(words: &Words, term: &SearchTerm) -> Vec<u32> {
    let is_meant = |word: &&[String]| match word[0].as_bytes().strip_prefix(&term.key[..]) {
        Some(rest) => term.is_prefix || rest.is_empty(),
        None => false,
    };
    let runs = words.iter().flat_map(|words| words.chunk_by(|a, b| a == b));
    runs.filter(is_meant).map(|run| run.len() as u32).collect()
}

struct Page {
    found: Vec<Candidate>,
    rows_left: u64,
}

impl Visitor<'_> for Page {
    fn charge(&mut self, _: u64) {}

    fn is_full(&self) -> bool {
        self.rows_left == 0
    }

    fn visit_scored(
        &mut self,
        partition: PartitionId,
        row: StoredRow<'_>,
        at_start: bool,
        score: crate::store::Score,
    ) -> bool {
        self.found.push((row.key().to_vec(), score.bound));
        self.visit(partition, row, at_start)
    }

    fn visit(&mut self, _: PartitionId, _: StoredRow<'_>, _: bool) -> bool {
        self.rows_left = self.rows_left.saturating_sub(1);
        true
    }
}

struct Model {
    random: Random,
    schema: Arc<Schema>,
    /// The second has the same rows, and never an index.
    stores: [Store; 2],
    /// By position and key. The words are sorted.
    rows: BTreeMap<Position, BTreeMap<Vec<u8>, Words>>,
    writes: u64,
}

impl Model {
    fn new(seed: u64) -> Model {
        let mut stores = [(); 2].map(|()| Store::new(PARTITIONS, 1 << 26));
        stores.iter_mut().for_each(|store| store.define(&schema(false)));
        Model { random: Random::new(seed), schema: schema(true), stores, rows: BTreeMap::new(), writes: 0 }
    }

    fn word(&mut self) -> String {
        let most = self.random.between(1, WORDS.len() as u64 + 1);
        let word = WORDS.get(self.random.below(most) as usize);
        word.map_or_else(|| format!("w{:03}", self.random.below(200)), |word| word.to_string())
    }

    /// Writes a row, or deletes it for `None`.
    fn write(&mut self, id: u64, words: Option<Words>) {
        let text = match &words {
            Some(None) => "x".repeat(TEXT_BYTES_MAX + 1),
            words => words.iter().flatten().flatten().fold(String::new(), |text, word| text + word + " the "),
        };
        let values = [ValueRef::UInt(id), text.as_str().into(), ValueRef::Binary(vec![0; 900].into())];
        let ((key, body), at) = (encode_row(&self.schema, &values).unwrap(), position(id));
        let row = words.is_some().then_some((ClusterTime(0), &body[..]));
        let image = Image { table: self.schema.id, schema_version: 1, tag: at.tag(), key: &key, row };
        self.writes += 1;
        for store in &mut self.stores {
            store.apply(at.partition(), Version { epoch: Epoch(1), number: self.writes }, &image);
        }
        let group = self.rows.entry(at).or_default();
        match words {
            Some(words) => group.insert(key, words),
            None => group.remove(&key),
        };
    }

    fn put(&mut self, id: u64) {
        let mut words: Vec<String> = (0..self.random.below(16)).map(|_| self.word()).collect();
        words.sort_unstable();
        let is_indexed = !self.random.one_in(1000);
        self.write(id, Some(is_indexed.then_some(words)));
    }

    /// Inserts, updates and deletes random rows.
    fn churn(&mut self, writes: u64, deleted_percent: u64) {
        for _ in 0..writes {
            let id = self.random.below(ROWS);
            if self.random.below(100) < deleted_percent { self.write(id, None) } else { self.put(id) }
        }
    }

    fn discard(&mut self, partition: PartitionId) {
        for store in &mut self.stores {
            while !store.discard(partition, &mut 500) {}
        }
        self.rows.retain(|at, _| at.partition() != partition);
    }

    fn index_bytes(&self) -> u64 {
        self.stores[0].used_bytes() - self.stores[1].used_bytes()
    }

    fn step(&mut self) -> QueryReq<'static> {
        let skipped = self.random.below(2 * u64::from(PARTITIONS)) as u16;
        QueryReq {
            request: 0,
            partitions: (0..PARTITIONS).filter(|id| *id != skipped).map(PartitionId).collect(),
            target: QueryTarget { table: self.schema.id, schema_version: 1, index: Some(INDEX) },
            source: StepSource::Fragments(ALL_TAGS),
            cursor: &[],
            effort: 0,
            rows: 0,
            counted: false,
            program_id: 0,
            program: &[],
        }
    }

    /// Whole weights keep the sums exact.
    fn search(&mut self) -> Search {
        let term = |_| {
            let (mut key, is_prefix) = (self.word().into_bytes(), self.random.one_in(3));
            if is_prefix {
                key.truncate(*self.random.pick(&[1, 1, 3, 15, 16]));
            }
            let (is_required, weight) = (self.random.one_in(3), self.random.between(1, 4) as f64);
            SearchTerm { key, is_prefix, is_required, weight }
        };
        let terms: Vec<SearchTerm> = (0..3).map(term).collect();
        let count = self.random.between(1, 3) as usize;
        Search {
            terms: terms[..count].to_vec(),
            base_score: self.random.one_in(2).then_some(1.0),
            ..Search::default()
        }
    }

    /// Rows with equal tags are candidates together, with the highest count of each term among them.
    fn expected(&self, step: &QueryReq<'_>, search: &Search, least: f32) -> Vec<Candidate> {
        let mut expected = Vec::new();
        for (_, group) in self.rows.iter().filter(|(at, _)| step.partitions.contains(at.partition())) {
            let count = |term| group.values().flat_map(|words| occurrences(words, term)).max().unwrap_or(0);
            let counts: Vec<(&SearchTerm, u32)> =
                search.terms.iter().map(|term| (term, count(term))).collect();
            let has_terms = counts.iter().any(|(_, count)| *count > 0)
                && counts.iter().all(|(term, count)| *count > 0 || !term.is_required);
            let score = match group.values().any(Option::is_none) {
                true => f32::INFINITY,
                false if has_terms => {
                    1.0 + counts.iter().map(|(term, count)| term.score(*count)).sum::<f32>()
                }
                false => continue,
            };
            if search.base_score.is_none() || score >= least {
                expected.extend(group.keys().map(|key| (key.clone(), score)));
            }
        }
        expected
    }

    /// Reads the candidates in pages of random sizes. Returns `None` if the index is not built.
    fn candidates(&mut self, step: &QueryReq<'_>, search: &Search, least: f32) -> Option<Vec<Candidate>> {
        let (mut page, mut from) = (Page { found: Vec::new(), rows_left: 0 }, Vec::new());
        loop {
            page.rows_left = *self.random.pick(&[0, 1, 2, 30, 30, 200, 200, 2000]);
            let wanted = (search, &Cell::new(least.into()));
            let stop =
                self.stores[0].search(AsOf::LATEST, (&*self.schema, step), wanted, &from, &mut page)?;
            if stop.finished > 0 {
                return Some(page.found);
            }
            assert!(stop.position > from, "no progress from {from:?}");
            from = stop.position;
        }
    }

    fn check_counts(&mut self, step: &QueryReq<'_>, search: &Search) {
        let groups = self.rows.iter().filter(|(at, _)| step.partitions.contains(at.partition()));
        let rows = groups.flat_map(|(_, group)| group.values());
        let count = |term| rows.clone().map(|words| occurrences(words, term).len() as u64).sum();
        let expected: Vec<u64> =
            search.terms.iter().map(count).chain([rows.clone().count() as u64]).collect();
        let (mut totals, mut from) = (vec![0; expected.len()], Vec::new());
        loop {
            let work = *self.random.pick(&[0, 100, 3000]);
            let (counts, stop, _) = self.stores[0].count_terms(step, search, &from, work).unwrap();
            totals.iter_mut().zip(counts).for_each(|(total, count)| *total += count);
            if stop.finished > 0 {
                return assert_eq!(totals, expected, "{search:?}");
            }
            assert_ne!(stop.position, from, "no progress");
            from = stop.position;
        }
    }

    fn check(&mut self) {
        self.stores[0].check_indexes();
        assert_eq!(self.index_bytes(), self.stores[0].indexes().map(|index| index.bytes).sum());
        for _ in 0..10 {
            let (step, search, least) = (self.step(), self.search(), self.random.below(8) as f32);
            let (found, expected) =
                (self.candidates(&step, &search, least).unwrap(), self.expected(&step, &search, least));
            let differs =
                |(a, b): &(&Candidate, &Candidate)| a.0 != b.0 || search.base_score.is_some() && a.1 != b.1;
            let difference = found.iter().zip(&expected).find(differs);
            assert_eq!((difference, found.len()), (None, expected.len()), "{search:?}, at least {least}");
            self.check_counts(&step, &search);
        }
    }
}

#[test]
fn an_index_follows_writes_and_returns_its_memory() {
    assert!(WORDS.iter().all(|word| TOKENIZER.key(word) == word.as_bytes()), "the model takes words as keys");
    let mut model = Model::new(1);
    model.stores[0].define(&model.schema);
    (0..ROWS).for_each(|id| model.put(id));
    model.check();
    // Chunks are joined, and then split again.
    for deleted_percent in [20, 95, 95, 10] {
        model.churn(ROWS, deleted_percent);
        model.check();
    }
    (0..ROWS).for_each(|id| model.write(id, None));
    model.check();
    assert_eq!(model.index_bytes(), 0);
}

#[test]
fn an_index_is_built_compacted_and_dropped_beside_writes() {
    let mut model = Model::new(2);
    (0..ROWS).for_each(|id| model.put(id));
    model.stores[0].define(&model.schema);
    let (step, search, mut slices) = (model.step(), model.search(), 0);
    while model.stores[0].build_indexes(model.random.between(1, 100) as u32) != BuildProgress::Done {
        assert_eq!(model.candidates(&step, &search, 0.0), None, "a partial index was searched");
        model.churn(3, 30);
        slices += 1;
        if slices == 20 {
            // The build has reached only a part of it.
            model.discard(PartitionId(0));
        }
        if slices % 200 == 20 {
            model.stores[0].check_indexes();
        }
    }
    assert!(slices > 20);
    model.check();

    (0..ROWS).for_each(|id| model.put(id));
    model.discard(PartitionId(1));
    model.check();
    assert!(model.stores[0].reclaimable_bytes() > 0);
    let mut compactions = model.stores.each_mut().map(|store| Some(store.begin_compaction()));
    while compactions.iter().any(Option::is_some) {
        for (store, at) in model.stores.iter_mut().zip(&mut compactions) {
            *at = at.and_then(|at| store.compact(at, 20));
        }
        model.churn(3, 30);
    }
    model.check();

    assert!(model.index_bytes() > 0);
    model.stores[0].define(&schema(false));
    while model.stores[0].is_freeing() {
        model.stores[0].free_doomed(1);
        model.churn(3, 30);
    }
    assert_eq!(model.index_bytes(), 0);
}

//! Combines the lists of a search. The work is done in *windows* of positions, each with a bounded number of postings.

use twofold_proto::{
    partition_set::PartitionSet,
    prefetch,
    search::{Search, SearchTerm, UNINDEXED, centroids, vector::Metric},
};

use super::{InvertedIndex, List, Position, Posting, Sketch, Sketches};

/// The postings that a window should have.
const WINDOW_POSTINGS: usize = 8192;
/// The same for a vector search, whose windows are short until it knows which rows are too far.
const FIRST_WINDOW_POSTINGS: usize = 512;
/// With more lists, which only prefixes can have, a search does not use the index.
const LISTS_MAX: usize = 16_384;

// Work is counted in units of about 10 ns.
const LIST_WORK: u64 = 10;
const POSTINGS_PER_UNIT: u64 = 2;
const LEVELS_PER_UNIT: usize = 80;

/// How many sketches ahead of a comparison are loaded.
const PREFETCHED_SKETCHES: usize = 4;

/// The candidates of a search, from a position on.
#[derive(Debug)]
pub(crate) struct Matches<'a> {
    search: &'a Search,
    partitions: &'a PartitionSet,
    /// The lists of each term.
    lists: Vec<Vec<&'a List>>,
    unindexed: Option<&'a List>,
    /// Set in a search for the nearest vectors. A row's score is then the negative of its distance.
    nearest: Option<(&'a Sketches, Metric, Sketch<i16>)>,
    /// The start of the next window; `None` after the last.
    pub next: Option<Position>,
    /// The candidates of the current window in order, each with a bound on its score.
    pub found: Vec<(Position, f32)>,
    of_term: Vec<Posting>,
    merged: Vec<(Position, f32)>,
}

/// The result of a step that counts rows.
#[derive(Debug)]
pub(crate) struct Counted {
    /// For each term of the search, the rows that this step has found.
    pub counts: Vec<u64>,
    /// Where to continue: the number of the search's term, the index's term and a position in its list.
    pub next: Option<(usize, Vec<u8>, Position)>,
    pub work: u64,
}

impl InvertedIndex {
    /// Returns `None` if the search has too many lists.
    pub fn matches<'a>(
        &'a self,
        search: &'a Search,
        partitions: &'a PartitionSet,
        from: Position,
    ) -> Option<Matches<'a>> {
        let mut left = LISTS_MAX;
        let of_term = |term: &'a SearchTerm| {
            let lists = self.lists_of(&term.key, term.is_prefix, &[]).map(|(_, list)| list);
            let lists: Vec<&List> = lists.take(left + 1).collect();
            left = left.checked_sub(lists.len())?;
            Some(lists)
        };
        let lists = search.terms.iter().map(of_term).collect::<Option<_>>()?;
        let unindexed = self.lists_of(UNINDEXED, false, &[]).map(|(_, list)| list).next();
        let (found, of_term, merged) = Default::default();
        let metric = self.definition().sketched_by().filter(|_| !search.nearest_to.is_empty());
        let nearest =
            metric.map(|metric| (&self.sketches, metric, Sketch::of_query(&search.nearest_to, metric)));
        Some(Matches {
            search,
            partitions,
            lists,
            unindexed,
            nearest,
            next: Some(from),
            found,
            of_term,
            merged,
        })
    }

    /// Counts the rows of each term in these partitions, from where an earlier call has stopped. A row counts for each of its
    /// terms with a prefix, as in InnoDB.
    pub fn count(
        &self,
        search: &Search,
        partitions: &PartitionSet,
        (first, first_term, start): (usize, &[u8], Position),
        work_max: u64,
    ) -> Counted {
        let (mut counts, mut work) = (vec![0; search.terms.len()], 0);
        for (number, wanted) in search.terms.iter().enumerate().skip(first) {
            let from = if number == first { first_term } else { &[] };
            for (term, list) in self.lists_of(&wanted.key, wanted.is_prefix, from) {
                let is_resumed = number == first && term.bytes().eq(from.iter().copied());
                for run in list.runs(if is_resumed { start } else { Position::FIRST }) {
                    if let Some(posting) = run.first().filter(|_| work > work_max) {
                        let next = Some((number, term.bytes().collect(), posting.position()));
                        return Counted { counts, next, work };
                    }
                    let is_read = |posting: &&Posting| partitions.contains(posting.position().partition());
                    counts[number] += run.iter().filter(is_read).count() as u64;
                    work += LIST_WORK + run.len() as u64 / 8;
                }
            }
        }
        Counted { counts, next: None, work }
    }
}

impl Matches<'_> {
    /// Replaces [`Matches::found`] by the candidates of the next window, and returns the work done. It may leave out those
    /// whose score is less than `least`.
    pub fn advance(&mut self, least: f64) -> u64 {
        self.found.clear();
        let Some(from) = self.next else { return 0 };
        let all = self.lists.iter().flatten().copied().chain(self.unindexed);
        let (lists, total) = all.clone().fold((0, 0), |(lists, total), list| (lists + 1, total + list.len()));
        // Positions are hashes, so every list is about as dense in the window as the longest one.
        let longest = all.max_by_key(|list| list.len());
        let postings =
            if self.nearest.is_some() && least == f64::MIN { FIRST_WINDOW_POSTINGS } else { WINDOW_POSTINGS };
        let share = |list: &List| (postings.max(4 * lists) * list.len() / total).max(1);
        self.next =
            longest.and_then(|list| list.position_after(from, share(list))).map(|end| end.max(from.next()));

        let (search, base) = (self.search, self.search.base_score.unwrap_or(0.0));
        let mut work = lists as u64 * LIST_WORK;
        let rarest = (0..self.lists.len())
            .filter(|&number| search.terms[number].is_required)
            .min_by_key(|&number| self.lists[number].iter().map(|list| list.len()).sum::<usize>());
        if let Some(rarest) = rarest {
            work += self.read(Some(rarest), from);
            self.found.extend(self.of_term.iter().map(|posting| (posting.position(), base)));
        }
        if self.nearest.is_some() {
            work += self.compare_sketches(from, least);
        } else if rarest.is_none() && search.base_score.is_none() {
            work += self.unite(from, base);
        } else {
            for (number, term) in search.terms.iter().enumerate() {
                if rarest.is_some() && self.found.is_empty() {
                    break;
                }
                work += self.read(Some(number), from);
                let score = |count| if count == u32::MAX { f32::INFINITY } else { term.score(count) };
                work += self.merge(score, base, rarest.is_none(), !term.is_required);
            }
        }
        if self.unindexed.is_some() {
            work += self.read(None, from) + self.merge(|_| f32::INFINITY, base, true, true);
        }
        work
    }

    /// Finds the rows of the lists that can be near enough.
    fn compare_sketches(&mut self, from: Position, least: f64) -> u64 {
        let Some((sketches, metric, query)) = &self.nearest else { return 0 };
        let (end, mut compared, mut rows) = (self.next, 0, Vec::new());
        for list in self.search.terms.iter().filter_map(|term| centroids::list(&term.key)) {
            let window = sketches.rows(list, from).take_while(|(at, ..)| end.is_none_or(|end| *at < end));
            let window = window.inspect(|_| compared += LEVELS_PER_UNIT);
            rows.extend(window.filter(|(at, ..)| self.partitions.contains(at.partition())));
        }
        self.found.clear();
        for (number, &(at, outline, levels)) in rows.iter().enumerate() {
            // The processor cannot foresee the gaps that the rows of other replicas leave.
            if let Some((.., ahead)) = rows.get(number + PREFETCHED_SKETCHES) {
                (0..ahead.len()).step_by(prefetch::LINE).for_each(|at| prefetch::element(ahead, at));
            }
            let score = -query.least_distance(*metric, outline, levels);
            self.found.extend((f64::from(score) >= least).then_some((at, score)));
            compared += levels.len();
        }
        // Rows with equal tags keep the best score.
        self.found.sort_unstable_by(|a, b| a.0.cmp(&b.0).then(b.1.total_cmp(&a.1)));
        self.found.dedup_by_key(|(at, _)| *at);
        (compared / LEVELS_PER_UNIT + 4 * self.found.len()) as u64
    }

    /// Whether the candidates have scores.
    pub fn ranks(&self) -> bool {
        self.nearest.is_some() || self.search.base_score.is_some()
    }

    /// Finds the rows with any term. Without scores, one sort costs less than a merge for each term.
    fn unite(&mut self, from: Position, base: f32) -> u64 {
        let mut work = 0;
        for number in 0..self.lists.len() {
            work += self.read(Some(number), from);
            self.found.extend(self.of_term.iter().map(|posting| (posting.position(), base)));
        }
        self.found.sort_unstable_by_key(|(at, _)| *at);
        self.found.dedup_by_key(|(at, _)| *at);
        work + self.found.len() as u64
    }

    /// Reads the window's postings of a term, or those of the unindexed rows. Each position keeps its highest count.
    fn read(&mut self, term: Option<usize>, from: Position) -> u64 {
        let lists = term.map_or(self.unindexed.as_slice(), |number| &self.lists[number]);
        let is_within = |posting: &Posting| self.next.is_none_or(|end| posting.position() < end);
        let mut work = 0;
        self.of_term.clear();
        for list in lists {
            for run in list.runs(from) {
                let within = &run[..run.partition_point(is_within)];
                let is_read = |posting: &&Posting| self.partitions.contains(posting.position().partition());
                self.of_term.extend(within.iter().filter(is_read));
                work += 1 + within.len() as u64 / POSTINGS_PER_UNIT;
                if within.len() < run.len() {
                    break;
                }
            }
        }
        if lists.len() > 1 {
            self.of_term.sort_unstable();
            work += self.of_term.len() as u64;
        }
        self.of_term.dedup_by(|next, kept| {
            let is_same = next.position() == kept.position();
            if is_same {
                *kept = *next;
            }
            is_same
        });
        work
    }

    /// Adds the scores of the postings that were read. `adds` admits new rows, and `keeps` retains the rows without a posting.
    fn merge(&mut self, score: impl Fn(u32) -> f32, base: f32, adds: bool, keeps: bool) -> u64 {
        if self.of_term.is_empty() && keeps {
            return 0;
        }
        let mut known = self.found.iter().copied().peekable();
        self.merged.clear();
        for posting in &self.of_term {
            let at = posting.position();
            while let Some(earlier) = known.next_if(|(own, _)| *own < at) {
                self.merged.extend(keeps.then_some(earlier));
            }
            let sum = known.next_if(|(own, _)| *own == at).map(|(_, sum)| sum).or(adds.then_some(base));
            self.merged.extend(sum.map(|sum| (at, sum + score(posting.count()))));
        }
        self.merged.extend(known.filter(|_| keeps));
        std::mem::swap(&mut self.found, &mut self.merged);
        (self.found.len() + self.merged.len()) as u64 / POSTINGS_PER_UNIT
    }
}

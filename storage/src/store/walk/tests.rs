use std::{collections::BTreeSet, sync::Arc};

use proptest::{collection::vec, prelude::*};
use twofold_proto::{
    catalog::{Column, Index, Table, schema::ColumnType},
    ids::{Epoch, Version},
    message::{ALL_TAGS, Image, QueryTarget},
    row::{RowRef, encode_row, index::encode_entry, value::ValueRef},
    time::ClusterTime,
};

use super::*;

const PARTITIONS: u16 = 5;

/// Keys of varying length, and a value that falls with the key's first byte. Both have an ordered index.
fn schema() -> Arc<Schema> {
    let columns =
        vec![Column::new("k", ColumnType::Binary { max_bytes: 20 }), Column::new("v", ColumnType::U8)];
    let index = |id, name, columns| Index { id: IndexId(id), ..Index::new(name, columns) };
    let indexes = vec![index(1, "by_key", vec![]), index(2, "by_value", vec![1])];
    Arc::new(Schema::new(Table { id: TableId(1), indexes, ..Table::new("t", columns, vec![0]) }).unwrap())
}

fn row(schema: &Schema, key: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let value = ValueRef::UInt(key.first().map_or(0, |&byte| 2 - u64::from(byte)));
    encode_row(schema, &[ValueRef::Binary(key.into()), value]).unwrap()
}

/// A hash with few different tags, so that rows share them.
fn hash(key: &[u8]) -> KeyHash {
    let mut hash = KeyHash::of(key);
    hash.0[8] &= 0xe0;
    hash.0[9..].fill(0);
    hash
}

fn store<'k>(schema: &Arc<Schema>, keys: impl Iterator<Item = &'k Vec<u8>>) -> Store {
    let mut store = Store::new(PARTITIONS, 1 << 24);
    store.define(schema);
    for key in keys {
        let ((key, body), hash) = (row(schema, key), hash(key));
        let (tag, row) = (row_tag(schema, &hash, &key), Some((ClusterTime(0), &body[..])));
        let image = Image { table: schema.id, schema_version: 1, tag, key: &key, row };
        store.apply(hash.partition(PARTITIONS), Version { epoch: Epoch(1), number: 1 }, &image);
    }
    store
}

struct Collector {
    keys: Vec<Vec<u8>>,
    work_left: u64,
}

impl Visitor<'_> for Collector {
    fn charge(&mut self, work: u64) {
        self.work_left = self.work_left.saturating_sub(work);
    }

    fn is_full(&self) -> bool {
        self.work_left == 0
    }

    fn visit(&mut self, _: PartitionId, row: StoredRow<'_>, _: bool) -> bool {
        self.keys.push(row.key().to_vec());
        true
    }
}

/// Runs steps of so much work on two replicas in turn. Returns the sorted keys visited, and the count.
fn walk(keys: &BTreeSet<Vec<u8>>, mut step: QueryReq<'_>, work: u64) -> (Vec<Vec<u8>>, u64) {
    let schema = schema();
    let replicas = [store(&schema, keys.iter()), store(&schema, keys.iter().rev())];
    let (mut collector, mut position, mut count) =
        (Collector { keys: Vec::new(), work_left: 0 }, Vec::new(), 0);
    for store in replicas.iter().cycle() {
        collector.work_left = work;
        let stop = store.walk(AsOf::LATEST, &schema, &step, &position, &mut collector).unwrap();
        assert!(stop.finished > 0 || stop.position > position, "no progress from {position:?}");
        (position, count) = (stop.position, count + stop.count);
        if stop.finished == step.source.items() {
            break;
        }
        match &mut step.source {
            StepSource::Keys(keys) => drop(keys.drain(..stop.finished)),
            StepSource::Ranges(ranges) => drop(ranges.drain(..stop.finished)),
            StepSource::Count | StepSource::Fragments(_) => {}
        }
    }
    collector.keys.sort();
    (collector.keys, count)
}

fn step(source: StepSource<'_>, index: Option<IndexId>) -> QueryReq<'_> {
    QueryReq {
        request: 0,
        partitions: [0, 2, 3].map(PartitionId).into_iter().collect(),
        target: QueryTarget { table: TableId(1), schema_version: 1, index },
        source,
        cursor: &[],
        effort: 0,
        rows: 0,
        counted: false,
        program_id: 0,
        program: &[],
    }
}

fn wanted(keys: &BTreeSet<Vec<u8>>, condition: impl Fn(&[u8]) -> bool) -> Vec<Vec<u8>> {
    let partitions = step(StepSource::Count, None).partitions;
    let is_wanted = |key: &&Vec<u8>| partitions.contains(hash(key).partition(PARTITIONS)) && condition(key);
    keys.iter().filter(is_wanted).cloned().collect()
}

/// Short and long keys with many zeros, which are the hard cases for comparisons of prefixes.
fn key() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![vec(0..3u8, 0..4), vec(prop_oneof![4 => Just(0), 1 => 0..3u8], 6..12)]
}

fn keys() -> impl Strategy<Value = BTreeSet<Vec<u8>>> {
    vec(key(), 0..900).prop_map(BTreeSet::from_iter)
}

fn work() -> impl Strategy<Value = u64> {
    prop_oneof![0..100u64, 100..3000u64, Just(u64::MAX)]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn fragments_are_read_and_counted_once(keys in keys(), tags in 1..=ALL_TAGS, work in work()) {
        for tags in [tags, ALL_TAGS] {
            let expected = wanted(&keys, |key| hash(key).index_seed() >> 32 < tags);
            prop_assert_eq!(walk(&keys, step(StepSource::Fragments(tags), None), work), (expected, 0));
        }
        let count = wanted(&keys, |_| true).len() as u64;
        prop_assert_eq!(walk(&keys, step(StepSource::Count, None), work), (Vec::new(), count));
    }

    #[test]
    fn keys_are_read_once(keys in keys(), sought in keys(), work in work()) {
        prop_assume!(!sought.is_empty());
        let source = StepSource::Keys(sought.iter().map(|key| (hash(key), &key[..])).collect());
        prop_assert_eq!(walk(&keys, step(source, None), work).0, wanted(&keys, |key| sought.contains(key)));
    }

    #[test]
    fn ranges_are_read_once(keys in keys(), mut bounds in vec(key(), 1..40), index in 0..2usize, work in work()) {
        bounds.sort();
        let range = |(number, bounds): (usize, _)| {
            let bounds: &[Vec<u8>] = bounds;
            let partition = (number % 4 == 3).then_some(PartitionId(2));
            StepRange { from: &bounds[0], to: bounds.get(1).map(|to| &to[..]), partition }
        };
        let ranges: Vec<StepRange<'_>> = bounds.chunks(2).enumerate().map(range).collect();
        let schema = schema();
        let index = &schema.indexes[index];
        let expected = wanted(&keys, |key| {
            let ((key, body), mut entry) = (row(&schema, key), Vec::new());
            encode_entry(&schema, index, &RowRef::new(&schema, 1, &key, &body).unwrap(), &mut entry).unwrap();
            ranges.iter().any(|range| {
                range.from <= &entry[..]
                    && range.to.is_none_or(|to| &entry[..] < to)
                    && range.partition.is_none_or(|only| only == hash(&key).partition(PARTITIONS))
            })
        });
        prop_assert_eq!(walk(&keys, step(StepSource::Ranges(ranges), Some(index.id)), work).0, expected);
    }

    #[test]
    fn a_reader_visits_ranges_in_any_order(keys in keys(), ranges in vec((key(), key()), 1..20)) {
        let schema = schema();
        let store = store(&schema, keys.iter());
        let mut reader = store.index_reader(schema.id, IndexId(1)).unwrap();
        for (from, to) in ranges {
            let mut visited = Vec::new();
            reader.visit(&from, Some(&to), |entry, _, _| {
                visited.push(entry.to_vec());
                true
            });
            let expected: Vec<_> = keys.iter().filter(|key| (&from..&to).contains(key)).cloned().collect();
            prop_assert_eq!(visited, expected);
        }
    }
}

/// The keys of a walk in an optimistic snapshot of epoch 1; `None` if it has met a change.
fn unchanged_keys(store: &Store, index: Option<u32>, source: StepSource<'_>) -> Option<Vec<Vec<u8>>> {
    let step = QueryReq {
        request: 0,
        partitions: PartitionSet::all(PARTITIONS),
        target: QueryTarget { table: TableId(1), schema_version: 1, index: index.map(IndexId) },
        source,
        cursor: &[],
        effort: 0,
        rows: 0,
        counted: false,
        program_id: 0,
        program: &[],
    };
    let mut collector = Collector { keys: Vec::new(), work_left: u64::MAX };
    store.watch_changes([ClusterTime(10), ClusterTime(20)]);
    store.walk(store.unchanged_since(Epoch(1)), &schema(), &step, &[], &mut collector).unwrap();
    collector.keys.sort();
    (!store.has_met_change()).then_some(collector.keys)
}

/// Writes a row with this expiry time, or deletes it.
fn commit(store: &mut Store, key: &[u8], expiry: Option<u64>, (epoch, number): (u64, u64)) {
    let (schema, hash) = (schema(), hash(key));
    let (key, body) = row(&schema, key);
    let (tag, row) = (row_tag(&schema, &hash, &key), expiry.map(|expiry| (ClusterTime(expiry), &body[..])));
    let image = Image { table: schema.id, schema_version: 1, tag, key: &key, row };
    store.apply(hash.partition(PARTITIONS), Version { epoch: Epoch(epoch), number }, &image);
}

fn key_range<'k>(from: &'k [u8], to: &'k [u8]) -> StepSource<'k> {
    StepSource::Ranges(vec![StepRange { from, to: Some(to), partition: None }])
}

proptest! {
    /// The writes of epoch 1 split and join the leaves from which those of epoch 2 have removed entries.
    #[test]
    fn an_optimistic_read_fails_or_shows_its_epoch(
        initial in vec(0..100u8, 0..100),
        writes in vec((0..100u8, any::<bool>(), prop::bool::weighted(0.05)), 0..150),
        bounds in (0..100u8, 0..30u8),
    ) {
        let (schema, key_of) = (schema(), |number: u8| vec![0, number]);
        let mut old: BTreeSet<Vec<u8>> = initial.into_iter().map(key_of).collect();
        let (mut store, mut changed) = (store(&schema, old.iter()), BTreeSet::new());
        for ((number, puts, is_later), write_set) in writes.into_iter().zip(2..) {
            let key = key_of(number);
            let is_later = is_later || changed.contains(&key);
            commit(&mut store, &key, puts.then_some(0), (1 + u64::from(is_later), write_set));
            match (is_later, puts) {
                (true, _) => changed.insert(key),
                (false, true) => old.insert(key),
                (false, false) => old.remove(&key),
            };
        }
        let (from, to) = (key_of(bounds.0), key_of(bounds.0 + bounds.1));
        let stored = |key: &Vec<u8>| row(&schema, key).0;
        let asked: Vec<_> = (bounds.0..bounds.0 + bounds.1).map(key_of).map(|key| (hash(&key), stored(&key))).collect();
        let by_key = StepSource::Keys(asked.iter().map(|(hash, key)| (*hash, &key[..])).collect());
        let in_range: Vec<_> = old.range(from.clone()..to.clone()).map(stored).collect();
        for (found, expected) in [
            (unchanged_keys(&store, Some(1), key_range(&stored(&from), &stored(&to))), in_range.clone()),
            (unchanged_keys(&store, None, by_key), in_range),
            (unchanged_keys(&store, None, StepSource::Fragments(ALL_TAGS)), old.iter().map(stored).collect()),
        ] {
            prop_assert!(found.map_or(!changed.is_empty(), |found| found == expected));
        }
    }
}

#[test]
fn an_optimistic_read_fails_only_near_a_change() {
    let (schema, keys) = (schema(), (0..100).map(|number| vec![0, number]).collect::<Vec<_>>());
    let mut store = store(&schema, keys.iter());
    commit(&mut store, &keys[5], None, (2, 2));
    commit(&mut store, &keys[25], Some(0), (2, 3));
    for (at, expiry) in [(45, 15), (65, 10), (66, 21)] {
        commit(&mut store, &keys[at], Some(expiry), (1, 4));
    }
    let is_read = |start: usize| {
        let [from, to] = [start, start + 10].map(|at| row(&schema, &keys[at]).0);
        unchanged_keys(&store, Some(1), key_range(&from, &to)).is_some()
    };
    assert_eq!([0, 20, 40, 60, 80].map(is_read), [false, false, false, true, true]);
}

use std::collections::BTreeMap;

use twofold_proto::{
    catalog::{Column, Index, Table, schema::ColumnType},
    ids::Version,
    message::{ALL_TAGS, Image, QueryReq, QueryTarget, StepRange, StepSource},
    operation::{BodyRef, Projection, filter::FilterBuilder, result::ResultRef},
    partition_set::PartitionSet,
    placement::KeyHash,
    random::Random,
    row::{
        encode_row,
        index::EntryRange,
        value::{Value, ValueRef},
    },
    time::ClusterTime,
    wire::Reader,
};

use super::*;
use crate::{
    fragment::row_tag,
    store::{RangeStep, ScanLimit, ScanStep, Store, Visitor},
};

const PARTITIONS: u16 = 3;
const KEYS: u64 = 60;
const TABLE: TableId = TableId(1);
const BY_VALUE: IndexId = IndexId(2);

type Rows = BTreeMap<u64, u64>;

/// A store of keys and values, with a plain copy of its rows. Each write has its own epoch.
struct Fixture {
    store: Store,
    schema: Arc<Schema>,
    rows: Rows,
    epoch: Epoch,
    random: Random,
}

impl Fixture {
    fn new(seed: u64, limit: usize) -> Fixture {
        let columns = vec![Column::new("k", ColumnType::U64), Column::new("v", ColumnType::U64)];
        let indexes = vec![Index { id: BY_VALUE, ..Index::new("by_value", vec![1]) }];
        let schema =
            Arc::new(Schema::new(Table { id: TABLE, indexes, ..Table::new("t", columns, vec![0]) }).unwrap());
        let mut store = Store::new(PARTITIONS, 1 << 24);
        store.define(&schema);
        store.versions_mut().set_limit(limit);
        Fixture { store, schema, rows: Rows::new(), epoch: Epoch(1), random: Random::new(seed) }
    }

    /// With few different tags, so that rows share them.
    fn encode(&self, key: u64, value: u64) -> (KeyHash, Vec<u8>, Vec<u8>) {
        let (key, body) = encode_row(&self.schema, &[ValueRef::UInt(key), ValueRef::UInt(value)]).unwrap();
        let mut hash = KeyHash::of(&key);
        hash.0[8] &= 0xe0;
        hash.0[9..].fill(0);
        (hash, key, body)
    }

    fn write(&mut self, key: u64, value: Option<u64>) {
        let (hash, encoded, body) = self.encode(key, value.unwrap_or(0));
        let (tag, row) = (row_tag(&self.schema, &hash, &encoded), value.map(|_| (ClusterTime(0), &body[..])));
        self.epoch = self.epoch.next();
        let image = Image { table: TABLE, schema_version: 1, tag, key: &encoded, row };
        self.store.apply(hash.partition(PARTITIONS), Version { epoch: self.epoch, number: 1 }, &image);
        match value {
            Some(value) => self.rows.insert(key, value),
            None => self.rows.remove(&key),
        };
    }

    fn churn(&mut self, writes: usize) {
        for _ in 0..writes {
            let (key, value, deletes) =
                (self.random.below(KEYS), self.random.below(10), self.random.one_in(3));
            self.write(key, (!deletes).then_some(value));
            self.store.versions_mut().collect();
        }
    }

    fn snapshot(&mut self) -> (PinId, Epoch, Vec<(u64, u64)>) {
        let pin = self.store.versions_mut().pin(TableSet::ALL, self.epoch);
        self.churn(3);
        assert!(self.store.versions_mut().seal(pin, self.epoch));
        (pin, self.epoch, self.rows.clone().into_iter().collect())
    }

    /// Runs a query scan in tiny steps, with writes in between.
    fn walk(&mut self, epoch: Epoch, source: StepSource<'_>) -> Vec<(u64, u64)> {
        let index = matches!(source, StepSource::Ranges(_)).then_some(BY_VALUE);
        let target = QueryTarget { table: TABLE, schema_version: 1, index };
        let partitions = PartitionSet::all(PARTITIONS);
        let mut step = QueryReq {
            request: 0,
            partitions,
            target,
            source,
            cursor: &[],
            effort: 0,
            rows: 0,
            counted: false,
            program_id: 0,
            program: &[],
        };
        let (mut collector, mut position) =
            (Collector { schema: self.schema.clone(), rows: Vec::new(), work: 0 }, Vec::new());
        loop {
            collector.work = self.random.below(200);
            let stop = self
                .store
                .walk(
                    self.store.versions().as_of(TABLE, epoch),
                    &self.schema,
                    &step,
                    &position,
                    &mut collector,
                )
                .unwrap();
            if stop.finished == step.source.items() {
                collector.rows.sort_unstable();
                return collector.rows;
            }
            match &mut step.source {
                StepSource::Keys(keys) => drop(keys.drain(..stop.finished)),
                StepSource::Ranges(ranges) => drop(ranges.drain(..stop.finished)),
                StepSource::Count | StepSource::Fragments(_) => {}
            }
            position = stop.position;
            self.churn(2);
        }
    }

    fn scan(&mut self, epoch: Epoch) -> Vec<(u64, u64)> {
        let (program, mut rows) = (program(), Vec::new());
        for partition in (0..PARTITIONS).map(PartitionId) {
            let mut next = Some(0);
            while let Some(cursor) = next {
                let step = ScanStep { schema_version: 1, partition, cursor, program: &program, limit: LIMIT };
                let as_of = self.store.versions().as_of(TABLE, epoch);
                next =
                    self.store.scan_as_of(as_of, &self.schema, &step, ClusterTime(0), &mut rows).unwrap().0;
                self.churn(2);
            }
        }
        let mut rows = decode(&rows, false);
        rows.sort_unstable();
        rows
    }

    fn scan_index(&mut self, epoch: Epoch, descending: bool) -> Vec<(u64, u64)> {
        let (program, mut rows, mut next) = (program(), Vec::new(), Some(EntryRange::default()));
        while let Some(range) = next {
            let step = RangeStep {
                schema_version: 1,
                index: BY_VALUE,
                range: &range,
                descending,
                program: &program,
                limit: LIMIT,
            };
            let as_of = self.store.versions().as_of(TABLE, epoch);
            next = self
                .store
                .scan_range_as_of(as_of, &self.schema, &step, |_| true, ClusterTime(0), &mut rows)
                .unwrap()
                .0;
            self.churn(2);
        }
        decode(&rows, true)
    }
}

const LIMIT: ScanLimit = ScanLimit { rows: 3, bytes: usize::MAX / 2, visited: 7 };

fn program() -> Vec<u8> {
    let (mut program, filter) = (Vec::new(), FilterBuilder::new());
    BodyRef { before: Projection::Columns(&[0, 0, 1, 0]), conditions: filter.filter(), ..BodyRef::default() }
        .encode(&mut program);
    program
}

fn number(value: ValueRef<'_>) -> u64 {
    let Value::UInt(number) = value.into_owned() else { panic!("the columns are unsigned") };
    number
}

fn decode(results: &[u8], has_entries: bool) -> Vec<(u64, u64)> {
    let (mut reader, mut rows) = (Reader::new(results, "results"), Vec::new());
    while !reader.is_empty() {
        if has_entries {
            reader.block().unwrap();
        }
        let result = ResultRef::parse(&mut Reader::new(reader.block().unwrap(), "result")).unwrap();
        let values: Vec<u64> = result.before.unwrap().values().map(|value| number(value.unwrap())).collect();
        rows.push((values[0], values[1]));
    }
    rows
}

struct Collector {
    schema: Arc<Schema>,
    rows: Vec<(u64, u64)>,
    work: u64,
}

impl Visitor<'_> for Collector {
    fn charge(&mut self, work: u64) {
        self.work = self.work.saturating_sub(work);
    }

    fn is_full(&self) -> bool {
        self.work == 0
    }

    fn visit(&mut self, _: PartitionId, row: StoredRow<'_>, _: bool) -> bool {
        let row = CurrentRow::stored(&self.schema, row).row;
        self.rows.push((number(row.get(0).unwrap()), number(row.get(1).unwrap())));
        true
    }
}

#[test]
fn every_kind_of_scan_sees_its_snapshot_while_rows_change() {
    for seed in 0..40 {
        let mut fixture = Fixture::new(seed, usize::MAX);
        let mut open = Vec::new();
        for round in 0..6 {
            fixture.churn(40);
            open.push(fixture.snapshot());
            if round % 2 == 1 {
                let (pin, ..) = open.remove(fixture.random.below(open.len() as u64) as usize);
                fixture.store.versions_mut().unpin(pin);
            }
            let keys: Vec<_> = (0..KEYS).map(|key| fixture.encode(key, 0)).collect();
            let middle = EntryRange::new(
                &fixture.schema,
                &fixture.schema.indexes[0],
                &[ValueRef::UInt(5)],
                Bound::Unbounded,
                Bound::Unbounded,
            )
            .unwrap()
            .from;
            for (_, epoch, expected) in &open {
                let ranges = [(&[][..], Some(&middle[..])), (&middle[..], None)]
                    .map(|(from, to)| StepRange { from, to, partition: None });
                let keys = keys.iter().map(|(hash, key, _)| (*hash, &key[..])).collect();
                for source in [
                    StepSource::Fragments(ALL_TAGS),
                    StepSource::Keys(keys),
                    StepSource::Ranges(ranges.into()),
                ] {
                    assert_eq!(fixture.walk(*epoch, source), *expected, "seed {seed}");
                }
                assert_eq!(fixture.scan(*epoch), *expected, "seed {seed}");
                let mut by_value = expected.clone();
                by_value.sort_by_key(|&(key, value)| (value, key));
                assert_eq!(fixture.scan_index(*epoch, false), by_value, "seed {seed}");
                by_value.reverse();
                assert_eq!(fixture.scan_index(*epoch, true), by_value, "seed {seed}");
            }
        }
        let versions = fixture.store.versions_mut();
        open.into_iter().for_each(|(pin, ..)| versions.unpin(pin));
        while versions.collect() {}
        assert_eq!(versions.bytes(), 0);
        versions.check();
    }
}

#[test]
fn a_hot_row_keeps_one_version_for_each_snapshot() {
    let mut fixture = Fixture::new(1, usize::MAX);
    fixture.write(KEYS, Some(1));
    fixture.snapshot();
    fixture.write(KEYS, Some(2));
    let bytes = fixture.store.versions().bytes();
    (0..1000).for_each(|value| fixture.write(KEYS, Some(value)));
    assert!(bytes > 0 && fixture.store.versions().bytes() == bytes);
}

#[test]
fn the_oldest_snapshot_fails_when_memory_runs_out() {
    const LIMIT: usize = 30_000;
    let mut fixture = Fixture::new(1, LIMIT);
    let rewrite = |fixture: &mut Fixture| (0..KEYS).for_each(|key| fixture.write(key, Some(key)));
    rewrite(&mut fixture);
    let (older, ..) = fixture.snapshot();
    rewrite(&mut fixture);
    let (newer, epoch, expected) = fixture.snapshot();
    assert!(fixture.store.versions().is_pinned(older));
    rewrite(&mut fixture);
    let versions = fixture.store.versions();
    assert!(!versions.is_pinned(older) && versions.is_pinned(newer) && versions.bytes() <= LIMIT);
    assert_eq!(fixture.scan(epoch), expected);
}

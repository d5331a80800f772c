use twofold_proto::{
    catalog::{Column, Index, Table, schema::ColumnType},
    ids::{Epoch, IndexId},
    row::{encode_row, value::ValueRef},
    time::ClusterTime,
    wire::Reader,
};

use super::*;
use crate::store::{CopyCursor, Hand, Lookup, ScanLimit, ScanStep};

const PARTITION: PartitionId = PartitionId(0);
const ALL: (usize, usize) = (usize::MAX, usize::MAX);

/// A store with one row file. Its table has a key, an indexed number and 100 other numbers.
struct Fixture {
    schema: Arc<Schema>,
    store: Store,
    file: Vec<u8>,
}

impl Fixture {
    fn new(rows: u64) -> Fixture {
        let columns = (0..102).map(|at| Column::new(format!("c{at}"), ColumnType::U64)).collect();
        let indexes = vec![Index { id: IndexId(2), ..Index::new("by_c1", vec![1]) }];
        let schema = Arc::new(
            Schema::new(Table { id: TableId(1), indexes, ..Table::new("t", columns, vec![0]) }).unwrap(),
        );
        let mut store = Store::new(1, 1 << 24);
        store.define(&schema);
        store.define_disk_table(&schema, &[], Some(32));
        store.set_step_bytes(8000);
        let mut fixture = Fixture { schema, store, file: Vec::new() };
        (0..rows).for_each(|id| _ = fixture.put(id, 1));
        fixture
    }

    fn put(&mut self, id: u64, epoch: u64) -> (Place, Vec<u8>) {
        let values: Vec<_> =
            [id, id % 7].into_iter().chain([!(id * epoch); 100]).map(ValueRef::UInt).collect();
        let (table, (key, body)) = (self.schema.id, encode_row(&self.schema, &values).unwrap());
        let tag = self.store.tag_of(table, &key).unwrap();
        let image =
            Image { table, schema_version: 1, tag, key: &key, row: Some((ClusterTime(id % 2), &body)) };
        self.store.apply(PARTITION, Version { epoch: Epoch(epoch), number: id }, &image);
        (Place { table, partition: PARTITION, tag }, key)
    }

    /// One revolution of the clock hand. Returns its unfinished writes.
    fn revolve(&mut self) -> Vec<(RowHandle, Address)> {
        let mut writes = Vec::new();
        self.store.spill(Hand::default(), ALL, |row, body| {
            writes.push((row, Address { offset: self.file.len() as u32, ..Address::of(body) }));
            self.file.extend(body);
        });
        writes
    }

    fn finish(&mut self, writes: Vec<(RowHandle, Address)>) {
        writes
            .into_iter()
            .for_each(|(row, address)| self.store.finish_write(&row, Some(address), &mut Vec::new()));
        self.store.check_cold();
        self.store.check_indexes();
        self.store.check_fragments();
    }

    fn spill_all(&mut self) {
        let writes = [self.revolve(), self.revolve()].concat();
        self.finish(writes);
    }

    fn read(&self, address: Address) -> Vec<u8> {
        self.file[address.offset as usize..][..address.length as usize].to_vec()
    }

    fn scan(&self, before: Projection<'_>) -> (Option<u64>, u32) {
        let mut program = Vec::new();
        BodyRef { before, ..BodyRef::default() }.encode(&mut program);
        let limit = ScanLimit { rows: 1000, bytes: 1 << 20, visited: 1000 };
        let step = ScanStep { schema_version: 1, partition: PARTITION, cursor: 0, program: &program, limit };
        self.store
            .scan_as_of(crate::versions::AsOf::LATEST, &self.schema, &step, ClusterTime(0), &mut Vec::new())
            .unwrap()
    }
}

#[test]
fn a_checkpoint_of_stubs_is_small_and_restores_every_row() {
    let (mut source, mut target) = (Fixture::new(100), Fixture::new(0));
    let expected = source.store.contents(PARTITION);
    let memory =
        |fixture: &Fixture| fixture.store.fragments(PARTITION).iter().map(|of| of.bytes).sum::<u64>();
    let in_memory = memory(&source);
    source.spill_all();
    let (mut rows, mut stubs) = (Vec::new(), Vec::new());
    assert_eq!(
        source.store.checkpoint_out(PARTITION, CopyCursor::default(), 100 * 80, &mut rows, &mut stubs),
        None
    );
    assert!(rows.is_empty());
    let mut reader = Reader::new(&stubs, "stubs");
    while !reader.is_empty() {
        target.store.apply_stub(PARTITION, &CopyRow::parse(&mut reader).unwrap()).unwrap();
    }
    target.store.check_indexes();
    target.store.check_fragments();
    target.store.check_cold();
    let cold = target.store.cold_rows()[&target.schema.id];
    assert_eq!((cold.rows, cold.bytes), (100, source.file.len() as u64));
    assert_eq!(memory(&target) + cold.saved_bytes, in_memory);
    assert_eq!(target.store.cold_usage(), source.store.cold_usage());
    assert_eq!(target.store.contents_with(PARTITION, |address| source.read(address)), expected);
}

#[test]
fn rows_that_are_read_or_replaced_during_their_write_stay_in_memory() {
    let mut fixture = Fixture::new(2);
    let read = fixture.put(2, 1);
    assert!(fixture.revolve().is_empty(), "new rows survive one revolution");
    let writes = fixture.revolve();
    assert!(fixture.revolve().is_empty(), "no row is written twice");
    assert_eq!(fixture.store.look_up(read.0, &read.1), Lookup::Hit);
    fixture.put(1, 2);
    let expected = fixture.store.contents(PARTITION);
    fixture.finish(writes);
    assert_eq!(fixture.store.cold_usage().stubs, 1);
    fixture.spill_all();
    assert_eq!(fixture.file.len(), 4 * expected[0].body.len(), "only the replaced row is written again");
    assert_eq!(fixture.store.contents_with(PARTITION, |address| fixture.read(address)), expected);
}

#[test]
fn a_repeated_step_needs_only_the_rows_of_its_first_attempt() {
    let mut fixture = Fixture::new(100);
    fixture.spill_all();
    let (cursor, _) = fixture.scan(Projection::All);
    assert!(fixture.store.has_missed() && !fixture.store.is_step_short());
    for stub in fixture.store.take_accesses(false).stubs {
        fixture.store.add_fetched(&stub, &fixture.read(stub.address()));
    }
    assert_eq!(fixture.scan(Projection::All), (cursor, 10));
    assert!(!fixture.store.has_missed());
}

#[test]
fn a_scan_of_indexed_columns_needs_no_bodies() {
    let mut fixture = Fixture::new(100);
    fixture.spill_all();
    assert_eq!(fixture.scan(Projection::Columns(&[0, 0, 1, 0])), (None, 100));
    assert!(!fixture.store.has_accesses());
    fixture.scan(Projection::Columns(&[2, 0]));
    assert!(fixture.store.has_missed());
}

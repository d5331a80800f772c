//! Columns that come to a table with rows: workers hear of it one after the other.

use twofold_proto::{catalog::Index, ids::IndexId};

use super::*;

/// The table with a column more, and an index by the balance: the next version is to come, or there.
pub(super) fn wider(version: u32) -> Table {
    let added = Column { since: 2, ..Column::new("limit", ColumnType::I64).with_default(Value::Int(5)) };
    let mut table = Table { version, ..schema().table().clone() };
    table.columns.push(added);
    table.indexes.push(Index { id: IndexId(9), ..Index::new("by balance", vec![1]) });
    table
}

fn raised() -> Schema {
    Schema::new(wider(2)).unwrap()
}

pub(super) fn write_wide(id: u64, limit: i64) -> Operation {
    let values = [ValueRef::UInt(id), ValueRef::Int(7), ValueRef::Int(limit)];
    let (key, body) = encode_row(&raised(), &values).unwrap();
    let mut write = Operation::new(OperationKind::Write, &raised(), key).unwrap();
    write.row = Some(body);
    write
}

fn add_wide(id: u64) -> Operation {
    let mut update = Operation::new(OperationKind::Update, &raised(), key(id)).unwrap();
    update.assign(2, Change::Add(ValueRef::Int(1)));
    update.after = Columns::List(vec![2]);
    update
}

impl Cluster {
    fn with_coming_column() -> Cluster {
        let mut cluster = Cluster::new(2);
        (0..2).for_each(|node| cluster.tell_table(node, 2, wider(1)));
        cluster
    }

    pub(super) fn tell_table(&mut self, node: usize, version: u64, table: Table) {
        let catalog = Catalog { version, tables: vec![table], next_table: 10, ..Catalog::default() };
        self.tell(node, ToWorker::Catalog(Arc::new(catalog)));
    }

    /// Writes alone; what of the row was asked for.
    fn change(&mut self, request: u32, operation: &Operation) -> Option<i64> {
        let node = self.write(request, operation);
        self.settle();
        let (kind, body) = self.hear(node).pop().expect("it is answered");
        assert_eq!(kind, Kind::WriteConf, "{:?}", operation_ref(&body));
        // Behind the request and the epoch.
        let result = ResultRef::parse(&mut Reader::new(&body[12..], "test")).unwrap();
        let value = result.after.and_then(|row| row.values().next());
        value.map(|value| value.unwrap().as_integer().unwrap() as i64)
    }
}

#[test]
fn whoever_is_asked_by_the_next_version_has_it() {
    let mut cluster = Cluster::with_coming_column();
    let [old, new] = keys_at(&cluster, &[0, 0])[..] else { panic!() };
    cluster.change(1, &write(old, 1));
    cluster.change(2, &write_wide(new, 8));
    // Those who know the former version are served, and leave what they do not know.
    cluster.change(3, &add(new, 1));
    cluster.change(4, &write(new, 1));
    assert_eq!(cluster.change(5, &add_wide(new)), Some(9));
    // That it is to come is no news any more.
    cluster.tell_table(0, 3, wider(1));
    assert_eq!(cluster.change(6, &add_wide(new)), Some(10));
    assert_eq!(cluster.change(7, &add_wide(old)), Some(6), "a row of before has the default");
    cluster.tell_table(0, 4, wider(2));
    assert_eq!(cluster.change(8, &add_wide(old)), Some(7));
    cluster.nodes.iter().for_each(|node| node.worker.cx.store.check_indexes());
}

#[test]
fn a_replica_learns_of_it_by_rows_and_does_not_lose_them() {
    let mut cluster = Cluster::with_coming_column();
    let id = keys_at(&cluster, &[0])[0];
    cluster.change(1, &write_wide(id, 8));
    cluster.epoch(2);
    cluster.settle();
    cluster.kill(0);
    assert_eq!(cluster.primary(id), 1);
    cluster.change(2, &add(id, 1));
    assert_eq!(cluster.change(3, &add_wide(id)), Some(9));
    cluster.nodes[1].worker.cx.store.check_indexes();
}

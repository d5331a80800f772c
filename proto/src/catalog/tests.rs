use proptest::{collection, prelude::*};

use super::*;
use crate::{
    catalog::{
        Column,
        constraint::{ForeignKey, ReferentialAction},
        delta::CatalogDelta,
        replication::Standby,
        schema::ColumnType,
        sql_view::SqlView,
    },
    format::{self, ClusterVersion},
    wire::Malformed,
};

fn table(id: u32, name: &str) -> TableEntry {
    let columns = vec![Column::new("id", ColumnType::U32), Column::new("other", ColumnType::U32)];
    let table = Table { id: TableId(id), ..Table::new(name, columns, vec![0]) };
    TableEntry { table, first_id: None, parts: None, constraints: Constraints::default() }
}

fn referencing(mut child: TableEntry, parent: &str) -> TableEntry {
    child.constraints.foreign_keys.push(ForeignKey {
        name: format!("Key{}", child.table.id),
        columns: vec!["id".into()],
        parent: parent.into(),
        parent_columns: vec!["id".into()],
        on_delete: ReferentialAction::Restrict,
        on_update: ReferentialAction::Restrict,
        is_pending: false,
    });
    child
}

fn with_tables(count: u32) -> Definitions {
    let mut catalog = Definitions::default();
    (1..=count)
        .for_each(|id| catalog.insert(referencing(table(id, &format!("t{id}")), &format!("t{}", id - 1))));
    catalog.version = 1;
    catalog.next_table = count + 1;
    catalog
}

#[derive(Clone, Debug)]
enum Change {
    /// An ID, a name that is used if it is free, and the name of a parent.
    Put(u32, u32, Option<u32>),
    Remove(u32),
    Close(u32),
    View(u8),
    Standby,
}

/// Enough tables for several levels of the maps' trees.
const TABLES: u32 = 600;

fn changes() -> impl Strategy<Value = Vec<Change>> {
    let id = || prop_oneof![1..6u32, 1..TABLES + 50];
    let change = prop_oneof![
        4 => (id(), id(), proptest::option::of(id())).prop_map(|(id, name, parent)| Change::Put(id, name, parent)),
        4 => id().prop_map(Change::Remove),
        1 => id().prop_map(Change::Close),
        1 => (0..3u8).prop_map(Change::View),
        1 => Just(Change::Standby),
    ];
    collection::vec(change, 0..40)
}

fn changed(old: &Definitions, changes: &[Change]) -> Definitions {
    let mut new = old.clone();
    for change in changes {
        match *change {
            Change::Put(id, name, parent) => {
                let name = Some(format!("t{name}")).filter(|name| new.table(name).is_none());
                let entry = table(id, &name.unwrap_or(format!("own{id}")));
                new.insert(
                    parent.into_iter().fold(entry, |child, parent| referencing(child, &format!("t{parent}"))),
                );
            }
            Change::Remove(id) => new.remove(TableId(id)),
            Change::Close(id) => _ = new.closed.insert(TableId(id), None),
            Change::View(name) => new.edit_views(|views| {
                views.truncate(name.into());
                views.insert(0, Arc::new(SqlView { name: format!("v{name}"), ..SqlView::default() }));
            }),
            Change::Standby => Arc::make_mut(&mut new.replication).standby = Some(Standby::default()),
        }
    }
    new.version += 1;
    new
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn applying_an_update_equals_loading_the_whole_catalog(first in changes(), second in changes()) {
        let old = changed(&with_tables(TABLES), &first);
        let new = changed(&old, &second);
        let (stored_old, stored_new) = (old.to_catalog(), new.to_catalog());
        prop_assert_eq!(old.delta_to(&new), CatalogDelta::between(&stored_old, &stored_new));
        prop_assert!(format::encode(ClusterVersion::NEWEST, &stored_new).len() <= new.encoded_bytes_max());

        let mut updated = Definitions::from(&stored_old);
        Update::parse(&Update::between(&old, &new).to_bytes()).unwrap().apply(&mut updated).unwrap();
        prop_assert_eq!(&**updated.catalog(), &stored_new);
        prop_assert_eq!(&old.replaced_by(&stored_new).to_catalog(), &stored_new);

        let (loaded, affected) = (Definitions::from(&stored_new), new.affected_tables(&old));
        let schema = |catalog: &Definitions, id| catalog.table_by_id(id).map(|table| catalog.schema(table).unwrap());
        for id in (0..TABLES + 50).map(TableId) {
            prop_assert_eq!(schema(&updated, id), schema(&loaded, id));
            prop_assert!(affected.contains(&id) || schema(&old, id) == schema(&new, id), "{}", id);
        }
    }
}

#[test]
fn a_new_table_affects_only_its_parent_in_a_catalog_of_any_size() {
    let sizes = [10, 20_000].map(|count| {
        let old = with_tables(count);
        let new = changed(&old, &[Change::Put(30_000, 30_000, Some(5))]);
        assert_eq!(new.affected_tables(&old), [5, 30_000].map(TableId).into());
        assert_eq!(
            new.with_constraint("KEY30000").map(|table| table.id).collect::<Vec<_>>(),
            [TableId(30_000)]
        );
        Update::between(&old, &new).to_bytes().len()
    });
    assert!(sizes[1] <= sizes[0] + 2 && sizes[0] < 200, "{sizes:?}");
}

#[test]
fn a_receiver_reports_a_gap_once_and_resumes_with_a_whole_catalog() {
    let first = with_tables(3);
    let second = changed(&first, &[Change::Remove(1)]);
    let third = changed(&second, &[Change::Close(2)]);
    let whole = |catalog: &Definitions| format::encode(ClusterVersion::V24, catalog);
    let delta = |old, new| [&[0xff, 15, 0], &*Update::between(old, new).to_bytes()].concat();
    let mut receiver = CatalogReceiver::default();
    let mut receive = |body: Vec<u8>| receiver.receive(&body, &Definitions::default());
    assert_eq!(receive(whole(&first)), Ok(Some(first.clone())));
    assert_eq!(
        receive(delta(&second, &third)),
        Err(Malformed("catalog update: it does not follow the previous one"))
    );
    assert_eq!(receive(delta(&first, &second)), Ok(None));
    assert_eq!(receive(whole(&second)), Ok(Some(second.clone())));
    assert_eq!(receive(delta(&second, &third)), Ok(Some(third)));
}

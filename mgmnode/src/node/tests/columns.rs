//! When the columns that a table is given are there.

use twofold_proto::{
    catalog::{Column, schema::ColumnType},
    ids::WorkerId,
    message::CatalogChange,
};

use super::{driver::Driver, life, running};
use crate::testing::table;

fn versions(driver: &Driver) -> (u32, u32) {
    let leader = driver.leader().unwrap();
    let table = &driver.node(leader).register().catalog().tables[0];
    (table.version, table.newest_version())
}

/// A cluster with a table that is given a column, of which one data node does not learn.
fn adding() -> (Driver, [usize; 2]) {
    let (mut driver, _, nodes) = running(3);
    let leader = driver.leader().unwrap();
    let client = driver.probe(life("0a"), WorkerId(0), "local", [leader]);
    driver.run(50);
    driver.change(client, 1, CatalogChange::CreateTable(table("t")));
    driver.until("the table", |driver| driver.probe_ref(nodes[1]).catalog() == 2);
    driver.run(100);
    driver.probe_mut(nodes[1]).adopts = false;
    let columns = vec![Column::new("new", ColumnType::U64).nullable()];
    driver.change(client, 2, CatalogChange::AddColumns { table: "t".into(), columns });
    driver.run(500);
    (driver, nodes)
}

#[test]
fn columns_come_once_all_data_nodes_know_of_them() {
    let (mut driver, [_, b]) = adding();
    assert_eq!(versions(&driver), (1, 2));
    driver.probe_mut(b).adopts = true;
    driver.run(200);
    assert_eq!(versions(&driver), (2, 2));
    assert_eq!(driver.probe_ref(b).catalog(), 4);
}

#[test]
fn another_leader_brings_them_too() {
    let (mut driver, [_, b]) = adding();
    let leader = driver.leader().unwrap();
    driver.kill(leader);
    driver.probe_mut(b).adopts = true;
    driver.until("the next version", |driver| driver.leader().is_some() && versions(driver) == (2, 2));
}

#[test]
fn who_does_not_know_all_tables_does_not_join() {
    let (mut driver, [_, b]) = adding();
    driver.end(b);
    driver.until("the next version", |driver| versions(driver) == (2, 2));
    let late = driver.data_node(life("12b"), 1..=3);
    driver.probe_mut(late).adopts = false;
    driver.run(500);
    assert!(!driver.probe_ref(late).view().unwrap().contains(life("12b").node, life("12b").incarnation));
    driver.probe_mut(late).adopts = true;
    driver.until("it joins", |driver| {
        let view = driver.probe_ref(late).view().unwrap();
        view.contains(life("12b").node, life("12b").incarnation)
    });
}

//! Changes that wait for earlier commits, and writes that a system restart voids.

use twofold_proto::{
    catalog::{
        Column, Purge, Table, delta::CatalogDelta, hidden::hidden_name, redefine::Redefinition,
        schema::ColumnType,
    },
    format::ClusterVersion,
    message::{CatalogChange, PinConf, PinReq, Pinned},
};

use super::{
    cluster::{FIRST, change, rename},
    durable::{durable, restart},
    *,
};

/// Answers the pins of a change that waits, if there is one. Node 12 has the latest commit, in epoch 4.
fn answer_pins(net: &mut Net) -> bool {
    let mut is_pinned = false;
    for (node, newest) in [(11, 2), (12, 4)] {
        for (_, body) in net.arrived(node, 0).into_iter().filter(|(kind, _)| *kind == Kind::PinReq) {
            let pin = control::<PinReq>(&body).unwrap().pin;
            let pinned = Pinned { newest: Epoch::new(1, newest), epoch: net.epoch, time: Default::default() };
            net.tell(worker(node), Kind::PinConf, |out| {
                put_control(out, &PinConf { pin, result: Ok(pinned) })
            });
            is_pinned = true;
        }
    }
    is_pinned
}

/// Lets a change that waits for the disks go on, if there is one.
pub(super) fn settle(net: &mut Net) -> bool {
    let is_waiting = answer_pins(net);
    if is_waiting {
        durable(net, 11, 4);
    }
    is_waiting
}

fn table(name: &str) -> Table {
    let columns = ["id", "value"].map(|name| Column::new(name, ColumnType::U64)).into();
    Table { id: TableId(1), ..Table::new(name, columns, vec![0]) }
}

fn submitted(change: CatalogChange) -> Net {
    let mut net = Net::ready(1);
    let catalog = Catalog { version: 4, tables: vec![table("t")], ..Catalog::default() };
    net.tell(FIRST, Kind::CatalogOrd, |out| put_catalog(out, &catalog));
    net.client.cluster.version = ClusterVersion::NEWEST;
    net.submit(7, Request::Change(change.into()));
    net
}

fn redefine(edit: impl FnOnce(&mut Table)) -> CatalogChange {
    let mut new = table("t");
    edit(&mut new);
    let tables = vec![Redefinition { old: table("t"), new, constraints: None }];
    CatalogChange::Redefine { tables, views: Vec::new() }
}

fn patch(tables: Vec<Table>) -> CatalogChange {
    let old = Catalog { version: 4, tables: vec![table("t")], ..Catalog::default() };
    CatalogChange::Patch(CatalogDelta::between(&old, &Catalog { tables, ..old.clone() }).to_bytes())
}

#[test]
fn only_a_change_that_destroys_or_renames_data_waits_for_the_disks() {
    let hidden = hidden_name(1, 1);
    let purge =
        Purge { condition: "TRUE".into(), check: None, skips_foreign_keys: false, former_partitioning: None };
    let [drop_table, drop_view] = [CatalogChange::DropTable("t".into()), CatalogChange::DropView("v".into())];
    for (request, waits) in [
        (drop_table.clone(), true),
        (CatalogChange::DropReferenced("t".into()), true),
        (CatalogChange::TruncateTable("redis.db0".into()), true),
        (CatalogChange::TruncateReferenced("t".into()), true),
        (CatalogDelta::dropping(vec![drop_view.clone(), drop_table]), true),
        (rename(&[("t", "u")]), true),
        (redefine(|table| drop(table.columns.pop())), true),
        (redefine(|table| table.purge = Some(purge)), true),
        (patch(Vec::new()), true),
        (patch(vec![table("u")]), true),
        (CatalogChange::CreateTable(table("u")), false),
        (CatalogChange::DropTable(hidden.clone()), false),
        (CatalogChange::TruncateTable(hidden.clone()), false),
        (CatalogChange::DropIndex { table: "t".into(), index: "i".into() }, false),
        (CatalogDelta::dropping(vec![drop_view]), false),
        (rename(&[(&hidden, "u")]), false),
        (redefine(|table| table.columns[1].nullable = true), false),
        (patch(vec![table("t"), Table { id: TableId(8), ..table("u") }]), false),
    ] {
        let mut net = submitted(request.clone());
        assert_eq!(change(&mut net, FIRST).is_none(), waits, "{request:?}");
        assert_eq!(settle(&mut net), waits, "{request:?}");
        assert_eq!(change(&mut net, FIRST).is_some(), waits, "{request:?}");
    }
}

#[test]
fn a_change_waits_for_the_latest_commit_of_any_worker() {
    let mut net = submitted(CatalogChange::DropTable("t".into()));
    assert!(answer_pins(&mut net));
    let (kind, body) = net.arrived(11, 0).pop().unwrap();
    assert_eq!((kind, body), (Kind::DurableReq, Epoch::new(1, 4).0.to_le_bytes().into()));
    durable(&mut net, 11, 3);
    assert_eq!(change(&mut net, FIRST), None);
    durable(&mut net, 11, 4);
    assert!(change(&mut net, FIRST).is_some());
}

#[test]
fn a_change_is_not_sent_if_the_disks_stall_or_the_cluster_restarts() {
    let failures: [fn(&mut Net); 4] = [
        |net| net.pass(5_100),
        |net| {
            answer_pins(net);
            net.pass(5_100);
        },
        |net| {
            answer_pins(net);
            restart(net, Epoch::new(1, 3));
        },
        |net| {
            restart(net, Epoch::new(1, 3));
            answer_pins(net);
        },
    ];
    for (case, fail) in failures.into_iter().enumerate() {
        let mut net = submitted(CatalogChange::DropTable("t".into()));
        net.turn();
        fail(&mut net);
        assert_eq!(net.failure().error.code, ErrorCode::Timeout, "case {case}");
        assert_eq!((change(&mut net, FIRST), net.client.changes.settling), (None, 0), "case {case}");
    }
}

#[test]
fn a_write_that_may_have_a_generated_id_is_not_sent_after_a_system_restart() {
    for has_counter in [false, true] {
        let mut net = Net::ready(1);
        let mut definition = table("t");
        definition.columns[0].auto_increment = has_counter;
        let catalog = Catalog { version: 4, tables: vec![definition], ..Catalog::default() };
        net.tell(FIRST, Kind::CatalogOrd, |out| put_catalog(out, &catalog));
        net.see_view(Vec::new());
        let operations = operations(&[OperationRef { table: table("t").id, ..write(0) }]);
        net.submit(1, Request::Independent { operations, options: Options::default() });
        net.pass(1);
        restart(&mut net, Epoch::new(1, 3));
        net.pass(100);
        if has_counter {
            let Answer::Operations(results) = net.answer() else { panic!("no results") };
            assert_eq!(results.get(0).unwrap_err().error.code, ErrorCode::PrimaryChanged);
        } else {
            net.one_write(11);
        }
    }
}

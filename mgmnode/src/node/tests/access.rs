//! A client with a restricted certificate.

use std::sync::Arc;

use twofold_proto::{
    access::{Grant, Scope},
    error::Error,
    link::links::Linked,
    message::{Catalog, Life, StreamReply, StreamRequest, control},
};

use super::*;

fn grant() -> Arc<Grant> {
    Arc::new(Grant { name: "app".into(), scope: Scope::parse("read prices, write shop").unwrap() })
}

/// A cluster and a restricted client, which has connected between the creation of two pairs of tables.
fn restricted() -> (Driver, usize) {
    let (mut driver, ..) = running(1);
    let trusted = driver.probe(life("0a"), WorkerId(0), "local", [1]);
    let create = |driver: &mut Driver, names: [&str; 2]| {
        driver.run(50);
        names.into_iter().for_each(|name| driver.change(trusted, 1, CatalogChange::CreateTable(table(name))));
        driver.run(200);
    };
    create(&mut driver, ["shop.fruit", "mysql.token_key"]);
    let own = Life { node: NodeId(0), incarnation: grant().session(Incarnation(1)) };
    let client = driver.probe(own, WorkerId(0), "local", [1]);
    driver.grants.insert(client, grant());
    create(&mut driver, ["prices.list", "shopping.list"]);
    (driver, client)
}

#[test]
fn it_sees_only_its_databases() {
    let (mut driver, client) = restricted();
    driver.send(client, Kind::StreamReq, &(1u32, StreamRequest::Catalog(4)));
    driver.run(50);
    let last =
        |wanted| &driver.probe_ref(client).received.iter().rfind(|(_, kind, _)| *kind == wanted).unwrap().2;
    let catalog: Catalog = format::decode(last(Kind::CatalogOrd)).unwrap();
    let names: Vec<_> = catalog.tables.iter().map(|table| &*table.name).collect();
    assert_eq!((catalog.version, names), (5, vec!["shop.fruit", "prices.list"]));
    let (_, earlier): (u32, Result<StreamReply, Error>) = control(last(Kind::StreamConf)).unwrap();
    assert_eq!(earlier.unwrap_err().code, ErrorCode::AccessDenied);
}

#[test]
fn its_only_change_prepares_a_writable_table_for_large_values() {
    let (mut driver, client) = restricted();
    let parts = |name| CatalogChange::AddParts(driver.node(1).register().catalog().table(name).unwrap().id);
    for change in [CatalogChange::DropTable("shop.fruit".into()), parts("prices.list"), parts("shop.fruit")] {
        driver.change(client, 1, change);
    }
    driver.run(200);
    let answers = driver.probe_ref(client).answers().into_iter();
    let results: Vec<_> = answers.map(|answer| answer.result.map_err(|error| error.code)).collect();
    assert_eq!(results, [Err(ErrorCode::AccessDenied), Err(ErrorCode::AccessDenied), Ok(6)]);
}

#[test]
fn it_cannot_speak_for_nodes() {
    let (mut driver, client) = restricted();
    let remembered = driver.node(1).remembered;
    driver.send(client, Kind::ViewOrd, &View { number: ViewNumber(u64::MAX), ..View::default() });
    driver.send(client, Kind::GoneOrd, &GoneOrd { life: life("11a"), how: String::new() });
    driver.run(50);
    assert_eq!((driver.node(1).remembered, driver.node(1).gone.len()), (remembered, 0));
    assert!(driver.notices.iter().any(|(_, notice)| matches!(notice, Notice::Nonsense { .. })));

    let mut node = ManagementNode::new(cluster(1), NodeId(1), Incarnation(1), &Stored::default()).unwrap();
    let hello = Hello {
        version: PROTOCOL_VERSION,
        cluster: "local".into(),
        from: Endpoint::node(NodeId(11)),
        incarnation: grant().session(Incarnation(1)),
        to: Endpoint::node(NodeId(1)),
        to_incarnation: Incarnation(0),
        received: 0,
    };
    let refusal = node.restricted_hello(Time(0), 1, &hello, grant(), &mut Vec::new()).unwrap_err();
    assert!(refusal.text.contains("act as node 11"), "{refusal}");
}

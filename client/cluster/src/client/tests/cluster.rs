//! Config, views, links, and changes of the catalog.

use twofold_proto::{
    catalog::{hidden::hidden_name, redefine::Redefinition, stored_program::ProgramChange},
    config::ManagementNodeConfig,
    format::{self, ClusterVersion},
    message::{CatalogChange, CatalogConf, CatalogReq},
};

use super::{restarts::settle, *};
use crate::request::CatalogVersion;

pub(super) const FIRST: Endpoint = Endpoint::node(NodeId(1));
const SECOND: Endpoint = Endpoint::node(NodeId(2));

#[test]
fn it_asks_the_management_nodes_and_then_meets_every_worker() {
    let mut net = Net::new(setup());
    assert_eq!(net.client.next_timeout(), Some(Time(0)));
    net.step(Input::Timer);
    assert_eq!(net.far.values().map(|far| far.to).collect::<Vec<_>>(), [FIRST, SECOND]);
    let known = config(2, &[11, 12]);
    net.tell(FIRST, Kind::ConfigOrd, |out| put_control(out, &known));
    net.tell(SECOND, Kind::ConfigOrd, |out| put_control(out, &known));
    assert_eq!(net.effects, [Effect::Config(Arc::new(known))]);
    assert!(!net.client.is_ready());
    let mut syncing = member(12, life(12, 1), 2);
    syncing.state = MemberState::Syncing;
    net.see_view(vec![member(11, life(11, 1), 2), syncing]);
    let workers =
        |net: &Net| net.far.values().map(|far| far.to).filter(|to| to.node.0 > 2).collect::<Vec<_>>();
    let both = |node| [0, 1].map(|worker| Endpoint::new(NodeId(node), WorkerId(worker)));
    assert_eq!(workers(&net), [both(11), both(12)].concat());
    assert!(
        (0..PARTITIONS).all(|p| net.client.cluster.map.primary(PartitionId(p)).unwrap().node == NodeId(11))
    );
    assert!(net.catalogs.is_empty());
    net.tell(SECOND, Kind::CatalogOrd, |out| put_catalog(out, &Catalog::default()));
    assert!(net.client.is_ready());
    // Each once, whoever tells it.
    net.tell(FIRST, Kind::CatalogOrd, |out| put_catalog(out, &Catalog::default()));
    net.tell(FIRST, Kind::CatalogOrd, |out| put_catalog(out, &Catalog { version: 3, ..Catalog::default() }));
    assert_eq!(net.catalogs, [(0, 0), (0, 3)]);
}

#[test]
fn a_cluster_without_a_view_has_no_schema() {
    let mut net = Net::new(setup());
    let refusal = |net: &mut Net| {
        net.effects.clear();
        net.submit(1, Request::Schema);
        net.failure().error.code
    };
    net.step(Input::Timer);
    net.tell(FIRST, Kind::ConfigOrd, |out| put_control(out, &config(1, &[11, 12])));
    assert_eq!(refusal(&mut net), ErrorCode::NotServing);
    net.tell(FIRST, Kind::CatalogOrd, |out| put_catalog(out, &Catalog::default()));
    assert_eq!(refusal(&mut net), ErrorCode::NotServing);
}

#[test]
fn the_cluster_can_be_served_while_every_partition_has_a_primary_with_a_connection() {
    let mut net = Net::new(setup());
    net.lives.remove(&NodeId(12));
    net.make_ready(1);
    assert!(net.serves.is_empty());
    let (first, second) = (net.to(worker(11)), net.to(worker(12)));
    net.lives.insert(NodeId(12), life(12, 1));
    net.connect(second);
    assert_eq!(std::mem::take(&mut net.serves), [true]);
    net.disconnect(first);
    net.disconnect(second);
    // The buddy that has a connection takes over.
    net.connect(second);
    assert_eq!(std::mem::take(&mut net.serves), [false]);
    net.drop_node(11);
    assert_eq!(std::mem::take(&mut net.serves), [true]);
    net.see_view(Vec::new());
    assert_eq!(net.serves, [true, false][1..]);
}

#[test]
fn the_view_goes_before_the_first_message_under_it() {
    let mut net = Net::ready(1);
    let first = net.view.clone();
    net.operate(1, read(0));
    net.turn();
    let id = net.to(worker(11));
    let kinds = |net: &Net| net.far[&id].inbox.iter().map(|(kind, _)| *kind).collect::<Vec<_>>();
    assert_eq!(kinds(&net), [Kind::ViewOrd, Kind::ReadReq]);
    assert_eq!(control::<View>(&net.far[&id].inbox[0].1).unwrap(), first);
    net.operate(2, read(0));
    net.drop_node(12);
    net.operate(3, read(1));
    net.turn();
    assert_eq!(kinds(&net)[2..], [Kind::ReadReq, Kind::ViewOrd, Kind::ReadReq]);
}

#[test]
fn a_worker_may_know_the_newer_view() {
    let mut net = Net::ready(1);
    let newer = View {
        number: ViewNumber(9),
        restart: 1,
        members: vec![member(12, life(12, 1), 1)],
        ..View::default()
    };
    net.tell(worker(12), Kind::ViewOrd, |out| put_control(out, &newer));
    assert_eq!(**net.client.view(), newer);
    let older = net.view.clone();
    net.tell(FIRST, Kind::ViewOrd, |out| put_control(out, &older));
    assert_eq!(**net.client.view(), newer);
}

#[test]
fn of_a_cluster_that_was_begun_anew_nothing_is_known() {
    let mut net = Net::ready(1);
    net.tell(FIRST, Kind::CatalogOrd, |out| put_catalog(out, &Catalog { version: 9, ..Catalog::default() }));
    net.lives.extend([11, 12].map(|node| (NodeId(node), life(node, 2))));
    let members = [11, 12].map(|node| member(node, life(node, 2), 1)).to_vec();
    let view = View { number: ViewNumber::first(1_800_000_000), restart: 1, members, ..View::default() };
    net.tell(SECOND, Kind::ViewOrd, |out| put_control(out, &view));
    assert_eq!(net.client.view().number, view.number);
    assert_eq!((net.client.epoch(), net.client.catalog().version), (Epoch::default(), 0));
    // What somebody says who has not heard of it is older.
    let former = net.view.clone();
    net.tell(FIRST, Kind::ViewOrd, |out| put_control(out, &former));
    assert_eq!(net.client.view().number, view.number);
    net.tell(FIRST, Kind::CatalogOrd, |out| put_catalog(out, &Catalog { version: 1, ..Catalog::default() }));
    assert_eq!(net.catalogs[1..], [(0, 9), (1_800_000_000, 0), (1_800_000_000, 1)]);
}

#[test]
fn a_view_without_its_sender_is_the_last_that_is_heard_of_it() {
    let mut net = Net::ready(1);
    net.operate(1, read(0));
    let request = net.one_read(11);
    let newer = View {
        number: ViewNumber(9),
        restart: 1,
        members: vec![member(12, life(12, 1), 1)],
        ..View::default()
    };
    let id = net.to(worker(11));
    let far = net.far.get_mut(&id).unwrap();
    far.link.send(Kind::ViewOrd as u8, 0, |out| put_control(out, &newer));
    far.link.send(Kind::OperationConf as u8, 0, |out| out.put_u32(request));
    far.link.seal(Epoch(1), false);
    let bytes: Vec<u8> = far.link.unwritten().flatten().copied().collect();
    net.carry(id, &bytes);
    assert!(net.effects.is_empty() && !net.far.contains_key(&id));
    net.one_read(12);
}

#[test]
fn epochs_are_taken_over_and_passed_on() {
    let mut net = Net::ready(1);
    assert_eq!(net.client.epoch(), Epoch::new(1, 5));
    net.epoch = Epoch::new(1, 8);
    net.tell(worker(12), Kind::ViewOrd, |out| put_control(out, &View::default()));
    net.epoch = Epoch::new(1, 6);
    net.tell(worker(11), Kind::ViewOrd, |out| put_control(out, &View::default()));
    assert_eq!(net.client.epoch(), Epoch::new(1, 8));
    net.operate(1, read(0));
    net.client.end_turn(net.now, &mut Vec::new());
    let link = net.client.links.to(worker(11), life(11, 1)).unwrap();
    let bytes: Vec<u8> = net.client.links.get(link).unwrap().unwritten().flatten().copied().collect();
    assert_eq!(FrameHeader::parse(&bytes).unwrap().unwrap().epoch, Epoch::new(1, 8));
}

#[test]
fn a_frame_of_nonsense_costs_its_connection() {
    let mut net = Net::ready(1);
    let nonsense: [(Kind, &[u8]); 4] = [
        (Kind::OperationConf, &[9, 0, 0, 0]),
        (Kind::OperationConf, &[9]),
        (Kind::ScanConf, &[0; 17]),
        (Kind::PrepareReq, &[]),
    ];
    for (kind, body) in nonsense {
        let mut frames = Link::new(OWN, SESSION);
        frames.connected(SESSION, 0).unwrap();
        frames.send(kind as u8, 0, |out| out.put(body));
        frames.seal(Epoch(1), false);
        let bytes: Vec<u8> = frames.unwritten().flatten().copied().collect();
        let header = FrameHeader::parse(&bytes).unwrap().unwrap();
        let link = net.to(worker(11));
        let mut effects = Vec::new();
        let frame = LinkInput::Frame { link, header, payload: &bytes[FRAME_HEADER..] };
        net.client.step(net.now, Input::Link(frame), &mut effects);
        assert_eq!(effects, [Effect::Link(LinkEffect::Disconnect { link })], "{kind:?}");
    }
}

#[test]
fn a_management_node_that_was_started_anew_is_met_anew() {
    let mut net = Net::ready(1);
    let old = net.to(FIRST);
    net.lives.insert(NodeId(1), life(1, 2));
    net.disconnect(old);
    net.step(Input::Link(LinkInput::Refused { link: old, temporary: true, reason: "started anew".into() }));
    let new = net.to(FIRST);
    assert_ne!(new, old);
    assert_eq!(net.client.links.get(new).unwrap().incarnation(), life(1, 2));
}

pub(super) fn change(net: &mut Net, from: Endpoint) -> Option<CatalogReq> {
    net.turn();
    let id = net.to(from);
    let inbox = std::mem::take(&mut net.far.get_mut(&id).unwrap().inbox);
    let mut found = inbox.into_iter().filter(|(kind, _)| *kind == Kind::CatalogReq);
    found.next().map(|(_, body)| format::decode(&body).unwrap())
}

fn answer_change(net: &mut Net, from: Endpoint, request: u32, result: Result<u64, Error>) {
    net.tell(from, Kind::CatalogConf, |out| put_control(out, &CatalogConf { request, result }));
}

#[test]
fn a_change_of_the_catalog_goes_to_whoever_leads_and_is_answered_when_it_is_known_here() {
    let mut net = Net::ready(1);
    net.submit(7, Request::Change(CatalogChange::CreateTable(table("t")).into()));
    let request = change(&mut net, FIRST).unwrap();
    assert_eq!(request, CatalogReq { request: 0, change: CatalogChange::CreateTable(table("t")) });
    let no_leader = || Err(Error::new(ErrorCode::NoLeader, "node 2 leads"));
    answer_change(&mut net, FIRST, 0, no_leader());
    assert_eq!(change(&mut net, SECOND), Some(request.clone()));
    answer_change(&mut net, SECOND, 0, no_leader());
    net.pass(99);
    assert_eq!(change(&mut net, FIRST), None);
    net.pass(1);
    assert_eq!(change(&mut net, FIRST), Some(request));
    answer_change(&mut net, FIRST, 0, Ok(4));
    assert!(net.effects.is_empty());
    let catalog = Catalog { version: 4, tables: vec![table("t")], next_table: 2, ..Catalog::default() };
    net.tell(SECOND, Kind::CatalogOrd, |out| put_catalog(out, &catalog));
    assert_eq!(net.answers(), [(7, Answer::Catalog(CatalogVersion { begun: 0, number: 4 }))]);
    net.submit(8, Request::Change(CatalogChange::CreateTable(table("u")).into()));
    assert!(change(&mut net, FIRST).is_some());
    answer_change(&mut net, FIRST, 1, Err(Error::new(ErrorCode::NotSupported, "so")));
    assert_eq!(net.failure().error.code, ErrorCode::NotSupported);
    assert!(net.client.is_idle());
}

#[test]
fn a_change_waits_until_the_cluster_version_is_known() {
    let mut net = Net::new(setup());
    net.step(Input::Timer);
    net.tell(FIRST, Kind::ConfigOrd, |out| put_control(out, &config(1, &[11, 12])));
    net.tell(FIRST, Kind::CatalogOrd, |out| put_catalog(out, &Catalog::default()));
    net.effects.clear();
    let durable = Table { durability: Some(twofold_proto::Durability::Memory), ..table("t") };
    net.submit(7, Request::Change(CatalogChange::CreateTable(durable).into()));
    assert_eq!(net.answers(), []);
    net.see_view(vec![member(11, life(11, 1), 1)]);
    net.effects.clear();
    net.pass(100);
    assert_eq!(net.failure().error.code, ErrorCode::NotSupported);
}

#[test]
fn a_change_that_was_lost_and_had_been_done_is_done() {
    for already in [true, false] {
        let mut net = Net::ready(1);
        net.submit(7, Request::Change(CatalogChange::CreateTable(table("t")).into()));
        assert!(change(&mut net, FIRST).is_some());
        let old = net.to(FIRST);
        net.lives.insert(NodeId(1), life(1, 2));
        net.step(Input::Link(LinkInput::Refused {
            link: old,
            temporary: true,
            reason: "started anew".into(),
        }));
        let found = if already { table("t") } else { Table { primary_key: vec![1], ..table("t") } };
        let catalog = Catalog {
            version: 4,
            tables: vec![Table { id: TableId(9), ..found }],
            next_table: 10,
            ..Catalog::default()
        };
        net.tell(SECOND, Kind::CatalogOrd, |out| put_catalog(out, &catalog));
        net.pass(1);
        // The barrier shows that the lost request can no longer take effect.
        assert_eq!(next_change(&mut net), Some(rename(&[])));
        answer_change(&mut net, SECOND, 0, Ok(5));
        publish(&mut net, &Catalog { version: 5, ..catalog });
        if next_change(&mut net).is_some() {
            answer_change(&mut net, SECOND, 0, Err(Error::new(ErrorCode::TableExists, "table t is there")));
        }

        match net.answer() {
            Answer::Catalog(CatalogVersion { begun: 0, number: 5 }) => assert!(already),
            Answer::Failed(failure) => {
                assert_eq!((failure.error.code, already), (ErrorCode::TableExists, false))
            }
            other => panic!("{other:?}"),
        }
    }
}

fn publish(net: &mut Net, catalog: &Catalog) {
    net.tell(SECOND, Kind::CatalogOrd, |out| out.extend(format::encode(ClusterVersion::V24, catalog)));
}

fn next_change(net: &mut Net) -> Option<CatalogChange> {
    change(net, SECOND).map(|request| request.change)
}

/// A client with table `t` in catalog 4, whose management node has restarted before answering a change.
fn after_losing(lost: &CatalogChange) -> Net {
    let mut net = Net::ready(1);
    publish(&mut net, &Catalog { version: 4, tables: vec![table("t")], ..Catalog::default() });

    net.submit(7, Request::Change(lost.clone().into()));
    settle(&mut net);
    assert!(change(&mut net, FIRST).is_some());
    let link = net.to(FIRST);
    net.lives.insert(NodeId(1), life(1, 2));
    net.step(Input::Link(LinkInput::Refused { link, temporary: true, reason: "restarted".into() }));
    net.pass(1);
    net
}

/// Commits the barrier of a lost change as this catalog.
fn after_barrier(lost: &CatalogChange, catalog: &Catalog) -> Net {
    let mut net = after_losing(lost);
    assert_eq!(next_change(&mut net), Some(rename(&[])));
    answer_change(&mut net, SECOND, 0, Ok(catalog.version));
    assert_eq!(net.answers(), []);
    publish(&mut net, catalog);
    net
}

pub(super) fn rename(names: &[(&str, &str)]) -> CatalogChange {
    let tables = names.iter().map(|&(old, new)| Redefinition::rename(&table(old), new.into())).collect();
    CatalogChange::Redefine { tables, views: Vec::new() }
}

#[test]
fn a_lost_destructive_change_is_repeated_only_if_the_catalog_is_unchanged() {
    let changes = [
        CatalogChange::TruncateTable("t".into()),
        CatalogChange::TruncateTable("redis.db0".into()),
        CatalogChange::TruncateReferenced("t".into()),
        CatalogChange::DropTable("t".into()),
        CatalogChange::DropReferenced("t".into()),
        CatalogChange::DropIndex { table: "t".into(), index: "i".into() },
        CatalogChange::DropView("v".into()),
        CatalogChange::Program(Box::new(ProgramChange::DropAll("d".into()))),
        rename(&[("a", "b"), ("b", "a")]),
    ];
    for lost in changes {
        for (version, repeated) in [(5, Some(lost.clone())), (6, None)] {
            assert_eq!(
                next_change(&mut after_barrier(&lost, &Catalog { version, ..Catalog::default() })),
                repeated
            );
        }
    }
}

#[test]
fn a_lost_change_is_repeated_if_only_other_tables_have_changed() {
    let tables = vec![table("t"), Table { id: TableId(8), ..table("other") }];
    let catalog = Catalog { version: 9, tables, ..Catalog::default() };
    for lost in [
        CatalogChange::TruncateTable("t".into()),
        CatalogChange::DropTable("t".into()),
        rename(&[("t", "u")]),
    ] {
        assert_eq!(next_change(&mut after_barrier(&lost, &catalog)), Some(lost));
    }
}

#[test]
fn the_client_finds_the_outcome_when_the_leader_steps_down_or_disappears() {
    for answers in [true, false] {
        let mut net = Net::ready(1);
        net.client.cluster.version = ClusterVersion::NEWEST;
        net.submit(7, Request::Change(CatalogChange::DropTable("t".into()).into()));
        settle(&mut net);
        assert!(change(&mut net, FIRST).is_some());
        if answers {
            answer_change(
                &mut net,
                FIRST,
                0,
                Err(Error::new(ErrorCode::OutcomePending, "the leader changed")),
            );
        } else {
            let link = net.to(FIRST);
            net.step(Input::Link(LinkInput::Disconnected { link }));
        }
        net.pass(1000);
        assert_eq!(net.answers(), []);
        let barrier = change(&mut net, if answers { FIRST } else { SECOND });
        assert_eq!(barrier.map(|request| request.change), Some(rename(&[])));
    }
}

#[test]
fn a_lost_change_succeeds_only_if_the_catalog_shows_its_effect() {
    let (truncate, drop) = (CatalogChange::TruncateTable("t".into()), CatalogChange::DropTable("t".into()));
    let with = |tables| Catalog { version: 9, tables, ..Catalog::default() };
    let recreated = with(vec![Table { id: TableId(8), ..table("t") }]);
    let truncated = Catalog { first_ids: [(TableId(8), table("t").id)].into(), ..recreated.clone() };
    for (lost, catalog, is_done) in [
        (&truncate, truncated, true),
        (&truncate, recreated.clone(), false),
        (&drop, with(Vec::new()), true),
        (&drop, recreated, false),
        (&rename(&[("t", "u")]), with(vec![table("u")]), true),
        (
            &rename(&[("redis.db0", "redis.db1"), ("redis.db1", "redis.db0")]),
            with(vec![table("redis.db1"), table("redis.db0")]),
            false,
        ),
    ] {
        let mut net = after_barrier(lost, &catalog);
        match is_done {
            true => assert!(matches!(net.answer(), Answer::Catalog(_)), "{lost:?}"),
            false => assert_eq!(net.failure().error.code, ErrorCode::OutcomePending, "{lost:?}"),
        }
    }
}

#[test]
fn a_lost_change_without_a_barrier_has_an_unknown_outcome() {
    let lost = CatalogChange::DropTable("t".into());

    let mut net = after_losing(&lost);
    answer_change(&mut net, SECOND, 0, Err(Error::new(ErrorCode::Overloaded, "busy")));
    assert_eq!(net.failure().error.code, ErrorCode::OutcomePending);
}

#[test]
fn a_lost_change_of_a_hidden_table_is_repeated() {
    let hidden = hidden_name(1, 1);
    let catalog = Catalog { version: 9, tables: vec![table(&hidden)], ..Catalog::default() };
    for lost in [rename(&[(&hidden, "t")]), CatalogChange::DropTable(hidden)] {
        assert_eq!(next_change(&mut after_barrier(&lost, &catalog)), Some(lost));
    }
}

#[test]
fn a_change_that_nobody_takes_fails_in_the_end() {
    let mut net = Net::ready(1);
    for from in [FIRST, SECOND] {
        let link = net.to(from);
        net.disconnect(link);
    }
    net.submit(7, Request::Change(CatalogChange::CreateTable(table("t")).into()));
    net.pass(30_000);
    assert_eq!(net.failure().error.code, ErrorCode::NoLeader);
    let link = net.to(FIRST);
    net.connect(link);
    net.submit(8, Request::Change(CatalogChange::CreateTable(table("t")).into()));
    assert!(change(&mut net, FIRST).is_some());
    net.pass(30_000);
    assert_eq!(net.failure().error.code, ErrorCode::OutcomePending);
    answer_change(&mut net, FIRST, 1, Ok(9));
    assert!(net.effects.is_empty() && net.client.is_idle());
}

#[test]
fn a_new_catalog_is_announced_to_the_workers_that_have_pins() {
    let mut net = Net::ready(1);
    net.client.cluster.version = ClusterVersion::NEWEST;
    net.submit(
        1,
        Request::OpenSnapshot { handle: 1, tables: twofold_proto::ids::TableSet::ALL, is_exact: true },
    );
    net.one(11, Kind::PinReq);
    let catalog = Catalog { version: 7, ..Catalog::default() };
    net.tell(Endpoint::node(NodeId(1)), Kind::CatalogOrd, |out| put_catalog(out, &catalog));
    assert_eq!(net.one(11, Kind::ClientCatalogOrd), 7u64.to_le_bytes());
}

#[test]
fn it_follows_changed_management_nodes_and_ignores_older_lists() {
    let mut net = Net::new(setup());
    net.step(Input::Timer);
    let original = config(2, &[11, 12]);
    let address = &original.data_nodes[0].address;
    let node = |id| ManagementNodeConfig { id: NodeId(id), address: address.clone(), web_port: 1 };
    let mut revised = original.clone();
    (revised.roster.revision, revised.management_nodes) = (4, vec![node(2), node(3)]);
    for config in [&revised, &original] {
        net.tell(SECOND, Kind::ConfigOrd, |out| out.extend(format::encode(ClusterVersion::V24, config)));
    }
    let links = &net.client.links;
    assert!(links.ids().map(|id| links.get(id).unwrap().peer().node.0).eq([2, 3]));
    assert_eq!(net.effects, [Effect::Config(Arc::new(revised))]);
}

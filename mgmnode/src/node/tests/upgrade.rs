//! Mixed releases, and finalizing an upgrade.

use std::collections::BTreeSet;

use raft::eraftpb::{Entry, HardState};
use twofold_proto::{
    Durability,
    catalog::sql_profile::{SQL_SETTINGS_TABLE, SqlProfile, SqlSettings},
    format::ClusterVersion,
    row::collation::Collation,
};

use super::*;
use crate::{log::encode, register::Proposal};

const OLD: ClusterVersion = ClusterVersion(NEW.0 - 1);
const NEW: ClusterVersion = ClusterVersion::NEWEST;

fn connect(driver: &mut Driver, name: &str, worker: WorkerId, supported: ClusterVersion) -> usize {
    let process = driver.probe(life(name), worker, "local", 1..=3);
    driver.limit_version(process, supported);
    driver.run(100);
    process
}

/// A cluster at the old version in which every node runs the new release. Also returns the API node.
fn upgraded() -> (Driver, ClusterConfig, usize) {
    let config = cluster(3);
    let mut driver = Driver::new(&config);
    let old = connect(&mut driver, "21a", WorkerId(0), OLD);
    let [node, _] = ["11a", "12a"].map(|name| driver.data_node(life(name), 1..=3));

    driver.until("a view", |driver| driver.probe_ref(node).view().is_some_and(|view| view.number.0 == 1));
    driver.end(old);
    let api = connect(&mut driver, "21b", WorkerId(0), NEW);
    assert_eq!(versions(&driver), [OLD; 3]);
    (driver, config, api)
}

fn versions(driver: &Driver) -> [ClusterVersion; 3] {
    [1, 2, 3].map(|id| driver.node(id).register().version())
}

fn restart(driver: &mut Driver, config: &ClusterConfig, id: u16, supported: ClusterVersion) {
    driver.kill(id);
    driver.start(config, NodeId(id));
    driver.limit_version(driver.find(NodeId(id)).unwrap(), supported);
}

fn finalize(driver: &mut Driver) -> Result<ClusterVersion, String> {
    driver.run(2000);
    let reply = driver.ask(driver.leader().unwrap(), AdminCommand::Finalize);
    driver.run(200);
    match reply {
        AdminReply::Finalized(version) => Ok(version),
        AdminReply::Refused(error) => Err(error.text.split_once(": ").unwrap().1.into()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_new_cluster_starts_at_the_newest_version() {
    let (mut driver, ..) = running(3);
    driver.run(200);
    assert_eq!(versions(&driver), [NEW; 3]);
}

#[test]
fn finalizing_waits_for_every_node_and_client() {
    let (mut driver, config, api) = upgraded();
    for id in 1..=3 {
        restart(&mut driver, &config, id, OLD);
        assert_eq!(finalize(&mut driver), Err(format!("mgm{id} runs an older release")));
        restart(&mut driver, &config, id, NEW);
    }
    driver.end(api);
    assert_eq!(finalize(&mut driver), Err("api1 is not connected".into()));
    connect(&mut driver, "21c", WorkerId(0), NEW);
    let client = connect(&mut driver, "0a", WorkerId(0), OLD);
    assert_eq!(finalize(&mut driver), Err("an older release of the Rust client has 1 connection".into()));
    assert_eq!(versions(&driver), [OLD; 3]);
    driver.end(client);
    for _ in 0..2 {
        assert_eq!(finalize(&mut driver), Ok(NEW));
        assert_eq!(versions(&driver), [NEW; 3]);
    }
}

#[test]
fn old_programs_are_refused_afterwards_except_angels() {
    let (mut driver, ..) = upgraded();
    assert_eq!(finalize(&mut driver), Ok(NEW));
    for (name, worker) in [("11b", WorkerId::NODE), ("0a", WorkerId(0)), ("0b", WorkerId::ASIDE)] {
        let old = connect(&mut driver, name, worker, OLD);
        let probe = driver.probe_ref(old);
        assert!(probe.refused[0].contains("upgraded to cluster version") && probe.received.is_empty());
    }
    let angel = connect(&mut driver, "11c", WorkerId::ASIDE, OLD);
    assert!(driver.probe_ref(angel).refused.is_empty());
}

#[test]
fn a_new_collation_waits_for_the_cluster_version() {
    let (mut driver, _, api) = upgraded();
    let column =
        Column::new("padded", ColumnType::Text { max_chars: 9 }).nullable().with_collation(Collation::AiCi);
    let mut with_column = table("u");
    with_column.columns.push(column.clone());
    let mut request = 0;
    let mut change = |driver: &mut Driver, change| {
        request += 1;
        driver.change(api, request, change);
        driver.run(500);
        let answers = driver.probe_ref(api).answers().into_iter().filter(|answer| answer.request == request);
        let mut errors = answers.map(|answer| answer.result.err().map(|error| error.code));
        errors.find(|error| *error != Some(ErrorCode::NoLeader)).unwrap()
    };
    assert_eq!(change(&mut driver, CatalogChange::CreateTable(table("t"))), None);
    let changes = [
        CatalogChange::CreateTable(with_column),
        CatalogChange::AddColumns { table: "t".into(), columns: vec![column] },
    ];
    assert_eq!(changes.clone().map(|each| change(&mut driver, each)), [Some(ErrorCode::NotSupported); 2]);
    assert_eq!(finalize(&mut driver), Ok(NEW));
    assert_eq!(changes.map(|each| change(&mut driver, each)), [None; 2]);
}

#[test]
fn a_majority_rolled_back_during_finalization_keeps_the_old_version() {
    let (mut driver, config, _) = upgraded();
    let leader = driver.leader().unwrap();
    let request = Input::Admin { request: 1, command: AdminCommand::Finalize };
    driver.input(driver.find(NodeId(leader)).unwrap(), request);
    for id in (1..=3).filter(|&id| id != leader) {
        restart(&mut driver, &config, id, OLD);
    }
    driver.until("another leader", |driver| driver.leader().is_some_and(|other| other != leader));
    driver.run(500);
    assert_eq!(versions(&driver), [OLD; 3]);
    assert!(driver.notices.iter().any(|(_, notice)| matches!(notice, Notice::Unreadable { .. })));
    assert!(
        matches!(&driver.replies[..], [AdminReply::Refused(error)] if error.code == ErrorCode::OutcomePending)
    );
}

#[test]
fn a_rebuilt_store_keeps_the_cluster_version() {
    for version in [OLD, NEW] {
        let (mut driver, config, _) = upgraded();
        if version == NEW {
            assert_eq!(finalize(&mut driver), Ok(NEW));
        }
        rebuild::lose_all(&mut driver, &config);
        let reply = driver.ask(driver.leader().unwrap(), AdminCommand::Rebuild { without: Vec::new() });
        driver.run(200);
        assert_eq!((reply, versions(&driver)), (AdminReply::Done, [version; 3]));
    }
}

#[test]
fn an_unreadable_stored_entry_prevents_the_start() {
    let (driver, config, _) = running(1);
    let proposal = Proposal { command: None, at_ms: 0, events: Vec::new() };
    for (data, reason) in [
        (format::encode(ClusterVersion(99), &proposal), "format version 99 is not supported"),
        (vec![1, 99], "malformed Command"),
    ] {
        let mut stored = driver.stored[&NodeId(1)].clone();
        let index = stored.entries.keys().last().unwrap() + 1;
        stored
            .entries
            .insert(index, encode(&Entry { index, term: 1, data: data.into(), ..Entry::default() }));
        let error = ManagementNode::new(config.clone(), NodeId(1), Incarnation(9), &stored).unwrap_err();
        assert!(error.text.contains(&format!("log entry {index}: {reason}")), "{error}");
    }
}

fn with_other_settings(config: ClusterConfig) -> ClusterConfig {
    ClusterConfig {
        transaction_memory: 3 << 20,
        snapshot_memory: 2 << 20,
        snapshot_repeatable_read: true,
        ..config
    }
}

#[test]
fn a_new_cluster_applies_the_newest_settings_of_its_file() {
    let file = with_other_settings(cluster(3));
    let mut driver = Driver::new(&file);
    let [node, _] = ["11a", "12a"].map(|name| driver.data_node(life(name), 1..=3));
    driver.until("a view", |driver| driver.probe_ref(node).view().is_some_and(|view| view.number.0 == 1));
    driver.run(200);
    let published = driver.probe_ref(node).config().unwrap();
    assert_eq!(published, ClusterConfig { version: published.version, ..file });
}

#[test]
fn memory_durability_waits_for_cluster_version_25() {
    let (mut driver, config, api) = upgraded();
    let file = ClusterConfig { durability: Durability::Memory, ..config };
    (1..=3).for_each(|id| restart(&mut driver, &file, id, NEW));
    driver.run(4000);
    let command = AdminCommand::Set { key: "durability".into(), value: Some("memory".into()) };
    let refused = driver.ask(driver.leader().unwrap(), command);
    let expected = "the setting `durability` requires cluster version 25";
    assert!(
        matches!(&refused, AdminReply::Refused(error) if error.text.starts_with(expected)),
        "{refused:?}"
    );
    let log = driver.ask(1, AdminCommand::Log { after_ms: 0, most: usize::MAX });
    assert!(format!("{log:?}").contains(&format!("was rejected: {expected}")), "{log:?}");
    assert_eq!(driver.probe_ref(api).config().unwrap().durability, Durability::Disk);

    assert_eq!(finalize(&mut driver), Ok(NEW));
    assert_eq!(driver.probe_ref(api).config().unwrap().durability, Durability::Memory);
}

#[test]
fn an_upgraded_cluster_keeps_its_profile_and_gets_the_rules_of_mysql() {
    for profile in [SqlProfile::Twofold, SqlProfile::Innodb] {
        let (mut driver, config, _) = upgraded();
        driver.file_sql =
            SqlSettings { profile, is_explicit: profile == SqlProfile::Innodb, ..SqlSettings::default() };
        (1..=3).for_each(|id| restart(&mut driver, &config, id, NEW));
        driver.run(4000);
        let leader = driver.leader().unwrap();
        assert_eq!(driver.node(leader).sql_settings().has_mysql_rules(), profile == SqlProfile::Innodb);
        assert_eq!(driver.node(leader).versions().changes.is_empty(), profile == SqlProfile::Innodb);

        assert_eq!(finalize(&mut driver), Ok(NEW));
        driver.file_sql = SqlSettings::default();
        (1..=3).for_each(|id| restart(&mut driver, &config, id, NEW));
        driver.run(4000);
        for node in [1, 2, 3].map(|id| driver.node(id)) {
            let sql = node.sql_settings();
            assert_eq!((sql.profile, sql.has_mysql_rules()), (profile, true));
            assert!(node.register().definitions().table(SQL_SETTINGS_TABLE).is_none());
            assert!(node.versions().changes.is_empty());
        }
    }
}

#[test]
fn a_profile_that_was_set_outlives_its_leader() {
    let (mut driver, config, _) = upgraded();
    let profiles = |driver: &Driver| [1, 2, 3].map(|id| driver.node(id).sql_settings().profile);
    driver.file_sql =
        SqlSettings { profile: SqlProfile::Innodb, is_explicit: true, ..SqlSettings::default() };
    (1..=3).for_each(|id| restart(&mut driver, &config, id, NEW));
    assert_eq!(finalize(&mut driver), Ok(NEW));
    assert_eq!(profiles(&driver), [SqlProfile::Innodb; 3]);

    // A value that was set outlives its leader, whatever the next one's file says.
    let leader = driver.leader().unwrap();
    let set = AdminCommand::Set { key: "sql_profile".into(), value: Some("twofold".into()) };
    assert!(matches!(driver.ask(leader, set), AdminReply::Text(_)));
    let version = driver.node(leader).register().catalog().version;
    restart(&mut driver, &config, leader, NEW);
    driver.run(4000);
    assert_eq!(profiles(&driver), [SqlProfile::Twofold; 3]);
    assert_eq!(driver.node(leader).register().catalog().version, version);
}

#[test]
fn optional_ports_are_published_before_the_first_view() {
    let mut file = cluster(3);
    file.api_nodes[0].http_port = Some(4406);
    let mut driver = Driver::new(&file);
    let api = connect(&mut driver, "21a", WorkerId(0), NEW);
    driver.until("a config", |driver| driver.probe_ref(api).config().is_some());
    assert_eq!(driver.probe_ref(api).config().unwrap().api_nodes, file.api_nodes);
}

/// The management nodes of a stopped cluster of this version that has this table, started with this release.
fn unmigrated(name: &str, version: ClusterVersion) -> (Driver, ClusterConfig) {
    let (mut driver, config, api) = upgraded();
    driver.run(2000);
    driver.change(api, 1, CatalogChange::CreateTable(table(name)));
    driver.run(500);
    let mut stored = driver.stored.clone();
    for bytes in stored.values_mut().flat_map(|stored| stored.entries.values_mut()) {
        let mut entry: Entry = protobuf::Message::parse_from_bytes(bytes).unwrap();
        if let Ok(proposal) = format::decode::<Proposal>(&entry.data) {
            entry.data = format::encode(version, &proposal).into();
        }
        *bytes = encode(&entry);
    }
    // A later write records the commit index.
    for stored in stored.values_mut() {
        let mut state: HardState =
            protobuf::Message::parse_from_bytes(stored.hard_state.as_ref().unwrap()).unwrap();
        state.commit = *stored.entries.keys().last().unwrap();
        stored.hard_state = Some(encode(&state));
    }
    let mut driver = Driver::new(&config);
    (1..=3).for_each(|id| driver.kill(id));
    driver.stored = stored;
    (1..=3).for_each(|id| driver.start(&config, NodeId(id)));
    (driver, config)
}

/// Lets these nodes announce themselves, and asks the leader or else the first management node to finalize.
fn try_migrate(driver: &mut Driver, nodes: &[&str]) -> AdminReply {
    let probes: Vec<usize> = nodes.iter().map(|name| connect(driver, name, WorkerId::ASIDE, NEW)).collect();
    let reply = driver.ask(driver.leader().unwrap_or(1), AdminCommand::Finalize);
    probes.into_iter().for_each(|probe| driver.end(probe));
    reply
}

const ALL_NODES: &[&str] = &["11x", "12x", "21x"];

#[test]
fn an_older_cluster_writes_and_serves_nothing_until_its_checks_pass() {
    let (mut driver, _) = unmigrated("t", ClusterVersion(13));
    let before = driver.stored.clone();
    driver.run(10_000);
    for (name, worker, supported) in [("11b", WorkerId::NODE, OLD), ("0a", WorkerId(0), NEW)] {
        let refused = connect(&mut driver, name, worker, supported);
        let probe = driver.probe_ref(refused);
        assert!(probe.refused[0].contains("run `twofold upgrade finalize`") && probe.received.is_empty());
        driver.end(refused);
    }
    let refusal = format!("{:?}", try_migrate(&mut driver, &["12x"]));
    assert!(refusal.contains("data1 runs an older release, api1 is not connected"), "{refusal}");
    let set = AdminCommand::Set { key: "lease_ms".into(), value: Some("400".into()) };
    assert!(
        matches!(driver.ask(1, set), AdminReply::Refused(error) if error.text.contains("has version 13"))
    );
    driver.run(10_000);
    assert_eq!((driver.leader(), driver.node(1).versions().active), (None, ClusterVersion(13)));
    assert!(driver.stored == before);
}

#[test]
fn a_migration_survives_a_kill_at_any_point() {
    let mut outcomes = BTreeSet::new();
    for (millis, victims) in (0..12).flat_map(|step| [(step, 1..=1), (step, 1..=3)]) {
        let (mut driver, config) = unmigrated("t", ClusterVersion(13));
        driver.run(500);
        assert!(
            matches!(try_migrate(&mut driver, ALL_NODES), AdminReply::Refused(error) if error.code == ErrorCode::NoLeader)
        );
        if millis > 0 {
            driver.until("a leader", |driver| driver.leader().is_some());
            let probes: Vec<usize> =
                ALL_NODES.iter().map(|name| connect(&mut driver, name, WorkerId::ASIDE, NEW)).collect();
            probes.into_iter().for_each(|probe| driver.end(probe));
            let leader = driver.find(NodeId(driver.leader().unwrap())).unwrap();
            driver.input(leader, Input::Admin { request: 99, command: AdminCommand::Finalize });
            driver.run((1 << (millis - 1)) / 2);
        }
        victims.for_each(|id| restart(&mut driver, &config, id, NEW));
        driver.run(4000);
        outcomes.insert(driver.node(1).versions().active);
        for _ in 0..2 {
            driver.replies.clear();
            try_migrate(&mut driver, ALL_NODES);
            driver.run(4000);
        }
        assert_eq!(versions(&driver), [NEW; 3], "after {millis} steps");
        assert!(driver.management().all(|node| node.register().definitions().table("t").is_some()));
    }
    assert_eq!(outcomes, [ClusterVersion(13), NEW].into());
}

#[test]
fn a_table_with_a_reserved_name_prevents_the_migration() {
    let name = twofold_proto::catalog::hidden::hidden_name(1, 1);
    let (mut driver, _) = unmigrated(&name, ClusterVersion(7));
    driver.run(500);
    assert!(format!("{:?}", try_migrate(&mut driver, ALL_NODES)).contains(&name));
}

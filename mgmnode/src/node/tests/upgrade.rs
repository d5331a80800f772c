//! Mixed releases, and finalizing an upgrade.

use raft::eraftpb::Entry;
use twofold_proto::sql_profile::{SQL_SETTINGS_TABLE, SqlProfile, SqlSettings};
use twofold_proto::{Durability, collation::Collation, format::ClusterVersion};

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
    upgraded_from(OLD)
}

fn upgraded_from(version: ClusterVersion) -> (Driver, ClusterConfig, usize) {
    let config = cluster(3);
    let mut driver = Driver::new(&config);
    // Only the next release accepts a program of `version`.
    let next = ClusterVersion(version.0 + 1);
    (1..=3).for_each(|id| driver.limit_version(driver.find(NodeId(id)).unwrap(), next));
    let old = connect(&mut driver, "21a", WorkerId(0), version);
    let data @ [node, _] = ["11a", "12a"].map(|name| driver.data_node(life(name), 1..=3));
    data.into_iter().for_each(|process| driver.limit_version(process, next));
    driver.until("a view", |driver| driver.probe_ref(node).view().is_some_and(|view| view.number.0 == 1));
    driver.end(old);
    if next < NEW {
        data.into_iter().for_each(|process| driver.limit_version(process, NEW));
        (1..=3).for_each(|id| restart(&mut driver, &config, id, NEW));
        driver.run(2000);
    }
    let api = connect(&mut driver, "21b", WorkerId(0), NEW);
    assert_eq!(versions(&driver), [version; 3]);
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
fn new_collations_wait_for_the_cluster_version() {
    collation_waits(ClusterVersion::V3, Collation::PaddedBinary);
    collation_waits(ClusterVersion::V6, Collation::UnicodeCi);
    collation_waits(ClusterVersion::V21, Collation::AsCs);
}

#[test]
fn a_table_with_a_reserved_name_prevents_finalizing() {
    let (mut driver, _, api) = upgraded_from(ClusterVersion::V7);
    let name = twofold_proto::hidden::hidden_name(1, 1);
    driver.run(2000);
    driver.change(api, 1, CatalogChange::CreateTable(table(&name)));
    assert!(finalize(&mut driver).unwrap_err().contains(&name));
    driver.change(api, 2, CatalogChange::DropTable(name));
    assert_eq!(finalize(&mut driver), Ok(NEW));
}

fn collation_waits(version: ClusterVersion, collation: Collation) {
    let (mut driver, _, api) = upgraded_from(version);
    let column =
        Column::new("padded", ColumnType::Text { max_chars: 9 }).nullable().with_collation(collation);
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

fn with_version_6_settings(config: ClusterConfig) -> ClusterConfig {
    ClusterConfig {
        transaction_memory: 3 << 20,
        snapshot_memory: 2 << 20,
        snapshot_repeatable_read: true,
        ..config
    }
}

#[test]
fn a_new_cluster_applies_the_newest_settings_of_its_file() {
    let file = with_version_6_settings(cluster(3));
    let mut driver = Driver::new(&file);
    let [node, _] = ["11a", "12a"].map(|name| driver.data_node(life(name), 1..=3));
    driver.until("a view", |driver| driver.probe_ref(node).view().is_some_and(|view| view.number.0 == 1));
    driver.run(200);
    let published = driver.probe_ref(node).config().unwrap();
    assert_eq!(published, ClusterConfig { version: published.version, ..file });
}

#[test]
fn memory_durability_waits_for_cluster_version_25() {
    let (mut driver, config, api) = upgraded_from(ClusterVersion::V24);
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
fn new_settings_wait_for_the_cluster_version() {
    let (mut driver, config, api) = upgraded_from(ClusterVersion::V5);
    let set = |driver: &mut Driver| {
        let command = AdminCommand::Set { key: "snapshot_memory".into(), value: Some("2MiB".into()) };
        driver.ask(driver.leader().unwrap(), command)
    };
    let file = with_version_6_settings(config);
    (1..=3).for_each(|id| restart(&mut driver, &file, id, NEW));
    driver.run(4000);
    let refused = set(&mut driver);
    let expected = "the setting `snapshot_memory` requires cluster version 6";
    assert!(
        matches!(&refused, AdminReply::Refused(error) if error.text.starts_with(expected)),
        "{refused:?}"
    );
    let log = driver.ask(1, AdminCommand::Log { after_ms: 0, most: usize::MAX });
    let expected = "was rejected: the setting `transaction_memory` requires cluster version 6";
    assert!(format!("{log:?}").contains(expected), "{log:?}");
    assert!(!driver.probe_ref(api).config().unwrap().snapshot_repeatable_read);

    assert_eq!(finalize(&mut driver), Ok(NEW));
    let published = driver.probe_ref(api).config().unwrap();
    assert_eq!(published, ClusterConfig { version: published.version, ..file });
    assert!(matches!(set(&mut driver), AdminReply::Text(_)));
}

#[test]
fn an_upgraded_cluster_keeps_its_profile_and_gets_the_rules_of_mysql() {
    for profile in [SqlProfile::Twofold, SqlProfile::Innodb] {
        let (mut driver, config, _) = upgraded_from(ClusterVersion::V24);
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
fn the_profile_of_a_file_waits_for_the_cluster_version() {
    let (mut driver, config, _) = upgraded_from(ClusterVersion::V13);
    let profiles = |driver: &Driver| [1, 2, 3].map(|id| driver.node(id).sql_settings().profile);
    driver.file_sql =
        SqlSettings { profile: SqlProfile::Innodb, is_explicit: true, ..SqlSettings::default() };
    (1..=3).for_each(|id| restart(&mut driver, &config, id, NEW));
    driver.run(4000);
    let log = driver.ask(1, AdminCommand::Log { after_ms: 0, most: usize::MAX });
    let expected = "was rejected: the setting `sql_profile` requires cluster version 14";
    assert!(format!("{log:?}").contains(expected), "{log:?}");
    assert_eq!(profiles(&driver), [SqlProfile::Twofold; 3]);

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

#[test]
fn optional_ports_in_a_file_wait_for_the_cluster_version() {
    let (mut driver, mut file, api) = upgraded_from(ClusterVersion::V11);
    file.api_nodes[0].redis_port = Some(6379);
    (1..=3).for_each(|id| restart(&mut driver, &file, id, NEW));
    driver.run(4000);
    let log = driver.ask(1, AdminCommand::Log { after_ms: 0, most: usize::MAX });
    assert!(format!("{log:?}").contains("`redis_port` requires cluster version 12"), "{log:?}");
    assert_eq!(versions(&driver), [ClusterVersion::V11; 3]);
    assert_eq!(finalize(&mut driver), Ok(NEW));
    assert_eq!(driver.probe_ref(api).config().unwrap().api_nodes, file.api_nodes);
}

//! Adding, removing and replacing nodes.

use twofold_proto::{config::DataNodeConfig, format::ClusterVersion};

use super::*;
use crate::{
    config::{read, write},
    nodes::{Location, NodeChange, add_data_nodes, remove_data_nodes},
};

pub(super) fn at(host: &str) -> Location {
    Location { host: host.into(), ..Location::default() }
}

pub(super) fn add_management() -> NodeChange {
    NodeChange::AddManagement { id: None, location: at("127.0.0.1") }
}

fn add_api(id: Option<u16>, location: Location) -> NodeChange {
    NodeChange::AddApi { id: id.map(NodeId), location, threads: 0 }
}

fn remove(id: u16) -> NodeChange {
    NodeChange::Remove(NodeId(id))
}

fn ask_leader(driver: &mut Driver, command: AdminCommand) -> AdminReply {
    driver.until("a leader", |driver| driver.leader().is_some());
    driver.run(2200);
    driver.ask(driver.leader().unwrap(), command)
}

#[track_caller]
fn change(driver: &mut Driver, change: NodeChange) -> NodeId {
    match ask_leader(driver, AdminCommand::Node(change)) {
        AdminReply::NodeChanged(revision) => revision.node,
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn refused(driver: &mut Driver, change: NodeChange, expected: &str) {
    let reply = ask_leader(driver, AdminCommand::Node(change));
    assert!(matches!(&reply, AdminReply::Refused(error) if error.text.contains(expected)), "{reply:?}");
}

/// The file that `twofold config show` prints.
fn shown(driver: &mut Driver) -> ClusterConfig {
    let AdminReply::Text(text) = ask_leader(driver, AdminCommand::Config) else { panic!() };
    read("shown", &text).unwrap()
}

/// Waits until exactly these nodes are listed, vote, and have the same store.
#[track_caller]
pub(super) fn settle(driver: &mut Driver, ids: &[u16]) {
    driver.until("agreement on the voters", |driver| {
        let Some(register) = driver.leader().map(|leader| driver.node(leader).register()) else {
            return false;
        };
        register.config().is_some_and(|config| {
            config.roster.learners().next().is_none()
                && config.voters().map(|id| id.0).eq(ids.iter().copied())
        }) && ids.iter().all(|&id| driver.node(id).votes() && driver.node(id).register() == register)
    });
}

/// A cluster that has grown from one management node to three, its original file, and its store from before.
fn grown() -> (Driver, ClusterConfig, Stored) {
    let (mut driver, original, _) = running(1);
    let stored = driver.stored[&NodeId(1)].clone();
    for ids in [&[1, 2][..], &[1, 2, 3]] {
        let id = change(&mut driver, add_management());
        let file = shown(&mut driver);
        driver.start(&file, id);
        settle(&mut driver, ids);
    }
    (driver, original, stored)
}

fn lose(driver: &mut Driver, id: u16) {
    driver.kill(id);
    driver.stored.remove(&NodeId(id));
}

fn noticed(driver: &Driver, id: u16, text: &str) -> bool {
    driver.notices.iter().any(|(node, notice)| node.0 == id && notice.to_string().contains(text))
}

#[test]
fn one_management_node_becomes_three_and_then_another_one() {
    let (mut driver, ..) = grown();
    let file = shown(&mut driver);
    let mut left = vec![1, 2, 3];
    for _ in 0..2 {
        let leader = driver.leader().unwrap();
        left.retain(|&id| id != leader);
        change(&mut driver, remove(leader));
        settle(&mut driver, &left);
        driver.until("its exit", |driver| noticed(driver, leader, "was removed from the cluster"));
    }
    let last = left[0];
    refused(&mut driver, remove(last), &format!("mgm{last} is the only management node that votes"));
    let reuse = NodeChange::AddManagement { id: Some(NodeId(1)), location: at("a") };
    refused(&mut driver, reuse, "node ID 1 belonged to mgm1");
    driver.kill(last);
    driver.start(&file, NodeId(last));
    settle(&mut driver, &left);
    assert_eq!(show_view(driver.node(last).register().view()), "1 r1: 11a=up 12a=up");
}

#[test]
fn a_learner_that_never_starts_costs_no_majority_and_can_be_cancelled() {
    let (mut driver, original, _) = running(1);
    change(&mut driver, add_management());
    refused(&mut driver, add_management(), "another node change is in progress: mgm2 (2) does not vote yet");
    driver.kill(1);
    driver.start(&original, NodeId(1));
    change(&mut driver, remove(2));
    settle(&mut driver, &[1]);
    assert_eq!(change(&mut driver, add_management()), NodeId(3));
}

#[test]
fn changes_that_would_lose_the_majority_are_refused() {
    let (mut driver, ..) = running(3);
    driver.paused.push(NodeId(3));
    refused(&mut driver, remove(2), "only 1 of the 2 remaining voters would be running, and a majority is 2");
    refused(&mut driver, add_management(), "requires all 3 to be running");
    change(&mut driver, remove(3));
    settle(&mut driver, &[1, 2]);
}

#[test]
fn an_outdated_file_changes_settings_but_not_nodes() {
    let (mut driver, original, _) = running(1);
    let id = change(&mut driver, add_api(None, at("b")));
    driver.run(100);
    driver.kill(1);
    driver.notices.clear();
    driver.start(&ClusterConfig { flush_ms: 7, ..original }, NodeId(1));
    let config = shown(&mut driver);
    assert_eq!((config.flush_ms, config.has_node(id)), (7, true));
    assert!(noticed(&driver, 1, "it has revision 0 of the node lists, and the cluster has revision 1"));
}

#[test]
fn an_empty_node_whose_file_lists_only_itself_rejoins_the_voters() {
    let (mut driver, original, _) = grown();
    lose(&mut driver, 1);
    driver.cut = [11, 12].map(|data| (NodeId(1), NodeId(data))).into();
    driver.start(&original, NodeId(1));
    driver.until("a log of its own", |driver| driver.node(1).register().config().is_some());
    driver.cut.clear();
    settle(&mut driver, &[1, 2, 3]);
    driver.kill(1);
    driver.start(&original, NodeId(1));
    settle(&mut driver, &[1, 2, 3]);
}

#[test]
fn an_empty_node_learns_the_voters_from_its_peers() {
    let (mut driver, original, _) = running(3);
    change(&mut driver, remove(3));
    let id = change(&mut driver, add_management());
    let file = shown(&mut driver);
    driver.start(&file, id);
    settle(&mut driver, &[1, 2, 4]);
    lose(&mut driver, 2);
    driver.cut = [4, 11, 12].map(|other| (NodeId(2), NodeId(other))).into();
    driver.start(&original, NodeId(2));
    driver.run(4000);
    assert!(!driver.node(2).votes() && noticed(&driver, 2, "waiting for 4"));
    driver.cut.remove(0);
    settle(&mut driver, &[1, 2, 4]);
}

#[test]
fn a_copy_of_the_former_sole_voter_exits() {
    let (mut driver, original, copy) = grown();
    driver.kill(1);
    driver.stored.insert(NodeId(1), copy);
    driver.start(&original, NodeId(1));
    driver.until("its exit", |driver| {
        noticed(driver, 1, "a copy from before other management nodes were added")
    });
}

#[test]
fn the_store_is_rebuilt_with_the_shown_file() {
    let (mut driver, ..) = grown();
    let file = shown(&mut driver);
    // The data nodes supply what the saved file lacks.
    let api = change(&mut driver, add_api(None, at("b")));
    driver.run(200);
    (1..=3).for_each(|id| lose(&mut driver, id));
    (1..=3).for_each(|id| driver.start(&file, NodeId(id)));
    refused(&mut driver, remove(api.0), "lost their metadata store");
    assert_eq!(ask_leader(&mut driver, AdminCommand::Rebuild { without: Vec::new() }), AdminReply::Done);
    assert!(driver.node(1).register().config().unwrap().has_node(api));
    change(&mut driver, remove(3));
    settle(&mut driver, &[1, 2]);
}

#[test]
fn a_replaced_management_host_cannot_return() {
    let (mut driver, original, _) = running(3);
    let replace = |id| NodeChange::Replace(NodeId(id), at("new"));
    refused(&mut driver, replace(3), "mgm3 (3) is running");
    refused(&mut driver, replace(11), "data1 (11) is running");
    driver.kill(3);
    change(&mut driver, replace(3));
    driver.start(&original, NodeId(3));
    driver.until("its exit", |driver| driver.find(NodeId(3)).is_none());
    assert!(noticed(&driver, 3, "was moved to new:1003"));
    driver.stored.remove(&NodeId(3));
    let file = shown(&mut driver);
    driver.start(&file, NodeId(3));
    settle(&mut driver, &[1, 2, 3]);
}

#[test]
fn a_removed_api_node_is_refused() {
    let (mut driver, ..) = running(1);
    change(&mut driver, add_api(None, at("b")));
    let api = driver.probe(life("21a"), WorkerId(0), "local", [1]);
    refused(&mut driver, remove(21), "api1 (21) is running");
    driver.end(api);
    change(&mut driver, remove(21));
    let api = driver.probe(life("21b"), WorkerId(0), "local", [1]);
    driver.run(20);
    assert_eq!(driver.probe_ref(api).refused[0], "node 21 was removed from the cluster");
}

#[test]
fn optional_ports_are_enabled_inherited_and_disabled() {
    let set = |port| {
        NodeChange::Replace(NodeId(21), Location { ports: [("redis_port".into(), port)].into(), ..at("a") })
    };
    let mut config = cluster(1);
    for change in [set(6379), add_api(None, at("a")), set(0)] {
        config = ClusterConfig { version: 0, ..change.apply(&config).unwrap().config };
    }
    let ports: Vec<_> = config.api_nodes.iter().map(|node| (node.redis_port, node.http_port)).collect();
    assert_eq!(ports, [(None, None), (Some(6380), None)]);
    assert!(set(6380).apply(&config).unwrap_err().contains("are both a:6380"));
    assert_eq!(format::decode(&format::encode(ClusterVersion::V24, &config)), Ok(config.clone()));
    assert_eq!(read("t", &write(&config, |_| String::new())), Ok(config));
}

#[test]
fn invalid_changes_name_their_cause() {
    let port = |key: &str, port| Location { ports: [(key.into(), port)].into(), ..at("localhost") };
    for (change, expected) in [
        (add_api(Some(11), at("b")), "node ID 11 is already used by data1"),
        (add_api(Some(0), at("b")), "use 1 to 255"),
        (add_api(None, at("b\"\nid = 3")), "invalid host"),
        (add_api(None, port("sql_port", 2011)), "and `port` of node 11 are both 127.0.0.1:2011"),
        (add_api(None, port("sql_port", 0)), "`sql_port` is 0"),
        (add_api(None, port("web_port", 9)), "has no `web_port`"),
        (add_management(), "the maximum of 5"),
        (remove(21), "api1 is the only API node"),
        (remove(11), "data1 is a data node"),
        (remove(99), "there is no node 99"),
        (NodeChange::Replace(NodeId(11), at("127.0.0.1")), "data1 is already at 127.0.0.1:2011"),
        (NodeChange::Replace(NodeId(11), port("port", 2012)), "are both 127.0.0.1:2012"),
    ] {
        let error = change.apply(&cluster(5)).unwrap_err();
        assert!(error.contains(expected), "{change:?}: {error}");
    }
}

#[test]
fn names_are_stable_and_survive_files_and_encodings() {
    let nodes = |ids: &[u16]| -> Vec<DataNodeConfig> { config(2, ids).data_nodes };
    assert!(add_data_nodes(&cluster(1), &nodes(&[5])).unwrap_err().contains("3 data nodes cannot form"));
    let config = add_data_nodes(&cluster(1), &nodes(&[5, 6])).unwrap();
    let config = remove_data_nodes(&config, &[NodeId(11), NodeId(12)]);
    let config = add_data_nodes(&config, &nodes(&[11, 13])).unwrap();
    let config = ClusterConfig { version: 0, ..add_management().apply(&config).unwrap().config };
    let names: Vec<String> = config.nodes().map(|(.., name)| name).collect();
    assert_eq!(names, ["mgm1", "mgm2", "data3", "data4", "data5", "data6", "api1"]);
    assert_eq!(format::decode(&format::encode(ClusterVersion::V24, &config)), Ok(config.clone()));
    let text = write(&config, |_| String::new());
    assert_eq!(read("t", &text), Ok(config));
    for (good, bad, expected) in [
        ("\"data3\"", "\"../x\"", "`names` has 5"),
        ("\"data3\"", "\"data4\"", "unique names"),
        ("\"data3\"", "\"api7\"", "node 5 is named api7"),
        ("joining = 2", "joining = 5", "not a management node"),
        ("joining = 2", "joining = 2\nleaving = 1", "one must vote"),
    ] {
        let error = read("t", &text.replace(good, bad)).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

//! What the management interface shows, for people and as JSON.

use prost_types::Timestamp;
use serde_json::{Value, json};
use twofold_proto::{error::counted, ids::ViewNumber};

use crate::management::{Node, NodeKind, NodeState, ShowResponse, SystemRestart};

pub(crate) const HEALTHY: &str = "cluster is healthy";

/// How the cluster is; also an exit code.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Health {
    /// All nodes of the config serve.
    Good = 0,
    /// All groups serve, but a node is missing, lacks disk space or cannot write.
    Degraded = 1,
    /// Some data cannot be reached, or no API node is there to reach it by; or nothing is known of that.
    Bad = 2,
}

fn kind_name(node: &Node) -> &'static str {
    match node.kind() {
        NodeKind::Management => "management",
        NodeKind::Data => "data",
        NodeKind::Api => "api",
        NodeKind::Unspecified => "unknown",
    }
}

/// The word for how a node is.
pub fn state_name(node: &Node) -> &'static str {
    match (node.state(), node.kind()) {
        (NodeState::Up, NodeKind::Management) => "leader",
        (NodeState::Up, _) => "up",
        (NodeState::Follower, _) => "follower",
        (NodeState::Ready, _) => "ready",
        (NodeState::Syncing, _) => "syncing",
        (NodeState::Starting, _) => "starting",
        (NodeState::Silent, _) => "silent",
        (NodeState::Down, _) => "down",
        (NodeState::Empty, _) => "empty",
        (NodeState::Unspecified, _) => "unknown",
    }
}

fn address(node: &Node) -> String {
    if node.host.contains(':') {
        format!("[{}]:{}", node.host, node.port)
    } else {
        format!("{}:{}", node.host, node.port)
    }
}

/// The data nodes.
pub fn data_nodes(shown: &ShowResponse) -> impl Iterator<Item = &Node> {
    shown.nodes.iter().filter(|node| node.kind() == NodeKind::Data)
}

/// The data nodes whose disks have failed or hang.
pub fn bad_disks(shown: &ShowResponse) -> impl Iterator<Item = &Node> {
    shown.nodes.iter().filter(|node| !node.disk_problem.is_empty())
}

/// Nodes with their states, in words.
pub fn states<'n>(nodes: impl Iterator<Item = &'n Node>) -> String {
    nodes.map(|node| format!("{} is {}", node.name, state_name(node))).collect::<Vec<_>>().join(", ")
}

/// Whether it does what it is for.
pub fn is_good(node: &Node) -> bool {
    let follows = node.kind() == NodeKind::Management && node.state() == NodeState::Follower;
    node.state() == NodeState::Up || follows
}

/// The management node that says so, if its directory was empty and it does not know of the cluster yet.
pub fn empty_one(shown: &ShowResponse) -> Option<&Node> {
    shown.nodes.iter().find(|node| node.id == shown.node && node.state() == NodeState::Empty)
}

/// Whether the management node that says so can know how the data nodes are: one that has just started has heard of none.
pub fn is_informed(shown: &ShowResponse) -> bool {
    let is_heard = |node: &Node| node.age_ms.is_some() || node.state() != NodeState::Down;
    !shown.trouble.is_empty() || (empty_one(shown).is_none() && data_nodes(shown).any(is_heard))
}

/// Whether all management nodes are there, and most of them have lost what they knew: they do not get over it by themselves.
fn have_forgotten(shown: &ShowResponse) -> bool {
    let management = || shown.nodes.iter().filter(|node| node.kind() == NodeKind::Management);
    let of = |state: NodeState| management().filter(|node| node.state() == state).count();
    let (empty, others) = (of(NodeState::Empty), of(NodeState::Follower));
    others > 0 && empty > others && empty + others == management().count()
}

/// How the cluster is. Data nodes serve on without a leader, who is needed to replace one of them.
pub fn health(shown: &ShowResponse) -> Health {
    let mut groups = data_nodes(shown).filter(|node| !node.new_group).filter_map(|node| node.group);
    let serves =
        |group: u32| data_nodes(shown).any(|node| node.group == Some(group) && node.state() == NodeState::Up);
    let mut api_nodes = shown.nodes.iter().filter(|node| node.kind() == NodeKind::Api);
    if !shown.trouble.is_empty() || !groups.all(serves) || !api_nodes.any(is_good) {
        Health::Bad
    } else if shown.leader != 0
        && shown.nodes.iter().all(|node| is_good(node) && !node.disk_full && node.disk_problem.is_empty())
    {
        Health::Good
    } else {
        Health::Degraded
    }
}

/// All nodes, a line each.
pub fn table(shown: &ShowResponse) -> String {
    let head = ["NODE", "ID", "KIND", "GROUP", "STATE", "ADDRESS", "WORKERS"].map(String::from);
    let mut rows = vec![head];
    for node in &shown.nodes {
        let leaving = if node.leaving { ", leaving" } else { "" };
        let full = if node.disk_full { ", disk full" } else { "" };
        let problem = if node.disk_problem.is_empty() { "" } else { ", disk problem" };
        rows.push([
            node.name.clone(),
            node.id.to_string(),
            kind_name(node).into(),
            node.group.map_or("-".into(), |group| group.to_string()),
            format!("{}{leaving}{full}{problem}", state_name(node)),
            address(node),
            if node.workers == 0 { "-".into() } else { node.workers.to_string() },
        ]);
    }
    format!("{}\n{}\nweb console: {}\n", headline(shown), aligned(&rows), shown.console)
}

/// Rows as lines whose columns are below each other.
pub fn aligned<const COLUMNS: usize>(rows: &[[String; COLUMNS]]) -> String {
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..COLUMNS).map(width).collect();
    let mut text = String::new();
    for row in rows {
        let padded = |cell: &String, width: usize| cell.clone() + &" ".repeat(width - cell.chars().count());
        let cells = row.iter().zip(&widths).map(|(cell, &width)| padded(cell, width));
        text += &format!("{}\n", cells.collect::<Vec<_>>().join("  ").trim_end());
    }
    text
}

fn headline(shown: &ShowResponse) -> String {
    let leader = shown.nodes.iter().find(|node| node.id == shown.leader);
    let leader =
        leader.map_or("no leader".into(), |node| format!("{} is leader in term {}", node.name, shown.term));
    let (replicas, tables) =
        (counted(shown.replicas as usize, "replica"), counted(shown.tables as usize, "table"));
    format!(
        "cluster '{}': view {}, {replicas}, {tables}; {leader}; version {}\n{}",
        shown.cluster,
        ViewNumber(shown.view),
        shown.version,
        notes(shown)
    )
}

/// What people have to know beside how the nodes are, a line each: what stands still, failed or hung disks, and the last system restart.
pub fn notes(shown: &ShowResponse) -> String {
    let restart = shown.system_restart.as_ref().map(restarted);
    let trouble = Some(&shown.trouble).filter(|trouble| !trouble.is_empty());
    let disks = bad_disks(shown).map(|node| format!("{}. {}", node.disk_problem, node.disk_remedy));
    trouble.cloned().into_iter().chain(disks).chain(restart).map(|note| format!("{note}\n")).collect()
}

/// That the cluster was restarted as a whole, which stays true for all of its present run.
fn restarted(restart: &SystemRestart) -> String {
    let when = match i64::try_from(restart.at_ms / 1000) {
        Ok(seconds) if seconds > 0 => format!(" ({})", Timestamp { seconds, nanos: 0 }),
        _ => String::new(),
    };
    format!("{}{when}", restart.text)
}

/// One node as JSON.
fn node_json(node: &Node) -> Value {
    json!({
        "name": node.name,
        "id": node.id,
        "kind": kind_name(node),
        "group": node.group,
        "state": state_name(node),
        "host": node.host,
        "port": node.port,
        "workers": node.workers,
        "age_ms": node.age_ms,
        "incarnation": node.incarnation.to_string(),
        "leaving": node.leaving,
        "disk_full": node.disk_full,
        "disk_problem": (!node.disk_problem.is_empty()).then_some(&node.disk_problem),
        "disk_remedy": (!node.disk_remedy.is_empty()).then_some(&node.disk_remedy),
    })
}

/// All of it as JSON.
pub fn json(shown: &ShowResponse) -> Value {
    json!({
        "cluster": shown.cluster,
        "health": match health(shown) {
            Health::Good => "good",
            Health::Degraded => "degraded",
            Health::Bad => "bad",
        },
        "text": words(shown),
        "leader": (shown.leader != 0).then_some(shown.leader),
        "term": shown.term,
        "view": ViewNumber(shown.view).counter(),
        "restart": shown.restart,
        "catalog": shown.catalog,
        "tables": shown.tables,
        "replicas": shown.replicas,
        "version": shown.version,
        "console": shown.console,
        "trouble": (!shown.trouble.is_empty()).then_some(&shown.trouble),
        "system_restart": shown.system_restart.as_ref().map(|restart| json!({
            "at_ms": restart.at_ms,
            "restart": restart.restart,
            "epoch": restart.epoch,
            "text": restart.text,
        })),
        "nodes": shown.nodes.iter().map(node_json).collect::<Value>(),
    })
}

/// How the cluster is, in a sentence.
pub fn words(shown: &ShowResponse) -> String {
    if !is_informed(shown) {
        let why = match empty_one(shown) {
            None => "no data node has reported to the queried management node".into(),
            Some(node) => {
                let others = shown.nodes.iter().filter(|other| {
                    other.kind() == NodeKind::Management && other.id != node.id && !is_good(other)
                });
                let others = Some(states(others)).filter(|others| !others.is_empty());
                let others = others.map(|others| format!(": {others}")).unwrap_or_default();
                format!(
                    "{} has an empty directory and is waiting for all other management nodes{others}",
                    node.name
                )
            }
        };
        return format!("cluster state is not known yet: {why}");
    }
    let up = data_nodes(shown).filter(|node| node.state() == NodeState::Up).count();
    let missing = shown.nodes.iter().filter(|node| !is_good(node));
    let mut missing = states(missing);
    if have_forgotten(shown) {
        missing += ". Restore the directories of the empty nodes; or, if they are permanently lost, stop \
         all management nodes, empty the remaining directories, start the nodes again, and run \
         `twofold mgm rebuild`";
    }
    let how = match health(shown) {
        Health::Good => HEALTHY,
        Health::Degraded if shown.leader == 0 => "cluster is serving without failover (no management leader)",
        Health::Degraded => "cluster is degraded",
        Health::Bad => "cluster is unavailable",
    };
    let missing = if missing.is_empty() { missing } else { format!("; {missing}") };
    let full: Vec<&str> = data_nodes(shown).filter(|node| node.disk_full).map(|node| &*node.name).collect();
    let full = match full.is_empty() {
        true => String::new(),
        false => format!("; disk tables refuse inserts for lack of disk space on {}", full.join(", ")),
    };
    let disks: String = bad_disks(shown).map(|node| format!("; {} has a disk problem", node.name)).collect();
    format!("{how}: {up} of {} data nodes are up{disks}{full}{missing}", data_nodes(shown).count())
}

/// How the cluster is, in a line or two.
pub fn status(shown: &ShowResponse) -> String {
    format!("{}{}\n", headline(shown), words(shown))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u32, name: &str, kind: NodeKind, state: NodeState, group: Option<u32>) -> Node {
        let workers = if kind == NodeKind::Data && state == NodeState::Up { 2 } else { 0 };
        Node {
            id,
            name: name.into(),
            kind: kind.into(),
            state: state.into(),
            group,
            host: "127.0.0.1".into(),
            port: 2000 + id,
            workers,
            age_ms: None,
            incarnation: 0,
            leaving: false,
            new_group: false,
            disk_full: false,
            disk_problem: String::new(),
            disk_remedy: String::new(),
        }
    }

    fn shown() -> ShowResponse {
        ShowResponse {
            cluster: "local".into(),
            node: 1,
            leader: 1,
            leader_address: "127.0.0.1:1186".into(),
            term: 3,
            view: 7,
            restart: 1,
            catalog: 4,
            tables: 2,
            replicas: 2,
            version: "0.1.0".into(),
            nodes: vec![
                node(1, "mgm1", NodeKind::Management, NodeState::Up, None),
                node(11, "data1", NodeKind::Data, NodeState::Up, Some(0)),
                node(12, "data2", NodeKind::Data, NodeState::Up, Some(0)),
                node(21, "api1", NodeKind::Api, NodeState::Up, None),
            ],
            trouble: String::new(),
            system_restart: None,
            console: "http://127.0.0.1:1188/".into(),
        }
    }

    #[test]
    fn the_table_is_aligned() {
        let mut shown = shown();
        shown.nodes[2].state = NodeState::Syncing.into();
        shown.nodes[1].leaving = true;
        let expected = "\
cluster 'local': view 7, 2 replicas, 2 tables; mgm1 is leader in term 3; version 0.1.0

NODE   ID  KIND        GROUP  STATE        ADDRESS         WORKERS
mgm1   1   management  -      leader       127.0.0.1:2001  -
data1  11  data        0      up, leaving  127.0.0.1:2011  2
data2  12  data        0      syncing      127.0.0.1:2012  2
api1   21  api         -      up           127.0.0.1:2021  -

web console: http://127.0.0.1:1188/
";
        assert_eq!(table(&shown), expected);
    }

    #[test]
    fn health_is_that_of_the_worst_group() {
        let mut shown = shown();
        assert_eq!(health(&shown), Health::Good);
        assert!(status(&shown).ends_with("\ncluster is healthy: 2 of 2 data nodes are up\n"));
        shown.nodes[2].state = NodeState::Silent.into();
        assert_eq!(health(&shown), Health::Degraded);
        assert!(status(&shown).ends_with("cluster is degraded: 1 of 2 data nodes are up; data2 is silent\n"));
        shown.nodes[1].state = NodeState::Down.into();
        assert_eq!(health(&shown), Health::Bad);
    }

    #[test]
    fn a_full_disk_degrades_the_cluster() {
        let mut shown = shown();
        shown.nodes[2].disk_full = true;
        assert_eq!(health(&shown), Health::Degraded);
        assert!(words(&shown).ends_with("up; disk tables refuse inserts for lack of disk space on data2"));
        assert!(table(&shown).contains("up, disk full"));
        assert_eq!(json(&shown)["nodes"][2]["disk_full"], true);
    }

    #[test]
    fn a_failed_disk_is_named_with_its_remedy() {
        let mut shown = shown();
        shown.nodes[2].disk_problem = "the disk of data2 has failed".into();
        shown.nodes[2].disk_remedy = "Repair it.".into();
        assert_eq!(health(&shown), Health::Degraded);
        for text in [status(&shown), table(&shown)] {
            assert!(text.contains("\nthe disk of data2 has failed. Repair it.\n"), "{text}");
        }
        assert!(words(&shown).ends_with("up; data2 has a disk problem"));
        assert!(table(&shown).contains("up, disk problem"));
        assert_eq!(json(&shown)["nodes"][2]["disk_remedy"], "Repair it.");
    }

    #[test]
    fn removed_and_new_groups_are_not_needed() {
        let mut shown = shown();
        shown.nodes.iter_mut().for_each(|node| node.group = node.group.and(Some(2)));
        assert_eq!(health(&shown), Health::Good);
        shown
            .nodes
            .push(Node { new_group: true, ..node(13, "data3", NodeKind::Data, NodeState::Down, Some(3)) });
        assert_eq!(health(&shown), Health::Degraded);
    }

    #[test]
    fn a_cluster_without_a_leader_serves_on() {
        let mut shown = ShowResponse { leader: 0, ..shown() };
        shown.nodes[0].state = NodeState::Follower.into();
        assert_eq!(health(&shown), Health::Degraded);
        let expected = "cluster is serving without failover (no management leader): 2 of 2 data nodes are up";
        assert_eq!(words(&shown), expected);
        assert!(status(&shown).contains("no leader"));
        shown.nodes[1].state = NodeState::Down.into();
        shown.nodes[2].state = NodeState::Down.into();
        shown.nodes[1].age_ms = Some(7);
        assert!(health(&shown) == Health::Bad && words(&shown).starts_with("cluster is unavailable: 0 of 2"));
    }

    #[test]
    fn who_has_heard_nobody_does_not_call_them_down() {
        let mut shown = shown();
        for place in [1, 2] {
            shown.nodes[place].state = NodeState::Down.into();
        }
        assert!(health(&shown) == Health::Bad && words(&shown).starts_with("cluster state is not known yet"));
        shown.trouble = "group 0 does not serve".into();
        assert!(words(&shown).contains("data1 is down"));
    }

    #[test]
    fn most_management_nodes_may_have_lost_their_directories() {
        let mut shown = ShowResponse { leader: 0, ..shown() };
        shown.nodes[0].state = NodeState::Follower.into();
        shown.nodes.insert(1, node(2, "mgm2", NodeKind::Management, NodeState::Empty, None));
        assert!(!words(&shown).contains("mgm rebuild"), "one of two may yet be told");
        shown.nodes.insert(2, node(3, "mgm3", NodeKind::Management, NodeState::Empty, None));
        let said = words(&shown);
        assert!(said.contains("2 of 2 data nodes are up; mgm2 is empty, mgm3 is empty. Restore"), "{said}");
        assert!(said.ends_with("`twofold mgm rebuild`") && health(&shown) == Health::Degraded, "{said}");
        shown.nodes[0].state = NodeState::Down.into();
        assert!(!words(&shown).contains("mgm rebuild"), "it may know all");
        shown.node = 2;
        let said = "cluster state is not known yet: mgm2 has an empty directory and is waiting for all other management nodes: mgm1 is \
                    down, mgm3 is empty";
        assert_eq!(words(&shown), said);
    }

    #[test]
    fn api_nodes_count() {
        let mut shown = shown();
        shown.nodes.push(node(22, "api2", NodeKind::Api, NodeState::Down, None));
        assert_eq!(health(&shown), Health::Degraded);
        assert!(status(&shown).ends_with("2 of 2 data nodes are up; api2 is down\n"), "{}", status(&shown));
        shown.nodes[3].state = NodeState::Down.into();
        assert_eq!(health(&shown), Health::Bad);
    }

    #[test]
    fn a_system_restart_is_told_for_all_of_the_run() {
        let text = "restart 3: the cluster went back".to_string();
        let restart = SystemRestart { at_ms: 1_792_000_000_123, restart: 3, epoch: "2.7".into(), text };
        let shown = ShowResponse { system_restart: Some(restart), tables: 1, ..shown() };
        let line = "restart 3: the cluster went back (2026-10-14T17:46:40Z)";
        assert_eq!(table(&shown).lines().nth(1), Some(line));
        assert_eq!(status(&shown).lines().nth(1), Some(line));
        assert!(status(&shown).starts_with("cluster 'local': view 7, 2 replicas, 1 table; "));
        assert_eq!(health(&shown), Health::Good, "it serves");
        assert_eq!(json(&shown)["system_restart"]["at_ms"], 1_792_000_000_123u64);
    }

    #[test]
    fn what_keeps_the_leader_from_deciding_comes_first() {
        let shown = ShowResponse { trouble: "TF-5006: lost".into(), ..shown() };
        assert_eq!(table(&shown).lines().nth(1), Some("TF-5006: lost"));
        assert!(status(&shown).contains("\nTF-5006: lost\n") && health(&shown) == Health::Bad);
        assert_eq!(json(&shown)["trouble"], "TF-5006: lost");
    }

    #[test]
    fn json_has_all_nodes() {
        let value = json(&shown());
        assert_eq!(value["nodes"].as_array().unwrap().len(), 4);
        assert_eq!((&value["leader"], &value["nodes"][1]["state"]), (&json!(1), &json!("up")));
        assert_eq!(value["health"], "good");
    }
}

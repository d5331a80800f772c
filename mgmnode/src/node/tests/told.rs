//! What people are told: system restarts, groups that wait, nodes that have ended, and nothing twice.

use twofold_proto::{
    ids::{Epoch, NodeId, ViewNumber, WorkerId},
    message::{GoneOrd, Kind},
};

use super::{
    super::{AdminCommand, AdminReply},
    Driver, life, newest, running,
};
use crate::{
    notice::Notice,
    register::SystemRestart,
    status::{NodeState, Status},
};

/// What is on disk.
const EPOCH: Epoch = Epoch::new(1, 70);

fn status(driver: &mut Driver, id: u16) -> Status {
    match driver.ask(id, AdminCommand::Status) {
        AdminReply::Status(status) => *status,
        other => panic!("{other:?}"),
    }
}

fn state(status: &Status, name: &str) -> (NodeState, bool) {
    let node = status.nodes.iter().find(|node| node.name == name).unwrap();
    (node.state, node.leaving)
}

/// Ends a data node, and has its angel say so.
fn end(driver: &mut Driver, process: usize, name: &str) {
    driver.end(process);
    let angel = driver.probe(life(&format!("{}z", &name[..2])), WorkerId(0), "local", [1]);
    driver.send(angel, Kind::GoneOrd, &GoneOrd { life: life(name), how: String::new() });
}

#[test]
fn a_system_restart_is_told_with_its_time_for_good() {
    let (mut driver, config, [a, b]) = running(1);
    driver.tell_time(1, 1_000_000);
    driver.run(3000);
    assert_eq!(status(&mut driver, 1).system_restart, None, "a first start is none");
    driver.end(a);
    driver.end(b);
    let nodes = ["11b", "12b"].map(|name| driver.data_node_with(life(name), 1, EPOCH));
    driver.until("the cluster restarts", |driver| {
        driver.probe_ref(nodes[0]).view().is_some_and(|view| view.number == ViewNumber(3))
    });
    assert_eq!(newest(&driver, nodes[0]), "3 r2: 11b=up 12b=up back to 1.70");
    let restart = status(&mut driver, 1).system_restart.unwrap();
    assert_eq!(restart, SystemRestart { at_ms: restart.at_ms, restart: 2, epoch: Some(EPOCH) });
    assert!((1_003_000..1_010_000).contains(&restart.at_ms), "{restart:?}");
    let told = |driver: &Driver| {
        driver.logged().filter(|text| text.contains("the cluster went back to epoch 1.70")).count()
    };
    assert_eq!(told(&driver), 1);
    // It is in the register, and no news when that is read again.
    driver.kill(1);
    let before = driver.notices.len();
    driver.start(&config, NodeId(1));
    driver.until("a leader", |driver| driver.leader().is_some());
    driver.run(1000);
    assert_eq!(status(&mut driver, 1).system_restart, Some(restart));
    let news: Vec<&Notice> = driver.notices[before..].iter().map(|(_, notice)| notice).collect();
    let recalled = |notice: &Notice| matches!(notice, Notice::Recalled { view, .. } if view.restart == 2);
    assert_eq!(news.iter().filter(|notice| recalled(notice)).count(), 1, "{news:?}");
    let others = news.iter().filter(|notice| !recalled(notice));
    let leads = |notice: &&Notice| match notice {
        Notice::Leader { .. } => true,
        Notice::Logged(entry) => entry.event.text.starts_with("mgm1 is the management leader"),
        _ => false,
    };
    assert!(others.into_iter().all(leads), "{news:?}");
}

#[test]
fn a_voter_that_lost_its_disk_is_told_no_old_news() {
    let (mut driver, config, _) = running(3);
    driver.run(500);
    driver.kill(3);
    driver.stored.remove(&NodeId(3));
    let before = driver.notices.len();
    driver.start(&config, NodeId(3));
    driver.until("it has caught up", |driver| driver.node(3).register().view().number == ViewNumber(1));
    driver.run(500);
    let views = driver.notices[before..].iter().filter(|(_, notice)| matches!(notice, Notice::Logged(_)));
    assert_eq!(views.count(), 0, "{:?}", &driver.notices[before..]);
}

#[test]
fn who_was_forced_to_stop_is_down_and_its_buddy_says_for_whom_it_waits() {
    let (mut driver, _, [a, b]) = running(1);
    [a, b].iter().for_each(|&process| driver.probe_mut(process).owns_disk = true);
    driver.until("the disks are theirs", |driver| newest(driver, a) == "2 r1: 11a=up 12a=up");
    end(&mut driver, b, "12a");
    driver.until("node 12 is dropped", |driver| newest(driver, a) == "3 r1: 11a=up");
    let stop = AdminCommand::Stop { node: NodeId(11), restart: false, force: true };
    assert_eq!(driver.ask(1, stop), AdminReply::Done);
    driver.run(20);
    let text = driver.probe_ref(a).stop().unwrap().error.text;
    assert!(text.contains("forced") && !text.contains("force it"), "{text}");
    driver.probe_mut(a).report.as_mut().unwrap().leaving = Some("asked to stop".into());
    driver.run(100);
    assert_eq!(state(&status(&mut driver, 1), "data1"), (NodeState::Up, true));
    end(&mut driver, a, "11a");
    driver.run(5000);
    let told = status(&mut driver, 1);
    assert_eq!(state(&told, "data1"), (NodeState::Down, false));
    let trouble = told.trouble.unwrap();
    assert!(
        trouble.starts_with(
            "group 0 is unavailable: data1 (11), which was the last up in the group, has exited"
        ),
        "{trouble}"
    );
    assert!(trouble.contains("start data1 (11) to recover the cluster from disk"), "{trouble}");
    // The other one has nothing to begin with.
    let waiting = driver.data_node(life("12b"), [1]);
    driver.run(5000);
    let told = status(&mut driver, 1);
    assert_eq!(state(&told, "data2"), (NodeState::Starting, false));
    let trouble = told.trouble.unwrap();
    assert!(trouble.ends_with("Until then data2 (12) can only wait"), "{trouble}");
    let told: Vec<&str> = driver.logged().filter(|text| text.contains("is unavailable")).collect();
    assert!(told.len() == 2 && told[1] == trouble, "once for each thing to be done: {told:#?}");
    // Nor does it help that the other one comes back without what it had.
    let lost = driver.data_node_with(life("11b"), 9, EPOCH);
    driver.run(20_000);
    let trouble = status(&mut driver, 1).trouble.unwrap();
    assert!(trouble.contains("restarted without the cluster's data"), "{trouble}");
    driver.end(lost);
    driver.data_node_with(life("11c"), 1, EPOCH);
    driver.until("the cluster restarts", |driver| newest(driver, waiting).contains("r2: 11c=up 12b="));
    driver.run(1000);
    assert_eq!(status(&mut driver, 1).trouble, None);
}

#[test]
fn a_group_that_only_hangs_is_told_to_be_let_go_on() {
    let (mut driver, _, [a, b]) = running(1);
    driver.run(1000);
    for process in [a, b] {
        driver.probe_mut(process).report = None;
    }
    driver.run(2000);
    let told = status(&mut driver, 1);
    assert_eq!(state(&told, "data1"), (NodeState::Silent, false));
    let trouble = told.trouble.unwrap();
    assert!(trouble.contains("no heartbeat from data1 (11) and data2 (12)"), "{trouble}");
    assert!(trouble.contains("resumes when it recovers"), "{trouble}");
}

#[test]
fn who_hangs_is_silent_though_it_is_connected() {
    let (mut driver, _, _) = running(3);
    driver.probe(life("21a"), WorkerId(0), "local", [1, 2]);
    driver.run(500);
    let leader = driver.leader().unwrap();
    assert_eq!(state(&status(&mut driver, leader), "api1"), (NodeState::Up, false));
    let follower = leader % 3 + 1;
    driver.paused.extend([NodeId(21), NodeId(follower)]);
    let since = driver.now;
    let told = status(&mut driver, leader);
    assert!(driver.now.since(since).as_millis() < 1100, "nobody is kept waiting");
    let since = driver.now;
    assert_eq!(driver.ask(leader, AdminCommand::Leader), AdminReply::Leader(Some(NodeId(leader))));
    assert_eq!(driver.now, since, "who leads is known without asking anybody");
    assert_eq!(state(&told, "api1"), (NodeState::Silent, false));
    assert_eq!(state(&told, &format!("mgm{follower}")), (NodeState::Silent, false));
    assert_eq!(state(&told, "data1"), (NodeState::Up, false));
    driver.paused.clear();
    let told = status(&mut driver, leader);
    assert_eq!(state(&told, "api1"), (NodeState::Up, false));
    assert_eq!(state(&told, &format!("mgm{follower}")), (NodeState::Follower, false));
}

#[test]
fn who_has_lost_its_directory_is_empty_until_it_knows_again() {
    let (mut driver, config, _) = running(3);
    driver.run(500);
    for id in [2, 3] {
        driver.kill(id);
        driver.stored.remove(&NodeId(id));
    }
    for id in [2, 3] {
        driver.start(&config, NodeId(id));
    }
    driver.run(3000);
    for id in 1..=3 {
        let told = status(&mut driver, id);
        let states = ["mgm1", "mgm2", "mgm3"].map(|name| state(&told, name).0);
        assert_eq!(states, [NodeState::Follower, NodeState::Empty, NodeState::Empty], "{id}");
        assert_eq!(told.leader, None);
    }
    // One that is lost is made good by the others.
    let (mut driver, config, _) = running(3);
    driver.run(500);
    driver.kill(3);
    driver.stored.remove(&NodeId(3));
    driver.start(&config, NodeId(3));
    driver.until("it knows", |driver| driver.node(3).votes());
    for id in 1..=3 {
        assert_eq!(state(&status(&mut driver, id), "mgm3").0, NodeState::Follower, "{id}");
    }
}

#[test]
fn one_that_was_never_heard_is_down() {
    let (mut driver, config, [a, b]) = running(1);
    driver.run(500);
    driver.kill(1);
    driver.end(a);
    driver.end(b);
    driver.start(&config, NodeId(1));
    driver.run(5000);
    assert_eq!(state(&status(&mut driver, 1), "data1"), (NodeState::Down, false));
}

//! Settings that are changed while the cluster runs, and what the cluster's log says of that and of all else.

use twofold_proto::view::Leases;

use super::*;
use crate::events::Entry;

fn set(
    driver: &mut Driver,
    id: u16,
    key: &str,
    value: impl Into<Option<&'static str>>,
) -> Result<String, String> {
    match driver.ask(id, AdminCommand::Set { key: key.into(), value: value.into().map(String::from) }) {
        AdminReply::Text(text) => Ok(text),
        AdminReply::Refused(error) => Err(error.to_string()),
        other => panic!("{other:?}"),
    }
}

fn log(driver: &mut Driver, id: u16) -> Vec<Entry> {
    match driver.ask(id, AdminCommand::Log { after_ms: 0, most: usize::MAX }) {
        AdminReply::Log(entries) => entries,
        other => panic!("{other:?}"),
    }
}

fn texts(driver: &mut Driver) -> Vec<String> {
    log(driver, 1).into_iter().map(|entry| entry.event.text).collect()
}

fn config_of(driver: &mut Driver, id: u16) -> String {
    match driver.ask(id, AdminCommand::Config) {
        AdminReply::Text(text) => text,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_setting_holds_whatever_files_say() {
    let (mut driver, config, [a, _]) = running(3);
    let leader = driver.leader().unwrap();
    let follower = leader % 3 + 1;
    let refused = set(&mut driver, follower, "flush_ms", "7").unwrap_err();
    assert!(refused.starts_with("TF-5003: send the request to the management leader, node "), "{refused}");
    assert_eq!(set(&mut driver, leader, "flush_ms", "7"), Ok("flush_ms changed from 100 to 7".into()));
    assert_eq!(set(&mut driver, leader, "flush_ms", "7"), Ok("flush_ms is 7 (unchanged)".into()));
    let refused = set(&mut driver, leader, "flush", "7").unwrap_err();
    assert!(refused.starts_with("TF-5009: unknown setting `flush`; "), "{refused}");
    driver.run(4000);
    let told = driver.probe_ref(a).config().unwrap();
    assert_eq!(told, ClusterConfig { flush_ms: 7, version: told.version, ..config.clone() });
    for id in 1..=3 {
        driver.kill(id);
    }
    let other = ClusterConfig { flush_ms: 9, epoch_ms: 30, ..config };
    for id in 1..=3 {
        driver.start(&other, NodeId(id));
    }
    driver.until("a leader", |driver| driver.leader().is_some());
    driver.run(4000);
    let told = driver.probe_ref(a).config().unwrap();
    assert_eq!((told.flush_ms, told.epoch_ms), (7, 30));
    let said = Notice::FileDiffers("flush_ms is 7, not 9".into());
    for id in 1..=3 {
        assert!(driver.notices.contains(&(NodeId(id), said.clone())), "{:#?}", driver.notices);
        let shown = config_of(&mut driver, id);
        let line = |key: &str| shown.lines().find(|line| line.starts_with(key)).unwrap().to_string();
        let source = format!("# set by `twofold config set`; the twofold.toml of mgm{id} has 9");
        assert!(line("flush_ms = 7 ").ends_with(&source), "{shown}");
        assert!(line("epoch_ms = 30 ").ends_with("# twofold.toml"), "{shown}");
        assert!(line("lease_ms = 250 ").ends_with("# default"), "{shown}");
    }
    let leader = driver.leader().unwrap();
    assert_eq!(set(&mut driver, leader, "flush_ms", None), Ok("flush_ms changed from 7 to 9".into()));
    assert_eq!(set(&mut driver, leader, "lease_ms", None), Ok("lease_ms is 250 (unchanged)".into()));
    driver.run(1000);
    assert_eq!(driver.probe_ref(a).config().unwrap().flush_ms, 9);
    let shown = config_of(&mut driver, leader);
    let line = shown.lines().find(|line| line.starts_with("flush_ms = 9 ")).unwrap();
    assert!(line.ends_with("# twofold.toml"), "{shown}");
    assert!(texts(&mut driver).iter().any(|text| text.contains("`twofold config unset`")));
}

#[test]
fn a_setting_that_files_cannot_have_beside_others_stays_set() {
    let (mut driver, _, _) = running(1);
    set(&mut driver, 1, "failure_ms", "900").unwrap();
    set(&mut driver, 1, "lease_ms", "700").unwrap();
    let refused = set(&mut driver, 1, "failure_ms", None).unwrap_err();
    assert!(refused.contains("it must be at least lease_ms = 700"), "{refused}");
}

#[test]
fn nobody_sets_anything_without_a_majority() {
    let (mut driver, _, _) = running(3);
    driver.kill(2);
    driver.kill(3);
    driver.run(3000);
    let refused = set(&mut driver, 1, "flush_ms", "7").unwrap_err();
    assert!(refused.starts_with("TF-5003: no management leader is known; "), "{refused}");
}

#[test]
fn leases_change_in_steps_that_all_members_know() {
    let (mut driver, _, [a, b]) = running(1);
    set(&mut driver, 1, "lease_ms", "400").unwrap();
    let leases = |driver: &Driver| driver.probe_ref(a).view().unwrap().leases;
    let between = Leases { held_ms: 250, feared_ms: 400 };
    driver.until("the first step", |driver| leases(driver) == between);
    // One member does not hear of it.
    driver.probe_mut(b).is_good = false;
    let since = driver.now;
    driver.run(2000);
    assert_eq!(leases(&driver), between);
    driver.probe_mut(b).is_good = true;
    let again = driver.now;
    driver.until("the second step", |driver| leases(driver) == Leases::of(400));
    let waited = driver.now.since(again).as_millis();
    assert!((400..600).contains(&waited), "{waited} ms, {since:?}");
    driver.run(1000);
    assert!(texts(&mut driver).iter().any(|text| text.ends_with("lease duration is now 400 ms")));
}

#[test]
fn management_nodes_that_come_and_go_are_logged() {
    let (mut driver, config, _) = running(3);
    driver.run(500);
    driver.kill(1);
    driver.until("another leader", |driver| driver.leader().is_some());
    driver.run(500);
    driver.start(&config, NodeId(1));
    driver.run(1000);
    let said: Vec<String> = log(&mut driver, 1).into_iter().map(|entry| entry.event.text).collect();
    let of_1: Vec<&String> = said.iter().filter(|text| text.starts_with("mgm1 ")).collect();
    let [.., gone, joined] = &of_1[..] else { panic!("{said:#?}") };
    assert!(gone.starts_with("mgm1 is gone") && *joined == "mgm1 has joined", "{said:#?}");
}

#[test]
fn who_is_gone_is_logged_once_whoever_leads() {
    let (mut driver, _, _) = running(5);
    driver.run(500);
    let first = driver.leader().unwrap();
    let gone = first % 5 + 1;
    driver.kill(gone);
    driver.run(1000);
    driver.kill(first);
    driver.until("another leader", |driver| driver.leader().is_some());
    driver.run(1000);
    let leader = driver.leader().unwrap();
    let said: Vec<String> = log(&mut driver, leader).into_iter().map(|entry| entry.event.text).collect();
    for node in [gone, first] {
        let text = format!("mgm{node} is gone");
        assert_eq!(said.iter().filter(|said| said.starts_with(&text)).count(), 1, "{text}: {said:#?}");
    }
}

#[test]
fn a_cluster_keeps_its_name() {
    let (driver, config, _) = running(1);
    let other = ClusterConfig { name: "other".into(), ..config };
    let stored = &driver.stored[&NodeId(1)];
    let refused = ManagementNode::new(other, NodeId(1), Incarnation(9), stored).unwrap_err();
    assert_eq!(refused.code, ErrorCode::BadConfig);
    assert!(
        refused.text.contains("name = \"other\"") && refused.text.contains("cluster 'local'"),
        "{refused}"
    );
}

#[test]
fn the_log_says_why_and_survives() {
    let (mut driver, config, [a, b]) = running(3);
    driver.tell_time(1, 5000);
    driver.run(1000);
    // Nothing is said of its end: it is only silent.
    driver.end(b);
    driver.until("it is dropped", |driver| newest(driver, a) == "2 r1: 11a=up");
    let back = driver.data_node(life("12b"), 1..=3);
    driver.until("it is back", |driver| newest(driver, a).ends_with("11a=up 12b=up"));
    driver.run(500);
    let angel = driver.probe(life("11z"), WorkerId(0), "local", 1..=3);
    driver.end(a);
    driver.send(
        angel,
        Kind::GoneOrd,
        &GoneOrd { life: life("11a"), how: "it was killed by signal 9".into() },
    );
    driver.until("the other is dropped", |driver| newest(driver, back).ends_with(": 12b=up"));
    driver.run(500);
    let entries = log(&mut driver, 1);
    assert!(entries.iter().any(|entry| entry.at_ms > 5000) && entries.is_sorted_by_key(|entry| entry.at_ms));
    let said = texts(&mut driver);
    for text in [
        "mgm1 is the management leader in term 1",
        "cluster 'local' was initialized from the twofold.toml of mgm1",
        "view 1: data1 is up",
        "view 3: data2 has joined and is copying missing data",
        "data2 is up and serves its partitions again",
        "data1 was dropped: it was killed by signal 9; its partitions are taken over by data2",
    ] {
        assert!(said.iter().any(|said| said.ends_with(text)), "not said: {text}: {said:#?}");
    }
    let silence = said.iter().find(|text| text.starts_with("view 2: data2 was dropped: no heartbeat for 5"));
    let silence = silence.unwrap_or_else(|| panic!("{said:#?}"));
    assert!(
        silence.ends_with(" ms; confirmed by data1; its partitions are taken over by data1"),
        "{silence}"
    );
    for id in 1..=3 {
        assert_eq!(log(&mut driver, id), entries);
        driver.kill(id);
    }
    for id in 1..=3 {
        driver.start(&config, NodeId(id));
    }
    driver.until("a leader", |driver| driver.leader().is_some());
    driver.run(500);
    assert_eq!(log(&mut driver, 3)[..entries.len()], entries);
}

//! What the status and the cluster log say about failed and hung disks.

use twofold_proto::{
    ids::{Epoch, NodeId},
    message::{DiskRep, Kind},
    time::Duration,
};

use super::{
    super::{AdminCommand, AdminReply},
    Driver, life, running,
};
use crate::status::DiskProblem;

fn working() -> DiskRep {
    DiskRep { flushed: Epoch(50), ..DiskRep::default() }
}

/// Sends a report, and returns what the status then says about data1.
fn after(driver: &mut Driver, process: usize, disk: &DiskRep) -> Option<DiskProblem> {
    driver.send(process, Kind::DiskRep, disk);
    driver.run(50);
    let AdminReply::Status(status) = driver.ask(1, AdminCommand::Status) else { panic!("no status") };
    status.nodes.into_iter().find(|node| node.id == NodeId(11)).unwrap().disk
}

#[test]
fn the_remedy_for_a_failed_disk_depends_on_the_buddies() {
    let (mut driver, _, [a, b]) = running(1);
    let failed = DiskRep { failure: Some("redo-1: No space left on device".into()), ..working() };
    let DiskProblem { text, remedy } = after(&mut driver, a, &failed).unwrap();
    assert_eq!(text, "the disk of data1 has failed: redo-1: No space left on device");
    assert!(remedy.contains("rejoins by itself"), "{remedy}");
    driver.end(b);
    driver.run(2000);
    let remedy = after(&mut driver, a, &failed).unwrap().remedy;
    assert!(remedy.contains("until data2 runs and has taken over"), "{remedy}");
    // It has not finished loading, so no buddy can copy from it.
    let remedy = after(&mut driver, a, &DiskRep { flushed: Epoch(0), ..failed }).unwrap().remedy;
    assert!(remedy.contains("`twofold node restart data1 --force`") && !remedy.contains("data2"), "{remedy}");
    assert_eq!(driver.logged().filter(|entry| *entry == text).count(), 1);
}

#[test]
fn a_problem_is_shown_until_the_disk_has_worked_again() {
    let (mut driver, _, [a, _]) = running(1);
    let waiting = |millis| DiskRep { wait: Duration::from_millis(millis), ..working() };
    assert_eq!(after(&mut driver, a, &waiting(1999)), None);
    let text = after(&mut driver, a, &waiting(2500)).unwrap().text;
    assert_eq!(text, "the disk of data1 hangs: it completed no flush for 2 s");
    assert_eq!(after(&mut driver, a, &working()).unwrap().text, text, "it has flushed nothing more");
    driver.end(a);
    let next = driver.data_node(life("11b"), [1]);
    driver.run(2000);
    assert_eq!(after(&mut driver, next, &DiskRep::default()).unwrap().text, text);
    assert_eq!(after(&mut driver, next, &DiskRep { flushed: Epoch(51), ..working() }), None);
}

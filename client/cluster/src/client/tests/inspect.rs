//! What workers are asked for people.

use twofold_proto::{
    catalog::disk_table::DiskTableReport,
    message::{FragmentReport, InspectConf, InspectReq, Report, Subject},
};

use super::*;
use crate::request::Inspected;

const FRAGMENTS: Subject = Subject::Fragments(PartitionId(0));

/// The question that has arrived at a node.
fn asked(net: &mut Net, node: u16) -> InspectReq {
    control(&net.one(node, Kind::InspectReq)).unwrap()
}

/// A node tells of a partition, and what is left to ask.
fn tells(net: &mut Net, node: u16, request: u32, partition: u16, rest: Option<Subject>) {
    let fragment = FragmentReport { partition: PartitionId(partition), ..FragmentReport::default() };
    let report = Report { fragments: vec![fragment], ..Report::default() };
    net.tell(worker(node), Kind::InspectConf, |out| {
        put_control(out, &InspectConf { request, rest, report });
    });
}

fn inspected(net: &mut Net) -> Box<Inspected> {
    match net.answer() {
        Answer::Inspected(inspected) => inspected,
        other => panic!("{other:?}"),
    }
}

/// How many fragments each worker has told of.
fn told(inspected: &Inspected) -> Vec<Option<usize>> {
    let fragments = |report: &Option<Report>| report.as_ref().map(|report| report.fragments.len());
    inspected.reports.values().map(fragments).collect()
}

#[test]
fn workers_are_asked_until_they_have_told_all() {
    let mut net = Net::ready(1);
    net.submit(1, Request::Inspect(Some(FRAGMENTS)));
    let InspectReq { request, subject } = asked(&mut net, 11);
    assert_eq!((subject, asked(&mut net, 12).subject), (FRAGMENTS, FRAGMENTS));
    let rest = Subject::Fragments(PartitionId(3));
    tells(&mut net, 11, request, 1, Some(rest));
    assert_eq!(asked(&mut net, 11).subject, rest);
    tells(&mut net, 12, request, 1, None);
    assert_eq!(net.effects, []);
    tells(&mut net, 11, request, 3, None);
    let inspected = inspected(&mut net);
    assert_eq!(told(&inspected), [Some(2), Some(1)]);
    assert_eq!((inspected.own, &inspected.management[..]), (OWN.node, &[NodeId(1), NodeId(2)][..]));
    assert!(net.client.is_idle());
}

#[test]
fn disk_tables_are_inspected() {
    let mut net = Net::ready(1);
    net.submit(2, Request::Inspect(Some(Subject::DiskTables)));
    for node in [11, 12] {
        let answer = (
            asked(&mut net, node).request,
            DiskTableReport { hits: node.into(), ..Default::default() },
            Report::default().cold_rows,
        );
        net.tell(worker(node), Kind::DiskTablesConf, |out| put_control(out, &answer));
    }
    let reports = inspected(&mut net).reports.into_values();
    assert!(reports.map(|report| report.unwrap().disk_tables.unwrap().hits).eq([11, 12]));
}

#[test]
fn who_is_silent_is_left_out() {
    let mut net = Net::ready(1);
    net.submit(1, Request::Inspect(Some(FRAGMENTS)));
    let request = asked(&mut net, 11).request;
    tells(&mut net, 11, request, 1, None);
    tells(&mut net, 12, request, 2, Some(FRAGMENTS));
    net.pass(999);
    assert_eq!(net.effects, []);
    net.pass(1);
    assert_eq!(told(&inspected(&mut net)), [Some(1), None], "a part would be taken for all");
    tells(&mut net, 12, request, 2, None);
    assert_eq!(net.effects, [], "too late");
    let link = net.to(worker(12));
    net.disconnect(link);
    net.submit(2, Request::Inspect(Some(FRAGMENTS)));
    tells(&mut net, 11, request + 1, 1, None);
    assert_eq!(told(&inspected(&mut net)), [Some(1), None], "nobody waits for who cannot hear");
}

#[test]
fn what_the_client_knows_itself_is_answered_at_once() {
    let mut net = Net::new(setup());
    net.submit(1, Request::Inspect(None));
    assert_eq!(net.failure().error.code, ErrorCode::NotServing);
    net.make_ready(1);
    net.submit(2, Request::Inspect(None));
    assert_eq!(inspected(&mut net).view.members.len(), 2);
}

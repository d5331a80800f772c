//! Checks that the cluster survives the loss of an availability zone, that buddies have the same capacity, and
//! that combined nodes have primaries.

use std::collections::{BTreeMap, BTreeSet};

use twofold_grpc::management::{HomeStatus, topology_status::Group};
use twofold_proto::{
    config::{ClusterConfig, NodeKind},
    ids::NodeId,
};
use twofold_runtime::scrape;

use super::{Finding, cluster::Asked};

pub fn check(config: &ClusterConfig, groups: &[Group], all: &[Asked]) -> Vec<Finding> {
    let (mut zone_of, mut memory_of) = (BTreeMap::new(), BTreeMap::new());
    for (name, answer) in all.iter().filter_map(|asked| Some((&*asked.name, asked.answer.as_ref()?))) {
        let named = |name| scrape::figures(&answer.text).filter(move |figure| figure.name == name);
        zone_of.insert(name, named("twofold_zone_member").find_map(|figure| figure.of));
        let bytes: f64 = named("twofold_worker_data_memory_bytes").map(|figure| figure.value).sum();
        memory_of.extend((bytes > 0.0).then(|| (name, (bytes / f64::from(1 << 20)).round() as u64)));
    }
    let voters: Vec<_> =
        config.nodes().filter(|(_, kind, _)| *kind == NodeKind::Management).map(|(.., name)| name).collect();
    let mut findings = zones(&zone_of, groups, &voters);
    for group in groups {
        let sizes: BTreeSet<_> = group.nodes.values().filter_map(|name| memory_of.get(&**name)).collect();
        if let [least, .., most] = Vec::from_iter(sizes)[..] {
            findings.push(Finding::warning(
                "memory",
                format!("the nodes of group {} have between {least} and {most} MiB of data memory, but each must hold all its rows", group.id),
                "start them with the same --data-memory",
            ));
        }
    }
    findings
}

/// Reports each group whose combined nodes have no primaries to read.
pub fn homes(config: &ClusterConfig, homes: &HomeStatus) -> Vec<Finding> {
    let away = homes
        .groups
        .iter()
        .filter(|group| group.home.is_some_and(|home| !group.combined.contains_key(&home)));
    let finding = |id: &u32| {
        let name = twofold_mgmnode::status::name(config, NodeId(*id as u16));
        let text =
            format!("the combined node {name} is not the home of its group, so its reads are not direct");
        Finding::warning("groups", text, format!("run `twofold group home {name}`"))
    };
    away.filter_map(|group| group.combined.keys().min()).map(finding).collect()
}

/// `zone_of` has the nodes that have answered.
fn zones(zone_of: &BTreeMap<&str, Option<&str>>, groups: &[Group], voters: &[String]) -> Vec<Finding> {
    let zones: BTreeSet<&str> = zone_of.values().flatten().copied().collect();
    let unlabelled: Vec<&str> =
        zone_of.iter().filter(|(_, zone)| zone.is_none()).map(|(name, _)| *name).collect();
    let mut findings = Vec::new();
    if zones.is_empty() {
        return findings;
    }
    if !unlabelled.is_empty() {
        findings.push(Finding::warning(
            "zones",
            format!("no zone is set for {}", unlabelled.join(", ")),
            "start all nodes with --zone",
        ));
    }
    for &zone in &zones {
        let is_there = |name: &String| zone_of.get(&**name) == Some(&Some(zone));
        for group in groups.iter().filter(|group| group.nodes.values().all(is_there)) {
            let text = format!(
                "all replicas of node group {} are in zone {zone}, whose loss would lose data",
                group.id
            );
            findings.push(Finding::problem(
                "zones",
                text,
                "give each group a node in another zone; see `twofold replicas`",
            ));
        }
        if 2 * voters.iter().filter(|name| is_there(name)).count() >= voters.len() {
            let text = format!(
                "without zone {zone}, the management nodes would have no majority, and could not fail over"
            );
            findings.push(Finding::problem("zones", text, "spread the management nodes over three zones"));
        }
    }
    let mut needed = groups.iter().flat_map(|group| group.nodes.values()).chain(voters);
    if findings.is_empty() && needed.all(|name| zone_of.contains_key(&**name)) {
        findings.push(Finding::fine(
            "zones",
            format!("the cluster survives the loss of any of its {} zones", zones.len()),
        ));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_and_voters_must_span_zones() {
        let groups = [Group { nodes: [(11, "d1".into()), (12, "d2".into())].into(), ..Group::default() }];
        for (layout, expected) in [
            ("a b a b c", &["survives the loss of any of its 3 zones"][..]),
            ("a a a b c", &["group 0 are in zone a"]),
            ("a b a b b", &["without zone b"]),
            ("a - a b c", &["no zone is set for d2"]),
            ("- - - - -", &[]),
        ] {
            let labels = layout.split(' ').map(|zone| Some(zone).filter(|zone| *zone != "-"));
            let zone_of = ["d1", "d2", "m1", "m2", "m3"].into_iter().zip(labels).collect();
            let found = zones(&zone_of, &groups, &["m1", "m2", "m3"].map(String::from));
            assert_eq!(found.len(), expected.len(), "{layout}");
            assert!(
                found.iter().zip(expected).all(|(found, text)| found.measured.contains(text)),
                "{layout}"
            );
        }
    }
}

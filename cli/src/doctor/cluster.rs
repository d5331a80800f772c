//! Checks of the cluster as a whole.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use time::OffsetDateTime;
use twofold_grpc::{
    management::{Condition, ShowResponse},
    show::{self, Health},
};
use twofold_mgmnode::status;
use twofold_proto::{config::ClusterConfig, error::counted};
use twofold_runtime::scrape;

use crate::{
    client::Failure,
    connect::{credentials, is_local},
};

use super::Finding;

/// Clocks are told in whole seconds: a smaller difference is not seen for certain.
const CLOCK_DIFFERENCE_MAX: Duration = Duration::from_secs(1);
/// A certificate that ends within so many days should have been renewed by now, also if it is one of those that are good for 90.
const CERTIFICATE_DAYS_MIN: i64 = 14;

/// What the config describes.
pub fn config(config: &ClusterConfig) -> Finding {
    Finding::fine(
        "config",
        format!(
            "cluster '{}': {} management, {} data and {} API nodes, {}",
            config.name,
            config.management_nodes.len(),
            config.data_nodes.len(),
            config.api_nodes.len(),
            counted(config.replicas.into(), "replica")
        ),
    )
}

/// Whether all nodes serve. `is_seen`: some run on this machine.
pub fn state(shown: Option<&ShowResponse>, is_seen: bool) -> Finding {
    let Some(shown) = shown else {
        return match is_seen {
            true => Finding::warning(
                "cluster",
                "nodes are running on this machine, but no management node responds",
                "start the management nodes: without them the cluster cannot fail over",
            ),
            false => Finding::fine("cluster", "not running: no management node responds"),
        };
    };
    let change = match shown.nodes.iter().all(show::is_good) && shown.nodes.iter().any(|node| node.disk_full)
    {
        true => "enlarge the file system, remove unrelated files from it, or delete rows of disk tables",
        false => "check node states with `twofold show`, and read the log of any node that is down",
    };
    match show::health(shown) {
        Health::Good => Finding::fine("cluster", show::words(shown)),
        Health::Degraded => Finding::warning("cluster", show::words(shown), change),
        Health::Bad => {
            let change = if shown.trouble.is_empty() { change } else { &shown.trouble };
            Finding::problem("cluster", show::words(shown), change)
        }
    }
}

/// One finding for each disk that has failed or hangs.
pub fn disks(shown: &ShowResponse) -> impl Iterator<Item = Finding> {
    show::bad_disks(shown).map(|node| Finding::problem("disk", &node.disk_problem, &node.disk_remedy))
}

/// The conditions that the management node reports. The expiry of certificates has [its own check](certificates), which includes this command's.
pub fn conditions(found: Result<Vec<Condition>, Failure>) -> Vec<Finding> {
    let finding = |Condition { topic, text, remedy, .. }| Finding {
        check: topic.into(),
        ..Finding::warning("", text, remedy)
    };
    match found {
        Ok(found) => found
            .into_iter()
            .filter(|condition| condition.name != "TwofoldCertificateEndsSoon")
            .map(finding)
            .collect(),
        Err(Failure(text)) => {
            vec![Finding::warning("cluster", format!("cannot list the conditions: {text}"), "try again")]
        }
    }
}

/// What a node has answered, and between which times.
pub struct Asked {
    pub name: String,
    before: SystemTime,
    after: SystemTime,
    pub answer: Option<scrape::Answer>,
}

/// Asks all nodes for their metrics.
pub async fn ask(config: &ClusterConfig) -> Vec<Asked> {
    let mut all = Vec::new();
    for (_, name, address) in status::web_addresses(config) {
        let before = SystemTime::now();
        let answer = scrape::read(&address, &credentials()).await.ok();
        all.push(Asked { name, before, after: SystemTime::now(), answer });
    }
    all
}

/// Warns of nodes that other machines can use without credentials.
pub fn authentication(config: &ClusterConfig, all: &[Asked]) -> Option<Finding> {
    let is_open = |answer: &scrape::Answer| {
        scrape::figures(&answer.text)
            .any(|figure| figure.name == "twofold_auth_required" && figure.value == 0.0)
    };
    let nodes = status::web_addresses(config).zip(all);
    let open = nodes
        .filter(|((.., address), asked)| !is_local(address) && asked.answer.as_ref().is_some_and(is_open));
    let names: Vec<&str> = open.map(|(_, asked)| &*asked.name).collect();
    let text = format!(
        "SQL passwords do not protect backup, restore or `config set`: no credentials are required by {}",
        names.join(", ")
    );
    (!names.is_empty())
        .then(|| Finding::warning("security", text, "start all nodes with --tls or --secret-file"))
}

fn not_told_by(silent: &[&str]) -> String {
    if silent.is_empty() { String::new() } else { format!("; not reported by {}", silent.join(", ")) }
}

/// How far the clocks of the nodes are from this machine's, as far as that is certain.
pub fn clocks(all: &[Asked]) -> Finding {
    let (mut told, mut wrong, mut silent) = (0, Vec::new(), Vec::new());
    for Asked { name, before, after, answer } in all {
        let Some(clock) = answer.as_ref().and_then(|answer| answer.clock) else {
            silent.push(name.as_str());
            continue;
        };
        told += 1;
        if let Some(text) = difference(clock, *before, *after) {
            wrong.push(format!("{name} is {text}"));
        }
    }
    let (nodes, silent) = (counted(told, "node"), not_told_by(&silent));
    match wrong.is_empty() {
        true => Finding::fine("clocks", format!("{nodes} within 1 s of this machine's clock{silent}")),
        false => Finding::warning(
            "clocks",
            format!("{nodes} compared with this machine's clock: {}{silent}", wrong.join(", ")),
            "synchronize the clocks of all machines (chrony, systemd-timesyncd): timestamps and row \
             expiry depend on them",
        ),
    }
}

/// What is wrong with a clock that showed this second at some moment between two of ours.
fn difference(clock: SystemTime, before: SystemTime, after: SystemTime) -> Option<String> {
    let by = |time: Result<Duration, _>, side| {
        let time: Duration = time.ok().filter(|time| *time > CLOCK_DIFFERENCE_MAX)?;
        Some(format!("at least {:.0} s {side}", time.as_secs_f64()))
    };
    let ahead = by(clock.duration_since(after), "ahead");
    ahead.or_else(|| by(before.duration_since(clock + Duration::from_secs(1)), "behind"))
}

/// Whether all nodes, and this command, are of one version.
pub fn versions(all: &[Asked]) -> Finding {
    let mut told = BTreeMap::from([(env!("CARGO_PKG_VERSION"), vec!["this command"])]);
    let mut silent = Vec::new();
    for Asked { name, answer, .. } in all {
        match answer.as_ref().and_then(scrape::Answer::version) {
            Some(version) => told.entry(version).or_default().push(name),
            None => silent.push(name.as_str()),
        }
    }
    let each: Vec<String> =
        told.iter().map(|(version, names)| format!("{version}: {}", names.join(", "))).collect();
    let measured = each.join("; ") + &not_told_by(&silent);
    match told.len() {
        1 => Finding::fine("versions", measured),
        _ => Finding::warning(
            "versions",
            measured,
            "install the same version everywhere, then restart the nodes that run a different one \
             (`twofold node restart --rolling`)",
        ),
    }
}

/// One finding for each node that has read damaged rows of disk tables since it started.
pub fn row_files(all: &[Asked]) -> impl Iterator<Item = Finding> {
    all.iter().filter_map(|Asked { name, answer, .. }| {
        let text = &answer.as_ref()?.text;
        let total = |metric: &str| -> usize {
            scrape::figures(text)
                .filter(|figure| figure.name == metric)
                .map(|figure| figure.value as usize)
                .sum()
        };
        let damaged = total("twofold_disk_table_damaged_rows_total");
        let repaired = total("twofold_disk_table_repaired_rows_total");
        let reads = counted(damaged, "damaged read");
        let measured = format!("{name} has had {reads} of disk tables, {repaired} repaired from a buddy");
        let change =
            "check the node's log and its disk; restore rows that keep failing with TF-9002 from a backup";
        (damaged > 0).then(|| Finding::warning("disk", measured, change))
    })
}

/// Whether the certificates that are in use are good for a while, if there are any. `own`: until when that of this command is.
pub fn certificates(all: &[Asked], own: Option<OffsetDateTime>, now: OffsetDateTime) -> Option<Finding> {
    let mut ends: Vec<(OffsetDateTime, String)> =
        own.into_iter().map(|end| (end, "the client certificate".into())).collect();
    let mut silent = Vec::new();
    for Asked { name, answer, .. } in all {
        let Some(answer) = answer else {
            silent.push(name.as_str());
            continue;
        };
        let is_end =
            |figure: &scrape::Figure<'_>| figure.name == "twofold_certificate_expiry_timestamp_seconds";
        ends.extend(scrape::figures(&answer.text).filter(is_end).filter_map(|figure| {
            let end = OffsetDateTime::from_unix_timestamp(figure.value as i64).ok()?;
            Some((end, format!("{name}'s {}", figure.of.unwrap_or_default())))
        }));
    }
    ends.sort();
    let (first, silent) = (ends.first()?.0, not_told_by(&silent));
    let soon = now + time::Duration::days(CERTIFICATE_DAYS_MIN);
    let near: Vec<String> = ends
        .iter()
        .filter(|(end, _)| *end <= soon)
        .map(|(end, whose)| {
            format!("{whose} {} on {}", if *end < now { "expired" } else { "expires" }, end.date())
        })
        .collect();
    Some(match near.is_empty() {
        true => Finding::fine("tls", format!("all certificates are valid until {}{silent}", first.date())),
        false => Finding::warning(
            "tls",
            format!("certificates expire soon: {}{silent}", near.join(", ")),
            "renew cluster certificates by running `twofold certs init` where they were created, and \
             an API node's --tls-cert with its issuer. Replace the old files: nodes reload them \
             within seconds, without a restart",
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::Level;

    #[test]
    fn certificates_are_to_be_renewed_in_time() {
        let day = |day: i64| OffsetDateTime::UNIX_EPOCH + time::Duration::days(day);
        let now = SystemTime::now();
        let asked = |name: &str, text: Option<String>| {
            let answer = text.map(|text| scrape::Answer { clock: None, certificate: None, text });
            Asked { name: name.into(), before: now, after: now, answer }
        };
        let node = |name: &str, end: i64| {
            let seconds = day(end).unix_timestamp();
            let line = format!("twofold_certificate_expiry_timestamp_seconds{{path=\"/tls\"}} {seconds}\n");
            asked(name, Some(line))
        };
        assert_eq!(certificates(&[asked("mgm1", Some(String::new()))], None, day(1000)), None, "without TLS");
        let all = [node("mgm1", 1100), node("data1", 1015), asked("api1", None)];
        let found = certificates(&all, Some(day(1050)), day(1000)).unwrap();
        let expected =
            Finding::fine("tls", "all certificates are valid until 1972-10-12; not reported by api1");
        assert_eq!(found, expected);
        let found = certificates(&all, Some(day(999)), day(1001)).unwrap();
        assert_eq!(found.level, Level::Warning);
        let expected = "certificates expire soon: the client certificate expired on 1972-09-26, data1's /tls expires on 1972-10-12; not reported by api1";
        assert_eq!(found.measured, expected);
    }

    #[test]
    fn damaged_reads_are_summed_over_workers() {
        let now = SystemTime::now();
        let asked = |name: &str, damaged: u32, repaired: u32| {
            let worker = |worker| {
                format!(
                    "twofold_disk_table_damaged_rows_total{{thread=\"{worker}\"}} {damaged}\n\
                     twofold_disk_table_repaired_rows_total{{thread=\"{worker}\"}} {repaired}\n"
                )
            };
            let answer =
                Some(scrape::Answer { clock: None, certificate: None, text: [0, 1].map(worker).concat() });
            Asked { name: name.into(), before: now, after: now, answer }
        };
        let all = [asked("data1", 0, 0), asked("data2", 3, 2)];
        let found: Vec<_> = row_files(&all).map(|finding| finding.measured).collect();
        assert_eq!(found, ["data2 has had 6 damaged reads of disk tables, 4 repaired from a buddy"]);
    }

    #[test]
    fn a_clock_is_wrong_only_if_that_is_certain() {
        let at = |ms: u64| SystemTime::UNIX_EPOCH + Duration::from_millis(ms);
        // It showed 100 s, and so was anywhere below 101 s.
        for (before, after) in [(99_000, 99_100), (100_500, 100_600), (101_900, 102_000), (90_000, 99_500)] {
            assert_eq!(difference(at(100_000), at(before), at(after)), None, "{before}");
        }
        let said = |before, after| difference(at(100_000), at(before), at(after));
        assert_eq!(said(96_900, 97_000).as_deref(), Some("at least 3 s ahead"));
        assert_eq!(said(106_000, 106_100).as_deref(), Some("at least 5 s behind"));
    }

    #[test]
    fn versions_are_to_be_equal() {
        let now = SystemTime::now();
        let asked = |name: &str, version: Option<&str>| {
            let text = |version| format!("twofold_build_info{{version=\"{version}\"}} 1\n");
            let answer =
                version.map(|version| scrape::Answer { clock: None, certificate: None, text: text(version) });
            Asked { name: name.into(), before: now, after: now, answer }
        };
        let own = env!("CARGO_PKG_VERSION");
        let mut all = vec![asked("mgm1", Some(own)), asked("data1", Some(own))];
        let same = format!("{own}: this command, mgm1, data1");
        assert_eq!(versions(&all), Finding::fine("versions", &same));
        all.extend([asked("api1", Some("99.0.0")), asked("data2", None)]);
        let found = versions(&all);
        assert_eq!(found.level, Level::Warning);
        assert_eq!(found.measured, format!("{same}; 99.0.0: api1; not reported by data2"));
    }
}

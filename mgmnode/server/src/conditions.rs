//! The conditions that need an operator, found in the metrics of the nodes.
//!
//! `twofold status`, `twofold doctor` and the console show this list. Each rule has an alert of the same name and with the same remedy in
//! `packaging/monitoring/alerts.yml`, which a test checks.

use std::{collections::BTreeMap, io};

use twofold_grpc::management::{Condition, ShowResponse};
use twofold_runtime::{revocation, scrape};

const MINUTE: f64 = 60.0;
const HOUR: f64 = 60.0 * MINUTE;
const DAY: f64 = 24.0 * HOUR;
const MIB: f64 = (1 << 20) as f64;

/// The metrics of workers that the rules use. [`find`] is not given the others.
pub const WORKER_METRICS: [&str; 3] = ["worker_cache_bytes", "worker_data_memory_bytes", "worker_used_bytes"];

/// One node's metrics.
struct Metrics<'t> {
    /// By name, without `twofold_`; then by thread, file, link or peer.
    values: BTreeMap<&'t str, BTreeMap<&'t str, f64>>,
    /// In seconds since 1970.
    now: f64,
}

impl<'t> Metrics<'t> {
    fn each(&self, name: &str) -> impl Iterator<Item = (&'t str, f64)> {
        self.values.get(name).into_iter().flatten().map(|(&label, &value)| (label, value))
    }

    fn get(&self, name: &str, label: &str) -> f64 {
        self.values.get(name).and_then(|values| values.get(label)).copied().unwrap_or(0.0)
    }

    fn sum(&self, name: &str) -> f64 {
        self.each(name).map(|(_, value)| value).sum()
    }
}

struct Rule {
    name: &'static str,
    topic: &'static str,
    /// Whether it concerns the node that reports it. Otherwise all API nodes report the same.
    is_of_node: bool,
    /// Describes each instance of the condition. The node's name is put in front.
    find: fn(&Metrics<'_>) -> Vec<String>,
    remedy: &'static str,
}

const CERTIFICATE_REVOKED: Rule = Rule {
    name: "TwofoldCertificateRevoked",
    topic: "tls",
    is_of_node: true,
    find: |metrics| {
        let revoked = metrics.each("certificate_revoked");
        revoked.map(|(path, _)| format!("uses the certificate {path}, which has been revoked")).collect()
    },
    remedy: "Issue a new certificate with `twofold certs init` where the old one was created, and copy the node's directory to it. \
             The node reloads it automatically.",
};

const DISK_FAILED: Rule = Rule {
    name: "TwofoldDiskFailed",
    topic: "disk",
    is_of_node: true,
    find: |metrics| {
        let text = "cannot write to its disk, so writes are refused; its log has the error";
        Vec::from_iter((metrics.sum("node_disk_failed") > 0.0).then(|| text.into()))
    },
    remedy: "Free space or repair the disk, and start the node's buddies. If none can take over, run `twofold node restart --force` \
             on the node, which loses the commits that are not durable.",
};

const DISK_HANGS: Rule = Rule {
    name: "TwofoldDiskHangs",
    topic: "disk",
    is_of_node: true,
    find: |metrics| {
        let seconds = metrics.sum("node_disk_wait_ms") / 1000.0;
        Vec::from_iter((seconds >= 2.0).then(|| format!("has completed no flush for {}", span(seconds))))
    },
    remedy: "Check the node's storage, and the kernel log of its host.",
};

impl Rule {
    fn condition(&self, node: &str, text: String) -> Condition {
        Condition {
            name: self.name.into(),
            topic: self.topic.into(),
            node: if self.is_of_node { node.into() } else { String::new() },
            text: if self.is_of_node { format!("{node} {text}") } else { text },
            remedy: self.remedy.into(),
        }
    }
}

const RULES: [Rule; 13] = [
    DISK_FAILED,
    DISK_HANGS,
    Rule {
        name: "TwofoldMemoryNearlyFull",
        topic: "memory",
        is_of_node: true,
        find: |metrics| {
            // Cache tables fill the free memory by design.
            let share = |(worker, limit): (&str, f64)| {
                (metrics.get("worker_used_bytes", worker) - metrics.get("worker_cache_bytes", worker)) / limit
            };
            let percent = 100.0 * metrics.each("worker_data_memory_bytes").map(share).fold(0.0, f64::max);
            Vec::from_iter(
                (percent > 85.0).then(|| format!("uses {percent:.0}% of data_memory; inserts fail at 95%")),
            )
        },
        remedy: "Delete unneeded data, or raise the limit with `twofold config set data_memory`.",
    },
    Rule {
        name: "TwofoldDiskNearlyFull",
        topic: "disk",
        is_of_node: true,
        find: |metrics| {
            // A tenth of a large disk can be more than the node will ever write.
            let needed = 2.5 * (metrics.sum("worker_used_bytes") + metrics.sum("disk_table_file_bytes"))
                + metrics.sum("disk_redo_bytes_max");
            let free = metrics.sum("disk_free_bytes");
            let is_short = free < needed.min(metrics.sum("disk_size_bytes") / 10.0);
            Vec::from_iter(is_short.then(|| format!("has {:.0} MiB of disk space left", free / MIB)))
        },
        remedy: "Remove unrelated files, or enlarge the file system. Never remove files from the node's directory.",
    },
    Rule {
        name: "TwofoldRedoNearlyFull",
        topic: "disk",
        is_of_node: true,
        find: |metrics| {
            let percent = 100.0 * metrics.sum("disk_redo_bytes") / metrics.sum("disk_redo_bytes_max");
            Vec::from_iter(
                (percent > 85.0)
                    .then(|| format!("uses {percent:.0}% of redo_bytes; writes are refused at 90%")),
            )
        },
        remedy: "Reduce the write load or use a faster disk. For bursty loads, increase redo_bytes.",
    },
    Rule {
        name: "TwofoldLinkRelayed",
        topic: "network",
        is_of_node: true,
        find: |metrics| {
            metrics
                .each("route_relayed")
                .map(|(peer, _)| format!("reaches {peer} only through another node"))
                .collect()
        },
        remedy: "Check the network and the firewalls between the two nodes. They reconnect directly once that works.",
    },
    Rule {
        name: "TwofoldReadOnly",
        topic: "settings",
        is_of_node: false,
        find: |metrics| {
            Vec::from_iter(
                (metrics.sum("api_read_only") > 0.0).then(|| "read_only is on, so writes are refused".into()),
            )
        },
        remedy: "Run `twofold config set read_only false` when writes should resume.",
    },
    Rule {
        name: "TwofoldReplicationFailing",
        topic: "replication",
        is_of_node: false,
        find: |metrics| {
            let failing = metrics.each("replication_failing").filter(|(_, is_failing)| *is_failing > 0.0);
            failing.map(|(link, _)| format!("link {link} is failing")).collect()
        },
        remedy: "`twofold replication status` shows the error.",
    },
    Rule {
        name: "TwofoldReplicationLag",
        topic: "replication",
        is_of_node: false,
        find: |metrics| {
            let late = metrics.each("replication_lag_ms").filter(|(_, lag)| lag / 1000.0 > MINUTE);
            late.map(|(link, lag)| format!("link {link} is {} behind its source", span(lag / 1000.0)))
                .collect()
        },
        remedy: "Check `twofold replication status`, the network, and the load and clocks of both clusters.",
    },
    Rule {
        name: "TwofoldArchiveBehind",
        topic: "backup",
        is_of_node: false,
        find: |metrics| {
            let late = metrics.each("backup_archive_age_seconds").filter(|(_, age)| *age > 10.0 * MINUTE);
            late.map(|(_, age)| format!("the archive is {} behind", span(age))).collect()
        },
        remedy: "Check that `twofold backup follow` is running and can write to its destination.",
    },
    Rule {
        name: "TwofoldBackupOld",
        topic: "backup",
        is_of_node: false,
        find: |metrics| {
            let old = metrics.each("backup_age_seconds").filter(|(_, age)| *age > 26.0 * HOUR);
            old.map(|(_, age)| format!("the latest backup is {} old", span(age))).collect()
        },
        remedy: "Check the job that runs `twofold backup create`, and its destination.",
    },
    Rule {
        name: "TwofoldCertificateEndsSoon",
        topic: "tls",
        is_of_node: true,
        find: |metrics| {
            let describe = |(path, expiry): (&str, f64)| match expiry - metrics.now {
                ..=0.0 => Some(format!("uses the certificate {path}, which has expired")),
                left => (left < 14.0 * DAY)
                    .then(|| format!("uses the certificate {path}, which expires in {}", span(left))),
            };
            metrics.each("certificate_expiry_timestamp_seconds").filter_map(describe).collect()
        },
        remedy: "Renew it with `twofold certs init` where it was created, or from its issuer if it is the --tls-cert certificate. \
                 Replace the old file; the node reloads it automatically.",
    },
    CERTIFICATE_REVOKED,
];

fn span(seconds: f64) -> String {
    match [(DAY, "days"), (HOUR, "hours"), (MINUTE, "minutes")]
        .into_iter()
        .find(|(unit, _)| seconds >= 2.0 * unit)
    {
        Some((unit, name)) => format!("{:.0} {name}", (seconds / unit).floor()),
        None => format!("{seconds:.0} s"),
    }
}

/// The conditions in a node's metrics, at a time in milliseconds since 1970.
pub fn find(node: &str, text: &str, now_ms: u64) -> Vec<Condition> {
    let mut metrics = Metrics { values: BTreeMap::new(), now: now_ms as f64 / 1000.0 };
    for figure in scrape::figures(text).filter(|figure| figure.bound.is_none()) {
        let (name, label) = (figure.name.trim_start_matches("twofold_"), figure.of.or(figure.thread));
        metrics.values.entry(name).or_default().insert(label.unwrap_or_default(), figure.value);
    }
    RULES
        .iter()
        .flat_map(|rule| (rule.find)(&metrics).into_iter().map(move |text| rule.condition(node, text)))
        .collect()
}

/// The condition of a node whose metrics could not be read, if the reason is its revoked certificate. A node that has restarted since
/// serves no metrics, but keeps presenting the certificate when it asks for the configuration.
pub fn revoked(node: &str, error: &io::Error) -> Option<Condition> {
    (revocation::is_cause_of(error) || revocation::was_refused(node))
        .then(|| CERTIFICATE_REVOKED.condition(node, "uses a certificate that has been revoked".into()))
}

/// Whether a condition reports a revoked certificate.
pub fn is_revocation(condition: &Condition) -> bool {
    condition.name == CERTIFICATE_REVOKED.name
}

/// Whether `shown` already describes a condition, with more detail. It does so for failed and hung disks from cluster version 25.
pub fn is_shown(condition: &Condition, shown: &ShowResponse) -> bool {
    [DISK_FAILED.name, DISK_HANGS.name].contains(&&*condition.name)
        && shown.nodes.iter().any(|node| node.name == condition.node && !node.disk_problem.is_empty())
}

/// The condition of a running node whose metrics cannot be read, and whose other conditions are therefore unknown.
pub fn unreadable(node: &str, reason: &str) -> Condition {
    Condition {
        name: "TwofoldNodeDown".into(),
        topic: "network".into(),
        node: node.into(),
        text: format!("{node} is running, but the management node cannot read its metrics: {reason}"),
        remedy: "Check the network and the firewalls between them, and the load of the node.".into(),
    }
}

/// Joins the conditions of several nodes. Those of the whole cluster are taken from the first node that reports any.
pub fn merge<'c>(nodes: impl Iterator<Item = &'c [Condition]>) -> Vec<Condition> {
    let mut all: Vec<Condition> = Vec::new();
    for conditions in nodes {
        let has_shared = all.iter().any(|condition| condition.node.is_empty());
        all.extend(conditions.iter().filter(|condition| !has_shared || !condition.node.is_empty()).cloned());
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn texts(metrics: &str) -> Vec<String> {
        let text: String = metrics.split(';').map(|line| format!("twofold_{}\n", line.trim())).collect();
        find("data1", &text, NOW_MS).into_iter().map(|condition| condition.text).collect()
    }

    #[test]
    fn each_rule_has_an_alert_with_the_same_remedy() {
        let alerts = include_str!("../../../packaging/monitoring/alerts.yml");
        for Rule { name, remedy, .. } in RULES {
            let alert = alerts.split("- alert: ").find(|alert| alert.lines().next() == Some(name));
            let action =
                alert.and_then(|alert| alert.lines().find_map(|line| line.trim().strip_prefix("action: ")));
            assert_eq!(action.map(|action| action.trim_matches('"')), Some(remedy), "{name}");
        }
    }

    #[test]
    fn conditions_begin_at_their_thresholds() {
        let memory = |used, cache| {
            format!(
                "worker_data_memory_bytes{{thread=\"w0\"}} 100; worker_used_bytes{{thread=\"w0\"}} 10; \
                 worker_data_memory_bytes{{thread=\"w1\"}} 100; worker_used_bytes{{thread=\"w1\"}} {used}; \
                 worker_cache_bytes{{thread=\"w1\"}} {cache}"
            )
        };
        let disk = |free: u64| {
            format!("disk_free_bytes {}; disk_size_bytes 1e12; disk_redo_bytes_max 1e9", free << 20)
        };
        let certificate = |days: i64| {
            format!(
                "certificate_expiry_timestamp_seconds{{path=\"c.pem\"}} {}",
                NOW_MS as i64 / 1000 + days * 86_400
            )
        };
        let plain = String::from;
        for (quiet, loud, expected) in [
            (memory(85, 0), memory(94, 0), "data1 uses 94% of data_memory; inserts fail at 95%"),
            (memory(94, 50), memory(94, 4), "data1 uses 90% of data_memory; inserts fail at 95%"),
            (disk(2000), disk(900), "data1 has 900 MiB of disk space left"),
            (
                plain("node_disk_failed 0"),
                plain("node_disk_failed 1"),
                "data1 cannot write to its disk, so writes are refused; its log has the error",
            ),
            (
                plain("node_disk_wait_ms 1950"),
                plain("node_disk_wait_ms 4000"),
                "data1 has completed no flush for 4 s",
            ),
            (certificate(15), certificate(13), "data1 uses the certificate c.pem, which expires in 13 days"),
            (certificate(15), certificate(-1), "data1 uses the certificate c.pem, which has expired"),
            (
                certificate(15),
                plain("certificate_revoked{path=\"c.pem\"} 1"),
                "data1 uses the certificate c.pem, which has been revoked",
            ),
            (
                plain("disk_redo_bytes 78; disk_redo_bytes_max 100"),
                plain("disk_redo_bytes 88; disk_redo_bytes_max 100"),
                "data1 uses 88% of redo_bytes; writes are refused at 90%",
            ),
            (
                plain("x 1"),
                plain("route_relayed{peer=\"mgm2\"} 1"),
                "data1 reaches mgm2 only through another node",
            ),
            (
                plain("replication_failing{link=\"a\"} 0"),
                plain("replication_failing{link=\"a\"} 1"),
                "link a is failing",
            ),
            (
                plain("replication_lag_ms{link=\"a\"} 59000"),
                plain("replication_lag_ms{link=\"a\"} 61000"),
                "link a is 61 s behind its source",
            ),
            (
                plain("backup_archive_age_seconds 600"),
                plain("backup_archive_age_seconds 660"),
                "the archive is 11 minutes behind",
            ),
            (
                plain("backup_age_seconds 90000"),
                plain("backup_age_seconds 97200"),
                "the latest backup is 27 hours old",
            ),
        ] {
            assert_eq!((texts(&quiet), texts(&loud)), (vec![], vec![expected.into()]), "{loud}");
        }
    }

    #[test]
    fn a_condition_of_the_cluster_is_listed_once() {
        let text = "twofold_replication_failing{link=\"a\"} 1\ntwofold_route_relayed{peer=\"data1\"} 1\n";
        let nodes = ["api1", "api2"].map(|node| find(node, text, NOW_MS));
        let merged = merge(nodes.iter().map(Vec::as_slice));
        assert_eq!(merged.iter().map(|condition| &*condition.node).collect::<Vec<_>>(), ["api1", "", "api2"]);
    }
}

//! `twofold doctor`: whether this machine and the cluster are as they should be, and what to change if not.

mod cluster;
mod indexes;
mod machine;
mod placement;

use std::{
    borrow::Cow,
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::Args;
use serde_json::{Value, json};
use time::OffsetDateTime;
use twofold_grpc::{management::ShowResponse, show};
use twofold_mgmnode::config;
use twofold_proto::config::{Address, ClusterConfig};

use crate::{
    CALL_TIMEOUT, Management, certs,
    client::{self, Client, Failure},
    connect::credentials,
};

/// Checks ports, disk, memory, open files, clocks, versions and certificates.
#[derive(Args)]
pub struct Doctor {
    #[command(flatten)]
    at: Management,
    /// Config file to check before startup [default: fetched from the management nodes]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Data directory whose disk to measure [default: those of the data nodes running on this machine]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// How bad a finding is; also an exit code.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Level {
    /// Nothing to do.
    Fine = 0,
    /// It works, but not as well or not as safely as it could.
    Warning = 1,
    /// Something does not work.
    Problem = 2,
}

impl Level {
    fn name(self) -> &'static str {
        match self {
            Level::Fine => "fine",
            Level::Warning => "warning",
            Level::Problem => "problem",
        }
    }
}

/// What a check has found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    /// What was checked, in a word.
    pub check: Cow<'static, str>,
    /// How bad it is.
    pub level: Level,
    /// What was measured.
    pub measured: String,
    /// What to change; empty if it is fine.
    pub change: String,
}

impl Finding {
    /// All is as it should be.
    pub fn fine(check: &'static str, measured: impl Into<String>) -> Finding {
        Finding { check: check.into(), level: Level::Fine, measured: measured.into(), change: String::new() }
    }

    /// Something should be changed.
    pub fn warning(check: &'static str, measured: impl Into<String>, change: impl Into<String>) -> Finding {
        Finding {
            check: check.into(),
            level: Level::Warning,
            measured: measured.into(),
            change: change.into(),
        }
    }

    /// Something has to be changed.
    pub fn problem(check: &'static str, measured: impl Into<String>, change: impl Into<String>) -> Finding {
        Finding { level: Level::Problem, ..Finding::warning(check, measured, change) }
    }

    fn to_json(&self) -> Value {
        let change = (!self.change.is_empty()).then_some(&self.change);
        json!({ "check": self.check, "level": self.level.name(), "measured": self.measured, "change": change })
    }
}

/// Checks all and prints what was found.
///
/// # Errors
/// None: what cannot be checked is a finding.
pub async fn run(Doctor { at, config, dir, json }: Doctor) -> Result<ExitCode, Failure> {
    let findings = examine(&at.mgm, config.as_deref(), dir.as_deref()).await;
    let worst = findings.iter().map(|finding| finding.level).max().unwrap_or(Level::Fine);
    if json {
        let findings: Vec<Value> = findings.iter().map(Finding::to_json).collect();
        println!("{:#}", json!({ "level": worst.name(), "findings": findings }));
    } else {
        print!("{}", text(&findings));
    }
    Ok(ExitCode::from(worst as u8))
}

/// A line for each finding, and one below it for what to change.
fn text(findings: &[Finding]) -> String {
    let mut text = String::new();
    for Finding { check, level, measured, change } in findings {
        let mut margin = format!("{:<9}{check:<10} ", level.name());
        for line in measured.lines().chain(change.lines()) {
            text += &format!("{margin}{line}\n");
            margin = " ".repeat(20);
        }
    }
    text
}

fn read(file: &Path) -> Result<ClusterConfig, Finding> {
    let name = file.display().to_string();
    let text = std::fs::read_to_string(file).map_err(|error| {
        Finding::problem("config", format!("{name}: {error}"), "specify an existing, readable file")
    })?;
    let wrong = |error: config::ConfigError| {
        Finding::problem("config", error.to_string(), "`twofold config explain` describes all settings")
    };
    config::read(&name, &text).map_err(wrong)
}

/// What the management nodes say, and their config.
async fn ask(management: &[Address]) -> Result<(ShowResponse, ClusterConfig), Failure> {
    let mut client = Client::connect(management, CALL_TIMEOUT).await?;
    Ok((client.show().await?, client.cluster_config().await?))
}

async fn examine(management: &[Address], file: Option<&Path>, dir: Option<&Path>) -> Vec<Finding> {
    let given = match file.map(read).transpose() {
        Ok(given) => given,
        Err(finding) => return vec![finding],
    };
    let own = given
        .as_ref()
        .map(|config| config.management_nodes.iter().map(|node| node.address.clone()).collect());
    let management = own.unwrap_or_else(|| management.to_vec());
    let running = ask(&management).await;
    let (config, shown) = match (given, running) {
        (None, Err(Failure(text))) => {
            let change = "start the management nodes, or specify --config FILE to check before startup";
            return vec![Finding::problem("config", text, change)];
        }
        (Some(config), Err(_)) => (config, None),
        (None, Ok((shown, config))) => (config, Some(shown)),
        (Some(given), Ok((shown, config))) if given == config => (config, Some(shown)),
        (Some(_), Ok(_)) => {
            let change = "compare the file with `twofold config show`: the management nodes were started \
             with a different or older file, or another cluster is using their ports";
            return vec![Finding::problem(
                "config",
                "the running cluster's config differs from this file",
                change,
            )];
        }
    };
    let addresses = twofold_mgmnode::status::web_addresses(&config).map(|(.., address)| address);
    twofold_runtime::resolver::warm(addresses).await;
    let nodes = machine::nodes(&config);
    let mut findings =
        vec![cluster::config(&config), cluster::state(shown.as_ref(), !nodes.processes.is_empty())];
    let serves = |name: &str| {
        let mut nodes = shown.iter().flat_map(|shown| &shown.nodes);
        nodes.any(|node| node.name == name && show::is_good(node))
    };
    findings.extend(machine::ports(&nodes, serves));
    findings.extend(machine::disks(&config, &nodes, dir));
    findings.extend(machine::memory(&config, &nodes));
    findings.extend(machine::open_files(&nodes));
    let mut all = Vec::new();
    if let Some(shown) = &shown {
        findings.extend(cluster::disks(shown));
        findings.extend(cluster::conditions(client::conditions(&management, shown).await));
        all = cluster::ask(&config).await;
        findings.extend([cluster::clocks(&all), cluster::versions(&all)]);
        findings.extend(cluster::row_files(&all));
        let workers = shown.nodes.iter().map(|node| u64::from(node.workers)).sum();
        findings.extend(indexes::suggestions(&indexes::statements(&config).await, workers));
        findings.extend(cluster::authentication(&config, &all));
        let own = credentials().dir().and_then(certs::expiry);
        findings.extend(cluster::certificates(&all, own, OffsetDateTime::now_utc()));
    }
    // A missing leader has been reported above, and would be waited for.
    if shown.is_some_and(|shown| shown.leader != 0)
        && let Ok(status) = crate::topology::status(&management).await
    {
        findings.extend(placement::check(&config, &status.groups, &all));
        // An older cluster lacks the service.
        if let Ok(homes) = crate::topology::home::status(&management).await {
            findings.extend(placement::homes(&config, &homes));
        }
        findings.extend(status.change.map(|change| {
            let text = format!("{} has not finished: {}", change.description, change.activity);
            Finding::warning("groups", text, "see `twofold rebalance status`")
        }));
    }
    findings
}

#[cfg(test)]
mod tests {
    use twofold_ports::ReservedPort;

    use super::*;

    #[test]
    fn findings_are_lines_with_what_to_change_below() {
        let findings =
            [Finding::fine("ports", "3 are free"), Finding::warning("disk", "slow", "take another")];
        let expected =
            "fine     ports      3 are free\nwarning  disk       slow\n                    take another\n";
        assert_eq!(text(&findings), expected);
        assert_eq!(findings[0].to_json()["change"], Value::Null);
        assert_eq!(findings[1].to_json()["level"], "warning");
    }

    #[tokio::test]
    async fn a_config_is_checked_before_the_cluster_runs() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("twofold.toml");
        let ports: Vec<ReservedPort> = (0..7).map(|_| ReservedPort::new()).collect();
        let [mgm, web, data, grpc, memcached, sql, metrics] = &ports[..] else { unreachable!("there are 7") };
        let text = format!(
            "[[mgm]]\nid = 1\nport = {}\nweb_port = {}\n[cluster]\nreplicas = 1\ndata_memory = '16MiB'\n[[data]]\nid = 11\n\
             host = '127.0.0.1'\nport = {}\n[[api]]\nid = 21\n\
             grpc_port = {}\nmemcached_port = {}\nsql_port = {}\nmetrics_port = {}\n",
            mgm.number(),
            web.number(),
            data.number(),
            grpc.number(),
            memcached.number(),
            sql.number(),
            metrics.number()
        );
        std::fs::write(&file, &text).unwrap();
        let findings = examine(&[], Some(&file), Some(&dir.path().join("data1"))).await;
        let checks: Vec<&str> = findings.iter().map(|finding| &*finding.check).collect();
        assert_eq!(checks, ["config", "cluster", "ports", "disk", "memory", "files"]);
        assert!(findings.iter().all(|finding| finding.level < Level::Problem), "{findings:#?}");

        let _taken = std::net::TcpListener::bind(data.address()).unwrap();
        let findings = examine(&[], Some(&file), None).await;
        let ports = findings.iter().find(|finding| finding.check == "ports").unwrap();
        assert!(ports.level == Level::Problem && ports.measured.contains("port of data1"), "{ports:?}");

        std::fs::write(&file, text.replace("16MiB", "16MB")).unwrap();
        let findings = examine(&[], Some(&file), None).await;
        assert!(
            findings[0].level == Level::Problem && findings[0].measured.contains("toml:7: "),
            "{findings:?}"
        );
    }

    #[tokio::test]
    async fn without_config_and_cluster_there_is_a_hint() {
        let nobody = Address { host: "127.0.0.1".into(), port: 1 };
        let findings = examine(&[nobody], None, None).await;
        assert!(findings.len() == 1 && findings[0].level == Level::Problem, "{findings:?}");
        assert!(findings[0].change.contains("--config FILE"), "{findings:?}");
    }
}

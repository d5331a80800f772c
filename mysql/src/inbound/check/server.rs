//! Checks the source's settings and the user's grants.

use twofold_sql::runner::is_like;

use super::{Findings, Level, Subject};
use crate::{
    Result,
    inbound::{accounts::Grant, source::Source},
};

/// The settings that following needs, if the server has them.
const LOG_SETTINGS: [(&str, &str); 5] = [
    ("log_bin", "ON"),
    ("binlog_format", "ROW"),
    ("binlog_row_image", "FULL"),
    ("binlog_row_value_options", ""),
    ("log_bin_compress", "OFF"),
];
const DAY_SECONDS: u64 = 86_400;

pub(super) async fn check(source: &mut Source, subject: &Subject<'_>, findings: &mut Findings) -> Result<()> {
    let oldest = if source.is_mariadb { (10, 6, 0) } else { (8, 0, 0) };
    if source.connection.server_version() < oldest {
        findings.add(
            Level::Problem,
            format!(
                "version {} is too old; the source must be MySQL 8.0 or MariaDB 10.6, or later",
                source.version
            ),
        );
    }
    if source.variable("lower_case_table_names").await? != "0" {
        findings.add(Level::Warning, "the source ignores the case of table names and Twofold does not; statements must spell them as they are stored");
    }
    if source.variable("explicit_defaults_for_timestamp").await? == "OFF" {
        findings.add(Level::Warning, "explicit_defaults_for_timestamp is OFF at the source, so later TIMESTAMP columns would get other defaults here");
    }
    check_grants(source, subject, findings).await?;
    if subject.follows {
        check_log(source, subject, findings).await?;
    }
    Ok(())
}

async fn check_grants(source: &mut Source, subject: &Subject<'_>, findings: &mut Findings) -> Result<()> {
    let lines = source.rows("SHOW GRANTS").await?.concat();
    let grants: Vec<Grant<'_>> = lines.iter().filter_map(|line| Grant::parse(line)).collect();
    let has = |names: &[&str], database: Option<&str>| {
        let covers = |object: &str| {
            let pattern = object.strip_suffix("`.*").and_then(|rest| rest.strip_prefix('`'));
            object == "*.*"
                || database.zip(pattern).is_some_and(|(name, pattern)| is_like(name, &Some(pattern.into())))
        };
        let mut granted =
            grants.iter().filter(|grant| covers(grant.object)).flat_map(|grant| &grant.privileges);
        granted.any(|privilege| *privilege == "ALL PRIVILEGES" || names.contains(privilege))
    };
    let on_all = |name: &str| subject.databases.iter().all(|database| has(&[name], Some(database)));
    let mut missing: Vec<&str> =
        ["SELECT", "SHOW VIEW", "TRIGGER"].into_iter().filter(|name| !on_all(name)).collect();
    missing.extend((!has(&["RELOAD", "FLUSH_TABLES"], None) && !on_all("LOCK TABLES")).then_some("RELOAD"));
    if subject.follows {
        let needed: [&[&str]; 2] =
            [&["REPLICATION SLAVE"], &["REPLICATION CLIENT", "BINLOG MONITOR", "SUPER"]];
        missing.extend(needed.into_iter().filter(|names| !has(names, None)).map(|names| names[0]));
    }
    let user = source.value("SELECT CURRENT_USER()").await?;
    let account = user.rsplit_once('@').map_or(user.clone(), |(name, host)| format!("'{name}'@'{host}'"));
    if !missing.is_empty() {
        findings.add(
            Level::Problem,
            format!("the user lacks privileges; run GRANT {} ON *.* TO {account}", missing.join(", ")),
        );
    }
    if !source.is_mariadb && !has(&["BACKUP_ADMIN"], None) {
        findings.add(
            Level::Warning,
            format!(
                "schema changes cannot be blocked during the copy; run GRANT BACKUP_ADMIN ON *.* TO {account}"
            ),
        );
    }
    Ok(())
}

async fn check_log(source: &mut Source, subject: &Subject<'_>, findings: &mut Findings) -> Result<()> {
    for (name, wanted) in LOG_SETTINGS {
        let value = source.variable(name).await?;
        if !value.is_empty() && value != wanted {
            findings.add(
                Level::Problem,
                format!("{name} is {value} at the source; following its log requires '{wanted}'"),
            );
        }
    }
    let kept = source.variable("binlog_expire_logs_seconds").await?;
    if kept.parse().is_ok_and(|seconds| (1..DAY_SECONDS).contains(&seconds)) {
        findings.add(
            Level::Warning,
            format!("the source keeps its log for only {kept} s, which must outlast the copy"),
        );
    }
    // Without the privileges for these two, that is reported already.
    if let Ok([file, _, only, omitted, _]) = source.log_status().await {
        let lists = |list: &str, name: &str| list.split(',').any(|listed| listed == name);
        for name in subject
            .databases
            .iter()
            .filter(|name| lists(&omitted, name) || !only.is_empty() && !lists(&only, name))
        {
            findings.add(
                Level::Problem,
                format!("binlog_do_db or binlog_ignore_db keeps database `{name}` out of the source's log"),
            );
        }
        if !file.is_empty()
            && let Err(error) = source.position().await
        {
            findings.add(Level::Problem, error.text);
        }
    }
    let is_replica = source.rows("SHOW REPLICA STATUS").await.is_ok_and(|rows| !rows.is_empty());
    if is_replica && source.variable("log_slave_updates").await? == "OFF" {
        findings.add(
            Level::Problem,
            "the source is a replica whose log lacks what it applies; set log_replica_updates to ON",
        );
    }
    Ok(())
}

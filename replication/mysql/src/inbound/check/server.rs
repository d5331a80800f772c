//! Checks the source's settings and the user's grants.

use twofold_sql_runner::is_like;

use super::{Findings, Level, Subject};
use crate::{
    Result,
    inbound::{accounts::Grant, channels::Channel, source::Source},
};

/// The settings that following needs, if the server has them.
const LOG_SETTINGS: [(&str, &str); 5] = [
    ("log_bin", "ON"),
    ("binlog_format", "ROW"),
    ("binlog_row_image", "FULL"),
    ("binlog_row_value_options", ""),
    ("log_bin_compress", "OFF"),
];
/// From this version on, MySQL is reported to log the effects of cascades, which the link would apply twice.
const LOGS_CASCADES: (u16, u16, u16) = (9, 6, 0);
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
    let (version, newest) =
        (source.connection.server_version(), if source.is_mariadb { (10, 11) } else { (8, 4) });
    if subject.follows && !source.is_mariadb && version >= LOGS_CASCADES {
        findings.add(
            Level::Problem,
            format!("version {} logs cascades in a way that the link cannot follow", source.version),
        );
    } else if (version.0, version.1) > newest {
        findings.add(Level::Warning, format!("version {} is newer than those that are tested; the link stops at anything that it does not know", source.version));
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
        ["SELECT", "SHOW VIEW", "TRIGGER", "EVENT"].into_iter().filter(|name| !on_all(name)).collect();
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
    if !on_all("LOCK TABLES") && source.variable("basedir").await?.contains("rdsdbbin") {
        findings.add(
            Level::Warning,
            format!("RDS may deny the global read lock; run GRANT LOCK TABLES ON *.* TO {account}"),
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
    // RDS ignores that variable, and by default purges each file as soon as it can.
    if let Ok(rows) =
        source.rows("SELECT value FROM mysql.rds_configuration WHERE name = 'binlog retention hours'").await
        && rows.concat().concat().parse().unwrap_or(0) < DAY_SECONDS / 3600
    {
        findings.add(Level::Warning, "RDS keeps the log for less than a day; run CALL mysql.rds_set_configuration('binlog retention hours', 168)");
    }
    check_replica(source, findings).await?;
    check_prepared(source, findings).await
}

/// Finds the writes that reach the source by replication, but not its log.
async fn check_replica(source: &mut Source, findings: &mut Findings) -> Result<()> {
    let name = if source.is_mariadb || source.connection.server_version() < (8, 0, 26) {
        "log_slave_updates"
    } else {
        "log_replica_updates"
    };
    if source.variable(name).await? != "OFF" {
        return Ok(());
    }
    let is_galera = source.variable("wsrep_on").await? == "ON";
    match Channel::list(source).await? {
        channels if is_galera || channels.as_ref().is_some_and(|channels| !channels.is_empty()) => {
            findings.add(
                Level::Problem,
                format!("the source is a replica whose log lacks what it applies; set {name} to ON"),
            );
        }
        Some(_) => {}
        None => {
            let privilege = if source.is_mariadb { "SLAVE MONITOR" } else { "REPLICATION CLIENT" };
            let text = format!(
                "the user cannot see whether the source is a replica, which would need {name} = ON; grant {privilege}"
            );
            findings.add(Level::Warning, text);
        }
    }
    Ok(())
}

/// A snapshot lacks the rows of a prepared XA transaction, and so does the log after it.
async fn check_prepared(source: &mut Source, findings: &mut Findings) -> Result<()> {
    match source.rows("XA RECOVER").await {
        Ok(rows) if rows.is_empty() => {}
        Ok(rows) => {
            let text = format!("the source has prepared XA transactions ({}); commit or roll back those that XA RECOVER lists", rows.len());
            findings.add(Level::Problem, text);
        }
        Err(error) if error.is_denied() => findings.add(
            Level::Warning,
            "the user cannot see prepared XA transactions without XA_RECOVER_ADMIN; if one commits later, the link copies all tables again",
        ),
        Err(error) => return Err(error),
    }
    Ok(())
}

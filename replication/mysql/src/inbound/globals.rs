//! Gives the cluster the global variables with which the source's sessions begin.

use twofold_binlog::{modes, read::Scope, table::literal};
use twofold_expr::time_zone::{self, TimeZone};
use twofold_proto::{
    catalog::{Purpose, constraint::split_name},
    format::ClusterVersion,
};

use super::{
    Console, Session,
    check::{Findings, Level, Subject},
    inventory,
    source::Source,
};
use crate::{Error, Result};

/// The variables that change results.
const FOR_RESULTS: [&str; 9] = [
    "time_zone",
    "transaction_isolation",
    "repeatable_read",
    "sql_mode",
    "group_concat_max_len",
    "div_precision_increment",
    "default_week_format",
    "lc_time_names",
    "block_encryption_mode",
];
const LIMITS: [&str; 8] = [
    "innodb_lock_wait_timeout",
    "lock_wait_timeout",
    "wait_timeout",
    "interactive_timeout",
    "max_execution_time",
    "long_query_time",
    "cte_max_recursion_depth",
    "max_sp_recursion_depth",
];
/// The variables that change results, and that the cluster cannot set globally, with its values.
const FIXED: [(&str, &str); 7] = [
    ("autocommit", "ON"),
    ("init_connect", ""),
    ("completion_type", "NO_CHAIN"),
    ("auto_increment_increment", "1"),
    ("explicit_defaults_for_timestamp", "ON"),
    ("sql_auto_is_null", "OFF"),
    ("lower_case_table_names", "0"),
];
const FIXED_FOR_FULL_TEXT: [(&str, &str); 6] = [
    ("innodb_ft_min_token_size", "3"),
    ("innodb_ft_max_token_size", "84"),
    ("innodb_ft_enable_stopword", "ON"),
    ("innodb_ft_server_stopword_table", ""),
    ("innodb_ft_user_stopword_table", ""),
    ("ngram_token_size", "2"),
];
/// The moved databases keep their own collations.
const FIXED_FOR_NEW_DATABASES: [(&str, &str); 1] = [("collation_server", "utf8mb4_0900_ai_ci")];
const MICROS: i64 = 1_000_000;

/// The assignments of SET GLOBAL that the cluster lacks.
#[derive(Default)]
pub(super) struct Changes(Vec<String>);

impl Changes {
    /// Compares both sides, and reports the differences that change results and cannot be removed.
    pub async fn find(
        console: &dyn Console,
        source: &mut Source,
        subject: &Subject<'_>,
        findings: &mut Findings,
    ) -> Result<Changes> {
        let databases = subject.databases;
        compare_fixed(source, subject, findings).await?;
        if subject.exceptions.keeps_globals {
            return Ok(Changes::default());
        }
        let (handle, mut session) = (console.handle(), console.session().await?);
        let is_other =
            |name: &str| name != "memcached" && !databases.iter().any(|moved| moved == split_name(name).0);
        let tables = handle.tables().newest();
        let other = tables.schemas().find(|table| {
            table.purpose == Purpose::User && split_name(&table.name).0 != "mysql" && is_other(&table.name)
        });
        let obstacle = match other {
            _ if handle.cluster_version() < ClusterVersion::V25 => {
                Some("the upgrade is not finalized".to_owned())
            }
            other => other.map(|table| format!("it would also affect the users of table `{}`", table.name)),
        };
        let (mut changes, mut refused) = (Vec::new(), Vec::new());
        for name in FOR_RESULTS.into_iter().chain(LIMITS) {
            let assignment = match difference(source, &mut *session, name).await {
                Ok(Some(assignment)) => assignment,
                Ok(None) => continue,
                Err(error) if error.is_temporary => return Err(error),
                Err(error) => {
                    findings.add_unsupported(subject, error);
                    continue;
                }
            };
            match (&obstacle, FOR_RESULTS.contains(&name)) {
                (None, _) => changes.push(assignment),
                (Some(_), true) => refused.push(assignment),
                (Some(_), false) => {}
            }
        }
        if let Some(obstacle) = obstacle.filter(|_| !refused.is_empty()) {
            let text = format!(
                "the source's sessions need SET GLOBAL {}, which is left to you because {obstacle}; \
                 if the application does not depend on that, specify --keep-globals",
                refused.join(", ")
            );
            findings.add(Level::Problem, text);
        } else if !changes.is_empty() {
            findings.add(Level::Note, format!("the import runs SET GLOBAL {}", changes.join(", ")));
        }
        Ok(Changes(changes))
    }

    pub async fn apply(self, console: &dyn Console) -> Result<()> {
        if !self.0.is_empty() {
            let statement = format!("SET GLOBAL {}", self.0.join(", "));
            console.session().await?.execute(&statement).await?;
            console.note(&format!("to match the source, ran {statement}"));
        }
        Ok(())
    }
}

async fn compare_fixed(source: &mut Source, subject: &Subject<'_>, findings: &mut Findings) -> Result<()> {
    let full_text = "AND INDEX_TYPE = 'FULLTEXT'";
    let indexes =
        inventory::listed(source, "TABLE_SCHEMA", "STATISTICS", full_text, subject.databases).await?;
    let of_indexes = FIXED_FOR_FULL_TEXT.into_iter().filter(|_| !indexes.is_empty());
    let of_databases = FIXED_FOR_NEW_DATABASES.into_iter().filter(|_| *subject.scope == Scope::All);
    for (name, own) in FIXED.into_iter().chain(of_indexes).chain(of_databases) {
        let value = source.variable(name).await?;
        if !value.is_empty() && value != own {
            findings
                .add_unsupported(subject, format!("the source has {name} = '{value}', and Twofold '{own}'"));
        }
    }
    Ok(())
}

/// The assignment that gives a variable the source's value, unless it has that.
async fn difference(
    source: &mut Source,
    session: &mut (dyn Session + 'static),
    name: &str,
) -> Result<Option<String>> {
    let value = match name {
        "time_zone" => {
            let (name, own) = (source.variable(name).await?, value_of(session, "global.time_zone").await?);
            time_zone_of(source, name, &own).await?
        }
        "transaction_isolation" if source.is_mariadb => source.variable("tx_isolation").await?,
        "repeatable_read" => "snapshot".into(),
        _ => source.variable(name).await?,
    };
    let literal = match (name, &*value) {
        ("sql_mode", _) => {
            let known = modes::names(modes::bits(&value));
            literal(
                &known.split_terminator(',').chain(modes::other_names(&value)).collect::<Vec<_>>().join(","),
            )
        }
        // The source lacks the variable.
        (_, "") => return Ok(None),
        _ if value.parse::<f64>().is_ok() && name != "time_zone" => value.clone(),
        _ => literal(&value),
    };
    let assignment = format!("{name} = {literal}");
    // The session checks the value, and spells it as the global one is spelled.
    session
        .execute(format!("SET {assignment}"))
        .await
        .map_err(|error| error.within(format_args!("the source has {name} = '{value}'")))?;
    let is_same = value_of(session, name).await? == value_of(session, &format!("global.{name}")).await?;
    session.execute(format!("SET {name} = DEFAULT")).await?;
    Ok((!is_same).then_some(assignment))
}

async fn value_of(session: &mut (dyn Session + 'static), variable: &str) -> Result<String> {
    Ok(session.rows(format!("SELECT @@{variable}")).await?.concat().concat())
}

/// A name for one of the source's time zones, which is `own` if that fits. The zone SYSTEM is recognized by its offsets.
pub(super) async fn time_zone_of(source: &mut Source, name: String, own: &str) -> Result<String> {
    if let Some(zone) = TimeZone::parse(&name).filter(|_| name != "SYSTEM") {
        return Ok(if TimeZone::parse(own) == Some(zone) { own.into() } else { name });
    }
    let coming = offsets(source, &name, "UNIX_TIMESTAMP()", 3600).await?;
    let misses = |zone: &TimeZone, offsets: &[(i64, i64)]| {
        offsets.iter().filter(|&&(at, offset)| zone.local(at * MICROS) != (at + offset) * MICROS).count()
    };
    let fitting = |name: &str| {
        TimeZone::parse(name).filter(|zone| coming.chunks(100).all(|some| misses(zone, some) == 0))
    };
    if fitting(own).is_some() {
        return Ok(own.into());
    }
    let past = offsets(source, &name, "86400", 172_800).await?;
    let fixed = coming.first().map(|&(_, offset)| TimeZone::fixed(offset as i32).to_string());
    let mut ranked = Vec::new();
    for name in fixed.into_iter().chain(time_zone::names()) {
        ranked.extend(fitting(&name).map(|zone| (misses(&zone, &past), name)));
        // This thread also serves connections.
        tokio::task::yield_now().await;
    }
    let best = ranked.into_iter().min_by_key(|(misses, _)| *misses).map(|(_, name)| name);
    best.ok_or_else(|| Error::new(format!("no time zone here has the offsets of the source's {name}")))
}

/// The offsets of the source's zone from UTC at 10,000 instants, all in seconds.
async fn offsets(source: &mut Source, zone: &str, start: &str, step: u32) -> Result<Vec<(i64, i64)>> {
    let zone = literal(zone);
    let digits = (0..10).map(|digit| format!("SELECT {digit} AS n")).collect::<Vec<_>>().join(" UNION ALL ");
    let query = format!(
        "SELECT at, TIMESTAMPDIFF(SECOND, FROM_UNIXTIME(at), CONVERT_TZ(FROM_UNIXTIME(at), '+00:00', {zone})) \
         FROM (SELECT {start} + {step} * (a.n + 10 * b.n + 100 * c.n + 1000 * d.n) AS at \
         FROM ({digits}) a, ({digits}) b, ({digits}) c, ({digits}) d) instants"
    );
    let rows = source.rows(&query).await?;
    Ok(rows.iter().filter_map(|row| row[0].parse().ok().zip(row[1].parse().ok())).collect())
}

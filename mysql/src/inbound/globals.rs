//! Gives the cluster the global variables with which the source's sessions begin.

use twofold_binlog::{modes, table::literal};
use twofold_proto::{catalog::Purpose, constraint::split_name, format::ClusterVersion};
use twofold_sql::time_zone::{self, TimeZone};

use super::{Console, Session, source::Source};
use crate::{Error, Result};

/// The variables that change results. The cluster cannot set the last two globally.
const FOR_RESULTS: [&str; 11] = [
    "time_zone",
    "transaction_isolation",
    "repeatable_read",
    "sql_mode",
    "group_concat_max_len",
    "div_precision_increment",
    "default_week_format",
    "lc_time_names",
    "block_encryption_mode",
    "autocommit",
    "init_connect",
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
const MICROS: i64 = 1_000_000;

/// The assignments of SET GLOBAL that the cluster lacks.
pub(super) struct Changes(pub Vec<String>);

impl Changes {
    /// Compares both sides, for a move of these databases. Fails if a difference changes results, and cannot be removed.
    pub async fn find(console: &dyn Console, source: &mut Source, databases: &[String]) -> Result<Changes> {
        let (handle, mut session) = (console.handle(), console.session().await?);
        let is_other =
            |name: &str| name != "memcached" && !databases.iter().any(|moved| moved == split_name(name).0);
        let tables = handle.tables().newest();
        let other = tables.schemas().find(|table| {
            table.def().purpose == Purpose::User
                && split_name(&table.name).0 != "mysql"
                && is_other(&table.name)
        });
        let obstacle = match other {
            _ if handle.cluster_version() < ClusterVersion::V25 => {
                Some("the upgrade is not finalized".to_owned())
            }
            other => other.map(|table| format!("it would also affect the users of table `{}`", table.name)),
        };
        let (mut changes, mut refused) = (Vec::new(), Vec::new());
        for name in FOR_RESULTS.into_iter().chain(LIMITS) {
            let Some(assignment) = difference(source, &mut *session, name).await? else { continue };
            match (&obstacle, FOR_RESULTS.contains(&name)) {
                (None, _) => changes.push(assignment),
                (Some(_), true) => refused.push(assignment),
                (Some(_), false) => {}
            }
        }
        match obstacle.filter(|_| !refused.is_empty()) {
            None => Ok(Changes(changes)),
            Some(obstacle) => Err(unmatched(format!(
                "the source's sessions need SET GLOBAL {}, which is left to you because {obstacle}",
                refused.join(", ")
            ))),
        }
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

fn unmatched(problem: String) -> Error {
    Error::new(format!("{problem}; if the application does not depend on that, specify --keep-globals"))
}

/// The assignment that gives a variable the source's value, unless it has that.
async fn difference(
    source: &mut Source,
    session: &mut (dyn Session + 'static),
    name: &str,
) -> Result<Option<String>> {
    let value = match name {
        "time_zone" => time_zone_of(source, &value_of(session, "global.time_zone").await?).await?,
        "transaction_isolation" if source.is_mariadb => source.variable("tx_isolation").await?,
        "repeatable_read" => "snapshot".into(),
        _ => source.variable(name).await?,
    };
    let unsupported =
        |error: &dyn std::fmt::Display| unmatched(format!("the source has {name} = '{value}': {error}"));
    let literal = match (name, &*value) {
        ("autocommit", "ON") => return Ok(None),
        ("sql_mode", _) => {
            let known = modes::names(modes::bits(&value));
            literal(
                &known.split_terminator(',').chain(modes::other_names(&value)).collect::<Vec<_>>().join(","),
            )
        }
        // The source lacks the variable.
        (_, "") => return Ok(None),
        ("autocommit" | "init_connect", _) => return Err(unsupported(&"Twofold cannot set it globally")),
        _ if value.parse::<f64>().is_ok() && name != "time_zone" => value.clone(),
        _ => literal(&value),
    };
    let assignment = format!("{name} = {literal}");
    // The session checks the value, and spells it as the global one is spelled.
    session
        .execute(format!("SET {assignment}"))
        .await
        .map_err(|error| if error.is_temporary { error } else { unsupported(&error) })?;
    let is_same = value_of(session, name).await? == value_of(session, &format!("global.{name}")).await?;
    session.execute(format!("SET {name} = DEFAULT")).await?;
    Ok((!is_same).then_some(assignment))
}

async fn value_of(session: &mut (dyn Session + 'static), variable: &str) -> Result<String> {
    Ok(session.rows(format!("SELECT @@{variable}")).await?.concat().concat())
}

/// A name for the source's time zone, which is `own` if that fits. The zone SYSTEM is recognized by its offsets.
async fn time_zone_of(source: &mut Source, own: &str) -> Result<String> {
    let name = source.variable("time_zone").await?;
    if let Some(zone) = TimeZone::parse(&name).filter(|_| name != "SYSTEM") {
        return Ok(if TimeZone::parse(own) == Some(zone) { own.into() } else { name });
    }
    let (coming, past) =
        (offsets(source, "UNIX_TIMESTAMP()", 3600).await?, offsets(source, "86400", 172_800).await?);
    let misses = |zone: &TimeZone, offsets: &[(i64, i64)]| {
        offsets.iter().filter(|&&(at, offset)| zone.local(at * MICROS) != (at + offset) * MICROS).count()
    };
    let fixed = coming.first().map(|&(_, offset)| TimeZone::fixed(offset as i32).to_string());
    let fitting = [own.to_owned()].into_iter().chain(fixed).chain(time_zone::names()).filter_map(|name| {
        let zone =
            TimeZone::parse(&name).filter(|zone| coming.chunks(100).all(|some| misses(zone, some) == 0))?;
        Some((if name == own { 0 } else { misses(&zone, &past) }, name))
    });
    let best = fitting.min_by_key(|(misses, _)| *misses).map(|(_, name)| name);
    best.ok_or_else(|| unmatched(format!("no time zone here has the offsets of the source's {name}")))
}

/// The source's offsets from UTC at 10,000 instants, all in seconds.
async fn offsets(source: &mut Source, start: &str, step: u32) -> Result<Vec<(i64, i64)>> {
    let digits = (0..10).map(|digit| format!("SELECT {digit} AS n")).collect::<Vec<_>>().join(" UNION ALL ");
    let query = format!(
        "SELECT at, TIMESTAMPDIFF(SECOND, FROM_UNIXTIME(at), CONVERT_TZ(FROM_UNIXTIME(at), '+00:00', @@GLOBAL.time_zone)) \
         FROM (SELECT {start} + {step} * (a.n + 10 * b.n + 100 * c.n + 1000 * d.n) AS at \
         FROM ({digits}) a, ({digits}) b, ({digits}) c, ({digits}) d) instants"
    );
    let rows = source.rows(&query).await?;
    Ok(rows.iter().filter_map(|row| row[0].parse().ok().zip(row[1].parse().ok())).collect())
}

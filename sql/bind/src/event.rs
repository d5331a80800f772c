//! Events. See `docs/reference/sql-events.md`.

use twofold_expr::{
    error::{SqlError, codes},
    interval::{self, Unit},
    time_zone::TimeZone,
    value::Datum,
};
use twofold_proto::catalog::stored_program::{Period, Schedule, StoredProgram};
use twofold_sql_accounts::name::quoted;

/// One second in microseconds.
pub const SECOND: i64 = 1_000_000;

pub(crate) fn unknown(event: &str) -> SqlError {
    SqlError::new(codes::UNKNOWN_EVENT, format!("Unknown event '{event}'"))
}

fn zone(schedule: &Schedule) -> TimeZone {
    TimeZone::parse(&schedule.time_zone).unwrap_or_default()
}

/// A time as the event's zone has it.
fn local(schedule: &Schedule, at: i64) -> Datum {
    Datum::DateTime(zone(schedule).local(at - at.rem_euclid(SECOND)))
}

/// The latest time of a run that is not after `now`. Days and longer units follow the local calendar.
pub fn latest_run(schedule: &Schedule, now: i64) -> Option<i64> {
    let now = schedule.ends.map_or(now, |ends| ends.min(now));
    let Some(period) = schedule.period.as_ref().filter(|_| now >= schedule.starts) else {
        return Some(schedule.starts).filter(|at| *at <= now);
    };
    let unit = Unit::from_name(&period.unit)?;
    let zone = if unit.is_of_days() { zone(schedule) } else { TimeZone::default() };
    let first = zone.local(schedule.starts);
    let periods = interval::between(first, zone.local(now), unit).checked_div(period.count)?;
    // The end of a shorter month counts as a whole period.
    let run =
        |periods: i64| Some(zone.instant(interval::later(first, periods.checked_mul(period.count)?, unit)?));
    [periods + 1, periods, periods - 1]
        .into_iter()
        .filter_map(run)
        .find(|at| (schedule.starts..=now).contains(at))
}

/// The statement that creates an event on a server without time zone tables, and the offset from UTC under which it must run. That
/// is the offset of the event's zone at its first run. `None` for any other program.
pub fn portable_statement(program: &StoredProgram) -> Option<(String, String)> {
    let mut schedule = program.schedule.clone()?;
    let minutes = (zone(&schedule).local(schedule.starts) - schedule.starts) / (60 * SECOND);
    // MariaDB has no other offsets.
    let minutes = if (-12 * 60..=13 * 60).contains(&minutes) { minutes } else { 0 };
    let sign = if minutes < 0 { '-' } else { '+' };
    schedule.time_zone = format!("{sign}{:02}:{:02}", minutes.abs() / 60, minutes.abs() % 60);
    Some((create_statement(program, &schedule), schedule.time_zone))
}

/// The statement that creates an event.
pub fn create_statement(program: &StoredProgram, schedule: &Schedule) -> String {
    let time = |at| format!("'{}'", local(schedule, at).text());
    let when = match &schedule.period {
        None => format!("AT {}", time(schedule.starts)),
        Some(Period { declared: (value, unit), .. }) => {
            let value = if unit.contains('_') { format!("'{value}'") } else { value.clone() };
            let ends = schedule.ends.map(|ends| format!(" ENDS {}", time(ends))).unwrap_or_default();
            format!("EVERY {value} {unit} STARTS {}{ends}", time(schedule.starts))
        }
    };
    let comment = Some(&program.comment).filter(|comment| !comment.is_empty());
    format!(
        "CREATE DEFINER={}@{} EVENT {} ON SCHEDULE {when} ON COMPLETION {}PRESERVE {}{} DO {}",
        quoted(&program.definer_user),
        quoted(&program.definer_host),
        quoted(&program.name),
        if schedule.is_preserved { "" } else { "NOT " },
        if schedule.is_enabled { "ENABLE" } else { "DISABLE" },
        comment
            .map(|text| format!(" COMMENT '{}'", text.replace('\\', "\\\\").replace('\'', "''")))
            .unwrap_or_default(),
        program.body,
    )
}

/// Its row in `information_schema.EVENTS`.
pub fn information_row(program: &StoredProgram, schedule: &Schedule, last_run: Option<i64>) -> Vec<Datum> {
    let (period, time) =
        (schedule.period.as_ref(), |at: Option<i64>| at.map_or(Datum::Null, |at| local(schedule, at)));
    let definer = format!("{}@{}", program.definer_user, program.definer_host);
    let kind = if period.is_some() { "RECURRING" } else { "ONE TIME" };
    let mut row =
        ["def", &program.database, &program.name, &definer, &schedule.time_zone, "SQL", &program.body, kind]
            .map(Datum::from)
            .to_vec();
    row.push(time(period.is_none().then_some(schedule.starts)));
    row.extend(period.map_or([Datum::Null, Datum::Null], |it| {
        let (count, unit) = &it.declared;
        // MySQL quotes the value of a compound unit.
        [
            Datum::Text(if unit.contains('_') { format!("'{count}'") } else { count.clone() }),
            unit.as_str().into(),
        ]
    }));
    row.extend([
        program.sql_mode.as_str().into(),
        time(period.map(|_| schedule.starts)),
        time(schedule.ends),
    ]);
    row.push(if schedule.is_enabled { "ENABLED" } else { "DISABLED" }.into());
    row.push(if schedule.is_preserved { "PRESERVE" } else { "NOT PRESERVE" }.into());
    row.extend([Some(program.created), Some(program.altered), last_run].map(time));
    row.extend([program.comment.as_str().into(), Datum::UInt(1)]);
    row.extend(
        [&program.client_charset, &program.collation, &program.database_collation]
            .map(|name| name.as_str().into()),
    );
    row
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> i64 {
        twofold_expr::temporal::parse(text).unwrap().0
    }

    #[test]
    fn runs_follow_the_calendar_of_the_time_zone() {
        let every = |count, unit: &str, starts| Schedule {
            time_zone: "Europe/Berlin".into(),
            starts: at(starts),
            period: Some(Period { declared: Default::default(), count, unit: unit.into() }),
            ..Schedule::default()
        };
        let cases = [
            (every(1, "day", "2027-03-26 02:00:00"), "2027-03-29 12:00:00", Some("2027-03-29 01:00:00")),
            (every(24, "hour", "2027-03-26 02:00:00"), "2027-03-29 12:00:00", Some("2027-03-29 02:00:00")),
            (every(1, "month", "2027-01-31 12:00:00"), "2027-02-28 12:00:00", Some("2027-02-28 12:00:00")),
            (every(1, "day", "2027-03-26 02:00:00"), "2027-03-26 01:59:59", None),
        ];
        for (schedule, now, expected) in cases {
            assert_eq!(latest_run(&schedule, at(now)), expected.map(at), "{schedule:?} at {now}");
        }
    }
}

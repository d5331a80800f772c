//! Time zones: offsets from UTC, and the zones of the IANA database, which is compiled in.

use std::{cmp::Ordering, fmt};

use jiff::{
    Timestamp,
    tz::{self, AmbiguousOffset, Offset, TimeZoneDatabase},
};

const SECOND: i64 = 1_000_000;
/// Characters of the longest name.
const NAME_MAX: usize = 64;

/// A time zone. The default is UTC. Times are microseconds since 1970, on a clock in UTC (instants) or in the zone (local times).
#[derive(Clone, Debug, Default)]
pub struct TimeZone {
    /// Seconds east of UTC, if the zone has no `rules`.
    offset: i32,
    rules: Option<tz::TimeZone>,
}

impl TimeZone {
    /// The zone that is always this many seconds ahead of UTC.
    pub fn fixed(offset: i32) -> TimeZone {
        TimeZone { offset, rules: None }
    }

    /// Reads `SYSTEM`, which is UTC, an offset from `-13:59` to `+14:00`, or a name such as `Europe/Berlin` in any case.
    pub fn parse(text: &str) -> Option<TimeZone> {
        if let Some(clock) = text.strip_prefix(['+', '-']) {
            let number =
                |digits: &str| digits.parse::<u8>().ok().filter(|_| !digits.starts_with('+')).map(i32::from);
            let (hours, minutes) = clock.split_once(':')?;
            let size = number(hours)? * 60 + number(minutes).filter(|minutes| *minutes < 60)?;
            let minutes = if text.starts_with('-') { -size } else { size };
            return (-839..=840).contains(&minutes).then(|| TimeZone::fixed(minutes * 60));
        }
        if text.eq_ignore_ascii_case("system") || text.eq_ignore_ascii_case("utc") {
            return Some(TimeZone::default());
        }
        let rules = (text.len() <= NAME_MAX).then(|| TimeZoneDatabase::bundled().get(text).ok())??;
        rules.iana_name().is_some().then_some(TimeZone { offset: 0, rules: Some(rules) })
    }

    /// The zone of SET GLOBAL.
    pub fn global(globals: &twofold_proto::catalog::globals::Globals) -> TimeZone {
        globals.time_zone().and_then(TimeZone::parse).unwrap_or_default()
    }

    /// Whether local times are instants.
    #[inline]
    pub fn is_utc(&self) -> bool {
        self.fixed_offset() == Some(0)
    }

    /// The seconds by which it is ahead of UTC; `None` for a zone with a name.
    #[inline]
    pub fn fixed_offset(&self) -> Option<i32> {
        self.rules.is_none().then_some(self.offset)
    }

    /// The local time of an instant.
    #[inline]
    pub fn local(&self, instant: i64) -> i64 {
        if is_zero_date(instant) {
            return instant;
        }
        let offset =
            self.rules.as_ref().map_or(self.offset, |rules| rules.to_offset(timestamp(instant)).seconds());
        instant.saturating_add(i64::from(offset) * SECOND)
    }

    /// The instant of a local time. A time that occurs twice is the first. One that is skipped is the instant of the change.
    pub fn instant(&self, local: i64) -> i64 {
        let (earliest, _) = self.instants(local);
        match &self.rules {
            Some(rules) if self.skips(local) => {
                let change = rules.following(timestamp(earliest)).next();
                change
                    .map_or(earliest, |change| change.timestamp().as_microsecond() + local.rem_euclid(SECOND))
            }
            _ => earliest,
        }
    }

    /// A local time as instants by the offsets before and after a change of the clocks, in ascending order. They are equal unless
    /// the time is repeated or skipped.
    pub fn instants(&self, local: i64) -> (i64, i64) {
        let (a, b) = match self.offsets(local) {
            _ if is_zero_date(local) => (0, 0),
            None => (self.offset, self.offset),
            Some(AmbiguousOffset::Unambiguous { offset }) => (offset.seconds(), offset.seconds()),
            Some(AmbiguousOffset::Gap { before, after } | AmbiguousOffset::Fold { before, after }) => {
                (before.seconds(), after.seconds())
            }
        };
        let instant = |offset: i32| local.saturating_sub(i64::from(offset) * SECOND);
        (instant(a.max(b)), instant(a.min(b)))
    }

    /// Whether the clocks jump over this local time.
    pub fn skips(&self, local: i64) -> bool {
        matches!(self.offsets(local), Some(AmbiguousOffset::Gap { .. }))
    }

    fn offsets(&self, local: i64) -> Option<AmbiguousOffset> {
        Some(self.rules.as_ref()?.to_ambiguous_timestamp(Offset::UTC.to_datetime(timestamp(local))).offset())
    }

    fn identity(&self) -> (i32, Option<&str>) {
        (self.offset, self.rules.as_ref().and_then(tz::TimeZone::iana_name))
    }
}

/// The zero date is the same in every zone.
fn is_zero_date(at: i64) -> bool {
    crate::temporal::split(at).0 == crate::temporal::ZERO_DAY
}

/// The whole second of a time, or the nearest that `jiff` can represent.
fn timestamp(micros: i64) -> Timestamp {
    Timestamp::from_second(micros.div_euclid(SECOND)).unwrap_or(if micros < 0 {
        Timestamp::MIN
    } else {
        Timestamp::MAX
    })
}

/// The name, or the offset as `+02:00`.
impl fmt::Display for TimeZone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.identity() {
            (_, Some(name)) => f.write_str(name),
            (offset, None) => {
                let (sign, minutes) = (if offset < 0 { '-' } else { '+' }, offset.unsigned_abs() / 60);
                write!(f, "{sign}{:02}:{:02}", minutes / 60, minutes % 60)
            }
        }
    }
}

impl Ord for TimeZone {
    fn cmp(&self, other: &TimeZone) -> Ordering {
        self.identity().cmp(&other.identity())
    }
}

impl PartialOrd for TimeZone {
    fn partial_cmp(&self, other: &TimeZone) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for TimeZone {
    fn eq(&self, other: &TimeZone) -> bool {
        self.identity() == other.identity()
    }
}

impl Eq for TimeZone {}

/// The names of all time zones, in order.
pub fn names() -> Vec<String> {
    let mut names: Vec<String> = jiff::tz::db().available().map(|name| name.as_str().to_owned()).collect();
    names.sort_unstable();
    names
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::temporal;

    #[test]
    fn names_and_offsets_are_normalized() {
        let read = |text: &str| TimeZone::parse(text).map(|zone| zone.to_string());
        assert_eq!(read("europe/berlin").as_deref(), Some("Europe/Berlin"));
        assert_eq!(read("-5:3").as_deref(), Some("-05:03"));
        for invalid in
            ["", "+14:01", "-14:00", "+1:60", "+1", "++1:00", "Mars/Olympus", "Etc/Unknown", "../UTC"]
        {
            assert_eq!(read(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn changes_of_the_clocks() {
        let (zone, at) = (TimeZone::parse("Europe/Berlin").unwrap(), |text| temporal::parse(text).unwrap().0);
        assert_eq!(zone.instant(at("2024-03-31 02:30:00")), at("2024-03-31 01:00:00"));
        assert_eq!(zone.instant(at("2024-10-27 02:30:00")), at("2024-10-27 00:30:00"));
        assert_eq!(zone.local(at("2024-10-27 01:30:00")), at("2024-10-27 02:30:00"));
    }

    proptest! {
        /// Index ranges rely on this.
        #[test]
        fn bounds_include_every_matching_instant(
            change in prop::sample::select(vec![1_711_846_800i64, 1_729_990_800]),
            instant in -7200i64..7200,
            local in -3600i64..14_400,
        ) {
            let zone = TimeZone::parse("Europe/Berlin").unwrap();
            let (instant, local) = ((change + instant) * SECOND, (change + local) * SECOND);
            let (lower, upper) = zone.instants(local);
            prop_assert!(zone.local(instant) < local || instant >= lower);
            prop_assert!(zone.local(instant) > local || instant <= upper);
        }

        #[test]
        fn extreme_times_never_panic(at: i64) {
            let zone = TimeZone::parse("America/New_York").unwrap();
            zone.instant(zone.local(at));
        }
    }
}

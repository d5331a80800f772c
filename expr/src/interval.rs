//! Spans of time: what is so much later, how far two times lie apart, and the parts of a time.

use super::temporal::{self, DAY, date_time, split};

/// What a span is counted in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unit {
    /// So many months.
    Months(i64),
    /// So many microseconds.
    Micros(i64),
}

impl Unit {
    /// By its name, in small letters.
    pub fn from_name(name: &str) -> Option<Unit> {
        Some(match name {
            "microsecond" => Unit::Micros(1),
            "second" => Unit::SECOND,
            "minute" => Unit::Micros(60_000_000),
            "hour" => Unit::Micros(3_600_000_000),
            "day" => Unit::Micros(DAY),
            "week" => Unit::Micros(7 * DAY),
            "month" => Unit::Months(1),
            "quarter" => Unit::Months(3),
            "year" => Unit::Months(12),
            _ => return None,
        })
    }

    /// Of which there may be a part, too.
    pub const SECOND: Unit = Unit::Micros(1_000_000);

    /// Whether it leaves the time of day alone.
    pub fn is_of_days(self) -> bool {
        match self {
            Unit::Months(_) => true,
            Unit::Micros(micros) => micros >= DAY,
        }
    }
}

/// The time that is so many units later; `None` outside the years that there are. Where a month is too short its last day counts.
pub fn later(at: i64, count: i64, unit: Unit) -> Option<i64> {
    let found = match unit {
        Unit::Micros(micros) => at.checked_add(count.checked_mul(micros)?)?,
        Unit::Months(months) => {
            let (days, of_day) = split(at);
            let (year, month, day) = temporal::civil(days);
            let month = (year * 12 + month - 1).checked_add(count.checked_mul(months)?)?;
            let (year, month) = (month.div_euclid(12), month.rem_euclid(12) + 1);
            let last = (28..=31).rev().find_map(|last| temporal::days(year, month, day.min(last)))?;
            date_time(last, of_day)
        }
    };
    let years = date_time(temporal::days(1, 1, 1)?, 0)..date_time(temporal::days(9999, 12, 31)?, DAY);
    years.contains(&found).then_some(found)
}

/// How many whole units lie between two times; negative if the second is earlier.
pub fn between(from: i64, to: i64, unit: Unit) -> i64 {
    match unit {
        Unit::Micros(micros) => to.saturating_sub(from) / micros,
        Unit::Months(months) => {
            let (first, last) = (from.min(to), from.max(to));
            let parts = |at: i64| {
                let (days, of_day) = split(at);
                let (year, month, day) = temporal::civil(days);
                (year * 12 + month, (day, of_day))
            };
            let ((first, begin), (last, end)) = (parts(first), parts(last));
            let whole = (last - first - i64::from(end < begin)) / months;
            if to < from { -whole } else { whole }
        }
    }
}

/// A part of a time, by its name in small letters.
pub fn part(name: &str, at: i64) -> Option<i64> {
    let (days, micros) = split(at);
    let (year, month, day) = temporal::civil(days);
    let since_monday = (i64::from(days) + 3).rem_euclid(7);
    Some(match name {
        "year" => year,
        "quarter" => (month + 2) / 3,
        "month" => month,
        "day" | "dayofmonth" => day,
        "dayofyear" => i64::from(days - temporal::days(year, 1, 1)?) + 1,
        "weekday" => since_monday,
        "dayofweek" => (since_monday + 1) % 7 + 1,
        "hour" => micros / 3_600_000_000,
        "minute" => micros / 60_000_000 % 60,
        "second" => micros / 1_000_000 % 60,
        "microsecond" => micros % 1_000_000,
        _ => return None,
    })
}

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
const WEEKDAYS: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];

/// The time as DATE_FORMAT writes it.
///
/// # Errors
/// The letter behind a `%` that is not known: those of weeks.
pub fn format(at: i64, format: &str) -> Result<String, char> {
    let of = |name: &str| part(name, at).unwrap_or(0);
    let (hour, day) = (of("hour"), of("day"));
    let half = (hour + 11) % 12 + 1;
    let month = MONTHS[(of("month") - 1) as usize % 12];
    let weekday = WEEKDAYS[of("weekday") as usize % 7];
    let noon = if hour < 12 { "AM" } else { "PM" };
    let clock = |hour: i64| format!("{hour:02}:{:02}:{:02}", of("minute"), of("second"));
    let mut text = String::new();
    let mut chars = format.chars();
    while let Some(char) = chars.next() {
        let letter = match char {
            '%' => chars.next().unwrap_or('%'),
            other => {
                text.push(other);
                continue;
            }
        };
        text += &match letter {
            'Y' => format!("{:04}", of("year")),
            'y' => format!("{:02}", of("year") % 100),
            'm' => format!("{:02}", of("month")),
            'c' => of("month").to_string(),
            'M' => month.to_owned(),
            'b' => month[..3].to_owned(),
            'd' => format!("{day:02}"),
            'e' => day.to_string(),
            'D' => {
                let suffix = match (day % 10, day / 10) {
                    (1, 0 | 2 | 3) => "st",
                    (2, 0 | 2) => "nd",
                    (3, 0 | 2) => "rd",
                    _ => "th",
                };
                format!("{day}{suffix}")
            }
            'j' => format!("{:03}", of("dayofyear")),
            'W' => weekday.to_owned(),
            'a' => weekday[..3].to_owned(),
            'w' => (of("dayofweek") - 1).to_string(),
            'H' => format!("{hour:02}"),
            'k' => hour.to_string(),
            'h' | 'I' => format!("{half:02}"),
            'l' => half.to_string(),
            'i' => format!("{:02}", of("minute")),
            's' | 'S' => format!("{:02}", of("second")),
            'f' => format!("{:06}", of("microsecond")),
            'p' => noon.to_owned(),
            'T' => clock(hour),
            'r' => format!("{} {noon}", clock(half)),
            'U' | 'u' | 'V' | 'v' | 'X' | 'x' => return Err(letter),
            other => other.to_string(),
        };
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn at(text: &str) -> i64 {
        temporal::parse(text).unwrap().0
    }

    #[test]
    fn golden_spans() {
        let later = |text: &str, count: i64, unit: &str| {
            let found = later(at(text), count, Unit::from_name(unit).unwrap());
            found.map(|at| temporal::date_time_text(at, 0))
        };
        let good = |text: &str| Some(text.to_owned());
        assert_eq!(later("2024-01-31", 1, "month"), good("2024-02-29 00:00:00"));
        assert_eq!(later("2024-02-29 12:00:00", -1, "year"), good("2023-02-28 12:00:00"));
        assert_eq!(later("2023-12-31 23:59:59", 1, "second"), good("2024-01-01 00:00:00"));
        assert_eq!(later("2024-01-01", -1, "quarter"), good("2023-10-01 00:00:00"));
        assert_eq!(
            [later("9999-12-31", 1, "day"), later("0001-01-01", -1, "microsecond")],
            [const { None }; 2]
        );
        assert_eq!(
            [later("2024-01-01", i64::MAX, "year"), later("2024-01-01", i64::MIN, "day")],
            [const { None }; 2]
        );
        let between = |unit: &str, a: &str, b: &str| between(at(a), at(b), Unit::from_name(unit).unwrap());
        assert_eq!(between("month", "2003-02-01", "2003-05-01"), 3);
        assert_eq!(between("month", "2003-02-02", "2003-05-01"), 2);
        assert_eq!(between("year", "2002-05-01", "2001-01-01"), -1);
        assert_eq!(between("minute", "2003-02-01", "2003-05-01 12:05:55"), 128_885);
        assert_eq!(between("day", "2024-01-02", "2024-01-01 00:00:01"), 0);
    }

    #[test]
    fn golden_parts() {
        let of = |name: &str| part(name, at("2024-02-29 13:05:09.25")).unwrap();
        let names =
            ["year", "quarter", "month", "day", "dayofyear", "weekday", "dayofweek", "hour", "microsecond"];
        assert_eq!(names.map(of), [2024, 1, 2, 29, 60, 3, 5, 13, 250_000]);
        let text = |text: &str| format(at("2024-02-01 13:05:09.25"), text);
        assert_eq!(text("%Y-%m-%d %H:%i:%s.%f").unwrap(), "2024-02-01 13:05:09.250000");
        assert_eq!(
            text("%W the %D of %M %y, %r %% %q").unwrap(),
            "Thursday the 1st of February 24, 01:05:09 PM % q"
        );
        assert_eq!(text("%u"), Err('u'));
    }

    proptest! {
        #[test]
        fn spans_are_measured_as_they_were_added(
            from in -60_000_000_000_000_000i64..250_000_000_000_000_000, count in -100_000i64..100_000, odd: String,
        ) {
            for unit in ["microsecond", "second", "hour", "day", "week"].map(|name| Unit::from_name(name).unwrap()) {
                if let Some(to) = later(from, count, unit) {
                    prop_assert_eq!(between(from, to, unit), count);
                }
            }
            let _ = format(from, &odd);
        }
    }
}

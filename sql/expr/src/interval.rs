//! Spans of time: what is so much later, how far two times lie apart, and the parts of a time.

use super::{
    temporal::{self, DAY, date_time, split},
    temporal_input::Fields,
};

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

/// The fields of a compound unit: the name, how many make one of the field before, and the digits in EXTRACT.
const FIELDS: [(&str, i64, u32); 7] = [
    ("year", 1, 4),
    ("month", 12, 2),
    ("day", 1, 2),
    ("hour", 24, 2),
    ("minute", 60, 2),
    ("second", 60, 2),
    ("microsecond", 1_000_000, 6),
];

/// A unit of several fields, such as DAY_MINUTE.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Compound {
    /// Indexes into `FIELDS`.
    first: usize,
    last: usize,
}

impl Compound {
    /// By its name, in lower case.
    pub fn from_name(name: &str) -> Option<Compound> {
        let index = |name: &str| FIELDS.iter().position(|field| field.0 == name);
        let (first, last) = name.split_once('_')?;
        let (first, last) = (index(first)?, index(last)?);
        (first < last && (first >= 2 || last == 1)).then_some(Compound { first, last })
    }

    /// The name of its last field.
    pub fn smallest(self) -> &'static str {
        FIELDS[self.last].0
    }

    /// Reads an interval as a count of the last field. Any characters separate the numbers, and leading fields can be omitted.
    pub fn count(self, text: &[u8]) -> Option<i64> {
        let fields = &FIELDS[self.first..=self.last];
        let numbers = text.split(|byte| !byte.is_ascii_digit()).filter(|digits| !digits.is_empty());
        let numbers: Vec<&[u8]> = numbers.take(fields.len() + 1).collect();
        let mut count = 0i64;
        for (digits, (name, factor, _)) in
            numbers.iter().zip(&fields[fields.len().checked_sub(numbers.len())?..])
        {
            // Microseconds are a fraction: `1.5` has 500,000.
            let missing = if *name == "microsecond" { 6usize.saturating_sub(digits.len()) } else { 0 };
            let number = str::from_utf8(digits).ok()?.parse::<i64>().ok()? * 10i64.pow(missing as u32);
            count = count.checked_mul(*factor)?.checked_add(number)?;
        }
        Some(if text.trim_ascii_start().starts_with(b"-") { -count } else { count })
    }

    /// The digits of its fields, for a day of the month and the microseconds of a time.
    pub fn digits(self, day: i64, micros: i64) -> i64 {
        let seconds = micros / 1_000_000;
        let values = [0, 0, day, seconds / 3600, seconds / 60 % 60, seconds % 60, micros % 1_000_000];
        let append =
            |sum: i64, at: usize| sum.saturating_mul(10i64.pow(FIELDS[at].2)).saturating_add(values[at]);
        (self.first..=self.last).fold(0, append)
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
    let since_monday = temporal::weekday(days) as i64;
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

/// The time as DATE_FORMAT writes it.
///
/// # Errors
/// `%` if the time is outside the years 1 to 9999 and the format cannot express it.
pub fn format(at: i64, format: &str) -> Result<String, char> {
    super::date_format::date(Fields::of(at, true), format).ok_or('%')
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
        assert_eq!(text("%U %u %x-%v").unwrap(), "04 05 2024-05");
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

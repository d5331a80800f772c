//! Week numbers, and the formats of DATE_FORMAT and TIME_FORMAT.

use std::fmt::Write;

use crate::{temporal, temporal_input::Fields};

/// The names of the months.
pub(crate) const MONTHS: [&str; 12] = [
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
/// The names of the days, from Monday.
pub(crate) const WEEKDAYS: [&str; 7] =
    ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];

/// The first day of a year's week 1, counted from 1970, in one of the modes of WEEK.
pub(crate) fn first_week(year: i64, mode: u8) -> i64 {
    let before = year - 1;
    let january =
        before * 365 + before.div_euclid(4) - before.div_euclid(100) + before.div_euclid(400) - 719_162;
    let from_monday = mode & 1 != 0;
    // Week 1 is the first with four days in the year, or else the first that starts in it.
    let four_days_suffice = from_monday != (mode & 4 != 0);
    let into_week = (january + if from_monday { 3 } else { 4 }).rem_euclid(7);
    january - into_week + if into_week == 0 || four_days_suffice && into_week < 4 { 0 } else { 7 }
}

/// The year and the week of a day, in one of the modes of WEEK. Without bit 2, the days before week 1 are week 0.
pub fn week(days: i32, mode: u8) -> (i64, i64) {
    let (own, day) = (temporal::civil(days).0, i64::from(days));
    let year = match mode & 2 {
        0 => own,
        _ => [own + 1, own].into_iter().find(|year| day >= first_week(*year, mode)).unwrap_or(own - 1),
    };
    (year, (day - first_week(year, mode)).div_euclid(7) + 1)
}

/// Formats a date; `None` if the format needs a month or a day that is zero.
pub fn date(date: Fields, format: &str) -> Option<String> {
    let days = date.instant().map(|at| temporal::split(at).0);
    expand(format, String::new(), date, days)
}

/// Formats a TIME; `None` if the format needs a date. Numeric parts of a date are zero.
pub fn time(span: i64, format: &str) -> Option<String> {
    let sign = if span < 0 { "-" } else { "" };
    expand(format, sign.into(), Fields { micros: span.saturating_abs(), ..Fields::default() }, None)
}

fn expand(format: &str, mut text: String, date: Fields, days: Option<i32>) -> Option<String> {
    let Fields { year, month, day, micros, .. } = date;
    let (hour, minute, second) = (micros / 3_600_000_000, micros / 60_000_000 % 60, micros / 1_000_000 % 60);
    let (half, noon) = ((hour + 11) % 12 + 1, if hour % 24 < 12 { "AM" } else { "PM" });
    let month_name = || MONTHS.get(usize::try_from(month - 1).ok()?);
    let weekday = days.map(temporal::weekday);
    let mut characters = format.chars();
    while let Some(character) = characters.next() {
        if character != '%' {
            text.push(character);
            continue;
        }
        match characters.next().unwrap_or('%') {
            'Y' => write!(text, "{year:04}"),
            'y' => write!(text, "{:02}", year % 100),
            'm' => write!(text, "{month:02}"),
            'c' => write!(text, "{month}"),
            'M' => text.write_str(month_name()?),
            'b' => text.write_str(&month_name()?[..3]),
            'd' => write!(text, "{day:02}"),
            'e' => write!(text, "{day}"),
            'D' if (year, month, day) == (0, 0, 0) => return None,
            'D' => write!(text, "{day}{}", ordinal_suffix(day)),
            'j' => write!(text, "{:03}", days? - temporal::days(year, 1, 1)? + 1),
            'W' => text.write_str(WEEKDAYS[weekday?]),
            'a' => text.write_str(&WEEKDAYS[weekday?][..3]),
            'w' => write!(text, "{}", (weekday? + 1) % 7),
            'U' => write!(text, "{:02}", week(days?, 0).1),
            'u' => write!(text, "{:02}", week(days?, 1).1),
            'V' => write!(text, "{:02}", week(days?, 2).1),
            'v' => write!(text, "{:02}", week(days?, 3).1),
            'X' => write!(text, "{:04}", week(days?, 2).0),
            'x' => write!(text, "{:04}", week(days?, 3).0),
            'H' => write!(text, "{hour:02}"),
            'k' => write!(text, "{hour}"),
            'h' | 'I' => write!(text, "{half:02}"),
            'l' => write!(text, "{half}"),
            'i' => write!(text, "{minute:02}"),
            's' | 'S' => write!(text, "{second:02}"),
            'f' => write!(text, "{:06}", micros % 1_000_000),
            'p' => text.write_str(noon),
            'T' => write!(text, "{hour:02}:{minute:02}:{second:02}"),
            'r' => write!(text, "{half:02}:{minute:02}:{second:02} {noon}"),
            other => text.write_char(other),
        }
        .ok()?;
    }
    Some(text)
}

fn ordinal_suffix(day: i64) -> &'static str {
    match (day % 10, day / 10) {
        (1, 0 | 2 | 3) => "st",
        (2, 0 | 2) => "nd",
        (3, 0 | 2) => "rd",
        _ => "th",
    }
}

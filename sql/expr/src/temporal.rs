//! Days and times of the proleptic Gregorian calendar, as MySQL counts and writes them. No zones: what is here is a wall clock.

use super::temporal_input;

/// The end of the year 9999, in microseconds since 1970.
pub const END: i64 = 2_932_897 * DAY;
/// Microseconds of a day.
pub const DAY: i64 = 86_400_000_000;
/// The day's number that stands for `0000-00-00`. It sorts before all days of the year 0.
pub const ZERO_DAY: i32 = -719_560;
/// `0000-00-00 00:00:00`, in microseconds since 1970.
pub const ZERO: i64 = ZERO_DAY as i64 * DAY;
const _: () = assert!(ZERO == twofold_proto::catalog::way_back::ZERO_TIMESTAMP);
/// The first day after those that there are: years are 1 to 9999.
const YEARS: std::ops::RangeInclusive<i64> = 1..=9999;

/// The day's number, from 1970-01-01; `None` if there is no such day.
pub fn days(year: i64, month: i64, day: i64) -> Option<i32> {
    if !YEARS.contains(&year) || !(1..=12).contains(&month) || day < 1 || day > month_length(year, month) {
        return None;
    }
    // Years that begin in March have their odd day at the end.
    let shifted = if month <= 2 { year - 1 } else { year };
    let (era, of_era) = (shifted.div_euclid(400), shifted.rem_euclid(400));
    let of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    let number = era * 146_097 + of_era * 365 + of_era / 4 - of_era / 100 + of_year - 719_468;
    i32::try_from(number).ok()
}

fn month_length(year: i64, month: i64) -> i64 {
    let leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    match month {
        4 | 6 | 9 | 11 => 30,
        2 if leap => 29,
        2 => 28,
        _ => 31,
    }
}

/// Year, month and day of a day's number.
pub fn civil(days: i32) -> (i64, i64, i64) {
    if days == ZERO_DAY {
        return (0, 0, 0);
    }
    let shifted = i64::from(days) + 719_468;
    let (era, of_era) = (shifted.div_euclid(146_097), shifted.rem_euclid(146_097));
    let year_of_era = (of_era - of_era / 1460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let march_month = (5 * of_year + 2) / 153;
    let month = if march_month < 10 { march_month + 3 } else { march_month - 9 };
    let year = year_of_era + era * 400 + i64::from(month <= 2);
    (year, month, of_year - (153 * march_month + 2) / 5 + 1)
}

/// The days since Monday of a day's number.
pub fn weekday(days: i32) -> usize {
    (i64::from(days) + 3).rem_euclid(7) as usize
}

/// Microseconds since midnight; `None` if there is no such time of day.
pub fn micros_of_day(hour: i64, minute: i64, second: i64, micros: u32) -> Option<i64> {
    let good = (0..24).contains(&hour) && (0..60).contains(&minute) && (0..60).contains(&second);
    (good && micros < 1_000_000).then(|| ((hour * 60 + minute) * 60 + second) * 1_000_000 + i64::from(micros))
}

/// Microseconds since 1970.
#[inline]
pub fn date_time(days: i32, micros: i64) -> i64 {
    // Other frontends can store days that are out of range.
    i64::from(days).saturating_mul(DAY).saturating_add(micros)
}

/// The day's number, and the microseconds since its midnight.
pub fn split(at: i64) -> (i32, i64) {
    // The years that there are fit.
    (at.div_euclid(DAY) as i32, at.rem_euclid(DAY))
}

/// Rounded down to so many digits of a second.
pub fn truncate(at: i64, digits: u8) -> i64 {
    at - at.rem_euclid(10i64.pow(6 - u32::from(digits.min(6))))
}

/// Rounded to so many digits of a second.
pub fn round(at: i64, digits: u8) -> i64 {
    let unit = 10i64.pow(6 - u32::from(digits.min(6)));
    at.saturating_add(unit / 2).div_euclid(unit).saturating_mul(unit)
}

/// `2024-02-29`.
pub(crate) fn date_text(days: i32) -> String {
    let mut text = Vec::with_capacity(10);
    put_date(days, &mut text);
    String::from_utf8(text).expect("a date is ASCII")
}

/// Appends `date_text`.
pub fn put_date(days: i32, out: &mut Vec<u8>) {
    let (year, month, day) = civil(days);
    match year {
        0..=9999 => out.extend_from_slice([two_digits(year / 100), two_digits(year % 100)].as_flattened()),
        // Other frontends can store days that are out of range.
        _ => out.extend_from_slice(format!("{year:04}").as_bytes()),
    }
    out.extend_from_slice([after(b'-', month), after(b'-', day)].as_flattened());
}

/// Appends [`date_time_text`].
pub fn put_date_time(at: i64, digits: u8, out: &mut Vec<u8>) {
    let (days, micros) = split(at);
    let (seconds, fraction) = (micros / 1_000_000, micros % 1_000_000);
    put_date(days, out);
    let clock = [after(b' ', seconds / 3600), after(b':', seconds / 60 % 60), after(b':', seconds % 60)];
    out.extend_from_slice(clock.as_flattened());
    if digits > 0 {
        let fraction = [fraction / 10_000, fraction / 100 % 100, fraction % 100].map(two_digits);
        out.push(b'.');
        out.extend_from_slice(&fraction.as_flattened()[..usize::from(digits.min(6))]);
    }
}

/// The digits of a number below 100.
fn two_digits(number: i64) -> [u8; 2] {
    [b'0' + number as u8 / 10, b'0' + number as u8 % 10]
}

fn after(separator: u8, number: i64) -> [u8; 3] {
    let [tens, ones] = two_digits(number);
    [separator, tens, ones]
}

/// `2024-02-29 12:00:00`, with so many digits of a second.
pub fn date_time_text(at: i64, digits: u8) -> String {
    let mut text = Vec::with_capacity(26);
    put_date_time(at, digits, &mut text);
    String::from_utf8(text).expect("a time is ASCII")
}

/// Reads a day, maybe with the time: `2024-2-29`, `24-02-29T1:02:03.5`, `20240229010203`; any punctuation stands between the
/// parts. The last one says whether all of the text was read.
pub fn parse(text: &str) -> Option<(i64, bool)> {
    let read = temporal_input::date_from_text(text.as_bytes())?;
    Some((read.value.instant()?, read.complete))
}

/// Rounds a TIME to `digits` fractional digits; ties go away from zero.
pub(crate) fn round_span(span: i64, digits: u8) -> i64 {
    round(span.saturating_abs(), digits) * span.signum()
}

/// The longest span: 838:59:59.
pub const SPAN_MAX: i64 = (838 * 3600 + 59 * 60 + 59) * 1_000_000;

/// `-26:03:00`, with so many digits of a second.
pub(crate) fn span_text(span: i64, digits: u8) -> String {
    let (sign, span) = (if span < 0 { "-" } else { "" }, span.unsigned_abs());
    let seconds = span / 1_000_000;
    let mut text = format!("{sign}{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60);
    if digits > 0 {
        let fraction = format!("{:06}", span % 1_000_000);
        text.push('.');
        text.push_str(&fraction[..usize::from(digits.min(6))]);
    }
    text
}

/// Reads a span: `12:30`, `-1 2:03:04.5` (with days), `123004`; of a day with its time, the time. `None` for anything else, and for
/// what is longer than there are.
pub fn parse_span(text: &str) -> Option<i64> {
    temporal_input::time_from_text(text.as_bytes()).filter(|read| read.complete).map(|read| read.value)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn golden_days() {
        assert_eq!(days(1970, 1, 1), Some(0));
        assert_eq!(days(2000, 3, 1), Some(11_017));
        assert_eq!(days(1, 1, 1), Some(-719_162));
        assert_eq!(days(9999, 12, 31), Some(2_932_896));
        let none = [
            (0, 1, 1),
            (10_000, 1, 1),
            (2023, 2, 29),
            (1900, 2, 29),
            (2024, 13, 1),
            (2024, 4, 31),
            (2024, 4, 0),
        ];
        assert!(none.into_iter().all(|(year, month, day)| days(year, month, day).is_none()));
        assert!(days(2000, 2, 29).is_some());
    }

    #[test]
    fn golden_texts() {
        let read = |text: &str| parse(text).map(|(at, all)| (date_time_text(at, 6), all));
        let good = |text: &str| Some((text.to_owned(), true));
        assert_eq!(read("2024-02-29"), good("2024-02-29 00:00:00.000000"));
        assert_eq!(read("2024-2-9 1:02:3.5"), good("2024-02-09 01:02:03.500000"));
        assert_eq!(read("2024/02/29T23.59.59"), good("2024-02-29 23:59:59.000000"));
        assert_eq!(read("20240229010203.1234567"), good("2024-02-29 01:02:03.123457"));
        assert_eq!(read("691231"), good("2069-12-31 00:00:00.000000"));
        assert_eq!(read("70-1-1"), good("1970-01-01 00:00:00.000000"));
        assert_eq!(read("2024-02-29 12:00:00x").map(|(_, all)| all), Some(false));
        assert_eq!(
            [read("2024-02-30"), read("abc"), read(""), read("2024-01"), read("2024-01-01 25:00:00")],
            [const { None }; 5]
        );
        assert_eq!(date_time_text(-1, 0), "1969-12-31 23:59:59");
        assert_eq!(date_time_text(round(1_999_999, 2), 2), "1970-01-01 00:00:02.00");
    }

    #[test]
    fn golden_spans() {
        let read = |text: &str| parse_span(text).map(|span| span_text(span, 1));
        let good = |text: &str| Some(text.to_owned());
        assert_eq!(read("12:30"), good("12:30:00.0"));
        assert_eq!(read("-1 2:03:04.5"), good("-26:03:04.5"));
        assert_eq!(read("838:59:59"), good("838:59:59.0"));
        assert_eq!(read("123004"), good("12:30:04.0"));
        assert_eq!(read("7"), good("00:00:07.0"));
        assert_eq!(read("2024-02-29 01:02:03"), good("01:02:03.0"));
        assert_eq!(
            ["839:00:00", "4294967295:00:00", "1:60", "abc", "", "1:2:3:4", "1:2:3x", "5:", ":"].map(read),
            [const { None }; 9]
        );
    }

    proptest! {
        #[test]
        fn spans_survive(span in -SPAN_MAX..=SPAN_MAX) {
            prop_assert_eq!(parse_span(&span_text(span, 6)), Some(span));
        }

        #[test]
        fn days_survive(number in -719_162i32..=2_932_896, micros in 0..DAY) {
            let (year, month, day) = civil(number);
            prop_assert_eq!(days(year, month, day), Some(number));
            let at = date_time(number, micros);
            prop_assert_eq!(split(at), (number, micros));
            prop_assert_eq!(parse(&date_time_text(at, 6)), Some((at, true)));
        }

        #[test]
        fn odd_texts_never_panic(text: String, near in "[0-9./:T -]{0,24}") {
            let _ = parse(&text);
            let _ = parse(&near);
            let _ = (parse_span(&text), parse_span(&near));
        }
    }
}

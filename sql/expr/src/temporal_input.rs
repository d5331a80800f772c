//! Reads dates and times from strings and numbers, in the forms that MySQL accepts.

use super::{
    temporal::{self, SPAN_MAX},
    time_zone::TimeZone,
};

const SECOND: i64 = 1_000_000;

/// The fields of a date as it was written. The month and day may be zero, or name a day that does not exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Fields {
    /// 0 to 9999.
    pub year: i64,
    /// 0 to 12.
    pub month: i64,
    /// 0 to 31.
    pub day: i64,
    /// Microseconds from midnight. Rounding or a zone offset can move it outside the day.
    pub micros: i64,
    /// Whether a time of day was written.
    pub has_time: bool,
    /// Fractional digits that were written, at most 6.
    pub precision: u8,
    /// Whether a zone offset was written. The other fields are then in UTC.
    pub has_offset: bool,
}

/// A value that was read from the start of the input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Read<T> {
    /// The value.
    pub value: T,
    /// False if the rest of the input was dropped or the value was clamped.
    pub complete: bool,
}

impl Fields {
    /// The fields of a time in microseconds since 1970.
    pub fn of(at: i64, has_time: bool) -> Fields {
        let (days, micros) = temporal::split(at);
        let (year, month, day) = temporal::civil(days);
        Fields { year, month, day, micros, has_time, precision: 0, has_offset: false }
    }

    fn new([year, month, day, hour, minute, second]: [i64; 6], has_time: bool) -> Option<Fields> {
        let micros = temporal::micros_of_day(hour, minute, second, 0)?;
        (year <= 9999 && month <= 12 && day <= 31).then_some(Fields {
            year,
            month,
            day,
            micros,
            has_time,
            precision: 0,
            has_offset: false,
        })
    }

    /// Microseconds since 1970; `None` if the date does not exist.
    pub fn instant(self) -> Option<i64> {
        let days = match self.year {
            // MySQL has a year 0, and it is not a leap year.
            0 => temporal::days(1, self.month, self.day)? - 365 - i32::from(self.month <= 2),
            year => temporal::days(year, self.month, self.day)?,
        };
        Some(temporal::date_time(days, self.micros)).filter(|at| *at < temporal::END)
    }

    /// Like [`Fields::instant`], on a clock in this zone. Only a time with an offset depends on the zone.
    pub fn local(self, zone: &TimeZone) -> Option<i64> {
        self.instant().map(|at| if self.has_offset { zone.local(at) } else { at })
    }

    /// Like [`Fields::instant`], but also for the zero date.
    pub(crate) fn instant_or_zero(self) -> Option<i64> {
        match self.is_zero() {
            true => Some(temporal::ZERO + self.micros.clamp(0, temporal::DAY - 1)),
            false => self.instant(),
        }
    }

    /// Whether the date is `0000-00-00`.
    pub fn is_zero(self) -> bool {
        (self.year, self.month, self.day) == (0, 0, 0)
    }

    /// Whether the month or the day is zero.
    pub fn is_partial(self) -> bool {
        self.month == 0 || self.day == 0
    }

    /// Whether the month does not have this day, as in February 30.
    pub(crate) fn is_beyond_month(self) -> bool {
        !self.is_partial() && Fields { micros: 0, ..self }.instant().is_none()
    }
}

struct Cursor<'t>(&'t [u8]);

impl<'t> Cursor<'t> {
    fn take_while(&mut self, most: usize, wanted: impl Fn(&u8) -> bool) -> &'t [u8] {
        let length = self.0.iter().take(most).take_while(|byte| wanted(byte)).count();
        let (taken, rest) = self.0.split_at(length);
        self.0 = rest;
        taken
    }

    fn eat(&mut self, byte: u8) -> bool {
        !self.take_while(1, |next| *next == byte).is_empty()
    }

    fn digits(&mut self) -> &'t [u8] {
        self.take_while(usize::MAX, u8::is_ascii_digit)
    }

    /// Reads `.5` as rounded microseconds, and the number of digits.
    fn fraction(&mut self) -> (i64, u8) {
        let digits = if self.eat(b'.') { self.digits() } else { &[] };
        let seven = &digits[..digits.len().min(7)];
        ((integer(seven) * 10i64.pow(7 - seven.len() as u32) + 5) / 10, digits.len().min(6) as u8)
    }

    /// Reads an optional `+01:30` as microseconds; `None` if it is malformed.
    fn zone_offset(&mut self) -> Option<i64> {
        let negative = self.eat(b'-');
        if !negative && !self.eat(b'+') {
            return Some(0);
        }
        let (hours, colon, minutes) = (self.digits(), self.eat(b':'), self.digits());
        let offset = integer(hours) * 60 + integer(minutes);
        let valid = hours.len() == 2 && colon && minutes.len() == 2 && integer(minutes) < 60;
        let in_range = (i64::from(negative)..=14 * 60).contains(&offset);
        (valid && in_range && self.0.is_empty())
            .then(|| if negative { -offset } else { offset } * 60 * SECOND)
    }
}

/// Saturates above every valid field, and low enough that arithmetic on seconds cannot overflow.
fn integer(digits: &[u8]) -> i64 {
    digits.iter().fold(0, |value, digit| (value * 10 + i64::from(digit - b'0')).min(1 << 40))
}

/// The year from 1970 to 2069 that ends with these digits.
pub(crate) fn two_digit_year(year: i64) -> i64 {
    if year < 70 { 2000 + year } else { 1900 + year }
}

/// Reads `2024-2-29`, `24/02/29T1:02:03.5+01:00` or `20240229010203`. A zone offset is converted to UTC.
pub fn date_from_text(text: &[u8]) -> Option<Read<Fields>> {
    let mut cursor = Cursor(text.trim_ascii());
    let run = cursor.0.iter().take_while(|byte| byte.is_ascii_digit() || **byte == b'T').count();
    // Without separators the fields have fixed widths, and the total length gives the width of the year. As in MySQL, a trailing
    // space counts as a separator.
    let (year_width, width) = match text.trim_ascii_start().get(run) {
        None | Some(b'.') => (if matches!(run, 4 | 8 | 14..) { 4 } else { 2 }, 2),
        Some(_) => (run, usize::MAX),
    };
    let (mut parts, mut found) = ([0; 6], 0);
    while found < 6 && cursor.0.first().is_some_and(u8::is_ascii_digit) {
        parts[found] =
            integer(cursor.take_while(if found == 0 { year_width } else { width }, u8::is_ascii_digit));
        found += 1;
        if found == 6 || found == 3 && cursor.eat(b'T') {
            continue;
        }
        let separator =
            cursor.take_while(usize::MAX, |byte| byte.is_ascii_punctuation() || byte.is_ascii_whitespace());
        if found != 3 && separator.iter().any(u8::is_ascii_whitespace) {
            return None;
        }
    }
    if year_width == 2 && parts != [0; 6] {
        parts[0] = two_digit_year(parts[0]);
    }
    let mut value = Fields::new(parts, found > 3).filter(|_| found >= 3)?;
    if found == 6 {
        let (micros, precision) = cursor.fraction();
        let has_offset = matches!(cursor.0, [b'+' | b'-', ..]);
        value =
            Fields { micros: value.micros + micros - cursor.zone_offset()?, precision, has_offset, ..value };
    }
    Some(Read { value, complete: cursor.0.is_empty() })
}

/// Reads YYMMDD, YYYYMMDD, YYMMDDhhmmss or YYYYMMDDhhmmss. `micros` is the number's fraction.
pub fn date_from_number(number: i128, micros: i64) -> Option<Read<Fields>> {
    let number = i64::try_from(number).ok().filter(|number| *number >= 0 && micros >= 0)?;
    let has_time = number > 99_991_231;
    let (date, time) = if has_time { (number / 1_000_000, number % 1_000_000) } else { (number, 0) };
    let year = match date {
        1..=100 | 691_232..=700_100 => return None,
        101..=991_231 => two_digit_year(date / 10_000),
        _ => date / 10_000,
    };
    let parts = [year, date / 100 % 100, date % 100, time / 10_000, time / 100 % 100, time % 100];
    let mut value = Fields::new(parts, has_time)?;
    value.micros += if has_time { micros } else { 0 };
    Some(Read { value, complete: has_time || micros == 0 })
}

fn time_of_day(date: Read<Fields>) -> Option<Read<i64>> {
    let exists = date.value.is_partial() || date.value.instant().is_some();
    exists.then_some(Read { value: date.value.micros.rem_euclid(temporal::DAY), complete: date.complete })
}

/// Whether a string that is read as a TIME has the form of a date with a time of day.
pub(crate) fn has_date_and_time(text: &[u8]) -> bool {
    let text = text.trim_ascii();
    let mut cursor = Cursor(text);
    let digits = cursor.digits().len();
    let date = cursor.take_while(usize::MAX, |byte| byte.is_ascii_digit() || byte.is_ascii_punctuation());
    let separated =
        (digits >= 6 || date.len() >= 4) && matches!(cursor.0, [b' ' | b'T', b'0'..=b'9' | b' ', ..]);
    text.len() >= 12 && digits > 0 && (digits >= 12 || separated)
}

/// Reads `12:30`, `-1 2:03:04.5` (with days), `123004` or the time of a DATETIME, as microseconds.
pub(crate) fn time_from_text(text: &[u8]) -> Option<Read<i64>> {
    if has_date_and_time(text) {
        return time_of_day(date_from_text(text)?);
    }
    let mut cursor = Cursor(text.trim_ascii());
    let negative = cursor.eat(b'-');
    let length = cursor.0.len();
    let first = Some(integer(cursor.digits())).filter(|first| *first <= u32::MAX.into())?;
    let spaces = cursor.take_while(usize::MAX, u8::is_ascii_whitespace).len();
    let mut clock = match cursor.0 {
        [b'0'..=b'9', _, ..] if spaces > 0 => [first * 24 + integer(cursor.digits()), 0, 0],
        [b':', b'0'..=b'9', ..] => [first, 0, 0],
        _ => [first / 10_000, first / 100 % 100, first % 100],
    };
    for part in &mut clock[1..] {
        if matches!(cursor.0, [b':', b'0'..=b'9', ..]) && cursor.eat(b':') {
            *part = integer(cursor.digits());
        }
    }
    let (micros, _) = cursor.fraction();
    let has_exponent =
        matches!(cursor.0, [b'e' | b'E', b'0'..=b'9', ..] | [b'e' | b'E', b'-' | b'+', b'0'..=b'9', ..]);
    if has_exponent || cursor.0.len() == length {
        return None;
    }
    let time = clamped(negative, clock, micros)?;
    Some(Read { complete: time.complete && cursor.0.is_empty(), ..time })
}

/// Reads hhmmss, or the time of a number that is a DATETIME. `micros` is the number's fraction.
pub(crate) fn time_from_number(number: i128, micros: i64) -> Option<Read<i64>> {
    if number >= 10_000_000_000 {
        return time_of_day(date_from_number(number, micros).filter(|date| !date.value.is_partial())?);
    }
    let digits = i64::try_from(number.unsigned_abs()).ok().filter(|digits| *digits <= 8_385_959)?;
    clamped(number < 0 || micros < 0, [digits / 10_000, digits / 100 % 100, digits % 100], micros.abs())
}

fn clamped(negative: bool, [hours, minutes, seconds]: [i64; 3], micros: i64) -> Option<Read<i64>> {
    let span = hours.min(1000) * 3600 * SECOND + temporal::micros_of_day(0, minutes, seconds, 0)? + micros;
    Some(Read { value: span.min(SPAN_MAX) * if negative { -1 } else { 1 }, complete: span <= SPAN_MAX })
}

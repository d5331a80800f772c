//! STR_TO_DATE.

use super::{Call, Typed};
use crate::{
    date_format::{MONTHS, WEEKDAYS, first_week},
    error::SqlError,
    expression::convert::warn_truncated,
    temporal::{self, DAY},
    temporal_input::{Fields, two_digit_year},
    types::SqlType,
    value::Datum,
};

/// The kinds of specifier in a format, which decide the type of the result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct FormatParts {
    date: bool,
    time: bool,
    fraction: bool,
}

impl FormatParts {
    /// Those that are assumed of a format that is not a literal.
    const ALL: FormatParts = FormatParts { date: true, time: true, fraction: true };

    fn of(format: &[u8]) -> FormatParts {
        let (mut parts, mut bytes) =
            (FormatParts { date: false, time: false, fraction: false }, format.iter());
        while let Some(letter) = bytes.find(|byte| **byte == b'%').and_then(|_| bytes.next()) {
            parts.date |= b"MVUXYWabcdejmuvwxy".contains(letter);
            parts.time |= b"HISThiklrsf".contains(letter);
            parts.fraction |= *letter == b'f';
        }
        parts
    }

    fn sql_type(self) -> SqlType {
        let digits = if self.fraction { 6 } else { 0 };
        match (self.date, self.time) {
            (_, false) => SqlType::Date,
            (false, true) => SqlType::Time(digits),
            (true, true) => SqlType::DateTime(digits),
        }
    }
}

pub(super) fn result_type(call: &Typed<'_>) -> SqlType {
    let format = call.literal(1).filter(|_| call.types.len() == 2);
    format.map_or(FormatParts::ALL, |format| FormatParts::of(&format.into_bytes())).sql_type()
}

/// The fields that have been read, and the rest of the text.
#[derive(Default)]
struct Reader<'t> {
    rest: &'t [u8],
    year: i64,
    month: i64,
    day: i64,
    hour: i64,
    minute: i64,
    second: i64,
    micros: i64,
    has_half_day: bool,
    is_afternoon: bool,
    day_of_year: Option<i64>,
    /// Days since Monday.
    weekday: Option<i64>,
    /// The week and the year that it belongs to, each with its specifier.
    week: Option<(i64, u8)>,
    week_year: Option<(i64, u8)>,
}

impl<'t> Reader<'t> {
    fn take(&mut self, most: usize, wanted: fn(&u8) -> bool) -> &'t [u8] {
        let length = self.rest.iter().take(most).take_while(|byte| wanted(byte)).count();
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }

    /// A number of at most this many digits, and how many it has. A plus sign counts as one.
    fn digits(&mut self, most: usize) -> Option<(i64, usize)> {
        let sign = self.take(1, |byte| *byte == b'+').len();
        let digits = self.take(most - sign, u8::is_ascii_digit);
        Some((str::from_utf8(digits).ok()?.parse().ok()?, sign + digits.len()))
    }

    fn number(&mut self, most: usize) -> Option<i64> {
        self.digits(most).map(|(number, _)| number)
    }

    /// The index of the only name that starts with the next word. Names are cut to `length` letters first.
    fn name(&mut self, names: &[&str], length: usize) -> Option<i64> {
        let word = self.take(usize::MAX, u8::is_ascii_alphabetic);
        let starts = |name: &str| {
            word.len() <= length
                && name.as_bytes().get(..word.len()).is_some_and(|front| front.eq_ignore_ascii_case(word))
        };
        let mut found = (0..).zip(names).filter(|(_, name)| starts(name));
        found.next().filter(|_| found.next().is_none()).map(|(index, _)| index)
    }

    fn read(&mut self, mut format: &[u8]) -> Option<()> {
        loop {
            (format, self.rest) = (format.trim_ascii_start(), self.rest.trim_ascii_start());
            format = match format {
                _ if self.rest.is_empty() => return Some(()),
                [] => return Some(()),
                [b'%', letter, after @ ..] => self.field(*letter).map(|()| after)?,
                [literal, after @ ..] => {
                    self.rest = self.rest.strip_prefix(&[*literal])?;
                    after
                }
            };
        }
    }

    fn field(&mut self, letter: u8) -> Option<()> {
        match letter {
            b'Y' => {
                let (year, digits) = self.digits(4)?;
                self.year = if digits <= 2 { two_digit_year(year) } else { year };
            }
            b'y' => self.year = two_digit_year(self.number(2)?),
            b'm' | b'c' => self.month = self.number(2)?,
            b'M' => self.month = self.name(&MONTHS, usize::MAX)? + 1,
            b'b' => self.month = self.name(&MONTHS, 3)? + 1,
            b'd' | b'e' => self.day = self.number(2)?,
            b'D' => {
                self.day = self.number(2)?;
                self.take(2, |_| true);
            }
            b'H' | b'k' => self.hour = self.number(2)?,
            b'h' | b'I' | b'l' => (self.hour, self.has_half_day) = (self.number(2)?, true),
            b'i' => self.minute = self.number(2)?,
            b's' | b'S' => self.second = self.number(2)?,
            b'f' => {
                self.micros = self.digits(6).map(|(number, digits)| number * 10i64.pow(6 - digits as u32))?
            }
            b'p' => {
                let half = self.take(2, |_| true).to_ascii_uppercase();
                (self.has_half_day && matches!(&half[..], b"AM" | b"PM")).then_some(())?;
                self.is_afternoon = half == b"PM";
            }
            b'W' => self.weekday = Some(self.name(&WEEKDAYS, usize::MAX)?),
            b'a' => self.weekday = Some(self.name(&WEEKDAYS, 3)?),
            b'w' => self.weekday = Some((self.number(1).filter(|day| *day < 7)? + 6) % 7),
            b'j' => self.day_of_year = Some(self.number(3)?).filter(|day| *day > 0),
            b'U' | b'u' => self.week = Some((self.number(2).filter(|week| *week <= 53)?, letter)),
            b'V' | b'v' => self.week = Some((self.number(2).filter(|week| (1..=53).contains(week))?, letter)),
            b'X' | b'x' => self.week_year = Some((self.number(4)?, letter)),
            b'r' => self.read(b"%I:%i:%S %p")?,
            b'T' => self.read(b"%H:%i:%S")?,
            b'.' => _ = self.take(usize::MAX, u8::is_ascii_punctuation),
            b'@' => _ = self.take(usize::MAX, u8::is_ascii_alphabetic),
            b'#' => _ = self.take(usize::MAX, u8::is_ascii_digit),
            _ => return None,
        }
        Some(())
    }

    fn time_of_day(&self) -> Option<i64> {
        let hour = match self.hour {
            hour if !self.has_half_day => hour,
            hour @ 1..=12 => hour % 12 + 12 * i64::from(self.is_afternoon),
            _ => return None,
        };
        temporal::micros_of_day(hour, self.minute, self.second, self.micros as u32)
    }

    /// The day, counted from 1970.
    fn days(&self) -> Option<i64> {
        if let (Some((week, letter)), Some(weekday)) = (self.week, self.weekday) {
            let year = match (letter, self.week_year) {
                (b'V', Some((year, b'X'))) | (b'v', Some((year, b'x'))) => year,
                (b'U' | b'u', None) => self.year,
                _ => return None,
            };
            let from_monday = letter.is_ascii_lowercase();
            let weekday = if from_monday { weekday } else { (weekday + 1) % 7 };
            return Some(first_week(year, from_monday.into()) + (week - 1) * 7 + weekday);
        }
        let (month, day, more) = self.day_of_year.map_or((self.month, self.day, 0), |day| (1, 1, day - 1));
        Some(Fields { year: self.year, month, day, ..Fields::default() }.instant()?.div_euclid(DAY) + more)
    }
}

pub(super) fn str_to_date(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (text, format) = (call.bytes(0), call.bytes(1));
    let (mut reader, parts) = (Reader { rest: &text, ..Reader::default() }, FormatParts::of(&format));
    // The third argument is present if the format was not a literal. The result is then a DATETIME.
    let sql_type = if call.values.len() > 2 { FormatParts::ALL } else { parts }.sql_type();
    let value = reader.read(&format).and_then(|()| {
        let micros = reader.time_of_day()?;
        let at = || Some(reader.days()? * DAY + micros).filter(|at| *at < temporal::END);
        match sql_type {
            SqlType::Time(_) => Some(Datum::Time(micros)),
            SqlType::Date => at().map(|at| Datum::Date(temporal::split(at).0)),
            _ => at().map(Datum::DateTime),
        }
    });
    let Some(value) = value else { return call.null_for_incorrect("datetime") };
    if !reader.rest.trim_ascii().is_empty() {
        warn_truncated("datetime", &call.values[0], call.context)?;
    }
    Ok(value)
}

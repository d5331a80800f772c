//! Reads dates and times. The order of day and month is never guessed: the user specifies it, or a date of the file proves it.

use jiff::{civil::Date, fmt::strtime::BrokenDownTime};

const UNKNOWN_FORM: &str = "is not a valid date like 2026-03-14, 14.03.2026 or Sat, 14 Mar 2026; \
    for another form, or a year of two digits, use --date-format";
const MONTHS: &str = "january february march april may june july august september october november december";
const WEEKDAYS: &str = "monday tuesday wednesday thursday friday saturday sunday";

/// Which number comes first in a date that ends with its year.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Order {
    DayFirst,
    MonthFirst,
}

/// What a date shows about the [`Order`] of its file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Clue {
    /// It has a different meaning in each order.
    Ambiguous,
    /// With the separator of its numbers. Dates with another one can come from another country.
    Proves(Order, char),
}

/// How one file writes its dates.
#[derive(Debug, Default)]
pub struct Dates {
    /// The user's strptime format.
    pub format: Option<String>,
    /// With the separator and the line of the date that has proved it.
    pub order: Option<(Order, char, u64)>,
}

/// A date and a time of day, as SQL writes them.
#[derive(Debug)]
pub struct Moment {
    pub date: String,
    /// With its UTC offset, if it has one.
    pub time: Option<String>,
}

/// Takes between `least` and `most` digits from the start of `text`.
fn digits<'t>(text: &mut &'t str, least: usize, most: usize) -> Option<&'t str> {
    let count = text.bytes().take(most).take_while(u8::is_ascii_digit).count();
    let (digits, rest) = text.split_at(count);
    *text = rest;
    (count >= least).then_some(digits)
}

fn year_first(mut text: &str) -> Option<(String, &str)> {
    let year = digits(&mut text, 4, 4)?;
    let separator = text.chars().next().filter(|c| "-/.".contains(*c))?;
    text = &text[1..];
    let month = digits(&mut text, 1, 2)?;
    text = text.strip_prefix(separator)?;
    let day = digits(&mut text, 1, 2)?;
    Some((format!("{year}-{month:0>2}-{day:0>2}"), text))
}

fn number(text: &mut &str, least: usize, most: usize) -> Option<u16> {
    digits(text, least, most)?.parse().ok()
}

/// Takes a year that no further digit follows.
fn year(text: &mut &str) -> Option<u16> {
    number(text, 4, 5).filter(|year| (1000..=9999).contains(year))
}

fn valid_date(year: u16, month: u16, day: u16) -> Option<Date> {
    Date::new(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?).ok()
}

/// Reads `YYYYMMDD`. No date of the years 1900 to 2099 is also valid with its year last.
fn compact(mut text: &str) -> Option<(Date, &str)> {
    let year = number(&mut text, 4, 4).filter(|year| (1900..2100).contains(year))?;
    Some((valid_date(year, number(&mut text, 2, 2)?, number(&mut text, 2, 2)?)?, text))
}

/// Reads two numbers and a year, and returns them with their separator and the rest of the text.
fn year_last(mut text: &str) -> Option<([u16; 3], char, &str)> {
    let first = number(&mut text, 1, 2)?;
    let separator = text.chars().next().filter(|c| "-/.".contains(*c))?;
    text = text[1..].trim_start();
    let second = number(&mut text, 1, 2)?;
    text = text.strip_prefix(separator)?.trim_start();
    Some(([first, second, year(&mut text)?], separator, text))
}

/// What a field of a date column shows, if anything.
pub fn clue(text: &str) -> Option<Clue> {
    let (numbers, separator, _) = year_last(text)?;
    match numbers {
        [13..=31, 1..=12, _] => Some(Clue::Proves(Order::DayFirst, separator)),
        [1..=12, 13..=31, _] => Some(Clue::Proves(Order::MonthFirst, separator)),
        [first @ 1..=12, second @ 1..=12, _] if first != second => Some(Clue::Ambiguous),
        _ => None,
    }
}

fn skip_separators(text: &mut &str) {
    *text = text.trim_start_matches([' ', '-', '/', '.', ',']);
}

/// Takes one of these English names, or at least its first three letters, and returns its position from 1.
fn name(text: &mut &str, names: &str) -> Option<u16> {
    let (word, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_alphabetic).count());
    let is_meant = |name: &str| {
        word.len() >= 3 && name.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word))
    };
    let (position, _) = (1..).zip(names.split(' ')).find(|(_, name)| is_meant(name))?;
    *text = rest;
    skip_separators(text);
    Some(position)
}

/// Takes a day such as `3` or `3rd`.
fn day(text: &mut &str) -> Option<u16> {
    let day = number(text, 1, 2)?;
    *text = ["st", "nd", "rd", "th"].iter().find_map(|suffix| text.strip_prefix(suffix)).unwrap_or(text);
    Some(day)
}

/// Reads a date with the name of its month. A weekday in front of it must be the right one.
fn with_month_name(mut text: &str) -> Option<(Date, &str)> {
    let weekday = name(&mut text, WEEKDAYS);
    let (start, text) = (text, &mut text);
    let date = if let Some(month) = name(text, MONTHS) {
        let day = day(text).filter(|_| !text.starts_with(|c: char| c.is_ascii_digit()))?;
        skip_separators(text);
        valid_date(year(text)?, month, day)?
    } else if let Some(year) = year(text) {
        skip_separators(text);
        valid_date(year, name(text, MONTHS)?, day(text)?)?
    } else {
        *text = start;
        let day = day(text)?;
        skip_separators(text);
        let month = name(text, MONTHS)?;
        valid_date(year(text)?, month, day)?
    };
    let is_right = |weekday| i32::from(weekday) == i32::from(date.weekday().to_monday_one_offset());
    weekday.is_none_or(is_right).then_some((date, *text))
}

/// Takes `H:MM[:SS[.fraction]] [AM|PM]` from the start of `text`.
fn clock(text: &mut &str) -> Option<String> {
    let mut hour: u32 = digits(text, 1, 3)?.parse().ok()?;
    *text = text.strip_prefix(':')?;
    let (minute, mut second, mut fraction) = (digits(text, 2, 2)?, "00", String::new());
    if let Some(rest) = text.strip_prefix(':') {
        *text = rest;
        second = digits(text, 2, 2)?;
        if let Some(rest) = text.strip_prefix(['.', ',']) {
            *text = rest;
            fraction = format!(".{}", digits(text, 1, 9)?);
        }
    }
    *text = text.trim_start();
    if let Some(half) = ["am", "pm"]
        .iter()
        .position(|half| text.get(..2).is_some_and(|found| found.eq_ignore_ascii_case(half)))
    {
        hour = (1..=12).contains(&hour).then_some(hour % 12 + 12 * half as u32)?;
        *text = text[2..].trim_start();
    }
    Some(format!("{hour:02}:{minute}:{second}{fraction}"))
}

/// A UTC offset as `+HH:MM`, or nothing for empty text.
fn offset(text: &str) -> Option<String> {
    let Some(mut rest) = text.strip_prefix(['+', '-']) else {
        let is_utc = ["z", "utc", "gmt"].iter().any(|name| text.eq_ignore_ascii_case(name));
        return if is_utc { Some("+00:00".into()) } else { text.is_empty().then(String::new) };
    };
    let hours = digits(&mut rest, 2, 2)?;
    rest = rest.strip_prefix(':').unwrap_or(rest);
    let minutes = if rest.is_empty() { "00" } else { digits(&mut rest, 2, 2)? };
    let sign = if (hours, minutes) == ("00", "00") { "+" } else { &text[..1] };
    rest.is_empty().then(|| format!("{sign}{hours}:{minutes}"))
}

/// The value of a TIME column.
pub fn duration(text: &str) -> Result<String, String> {
    let (sign, mut rest) = text.strip_prefix('-').map_or(("", text), |rest| ("-", rest));
    match clock(&mut rest) {
        Some(time) if rest.is_empty() => Ok(format!("{sign}{time}")),
        _ => Err("is not a time of the form HH:MM:SS".into()),
    }
}

/// Reads a date in a strptime format. Returns it, and the time that the format includes or else the rest of the text.
fn formatted(text: &str, format: &str) -> Option<(String, String)> {
    let (fields, length) = BrokenDownTime::parse_prefix(format, text).ok()?;
    // %Y also matches a year of two digits.
    let date = fields.to_date().ok().filter(|date| date.year() >= 1000)?;
    // %y also matches the start of a year of four digits.
    let rest = text.get(length..).filter(|rest| !rest.starts_with(|c: char| c.is_ascii_digit()))?;
    let mut time = String::new();
    if fields.hour().is_some() {
        time = format!(" {}", fields.to_time().ok()?);
    }
    if let Some(seconds) = fields.offset().map(|offset| offset.seconds()) {
        let (sign, minutes) = (if seconds < 0 { '-' } else { '+' }, seconds.abs() / 60);
        time += &format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60);
    }
    Some((date.to_string(), time + rest))
}

/// Reads a date without a format, and returns it with the rest of the text.
fn recognized(text: &str, order: Option<(Order, char, u64)>) -> Result<(String, &str), String> {
    if let Some(found) = year_first(text) {
        return Ok(found);
    }
    let Some(([first, second, year], separator, rest)) = year_last(text) else {
        let (date, rest) = with_month_name(text).or_else(|| compact(text)).ok_or(UNKNOWN_FORM)?;
        return Ok((date.to_string(), rest));
    };
    let (month, day) = match (clue(text), order.filter(|(_, proved, _)| *proved == separator)) {
        (Some(Clue::Ambiguous), None) => {
            return Err(format!(
                "can begin with the day or the month; specify --date-format %d{separator}%m{separator}%Y \
                 or --date-format %m{separator}%d{separator}%Y"
            ));
        }
        (Some(Clue::Proves(own, _)), Some((order, _, line))) if own != order => {
            return Err(format!("has its day and month in another order than the date on line {line}"));
        }
        (Some(Clue::Proves(Order::MonthFirst, _)), _) | (_, Some((Order::MonthFirst, ..))) => (first, second),
        _ => (second, first),
    };
    Ok((valid_date(year, month, day).ok_or("is not a valid date")?.to_string(), rest))
}

/// Reads a date, which a time can follow.
pub fn moment(text: &str, dates: &Dates) -> Result<Moment, String> {
    let owned = |(date, rest): (String, &str)| (date, rest.to_owned());
    let (date, rest) = match &dates.format {
        None => owned(recognized(text, dates.order)?),
        Some(format) => formatted(text, format)
            // With a format such as %Y/%d/%m, the standard order would be a guess.
            .or_else(|| year_first(text).map(owned).filter(|_| !format.starts_with("%Y")))
            .ok_or_else(|| format!("is not a valid date in the format {format}"))?,
    };
    if rest.is_empty() {
        return Ok(Moment { date, time: None });
    }
    let read = || {
        let mut rest = rest.strip_prefix([' ', 'T', 't', ','])?.trim_start();
        Some(clock(&mut rest)? + &offset(rest)?)
    };
    let time = read()
        .ok_or("does not end with a time of the form HH:MM:SS, with an optional offset such as +02:00")?;
    Ok(Moment { date, time: Some(time) })
}

//! Reads dates and times. A date is accepted only with its year first, or in a format that the user has specified.

use jiff::fmt::strtime::BrokenDownTime;

const UNKNOWN_ORDER: &str = "is not a date of the form YYYY-MM-DD; specify its format, such as --date-format %d/%m/%Y or --date-format %m/%d/%Y";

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
    let mut time = String::new();
    if fields.hour().is_some() {
        time = format!(" {}", fields.to_time().ok()?);
    }
    if let Some(seconds) = fields.offset().map(|offset| offset.seconds()) {
        let (sign, minutes) = (if seconds < 0 { '-' } else { '+' }, seconds.abs() / 60);
        time += &format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60);
    }
    Some((date.to_string(), time + text.get(length..)?))
}

/// Reads a date, which a time can follow.
pub fn moment(text: &str, format: Option<&str>) -> Result<Moment, String> {
    let standard = || year_first(text).map(|(date, rest)| (date, rest.to_owned()));
    let (date, rest) = match format {
        None => standard().ok_or(UNKNOWN_ORDER)?,
        Some(format) => formatted(text, format)
            // With a format such as %Y/%d/%m, the standard order would be a guess.
            .or_else(|| standard().filter(|_| !format.starts_with("%Y")))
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

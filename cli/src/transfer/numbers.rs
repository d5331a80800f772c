//! Reads numbers with a decimal point or comma, and with digit groups.

/// Characters that only ever separate groups of digits.
const GROUP_MARKS: [char; 5] = [' ', '\u{a0}', '\u{202f}', '\'', '’'];

/// Reads the numbers of one file, which all use the same decimal mark.
#[derive(Debug)]
pub struct Numbers {
    /// The decimal mark, once an option or an earlier number has shown it.
    pub mark: Option<char>,
    /// Whether the file's delimiter is a semicolon, which suggests a decimal comma.
    pub prefers_comma: bool,
}

/// Spreadsheets shorten longer numbers to a few digits and an exponent.
const PLAIN_DIGITS_MAX: usize = 11;

/// The parts of a number.
#[derive(Debug)]
pub struct Number {
    sign: &'static str,
    whole: String,
    fraction: String,
    exponent: i16,
}

impl Number {
    /// Its text for Rust's parser of floating-point numbers.
    pub fn scientific(&self) -> String {
        format!("{}0{}.{}e{}", self.sign, self.whole, self.fraction, self.exponent)
    }

    /// Its SQL literal, if a column with `scale` decimals stores it without rounding.
    pub fn exact(&self, scale: usize) -> Result<String, String> {
        let shift = usize::from(self.exponent.unsigned_abs());
        let (digits, point) = match self.exponent {
            ..0 => (format!("{}{}{}", "0".repeat(shift), self.whole, self.fraction), self.whole.len()),
            _ => (format!("{}{:0<shift$}", self.whole, self.fraction), self.whole.len() + shift),
        };
        let (whole, fraction) = digits.split_at(point);
        let (whole, fraction) = (whole.trim_start_matches('0'), fraction.trim_end_matches('0'));
        if self.exponent > 0 && shift > self.fraction.len() && whole.len() > PLAIN_DIGITS_MAX {
            return Err("has an exponent, so digits may have been lost; write the number in full".into());
        }
        match (fraction.len(), scale) {
            (0, _) => Ok(format!("{}{whole:0>1}", self.sign)),
            (_, 0) => Err("is not a whole number".into()),
            (decimals, _) if decimals > scale => Err(format!("has more decimals than the column's {scale}")),
            _ => Ok(format!("{}{whole:0>1}.{fraction}", self.sign)),
        }
    }
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// The digits before and after `mark`, if the text is a number with that decimal mark.
fn split(text: &str, mark: char) -> Option<(String, &str)> {
    let (whole, fraction) = text.split_once(mark).unwrap_or((text, ""));
    if !is_digits(fraction) || whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let Some(separator) = whole.chars().find(|c| !c.is_ascii_digit()) else {
        return Some((whole.into(), fraction));
    };
    let mut groups = whole.split(separator);
    let first = groups.next()?;
    let is_grouped = (GROUP_MARKS.contains(&separator) || matches!(separator, '.' | ','))
        && (1..=3).contains(&first.len())
        && !first.starts_with('0')
        && groups.all(|group| group.len() == 3 && is_digits(group));
    is_grouped.then(|| (whole.replace(separator, ""), fraction))
}

impl Numbers {
    /// Reads a number for a column with `scale` decimals, which is `None` for floating point.
    pub fn read(&mut self, text: &str, scale: Option<usize>) -> Result<Number, String> {
        let (sign, unsigned) = match text.strip_prefix(['-', '−']) {
            Some(rest) => ("-", rest),
            None => ("", text.strip_prefix('+').unwrap_or(text)),
        };
        let (digits, exponent) = match unsigned.split_once(['e', 'E']) {
            Some((digits, exponent)) => (digits, Some(exponent.parse().map_err(|_| "is not a number")?)),
            None => (unsigned, None),
        };
        let has_mark = digits.contains(['.', ',']);
        let (point, comma) = (split(digits, '.'), if has_mark { split(digits, ',') } else { None });
        let is_usual = digits.contains('.') && (scale == Some(3) || !self.prefers_comma && scale != Some(0));
        let (mark, (whole, fraction)) = match (self.mark, point, comma) {
            (_, None, None) => return Err("is not a number".into()),
            (_, Some(parts), None) if !has_mark => (self.mark, parts),
            (Some('.'), Some(parts), _) | (None, Some(parts), None) => (Some('.'), parts),
            (Some(','), _, Some(parts)) | (None, None, Some(parts)) => (Some(','), parts),
            (Some(mark), ..) => return Err(format!("is not a number with the file's decimal mark '{mark}'")),
            (None, Some(parts), Some(_)) if is_usual || exponent.is_some() && digits.contains('.') => {
                (Some('.'), parts)
            }
            (None, ..) => {
                return Err("is ambiguous; specify --decimal-mark point or --decimal-mark comma".into());
            }
        };
        self.mark = mark;
        Ok(Number { sign, whole, fraction: fraction.into(), exponent: exponent.unwrap_or(0) })
    }
}

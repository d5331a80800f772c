//! Converts values to the type of the column that stores them.

use serde::de::IgnoredAny;
use twofold_proto::{
    catalog::{Column, DeclaredType, schema::ColumnType},
    row::{collation::Repertoire, value::Value},
};

use super::{
    Context, Level,
    cast::cast,
    convert::{escaped, hex_number, read_date, read_span, to_year},
};
use crate::{
    charset::Charset,
    declared::NumberFormat,
    error::{Code, SqlError, codes},
    sql_mode::SqlMode,
    temporal,
    types::SqlType,
    value::{Datum, double_text_within, split_number},
    wide::Wide,
};

/// Converts a value for `column`, in the statement's row number `row`. A value that does not fit is an error, unless the statement
/// has IGNORE or the session no strict mode: then the nearest value is stored, with a warning.
///
/// # Errors
/// 1048, 1264, 1265, 1292, 1366, 1406, 3140 or 3144, by what is wrong.
pub fn stored_value(
    datum: &Datum,
    column: &Column,
    sql_type: SqlType,
    row: usize,
    context: &Context<'_>,
) -> Result<Value, SqlError> {
    let target = Target { column, sql_type, row: context.loaded_rows.unwrap_or(0) + row, context };
    match sql_type {
        _ if datum.is_null() && column.nullable => Ok(Value::Null),
        _ if datum.is_null() => {
            let error = SqlError::new(codes::NULL_VALUE, format!("Column '{}' cannot be null", column.name));
            if context.rejects_null.get() && context.loaded_rows.is_none() {
                Err(error)
            } else {
                value_for_missing(error, column, sql_type, context)
            }
        }
        SqlType::Null => Ok(Value::Null),
        SqlType::Bool | SqlType::Integer { .. } | SqlType::Year => target.integer(datum),
        SqlType::Bit(bits) => target.bits(datum, bits),
        SqlType::Decimal { precision, scale } => target.decimal(datum, precision, scale),
        SqlType::Float | SqlType::Double => target.float(datum),
        SqlType::Char(length) | SqlType::Varchar(length) | SqlType::Text(length) => {
            target.text(datum, length as usize)
        }
        SqlType::Binary(length) | SqlType::Varbinary(length) | SqlType::Blob(length) => {
            target.binary(datum, length as usize)
        }
        SqlType::Enum(_) if matches!(column.declared_type, DeclaredType::Set(_)) => target.set(datum),
        SqlType::Enum(_) => target.member(datum),
        SqlType::Json => target.json(datum),
        SqlType::Time(digits) => target.time(datum, digits),
        SqlType::Date | SqlType::DateTime(_) | SqlType::Timestamp(_) => target.date(datum),
    }
}

/// The value that a column of a recursive common table expression holds after `datum` is stored in it.
pub(super) fn as_stored(datum: &Datum, sql_type: SqlType, context: &Context<'_>) -> Result<Datum, SqlError> {
    let column = Column::new("(recursive)", sql_type.column_type());
    match sql_type {
        // The value stays a local time.
        SqlType::Timestamp(digits) => as_stored(datum, SqlType::DateTime(digits), context),
        // Computed decimals can have more digits than any table column.
        SqlType::Decimal { .. } if sql_type.decimal_bound().is_none() => {
            cast(datum.clone(), sql_type, context)
        }
        _ => {
            let ignored =
                context.ignore.replace(context.ignore.get() || !context.sql_mode.has(SqlMode::STRICT));
            let value = stored_value(datum, &column, sql_type, 1, context);
            context.ignore.set(ignored);
            Ok(Datum::from_column(value?.borrowed(), column.column_type, sql_type))
        }
    }
}

/// The value that IGNORE stores in a NOT NULL column for which a row has none. `error` becomes a warning, once per column.
///
/// # Errors
/// `error` if the statement does not have IGNORE.
pub fn value_for_missing(
    error: SqlError,
    column: &Column,
    sql_type: SqlType,
    context: &Context<'_>,
) -> Result<Value, SqlError> {
    if !context.ignore.get() {
        return Err(error);
    }
    if context.warnings.borrow().kept.iter().all(|(_, earlier)| *earlier != error) {
        context.warnings.borrow_mut().push(Level::Warning, error);
    }
    implicit_value(column, sql_type, context)
}

/// The zero or empty value of a column's type.
///
/// # Errors
/// 1235 for a date, if the cluster cannot store zero dates yet.
pub fn implicit_value(column: &Column, sql_type: SqlType, context: &Context<'_>) -> Result<Value, SqlError> {
    let implicit = match sql_type {
        _ if sql_type.is_temporal() => return Ok(stored_date(temporal::ZERO, sql_type)),
        SqlType::Enum(_) if context.stores_invalid_members => return Ok(invalid_member(column)),
        SqlType::Enum(_) => return Ok(String::new().into()),
        SqlType::Json => "null".into(),
        string if string.is_string() => "".into(),
        _ => Datum::Int(0),
    };
    stored_value(&implicit, column, sql_type, 1, context)
}

/// What an ENUM stores for position 0. That is the empty string, unless a member is.
pub(crate) fn invalid_member(column: &Column) -> Value {
    let stored = column.invalid_member().and_then(|text| column.column_type.fit(text.to_owned().into()).ok());
    stored.unwrap_or_else(|| String::new().into())
}

/// The [`position`] of an ENUM's empty value, in a spelling that is unlikely to be a member.
pub const POSITION_ZERO: &str = "+0000";

/// The position in an ENUM for which a text stands, if it is not a member.
pub fn position(text: &str) -> Option<usize> {
    let text = text.trim_end_matches(' ');
    text.trim_start().parse().ok().filter(|_| text.len() <= 5)
}

/// The value of a DATE, DATETIME or TIMESTAMP column for a time in microseconds since 1970.
fn stored_date(at: i64, sql_type: SqlType) -> Value {
    let (day, _) = temporal::split(at);
    Value::Int(if sql_type == SqlType::Date { day.into() } else { at })
}

struct Target<'a> {
    column: &'a Column,
    sql_type: SqlType,
    row: usize,
    context: &'a Context<'a>,
}

impl Target<'_> {
    fn error(&self, code: Code, problem: &str) -> SqlError {
        SqlError::new(code, format!("{problem} for column '{}' at row {}", self.column.name, self.row))
    }

    fn incorrect(&self, code: Code, kind: &str, datum: &Datum) -> SqlError {
        self.error(code, &format!("Incorrect {kind} value: '{:.128}'", datum.text()))
    }

    fn out_of_range(&self) -> SqlError {
        self.error(codes::OUT_OF_RANGE, "Out of range value")
    }

    fn truncated(&self) -> SqlError {
        self.error(codes::DATA_TRUNCATED, "Data truncated")
    }

    fn too_long(&self) -> SqlError {
        self.error(codes::DATA_TOO_LONG, "Data too long")
    }

    /// Fails, or under IGNORE warns and lets the caller adjust the value.
    fn misfit(&self, error: SqlError) -> Result<(), SqlError> {
        if !self.context.ignore.get() {
            return Err(error);
        }
        let warning = if error.code == codes::DATA_TOO_LONG { self.truncated() } else { error };
        self.context.warnings.borrow_mut().push(Level::Warning, warning);
        Ok(())
    }

    /// Like [`Target::misfit`], for the cases in which MySQL's warning is not its error.
    fn misfit_as(&self, error: SqlError, warning: SqlError) -> Result<(), SqlError> {
        self.misfit(if self.context.ignore.get() { warning } else { error })
    }

    /// Checks the storage limit, which is lower than the declared length of the long types.
    fn fitted(&self, value: Value) -> Result<Value, SqlError> {
        self.column.column_type.fit(value).map_err(|_| self.too_long())
    }

    fn integer(&self, datum: &Datum) -> Result<Value, SqlError> {
        let (number, complete) = match datum {
            Datum::Double(value) => (value.round_ties_even() as i128, true),
            // A negative decimal is out of range even if it rounds to zero.
            Datum::Decimal(_) | Datum::Wide(_) if self.sql_type.is_unsigned() && datum.to_f64() < 0.0 => {
                (-1, true)
            }
            Datum::Text(_) | Datum::Json(..) | Datum::Binary(_) => match split_number(&datum.text()) {
                ("", _) => {
                    self.misfit(self.incorrect(codes::WRONG_VALUE_FOR_COLUMN, "integer", datum))?;
                    return self.integer(&Datum::Int(0));
                }
                (number, complete) => {
                    let exact = Datum::parse_exact(number).and_then(|number| number.to_i128());
                    (exact.unwrap_or_else(|| datum.to_f64() as i128), complete)
                }
            },
            other => (other.to_i128().unwrap_or(0), true),
        };
        let is_bool = self.column.column_type == ColumnType::Bool;
        let (least, most) = self.sql_type.integer_range().filter(|_| !is_bool).unwrap_or((0, 1));
        let (nearest, fits) = match self.sql_type {
            SqlType::Year => to_year(datum, number).map_or((0, false), |year| (year.into(), true)),
            _ => (number.clamp(least, most), (least..=most).contains(&number)),
        };
        if !fits || !complete {
            self.misfit(if fits { self.truncated() } else { self.out_of_range() })?;
        }
        Ok(match least {
            _ if is_bool => Value::Bool(nearest == 1),
            0 => Value::UInt(nearest as u64),
            _ => Value::Int(nearest as i64),
        })
    }

    fn bits(&self, datum: &Datum, bits: u8) -> Result<Value, SqlError> {
        let number = match datum {
            Datum::Int(value) => Some(*value as u64),
            Datum::Double(value) => Some(*value as i64 as u64),
            Datum::Time(_) => datum.to_i128().map(|number| number as u64),
            Datum::Decimal(_) | Datum::Wide(_) if datum.to_f64() < 0.0 => None,
            _ => datum
                .as_bytes()
                .map_or(Some(datum.clone()), hex_number)
                .and_then(|number| number.to_i128()?.try_into().ok()),
        };
        let most = u64::MAX >> (64 - bits);
        match number.filter(|number| *number <= most) {
            Some(number) => Ok(Value::UInt(number)),
            None if number.is_none() && !datum.is_string() => {
                self.misfit(self.out_of_range())?;
                Ok(Value::UInt(if datum.to_f64() < 0.0 { 0 } else { most }))
            }
            None if self.context.ignore.get() && self.context.sql_mode.has(SqlMode::STRICT) => {
                self.context.warn(codes::DATA_TOO_LONG, self.too_long().text).map(|()| Value::UInt(most))
            }
            None => self.misfit_as(self.too_long(), self.out_of_range()).map(|()| Value::UInt(most)),
        }
    }

    fn format(&self) -> NumberFormat {
        NumberFormat::of(&self.column.declared_type)
    }

    fn decimal(&self, datum: &Datum, precision: u8, scale: u8) -> Result<Value, SqlError> {
        let exact = match datum {
            Datum::Double(value) => Wide::from_f64(*value).map(Datum::from),
            Datum::Text(_) | Datum::Json(..) | Datum::Binary(_) => {
                let text = datum.text();
                let (number, complete) = split_number(&text);
                let exact = if number.is_empty() { Some(Datum::Int(0)) } else { Datum::parse_exact(number) };
                let incorrect = || self.incorrect(codes::WRONG_VALUE_FOR_COLUMN, "decimal", datum);
                if number.is_empty() || exact.is_none() {
                    self.misfit(incorrect())?;
                } else if !complete {
                    self.misfit_as(incorrect(), self.truncated())?;
                }
                exact
            }
            other => Some(other.clone()),
        };
        let fits = |rounded: &Datum| match (rounded, self.sql_type.decimal_bound()) {
            (Datum::Decimal(value), Some(most)) => value.digits.unsigned_abs() <= most.digits.unsigned_abs(),
            _ => rounded
                .to_wide()
                .is_some_and(|value| value.integer_digits() + u32::from(scale) <= precision.into()),
        };
        let rounded = exact.as_ref().and_then(|exact| exact.rescaled(scale)).filter(fits);
        let is_negative = || {
            exact
                .as_ref()
                .map_or_else(|| datum.to_f64() < 0.0, |exact| exact.sort_order(&Datum::Int(0)).is_lt())
        };
        let value = match exact.as_ref().zip(rounded) {
            _ if is_negative() && self.format().unsigned => {
                self.misfit(self.out_of_range()).map(|()| Datum::Int(0))?
            }
            Some((exact, rounded)) => {
                if exact.sort_order(&rounded).is_ne() {
                    self.context.warnings.borrow_mut().push(Level::Note, self.truncated());
                }
                rounded
            }
            None => self
                .misfit(self.out_of_range())
                .map(|()| Wide::limit(precision, scale, is_negative()).into())?,
        };
        value.to_stored_decimal(self.column.column_type, scale).ok_or_else(|| self.out_of_range())
    }

    fn float(&self, datum: &Datum) -> Result<Value, SqlError> {
        let mut value = datum.to_f64();
        if datum.is_string() {
            let text = datum.text();
            let (number, complete) = split_number(&text);
            value = number.parse().unwrap_or(0.0);
            if !complete {
                self.misfit(self.truncated())?;
            }
        }
        let mut most = if self.sql_type == SqlType::Float { f32::MAX.into() } else { f64::MAX };
        let format = self.format();
        let is_negative = format.unsigned && value < 0.0;
        if let Some((precision, scale)) = format.digits {
            let unit = 10f64.powi(scale.into());
            if value.is_finite() {
                value = value.floor() + ((value - value.floor()) * unit).round_ties_even() / unit;
            }
            most = most.min(10f64.powi(i32::from(precision) - i32::from(scale)) - 1.0 / unit).abs();
        }
        if value.abs() > most || is_negative {
            self.misfit(self.out_of_range())?;
        }
        let least = if format.unsigned { 0.0 } else { -most };
        self.column.column_type.fit(Value::Float(value.clamp(least, most))).map_err(|_| self.out_of_range())
    }

    fn text(&self, datum: &Datum, length: usize) -> Result<Value, SqlError> {
        let repertoire = self.column.collation.repertoire();
        let mut text = match datum {
            Datum::Binary(bytes) if repertoire == Repertoire::Latin1 => {
                Charset::Latin1.decode(bytes).unwrap_or_default().into_owned()
            }
            Datum::Binary(bytes) => {
                let mut valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
                if repertoire == Repertoire::Ascii {
                    valid = valid.split(|char: char| !char.is_ascii()).next().unwrap_or_default();
                }
                if valid.len() < bytes.len() {
                    let rest = Datum::Text(escaped(&bytes[valid.len()..]));
                    self.misfit(self.incorrect(codes::WRONG_VALUE_FOR_COLUMN, "string", &rest))?;
                }
                valid.to_owned()
            }
            Datum::Double(value) => self.double_text(*value, length),
            other => other.text(),
        };
        if let Err(error) = crate::collation::check_characters(&text, self.column, self.row) {
            self.misfit(error)?;
            text = text.replace(|char: char| !repertoire.contains(char), "?");
        }
        let end = match self.sql_type {
            _ if text.len() <= length => text.len(),
            SqlType::Text(_) if repertoire != Repertoire::Latin1 => text.floor_char_boundary(length),
            _ => text.char_indices().nth(length).map_or(text.len(), |(end, _)| end),
        };
        if !text[end..].trim_ascii_start().is_empty() {
            self.misfit(self.too_long())?;
        }
        text.truncate(end);
        if matches!(self.sql_type, SqlType::Char(_)) {
            text.truncate(text.trim_end_matches(' ').len());
        }
        self.fitted(text.into())
    }

    /// A DOUBLE in a string column of this length.
    fn double_text(&self, value: f64, length: usize) -> String {
        /// In a TEXT or BLOB, a longer number gets an exponent. Unlike MySQL, this keeps all of its digits.
        const PLAIN_MAX: usize = 22;
        let width = if self.sql_type.is_long() { PLAIN_MAX.max(format!("{value:e}").len()) } else { length };
        double_text_within(value, width.min(length))
    }

    fn binary(&self, datum: &Datum, length: usize) -> Result<Value, SqlError> {
        let mut bytes = match datum {
            Datum::Double(value) => self.double_text(*value, length).into_bytes(),
            other => other.clone().into_bytes(),
        };
        // With the right length, its characters would pass for floats.
        if self.column.vector_dimensions().is_some()
            && matches!(datum, Datum::Text(text) if super::vector::parse(text).is_ok())
        {
            return Err(self.error(
                codes::INVALID_VECTOR,
                "Incorrect vector value: text must be converted with STRING_TO_VECTOR",
            ));
        }
        if let Some(wanted) = self.column.vector_dimensions()
            && let found = twofold_proto::search::vector::dimensions(&bytes)
            && found != Some(wanted)
        {
            let found =
                found.map_or("a value that is not a vector of finite floats".into(), |it| it.to_string());
            return Err(self.error(
                codes::INVALID_VECTOR,
                &format!("Incorrect vector value: {wanted} dimensions expected, found {found}"),
            ));
        }
        if let Some(kind) = self.column.geometry_type() {
            crate::spatial::check_stored(&bytes, self.column, kind)?;
        }
        if bytes.len() > length {
            self.misfit(self.too_long())?;
        }
        if bytes.len() > length || matches!(self.sql_type, SqlType::Binary(_)) {
            bytes.resize(length, 0);
        }
        self.fitted(bytes.into())
    }

    fn member(&self, datum: &Datum) -> Result<Value, SqlError> {
        if datum.is_invalid_member() {
            return Ok(invalid_member(self.column));
        }
        let (text, members) = (datum.text(), self.column.members());
        let text = text.trim_end_matches(' ');
        let numbered = |number: usize| members.get(number.checked_sub(1)?);
        let member = if super::datum_type(datum).is_number() {
            numbered(datum.to_f64() as usize)
        } else {
            let collation = self.column.collation;
            let named = members.iter().find(|member| collation.compare(member, text).is_eq());
            named.or_else(|| numbered(position(text)?))
        };
        // LOAD DATA has already reported the value that it has replaced by the empty string.
        let is_reported = text.is_empty() && self.context.loaded_rows.is_some() && self.context.ignore.get();
        // As text, though not as a number, position 0 stands for the empty value.
        let is_position_zero = datum.is_string() && position(text) == Some(0);
        if member.is_none() && !is_reported && !is_position_zero {
            self.misfit(self.truncated())?;
        }
        Ok(match member {
            None if self.context.stores_invalid_members && text != POSITION_ZERO => {
                invalid_member(self.column)
            }
            _ => member.cloned().unwrap_or_default().into(),
        })
    }

    /// The members that a text lists or a number's bits select, in the order of the declaration.
    fn set(&self, datum: &Datum) -> Result<Value, SqlError> {
        let (text, members) = (datum.text(), self.column.members());
        let (mut chosen, mut is_valid) = (0u128, true);
        if super::datum_type(datum).is_number() {
            chosen = match datum {
                Datum::Int(_) | Datum::UInt(_) => datum.to_i128().unwrap_or(0) as u64,
                _ => datum.to_f64() as i64 as u64,
            }
            .into();
        } else if !text.trim_end_matches(' ').is_empty() {
            let collation = self.column.collation;
            for item in text.trim_end_matches(' ').split(',') {
                match members.iter().position(|member| collation.compare(member, item).is_eq()) {
                    Some(position) => chosen |= 1 << position.min(127),
                    None => is_valid = false,
                }
            }
            if let (0, Ok(number)) = (chosen, text.trim_start().parse::<u128>())
                && number >> members.len().min(127) == 0
            {
                (chosen, is_valid) = (number, true);
            }
        }
        if !is_valid || chosen >> members.len().min(127) != 0 {
            self.misfit(self.truncated())?;
        }
        let listed = members.iter().zip(0..64).filter(|(_, bit)| chosen >> bit & 1 == 1);
        Ok(listed.map(|(member, _)| &**member).collect::<Vec<_>>().join(",").into())
    }

    fn json(&self, datum: &Datum) -> Result<Value, SqlError> {
        let invalid = |cause: &dyn std::fmt::Display| {
            self.error(codes::INVALID_JSON, &format!("Invalid JSON text: {cause}"))
        };
        if let Datum::Json(_, marked) = datum {
            return self.fitted(String::from(&**marked).into());
        }
        if !datum.is_string() {
            return Err(invalid(&"not a JSON text, may need CAST"));
        }
        let text = String::from_utf8(datum.clone().into_bytes()).map_err(|error| invalid(&error))?;
        serde_json::from_str::<IgnoredAny>(&text).map_err(|error| invalid(&error))?;
        super::json::check_depth(&text)?;
        self.fitted(text.into())
    }

    fn time(&self, datum: &Datum, digits: u8) -> Result<Value, SqlError> {
        let read = read_span(datum);
        let is_blank = datum.as_bytes().is_some_and(|text| text.trim_ascii().is_empty());
        if !is_blank && !read.is_some_and(|read| read.complete) {
            let is_clamped = read.map_or(!datum.is_string(), |read| read.value.abs() == temporal::SPAN_MAX);
            let warning = if is_clamped { self.out_of_range() } else { self.truncated() };
            self.misfit_as(self.incorrect(codes::WRONG_VALUE, "time", datum), warning)?;
        }
        let span = match read {
            Some(read) => read.value,
            None if datum.is_string() || datum.to_f64().abs() <= 8_385_959.0 => 0,
            None => temporal::SPAN_MAX * datum.to_f64().signum() as i64,
        };
        Ok(Value::Int(temporal::round_span(span, digits)))
    }

    fn date(&self, datum: &Datum) -> Result<Value, SqlError> {
        let is_date = self.sql_type == SqlType::Date;
        let (read, mode) = (read_date(datum), self.context.sql_mode);
        let (zone, is_timestamp) = (&self.context.time_zone, matches!(self.sql_type, SqlType::Timestamp(_)));
        let date = read.map(|read| read.value);
        let is_zero = date.is_some_and(|date| date.is_zero());
        let is_partial = date.is_some_and(|date| date.is_partial()) && !is_zero;
        if is_partial && !mode.has(SqlMode::NO_ZERO_IN_DATE) && !is_timestamp {
            return Err(SqlError::not_supported("dates with a zero month or day"));
        }
        let is_beyond_month = date.is_some_and(|date| date.is_beyond_month());
        if is_beyond_month && mode.has(SqlMode::ALLOW_INVALID_DATES) && !is_timestamp {
            return Err(SqlError::not_supported("dates beyond the end of their month"));
        }
        let at = date
            .and_then(|date| if is_timestamp || is_zero { date.instant_or_zero() } else { date.local(zone) })
            .map(|at| temporal::round(at, self.sql_type.decimals()));
        let at =
            at.filter(|at| *at < temporal::END && (!is_zero || temporal::split(*at).0 == temporal::ZERO_DAY));
        if at.is_none()
            || read.is_some_and(|read| !read.complete)
            || is_zero && mode.has(SqlMode::NO_ZERO_DATE)
        {
            let error = self.incorrect(codes::WRONG_VALUE, if is_date { "date" } else { "datetime" }, datum);
            let is_malformed = read.is_none_or(|read| !read.complete);
            self.misfit_as(error, if is_malformed { self.truncated() } else { self.out_of_range() })?;
        }
        if let Some(at) = at
            && is_timestamp
            && !is_zero
            && !zone.is_utc()
            && read.is_some_and(|read| !read.value.has_offset)
        {
            if zone.skips(at) {
                self.misfit(self.incorrect(codes::WRONG_VALUE, "datetime", datum))?;
            }
            return Ok(Value::Int(zone.instant(at)));
        }
        Ok(stored_date(at.unwrap_or(temporal::ZERO), self.sql_type))
    }
}

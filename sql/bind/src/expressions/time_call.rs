//! Calls of date and time functions that have their own syntax, or that depend on the session's time zone.

use twofold_expr::{
    error::SqlError,
    expression::{Conversion, Function, function::Repeated, tree::Expr},
    interval::{self, Compound, Unit},
    types::SqlType,
    value::Datum,
};
use twofold_sql_syntax::ast::{self, Expr as Ast};

use super::{call::wrong_count, names::Names};
use crate::{Binder, constant, session::Locale, syntax_error};

impl Binder<'_> {
    /// The time of the statement on the session's clock.
    pub(crate) fn local_now(&self) -> i64 {
        self.session.time_zone().local(self.now)
    }

    /// Returns `None` for other functions.
    pub(crate) fn time_call(
        &self,
        name: &str,
        arguments: &[&Ast],
        names: &Names<'_>,
    ) -> Result<Option<Expr>, SqlError> {
        let (bind, zone) = (|expr: &Ast| self.expr(expr, names), self.session.time_zone());
        match (name, arguments) {
            ("date_add" | "adddate", [at, Ast::Interval(span)]) => self.later(at, span, false, names),
            ("date_sub" | "subdate", [at, Ast::Interval(span)]) => self.later(at, span, true, names),
            ("adddate", [at, days]) => self.shifted(Function::Later, at, days, "day", names),
            ("subdate", [at, days]) => self.shifted(Function::Earlier, at, days, "day", names),
            ("timestampadd", [unit, count, at]) => {
                self.shifted(Function::Later, at, count, &odbc_unit(unit)?, names)
            }
            ("timestampdiff", [unit, from, to]) => self.call(
                Function::Between,
                vec![unit_name(&odbc_unit(unit)?)?, bind(from)?, bind(to)?],
                names,
            ),
            ("from_unixtime", [seconds, format @ ..]) if format.len() <= 1 => {
                let at = self.call_with(Function::FromUnixTime, &[seconds], names)?.from_utc(zone);
                match format {
                    [format] => self.date_format(at, bind(format)?, names),
                    _ => Ok(at),
                }
            }
            ("unix_timestamp", [at]) if !zone.is_utc() => {
                let local = match bind(at)? {
                    date if date.bound_type().is_temporal() => date,
                    other => self.call(Function::Timestamp, vec![other], names)?,
                };
                self.call(Function::UnixTime, vec![local.to_utc(zone, Repeated::First)], names)
            }
            ("date_format", [at, format]) if self.session.locale.is_some() => {
                self.date_format(bind(at)?, bind(format)?, names)
            }
            ("monthname" | "dayname", [at]) if let Some(locale) = self.session.locale => {
                self.time_name(bind(at)?, if name == "dayname" { 'W' } else { 'M' }, locale, names)
            }
            ("str_to_date", [text, format]) => {
                let mut bound = vec![bind(text)?, bind(format)?];
                bound.extend(
                    bound[1]
                        .literal_value()
                        .is_none_or(|format| format.is_null())
                        .then(|| constant(&true.into())),
                );
                self.call(Function::StrToDate, bound, names)
            }
            ("get_format", [Ast::Name(kind), standard]) => match kind.last().to_lowercase() {
                kind if matches!(&*kind, "date" | "time" | "datetime" | "timestamp") => {
                    self.call(Function::GetFormat, vec![constant(&Datum::Text(kind)), bind(standard)?], names)
                }
                _ => Err(syntax_error("GET_FORMAT() takes DATE, TIME, DATETIME or TIMESTAMP")),
            },
            (
                "date_add" | "date_sub" | "adddate" | "subdate" | "timestampadd" | "get_format" | "extract",
                _,
            ) => Err(syntax_error(format_args!("wrong arguments of {name}()"))),
            (part, [at]) if interval::part(part, 0).is_some() => self.part(Function::Part, part, at, names),
            (part, _) if part == "str_to_date" || interval::part(part, 0).is_some() => Err(wrong_count(name)),
            _ => return Ok(None),
        }
        .map(Some)
    }

    /// DATE_FORMAT. In another locale than the default, the names become a part of the format.
    fn date_format(&self, at: Expr, format: Expr, names: &Names<'_>) -> Result<Expr, SqlError> {
        let Some(locale) = self.session.locale else {
            return self.call(Function::DateFormat, vec![at, format], names);
        };
        let what = "DATE_FORMAT with a format that is not constant under lc_time_names";
        let known = self.known_value(&format).ok_or_else(|| SqlError::not_supported(what))?.text();
        let (mut parts, mut plain, mut characters) = (Vec::new(), String::new(), known.chars());
        while let Some(character) = characters.next() {
            match (character == '%').then(|| characters.next()).flatten() {
                Some(specifier) if locale.names(specifier).is_some() => {
                    self.copied(&at)?;
                    parts.push(constant(&Datum::Text(std::mem::take(&mut plain))));
                    parts.push(self.time_name(at.clone(), specifier, locale, names)?);
                }
                specifier => plain.extend([character].into_iter().chain(specifier)),
            }
        }
        if parts.is_empty() {
            return self.call(Function::DateFormat, vec![at, format], names);
        }
        parts.push(constant(&Datum::Text(plain)));
        self.call(Function::DateFormat, vec![at, self.call(Function::Concat, parts, names)?], names)
    }

    /// The name of a date's month or day, as this specifier of DATE_FORMAT gives it.
    fn time_name(
        &self,
        at: Expr,
        specifier: char,
        locale: Locale,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let mut choices: Vec<Expr> =
            locale.names(specifier).into_iter().flatten().map(|name| constant(&name.into())).collect();
        let is_day = choices.len() == 7;
        // DAYOFWEEK counts from Sunday.
        choices.rotate_right(is_day.into());
        let field = constant(&if is_day { "dayofweek" } else { "month" }.into());
        choices.insert(0, Expr::Call(Function::Part, vec![field, self.dated(at)]));
        self.call(Function::Elt, choices, names)
    }

    /// Adds an interval to a time, or subtracts it.
    pub(crate) fn later(
        &self,
        at: &Ast,
        span: &ast::Interval,
        earlier: bool,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let function = if earlier { Function::Earlier } else { Function::Later };
        self.shifted(function, at, &span.count, &span.unit, names)
    }

    fn shifted(
        &self,
        function: Function,
        at: &Ast,
        count: &Ast,
        unit: &str,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let (at, count) = (self.expr(at, names)?, self.expr(count, names)?);
        let has_days = unit.starts_with("day_") && unit != "day_microsecond";
        let (count, unit) = match Compound::from_name(unit) {
            Some(compound) => (
                self.call(Function::IntervalCount, vec![count, constant(&unit.into())], names)?,
                compound.smallest(),
            ),
            None => (count, unit),
        };
        let of_days = has_days || Unit::from_name(unit).is_some_and(Unit::is_of_days);
        let at = if of_days { self.dated(at) } else { timed(at) };
        self.call(function, vec![at, count, unit_name(unit)?], names)
    }

    /// EXTRACT, or a function that is named after a field.
    pub(crate) fn part(
        &self,
        function: Function,
        name: &str,
        at: &Ast,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let (name, at) = (name.to_lowercase(), self.expr(at, names)?);
        let field = constant(&name.as_str().into());
        match name.as_str() {
            "week" => self.call(Function::Week, vec![at], names),
            "year_month" => self.call(Function::YearMonth, vec![at], names),
            _ if Compound::from_name(&name).is_some() => {
                self.call(Function::CompoundPart, vec![field, at], names)
            }
            _ if interval::part(&name, 0).is_none() => Err(no_unit(&name)),
            _ if Unit::from_name(&name).is_none_or(Unit::is_of_days) => {
                Ok(Expr::Call(function, vec![field, self.dated(at)]))
            }
            _ => Ok(Expr::Call(function, vec![field, timed(at)])),
        }
    }
}

/// The operand where a TIME or a date is expected.
pub(super) fn timed(expr: Expr) -> Expr {
    if expr.bound_type() == SqlType::Json { expr.converted(Conversion::JsonString) } else { expr }
}

fn no_unit(name: &str) -> SqlError {
    syntax_error(format_args!("{} is not a time unit", name.to_uppercase()))
}

/// The unit of TIMESTAMPADD or TIMESTAMPDIFF, which can have the prefix `SQL_TSI_`.
fn odbc_unit(unit: &Ast) -> Result<String, SqlError> {
    let name = unit.word().ok_or_else(|| syntax_error("Expected: a unit of time"))?.to_lowercase();
    let simple = name.strip_prefix("sql_tsi_").unwrap_or(&name);
    Unit::from_name(simple).map(|_| simple.to_owned()).ok_or_else(|| no_unit(&name))
}

/// The name of a unit of time, as functions take it.
fn unit_name(name: &str) -> Result<Expr, SqlError> {
    Unit::from_name(name).map(|_| constant(&name.into())).ok_or_else(|| no_unit(name))
}

/// Whether it is a call of YEAR, to which a view gives the type YEAR.
pub(crate) fn is_year(expr: &Expr) -> bool {
    matches!(expr, Expr::Call(Function::Part, arguments) if matches!(&arguments[0], Expr::Constant(Datum::Text(field), _) if field == "year"))
}

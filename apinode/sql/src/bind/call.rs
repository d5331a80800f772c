//! Function calls.

use sqlparser::ast::{self, Expr as Ast};

use super::{
    AggregateKind, Binder, comparison::Construct, constant, names::Names, syntax_error,
    window::is_window_function,
};
use crate::{
    error::{SqlError, codes},
    expression::{Binary, Conversion, Expr, Function, function::Argument, typing},
    interval::{self, Unit},
    session::VERSION,
    temporal,
    types::SqlType,
    value::Datum,
};

impl Binder<'_> {
    pub(super) fn function(&self, function: &ast::Function, names: &Names<'_>) -> Result<Expr, SqlError> {
        let name = function.name.to_string().to_lowercase();
        super::refuse([
            (function.filter.is_some(), "FILTER"),
            (!function.within_group.is_empty(), "WITHIN GROUP"),
            (function.null_treatment == Some(ast::NullTreatment::IgnoreNulls), "IGNORE NULLS"),
            (function.parameters != ast::FunctionArguments::None, "parameterized functions"),
        ])?;
        let arguments: &[ast::FunctionArg] = match (&function.args, &function.over) {
            (ast::FunctionArguments::None, _) => &[],
            (ast::FunctionArguments::Subquery(_), _) => {
                return Err(SqlError::not_supported(format_args!("a subquery in {name}()")));
            }
            (ast::FunctionArguments::List(call), Some(over)) => {
                return self.window_call(&name, call, over, names);
            }
            _ if is_window_function(&name) || function.null_treatment.is_some() => {
                return Err(syntax_error(format_args!("Expected: OVER after {name}()")));
            }
            (ast::FunctionArguments::List(call), None) => {
                if let Some(kind) = AggregateKind::from_name(&name) {
                    return self.aggregate_call(kind, call, names);
                }
                if !call.clauses.is_empty() {
                    return Err(SqlError::not_supported(format_args!("clauses in {name}()")));
                }
                if call.duplicate_treatment == Some(ast::DuplicateTreatment::Distinct) {
                    return Err(SqlError::not_supported(format_args!("DISTINCT in {name}()")));
                }
                &call.args
            }
        };
        let plain: Result<Vec<&Ast>, SqlError> = arguments
            .iter()
            .map(|argument| match argument {
                ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(expr)) => Ok(expr),
                _ => Err(SqlError::not_supported(format_args!("this argument syntax in {name}()"))),
            })
            .collect();
        let plain = plain?;
        if let Some(value) = self.of_session(&name, &plain)? {
            return Ok(value);
        }
        if let Some(call) = self.user_lock_call(&name, function, &plain, names)? {
            return Ok(call);
        }
        if name == "values" && names.new_row {
            let [Ast::Identifier(column)] = plain[..] else {
                return Err(SqlError::new(
                    codes::SYNTAX,
                    "You have an error in your SQL syntax: VALUES() takes a column",
                ));
            };
            let (index, sql_type) =
                names.own(&[], &column.value)?.ok_or_else(|| names.unknown(&[], &column.value))?;
            return Ok(Expr::Column(names.star.len() + index, sql_type));
        }
        if name == "mod"
            && let [left, right] = plain[..]
        {
            return Ok(self.arithmetic(
                Binary::Remainder,
                self.expr(left, names)?,
                self.expr(right, names)?,
                names,
            ));
        }
        match (&*name, &plain[..]) {
            ("grouping", keys) => return self.grouping(keys, names),
            ("any_value", [value]) => return self.any_value(value, names),
            ("date_add" | "adddate", [at, Ast::Interval(span)]) => return self.later(at, span, false, names),
            ("date_sub" | "subdate", [at, Ast::Interval(span)]) => return self.later(at, span, true, names),
            ("timestampdiff", [unit, from, to]) => {
                let bound =
                    vec![unit_name(&unit.to_string())?, self.expr(from, names)?, self.expr(to, names)?];
                return self.call(Function::Between, bound, names);
            }
            ("timestampadd", [unit, count, at]) => {
                return self.shifted(Function::Later, at, count, &unit.to_string(), names);
            }
            ("from_unixtime", [seconds, format]) => {
                let at = self.call_with(Function::FromUnixTime, &[seconds], names)?;
                return self.call(Function::DateFormat, vec![at, self.expr(format, names)?], names);
            }
            ("regexp_like", [_, _, _]) => {
                return Err(SqlError::not_supported("the match type of REGEXP_LIKE"));
            }
            ("adddate", [at, days]) => return self.shifted(Function::Later, at, days, "day", names),
            ("subdate", [at, days]) => return self.shifted(Function::Earlier, at, days, "day", names),
            (part, [at]) if interval::part(part, 0).is_some() => {
                return self.part(Function::Part, part, at, names);
            }
            _ => {}
        }
        let Some(function) = Function::from_name(&name) else {
            return Err(SqlError::not_supported(format_args!("function {}", name.to_uppercase())));
        };
        let (least, most) = function.arguments();
        if !(least..=most).contains(&plain.len()) {
            let text = format!("Incorrect parameter count in the call to native function '{name}'");
            return Err(SqlError::new(codes::WRONG_PARAMETER_COUNT, text));
        }
        self.call_with(function, &plain, names)
    }

    pub(super) fn call_with(
        &self,
        function: Function,
        arguments: &[&Ast],
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let bound =
            arguments.iter().map(|argument| self.expr(argument, names)).collect::<Result<Vec<_>, _>>()?;
        match (function, &bound[..]) {
            (Function::NullIf, [value, other]) => self.null_if(value, other, names),
            (Function::Greatest | Function::Least, _) => self.extreme(function, bound, names),
            _ => self.call(function, bound, names),
        }
    }

    /// Converts the arguments as the function's signature says.
    pub(super) fn call(
        &self,
        function: Function,
        arguments: Vec<Expr>,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let (mut converted, mut alternatives) = (Vec::new(), Vec::new());
        for (index, argument) in arguments.into_iter().enumerate() {
            match function.argument(index) {
                Argument::Alternative => alternatives.push(argument),
                Argument::Any => converted.push(argument),
                Argument::Real => converted.push(names.real(argument)),
                Argument::Condition | Argument::Count => converted.push(names.number(argument)),
                Argument::NumberOrText if argument.bound_type().is_number() => converted.push(argument),
                Argument::Text | Argument::NumberOrText => converted.push(argument.into_string()),
                Argument::Date => converted.push(self.dated(argument)),
            }
        }
        converted.extend(self.alternatives(alternatives, names)?);
        let converted = match function {
            Function::Concat | Function::ConcatWs => self.same_charset(converted, names)?,
            Function::Length | Function::Hex => {
                converted.into_iter().map(|text| self.client_bytes(text)).collect()
            }
            Function::Replace if converted[0].bound_type().is_text() => {
                converted.into_iter().map(Expr::decoded).collect()
            }
            _ => converted,
        };
        let collation = match function.compares() {
            true => Some(self.collation_of(&converted, names)?.unwrap_or_default()),
            false => None,
        };
        let call = Expr::Call(function, converted).collated(collation);
        Ok(match function {
            // These compute a decimal, and only their type says whether the result is an integer.
            Function::Ceiling | Function::Floor | Function::UnixTime => {
                let sql_type = call.bound_type();
                call.converted(Conversion::Widen(sql_type))
            }
            _ => call,
        })
    }

    fn null_if(&self, value: &Expr, other: &Expr, names: &Names<'_>) -> Result<Expr, SqlError> {
        let (left, right) = self.pair(value.clone(), other.clone(), Construct::Operator, names)?;
        if left == *value {
            return self.call(Function::NullIf, vec![left, right], names);
        }
        self.copied(value)?;
        let equal = self.comparison(Binary::Equal, value.clone(), other.clone(), names)?;
        Ok(Expr::Case(None, vec![(equal, Expr::NULL)], Some(Box::new(value.clone()))))
    }

    /// GREATEST and LEAST compare as dates if any argument is a date, even if the result is a string.
    fn extreme(&self, function: Function, arguments: Vec<Expr>, names: &Names<'_>) -> Result<Expr, SqlError> {
        let arguments = self.same_charset(arguments, names)?;
        let result = typing::merged_type(&arguments);
        let date =
            typing::merged_type(arguments.iter().filter(|argument| argument.bound_type().is_date_or_time()));
        if result == SqlType::Json {
            return Ok(self.call(function, arguments, names)?.converted(Conversion::Render(result)));
        }
        if !date.is_temporal() || !result.is_string() {
            return self.call(function, arguments, names);
        }
        arguments.iter().try_for_each(|argument| self.copied(argument))?;
        let digits = arguments
            .iter()
            .map(|argument| typing::written_second_digits(Some(argument), argument.bound_type()));
        let date = if date == SqlType::Date { date } else { SqlType::DateTime(digits.max().unwrap_or(0)) };
        let is_greatest = function == Function::Greatest;
        let to_date = if is_greatest { Conversion::DateTimeOrZero } else { Conversion::DateTime };
        let dates = arguments.iter().map(|argument| {
            self.dated(if argument.bound_type().is_number() {
                argument.clone().into_string()
            } else {
                argument.clone()
            })
            .converted(to_date)
        });
        let as_dates =
            self.widened(Expr::Call(function, dates.collect()).converted(Conversion::Widen(date)), result);
        if is_greatest {
            return Ok(as_dates);
        }
        // An invalid date would be the least. MySQL then compares all arguments as strings.
        self.call(Function::Coalesce, vec![as_dates, self.call(function, arguments, names)?], names)
    }

    /// A time that is a span later, or earlier.
    pub(super) fn later(
        &self,
        at: &Ast,
        span: &ast::Interval,
        earlier: bool,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let ast::Interval {
            value,
            leading_field: Some(field),
            leading_precision: None,
            last_field: None,
            fractional_seconds_precision: None,
        } = span
        else {
            return Err(SqlError::not_supported("this form of INTERVAL"));
        };
        self.shifted(
            if earlier { Function::Earlier } else { Function::Later },
            at,
            value,
            &field.to_string(),
            names,
        )
    }

    fn shifted(
        &self,
        function: Function,
        at: &Ast,
        count: &Ast,
        unit: &str,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let at = self.expr(at, names)?;
        let of_days = Unit::from_name(&unit.to_lowercase()).is_some_and(Unit::is_of_days);
        let at = if of_days || at.bound_type() == SqlType::Json { self.dated(at) } else { at };
        self.call(function, vec![at, self.expr(count, names)?, unit_name(unit)?], names)
    }

    pub(super) fn part(
        &self,
        function: Function,
        name: &str,
        at: &Ast,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let name = name.to_lowercase();
        if interval::part(&name, 0).is_none() {
            return Err(SqlError::not_supported(format_args!("EXTRACT({} FROM …)", name.to_uppercase())));
        }
        let at = self.expr(at, names)?;
        let of_days = Unit::from_name(&name).is_none_or(Unit::is_of_days);
        let at = if of_days || at.bound_type() == SqlType::Json { self.dated(at) } else { at };
        Ok(Expr::Call(function, vec![constant(&Datum::Text(name)), at]))
    }

    /// What the session or the moment says.
    fn of_session(&self, name: &str, arguments: &[&Ast]) -> Result<Option<Expr>, SqlError> {
        let session = self.session;
        let digits = || -> Result<u8, SqlError> {
            match arguments {
                [] => Ok(0),
                [Ast::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, _), .. })] => {
                    let wrong = || {
                        SqlError::new(
                            codes::TOO_BIG_PRECISION,
                            format!("Too-big precision {digits} specified for '{name}'. Maximum is 6."),
                        )
                    };
                    digits.parse().ok().filter(|digits| *digits <= 6).ok_or_else(wrong)
                }
                _ => Err(SqlError::not_supported(format_args!("this argument syntax in {name}()"))),
            }
        };
        let value = match name {
            "now" | "current_timestamp" | "localtime" | "localtimestamp" | "utc_timestamp" | "sysdate" => {
                let unit = 10i64.pow(6 - u32::from(digits()?));
                self.volatile.set(true);
                let at = self.now.div_euclid(unit) * unit;
                return Ok(Some(Expr::Constant(Datum::DateTime(at), SqlType::DateTime(digits()?))));
            }
            _ if !arguments.is_empty() => return Ok(None),
            "curdate" | "current_date" | "utc_date" => Datum::Date(temporal::split(self.now).0),
            "unix_timestamp" => Datum::Int(self.now.div_euclid(1_000_000)),
            "database" | "schema" => {
                session.database.as_ref().map_or(Datum::Null, |name| Datum::Text(name.clone()))
            }
            "user" | "session_user" | "system_user" => Datum::Text(session.identity.said.plain()),
            "current_user" => Datum::Text(session.identity.account.plain()),
            "version" => VERSION.into(),
            "connection_id" => Datum::UInt(session.connection.into()),
            "last_insert_id" => {
                self.volatile.set(true);
                return Ok(Some(Expr::Call(
                    Function::InsertId,
                    vec![constant(&Datum::UInt(session.last_insert_id))],
                )));
            }
            "row_count" => Datum::Int(session.row_count),
            "pi" => Datum::Double(std::f64::consts::PI),
            _ => return Ok(None),
        };
        self.volatile.set(true);
        Ok(Some(constant(&value)))
    }
}

/// The name of a unit of time, as functions take it.
fn unit_name(name: &str) -> Result<Expr, SqlError> {
    let name = name.to_lowercase();
    match Unit::from_name(&name) {
        Some(_) => Ok(constant(&Datum::Text(name))),
        None => Err(SqlError::not_supported(format_args!("INTERVAL … {}", name.to_uppercase()))),
    }
}

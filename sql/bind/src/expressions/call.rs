//! Function calls.

use twofold_expr::{
    aggregate::AggregateKind,
    charset::Charset,
    collation::{self, Derivation},
    error::{SqlError, codes},
    expression::{
        Binary, Conversion, Function, Unary,
        function::{Argument, Strings},
        tree::Expr,
        typing,
        vector::metric_named,
    },
    temporal,
    types::SqlType,
    value::Datum,
};
use twofold_proto::row::collation::Collation;
use twofold_sql_syntax::{
    ast::{self, Expr as Ast},
    text::VERSION,
};

use super::{
    collate::strings_of, comparison::Construct, json, names::Names, time_call::timed,
    window::is_window_function,
};
use crate::{Binder, constant, queries::evaluation::Calls, syntax_error};

impl Binder<'_> {
    pub(crate) fn function(&self, function: &ast::Call, names: &Names<'_>) -> Result<Expr, SqlError> {
        let written = function.name.to_string().to_lowercase();
        // Unlike in MySQL, a quoted name means a stored function if there is one.
        let name = match written.strip_prefix('`').and_then(|rest| rest.strip_suffix('`')) {
            Some(bare) if function.name.0.len() == 1 && !self.has_function(bare) => bare.to_owned(),
            _ => written,
        };
        match &function.over {
            _ if matches!(&*name, "json_arrayagg" | "json_objectagg") => {
                return self.json_aggregate(&name, function, names);
            }
            Some(over) => {
                return self
                    .window_call(&name, function, over, names)
                    .map(|value| self.with_average_scale(&name, value));
            }
            None if is_window_function(&name) || function.respects_nulls => {
                return Err(syntax_error(format_args!("Expected: OVER after {name}()")));
            }
            None if let Some(kind) = AggregateKind::from_name(&name) => {
                return self
                    .aggregate_call(kind, function, names)
                    .map(|value| self.with_average_scale(&name, value));
            }
            None if function.has_clauses() => {
                return Err(SqlError::not_supported(format_args!("clauses in {name}()")));
            }
            None if function.is_distinct() => {
                return Err(SqlError::not_supported(format_args!("DISTINCT in {name}()")));
            }
            None => {}
        }
        let plain = Vec::from_iter(&function.arguments);
        if let Some(value) = self.of_session(&name, &plain)? {
            return Ok(value);
        }
        if let Some(call) = self.user_lock_call(&name, function, &plain, names)? {
            return Ok(call);
        }
        if name == "values"
            && let Some(value) = self.inserted_value(&plain, names)?
        {
            return Ok(value);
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
        if let Some(call) = self.time_call(&name, &plain, names)? {
            return Ok(call);
        }
        let bind = |argument: &Ast| self.expr(argument, names);
        match (&*name, &plain[..]) {
            ("grouping", keys) => self.grouping(keys, names),
            ("default", [column]) => self.default_of(column, names),
            ("any_value", [value]) => self.any_value(value, names),
            ("name_const", [label, value]) if !self.has_function(&name) => match (bind(label)?, bind(value)?)
            {
                (Expr::Constant(label, _), value) if !label.is_null() && names.is_constant(&value) => {
                    Ok(value)
                }
                _ => Err(SqlError::new(codes::WRONG_ARGUMENTS, "Incorrect arguments to NAME_CONST")),
            },
            ("isnull", [value]) => Ok(Expr::Unary(Unary::IsNull, Box::new(bind(value)?))),
            ("charset" | "collation" | "coercibility", [value]) => {
                self.string_property(&name, &bind(value)?, names)
            }
            ("json_unquote", [value]) => self.unquoted(bind(value)?, names),
            ("vec_distance", arguments) if !self.has_function(&name) => {
                self.indexed_distance(arguments, names)
            }
            ("sysdate", digits) => {
                let digits = precision(&name, digits)?;
                let unit = constant(&Datum::Int(10i64.pow(6 - u32::from(digits))));
                let arguments =
                    vec![position(function), unit, Expr::Constant(Datum::Null, SqlType::DateTime(digits))];
                Ok(self.call(Function::SystemTime, arguments, names)?.from_utc(self.session.time_zone()))
            }
            ("uuid", []) => self.call(Function::Uuid, vec![position(function)], names),
            ("uuid_short", []) => self.call(Function::UuidShort, vec![position(function)], names),
            ("random_bytes", [count]) => {
                self.call(Function::RandomBytes, vec![position(function), bind(count)?], names)
            }
            ("rand", []) => self.call(Function::Rand, vec![position(function)], names),
            ("rand", [seed]) => match bind(seed)? {
                seed if names.is_constant(&seed) => {
                    self.call(Function::Rand, vec![position(function), seed], names)
                }
                seed => self.call(Function::RandOf, vec![seed], names),
            },
            ("any_value" | "isnull" | "uuid" | "uuid_short" | "random_bytes" | "rand" | "pi", _) => {
                Err(wrong_count(&name))
            }
            _ => match Function::from_name(&name).filter(|function| !function.is_newer()) {
                Some(function) => self.call_by_name(function, &name, &plain, names),
                None => self.stored_function(function, &plain, names),
            },
        }
    }

    /// A call of the function that has this name, or of its overload.
    pub(crate) fn call_by_name(
        &self,
        function: Function,
        name: &str,
        arguments: &[&Ast],
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let function = function.overload(arguments.len());
        if function.takes(arguments.len()) {
            self.call_with(function, arguments, names)
        } else {
            Err(wrong_count(name))
        }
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
            (Function::Greatest | Function::Least, _) => {
                self.extreme(function, self.typed_as_alternatives(bound), names)
            }
            (Function::JsonValid, [value]) if !json::can_be_document(value.bound_type()) => {
                Ok(Expr::Constant(false.into(), SqlType::Bool))
            }
            // A document is not a string. Like a number, it is an error unless it is NULL.
            (Function::JsonQuote, [value]) if value.bound_type() == SqlType::Json => {
                Ok(Expr::Call(function, vec![Expr::Call(Function::CharLength, bound)]))
            }
            (Function::Position, _) => self.field(bound, names),
            (Function::FindInSet, [wanted, list]) if names.is_constant(wanted) => {
                self.find_in_set(wanted, list, names)
            }
            _ => self.call(function, bound, names),
        }
    }

    /// Converts the arguments as the function's signature says.
    pub(crate) fn call(
        &self,
        function: Function,
        arguments: Vec<Expr>,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        if function.is_volatile() {
            self.count_volatile(Calls::BUILT_IN);
        }
        let (mut converted, mut alternatives) = (Vec::new(), Vec::new());
        for (index, argument) in arguments.into_iter().enumerate() {
            match function.argument(index) {
                Argument::Alternative => alternatives.push(argument),
                Argument::Any => converted.push(argument),
                Argument::Real => converted.push(names.real(argument)),
                Argument::Condition | Argument::Count => converted.push(names.number(argument)),
                Argument::NumberOrText if argument.bound_type().is_number() => converted.push(argument),
                Argument::Digits if argument.is_hex_literal() && !is_empty_literal(&argument) => {
                    converted.push(argument.converted(Conversion::HexNumber))
                }
                Argument::Digits if matches!(argument.bound_type(), SqlType::Bit(_)) => {
                    converted.push(Expr::Cast(Box::new(argument), SqlType::UNSIGNED).into_string())
                }
                // Beside a number, STRCMP compares bytes.
                Argument::Text if function == Function::Strcmp && argument.bound_type().is_number() => {
                    converted.push(Expr::Cast(Box::new(names.string(argument)), SqlType::Varbinary(u32::MAX)))
                }
                Argument::Text | Argument::Digits => converted.push(names.string(argument)),
                Argument::Bytes | Argument::NumberOrText => {
                    converted.push(self.own_bytes(names.string(argument), names))
                }
                Argument::Date => converted.push(self.dated(argument)),
                Argument::Time => converted.push(timed(argument)),
                Argument::Json => converted.push(json::document(argument, index, function.name())),
                Argument::JsonValue => converted.push(self.json_scalar(names.for_json(argument))),
            }
        }
        let mut converted: Vec<Expr> = match alternatives.is_empty() {
            true => self.in_one_charset(function, converted, names)?,
            false => converted.into_iter().chain(self.alternatives(alternatives, names)?).collect(),
        };
        let settings = self.session.functions;
        let setting = |number: u8| constant(&Datum::Int(number.into()));
        match function {
            Function::Week if converted.len() == 1 => converted.extend(settings.week_format.map(setting)),
            // In latin1, MySQL gives a case only to the letters of ISO 8859-1.
            Function::Upper | Function::Lower if self.is_latin1(&converted[0], names) => {
                converted.push(setting(u8::MAX))
            }
            Function::AesEncrypt | Function::AesDecrypt if let Some(mode) = settings.encryption_mode => {
                converted.insert(0, setting(mode));
                let in_mode = if function == Function::AesEncrypt {
                    Function::AesEncryptInMode
                } else {
                    Function::AesDecryptInMode
                };
                return Ok(Expr::Call(in_mode, converted));
            }
            Function::ExtractValue => {
                let collation = self.collation_of(&converted, names)?;
                converted
                    .push(constant(&collation.is_none_or(|collation| collation.is_case_sensitive()).into()));
            }
            // Workers evaluate the distance of a known metric.
            Function::Distance if let Some(Datum::Text(metric)) = converted[2].literal_value() => {
                let (b, a) = (converted.swap_remove(1), converted.swap_remove(0));
                return Ok(Expr::distance(metric_named(&metric)?, a, b));
            }
            _ => {}
        }
        let collation = match function {
            _ if !function.compares() => None,
            // The other operands are converted to the collation of one.
            Function::Locate | Function::Instr | Function::Position
                if let deciding =
                    names.derivation(&converted[usize::from(function == Function::Locate)])?
                    && deciding != Derivation::Ignorable =>
            {
                Some(self.collation(deciding))
            }
            Function::NullIf | Function::Position => {
                Some(self.collation_of(&converted, names)?.unwrap_or_default())
            }
            Function::JsonSearch => {
                // The strings of a document are binary, whichever text it was parsed from. Only the pattern can override that.
                let strings = Derivation::Coercible(Some(Collation::PaddedBinary));
                Some(self.collation(strings.and(names.derivation(&converted[2])?)?))
            }
            _ => Some(self.collation_of(strings_of(function, &converted), names)?.unwrap_or_default()),
        };
        let call = Expr::Call(function, converted).collated_by(collation);
        Ok(match function {
            // These compute a decimal, and only their type says whether the result is an integer.
            Function::Ceiling | Function::Floor | Function::UnixTime => {
                let sql_type = call.bound_type();
                call.converted(Conversion::Widen(sql_type))
            }
            _ => call,
        })
    }

    /// Converts the string arguments of a call to the character set of its result.
    fn in_one_charset(
        &self,
        function: Function,
        mut arguments: Vec<Expr>,
        names: &Names<'_>,
    ) -> Result<Vec<Expr>, SqlError> {
        let indexes: Vec<usize> =
            (0..arguments.len()).filter(|index| function.argument(*index) == Argument::Text).collect();
        let is_text =
            |index: usize| arguments.get(index).is_some_and(|subject| subject.bound_type().is_text());
        let decodes = match function {
            Function::Quote => true,
            Function::Locate => is_text(1),
            _ => function.strings() == Strings::First && is_text(0),
        };
        let strings = indexes.iter().map(|index| std::mem::replace(&mut arguments[*index], Expr::NULL));
        let strings = match function.strings() {
            Strings::All => self.same_charset(strings.collect(), names)?,
            _ if decodes => strings.map(Expr::decoded).collect(),
            _ => strings.collect(),
        };
        indexes.into_iter().zip(strings).for_each(|(index, string)| arguments[index] = string);
        Ok(arguments)
    }

    /// FIND_IN_SET of a constant. In a SET column, it gives the member's position in the column's definition.
    fn find_in_set(&self, wanted: &Expr, list: &Expr, names: &Names<'_>) -> Result<Expr, SqlError> {
        let found = self.call(Function::FindInSet, vec![wanted.clone(), list.clone()], names)?;
        let Some((table, column)) = names.origin(list).filter(|(table, at)| table.columns[*at].is_set) else {
            return Ok(found);
        };
        let collation = self.collation_of(&[wanted.clone(), list.clone()], names)?;
        let all = constant(&Datum::Text(table.schema.column(column).members().join(",")));
        let position = Expr::Call(Function::FindInSet, vec![wanted.clone().into_string(), all]);
        let is_found = Expr::binary(Binary::Greater, found, constant(&Datum::Int(0)));
        let sql_type = position.bound_type();
        Ok(Expr::binary(
            Binary::Multiply,
            is_found,
            position.collated_by(Some(collation.unwrap_or_default())),
        )
        .converted(Conversion::Declare(sql_type)))
    }

    /// FIELD compares its arguments as strings if all are strings, and otherwise as numbers.
    fn field(&self, arguments: Vec<Expr>, names: &Names<'_>) -> Result<Expr, SqlError> {
        let arguments = self.typed_by_neighbours(arguments);
        let all = |is: fn(SqlType) -> bool| {
            arguments.iter().map(Expr::bound_type).all(|one| is(one) || one == SqlType::Null)
        };
        let arguments = if all(|one| !one.is_number()) {
            let is_text = !arguments[0].bound_type().is_binary();
            arguments
                .into_iter()
                .map(Expr::into_string)
                .map(|text| if is_text { text.decoded() } else { text })
                .collect()
        } else if all(|one| one.is_integer() || matches!(one, SqlType::Decimal { .. })) {
            arguments
        } else {
            arguments
                .into_iter()
                .map(|argument| names.number(argument).converted(Conversion::Double))
                .collect()
        };
        self.call(Function::Position, arguments, names)
    }

    /// `CONVERT(operand USING charset)`.
    pub(super) fn recoded(&self, operand: Expr, charset: &str, names: &Names<'_>) -> Result<Expr, SqlError> {
        // Text is never held in these, but bytes can be read in them.
        let is_decoded = operand.bound_type().is_binary() && matches!(charset, "ucs2" | "utf16" | "utf32");
        if !is_decoded && Charset::from_name(charset)? == Charset::Binary {
            return Ok(Expr::Cast(
                Box::new(names.string(self.own_bytes(operand, names))),
                SqlType::Varbinary(u32::MAX),
            ));
        }
        self.call(Function::Recode, vec![operand, constant(&charset.into())], names)
    }

    /// CHARSET, COLLATION and COERCIBILITY, which depend only on the form of their argument.
    fn string_property(&self, name: &str, operand: &Expr, names: &Names<'_>) -> Result<Expr, SqlError> {
        let (coercibility, of) = (names.derivation(operand)?, operand.bound_type());
        let connection = self.session.charsets.connection;
        self.volatile.set(true);
        Ok(constant(&match (name, coercibility) {
            ("coercibility", Derivation::Explicit(_)) => Datum::Int(0),
            ("coercibility", Derivation::Mixed(..)) => Datum::Int(1),
            ("coercibility", _) if of == SqlType::Null => Datum::Int(6),
            ("coercibility", _) if !of.is_string() => Datum::Int(5),
            ("coercibility", Derivation::Implicit(_) | Derivation::UserVariable(_)) => Datum::Int(2),
            ("coercibility", _) => Datum::Int(
                if of.is_binary() && (!operand.is_constant() || crate::variable_slot(operand).is_some()) {
                    2
                } else {
                    4
                },
            ),
            (_, Derivation::Ignorable) => "binary".into(),
            ("charset", Derivation::LITERAL) => connection.charset.name().into(),
            ("charset", _) => collation::charset(self.collation(coercibility)).name.into(),
            (_, Derivation::LITERAL) => connection.name.into(),
            _ => collation::name(self.collation(coercibility)).into(),
        }))
    }

    fn null_if(&self, value: &Expr, other: &Expr, names: &Names<'_>) -> Result<Expr, SqlError> {
        let (left, right) = self.pair(value.clone(), other.clone(), Construct::Operator, names)?;
        // MySQL evaluates the first argument again for the result.
        if left == *value && !value.is_volatile() {
            return self.call(Function::NullIf, vec![left, right], names);
        }
        self.copied(value)?;
        let equal = self.comparison(Binary::Equal, value.clone(), other.clone(), names)?;
        Ok(Expr::Case(None, vec![(equal, Expr::NULL)], Some(Box::new(value.clone()))))
    }

    /// GREATEST and LEAST compare as dates if any argument is a date, even if the result is a string.
    fn extreme(&self, function: Function, arguments: Vec<Expr>, names: &Names<'_>) -> Result<Expr, SqlError> {
        let arguments = self.same_charset(arguments, names)?;
        let result = typing::type_of_alternatives(&arguments);
        let date = typing::type_of_alternatives(
            arguments.iter().filter(|argument| argument.bound_type().is_date_or_time()),
        );
        if result == SqlType::Json {
            return Ok(self.call(function, arguments, names)?.converted(Conversion::Render(result)));
        }
        if !date.is_temporal() || !result.is_string() {
            return self.call(function, arguments, names);
        }
        arguments.iter().try_for_each(|argument| self.copied(argument))?;
        let digits =
            arguments.iter().map(|argument| typing::second_digits_of(Some(argument), argument.bound_type()));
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

    /// What the session or the moment says.
    fn of_session(&self, name: &str, arguments: &[&Ast]) -> Result<Option<Expr>, SqlError> {
        let session = self.session;
        let digits = || precision(name, arguments);
        let now = || if name.starts_with("utc_") { self.now } else { self.local_now() };
        let value = match name {
            "now" | "current_timestamp" | "localtime" | "localtimestamp"
                if arguments.is_empty() && self.locals.is_some() =>
            {
                return Ok(self.program_clock());
            }
            "now" | "current_timestamp" | "localtime" | "localtimestamp" | "utc_timestamp" | "curtime"
            | "current_time" | "utc_time" => {
                let unit = 10i64.pow(6 - u32::from(digits()?));
                self.volatile.set(true);
                let at = now().div_euclid(unit) * unit;
                return Ok(Some(match name {
                    "curtime" | "current_time" | "utc_time" => {
                        Expr::Constant(Datum::Time(temporal::split(at).1), SqlType::Time(digits()?))
                    }
                    _ => Expr::Constant(Datum::DateTime(at), SqlType::DateTime(digits()?)),
                }));
            }
            _ if !arguments.is_empty() => return Ok(None),
            "curdate" | "current_date" | "utc_date" => Datum::Date(temporal::split(now()).0),
            "unix_timestamp" => Datum::Int(self.now.div_euclid(1_000_000)),
            "database" | "schema" => {
                session.database.as_ref().map_or(Datum::Null, |name| Datum::Text(name.clone()))
            }
            "user" | "session_user" | "system_user" => Datum::Text(session.identity.said.plain()),
            "current_user" => Datum::Text(session.identity.account.plain()),
            "current_role" => match &session.identity.grants.partial.active_roles[..] {
                [] => "NONE".into(),
                roles => Datum::Text(twofold_sql_accounts::role::quoted_accounts(roles)),
            },
            "version" => VERSION.into(),
            "connection_id" => Datum::UInt(session.connection.into()),
            "last_insert_id" => {
                self.volatile.set(true);
                return Ok(Some(Expr::Call(
                    Function::InsertId,
                    vec![constant(&Datum::UInt(session.last_insert_id))],
                )));
            }
            "found_rows" => Datum::Int(session.found_rows as i64),
            "row_count" => Datum::Int(session.row_count),
            "pi" => return Ok(Some(constant(&Datum::Double(std::f64::consts::PI)))),
            _ => return Ok(None),
        };
        self.volatile.set(true);
        Ok(Some(constant(&value)))
    }
}

/// The fractional digits that the arguments of NOW or a similar function ask for.
fn precision(name: &str, arguments: &[&Ast]) -> Result<u8, SqlError> {
    match arguments {
        [] => Ok(0),
        [Ast::Literal(ast::Literal::Number(digits))] => {
            digits.parse().ok().filter(|digits| *digits <= 6).ok_or_else(|| {
                let text = format!("Too-big precision {digits} specified for '{name}'. Maximum is 6.");
                SqlError::new(codes::TOO_BIG_PRECISION, text)
            })
        }
        _ => Err(SqlError::not_supported(format_args!("this argument syntax in {name}()"))),
    }
}

fn is_empty_literal(expr: &Expr) -> bool {
    matches!(expr, Expr::Convert(inner, _) if matches!(&**inner, Expr::Constant(Datum::Binary(bytes), _) if bytes.is_empty()))
}

pub(super) fn wrong_count(name: &str) -> SqlError {
    let text = format!("Incorrect parameter count in the call to native function '{name}'");
    SqlError::new(codes::WRONG_PARAMETER_COUNT, text)
}

/// A constant that identifies a call by its place in the statement's text.
pub(crate) fn position(call: &ast::Call) -> Expr {
    constant(&Datum::UInt(call.name.start() as u64))
}

//! Functions of values.

pub use super::string::unhex;
use super::{
    Context, Expr, common_type, compare::compare, evaluate::alternative, numeric, pattern, string, time,
    user_lock,
};
use crate::{error::SqlError, types::SqlType, value::Datum};

/// What a function expects of an argument. The binder converts each argument accordingly.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Argument {
    /// Any value, as it is.
    Any,
    /// A truth value.
    Condition,
    /// A number that keeps its type; any other value becomes a DOUBLE.
    Real,
    /// A count, a position or a number of seconds.
    Count,
    /// A string.
    Text,
    /// A number as it is, or any other value as a string.
    NumberOrText,
    /// A date, with or without a time.
    Date,
    /// One of the values that the function can return.
    Alternative,
}

macro_rules! functions {
    ($($(#[$doc:meta])* $name:ident = $($text:literal)|+, $least:literal, $most:literal, [$($argument:ident),+];)*) => {
        /// A function.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Function {
            $($(#[$doc])* $name,)*
        }

        impl Function {
            /// The function of this name, in small letters.
            pub fn from_name(name: &str) -> Option<Function> {
                match name {
                    $($($text)|+ => Some(Function::$name),)*
                    _ => None,
                }
            }

            /// Its name, the first of them.
            pub fn name(self) -> &'static str {
                match self {
                    $(Function::$name => [$($text),+][0],)*
                }
            }

            /// What it expects of the argument at `index`. The last entry of a signature applies to all further arguments.
            pub fn argument(self, index: usize) -> Argument {
                let signature: &[Argument] = match self {
                    $(Function::$name => &[$(Argument::$argument),+],)*
                };
                signature[index.min(signature.len() - 1)]
            }

            /// How many arguments it takes, at least and at most.
            pub fn arguments(self) -> (usize, usize) {
                match self {
                    $(Function::$name => ($least, $most),)*
                }
            }
        }
    };
}

functions! {
    /// The number without its sign.
    Abs = "abs", 1, 1, [Real];
    /// The least whole number that is not less.
    Ceiling = "ceiling" | "ceil", 1, 1, [Real];
    /// The largest whole number that is not larger.
    Floor = "floor", 1, 1, [Real];
    /// Rounded to so many digits.
    Round = "round", 1, 2, [Real, Count];
    /// Cut off behind so many digits.
    Truncate = "truncate", 2, 2, [Real, Count];
    /// -1, 0 or 1.
    Sign = "sign", 1, 1, [Real];
    /// The first argument that is not NULL.
    Coalesce = "coalesce", 1, 255, [Alternative];
    /// The second argument if the first is NULL.
    IfNull = "ifnull", 2, 2, [Alternative];
    /// NULL if both are equal.
    NullIf = "nullif", 2, 2, [Any];
    /// The second argument if the first holds, else the third.
    If = "if", 3, 3, [Condition, Alternative];
    /// The largest.
    Greatest = "greatest", 2, 255, [Alternative];
    /// The least.
    Least = "least", 2, 255, [Alternative];
    /// All one after the other.
    Concat = "concat", 1, 255, [Text];
    /// All but the first, with it between them.
    ConcatWs = "concat_ws", 2, 255, [Text];
    /// How many bytes.
    Length = "length" | "octet_length", 1, 1, [Text];
    /// How many characters.
    CharLength = "char_length" | "character_length", 1, 1, [Text];
    /// In capitals.
    Upper = "upper" | "ucase", 1, 1, [Text];
    /// In small letters.
    Lower = "lower" | "lcase", 1, 1, [Text];
    /// So many characters from a place on, counted from 1.
    Substring = "substring" | "substr" | "mid", 2, 3, [Text, Count];
    /// The first so many characters.
    Left = "left", 2, 2, [Text, Count];
    /// The last so many characters.
    Right = "right", 2, 2, [Text, Count];
    /// Without spaces at both ends.
    Trim = "trim", 1, 1, [Text];
    /// Without spaces at the front.
    LTrim = "ltrim", 1, 1, [Text];
    /// Without spaces at the end.
    RTrim = "rtrim", 1, 1, [Text];
    /// With one text in place of another.
    Replace = "replace", 3, 3, [Text];
    /// So many times.
    Repeat = "repeat", 2, 2, [Text, Count];
    /// Backwards.
    Reverse = "reverse", 1, 1, [Text];
    /// In hexadecimal digits.
    Hex = "hex", 1, 1, [NumberOrText];
    /// From hexadecimal digits.
    Unhex = "unhex", 1, 1, [Text];
    /// The time that is so many units later: `a + INTERVAL 1 DAY`, DATE_ADD.
    Later = "+ interval", 3, 3, [Any, Count, Any];
    /// How many units lie between two times.
    Between = "timestampdiff", 3, 3, [Any, Date];
    /// A part of a time: YEAR, EXTRACT.
    Part = "extract", 2, 2, [Any];
    /// How many days lie between two.
    DateDiff = "datediff", 2, 2, [Date];
    /// The day of a time.
    DateOf = "date", 1, 1, [Date];
    /// The last day of its month.
    LastDay = "last_day", 1, 1, [Date];
    /// Written as a format says.
    DateFormat = "date_format", 2, 2, [Date, Text];
    /// Seconds since 1970.
    UnixTime = "unix_timestamp", 1, 1, [Date];
    /// From seconds since 1970.
    FromUnixTime = "from_unixtime", 1, 1, [Count];
    /// The place of the first text among the others; 0 if it is none of them. ENUMs are sorted by it, and are it as
    /// numbers.
    Field = "+ field", 2, 65_536, [Any];
    /// Whether a regular expression is found in a text.
    Regexp = "regexp_like", 2, 2, [Text];
    /// Subtracts an interval: `a - INTERVAL 1 DAY`, DATE_SUB.
    Earlier = "- interval", 3, 3, [Any, Count, Any];
    /// EXTRACT, which keeps the sign of a negative TIME.
    SignedPart = "+ extract", 2, 2, [Any];
    /// `LAST_INSERT_ID(expr)`: returns its argument and makes it the session's insert id.
    SetInsertId = "last_insert_id", 1, 1, [Count];
    /// `LAST_INSERT_ID()`. The argument is the session's insert id before the statement.
    InsertId = "+ last_insert_id", 1, 1, [Any];
    /// `GET_LOCK`. The first argument of each lock function is the call's position in the statement.
    GetLock = "+ get_lock", 3, 3, [Any, Text, Count];
    /// `RELEASE_LOCK`.
    ReleaseLock = "+ release_lock", 2, 2, [Any, Text];
    /// `RELEASE_ALL_LOCKS`.
    ReleaseAllLocks = "+ release_all_locks", 1, 1, [Any];
    /// `IS_FREE_LOCK`.
    IsFreeLock = "+ is_free_lock", 2, 2, [Any, Text];
    /// `IS_USED_LOCK`.
    IsUsedLock = "+ is_used_lock", 2, 2, [Any, Text];
}

impl Function {
    /// Whether it computes with numbers.
    pub fn is_of_numbers(self) -> bool {
        use Function::*;
        matches!(self, Abs | Ceiling | Floor | Round | Truncate | Sign)
    }

    /// Whether it compares its arguments with each other.
    pub fn compares(self) -> bool {
        use Function::*;
        matches!(self, NullIf | Greatest | Least | Regexp)
    }

    /// The type of its value, by the types of its arguments.
    pub fn sql_type(self, types: &[SqlType], arguments: &[Expr]) -> SqlType {
        use Function::*;
        let common = |types: &[SqlType]| match types.iter().copied().fold(SqlType::Null, common_type) {
            SqlType::Enum(length) => SqlType::Varchar(length),
            other => other,
        };
        match self {
            _ if types.len() < self.arguments().0 => SqlType::Null,
            Abs | Round | Truncate | Ceiling | Floor => numeric::sql_type(self, types[0], arguments.get(1)),
            Coalesce | IfNull | Greatest | Least => common(types),
            If => common(&types[1..]),
            NullIf => common(&types[..1]),
            Sign | Length | CharLength | Between | Part | SignedPart | DateDiff | Regexp | Field => {
                SqlType::BIGINT
            }
            GetLock | ReleaseLock | IsFreeLock => SqlType::BIGINT,
            SetInsertId | InsertId | ReleaseAllLocks | IsUsedLock => SqlType::UNSIGNED,
            DateOf | LastDay => SqlType::Date,
            Later | Earlier | UnixTime | FromUnixTime | DateFormat => time::sql_type(self, types, arguments),
            Concat | ConcatWs | Upper | Lower | Substring | Left | Right | Trim | LTrim | RTrim | Replace
            | Repeat | Reverse | Hex | Unhex => string::sql_type(self, types, arguments),
        }
    }

    /// A bound on the digits of an integer result that is much shorter than a BIGINT.
    pub(super) fn result_digits(self) -> Option<u8> {
        use Function::*;
        matches!(self, Length | CharLength | Part | SignedPart | DateDiff).then_some(9)
    }

    /// Its value for arguments of the given types, which the binder has not converted.
    ///
    /// # Errors
    /// As [`Expr::evaluate`].
    pub fn call(self, values: &[Datum], types: &[SqlType], context: &Context<'_>) -> Result<Datum, SqlError> {
        let value = self.compute(values, context)?;
        match self {
            Function::Greatest | Function::Least => alternative(&value, types.iter().copied()),
            _ => Ok(value),
        }
    }

    pub(super) fn compute(self, values: &[Datum], context: &Context<'_>) -> Result<Datum, SqlError> {
        use Function::*;
        let required = if matches!(self, NullIf | ConcatWs) { &values[..1] } else { values };
        match self {
            SetInsertId => set_insert_id(&values[0], context),
            InsertId => Ok(context.assigned_id().map_or_else(|| values[0].clone(), Datum::UInt)),
            GetLock | ReleaseLock | ReleaseAllLocks | IsFreeLock | IsUsedLock => {
                user_lock::call(self, values, context)
            }
            _ if required.iter().any(Datum::is_null) => Ok(Datum::Null),
            Field => {
                let place = values[1..].iter().position(|other| *other == values[0]);
                Ok(Datum::Int(place.map_or(0, |place| place as i64 + 1)))
            }
            NullIf => {
                let equal = compare(&values[0], &values[1], context)?.is_some_and(|order| order.is_eq());
                Ok(if equal { Datum::Null } else { values[0].clone() })
            }
            Greatest | Least => extreme(values, self == Greatest, context),
            Regexp => pattern::is_found(&values[0], &values[1], context).map(Datum::from),
            Abs | Ceiling | Floor | Round | Truncate | Sign => numeric::call(self, values, context),
            Later | Earlier | Between | Part | SignedPart | DateDiff | DateOf | LastDay | DateFormat
            | UnixTime | FromUnixTime => time::call(self, values, context),
            Concat | ConcatWs | Length | CharLength | Upper | Lower | Substring | Left | Right | Trim
            | LTrim | RTrim | Replace | Repeat | Reverse | Hex | Unhex => string::call(self, values, context),
            // These evaluate their arguments lazily, in `evaluate.rs`.
            Coalesce | IfNull | If => Ok(Datum::Null),
        }
    }
}

/// Of equal values, GREATEST returns the last and LEAST the first.
fn extreme(values: &[Datum], largest: bool, context: &Context<'_>) -> Result<Datum, SqlError> {
    let mut best = &values[0];
    for value in &values[1..] {
        if compare(value, best, context)?.is_some_and(|order| order.is_ge() == largest) {
            best = value;
        }
    }
    Ok(best.clone())
}

fn set_insert_id(value: &Datum, context: &Context<'_>) -> Result<Datum, SqlError> {
    // Failing outside a running statement keeps the binder from folding the call away.
    let assigned =
        context.insert_id.ok_or_else(|| SqlError::not_supported("LAST_INSERT_ID(expr) in this position"))?;
    let id = if value.is_null() { None } else { Some(super::convert::to_integer(value, context)? as u64) };
    assigned.set(Some(id.unwrap_or(0)));
    Ok(id.map_or(Datum::Null, Datum::UInt))
}

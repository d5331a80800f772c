//! The declaration of every function: its names, body, arguments and result, and whether data nodes evaluate it.
//!
//! SQL cannot call an `internal` function by its name. The binder calls it for other syntax, with arguments of its own, or as an
//! [overload](Function::overload).
//! Programs identify a function by its first name, which must therefore never change.

use super::{
    Argument::{self, *},
    Size::{self, JsonPart, Scalar, Search, Sum, Times, Widest},
    Strings::{self, All, First},
    calendar, choice, cipher, clock,
    definition::{
        Definition, Nulls,
        Returns::{self, By, Truth, Type},
        define, newer,
    },
    hash, math, network, random, regexp, search, str_to_date, text, units, uuid, zone,
};
use crate::{
    charset::Charset,
    expression::{
        convert, declaration, json, numeric, stored_call, string, time,
        typing::{characters, second_digits},
        user_lock, variable, vector, xml,
    },
    search as full_text,
    spatial::{functions as st, parts, transform},
    types::SqlType,
    value::Datum,
};

macro_rules! is_internal {
    () => {
        false
    };
    (internal) => {
        true
    };
}

macro_rules! functions {
    ($($(#[$doc:meta])* $name:ident = $($scope:ident)? $($text:literal)|+ => $definition:expr;)*) => {
        /// A function.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Function {
            $($(#[$doc])* #[doc = ""] #[doc = concat!("Names:", $(" `", $text, "`"),+)] $name,)*
        }

        static DEFINITIONS: &[Definition] = &[$($definition),*];

        impl Function {
            /// All functions.
            pub const ALL: &[Function] = &[$(Function::$name),*];

            /// The function that SQL calls by this name, in lower case.
            pub fn from_name(name: &str) -> Option<Function> {
                Function::find(name, false)
            }

            pub(crate) fn find(name: &str, is_internal: bool) -> Option<Function> {
                match name {
                    $($($text)|+ if is_internal == is_internal!($($scope)?) => Some(Function::$name),)*
                    _ => None,
                }
            }

            /// Whether only the binder makes calls of it.
            pub fn is_internal(self) -> bool {
                match self {
                    $(Function::$name => is_internal!($($scope)?),)*
                }
            }

            /// Its first name.
            pub fn name(self) -> &'static str {
                match self {
                    $(Function::$name => [$($text),+][0],)*
                }
            }

            #[inline]
            pub(super) fn definition(self) -> &'static Definition {
                &DEFINITIONS[self as usize]
            }
        }
    };
}

const BIGINT: Returns = Type(SqlType::BIGINT);
const UNSIGNED: Returns = Type(SqlType::UNSIGNED);
const COUNT: Returns = Returns::Count;
const DOUBLE: Returns = Type(SqlType::Double);
const DATE: Returns = Type(SqlType::Date);
const JSON: Returns = Type(SqlType::Json);
const LONGTEXT: Returns = Type(SqlType::Text(u32::MAX));
const LONGBLOB: Returns = Type(SqlType::Blob(u32::MAX));
const ROUNDED: Returns = By(numeric::sql_type);
const CHOSEN: Returns = By(choice::result_type);
const TEMPORAL: Returns = By(time::sql_type);
const STRING: Returns = By(string::sql_type);
/// A string that is no longer than the first argument.
const PART: Returns = Returns::String(|call| call.length(0));
const ZONED: Returns =
    By(|call| if call.types[0] == SqlType::Date { SqlType::DateTime(0) } else { call.types[0] });
const PAIRS: &[Argument] = &[Json, Text, JsonValue];

const fn varchar(length: u32) -> Returns {
    Type(SqlType::Varchar(length))
}

functions! {
    /// The absolute value.
    Abs = "abs" => define(numeric::call, &[Real], ROUNDED).pushed(Scalar);
    /// The least integer that is not less.
    Ceiling = "ceiling" | "ceil" => define(numeric::call, &[Real], ROUNDED).pushed(Scalar);
    /// The greatest integer that is not greater.
    Floor = "floor" => define(numeric::call, &[Real], ROUNDED).pushed(Scalar);
    /// Rounds to a number of digits.
    Round = "round" => define(numeric::call, &[Real, Count], ROUNDED).least(1).pushed(Scalar);
    /// Truncates to a number of digits.
    Truncate = "truncate" => define(numeric::call, &[Real, Count], ROUNDED).pushed(Scalar);
    /// -1, 0 or 1.
    Sign = "sign" => define(numeric::call, &[Real], BIGINT).pushed(Scalar);
    /// The first argument that is not NULL.
    Coalesce = "coalesce" => define(choice::coalesce, &[Alternative], CHOSEN)
        .repeats(1).nulls(Nulls::Handled).strings(All).pushed(Widest);
    /// The second argument if the first is NULL.
    IfNull = "ifnull" => define(choice::coalesce, &[Alternative, Alternative], CHOSEN)
        .nulls(Nulls::Handled).strings(All).pushed(Widest);
    /// NULL if both arguments are equal.
    NullIf = "nullif" => define(choice::null_if, &[Any, Any], CHOSEN)
        .nulls(Nulls::First).strings(First).compares().pushed(Widest);
    /// The second argument if the first holds, otherwise the third.
    If = "if" => define(choice::choose, &[Condition, Alternative, Alternative], CHOSEN)
        .nulls(Nulls::Handled).strings(All).pushed(Widest);
    /// The greatest argument.
    Greatest = "greatest" => define(choice::extreme, &[Alternative, Alternative], CHOSEN)
        .repeats(1).strings(All).compares().pushed(Widest);
    /// The least argument.
    Least = "least" => define(choice::extreme, &[Alternative, Alternative], CHOSEN)
        .repeats(1).strings(All).compares().pushed(Widest);
    /// Joins strings.
    Concat = "concat" => define(string::call, &[Text], STRING).repeats(1).strings(All).pushed(Sum(1));
    /// Joins strings with the first between them.
    ConcatWs = "concat_ws" => define(string::call, &[Text, Text], STRING)
        .repeats(1).nulls(Nulls::First).strings(All).pushed(Size::Separated);
    /// The number of bytes.
    Length = "length" | "octet_length" => define(string::call, &[Bytes], COUNT).pushed(Scalar);
    /// The number of characters.
    CharLength = "char_length" | "character_length" => define(string::call, &[Text], COUNT).pushed(Scalar);
    /// Converts to upper case.
    Upper = "upper" | "ucase" => define(string::call, &[Text], PART).strings(First).pushed(Times(0, 2));
    /// Converts to lower case.
    Lower = "lower" | "lcase" => define(string::call, &[Text], PART).strings(First).pushed(Times(0, 2));
    /// The characters from a position on, counted from 1.
    Substring = "substring" | "substr" | "mid" => define(string::call, &[Text, Count, Count], STRING)
        .least(2).strings(First).pushed(Times(0, 1));
    /// The first characters.
    Left = "left" => define(string::call, &[Text, Count], STRING).strings(First).pushed(Times(0, 1));
    /// The last characters.
    Right = "right" => define(string::call, &[Text, Count], STRING).strings(First).pushed(Times(0, 1));
    /// Removes spaces at both ends.
    Trim = "trim" => define(string::call, &[Text], PART).strings(First).pushed(Times(0, 1));
    /// Removes leading spaces.
    LTrim = "ltrim" => define(string::call, &[Text], PART).strings(First).pushed(Times(0, 1));
    /// Removes trailing spaces.
    RTrim = "rtrim" => define(string::call, &[Text], PART).strings(First).pushed(Times(0, 1));
    /// Replaces each occurrence of a string.
    Replace = "replace" => define(string::call, &[Text, Text, Text], STRING).strings(First).pushed(Size::Replaced);
    /// Repeats a string.
    Repeat = "repeat" => define(string::call, &[Text, Count], STRING).strings(First);
    /// Reverses the characters.
    Reverse = "reverse" => define(string::call, &[Text], PART).strings(First).pushed(Times(0, 1));
    /// Converts to hexadecimal digits.
    Hex = "hex" => define(string::call, &[NumberOrText], STRING).pushed(Times(0, 2));
    /// Converts from hexadecimal digits.
    Unhex = "unhex" => define(string::call, &[Text], STRING).strings(Strings::Binary).pushed(Times(0, 1));
    /// Adds an interval: `a + INTERVAL 1 DAY`, DATE_ADD.
    Later = internal "interval" => define(time::call, &[Any, Count, Any], TEMPORAL).pushed(Scalar);
    /// The number of units between two times.
    Between = "timestampdiff" => define(time::call, &[Any, Date, Date], BIGINT).pushed(Scalar);
    /// A field of a time, by its name: YEAR, HOUR and others.
    Part = "extract" => define(time::call, &[Any, Any], COUNT).pushed(Scalar);
    /// The number of days between two dates.
    DateDiff = "datediff" => define(time::call, &[Date, Date], COUNT).pushed(Scalar);
    /// The date of a time.
    DateOf = "date" => define(time::call, &[Date], DATE).pushed(Scalar);
    /// The last day of the month.
    LastDay = "last_day" => define(time::call, &[Date], DATE).pushed(Scalar);
    /// Formats a date. Workers of earlier versions lack the week specifiers.
    DateFormat = "date_format" => define(calendar::format_date, &[Date, Text], TEMPORAL).pushed(Times(1, 6));
    /// The seconds since 1970 of a time in UTC.
    UnixTime = "unix_timestamp" => define(time::call, &[Date], TEMPORAL).pushed(Scalar);
    /// The time in UTC of seconds since 1970.
    FromUnixTime = "from_unixtime" => define(time::call, &[Count], TEMPORAL).pushed(Scalar);
    /// The position of the first string among the others, or 0. This is the number of an ENUM.
    Field = internal "field" => define(choice::enum_position, &[Any, Any], BIGINT).repeats(1).pushed(Scalar);
    /// Whether a regular expression matches.
    Regexp = "regexp_like" => define(regexp::like, &[Text, Text, Any], Truth).least(2).compares();
    /// Subtracts an interval: `a - INTERVAL 1 DAY`, DATE_SUB.
    Earlier = "- interval" => define(time::call, &[Any, Count, Any], TEMPORAL).pushed(Scalar);
    /// EXTRACT, which keeps the sign of a negative TIME.
    SignedPart = internal "extract" => define(time::call, &[Any, Any], COUNT).pushed(Scalar);
    /// `LAST_INSERT_ID(expr)`: returns its argument and makes it the session's insert id.
    SetInsertId = "last_insert_id" => define(choice::set_insert_id, &[Count], UNSIGNED).nulls(Nulls::Handled);
    /// `LAST_INSERT_ID()`. The argument is the session's insert id before the statement.
    InsertId = internal "last_insert_id" => define(choice::insert_id, &[Any], UNSIGNED).nulls(Nulls::Handled);
    /// A user variable that the statement also assigns.
    Variable = internal "variable" => define(variable::read, &[Any, Any], By(|call| call.types[1])).nulls(Nulls::Handled).volatile();
    /// `@name := value`.
    Assign = internal "assign" => define(variable::assign, &[Any, Any, Any], By(|call| call.types[1])).nulls(Nulls::Handled).volatile();
    /// A stored function, in encoded expressions. Its arguments follow a NULL of its result type, its database and its name.
    Stored = internal "stored" => define(stored_call::call, &[Any, Any, Any, Any, Any, Any], By(|call| call.types[0])).repeats(1).nulls(Nulls::Handled).volatile();
    /// The bytes of a text in latin1.
    Latin1Bytes = internal "latin1" => define(
        |call| Ok(Datum::Binary(Charset::Latin1.encode(&call.text(0)).into_owned())),
        &[Any],
        By(|call| SqlType::Varbinary(characters(call.types[0]))),
    ).strings(Strings::Binary);
    /// `GET_LOCK`. The first argument of each lock function is the call's position in the statement.
    GetLock = internal "get_lock" => define(user_lock::call, &[Any, Text, Count], BIGINT).nulls(Nulls::Handled);
    /// `RELEASE_LOCK`.
    ReleaseLock = internal "release_lock" => define(user_lock::call, &[Any, Text], BIGINT).nulls(Nulls::Handled);
    /// `RELEASE_ALL_LOCKS`.
    ReleaseAllLocks = internal "release_all_locks" => define(user_lock::call, &[Any], UNSIGNED);
    /// `IS_FREE_LOCK`.
    IsFreeLock = internal "is_free_lock" => define(user_lock::call, &[Any, Text], BIGINT).nulls(Nulls::Handled);
    /// `IS_USED_LOCK`.
    IsUsedLock = internal "is_used_lock" => define(user_lock::call, &[Any, Text], UNSIGNED).nulls(Nulls::Handled);
    /// `SLEEP`, which waits as the lock functions do.
    Sleep = internal "sleep" => define(user_lock::call, &[Any, Real], BIGINT).nulls(Nulls::Handled);

    // Strings

    /// The first byte.
    Ascii = "ascii" => define(text::ascii, &[Bytes], COUNT).pushed(Scalar);
    /// The bytes of the first character, as a number.
    Ord = "ord" => define(text::ord, &[Bytes], BIGINT).pushed(Scalar);
    /// The number of bits.
    BitLength = "bit_length" => define(text::bit_length, &[Bytes], COUNT).pushed(Scalar);
    /// The bytes of numbers.
    Char = "char" => define(text::char, &[Count], Returns::String(|call| 4 * call.types.len() as u32))
        .repeats(1).nulls(Nulls::Handled).strings(Strings::Binary).pushed(Sum(1));
    /// A string of spaces.
    Space = "space" => define(text::space, &[Count], Returns::String(|call| call.count(0)));
    /// Pads on the left, or truncates, to a length.
    LPad = "lpad" => define(text::pad, &[Text, Count, Text], Returns::String(|call| call.count(1))).strings(First);
    /// Pads on the right, or truncates, to a length.
    RPad = "rpad" => define(text::pad, &[Text, Count, Text], Returns::String(|call| call.count(1))).strings(First);
    /// Replaces the characters at a position.
    Insert = "insert" => define(
        text::insert,
        &[Text, Count, Count, Text],
        Returns::String(|call| call.length(0).saturating_add(call.length(3))),
    ).strings(First).pushed(Sum(1));
    /// `TRIM(BOTH text FROM subject)`.
    Strip = internal "trim" => define(text::strip, &[Text, Text], PART).strings(First).pushed(Times(0, 1));
    /// `TRIM(LEADING text FROM subject)`.
    StripStart = internal "ltrim" => define(text::strip, &[Text, Text], PART).strings(First).pushed(Times(0, 1));
    /// `TRIM(TRAILING text FROM subject)`.
    StripEnd = internal "rtrim" => define(text::strip, &[Text, Text], PART).strings(First).pushed(Times(0, 1));
    /// A string as an SQL literal.
    Quote = "quote" => define(text::quote, &[Text], Returns::String(|call| call.length(0).saturating_mul(2).saturating_add(4)))
        .nulls(Nulls::Handled).pushed(Times(0, 2));
    /// The strings whose bits are set, with commas between them.
    MakeSet = "make_set" => define(
        text::make_set,
        &[Count, Text],
        Returns::String(|call| call.total(1).saturating_add(call.types.len() as u32)),
    ).repeats(1).nulls(Nulls::First).strings(All).pushed(Sum(1));
    /// One of two strings for each bit.
    ExportSet = "export_set" => define(
        text::export_set,
        &[Count, Text, Text, Text, Count],
        Returns::String(|call| call.total(1).saturating_add(1).saturating_mul(64)),
    ).least(3).strings(All);
    /// The Soundex code.
    Soundex = "soundex" => define(text::soundex, &[Text], Returns::String(|call| call.length(0).max(4)))
        .strings(First).pushed(Times(0, 1));
    /// Encodes in Base64.
    ToBase64 = "to_base64" => define(text::to_base64, &[Bytes], Returns::String(|call| call.bytes(0).saturating_add(2).saturating_mul(2)))
        .pushed(Times(0, 2));
    /// Decodes Base64.
    FromBase64 = "from_base64" => define(text::from_base64, &[Text], PART).strings(Strings::Binary).pushed(Times(0, 1));
    /// `CONVERT(value USING charset)`.
    Recode = internal "convert" => define(text::recode, &[Text, Any], PART).pushed(Times(0, 3));
    /// The position of the first string in the second.
    Locate = "locate" => define(search::locate, &[Text, Text, Count], COUNT).least(2).compares().pushed(Search(0));
    /// The position of the second string in the first.
    Instr = "instr" => define(search::locate, &[Text, Text], COUNT).strings(First).compares().pushed(Search(1));
    /// The position of a string in a list with commas.
    FindInSet = "find_in_set" => define(search::find_in_set, &[Text, Text], COUNT)
        .strings(All).compares().pushed(Search(0));
    /// Compares two strings.
    Strcmp = "strcmp" => define(search::strcmp, &[Text, Text], COUNT).strings(All).compares().pushed(Scalar);
    /// The part before or after an occurrence of a delimiter.
    SubstringIndex = "substring_index" => define(search::substring_index, &[Text, Text, Count], PART)
        .strings(First).pushed(Times(0, 1));
    /// The position of a match.
    RegexpInstr = "regexp_instr" => define(regexp::instr, &[Text, Text, Count, Count, Count, Any], COUNT)
        .least(2).compares();
    /// The text of a match.
    RegexpSubstr = "regexp_substr" => define(regexp::substr, &[Text, Text, Count, Count, Any], PART)
        .least(2).strings(All).compares();
    /// Replaces matches.
    RegexpReplace = "regexp_replace" => define(regexp::replace, &[Text, Text, Text, Count, Count, Any], Returns::String(|_| u32::MAX))
        .least(3).strings(All).compares();

    // Lists

    /// `FIELD`: the position of the first argument among the others, or 0.
    Position = "field" => define(choice::field, &[Any, Any], COUNT)
        .repeats(1).nulls(Nulls::Handled).compares().pushed(Scalar);
    /// The string at a position.
    Elt = "elt" => define(choice::elt, &[Count, Text], Returns::String(|call| call.lengths(1).max().unwrap_or(0)))
        .repeats(1).nulls(Nulls::First).strings(All).pushed(Widest);
    /// How many bounds of an ascending list are not greater than the first argument.
    Interval = "interval" => define(choice::interval, &[Real, Real], COUNT)
        .repeats(1).nulls(Nulls::Handled).pushed(Scalar);

    // Numbers. The last digit of a transcendental function can depend on a node's C library, so those are not pushed down.

    /// The square root.
    Sqrt = "sqrt" => define(|call| math::unary(call, f64::sqrt), &[Real], DOUBLE).pushed(Scalar);
    /// Converts radians to degrees. Adding zero drops the sign of a zero, as in MySQL.
    Degrees = "degrees" => define(|call| math::unary(call, |angle| angle.to_degrees() + 0.0), &[Real], DOUBLE).pushed(Scalar);
    /// Converts degrees to radians, likewise.
    Radians = "radians" => define(|call| math::unary(call, |angle| angle.to_radians() + 0.0), &[Real], DOUBLE).pushed(Scalar);
    /// The exponential function.
    Exp = "exp" => define(|call| math::unary(call, f64::exp), &[Real], DOUBLE);
    /// Raises to a power.
    Power = "pow" | "power" => define(math::power, &[Real, Real], DOUBLE);
    /// The natural logarithm.
    Ln = "ln" => define(math::logarithm, &[Real], DOUBLE);
    /// The natural logarithm, or that of the second argument to the base of the first.
    Log = "log" => define(math::logarithm, &[Real, Real], DOUBLE).least(1);
    /// The logarithm to base 2.
    Log2 = "log2" => define(math::logarithm, &[Real], DOUBLE);
    /// The logarithm to base 10.
    Log10 = "log10" => define(math::logarithm, &[Real], DOUBLE);
    /// The sine.
    Sin = "sin" => define(|call| math::unary(call, f64::sin), &[Real], DOUBLE);
    /// The cosine.
    Cos = "cos" => define(|call| math::unary(call, f64::cos), &[Real], DOUBLE);
    /// The tangent.
    Tan = "tan" => define(|call| math::unary(call, f64::tan), &[Real], DOUBLE);
    /// The cotangent.
    Cot = "cot" => define(|call| math::unary(call, |angle| angle.tan().recip()), &[Real], DOUBLE);
    /// The arc sine.
    Asin = "asin" => define(|call| math::unary(call, f64::asin), &[Real], DOUBLE);
    /// The arc cosine.
    Acos = "acos" => define(|call| math::unary(call, f64::acos), &[Real], DOUBLE);
    /// The arc tangent of a number or a quotient.
    Atan = "atan" | "atan2" => define(math::atan, &[Real, Real], DOUBLE).least(1);
    /// The number of bits that are set.
    BitCount = "bit_count" => define(math::bit_count, &[Count], COUNT).pushed(Scalar);
    /// Converts between number bases.
    Conv = "conv" => define(math::conv, &[Digits, Count, Count], varchar(65)).pushed(Size::Bytes(65));
    /// Converts to binary digits.
    Bin = "bin" => define(math::conv, &[Digits], varchar(65)).pushed(Size::Bytes(65));
    /// Converts to octal digits.
    Oct = "oct" => define(math::conv, &[Digits], varchar(65)).pushed(Size::Bytes(65));
    /// A number with grouped digits.
    Format = "format" => define(math::format, &[Real, Count, Text], varchar(450))
        .least(2).nulls(Nulls::First).pushed(Size::Bytes(450));

    // Dates and times

    /// The name of the weekday.
    DayName = "dayname" => define(calendar::day_name, &[Date], varchar(9)).pushed(Size::Bytes(9));
    /// The name of the month.
    MonthName = "monthname" => define(calendar::month_name, &[Date], varchar(9)).pushed(Size::Bytes(9));
    /// The week of the year, in a mode.
    Week = "week" => define(calendar::week, &[Date, Count], COUNT).least(1).nulls(Nulls::First).pushed(Scalar);
    /// The week of ISO 8601.
    WeekOfYear = "weekofyear" => define(calendar::week, &[Date], COUNT).pushed(Scalar);
    /// The year and the week, as YYYYWW.
    YearWeek = "yearweek" => define(calendar::week, &[Date, Count], COUNT).least(1).nulls(Nulls::First).pushed(Scalar);
    /// `EXTRACT(YEAR_MONTH FROM date)`.
    YearMonth = internal "year_month" => define(calendar::year_month, &[Date], COUNT).pushed(Scalar);
    /// `CAST(value AS YEAR)`.
    YearOf = internal "cast as year" => define(calendar::year, &[Any], Type(SqlType::Year)).pushed(Scalar);
    /// The days since the year 0.
    ToDays = "to_days" => define(calendar::to_days, &[Date], COUNT).pushed(Scalar);
    /// The seconds since the year 0.
    ToSeconds = "to_seconds" => define(calendar::to_seconds, &[Date], BIGINT).pushed(Scalar);
    /// The date of days since the year 0.
    FromDays = "from_days" => define(calendar::from_days, &[Count], DATE).pushed(Scalar);
    /// The date of a year and a day in it.
    MakeDate = "makedate" => define(calendar::make_date, &[Count, Count], DATE).pushed(Scalar);
    /// Adds months to a period, YYYYMM.
    PeriodAdd = "period_add" => define(calendar::period_add, &[Count, Count], BIGINT).pushed(Scalar);
    /// The months between two periods.
    PeriodDiff = "period_diff" => define(calendar::period_diff, &[Count, Count], BIGINT).pushed(Scalar);
    /// `GET_FORMAT`. The first argument is the name of the type.
    GetFormat = internal "get_format" => define(calendar::get_format, &[Any, Text], varchar(17)).pushed(Size::Bytes(17));
    /// The count of a compound interval, in its smallest unit.
    IntervalCount = internal "interval count" => define(calendar::interval_count, &[Text, Any], BIGINT).pushed(Scalar);
    /// EXTRACT with a compound unit.
    CompoundPart = internal "extract compound" => define(clock::extract, &[Any, Time], BIGINT).pushed(Scalar);
    /// `STR_TO_DATE`. A third argument makes the result a DATETIME, whatever the format.
    StrToDate = internal "str_to_date" => define(str_to_date::str_to_date, &[Text, Text, Any], By(str_to_date::result_type))
        .least(2).pushed(Scalar);
    /// The time of day.
    TimeOf = "time" => define(clock::time, &[Time], By(|call| SqlType::Time(call.time_digits(0)))).pushed(Scalar);
    /// A DATETIME, with a time added.
    Timestamp = "timestamp" => define(
        clock::add_time,
        &[Date, Time],
        By(|call| SqlType::DateTime(call.date_digits(0).max(call.time_digits(1)))),
    ).least(1).pushed(Scalar);
    /// Adds a time.
    AddTime = "addtime" => define(clock::add_time, &[Time, Time], By(clock::sum_type)).pushed(Size::Bytes(32));
    /// Subtracts a time.
    SubTime = "subtime" => define(clock::add_time, &[Time, Time], By(clock::sum_type)).pushed(Size::Bytes(32));
    /// The difference of two times.
    TimeDiff = "timediff" => define(
        clock::time_diff,
        &[Time, Time],
        By(|call| SqlType::Time(call.time_digits(0).max(call.time_digits(1)))),
    ).pushed(Scalar);
    /// The whole seconds of a time.
    TimeToSec = "time_to_sec" => define(clock::time_to_sec, &[Time], COUNT).pushed(Scalar);
    /// The time of a number of seconds.
    SecToTime = "sec_to_time" => define(clock::sec_to_time, &[Count], By(|call| SqlType::Time(second_digits(call.types[0]))))
        .pushed(Scalar);
    /// The time of hours, minutes and seconds.
    MakeTime = "maketime" => define(
        clock::make_time,
        &[Count, Count, Count],
        By(|call| SqlType::Time(second_digits(call.types[2]))),
    ).pushed(Scalar);
    /// Formats a time.
    TimeFormat = "time_format" => define(clock::format_time, &[Time, Text], TEMPORAL).pushed(Times(1, 7));
    /// Converts between time zones. Nodes of different releases can have different rules, so only API nodes apply them.
    ConvertTz = "convert_tz" => define(zone::convert, &[Date, Text, Text], By(|call| SqlType::DateTime(call.date_digits(0))));
    /// The local time of an instant; see [`crate::expression::tree::Expr::from_utc`].
    FromUtc = internal "from utc" => define(zone::shift, &[Any, Any], ZONED).pushed(Size::Zoned);
    /// The instant of a local time; see [`crate::expression::tree::Expr::to_utc`].
    ToUtc = internal "to utc" => define(zone::shift, &[Any, Any], ZONED).pushed(Size::Zoned);
    /// A lower bound on the instants of a local time.
    ToUtcLower = internal "to utc lower" => define(zone::shift, &[Any, Any], ZONED);
    /// An upper bound on the instants of a local time.
    ToUtcUpper = internal "to utc upper" => define(zone::shift, &[Any, Any], ZONED);

    // Digests, encryption and compression

    /// The CRC-32 checksum.
    Crc32 = "crc32" => define(hash::crc32, &[Bytes], UNSIGNED).pushed(Scalar);
    /// The MD5 digest.
    Md5 = "md5" => define(hash::md5, &[Bytes], varchar(32)).pushed(Times(0, 4));
    /// The SHA-1 digest.
    Sha1 = "sha1" | "sha" => define(hash::sha1, &[Bytes], varchar(40)).pushed(Times(0, 4));
    /// A SHA-2 digest of a number of bits.
    Sha2 = "sha2" => define(hash::sha2, &[Bytes, Count], varchar(128)).pushed(Times(0, 4));
    /// Compresses with zlib.
    Compress = "compress" => define(hash::compress, &[Bytes], Returns::String(|call| call.bytes(0).saturating_mul(2).saturating_add(32)))
        .strings(Strings::Binary);
    /// Reverses COMPRESS.
    Uncompress = "uncompress" => define(hash::uncompress, &[Bytes], LONGBLOB);
    /// The length before COMPRESS.
    UncompressedLength = "uncompressed_length" => define(hash::uncompressed_length, &[Bytes], BIGINT).pushed(Scalar);
    /// Encrypts with AES.
    AesEncrypt = "aes_encrypt" => define(cipher::encrypt, &[Bytes, Bytes], Returns::String(|call| call.bytes(0).saturating_add(16)))
        .repeats(1).strings(Strings::Binary);
    /// Decrypts with AES.
    AesDecrypt = "aes_decrypt" => define(cipher::decrypt, &[Bytes, Bytes], PART).repeats(1).strings(Strings::Binary);

    // Identifiers and addresses

    /// Whether a string is a UUID.
    IsUuid = "is_uuid" => define(uuid::is_uuid, &[Text], Truth).pushed(Scalar);
    /// The bytes of a UUID.
    UuidToBin = "uuid_to_bin" => define(uuid::to_bin, &[Text, Count], Type(SqlType::Varbinary(16)))
        .least(1).nulls(Nulls::First).pushed(Size::Bytes(16));
    /// The text of a UUID.
    BinToUuid = "bin_to_uuid" => define(uuid::from_bin, &[Bytes, Count], varchar(36))
        .least(1).nulls(Nulls::First).pushed(Size::Bytes(36));
    /// The number of an IPv4 address.
    InetAton = "inet_aton" => define(network::aton, &[Text], UNSIGNED).pushed(Scalar);
    /// The text of an IPv4 address.
    InetNtoa = "inet_ntoa" => define(network::ntoa, &[Count], varchar(31)).pushed(Size::Bytes(15));
    /// The bytes of an IPv4 or IPv6 address.
    Inet6Aton = "inet6_aton" => define(network::aton6, &[Text], Type(SqlType::Varbinary(16))).pushed(Size::Bytes(16));
    /// The text of an IPv4 or IPv6 address.
    Inet6Ntoa = "inet6_ntoa" => define(network::ntoa6, &[Any], varchar(39)).pushed(Size::Bytes(39));
    /// Whether a string is an IPv4 address.
    IsIpv4 = "is_ipv4" => define(network::is_address, &[Text], Truth).pushed(Scalar);
    /// Whether a string is an IPv6 address.
    IsIpv6 = "is_ipv6" => define(network::is_address, &[Text], Truth).pushed(Scalar);
    /// Whether bytes are an IPv4-compatible IPv6 address.
    IsIpv4Compat = "is_ipv4_compat" => define(network::is_address, &[Any], Truth).pushed(Scalar);
    /// Whether bytes are an IPv4-mapped IPv6 address.
    IsIpv4Mapped = "is_ipv4_mapped" => define(network::is_address, &[Any], Truth).pushed(Scalar);

    // Random values. The first argument of a volatile function is the call's position in the statement.

    /// `RAND`, without a seed or with a constant one.
    Rand = internal "rand" => define(random::rand, &[Any, Count], DOUBLE).least(1).nulls(Nulls::Handled).volatile();
    /// `RAND` with a seed that depends on the row.
    RandOf = internal "rand of" => define(random::rand_of, &[Count], DOUBLE).nulls(Nulls::Handled).pushed(Scalar);
    /// `RANDOM_BYTES`.
    RandomBytes = internal "random_bytes" => define(random::random_bytes, &[Any, Count], Type(SqlType::Varbinary(1024))).volatile();
    /// `SYSDATE`, in UTC. Its last argument is a NULL of its type.
    SystemTime = internal "sysdate" => define(random::system_time, &[Any, Any, Any], By(|call| call.types[2])).nulls(Nulls::Handled).volatile();
    /// `UUID`.
    Uuid = internal "uuid" => define(random::uuid, &[Any], varchar(36)).volatile();
    /// `UUID_SHORT`.
    UuidShort = internal "uuid_short" => define(random::uuid_short, &[Any], UNSIGNED).volatile();

    // JSON

    /// Parses a string as JSON.
    JsonOfText = internal "json of text" => define(json::create::from_text, &[Any, Any, Any], JSON).least(2).pushed(Times(0, 6));
    /// Converts a value to a JSON scalar.
    JsonOfValue = internal "json of value" => define(json::create::from_value, &[Any, Any, Any], JSON).least(2).pushed(Times(0, 6));
    /// One member for JSON_OBJECTAGG.
    JsonMember = internal "json member" => define(json::create::member, &[Text, JsonValue], LONGTEXT).nulls(Nulls::Handled);
    /// The result of JSON_ARRAYAGG.
    JsonOfElements = internal "json_arrayagg" => define(json::create::enclose, &[Any], JSON);
    /// The result of JSON_OBJECTAGG.
    JsonOfMembers = internal "json_objectagg" => define(json::create::enclose, &[Any], JSON);
    /// An array of values.
    JsonArray = "json_array" => define(json::create::array, &[JsonValue], JSON).least(0).repeats(1);
    /// An object of names and values.
    JsonObject = "json_object" => define(json::create::object, &[Text, JsonValue], JSON)
        .least(0).repeats(2).nulls(Nulls::Handled);
    /// A string as a JSON literal.
    JsonQuote = "json_quote" => define(
        json::create::quote,
        &[Any],
        Returns::String(|call| call.length(0).saturating_mul(6).saturating_add(2)),
    ).strings(Strings::Json).pushed(Times(0, 6));
    /// The string in a JSON literal.
    JsonUnquote = "json_unquote" => define(json::create::unquote, &[Any], PART).strings(Strings::Json).pushed(Times(0, 1));
    /// JSON_UNQUOTE of a document.
    JsonText = internal "json_unquote" => define(json::create::unquote_document, &[Json], LONGTEXT)
        .strings(Strings::Json).pushed(JsonPart);
    /// A document with indentation.
    JsonPretty = "json_pretty" => define(json::create::pretty, &[Json], LONGTEXT).strings(Strings::Json);
    /// Whether a value is valid JSON.
    JsonValid = "json_valid" => define(json::create::is_valid, &[Any], Truth).pushed(JsonPart);
    /// The values at paths: also `->`.
    JsonExtract = "json_extract" => define(json::inspect::extract, &[Json, Text], JSON).repeats(1).pushed(JsonPart);
    /// `JSON_VALUE`, with its clauses as arguments.
    JsonScalar = internal "json_value" => define(json::inspect::value, &[Any, Text, Any, Any, Any, Any, Any], By(json::inspect::value_type))
        .nulls(Nulls::First).strings(Strings::Json);
    /// The number of elements or members.
    JsonLength = "json_length" => define(json::inspect::length, &[Json, Text], COUNT).least(1).pushed(JsonPart);
    /// The names of an object's members.
    JsonKeys = "json_keys" => define(json::inspect::keys, &[Json, Text], JSON).least(1).pushed(JsonPart);
    /// The levels of a document.
    JsonDepth = "json_depth" => define(json::inspect::depth, &[Json], COUNT).pushed(JsonPart);
    /// The name of a value's type.
    JsonType = "json_type" => define(json::inspect::type_name, &[Json], varchar(17)).strings(Strings::Json).pushed(JsonPart);
    /// Whether a document contains another.
    JsonContains = "json_contains" => define(json::search::contains, &[Json, Json, Text], Truth).least(2);
    /// Whether a document has one or all of some paths.
    JsonContainsPath = "json_contains_path" => define(json::search::contains_path, &[Json, Text, Text], Truth).repeats(1);
    /// Whether two documents have an element or a member in common.
    JsonOverlaps = "json_overlaps" => define(json::search::overlaps, &[Json, Json], Truth);
    /// `value MEMBER OF (array)`.
    MemberOf = internal "member of" => define(json::search::member_of, &[JsonValue, Json], Truth);
    /// The paths of the strings that match a pattern.
    JsonSearch = "json_search" => define(json::search::search, &[Json, Text, Text, Text, Text], JSON)
        .least(3).repeats(1).nulls(Nulls::Handled).compares();
    /// Replaces or adds values.
    JsonSet = "json_set" => define(json::modify::change, PAIRS, JSON).repeats(2);
    /// Adds values.
    JsonInsert = "json_insert" => define(json::modify::change, PAIRS, JSON).repeats(2);
    /// Replaces values.
    JsonReplace = "json_replace" => define(json::modify::change, PAIRS, JSON).repeats(2);
    /// Appends values to arrays.
    JsonArrayAppend = "json_array_append" => define(json::modify::change, PAIRS, JSON).repeats(2);
    /// Inserts values into arrays.
    JsonArrayInsert = "json_array_insert" => define(json::modify::change, PAIRS, JSON).repeats(2);
    /// Removes values.
    JsonRemove = "json_remove" => define(json::modify::remove, &[Json, Text], JSON).repeats(1);
    /// Merges documents, keeping all values.
    JsonMergePreserve = "json_merge_preserve" | "json_merge" => define(json::modify::merge_preserve, &[Json, Json], JSON).repeats(1);
    /// Applies merge patches.
    JsonMergePatch = "json_merge_patch" => define(json::modify::merge_patch, &[Json, Json], JSON).repeats(1).nulls(Nulls::Handled);

    ExtractValue = "extractvalue" => newer(&[Text; 2], SqlType::Text(u32::MAX), xml::extract_value);
    FormatBytes = "format_bytes" => newer(&[Real], SqlType::Varchar(13), units::format_bytes);
    FormatPicoTime = "format_pico_time" => newer(&[Real], SqlType::Varchar(13), units::format_pico_time);
    JsonSchemaValid = "json_schema_valid" => newer(&[Json; 2], SqlType::BIGINT, json::schema::is_valid);
    StGeomFromText = "st_geomfromtext" | "st_geometryfromtext" => st::ST_GEOM_FROM_TEXT;
    StPointFromText = "st_pointfromtext" => st::ST_POINT_FROM_TEXT;
    StLineFromText = "st_linefromtext" | "st_linestringfromtext" => st::ST_LINE_FROM_TEXT;
    StPolyFromText = "st_polyfromtext" | "st_polygonfromtext" => st::ST_POLY_FROM_TEXT;
    StMultiPointFromText = "st_mpointfromtext" | "st_multipointfromtext" => st::ST_MULTI_POINT_FROM_TEXT;
    StMultiLineFromText = "st_mlinefromtext" | "st_multilinestringfromtext" => st::ST_MULTI_LINE_FROM_TEXT;
    StMultiPolyFromText = "st_mpolyfromtext" | "st_multipolygonfromtext" => st::ST_MULTI_POLY_FROM_TEXT;
    StGeomCollFromText = "st_geomcollfromtext" | "st_geometrycollectionfromtext" => st::ST_GEOM_COLL_FROM_TEXT;
    StGeomFromWkb = "st_geomfromwkb" | "st_geometryfromwkb" => st::ST_GEOM_FROM_WKB;
    StPointFromWkb = "st_pointfromwkb" => st::ST_POINT_FROM_WKB;
    StLineFromWkb = "st_linefromwkb" | "st_linestringfromwkb" => st::ST_LINE_FROM_WKB;
    StPolyFromWkb = "st_polyfromwkb" | "st_polygonfromwkb" => st::ST_POLY_FROM_WKB;
    StMultiPointFromWkb = "st_mpointfromwkb" | "st_multipointfromwkb" => st::ST_MULTI_POINT_FROM_WKB;
    StMultiLineFromWkb = "st_mlinefromwkb" | "st_multilinestringfromwkb" => st::ST_MULTI_LINE_FROM_WKB;
    StMultiPolyFromWkb = "st_mpolyfromwkb" | "st_multipolygonfromwkb" => st::ST_MULTI_POLY_FROM_WKB;
    StGeomCollFromWkb = "st_geomcollfromwkb" | "st_geometrycollectionfromwkb" => st::ST_GEOM_COLL_FROM_WKB;
    StGeomFromGeojson = "st_geomfromgeojson" => st::ST_GEOM_FROM_GEOJSON;
    StAsText = "st_astext" | "st_aswkt" => st::ST_AS_TEXT;
    StAsBinary = "st_asbinary" | "st_aswkb" => st::ST_AS_BINARY;
    StAsGeojson = "st_asgeojson" => st::ST_AS_GEOJSON;
    Point = "point" => st::POINT;
    Linestring = "linestring" => st::LINESTRING;
    Polygon = "polygon" => st::POLYGON;
    MultiPoint = "multipoint" => st::MULTI_POINT;
    MultiLinestring = "multilinestring" => st::MULTI_LINESTRING;
    MultiPolygon = "multipolygon" => st::MULTI_POLYGON;
    GeometryCollection = "geometrycollection" | "geomcollection" => st::GEOMETRY_COLLECTION;
    StX = "st_x" => st::ST_X;
    StY = "st_y" => st::ST_Y;
    StLongitude = "st_longitude" => st::ST_LONGITUDE;
    StLatitude = "st_latitude" => st::ST_LATITUDE;
    StSrid = "st_srid" => st::ST_SRID;
    StSetSrid = internal "st_srid" => st::ST_SET_SRID;
    StGeometryType = "st_geometrytype" => st::ST_GEOMETRY_TYPE;
    StIsEmpty = "st_isempty" => st::ST_IS_EMPTY;
    StIsValid = "st_isvalid" => st::ST_IS_VALID;
    StLength = "st_length" => st::ST_LENGTH;
    StArea = "st_area" => st::ST_AREA;
    StCentroid = "st_centroid" => st::ST_CENTROID;
    StEnvelope = "st_envelope" => st::ST_ENVELOPE;
    StMakeEnvelope = "st_makeenvelope" => st::ST_MAKE_ENVELOPE;
    StDistance = "st_distance" => st::ST_DISTANCE;
    StDistanceSphere = "st_distance_sphere" => st::ST_DISTANCE_SPHERE;
    StContains = "st_contains" => st::ST_CONTAINS;
    StWithin = "st_within" => st::ST_WITHIN;
    StIntersects = "st_intersects" => st::ST_INTERSECTS;
    StDisjoint = "st_disjoint" => st::ST_DISJOINT;
    StEquals = "st_equals" => st::ST_EQUALS;
    StTouches = "st_touches" => st::ST_TOUCHES;
    StOverlaps = "st_overlaps" => st::ST_OVERLAPS;
    StCrosses = "st_crosses" => st::ST_CROSSES;
    MbrContains = "mbrcontains" => st::MBR_CONTAINS;
    MbrWithin = "mbrwithin" => st::MBR_WITHIN;
    MbrIntersects = "mbrintersects" => st::MBR_INTERSECTS;
    MbrDisjoint = "mbrdisjoint" => st::MBR_DISJOINT;
    MbrCovers = "mbrcovers" => st::MBR_COVERS;
    MbrCoveredBy = "mbrcoveredby" => st::MBR_COVERED_BY;
    MbrEquals = "mbrequals" => st::MBR_EQUALS;
    MbrTouches = "mbrtouches" => st::MBR_TOUCHES;
    MbrOverlaps = "mbroverlaps" => st::MBR_OVERLAPS;
    StStartPoint = "st_startpoint" => parts::ST_START_POINT;
    StEndPoint = "st_endpoint" => parts::ST_END_POINT;
    StPointN = "st_pointn" => parts::ST_POINT_N;
    StExteriorRing = "st_exteriorring" => parts::ST_EXTERIOR_RING;
    StInteriorRingN = "st_interiorringn" => parts::ST_INTERIOR_RING_N;
    StGeometryN = "st_geometryn" => parts::ST_GEOMETRY_N;
    StNumPoints = "st_numpoints" => parts::ST_NUM_POINTS;
    StNumInteriorRings = "st_numinteriorrings" | "st_numinteriorring" => parts::ST_NUM_INTERIOR_RINGS;
    StNumGeometries = "st_numgeometries" => parts::ST_NUM_GEOMETRIES;
    StIsClosed = "st_isclosed" => parts::ST_IS_CLOSED;
    StDimension = "st_dimension" => parts::ST_DIMENSION;
    StSetX = internal "st_x" => transform::ST_SET_X;
    StSetY = internal "st_y" => transform::ST_SET_Y;
    StSetLongitude = internal "st_longitude" => transform::ST_SET_LONGITUDE;
    StSetLatitude = internal "st_latitude" => transform::ST_SET_LATITUDE;
    StSwapXy = "st_swapxy" => transform::ST_SWAP_XY;
    StTransform = "st_transform" => transform::ST_TRANSFORM;
    StGeohash = "st_geohash" => transform::ST_GEOHASH;
    StGeohashOf = internal "st_geohash" => transform::ST_GEOHASH_OF;
    StringToVector = "string_to_vector" | "to_vector" | "vec_fromtext" => vector::STRING_TO_VECTOR;
    VectorToString = "vector_to_string" | "from_vector" => vector::VECTOR_TO_STRING;
    VecToText = "vec_totext" => vector::VEC_TO_TEXT;
    VectorDim = "vector_dim" => vector::VECTOR_DIM;
    Distance = "distance" | "vector_distance" => vector::DISTANCE;
    VecDistanceEuclidean = "vec_distance_euclidean" => vector::VEC_DISTANCE_EUCLIDEAN;
    VecDistanceCosine = "vec_distance_cosine" => vector::VEC_DISTANCE_COSINE;
    Dot = internal "dot" => vector::DOT;
    /// The functions of a value and the members of its type.
    EnumPosition = internal "enum position" => declaration::ENUM_POSITION;
    SetBits = internal "set bits" => declaration::SET_BITS;
    /// The function of a value and a declared type, for [`Expr::as_column`](crate::expression::tree::Expr::as_column).
    ColumnValue = internal "column value" => declaration::COLUMN_VALUE;
    JsonInteger = internal "json_integer" => convert::JSON_INTEGER;
    /// AES_ENCRYPT with a position in `ENCRYPTION_MODES` as its first argument.
    AesEncryptInMode = internal "aes_encrypt" => cipher::ENCRYPT_IN_MODE;
    /// Likewise for AES_DECRYPT.
    AesDecryptInMode = internal "aes_decrypt" => cipher::DECRYPT_IN_MODE;
    /// The text of one element, which JSON_ARRAYAGG joins with others.
    JsonElement = internal "json element" => json::create::ELEMENT;
    /// The function of a document and the text of a type. It computes the column.
    Elements = internal "elements" => json::elements::ELEMENTS;
    /// Likewise for the values that a condition looks for. It returns NULL if the index cannot find them.
    WantedElements = internal "wanted elements" => json::elements::WANTED_ELEMENTS;
    /// Whether the column has the wanted elements: all of them if the third argument is true, and otherwise any.
    HasElements = internal "has elements" => json::elements::HAS_ELEMENTS;
    /// The function of a document and whether a TIME is wanted instead of a date. It passes the document on, unless that holds the
    /// other of the two or a binary string.
    JsonTemporal = internal "json temporal" => json::inspect::TEMPORAL;
    /// The function of a table ID, an index ID, a [`Syntax`](crate::search::Syntax) and the text.
    TextSearch = internal "search" => full_text::SEARCH;
    /// The function of a result of [`Function::TextSearch`] and the columns.
    Match = internal "match" => full_text::MATCH;
    /// The function of a [`Syntax`](crate::search::Syntax), the text of a search, and the text of the rows that it finds.
    ExpandedSearch = internal "expanded" => full_text::EXPANDED;
}

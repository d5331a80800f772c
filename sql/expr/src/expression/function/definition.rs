//! The properties that the table declares for each function.

use super::{Call, Function};
use crate::{
    error::SqlError,
    expression::{Context, convert::to_count, tree::Expr, typing},
    types::SqlType,
    value::Datum,
};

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
    /// A time, or a date with a time.
    Time,
    /// A string whose bytes matter, and not its characters.
    Bytes,
    /// A string of digits. A hexadecimal literal is its number.
    Digits,
    /// A JSON document. A string is parsed, and any other value is an error.
    Json,
    /// Any value, converted to JSON. NULL does not make the result NULL.
    JsonValue,
}

/// Where the character set and collation of a function's strings come from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Strings {
    /// The result is text of the connection, whatever the arguments are.
    Connection,
    /// The result is binary.
    Binary,
    /// The result is text from a JSON document, which compares by code points unless it meets a column.
    Json,
    /// The first argument decides, and other strings are converted to its character set.
    First,
    /// All arguments of the kinds [`Argument::Text`] and [`Argument::Alternative`] decide together.
    All,
}

/// The type of a function's result.
#[derive(Clone, Copy)]
pub(crate) enum Returns {
    Type(SqlType),
    /// 0 or 1.
    Truth,
    /// An integer of at most nine digits.
    Count,
    /// A string of at most this length. [`Strings`] decides whether it is binary.
    String(fn(&Typed<'_>) -> u32),
    By(fn(&Typed<'_>) -> SqlType),
}

/// The arguments that make the result NULL, without a call of the body.
#[derive(Clone, Copy)]
pub(crate) enum Nulls {
    Any,
    First,
    Handled,
}

/// A bound on the size of a function's result, in terms of its arguments. The time of a call must be proportional to the sizes
/// of its arguments and its result.
#[derive(Clone, Copy)]
pub(crate) enum Size {
    /// A number, a date or a time.
    Scalar,
    /// At most this many bytes.
    Bytes(u64),
    /// The largest argument.
    Widest,
    /// The argument at this index, times this factor.
    Times(usize, u64),
    /// All arguments together, times this factor.
    Sum(u64),
    /// All arguments, with the first between the others.
    Separated,
    /// The first argument, with the third, a constant, in place of each byte.
    Replaced,
    /// A number, found by comparing the argument at this index, a constant, with each position of another.
    Search(usize),
    /// A time in another zone. The second argument is a constant offset.
    Zoned,
    /// A part of the first argument, a JSON document. The second, if any, is a constant path without wildcards.
    JsonPart,
}

pub(crate) type Body = fn(&Call<'_>) -> Result<Datum, SqlError>;

/// Everything that is known about a function, apart from its names.
pub(crate) struct Definition {
    pub body: Body,
    pub least: usize,
    pub most: usize,
    pub arguments: &'static [Argument],
    /// How many of the last `arguments` repeat for further ones.
    pub cycle: usize,
    pub returns: Returns,
    pub nulls: Nulls,
    pub strings: Strings,
    pub compares: bool,
    pub is_volatile: bool,
    pub pushdown: Option<Size>,
    /// See [`Function::is_newer`].
    pub is_newer: bool,
}

/// A deterministic function with one of each argument. It is NULL if any of them is, and runs on API nodes only.
pub(super) const fn define(body: Body, arguments: &'static [Argument], returns: Returns) -> Definition {
    Definition {
        body,
        least: arguments.len(),
        most: arguments.len(),
        arguments,
        cycle: 1,
        returns,
        nulls: Nulls::Any,
        strings: Strings::Connection,
        compares: false,
        is_volatile: false,
        pushdown: None,
        is_newer: false,
    }
}

/// Like [`define`], for a [newer](Function::is_newer) function. Its result has a fixed type.
pub(crate) const fn newer(arguments: &'static [Argument], returns: SqlType, body: Body) -> Definition {
    Definition { is_newer: true, ..define(body, arguments, Returns::Type(returns)) }
}

/// The type of a binary result without a useful bound.
pub(crate) const BYTES: SqlType = SqlType::Blob(0xff_ffff);

impl Definition {
    /// The arguments after the first `least` can be omitted.
    pub const fn least(self, least: usize) -> Definition {
        Definition { least, ..self }
    }

    /// The last `cycle` arguments can be repeated.
    pub const fn repeats(self, cycle: usize) -> Definition {
        Definition { cycle, most: 65_536, ..self }
    }

    pub const fn nulls(self, nulls: Nulls) -> Definition {
        Definition { nulls, ..self }
    }

    pub const fn strings(self, strings: Strings) -> Definition {
        Definition { strings, ..self }
    }

    /// It compares strings by their collation.
    pub const fn compares(self) -> Definition {
        Definition { compares: true, ..self }
    }

    pub const fn volatile(self) -> Definition {
        Definition { is_volatile: true, ..self }
    }

    /// Workers evaluate it.
    pub const fn pushed(self, size: Size) -> Definition {
        Definition { pushdown: Some(size), ..self }
    }
}

/// A call whose result type is wanted.
pub(crate) struct Typed<'t> {
    pub function: Function,
    pub types: &'t [SqlType],
    /// May be shorter than `types`.
    pub arguments: &'t [Expr],
}

impl Typed<'_> {
    fn is_binary(&self) -> bool {
        let indexes = (0..self.types.len()).filter(|index| self.function.argument(*index) == Argument::Text);
        let mut strings = indexes.map(|index| self.types[index]);
        match self.function.strings() {
            Strings::Connection | Strings::Json => false,
            Strings::Binary => true,
            Strings::First => self.types[0].is_binary() || self.types[0] == SqlType::Null,
            Strings::All => {
                strings.clone().any(SqlType::is_binary) || strings.all(|one| one == SqlType::Null)
            }
        }
    }

    pub fn string(&self, length: u32) -> SqlType {
        typing::string_type(length, self.is_binary())
    }

    /// The greatest length of an argument, in the unit of the result.
    pub fn length(&self, index: usize) -> u32 {
        self.lengths(index).next().unwrap_or(0)
    }

    /// Likewise for the arguments from `first` on.
    pub fn lengths(&self, first: usize) -> impl Iterator<Item = u32> {
        let length = if self.is_binary() { typing::bytes } else { typing::characters };
        self.types.iter().skip(first).copied().map(length)
    }

    pub fn total(&self, first: usize) -> u32 {
        self.lengths(first).fold(0, u32::saturating_add)
    }

    pub fn bytes(&self, index: usize) -> u32 {
        typing::bytes(self.types[index])
    }

    /// The value of an argument that is a literal.
    pub fn literal(&self, index: usize) -> Option<Datum> {
        self.arguments.get(index)?.literal_value()
    }

    /// The value of a constant count; `u32::MAX` for any other.
    pub fn count(&self, index: usize) -> u32 {
        match self.arguments.get(index) {
            Some(Expr::Constant(value, _)) => {
                to_count(value, &Context::default()).unwrap_or(0).clamp(0, u32::MAX.into()) as u32
            }
            _ => u32::MAX,
        }
    }

    /// The fractional digits of an argument that is read as a DATETIME.
    pub fn date_digits(&self, index: usize) -> u8 {
        self.types.get(index).map_or(0, |of| typing::second_digits_of(self.arguments.get(index), *of))
    }

    /// The fractional digits of an argument that is read as a TIME.
    pub fn time_digits(&self, index: usize) -> u8 {
        self.types.get(index).map_or(0, |of| typing::time_digits_of(self.arguments.get(index), *of))
    }
}

//! Functions of values. `table.rs` declares each function; the other modules implement them.

mod calendar;
mod call;
mod choice;
pub mod cipher;
mod clock;
mod definition;
mod hash;
mod math;
mod network;
mod random;
mod regexp;
mod search;
mod str_to_date;
mod table;
mod text;
mod units;
mod uuid;
mod zone;

pub(super) use self::definition::Typed;
pub(crate) use self::{
    call::Call,
    definition::{BYTES, Body, Definition, Nulls, Size, newer},
};
pub use self::{
    definition::{Argument, Strings},
    random::{Generators, Host},
    table::Function,
    zone::Repeated,
};
use super::{Context, evaluate::alternative, tree::Expr};
use crate::{error::SqlError, spatial::GEOMETRY, types::SqlType, value::Datum};
use definition::Returns;

impl Function {
    /// What it expects of the argument at `index`.
    pub fn argument(self, index: usize) -> Argument {
        let definition = self.definition();
        let (list, cycle) = (definition.arguments, definition.cycle);
        match index.checked_sub(list.len()) {
            None => list[index],
            Some(_) if list.is_empty() => Argument::Any,
            Some(beyond) => list[list.len() - cycle + beyond % cycle],
        }
    }

    /// How many arguments it takes, at least and at most.
    pub fn arguments(self) -> (usize, usize) {
        (self.definition().least, self.definition().most)
    }

    /// Whether it takes this many arguments. Some functions take their last ones in pairs.
    pub fn takes(self, count: usize) -> bool {
        let definition = self.definition();
        (definition.least..=definition.most).contains(&count)
            && (count - definition.least).is_multiple_of(definition.cycle)
    }

    /// Whether users may have had a stored function of its name before it existed. Theirs then takes precedence, and programs encode its
    /// calls like those of a stored function.
    pub fn is_newer(self) -> bool {
        self.definition().is_newer
    }

    /// The function that SQL means by this one's name with so many arguments. With a second argument, ST_SRID and others are
    /// different functions.
    pub fn overload(self, arguments: usize) -> Function {
        Function::find(self.name(), true).filter(|_| arguments == 2 && self.is_newer()).unwrap_or(self)
    }

    /// Its result type, unless that depends on the arguments.
    pub fn fixed_type(self) -> Option<SqlType> {
        if let Returns::Type(sql_type) = self.definition().returns { Some(sql_type) } else { None }
    }

    /// Whether it returns a spatial value.
    pub fn returns_geometry(self) -> bool {
        self.is_newer() && self.fixed_type() == Some(GEOMETRY) && self != Function::StAsBinary
    }

    /// Whether it compares its arguments with each other.
    pub fn compares(self) -> bool {
        self.definition().compares
    }

    /// Whether it can return different values for the same arguments within one statement.
    #[inline]
    pub fn is_volatile(self) -> bool {
        self.definition().is_volatile
    }

    /// Whether its result is a truth value, which JSON represents as `true` or `false`.
    pub fn is_predicate(self) -> bool {
        matches!(self.definition().returns, Returns::Truth)
    }

    /// Where the character set and collation of its strings come from.
    pub fn strings(self) -> Strings {
        self.definition().strings
    }

    /// A bound on its result; `None` if workers do not evaluate it.
    pub(crate) fn pushdown(self) -> Option<Size> {
        self.definition().pushdown
    }

    /// The type of its value, by the types of its arguments.
    pub(crate) fn result_type(self, types: &[SqlType], arguments: &[Expr]) -> SqlType {
        let call = Typed { function: self, types, arguments };
        match self.definition().returns {
            _ if types.len() < self.arguments().0 => SqlType::Null,
            Returns::Type(sql_type) => sql_type,
            Returns::Truth | Returns::Count => SqlType::BIGINT,
            Returns::String(length) => call.string(length(&call)),
            Returns::By(sql_type) => sql_type(&call),
        }
    }

    /// A bound on the digits of an integer result that is much shorter than a BIGINT.
    pub(super) fn result_digits(self) -> Option<u8> {
        matches!(self.definition().returns, Returns::Count).then_some(9)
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
        let definition = self.definition();
        let is_required = |index: usize| match definition.nulls {
            Nulls::Any => self.argument(index) != Argument::JsonValue,
            Nulls::First => index == 0,
            Nulls::Handled => false,
        };
        if values.iter().enumerate().any(|(index, value)| value.is_null() && is_required(index)) {
            return Ok(Datum::Null);
        }
        (definition.body)(&Call { function: self, values, context })
    }
}

#[cfg(test)]
mod tests;

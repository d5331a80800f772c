//! Built-in functions that are declared by a [`NamedFunction`] and called by [`Expr::Named`]. They have a fixed
//! result type, and no variant of [`Function`].

use super::{
    Context, Function, convert, declaration,
    function::{Argument, Call, cipher},
    json::{self, elements},
    tree::Expr,
    vector, xml,
};
use crate::{error::SqlError, search, spatial, types::SqlType, value::Datum};

pub(crate) type Body = fn(&Call<'_>) -> Result<Datum, SqlError>;

/// How SQL calls a function.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Form {
    /// By one of its names.
    Plain,
    /// By its name with two arguments, in place of the plain function of that name.
    TwoArguments,
    /// Only the binder makes calls of it.
    Internal,
}

/// The declaration of a deterministic function.
#[derive(Debug)]
pub struct NamedFunction {
    /// In lower case. Messages and encoded expressions have the first one.
    names: &'static [&'static str],
    pub(crate) form: Form,
    /// How the binder converts the arguments that SQL gives it.
    arguments: &'static [Argument],
    least: usize,
    /// Whether the last argument can be repeated.
    repeats: bool,
    pub(crate) returns: SqlType,
    body: Body,
    /// Otherwise it returns NULL if an argument is NULL.
    handles_nulls: bool,
    /// Whether workers evaluate it. It must return a number, in a time that is linear in its arguments.
    pub(crate) is_pushed: bool,
}

/// Addresses cannot tell, because the compiler may copy a declaration.
impl PartialEq for NamedFunction {
    fn eq(&self, other: &NamedFunction) -> bool {
        (self.name(), self.form) == (other.name(), other.form)
    }
}

/// The type of a binary result without a useful bound.
pub(crate) const BYTES: SqlType = SqlType::Blob(0xff_ffff);

static INTERNAL: &[&NamedFunction] = &[
    search::MATCH,
    search::SEARCH,
    search::EXPANDED,
    elements::HAS_ELEMENTS,
    elements::ELEMENTS,
    elements::WANTED_ELEMENTS,
    declaration::ENUM_POSITION,
    declaration::SET_BITS,
    declaration::COLUMN_VALUE,
    cipher::ENCRYPT_IN_MODE,
    cipher::DECRYPT_IN_MODE,
    convert::JSON_INTEGER,
    json::ELEMENT,
    json::TEMPORAL,
];

static FUNCTIONS: &[NamedFunction] = &[
    NamedFunction::new(&["extractvalue"], &[Argument::Text; 2], SqlType::Text(u32::MAX), xml::extract_value),
    NamedFunction::new(&["format_bytes"], &[Argument::Real], SqlType::Varchar(13), format_bytes),
    NamedFunction::new(&["format_pico_time"], &[Argument::Real], SqlType::Varchar(13), format_pico_time),
    NamedFunction::new(&["json_schema_valid"], &[Argument::Json; 2], SqlType::BIGINT, json::schema::is_valid),
];

impl NamedFunction {
    pub(crate) const fn new(
        names: &'static [&'static str],
        arguments: &'static [Argument],
        returns: SqlType,
        body: Body,
    ) -> NamedFunction {
        let least = arguments.len();
        NamedFunction {
            names,
            form: Form::Plain,
            arguments,
            least,
            repeats: false,
            returns,
            body,
            handles_nulls: false,
            is_pushed: false,
        }
    }

    /// A function that SQL cannot call.
    pub(crate) const fn internal(
        names: &'static [&'static str],
        arguments: &'static [Argument],
        returns: SqlType,
        body: Body,
    ) -> NamedFunction {
        NamedFunction::new(names, arguments, returns, body).in_form(Form::Internal)
    }

    pub(crate) const fn in_form(self, form: Form) -> NamedFunction {
        NamedFunction { form, ..self }
    }

    pub(crate) const fn least(self, least: usize) -> NamedFunction {
        NamedFunction { least, ..self }
    }

    pub(crate) const fn repeats(self) -> NamedFunction {
        NamedFunction { repeats: true, ..self }
    }

    pub(crate) const fn handles_nulls(self) -> NamedFunction {
        NamedFunction { handles_nulls: true, ..self }
    }

    pub(crate) const fn pushed(self) -> NamedFunction {
        NamedFunction { is_pushed: true, ..self }
    }

    /// All of them.
    pub fn all() -> impl Iterator<Item = &'static NamedFunction> {
        FUNCTIONS.iter().chain(&vector::FUNCTIONS).chain(spatial::functions()).chain(INTERNAL.iter().copied())
    }

    /// The function that SQL calls by this name, in lower case.
    pub fn find(name: &str) -> Option<&'static NamedFunction> {
        NamedFunction::all().find(|function| function.form == Form::Plain && function.names.contains(&name))
    }

    /// The function that SQL means by this one's name with so many arguments. With a second argument, ST_SRID and others are
    /// different functions.
    pub fn overload(&'static self, arguments: usize) -> &'static NamedFunction {
        let replaces =
            |other: &&NamedFunction| other.form == Form::TwoArguments && other.name() == self.name();
        (arguments == 2).then(|| NamedFunction::all().find(replaces)).flatten().unwrap_or(self)
    }

    /// Its first name.
    pub fn name(&self) -> &'static str {
        self.names[0]
    }

    /// Whether it returns a spatial value.
    pub fn returns_geometry(&self) -> bool {
        self.returns == spatial::GEOMETRY
            && self.name() != "st_asbinary"
            && spatial::functions().any(|own| own == self)
    }

    /// Whether it takes this many arguments.
    pub fn takes(&self, count: usize) -> bool {
        count >= self.least && (self.repeats || count <= self.arguments.len())
    }

    /// What it expects of the argument at `index`.
    pub fn argument(&self, index: usize) -> Argument {
        self.arguments[index.min(self.arguments.len() - 1)]
    }

    /// A call with converted arguments.
    pub fn call(&'static self, arguments: Vec<Expr>) -> Expr {
        Expr::Named(self, arguments)
    }

    /// A call of the function with this name.
    ///
    /// # Panics
    /// Panics if there is none.
    pub fn call_of(name: &str, arguments: Vec<Expr>) -> Expr {
        NamedFunction::find(name).expect("the function is declared").call(arguments)
    }

    #[inline(never)]
    pub(super) fn evaluate(
        &self,
        arguments: &[Expr],
        row: &[Datum],
        context: &Context<'_>,
    ) -> Result<Datum, SqlError> {
        let values = &context.together(arguments.iter().map(|argument| argument.evaluate(row, context)))?;
        if values.len() < self.least || !self.handles_nulls && values.iter().any(Datum::is_null) {
            return Ok(Datum::Null);
        }
        (self.body)(&Call { function: Function::Stored, named: Some(self.name()), values, context })
    }
}

impl Expr {
    /// The arguments, if it is a call of this function.
    #[inline]
    pub fn arguments_of(&self, function: &NamedFunction) -> Option<&[Expr]> {
        match self {
            Expr::Named(called, arguments) if *called == function => Some(arguments),
            _ => None,
        }
    }
}

fn format_bytes(call: &Call<'_>) -> Result<Datum, SqlError> {
    let units = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let (bytes, sizes) = (call.float(0)?, (1..).map(|power| 1024f64.powi(power)));
    Ok(Datum::Text(scaled(bytes, sizes.zip(units)).unwrap_or_else(|| format!("{:4} bytes", bytes as i64))))
}

fn format_pico_time(call: &Call<'_>) -> Result<Datum, SqlError> {
    let units =
        [(1e3, "ns"), (1e6, "us"), (1e9, "ms"), (1e12, "s"), (6e13, "min"), (3.6e15, "h"), (8.64e16, "d")];
    let time = call.float(0)?;
    Ok(Datum::Text(scaled(time, units.into_iter()).unwrap_or_else(|| format!("{:3} ps", time as i64))))
}

/// The value in the largest of these ascending units that it reaches.
fn scaled(value: f64, units: impl Iterator<Item = (f64, &'static str)>) -> Option<String> {
    let (size, unit) = units.take_while(|(size, _)| value.abs() >= *size).last()?;
    let count = value / size;
    if count.abs() < 100_000.0 {
        return Some(format!("{count:.2} {unit}"));
    }
    let scientific = format!("{count:.2e}");
    let (digits, exponent) = scientific.split_once('e')?;
    Some(format!("{digits}e+{exponent:0>2} {unit}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_functions_are_equal() {
        for function in NamedFunction::all() {
            assert_eq!(
                NamedFunction::all().filter(|other| *other == function).count(),
                1,
                "{}",
                function.name()
            );
        }
    }
}

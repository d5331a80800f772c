//! Built-in functions that an expression calls by name, because the released enum `Function` cannot grow.
//!
//! Such a call has the form of a [stored one](super::stored_call) without a database.

use twofold_proto::stored_program::{ProgramKey, ProgramKind};

use super::{
    Function, convert, declaration,
    function::{
        Argument, Call,
        cipher::{self, Direction},
    },
    json::{self, elements},
    stored_call::FIRST_ARGUMENT,
    tree::Expr,
    vector, xml,
};
use crate::{error::SqlError, search, spatial, types::SqlType, value::Datum};

pub(crate) type Body = fn(&Call<'_>) -> Result<Datum, SqlError>;

/// The declaration of a deterministic function.
#[derive(Debug)]
pub struct NamedFunction {
    /// In lower case. Calls have the first one. SQL cannot write one that starts with a sign.
    names: &'static [&'static str],
    /// How the binder converts the arguments that SQL gives it.
    arguments: &'static [Argument],
    least: usize,
    /// Whether the last argument can be repeated.
    repeats: bool,
    returns: SqlType,
    body: Body,
    /// Otherwise it returns NULL if an argument is NULL.
    handles_nulls: bool,
    /// Whether workers evaluate it, from cluster version 21. It must return a number, in a time that is linear in its arguments.
    pub(crate) is_pushed: bool,
}

const ANY: Argument = Argument::Any;
const BYTES: SqlType = SqlType::Blob(0xff_ffff);

static FUNCTIONS: [NamedFunction; 15] = [
    NamedFunction::new(&[search::MATCH], &[ANY; 2], SqlType::Double, search::score)
        .repeats()
        .handles_nulls()
        .pushed(),
    NamedFunction::new(&[search::SEARCH], &[ANY; 4], BYTES, search::search).handles_nulls(),
    NamedFunction::new(&[elements::HAS_ELEMENTS], &[ANY; 3], SqlType::BIGINT, elements::has)
        .handles_nulls()
        .pushed(),
    NamedFunction::new(&[elements::ELEMENTS], &[ANY; 2], BYTES, elements::of_document),
    NamedFunction::new(&[elements::WANTED_ELEMENTS], &[ANY; 2], BYTES, elements::wanted),
    NamedFunction::new(&[declaration::DECLARED], &[ANY; 2], SqlType::Null, |call| Ok(call.values[0].clone())),
    NamedFunction::new(
        &[declaration::MEMBER_NUMBER],
        &[ANY; 2],
        SqlType::UNSIGNED,
        declaration::member_number,
    ),
    NamedFunction::new(&[search::EXPANDED], &[ANY; 3], SqlType::Text(u32::MAX), search::expanded)
        .handles_nulls(),
    NamedFunction::new(&["+ aes_encrypt"], &[ANY; 3], BYTES, |call| {
        cipher::in_mode(call, Direction::Encrypt)
    })
    .repeats(),
    NamedFunction::new(&["+ aes_decrypt"], &[ANY; 3], BYTES, |call| {
        cipher::in_mode(call, Direction::Decrypt)
    })
    .repeats(),
    NamedFunction::new(&[convert::JSON_INTEGER], &[ANY], SqlType::Json, convert::json_integer),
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
            arguments,
            least,
            repeats: false,
            returns,
            body,
            handles_nulls: false,
            is_pushed: false,
        }
    }

    pub(crate) const fn least(self, least: usize) -> NamedFunction {
        NamedFunction { least, ..self }
    }

    pub(crate) const fn repeats(self) -> NamedFunction {
        NamedFunction { repeats: true, ..self }
    }

    const fn handles_nulls(self) -> NamedFunction {
        NamedFunction { handles_nulls: true, ..self }
    }

    pub(crate) const fn pushed(self) -> NamedFunction {
        NamedFunction { is_pushed: true, ..self }
    }

    /// All of them.
    pub fn all() -> impl Iterator<Item = &'static NamedFunction> {
        FUNCTIONS.iter().chain(&vector::FUNCTIONS).chain(spatial::functions())
    }

    /// The function of this name, in lower case.
    pub fn find(name: &str) -> Option<&'static NamedFunction> {
        NamedFunction::all().find(|function| function.names.contains(&name))
    }

    /// Its first name.
    pub fn name(&self) -> &'static str {
        self.names[0]
    }

    /// Whether it returns a spatial value.
    pub fn returns_geometry(&self) -> bool {
        self.returns == spatial::GEOMETRY
            && self.name() != "st_asbinary"
            && spatial::functions().any(|own| std::ptr::eq(own, self))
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
    pub fn call(&self, arguments: Vec<Expr>) -> Expr {
        Expr::stored_call(&key(self.name()), self.returns, arguments)
    }

    /// A call of the function with this name.
    ///
    /// # Panics
    /// Panics if there is none.
    pub fn call_of(name: &str, arguments: Vec<Expr>) -> Expr {
        NamedFunction::find(name).expect("the function is declared").call(arguments)
    }

    /// The function that the database and name of a stored call stand for.
    pub(super) fn of(database: &Datum, name: &Datum) -> Option<&'static NamedFunction> {
        match (database, name) {
            (Datum::Text(database), Datum::Text(name)) if database.is_empty() => NamedFunction::find(name),
            _ => None,
        }
    }

    /// The function and the arguments of a call of [`Function::Stored`] with these values.
    pub(super) fn of_call(values: &[Expr]) -> Option<(&'static NamedFunction, &[Expr])> {
        let [_, Expr::Constant(database, _), Expr::Constant(name, _), ..] = values else { return None };
        Some((NamedFunction::of(database, name)?, values.get(FIRST_ARGUMENT..)?))
    }

    pub(super) fn evaluate(&self, values: &[Datum], context: &super::Context<'_>) -> Result<Datum, SqlError> {
        if values.len() < self.least || !self.handles_nulls && values.iter().any(Datum::is_null) {
            return Ok(Datum::Null);
        }
        (self.body)(&Call { function: Function::Stored, named: Some(self.name()), values, context })
    }
}

impl Expr {
    /// The function and the arguments, if it is a call of a [`NamedFunction`].
    #[doc(hidden)]
    #[inline]
    pub fn as_named(&self) -> Option<(&'static NamedFunction, &[Expr])> {
        if let Expr::Call(Function::Stored, values) = self { NamedFunction::of_call(values) } else { None }
    }

    /// The arguments, if it is a call of the [`NamedFunction`] with this name.
    #[doc(hidden)]
    #[inline]
    pub fn arguments_of(&self, name: &str) -> Option<&[Expr]> {
        self.as_named().filter(|(function, _)| function.name() == name).map(|(_, arguments)| arguments)
    }
}

/// The key by which a built-in function is called.
pub(super) fn key(name: &str) -> ProgramKey {
    ProgramKey::new(ProgramKind::Function, "", name)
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

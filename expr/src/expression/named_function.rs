//! Built-in functions that an expression calls by name, because the released enum `Function` cannot grow.
//!
//! Such a call has the form of a [stored one](super::stored_call) without a database. Only API nodes evaluate it.

use twofold_proto::stored_program::{ProgramKey, ProgramKind};

use super::{
    Expr,
    function::{Argument, Call},
    json, xml,
};
use crate::{error::SqlError, types::SqlType, value::Datum};

/// The declaration of a function. It returns NULL if an argument is NULL.
#[derive(Debug)]
pub struct NamedFunction {
    /// Its name in lower case.
    pub name: &'static str,
    /// How the binder converts the arguments that SQL gives it.
    pub arguments: &'static [Argument],
    returns: SqlType,
    body: fn(&Call<'_>) -> Result<Datum, SqlError>,
}

static FUNCTIONS: [NamedFunction; 4] = [
    NamedFunction {
        name: "extractvalue",
        arguments: &[Argument::Text, Argument::Text],
        returns: SqlType::Text(u32::MAX),
        body: xml::extract_value,
    },
    NamedFunction {
        name: "format_bytes",
        arguments: &[Argument::Real],
        returns: SqlType::Varchar(13),
        body: format_bytes,
    },
    NamedFunction {
        name: "format_pico_time",
        arguments: &[Argument::Real],
        returns: SqlType::Varchar(13),
        body: format_pico_time,
    },
    NamedFunction {
        name: "json_schema_valid",
        arguments: &[Argument::Json, Argument::Json],
        returns: SqlType::BIGINT,
        body: json::schema::is_valid,
    },
];

impl NamedFunction {
    /// The function of this name, in lower case.
    pub fn find(name: &str) -> Option<&'static NamedFunction> {
        FUNCTIONS.iter().find(|function| function.name == name)
    }

    /// A call with converted arguments.
    pub fn call(&self, arguments: Vec<Expr>) -> Expr {
        Expr::stored_call(&key(self.name), self.returns, arguments)
    }

    /// The function that the database and name of a stored call stand for.
    pub(super) fn of(database: &Datum, name: &Datum) -> Option<&'static NamedFunction> {
        match (database, name) {
            (Datum::Text(database), Datum::Text(name)) if database.is_empty() => NamedFunction::find(name),
            _ => None,
        }
    }

    pub(super) fn evaluate(&self, call: &Call<'_>) -> Result<Datum, SqlError> {
        if call.values.len() < self.arguments.len() || call.values.iter().any(Datum::is_null) {
            return Ok(Datum::Null);
        }
        (self.body)(call)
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

//! Converts between Python objects and SQL values.

use pyo3::{
    IntoPyObjectExt, intern,
    prelude::*,
    sync::PyOnceLock,
    types::{PyBytes, PyDict, PyFloat, PyInt, PyList, PyString, PyTuple},
};
use twofold_bindings::{Error, ErrorClass, Outcomes, Role, Table, Term, Value};

/// The module `twofold._values`, which handles the types that are not built in.
fn helpers(py: Python<'_>) -> PyResult<&Bound<'_, PyModule>> {
    static MODULE: PyOnceLock<Py<PyModule>> = PyOnceLock::new();
    Ok(MODULE.get_or_try_init(py, || py.import("twofold._values").map(Bound::unbind))?.bind(py))
}

pub fn raise(error: Error) -> PyErr {
    let class = match error.class {
        ErrorClass::Temporary => "RetryableError",
        ErrorClass::Permanent => "FailedError",
        ErrorClass::Unknown => "UnknownOutcomeError",
    };
    let token = Some(&error.token[..]).filter(|token| !token.is_empty());
    let arguments = (&error.message, error.code, error.operation, token);
    Python::attach(|py| {
        match py.import("twofold._errors").and_then(|errors| errors.call_method1(class, arguments)) {
            Ok(exception) => PyErr::from_value(exception),
            Err(other) => other,
        }
    })
}

pub fn value(object: &Bound<'_, PyAny>) -> PyResult<Value<'static>> {
    if object.is_instance_of::<PyInt>() {
        let integer = object.extract().map(Value::Int).or_else(|_| object.extract().map(Value::UInt));
        return integer.or_else(|_| Ok(Value::Decimal(object.str()?.to_string().into())));
    } else if let Ok(text) = object.cast::<PyString>() {
        let text = text.to_str().map_err(|_| raise(Error::bad_value("a string is not valid Unicode")))?;
        return Ok(Value::Text(text.to_owned().into()));
    } else if object.is_none() {
        return Ok(Value::Null);
    } else if let Ok(bytes) = object.cast::<PyBytes>() {
        return Ok(Value::Bytes(bytes.as_bytes().to_vec().into()));
    } else if let Ok(number) = object.cast::<PyFloat>() {
        return Ok(Value::Float(number.value()));
    }
    let (kind, plain): (String, Bound<'_, PyAny>) =
        helpers(object.py())?.call_method1("encode", (object,))?.extract()?;
    Ok(match &*kind {
        "decimal" => Value::Decimal(plain.extract::<String>()?.into()),
        "date" => Value::Date(plain.extract()?),
        "datetime" => Value::DateTime(plain.extract()?),
        "timestamp" => Value::Timestamp(plain.extract()?),
        "time" => Value::Time(plain.extract().unwrap_or(i64::MAX)),
        _ => value(&plain)?,
    })
}

/// Replaces `out` by the values of a tuple, or by a single value.
pub fn key(object: &Bound<'_, PyAny>, out: &mut Vec<Value<'static>>) -> PyResult<()> {
    out.clear();
    match object.cast::<PyTuple>() {
        Ok(values) => values.iter().try_for_each(|given| value(&given).map(|value| out.push(value))),
        Err(_) => value(object).map(|value| out.push(value)),
    }
}

/// Columns, roles and values.
pub type Terms<'py> = Vec<(String, u32, Bound<'py, PyAny>)>;

pub fn terms<'a>(given: &'a Terms<'_>) -> PyResult<Vec<Term<'a>>> {
    let terms = given.iter().map(|(column, role, given)| {
        Ok(Term { column, role: Role::from_number(*role).map_err(raise)?, value: value(given)? })
    });
    terms.collect()
}

fn object<'py>(py: Python<'py>, value: Value<'_>) -> PyResult<Bound<'py, PyAny>> {
    match value {
        Value::Null => Ok(py.None().into_bound(py)),
        Value::Int(value) => value.into_bound_py_any(py),
        Value::UInt(value) => value.into_bound_py_any(py),
        Value::Float(value) => value.into_bound_py_any(py),
        Value::Text(text) => text.into_bound_py_any(py),
        Value::Bytes(bytes) => Ok(PyBytes::new(py, &bytes).into_any()),
        Value::Decimal(digits) => helpers(py)?.call_method1(intern!(py, "Decimal"), (digits,)),
        Value::Date(days) => helpers(py)?.call_method1(intern!(py, "to_date"), (days,)),
        Value::DateTime(at) => helpers(py)?.call_method1(intern!(py, "to_datetime"), (at,)),
        Value::Timestamp(at) => helpers(py)?.call_method1(intern!(py, "to_timestamp"), (at,)),
        Value::Time(span) => helpers(py)?.call_method1(intern!(py, "timedelta"), (0, 0, span)),
    }
}

/// A list with a dictionary or `None` for each result. An error is raised, unless `keeps_errors` puts it in the list.
pub fn rows<'py>(py: Python<'py>, outcomes: &Outcomes, keeps_errors: bool) -> PyResult<Bound<'py, PyAny>> {
    let mut rows = Vec::with_capacity(outcomes.count());
    let (mut table, mut names) = (std::ptr::null::<Table>(), Vec::new());
    for outcome in outcomes.iter() {
        rows.push(match outcome {
            Ok(Some(row)) => {
                if !std::ptr::eq(table, row.table) {
                    table = row.table;
                    names = row
                        .table
                        .columns()
                        .iter()
                        .map(|column| PyString::intern(py, column.name()))
                        .collect();
                }
                let columns = PyDict::new(py);
                for (name, value) in names.iter().zip(row.values()) {
                    columns.set_item(name, object(py, value)?)?;
                }
                columns.into_any()
            }
            Ok(None) => py.None().into_bound(py),
            Err(error) if keeps_errors => raise(error).into_bound_py_any(py)?,
            Err(error) => return Err(raise(error)),
        });
    }
    Ok(PyList::new(py, rows)?.into_any())
}

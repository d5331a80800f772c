//! Properties of all functions. Their results are compared with MySQL's in `tests/sql`.

use proptest::{prelude::*, sample::select};

use super::*;
use crate::{error::codes, expression::datum_type, program::cost::is_pushable};

fn samples() -> Vec<Datum> {
    let texts = [
        "",
        " ",
        "a",
        "é😀",
        "%",
        "%Y%j %U%w%f%r",
        "$",
        "$[0]",
        "$**.a",
        "$[last - 4294967295 to 4294967295]",
        "one",
        "[1, [2], {\"a\": \"\\ud83d\"}]",
        "{\"a\": [1e999]}",
        "\"",
        "2024-02-29 23:59:59.9999999+14:00",
        "0000-00-00",
        "-838:59:59",
        "day_microsecond",
        "Europe/Berlin",
        "::1",
        "1.2",
        "utf16",
        "(a)|",
        "99999999999999999999",
    ];
    let mut values: Vec<Datum> = texts.map(Datum::from).into();
    values.extend([0, 1, -1, 2, 36, 1 << 40, i64::MIN, i64::MAX].map(Datum::Int));
    values.extend([Datum::Null, Datum::UInt(u64::MAX), Datum::Double(-1e308), Datum::Double(0.5)]);
    values.extend([
        Datum::Binary(vec![0xff; 16]),
        Datum::Binary(vec![0x80]),
        Datum::Date(i32::MIN),
        Datum::Date(i32::MAX),
    ]);
    values.extend([i64::MIN, 0, i64::MAX].into_iter().flat_map(|at| [Datum::DateTime(at), Datum::Time(at)]));
    values
}

fn constant(value: Datum) -> Expr {
    let sql_type = datum_type(&value);
    Expr::Constant(value, sql_type)
}

fn call(function: Function, values: &[Datum]) -> Result<Datum, SqlError> {
    function.compute(values, &Context::default())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]
    /// A program can pass any value to any argument.
    #[test]
    fn no_function_panics(values in prop::collection::vec(select(samples()), 7)) {
        let types: Vec<SqlType> = values.iter().map(datum_type).collect();
        let arguments: Vec<Expr> = values.iter().cloned().map(constant).collect();
        for &function in Function::ALL {
            for count in (0..=values.len()).filter(|count| function.takes(*count)) {
                function.result_type(&types[..count], &arguments[..count]);
                let _ = call(function, &values[..count]);
            }
        }
    }
}

#[test]
fn names_identify_functions() {
    assert!(
        Function::ALL
            .iter()
            .all(|function| Function::find(function.name(), function.is_internal()) == Some(*function))
    );
}

#[test]
fn a_json_path_with_a_descent_is_not_pushed() {
    let extract = |path: &str| {
        Expr::Call(Function::JsonExtract, vec![Expr::Column(0, SqlType::Json), constant(path.into())])
    };
    assert!(is_pushable(&extract("$.a[0]")) && !is_pushable(&extract("$**.a")));
}

#[test]
fn results_and_work_are_bounded() {
    let code = |function, values: &[Datum]| call(function, values).unwrap_err().code;
    let huge = Datum::Int(1 << 40);
    assert_eq!(code(Function::Space, std::slice::from_ref(&huge)), codes::OUT_OF_SORT_MEMORY);
    assert_eq!(code(Function::LPad, &["a".into(), huge, "b".into()]), codes::OUT_OF_SORT_MEMORY);
    assert_eq!(code(Function::JsonDepth, &[Datum::Text("[".repeat(100_000))]), codes::JSON_TOO_DEEP);
    let list = |item: &str| Datum::Text(format!("[{item}{}]", format!(",{item}").repeat(6000)));
    assert_eq!(call(Function::JsonOverlaps, &[list("true"), list("null")]), Ok(false.into()));
    let nested_last = Datum::Text(list("true").text().replace(']', ",[null]]"));
    assert_eq!(code(Function::JsonContains, &[nested_last, list("null")]), codes::OUT_OF_SORT_MEMORY);
    // Each pair nests the document one level deeper.
    let mut values = vec![Datum::from("[]")];
    values.extend(
        (0..200).flat_map(|level| [Datum::Text(format!("${}", "[0]".repeat(level + 1))), "[]".into()]),
    );
    assert_eq!(code(Function::JsonSet, &values), codes::JSON_TOO_DEEP);
}

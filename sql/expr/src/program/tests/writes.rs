//! The expressions that a write carries.

use twofold_proto::{format::ClusterVersion, operation::evaluate::Expressions, row::value::Value};

use super::*;

fn stored(number: i64, text: &str) -> Stored {
    Stored::new(&[vec![
        Datum::Int(1),
        Datum::Int(number),
        Datum::Null,
        Datum::Null,
        text.into(),
        Datum::Null,
    ]])
}

fn column(at: usize) -> Expr {
    Expr::Column(at, TYPES[at])
}

fn encoded(expr: &Expr) -> Vec<u8> {
    RowExpressions::encode(expr, ClusterVersion::NEWEST).unwrap()
}

#[test]
fn a_value_that_would_warn_or_fail_is_declined() {
    let value = |expr: &Expr, column, number, text| {
        RowExpressions::default().value(&encoded(expr), &stored(number, text).row(0), column)
    };
    let doubled = Expr::Call(Function::Concat, vec![column(4), column(4)]);
    assert_eq!(value(&doubled, 4, 0, "abc"), Some(Value::from("abcabc".to_owned())));
    assert_eq!(value(&doubled, 4, 0, "abcdefghijk"), None, "it is too long");
    assert_eq!(value(&doubled, 1, 0, "12"), Some(Value::Int(1212)));
    assert_eq!(value(&doubled, 1, 0, "1x"), None, "it is no number");
    let inverse = Expr::binary(Binary::Divide, column(0), column(1));
    assert_eq!(value(&inverse, 2, 4, ""), Some(Value::Int(25)));
    assert_eq!(value(&inverse, 2, 3, ""), None, "rounding gives a note");
    assert_eq!(value(&inverse, 2, 0, ""), None, "it divides by zero");
    assert_eq!(value(&column(2), 0, 0, ""), None, "the column is NOT NULL");
    assert_eq!(value(&inverse, 99, 4, ""), None, "there is no such column");
}

#[test]
fn the_expressions_of_one_write_share_a_cost_limit() {
    let (expressions, stored) = (RowExpressions::default(), stored(2, ""));
    let is_less = encoded(&Expr::binary(Binary::Less, column(0), column(1)));
    let evaluated =
        || (0..100_000).take_while(|_| expressions.holds(&is_less, &stored.row(0)) == Some(true)).count();
    let first = evaluated();
    assert!((200..5000).contains(&first), "{first}");
    assert!(expressions.take_cost() > 0);
    assert_eq!(evaluated(), first);
}

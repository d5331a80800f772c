use std::cmp::Ordering;

use proptest::prelude::*;
use twofold_expr::{
    decimal::Decimal,
    expression::{
        Binary, Context, Unary, compare::compare, datum_type, evaluate::*, pattern::matches_pattern,
        tree::Expr,
    },
    value::Datum,
};
use twofold_proto::row::collation::Collation;
use twofold_sql_accounts::account::Identity;
use twofold_sql_syntax::{parse, text};

use crate::{Binder, session::Session, tree::Statement};

/// The value of an expression, and the numbers of what was warned of.
fn evaluate(expr: &str) -> (String, Vec<u16>) {
    let query = format!("SELECT {expr}");
    let statements = text::split_in(query.as_bytes(), Default::default()).unwrap();
    let parsed = match parse(&statements[0]) {
        Ok(parsed) => parsed,
        Err(error) => return (error.number().to_string(), Vec::new()),
    };
    let session = Session::new(1, Identity::root());
    let bound = Binder::new(&|_| None, &session, 0, &parsed).bind_statement();
    let select = match bound {
        Ok(Statement::Select(select)) => select,
        Ok(other) => panic!("{other:?}"),
        Err(error) => return (error.number().to_string(), Vec::new()),
    };
    let context = Context::default();
    let value = select.output[0].expr.evaluate(&[], &context);
    let warnings = context.warnings.take().kept.iter().map(|(_, error)| error.number()).collect();
    let sql_type = select.columns(&[])[0].sql_type;
    (value.map_or_else(|error| error.number().to_string(), |value| value.render(sql_type)), warnings)
}

fn value(expr: &str) -> String {
    evaluate(expr).0
}

#[test]
fn golden_arithmetic() {
    let cases = [
        ("1+1", "2"),
        ("1-2", "-1"),
        ("7/2", "3.5000"),
        ("7 DIV 2", "3"),
        ("-7 DIV 2", "-3"),
        ("7 % 3", "1"),
        ("-7 MOD 3", "-1"),
        ("1.5+1", "2.5"),
        ("1.5*1.5", "2.25"),
        ("1e0/3", "0.3333333333333333"),
        ("'3'+4", "7"),
        ("9223372036854775807+1", "1690"),
        ("9223372036854775808+1", "9223372036854775809"),
        ("1-9223372036854775808", "1690"),
        ("-9223372036854775808", "-9223372036854775808"),
        ("~0", "18446744073709551615"),
        ("1|2", "3"),
        ("1<<63", "9223372036854775808"),
        ("1<<64", "0"),
        ("5^1", "4"),
        ("NULL+1", "NULL"),
        ("-(1)", "-1"),
        ("--1", "1"),
        ("0x41", "A"),
        ("X'4142'", "AB"),
        ("5 DIV 0", "NULL"),
        ("2.5 DIV 0.5", "5"),
        ("1/3", "0.3333"),
        ("2/3", "0.6667"),
    ];
    for (expr, expected) in cases {
        assert_eq!(value(expr), expected, "{expr}");
    }
    assert_eq!(evaluate("1/0"), ("NULL".into(), vec![1365]));
    assert_eq!(evaluate("'12abc'+1"), ("13".into(), vec![1292]));
}

#[test]
fn golden_logic_and_comparisons() {
    let cases = [
        ("NULL AND 0", "0"),
        ("NULL AND 1", "NULL"),
        ("NULL OR 1", "1"),
        ("NULL OR 0", "NULL"),
        ("NOT NULL", "NULL"),
        ("1 XOR 1", "0"),
        ("NULL XOR 1", "NULL"),
        ("1 = 1.0", "1"),
        ("'a' = 'A'", "1"),
        ("'a' = 'a '", "0"),
        ("1 = '1'", "1"),
        ("'1.0' = '1'", "0"),
        ("NULL = NULL", "NULL"),
        ("NULL <=> NULL", "1"),
        ("1 <=> NULL", "0"),
        ("2 BETWEEN 1 AND 3", "1"),
        ("2 NOT BETWEEN 1 AND 3", "0"),
        ("NULL BETWEEN 1 AND 3", "NULL"),
        ("5 BETWEEN NULL AND 3", "0"),
        ("1 IN (2, NULL)", "NULL"),
        ("1 IN (1, NULL)", "1"),
        ("1 NOT IN (2, 3)", "1"),
        ("NULL IS NULL", "1"),
        ("0 IS TRUE", "0"),
        ("NULL IS NOT TRUE", "1"),
        ("'abc' LIKE 'a%'", "1"),
        ("'äbc' LIKE 'A%'", "1"),
        ("'abc' LIKE 'A%' COLLATE utf8mb4_bin", "0"),
        ("'abc' LIKE 'b%'", "0"),
        ("'a' = 'A ' COLLATE utf8mb4_general_ci", "1"),
        ("'B' BETWEEN 'a' AND 'c'", "1"),
        ("'é' IN ('x', 'E')", "1"),
        ("NULLIF('a', 'A')", "NULL"),
        ("CASE 'a' WHEN 'Ä' THEN 1 END", "1"),
        ("X'61' = 'A'", "0"),
        ("GREATEST('a', 'B')", "B"),
        ("GREATEST('a', 'B' COLLATE utf8mb4_bin)", "a"),
        ("'a_c' LIKE 'a\\_c'", "1"),
        ("'abc' LIKE 'a\\_c'", "0"),
        ("'a%c' LIKE 'a|%c' ESCAPE '|'", "1"),
        ("'' LIKE '%'", "1"),
        ("'abc' LIKE '%b%'", "1"),
        ("'abc' NOT LIKE '_'", "1"),
        ("CASE WHEN NULL THEN 1 ELSE 2 END", "2"),
        ("CASE 2 WHEN 1 THEN 'a' WHEN 2 THEN 'b' END", "b"),
        ("CASE 3 WHEN 1 THEN 1 END", "NULL"),
        ("18446744073709551615 > -1", "1"),
        ("DATE '2024-02-29' = '2024-02-29 00:00:00'", "1"),
        ("DATE '2024-02-29' > 20240228", "1"),
        ("TRUE", "1"),
        ("1 <> 2", "1"),
        ("!0", "1"),
        ("1 && 0", "0"),
        ("1 || 0", "1"),
    ];
    for (expr, expected) in cases {
        assert_eq!(value(expr), expected, "{expr}");
    }
}

#[test]
fn golden_functions() {
    let cases = [
        ("IF(1, 2, 9223372036854775807 + 1)", "2"),
        ("COALESCE(3, 9223372036854775807 + 1)", "3"),
        ("'' BETWEEN 'a' AND 7", "1"),
        ("COALESCE(NULL, 2, 3)", "2"),
        ("IFNULL(NULL, 'x')", "x"),
        ("NULLIF(1, 1)", "NULL"),
        ("IF(0, 1, 2.5)", "2.5"),
        ("CONCAT('a', 1, 2.50)", "a12.50"),
        ("CONCAT('a', NULL)", "NULL"),
        ("CONCAT_WS('-', 1, NULL, 2)", "1-2"),
        ("LENGTH('ä')", "2"),
        ("CHAR_LENGTH('ä')", "1"),
        ("UPPER('ä')", "Ä"),
        ("SUBSTRING('hello', 2, 3)", "ell"),
        ("SUBSTRING('hello', -3)", "llo"),
        ("SUBSTR('hello', 0)", ""),
        ("LEFT('hello', 2)", "he"),
        ("RIGHT('hello', 2)", "lo"),
        ("TRIM(' a ')", "a"),
        ("REPLACE('aXbX', 'X', 'yy')", "ayybyy"),
        ("REVERSE('abc')", "cba"),
        ("HEX('AB')", "4142"),
        ("HEX(255)", "FF"),
        ("UNHEX('4142')", "AB"),
        ("UNHEX('4')", "\u{4}"),
        ("ABS(-1.5)", "1.5"),
        ("CEIL(1.2)", "2"),
        ("FLOOR(-1.2)", "-2"),
        ("ROUND(2.5)", "3"),
        ("ROUND(-2.5)", "-3"),
        ("ROUND(1.2345, 2)", "1.23"),
        ("ROUND(1250, -2)", "1300"),
        ("TRUNCATE(1.999, 1)", "1.9"),
        ("SIGN(-3)", "-1"),
        ("GREATEST(1, 2.5)", "2.5"),
        ("LEAST('b', 'a')", "a"),
        ("MOD(7, 3)", "1"),
        ("REPEAT('ab', 2)", "abab"),
        ("CAST('12' AS SIGNED)", "12"),
        ("CAST(-1 AS UNSIGNED)", "18446744073709551615"),
        ("CAST(1.55 AS DECIMAL(3,1))", "1.6"),
        ("CAST('abc' AS CHAR(2))", "ab"),
        ("CAST('2024-02-29' AS DATE)", "2024-02-29"),
        ("CONVERT('7', SIGNED)", "7"),
        ("DATE '2024-01-31' + INTERVAL 1 MONTH", "2024-02-29"),
        ("INTERVAL 90 MINUTE + '2024-01-31'", "2024-01-31 01:30:00"),
        ("'2024-01-31 10:00:00' - INTERVAL 1 DAY", "2024-01-30 10:00:00"),
        ("DATE_SUB('2024-01-31', INTERVAL 1 YEAR)", "2023-01-31"),
        ("DATE_ADD(TIMESTAMP '2024-01-31 00:00:00', INTERVAL 1.5 SECOND)", "2024-01-31 00:00:01.5"),
        ("DATE '9999-12-31' + INTERVAL 1 DAY", "NULL"),
        ("NULL + INTERVAL 1 DAY", "NULL"),
        ("TIMESTAMPDIFF(MONTH, '2003-02-01', '2003-05-01')", "3"),
        ("TIMESTAMPADD(MINUTE, 1, '2003-01-02')", "2003-01-02 00:01:00"),
        ("DATEDIFF('2007-12-31 23:59:59', '2007-12-30')", "1"),
        ("YEAR('2024-02-29')", "2024"),
        ("EXTRACT(HOUR FROM '2024-02-29 13:00:00')", "13"),
        ("LAST_DAY('2023-02-03')", "2023-02-28"),
        ("DATE('2023-02-03 10:00:00')", "2023-02-03"),
        ("DATE_FORMAT('2023-02-03', '%d.%m.%Y')", "03.02.2023"),
        ("DATE_FORMAT('2023-02-03', '%u')", "05"),
        ("UNIX_TIMESTAMP('1970-01-02')", "86400"),
        ("UNIX_TIMESTAMP('1969-12-31')", "0"),
        ("UNIX_TIMESTAMP('3500-01-01')", "0"),
        ("FROM_UNIXTIME(86400)", "1970-01-02 00:00:00"),
        ("CEILING(12345678901234567890.5)", "12345678901234567891"),
        ("FLOOR(-12345678901234567890.5)", "-12345678901234567891"),
        ("CAST('10:00' AS TIME) < CAST('2024-01-01' AS DATETIME)", "1"),
        ("CAST('10:00' AS TIME) IN (CAST('2024-01-01' AS DATE))", "0"),
        ("(1, 2) = (1, 2)", "1"),
        ("(1, NULL) = (2, 2)", "0"),
        ("(1, NULL) <> (1, 2)", "NULL"),
        ("(1, 2) < (1, 3)", "1"),
        ("(2, 2) <= (1, 3)", "0"),
        ("(1, 2) IN ((0, 2), (1, 2))", "1"),
        ("(1, 2) IN ((0, 2), 1)", "1241"),
        ("(1, 2) = (1, 2, 3)", "1241"),
        ("'abc' REGEXP '^a.c$'", "1"),
        ("'abc' NOT RLIKE 'B'", "0"),
        ("'abc' NOT RLIKE 'B' COLLATE utf8mb4_bin", "1"),
        ("'abc' REGEXP '('", "1139"),
        ("'abc' REGEXP REPEAT('.', 4000000)", "1139"),
        ("REPEAT('a', 4000000) REGEXP REPEAT('.?', 2000)", "1139"),
        ("REPEAT('a', 1000000) REGEXP '(((a{9}){9}){9}){9}b'", "1139"),
        ("REPEAT('a', 1000000) REGEXP '^a+[b-c]?$'", "1"),
        ("REPEAT('a', 1000000) LIKE CONCAT('%', REPEAT('a', 100000), 'b%')", "1139"),
        ("REPEAT('a', 1000000) LIKE REPEAT('a%', 1000000)", "1"),
        ("4 = (REPEAT('a', 16777216) = (REPEAT('a', 16777216) = (REPEAT('a', 16777216) = 1)))", "0"),
        (
            "REPEAT('a', 16777216) = (REPEAT('a', 16777216) = (REPEAT('a', 16777216) = (REPEAT('a', 16777216) = 1)))",
            "1038",
        ),
        ("CONCAT_WS(REPEAT('a', 34000000), 1, 2, 3)", "1038"),
        ("HEX(REPEAT('a', 34000000))", "1038"),
        ("HOUR('10:05:03')", "10"),
        ("SECOND('10:05:03')", "3"),
        ("HOUR('2024-02-29 01:02:03')", "1"),
        ("HOUR('2024-02-29')", "0"),
        ("NULL REGEXP 'a'", "NULL"),
        ("NOSUCH(1)", "1235"),
        ("ABS()", "1582"),
        ("REPEAT('abcdefgh', 100000000)", "1038"),
        ("@x", "NULL"),
        ("@@nothing", "1193"),
        ("x", "1054"),
        ("CONNECTION_ID()", "1"),
        ("DATABASE()", "NULL"),
    ];
    for (expr, expected) in cases {
        assert_eq!(value(expr), expected, "{expr}");
    }
}

proptest! {
    #[test]
    fn like_agrees_with_a_plain_search(text in "[ab]{0,8}", part in "[ab]{0,3}") {
        prop_assert_eq!(matches_pattern(&text, &format!("%{part}%"), None, Collation::Binary), Some(text.contains(&part)));
        prop_assert_eq!(matches_pattern(&text, &format!("{part}%"), None, Collation::Binary), Some(text.starts_with(&part)));
        prop_assert_eq!(matches_pattern(&text, &"_".repeat(text.len()), None, Collation::Binary), Some(true));
    }

    #[test]
    fn comparisons_are_antisymmetric(a in any_datum(), b in any_datum()) {
        let context = Context::default();
        let order = compare(&a, &b, &context).unwrap();
        prop_assert_eq!(order, compare(&b, &a, &context).unwrap().map(Ordering::reverse));
    }

    #[test]
    fn no_operands_panic(a in any_datum(), b in any_datum()) {
        use Binary::*;
        let context = Context::default();
        for operator in [Add, Subtract, Multiply, Divide, IntegerDivide, Remainder, BitOr, BitXor, ShiftLeft, Equal, Xor] {
            let _ = binary(operator, &a, &b, &context);
        }
        for operator in [Unary::Not, Unary::Negate, Unary::BitNot, Unary::IsTrue] {
            let operand = Expr::Constant(a.clone(), datum_type(&a));
            let _ = Expr::Unary(operator, Box::new(operand)).evaluate(&[], &context);
        }
    }
}

fn any_datum() -> impl Strategy<Value = Datum> {
    prop_oneof![
        Just(Datum::Null),
        any::<i64>().prop_map(Datum::Int),
        any::<u64>().prop_map(Datum::UInt),
        (any::<i64>(), 0u8..5)
            .prop_map(|(digits, scale)| Datum::Decimal(Decimal { digits: digits.into(), scale })),
        proptest::num::f64::NORMAL.prop_map(Datum::Double),
        "[0-9a.e-]{0,6}".prop_map(Datum::Text),
        (-700_000i32..2_000_000).prop_map(Datum::Date),
        (-6_000_000_000_000_000i64..6_000_000_000_000_000).prop_map(Datum::DateTime),
    ]
}

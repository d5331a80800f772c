//! Strengths and newer calls have no tags of their own. Each test spells out the form that is stored and sent instead.

use twofold_proto::{
    catalog::stored_program::{ProgramKey, ProgramKind},
    wire::Reader,
};

use super::*;
use crate::program::expr_codec::{put_expr, read_expr};

const TEXT: Expr = Expr::Column(0, SqlType::Varchar(9));

fn assert_form(expr: Expr, form: Expr) {
    let [own, expected] = [&expr, &form].map(|expr| {
        let mut bytes = Vec::new();
        put_expr(expr, &mut bytes);
        bytes
    });
    assert_eq!(own, expected, "{expr:?}");
    assert_eq!(read_expr(&mut Reader::new(&own, "test")), Ok(expr));
}

fn marked(operand: Expr, marks: usize) -> Expr {
    (0..marks).fold(operand, |inner, _| Expr::SortKey(Box::new(inner), Collation::Binary))
}

#[test]
fn a_strength_is_encoded_as_marks() {
    for (marks, collation) in
        [Collation::ContractingAiCi, Collation::AsCi, Collation::AsCs].into_iter().enumerate()
    {
        for node in [Expr::Collated, Expr::SortKey] {
            assert_form(
                node(Box::new(TEXT), collation),
                node(Box::new(marked(TEXT, marks)), Collation::ContractingAiCi),
            );
        }
        let program = |operand: Expr, collation| {
            let argument = Some(operand.clone());
            let least =
                Aggregate { kind: AggregateKind::Min, argument, distinct: false, collation, concat: None };
            Program {
                columns: vec![(0, SqlType::Varchar(9))],
                filter: Vec::new(),
                key_filters: Vec::new(),
                joins: Vec::new(),
                output: Output::Groups(Grouping {
                    keys: vec![(operand, Fold::Text(collation))],
                    aggregates: vec![least],
                }),
                strict: false,
            }
        };
        let (mut own, mut expected) = (Vec::new(), Vec::new());
        program(TEXT, collation).encode(&mut own);
        program(marked(TEXT, marks), Collation::ContractingAiCi).encode(&mut expected);
        assert_eq!(own, expected);
        assert_eq!(Program::decode(&own), Ok(program(TEXT, collation)));
    }
}

#[test]
fn a_newer_call_is_encoded_as_that_of_a_stored_function() {
    let form = |returns, database: &str, name: &str| {
        let [database, name] = [database, name].map(|text| Expr::Constant(text.into(), SqlType::Varchar(64)));
        let head = [Expr::Constant(Datum::Null, returns), database, name, Expr::NULL, Expr::NULL, Expr::NULL];
        Expr::Call(Function::Stored, head.into_iter().chain([TEXT, TEXT]).collect())
    };
    let arguments = || vec![TEXT, TEXT];
    assert_form(Expr::Call(Function::Match, arguments()), form(SqlType::Double, "", "+ match"));
    let cosine = Expr::Call(Function::VecDistanceCosine, arguments());
    assert_form(cosine, form(SqlType::Double, "", "vec_distance_cosine"));
    let setter = Function::StX.overload(2);
    assert_form(Expr::Call(setter, arguments()), form(setter.fixed_type().unwrap(), "", "+ st_x"));
    let key = ProgramKey::new(ProgramKind::Function, "d", "st_x");
    assert_form(Expr::stored_call(key, None, SqlType::Date, arguments()), form(SqlType::Date, "d", "st_x"));
}

#[test]
fn every_newer_function_has_its_own_encoding() {
    for &function in Function::ALL.iter().filter(|function| function.is_newer()) {
        assert_form(Expr::Call(function, vec![TEXT]), Expr::Call(function, vec![TEXT]));
    }
}

#[test]
fn marks_count_toward_the_limits() {
    let is_same = |collation| Expr::binary(Binary::Equal, TEXT, TEXT).collated_by(Some(collation));
    let any = |collation| Expr::any(vec![is_same(collation); 600]);
    assert!(is_pushable(&any(Collation::AsCi)) && !is_pushable(&any(Collation::AsCs)));
}

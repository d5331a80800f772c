//! Programs that no API node would send must not make a worker panic.

use super::{
    joins::{any_shapes, joined},
    *,
};
use crate::{expression::Conversion, group::aggregate::Concat};

fn any_type() -> impl Strategy<Value = SqlType> + Clone {
    let decimal = (0u8..=81, 0u8..=81).prop_map(|(precision, scale)| SqlType::Decimal { precision, scale });
    prop_oneof![4 => prop::sample::select(crate::types::tests::all()), 1 => decimal]
}

fn any_conversion() -> impl Strategy<Value = Conversion> + Clone {
    use Conversion::*;
    (any_type(), any::<i32>(), 0usize..17).prop_map(|(to, number, index)| {
        let typed = [Declare(to), Widen(to), Render(to), ColumnConstant(to), JsonKey(to)];
        let numbered = [HexLiteral { unsigned: number > 0 }, RenderUnpadded(number as u8), OnDay(number)];
        let plain = [
            HexNumber,
            Decode,
            Double,
            Exact,
            DateTime,
            DateTimeOrZero,
            DateConstant,
            JsonScalar,
            JsonString,
        ];
        [&typed[..], &numbered, &plain].concat()[index]
    })
}

/// Any operator or function with operands of any type.
fn any_expr() -> impl Strategy<Value = Expr> {
    use Function::*;
    let functions = vec![
        Abs,
        Ceiling,
        Floor,
        Round,
        Truncate,
        Sign,
        Coalesce,
        IfNull,
        NullIf,
        If,
        Greatest,
        Least,
        Concat,
        ConcatWs,
        Length,
        CharLength,
        Upper,
        Lower,
        Substring,
        Left,
        Right,
        Trim,
        Replace,
        Reverse,
        Hex,
        Unhex,
        Later,
        Between,
        Part,
        DateDiff,
        DateOf,
        LastDay,
        DateFormat,
        UnixTime,
        FromUnixTime,
        Field,
        Earlier,
        SignedPart,
    ];
    let word = prop::sample::select(vec!["year", "month", "second", "microsecond", "dayofyear", "%Y%j%W%r"])
        .prop_map(Datum::from);
    let leaf = prop_oneof![
        3 => (any_datum(), any_type()).prop_map(|(value, of)| Expr::Constant(value, of)),
        1 => word.prop_map(constant),
        1 => (0..TYPES.len(), any_type()).prop_map(|(index, of)| Expr::Column(index, of)),
    ];
    leaf.prop_recursive(3, 40, 3, move |inner| {
        let (boxed, three) = (inner.clone().prop_map(Box::new), [inner.clone(), inner.clone(), inner]);
        let unary = prop::sample::select(vec![Unary::Not, Unary::Negate, Unary::BitNot, Unary::IsTrue]);
        prop_oneof![
            4 => (prop::sample::select(functions.clone()), three.clone()).prop_map(|(function, arguments)| {
                Expr::Call(function, arguments.into_iter().take(function.arguments().1).collect())
            }),
            2 => (prop::sample::select(&BINARY[..]), three.clone()).prop_map(|(operator, [a, b, _])| Expr::binary(operator, a, b)),
            2 => (boxed.clone(), any_conversion()).prop_map(|(inner, conversion)| Expr::Convert(inner, conversion)),
            1 => (boxed.clone(), any_type()).prop_map(|(inner, to)| Expr::Cast(inner, to)),
            1 => (unary, boxed).prop_map(|(operator, inner)| Expr::Unary(operator, inner)),
            1 => (three, 0..4).prop_map(|([a, b, c], form)| match form {
                0 => Expr::Between(Box::new(a), Box::new((b, c))),
                1 => Expr::Case(Some(Box::new(a)), vec![(b, c)], None),
                2 => Expr::Like(Box::new(a), Box::new(b), Some('a')),
                _ => a.sort_key_by(Collation::AiCi),
            }),
        ]
    })
}

fn output(form: usize, a: Expr, b: Expr) -> Output {
    use AggregateKind::*;
    let concat =
        Concat { order: vec![(a.clone(), true)], separator: vec![b','], max_bytes: 5, parts: Vec::new() };
    match [Count, Sum, Avg, Min, BitXor, VarSamp, GroupConcat].get(form) {
        Some(&kind) => {
            let concat = (kind == GroupConcat).then(|| Box::new(concat));
            let aggregate =
                Aggregate { kind, argument: Some(b), distinct: false, collation: Collation::AiCi, concat };
            Output::Groups(Grouping { keys: vec![(a, Fold::Json)], aggregates: vec![aggregate] })
        }
        None if form == 7 => {
            Output::Top { values: vec![a, b], order: vec![SortKey { column: 0, descending: true }], count: 2 }
        }
        None => Output::Rows(vec![a, b]),
    }
}

/// Runs the program if it is accepted. Every reply must decode.
fn run(stored: &Stored, bytes: &[u8]) {
    let Ok(prepared) = Program::decode(bytes).and_then(|program| stored.prepare(program)) else { return };
    for reply in stored.steps(&prepared, Limits { work: 1000, ..UNLIMITED }) {
        assert!(reply.as_ref().err().is_none_or(|error| error.number() != 1815), "{reply:?}");
    }
}

proptest! {
    #[test]
    fn any_expression_round_trips_and_runs(exprs in prop::collection::vec([any_expr(), any_expr()], 10), rows in any_rows()) {
        let stored = Stored::new(&rows);
        for (form, [a, b]) in exprs.into_iter().enumerate() {
            let (program, mut bytes) = (program(output(form, a, b)), Vec::new());
            program.encode(&mut bytes);
            prop_assert_eq!(Program::decode(&bytes).ok(), program.check().is_ok().then_some(program));
            run(&stored, &bytes);
        }
    }

    #[test]
    fn damaged_programs_are_refused_or_run(
        (rows, shapes, filter) in (any_rows(), any_shapes(), any_condition()),
        (form, a, b) in (0usize..9, any_expr(), any_expr()),
        changes in prop::collection::vec((any::<prop::sample::Index>(), prop_oneof![0u8..20, any::<u8>()]), 40),
    ) {
        let (stored, mut valid) = (Stored::new(&rows), Vec::new());
        Program { filter: vec![filter], output: output(form, a, b), ..joined(&shapes, &rows) }.encode(&mut valid);
        for (position, byte) in changes {
            let mut bytes = valid.clone();
            *position.get_mut(&mut bytes) = byte;
            run(&stored, &bytes);
            let _ = Reply::decode(&bytes[position.index(bytes.len())..]);
        }
    }
}

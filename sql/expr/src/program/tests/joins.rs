//! Joins on a worker, compared with nested loops over all rows.

use super::*;

/// The kind; the partners (0: sent rows, 1: by primary key, 2: by index); the key column; operators for `on` and `filter`.
type Shape = (JoinKind, u8, prop::sample::Index, Option<Binary>, Option<Binary>);

pub(super) fn any_shapes() -> impl Strategy<Value = Vec<Shape>> {
    let kind = prop::sample::select(vec![JoinKind::Inner, JoinKind::Left, JoinKind::Semi, JoinKind::Anti]);
    let operator = |share| prop::option::weighted(share, prop::sample::select(&BINARY[11..18]));
    prop::collection::vec(
        (kind, prop_oneof![0u8..3, Just(2)], any::<prop::sample::Index>(), operator(0.7), operator(0.2)),
        0..4,
    )
}

/// A program that returns all columns of these joins.
pub(super) fn joined(shapes: &[Shape], rows: &[Vec<Datum>]) -> Program {
    let (mut joins, mut width, mut multiplies) = (Vec::new(), TYPES.len(), false);
    for &(kind, partners, key, on, filter) in shapes {
        let extends = matches!(kind, JoinKind::Inner | JoinKind::Left);
        let inner = match partners {
            0 => Inner::Rows {
                rows: Batch::from_values(TYPES.len(), rows.len(), rows.concat()),
                keys: vec![column(0)],
            },
            2 if !extends || !std::mem::replace(&mut multiplies, true) => partner_table(Some(IndexId(1))),
            _ => partner_table(None),
        };
        let table = key.index(width / TYPES.len()) * TYPES.len();
        let on = on.map(|operator| Expr::binary(operator, column(table + 2), column(width + 2)));
        width += if extends { TYPES.len() } else { 0 };
        let filter = filter.map(|operator| Expr::binary(operator, column(3), column(width - 3)));
        joins.push(Join {
            kind,
            keys: vec![column(table + 1)],
            inner,
            on: Vec::from_iter(on),
            filter: Vec::from_iter(filter),
        });
    }
    Program { joins, ..program(Output::Rows((0..width).map(column).collect())) }
}

fn nested_loops(join: &Join, row: Vec<Datum>, partners: &[Vec<Datum>]) -> Vec<Vec<Datum>> {
    let context = Context::default();
    let all_hold =
        |conditions: &[Expr], row: &[Datum]| conditions.iter().all(|one| one.holds(row, &context).unwrap());
    let key = join.keys[0].evaluate(&row, &context).unwrap();
    let key_column = usize::from(matches!(join.inner, Inner::Table { index: Some(_), .. }));
    let candidates = partners.iter().filter(|partner| !key.is_null() && partner[key_column] == key);
    let matches: Vec<_> = candidates
        .map(|partner| [&row[..], partner].concat())
        .filter(|row| all_hold(&join.on, row))
        .collect();
    let mut result = match (join.kind, matches.is_empty()) {
        (JoinKind::Left, true) => vec![[row, vec![Datum::Null; TYPES.len()]].concat()],
        (JoinKind::Inner | JoinKind::Left, _) => matches,
        (JoinKind::Semi, false) | (JoinKind::Anti, true) => vec![row],
        _ => Vec::new(),
    };
    result.retain(|row| all_hold(&join.filter, row));
    result
}

#[test]
fn a_step_ends_between_the_partners_of_one_row() {
    let row = |key| [vec![Datum::Int(key), Datum::Int(0)], vec![Datum::Null; 4]].concat();
    let stored = Stored::new(&(0..1000).map(row).collect::<Vec<_>>());
    for (kind, holds) in [(JoinKind::Inner, true), (JoinKind::Anti, false)] {
        let inner = partner_table(Some(IndexId(1)));
        let join =
            Join { kind, keys: vec![column(1)], inner, on: vec![constant(holds.into())], filter: Vec::new() };
        let prepared =
            stored.prepare(Program { joins: vec![join], ..program(Output::Rows(Vec::new())) }).unwrap();
        let mut runner = Runner::new(&prepared, Limits { work: 500, ..UNLIMITED });
        assert!(matches!(runner.push(&stored.row(0), &stored), Ok(Pushed::Paused(_))));
        assert!(runner.work() < 600);
        assert!(runner.resume(&stored.row(0), &[1, 0, 0], &stored).is_err());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn pausing_anywhere_gives_the_rows_of_nested_loops(rows in any_rows(), shapes in any_shapes(), work in 0u64..300) {
        let (program, stored) = (joined(&shapes, &rows), Stored::new(&rows));
        let join = |result: Vec<Vec<Datum>>, join| result.into_iter().flat_map(|row| nested_loops(join, row, &rows)).collect();
        let expected = program.joins.iter().fold(rows.clone(), join);
        for work in [0, work, u64::MAX] {
            prop_assert_eq!(&stored.run(&program, Limits { work, ..UNLIMITED }), &expected);
        }
    }
}

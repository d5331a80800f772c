mod encoded_forms;
mod hostile;
mod joins;
mod writes;

use proptest::prelude::*;
use twofold_proto::{
    catalog::{Column, DeclaredType, Index, Table, schema::Schema},
    ids::{IndexId, TableId},
    row::{RowRef, collation::Collation, encode_row, value::ValueRef},
    wire::Malformed,
};

use super::{
    condition::Condition,
    cost::is_pushable,
    cost::{Linear, Usage},
    expr_codec::BINARY,
    source::stored_form,
    tree::{Inner, Join, KeyFilter, Output, Program},
    *,
};
use crate::{
    aggregate::AggregateKind,
    batch::Batch,
    bloom::BloomFilter,
    expression::{Binary, Context, Function, Unary, evaluate::binary, tree::Expr},
    group::{
        GroupTable,
        aggregate::{Aggregate, Grouping},
    },
    key::{self, Fold},
    sort::SortKey,
    testing::{any_datum, number},
    types::SqlType,
    value::Datum,
};

const TYPES: [SqlType; 6] = [
    SqlType::BIGINT,
    SqlType::BIGINT,
    SqlType::Decimal { precision: 9, scale: 2 },
    SqlType::Date,
    SqlType::Varchar(20),
    SqlType::Decimal { precision: 30, scale: 1 },
];
const TEXTS: &str = "[aA ]{0,2}|[aAä1 %\t]{0,3}";
const UNLIMITED: Limits = Limits { work: u64::MAX, bytes: usize::MAX, rows: usize::MAX };

/// A table with the columns [`TYPES`], a primary key on the first and an index on the second. It is its own partner.
struct Stored {
    schema: Schema,
    /// The value of the indexed column, the key and the body, in key order.
    rows: Vec<(Datum, Vec<u8>, Vec<u8>)>,
}

impl Stored {
    fn new(rows: &[Vec<Datum>]) -> Stored {
        let column = |(index, of): (usize, &SqlType)| Column {
            declared_type: DeclaredType::named(&of.to_string()),
            nullable: index > 0,
            ..Column::new(format!("c{index}"), of.column_type())
        };
        let mut table = Table::new("t", TYPES.iter().enumerate().map(column).collect(), vec![0]);
        table.indexes.push(Index { id: IndexId(1), ..Index::new("i", vec![1]) });
        let schema = Schema::new(table).unwrap();
        let encode = |row: &Vec<Datum>| {
            let stored = |(value, of): (_, SqlType)| {
                stored_form(value, of.column_type(), of).unwrap_or(ValueRef::Null)
            };
            let (key, body) =
                encode_row(&schema, &row.iter().zip(TYPES).map(stored).collect::<Vec<_>>()).unwrap();
            (row[1].clone(), key, body)
        };
        Stored { rows: rows.iter().map(encode).collect(), schema }
    }

    fn row(&self, index: usize) -> RowRef<'_> {
        RowRef::new(&self.schema, 1, &self.rows[index].1, &self.rows[index].2).unwrap()
    }

    fn prepare(&self, program: Program) -> Result<Prepared, Malformed> {
        Prepared::compile(program, &self.schema, |_, _| Some(&self.schema))
    }

    /// The replies of all steps, up to the first error.
    fn steps(&self, prepared: &Prepared, limits: Limits) -> Vec<Result<Reply, crate::error::SqlError>> {
        let (mut replies, mut next, mut paused) = (Vec::new(), 0, None::<Vec<u8>>);
        while next < self.rows.len() {
            let mut runner = Runner::new(prepared, limits);
            while next < self.rows.len() {
                let pushed = match paused.take() {
                    Some(position) => runner.resume(&self.row(next), &position, self),
                    None => runner.push(&self.row(next), self),
                };
                match pushed.unwrap() {
                    Pushed::Done => next += 1,
                    Pushed::Paused(position) => paused = Some(position),
                    Pushed::Failed => next = self.rows.len(),
                }
                if runner.is_full() {
                    break;
                }
            }
            let mut reply = Vec::new();
            runner.finish(0, &mut reply);
            replies.push(Reply::decode(&reply));
        }
        replies
    }

    fn run(&self, program: &Program, limits: Limits) -> Vec<Vec<Datum>> {
        let mut bytes = Vec::new();
        program.encode(&mut bytes);
        let prepared = self.prepare(Program::decode(&bytes).unwrap()).unwrap();
        let rows =
            |reply: Result<Reply, _>| reply.unwrap().rows.rows().map(<[Datum]>::to_vec).collect::<Vec<_>>();
        self.steps(&prepared, limits).into_iter().flat_map(rows).collect()
    }
}

impl Partners for Stored {
    fn find(&self, _: usize, keys: &[ValueRef<'_>]) -> Result<Option<RowRef<'_>>, Malformed> {
        Ok((0..self.rows.len()).map(|index| self.row(index)).find(|row| row.get(0).unwrap() == keys[0]))
    }

    fn scan(
        &self,
        _: usize,
        keys: &[ValueRef<'_>],
        from: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], Option<&RowRef<'_>>) -> bool,
    ) -> Result<(), Malformed> {
        for (index, (indexed, key, _)) in self.rows.iter().enumerate() {
            let is_wanted =
                keys.iter().all(|wanted| wanted.as_integer() == indexed.to_i128()) && Some(&key[..]) >= from;
            if is_wanted && !visit(key, Some(&self.row(index))) {
                break;
            }
        }
        Ok(())
    }
}

fn column(index: usize) -> Expr {
    Expr::Column(index, TYPES[index % TYPES.len()])
}

fn constant(value: Datum) -> Expr {
    let sql_type = crate::expression::datum_type(&value);
    Expr::Constant(value, sql_type)
}

fn all_columns() -> Vec<(u16, SqlType)> {
    (0..).zip(TYPES).collect()
}

fn program(output: Output) -> Program {
    Program {
        columns: all_columns(),
        filter: Vec::new(),
        key_filters: Vec::new(),
        joins: Vec::new(),
        output,
        strict: false,
    }
}

fn partner_table(index: Option<IndexId>) -> Inner {
    Inner::Table { table: TableId(1), schema_version: 1, index, columns: all_columns() }
}

fn any_rows() -> impl Strategy<Value = Vec<Vec<Datum>>> {
    let nullable = |values: BoxedStrategy<Datum>| {
        prop::option::weighted(0.85, values).prop_map(Option::unwrap_or_default)
    };
    let values = vec![
        nullable((0i64..3).prop_map(Datum::Int).boxed()),
        nullable("-?[0-2]\\.[05]0".prop_map(|text| number(&text)).boxed()),
        nullable((-2i32..3).prop_map(Datum::Date).boxed()),
        nullable(TEXTS.prop_map(Datum::Text).boxed()),
        nullable("[1-9][0-9]{0,25}\\.[0-9]".prop_map(|text| number(&text)).boxed()),
    ];
    let numbered = |(index, values): (i64, Vec<Datum>)| [vec![Datum::Int(index)], values].concat();
    prop::collection::vec(values, 1..9).prop_map(move |rows| (0..).zip(rows).map(numbered).collect())
}

/// Mostly of the forms that are compiled into direct tests.
fn any_condition() -> impl Strategy<Value = Expr> {
    let near = |index: usize| {
        let typed = match TYPES[index] {
            SqlType::Date => {
                (-4i64..5).prop_map(|halves| Datum::DateTime(halves * crate::temporal::DAY / 2)).boxed()
            }
            SqlType::Varchar(_) => TEXTS.prop_map(Datum::Text).boxed(),
            _ => "-?[0-2](\\.[05]0?1?)?".prop_map(|text| number(&text)).boxed(),
        };
        prop::collection::vec(prop_oneof![8 => typed, 1 => any_datum()].prop_map(constant), 2..7)
    };
    let operands = (0..TYPES.len()).prop_flat_map(move |index| (Just(column(index)), near(index)));
    let choices = (
        0..7,
        prop::sample::select(&BINARY[11..18]),
        prop::option::of(prop::sample::select(&Collation::ALL[..])),
    );
    let leaf = (operands, choices).prop_map(|((of, items), (form, operator, collation))| {
        let (a, b) = (items[0].clone(), items[1].clone());
        let condition = match form {
            0 => Expr::binary(operator, of, a),
            1 => Expr::binary(operator, a, of),
            2 => Expr::Between(Box::new(of), Box::new((a, b))),
            3 => Expr::binary(Binary::Equal, of, a),
            4 => Expr::Like(Box::new(of), Box::new(a), Some('1')),
            5 => Expr::binary(operator, of, column(items.len() - 2)),
            _ => Expr::In(Box::new(of), Vec::into(items)),
        };
        condition.collated_by(collation)
    });
    let nested = leaf.clone().prop_recursive(2, 6, 3, |inner| {
        let parts = prop::collection::vec(inner.clone(), 0..3);
        prop_oneof![
            parts.clone().prop_map(Expr::All),
            parts.prop_map(Expr::any),
            inner.prop_map(|inner| inner.negated(true))
        ]
    });
    prop_oneof![(leaf, any::<bool>()).prop_map(|(leaf, negated)| leaf.negated(negated)), nested]
}

#[test]
fn days_that_are_out_of_range_keep_their_order() {
    let days = [i32::MIN, -106_751_992, 0, 106_751_992, i32::MAX];
    let row = |(key, day)| {
        vec![Datum::Int(key), Datum::Null, Datum::Null, Datum::Date(day), Datum::Null, Datum::Null]
    };
    let rows: Vec<_> = (0..).zip(days).map(row).collect();
    for (index, day) in days.into_iter().enumerate() {
        let day = || constant(Datum::Date(day));
        let cases = [
            (Expr::binary(Binary::Equal, column(3), day()), &rows[index..=index]),
            (Expr::In(Box::new(column(3)), vec![day()].into()), &rows[index..=index]),
            (Expr::binary(Binary::Less, column(3), day()), &rows[..index]),
            (Expr::binary(Binary::GreaterOrEqual, column(3), day()), &rows[index..]),
        ];
        for (condition, expected) in cases {
            let program =
                Program { filter: vec![condition], ..program(Output::Rows((0..6).map(column).collect())) };
            assert_eq!(Stored::new(&rows).run(&program, UNLIMITED), expected, "{:?}", program.filter);
        }
    }
}

#[test]
fn only_bounded_expressions_are_pushable() {
    let call = |function, arguments: &[Expr]| Expr::Call(function, arguments.to_vec());
    let like = |pattern| Expr::Like(Box::new(column(4)), Box::new(pattern), None);
    let nested = |depth, wrap: &dyn Fn(Expr) -> Expr| (0..depth).fold(column(4), |inner, _| wrap(inner));
    assert!(is_pushable(&like(constant("%a%".into()))));
    assert!(is_pushable(&Expr::In(
        Box::new(column(0)),
        (0..50_000).map(|item| constant(Datum::Int(item))).collect::<Vec<_>>().into()
    )));
    let refused = [
        Expr::Parameter(0),
        Expr::Given(0, SqlType::BIGINT),
        like(column(4)),
        call(Function::Repeat, &[column(4), column(0)]),
        call(Function::SetInsertId, &[column(0)]),
        call(Function::Left, &[column(4)]),
        Expr::Cast(Box::new(column(0)), SqlType::Binary(1 << 30)),
        Expr::Cast(Box::new(column(0)), SqlType::Integer { bytes: 99, unsigned: false }),
        nested(30, &|inner| call(Function::Hex, &[inner])),
        nested(100, &|inner| inner.negated(true)),
    ];
    for expr in refused {
        assert!(!is_pushable(&expr), "{expr}");
        let mut bytes = Vec::new();
        program(Output::Rows(vec![expr])).encode(&mut bytes);
        assert!(Program::decode(&bytes).is_err());
    }
}

#[test]
fn errors_and_warnings_reach_the_reply() {
    let stored = Stored::new(&[[vec![Datum::Int(i64::MAX), Datum::Int(0)], vec![Datum::Null; 4]].concat()]);
    let reply = |operator, right, strict| {
        let output = Output::Rows(vec![Expr::binary(operator, column(0), column(right))]);
        stored.steps(&stored.prepare(Program { strict, ..program(output) }).unwrap(), UNLIMITED).remove(0)
    };
    assert_eq!(reply(Binary::Add, 0, false).unwrap_err().code, crate::error::codes::NUMBER_OUT_OF_RANGE);
    assert_eq!(reply(Binary::Divide, 1, true).unwrap_err().number(), 1365);
    let Reply { rows, warnings, .. } = reply(Binary::Divide, 1, false).unwrap();
    assert_eq!((rows.values(), warnings.count, warnings.kept[0].1.number()), (&[Datum::Null][..], 1, 1365));
}

#[test]
fn a_program_must_fit_the_schema() {
    let stored = Stored::new(&[]);
    let with_column =
        |column| stored.prepare(Program { columns: vec![column], ..program(Output::Rows(Vec::new())) });
    assert!(with_column((4, SqlType::Char(3))).is_ok());
    assert!(with_column((4, SqlType::BIGINT)).is_err() && with_column((6, SqlType::BIGINT)).is_err());
    assert!(program(Output::Rows(vec![column(6)])).check().is_err());
}

#[test]
fn a_step_stops_grouping_keys_that_do_not_repeat() {
    let aggregate = |kind, argument| Aggregate {
        kind,
        argument,
        distinct: false,
        collation: Collation::Binary,
        concat: None,
    };
    let aggregates =
        vec![aggregate(AggregateKind::Count, None), aggregate(AggregateKind::Sum, Some(column(0)))];
    let grouping = Grouping { keys: vec![(column(1), Fold::None)], aggregates };
    for (keys, partials) in [(100, 100), (400, 1000)] {
        let row = |id: i64| {
            [Datum::Int(id), Datum::Int(id % keys)].into_iter().chain(vec![Datum::Null; 4]).collect()
        };
        let rows: Vec<Vec<Datum>> = (0..1000).map(row).collect();
        let (mut merged, mut whole, context) =
            (GroupTable::new(&grouping), GroupTable::new(&grouping), Context::default());
        let found = Stored::new(&rows).run(&program(Output::Groups(grouping.clone())), UNLIMITED);
        assert_eq!(found.len(), partials);
        found.iter().for_each(|partial| merged.merge(partial, &context).unwrap());
        for row in &rows {
            whole.add(row, &context).unwrap();
        }
        assert_eq!(merged.take_final(0..merged.len(), &context), whole.take_final(0..whole.len(), &context));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn compiled_conditions_agree_with_evaluation(expr in any_condition(), mut rows in any_rows(), odd in any_datum()) {
        rows.push(vec![odd; TYPES.len()]);
        let condition = Condition::new(&expr, &|_| Linear::default());
        let (compiled, general) = (Context::default(), Context::default());
        for row in &rows {
            let truth = condition.truth(row, &compiled, &mut Usage::default()).unwrap();
            prop_assert_eq!(truth, expr.evaluate(row, &general).unwrap().truth(), "{:?}", row);
        }
        prop_assert_eq!(compiled.warnings, general.warnings);
    }

    #[test]
    fn tests_of_stored_rows_agree_with_evaluation(expr in any_condition(), rows in any_rows()) {
        let expected: Vec<_> = rows.iter().filter(|row| expr.holds(row, &Context::default()).unwrap()).cloned().collect();
        let program = Program { filter: vec![expr], ..program(Output::Rows((0..6).map(column).collect())) };
        prop_assume!(program.check().is_ok());
        prop_assert_eq!(Stored::new(&rows).run(&program, UNLIMITED), expected);
    }

    #[test]
    fn fast_arithmetic_agrees_with_the_operators(a in any_datum(), b in any_datum(), operator in prop::sample::select(&BINARY[..3])) {
        let (expr, context) = (Expr::binary(operator, column(0), column(1)), Context::default());
        let expected = binary(operator, &a, &b, &context);
        prop_assert_eq!(format!("{:?}", expr.evaluate(&[a, b], &context)), format!("{expected:?}"));
    }
}

proptest! {
    #[test]
    fn filters_select_rows(rows in any_rows(), filter in prop::collection::vec(any_condition(), 0..3), wanted in 0i64..3, direct: bool) {
        let mut bloom = BloomFilter::new(1000);
        bloom.insert(key::hash(&[Datum::Int(wanted)]));
        let is_selected = |row: &&Vec<Datum>| {
            row[1] == Datum::Int(wanted) && filter.iter().all(|condition| condition.holds(row, &Context::default()).unwrap())
        };
        let expected: Vec<Vec<Datum>> = rows.iter().filter(is_selected).cloned().collect();
        let key_filters = vec![KeyFilter { values: vec![if direct { column(1) } else { column(1).collated_by(Some(Collation::AiCi)) }], filter: bloom }];
        let program = Program { filter, key_filters, ..program(Output::Rows((0..6).map(column).collect())) };
        prop_assert_eq!(Stored::new(&rows).run(&program, Limits { rows: 2, ..UNLIMITED }), expected);
    }

    #[test]
    fn top_returns_the_first_rows(mut rows in any_rows(), count in 0u32..5, descending: bool) {
        let order = vec![SortKey { column: 2, descending }, SortKey { column: 0, descending: true }];
        let output = Output::Top { values: (0..6).map(column).collect(), order: order.clone(), count };
        let mut found = Stored::new(&rows).run(&program(output), UNLIMITED);
        for rows in [&mut rows, &mut found] {
            rows.sort_by(|a, b| crate::sort::compare_rows(a, b, &order));
        }
        rows.truncate(count as usize);
        prop_assert_eq!(found, rows);
    }

    #[test]
    fn partial_groups_merge_into_the_whole(rows in any_rows(), work in 0u64..200) {
        let aggregate = |kind, argument| Aggregate { kind, argument, distinct: false, collation: Collation::AiCi, concat: None };
        let product = Expr::binary(Binary::Multiply, column(2), Expr::Unary(Unary::Negate, Box::new(column(5))));
        let aggregates = vec![aggregate(AggregateKind::Count, None), aggregate(AggregateKind::Avg, Some(product)), aggregate(AggregateKind::Max, Some(column(3)))];
        let grouping = Grouping { keys: vec![(column(4), Fold::Text(Collation::AiCi))], aggregates };
        let (mut merged, mut whole, context) = (GroupTable::new(&grouping), GroupTable::new(&grouping), Context::default());
        for partial in Stored::new(&rows).run(&program(Output::Groups(grouping.clone())), Limits { work, ..UNLIMITED }) {
            merged.merge(&partial, &context).unwrap();
        }
        for row in &rows {
            whole.add(row, &context).unwrap();
        }
        prop_assert_eq!(merged.take_final(0..merged.len(), &context), whole.take_final(0..whole.len(), &context));
    }
}

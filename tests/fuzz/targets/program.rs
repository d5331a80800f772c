//! A scan program, a reply, a batch or the expression of a write. A program that is accepted runs on a few rows, in steps that pause at every partner.
#![no_main]

use twofold_expr::{
    aggregate::AggregateKind,
    batch::Batch,
    bloom::BloomFilter,
    codec::{put_batch, read_batch},
    error::codes,
    expression::{Binary, Context, Conversion, Function, tree::Expr},
    group::{
        GroupTable,
        aggregate::{Aggregate, Concat, Grouping},
    },
    key::{self, Fold},
    program::{
        JoinKind, Limits, Partners, Prepared, Pushed, Reply, RowExpressions, Runner,
        tree::{Inner, Join, KeyFilter, Output, Program},
    },
    sort::SortKey,
    types::SqlType,
    value::Datum,
};
use twofold_fuzz::{
    encoded,
    fixture::{SCHEMAS, row},
};
use twofold_proto::{
    catalog::schema::Schema,
    format::ClusterVersion,
    operation::evaluate::Expressions,
    row::{RowRef, collation::Collation, value::ValueRef},
    wire::{Malformed, Reader},
};

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |input: &[u8]| run(input));

fn schema() -> &'static Schema {
    &SCHEMAS[1]
}

/// Keys and bodies in key order. Every row is a partner of every row, whatever the join's keys.
struct Rows(Vec<(Vec<u8>, Vec<u8>)>);

impl Rows {
    fn new() -> Rows {
        Rows((0..4).map(|id| row(schema(), id)).collect())
    }

    fn all(&self) -> impl Iterator<Item = RowRef<'_>> {
        self.0.iter().map(|(key, body)| RowRef::new(schema(), schema().version, key, body).unwrap())
    }
}

impl Partners for Rows {
    fn find(&self, join: usize, _: &[ValueRef<'_>]) -> Result<Option<RowRef<'_>>, Malformed> {
        Ok(self.all().nth(join))
    }

    fn scan(
        &self,
        _: usize,
        _: &[ValueRef<'_>],
        from: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], Option<&RowRef<'_>>) -> bool,
    ) -> Result<(), Malformed> {
        self.all().filter(|row| Some(row.key()) >= from).all(|row| visit(row.key(), Some(&row)));
        Ok(())
    }
}

fn run(input: &[u8]) {
    let _ = Reply::decode(input);
    let expressions = RowExpressions::default();
    for row in Rows::new().all() {
        let _ = expressions.holds(input, &row);
        for column in 0..=schema().columns.len() as u16 {
            expressions.take_cost();
            let _ = expressions.value(input, &row, column);
        }
    }
    if let Ok(batch) = read_batch(&mut Reader::new(input, "batch")) {
        let bytes = encoded(|out| put_batch(&batch, out));
        assert_eq!(read_batch(&mut Reader::new(&bytes, "batch")), Ok(batch));
    }
    let Ok(program) = Program::decode(input) else { return };
    assert_eq!(Program::decode(&encoded(|out| program.encode(out))).as_ref(), Ok(&program));
    let replies = replies(program.clone()).into_iter().filter_map(|reply| {
        Reply::decode(&reply).inspect_err(|error| assert_ne!(error.code, codes::INTERNAL)).ok()
    });
    let replies: Vec<Reply> = replies.collect();
    if let Output::Groups(grouping) = &program.output {
        let (mut groups, context) = (GroupTable::new(grouping), Context::default());
        for partial in replies.iter().flat_map(|reply| reply.rows.rows()) {
            if let Err(error) = groups.merge(partial, &context) {
                assert_ne!(error.code, codes::INTERNAL);
                return;
            }
        }
        let _ = groups.take_final(0..groups.len(), &context);
    }
}

/// The replies of one step for all rows, then of a step for each row and partner.
fn replies(program: Program) -> Vec<Vec<u8>> {
    let Ok(prepared) = Prepared::compile(program, schema(), |_, _| Some(schema())) else { return Vec::new() };
    let (rows, limits) = (Rows::new(), Limits { work: u64::MAX, bytes: 1 << 20, rows: usize::MAX });
    let mut runner = Runner::new(&prepared, limits);
    let _ = rows.all().all(|row| runner.push(&row, &rows).unwrap() == Pushed::Done && !runner.is_full());
    let mut replies = vec![encoded(|out| runner.finish(0, out))];
    for row in rows.all() {
        let mut position: Option<Vec<u8>> = None;
        loop {
            let mut runner = Runner::new(&prepared, Limits { work: 0, ..limits });
            let pushed = match &position {
                Some(position) => runner.resume(&row, position, &rows),
                None => runner.push(&row, &rows),
            };
            replies.push(encoded(|out| runner.finish(1, out)));
            let Pushed::Paused(next) = pushed.unwrap() else { break };
            position = Some(next);
        }
    }
    replies
}

fn seeds() -> Vec<Vec<u8>> {
    let columns: Vec<(u16, SqlType)> = (0..).zip(schema().columns.iter().map(SqlType::of)).collect();
    let column = |index: usize| Expr::Column(index, columns[index % columns.len()].1);
    let text = |text: &str| Expr::Constant(text.into(), SqlType::Varchar(9));
    let number =
        |text| Expr::Constant(Datum::parse_exact(text).unwrap(), SqlType::Decimal { precision: 9, scale: 2 });
    let values = vec![
        Expr::binary(Binary::Divide, column(2), number("1.50")),
        Expr::Call(Function::Part, vec![text("year"), column(6)]),
        Expr::Call(Function::Substring, vec![column(1), column(0)]).sort_key_by(Collation::AsCs),
        Expr::Convert(Box::new(column(3)), Conversion::Exact),
        Expr::Case(None, vec![(column(5), Expr::Cast(Box::new(column(4)), SqlType::Date))], None),
    ];
    let filter = vec![Expr::any(vec![
        Expr::Like(Box::new(column(1)), Box::new(text("%a_")), Some('!')).collated_by(Some(Collation::AiCi)),
        Expr::In(Box::new(column(2)), vec![number("1"), number("2.5")].into()),
        Expr::Between(Box::new(column(0)), Box::new((number("0"), number("9")))),
    ])];
    let mut bloom = BloomFilter::new(4);
    (0..4).for_each(|id| bloom.insert(key::hash(&[Datum::Int(id)])));
    let batch = Batch::from_values(2, 1, vec![Datum::Int(1), "one".into()]);
    let table = |index| Inner::Table {
        table: schema().id,
        schema_version: schema().version,
        index,
        columns: columns.clone(),
    };
    let on = vec![Expr::binary(Binary::Less, column(0), column(columns.len()))];
    let join = |kind, keys, inner| Join { kind, keys, inner, on: on.clone(), filter: Vec::new() };
    let joins = [
        join(JoinKind::Left, vec![column(2)], table(Some(schema().indexes[0].id))),
        join(JoinKind::Semi, vec![column(2)], table(Some(schema().indexes[0].id))),
        join(JoinKind::Left, vec![column(0), column(1)], table(None)),
        join(JoinKind::Anti, vec![column(0)], Inner::Rows { rows: batch.clone(), keys: vec![column(0)] }),
    ];
    let aggregate = |kind| {
        let concat =
            Concat { order: vec![(column(1), true)], separator: vec![b','], max_bytes: 9, parts: Vec::new() };
        let concat = (kind == AggregateKind::GroupConcat).then(|| Box::new(concat));
        Aggregate { kind, argument: Some(column(2)), distinct: false, collation: Collation::AiCi, concat }
    };
    let kinds = ["count", "avg", "min", "bit_xor", "var_samp", "group_concat"];
    let aggregates = kinds.into_iter().filter_map(AggregateKind::from_name).map(aggregate).collect();
    let expressions =
        values.iter().chain(&filter).filter_map(|expr| RowExpressions::encode(expr, ClusterVersion::NEWEST));
    let mut seeds: Vec<Vec<u8>> = expressions.collect();
    let outputs = [
        Output::Rows(values.clone()),
        Output::Top { values, order: vec![SortKey { column: 2, descending: true }], count: 1 },
        Output::Groups(Grouping { keys: vec![(column(1), Fold::Text(Collation::AiCi))], aggregates }),
    ];
    seeds.push(encoded(|out| put_batch(&batch, out)));
    for (output, joins) in outputs.iter().flat_map(|output| [(output, &joins[..0]), (output, &joins[..])]) {
        let program = Program {
            columns: columns.clone(),
            filter: filter.clone(),
            key_filters: vec![KeyFilter { values: vec![column(0)], filter: bloom.clone() }],
            joins: joins.to_vec(),
            output: output.clone(),
            strict: false,
        };
        seeds.push(encoded(|out| program.encode(out)));
        seeds.push(replies(program).swap_remove(0));
    }
    seeds
}

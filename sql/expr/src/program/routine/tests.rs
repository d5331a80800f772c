use std::{sync::Arc, time::Duration};

use twofold_proto::{
    catalog::{
        Column, Table,
        schema::{ColumnType, Schema},
    },
    error::{Error, ErrorCode},
    operation::{
        metadata_lock::{Binding, MetadataRequest},
        result::{ResultCode, ResultHead},
        routine::RoutineResult,
    },
};

use super::*;
use crate::expression::{Binary, Function};

const TEXT: SqlType = SqlType::Text(1 << 20);

fn schemas(id: TableId) -> Option<Arc<Schema>> {
    let table = Table { id, ..Table::new("t", vec![Column::new("k", ColumnType::I64)], vec![0]) };
    Some(Arc::new(Schema::new(table).unwrap()))
}

fn number() -> Expr {
    Expr::Column(1, SqlType::BIGINT)
}

fn increment() -> Instruction {
    let one = Expr::Constant(Datum::Int(1), SqlType::BIGINT);
    Instruction::Assign(vec![(1, Expr::binary(Binary::Add, number(), one))])
}

fn insert() -> RowStatement {
    RowStatement {
        kind: OperationKind::Insert,
        lock: LockMode::None,
        table: TableId(1),
        schema_version: schemas(TableId(1)).unwrap().version,
        key: Vec::new(),
        columns: Vec::new(),
        filter: Vec::new(),
        assignments: vec![(0, number())],
    }
}

/// A procedure with a number and a text, and its call.
fn call(instructions: Vec<Instruction>) -> Call {
    let variables =
        [SqlType::DateTime(0), SqlType::BIGINT, TEXT].map(|sql_type| (sql_type, Collation::Binary));
    let routine =
        Routine { procedures: vec![Procedure { variables: variables.into(), instructions }] }.to_bytes();
    let frame = Frame { procedure: 0, position: 0, values: vec![Datum::Null, Datum::Int(0), "x".into()] };
    Call {
        digest: Routine::digest(&routine),
        routine,
        frame,
        settings: Settings::default(),
        held: Vec::new(),
    }
}

/// Runs it to its end. Every operation succeeds, and takes this long.
fn run(instructions: Vec<Instruction>, each: Duration) -> Outcome {
    let call = Call::decode(&call(instructions).to_bytes()).unwrap();
    let routine = RoutineCache::default().find(&call, &schemas).unwrap();
    let (mut run, mut done) = (Run::new(routine, call, Binding::default(), false).unwrap(), Vec::new());
    ResultHead { changed: true, ..ResultHead::new(ResultCode::Ok) }.encode(&mut done);
    let steps = (0..).take_while(|step| run.advance(&done, each * *step).is_some()).count();
    let result = run.to_result();
    let result = RoutineResult::parse(&result).unwrap();
    assert_eq!(result.changes().count(), steps);
    Outcome::decode(result.outcome).unwrap()
}

#[test]
fn endless_loops_end() {
    let outcome = run(vec![increment(), Instruction::Jump(0)], Duration::ZERO);
    assert!(matches!(outcome.frames[0].values[1], Datum::Int(1000..10_000)), "{outcome:?}");

    let recurse = Instruction::Call { procedure: 0, arguments: Vec::new(), outputs: Vec::new() };
    assert_eq!(run(vec![recurse], Duration::ZERO).frames.len(), 16);

    let inserts = || vec![Instruction::Row(Box::new(insert())), increment(), Instruction::Jump(0)];
    assert_eq!(run(inserts(), Duration::ZERO).tally.inserts, 256);
    assert_eq!(run(inserts(), Duration::from_millis(150)).tally.inserts, 2);
}

#[test]
fn a_growing_string_stays_within_the_cost() {
    let doubled = Expr::Call(Function::Concat, vec![Expr::Column(2, TEXT); 2]);
    let outcome = run(vec![Instruction::Assign(vec![(2, doubled)]), Instruction::Jump(0)], Duration::ZERO);
    let length = outcome.frames[0].values[2].as_bytes().unwrap().len();
    assert!((1 << 10..1 << 19).contains(&length), "{length}");
}

#[test]
fn an_instruction_that_would_warn_changes_nothing() {
    let text = Expr::Column(2, TEXT);
    let outcome = run(vec![increment(), Instruction::Assign(vec![(2, number()), (1, text)])], Duration::ZERO);
    let frame = &outcome.frames[0];
    assert_eq!((frame.position, &frame.values[1..]), (1, &[Datum::Int(1), "x".into()][..]));
}

#[test]
fn a_read_without_a_lock_first_holds_its_table_under_the_profile() {
    let start = || {
        let read = RowStatement {
            kind: OperationKind::Read,
            key: vec![number()],
            assignments: Vec::new(),
            ..insert()
        };
        let call = call(vec![Instruction::Row(Box::new(read))]);
        let routine = RoutineCache::default().find(&call, &schemas).unwrap();
        let mut run =
            Run::new(routine, call, Binding { waits_to_read: true, ..Binding::default() }, false).unwrap();
        let step = run.advance(&[], Duration::ZERO).unwrap();
        assert!(MetadataRequest::is_hold(step.operation) && step.is_trial && !step.binding.holds_table);
        run
    };
    let outcome =
        |run: Run| Outcome::decode(RoutineResult::parse(&run.to_result()).unwrap().outcome).unwrap();

    let mut granted = start();
    let step = granted.advance(&[], Duration::ZERO).unwrap();
    assert_eq!(
        (step.operation.kind, step.binding.holds_table, step.completed),
        (OperationKind::Read, true, 0)
    );
    assert_eq!(outcome(granted).held, [TableId(1)]);

    let mut refused = start();
    refused.fail(&Error::new(ErrorCode::LockWaitTimeout, "a schema change has set a gate"));
    let Outcome { ending, held, frames, .. } = outcome(refused);
    assert!(matches!(ending, Ending::Exit) && held.is_empty() && frames[0].position == 0);
}

#[test]
fn invalid_routines_are_refused() {
    for instruction in [
        Instruction::Assign(vec![(3, number())]),
        Instruction::Assign(vec![(1, Expr::Column(3, SqlType::BIGINT))]),
        Instruction::Assign(vec![(1, Expr::Call(Function::Sleep, vec![number()]))]),
        Instruction::Call { procedure: 1, arguments: Vec::new(), outputs: Vec::new() },
        Instruction::Row(Box::new(RowStatement { schema_version: 9, ..insert() })),
        Instruction::Row(Box::new(RowStatement { kind: OperationKind::Update, ..insert() })),
        Instruction::Row(Box::new(RowStatement { assignments: vec![(1, number())], ..insert() })),
    ] {
        assert!(
            RoutineCache::default().find(&call(vec![instruction.clone()]), &schemas).is_none(),
            "{instruction:?}"
        );
    }
}

#[test]
fn the_cache_keeps_the_newest_routines_by_their_true_digests() {
    let (mut cache, nth) = (RoutineCache::default(), |n| call(vec![Instruction::Jump(n)]));
    assert!(cache.find(&Call { digest: nth(1).digest, ..nth(0) }, &schemas).is_none());
    assert!((0..300).all(|n| cache.find(&nth(n), &schemas).is_some()));
    let mut is_known = |n| cache.find(&Call { routine: Vec::new(), ..nth(n) }, &schemas).is_some();
    assert_eq!([0, 43, 44, 299].map(&mut is_known), [false, false, true, true]);
}

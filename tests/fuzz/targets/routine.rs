//! The call of a routine, or its result. A call that is accepted runs to its end on a table in which every key has a row.
#![no_main]

use std::time::Duration;

use twofold_expr::{
    expression::{Binary, Function, tree::Expr},
    program::routine::{
        Call, Frame, Instruction, Outcome, Procedure, Routine, RoutineCache, RowStatement, Run, Settings,
    },
    types::SqlType,
    value::Datum,
};
use twofold_fuzz::fixture::{SCHEMAS, row};
use twofold_proto::{
    ids::{TableId, Version},
    operation::{
        LockMode, Operation, OperationKind, OperationRef,
        evaluate::{CurrentRow, evaluate},
        metadata_lock::Binding,
        routine::RoutineResult,
    },
    row::{RowRef, collation::Collation},
    time::ClusterTime,
    wire::Reader,
};

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |input: &[u8]| drop(run(input)));

fn result_of(operation: &Operation) -> Vec<u8> {
    let schema = SCHEMAS.iter().find(|schema| schema.id == operation.table).unwrap();
    let (bytes, (_, body), mut result) = (operation.to_bytes(), row(schema, 1), Vec::new());
    let parsed = OperationRef::parse(&mut Reader::new(&bytes, "operation")).unwrap();
    let current = CurrentRow {
        row: RowRef::new(schema, schema.version, &operation.key, &body).unwrap(),
        schema_version: schema.version,
        version: Version::default(),
        expiry: ClusterTime(0),
    };
    let current = Some(&current).filter(|_| operation.kind != OperationKind::Insert);
    _ = evaluate(schema, &parsed, current, ClusterTime(0), &mut Vec::new(), &mut result);
    result
}

/// Returns the result, if the input is a valid call.
fn run(input: &[u8]) -> Option<Vec<u8>> {
    if let Ok(result) = RoutineResult::parse(input) {
        assert!(result.changes().count() <= result.count.into());
        _ = Outcome::decode(result.outcome);
    }
    let mut call = Call::decode(input).ok()?;
    call.digest = Routine::digest(&call.routine);
    let schemas = |id: TableId| SCHEMAS.iter().find(|schema| schema.id == id).cloned();
    let routine = RoutineCache::default().find(&call, &schemas)?;
    let (mut run, mut result) = (Run::new(routine, call, Binding::default(), false).ok()?, Vec::new());
    while let Some(step) = run.advance(&result, Duration::ZERO) {
        result = result_of(step.operation);
    }
    let result = run.to_result();
    Outcome::decode(RoutineResult::parse(&result).unwrap().outcome).unwrap();
    Some(result)
}

fn seeds() -> Vec<Vec<u8>> {
    let types = [
        SqlType::DateTime(0),
        SqlType::BIGINT,
        SqlType::Varchar(9),
        SqlType::Decimal { precision: 9, scale: 2 },
    ];
    let variable = |slot: usize| Expr::Column(slot, types[slot]);
    let (name, amount) = (Expr::Column(4, SqlType::Varchar(20)), Expr::Column(5, SqlType::BIGINT));
    let statement = |kind, assignments| {
        let is_keyed = kind != OperationKind::Insert;
        Instruction::Row(Box::new(RowStatement {
            kind,
            lock: LockMode::Shared,
            table: SCHEMAS[0].id,
            schema_version: SCHEMAS[0].version,
            key: Vec::from_iter(is_keyed.then(|| variable(1))),
            columns: if is_keyed { vec![1, 2] } else { Vec::new() },
            filter: Vec::from_iter(is_keyed.then(|| variable(1))),
            assignments,
        }))
    };
    let procedure =
        |instructions| Procedure { variables: types.map(|of| (of, Collation::AiCi)).into(), instructions };
    let outer = procedure(vec![
        statement(OperationKind::Read, vec![(2, name.clone()), (3, amount.clone())]),
        Instruction::Call {
            procedure: 1,
            arguments: vec![(1, variable(1))],
            outputs: vec![(3, variable(1))],
        },
        statement(OperationKind::Insert, vec![(0, variable(1)), (1, variable(2))]),
        Instruction::Assign(vec![(1, Expr::binary(Binary::Subtract, variable(1), variable(3)))]),
        Instruction::Switch(variable(1), vec![5, 0]),
        Instruction::Exit,
    ]);
    let inner = procedure(vec![
        Instruction::Unless(variable(1), 3),
        statement(
            OperationKind::Update,
            vec![(1, Expr::Call(Function::Concat, vec![name, variable(1)])), (2, amount)],
        ),
        statement(OperationKind::Delete, Vec::new()),
        Instruction::Jump(4),
    ]);
    let routine = Routine { procedures: vec![outer, inner] }.to_bytes();
    let frame = Frame {
        procedure: 0,
        position: 0,
        values: vec![Datum::Null, Datum::Int(1), "a".into(), Datum::Null],
    };
    let call =
        Call { digest: [0; 32], routine, frame, settings: Settings::default(), held: vec![TableId(1)] }
            .to_bytes();
    vec![run(&call).unwrap(), call]
}

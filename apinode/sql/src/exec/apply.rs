//! Subqueries that run once for each row, or once before the statement.

use std::rc::Rc;

use twofold_expr::key::KeyTable;

use super::{
    Demand, Env, Flow, Halt, Opened, Output, Sink, finished, join::several_rows, rows::evaluate_into,
};
use crate::{
    bind::Answer,
    budget::{KeptRows, size},
    expression::{GivenValue, Set},
    plan::tree::{Apply, JoinKind, Plan},
    value::Datum,
};
use twofold_proto::collation::Collation;

/// What a subquery of this kind asks of its plan.
pub(super) fn demand_of(answer: Answer) -> Demand {
    let rows = match answer {
        Answer::Exists => Some(1),
        Answer::Value => Some(2),
        Answer::Set => None,
    };
    Demand { rows, ..Demand::default() }
}

/// Runs a subquery. `collation` is that of a set.
pub(super) async fn answer<'e>(
    plan: &'e Plan,
    kind: Answer,
    collation: Collation,
    env: &mut Env<'e>,
) -> Result<GivenValue, Halt> {
    let (mut found, mut has_row) = (KeptRows::new(env.context.keep()), false);
    let flow = super::open(plan, env, demand_of(kind))
        .await?
        .each(env, async |_, mut batch| {
            for index in 0..batch.len() {
                match (kind, std::mem::replace(&mut has_row, true)) {
                    (Answer::Exists, _) => return Err(Halt::Enough),
                    (Answer::Value, true) => return Err(several_rows().into()),
                    _ => found.push(vec![std::mem::take(&mut batch.row_mut(index)[0])])?,
                }
            }
            Ok(())
        })
        .await;
    finished(flow, true)?;
    Ok(match kind {
        Answer::Exists => GivenValue::Value(has_row.into()),
        Answer::Value => {
            GivenValue::Value(found.rows.pop().and_then(|mut row| row.pop()).unwrap_or_default())
        }
        Answer::Set => GivenValue::Set(Rc::new(Set::new(found, collation)?)),
    })
}

pub(super) fn open<'e>(input: Opened<'e>, apply: &'e Apply) -> Opened<'e> {
    let sorted = input.sorted;
    let applied = Opened::new(async move |env, sink| match apply.kind {
        JoinKind::Inner | JoinKind::Left => lateral(input, apply, env, sink).await,
        _ => per_row(input, apply, env, sink).await,
    });
    applied.sorted(sorted)
}

fn set_arguments(apply: &Apply, values: &[Datum], env: &mut Env<'_>) {
    for ((slot, _), value) in apply.arguments.iter().zip(values) {
        env.context.given[*slot] = GivenValue::Value(value.clone());
    }
}

/// Joins each row with all rows of its subquery.
async fn lateral<'e>(
    input: Opened<'e>,
    apply: &'e Apply,
    env: &mut Env<'e>,
    sink: &mut dyn Sink<'e>,
) -> Flow {
    let width = apply.subquery.columns.len();
    let (mut output, mut arguments) = (Output::new(apply.input.columns.len() + width), Vec::new());
    input
        .each(env, async |env, batch| {
            for row in batch.rows() {
                arguments.clear();
                evaluate_into(
                    apply.arguments.iter().map(|(_, value)| value),
                    row,
                    &env.context,
                    &mut arguments,
                )?;
                set_arguments(apply, &arguments, env);
                let mut has_match = false;
                super::open(&apply.subquery, env, Demand::default())
                    .await?
                    .each(env, async |env, matches| {
                        has_match = true;
                        for other in matches.rows() {
                            if output.push(row.iter().chain(other).cloned()) {
                                output.flush(env, sink).await?;
                            }
                        }
                        Ok(())
                    })
                    .await?;
                if !has_match
                    && apply.kind == JoinKind::Left
                    && output.push(row.iter().cloned().chain(vec![Datum::Null; width]))
                {
                    output.flush(env, sink).await?;
                }
                // Each row is expensive, so a LIMIT should be able to stop after it.
                output.flush(env, sink).await?;
                env.pause().await?;
            }
            Ok(())
        })
        .await
}

/// The kind of answer that a join of this kind needs.
pub(super) fn answer_kind(kind: &JoinKind) -> Answer {
    match kind {
        JoinKind::Scalar { .. } => Answer::Value,
        JoinKind::Inner | JoinKind::Left | JoinKind::Quantified { .. } => Answer::Set,
        JoinKind::Semi | JoinKind::Anti | JoinKind::Mark(_) => Answer::Exists,
    }
}

/// Computes one value for each row. Answers are remembered by their arguments while there is memory to spare.
async fn per_row<'e>(
    input: Opened<'e>,
    apply: &'e Apply,
    env: &mut Env<'e>,
    sink: &mut dyn Sink<'e>,
) -> Flow {
    let comparison =
        if let JoinKind::Quantified { comparison, .. } = &apply.kind { Some(&**comparison) } else { None };
    let exprs =
        apply.arguments.iter().map(|(_, value)| value).chain(comparison.map(|comparison| &comparison.of));
    let (mut known, mut answers, mut memory) =
        (KeyTable::new(exprs.clone().count()), Vec::<Datum>::new(), env.context.keep());
    let is_filter = matches!(apply.kind, JoinKind::Semi | JoinKind::Anti);
    let (mut output, mut arguments) =
        (Output::new(apply.input.columns.len() + usize::from(!is_filter)), Vec::new());
    input
        .each(env, async |env, mut batch| {
            for index in 0..batch.len() {
                arguments.clear();
                evaluate_into(exprs.clone(), batch.row(index), &env.context, &mut arguments)?;
                let remembered = known.find(&arguments).map(|number| answers[number].clone());
                let is_new = remembered.is_none();
                let value = match remembered {
                    Some(value) => value,
                    None => {
                        set_arguments(apply, &arguments, env);
                        let collation = comparison.map(|comparison| comparison.collation).unwrap_or_default();
                        match (
                            answer(&apply.subquery, answer_kind(&apply.kind), collation, env).await?,
                            comparison,
                        ) {
                            (GivenValue::Set(set), Some(comparison)) => {
                                set.compare(&arguments[arguments.len() - 1], comparison, &env.context)?
                            }
                            (GivenValue::Value(value), _) => value,
                            (GivenValue::Set(_), None) => Datum::Null,
                        }
                    }
                };
                if is_new && memory.more_to_spare(size(&arguments) + value.bytes()) {
                    known.insert(&arguments);
                    answers.push(value.clone());
                }
                let is_kept = !is_filter || (value == true.into()) == (apply.kind == JoinKind::Semi);
                let row =
                    batch.row_mut(index).iter_mut().map(std::mem::take).chain((!is_filter).then_some(value));
                if is_kept && output.push(row) || is_new {
                    sink.push(env, output.take()).await?;
                    env.pause().await?;
                }
            }
            output.flush(env, sink).await
        })
        .await
}

//! Subqueries that run once for each row, or once before the statement.

use std::rc::Rc;

use twofold_expr::key::KeyTable;

use super::{
    Demand, Env, Flow, Halt, Opened, Output, Sink, finished, join::several_rows, rows::evaluate_into,
    spill::Spool,
};
use crate::{
    bind::Answer,
    budget::size,
    expression::{GivenValue, Quantified, Set, set::decides},
    plan::tree::{Apply, JoinKind, Plan, Subquery},
    value::Datum,
};

/// What a subquery of this kind asks of its plan.
pub(super) fn demand_of(answer: Answer) -> Demand {
    let rows = match answer {
        Answer::Exists => Some(1),
        Answer::Value => Some(2),
        Answer::Set => None,
    };
    Demand { rows, ..Demand::default() }
}

/// Runs an uncorrelated subquery. If `may_give_up`, returns `None` for a set that has to be joined because it is too large.
pub(super) async fn answer<'e>(
    subquery: &'e Subquery,
    may_give_up: bool,
    env: &mut Env<'e>,
) -> Result<Option<GivenValue>, Halt> {
    if subquery.answer != Answer::Set {
        return Ok(Some(GivenValue::Value(value(&subquery.plan, subquery.answer, env).await?)));
    }
    let collator = env.collators.sets.get(&subquery.slot).copied().unwrap_or(subquery.collation.into());
    let (mut set, mut gave_up) = (Set::with_collator(env.context.keep(), collator), false);
    let flow = super::open(&subquery.plan, env, Demand::default())
        .await?
        .each(env, async |_, mut batch| {
            (0..batch.len()).for_each(|index| set.insert(std::mem::take(&mut batch.row_mut(index)[0])));
            if set.charge_if_spare() {
                return Ok(());
            }
            if !subquery.tests_membership {
                set.reduce();
            }
            gave_up = subquery.tests_membership && may_give_up;
            if gave_up { Err(Halt::Enough) } else { Ok(set.charge()?) }
        })
        .await;
    finished(flow, gave_up)?;
    Ok((!gave_up).then(|| GivenValue::Set(Rc::new(set))))
}

/// Runs a derived table, and keeps its rows for [`Node::Previous`](crate::plan::tree::Node::Previous) with this ID.
pub(super) async fn spool<'e>(plan: &'e Plan, id: usize, env: &mut Env<'e>) -> Flow {
    let input = super::open(plan, env, Demand { visible: true, ..Demand::default() }).await?;
    let mut rows = Spool::new(env);
    if !env.is_dry() {
        input.each(env, async |env, batch| Ok(rows.push(env, batch).await?)).await?;
    }
    env.previous.insert(id, Rc::new(rows));
    Ok(())
}

/// Runs a scalar or an EXISTS subquery.
async fn value<'e>(plan: &'e Plan, kind: Answer, env: &mut Env<'e>) -> Result<Datum, Halt> {
    let mut found = None;
    let flow = super::open(plan, env, demand_of(kind))
        .await?
        .each(env, async |_, mut batch| {
            if kind == Answer::Exists {
                found = Some(true.into());
                return Err(Halt::Enough);
            }
            match found.replace(std::mem::take(&mut batch.row_mut(0)[0])) {
                None if batch.len() == 1 => Ok(()),
                _ => Err(several_rows().into()),
            }
        })
        .await;
    finished(flow, true)?;
    Ok(found.unwrap_or(if kind == Answer::Exists { false.into() } else { Datum::Null }))
}

/// Compares a value with the rows of a subquery, up to the first one that decides ANY or ALL.
async fn quantify<'e>(
    plan: &'e Plan,
    value: &Datum,
    comparison: &Quantified,
    env: &mut Env<'e>,
) -> Result<Datum, Halt> {
    let mut result = Datum::from(comparison.all);
    let flow = super::open(plan, env, Demand::default())
        .await?
        .each(env, async |env, batch| {
            if value.is_null() || batch.values().iter().any(Datum::is_null) {
                result = Datum::Null;
            }
            if value.is_null() {
                return Err(Halt::Enough);
            }
            let others = batch.values().iter().filter(|other| !other.is_null());
            if decides(value, comparison, others, comparison.collation, &env.context)? {
                result = (!comparison.all).into();
                return Err(Halt::Enough);
            }
            Ok(())
        })
        .await;
    finished(flow, true).map(|()| result)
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
                        match (comparison, arguments.last()) {
                            (Some(comparison), Some(operand)) => {
                                quantify(&apply.subquery, operand, comparison, env).await?
                            }
                            _ => value(&apply.subquery, answer_kind(&apply.kind), env).await?,
                        }
                    }
                };
                if is_new && !apply.varies && memory.more_to_spare(size(&arguments) + value.bytes()) {
                    known.insert(&arguments);
                    answers.push(value.clone());
                }
                let is_kept = !is_filter || (value == true.into()) == (apply.kind == JoinKind::Semi);
                let row =
                    batch.row_mut(index).iter_mut().map(std::mem::take).chain((!is_filter).then_some(value));
                if is_kept && output.push(row) || is_new {
                    output.pass(env, sink).await?;
                    env.pause().await?;
                }
            }
            output.flush(env, sink).await
        })
        .await
}

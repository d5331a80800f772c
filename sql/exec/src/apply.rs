//! Subqueries that run once for each row, or once before the statement.

use std::rc::Rc;

use twofold_expr::{
    budget::{Kept, size},
    expression::{GivenValue, Set, set::any_decides, tree::Quantified},
    key::KeyTable,
    value::Datum,
};
use twofold_sql_bind::Answer;
use twofold_sql_plan::operators::{Apply, JoinKind, Node, Plan, Subquery};

use super::{
    Demand, Env, Flow, Halt, Opened, Output, Sink, finished,
    join::several_rows,
    recursive::{KeptFor, kept},
    rows::evaluate_into,
    spill::Spool,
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

    let (mut set, mut gave_up) = (Set::with_collation(env.context.keep(), subquery.collation), false);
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

/// Runs a derived table, and keeps its rows for [`Node::Spooled`](twofold_sql_plan::operators::Node::Spooled) with this slot.
pub(super) async fn spool<'e>(plan: &'e Plan, slot: usize, env: &mut Env<'e>) -> Flow {
    let input = super::open(plan, env, Demand { visible: true, ..Demand::default() }).await?;
    let mut rows = Spool::new(env);
    if !env.is_dry() {
        input.each(env, async |env, batch| Ok(rows.push(env, batch).await?)).await?;
    }
    env.previous.insert(KeptFor::Subquery(slot), Rc::new(rows));
    Ok(())
}

/// The rows of the derived table in this slot. The first reader computes them.
pub(super) fn spooled<'e>(slot: usize) -> Opened<'e> {
    Opened::new(async move |env, sink| {
        if !env.previous.contains_key(&KeptFor::Subquery(slot))
            && let Some(table) = env.subqueries.iter().find(|subquery| subquery.slot == slot)
        {
            spool(&table.plan, slot, env).await?;
        }
        kept(KeptFor::Subquery(slot)).run(env, sink).await
    })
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

/// Compares a value with the rows of a subquery, up to the first one that any_decides ANY or ALL.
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
            if any_decides(value, comparison, others, comparison.collation, &env.context)? {
                result = (!comparison.all).into();
                return Err(Halt::Enough);
            }
            Ok(())
        })
        .await;
    finished(flow, true).map(|()| result)
}

pub(super) async fn open<'e>(
    plan: &'e Plan,
    apply: &'e Apply,
    env: &mut Env<'e>,
    demand: Demand,
) -> Result<Opened<'e>, Halt> {
    // Consecutive subqueries share one operator, because separate ones would each copy the values of all earlier ones. EXPLAIN
    // needs separate ones to count their rows.
    let mut chain = vec![apply];
    while let Node::Apply(earlier) = &chain[chain.len() - 1].input.node
        && !(is_lateral(apply) || is_lateral(earlier) || env.trace.is_some())
    {
        chain.push(earlier);
    }
    chain.reverse();
    let input = super::open(&chain[0].input, env, demand).await?;
    let sorted = input.sorted;
    let applied = Opened::new(async move |env, sink| match is_lateral(apply) {
        true => lateral(input, apply, env, sink).await,
        false => per_row(input, chain, plan.columns.len(), env, sink).await,
    });
    Ok(applied.sorted(sorted))
}

pub(super) fn is_lateral(apply: &Apply) -> bool {
    matches!(apply.kind, JoinKind::Inner | JoinKind::Left)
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

/// A subquery that yields one value for each row. Answers are remembered by their arguments while there is memory to spare.
pub(super) struct PerRow<'e> {
    apply: &'e Apply,
    known: KeyTable,
    answers: Vec<Datum>,
    memory: Kept,
    arguments: Vec<Datum>,
}

impl<'e> PerRow<'e> {
    pub fn new(apply: &'e Apply, env: &Env<'e>) -> PerRow<'e> {
        let known = KeyTable::new(apply.arguments.len() + usize::from(comparison_of(apply).is_some()));
        PerRow { apply, known, answers: Vec::new(), memory: env.context.keep(), arguments: Vec::new() }
    }

    /// Returns the value for a row, and whether the subquery had to run.
    pub async fn value(&mut self, row: &[Datum], env: &mut Env<'e>) -> Result<(Datum, bool), Halt> {
        let PerRow { apply, known, answers, memory, arguments } = self;
        let comparison = comparison_of(apply);
        let exprs = apply.arguments.iter().map(|(_, value)| value).chain(comparison.map(|test| &test.of));
        arguments.clear();
        evaluate_into(exprs, row, &env.context, arguments)?;
        if let Some(number) = known.find(arguments) {
            return Ok((answers[number].clone(), false));
        }
        set_arguments(apply, arguments, env);
        let value = match (comparison, arguments.last()) {
            (Some(comparison), Some(operand)) => quantify(&apply.subquery, operand, comparison, env).await?,
            _ => value(&apply.subquery, answer_kind(&apply.kind), env).await?,
        };
        if !apply.varies && memory.more_to_spare(size(arguments) + value.bytes()) {
            known.insert(arguments);
            answers.push(value.clone());
        }
        env.pause().await?;
        Ok((value, true))
    }
}

fn comparison_of(apply: &Apply) -> Option<&Quantified> {
    if let JoinKind::Quantified { comparison, .. } = &apply.kind { Some(comparison) } else { None }
}

/// Runs these subqueries in order for each row. Each one filters the row or appends a value to it.
async fn per_row<'e>(
    input: Opened<'e>,
    chain: Vec<&'e Apply>,
    width: usize,
    env: &mut Env<'e>,
    sink: &mut dyn Sink<'e>,
) -> Flow {
    let mut chain: Vec<PerRow<'e>> = chain.into_iter().map(|apply| PerRow::new(apply, env)).collect();
    let (mut output, mut row) = (Output::new(width), Vec::with_capacity(width));
    input
        .each(env, async |env, mut batch| {
            for index in 0..batch.len() {
                row.clear();
                row.extend(batch.row_mut(index).iter_mut().map(std::mem::take));
                let (mut is_kept, mut is_expensive) = (true, false);
                for subquery in &mut chain {
                    let (value, has_run) = subquery.value(&row, env).await?;
                    is_expensive |= has_run;
                    match subquery.apply.kind {
                        JoinKind::Semi => is_kept = value == true.into(),
                        JoinKind::Anti => is_kept = value != true.into(),
                        _ => row.push(value),
                    }
                    if !is_kept {
                        break;
                    }
                }
                // A LIMIT should be able to stop after an expensive row.
                if is_kept && output.push(row.drain(..)) || is_expensive {
                    output.flush(env, sink).await?;
                }
            }
            output.flush(env, sink).await
        })
        .await
}

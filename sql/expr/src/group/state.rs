//! The state of one aggregate in all groups.
//!
//! | aggregate | columns of a partial row |
//! |---|---|
//! | COUNT | the count |
//! | SUM, MIN, MAX, BIT_AND, BIT_OR, BIT_XOR | the result so far; NULL without values |
//! | the value of some row | the value, whether there was a row |
//! | AVG | the sum, the count |
//! | variances and standard deviations | the count, the mean, the sum of squared distances from it |
//! | GROUP_CONCAT | an encoded batch of sort keys and values |

use std::{cmp::Ordering, mem::take};

use super::{
    concat::Pieces,
    malformed,
    sum::{Moments, Sum},
};
use crate::{
    aggregate::AggregateKind,
    error::SqlError,
    expression::{
        Binary, Context, Conversion,
        arithmetic::{bitwise, calculate},
        convert::to_float,
        json,
        tree::Expr,
    },
    group::aggregate::Aggregate,
    types::SqlType,
    value::Datum,
};

/// The columns of an aggregate's state in a partial row.
pub(super) fn width(kind: AggregateKind) -> usize {
    use AggregateKind::*;
    match kind {
        Count | Sum | Min | Max | BitAnd | BitOr | BitXor | GroupConcat | Rank => 1,
        Avg | SameRow => 2,
        StdPop | StdSamp | VarPop | VarSamp => 3,
    }
}

/// Indexed by group number.
#[derive(Debug)]
pub(super) enum States {
    Counts(Vec<i64>),
    Sums(Vec<Sum>),
    /// The result so far, for aggregates that need nothing else.
    Values(Vec<Datum>),
    /// The value in the first row that was added or merged.
    Firsts(Vec<Option<Datum>>),
    Moments(Vec<Moments>),
    /// Also the number of values in the results that were taken, which the warning about a cut result reports.
    Pieces(Vec<Pieces>, usize),
}

impl States {
    pub fn new(aggregate: &Aggregate) -> States {
        use AggregateKind::*;
        match aggregate.kind {
            Count => States::Counts(Vec::new()),
            Sum | Avg => States::Sums(Vec::new()),
            Min | Max | BitAnd | BitOr | BitXor | Rank => States::Values(Vec::new()),
            StdPop | StdSamp | VarPop | VarSamp => States::Moments(Vec::new()),
            GroupConcat => States::Pieces(Vec::new(), 0),
            SameRow => States::Firsts(Vec::new()),
        }
    }

    /// The memory of a new group's state.
    pub fn group_bytes(&self) -> usize {
        match self {
            States::Counts(_) => size_of::<i64>(),
            States::Sums(_) => size_of::<Sum>(),
            States::Values(_) | States::Firsts(_) => size_of::<Datum>(),
            States::Moments(_) => size_of::<Moments>(),
            States::Pieces(..) => size_of::<Pieces>(),
        }
    }

    /// Removes all groups.
    pub fn clear(&mut self) {
        match self {
            States::Counts(counts) => counts.clear(),
            States::Sums(sums) => sums.clear(),
            States::Values(values) => values.clear(),
            States::Firsts(values) => values.clear(),
            States::Moments(moments) => moments.clear(),
            States::Pieces(pieces, _) => pieces.clear(),
        }
    }

    /// Appends the state of a new group.
    pub fn push(&mut self) {
        match self {
            States::Counts(counts) => counts.push(0),
            States::Sums(sums) => sums.push(Sum::default()),
            States::Values(values) => values.push(Datum::Null),
            States::Firsts(values) => values.push(None),
            States::Moments(moments) => moments.push(Moments::default()),
            States::Pieces(pieces, _) => pieces.push(Pieces::default()),
        }
    }

    /// Adds an input row to a group, and adjusts `bytes` by the change in memory.
    #[inline(always)]
    pub fn add(
        &mut self,
        aggregate: &Aggregate,
        group: usize,
        row: &[Datum],
        context: &Context<'_>,
        bytes: &mut usize,
    ) -> Result<(), SqlError> {
        let Some(argument) = &aggregate.argument else {
            if let States::Counts(counts) = self {
                counts[group] = counts[group].wrapping_add(1);
            }
            return Ok(());
        };
        if let States::Sums(sums) = self
            && let Some(value) = argument.small_number(row)
            && sums[group].try_add(value.digits.into(), value.scale())
        {
            return Ok(());
        }
        self.add_value(aggregate, argument, group, row, context, bytes)
    }

    #[inline(never)]
    fn add_value(
        &mut self,
        aggregate: &Aggregate,
        argument: &Expr,
        group: usize,
        row: &[Datum],
        context: &Context<'_>,
        bytes: &mut usize,
    ) -> Result<(), SqlError> {
        let mut computed = Datum::Null;
        let value = argument.borrow(row, context, &mut computed)?;
        match self {
            States::Firsts(values) => keep_first(&mut values[group], value, bytes),
            _ if value.is_null() => {}
            States::Counts(counts) => counts[group] = counts[group].wrapping_add(1),
            States::Sums(sums) => sums[group].add(value, 1, context)?,
            States::Values(values) => combine(aggregate, &mut values[group], value, context, bytes)?,
            States::Moments(moments) => moments[group].add(to_float(value, context)?)?,
            States::Pieces(pieces, _) => pieces[group].add(aggregate, value, row, context, bytes)?,
        }
        Ok(())
    }

    /// Merges the aggregate's columns of a partial row into a group.
    pub fn merge(
        &mut self,
        aggregate: &Aggregate,
        group: usize,
        state: &[Datum],
        context: &Context<'_>,
        bytes: &mut usize,
    ) -> Result<(), SqlError> {
        let is_total = |total: &Datum| matches!(total, Datum::Decimal(_) | Datum::Wide(_) | Datum::Double(_));
        match (self, state) {
            (States::Counts(counts), [Datum::Int(count @ 0..)]) => {
                counts[group] = counts[group].checked_add(*count).ok_or_else(malformed)?;
            }
            (States::Sums(_) | States::Values(_), [Datum::Null, ..]) => {}
            (States::Sums(sums), [total]) if is_total(total) => sums[group].add(total, 1, context)?,
            (States::Sums(sums), [total, Datum::Int(count @ 1..)]) if is_total(total) => {
                sums[group].add(total, *count, context)?;
            }
            (States::Firsts(_), [_, Datum::Int(0)]) => {}
            (States::Firsts(values), [value, Datum::Int(1)]) => keep_first(&mut values[group], value, bytes),
            (States::Values(values), [value]) => {
                combine(aggregate, &mut values[group], value, context, bytes)?
            }
            (
                States::Moments(moments),
                &[Datum::Int(count @ 0..), Datum::Double(mean), Datum::Double(squares)],
            ) => {
                moments[group].merge(Moments { count, mean, squares })?;
            }
            (States::Pieces(pieces, _), [Datum::Binary(encoded)]) => {
                pieces[group].merge(aggregate, encoded, bytes)?
            }
            _ => return Err(malformed()),
        }
        Ok(())
    }

    /// Appends the aggregate's columns of a group's partial row.
    pub fn take_partial(&mut self, aggregate: &Aggregate, group: usize, out: &mut Vec<Datum>) {
        match self {
            States::Counts(counts) => out.push(Datum::Int(counts[group])),
            States::Sums(sums) => {
                let (total, count) = take(&mut sums[group]).into_parts();
                out.push(if count > 0 { total } else { Datum::Null });
                if aggregate.kind == AggregateKind::Avg {
                    out.push(Datum::Int(count));
                }
            }
            States::Values(values) => out.push(take(&mut values[group])),
            States::Firsts(values) => {
                let has_row = values[group].is_some();
                out.extend([values[group].take().unwrap_or_default(), has_row.into()]);
            }
            States::Moments(moments) => {
                let Moments { count, mean, squares } = moments[group];
                out.extend([Datum::Int(count), Datum::Double(mean), Datum::Double(squares)]);
            }
            States::Pieces(pieces, _) => out.push(take(&mut pieces[group]).into_partial(aggregate)),
        }
    }

    /// The result of a group.
    pub fn take_final(
        &mut self,
        aggregate: &Aggregate,
        group: usize,
        context: &Context<'_>,
    ) -> Result<Datum, SqlError> {
        use AggregateKind::*;
        let kind = aggregate.kind;
        Ok(match self {
            States::Counts(counts) => Datum::Int(counts[group]),
            States::Sums(sums) => match take(&mut sums[group]).into_parts() {
                (_, ..=0) => Datum::Null,
                (total, count) if kind == Avg => {
                    calculate(Binary::Divide, &total, &Datum::Int(count), context)?
                }
                (total, _) => total,
            },
            States::Firsts(values) => values[group].take().unwrap_or_default(),
            States::Values(values) => match take(&mut values[group]) {
                Datum::Null if matches!(kind, BitAnd | BitOr | BitXor) => {
                    let neutral = if kind == BitAnd { u64::MAX } else { 0 };
                    match aggregate.sql_type(context.parameters) {
                        SqlType::Varbinary(length) => Datum::Binary(vec![neutral as u8; length as usize]),
                        _ => Datum::UInt(neutral),
                    }
                }
                value => value,
            },
            States::Moments(moments) => match moments[group].variance(matches!(kind, StdSamp | VarSamp)) {
                Some(variance) if matches!(kind, StdPop | StdSamp) => Datum::Double(variance.sqrt()),
                variance => variance.map_or(Datum::Null, Datum::Double),
            },
            States::Pieces(pieces, joined) => take(&mut pieces[group]).finish(aggregate, joined, context)?,
        })
    }
}

fn keep_first(first: &mut Option<Datum>, value: &Datum, bytes: &mut usize) {
    if first.is_none() {
        *bytes += first.insert(value.clone()).bytes() - Datum::Null.bytes();
    }
}

/// Combines the result so far with a value that is not NULL.
fn combine(
    aggregate: &Aggregate,
    result: &mut Datum,
    value: &Datum,
    context: &Context<'_>,
    bytes: &mut usize,
) -> Result<(), SqlError> {
    let before = result.bytes();
    let bits = |operator, result: &Datum| match (result, value) {
        (Datum::Null, Datum::Binary(_)) => Ok(value.clone()),
        (Datum::Null, _) => bitwise(Binary::BitOr, &Datum::UInt(0), value, context),
        _ => bitwise(operator, result, value, context),
    };
    match aggregate.kind {
        AggregateKind::BitAnd => *result = bits(Binary::BitAnd, result)?,
        AggregateKind::BitOr => *result = bits(Binary::BitOr, result)?,
        AggregateKind::BitXor => *result = bits(Binary::BitXor, result)?,
        kind => {
            let wanted = if kind == AggregateKind::Min { Ordering::Less } else { Ordering::Greater };
            if !result.is_null() && order(aggregate, value, result) != wanted {
                return Ok(());
            }
            *result = value.clone();
        }
    }
    *bytes = *bytes + result.bytes() - before;
    Ok(())
}

pub(super) fn order(aggregate: &Aggregate, a: &Datum, b: &Datum) -> Ordering {
    match (a, b) {
        _ if let Some(Expr::Convert(_, Conversion::Declare(of @ SqlType::Json))) = aggregate.argument => {
            json::sort_key(a, of).cmp(&json::sort_key(b, of))
        }
        (Datum::Text(a) | Datum::Json(a, _), Datum::Text(b) | Datum::Json(b, _)) => {
            aggregate.collation.compare(a, b)
        }
        _ => a.sort_order(b),
    }
}

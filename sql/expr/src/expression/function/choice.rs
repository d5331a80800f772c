//! Functions that compare their arguments or choose among them.

use super::{Call, Function, Typed};
use crate::{
    error::SqlError,
    expression::{common_type, compare::compare, convert::to_integer},
    types::SqlType,
    value::Datum,
};

/// The common type of the arguments that can be returned.
pub(super) fn result_type(call: &Typed<'_>) -> SqlType {
    let types = match call.function {
        Function::If => &call.types[1..],
        Function::NullIf => &call.types[..1],
        _ => call.types,
    };
    match types.iter().copied().fold(SqlType::Null, common_type) {
        SqlType::Enum(length) => SqlType::Varchar(length),
        other => other,
    }
}

/// Within an expression, `evaluate.rs` computes IF and COALESCE itself, so that it can skip arguments.
pub(super) fn coalesce(call: &Call<'_>) -> Result<Datum, SqlError> {
    Ok(call.values.iter().find(|value| !value.is_null()).cloned().unwrap_or_default())
}

pub(super) fn choose(call: &Call<'_>) -> Result<Datum, SqlError> {
    Ok(call.values[if call.values[0].truth() == Some(true) { 1 } else { 2 }].clone())
}

pub(super) fn null_if(call: &Call<'_>) -> Result<Datum, SqlError> {
    let equal = compare(&call.values[0], &call.values[1], call.context)?.is_some_and(|order| order.is_eq());
    Ok(if equal { Datum::Null } else { call.values[0].clone() })
}

/// Of equal values, GREATEST returns the last and LEAST the first.
pub(super) fn extreme(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (largest, mut best) = (call.function == Function::Greatest, &call.values[0]);
    for value in &call.values[1..] {
        if compare(value, best, call.context)?.is_some_and(|order| order.is_ge() == largest) {
            best = value;
        }
    }
    Ok(best.clone())
}

pub(super) fn enum_position(call: &Call<'_>) -> Result<Datum, SqlError> {
    let place = call.values[1..].iter().position(|other| *other == call.values[0]);
    Ok(Datum::Int(place.map_or(0, |place| place as i64 + 1)))
}

pub(super) fn field(call: &Call<'_>) -> Result<Datum, SqlError> {
    // The position of an ENUM's value is computed with this function.
    if call.values[0].is_invalid_member() {
        return Ok(Datum::Int(0));
    }
    for (index, item) in call.values.iter().enumerate().skip(1) {
        if compare(&call.values[0], item, call.context)?.is_some_and(|order| order.is_eq()) {
            return Ok(Datum::Int(index as i64));
        }
    }
    Ok(Datum::Int(0))
}

pub(super) fn elt(call: &Call<'_>) -> Result<Datum, SqlError> {
    let index = usize::try_from(call.count(0)?).ok().filter(|index| *index > 0);
    let binary = (1..call.values.len()).any(|index| call.is_binary(index));
    Ok(match index.and_then(|index| call.values.get(index)) {
        Some(Datum::Text(text) | Datum::Json(text, _)) if binary => Datum::Binary(text.clone().into_bytes()),
        chosen => chosen.cloned().unwrap_or_default(),
    })
}

pub(super) fn interval(call: &Call<'_>) -> Result<Datum, SqlError> {
    let [value, bounds @ ..] = call.values else { return Ok(Datum::Null) };
    if value.is_null() {
        return Ok(Datum::Int(-1));
    }
    let above = bounds.iter().position(|bound| bound.sort_order(value).is_gt());
    Ok(Datum::Int(above.unwrap_or(bounds.len()) as i64))
}

pub(super) fn set_insert_id(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (value, context) = (&call.values[0], call.context);
    // Failing outside a running statement keeps the binder from folding the call away.
    let assigned =
        context.insert_id.ok_or_else(|| SqlError::not_supported("LAST_INSERT_ID(expr) in this position"))?;
    let id = if value.is_null() { None } else { Some(to_integer(value, context)? as u64) };
    assigned.set(Some(id.unwrap_or(0)));
    Ok(id.map_or(Datum::Null, Datum::UInt))
}

pub(super) fn insert_id(call: &Call<'_>) -> Result<Datum, SqlError> {
    Ok(call.context.assigned_id().map_or_else(|| call.values[0].clone(), Datum::UInt))
}

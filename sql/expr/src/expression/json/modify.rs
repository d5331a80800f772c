//! Functions that change and merge documents.

use std::mem::take;

use super::{
    arguments::Arguments,
    document::{DEPTH_MAX, Json, Member, Meter, name_order, position, too_deep},
    path::{Leg, find_mut},
};
use crate::{
    error::{SqlError, codes},
    expression::{Function, function::Call},
    value::Datum,
};

/// JSON_SET, JSON_INSERT, JSON_REPLACE, JSON_ARRAY_APPEND and JSON_ARRAY_INSERT, which apply their pairs from left to right.
pub(in crate::expression) fn change(call: &Call<'_>) -> Result<Datum, SqlError> {
    let arguments = Arguments::of(call);
    let mut document = arguments.document(0)?;
    for index in (1..call.values.len() - 1).step_by(2) {
        let (legs, value) = (arguments.simple_path(index)?.0, arguments.document(index + 1)?);
        match (call.function, find_mut(&mut document, &legs)) {
            (Function::JsonArrayInsert, _) => insert_element(&mut document, &legs, value)?,
            (Function::JsonArrayAppend, Some(target)) => {
                let mut items = take(target).into_elements();
                items.push(value);
                *target = Json::Array(items);
            }
            (Function::JsonSet | Function::JsonReplace, Some(target)) => *target = value,
            (Function::JsonSet | Function::JsonInsert, None) => add(&mut document, &legs, value),
            _ => {}
        }
        // Checking each step bounds the recursion over the document.
        if document.depth(&arguments.meter)? > DEPTH_MAX + 1 {
            return Err(too_deep());
        }
    }
    document.to_datum()
}

/// Adds a value at a path that does not exist yet, if its parent does.
fn add<'t>(document: &mut Json<'t>, legs: &[Leg<'t>], value: Json<'t>) {
    let [front @ .., last] = legs else { return };
    match (last, find_mut(document, front)) {
        (Leg::Member(name), Some(Json::Object(members))) => {
            if let Err(index) = position(members, name) {
                members.insert(index, (name.clone(), value));
            }
        }
        (Leg::Element(index), Some(parent)) => {
            let mut items = take(parent).into_elements();
            items.insert(index.clamped(items.len()), value);
            *parent = Json::Array(items);
        }
        _ => {}
    }
}

fn insert_element<'t>(document: &mut Json<'t>, legs: &[Leg<'t>], value: Json<'t>) -> Result<(), SqlError> {
    let [front @ .., Leg::Element(index)] = legs else {
        return Err(SqlError::new(
            codes::JSON_NOT_A_CELL,
            "A path expression is not a path to a cell in an array.",
        ));
    };
    if let Some(Json::Array(items)) = find_mut(document, front) {
        items.insert(index.clamped(items.len()), value);
    }
    Ok(())
}

pub(in crate::expression) fn remove(call: &Call<'_>) -> Result<Datum, SqlError> {
    let arguments = Arguments::of(call);
    let mut document = arguments.document(0)?;
    for index in 1..call.values.len() {
        let mut legs = arguments.simple_path(index)?.0;
        if legs.is_empty() {
            return Err(SqlError::new(
                codes::JSON_ROOT_PATH,
                "The path expression '$' is not allowed in this context.",
            ));
        }
        while let Some(last) = legs.pop() {
            let Some(parent) = find_mut(&mut document, &legs) else { break };
            arguments.meter.step(legs.len() + parent.children().size_hint().0 / 16)?;
            match (last, parent) {
                (Leg::Member(name), Json::Object(members)) => {
                    _ = position(members, &name).map(|at| members.remove(at))
                }
                (Leg::Element(index), Json::Array(items)) => {
                    _ = index.within(items.len()).map(|at| items.remove(at))
                }
                // `[0]` of a value that is not an array is the value itself.
                (Leg::Element(index), _) if index.within(1).is_some() => continue,
                _ => {}
            }
            break;
        }
    }
    document.to_datum()
}

/// Merges the members of two objects. `combine` gets the first object's value, if any, and the second's.
fn merge_members<'t>(
    first: Vec<Member<'t>>,
    second: Vec<Member<'t>>,
    meter: &Meter,
    combine: impl Fn(Option<Json<'t>>, Json<'t>) -> Result<Option<Json<'t>>, SqlError>,
) -> Result<Json<'t>, SqlError> {
    meter.step(first.len() + second.len())?;
    let (mut first, mut merged) = (first.into_iter().peekable(), Vec::new());
    for (name, value) in second {
        merged.extend(std::iter::from_fn(|| first.next_if(|(own, _)| name_order(own, &name).is_lt())));
        let old = first.next_if(|(own, _)| *own == name).map(|(_, old)| old);
        merged.extend(combine(old, value)?.map(|value| (name, value)));
    }
    merged.extend(first);
    Ok(Json::Object(merged))
}

fn preserved<'t>(first: Json<'t>, second: Json<'t>, meter: &Meter) -> Result<Json<'t>, SqlError> {
    match (first, second) {
        (Json::Object(first), Json::Object(second)) => {
            merge_members(first, second, meter, |old, new| match old {
                Some(old) => preserved(old, new, meter).map(Some),
                None => Ok(Some(new)),
            })
        }
        (first, second) => {
            let mut items = first.into_elements();
            items.extend(second.into_elements());
            Ok(Json::Array(items))
        }
    }
}

pub(in crate::expression) fn merge_preserve(call: &Call<'_>) -> Result<Datum, SqlError> {
    let arguments = Arguments::of(call);
    let merge = |merged, index| preserved(merged, arguments.document(index)?, &arguments.meter);
    (1..call.values.len()).try_fold(arguments.document(0)?, merge)?.to_datum()
}

/// RFC 7396.
fn patched<'t>(target: Option<Json<'t>>, patch: Json<'t>, meter: &Meter) -> Result<Json<'t>, SqlError> {
    let Json::Object(changes) = patch else { return Ok(patch) };
    let members = if let Some(Json::Object(members)) = target { members } else { Vec::new() };
    merge_members(members, changes, meter, |old, new| match new {
        Json::Null => Ok(None),
        new => patched(old, new, meter).map(Some),
    })
}

/// A NULL argument makes the result unknown, until a patch that is not an object replaces everything.
pub(in crate::expression) fn merge_patch(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (arguments, mut merged) = (Arguments::of(call), None);
    for (index, value) in call.values.iter().enumerate() {
        merged = match arguments.document(index)? {
            _ if value.is_null() => None,
            first if index == 0 => Some(first),
            Json::Object(_) if merged.is_none() => None,
            patch => Some(patched(merged, patch, &arguments.meter)?),
        };
    }
    merged.map_or(Ok(Datum::Null), |merged| merged.to_datum())
}

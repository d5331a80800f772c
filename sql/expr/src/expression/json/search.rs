//! Functions that search a document.

use std::collections::BTreeSet;

use super::{
    arguments::Arguments,
    document::{Json, Meter, write_string},
    path::is_identifier,
};
use crate::{
    error::{SqlError, codes},
    expression::{function::Call, pattern::is_like},
    value::Datum,
};

/// Whether a test that can fail holds for any item.
fn any<T>(
    items: impl IntoIterator<Item = T>,
    test: impl FnMut(T) -> Result<bool, SqlError>,
) -> Result<bool, SqlError> {
    items.into_iter().map(test).find(|result| *result != Ok(false)).unwrap_or(Ok(false))
}

fn all<T>(
    items: impl IntoIterator<Item = T>,
    mut test: impl FnMut(T) -> Result<bool, SqlError>,
) -> Result<bool, SqlError> {
    any(items, |item| test(item).map(|holds| !holds)).map(|fails| !fails)
}

/// Bytes that are equal for equal values.
fn key(value: &Json<'_>, meter: &Meter) -> Result<Vec<u8>, SqlError> {
    let mut key = Vec::new();
    super::put_value(value, &mut key);
    meter.step(1 + key.len() / 8).map(|()| key)
}

/// The keys of `items`, unless comparing each of them with each of `wanted` costs less.
fn keys_of(
    items: &[Json<'_>],
    wanted: &[Json<'_>],
    meter: &Meter,
) -> Result<Option<BTreeSet<Vec<u8>>>, SqlError> {
    const FEW: usize = 16;
    let held = |item| {
        key(item, meter).and_then(|key| meter.hold(key.capacity() + size_of::<Vec<u8>>()).map(|()| key))
    };
    (items.len().min(wanted.len()) > FEW).then(|| items.iter().map(held).collect()).transpose()
}

fn includes(target: &Json<'_>, candidate: &Json<'_>, meter: &Meter) -> Result<bool, SqlError> {
    meter.step(1)?;
    match (target, candidate) {
        (Json::Object(_), Json::Object(wanted)) => all(wanted, |(name, value)| {
            target.member(name).map_or(Ok(false), |own| includes(own, value, meter))
        }),
        (Json::Array(items), _) => {
            let keys = keys_of(items, candidate.elements(), meter)?;
            all(candidate.elements(), |wanted| match &keys {
                Some(keys) if keys.contains(&key(wanted, meter)?) => Ok(true),
                _ => any(items, |item| includes(item, wanted, meter)),
            })
        }
        _ => target.equals(candidate, meter),
    }
}

pub(in crate::expression) fn contains(call: &Call<'_>) -> Result<Datum, SqlError> {
    let arguments = Arguments::of(call);
    let (document, candidate) = (arguments.document(0)?, arguments.document(1)?);
    let Some(target) = arguments.part(&document, 2)? else { return Ok(Datum::Null) };
    includes(target, &candidate, &arguments.meter).map(Datum::from)
}

pub(in crate::expression) fn contains_path(call: &Call<'_>) -> Result<Datum, SqlError> {
    let arguments = Arguments::of(call);
    let (document, paths) = (arguments.document(0)?, 2..call.values.len());
    let exists = |index: usize| Ok(!arguments.path(index)?.find(&document, &arguments.meter)?.is_empty());
    if arguments.wants_all(1)? { all(paths, exists) } else { any(paths, exists) }.map(Datum::from)
}

pub(in crate::expression) fn overlaps(call: &Call<'_>) -> Result<Datum, SqlError> {
    let arguments = Arguments::of(call);
    let (a, b, meter) = (arguments.document(0)?, arguments.document(1)?, &arguments.meter);
    match (&a, &b) {
        (Json::Object(members), Json::Object(_)) => {
            any(members, |(name, value)| b.member(name).map_or(Ok(false), |other| value.equals(other, meter)))
        }
        _ if let Some(keys) = keys_of(b.elements(), a.elements(), meter)? => {
            any(a.elements(), |item| Ok(keys.contains(&key(item, meter)?)))
        }
        _ => any(a.elements(), |item| any(b.elements(), |other| item.equals(other, meter))),
    }
    .map(Datum::from)
}

pub(in crate::expression) fn member_of(call: &Call<'_>) -> Result<Datum, SqlError> {
    if call.values[0].is_null() {
        return Ok(Datum::Null);
    }
    let arguments = Arguments::of(call);
    let (value, array) = (arguments.document(0)?, arguments.document(1)?);
    any(array.elements(), |item| item.equals(&value, &arguments.meter)).map(Datum::from)
}

/// The state of JSON_SEARCH.
struct Walk<'w, 'c> {
    arguments: &'w Arguments<'c>,
    escape: Option<char>,
    wants_all: bool,
    /// The addresses of the values whose strings count.
    roots: BTreeSet<*const Json<'c>>,
    /// The path of the current value.
    path: String,
    found: Vec<Json<'static>>,
}

impl<'c> Walk<'_, 'c> {
    fn visit(&mut self, value: &Json<'c>, is_inside: bool) -> Result<(), SqlError> {
        let (Arguments { call, meter }, length) = (self.arguments, self.path.len());
        let is_inside = is_inside || self.roots.contains(&std::ptr::from_ref(value));
        if let (Json::String(text), true) = (value, is_inside) {
            meter.step((text.len() + 1).saturating_mul(call.bytes(2).len() + 1) / 16)?;
            if is_like(&Datum::from(&**text), &call.values[2], self.escape, call.context)? {
                meter.hold(size_of::<Json<'_>>() + length)?;
                self.found.push(Json::String(self.path.clone().into()));
            }
        }
        for (index, child) in value.children().enumerate() {
            if !self.wants_all && !self.found.is_empty() {
                break;
            }
            match value {
                Json::Object(members) if is_identifier(&members[index].0) => {
                    self.path.extend([".", &members[index].0])
                }
                Json::Object(members) => {
                    self.path.push('.');
                    write_string(&members[index].0, &mut self.path)?;
                }
                _ => self.path += &format!("[{index}]"),
            }
            self.visit(child, is_inside)?;
            self.path.truncate(length);
        }
        Ok(())
    }
}

pub(in crate::expression) fn search(call: &Call<'_>) -> Result<Datum, SqlError> {
    if call.values.iter().enumerate().any(|(index, value)| index != 3 && value.is_null()) {
        return Ok(Datum::Null);
    }
    let escape = match call.values.get(3) {
        None | Some(Datum::Null) => Some('\\'),
        Some(_) if call.text(3).chars().count() <= 1 => call.text(3).chars().next(),
        Some(_) => return Err(SqlError::new(codes::WRONG_ARGUMENTS, "Incorrect arguments to ESCAPE")),
    };
    let arguments = Arguments::of(call);
    let (document, wants_all, mut roots) = (arguments.document(0)?, arguments.wants_all(1)?, BTreeSet::new());
    for index in 4..call.values.len() {
        roots.extend(
            arguments
                .path(index)?
                .find_unwrapped(&document, &arguments.meter)?
                .into_iter()
                .map(std::ptr::from_ref),
        );
    }
    let mut walk =
        Walk { arguments: &arguments, escape, wants_all, roots, path: "$".into(), found: Vec::new() };
    walk.visit(&document, call.values.len() <= 4)?;
    match &walk.found[..] {
        [] => Ok(Datum::Null),
        [only] => only.to_datum(),
        _ => Json::Array(walk.found).to_datum(),
    }
}

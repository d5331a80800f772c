//! JSON path expressions.

use std::{borrow::Cow, collections::BTreeSet, ops::Range};

use super::{
    document::{Json, Meter, position},
    parse::Cursor,
};
use crate::error::{SqlError, codes};

/// An index into an array.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Index {
    FromStart(u32),
    /// `last - n`.
    FromEnd(u32),
}

impl Index {
    /// The position in an array of this length. It can lie before or beyond the array.
    pub fn position(self, length: usize) -> i64 {
        match self {
            Index::FromStart(index) => index.into(),
            Index::FromEnd(back) => length as i64 - 1 - i64::from(back),
        }
    }

    pub fn within(self, length: usize) -> Option<usize> {
        usize::try_from(self.position(length)).ok().filter(|index| *index < length)
    }

    /// Where a new element is inserted.
    pub fn clamped(self, length: usize) -> usize {
        self.position(length).clamp(0, length as i64) as usize
    }
}

/// One step of a path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Leg<'t> {
    /// `.name`
    Member(Cow<'t, str>),
    /// `[n]`
    Element(Index),
    /// `.*`
    Members,
    /// `[*]`
    Elements,
    /// `[m to n]`
    Range(Index, Index),
    /// `**`: a value and all values inside it.
    Descendants,
}

/// A path expression such as `$.a[0]`.
#[derive(Debug)]
pub(super) struct Path<'t>(pub Vec<Leg<'t>>);

/// The legs of a path. No document is deep enough for more to be useful.
const LEGS_MAX: usize = 1024;

/// Whether a member's name needs no quotes in a path.
pub(super) fn is_identifier(name: &str) -> bool {
    let is_part = |character: char| character.is_alphanumeric() || matches!(character, '_' | '$');
    name.chars().all(is_part) && name.starts_with(|first: char| !first.is_numeric())
}

/// Whether a text is a valid path that selects at most one value.
pub fn is_simple_path(text: &str) -> bool {
    Path::parse(text).is_ok_and(|path| !path.has_wildcard())
}

impl<'t> Path<'t> {
    pub fn parse(text: &'t str) -> Result<Path<'t>, SqlError> {
        let mut cursor = Cursor { text, at: 0 };
        legs(&mut cursor).map(Path).ok_or_else(|| {
            let text = format!(
                "Invalid JSON path expression. The error is around character position {}.",
                cursor.at
            );
            SqlError::new(codes::INVALID_JSON_PATH, text)
        })
    }

    /// Whether it can select several values.
    pub fn has_wildcard(&self) -> bool {
        self.0.iter().any(|leg| !matches!(leg, Leg::Member(_) | Leg::Element(_)))
    }

    /// The values that it selects, each once.
    pub fn find<'d, 'j>(&self, document: &'d Json<'j>, meter: &Meter) -> Result<Vec<&'d Json<'j>>, SqlError> {
        self.select(document, true, meter)
    }

    /// Like [`Path::find`], but an index does not treat other values as arrays of one element.
    pub fn find_unwrapped<'d, 'j>(
        &self,
        document: &'d Json<'j>,
        meter: &Meter,
    ) -> Result<Vec<&'d Json<'j>>, SqlError> {
        self.select(document, false, meter)
    }

    fn select<'d, 'j>(
        &self,
        document: &'d Json<'j>,
        wraps: bool,
        meter: &Meter,
    ) -> Result<Vec<&'d Json<'j>>, SqlError> {
        let (mut found, mut may_repeat) = (vec![document], false);
        for leg in &self.0 {
            let mut selection =
                Selection { values: Vec::new(), seen: BTreeSet::new(), may_repeat, wraps, meter };
            may_repeat |= *leg == Leg::Descendants;
            found.into_iter().try_for_each(|value| selection.follow(leg, value))?;
            found = selection.values;
        }
        Ok(found)
    }
}

/// The values that a leg leads to.
struct Selection<'d, 'j, 'm> {
    values: Vec<&'d Json<'j>>,
    /// The addresses of `values`, if the same value can be reached twice.
    seen: BTreeSet<*const Json<'j>>,
    may_repeat: bool,
    wraps: bool,
    meter: &'m Meter,
}

impl<'d, 'j> Selection<'d, 'j, '_> {
    /// Returns whether the value is new.
    fn add(&mut self, value: &'d Json<'j>) -> Result<bool, SqlError> {
        self.meter.step(if self.may_repeat { 8 } else { 1 })?;
        let is_new = !self.may_repeat || self.seen.insert(value);
        self.values.extend(is_new.then_some(value));
        Ok(is_new)
    }

    fn add_all(&mut self, values: impl IntoIterator<Item = &'d Json<'j>>) -> Result<(), SqlError> {
        values.into_iter().try_for_each(|value| self.add(value).map(drop))
    }

    fn follow(&mut self, leg: &Leg<'_>, value: &'d Json<'j>) -> Result<(), SqlError> {
        let elements = if self.wraps || matches!(value, Json::Array(_)) { value.elements() } else { &[] };
        match (leg, value) {
            (Leg::Member(name), _) => self.add_all(value.member(name)),
            (Leg::Element(index), _) => {
                self.add_all(index.within(elements.len()).map(|index| &elements[index]))
            }
            (Leg::Range(first, last), _) => self.add_all(&elements[range(*first, *last, elements.len())]),
            (Leg::Members, Json::Object(_)) | (Leg::Elements, Json::Array(_)) => {
                self.add_all(value.children())
            }
            (Leg::Descendants, _) if self.add(value)? => {
                value.children().try_for_each(|child| self.follow(leg, child))
            }
            _ => Ok(()),
        }
    }
}

fn range(first: Index, last: Index, length: usize) -> Range<usize> {
    let start = first.clamped(length);
    start..(last.position(length) + 1).clamp(start as i64, length as i64) as usize
}

/// The value at a path without wildcards.
pub(super) fn find_mut<'d, 'j>(document: &'d mut Json<'j>, legs: &[Leg<'_>]) -> Option<&'d mut Json<'j>> {
    legs.iter().try_fold(document, |value, leg| match (leg, value) {
        (Leg::Member(name), Json::Object(members)) => {
            position(members, name).ok().map(|index| &mut members[index].1)
        }
        (Leg::Element(index), Json::Array(items)) => index.within(items.len()).map(|index| &mut items[index]),
        (Leg::Element(index), other) => index.within(1).map(|_| other),
        _ => None,
    })
}

fn legs<'t>(cursor: &mut Cursor<'t>) -> Option<Vec<Leg<'t>>> {
    cursor.token("$").then_some(())?;
    let mut legs = Vec::new();
    while cursor.peek().is_some() && legs.len() < LEGS_MAX {
        legs.push(if cursor.token(".") {
            member(cursor)?
        } else if cursor.token("[") {
            element(cursor).filter(|_| cursor.token("]"))?
        } else {
            (cursor.token("**") && matches!(cursor.peek(), Some(b'.' | b'['))).then_some(Leg::Descendants)?
        });
    }
    cursor.peek().is_none().then_some(legs)
}

fn member<'t>(cursor: &mut Cursor<'t>) -> Option<Leg<'t>> {
    if cursor.token("*") {
        return Some(Leg::Members);
    }
    if cursor.token("\"") {
        return cursor.string().ok().map(Leg::Member);
    }
    let name = cursor.rest().split([' ', '\t', '\n', '\r', '.', '[', '*']).next()?;
    cursor.at += name.len();
    is_identifier(name).then(|| Leg::Member(name.into()))
}

fn element<'t>(cursor: &mut Cursor<'t>) -> Option<Leg<'t>> {
    if cursor.token("*") {
        return Some(Leg::Elements);
    }
    let first = index(cursor)?;
    if !cursor.token("to ") {
        return Some(Leg::Element(first));
    }
    match (first, index(cursor)?) {
        (Index::FromStart(first), Index::FromStart(last)) if first > last => None,
        (Index::FromEnd(first), Index::FromEnd(last)) if first < last => None,
        (first, last) => Some(Leg::Range(first, last)),
    }
}

fn index(cursor: &mut Cursor<'_>) -> Option<Index> {
    let number = |cursor: &mut Cursor<'_>| cursor.peek().and_then(|_| cursor.digits().parse().ok());
    match cursor.token("last") {
        true if cursor.token("-") => number(cursor).map(Index::FromEnd),
        true => Some(Index::FromEnd(0)),
        false => number(cursor).map(Index::FromStart),
    }
}

//! A parsed JSON document, and its text.

use std::{
    borrow::Cow,
    cell::{Cell, RefCell},
    cmp::Ordering,
    fmt::Write,
};

use super::typed::{self, NumberType, ScalarType};
use crate::{
    budget::Kept,
    error::{SqlError, codes},
    expression::{Context, string::check_length},
    value::{Datum, double_text},
};

/// Levels of arrays and objects in a document.
pub(super) const DEPTH_MAX: usize = 100;
/// Values that one call may visit. A call cannot be interrupted.
const STEPS_MAX: usize = 1 << 25;

/// A JSON value, which borrows from the text that it was read from.
#[derive(Clone, Debug, Default)]
pub(super) enum Json<'t> {
    #[default]
    Null,
    Bool(bool),
    /// The digits as they were written, so that a DECIMAL loses none.
    Number(Cow<'t, str>, NumberType),
    String(Cow<'t, str>),
    /// A date, time or binary string, by its spelling.
    Typed(Cow<'t, str>, ScalarType),
    Array(Vec<Json<'t>>),
    /// Members with distinct names, in the order of [`name_order`].
    Object(Vec<Member<'t>>),
}

/// How a document is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// The normal form, with the marks of [`typed`].
    Marked,
    /// Each element on its own line.
    Pretty,
}

pub(super) type Member<'t> = (Cow<'t, str>, Json<'t>);

/// MySQL's order of an object's members.
pub(super) fn name_order(a: &str, b: &str) -> Ordering {
    (a.len(), a).cmp(&(b.len(), b))
}

/// The index of a member, or where it would be inserted.
pub(super) fn position(members: &[Member<'_>], name: &str) -> Result<usize, usize> {
    members.binary_search_by(|(own, _)| name_order(own, name))
}

/// A DOUBLE in a document always has a fraction or an exponent.
pub(super) fn double_digits(value: f64) -> String {
    let text = double_text(value);
    if text.contains(['.', 'e']) { text } else { text + ".0" }
}

/// The memory and the work of one call.
pub(super) struct Meter {
    memory: RefCell<Kept>,
    steps: Cell<usize>,
}

impl Meter {
    pub fn new(context: &Context<'_>) -> Meter {
        Meter { memory: context.keep().into(), steps: Cell::new(0) }
    }

    /// For a document that is parsed where there is no statement to charge.
    pub fn unlimited() -> Meter {
        Meter { memory: Kept::default().beyond_limit().into(), steps: Cell::new(0) }
    }

    /// Charges the statement for memory that is held until the call ends.
    pub fn hold(&self, bytes: usize) -> Result<(), SqlError> {
        self.memory.borrow_mut().more(bytes)
    }

    pub fn step(&self, count: usize) -> Result<(), SqlError> {
        self.steps.set(self.steps.get().saturating_add(count));
        if self.steps.get() <= STEPS_MAX {
            return Ok(());
        }
        let text = format!("A JSON function can visit at most {STEPS_MAX} values in one call");
        Err(SqlError::new(codes::OUT_OF_SORT_MEMORY, text))
    }
}

pub(super) fn too_deep() -> SqlError {
    SqlError::new(codes::JSON_TOO_DEEP, "The JSON document exceeds the maximum depth.")
}

impl<'t> Json<'t> {
    /// An object of these members. Of several with the same name, the last counts.
    pub fn object(mut members: Vec<Member<'t>>) -> Json<'t> {
        members.reverse();
        members.sort_by(|a, b| name_order(&a.0, &b.0));
        members.dedup_by(|a, b| a.0 == b.0);
        Json::Object(members)
    }

    pub fn member(&self, name: &str) -> Option<&Json<'t>> {
        let Json::Object(members) = self else { return None };
        position(members, name).ok().map(|index| &members[index].1)
    }

    /// The elements of an array. Any other value counts as an array of itself.
    pub fn elements(&self) -> &[Json<'t>] {
        if let Json::Array(items) = self { items } else { std::slice::from_ref(self) }
    }

    pub fn into_elements(self) -> Vec<Json<'t>> {
        if let Json::Array(items) = self { items } else { vec![self] }
    }

    /// The elements of an array, or the values of an object.
    pub fn children(&self) -> impl Iterator<Item = &Json<'t>> {
        let items = if let Json::Array(items) = self { &items[..] } else { &[] };
        let members = if let Json::Object(members) = self { &members[..] } else { &[] };
        items.iter().chain(members.iter().map(|(_, value)| value))
    }

    /// The levels of values, which is 1 for a scalar or an empty container.
    pub fn depth(&self, meter: &Meter) -> Result<usize, SqlError> {
        meter.step(1)?;
        self.children().try_fold(1, |most, child| Ok(most.max(1 + child.depth(meter)?)))
    }

    /// The SQL value of a scalar; `None` for a container.
    pub fn scalar(&self) -> Option<Datum> {
        match self {
            Json::Null => Some(Datum::Null),
            Json::Bool(value) => Some((*value).into()),
            Json::Number(digits, _) => Some(number(digits)),
            Json::String(text) | Json::Typed(text, _) => Some(Datum::Text(text.to_string())),
            Json::Array(_) | Json::Object(_) => None,
        }
    }

    /// The exact value of a DECIMAL.
    pub fn decimal(&self) -> Option<Datum> {
        let Json::Number(digits, of) = self else { return None };
        Datum::parse_exact(digits).filter(|_| *of == NumberType::Decimal || is_spelled_as_decimal(digits))
    }

    pub fn equals(&self, other: &Json<'_>, meter: &Meter) -> Result<bool, SqlError> {
        meter.step(1)?;
        let is_same = |a: &str, b: &str| meter.step(a.len().min(b.len()) / 64).map(|()| a == b);
        match (self, other) {
            (Json::Null, Json::Null) => return Ok(true),
            (Json::Bool(a), Json::Bool(b)) => return Ok(a == b),
            (Json::Number(a, _), Json::Number(b, _)) => {
                meter.step((a.len() + b.len()) / 8)?;
                if is_long_decimal(a) || is_long_decimal(b) {
                    let [mut own, mut others] = [Vec::new(), Vec::new()];
                    super::put_value(self, &mut own);
                    super::put_value(other, &mut others);
                    return Ok(own == others);
                }
                return Ok(number(a).sort_order(&number(b)).is_eq());
            }
            (Json::String(a), Json::String(b)) => return is_same(a, b),
            // Only a TIMESTAMP and a DATETIME share a spelling, and they are equal.
            (Json::Typed(a, _), Json::Typed(b, _)) => return is_same(a, b),
            (Json::Array(a), Json::Array(b)) if a.len() == b.len() => {}
            (Json::Object(a), Json::Object(b)) if a.len() == b.len() => {
                for (a, b) in a.iter().zip(b) {
                    if !is_same(&a.0, &b.0)? {
                        return Ok(false);
                    }
                }
                meter.step(a.len())?;
            }
            _ => return Ok(false),
        }
        for (a, b) in self.children().zip(other.children()) {
            if !a.equals(b, meter)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The document as a function's result.
    pub fn to_datum(&self) -> Result<Datum, SqlError> {
        let mut text = String::new();
        self.write(&mut text, 0, Layout::Marked).map(|()| typed::datum(text))
    }

    /// Appends the text of a value that is inside `level` containers.
    pub fn write(&self, out: &mut String, level: usize, layout: Layout) -> Result<(), SqlError> {
        let new_line = |out: &mut String, level: usize| {
            if layout == Layout::Pretty {
                out.push('\n');
                out.extend(std::iter::repeat_n("  ", level));
            }
        };
        match self {
            Json::Null => *out += "null",
            Json::Bool(value) => *out += if *value { "true" } else { "false" },
            Json::Number(digits, of) if layout == Layout::Marked => out.extend([of.mark(), digits]),
            Json::Number(digits, _) => *out += digits,
            Json::Typed(text, of) if layout == Layout::Marked => {
                *out += of.mark();
                write_string(text, out)?;
            }
            Json::String(text) | Json::Typed(text, _) => write_string(text, out)?,
            Json::Array(_) | Json::Object(_) if level >= DEPTH_MAX => return Err(too_deep()),
            Json::Array(_) | Json::Object(_) => {
                let members = if let Json::Object(members) = self { Some(members) } else { None };
                out.push(if members.is_some() { '{' } else { '[' });
                for (index, child) in self.children().enumerate() {
                    if index > 0 {
                        *out += if layout == Layout::Pretty { "," } else { ", " };
                    }
                    new_line(out, level + 1);
                    if let Some(members) = members {
                        write_string(&members[index].0, out)?;
                        *out += ": ";
                    }
                    child.write(out, level + 1, layout)?;
                }
                if self.children().next().is_some() {
                    new_line(out, level);
                }
                out.push(if members.is_some() { '}' } else { ']' });
            }
        }
        check_length(out.len())
    }
}

/// Whether a number is a DECIMAL even without a mark, because no integer or DOUBLE is printed like it.
pub(super) fn is_spelled_as_decimal(digits: &str) -> bool {
    !digits.contains(['e', 'E'])
        && matches!(number(digits), Datum::Double(value) if double_digits(value) != digits)
}

/// Whether a number is a DECIMAL that neither an integer nor a DOUBLE would keep.
pub(super) fn is_long_decimal(digits: &str) -> bool {
    const EXACT_DIGITS: usize = f64::DIGITS as usize;
    const DECIMAL_BYTES_MAX: usize = 67;
    (EXACT_DIGITS + 1..=DECIMAL_BYTES_MAX).contains(&digits.len()) && is_spelled_as_decimal(digits)
}

pub(super) fn number(digits: &str) -> Datum {
    let integer = digits.parse().map(Datum::Int).or_else(|_| digits.parse().map(Datum::UInt));
    integer.unwrap_or_else(|_| Datum::Double(digits.parse::<f64>().unwrap_or(0.0).clamp(f64::MIN, f64::MAX)))
}

/// Appends a string with quotes and escapes.
pub(super) fn write_string(text: &str, out: &mut String) -> Result<(), SqlError> {
    out.push('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => out.extend(['\\', character]),
            '\u{8}' => *out += "\\b",
            '\u{c}' => *out += "\\f",
            '\n' => *out += "\\n",
            '\r' => *out += "\\r",
            '\t' => *out += "\\t",
            ..' ' => {
                _ = write!(out, "\\u{:04x}", u32::from(character));
                check_length(out.len())?;
            }
            _ => out.push(character),
        }
    }
    out.push('"');
    check_length(out.len())
}

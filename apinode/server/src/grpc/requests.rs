//! Decodes the operations of a request in place, without prost's strings and maps.
//!
//! Only the encodings that protobuf libraries write are accepted. For anything else, such as an unknown field or a message that is
//! split in two, the caller decodes the whole request with prost. Prost therefore reports every malformed request.

use std::borrow::Cow;

use prost::{
    Message,
    encoding::{DecodeContext, decode_key, decode_varint},
};
use twofold_grpc::v1 as pb;
use twofold_proto::{limits::MESSAGE_BYTES_MAX, operation::OperationKind, row::value::ValueRef};

use crate::service::operation::{Expiry, Field, Operation, Part};

/// Wire types.
const VARINT: u8 = 0;
const FIXED64: u8 = 1;
const DELIMITED: u8 = 2;

/// Each level of nesting takes two bytes, so a condition of this size cannot reach prost's limit of 100 levels. Prost could not
/// enforce that limit here, because it decodes the condition without the messages around it.
const CONDITION_BYTES_MAX: usize = 190;

const RESERVED_OPERATIONS_MAX: usize = 256;

/// A message with a list of operations.
pub(super) trait Request: Message + Default {
    /// The number of that field.
    const OPERATIONS: u8;

    fn operations(&mut self) -> &mut Vec<pb::Operation>;
}

impl Request for pb::ExecuteRequest {
    const OPERATIONS: u8 = 1;

    fn operations(&mut self) -> &mut Vec<pb::Operation> {
        &mut self.operations
    }
}

impl Request for pb::SessionRequest {
    const OPERATIONS: u8 = 6;

    fn operations(&mut self) -> &mut Vec<pb::Operation> {
        &mut self.operations
    }
}

/// Returns the request without its operations, and the operations; `None` if prost has to decode it.
pub(super) fn decode<R: Request>(encoded: &[u8]) -> Option<(R, Vec<Operation<'_>>)> {
    // The codec checks what makes such a request large.
    if encoded.len() > MESSAGE_BYTES_MAX {
        return None;
    }
    let (mut request, mut operations, mut input) = (R::default(), Vec::new(), Input(encoded));
    while let Some((&key, rest)) = input.0.split_first() {
        if key == R::OPERATIONS << 3 | DELIMITED {
            input.0 = rest;
            let message = input.message()?;
            if operations.is_empty() {
                // Operations are large to move, and those of a request tend to have the same size.
                operations.reserve((encoded.len() / (message.0.len() + 1)).min(RESERVED_OPERATIONS_MAX));
            }
            operations.push(Operation::default());
            operation(message, operations.last_mut()?)?;
        } else {
            let (number, wire_type) = decode_key(&mut input.0).ok()?;
            request.merge_field(number, wire_type, &mut input.0, DecodeContext::default()).ok()?;
        }
    }
    request.operations().is_empty().then_some((request, operations))
}

/// The unread fields of a message.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    /// The number and wire type of the next field. The first byte of a longer key gives a number above 15, which no message uses.
    #[inline]
    fn key(&mut self) -> Option<(u8, u8)> {
        self.0.split_off_first().map(|key| (key >> 3, key & 7))
    }

    #[inline]
    fn varint(&mut self) -> Option<u64> {
        decode_varint(&mut self.0).ok()
    }

    #[inline]
    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.varint()?).ok()?;
        let bytes;
        (bytes, self.0) = self.0.split_at_checked(length)?;
        Some(bytes)
    }

    #[inline]
    fn text(&mut self) -> Option<&'a str> {
        str::from_utf8(self.bytes()?).ok()
    }

    #[inline]
    fn message(&mut self) -> Option<Input<'a>> {
        self.bytes().map(Input)
    }
}

fn operation<'a>(mut input: Input<'a>, operation: &mut Operation<'a>) -> Option<()> {
    use OperationKind::{Delete, Insert, Read, Update, Write};
    while let Some(key) = input.key() {
        match key {
            (1, DELIMITED) => operation.table = input.text()?,
            (number @ 2..=6, DELIMITED) if operation.kind.is_none() => {
                let kind = [Read, Insert, Update, Write, Delete][usize::from(number - 2)];
                operation.kind = Some(kind);
                arguments(input.message()?, kind, operation)?;
            }
            _ => return None,
        }
    }
    sort(&mut operation.fields)
}

/// Decodes a `Read`, `Insert`, `Update`, `Write` or `Delete`.
fn arguments<'a>(mut input: Input<'a>, kind: OperationKind, operation: &mut Operation<'a>) -> Option<()> {
    use OperationKind::{Delete, Insert, Read, Update, Write};
    while let Some((number, wire_type)) = input.key() {
        match (kind, number, wire_type) {
            (Read | Update | Delete, 1, DELIMITED) => {
                operation.fields.push(Field { part: Part::Key, name: "", value: value(input.message()?)? });
            }
            (Insert | Write, 1, DELIMITED) => operation.fields.push(entry(input.message()?, Part::Row)?),
            (Update | Write, 2, DELIMITED) => assignments(input.message()?, operation)?,
            (Read, 2, DELIMITED) | (Update | Write, 6, DELIMITED) | (Delete, 3, DELIMITED) => {
                operation.returns_old = true;
                columns(input.message()?, Part::Old, operation)?;
            }
            (Insert, 4, DELIMITED) | (Update | Write, 7, DELIMITED) => {
                operation.returns_new = true;
                columns(input.message()?, Part::New, operation)?;
            }
            (Read, 5, DELIMITED) | (Update | Write, 3, DELIMITED) | (Delete, 2, DELIMITED) => {
                let encoded = input.bytes().filter(|encoded| encoded.len() <= CONDITION_BYTES_MAX)?;
                operation.conditions.to_mut().push(pb::Condition::decode(encoded).ok()?);
            }
            (Read, 3, VARINT) => operation.lock = input.varint()? as i32,
            (Read | Delete, 4, VARINT) | (Update | Write, 8, VARINT) => {
                operation.version = input.varint()? != 0
            }
            (Insert, 2, VARINT) | (Update | Write, 4, VARINT) => {
                operation.expiry = Some(Expiry::At(input.varint()?))
            }
            (Insert, 3, VARINT) | (Update | Write, 5, VARINT) => {
                operation.expiry = Some(Expiry::In(input.varint()?))
            }
            _ => return None,
        }
    }
    Some(())
}

fn assignments<'a>(mut input: Input<'a>, operation: &mut Operation<'a>) -> Option<()> {
    while let Some(key) = input.key() {
        let (number @ 1..=4, DELIMITED) = key else { return None };
        let part = [Part::Set, Part::Add, Part::Append, Part::Prepend][usize::from(number - 1)];
        operation.fields.push(entry(input.message()?, part)?);
    }
    Some(())
}

fn columns<'a>(mut input: Input<'a>, part: Part, operation: &mut Operation<'a>) -> Option<()> {
    while let Some(key) = input.key() {
        let (1, DELIMITED) = key else { return None };
        operation.fields.push(Field { part, name: input.text()?, value: None });
    }
    Some(())
}

/// Decodes an entry of a `map<string, Value>`.
#[inline]
fn entry(mut input: Input<'_>, part: Part) -> Option<Field<'_>> {
    let mut field = Field { part, name: "", value: None };
    while let Some(key) = input.key() {
        match key {
            (1, DELIMITED) => field.name = input.text()?,
            (2, DELIMITED) if field.value.is_none() => field.value = value(input.message()?)?,
            _ => return None,
        }
    }
    Some(field)
}

/// Decodes a `Value`; `Some(None)` if it is unset.
#[inline]
fn value(mut input: Input<'_>) -> Option<Option<ValueRef<'_>>> {
    let Some(key) = input.key() else { return Some(None) };
    let value = match key {
        (1, VARINT) => input.varint().map(|_| ValueRef::Null)?,
        (2, VARINT) => ValueRef::Bool(input.varint()? != 0),
        (3, VARINT) => {
            let zigzag = input.varint()?;
            ValueRef::Int((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))
        }
        (4, VARINT) => ValueRef::UInt(input.varint()?),
        (5, FIXED64) => {
            let bytes;
            (bytes, input.0) = input.0.split_first_chunk()?;
            ValueRef::Float(f64::from_le_bytes(*bytes))
        }
        (6, DELIMITED) => ValueRef::Text(Cow::Borrowed(input.text()?)),
        (7, DELIMITED) => ValueRef::Binary(Cow::Borrowed(input.bytes()?)),
        _ => return None,
    };
    input.0.is_empty().then_some(Some(value))
}

/// Establishes the order of [`Operation::fields`]. Fails if a map has a name twice.
fn sort<'a>(fields: &mut [Field<'a>]) -> Option<()> {
    let precedes = |first: &Field<'_>, second: &Field<'_>| {
        first.part < second.part
            || first.part == second.part && (!first.part.is_map() || first.name < second.name)
    };
    if fields.is_sorted_by(precedes) {
        return Some(());
    }
    fields.sort_by_key(|field: &Field<'a>| (field.part, if field.part.is_map() { field.name } else { "" }));
    fields.is_sorted_by(precedes).then_some(())
}

/// Whether these bytes are decoded in place as an `R`.
fn agrees<R: Request + std::fmt::Debug>(encoded: &[u8]) -> bool {
    let Some(decoded) = decode::<R>(encoded) else { return false };
    let mut request = R::decode(encoded).expect("prost refuses a request that was decoded in place");
    let operations = std::mem::take(request.operations());
    let expected = (request, operations.iter().map(Operation::from).collect::<Vec<_>>());
    // As text, a NaN equals itself.
    assert_eq!(format!("{decoded:?}"), format!("{expected:?}"));
    true
}

/// Returns whether these bytes are decoded in place as an `ExecuteRequest`, and as a `SessionRequest`. Only for the fuzzer and tests.
///
/// # Panics
/// If prost decodes them differently.
pub fn compare_with_prost(encoded: &[u8]) -> [bool; 2] {
    [agrees::<pb::ExecuteRequest>(encoded), agrees::<pb::SessionRequest>(encoded)]
}

#[cfg(test)]
#[path = "requests_tests.rs"]
mod tests;

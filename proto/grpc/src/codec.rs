//! The prost codec, with a check of large requests.
//!
//! A request may be large because of its values. One that is large because of its many fields would take a hundred times its size
//! in memory once decoded.

use std::{collections::BTreeMap, marker::PhantomData, sync::LazyLock};

use prost::{
    DecodeError, Message, Name,
    bytes::Buf,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field},
};
use prost_types::{DescriptorProto, FileDescriptorSet, field_descriptor_proto::Type};
use tonic::{
    Status,
    codec::{Codec, DecodeBuf, Decoder},
};
use tonic_prost::ProstEncoder;
use twofold_proto::limits::{MESSAGE_BYTES_MAX, VALUE_BYTES_MAX};

/// Bytes of a request to an API node.
pub const REQUEST_BYTES_MAX: usize = VALUE_BYTES_MAX + MESSAGE_BYTES_MAX;
/// Values in more deeply nested messages are not recognized. Prost refuses such messages anyway.
const DEPTH_MAX: usize = 100;

/// The message types by their full names, which begin with a dot.
static TYPES: LazyLock<BTreeMap<String, DescriptorProto>> = LazyLock::new(|| {
    let files = FileDescriptorSet::decode(crate::DESCRIPTORS).expect("the build wrote them").file;
    let mut left: Vec<_> =
        files.into_iter().map(|file| (format!(".{}", file.package()), file.message_type)).collect();
    let mut types = BTreeMap::new();
    while let Some((scope, messages)) = left.pop() {
        for mut message in messages {
            let name = format!("{scope}.{}", message.name());
            left.push((name.clone(), std::mem::take(&mut message.nested_type)));
            types.insert(name, message);
        }
    }
    types
});

/// The total length of the strings and byte strings in an encoded message of this type.
fn value_bytes(name: &str, mut encoded: &[u8], depth: usize) -> Result<usize, DecodeError> {
    let Some(message) = TYPES.get(name).filter(|_| depth < DEPTH_MAX) else { return Ok(0) };
    let mut bytes = 0;
    while !encoded.is_empty() {
        let (number, wire_type) = decode_key(&mut encoded)?;
        let mut content = encoded;
        skip_field(wire_type, number, &mut encoded, DecodeContext::default())?;
        let field = message.field.iter().find(|field| field.number() as u32 == number);
        let Some(field) = field.filter(|_| wire_type == WireType::LengthDelimited) else { continue };
        let length = decode_varint(&mut content)? as usize;
        bytes += match field.r#type() {
            Type::String | Type::Bytes => length,
            Type::Message => value_bytes(field.type_name(), &content[..length], depth + 1)?,
            _ => 0,
        };
    }
    Ok(bytes)
}

/// Checks and decodes one message.
///
/// # Errors
/// If it is malformed, or a request with too many fields.
pub fn decode<U: Name + Default>(encoded: prost::bytes::Bytes) -> Result<U, Status> {
    let malformed = |error: DecodeError| Status::internal(error.to_string());
    if encoded.len() > MESSAGE_BYTES_MAX && U::NAME.ends_with("Request") {
        let values = value_bytes(&format!(".{}", U::full_name()), &encoded, 0).map_err(malformed)?;
        if encoded.len() - values > MESSAGE_BYTES_MAX {
            let text =
                format!("the request exceeds {MESSAGE_BYTES_MAX} bytes, not counting text and binary values");
            return Err(Status::out_of_range(text));
        }
    }
    U::decode(encoded).map_err(malformed)
}

/// The codec of the generated clients and servers.
#[derive(Debug)]
pub struct Checked<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for Checked<T, U> {
    fn default() -> Self {
        Checked(PhantomData)
    }
}

impl<T: Message + Send + 'static, U: Name + Default + Send + 'static> Codec for Checked<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = Checked<(), U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::default()
    }

    fn decoder(&mut self) -> Self::Decoder {
        Checked::default()
    }
}

impl<U: Name + Default> Decoder for Checked<(), U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        decode(buffer.copy_to_bytes(buffer.remaining())).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::{SqlRequest, Value, value::Kind};

    #[test]
    fn a_request_can_be_large_only_by_its_values() {
        let value = Value { kind: Some(Kind::BytesValue(vec![0; 2 * MESSAGE_BYTES_MAX].into())) };
        let large = SqlRequest { parameters: vec![value], ..SqlRequest::default() };
        assert!(decode::<SqlRequest>(large.encode_to_vec().into()).is_ok_and(|decoded| decoded == large));

        let value = Value { kind: Some(Kind::IntValue(i64::MAX)) };
        let one = SqlRequest { parameters: vec![value], ..SqlRequest::default() }.encode_to_vec();
        let status = decode::<SqlRequest>(one.repeat(MESSAGE_BYTES_MAX / one.len() + 1).into()).unwrap_err();
        assert_eq!(status.code(), tonic::Code::OutOfRange, "{status}");
    }
}

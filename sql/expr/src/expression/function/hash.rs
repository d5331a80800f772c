//! Checksums, message digests and compression.

use miniz_oxide::{deflate::compress_to_vec_zlib, inflate::decompress_to_vec_zlib_with_limit};
use sha1::Sha1;
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};

use super::{Call, call::hex_digits};
use crate::{
    error::{SqlError, codes},
    expression::string::check_length,
    value::Datum,
};

/// The default level of zlib.
const COMPRESSION_LEVEL: u8 = 6;
const CORRUPTED: &str = "ZLIB: Input data corrupted";

pub(super) fn crc32(call: &Call<'_>) -> Result<Datum, SqlError> {
    Ok(Datum::UInt(crc32fast::hash(&call.bytes(0)).into()))
}

pub(super) fn md5(call: &Call<'_>) -> Result<Datum, SqlError> {
    Ok(Datum::Text(hex_digits(&md5::compute(call.bytes(0)).0)))
}

pub(super) fn sha1(call: &Call<'_>) -> Result<Datum, SqlError> {
    Ok(Datum::Text(hex_digits(&Sha1::digest(call.bytes(0)))))
}

pub(super) fn sha2(call: &Call<'_>) -> Result<Datum, SqlError> {
    let bytes = call.bytes(0);
    Ok(Datum::Text(match call.count(1)? {
        224 => hex_digits(&Sha224::digest(bytes)),
        0 | 256 => hex_digits(&Sha256::digest(bytes)),
        384 => hex_digits(&Sha384::digest(bytes)),
        512 => hex_digits(&Sha512::digest(bytes)),
        _ => {
            let text = "Incorrect parameters in the call to native function 'sha2'";
            return call.null_with(codes::WRONG_PARAMETERS, text);
        }
    }))
}

/// The length of the input in four bytes, and then a zlib stream.
pub(super) fn compress(call: &Call<'_>) -> Result<Datum, SqlError> {
    let bytes = call.bytes(0);
    if bytes.is_empty() {
        return Ok(Datum::Binary(Vec::new()));
    }
    let mut packed = (bytes.len() as u32).to_le_bytes().to_vec();
    packed.extend(compress_to_vec_zlib(&bytes, COMPRESSION_LEVEL));
    // A CHAR column would drop a trailing space.
    packed.extend(packed.ends_with(b" ").then_some(b'.'));
    check_length(packed.len()).map(|()| Datum::Binary(packed))
}

/// The stated length and the stream of a compressed string.
fn unpacked(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (length, stream) = bytes.split_first_chunk().filter(|(_, stream)| !stream.is_empty())?;
    Some((u32::from_le_bytes(*length) as usize & 0x3fff_ffff, stream))
}

pub(super) fn uncompress(call: &Call<'_>) -> Result<Datum, SqlError> {
    let bytes = call.bytes(0);
    let inflate = |(length, stream)| {
        check_length(length).ok()?;
        decompress_to_vec_zlib_with_limit(stream, length).ok()
    };
    match unpacked(&bytes).and_then(inflate) {
        Some(plain) => Ok(Datum::Binary(plain)),
        None if bytes.is_empty() => Ok(Datum::Binary(Vec::new())),
        None => call.null_with(codes::ZLIB_DATA, CORRUPTED),
    }
}

pub(super) fn uncompressed_length(call: &Call<'_>) -> Result<Datum, SqlError> {
    let bytes = call.bytes(0);
    let length = unpacked(&bytes).map(|(length, _)| length as i64);
    if length.is_none() && !bytes.is_empty() {
        call.context.warn(codes::ZLIB_DATA, CORRUPTED)?;
    }
    Ok(Datum::Int(length.unwrap_or(0)))
}

//! AES_ENCRYPT and AES_DECRYPT in MySQL's default mode, `aes-128-ecb` with PKCS #7 padding.

use aes::{
    Aes128,
    cipher::{BlockCipherDecrypt, BlockCipherEncrypt, KeyInit},
};

use super::Call;
use crate::{
    error::{SqlError, codes},
    expression::{Level, string::check_length},
    value::Datum,
};

const BLOCK: usize = 16;

/// A key of any length is folded into 16 bytes by XOR.
fn cipher(call: &Call<'_>) -> Result<Aes128, SqlError> {
    match call.values.len() {
        2 => {}
        3 => {
            let warning = SqlError::new(codes::OPTION_IGNORED, "<IV> option ignored");
            call.context.warnings.borrow_mut().push(Level::Warning, warning);
        }
        _ => return Err(SqlError::not_supported("key derivation in AES functions")),
    }
    let mut key = [0; BLOCK];
    call.bytes(1).iter().enumerate().for_each(|(index, byte)| key[index % BLOCK] ^= byte);
    Ok(Aes128::new(&key.into()))
}

pub(super) fn encrypt(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (cipher, mut bytes) = (cipher(call)?, call.bytes(0).into_owned());
    let padding = BLOCK - bytes.len() % BLOCK;
    check_length(bytes.len() + padding)?;
    bytes.resize(bytes.len() + padding, padding as u8);
    bytes.as_chunks_mut::<BLOCK>().0.iter_mut().for_each(|block| cipher.encrypt_block(block.into()));
    Ok(Datum::Binary(bytes))
}

pub(super) fn decrypt(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (cipher, mut bytes) = (cipher(call)?, call.bytes(0).into_owned());
    let (blocks @ [_, ..], []) = bytes.as_chunks_mut::<BLOCK>() else { return Ok(Datum::Null) };
    blocks.iter_mut().for_each(|block| cipher.decrypt_block(block.into()));
    let padding = bytes[bytes.len() - 1];
    if !(1..=BLOCK).contains(&padding.into()) || !bytes.ends_with(&vec![padding; padding.into()]) {
        return Ok(Datum::Null);
    }
    bytes.truncate(bytes.len() - usize::from(padding));
    Ok(Datum::Binary(bytes))
}

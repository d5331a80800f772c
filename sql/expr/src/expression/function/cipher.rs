//! AES_ENCRYPT and AES_DECRYPT in the modes of `block_encryption_mode`. ECB and CBC have PKCS #7 padding.

use aes::{
    Aes128, Aes192, Aes256,
    cipher::{
        BlockCipherDecrypt, BlockCipherEncrypt, BlockModeDecrypt, BlockModeEncrypt, InnerIvInit, KeyInit,
        StreamCipher, block_padding::Pkcs7, common::InnerInit, consts::U16,
    },
};

use super::{Argument, Call};
use crate::{
    error::{SqlError, codes},
    expression::{
        Level,
        function::{BYTES, Definition, newer},
        string::check_length,
    },
    value::Datum,
};

pub(crate) const ENCRYPT_IN_MODE: Definition =
    newer(&[Argument::Any; 3], BYTES, |call| in_mode(call, Direction::Encrypt)).repeats(1);
pub(crate) const DECRYPT_IN_MODE: Definition =
    newer(&[Argument::Any; 3], BYTES, |call| in_mode(call, Direction::Decrypt)).repeats(1);

const BLOCK: usize = 16;
type Block = [u8; BLOCK];

/// The values of `block_encryption_mode`: three key sizes for each chaining mode. The first is the default.
pub const ENCRYPTION_MODES: &[&str] = &[
    "aes-128-ecb",
    "aes-192-ecb",
    "aes-256-ecb",
    "aes-128-cbc",
    "aes-192-cbc",
    "aes-256-cbc",
    "aes-128-cfb8",
    "aes-192-cfb8",
    "aes-256-cfb8",
    "aes-128-cfb128",
    "aes-192-cfb128",
    "aes-256-cfb128",
    "aes-128-ofb",
    "aes-192-ofb",
    "aes-256-ofb",
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Chaining {
    Ecb,
    Cbc,
    Cfb8,
    Cfb128,
    Ofb,
}

const CHAININGS: [Chaining; 5] =
    [Chaining::Ecb, Chaining::Cbc, Chaining::Cfb8, Chaining::Cfb128, Chaining::Ofb];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Encrypt,
    Decrypt,
}

/// Returns `None` if a ciphertext has invalid padding.
fn transform<C>(
    key: &[u8],
    chaining: Chaining,
    iv: Block,
    direction: Direction,
    mut bytes: Vec<u8>,
) -> Option<Vec<u8>>
where
    C: KeyInit + BlockCipherEncrypt<BlockSize = U16> + BlockCipherDecrypt,
{
    use {Chaining::*, Direction::*};

    // A key of any length is folded into the key size by XOR.
    let mut folded = aes::cipher::Key::<C>::default();
    for part in key.chunks(folded.len()) {
        folded.iter_mut().zip(part).for_each(|(byte, mask)| *byte ^= mask);
    }
    let (cipher, iv) = (C::new(&folded), &iv.into());
    match (chaining, direction) {
        (Ecb, Encrypt) => bytes = ecb::Encryptor::inner_init(cipher).encrypt_padded_vec::<Pkcs7>(&bytes),
        (Ecb, Decrypt) => {
            bytes = ecb::Decryptor::inner_init(cipher).decrypt_padded_vec::<Pkcs7>(&bytes).ok()?
        }
        (Cbc, Encrypt) => {
            bytes = cbc::Encryptor::inner_iv_init(cipher, iv).encrypt_padded_vec::<Pkcs7>(&bytes)
        }
        (Cbc, Decrypt) => {
            bytes = cbc::Decryptor::inner_iv_init(cipher, iv).decrypt_padded_vec::<Pkcs7>(&bytes).ok()?
        }
        (Cfb8, Encrypt) => cfb8::Encryptor::inner_iv_init(cipher, iv).encrypt(&mut bytes),
        (Cfb8, Decrypt) => cfb8::Decryptor::inner_iv_init(cipher, iv).decrypt(&mut bytes),
        (Cfb128, Encrypt) => cfb_mode::Encryptor::inner_iv_init(cipher, iv).encrypt(&mut bytes),
        (Cfb128, Decrypt) => cfb_mode::Decryptor::inner_iv_init(cipher, iv).decrypt(&mut bytes),
        (Ofb, _) => ofb::Ofb::from_core(ofb::OfbCore::inner_iv_init(cipher, iv)).apply_keystream(&mut bytes),
    }
    Some(bytes)
}

fn initialization_vector(call: &Call<'_>, chaining: Chaining) -> Result<Block, SqlError> {
    match (call.values.len(), chaining) {
        (4.., _) => return Err(SqlError::not_supported("key derivation in AES functions")),
        (3, Chaining::Ecb) => {
            let warning = SqlError::new(codes::OPTION_IGNORED, "<IV> option ignored");
            call.context.warnings.borrow_mut().push(Level::Warning, warning);
        }
        (_, Chaining::Ecb) => {}
        (3, _) => {
            let text = || {
                format!(
                    "The initialization vector supplied to {} is too short. Must be at least 16 bytes long",
                    call.name()
                )
            };
            return call
                .bytes(2)
                .first_chunk()
                .copied()
                .ok_or_else(|| SqlError::new(codes::SHORT_IV, text()));
        }
        _ => {
            let text = format!("Incorrect parameter count in the call to native function '{}'", call.name());
            return Err(SqlError::new(codes::WRONG_PARAMETER_COUNT, text));
        }
    }
    Ok(Block::default())
}

fn apply(call: &Call<'_>, mode: usize, direction: Direction) -> Result<Datum, SqlError> {
    let chaining = *CHAININGS.get(mode / 3).ok_or_else(|| call.wrong_arguments())?;
    let (iv, bytes) = (initialization_vector(call, chaining)?, call.bytes(0).into_owned());
    if direction == Direction::Encrypt && matches!(chaining, Chaining::Ecb | Chaining::Cbc) {
        check_length((bytes.len() + 1).next_multiple_of(BLOCK))?;
    }
    let transform = [transform::<Aes128>, transform::<Aes192>, transform::<Aes256>][mode % 3];
    Ok(transform(&call.bytes(1), chaining, iv, direction, bytes).map_or(Datum::Null, Datum::Binary))
}

pub(super) fn encrypt(call: &Call<'_>) -> Result<Datum, SqlError> {
    apply(call, 0, Direction::Encrypt)
}

pub(super) fn decrypt(call: &Call<'_>) -> Result<Datum, SqlError> {
    apply(call, 0, Direction::Decrypt)
}

/// The first argument is a position in [`ENCRYPTION_MODES`].
pub(crate) fn in_mode(call: &Call<'_>, direction: Direction) -> Result<Datum, SqlError> {
    apply(&Call { values: &call.values[1..], ..*call }, call.count(0)? as usize, direction)
}

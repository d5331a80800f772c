//! AES_ENCRYPT and AES_DECRYPT in the modes of `block_encryption_mode`. ECB and CBC have PKCS #7 padding.

use aes::{
    Aes128, Aes192, Aes256,
    cipher::{BlockCipherDecrypt, BlockCipherEncrypt, KeyInit},
};

use super::{Argument, Call};
use crate::{
    error::{SqlError, codes},
    expression::{
        Level,
        named_function::{BYTES, NamedFunction},
        string::check_length,
    },
    value::Datum,
};

/// The functions of a position in [`ENCRYPTION_MODES`] and the arguments of AES_ENCRYPT or AES_DECRYPT.
pub static ENCRYPT_IN_MODE: &NamedFunction =
    &NamedFunction::internal(&["aes_encrypt"], &[Argument::Any; 3], BYTES, |call| {
        in_mode(call, Direction::Encrypt)
    })
    .repeats();
pub static DECRYPT_IN_MODE: &NamedFunction =
    &NamedFunction::internal(&["aes_decrypt"], &[Argument::Any; 3], BYTES, |call| {
        in_mode(call, Direction::Decrypt)
    })
    .repeats();

const BLOCK: usize = 16;
type Block = [u8; BLOCK];

/// The values of `block_encryption_mode`: three key sizes for each chaining mode. The first is the default.
#[doc(hidden)]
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
    /// With this many bytes in a segment.
    Cfb(usize),
    Ofb,
}

const CHAININGS: [Chaining; 5] =
    [Chaining::Ecb, Chaining::Cbc, Chaining::Cfb(1), Chaining::Cfb(BLOCK), Chaining::Ofb];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Encrypt,
    Decrypt,
}

type BlockCipher = Box<dyn Fn(&mut Block, Direction)>;

/// A key of any length is folded into the key size by XOR.
fn block_cipher(mode: usize, key: &[u8]) -> BlockCipher {
    macro_rules! keyed {
        ($cipher:ident, $size:literal) => {{
            let mut folded = [0; $size];
            key.chunks($size).for_each(|part| xor(&mut folded, part));
            let cipher = $cipher::new(&folded.into());
            Box::new(move |block, direction| match direction {
                Direction::Encrypt => cipher.encrypt_block(block.into()),
                Direction::Decrypt => cipher.decrypt_block(block.into()),
            })
        }};
    }
    match mode % 3 {
        0 => keyed!(Aes128, 16),
        1 => keyed!(Aes192, 24),
        _ => keyed!(Aes256, 32),
    }
}

fn xor(target: &mut [u8], mask: &[u8]) {
    target.iter_mut().zip(mask).for_each(|(byte, mask)| *byte ^= mask);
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
    let (cipher, mut state) = (block_cipher(mode, &call.bytes(1)), initialization_vector(call, chaining)?);
    let mut bytes = call.bytes(0).into_owned();
    match (chaining, direction) {
        (Chaining::Ofb, _) => {
            for segment in bytes.chunks_mut(BLOCK) {
                cipher(&mut state, Direction::Encrypt);
                xor(segment, &state);
            }
        }
        (Chaining::Cfb(size), _) => {
            for segment in bytes.chunks_mut(size) {
                let mut mask = state;
                cipher(&mut mask, Direction::Encrypt);
                state.rotate_left(size);
                // The ciphertext is fed back.
                let fed = &mut state[BLOCK - size..][..segment.len()];
                fed.copy_from_slice(segment);
                xor(segment, &mask);
                if direction == Direction::Encrypt {
                    fed.copy_from_slice(segment);
                }
            }
        }
        (_, Direction::Encrypt) => {
            let padding = BLOCK - bytes.len() % BLOCK;
            check_length(bytes.len() + padding)?;
            bytes.resize(bytes.len() + padding, padding as u8);
            for block in bytes.as_chunks_mut::<BLOCK>().0 {
                xor(block, &state);
                cipher(block, direction);
                state = if chaining == Chaining::Cbc { *block } else { state };
            }
        }
        (_, Direction::Decrypt) => {
            let (blocks @ [_, ..], []) = bytes.as_chunks_mut::<BLOCK>() else { return Ok(Datum::Null) };
            for block in blocks {
                let next = if chaining == Chaining::Cbc { *block } else { state };
                cipher(block, direction);
                xor(block, &std::mem::replace(&mut state, next));
            }
            let padding = bytes[bytes.len() - 1];
            if !(1..=BLOCK).contains(&padding.into()) || !bytes.ends_with(&vec![padding; padding.into()]) {
                return Ok(Datum::Null);
            }
            bytes.truncate(bytes.len() - usize::from(padding));
        }
    }
    Ok(Datum::Binary(bytes))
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

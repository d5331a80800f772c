//! A key file, and an encrypted file. Whatever a key file can encrypt and has a private key for must decrypt again.
#![no_main]

use std::sync::LazyLock;

use twofold_encryption::{Keys, generate};

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |input: &[u8]| run(input));

static KEYS: LazyLock<Keys> = LazyLock::new(|| Keys::parse(&generate().0).unwrap());

fn run(input: &[u8]) {
    _ = KEYS.decrypt(input.to_vec());
    if let Ok(keys) = Keys::parse(&String::from_utf8_lossy(input))
        && let Ok(stored) = keys.encrypt(input.to_vec())
        && keys.can_decrypt()
    {
        assert_eq!(keys.decrypt(stored).unwrap(), input);
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let (private, public) = generate();
    vec![private.into(), public.into(), KEYS.encrypt(b"rows".to_vec()).unwrap()]
}

//! Encrypts backups and the credentials of replication links in the [age](https://age-encryption.org/v1) format.

use std::{
    fmt,
    fs::File,
    io::{self, Read, Write},
    path::Path,
};

use age::{DecryptError, Decryptor, Encryptor, Identity, Recipient, pq, secrecy::ExposeSecret, x25519};

/// How every encrypted file begins.
const MAGIC: &[u8] = b"age-encryption.org/";
const FILE_BYTES_MAX: usize = 256 << 10;
/// Each key adds up to 2 KiB to every file.
const KEYS_MAX: usize = 32;

/// The keys of a key file. Data is encrypted to all of them, and any private one decrypts it.
#[derive(Default)]
pub struct Keys {
    private: Vec<Box<dyn Identity + Send + Sync>>,
    public: Vec<Box<dyn Recipient + Send + Sync>>,
}

/// Why data cannot be decrypted. Each is displayed as a predicate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unreadable {
    /// There is no private key.
    NoKey,
    /// None of the private keys fits.
    WrongKey,
    /// The data has been changed or cut.
    Damaged,
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Unreadable::NoKey => "is encrypted: specify --key-file with its private key",
            Unreadable::WrongKey => {
                "is encrypted with a key that is not in the key file, or has a damaged header"
            }
            Unreadable::Damaged => "is damaged: it cannot be decrypted",
        })
    }
}

/// The text of a new key file, as `age-keygen -pq` writes it, and its public key.
pub fn generate() -> (String, String) {
    let private = pq::Identity::generate();
    let public = private.to_public().to_string();
    (format!("# public key: {public}\n{}\n", private.to_string().expose_secret()), public)
}

impl Keys {
    /// Reads a key file. Without one there are no keys, and nothing is encrypted.
    ///
    /// # Errors
    /// A sentence that names the file and what is wrong with it. It never quotes a line, which may be a secret.
    pub fn read(path: Option<&Path>) -> Result<Keys, String> {
        let Some(path) = path else { return Ok(Keys::default()) };
        let text = File::open(path).and_then(|file| io::read_to_string(file.take(FILE_BYTES_MAX as u64 + 1)));
        let keys = text.map_err(|error| error.to_string()).and_then(|text| Keys::parse(&text));
        keys.map_err(|problem| format!("--key-file {}: {problem}", path.display()))
    }

    /// Reads private and public keys, one per line. Lines that begin with `#` are comments.
    ///
    /// # Errors
    /// If there is no key, or a line is none.
    #[expect(deprecated, reason = "age before release 1.3 has only X25519 keys")]
    pub fn parse(text: &str) -> Result<Keys, String> {
        if text.len() > FILE_BYTES_MAX {
            return Err(format!("the file exceeds {FILE_BYTES_MAX} bytes"));
        }
        let mut keys = Keys::default();
        let lines = (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim));
        for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
            if let Ok(key) = line.parse::<x25519::Identity>() {
                keys.public.push(Box::new(key.to_public()));
                keys.private.push(Box::new(key));
            } else if let Ok(key) = line.parse::<pq::Identity>() {
                keys.public.push(Box::new(key.to_public()));
                keys.private.push(Box::new(key));
            } else if let Ok(key) = line.parse::<x25519::Recipient>() {
                keys.public.push(Box::new(key));
            } else if let Ok(key) = line.parse::<pq::Recipient>() {
                keys.public.push(Box::new(key));
            } else {
                return Err(format!(
                    "line {number} is not an age key (AGE-SECRET-KEY-… or age1…); `twofold keygen` creates one"
                ));
            }
        }
        match keys.public.len() {
            1..=KEYS_MAX => Ok(keys),
            _ => Err(format!("the file must have 1 to {KEYS_MAX} keys; `twofold keygen` creates one")),
        }
    }

    /// Whether data is left as it is.
    pub fn is_empty(&self) -> bool {
        self.public.is_empty()
    }

    /// Whether there is a private key.
    pub fn can_decrypt(&self) -> bool {
        !self.private.is_empty()
    }

    /// Encrypts `plain`, or returns it if there are no keys.
    ///
    /// # Errors
    /// If a public key is unusable, or only some are post-quantum.
    pub fn encrypt(&self, plain: Vec<u8>) -> io::Result<Vec<u8>> {
        if self.is_empty() {
            return Ok(plain);
        }
        let encryptor = Encryptor::with_recipients(self.public.iter().map(|key| &**key as _));
        let output = Vec::with_capacity(plain.len() + plain.len() / 1000 + 4096);
        let mut writer = encryptor.map_err(io::Error::other)?.wrap_output(output)?;
        writer.write_all(&plain)?;
        writer.finish()
    }

    /// Decrypts `stored`, or returns it if it is not encrypted.
    ///
    /// # Errors
    /// See [`Unreadable`].
    pub fn decrypt(&self, stored: Vec<u8>) -> Result<Vec<u8>, Unreadable> {
        if !stored.starts_with(MAGIC) {
            return Ok(stored);
        }
        let reader = Decryptor::new_buffered(&stored[..])
            .and_then(|decryptor| decryptor.decrypt(self.private.iter().map(|key| &**key as _)));
        let mut reader = reader.map_err(|error| match error {
            DecryptError::NoMatchingKeys if self.can_decrypt() => Unreadable::WrongKey,
            DecryptError::NoMatchingKeys => Unreadable::NoKey,
            _ => Unreadable::Damaged,
        })?;
        let mut plain = Vec::with_capacity(stored.len());
        reader.read_to_end(&mut plain).map_err(|_| Unreadable::Damaged)?;
        Ok(plain)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_keys_encrypt_and_only_their_private_keys_decrypt() {
        let [(first, first_public), (second, second_public), (other, _)] = [(); 3].map(|()| generate());
        let writer = Keys::parse(&format!("{first_public}\r\n\n{second_public}")).unwrap();
        let stored = writer.encrypt(b"rows".to_vec()).unwrap();
        let read = |keys: &str, stored: &[u8]| Keys::parse(keys).unwrap().decrypt(stored.to_vec());
        assert_eq!([read(&first, &stored), read(&second, &stored)], [Ok(b"rows".into()), Ok(b"rows".into())]);
        assert_eq!(read(&other, &stored), Err(Unreadable::WrongKey));
        assert_eq!(read(&first_public, &stored), Err(Unreadable::NoKey));
        for length in MAGIC.len()..stored.len() {
            assert_eq!(read(&first, &stored[..length]), Err(Unreadable::Damaged), "{length}");
        }
    }

    #[test]
    fn errors_do_not_quote_keys() {
        let (text, _) = generate();
        let error = Keys::parse(&format!("{}x", text.trim_end())).err().unwrap();
        assert!(
            error.starts_with("line 2 ") && !error.contains(&text[text.len() - 20..text.len() - 1]),
            "{error}"
        );
        assert!(Keys::parse("# nothing\n").is_err());
    }
}

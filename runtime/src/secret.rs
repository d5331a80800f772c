//! Authentication of connections by a secret that the whole cluster shares, for clusters without TLS.
//!
//! ```text
//! client: MAGIC
//! server: MAGIC, a random challenge
//! client: HMAC-SHA-256 of that reply, keyed by the secret
//! server: 1 if it accepts that, or 0
//! ```
//!
//! The connection's own protocol follows, unencrypted. The secret is never sent, and a recorded proof is of no use later.

use std::{
    fmt,
    fs::File,
    io::{self, ErrorKind, Read, Write},
    path::{Path, PathBuf},
};

use ring::{
    hmac::{self, HMAC_SHA256},
    rand::{SecureRandom, SystemRandom},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// None of the other protocols on a node's port begins with its first byte.
pub(crate) const MAGIC: [u8; 8] = *b"\xf5SECRET\x01";
const CHALLENGE_BYTES: usize = MAGIC.len() + 32;
/// A shorter secret could be guessed from a recorded handshake.
const SECRET_BYTES_MIN: usize = 32;
const FILE_BYTES_MAX: usize = 64 << 10;

/// The secrets of a file, one per line. The first is presented, and all are accepted.
pub(crate) struct Secret {
    pub path: PathBuf,
    keys: Vec<hmac::Key>,
}

fn denied(text: &str) -> io::Error {
    io::Error::new(ErrorKind::PermissionDenied, text)
}

fn check_magic(read: io::Result<()>, challenge: &[u8]) -> io::Result<()> {
    match read.map_err(|error| (error.kind(), error)) {
        Ok(()) if challenge.starts_with(&MAGIC) => Ok(()),
        Ok(()) | Err((ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset, _)) => Err(denied(
            "the peer does not use a cluster secret; it may have been started without --secret-file",
        )),
        Err((_, error)) => Err(error),
    }
}

fn check_verdict(verdict: [u8; 1]) -> io::Result<()> {
    if verdict == [1] {
        Ok(())
    } else {
        Err(denied("the peer rejected our secret: its --secret-file has another one"))
    }
}

impl Secret {
    pub fn read(path: &Path) -> Result<Secret, String> {
        let named = |error: &dyn fmt::Display| format!("--secret-file {}: {error}", path.display());
        let text = File::open(path).and_then(|file| io::read_to_string(file.take(FILE_BYTES_MAX as u64 + 1)));
        let text = text.map_err(|error| named(&error))?;
        let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
        if text.len() > FILE_BYTES_MAX {
            return Err(named(&format_args!("the file exceeds {FILE_BYTES_MAX} bytes")));
        }
        if lines.is_empty() || lines.iter().any(|line| line.len() < SECRET_BYTES_MIN) {
            return Err(named(&format_args!(
                "each line must be a secret of at least {SECRET_BYTES_MIN} characters, such as the output of `openssl rand -hex 32`"
            )));
        }
        let keys = lines.iter().map(|line| hmac::Key::new(HMAC_SHA256, line.as_bytes())).collect();
        Ok(Secret { path: std::path::absolute(path).map_err(|error| named(&error))?, keys })
    }

    fn verifies(&self, message: &[u8], proof: &[u8]) -> bool {
        self.keys.iter().any(|key| hmac::verify(key, message, proof).is_ok())
    }

    /// Whether `text` is one of the secrets, compared in constant time.
    pub fn is(&self, text: &[u8]) -> bool {
        self.verifies(&MAGIC, hmac::sign(&hmac::Key::new(HMAC_SHA256, text), &MAGIC).as_ref())
    }

    /// The client's side.
    pub async fn prove(&self, stream: &mut TcpStream) -> io::Result<()> {
        let (mut challenge, mut verdict) = ([0; CHALLENGE_BYTES], [0]);
        stream.write_all(&MAGIC).await?;
        check_magic(stream.read_exact(&mut challenge[..MAGIC.len()]).await.map(drop), &challenge)?;
        stream.read_exact(&mut challenge[MAGIC.len()..]).await?;
        stream.write_all(hmac::sign(&self.keys[0], &challenge).as_ref()).await?;
        stream.read_exact(&mut verdict).await?;
        check_verdict(verdict)
    }

    /// The same without a runtime.
    pub fn prove_blocking(&self, stream: &mut std::net::TcpStream) -> io::Result<()> {
        let (mut challenge, mut verdict) = ([0; CHALLENGE_BYTES], [0]);
        stream.write_all(&MAGIC)?;
        check_magic(stream.read_exact(&mut challenge[..MAGIC.len()]), &challenge)?;
        stream.read_exact(&mut challenge[MAGIC.len()..])?;
        stream.write_all(hmac::sign(&self.keys[0], &challenge).as_ref())?;
        stream.read_exact(&mut verdict)?;
        check_verdict(verdict)
    }

    /// The server's side.
    pub async fn challenge(&self, stream: &mut TcpStream) -> io::Result<()> {
        let (mut challenge, mut proof) = ([0; CHALLENGE_BYTES], [0; 32]);
        let (magic, random) = challenge.split_at_mut(MAGIC.len());
        stream.read_exact(magic).await?;
        if magic != MAGIC {
            return Err(io::Error::other("the peer uses a different protocol"));
        }
        SystemRandom::new().fill(random).map_err(|_| io::Error::other("the system has no random numbers"))?;
        stream.write_all(&challenge).await?;
        stream.read_exact(&mut proof).await?;
        let is_accepted = self.verifies(&challenge, &proof);
        stream.write_all(&[is_accepted.into()]).await?;
        if is_accepted { Ok(()) } else { Err(denied("the peer has a wrong secret")) }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    fn secret(text: &str) -> Result<Secret, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        Secret::read(file.path())
    }

    #[test]
    fn weak_and_oversized_files_are_refused() {
        for text in ["", "\n\n", "password\n", &format!("{}\nshort", "a".repeat(32))] {
            assert!(secret(text).err().unwrap().contains("at least 32 characters"), "{text}");
        }
        assert!(secret(&"a".repeat(1 << 20)).err().unwrap().contains("exceeds"));
    }

    #[tokio::test]
    async fn the_first_secret_is_presented_and_all_are_accepted() {
        let [a, b, c] = ["a", "b", "c"].map(|letter| letter.repeat(32));
        let server = secret(&format!("{a}\r\n{b}\n")).unwrap();
        assert!(server.is(b.as_bytes()) && !server.is(c.as_bytes()) && !server.is(b""));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (text, expected) in [(format!("{b}\n{c}"), true), (format!("{c}\n{a}"), false)] {
            let mut outgoing = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (client, mut incoming) = (secret(&text).unwrap(), listener.accept().await.unwrap().0);
            let (proved, checked) =
                tokio::join!(client.prove(&mut outgoing), server.challenge(&mut incoming));
            assert_eq!((proved.is_ok(), checked.is_ok()), (expected, expected));
        }
    }
}

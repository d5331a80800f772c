//! Encryption: what goes between TLS and a client's socket.

use std::{
    future::poll_fn,
    io::{self, Read, Write},
};

use prost::bytes::BufMut;
use rustls::{ProtocolVersion, ServerConnection};
use tokio::{io::Interest, net::TcpStream};
use twofold_apinode_common::auth::certificate::Certificate;

/// Bytes read at once, at most.
const READ_BYTES: usize = 16 << 10;

/// A connection's encryption, if it has one.
pub(super) type Tls = Option<Box<ServerConnection>>;

/// Begins TLS with a client that has sent these bytes already.
pub(super) fn begin(certificate: &Certificate, mut early: &[u8]) -> io::Result<Tls> {
    let mut tls = ServerConnection::new(certificate.config()).map_err(io::Error::other)?;
    while !early.is_empty() {
        tls.read_tls(&mut early)?;
        tls.process_new_packets().map_err(io::Error::other)?;
    }
    Ok(Some(Box::new(tls)))
}

/// Sends bytes.
pub(super) async fn write(stream: &TcpStream, tls: &mut Tls, bytes: &[u8]) -> io::Result<()> {
    let mut written = 0;
    while written < bytes.len() {
        written += match tls {
            // As many as it has room for.
            Some(tls) => tls.writer().write(&bytes[written..])?,
            None => {
                poll_fn(|task| stream.poll_write_ready(task)).await?;
                some(stream.try_write(&bytes[written..]))?
            }
        };
        send(stream, tls).await?;
    }
    Ok(())
}

/// Sends what TLS itself has to say.
async fn send(stream: &TcpStream, tls: &mut Tls) -> io::Result<()> {
    while let Some(tls) = tls.as_mut().filter(|tls| tls.wants_write()) {
        stream.writable().await?;
        some(tls.write_tls(&mut Socket(stream)))?;
    }
    Ok(())
}

/// How much was written, which may be nothing for now.
fn some(written: io::Result<usize>) -> io::Result<usize> {
    match written {
        Ok(0) => Err(io::ErrorKind::WriteZero.into()),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
        other => other,
    }
}

/// Appends what has come to the input, and says how much that is: 0 at the end.
pub(super) async fn read(stream: &TcpStream, tls: &mut Tls, input: &mut Vec<u8>) -> io::Result<usize> {
    loop {
        send(stream, tls).await?;
        poll_fn(|task| stream.poll_read_ready(task)).await?;
        let read = match tls {
            Some(tls) => decrypted(stream, tls, input),
            None => read_plain(stream, input),
        };
        match read {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            other => return other,
        }
    }
}

/// Reads without TLS. A short read has drained the socket, so its readiness is cleared at once. Otherwise every
/// statement would pay for a second system call that finds nothing.
fn read_plain(stream: &TcpStream, input: &mut Vec<u8>) -> io::Result<usize> {
    input.reserve(READ_BYTES);
    let mut read = 0;
    // Reading inside `try_io` keeps any readiness event that arrives after the read.
    let result = stream.try_io(Interest::READABLE, || {
        read = stream.try_read_buf(&mut input.limit(READ_BYTES))?;
        if (1..READ_BYTES).contains(&read) { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(read) }
    });
    if read > 0 { Ok(read) } else { result }
}

/// As [`read`]; nothing to read yet is an error that says so.
fn decrypted(stream: &TcpStream, tls: &mut ServerConnection, input: &mut Vec<u8>) -> io::Result<usize> {
    if tls.read_tls(&mut Socket(stream))? == 0 {
        return Ok(0);
    }
    let state = tls.process_new_packets().map_err(|error| {
        // The client is told by an alert; that it may not arrive does no harm.
        let _ = tls.write_tls(&mut Socket(stream));
        io::Error::new(io::ErrorKind::InvalidData, error)
    })?;
    let (before, count) = (input.len(), state.plaintext_bytes_to_read());
    input.resize(before + count, 0);
    tls.reader().read_exact(&mut input[before..])?;
    match count {
        0 if !state.peer_has_closed() => Err(io::ErrorKind::WouldBlock.into()),
        count => Ok(count),
    }
}

/// The version and the cipher that are used, as OpenSSL names them.
pub(super) fn cipher(tls: &ServerConnection) -> Option<[String; 2]> {
    let version = if tls.protocol_version()? == ProtocolVersion::TLSv1_3 { "TLSv1.3" } else { "TLSv1.2" };
    let suite = tls.negotiated_cipher_suite()?.suite();
    Some([version.to_owned(), suite.as_str()?.replace("TLS13_", "TLS_")])
}

/// Says that nothing more will come.
pub(super) async fn close(stream: &TcpStream, tls: &mut Tls) -> io::Result<()> {
    if let Some(tls) = tls {
        tls.send_close_notify();
    }
    send(stream, tls).await
}

/// A socket that does not wait, for TLS to read from and write to.
pub(super) struct Socket<'s>(pub &'s TcpStream);

impl Read for Socket<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(buffer)
    }
}

impl Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

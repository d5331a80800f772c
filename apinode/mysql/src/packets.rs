//! Sends results as packets of the MySQL protocol, no faster than the client reads them.

use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    sync::Arc,
    task::Poll,
    time::Duration,
};

use tokio::{net::TcpStream, time};
use twofold_apinode_common::memory::{self, PartialRequest};
use twofold_expr::value::Datum;
use twofold_proto::error::Error;
use twofold_sql_exec::{Pending, StoredRow};
use twofold_sql_runner::{Counter, Cursor, Writer};
use twofold_sql_wire::{
    capability,
    packet::{Mark, Packets},
    result::{Answers, DefinitionCache, ResultColumn, binary_row, put_binary_row, put_header, put_text_row},
};

use super::{
    status::SessionCounters,
    tls::{self, Tls},
};

/// Bytes that wait to be sent together.
pub(super) const WRITE_BYTES: usize = 16 << 10;

/// Begins the packet that asks a client for a file.
const LOCAL_FILE_REQUEST: u8 = 0xfb;

/// Sends all output. Fails if the client stops reading for `timeout`.
pub(super) async fn flush(
    stream: &TcpStream,
    memory: &memory::Connection,
    counters: &SessionCounters,
    tls: &mut Tls,
    packets: &mut Packets,
    timeout: Duration,
) -> io::Result<()> {
    packets.seal();
    for part in packets.output().chunks(4 * WRITE_BYTES) {
        let mut write = pin!(tls::write(stream, tls, part));
        let mut watched = pin!(poll_fn(|context| {
            let written = write.as_mut().poll(context).map_ok(|()| part.len());
            memory.watch(context, written)
        }));
        // Most replies fit in the socket's buffer, and need no timer.
        match poll_fn(|context| Poll::Ready(watched.as_mut().poll(context))).await {
            Poll::Ready(written) => written?,
            Poll::Pending => time::timeout(timeout, watched).await??,
        };
        counters.add(Counter::BytesSent, part.len() as i64);
    }
    packets.sent();
    Ok(())
}

/// A client of the MySQL protocol.
pub(super) struct PacketWriter<'c> {
    pub stream: &'c TcpStream,
    pub account: &'c Arc<memory::Account>,
    pub counters: &'c SessionCounters,
    pub tls: &'c mut Tls,
    pub packets: &'c mut Packets,
    /// Where the statement begins.
    pub mark: Mark,
    /// As the session is when the statement begins.
    pub answers: Answers,
    /// Values as prepared statements have them.
    pub binary: bool,
    /// `net_write_timeout`.
    pub timeout: Duration,
    /// `net_read_timeout`.
    pub read_timeout: Duration,
    /// Takes the rows if the client asked for a cursor, for as long as they fit.
    pub cursor: Option<Cursor>,
}

impl Writer for PacketWriter<'_> {
    fn rewind(&mut self) -> bool {
        if let Some(cursor) = &mut self.cursor {
            cursor.clear();
        }
        self.packets.rewind(&self.mark)
    }

    fn begin(&mut self, columns: &[ResultColumn]) {
        match self.cursor {
            Some(_) => put_header(self.packets, columns),
            None => self.answers.put_columns(self.packets, columns),
        }
    }

    fn begin_cached(&mut self, columns: &[ResultColumn], cache: &DefinitionCache) {
        match self.cursor {
            Some(_) => put_header(self.packets, columns),
            None => self.answers.put_cached_columns(self.packets, columns, cache),
        }
    }

    fn row(&mut self, columns: &[ResultColumn], row: &[Datum]) -> bool {
        if let Some(cursor) = &mut self.cursor {
            let mut payload = Vec::new();
            binary_row(&mut payload, columns, row, self.packets.charset());
            if cursor.push(payload) {
                return false;
            }
            // The protocol lets a server decline a cursor and send an ordinary result, which needs no memory.
            self.answers.put_separator(self.packets);
            while cursor.put_next(self.packets) {}
            self.cursor = None;
        }
        match self.binary {
            true => put_binary_row(self.packets, columns, row),
            false => put_text_row(self.packets, columns, row),
        }
        self.packets.output().len() >= WRITE_BYTES
    }

    fn stored_row(&mut self, columns: &[ResultColumn], row: &StoredRow<'_>) -> Option<bool> {
        if self.cursor.is_some() {
            return None;
        }
        row.put(self.packets, columns, self.binary)?;
        Some(self.packets.output().len() >= WRITE_BYTES)
    }

    fn send(&mut self) -> Pin<Box<dyn Future<Output = io::Result<()>> + '_>> {
        Box::pin(flush(
            self.stream,
            &self.account.connection,
            self.counters,
            self.tls,
            self.packets,
            self.timeout,
        ))
    }

    fn begin_results(&mut self) -> bool {
        (self.cursor, self.answers) = (None, self.answers.with_more(true));
        self.answers.capabilities & (capability::MULTI_RESULTS | capability::MULTI_STATEMENTS) != 0
    }

    fn end_result(&mut self, status: u16, warnings: u16) -> Pending<'_, io::Result<()>> {
        Box::pin(async move {
            Answers { status, warnings, ..self.answers }.with_more(true).put_end(self.packets);
            if self.packets.output().len() >= WRITE_BYTES {
                self.send().await?;
            }
            self.mark = self.packets.mark();
            Ok(())
        })
    }

    fn request_file(&mut self, name: &str) -> bool {
        let sends_files = self.answers.capabilities & capability::LOCAL_FILES != 0;
        if sends_files {
            let name = self.packets.charset().encode(name);
            self.packets.put(|out| out.extend([LOCAL_FILE_REQUEST].iter().chain(&*name)));
        }
        sends_files
    }

    fn receive(&mut self) -> Pending<'_, io::Result<Vec<u8>>> {
        Box::pin(async {
            let (connection, mut partial) = (&self.account.connection, PartialRequest::default());
            loop {
                // After an invalid packet the connection cannot go on.
                if let Some(part) = self.packets.take().map_err(|error| io::Error::other(error.text))? {
                    return Ok(part);
                }
                let charged = partial.resize(self.account, self.packets.input_capacity()).await;
                charged.map_err(|refusal| io::Error::other(Error::from(refusal).text))?;
                if self.packets.decompress().map_err(|error| io::Error::other(error.text))? {
                    continue;
                }
                // Even between packets, the statement holds memory.
                let read = connection.await_request(tls::read(self.stream, self.tls, self.packets.input()));
                match time::timeout(self.read_timeout, read).await??? {
                    0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                    bytes => {
                        connection.received(bytes);
                        self.counters.add(Counter::BytesReceived, bytes as i64);
                    }
                }
            }
        })
    }
}

//! The server side of an HTTP/2 connection, without I/O. See `docs/internals/frontends.md`.
//!
//! The task that owns the socket passes input to [`Connection::receive`], and writes [`Connection::output`]. The task of each call
//! uses the methods in `call.rs`.

mod call;
mod fields;
mod frame;
mod hpack;
mod huffman;
mod receive;
#[cfg(test)]
mod tests;
mod window;

use std::{
    collections::{BTreeMap, VecDeque},
    task::Waker,
};

use prost::bytes::{Buf, Bytes};

pub use self::{
    fields::Fields,
    frame::{Reason, Violation},
    hpack::put_field,
};
use self::{
    frame::{DEFAULT_WINDOW, PAYLOAD_BYTES_MAX, kind, setting},
    receive::Expected,
    window::Window,
};

/// The unread request data of a stream and of a connection. See `QUEUED_MAX` in `intake.rs` for their ratio.
const STREAM_WINDOW: u32 = 64 << 10;
const CONNECTION_WINDOW: u32 = 8 << 20;
/// The size of a request's header list.
pub const HEADER_BYTES_MAX: usize = 16 << 10;
/// The calls of a connection. A cancelled one counts until its task has ended.
const STREAMS_MAX: usize = 1 << 16;
/// Response data is framed while the output is smaller than this.
const OUTPUT_DATA_BYTES: usize = 128 << 10;
/// Input is read while the output is smaller than this, which bounds the replies to a client that does not read.
const OUTPUT_BYTES_MAX: usize = 512 << 10;

/// The state of a connection and its streams.
#[derive(Debug)]
pub struct Connection {
    expected: Expected,
    decoder: hpack::Decoder,
    streams: BTreeMap<u32, Stream>,
    /// The highest stream ID that the client has used.
    last_stream: u32,
    receive_window: Window,
    send_window: i64,
    /// The client's setting for the send window of each stream.
    initial_window: i64,
    /// The streams that wait for the connection's window or for space in the output. They send a frame each in turn.
    senders: VecDeque<u32>,
    output: Vec<u8>,
    /// The task that writes the output, while it has nothing to write.
    writer: Option<Waker>,
    has_sent_headers: bool,
}

/// A stream exists until its call has given up both its request and its response.
#[derive(Debug)]
struct Stream {
    /// `None` once the call has given up its request.
    unread: Option<Vec<u8>>,
    receive_window: Window,
    is_request_complete: bool,
    /// Response data that is not in the output yet. `None` once the call has given up its response.
    unsent: Option<Bytes>,
    /// What the send window has above the client's initial size. A change of that setting thus touches no stream.
    credit: i64,
    is_in_senders: bool,
    is_response_complete: bool,
    /// Why either side has ended the stream early.
    reset: Option<Reason>,
    request_task: Option<Waker>,
    response_task: Option<Waker>,
}

/// A stream that has been neither reset nor forgotten.
fn open(streams: &mut BTreeMap<u32, Stream>, id: u32) -> Option<&mut Stream> {
    streams.get_mut(&id).filter(|stream| stream.reset.is_none())
}

fn wake(task: &mut Option<Waker>) {
    if let Some(task) = task.take() {
        task.wake();
    }
}

impl Stream {
    fn new() -> Stream {
        Stream {
            unread: Some(Vec::new()),
            receive_window: Window::new(STREAM_WINDOW),
            is_request_complete: false,
            unsent: Some(Bytes::new()),
            credit: 0,
            is_in_senders: false,
            is_response_complete: false,
            reset: None,
            request_task: None,
            response_task: None,
        }
    }

    fn has_unsent(&self) -> bool {
        self.unsent.as_ref().is_some_and(|data| !data.is_empty())
    }

    /// Joins the connection's senders, if there is data to send.
    fn schedule(&mut self, id: u32, senders: &mut VecDeque<u32>) {
        if self.has_unsent() && !std::mem::replace(&mut self.is_in_senders, true) {
            senders.push_back(id);
        }
    }

    fn abort(&mut self, reason: Reason) {
        self.reset.get_or_insert(reason);
        self.unsent.iter_mut().for_each(|data| *data = Bytes::new());
        wake(&mut self.request_task);
        wake(&mut self.response_task);
    }
}

impl Default for Connection {
    /// A new connection, whose output has the server's settings.
    fn default() -> Connection {
        let (mut settings, mut output) = (Vec::new(), Vec::new());
        for (id, value) in [
            (setting::MAX_CONCURRENT_STREAMS, STREAMS_MAX as u32),
            (setting::INITIAL_WINDOW_SIZE, STREAM_WINDOW),
            (setting::MAX_HEADER_LIST_SIZE, HEADER_BYTES_MAX as u32),
        ] {
            settings.extend(id.to_be_bytes().into_iter().chain(value.to_be_bytes()));
        }
        frame::put(kind::SETTINGS, 0, 0, &settings, &mut output);
        frame::put(
            kind::WINDOW_UPDATE,
            0,
            0,
            &(CONNECTION_WINDOW - DEFAULT_WINDOW).to_be_bytes(),
            &mut output,
        );
        Connection {
            expected: Expected::Preface,
            decoder: hpack::Decoder::new(),
            streams: BTreeMap::new(),
            last_stream: 0,
            receive_window: Window::new(CONNECTION_WINDOW),
            send_window: DEFAULT_WINDOW.into(),
            initial_window: DEFAULT_WINDOW.into(),
            senders: VecDeque::new(),
            output,
            writer: None,
            has_sent_headers: false,
        }
    }
}

impl Connection {
    /// The bytes to write to the socket.
    pub fn output(&self) -> &[u8] {
        &self.output
    }

    /// Removes written bytes from the output. Waiting responses take their place.
    pub fn advance(&mut self, written: usize) {
        self.output.drain(..written);
        self.frame_data();
    }

    /// Has further output of a call wake this task.
    pub fn wake_on_output(&mut self, task: &Waker) {
        self.writer.get_or_insert_with(|| task.clone());
    }

    /// Whether the socket should be read.
    pub fn wants_input(&self) -> bool {
        self.output.len() < OUTPUT_BYTES_MAX
    }

    /// Whether the client has sent its preface and its settings.
    pub fn is_established(&self) -> bool {
        !matches!(self.expected, Expected::Preface | Expected::Settings)
    }

    /// Asks an idle client for a sign of life, and frees the spare memory of the output.
    pub fn ping(&mut self) {
        self.output.shrink_to_fit();
        frame::put(kind::PING, 0, 0, &[0; 8], &mut self.output);
    }

    /// Ends all calls, because the socket is closed. A violation is reported to the client in the output.
    pub fn close(&mut self, violation: Option<Violation>) {
        self.streams.values_mut().for_each(|stream| stream.abort(Reason::INTERNAL_ERROR));
        if let Some(Violation(Reason(code), text)) = violation {
            let payload = [&self.last_stream.to_be_bytes(), &code.to_be_bytes(), text.as_bytes()].concat();
            frame::put(kind::GOAWAY, 0, 0, &payload, &mut self.output);
        }
    }

    /// Moves response data to the output, as far as the windows allow.
    fn frame_data(&mut self) {
        while self.send_window > 0
            && self.output.len() < OUTPUT_DATA_BYTES
            && let Some(id) = self.senders.pop_front()
        {
            let Some(stream) = self.streams.get_mut(&id) else { continue };
            stream.is_in_senders = false;
            let window = self.send_window.min(self.initial_window + stream.credit);
            let Some(data) = stream.unsent.as_mut().filter(|data| window > 0 && !data.is_empty()) else {
                continue;
            };
            let bytes = data.len().min(PAYLOAD_BYTES_MAX).min(window as usize);
            frame::put(kind::DATA, 0, id, &data[..bytes], &mut self.output);
            self.send_window -= bytes as i64;
            stream.credit -= bytes as i64;
            if bytes < data.len() {
                data.advance(bytes);
                stream.schedule(id, &mut self.senders);
            } else {
                // The data can own reservations of memory, which even an empty slice of it would keep.
                *data = Bytes::new();
                wake(&mut stream.response_task);
            }
        }
    }
}

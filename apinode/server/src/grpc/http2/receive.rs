//! Handles the frames that a client sends.
//!
//! Every violation ends the connection, even one that the protocol allows to confine to its stream. Frames for a stream that has
//! ended are dropped, because the client may have sent them before it learned of that.

use super::{
    Connection, Fields, Reason, STREAMS_MAX, Stream, Violation,
    frame::{self, Frame, PREFACE, WINDOW_MAX, flag, kind, setting, without_reserved_bit},
    open, wake,
};

/// The encoded size of a header block. It is well above the limit of a header list, whose excess fails only the call.
const BLOCK_BYTES_MAX: usize = 128 << 10;
const WINDOW_OVERFLOW: Violation = Violation::flow_control("a window exceeds 2 GiB");

/// What the client must send next.
#[derive(Debug)]
pub(super) enum Expected {
    Preface,
    Settings,
    AnyFrame,
    /// The rest of a header block.
    Continuation {
        stream: u32,
        ends_stream: bool,
        block: Vec<u8>,
    },
}

impl Connection {
    /// Handles the complete frames at the start of `input`, and returns their length. Appends the stream ID and the fields of each new
    /// call to `calls`. The receiver of a call must eventually give up its request and its response.
    pub fn receive(&mut self, input: &[u8], calls: &mut Vec<(u32, Fields)>) -> Result<usize, Violation> {
        let (mut rest, initial_window) = (input, self.initial_window);
        if matches!(self.expected, Expected::Preface) {
            match input.strip_prefix(PREFACE) {
                Some(frames) => (rest, self.expected) = (frames, Expected::Settings),
                None if PREFACE.starts_with(input) => return Ok(0),
                None => return Err(Violation::protocol("this port accepts only HTTP/2")),
            }
        }
        while let Some(frame) = Frame::take(&mut rest)? {
            self.on_frame(&frame, calls)?;
        }
        if self.initial_window > initial_window {
            self.streams.iter_mut().for_each(|(&id, stream)| stream.schedule(id, &mut self.senders));
        }
        self.frame_data();
        Ok(input.len() - rest.len())
    }

    fn on_frame(&mut self, frame: &Frame<'_>, calls: &mut Vec<(u32, Fields)>) -> Result<(), Violation> {
        match (&self.expected, frame.kind) {
            (Expected::AnyFrame, _) => {}
            (Expected::Settings, kind::SETTINGS) => self.expected = Expected::AnyFrame,
            (Expected::Continuation { .. }, _) => return self.on_continuation(frame, calls),
            _ => return Err(Violation::protocol("the first frame must be SETTINGS")),
        }
        let is_idle = |id: u32| id > self.last_stream || id.is_multiple_of(2);
        match (frame.kind, frame.stream) {
            (kind::DATA | kind::RST_STREAM | kind::WINDOW_UPDATE, id @ 1..) if is_idle(id) => {
                Err(Violation::protocol("a frame precedes the headers of its stream"))
            }
            (kind::HEADERS, id) if id % 2 == 1 => self.on_headers(frame, calls),
            (kind::DATA, 1..) => self.on_data(frame),
            (kind::RST_STREAM, id @ 1..) => {
                let reason = Reason(u32::from_be_bytes(frame.fixed()?));
                open(&mut self.streams, id).into_iter().for_each(|stream| stream.abort(reason));
                Ok(())
            }
            (kind::WINDOW_UPDATE, id) => self.on_window_update(id, without_reserved_bit(frame.fixed()?)),
            (kind::SETTINGS, 0) => self.on_settings(frame),
            (kind::PING, 0) => {
                let payload: [u8; 8] = frame.fixed()?;
                if !frame.has(flag::ACK) {
                    frame::put(kind::PING, flag::ACK, 0, &payload, &mut self.output);
                }
                Ok(())
            }
            (kind::HEADERS | kind::DATA | kind::RST_STREAM | kind::SETTINGS | kind::PING, _) => {
                Err(Violation::protocol("invalid stream ID"))
            }
            (kind::PUSH_PROMISE | kind::CONTINUATION, _) => Err(Violation::protocol("unexpected frame")),
            // Priorities are advisory, a client that sends GOAWAY closes the socket itself, and unknown frames must be ignored.
            _ => Ok(()),
        }
    }

    fn on_headers(&mut self, frame: &Frame<'_>, calls: &mut Vec<(u32, Fields)>) -> Result<(), Violation> {
        let (stream, ends_stream, block) = (frame.stream, frame.has(flag::END_STREAM), frame.content()?);
        if frame.has(flag::END_HEADERS) {
            return self.on_header_block(stream, ends_stream, block, calls);
        }
        self.expected = Expected::Continuation { stream, ends_stream, block: block.to_vec() };
        Ok(())
    }

    fn on_continuation(
        &mut self,
        frame: &Frame<'_>,
        calls: &mut Vec<(u32, Fields)>,
    ) -> Result<(), Violation> {
        match std::mem::replace(&mut self.expected, Expected::AnyFrame) {
            Expected::Continuation { stream, ends_stream, mut block }
                if (frame.kind, frame.stream) == (kind::CONTINUATION, stream) =>
            {
                if block.len() + frame.payload.len() > BLOCK_BYTES_MAX {
                    return Err(Violation(Reason::ENHANCE_YOUR_CALM, "a header block exceeds 128 KiB"));
                }
                block.extend_from_slice(frame.payload);
                if frame.has(flag::END_HEADERS) {
                    return self.on_header_block(stream, ends_stream, &block, calls);
                }
                self.expected = Expected::Continuation { stream, ends_stream, block };
                Ok(())
            }
            _ => Err(Violation::protocol("a header block is interrupted")),
        }
    }

    fn on_header_block(
        &mut self,
        id: u32,
        ends_stream: bool,
        block: &[u8],
        calls: &mut Vec<(u32, Fields)>,
    ) -> Result<(), Violation> {
        // Even a block that is dropped can change the decoder's table.
        let mut fields = Fields::new();
        self.decoder.decode(block, |name, value| fields.push(name, value))?;
        if id <= self.last_stream {
            // These are trailers, which have no meaning in a gRPC request.
            return match open(&mut self.streams, id) {
                Some(_) if !ends_stream => Err(Violation::protocol("trailers must end their stream")),
                Some(stream) => stream.append(&[], true),
                None => Ok(()),
            };
        }
        self.last_stream = id;
        if self.streams.len() < STREAMS_MAX {
            self.streams.insert(id, Stream { is_request_complete: ends_stream, ..Stream::new() });
            calls.push((id, fields));
        } else {
            frame::put(kind::RST_STREAM, 0, id, &Reason::REFUSED_STREAM.0.to_be_bytes(), &mut self.output);
        }
        Ok(())
    }

    fn on_data(&mut self, frame: &Frame<'_>) -> Result<(), Violation> {
        let (id, bytes, data, mut kept) = (frame.stream, frame.payload.len(), frame.content()?, 0);
        self.receive_window.fill(bytes)?;
        if let Some(stream) = open(&mut self.streams, id) {
            stream.receive_window.fill(bytes)?;
            stream.append(data, frame.has(flag::END_STREAM))?;
            kept = if stream.unread.is_some() { data.len() } else { 0 };
            if !stream.is_request_complete {
                stream.receive_window.release(bytes - kept, id, &mut self.output);
            }
        }
        self.receive_window.release(bytes - kept, 0, &mut self.output);
        Ok(())
    }

    fn on_window_update(&mut self, id: u32, increment: u32) -> Result<(), Violation> {
        if increment == 0 {
            return Err(Violation::protocol("a window update is zero"));
        }
        let window = if id == 0 {
            self.send_window += i64::from(increment);
            self.send_window
        } else {
            let Some(stream) = open(&mut self.streams, id) else { return Ok(()) };
            stream.credit += i64::from(increment);
            stream.schedule(id, &mut self.senders);
            self.initial_window + stream.credit
        };
        if window > WINDOW_MAX { Err(WINDOW_OVERFLOW) } else { Ok(()) }
    }

    /// Only the initial window matters: the server sends frames of the least size, uses no header table, and opens no streams.
    fn on_settings(&mut self, frame: &Frame<'_>) -> Result<(), Violation> {
        if frame.has(flag::ACK) {
            return frame.fixed::<0>().map(drop);
        }
        let (settings, []) = frame.payload.as_chunks::<6>() else { return Err(Violation::FRAME_SIZE) };
        for &[high, low, value @ ..] in settings {
            if u16::from_be_bytes([high, low]) == setting::INITIAL_WINDOW_SIZE {
                let window = i64::from(u32::from_be_bytes(value));
                self.initial_window =
                    Some(window).filter(|&window| window <= WINDOW_MAX).ok_or(WINDOW_OVERFLOW)?;
            }
        }
        frame::put(kind::SETTINGS, flag::ACK, 0, &[], &mut self.output);
        Ok(())
    }
}

impl Stream {
    fn append(&mut self, data: &[u8], ends_stream: bool) -> Result<(), Violation> {
        if std::mem::replace(&mut self.is_request_complete, ends_stream) {
            return Err(Violation(Reason::STREAM_CLOSED, "a frame follows the end of its stream"));
        }
        self.unread.iter_mut().for_each(|unread| unread.extend_from_slice(data));
        wake(&mut self.request_task);
        Ok(())
    }
}

//! What a call does with its stream. Once a stream has been reset, whatever the call sends is dropped.

use std::{
    collections::btree_map::Entry,
    task::{Context, Poll},
};

use prost::bytes::Bytes;

use super::{
    Connection, Reason,
    frame::{self, PAYLOAD_BYTES_MAX, flag, kind},
    hpack::NO_TABLE,
    open, wake,
};

impl Connection {
    /// All request data that has arrived, or `None` at its end.
    pub fn poll_data(&mut self, id: u32, context: &Context<'_>) -> Poll<Option<Result<Bytes, Reason>>> {
        let Some(stream) = self.streams.get_mut(&id) else { return Poll::Ready(None) };
        let data = stream.unread.as_mut().map(std::mem::take).unwrap_or_default();
        if !data.is_empty() {
            if !stream.is_request_complete && stream.reset.is_none() {
                stream.receive_window.release(data.len(), id, &mut self.output);
            }
            self.receive_window.release(data.len(), 0, &mut self.output);
            self.wake_writer();
            return Poll::Ready(Some(Ok(data.into())));
        }
        match stream.reset {
            _ if stream.is_request_complete => Poll::Ready(None),
            Some(reason) => Poll::Ready(Some(Err(reason))),
            None => {
                stream.request_task = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }

    /// Waits until the stream is reset, or its connection is closed.
    pub fn poll_reset(&mut self, id: u32, context: &Context<'_>) -> Poll<()> {
        let Some(stream) = open(&mut self.streams, id) else { return Poll::Ready(()) };
        stream.response_task = Some(context.waker().clone());
        Poll::Pending
    }

    /// Waits until the response data is in the output, or has been dropped. Only then may the call send more.
    pub fn poll_sent(&mut self, id: u32, context: &Context<'_>) -> Poll<()> {
        match self.streams.get(&id).is_some_and(|stream| stream.has_unsent()) {
            true => self.poll_reset(id, context),
            false => Poll::Ready(()),
        }
    }

    /// Sends a header block, which [`put_field`](super::put_field) can build.
    pub fn send_headers(&mut self, id: u32, block: &[u8], ends_stream: bool) {
        let Some(stream) = open(&mut self.streams, id) else { return };
        stream.is_response_complete = ends_stream;
        if !std::mem::replace(&mut self.has_sent_headers, true) {
            return self.send_headers(id, &[&[NO_TABLE], block].concat(), ends_stream);
        }
        let (mut kind, mut flags, mut rest) =
            (kind::HEADERS, flag::END_STREAM * u8::from(ends_stream), block);
        while let Some((part, more @ [_, ..])) = rest.split_at_checked(PAYLOAD_BYTES_MAX) {
            frame::put(kind, flags, id, part, &mut self.output);
            (kind, flags, rest) = (kind::CONTINUATION, 0, more);
        }
        frame::put(kind, flags | flag::END_HEADERS, id, rest, &mut self.output);
        self.wake_writer();
    }

    /// Queues response data.
    pub fn send_data(&mut self, id: u32, data: Bytes) {
        let Some(stream) = open(&mut self.streams, id).filter(|_| !data.is_empty()) else { return };
        // The task is running, so it need not be woken if the data fits at once.
        (stream.unsent, stream.response_task) = (Some(data), None);
        stream.schedule(id, &mut self.senders);
        self.frame_data();
        self.wake_writer();
    }

    /// Ends a response that has no trailers.
    pub fn send_end(&mut self, id: u32) {
        let Some(stream) = open(&mut self.streams, id) else { return };
        stream.is_response_complete = true;
        frame::put(kind::DATA, flag::END_STREAM, id, &[], &mut self.output);
        self.wake_writer();
    }

    /// Ends a stream early.
    pub fn send_reset(&mut self, id: u32, reason: Reason) {
        let Some(stream) = open(&mut self.streams, id) else { return };
        stream.abort(reason);
        frame::put(kind::RST_STREAM, 0, id, &reason.0.to_be_bytes(), &mut self.output);
        self.wake_writer();
    }

    /// Drops the rest of a request.
    pub fn give_up_request(&mut self, id: u32) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        stream.request_task = None;
        let bytes = stream.unread.take().map_or(0, |unread| unread.len());
        self.receive_window.release(bytes, 0, &mut self.output);
        self.wake_writer();
        self.forget_if_unused(id);
    }

    /// Ends the call's part in a response. An incomplete response is cancelled, and a client that is still sending is asked to stop.
    pub fn give_up_response(&mut self, id: u32) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        (stream.unsent, stream.response_task) = (None, None);
        match (stream.is_response_complete, stream.is_request_complete) {
            (false, _) => self.send_reset(id, Reason::CANCEL),
            (true, false) => self.send_reset(id, Reason::NO_ERROR),
            (true, true) => {}
        }
        self.forget_if_unused(id);
    }

    fn forget_if_unused(&mut self, id: u32) {
        if let Entry::Occupied(stream) = self.streams.entry(id)
            && stream.get().unread.is_none()
            && stream.get().unsent.is_none()
        {
            stream.remove();
        }
        // While the connection's window is shut, nothing else removes forgotten streams from the senders.
        if self.senders.len() > 2 * self.streams.len() {
            self.senders.retain(|id| self.streams.contains_key(id));
        }
    }

    fn wake_writer(&mut self) {
        if !self.output.is_empty() {
            wake(&mut self.writer);
        }
    }
}

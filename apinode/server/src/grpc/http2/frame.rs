//! The frame layout and the constants of HTTP/2 (RFC 9113).

use std::fmt;

pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEADER_BYTES: usize = 9;
/// The largest payload that every peer accepts. The server neither accepts nor sends a larger one.
pub(super) const PAYLOAD_BYTES_MAX: usize = 16 << 10;
/// The size of each flow-control window until a frame changes it, and its largest size.
pub(super) const DEFAULT_WINDOW: u32 = 65_535;
pub(super) const WINDOW_MAX: i64 = i32::MAX as i64;

pub(super) mod kind {
    pub const DATA: u8 = 0;
    pub const HEADERS: u8 = 1;
    pub const RST_STREAM: u8 = 3;
    pub const SETTINGS: u8 = 4;
    pub const PUSH_PROMISE: u8 = 5;
    pub const PING: u8 = 6;
    pub const GOAWAY: u8 = 7;
    pub const WINDOW_UPDATE: u8 = 8;
    pub const CONTINUATION: u8 = 9;
}

pub(super) mod flag {
    pub const END_STREAM: u8 = 1;
    pub const ACK: u8 = 1;
    pub const END_HEADERS: u8 = 4;
    pub const PADDED: u8 = 8;
    pub const PRIORITY: u8 = 0x20;
}

pub(super) mod setting {
    pub const MAX_CONCURRENT_STREAMS: u16 = 3;
    pub const INITIAL_WINDOW_SIZE: u16 = 4;
    pub const MAX_HEADER_LIST_SIZE: u16 = 6;
}

/// The error code that ends a stream or a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reason(pub u32);

impl Reason {
    pub const NO_ERROR: Reason = Reason(0);
    pub const PROTOCOL_ERROR: Reason = Reason(1);
    pub const INTERNAL_ERROR: Reason = Reason(2);
    pub const FLOW_CONTROL_ERROR: Reason = Reason(3);
    pub const STREAM_CLOSED: Reason = Reason(5);
    pub const FRAME_SIZE_ERROR: Reason = Reason(6);
    pub const REFUSED_STREAM: Reason = Reason(7);
    pub const CANCEL: Reason = Reason(8);
    pub const COMPRESSION_ERROR: Reason = Reason(9);
    pub const ENHANCE_YOUR_CALM: Reason = Reason(11);
}

/// A client's breach of the protocol or of a limit, which ends its connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Violation(pub Reason, pub &'static str);

impl Violation {
    pub(super) const FRAME_SIZE: Violation = Violation(Reason::FRAME_SIZE_ERROR, "invalid frame length");

    pub(super) const fn protocol(text: &'static str) -> Violation {
        Violation(Reason::PROTOCOL_ERROR, text)
    }

    pub(super) const fn flow_control(text: &'static str) -> Violation {
        Violation(Reason::FLOW_CONTROL_ERROR, text)
    }

    pub(super) const fn compression(text: &'static str) -> Violation {
        Violation(Reason::COMPRESSION_ERROR, text)
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "HTTP/2 error {}: {}", self.0.0, self.1)
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Frame<'a> {
    pub kind: u8,
    pub flags: u8,
    /// 0 for a frame that concerns the connection.
    pub stream: u32,
    pub payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Removes the first frame from `input`, once it is complete.
    pub fn take(input: &mut &'a [u8]) -> Result<Option<Frame<'a>>, Violation> {
        let Some((&[a, b, c, kind, flags, stream @ ..], rest)) = input.split_first_chunk::<HEADER_BYTES>()
        else {
            return Ok(None);
        };
        let length = u32::from_be_bytes([0, a, b, c]) as usize;
        if length > PAYLOAD_BYTES_MAX {
            return Err(Violation::FRAME_SIZE);
        }
        let Some((payload, rest)) = rest.split_at_checked(length) else { return Ok(None) };
        *input = rest;
        Ok(Some(Frame { kind, flags, stream: without_reserved_bit(stream), payload }))
    }

    pub fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// The payload of a frame whose kind has a fixed length.
    pub fn fixed<const N: usize>(&self) -> Result<[u8; N], Violation> {
        self.payload.try_into().map_err(|_| Violation::FRAME_SIZE)
    }

    /// The payload of DATA or HEADERS, without padding and priority.
    pub fn content(&self) -> Result<&'a [u8], Violation> {
        let padding = self.payload.first().filter(|_| self.has(flag::PADDED));
        let has_priority = self.kind == kind::HEADERS && self.has(flag::PRIORITY);
        let start = usize::from(self.has(flag::PADDED)) + 5 * usize::from(has_priority);
        let end = self.payload.len().checked_sub(padding.map_or(0, |&bytes| bytes.into()));
        end.and_then(|end| self.payload.get(start..end)).ok_or(Violation::protocol("invalid padding"))
    }
}

/// Appends a frame.
#[inline]
pub(super) fn put(kind: u8, flags: u8, stream: u32, payload: &[u8], out: &mut Vec<u8>) {
    let ([_, a, b, c], [d, e, f, g]) = ((payload.len() as u32).to_be_bytes(), stream.to_be_bytes());
    out.extend_from_slice(&[a, b, c, kind, flags, d, e, f, g]);
    out.extend_from_slice(payload);
}

pub(super) fn without_reserved_bit(bytes: [u8; 4]) -> u32 {
    u32::from_be_bytes(bytes) & (u32::MAX >> 1)
}

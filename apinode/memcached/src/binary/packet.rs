//! The framing of requests and responses. Validation and error texts follow memcached 1.6.18.
//!
//! ```text
//! u8 magic, u8 opcode, u16 key length, u8 extras length, u8 data type, u16 status (unused in requests)
//! u32 body length, u32 opaque, u64 CAS, extras, key, value
//! ```

use crate::command::{KEY_MAX, VALUE_MAX, Verb};

/// The first byte of a request. No text command begins with it.
pub const REQUEST_MAGIC: u8 = 0x80;
const RESPONSE_MAGIC: u8 = 0x81;
const HEADER_BYTES: usize = 24;

/// An opcode, without the distinction of its quiet variant.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Command {
    Item(Access),
    Quit,
    Flush,
    Noop,
    Version,
    Stat,
    ListMechanisms,
    Authenticate,
    Unknown,
}

/// A command on one item.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Access {
    Get { touches: bool, returns_key: bool },
    Touch,
    Store(Verb),
    Delete,
    Count { down: bool },
}

/// A status code and the text that goes with it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Status<'a>(pub u16, pub &'a str);

impl<'a> Status<'a> {
    pub const OK: Self = Status(0, "");
    pub const NOT_FOUND: Self = Status(1, "Not found");
    pub const EXISTS: Self = Status(2, "Data exists for key.");
    pub const TOO_LARGE: Self = Status(3, "Too large.");
    pub const INVALID: Self = Status(4, "Invalid arguments");
    pub const NOT_STORED: Self = Status(5, "Not stored.");
    pub const NOT_A_NUMBER: Self = Status(6, "Non-numeric server-side value for incr or decr");
    pub const AUTH_FAILURE: Self = Status(0x20, "Auth failure.");
    pub const UNKNOWN_COMMAND: Self = Status(0x81, "Unknown command");
    pub const OUT_OF_MEMORY: Self = Status(0x82, "Out of memory");
    const INTERNAL_ERROR: u16 = 0x84;

    /// The equivalent of an error line of the text protocol.
    pub fn of_line(line: &'a str) -> Self {
        match line.strip_prefix("CLIENT_ERROR ") {
            Some(text) => Status(Status::INVALID.0, text),
            None => Status(Status::INTERNAL_ERROR, line.trim_start_matches("SERVER_ERROR ")),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Header {
    magic: u8,
    opcode: u8,
    key: usize,
    extras: usize,
    body: usize,
    opaque: [u8; 4],
    /// The CAS value that the item must have; 0: any.
    pub cas: u64,
}

/// The parts that follow a header.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Body<'a> {
    pub extras: &'a [u8],
    pub key: &'a [u8],
    pub value: &'a [u8],
}

/// Reads a big-endian number of up to 8 bytes.
pub(super) fn number(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, &byte| number << 8 | u64::from(byte))
}

impl Header {
    /// Returns `None` if the input is too short.
    pub fn parse(input: &[u8]) -> Option<Header> {
        let bytes: &[u8; HEADER_BYTES] = input.first_chunk()?;
        Some(Header {
            magic: bytes[0],
            opcode: bytes[1],
            key: number(&bytes[2..4]) as usize,
            extras: bytes[4].into(),
            body: number(&bytes[8..12]) as usize,
            opaque: *bytes[12..].first_chunk()?,
            cas: number(&bytes[16..]),
        })
    }

    pub fn command(&self) -> Command {
        Command::Item(match self.opcode {
            0x00 | 0x09 => Access::Get { touches: false, returns_key: false },
            0x0c | 0x0d => Access::Get { touches: false, returns_key: true },
            0x1d | 0x1e => Access::Get { touches: true, returns_key: false },
            0x23 | 0x24 => Access::Get { touches: true, returns_key: true },
            0x1c => Access::Touch,
            0x01..=0x03 | 0x11..=0x13 if self.cas != 0 => Access::Store(Verb::Cas(self.cas)),
            0x01 | 0x11 => Access::Store(Verb::Set),
            0x02 | 0x12 => Access::Store(Verb::Add),
            0x03 | 0x13 => Access::Store(Verb::Replace),
            0x0e | 0x19 => Access::Store(Verb::Append),
            0x0f | 0x1a => Access::Store(Verb::Prepend),
            0x04 | 0x14 => Access::Delete,
            0x05 | 0x15 => Access::Count { down: false },
            0x06 | 0x16 => Access::Count { down: true },
            0x07 | 0x17 => return Command::Quit,
            0x08 | 0x18 => return Command::Flush,
            0x0a => return Command::Noop,
            0x0b => return Command::Version,
            0x10 => return Command::Stat,
            0x20 => return Command::ListMechanisms,
            0x21 | 0x22 => return Command::Authenticate,
            _ => return Command::Unknown,
        })
    }

    /// Whether the usual outcome has no response: a miss for a get, and success for any other command.
    pub fn is_quiet(&self) -> bool {
        matches!(self.opcode, 0x09 | 0x0d | 0x11..=0x1a | 0x1e | 0x24)
    }

    /// Whether the lengths suit the command. If not, this appends any last response, and the connection must be closed.
    pub fn validate(&self, out: &mut Vec<u8>) -> bool {
        if self.magic != REQUEST_MAGIC {
            return false;
        }
        let Some(value) = self.body.checked_sub(self.key + self.extras) else {
            self.report(Status::UNKNOWN_COMMAND, out);
            return false;
        };
        let shape = (self.extras, self.key, value);
        let fits = match self.command() {
            _ if self.key > KEY_MAX => false,
            Command::Item(Access::Get { touches: false, .. } | Access::Delete) => {
                matches!(shape, (0, 1.., 0))
            }
            Command::Item(Access::Get { .. } | Access::Touch) => matches!(shape, (4, 1.., 0)),
            Command::Item(Access::Store(Verb::Append | Verb::Prepend)) | Command::Authenticate => {
                matches!(shape, (0, 1.., _))
            }
            Command::Item(Access::Store(_)) => matches!(shape, (8, 1.., _)),
            Command::Item(Access::Count { .. }) => matches!(shape, (20, 1.., 0)),
            Command::Flush => matches!(shape, (0 | 4, 0, 0)),
            Command::Stat => matches!(shape, (0, _, 0)),
            Command::Quit | Command::Noop | Command::Version | Command::ListMechanisms => self.body == 0,
            Command::Unknown => true,
        };
        if !fits {
            self.report(Status::INVALID, out);
        }
        fits
    }

    /// The size of a valid request's value if that is too large to keep, or else 0.
    pub fn skipped(&self) -> usize {
        Some(self.body - self.key - self.extras).filter(|&value| value > VALUE_MAX).unwrap_or(0)
    }

    /// The size of a valid request, without what is [skipped](Header::skipped).
    pub fn length(&self) -> usize {
        HEADER_BYTES + self.body - self.skipped()
    }

    /// The body of the valid request at the start of `input`; `None` if it is incomplete.
    pub fn body<'a>(&self, input: &'a [u8]) -> Option<Body<'a>> {
        let (extras, rest) = input.get(HEADER_BYTES..self.length())?.split_at(self.extras);
        let (key, value) = rest.split_at(self.key);
        Some(Body { extras, key, value })
    }

    /// Appends a response that has only a status and its text.
    pub fn report(&self, Status(code, text): Status<'_>, out: &mut Vec<u8>) {
        self.respond(code, 0, Body { value: text.as_bytes(), ..Body::default() }, out);
    }

    pub fn respond(&self, status: u16, cas: u64, Body { extras, key, value }: Body<'_>, out: &mut Vec<u8>) {
        let mut header = [0; HEADER_BYTES];
        (header[0], header[1], header[4]) = (RESPONSE_MAGIC, self.opcode, extras.len() as u8);
        header[2..4].copy_from_slice(&(key.len() as u16).to_be_bytes());
        header[6..8].copy_from_slice(&status.to_be_bytes());
        header[8..12].copy_from_slice(&((extras.len() + key.len() + value.len()) as u32).to_be_bytes());
        header[12..16].copy_from_slice(&self.opaque);
        header[16..].copy_from_slice(&cas.to_be_bytes());
        for part in [&header, extras, key, value] {
            out.extend_from_slice(part);
        }
    }
}

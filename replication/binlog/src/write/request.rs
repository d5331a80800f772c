//! The commands with which a replica asks for the log.

use twofold_proto::wire::{Malformed, Reader};

use crate::{bytes::Read, position::GtidSet};

const REGISTER: u8 = 0x15;
const DUMP: u8 = 0x12;
const DUMP_GTID: u8 = 0x1e;
const NON_BLOCKING: u16 = 1;

/// Where a replica wants to start.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Start {
    /// At an offset in a file; in the first file, if the name is empty.
    File(String, u64),
    /// At the first transaction that is not among these.
    After(GtidSet),
}

/// A command of a replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// COM_REGISTER_SLAVE.
    Register,
    /// COM_BINLOG_DUMP or COM_BINLOG_DUMP_GTID.
    Dump {
        /// Where to start.
        start: Start,
        /// Whether to wait at the end of the log.
        waits: bool,
    },
}

impl Request {
    /// Whether the payload of a command is one of these.
    pub fn is_one(payload: &[u8]) -> bool {
        matches!(payload.first(), Some(&(REGISTER | DUMP | DUMP_GTID)))
    }

    /// Reads such a payload.
    pub fn parse(payload: &[u8]) -> Result<Request, Malformed> {
        let mut reader = Reader::new(payload, "binary log request");
        let name = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let (flags, server, start) = match reader.u8()? {
            DUMP => {
                let (offset, flags, server) = (reader.u32()?, reader.u16()?, reader.u32()?);
                (flags, server, Start::File(name(reader.rest()), offset.into()))
            }
            DUMP_GTID => {
                let (flags, server, _file, _offset) =
                    (reader.u16()?, reader.u32()?, reader.prefixed(4)?, reader.u64()?);
                let gtids = if reader.is_empty() { &[] } else { reader.prefixed(4)? };
                (flags, server, Start::After(GtidSet::decode(gtids)?))
            }
            _ => return Ok(Request::Register),
        };
        Ok(Request::Dump { start, waits: flags & NON_BLOCKING == 0 && server != 0 })
    }
}

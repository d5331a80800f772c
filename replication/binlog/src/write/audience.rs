//! Gives each reader its own view of the stored log, with the same offsets and GTIDs for all.
//!
//! An old server gets only the databases that it has, in its own dialect. Where that differs from what other readers get, the log
//! stores both forms. A reader receives padding of the same length in place of an event that is not meant for it.

use std::borrow::Cow;

use twofold_proto::{
    catalog::{mysql_replication::BinaryLog, way_back::WayBacks},
    wire::{Malformed, Reader},
};

use super::Events;
use crate::{
    Header, Invalid,
    bytes::{Read, Write},
    format::{CHECKSUM_BYTES, IGNORABLE, TABLE_ID_BYTES, event},
};

// Flags of stored headers, which MySQL does not use and no reader sees.
const ONLY_WAY_BACK: u16 = 0x2000;
const NOT_WAY_BACK: u16 = 0x4000;
/// It marks an incident that stands for a row which the log cannot represent. The row's database follows the message.
pub(super) const LACKS_ROW: u16 = 0x1000;

/// The type of an event without a meaning.
const PADDING: u8 = 28;
const EMPTY_EVENT_BYTES: usize = Header::BYTES + CHECKSUM_BYTES;

/// The readers of a statement or of rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Audience {
    /// The old server that has the database, and all readers that are not old servers.
    #[default]
    All,
    /// Only the former.
    WayBack,
    /// Only the latter.
    Others,
}

impl Audience {
    pub(super) fn flags(self) -> u16 {
        match self {
            Audience::All => 0,
            Audience::WayBack => ONLY_WAY_BACK,
            Audience::Others => NOT_WAY_BACK,
        }
    }
}

/// A reader of the log.
#[derive(Debug)]
pub struct Recipient {
    log: BinaryLog,
    user: String,
    /// Whether it has got the last table map.
    has_table: bool,
}

impl Recipient {
    /// One that is connected as this user.
    pub fn new(log: BinaryLog, user: String) -> Recipient {
        Recipient { log, user, has_table: true }
    }

    fn gets(&self, flags: u16, database: &[u8], way_backs: &WayBacks) -> bool {
        if way_backs.0.iter().all(|way_back| way_back.user != self.user) {
            return flags & ONLY_WAY_BACK == 0;
        }
        let carrier = way_backs.carrier(&String::from_utf8_lossy(database));
        flags & NOT_WAY_BACK == 0 && carrier.is_some_and(|way_back| way_back.user == self.user)
    }

    /// The events that it receives for a stored one.
    ///
    /// # Errors
    /// If the log lacks a row that it needs.
    pub fn view<'e>(&mut self, stored: &'e [u8], way_backs: &WayBacks) -> Result<Cow<'e, [u8]>, Invalid> {
        let header = Header::parse(stored)?;
        let body = stored
            .get(Header::BYTES..stored.len().saturating_sub(CHECKSUM_BYTES))
            .ok_or(Malformed("event"))?;
        let mut reader = Reader::new(body, "event");
        let is_wanted = match header.kind {
            event::QUERY => {
                let (_, length, _, _) = (reader.bytes(8)?, reader.u8()?, reader.u16()?, reader.prefixed(2)?);
                // Only BEGIN has no database.
                length == 0 || self.gets(header.flags, reader.bytes(length.into())?, way_backs)
            }
            event::TABLE_MAP => {
                reader.bytes(TABLE_ID_BYTES + 2)?;
                self.has_table = self.gets(header.flags, reader.prefixed(1)?, way_backs);
                self.has_table
            }
            event::WRITE_ROWS | event::UPDATE_ROWS | event::DELETE_ROWS => self.has_table,
            event::INCIDENT if header.flags & LACKS_ROW != 0 => {
                let (_, cause) = (reader.u16()?, reader.prefixed(1)?);
                if self.gets(header.flags, reader.rest(), way_backs) {
                    return Err(Invalid(String::from_utf8_lossy(cause).into()));
                }
                false
            }
            _ => true,
        };
        let flags = header.flags & !(ONLY_WAY_BACK | NOT_WAY_BACK);
        if is_wanted && flags == header.flags {
            return Ok(stored.into());
        }
        let mut events = Events::new(self.log, header.end.wrapping_sub(header.length).into());
        events.time_ms = u64::from(header.time) * 1000;
        match header.kind {
            _ if is_wanted => events.event(header.kind, flags, |out| out.extend_from_slice(body)),
            event::QUERY => events.empty_transaction(stored.len())?,
            _ => events.padding(stored.len()),
        }
        Ok(events.bytes.into())
    }
}

impl Events {
    fn padding(&mut self, bytes: usize) {
        self.event(PADDING, IGNORABLE, |out| out.resize(out.len() + bytes - EMPTY_EVENT_BYTES, 0));
    }

    /// Takes the place of a statement, so that the reader still records its GTID.
    fn empty_transaction(&mut self, bytes: usize) -> Result<(), Malformed> {
        self.event(event::QUERY, 0, |out| {
            // No thread, duration, database, error or settings.
            out.little(0, 8);
            out.little(0, 6);
            out.extend(b"BEGIN");
        });
        let commit_bytes = EMPTY_EVENT_BYTES + size_of::<u64>();
        let rest =
            bytes.checked_sub(self.bytes.len() + commit_bytes).filter(|rest| *rest >= EMPTY_EVENT_BYTES);
        self.padding(rest.ok_or(Malformed("statement"))?);
        self.commit(0);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use twofold_proto::{
        catalog::way_back::{Databases, WayBack},
        ids::TableId,
    };

    use super::*;
    use crate::write::{Statement, first_event};

    const LOG: BinaryLog = BinaryLog { uuid: 7, table: TableId(9) };

    /// The types of the events that a user receives. They must be contiguous and intact.
    fn received(stored: &Events, user: &str) -> Result<Vec<u8>, Invalid> {
        let databases = Databases::Only(["a".into()].into());
        let way_backs = WayBacks(vec![WayBack { user: "old".into(), is_mariadb: false, databases }]);
        let (mut recipient, mut rest, mut sent) =
            (Recipient::new(LOG, user.into()), &stored.bytes[..], Vec::new());
        while let Some((event, _)) = first_event(rest) {
            sent.extend_from_slice(&recipient.view(event, &way_backs)?);
            rest = &rest[event.len()..];
        }
        let (mut at, mut kinds) = (0, Vec::new());
        while let Some((event, _)) = first_event(&sent[at..]) {
            let (header, (content, checksum)) = (Header::parse(event)?, event.split_last_chunk().unwrap());
            at += event.len();
            assert_eq!((header.end as usize, header.flags & !IGNORABLE), (at, 0));
            assert_eq!(crc32fast::hash(content).to_le_bytes(), *checksum);
            kinds.push(header.kind);
        }
        assert_eq!(at, stored.bytes.len());
        Ok(kinds)
    }

    #[test]
    fn a_statement_for_other_readers_becomes_an_empty_transaction() {
        for (database, audience, expected) in [
            ("a", Audience::All, [true, true]),
            ("b", Audience::All, [false, true]),
            ("a", Audience::WayBack, [true, false]),
            ("a", Audience::Others, [false, true]),
        ] {
            let mut events = Events::new(LOG, 0);
            events.audience = audience;
            // No statement is shorter.
            events.define(1, &Statement::new(database, "TRUNCATE TABLE `a`.`t`".into()));
            for (user, is_sent) in ["old", "other"].into_iter().zip(expected) {
                let tail: &[u8] = if is_sent { &[] } else { &[PADDING, event::XID] };
                assert_eq!(received(&events, user), Ok([&[event::GTID, event::QUERY], tail].concat()));
            }
        }
    }

    #[test]
    fn a_missing_row_stops_only_the_readers_of_its_database() {
        let mut events = Events::new(LOG, 0);
        events.missing_row("b", "the cause");
        assert_eq!(received(&events, "old"), Ok(vec![PADDING]));
        assert_eq!(received(&events, "other"), Err(Invalid::new("the cause")));
    }
}

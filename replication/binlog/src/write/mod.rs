//! Turns this cluster's changes into the events of a binary log, as MySQL 8.0 writes them.

mod audience;
pub mod definitions;
mod mariadb;
mod objects;
pub mod partitions;
mod replica_table;
mod request;
mod rows;
mod words;

use twofold_proto::catalog::mysql_replication::BinaryLog;

pub use self::mariadb::mariadb_text;
pub use self::{
    audience::{Audience, Recipient},
    request::{Request, Start},
    rows::{RowsKind, TableEncoder},
};
use crate::{
    Header,
    bytes::Write,
    format::{
        ARTIFICIAL, CHECKSUM_BYTES, IGNORABLE, NO_FOREIGN_KEY_CHECKS, STATEMENT_END, SUPPRESS_USE,
        TABLE_ID_BYTES, event, status,
    },
    modes,
    table::collation_id,
};

/// The offset of a file's first event, after its magic number.
pub const FIRST_OFFSET: u64 = 4;
const FILE_PREFIX: &str = "twofold-bin.";
const VERSION: &str = "8.0.36-twofold";
const VERSION_NUMBER: u64 = 80_036;
/// The length of the fixed part of each type of event.
const FIXED_LENGTHS: [u8; 41] = [
    0, 13, 0, 8, 0, 0, 0, 0, 4, 0, 4, 0, 0, 0, 98, 0, 4, 26, 8, 0, 0, 0, 8, 8, 8, 2, 0, 0, 0, 10, 10, 10, 42,
    42, 0, 18, 52, 0, 10, 40, 0,
];
const CRC32: u8 = 1;
const LOST_EVENTS: u64 = 1;
/// `utf8mb4_general_ci`, which MariaDB has too.
const UNICODE: u16 = 45;

/// The name of the file with this number.
pub fn file_name(number: u64) -> String {
    format!("{FILE_PREFIX}{number:06}")
}

/// The number of the file with this name.
pub fn file_number(name: &str) -> Option<u64> {
    name.strip_prefix(FILE_PREFIX)?.parse().ok()
}

/// A logged statement.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Statement {
    /// Its default database.
    pub database: String,
    /// Its text.
    pub text: String,
    /// `sql_mode`.
    pub sql_mode: String,
    /// `collation_connection`, or an empty string.
    pub collation: String,
    /// An offset from UTC, or an empty string.
    pub time_zone: String,
    /// Whether it creates, alters or drops `database` itself.
    pub is_on_database: bool,
}

impl Statement {
    /// A statement that depends on no setting.
    pub fn new(database: &str, text: String) -> Statement {
        Statement { database: database.into(), text, ..Statement::default() }
    }

    fn on_database(database: &str, text: String) -> Statement {
        Statement { is_on_database: true, ..Statement::new(database, text) }
    }
}

/// Appends events to a file.
#[derive(Debug)]
pub struct Events {
    log: BinaryLog,
    /// The events that the caller has not taken.
    pub bytes: Vec<u8>,
    /// The offset in the file after them.
    pub offset: u64,
    /// The commit time of the next events, in milliseconds since 1970.
    pub time_ms: u64,
    /// The readers of the next statements and rows.
    pub audience: Audience,
}

impl Events {
    /// Continues a file at an offset.
    pub fn new(log: BinaryLog, offset: u64) -> Events {
        Events { log, bytes: Vec::new(), offset, time_ms: 0, audience: Audience::All }
    }

    fn event(&mut self, kind: u8, flags: u16, body: impl FnOnce(&mut Vec<u8>)) {
        let start = self.bytes.len();
        self.bytes.resize(start + Header::BYTES, 0);
        body(&mut self.bytes);
        let length = (self.bytes.len() + CHECKSUM_BYTES - start) as u64;
        self.offset += if flags & ARTIFICIAL == 0 { length } else { 0 };
        let (time, server) = ((self.time_ms / 1000) as u32, self.log.server_id());
        let header = Header { time, kind, server, length: length as u32, end: self.offset as u32, flags };
        self.bytes[start..start + Header::BYTES].copy_from_slice(&header.to_bytes());
        self.bytes.little(crc32fast::hash(&self.bytes[start..]).into(), CHECKSUM_BYTES);
    }

    fn describe_format(&mut self, flags: u16) {
        self.event(event::FORMAT_DESCRIPTION, flags, |out| {
            out.little(4, 2);
            out.extend(VERSION.bytes().chain([0; 50]).take(50));
            // A time here would tell replicas that the server has restarted.
            out.little(0, 4);
            out.push(Header::BYTES as u8);
            out.extend(FIXED_LENGTHS.into_iter().chain([CRC32]));
        });
    }

    /// Begins a file, which follows the transactions up to this number.
    pub fn begin_file(&mut self, previous: u64) {
        self.offset = FIRST_OFFSET;
        self.describe_format(0);
        let uuid = self.log.uuid;
        self.event(event::PREVIOUS_GTIDS, IGNORABLE, |out| {
            out.little((previous > 0).into(), 8);
            if previous > 0 {
                out.extend(uuid.to_be_bytes());
                [1, 1, previous + 1].into_iter().for_each(|number| out.little(number, 8));
            }
        });
    }

    fn rotate(&mut self, flags: u16, file: u64, offset: u64) {
        self.event(event::ROTATE, flags, |out| {
            out.little(offset, 8);
            out.extend(file_name(file).bytes());
        });
    }

    /// Ends a file, and names the next.
    pub fn end_file(&mut self, next: u64) {
        self.rotate(0, next, FIRST_OFFSET);
    }

    /// The events that tell a reader where its stream continues. No file has them.
    ///
    /// `has_checksum` is whether the reader expects one before it has seen a format description.
    pub fn preamble(log: BinaryLog, file: u64, offset: u64, has_checksum: bool) -> Vec<u8> {
        let mut events = Events::new(log, 0);
        events.rotate(ARTIFICIAL, file, offset);
        if !has_checksum {
            let length = events.bytes.len() - CHECKSUM_BYTES;
            events.bytes.truncate(length);
            events.bytes[9..13].copy_from_slice(&(length as u32).to_le_bytes());
        }
        if offset > FIRST_OFFSET {
            events.describe_format(ARTIFICIAL);
        }
        events.bytes
    }

    /// The event that tells an idle reader that it is at this position.
    pub fn heartbeat(log: BinaryLog, file: u64, offset: u64) -> Vec<u8> {
        let mut events = Events::new(log, offset);
        events.event(event::HEARTBEAT, ARTIFICIAL, |out| out.extend(file_name(file).bytes()));
        events.bytes
    }

    /// A replica stops if it filters out a statement that `has_statement` has not announced.
    fn gtid(&mut self, number: u64, has_statement: bool) {
        let (uuid, micros) = (self.log.uuid, self.time_ms * 1000);
        self.event(event::GTID, 0, |out| {
            out.push(has_statement.into());
            out.extend(uuid.to_be_bytes());
            out.little(number, 8);
            // The logical clock makes each transaction wait for the previous one.
            out.push(2);
            out.little(number - 1, 8);
            out.little(number, 8);
            out.little(micros, 7);
            // The transaction's length is not known yet.
            out.packed(0);
            out.little(VERSION_NUMBER, 4);
        });
    }

    fn query(&mut self, statement: &Statement, flags: u16) {
        let mut settings = vec![status::FLAGS];
        settings.little(status::NO_FOREIGN_KEY_CHECKS.into(), 4);
        settings.push(status::SQL_MODE);
        settings.little(modes::bits(&statement.sql_mode), 8);
        settings.extend(b"\x06\x03std");
        settings.push(status::CHARSETS);
        // It applies only to literals. MariaDB stops at the collations that MySQL 8.0 added, but nothing can stand in for the
        // accent-sensitive ones.
        let is_replaced = matches!(&*statement.collation, "utf8mb4_0900_ai_ci" | "utf8mb4_0900_bin");
        let collation = collation_id(&statement.collation).filter(|_| !is_replaced);
        for id in [UNICODE, collation.unwrap_or(UNICODE), UNICODE] {
            settings.little(id.into(), 2);
        }
        settings.push(status::TIME_ZONE);
        settings.prefixed(
            if statement.time_zone.is_empty() { b"+00:00" } else { statement.time_zone.as_bytes() },
            1,
        );
        settings.extend([status::EXPLICIT_TIMESTAMP_DEFAULTS, 1, status::REQUIRES_PRIMARY_KEY, 0]);
        self.event(event::QUERY, flags, |out| {
            // The thread, the duration, the database's length and the error.
            out.little(0, 8);
            out.push(statement.database.len() as u8);
            out.little(0, 2);
            out.prefixed(&settings, 2);
            out.extend(statement.database.bytes().chain([0]).chain(statement.text.bytes()));
        });
    }

    /// Writes a statement as the transaction with this number.
    pub fn define(&mut self, number: u64, statement: &Statement) {
        self.gtid(number, true);
        self.query(
            statement,
            self.audience.flags() | if statement.is_on_database { SUPPRESS_USE } else { 0 },
        );
    }

    /// Writes, as the transaction with this number, an event that stops replicas because changes are missing.
    pub fn incident(&mut self, number: u64, text: &str) {
        self.gtid(number, false);
        self.event(event::INCIDENT, 0, |out| put_incident(text, out));
    }

    /// Stands for rows of the open transaction that the log cannot represent. The readers of their database get an error here.
    pub fn missing_row(&mut self, database: &str, cause: &str) {
        self.event(event::INCIDENT, audience::LACKS_ROW, |out| {
            put_incident(cause, out);
            out.extend(database.bytes());
        });
    }

    /// Begins the transaction with this number.
    pub fn begin(&mut self, number: u64) {
        self.gtid(number, false);
        self.query(&Statement::new("", "BEGIN".into()), 0);
    }

    /// Sets the time zone, an offset, in which replicas compute the generated columns of the transaction's next rows. Only a
    /// statement can carry it.
    pub fn set_time_zone(&mut self, time_zone: String) {
        self.query(&Statement { time_zone, ..Statement::new("", "SAVEPOINT `time_zone`".into()) }, 0);
    }

    /// Writes row images of one table. The log has the effects of cascades, so replicas must not run them.
    pub fn rows(&mut self, table: &TableEncoder, kind: RowsKind, images: &[u8]) {
        self.event(event::TABLE_MAP, self.audience.flags(), |out| out.extend_from_slice(&table.map));
        let (kind, are_old): (_, &[bool]) = match kind {
            RowsKind::Insert => (event::WRITE_ROWS, &[false]),
            RowsKind::Update => (event::UPDATE_ROWS, &[true, false]),
            RowsKind::Delete => (event::DELETE_ROWS, &[true]),
        };
        self.event(kind, 0, |out| {
            let columns = table.table.columns.len();
            out.extend_from_slice(&table.map[..TABLE_ID_BYTES]);
            out.little((STATEMENT_END | NO_FOREIGN_KEY_CHECKS).into(), 2);
            // The length of the extra data, which counts itself.
            out.little(2, 2);
            out.packed(columns as u64);
            are_old.iter().for_each(|&is_old| table.put_present(is_old, out));
            out.extend_from_slice(images);
        });
    }

    /// Ends a transaction, whose XID is its epoch.
    pub fn commit(&mut self, epoch: u64) {
        self.event(event::XID, 0, |out| out.little(epoch, 8));
    }
}

fn put_incident(text: &str, out: &mut Vec<u8>) {
    out.little(LOST_EVENTS, 2);
    out.prefixed(&text.as_bytes()[..text.floor_char_boundary(255)], 1);
}

/// The first whole event of these bytes, and the number of its transaction if it begins one.
pub fn first_event(bytes: &[u8]) -> Option<(&[u8], Option<u64>)> {
    const NUMBER_OFFSET: usize = Header::BYTES + 1 + size_of::<u128>();
    let header = Header::parse(bytes).ok()?;
    let event = bytes.get(..(header.length as usize).max(Header::BYTES))?;
    let number =
        event.get(NUMBER_OFFSET..).and_then(<[u8]>::first_chunk).filter(|_| header.kind == event::GTID);
    Some((event, number.map(|number| u64::from_le_bytes(*number))))
}

/// Whether an event belongs to the transaction before it.
pub fn is_in_transaction(event: &[u8]) -> bool {
    let between = [event::FORMAT_DESCRIPTION, event::PREVIOUS_GTIDS, event::ROTATE];
    Header::parse(event).is_ok_and(|header| !between.contains(&header.kind))
}

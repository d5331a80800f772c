//! The constants of the binary log, and the header of its events.

use twofold_proto::wire::{Malformed, Reader, Writer};

/// The types of events.
pub(crate) mod event {
    pub const QUERY: u8 = 2;
    pub const STOP: u8 = 3;
    pub const ROTATE: u8 = 4;
    pub const INTVAR: u8 = 5;
    pub const RAND: u8 = 13;
    pub const USER_VAR: u8 = 14;
    pub const FORMAT_DESCRIPTION: u8 = 15;
    pub const XID: u8 = 16;
    pub const WRITE_ROWS_V1: u8 = 23;
    pub const UPDATE_ROWS_V1: u8 = 24;
    pub const DELETE_ROWS_V1: u8 = 25;
    pub const INCIDENT: u8 = 26;
    pub const HEARTBEAT: u8 = 27;
    pub const TABLE_MAP: u8 = 19;
    pub const ROWS_QUERY: u8 = 29;
    pub const WRITE_ROWS: u8 = 30;
    pub const UPDATE_ROWS: u8 = 31;
    pub const DELETE_ROWS: u8 = 32;
    pub const GTID: u8 = 33;
    pub const ANONYMOUS_GTID: u8 = 34;
    pub const PREVIOUS_GTIDS: u8 = 35;
    pub const TRANSACTION_CONTEXT: u8 = 36;
    pub const VIEW_CHANGE: u8 = 37;
    pub const XA_PREPARE: u8 = 38;
    pub const PARTIAL_UPDATE_ROWS: u8 = 39;
    pub const TRANSACTION_PAYLOAD: u8 = 40;
    pub const TAGGED_GTID: u8 = 42;
    pub const MARIADB_ANNOTATE_ROWS: u8 = 160;
    pub const MARIADB_CHECKPOINT: u8 = 161;
    pub const MARIADB_GTID: u8 = 162;
    pub const MARIADB_GTID_LIST: u8 = 163;
    pub const MARIADB_START_ENCRYPTION: u8 = 164;
    pub const MARIADB_COMPRESSED: std::ops::RangeInclusive<u8> = 165..=171;
}

/// The types of columns.
pub(crate) mod column {
    pub const TINY: u8 = 1;
    pub const SHORT: u8 = 2;
    pub const LONG: u8 = 3;
    pub const FLOAT: u8 = 4;
    pub const DOUBLE: u8 = 5;
    pub const TIMESTAMP: u8 = 7;
    pub const LONGLONG: u8 = 8;
    pub const INT24: u8 = 9;
    pub const DATE: u8 = 10;
    pub const TIME: u8 = 11;
    pub const DATETIME: u8 = 12;
    pub const YEAR: u8 = 13;
    pub const VARCHAR: u8 = 15;
    pub const BIT: u8 = 16;
    pub const TIMESTAMP2: u8 = 17;
    pub const DATETIME2: u8 = 18;
    pub const TIME2: u8 = 19;
    pub const JSON: u8 = 245;
    pub const DECIMAL: u8 = 246;
    pub const ENUM: u8 = 247;
    pub const SET: u8 = 248;
    pub const BLOB: u8 = 252;
    pub const VECTOR: u8 = 242;
    pub const GEOMETRY: u8 = 255;
    pub const STRING: u8 = 254;
}

/// The codes of a query's status variables.
pub(crate) mod status {
    pub const FLAGS: u8 = 0;
    pub const SQL_MODE: u8 = 1;
    pub const AUTO_INCREMENT: u8 = 3;
    pub const CHARSETS: u8 = 4;
    pub const TIME_ZONE: u8 = 5;
    pub const CATALOG: u8 = 6;
    pub const TIME_NAMES: u8 = 7;
    pub const DATABASE_COLLATION: u8 = 8;
    pub const TABLES_FOR_UPDATE: u8 = 9;
    pub const INVOKER: u8 = 11;
    pub const UPDATED_DATABASES: u8 = 12;
    pub const MICROSECONDS: u8 = 13;
    pub const EXPLICIT_TIMESTAMP_DEFAULTS: u8 = 16;
    pub const XID: u8 = 17;
    pub const UTF8MB4_COLLATION: u8 = 18;
    pub const REQUIRES_PRIMARY_KEY: u8 = 19;
    pub const TABLE_ENCRYPTION: u8 = 20;
    pub const MARIADB_MICROSECONDS: u8 = 128;
    pub const MARIADB_XID: u8 = 129;
    pub const MARIADB_ALTER_PHASE: u8 = 130;
    pub const MARIADB_COLLATIONS: u8 = 131;
    /// The bit of [`FLAGS`] for `foreign_key_checks = 0`.
    pub const NO_FOREIGN_KEY_CHECKS: u32 = 1 << 26;
    /// MariaDB's bit for `explicit_defaults_for_timestamp`.
    pub const MARIADB_EXPLICIT_TIMESTAMP_DEFAULTS: u32 = 1 << 24;
    /// The bits for `sql_auto_is_null`, `autocommit` and `unique_checks`, and for MariaDB's `check_constraint_checks` and
    /// `sql_if_exists`. They can only make a statement fail here that has succeeded at the source.
    pub const HARMLESS_FLAGS: u32 = 1 << 14 | 1 << 19 | 1 << 27 | 1 << 15 | 1 << 28;
}

/// The flags whose meaning is known. Those without a constant below concern only a server's own replicas.
pub(crate) mod known_flags {
    /// The lowest ten, and MariaDB's `skip_replication`.
    pub const HEADER: u16 = 0x83ff;
    /// Exact BIT lengths, a referenced table, a generated invisible key, and MariaDB's flag for triggers.
    pub const TABLE_MAP: u16 = 0x4007;
    /// The end of a statement, unchecked foreign and unique keys, complete rows, and MariaDB's unchecked constraints.
    pub const ROWS: u16 = 0x8f;
    /// The transaction may have statements.
    pub const GTID: u8 = 1;
    /// Several engines, a thread ID, and the three phases of an ALTER, which its statement event repeats.
    pub const MARIADB_GTID: u8 = 0x1f;
}

/// A flag of the header: the statement may concern a temporary table.
pub(crate) const THREAD_SPECIFIC: u16 = 4;
/// A flag of the header: a statement's database need not exist, so `mysqlbinlog` prints no `use`.
pub(crate) const SUPPRESS_USE: u16 = 0x8;
/// A flag of the header: the event is not part of a file.
pub(crate) const ARTIFICIAL: u16 = 0x20;
/// A flag of the header: a reader that does not know the event may skip it.
pub(crate) const IGNORABLE: u16 = 0x80;
/// A flag of a rows event: it is the last one of its statement.
pub(crate) const STATEMENT_END: u16 = 1;
/// A flag of a rows event: `foreign_key_checks` was off.
pub(crate) const NO_FOREIGN_KEY_CHECKS: u16 = 2;
pub(crate) const TABLE_ID_BYTES: usize = 6;
pub(crate) const CHECKSUM_BYTES: usize = 4;

/// The bytes of the fraction of a temporal value with so many digits, and the microseconds of its unit.
pub(crate) fn fraction(digits: u8) -> (usize, u64) {
    let bytes = digits.min(6).div_ceil(2);
    (bytes.into(), 100u64.pow(3 - u32::from(bytes)))
}

/// The start of every event.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Header {
    /// Seconds since 1970.
    pub time: u32,
    /// The type.
    pub kind: u8,
    /// The `server_id` of the server where it originated.
    pub server: u32,
    /// Its length, with this header and the checksum.
    pub length: u32,
    /// The offset of its end in its file, or 0.
    pub end: u32,
    /// Its flags.
    pub flags: u16,
}

impl Header {
    /// Its length.
    pub const BYTES: usize = 19;

    pub(crate) fn to_bytes(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(Header::BYTES);
        out.put_u32(self.time);
        out.put_u8(self.kind);
        [self.server, self.length, self.end].into_iter().for_each(|field| out.put_u32(field));
        out.put_u16(self.flags);
        out
    }

    /// Reads the header of an event.
    pub fn parse(event: &[u8]) -> Result<Header, Malformed> {
        let mut reader = Reader::new(event, "event header");
        let (time, kind, server) = (reader.u32()?, reader.u8()?, reader.u32()?);
        Ok(Header { time, kind, server, length: reader.u32()?, end: reader.u32()?, flags: reader.u16()? })
    }
}

/// The SQL modes that mean the same in MySQL, MariaDB and Twofold.
pub mod modes {
    const KNOWN: [(&str, u32); 16] = [
        ("REAL_AS_FLOAT", 0),
        ("PIPES_AS_CONCAT", 1),
        ("ANSI_QUOTES", 2),
        ("IGNORE_SPACE", 3),
        ("ONLY_FULL_GROUP_BY", 5),
        ("NO_UNSIGNED_SUBTRACTION", 6),
        ("NO_AUTO_VALUE_ON_ZERO", 19),
        ("NO_BACKSLASH_ESCAPES", 20),
        ("STRICT_TRANS_TABLES", 21),
        ("STRICT_ALL_TABLES", 22),
        ("NO_ZERO_IN_DATE", 23),
        ("NO_ZERO_DATE", 24),
        ("ALLOW_INVALID_DATES", 25),
        ("ERROR_FOR_DIVISION_BY_ZERO", 26),
        ("HIGH_NOT_PRECEDENCE", 29),
        ("NO_ENGINE_SUBSTITUTION", 30),
    ];

    /// Modes that only stand for others, or that affect no row or definition.
    const HARMLESS: [(&str, u32); 8] = [
        ("IGNORE_BAD_TABLE_OPTIONS", 4),
        ("NO_DIR_IN_CREATE", 7),
        ("NO_KEY_OPTIONS", 13),
        ("NO_TABLE_OPTIONS", 14),
        ("NO_FIELD_OPTIONS", 15),
        ("ANSI", 18),
        ("TRADITIONAL", 27),
        ("NO_AUTO_CREATE_USER", 28),
    ];

    /// The bits that are neither among those nor harmless.
    pub fn other_bits(bits: u64) -> u64 {
        KNOWN.iter().chain(&HARMLESS).fold(bits, |left, (_, bit)| left & !(1 << bit))
    }

    /// Likewise, for comma-separated modes.
    pub fn other_names(names: &str) -> Vec<&str> {
        let is_other = |name: &&str| KNOWN.iter().chain(&HARMLESS).all(|(known, _)| known != name);
        names.split_terminator(',').filter(is_other).collect()
    }

    /// The bits of those among the comma-separated modes.
    pub fn bits(names: &str) -> u64 {
        KNOWN
            .iter()
            .filter(|(known, _)| names.split(',').any(|name| name == *known))
            .map(|(_, bit)| 1 << bit)
            .sum()
    }

    /// The names of those among the bits.
    pub fn names(bits: u64) -> String {
        let set = KNOWN.iter().filter(|(_, bit)| bits >> bit & 1 != 0);
        set.map(|(name, _)| *name).collect::<Vec<_>>().join(",")
    }
}

//! Reads a statement event, with the settings of its session.

use twofold_expr::{charset::Charset, collation};
use twofold_proto::wire::{Malformed, Reader};

use crate::{
    Header,
    bytes::Read,
    format::{THREAD_SPECIFIC, status},
    modes,
    table::literal,
};

/// More updated databases than this are not listed.
const LISTED_DATABASES_MAX: u8 = 16;
/// The phases of MariaDB's two-phase ALTER. Only the commit has an effect.
const ALTER_STARTS: u8 = 2;
const ALTER_COMMITS: u8 = 4;
const ALTER_ROLLS_BACK: u8 = 8;

#[derive(Debug, Default)]
pub(super) struct Query {
    /// The default database, or an empty string.
    pub database: String,
    pub text: String,
    /// Whether its text has bytes that its character set lacks, or one that Twofold does not have.
    pub is_garbled: bool,
    /// The first circumstance that may change its meaning, and that a session here cannot reproduce.
    pub doubt: Option<String>,
    /// Whether it only announces or withdraws an ALTER.
    pub is_tentative: bool,
    /// Whether one of its names may mean a temporary table.
    pub is_thread_specific: bool,
    pub sql_mode: String,
    /// The number of `collation_server`, which a new database inherits.
    pub server_collation: u16,
    /// The number of MySQL's `default_collation_for_utf8mb4`.
    pub utf8mb4_collation: Option<u16>,
    /// Whether `explicit_defaults_for_timestamp` is off.
    pub has_implicit_timestamp_defaults: bool,
    /// The databases that it has written, if the server lists them.
    pub updated_databases: Option<Vec<String>>,
    /// The session's time zone, if the statement depends on it.
    pub time_zone: Option<String>,
    /// When it started, since 1970.
    pub seconds: u32,
    micros: u64,
    client_charset: u16,
    connection_collation: u16,
    skips_foreign_keys: bool,
}

/// The name of a collation that Twofold has.
pub(super) fn collation_name(id: u16) -> Option<&'static str> {
    collation::all().find(|known| known.id == id).map(|known| known.name)
}

impl Query {
    pub fn parse(header: Header, body: &[u8], is_mariadb: bool) -> Result<Query, Malformed> {
        let mut reader = Reader::new(body, "statement event");
        let (_thread_and_duration, database_bytes, error) = (reader.u64()?, reader.u8()?, reader.u16()?);
        let mut query = Query {
            seconds: header.time,
            is_thread_specific: header.flags & THREAD_SPECIFIC != 0,
            ..Query::default()
        };
        if error != 0 {
            query.add_doubt(format!("it ended with error {error} at the source"));
        }
        query.read_settings(&mut Reader::new(reader.prefixed(2)?, "statement event"), is_mariadb)?;
        query.database = String::from_utf8_lossy(reader.bytes(database_bytes.into())?).into();
        let (_, text) = (reader.u8()?, reader.rest());
        let charset = Charset::from_id(query.client_charset).or(text.is_ascii().then_some(Charset::Ascii));
        let decoded = charset.and_then(|charset| charset.decode(text));
        query.is_garbled = decoded.is_none();
        query.text = decoded.unwrap_or_else(|| String::from_utf8_lossy(text)).into_owned();
        Ok(query)
    }

    fn add_doubt(&mut self, reason: String) {
        self.doubt.get_or_insert(reason);
    }

    fn read_settings(&mut self, reader: &mut Reader<'_>, is_mariadb: bool) -> Result<(), Malformed> {
        while !reader.is_empty() {
            match reader.u8()? {
                status::FLAGS => self.read_flags(reader.u32()?, is_mariadb),
                status::SQL_MODE => {
                    let bits = reader.u64()?;
                    self.sql_mode = modes::names(bits);
                    if let other @ 1.. = modes::other_bits(bits) {
                        self.add_doubt(format!(
                            "its sql_mode has the unsupported bit {}",
                            other.trailing_zeros()
                        ));
                    }
                }
                status::CHARSETS => {
                    (self.client_charset, self.connection_collation) = (reader.u16()?, reader.u16()?);
                    self.server_collation = reader.u16()?;
                }
                status::TIME_ZONE => {
                    self.time_zone = Some(String::from_utf8_lossy(reader.prefixed(1)?).into())
                }
                status::MICROSECONDS | status::MARIADB_MICROSECONDS => {
                    self.micros = reader.little(3)?.min(999_999)
                }
                status::EXPLICIT_TIMESTAMP_DEFAULTS => {
                    self.has_implicit_timestamp_defaults = reader.u8()? == 0
                }
                status::UTF8MB4_COLLATION => self.utf8mb4_collation = Some(reader.u16()?),
                status::UPDATED_DATABASES => self.updated_databases = read_names(reader)?,
                status::MARIADB_ALTER_PHASE => {
                    let phase = reader.u8()?;
                    if phase & (ALTER_COMMITS | ALTER_ROLLS_BACK) != 0 {
                        let _start = reader.u64()?;
                    }
                    self.is_tentative = phase & (ALTER_STARTS | ALTER_ROLLS_BACK) != 0;
                }
                status::MARIADB_COLLATIONS => {
                    let count = reader.u8()?;
                    if !reader.bytes(4 * usize::from(count))?.is_empty() {
                        self.add_doubt("its session has character_set_collations".into());
                    }
                }
                // These two matter only for computed values, and a table that gets any is copied.
                status::TIME_NAMES => _ = reader.u16()?,
                status::AUTO_INCREMENT => _ = reader.u32()?,
                // The others affect no result of a statement that has succeeded.
                status::CATALOG => _ = reader.prefixed(1)?,
                status::DATABASE_COLLATION => _ = reader.u16()?,
                status::TABLES_FOR_UPDATE | status::XID | status::MARIADB_XID => _ = reader.u64()?,
                status::INVOKER => _ = (reader.prefixed(1)?, reader.prefixed(1)?),
                status::REQUIRES_PRIMARY_KEY | status::TABLE_ENCRYPTION => _ = reader.u8()?,
                // Variables have no lengths, so the rest cannot be read.
                other => {
                    self.add_doubt(format!("it has the unknown status variable {other}"));
                    break;
                }
            }
        }
        Ok(())
    }

    fn read_flags(&mut self, flags: u32, is_mariadb: bool) {
        let mut known = status::NO_FOREIGN_KEY_CHECKS | status::HARMLESS_FLAGS;
        self.skips_foreign_keys = flags & status::NO_FOREIGN_KEY_CHECKS != 0;
        if is_mariadb {
            known |= status::MARIADB_EXPLICIT_TIMESTAMP_DEFAULTS;
            self.has_implicit_timestamp_defaults = flags & status::MARIADB_EXPLICIT_TIMESTAMP_DEFAULTS == 0;
        }
        if flags & !known != 0 {
            self.add_doubt(format!("its session has the unknown flags {:#x}", flags & !known));
        }
    }

    fn unicode_collation(&self) -> Option<&'static str> {
        collation_name(self.connection_collation).filter(|name| name.starts_with("utf8"))
    }

    /// Whether its literals have the same bytes in the text, which is Unicode by now, as they had at the source.
    pub fn has_exact_literals(&self) -> bool {
        let is_unicode =
            matches!(Charset::from_id(self.client_charset), Some(Charset::Utf8mb4 | Charset::Utf8mb3));
        !self.is_garbled && (self.text.is_ascii() || is_unicode && self.unicode_collation().is_some())
    }

    /// The statement that gives a session these settings, except for the time zone.
    pub fn settings(&self, sql_mode: &str) -> String {
        format!(
            "SET sql_mode = {}, foreign_key_checks = {}, collation_connection = {}, timestamp = {}.{:06}",
            literal(sql_mode),
            u8::from(!self.skips_foreign_keys),
            literal(self.unicode_collation().unwrap_or("utf8mb4_general_ci")),
            self.seconds,
            self.micros
        )
    }
}

fn read_names(reader: &mut Reader<'_>) -> Result<Option<Vec<String>>, Malformed> {
    let count = reader.u8()?;
    let name = |_| {
        let mut name = Vec::new();
        while let byte @ 1.. = reader.u8()? {
            name.push(byte);
        }
        Ok(String::from_utf8_lossy(&name).into_owned())
    };
    (count <= LISTED_DATABASES_MAX).then(|| (0..count).map(name).collect()).transpose()
}

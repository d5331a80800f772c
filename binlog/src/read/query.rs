//! Reads a statement event, with the settings of its session.

use twofold_expr::{charset::Charset, collator};
use twofold_proto::wire::{Malformed, Reader};

use crate::{Header, bytes::Read, format::status, modes, table::literal};

/// More updated databases than this are not listed.
const LISTED_DATABASES_MAX: u8 = 16;

#[derive(Debug, Default)]
pub(super) struct Query {
    /// The default database, or an empty string.
    pub database: String,
    pub text: String,
    /// Whether its text has bytes that its character set lacks, or one that Twofold does not have.
    pub is_garbled: bool,
    pub sql_mode: String,
    /// The number of `collation_server`, which a new database inherits.
    pub server_collation: u16,
    client_charset: u16,
    connection_collation: u16,
    skips_foreign_keys: bool,
    time_zone: Option<String>,
    seconds: u32,
    micros: u64,
}

/// The name of a collation that Twofold has.
pub(super) fn collation_name(id: u16) -> Option<&'static str> {
    collator::all().find(|known| known.id == id).map(|known| known.name)
}

impl Query {
    pub fn parse(header: Header, body: &[u8]) -> Result<Query, Malformed> {
        let mut reader = Reader::new(body, "statement event");
        let (_thread_and_duration, database_bytes, _error) = (reader.u64()?, reader.u8()?, reader.u16()?);
        let mut query = Query { seconds: header.time, ..Query::default() };
        query.read_settings(&mut Reader::new(reader.prefixed(2)?, "statement event"))?;
        query.database = String::from_utf8_lossy(reader.bytes(database_bytes.into())?).into();
        let (_, text) = (reader.u8()?, reader.rest());
        let charset = Charset::from_id(query.client_charset).or(text.is_ascii().then_some(Charset::Ascii));
        let decoded = charset.and_then(|charset| charset.decode(text));
        query.is_garbled = decoded.is_none();
        query.text = decoded.unwrap_or_else(|| String::from_utf8_lossy(text)).into_owned();
        Ok(query)
    }

    /// Variables have no lengths, so the first unknown one ends the list. None that matters here follows it.
    fn read_settings(&mut self, reader: &mut Reader<'_>) -> Result<(), Malformed> {
        while !reader.is_empty() {
            match reader.u8()? {
                status::FLAGS => self.skips_foreign_keys = reader.u32()? & status::NO_FOREIGN_KEY_CHECKS != 0,
                status::SQL_MODE => self.sql_mode = modes::names(reader.u64()?),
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
                status::CATALOG => _ = reader.prefixed(1)?,
                status::TIME_NAMES | status::DATABASE_COLLATION => _ = reader.u16()?,
                status::AUTO_INCREMENT => _ = reader.u32()?,
                status::TABLES_FOR_UPDATE => _ = reader.u64()?,
                status::INVOKER => _ = (reader.prefixed(1)?, reader.prefixed(1)?),
                status::UPDATED_DATABASES => {
                    for _ in 0..Some(reader.u8()?).filter(|count| *count <= LISTED_DATABASES_MAX).unwrap_or(0)
                    {
                        while reader.u8()? != 0 {}
                    }
                }
                _ => break,
            }
        }
        Ok(())
    }

    /// The statement that gives a session these settings, except for the time zone.
    pub fn settings(&self) -> String {
        // The text is Unicode by now, and so are its literals.
        let unicode = collation_name(self.connection_collation).filter(|name| name.starts_with("utf8"));
        format!(
            "SET sql_mode = {}, foreign_key_checks = {}, collation_connection = {}, timestamp = {}.{:06}",
            literal(&self.sql_mode),
            u8::from(!self.skips_foreign_keys),
            literal(unicode.unwrap_or("utf8mb4_general_ci")),
            self.seconds,
            self.micros
        )
    }

    /// The session's time zone, if the statement depends on it.
    pub fn time_zone(&self) -> Option<String> {
        self.time_zone.clone()
    }
}

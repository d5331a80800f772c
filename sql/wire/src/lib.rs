//! The MySQL client/server protocol as bytes: packets, handshake, commands, results. No IO.
//!
//! Facts are from the protocol's public description (MySQL's «Client/Server Protocol» pages, MariaDB's «Clients & Servers»).

pub mod command;
pub mod compression;
pub mod handshake;
pub mod packet;
pub mod password;
pub mod result;

/// What client and server can do, as both say in the handshake.
pub mod capability {
    /// Affected rows are those that were found, not those that were changed.
    pub const FOUND_ROWS: u32 = 1 << 1;
    /// The handshake may name a database.
    pub const CONNECT_WITH_DB: u32 = 1 << 3;
    /// Packets travel in frames that are compressed with zlib.
    pub const COMPRESS: u32 = 1 << 5;
    /// The client sends files for LOAD DATA LOCAL.
    pub const LOCAL_FILES: u32 = 1 << 7;
    /// The handshake and all after it have the layout of MySQL 4.1.
    pub const PROTOCOL_41: u32 = 1 << 9;
    /// The client is a shell, whose idle time is limited by `interactive_timeout`.
    pub const INTERACTIVE: u32 = 1 << 10;
    /// The client goes on with TLS.
    pub const SSL: u32 = 1 << 11;
    /// Passwords are scrambled as since MySQL 4.1.
    pub const SECURE_CONNECTION: u32 = 1 << 15;
    /// A query may be several statements.
    pub const MULTI_STATEMENTS: u32 = 1 << 16;
    /// The client reads several results of one query, as a CALL returns them.
    pub const MULTI_RESULTS: u32 = 1 << 17;
    /// The client reads the OUT parameters of a prepared CALL as a result.
    pub const PREPARED_MULTI_RESULTS: u32 = 1 << 18;
    /// The handshake names the authentication method.
    pub const PLUGIN_AUTH: u32 = 1 << 19;
    /// The handshake tells things about the client.
    pub const CONNECT_ATTRS: u32 = 1 << 20;
    /// The scrambled password has a length of LEB kind.
    pub const PLUGIN_AUTH_LENENC: u32 = 1 << 21;
    /// An OK can list changes of the session's state.
    pub const SESSION_TRACK: u32 = 1 << 23;
    /// Results end with an OK instead of an EOF.
    pub const DEPRECATE_EOF: u32 = 1 << 24;
    /// Like [`COMPRESS`], with zstd. The handshake ends with the level.
    pub const ZSTD: u32 = 1 << 26;

    /// What this server offers: the above, and long passwords (1), long flags (4), ODBC (64), spaces after function
    /// names (256), interactive clients (1024) and transactions (8192).
    pub const OFFERED: u32 = FOUND_ROWS
        | CONNECT_WITH_DB
        | LOCAL_FILES
        | INTERACTIVE
        | PROTOCOL_41
        | SECURE_CONNECTION
        | MULTI_STATEMENTS
        | PLUGIN_AUTH
        | CONNECT_ATTRS
        | PLUGIN_AUTH_LENENC
        | DEPRECATE_EOF
        | COMPRESS
        | ZSTD
        | SESSION_TRACK
        | 1
        | 1 << 2
        | 1 << 6
        | 1 << 8
        | 1 << 10
        | 1 << 13
        | MULTI_RESULTS
        | PREPARED_MULTI_RESULTS;
}

/// What a server says of a session with each answer.
pub mod status {
    /// A transaction is open.
    pub const IN_TRANSACTION: u16 = 1;
    /// Each statement is a transaction of its own.
    pub const AUTOCOMMIT: u16 = 1 << 1;
    /// Another result follows.
    pub const MORE_RESULTS: u16 = 1 << 3;
    /// The rows wait in a cursor for COM_STMT_FETCH.
    pub const CURSOR_EXISTS: u16 = 1 << 6;
    /// The cursor is exhausted and closed.
    pub const LAST_ROW_SENT: u16 = 1 << 7;
    /// The session has `NO_BACKSLASH_ESCAPES`, so drivers must escape strings by doubling quotes.
    pub const NO_BACKSLASH_ESCAPES: u16 = 1 << 9;
    /// The result holds the OUT parameters of a prepared CALL.
    pub const OUT_PARAMETERS: u16 = 1 << 12;
    /// The open transaction is read-only.
    pub const IN_READ_ONLY_TRANSACTION: u16 = 1 << 13;
    /// The OK lists changes of the session's state.
    pub const SESSION_STATE_CHANGED: u16 = 1 << 14;
}

/// Flags of a column definition.
pub mod flag {
    /// It has no NULL.
    pub const NOT_NULL: u16 = 1;
    /// It is part of the primary key.
    pub const PRIMARY_KEY: u16 = 1 << 1;
    /// The only column of a unique index.
    pub const UNIQUE_KEY: u16 = 1 << 2;
    /// The first column of any other index.
    pub const MULTIPLE_KEY: u16 = 1 << 3;
    /// It is a TEXT or BLOB.
    pub const BLOB: u16 = 1 << 4;
    /// UNSIGNED.
    pub const UNSIGNED: u16 = 1 << 5;
    /// ZEROFILL.
    pub const ZEROFILL: u16 = 1 << 6;
    /// It has the binary character set or a binary collation.
    pub const BINARY: u16 = 1 << 7;
    /// It is an ENUM.
    pub const ENUM: u16 = 1 << 8;
    /// AUTO_INCREMENT.
    pub const AUTO_INCREMENT: u16 = 1 << 9;
    /// A TIMESTAMP that is set automatically.
    pub const TIMESTAMP: u16 = 1 << 10;
    /// It is a SET.
    pub const SET: u16 = 1 << 11;
    /// It has no default.
    pub const NO_DEFAULT: u16 = 1 << 12;
    /// ON UPDATE CURRENT_TIMESTAMP.
    pub const ON_UPDATE_NOW: u16 = 1 << 13;
    /// It is part of some key.
    pub const PART_OF_KEY: u16 = 1 << 14;

    /// The flags if the condition holds, and otherwise none.
    pub fn when(condition: bool, flags: u16) -> u16 {
        if condition { flags } else { 0 }
    }
}

/// Collations by their numbers on the wire.
pub mod collation {
    /// Bytes, not text.
    pub const BINARY: u16 = 63;
    /// utf8mb4_0900_ai_ci, by which MySQL tells of text, whatever it compares by.
    pub const UTF8MB4: u16 = 255;
}

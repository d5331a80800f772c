//! The character sets of text columns, and the properties that MySQL lists for a collation. `collator` has the collations.

use twofold_proto::{
    catalog::ColumnDef,
    collation::{Collation, Repertoire},
};

use super::error::{SqlError, codes};

/// A collation that there is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Named {
    /// Its name.
    pub name: &'static str,
    /// Its character set.
    pub charset: &'static str,
    /// Its number on the wire.
    pub id: u16,
    /// Whether it is its character set's default.
    pub is_default: bool,
    /// Whether spaces at the end count.
    pub pads: bool,
}

/// A character set of text columns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ColumnCharset {
    /// Its name.
    pub name: &'static str,
    /// Its default collation.
    pub default: Collation,
    /// The length of its longest character, in bytes.
    pub char_bytes: u8,
}

/// UTF-8 limited to the Basic Multilingual Plane.
pub const UTF8MB3: ColumnCharset = ColumnCharset {
    name: "utf8mb3",
    default: Collation::Mb3GeneralCi,
    char_bytes: Repertoire::Mb3.char_bytes(),
};
/// UTF-8.
pub const UTF8MB4: ColumnCharset =
    ColumnCharset { name: "utf8mb4", default: Collation::AiCi, char_bytes: Repertoire::Unicode.char_bytes() };
/// Windows-1252.
pub const LATIN1: ColumnCharset = ColumnCharset {
    name: "latin1",
    default: Collation::Latin1SwedishCi,
    char_bytes: Repertoire::Latin1.char_bytes(),
};
/// Seven-bit ASCII.
pub const ASCII: ColumnCharset = ColumnCharset {
    name: "ascii",
    default: Collation::AsciiGeneralCi,
    char_bytes: Repertoire::Ascii.char_bytes(),
};

/// The character set of this name.
///
/// # Errors
/// 1235 if text columns cannot have it.
pub fn charset_by_name(name: &str) -> Result<ColumnCharset, SqlError> {
    match name.to_lowercase().as_str() {
        "utf8mb4" => Ok(UTF8MB4),
        "utf8mb3" | "utf8" => Ok(UTF8MB3),
        "latin1" => Ok(LATIN1),
        "ascii" => Ok(ASCII),
        other => Err(SqlError::not_supported(format_args!("character set {other}"))),
    }
}

/// Checks that a column's character set has every character of a text. `row` is the row's number in the statement.
///
/// # Errors
/// 1366, which quotes the first offending bytes.
pub fn check_characters(text: &str, column: &ColumnDef, row: usize) -> Result<(), SqlError> {
    const QUOTED_BYTES: usize = 6;
    let Some(start) = column.collator.base().first_unsupported(text.as_bytes()) else { return Ok(()) };
    let rest = &text.as_bytes()[start..];
    let quote = |&byte: &u8| match byte {
        b' '..=b'~' => char::from(byte).to_string(),
        _ => format!("\\x{byte:02X}"),
    };
    let quoted: String = rest.iter().take(QUOTED_BYTES).map(quote).collect();
    let more = if rest.len() > QUOTED_BYTES { "..." } else { "" };
    let text = format!("Incorrect string value: '{quoted}{more}' for column '{}' at row {row}", column.name);
    Err(SqlError::new(codes::WRONG_VALUE_FOR_COLUMN, text))
}

//! Collations by MySQL's names, and which of them decides where texts meet.
//!
//! The released types here cannot express an accent-sensitive collation. The module `collator` extends them.

use twofold_proto::{
    catalog::ColumnDef,
    collation::{Collation, Repertoire},
};

use super::{
    collator::{self, Derivation},
    error::{SqlError, codes},
};
#[expect(deprecated, reason = "a released path")]
pub use crate::compat::columns::check_repertoire;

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

const fn padded(charset: ColumnCharset, name: &'static str, id: u16) -> Named {
    Named { name, charset: charset.name, id, is_default: false, pads: true }
}

/// The supported collations, by name.
pub const ALL: [Named; 17] = [
    padded(ASCII, "ascii_bin", 65),
    Named { is_default: true, ..padded(ASCII, "ascii_general_ci", 11) },
    Named { name: "binary", charset: "binary", id: 63, is_default: true, pads: false },
    padded(LATIN1, "latin1_bin", 47),
    padded(LATIN1, "latin1_general_ci", 48),
    padded(LATIN1, "latin1_general_cs", 49),
    Named { is_default: true, ..padded(LATIN1, "latin1_swedish_ci", 8) },
    padded(UTF8MB3, "utf8mb3_bin", 83),
    Named { is_default: true, ..padded(UTF8MB3, "utf8mb3_general_ci", 33) },
    padded(UTF8MB3, "utf8mb3_unicode_520_ci", 214),
    padded(UTF8MB3, "utf8mb3_unicode_ci", 192),
    Named { is_default: true, pads: false, ..padded(UTF8MB4, "utf8mb4_0900_ai_ci", 255) },
    Named { pads: false, ..padded(UTF8MB4, "utf8mb4_0900_bin", 309) },
    padded(UTF8MB4, "utf8mb4_bin", 46),
    padded(UTF8MB4, "utf8mb4_general_ci", 45),
    padded(UTF8MB4, "utf8mb4_unicode_520_ci", 246),
    padded(UTF8MB4, "utf8mb4_unicode_ci", 224),
];

/// The collation of text where nothing is said.
pub const DEFAULT: Collation = Collation::AiCi;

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
    ColumnCharset { name: "utf8mb4", default: DEFAULT, char_bytes: Repertoire::Unicode.char_bytes() };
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

/// The `_bin` collation of the same character set, which the column attribute BINARY selects.
pub fn binary_of(collation: Collation) -> Collation {
    match collation.repertoire() {
        Repertoire::Ascii => Collation::AsciiBinary,
        Repertoire::Latin1 => Collation::Latin1Binary,
        Repertoire::Mb3 => Collation::Mb3Binary,
        Repertoire::Unicode => Collation::PaddedBinary,
    }
}

/// The character set of a collation.
pub fn charset(collation: Collation) -> ColumnCharset {
    match collation.repertoire() {
        Repertoire::Ascii => ASCII,
        Repertoire::Latin1 => LATIN1,
        Repertoire::Mb3 => UTF8MB3,
        Repertoire::Unicode => UTF8MB4,
    }
}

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
#[doc(hidden)]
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

/// The name of a collation of text.
pub fn name(collation: Collation) -> &'static str {
    match collation {
        Collation::Binary => "utf8mb4_0900_bin",
        Collation::AiCi => "utf8mb4_0900_ai_ci",
        Collation::GeneralCi => "utf8mb4_general_ci",
        Collation::PaddedBinary => "utf8mb4_bin",
        Collation::Mb3Binary => "utf8mb3_bin",
        Collation::Mb3GeneralCi => "utf8mb3_general_ci",
        Collation::UnicodeCi => "utf8mb4_unicode_ci",
        Collation::Unicode520Ci => "utf8mb4_unicode_520_ci",
        Collation::Mb3UnicodeCi => "utf8mb3_unicode_ci",
        Collation::Mb3Unicode520Ci => "utf8mb3_unicode_520_ci",
        Collation::Latin1SwedishCi => "latin1_swedish_ci",
        Collation::Latin1GeneralCi => "latin1_general_ci",
        Collation::Latin1GeneralCs => "latin1_general_cs",
        Collation::Latin1Binary => "latin1_bin",
        Collation::AsciiGeneralCi => "ascii_general_ci",
        Collation::AsciiBinary => "ascii_bin",
    }
}

/// The collation of text of this name.
///
/// # Errors
/// 1235 for one that is not supported.
pub fn by_name(wanted: &str) -> Result<Collation, SqlError> {
    let wanted = wanted.to_lowercase();
    let current = match wanted.strip_prefix("utf8_") {
        Some(rest) => &format!("utf8mb3_{rest}"),
        // MariaDB's name of the same order, and the order of the bytes of UTF-8.
        None if wanted == "utf8mb4_nopad_bin" || wanted == "binary" => return Ok(Collation::Binary),
        None => &wanted,
    };
    let found = Collation::ALL.into_iter().find(|known| name(*known) == current);
    found.ok_or_else(|| SqlError::not_supported(format_args!("collation {wanted}")))
}

/// What a connection compares literals by whose client names this collation when it connects.
pub fn by_id(id: u8) -> Collation {
    let known = ALL.iter().find(|known| known.id == u16::from(id));
    known.and_then(|known| by_name(known.name).ok()).unwrap_or(DEFAULT)
}

/// Why a value compares as it does: where texts meet, the strongest reason decides.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Coercibility {
    /// It is no text.
    Ignorable,
    /// It is a literal, or made of literals: the connection says how they compare.
    Coercible,
    /// It is a column's, or made of columns.
    Implicit(Collation),
    /// It is made of columns that compare by these.
    Mixed(Collation, Collation),
    /// It was said by COLLATE.
    Explicit(Collation),
}

impl Coercibility {
    /// By what a value compares with others like it, where literals compare so.
    pub fn collation(self, literals: Collation) -> Collation {
        Derivation::from(self).collator(literals.into()).base()
    }

    /// That of what is made of both.
    ///
    /// # Errors
    /// 1267 where COLLATE says different things.
    pub fn and(self, other: Coercibility) -> Result<Coercibility, SqlError> {
        Derivation::from(self).and(other.into()).map(Coercibility::from)
    }
}

/// Texts that do not compare.
pub fn illegal(a: Collation, b: Collation, why: &str) -> SqlError {
    collator::illegal(a.into(), b.into(), why)
}

#[cfg(test)]
mod tests {
    use super::{Coercibility::*, *};

    #[test]
    fn the_strongest_reason_decides() {
        let (ai, general, binary) = (Collation::AiCi, Collation::GeneralCi, Collation::Binary);
        let all = [
            Ignorable,
            Coercible,
            Implicit(ai),
            Implicit(general),
            Implicit(binary),
            Mixed(ai, general),
            Explicit(ai),
        ];
        for a in all {
            for b in all {
                let both = a.and(b).unwrap();
                assert!(both == b.and(a).unwrap() || matches!(both, Mixed(..)), "{a:?} {b:?}");
            }
        }
        assert_eq!(Coercible.and(Implicit(ai)), Ok(Implicit(ai)));
        assert_eq!(Implicit(ai).and(Implicit(binary)), Ok(Implicit(binary)));
        assert_eq!(Implicit(ai).and(Implicit(general)), Ok(Mixed(ai, general)));
        assert_eq!(Explicit(general).and(Mixed(ai, general)), Ok(Explicit(general)));
        assert_eq!(Explicit(ai).and(Explicit(general)).unwrap_err().number(), 1267);
    }

    #[test]
    fn names_are_known_by_each_other() {
        for known in ALL.iter().filter(|known| known.charset != "binary") {
            let collation = by_name(known.name).unwrap();
            assert_eq!((name(collation), charset(collation).name), (known.name, known.charset));
            assert_eq!(collation.compare("a", "a ").is_eq(), known.pads, "{}", known.name);
        }
        assert_eq!(by_name("utf8mb4_swedish_ci").unwrap_err().number(), 1235);
    }
}

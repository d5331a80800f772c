//! Collations by MySQL's names, and which of them decides where texts meet.

use twofold_proto::{collation::Collation, schema::Column};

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

const fn named(name: &'static str, id: u16) -> Named {
    Named { name, charset: "utf8mb4", id, is_default: false, pads: false }
}

/// All that are told of.
pub const ALL: [Named; 7] = [
    Named { charset: "binary", is_default: true, ..named("binary", 63) },
    Named { charset: UTF8MB3.name, pads: true, ..named("utf8mb3_bin", 83) },
    Named { charset: UTF8MB3.name, is_default: true, pads: true, ..named("utf8mb3_general_ci", 33) },
    Named { is_default: true, ..named("utf8mb4_0900_ai_ci", 255) },
    named("utf8mb4_0900_bin", 309),
    Named { pads: true, ..named("utf8mb4_bin", 46) },
    Named { pads: true, ..named("utf8mb4_general_ci", 45) },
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
pub const UTF8MB3: ColumnCharset =
    ColumnCharset { name: "utf8mb3", default: Collation::Mb3GeneralCi, char_bytes: 3 };
/// UTF-8.
pub const UTF8MB4: ColumnCharset = ColumnCharset { name: "utf8mb4", default: DEFAULT, char_bytes: 4 };

/// The character set of a collation.
pub fn charset(collation: Collation) -> ColumnCharset {
    if collation.is_mb3() { UTF8MB3 } else { UTF8MB4 }
}

/// The character set of this name.
///
/// # Errors
/// 1235 if text columns cannot have it.
pub fn charset_by_name(name: &str) -> Result<ColumnCharset, SqlError> {
    match name.to_lowercase().as_str() {
        "utf8mb4" => Ok(UTF8MB4),
        "utf8mb3" | "utf8" => Ok(UTF8MB3),
        other => Err(SqlError::not_supported(format_args!("character set {other}"))),
    }
}

/// Checks that a column's character set has every character of a text. `row` is the row's number in the statement.
///
/// # Errors
/// 1366, which quotes the first offending bytes.
pub fn check_repertoire(text: &str, column: &Column, row: usize) -> Result<(), SqlError> {
    const QUOTED_BYTES: usize = 6;
    let Some(start) = column.collation.first_unsupported(text.as_bytes()) else { return Ok(()) };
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
    }
}

/// The collation of text of this name.
///
/// # Errors
/// 1235 for one that is not supported.
pub fn by_name(name: &str) -> Result<Collation, SqlError> {
    match name.to_lowercase().as_str() {
        "utf8mb4_0900_ai_ci" => Ok(Collation::AiCi),
        // MariaDB's name of the same order, and the order of the bytes of UTF-8.
        "utf8mb4_0900_bin" | "utf8mb4_nopad_bin" | "binary" => Ok(Collation::Binary),
        "utf8mb4_bin" => Ok(Collation::PaddedBinary),
        "utf8mb4_general_ci" => Ok(Collation::GeneralCi),
        "utf8mb3_bin" | "utf8_bin" => Ok(Collation::Mb3Binary),
        "utf8mb3_general_ci" | "utf8_general_ci" => Ok(Collation::Mb3GeneralCi),
        other => Err(SqlError::not_supported(format_args!("collation {other}"))),
    }
}

/// What a connection compares literals by whose client names this collation when it connects.
pub fn by_id(id: u8) -> Collation {
    match id {
        33 => Collation::Mb3GeneralCi,
        45 => Collation::GeneralCi,
        46 => Collation::PaddedBinary,
        63 => Collation::Binary,
        83 => Collation::Mb3Binary,
        _ => DEFAULT,
    }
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

use Coercibility::*;

impl Coercibility {
    /// By what a value compares with others like it, where literals compare so.
    pub fn collation(self, literals: Collation) -> Collation {
        match self {
            Ignorable => Collation::Binary,
            Coercible => literals,
            Implicit(collation) | Explicit(collation) | Mixed(collation, _) => collation,
        }
    }

    /// That of what is made of both.
    ///
    /// # Errors
    /// 1267 where COLLATE says different things.
    pub fn and(self, other: Coercibility) -> Result<Coercibility, SqlError> {
        Ok(match (self, other) {
            (a, b) if a == b => a,
            // The larger character set wins.
            (Explicit(a), Explicit(b)) | (Implicit(a), Implicit(b)) if a.is_mb3() != b.is_mb3() => {
                if a.is_mb3() { other } else { self }
            }
            (Explicit(a), Explicit(b)) => return Err(illegal(a, b, "EXPLICIT")),
            (one @ Explicit(_), _) | (_, one @ Explicit(_)) => one,
            (one @ Mixed(..), _) | (_, one @ Mixed(..)) => one,
            // By code points wins, as in MySQL. MySQL refuses to mix utf8mb4_0900_bin with utf8mb4_bin, but columns that
            // release 0.1.0 created as utf8mb4_bin have the former, and must remain comparable with newer ones.
            (Implicit(a), Implicit(b)) if a.is_binary() || b.is_binary() => Implicit(Collation::Binary),
            (Implicit(a), Implicit(_)) | (Implicit(_), Implicit(a)) if a.is_by_code_point() => Implicit(a),
            (Implicit(a), Implicit(b)) => Mixed(a, b),
            (one @ Implicit(_), _) | (_, one @ Implicit(_)) => one,
            (Coercible, _) | (_, Coercible) => Coercible,
            (Ignorable, Ignorable) => Ignorable,
        })
    }
}

/// Texts that do not compare.
pub fn illegal(a: Collation, b: Collation, why: &str) -> SqlError {
    let text = format!("Illegal mix of collations ({},{why}) and ({},{why})", name(a), name(b));
    SqlError::new(codes::ILLEGAL_MIX_OF_COLLATIONS, text)
}

#[cfg(test)]
mod tests {
    use super::*;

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

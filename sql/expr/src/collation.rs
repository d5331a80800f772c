//! MySQL's names for the character sets and collations of text columns, and the rules that choose a collation for an operation on several
//! texts.

use twofold_proto::{
    catalog::Column,
    row::collation::{Collation, Repertoire, Strength},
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
pub fn check_characters(text: &str, column: &Column, row: usize) -> Result<(), SqlError> {
    const QUOTED_BYTES: usize = 6;
    let Some(start) = column.collation.first_unsupported(text.as_bytes()) else { return Ok(()) };
    let rest = &text.as_bytes()[start..];
    let quoted = crate::error::printable(&rest[..rest.len().min(QUOTED_BYTES)]);
    let more = if rest.len() > QUOTED_BYTES { "..." } else { "" };
    let text = format!("Incorrect string value: '{quoted}{more}' for column '{}' at row {row}", column.name);
    Err(SqlError::new(codes::WRONG_VALUE_FOR_COLUMN, text))
}

/// The collation of text without a COLLATE clause.
pub const DEFAULT: Collation = Collation::AiCi;

const fn padded(collation: Collation, name: &'static str, id: u16) -> (Collation, Named) {
    (collation, Named { name, charset: charset(collation).name, id, is_default: false, pads: true })
}

const fn unpadded(collation: Collation, name: &'static str, id: u16) -> (Collation, Named) {
    (collation, Named { pads: false, ..padded(collation, name, id).1 })
}

const fn default((collation, named): (Collation, Named)) -> (Collation, Named) {
    (collation, Named { is_default: true, ..named })
}

/// The supported collations with MySQL's names and numbers, sorted by name.
pub(crate) const NAMES: [(Collation, Named); 19] = [
    padded(Collation::AsciiBinary, "ascii_bin", 65),
    default(padded(Collation::AsciiGeneralCi, "ascii_general_ci", 11)),
    (Collation::Binary, Named { name: "binary", charset: "binary", id: 63, is_default: true, pads: false }),
    padded(Collation::Latin1Binary, "latin1_bin", 47),
    padded(Collation::Latin1GeneralCi, "latin1_general_ci", 48),
    padded(Collation::Latin1GeneralCs, "latin1_general_cs", 49),
    default(padded(Collation::Latin1SwedishCi, "latin1_swedish_ci", 8)),
    padded(Collation::Mb3Binary, "utf8mb3_bin", 83),
    default(padded(Collation::Mb3GeneralCi, "utf8mb3_general_ci", 33)),
    padded(Collation::Mb3Unicode520Ci, "utf8mb3_unicode_520_ci", 214),
    padded(Collation::Mb3UnicodeCi, "utf8mb3_unicode_ci", 192),
    default(unpadded(Collation::AiCi, "utf8mb4_0900_ai_ci", 255)),
    unpadded(Collation::AsCi, "utf8mb4_0900_as_ci", 305),
    unpadded(Collation::AsCs, "utf8mb4_0900_as_cs", 278),
    unpadded(Collation::Binary, "utf8mb4_0900_bin", 309),
    padded(Collation::PaddedBinary, "utf8mb4_bin", 46),
    padded(Collation::GeneralCi, "utf8mb4_general_ci", 45),
    padded(Collation::Unicode520Ci, "utf8mb4_unicode_520_ci", 246),
    padded(Collation::UnicodeCi, "utf8mb4_unicode_ci", 224),
];

/// The supported collations, sorted by name.
pub fn all() -> impl Iterator<Item = &'static Named> {
    NAMES.iter().map(|(_, named)| named)
}

/// MySQL's name for it as a collation of text.
pub fn name(collation: Collation) -> &'static str {
    // `binary` precedes the collation of text that has the same order.
    NAMES.iter().rfind(|(own, _)| *own == collation.as_named()).expect("every collation has a name").1.name
}

/// The collation of this name.
///
/// # Errors
/// 1235 if it is not supported.
pub fn by_name(wanted: &str) -> Result<Collation, SqlError> {
    let wanted = wanted.to_lowercase();
    let current = match wanted.strip_prefix("utf8_") {
        Some(rest) => &format!("utf8mb3_{rest}"),
        // MariaDB's name of the same order.
        None if wanted == "utf8mb4_nopad_bin" => return Ok(Collation::Binary),
        None => &wanted,
    };
    let found = NAMES.iter().find(|(_, named)| named.name == current).map(|(collation, _)| *collation);
    found.ok_or_else(|| SqlError::not_supported(format_args!("collation {wanted}")))
}

/// The bytes of a sort key per character as MySQL reports them, where 0 stands for a varying number.
pub fn sort_length(named: &Named) -> u64 {
    use Collation::{Mb3Unicode520Ci, Mb3UnicodeCi, Unicode520Ci, UnicodeCi};
    match NAMES.iter().find(|(_, own)| own.id == named.id).map(|(collation, _)| *collation) {
        Some(own) if own.is_unicode_9() => 0,
        Some(UnicodeCi | Unicode520Ci | Mb3UnicodeCi | Mb3Unicode520Ci) => 8,
        _ => 1,
    }
}

/// Its character set.
pub const fn charset(collation: Collation) -> ColumnCharset {
    match collation.repertoire() {
        Repertoire::Ascii => ASCII,
        Repertoire::Latin1 => LATIN1,
        Repertoire::Mb3 => UTF8MB3,
        Repertoire::Unicode => UTF8MB4,
    }
}

/// The `_bin` collation of the same character set, which the column attribute BINARY selects.
pub fn binary_of(collation: Collation) -> Collation {
    match collation.repertoire() {
        Repertoire::Ascii => Collation::AsciiBinary,
        Repertoire::Latin1 => Collation::Latin1Binary,
        Repertoire::Mb3 => Collation::Mb3Binary,
        Repertoire::Unicode => Collation::PaddedBinary,
    }
}

/// The error for texts whose collations conflict. `derivation` is IMPLICIT or EXPLICIT.
pub fn illegal(a: Collation, b: Collation, derivation: &str) -> SqlError {
    // A binary collation wins over other implicit ones, unless it is itself the outcome of a conflict.
    let first = if a.is_by_code_point() && derivation == "IMPLICIT" { "NONE" } else { derivation };
    let text = format!("Illegal mix of collations ({},{first}) and ({},{derivation})", name(a), name(b));
    SqlError::new(codes::ILLEGAL_MIX_OF_COLLATIONS, text)
}

/// The source of a value's collation, from the weakest to the strongest.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Derivation {
    /// The value is not text.
    Ignorable,
    /// It consists of literals. `None` stands for the connection's collation. The select list of a view records the
    /// collation, because a view has its own connection settings.
    /// The text of a JSON value and the result of a stored function also count as literals, with their own collations.
    Coercible(Option<Collation>),
    /// A user variable. It counts as a column, but yields where MySQL reports a conflict.
    UserVariable(Collation),
    /// A column.
    Implicit(Collation),
    /// Columns with conflicting collations. The value sorts by the first.
    Mixed(Collation, Collation),
    /// A COLLATE clause.
    Explicit(Collation),
}

use Derivation::*;

impl Derivation {
    /// That of a literal.
    pub const LITERAL: Derivation = Coercible(None);

    /// The value's collation, given that of literals.
    pub fn collation(self, literals: Collation) -> Collation {
        match self {
            Ignorable => Collation::Binary,
            Coercible(own) => own.unwrap_or(literals),
            UserVariable(collation) | Implicit(collation) | Explicit(collation) | Mixed(collation, _) => {
                collation
            }
        }
    }

    /// The derivation of an operation on both values.
    ///
    /// # Errors
    /// 1267 for conflicting COLLATE clauses.
    pub fn and(self, other: Derivation) -> Result<Derivation, SqlError> {
        const OLD: Collation = Collation::ContractingAiCi;
        const NEW: Collation = Collation::AiCi;
        Ok(match (self, other) {
            // The two variants of the default collation have one name, and so cannot conflict. An older column keeps the use of its indexes.
            (Implicit(OLD), Implicit(NEW)) | (Implicit(NEW), Implicit(OLD)) => Implicit(OLD),
            (Implicit(OLD) | Explicit(OLD), Explicit(NEW))
            | (Explicit(NEW), Implicit(OLD) | Explicit(OLD)) => Explicit(OLD),
            (column @ Implicit(NEW | OLD), UserVariable(NEW | OLD))
            | (UserVariable(NEW | OLD), column @ Implicit(NEW | OLD)) => column,
            (a, b) if a == b => a,
            (UserVariable(a), UserVariable(b)) => UserVariable(Implicit(a).and(Implicit(b))?.collation(a)),
            (UserVariable(own), column @ Implicit(_)) | (column @ Implicit(_), UserVariable(own)) => {
                match Implicit(own).and(column)? {
                    Mixed(..) => column,
                    stronger => stronger,
                }
            }
            // The larger character set wins.
            (Explicit(a), Explicit(b)) | (Implicit(a), Implicit(b)) if a.repertoire() != b.repertoire() => {
                if a.repertoire() < b.repertoire() {
                    other
                } else {
                    self
                }
            }
            (Explicit(a), Explicit(b)) => return Err(illegal(a, b, "EXPLICIT")),
            (one @ Explicit(_), _) | (_, one @ Explicit(_)) => one,
            (one @ Mixed(..), _) | (_, one @ Mixed(..)) => one,
            // By code points wins, as in MySQL. MySQL refuses to mix utf8mb4_0900_bin with utf8mb4_bin, but columns that
            // release 0.1.0 created as utf8mb4_bin have the former, and must remain comparable with newer ones.
            (Implicit(a), Implicit(b)) if a.is_binary() || b.is_binary() => Implicit(Collation::Binary),
            (Implicit(a), Implicit(_)) | (Implicit(_), Implicit(a)) if a.is_by_code_point() => Implicit(a),
            (Implicit(a), Implicit(b)) => Mixed(a, b),
            (one @ (Implicit(_) | UserVariable(_)), _) | (_, one @ (Implicit(_) | UserVariable(_))) => one,
            // The larger character set wins, and then a binary collation.
            // MySQL refuses other mixes, which earlier releases compare by the connection's collation.
            (Coercible(a), Coercible(b)) => Coercible(std::cmp::max_by_key(b, a, |own| {
                own.map_or((Collation::AiCi.repertoire(), false, Strength::Primary, true), |own| {
                    (own.repertoire(), own.is_by_code_point(), own.strength(), false)
                })
            })),
            (one @ Coercible(_), _) | (_, one @ Coercible(_)) => one,
            (Ignorable, Ignorable) => Ignorable,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_collation_has_a_name() {
        assert!(all().is_sorted_by_key(|named| named.name));
        for collation in Collation::ALL {
            let named = all().find(|named| named.name == name(collation)).unwrap();
            assert_eq!(by_name(named.name), Ok(collation.as_named()));
            assert_eq!(collation.compare("a", "a ").is_eq(), named.pads, "{}", named.name);
        }
    }

    #[test]
    fn an_older_column_decides_between_the_variants_of_the_default() {
        let (old, new) = (Collation::ContractingAiCi, Collation::AiCi);
        assert_eq!(Implicit(new).and(Implicit(old)), Ok(Implicit(old)));
        assert_eq!(Implicit(old).and(Explicit(new)), Ok(Explicit(old)));
        assert_eq!(Implicit(new).and(Coercible(Some(old))), Ok(Implicit(new)));
    }

    #[test]
    fn a_conflict_keeps_both_collations() {
        let (sensitive, general) = (Collation::AsCs, Collation::GeneralCi);
        assert_eq!(Implicit(sensitive).and(Implicit(general)), Ok(Mixed(sensitive, general)));
        assert_eq!(Mixed(sensitive, general).collation(DEFAULT), sensitive);
        assert_eq!(Coercible(Some(sensitive)).and(Implicit(general)), Ok(Implicit(general)));
    }
}

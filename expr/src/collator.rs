//! The names of all [`Collator`]s, and the rules that choose one for an operation on several texts.

use twofold_proto::collation::{
    Collation,
    Collator::{self, Basic},
    Repertoire, Strength,
};

use crate::{
    collation::{ASCII, ColumnCharset, LATIN1, Named, UTF8MB3, UTF8MB4},
    error::{SqlError, codes},
};

/// The collation of text without a COLLATE clause.
pub const DEFAULT: Collator = Collator::AI_CI;

const fn padded(collator: Collator, name: &'static str, id: u16) -> (Collator, Named) {
    (collator, Named { name, charset: charset(collator).name, id, is_default: false, pads: true })
}

const fn unpadded(collator: Collator, name: &'static str, id: u16) -> (Collator, Named) {
    (collator, Named { pads: false, ..padded(collator, name, id).1 })
}

const fn default((collator, named): (Collator, Named)) -> (Collator, Named) {
    (collator, Named { is_default: true, ..named })
}

/// The collations that [`Collation`] lacks.
const NEWER: [(Collator, Named); 2] = [
    unpadded(Collator::AS_CI, "utf8mb4_0900_as_ci", 305),
    unpadded(Collator::AS_CS, "utf8mb4_0900_as_cs", 278),
];

/// The supported collations with MySQL's names and numbers, sorted by name.
pub(crate) const NAMES: [(Collator, Named); 19] = [
    padded(Basic(Collation::AsciiBinary), "ascii_bin", 65),
    default(padded(Basic(Collation::AsciiGeneralCi), "ascii_general_ci", 11)),
    (Collator::BINARY, Named { name: "binary", charset: "binary", id: 63, is_default: true, pads: false }),
    padded(Basic(Collation::Latin1Binary), "latin1_bin", 47),
    padded(Basic(Collation::Latin1GeneralCi), "latin1_general_ci", 48),
    padded(Basic(Collation::Latin1GeneralCs), "latin1_general_cs", 49),
    default(padded(Basic(Collation::Latin1SwedishCi), "latin1_swedish_ci", 8)),
    padded(Basic(Collation::Mb3Binary), "utf8mb3_bin", 83),
    default(padded(Basic(Collation::Mb3GeneralCi), "utf8mb3_general_ci", 33)),
    padded(Basic(Collation::Mb3Unicode520Ci), "utf8mb3_unicode_520_ci", 214),
    padded(Basic(Collation::Mb3UnicodeCi), "utf8mb3_unicode_ci", 192),
    default(unpadded(Collator::AI_CI, "utf8mb4_0900_ai_ci", 255)),
    NEWER[0],
    NEWER[1],
    unpadded(Collator::BINARY, "utf8mb4_0900_bin", 309),
    padded(Basic(Collation::PaddedBinary), "utf8mb4_bin", 46),
    padded(Basic(Collation::GeneralCi), "utf8mb4_general_ci", 45),
    padded(Basic(Collation::Unicode520Ci), "utf8mb4_unicode_520_ci", 246),
    padded(Basic(Collation::UnicodeCi), "utf8mb4_unicode_ci", 224),
];

/// The supported collations, sorted by name.
pub fn all() -> impl Iterator<Item = &'static Named> {
    NAMES.iter().map(|(_, named)| named)
}

/// MySQL's name for it as a collation of text.
pub fn name(collator: Collator) -> &'static str {
    // `binary` precedes the collation of text that has the same order.
    NAMES.iter().rfind(|(own, _)| *own == collator).expect("every collator has a name").1.name
}

/// The collator of this name.
///
/// # Errors
/// 1235 if it is not supported.
pub fn by_name(wanted: &str) -> Result<Collator, SqlError> {
    let wanted = wanted.to_lowercase();
    let current = match wanted.strip_prefix("utf8_") {
        Some(rest) => &format!("utf8mb3_{rest}"),
        // MariaDB's name of the same order.
        None if wanted == "utf8mb4_nopad_bin" => return Ok(Collator::BINARY),
        None => &wanted,
    };
    let found = NAMES.iter().find(|(_, named)| named.name == current).map(|(collator, _)| *collator);
    found.ok_or_else(|| SqlError::not_supported(format_args!("collation {wanted}")))
}

/// The collator with this number in the MySQL protocol, given its base.
pub(crate) fn by_id(id: u16, base: Collation) -> Collator {
    NEWER.iter().find(|(_, named)| named.id == id).map_or(Basic(base), |(own, _)| own.unless_changed(base))
}

/// The bytes of a sort key per character as MySQL reports them, where 0 stands for a varying number.
pub fn sort_length(named: &Named) -> u64 {
    use Collation::{AiCi, Mb3Unicode520Ci, Mb3UnicodeCi, Unicode520Ci, UnicodeCi};
    match NAMES.iter().find(|(_, own)| own.id == named.id).map(|(collator, _)| collator.base()) {
        Some(AiCi) => 0,
        Some(UnicodeCi | Unicode520Ci | Mb3UnicodeCi | Mb3Unicode520Ci) => 8,
        _ => 1,
    }
}

/// Its character set.
pub const fn charset(collator: Collator) -> ColumnCharset {
    match collator.repertoire() {
        Repertoire::Ascii => ASCII,
        Repertoire::Latin1 => LATIN1,
        Repertoire::Mb3 => UTF8MB3,
        Repertoire::Unicode => UTF8MB4,
    }
}

/// The `_bin` collation of the same character set, which the column attribute BINARY selects.
pub fn binary_of(collator: Collator) -> Collator {
    Basic(match collator.repertoire() {
        Repertoire::Ascii => Collation::AsciiBinary,
        Repertoire::Latin1 => Collation::Latin1Binary,
        Repertoire::Mb3 => Collation::Mb3Binary,
        Repertoire::Unicode => Collation::PaddedBinary,
    })
}

/// The error for texts whose collations conflict. `derivation` is IMPLICIT or EXPLICIT.
pub fn illegal(a: Collator, b: Collator, derivation: &str) -> SqlError {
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
    /// It consists of literals. `None` stands for the connection's collation. A select list records the collation if the statement
    /// cannot infer it: the planner is not given the connection's strength, and a view has its own connection settings.
    /// The text of a JSON value and the result of a stored function also count as literals, with their own collations.
    Coercible(Option<Collator>),
    /// A user variable. It counts as a column, but yields where MySQL reports a conflict.
    UserVariable(Collator),
    /// A column.
    Implicit(Collator),
    /// Columns with conflicting collations. The value sorts by the first.
    Mixed(Collator, Collator),
    /// A COLLATE clause.
    Explicit(Collator),
}

use Derivation::*;

impl Derivation {
    /// That of a literal.
    pub const LITERAL: Derivation = Coercible(None);

    /// The value's collation, given that of literals.
    pub fn collator(self, literals: Collator) -> Collator {
        match self {
            Ignorable => Collator::BINARY,
            Coercible(own) => own.unwrap_or(literals),
            UserVariable(collator) | Implicit(collator) | Explicit(collator) | Mixed(collator, _) => collator,
        }
    }

    /// The derivation of an operation on both values.
    ///
    /// # Errors
    /// 1267 for conflicting COLLATE clauses.
    pub fn and(self, other: Derivation) -> Result<Derivation, SqlError> {
        Ok(match (self, other) {
            (a, b) if a == b => a,
            (UserVariable(a), UserVariable(b)) => UserVariable(Implicit(a).and(Implicit(b))?.collator(a)),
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
            (Implicit(a), Implicit(b)) if a.is_binary() || b.is_binary() => Implicit(Collator::BINARY),
            (Implicit(a), Implicit(_)) | (Implicit(_), Implicit(a)) if a.is_by_code_point() => Implicit(a),
            (Implicit(a), Implicit(b)) => Mixed(a, b),
            (one @ (Implicit(_) | UserVariable(_)), _) | (_, one @ (Implicit(_) | UserVariable(_))) => one,
            // The larger character set wins, and then a binary collation.
            // MySQL refuses other mixes, which earlier releases compare by the connection's collation.
            (Coercible(a), Coercible(b)) => Coercible(std::cmp::max_by_key(b, a, |own| {
                own.map_or((Collator::AI_CI.repertoire(), false, Strength::Primary, true), |own| {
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
    fn every_collator_has_a_name() {
        assert!(all().is_sorted_by_key(|named| named.name));
        for collator in Collator::ALL {
            let named = all().find(|named| named.name == name(collator)).unwrap();
            assert_eq!((by_name(named.name), by_id(named.id, collator.base())), (Ok(collator), collator));
            assert_eq!(collator.compare("a", "a ").is_eq(), named.pads, "{}", named.name);
        }
    }

    #[test]
    fn a_conflict_keeps_both_collations() {
        let (sensitive, general) = (Collator::AS_CS, Collation::GeneralCi.into());
        assert_eq!(Implicit(sensitive).and(Implicit(general)), Ok(Mixed(sensitive, general)));
        assert_eq!(Mixed(sensitive, general).collator(DEFAULT), sensitive);
        assert_eq!(Coercible(Some(sensitive)).and(Implicit(general)), Ok(Implicit(general)));
    }
}

//! The names of all [`Collator`]s, and the rules that choose one for an operation on several texts.

use twofold_proto::collation::{Collation, Collator, Strength};

use crate::{
    collation::{self, Coercibility, ColumnCharset, Named, UTF8MB4},
    error::{SqlError, codes},
};

/// The collation of text without a COLLATE clause.
pub const DEFAULT: Collator = Collator::AI_CI;

const fn unicode(name: &'static str, id: u16) -> Named {
    Named { name, charset: UTF8MB4.name, id, is_default: false, pads: false }
}

/// The collations that [`collation::ALL`] lacks.
const ACCENT_SENSITIVE: [(Collator, Named); 2] = [
    (Collator::AS_CI, unicode("utf8mb4_0900_as_ci", 305)),
    (Collator::AS_CS, unicode("utf8mb4_0900_as_cs", 278)),
];

/// The supported collations, sorted by name.
pub fn all() -> impl Iterator<Item = &'static Named> {
    let at = collation::ALL.partition_point(|known| known.name < ACCENT_SENSITIVE[0].1.name);
    let (before, after) = collation::ALL.split_at(at);
    before.iter().chain(ACCENT_SENSITIVE.iter().map(|(_, named)| named)).chain(after)
}

/// MySQL's name for it.
pub fn name(collator: Collator) -> &'static str {
    let found = ACCENT_SENSITIVE.iter().find(|(own, _)| *own == collator);
    found.map_or_else(|| collation::name(collator.base()), |(_, named)| named.name)
}

/// The collator of this name.
///
/// # Errors
/// 1235 if it is not supported.
pub fn by_name(name: &str) -> Result<Collator, SqlError> {
    match ACCENT_SENSITIVE.iter().find(|(_, named)| named.name.eq_ignore_ascii_case(name)) {
        Some((collator, _)) => Ok(*collator),
        None => collation::by_name(name).map(Collator::from),
    }
}

/// The strength of the collation with this number in the MySQL protocol.
pub(crate) fn strength_of(id: u16) -> Strength {
    let found = ACCENT_SENSITIVE.iter().find(|(_, named)| named.id == id);
    found.map_or(Strength::Primary, |(collator, _)| collator.strength())
}

/// Its character set.
pub fn charset(collator: Collator) -> ColumnCharset {
    collation::charset(collator.base())
}

/// See [`collation::binary_of`].
pub fn binary_of(collator: Collator) -> Collator {
    collation::binary_of(collator.base()).into()
}

/// The error for texts whose collations conflict. `derivation` is IMPLICIT or EXPLICIT.
pub fn illegal(a: Collator, b: Collator, derivation: &str) -> SqlError {
    // A binary collation wins over other implicit ones, unless it is itself the outcome of a conflict.
    let first = if a.is_by_code_point() && derivation == "IMPLICIT" { "NONE" } else { derivation };
    let text = format!("Illegal mix of collations ({},{first}) and ({},{derivation})", name(a), name(b));
    SqlError::new(codes::ILLEGAL_MIX_OF_COLLATIONS, text)
}

/// The source of a value's collation, from the weakest to the strongest. The successor of [`Coercibility`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Derivation {
    /// The value is not text.
    Ignorable,
    /// It consists of literals. `None` stands for the connection's collation. A select list records the collation if the statement
    /// cannot infer it: the planner is not given the connection's strength, and a view has its own connection settings.
    /// The text of a JSON value and the result of a stored function also count as literals, with their own collations.
    Coercible(Option<Collator>),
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
            Implicit(collator) | Explicit(collator) | Mixed(collator, _) => collator,
        }
    }

    /// The derivation of an operation on both values.
    ///
    /// # Errors
    /// 1267 for conflicting COLLATE clauses.
    pub fn and(self, other: Derivation) -> Result<Derivation, SqlError> {
        Ok(match (self, other) {
            (a, b) if a == b => a,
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
            (one @ Implicit(_), _) | (_, one @ Implicit(_)) => one,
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

/// The bound tree has fields of the released type, which holds each of these as `Mixed(AiCi, tag)`. No real conflict has that form,
/// because the tags have smaller character sets and would lose. Older callers derive `AiCi` from it.
///
/// It holds literals of any other collation as a conflict of that collation with itself.
const TAGS: [(Derivation, Collation); 7] = [
    (Coercible(Some(Collator::AI_CI)), Collation::Latin1SwedishCi),
    (Coercible(Some(Collator::AS_CI)), Collation::AsciiGeneralCi),
    (Coercible(Some(Collator::AS_CS)), Collation::AsciiBinary),
    (Implicit(Collator::AS_CI), Collation::Latin1GeneralCi),
    (Implicit(Collator::AS_CS), Collation::Latin1Binary),
    (Explicit(Collator::AS_CI), Collation::Mb3GeneralCi),
    (Explicit(Collator::AS_CS), Collation::Mb3Binary),
];

/// Only a conflict loses its strengths.
impl From<Derivation> for Coercibility {
    fn from(derivation: Derivation) -> Coercibility {
        match derivation {
            Ignorable => Coercibility::Ignorable,
            _ if let Some((_, tag)) = TAGS.iter().find(|(own, _)| *own == derivation) => {
                Coercibility::Mixed(Collation::AiCi, *tag)
            }
            Coercible(None) => Coercibility::Coercible,
            Coercible(Some(own)) => Coercibility::Mixed(own.base(), own.base()),
            Implicit(collator) => Coercibility::Implicit(collator.base()),
            Mixed(a, b) => Coercibility::Mixed(a.base(), b.base()),
            Explicit(collator) => Coercibility::Explicit(collator.base()),
        }
    }
}

impl From<Coercibility> for Derivation {
    fn from(coercibility: Coercibility) -> Derivation {
        match coercibility {
            Coercibility::Ignorable => Ignorable,
            Coercibility::Coercible => Derivation::LITERAL,
            Coercibility::Implicit(collation) => Implicit(collation.into()),
            Coercibility::Mixed(Collation::AiCi, tag)
                if let Some((derivation, _)) = TAGS.iter().find(|(_, own)| *own == tag) =>
            {
                *derivation
            }
            Coercibility::Mixed(a, b) if a == b && a != Collation::AiCi => Coercible(Some(a.into())),
            Coercibility::Mixed(a, b) => Mixed(a.into(), b.into()),
            Coercibility::Explicit(collation) => Explicit(collation.into()),
        }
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
            assert_eq!((by_name(named.name), strength_of(named.id)), (Ok(collator), collator.strength()));
        }
    }

    #[test]
    fn the_released_type_holds_every_derivation() {
        let stored = |derivation| Derivation::from(Coercibility::from(derivation));
        for a in Collator::ALL {
            for derivation in [Ignorable, Coercible(None), Coercible(Some(a)), Implicit(a), Explicit(a)] {
                assert_eq!(stored(derivation), derivation);
            }
            assert_eq!(Coercibility::from(Implicit(a)).collation(Collation::Binary), a.base());
            for b in Collator::ALL {
                let both = Implicit(a).and(Implicit(b)).unwrap();
                assert_eq!(matches!(stored(both), Mixed(..)), matches!(both, Mixed(..)), "{both:?}");
                if let Mixed(first, second) = both {
                    assert!(matches!(stored(Mixed(binary_of(first), second)), Mixed(..)), "{both:?}");
                }
            }
        }
    }
}

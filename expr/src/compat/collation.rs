//! Items that have a [`Collation`] where their successors have a [`Collator`].

#![deprecated = "lacks the accent-sensitive collations"]

use std::mem::replace;

use twofold_proto::collation::{Collation, Collator};

use super::released::Released;
use crate::{
    budget::{Kept, KeptRows},
    collation::{ColumnCharset, Named},
    collator::{self, Derivation},
    error::SqlError,
    expression::{Set, pattern::matches_pattern, tree},
    key::Fold,
    program::expr_codec,
    types::SqlType,
    value::Datum,
};

impl Released for Collation {
    type Current = Collator;

    fn of(current: &Collator) -> Collation {
        current.base()
    }

    fn current(&self) -> Collator {
        (*self).into()
    }
}

/// Wraps the operand beside a field in the marks of its collation, as the codec does. Release 0.1.2 keeps a strength in that form.
pub fn add_marks(operand: &mut tree::Expr, collator: Collator) {
    for _ in 0..expr_codec::marks(collator) {
        *operand = tree::Expr::SortKey(Box::new(replace(operand, tree::Expr::NULL)), Collator::BINARY);
    }
}

/// Reverses [`add_marks`].
pub fn take_marks(operand: &mut tree::Expr, collator: &mut Collator) {
    *collator = expr_codec::take_marks(operand, *collator);
}

/// The collations that [`Collation`] has, by name.
pub const ALL: [Named; 17] = {
    let (mut all, mut from, mut to) = ([collator::NAMES[0].1; 17], 0, 0);
    while from < collator::NAMES.len() {
        let (collator, named) = collator::NAMES[from];
        if matches!(collator, Collator::Basic(_)) {
            all[to] = named;
            to += 1;
        }
        from += 1;
    }
    all
};

pub const DEFAULT: Collation = Collation::AiCi;

pub fn binary_of(collation: Collation) -> Collation {
    collator::binary_of(collation.into()).base()
}

pub fn charset(collation: Collation) -> ColumnCharset {
    collator::charset(collation.into())
}

pub fn name(collation: Collation) -> &'static str {
    collator::name(collation.into())
}

pub fn by_name(wanted: &str) -> Result<Collation, SqlError> {
    match collator::by_name(wanted)? {
        found if found == found.base().into() => Ok(found.base()),
        _ => Err(SqlError::not_supported(format_args!("collation {}", wanted.to_lowercase()))),
    }
}

/// The collation of the literals of a client that names this one when it connects.
pub fn by_id(id: u8) -> Collation {
    let known = ALL.iter().find(|known| known.id == u16::from(id));
    known.and_then(|known| by_name(known.name).ok()).unwrap_or(DEFAULT)
}

pub fn illegal(a: Collation, b: Collation, why: &str) -> SqlError {
    collator::illegal(a.into(), b.into(), why)
}

pub fn like(text: &str, pattern: &str, escape: Option<char>, collation: Collation) -> Option<bool> {
    matches_pattern(text, pattern, escape, collation.into())
}

/// The released view of a `Derivation`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Coercibility {
    Ignorable,
    Coercible,
    Implicit(Collation),
    Mixed(Collation, Collation),
    Explicit(Collation),
}

/// Release 0.1.2 holds each of these as `Mixed(AiCi, tag)`. No real conflict has that form, because the tags have smaller character
/// sets and would lose. It holds literals of any other collation as a conflict of that collation with itself.
const TAGS: [(Derivation, Collation); 7] = [
    (Derivation::Coercible(Some(Collator::AI_CI)), Collation::Latin1SwedishCi),
    (Derivation::Coercible(Some(Collator::AS_CI)), Collation::AsciiGeneralCi),
    (Derivation::Coercible(Some(Collator::AS_CS)), Collation::AsciiBinary),
    (Derivation::Implicit(Collator::AS_CI), Collation::Latin1GeneralCi),
    (Derivation::Implicit(Collator::AS_CS), Collation::Latin1Binary),
    (Derivation::Explicit(Collator::AS_CI), Collation::Mb3GeneralCi),
    (Derivation::Explicit(Collator::AS_CS), Collation::Mb3Binary),
];

impl Released for Coercibility {
    type Current = Derivation;

    fn of(current: &Derivation) -> Coercibility {
        match *current {
            Derivation::Ignorable => Coercibility::Ignorable,
            Derivation::Coercible(None) => Coercibility::Coercible,
            _ if let Some((_, tag)) = TAGS.iter().find(|(own, _)| own == current) => {
                Coercibility::Mixed(Collation::AiCi, *tag)
            }
            Derivation::Coercible(Some(own)) => Coercibility::Mixed(own.base(), own.base()),
            Derivation::Implicit(own) | Derivation::UserVariable(own) => Coercibility::Implicit(own.base()),
            Derivation::Mixed(a, b) => Coercibility::Mixed(a.base(), b.base()),
            Derivation::Explicit(own) => Coercibility::Explicit(own.base()),
        }
    }

    fn current(&self) -> Derivation {
        match *self {
            Coercibility::Ignorable => Derivation::Ignorable,
            Coercibility::Coercible => Derivation::LITERAL,
            Coercibility::Implicit(own) => Derivation::Implicit(own.into()),
            Coercibility::Mixed(Collation::AiCi, tag)
                if let Some((own, _)) = TAGS.iter().find(|(_, own)| *own == tag) =>
            {
                *own
            }
            Coercibility::Mixed(a, b) if a == b && a != Collation::AiCi => {
                Derivation::Coercible(Some(a.into()))
            }
            Coercibility::Mixed(a, b) => Derivation::Mixed(a.into(), b.into()),
            Coercibility::Explicit(own) => Derivation::Explicit(own.into()),
        }
    }
}

impl Coercibility {
    pub fn collation(self, literals: Collation) -> Collation {
        self.current().collator(literals.into()).base()
    }

    pub fn and(self, other: Coercibility) -> Result<Coercibility, SqlError> {
        Ok(Coercibility::of(&self.current().and(other.current())?))
    }
}

/// The released view of a `Fold`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Folding {
    None,
    Collation(Collation),
    Json,
}

impl Released for Folding {
    type Current = Fold;

    fn of(current: &Fold) -> Folding {
        match current {
            Fold::None => Folding::None,
            Fold::Text(collator) => Folding::Collation(collator.base()),
            Fold::Json => Folding::Json,
        }
    }

    fn current(&self) -> Fold {
        match *self {
            Folding::None => Fold::None,
            Folding::Collation(collation) => Fold::Text(collation.into()),
            Folding::Json => Fold::Json,
        }
    }
}

impl Folding {
    pub fn of(sql_type: SqlType, collation: Collation) -> Folding {
        Released::of(&Fold::of(sql_type, collation.into()))
    }

    pub fn apply(self, value: &Datum) -> Datum {
        self.current().apply(value)
    }

    pub fn apply_into(self, value: &Datum, folded: &mut Datum) {
        self.current().apply_into(value, folded);
    }
}

impl Datum {
    pub fn folded(&self, collation: Collation) -> Datum {
        self.folded_by(collation.into())
    }
}

impl Set {
    /// The set of the values in these rows.
    pub fn new(all: KeptRows, collation: Collation) -> Result<Set, SqlError> {
        let mut set = Set::empty(all.kept.another(), collation);
        drop(all.kept);
        all.rows.into_iter().flatten().for_each(|value| set.insert(value));
        set.charge().map(|()| set)
    }

    pub fn empty(kept: Kept, collation: Collation) -> Set {
        Set::with_collator(kept, collation.into())
    }
}

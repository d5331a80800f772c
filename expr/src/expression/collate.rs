//! Stores a [`Collator`] in the released types, whose fields can hold only its base.
//!
//! Each such field is beside an operand: in [`Expr::Collated`], [`Expr::SortKey`], [`Quantified`], [`Aggregate`], and the keys of
//! groups and joins. For each level beyond the primary one, that operand is wrapped in a *strength mark*. A mark is a binary sort key,
//! which changes neither value nor type, and which nothing else builds.
//!
//! Use the methods here instead of those fields. A rewrite must leave a mark directly beside its field. An optimization that does not
//! look through marks only misses its chance.

use twofold_proto::collation::{Collation, Collator, Strength};

use super::{
    Context,
    tree::{Expr, Quantified},
};
use crate::group::aggregate::Aggregate;

impl Expr {
    /// The operand, if it is a strength mark.
    #[doc(hidden)]
    #[inline]
    pub fn as_mark(&self) -> Option<&Expr> {
        if let Expr::SortKey(inner, Collation::Binary) = self { Some(inner) } else { None }
    }

    /// The operand with the marks of this collator, in place of any others.
    #[doc(hidden)]
    pub fn marked(mut self, collator: Collator) -> Expr {
        while let Expr::SortKey(inner, Collation::Binary) = self {
            self = *inner;
        }
        (0..collator.strength() as u8)
            .fold(self, |inner, _| Expr::SortKey(Box::new(inner), Collation::Binary))
    }

    /// Splits an operand, whose field holds `base`, into its value and its collator.
    #[doc(hidden)]
    #[inline]
    pub fn split_marks(&self, base: Collation) -> (&Expr, Collator) {
        let Some(inner) = self.as_mark() else { return (self, base.into()) };
        match inner.as_mark() {
            Some(inner) => (inner, Collator::new(base, Strength::Tertiary)),
            None => (inner, Collator::new(base, Strength::Secondary)),
        }
    }

    /// The operand without its marks.
    #[doc(hidden)]
    #[inline]
    pub fn unmarked(&self) -> &Expr {
        self.split_marks(Collation::Binary).0
    }

    /// A comparison under a collation, or a text with a COLLATE clause. `None` changes nothing.
    #[doc(hidden)]
    pub fn collated_by(self, collator: Option<Collator>) -> Expr {
        match collator {
            Some(collator) => Expr::Collated(Box::new(self.marked(collator)), collator.base()),
            None => self,
        }
    }

    /// Reverses [`Expr::collated_by`]. Without a collation, texts compare by code point.
    #[doc(hidden)]
    #[inline]
    pub fn split_collated(&self) -> (&Expr, Collator) {
        if let Expr::Collated(inner, base) = self {
            inner.split_marks(*base)
        } else {
            (self, Collator::BINARY)
        }
    }

    /// An expression whose bytes compare as this one does under a collation.
    #[doc(hidden)]
    pub fn sort_key_by(self, collator: Collator) -> Expr {
        if collator.is_binary() {
            self
        } else {
            Expr::SortKey(Box::new(self.marked(collator)), collator.base())
        }
    }

    /// Reverses [`Expr::sort_key_by`].
    #[doc(hidden)]
    #[inline]
    pub fn split_sort_key(&self) -> (&Expr, Collator) {
        if let Expr::SortKey(inner, base) = self {
            inner.split_marks(*base)
        } else {
            (self, Collator::BINARY)
        }
    }
}

impl Quantified {
    /// How texts compare.
    #[doc(hidden)]
    pub fn collator(&self) -> Collator {
        self.of.split_marks(self.collation).1
    }
}

impl Aggregate {
    /// How texts compare.
    #[doc(hidden)]
    #[inline]
    pub fn collator(&self) -> Collator {
        self.argument
            .as_ref()
            .map_or(self.collation.into(), |argument| argument.split_marks(self.collation).1)
    }

    /// The argument without its marks.
    #[doc(hidden)]
    #[inline]
    pub fn operand(&self) -> Option<&Expr> {
        self.argument.as_ref().map(Expr::unmarked)
    }
}

impl Context<'_> {
    /// The collation of the comparison that is being evaluated.
    #[inline]
    pub(crate) fn collator(&self) -> Collator {
        Collator::new(self.collation.get(), self.strength.get())
    }

    /// Runs `evaluate` with another collation.
    #[doc(hidden)]
    #[inline]
    pub fn with_collator<T>(&self, collator: Collator, evaluate: impl FnOnce() -> T) -> T {
        let outer = (self.collation.replace(collator.base()), self.strength.replace(collator.strength()));
        let result = evaluate();
        self.collation.set(outer.0);
        self.strength.set(outer.1);
        result
    }
}

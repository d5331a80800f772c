//! The collations of comparisons and sort keys.

use twofold_proto::row::collation::Collation;

use super::{Context, tree::Expr};

impl Expr {
    /// A comparison under a collation, or a text with a COLLATE clause. `None` changes nothing.
    pub fn collated_by(self, collation: Option<Collation>) -> Expr {
        match collation {
            Some(collation) => Expr::Collated(Box::new(self), collation),
            None => self,
        }
    }

    /// Reverses [`Expr::collated_by`]. Without a collation, texts compare by code point.
    #[inline]
    pub fn split_collated(&self) -> (&Expr, Collation) {
        if let Expr::Collated(inner, collation) = self {
            (inner, *collation)
        } else {
            (self, Collation::Binary)
        }
    }

    /// An expression whose bytes compare as this one does under a collation.
    pub fn sort_key_by(self, collation: Collation) -> Expr {
        if collation.is_binary() { self } else { Expr::SortKey(Box::new(self), collation) }
    }

    /// Reverses [`Expr::sort_key_by`].
    #[inline]
    pub fn split_sort_key(&self) -> (&Expr, Collation) {
        if let Expr::SortKey(inner, collation) = self {
            (inner, *collation)
        } else {
            (self, Collation::Binary)
        }
    }
}

impl Context<'_> {
    /// The collation of the comparison that is being evaluated.
    #[inline]
    pub(crate) fn collation(&self) -> Collation {
        self.collation.get()
    }

    /// Runs `evaluate` with another collation.
    #[inline]
    pub fn with_collation<T>(&self, collation: Collation, evaluate: impl FnOnce() -> T) -> T {
        let outer = self.collation.replace(collation);
        let result = evaluate();
        self.collation.set(outer);
        result
    }
}

//! The collations of comparisons and sort keys.

use twofold_proto::collation::Collator;

use super::{Context, tree::Expr};

impl Expr {
    /// A comparison under a collation, or a text with a COLLATE clause. `None` changes nothing.
    pub fn collated_by(self, collator: Option<Collator>) -> Expr {
        match collator {
            Some(collator) => Expr::Collated(Box::new(self), collator),
            None => self,
        }
    }

    /// Reverses [`Expr::collated_by`]. Without a collation, texts compare by code point.
    #[inline]
    pub fn split_collated(&self) -> (&Expr, Collator) {
        if let Expr::Collated(inner, collator) = self { (inner, *collator) } else { (self, Collator::BINARY) }
    }

    /// An expression whose bytes compare as this one does under a collation.
    pub fn sort_key_by(self, collator: Collator) -> Expr {
        if collator.is_binary() { self } else { Expr::SortKey(Box::new(self), collator) }
    }

    /// Reverses [`Expr::sort_key_by`].
    #[inline]
    pub fn split_sort_key(&self) -> (&Expr, Collator) {
        if let Expr::SortKey(inner, collator) = self { (inner, *collator) } else { (self, Collator::BINARY) }
    }
}

impl Context<'_> {
    /// The collation of the comparison that is being evaluated.
    #[inline]
    pub(crate) fn collator(&self) -> Collator {
        self.collator.get().unless_changed(self.collation.get())
    }

    /// Runs `evaluate` with another collation.
    #[inline]
    pub fn with_collator<T>(&self, collator: Collator, evaluate: impl FnOnce() -> T) -> T {
        let outer = (self.collation.replace(collator.base()), self.collator.replace(collator));
        let result = evaluate();
        self.collation.set(outer.0);
        self.collator.set(outer.1);
        result
    }
}

//! Limits on the parts of a statement that are written once and bound several times, such as common table expressions.
//!
//! The parser's limits apply to the text. A chain of references can multiply both its size and its depth.

use std::cell::Cell;

use twofold_expr::error::{SqlError, codes};

use crate::Binder;

/// The total size of all copies, in expression nodes.
const SIZE_MAX: usize = 1 << 20;
/// What a copied query adds to that size, besides its columns and expressions.
pub(super) const QUERY_SIZE: usize = 960;
/// The depth at which no further copy begins, in nested expressions.
const DEPTH_MAX: usize = 1024;
/// What a query adds to that depth.
pub(super) const QUERY_DEPTH: usize = 15;

/// How far a statement has been expanded.
#[derive(Clone, Default)]
pub(crate) struct Expansion {
    size: Cell<usize>,
    depth: Cell<usize>,
    is_copying: Cell<bool>,
    /// The number of references to common table expressions so far.
    pub references: Cell<usize>,
}

impl Expansion {
    /// Takes over the counts of a clone that was used for a view.
    pub fn adopt(&self, clone: &Expansion) {
        self.size.set(clone.size.get());
        self.references.set(clone.references.get());
    }
}

impl Binder<'_> {
    /// Binds a part of the statement that may have been bound before.
    pub(crate) fn copy<T>(&self, bind: impl FnOnce() -> Result<T, SqlError>) -> Result<T, SqlError> {
        if self.expansion.depth.get() > DEPTH_MAX {
            let text = "Thread stack overrun: views or common table expressions are nested too deeply";
            return Err(SqlError::new(codes::STACK_OVERRUN, text));
        }
        let was_copying = self.expansion.is_copying.replace(true);
        let bound = bind();
        self.expansion.is_copying.set(was_copying);
        bound
    }

    /// Binds a part that is `levels` deeper than the current one.
    pub(crate) fn deeper<T>(&self, levels: usize, bind: impl FnOnce() -> T) -> T {
        let depth = self.expansion.depth.get();
        self.expansion.depth.set(depth + levels);
        let bound = bind();
        self.expansion.depth.set(depth);
        bound
    }

    /// Counts nodes toward the limit if they belong to a copy.
    pub(crate) fn count_nodes(&self, nodes: usize) -> Result<(), SqlError> {
        if self.expansion.is_copying.get() {
            self.expansion.size.update(|size| size + nodes);
        }
        if self.expansion.size.get() <= SIZE_MAX {
            return Ok(());
        }
        let text = format!(
            "Thread stack overrun: the statement expands to more than {} queries or {SIZE_MAX} expression nodes",
            SIZE_MAX / QUERY_SIZE
        );
        Err(SqlError::new(codes::STACK_OVERRUN, text))
    }
}

//! The memory of the values of user variables in a statement. Each reference is a constant with its own copy, which planning copies again.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use twofold_expr::{
    budget::{Allowance, Kept},
    error::SqlError,
    expression::variable::BYTES_MAX,
};

use crate::Binder;

/// The copies that exist during planning, besides the bound statement's: the lowered plan, the clone that is optimized, and the result.
const PLANNING_COPIES: usize = 3;
/// Those that exist during execution: the plan's, and that of a filter which is sent to the data nodes.
const EXECUTION_COPIES: usize = 2;

/// The bytes that are charged for these copies. One reference to each of the session's variables is free, like the variables.
pub fn charged_bytes(copied: usize) -> usize {
    copied.saturating_sub(BYTES_MAX)
}

/// A binder's count of the copies.
#[derive(Default)]
pub(crate) struct Counter {
    pub allowance: Option<Rc<dyn Allowance>>,
    bytes: Cell<usize>,
    kept: RefCell<Option<Kept>>,
}

impl Counter {
    /// A counter for another statement of the same user.
    pub fn another(&self) -> Counter {
        Counter { allowance: self.allowance.clone(), ..Counter::default() }
    }

    /// Whether the statement has read a variable.
    pub fn has_copies(&self) -> bool {
        self.bytes.get() > 0
    }

    pub fn take(&self) -> Option<Rc<VariableCopies>> {
        self.kept.take().map(|kept| Rc::new(VariableCopies(kept)))
    }
}

/// The charge for the copies in a bound statement. Such a statement is bound for one execution, whose `query_memory` they share.
#[derive(Debug)]
pub struct VariableCopies(Kept);

impl VariableCopies {
    /// An empty part of the statement's memory.
    pub fn statement_memory(&self) -> Kept {
        self.0.another()
    }

    /// Charges the copies that planning will make to the user and the node. `query_memory` has bounded them already.
    pub fn before_planning(&self) -> Result<Kept, SqlError> {
        let mut copies = self.0.beyond_limit();
        copies.more(PLANNING_COPIES * self.0.bytes()).map(|()| copies)
    }

    /// Reduces that charge to the copies that remain.
    pub fn after_planning(&self, copies: &mut Kept) {
        copies.less((PLANNING_COPIES - EXECUTION_COPIES) * self.0.bytes());
    }
}

impl Binder<'_> {
    /// The copies of user variables in the statement that has been bound, if they are large enough to be charged.
    pub fn take_variable_copies(&self) -> Option<Rc<VariableCopies>> {
        self.variable_copies.take()
    }

    /// Sets the account that pays for the values of user variables.
    pub fn with_allowance(mut self, allowance: Rc<dyn Allowance>) -> Self {
        self.variable_copies.allowance = Some(allowance);
        self
    }

    /// Counts a copy of a variable's value, or of an expression that may contain one.
    pub(super) fn count_variable_copy(&self, bytes: usize) -> Result<(), SqlError> {
        let counter = &self.variable_copies;
        counter.bytes.update(|copied| copied + bytes);
        let charged = charged_bytes(counter.bytes.get());
        if charged == 0 {
            return Ok(());
        }
        let mut kept = counter.kept.borrow_mut();
        let kept = kept.get_or_insert_with(|| match counter.allowance.clone() {
            Some(allowance) => Kept::with_limit(allowance, self.session.query_memory()),
            None => Kept::default(),
        });
        kept.more(charged - kept.bytes())
    }
}

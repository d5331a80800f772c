//! One aggregate of one set of rows at a time.

use std::ops::Deref;

use super::state::States;
use crate::{error::SqlError, expression::Context, group::aggregate::Aggregate, value::Datum};

/// The state of a single aggregate, for a caller that saves and combines partial states itself. It ignores
/// [`Aggregate::distinct`].
#[derive(Debug)]
pub struct RunningAggregate<A> {
    aggregate: A,
    /// Has one group.
    states: States,
    bytes: usize,
}

impl<A: Deref<Target = Aggregate>> RunningAggregate<A> {
    /// The state for no rows.
    pub fn new(aggregate: A) -> RunningAggregate<A> {
        let mut accumulator = RunningAggregate { states: States::new(&aggregate), aggregate, bytes: 0 };
        accumulator.reset();
        accumulator
    }

    fn reset(&mut self) {
        self.states.clear();
        self.states.push();
        self.bytes = self.states.group_bytes();
    }

    /// Adds an input row.
    ///
    /// # Errors
    /// Those of the argument, and 1690 for a sum that is out of range.
    pub fn add(&mut self, row: &[Datum], context: &Context<'_>) -> Result<(), SqlError> {
        self.states.add(&self.aggregate, 0, row, context, &mut self.bytes)
    }

    /// Adds the rows behind a result of [`RunningAggregate::take_partial`]. An empty slice stands for no rows.
    ///
    /// # Errors
    /// 1690 for a sum that is out of range.
    pub fn merge(&mut self, partial: &[Datum], context: &Context<'_>) -> Result<(), SqlError> {
        if partial.is_empty() {
            return Ok(());
        }
        self.states.merge(&self.aggregate, 0, partial, context, &mut self.bytes)
    }

    /// Replaces `partial` by the state, and starts again with no rows.
    pub fn take_partial(&mut self, partial: &mut Vec<Datum>) {
        partial.clear();
        self.states.take_partial(&self.aggregate, 0, partial);
        self.reset();
    }

    /// Returns the aggregate's value, and starts again with no rows.
    ///
    /// # Errors
    /// 1690 for a result that is out of range.
    pub fn take_final(&mut self, context: &Context<'_>) -> Result<Datum, SqlError> {
        let value = self.states.take_final(&self.aggregate, 0, context);
        self.reset();
        value
    }
}

//! An aggregate of a frame that moves forward.
//!
//! MIN and MAX cannot remove a value, and a floating-point sum would lose precision. The frame is therefore split into a front and
//! a back. Rows that enter are added to the back's state. The front has a state for each of its suffixes, so a row leaves by
//! dropping one. When the front is used up, the whole frame becomes the front. Each row is read at most three times.

use std::ops::Range;

use twofold_expr::{
    budget::{Kept, size},
    error::SqlError,
    group::{RunningAggregate, aggregate::Aggregate},
    value::Datum,
};

use super::buffer::Buffer;
use crate::Env;

/// Suffixes are computed at intervals of this many rows, and those in between only when the frame's start gets there. This
/// bounds the memory of a large front.
const STRIDE: u64 = 512;

pub(super) struct Sliding<'e> {
    accumulator: RunningAggregate<&'e Aggregate>,
    /// The latest frame that was not empty.
    frame: Range<u64>,
    /// The aggregate of `frame`.
    result: Datum,
    /// The first row of the back.
    middle: u64,
    /// The partial state of the back.
    back: Vec<Datum>,
    /// Rows of the front in descending order, each with the partial state from it up to `middle`.
    suffixes: Vec<(u64, Vec<Datum>)>,
    memory: Kept,
}

impl<'e> Sliding<'e> {
    pub fn new(env: &Env<'_>, aggregate: &'e Aggregate) -> Sliding<'e> {
        Sliding {
            accumulator: RunningAggregate::new(aggregate),
            frame: 0..0,
            result: Datum::Null,
            middle: 0,
            back: Vec::new(),
            suffixes: Vec::new(),
            memory: env.context.keep(),
        }
    }

    /// The aggregate of these rows.
    pub async fn value(
        &mut self,
        env: &mut Env<'_>,
        buffer: &mut Buffer<'_>,
        frame: Range<u64>,
    ) -> Result<Datum, SqlError> {
        if frame.is_empty() {
            return self.accumulator.take_final(&env.context);
        }
        if frame == self.frame {
            return Ok(self.result.clone());
        }
        if !self.frame.contains(&frame.start) || frame.end < self.frame.end {
            self.split_at(frame.start);
        } else if frame.start > self.middle {
            self.split_at(frame.end);
        }
        if self.frame.end < frame.end {
            self.accumulator.merge(&self.back, &env.context)?;
            self.add(env, buffer, self.frame.end..frame.end).await?;
            self.accumulator.take_partial(&mut self.back);
        }
        self.move_front(env, buffer, frame.start).await?;
        if let Some((_, front)) = self.suffixes.last() {
            self.accumulator.merge(front, &env.context)?;
        }
        self.accumulator.merge(&self.back, &env.context)?;
        (self.frame, self.result) = (frame, self.accumulator.take_final(&env.context)?);
        Ok(self.result.clone())
    }

    /// Discards all states, and begins an empty back at `middle`.
    fn split_at(&mut self, middle: u64) {
        self.drop_suffixes(u64::MAX);
        self.back.clear();
        (self.middle, self.frame.end) = (middle, middle);
    }

    fn drop_suffixes(&mut self, before: u64) {
        while let Some((_, state)) = self.suffixes.pop_if(|(row, _)| *row < before) {
            self.memory.less(size(&state));
        }
    }

    /// Makes the last suffix the one that begins at `start`. There is none if the front is empty.
    async fn move_front(
        &mut self,
        env: &mut Env<'_>,
        buffer: &mut Buffer<'_>,
        start: u64,
    ) -> Result<(), SqlError> {
        self.drop_suffixes(start);
        let mut next = self.suffixes.last().map_or(self.middle, |(row, _)| *row);
        while next > start {
            let row = next - if next - start > STRIDE { STRIDE } else { 1 };
            self.add(env, buffer, row..next).await?;
            if let Some((_, later)) = self.suffixes.last() {
                self.accumulator.merge(later, &env.context)?;
            }
            let mut state = Vec::new();
            self.accumulator.take_partial(&mut state);
            self.memory.more(size(&state))?;
            self.suffixes.push((row, state));
            next = row;
        }
        Ok(())
    }

    async fn add(
        &mut self,
        env: &mut Env<'_>,
        buffer: &mut Buffer<'_>,
        rows: Range<u64>,
    ) -> Result<(), SqlError> {
        for row in rows {
            self.accumulator.add(buffer.row(env, row).await?, &env.context)?;
        }
        Ok(())
    }
}

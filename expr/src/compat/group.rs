//! The released views of aggregates and groupings.

#![deprecated = "a frozen view of an internal type, which lacks newer features"]

use std::{marker::PhantomData, ops::Range};

use twofold_proto::collation::Collation;

use super::{
    collation::{Folding, add_marks, take_marks},
    expression::Expr,
    released::Released,
};
use crate::{
    aggregate::AggregateKind,
    batch::Batch,
    delegated,
    error::SqlError,
    expression::Context,
    group::{GroupTable, RunningAggregate, aggregate},
    key::Fold,
    released,
    types::SqlType,
    value::Datum,
};

released! {
    #[derive(Clone, PartialEq, Debug)]
    struct Aggregate = aggregate::Aggregate [mark_argument, unmark_argument] {
        kind: AggregateKind,
        argument => Option<Expr>,
        distinct: bool,
        collation => Collation,
        concat => Option<Box<Concat>>,
    }

    #[derive(Clone, PartialEq, Debug)]
    struct Concat = aggregate::Concat { order => Vec<(Expr, bool)>, separator: Vec<u8>, max_bytes: usize, parts => Vec<Expr> }

    #[derive(Clone, PartialEq, Debug)]
    struct Grouping = aggregate::Grouping [mark_keys, unmark_keys] {
        keys => Vec<(Expr, Folding)>,
        aggregates => Vec<Aggregate>,
    }
}

fn mark_argument(aggregate: &mut aggregate::Aggregate) {
    aggregate.argument.iter_mut().for_each(|argument| add_marks(argument, aggregate.collation));
}

fn unmark_argument(aggregate: &mut aggregate::Aggregate) {
    aggregate.argument.iter_mut().for_each(|argument| take_marks(argument, &mut aggregate.collation));
}

fn mark_keys(grouping: &mut aggregate::Grouping) {
    for (key, fold) in &mut grouping.keys {
        if let Fold::Text(collator) = fold {
            add_marks(key, *collator);
        }
    }
}

fn unmark_keys(grouping: &mut aggregate::Grouping) {
    for (key, fold) in &mut grouping.keys {
        if let Fold::Text(collator) = fold {
            take_marks(key, collator);
        }
    }
}

delegated! {
    Aggregate { fn sql_type(parameters: &[Datum]) -> SqlType; }
    Grouping { fn partial_width() -> usize; }
}

impl Aggregate {
    pub fn each_expr_mut(&mut self, visit: &mut dyn FnMut(&mut Expr)) {
        self.argument.iter_mut().for_each(&mut *visit);
        if let Some(concat) = &mut self.concat {
            concat.order.iter_mut().map(|(key, _)| key).chain(&mut concat.parts).for_each(visit);
        }
    }
}

#[derive(Debug)]
pub struct Groups<'g>(GroupTable<Box<aggregate::Grouping>>, PhantomData<&'g Grouping>);

impl<'g> Groups<'g> {
    pub fn new(grouping: &'g Grouping) -> Groups<'g> {
        Groups(GroupTable::new(Box::new(grouping.current())), PhantomData)
    }

    pub fn add(&mut self, row: &[Datum], context: &Context<'_>) -> Result<usize, SqlError> {
        self.0.add(row, context)
    }

    pub fn add_to(&mut self, aggregate: usize, row: &[Datum], context: &Context<'_>) -> Result<(), SqlError> {
        self.0.add_to(aggregate, row, context)
    }

    pub fn merge(&mut self, partial: &[Datum], context: &Context<'_>) -> Result<(), SqlError> {
        self.0.merge(partial, context)
    }

    pub fn ensure_group(&mut self) {
        self.0.ensure_group();
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.0.bytes()
    }

    pub fn take_partial(&mut self, groups: Range<usize>) -> Batch {
        self.0.take_partial(groups)
    }

    pub fn take_final(&mut self, groups: Range<usize>, context: &Context<'_>) -> Result<Batch, SqlError> {
        self.0.take_final(groups, context)
    }
}

#[derive(Debug)]
pub struct Accumulator<'a>(RunningAggregate<Box<aggregate::Aggregate>>, PhantomData<&'a Aggregate>);

impl<'a> Accumulator<'a> {
    pub fn new(aggregate: &'a Aggregate) -> Accumulator<'a> {
        Accumulator(RunningAggregate::new(Box::new(aggregate.current())), PhantomData)
    }

    pub fn add(&mut self, row: &[Datum], context: &Context<'_>) -> Result<(), SqlError> {
        self.0.add(row, context)
    }

    pub fn merge(&mut self, partial: &[Datum], context: &Context<'_>) -> Result<(), SqlError> {
        self.0.merge(partial, context)
    }

    pub fn take_partial(&mut self, partial: &mut Vec<Datum>) {
        self.0.take_partial(partial);
    }

    pub fn take_final(&mut self, context: &Context<'_>) -> Result<Datum, SqlError> {
        self.0.take_final(context)
    }
}

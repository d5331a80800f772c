//! Window functions.

use super::{Aggregate, Order};
use crate::{expression::Expr, types::SqlType};

/// A call of a window function.
#[derive(Clone, PartialEq, Debug)]
pub struct Window {
    /// What it computes.
    pub function: WindowFunction,
    /// The type of its value.
    pub sql_type: SqlType,
    /// The keys of PARTITION BY, as sort keys.
    pub partition: Vec<Expr>,
    /// The order within a partition.
    pub order: Vec<Order>,
}

/// A window function with its arguments.
#[derive(Clone, PartialEq, Debug)]
pub enum WindowFunction {
    /// An aggregate of the rows in the frame.
    Aggregate(Aggregate),
}

impl Window {
    /// Calls `visit` with each expression that reads the input row.
    pub fn each_expr_mut(&mut self, visit: &mut dyn FnMut(&mut Expr)) {
        self.partition
            .iter_mut()
            .chain(self.order.iter_mut().map(|order| &mut order.expr))
            .for_each(&mut *visit);
        match &mut self.function {
            WindowFunction::Aggregate(aggregate) => aggregate.each_expr_mut(visit),
        }
    }
}

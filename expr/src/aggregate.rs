//! Aggregates.

use twofold_proto::collation::Collation;

use crate::{
    expression::{Expr, typing},
    types::SqlType,
    value::Datum,
};

/// What an aggregate makes of the values of a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AggregateKind {
    /// How many there are.
    Count,
    /// Their sum.
    Sum,
    /// Their mean.
    Avg,
    /// The least.
    Min,
    /// The largest.
    Max,
}

impl AggregateKind {
    /// By its name, in small letters.
    pub fn from_name(name: &str) -> Option<AggregateKind> {
        use AggregateKind::*;
        [Count, Sum, Avg, Min, Max].into_iter().find(|kind| kind.name() == name)
    }

    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            AggregateKind::Count => "count",
            AggregateKind::Sum => "sum",
            AggregateKind::Avg => "avg",
            AggregateKind::Min => "min",
            AggregateKind::Max => "max",
        }
    }
}

/// An aggregate of a statement.
#[derive(Clone, PartialEq, Debug)]
pub struct Aggregate {
    /// What it does.
    pub kind: AggregateKind,
    /// Of what; NULL does not count. `None`: of rows.
    pub argument: Option<Expr>,
    /// Equal values count once.
    pub distinct: bool,
    /// By what texts compare.
    pub collation: Collation,
    /// The options of GROUP_CONCAT, whose `argument` is the concatenation of its operands.
    pub concat: Option<Box<Concat>>,
}

/// The options of GROUP_CONCAT.
#[derive(Clone, PartialEq, Debug)]
pub struct Concat {
    /// The sort keys of ORDER BY, each with whether it is descending.
    pub order: Vec<(Expr, bool)>,
    /// The bytes between two values.
    pub separator: Vec<u8>,
    /// The result is cut to this many bytes (`group_concat_max_len`).
    pub max_bytes: usize,
    /// The sort keys of the operands, which DISTINCT compares separately; empty without DISTINCT.
    pub parts: Vec<Expr>,
}

impl Aggregate {
    /// Calls `visit` with each expression that reads the input row.
    pub fn each_expr_mut(&mut self, visit: &mut dyn FnMut(&mut Expr)) {
        self.argument.iter_mut().for_each(&mut *visit);
        if let Some(concat) = &mut self.concat {
            concat.order.iter_mut().map(|(key, _)| key).chain(&mut concat.parts).for_each(visit);
        }
    }

    /// The type of its value.
    pub fn sql_type(&self, parameters: &[Datum]) -> SqlType {
        let of = self.argument.as_ref().map_or(SqlType::Null, |argument| argument.sql_type(parameters));
        match (self.kind, typing::integer_digits(of)) {
            (AggregateKind::Count, _) => SqlType::BIGINT,
            (AggregateKind::Min | AggregateKind::Max, _) => of,
            (AggregateKind::Sum, Some(digits)) => typing::decimal_type(digits + 22, of.decimals()),
            (AggregateKind::Avg, Some(digits)) => {
                typing::decimal_type(digits, crate::decimal::quotient_scale(of.decimals()))
            }
            (AggregateKind::Sum | AggregateKind::Avg, None) => SqlType::Double,
        }
    }
}

//! Aggregates.

use twofold_proto::collation::Collation;

use crate::sql::{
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
}

impl Aggregate {
    /// The type of its value.
    pub fn sql_type(&self, parameters: &[Datum]) -> SqlType {
        let of = self.argument.as_ref().map_or(SqlType::Null, |argument| argument.sql_type(parameters));
        match (self.kind, typing::integer_digits(of)) {
            (AggregateKind::Count, _) => SqlType::BIGINT,
            (AggregateKind::Min | AggregateKind::Max, _) => of,
            (AggregateKind::Sum, Some(digits)) => typing::decimal_type(digits + 22, of.decimals()),
            (AggregateKind::Avg, Some(digits)) => {
                typing::decimal_type(digits, crate::sql::decimal::quotient_scale(of.decimals()))
            }
            (AggregateKind::Sum | AggregateKind::Avg, None) => SqlType::Double,
        }
    }
}

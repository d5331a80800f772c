//! The keys and aggregates that a grouping computes.

use twofold_proto::row::collation::Collation;

use super::state;
use crate::{
    aggregate::{AggregateKind, BIT_AGGREGATE_BYTES_MAX},
    expression::{tree::Expr, typing},
    key::Fold,
    types::SqlType,
    value::Datum,
};

/// The largest `group_concat_max_len` for which the result is a VARCHAR or VARBINARY.
const CONCAT_VARCHAR_MAX: u32 = 512;

/// The keys and aggregates of GROUP BY.
#[derive(Clone, PartialEq, Debug)]
pub struct Grouping {
    /// The keys, and how their values are compared.
    pub keys: Vec<(Expr, Fold)>,
    /// The aggregates.
    pub aggregates: Vec<Aggregate>,
}

impl Grouping {
    /// The number of aggregates before those of the kind [`AggregateKind::Rank`].
    pub fn unranked(&self) -> usize {
        self.aggregates
            .iter()
            .rposition(|aggregate| aggregate.kind != AggregateKind::Rank)
            .map_or(0, |at| at + 1)
    }

    /// The columns of a partial row: the keys, then the state of each aggregate.
    pub fn partial_width(&self) -> usize {
        self.keys.len() + self.aggregates.iter().map(|aggregate| state::width(aggregate.kind)).sum::<usize>()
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
            (AggregateKind::Min | AggregateKind::Max | AggregateKind::SameRow | AggregateKind::Rank, _) => of,
            (AggregateKind::Sum, Some(digits)) => typing::decimal_type(digits + 22, of.decimals()),
            (AggregateKind::Avg, Some(digits)) => {
                typing::decimal_type(digits, crate::decimal::quotient_scale(of.decimals()))
            }
            (AggregateKind::Sum | AggregateKind::Avg, None) => SqlType::Double,
            (
                AggregateKind::StdPop
                | AggregateKind::StdSamp
                | AggregateKind::VarPop
                | AggregateKind::VarSamp,
                _,
            ) => SqlType::Double,
            (AggregateKind::BitAnd | AggregateKind::BitOr | AggregateKind::BitXor, _) => match of.is_binary()
            {
                true => SqlType::Varbinary(typing::bytes(of).min(BIT_AGGREGATE_BYTES_MAX)),
                false => SqlType::UNSIGNED,
            },
            (AggregateKind::GroupConcat, _) => {
                let length =
                    self.concat.as_ref().map_or(0, |concat| concat.max_bytes.try_into().unwrap_or(u32::MAX));
                match (of.is_binary(), length) {
                    (true, ..=CONCAT_VARCHAR_MAX) => SqlType::Varbinary(length),
                    (false, ..=CONCAT_VARCHAR_MAX) => SqlType::Varchar(length),
                    (true, _) => SqlType::Blob(length),
                    (false, _) => SqlType::Text(length.saturating_mul(4)),
                }
            }
        }
    }
}

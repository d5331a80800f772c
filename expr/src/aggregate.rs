//! Aggregates.

use twofold_proto::collation::Collation;

use crate::{
    expression::{Expr, typing},
    types::SqlType,
    value::Datum,
};

/// The length of the longest binary string that MySQL accepts in BIT_AND, BIT_OR and BIT_XOR.
pub const BIT_AGGREGATE_BYTES_MAX: u32 = 511;
/// The largest `group_concat_max_len` for which the result is a VARCHAR or VARBINARY.
const CONCAT_VARCHAR_MAX: u32 = 512;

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
    /// Their texts, joined as [`Aggregate::concat`] specifies.
    GroupConcat,
    /// The bits that are set in all.
    BitAnd,
    /// The bits that are set in any.
    BitOr,
    /// The bits that are set in an odd number of them.
    BitXor,
    /// Their standard deviation as a population.
    StdPop,
    /// Their standard deviation as a sample.
    StdSamp,
    /// Their variance as a population.
    VarPop,
    /// Their variance as a sample.
    VarSamp,
    /// The value in one row of the group, even if it is NULL. All such aggregates of a group use the same row. Requires cluster
    /// version 7.
    SameRow,
}

impl AggregateKind {
    /// By its name, in small letters.
    pub fn from_name(name: &str) -> Option<AggregateKind> {
        use AggregateKind::*;
        let all =
            [Count, Sum, Avg, Min, Max, GroupConcat, BitAnd, BitOr, BitXor, StdPop, StdSamp, VarPop, VarSamp];
        match name {
            "std" | "stddev" => Some(StdPop),
            "variance" => Some(VarPop),
            "same row" => Some(SameRow),
            _ => all.into_iter().find(|kind| kind.name() == name),
        }
    }

    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            AggregateKind::Count => "count",
            AggregateKind::Sum => "sum",
            AggregateKind::Avg => "avg",
            AggregateKind::Min => "min",
            AggregateKind::Max => "max",
            AggregateKind::GroupConcat => "group_concat",
            AggregateKind::BitAnd => "bit_and",
            AggregateKind::BitOr => "bit_or",
            AggregateKind::BitXor => "bit_xor",
            AggregateKind::StdPop => "stddev_pop",
            AggregateKind::StdSamp => "stddev_samp",
            AggregateKind::VarPop => "var_pop",
            AggregateKind::VarSamp => "var_samp",
            AggregateKind::SameRow => "same row",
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
            (AggregateKind::Min | AggregateKind::Max | AggregateKind::SameRow, _) => of,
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

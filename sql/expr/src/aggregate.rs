//! Aggregates.

/// The length of the longest binary string that MySQL accepts in BIT_AND, BIT_OR and BIT_XOR.
pub(crate) const BIT_AGGREGATE_BYTES_MAX: u32 = 511;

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
    /// Their texts, joined as the aggregate's `concat` specifies.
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
    /// The value in one row of the group, even if it is NULL. All such aggregates of a group use the same row.
    SameRow,
    /// A part of the sort key that orders the rows of a group. The group keeps the least key, and shows the group keys of that row.
    /// Such aggregates come last, and the last of them is never NULL.
    Rank,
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
            "row rank" => Some(Rank),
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
            AggregateKind::Rank => "row rank",
        }
    }
}

//! The released view of the planner. Each module has the released path of its name in `plan`.

#![deprecated = "a frozen view of an internal type, which lacks newer features"]

pub mod access;
pub mod band;
pub mod conditions;
pub mod local_time;
pub mod query;
pub mod rows;
pub mod tree;

use twofold_expr::compat::{
    expression::Expr,
    released::{Released, all_current},
};
use twofold_proto::{filter::FilterBuilder, operation::Change};

use self::tree::Scan;
use super::bind::{BoundTable, Insert, Select};
use crate::{
    error::SqlError,
    expression::Context,
    plan::{
        Pushed, Ranges, Wish,
        access_path::Choice,
        change, filter,
        lookup::{Lookup, Places},
        range,
        statistics::TableStatistics,
        tally::{RowId, Tally},
    },
    value::Datum,
    wire::result::Done,
};

pub fn interpreted(
    table: &BoundTable,
    assignments: &[(usize, Option<Expr>)],
    new: Option<&[Datum]>,
    context: &Context<'_>,
) -> Result<Option<Vec<(u16, Change<'static>)>>, SqlError> {
    change::simple_changes(&table.current(), &all_current(assignments), new, context)
}

pub fn push(
    table: &BoundTable,
    filter: Option<&Expr>,
    context: &Context<'_>,
    builder: &mut FilterBuilder,
) -> Result<Pushed, SqlError> {
    filter::push_down(&table.current(), filter.map(Expr::current).as_ref(), context, builder)
}

/// The best ranges of an ordered index that hold all rows for which the filter can be true.
pub fn ranges(
    table: &BoundTable,
    filter: Option<&Expr>,
    wish: &Wish,
    context: &Context<'_>,
) -> Result<Option<Ranges>, SqlError> {
    range::best_ranges(&table.current(), filter.map(Expr::current).as_ref(), wish, Choice::default(), context)
}

impl Wish {
    pub fn of(select: &Select) -> Wish {
        Wish::of_select(&select.current())
    }
}

impl Lookup {
    pub fn new(scan: &Scan, keyed: &[usize], context: &Context<'_>) -> Result<Option<Lookup>, SqlError> {
        Lookup::for_scan(&scan.current(), keyed, context)
    }

    pub fn rows_per_key(&self, scan: &Scan) -> f64 {
        self.matches_per_key(&scan.current())
    }

    pub fn places<'k>(
        &self,
        scan: &Scan,
        keys: impl Iterator<Item = impl Fn(usize) -> &'k Datum>,
        partitions: u16,
    ) -> Option<Places> {
        self.places_of(&scan.current(), keys, partitions)
    }
}

impl TableStatistics {
    pub fn covers(&self, condition: &Expr) -> bool {
        self.can_estimate(&condition.current())
    }

    pub fn fraction(&self, conditions: &[&Expr], fallback: f64, context: &Context<'_>) -> f64 {
        let conditions = all_current(conditions.iter().copied());
        self.sampled_fraction(&conditions.iter().collect::<Vec<_>>(), fallback, context)
    }
}

impl Tally {
    pub fn attempted(&mut self, insert: &Insert, id: RowId) {
        self.note_attempt(&insert.current(), id);
    }

    pub fn done(&self, insert: &Insert, found_rows: bool, assigned_id: Option<u64>, warnings: usize) -> Done {
        self.outcome(&insert.current(), found_rows, assigned_id, warnings)
    }
}

//! Finds the partners of a row in a join without equalities, by binary search in the other input.

use twofold_expr::{
    batch::Batch,
    error::SqlError,
    expression::{Context, set::Class, tree::Expr},
    value::Datum,
};
use twofold_sql_plan::{band_join::Band, operators::Join};

use super::Env;

/// The rows that are sorted between two pauses. Each such run is searched separately.
const RUN_ROWS: usize = 8192;

/// The rows of one input of a join, ordered by the column of a [`Band`].
pub(super) struct BandIndex {
    column: usize,
    class: Class,
    /// The bounds, as expressions of the other input's row.
    bounds: [Option<Expr>; 2],
    /// Row numbers, without those whose column is NULL.
    order: Vec<u32>,
}

impl BandIndex {
    /// Indexes rows of the left or the right input. `None` if the join has keys, or no band on that input.
    pub async fn new(
        join: &Join,
        is_left: bool,
        rows: &Batch,
        env: &mut Env<'_>,
    ) -> Result<Option<BandIndex>, SqlError> {
        let left_width = join.inputs[0].columns.len();
        let conditions = join.on.iter().filter(|_| join.keys.is_empty());
        let is_own = |column: usize| (column < left_width) == is_left;
        let Some(band) = Band::of(conditions, is_own, env.context.parameters) else { return Ok(None) };
        let in_input = |column: usize| column.checked_sub(left_width).unwrap_or(column);
        let column = in_input(band.column);
        let value = |row: &u32| &rows.row(*row as usize)[column];
        let mut order: Vec<u32> = (0..rows.len() as u32).filter(|row| !value(row).is_null()).collect();
        if order.iter().any(|row| Class::of(value(row)) != Some(band.class)) {
            return Ok(None);
        }
        for run in order.chunks_mut(RUN_ROWS) {
            run.sort_by(|a, b| value(a).sort_order(value(b)));
            env.pause().await?;
        }
        let own =
            |bound: &Expr| bound.with_columns(&|column, sql_type| Expr::Column(in_input(column), sql_type));
        Ok(Some(BandIndex {
            column,
            class: band.class,
            bounds: band.bounds.map(|bound| bound.map(own)),
            order,
        }))
    }

    /// The numbers of the rows that may match a row of the other input.
    pub fn candidates<'a>(
        &'a self,
        rows: &'a Batch,
        other: &[Datum],
        context: &Context<'_>,
    ) -> impl Iterator<Item = usize> + use<'a> {
        // The join's conditions evaluate the bounds again, and report their warnings and errors then.
        let earlier = context.warnings.take();
        let bounds = self.bounds.each_ref().map(|bound| bound.as_ref()?.evaluate(other, context).ok());
        context.warnings.replace(earlier);
        let order = if bounds.iter().flatten().any(Datum::is_null) { &[] } else { &self.order[..] };
        let [lower, upper] = bounds.map(|bound| bound.filter(|bound| Class::of(bound) == Some(self.class)));
        order.chunks(RUN_ROWS).flat_map(move |run| {
            let compare = |row: &u32, bound: &Datum| rows.row(*row as usize)[self.column].sort_order(bound);
            let start =
                lower.as_ref().map_or(0, |lower| run.partition_point(|row| compare(row, lower).is_lt()));
            let rest = &run[start..];
            let length = upper
                .as_ref()
                .map_or(rest.len(), |upper| rest.partition_point(|row| compare(row, upper).is_le()));
            rest[..length].iter().map(|row| *row as usize)
        })
    }
}

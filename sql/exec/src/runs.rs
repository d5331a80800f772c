//! Splits rows that come in the order of an index into runs with equal values of the ordered columns.

use twofold_expr::{
    batch::Batch,
    key::{self, Fold},
    value::Datum,
};
use twofold_sql_plan::operators::{Node, Plan, Scan};

/// The position in the current run.
pub(super) struct Runs {
    /// The positions of the ordered columns in a row, and how they compare.
    columns: Vec<(usize, Fold)>,
    /// Their folded values in the last row; empty before the first.
    last: Vec<Datum>,
    /// A buffer for those of the next row.
    next: Vec<Datum>,
}

/// The scan whose order a plan's rows keep, provided that its operators report them as sorted.
fn leading_scan(plan: &Plan) -> Option<&Scan> {
    match &plan.node {
        Node::Scan(scan) => Some(scan),
        Node::Filter { input, .. } | Node::Project { input, .. } | Node::Distinct { input, .. } => {
            leading_scan(input)
        }
        Node::Aggregate(aggregation) if !aggregation.grouping.keys.is_empty() => {
            leading_scan(&aggregation.input)
        }
        Node::Join(join) if join.keeps_order => leading_scan(&join.inputs[0]),
        Node::Apply(apply) => leading_scan(&apply.input),
        _ => None,
    }
}

impl Runs {
    /// `None` unless the planner has asked this plan for an order.
    pub fn of(plan: &Plan) -> Option<Runs> {
        let scan = leading_scan(plan).filter(|scan| !scan.wish.order.is_empty() && !scan.wish.first)?;
        let place = |&(column, _): &(usize, bool)| {
            let folding = Fold::of(scan.table.sql_type(column), scan.table.schema.column(column).collation);
            Some((plan.columns.iter().position(|id| *id == scan.first + column)?, folding))
        };
        Some(Runs {
            columns: scan.wish.order.iter().map(place).collect::<Option<_>>()?,
            last: Vec::new(),
            next: Vec::new(),
        })
    }

    /// Whether the next row ends the previous row's run.
    pub fn is_boundary(&mut self, row: &[Datum]) -> bool {
        self.next.resize(self.columns.len(), Datum::Null);
        for ((at, folding), value) in self.columns.iter().zip(&mut self.next) {
            folding.apply_into(&row[*at], value);
        }
        let differs = !self.last.is_empty() && !key::equal(&self.last, &self.next);
        std::mem::swap(&mut self.last, &mut self.next);
        differs
    }

    /// The next rows in parts that lie in one run, each with whether it ends the previous run.
    pub fn split(&mut self, mut batch: Batch) -> Vec<(bool, Batch)> {
        let mut runs: Vec<(bool, usize)> = Vec::new();
        for (index, row) in batch.rows().enumerate() {
            let is_boundary = self.is_boundary(row);
            if is_boundary || index == 0 {
                runs.push((is_boundary, index));
            }
        }
        let mut parts: Vec<_> = runs
            .into_iter()
            .rev()
            .map(|(is_boundary, start)| (is_boundary, batch.split_off(start)))
            .collect();
        parts.reverse();
        parts
    }
}

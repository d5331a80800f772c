//! See `plan::statement`.

use twofold_expr::{
    compat::{expression::Expr, released::Released},
    released,
};
use twofold_proto::collation::Collation;

use super::tree::{Node, Plan, Scan, Subquery};
pub use crate::plan::statement::Footprint;
use crate::{
    compat::bind::{BoundTable, Statement},
    error::SqlError,
    expression::Context,
    plan::{optimize::Facts, statement},
    time_zone::TimeZone,
    value::Datum,
};

pub type Assignments = Vec<(usize, Option<Expr>)>;

released! {
    #[derive(Clone, Debug)]
    struct Target = statement::Target {
        table => BoundTable,
        key: usize,
        inputs: Vec<Option<usize>>,
        assignments => Option<Assignments>,
    }
}

#[derive(Clone, Debug)]
pub struct Query {
    pub subqueries: Vec<Subquery>,
    pub root: Plan,
    pub slots: usize,
    pub targets: Vec<Target>,
    pub is_single_scan: bool,
    pub footprint: Footprint,
    /// The query that this is a view of. The fields above replace its own.
    whole: Box<statement::Query>,
}

impl Released for Query {
    type Current = statement::Query;

    fn of(current: &statement::Query) -> Query {
        Query {
            subqueries: Released::of(&current.subqueries),
            root: Plan::of(&current.root),
            slots: current.slots,
            targets: Released::of(&current.targets),
            is_single_scan: current.is_single_scan,
            footprint: current.footprint,
            whole: Box::new(current.clone()),
        }
    }

    fn current(&self) -> statement::Query {
        let mut query = (*self.whole).clone();
        (query.subqueries, query.root) = (self.subqueries.current(), self.root.current());
        (query.slots, query.targets) = (self.slots, self.targets.current());
        (query.is_single_scan, query.footprint) = (self.is_single_scan, self.footprint);
        query
    }
}

impl Query {
    pub fn new(
        statement: &Statement,
        parameters: &[Datum],
        literals: Collation,
        time_zone: &TimeZone,
        joins_sets: bool,
    ) -> Result<Query, SqlError> {
        Ok(Query::of(&statement::Query::new(
            &statement.current(),
            parameters,
            literals,
            time_zone,
            joins_sets,
        )?))
    }

    pub fn optimized(self, facts: &Facts, context: &Context<'_>) -> Result<(Query, bool), SqlError> {
        Released::current(&self).optimized(facts, context).map(|optimized| Released::of(&optimized))
    }

    pub fn plans(&self) -> impl Iterator<Item = &Plan> {
        self.subqueries.iter().map(|subquery| &subquery.plan).chain([&self.root])
    }

    pub fn scans(&self) -> Vec<&Scan> {
        let mut scans = Vec::new();
        for plan in self.plans() {
            plan.each_node(&mut |plan| {
                if let Node::Scan(scan) = &plan.node {
                    scans.push(&**scan);
                }
            });
        }
        scans
    }
}

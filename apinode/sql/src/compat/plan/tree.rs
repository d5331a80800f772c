//! See `plan::operators`.

use std::sync::Arc;

use twofold_expr::{
    compat::{
        collation::Folding,
        expression::{Expr, Quantified},
        group::Grouping,
        released::Released,
    },
    delegated, released,
};
use twofold_proto::{collation::Collation, message::WhenLocked, operation::LockMode};

use crate::{
    bind::{Answer, IndexHints},
    compat::bind::{BoundTable, Order, Window},
    expression::json::JsonTable,
    plan::{Wish, operators, statistics::TableStatistics},
    redis::Decoding,
};
pub use crate::{
    compat::system::SystemSource,
    plan::operators::{ColumnId, JoinMethod, JoinPushdown, Preference},
};

released! {
    #[derive(Clone, Debug)]
    struct Plan = operators::Plan { node => Node, columns: Vec<ColumnId>, rows: Option<f64> }

    #[derive(Clone, Debug)]
    enum Node = operators::Node {
        Single,
        Scan(scan => Box<Scan>),
        System { source => SystemSource, filter => Vec<Expr> },
        Previous { id: usize },
        Json { document => Expr, table: Arc<JsonTable> },
        Block(block => Block),
        Filter { input => Box<Plan>, conditions => Vec<Expr> },
        Project { input => Box<Plan>, exprs => Vec<(ColumnId, Expr)> },
        Repeat { input => Box<Plan>, count => Expr, ordinal: ColumnId },
        Limit { input => Box<Plan>, bounds => Bounds },
        Union { inputs => Vec<(Plan, Vec<ColumnId>)> },
        Sort(sort => Box<Sort>),
        Distinct { input => Box<Plan>, keys => Vec<(Expr, Folding)> },
        Aggregate(aggregation => Box<Aggregation>),
        Window { input => Box<Plan>, windows => Vec<Window>, ids: Vec<ColumnId> },
        Join(join => Box<Join>),
        Apply(apply => Box<Apply>),
        Recursive(recursive => Box<Recursive>),
        Redis { input => Box<Plan>, decoding: Box<Decoding> };
        operators::Node::Spooled { slot } => Node::Previous { id: usize::MAX - slot },
    }

    #[derive(Clone, Debug)]
    struct Scan = operators::Scan {
        table => BoundTable,
        first: ColumnId,
        filter => Option<Expr>,
        preconditions => Vec<Expr>,
        lock: LockMode,
        when_locked: WhenLocked,
        hints: IndexHints,
        wish: Wish,
        statistics: Option<Arc<TableStatistics>>,
        preference: Preference,
        examined: f64,
        read: Vec<u16>,
        conditions => Vec<Expr>,
        output: Vec<usize>,
    }

    #[derive(Clone, Debug, Default)]
    struct Block = operators::Block { items => Vec<Item>, conditions => Vec<Expr>, straight: bool, keeps_order: bool }

    #[derive(Clone, Debug)]
    struct Item = operators::Item { plan => Plan, kind => JoinKind, on => Vec<Expr>, correlated => Option<Box<Plan>> }

    #[derive(Clone, PartialEq, Debug)]
    enum JoinKind = operators::JoinKind {
        Inner,
        Left,
        Semi,
        Anti,
        Mark(result: ColumnId),
        Scalar { value: ColumnId },
        Quantified { value: ColumnId, comparison => Box<Quantified>, result: ColumnId },
    }

    #[derive(Clone, Debug, Default)]
    struct Bounds = operators::Bounds { limit => Option<Expr>, offset => Option<Expr> }

    #[derive(Clone, Debug)]
    struct Sort = operators::Sort { input => Plan, order => Vec<Order>, bounds => Bounds, requested: bool }

    #[derive(Clone, Debug)]
    struct Join = operators::Join {
        kind => JoinKind,
        inputs => [Plan; 2],
        keys => Vec<JoinKey>,
        on => Vec<Expr>,
        method: JoinMethod,
        keeps_order: bool,
        pushdown: Option<JoinPushdown>,
        output: Vec<usize>,
    }

    #[derive(Clone, Debug)]
    struct JoinKey = operators::JoinKey { sides => [Expr; 2], ids: [Option<ColumnId>; 2], collation => Collation }

    #[derive(Clone, Debug)]
    struct Apply = operators::Apply {
        varies: bool,
        kind => JoinKind,
        input => Plan,
        subquery => Plan,
        arguments => Vec<(usize, Expr)>,
    }

    #[derive(Clone, Debug)]
    struct Recursive = operators::Recursive {
        id: usize,
        anchor => (Plan, Vec<ColumnId>),
        step => (Plan, Vec<ColumnId>),
        distinct => Option<Vec<Folding>>,
        depth_max: u64,
    }

    #[derive(Clone, Debug)]
    struct Subquery = operators::Subquery {
        slot: usize,
        plan => Plan,
        value: Option<ColumnId>,
        answer: Answer,
        collation => Collation,
        tests_membership: bool,
    }
}

#[derive(Clone, Debug)]
pub struct Aggregation {
    pub input: Plan,
    pub grouping: Grouping,
    pub ids: Vec<ColumnId>,
    pub takes_first: bool,
}

impl Released for Aggregation {
    type Current = operators::Aggregation;

    fn of(operators::Aggregation { input, grouping, ids, takes_first, .. }: &Self::Current) -> Aggregation {
        Aggregation {
            input: Plan::of(input),
            grouping: Grouping::of(grouping),
            ids: ids.clone(),
            takes_first: *takes_first,
        }
    }

    /// Only the executor reads the role, and no released function runs a plan.
    fn current(&self) -> Self::Current {
        let (input, grouping, ids) = (self.input.current(), self.grouping.current(), self.ids.clone());
        operators::Aggregation {
            input,
            grouping,
            ids,
            takes_first: self.takes_first,
            role: operators::AggregationRole::Plain,
        }
    }
}

delegated! {
    Scan {
        fn column(id: ColumnId) -> Option<usize>;
        fn key_column() -> ColumnId;
        fn returns_key() -> bool;
    }
    JoinKind { fn result() -> Option<ColumnId>; }
}

impl From<Node> for Plan {
    fn from(node: Node) -> Plan {
        Plan { node, columns: Vec::new(), rows: None }
    }
}

impl Plan {
    pub fn inputs(&self) -> Vec<&Plan> {
        match &self.node {
            Node::Single
            | Node::Scan(_)
            | Node::System { .. }
            | Node::Previous { .. }
            | Node::Json { .. } => Vec::new(),
            Node::Block(block) => block.items.iter().map(|item| &item.plan).collect(),
            Node::Filter { input, .. }
            | Node::Project { input, .. }
            | Node::Repeat { input, .. }
            | Node::Redis { input, .. }
            | Node::Limit { input, .. }
            | Node::Distinct { input, .. }
            | Node::Window { input, .. } => vec![input],
            Node::Union { inputs } => inputs.iter().map(|(input, _)| input).collect(),
            Node::Sort(sort) => vec![&sort.input],
            Node::Aggregate(aggregation) => vec![&aggregation.input],
            Node::Join(join) => join.inputs.iter().collect(),
            Node::Apply(apply) => vec![&apply.input, &apply.subquery],
            Node::Recursive(recursive) => vec![&recursive.anchor.0, &recursive.step.0],
        }
    }

    pub fn each_node<'p>(&'p self, visit: &mut dyn FnMut(&'p Plan)) {
        visit(self);
        self.inputs().into_iter().for_each(|input| input.each_node(visit));
    }
}

//! The plan tree.
//!
//! While a plan is built and optimized, `Expr::Column` holds a [`ColumnId`] that is unique in the statement, so expressions
//! can move between nodes unchanged. The last step, `resolve`, replaces each ID by a position in the node's input.

use std::{collections::BTreeSet, sync::Arc};

use twofold_expr::{
    expression::{
        json::JsonTable,
        tree::{Expr, Quantified},
    },
    group::aggregate::Grouping,
    key::Fold,
};
use twofold_proto::{message::WhenLocked, operation::LockMode, row::collation::Collation};
pub use twofold_sql_bind::rewrite::conditions::ColumnId;
use twofold_sql_bind::{
    Answer, IndexHints,
    redis::Decoding,
    system::table::SystemTable,
    tree::{BoundTable, Order, Window},
};

use super::{Wish, statistics::TableStatistics};

/// Replaces the ID of a column that no other operator reads, in a system table or among aggregates.
pub const UNREAD: ColumnId = ColumnId::MAX;

/// A node and its result.
#[derive(Clone, Debug)]
pub struct Plan {
    /// What it does.
    pub node: Node,
    /// The columns of its rows. Before `resolve`, this lists only the columns that a leaf, a union or a recursion defines.
    pub columns: Vec<ColumnId>,
    /// The estimated number of rows; `None` in a plan that was made without statistics.
    pub rows: Option<f64>,
}

/// The kinds of plan node.
#[derive(Clone, Debug)]
pub enum Node {
    /// One row without columns.
    Single,
    /// The rows of a table.
    Scan(Box<Scan>),
    /// The rows of a system table.
    System {
        /// The table.
        source: SystemTable,
        /// Conditions on its columns, by their positions.
        filter: Vec<Expr>,
    },
    /// The rows of the previous iteration of a recursive query.
    Previous {
        /// See [`Recursive::id`].
        id: usize,
    },
    /// The rows of a derived table that runs once for the statement.
    Spooled {
        /// See [`Subquery::slot`].
        slot: usize,
    },
    /// The rows of JSON_TABLE.
    Json {
        /// The document. It reads only columns of other plans, like the outer references of a subquery.
        document: Expr,
        /// The paths and columns.
        table: Arc<JsonTable>,
    },
    /// Joins whose order is not chosen yet. The optimizer replaces it.
    Block(Block),
    /// The rows for which all conditions hold.
    Filter {
        /// The input.
        input: Box<Plan>,
        /// The conditions.
        conditions: Vec<Expr>,
    },
    /// Computes columns. Before `resolve`, the input's columns pass through as well.
    Project {
        /// The input.
        input: Box<Plan>,
        /// The columns and their values.
        exprs: Vec<(ColumnId, Expr)>,
    },
    /// Each row several times, with a column that counts the copies from 0.
    Repeat {
        /// The input.
        input: Box<Plan>,
        /// The number of copies.
        count: Expr,
        /// The counting column.
        ordinal: ColumnId,
    },
    /// LIMIT and OFFSET.
    Limit {
        /// The input.
        input: Box<Plan>,
        /// The rows to return.
        bounds: Bounds,
    },
    /// The rows of each input in turn.
    Union {
        /// The inputs, each with its columns in the order of the union's.
        inputs: Vec<(Plan, Vec<ColumnId>)>,
    },
    /// ORDER BY.
    Sort(Box<Sort>),
    /// The first row of each distinct key.
    Distinct {
        /// The input.
        input: Box<Plan>,
        /// The key.
        keys: Vec<(Expr, Fold)>,
    },
    /// GROUP BY and aggregates.
    Aggregate(Box<Aggregation>),
    /// Appends the values of window functions that share a partition and an order, by which the input is sorted.
    Window {
        /// The input.
        input: Box<Plan>,
        /// The functions.
        windows: Vec<Window>,
        /// Their columns.
        ids: Vec<ColumnId>,
    },
    /// A hash join.
    Join(Box<Join>),
    /// Runs a subquery for each row.
    Apply(Box<Apply>),
    /// WITH RECURSIVE.
    Recursive(Box<Recursive>),
    /// The rows that Redis keys hold.
    Redis {
        /// A scan of a head table, which returns only the keys.
        input: Box<Plan>,
        /// The columns to append.
        decoding: Box<Decoding>,
    },
}

/// See [`Node::Scan`]. The access path depends on values, so the executor chooses it.
#[derive(Clone, Debug)]
pub struct Scan {
    /// The table.
    pub table: BoundTable,
    /// The ID of its first column. The others follow, and then a column that holds the encoded primary key.
    pub first: ColumnId,
    /// Conditions on its rows. Their columns are the table's own numbers.
    pub filter: Option<Expr>,
    /// Conditions that read no column. They are tested once.
    pub preconditions: Vec<Expr>,
    /// The lock on each returned row.
    pub lock: LockMode,
    /// What happens if another transaction has that lock.
    pub when_locked: WhenLocked,
    /// The indexes that must not be used.
    pub hints: IndexHints,
    /// The order that would save a sort.
    pub wish: Wish,
    /// The statistics that the plan was made with.
    pub statistics: Option<Arc<TableStatistics>>,
    /// The access path that the statistics suggest for `filter`.
    pub preference: Preference,
    /// The estimated number of rows that the filter's own access path examines.
    pub examined: f64,
    /// The table's columns that are read, ascending. Set by `resolve`.
    pub read: Vec<u16>,
    /// The conditions of `filter`, by positions in `read`. Set by `resolve`.
    pub conditions: Vec<Expr>,
    /// The returned columns, by positions in `read`; the position past its end is the encoded key. Set by `resolve`.
    pub output: Vec<usize>,
}

/// See [`Scan::preference`]. A primary or unique key that the filter fixes is always used.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Preference {
    /// The index with the most restricted columns.
    #[default]
    ByRule,
    /// The index at this position.
    Index(usize),
    /// A table scan.
    Table,
}

impl Scan {
    /// The table's own number for a column, if the column is one of the table's.
    pub fn column(&self, id: ColumnId) -> Option<usize> {
        id.checked_sub(self.first).filter(|column| *column < self.table.columns.len())
    }

    /// The ID of the column with the encoded primary key. Only a locking scan can return it.
    pub fn key_column(&self) -> ColumnId {
        self.first + self.table.columns.len()
    }

    /// Whether that column is among the returned ones, as it is for a table that the statement changes.
    pub fn returns_key(&self) -> bool {
        self.output.contains(&self.read.len())
    }
}

/// See [`Node::Block`].
#[derive(Clone, Debug, Default)]
pub struct Block {
    /// The joined inputs. Without any, there is one row without columns.
    pub items: Vec<Item>,
    /// Conditions on the joined rows.
    pub conditions: Vec<Expr>,
    /// The items are joined in their order.
    pub straight: bool,
    /// The rows of the first item must keep their order.
    pub keeps_order: bool,
}

/// An input of a [`Block`]. Its plan may read columns of the items before it.
#[derive(Clone, Debug)]
pub struct Item {
    /// The input.
    pub plan: Plan,
    /// How it is joined.
    pub kind: JoinKind,
    /// The conditions that decide which of its rows match.
    pub on: Vec<Expr>,
    /// Of a decorrelated subquery: the original plan, which needs no `on`. It is cheaper for a few rows with many matches.
    pub correlated: Option<Box<Plan>>,
}

/// How a row of the left input is combined with its matches in the right input.
#[derive(Clone, PartialEq, Debug)]
pub enum JoinKind {
    /// One row for each match.
    Inner,
    /// Likewise, and a row without matches is extended by NULLs.
    Left,
    /// The row itself, if it has a match.
    Semi,
    /// The row itself, if it has none.
    Anti,
    /// The row, with a column that tells whether it has a match.
    Mark(ColumnId),
    /// The row, with a column for the value of its only match, or NULL. Several matches are an error.
    Scalar {
        /// The column of the right input.
        value: ColumnId,
    },
    /// The row, with a column for the result of ANY or ALL. Only [`Apply`] can do this.
    Quantified {
        /// The column of the right input.
        value: ColumnId,
        /// The comparison, whose operand reads the left row.
        comparison: Box<Quantified>,
        /// The column of the result.
        result: ColumnId,
    },
}

/// The operands of LIMIT and OFFSET: constants or placeholders.
#[derive(Clone, Debug, Default)]
pub struct Bounds {
    /// The most rows.
    pub limit: Option<Expr>,
    /// The rows to skip.
    pub offset: Option<Expr>,
}

/// See [`Node::Sort`].
#[derive(Clone, Debug)]
pub struct Sort {
    /// The input.
    pub input: Plan,
    /// The order.
    pub order: Vec<Order>,
    /// The LIMIT above it: later rows need not be returned.
    pub bounds: Bounds,
    /// Whether the input's scan was asked for this order, so that sorting may be unnecessary.
    pub requested: bool,
}

/// See [`Node::Aggregate`].
#[derive(Clone, Debug)]
pub struct Aggregation {
    /// The input.
    pub input: Plan,
    /// The keys and aggregates.
    pub grouping: Grouping,
    /// The columns of the keys, then of the aggregates. A key that is a column keeps its ID.
    pub ids: Vec<ColumnId>,
    /// Whether it is a lone MIN or MAX, whose input was asked for the order that puts the answer first.
    pub takes_first: bool,
    /// Why the plan has it.
    pub role: AggregationRole,
}

/// The purpose of an [`Aggregation`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AggregationRole {
    /// GROUP BY, or the aggregates of a query.
    Plain,
    /// It counts the rows of the operands of INTERSECT or EXCEPT, whose result has the order of the first.
    SetOperation,
}

/// See [`Node::Join`].
#[derive(Clone, Debug)]
pub struct Join {
    /// Any kind but [`JoinKind::Quantified`].
    pub kind: JoinKind,
    /// The left and the right input.
    pub inputs: [Plan; 2],
    /// The equalities that the hash table tests.
    pub keys: Vec<JoinKey>,
    /// The other conditions. They read a left row followed by a right row.
    pub on: Vec<Expr>,
    /// How it runs on the API node.
    pub method: JoinMethod,
    /// Whether the result must be in the order of the left rows.
    pub keeps_order: bool,
    /// How it runs on the data nodes instead, if that is possible at the time.
    pub pushdown: Option<JoinPushdown>,
    /// The returned columns, by positions in a left row followed by a right row and the mark. Set by `resolve`.
    pub output: Vec<usize>,
}

/// An equality of a join. Both sides have the same class of type.
#[derive(Clone, Debug)]
pub struct JoinKey {
    /// The expressions of the left and the right input.
    pub sides: [Expr; 2],
    /// The ID of each side that is a column.
    pub ids: [Option<ColumnId>; 2],
    /// How text compares.
    pub collation: Collation,
}

/// See [`Join::method`]. The keys of the hash table restrict the scans of the other input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JoinMethod {
    /// Hashes the left rows chunk by chunk, and runs the right input for each chunk.
    Lookup,
    /// Hashes the whole left input.
    HashLeft,
    /// Hashes the whole right input.
    HashRight,
}

/// See [`Join::pushdown`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum JoinPushdown {
    /// The right input is a table whose matching rows are in the partition of the scanned row.
    Colocated {
        /// The index that finds them; `None` for the whole primary key.
        index: Option<usize>,
        /// The positions in [`Join::keys`] that fix the leading columns of that index.
        keys: Vec<usize>,
    },
    /// The right input is small, and is sent to the workers.
    Broadcast,
}

/// See [`Node::Apply`].
#[derive(Clone, Debug)]
pub struct Apply {
    /// Whether the subquery can have different answers for the same arguments.
    pub varies: bool,
    /// How the subquery's rows are combined with the row.
    pub kind: JoinKind,
    /// The input.
    pub input: Plan,
    /// The subquery.
    pub subquery: Plan,
    /// The values of the row that the subquery reads, with the slots of `Context::given` that receive them.
    pub arguments: Vec<(usize, Expr)>,
}

/// See [`Node::Recursive`].
#[derive(Clone, Debug)]
pub struct Recursive {
    /// Identifies it to [`Node::Previous`].
    pub id: usize,
    /// Produces the first rows, in these columns.
    pub anchor: (Plan, Vec<ColumnId>),
    /// Produces the rows of each further iteration, in these columns.
    pub step: (Plan, Vec<ColumnId>),
    /// How the columns compare, if duplicates are discarded.
    pub distinct: Option<Vec<Fold>>,
    /// The most iterations.
    pub depth_max: u64,
}

/// An uncorrelated subquery. It runs before the statement, which then treats its answer as a constant.
#[derive(Clone, Debug)]
pub struct Subquery {
    /// The slot of `Context::given` that receives the answer.
    pub slot: usize,
    /// The query.
    pub plan: Plan,
    /// Its column; `None` for EXISTS.
    pub value: Option<ColumnId>,
    /// The kind of answer.
    pub answer: Answer,
    /// How the text of a set compares.
    pub collation: Collation,
    /// Whether a set is used by IN or NOT IN. Other comparisons need only its least and its greatest value.
    pub tests_membership: bool,
}

impl From<Node> for Plan {
    fn from(node: Node) -> Plan {
        Plan { node, columns: Vec::new(), rows: None }
    }
}

/// Lists a node's inputs, with or without `mut`.
macro_rules! inputs {
    ($node:expr, $iter:ident $(, $mut:tt)?) => {
        match $node {
            Node::Single | Node::Scan(_) | Node::System { .. } | Node::Previous { .. } | Node::Spooled { .. } | Node::Json { .. } => Vec::new(),
            Node::Block(block) => block.items.$iter().map(|item| &$($mut)? item.plan).collect(),
            Node::Filter { input, .. }
            | Node::Project { input, .. }
            | Node::Repeat { input, .. }
            | Node::Redis { input, .. }
            | Node::Limit { input, .. }
            | Node::Distinct { input, .. }
            | Node::Window { input, .. } => vec![&$($mut)? **input],
            Node::Union { inputs } => inputs.$iter().map(|(input, _)| input).collect(),
            Node::Sort(sort) => vec![&$($mut)? sort.input],
            Node::Aggregate(aggregation) => vec![&$($mut)? aggregation.input],
            Node::Join(join) => join.inputs.$iter().collect(),
            Node::Apply(apply) => vec![&$($mut)? apply.input, &$($mut)? apply.subquery],
            Node::Recursive(recursive) => vec![&$($mut)? recursive.anchor.0, &$($mut)? recursive.step.0],
        }
    };
}

impl Plan {
    /// The node's inputs.
    pub fn inputs(&self) -> Vec<&Plan> {
        inputs!(&self.node, iter)
    }

    pub(super) fn inputs_mut(&mut self) -> Vec<&mut Plan> {
        inputs!(&mut self.node, iter_mut, mut)
    }

    /// Calls `visit` with this node and all below it.
    pub fn each_node<'p>(&'p self, visit: &mut dyn FnMut(&'p Plan)) {
        visit(self);
        self.inputs().into_iter().for_each(|input| input.each_node(visit));
    }

    /// Calls `visit` with the node's own expressions that use column IDs.
    pub(super) fn each_own_expr(&mut self, visit: &mut dyn FnMut(&mut Expr)) {
        fn operand(kind: &mut JoinKind) -> Option<&mut Expr> {
            if let JoinKind::Quantified { comparison, .. } = kind { Some(&mut comparison.of) } else { None }
        }
        match &mut self.node {
            Node::Single
            | Node::Scan(_)
            | Node::System { .. }
            | Node::Previous { .. }
            | Node::Spooled { .. }
            | Node::Limit { .. }
            | Node::Union { .. }
            | Node::Recursive(_) => {}
            Node::Block(Block { items, conditions, .. }) => {
                let of_items =
                    items.iter_mut().flat_map(|item| item.on.iter_mut().chain(operand(&mut item.kind)));
                of_items.chain(conditions).for_each(visit);
            }
            Node::Filter { conditions, .. } => conditions.iter_mut().for_each(visit),
            Node::Project { exprs, .. } => exprs.iter_mut().for_each(|(_, expr)| visit(expr)),
            Node::Repeat { count, .. } => visit(count),
            Node::Json { document, .. } => visit(document),
            Node::Redis { decoding, .. } => decoding.key.iter_mut().for_each(visit),
            Node::Sort(sort) => sort.order.iter_mut().for_each(|order| visit(&mut order.expr)),
            Node::Distinct { keys, .. } => keys.iter_mut().for_each(|(key, _)| visit(key)),
            Node::Aggregate(aggregation) => {
                let Grouping { keys, aggregates } = &mut aggregation.grouping;
                keys.iter_mut().for_each(|(key, _)| visit(key));
                aggregates.iter_mut().for_each(|aggregate| aggregate.each_expr_mut(visit));
            }
            Node::Window { windows, .. } => windows.iter_mut().for_each(|window| window.each_expr_mut(visit)),
            Node::Join(join) => {
                join.keys.iter_mut().flat_map(|key| &mut key.sides).chain(&mut join.on).for_each(visit)
            }
            Node::Apply(apply) => {
                apply
                    .arguments
                    .iter_mut()
                    .map(|(_, value)| value)
                    .chain(operand(&mut apply.kind))
                    .for_each(visit);
            }
        }
    }

    /// Calls `visit` with the expressions of this node and all below it.
    pub(super) fn each_expr(&mut self, visit: &mut dyn FnMut(&mut Expr)) {
        self.each_own_expr(visit);
        if let Node::Block(block) = &mut self.node {
            block
                .items
                .iter_mut()
                .flat_map(|item| &mut item.correlated)
                .for_each(|plan| plan.each_expr(visit));
        }
        self.inputs_mut().into_iter().for_each(|input| input.each_expr(visit));
    }

    /// The columns that this node or one below it defines.
    pub(super) fn defined(&self) -> BTreeSet<ColumnId> {
        let mut defined = BTreeSet::new();
        self.each_node(&mut |plan| {
            defined.extend(&plan.columns);
            match &plan.node {
                Node::Block(block) => {
                    defined.extend(block.items.iter().filter_map(|item| item.kind.result()))
                }
                Node::Project { exprs, .. } => defined.extend(exprs.iter().map(|(id, _)| id)),
                Node::Repeat { ordinal, .. } => defined.extend([ordinal]),
                Node::Aggregate(aggregation) => defined.extend(&aggregation.ids),
                Node::Redis { decoding, .. } => defined.extend(decoding.ids()),
                Node::Window { ids, .. } => defined.extend(ids),
                Node::Join(join) => defined.extend(join.kind.result()),
                Node::Apply(apply) => defined.extend(apply.kind.result()),
                _ => {}
            }
        });
        defined
    }

    /// The columns of enclosing queries that it reads.
    pub(super) fn free_columns(&mut self) -> BTreeSet<ColumnId> {
        let (defined, mut free) = (self.defined(), BTreeSet::new());
        self.each_expr(&mut |expr| {
            expr.each_column(&mut |id| free.extend((!defined.contains(&id)).then_some(id)))
        });
        free
    }

    /// Whether it calls a volatile function.
    pub(super) fn is_volatile(&mut self) -> bool {
        let mut is_volatile = false;
        self.each_expr(&mut |expr| is_volatile |= expr.is_volatile());
        is_volatile
    }

    pub(super) fn filtered(self, conditions: Vec<Expr>) -> Plan {
        if conditions.is_empty() { self } else { Node::Filter { input: Box::new(self), conditions }.into() }
    }

    pub(super) fn projected(self, exprs: Vec<(ColumnId, Expr)>) -> Plan {
        if exprs.is_empty() { self } else { Node::Project { input: Box::new(self), exprs }.into() }
    }
}

impl JoinKind {
    /// The column that the join itself defines.
    pub fn result(&self) -> Option<ColumnId> {
        match self {
            JoinKind::Mark(result) | JoinKind::Quantified { result, .. } => Some(*result),
            _ => None,
        }
    }
}

impl Item {
    pub(super) fn inner(plan: Plan) -> Item {
        Item { plan, kind: JoinKind::Inner, on: Vec::new(), correlated: None }
    }
}

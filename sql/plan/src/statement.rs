//! The plan of a whole statement.

use std::collections::BTreeMap;

use twofold_expr::{
    error::{SqlError, codes},
    expression::{Context, tree::Expr},
    key::Fold,
    time_zone::TimeZone,
    types::SqlType,
    value::Datum,
};
use twofold_proto::{ids::TableSet, message::WhenLocked, operation::LockMode, row::collation::Collation};
use twofold_sql_bind::{
    Answer, IndexHints,
    rewrite::{
        conditions::{all_columns, column, integer},
        json_text,
    },
    tree::{Apply, BoundTable, Given, Modify, NewRows, Order, Statement},
};

use super::{
    lower::{Lowered, Lowering, Purpose, Scope},
    materialized::Spooled,
    nesting::{Deletion, Nesting, is_transparent},
    operators::{Block, Bounds, ColumnId, Node, Plan, Scan, Subquery},
    optimize::{Facts, Optimizer},
    range::is_indexed,
    resolve::resolve_exactly,
    sequence::{
        SequenceKeys, ascending, changes_in_order, in_order, inserts_in_order, limit_after_cascades,
        primary_key_order, sequenced_sources, sorted_with_ties, uses_variables,
    },
    stored_calls::Hoisting,
    zones::stored,
};
use crate::shape::Shape;

/// The depth of a plan. Planning and execution recurse once for each level.
const DEPTH_MAX: usize = 2560;
/// Collecting this many values of a subquery takes about as long as looking one up.
const SET_ROWS_PER_LOOKUP: f64 = 300.0;

/// The assignments of an UPDATE; a value of `None` is the column's default.
pub type Assignments = Vec<(usize, Option<Expr>)>;

/// The plan of a SELECT, INSERT, UPDATE or DELETE.
#[derive(Clone, Debug)]
pub struct Query {
    /// The subqueries that run first, in this order.
    pub subqueries: Vec<Subquery>,
    /// The rows to return, to insert or to change.
    pub root: Plan,
    /// The columns of the root that the statement uses.
    columns: Vec<ColumnId>,
    /// The slots of `Context::given` that it needs.
    pub slots: usize,
    /// The tables that an UPDATE or DELETE changes. With several, the last column of a row says which one it is for.
    pub targets: Vec<Target>,
    /// Whether the root reads just one table, once. Its rows can then be changed while it runs.
    pub is_single_scan: bool,
    /// The shape of the root. Set by [`Query::optimized`].
    pub shape: Shape,
    /// What it reads and locks.
    pub footprint: Footprint,
    /// See `Deletion::immediate`.
    pub immediate_targets: usize,
    sequence_keys: SequenceKeys,
    /// Those of `subqueries` that are derived tables.
    pub spooled: Vec<Spooled>,
    /// The position in `subqueries` from which on they run for each row that ON DUPLICATE KEY UPDATE changes.
    pub upsert_subqueries: usize,
    /// The slots that those read, each with its column in the row of the assignments.
    pub upsert_inputs: Vec<(usize, usize)>,
    /// The arguments of its full-text searches. Set by [`Query::optimized`].
    pub searches: Vec<Vec<Expr>>,
}

/// The properties of a plan that decide on its snapshot and its locks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Footprint {
    /// The tables that it reads, with those of their unique indexes.
    pub tables: TableSet,
    /// Whether the statement changes rows.
    pub is_write: bool,
    /// Whether it locks rows of other tables than its targets.
    pub has_locking_reads: bool,
    /// Whether it has NOWAIT or SKIP LOCKED.
    pub avoids_waits: bool,
    /// Whether it has one scan, which runs once. Set by `Query::optimized`, as are the next two.
    pub is_single_read: bool,
    /// Whether it has groups or aggregates.
    pub has_aggregate: bool,
    /// Whether each row of that scan counts towards a LIMIT above it.
    pub has_exact_limit: bool,
}

/// A table whose rows are changed.
#[derive(Clone, Debug)]
pub struct Target {
    /// The table.
    pub table: BoundTable,
    /// The position of the encoded key in the root's rows. It is NULL where an outer join found no row.
    pub key: usize,
    /// The row that the assignments read, by positions in the root's rows: the table's columns, then other values.
    pub inputs: Vec<Option<usize>>,
    /// `None` for DELETE.
    pub assignments: Option<Assignments>,
}

impl Query {
    /// Translates a statement, without optimizing it. `literals` is the collation of the connection's literals.
    /// With `joins_sets`, IN subqueries become joins, which can spill, even where a set of their values would be faster.
    ///
    /// # Errors
    /// 1117 or 1436 if the statement is too large; 1235 if it is of another kind.
    pub fn new(
        statement: &Statement,
        parameters: &[Datum],
        literals: Collation,
        time_zone: &TimeZone,
        joins_sets: bool,
    ) -> Result<Query, SqlError> {
        Query::locking(statement, LockMode::None, parameters, literals, time_zone, joins_sets)
    }

    /// Like [`Query::new`], but every scan takes at least this lock.
    pub fn locking(
        statement: &Statement,
        least_lock: LockMode,
        parameters: &[Datum],
        literals: Collation,
        time_zone: &TimeZone,
        joins_sets: bool,
    ) -> Result<Query, SqlError> {
        let mut lowering = Lowering {
            parameters,
            literals,
            time_zone,
            joins_sets,
            least_lock: least_lock.max(source_lock(statement)),
            subqueries: Vec::new(),
            slots: 0,
            columns: Vec::new(),
            is_write: !matches!(statement, Statement::Select(_)),
            ignores_merged_order: matches!(statement, Statement::Insert(_)),
            sequence_keys: SequenceKeys::default(),
            spooled: Vec::new(),
            is_repeated: false,
        };
        let (mut targets, mut immediate_targets) = (Vec::new(), 0);
        let mut upsert_inputs = Vec::new();
        let Lowered { plan, output, sequence } = match statement {
            Statement::Select(select) => lowering.select(select, Vec::new(), Purpose::Visible)?,
            Statement::Insert(insert) => {
                let mut scope = lowering.statement_scope(&insert.given, 0, &[]);
                lowering.all_given(&mut scope, false)?;
                match &insert.source {
                    NewRows::Select(select) if inserts_in_order(insert, select) => {
                        lowering.select(select, Vec::new(), Purpose::Sequence)?
                    }
                    NewRows::Select(select) => lowering.select(select, Vec::new(), Purpose::Visible)?,
                    NewRows::Rows(_) => Lowered::of(Node::Single.into(), Vec::new()),
                }
            }
            Statement::Update(update) => {
                let scope =
                    lowering.statement_scope(&update.given, update.table.columns.len(), &update.applied);
                let rows = (&update.filter, &update.order[..], &update.limit);
                lowering.change(&update.table, scope, rows, Some(&update.assignments), &mut targets)?
            }
            Statement::Delete(delete) => {
                let scope =
                    lowering.statement_scope(&delete.given, delete.table.columns.len(), &delete.applied);
                // If MySQL has to sort, it keeps only the first rows, whatever becomes of them.
                let follows_index = delete.order.iter().all(|key| {
                    column(key.expr.split_sort_key().0)
                        .is_some_and(|at| is_indexed(&delete.table.schema, at as u16))
                });
                let limit = if follows_index && limit_after_cascades(delete).is_some() {
                    &None
                } else {
                    &delete.limit
                };
                lowering.change(
                    &delete.table,
                    scope,
                    (&delete.filter, &delete.order, limit),
                    None,
                    &mut targets,
                )?
            }
            Statement::Modify(modify) => lowering.modify(modify, &mut targets, &mut immediate_targets)?,
            _ => return Err(SqlError::not_supported("EXPLAIN for this type of statement")),
        };
        let (root, columns) = lowering.project(in_order(plan, &sequence), output)?;
        let upsert_subqueries = lowering.subqueries.len();
        if let Statement::Insert(insert) = statement {
            upsert_inputs = lowering.upsert_subqueries(&insert.given)?;
        }
        let mut scans = 0;
        root.each_node(&mut |plan| scans += usize::from(matches!(plan.node, Node::Scan(_))));
        let Lowering { subqueries, slots, sequence_keys, spooled, .. } = lowering;
        let may_move =
            |target: &Target| target.assignments.as_ref().is_some_and(|list| target.table.may_move(list));
        // A scan could meet a row again under its new key.
        let is_single_scan =
            scans == 1 && !matches!(statement, Statement::Modify(_)) && !targets.iter().any(may_move);
        let mut query = Query {
            subqueries,
            root,
            columns,
            slots,
            targets,
            is_single_scan,
            shape: Shape::General,
            footprint: Footprint::default(),
            immediate_targets,
            sequence_keys,
            spooled,
            upsert_subqueries,
            upsert_inputs,
            searches: Vec::new(),
        };
        if query.plans().any(|plan| depth(plan) > DEPTH_MAX) {
            let text = format!(
                "Thread stack overrun: a query can chain at most {DEPTH_MAX} joins, sorts and other operators"
            );
            return Err(SqlError::new(codes::STACK_OVERRUN, text));
        }
        let scans = query.scans();
        let tables = scans.iter().flat_map(|scan| {
            let schema = &scan.table.schema;
            schema.indexes.iter().filter_map(|index| index.entry_table_id()).chain([schema.id])
        });
        let mut pages = Vec::new();
        for plan in query.plans() {
            plan.each_node(&mut |plan| {
                if let Node::Redis { decoding, .. } = &plan.node {
                    pages.push(decoding.pages.id);
                }
            });
        }
        query.footprint = Footprint {
            tables: tables.chain(pages).collect(),
            is_write: !matches!(statement, Statement::Select(_)),
            has_locking_reads: scans.iter().filter(|scan| scan.lock != LockMode::None).count()
                > query.targets.len(),
            avoids_waits: scans.iter().any(|scan| scan.when_locked != WhenLocked::Wait),
            ..Footprint::default()
        };
        Ok(query)
    }

    /// The plans of the subqueries, and then the root.
    pub fn plans(&self) -> impl Iterator<Item = &Plan> {
        self.subqueries.iter().map(|subquery| &subquery.plan).chain([&self.root])
    }

    /// Its scans of tables.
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

    /// Whether an optimized query collects so many values for an IN that looking up its own few rows would be faster.
    pub fn has_oversized_set(&self) -> bool {
        let mut examined = 1.0;
        self.root.each_node(&mut |plan| match &plan.node {
            Node::Scan(scan) => examined += scan.examined,
            Node::Recursive(_) | Node::Json { .. } | Node::System { .. } => examined = f64::MAX,
            _ => {}
        });
        let is_oversized = |subquery: &Subquery| {
            let rows =
                subquery.plan.rows.filter(|_| subquery.answer == Answer::Set && subquery.tests_membership);
            rows.is_some_and(|rows| rows > SET_ROWS_PER_LOOKUP * examined)
        };
        !self.footprint.is_write
            && !self.footprint.has_locking_reads
            && self.subqueries.iter().any(is_oversized)
    }

    /// Chooses the join orders and methods, and makes the plan ready to run.
    ///
    /// Also returns whether statistics could have changed a choice. A plan for which they could not suits any values.
    ///
    /// # Errors
    /// 1815 if the plan is inconsistent.
    pub fn optimized(mut self, facts: &Facts, context: &Context<'_>) -> Result<(Query, bool), SqlError> {
        let mut optimizer =
            Optimizer::new(facts, context, self.slots, std::mem::take(&mut self.sequence_keys));
        let mut hoisting = facts.calls_functions.then(|| Hoisting::new(context.parameters));
        let mut finish =
            |optimizer: &mut Optimizer<'_>, plan: &mut Plan, columns: &[ColumnId], rows: Option<f64>| {
                let mut optimized =
                    optimizer.optimize_root(std::mem::replace(plan, Node::Single.into()), rows);
                let estimate = optimized.rows;
                hoisting.iter_mut().for_each(|hoisting| hoisting.apply(&mut optimized));
                *plan = resolve_exactly(optimized, columns)?;
                Ok::<_, SqlError>(estimate)
            };
        for subquery in &mut self.subqueries {
            match self.spooled.iter().find(|spooled| spooled.slot == subquery.slot) {
                Some(spooled) => {
                    let rows = finish(&mut optimizer, &mut subquery.plan, &spooled.columns, None)?;
                    optimizer.spooled_rows.extend(rows.map(|rows| (subquery.slot, rows)));
                }
                None => {
                    let rows = subquery.value.is_none().then_some(1.0);
                    finish(&mut optimizer, &mut subquery.plan, subquery.value.as_slice(), rows)?;
                }
            }
        }
        finish(&mut optimizer, &mut self.root, &self.columns, None)?;
        (self.slots, self.shape) = (optimizer.slots, Shape::of(&self.root));
        let (mut scans, mut repeats, mut discards) = (0, false, false);
        self.root.each_node(&mut |plan| match &plan.node {
            Node::Scan(_) => scans += 1,
            Node::Join(_) | Node::Apply(_) | Node::Recursive(_) | Node::Redis { .. } => repeats = true,
            Node::Filter { .. } | Node::Distinct { .. } => discards = true,
            // It reads on to the end of a run.
            Node::Sort(sort) => discards |= !sort.requested && sort.bounds.limit.is_some(),
            Node::Aggregate(aggregation) => {
                self.footprint.has_aggregate = true;
                discards |= !aggregation.grouping.keys.is_empty();
            }
            _ => {}
        });
        self.is_single_scan &= !repeats && scans == 1;
        self.footprint.is_single_read = scans == 1 && !repeats && self.subqueries.is_empty();
        self.footprint.has_exact_limit = !discards;
        self.searches = super::search::searches(&mut self);
        Ok((self, optimizer.uses_statistics))
    }
}

/// The lock that a statement takes at every isolation level on the rows that it only reads, as in InnoDB.
fn source_lock(statement: &Statement) -> LockMode {
    let locks = match statement {
        Statement::Delete(_) => true,
        Statement::Modify(modify) => {
            modify.select.from.sources.len() > 1
                || modify.targets.iter().all(|target| target.assignments.is_none())
        }
        Statement::Insert(insert) => matches!(insert.source, NewRows::Rows(_)),
        _ => false,
    };
    if locks { LockMode::Shared } else { LockMode::None }
}

fn each_typed_column(expr: &Expr, columns: &mut BTreeMap<usize, SqlType>) {
    if let Expr::Column(column, sql_type) = expr {
        columns.insert(*column, *sql_type);
    }
    expr.each_child(&mut |child| each_typed_column(child, columns));
}

/// The most levels that a plan can have once its blocks are chains of joins.
fn depth(plan: &Plan) -> usize {
    let own = if let Node::Block(block) = &plan.node { block.items.len() } else { 1 };
    own + plan.inputs().into_iter().map(depth).max().unwrap_or(0)
}

impl Lowering<'_> {
    /// The scope of a statement whose bound expressions may also run untranslated.
    fn statement_scope<'s>(&mut self, given: &'s [Given], width: usize, applied: &'s [Apply]) -> Scope<'s> {
        self.slots = given.len();
        Scope { keeps_slots: true, ..Scope::new(given, Vec::new(), width, applied) }
    }

    /// Translates the correlated subqueries of ON DUPLICATE KEY UPDATE. Returns their [`Query::upsert_inputs`].
    fn upsert_subqueries(&mut self, given: &[Given]) -> Result<Vec<(usize, usize)>, SqlError> {
        let (mut scope, mut inputs) =
            (Scope { keeps_slots: true, ..Scope::new(given, Vec::new(), 0, &[]) }, Vec::new());
        let mut columns = BTreeMap::new();
        for value in given.iter().flat_map(Given::row_inputs) {
            each_typed_column(value, &mut columns);
        }
        for (column, sql_type) in columns {
            let slot = self.new_slot();
            scope.extra.insert(column, Expr::Given(slot, sql_type));
            inputs.push((slot, column));
        }
        self.all_given(&mut scope, true).map(|()| inputs)
    }

    /// An UPDATE or DELETE of one table.
    fn change(
        &mut self,
        table: &BoundTable,
        mut scope: Scope<'_>,
        (filter, order, limit): (&Option<Expr>, &[Order], &Option<Expr>),
        assignments: Option<&Assignments>,
        targets: &mut Vec<Target>,
    ) -> Result<Lowered, SqlError> {
        let Lowered { plan, mut output, .. } =
            self.table(table, LockMode::Exclusive, WhenLocked::Wait, IndexHints::default())?;
        let is_sequenced = limit.is_some() && order.is_empty()
            || filter.as_ref().is_some_and(uses_variables)
            || changes_in_order(table, assignments.map(Vec::as_slice));
        let mut sequence = if is_sequenced { primary_key_order(table, &output) } else { Vec::new() };
        if order.is_empty() {
            self.follow_access_path(&sequence);
        }
        super::lower::compute_local_columns(table, &mut output);
        scope.columns = self.as_seen(table, output);
        let mut block = Block::of(plan, false);
        block.conditions = self.conditions(filter.as_slice(), &mut scope, &mut block)?;
        block = self.test_in_order(block, &mut sequence)?;
        if !order.is_empty() || limit.is_some() {
            let order = self.order(order, &mut scope, &mut block)?;
            block = Block::of(
                sorted_with_ties(
                    block.into_plan(),
                    order,
                    std::mem::take(&mut sequence),
                    Bounds { limit: limit.clone(), offset: None },
                ),
                true,
            );
        }
        let mut output = Vec::new();
        targets.push(self.target(table, 0, assignments, &mut scope, &mut block, &mut output)?);
        Ok(Lowered { plan: block.into_plan(), output, sequence })
    }

    /// An UPDATE or DELETE of joined tables: one row for each changed row of each target.
    fn modify(
        &mut self,
        modify: &Modify,
        targets: &mut Vec<Target>,
        immediate_targets: &mut usize,
    ) -> Result<Lowered, SqlError> {
        let select = &modify.select;
        let mut scope = Scope::new(&select.given, Vec::new(), select.from.width(), &select.applied);
        let is_target = |source| modify.targets.iter().any(|target| target.source == source);
        let lock = |source| if is_target(source) { LockMode::Exclusive } else { select.lock };
        let (sources, nesting) = (&select.from.sources, Nesting::of(select));
        let is_sequenced = select.limit.is_some()
            || modify.targets.iter().any(|target| {
                sources[target.source]
                    .table()
                    .is_some_and(|table| changes_in_order(table, target.assignments.as_deref()))
            });
        // A row with several matches takes its values from the first.
        let picks_match = modify.targets.iter().any(|target| {
            let mut values = target.assignments.iter().flatten().filter_map(|(_, value)| value.as_ref());
            values.any(|value| !all_columns(value, |id| sources[target.source].range().contains(&id)))
        });
        let counts = |source: &usize| is_sequenced || picks_match && is_transparent(&sources[*source]);
        scope.sequence_by(sequenced_sources(select, &nesting).into_iter().filter(counts));
        let mut block = self.joined_rows(select, &mut scope, &lock, Purpose::Unordered)?;
        let (mut output, mut sequence) = (Vec::new(), scope.take_sequence());
        // Only an UPDATE of one table with index hints has these clauses.
        if !select.order.is_empty() || select.limit.is_some() {
            let (order, bounds) = (
                self.order(&select.order, &mut scope, &mut block)?,
                Bounds { limit: select.limit.clone(), offset: None },
            );
            block = Block::of(
                sorted_with_ties(block.into_plan(), order, std::mem::take(&mut sequence), bounds),
                true,
            );
        }
        let deletion = Deletion::of(modify, &nesting);
        *immediate_targets = deletion.as_ref().map_or(0, |deletion| deletion.immediate);
        let is_by_table = deletion.is_some();
        for target in deletion.map_or_else(|| modify.targets.iter().collect(), |deletion| deletion.targets) {
            let source = &select.from.sources[target.source];
            let table = source.table().ok_or_else(|| SqlError::not_supported("changing a derived table"))?;
            targets.push(self.target(
                table,
                source.offset,
                target.assignments.as_ref(),
                &mut scope,
                &mut block,
                &mut output,
            )?);
        }
        let mut plan = in_order(block.into_plan(), if picks_match { &sequence } else { &[] });
        if !is_sequenced {
            sequence.clear();
        }
        let keys = match &targets[..] {
            [target] => vec![output[target.key].clone()],
            _ => {
                let ordinal = self.new_column()?;
                plan = Node::Repeat { input: Box::new(plan), count: integer(targets.len()), ordinal }.into();
                output.push(Expr::Column(ordinal, SqlType::BIGINT));
                if is_by_table {
                    sequence.insert(0, ascending(Expr::Column(ordinal, SqlType::BIGINT)));
                }
                let by_target = |value: &dyn Fn(usize, &Target) -> Expr| {
                    let cases =
                        targets.iter().enumerate().map(|(at, target)| (integer(at), value(at, target)));
                    Expr::Case(Some(Box::new(Expr::Column(ordinal, SqlType::BIGINT))), cases.collect(), None)
                };
                // A row that two aliases of its table delete is deleted once.
                let owner = |at, target: &Target| {
                    let first = targets.iter().position(|other| other.table.name == target.table.name);
                    integer(first.filter(|_| target.assignments.is_none()).unwrap_or(at))
                };
                vec![by_target(&owner), by_target(&|_, target| output[target.key].clone())]
            }
        };
        let keys = keys.into_iter().map(|key| (key, Fold::None)).collect();
        Ok(Lowered { plan: Node::Distinct { input: Box::new(plan), keys }.into(), output, sequence })
    }

    /// Appends to `output` what is needed to change the table whose columns begin at `offset` in the joined row.
    fn target(
        &mut self,
        table: &BoundTable,
        offset: usize,
        assignments: Option<&Assignments>,
        scope: &mut Scope<'_>,
        block: &mut Block,
        output: &mut Vec<Expr>,
    ) -> Result<Target, SqlError> {
        let width = table.columns.len();
        let at = usize::from(table.schema.primary_key[0]);
        let read = &scope.columns[offset + at];
        let first = column(json_text::column_of(read).unwrap_or(stored(read)))
            .expect("a key's columns are columns")
            - at;
        let key = output.len();
        output.push(Expr::Column(first + width, SqlType::Varbinary(u16::MAX.into())));
        let mut assignments = assignments.cloned();
        // The position in the assignments' row of each column that they read or write.
        let mut places: BTreeMap<ColumnId, usize> = BTreeMap::new();
        let mut length = width;
        for (assigned, value) in assignments.iter_mut().flatten() {
            places.insert(first + *assigned, *assigned);
            let Some(value) = value else { continue };
            let lowered = self.expr(value, scope, block)?;
            lowered.each_column(&mut |id| {
                places.entry(id).or_insert_with(|| match id.checked_sub(first).filter(|own| *own < width) {
                    Some(own) => own,
                    None => {
                        length += 1;
                        length - 1
                    }
                });
            });
            *value = lowered.with_columns(&|id, sql_type| Expr::Column(places[&id], sql_type));
        }
        for (computed, expr) in &table.computed {
            places.insert(first + *computed, *computed);
            expr.each_column(&mut |own| _ = places.insert(first + own, own));
        }
        let mut inputs = vec![None; length];
        for (id, place) in places {
            inputs[place] = Some(output.len());
            output.push(Expr::Column(id, SqlType::Null));
        }
        Ok(Target { table: table.clone(), key, inputs, assignments })
    }
}

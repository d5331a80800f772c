//! The optimizer's walk over a plan: moves conditions toward the scans, asks scans for useful orders, and estimates rows.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use twofold_expr::{
    aggregate::AggregateKind,
    expression::{Context, tree::Expr},
    key::Fold,
};
use twofold_proto::{ids::TableId, operation::LockMode};
use twofold_sql_bind::{
    rewrite::conditions::{all_columns, column, conjunction, reads_only, split},
    tree::Order,
};

use super::{
    Access, Wish,
    access_path::{Choice, choose, has_collation},
    early_stop::OrderKey,
    estimate::{self, HANDLE_ROW, SHIP_ROW, UNKNOWN_ROWS, guess, without_effects},
    index_choice, index_merge,
    lookup::Lookup,
    lower::INLINED_SIZE_MAX,
    operators::{Aggregation, Bounds, ColumnId, JoinKind, Node, Plan, Preference, Scan, Sort},
    range::columns_of,
    sequence::{SequenceKeys, ascending},
    simplify::{normal_form, propagate_constants},
    sort_ahead::is_sorted_ahead,
    statistics::TableStatistics,
    zones::restated,
};

/// What the optimizer knows beyond the statement.
#[derive(Default)]
pub struct Facts {
    /// The statistics of the statement's tables.
    pub statistics: BTreeMap<TableId, Arc<TableStatistics>>,
    /// The tables that query scans can read now.
    pub remote: BTreeSet<TableId>,
    /// Whether the statement may call stored functions.
    pub calls_functions: bool,
}

/// The state of a statement's optimization.
pub(super) struct Optimizer<'o> {
    pub facts: &'o Facts,
    pub context: &'o Context<'o>,
    /// The slots of `Context::given` in use.
    pub slots: usize,
    /// Whether statistics could change a choice that was made.
    pub uses_statistics: bool,
    /// How many more inputs may be optimized a second time. Without a limit, nested ones would take exponential time.
    pub second_passes: usize,
    /// The estimates for [`Node::Spooled`], by slot.
    pub spooled_rows: BTreeMap<usize, f64>,
    /// The tables seen so far, by the ID of their first column.
    tables: BTreeMap<ColumnId, Arc<TableStatistics>>,
    sequence_keys: SequenceKeys,
}

/// What a node's consumer would like.
#[derive(Clone, Default)]
pub(super) struct Want {
    /// Columns to order the rows by, each with its collation and whether it is descending.
    pub order: Vec<OrderKey>,
    /// The order is worth asking for only if an index gives it cheaply.
    pub is_optional: bool,
    /// The first row that is not NULL in that order is enough.
    pub first: bool,
    /// It will stop after so many rows in that order.
    pub rows: Option<f64>,
    /// It will supply so many values of these columns to look up.
    pub keys: Option<(Vec<ColumnId>, f64)>,
    /// It can run on the data nodes and return far fewer rows.
    pub reduces: bool,
}

/// An optimized plan and its estimates.
#[derive(Clone)]
pub(super) struct Planned {
    pub plan: Plan,
    pub rows: f64,
    pub cost: f64,
    /// Its rows are still on the data nodes: `cost` does not include sending them.
    pub remote: bool,
    /// Its first scan was asked for the wanted order, or a sort establishes it, and the nodes above keep that order.
    pub ordered: bool,
}

impl Planned {
    /// The cost of having its rows on the API node.
    pub fn total(&self) -> f64 {
        self.cost + if self.remote { self.rows * SHIP_ROW } else { 0.0 }
    }
}

/// The effect of looking up keys in a plan.
pub(super) struct Restricted {
    pub rows: f64,
    /// Including sending the rows.
    pub cost: f64,
    /// Whether an index finds the keys.
    pub indexed: bool,
}

/// The share of rows that are expected to satisfy these conditions.
fn share(conditions: &[Expr]) -> f64 {
    conditions.iter().map(guess).product()
}

fn take(plan: &mut Plan) -> Plan {
    std::mem::replace(plan, Node::Single.into())
}

impl<'o> Optimizer<'o> {
    pub fn new(
        facts: &'o Facts,
        context: &'o Context<'o>,
        slots: usize,
        sequence_keys: SequenceKeys,
    ) -> Optimizer<'o> {
        Optimizer {
            facts,
            context,
            slots,
            uses_statistics: false,
            second_passes: 64,
            spooled_rows: BTreeMap::new(),
            tables: BTreeMap::new(),
            sequence_keys,
        }
    }

    pub fn optimize_root(&mut self, plan: Plan, rows: Option<f64>) -> Plan {
        let mut plan = self.optimize(plan, Vec::new(), &Want { rows, ..Want::default() }).plan;
        index_merge::apply(&mut plan, self.context);
        plan
    }

    /// Optimizes a plan whose rows must satisfy `conditions`.
    pub fn optimize(&mut self, mut plan: Plan, mut conditions: Vec<Expr>, want: &Want) -> Planned {
        if conditions.iter().any(Expr::is_volatile) {
            return self.below_volatile(conditions, |optimizer, rest| {
                optimizer.optimize(plan, rest, &Want::default())
            });
        }
        let input = match &mut plan.node {
            Node::Block(block) => return self.block(std::mem::take(block), conditions, want),
            Node::Filter { input, conditions: own } => {
                own.append(&mut conditions);
                return self.optimize(take(input), std::mem::take(own), want);
            }
            Node::Scan(_) => return self.scan(plan, conditions, want),
            Node::Single => Estimate::of(1.0),
            Node::Previous { .. } | Node::Json { .. } => Estimate::of(10.0),
            Node::Spooled { slot } => {
                let rows = self.spooled_rows.get(slot).copied().unwrap_or(UNKNOWN_ROWS);
                Estimate { cost: rows * HANDLE_ROW, ..Estimate::of(rows) }
            }
            Node::System { filter, .. } => {
                let first = plan.columns.first().copied().unwrap_or_default();
                let local = |condition: Expr| {
                    condition.with_columns(&|id, sql_type| Expr::Column(id - first, sql_type))
                };
                filter.extend(conditions.drain(..).map(local));
                Estimate::of(UNKNOWN_ROWS)
            }
            Node::Project { input, exprs } => self.project(input, exprs, &mut conditions, want),
            Node::Repeat { input, ordinal, .. } => {
                let below = conditions
                    .extract_if(.., |condition| all_columns(condition, |id| id != *ordinal))
                    .collect();
                self.input(input, below, &Want::default()).unordered()
            }
            Node::Redis { input, decoding } => {
                let is_key = |id: ColumnId| decoding.ids().all(|own| own != id);
                let below = conditions.extract_if(.., |condition| all_columns(condition, is_key)).collect();
                let keys = self.input(input, below, &Want { keys: want.keys.clone(), ..Want::default() });
                let rows_per_key = if decoding.relation.has_elements() { 10.0 } else { 1.0 };
                Estimate { cost: keys.cost + keys.rows * SHIP_ROW, ..Estimate::of(keys.rows * rows_per_key) }
            }
            Node::Limit { input, bounds } => {
                let rows = self.last_row(bounds);
                let input = self.input(input, Vec::new(), &Want { rows, ..Want::default() });
                Estimate { rows: input.rows.min(rows.unwrap_or(f64::MAX)), ..input.unordered() }
            }
            Node::Union { inputs } => self.union(inputs, &plan.columns, &mut conditions, want),
            Node::Sort(sort) => self.sort(sort, &mut conditions, want),
            Node::Distinct { input, keys } => {
                let below = conditions.extract_if(.., |condition| respects(condition, keys)).collect();
                let want = self.for_groups(input, (keys, &[]), want, share(&conditions));
                let input = self.input(input, below, &want);
                Estimate { rows: self.groups(keys, input.rows), ..input }
            }
            Node::Aggregate(aggregation) => {
                let estimate = self.aggregation(aggregation, &mut conditions, want);
                aggregation.rank_rows(self.context);
                estimate
            }
            Node::Window { input, ids, .. } if self.sequence_keys.ordinals.contains(&ids[0]) => {
                self.input(input, std::mem::take(&mut conditions), &Want::default()).unordered()
            }
            Node::Window { input, windows, .. } => {
                let keys = windows[0].partition.iter().map(|key| {
                    let (key, collation) = key.split_sort_key();
                    (key.clone(), Fold::of(key.sql_type(self.context.parameters), collation))
                });
                let keys: Vec<_> = keys.collect();
                let below = conditions.extract_if(.., |condition| respects(condition, &keys)).collect();
                self.input(input, below, &Want::default()).unordered()
            }
            Node::Recursive(recursive) => {
                let anchor = self.input(&mut recursive.anchor.0, Vec::new(), &Want::default());
                let step = self.input(&mut recursive.step.0, Vec::new(), &Want::default());
                Estimate {
                    cost: anchor.cost + 10.0 * step.cost,
                    ..Estimate::of(anchor.rows + 10.0 * step.rows)
                }
            }
            Node::Join(_) | Node::Apply(_) => unreachable!("only the optimizer makes joins"),
        };
        if let Node::Sort(sort) = &mut plan.node
            && sort.order.is_empty()
        {
            plan = take(&mut sort.input);
        }
        let cost = input.cost + input.rows * HANDLE_ROW;
        plan.rows = self.shown(input.rows);
        self.filtered(
            Planned { plan, rows: input.rows, cost, remote: false, ordered: input.ordered },
            conditions,
        )
    }

    /// Tests the volatile conditions last, once for each row of the plan that `optimize` makes for the others.
    pub fn below_volatile(
        &mut self,
        mut conditions: Vec<Expr>,
        optimize: impl FnOnce(&mut Self, Vec<Expr>) -> Planned,
    ) -> Planned {
        let volatile = conditions.extract_if(.., |condition| condition.is_volatile()).collect();
        let input = optimize(self, conditions);
        self.filtered(Planned { cost: input.total(), remote: false, ..input }, volatile)
    }

    /// The estimate to record in a plan.
    pub fn shown(&self, rows: f64) -> Option<f64> {
        (!self.facts.statistics.is_empty()).then_some(rows)
    }

    pub fn filtered(&self, input: Planned, conditions: Vec<Expr>) -> Planned {
        let rows = (input.rows * share(&conditions)).max(1.0);
        Planned { plan: Plan { rows: self.shown(rows), ..input.plan.filtered(conditions) }, rows, ..input }
    }

    /// Optimizes a node's input in place.
    fn input(&mut self, input: &mut Plan, conditions: Vec<Expr>, want: &Want) -> Estimate {
        let planned = self.optimize(take(input), conditions, want);
        let cost = if want.reduces { planned.cost } else { planned.total() };
        *input = planned.plan;
        Estimate { rows: planned.rows, cost, ordered: planned.ordered }
    }

    /// The number of the last row that a LIMIT returns.
    fn last_row(&self, bounds: &Bounds) -> Option<f64> {
        let count = |count: &Expr| count.evaluate(&[], self.context).map_or(0.0, |count| count.to_f64());
        Some(count(bounds.limit.as_ref()?) + bounds.offset.as_ref().map_or(0.0, count))
    }

    fn scan(&mut self, mut plan: Plan, conditions: Vec<Expr>, want: &Want) -> Planned {
        let Node::Scan(scan) = &mut plan.node else { unreachable!("it is a scan") };
        let mut own = Vec::with_capacity(conditions.len());
        for condition in conditions {
            let condition = condition.with_columns(&|id, sql_type| Expr::Column(id - scan.first, sql_type));
            split(restated(normal_form(condition), &self.context.time_zone), &mut own);
        }
        propagate_constants(&mut own, self.context.parameters);
        scan.preconditions = own.extract_if(.., |condition| condition.is_constant()).collect();
        scan.filter = conjunction(own);
        scan.statistics = self.facts.statistics.get(&scan.table.schema.id).cloned();
        self.tables.extend(scan.statistics.clone().map(|statistics| (scan.first, statistics)));
        scan.wish = wish(scan, want);
        let limit = want.rows.filter(|_| scan.wish.order.len() == want.order.len());
        let estimate = index_choice::estimate(scan, limit, self.context);
        self.uses_statistics |= estimate.has_choice;
        if want.is_optional && !scan.wish.order.is_empty() {
            let is_ordered = self.gives_order(scan, &scan.wish, scan.preference);
            self.uses_statistics |= is_ordered;
            if !is_ordered || scan.preference == Preference::Table {
                scan.wish = Wish::default();
            }
        }
        let ordered = !scan.wish.order.is_empty();
        let mut planned = Planned { plan, rows: estimate.rows, cost: estimate.cost, remote: true, ordered };
        if let Some((columns, keys)) = &want.keys {
            let Restricted { rows, cost, .. } = self.restricted(&planned, columns, *keys);
            (planned.rows, planned.cost) = (rows, cost - rows * SHIP_ROW);
        }
        planned.plan.rows = self.shown(planned.rows);
        planned
    }

    /// Whether a scan with this preference returns its rows in this order.
    pub fn gives_order(&self, scan: &Scan, wish: &Wish, preference: Preference) -> bool {
        let choice = Choice { ignored: &scan.hints.ignored, preference, batches_ranges: false };
        let access = without_effects(self.context, || {
            choose(&scan.table, scan.filter.as_ref(), wish, choice, self.context)
        });
        matches!(access, Ok(Access::Ranges(ranges)) if ranges.ordered)
    }

    fn project(
        &mut self,
        input: &mut Plan,
        exprs: &[(ColumnId, Expr)],
        conditions: &mut Vec<Expr>,
        want: &Want,
    ) -> Estimate {
        let computed = |id: ColumnId| exprs.iter().find(|(own, _)| *own == id).map(|(_, expr)| expr);
        let inlined = |condition: &Expr| {
            condition
                .with_columns(&|id, sql_type| computed(id).cloned().unwrap_or(Expr::Column(id, sql_type)))
        };
        let stays_small = |condition: &mut Expr| {
            let mut added = 0;
            condition.each_column(&mut |id| added += computed(id).map_or(0, Expr::size));
            added == 0
                || added + condition.size() <= 4 * INLINED_SIZE_MAX
                    && all_columns(condition, |id| !computed(id).is_some_and(Expr::is_volatile))
        };
        let below = conditions.extract_if(.., stays_small).map(|condition| inlined(&condition)).collect();
        self.input(input, below, &Want { reduces: false, ..want.clone() })
    }

    fn union(
        &mut self,
        inputs: &mut [(Plan, Vec<ColumnId>)],
        columns: &[ColumnId],
        conditions: &mut Vec<Expr>,
        want: &Want,
    ) -> Estimate {
        let mut total = Estimate::of(0.0);
        let is_small = |condition: &mut Expr| condition.size() * inputs.len() <= 1 << 16;
        let below: Vec<Expr> = conditions.extract_if(.., is_small).collect();
        for (input, ids) in inputs {
            let own = |id: ColumnId| columns.iter().position(|column| *column == id).map_or(id, |at| ids[at]);
            let renamed =
                |condition: &Expr| condition.with_columns(&|id, sql_type| Expr::Column(own(id), sql_type));
            let keys =
                want.keys.as_ref().map(|(keys, count)| (keys.iter().copied().map(own).collect(), *count));
            let want = Want { keys, rows: want.rows.filter(|_| want.order.is_empty()), ..Want::default() };
            let input = self.input(input, below.iter().map(renamed).collect(), &want);
            (total.rows, total.cost) = (total.rows + input.rows, total.cost + input.cost);
        }
        total
    }

    /// Leaves a sort without keys if it is redundant.
    fn sort(&mut self, sort: &mut Sort, conditions: &mut Vec<Expr>, want: &Want) -> Estimate {
        // Sorts are stable, so one directly below this one only decides ties. An index that gives the order may decide them instead.
        let mut ties = Vec::new();
        while let Node::Sort(below) = &mut sort.input.node {
            ties.append(&mut below.order);
            sort.input = take(&mut below.input);
        }
        let key = |order: &Order| {
            let (expr, collation) = order.expr.split_sort_key();
            Some((column(expr)?, collation, order.descending))
        };
        let keys: Vec<&Order> =
            sort.order.iter().filter(|key| !matches!(key.expr, Expr::Constant(..))).collect();
        let (mut order, length): (Vec<_>, _) = (keys.iter().copied().map_while(key).collect(), keys.len());
        let rows = self.last_row(&sort.bounds);
        let partial = rows.and_then(|rows| self.for_sort(&sort.input, &order, length, rows));
        let is_whole = partial.is_none();
        order.truncate(if order.len() == length { length } else { 0 });
        let whole = Want {
            rows: rows.filter(|_| !order.is_empty()),
            order,
            reduces: rows.is_some(),
            ..Want::default()
        };
        let want = Want { keys: want.keys.clone(), ..partial.unwrap_or(whole) };
        let input = self.input(&mut sort.input, std::mem::take(conditions), &want);
        sort.requested = input.ordered && is_whole;
        if sort.requested && is_sorted_ahead(&sort.input) {
            sort.order.clear();
            return input.unordered();
        }
        let first = sort
            .order
            .first()
            .and_then(|key| column(key.expr.split_sort_key().0).filter(|_| !key.descending));
        if first
            .is_some_and(|id| self.sequence_keys.ordinals.contains(&id) && is_numbered_by(&sort.input, id))
        {
            sort.order.clear();
            return input.unordered();
        }
        if ties.is_empty() && first.is_some_and(|id| self.sequence_keys.by_access_path.contains(&id)) {
            self.follow_access_path(sort);
        }
        if sort.order.is_empty() {
            return input.unordered();
        }
        for tie in ties {
            if sort.order.iter().all(|key| key.expr != tie.expr) {
                sort.order.push(tie);
            }
        }
        // Workers reply in any order, so ties would make the pages of a LIMIT overlap from one execution to the next.
        if let (Node::Scan(scan), Some(_)) = (&sort.input.node, rows) {
            for &at in &scan.table.schema.primary_key {
                let expr = Expr::Column(scan.first + usize::from(at), scan.table.sql_type(at.into()));
                if !sort.order.iter().any(|order| *order.expr.split_sort_key().0 == expr) {
                    sort.order.push(Order { expr, descending: false });
                }
            }
        }
        input.unordered()
    }

    /// Changes the sort of a lone table to the order of the index that its filter selects.
    fn follow_access_path(&self, sort: &mut Sort) {
        let Node::Scan(scan) = &mut sort.input.node else { return };
        let choice =
            Choice { ignored: &scan.hints.ignored, preference: scan.preference, batches_ranges: true };
        let access = without_effects(self.context, || {
            choose(&scan.table, scan.filter.as_ref(), &Wish::default(), choice, self.context)
        });
        let index = match access {
            // Keys are locked one after the other, in their order.
            Ok(Access::Keys(_) | Access::Unique(_)) if scan.lock == LockMode::Exclusive => {
                (sort.order, scan.wish) = (Vec::new(), Wish::default());
                return;
            }
            Ok(Access::Unique(unique)) => unique.index,
            Ok(Access::Ranges(ranges)) => ranges.index,
            _ => return,
        };
        let table = &scan.table;
        let columns: Vec<usize> = columns_of(table, &table.schema.indexes[index]).collect();
        let key = |&at: &usize| {
            let value = Expr::Column(scan.first + at, table.sql_type(at));
            let is_text = table.sql_type(at).is_text();
            ascending(if is_text { value.sort_key_by(table.schema.column(at).collation) } else { value })
        };
        sort.order = columns.iter().map(key).collect();
        scan.wish = Wish { order: columns.into_iter().map(|at| (at, false)).collect(), first: false };
    }

    fn aggregation(
        &mut self,
        aggregation: &mut Aggregation,
        conditions: &mut Vec<Expr>,
        want: &Want,
    ) -> Estimate {
        let Aggregation { input, grouping, ids, takes_first, .. } = aggregation;
        let keys = &grouping.keys;
        let below =
            conditions.extract_if(.., |condition| !keys.is_empty() && respects(condition, keys)).collect();
        let mut want = self.for_groups(input, (keys, &ids[keys.len()..]), want, share(conditions));
        if let ([], [aggregate]) = (&keys[..], &grouping.aggregates[..])
            && let Some(id) = aggregate.argument.as_ref().and_then(column)
            && matches!(aggregate.kind, AggregateKind::Min | AggregateKind::Max)
        {
            want.order = vec![(id, aggregate.collation, aggregate.kind == AggregateKind::Max)];
            (want.first, want.rows, want.is_optional) = (true, Some(1.0), false);
        }
        // If all aggregates are DISTINCT of one value, the data nodes can remove the duplicates.
        if let Some(first) = grouping.aggregates.first().cloned()
            && grouping.aggregates.iter().all(|other| other.distinct && other.concat.is_none())
            && grouping
                .aggregates
                .iter()
                .all(|other| (&other.argument, other.collation) == (&first.argument, first.collation))
            && let Some(argument) = first.argument.as_ref()
        {
            let folding = Fold::of(argument.sql_type(self.context.parameters), first.collation);
            let keys = keys.iter().cloned().chain([(argument.clone(), folding)]).collect();
            *input = Node::Distinct { input: Box::new(take(input)), keys }.into();
            grouping.aggregates.iter_mut().for_each(|aggregate| aggregate.distinct = false);
        }
        let input = self.input(input, below, &want);
        *takes_first = input.ordered && want.first;
        Estimate {
            rows: self.groups(keys, input.rows),
            cost: input.cost + input.rows * HANDLE_ROW,
            ordered: input.ordered && !want.first,
        }
    }

    /// The number of distinct keys among so many rows.
    fn groups(&self, keys: &[(Expr, Fold)], rows: f64) -> f64 {
        let mut columns = Vec::new();
        keys.iter().for_each(|(key, _)| key.each_column(&mut |id| columns.push(id)));
        self.distinct(&columns).unwrap_or(rows).min(rows).max(1.0)
    }

    /// The number of distinct combinations of columns in their whole tables; `None` unless all are table columns.
    pub fn distinct(&self, columns: &[ColumnId]) -> Option<f64> {
        let mut by_table: BTreeMap<ColumnId, Vec<usize>> = BTreeMap::new();
        for id in columns {
            let (first, statistics) = self.tables.range(..=id).next_back()?;
            let own = Some(id - first).filter(|own| *own < statistics.schema.columns.len())?;
            by_table.entry(*first).or_default().push(own);
        }
        let of_table = |(first, mut columns): (ColumnId, Vec<usize>)| {
            columns.sort_unstable();
            columns.dedup();
            self.tables[&first].distinct(&columns)
        };
        Some(by_table.into_iter().map(of_table).product())
    }

    /// The effect of restricting a plan to so many values of these columns.
    pub fn restricted(&self, planned: &Planned, columns: &[ColumnId], keys: f64) -> Restricted {
        let unchanged = Restricted { rows: planned.rows, cost: planned.total(), indexed: false };
        let Some(scan) = columns.first().and_then(|id| keyed_scan(&planned.plan, *id)) else {
            return unchanged;
        };
        let (Some(statistics), own) = (&scan.statistics, columns.iter().filter_map(|id| scan.column(*id)))
        else {
            return unchanged;
        };
        let own: Vec<usize> = own.collect();
        let distinct = statistics.distinct(&own);
        let (keys, fraction) = (keys.min(distinct), (keys / distinct).min(1.0));
        let lookup = Lookup::for_scan(scan, &own, self.context).ok().flatten();
        let batched = self.facts.remote.contains(&scan.table.schema.id);
        let looked_up = lookup.map(|lookup| estimate::lookups(scan, &lookup, keys, batched));
        let own_access = estimate::own_access_with_keys(scan);
        let access =
            looked_up.map_or(own_access, |cost| if scan.hints.force { cost } else { cost.min(own_access) });
        // All other work is roughly proportional to the rows that the scan returns.
        let rest = (unchanged.cost - estimate::own_access(scan) - estimate::REQUEST).max(0.0);
        let cost = estimate::REQUEST + access + rest * fraction;
        Restricted { rows: (planned.rows * fraction).max(1.0), cost, indexed: looked_up.is_some() }
    }
}

/// The estimates of a node's input, or of the node without its own work.
#[derive(Clone, Copy)]
struct Estimate {
    rows: f64,
    cost: f64,
    ordered: bool,
}

impl Estimate {
    fn of(rows: f64) -> Estimate {
        Estimate { rows, cost: 0.0, ordered: false }
    }

    fn unordered(self) -> Estimate {
        Estimate { ordered: false, ..self }
    }
}

/// Whether the rows of a plan are still in the order in which they were given the row number `id`.
fn is_numbered_by(plan: &Plan, id: ColumnId) -> bool {
    match &plan.node {
        Node::Window { ids, .. } => ids[0] == id,
        Node::Project { input, .. } | Node::Filter { input, .. } | Node::Limit { input, .. } => {
            is_numbered_by(input, id)
        }
        _ => false,
    }
}

/// The order to ask a scan for: the wanted one, if it consists of the table's columns under their own collations.
pub(super) fn wish(scan: &Scan, want: &Want) -> Wish {
    let own = |&(id, collation, descending): &OrderKey| {
        Some((scan.column(id).filter(|column| has_collation(&scan.table, *column, collation))?, descending))
    };
    let order: Vec<_> = want.order.iter().map(own).collect::<Option<_>>().unwrap_or_default();
    Wish { first: want.first && !order.is_empty(), order }
}

/// The scan that the executor passes a set of values of this column to.
fn keyed_scan(plan: &Plan, id: ColumnId) -> Option<&Scan> {
    match &plan.node {
        Node::Scan(scan) => scan.column(id).map(|_| &**scan),
        Node::Limit { .. } | Node::Window { .. } | Node::Recursive(_) | Node::Union { .. } => None,
        Node::Join(join) if join.kind != JoinKind::Inner => keyed_scan(&join.inputs[0], id),
        Node::Apply(apply) => keyed_scan(&apply.input, id),
        Node::Distinct { keys, .. } if !keys.iter().any(|(key, _)| column(key) == Some(id)) => None,
        _ => plan.inputs().into_iter().find_map(|input| keyed_scan(input, id)),
    }
}

/// Whether a condition has the same truth value for all rows with equal keys, so that it can be tested before grouping.
fn respects(condition: &Expr, keys: &[(Expr, Fold)]) -> bool {
    let with = |wanted: Fold| -> BTreeSet<ColumnId> {
        keys.iter()
            .map(|(key, fold)| (key, *fold))
            .filter(|(_, folding)| *folding == wanted)
            .filter_map(|(key, _)| column(key))
            .collect()
    };
    if reads_only(condition, &with(Fold::None)) {
        return true;
    }
    let (comparison, collation) = condition.split_collated();
    let (columns, mut plain) = (with(Fold::Text(collation)), true);
    comparison.each_child(&mut |operand| {
        plain &= operand.is_constant() || column(operand).is_some_and(|id| columns.contains(&id))
    });
    let is_comparison = match comparison {
        Expr::Binary(operator, ..) => operator.is_comparison(),
        other => matches!(other, Expr::In(..) | Expr::Between(..)),
    };
    plain && is_comparison
}

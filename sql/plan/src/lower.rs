//! Translates a bound query into a plan. Derived tables are merged into the query that reads them wherever that is possible.

use std::collections::BTreeMap;

use twofold_expr::{
    aggregate::AggregateKind,
    error::{SqlError, codes},
    expression::{Binary, Conversion, tree::Expr},
    group::aggregate::Grouping,
    key::Fold,
    time_zone::TimeZone,
    types::SqlType,
    value::Datum,
};
use twofold_proto::{message::WhenLocked, operation::LockMode, row::collation::Collation};
use twofold_sql_bind::{
    self as bind, GROUP_ANSWERS, IndexHints, ROLLUP_LEVEL, WINDOWS,
    rewrite::{
        conditions::{column, contains, integer, map_operands, split},
        json_text::normalized,
        local_time::localized,
    },
    tree::{
        Apply, BoundTable, Frequency, Given, Group, Order, Rows, Select, Window, assigns_variables,
        follows_input, values_follow_input,
    },
};

use super::{
    Wish,
    early_stop::keep_dependent_ids,
    first_match,
    materialized::Spooled,
    nesting::Nesting,
    operators::{
        Aggregation, AggregationRole, Block, Bounds, ColumnId, Item, JoinKind, Node, Plan, Preference, Scan,
        Sort, Subquery,
    },
    sequence::{
        SequenceKeys, ascending, first_row_aggregates, in_order, index_order, primary_key_order,
        sequenced_sources, sorted_with_ties, uses_variables, without_merged_order,
    },
    zones::{indexed_times, stored, use_instants},
};

/// The columns of all tables and intermediate results of a statement.
const COLUMNS_MAX: usize = 1 << 20;
/// The items up to which derived tables are merged into a block.
const MERGED_ITEMS_MAX: usize = 61;
/// The size of an expression that is copied to each place that uses it.
pub(super) const INLINED_SIZE_MAX: usize = 64;

/// The state of a statement's translation.
pub(super) struct Lowering<'p> {
    pub parameters: &'p [Datum],
    /// The collation of the connection's literals.
    pub literals: Collation,
    /// The session's time zone.
    pub time_zone: &'p TimeZone,
    /// Whether every IN subquery becomes a join, because the values of one have not fit in memory.
    pub joins_sets: bool,
    /// The lock on the rows of tables that have no stronger locking clause.
    pub least_lock: LockMode,
    /// The uncorrelated subqueries, each after those that it needs.
    pub subqueries: Vec<Subquery>,
    /// The slots of `Context::given` in use.
    pub slots: usize,
    /// By column ID.
    pub columns: Vec<ColumnFacts>,
    /// Whether the statement stores what its queries return.
    pub is_write: bool,
    /// Whether the ORDER BY of a derived table that can be merged has no effect, as in MySQL's INSERT … SELECT without variables.
    pub ignores_merged_order: bool,
    pub sequence_keys: SequenceKeys,
    pub spooled: Vec<Spooled>,
    /// Whether the query that is being translated can run several times.
    pub is_repeated: bool,
}

#[derive(Clone, Copy, Default)]
pub(super) struct ColumnFacts {
    /// It is read from a table, so its values have exactly its type.
    pub stored: bool,
    pub not_null: bool,
}

/// A translated query.
pub(super) struct Lowered {
    pub plan: Plan,
    /// The select list, as expressions of the plan's columns.
    pub output: Vec<Expr>,
    /// For [`Purpose::Sequence`], the keys that put the rows in order.
    pub sequence: Vec<Order>,
}

impl Lowered {
    pub fn of(plan: Plan, output: Vec<Expr>) -> Lowered {
        Lowered { plan, output, sequence: Vec::new() }
    }
}

/// What the reader of a query needs from it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Its rows, and the keys that put any number of them in MySQL's order.
    Sequence,
    /// The client sees its rows and their order.
    Visible,
    /// Its rows, in the order of its ORDER BY.
    Ordered,
    /// Its rows.
    Unordered,
    /// Its only row.
    Value,
    /// Whether it has a row.
    Exists,
}

/// The meaning of a bound query's columns and given values.
#[derive(Default)]
pub(super) struct Scope<'s> {
    pub given: &'s [Given],
    /// By position in `given`: an outer reference, or the slot of a subquery that has been translated.
    pub known: BTreeMap<usize, Expr>,
    /// Whether a subquery in `given` must use the slot of its position, because untranslated expressions read it there.
    pub keeps_slots: bool,
    /// The columns of the current row: a joined row, or a group's.
    pub columns: Vec<Expr>,
    /// The subqueries whose answers are the columns from `first_answer` on.
    pub applied: &'s [Apply],
    pub first_answer: usize,
    /// The answers, window functions and the rollup level, by bound column number.
    pub extra: BTreeMap<usize, Expr>,
    /// The sources that determine the order of the rows, outermost first, each with its keys once it is translated.
    pub sequenced: Vec<(usize, Vec<Order>)>,
}

impl<'s> Scope<'s> {
    /// `outer` has the values of the outer references in `given`.
    pub fn new(given: &'s [Given], outer: Vec<Expr>, width: usize, applied: &'s [Apply]) -> Scope<'s> {
        let positions = given.iter().enumerate().filter(|(_, given)| matches!(given, Given::Outer(_)));
        let known = positions.map(|(position, _)| position).zip(outer).collect();
        Scope {
            given,
            known,
            columns: vec![Expr::NULL; width],
            applied,
            first_answer: width,
            ..Scope::default()
        }
    }

    /// Asks these sources for their order.
    pub(crate) fn sequence_by(&mut self, sources: impl IntoIterator<Item = usize>) {
        self.sequenced = sources.into_iter().map(|source| (source, Vec::new())).collect();
    }

    /// The keys that put the joined rows in order.
    pub(crate) fn take_sequence(&mut self) -> Vec<Order> {
        self.sequenced.drain(..).flat_map(|(_, keys)| keys).collect()
    }
}

/// The tables that a statement locks, by position among the sources.
pub(super) type Locks<'l> = &'l dyn Fn(usize) -> LockMode;

impl Block {
    pub(super) fn of(plan: Plan, keeps_order: bool) -> Block {
        Block { items: vec![Item::inner(plan)], keeps_order, ..Block::default() }
    }

    /// Its plan; that of its item, if it adds nothing to it.
    pub(super) fn into_plan(mut self) -> Plan {
        match &self.items[..] {
            [Item { kind: JoinKind::Inner, plan, .. }]
                if self.conditions.is_empty() && !matches!(plan.node, Node::Scan(_)) =>
            {
                self.items.remove(0).plan
            }
            _ => Node::Block(self).into(),
        }
    }
}

impl Plan {
    /// A copy that returns only the rows for which a condition holds.
    pub(super) fn satisfying(&self, condition: Expr) -> Plan {
        Block { conditions: vec![condition], ..Block::of(self.clone(), false) }.into_plan()
    }
}

impl Lowering<'_> {
    pub fn new_columns(&mut self, count: usize) -> Result<Vec<ColumnId>, SqlError> {
        let first = self.columns.len();
        if first + count > COLUMNS_MAX {
            let text =
                format!("Too many columns; the tables and subqueries of a statement can have {COLUMNS_MAX}");
            return Err(SqlError::new(codes::TOO_MANY_COLUMNS, text));
        }
        self.columns.resize(first + count, ColumnFacts::default());
        Ok((first..first + count).collect())
    }

    pub fn new_column(&mut self) -> Result<ColumnId, SqlError> {
        Ok(self.new_columns(1)?[0])
    }

    /// Translates a query that can run several times if `is_repeated`.
    pub fn repeating<T>(&mut self, is_repeated: bool, lower: impl FnOnce(&mut Self) -> T) -> T {
        let was_repeated = self.is_repeated;
        self.is_repeated |= is_repeated;
        let lowered = lower(self);
        self.is_repeated = was_repeated;
        lowered
    }

    pub fn type_of(&self, expr: &Expr) -> SqlType {
        expr.sql_type(self.parameters)
    }

    /// Makes each expression a column of the plan.
    pub fn project(&mut self, plan: Plan, exprs: Vec<Expr>) -> Result<(Plan, Vec<ColumnId>), SqlError> {
        let defined = plan.defined();
        let (mut computed, mut ids) = (Vec::new(), Vec::with_capacity(exprs.len()));
        for expr in exprs {
            let existing = column(&expr).filter(|id| defined.contains(id));
            let id = existing.map_or_else(|| self.new_column(), Ok)?;
            computed.extend(existing.is_none().then_some((id, expr)));
            ids.push(id);
        }
        Ok((plan.projected(computed), ids))
    }

    /// The value as a column of this type stores it.
    pub fn converted(&self, expr: Expr, to: SqlType) -> Expr {
        let from = self.type_of(&expr);
        let is_same = from == to
            || from.is_text() && to.is_text() && from != SqlType::Json && to != SqlType::Json
            || matches!((from, to), (SqlType::Integer { .. }, SqlType::Integer { .. }))
                && from.is_unsigned() == to.is_unsigned();
        match column(&expr) {
            Some(id) if is_same && self.columns[id].stored => Expr::Column(id, to),
            _ => Expr::Convert(Box::new(expr), Conversion::Widen(to)),
        }
    }

    /// The value to sort or group by. A quotient carries more digits than it shows, and those must not tell rows apart.
    pub fn rounded(&self, expr: Expr) -> Expr {
        match self.type_of(&expr) {
            to @ SqlType::Decimal { .. } => self.converted(expr, to),
            _ => expr,
        }
    }

    pub fn key(&self, expr: Expr, collation: Collation) -> (Expr, Fold) {
        let fold = Fold::of(self.type_of(&expr), collation);
        (self.rounded(expr), fold)
    }

    pub fn select(
        &mut self,
        select: &Select,
        outer: Vec<Expr>,
        purpose: Purpose,
    ) -> Result<Lowered, SqlError> {
        self.query(select, outer, purpose, Frequency::Any)
    }

    /// Like [`Lowering::select`]. The volatile items of a merged query are evaluated wherever its reader uses them.
    pub fn query(
        &mut self,
        select: &Select,
        outer: Vec<Expr>,
        purpose: Purpose,
        frequency: Frequency<'_>,
    ) -> Result<Lowered, SqlError> {
        let mut scope = Scope::new(&select.given, outer, select.from.width(), &select.applied);
        let bounds = needed_bounds(select, purpose);
        let is_limited = bounds.limit.is_some() || bounds.offset.is_some();
        let has_effects = |expr: &Expr| expr.is_volatile() && (expr.assigns() || expr.calls_stored());
        let assigns = select.output.iter().any(|output| has_effects(&output.expr));
        let is_ordered = is_limited
            || assigns
            || matches!(purpose, Purpose::Sequence | Purpose::Visible | Purpose::Ordered);
        let is_visible = is_limited || purpose == Purpose::Visible;
        let has_variables = assigns_variables(select) || select.filter.as_ref().is_some_and(uses_variables);
        self.ignores_merged_order &= !has_variables;
        let picks_rows = is_limited && select.order.is_empty() && purpose != Purpose::Exists;
        let is_sequenced = purpose == Purpose::Sequence
            || has_variables
            || self.is_write && (picks_rows || assigns || values_follow_input(select));
        // As in MySQL, a query that only reads one derived table returns the rows in that table's order.
        let inherited = match select.from.sources.len() == 1 && select.order.is_empty() {
            _ if is_sequenced => {
                scope.sequence_by(sequenced_sources(select, &Nesting::of(select)));
                Purpose::Unordered
            }
            // MySQL drops the ORDER BY of a derived table that it merges into such a query.
            true if (select.group.is_some() || select.distinct.is_some())
                && select.from.sources[0].derived().is_some_and(Select::is_mergeable) =>
            {
                Purpose::Unordered
            }
            true if is_visible && select.group.is_none() => Purpose::Visible,
            true if is_ordered || select.group.is_some() => Purpose::Ordered,
            _ => Purpose::Unordered,
        };
        let mut block = self.joined_rows(select, &mut scope, &|_| select.lock, inherited)?;
        let (mut sequence, mut group_order) = (scope.take_sequence(), Vec::new());
        if select.order.is_empty() && (is_limited || has_variables) {
            self.follow_access_path(&sequence);
        }
        block = self.test_in_order(block, &mut sequence)?;
        if let Some(group) = &select.group {
            (block, group_order) = self.group(select, group, block, &sequence, &mut scope)?;
            sequence = if is_sequenced { std::mem::take(&mut group_order) } else { Vec::new() };
        } else if select.distinct.is_some() && is_sequenced {
            let values = select.output.iter().map(|output| &output.expr);
            sequence.splice(..0, index_order(select, values, &scope.columns).unwrap_or_default());
        }
        block = self.windows(&select.windows, block, &mut sequence, &mut scope)?;
        if purpose == Purpose::Exists && !is_limited {
            return Ok(Lowered::of(block.into_plan(), Vec::new()));
        }
        let mut order = self.order(if is_ordered { &select.order } else { &[] }, &mut scope, &mut block)?;
        if is_visible && (select.distinct.is_none() || order.is_empty()) {
            group_order.retain(|key| order.iter().all(|given| given.expr != key.expr));
            order.extend(group_order);
        }
        let has_volatile_order = order.iter().any(|key| key.expr.is_volatile());
        let is_left_to_reader = matches!(frequency, Frequency::Merged) && !has_volatile_order;
        let reads_merged = scope.columns.iter().any(Expr::is_volatile);
        let is_evaluated_here = !is_left_to_reader && (assigns || reads_merged);
        let is_volatile = is_evaluated_here
            || !is_left_to_reader && select.output.iter().any(|output| output.expr.is_volatile());
        // Variables are assigned, and stored functions called, in the order of the result.
        let assigns_in_order = is_evaluated_here && !has_volatile_order;
        // Subqueries of the select list need to run only for the rows that LIMIT returns.
        if (is_limited && !is_volatile || assigns_in_order) && select.distinct.is_none() {
            block = Block::of(sorted_with_ties(block.into_plan(), order, sequence, bounds), true);
            let mut output = self.select_list(select, &mut scope, &mut block)?;
            let plan = block.into_plan();
            let plan = if is_evaluated_here { self.computed_once(plan, &mut output, [])? } else { plan };
            return self.ordered(plan, output, purpose);
        }
        let mut output = self.select_list(select, &mut scope, &mut block)?;
        if select.distinct.is_some() && !is_sequenced {
            let wanted: Vec<&Expr> =
                output.iter().chain(order.iter().chain(&sequence).map(|key| &key.expr)).collect();
            first_match::apply(&mut block, &wanted, self.parameters);
        }
        // MySQL stores the select list in a temporary table then, and HAVING reads it there.
        let mut having = Vec::new();
        if select.has_ungrouped_having && is_volatile && (has_volatile_order || select.distinct.is_some()) {
            let is_item = |part: &Expr| part.is_volatile() && output.contains(part);
            having.extend(block.conditions.extract_if(.., |condition| contains(condition, &is_item)));
        }
        let mut plan = block.into_plan();
        if is_volatile || select.distinct.is_some() {
            plan = in_order(plan, &sequence);
        }
        if is_volatile {
            let readers = order.iter_mut().map(|key| &mut key.expr).chain(&mut having);
            plan = self.computed_once(plan, &mut output, readers)?;
        }
        if !having.is_empty() {
            plan = Block { conditions: having, ..Block::of(plan, true) }.into_plan();
        }
        if let Some(collations) = &select.distinct {
            let keys =
                output.iter().zip(collations).map(|(expr, collation)| self.key(expr.clone(), *collation));
            let mut keys: Vec<_> = keys.collect();
            if select.group.is_none() {
                let indexed = indexed_times(&select.from, &scope.columns);
                use_instants(keys.iter_mut().map(|(key, _)| Some(key)), &indexed);
            }
            plan = Node::Distinct { input: Box::new(plan), keys }.into();
        }
        if purpose == Purpose::Sequence && order.is_empty() && !is_limited && !is_volatile {
            return Ok(Lowered { plan, output, sequence });
        }
        // Only a DISTINCT that spills disturbs rows that are sorted already.
        if !is_ordered || is_volatile && select.distinct.is_none() {
            sequence.clear();
        }
        self.ordered(sorted_with_ties(plan, order, sequence, bounds), output, purpose)
    }

    /// Makes each volatile item of a select list a column, so that DISTINCT, ORDER BY and outer queries see one value of it.
    fn computed_once<'e>(
        &mut self,
        plan: Plan,
        output: &mut [Expr],
        readers: impl IntoIterator<Item = &'e mut Expr>,
    ) -> Result<Plan, SqlError> {
        fn replaced(expr: Expr, computed: &[(ColumnId, Expr)], parameters: &[Datum]) -> Expr {
            match computed.iter().find(|(_, item)| *item == expr) {
                Some((id, item)) => Expr::Column(*id, item.sql_type(parameters)),
                None => map_operands(expr, |operand| replaced(operand, computed, parameters)),
            }
        }
        let mut computed = Vec::new();
        for item in output.iter_mut().filter(|item| item.is_volatile()) {
            let (id, sql_type) = (self.new_column()?, self.type_of(item));
            computed.push((id, std::mem::replace(item, Expr::Column(id, sql_type))));
        }
        for reader in readers.into_iter().filter(|reader| reader.is_volatile()) {
            *reader = replaced(reader.clone(), &computed, self.parameters);
        }
        Ok(plan.projected(computed))
    }

    fn select_list(
        &mut self,
        select: &Select,
        scope: &mut Scope<'_>,
        block: &mut Block,
    ) -> Result<Vec<Expr>, SqlError> {
        select.output.iter().map(|output| self.expr(&output.expr, scope, block)).collect()
    }

    pub fn order(
        &mut self,
        order: &[Order],
        scope: &mut Scope<'_>,
        block: &mut Block,
    ) -> Result<Vec<Order>, SqlError> {
        let mut lowered = Vec::with_capacity(order.len());
        for key in order {
            let mut expr = self.expr(&key.expr, scope, block)?;
            // A TIMESTAMP sorts by its instant, as its index does.
            if expr.utc_operand().is_some() {
                expr = stored(&expr).clone();
            }
            lowered.push(Order { expr: self.rounded(expr), descending: key.descending });
        }
        Ok(lowered)
    }

    /// FROM and WHERE. `purpose` applies to the derived tables.
    pub fn joined_rows(
        &mut self,
        select: &Select,
        scope: &mut Scope<'_>,
        locks: Locks<'_>,
        purpose: Purpose,
    ) -> Result<Block, SqlError> {
        let mut block = Block { straight: select.from.straight, ..Block::default() };
        self.items(
            &select.from.items,
            &Sources {
                from: &select.from,
                locks,
                purpose,
                nullable: false,
                needs_fixed_columns: select.needs_fixed_columns(),
            },
            scope,
            &mut block,
        )?;
        let is_sorted = |item: &Item| {
            matches!(
                item.plan.node,
                Node::Sort(_) | Node::Limit { .. } | Node::Previous { .. } | Node::Spooled { .. }
            )
        };
        block.keeps_order = purpose != Purpose::Unordered && block.items.first().is_some_and(is_sorted);
        let conditions = self.conditions(select.filter.as_slice(), scope, &mut block)?;
        block.conditions.extend(conditions);
        self.restrict_spooled(&block);
        Ok(block)
    }

    fn items(
        &mut self,
        items: &[bind::tree::Item],
        sources: &Sources<'_>,
        scope: &mut Scope<'_>,
        block: &mut Block,
    ) -> Result<(), SqlError> {
        for item in items {
            match item {
                bind::tree::Item::Source(source) => self.source(*source, sources, scope, block)?,
                bind::tree::Item::Left { items, on } => {
                    let mut inner = Block { straight: block.straight, ..Block::default() };
                    self.items(items, &Sources { nullable: true, ..*sources }, scope, &mut inner)?;
                    let mut on = self.conditions(on, scope, &mut inner)?;
                    let mut plan = inner.into_plan();
                    on.extend(super::subquery::decorrelate(&mut plan).unwrap_or_default());
                    plan.defined().into_iter().for_each(|id| self.columns[id].not_null = false);
                    block.items.push(Item { kind: JoinKind::Left, on, ..Item::inner(plan) });
                }
            }
        }
        Ok(())
    }

    fn source(
        &mut self,
        position: usize,
        sources: &Sources<'_>,
        scope: &mut Scope<'_>,
        block: &mut Block,
    ) -> Result<(), SqlError> {
        let source = &sources.from.sources[position];
        let sequenced = scope.sequenced.iter().position(|(own, _)| *own == position);
        let purpose = if sequenced.is_some() { Purpose::Sequence } else { sources.purpose };
        let frequency = match source.frequency(self.is_repeated) {
            Frequency::Merged if sources.nullable || sources.needs_fixed_columns => Frequency::Any,
            frequency => frequency,
        };
        let Lowered { mut plan, mut output, sequence } = match &source.rows {
            Rows::Table(table) => {
                let lock = source.lock.max((sources.locks)(position));
                self.table(table, lock, source.when_locked, source.hints.clone())?
            }
            // A query in parentheses has no alias.
            Rows::Made(made) if self.ignores_merged_order && !source.alias.is_empty() => {
                self.derived(&without_merged_order(made), frequency, scope, block, purpose)?
            }
            Rows::Made(made) => self.derived(made, frequency, scope, block, purpose)?,
        };
        if let Some(at) = sequenced {
            scope.sequenced[at].1 =
                source.table().map_or(sequence, |table| primary_key_order(table, &output));
        }
        if let Some(table) = source.table() {
            compute_local_columns(table, &mut output);
        }
        // An outer join replaces a computed value by NULL, so the value must be computed below the join.
        if sources.nullable || output.iter().any(|expr| expr.size() > INLINED_SIZE_MAX) {
            let ids;
            (plan, ids) = self.project(plan, output)?;
            output =
                ids.into_iter().enumerate().map(|(at, id)| Expr::Column(id, source.sql_type(at))).collect();
        }
        let output = if let Some(table) = source.table() { self.as_seen(table, output) } else { output };
        scope.columns.splice(source.range(), output);
        match plan.node {
            Node::Block(inner)
                if !(inner.keeps_order || inner.straight || block.straight)
                    && block.items.len() + inner.items.len() <= MERGED_ITEMS_MAX =>
            {
                block.items.extend(inner.items);
                block.conditions.extend(inner.conditions);
            }
            _ => block.items.push(Item::inner(plan)),
        }
        Ok(())
    }

    /// The columns of a table as the session sees them, after [`compute_local_columns`].
    pub fn as_seen(&self, table: &BoundTable, columns: Vec<Expr>) -> Vec<Expr> {
        let seen = |(at, column)| match table.local_column(at) {
            Some(_) => column,
            None => localized(normalized(column, &table.schema), self.time_zone),
        };
        columns.into_iter().enumerate().map(seen).collect()
    }

    pub fn table(
        &mut self,
        table: &BoundTable,
        lock: LockMode,
        when_locked: WhenLocked,
        hints: IndexHints,
    ) -> Result<Lowered, SqlError> {
        let columns = self.new_columns(table.columns.len() + 1)?;
        let mut output = Vec::with_capacity(table.columns.len());
        for (at, (&id, column)) in columns.iter().zip(&table.schema.columns).enumerate() {
            self.columns[id] = ColumnFacts { stored: true, not_null: !column.nullable };
            output.push(Expr::Column(id, table.sql_type(at)));
        }
        let scan = Scan {
            table: table.clone(),
            first: columns[0],
            filter: None,
            preconditions: Vec::new(),
            lock: lock.max(self.least_lock),
            when_locked,
            hints,
            wish: Wish::default(),
            statistics: None,
            preference: Preference::ByRule,
            examined: 0.0,
            read: Vec::new(),
            conditions: Vec::new(),
            output: Vec::new(),
        };
        Ok(Lowered::of(Plan { columns, ..Node::Scan(Box::new(scan)).into() }, output))
    }

    /// Groups the rows, and makes the scope that of a group. Also returns the order of the groups: that of their keys, unless
    /// `sequence` has the order of the rows and MySQL would order the groups by their first rows.
    fn group<'s>(
        &mut self,
        select: &Select,
        group: &'s Group,
        mut block: Block,
        sequence: &[Order],
        scope: &mut Scope<'s>,
    ) -> Result<(Block, Vec<Order>), SqlError> {
        let mut keys = Vec::with_capacity(group.keys.len());
        for (key, collation) in group.keys.iter().zip(&group.collations) {
            let key = self.expr(key, scope, &mut block)?;
            keys.push(self.key(key, *collation));
        }
        let mut aggregates = group.aggregates.clone();
        for aggregate in &mut aggregates {
            self.in_place(|visit| aggregate.each_expr_mut(visit), scope, &mut block)?;
            aggregate.distinct &= !matches!(aggregate.kind, AggregateKind::Min | AggregateKind::Max);
            if aggregate.distinct {
                aggregate.argument = aggregate.argument.take().map(|argument| self.rounded(argument));
            }
            // Of rows that its ORDER BY does not tell apart, MySQL's GROUP_CONCAT puts the last one first.
            if let (Some(concat), Some(table)) = (&mut aggregate.concat, select.from.only_table())
                && !concat.order.is_empty()
                && !concat.order.iter().map(|(key, _)| key).eq(&concat.parts)
            {
                for key in primary_key_order(table, &scope.columns) {
                    if concat.order.iter().all(|(own, _)| *own != key.expr) {
                        concat.order.push((key.expr, true));
                    }
                }
            }
        }
        let indexed = indexed_times(&select.from, &scope.columns);
        let conversions = match keys.len() {
            0 if select.from.only_table().is_some() => {
                let extremes = aggregates.iter_mut().map(|aggregate| {
                    let is_extreme = matches!(aggregate.kind, AggregateKind::Min | AggregateKind::Max);
                    aggregate.argument.as_mut().filter(|_| is_extreme)
                });
                use_instants(extremes, &indexed)
            }
            _ if group.rollup => Vec::new(),
            _ => use_instants(keys.iter_mut().map(|(key, _)| Some(key)), &indexed),
        };
        let first_rows = first_row_aggregates(select, group, sequence, &scope.columns);
        aggregates.extend(first_rows.iter().cloned());
        if sequence.is_empty() && aggregates.iter().all(first_match::ignores_duplicates) {
            let arguments = aggregates.iter().flat_map(|aggregate| &aggregate.argument);
            let wanted: Vec<&Expr> = keys.iter().map(|(key, _)| key).chain(arguments).collect();
            first_match::apply(&mut block, &wanted, self.parameters);
            if keys.is_empty() {
                first_match::keep_extremes(&mut block, &aggregates);
            }
        }
        let (mut input, needs_order) = (block.into_plan(), aggregates.iter().any(follows_input));
        if needs_order {
            input = in_order(input, sequence);
        }
        if group.rollup {
            // MySQL computes a total from the rows of its groups in turn.
            if aggregates.iter().any(|aggregate| aggregate.concat.is_some() && follows_input(aggregate)) {
                let by_key = keys.iter().zip(&group.collations).map(|((key, _), by)| self.sort_key(key, *by));
                input = in_order(input, &by_key.collect::<Vec<_>>());
            }
            let ordinal = self.new_column()?;
            let level = Expr::Column(ordinal, SqlType::BIGINT);
            input = Node::Repeat { input: Box::new(input), count: integer(keys.len() + 1), ordinal }.into();
            for (position, (key, _)) in keys.iter_mut().enumerate() {
                let is_kept = Expr::binary(Binary::Greater, level.clone(), integer(position));
                *key = Expr::Case(None, vec![(is_kept, key.clone())], None);
            }
            keys.push((level, Fold::None));
        }
        let (mut plan, mut columns) =
            self.aggregate(input, Grouping { keys, aggregates }, AggregationRole::Plain)?;
        for (position, conversion) in conversions {
            columns[position] = conversion.with_columns(&|_, _| columns[position].clone());
        }
        if select.limit.is_some() && !group.rollup {
            keep_dependent_ids(&mut plan, &mut columns);
        }
        let level = group.rollup.then(|| columns.remove(group.keys.len()));
        let firsts = columns.split_off(columns.len() - first_rows.len());
        let mut order: Vec<Order> = firsts
            .iter()
            .zip(&first_rows)
            .map(|(value, first)| self.sort_key(value, first.collation))
            .collect();
        for (position, (key, collation)) in columns.iter().zip(&group.collations).enumerate() {
            // A subtotal follows the groups that it sums.
            let is_total =
                level.clone().map(|level| Expr::binary(Binary::LessOrEqual, level, integer(position)));
            order.extend(is_total.map(ascending).into_iter().chain([self.sort_key(stored(key), *collation)]));
        }
        (scope.columns, scope.applied, scope.first_answer) = (columns, &group.applied, GROUP_ANSWERS);
        scope.extra = level.map(|level| (ROLLUP_LEVEL, level)).into_iter().collect();
        let mut block = Block::of(plan, false);
        block.conditions = self.conditions(group.having.as_slice(), scope, &mut block)?;
        Ok((block, order))
    }

    fn sort_key(&self, value: &Expr, collation: Collation) -> Order {
        ascending(if self.type_of(value).is_text() {
            value.clone().sort_key_by(collation)
        } else {
            value.clone()
        })
    }

    /// An aggregation, and its columns: the keys, then the aggregates.
    pub fn aggregate(
        &mut self,
        input: Plan,
        grouping: Grouping,
        role: AggregationRole,
    ) -> Result<(Plan, Vec<Expr>), SqlError> {
        let defined = input.defined();
        let (mut ids, mut types) = (Vec::new(), Vec::new());
        for (key, _) in &grouping.keys {
            ids.push(column(key).filter(|id| defined.contains(id)).map_or_else(|| self.new_column(), Ok)?);
            types.push(self.type_of(key));
        }
        ids.extend(self.new_columns(grouping.aggregates.len())?);
        types.extend(grouping.aggregates.iter().map(|aggregate| aggregate.sql_type(self.parameters)));
        let columns = ids.iter().zip(types).map(|(id, sql_type)| Expr::Column(*id, sql_type)).collect();
        let aggregation = Aggregation { input, grouping, ids, takes_first: false, role };
        Ok((Node::Aggregate(Box::new(aggregation)).into(), columns))
    }

    fn windows(
        &mut self,
        windows: &[Window],
        mut block: Block,
        sequence: &mut Vec<Order>,
        scope: &mut Scope<'_>,
    ) -> Result<Block, SqlError> {
        if windows.is_empty() {
            return Ok(block);
        }
        let mut pending = Vec::with_capacity(windows.len());
        for (index, window) in windows.iter().enumerate() {
            let mut window = window.clone();
            self.in_place(|visit| window.each_expr_mut(visit), scope, &mut block)?;
            for key in window.partition.iter_mut().chain(window.order.iter_mut().map(|order| &mut order.expr))
            {
                *key = self.rounded(key.clone());
            }
            let id = self.new_column()?;
            scope.extra.insert(WINDOWS + index, Expr::Column(id, window.sql_type));
            pending.push((window, id));
        }
        let mut plan = in_order(block.into_plan(), sequence);
        while let Some((first, _)) = pending.first() {
            let (partition, order) = (first.partition.clone(), first.order.clone());
            let shares_sort =
                |(window, _): &mut (Window, ColumnId)| window.partition == partition && window.order == order;
            let (mut windows, ids): (Vec<_>, _) = pending.extract_if(.., shares_sort).unzip();
            // The sort and the windows must see the same values.
            let mut values: Vec<Expr> =
                partition.into_iter().chain(order.into_iter().map(|key| key.expr)).collect();
            let readers = windows.iter_mut().flat_map(|window| {
                window.partition.iter_mut().chain(window.order.iter_mut().map(|key| &mut key.expr))
            });
            plan = self.computed_once(plan, &mut values, readers)?;
            let Window { partition, order, .. } = &windows[0];
            let keys = partition.iter().cloned().map(ascending).chain(order.iter().cloned());
            let input = Box::new(sorted(plan, keys.collect(), Bounds::default()));
            plan = Node::Window { input, windows, ids }.into();
        }
        if !sequence.is_empty() {
            (plan, *sequence) = self.numbered(plan)?;
        }
        Ok(Block::of(plan, true))
    }

    /// Translates the expressions that `each` visits.
    fn in_place(
        &mut self,
        each: impl FnOnce(&mut dyn FnMut(&mut Expr)),
        scope: &mut Scope<'_>,
        block: &mut Block,
    ) -> Result<(), SqlError> {
        let mut result = Ok(());
        each(&mut |expr| match self.expr(expr, scope, block) {
            Ok(lowered) => *expr = lowered,
            Err(error) => result = Err(error),
        });
        result
    }

    /// Translates conditions that must all hold. Some of those with a subquery become items of the block instead.
    pub fn conditions(
        &mut self,
        bound: &[Expr],
        scope: &mut Scope<'_>,
        block: &mut Block,
    ) -> Result<Vec<Expr>, SqlError> {
        let (mut conjuncts, mut lowered) = (Vec::new(), Vec::new());
        bound.iter().for_each(|condition| split(condition.clone(), &mut conjuncts));
        for condition in &conjuncts {
            lowered.extend(self.condition(condition, scope, block)?);
        }
        Ok(lowered)
    }
}

/// The sources of a FROM, and how they are read.
#[derive(Clone, Copy)]
struct Sources<'s> {
    from: &'s bind::tree::From,
    locks: Locks<'s>,
    purpose: Purpose,
    /// They are on the inner side of an outer join.
    nullable: bool,
    /// See [`Select::needs_fixed_columns`].
    needs_fixed_columns: bool,
}

/// A query's LIMIT and OFFSET, unless its reader stops at least as early.
fn needed_bounds(select: &Select, purpose: Purpose) -> Bounds {
    let enough = match purpose {
        Purpose::Exists => 1,
        Purpose::Value => 2,
        _ => i128::MAX,
    };
    match (&select.limit, &select.offset) {
        (Some(Expr::Constant(limit, _)), None) if limit.to_i128() >= Some(enough) => Bounds::default(),
        (limit, offset) => Bounds { limit: limit.clone(), offset: offset.clone() },
    }
}

/// Applies ORDER BY, LIMIT and OFFSET.
pub(super) fn sorted(mut plan: Plan, order: Vec<Order>, bounds: Bounds) -> Plan {
    if !order.is_empty() {
        plan = Node::Sort(Box::new(Sort { input: plan, order, bounds: bounds.clone(), requested: false }))
            .into();
    }
    if bounds.limit.is_some() || bounds.offset.is_some() {
        plan = Node::Limit { input: Box::new(plan), bounds }.into();
    }
    plan
}

/// Replaces the columns of a scan that depend on the session's time zone by their expressions.
pub(super) fn compute_local_columns(table: &BoundTable, columns: &mut [Expr]) {
    for (at, expr) in &table.local_columns {
        columns[*at] = expr.with_columns(&|read, _| columns[read].clone());
    }
}

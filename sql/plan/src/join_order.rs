//! Chooses the order and the methods of a block's joins, by a beam search over left-deep chains.

use std::collections::BTreeMap;

use twofold_proto::{message::WhenLocked, operation::LockMode};
use twofold_sql_bind::rewrite::conditions::column;

use super::{
    access_path::{Choice, has_collation},
    band_join::Band,
    estimate::{FETCH_ROW, HANDLE_ROW, REQUEST, SHIP_ROW, guess},
    index_choice::for_order,
    join_graph::{Equality, Graph, Inputs},
    operators::{ColumnId, JoinKind, JoinMethod, JoinPushdown, Node, Plan, Preference, Scan},
    optimize::{Optimizer, Want, wish},
    range::columns_of,
    statistics::is_unique,
};

/// About how many extensions of a partial order are costed for a block.
const EFFORT: usize = 2000;
/// The most rows that are sent to the workers for a join, of an ordinary and of a fully replicated table.
const BROADCAST_ROWS_MAX: [f64; 2] = [1000.0, 20_000.0];
/// The rows of one step of a scan. A worker hashes broadcast rows again for each.
const STEP_ROWS: f64 = 8192.0;
/// The cost of testing a pair of rows in a nested loop.
const TEST_PAIR: f64 = 30.0;

/// A chain of joins over some of the inputs.
#[derive(Clone, Default)]
pub(super) struct Order {
    pub steps: Vec<Step>,
    joined: Inputs,
    rows: f64,
    pub cost: f64,
    /// The first input, while all joins so far run on the data nodes.
    pub driver: Option<usize>,
    /// Whether one of those joins walks an index. A program can have one.
    walks_index: bool,
    /// Whether the joins keep the order of the first input.
    pub keeps_order: bool,
    /// Whether the first input is read in the order that the consumer wants.
    pub gives_wanted_order: bool,
}

/// One input of an [`Order`]. Conditions are given by their positions in the graph.
#[derive(Clone)]
pub(super) struct Step {
    pub input: usize,
    pub method: Method,
    /// A semi-join runs as an inner join with the input's distinct keys.
    pub is_converted: bool,
    pub keys: Vec<usize>,
    pub on: Vec<usize>,
    /// Tested after the join.
    pub after: Vec<usize>,
    pub rows: f64,
}

#[derive(Clone)]
pub(super) enum Method {
    First,
    Apply,
    Join { method: JoinMethod, pushdown: Option<JoinPushdown> },
}

/// The constraints of one search.
#[derive(Clone, Copy)]
struct Search<'s> {
    graph: &'s Graph,
    /// The input that must come first and whose order the joins keep.
    ordered_by: Option<usize>,
    /// The fraction of the first input that will be read before the consumer stops.
    fraction: f64,
}

impl Order {
    /// The cost of having the rows on the API node.
    fn total(&self) -> f64 {
        self.cost + if self.driver.is_some() { self.rows * SHIP_ROW } else { 0.0 }
    }

    /// The cost of the complete order for this consumer.
    fn final_cost(&self, want: &Want) -> f64 {
        if want.reduces && self.driver.is_some() { self.cost } else { self.total() + self.rows * HANDLE_ROW }
    }
}

pub(super) fn scan_of(graph: &Graph, input: usize) -> Option<&Scan> {
    if let Node::Scan(scan) = &graph.inputs[input].planned.plan.node { Some(scan) } else { None }
}

fn equality(graph: &Graph, condition: usize) -> &Equality {
    graph.conditions[condition].equality.as_ref().expect("a key is an equality")
}

impl Optimizer<'_> {
    pub(super) fn best_order(&self, graph: &Graph, keeps_order: bool, want: &Want) -> Order {
        let search = Search { graph, ordered_by: keeps_order.then_some(0), fraction: 1.0 };
        let best = self.search(search, want);
        let Some(rows) = want.rows.filter(|_| !keeps_order) else { return best };
        // A consumer that stops early is served by lookups from a prefix of the first input.
        let first = match want.order.is_empty() {
            true => Some(best.steps[0].input).filter(|first| graph.is_free(*first)),
            false => (0..graph.inputs.len()).find(|input| self.can_give_order(graph, *input, want)),
        };
        let Some(first) = first else { return best };
        let fraction = (2.0 * rows / best.rows).min(1.0);
        let early = self.search(Search { graph, ordered_by: Some(first), fraction }, want);
        // A LIMIT bounds the locks only if the join stops early.
        let locks = scan_of(graph, first).is_some_and(|scan| scan.lock != LockMode::None);
        match locks || early.total() < best.final_cost(want) {
            true => Order { gives_wanted_order: !want.order.is_empty(), ..early },
            false => best,
        }
    }

    fn can_give_order(&self, graph: &Graph, input: usize, want: &Want) -> bool {
        let Some(scan) =
            scan_of(graph, input).filter(|_| graph.is_free(input) && (input == 0 || !graph.straight))
        else {
            return false;
        };
        // Such a scan sorts its rows before it locks them.
        if scan.when_locked == WhenLocked::Skip && !want.first {
            return !wish(scan, want).order.is_empty();
        }
        self.ordering_preference(scan, want).is_some()
    }

    /// The preference with which a scan returns its rows in the wanted order, if that is not too costly.
    pub(super) fn ordering_preference(&self, scan: &Scan, want: &Want) -> Option<Preference> {
        let wish = wish(scan, want);
        if self.gives_order(scan, &wish, scan.preference) {
            return Some(scan.preference);
        }
        for_order(scan, &wish, want.rows?, self.context).filter(|other| self.gives_order(scan, &wish, *other))
    }

    fn search(&self, search: Search<'_>, want: &Want) -> Order {
        let count = search.graph.inputs.len();
        let width = (EFFORT / (count * count)).max(1);
        let mut beam =
            vec![Order { rows: 1.0, keeps_order: search.ordered_by.is_some(), ..Order::default() }];
        for _ in 0..count {
            let mut best: BTreeMap<(Inputs, Option<usize>), Order> = BTreeMap::new();
            for order in &beam {
                for input in self.next_inputs(search, order) {
                    for longer in self.extend(search, order, input) {
                        let key = (longer.joined, longer.driver);
                        if best.get(&key).is_none_or(|known| longer.total() < known.total()) {
                            best.insert(key, longer);
                        }
                    }
                }
            }
            beam = best.into_values().collect();
            // Each row will take part in further joins.
            let promise = |order: &Order| order.cost + order.rows * 2.0 * SHIP_ROW;
            beam.sort_by(|a, b| promise(a).total_cmp(&promise(b)));
            beam.truncate(width.max(2));
        }
        let best = beam.into_iter().min_by(|a, b| a.final_cost(want).total_cmp(&b.final_cost(want)));
        best.expect("an input depends only on those before it")
    }

    /// The inputs that may be joined next.
    fn next_inputs(&self, search: Search<'_>, order: &Order) -> Vec<usize> {
        let graph = search.graph;
        let mut left = (0..graph.inputs.len()).filter(|input| order.joined & 1 << input == 0);
        match search.ordered_by {
            Some(first) if order.joined == 0 => return vec![first],
            _ if graph.straight => return left.next().into_iter().collect(),
            _ => {}
        }
        let is_ready = |input: &usize| graph.inputs[*input].needs & !order.joined == 0;
        let left: Vec<usize> =
            left.filter(|input| is_ready(input) || graph.inputs[*input].is_convertible).collect();
        // A subquery for each row can be slow and can fail, so it waits until the other joins have discarded their rows.
        let waits = |input: &usize| {
            let input = &graph.inputs[*input];
            input.needs != 0
                && (input.arguments.is_some()
                    || matches!(input.kind, JoinKind::Scalar { .. } | JoinKind::Mark(_)))
        };
        let (waiting, others): (Vec<usize>, Vec<usize>) = left.into_iter().partition(waits);
        if others.is_empty() {
            return waiting[..waiting.len().min(1)].to_vec();
        }
        let is_connected = |input: &usize| {
            let with = order.joined | 1 << input;
            let relates =
                |reads: Inputs| reads & 1 << input != 0 && reads & order.joined != 0 && reads & !with == 0;
            graph.inputs[*input].planned.rows <= 2.0
                || graph.conditions.iter().any(|condition| relates(condition.reads))
        };
        let connected: Vec<usize> = others.iter().copied().filter(is_connected).collect();
        if order.joined == 0 || connected.is_empty() { others } else { connected }
    }

    /// The conditions that become testable when an input is joined.
    fn step(&self, graph: &Graph, order: &Order, input: usize) -> Step {
        let (bit, own) = (1 << input, &graph.inputs[input]);
        let is_converted = own.is_convertible && own.needs & !order.joined != 0;
        let is_inner = graph.is_free(input) || is_converted;
        let mut step = Step {
            input,
            method: Method::First,
            is_converted,
            keys: vec![],
            on: vec![],
            after: vec![],
            rows: 0.0,
        };
        for (position, condition) in graph.conditions.iter().enumerate() {
            let reads = condition.reads | condition.owner.map_or(0, |owner| 1 << owner);
            let is_new = reads & bit != 0 || reads == 0 && order.joined == 0;
            if !is_new || reads & !(order.joined | bit) != 0 {
                continue;
            }
            let is_key = |equality: &Equality| {
                let [a, b] = equality.reads;
                a != 0 && b != 0 && a & b == 0 && (a == bit || b == bit)
            };
            let list = match &condition.equality {
                _ if !is_inner && condition.owner != Some(input) || order.joined == 0 && is_inner => {
                    &mut step.after
                }
                Some(equality) if is_key(equality) => &mut step.keys,
                _ => &mut step.on,
            };
            list.push(position);
        }
        // Of the equalities of one class, keep the one with the input that supplies the most keys.
        let other = |key: usize| graph.conditions[key].reads & !bit;
        let all = step.keys.clone();
        let rank = |key: usize| {
            let supplied = all.iter().filter(|sibling| other(**sibling) == other(key)).count();
            (supplied, order.driver.is_some_and(|driver| other(key) == 1 << driver), key)
        };
        step.keys.retain(|key| {
            let class = equality(graph, *key).class;
            class.is_none()
                || all
                    .iter()
                    .all(|rival| equality(graph, *rival).class != class || rank(*rival) <= rank(*key))
        });
        step
    }

    /// The fraction of all pairs of rows whose keys are equal.
    fn key_selectivity(&self, graph: &Graph, order: &Order, step: &Step) -> f64 {
        let mut by_input: BTreeMap<Inputs, Vec<[Option<ColumnId>; 2]>> = BTreeMap::new();
        for key in &step.keys {
            let sides = equality(graph, *key).toward(step.input).map(column);
            by_input.entry(graph.conditions[*key].reads & order.joined).or_default().push(sides);
        }
        let of_pair = |(other, keys): (Inputs, Vec<[Option<ColumnId>; 2]>)| {
            let inputs = [other.ilog2() as usize, step.input];
            let [outer, inner] = [0, 1].map(|side| {
                let ids: Option<Vec<ColumnId>> = keys.iter().map(|sides| sides[side]).collect();
                let is_key = scan_of(graph, inputs[side]).zip(ids.as_ref()).is_some_and(|(scan, ids)| {
                    is_unique(
                        &scan.table.schema,
                        &ids.iter().filter_map(|id| scan.column(*id)).collect::<Vec<_>>(),
                    )
                });
                (
                    ids.and_then(|ids| self.distinct(&ids))
                        .unwrap_or(graph.inputs[inputs[side]].planned.rows),
                    is_key,
                )
            });
            // A foreign key has no more values than the key that it references, whatever the sample suggests.
            1.0 / match (outer, inner) {
                ((count, true), (_, false)) | ((_, false), (count, true)) => count,
                ((a, _), (b, _)) => a.max(b),
            }
        };
        by_input.into_iter().map(of_pair).product()
    }

    /// The ways to join one more input: on the API node, and perhaps on the data nodes.
    fn extend(&self, search: Search<'_>, order: &Order, input: usize) -> Vec<Order> {
        let (graph, own) = (search.graph, &search.graph.inputs[input]);
        let mut step = self.step(graph, order, input);
        let fraction_of = |conditions: &[usize]| {
            conditions.iter().map(|at| guess(&graph.conditions[*at].expr)).product::<f64>()
        };
        let found = own.planned.rows * self.key_selectivity(graph, order, &step);
        let matches = found * fraction_of(&step.on);
        let has_match = 1.0 - (-matches).exp();
        let per_row = match &own.kind {
            JoinKind::Semi if step.is_converted && !step.keys.is_empty() => has_match,
            JoinKind::Semi if !step.is_converted => has_match,
            JoinKind::Inner | JoinKind::Semi => matches,
            JoinKind::Left => matches.max(1.0),
            JoinKind::Anti => (1.0 - has_match).max(0.1),
            _ => 1.0,
        };
        step.rows = (order.rows * per_row * fraction_of(&step.after)).clamp(1.0, 1e30);
        let longer = |step: Step, cost: f64, driver: Option<usize>| Order {
            joined: order.joined | 1 << input,
            rows: step.rows,
            cost,
            driver,
            steps: order.steps.iter().cloned().chain([step]).collect(),
            ..*order
        };
        if order.joined == 0 && (graph.is_free(input) || step.is_converted) {
            let is_remote =
                self.remote_scan(graph, input).is_some() && !step.is_converted && search.ordered_by.is_none();
            let cost = if is_remote { own.planned.cost } else { own.planned.total() };
            step.rows = (step.rows * search.fraction).max(1.0);
            return vec![longer(step, cost * search.fraction, is_remote.then_some(input))];
        }
        let before = order.total() + step.rows * HANDLE_ROW;
        if own.arguments.is_some() {
            return vec![longer(
                Step { method: Method::Apply, ..step },
                before + order.rows * own.planned.total(),
                None,
            )];
        }
        let (method, mut cost) = self.local_join(search, order, &step);
        if let Some(correlated) = &own.correlated {
            let is_range_join =
                method != JoinMethod::Lookup && self.has_range(graph, &step, method == JoinMethod::HashRight);
            if correlated.is_extra && step.keys.is_empty() && !is_range_join {
                cost += order.rows * own.planned.rows * TEST_PAIR;
            }
            // A tie should not turn a join into a loop.
            let per_row_cost =
                order.rows * correlated.planned.total() + if correlated.is_extra { REQUEST } else { 0.0 };
            if per_row_cost < cost && correlated.needs & !order.joined == 0 {
                // The scan of an inner join has tested only some of these.
                if graph.is_free(input) {
                    step.after.extend(step.keys.drain(..).chain(step.on.drain(..)));
                }
                return vec![longer(Step { method: Method::Apply, ..step }, before + per_row_cost, None)];
            }
        }
        let mut ways = vec![longer(
            Step { method: Method::Join { method, pushdown: None }, ..step.clone() },
            before + cost,
            None,
        )];
        if let Some((pushdown, cost)) = self.pushed_join(graph, order, &step, found) {
            let walks_index =
                order.walks_index || matches!(pushdown, JoinPushdown::Colocated { index: Some(_), .. });
            step.method = Method::Join { method, pushdown: Some(pushdown) };
            ways.push(Order { walks_index, ..longer(step, order.cost + cost, order.driver) });
        }
        ways
    }

    /// The cheapest method on the API node, and its cost.
    fn local_join(&self, search: Search<'_>, order: &Order, step: &Step) -> (JoinMethod, f64) {
        let right = &search.graph.inputs[step.input].planned;
        let columns: Vec<ColumnId> = step
            .keys
            .iter()
            .filter_map(|key| column(equality(search.graph, *key).toward(step.input)[1]))
            .collect();
        let restricted = self.restricted(right, &columns, order.rows);
        let hash_left = restricted.cost + (1.5 * order.rows + restricted.rows) * HANDLE_ROW;
        let hash_right = right.total() + (order.rows + 1.5 * right.rows) * HANDLE_ROW;
        let has_range = |is_right: bool| self.has_range(search.graph, step, is_right);
        match search.ordered_by {
            _ if has_range(true) => (JoinMethod::HashRight, hash_right),
            None if has_range(false) => (JoinMethod::HashLeft, hash_left),
            // A lookup join runs its right input for each chunk, which could break ties in another way each time.
            Some(_) if breaks_ties(&right.plan) => (JoinMethod::HashRight, hash_right),
            Some(_) if right.rows <= order.rows.max(100.0) && hash_right < hash_left => {
                (JoinMethod::HashRight, hash_right)
            }
            Some(_) => (JoinMethod::Lookup, hash_left),
            None if hash_right < hash_left => (JoinMethod::HashRight, hash_right),
            None if restricted.indexed && !breaks_ties(&right.plan) => (JoinMethod::Lookup, hash_left),
            None => (JoinMethod::HashLeft, hash_left),
        }
    }

    /// Whether a join without keys can search its right or its left input for a range. Otherwise each row meets all others.
    fn has_range(&self, graph: &Graph, step: &Step, is_right: bool) -> bool {
        let is_own = |id| graph.inputs[step.input].columns.contains(&id) == is_right;
        let conditions = step.on.iter().map(|at| &graph.conditions[*at].expr);
        step.keys.is_empty()
            && Band::of(conditions, is_own, self.context.parameters).is_some_and(|band| band.is_closed())
    }

    /// An input that a query scan can read.
    fn remote_scan<'g>(&self, graph: &'g Graph, input: usize) -> Option<&'g Scan> {
        scan_of(graph, input)
            .filter(|scan| scan.lock == LockMode::None && self.facts.remote.contains(&scan.table.schema.id))
    }

    /// A method on the data nodes, and its cost. `found` is the number of rows that one key finds.
    fn pushed_join(
        &self,
        graph: &Graph,
        order: &Order,
        step: &Step,
        found: f64,
    ) -> Option<(JoinPushdown, f64)> {
        let own = &graph.inputs[step.input];
        let (driver, scan) = (scan_of(graph, order.driver?)?, self.remote_scan(graph, step.input)?);
        if step.is_converted
            || !matches!(own.kind, JoinKind::Inner | JoinKind::Left | JoinKind::Semi | JoinKind::Anti)
        {
            return None;
        }
        let keys: Vec<&Equality> = step.keys.iter().map(|key| equality(graph, *key)).collect();
        let columns: Vec<usize> =
            keys.iter().filter_map(|key| scan.column(column(key.toward(step.input)[1])?)).collect();
        if let Some(pushdown) = colocated(driver, scan, &keys, step.input)
            && !(order.walks_index && matches!(pushdown, JoinPushdown::Colocated { index: Some(_), .. }))
        {
            let statistics = scan.statistics.as_ref()?;
            let examined = (statistics.rows / statistics.distinct(&columns)).max(found);
            return Some((pushdown, order.rows * (2.0 + examined) * FETCH_ROW));
        }
        let rows = own.planned.rows;
        let fits = rows <= BROADCAST_ROWS_MAX[usize::from(scan.table.schema.copies.is_some())];
        // The rows travel twice: to the API node, and from there to the workers.
        let cost = own.planned.total() - REQUEST / 2.0
            + rows * (SHIP_ROW + HANDLE_ROW)
            + (order.rows / 2.0 + rows * driver.examined / STEP_ROWS) * HANDLE_ROW;
        (fits && is_unique(&scan.table.schema, &columns)).then_some((JoinPushdown::Broadcast, cost))
    }
}

/// How to find the partners of a `driver` row in its own partition, if the keys equate the two distribution keys.
fn colocated(driver: &Scan, scan: &Scan, keys: &[&Equality], input: usize) -> Option<JoinPushdown> {
    let (outer, inner) = (&driver.table.schema, &scan.table.schema);
    // The key that equates a column with an identically typed one of the driving table, and that column.
    let key_of = |own: usize| {
        keys.iter().enumerate().find_map(|(position, key)| {
            let [left, right] = key.toward(input).map(column);
            let other = driver.column(left?).filter(|_| right == Some(scan.first + own))?;
            let stored = |scan: &Scan, at: usize| {
                let definition = scan.table.schema.column(at);
                (definition.column_type, definition.collation, scan.table.sql_type(at))
            };
            (stored(driver, other) == stored(scan, own) && has_collation(&scan.table, own, key.collation))
                .then_some((position, other))
        })
    };
    let pairs = outer.distribution_key.iter().zip(&inner.distribution_key);
    let is_paired = |(left, right): (&u16, &u16)| {
        key_of((*right).into()).is_some_and(|(_, other)| other == usize::from(*left))
    };
    if outer.distribution_key.len() != inner.distribution_key.len()
        || outer.is_spread() != inner.is_spread()
        || !pairs.into_iter().all(is_paired)
    {
        return None;
    }
    let choice = Choice { ignored: &scan.hints.ignored, ..Choice::default() };
    let by_key: Option<Vec<usize>> =
        inner.primary_key.iter().map(|own| Some(key_of((*own).into())?.0)).collect();
    if let Some(keys) = by_key.filter(|_| choice.allows_key(&scan.table)) {
        return Some(JoinPushdown::Colocated { index: None, keys });
    }
    let by_index = (0..inner.indexes.len())
        .filter(|index| choice.allows_exact(&scan.table, *index))
        .filter_map(|index| {
            let prefix: Vec<usize> = columns_of(&scan.table, &inner.indexes[index])
                .take_while(|own| key_of(*own).is_some())
                .collect();
            let is_local = inner.distribution_key.iter().all(|own| prefix.contains(&usize::from(*own)));
            is_local.then(|| {
                (index, prefix.into_iter().filter_map(|own| Some(key_of(own)?.0)).collect::<Vec<_>>())
            })
        });
    by_index
        .max_by_key(|(_, keys)| keys.len())
        .map(|(index, keys)| JoinPushdown::Colocated { index: Some(index), keys })
}

fn breaks_ties(plan: &Plan) -> bool {
    matches!(plan.node, Node::Limit { .. } | Node::Window { .. })
        || plan.inputs().into_iter().any(breaks_ties)
}

//! The last step of planning: drops the columns that nothing reads, and replaces column IDs by positions.

use std::cell::{Cell, OnceCell};

use twofold_expr::{
    error::{SqlError, codes},
    expression::tree::Expr,
    types::SqlType,
};
use twofold_sql_bind::{
    rewrite::conditions::all_columns,
    tree::{Window, WindowFunction},
};

use super::operators::{Apply, ColumnId, Join, JoinKind, Node, Plan, Scan, UNREAD};

/// Resolves a plan so that its rows are exactly these columns.
pub(super) fn resolve_exactly(plan: Plan, columns: &[ColumnId]) -> Result<Plan, SqlError> {
    let plan = resolve(plan, &with_columns(Vec::new(), columns))?;
    if plan.columns == columns {
        return Ok(plan);
    }
    let positions = Positions::of(&plan.columns);
    let value = |id: &ColumnId| Ok((*id, Expr::Column(positions.get(*id)?, SqlType::Null)));
    let exprs = columns.iter().map(value).collect::<Result<_, SqlError>>()?;
    Ok(Plan {
        rows: plan.rows,
        node: Node::Project { input: Box::new(plan), exprs },
        columns: columns.to_vec(),
    })
}

/// Appends those of `more` that `columns` lacks.
fn with_columns(mut columns: Vec<ColumnId>, more: &[ColumnId]) -> Vec<ColumnId> {
    let (known, firsts) = (Positions::of(&columns), Positions::of(more));
    let is_new = |(at, id): &(usize, &ColumnId)| firsts.find(**id) == Some(*at) && !known.contains(**id);
    let new: Vec<ColumnId> = more.iter().enumerate().filter(is_new).map(|(_, id)| *id).collect();
    columns.extend(new);
    columns
}

fn missing(id: ColumnId) -> SqlError {
    SqlError::new(codes::INTERNAL, format!("the plan reads column {id} where it is not available"))
}

/// Finds the first position of an ID in a list of columns.
struct Positions<'c> {
    columns: &'c [ColumnId],
    searches: Cell<usize>,
    /// Built once a long list has been searched often.
    sorted: OnceCell<Vec<(ColumnId, usize)>>,
}

impl Positions<'_> {
    fn of(columns: &[ColumnId]) -> Positions<'_> {
        Positions { columns, searches: Cell::new(0), sorted: OnceCell::new() }
    }

    fn find(&self, id: ColumnId) -> Option<usize> {
        const FEW: usize = 16;
        if self.columns.len() <= FEW || self.searches.replace(self.searches.get() + 1) < FEW {
            return self.columns.iter().position(|own| *own == id);
        }
        let sorted = self.sorted.get_or_init(|| {
            let mut all: Vec<_> = self.columns.iter().copied().zip(0..).collect();
            all.sort_unstable();
            all
        });
        let (found, position) = *sorted.get(sorted.partition_point(|(own, _)| *own < id))?;
        (found == id).then_some(position)
    }

    fn get(&self, id: ColumnId) -> Result<usize, SqlError> {
        self.find(id).ok_or_else(|| missing(id))
    }

    fn contains(&self, id: ColumnId) -> bool {
        self.find(id).is_some()
    }

    /// Replaces the IDs in an expression by their positions.
    fn place(&self, expr: &mut Expr) -> Result<(), SqlError> {
        let mut last = 0;
        if !all_columns(expr, |id| {
            last = id;
            self.contains(id)
        }) {
            return Err(missing(last));
        }
        *expr = expr.with_columns(&|id, sql_type| Expr::Column(self.find(id).unwrap_or_default(), sql_type));
        Ok(())
    }
}

/// Separates the columns that `input` defines from the others.
fn split_by_input(mut columns: Vec<ColumnId>, input: &Plan) -> (Vec<ColumnId>, Vec<ColumnId>) {
    let defined = input.defined();
    let least = defined.first().copied().unwrap_or_default();
    (columns.extract_if(.., |id| *id >= least && defined.contains(id)).collect(), columns)
}

fn in_place(plan: &mut Plan, resolved: impl FnOnce(Plan) -> Result<Plan, SqlError>) -> Result<(), SqlError> {
    *plan = resolved(std::mem::replace(plan, Node::Single.into()))?;
    Ok(())
}

/// Resolves a plan whose rows must include the `wanted` columns.
fn resolve(mut plan: Plan, wanted: &[ColumnId]) -> Result<Plan, SqlError> {
    // Assignments to variables are evaluated in the order written, even if their values are not needed.
    let with_assignments = match &plan.node {
        Node::Project { exprs, .. } if exprs.iter().any(|(_, expr)| expr.assigns()) => {
            Some(with_columns(exprs.iter().map(|(id, _)| *id).collect(), wanted))
        }
        _ => None,
    };
    let wanted = with_assignments.as_deref().unwrap_or(wanted);
    if let Node::Project { input, exprs } = &mut plan.node {
        let is_wanted = Positions::of(wanted);
        exprs.retain(|(id, _)| is_wanted.contains(*id));
        if exprs.is_empty() {
            return resolve(std::mem::replace(input, Node::Single.into()), wanted);
        }
    }
    if let Node::Window { input, windows, ids } = &mut plan.node
        && let ([Window { function: WindowFunction::RowNumber, .. }], [id]) = (&windows[..], &ids[..])
        && !wanted.contains(id)
    {
        return resolve(std::mem::replace(input, Node::Single.into()), wanted);
    }
    if let Node::Redis { decoding, .. } = &mut plan.node {
        decoding.fields.retain(|(id, _)| wanted.contains(id));
    }
    let own: Vec<ColumnId> = match &plan.node {
        Node::Redis { decoding, .. } => decoding.ids().collect(),
        Node::Project { exprs, .. } => exprs.iter().map(|(id, _)| *id).collect(),
        Node::Repeat { ordinal, .. } => vec![*ordinal],
        Node::Window { ids, .. } => ids.clone(),
        Node::Aggregate(_) => wanted.to_vec(),
        Node::Join(join) => join.kind.result().into_iter().collect(),
        Node::Apply(apply) => apply.kind.result().into_iter().collect(),
        _ => Vec::new(),
    };
    let (mut needed, is_own) = (wanted.to_vec(), Positions::of(&own));
    if let Some(least) = own.iter().min() {
        needed.retain(|id| id < least || !is_own.contains(*id));
    }
    let mut read = Vec::new();
    plan.each_own_expr(&mut |expr| expr.each_column(&mut |id| read.push(id)));
    let needed = with_columns(needed, &read);
    match &mut plan.node {
        Node::Single | Node::Previous { .. } | Node::Spooled { .. } | Node::Json { .. } | Node::Block(_) => {}
        Node::System { .. } => {
            plan.columns.iter_mut().filter(|id| !wanted.contains(id)).for_each(|id| *id = UNREAD)
        }
        Node::Scan(scan) => {
            resolve_scan(scan, wanted)?;
            plan.columns = wanted.to_vec();
        }
        Node::Union { inputs } => {
            let positions = Positions::of(&plan.columns);
            let positions = wanted.iter().map(|id| positions.get(*id)).collect::<Result<Vec<_>, _>>()?;
            for (input, ids) in inputs {
                *ids = positions.iter().map(|at| ids[*at]).collect();
                in_place(input, |input| resolve_exactly(input, ids))?;
            }
            plan.columns = wanted.to_vec();
        }
        Node::Recursive(recursive) => {
            for (input, ids) in [&mut recursive.anchor, &mut recursive.step] {
                in_place(input, |input| resolve_exactly(input, ids))?;
            }
        }
        Node::Join(join) => {
            resolve_join(join, wanted, needed)?;
            plan.columns = wanted.to_vec();
        }
        Node::Apply(apply) => plan.columns = resolve_apply(apply, needed)?,
        _ => resolve_unary(&mut plan, wanted, &needed, own)?,
    }
    Ok(plan)
}

/// Resolves a node with one input, from which it needs `needed` and to which it adds `own`.
fn resolve_unary(
    plan: &mut Plan,
    wanted: &[ColumnId],
    needed: &[ColumnId],
    own: Vec<ColumnId>,
) -> Result<(), SqlError> {
    let input = plan.inputs_mut().remove(0);
    in_place(input, |input| resolve(input, needed))?;
    let columns = input.columns.clone();
    if let Node::Project { exprs, .. } = &mut plan.node {
        let mut computed: std::collections::BTreeMap<_, _> = std::mem::take(exprs).into_iter().collect();
        *exprs = wanted
            .iter()
            .map(|id| (*id, computed.remove(id).unwrap_or(Expr::Column(*id, SqlType::Null))))
            .collect();
    }
    let (positions, mut placed) = (Positions::of(&columns), Ok(()));
    plan.each_own_expr(&mut |expr| placed = placed.clone().and(positions.place(expr)));
    plan.columns = match &plan.node {
        Node::Project { .. } => wanted.to_vec(),
        Node::Aggregate(aggregation) => aggregation.ids.clone(),
        _ => [columns, own].concat(),
    };
    placed
}

fn resolve_scan(scan: &mut Scan, wanted: &[ColumnId]) -> Result<(), SqlError> {
    let mut read: Vec<usize> = wanted.iter().filter_map(|id| scan.column(*id)).collect();
    scan.filter.iter().for_each(|filter| filter.each_column(&mut |column| read.push(column)));
    read.sort_unstable();
    read.dedup();
    let positions = Positions::of(&read);
    let output = |id: &ColumnId| match scan.column(*id) {
        Some(column) => positions.get(column),
        None if *id == scan.key_column() => Ok(read.len()),
        None => Err(missing(*id)),
    };
    scan.output = wanted.iter().map(output).collect::<Result<_, _>>()?;
    scan.conditions = scan.filter.as_ref().map(Expr::conjuncts).unwrap_or_default().to_vec();
    scan.conditions.iter_mut().try_for_each(|condition| positions.place(condition))?;
    scan.read = read.into_iter().map(|column| column as u16).collect();
    Ok(())
}

fn resolve_join(join: &mut Join, wanted: &[ColumnId], needed: Vec<ColumnId>) -> Result<(), SqlError> {
    let (right, left) = split_by_input(needed, &join.inputs[1]);
    for (side, (input, needed)) in join.inputs.iter_mut().zip([left, right]).enumerate() {
        in_place(input, |input| resolve(input, &needed))?;
        let positions = Positions::of(&input.columns);
        join.keys.iter_mut().try_for_each(|key| positions.place(&mut key.sides[side]))?;
    }
    let [left, right] = &join.inputs;
    let columns = [&left.columns, &right.columns, join.kind.result().as_slice()].concat();
    let all = Positions::of(&columns);
    join.on.iter_mut().try_for_each(|condition| all.place(condition))?;
    // Most columns of a long chain of joins keep their positions.
    let kept = wanted.iter().zip(&columns).take_while(|(a, b)| a == b).count();
    join.output = (0..kept).collect();
    for id in &wanted[kept..] {
        join.output.push(all.get(*id)?);
    }
    Ok(())
}

/// Returns its columns: the input's, followed by the subquery's or by the answer.
fn resolve_apply(apply: &mut Apply, needed: Vec<ColumnId>) -> Result<Vec<ColumnId>, SqlError> {
    let (mut inner, outer) = split_by_input(needed, &apply.subquery);
    in_place(&mut apply.input, |input| resolve(input, &outer))?;
    let columns = &apply.input.columns;
    let positions = Positions::of(columns);
    apply.arguments.iter_mut().try_for_each(|(_, value)| positions.place(value))?;
    match &mut apply.kind {
        JoinKind::Scalar { value } => inner = vec![*value],
        JoinKind::Quantified { value, comparison, .. } => {
            positions.place(&mut comparison.of)?;
            inner = vec![*value];
        }
        _ => {}
    }
    in_place(&mut apply.subquery, |subquery| resolve_exactly(subquery, &inner))?;
    Ok([columns.clone(), apply.kind.result().map_or(inner, |result| vec![result])].concat())
}

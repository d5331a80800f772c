//! Finds the conditions that a search index can serve.

use twofold_expr::{
    expression::{Function, tree::Expr},
    value::Datum,
};
use twofold_proto::{
    ids::IndexId,
    search::{Method, SearchIndex},
};
use twofold_sql_bind::rewrite::conditions::{column, required_match};

use super::{
    operators::{Node, Plan, Scan},
    statement::Query,
};

/// The share of a table that a search is assumed to find. The frequencies of its terms are known only when it runs.
pub(super) const ASSUMED_SHARE: f64 = 0.002;

/// A condition of a scan, and the index that finds all rows for which it holds.
pub struct Searchable<'s> {
    /// The index.
    pub index: &'s SearchIndex,
    /// The arguments of [`Function::Match`] or [`Function::HasElements`].
    pub arguments: &'s [Expr],
}

/// The search indexes that a scan may use.
pub fn usable_indexes(scan: &Scan) -> impl Iterator<Item = &SearchIndex> {
    let schema = &scan.table.schema;
    schema.search_indexes().iter().filter(move |search| {
        let place = schema.indexes.iter().position(|index| index.id == search.id);
        place.is_some_and(|place| {
            schema.is_usable(&schema.indexes[place]) && !scan.hints.ignored.contains(&place)
        })
    })
}

/// The conditions of a scan that an index can serve.
pub fn searchable(scan: &Scan) -> impl Iterator<Item = Searchable<'_>> {
    usable_indexes(scan).flat_map(move |index| {
        let are_indexed = |columns: &[Expr]| {
            columns.iter().map(column).eq(index.columns.iter().map(|at| Some(usize::from(*at))))
        };
        scan.filter.iter().flat_map(Expr::conjuncts).filter_map(move |condition| {
            let arguments = match index.method {
                Method::Array => condition
                    .arguments_of(Function::HasElements)
                    .filter(|it| are_indexed(&it[..1]) && it[1].is_constant()),
                Method::Words(_) => required_match(condition).map(|(_, arguments)| arguments).filter(|it| {
                    are_indexed(&it[1..])
                        && it[0].arguments_of(Function::TextSearch).and_then(index_of) == Some(index.id)
                }),
                _ => None,
            };
            Some(Searchable { index, arguments: arguments? })
        })
    })
}

/// The index in the arguments of [`Function::TextSearch`].
pub fn index_of(arguments: &[Expr]) -> Option<IndexId> {
    if let Expr::Constant(Datum::UInt(id), _) = arguments.get(1)? { Some(IndexId(*id as u32)) } else { None }
}

/// The arguments of each distinct call of [`Function::TextSearch`] in a query that has been resolved.
pub(super) fn searches(query: &mut Query) -> Vec<Vec<Expr>> {
    fn collect(expr: &Expr, found: &mut Vec<Vec<Expr>>) {
        match expr.arguments_of(Function::TextSearch) {
            Some(arguments) if found.iter().all(|known| known != arguments) => found.push(arguments.to_vec()),
            _ => expr.each_child(&mut |child| collect(child, found)),
        }
    }
    let mut found = Vec::new();
    if query.scans().iter().all(|scan| scan.table.schema.search_indexes().is_empty()) {
        return found;
    }
    let assigned = query.targets.iter().flat_map(|target| target.assignments.iter().flatten());
    assigned.filter_map(|(_, value)| value.as_ref()).for_each(|value| collect(value, &mut found));
    for plan in query.subqueries.iter_mut().map(|subquery| &mut subquery.plan).chain([&mut query.root]) {
        plan.each_expr(&mut |expr| collect(expr, &mut found));
        plan.each_node(&mut |plan: &Plan| {
            if let Node::Scan(scan) = &plan.node {
                scan.filter.iter().for_each(|filter| collect(filter, &mut found));
            }
        });
    }
    found
}

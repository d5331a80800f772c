//! Recognizes spatial values, which expressions hold as binary strings.

use twofold_expr::{
    expression::{Function, tree::Expr},
    types::SqlType,
};
use twofold_proto::catalog::{DeclaredType, GeometryType};

use super::names::Names;
use crate::tree::{Given, Made, Rows, Select, Source, What};

/// `is_leaf` decides for columns and the answers of subqueries.
fn is_geometry(expr: &Expr, is_leaf: &dyn Fn(&Expr) -> bool) -> bool {
    let all = |results: &mut dyn Iterator<Item = &Expr>| {
        results
            .filter(|result| result.bound_type() != SqlType::Null)
            .all(|result| is_geometry(result, is_leaf))
    };
    expr.bound_type().is_binary()
        && match expr {
            Expr::Call(function, _) if function.is_newer() => function.returns_geometry(),
            // No other binary type needs its declaration.
            _ if expr.declaration().is_some() => true,
            Expr::Collated(inner, _) => is_geometry(inner, is_leaf),
            Expr::Call(Function::Coalesce | Function::IfNull, results) => all(&mut results.iter()),
            Expr::Call(Function::If, arguments) => all(&mut arguments[1..].iter()),
            Expr::Case(_, cases, otherwise) => {
                all(&mut cases.iter().map(|(_, result)| result).chain(otherwise.as_deref()))
            }
            _ => is_leaf(expr),
        }
}

impl Source {
    fn is_geometry(&self, column: usize) -> bool {
        match &self.rows {
            Rows::Table(table) => table.schema.column(column).geometry_type().is_some(),
            Rows::Made(Made { what: What::Parts(parts), .. }) => {
                parts.iter().all(|part| part.select.returns_geometry(&part.select.output[column]))
            }
            Rows::Made(_) => false,
        }
    }
}

impl Select {
    pub(crate) fn returns_geometry(&self, output: &crate::tree::Output) -> bool {
        let of_column = |column: usize| match self.from.source_of(column) {
            Some((source, at)) => source.is_geometry(at),
            None => self
                .applied
                .get(column - self.from.width())
                .is_some_and(|apply| apply.subquery.select.answers_geometry()),
        };
        // Only the first column decides. Following each would take exponential time in nested derived tables.
        let first = std::cell::OnceCell::new();
        is_geometry(&output.expr, &|leaf| match (leaf, output.column) {
            (_, Some(column)) => of_column(column),
            (Expr::Column(column, _), _) => self.group.is_none() && *first.get_or_init(|| of_column(*column)),
            (Expr::Given(index, _), _) => {
                matches!(&self.given[*index], Given::Subquery(subquery) if subquery.select.answers_geometry())
            }
            _ => false,
        })
    }

    fn answers_geometry(&self) -> bool {
        self.returns_geometry(&self.output[0])
    }
}

impl Names<'_> {
    /// Converts a spatial operand to GeoJSON, and leaves any other unchanged.
    pub(super) fn as_geojson(&self, operand: Expr) -> Expr {
        let is_leaf = |leaf: &Expr| match self.referenced(leaf) {
            Some((source, at)) => source.is_geometry(at),
            None => self.of_subquery(leaf, Select::answers_geometry) == Some(true),
        };
        if is_geometry(&operand, &is_leaf) {
            Expr::Call(Function::StAsGeojson, vec![operand])
        } else {
            operand
        }
    }
}

/// The type of a column for a spatial expression. Only POINT() has a more specific one than GEOMETRY.
pub(crate) fn type_of(expr: &Expr) -> DeclaredType {
    DeclaredType::Geometry(if matches!(expr, Expr::Call(Function::Point, _)) {
        GeometryType::Point
    } else {
        GeometryType::Geometry
    })
}

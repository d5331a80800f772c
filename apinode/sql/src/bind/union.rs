//! UNION, and derived tables: rows that are made before they are selected from.

use std::{cell::RefCell, collections::BTreeSet};

use sqlparser::ast;

use super::{
    Binder, BoundTable, Given, Output,
    from::{From, Made, Part, Rows, SetOperation, Source, What},
    names::{Names, ORDER_BY},
    select::{Select, refuse_aggregates},
    subquery::Frame,
};
use crate::{
    collation::Coercibility,
    error::{SqlError, codes},
    expression::{Expr, common_type},
    types::SqlType,
};

impl Select {
    /// Whether it, or what it selects from, reads this table itself. What a derived table has read is a copy, unless it is
    /// made `anew` for each row around it.
    pub(super) fn reads(&self, table: &BoundTable, anew: bool) -> bool {
        let given = self.given.iter().filter_map(|given| match given {
            Given::Subquery(subquery) => Some(&**subquery),
            Given::Outer(_) => None,
        });
        let mut within = given.chain(self.applied.iter().map(|apply| &apply.subquery));
        let reads = |source: &Source| match &source.rows {
            Rows::Table(read) => read.name == table.name,
            Rows::Made(Made { what: What::Parts(parts), .. }) => {
                anew && parts.iter().any(|part| part.select.reads(table, anew))
            }
            Rows::Made(_) => false,
        };
        self.from.sources.iter().any(reads) || within.any(|subquery| subquery.select.reads(table, anew))
    }
}

impl Binder<'_> {
    /// The rows of a derived table. `names` has no columns: the query sees the enclosing queries, but not its neighbours.
    pub(super) fn made(&self, query: &ast::Query, names: &Names<'_>) -> Result<Made, SqlError> {
        let select = self.query(query, Some(names))?;
        Ok(made_of(vec![Part { select, all: true, operation: SetOperation::Union }]))
    }

    /// A UNION, or a query in parentheses: selects from what its parts give.
    pub(super) fn union(
        &self,
        body: &ast::SetExpr,
        order_by: Option<&ast::OrderBy>,
        parent: Option<&Names<'_>>,
    ) -> Result<Select, SqlError> {
        let mut parts = Vec::new();
        let frame = Frame { parent, ..Frame::default() };
        let around = Names { frame: Some(&frame), ..Names::none("field list") };
        self.parts(body, true, Some(&around), &mut parts)?;
        if parts.iter().any(|part| part.select.output.len() != parts[0].select.output.len()) {
            let text = "The used SELECT statements have a different number of columns";
            return Err(SqlError::new(codes::UNION_COLUMNS, text));
        }
        let merges_rows = parts.iter().any(|part| !part.all);
        let lock = parts[0].select.lock;
        let made = self.with_common_types(made_of(parts));
        let is_mixed = |column| matches!(made.coercibility(column), Coercibility::Mixed(..));
        if merges_rows && (0..made.columns.len()).any(is_mixed) {
            return Err(SqlError::new(
                codes::UNION_COLLATIONS,
                "Illegal mix of collations for operation 'UNION'",
            ));
        }
        let from = From::of_source(Source::new(String::new(), 0, Rows::Made(made)));
        let output: Vec<Output> = from.sources[0]
            .range()
            .map(|column| Output {
                name: from.sources[0].name(column).to_owned(),
                expr: Expr::Column(column, from.sources[0].sql_type(column)),
                column: Some(column),
                coercibility: from.sources[0].coercibility(column),
            })
            .collect();
        frame.width.set(Some(from.width()));
        let aggregates = RefCell::new(Vec::new());
        // Inside an expression, a repeated label means its first column.
        let mut labels = BTreeSet::new();
        let star: Vec<usize> =
            (0..output.len()).filter(|&at| labels.insert(output[at].name.to_lowercase())).collect();
        let names = Names {
            star: &star,
            aggregates: Some(&aggregates),
            selected: &output,
            frame: Some(&frame),
            ..Names::of(&from, ORDER_BY)
        };
        let order = self.order(order_by, &names)?;
        refuse_aggregates(&order, codes::AGGREGATE_IN_UNION_ORDER, "a UNION")?;
        Ok(Select {
            from,
            given: frame.given.take(),
            applied: frame.applied.take(),
            filter: None,
            group: None,
            windows: Vec::new(),
            output,
            distinct: None,
            order,
            limit: None,
            offset: None,
            lock,
        })
    }

    fn parts(
        &self,
        body: &ast::SetExpr,
        all: bool,
        parent: Option<&Names<'_>>,
        parts: &mut Vec<Part>,
    ) -> Result<(), SqlError> {
        let select = match body {
            ast::SetExpr::SetOperation { op: ast::SetOperator::Union, set_quantifier, left, right } => {
                use ast::SetQuantifier as Quantifier;
                self.parts(left, all, parent, parts)?;
                let all = match set_quantifier {
                    Quantifier::All => true,
                    Quantifier::None | Quantifier::Distinct => false,
                    _ => return Err(SqlError::not_supported("UNION BY NAME")),
                };
                if matches!(**right, ast::SetExpr::SetOperation { .. }) {
                    return Err(SqlError::not_supported("nested UNIONs"));
                }
                return self.parts(right, all, parent, parts);
            }
            ast::SetExpr::Select(select) => self.select(select, None, parent)?,
            ast::SetExpr::Query(query) => self.query(query, parent)?,
            ast::SetExpr::SetOperation { op, .. } => return Err(SqlError::not_supported(op)),
            _ => return Err(SqlError::not_supported("this form of query")),
        };
        parts.push(Part { select, all, operation: SetOperation::Union });
        Ok(())
    }
}

/// Names are the first part's; types are those that the values of all can have.
fn made_of(parts: Vec<Part>) -> Made {
    let types = |part: &Part| -> Vec<SqlType> {
        part.select.columns(&[]).iter().map(|column| column.sql_type).collect()
    };
    let both =
        |a: Vec<SqlType>, b: Vec<SqlType>| a.into_iter().zip(b).map(|(a, b)| common_type(a, b)).collect();
    let types = parts.iter().map(types).reduce(both).unwrap_or_default();
    let names = parts.first().map(|part| &part.select.output[..]).unwrap_or_default();
    let columns = names.iter().zip(types).map(|(output, sql_type)| (output.name.clone(), sql_type)).collect();
    Made { columns, what: What::Parts(parts) }
}

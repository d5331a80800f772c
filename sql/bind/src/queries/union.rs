//! UNION, INTERSECT, EXCEPT and derived tables: rows that are made before they are selected from.

use std::{cell::RefCell, collections::BTreeSet};

use twofold_expr::{
    collation::Derivation,
    error::{SqlError, codes},
    expression::{common_type, tree::Expr},
    types::SqlType,
};
use twofold_proto::{message::WhenLocked, row::collation::Strength};
use twofold_sql_syntax::ast::{self, SetOperation};

use super::{
    from::{From, Made, Part, Rows, Source, What},
    select::{Lock, Select, aggregate_in_order},
};
use crate::{
    Binder,
    expressions::{
        names::{Names, ORDER_BY},
        subquery::Frame,
    },
    refuse,
    tree::{BoundTable, Given, Output},
};

/// An operand of a chain of set operations.
pub(crate) struct Operand<'q> {
    pub query: &'q ast::Body,
    /// How it is combined with the operands before it.
    pub operation: SetOperation,
    all: bool,
}

impl Select {
    /// `SELECT * FROM made`.
    pub(super) fn of_made(made: Made) -> Select {
        let source = Source::new(String::new(), 0, Rows::Made(made));
        let output = |column| Output {
            name: source.name(column).to_owned(),
            expr: Expr::Column(column, source.sql_type(column)),
            column: Some(column),
            derivation: source.derivation(column),
        };
        Select { output: source.range().map(output).collect(), ..Select::of(From::of_source(source)) }
    }

    /// Turns it into `SELECT * FROM (itself)`.
    pub(crate) fn make_derived(&mut self) {
        let mut select = std::mem::replace(self, Select::of(From::default()));
        let pass_through = |(index, value): (usize, &mut Expr)| {
            Given::Outer(std::mem::replace(value, Expr::Given(index, value.bound_type())))
        };
        let given = select.outer_values_mut().enumerate().map(pass_through).collect();
        let made = made_of(vec![Part { select, all: true, operation: SetOperation::Union }]);
        *self = Select { given, ..Select::of_made(made) };
    }

    /// Applies a locking clause. After a set operation it belongs to the last query; it extends into views that
    /// MySQL would merge, and never into a derived table.
    pub(super) fn add_lock(&mut self, lock: Lock, when_locked: WhenLocked) {
        self.lock = self.lock.max(lock);
        if let [Source { alias, rows: Rows::Made(Made { what: What::Parts(parts), .. }), .. }] =
            &mut self.from.sources[..]
            && alias.is_empty()
            && let Some(last) = parts.last_mut()
        {
            last.select.add_lock(lock, when_locked);
        }
        self.from.sources.iter_mut().for_each(|source| source.add_lock(lock, when_locked));
    }

    /// The sources to which [`Select::add_lock`] applies a clause.
    pub(super) fn locked_sources(&self) -> &[Source] {
        match &self.from.sources[..] {
            [Source { alias, rows: Rows::Made(Made { what: What::Parts(parts), .. }), .. }]
                if alias.is_empty()
                    && let Some(last) = parts.last() =>
            {
                last.select.locked_sources()
            }
            sources => sources,
        }
    }

    /// Whether this query or one of its subqueries reads the table directly. A derived table is materialized first, so its
    /// reads count only if `per_row` is set, which means that the query runs again for each outer row.
    pub(crate) fn reads(&self, table: &BoundTable, per_row: bool) -> bool {
        let given = self.given.iter().filter_map(|given| match given {
            Given::Subquery(subquery) => Some(&**subquery),
            Given::Outer(_) => None,
        });
        let applied = self.applied.iter().chain(self.group.iter().flat_map(|group| &group.applied));
        let mut within = given.chain(applied.map(|apply| &apply.subquery));
        let reads = |source: &Source| match &source.rows {
            Rows::Table(read) => read.name == table.name,
            Rows::Made(Made { what: What::Parts(parts), .. }) => {
                per_row && parts.iter().any(|part| part.select.reads(table, per_row))
            }
            Rows::Made(Made { what: What::Recursive(recursive), .. }) => {
                let mut selects = recursive.anchor.iter().map(|part| &part.select).chain(&recursive.steps);
                per_row && selects.any(|select| select.reads(table, per_row))
            }
            Rows::Made(_) => false,
        };
        self.from.sources.iter().any(reads) || within.any(|subquery| subquery.select.reads(table, per_row))
    }
}

impl Binder<'_> {
    /// The rows of a derived table. It sees the enclosing queries, and the columns of `names` if it is LATERAL.
    pub(crate) fn made(&self, query: &ast::Query, names: &Names<'_>) -> Result<Made, SqlError> {
        let select = self.query(query, Some(names))?;
        Ok(made_of(vec![Part { select, all: true, operation: SetOperation::Union }]))
    }

    /// A set operation, VALUES, or a query in parentheses: selects from what its operands give.
    pub(crate) fn union(
        &self,
        body: &ast::Body,
        order_by: &[ast::SortKey],
        parent: Option<&Names<'_>>,
    ) -> Result<Select, SqlError> {
        let frame = Frame { parent, ..Frame::default() };
        let around = Names { frame: Some(&frame), ..Names::none("field list") };
        let operands = operands(body);
        let made = match around.recursion_of(body) {
            Some(recursion) => self.recursive(recursion, &operands, &around)?,
            None if let ast::Body::Values(values) = body => self.table_of_values(values, &around)?,
            None => {
                let parts = operands.iter().map(|operand| self.operand(operand, &around));
                self.combined(parts.collect::<Result<_, _>>()?)?
            }
        };
        refuse([(
            matches!(made.what, What::Recursive(_)) && !order_by.is_empty(),
            "ORDER BY over UNION in recursive Common Table Expression",
        )])?;
        let select = Select::of_made(made);
        frame.width.set(Some(select.from.width()));
        let (aggregates, output) = (RefCell::new(Vec::new()), &select.output);
        // Inside an expression, a repeated label means its first column.
        let mut labels = BTreeSet::new();
        let star: Vec<usize> =
            (0..output.len()).filter(|&at| labels.insert(output[at].name.to_lowercase())).collect();
        let names = Names {
            star: &star,
            aggregates: Some(&aggregates),
            selected: output,
            frame: Some(&frame),
            windows: Some(&[]),
            ..Names::of(&select.from, ORDER_BY)
        };
        let order = self.order_list(order_by, &names)?;
        if !aggregates.borrow().is_empty()
            || !frame.windows.borrow().is_empty()
            || !frame.groupings.borrow().is_empty()
        {
            return Err(aggregate_in_order(
                &order,
                codes::AGGREGATE_IN_UNION_ORDER,
                "a UNION, EXCEPT or INTERSECT",
            ));
        }
        Ok(Select { given: frame.given.take(), applied: frame.applied.take(), order, ..select })
    }

    pub(crate) fn operand(&self, operand: &Operand<'_>, around: &Names<'_>) -> Result<Part, SqlError> {
        let select = match operand.query {
            ast::Body::Select(select) => self.select(select, &[], Some(around))?,
            ast::Body::Query(query) => self.query(query, Some(around))?,
            ast::Body::SetOperation { .. } | ast::Body::Values(_) => {
                self.union(operand.query, &[], Some(around))?
            }
        };
        Ok(Part { select, all: operand.all, operation: operand.operation })
    }

    /// The result of a chain of set operations.
    pub(super) fn combined(&self, parts: Vec<Part>) -> Result<Made, SqlError> {
        check_widths(&parts)?;
        let compares_rows = parts.iter().any(|part| !part.all || part.operation != SetOperation::Union);
        let made = self.with_common_types(made_of(parts));
        // MySQL also refuses UNION ALL, but release 0.1.1 accepts that for its collations.
        let is_mixed = |column| match made.derivation(column) {
            Derivation::Mixed(a, b) => compares_rows || a.strength().max(b.strength()) > Strength::Primary,
            _ => false,
        };
        if (0..made.columns.len()).any(is_mixed) {
            return Err(SqlError::new(
                codes::UNION_COLLATIONS,
                "Illegal mix of collations for operation 'UNION'",
            ));
        }
        Ok(made)
    }
}

/// Flattens the left side of a tree of set operations. The parser has applied the precedence of INTERSECT.
fn operands(mut body: &ast::Body) -> Vec<Operand<'_>> {
    let mut operands = Vec::new();
    while let ast::Body::SetOperation { left, operation, is_all, right } = body {
        operands.push(Operand { query: right, operation: *operation, all: *is_all });
        body = left;
    }
    operands.push(Operand { query: body, operation: SetOperation::Union, all: true });
    operands.reverse();
    operands
}

pub(super) fn check_widths<'p>(parts: impl IntoIterator<Item = &'p Part>) -> Result<(), SqlError> {
    let mut widths = parts.into_iter().map(|part| part.select.output.len());
    let first = widths.next();
    if widths.all(|width| Some(width) == first) {
        return Ok(());
    }
    Err(SqlError::new(codes::UNION_COLUMNS, "The used SELECT statements have a different number of columns"))
}

pub(super) fn made_of(parts: Vec<Part>) -> Made {
    Made { columns: columns_of(&parts), what: What::Parts(parts) }
}

/// Names are the first part's; types are those that the values of all can have.
pub(super) fn columns_of(parts: &[Part]) -> Vec<(String, SqlType)> {
    let types = |part: &Part| -> Vec<SqlType> {
        part.select.columns(&[]).iter().map(|column| column.sql_type).collect()
    };
    let both =
        |a: Vec<SqlType>, b: Vec<SqlType>| a.into_iter().zip(b).map(|(a, b)| common_type(a, b)).collect();
    let types = parts.iter().map(types).reduce(both).unwrap_or_default();
    let names = parts.first().map(|part| &part.select.output[..]).unwrap_or_default();
    names.iter().zip(types).map(|(output, sql_type)| (output.name.clone(), sql_type)).collect()
}

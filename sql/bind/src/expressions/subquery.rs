//! Subqueries, and what they know of the queries around them.
//!
//! What does not change from row to row of a query is *given* to it before it runs: values of the query around it, and what
//! its subqueries answer that ask for nothing of its rows. So conditions on it are conditions on constants. A subquery that does
//! ask for something of the rows is *applied* to them: its answer is a column more.

use std::cell::{Cell, RefCell};

use twofold_expr::{
    error::SqlError,
    expression::{
        Binary,
        tree::{Expr, Quantified},
    },
    types::SqlType,
    value::Datum,
};
use twofold_proto::row::collation::Collation;
use twofold_sql_syntax::ast;

use super::{
    expr::operand_columns,
    names::{Names, uses_window},
};
use crate::{
    Binder,
    queries::select::Select,
    tree::{From, Item, Window},
};

/// Where the answers of subqueries in ON are numbered from, until the width of FROM is known.
const PENDING_ANSWERS: usize = 1 << 19;

/// What a subquery answers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Answer {
    /// The value of its one row; NULL without one.
    Value,
    /// Whether it has rows.
    Exists,
    /// Its values, for IN, ANY and ALL.
    Set,
}

/// A query in another one.
#[derive(Clone, PartialEq, Debug)]
pub struct Subquery {
    /// What it selects.
    pub select: Select,
    /// What it answers.
    pub answer: Answer,
    /// By what texts of a set compare.
    pub collation: Collation,
    /// Whether it must run again for each row of the enclosing query, because it calls a volatile function.
    pub varies: bool,
}

/// What is known before a query runs.
#[derive(Clone, PartialEq, Debug)]
pub enum Given {
    /// A value of the row of the query around it.
    Outer(Expr),
    /// The answer of a subquery.
    Subquery(Box<Subquery>),
}

impl Given {
    /// The values that a subquery reads from the row. Only those of ON DUPLICATE KEY UPDATE have any.
    pub fn row_inputs(&self) -> impl Iterator<Item = &Expr> {
        let subquery = if let Given::Subquery(subquery) = self { Some(subquery) } else { None };
        subquery
            .into_iter()
            .flat_map(|subquery| subquery.select.outer_values())
            .filter(|value| !value.is_constant())
    }
}

/// A subquery whose answer is a column of the query around it.
#[derive(Clone, PartialEq, Debug)]
pub struct Apply {
    /// It.
    pub subquery: Subquery,
    /// What is made of a set.
    pub quantified: Option<Quantified>,
}

impl Apply {
    /// The expressions of the row that it needs.
    pub fn inputs(&self) -> impl Iterator<Item = &Expr> {
        self.subquery.select.outer_values().chain(self.quantified.as_ref().map(|quantified| &quantified.of))
    }

    pub(crate) fn inputs_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        let of = self.quantified.as_mut().map(|quantified| &mut quantified.of);
        self.subquery.select.outer_values_mut().chain(of)
    }
}

impl Select {
    /// The values that it reads from the query around it.
    pub(crate) fn outer_values(&self) -> impl Iterator<Item = &Expr> {
        self.given.iter().filter_map(|given| match given {
            Given::Outer(expr) => Some(expr),
            Given::Subquery(_) => None,
        })
    }

    pub(crate) fn outer_values_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        self.given.iter_mut().filter_map(|given| match given {
            Given::Outer(expr) => Some(expr),
            Given::Subquery(_) => None,
        })
    }
}

/// What a query has of subqueries while it is bound.
#[derive(Default)]
pub(crate) struct Frame<'n> {
    /// What names mean around it.
    pub parent: Option<&'n Names<'n>>,
    pub given: RefCell<Vec<Given>>,
    pub applied: RefCell<Vec<Apply>>,
    /// How many columns its sources have, when that is known.
    pub width: Cell<Option<usize>>,
    /// The calls of window functions.
    pub windows: RefCell<Vec<Window>>,
    /// The arguments of each call of GROUPING().
    pub groupings: RefCell<Vec<Vec<Expr>>>,
    /// The calls of ANY_VALUE().
    pub any_values: RefCell<Vec<Expr>>,
    /// The columns that USING and NATURAL have hidden so far.
    pub merged: RefCell<Vec<usize>>,
    /// The columns that they have kept instead. `*` includes these even if they are INVISIBLE.
    pub common: RefCell<Vec<usize>>,
    /// Whether FROM has a STRAIGHT_JOIN.
    pub straight: Cell<bool>,
    /// How often a name has meant a column of an enclosing query, rather than an alias in its select list.
    pub outer_columns: Cell<usize>,
}

impl Frame<'_> {
    /// The column that holds the answer of the first applied subquery.
    pub fn first_answer(&self) -> usize {
        self.width.get().unwrap_or(PENDING_ANSWERS)
    }

    /// Records the width of a complete FROM, and gives the answers that its conditions read their final columns.
    pub fn set_width(&self, from: &mut From, conditions: &mut [Expr]) {
        fn visit_conditions(items: &mut [Item], visit: &dyn Fn(&mut Expr)) {
            for item in items {
                if let Item::Left { items, on } = item {
                    on.iter_mut().for_each(visit);
                    visit_conditions(items, visit);
                }
            }
        }
        let (width, mut applied) = (from.width(), self.applied.borrow_mut());
        self.width.set(Some(width));
        if applied.is_empty() {
            return;
        }
        let place = |column: usize| column.checked_sub(PENDING_ANSWERS).map_or(column, |index| width + index);
        let renumber =
            |expr: &mut Expr| *expr = expr.with_columns(&|column, of| Expr::Column(place(column), of));
        conditions.iter_mut().chain(applied.iter_mut().flat_map(Apply::inputs_mut)).for_each(renumber);
        visit_conditions(&mut from.items, &renumber);
    }

    /// The place of what is given.
    pub fn give(&self, given: Given) -> usize {
        let mut all = self.given.borrow_mut();
        let known = all.iter().position(|known| *known == given);
        known.unwrap_or_else(|| {
            all.push(given);
            all.len() - 1
        })
    }
}

impl Binder<'_> {
    /// A subquery in an expression.
    pub(crate) fn subquery(
        &self,
        query: &ast::Query,
        names: &Names<'_>,
        answer: Answer,
        quantified: Option<Quantified>,
    ) -> Result<Expr, SqlError> {
        let calls = self.volatile_calls.get().all;
        let select = self.query(query, Some(names))?;
        self.answer_of(select, self.volatile_calls.get().all > calls, names, answer, quantified)
    }

    /// The expression that stands for the answer of a subquery, which was bound with `names` around it.
    pub(crate) fn answer(
        &self,
        select: Select,
        names: &Names<'_>,
        answer: Answer,
        quantified: Option<Quantified>,
    ) -> Result<Expr, SqlError> {
        self.answer_of(select, false, names, answer, quantified)
    }

    fn answer_of(
        &self,
        mut select: Select,
        is_volatile: bool,
        names: &Names<'_>,
        answer: Answer,
        mut quantified: Option<Quantified>,
    ) -> Result<Expr, SqlError> {
        let Some(frame) = names.frame else {
            return Err(SqlError::not_supported("a subquery in this position"));
        };
        if answer != Answer::Exists && select.output.len() != 1 {
            return Err(operand_columns(1));
        }
        let enough = match answer {
            Answer::Set if select.limit.is_some() => {
                return Err(SqlError::not_supported("LIMIT & IN/ALL/ANY/SOME subquery"));
            }
            Answer::Set => None,
            Answer::Exists => Some(1),
            Answer::Value => Some(2),
        };
        if let (Some(enough), None) = (enough, &select.limit) {
            select.limit = Some(crate::constant(&Datum::Int(enough)));
        }
        let sql_type = match answer {
            Answer::Value => select.columns(&[])[0].sql_type,
            _ => SqlType::BIGINT,
        };
        let is_fixed = |given: &Given| !matches!(given, Given::Outer(expr) if !expr.is_constant());
        let varies = is_volatile && frame.width.get().is_some_and(|width| width > 0);
        // ON DUPLICATE KEY UPDATE has no plan that a subquery could be applied in.
        let fixed = select.given.iter().all(is_fixed) && !varies || names.new_row;
        let mut collation = Collation::Binary;
        if let Some(quantified) = &mut quantified {
            self.match_subquery(&mut quantified.of, &mut select, names);
            let values = select.output[0].derivation;
            let together = self.together([names.derivation(&quantified.of)?, values])?;
            collation = together.unwrap_or_default();
            quantified.collation = collation;
            // DISTINCT must keep the values that a comparison of a greater strength tells apart.
            for own in select
                .distinct
                .iter_mut()
                .flatten()
                .filter(|own| own.is_unicode_9() && collation.is_unicode_9())
            {
                *own = collation;
            }
        }
        let subquery = Subquery { select, answer, collation, varies };
        if fixed {
            let place = frame.give(Given::Subquery(Box::new(subquery)));
            return Ok(match quantified {
                Some(quantified) => Expr::Among(Box::new(quantified), place),
                None => Expr::Given(place, sql_type),
            });
        }
        if quantified.as_ref().is_some_and(|quantified| uses_window(&quantified.of))
            || subquery.select.outer_values().any(uses_window)
        {
            return Err(SqlError::not_supported(
                "comparing a window function with a correlated or row subquery",
            ));
        }
        let mut applied = frame.applied.borrow_mut();
        applied.push(Apply { subquery, quantified });
        Ok(Expr::Column(frame.first_answer() + applied.len() - 1, sql_type))
    }

    /// IN, ANY and ALL of a subquery.
    pub(crate) fn quantified(
        &self,
        of: &ast::Expr,
        operator: Binary,
        all: bool,
        query: &ast::Query,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        if let ast::Expr::Row(row) = of {
            return match (operator, all) {
                (Binary::Equal, false) | (Binary::NotEqual, true) => {
                    Ok(self.row_in(row, query, names)?.negated(all))
                }
                _ => Err(operand_columns(1)),
            };
        }
        let of = self.expr(of, names)?;
        let quantified = Quantified { of, operator, all, collation: Collation::Binary };
        self.subquery(query, names, Answer::Set, Some(quantified))
    }
}

//! Comparisons of a row with a subquery. The comparison moves into the subquery, which then answers with a single value.

use std::{
    cell::{Cell, RefCell},
    mem::take,
};

use twofold_expr::{
    collation::Derivation,
    error::SqlError,
    expression::{Binary, Function, Unary, tree::Expr},
    types::SqlType,
    value::Datum,
};
use twofold_sql_syntax::ast::{self, Expr as Ast};

use super::{expr::operand_columns, latin1::is_from_client, names::Names, subquery::Frame};
use crate::{
    Answer, Binder, constant,
    tree::{Given, Output, Select},
};

/// Which rows of the subquery of `row IN (…)` are looked for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Match {
    /// Those that equal the row.
    Certain,
    /// Those that differ from it only where either has NULL. Equal ones may be missed.
    Possible,
}

impl Binder<'_> {
    /// Resolves a condition of WHERE, ON or HAVING, where FALSE and NULL have the same effect.
    pub(crate) fn filter(&self, condition: &Ast, names: &Names<'_>) -> Result<Expr, SqlError> {
        match condition {
            Ast::Nested(inner) => self.filter(inner, names),
            Ast::All(parts) => {
                let mut all = Vec::new();
                for side in parts {
                    match self.deeper(1, || self.filter(side, names))? {
                        Expr::All(list) => all.extend(list),
                        other => all.push(other),
                    }
                }
                Ok(Expr::All(all))
            }
            Ast::InQuery { of, query: subquery, negated } if let Ast::Row(row) = &**of => {
                let row = self.row(row, names)?;
                let certain = self.has_match(&row, subquery, Match::Certain, names)?;
                if !negated {
                    return Ok(certain);
                }
                let possible = self.copy(|| self.has_match(&row, subquery, Match::Possible, names))?;
                Ok(Expr::All(vec![certain.negated(true), possible.negated(true)]))
            }
            // The canonical text of NOT EXISTS and NOT IN, which can become anti joins.
            Ast::Is { of: test, truth: Some(false), negated: false }
                if matches!(**test, Ast::Exists(_) | Ast::InQuery { .. }) =>
            {
                Ok(self.condition(test, names)?.negated(true))
            }
            Ast::Is { of: operand, truth: None, negated: false } if matches!(**operand, Ast::Name(_)) => {
                self.is_null_or_zero_date(operand, names)
            }
            _ => self.condition(condition, names),
        }
    }

    /// `row IN (query)`.
    pub(super) fn row_in(
        &self,
        row: &[Ast],
        query: &ast::Query,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let row = self.row(row, names)?;
        let certain = self.has_match(&row, query, Match::Certain, names)?;
        let possible = self.copy(|| self.has_match(&row, query, Match::Possible, names))?;
        let cases = vec![(certain, constant(&Datum::Int(1))), (possible, Expr::NULL)];
        Ok(Expr::Case(None, cases, Some(Box::new(constant(&Datum::Int(0))))))
    }

    /// `row operator (query)`.
    pub(super) fn row_comparison(
        &self,
        operator: Binary,
        row: &[Ast],
        query: &ast::Query,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let row = self.row(row, names)?;
        let mut select = self.query(query, Some(names))?;
        let comparison = self.compare_inside(&mut select, &row, operator, names)?;
        select.output = only_output(comparison);
        let answer = self.answer(select, names, Answer::Value, None)?;
        if operator != Binary::NullSafeEqual {
            return Ok(answer);
        }
        // A subquery without rows stands for a row of NULLs.
        let all_null =
            Expr::All(row.into_iter().map(|value| Expr::Unary(Unary::IsNull, Box::new(value))).collect());
        self.copied(&all_null)?;
        Ok(Expr::Call(Function::IfNull, vec![answer, all_null]))
    }

    fn row(&self, row: &[Ast], names: &Names<'_>) -> Result<Vec<Expr>, SqlError> {
        row.iter().map(|value| self.expr(value, names)).collect()
    }

    fn has_match(
        &self,
        row: &[Expr],
        query: &ast::Query,
        wanted: Match,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let mut select = self.rows_of(query, names)?;
        let equal = self.compare_inside(&mut select, row, Binary::Equal, names)?;
        if wanted == Match::Certain {
            select.require(equal);
            return self.has_row(select, names);
        }
        // No hash table can find such rows, so the subquery runs for each row. Without a NULL on either side, it ends at once.
        let mut nulls = self.rows_of(query, names)?;
        nulls.require(any_null(nulls.output.iter().map(|output| output.expr.clone())));
        let has_null = Expr::any(vec![any_null(row.iter().cloned()), self.has_row(nulls, names)?]);
        self.copied(&has_null)?;
        select.given.push(Given::Outer(has_null));
        select.require(Expr::Given(select.given.len() - 1, SqlType::BIGINT));
        select.require(Expr::Unary(Unary::IsFalse, Box::new(equal)).negated(true));
        self.has_row(select, names)
    }

    /// The subquery of IN, in a form to which conditions on its select list can be added.
    fn rows_of(&self, query: &ast::Query, names: &Names<'_>) -> Result<Select, SqlError> {
        let mut select = self.query(query, Some(names))?;
        if select.limit.is_some() {
            return Err(SqlError::not_supported("LIMIT & IN/ALL/ANY/SOME subquery"));
        }
        (select.distinct, select.order) = (None, Vec::new());
        if select.group.is_some() || !select.windows.is_empty() {
            select.make_derived();
        }
        Ok(select)
    }

    fn has_row(&self, mut select: Select, names: &Names<'_>) -> Result<Expr, SqlError> {
        select.output = only_output(constant(&Datum::Int(1)));
        self.answer(select, names, Answer::Exists, None)
    }

    /// Makes the values of `row` available in a subquery, and returns their comparison with its select list, which the caller replaces.
    fn compare_inside(
        &self,
        select: &mut Select,
        row: &[Expr],
        operator: Binary,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        if select.output.len() != row.len() {
            return Err(operand_columns(row.len()));
        }
        if select.group.is_some() || select.distinct.is_some() || !select.windows.is_empty() {
            select.make_derived();
        }
        let frame = Frame {
            parent: Some(names),
            given: RefCell::new(take(&mut select.given)),
            applied: RefCell::new(take(&mut select.applied)),
            width: Cell::new(Some(select.from.width())),
            ..Frame::default()
        };
        let mut pairs = Vec::with_capacity(row.len());
        for (value, output) in row.iter().zip(take(&mut select.output)) {
            self.copied(value)?;
            let value = match is_from_client(value) {
                true => value.clone(),
                false => Expr::Given(frame.give(Given::Outer(value.clone())), value.bound_type()),
            };
            pairs.push((value, output.expr));
        }
        let comparison = self.compare_rows(
            operator,
            &pairs,
            &Names { frame: Some(&frame), ..Names::of(&select.from, "where clause") },
        )?;
        (select.given, select.applied) = (frame.given.take(), frame.applied.take());
        Ok(comparison)
    }
}

fn any_null(values: impl Iterator<Item = Expr>) -> Expr {
    Expr::any(values.map(|value| Expr::Unary(Unary::IsNull, Box::new(value))).collect())
}

fn only_output(expr: Expr) -> Vec<Output> {
    vec![Output { name: String::new(), expr, column: None, derivation: Derivation::Ignorable }]
}

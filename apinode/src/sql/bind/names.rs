//! Name resolution.

use std::cell::RefCell;

use super::{
    Aggregate, Binder,
    from::{From, Source, column_of},
    subquery::{Frame, Given},
};
use crate::sql::{
    error::{SqlError, codes},
    expression::Expr,
    types::SqlType,
};

/// Where aggregates are numbered from among the columns of an input, until it is known how rows are grouped.
pub(super) const AGGREGATES: usize = 1 << 20;

/// Parts of expressions for which names stand in a statement.
const COPIED_MAX: usize = 1 << 20;

/// What names mean in an expression.
#[derive(Clone, Copy)]
pub(super) struct Names<'n> {
    /// The sources whose columns may be used.
    pub sources: &'n [Source],
    /// Those columns that names alone may mean.
    pub star: &'n [usize],
    /// The part of the statement, as errors name it.
    pub clause: &'static str,
    /// Aggregates that were found; `None` where there can be none.
    pub aggregates: Option<&'n RefCell<Vec<Aggregate>>>,
    /// Names of what is selected, which come before columns.
    pub aliases: &'n [(String, Expr)],
    /// Whether VALUES(c) is the column c of the row that was to be inserted. It follows those of the row that is there.
    pub new_row: bool,
    /// What the query has of subqueries; `None` where there can be none.
    pub frame: Option<&'n Frame<'n>>,
}

impl<'n> Names<'n> {
    /// No columns.
    pub fn none(clause: &'static str) -> Names<'n> {
        Names { sources: &[], star: &[], clause, aggregates: None, aliases: &[], new_row: false, frame: None }
    }

    /// The columns of these sources.
    pub fn of(from: &'n From, clause: &'static str) -> Names<'n> {
        Names { sources: &from.sources, star: &from.star, ..Names::none(clause) }
    }

    pub fn own(&self, qualifier: &[&str], name: &str) -> Result<Option<(usize, SqlType)>, SqlError> {
        column_of(self.sources, self.star, qualifier, name, self.clause)
    }

    pub fn unknown(&self, qualifier: &[&str], name: &str) -> SqlError {
        let full = qualifier.iter().chain([&name]).copied().collect::<Vec<_>>().join(".");
        SqlError::new(codes::UNKNOWN_COLUMN, format!("Unknown column '{full}' in '{}'", self.clause))
    }

    /// The place of a column of the sources.
    pub fn column(&self, qualifier: &[&str], name: &str) -> Result<usize, SqlError> {
        let found = self.own(qualifier, name)?;
        found.map(|(column, _)| column).ok_or_else(|| self.unknown(qualifier, name))
    }

    /// What a name means here: a column, or one of a query around this one.
    fn resolve(&self, qualifier: &[&str], name: &str) -> Result<Expr, SqlError> {
        if let Some((column, sql_type)) = self.own(qualifier, name)? {
            return Ok(Expr::Column(column, sql_type));
        }
        let around = self.frame.and_then(|frame| Some((frame, frame.parent?)));
        let Some((frame, parent)) = around else { return Err(self.unknown(qualifier, name)) };
        match parent.resolve(qualifier, name) {
            Ok(expr) => {
                let sql_type = expr.sql_type(&[]);
                Ok(Expr::Given(frame.give(Given::Outer(expr)), sql_type))
            }
            Err(error) if error.code == codes::UNKNOWN_COLUMN => Err(self.unknown(qualifier, name)),
            Err(error) => Err(error),
        }
    }
}

impl Binder<'_> {
    /// Resolves a name in an expression to a column or to an item of the select list.
    pub(super) fn column_reference(
        &self,
        qualifier: &[&str],
        name: &str,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        if qualifier.is_empty()
            && let Some((_, expr)) = names.aliases.iter().find(|(alias, _)| alias.eq_ignore_ascii_case(name))
        {
            self.copied(expr)?;
            return Ok(expr.clone());
        }
        names.resolve(qualifier, name)
    }

    /// A name for an expression is written once and used often: together they stay bounded.
    pub(super) fn copied(&self, expr: &Expr) -> Result<(), SqlError> {
        let size = self.copied.get() + expr.size();
        self.copied.set(size);
        if size > COPIED_MAX {
            let text =
                format!("Thread stack overrun: names stand for more than {COPIED_MAX} parts of expressions");
            return Err(SqlError::new(codes::STACK_OVERRUN, text));
        }
        Ok(())
    }
}

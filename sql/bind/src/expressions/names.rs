//! Name resolution, by MySQL's rules.
//!
//! | Where the name stands | Searched in this order |
//! |---|---|
//! | select list, WHERE, ON | columns |
//! | alone in ORDER BY | select list, columns |
//! | GROUP BY; an expression in ORDER BY; an aggregate in HAVING | columns, select list |
//! | elsewhere in HAVING | columns of GROUP BY, select list |
//!
//! The enclosing queries come next, from the inside out: their columns, then their select lists unless the subquery is in
//! WHERE or ON.

use std::{cell::RefCell, collections::BTreeSet};

use twofold_expr::{
    error::{SqlError, codes},
    expression::tree::Expr,
    group::aggregate::Aggregate,
    types::SqlType,
};
use twofold_sql_syntax::ast;

use super::{
    aggregate::misplaced_aggregate,
    subquery::{Frame, Given},
};
use crate::{
    Binder, GROUP_ANSWERS, WINDOWS,
    queries::{
        from::{From, Source},
        with::With,
    },
    tree::{BoundTable, Output},
};

/// Where aggregates are numbered from among the columns of an input, until it is known how rows are grouped.
pub(crate) const AGGREGATES: usize = 1 << 20;
/// The same for the calls of GROUPING(), which count as aggregates.
pub(crate) const GROUPINGS: usize = AGGREGATES + (1 << 19);

/// Parts of expressions for which names stand in a statement.
const COPIED_MAX: usize = 1 << 20;

/// The clauses that can refer to the select list, as errors name them.
pub(crate) const GROUP_BY: &str = "group statement";
pub(crate) const HAVING: &str = "having clause";
pub(crate) const ORDER_BY: &str = "order clause";

/// What names mean in an expression.
#[derive(Clone, Copy)]
pub(crate) struct Names<'n> {
    /// The sources whose columns may be used.
    pub sources: &'n [Source],
    /// Those columns that names alone may mean.
    pub star: &'n [usize],
    /// The part of the statement, as errors name it.
    pub clause: &'static str,
    /// Aggregates that were found; `None` where there can be none.
    pub aggregates: Option<&'n RefCell<Vec<Aggregate>>>,
    /// The visible items of the select list.
    pub selected: &'n [Output],
    /// The keys of GROUP BY.
    pub keys: &'n [Expr],
    /// Whether VALUES(c) is the column c of the row that was to be inserted. It follows those of the row that is there.
    pub new_row: bool,
    /// What the query has of subqueries; `None` where there can be none.
    pub frame: Option<&'n Frame<'n>>,
    /// The query's WINDOW clause; `None` where there can be no window function.
    pub windows: Option<&'n [(String, ast::Window)]>,
    /// The common table expressions; `None` if they are those around the query.
    pub with: Option<&'n With<'n>>,
    /// Queries of a greater [`Names::depth`] are hidden from subqueries that are bound with these names.
    pub depth_max: usize,
}

impl<'n> Names<'n> {
    /// No columns.
    pub fn none(clause: &'static str) -> Names<'n> {
        Names {
            sources: &[],
            star: &[],
            clause,
            aggregates: None,
            selected: &[],
            keys: &[],
            new_row: false,
            frame: None,
            windows: None,
            with: None,
            depth_max: usize::MAX,
        }
    }

    /// The columns of these sources.
    pub fn of(from: &'n From, clause: &'static str) -> Names<'n> {
        Names { sources: &from.sources, star: &from.star, ..Names::none(clause) }
    }

    /// The number of queries from the statement down to this one.
    pub fn depth(&self) -> usize {
        self.frame.map_or(0, |frame| 1 + frame.parent.map_or(0, Names::depth))
    }

    /// Whether an expression reads an aggregate of this query, itself or through a subquery.
    pub fn reads_groups(&self, expr: &Expr) -> bool {
        let Some(frame) = self.frame else { return uses_aggregate(expr) };
        let (applied, mut seen) = (frame.applied.borrow(), BTreeSet::new());
        let mut pending = vec![expr];
        while let Some(expr) = pending.pop() {
            if uses_aggregate(expr) {
                return true;
            }
            expr.each_column(&mut |column| {
                let apply = column.checked_sub(frame.first_answer()).and_then(|index| applied.get(index));
                pending.extend(
                    apply.filter(|_| seen.insert(column)).into_iter().flat_map(|apply| apply.inputs()),
                );
            });
        }
        false
    }

    pub fn own(&self, qualifier: &[&str], name: &str) -> Result<Option<(usize, SqlType)>, SqlError> {
        column_of(self.sources, self.star, qualifier, name, self.clause)
    }

    pub fn unknown(&self, qualifier: &[&str], name: &str) -> SqlError {
        let full = full_name(qualifier, name);
        SqlError::new(codes::UNKNOWN_COLUMN, format!("Unknown column '{full}' in '{}'", self.clause))
    }

    /// The place of a column of the sources.
    pub fn column(&self, qualifier: &[&str], name: &str) -> Result<usize, SqlError> {
        let found = self.own(qualifier, name)?;
        found.map(|(column, _)| column).ok_or_else(|| self.unknown(qualifier, name))
    }

    pub fn source_of(&self, expr: &Expr) -> Option<(&'n Source, usize)> {
        let Expr::Column(column, _) = expr else { return None };
        let source = self.sources.iter().find(|source| source.range().contains(column))?;
        Some((source, column - source.offset))
    }

    /// The column of a source that an expression is, through outer references.
    pub(crate) fn referenced(&self, expr: &Expr) -> Option<(&'n Source, usize)> {
        if let Expr::Given(index, _) = expr {
            let frame = self.frame?;
            let given = frame.given.borrow();
            let Given::Outer(outer) = given.get(*index)? else { return None };
            return frame.parent?.referenced(outer);
        }
        if let (true, Expr::Column(column, _), [table, ..]) = (self.new_row, expr, self.sources)
            && *column < 2 * table.width()
        {
            return Some((table, column % table.width()));
        }
        self.source_of(expr)
    }

    /// The table column that an expression is, through derived tables and outer references.
    pub fn origin(&self, expr: &Expr) -> Option<(&'n BoundTable, usize)> {
        let (source, at) = self.referenced(expr)?;
        source.origin(at)
    }

    /// Inspects the subquery whose answer an expression is.
    pub fn of_subquery<T>(&self, expr: &Expr, inspect: impl FnOnce(&crate::tree::Select) -> T) -> Option<T> {
        let frame = self.frame?;
        match expr {
            Expr::Given(index, _)
                if let Some(Given::Subquery(subquery)) = frame.given.borrow().get(*index) =>
            {
                Some(inspect(&subquery.select))
            }
            Expr::Column(column, _) => Some(inspect(
                &frame.applied.borrow().get(column.checked_sub(frame.first_answer())?)?.subquery.select,
            )),
            _ => None,
        }
    }

    /// Whether an expression depends on a row of an enclosing query.
    pub fn reads_outer(&self, expr: &Expr) -> bool {
        let is_outer = |given: &Given| matches!(given, Given::Outer(_));
        let mut reads = match (expr, self.frame) {
            (Expr::Given(index, _) | Expr::Among(_, index), Some(frame)) => {
                match &frame.given.borrow()[*index] {
                    Given::Outer(_) => true,
                    Given::Subquery(subquery) => subquery.select.given.iter().any(is_outer),
                }
            }
            _ => false,
        };
        expr.each_child(&mut |child| reads |= self.reads_outer(child));
        reads
    }

    /// See [`Frame::outer_columns`].
    pub fn outer_columns(&self) -> usize {
        self.frame.map_or(0, |frame| frame.outer_columns.get())
    }

    fn in_sources(&self, qualifier: &[&str], name: &str) -> Found {
        Ok(self.own(qualifier, name)?.map(|(column, sql_type)| Expr::Column(column, sql_type)))
    }

    /// The one expression that all candidates are.
    fn only<'e>(
        &self,
        mut candidates: impl Iterator<Item = &'e Expr>,
        qualifier: &[&str],
        name: &str,
    ) -> Found {
        let first = candidates.next();
        match candidates.all(|other| Some(other) == first) {
            true => Ok(first.cloned()),
            false => Err(ambiguous(qualifier, name, self.clause)),
        }
    }

    /// Finds a column among expressions by its own name.
    fn among<'e>(&self, exprs: impl Iterator<Item = &'e Expr>, qualifier: &[&str], name: &str) -> Found {
        let is_named =
            |(source, at): (&Source, usize)| source.is_meant(qualifier) && same_name(source.name(at), name);
        self.only(exprs.filter(|expr| self.source_of(expr).is_some_and(is_named)), qualifier, name)
    }

    /// Finds an item of the select list by its label. The first computed item wins; columns before it must agree.
    fn by_label(&self, qualifier: &[&str], name: &str) -> Found {
        let mut named =
            self.selected.iter().filter(|item| qualifier.is_empty() && same_name(&item.name, name));
        let columns = named.clone().take_while(|item| item.column.is_some()).map(|item| &item.expr);
        let column = self.only(columns, qualifier, name)?;
        Ok(named.find(|item| item.column.is_none()).map(|item| item.expr.clone()).or(column))
    }

    /// Finds a column of the select list by its own name, whatever its label.
    fn by_column(&self, qualifier: &[&str], name: &str) -> Found {
        self.among(self.selected.iter().map(|item| &item.expr), qualifier, name)
    }

    /// Finds a name in the enclosing queries, and makes its value an input of this one.
    fn in_outer(&self, qualifier: &[&str], name: &str) -> Found {
        self.in_outer_within(usize::MAX, qualifier, name)
    }

    fn in_outer_within(&self, depth_max: usize, qualifier: &[&str], name: &str) -> Found {
        let Some(frame @ Frame { parent: Some(parent), .. }) = self.frame else { return Ok(None) };
        let depth_max = depth_max.min(parent.depth_max);
        let (mut found, mut is_alias) = (None, false);
        if parent.depth() <= depth_max {
            found = parent.in_sources(qualifier, name)?;
            if found.is_none() {
                found = parent.by_label(qualifier, name)?;
                is_alias = found.is_some();
            }
        }
        if found.is_none() {
            let columns_before = parent.outer_columns();
            found = parent.in_outer_within(depth_max, qualifier, name)?;
            is_alias = parent.outer_columns() == columns_before;
        }
        let Some(expr) = found else { return Ok(None) };
        if uses_window(&expr) {
            return Err(window_alias(name));
        }
        if parent.reads_groups(&expr) {
            let text = format!("Reference '{name}' not supported (reference to group function)");
            return Err(SqlError::new(codes::ILLEGAL_REFERENCE, text));
        }
        frame.outer_columns.update(|count| count + usize::from(!is_alias));
        let sql_type = expr.sql_type(&[]);
        Ok(Some(Expr::Given(frame.give(Given::Outer(expr)), sql_type)))
    }

    /// A column of the row that was to be inserted, as an input of each subquery between ON DUPLICATE KEY UPDATE and this one.
    pub fn of_new_row(&self, column: usize, sql_type: SqlType) -> Expr {
        match self.frame {
            Some(frame @ Frame { parent: Some(parent), .. }) if !self.new_row => {
                let outer = parent.of_new_row(column, sql_type);
                frame.outer_columns.update(|count| count + 1);
                Expr::Given(frame.give(Given::Outer(outer)), sql_type)
            }
            _ => Expr::Column(column, sql_type),
        }
    }

    fn in_groups(&self, qualifier: &[&str], name: &str) -> Found {
        let selected = self.first_of(&[Names::by_label, Names::by_column], qualifier, name)?;
        Ok(self.among(self.keys.iter(), qualifier, name)?.or(selected))
    }

    fn first_of(&self, places: &[Search<'n>], qualifier: &[&str], name: &str) -> Found {
        places.iter().find_map(|search| search(self, qualifier, name).transpose()).transpose()
    }

    fn resolve(&self, qualifier: &[&str], name: &str) -> Result<Expr, SqlError> {
        let places: &[Search<'n>] = match self.clause {
            // MySQL fails instead of trying the columns last; Twofold has always accepted them.
            HAVING if self.aggregates.is_some() => &[Names::in_groups, Names::in_outer, Names::in_sources],
            GROUP_BY | HAVING | ORDER_BY => &[Names::in_sources, Names::by_label, Names::in_outer],
            _ => &[Names::in_sources, Names::in_outer],
        };
        match (self.first_of(places, qualifier, name)?, qualifier, self.sources) {
            (Some(expr), ..) => Ok(expr),
            (None, [.., table], [union]) if union.alias.is_empty() => {
                let text =
                    format!("Table '{table}' from one of the SELECTs cannot be used in global ORDER clause");
                Err(SqlError::new(codes::TABLE_IN_UNION_ORDER, text))
            }
            (None, ..) => Err(self.unknown(qualifier, name)),
        }
    }

    /// The item of the select list that a whole key of GROUP BY or ORDER BY refers to, by position or label.
    fn selected_key(&self, key: &ast::Expr) -> Found {
        match key.unwrapped() {
            ast::Expr::Literal(ast::Literal::Number(text)) => {
                let Ok(position) = text.parse::<usize>() else { return Ok(None) };
                let item = position.checked_sub(1).and_then(|index| self.selected.get(index));
                item.map(|item| Some(item.expr.clone())).ok_or_else(|| self.unknown(&[], text))
            }
            ast::Expr::Name(name) if let Some(name) = name.single() => {
                let item = match self.by_label(&[], name)? {
                    // Of two columns that USING merges, the selected one counts, even under another label.
                    None if self.own(&[], name)?.is_some() => self.by_column(&[], name)?,
                    labelled => labelled,
                };
                // GROUP BY prefers a column, unless several tables have it, even if USING merges them.
                let has_column =
                    |source: &&Source| (0..source.width()).any(|at| same_name(source.name(at), name));
                Ok(item.filter(|_| {
                    self.clause != GROUP_BY || self.sources.iter().filter(has_column).count() != 1
                }))
            }
            _ => Ok(None),
        }
    }
}

type Found = Result<Option<Expr>, SqlError>;
type Search<'n> = fn(&Names<'n>, &[&str], &str) -> Found;

impl Binder<'_> {
    /// Resolves a name in an expression to a column or to an item of the select list.
    pub(crate) fn column_reference(
        &self,
        qualifier: &[&str],
        name: &str,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        if let Some(variable) = self.local(qualifier, name)? {
            return Ok(variable.typed(Expr::Parameter(variable.slot)));
        }
        self.checked_reference(names.resolve(qualifier, name)?, name, names)
    }

    /// Checks that a column may be read, by this user and in this place.
    pub(crate) fn checked_reference(
        &self,
        expr: Expr,
        name: &str,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        if !self.restricted.borrow().is_empty()
            && let Some((source, at)) = names.referenced(&expr)
        {
            self.require_column(source, at)?;
        }
        self.check_reference(&expr, name, names)?;
        Ok(expr)
    }

    /// Binds a key of GROUP BY or ORDER BY.
    pub(crate) fn sort_or_group_key(&self, key: &ast::Expr, names: &Names<'_>) -> Result<Expr, SqlError> {
        let Some(expr) = names.selected_key(key)? else { return self.expr(key, names) };
        self.check_reference(
            &expr,
            key.unwrapped().word().or(key.unwrapped().number()).unwrap_or_default(),
            names,
        )?;
        self.note_column(key.unwrapped(), &expr, names);
        Ok(expr)
    }

    fn check_reference(&self, expr: &Expr, name: &str, names: &Names<'_>) -> Result<(), SqlError> {
        let is_aggregate = names.aggregates.is_none() && names.reads_groups(expr);
        if is_aggregate || names.windows.is_none() && uses_window(expr) {
            return Err(match names.clause {
                GROUP_BY => SqlError::new(codes::GROUPED_AGGREGATE, format!("Can't group on '{name}'")),
                _ if is_aggregate => misplaced_aggregate(),
                _ => window_alias(name),
            });
        }
        self.copied(expr)
    }

    /// A name for an expression is written once and used often: together they stay bounded.
    pub(crate) fn copied(&self, expr: &Expr) -> Result<(), SqlError> {
        let nodes = expr.size();
        if self.variable_copies.has_copies() {
            self.count_variable_copy(nodes * size_of::<Expr>())?;
        }
        let size = self.copied.get() + nodes;
        self.copied.set(size);
        if size > COPIED_MAX {
            let text =
                format!("Thread stack overrun: aliases expand to more than {COPIED_MAX} expression nodes");
            return Err(SqlError::new(codes::STACK_OVERRUN, text));
        }
        Ok(())
    }
}

/// Finds a column of these sources. An unqualified name can only be one of `star`.
pub(crate) fn column_of(
    sources: &[Source],
    star: &[usize],
    qualifier: &[&str],
    name: &str,
    clause: &str,
) -> Result<Option<(usize, SqlType)>, SqlError> {
    let places = |source: &Source| {
        // A stored table can have both `é` and `É`; each name then means its own column.
        let is_exact = |own: &str| own.eq_ignore_ascii_case(name);
        let exact = name.is_ascii() || source.columns_like(name).any(|(_, own)| is_exact(own));
        let named =
            source.columns_like(name).filter(|(_, own)| is_exact(own) || !exact && same_name(own, name));
        named.map(|(column, _)| (source.offset + column, source.sql_type(column))).collect::<Vec<_>>()
    };
    let meant = sources.iter().filter(|source| source.is_meant(qualifier));
    let mut found: Vec<(usize, SqlType)> = meant.flat_map(places).collect();
    if qualifier.is_empty() {
        // Of columns that were made one only one counts.
        found.retain(|(column, _)| star.get(*column) == Some(column) || star.contains(column));
    }
    match found[..] {
        [] => Ok(None),
        [one] => Ok(Some(one)),
        _ => Err(ambiguous(qualifier, name, clause)),
    }
}

/// Column names and aliases are compared without regard to case.
pub(crate) fn same_name(a: &str, b: &str) -> bool {
    a.eq_ignore_ascii_case(b) || !a.is_ascii() && a.to_lowercase() == b.to_lowercase()
}

pub(crate) fn uses_aggregate(expr: &Expr) -> bool {
    let mut uses = false;
    expr.each_column(&mut |column| uses |= (AGGREGATES..WINDOWS).contains(&column));
    uses
}

pub(crate) fn uses_window(expr: &Expr) -> bool {
    let mut uses = false;
    expr.each_column(&mut |column| uses |= (WINDOWS..GROUP_ANSWERS).contains(&column));
    uses
}

fn window_alias(name: &str) -> SqlError {
    let text = format!(
        "You cannot use the alias '{name}' of an expression containing a window function in this context."
    );
    SqlError::new(codes::MISPLACED_WINDOW_ALIAS, text)
}

fn full_name(qualifier: &[&str], name: &str) -> String {
    [qualifier, &[name]].concat().join(".")
}

fn ambiguous(qualifier: &[&str], name: &str, clause: &str) -> SqlError {
    let full = full_name(qualifier, name);
    SqlError::new(codes::AMBIGUOUS_COLUMN, format!("Column '{full}' in {clause} is ambiguous"))
}

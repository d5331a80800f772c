//! Common table expressions. Each reference is bound as a derived table of its own, but they can [share their rows](super::evaluation).

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
};

use twofold_expr::{
    collation::Derivation,
    error::{Code, SqlError, codes},
    expression::{Conversion, tree::Expr},
    types::SqlType,
    value::Datum,
};
use twofold_sql_syntax::ast::{self, SetOperation};

use super::union::{Operand, check_widths, made_of};
use crate::{
    Binder,
    expressions::names::Names,
    refuse,
    tree::{Item, Made, Part, Recursive, References, Rows, Select, Source, What},
};

/// The visible part of a WITH clause.
#[derive(Clone, Copy)]
pub(crate) struct With<'n> {
    tables: &'n [ast::CommonTable],
    /// Those of each table.
    references: &'n [References],
    is_recursive: bool,
    /// The expression that follows `tables`, while it is bound and may refer to itself.
    current: Option<&'n Recursion<'n>>,
    /// The clause of an enclosing query.
    outer: Option<&'n With<'n>>,
    /// The [`Names::depth`] around the clause. Its expressions see no columns of deeper queries.
    depth: usize,
}

/// An expression of WITH RECURSIVE while it is bound.
pub(super) struct Recursion<'n> {
    id: usize,
    table: &'n ast::CommonTable,
    /// The table that a reference to itself reads; `None` until its first query is bound.
    previous: RefCell<Option<Source>>,
    /// The number of such references in the query that is being bound.
    references: Cell<usize>,
}

impl Recursion<'_> {
    fn error(&self, code: Code, problem: &str) -> SqlError {
        SqlError::new(
            code,
            format!("Recursive Common Table Expression '{}' {problem}", self.table.alias.name),
        )
    }

    fn misplaced(&self, code: Code, rule: &str) -> SqlError {
        let table = &self.table.alias.name;
        let text = format!(
            "In recursive query block of Recursive Common Table Expression '{table}', the recursive table must {rule}"
        );
        SqlError::new(code, text)
    }

    fn without_union(&self) -> SqlError {
        self.error(codes::RECURSION_WITHOUT_UNION, "should contain a UNION")
    }

    fn without_anchor(&self) -> SqlError {
        let problem =
            "should have one or more non-recursive query blocks followed by one or more recursive ones";
        self.error(codes::RECURSION_WITHOUT_ANCHOR, problem)
    }

    /// Its query, without parentheses.
    fn body(&self) -> &ast::Body {
        let mut query = &self.table.query;
        while let ast::Body::Query(inner) = &query.body
            && !query.is_ordered_or_limited()
        {
            query = inner;
        }
        &query.body
    }

    fn reference(&self) -> Result<Source, SqlError> {
        self.references.update(|count| count + 1);
        self.previous.borrow().clone().ok_or_else(|| match self.body() {
            ast::Body::SetOperation { operation: SetOperation::Union, .. } => self.without_anchor(),
            _ => self.without_union(),
        })
    }

    /// Takes the columns from the queries that do not refer to the expression.
    fn set_anchor(&self, anchor: &[Part]) -> Result<(), SqlError> {
        let mut made = Made { columns: super::union::columns_of(anchor), what: What::Previous(self.id) };
        for (_, sql_type) in &mut made.columns {
            *sql_type = match *sql_type {
                SqlType::Null => SqlType::Varbinary(0),
                SqlType::Enum(length) => SqlType::Varchar(length),
                other => other,
            };
        }
        let derivation = |column| match super::from::derivation_of(anchor, column) {
            Derivation::Explicit(collation) => Derivation::Implicit(collation),
            other => other,
        };
        let derivations = (0..made.columns.len()).map(derivation).collect();
        made.name_columns(&self.table.alias)?;
        *self.previous.borrow_mut() =
            Some(Source { derivations, ..Source::new(String::new(), 0, Rows::Made(made)) });
        Ok(())
    }

    /// Checks MySQL's restrictions on a query that refers to the expression.
    fn check_step(&self, operand: &Operand<'_>, step: &Select) -> Result<(), SqlError> {
        if operand.operation != SetOperation::Union {
            return Err(self.without_union());
        }
        if matches!(operand.query, ast::Body::SetOperation { .. }) {
            let text = "Recursive table reference in EXCEPT or INTERSECT operand is not allowed.";
            return Err(SqlError::new(codes::RECURSION_IN_SET_OPERATION, text));
        }
        let is_previous = |source: &Source| matches!(source.rows, Rows::Made(Made { what: What::Previous(id), .. }) if id == self.id);
        let position = step.from.sources.iter().position(is_previous).filter(|_| self.references.get() == 1);
        let Some(position) = position else {
            return Err(self
                .misplaced(codes::RECURSION_REFERENCE, "be referenced only once, and not in any subquery"));
        };
        if step.group.is_some() || !step.windows.is_empty() {
            let problem = "can contain neither aggregation nor window functions in recursive query block";
            return Err(self.error(codes::RECURSION_AGGREGATES, problem));
        }
        if !step.from.items.contains(&Item::Source(position)) {
            let rule = "not be in the right argument of a LEFT JOIN";
            return Err(self.misplaced(codes::RECURSION_JOIN_ORDER, rule));
        }
        refuse([(
            step.has_explicit_order() || step.limit.is_some() || step.distinct.is_some(),
            "ORDER BY / LIMIT / SELECT DISTINCT in recursive query block of Common Table Expression",
        )])
    }
}

impl<'n> Names<'n> {
    /// The innermost WITH clause.
    fn with_clause(&self) -> Option<&'n With<'n>> {
        self.with.or_else(|| self.frame?.parent?.with_clause())
    }

    /// Gives a placeholder or a user variable the widest type of its class, if it determines a column of a recursive query. The
    /// column must also hold the values of later iterations.
    pub(crate) fn widened_in_anchor(&self, value: Expr) -> Expr {
        let recursion =
            self.with_clause().and_then(|with| with.current).filter(|_| self.clause == "field list");
        if !recursion.is_some_and(|own| {
            own.previous.borrow().is_none() && matches!(own.body(), ast::Body::SetOperation { .. })
        }) {
            return value;
        }
        let conversion = match value.bound_type() {
            SqlType::Decimal { .. } => Conversion::Widen(SqlType::Decimal { precision: 65, scale: 30 }),
            SqlType::Char(_) | SqlType::Varchar(_) => Conversion::Declare(SqlType::Text(0xff_ffff)),
            SqlType::Varbinary(_) => Conversion::Declare(SqlType::Blob(0xff_ffff)),
            _ => return value,
        };
        Expr::Convert(Box::new(value), conversion)
    }

    /// The expression of WITH RECURSIVE whose whole query `body` is.
    pub(super) fn recursion_of(&self, body: &ast::Body) -> Option<&'n Recursion<'n>> {
        let mut clauses = std::iter::successors(self.with_clause(), |with| with.outer);
        clauses.find_map(|with| with.current).filter(|current| std::ptr::eq(current.body(), body))
    }
}

impl Binder<'_> {
    /// Calls `bind` with the names of `parent` and the expressions of a WITH clause.
    pub(crate) fn with<T>(
        &self,
        clause: Option<&ast::With>,
        parent: Option<&Names<'_>>,
        bind: impl FnOnce(Option<&Names<'_>>) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let Some(clause) = clause else { return bind(parent) };
        let mut seen = BTreeSet::new();
        let mut defined = clause.tables.iter().map(|table| &table.alias.name);
        if let Some(name) = defined.find(|name| !seen.insert(*name)) {
            return Err(SqlError::new(codes::SAME_ALIAS, format!("Not unique table/alias: '{name}'")));
        }
        let parent = parent.copied().unwrap_or(Names::none("field list"));
        let references: Vec<References> = clause.tables.iter().map(|_| References::default()).collect();
        let with = With {
            tables: &clause.tables,
            references: &references,
            is_recursive: clause.is_recursive,
            current: None,
            outer: parent.with_clause(),
            depth: parent.depth(),
        };
        bind(Some(&Names { with: Some(&with), ..parent }))
    }

    /// The common table expression that a table reference names, if any. The source's offset is not set.
    pub(crate) fn common_table(
        &self,
        factor: &ast::Table,
        names: &Names<'_>,
    ) -> Result<Option<Source>, SqlError> {
        let ast::Table::Named(ast::NamedTable { name, alias, .. }) = factor else { return Ok(None) };
        let Some(name) = name.single() else { return Ok(None) };
        let is_named = |table: &ast::CommonTable| table.alias.name == name;
        for with in std::iter::successors(names.with_clause(), |with| with.outer) {
            let source = match (with.current, with.tables.iter().position(is_named)) {
                (Some(current), _) if is_named(current.table) => current.reference()?,
                (_, Some(index)) => {
                    let calls = self.calls_so_far();
                    let made = self.expand(with, index, names)?;
                    let evaluation = self.evaluation(&made, calls, false, Some(&with.references[index]));
                    Source { evaluation, ..Source::new(String::new(), 0, Rows::Made(made)) }
                }
                _ => continue,
            };
            super::from::check_alias(alias)?;
            let alias = alias.as_ref().map_or(name, |alias| &alias.name).to_owned();
            return Ok(Some(Source { alias, ..source }));
        }
        Ok(None)
    }

    fn expand(&self, with: &With<'_>, index: usize, names: &Names<'_>) -> Result<Made, SqlError> {
        let (table, id) = (&with.tables[index], self.expansion.references.get());
        self.expansion.references.set(id + 1);
        self.note_common_table(table);
        let recursion = Recursion { id, table, previous: RefCell::new(None), references: Cell::new(0) };
        let visible =
            With { tables: &with.tables[..index], current: with.is_recursive.then_some(&recursion), ..*with };
        let names = Names { with: Some(&visible), depth_max: with.depth, ..*names };
        let mut select = self.copy(|| self.query(&table.query, Some(&names)))?;
        if let [Source { rows: Rows::Made(Made { what: What::Recursive(recursive), .. }), .. }] =
            &mut select.from.sources[..]
            && let Some(limit) = &select.limit
        {
            // LIMIT ends the recursion, once the rows that OFFSET skips are there too.
            let rows = |count: &Expr| crate::table::rows::limit_value(&self.known_value(count)?).ok();
            let total = [Some(limit), select.offset.as_ref()].into_iter().flatten().filter_map(rows);
            recursive.limit = Some(crate::constant(&Datum::UInt(total.fold(0, u64::saturating_add))));
        }
        let mut made = made_of(vec![Part { select, all: true, operation: SetOperation::Union }]);
        made.name_columns(&table.alias)?;
        Ok(made)
    }

    /// Binds the operands of an expression of WITH RECURSIVE, which need not be recursive.
    pub(super) fn recursive(
        &self,
        recursion: &Recursion<'_>,
        operands: &[Operand<'_>],
        around: &Names<'_>,
    ) -> Result<Made, SqlError> {
        let (mut anchor, mut steps, mut distinct) = (Vec::new(), Vec::new(), false);
        for operand in operands {
            let part = self.operand(operand, around)?;
            check_widths(anchor.first().into_iter().chain([&part]))?;
            if recursion.references.get() == 0 {
                if !steps.is_empty() {
                    let is_union = operand.operation == SetOperation::Union;
                    return Err(if is_union {
                        recursion.without_anchor()
                    } else {
                        recursion.without_union()
                    });
                }
                anchor.push(part);
                recursion.set_anchor(&anchor)?;
                continue;
            }
            recursion.check_step(operand, &part.select)?;
            recursion.references.set(0);
            refuse([(
                distinct && part.all,
                "recursive query blocks with UNION DISTINCT then UNION ALL, in recursive Common Table Expression",
            )])?;
            distinct = !part.all;
            steps.push(part.select);
        }
        let mut made = self.combined(anchor)?;
        let (false, Some(previous), What::Parts(anchor)) =
            (steps.is_empty(), recursion.previous.take(), &mut made.what)
        else {
            return Ok(made);
        };
        for (column, (_, sql_type)) in made.columns.iter_mut().enumerate() {
            let to = previous.sql_type(column);
            *sql_type = to;
            for step in &mut steps {
                step.convert_output(column, to, |expr, names| match expr.bound_type() {
                    from if from == to && !matches!(to, SqlType::Decimal { .. }) => expr,
                    _ => Expr::Convert(Box::new(self.assigned(expr, to, names)), Conversion::Store(to)),
                });
            }
        }
        // The plan depends on a session variable.
        self.volatile.set(true);
        let (id, anchor, depth_max) =
            (recursion.id, std::mem::take(anchor), self.session.recursion_depth_max());
        made.what =
            What::Recursive(Box::new(Recursive { id, anchor, steps, distinct, limit: None, depth_max }));
        Ok(made)
    }
}

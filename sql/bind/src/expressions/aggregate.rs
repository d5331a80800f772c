//! Aggregates, GROUPING() and ANY_VALUE().

use twofold_expr::{
    aggregate::AggregateKind,
    error::{SqlError, codes},
    expression::{Conversion, Function, tree::Expr},
    group::aggregate::{Aggregate, Concat},
    key::rounded_to_scale,
    types::SqlType,
    value::Datum,
};
use twofold_proto::row::collation::Collation;
use twofold_sql_syntax::ast;

use super::names::{AGGREGATES, GROUPINGS, Names, ORDER_BY};
use crate::{
    Binder, constant, syntax_error,
    tree::{Given, Output},
};

/// The most arguments of GROUPING(). Each is a bit of its result, which is a BIGINT.
const GROUPING_ARGUMENTS_MAX: usize = 63;

pub(crate) fn misplaced_aggregate() -> SqlError {
    SqlError::new(codes::MISPLACED_AGGREGATE, "Invalid use of group function")
}

/// The aggregates of a query that an equal one can share. Searching all would take quadratic time.
const SHARED_MAX: usize = 512;
/// The same within the select list, where sharing only saves work.
const SHARED_IN_LIST_MAX: usize = 32;

impl Binder<'_> {
    /// A call of an aggregate without OVER.
    pub(super) fn aggregate_call(
        &self,
        kind: AggregateKind,
        call: &ast::Call,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        self.aggregated(names, |names| self.aggregate(kind, call, names))
    }

    /// The value of the aggregate that `bind` returns, which is added to the query that computes it.
    pub(crate) fn aggregated(
        &self,
        names: &Names<'_>,
        bind: impl FnOnce(&Names<'_>) -> Result<Aggregate, SqlError>,
    ) -> Result<Expr, SqlError> {
        let levels: Vec<&Names<'_>> =
            std::iter::successors(Some(names), |names| names.frame?.parent).collect();
        let given_before: Vec<usize> =
            levels.iter().map(|names| names.frame.map_or(0, |frame| frame.given.borrow().len())).collect();

        let columns_before = names.outer_columns();
        let aggregate = bind(&Names { aggregates: None, windows: None, ..*names })?;
        // Unlike a column, an alias does not move an aggregate to the enclosing query.
        let stays = names.aggregates.is_some() && names.outer_columns() == columns_before;
        let levels = if stays { &levels[..1] } else { &levels[..] };
        let (level, aggregate) = owner(aggregate, levels)?.ok_or_else(misplaced_aggregate)?;
        let sql_type = aggregate.sql_type(&[]);
        let mut aggregates = levels[level].aggregates.ok_or_else(misplaced_aggregate)?.borrow_mut();
        let shared = if levels[level].clause == "field list" { SHARED_IN_LIST_MAX } else { SHARED_MAX };
        let index =
            aggregates.iter().take(shared).position(|known| *known == aggregate).unwrap_or_else(|| {
                aggregates.push(aggregate);
                aggregates.len() - 1
            });
        // The queries in between read the aggregate, and no longer the columns in it.
        let mut value = Expr::Column(AGGREGATES + index, sql_type);
        for (names, before) in levels[..level].iter().zip(given_before).rev() {
            if let Some(frame) = names.frame {
                frame.given.borrow_mut().truncate(before);
                value = Expr::Given(frame.give(Given::Outer(value)), sql_type);
            }
        }
        Ok(value)
    }

    /// Binds an aggregate's arguments with `names`.
    pub(crate) fn aggregate(
        &self,
        kind: AggregateKind,
        call: &ast::Call,
        names: &Names<'_>,
    ) -> Result<Aggregate, SqlError> {
        use AggregateKind::*;
        let distinct = call.is_distinct();
        let wrong = || syntax_error(format_args!("wrong arguments of {}()", kind.name()));
        if distinct && !matches!(kind, Count | Sum | Avg | Min | Max | GroupConcat)
            || kind != GroupConcat && call.has_clauses()
        {
            return Err(wrong());
        }
        if let (Count, false, [ast::Expr::Star]) = (kind, distinct, &call.arguments[..]) {
            return Ok(Aggregate {
                kind,
                argument: None,
                distinct,
                collation: Collation::Binary,
                concat: None,
            });
        }
        let mut operands = call
            .arguments
            .iter()
            .map(|argument| self.expr(argument, names))
            .collect::<Result<Vec<Expr>, SqlError>>()?;
        let (argument, concat) = match (kind, operands.len()) {
            (GroupConcat, 1..) => {
                let concat = self.concat_options(&operands, call, names)?;
                (self.call(Function::Concat, operands, names)?, Some(Box::new(concat)))
            }
            (Avg, 1) => (self.dividend(converted(kind, distinct, operands.remove(0), names)), None),
            (_, 1) => (converted(kind, distinct, operands.remove(0), names), None),
            (Count, 2..) if distinct => (self.combined_key(operands, names)?, None),
            _ => return Err(wrong()),
        };
        let derivation = names.derivation(&argument)?;
        let collation = match kind {
            Count => self.grouping_collation(&argument, derivation, names),
            _ => self.collation(derivation),
        };
        Ok(Aggregate { kind, argument: Some(argument), distinct, collation, concat })
    }

    /// An expression whose values are identical where those of `operand` are equal.
    pub(crate) fn key(&self, operand: Expr, names: &Names<'_>) -> Result<Expr, SqlError> {
        let collation = self.collation(names.derivation(&operand)?);
        Ok(names.sort_key(rounded_to_scale(operand, &[]), collation))
    }

    /// One value that is equal for equal rows of `operands`, and NULL if any of them is.
    fn combined_key(&self, operands: Vec<Expr>, names: &Names<'_>) -> Result<Expr, SqlError> {
        let mut parts = Vec::new();
        for operand in operands {
            let key = self.key(operand, names)?;
            parts.push(match key.bound_type() {
                // A string could contain the separator.
                of if of.is_string() => Expr::Call(Function::Hex, vec![key]),
                // A FLOAT is displayed with six digits only.
                SqlType::Float => key.converted(Conversion::Double).into_string(),
                _ => key.into_string(),
            });
            parts.push(constant(&Datum::Binary(b",".to_vec())));
        }
        Ok(Expr::Call(Function::Concat, parts))
    }

    fn concat_options(
        &self,
        operands: &[Expr],
        call: &ast::Call,
        names: &Names<'_>,
    ) -> Result<Concat, SqlError> {
        // The plan depends on a session variable.
        self.volatile.set(true);
        let max_bytes = self.session.group_concat_bytes_max();
        let mut concat = Concat { order: Vec::new(), separator: b",".to_vec(), max_bytes, parts: Vec::new() };
        if call.is_distinct() {
            for operand in operands {
                self.copied(operand)?;
                concat.parts.push(self.key(operand.clone(), names)?);
            }
        }
        if !call.order_by.is_empty() {
            // A position refers to an operand.
            let item = |expr: &Expr| {
                let derivation = names.derivation(expr)?;
                Ok(Output { name: String::new(), expr: expr.clone(), column: None, derivation })
            };
            let selected = operands.iter().map(item).collect::<Result<Vec<Output>, SqlError>>()?;
            let order =
                self.order_list(&call.order_by, &Names { selected: &selected, clause: ORDER_BY, ..*names })?;
            concat.order =
                order.into_iter().map(|key| (rounded_to_scale(key.expr, &[]), key.descending)).collect();
        }
        if let Some(value) = &call.separator {
            let separator = self.value(value)?.literal_value().filter(Datum::is_string);
            concat.separator =
                separator.ok_or_else(|| syntax_error("SEPARATOR takes a string"))?.into_bytes();
        }

        // MySQL finds the distinct values by sorting them.
        if concat.order.is_empty() {
            concat.order = concat.parts.iter().map(|part| (part.clone(), false)).collect();
        }
        Ok(concat)
    }

    /// GROUPING(). The keys are not bound yet, so grouping replaces the column that stands for it.
    pub(crate) fn grouping(&self, arguments: &[&ast::Expr], names: &Names<'_>) -> Result<Expr, SqlError> {
        let frame = names.frame.filter(|_| names.aggregates.is_some()).ok_or_else(misplaced_aggregate)?;
        if !(1..=GROUPING_ARGUMENTS_MAX).contains(&arguments.len()) {
            return Err(syntax_error(format_args!(
                "GROUPING() takes 1 to {GROUPING_ARGUMENTS_MAX} arguments"
            )));
        }
        let inner = Names { aggregates: None, windows: None, ..*names };
        let keys =
            arguments.iter().map(|key| self.expr(key, &inner)).collect::<Result<Vec<Expr>, SqlError>>()?;
        let mut groupings = frame.groupings.borrow_mut();
        let index = groupings.iter().position(|known| *known == keys).unwrap_or_else(|| {
            groupings.push(keys);
            groupings.len() - 1
        });
        Ok(Expr::Column(GROUPINGS + index, SqlType::BIGINT))
    }

    /// ANY_VALUE(), which only exempts its argument from the rules of grouping.
    pub(super) fn any_value(&self, argument: &ast::Expr, names: &Names<'_>) -> Result<Expr, SqlError> {
        let value = self.call_with(Function::Coalesce, &[argument], names)?;
        if let Some(frame) = names.frame {
            self.copied(&value)?;
            frame.any_values.borrow_mut().push(value.clone());
        }
        Ok(value)
    }
}

/// Converts the only argument of an aggregate.
fn converted(kind: AggregateKind, distinct: bool, argument: Expr, names: &Names<'_>) -> Expr {
    use AggregateKind::*;
    match (kind, argument.bound_type()) {
        // Different strings can be the same number.
        (Sum | Avg, of) if distinct && of.is_string() => names.real(argument),
        (Sum | Avg, _) => names.term(argument),
        // Data nodes would compare the documents as text.
        (Min | Max, SqlType::Json) => argument.converted(Conversion::Declare(SqlType::Json)),
        (Count | Min | Max | GroupConcat, _) => argument,
        (BitAnd | BitOr | BitXor, _) => names.number(argument),
        _ => names.real(argument),
    }
}

/// The query that computes an aggregate, as an index into `levels`, and the aggregate in that query's terms.
///
/// An aggregate that reads only columns of enclosing queries belongs to the innermost of those. If that query permits no
/// aggregate in this place, it belongs to the next deeper one that does.
fn owner(mut aggregate: Aggregate, levels: &[&Names<'_>]) -> Result<Option<(usize, Aggregate)>, SqlError> {
    let mut owner = None;
    for (level, names) in levels.iter().enumerate() {
        let (mut reads_own, mut reads_outer, mut is_nested) = (false, false, false);
        aggregate.each_expr_mut(&mut |expr| {
            reads_own |= !expr.is_constant();
            reads_outer |= names.reads_outer(expr);
            is_nested |= names.reads_groups(expr);
        });
        if names.aggregates.is_some() && !is_nested {
            owner = Some((level, aggregate.clone()));
        }
        let Some(frame) = names.frame.filter(|_| reads_outer && !reads_own) else { break };
        let mut result = Ok(());
        aggregate.each_expr_mut(&mut |expr| match in_outer_terms(expr.clone(), &frame.given.borrow()) {
            Ok(outer) => *expr = outer,
            Err(error) => result = Err(error),
        });
        result?;
    }
    Ok(owner)
}

fn in_outer_terms(expr: Expr, given: &[Given]) -> Result<Expr, SqlError> {
    match expr {
        Expr::Given(index, _) | Expr::Among(_, index) => match &given[index] {
            Given::Outer(outer) => Ok(outer.clone()),
            Given::Subquery(_) => {
                Err(SqlError::not_supported("a subquery in an aggregate of an outer query"))
            }
        },
        other => other.map_children(&mut |child| in_outer_terms(child, given)),
    }
}
